use std::collections::BTreeMap;

use proptest::collection::{btree_set, vec};
use proptest::prelude::*;

use super::*;

fn address_of(n: usize) -> SocketAddr {
    SocketAddr::from(([10, 1, (n / 250) as u8, (n % 250) as u8 + 1], 7946))
}

const ME: usize = 60_000;
const SECOND: Duration = Duration::from_secs(1);

/// All addresses that a node without members contacts.
fn contacted(address_book: &mut AddressBook, now: Moment) -> BTreeSet<SocketAddr> {
    let rounds = address_book.addresses.len() / ALONE_BATCH + 1;
    (0..rounds)
        .flat_map(|_| address_book.start_round(std::iter::empty(), std::iter::empty(), now))
        .collect()
}

#[test]
fn old_pods_behind_a_dns_name_do_not_crowd_out_new_ones() {
    let mut now = Moment::ORIGIN;
    let mut address_book = AddressBook::new(address_of(ME), now);
    for pods in 0..200 {
        now = now.plus(SECOND * 300);
        let pods: BTreeSet<_> = (pods * 40..pods * 40 + 50).map(address_of).collect();
        address_book.update_seed(0, pods.iter().copied(), now);
        assert_eq!(contacted(&mut address_book, now), pods);
    }
}

#[test]
fn suggestions_replace_older_ones_but_never_a_seeds_address() {
    let mut now = Moment::ORIGIN;
    let mut address_book = AddressBook::new(address_of(ME), now);
    address_book.update_seed(0, (0..100).map(address_of), now);
    for n in 0..3000 {
        now = now.plus(Duration::from_millis(1));
        address_book.suggest([address_of(1000 + n)], now);
    }
    assert_eq!(address_book.addresses.len(), MAX_ADDRESSES);
    let contacted = contacted(&mut address_book, now);
    assert!(
        (0..100).all(|n| contacted.contains(&address_of(n))),
        "all addresses of the seed"
    );
    let newest = 3000 - (MAX_ADDRESSES - 100)..3000;
    assert!(newest.into_iter().all(|n| contacted.contains(&address_of(1000 + n))));
}

#[test]
fn a_failed_lookup_keeps_the_addresses() {
    let mut address_book = AddressBook::new(address_of(ME), Moment::ORIGIN);
    address_book.update_seed(0, [address_of(1)], Moment::ORIGIN);
    let later = Moment::ORIGIN.plus(SECOND * 86_400);
    address_book.update_seed(0, [], later);
    assert_eq!(
        address_book.start_round(std::iter::empty(), std::iter::empty(), later),
        [address_of(1)]
    );
}

#[test]
fn a_node_does_not_contact_its_own_addresses() {
    let mut address_book = AddressBook::new(address_of(ME), Moment::ORIGIN);
    address_book.update_seed(0, [address_of(1), address_of(2)], Moment::ORIGIN);
    address_book.mark_own(address_of(1));
    assert_eq!(
        address_book.start_round(std::iter::empty(), std::iter::empty(), Moment::ORIGIN),
        [address_of(2)]
    );
    // The address disappeared, and returned for another node.
    address_book.update_seed(0, [address_of(2)], Moment::ORIGIN);
    address_book.start_round(std::iter::empty(), std::iter::empty(), Moment::ORIGIN);
    address_book.update_seed(0, [address_of(1), address_of(2)], Moment::ORIGIN);
    let contacted = address_book.start_round(std::iter::empty(), std::iter::empty(), Moment::ORIGIN);
    assert_eq!(contacted, [address_of(1), address_of(2)]);
}

/// A change of the address book.
#[derive(Debug, Clone)]
enum Step {
    LookedUp(usize, BTreeSet<usize>),
    Suggested(BTreeSet<usize>),
    Members(BTreeSet<usize>),
    Later(u64),
    Round,
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let addresses = |limit: usize| btree_set(0_usize..3000, 0..limit);
    let step = prop_oneof![
        (0_usize..4, addresses(256)).prop_map(|(seed, addresses)| Step::LookedUp(seed, addresses)),
        addresses(400).prop_map(Step::Suggested),
        addresses(20).prop_map(Step::Members),
        (1_u64..400).prop_map(Step::Later),
        Just(Step::Round),
    ];
    vec(step, 1..40)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    /// The seeds have at most 4 x 255 addresses at a time, which all fit in the address book.
    #[test]
    fn only_seeds_members_and_recent_suggestions_are_kept(steps in steps()) {
        let mut now = Moment::ORIGIN.plus(SECOND * 1000);
        let mut address_book = AddressBook::new(address_of(ME), now);
        let mut by_seed: BTreeMap<usize, BTreeSet<usize>> = BTreeMap::new();
        let mut suggested_at: BTreeMap<usize, Moment> = BTreeMap::new();
        let mut members = BTreeSet::new();
        let mut was_full = false;
        for step in steps {
            match step {
                Step::LookedUp(seed, addresses) => {
                    address_book.update_seed(seed, addresses.iter().map(|n| address_of(*n)), now);
                    if !addresses.is_empty() {
                        by_seed.insert(seed, addresses);
                    }
                }
                Step::Suggested(addresses) => {
                    address_book.suggest(addresses.iter().map(|n| address_of(*n)), now);
                    suggested_at.extend(addresses.into_iter().map(|n| (n, now)));
                }
                Step::Members(current) => members = current.into_iter().map(address_of).collect(),
                Step::Later(secs) => now = now.plus(SECOND * secs as u32),
                Step::Round => {}
            }
            prop_assert!(address_book.addresses.len() <= MAX_ADDRESSES);
            was_full |= address_book.addresses.len() == MAX_ADDRESSES;
            let contacted = address_book.start_round(members.iter().copied(), std::iter::empty(), now);
            let may_contact = |address| address_book.addresses.contains_key(address) && !members.contains(address);
            prop_assert!(contacted.iter().all(may_contact));
            let is_kept = |n: &usize| address_book.addresses.contains_key(&address_of(*n));
            let from_seeds = || by_seed.values().flatten();
            suggested_at.retain(|_, at| now.since(*at) < SUGGESTION_LIFETIME);
            prop_assert!(from_seeds().all(is_kept), "an address of a seed is missing");
            prop_assert!(was_full || suggested_at.keys().all(is_kept), "the address book had space");
            let needed = from_seeds().chain(suggested_at.keys()).map(|n| address_of(*n));
            let needed: BTreeSet<_> = needed.chain(members.iter().copied()).collect();
            prop_assert_eq!(address_book.addresses.keys().find(|kept| !needed.contains(kept)), None);
        }
    }
}
