//! Signed introspection responses (RFC 9701).

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use authmesh_core::jose::{AlgorithmSet, JwsError, KeySet, KeySetLimits, VerifiedJws, verify_jws};
use authmesh_core::ports::{FetchedBody, KeyFetch, KeySource, UpstreamError, UpstreamFault};
use authmesh_core::proto::time::{Moment, Now};
use parking_lot::Mutex;
use serde_json::{Map, Value};

use crate::endpoint::Endpoint;
use crate::failure::{Failure, response_error};

/// The `typ` of a signed response (RFC 9701 section 5).
const JWT_TYPE: &str = "token-introspection+jwt";

/// How far `iat` may be from this node's clock, in seconds. Responses are signed on request, so this covers a clock
/// that is 30 s off, and the duration of the request.
const MAX_IAT_SKEW_SECONDS: u64 = 60;

const JWKS_REFRESH_AFTER: Duration = Duration::from_secs(3_600);
/// How long after its last successful fetch the JWKS is still used while fetches fail.
const MAX_TRUST_AGE: Duration = Duration::from_secs(86_400);
/// Keeps responses with unknown keys from causing a stream of fetches.
const MIN_FETCH_INTERVAL: Duration = Duration::from_secs(10);

/// How to verify signed introspection responses (RFC 9701), for
/// [`Introspection::signed`](super::Introspection::signed).
///
/// A response is valid if it is a JWS of type `token-introspection+jwt`, signed with a key from the issuer's set, `iss`
/// is the issuer, `aud` names this service, and `iat` is at most 60 s from this node's clock. Encrypted responses are
/// not supported.
///
/// The JWKS is fetched on first use, again after 1 h, and when none of its keys verifies a response, at most every
/// 10 s. If fetching fails, the old set remains valid for up to 24 h.
#[derive(Clone)]
pub struct SignedResponses {
    pub(super) issuer: String,
    pub(super) audience: Option<String>,
    algorithms: AlgorithmSet,
    keys: Arc<JwksCache>,
}

struct JwksCache {
    source: Arc<dyn KeySource>,
    /// Locked only for single assignments, never across an await.
    state: Mutex<State>,
    /// Locked during a fetch, so that waiting callers share its result.
    fetch_lock: tokio::sync::Mutex<()>,
}

#[derive(Default)]
struct State {
    /// The JWKS, and when it was last fetched.
    jwks: Option<(Arc<KeySet>, Moment)>,
    etag: Option<String>,
    last_fetch: Option<Moment>,
    last_error: Option<UpstreamError>,
}

impl SignedResponses {
    /// Verifies responses from `issuer` with `keys`, usually an [`HttpKeySource`](crate::HttpKeySource).
    #[must_use]
    pub fn new(issuer: impl Into<String>, keys: Arc<dyn KeySource>) -> Self {
        Self {
            issuer: issuer.into(),
            audience: None,
            algorithms: AlgorithmSet::ALL,
            keys: Arc::new(JwksCache {
                source: keys,
                state: Mutex::default(),
                fetch_lock: tokio::sync::Mutex::default(),
            }),
        }
    }

    /// Sets the audience that responses must have.
    ///
    /// Default: the client ID of [`ClientAuth`](crate::ClientAuth).
    #[must_use]
    pub fn audience(mut self, audience: impl Into<String>) -> Self {
        self.audience = Some(audience.into());
        self
    }

    /// Sets the accepted signature algorithms.
    ///
    /// Default: all nine supported algorithms.
    #[must_use]
    pub fn algorithms(mut self, algorithms: AlgorithmSet) -> Self {
        self.algorithms = algorithms;
        self
    }

    /// A suffix for `TokenSource::identity`, so that sources share responses in L2 only if they verify them alike.
    pub(super) fn identity(&self) -> String {
        let audience = self.audience.as_deref().unwrap_or_default();
        format!(" signed by {} for {audience:?}", self.issuer)
    }

    /// Verifies a response, and returns the JSON object in its claim `token_introspection`.
    pub(super) async fn verify(
        &self,
        body: &[u8],
        endpoint: &Endpoint,
        now: Now,
    ) -> Result<Map<String, Value>, Failure> {
        let rejection = |reason: &str| {
            let message = format!("the signed response from {endpoint} is rejected: {reason}");
            Failure::from(response_error(message))
        };

        let text = body.trim_ascii();
        let mut keys = self.keys.get(now.boot, None).await?;
        let mut verified = verify_jws(text, &keys, self.algorithms);
        // An issuer may replace a key and keep its `kid`, even with another algorithm.
        if matches!(
            verified,
            Err(JwsError::UnknownKey | JwsError::BadSignature | JwsError::KeyMismatch)
        ) {
            keys = self.keys.get(now.boot, Some(&keys)).await?;
            verified = verify_jws(text, &keys, self.algorithms);
        }

        let verified = verified.map_err(|error| {
            let is_jwe = text.split(|byte| *byte == b'.').count() == 5;
            if is_jwe {
                rejection(
                    "it is encrypted, which is not supported. Disable encrypted responses for this client at the \
                     provider",
                )
            } else {
                rejection(&error.to_string())
            }
        })?;
        self.check_claims(&verified, now).map_err(rejection)
    }

    fn check_claims(&self, verified: &VerifiedJws, now: Now) -> Result<Map<String, Value>, &'static str> {
        if !verified.header().typ_is(JWT_TYPE) {
            return Err("its typ is not token-introspection+jwt: it was signed for another purpose");
        }
        let mut claims = verified
            .claims()
            .map_err(|_| "its payload is not a JSON object without repeated members")?;
        if claims.get("iss").and_then(Value::as_str) != Some(&self.issuer) {
            return Err("its iss is not the issuer");
        }
        let expected_audience = self.audience.as_deref().unwrap_or_default();
        let is_for_us = match claims.get("aud") {
            Some(Value::String(audience)) => audience == expected_audience,
            Some(Value::Array(list)) => list.iter().any(|audience| audience.as_str() == Some(expected_audience)),
            _ => false,
        };
        if !is_for_us {
            return Err("its aud does not contain this client");
        }
        match claims.get("iat").and_then(Value::as_f64) {
            Some(iat) if (now.wall as f64 - iat).abs() <= MAX_IAT_SKEW_SECONDS as f64 => {}
            Some(_) => {
                return Err(
                    "its iat is more than 60 s from this node's clock: the response is old, or a clock is wrong",
                );
            }
            None => return Err("it has no iat"),
        }
        match claims.remove("token_introspection") {
            Some(Value::Object(members)) => Ok(members),
            _ => Err("it has no object token_introspection"),
        }
    }
}

impl JwksCache {
    /// Returns the issuer's JWKS. `outdated` is a JWKS that lacked a needed key, and is replaced if possible.
    async fn get(&self, now: Moment, outdated: Option<&Arc<KeySet>>) -> Result<Arc<KeySet>, UpstreamError> {
        if let Some(jwks) = self.fresh_jwks(now, outdated) {
            return Ok(jwks);
        }
        let _guard = self.fetch_lock.lock().await;
        if let Some(jwks) = self.fresh_jwks(now, outdated) {
            return Ok(jwks);
        }
        let (fallback_jwks, etag) = {
            let state = self.state.lock();
            let fallback_jwks = match &state.jwks {
                Some((jwks, fetched_at)) if now.since(*fetched_at) < MAX_TRUST_AGE => Some(Arc::clone(jwks)),
                _ => None,
            };
            let since_last_fetch = state.last_fetch.map(|last| now.since(last));
            if since_last_fetch.is_some_and(|elapsed| elapsed < MIN_FETCH_INTERVAL) {
                // Return the result of the last fetch, which the caller may have just waited for.
                let error = state.last_error.clone();
                return fallback_jwks.ok_or_else(|| error.unwrap_or_else(rate_limit_error));
            }
            (fallback_jwks, state.etag.clone().filter(|_| state.jwks.is_some()))
        };
        let request = KeyFetch {
            no_cache: outdated.is_some(),
            etag,
        };
        let fetched = self.fetch(request, now).await;
        // Set only after the fetch, so that a fetch that its caller has cancelled does not block the next one.
        self.state.lock().last_fetch = Some(now);
        match fetched {
            Ok(jwks) => Ok(jwks),
            Err(error) => {
                self.state.lock().last_error = Some(error.clone());
                tracing::warn!(%error, "cannot fetch the keys for signed introspection responses");
                fallback_jwks.ok_or(error)
            }
        }
    }

    /// The cached JWKS, unless it is due for a refresh or is the same as `outdated`.
    fn fresh_jwks(&self, now: Moment, outdated: Option<&Arc<KeySet>>) -> Option<Arc<KeySet>> {
        let state = self.state.lock();
        let (jwks, fetched_at) = state.jwks.as_ref()?;
        let is_outdated = outdated.is_some_and(|outdated| Arc::ptr_eq(outdated, jwks));
        (!is_outdated && now.since(*fetched_at) < JWKS_REFRESH_AFTER).then(|| Arc::clone(jwks))
    }

    async fn fetch(&self, request: KeyFetch, now: Moment) -> Result<Arc<KeySet>, UpstreamError> {
        let fetched = self.source.fetch(request).await?;
        let mut state = self.state.lock();
        let jwks = match fetched.body {
            FetchedBody::Document(document) => {
                let jwks = KeySet::parse(&document, &KeySetLimits::default());
                Arc::new(jwks.map_err(|error| response_error(format!("the JWKS is invalid: {error}")))?)
            }
            FetchedBody::NotModified => match &state.jwks {
                Some((jwks, _)) => Arc::clone(jwks),
                None => {
                    let message = "the key source returned 304 Not Modified, but there is no earlier JWKS";
                    return Err(response_error(message.to_owned()));
                }
            },
        };
        state.jwks = Some((Arc::clone(&jwks), now));
        state.etag = fetched.etag;
        state.last_error = None;
        Ok(jwks)
    }
}

fn rate_limit_error() -> UpstreamError {
    UpstreamError::new(
        UpstreamFault::Unreachable,
        "the keys for signed introspection responses could not be fetched a moment ago",
    )
}

impl fmt::Debug for SignedResponses {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SignedResponses")
            .field("issuer", &self.issuer)
            .field("audience", &self.audience)
            .field("algorithms", &self.algorithms)
            .field("keys", &self.keys.source)
            .finish()
    }
}
