//! Finds the rules that apply to a request. A *rule* is a configured route with its `Guard`.
//!
//! If the proxy does not send enough to rule out a route ([`Match::Maybe`]), that route applies. Matches are ordered
//! `No < Maybe < Yes`, so `min` means "and". How the service matches paths is unknown, so the rules of all
//! [`MatchModes`] apply.
//!
//! Matching fails closed, because a route that silently fails to match leaves its path unprotected. Many proxies send
//! no method or host, so that is no error. Unusual spellings are not all rejected, because RabbitMQ, GitLab and Argo CD
//! use encoded slashes in ordinary paths. No setting names the service's type of server, because one cluster serves
//! many, and a wrong value would allow a bypass.

use std::iter;
use std::sync::atomic::{AtomicBool, Ordering};

use authmesh_core::{AuthMesh, Verifier};
use authmesh_tower::Guard;
use authmesh_tower::policy::RoutePolicy;
use http::HeaderMap;

use super::original::{HEAD, Match, OriginalRequest, match_method, normalize_host};
use super::path_aliases::{self, MatchModes, Prefix};
use super::resources::{Resources, metadata_url};
use super::{interpretations, method_overrides};
use crate::config::{Access, Issuer, Route, covers, is_every_method};
use crate::serve::ServeError;

/// Who has described a request. Only a proxy's omissions are a problem of the node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Sender {
    Proxy,
    Operator,
}

#[derive(Debug)]
pub(crate) struct RouteRule {
    normalized_host: Option<String>,
    path: Prefix,
    /// Empty matches all methods.
    methods: Vec<String>,
    /// Index of the first rule with the same requirements. Matches use this index, so such rules count as one.
    canonical_index: usize,
    pub(crate) guard: Guard,
    /// The URL of the protected resource metadata (RFC 9728), for rejections.
    pub(crate) resource_metadata: Option<String>,
}

/// The rules of all routes in order, followed by the fallback rule for requests that match no route.
#[derive(Debug)]
pub(crate) struct Routes {
    rules: Vec<RouteRule>,
    /// The settings from which `rules` were built, for the admin API.
    pub(crate) configured: Vec<Route>,
    pub(crate) fallback: Route,
    /// Whether any rule depends on the path. Otherwise, the path is ignored.
    differ_by_path: bool,
    /// Whether any rule depends on the method. Otherwise, method overrides are ignored.
    differ_by_method: bool,
    modes: MatchModes,
    /// The protected resource metadata (RFC 9728) of the routes.
    pub(crate) resources: Resources,
    /// Assumed if the proxy sends no path. With `None`, such requests are rejected if any rule depends on the path.
    default_path: Option<&'static str>,
    has_missed_headers: AtomicBool,
}

impl Routes {
    /// `issuers` are listed in this order in resource metadata. `guard` creates a guard without requirements.
    /// `ignore_case` says whether the service ignores the case of paths, and is `None` if that is unknown.
    pub(crate) fn new(
        mesh: &AuthMesh,
        issuers: &[Issuer],
        routes: &[Route],
        fallback: Route,
        ignore_case: Option<bool>,
        guard: impl Fn(Verifier) -> Guard,
    ) -> Result<Self, ServeError> {
        let base_verifier = mesh.verifier();
        let configured = routes.to_vec();
        let routes = [routes, std::slice::from_ref(&fallback)].concat();

        let mut resources = Resources::default();
        let mut rules = Vec::with_capacity(routes.len());
        for route in &routes {
            let verifier = match &*route.audience {
                [] => base_verifier.clone(),
                audiences => mesh
                    .verifier_for(policy_for_audiences(&base_verifier, audiences))
                    .map_err(ServeError::new)?,
            };
            let accepted_issuers = &verifier.policy().issuers;
            let issuers = issuers.iter().map(|issuer| &issuer.url);
            resources.add(route, issuers.filter(|url| accepted_issuers.contains_key(*url)));

            let guard = guard(verifier.when_blind(route.when_blind.into()));
            let canonical_index = routes
                .iter()
                .position(|other| other.has_same_requirements(route))
                .unwrap_or_default();
            rules.push(RouteRule::new(route, canonical_index, guard)?);
        }

        Ok(Self {
            differ_by_path: routes.iter().any(|route| route.path != "/"),
            differ_by_method: rules.iter().any(|rule| !rule.methods.is_empty()),
            rules,
            configured,
            fallback,
            resources,
            modes: path_aliases::modes(ignore_case),
            default_path: None,
            has_missed_headers: AtomicBool::new(false),
        })
    }

    /// Whether a proxy's request since the last call has lacked the method or host that would select one route.
    pub(crate) fn take_missing_headers(&self) -> bool {
        self.has_missed_headers.swap(false, Ordering::Relaxed)
    }

    /// Assumes `path` for requests that have none. Safe only without a proxy in front.
    pub(crate) fn with_default_path(mut self, path: &'static str) -> Self {
        self.default_path = Some(path);
        self
    }

    /// Returns the rules that a token must satisfy for a request. There are several if the proxy does not send enough
    /// to select one, and none if the route is public.
    ///
    /// Fails if the rules depend on a path that is missing or ambiguous, or if there are too many method overrides.
    pub(crate) fn rules_for(
        &self,
        original: &OriginalRequest<'_>,
        headers: &HeaderMap,
        sender: Sender,
    ) -> Result<Vec<&RouteRule>, &'static str> {
        let override_methods = match original.method() {
            Some(method) if self.differ_by_method => method_overrides::methods(headers, method)?,
            _ => Vec::new(),
        };
        let match_path = |path: &[u8]| self.matching_rules(original, &override_methods, path);
        let indexes = match original.path().or(self.default_path) {
            _ if !self.differ_by_path => match_path(b"/"),
            // Services decode and normalize a path differently, so each of its interpretations is matched.
            Some(path) if path.starts_with('/') => merge_indexes(interpretations::results(path, match_path)?),
            Some(_) => return Err("the path of the original request does not begin with a slash"),
            None => {
                return Err(
                    "the configured routes depend on the path, but the proxy does not send it: configure the proxy to \
                     set X-Forwarded-Uri",
                );
            }
        };
        // It is a problem only if the proxy's configuration causes the ambiguity, and not the client's request.
        if indexes.len() > 1
            && sender == Sender::Proxy
            && !self.has_missed_headers.load(Ordering::Relaxed)
            && !original.has_method_and_host()
            && (self.differ_by_method || self.differ_by_host())
        {
            self.has_missed_headers.store(true, Ordering::Relaxed);
        }
        let rules = indexes.into_iter().filter_map(|index| self.rules.get(index));
        Ok(rules.filter(|rule| !rule.guard.is_public()).collect())
    }

    pub(crate) fn differ_by_host(&self) -> bool {
        self.rules.iter().any(|rule| rule.normalized_host.is_some())
    }

    /// Returns the indexes of the rules that may apply to a path, without duplicates.
    fn matching_rules(&self, original: &OriginalRequest<'_>, override_methods: &[&str], path: &[u8]) -> Vec<usize> {
        let mut matches = Vec::new();
        // Other paths that a service may treat as the same endpoint.
        let aliases = if self.differ_by_path {
            path_aliases::aliases(path)
        } else {
            Vec::new()
        };
        for path in iter::once(path).chain(aliases.iter().map(Vec::as_slice)) {
            self.add_matches(original, original.method(), path, &mut matches);
            for method in override_methods {
                self.add_matches(original, Some(method), path, &mut matches);
            }
        }
        let mut matches: Vec<usize> = matches.into_iter().map(|(rule, _)| rule).collect();
        matches.sort_unstable();
        matches.dedup();
        matches
    }

    /// A rule for `GET` also applies to a `HEAD` request, unless a rule that lists `HEAD` matches the request, and has
    /// the same path as `rule` or a path below it.
    fn applies_to_head(
        &self,
        rule: &RouteRule,
        original: &OriginalRequest<'_>,
        path: &[u8],
        modes: MatchModes,
    ) -> Match {
        if rule.methods.is_empty() || rule.lists_method(HEAD) {
            return Match::Yes;
        }
        let head_rules = self.rules.iter().filter(|other| other.lists_method(HEAD));
        let prefix = rule.path.as_str();
        let ignore_case = true;
        let head_rules = head_rules.filter(|other| covers(prefix, other.path.as_str().as_bytes(), ignore_case));
        let matches = head_rules.map(|other| match other.path.covers(path) & modes {
            0 => Match::No,
            common_modes if common_modes == modes => other.matches(original, Some(HEAD)),
            _ => other.matches(original, Some(HEAD)).min(Match::Maybe),
        });
        match matches.max() {
            Some(Match::Yes) => Match::No,
            Some(Match::Maybe) => Match::Maybe,
            Some(Match::No) | None => Match::Yes,
        }
    }

    /// For each mode, adds the rules that may apply, up to the first rule that certainly applies. `matches` receives
    /// the index of each rule, and the modes in which it applies.
    fn add_matches(
        &self,
        original: &OriginalRequest<'_>,
        method: Option<&str>,
        path: &[u8],
        matches: &mut Vec<(usize, MatchModes)>,
    ) {
        let first_new = matches.len();
        let mut undecided_modes = self.modes;
        let mut excluded_modes = 0;
        for rule in &self.rules {
            let modes = rule.path.covers(path) & undecided_modes;
            let outcome = match rule.matches(original, method) {
                _ if modes == 0 => Match::No,
                outcome if outcome != Match::No && method == Some(HEAD) => {
                    outcome.min(self.applies_to_head(rule, original, path, modes))
                }
                outcome => outcome,
            };
            if outcome == Match::No {
                continue;
            }

            matches.push((rule.canonical_index, modes));
            if outcome == Match::Yes {
                excluded_modes |= rule.path.exclusive_modes(path, modes);
                undecided_modes &= !modes;
                if undecided_modes == 0 {
                    break;
                }
            }
        }

        // An exact match excludes looser ones: if `/logo.png` has a route, the route for `/logo` does not apply to it.
        // Drop the new matches that hold only in such excluded modes.
        if excluded_modes != 0 {
            let mut index = 0;
            matches.retain(|(_, modes)| {
                index += 1;
                index <= first_new || modes & !excluded_modes != 0
            });
        }
    }
}

fn merge_indexes(mut lists: Vec<Vec<usize>>) -> Vec<usize> {
    if lists.len() == 1 {
        return lists.pop().unwrap_or_default();
    }
    let mut indexes = lists.concat();
    indexes.sort_unstable();
    indexes.dedup();
    indexes
}

impl RouteRule {
    /// Adds the route's requirements, such as scopes, to `guard`.
    fn new(route: &Route, canonical_index: usize, guard: Guard) -> Result<Self, ServeError> {
        let requirements = policy(route)
            .build()
            .map_err(|error| ServeError::new(format!("routes: {}: {error}", route.path)))?;
        let mut guard = guard.with_requirements(requirements);
        if let Some(share) = route.share {
            guard = guard.cache_fraction(share).map_err(ServeError::new)?;
        }
        if route.shadow {
            guard = guard.shadow();
        }
        let path = Prefix::new(&route.path);
        guard.label_rollout(path.as_str());

        let host = route.host.as_ref();
        Ok(Self {
            normalized_host: host.map(|host| normalize_host(host).unwrap_or_else(|| host.clone())),
            path,
            methods: if is_every_method(&route.methods) {
                Vec::new()
            } else {
                route.methods.clone()
            },
            canonical_index,
            guard,
            resource_metadata: route.resource.as_deref().map(metadata_url),
        })
    }

    fn lists_method(&self, method: &str) -> bool {
        self.methods.iter().any(|listed| listed == method)
    }

    fn matches(&self, original: &OriginalRequest<'_>, method: Option<&str>) -> Match {
        let host = self
            .normalized_host
            .as_ref()
            .map_or(Match::Yes, |host| original.matches_host(host));
        let method = match &*self.methods {
            [] => Match::Yes,
            methods => match_method(method, methods),
        };
        host.min(method)
    }
}

/// A policy that requires one of `audiences`, for which the token's issuer must also be configured. It has no issuers
/// if none accepts one of the audiences.
pub(crate) fn policy_for_audiences(base_verifier: &Verifier, audiences: &[String]) -> authmesh_core::Policy {
    let mut policy = base_verifier.policy().clone();
    for rules in policy.issuers.values_mut() {
        let common_audiences: Vec<String> = match rules.audiences() {
            Some(issuer_audiences) => audiences
                .iter()
                .filter(|audience| issuer_audiences.contains(audience))
                .cloned()
                .collect(),
            None => audiences.to_vec(),
        };
        *rules = rules.with_audiences(common_audiences);
    }
    // Issuers without a common audience are removed, so their tokens are rejected.
    policy
        .issuers
        .retain(|_, rules| rules.audiences().is_some_and(|list| !list.is_empty()));
    policy
}

/// Converts the configuration of a route. `scopes_all` and `scopes_any` mean the same as `scopes` and `any_scope`.
fn policy(route: &Route) -> RoutePolicy {
    if route.access == Access::Public {
        return RoutePolicy::public();
    }
    let mut policy = RoutePolicy::authenticated();
    if !route.scopes.is_empty() {
        policy = policy.scopes_all(&route.scopes);
    }
    if !route.any_scope.is_empty() {
        policy = policy.scopes_any(&route.any_scope);
    }
    if !route.scopes_all.is_empty() {
        policy = policy.scopes_all(&route.scopes_all);
    }
    if !route.scopes_any.is_empty() {
        policy = policy.scopes_any(&route.scopes_any);
    }
    if !route.roles_all.is_empty() {
        policy = policy.roles_all(&route.roles_all);
    }
    if !route.roles_any.is_empty() {
        policy = policy.roles_any(&route.roles_any);
    }
    if !route.claims.is_empty() {
        policy = policy.claims(&route.claims);
    }
    if route.sensitive {
        policy = policy.sensitive();
    }
    match route.max_age {
        Some(age) => policy.max_age(age),
        None => policy,
    }
}
