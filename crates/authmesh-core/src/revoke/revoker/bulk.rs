//! Bulk revocation. It works in small atomic portions, throttled so that single revocations are not starved.

use std::collections::{BTreeMap, VecDeque};
use std::future::IntoFuture;
use std::time::Duration;

use serde::Serialize;
use tokio::time::{Instant, sleep, sleep_until};

use super::combined::NewClaims;
use super::confirm::{Missing, OVERDUE_WAIT};
use super::submission::{self, SubmittedOrder};
use super::{Confirmer, DatedReceipt, Receipt, RevocationRequest, Revoker};
use crate::base::error::{BatchError, RevokeError};
use crate::base::reports::ChangeReport;
use crate::cluster::node::{Admission, COMMIT_WAIT, CommitProgress};
use crate::ports::BoxFuture;

/// The target time for committing one portion. A single revocation may be delayed by this long.
const PORTION_TIME: Duration = Duration::from_millis(200);
/// Caps the pause after a portion, so that work resumes soon after an outage. A rate limit can cause longer pauses.
const MAX_PAUSE: Duration = Duration::from_secs(1);
const MIN_PORTION: usize = 32;
const FIRST_PORTION: usize = 64;
/// The most orders in a portion. A portion also ends once it has this many statements.
pub(super) const MAX_BATCH_SIZE: usize = 512;
/// A portion waits until the node's queue of uncommitted statements, with the portion added, is at most this long.
/// The queue holds 8,192, so the rest stays free for single revocations.
pub(super) const MAX_UNCOMMITTED: usize = 1024;
/// How long to wait for room in the queue, or for the commit of a portion.
const STALL_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// How many revocations may be waiting for confirmations from members (the other nodes).
const MAX_UNCONFIRMED: usize = 4096;

/// The portion size and the time of the next portion. All bulk callers share it, so that together they use no more
/// capacity than one.
#[derive(Debug)]
pub(super) struct Pace {
    size: usize,
    next_at: Instant,
}

impl Default for Pace {
    fn default() -> Self {
        Self {
            size: FIRST_PORTION,
            next_at: Instant::now(),
        }
    }
}

impl Pace {
    /// Adapts the pace after a portion of `count` orders is committed. `commit_time` runs from its first commit to its
    /// last. The wait for the first commit is latency, which smaller portions would not shorten. The next pause equals
    /// `commit_time`, so that bulk revocations use half of the log's throughput.
    fn adapt(&mut self, count: usize, start: Instant, commit_time: Duration, per_second: Option<u32>) {
        if count >= self.size {
            let nanos = commit_time.as_nanos().max(1);
            let ideal_size = PORTION_TIME.as_nanos().saturating_mul(count as u128) / nanos;
            self.size = usize::try_from(ideal_size)
                .unwrap_or(MAX_BATCH_SIZE)
                .clamp(self.size / 2, self.size * 2)
                .clamp(MIN_PORTION, MAX_BATCH_SIZE);
        }

        let rate_limit_wait = per_second.map(|limit| Duration::from_secs(count as u64) / limit);
        let pause_end = Instant::now() + commit_time.min(MAX_PAUSE);
        self.next_at = pause_end.max(start + rate_limit_wait.unwrap_or_default());
    }

    /// Waits until the next portion is due, and delays the one after it by the time that `count` orders may take.
    pub(super) async fn wait_for_turn(&mut self, count: usize, per_second: u32) {
        sleep_until(self.next_at).await;
        self.next_at = Instant::now() + Duration::from_secs(count as u64) / per_second;
    }
}

/// The progress of a bulk revocation.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
#[non_exhaustive]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
pub struct BulkProgress {
    /// Number of committed revocations, counted from the beginning of the list.
    pub committed: u64,
    /// Number of further revocations that the running nodes have received, but that do not count as committed yet,
    /// because a hash slot of the Redis Cluster is open.
    pub pending: u64,
    /// Number of revocations that every coherent node is known to have applied.
    pub everywhere: u64,
    /// Members that did not confirm every revocation in time, because they are down or cannot reach the other nodes.
    ///
    /// See [`Receipt::missing`](super::Receipt::missing).
    pub missing: Vec<Confirmer>,
}

#[derive(Debug)]
struct PendingOrder {
    order: SubmittedOrder,
    committed_at: Option<Instant>,
}

/// A bulk revocation ([`AuthMesh::revoke_bulk`](crate::AuthMesh::revoke_bulk)). `.await` revokes all targets.
/// [`BulkRevocation::next`] revokes one portion and returns the progress.
///
/// Unlike a [`RevocationBatch`](super::RevocationBatch), this is not atomic: each portion takes effect on its own.
/// Targets are read lazily from the iterator, so memory does not grow with their number. A bulk revocation uses half of
/// the log's throughput, and at most an eighth of the queue of uncommitted statements.
///
/// Cancel safety: the remaining targets are not revoked, and the audit log says that the list was interrupted.
#[must_use = "nothing is revoked until this is awaited"]
#[derive(Debug)]
pub struct BulkRevocation<'a, I> {
    revoker: &'a Revoker,
    orders: I,
    per_second: Option<u32>,
    why: Option<String>,
    by: Option<String>,
    /// The position in the caller's list of the next order to read.
    next_index: usize,
    /// Orders that are not submitted yet, with their indexes.
    portion: VecDeque<(usize, RevocationRequest)>,
    /// Submitted, and not confirmed by all members yet.
    submitted: VecDeque<PendingOrder>,
    /// The members that have missed a confirmation, by `incarnation`, which identifies one run of a node.
    missing: BTreeMap<String, Confirmer>,
    committed: u64,
    /// The number of orders that are committed, or in the log of an open slot.
    distributed: u64,
    /// The number of orders that every coherent node has applied.
    everywhere: u64,
    /// The receipts of the orders that have left `submitted`, if the caller wants them.
    receipts: Option<Vec<DatedReceipt>>,
}

impl<'a, I, T> BulkRevocation<'a, I>
where
    I: Iterator<Item = T>,
    T: Into<RevocationRequest>,
{
    pub(crate) const fn new(revoker: &'a Revoker, orders: I) -> Self {
        Self {
            revoker,
            orders,
            per_second: None,
            why: None,
            by: None,
            next_index: 0,
            portion: VecDeque::new(),
            submitted: VecDeque::new(),
            missing: BTreeMap::new(),
            committed: 0,
            distributed: 0,
            everywhere: 0,
            receipts: None,
        }
    }

    /// The reason for the audit log, for requests that have none. At most 256 bytes.
    pub fn why(mut self, why: impl Into<String>) -> Self {
        self.why = Some(why.into());
        self
    }

    /// The author for the audit log, for requests that have none. At most 256 bytes.
    pub fn by(mut self, by: impl Into<String>) -> Self {
        self.by = Some(by.into());
        self
    }

    /// Limits the revocations per second, to at least 1. Default: limited only by the throughput of the log.
    pub fn rate(mut self, per_second: u32) -> Self {
        self.per_second = Some(per_second.max(1));
        self
    }

    /// Keeps a receipt for each revocation, for [`Self::finish_with_receipts`]. Memory then grows with the list.
    pub fn keep_receipts(mut self) -> Self {
        self.receipts.get_or_insert_default();
        self
    }

    /// Revokes the next portion, and returns the overall progress. Returns `None` if no targets are left.
    ///
    /// Cancel safety: revocations that were made stay in effect and are committed. The next call continues after them.
    ///
    /// # Errors
    /// An error with an index means that this target was rejected, and the next call skips it. After other errors, the
    /// next call retries. [`RevokeError::Busy`] means that the log has accepted no commit for 10 s.
    /// An open hash slot of a Redis Cluster causes that error only after the rest of the list is revoked.
    pub async fn next(&mut self) -> Result<Option<BulkProgress>, BatchError> {
        self.await_commits(|progress| progress.distributed).await?;
        // Read one order ahead, so that the end of the list is reported without a pause.
        if !self.fill_portion(1) {
            self.await_commits(|progress| progress.committed).await?;
            return Ok(None);
        }
        let mut pace = self.revoker.pace.lock().await;
        sleep_until(pace.next_at).await;
        self.fill_portion(self.per_second.map_or(pace.size, |limit| pace.size.min(limit as usize)));
        let start = Instant::now();
        let count = self.submit().await?;
        let committed = self.await_commits(|progress| progress.distributed).await;
        let commit_time = *committed.as_ref().unwrap_or(&STALL_TIMEOUT);
        pace.adapt(count, start, commit_time, self.per_second);
        drop(pace);
        committed?;
        self.collect_confirmations(MAX_UNCONFIRMED).await;
        Ok(Some(self.progress()))
    }

    /// The progress so far.
    #[must_use]
    pub fn progress(&self) -> BulkProgress {
        BulkProgress {
            committed: self.committed,
            pending: self.distributed - self.committed,
            everywhere: self.everywhere,
            missing: self.missing.values().cloned().collect(),
        }
    }

    /// Waits up to 2 s for missing confirmations, and makes no more revocations.
    pub async fn finish(self) -> BulkProgress {
        self.finish_with_receipts().await.0
    }

    /// Like [`Self::finish`]. After [`Self::keep_receipts`], it also returns the receipts of the committed revocations,
    /// in order. Their `confirmed_by` is empty, so that their size does not depend on the size of the cluster.
    pub async fn finish_with_receipts(self) -> (BulkProgress, Vec<Receipt>) {
        let (progress, receipts) = self.finish_with_cutoffs().await;
        (progress, receipts.into_iter().map(|dated| dated.receipt).collect())
    }

    pub(crate) async fn finish_with_cutoffs(mut self) -> (BulkProgress, Vec<DatedReceipt>) {
        self.collect_confirmations(0).await;
        (self.progress(), self.receipts.unwrap_or_default())
    }

    /// Waits for the confirmations of the committed revocations, and takes the receipts that were kept so far.
    pub(crate) async fn take_receipts(&mut self) -> Vec<DatedReceipt> {
        self.collect_confirmations(0).await;
        self.receipts.as_mut().map(std::mem::take).unwrap_or_default()
    }

    /// Fills the portion up to `count` orders. Returns `false` if the portion is empty.
    fn fill_portion(&mut self, count: usize) -> bool {
        while self.portion.len() < count
            && let Some(order) = self.orders.next()
        {
            let mut order = order.into();
            order.why = order.why.or_else(|| self.why.clone());
            order.by = order.by.or_else(|| self.by.clone());
            self.portion.push_back((self.next_index, order));
            self.next_index += 1;
        }
        !self.portion.is_empty()
    }

    /// Submits the portion atomically, and returns the number of orders. An order makes one statement for each spelling
    /// of its target's ID. If there are too many statements, the last orders wait for the next portion.
    async fn submit(&mut self) -> Result<usize, BatchError> {
        let mut orders = Vec::new();
        let mut statements = 0;
        let mut new_claims = NewClaims::default();
        for (position, (index, order)) in self.portion.iter().enumerate() {
            match order.prepare(self.revoker, &mut new_claims).await {
                Ok(order) => {
                    statements += order.revocations.len();
                    orders.push(order);
                }
                Err(error) => {
                    let at_index = Some(*index);
                    self.portion.remove(position);
                    return Err(BatchError { at: at_index, error });
                }
            }
            if statements >= MAX_BATCH_SIZE {
                break;
            }
        }

        let node = self.revoker.node();
        let deadline = Instant::now() + STALL_TIMEOUT;
        while !node.has_room(statements, MAX_UNCOMMITTED) && Instant::now() < deadline {
            sleep(POLL_INTERVAL).await;
        }
        let submitted = submission::submit(node, orders, |bodies| {
            node.submit(bodies, Admission::Within(MAX_UNCOMMITTED))
        })
        .map_err(|error| BatchError { at: None, error })?;

        let count = submitted.len();
        self.portion.drain(..count);
        let pending = submitted.into_iter().map(|order| PendingOrder {
            order,
            committed_at: None,
        });
        self.submitted.extend(pending);
        Ok(count)
    }

    /// Waits until all submitted revocations pass `is_done`. Returns the time between the first and the last commit.
    async fn await_commits(&mut self, is_done: fn(&CommitProgress) -> bool) -> Result<Duration, BatchError> {
        let deadline = Instant::now() + STALL_TIMEOUT;
        let mut first_commit = None;
        let uncounted = self
            .submitted
            .iter_mut()
            .filter(|pending| pending.committed_at.is_none());
        for (number, pending) in (self.committed + 1..).zip(uncounted) {
            let progress = pending.order.wait(deadline, is_done).await;
            if !is_done(&progress) {
                let error = if self.revoker.node().is_shutting_down() {
                    RevokeError::ShutDown
                } else {
                    RevokeError::Busy
                };
                return Err(BatchError { at: None, error });
            }

            let now = Instant::now();
            if number > self.distributed {
                first_commit.get_or_insert(now);
                self.distributed = number;
            }
            // Callers resume after the committed revocations, so the count stops at the first gap.
            if progress.committed && number == self.committed + 1 {
                pending.committed_at = Some(now);
                self.committed = number;
            }
        }
        Ok(first_commit.map_or(Duration::ZERO, |first_commit| first_commit.elapsed()))
    }

    /// Counts and removes the orders that all members have confirmed, or whose deadline has passed. Waits as long as
    /// more than `max_pending` orders remain.
    async fn collect_confirmations(&mut self, max_pending: usize) {
        loop {
            let should_wait = self.submitted.len() > max_pending;
            let Some(PendingOrder {
                order,
                committed_at: Some(committed_at),
            }) = self.submitted.front_mut()
            else {
                return;
            };

            // Members get as long to confirm as for a single revocation.
            let (short_end, full_end) = (*committed_at + OVERDUE_WAIT, *committed_at + COMMIT_WAIT);
            let deadline = if should_wait { full_end } else { Instant::now() };
            let progress = order.wait_for_members(short_end.min(deadline), deadline).await;
            let end = if progress.awaits_only_overdue {
                short_end
            } else {
                full_end
            };
            if !should_wait && !progress.everywhere && Instant::now() < end {
                return;
            }

            let node = self.revoker.node();
            let (_confirmed, missing) = if progress.everywhere {
                (Vec::new(), Missing::NONE)
            } else {
                order.mark_missing_as_overdue(node);
                order.confirmers(node)
            };
            self.everywhere += u64::from(missing.is_none());
            for member in missing.to_list(node) {
                self.missing.insert(member.incarnation.clone(), member);
            }
            if let (Some(pending), Some(receipts)) = (self.submitted.pop_front(), &mut self.receipts) {
                receipts.push(pending.order.receipt.into_receipt(node, progress, Vec::new(), &missing));
            }
        }
    }
}

impl<'a, I, T> IntoFuture for BulkRevocation<'a, I>
where
    I: Iterator<Item = T> + Send + 'a,
    T: Into<RevocationRequest> + 'a,
{
    type Output = Result<BulkProgress, BatchError>;
    type IntoFuture = BoxFuture<'a, Self::Output>;

    fn into_future(mut self) -> Self::IntoFuture {
        Box::pin(async move {
            let report = ChangeReport::begin("bulk revocation", [None]);
            let mut step = self.next().await;
            while matches!(step, Ok(Some(_))) {
                step = self.next().await;
            }
            report.dismiss();

            step?;
            Ok(self.finish().await)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn portions_and_pauses_follow_what_the_log_can_commit() {
        let mut pace = Pace::default();
        let mut after = |busy: u64, per_second| {
            let now = Instant::now();
            let count = pace.size;
            pace.adapt(count, now, Duration::from_millis(busy), per_second);
            (pace.size, (pace.next_at - now).as_millis())
        };
        assert_eq!(after(0, None), (128, 0), "latency alone does not count");
        assert_eq!(after(160, None), (160, 160), "800 a second");
        assert_eq!(after(200, None), (160, 200));
        assert_eq!(after(10_000, None), (80, 1000), "the log takes no commits");
        assert_eq!(after(100, Some(10)), (160, 8000), "80 at 10 a second");
        for _ in 0..9 {
            after(0, None);
        }
        assert_eq!(after(1, None).0, MAX_BATCH_SIZE);
    }
}
