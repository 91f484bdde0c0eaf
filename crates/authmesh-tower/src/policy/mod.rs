//! Route policies: what a route requires of a request. A policy can refer to a claim by an alias, such as `tenant`,
//! from [`Rules::named_claim`](authmesh_core::Rules::named_claim).
//!
//! ```
//! use std::time::Duration;
//! use authmesh_tower::policy::RoutePolicy;
//!
//! let staff = RoutePolicy::authenticated().roles_any(["clerk", "manager"]).claims(["tenant=acme", "tenant=globex"]);
//! let refunds = staff.and(RoutePolicy::authenticated().scopes_all(["orders:refund"]).sensitive());
//! assert!(refunds.build().is_ok());
//!
//! let invalid = RoutePolicy::public().scopes_all(["orders:refund"]);
//! assert!(invalid.build().is_err(), "a public route reads no token, so it cannot require a scope");
//! ```

#[cfg(test)]
mod tests;

use std::time::Duration;

use authmesh_core::internal::text::is_pointer;
use authmesh_core::{ClaimNames, Verdict, Verifier, claim_has};
use serde_json::Value;

use crate::rejection::Rejection;
use crate::scopes::is_scope;

/// What a route requires. Each call adds a requirement, and a request must meet all of them.
///
/// [`RoutePolicy::build`] checks for contradictions, and so does every function that takes a policy.
#[derive(Debug, Clone, PartialEq, Eq)]
#[must_use]
pub struct RoutePolicy {
    demands: RouteRequirements,
    /// The JSON pointer of the last [`RoutePolicy::roles_at_claim`].
    roles_at: Option<String>,
    /// An error from an earlier builder call or from a combined policy, which `build` reports.
    deferred_error: Option<PolicyError>,
}

/// A list of scopes, roles or claim values, of which the token must have all or at least one.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Requirement {
    kind: RequirementKind,
    needs_all: bool,
    names: Vec<String>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum RequirementKind {
    Scopes,
    /// Roles, in the claim at this JSON pointer, or else in the issuer's named claim `roles`.
    Roles(Option<String>),
    /// Values of a named claim.
    Claim(String),
}

/// Why a policy is invalid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum PolicyError {
    /// A public route has requirements for the token, such as scopes.
    #[error(
        "the route is public, but has requirements for the token; make the route authenticated, or remove the \
         requirements"
    )]
    PublicWithDemands,
    /// A route with an optional token has requirements for the token, such as scopes.
    #[error(
        "the token is optional, but the policy has requirements that a request could bypass by omitting the token; \
         remove the requirements, or make the token mandatory"
    )]
    OptionalWithDemands,
    /// An empty list, which could never match ("any") or would require nothing ("all").
    #[error("a list of scopes, roles or claims is empty; add at least one, or remove the requirement")]
    EmptyList,
    /// An invalid scope (RFC 6749 section 3.3).
    #[error(
        "{0:?} is not a valid scope: use printable ASCII without spaces, quotes and backslashes (RFC 6749 \
             section 3.3)"
    )]
    NotAScope(String),
    /// An empty role.
    #[error("a role is empty; set its name")]
    EmptyRole,
    /// A claim requirement that is not of the form `name=value`.
    #[error("{0:?} is not a claim with a value: use a named claim from the issuer's rules, as in \"tenant=acme\"")]
    NotAClaim(String),
    /// No issuer has a claim with this name, so the route would reject every token.
    #[error(
        "no issuer has a named claim {0:?}: define it in the issuer's rules, as in Rules::named_claim({0:?}, \"/org_id\")"
    )]
    UnknownClaim(String),
    /// The service's configured public URL is missing, is not `http` or `https`, or has a user, a query or a fragment.
    #[error("{0:?} is not an origin: use a URL without user, query and fragment, such as https://api.example.com")]
    NotAnOrigin(String),
    /// Not a JSON pointer (RFC 6901).
    #[error("{0:?} is not a JSON pointer: it must begin with a slash, such as /realm_access/roles")]
    NotAPointer(String),
    /// [`RoutePolicy::roles_at_claim`] is not followed by a role requirement.
    #[error("roles_at_claim({0:?}) applies to no roles: call it before roles_any and roles_all")]
    NoRolesFollow(String),
    /// The middleware's fraction of requests that use the cache is not between 0 and 1. Contains the rejected value.
    #[error("the share of the traffic must be between 0 and 1, not {0}")]
    NotAShare(String),
}

/// How many of a requirement's names a token must have.
enum Needs {
    All,
    Any,
}

impl RoutePolicy {
    const fn new(public: bool) -> Self {
        Self {
            demands: RouteRequirements::new(public),
            roles_at: None,
            deferred_error: None,
        }
    }

    /// Admits all requests, without a token.
    pub const fn public() -> Self {
        Self::new(true)
    }

    /// Requires a valid token.
    pub const fn authenticated() -> Self {
        Self::new(false)
    }

    /// The token must have all of these scopes.
    pub fn scopes_all<S: Into<String>>(self, scopes: impl IntoIterator<Item = S>) -> Self {
        self.add(RequirementKind::Scopes, Needs::All, scopes)
    }

    /// The token must have at least one of these scopes.
    pub fn scopes_any<S: Into<String>>(self, scopes: impl IntoIterator<Item = S>) -> Self {
        self.add(RequirementKind::Scopes, Needs::Any, scopes)
    }

    /// The caller must have all of these roles.
    pub fn roles_all<S: Into<String>>(self, roles: impl IntoIterator<Item = S>) -> Self {
        let kind = RequirementKind::Roles(self.roles_at.clone());
        self.add(kind, Needs::All, roles)
    }

    /// The caller must have at least one of these roles.
    pub fn roles_any<S: Into<String>>(self, roles: impl IntoIterator<Item = S>) -> Self {
        let kind = RequirementKind::Roles(self.roles_at.clone());
        self.add(kind, Needs::Any, roles)
    }

    /// Named claims must have these values: `tenant=acme`. Values of the same claim are alternatives, and different
    /// claims must all match. If a claim is a list, one element has to match. The issuer's rules define the names
    /// ([`Rules::named_claim`](authmesh_core::Rules::named_claim)).
    pub fn claims<S: AsRef<str>>(mut self, values: impl IntoIterator<Item = S>) -> Self {
        let mut requirements: Vec<Requirement> = Vec::new();
        for text in values {
            let text = text.as_ref();
            let Some((name, value)) = text.split_once('=').filter(|(name, _)| ClaimNames::is_name(name)) else {
                self.deferred_error = self.error().or_else(|| Some(PolicyError::NotAClaim(text.to_owned())));
                return self;
            };
            let kind = RequirementKind::Claim(name.to_owned());
            match requirements.iter_mut().find(|requirement| requirement.kind == kind) {
                Some(requirement) => requirement.names.push(value.to_owned()),
                None => requirements.push(Requirement {
                    kind,
                    needs_all: false,
                    names: vec![value.to_owned()],
                }),
            }
        }
        if requirements.is_empty() {
            self.deferred_error = self.error().or(Some(PolicyError::EmptyList));
        }
        self.demands.requirements.extend(requirements);
        self
    }

    /// Sets the claim that later role requirements read, as a JSON pointer (RFC 6901): `/realm_access/roles` for
    /// Keycloak. The claim must be a list of roles, an object with roles as keys, or a single role. Default: the claim
    /// that the issuer's rules name `roles` ([`Rules::named_claim`](authmesh_core::Rules::named_claim)), else `/roles`.
    pub fn roles_at_claim(mut self, pointer: impl Into<String>) -> Self {
        self.roles_at = Some(pointer.into());
        self
    }

    /// Rejects requests while the node cannot prove that it has every revocation, and accepts no stale verdicts
    /// ([`Verifier::sensitive`]).
    pub const fn sensitive(mut self) -> Self {
        self.demands.sensitive = true;
        self
    }

    /// The maximum time since the token was verified ([`Verifier::max_age`]). Zero: verified for this request. If set
    /// several times, the shortest applies.
    pub fn max_age(mut self, age: Duration) -> Self {
        let current = self.demands.max_age;
        self.demands.max_age = Some(current.map_or(age, |current| current.min(age)));
        self
    }

    /// Combines the requirements of both policies. The result is public only if both are public.
    pub fn and(mut self, other: Self) -> Self {
        self.deferred_error = self.error().or_else(|| other.final_error());
        self.demands.public &= other.demands.public;
        self.demands.requirements.extend(other.demands.requirements);
        self.demands.sensitive |= other.demands.sensitive;
        if let Some(age) = other.demands.max_age {
            self = self.max_age(age);
        }
        self
    }

    /// Checks the policy.
    ///
    /// # Errors
    /// The first contradiction, see [`PolicyError`].
    pub fn build(self) -> Result<RouteRequirements, PolicyError> {
        match self.final_error() {
            Some(error) => Err(error),
            None => Ok(self.demands),
        }
    }

    fn add<S: Into<String>>(mut self, kind: RequirementKind, needs: Needs, names: impl IntoIterator<Item = S>) -> Self {
        let names = names.into_iter().map(Into::into).collect();
        let needs_all = matches!(needs, Needs::All);
        self.demands.requirements.push(Requirement { kind, needs_all, names });
        self
    }

    /// Like `error`, for a finished policy: also reports a [`RoutePolicy::roles_at_claim`] that no requirement uses.
    fn final_error(&self) -> Option<PolicyError> {
        self.error().or_else(|| {
            let pointer = self.roles_at.as_ref()?;
            let kind = RequirementKind::Roles(Some(pointer.clone()));
            let is_unused = self.demands.requirements.iter().all(|r| r.kind != kind);
            is_unused.then(|| PolicyError::NoRolesFollow(pointer.clone()))
        })
    }

    fn error(&self) -> Option<PolicyError> {
        if self.deferred_error.is_some() {
            return self.deferred_error.clone();
        }
        if self.demands.public && self.demands.is_restrictive() {
            return Some(PolicyError::PublicWithDemands);
        }
        if let Some(pointer) = &self.roles_at
            && !is_pointer(pointer)
        {
            return Some(PolicyError::NotAPointer(pointer.clone()));
        }
        self.demands.requirements.iter().find_map(Requirement::error)
    }
}

impl Requirement {
    fn error(&self) -> Option<PolicyError> {
        if self.names.is_empty() {
            return Some(PolicyError::EmptyList);
        }
        match &self.kind {
            RequirementKind::Scopes => {
                let invalid = self.names.iter().find(|name| !is_scope(name))?;
                Some(PolicyError::NotAScope(invalid.clone()))
            }
            RequirementKind::Roles(Some(pointer)) if !is_pointer(pointer) => {
                Some(PolicyError::NotAPointer(pointer.clone()))
            }
            RequirementKind::Roles(_) => self
                .names
                .iter()
                .any(String::is_empty)
                .then_some(PolicyError::EmptyRole),
            RequirementKind::Claim(name) => {
                let is_empty = self.names.iter().any(String::is_empty);
                is_empty.then(|| PolicyError::NotAClaim(format!("{name}=")))
            }
        }
    }

    fn is_met(&self, has: impl Fn(&str) -> bool) -> bool {
        let mut names = self.names.iter();
        if self.needs_all {
            names.all(|name| has(name))
        } else {
            names.any(|name| has(name))
        }
    }

    /// The rejection for a verdict that lacks the required roles or claim values. For the log, it names the required
    /// values and the claim that was read, but no value from the token.
    #[cold]
    fn reject(&self, verdict: &Verdict) -> Rejection {
        let (rejection, name) = match &self.kind {
            RequirementKind::Claim(name) => (Rejection::insufficient_claim(), name.as_str()),
            _ => (Rejection::insufficient_role(), ClaimNames::ROLES),
        };
        let pointers: Vec<&str> = match &self.kind {
            RequirementKind::Roles(Some(pointer)) => vec![pointer.as_str()],
            _ => verdict.claim_pointers(name).collect(),
        };
        let source = match pointers.iter().find(|pointer| verdict.claim_at(pointer).is_some()) {
            Some(pointer) => format!("read {name} from the claim {pointer}"),
            None if pointers.is_empty() => format!("the token's issuer has no claim named {name}"),
            None => format!("the token has no claim {}", pointers.join(" or ")),
        };
        let values = self.names.join(if self.needs_all { "\" and \"" } else { "\" or \"" });
        rejection.with_requirement(&format!("{source}, and the route requires \"{values}\""))
    }
}

/// What a route requires: a validated [`RoutePolicy`]. Each field is explained at the builder method that sets it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RouteRequirements {
    public: bool,
    requirements: Vec<Requirement>,
    sensitive: bool,
    max_age: Option<Duration>,
}

impl RouteRequirements {
    /// Requires only a valid token.
    #[must_use]
    pub const fn authenticated() -> Self {
        Self::new(false)
    }

    const fn new(public: bool) -> Self {
        Self {
            public,
            requirements: Vec::new(),
            sensitive: false,
            max_age: None,
        }
    }

    /// Whether the route needs no token.
    #[must_use]
    pub const fn is_public(&self) -> bool {
        self.public
    }

    /// Whether the policy requires anything beyond a valid token.
    #[must_use]
    pub const fn is_restrictive(&self) -> bool {
        !self.requirements.is_empty() || self.sensitive || self.max_age.is_some()
    }

    /// Adds this policy's freshness requirements (`sensitive`, `max_age`) to a verifier.
    #[must_use]
    pub fn verifier(&self, mut verifier: Verifier) -> Verifier {
        if self.sensitive {
            verifier = verifier.sensitive();
        }
        match self.max_age {
            Some(age) => verifier.lower_max_age(age),
            None => verifier,
        }
    }

    /// Checks that each required claim is a named claim of at least one issuer. Every issuer has `roles` by default.
    pub(crate) fn check_names(&self, verifier: &Verifier) -> Result<(), PolicyError> {
        let issuers = &verifier.policy().issuers;
        for requirement in &self.requirements {
            if let RequirementKind::Claim(name) = &requirement.kind
                && name != ClaimNames::ROLES
                && !issuers
                    .values()
                    .any(|rules| rules.claim_names().pointer(name).is_some())
            {
                return Err(PolicyError::UnknownClaim(name.clone()));
            }
        }
        Ok(())
    }

    /// Checks that the verdict has the required scopes, roles and claims.
    ///
    /// # Errors
    /// 403: `insufficient_scope` with the missing scopes (RFC 6750 section 3.1), `insufficient-role` or
    /// `insufficient-claim`.
    #[inline]
    pub fn check(&self, verdict: &Verdict) -> Result<(), Rejection> {
        if self.requirements.is_empty() {
            Ok(())
        } else {
            self.check_with(verdict, &mut ClaimCache::default())
        }
    }

    /// Like [`check`](Self::check), but reuses the claims in `cache`, so that several policies read them only once.
    /// `cache` must be empty or belong to the same verdict.
    pub(crate) fn check_with<'a>(&'a self, verdict: &Verdict, cache: &mut ClaimCache<'a>) -> Result<(), Rejection> {
        if self.requirements.is_empty() {
            return Ok(());
        }
        let mut missing: Vec<&str> = Vec::new();
        for requirement in self.requirements.iter().filter(|r| r.kind == RequirementKind::Scopes) {
            if requirement.is_met(|scope| verdict.has_scope(scope)) {
                continue;
            }
            for name in &requirement.names {
                if !verdict.has_scope(name) && !missing.contains(&name.as_str()) {
                    missing.push(name);
                }
            }
        }
        if !missing.is_empty() {
            return Err(Rejection::insufficient_scope(missing));
        }
        for requirement in self.requirements.iter().filter(|r| r.kind != RequirementKind::Scopes) {
            let value = cache.claim(verdict, &requirement.kind);
            if !requirement.is_met(|text| value.is_some_and(|claim| claim_has(claim, text))) {
                return Err(requirement.reject(verdict));
            }
        }
        Ok(())
    }
}

/// The claims that requirements have read from one verdict, with `None` for an absent claim.
#[derive(Debug, Default)]
pub(crate) struct ClaimCache<'a>(Vec<(&'a RequirementKind, Option<Value>)>);

impl<'a> ClaimCache<'a> {
    fn claim(&mut self, verdict: &Verdict, kind: &'a RequirementKind) -> Option<&Value> {
        let position = self.0.iter().position(|(cached_kind, _)| *cached_kind == kind);
        let index = position.unwrap_or_else(|| {
            let claim = match kind {
                RequirementKind::Roles(Some(pointer)) => verdict.claim_at(pointer),
                RequirementKind::Claim(name) => verdict.named_claim(name),
                _ => verdict.named_claim(ClaimNames::ROLES),
            };
            self.0.push((kind, claim));
            self.0.len() - 1
        });
        self.0.get(index)?.1.as_ref()
    }
}
