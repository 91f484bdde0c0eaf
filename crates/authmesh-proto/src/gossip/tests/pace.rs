//! A node that polls slowly sends few datagrams, and loses nothing by it when Redis fails.

use super::*;

const STEP: Duration = Duration::from_millis(50);

/// Nodes that have had Redis for long enough to poll slowly, and their numbers. The last proof is one second old.
fn slowly_polling_cluster(count: u8) -> (Net, Vec<u8>) {
    let mut net = Net::connected(count, &with_log());
    let all = Vec::from_iter(1..=count);
    net.run_with_redis(&all, 10 * SECOND);
    assert!(all.iter().all(|number| net.node(*number).gossip.is_polling_slowly()));
    (net.polls, net.items, net.pulls) = (0, 0, 0);
    (net, all)
}

/// Lets time pass in which only the nodes `with_redis` get proofs. The nodes `watched` must never be blind.
fn assert_never_blind(net: &mut Net, with_redis: &[u8], watched: &[u8], secs: u64) {
    for second in 0..secs {
        net.read_redis(with_redis);
        for _ in 0..20 {
            net.run(STEP);
            let blind = watched.iter().find(|number| !net.coherent(**number));
            assert_eq!(blind, None, "in second {second}");
        }
    }
}

fn log(net: &mut Net, number: u8, id: &StatementId) {
    let bytes = net.node(number).gossip.recent.statement(id).unwrap();
    let statement = Statement::decode(bytes).unwrap();
    net.input(number, Input::Logged(statement));
}

#[test]
fn an_idle_node_polls_one_member_with_each_redis_proof() {
    let (mut net, all) = slowly_polling_cluster(40);
    net.run_with_redis(&all, 10 * SECOND);
    assert_eq!((net.polls, net.items, net.pulls), (40 * 10, 0, 0));
}

#[test]
fn five_slowly_polling_nodes_also_hold_a_gossip_lease() {
    let (mut net, all) = slowly_polling_cluster(5);
    for _ in 0..10 {
        net.run_with_redis(&all, SECOND);
        let now = net.now.boot;
        assert!(
            net.nodes
                .values()
                .all(|node| now < node.gossip.coherent_until(now, Moment::ORIGIN))
        );
    }
}

#[test]
fn no_slowly_polling_node_becomes_blind_when_redis_fails() {
    for (count, loss) in [(2, 0), (4, 30), (16, 30), (80, 10)] {
        let (mut net, all) = slowly_polling_cluster(count);
        net.loss = loss;
        assert_never_blind(&mut net, &[], &all, 5);
        net.loss = 0;
        net.run_with_redis(&all, 5 * SECOND);
        net.polls = 0;
        net.run_with_redis(&all, 2 * SECOND);
        assert_eq!(net.polls, 2 * all.len(), "they are calm again");
    }
}

#[test]
fn a_node_that_alone_loses_redis_stays_coherent() {
    let (mut net, all) = slowly_polling_cluster(80);
    assert_never_blind(&mut net, &all[1..], &[1], 2);
    // Its last Redis lease ends now. Evidence of a majority would do, but it has fetched that of every member.
    let now = net.now.boot;
    let is_fresh = |at: Moment| now.since(at) < Duration::from_secs(3);
    assert!(net.node(1).gossip.members().all(|(.., at)| at.is_some_and(is_fresh)));
    assert_never_blind(&mut net, &all[1..], &[1], 3);
}

#[test]
fn a_node_without_redis_that_reaches_one_member_stays_coherent() {
    let (mut net, all) = slowly_polling_cluster(30);
    net.partition(&[1], &all[2..]);
    assert_never_blind(&mut net, &all[1..], &[1], 8);
}

#[test]
fn slowly_polling_members_learn_of_a_removal_within_a_few_rounds() {
    let (mut net, all) = slowly_polling_cluster(40);
    net.read_redis(&all);
    net.run(STEP);
    net.input(1, Input::Forget(member_info(40).origin));
    net.run(Duration::from_millis(900));
    assert!((1..40).all(|number| net.node(number).gossip.has_removed(&member_info(40).origin)));
}

#[test]
fn a_revocation_takes_one_round_trip_and_one_poll_for_each_member() {
    let (mut net, all) = slowly_polling_cluster(80);
    net.read_redis(&all);
    net.run(STEP);
    net.polls = 0;
    let id = net.revoke(1, "alice");
    net.run(Duration::from_millis(2));
    assert!(net.node(1).everywhere.contains(&id));
    assert!(all.iter().all(|number| net.has(*number, "alice")));
    net.run(Duration::from_millis(900));
    assert_eq!((net.polls, net.items, net.pulls), (79, 0, 0));
}

#[test]
fn a_push_opens_no_streams_to_members_with_many_changes() {
    let (mut net, all) = slowly_polling_cluster(20);
    net.read_redis(&all);
    for entry in 0..100 {
        net.invalidate_entry(2, entry);
        net.run(Duration::from_millis(5));
    }
    net.pulls = 0;
    let id = net.revoke(1, "alice");
    net.run(STEP);
    assert!(net.node(1).everywhere.contains(&id));
    assert_eq!(net.pulls, 0);
}

#[test]
fn an_unanswered_push_is_broadcast_and_repeated() {
    for (is_logged, delay) in [(false, STEP), (true, 4 * STEP)] {
        let (mut net, all) = slowly_polling_cluster(20);
        net.read_redis(&all);
        net.cut.insert((1, 2));
        let id = net.revoke(1, "alice");
        if is_logged {
            log(&mut net, 1, &id);
        }
        net.run(delay - Duration::from_millis(1));
        assert_eq!(net.items, 0);
        net.run(Duration::from_millis(2));
        assert_eq!(net.items, 1);
        net.cut.clear();
        net.run(5 * STEP);
        assert!(net.node(1).everywhere.contains(&id));
    }
}

#[test]
fn without_a_fresh_redis_proof_a_revocation_is_broadcast_at_once() {
    let (mut net, _) = slowly_polling_cluster(20);
    net.run(4 * STEP);
    net.revoke(1, "alice");
    assert_eq!(net.items, 1);
}

#[test]
fn an_invalidation_is_broadcast_only_if_both_its_push_and_the_log_fail() {
    for (is_cut, is_logged, broadcasts) in [(false, false, 0), (true, true, 0), (true, false, 1)] {
        let (mut net, _) = slowly_polling_cluster(4);
        net.run(4 * STEP);
        net.cut.extend(is_cut.then_some((1, 2)));
        let id = net.invalidate_entry(1, 0);
        if is_logged {
            log(&mut net, 1, &id);
        }

        net.run(8 * STEP);
        assert_eq!(net.items, broadcasts, "cut: {is_cut}, logged: {is_logged}");
    }
}

#[test]
fn a_leaving_node_sends_its_deferred_broadcast() {
    let (mut net, _) = slowly_polling_cluster(4);
    net.revoke(1, "alice");
    let now = net.now.boot;
    let gossip = &mut net.node_mut(1).gossip;
    gossip.leave(now);
    assert!(matches!(gossip.poll(), Some(Action::Broadcast(_))));
}

#[test]
fn a_stream_of_statements_exhausts_the_budget_for_pushes_to_all() {
    let (mut net, all) = slowly_polling_cluster(80);
    net.read_redis(&all);
    net.polls = 0;
    for entry in 0..40 {
        net.invalidate_entry(1, entry);
        net.run(Duration::from_millis(4));
    }
    assert_eq!((net.polls, net.items), (12 * 79 + 28 * 16, 28));
    net.run(STEP);
    net.revoke(1, "alice");
    assert_eq!(net.items, 28, "the next period has a new budget");
}

#[test]
fn members_that_swim_has_not_found_get_pushes_and_are_polled_in_turn() {
    let (mut net, all) = slowly_polling_cluster(12);
    (2..=12).for_each(|number| net.input(1, Input::Down(member_info(number).origin)));
    let since = net.now.boot;
    net.run_with_redis(&all, 12 * SECOND);
    assert!(net.node(1).gossip.has_evidence_of_all(since, None));
    let id = net.revoke(1, "alice");
    net.run(Duration::from_millis(2));
    assert!(net.node(1).everywhere.contains(&id));
}

/// After a log has lost writes, a node keeps its cached entries only if every member responds within two seconds.
#[test]
fn a_node_that_speeds_up_hears_from_all_members_at_once() {
    let (mut net, _) = slowly_polling_cluster(16);
    let since = net.now.boot;
    net.run(STEP);
    let now = net.now.boot;
    net.node_mut(1).gossip.speed_up(now);
    net.run_with_redis(&[1], SECOND);
    assert!(net.node(1).gossip.has_evidence_of_all(since, None));
}
