//! A member that others remove may still be coherent. One that leaves has given up its lease.

use core::time::Duration;

use super::net::{Net, member_info};
use crate::gossip::Input;

/// Two nodes that have just lost the third one.
fn cut_off() -> Net {
    let mut net = Net::after_secs(3, 3);
    net.partition(&[3], &[1, 2]);
    net
}

#[test]
fn statements_are_everywhere_once_a_removed_member_has_no_lease() {
    let mut net = cut_off();
    net.input(1, Input::Forget(member_info(3).origin));
    let id = net.revoke(1, "alice");
    while net.coherent(3) {
        assert!(!net.has(3, "alice"));
        assert!(!net.node(1).everywhere.contains(&id));
        net.run(Duration::from_millis(100));
    }
    net.secs(1);
    assert!(net.has(2, "alice"));
    assert!(net.node(1).everywhere.contains(&id));
}

#[test]
fn every_member_must_know_that_one_was_removed() {
    let mut net = cut_off();
    // The second node goes on to give it evidence.
    net.cut.clear();
    net.cut.extend([(1, 3), (3, 1)]);
    net.streams = false;
    net.input(1, Input::Forget(member_info(3).origin));
    let id = net.revoke(1, "alice");
    net.secs(10);
    assert!(
        !net.node(1).everywhere.contains(&id),
        "the second node cannot read the view of the first"
    );
    net.streams = true;
    net.secs(10);
    assert!(net.node(1).everywhere.contains(&id));
    assert!(net.node(3).gossip.forgotten());
}

#[test]
fn no_statement_waits_for_a_member_that_has_left() {
    let mut net = cut_off();
    net.leave(3);
    for number in [1, 2] {
        net.input(number, Input::Gone(member_info(3).origin));
    }
    let id = net.revoke(1, "alice");
    net.run(Duration::from_millis(500));
    assert!(net.node(1).everywhere.contains(&id));
}
