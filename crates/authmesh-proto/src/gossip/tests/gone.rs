//! Nodes stay coherent however many runs have ended, although each node remembers a different subset of them.

use core::time::Duration;
use std::vec::Vec;

use super::net::{Net, config, expecting, member_info};
use crate::gossip::Input;
use crate::ident::Origin;

/// How many gone runs each node remembers here.
const REMEMBERED: usize = 8;
const NODES: u8 = 30;

/// Ends these runs. Each node learns of them in a different order.
fn end(net: &mut Net, starts: core::ops::Range<u8>) {
    for number in net.nodes.keys().copied().collect::<Vec<_>>() {
        for at in 0..starts.len() {
            let start = starts.start + ((at + usize::from(number)) % starts.len()) as u8;
            let mut origin = [200; 16];
            (origin[0], origin[8]) = (start, start.wrapping_mul(91));
            net.input(number, Input::Gone(Origin(origin)));
        }
    }
}

#[test]
fn any_number_of_gone_runs_leaves_all_coherent() {
    let mut net = Net::new();
    net.gone_cap = Some(REMEMBERED);
    (1..=NODES / 2).for_each(|number| net.start(number, config()));
    net.secs(3);
    end(&mut net, 0..20);
    (NODES / 2 + 1..=NODES).for_each(|number| net.start(number, config()));
    net.secs(3);
    end(&mut net, 20..40);
    net.secs(3);
    net.pulls = 0;
    stay_coherent(&mut net, 30);
    assert_eq!(net.pulls, 0, "nothing changes any more");
}

fn stay_coherent(net: &mut Net, secs: u64) {
    for _ in 0..2 * secs {
        net.run(Duration::from_millis(500));
        let all = net.nodes.keys().copied();
        let blind: Vec<u8> = all.filter(|number| !net.coherent(*number)).collect();
        assert!(
            blind.is_empty(),
            "{blind:?} at {:?}, after {} exchanges by stream",
            net.now.boot,
            net.pulls
        );
    }
}

/// Two nodes once had only each other in their views. That must not count when they have only each other again.
#[test]
fn a_member_that_missed_a_leave_message_learns_of_it_from_the_others() {
    let mut net = Net::after_secs(2, 2);
    net.start(3, config());
    net.secs(2);
    let left = member_info(3).origin;
    net.leave(3);
    net.nodes.remove(&3);
    net.input(1, Input::Gone(left));
    net.input(2, Input::Down(left));
    net.secs(2);
    assert_eq!(net.node(2).gossip.members().count(), 1);
    assert!(net.coherent(1));
    assert!(net.coherent(2));
}

/// One node that knows of a gone run.
fn after_a_run_has_ended() -> Net {
    let mut net = Net::connected(1, &expecting(1));
    end(&mut net, 0..1);
    net.secs(1);
    net
}

#[test]
fn a_run_that_ended_before_a_node_joined_delays_none_of_its_receipts() {
    let mut net = after_a_run_has_ended();
    // The member has the new node's features before it gets the node's first poll.
    net.start(2, config());
    let speaks = net.node(2).gossip.config.speaks.clone();
    let new_member = net.node_mut(1).gossip.view.get_mut(&member_info(2).origin);
    new_member.expect("a member").speaks = speaks;
    net.secs(5);

    // Node 2 learns of the next member from the view of node 1, before SWIM reports it.
    let second = net.nodes.remove(&2).expect("a node");
    net.start(3, config());
    net.nodes.insert(2, second);
    net.run(2 * config().period);
    net.input(2, Input::Up(member_info(3)));
    net.input(3, Input::Up(member_info(2)));
    net.secs(1);

    let id = net.revoke(2, "alice");
    net.run(Duration::from_millis(100));
    assert!(net.node(2).everywhere.contains(&id));
}

#[test]
fn fetching_the_gone_runs_delays_the_confirmation_of_a_new_node_by_no_round() {
    let mut net = after_a_run_has_ended();
    net.start(2, config());
    net.run(config().period / 2);
    assert_eq!(net.node(2).gossip.unconfirmed_members().count(), 0);
}
