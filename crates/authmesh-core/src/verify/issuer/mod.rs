//! An issuer: its current JWKS, and the refreshes that replace the JWKS.
//!
//! [`authmesh_proto::keys`] decides when and how to refresh, and this module executes those decisions. A refresh runs
//! in its own task, and continues if the waiting callers give up. Nodes announce a new JWKS generation by storing it in
//! an entry of the revocation table.

mod callers;
mod clock;
mod jwks;
mod key_store;
mod local;
mod other_names;
mod pattern;
mod problems;
mod refresh;
mod registry;
mod spelling;
mod status;
mod templates;

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use arc_swap::ArcSwapOption;
use authmesh_proto::crypto::ScopeKind;
use authmesh_proto::ident::ScopeId;
use authmesh_proto::internal::Fetcher;
use authmesh_proto::keys::{KeyMachine, KeyPolicy, RefreshOutcome, RefreshRequest};
use authmesh_proto::revocations::TokenScopes;
use authmesh_proto::time::Moment;
use parking_lot::Mutex;
use tokio::sync::{Notify, Semaphore, watch};

use crate::cluster::node::Node;
use crate::jose::{KeySet, KeySetLimits};
use crate::ports::{KeySource, UpstreamError, UpstreamFault};
use crate::verify::policy::ClaimNames;

pub(crate) use clock::time_for_new_issuer;
use jwks::ParsedJwks;
pub use jwks::SigningKeys;
pub(crate) use jwks::{Keys, Signer};
pub use local::LocalKey;
pub(crate) use pattern::escape_regex;
use refresh::{IssuerNames, Refresh};
pub(crate) use registry::Registry;
pub(crate) use spelling::SpellingCheck;
pub use status::IssuerStatus;
pub use templates::IssuerTemplate;
use templates::LearnedState;
pub(crate) use templates::{Factory, Template};

/// The background task wakes at least this often, because the node's clock can run differently from tokio's timers.
const MAX_SLEEP: Duration = Duration::from_secs(1);

/// An issuer that is configured, or learned through an [`IssuerTemplate`].
#[derive(Debug)]
pub(crate) struct Issuer {
    pub(crate) url: Arc<str>,
    pub(crate) claims: ClaimNames,
    /// `None` if the node installs the keys itself, so that there are no refreshes.
    source: Option<Arc<dyn KeySource>>,
    limits: KeySetLimits,
    /// The state machine that decides when to refresh the JWKS, and for how long to trust it.
    machine: Mutex<KeyMachine>,
    current: ArcSwapOption<Keys>,
    /// This node's own count of changes to the JWKS, unlike the cluster-wide generation. 0 if there is no JWKS.
    jwks_version: AtomicU64,
    /// Until when the current JWKS is trusted, in nanoseconds of the monotonic clock.
    trusted_until: AtomicU64,
    completed: watch::Sender<CompletedRefresh>,
    /// The error of the last refresh, if it failed.
    last_error: Mutex<Option<UpstreamError>>,
    pub(crate) spelling: SpellingCheck,
    /// Wakes the background task when its next timeout may have changed.
    schedule_changed: Notify,
    /// The highest `iat` of the accepted tokens.
    highest_iat: AtomicU64,
    /// When an accepted token last showed that the application's clock is ahead.
    seen_ahead_at: Mutex<Option<Moment>>,
    /// The generation and keys of the last JWKS that was rejected because its sender's clock differs from this node's.
    skewed_jwks: Mutex<Option<(u64, Arc<KeySet>)>>,
    /// The hashed IDs of this issuer's entries in L2 and in the revocation table.
    names: IssuerNames,
    /// Whether the current JWKS came from another node before this node knew the newest generation.
    is_provisional: AtomicBool,
    /// Lets a verdict reach the node through its issuer.
    node: Weak<Node>,
    /// Whether the JWKS verifies only logout tokens, and no access tokens.
    is_for_logout_only: bool,
    /// `None` for a configured issuer.
    learned: Option<LearnedState>,
    /// Whether the node has removed this learned issuer.
    is_retired: AtomicBool,
    /// Limits the concurrent JWKS requests from other nodes.
    request_slots: Arc<Semaphore>,
}

/// The sequence number, which starts at 1, and the outcome of a completed refresh.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct CompletedRefresh {
    number: u64,
    /// Whether the JWKS was fetched after the refresh began. If it then lacks a key, the issuer does not have that key.
    proves_absence: bool,
    /// Whether the rate limit for unknown keys has prevented the fetch.
    is_rate_limited: bool,
}

impl Issuer {
    pub(crate) fn new(
        url: &str,
        source: Option<Arc<dyn KeySource>>,
        policy: KeyPolicy,
        now: Moment,
        node: &Arc<Node>,
    ) -> Self {
        Self {
            url: url.into(),
            claims: ClaimNames::default(),
            source,
            limits: KeySetLimits::default(),
            machine: Mutex::new(KeyMachine::new(policy, now)),
            current: ArcSwapOption::empty(),
            jwks_version: AtomicU64::new(0),
            trusted_until: AtomicU64::new(0),
            completed: watch::Sender::default(),
            last_error: Mutex::new(None),
            spelling: SpellingCheck::default(),
            schedule_changed: Notify::new(),
            highest_iat: AtomicU64::new(0),
            seen_ahead_at: Mutex::default(),
            skewed_jwks: Mutex::default(),
            names: IssuerNames::new(&node.codec.namer, url),
            is_provisional: AtomicBool::new(false),
            node: Arc::downgrade(node),
            is_for_logout_only: false,
            learned: None,
            is_retired: AtomicBool::new(false),
            request_slots: Arc::new(Semaphore::new(refresh::MAX_REQUESTS_PER_ISSUER)),
        }
    }

    pub(crate) fn with_claims(mut self, claims: &ClaimNames) -> Self {
        self.claims = claims.clone();
        self
    }

    pub(crate) fn for_logout_only(mut self) -> Self {
        self.is_for_logout_only = true;
        self
    }

    /// Marks the issuer as removed. Its verdicts become invalid, because no refresh would detect a removed key.
    fn retire(&self) {
        self.is_retired.store(true, Ordering::SeqCst);
        self.trusted_until.store(0, Ordering::SeqCst);
        if let Some(node) = self.node() {
            self.register_clock(&node);
        }
    }

    fn last_error(&self) -> UpstreamError {
        let error = self.last_error.lock().clone();
        error
            .unwrap_or_else(|| UpstreamError::new(UpstreamFault::InvalidResponse, "the issuer returned no usable JWKS"))
    }

    pub(crate) fn trusted_keys(&self, now: Moment) -> Option<Arc<Keys>> {
        self.is_trusted(now).then(|| self.current.load_full()).flatten()
    }

    pub(crate) fn is_trusted(&self, now: Moment) -> bool {
        now < self.trusted_until()
    }

    /// The current JWKS, even if it is not trusted.
    pub(crate) fn current_keys(&self) -> Option<Arc<Keys>> {
        self.current.load_full()
    }

    pub(crate) fn trusted_until(&self) -> Moment {
        Moment::from_nanos(self.trusted_until.load(Ordering::Acquire))
    }

    /// Whether a timer refreshes the JWKS. Otherwise only a request does.
    pub(crate) fn refreshes_ahead(&self) -> bool {
        self.machine.lock().policy().refresh_ahead_percent > 0
    }

    /// Reports each completed refresh, after its JWKS is installed.
    pub(crate) fn refreshes(&self) -> watch::Receiver<CompletedRefresh> {
        self.completed.subscribe()
    }

    pub(crate) fn node(&self) -> Option<Arc<Node>> {
        self.node.upgrade()
    }

    pub(crate) fn jwks_version(&self) -> u64 {
        self.jwks_version.load(Ordering::Acquire)
    }

    /// The keyed hash under which the generations of this issuer's JWKS are stored in the revocation table.
    pub(crate) const fn scope(&self) -> ScopeId {
        self.names.scope
    }

    /// Runs a refresh in its own task. The machine already considers it started.
    fn spawn_refresh(self: &Arc<Self>, node: &Arc<Node>, refresh: RefreshRequest, fetcher: Fetcher) {
        let refresh = Refresh::new(self, node, refresh, fetcher);
        node.tasks.spawn(refresh.run());
    }

    /// Reports a completed refresh to the machine, then wakes the callers. Returns when the next refresh may begin.
    fn complete_refresh(
        &self,
        node: &Node,
        refresh: RefreshRequest,
        end: RefreshOutcome,
        proves_absence: bool,
        error: Option<UpstreamError>,
    ) -> Moment {
        let jitter = u32::from_ne_bytes(node.random());
        // Anyone can exhaust the rate limit with forged tokens, so it shows neither a failure nor a recovery.
        let is_rate_limited = matches!(end, RefreshOutcome::Skipped { by_budget: true, .. });
        if !is_rate_limited {
            *self.last_error.lock() = error;
        }
        let retry_at = {
            let mut machine = self.machine.lock();
            machine.record_outcome(node.monotonic_now(), end, jitter);
            self.trusted_until
                .store(machine.trusted_until().as_nanos(), Ordering::SeqCst);
            // Checked after the store, so that the store cannot undo a concurrent `retire`.
            if self.is_retired.load(Ordering::SeqCst) {
                self.trusted_until.store(0, Ordering::SeqCst);
            }
            machine.retry_at()
        };
        self.completed.send_replace(CompletedRefresh {
            number: refresh.number,
            proves_absence,
            is_rate_limited,
        });
        self.schedule_changed.notify_one();
        retry_at
    }

    /// Keeps the JWKS fresh until shutdown. The first fetch begins after `delay`, unless a caller needs it earlier.
    pub(crate) async fn keep_fresh(issuer: Weak<Self>, node: Arc<Node>, delay: Duration) {
        // Selects the revocation table's entries that announce this issuer's generations.
        let scopes = match issuer.upgrade() {
            Some(this) => TokenScopes::new(&node.codec.namer, &this.url, None, [(ScopeKind::KeySet, [].as_slice())]),
            None => return,
        };
        if let Some(this) = issuer.upgrade().filter(|_| !delay.is_zero()) {
            tokio::select! {
                () = node.tasks.shutdown.cancelled() => return,
                () = this.schedule_changed.notified() => {}
                () = tokio::time::sleep(delay) => {}
            }
        }
        loop {
            // Subscribe before reading the state, so that no change is missed.
            let mut announcements = node.validity.wakes.listen(&scopes);
            let Some(this) = issuer.upgrade() else { return };
            let now = node.monotonic_now();
            let newest_generation = this.announced_generation(&node);
            let (refresh, next_tick) = {
                let mut machine = this.machine.lock();
                machine.record_announcement(now, newest_generation);
                (machine.tick(now), machine.poll_timeout())
            };
            if let Some(refresh) = refresh {
                this.spawn_refresh(&node, refresh, Fetcher::Owners);
            }
            let sleep = next_tick.since(now).min(MAX_SLEEP);
            tokio::select! {
                () = node.tasks.shutdown.cancelled() => return,
                () = this.schedule_changed.notified() => {}
                () = announcements.changed() => {}
                () = tokio::time::sleep(sleep.max(Duration::from_millis(5))) => {}
            }
        }
    }
}
