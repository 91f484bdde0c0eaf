//! The *request scope* (unrelated to OAuth scopes): the layers and extractors of a request share one verification.
//!
//! The verification's result lives as long as the request, and is **checked again at each use**: the token may have
//! been revoked or have expired, or the node may have become blind.

use std::any::{Any, TypeId};
use std::fmt;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use authmesh_core::internal::{RetainedVerification, TokenWatch};
use authmesh_core::possession::RequestProof;
use authmesh_core::{Verdict, Verification, Verifier, VerifyError};
use parking_lot::Mutex;
use serde::de::DeserializeOwned;

use crate::bearer::{self, ConflictingTokens};
use crate::claims::NoClaims;
use crate::credentials::RequestCredentials;
use crate::guard::Guard;
use crate::head::RequestHead;
use crate::rejection::Rejection;
use crate::trace::with_caller_trace;

/// The number of results that a request remembers, for several tokens or policies. The oldest is removed first.
const MAX_VERIFICATIONS: usize = 4;
/// The number of types for which a request remembers the parsed claims.
const MAX_CLAIM_TYPES: usize = 4;

/// What a request knows about its caller. It is in the request's extensions; clones share it.
#[derive(Clone)]
pub struct RequestScope(Arc<Inner>);

struct Inner {
    state: Mutex<ScopeState>,
    /// Allows one verification at a time, so that the tasks that wait for it can reuse its result.
    verify_lock: tokio::sync::Mutex<()>,
    /// How often the request needed its caller. `verifications` counts the lookups that used the verifier.
    lookups: AtomicU32,
    verifications: AtomicU32,
    /// Remembers the request's DPoP proof, so that a second check does not count as a replay.
    used_proof: RequestProof,
}

#[derive(Default)]
struct ScopeState {
    /// The first guard that admitted the request. It is not in the vector, so that a single guard needs no allocation.
    outermost: Option<Guard>,
    later_guards: Vec<Guard>,
    /// The result that was used last.
    current: Option<CachedVerification>,
    older: Vec<CachedVerification>,
    claims: Vec<ParsedClaims>,
}

#[derive(Clone)]
struct CachedVerification {
    retained: RetainedVerification,
    /// The guard whose verifier gave the result.
    guard: Guard,
}

struct ParsedClaims {
    verdict: Arc<Verdict>,
    claims: Arc<dyn Any + Send + Sync>,
    type_id: TypeId,
}

/// How often a request needed its caller, and how often that took a verification.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct RequestStats {
    pub(crate) lookups: u32,
    /// How many of those calls used the verifier. The others reused an earlier result of the request.
    pub verified: u32,
}

impl RequestStats {
    /// How often layers and extractors needed the caller.
    #[must_use]
    pub const fn lookups(&self) -> u32 {
        self.lookups
    }
}

impl RequestScope {
    pub(crate) fn new() -> Self {
        Self(Arc::new(Inner {
            state: Mutex::default(),
            verify_lock: tokio::sync::Mutex::new(()),
            lookups: AtomicU32::new(0),
            verifications: AtomicU32::new(0),
            used_proof: RequestProof::new(),
        }))
    }

    /// The scope of a request that `guard` has admitted with one lookup, whose result is `retained`.
    #[inline]
    pub(crate) fn with_admission(guard: &Guard, retained: RetainedVerification, used_proof: RequestProof) -> Self {
        let cached = CachedVerification {
            retained,
            guard: guard.clone(),
        };
        Self(Arc::new(Inner {
            state: Mutex::new(ScopeState {
                outermost: Some(guard.clone()),
                current: Some(cached),
                ..ScopeState::default()
            }),
            verify_lock: tokio::sync::Mutex::const_new(()),
            lookups: AtomicU32::new(1),
            verifications: AtomicU32::new(1),
            used_proof,
        }))
    }

    /// The scope of a request; `None` if no guard has seen it.
    #[must_use]
    pub fn of<'a>(head: &RequestHead<'a>) -> Option<&'a Self> {
        head.extensions.get()
    }

    /// As [`RequestScope::of`], for code that must run behind a guard.
    ///
    /// # Errors
    /// [`Rejection::not_protected`] if no guard has seen the request. Also logs an error.
    pub fn require(head: &RequestHead<'_>) -> Result<Self, Rejection> {
        if let Some(scope) = Self::of(head) {
            return Ok(scope.clone());
        }
        tracing::error!(
            path = head.uri.path(),
            "a handler requested the caller, but the route has no authmesh layer, so every request is rejected. Add the layer"
        );
        Err(Rejection::not_protected())
    }

    /// How often this request has needed its caller so far, and how often that took a verification.
    #[must_use]
    pub fn stats(&self) -> RequestStats {
        RequestStats {
            lookups: self.0.lookups.load(Ordering::Relaxed),
            verified: self.0.verifications.load(Ordering::Relaxed),
        }
    }

    /// The result that admitted the request, checked again now. `None` if the request has no token, or if it was not
    /// verified yet, as on a public route.
    ///
    /// # Errors
    /// If the token is no longer valid.
    pub fn verification(&self) -> Option<Result<Verification, Rejection>> {
        let result = self.check_again()?;
        self.0.lookups.fetch_add(1, Ordering::Relaxed);
        Some(result.map_err(Rejection::from))
    }

    /// The caller, for an extractor. Uses an earlier result if possible, else verifies the token. `None` if the request
    /// has no token.
    ///
    /// With `max_age`, the node must not be blind, and the last verification must not be older than `max_age`.
    ///
    /// Cancel safety: dropping the future loses nothing.
    ///
    /// # Errors
    /// If the token is rejected. [`Rejection::not_protected`] if no guard has admitted the request.
    pub async fn authenticate(
        &self,
        head: &RequestHead<'_>,
        max_age: Option<Duration>,
    ) -> Result<Option<Verification>, Rejection> {
        if max_age.is_none()
            && let Some(result) = self.verification()
        {
            return result.map(Some);
        }

        let (current, guard) = {
            let state = self.0.state.lock();
            let verifying_guard = state.current.as_ref().map(|current| current.guard.clone());
            let Some(guard) = verifying_guard.or_else(|| state.innermost().cloned()) else {
                return Err(Rejection::not_protected());
            };
            (state.current.clone(), guard)
        };

        let verifier = match max_age {
            Some(age) => guard.policy_verifier().clone().sensitive().max_age(age),
            None => guard.policy_verifier().clone(),
        };
        // The current verification is checked again and reused, unless it is for another policy or too old.
        if let Some(result) = current.and_then(|current| verifier.recall_of_policy(&current.retained)) {
            self.0.lookups.fetch_add(1, Ordering::Relaxed);
            return Ok(Some(result?));
        }

        let credentials = match RequestCredentials::find(head, guard.source()) {
            Ok(Some(credentials)) => credentials,
            Ok(None) => return Ok(None),
            // The request has several tokens.
            Err(conflict) => RequestCredentials::choose(head, &guard, self, &verifier, conflict).await?,
        };

        let verification = match self.try_verify(&guard, &verifier, &credentials) {
            Some(result) => result,
            None => {
                let verify = self.verify(&guard, &verifier, &credentials);
                with_caller_trace(head.headers, verify).await
            }
        }
        .map_err(|error| guard.reject(error))?;

        // Checks each guard's requirements again: a new introspection response may have fewer OAuth scopes.
        for guard in self.0.state.lock().guards() {
            guard.requirements().check(&verification.verdict)?;
        }
        Ok(Some(verification))
    }

    /// A watch for the current result, by the rules of the innermost guard that it applies to. Finds the token in the
    /// request again, because keeping a copy would slow every request down.
    pub(crate) fn watch(&self, head: &RequestHead<'_>) -> Option<TokenWatch> {
        let state = self.0.state.lock();
        let current = state.current.as_ref()?;
        let source = current.guard.source();
        let tokens = match bearer::find_presented(head, source) {
            Ok(token) => vec![token?],
            Err(conflict) => ConflictingTokens::of(head, source, conflict).ok()?.tokens().to_vec(),
        };

        state.guards().rev().find_map(|guard| {
            tokens
                .iter()
                .find_map(|(token, _)| TokenWatch::new(guard.policy_verifier(), token.as_bytes(), &current.retained))
        })
    }

    /// Returns the result from this scope or from the L1 cache, without waiting. `None` if neither has it.
    pub(crate) fn try_verify(
        &self,
        guard: &Guard,
        verifier: &Verifier,
        credentials: &RequestCredentials<'_>,
    ) -> Option<Result<Verification, VerifyError>> {
        let result = match self.recall(guard, verifier, credentials) {
            Some(result) => result,
            None => {
                let retained = guard.try_hit_retained(verifier, credentials, &self.0.used_proof)?;
                self.0.verifications.fetch_add(1, Ordering::Relaxed);
                retained.map(|retained| {
                    let verification = retained.verification().clone();
                    self.set_current(guard, retained);
                    verification
                })
            }
        };
        self.0.lookups.fetch_add(1, Ordering::Relaxed);
        Some(result)
    }

    /// Returns the result that this scope remembers, or else verifies the token.
    ///
    /// Cancel safety: dropping the future loses nothing.
    pub(crate) async fn verify(
        &self,
        guard: &Guard,
        verifier: &Verifier,
        credentials: &RequestCredentials<'_>,
    ) -> Result<Verification, VerifyError> {
        let _lock = self.0.verify_lock.lock().await;
        self.0.lookups.fetch_add(1, Ordering::Relaxed);
        if let Some(result) = self.recall(guard, verifier, credentials) {
            return result;
        }
        self.0.verifications.fetch_add(1, Ordering::Relaxed);
        let verification = guard.verify(verifier, credentials, &self.0.used_proof).await?;
        self.set_current(guard, verifier.keep(credentials.token(), verification.clone()));
        Ok(verification)
    }

    /// Records each guard only once, because a retried request passes the same guard again.
    pub(crate) fn record_admission(&self, guard: &Guard) {
        let mut state = self.0.state.lock();
        if state.outermost.is_none() {
            state.outermost = Some(guard.clone());
        } else if !state.guards().any(|existing| existing.is_same(guard)) {
            state.later_guards.push(guard.clone());
        }
    }

    /// The guard that admitted the request last. It builds the responses for rejections.
    #[must_use]
    pub fn innermost_guard(&self) -> Option<Guard> {
        self.0.state.lock().innermost().cloned()
    }

    /// The claims of a result, which are parsed once per type and shared within the request. [`NoClaims`] parses
    /// nothing.
    ///
    /// # Errors
    /// [`Rejection::invalid_claims`]. Also logs a warning that names the type, and the field if one is missing.
    pub fn claims<C>(&self, verification: &Verification) -> Result<Arc<C>, Rejection>
    where
        C: DeserializeOwned + Send + Sync + 'static,
    {
        static NONE: LazyLock<Arc<dyn Any + Send + Sync>> = LazyLock::new(|| Arc::new(NoClaims));
        let type_id = TypeId::of::<C>();
        if type_id == TypeId::of::<NoClaims>() {
            return Arc::clone(&NONE).downcast().map_err(|_| Rejection::invalid_claims());
        }

        let cached_claims = self
            .0
            .state
            .lock()
            .claims
            .iter()
            .find(|parsed| parsed.type_id == type_id && Arc::ptr_eq(&parsed.verdict, &verification.verdict))
            .map(|parsed| Arc::clone(&parsed.claims));
        if let Some(Ok(claims)) = cached_claims.map(Arc::downcast) {
            return Ok(claims);
        }

        // Parse without holding the lock, because this runs the application's `Deserialize` code.
        let claims: Arc<C> = Arc::new(verification.verdict.claims().map_err(|error| {
            let type_name = std::any::type_name::<C>();
            let missing = verification.verdict.missing_claim::<C>();
            tracing::warn!(%error, missing, issuer = verification.verdict.issuer(), into = type_name, "the claims of a valid token cannot be deserialized into the handler's type");
            Rejection::invalid_claims()
        })?);

        let mut state = self.0.state.lock();
        if state.claims.len() < MAX_CLAIM_TYPES {
            state.claims.push(ParsedClaims {
                verdict: Arc::clone(&verification.verdict),
                claims: Arc::clone(&claims) as _,
                type_id,
            });
        }
        Ok(claims)
    }

    /// The result of an outer guard with the same policy, for a guard that finds no token where it looks for one.
    pub(crate) fn recall_without_token(&self, guard: &Guard) -> Option<Result<Verification, VerifyError>> {
        let state = self.0.state.lock();
        let current = state.current.as_ref()?;
        let result = guard.policy_verifier().recall_of_policy(&current.retained)?;
        guard.note_reuse(&current.guard);
        self.0.lookups.fetch_add(1, Ordering::Relaxed);
        Some(result)
    }

    /// Checks the current result again for every guard that admitted the request, so that the strictest one decides
    /// whether a blind node may answer.
    fn check_again(&self) -> Option<Result<Verification, VerifyError>> {
        let state = self.0.state.lock();
        let retained = &state.current.as_ref()?.retained;
        let mut last_verification = None;
        for guard in state.guards() {
            match guard.policy_verifier().recall_of_policy(retained) {
                Some(Err(error)) => return Some(Err(error)),
                Some(Ok(verification)) => last_verification = Some(verification),
                // The guard has another policy, or the result has become too old for it.
                None => {}
            }
        }
        // If no guard's verifier applies, `check_again` checks the result by the rules under which it was given.
        Some(last_verification.map_or_else(|| retained.check_again(), Ok))
    }

    /// The remembered result for this token and policy, which becomes the current one.
    fn recall(
        &self,
        guard: &Guard,
        verifier: &Verifier,
        credentials: &RequestCredentials<'_>,
    ) -> Option<Result<Verification, VerifyError>> {
        let mut state = self.0.state.lock();
        let state = &mut *state;
        let current = state.current.as_mut()?;
        if let Some(result) = verifier.recall(credentials.token(), &current.retained) {
            guard.note_reuse(&current.guard);
            return Some(result);
        }
        for cached in &mut state.older {
            if let Some(result) = verifier.recall(credentials.token(), &cached.retained) {
                guard.note_reuse(&cached.guard);
                std::mem::swap(current, cached);
                return Some(result);
            }
        }
        None
    }

    fn set_current(&self, guard: &Guard, retained: RetainedVerification) {
        let guard = guard.clone();
        let mut state = self.0.state.lock();
        if let Some(older) = state.current.replace(CachedVerification { retained, guard }) {
            if state.older.len() == MAX_VERIFICATIONS - 1 {
                state.older.remove(0);
            }
            state.older.push(older);
        }
    }
}

impl ScopeState {
    fn guards(&self) -> impl DoubleEndedIterator<Item = &Guard> {
        self.outermost.iter().chain(&self.later_guards)
    }

    fn innermost(&self) -> Option<&Guard> {
        self.later_guards.last().or(self.outermost.as_ref())
    }
}

impl fmt::Debug for RequestScope {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RequestScope")
            .field("stats", &self.stats())
            .finish_non_exhaustive()
    }
}
