//! A node accepts each datagram at most once, delivers what it contains, and amplifies no traffic. Every message
//! survives a round trip.
//!
//! Each record of the input is the plaintext of a datagram. This target encrypts it and answers the node's challenge.
//! The node has no sockets. The whole input is also read as one message.
#![cfg_attr(fuzzing, no_main)]

#[allow(dead_code, unused_imports)]
#[path = "../../../crates/authmesh-gossip/src"]
mod gossip {
    pub(crate) mod broadcast;
    pub(crate) mod counters;
    pub(crate) mod datagram;
    pub(crate) mod engine;
    pub(crate) mod swim;
    pub(crate) mod testing;
}

use std::ops::Range;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use authmesh_core::ports::DatagramSeal as _;
use authmesh_fuzz::seeds::golden_vectors;
use authmesh_fuzz::{SEPARATOR, records};
use authmesh_proto::gossip::message::{Item, Request, Response};
use authmesh_proto::statement::Statement;
use datagram::Kind;
use engine::Event;
use foca::Codec as _;
use gossip::{broadcast, counters, datagram, engine, swim, testing};
use testing::{Mesh, Packet, TestSeal, address};

authmesh_fuzz::target!(check, seeds);

// Offsets in the plaintext of a datagram.
const SESSION: Range<usize> = 17..33;
const KIND: usize = 41;
const BODY: usize = 44;

const MAX_DATAGRAMS: usize = 8;

/// Has the key of the nodes of a [`Mesh`].
static SEAL: LazyLock<Arc<TestSeal>> = LazyLock::new(|| TestSeal::new("test", 9, 0));

fn seeds() -> Vec<Vec<u8>> {
    let mut seeds = golden_vectors(concat!(
        include_str!("../../../crates/authmesh-proto/tests/golden/extended.rs"),
        include_str!("../../../crates/authmesh-proto/tests/golden/gossip.rs"),
        include_str!("../../../crates/authmesh-proto/tests/golden/plain.rs"),
    ));
    let mut mesh = Mesh::joined(1, 3);
    mesh.at(1, |node, now| {
        let (sender, _) = tokio::sync::oneshot::channel();
        node.request(&testing::identity(0, 0).to_member(), b"request", sender, now);
        node.respond(address(0), 1, b"response", now);
        node.broadcast(b"item", now);
    });
    mesh.kill(2);
    mesh.run(Duration::from_secs(5));
    mesh.at(1, |node, now| node.leave(now));
    mesh.recorded
        .retain(|packet| packet.from == address(1) && packet.to == address(0));
    let datagrams: Vec<_> = mesh
        .recorded
        .iter()
        .map(|packet| SEAL.open(&packet.bytes).unwrap())
        .collect();
    seeds.extend(datagrams.chunks(3).map(|chunk| chunk.join(SEPARATOR)));
    seeds
}

fn check(input: &[u8]) {
    check_message(input);
    let mut mesh = Mesh::new(1);
    mesh.start(0, 0);
    let mut session = [0; 16];
    let mut accepted = Vec::new();
    for record in records(input).into_iter().take(MAX_DATAGRAMS) {
        let mut plaintext = record.to_vec();
        plaintext.resize(record.len().max(BODY), 0);
        let is_accepted =
            send(&mut mesh, &mut plaintext, &mut session) || send(&mut mesh, &mut plaintext, &mut session);
        if is_accepted {
            check_body(&plaintext, &mesh);
            mesh.run(testing::TIMINGS.probe_period);
            accepted.push((plaintext, session));
        }
    }
    for (mut plaintext, mut session) in accepted {
        assert!(!send(&mut mesh, &mut plaintext, &mut session), "a replay is accepted");
    }
}

/// Returns whether the node accepts the datagram. If the node responds with a challenge, updates `session`.
fn send(mesh: &mut Mesh, plaintext: &mut [u8], session: &mut [u8; 16]) -> bool {
    plaintext[SESSION].copy_from_slice(session);
    let packet = Packet {
        from: address(1),
        to: address(0),
        bytes: SEAL.seal(plaintext),
    };
    let accepted_count = |mesh: &Mesh| mesh.counters[&packet.to].datagrams_accepted.get();
    let count_before = accepted_count(mesh);
    mesh.clear_events();
    mesh.recorded.clear();
    mesh.deliver(&packet);
    if accepted_count(mesh) > count_before {
        return true;
    }
    assert_eq!(mesh.events[&packet.to], []);
    if plaintext[KIND] != Kind::Challenge as u8
        && let Some(challenge) = mesh.recorded.pop()
    {
        assert!(mesh.recorded.is_empty(), "traffic is amplified");
        assert!(challenge.bytes.len() <= packet.bytes.len(), "traffic is amplified");
        session.copy_from_slice(&SEAL.open(&challenge.bytes).unwrap()[BODY..][..SESSION.len()]);
    }
    false
}

fn check_body(plaintext: &[u8], mesh: &Mesh) {
    let length = u16::from_be_bytes([plaintext[BODY - 2], plaintext[BODY - 1]]);
    let body = &plaintext[BODY..][..length.into()];
    let items = broadcast::parse_items(body);
    if let Some(items) = &items {
        let encode = |item: &&[u8]| [&(item.len() as u16).to_be_bytes(), *item].concat();
        assert_eq!(items.iter().flat_map(encode).collect::<Vec<_>>(), body);
    }
    for (_, event) in &mesh.events[&address(0)] {
        match event {
            Event::Item(item) => assert!(items.as_ref().unwrap().contains(&&item[..])),
            Event::Request { number, request, .. } => assert_eq!([&number.to_be_bytes(), &request[..]].concat(), body),
            _ => {}
        }
    }
    check_swim_message(body);
}

/// The header and each member have only one encoding.
fn check_swim_message(body: &[u8]) {
    let mut codec = swim::Codec { address: address(0) };
    let mut rest = body;
    // The codec replaces the address of an unknown receiver.
    let Some(header) = codec
        .decode_header(&mut rest)
        .ok()
        .filter(|header| !header.dst.is_unknown())
    else {
        return;
    };
    let mut encoded = Vec::new();
    codec.encode_header(&header, &mut encoded).unwrap();
    let member_count = rest.split_off(..2).unwrap_or_default();
    encoded.extend(member_count);
    while let Ok(member) = codec.decode_member(&mut rest) {
        codec.encode_member(&member, &mut encoded).unwrap();
    }
    assert!(body.starts_with(&encoded), "a SWIM message has a second encoding");
}

fn check_message(bytes: &[u8]) {
    macro_rules! round_trip {
        ($($type:ident),*) => {$(
            if let Ok(message) = $type::decode(bytes) {
                assert_eq!($type::decode(&message.encode()), Ok(message));
            }
        )*};
    }
    round_trip!(Item, Request, Response, Statement);
}
