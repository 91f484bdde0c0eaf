//! A node that is alone without Redis may have been skipped by a cluster that it does not know.

use super::net::{Net, member_info, other_run};
use super::{SECOND, with_log};
use crate::gossip::Input;

/// Node 1 crashes after Redis has failed, and starts again.
fn after_restart_without_redis(nodes: u8) -> Net {
    let mut net = Net::after_redis(nodes, 3);
    net.nodes.remove(&1);
    net.secs(5);
    net.start_as(1, other_run(1, 11), with_log());
    net.secs(5);
    net
}

fn assert_only_redis_ends_blindness(mut net: Net, older: u8) {
    let id = net.revoke(older, "alice");
    net.secs(2);
    assert!(!net.coherent(1) && !net.coherent(2));
    assert!(net.node(1).gossip.needs_redis() && net.node(2).gossip.needs_redis());
    assert!(!net.node(older).everywhere.contains(&id));

    net.run_with_redis(&[1, 2], 3 * SECOND);
    assert!(net.node(older).everywhere.contains(&id));

    net.secs(10);
    assert!(net.coherent(1) && net.coherent(2), "both have joined");
}

#[test]
fn a_new_member_gives_a_lone_node_no_lease_and_no_confirmation() {
    let mut net = Net::after_redis(1, 3);
    net.secs(5);
    net.start(2, with_log());
    net.secs(5);
    assert_only_redis_ends_blindness(net, 1);
}

#[test]
fn a_restarted_member_gives_a_lone_node_no_lease_and_no_confirmation() {
    assert_only_redis_ends_blindness(after_restart_without_redis(2), 2);
}

#[test]
fn a_restarted_member_rejoins_two_nodes_without_redis() {
    let net = after_restart_without_redis(3);
    assert!((1..=3).all(|number| net.coherent(number)));
}

#[test]
fn with_redis_a_member_that_gossip_never_reached_completes_a_receipt() {
    let mut net = Net::after_redis(1, 3);
    net.start(2, with_log());
    net.partition(&[1], &[2]);
    net.run_with_redis(&[1, 2], 5 * SECOND);

    let id = net.revoke(1, "alice");
    net.input(1, Input::Confirmed(member_info(2).origin, [id].into()));
    assert!(net.node(1).everywhere.contains(&id));
}
