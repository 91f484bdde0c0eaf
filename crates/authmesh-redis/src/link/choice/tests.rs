use std::sync::LazyLock;

use proptest::prelude::*;
use redis::Value;
use tokio::time::Instant;

use super::*;
use crate::address::Address;
use crate::connect::Endpoint;

static NOW: LazyLock<Instant> = LazyLock::new(Instant::now);

fn primary(port: u16) -> SlotMap {
    SlotMap::single(&Address::new("redis", port))
}

/// Each shard lists its primary first. A server's number is both its port and its ID.
fn cluster(shards: &[&[u16]]) -> SlotMap {
    let ranges = (0..).zip(shards).map(|(slot, servers)| {
        let mut range = vec![Value::Int(slot), Value::Int(slot)];
        for &server in *servers {
            let id = Value::BulkString(server.to_string().into());
            range.push(Value::Array(vec![Value::Nil, Value::Int(server.into()), id]));
        }
        Value::Array(range)
    });
    SlotMap::parse(&Address::new("redis", 0), Value::Array(ranges.collect())).unwrap()
}

/// All servers are behind one address.
fn report(server: Option<u8>, map: SlotMap, epoch: u64) -> MapReport {
    MapReport {
        server_id: server.map(|server| [server; 40]),
        epoch,
        ..MapReport::new(Endpoint::direct(&Address::new("service", 1)), map, *NOW)
    }
}

/// One Sentinel for each pair of a primary and an epoch.
fn sentinels(replies: &[(u16, u64)]) -> Vec<MapReport> {
    (0..)
        .zip(replies)
        .map(|(server, &(port, epoch))| report(Some(server), primary(port), epoch))
        .collect()
}

fn current(map: &SlotMap, epoch: u64, is_working: bool) -> Option<CurrentRedis<'_>> {
    Some(CurrentRedis { map, epoch, is_working })
}

fn describe(choice: Choice<'_>) -> String {
    match choice {
        Choice::Stay(_) => "stay".to_owned(),
        Choice::Move(report) => report.map.servers.first().unwrap().port.to_string(),
        Choice::Wait => "wait".to_owned(),
    }
}

#[test]
fn votes_epochs_and_silence_decide() {
    let map = primary(1);
    let nodes = [None, current(&map, 5, true), current(&map, 5, false)];
    // The choices of a starting node, a node whose Redis works, and a node whose Redis has failed.
    for (replies, silent, expected) in [
        (&[][..], 3, ["wait", "wait", "wait"]),
        (&[(1, 5)], 2, ["1", "stay", "stay"]),
        (&[(1, 5), (1, 5), (2, 9)], 0, ["1", "stay", "stay"]),
        (&[(1, 5), (2, 5)], 0, ["wait", "wait", "wait"]),
        (&[(1, 5), (2, 6)], 1, ["2", "2", "2"]),
        (&[(2, 6)], 2, ["2", "2", "2"]),
        (&[(2, 5)], 0, ["2", "2", "2"]),
        (&[(2, 5)], 1, ["2", "wait", "2"]),
        (&[(2, 0)], 0, ["2", "wait", "2"]),
        (&[(2, 0), (2, 0)], 1, ["2", "2", "2"]),
        (&[(2, 0), (2, 0), (1, 5)], 1, ["2", "wait", "2"]),
    ] {
        let reports = sentinels(replies);
        let choices = nodes.map(|node| describe(choose(&reports, silent, node)));
        assert_eq!(choices, expected, "{replies:?}, {silent} silent");
    }
}

#[test]
fn equal_replies_without_an_id_count_once_for_each_address() {
    let mut reports = [1, 1, 2].map(|port| report(None, primary(port), 0));
    assert_eq!(choose(&reports, 0, None), Choice::Wait);
    reports[0].source.target = Address::new("another record", 1);
    assert_eq!(describe(choose(&reports, 0, None)), "1");
}

#[test]
fn a_group_without_ids_can_lower_the_epoch() {
    let map = primary(1);
    for (id, known_sentinels, silent, expected) in [
        (None, 3, 0, "2"),
        (None, 3, 1, "wait"),
        (None, 1, 0, "wait"),
        (Some(1), 3, 0, "wait"),
    ] {
        let reports = [MapReport {
            known_sentinels,
            ..report(id, primary(2), 0)
        }];
        assert_eq!(describe(choose(&reports, silent, current(&map, 5, true))), expected);
    }
}

#[test]
fn a_cluster_stays_the_same_through_failovers_but_not_through_a_retired_replica() {
    let map = cluster(&[&[1, 2], &[3, 4]]);
    for (reported, expected) in [
        (cluster(&[&[2], &[3, 4], &[5]]), "stay"),
        (cluster(&[&[2], &[4]]), "stay"),
        (cluster(&[&[4], &[9]]), "wait"),
    ] {
        let reports = [report(None, reported, 0)];
        assert_eq!(describe(choose(&reports, 1, current(&map, 0, true))), expected);
    }
}

#[test]
fn a_failing_cluster_does_not_replace_a_working_one() {
    let map = cluster(&[&[1]]);
    let mut reports = [report(None, cluster(&[&[2]]), 0)];
    reports[0].is_healthy = false;
    assert_eq!(choose(&reports, 0, current(&map, 0, true)), Choice::Wait);
    assert_eq!(describe(choose(&reports, 0, current(&map, 0, false))), "2");
}

/// The clusters overlap in all sorts of ways.
fn any_map() -> impl Strategy<Value = SlotMap> {
    prop_oneof![
        (0..3_u16).prop_map(primary),
        prop::array::uniform3(0..8_u16).prop_map(|[a, b, c]| cluster(&[&[a, b], &[c]])),
    ]
}

fn any_report(servers: impl Strategy<Value = Option<u8>>) -> impl Strategy<Value = MapReport> {
    (servers, any_map(), 0..3_u64, any::<bool>()).prop_map(|(server, map, epoch, is_healthy)| MapReport {
        is_healthy,
        ..report(server, map, epoch)
    })
}

proptest! {
    #[test]
    fn the_order_of_replies_does_not_matter(
        (reports, shuffled) in prop::collection::vec(any_report(prop::option::of(0..6_u8)), 0..10)
            .prop_flat_map(|reports| (Just(reports.clone()), Just(reports).prop_shuffle())),
        silent in 0..3_usize,
        node in prop::option::of((any_map(), 0..3_u64, any::<bool>())),
    ) {
        let node = node.as_ref().and_then(|(map, epoch, is_working)| current(map, *epoch, *is_working));
        prop_assert_eq!(choose(&reports, silent, node), choose(&shuffled, silent, node));
    }

    /// The minority may reply more often, and with higher epochs.
    #[test]
    fn a_minority_never_moves_a_node(
        (minority, mut reports) in (1..4_u8).prop_flat_map(|size| {
            (Just(size), prop::collection::vec(any_report((0..size).prop_map(Some)), 1..20))
        }),
        named in prop_oneof![Just(primary(10)), Just(cluster(&[&[10, 11], &[12]]))],
        other in any_map(),
        (named_epoch, node_epoch) in (0..3_u64, 0..3_u64),
        silent in 0..4_usize,
        is_working: bool,
    ) {
        reports.extend((100..=100 + minority).map(|server| report(Some(server), named.clone(), named_epoch)));

        prop_assert_eq!(describe(choose(&reports, silent, None)), "10");
        prop_assert_eq!(describe(choose(&reports, silent, current(&named, node_epoch, is_working))), "stay");
        let from_other = describe(choose(&reports, silent, current(&other, node_epoch, is_working)));
        if from_other != "10" {
            prop_assert_eq!(from_other, "wait");
            prop_assert!(is_working);
            prop_assert!(silent > 0);
        }
    }
}
