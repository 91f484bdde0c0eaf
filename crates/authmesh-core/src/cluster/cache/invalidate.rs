//! Submits a cache's invalidations at the pace of the node, and waits for them.

use std::collections::VecDeque;
use std::sync::Arc;

use authmesh_proto::commit::InvalidationTarget;
use authmesh_proto::statement::StatementBody;
use authmesh_proto::write::Delivery;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::time::Instant;
use tracing::Instrument as _;

use super::{Cache, CacheState, tag_revocation};
use crate::base::error::CacheError;
use crate::cluster::node::{COMMIT_WAIT, CommitState, SubmittedStatement, WriteGuard};
use crate::cluster::pace::Turn;
use crate::ports::BoxFuture;

/// Lets a write of a few dozen keys start at once, and bounds what a round of turns adds to the commit queue.
const INVALIDATIONS_PER_TURN: usize = 8;

/// Whether a cache's writes wait for their turn.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Pacing {
    Paced,
    /// For token records, which a sign-out may wait for, and for callers that already have a turn.
    Immediate,
}

/// Invalidates the entries of one cache. A shutdown waits until all clones are dropped.
#[derive(Clone)]
pub(super) struct Invalidator {
    pub(super) shared: Arc<CacheState>,
    pacing: Pacing,
    guard: Arc<WriteGuard>,
}

/// The result of a write's invalidations.
pub(super) struct InvalidationResult {
    pub(super) delivery: Delivery,
    /// Covers the rest of the write.
    pub(super) turn: Option<Turn>,
}

/// The invalidations that are submitted, and not known to be in the log.
#[derive(Default)]
struct InFlight {
    statements: VecDeque<SubmittedStatement>,
    turns: Vec<Turn>,
    /// The node has stopped before it could submit all of them.
    is_incomplete: bool,
}

impl<V: Serialize + DeserializeOwned + Send + Sync + 'static> Cache<V> {
    /// Invalidates a key on every node. After [`CommitState::Unconfirmed`], the invalidation is in effect on this node,
    /// and will reach the others.
    ///
    /// Cancel safety: the invalidation is in effect on this node from the first poll, and is completed if the future
    /// is dropped.
    ///
    /// # Errors
    /// When the node is shutting down.
    pub async fn remove(&self, key: impl AsRef<[u8]>) -> Result<CommitState, CacheError> {
        let name = self.shared.name(key.as_ref());
        let invalidated = self.invalidate(vec![InvalidationTarget::Entry(name)])?.await;
        Ok(invalidated.delivery.into())
    }

    /// Invalidates all entries of the namespace that have a tag, on every node. O(1). Otherwise as [`Cache::remove`].
    ///
    /// The cluster remembers the tag for about a day. Beyond [the limit](crate::Builder::max_revocations) of such tags,
    /// a new tag invalidates all entries of the namespace.
    ///
    /// During that day, a node uses a tagged value from L2 only if it remembers all log entries since the value was
    /// loaded. A new node remembers the last 512 entries of each of the 64 logs, and a running node the last 1,024. A
    /// write adds two entries for each key, so at 10 writes a second a new node remembers about 27 minutes.
    ///
    /// # Errors
    /// When the node is shutting down.
    pub async fn invalidate_tag(&self, tag: &str) -> Result<CommitState, CacheError> {
        invalidate_tags(self, &[tag]).await
    }

    /// Invalidates all entries of the namespace on every node, and resets its counters. O(1). Otherwise as
    /// [`Cache::remove`], but after [`CommitState::Unconfirmed`] some counters may keep their counts.
    ///
    /// # Errors
    /// When the node is shutting down.
    pub async fn clear(&self) -> Result<CommitState, CacheError> {
        let shared = Arc::clone(&self.shared);
        let invalidation = self.invalidate(vec![InvalidationTarget::Tag(shared.namespace_tag)])?;
        let clear = async move {
            let InvalidationResult { delivery, turn: _turn } = invalidation.await;
            shared.clear_counters().await.then_some(delivery)
        };
        let delivery = self.shared.node.spawn_on_own_runtime(clear.in_current_span()).await;
        Ok(delivery.ok().flatten().unwrap_or(Delivery::Unconfirmed).into())
    }
}

/// Like [`Cache::invalidate_tag`] for each tag, but waits only once.
///
/// # Errors
/// When the node is shutting down.
pub async fn invalidate_tags<V>(cache: &Cache<V>, tags: &[impl AsRef<str>]) -> Result<CommitState, CacheError> {
    let target = |tag: &_| InvalidationTarget::Tag(cache.shared.tag(AsRef::as_ref(tag)));
    let invalidated = cache.invalidate(tags.iter().map(target).collect())?.await;
    Ok(invalidated.delivery.into())
}

impl<V> Cache<V> {
    /// Counts a write. `None`: the node is shutting down.
    pub(super) fn invalidator(&self) -> Option<Invalidator> {
        let guard = Arc::new(self.shared.node.begin_writing()?);
        self.shared.count_write();
        Some(Invalidator {
            shared: Arc::clone(&self.shared),
            pacing: self.pacing,
            guard,
        })
    }

    /// A write that only invalidates. See [`Invalidator::start`].
    pub(super) fn invalidate(
        &self,
        targets: Vec<InvalidationTarget>,
    ) -> Result<BoxFuture<'static, InvalidationResult>, CacheError> {
        let invalidator = self.invalidator().ok_or(CacheError::ShutDown)?;
        Ok(invalidator.start(targets, None, Delivery::InLog))
    }
}

impl Invalidator {
    /// Only for a task of the node. `None` if the write needs no turn.
    pub(super) async fn await_turn(&self) -> Option<Turn> {
        match self.pacing {
            Pacing::Paced => self.shared.node.await_turn().await,
            Pacing::Immediate => None,
        }
    }

    /// Puts the invalidations in force on this node. They are submitted even if the result is dropped, which only waits
    /// until they have reached `goal`. `turn` is one that the write already has.
    pub(super) fn start(
        &self,
        mut targets: Vec<InvalidationTarget>,
        mut turn: Option<Turn>,
        goal: Delivery,
    ) -> BoxFuture<'static, InvalidationResult> {
        let shared = Arc::clone(&self.shared);
        let node = &self.shared.node;
        let mut in_flight = InFlight::default();
        let mut submitted = 0;
        for chunk in targets.chunks(INVALIDATIONS_PER_TURN) {
            if self.pacing == Pacing::Paced {
                let Some(turn) = turn.take().or_else(|| node.pace.turns.try_take()) else {
                    break;
                };
                in_flight.turns.push(turn);
            }
            self.submit(chunk, &mut in_flight);
            submitted += chunk.len();
        }

        let deferred = targets.split_off(submitted);
        if deferred.is_empty() {
            return Box::pin(in_flight.await_delivery(shared, goal));
        }
        for target in &deferred {
            node.machine().defer_invalidation(*target, &**node);
        }
        let invalidator = self.clone();
        let submit_in_turns = async move {
            for chunk in deferred.chunks(INVALIDATIONS_PER_TURN) {
                in_flight.turns.extend(invalidator.await_turn().await);
                invalidator.submit(chunk, &mut in_flight);
                let mut machine = shared.node.machine();
                chunk.iter().for_each(|target| machine.end_deferral(target));
            }
            drop(invalidator);
            in_flight.await_delivery(shared, goal).await
        };
        let task = node.spawn_on_own_runtime(submit_in_turns.in_current_span());
        Box::pin(async move {
            task.await.unwrap_or(InvalidationResult {
                delivery: Delivery::Unconfirmed,
                turn: None,
            })
        })
    }

    fn submit(&self, targets: &[InvalidationTarget], in_flight: &mut InFlight) {
        let statements = &mut in_flight.statements;
        while statements
            .front()
            .is_some_and(|oldest| oldest.delivery() == Delivery::InLog)
        {
            statements.pop_front();
        }
        // One at a time, because each tag counts toward the limit of the next.
        for target in targets {
            match self.guard.invalidate(self.shared.statement_for(*target)) {
                Some(statement) => statements.push_back(statement),
                None => in_flight.is_incomplete = true,
            }
        }
    }
}

impl InFlight {
    async fn await_delivery(mut self, shared: Arc<CacheState>, goal: Delivery) -> InvalidationResult {
        let deadline = Instant::now() + COMMIT_WAIT;
        let mut delivery = if self.is_incomplete {
            Delivery::Unconfirmed
        } else {
            Delivery::InLog
        };
        for statement in &mut self.statements {
            delivery = delivery.min(shared.node.await_delivery(statement, goal, deadline).await);
        }
        let turn = self.turns.pop();
        InvalidationResult { delivery, turn }
    }
}

impl CacheState {
    /// A tag for which the table has no room invalidates the whole namespace.
    fn statement_for(&self, target: InvalidationTarget) -> StatementBody {
        match target {
            InvalidationTarget::Entry(name) => StatementBody::KeyInvalidation(name),
            InvalidationTarget::Tag(tag) => {
                let has_room = self.node.revocations().has_room_for_tag(tag);
                tag_revocation(&self.node, if has_room { tag } else { self.namespace_tag })
            }
        }
    }
}
