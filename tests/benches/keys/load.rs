//! The load on authmesh and on the other crates. Both programs compile this file.

use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};
use tokio::task::JoinSet;

/// A node that verifies tokens, alone or in a cluster.
pub(crate) trait Node: Send + Sync + 'static {
    /// Verifies the token, or returns the reason for its refusal.
    fn verify(&self, token: &str) -> impl Future<Output = Result<(), String>> + Send;
}

/// A load on all nodes.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum Work {
    /// Several callers at each node send one request at the same time.
    Burst {
        /// Callers per node.
        callers: usize,
        /// The token that they send.
        token: String,
    },
    /// One caller at each node sends requests periodically.
    Load {
        /// The tokens that they send, in turns.
        tokens: Vec<String>,
        /// Duration.
        millis: u64,
        /// Time between the start of two calls, unless a call takes longer.
        interval_millis: u64,
        /// Calls that take at least this long count as slow.
        slow: u64,
    },
    /// One caller at each node sends requests until one is accepted.
    UntilAccepted {
        /// The token that they send.
        token: String,
        /// Time limit.
        timeout_millis: u64,
        /// Pause after a refusal.
        interval_millis: u64,
    },
}

/// The results of a load.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Outcome {
    /// Number of calls.
    pub(crate) calls: u64,
    /// Calls that were not accepted.
    pub(crate) rejected: u64,
    /// The reason for one of these refusals.
    pub(crate) rejection_reason: Option<String>,
    /// Calls that took at least `slow`.
    pub(crate) slow: u64,
    /// Duration of the longest call in milliseconds.
    pub(crate) max_millis: f64,
    /// Milliseconds until the first accepted call, by node.
    pub(crate) first: Vec<Option<f64>>,
}

/// Puts a load on all nodes at the same time.
pub(crate) async fn execute<N: Node>(nodes: &[Arc<N>], work: &Work) -> Outcome {
    let mut callers = JoinSet::new();
    let begin = Instant::now();
    for (index, node) in nodes.iter().enumerate() {
        let count = match work {
            Work::Burst { callers, .. } => *callers,
            _ => 1,
        };
        for _ in 0..count {
            let node = Arc::clone(node);
            let work = work.clone();
            callers.spawn(async move { (index, run_caller(&*node, index, &work, begin).await) });
        }
    }
    let mut sum = Outcome {
        first: vec![None; nodes.len()],
        ..Outcome::default()
    };
    while let Some(ended) = callers.join_next().await {
        let Ok((index, part)) = ended else { continue };
        sum.calls += part.calls;
        sum.rejected += part.rejected;
        sum.slow += part.slow;
        sum.max_millis = sum.max_millis.max(part.max_millis);
        sum.rejection_reason = sum.rejection_reason.or(part.rejection_reason);
        if let Some(Some(first)) = part.first.first() {
            let known = sum.first[index].unwrap_or(f64::MAX);
            sum.first[index] = Some(known.min(*first));
        }
    }
    sum
}

async fn run_caller<N: Node>(node: &N, index: usize, work: &Work, begin: Instant) -> Outcome {
    /// Numbers all calls, so that concurrent calls use different tokens.
    static CALL: AtomicU64 = AtomicU64::new(0);
    let mut outcome = Outcome::default();
    match work {
        Work::Burst { token, .. } => {
            outcome.call(node, token, None, begin).await;
        }
        Work::Load {
            tokens,
            millis,
            interval_millis,
            slow,
        } => {
            let interval = Duration::from_millis(*interval_millis);
            // Spread the calls over the period. Otherwise, 64 simultaneous calls would only measure the machine.
            tokio::time::sleep(interval.mul_f64(index as f64 / 64.0 % 1.0)).await;
            while begin.elapsed() < Duration::from_millis(*millis) {
                let number = CALL.fetch_add(1, Ordering::Relaxed) as usize;
                let from = Instant::now();
                outcome
                    .call(node, &tokens[number % tokens.len()], Some(*slow), begin)
                    .await;
                tokio::time::sleep(interval.saturating_sub(from.elapsed())).await;
            }
        }
        Work::UntilAccepted {
            token,
            timeout_millis,
            interval_millis,
        } => {
            while !outcome.call(node, token, None, begin).await
                && begin.elapsed() < Duration::from_millis(*timeout_millis)
            {
                tokio::time::sleep(Duration::from_millis(*interval_millis)).await;
            }
        }
    }
    outcome
}

impl Outcome {
    async fn call<N: Node>(&mut self, node: &N, token: &str, slow: Option<u64>, begin: Instant) -> bool {
        let from = Instant::now();
        let result = node.verify(token).await;
        let took = from.elapsed();
        self.calls += 1;
        self.max_millis = self.max_millis.max(took.as_secs_f64() * 1e3);
        self.slow += u64::from(slow.is_some_and(|slow| took >= Duration::from_millis(slow)));
        match result {
            Ok(()) if self.first.is_empty() => self.first.push(Some(begin.elapsed().as_secs_f64() * 1e3)),
            Ok(()) => {}
            Err(rejection_reason) => {
                self.rejected += 1;
                self.rejection_reason = Some(rejection_reason);
                return false;
            }
        }
        true
    }
}
