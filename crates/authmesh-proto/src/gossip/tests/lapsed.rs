//! After its registration has lapsed, a node may use its Redis proofs only once each member has confirmed it again, or
//! is silent.

use core::time::Duration;
use std::vec::Vec;

use super::SECOND;
use super::net::{Net, member_info};
use crate::gossip::message::{PollResponse, Response, State};
use crate::gossip::{Action, Input, Registered, Speaks};
use crate::time::Moment;

/// Two members, of which the first was cut off from Redis and from the other one until its registration lapsed and was
/// removed.
fn lapsed() -> Net {
    let mut net = Net::after_redis(2, 2);
    assert!(net.coherent(1));
    assert!(net.coherent(2));
    net.partition(&[1], &[2]);
    net.secs(60);
    net.input(1, Input::Unregistered);
    net
}

fn list(net: &mut Net, unchanged_for: Duration) {
    let record = Registered {
        info: member_info(2),
        unchanged_for,
        was_renewed: true,
        knows_me: true,
    };
    let at = net.now.boot;
    net.input(1, Input::Registered(at, Vec::from([record])));
}

fn announce(net: &mut Net) -> Moment {
    let at = net.now.boot;
    net.input(1, Input::RegistrationWritten(at));
    at
}

fn vouched(net: &Net) -> bool {
    net.node(1).gossip.vouched(net.now.boot)
}

#[test]
fn an_old_record_does_not_confirm_a_lapsed_node() {
    let mut net = lapsed();
    announce(&mut net);
    net.secs(1);
    // The writer of the record may have dropped this node since.
    list(&mut net, Duration::ZERO);
    assert!(!vouched(&net));
    net.secs(1);
    list(&mut net, Duration::from_secs(1));
    assert!(!vouched(&net), "the record has not changed");
    for _ in 0..11 {
        net.secs(1);
        announce(&mut net);
        list(&mut net, Duration::ZERO);
    }
    assert!(
        vouched(&net),
        "the record is newer than a list from after the new registration"
    );
}

#[test]
fn an_old_response_does_not_confirm_a_lapsed_node() {
    let mut net = lapsed();
    let view = net.node(1).gossip.view.digests().all;
    let ask = |net: &mut Net| {
        let now = net.now;
        let node = net.node_mut(1);
        node.gossip.handle(now, Input::Up(member_info(2)), &node.revocations);
        let mut exchanges = Vec::new();
        for _ in 0..20 {
            let at = crate::time::Now {
                boot: now.boot.plus(Duration::from_millis(200)),
                ..now
            };
            node.gossip.tick(at);
            while let Some(action) = node.gossip.poll() {
                if let Action::RequestByUdp { exchange, .. } = action {
                    exchanges.push(exchange);
                }
            }
        }
        *exchanges.last().expect("a question was sent")
    };
    let knows = |exchange| Input::Response {
        exchange,
        response: Some(
            Response::Poll(PollResponse {
                state: State {
                    origin: member_info(2).origin,
                    version: 0,
                    created: 0,
                    applied_of_requester: 0,
                    knows_you: true,
                    coherent: false,
                    joined: false,
                    view,
                    redis_age: None,
                    evidence: Vec::new(),
                    speaks: Speaks::default(),
                },
                changes: Some(Vec::new()),
                statements: Vec::new(),
                confirmed: 0,
            })
            .encode(),
        ),
    };
    let waits = |net: &Net| net.node(1).gossip.waits_for().count();
    let early = ask(&mut net);
    net.now.boot = net.now.boot.plus(Duration::from_millis(500));
    announce(&mut net);
    net.input(1, knows(early));
    assert_eq!(waits(&net), 1, "the question was sent before the new registration");
    net.now.boot = net.now.boot.plus(Duration::from_millis(500));
    let late = ask(&mut net);
    net.input(1, knows(late));
    assert_eq!(waits(&net), 0, "the question was sent after the new registration");
}

#[test]
fn an_old_list_does_not_drop_a_member_that_polls() {
    let mut net = lapsed();
    // The second node reads the registrations. Before the list arrives, the first one returns, polls, and learns that
    // it is a member.
    let asked = net.now.boot;
    net.cut.clear();
    net.run(Duration::from_secs(2));
    net.input(2, Input::Proven(net.now.boot));
    let still = Registered {
        info: member_info(1),
        unchanged_for: Duration::from_secs(60),
        was_renewed: true,
        knows_me: false,
    };
    net.input(2, Input::Down(member_info(1).origin));
    net.input(2, Input::Registered(asked, Vec::from([still])));
    assert_eq!(net.node(2).gossip.members().count(), 1);
}

/// Members that have Redis, then lose it until all registrations have lapsed. The last ones of them crash meanwhile.
fn after_outage(nodes: u8, crash: u8) -> (Net, Vec<u8>) {
    let mut net = Net::after_redis(nodes, 3);
    let (left, crashed): (Vec<u8>, Vec<u8>) = (1..=nodes).partition(|number| *number <= nodes - crash);
    net.secs(30);
    for number in crashed {
        net.nodes.remove(&number);
        for other in &left {
            net.input(*other, Input::Down(member_info(number).origin));
        }
    }
    net.secs(30);
    (net, left)
}

#[test]
fn members_that_crash_in_an_outage_blind_no_one_after_it() {
    let (mut net, left) = after_outage(4, 2);
    net.run_with_redis(&left, SECOND);
    assert!(left.iter().all(|number| net.coherent(*number)));
    net.run_with_redis(&left, 10 * SECOND);
    assert_eq!(
        net.node(1).gossip.members().count(),
        1,
        "their registrations have lapsed"
    );
}

/// Redis has lost the registrations: no one can tell who has dropped whom.
#[test]
fn after_a_loss_the_survivors_wait_for_one_lease() {
    for (nodes, crash) in [(2, 1), (3, 1), (3, 2), (4, 2), (5, 3)] {
        let (mut net, left) = after_outage(nodes, crash);
        for number in &left {
            net.input(*number, Input::Unregistered);
        }
        net.run_with_redis(&left, 3 * SECOND);
        assert!(left.iter().all(|number| !net.coherent(*number)), "{crash} of {nodes}");
        net.run_with_redis(&left, SECOND);
        assert!(left.iter().all(|number| net.coherent(*number)), "{crash} of {nodes}");
    }
}

#[test]
fn nodes_that_have_dropped_most_members_survive_a_redis_outage() {
    let (mut net, left) = after_outage(5, 3);
    net.run_with_redis(&left, 10 * SECOND);
    net.secs(60);
    assert!(left.iter().all(|number| net.coherent(*number)));
}
