//! Submits statements to the state machine, and lets callers wait until they are committed to the cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use authmesh_proto::crypto::ScopeKind;
use authmesh_proto::ident::{ChannelId, EntryName, Origin, StatementId};
use authmesh_proto::internal::StatementClass;
use authmesh_proto::node::{CommitProgress, NodeMachine, Rejected};
use authmesh_proto::statement::{Revocation, RevocationKey, StatementBody};
use authmesh_proto::write::Delivery;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, timeout_at};
use tracing::Span;

use super::Node;
use super::write_queue::PendingWrite;
use crate::base::error::RevokeError;
use crate::base::telemetry::{Timer, Timing, attr_value, span};

/// How long a caller waits for the commit. The statement is in effect on this node at once, and is committed even
/// after this timeout.
pub(crate) const COMMIT_WAIT: Duration = Duration::from_secs(2);

/// Whether every coherent node is guaranteed to have a revocation, or an invalidation, within one lease.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema), schemars(inline))]
pub enum CommitState {
    /// This node has read the revocation from the log while the other members considered this node alive, or every
    /// member in its view has applied the revocation. A node without Redis has also written the revocation to its
    /// snapshot, unless [`AuthMesh::loses_revocations_on_restart`](crate::AuthMesh::loses_revocations_on_restart) is
    /// true.
    Committed,
    /// The revocation is in effect on this node, which keeps trying to commit it and never rolls it back.
    Unconfirmed,
}

impl CommitState {
    /// Whether this is [`CommitState::Committed`].
    #[must_use]
    pub const fn is_committed(self) -> bool {
        matches!(self, Self::Committed)
    }

    /// The state in lower case, as in JSON.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Committed => "committed",
            Self::Unconfirmed => "unconfirmed",
        }
    }
}

impl From<Delivery> for CommitState {
    fn from(delivery: Delivery) -> Self {
        match delivery {
            Delivery::Unconfirmed => Self::Unconfirmed,
            Delivery::Confirmed | Delivery::InLog => Self::Committed,
        }
    }
}

/// When [`Node::submit`] rejects statements.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Admission {
    /// If the commit queue is full.
    WhileRoom,
    /// If more than this many revocations would be uncommitted. This leaves room for other callers.
    Within(usize),
}

/// Tracks a submitted statement. While a caller holds this, other nodes are asked to acknowledge it.
#[derive(Debug)]
pub(crate) struct SubmittedStatement {
    /// `None` if all cache entries of the key's channel were invalidated instead. No progress is reported then.
    pub(crate) name: Option<StatementId>,
    progress: watch::Receiver<CommitProgress>,
    /// The write of the revocation to disk. Only set on a node with a snapshot and no Redis.
    snapshot_write: Option<PendingWrite>,
}

impl SubmittedStatement {
    fn without_progress() -> Self {
        Self {
            name: None,
            progress: watch::Sender::new(CommitProgress::default()).subscribe(),
            snapshot_write: None,
        }
    }

    /// Only for an invalidation.
    pub(crate) fn delivery(&self) -> Delivery {
        let progress = self.progress.borrow();
        match (progress.committed, progress.is_in_log) {
            (false, _) => Delivery::Unconfirmed,
            (true, false) => Delivery::Confirmed,
            (true, true) => Delivery::InLog,
        }
    }

    /// Returns whether the statement was committed within [`COMMIT_WAIT`].
    pub(crate) async fn await_commit(mut self) -> bool {
        let deadline = Instant::now() + COMMIT_WAIT;
        self.wait(deadline, |progress| progress.committed).await.committed
    }

    /// Waits until `is_enough` accepts the progress, or until the deadline. Returns the last progress. Cancel safe.
    pub(crate) async fn wait(
        &mut self,
        deadline: Instant,
        mut is_enough: impl FnMut(&CommitProgress) -> bool,
    ) -> CommitProgress {
        // An error means that the deadline has passed, or the driver has ended.
        let _ = timeout_at(deadline, self.progress.wait_for(|progress| is_enough(progress))).await;
        let is_written = match &mut self.snapshot_write {
            Some(write) => write.wait(deadline).await,
            None => true,
        };
        let mut progress = *self.progress.borrow();
        // A revocation that is neither on disk nor on another machine would be lost in a crash.
        let is_durable = is_written || progress.has_copy();
        progress.committed &= is_durable;
        progress.distributed &= is_durable;
        progress
    }
}

impl From<Rejected> for RevokeError {
    fn from(rejected: Rejected) -> Self {
        match rejected {
            Rejected::Full(full) => Self::Full { cap: full.cap },
            Rejected::Busy => Self::Busy,
        }
    }
}

/// What [`Node::submit_once`] did for a revocation.
#[derive(Debug)]
pub(crate) enum Deduplication {
    Submitted(SubmittedStatement),
    /// These earlier statements cover the revocation, and are not committed yet.
    Pending(Vec<StatementId>),
    /// A committed revocation already covers the revocation.
    Committed,
}

impl Deduplication {
    pub(crate) const fn is_new(&self) -> bool {
        matches!(self, Self::Submitted(_))
    }
}

#[derive(Debug)]
struct AwaitedStatement {
    /// The label for metrics; see [`kind_label`].
    kind: &'static str,
    timer: Timer,
    /// Closed when the statement is committed.
    span: Span,
    progress: watch::Sender<CommitProgress>,
}

/// The submitted statements that callers are waiting for.
#[derive(Debug, Default)]
pub(crate) struct Statements {
    /// Code that also locks the state machine must lock the state machine first.
    awaited: Mutex<BTreeMap<StatementId, AwaitedStatement>>,
    /// Wakes the driver, because the state machine has new actions.
    pub(super) wake: Notify,
    /// The number of cache writes that still have invalidations to submit.
    running_writes: AtomicUsize,
    /// Nothing is committed after this is set.
    has_driver_ended: AtomicBool,
    pub(crate) uncommitted: PendingCommits,
}

impl Statements {
    pub(super) fn span_for(&self, id: &StatementId) -> Span {
        let awaited = self.awaited.lock();
        awaited.get(id).map_or_else(Span::none, |awaited| awaited.span.clone())
    }

    /// Removes and returns the statements whose callers have stopped waiting.
    pub(super) fn take_unawaited(&self) -> Vec<StatementId> {
        let mut closed = Vec::new();
        self.awaited.lock().retain(|id, awaited| {
            let is_closed = awaited.progress.is_closed();
            if is_closed {
                closed.push(*id);
            }
            !is_closed
        });
        closed
    }

    /// Wakes all callers by dropping the senders of their progress. Called when the driver has ended.
    pub(super) fn release(&self) {
        self.awaited.lock().clear();
    }

    /// Whether the driver can stop, because no write is running, and everything is committed or `deadline` has passed.
    /// Later submissions fail. During a shutdown, each write limits its own time.
    pub(super) fn try_end(&self, machine: &NodeMachine, deadline: Instant) -> bool {
        let is_writing = self.running_writes.load(Ordering::Acquire) > 0;
        let is_done = machine.is_done() && !machine.is_renewing_registration();
        let has_ended = !is_writing && (is_done || Instant::now() >= deadline);
        self.has_driver_ended.store(has_ended, Ordering::Release);
        has_ended
    }
}

impl Node {
    /// Submits revocations, or invalidations of verdicts or provider responses, in this order, all or none. When this
    /// returns, they are in effect on this node, and will be committed even if the caller drops the result.
    pub(crate) fn submit(
        &self,
        bodies: Vec<StatementBody>,
        admission: Admission,
    ) -> Result<Vec<SubmittedStatement>, RevokeError> {
        if self.is_shutting_down() {
            return Err(RevokeError::ShutDown);
        }
        let mut machine = self.machine();
        match admission {
            Admission::Within(limit) if machine.waiting() + bodies.len() > limit => Err(RevokeError::Busy),
            _ => self.originate(&mut machine, bodies, StatementClass::VerdictInvalidation),
        }
    }

    /// Invalidates a token's verdicts and provider response on all nodes, even if the commit queue is full.
    pub(crate) fn invalidate_token(&self, name: EntryName) -> Result<SubmittedStatement, RevokeError> {
        match self.submit(vec![StatementBody::KeyInvalidation(name)], Admission::WhileRoom) {
            Err(RevokeError::Busy) => Ok(self.invalidate_whole_channel(&name)),
            statements => statements?.pop().ok_or(RevokeError::Busy),
        }
    }

    /// Fails early if [`Admission::WhileRoom`] would reject `count` revocations, before the caller does any work.
    pub(crate) fn check_room(&self, count: usize) -> Result<(), RevokeError> {
        if self.machine().has_room(count) {
            Ok(())
        } else {
            Err(RevokeError::Busy)
        }
    }

    /// Whether [`Admission::Within`] would accept `count` more statements.
    pub(crate) fn has_room(&self, count: usize, max_pending: usize) -> bool {
        self.machine().waiting() + count <= max_pending
    }

    pub(crate) fn is_shutting_down(&self) -> bool {
        self.tasks.shutdown.is_cancelled()
    }

    /// Submits a revocation unless an existing one covers it, so that identical revocations cause only one statement.
    ///
    /// A revocation that is in this node's table and not in `uncommitted` is known to be in the log in Redis.
    pub(crate) fn submit_once(&self, revocation: Revocation) -> Result<Deduplication, RevokeError> {
        if self.is_shutting_down() {
            return Err(RevokeError::ShutDown);
        }
        let mut machine = self.machine();
        if self.revocations().covers(&revocation) {
            let pending = self.statements.uncommitted.for_key(revocation.key);
            return Ok(if pending.is_empty() {
                Deduplication::Committed
            } else {
                Deduplication::Pending(pending)
            });
        }
        let bodies = vec![StatementBody::Revocation(revocation)];
        let submitted = self.originate(&mut machine, bodies, StatementClass::Revocation)?.pop();
        submitted.map(Deduplication::Submitted).ok_or(RevokeError::Busy)
    }

    /// Registers a write to a cache. A shutdown waits for its invalidations. `None`: the node is shutting down.
    pub(crate) fn begin_writing(self: &Arc<Self>) -> Option<WriteGuard> {
        // Count the write before checking for a shutdown, so that the driver cannot end without seeing it.
        self.statements.running_writes.fetch_add(1, Ordering::AcqRel);
        let guard = WriteGuard(Arc::clone(self));
        (!self.is_shutting_down()).then_some(guard)
    }

    fn originate(
        &self,
        machine: &mut NodeMachine,
        bodies: Vec<StatementBody>,
        invalidation_class: StatementClass,
    ) -> Result<Vec<SubmittedStatement>, RevokeError> {
        if self.statements.has_driver_ended.load(Ordering::Acquire) {
            return Err(RevokeError::ShutDown);
        }

        let kinds: Vec<&'static str> = bodies.iter().map(kind_label).collect();
        // `write_queue` selects the revocations that must be written to the snapshot, and writes them as one batch.
        let revocations = self.write_queue.select(&bodies);
        let names = machine.submit_as(self.now(), bodies, invalidation_class, self)?;
        let batch = self.write_queue.add(revocations);

        let mut awaited = self.statements.awaited.lock();
        let statements = names
            .into_iter()
            .zip(kinds)
            .map(|(name, kind)| {
                let (progress, receiver) = watch::channel(CommitProgress::default());
                let timer = self.start_timer();
                let span = span!("authmesh.commit", authmesh.kind = kind);
                let statement = AwaitedStatement {
                    kind,
                    timer,
                    span,
                    progress,
                };
                awaited.insert(name, statement);
                SubmittedStatement {
                    name: Some(name),
                    progress: receiver,
                    snapshot_write: batch.map(|batch| self.write_queue.pending_write(batch)),
                }
            })
            .collect();

        self.statements.wake.notify_one();
        Ok(statements)
    }

    /// Invalidates an entry's whole channel: all cache entries whose invalidations share its log. This takes effect on
    /// this node at once. Other nodes follow when they see that the log was restarted, so this needs no room in the
    /// commit queue. Revocations have no such fallback.
    fn invalidate_whole_channel(&self, name: &EntryName) -> SubmittedStatement {
        let channel = name.slot().channel;
        self.counters.commit_queue_overflows.add();
        tracing::warn!(target: "authmesh::node::outbox", %channel, "too many statements are waiting to be committed; invalidating the whole channel instead of one entry");
        self.invalidate_channel(channel);
        SubmittedStatement::without_progress()
    }

    pub(super) fn invalidate_channel(&self, channel: ChannelId) {
        self.machine().invalidate(self.now(), channel, self);
        self.statements.wake.notify_one();
    }

    pub(super) fn on_progress(&self, id: &StatementId, progress: CommitProgress) {
        let mut by_name = self.statements.awaited.lock();
        let Some(awaited) = by_name.get_mut(id) else {
            return;
        };
        let previous = awaited.progress.send_replace(progress);

        let record_timing = |timing| self.record_timing(timing, awaited.timer, &[("kind", attr_value(awaited.kind))]);
        // Counts only if at least one other node has confirmed.
        if progress.everywhere && progress.confirmed && !previous.everywhere {
            record_timing(Timing::Propagation);
        }
        if progress.committed && !previous.committed {
            record_timing(Timing::Commit);
            awaited.span = Span::none();
        }
    }

    /// Lets other callers stop waiting early for the members that have not confirmed this statement.
    pub(crate) fn mark_missing_as_overdue(&self, statement: &SubmittedStatement) {
        if let Some(id) = &statement.name {
            self.machine().mark_missing_as_overdue(self.now(), id);
            self.statements.wake.notify_one();
        }
    }
}

const fn kind_label(body: &StatementBody) -> &'static str {
    match body {
        StatementBody::KeyInvalidation(_) => "drop",
        StatementBody::Revocation(_) => "mark",
    }
}

/// Keeps a write counted in `running_writes` while the guard lives.
pub(crate) struct WriteGuard(Arc<Node>);

impl WriteGuard {
    /// Invalidates what was written, also while the node shuts down, since the write may have happened. `None`:
    /// the driver has ended, so the other nodes do not learn of it.
    pub(crate) fn invalidate(&self, body: StatementBody) -> Option<SubmittedStatement> {
        let node = &*self.0;
        let submitted = node.originate(&mut node.machine(), vec![body], StatementClass::DataInvalidation);
        submitted.ok()?.pop()
    }
}

impl Drop for WriteGuard {
    fn drop(&mut self) {
        self.0.statements.running_writes.fetch_sub(1, Ordering::AcqRel);
        if self.0.is_shutting_down() {
            self.0.statements.wake.notify_one();
        }
    }
}

/// Revocations that are in effect on this node and not known to be committed, whether submitted here or received by
/// gossip. Their number is bounded by the commit queue and by gossip's buffer of recent statements.
#[derive(Debug, Default)]
pub(crate) struct PendingCommits {
    revocations: Mutex<PendingRevocations>,
    removed: Notify,
}

#[derive(Debug, Default)]
struct PendingRevocations {
    by_key: BTreeSet<(RevocationKey, StatementId)>,
    by_name: BTreeMap<StatementId, RevocationKey>,
}

impl PendingCommits {
    /// Adds a statement. Call it before the statement is in effect, so that callers who find its revocation also find
    /// it here.
    pub(super) fn insert(&self, id: StatementId, body: &StatementBody) {
        // A `Revocation` can also invalidate a cache tag. `Node::submit_once` never looks for those, so they are
        // skipped.
        if let StatementBody::Revocation(revocation) = body
            && revocation.kind != ScopeKind::Tag
        {
            let mut revocations = self.revocations.lock();
            revocations.by_key.insert((revocation.key, id));
            revocations.by_name.insert(id, revocation.key);
        }
    }

    /// Removes a statement that is committed, or was replaced by a committed invalidation of its whole channel.
    pub(super) fn remove(&self, id: &StatementId) {
        let mut revocations = self.revocations.lock();
        let Some(key) = revocations.by_name.remove(id) else {
            return;
        };
        revocations.by_key.remove(&(key, *id));
        drop(revocations);
        self.removed.notify_waiters();
    }

    pub(super) fn for_key(&self, key: RevocationKey) -> Vec<StatementId> {
        let Some(channel) = ChannelId::new(0) else {
            return Vec::new();
        };
        // The smallest name, at which the range of `key` begins.
        let first = StatementId {
            origin: Origin([0; 16]),
            channel,
            counter: 0,
        };
        let revocations = self.revocations.lock();
        let pairs = revocations
            .by_key
            .range((key, first)..)
            .take_while(|(next, _)| *next == key);
        pairs.map(|(_, id)| *id).collect()
    }

    /// Waits until all of these statements are committed. Returns `false` at the deadline. Cancel safe.
    pub(crate) async fn wait_committed(&self, ids: &[StatementId], deadline: Instant) -> bool {
        loop {
            // Register before checking, so that no notification is missed.
            let removed = self.removed.notified();
            tokio::pin!(removed);
            removed.as_mut().enable();
            let is_pending = {
                let revocations = self.revocations.lock();
                ids.iter().any(|id| revocations.by_name.contains_key(id))
            };
            if !is_pending {
                return true;
            }
            if timeout_at(deadline, removed).await.is_err() {
                return false;
            }
        }
    }
}
