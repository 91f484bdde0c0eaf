//! Nodes stay coherent however many runs have ended, although each node remembers a different subset of them.

use core::time::Duration;
use std::vec::Vec;

use super::net::{Net, config, member_info};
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

/// Without Redis, so many nodes are coherent only if they relay evidence to each other, whatever their versions.
#[test]
fn old_and_new_versions_form_one_cluster() {
    let mut net = Net::new();
    net.starts_old = true;
    (1..=NODES).for_each(|number| net.start(number, config()));
    net.secs(3);
    end(&mut net, 0..20);
    stay_coherent(&mut net, 5);
    net.starts_old = false;
    for former in 1..=NODES {
        net.leave(former);
        net.nodes.remove(&former);
        for other in net.nodes.keys().copied().collect::<Vec<_>>() {
            net.input(other, Input::Gone(member_info(former).origin));
        }
        net.start(NODES + former, config());
        net.secs(2);
        stay_coherent(&mut net, 2);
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
