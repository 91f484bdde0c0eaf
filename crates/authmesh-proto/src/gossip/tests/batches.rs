//! While a node polls slowly, it pushes data invalidations in batches.

use super::*;

const MS: Duration = Duration::from_millis(1);

/// Two nodes that poll slowly, and will not poll for most of a second.
fn quiet_pair() -> Net {
    let mut net = Net::after_redis(2, 10);
    net.read_redis(&[1, 2]);
    net.run(10 * MS);
    assert!(net.node(1).gossip.is_polling_slowly());
    (net.polls, net.items) = (0, 0);
    net
}

/// The same, with an invalidation that waits because another one has just been pushed.
fn with_waiting_invalidation() -> (Net, StatementId) {
    let mut net = quiet_pair();
    net.invalidate_data(1, 0);
    let id = net.invalidate_data(1, 1);
    net.run(10 * MS);
    assert!(!has_arrived(&net, id));
    (net, id)
}

fn has_arrived(net: &Net, id: StatementId) -> bool {
    net.node(2).applied.contains(&id)
}

#[test]
fn the_first_invalidation_after_a_pause_is_pushed_at_once() {
    let mut net = quiet_pair();
    let id = net.invalidate_data(1, 0);
    net.run(MS);
    assert!(has_arrived(&net, id));
}

#[test]
fn a_stream_of_invalidations_takes_one_push_in_100_ms() {
    let mut net = quiet_pair();
    for entry in 0..50 {
        net.invalidate_data(1, entry);
        net.run(10 * MS);
    }
    net.run(MS);
    assert_eq!((net.node(2).applied.len(), net.polls, net.items), (50, 6, 0));
}

#[test]
fn waiting_callers_cause_no_further_pushes() {
    let mut net = quiet_pair();
    for entry in 0..50 {
        let id = net.invalidate_data(1, entry);
        net.input(1, Input::Await(id));
        net.run(10 * MS);
        net.input(1, Input::Unawait(id));
    }
    net.run(MS);
    assert_eq!((net.node(2).applied.len(), net.polls), (50, 6));
}

#[test]
fn a_lost_push_is_repeated_while_its_caller_waits() {
    let (mut net, id) = with_waiting_invalidation();
    net.input(1, Input::Await(id));
    net.broadcasts = false;
    net.cut.insert((1, 2));
    net.run(100 * MS);
    net.cut.clear();
    net.run(400 * MS);
    assert!(net.node(1).everywhere.contains(&id));
}

#[test]
fn a_burst_is_pushed_in_several_datagrams_and_not_broadcast() {
    let mut net = quiet_pair();
    for entry in 0..200 {
        net.invalidate_data(1, entry);
    }
    net.run(3 * MS);
    assert_eq!((net.node(2).applied.len(), net.items), (200, 0));
}

#[test]
fn the_rest_of_a_huge_burst_is_broadcast() {
    let mut net = quiet_pair();
    for _ in 0..1000 {
        net.invalidate_data(1, 0);
    }
    net.run(2 * MS);
    assert_eq!(net.polls, 1 + 16);
    net.run(MS);
    assert_eq!(net.node(2).applied.len(), 1000);
}

#[test]
fn a_revocation_does_not_wait_for_a_batch() {
    let (mut net, _) = with_waiting_invalidation();
    let id = net.revoke(1, "alice");
    net.run(2 * MS);
    assert!(net.node(1).everywhere.contains(&id));
}

#[test]
fn a_revocation_behind_a_full_datagram_is_pushed_too() {
    let mut net = quiet_pair();
    for entry in 0..40 {
        net.invalidate_data(1, entry);
    }
    let id = net.revoke(1, "alice");
    net.run(4 * MS);
    assert!(net.node(1).everywhere.contains(&id));
}

#[test]
fn a_waiting_invalidation_is_pushed_when_the_node_speeds_up() {
    let (mut net, id) = with_waiting_invalidation();
    let now = net.now.boot;
    net.node_mut(1).gossip.speed_up(now);
    net.run(MS);
    assert!(has_arrived(&net, id));
}

#[test]
fn a_leaving_node_sends_its_waiting_invalidation() {
    let (mut net, id) = with_waiting_invalidation();
    net.leave(1);
    net.input(1, Input::Unawait(id));
    net.run(MS);
    assert!(has_arrived(&net, id));
}

#[test]
fn a_poll_carries_an_invalidation_whose_push_was_lost() {
    let (mut net, id) = with_waiting_invalidation();
    net.broadcasts = false;
    net.cut.insert((1, 2));
    net.run(200 * MS);
    net.cut.clear();
    net.run_with_redis(&[1, 2], 2 * SECOND);
    assert!(has_arrived(&net, id));
}

/// Node 2 has got an invalidation of node 1 by gossip, and then Redis has proved its logs current three times.
fn after_push(is_in_log: bool) -> Net {
    let mut net = quiet_pair();
    let id = net.invalidate_data(1, 0);
    net.run(10 * MS);
    if is_in_log {
        let statement = Statement::decode(net.node(2).gossip.recent.statement(&id).unwrap()).unwrap();
        net.input(2, Input::Logged(statement));
    }
    net.run_with_redis(&[1, 2], 3 * SECOND);
    net
}

#[test]
fn a_node_stops_batching_when_a_members_log_lacks_its_invalidation() {
    assert!(!after_push(false).node(1).gossip.is_polling_slowly());
}

#[test]
fn a_node_keeps_batching_while_the_members_logs_have_its_invalidations() {
    assert!(after_push(true).node(1).gossip.is_polling_slowly());
}
