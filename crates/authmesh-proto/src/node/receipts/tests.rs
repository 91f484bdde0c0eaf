use alloc::vec;

use super::*;
use crate::node::tests::fixtures::*;
use crate::notice::Notice;

/// A cluster whose only other member is [`OTHER`].
#[derive(Clone, Copy)]
struct Pair {
    secs: u64,
    has_gossip: bool,
    is_vouched: bool,
    is_other_a_member: bool,
    epoch: Epoch,
    proven_at_secs: u64,
}

const BY_REDIS: Pair = Pair {
    secs: 0,
    has_gossip: false,
    is_vouched: true,
    is_other_a_member: true,
    epoch: EPOCH,
    proven_at_secs: 0,
};
const BY_GOSSIP: Pair = Pair {
    has_gossip: true,
    ..BY_REDIS
};

impl Cluster for Pair {
    fn now(&self) -> Moment {
        at(self.secs).boot
    }
    fn has_gossip(&self) -> bool {
        self.has_gossip
    }
    fn has_gossip_members(&self) -> bool {
        self.has_gossip
    }
    fn is_vouched(&self) -> bool {
        self.is_vouched
    }
    fn missing_by_gossip(&self, _id: &StatementId) -> impl Iterator<Item = Origin> {
        [OTHER].into_iter()
    }
    fn registered(&self) -> impl Iterator<Item = Origin> {
        [ME, OTHER].into_iter()
    }
    fn required_confirmers(&self) -> Option<Vec<Origin>> {
        Some(vec![OTHER])
    }
    fn has_left(&self, _member: &Origin) -> bool {
        false
    }
    fn has_member(&self, _member: &Origin) -> bool {
        self.is_other_a_member
    }
    fn epoch_of(&self, _channel: ChannelId) -> Option<Epoch> {
        Some(self.epoch)
    }
    fn proven_at(&self, _channel: ChannelId) -> Option<Moment> {
        Some(at(self.proven_at_secs).boot)
    }
}

fn receipts() -> Receipts {
    Receipts::new(&NodeConfig::default(), ME, &Rules)
}

fn revoke(receipts: &mut Receipts) -> StatementId {
    receipts.track(
        &StatementBody::Revocation(revocation(1, NOON + HOUR)),
        StatementClass::Revocation,
    )
}

/// Receipts with a revocation that is in the log.
fn logged(cluster: Pair) -> (Receipts, StatementId) {
    let mut receipts = receipts();
    let id = revoke(&mut receipts);
    sent(|outbox| receipts.on_logged(id, 0, &cluster, outbox));
    (receipts, id)
}

fn read_members(receipts: &mut Receipts, cluster: Pair) -> Sent {
    assert!(receipts.needs_members());
    receipts.on_members_requested();
    sent(|outbox| receipts.on_members_read(true, &cluster, outbox))
}

fn progress(receipts: &Receipts, id: StatementId) -> CommitProgress {
    receipts.progress(&id).unwrap()
}

#[test]
fn a_logged_invalidation_is_committed_and_forgotten() {
    let mut receipts = receipts();
    let id = receipts.track(&StatementBody::KeyInvalidation(ENTRY), StatementClass::DataInvalidation);
    assert_eq!(receipts.counts().total_queued(), 1);

    let actions = sent(|outbox| receipts.on_logged(id, 1, &BY_REDIS, outbox)).actions;
    assert!(matches!(actions[..], [Action::Progress(_, progress), Action::Ended(_)] if progress.committed));
    assert_eq!((receipts.counts().total_queued(), receipts.progress(&id)), (0, None));
}

#[test]
fn a_logged_statement_is_committed_only_once_all_members_know_the_node() {
    let (mut receipts, id) = logged(Pair {
        is_vouched: false,
        ..BY_GOSSIP
    });
    assert!(!progress(&receipts, id).committed);
    sent(|outbox| receipts.update(&BY_GOSSIP, outbox));
    assert!(progress(&receipts, id).committed);
}

#[test]
fn a_statement_that_all_members_have_is_committed_without_the_log() {
    let mut receipts = receipts();
    let id = revoke(&mut receipts);
    sent(|outbox| receipts.on_confirmed(id, true, &BY_GOSSIP, outbox));
    assert!(progress(&receipts, id).committed);
}

#[test]
fn a_revocation_is_everywhere_once_the_members_of_a_later_read_have_confirmed_it() {
    let (mut receipts, id) = logged(BY_REDIS);
    sent(|outbox| receipts.on_notice(OTHER, vec![id], &BY_REDIS, outbox));
    assert!(!progress(&receipts, id).everywhere);
    read_members(&mut receipts, BY_REDIS);
    assert!(progress(&receipts, id).everywhere);
}

#[test]
fn no_receipt_waits_for_a_member_that_has_ended_its_lease() {
    let (mut receipts, id) = logged(BY_REDIS);
    read_members(&mut receipts, BY_REDIS);
    assert!(!progress(&receipts, id).everywhere);
    sent(|outbox| receipts.on_lease_ended(OTHER, &BY_REDIS, outbox));
    assert!(progress(&receipts, id).everywhere);
}

#[test]
fn with_gossip_a_notice_counts_after_the_next_read_of_the_members() {
    let (mut receipts, id) = logged(BY_GOSSIP);
    assert_eq!(
        sent(|outbox| receipts.on_notice(OTHER, vec![id], &BY_GOSSIP, outbox)).to_gossip,
        []
    );
    assert_eq!(
        read_members(&mut receipts, BY_GOSSIP).to_gossip,
        [gossip::Input::Confirmed(OTHER, vec![id])]
    );
}

#[test]
fn a_revocation_is_everywhere_once_a_read_after_a_lease_finds_its_epoch() {
    for (proven_at_secs, epoch, is_everywhere) in [(3, EPOCH, false), (4, EPOCH, true), (4, Epoch([9; 16]), false)] {
        let (mut receipts, id) = logged(BY_GOSSIP);
        let later = Pair {
            secs: 5,
            proven_at_secs,
            epoch,
            ..BY_GOSSIP
        };
        sent(|outbox| receipts.update(&later, outbox));
        assert_eq!(
            progress(&receipts, id).everywhere,
            is_everywhere,
            "{proven_at_secs} s, {epoch:?}"
        );
    }
}

#[test]
fn a_missing_member_is_overdue_until_it_is_heard_or_gone() {
    let overdue = || {
        let (mut receipts, id) = logged(BY_REDIS);
        sent(|outbox| receipts.mark_missing_as_overdue(&id, &BY_REDIS, outbox));
        sent(|outbox| receipts.on_members_changed(&BY_REDIS, outbox));
        assert!(progress(&receipts, id).awaits_only_overdue);
        (receipts, id)
    };

    let (mut heard, id) = overdue();
    sent(|outbox| heard.on_heard(&OTHER, &BY_REDIS, outbox));
    assert!(!progress(&heard, id).awaits_only_overdue);

    let (mut gone, _) = overdue();
    sent(|outbox| {
        gone.on_members_changed(
            &Pair {
                is_other_a_member: false,
                ..BY_REDIS
            },
            outbox,
        )
    });
    assert!(gone.overdue.is_empty());
}

#[test]
fn a_statement_is_forgotten_when_its_caller_stops_waiting() {
    let (mut receipts, id) = logged(BY_REDIS);
    sent(|outbox| receipts.on_unawaited(id, false, outbox));
    assert_eq!(receipts.progress(&id), None);
}

#[test]
fn a_batch_may_fill_only_half_of_the_queue() {
    let counts = StatementCounts::new(ME, 10);
    assert_eq!((counts.fits(9, 1), counts.fits(10, 1)), (true, false));
    assert_eq!((counts.fits(3, 2), counts.fits(4, 2)), (true, false));
}

#[test]
fn notices_are_batched_for_longer_in_a_larger_cluster() {
    let mut receipts = receipts();
    let mut confirm = |counter, secs| {
        receipts.queue_notice(&StatementId {
            origin: OTHER,
            channel: CHANNEL,
            counter,
        });
        sent(|outbox| receipts.send_notices(elapsed(secs), || 8000, outbox)).actions
    };
    assert_eq!(confirm(1, 0), [Action::Notify(OTHER, Notice::Applied(vec![(0, 1)]))]);
    assert_eq!(confirm(2, 1), []);
    assert_eq!(
        confirm(3, 2),
        [Action::Notify(OTHER, Notice::Applied(vec![(0, 2), (0, 3)]))]
    );
}
