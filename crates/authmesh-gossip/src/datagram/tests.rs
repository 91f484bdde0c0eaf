use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use authmesh_proto::ident::Origin;
use authmesh_proto::time::Moment;
use proptest::prelude::*;

use super::window::{WINDOW, Window};
use super::*;

const A: Origin = Origin([1; 16]);
const B: Origin = Origin([2; 16]);

fn address_of(n: u8) -> SocketAddr {
    SocketAddr::from(([10, 0, 0, n], 7946))
}

fn second(n: u64) -> Moment {
    Moment::ORIGIN.plus(Duration::from_secs(100 + n))
}

/// A source of numbers that do not repeat.
fn numbers() -> impl FnMut(&mut [u8]) {
    let mut next = 0_u64;
    move |bytes| {
        next += 1;
        for (n, byte) in bytes.iter_mut().enumerate() {
            *byte = next.to_le_bytes()[n % 8] ^ 0x5a;
        }
    }
}

/// The shortest datagram: a greeting from `A`, which has no session yet.
fn hello(sequence: u64) -> Datagram {
    Datagram {
        origin: A,
        session: NO_SESSION,
        sequence,
        kind: Kind::Hello,
        body: Vec::new(),
    }
}

/// Lets `a` prove itself to `b`. Returns its first datagram, and those that it sent again.
fn proven(a: &mut Links, b: &mut Links, random: &mut dyn FnMut(&mut [u8]), now: Moment) -> (Vec<u8>, Vec<Vec<u8>>) {
    let first = a.outgoing(address_of(2), Kind::Swim, b"first", now, random).unwrap();
    let Action::Challenge(challenge) = b.incoming(address_of(1), &first, now, random) else {
        panic!("an unproven sender must get a challenge")
    };
    let Action::Resend(again) = a.incoming(address_of(2), &challenge, now, random) else {
        panic!("a challenge must be answered")
    };
    for plain in &again {
        let action = b.incoming(address_of(1), plain, now, random);
        assert!(matches!(action, Action::Accept { origin: A, .. }), "{action:?}");
    }
    (first, again)
}

#[test]
fn a_challenge_is_as_short_as_the_shortest_datagram() {
    let plain = hello(0);
    assert_eq!(plain.encode().len() + ENVELOPE_OVERHEAD, MIN_DATAGRAM_BYTES);
    let longest = Datagram {
        body: vec![7; MAX_BODY_BYTES],
        ..plain
    };
    assert_eq!(longest.encode().len() + ENVELOPE_OVERHEAD, MAX_DATAGRAM_BYTES);
    assert_eq!(Datagram::decode(&longest.encode()), Some(longest));
}

#[test]
fn the_first_contact_takes_one_round_trip_and_loses_nothing() {
    let mut a = Links::new(A);
    let mut b = Links::new(B);
    let mut random = numbers();
    let now = second(0);
    let sent: Vec<_> = (0..3_u8)
        .map(|n| a.outgoing(address_of(2), Kind::Items, &[n], now, &mut random).unwrap())
        .collect();
    let answers: Vec<_> = sent
        .iter()
        .map(|plain| b.incoming(address_of(1), plain, now, &mut random))
        .collect();
    let mut taken = Vec::new();
    for answer in answers {
        let Action::Challenge(challenge) = answer else {
            panic!("{answer:?}")
        };
        if let Action::Resend(again) = a.incoming(address_of(2), &challenge, now, &mut random) {
            for plain in again {
                let Action::Accept { body, .. } = b.incoming(address_of(1), &plain, now, &mut random) else {
                    panic!()
                };
                taken.extend(body);
            }
        }
    }
    assert_eq!(taken, [0, 1, 2], "each arrives once, although each got a challenge");
}

#[test]
fn a_session_is_valid_only_for_its_address_and_origin() {
    let mut a = Links::new(A);
    let mut b = Links::new(B);
    let mut random = numbers();
    let now = second(0);
    proven(&mut a, &mut b, &mut random, now);
    let next = a.outgoing(address_of(2), Kind::Hello, b"", now, &mut random).unwrap();
    let from_elsewhere = b.incoming(address_of(9), &next, now, &mut random);
    assert!(matches!(from_elsewhere, Action::Challenge(_)), "{from_elsewhere:?}");
    let mut of_another = Datagram::decode(&next).unwrap();
    of_another.origin = Origin([3; 16]);
    let of_another = b.incoming(address_of(1), &of_another.encode(), now, &mut random);
    assert!(matches!(of_another, Action::Challenge(_)), "{of_another:?}");
    let action = b.incoming(address_of(1), &next, now, &mut random);
    assert!(matches!(action, Action::Accept { .. }), "{action:?}");
    assert_eq!(b.incoming(address_of(1), &next, now, &mut random), Action::Replayed);
}

#[test]
fn a_challenge_that_matches_nothing_is_ignored() {
    let mut a = Links::new(A);
    let mut b = Links::new(B);
    let mut random = numbers();
    let now = second(0);
    let first = a.outgoing(address_of(2), Kind::Swim, b"x", now, &mut random).unwrap();
    let Action::Challenge(challenge) = b.incoming(address_of(1), &first, now, &mut random) else {
        panic!()
    };
    let action = a.incoming(address_of(3), &challenge, now, &mut random);
    assert_eq!(action, Action::Stale, "from another address");
    let action = a.incoming(address_of(2), &challenge, now, &mut random);
    assert!(matches!(action, Action::Resend(_)), "{action:?}");
    let action = a.incoming(address_of(2), &challenge, now, &mut random);
    assert_eq!(action, Action::Stale, "a second time");
    // A recorded challenge, replayed during another session.
    let mut b = Links::new(B);
    let later = second(2);
    proven(&mut a, &mut b, &mut random, later);
    assert_eq!(a.incoming(address_of(2), &challenge, later, &mut random), Action::Stale);
}

#[test]
fn a_restarted_receiver_accepts_no_earlier_datagram() {
    let mut a = Links::new(A);
    let mut b = Links::new(B);
    let mut random = numbers();
    let (first, again) = proven(&mut a, &mut b, &mut random, second(0));
    let mut b = Links::new(B);
    for plain in again.iter().chain([&first]) {
        let action = b.incoming(address_of(1), plain, second(1), &mut random);
        assert!(matches!(action, Action::Challenge(_)), "{action:?}");
    }
}

#[test]
fn after_an_hour_of_silence_a_source_must_prove_itself_again() {
    let mut a = Links::new(A);
    let mut b = Links::new(B);
    let mut random = numbers();
    proven(&mut a, &mut b, &mut random, second(0));
    b.sweep(second(3599));
    assert!(b.is_proven(&address_of(1)));
    b.sweep(second(3601));
    assert!(!b.is_proven(&address_of(1)));
    proven(&mut a, &mut b, &mut random, second(3601));
}

#[test]
fn silent_addresses_make_room_in_a_full_table_after_a_minute() {
    let mut links = Links::new(A);
    let mut random = numbers();
    let mut send = |port: u16, now| {
        let to = SocketAddr::from(([10, 0, 0, 2], port));
        links.outgoing(to, Kind::Hello, &[], now, &mut random).is_some()
    };
    assert!((1..=4096).all(|port| send(port, second(0))));
    assert!(!send(4097, second(59)));
    assert!(send(4097, second(61)));
}

#[test]
fn a_challenge_expires_after_five_seconds() {
    let mut a = Links::new(A);
    let mut b = Links::new(B);
    let mut random = numbers();
    let first = a
        .outgoing(address_of(2), Kind::Swim, b"x", second(0), &mut random)
        .unwrap();
    let Action::Challenge(challenge) = b.incoming(address_of(1), &first, second(0), &mut random) else {
        panic!()
    };
    let Action::Resend(again) = a.incoming(address_of(2), &challenge, second(0), &mut random) else {
        panic!()
    };
    let action = b.incoming(address_of(1), &again[0], second(5), &mut random);
    assert!(matches!(action, Action::Challenge(_)), "{action:?}");
}

#[test]
fn unproven_sources_use_bounded_memory() {
    let mut b = Links::new(B);
    let mut random = numbers();
    let mut limited = 0;
    for n in 0..10_000_u32 {
        let from = SocketAddr::from((n.to_be_bytes(), 1));
        let plain = hello(1);
        limited += usize::from(b.incoming(from, &plain.encode(), second(0), &mut random) == Action::Limited);
    }
    assert_eq!(limited, 10_000 - 4096);
    let mut limits = RateLimiter::default();
    for n in 0..100_000_u32 {
        limits.admit(SocketAddr::from((n.to_be_bytes(), 1)), n % 2 == 0, second(0));
    }
    assert!(limits.sources() <= 8192, "{}", limits.sources());
}

#[test]
fn each_source_is_limited_to_its_rate() {
    let mut limits = RateLimiter::default();
    let admitted = |limits: &mut RateLimiter, proven, now| {
        (0..10_000).filter(|_| limits.admit(address_of(1), proven, now)).count()
    };
    assert_eq!(admitted(&mut limits, false, second(0)), 32);
    assert_eq!(admitted(&mut limits, false, second(1)), 16);
    assert_eq!(admitted(&mut limits, false, second(100)), 32);
    assert_eq!(admitted(&mut limits, true, second(100)), 5000);
    let others = (0..2000_u32).filter(|n| limits.admit(SocketAddr::from((n.to_be_bytes(), 1)), false, second(200)));
    assert_eq!(others.count(), 512, "all unproven sources together");
}

proptest! {
    /// Compares the window with a complete set.
    #[test]
    fn window_rejects_replays(steps in proptest::collection::vec((0_u64..3000, any::<bool>()), 1..400)) {
        let mut window = Window::starting_at(5000);
        let mut taken = BTreeSet::from([5000_u64]);
        let mut highest = 5000_u64;
        for (by, ahead) in steps {
            let sequence = if ahead { highest + by / 2 } else { highest.saturating_sub(by) };
            let expected = sequence + WINDOW > highest && taken.insert(sequence);
            prop_assert_eq!(window.accept(sequence), expected, "{} of {}", sequence, highest);
            highest = highest.max(sequence);
        }
    }

    #[test]
    fn any_decrypted_bytes_are_handled_without_a_panic(bytes in proptest::collection::vec(any::<u8>(), 0..400)) {
        let mut a = Links::new(A);
        let mut random = numbers();
        a.outgoing(address_of(2), Kind::Hello, b"", second(0), &mut random).unwrap();
        let mut tagged = bytes.clone();
        if let Some(first) = tagged.first_mut() { *first = TAG; }
        for bytes in [bytes, tagged] {
            let incoming = a.incoming(address_of(2), &bytes, second(0), &mut random);
            let is_taken = matches!(incoming, Action::Accept { .. } | Action::Resend(_));
            prop_assert!(!is_taken);
        }
    }
}
