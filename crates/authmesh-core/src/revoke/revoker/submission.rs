//! Submits revocation orders (targets with their options). An order makes one revocation for each form (spelling) of
//! its IDs: as given, unquoted and percent-decoded. The order gets one receipt for all of them.

use authmesh_proto::statement::{Body, Revocation};
use tokio::time::Instant;

use super::{Confirmer, PendingReceipt, confirm};
use crate::base::error::RevokeError;
use crate::base::reports::Topic;
use crate::cluster::node::{Node, Progress, Ticket};

const MAX_WARNINGS_PER_MINUTE: u32 = 10;

#[derive(Default)]
pub(super) struct PreparedOrder {
    /// One for each form of the order's IDs. There is at least one.
    pub(super) receipts: Vec<PendingReceipt>,
    /// The entries for the revocation table: the revocations, and any *reminders*. A reminder makes the nodes repeat a
    /// revocation later, to also cover the tokens that were issued in between.
    pub(super) revocations: Vec<Revocation>,
}

/// Handles that report how far each revocation of one order has been committed and confirmed.
#[derive(Debug)]
pub(super) struct Tickets(Vec<Ticket>);

/// Submits the revocations of all orders in one atomic call of `submit_all`, and writes the audit lines.
pub(super) fn submit(
    node: &Node,
    orders: Vec<PreparedOrder>,
    submit_all: impl FnOnce(Vec<Body>) -> Result<Vec<Ticket>, RevokeError>,
) -> Result<Vec<(PendingReceipt, Tickets)>, RevokeError> {
    let (mut receipts, mut bodies) = (Vec::with_capacity(orders.len()), Vec::new());
    for order in orders {
        receipts.push((order.receipts, order.revocations.len()));
        bodies.extend(order.revocations.into_iter().map(Body::Revocation));
    }
    let mut tickets = submit_all(bodies)?.into_iter();
    let submitted = receipts.into_iter().filter_map(|(form_receipts, entry_count)| {
        form_receipts.iter().for_each(PendingReceipt::log);
        let forms = form_receipts.len();
        // No warning for a signing key, which always has several forms: its thumbprint and its `kid`.
        let has_spellings = forms > 1 && form_receipts.iter().all(|receipt| receipt.scope != "key");
        let reports = &node.reports;
        // `admits` rate-limits the log line.
        if has_spellings && reports.admits(node.monotonic_now(), Topic::RevokedId, "forms", MAX_WARNINGS_PER_MINUTE) {
            tracing::warn!(
                target: "authmesh::revoke", forms,
                "an ID contains percent-encoding or surrounding characters, so it was also revoked without them"
            );
        }
        let tickets = Tickets(tickets.by_ref().take(entry_count).collect());
        Some((form_receipts.into_iter().next()?, tickets))
    });
    Ok(submitted.collect())
}

impl Tickets {
    /// Waits until each revocation `is_done`, or until `deadline`. Returns the progress that all of them have made.
    pub(super) async fn wait(&mut self, deadline: Instant, is_done: impl Fn(&Progress) -> bool) -> Progress {
        let mut slowest: Option<Progress> = None;
        for ticket in &mut self.0 {
            let mut progress = ticket.wait(deadline, &is_done).await;
            if let Some(slowest) = slowest {
                progress.committed &= slowest.committed;
                // `whole`: every coherent node has applied it. `logged`: how many Redis replicas have confirmed it.
                progress.whole &= slowest.whole;
                progress.confirmed &= slowest.confirmed;
                progress.logged = progress.logged.min(slowest.logged);
            }
            slowest = Some(progress);
        }
        slowest.unwrap_or_default()
    }

    /// The members that have and have not confirmed the order, based on its revocation with the fewest confirmations.
    pub(super) fn confirmers(&self, node: &Node) -> (Vec<Confirmer>, Vec<Confirmer>) {
        let lists = self.0.iter().map(|ticket| confirm::split_confirmers(node, ticket));
        lists.max_by_key(|(_, missing)| missing.len()).unwrap_or_default()
    }
}

impl From<Ticket> for Tickets {
    fn from(ticket: Ticket) -> Self {
        Self(vec![ticket])
    }
}
