//! Keeps the node's list of problems up to date.

use std::sync::Arc;
use std::time::Duration;

use crate::base::problems::{Problem, Review};
use crate::cluster::node::Coherence;
use crate::verify::verifier::VerifierState;

const REVIEW_PERIOD: Duration = Duration::from_secs(1);

/// Updates the list from the node's state. Returns the list, and the coherence on which it is based.
pub(crate) fn review_problems(shared: &VerifierState) -> (Vec<Problem>, Coherence) {
    let node = &shared.node;
    let mut coherence = Coherence::NeverYet;
    let find = |review: &mut Review<'_>| {
        coherence = node.find_problems(review);
        for issuer in shared.all_issuers() {
            issuer.find_problems(review);
        }
        for upstream in shared.upstreams.values() {
            upstream.find_problems(review);
        }
        for rechecker in shared.rechecks.values() {
            rechecker.find_problems(review);
        }
    };
    (node.problems.review(|| node.now(), find), coherence)
}

/// Reviews the problems until shutdown, so that they are logged even if no one asks for the node's health.
pub(crate) async fn keep_reviewing_problems(shared: Arc<VerifierState>) {
    let mut coherence_changes = shared.node.validity.wakes.coherence();
    loop {
        tokio::select! {
            () = shared.node.tasks.shutdown.cancelled() => return,
            // The sender lives as long as the node.
            _ = coherence_changes.changed() => {}
            () = tokio::time::sleep(REVIEW_PERIOD) => {}
        }
        review_problems(&shared);
    }
}
