//! Decides until when the node is coherent, and publishes that to the request threads.

mod losses;

use super::shared::{Invalidation, ServingState, SharedState};
use crate::time::{Moment, Now};

use losses::DeferredInvalidations;
pub(super) use losses::LossResponse;

/// What the node can prove about its revocations.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Proof {
    /// The node may still lack revocations that existed at its start.
    None,
    /// There are no other nodes.
    Alone,
    /// The node has no gossip, and its reads of the logs give a lease until then.
    Redis(Moment),
    /// Gossip has combined the old lease, the logs and the members' responses into a lease until then.
    Gossip(Moment),
}

#[derive(Debug, Clone, Default)]
pub(super) struct Lease {
    /// As last published.
    state: ServingState,
    has_left: bool,
    deferred: DeferredInvalidations,
}

impl Lease {
    pub(super) const fn serving_state(&self) -> ServingState {
        self.state
    }

    pub(super) const fn end(&self) -> Moment {
        self.state.coherent_until
    }

    /// From now on, the logs do not renew the lease.
    pub(super) const fn leave(&mut self) {
        self.has_left = true;
    }

    pub(super) fn give_up(&mut self, now: Now) {
        self.state.coherent_until = self.end().min(now.boot);
    }

    /// The end of the lease that a proof gives.
    pub(super) fn renew(&mut self, proof: Proof) -> Moment {
        let old_end = self.end();
        let proven_end = match proof {
            Proof::None => Moment::ORIGIN,
            Proof::Alone => Moment::NEVER,
            Proof::Redis(_) if self.has_left => old_end,
            // Earlier proofs stay valid.
            Proof::Redis(end) => old_end.max(end),
            Proof::Gossip(end) => end,
        };
        // An undecided loss keeps the lease from growing, but never shortens it.
        self.deferred.limit_lease(proven_end).max(old_end.min(proven_end))
    }

    pub(super) fn publish(&mut self, state: ServingState, shared: &impl SharedState) {
        self.state = state;
        shared.publish(state);
    }

    /// Postpones an invalidation that is needed only if a statement was lost, and stops renewing the lease meanwhile.
    /// `last_proof` is the time at which the logs were last proven current.
    pub(super) fn defer(&mut self, now: Now, invalidation: Invalidation, last_proof: Option<Moment>) {
        self.deferred.push(now.boot, invalidation, last_proof);
    }

    /// When to call [`Lease::resolve_deferred`] at the latest.
    pub(super) fn poll_timeout(&self) -> Moment {
        self.deferred.poll_timeout()
    }

    /// Cancels or executes the deferred invalidations that are decided. `have_all_responded` gets the time of a
    /// deferral and its `last_proof`.
    pub(super) fn resolve_deferred(
        &mut self,
        now: Now,
        have_all_responded: impl Fn(Moment, Option<Moment>) -> bool,
        shared: &impl SharedState,
    ) {
        self.deferred.resolve(now.boot, have_all_responded, shared);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::gossip::Loss;
    use crate::node::tests::fixtures::*;

    const LOST: Invalidation = Invalidation::LostChannel(CHANNEL);

    fn renew(lease: &mut Lease, proof: Proof) -> Moment {
        let state = ServingState {
            coherent_until: lease.renew(proof),
            ..ServingState::default()
        };
        lease.publish(state, &TestState::new());
        lease.end()
    }

    fn until(secs: u64) -> Lease {
        let mut lease = Lease::default();
        renew(&mut lease, Proof::Redis(at(secs).boot));
        lease
    }

    #[test]
    fn an_older_proof_does_not_shorten_the_lease() {
        assert_eq!(renew(&mut until(3), Proof::Redis(at(2).boot)), at(3).boot);
    }

    #[test]
    fn a_node_that_has_left_keeps_its_lease_but_does_not_renew_it() {
        let mut lease = until(3);
        lease.leave();
        assert_eq!(renew(&mut lease, Proof::Redis(at(4).boot)), at(3).boot);
        lease.give_up(at(1));
        assert_eq!(renew(&mut lease, Proof::Redis(at(4).boot)), at(1).boot);
    }

    #[test]
    fn the_lease_does_not_grow_while_a_loss_is_undecided() {
        let mut lease = until(3);
        lease.defer(at(1), LOST, None);
        assert_eq!(renew(&mut lease, Proof::Gossip(at(4).boot)), at(3).boot);
        lease.resolve_deferred(at(2), |_, _| true, &TestState::new());
        assert_eq!(renew(&mut lease, Proof::Gossip(at(4).boot)), at(4).boot);
    }

    #[test]
    fn a_loss_invalidates_only_if_a_member_has_not_responded_in_time() {
        for (secs, have_all_responded, invalidations) in [(1, false, &[][..]), (2, false, &[LOST]), (2, true, &[])] {
            let (mut lease, shared) = (until(3), TestState::new());
            lease.defer(at(0), LOST, None);
            lease.resolve_deferred(at(secs), |_, _| have_all_responded, &shared);
            assert_eq!(
                *shared.invalidations.borrow(),
                invalidations,
                "{secs} s, {have_all_responded}"
            );
        }
    }

    #[test]
    fn only_a_member_can_supply_what_it_has_flushed() {
        let response = |by: crate::ident::Origin, is_in_view| {
            LossResponse::to(
                Loss::Flush {
                    by: by.into(),
                    number: 1,
                },
                ME,
                |_| is_in_view,
                &Rules,
            )
        };
        assert_eq!(response(ME, false), LossResponse::Keep);
        assert_eq!(response(OTHER, true), LossResponse::InvalidateIfMissed);
        assert_eq!(response(OTHER, false), LossResponse::Invalidate);
    }
}
