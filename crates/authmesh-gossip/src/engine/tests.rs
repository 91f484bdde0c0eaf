use std::collections::BTreeSet;

use proptest::prelude::*;

use super::*;
use crate::datagram::TARGET_DATAGRAM_BYTES;
use crate::swim::Codec;
use crate::testing::{Mesh, Packet, TestSeal, address, identity};

const SECOND: Duration = Duration::from_secs(1);

fn is_item(event: &Event) -> bool {
    matches!(event, Event::Item(_))
}

fn is_up(event: &Event) -> bool {
    matches!(event, Event::Up(_))
}

fn is_down(event: &Event) -> bool {
    matches!(event, Event::Down(_))
}

/// Hands a datagram to node `to` at once.
fn deliver(mesh: &mut Mesh, from: SocketAddr, to: usize, bytes: Vec<u8>) {
    let to = address(to);
    mesh.deliver(&Packet { from, to, bytes });
}

/// Matches the event that reports this run of a node as up.
fn found(n: usize, start: u64) -> impl Fn(&Event) -> bool {
    let origin = identity(n, start).origin;
    move |event: &Event| matches!(event, Event::Up(member) if member.origin == origin)
}

#[test]
fn sixteen_nodes_find_each_other_through_one() {
    let mut mesh = Mesh::new(1);
    for n in 0..16 {
        mesh.start(n, 0);
    }
    let begun = mesh.now;
    mesh.run(SECOND * 3);
    for n in 0..16 {
        assert_eq!(mesh.members(n), 15, "node {n}");
        let up: BTreeSet<_> = mesh.events[&address(n)]
            .iter()
            .filter_map(|(_, event)| match event {
                Event::Up(member) => Some((member.origin, member.name.clone(), member.address)),
                _ => None,
            })
            .collect();
        assert_eq!(up.len(), 15, "one event for each member, with name and address");
        assert_eq!(mesh.count_events(n, is_down), 0);
    }
    // The first contact takes round trips, not timeouts.
    let first = mesh.events[&address(1)].first().map(|(at, _)| at.since(begun)).unwrap();
    assert!(first < Duration::from_millis(30), "{first:?}");
}

#[test]
fn an_item_reaches_sixteen_nodes_once_each() {
    let mut mesh = Mesh::joined(2, 16);
    let mut last = Vec::new();
    for n in 0..64_u8 {
        mesh.clear_events();
        let started_at = mesh.now;
        assert!(mesh.at(usize::from(n % 16), |engine, now| engine.broadcast(&[n; 200], now)));
        mesh.run(SECOND);
        let mut latest = started_at;
        for other in (0..16).filter(|other| *other != usize::from(n % 16)) {
            assert_eq!(mesh.count_events(other, is_item), 1, "node {other}, item {n}");
            let (at, _) = mesh.events[&address(other)]
                .iter()
                .find(|(_, event)| is_item(event))
                .unwrap();
            latest = latest.max(*at);
        }
        last.push(latest.since(started_at));
    }
    last.sort();
    eprintln!(
        "virtual time to the last of 16, 0.2 to 2 ms per hop: p50 {:?}, max {:?}",
        last[32], last[63]
    );
    assert!(last[63] < Duration::from_millis(250), "{last:?}");
}

#[test]
#[cfg_attr(debug_assertions, ignore = "needs an optimized build: cargo xtask release-check")]
fn lengthy_items_survive_30_percent_loss() {
    let mut missed = 0;
    for seed in 0..5 {
        let mut mesh = Mesh::joined(seed, 16);
        mesh.loss_percent = 30;
        mesh.clear_events();
        for n in 0..100_u8 {
            mesh.at(usize::from(n % 16), |engine, now| engine.broadcast(&[n; 300], now));
            mesh.run(Duration::from_millis(20));
        }
        mesh.run(SECOND * 2);
        missed += (0..16)
            .map(|n| mesh.count_events(n, is_item))
            .fold(1500, |left, heard| left - heard.min(left));
        for n in 0..16 {
            assert_eq!(mesh.members(n), 15, "seed {seed}, node {n}");
        }
    }
    eprintln!("missed at 30 % loss: {missed} of 7,500");
    // Anti-entropy delivers the rest, which must be rare.
    assert!(missed <= 8, "{missed}");
}

#[test]
fn the_longest_item_arrives_and_a_longer_one_is_refused() {
    let mut mesh = Mesh::joined(3, 3);
    assert!(!mesh.at(0, |engine, now| engine.broadcast(&[1; MAX_GOSSIP_ITEM_BYTES + 1], now)));
    assert!(!mesh.at(0, |engine, now| engine.broadcast(&[], now)));
    assert!(mesh.at(0, |engine, now| engine.broadcast(&[1; MAX_GOSSIP_ITEM_BYTES], now)));
    mesh.run(SECOND);
    for n in 1..3 {
        let wanted = |event: &Event| *event == Event::Item(vec![1; MAX_GOSSIP_ITEM_BYTES]);
        assert_eq!(mesh.count_events(n, wanted), 1);
        assert_eq!(mesh.count_events(n, is_item), 1);
    }
    assert!(
        mesh.recorded
            .iter()
            .all(|packet| packet.bytes.len() <= TARGET_DATAGRAM_BYTES)
    );
}

#[test]
#[cfg_attr(debug_assertions, ignore = "needs an optimized build: cargo xtask release-check")]
fn lengthy_every_item_of_a_burst_arrives() {
    let mut mesh = Mesh::joined(4, 8);
    for n in 0..1000_u32 {
        mesh.at(0, |engine, now| engine.broadcast(&n.to_be_bytes().repeat(20), now));
        mesh.run(Duration::from_millis(1));
    }
    mesh.run(SECOND * 30);
    for n in 1..8 {
        assert_eq!(mesh.count_events(n, is_item), 1000, "node {n}");
    }
}

#[test]
fn a_dead_node_is_removed_and_its_successor_joins() {
    let mut mesh = Mesh::joined(5, 5);
    mesh.clear_events();
    mesh.kill(3);
    mesh.run(SECOND * 15);
    let gone = |event: &Event| *event == Event::Down(identity(3, 0).origin);
    for n in [0, 1, 2, 4] {
        assert_eq!(mesh.members(n), 3);
        assert_eq!(mesh.count_events(n, gone), 1);
    }
    mesh.start(3, 1);
    mesh.run(SECOND * 3);
    for n in [0, 1, 2, 4] {
        assert_eq!(mesh.count_events(n, found(3, 1)), 1, "node {n}");
    }
}

#[test]
fn a_restarted_node_replaces_its_predecessor() {
    let mut mesh = Mesh::joined(6, 5);
    mesh.clear_events();
    mesh.kill(3);
    mesh.start(3, 1);
    mesh.run(SECOND * 3);
    for n in [0, 1, 2, 4] {
        let events = &mesh.events[&address(n)];
        let gone = Event::Down(node_origin(3));
        let down = events.iter().position(|(_, event)| *event == gone);
        let up = events.iter().position(|(_, event)| found(3, 1)(event));
        assert!(down.is_some(), "node {n}: {events:?}");
        assert!(up.is_some(), "node {n}: {events:?}");
        assert!(down < up, "node {n}: {events:?}");
        assert_eq!(mesh.members(n), 4);
    }
}

#[test]
fn a_node_rejoins_although_its_clock_went_back_a_day() {
    let mut mesh = Mesh::joined(7, 4);
    mesh.kill(3);
    let mut me = identity(3, 1);
    me.rank -= 86_400;
    mesh.start_with(me, TestSeal::new("test", 9, 77));
    mesh.run(SECOND * 60);
    for n in 0..4 {
        assert_eq!(mesh.members(n), 3, "node {n}");
    }
    assert!(mesh.count_events(0, found(3, 1)) >= 1);
}

#[test]
fn leaving_node_is_removed_immediately_and_permanently() {
    let mut mesh = Mesh::joined(8, 5);
    mesh.clear_events();
    let left_at = mesh.now;
    mesh.at(2, |engine, now| engine.leave(now));
    mesh.run(SECOND * 20);
    for n in [0, 1, 3, 4] {
        let events: Vec<_> = mesh.events[&address(n)]
            .iter()
            .filter(|(_, event)| !is_item(event))
            .collect();
        let down_events = events.iter().filter(|(_, event)| *event == Event::Down(node_origin(2)));
        assert_eq!(down_events.count(), 1, "{events:?}");
        let leave_events = events.iter().filter(|(_, event)| *event == Event::Left(node_origin(2)));
        let leave_events = leave_events.count();
        assert!(leave_events > 0, "{events:?}");
        assert_eq!(leave_events, events.len() - 1, "{events:?}");
        let after = events[0].0.since(left_at);
        assert!(after < Duration::from_millis(5), "{after:?}");
    }
}

fn node_origin(n: usize) -> Origin {
    identity(n, 0).origin
}

#[test]
fn node_is_removed_permanently_if_its_leave_message_is_lost() {
    let mut mesh = Mesh::joined(22, 5);
    mesh.clear_events();
    for other in [0, 1, 3, 4] {
        mesh.cut.insert((address(2), address(other)));
    }
    mesh.at(2, |engine, now| engine.leave(now));
    mesh.run(Duration::from_millis(10));
    mesh.cut.clear();
    // The others probe it, suspect it, and report that it is down.
    mesh.run(SECOND * 30);
    for n in [0, 1, 3, 4] {
        let gone = |event: &Event| *event == Event::Down(node_origin(2));
        assert_eq!(
            (mesh.count_events(n, gone), mesh.count_events(n, is_up)),
            (1, 0),
            "node {n}"
        );
    }
}

#[test]
fn a_node_that_left_does_not_rejoin_when_declared_down() {
    let mut mesh = Mesh::joined(24, 3);
    mesh.at(2, |engine, now| engine.leave(now));
    mesh.run(SECOND);
    mesh.clear_events();
    let header = foca::Header {
        src: identity(0, 0),
        src_incarnation: 0,
        dst: identity(2, 0),
        message: foca::Message::Gossip,
    };
    let mut body = Vec::new();
    let mut codec = Codec { address: address(0) };
    foca::Codec::encode_header(&mut codec, &header, &mut body).unwrap();
    body.extend([0, 1]);
    let you_are_down = foca::Member::down(identity(2, 0));
    foca::Codec::encode_member(&mut codec, &you_are_down, &mut body).unwrap();
    mesh.at(2, |engine, now| {
        assert!(engine.handle_body(address(0), node_origin(0), Kind::Swim, &body, now));
        engine.flush(now);
        assert_eq!(engine.swim.me(), &identity(2, 0), "it keeps its identity");
    });
    mesh.run(SECOND * 5);
    assert_eq!(mesh.count_events(0, is_up), 0);
}

#[test]
fn without_seeds_nodes_retry_the_addresses_of_lost_members() {
    let mut mesh = Mesh::joined(23, 2);
    for n in 0..2 {
        mesh.at(n, |engine, now| engine.address_book = AddressBook::new(address(n), now));
        mesh.cut.insert((address(n), address(1 - n)));
    }
    mesh.run(SECOND * 20);
    assert_eq!((mesh.members(0), mesh.members(1)), (0, 0));
    mesh.cut.clear();
    mesh.run(SECOND * 10);
    assert_eq!((mesh.members(0), mesh.members(1)), (1, 1));
}

#[test]
fn the_halves_of_a_split_cluster_find_each_other() {
    for (a, b) in [(3, 3), (5, 1)] {
        let mut mesh = Mesh::joined(9, a + b);
        for left in 0..a {
            for right in a..a + b {
                mesh.cut.insert((address(left), address(right)));
                mesh.cut.insert((address(right), address(left)));
            }
        }
        mesh.run(SECOND * 40);
        // Each half has removed the other.
        assert_eq!((mesh.members(0), mesh.members(a)), (a - 1, b - 1));
        mesh.cut.clear();
        mesh.run(SECOND * 30);
        for n in 0..a + b {
            assert_eq!(mesh.members(n), a + b - 1, "node {n}");
        }
    }
}

#[test]
fn only_the_recipient_can_respond_to_a_request() {
    let mut mesh = Mesh::joined(10, 3);
    let (sender, mut receiver) = oneshot::channel();
    let to = identity(2, 0).to_member();
    mesh.at(1, |engine, now| {
        engine.request(&to, &[5; MAX_GOSSIP_ITEM_BYTES], sender, now)
    });
    mesh.run(Duration::from_millis(20));
    let received = mesh.events[&address(2)].iter().find_map(|(_, event)| match event {
        Event::Request { from, number, request } => Some((from.clone(), *number, request.len())),
        _ => None,
    });
    let (from, number, length) = received.expect("the request arrived");
    assert_eq!(
        (from.clone(), length),
        (identity(1, 0).to_member(), MAX_GOSSIP_ITEM_BYTES)
    );
    // Another node answers first, with the right number.
    mesh.at(0, |engine, now| engine.respond(address(1), number, b"a lie", now));
    mesh.run(Duration::from_millis(20));
    assert!(receiver.try_recv().is_err());
    mesh.at(2, |engine, now| engine.respond(from.address, number, b"the truth", now));
    mesh.run(Duration::from_millis(20));
    assert_eq!(receiver.try_recv().as_deref(), Ok(&b"the truth"[..]));
}

#[test]
fn request_without_response_times_out_after_a_second() {
    let mut mesh = Mesh::joined(11, 2);
    let (sender, mut receiver) = oneshot::channel();
    let to = identity(1, 0).to_member();
    mesh.at(0, |engine, now| engine.request(&to, b"?", sender, now));
    mesh.run(Duration::from_millis(900));
    assert_eq!(receiver.try_recv(), Err(oneshot::error::TryRecvError::Empty));
    mesh.run(Duration::from_millis(200));
    assert_eq!(receiver.try_recv(), Err(oneshot::error::TryRecvError::Closed));
}

#[test]
fn recorded_datagrams_are_never_accepted() {
    let mut mesh = Mesh::joined(12, 4);
    for n in 0..20_u8 {
        mesh.at(0, |engine, now| engine.broadcast(&[n; 40], now));
        mesh.run(Duration::from_millis(10));
    }
    mesh.at(3, |engine, now| engine.leave(now));
    mesh.run(SECOND);
    let all = mesh.recorded.clone();
    // Replays everything to the right node and to all others.
    mesh.start(3, 1);
    mesh.run(SECOND * 5);
    let before = accepted(&mesh);
    for packet in all.iter().filter(|packet| packet.to != address(3)) {
        for to in 0..3 {
            mesh.now = mesh.now.plus(Duration::from_millis(70));
            deliver(&mut mesh, packet.from, to, packet.bytes.clone());
        }
    }
    assert_eq!(accepted(&mesh), before, "no replayed datagram was taken");
    let replayed: u64 = (0..3).map(|n| mesh.counters[&address(n)].replayed.get()).sum();
    assert!(replayed > 0, "the counter shows them");
    for n in 0..3 {
        assert_eq!(mesh.members(n), 3, "a replayed leave message removes no member");
    }
}

/// How many datagrams all nodes together have accepted.
fn accepted(mesh: &Mesh) -> u64 {
    let counters = mesh.counters.values();
    counters.map(|counters| counters.datagrams_accepted.get()).sum()
}

#[test]
fn duplicates_and_reordering_change_nothing() {
    let mut mesh = Mesh::joined(13, 4);
    mesh.duplicate_percent = 50;
    mesh.clear_events();
    for n in 0..50_u8 {
        mesh.at(0, |engine, now| engine.broadcast(&[n; 40], now));
    }
    mesh.run(SECOND * 2);
    for n in 1..4 {
        assert_eq!(mesh.count_events(n, is_item), 50);
    }
    assert!(mesh.counters[&address(1)].replayed.get() > 0);
}

#[test]
fn nodes_of_another_cluster_or_key_cannot_join() {
    for (cluster, key) in [("other", 9), ("test", 8)] {
        let mut mesh = Mesh::joined(14, 2);
        mesh.start_with(identity(2, 0), TestSeal::new(cluster, key, 5));
        mesh.run(SECOND * 5);
        assert_eq!((mesh.members(0), mesh.members(2)), (1, 0), "{cluster} {key}");
        assert!(mesh.counters[&address(0)].undecryptable.get() > 0);
        let answered = mesh.recorded.iter().any(|packet| packet.to == address(2));
        assert!(!answered, "a sender without the key gets no answer at all");
    }
}

#[test]
fn an_unproven_source_never_gets_more_bytes_than_it_sent() {
    let mut mesh = Mesh::joined(15, 3);
    let all = mesh.recorded.clone();
    // The replayed datagrams claim to come from the victim, so everything sent there is amplification.
    let victim = SocketAddr::from(([192, 0, 2, 66], 53));
    let before = mesh.recorded.len();
    let mut sent = 0;
    for packet in &all {
        mesh.now = mesh.now.plus(Duration::from_millis(100));
        sent += packet.bytes.len();
        mesh.deliver(&Packet {
            from: victim,
            ..packet.clone()
        });
    }
    let caused: Vec<_> = mesh.recorded[before..]
        .iter()
        .filter(|packet| packet.to == victim)
        .collect();
    assert!(!caused.is_empty(), "the source gets a challenge");
    assert!(caused.iter().all(|packet| packet.bytes.len() == MIN_DATAGRAM_BYTES));
    assert!(caused.iter().map(|packet| packet.bytes.len()).sum::<usize>() <= sent);
}

#[test]
fn a_flood_from_one_source_does_not_stop_others() {
    let mut mesh = Mesh::joined(16, 3);
    mesh.clear_events();
    let flooder = SocketAddr::from(([192, 0, 2, 66], 53));
    for round in 0..100_u8 {
        for _ in 0..200 {
            deliver(&mut mesh, flooder, 1, vec![round; 500]);
        }
        mesh.at(0, |engine, now| engine.broadcast(&[round; 50], now));
        mesh.run(Duration::from_millis(10));
    }
    // A new node joins during the flood.
    mesh.start(3, 0);
    for _ in 0..300 {
        deliver(&mut mesh, flooder, 0, vec![0; 500]);
        mesh.run(Duration::from_millis(10));
    }
    assert_eq!(mesh.count_events(1, is_item), 100, "members get through");
    assert_eq!(mesh.members(3), 3, "the new node joins");
    // Only a few of 20,000 datagrams are decrypted.
    let attempts = mesh.counters[&address(1)].undecryptable.get();
    assert!(attempts <= 32 + 16 * 5, "{attempts}");
    assert!(mesh.counters[&address(1)].limited.get() > 19_000);
}

#[test]
fn a_flood_from_many_sources_does_not_delay_members() {
    let mut mesh = Mesh::joined(17, 3);
    mesh.clear_events();
    for n in 0..20_000_u32 {
        let from = SocketAddr::from(((n | 0x2000_0000).to_be_bytes(), 53));
        deliver(&mut mesh, from, 1, vec![1; 300]);
    }
    mesh.at(0, |engine, now| engine.broadcast(b"an item during the flood", now));
    mesh.run(SECOND);
    assert_eq!(mesh.count_events(1, is_item), 1);
    // All unproven sources share one bucket.
    assert!(mesh.counters[&address(1)].undecryptable.get() <= 520);
}

#[test]
fn a_slow_node_does_not_suspect_others() {
    let mut mesh = Mesh::joined(18, 4);
    mesh.clear_events();
    // Node 1 is suspended for two seconds, while the others run.
    let mut suspended = mesh.nodes.remove(&address(1)).unwrap();
    mesh.run(SECOND * 2);
    let now = mesh.now;
    suspended.run_timers(now);
    assert!(suspended.swim.stretch() > 1);
    mesh.nodes.insert(address(1), suspended);
    mesh.run(SECOND * 20);
    let slow = |event: &Event| matches!(event, Event::Slow(lag) if *lag > SECOND);
    assert_eq!(mesh.count_events(1, slow), 1);
    assert_eq!(mesh.count_events(1, is_down), 0, "it removes no member");
    // After a while its timeouts are normal again.
    mesh.run(SECOND * 30);
    assert_eq!(mesh.nodes[&address(1)].swim.stretch(), 1);
    for n in 0..4 {
        assert_eq!(mesh.members(n), 3);
    }
}

#[test]
fn nodes_that_often_stall_remove_a_dead_one_and_no_other() {
    for times in [[200, 500], [500, 1_000], [500, 3_000], [900, 2_000]] {
        let [stall, between] = times.map(Duration::from_millis);
        let mut mesh = Mesh::joined(21, 4);
        mesh.clear_events();
        mesh.kill(3);
        let killed = mesh.now;
        while mesh.now.since(killed) < SECOND * 30 {
            // All nodes stall, as on a host that is overloaded or throttles their CPU time.
            mesh.now = mesh.now.plus(stall);
            mesh.run(between);
        }
        for n in 0..3 {
            let heard = (mesh.count_events(n, is_down), mesh.members(n));
            assert_eq!(heard, (1, 2), "node {n}, {stall:?} after every {between:?}");
        }
    }
}

#[test]
fn simulation_is_deterministic_for_a_random_seed() {
    let run = |seed| {
        let mut mesh = Mesh::joined(seed, 6);
        mesh.loss_percent = 20;
        mesh.at(0, |engine, now| engine.broadcast(b"once", now));
        mesh.run(SECOND * 5);
        mesh.recorded
            .iter()
            .map(|packet| (packet.to, packet.bytes.clone()))
            .collect::<Vec<_>>()
    };
    assert_eq!(run(1), run(1));
    assert_ne!(run(1), run(2));
}

#[test]
fn an_idle_cluster_is_quiet() {
    let mut mesh = Mesh::joined(19, 16);
    mesh.run(SECOND * 30);
    let sent = |mesh: &Mesh| -> u64 { mesh.counters.values().map(|counters| counters.bytes_sent.get()).sum() };
    let before = sent(&mesh);
    mesh.run(SECOND * 60);
    let per_node = (sent(&mesh) - before) / 16 / 60;
    eprintln!("16 idle nodes: {per_node} bytes sent per node and second");
    assert!(per_node < 2_000, "{per_node}");
}

#[test]
fn an_idle_node_sleeps_until_it_has_a_membership_update() {
    let mut mesh = Mesh::joined(25, 16);
    mesh.wakeups = 0;
    mesh.run(SECOND * 30);
    assert!(mesh.wakeups <= 3 * 16 * 30, "{}", mesh.wakeups);
    // Probes alone, one a second, would not tell every node of the new one in this time.
    mesh.start(16, 0);
    mesh.run(SECOND);
    assert!((0..16).all(|n| mesh.members(n) == 16));
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(256))]

    /// Junk from members and strangers causes no panic, gets no answer, and does not disturb the cluster.
    #[test]
    fn random_and_truncated_datagrams_change_nothing(
        junk in proptest::collection::vec(proptest::collection::vec(any::<u8>(), 0..1600), 1..8),
        cut in any::<proptest::sample::Index>(),
        flip in any::<proptest::sample::Index>(),
    ) {
        let mut mesh = Mesh::joined(20, 2);
        let one = mesh.recorded[cut.index(mesh.recorded.len())].clone();
        let before = accepted(&mesh);
        let stranger = SocketAddr::from(([192, 0, 2, 66], 53));
        for bytes in junk {
            deliver(&mut mesh, stranger, 0, bytes.clone());
            deliver(&mut mesh, address(1), 0, bytes);
        }
        let mut truncated = one.clone();
        truncated.bytes.truncate(flip.index(one.bytes.len()));
        mesh.deliver(&truncated);
        let mut flipped = one.clone();
        let at = flip.index(one.bytes.len());
        flipped.bytes[at] ^= 1;
        mesh.deliver(&flipped);
        prop_assert_eq!(accepted(&mesh), before);
        prop_assert!(mesh.recorded.iter().all(|packet| packet.to != stranger));
        prop_assert_eq!((mesh.members(0), mesh.members(1)), (1, 1));
    }

    /// A member has the key, but may be broken.
    #[test]
    fn malformed_bodies_from_a_member_do_no_harm(
        kind in 1_u8..9,
        body in proptest::collection::vec(any::<u8>(), 0..200),
    ) {
        let mut mesh = Mesh::joined(21, 2);
        let now = mesh.now;
        let node = mesh.nodes.get_mut(&address(0)).unwrap();
        let kind = match kind {
            1..=2 => Kind::Hello,
            3 | 8 => Kind::Swim,
            4 => Kind::Items,
            5 => Kind::Request,
            6 => Kind::Response,
            _ => Kind::Swim,
        };
        node.handle_body(address(1), identity(1, 0).origin, kind, &body, now);
        node.flush(now);
        mesh.run(SECOND);
        prop_assert_eq!((mesh.members(0), mesh.members(1)), (1, 1));
    }
}
