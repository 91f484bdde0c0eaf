//! Keeps the node's list of problems up to date.

use std::sync::Arc;
use std::time::Duration;

use authmesh_proto::clocks::MAX_CUTOFF_MOVE_SECS;
use authmesh_proto::time::Unix;

use crate::base::problems::{Problem, Review, kinds};
use crate::cluster::node::Coherence;
use crate::verify::verifier::VerifierState;

const REVIEW_PERIOD: Duration = Duration::from_secs(1);

/// Updates the list from the node's state. Returns the list, and the coherence on which it is based.
pub(crate) fn review_problems(shared: &VerifierState) -> (Vec<Problem>, Coherence) {
    let node = &shared.node;
    let mut coherence = Coherence::NeverYet;
    let problems = node
        .problems
        .review(|| node.now(), |review| coherence = find_problems(shared, review));
    (problems, coherence)
}

/// Raises the problems of every part of the node. Returns the coherence on which they are based.
fn find_problems(shared: &VerifierState, review: &mut Review<'_>) -> Coherence {
    let node = &shared.node;
    let coherence = node.find_problems(review);

    for issuer in shared.all_issuers() {
        issuer.find_problems(review);
        find_future_token(
            review,
            &issuer.url,
            issuer.highest_iat(),
            node.issuer_now(&issuer.url).wall,
        );
    }

    for upstream in shared.upstreams.values() {
        upstream.find_problems(review);
        let now = node
            .issuer_now(upstream.issuer())
            .wall
            .max(upstream.source_time().unwrap_or(0));
        find_future_token(review, upstream.issuer(), upstream.provider.highest_iat(), now);
    }
    for rechecker in shared.rechecks.values() {
        rechecker.find_problems(review);
    }

    find_cache_problems(shared, review);
    coherence
}

fn find_cache_problems(shared: &VerifierState, review: &mut Review<'_>) {
    let now = review.now.boot;
    let counters = &shared.node.counters.namespaces;
    let namespaces = counters.stats(now);
    for namespace in namespaces.iter().filter(|namespace| namespace.failing) {
        let cause = "all recent loads have returned an error or timed out";
        review.raise(kinds::CACHE_SOURCE_FAILING, Some(&namespace.name), cause);
    }

    if let Some(name) = counters.recent_refusals.most_refused(now, &namespaces) {
        let cause = "writes got `busy` within the last minute, and most of them were to this namespace";
        review.raise(kinds::CACHE_WRITES_REFUSED, Some(name), cause);
    }
}

fn find_future_token(review: &mut Review<'_>, issuer: &str, highest_iat: Unix, now: Unix) {
    if highest_iat.saturating_sub(now) > MAX_CUTOFF_MOVE_SECS {
        let cause = "the clock was set back, so accepted tokens are dated over 5 min ahead. Sign-outs miss them, and \
            report a failure until then. If the clock is right now, let the issuer remove their signing key or revoke \
            them, and restart this node";
        review.raise(kinds::CLOCK_WRONG, Some(issuer), cause);
    }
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
