//! While Redis works, members that crashed before they confirmed a node block it only until their registrations lapse.

use core::time::Duration;
use std::vec::Vec;

use super::net::{Net, member_info, other_run};
use super::with_log;
use crate::gossip::gone::MAX_GONE;
use crate::gossip::{Input, MemberInfo, Registered};
use crate::ident::Origin;

/// A node finds the registration of a member that has crashed.
fn find_crashed(net: &mut Net, node: u8, info: MemberInfo) {
    let record = Registered {
        info,
        unchanged_for: Duration::ZERO,
        was_renewed: false,
        knows_me: false,
    };
    net.input(node, Input::Registered(net.now.boot, Vec::from([record])));
}

fn delays_readiness(net: &Net, node: u8) -> bool {
    net.node(node).gossip.delays_readiness(net.now.boot)
}

#[test]
fn new_nodes_replace_a_cluster_that_has_crashed() {
    let mut net = Net::connected(2, &with_log());
    for crashed in 7..=9 {
        find_crashed(&mut net, 1, member_info(crashed));
    }
    assert!(delays_readiness(&net, 1), "the members may still respond");

    net.redis(&[1, 2], 37);
    assert!(!net.coherent(1) && !net.coherent(2));
    assert!(!delays_readiness(&net, 1), "no other node could take the traffic");

    net.redis(&[1, 2], 5);
    assert!(net.coherent(1) && net.coherent(2));
    assert_eq!(net.node(1).gossip.dropped_stranger(&member_info(7).origin), Some("7"));

    net.secs(60);
    assert!(
        net.coherent(1) && net.coherent(2),
        "these drops do not shorten the gossip lease"
    );
}

#[test]
fn a_joined_node_drops_a_member_that_crashed_while_it_started() {
    let mut net = Net::after_redis(2, 3);
    find_crashed(&mut net, 1, member_info(9));
    net.redis(&[1, 2], 42);

    let revocation = net.revoke(1, "alice");
    net.redis(&[1, 2], 4);
    assert!(net.node(1).everywhere.contains(&revocation));
}

#[test]
fn a_node_joins_while_a_crash_loop_goes_on() {
    let mut net = Net::after_redis(1, 3);
    find_crashed(&mut net, 1, member_info(9));
    net.start(2, with_log());

    for run in 10..55 {
        find_crashed(&mut net, 1, other_run(9, run));
        net.redis(&[1, 2], 1);
    }
    assert!(net.node(2).gossip.vouched(net.now.boot));

    let revocation = net.revoke(2, "alice");
    net.redis(&[1, 2], 1);
    let missing = net.node(2).gossip.confirmations(&revocation).unwrap().missing;
    assert!(
        missing.contains(&other_run(9, 54)),
        "receipts still list the latecomers"
    );
}

#[test]
fn a_node_that_cannot_join_leaves_the_traffic_to_others_for_a_minute() {
    let mut net = Net::after_redis(2, 3);
    net.start(3, with_log());
    net.partition(&[2], &[3]);

    for _ in 0..60 {
        assert!(delays_readiness(&net, 3));
        net.redis(&[1, 2, 3], 1);
    }
    assert!(!net.coherent(3) && !delays_readiness(&net, 3));
}

#[test]
fn a_first_registration_is_not_a_lost_one() {
    let mut net = Net::after_redis(2, 3);
    net.start(3, with_log());
    net.secs(3);
    assert!(net.coherent(3), "it has joined while Redis was down");

    net.partition(&[1, 2], &[3]);
    net.nodes.retain(|number, _| *number == 3);
    net.input(3, Input::Unregistered);
    net.redis(&[3], 42);
    assert!(net.coherent(3));
}

#[test]
fn a_node_remembers_the_members_that_it_dropped_last() {
    let mut net = Net::after_redis(1, 1);
    let mut now = net.now.boot;
    let view = &mut net.node_mut(1).gossip.view;
    let origins: Vec<Origin> = (0..=MAX_GONE as u128)
        .rev()
        .map(|number| Origin(number.to_be_bytes()))
        .collect();

    for &origin in &origins {
        now = now.plus(Duration::from_secs(1));
        view.add_member(
            now,
            &MemberInfo {
                origin,
                ..member_info(9)
            },
            10,
        );
        view.drop_member(now, origin, true);
    }
    assert!(view.dropped.keys().rev().eq(&origins[1..]));
}
