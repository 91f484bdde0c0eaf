//! An observer that checks consistency, like Meta's Polaris: does any node still serve outdated data?
//!
//! A round compares a random sample of L1 with the node's revocations, L2 and other members. It also compares the
//! revocations with Redis and other members. Differences are normal while an update propagates, so they only count if
//! they last for `ObserveOptions::settle`. The observer repairs nothing. Its reports identify entries only by keyed
//! hashes.

mod l2;
mod members;
mod report;
mod responder;
mod revocations;
mod round;
mod sample;
mod table;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::sync::atomic::{AtomicU8, AtomicU64, Ordering};
use std::time::Duration;

use tokio::sync::Semaphore;

use crate::cluster::node::Node;
use crate::verify::verifier::VerifierState;

pub use report::{ComparisonCounts, ConsistencyReport, Findings, Inconsistency, InconsistencyDetail, ObserveError};
pub(crate) use responder::ObserverResponder;

/// Settings for one round of consistency checks.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct ObserveOptions {
    /// How many verdicts to sample, and how many entries of your own cached data. At most 1,000. Default: 100.
    pub sample: usize,
    /// How many members to ask. At most 16. Default: 3.
    pub peers: usize,
    /// How many channels to compare with Redis. At most 64. Default: 8.
    pub channels: usize,
    /// How long a difference must last to count. Default and minimum: the coherence lease plus two intervals between
    /// reads of the log. After that time, every coherent node has applied a revocation or an invalidation.
    pub settle: Duration,
}

impl Default for ObserveOptions {
    fn default() -> Self {
        Self {
            sample: 100,
            peers: 3,
            channels: 8,
            settle: Duration::ZERO,
        }
    }
}

impl ObserveOptions {
    /// Sets the size of the sample.
    #[must_use]
    pub fn sample(mut self, sample: usize) -> Self {
        self.sample = sample;
        self
    }

    /// Sets the number of members.
    #[must_use]
    pub fn peers(mut self, members: usize) -> Self {
        self.peers = members;
        self
    }

    /// Sets the number of channels.
    #[must_use]
    pub fn channels(mut self, channels: usize) -> Self {
        self.channels = channels;
        self
    }

    /// Sets how long a difference must last.
    #[must_use]
    pub fn settle(mut self, settle: Duration) -> Self {
        self.settle = settle;
        self
    }

    /// Clamps the settings to their limits. This also raises the default `settle` of zero to the minimum.
    fn bounded(mut self, node: &Node) -> Self {
        // The settings for reading the revocation log.
        let log_reader = node.machine().config().log_reader;
        self.sample = self.sample.min(1000);
        self.peers = self.peers.min(16);
        self.channels = self.channels.min(64);
        let log_check_period = log_reader.watermark_period;
        self.settle = self.settle.max(log_reader.lease + 2 * log_check_period);
        self
    }
}

#[derive(Debug)]
pub(crate) struct Observer {
    shared: Arc<VerifierState>,
    /// Allows one round at a time.
    rounds: Arc<Semaphore>,
    logged: LoggedKinds,
    /// The age of the oldest inconsistency in the last round, in seconds; 0 without one.
    oldest: AtomicU64,
}

impl Observer {
    pub(crate) fn new(shared: &Arc<VerifierState>) -> Arc<Self> {
        Arc::new(Self {
            shared: Arc::clone(shared),
            rounds: Arc::new(Semaphore::new(1)),
            logged: LoggedKinds::default(),
            oldest: AtomicU64::new(0),
        })
    }

    pub(crate) async fn observe(
        self: &Arc<Self>,
        observation: ObserveOptions,
    ) -> Result<ConsistencyReport, ObserveError> {
        let Ok(permit) = Arc::clone(&self.rounds).try_acquire_owned() else {
            return Err(ObserveError::Busy);
        };
        let node = &self.shared.node;
        let observation = observation.bounded(node);
        let shutdown = node.tasks.shutdown.clone();
        let observer = Arc::clone(self);
        let round = node.tasks.spawn(async move {
            let report = tokio::select! {
                biased;
                () = shutdown.cancelled() => Err(ObserveError::ShutDown),
                report = observer.round(observation) => Ok(report),
            };
            drop(permit);
            report
        });
        round.await.unwrap_or(Err(ObserveError::ShutDown))
    }

    /// Runs a round at this interval until the node shuts down. The interval varies by up to 25 % either way, so that
    /// nodes do not synchronize.
    pub(crate) async fn keep_observing(self: Arc<Self>, interval: Duration) {
        let node = &self.shared.node;
        loop {
            let jitter = interval.mul_f64(f64::from(u16::from_le_bytes(node.random())) / f64::from(u16::MAX) / 2.0);
            tokio::select! {
                () = node.tasks.shutdown.cancelled() => return,
                () = tokio::time::sleep(interval.mul_f64(0.75) + jitter) => {}
            }
            // Ignores `Busy`, which means that an operator has started a round.
            let _ = self.observe(ObserveOptions::default()).await;
        }
    }

    pub(crate) fn oldest_seconds(&self) -> u64 {
        self.oldest.load(Ordering::Relaxed)
    }
}

/// One bit for each kind of inconsistency that has been logged.
#[derive(Debug, Default)]
struct LoggedKinds(AtomicU8);

impl LoggedKinds {
    /// Whether this is the first inconsistency of a kind since the node's start.
    fn is_first(&self, kind: Inconsistency) -> bool {
        let bit = 1 << kind as u8;
        self.0.fetch_or(bit, Ordering::Relaxed) & bit == 0
    }
}
