//! Until a new node has loaded the logs, it takes revocations from gossip, but no invalidations.

use super::*;
use crate::gossip::message::Item;

const STEP: Duration = Duration::from_millis(50);

/// Node 3 has just started, and has not loaded the logs.
fn with_new_node() -> Net {
    let mut net = Net::after_redis(2, 10);
    net.start(3, with_log());
    net.node_mut(3).gossip.await_load();
    net
}

/// Node 1 has pushed and broadcast an invalidation since that start.
fn with_ignored_invalidation() -> (Net, StatementId) {
    let mut net = with_new_node();
    let id = net.invalidate_entry(1, 0);
    let statement = net.node(1).gossip.recent.statement(&id).unwrap().to_vec();
    let item = Item {
        statements: Vec::from([statement]),
    };
    net.input(3, Input::Item(item.encode()));
    net.run(10 * STEP);
    (net, id)
}

#[test]
fn a_revocation_is_confirmed_before_the_load() {
    let mut net = with_new_node();
    let id = net.revoke(1, "alice");
    net.run(10 * STEP);
    assert!(net.node(1).everywhere.contains(&id));
}

#[test]
fn an_invalidation_is_neither_applied_nor_confirmed_before_the_load() {
    let (net, id) = with_ignored_invalidation();
    assert!(!net.node(3).applied.contains(&id));
    assert!(!net.node(1).everywhere.contains(&id));
}

#[test]
fn a_member_with_an_ignored_invalidation_gives_no_evidence() {
    let (net, _) = with_ignored_invalidation();
    assert!(net.node(3).gossip.members().all(|(_, _, evidence)| evidence.is_none()));
}

#[test]
fn the_load_or_its_failure_starts_the_full_syncs_at_once() {
    for input in [Input::LogsLoaded, Input::RedisFailed] {
        let (mut net, id) = with_ignored_invalidation();
        net.input(3, input.clone());
        net.run(Duration::from_millis(5));
        assert!(net.node(3).applied.contains(&id), "{input:?}");
    }
}

#[test]
fn a_load_that_hangs_delays_a_confirmation_by_five_seconds_at_most() {
    let (mut net, id) = with_ignored_invalidation();
    net.run_with_redis(&[1, 2], 5 * SECOND);
    assert!(net.node(1).everywhere.contains(&id));
}

#[test]
fn a_node_that_has_joined_before_its_first_sync_still_ignores_pushes() {
    let (mut net, id) = with_ignored_invalidation();
    net.streams = false;
    net.input(3, Input::LogsLoaded);
    net.run_with_redis(&[1, 2, 3], 2 * SECOND);

    let confirmation = |number| Registered {
        info: member_info(number),
        unchanged_for: Duration::ZERO,
        was_renewed: true,
        knows_me: true,
    };
    net.input(3, Input::Registered(net.now.boot, [1, 2].map(confirmation).into()));
    assert!(net.node(3).gossip.joined());

    net.run_with_redis(&[1, 2, 3], 2 * SECOND);
    assert!(!net.node(3).applied.contains(&id));
}

#[test]
fn a_new_node_confirms_at_once_if_the_members_have_lost_redis() {
    let mut net = Net::after_redis(2, 10);
    net.secs(4);
    net.start(3, with_log());
    net.node_mut(3).gossip.await_load();
    net.run(5 * STEP);

    let id = net.invalidate_entry(1, 0);
    net.run(Duration::from_millis(5));
    assert!(net.node(1).everywhere.contains(&id));
}
