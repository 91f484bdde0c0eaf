use core::time::Duration;
use std::vec::Vec;

use net::{Net, config, expecting, member_info, other_run};

use super::message::{Poll, Request, Response};
use super::*;
use crate::ident::EntryName;
use crate::statement::StatementBody;

mod alone;
mod batches;
mod bootstrap;
mod crashes;
mod gone;
mod histories;
mod lapsed;
mod net;
mod pace;
mod removed;
mod starts;

const SECOND: Duration = Duration::from_secs(1);

fn with_log() -> GossipConfig {
    GossipConfig {
        has_log: true,
        ..config()
    }
}

/// Nodes keep their recent changes for only ten seconds.
fn short_memory() -> GossipConfig {
    GossipConfig {
        ring_life: Duration::from_secs(10),
        ..config()
    }
}

fn broadcast_of(statement: &Statement) -> Input {
    let statements = std::vec![statement.encode()];
    Input::Item(message::Item { statements }.encode())
}

#[test]
fn nodes_that_find_each_other_bootstrap_a_cluster() {
    let mut net = Net::connected(3, &expecting(3));
    net.secs(2);
    for number in 1..=3 {
        assert!(net.coherent(number), "node {number}");
        assert!(net.node(number).events.contains(&Event::SelfJoined));
    }
}

#[test]
fn too_few_nodes_do_not_bootstrap_a_cluster() {
    let mut net = Net::connected(2, &expecting(3));
    net.secs(10);
    assert!(!net.coherent(1));
    assert!(!net.coherent(2));
}

#[test]
fn all_members_apply_and_confirm_a_statement() {
    let mut net = Net::after_secs(5, 2);
    let id = net.revoke(2, "alice");
    net.run(Duration::from_millis(10));
    for number in 1..=5 {
        assert!(net.has(number, "alice"), "node {number}");
    }
    assert!(net.node(2).everywhere.contains(&id));
    let confirmations = net.node(2).gossip.confirmations(&id).unwrap();
    assert_eq!((confirmations.confirmed.len(), confirmations.missing.len()), (4, 0));
}

#[test]
fn polls_deliver_statements_without_broadcasts() {
    let mut net = Net::connected(8, &GossipConfig { push_to: 0, ..config() });
    net.secs(3);
    net.broadcasts = false;
    let revocation = net.revoke(1, "alice");
    let invalidation = net.invalidate_entry(3, 9);
    net.node_mut(1).gossip.awaited.clear();
    net.node_mut(3).gossip.awaited.clear();
    net.secs(3);
    for number in 1..=8 {
        assert!(net.has(number, "alice"), "node {number}");
        assert!(net.node(number).applied.contains(&revocation));
        assert!(net.node(number).applied.contains(&invalidation));
    }
}

#[test]
fn losing_half_of_the_datagrams_loses_no_statement() {
    let mut net = Net::after_secs(6, 3);
    net.loss = 50;
    let ids: Vec<_> = (0..40)
        .map(|at| net.revoke(1 + at % 6, &std::format!("user {at}")))
        .collect();
    net.secs(5);
    for number in 1..=6 {
        let missing = ids.iter().filter(|id| !net.node(number).applied.contains(id)).count();
        assert_eq!(missing, 0, "node {number}");
    }
}

#[test]
fn a_cut_off_member_ends_all_leases() {
    let mut net = Net::after_secs(4, 3);
    net.partition(&[4], &[1, 2, 3]);
    net.run(Duration::from_millis(3500));
    assert!(!net.coherent(4), "a node that hears no one");
    assert!(
        !net.coherent(1),
        "the missing member may have a lease that the others do not know of"
    );
    let id = net.revoke(1, "alice");
    net.secs(2);
    assert!(!net.node(1).everywhere.contains(&id));
    assert_eq!(net.node(1).gossip.confirmations(&id).unwrap().missing, [member_info(4)]);
    net.heal();
    net.secs(2);
    for number in 1..=4 {
        assert!(net.coherent(number), "node {number}");
        assert!(net.has(number, "alice"), "node {number}");
    }
    assert!(net.node(1).everywhere.contains(&id));
}

#[test]
fn evidence_is_relayed_around_a_cut() {
    let mut net = Net::after_secs(3, 3);
    net.cut.extend([(1, 3), (3, 1)]);
    net.secs(20);
    assert!(
        (1..=3).all(|number| net.coherent(number)),
        "node 2 relays between 1 and 3"
    );
    net.revoke(1, "alice");
    net.secs(1);
    assert!(net.has(3, "alice"));
}

#[test]
fn removing_the_missing_member_makes_others_coherent() {
    let mut net = Net::after_secs(3, 3);
    net.partition(&[3], &[1, 2]);
    net.secs(4);
    assert!(!net.coherent(1));
    net.input(1, Input::Gone(member_info(3).origin));
    net.secs(2);
    assert!(net.coherent(1), "all members learn that a member was removed");
    assert!(net.coherent(2), "all members learn that a member was removed");
    net.heal();
    net.secs(3);
    assert!(net.node(3).gossip.forgotten(), "the removed node learns it too");
    assert!(!net.coherent(3));
    assert!(net.coherent(1));
    assert!(net.coherent(2));
}

/// Node 3 dies, without which the others are not coherent, and starts again with the same name and address.
fn dies_and_starts_again(net: &mut Net) {
    net.nodes.remove(&3);
    net.secs(4);
    assert!(!net.coherent(1));
    net.start_as(3, other_run(3, 33), config());
    net.secs(2);
}

#[test]
fn a_restarted_node_takes_the_place_of_its_former_run() {
    let mut net = Net::after_secs(3, 3);
    net.revoke(1, "alice");
    net.secs(1);
    dies_and_starts_again(&mut net);
    assert!((1..=3).all(|number| net.coherent(number)));
    assert!(net.has(3, "alice"), "the new run takes over what the others have");
}

#[test]
fn leases_do_not_need_a_member_that_has_left() {
    let mut net = Net::after_secs(3, 3);
    net.leave(3);
    // Only one of the others hears that it leaves.
    net.input(1, Input::Gone(member_info(3).origin));
    net.secs(4);
    assert!(net.coherent(1));
    assert!(net.coherent(2));
}

#[test]
fn a_new_node_gets_discarded_changes_by_a_full_sync() {
    let mut net = Net::connected(3, &short_memory());
    net.secs(3);
    net.revoke(1, "alice");
    net.invalidate_entry(2, 77);
    net.secs(60);
    net.start(4, short_memory());
    net.secs(3);
    assert!(net.has(4, "alice"));
    assert!((1..=4).all(|number| net.coherent(number)));
    let events = &net.node(4).events;
    assert!(events.iter().any(|event| matches!(event, Event::FullSyncCompleted(_))));
    assert!(
        (1..=3).all(|number| net.node(number).invalidated_locally.is_empty()),
        "a new node makes no other node invalidate a channel"
    );
}

#[test]
fn a_node_cut_off_for_long_invalidates_what_it_missed() {
    let mut net = Net::connected(3, &short_memory());
    net.secs(3);
    net.partition(&[3], &[1, 2]);
    let invalidation = net.invalidate_entry(1, 77);
    net.secs(60);
    net.heal();
    net.secs(8);
    assert!(net.node(3).gossip.has_applied(&invalidation));
    assert!(!net.node(3).applied.contains(&invalidation));
    assert!(net.node(3).invalidated_locally.contains(&invalidation.channel));
    assert!((1..=3).all(|number| net.coherent(number)));
}

#[test]
fn revocations_without_statements_reach_all_members() {
    let mut net = Net::after_secs(4, 3);
    let revocation = net.revocation("bob");
    net.merge(2, revocation);
    net.secs(2);
    assert!((1..=4).all(|number| net.has(number, "bob")));
}

#[test]
fn each_node_invalidates_a_channel_once_per_reason() {
    let mut net = Net::after_secs(4, 3);
    let channel = ChannelId::new(5).unwrap();
    net.input(1, Input::ChannelInvalidated(channel, InvalidationId([9; 16])));
    net.secs(5);
    for number in 2..=4 {
        assert_eq!(net.node(number).invalidated_locally, [channel], "node {number}");
    }
    assert!(net.node(1).invalidated_locally.is_empty(), "node 1 did so itself");
}

#[test]
fn a_lost_statement_invalidates_its_channel() {
    let mut net = Net::after_secs(3, 3);
    // The first statement is lost with its origin, and only the second one reaches the others.
    net.broadcasts = false;
    net.partition(&[3], &[1, 2]);
    let lost = net.invalidate_entry(3, 50);
    let origin = member_info(3).origin;
    let second = Statement {
        id: StatementId { counter: 2, ..lost },
        body: StatementBody::KeyInvalidation(EntryName([50; 32])),
    };
    net.nodes.remove(&3);
    net.input(1, broadcast_of(&second));
    net.input(1, Input::Gone(origin));
    net.secs(8);
    for number in 1..=2 {
        assert!(
            net.node(number).events.contains(&Event::LostStatement(lost)),
            "node {number}"
        );
        assert!(net.node(number).invalidated.contains(&lost.channel));
    }
    assert!(net.coherent(1));
    assert!(net.coherent(2));
}

/// Node 1 is one cluster. In a second one, node 2 gives up on a revocation of node 1. Returns the network of the second
/// cluster, the nodes of the first one, and that revocation.
fn second_cluster_with_lost_revocation() -> (Net, BTreeMap<u8, net::GossipNode>, StatementId) {
    let mut net = Net::after_secs(1, 3);
    let lost = net.revoke(1, "bob");
    let mut bodies = (0..=u8::MAX).map(|byte| StatementBody::KeyInvalidation(EntryName([byte; 32])));
    let body = bodies.find(|body| body.slot().channel == lost.channel).unwrap();
    let id = net.state(1, body.clone());
    net.secs(1);
    let first_cluster = core::mem::take(&mut net.nodes);

    net.start(2, config());
    net.input(2, broadcast_of(&Statement { id, body }));
    net.secs(8);
    assert!(net.node(2).events.contains(&Event::LostStatement(lost)));
    (net, first_cluster, lost)
}

/// Node 3 adopts the counters of node 2.
#[test]
fn a_lost_revocation_is_fetched_from_a_new_member() {
    for (survivor, stopped) in [(2, 3), (3, 2)] {
        let (mut net, first_cluster, lost) = second_cluster_with_lost_revocation();
        net.start(3, config());
        net.secs(3);
        net.nodes.remove(&stopped);
        net.input(survivor, Input::Gone(member_info(stopped).origin));
        assert!(net.node(survivor).gossip.has_applied(&lost));
        assert!(!net.has(survivor, "bob"));

        net.nodes.extend(first_cluster);
        net.input(survivor, Input::Up(member_info(1)));
        net.secs(3);
        assert!(net.coherent(survivor), "node {survivor}");
        assert!(net.has(survivor, "bob"), "node {survivor}");
    }
}

/// Node 2 has given up on a revocation of node 1, and meets that node while streams fail.
#[test]
fn a_lost_revocation_is_confirmed_only_after_a_full_sync() {
    for has_rule in [true, false] {
        let (mut net, first_cluster, lost) = second_cluster_with_lost_revocation();
        if !has_rule {
            net.node_mut(2).gossip.disable_rule(GossipRule::SyncBeforeConfirming);
        }

        net.nodes.extend(first_cluster);
        net.streams = false;
        net.input(1, Input::Up(member_info(2)));
        net.input(1, Input::Unawait(lost));
        net.input(1, Input::Await(lost));
        net.node_mut(1).everywhere.clear();
        let is_wrongly_confirmed = |net: &Net| net.node(1).everywhere.contains(&lost) && !net.has(2, "bob");
        net.secs(3);
        assert_eq!(is_wrongly_confirmed(&net), !has_rule);

        net.streams = true;
        net.secs(3);
        assert!(net.node(1).everywhere.contains(&lost) && net.has(2, "bob"));
    }
}

#[test]
fn a_request_from_a_translated_address_does_not_change_the_address_of_a_member() {
    let mut net = Net::after_secs(2, 3);
    let from = MemberInfo {
        address: member_info(9).address,
        ..member_info(2)
    };
    net.request_view(1, from);
    let members = net.node(1).gossip.members().map(|(member, ..)| member);
    assert!(members.eq([member_info(2)]));
}

#[test]
fn with_a_log_no_node_is_coherent_before_reading_redis() {
    let mut net = Net::connected(3, &with_log());
    net.secs(30);
    assert!((1..=3).all(|number| !net.coherent(number)));
}

#[test]
fn without_redis_nodes_stay_coherent_for_one_hour() {
    let mut net = Net::after_redis(3, 5);
    assert!((1..=3).all(|number| net.coherent(number)));
    for _ in 0..59 {
        net.secs(60);
        assert!((1..=3).all(|number| net.coherent(number)), "at {:?}", net.now.boot);
    }
    net.secs(120);
    assert!((1..=3).all(|number| !net.coherent(number)));
}

#[test]
fn a_new_node_is_coherent_only_once_all_members_know_it() {
    let mut net = Net::after_redis(2, 5);
    net.start(3, with_log());
    net.partition(&[3], &[2]);
    net.run_with_redis(&[1, 2, 3], 10 * SECOND);
    assert!(!net.coherent(3), "node 2 may renew its lease without it");
    assert!(net.node(3).gossip.waits_for().any(|waited| waited == member_info(2)));
    net.heal();
    net.run_with_redis(&[1, 2, 3], 2 * SECOND);
    assert!(net.coherent(3));
}

#[test]
fn a_majority_gives_a_lease_only_with_a_redis_proof() {
    let mut net = Net::after_redis(5, 5);
    net.partition(&[4, 5], &[1, 2, 3]);
    net.secs(5);
    assert!(
        (1..=5).all(|number| !net.coherent(number)),
        "neither side hears the other, and Redis is unavailable"
    );
    net.run_with_redis(&[1, 4, 5], 5 * SECOND);
    assert!(net.coherent(1), "by Redis");
    assert!(net.coherent(4), "by Redis");
    assert!(net.coherent(2), "by a majority in which node 1 has Redis");
    assert!(net.coherent(3), "by a majority in which node 1 has Redis");
}

#[test]
fn a_crashed_member_is_dropped_when_its_record_lapses() {
    let mut net = Net::after_redis(3, 5);
    net.nodes.remove(&3);
    net.input(1, Input::Down(member_info(3).origin));
    net.input(2, Input::Down(member_info(3).origin));
    let list = |net: &mut Net, still: u64| {
        let asked = net.now.boot;
        let registered = |number: u8, still| Registered {
            info: member_info(number),
            unchanged_for: Duration::from_secs(still),
            was_renewed: true,
            knows_me: true,
        };
        for number in [1, 2] {
            let mut list = std::vec![registered(1, 0), registered(2, 0)];
            // The others remove it when it has lapsed.
            list.extend((still <= 38).then(|| registered(3, still)));
            net.input(number, Input::RegistrationWritten(asked));
            net.input(number, Input::Registered(asked, list));
            net.input(number, Input::Proven(asked));
        }
        net.secs(1);
    };
    for still in 1..=38 {
        list(&mut net, still);
        assert_eq!(net.node(1).gossip.members().count(), 2, "after {still} s");
    }
    for still in 39..42 {
        list(&mut net, still);
    }
    assert_eq!(net.node(1).gossip.members().count(), 1);
    net.secs(30);
    assert!(net.coherent(1), "the two need no other member");
    assert!(net.coherent(2), "the two need no other member");
}

#[test]
fn a_lapsed_registration_ends_the_lease_by_redis() {
    let mut net = Net::after_redis(2, 5);
    net.partition(&[1], &[2]);
    // It can read Redis, but not write to it.
    for _ in 0..40 {
        let asked = net.now.boot;
        net.input(1, Input::Proven(asked));
        net.prove(1, asked);
        net.secs(1);
    }
    assert!(!net.coherent(1), "node 2 may have dropped it by now");
}

#[test]
fn an_implausible_expiry_is_rejected() {
    let mut net = Net::after_secs(2, 2);
    let mut revocation = net.revocation("alice");
    revocation.expires += 400 * 24 * net::HOUR;
    let id = StatementId {
        origin: Origin([8; 16]),
        channel: revocation.key.scope.slot().channel,
        counter: 1,
    };
    let statement = Statement {
        id,
        body: StatementBody::Revocation(revocation),
    };
    net.input(1, broadcast_of(&statement));
    assert!(!net.has(1, "alice"));
    assert!(net.node(1).events.contains(&Event::ImplausibleExpiry(id)));
}

/// An hour or two is local time in the hardware clock, until NTP corrects it.
#[test]
fn a_clock_that_is_ahead_makes_no_member_blind() {
    for ahead in [2 * net::HOUR, 30 * 24 * net::HOUR] {
        let mut net = Net::after_secs(3, 2);
        let mut revocation = net.revocation("alice");
        revocation.not_before += ahead;
        revocation.expires += ahead;
        revocation.note.at = revocation.not_before;
        net.state(1, StatementBody::Revocation(revocation));
        for _ in 0..10 {
            net.secs(1);
            for node in 1..=3 {
                assert!(net.coherent(node), "node {node}");
                assert!(net.has(node, "alice"), "node {node}");
            }
        }
        let is_ahead = |event: &&Event| matches!(event, Event::ClockAhead { origin, seconds, .. } if *origin == member_info(1).origin && ahead - seconds < 5);
        assert_eq!(net.node(2).events.iter().filter(is_ahead).count(), 1);
    }
}

/// All clocks were set back, as on a shared machine. The revocation still covers the tokens that were accepted before.
#[test]
fn a_cutoff_that_is_ahead_of_all_clocks_makes_no_member_blind() {
    for behind in [2 * net::HOUR, 30 * 24 * net::HOUR] {
        let mut net = Net::after_secs(3, 2);
        let mut revocation = net.revocation("alice");
        revocation.not_before += behind;
        revocation.expires += behind;
        net.state(1, StatementBody::Revocation(revocation));
        net.secs(10);
        for node in 1..=3 {
            assert!(net.coherent(node), "node {node}");
            assert!(net.has(node, "alice"), "node {node}");
        }
    }
}

#[test]
fn invalid_messages_of_members_change_nothing() {
    let mut net = Net::after_secs(2, 2);
    let junk: [&[u8]; 5] = [
        b"",
        b"\x01",
        b"\xff\xff\xff",
        &[1, 0, 0xfd, 0xff, 0xff, 0xff],
        &[9, 9, 9],
    ];
    for request in junk {
        let asked = Input::Request {
            request_id: 1 << 48 | 1,
            from: member_info(2),
            request: request.to_vec(),
            limit: 1200,
        };
        net.input(1, asked);
        net.input(1, Input::Item(request.to_vec()));
    }
    assert!(net.node(1).events.contains(&Event::Malformed(member_info(2).origin)));
    net.secs(1);
    assert!(net.coherent(1));
}

#[test]
fn messages_of_another_wire_version_are_rejected() {
    let mut request = Request::Poll(Poll::default()).encode();
    request[0] = 2;
    assert!(Request::decode(&request).is_err());
    assert!(Response::decode(&request).is_err());
}

#[test]
fn a_long_response_comes_in_several_pages() {
    let mut net = Net::after_secs(2, 2);
    net.partition(&[1], &[2]);
    let ids: Vec<_> = (0..6000).map(|at| net.revoke(1, &std::format!("user {at}"))).collect();
    net.node_mut(1).gossip.awaited.clear();
    // A third node joins that knows nothing, so its first request leads to a full sync.
    net.input(
        1,
        Input::ChannelInvalidated(ChannelId::new(1).unwrap(), InvalidationId([1; 16])),
    );
    net.node_mut(1).gossip.recent.discard_changes();
    net.broadcasts = false;
    net.start(3, config());
    net.secs(3);
    assert!(
        ids.iter().all(|id| net.node(3).applied.contains(id)),
        "every statement itself arrived"
    );
    assert!(
        net.node(3).invalidated_locally.is_empty(),
        "so no channel had to be invalidated"
    );
}

#[test]
fn a_new_node_drops_members_that_others_have_dropped() {
    let mut net = Net::after_redis(2, 5);
    net.start(3, with_log());
    // Node 9 crashed long ago. The members have dropped it, but its registration still exists.
    let asked = net.now.boot;
    for still in 0..3 {
        let list = [1, 2, 3, 9].map(|number| Registered {
            info: member_info(number),
            unchanged_for: Duration::from_secs(if number == 9 { still } else { 0 }),
            was_renewed: number != 9,
            knows_me: false,
        });
        net.input(3, Input::RegistrationWritten(asked));
        net.input(3, Input::Registered(net.now.boot, list.to_vec()));
        net.input(3, Input::Proven(net.now.boot));
        net.run_with_redis(&[1, 2], SECOND);
    }
    assert!(net.node(3).gossip.joined());
    assert!(
        net.node(3)
            .gossip
            .members()
            .all(|(member, ..)| member != member_info(9))
    );
}

#[test]
fn a_member_with_an_unknown_view_confirms_nothing() {
    let mut net = Net::after_secs(2, 3);
    // Node 1 is suspended while node 3 joins at node 2, so node 1 does not know node 3.
    let sleeper = net.nodes.remove(&1).unwrap();
    net.start(3, config());
    net.secs(1);
    net.nodes.insert(1, sleeper);
    net.cut.extend([(1, 3), (3, 1)]);
    let id = net.revoke(1, "alice");
    net.secs(2);
    assert!(net.has(2, "alice"));
    assert!(
        !net.node(1).everywhere.contains(&id),
        "node 3 has confirmed nothing, and may be coherent"
    );
    net.heal();
    net.secs(2);
    assert!(net.node(1).everywhere.contains(&id));
}

#[test]
fn each_member_confirms_a_statement_once() {
    let mut net = Net::after_secs(3, 2);
    for at in 0..20 {
        net.revoke(1, &std::format!("user {at}"));
        net.run(Duration::from_millis(10));
    }
    assert_eq!(net.node(1).confirmations, 20 * 2);
}

#[test]
fn confirmations_count_once_redis_is_back() {
    let mut net = Net::after_redis(3, 5);
    net.secs(3700);
    let id = net.revoke(1, "alice");
    net.secs(2);
    assert!(net.has(3, "alice"));
    assert!(
        !net.node(1).everywhere.contains(&id),
        "others may have dropped this view"
    );
    net.run_with_redis(&[1, 2, 3], 3 * SECOND);
    assert!(net.node(1).everywhere.contains(&id));
}

#[test]
fn many_statements_are_confirmed_with_little_traffic() {
    let mut net = Net::after_secs(8, 3);
    let ids: Vec<_> = (0..5000).map(|at| net.revoke(1, &std::format!("user {at}"))).collect();
    net.bytes = 0;
    net.secs(6);
    assert!(ids.iter().all(|id| net.node(1).everywhere.contains(id)));
    assert!((1..=8).all(|number| net.coherent(number)));
    // A revocation takes about 90 bytes. Broadcasts bring each one once; the requests list what is missing.
    let all = 5000 * 90 * 7;
    assert!(net.bytes < 6 * all, "{} of {all}", net.bytes);
}
