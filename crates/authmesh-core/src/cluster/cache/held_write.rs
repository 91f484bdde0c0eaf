//! Executes the actions of the [`HeldWrite`] state machine, which keeps keys uncached while their source changes.

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use authmesh_proto::commit::InvalidationTarget;
use authmesh_proto::ident::{EntryName, Nonce, ScopeId};
use authmesh_proto::time::Moment;
use authmesh_proto::write::Delivery;
use authmesh_proto::write::held::{Action, ChangeEnd, HeldWrite, HeldWriteConfig, Holds, Input};
use futures_util::future::join_all;
use tokio::runtime::Handle;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, timeout};
use tracing::Instrument as _;

use super::invalidate::{InvalidationResult, Invalidator};
use super::{WriteOptions, WriteOutcome};
use crate::base::error::WriteError;
use crate::cluster::pace::Turn;
use crate::ports::BoxFuture;

/// More concurrent calls could queue up at Redis for longer than their timeout.
const MAX_CONCURRENT_CALLS: usize = 128;

/// What the caller of a write is told. The change's own result reaches it in another way.
pub(super) type Response = Result<WriteOutcome<()>, WriteError>;

pub(super) struct SourceWriter {
    pub(super) invalidator: Invalidator,
    pub(super) names: Vec<EntryName>,
    pub(super) tags: Vec<ScopeId>,
    pub(super) options: WriteOptions,
    /// Identifies this write's holds among those of concurrent writes.
    pub(super) nonce: Nonce,
}

impl SourceWriter {
    /// Runs the write in a task of the node. `change` stays on the caller's runtime, which drives its connections.
    pub(super) fn spawn(self, change: BoxFuture<'static, ChangeEnd>) -> oneshot::Receiver<Response> {
        let (caller, response) = oneshot::channel();
        let node = Arc::clone(&self.invalidator.shared.node);
        node.spawn_on_own_runtime(self.run(change, Handle::current(), caller).in_current_span());
        response
    }

    async fn run(self, change: BoxFuture<'static, ChangeEnd>, runtime: Handle, caller: oneshot::Sender<Response>) {
        let node = &self.invalidator.shared.node;
        let mut turn = self.invalidator.await_turn().await;
        if node.is_shutting_down() {
            let _ = caller.send(Err(WriteError::ShutDown));
            return;
        }

        let began = Instant::now();
        let moment_of = |instant: Instant| Moment::ORIGIN.plus(instant.saturating_duration_since(began));
        let mut machine = HeldWrite::new(HeldWriteConfig {
            keys: self.names.len(),
            hold: self.options.hold,
            max_hold: self.options.longest,
            linger: self.options.linger,
            start_by: self.options.start_by.map_or(Moment::NEVER, moment_of),
            shares_l2: node.ports.has_log,
        });
        let mut change = Some(change);
        let mut caller = Some(caller);
        let mut running: BoxFuture<'_, ChangeEnd> = Box::pin(pending());
        let mut end = None;

        while !machine.is_over() {
            let time_left = machine.poll_timeout().since(moment_of(Instant::now()));
            let input = match machine.poll() {
                Some(Action::Hold(ttl)) => timeout(time_left, self.hold(ttl)).await.map(Input::Held),
                Some(Action::InvalidateKeys) => {
                    let invalidation = self.invalidate(&[], turn.take(), Delivery::Confirmed);
                    let invalidated = timeout(time_left, invalidation).await;
                    invalidated.map(|invalidated| keep_turn(invalidated, &mut turn))
                }
                Some(Action::InvalidateKeysAndTags) => {
                    let invalidation = self.invalidate(&self.tags, turn.take(), Delivery::InLog);
                    Ok(keep_turn(invalidation.await, &mut turn))
                }
                None => {
                    // A change may contain another write, so no turn is kept while it runs.
                    turn = None;
                    let ended = timeout(time_left, &mut running).await;
                    if let Ok(ended) = &ended {
                        end = Some(*ended);
                        running = Box::pin(pending());
                    }
                    ended.map(Input::ChangeEnded)
                }
                Some(Action::SubmitInvalidations) => {
                    drop(self.invalidate(&[], turn.take(), Delivery::Unconfirmed));
                    continue;
                }
                Some(Action::StartChange) => {
                    if let Some(change) = change.take() {
                        running = Box::pin(self.start_change(change, &runtime));
                    }
                    continue;
                }
                Some(Action::Release) => {
                    self.release().await;
                    continue;
                }
                Some(Action::Linger(ttl)) => {
                    self.hold(ttl).await;
                    continue;
                }
                Some(Action::Respond { held, committed }) => {
                    let response = match end {
                        Some(ChangeEnd::StillRunning) => Err(WriteError::StillRunning),
                        _ => Ok(WriteOutcome {
                            result: (),
                            held,
                            committed,
                        }),
                    };
                    // The caller may have been dropped.
                    let _ = caller.take().map(|caller| caller.send(response));
                    continue;
                }
            };

            let now = moment_of(Instant::now());
            match input {
                Ok(input) => machine.handle(now, input),
                Err(_) => machine.tick(now),
            }
        }
    }

    /// The change has its own task, so that the write goes on if it panics, or if the caller's runtime ends.
    fn start_change(
        &self,
        change: BoxFuture<'static, ChangeEnd>,
        runtime: &Handle,
    ) -> impl Future<Output = ChangeEnd> + use<'_> {
        let task = runtime.spawn(change.in_current_span());
        let shutdown_overdue = async {
            self.invalidator.shared.node.tasks.shutdown.cancelled().await;
            sleep(self.options.hold).await;
        };
        async {
            tokio::select! {
                end = task => end.unwrap_or(ChangeEnd::Uncertain),
                () = shutdown_overdue => ChangeEnd::StillRunning,
            }
        }
    }

    fn invalidate(
        &self,
        tags: &[ScopeId],
        turn: Option<Turn>,
        goal: Delivery,
    ) -> BoxFuture<'static, InvalidationResult> {
        let keys = self.names.iter().copied().map(InvalidationTarget::Entry);
        let targets = keys.chain(tags.iter().copied().map(InvalidationTarget::Tag));
        self.invalidator.start(targets.collect(), turn, goal)
    }

    /// Takes or renews the holds. It gives up at the first failure, so that an outage costs only one timeout.
    async fn hold(&self, ttl: Duration) -> Holds {
        let shared = &self.invalidator.shared;
        if !shared.namespace.l2 || self.names.is_empty() {
            return Holds::Missing;
        }

        let mut holds = Holds::Renewed;
        for names in self.names.chunks(MAX_CONCURRENT_CALLS) {
            for outcome in join_all(names.iter().map(|name| shared.node.l2.hold(*name, self.nonce, ttl))).await {
                let Some(outcome) = outcome else { return Holds::Missing };
                holds = holds.max(outcome.into());
            }
        }
        holds
    }

    async fn release(&self) {
        let l2 = &self.invalidator.shared.node.l2;
        for names in self.names.chunks(MAX_CONCURRENT_CALLS) {
            let responses = join_all(names.iter().map(|name| l2.release_hold(*name, self.nonce))).await;
            if !responses.contains(&true) {
                return;
            }
        }
    }
}

fn keep_turn(invalidated: InvalidationResult, turn: &mut Option<Turn>) -> Input {
    *turn = invalidated.turn;
    Input::Invalidated(invalidated.delivery)
}
