//! Sends revocations at a fixed rate, whether or not the nodes keep up.

use std::ops::Add;
use std::sync::Arc;
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::interval;

use super::{Load, LoadState};
use crate::history::{EventKind, ReceiptState};

const BATCH_SIZE: usize = 500;
/// How many revocations per batch concern users with tokens, which are verified afterwards. The rest match no token.
const USERS_WITH_TOKENS: usize = 5;
/// The limit on concurrent requests to one node. A node queues only 16, so this provokes rejections.
const MAX_IN_FLIGHT: usize = 20;
/// How long a node waits for the others to confirm a batch. Long enough for a full queue on a busy machine.
const CONFIRM_TIMEOUT_SECS: u64 = 50;
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(60);

/// The result of a storm: numbers of revocations.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StormCounts {
    /// Sent, whatever the result.
    pub offered: usize,
    /// Committed in time, even if no Redis replica or second node has a copy yet (`SingleCopy`).
    pub acknowledged: usize,
    /// Rejected because too many were pending.
    pub busy: usize,
}

impl Add for StormCounts {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        Self {
            offered: self.offered + other.offered,
            acknowledged: self.acknowledged + other.acknowledged,
            busy: self.busy + other.busy,
        }
    }
}

impl Load {
    /// Sends revocations at this total rate for `time`, spread evenly over all nodes, and waits for the last response.
    pub async fn storm(&self, per_second: u32, time: Duration) -> StormCounts {
        let nodes = self.shared.clients.len();
        let gap = Duration::from_secs((BATCH_SIZE * nodes) as u64) / per_second;
        let mut senders = JoinSet::new();
        for node in 0..nodes {
            senders.spawn(send_to_node(Arc::clone(&self.shared), node, gap, time));
        }
        senders
            .join_all()
            .await
            .into_iter()
            .fold(StormCounts::default(), StormCounts::add)
    }
}

/// Sends a batch to one node every `gap`, for `time`. After a delay, the missed batches follow at once.
async fn send_to_node(shared: Arc<LoadState>, node: usize, gap: Duration, time: Duration) -> StormCounts {
    let limit = Arc::new(Semaphore::new(MAX_IN_FLIGHT));
    let mut timer = interval(gap);
    let mut tasks = JoinSet::new();
    let began = Instant::now();
    while began.elapsed() < time {
        timer.tick().await;
        let shared = Arc::clone(&shared);
        let permit = Arc::clone(&limit).acquire_owned().await;
        let batch_index = tasks.len();
        tasks.spawn(async move {
            let counts = send_batch(&shared, node, batch_index).await;
            drop(permit);
            counts
        });
    }
    tasks
        .join_all()
        .await
        .into_iter()
        .fold(StormCounts::default(), StormCounts::add)
}

async fn send_batch(shared: &LoadState, node: usize, batch_index: usize) -> StormCounts {
    let users: Vec<_> = (0..USERS_WITH_TOKENS).map(|_| shared.tokens.user_to_revoke()).collect();
    let mut bodies: Vec<Value> = users.iter().map(|(.., body)| body.clone()).collect();
    // The longest deadline in a batch applies to all its revocations.
    bodies[0]["deadline_seconds"] = CONFIRM_TIMEOUT_SECS.into();
    let issuer = bodies[0]["issuer"].clone();
    bodies.extend(
        (USERS_WITH_TOKENS..BATCH_SIZE)
            .map(|n| json!({"issuer": issuer, "subject": format!("other-{node}-{batch_index}-{n}")})),
    );
    let began = Instant::now();
    let receipts = shared.clients[node]
        .revoke_all(RESPONSE_TIMEOUT, &bodies.iter().collect::<Vec<_>>())
        .await;
    let end = Instant::now();
    // Only the revocations of users with tokens go into the history for the checker.
    for ((_token, scope, _body), &receipt) in users.into_iter().zip(&receipts) {
        let event = EventKind::Revoke { scope, receipt };
        shared.recorder.record_between(began, end, Some(node), event);
    }
    let count = |kinds: &[ReceiptState]| receipts.iter().filter(|receipt| kinds.contains(receipt)).count();
    StormCounts {
        offered: BATCH_SIZE,
        acknowledged: count(&[ReceiptState::Committed, ReceiptState::SingleCopy]),
        busy: count(&[ReceiptState::Busy]),
    }
}
