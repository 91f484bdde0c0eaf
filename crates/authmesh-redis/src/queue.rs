//! Batches commits. A channel has one script call in flight, and its further commits wait for the next one. The calls
//! that are ready for one primary at the same time go in one pipeline.
//!
//! No timer collects commits, because it would delay every sign-out. One script cannot serve several channels, because
//! each has its own hash slot.

use std::collections::{BTreeMap, VecDeque};

use authmesh_core::ports::{Commit, Effect, PortError};
use authmesh_proto::ident::{CHANNELS, ChannelId};
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::oneshot;

use crate::RedisAdapter;
use crate::address::Address;
use crate::commits::Outcome;
use crate::link::SlotId;

/// Limit on queued statements per channel. Further commits are rejected.
const MAX_QUEUED: usize = 8192;
/// For a call and for a pipeline. A statement blocks Redis for about 30 µs, and larger batches do not lower that cost.
const MAX_BATCH_STATEMENTS: usize = 64;
/// A call with a single statement may exceed this limit.
const MAX_BATCH_BYTES: usize = 128 * 1024;

struct QueuedCommit {
    commit: Commit,
    caller: oneshot::Sender<Outcome>,
}

#[derive(Default)]
struct Queue {
    /// The channel is ready, or has a [`ChannelBatch`].
    is_busy: bool,
    backlog: VecDeque<QueuedCommit>,
}

pub(crate) struct Queues(Mutex<State>);

struct State {
    channels: [Queue; CHANNELS],
    /// The channels that have a backlog and no call in flight, by their primary if it is known. Each entry has a
    /// [`Dispatcher`].
    ready: BTreeMap<Option<Address>, Vec<ChannelId>>,
}

impl Default for Queues {
    fn default() -> Self {
        Self(Mutex::new(State {
            channels: std::array::from_fn(|_| Queue::default()),
            ready: BTreeMap::new(),
        }))
    }
}

impl RedisAdapter {
    pub(crate) async fn commit_in_batch(&self, commit: Commit) -> Outcome {
        let outcome = self.enqueue(commit)?.await;
        outcome.unwrap_or_else(|_| Err(PortError::Unknown("the process is shutting down".into())))
    }

    fn enqueue(&self, commit: Commit) -> Result<oneshot::Receiver<Outcome>, PortError> {
        let channel = commit.channel;
        let mut state = self.queues().0.lock();
        let queue = &mut state.channels[channel.index()];
        if queue.backlog.len() >= MAX_QUEUED {
            return Err(PortError::Unavailable(format!(
                "{MAX_QUEUED} statements are already waiting to be committed in channel {channel}"
            )));
        }

        let (caller, outcome) = oneshot::channel();
        queue.backlog.push_back(QueuedCommit { commit, caller });
        let was_busy = std::mem::replace(&mut queue.is_busy, true);
        drop(state);

        if !was_busy {
            self.mark_ready(channel);
        }
        Ok(outcome)
    }

    fn mark_ready(&self, channel: ChannelId) {
        let map = self.link().known_map();
        let primary = map.and_then(|map| map.primary(SlotId::for_channel(channel)).cloned());
        let mut state = self.queues().0.lock();
        if let Some(channels) = state.ready.get_mut(&primary) {
            return channels.push(channel);
        }
        state.ready.insert(primary.clone(), vec![channel]);
        drop(state);

        let dispatcher = Dispatcher {
            adapter: self.clone(),
            primary,
            has_run: false,
        };
        if let Ok(runtime) = Handle::try_current() {
            runtime.spawn(dispatcher.run());
        }
    }
}

/// Sends the commits of one primary's ready channels.
struct Dispatcher {
    adapter: RedisAdapter,
    primary: Option<Address>,
    has_run: bool,
}

impl Dispatcher {
    async fn run(mut self) {
        // The tasks that can run right now add their commits. This waits for no timer and no reply.
        tokio::task::yield_now().await;
        if let Some(primary) = &self.primary {
            self.adapter.link().server(primary).await_commit_connection().await;
        }

        let mut pipelines = into_pipelines(self.take_batches());
        let last = pipelines.pop();
        for batches in pipelines {
            tokio::spawn(send_pipeline(self.adapter.clone(), self.primary.clone(), batches));
        }
        if let Some(batches) = last {
            send_pipeline(self.adapter.clone(), self.primary.take(), batches).await;
        }
    }

    fn take_batches(&mut self) -> Vec<ChannelBatch> {
        self.has_run = true;
        let mut state = self.adapter.queues().0.lock();
        let channels = state.ready.remove(&self.primary).unwrap_or_default();
        let batches = channels.into_iter().map(|channel| {
            let (commits, callers) = next_batch(&mut state.channels[channel.index()].backlog);
            ChannelBatch {
                adapter: self.adapter.clone(),
                channel,
                commits,
                callers,
            }
        });
        batches.collect()
    }
}

/// If the runtime ends first, the waiting commits fail, and their channels are free for callers on another runtime.
impl Drop for Dispatcher {
    fn drop(&mut self) {
        if !self.has_run {
            let mut state = self.adapter.queues().0.lock();
            for channel in state.ready.remove(&self.primary).unwrap_or_default() {
                state.channels[channel.index()] = Queue::default();
            }
        }
    }
}

/// The commits of one call. When it is dropped, the channel's next call can start.
struct ChannelBatch {
    adapter: RedisAdapter,
    channel: ChannelId,
    commits: Vec<Commit>,
    callers: Vec<oneshot::Sender<Outcome>>,
}

impl ChannelBatch {
    /// Follows redirections, and handles a missing script or log.
    async fn send_alone(mut self) {
        let outcomes = tokio::select! {
            biased;
            () = all_given_up(vec![&mut self.callers]) => return,
            outcomes = self.adapter.commit_batch(std::mem::take(&mut self.commits)) => outcomes,
        };
        self.finish(outcomes);
    }

    fn finish(mut self, outcomes: Vec<Outcome>) {
        for (caller, outcome) in self.callers.drain(..).zip(outcomes) {
            // The caller may have given up.
            let _ = caller.send(outcome);
        }
    }
}

impl Drop for ChannelBatch {
    fn drop(&mut self) {
        let mut state = self.adapter.queues().0.lock();
        let queue = &mut state.channels[self.channel.index()];
        let has_backlog = !queue.backlog.is_empty();
        queue.is_busy = has_backlog;
        drop(state);

        if has_backlog {
            self.adapter.mark_ready(self.channel);
        }
    }
}

/// A call that the pipeline could not do gets a task of its own, because it may go to another shard.
async fn send_pipeline(adapter: RedisAdapter, primary: Option<Address>, mut batches: Vec<ChannelBatch>) {
    let (calls, callers): (Vec<_>, Vec<_>) = batches
        .iter_mut()
        .map(|batch| (&batch.commits[..], &mut batch.callers))
        .unzip();
    let results = tokio::select! {
        biased;
        () = all_given_up(callers) => return,
        results = adapter.commit_in_pipeline(primary.as_ref(), &calls) => results,
    };

    for (batch, result) in batches.into_iter().zip(results) {
        match result {
            Some(outcomes) => batch.finish(outcomes),
            None => drop(tokio::spawn(batch.send_alone())),
        }
    }
}

/// The node retries such commits itself. A late one would only delete a newer value.
async fn all_given_up(callers_by_batch: Vec<&mut Vec<oneshot::Sender<Outcome>>>) {
    for callers in callers_by_batch {
        for caller in callers {
            caller.closed().await;
        }
    }
}

/// Takes the commits of a channel's next call. Skips those whose callers have given up.
fn next_batch(backlog: &mut VecDeque<QueuedCommit>) -> (Vec<Commit>, Vec<oneshot::Sender<Outcome>>) {
    let (mut commits, mut callers) = (Vec::new(), Vec::new());
    let mut bytes = 0;
    while let Some(QueuedCommit { commit, caller }) = backlog.pop_front() {
        if caller.is_closed() {
            continue;
        }
        bytes += payload_bytes(&commit);
        if commits.len() == MAX_BATCH_STATEMENTS || (bytes > MAX_BATCH_BYTES && !commits.is_empty()) {
            backlog.push_front(QueuedCommit { commit, caller });
            break;
        }
        commits.push(commit);
        callers.push(caller);
    }

    // Frees the memory of a burst.
    if backlog.is_empty() {
        *backlog = VecDeque::new();
    }
    (commits, callers)
}

/// A pipeline is short, because each of its commits waits for the replies to all of them.
fn into_pipelines(batches: Vec<ChannelBatch>) -> Vec<Vec<ChannelBatch>> {
    let mut pipelines: Vec<Vec<ChannelBatch>> = Vec::new();
    let mut statements = 0;
    for batch in batches.into_iter().filter(|batch| !batch.commits.is_empty()) {
        statements += batch.commits.len();
        match pipelines.last_mut() {
            Some(pipeline) if statements <= MAX_BATCH_STATEMENTS => pipeline.push(batch),
            _ => {
                statements = batch.commits.len();
                pipelines.push(vec![batch]);
            }
        }
    }
    pipelines
}

fn payload_bytes(commit: &Commit) -> usize {
    // A revocation also has an encrypted copy for the table. An invalidation has none.
    let table_bytes = match &commit.effect {
        Effect::Mark(revocation) => revocation.sealed.len(),
        Effect::Drop(_) => 0,
    };
    commit.statement.len() + table_bytes
}
