//! Verifies tokens through a provider: calls it, applies the policy to its response, and serves a stale verdict while
//! the provider is slow or unavailable.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use authmesh_proto::freshness::Version;
use authmesh_proto::ident::EntryName;
use authmesh_proto::revocations::{RevocationMatch, TokenScopes};
use authmesh_proto::time::{Now, Unix};
use serde_json::{Map, Value, json};
use sha2::{Digest as _, Sha256};

use super::entry::ProviderState;
use super::{TARGET, VerdictEntry, VerdictSource, Verifier, token_scopes};
use crate::base::error::VerifyError;
use crate::base::problems::kinds;
use crate::cluster::l1::RowState;
use crate::cluster::node::{Node, Revocable, WhenBlind, other_spelling};
use crate::jose::base64url;
use crate::jose::json::parse_object;
use crate::verify::claims::{self, Binding, Claims};
use crate::verify::introspection::{Freshness, LaneKind, ProviderError, ProviderResponse, Upstream};
use crate::verify::policy::Rules;
use crate::verify::verdict::{Basis, Level, Outcome, Verdict, Verification};

/// A token and its provider. The token's own claims count only if the provider reports it as active.
pub(crate) struct ProviderQuery<'a> {
    pub(crate) upstream: &'a Arc<Upstream>,
    pub(crate) rules: &'a Rules,
    pub(crate) token: &'a str,
    /// `None` for an opaque token.
    pub(crate) jws: Option<UnverifiedJws>,
}

pub(crate) struct UnverifiedJws {
    pub(crate) typ: Option<String>,
    pub(crate) claims: Map<String, Value>,
    /// The length of the signing input: the header, a dot and the payload.
    signed_bytes: usize,
}

impl ProviderQuery<'_> {
    /// Identifies the token in a revocation: SHA-256 of the signing input of a JWS, or of a whole opaque token.
    pub(crate) fn token_hash(&self) -> [u8; 32] {
        match &self.jws {
            Some(jws) => Sha256::digest(&self.token.as_bytes()[..jws.signed_bytes]).into(),
            None => Sha256::digest(self.token).into(),
        }
    }
}

/// The state that must be captured before L2 or the provider is read, to detect concurrent invalidations.
struct PreReadState {
    /// The cache key of the provider's response.
    name: EntryName,
    version: Version,
    /// Increases with each revocation that this node applies.
    revocation_counter: u64,
}

impl Verifier {
    /// Finds the provider for a token. Returns `None` if the token is verified by its signature instead.
    ///
    /// A JWS only goes to the provider that its `iss` names, so no provider sees the tokens of another issuer.
    pub(crate) fn provider_query<'a>(&'a self, token: &'a [u8]) -> Result<Option<ProviderQuery<'a>>, VerifyError> {
        if self.shared.upstreams.is_empty() {
            return Ok(None);
        }

        let policy = &self.policy.policy;
        let (issuer, jws) = match classify_token(token) {
            TokenShape::Jws(jws) => match claims::issuer(&jws.claims) {
                Ok(issuer) => (issuer.to_owned(), Some(jws)),
                Err(_) => return Ok(None),
            },
            TokenShape::BrokenJws => return Ok(None),
            TokenShape::Opaque => match self.policy.opaque_issuer(token) {
                Some(issuer) => (issuer.to_owned(), None),
                None => return Ok(None),
            },
        };
        let issuer = issuer.as_str();
        let (Some(upstream), Some(rules)) = (self.shared.upstreams.get(issuer), policy.issuers.get(issuer)) else {
            return Ok(None);
        };

        // The policy may omit the issuer whose prefix the token has. No other provider may see that token.
        if jws.is_none() && !has_prefix(token, rules) && self.belongs_to_omitted_issuer(token) {
            return Err(VerifyError::WrongIssuer);
        }

        // RFC 6749 appendix A.12, without the space.
        if token.is_empty() || !token.iter().all(u8::is_ascii_graphic) {
            return Err(VerifyError::Malformed(
                "it has characters that are not allowed in a bearer token",
            ));
        }
        let token = std::str::from_utf8(token).map_err(|_| VerifyError::Malformed("it is not text"))?;
        Ok(Some(ProviderQuery {
            upstream,
            rules,
            token,
            jws,
        }))
    }

    /// Whether the token has the prefix of a provider that this policy does not accept.
    fn belongs_to_omitted_issuer(&self, token: &[u8]) -> bool {
        let accepted = &self.policy.policy.issuers;
        self.shared
            .upstreams
            .values()
            .any(|other| has_prefix(token, &other.rules.tokens) && !accepted.contains_key(other.issuer()))
    }

    /// Gets the response from L1, L2 or the provider. Serves a stale verdict if that fails or takes too long.
    pub(crate) async fn verify_by_provider(&self, query: ProviderQuery<'_>) -> Result<Verification, VerifyError> {
        let upstream = query.upstream;
        let pre_read = self.capture_state(&query);
        let digest = self.digest(query.token.as_bytes());
        let cached = self.shared.verdicts.get(&digest);

        let node = &self.shared.node;
        let mut max_age = self.max_age_now();
        // Revocations may be missing if Redis lost writes, so a sensitive route needs a response newer than the loss.
        if self.sensitive {
            max_age = max_age.min(node.validity.invalidations.since_loss(node.monotonic_now()));
        }
        let freshness = Freshness::YoungerThan(max_age);

        let hard_timeout = upstream.rules.hard_timeout;
        let response = self.provider_response(&query, &pre_read, freshness, cached.is_some());
        let mut response = std::pin::pin!(tokio::time::timeout(hard_timeout, response));
        let response = match tokio::time::timeout(upstream.rules.soft_timeout, &mut response).await {
            Ok(response) => response,
            Err(_) => loop {
                // The fill may still find a stale response in L2. Subscribe first, so that it is not missed.
                let progress = upstream.responses.next_progress(&pre_read.name);
                if let Some(stale) = self.serve_stale(&query, &pre_read.name, cached.as_deref()) {
                    return stale;
                }
                tokio::select! {
                    biased;
                    response = &mut response => break response,
                    () = progress => {}
                }
            },
        };

        let error = match response {
            Ok(Ok((response, level))) => return self.make_verdict(&query, &pre_read, &response, level),
            Ok(Err(ProviderError::Inactive)) => {
                self.shared.verdicts.invalidate(&digest);
                return Err(VerifyError::Inactive);
            }
            Ok(Err(error)) => error,
            Err(_) => ProviderError::could_not_ask(format!("no response within {hard_timeout:?}")),
        };
        self.serve_stale(&query, &pre_read.name, cached.as_deref())
            .unwrap_or_else(|| Err(error.into()))
    }

    /// Refreshes the response about a token in a background task.
    pub(crate) fn refresh_ahead(&self, token: &[u8], entry: &Arc<VerdictEntry>) {
        let Some(upstream) = self.shared.upstreams.get(entry.verdict.issuer()) else {
            return;
        };
        let verifier = self.clone();
        let token = token.to_vec();
        let entry = Arc::clone(entry);
        self.shared.node.counters.upstream_refreshes.add();
        tracing::debug!(
            target: TARGET,
            issuer = entry.verdict.issuer(), why = "the cached provider response expires soon",
            "refresh: calling the provider in the background"
        );
        let node = Arc::clone(&self.shared.node);
        let tasks = node.tasks.clone();
        let refresh = async move {
            let Ok(Some(query)) = verifier.provider_query(&token) else {
                return;
            };
            let pre_read = verifier.capture_state(&query);
            let timeout = query.upstream.rules.hard_timeout;
            let was_active = true;
            let response = tokio::select! {
                response = tokio::time::timeout(timeout, verifier.provider_response(&query, &pre_read, Freshness::NotDueForRefresh, was_active)) => response,
                () = node.tasks.shutdown.cancelled() => return,
            };
            match response {
                Ok(Ok((response, level))) => drop(verifier.make_verdict(&query, &pre_read, &response, level)),
                // The provider was unavailable. The next caller can try again.
                Ok(Err(ProviderError::CouldNotAsk { .. })) | Err(_) => {
                    if let VerdictSource::Provider(state) = &entry.source {
                        state.refreshing.store(false, Ordering::Release);
                    }
                }
                Ok(Err(ProviderError::Inactive)) => {}
            }
        };
        tasks.spawn_on(refresh, &upstream.runtime);
    }

    /// The revocation that covers a token, based on the claims in the provider's response.
    pub(crate) fn revocation_for(
        &self,
        query: &ProviderQuery<'_>,
        response: &ProviderResponse,
        now: Now,
    ) -> Option<RevocationMatch> {
        let node = &self.shared.node;
        let issuer = query.upstream.issuer();
        let AcceptedClaims { claims, json } = check_response(node, query, response, now).ok()?;
        node.find_revocation(&Revocable {
            scopes: &provider_scopes(node, issuer, &query.token_hash(), &claims),
            issuer,
            claims: &json,
        })
    }

    fn capture_state(&self, query: &ProviderQuery<'_>) -> PreReadState {
        let node = &self.shared.node;
        let name = query.upstream.entry_name(query.token.as_bytes());
        PreReadState {
            name,
            version: node.validity.invalidations.tokens.version(),
            revocation_counter: node.validity.revocation_counter.load(),
        }
    }

    /// The provider's response, and the cache level that it came from.
    async fn provider_response(
        &self,
        query: &ProviderQuery<'_>,
        pre_read: &PreReadState,
        freshness: Freshness,
        was_active: bool,
    ) -> Result<(Arc<ProviderResponse>, Level), ProviderError> {
        // A cached response also shows that the token was active, even if only another policy has a verdict for it.
        let lane = if was_active || query.upstream.responses.holds(&pre_read.name) {
            LaneKind::Reserved
        } else {
            LaneKind::General
        };
        self.upstream_response(query.upstream, query.token, pre_read.name, freshness, lane)
            .await
    }

    /// Gets a response from the negative cache, L1, L2 or the provider. A call counts against the limit of `lane`.
    pub(super) async fn upstream_response(
        &self,
        upstream: &Arc<Upstream>,
        token: &str,
        name: EntryName,
        freshness: Freshness,
        lane: LaneKind,
    ) -> Result<(Arc<ProviderResponse>, Level), ProviderError> {
        let node = &self.shared.node;
        let request = || upstream.request(node, token, name, lane);

        // The route or an operator turns caching off with a maximum age of zero, except for background refreshes. The
        // age in `freshness` only decides which cached responses will do.
        let max_age = self.max_age_now();
        if max_age.is_zero() && matches!(freshness, Freshness::YoungerThan(_)) {
            return Ok((upstream.query_uncached(request()).await?, Level::Source));
        }

        let now = node.issuer_now(upstream.issuer());
        let negative_cache = &upstream.inactive;
        let history = &node.validity.invalidations.tokens;
        if negative_cache.contains(&name, now.boot, max_age, history) {
            return Err(ProviderError::Inactive);
        }

        let response = upstream.responses.cached(&name);
        if let Some(response) = response.filter(|response| freshness.is_met_by(response, &upstream.rules, now)) {
            return Ok((response, Level::L1));
        }

        // Reads L2, or else calls the provider once for the whole cluster (single-flight).
        let response = upstream.query_shared(request(), freshness).await?;
        if response.is_from_provider {
            Ok((response, Level::Source))
        } else {
            Ok((response, Level::L2))
        }
    }

    /// Applies the policy and the revocations to a response.
    fn judge_response(
        &self,
        query: &ProviderQuery<'_>,
        response: &ProviderResponse,
        now: Now,
    ) -> Result<(Arc<Verdict>, Claims), VerifyError> {
        let node = &self.shared.node;
        let upstream = query.upstream;
        let AcceptedClaims { claims, json } = check_response(node, query, response, now)?;
        let scopes = provider_scopes(node, upstream.issuer(), &query.token_hash(), &claims);
        self.check_revocations(&Revocable {
            scopes: &scopes,
            issuer: upstream.issuer(),
            claims: &json,
        })?;
        upstream.provider.spelling.confirm();
        if let Some(iat) = claims.issued_at {
            upstream.provider.record_issued_at(iat);
        }
        // Records the format of the token's IDs (such as `sub`), to warn about revocations of IDs in another format.
        let claim_aliases = &upstream.provider.claims;
        let all_claims = if claim_aliases.is_empty() {
            Map::new()
        } else {
            parse_object(&json).unwrap_or_default()
        };
        self.shared
            .id_formats
            .record(upstream.issuer(), &claims, claim_aliases, &all_claims);
        let basis = Basis::Provider(Arc::clone(&upstream.provider));
        let verdict = Arc::new(Verdict::new(basis, &claims, scopes, &json)?);
        Ok((verdict, claims))
    }

    /// Judges a fresh response, and caches the verdict.
    fn make_verdict(
        &self,
        query: &ProviderQuery<'_>,
        pre_read: &PreReadState,
        response: &ProviderResponse,
        level: Level,
    ) -> Result<Verification, VerifyError> {
        let upstream = query.upstream;
        let now = self.shared.node.issuer_now(upstream.issuer());
        let (verdict, claims) = self.judge_response(query, response, now)?;

        let times = response.times(&upstream.rules, now);
        // Skip L1 if the response may be served neither fresh nor stale: it has expired, or forbids caching.
        if now.boot < times.stale_until.max(times.fresh_until) && self.shared.keeps_verdicts() {
            let entry = VerdictEntry {
                state: RowState::new(self.digest(query.token.as_bytes())),
                verdict: Arc::clone(&verdict),
                source: VerdictSource::Provider(Arc::new(ProviderState {
                    times,
                    refreshing: AtomicBool::new(false),
                })),
                name: (&pre_read.name).into(),
                stamp: pre_read.version.into(),
                revocation_counter: AtomicU64::new(pre_read.revocation_counter),
                // The JWKS version is unused, because no signature was verified.
                jwks_version: AtomicU64::new(0),
                verified_at: times.called_at,
                valid_from: claims.valid_from,
                valid_until: claims.valid_until,
            };
            // If the verdict was invalidated meanwhile, its stamp is outdated, so no hit will use it.
            self.shared.verdicts.insert(Arc::new(entry));
        }
        let outcome = match level {
            Level::L1 => Outcome::Hit,
            Level::L2 => Outcome::L2,
            Level::Source => Outcome::Verified,
        };
        self.make_verification(verdict, outcome, level, now.boot.since(times.called_at))
    }

    /// Whether the route accepts a stale verdict of this age.
    fn accepts_stale(&self, age: Duration) -> bool {
        let max_age = self.max_age_now();
        let has_age_limit = max_age < self.policy.policy.max_verdict_age;
        self.when_blind != WhenBlind::Deny && !self.sensitive && (!has_age_limit || age < max_age)
    }

    /// Serves this node's stale verdict, or else judges the stale response that a fill has found in L2. Either must pass
    /// every check except that of its age. `None`: there is nothing to serve.
    fn serve_stale(
        &self,
        query: &ProviderQuery<'_>,
        name: &EntryName,
        cached: Option<&VerdictEntry>,
    ) -> Option<Result<Verification, VerifyError>> {
        let upstream = query.upstream;
        let now = self.shared.node.issuer_now(upstream.issuer());
        // An inactive token is invalidated only if a cache has its response, but L1 may have kept just the verdict.
        let inactive_at = upstream.inactive.called_at(name);
        let cached = cached.filter(|entry| inactive_at.is_none_or(|at| at < entry.verified_at));
        let (verdict, age) = match cached.filter(|entry| self.may_serve_stale(entry, now)) {
            Some(entry) => {
                let verdict = self
                    .check_revocations(&entry.verdict.revocable())
                    .map(|()| Arc::clone(&entry.verdict));
                (verdict, now.boot.since(entry.verified_at))
            }
            None => {
                let (response, age) = upstream
                    .stale_response(&self.shared.node, name, now, self.max_age_now())
                    .filter(|(_, age)| self.accepts_stale(*age))?;
                match self.judge_response(query, &response, now) {
                    Ok((verdict, _)) => (Ok(verdict), age),
                    Err(error @ VerifyError::Revoked(_)) => (Err(error), age),
                    // A fresh response might pass, and an outage never causes a 401.
                    Err(_) => return None,
                }
            }
        };
        Some(verdict.and_then(|verdict| self.make_verification(verdict, Outcome::Stale, Level::L1, age)))
    }

    fn may_serve_stale(&self, entry: &VerdictEntry, now: Now) -> bool {
        matches!(&entry.source, VerdictSource::Provider(state) if state.may_serve_stale(now.boot))
            && self.accepts_stale(now.boot.since(entry.verified_at))
            && (entry.valid_from..entry.verdict.valid_until).contains(&now.wall)
            && entry.is_current(&self.shared)
    }
}

fn has_prefix(token: &[u8], rules: &Rules) -> bool {
    rules
        .opaque_prefix
        .as_ref()
        .is_some_and(|prefix| token.starts_with(prefix.as_bytes()))
}

/// The keyed hashes by which a revocation can match the token, for the issuer's URL with and without a trailing slash.
fn provider_scopes(node: &Node, issuer: &str, token_hash: &[u8], claims: &Claims) -> TokenScopes {
    let scopes = |issuer: &str| token_scopes(node, issuer, token_hash, None, claims);
    scopes(issuer).also_of(scopes(&other_spelling(issuer)))
}

enum TokenShape {
    Jws(UnverifiedJws),
    /// Begins like a JWS, but is malformed.
    BrokenJws,
    Opaque,
}

fn classify_token(token: &[u8]) -> TokenShape {
    let mut parts = token.split(|byte| *byte == b'.');
    let (Some(header), Some(payload), Some(_), None) = (parts.next(), parts.next(), parts.next(), parts.next()) else {
        return TokenShape::Opaque;
    };
    let Some(decoded) = base64url::decode(header).filter(|decoded| decoded.first() == Some(&b'{')) else {
        return TokenShape::Opaque;
    };
    let fields = parse_object(&decoded).ok();
    let claims = base64url::decode(payload).and_then(|payload| parse_object(&payload).ok());
    let (Some(fields), Some(claims)) = (fields, claims) else {
        return TokenShape::BrokenJws;
    };
    let typ = fields.get("typ").and_then(Value::as_str).map(str::to_owned);
    TokenShape::Jws(UnverifiedJws {
        typ,
        claims,
        signed_bytes: header.len() + 1 + payload.len(),
    })
}

/// Providers also report these token types as active, but they are not access tokens.
const NON_ACCESS_TYPES: [&str; 5] = ["refresh_token", "refresh", "id_token", "id", "offline"];

struct AcceptedClaims {
    claims: Claims,
    /// A JSON object: the claims of the JWS, if any, overridden by those in the response.
    json: Box<[u8]>,
}

/// Checks a response like the claims of a signed token. If the token is a JWS, it supplies the claims that the response
/// lacks. If both have a timestamp, the stricter one applies. There is no leeway for `exp`.
fn check_response(
    node: &Node,
    query: &ProviderQuery<'_>,
    response: &ProviderResponse,
    now: Now,
) -> Result<AcceptedClaims, VerifyError> {
    let issuer = query.upstream.issuer();
    let rules = query.rules;
    if response.issuer.as_deref().is_some_and(|iss| iss != issuer) {
        query
            .upstream
            .provider
            .spelling
            .contradict_if(|| response.issuer.as_deref() == Some(&*other_spelling(issuer)));
        return Err(VerifyError::WrongIssuer);
    }

    let mut members = parse_object(response.claims.as_bytes())
        .map_err(|_| VerifyError::Malformed("the provider's response is not a JSON object"))?;
    // Drop empty values, so that the token's own claims apply. Some providers send an empty audience for none.
    members.retain(|name, value| {
        let is_audience = name == "aud" || *name == rules.audience_claim;
        let is_empty_audience =
            is_audience && (value.as_array().is_some_and(Vec::is_empty) || value.as_str() == Some(""));
        !value.is_null() && !is_empty_audience
    });

    let kinds = ["token_use", "token_type", "typ"].map(|name| members.get(name).and_then(Value::as_str));
    if kinds
        .into_iter()
        .flatten()
        .any(|kind| NON_ACCESS_TYPES.contains(&kind.to_ascii_lowercase().as_str()))
    {
        return Err(VerifyError::WrongType);
    }

    let empty = Map::new();
    let jws_claims = query.jws.as_ref().map_or(&empty, |jws| &jws.claims);
    let earliest = |a: Option<Unix>, b: Option<Unix>| a.into_iter().chain(b).min();
    let issued_at = earliest(response.issued_at, claims::time(jws_claims, "iat")?);
    let not_before = response.not_before.max(claims::time(jws_claims, "nbf")?);
    let stated_expiry = earliest(response.expires_at, claims::time(jws_claims, "exp")?);
    // Without `exp`, assume the maximum token lifetime, so that the token cannot outlive a revocation.
    let expires_at = stated_expiry.unwrap_or_else(|| {
        let since = issued_at.unwrap_or(response.asked_at);
        let limit = node.lifetime_limit(issued_at).min(rules.max_token_lifetime);
        since.saturating_add(limit.as_secs())
    });
    if now.wall >= expires_at {
        return Err(VerifyError::expired(now.wall, expires_at));
    }

    let token_binding = Binding::from_claims(jws_claims);
    let response_binding = Binding::from_claims(&members);
    let is_dpop = ["token_type", "typ"].iter().any(|name| {
        let kind = members.get(*name).and_then(Value::as_str);
        kind.is_some_and(|kind| kind.eq_ignore_ascii_case("dpop"))
    });

    let mut merged = jws_claims.clone();
    merged.extend(members);
    let json = match query.jws {
        Some(_) => serde_json::to_vec(&merged).map_err(|_| VerifyError::Malformed("it cannot be written as JSON"))?,
        None => response.claims.clone().into_bytes(),
    };

    let audiences = response
        .audiences
        .clone()
        .filter(|list| list.iter().any(|audience| !audience.is_empty()));
    // The provider may use other names for these claims, so their parsed values are added under the standard names.
    let scope = (!response.scopes.is_empty()).then(|| json!(response.scopes.join(" ")));
    let standard_claims = [
        ("sub", response.subject.clone().map(Value::from)),
        ("aud", audiences.map(Value::from)),
        ("client_id", response.client.clone().map(Value::from)),
        ("sid", response.session.clone().map(Value::from)),
        ("jti", response.jwt_id.clone().map(Value::from)),
        ("scope", scope),
        ("exp", Some(Value::from(expires_at))),
    ];
    for (name, value) in standard_claims {
        if let Some(value) = value {
            merged.insert(name.to_owned(), value);
        }
    }
    for (name, at) in [("iat", issued_at), ("nbf", not_before)] {
        match at {
            Some(at) => drop(merged.insert(name.to_owned(), at.into())),
            None => drop(merged.remove(name)),
        }
    }

    let typ = query.jws.as_ref().and_then(|jws| jws.typ.as_deref());
    let assumed_issued_at = stated_expiry.and_then(|exp| claims::issued_at_from_exp(rules, &merged, exp));
    merged.extend(assumed_issued_at.map(|at| ("iat".to_owned(), at.into())));
    if let Some(at) = assumed_issued_at.filter(|at| *at > now.wall.saturating_add(rules.leeway.as_secs())) {
        // A token that would never pass, such as one for another audience, says nothing about the setting.
        claims::check(rules, typ, at, &merged)?;
        return Err(report_long_lifetime(node, issuer, rules));
    }

    let checked = claims::check(rules, typ, now.wall, &merged)?;
    node.check_lifetime(checked.issued_at, checked.expires_at, now.wall)?;

    let binding = if rules.bound_as_bearer {
        checked.binding
    } else {
        // A binding (`cnf`) in either place counts, so a `null` in the response does not remove the token's own.
        let binding = Binding::merge(token_binding?, response_binding?)?;
        if is_dpop && binding.is_none_or(|binding| binding.jkt().is_none()) {
            return Err(VerifyError::UnsupportedBinding(
                "the provider reports a DPoP token, but no key",
            ));
        }
        binding
    };
    Ok(AcceptedClaims {
        claims: Claims {
            valid_until: expires_at,
            binding,
            ..checked
        },
        json: json.into(),
    })
}

/// Lists the problem that a token lives longer than [`Rules::danger_issued_at_from_exp`] assumes.
fn report_long_lifetime(node: &Node, issuer: &str, rules: &Rules) -> VerifyError {
    let limit = rules.max_token_lifetime;
    let cause = format!("a token without iat expires in more than {} s", limit.as_secs());
    node.problems
        .set(node.now(), kinds::TOKEN_LIFETIME_EXCEEDED, Some(issuer), Some(&cause));
    VerifyError::LifetimeTooLong { limit }
}
