//! Submits orders. An order makes one revocation for each spelling of its IDs: as given, unquoted and percent-decoded.
//! The order gets one receipt for all of them.

use authmesh_proto::statement::{Revocation, StatementBody};
use tokio::time::Instant;
use tracing::Instrument as _;

use super::confirm::Missing;
use super::{Confirmer, DatedReceipt, DraftReceipt, Wait, confirm};
use crate::base::error::RevokeError;
use crate::base::reports::Topic;
use crate::base::telemetry::span;
use crate::cluster::node::{CommitProgress, Node, SubmittedStatement};

const MAX_WARNINGS_PER_MINUTE: u32 = 10;

#[derive(Default)]
pub(super) struct PreparedOrder {
    /// One for each form of the order's IDs. There is at least one.
    pub(super) receipts: Vec<DraftReceipt>,
    /// The entries for the revocation table, including any reminders.
    pub(super) revocations: Vec<Revocation>,
}

/// An order that is in effect on this node, and on its way to the others.
#[derive(Debug)]
pub(super) struct SubmittedOrder {
    pub(super) receipt: DraftReceipt,
    pub(super) statements: Vec<SubmittedStatement>,
}

/// Submits the revocations of all orders in one atomic call of `submit_all`, and writes the audit lines.
pub(super) fn submit(
    node: &Node,
    orders: Vec<PreparedOrder>,
    submit_all: impl FnOnce(Vec<StatementBody>) -> Result<Vec<SubmittedStatement>, RevokeError>,
) -> Result<Vec<SubmittedOrder>, RevokeError> {
    let mut receipts = Vec::with_capacity(orders.len());
    let mut bodies = Vec::new();
    for order in orders {
        receipts.push((order.receipts, order.revocations.len()));
        bodies.extend(order.revocations.into_iter().map(StatementBody::Revocation));
    }

    let mut statements = submit_all(bodies)?.into_iter();
    let submitted = receipts.into_iter().filter_map(|(spelling_receipts, entry_count)| {
        log_order(node, &spelling_receipts);
        let statements = statements.by_ref().take(entry_count).collect();
        let receipt = spelling_receipts.into_iter().next()?;
        Some(SubmittedOrder { receipt, statements })
    });
    Ok(submitted.collect())
}

/// Writes the audit lines of one order, and warns if its ID had several spellings.
fn log_order(node: &Node, spelling_receipts: &[DraftReceipt]) {
    spelling_receipts.iter().for_each(DraftReceipt::log);

    let spellings = spelling_receipts.len();
    // No warning for a signing key, which always has several forms: its thumbprint and its `kid`.
    let has_spellings = spellings > 1 && spelling_receipts.iter().all(|receipt| receipt.scope != "key");
    let reports = &node.reports;
    // `admits` rate-limits the log line.
    if has_spellings && reports.admits(node.monotonic_now(), Topic::RevokedId, "forms", MAX_WARNINGS_PER_MINUTE) {
        tracing::warn!(
            target: "authmesh::revoke", forms = spellings,
            "an ID contains percent-encoding or surrounding characters, so it was also revoked without them"
        );
    }
}

/// Like [`SubmittedOrder::into_receipt`], for orders that share their deadlines.
pub(super) async fn into_receipts(mut orders: Vec<SubmittedOrder>, node: &Node, wait: &Wait) -> Vec<DatedReceipt> {
    let confirm = async {
        let deadline = wait.deadline();
        for order in &mut orders {
            order.wait(deadline, |progress| progress.committed).await;
        }

        let overdue_deadline = wait.overdue_deadline(deadline);
        let mut receipts = Vec::with_capacity(orders.len());
        for mut order in orders {
            let progress = order.wait_for_members(overdue_deadline, deadline).await;
            receipts.push(order.finish(node, progress));
        }
        receipts
    };
    confirm.instrument(span!("authmesh.confirm")).await
}

const fn has_all_responsive_members(progress: &CommitProgress) -> bool {
    progress.everywhere || progress.awaits_only_overdue
}

impl SubmittedOrder {
    /// Waits until every coherent node has applied the order, for as long as `wait` allows.
    pub(super) async fn into_receipt(mut self, node: &Node, wait: &Wait) -> DatedReceipt {
        let confirm = async {
            let deadline = wait.deadline();
            self.wait(deadline, |progress| progress.committed).await;
            self.wait_for_members(wait.overdue_deadline(deadline), deadline).await
        };
        let progress = confirm.instrument(span!("authmesh.confirm")).await;
        self.finish(node, progress)
    }

    fn finish(self, node: &Node, progress: CommitProgress) -> DatedReceipt {
        let (confirmed_by, missing) = self.confirmers(node);
        if !missing.is_none() {
            self.mark_missing_as_overdue(node);
        }
        self.receipt.into_receipt(node, progress, confirmed_by, &missing)
    }

    pub(super) fn mark_missing_as_overdue(&self, node: &Node) {
        for statement in &self.statements {
            node.mark_missing_as_overdue(statement);
        }
    }

    /// Waits for the confirmations of overdue members until `overdue_deadline`, and for all others until `deadline`.
    pub(super) async fn wait_for_members(&mut self, overdue_deadline: Instant, deadline: Instant) -> CommitProgress {
        self.wait(overdue_deadline, |progress| progress.everywhere).await;
        self.wait(deadline, has_all_responsive_members).await
    }

    /// Waits until each revocation `is_done`, or until `deadline`. Returns the progress that all of them have made.
    pub(super) async fn wait(
        &mut self,
        deadline: Instant,
        is_done: impl Fn(&CommitProgress) -> bool,
    ) -> CommitProgress {
        let mut slowest: Option<CommitProgress> = None;
        for statement in &mut self.statements {
            let mut progress = statement.wait(deadline, &is_done).await;
            if let Some(slowest) = slowest {
                progress.awaits_only_overdue = [progress, slowest].iter().all(has_all_responsive_members);
                progress.committed &= slowest.committed;
                progress.distributed &= slowest.distributed;
                progress.everywhere &= slowest.everywhere;
                progress.confirmed &= slowest.confirmed;
                progress.logged = progress.logged.min(slowest.logged);
            }
            slowest = Some(progress);
        }
        slowest.unwrap_or_default()
    }

    /// The members that have confirmed all revocations of the order, and those that lack any.
    pub(super) fn confirmers(&self, node: &Node) -> (Vec<Confirmer>, Missing) {
        let lists = self
            .statements
            .iter()
            .map(|statement| confirm::split_confirmers(node, statement));
        let merged = lists.reduce(|(mut confirmed, missing), (also_confirmed, also_missing)| {
            confirmed.retain(|member| also_confirmed.contains(member));
            (confirmed, missing.union(also_missing))
        });
        merged.unwrap_or((Vec::new(), Missing::NONE))
    }
}
