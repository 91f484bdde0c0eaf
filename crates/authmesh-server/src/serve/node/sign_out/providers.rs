//! Calls the identity providers' APIs that terminate sessions and refresh tokens, with a rate limit for each provider.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use authmesh_core::AuthMesh;
use authmesh_core::ports::{UpstreamError, UpstreamFault};
use authmesh_oidc::presets::SignOutPlan;
use authmesh_oidc::{SignOut, SignOutOutcome};
use tokio::sync::{Mutex, OwnedSemaphorePermit, Semaphore, watch};
use tokio::time::{Instant, sleep_until, timeout, timeout_at};
use tokio_util::sync::CancellationToken;

use super::SessionOwner;
use crate::random;
use crate::serve::ServeError;
use crate::serve::base::problems::SIGN_OUTS_FAILING;
use crate::serve::base::task;
use crate::serve::node::issuer::IssuerClients;

/// Timeout for signing out one user.
pub(super) const CALL_TIMEOUT: Duration = Duration::from_secs(8);
const START_WINDOW: Duration = Duration::from_secs(8);
/// The longest time for which a response waits for providers.
pub(crate) const PROVIDER_TIMEOUT: Duration = START_WINDOW.saturating_add(CALL_TIMEOUT);
/// Bounds the effect of one `Retry-After` on the sign-outs of other users.
const MAX_PAUSE: Duration = Duration::from_secs(60);
/// After a failed call, the provider is tested whenever there has been no call for this long.
const TEST_INTERVAL: Duration = Duration::from_secs(20);

#[derive(Debug, Clone, Copy)]
pub(crate) struct CallLimits {
    /// How long after its arrival a request still begins calls.
    pub(crate) start_window: Duration,
    /// For each provider.
    pub(crate) max_pending: usize,
    pub(crate) pending_lifetime: Duration,
}

impl Default for CallLimits {
    /// A full queue drains within its lifetime at the lowest rate, which is one user per second.
    fn default() -> Self {
        Self {
            start_window: START_WINDOW,
            max_pending: 3000,
            pending_lifetime: Duration::from_secs(3600),
        }
    }
}

/// The providers with a `sign_out` configuration.
#[derive(Debug, Clone, Default)]
pub(crate) struct Providers {
    by_issuer: Arc<BTreeMap<String, ProviderClient>>,
    limits: CallLimits,
}

/// A pending sign-out's place in the queue of its provider.
pub(super) struct QueuePlace {
    /// Only the holder of this lock uses the rate limit, so that the queue delays a new request by at most one call.
    pub(super) turn: Arc<Mutex<()>>,
    pub(super) expiry: Instant,
    _permit: OwnedSemaphorePermit,
}

#[derive(Debug)]
struct ProviderClient {
    client: Arc<SignOut>,
    /// Facts about this provider's API, such as how long it still issues tokens after a sign-out (`settles`).
    plan: SignOutPlan,
    min_call_interval: Duration,
    /// The earliest time for the next call, under the rate limit.
    earliest_call: Mutex<Option<Instant>>,
    free_places: Arc<Semaphore>,
    turn: Arc<Mutex<()>>,
    /// The error of the last call, if it failed.
    last_error: watch::Sender<Option<String>>,
}

/// The user or session whose sign-out is requested from the provider.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum ProviderId {
    Subject(String),
    Session(String),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum ProviderError {
    /// The provider did not find the user. Another attempt would not help.
    Unknown(String),
    /// The provider has terminated the session, but cannot revoke its refresh tokens.
    Partial(String),
    Other(String),
}

/// The number of calls that terminated sessions, that did not find the user, and that failed.
static CALL_COUNTS: [AtomicU64; 3] = [const { AtomicU64::new(0) }; 3];

pub(crate) fn provider_call_counts() -> [(&'static str, u64); 3] {
    let [terminated, unknown, failed] = CALL_COUNTS.each_ref().map(|count| count.load(Ordering::Relaxed));
    [("ended", terminated), ("unknown", unknown), ("failed", failed)]
}

/// Counts a sign-out that the node has given up, as a call that failed.
pub(super) fn count_abandoned_call() {
    let [_, _, failed] = &CALL_COUNTS;
    failed.fetch_add(1, Ordering::Relaxed);
}

impl Providers {
    pub(crate) fn new(issuers: &[IssuerClients]) -> Result<Self, ServeError> {
        Self::with_limits(issuers, CallLimits::default())
    }

    pub(crate) fn with_limits(issuers: &[IssuerClients], limits: CallLimits) -> Result<Self, ServeError> {
        let mut providers = BTreeMap::new();
        for clients in issuers {
            let issuer = &clients.issuer;
            if let Some(settings) = &issuer.sign_out {
                let (client, plan) = clients.sign_out(settings)?;
                providers.insert(
                    issuer.url.clone(),
                    ProviderClient::new(client, plan, settings.per_second, limits),
                );
            }
        }
        let by_issuer = Arc::new(providers);
        Ok(Self { by_issuer, limits })
    }

    /// For development mode: one provider, with 100 calls per second.
    pub(crate) fn for_issuer(issuer: &str, client: SignOut) -> Self {
        let limits = CallLimits::default();
        let provider = ProviderClient::new(Arc::new(client), SignOutPlan::default(), 100, limits);
        let by_issuer = Arc::new(BTreeMap::from([(issuer.to_owned(), provider)]));
        Self { by_issuer, limits }
    }

    /// Lists each provider whose last call has failed as a problem, until `stop`.
    pub(crate) fn report_to(&self, mesh: &AuthMesh, stop: &CancellationToken) {
        for issuer in self.by_issuer.keys() {
            let issuer = issuer.clone();
            let providers = Arc::clone(&self.by_issuer);
            let mesh = mesh.clone();
            let stop = stop.clone();
            task::spawn(async move {
                stop.run_until_cancelled(providers[&issuer].keep_reporting(&issuer, &mesh))
                    .await;
            });
        }
    }

    /// Signs out a user and a session that do not exist, which tests the credentials without side effects.
    pub(crate) async fn test(client: &SignOut, plan: &SignOutPlan) -> Result<(), String> {
        // Some providers reject IDs that are not UUIDs.
        let hex = random::hex::<16>().map_err(|error| error.to_string())?;
        let uuid = [0..8, 8..12, 12..16, 16..20, 20..32]
            .map(|part| hex.get(part).unwrap_or_default())
            .join("-");
        if client.ends_subjects() {
            client.end_subject(&uuid).await.map_err(|error| error.to_string())?;
        }
        // Clerk and WorkOS have no request for a whole user, so `end_subject` has listed the user's sessions. That has
        // tested the credentials, and these providers may reject a made-up session ID as malformed.
        let has_listed_sessions = plan.subject.is_empty() && client.lists_sessions();
        if client.ends_sessions() && !has_listed_sessions {
            client.end_session(&uuid).await.map_err(|error| error.to_string())?;
        }
        Ok(())
    }

    pub(super) fn is_configured(&self, issuer: &str) -> bool {
        self.by_issuer.contains_key(issuer)
    }

    /// Why the provider cannot terminate exactly the sessions that a revocation covers, if it cannot.
    pub(super) fn find_obstacle(&self, owner: &SessionOwner) -> Option<&'static str> {
        let client = &self.by_issuer.get(&owner.issuer)?.client;
        let is_session = matches!(owner.ids.last(), Some(ProviderId::Session(_)));
        Some(if owner.has_condition || (is_session && owner.has_exception) {
            "the provider would terminate more sessions than this revocation covers"
        } else if owner.has_exception && !client.lists_sessions() {
            "the revocation excludes a session, but the provider would terminate all sessions. The other devices will \
             return when they refresh their tokens"
        } else if owner.has_exception && owner.kept_session.is_none() {
            "the session of the excluded token is not known. The other devices will return when they refresh their \
             tokens: exclude the session instead"
        } else if is_session && !client.ends_sessions() {
            "the provider cannot terminate a single session: revoke the subject instead"
        } else if !is_session && !client.ends_subjects() {
            "sign_out.subject is not set, so the user's refresh tokens still work: revoke each session instead"
        } else {
            return None;
        })
    }

    /// The latest time at which a request that arrives now begins a call.
    pub(super) fn latest_start(&self) -> Instant {
        Instant::now() + self.limits.start_window
    }

    /// Waits until the rate limit admits one more user. Returns `false` at once if that is not before `latest_start`.
    pub(super) async fn admit(&self, issuer: &str, latest_start: Instant) -> bool {
        let Some(provider) = self.by_issuer.get(issuer) else {
            return false;
        };
        let call_time = {
            let mut earliest_call = provider.earliest_call.lock().await;
            let call_time = earliest_call.map_or_else(Instant::now, |earliest_call| earliest_call.max(Instant::now()));
            if call_time >= latest_start {
                return false;
            }
            *earliest_call = Some(call_time + provider.min_call_interval);
            call_time
        };
        sleep_until(call_time).await;
        true
    }

    /// `None` if the provider's queue is full.
    pub(super) fn enqueue(&self, issuer: &str) -> Option<QueuePlace> {
        let provider = self.by_issuer.get(issuer)?;
        Some(QueuePlace {
            turn: Arc::clone(&provider.turn),
            expiry: Instant::now() + self.limits.pending_lifetime,
            _permit: Arc::clone(&provider.free_places).try_acquire_owned().ok()?,
        })
    }

    /// Terminates the sessions, except `kept_session`. Returns how long the provider may still issue tokens.
    pub(crate) async fn terminate(
        &self,
        issuer: &str,
        id: &ProviderId,
        kept_session: Option<&str>,
        deadline: Instant,
    ) -> Result<Duration, ProviderError> {
        let Some(provider) = self.by_issuer.get(issuer) else {
            return Err(ProviderError::Other(
                "sign_out is not configured for this issuer".into(),
            ));
        };
        let result = provider.terminate(id, kept_session, deadline).await;
        let [terminated, unknown, failed] = &CALL_COUNTS;
        let count = match &result {
            Ok(_) | Err(ProviderError::Partial(_)) => terminated,
            Err(ProviderError::Unknown(_)) => unknown,
            Err(ProviderError::Other(_)) => failed,
        };
        count.fetch_add(1, Ordering::Relaxed);
        result
    }
}

impl ProviderClient {
    fn new(client: Arc<SignOut>, plan: SignOutPlan, per_second: u32, limits: CallLimits) -> Self {
        Self {
            client,
            plan,
            min_call_interval: Duration::from_secs(1) / per_second.max(1),
            earliest_call: Mutex::default(),
            free_places: Arc::new(Semaphore::new(limits.max_pending)),
            turn: Arc::default(),
            last_error: watch::Sender::new(None),
        }
    }

    async fn keep_reporting(&self, issuer: &str, mesh: &AuthMesh) {
        let mut calls = self.last_error.subscribe();
        loop {
            let error = calls.borrow_and_update().clone();
            mesh.set_problem(SIGN_OUTS_FAILING, Some(issuer), error.as_deref());
            let test = async {
                tokio::time::sleep(TEST_INTERVAL).await;
                timeout(CALL_TIMEOUT, Providers::test(&self.client, &self.plan)).await
            };
            tokio::select! {
                biased;
                _ = calls.changed() => {}
                result = test, if error.is_some() => {
                    if result == Ok(Ok(())) {
                        self.last_error.send_replace(None);
                    }
                }
            }
        }
    }

    async fn terminate(
        &self,
        id: &ProviderId,
        kept_session: Option<&str>,
        deadline: Instant,
    ) -> Result<Duration, ProviderError> {
        let call = async {
            match (id, kept_session) {
                (ProviderId::Subject(subject), None) => self.client.end_subject(subject).await,
                (ProviderId::Subject(subject), Some(kept)) => self.client.end_other_sessions(subject, kept).await,
                (ProviderId::Session(session), _) => self.client.end_session(session).await,
            }
        };
        let response = timeout_at(deadline, call).await;
        let timed_out = |_| {
            Err(UpstreamError::new(
                UpstreamFault::Timeout,
                "the provider did not respond in time",
            ))
        };
        let response = response.unwrap_or_else(timed_out);
        self.last_error
            .send_replace(response.as_ref().err().map(|error| error.what.clone()));
        // The next users would run into the provider's rate limit too.
        if let Some(pause) = response.as_ref().err().and_then(|error| error.retry_after) {
            let mut earliest_call = self.earliest_call.lock().await;
            *earliest_call = (*earliest_call).max(Some(Instant::now() + pause.min(MAX_PAUSE)));
        }
        match (response.map_err(|error| ProviderError::Other(error.what))?, id) {
            (SignOutOutcome::Unknown, ProviderId::Subject(subject)) => Err(self.explain_unknown_user(subject)),
            (_, ProviderId::Session(_)) if self.plan.session_keeps_refresh_tokens => Err(ProviderError::Partial(
                "the provider has terminated the login, but the session's refresh tokens still work: revoke the \
                 subject to terminate them"
                    .into(),
            )),
            // This includes a session that the provider does not know, because such a session has already ended.
            _ => Ok(self.plan.settles),
        }
    }

    fn explain_unknown_user(&self, subject: &str) -> ProviderError {
        let reason = "the provider did not find this user";
        // `plan.user` is the claim by which the provider's API identifies users, if that is not `sub`.
        match &self.plan.user {
            // `subject` is probably the user's `sub`, which this API does not take. The user may still have sessions.
            Some(claim) if self.plan.user_is_uuid && !is_uuid(subject) => ProviderError::Other(format!(
                "{reason}: it identifies users by the UUID in the `{claim}` claim, so revoke that ID"
            )),
            Some(claim) => ProviderError::Unknown(format!(
                "{reason}: the user was deleted, or the ID is not the user's `{claim}` claim"
            )),
            None => ProviderError::Unknown(format!("{reason}: the user was deleted, or the ID is wrong")),
        }
    }
}

fn is_uuid(id: &str) -> bool {
    id.split('-').map(str::len).eq([8, 4, 4, 4, 12]) && id.bytes().all(|byte| byte == b'-' || byte.is_ascii_hexdigit())
}
