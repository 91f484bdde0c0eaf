//! Batches commits. While a call for a channel is in flight, its further commits are queued, and then sent in one call.

use std::collections::VecDeque;

use authmesh_core::ports::{Commit, Effect, PortError};
use authmesh_proto::ident::{CHANNELS, ChannelId};
use parking_lot::{Mutex, MutexGuard};
use tokio::runtime::Handle;
use tokio::sync::oneshot;

use crate::RedisAdapter;
use crate::commits::Outcome;

/// Limit on queued statements per channel. Further commits are rejected.
const MAX_QUEUED: usize = 8192;
/// A batch blocks Redis for about 30 µs per statement. Larger batches do not lower that cost.
const MAX_BATCH_STATEMENTS: usize = 64;
/// A batch with a single statement may exceed this limit.
const MAX_BATCH_BYTES: usize = 128 * 1024;

struct QueuedCommit {
    commit: Commit,
    caller: oneshot::Sender<Outcome>,
}

#[derive(Default)]
struct Queue {
    /// A [`SendPermit`] exists for this channel.
    is_busy: bool,
    backlog: VecDeque<QueuedCommit>,
}

pub(crate) struct Queues([Mutex<Queue>; CHANNELS]);

impl Default for Queues {
    fn default() -> Self {
        Self(std::array::from_fn(|_| Mutex::default()))
    }
}

impl Queues {
    fn lock(&self, channel: ChannelId) -> MutexGuard<'_, Queue> {
        self.0[channel.index()].lock()
    }
}

/// The exclusive right to send commits for a channel. Dropping it, which also happens if its owner is cancelled, passes
/// the right to a task that sends the queued commits.
struct SendPermit {
    adapter: RedisAdapter,
    channel: ChannelId,
}

impl Drop for SendPermit {
    fn drop(&mut self) {
        let mut queue = self.adapter.queues().lock(self.channel);
        let backlog = std::mem::take(&mut queue.backlog);
        // If there is no runtime any more, no caller can be waiting, so the backlog is dropped.
        let runtime = Handle::try_current().ok().filter(|_| !backlog.is_empty());
        queue.is_busy = runtime.is_some();
        drop(queue);
        if let Some(runtime) = runtime {
            let permit = Self {
                adapter: self.adapter.clone(),
                channel: self.channel,
            };
            runtime.spawn(permit.drain(backlog));
        }
    }
}

impl SendPermit {
    async fn drain(self, mut backlog: VecDeque<QueuedCommit>) {
        while !backlog.is_empty() {
            let (commits, callers): (Vec<_>, Vec<_>) = next_batch(&mut backlog).into_iter().unzip();
            let outcomes = self.adapter.commit_batch(commits).await;
            for (caller, outcome) in callers.into_iter().zip(outcomes) {
                // The caller may have given up.
                let _ = caller.send(outcome);
            }
        }
    }
}

/// Takes the next batch. Skips commits whose callers have given up: the node retries those itself.
fn next_batch(backlog: &mut VecDeque<QueuedCommit>) -> Vec<(Commit, oneshot::Sender<Outcome>)> {
    let mut batch = Vec::new();
    let mut bytes = 0;
    while let Some(QueuedCommit { commit, caller }) = backlog.pop_front() {
        if caller.is_closed() {
            continue;
        }
        bytes += payload_bytes(&commit);
        if batch.len() == MAX_BATCH_STATEMENTS || (bytes > MAX_BATCH_BYTES && !batch.is_empty()) {
            backlog.push_front(QueuedCommit { commit, caller });
            break;
        }
        batch.push((commit, caller));
    }
    batch
}

fn payload_bytes(commit: &Commit) -> usize {
    // A revocation also has an encrypted copy for the table. An invalidation has none.
    let table_bytes = match &commit.effect {
        Effect::Mark(revocation) => revocation.sealed.len(),
        Effect::Drop(_) => 0,
    };
    commit.statement.len() + table_bytes
}

enum QueuePosition {
    /// No other commit of the channel is in flight.
    First(SendPermit, Commit),
    /// The commit is queued, and its outcome arrives here.
    Behind(oneshot::Receiver<Outcome>),
}

impl RedisAdapter {
    /// Commits immediately if the channel is idle, and otherwise in a batch with the other queued commits.
    pub(crate) async fn commit_or_queue(&self, commit: Commit) -> Outcome {
        match self.enqueue(commit)? {
            QueuePosition::First(_permit, commit) => self.commit_alone(&commit).await,
            QueuePosition::Behind(outcome) => outcome
                .await
                .unwrap_or_else(|_| Err(PortError::Unknown("the process is shutting down".into()))),
        }
    }

    fn enqueue(&self, commit: Commit) -> Result<QueuePosition, PortError> {
        let channel = commit.channel;
        let mut queue = self.queues().lock(channel);
        if !std::mem::replace(&mut queue.is_busy, true) {
            let adapter = self.clone();
            return Ok(QueuePosition::First(SendPermit { adapter, channel }, commit));
        }
        if queue.backlog.len() >= MAX_QUEUED {
            return Err(PortError::Unavailable(format!(
                "{MAX_QUEUED} statements are already waiting to be committed in channel {channel}"
            )));
        }
        let (caller, outcome) = oneshot::channel();
        queue.backlog.push_back(QueuedCommit { commit, caller });
        Ok(QueuePosition::Behind(outcome))
    }
}
