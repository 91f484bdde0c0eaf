//! A *guard* admits or rejects requests, independently of any framework. Each middleware uses it in three steps:
//!
//! 1. [`Guard::try_admit`] decides from the L1 cache. On a miss, [`Guard::admit`] waits for the verification.
//! 2. The middleware puts the [`RequestScope`] of the [`Admission`] into the request's extensions, for inner guards and
//!    extractors.
//! 3. It applies the [`ResponseChanges`] from [`Admission::into_response_changes`] to the response.
//!    [`Guard::respond`] turns a [`Rejection`] into a response.

use std::fmt;
use std::sync::Arc;

use authmesh_core::internal::RetainedVerification;
use authmesh_core::possession::RequestProof;
use authmesh_core::{Verification, Verifier, VerifyError};
use bytes::Bytes;
use http::header::{
    AUTHORIZATION, CACHE_CONTROL, CONTENT_TYPE, COOKIE, HOST, SEC_WEBSOCKET_PROTOCOL, USER_AGENT, VARY,
};
use http::{HeaderMap, HeaderName, HeaderValue, Response};

use crate::bearer::{CredentialError, Place, TokenSource};
use crate::credentials::RequestCredentials;
use crate::explain::explain_headers;
use crate::head::RequestHead;
use crate::policy::{PolicyError, RoutePolicy, RouteRequirements};
use crate::possession::{DPOP, DPOP_NONCE, PossessionSettings};
use crate::refusal;
use crate::rejection::Rejection;
use crate::respond::{self, MapRejection, Standard};
use crate::rollout::{Rollout, RolloutStats, Share};
use crate::scope::RequestScope;
use crate::trace::with_caller_trace;

/// Decides whether a request may pass. Cheap to clone; clones share everything.
///
/// Default: every request needs a valid token in its `Authorization` header.
#[derive(Clone)]
pub struct Guard(Arc<Settings>);

#[derive(Clone)]
struct Settings {
    /// The verifier without the route policy.
    verifier: Verifier,
    /// The verifier with the route policy's settings `sensitive` and `max_age` (its freshness requirements).
    policy_verifier: Verifier,
    source: TokenSource,
    /// The headers that may contain a token or the proof of its possession. Derived from `source` and `possession`.
    credential_headers: Vec<HeaderName>,
    /// The value for `Vary`, if a token can come in another header than `Authorization`. Shared caches protect only
    /// the responses to requests with that header (RFC 9111 section 3.5).
    vary: Option<Arc<String>>,
    requirements: RouteRequirements,
    is_token_optional: bool,
    adds_explain_headers: bool,
    /// The state of [`Guard::cache_fraction`] and [`Guard::shadow`]. `None` if all requests simply use the cache.
    rollout: Option<Arc<Rollout>>,
    /// For proof of possession: DPoP and mutual TLS.
    possession: PossessionSettings,
    map_rejection: Arc<dyn MapRejection>,
}

impl Settings {
    fn update_credential_headers(&mut self) {
        let names = [
            Some(AUTHORIZATION),
            Some(DPOP),
            self.source.other_header().cloned(),
            self.source.has_cookie().then_some(COOKIE),
            self.source.has_websocket().then_some(SEC_WEBSOCKET_PROTOCOL),
            self.possession.client_cert.clone(),
        ];
        self.credential_headers = names.into_iter().flatten().collect();
        let cookie = self.source.has_cookie().then_some("Cookie");
        let others: Vec<&str> = cookie
            .into_iter()
            .chain(self.source.other_header().map(HeaderName::as_str))
            .collect();
        self.vary = (!others.is_empty()).then(|| Arc::new(format!("Authorization, {}", others.join(", "))));
    }
}

impl Guard {
    /// A guard that uses this verifier.
    #[must_use]
    pub fn new(verifier: Verifier) -> Self {
        let mut settings = Settings {
            policy_verifier: verifier.clone(),
            verifier,
            source: TokenSource::header(),
            credential_headers: Vec::new(),
            vary: None,
            requirements: RouteRequirements::authenticated(),
            is_token_optional: false,
            adds_explain_headers: false,
            rollout: None,
            possession: PossessionSettings::default(),
            map_rejection: Arc::new(Standard),
        };
        settings.update_credential_headers();
        Self(Arc::new(settings))
    }

    fn with(mut self, change: impl FnOnce(&mut Settings)) -> Self {
        let settings = Arc::make_mut(&mut self.0);
        change(settings);
        settings.update_credential_headers();
        self
    }

    /// Sets the route's requirements, and replaces an earlier policy. Default: [`RoutePolicy::authenticated`].
    ///
    /// # Errors
    /// If the policy contradicts itself, or has requirements although the token is [optional](Self::optional).
    pub fn policy(self, policy: RoutePolicy) -> Result<Self, PolicyError> {
        let requirements = policy.build()?;
        if self.0.is_token_optional && requirements.is_restrictive() {
            return Err(PolicyError::OptionalWithDemands);
        }
        requirements.check_names(&self.0.verifier)?;
        Ok(self.with_requirements(requirements))
    }

    /// As [`Guard::policy`], for a policy that is already built. Does not check it against other settings. If the
    /// policy has requirements, the token is no longer [optional](Self::optional).
    #[must_use]
    pub fn with_requirements(self, requirements: RouteRequirements) -> Self {
        self.with(|settings| {
            settings.policy_verifier = requirements.verifier(settings.verifier.clone());
            settings.is_token_optional &= !requirements.is_restrictive();
            settings.requirements = requirements;
        })
    }

    /// Also admits requests without a token. An invalid token is still rejected.
    ///
    /// # Errors
    /// If the [policy](Self::policy) requires more than a valid token, such as a scope.
    pub fn optional(self) -> Result<Self, PolicyError> {
        if self.0.requirements.is_restrictive() {
            return Err(PolicyError::OptionalWithDemands);
        }
        Ok(self.with(|settings| settings.is_token_optional = true))
    }

    /// Where to look for tokens. Default: [`TokenSource::header`].
    #[must_use]
    pub fn token_source(self, source: TokenSource) -> Self {
        self.with(|settings| settings.source = source)
    }

    /// Sets how rejections by this guard and the extractors behind it become responses. Default: [`Standard`].
    #[must_use]
    pub fn map_rejection(self, map: impl MapRejection) -> Self {
        self.with(|settings| settings.map_rejection = Arc::new(map))
    }

    /// Adds headers to responses that show how the token was verified ([`explain_headers`]). They reveal the state of
    /// the cluster, but nothing about the caller. Default: no.
    #[must_use]
    pub fn explain(self, explain: bool) -> Self {
        self.with(|settings| settings.adds_explain_headers = explain)
    }

    /// The public URLs of the service, such as `https://api.example.com`. A DPoP proof names the URI of its request
    /// (RFC 9449 section 4.3), and the sender can forge the `Host` header. So without an origin, **every token that is
    /// bound to a DPoP key is rejected**. If there are several origins, the request's host selects one.
    ///
    /// If a proxy or router removes a path prefix before this guard, include it: `https://api.example.com/v1`. Default:
    /// none.
    ///
    /// # Errors
    /// If `urls` is empty, or if a URL is not `http` or `https` or has a user, a query or a fragment.
    pub fn origins<S: AsRef<str>>(self, urls: impl IntoIterator<Item = S>) -> Result<Self, PolicyError> {
        let mut possession = self.0.possession.clone();
        possession.set_origins(urls)?;
        Ok(self.with(|settings| settings.possession = possession))
    }

    /// The header in which a proxy passes the client's certificate: `Client-Cert` (RFC 9440), or percent-encoded PEM
    /// (nginx's `$ssl_client_escaped_cert`). A [`CertificateThumbprint`](crate::CertificateThumbprint) in the request's
    /// extensions takes precedence. Default: none.
    ///
    /// The proxy **must remove this header from clients' requests**, and only the proxy may reach the service. Anyone
    /// who can send the header can use stolen tokens that are bound to a certificate.
    #[must_use]
    pub fn client_cert_header(self, name: HeaderName) -> Self {
        self.with(|settings| settings.possession.client_cert = Some(name))
    }

    pub(crate) fn is_same(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }

    /// Uses the cache for only this fraction of the requests. The other requests bypass it. Use it to introduce the
    /// cache step by step. Default: 1, all requests.
    ///
    /// # Errors
    /// If the share is not between 0 and 1.
    pub fn cache_fraction(self, share: f64) -> Result<Self, PolicyError> {
        let (_, shadow) = self.rollout_settings();
        let rollout = Rollout::with(Share::new(share)?, shadow);
        Ok(self.with(|settings| settings.rollout = Some(Arc::new(rollout))))
    }

    /// Verifies the requests that would use the cache ([share](Self::cache_fraction)) both with and without it. The
    /// result without the cache is used, and differences are counted ([`Guard::rollout`]) and logged. Default: no.
    ///
    /// A request is verified only once, so set this and the share on its outermost guard. An inner guard logs a warning.
    #[must_use]
    pub fn shadow(self) -> Self {
        let (share, _) = self.rollout_settings();
        let is_shadow = true;
        let rollout = Arc::new(Rollout::with(share, is_shadow));
        self.with(|settings| settings.rollout = Some(rollout))
    }

    /// Labels the metrics of this guard's rollout, if it has one, with a route. For authmesh's own crates.
    #[doc(hidden)]
    pub fn label_rollout(&self, route: &str) {
        if let Some(rollout) = &self.0.rollout {
            rollout.export(&self.0.verifier, Some(route));
        }
    }

    /// Notes that this guard reuses the result of the `earlier` one, and so does not apply its own rollout.
    pub(crate) fn note_reuse(&self, earlier: &Self) {
        if let Some(rollout) = &self.0.rollout
            && !earlier
                .0
                .rollout
                .as_ref()
                .is_some_and(|other| Arc::ptr_eq(other, rollout))
        {
            rollout.warn_of_skip();
        }
    }

    /// The share, and whether shadow mode is on.
    fn rollout_settings(&self) -> (Share, bool) {
        self.0
            .rollout
            .as_ref()
            .map_or((Share::ALL, false), |rollout| rollout.settings())
    }

    /// Counts of cached and direct verifications; `None` without [`cache_fraction`](Self::cache_fraction) and
    /// [`shadow`](Self::shadow).
    #[must_use]
    pub fn rollout(&self) -> Option<RolloutStats> {
        self.0.rollout.as_ref().map(|rollout| rollout.stats())
    }

    /// Whether requests need no token.
    #[must_use]
    pub fn is_public(&self) -> bool {
        self.0.requirements.is_public()
    }

    /// The verifier with the policy's freshness requirements. For authmesh's own crates.
    #[doc(hidden)]
    #[must_use]
    pub fn policy_verifier(&self) -> &Verifier {
        &self.0.policy_verifier
    }

    pub(crate) fn source(&self) -> &TokenSource {
        &self.0.source
    }

    /// What the policy requires. For authmesh's own crates.
    #[doc(hidden)]
    #[must_use]
    pub fn demands(&self) -> &RouteRequirements {
        self.requirements()
    }

    pub(crate) fn requirements(&self) -> &RouteRequirements {
        &self.0.requirements
    }

    /// Decides from the L1 cache, without waiting. On `None`, call [`Guard::admit`].
    pub fn try_admit(&self, head: &RequestHead<'_>) -> Option<Result<Admission, Rejection>> {
        let pending = match self.find_credentials(head) {
            Ok(Some(credentials)) if RequestScope::of(head).is_none() => return self.try_admit_first(&credentials),
            Ok(credentials) => self.begin_admission(head, credentials),
            // The request has several tokens. One may be valid, and only `admit` can wait to verify them all.
            Err(CredentialError::TwoCookies | CredentialError::TwoPlaces) => return None,
            Err(error) => Err(error.into()),
        };
        let pending = match pending {
            Ok(pending) => pending,
            Err(rejection) => return Some(Err(rejection)),
        };

        let result = match &pending.credentials {
            None => pending.outer_result.clone(),
            Some(credentials) => Some(pending.scope.try_verify(self, self.policy_verifier(), credentials)?),
        };
        Some(self.finish_admission(head, pending, result))
    }

    /// [`Guard::try_admit`] for the usual request, which has a token and has passed no other guard. It has no
    /// [`RequestScope`] yet, so one is created with the result already in it, which needs no lock.
    fn try_admit_first(&self, credentials: &RequestCredentials<'_>) -> Option<Result<Admission, Rejection>> {
        let used_proof = RequestProof::new();
        // The result must be checked again later in the request.
        let retained = match self.try_hit_retained(self.policy_verifier(), credentials, &used_proof)? {
            Ok(retained) => retained,
            Err(error) => return Some(Err(self.reject(error))),
        };
        if let Err(rejection) = self.0.requirements.check(&retained.verification().verdict) {
            return Some(Err(rejection));
        }

        Some(Ok(Admission {
            is_new: true,
            response_changes: self
                .response_changes(Some(retained.verification()))
                .with_credentials(self, Some(credentials)),
            verification: Some(retained.verification().clone()),
            scope: RequestScope::with_admission(self, retained, used_proof),
        }))
    }

    /// Decides, and waits if the token must be verified.
    ///
    /// Cancel safety: dropping the future loses nothing. A JWKS fetch that it started continues for other requests.
    ///
    /// # Errors
    /// If the request is rejected.
    pub async fn admit(&self, head: &RequestHead<'_>) -> Result<Admission, Rejection> {
        let credentials = match self.find_credentials(head) {
            Ok(credentials) => credentials,
            Err(conflict) => {
                // The request may have several tokens. `choose` verifies them to select one, or rejects the request.
                let scope = RequestScope::of(head).cloned().unwrap_or_else(RequestScope::new);
                let choice = RequestCredentials::choose(head, self, &scope, self.policy_verifier(), conflict);
                Some(choice.await?)
            }
        };

        let pending = self.begin_admission(head, credentials)?;
        let result = match &pending.credentials {
            None => pending.outer_result.clone(),
            Some(credentials) => {
                let verify = pending.scope.verify(self, self.policy_verifier(), credentials);
                let result = with_caller_trace(head.headers, verify).await;
                // Record the user agent for the statistics of cache misses, unless an outer guard has seen the request.
                if let (Ok(verification), None) = (&result, RequestScope::of(head)) {
                    let agent = head.headers.get(USER_AGENT).map(HeaderValue::as_bytes);
                    self.policy_verifier().came_from(verification, agent);
                }
                Some(result)
            }
        };
        self.finish_admission(head, pending, result)
    }

    /// Converts an error to a rejection, adding the algorithms that a DPoP proof may use.
    pub(crate) fn reject(&self, error: VerifyError) -> Rejection {
        Rejection::from(error).with_dpop_algorithms(self.policy_verifier().policy().dpop.algorithms)
    }

    /// Logs a rejection, and builds its response, whose headers forbid caching.
    pub fn respond(&self, rejection: &Rejection, head: &RequestHead<'_>) -> Response<Bytes> {
        refusal::log(&self.0.verifier, &self.0.source, head, rejection);
        respond::respond(&*self.0.map_rejection, rejection, head)
    }

    /// Marks the headers that may contain a token as sensitive, so that `Debug` hides them and HTTP/2 compression does
    /// not index them (RFC 7541 section 7.1.3).
    pub fn redact_tokens(&self, headers: &mut HeaderMap) {
        // A request has few headers, so scanning them is faster than a hash lookup for each credential header.
        for (name, value) in headers.iter_mut() {
            if self.0.credential_headers.contains(name) {
                value.set_sensitive(true);
            }
        }
    }

    /// The request headers that this guard reads. A framework with its own header types needs to convert only these.
    pub fn headers_read(&self) -> impl Iterator<Item = HeaderName> + '_ {
        let trace = ["traceparent", "tracestate"].map(HeaderName::from_static);
        let credentials = self.0.credential_headers.iter().cloned();
        credentials.chain([HOST, CONTENT_TYPE, USER_AGENT]).chain(trace)
    }

    fn find_credentials<'a>(&self, head: &RequestHead<'a>) -> Result<Option<RequestCredentials<'a>>, CredentialError> {
        if self.0.requirements.is_public() {
            Ok(None)
        } else {
            RequestCredentials::find(head, &self.0.source)
        }
    }

    /// Pairs the token with the request's [`RequestScope`]. Without a token, uses an outer guard's result, if any.
    fn begin_admission<'a>(
        &self,
        head: &RequestHead<'a>,
        credentials: Option<RequestCredentials<'a>>,
    ) -> Result<PendingAdmission<'a>, Rejection> {
        let outer_scope = RequestScope::of(head);
        let scope = outer_scope.cloned().unwrap_or_else(RequestScope::new);
        let mut pending = PendingAdmission {
            scope,
            credentials,
            outer_result: None,
        };

        if self.0.requirements.is_public() {
            return Ok(pending);
        }
        if pending.credentials.is_none() {
            pending.outer_result = pending.scope.recall_without_token(self);
            if pending.outer_result.is_none() && !self.0.is_token_optional {
                return Err(Rejection::no_credential());
            }
        }
        Ok(pending)
    }

    fn finish_admission(
        &self,
        head: &RequestHead<'_>,
        pending: PendingAdmission<'_>,
        result: Option<Result<Verification, VerifyError>>,
    ) -> Result<Admission, Rejection> {
        let verification = result.transpose().map_err(|error| self.reject(error))?;
        if let Some(verification) = &verification {
            self.0.requirements.check(&verification.verdict)?;
        }

        pending.scope.record_admission(self);
        Ok(Admission {
            is_new: RequestScope::of(head).is_none(),
            scope: pending.scope,
            response_changes: self
                .response_changes(verification.as_ref())
                .with_credentials(self, pending.credentials.as_ref()),
            verification,
        })
    }

    #[inline]
    pub(crate) fn response_changes(&self, verification: Option<&Verification>) -> ResponseChanges {
        let binding = verification.and_then(|verification| verification.verdict.binding());
        let is_dpop = binding.is_some_and(|binding| binding.jkt().is_some());
        ResponseChanges {
            explain_answer: verification
                .filter(|_| self.0.adds_explain_headers)
                .cloned()
                .map(Box::new),
            nonce: is_dpop.then(|| self.policy_verifier().dpop_nonce()).flatten(),
            ..ResponseChanges::default()
        }
    }

    /// Returns the result from the L1 cache, without waiting. `None` on a miss.
    pub(crate) fn try_hit(
        &self,
        verifier: &Verifier,
        credentials: &RequestCredentials<'_>,
        used_proof: &RequestProof,
    ) -> Option<Result<Verification, VerifyError>> {
        match &self.0.rollout {
            None => verifier.try_hit_presented(&credentials.presentation(&self.0.possession, used_proof)),
            // Report a miss, so that the caller goes on to `verify`. Only there does the rollout count the request.
            Some(_) => None,
        }
    }

    /// Like `try_hit`, but the result can be checked again later in the request.
    #[inline]
    pub(crate) fn try_hit_retained(
        &self,
        verifier: &Verifier,
        credentials: &RequestCredentials<'_>,
        used_proof: &RequestProof,
    ) -> Option<Result<RetainedVerification, VerifyError>> {
        match &self.0.rollout {
            None => verifier.try_keep_presented(&credentials.presentation(&self.0.possession, used_proof)),
            Some(_) => None,
        }
    }

    /// Returns the result from the L1 cache, or else verifies the token.
    pub(crate) async fn verify(
        &self,
        verifier: &Verifier,
        credentials: &RequestCredentials<'_>,
        used_proof: &RequestProof,
    ) -> Result<Verification, VerifyError> {
        let presentation = credentials.presentation(&self.0.possession, used_proof);
        match &self.0.rollout {
            None => verifier.verify_with_proof(&presentation).await,
            Some(rollout) => rollout.verify(verifier, &presentation).await,
        }
    }
}

impl fmt::Debug for Guard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Guard")
            .field("source", &self.0.source)
            .field("demands", &self.0.requirements)
            .field("optional", &self.0.is_token_optional)
            .finish_non_exhaustive()
    }
}

/// A request whose token was found, but not checked yet.
struct PendingAdmission<'a> {
    scope: RequestScope,
    credentials: Option<RequestCredentials<'a>>,
    /// The result of an outer guard, if this one finds no token.
    outer_result: Option<Result<Verification, VerifyError>>,
}

/// The decision to admit a request.
#[derive(Debug)]
pub struct Admission {
    /// The request's shared verification result. Put it into the request's extensions if it [is new](Self::is_new).
    pub scope: RequestScope,
    /// Whether this is the first guard to see the request.
    pub is_new: bool,
    pub(crate) verification: Option<Verification>,
    pub(crate) response_changes: ResponseChanges,
}

impl Admission {
    /// The result; `None` if the route is public, or if the token is optional and absent.
    #[must_use]
    pub const fn verification(&self) -> Option<&Verification> {
        self.verification.as_ref()
    }

    /// The changes to make to the response.
    #[must_use]
    pub fn into_response_changes(self) -> ResponseChanges {
        self.response_changes
    }
}

/// The changes to make to the response of an admitted request. Most responses need none.
#[derive(Debug, Default)]
pub struct ResponseChanges {
    /// The result to describe in diagnostic headers, if they are on.
    explain_answer: Option<Box<Verification>>,
    /// Whether the token was in the URL's query.
    is_in_query: bool,
    /// The nonce for the client's next DPoP proofs.
    nonce: Option<Box<str>>,
    /// The token that the client offered as a WebSocket sub-protocol.
    websocket_token: Option<Box<HeaderValue>>,
    vary: Option<Arc<String>>,
}

impl ResponseChanges {
    /// Adds the changes that depend on where the guard looks for a token, and where it has found one.
    #[inline]
    fn with_credentials(mut self, guard: &Guard, credentials: Option<&RequestCredentials<'_>>) -> Self {
        if let Some(vary) = &guard.0.vary {
            self.vary = Some(Arc::clone(vary));
        }
        match credentials.map(|credentials| (credentials.place, credentials.token())) {
            Some((Place::Query, _)) => self.is_in_query = true,
            Some((Place::WebSocket, token)) => self.websocket_token = HeaderValue::from_bytes(token).ok().map(Box::new),
            _ => {}
        }
        self
    }

    /// Whether the response needs no changes.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.explain_answer.is_none()
            && !self.is_in_query
            && self.nonce.is_none()
            && self.websocket_token.is_none()
            && self.vary.is_none()
    }

    /// Applies the changes to the response's headers.
    pub fn write(self, headers: &mut HeaderMap) {
        if let Some(verification) = self.explain_answer {
            explain_headers(&verification, headers);
        }
        if let Some(names) = self.vary {
            add_vary(headers, &names);
        }
        if self.is_in_query {
            // A cache would return the response to anyone who finds the URL (RFC 6750 section 2.3).
            headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
        }
        if let Some(nonce) = self.nonce.and_then(|nonce| HeaderValue::try_from(&*nonce).ok()) {
            headers.insert(DPOP_NONCE, nonce);
        }
        if let Some(token) = self.websocket_token
            && headers
                .get_all(SEC_WEBSOCKET_PROTOCOL)
                .iter()
                .any(|protocols| elements(protocols).any(|protocol| protocol == token.as_bytes()))
        {
            tracing::error!(
                "a handler chose the token as the WebSocket protocol, so Sec-WebSocket-Protocol was removed from the \
                 response. Choose one of the client's other protocols"
            );
            headers.remove(SEC_WEBSOCKET_PROTOCOL);
        }
    }
}

/// Writes a single line, because some caches read only one.
fn add_vary(headers: &mut HeaderMap, names: &str) {
    let mut all: Vec<&[u8]> = headers.get_all(VARY).iter().flat_map(elements).collect();
    for name in names.split(", ").map(str::as_bytes) {
        if !all
            .iter()
            .any(|other| other.eq_ignore_ascii_case(name) || *other == b"*")
        {
            all.push(name);
        }
    }
    if let Ok(value) = HeaderValue::from_bytes(&all.join(&b", "[..])) {
        headers.insert(VARY, value);
    }
}

fn elements(list: &HeaderValue) -> impl Iterator<Item = &[u8]> {
    list.as_bytes().split(|byte| *byte == b',').map(<[u8]>::trim_ascii)
}
