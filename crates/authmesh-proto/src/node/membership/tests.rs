use alloc::string::String;
use alloc::vec;

use super::*;
use crate::member::MemberRecord;
use crate::node::tests::fixtures::*;

/// Gossip in which [`OTHER`] is the only member.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Other {
    Up,
    /// It has this node's name.
    Silent,
    Removed,
}

impl Liveness for Other {
    fn is_up(&self, origin: &Origin) -> bool {
        *origin == OTHER && *self == Self::Up
    }

    fn has_removed(&self, origin: &Origin) -> bool {
        *origin == OTHER && *self == Self::Removed
    }

    fn may_remove_registrations(&self) -> bool {
        true
    }

    fn silent_runs(&self, _now: Moment, _name: &str, _silent_for: Duration) -> Vec<Origin> {
        Vec::from_iter((*self == Self::Silent).then_some(OTHER))
    }
}

fn membership() -> Membership {
    let config = NodeConfig {
        unique_name: Some(String::from("node-0")),
        ..NodeConfig::default()
    };
    Membership::new(&config, ME, at(0).boot)
}

fn try_register(membership: &mut Membership, secs: u64) -> bool {
    let sent = sent(|outbox| membership.register_if_due(at(secs), elapsed(secs), false, Vec::new, outbox));
    !sent.calls.is_empty()
}

fn on_written(membership: &mut Membership, secs: u64, existed: bool) -> Sent {
    sent(|outbox| membership.on_written(at(secs), at(secs).boot, existed, true, &Rules, outbox))
}

fn registered_at(secs: u64) -> Membership {
    let mut membership = membership();
    try_register(&mut membership, secs);
    on_written(&mut membership, secs, false);
    membership
}

/// Records that never change.
fn records(origins: &[Origin]) -> Members {
    Members {
        records: origins
            .iter()
            .map(|origin| (*origin, MemberRecord::default()))
            .collect(),
        ..Members::default()
    }
}

fn read(membership: &mut Membership, secs: u64, members: Members, gossip: Option<Other>) -> Sent {
    sent(|outbox| membership.on_read(at(secs), at(secs).boot, members, gossip.as_ref(), &Rules, outbox))
}

fn lease_end(membership: &Membership, proven_at: u64) -> Moment {
    membership.redis_lease_end(&loaded_logs(head(NOON), at(proven_at)), &Rules)
}

#[test]
fn a_node_registers_every_ten_seconds() {
    let mut membership = registered_at(0);
    assert_eq!(
        (try_register(&mut membership, 9), try_register(&mut membership, 10)),
        (false, true)
    );
}

#[test]
fn a_node_that_has_left_does_not_register_again() {
    let mut membership = registered_at(0);
    assert!(try_register(&mut membership, 10) && membership.is_renewing());
    on_written(&mut membership, 10, true);
    assert!(!membership.is_renewing());

    membership.leave();
    membership.register_soon();
    assert!(!try_register(&mut membership, 30));
}

#[test]
fn a_change_or_a_failure_is_written_after_a_second() {
    let mut changed = registered_at(0);
    changed.register_soon();
    assert_eq!(changed.poll_timeout(), elapsed(1));

    let mut failed = registered_at(0);
    failed.on_write_failed(elapsed(2));
    assert_eq!(failed.poll_timeout(), elapsed(3));
}

#[test]
fn only_reads_since_the_registration_give_a_lease() {
    let membership = registered_at(5);
    assert_eq!(lease_end(&membership, 4), Moment::ORIGIN);
    assert_eq!(lease_end(&membership, 5), at(8).boot);
}

#[test]
fn the_lease_ends_before_a_member_can_remove_the_registration() {
    let mut membership = registered_at(0);
    assert_eq!(lease_end(&membership, 29), at(3).boot, "no later read has found it");
    sent(|outbox| membership.on_record_checked(at(29), at(29).boot, true, &Rules, outbox));
    assert_eq!(lease_end(&membership, 29), at(30).boot);
}

#[test]
fn a_lost_registration_gives_no_lease_and_is_written_at_once() {
    let mut membership = registered_at(0);
    let sent = sent(|outbox| membership.on_record_checked(at(1), at(1).boot, false, &Rules, outbox));
    assert_eq!(sent.to_gossip, [gossip::Input::Unregistered]);
    assert_eq!(lease_end(&membership, 1), Moment::ORIGIN);
    assert!(try_register(&mut membership, 1));
}

#[test]
fn after_a_failed_write_gossip_is_warned_only_if_the_record_is_gone() {
    for existed in [false, true] {
        let mut membership = registered_at(0);
        membership.on_write_failed(elapsed(10));
        let to_gossip = on_written(&mut membership, 11, existed).to_gossip;
        assert_eq!(to_gossip.contains(&gossip::Input::Unregistered), !existed);
    }
}

#[test]
fn one_read_of_the_registrations_is_in_flight_at_a_time() {
    let (mut membership, outbox) = (membership(), &mut Outbox::default());
    membership.request_read();
    assert!(membership.read_if_requested(at(0), outbox));
    membership.request_read();
    assert!(!membership.read_if_requested(at(0), outbox));
    membership.on_read_failed();
    assert!(membership.read_if_requested(at(0), outbox));
}

#[test]
fn a_member_may_be_coherent_for_a_lease_after_its_record_has_disappeared() {
    let mut membership = membership();
    read(&mut membership, 0, records(&[OTHER]), None);
    for (secs, may_be_coherent) in [(10, true), (12, true), (13, false)] {
        read(&mut membership, secs, records(&[]), None);
        assert_eq!(
            membership.roster().may_be_coherent(&OTHER),
            may_be_coherent,
            "at {secs} s"
        );
    }
}

#[test]
fn the_members_are_unknown_for_a_lease_after_a_failover() {
    let mut membership = membership();
    let members = Members {
        server: vec![1],
        ..records(&[ME, OTHER])
    };
    read(&mut membership, 0, members, None);
    assert_eq!(membership.roster().required_confirmers(at(2)), None);
    assert_eq!(membership.roster().required_confirmers(at(3)), Some(vec![OTHER]));
}

#[test]
fn a_registration_is_removed_once_it_has_lapsed_unless_the_member_gossips() {
    for (secs, gossip, is_removed) in [
        (38, None, false),
        (39, None, true),
        (39, Some(Other::Up), false),
        (1, Some(Other::Removed), true),
    ] {
        let mut membership = membership();
        read(&mut membership, 0, records(&[ME, OTHER]), gossip);
        let calls = read(&mut membership, secs, records(&[ME, OTHER]), gossip).calls;
        assert_eq!(
            calls,
            Vec::from_iter(is_removed.then_some(Call::Forget(OTHER))),
            "at {secs} s"
        );
    }
}

/// The record's key was removed from the ring, so no node can decrypt the record.
#[test]
fn an_undecryptable_registration_is_removed_once_it_stops_changing() {
    let dead = Origin([2; 16]);
    let live = Origin([3; 16]);
    let mut membership = membership();
    for secs in (0..60).step_by(10) {
        let members = Members {
            sealed: vec![(dead, [0; 8]), (live, [secs as u8; 8])],
            ..Members::default()
        };
        let removals = if secs > 38 {
            vec![Call::Forget(dead)]
        } else {
            Vec::new()
        };
        assert_eq!(
            read(&mut membership, secs, members, None).calls,
            removals,
            "after {secs} s"
        );
    }
}

#[test]
fn an_earlier_run_is_removed_from_redis_and_then_from_gossip_once_a_read_shows_it_silent() {
    let mut membership = membership();
    let remove =
        |membership: &mut Membership| sent(|outbox| membership.remove_old_runs(at(15), &Other::Silent, outbox));
    read(&mut membership, 0, records(&[ME, OTHER]), Some(Other::Silent));
    assert_eq!(remove(&mut membership).calls, []);
    assert!(membership.read_if_requested(at(15), &mut Outbox::default()));

    read(&mut membership, 15, records(&[ME, OTHER]), Some(Other::Silent));
    let removal = remove(&mut membership);
    assert_eq!((removal.calls, removal.to_gossip), (vec![Call::Forget(OTHER)], vec![]));
    let removed = sent(|outbox| membership.on_old_run_removed(at(16), OTHER, true, outbox));
    assert_eq!(removed.to_gossip, [gossip::Input::Forget(OTHER)]);
}
