//! Calls the identity providers' APIs that terminate sessions and refresh tokens, with a rate limit for each provider.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::sync::{Mutex, OwnedSemaphorePermit, Semaphore, watch};
use tokio::time::{Instant, sleep_until, timeout, timeout_at};

use super::SessionOwner;
use super::port::{ProviderResponse, ProviderSessions, SignOutProvider};
use super::receipt::{ProviderOutcome, ProviderState};
use super::sessions::Termination;
use crate::base::problems::kinds;
use crate::cluster::node::Node;
use crate::ports::{UpstreamError, UpstreamFault};

/// Timeout for signing out one user.
pub(super) const CALL_TIMEOUT: Duration = Duration::from_secs(8);
const START_WINDOW: Duration = Duration::from_secs(8);
/// The longest time for which a response waits for providers.
pub const PROVIDER_TIMEOUT: Duration = START_WINDOW.saturating_add(CALL_TIMEOUT);
/// Bounds the effect of one `Retry-After` on the sign-outs of other users.
const MAX_PAUSE: Duration = Duration::from_secs(60);
/// After a failed call, the provider is tested whenever there has been no call for this long.
const TEST_INTERVAL: Duration = Duration::from_secs(20);

/// Bounds the calls that wait for the rate limit of a provider.
#[derive(Debug, Clone, Copy)]
pub struct CallLimits {
    /// How long after its arrival a request still begins calls.
    pub start_window: Duration,
    /// For each provider.
    pub max_pending: usize,
    /// How long a call may wait in the background.
    pub pending_lifetime: Duration,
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
pub(super) struct Providers {
    by_issuer: Arc<BTreeMap<String, Arc<ProviderClient>>>,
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
    client: Arc<dyn SignOutProvider>,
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
pub enum ProviderId {
    /// A user's ID.
    Subject(String),
    /// A session's ID.
    Session(String),
}

impl ProviderId {
    pub(super) fn sessions<'a>(&'a self, kept_session: Option<&'a str>) -> ProviderSessions<'a> {
        match (self, kept_session) {
            (Self::Subject(user), None) => ProviderSessions::User(user),
            (Self::Subject(user), Some(kept)) => ProviderSessions::Others { user, kept },
            (Self::Session(session), _) => ProviderSessions::Session(session),
        }
    }
}

/// The number of calls that terminated sessions, that did not find the user, and that failed.
static CALL_COUNTS: [AtomicU64; 3] = [const { AtomicU64::new(0) }; 3];

/// The number of this process's calls to providers, by their result.
pub fn provider_call_counts() -> [(&'static str, u64); 3] {
    let [terminated, unknown, failed] = CALL_COUNTS.each_ref().map(|count| count.load(Ordering::Relaxed));
    [("ended", terminated), ("unknown", unknown), ("failed", failed)]
}

/// Counts a sign-out that the node has given up, as a call that failed.
pub(super) fn count_abandoned_call() {
    let [_, _, failed] = &CALL_COUNTS;
    failed.fetch_add(1, Ordering::Relaxed);
}

impl Providers {
    pub(super) fn start(
        clients: BTreeMap<String, Arc<dyn SignOutProvider>>,
        limits: CallLimits,
        node: &Arc<Node>,
    ) -> Self {
        let mut by_issuer = BTreeMap::new();
        for (issuer, client) in clients {
            let provider = Arc::new(ProviderClient::new(client, limits));
            by_issuer.insert(issuer.clone(), Arc::clone(&provider));
            let task_node = Arc::clone(node);
            node.tasks.spawn(async move {
                let reporting = provider.keep_reporting(&issuer, &task_node);
                task_node.tasks.shutdown.run_until_cancelled(reporting).await;
            });
        }
        let by_issuer = Arc::new(by_issuer);
        Self { by_issuer, limits }
    }

    pub(super) fn is_configured(&self, issuer: &str) -> bool {
        self.by_issuer.contains_key(issuer)
    }

    /// Why the provider cannot terminate exactly the sessions that a revocation covers, if it cannot.
    pub(super) fn find_obstacle(&self, owner: &SessionOwner) -> Option<&'static str> {
        let client = &self.by_issuer.get(&owner.issuer)?.client;
        let id = owner.ids.last()?;
        let is_session = matches!(id, ProviderId::Session(_));
        let kept_session = owner
            .has_exception
            .then(|| owner.kept_session.as_deref().unwrap_or_default());
        let is_supported = client.supports(id.sessions(kept_session));
        Some(if owner.has_condition || (is_session && owner.has_exception) {
            "the provider would terminate more sessions than this revocation covers"
        } else if owner.has_exception && !is_supported {
            "the revocation excludes a session, but the provider would terminate all sessions. The other devices will \
             return when they refresh their tokens"
        } else if owner.has_exception && owner.kept_session.is_none() {
            "the session of the excluded token is not known. The other devices will return when they refresh their \
             tokens: exclude the session instead"
        } else if is_session && !is_supported {
            "the provider cannot terminate a single session: revoke the subject instead"
        } else if !is_supported {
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

    pub(super) async fn terminate(
        &self,
        issuer: &str,
        sessions: ProviderSessions<'_>,
        deadline: Instant,
    ) -> Termination {
        let Some(provider) = self.by_issuer.get(issuer) else {
            return Termination::failed("sign_out is not configured for this issuer");
        };
        let termination = match provider.terminate(sessions, deadline).await {
            Ok(ProviderResponse::Ended { settles }) => Termination {
                outcome: ProviderOutcome::terminated(),
                settle_time: Some(settles),
            },
            Ok(ProviderResponse::PartlyEnded(reason)) => Termination {
                outcome: ProviderOutcome::new(ProviderState::PartlyEnded, reason),
                settle_time: Some(Duration::ZERO),
            },
            Ok(ProviderResponse::NotFound(reason)) => {
                Termination::without_effect(ProviderOutcome::new(ProviderState::NotFound, reason))
            }
            Ok(ProviderResponse::WrongId(reason)) => Termination::failed(reason),
            Err(error) => Termination::failed(error.what),
        };
        let [terminated, unknown, failed] = &CALL_COUNTS;
        let count = match termination.outcome.state {
            ProviderState::Failed => failed,
            ProviderState::NotFound => unknown,
            _ => terminated,
        };
        count.fetch_add(1, Ordering::Relaxed);
        termination
    }
}

impl ProviderClient {
    fn new(client: Arc<dyn SignOutProvider>, limits: CallLimits) -> Self {
        Self {
            min_call_interval: Duration::from_secs(1) / client.rate_limit().max(1),
            client,
            earliest_call: Mutex::default(),
            free_places: Arc::new(Semaphore::new(limits.max_pending)),
            turn: Arc::default(),
            last_error: watch::Sender::new(None),
        }
    }

    async fn keep_reporting(&self, issuer: &str, node: &Node) {
        let mut calls = self.last_error.subscribe();
        loop {
            let error = calls.borrow_and_update().clone();
            node.problems
                .set(node.now(), kinds::SIGN_OUTS_FAILING, Some(issuer), error.as_deref());
            let test = async {
                tokio::time::sleep(TEST_INTERVAL).await;
                timeout(CALL_TIMEOUT, self.client.test()).await
            };
            tokio::select! {
                biased;
                _ = calls.changed() => {}
                result = test, if error.is_some() => {
                    if matches!(result, Ok(Ok(()))) {
                        self.last_error.send_replace(None);
                    }
                }
            }
        }
    }

    async fn terminate(
        &self,
        sessions: ProviderSessions<'_>,
        deadline: Instant,
    ) -> Result<ProviderResponse, UpstreamError> {
        let response = timeout_at(deadline, self.client.terminate(sessions))
            .await
            .unwrap_or_else(|_| {
                Err(UpstreamError::new(
                    UpstreamFault::Timeout,
                    "the provider did not respond in time",
                ))
            });
        self.last_error
            .send_replace(response.as_ref().err().map(|error| error.what.clone()));

        // The next users would run into the provider's rate limit too.
        if let Some(pause) = response.as_ref().err().and_then(|error| error.retry_after) {
            let mut earliest_call = self.earliest_call.lock().await;
            *earliest_call = (*earliest_call).max(Some(Instant::now() + pause.min(MAX_PAUSE)));
        }
        response
    }
}
