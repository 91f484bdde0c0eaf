//! Histories that the simulation has found in the gossip machine. Each test fails without the rule that it names.

use core::time::Duration;

use super::net::{Net, expecting, member_info, other_run};
use super::{GossipConfig, Input, MemberInfo, Moment, SECOND, with_log};
use crate::gossip::{Event, Registered};
use crate::ident::Origin;

fn registered(member_info: MemberInfo, unchanged_for: Duration, was_renewed: bool) -> Registered {
    Registered {
        info: member_info,
        unchanged_for,
        was_renewed,
        knows_me: false,
    }
}

fn announce_and_list(net: &mut Net, number: u8, list: std::vec::Vec<Registered>) {
    let at = net.now.boot;
    net.input(number, Input::RegistrationWritten(at));
    net.input(number, Input::Registered(at, list));
}

#[test]
fn an_unchanged_record_does_not_restore_a_dropped_member() {
    let mut net = Net::new();
    let config = GossipConfig { seed: 1, ..with_log() };
    for number in [1, 2] {
        net.start(number, config.clone());
    }
    net.run_with_redis(&[1, 2], 2 * SECOND);
    assert!(net.coherent(1));
    assert!(net.coherent(2));
    // A member that died has left their views, but its registration still exists.
    net.start(3, config);
    net.prove(3, net.now.boot);
    let dead = registered(member_info(9), Duration::from_millis(100), false);
    announce_and_list(&mut net, 3, std::vec![dead.clone()]);
    net.run_with_redis(&[1, 2], 2 * SECOND);
    let origins = |net: &Net| -> std::vec::Vec<Origin> {
        let members = net.node(3).gossip.members();
        members.map(|(member_info, ..)| member_info.origin).collect()
    };
    assert!(
        !origins(&net).contains(&member_info(9).origin),
        "the others have dropped it"
    );
    announce_and_list(&mut net, 3, std::vec![dead]);
    assert!(!origins(&net).contains(&member_info(9).origin));
    let moves = registered(member_info(9), Duration::from_millis(100), true);
    announce_and_list(&mut net, 3, std::vec![moves]);
    assert!(
        origins(&net).contains(&member_info(9).origin),
        "a member whose record changes is running"
    );
}

#[test]
fn a_restarted_node_does_not_wait_for_its_former_run() {
    let mut net = Net::new();
    net.start(1, with_log());
    let record = registered(other_run(1, 77), Duration::from_millis(100), false);
    let at = net.now.boot;
    announce_and_list(&mut net, 1, std::vec![record]);
    net.input(1, Input::Proven(at));
    assert!(net.node(1).gossip.joined());
    assert_eq!(net.node(1).gossip.members().count(), 0);
    assert!(net.node(1).gossip.coherent_until(at, at.plus(Duration::from_secs(3))) > Moment::ORIGIN);
}

#[test]
fn a_new_node_joins_only_with_all_confirmed_statements() {
    let mut net = Net::after_redis(2, 5);
    // The whole view has confirmed these statements, but the log does not have them.
    let ids: std::vec::Vec<_> = (0..100).map(|first| net.invalidate_entry(1, first)).collect();
    let id = ids[50];
    net.secs(2);
    assert!(net.node(1).everywhere.contains(&id));
    net.node_mut(1).gossip.awaited.clear();
    // So many statements do not fit the small responses, so they must all come by stream.
    net.start(3, with_log());
    net.streams = false;
    net.run_with_redis(&[1, 2, 3], 5 * SECOND);
    assert!(!net.node(3).applied.contains(&id));
    assert!(
        !net.coherent(3),
        "Redis alone would admit it without what the others have confirmed"
    );
    net.streams = true;
    net.run_with_redis(&[1, 2, 3], 5 * SECOND);
    assert!(net.coherent(3));
    assert!(net.node(3).applied.contains(&id));
}

#[test]
fn only_members_that_know_a_node_confirm_its_statements() {
    let mut net = Net::after_secs(3, 2);
    for number in [2, 3] {
        net.input(number, Input::Gone(member_info(1).origin));
    }
    let id = net.revoke(1, "alice");
    net.run(Duration::from_millis(20));
    assert!(net.has(2, "alice"), "the others apply it nevertheless");
    assert!(net.has(3, "alice"), "the others apply it nevertheless");
    assert!(!net.node(1).everywhere.contains(&id));
}

#[test]
fn members_known_to_others_must_confirm_too() {
    let mut net = Net::after_secs(2, 2);
    net.input(2, Input::Up(member_info(9)));
    let id = net.revoke(1, "alice");
    net.secs(2);
    assert!(net.has(2, "alice"));
    assert!(
        !net.node(1).everywhere.contains(&id),
        "node 9 is a member, and has not heard of it"
    );
    net.input(1, Input::Gone(member_info(9).origin));
    net.secs(2);
    assert!(net.node(1).everywhere.contains(&id));
}

#[test]
fn an_old_redis_proof_ends_confirmations() {
    let config = GossipConfig {
        redis_limit: Duration::from_secs(20),
        ..with_log()
    };
    let mut net = Net::connected(2, &config);
    net.run_with_redis(&[1, 2], 3 * SECOND);
    let id = net.revoke(1, "alice");
    net.secs(1);
    assert!(net.node(1).everywhere.contains(&id));
    net.secs(30);
    let id = net.revoke(1, "bob");
    net.secs(2);
    assert!(net.has(2, "bob"));
    assert!(
        !net.node(1).everywhere.contains(&id),
        "others may have dropped both nodes"
    );
}

#[test]
fn nodes_join_a_large_cluster_within_seconds() {
    let mut net = Net::connected(40, &expecting(40));
    net.run(Duration::from_millis(1500));
    assert!((1..=40).all(|number| net.coherent(number)));
}

#[test]
fn joining_needs_fewer_nodes_than_bootstrap() {
    let mut net = Net::connected(3, &expecting(3));
    net.secs(2);
    for number in [2, 3] {
        net.nodes.remove(&number);
        net.input(1, Input::Gone(member_info(number).origin));
    }
    net.start_as(2, other_run(2, 99), expecting(3));
    net.secs(3);
    assert!(net.coherent(1));
    assert!(net.coherent(2));
}

/// A member that polls while SWIM does not reach it is known only by its origin.
#[test]
fn a_request_without_a_name_keeps_the_members_name() {
    let mut net = Net::after_secs(3, 3);
    for number in [1, 2] {
        let from = MemberInfo {
            name: Default::default(),
            ..member_info(3)
        };
        net.request_view(number, from);
        let names = net
            .node(number)
            .gossip
            .members()
            .map(|(member_info, ..)| member_info.name);
        assert!(
            names.into_iter().all(|name| !name.is_empty()),
            "node {number} still knows its name"
        );
    }
    super::dies_and_starts_again(&mut net);
    assert!(
        (1..=3).all(|number| net.coherent(number)),
        "the new run takes the place of the old one"
    );
}

/// An operator removes a node through a member that ends before the others hear of it. Only the removed node knows.
#[test]
fn a_removed_node_tells_the_others() {
    let mut net = Net::after_secs(3, 3);
    net.partition(&[2], &[1, 3]);
    net.input(1, Input::Gone(member_info(3).origin));
    net.secs(1);
    assert!(net.node(3).gossip.forgotten());
    net.nodes.remove(&1);
    net.input(2, Input::Gone(member_info(1).origin));
    net.heal();
    net.secs(1);
    assert!(
        net.node(2).events.contains(&Event::Left(member_info(3).origin)),
        "node 2 reports that node 3 was removed"
    );
    net.nodes.remove(&3);
    net.secs(5);
    assert!(net.coherent(2), "it does not wait for members that have left");
}

/// The memory of a virtual machine is restored as it was before the node's last revocation.
#[test]
fn an_old_copy_of_a_node_leaves_the_cluster() {
    let mut net = Net::after_secs(3, 3);
    let copy = net.node(1).gossip.clone();
    net.revoke(1, "alice");
    net.secs(1);
    net.node_mut(1).gossip = copy;
    net.secs(1);
    let outdated = |event: &Event| matches!(event, Event::Outdated(_));
    assert!(net.node(1).events.iter().any(outdated));
    assert!(net.node(1).gossip.forgotten());
    assert!(!net.coherent(1));
    net.secs(5);
    assert!(net.coherent(2), "they know that it is gone");
    assert!(net.coherent(3), "they know that it is gone");
}
