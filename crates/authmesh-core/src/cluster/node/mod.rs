//! The state that all parts of an `AuthMesh` share, and the driver that keeps the node coherent.
//!
//! [`NodeMachine`] makes all decisions about coherence, and the [`driver`] executes them in one task. Cache hits only
//! read the atomics of [`Validity`].

mod catch_up;
mod changes;
mod clock;
mod codec;
mod commit_waits;
mod driver;
mod feed;
mod gossip;
mod invalidations;
mod members;
mod ports;
mod problems;
mod redis_call;
mod revocable;
mod rotation;
mod startup;
mod statements;
mod statistics;
mod wakes;
mod write_queue;
mod write_turns;

use std::collections::BTreeSet;
use std::fmt;
use std::ops::Deref;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use authmesh_proto::crypto::Namer;
use authmesh_proto::freshness::RevocationCounter;
use authmesh_proto::ident::{ChannelId, EntryName, Epoch, Origin, Position, ScopeId};
use authmesh_proto::lifetimes;
use authmesh_proto::log_reader::LogReaderConfig;
use authmesh_proto::member::MemberStatistics;
use authmesh_proto::node::{
    AllSafetyRules, Invalidation, NodeConfig, NodeMachine, ServingState, SharedState, StatementSource,
};
use authmesh_proto::revocations::{GRACE, RevocationMatch, RevocationTable};
use authmesh_proto::statement::{self, Revocation, RevocationKey, Statement};
use authmesh_proto::time::{Moment, Now, Unix};
use parking_lot::{Mutex, MutexGuard, RwLock, RwLockReadGuard, RwLockWriteGuard};
use rand::SeedableRng as _;
use rand::rngs::SmallRng;
use tokio::runtime::Handle;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::base::error::VerifyError;
use crate::base::problems::{Problems, kinds};
use crate::base::reports::{CommitFailure, Reports};
use crate::base::telemetry::{Attribute, Counters, Timer, Timing, Timings};
use crate::cluster::l2::{L2, L2Reports};
use crate::cluster::pace::Pace;
use crate::ports::{BoxFuture, Gossip, GossipRequest, Store};

pub(crate) use authmesh_proto::node::{CommitProgress, SnapshotState};
pub(crate) use catch_up::CatchUp;
pub(crate) use codec::Codec;
pub(crate) use driver::{Driver, compare_table, keep_reporting};
pub use gossip::{GossipHealth, GossipStats};
pub(crate) use gossip::{gossip_node, to_gossip_peer};
pub(crate) use invalidations::History;
use invalidations::Invalidations;
pub use members::Member;
pub(crate) use ports::{Adapters, Ports};
pub(crate) use revocable::{Revocable, other_spelling};
pub(crate) use rotation::reencrypt_on_key_change;
pub use statements::CommitState;
pub(crate) use statements::{Admission, COMMIT_WAIT, Deduplication, SubmittedStatement, WriteGuard};
pub(crate) use statistics::keep_publishing_stats;
use wakes::Wakes;
pub(crate) use write_queue::belongs_in_snapshot;

#[derive(Debug)]
pub(crate) struct Node {
    pub(crate) name: String,
    pub(crate) address: String,
    /// What this node [announces](authmesh_proto::announced) both by gossip and in its registration.
    pub(crate) announcements: Mutex<Vec<u16>>,
    /// A random ID, which is new each time the node starts.
    pub(crate) origin: Origin,
    /// The tolerated difference between clocks.
    pub(crate) max_skew: Duration,
    /// How long a proof of coherence is valid.
    lease: Duration,
    pub(crate) ports: Ports,
    /// Encrypts and hashes with the key ring.
    pub(crate) codec: Arc<Codec>,
    pub(crate) validity: Validity,
    /// The newest revocations, for client services that stream them.
    pub(crate) feed: feed::RevocationFeed,
    /// Lock order: first the machine, then the revocations.
    machine: Mutex<NodeMachine>,
    /// The statements that wait to be committed or confirmed.
    pub(crate) statements: statements::Statements,
    pub(crate) l2: L2,
    pub(crate) pace: Arc<Pace>,
    extensions: Vec<Arc<dyn Extension>>,
    pub(crate) counters: Arc<Counters>,
    /// The statistics that the node publishes for operators, such as request rates.
    statistics: Mutex<MemberStatistics>,
    /// The members' details from the last read of their registrations, for an outage of Redis.
    member_details: Mutex<members::DetailsByOrigin>,
    /// Latency histograms. Set if metrics are enabled.
    timings: Arc<OnceLock<Timings>>,
    /// Events and errors that wait to be logged.
    pub(crate) reports: Reports,
    /// Lock order: first the problems, then everything else.
    pub(crate) problems: Arc<Problems>,
    sync_watch: gossip::SyncWatch,
    /// The re-encryption of the revocations in Redis after the key ring has changed.
    rotation: rotation::Rotation,
    startup: startup::Startup,
    /// The revocations that wait to be written to the snapshot.
    pub(crate) write_queue: write_queue::WriteQueue,
    /// Whether the node's revocations are saved in a snapshot.
    pub(crate) on_disk: AtomicBool,
    /// Whether the node gives up its lease when it shuts down.
    pub(crate) ends_lease: AtomicBool,
    pub(crate) tasks: Tasks,
    changes: changes::Changes,
}

/// Lets a higher layer, such as the cache, react to the node's events.
/// The node owns its extensions, so an extension must not own the node.
pub(crate) trait Extension: fmt::Debug + Send + Sync {
    /// Whether this extension serves this gossip request. The state machine serves all other requests.
    fn handles(&self, request: &[u8]) -> bool;

    /// Responds to a member's request in its own task, so that the driver does not wait.
    fn respond(self: Arc<Self>, node: &Arc<Node>, incoming: GossipRequest);

    /// Called after a cache entry was invalidated.
    fn on_key_invalidated(&self, _name: &EntryName) {}

    /// Called before the node is coherent for the first time. The node is not coherent until this returns.
    fn before_first_coherence(&self, _node: &Node) {}
}

#[derive(Debug, Clone)]
pub(crate) struct Tasks {
    tracker: TaskTracker,
    pub(crate) shutdown: CancellationToken,
    /// Cancelled when the node begins to stop, at the latest with `shutdown`. Wakes callers that wait for their token
    /// to become invalid.
    pub(crate) stopping: CancellationToken,
    /// When the node started, by the runtime's clock.
    started_at: tokio::time::Instant,
}

// These box each task, because tokio's code for a task is compiled again for every type of future.
impl Tasks {
    pub(crate) fn spawn<T: Send + 'static>(&self, task: impl Future<Output = T> + Send + 'static) -> JoinHandle<T> {
        self.tracker.spawn::<BoxFuture<'static, T>>(Box::pin(task))
    }

    pub(crate) fn spawn_on(&self, task: impl Future<Output = ()> + Send + 'static, runtime: &Handle) {
        self.tracker.spawn_on::<BoxFuture<'static, ()>>(Box::pin(task), runtime);
    }
}

impl Deref for Tasks {
    type Target = TaskTracker;

    fn deref(&self) -> &TaskTracker {
        &self.tracker
    }
}

pub(crate) struct NodeParts {
    pub(crate) name: String,
    /// Whether the deployment guarantees that no other node has this name.
    pub(crate) unique_names: bool,
    pub(crate) address: String,
    /// What this node [announces](authmesh_proto::announced) both by gossip and in its registration.
    pub(crate) announcements: Vec<u16>,
    pub(crate) ports: Ports,
    pub(crate) store: Arc<dyn Store>,
    pub(crate) codec: Codec,
    pub(crate) log_reader: LogReaderConfig,
    /// The maximum number of revocations.
    pub(crate) revocation_cap: usize,
    pub(crate) max_skew: Duration,
    /// The maximum token lifetime that the node's policies accept.
    pub(crate) max_token_lifetime: Duration,
    /// Whether the node has no cluster. It then cannot miss a revocation, and is always coherent.
    pub(crate) is_alone: bool,
    pub(crate) extensions: Vec<Arc<dyn Extension>>,
}

impl Node {
    pub(crate) fn new(parts: NodeParts) -> Arc<Self> {
        let mut origin = [0; 16];
        parts.ports.entropy.fill(&mut origin);
        let now = parts.ports.clock.system().exactly();
        let origin = Origin(origin);

        let lease = parts.log_reader.lease;
        let config = NodeConfig {
            shares_log: parts.ports.has_log,
            log_reader: parts.log_reader,
            max_token_lifetime: Some(parts.max_token_lifetime),
            unique_name: parts.unique_names.then(|| parts.name.clone()),
            ..NodeConfig::default()
        };

        let (counters, timings, pace) = Default::default();
        let problems = Arc::new(Problems::default());
        let (all_problems, clock) = (Arc::clone(&problems), Arc::clone(&parts.ports.clock));
        let l2_reports = L2Reports {
            counters: Arc::clone(&counters),
            timings: Arc::clone(&timings),
            pace: Arc::clone(&pace),
            on_full: Box::new(move |cause| {
                let now = clock.correct(clock.system().exactly());
                all_problems.set(now, kinds::REDIS_FULL, None, Some(cause));
            }),
        };

        Arc::new(Self {
            l2: L2::new(parts.store, parts.ports.has_log, lease, l2_reports),
            name: parts.name,
            address: parts.address,
            announcements: Mutex::new(parts.announcements),
            origin,
            max_skew: parts.max_skew,
            lease,
            ports: parts.ports,
            codec: Arc::new(parts.codec),
            validity: Validity::new(parts.is_alone, parts.revocation_cap, now.boot),
            feed: feed::RevocationFeed::new(now),
            machine: Mutex::new(NodeMachine::new(config, origin, AllSafetyRules, now.boot)),
            statements: statements::Statements::default(),
            pace,
            extensions: parts.extensions,
            counters,
            statistics: Mutex::default(),
            member_details: Mutex::default(),
            timings,
            reports: Reports::default(),
            problems,
            sync_watch: gossip::SyncWatch::default(),
            rotation: rotation::Rotation::default(),
            startup: startup::Startup::default(),
            write_queue: write_queue::WriteQueue::default(),
            on_disk: AtomicBool::new(false),
            ends_lease: AtomicBool::new(false),
            changes: changes::Changes::new(),
            tasks: Tasks {
                tracker: TaskTracker::new(),
                shutdown: CancellationToken::new(),
                stopping: CancellationToken::new(),
                started_at: tokio::time::Instant::now(),
            },
        })
    }

    /// The statement kinds and features that this node announces, both by gossip and in its registration.
    pub(crate) fn announced_kinds(&self) -> Vec<u16> {
        [&statement::KINDS[..], &self.announcements.lock()[..]].concat()
    }

    /// The node's own time. Its wall clock is corrected if the cluster and all issuers overrule the machine's.
    pub(crate) fn now(&self) -> Now {
        self.ports.clock.correct(self.ports.clock.system().exactly())
    }

    /// The time to compare with the `exp`, `nbf` and `iat` of an issuer's tokens.
    pub(crate) fn issuer_now(&self, issuer: &str) -> Now {
        self.ports
            .clock
            .correct_for(self.ports.clock.system().exactly(), || issuer)
    }

    /// The monotonic (boot-time) clock, which keeps counting while the host is suspended.
    #[inline]
    pub(crate) fn monotonic_now(&self) -> Moment {
        self.ports.clock.system().boot()
    }

    pub(crate) fn loses_revocations_on_restart(&self) -> bool {
        !self.ports.has_log && self.gossip().is_none() && !self.on_disk.load(Ordering::Relaxed)
    }

    pub(crate) fn random<const N: usize>(&self) -> [u8; N] {
        let mut bytes = [0; N];
        self.ports.entropy.fill(&mut bytes);
        bytes
    }

    /// A generator for choices that need not be secret.
    pub(crate) fn rng(&self) -> SmallRng {
        SmallRng::from_seed(self.random())
    }

    pub(crate) fn machine(&self) -> MutexGuard<'_, NodeMachine> {
        self.machine.lock()
    }

    /// The last position that this node has applied in the log of each [`ChannelId`], in order.
    pub(crate) fn applied_positions(&self) -> Vec<Option<(Epoch, Position)>> {
        let machine = self.machine();
        ChannelId::all().map(|channel| machine.applied(channel)).collect()
    }

    /// Only the first call has an effect.
    pub(crate) fn set_timings(&self, timings: Timings) {
        let _ = self.timings.set(timings);
    }

    pub(crate) fn start_timer(&self) -> Timer {
        Timer::start(self.timings.get())
    }

    pub(crate) fn record_timing(&self, timing: Timing, timer: Timer, attributes: &[Attribute]) {
        timer.stop(self.timings.get(), timing, attributes);
    }
}

// The lifetimes of revocations, which limit the lifetimes of tokens.
impl Node {
    /// The expiry of a revocation that is made now and covers tokens issued up to `not_before`.
    pub(crate) fn revocation_expires(&self, now: Now, not_before: Unix) -> Unix {
        let machine = self.machine();
        // Our wall clock may be behind that of Redis, or of the issuer.
        let start = machine.latest_wall_time(now, self).max(not_before);
        machine.revocation_expires(now, start, self)
    }

    /// The expiry of a logout's revocation, counted from the `iat` of the logout token.
    pub(crate) fn logout_expires(&self, issued_at: Unix) -> Unix {
        self.machine().revocation_expires(self.now(), issued_at, self)
    }

    /// The maximum token lifetime for which the members keep revocations: see [`lifetimes`]. It is lower for tokens
    /// issued before the limit was raised.
    pub(crate) fn lifetime_limit(&self, issued_at: Option<Unix>) -> Duration {
        let scope = lifetimes::scope(&self.codec.namer);
        let guarantees = lifetimes::known(&self.revocations(), scope);
        lifetimes::limit(&guarantees, issued_at, self.now().wall)
    }

    /// The history of [`Node::lifetime_limit`], as pairs of the first `iat` that a limit applies to and the limit, both
    /// in seconds.
    pub(crate) fn lifetime_limits(&self) -> Vec<(Unix, u64)> {
        let scope = lifetimes::scope(&self.codec.namer);
        let now = self.now().wall;
        let guarantees = lifetimes::known(&self.revocations(), scope);
        let starts: BTreeSet<Unix> = guarantees.iter().map(|guarantee| guarantee.since).chain([0]).collect();

        let mut limits: Vec<_> = starts
            .into_iter()
            .map(|iat| (iat, lifetimes::limit(&guarantees, Some(iat), now).as_secs()))
            .collect();
        limits.dedup_by_key(|(_, limit)| *limit);
        limits
    }

    /// Followers can drop the revocations that expired before this time. It is rounded down to the hour, and is at
    /// least an hour ago by all known clocks. Those may all be fast, so it never covers what this node still keeps.
    pub(crate) fn follower_expiry_cutoff(&self) -> Unix {
        let now = self.now();
        // Expired revocations are kept for a grace period of one hour.
        let cutoff = match self.machine().expiry_cutoff(now) {
            // No second clock has confirmed the time. Ours may have jumped ahead, so cap it at start time plus uptime.
            0 => {
                let started = self.feed.started_at;
                let elapsed: Duration = now.boot.since(started.boot);
                let earlier = now.wall.min(started.wall.saturating_add(elapsed.as_secs()));
                earlier.saturating_sub(GRACE.as_secs())
            }
            confirmed => confirmed.min(now.wall),
        };
        let cutoff = cutoff.min(self.revocations().earliest_expiry().saturating_sub(1));
        cutoff - cutoff % 3600
    }

    pub(crate) fn check_lifetime(
        &self,
        issued_at: Option<Unix>,
        expires_at: Unix,
        now: Unix,
    ) -> Result<(), VerifyError> {
        let limit = self.lifetime_limit(issued_at);
        let lifetime = expires_at.saturating_sub(issued_at.unwrap_or(now));
        if lifetime > limit.as_secs() {
            Err(VerifyError::LifetimeTooLong { limit })
        } else {
            Ok(())
        }
    }
}

impl Node {
    pub(crate) fn gossip(&self) -> Option<&Arc<dyn Gossip>> {
        self.ports.gossip.get()
    }

    /// Call this once, before the driver runs.
    pub(crate) fn set_gossip(&self, port: Arc<dyn Gossip>) {
        let _ = self.ports.gossip.set(port);
    }

    /// Why the last periodic read of the revocation logs failed. `None` if it succeeded.
    pub(crate) fn log_error(&self) -> Option<String> {
        self.l2.health.heads_error()
    }

    /// Why commits keep failing while reads work. If reads fail too, [`Node::log_error`] has the cause.
    pub(crate) fn commit_failure(&self) -> Option<CommitFailure> {
        let failure = self.reports.commit_failure(self.monotonic_now());
        failure.filter(|_| self.log_error().is_none())
    }

    pub(crate) fn uses_redis(&self) -> bool {
        self.ports.has_log && !self.ports.log.is_in_memory()
    }

    /// How many seconds this machine's wall clock is ahead of the Redis clock.
    pub(crate) fn clock_ahead(&self) -> Option<i64> {
        Some(
            self.ports
                .clock
                .redis()?
                .machine_lead(self.ports.clock.system().exactly()),
        )
    }
}

/// The state that the machine shares with the threads that serve requests. Every request reads the lease.
#[derive(Debug)]
pub(crate) struct Validity {
    pub(crate) invalidations: Invalidations,
    pub(crate) revocation_counter: RevocationCounter,
    revocations: RwLock<RevocationTable>,
    /// The end of the lease, in nanoseconds of the monotonic clock. 0: there never was one.
    coherent_until: AtomicU64,
    /// The cluster's revocations were loaded since the start.
    loaded: AtomicBool,
    /// Neither Redis nor a coherent member has responded since the start.
    cut_off: AtomicBool,
    /// The other members have removed this node from the cluster.
    forgotten: AtomicBool,
    /// Wakes callers that wait for their token to become invalid.
    pub(crate) wakes: Arc<Wakes>,
    started_at: Moment,
}

impl Validity {
    fn new(is_alone: bool, max_revocations: usize, now: Moment) -> Self {
        Self {
            invalidations: Invalidations::default(),
            revocation_counter: RevocationCounter::new(),
            revocations: RwLock::new(RevocationTable::new(max_revocations)),
            coherent_until: AtomicU64::new(if is_alone { u64::MAX } else { 0 }),
            loaded: AtomicBool::new(false),
            cut_off: AtomicBool::new(false),
            forgotten: AtomicBool::new(false),
            wakes: Arc::new(Wakes::new(is_alone)),
            started_at: now,
        }
    }

    pub(crate) fn coherent_until(&self) -> Moment {
        Moment::from_nanos(self.coherent_until.load(Ordering::Acquire))
    }

    /// Whether a blind node may serve at all. Each route limits for how long.
    fn may_serve_blind(&self) -> bool {
        !self.forgotten.load(Ordering::Acquire)
            && (self.loaded.load(Ordering::Acquire) || self.cut_off.load(Ordering::Acquire))
    }
}

/// Whether a node can prove that it knows every revocation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Coherence {
    /// The node has proven that it has every revocation that is older than one lease.
    Coherent,
    /// The node has had no such proof for this long, counted from its start if it never had one. It has loaded the
    /// revocations, or an outage started before it could load them.
    Blind(Duration),
    /// The node serves nothing. It has not loaded the revocations yet, cannot read them, or was removed from the
    /// cluster.
    NeverYet,
}

impl Coherence {
    /// Whether the node is coherent.
    #[must_use]
    pub const fn is_coherent(self) -> bool {
        matches!(self, Self::Coherent)
    }
}

/// What to do while the node is blind: it cannot prove that it knows every revocation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WhenBlind {
    /// Reject with 503.
    Deny,
    /// Keep serving for this time, and mark the results as blind. Tokens that the node knows to be revoked are
    /// rejected. A node that has not loaded the revocations yet does not serve, unless it could reach neither Redis nor
    /// a member for 10 s and nothing suggests that revocations exist.
    Serve {
        /// The limit, from the end of the last lease or the start of the node. [`Duration::MAX`]: until the outage
        /// ends.
        at_most: Duration,
    },
}

impl Default for WhenBlind {
    /// Serves until the outage ends.
    fn default() -> Self {
        Self::Serve { at_most: Duration::MAX }
    }
}

impl Node {
    #[inline]
    pub(crate) fn coherence_at(&self, now: Moment) -> Coherence {
        let validity = &self.validity;
        let lease_end = validity.coherent_until.load(Ordering::Acquire);
        if now.as_nanos() < lease_end {
            Coherence::Coherent
        } else if !validity.may_serve_blind() {
            Coherence::NeverYet
        } else {
            let blind_since = Moment::from_nanos(lease_end).max(validity.started_at);
            Coherence::Blind(now.since(blind_since))
        }
    }

    pub(crate) fn coherence(&self) -> Coherence {
        self.coherence_at(self.monotonic_now())
    }

    pub(crate) fn blind_for(&self) -> Duration {
        let now = self.monotonic_now();
        match self.coherence_at(now) {
            Coherence::Coherent => Duration::ZERO,
            Coherence::Blind(duration) => duration,
            Coherence::NeverYet => now.since(self.validity.started_at),
        }
    }

    /// Whether the cluster's revocations were loaded since the start: from Redis, or from a coherent member.
    pub(crate) fn has_revocations(&self) -> bool {
        self.validity.loaded.load(Ordering::Acquire)
    }

    /// Whether the other members have removed this node from the cluster, so that it must be restarted.
    pub(crate) fn is_forgotten(&self) -> bool {
        self.validity.forgotten.load(Ordering::Acquire)
    }

    pub(crate) fn was_coherent(&self) -> bool {
        self.validity.coherent_until.load(Ordering::Acquire) != 0
    }

    pub(crate) fn revocations(&self) -> RwLockReadGuard<'_, RevocationTable> {
        self.validity.revocations.read()
    }

    pub(crate) fn revocations_mut(&self) -> RwLockWriteGuard<'_, RevocationTable> {
        self.validity.revocations.write()
    }

    /// Describes the revocation that covers the token, if there is one.
    pub(crate) fn find_revocation(&self, token: &Revocable<'_>) -> Option<RevocationMatch> {
        self.revocations().check_claims(token.scopes, |pointers: &[&str]| {
            token.claim_scopes(&self.codec.namer, pointers)
        })
    }

    pub(crate) fn apply_from_snapshot(&self, revocations: Vec<Revocation>) {
        let now = self.now();
        let keys: Vec<RevocationKey> = revocations.iter().map(|revocation| revocation.key).collect();
        let mut table = self.revocations_mut();
        for revocation in revocations {
            // Also applies a revocation that has recently expired, in case the clock is wrong.
            table.apply_from_snapshot(now, revocation, &self.codec.namer);
        }
        drop(table);
        self.validity.revocation_counter.bump();
        self.feed.add(&keys);
    }
}

impl SharedState for Node {
    fn read<T>(&self, read: impl FnOnce(&RevocationTable) -> T) -> T {
        read(&self.revocations())
    }

    fn change<T>(&self, change: impl FnOnce(&mut RevocationTable) -> T) -> T {
        change(&mut self.revocations_mut())
    }

    fn invalidate(&self, invalidation: Invalidation) {
        self.validity.invalidations.apply(invalidation, self.monotonic_now());
        if let Invalidation::Entry(name) = invalidation {
            for extension in &self.extensions {
                extension.on_key_invalidated(&name);
            }
        }
    }

    fn revoked(&self, scopes: &[ScopeId]) {
        self.validity.revocation_counter.bump();
        scopes.iter().for_each(|scope| self.validity.wakes.revoked(*scope));
    }

    /// Called after these revocations were added or extended.
    fn extended(&self, revocations: &[RevocationKey]) {
        self.feed.add(revocations);
    }

    fn publish(&self, state: ServingState) {
        let validity = &self.validity;
        let lease_end = state.coherent_until.as_nanos();
        // Store the flags before the lease: a change of the lease wakes callers, which then read the flags.
        validity.loaded.store(state.loaded, Ordering::Release);
        validity.forgotten.store(state.forgotten, Ordering::Release);
        if validity.cut_off.swap(state.cut_off, Ordering::AcqRel) != state.cut_off && !state.loaded {
            log_outage(state.cut_off);
        }
        if !self.was_coherent() && lease_end > 0 {
            for extension in &self.extensions {
                extension.before_first_coherence(self);
            }
        }
        validity.coherent_until.store(lease_end, Ordering::Release);
        validity.wakes.set_coherent(self.coherence().is_coherent());
    }

    /// Called before a statement takes effect on this node.
    fn applies(&self, statement: &Statement, from: StatementSource) {
        let counter = match from {
            StatementSource::Here => &self.counters.statements_made,
            StatementSource::Gossip => &self.counters.gossip_applied,
            StatementSource::Log => &self.counters.statements_applied,
        };
        counter.add();

        // Without a shared log, a statement of another member needs no commit.
        if from == StatementSource::Here || (from == StatementSource::Gossip && self.ports.has_log) {
            self.statements.uncommitted.insert(statement.id, &statement.body);
        }
    }

    fn elapsed(&self, _now: Now) -> Moment {
        Moment::ORIGIN.plus(self.tasks.started_at.elapsed())
    }

    /// A lower bound on the clock of Redis.
    fn other_clock(&self, now: Now) -> Option<Unix> {
        Some(self.ports.clock.redis()?.earliest(now.boot))
    }

    fn has_redis_replied(&self) -> bool {
        self.ports.log.has_replied()
    }

    fn namer(&self) -> &Namer {
        &self.codec.namer
    }

    fn random(&self) -> [u8; 16] {
        self.random()
    }
}

fn log_outage(cut_off: bool) {
    if cut_off {
        tracing::warn!(
            target: "authmesh::node::standing",
            "neither Redis nor a coherent member has responded since this node started: routes that allow it are \
             served without the cluster's revocations. To check the address, run `authmesh doctor`"
        );
    } else {
        tracing::error!(
            target: "authmesh::node::standing",
            "Redis or a member is reachable again, but this node could not load the revocations: it verifies no \
             tokens until it has loaded them"
        );
    }
}
