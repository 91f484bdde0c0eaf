//! No second cluster is bootstrapped while one is running.

use core::time::Duration;
use std::vec::Vec;

use super::net::{Net, expecting, member_info};
use super::{GossipConfig, Moment};
use crate::gossip::Seeds;
use crate::gossip::view::View;
use crate::ident::Origin;

fn seeds(named: &[u8], responding: &[u8]) -> Seeds {
    let who = |number: &u8| responding.contains(number).then(|| member_info(*number).origin);
    Seeds {
        resolved: true,
        addresses: named.iter().map(who).collect(),
    }
}

/// Whether a member of `group`, which has met only that group, would bootstrap a cluster so many seconds after its
/// start.
fn may_bootstrap(group: &[u8], named: &[u8], secs: u64) -> bool {
    group.iter().any(|me| {
        let mut view = View::new(&member_info(*me), Moment::ORIGIN);
        for other in group.iter().filter(|other| *other != me) {
            assert!(view.add_member(Moment::ORIGIN, &member_info(*other), 100));
            let member = view.get_mut(&member_info(*other).origin).unwrap();
            member.synced = true;
        }
        view.seeds = Some(seeds(named, group));
        view.may_bootstrap(Moment::ORIGIN.plus(Duration::from_secs(secs)), &GossipConfig::default())
    })
}

/// All ways to split up to five nodes into two groups and some that are down, for all sets of seeds.
#[test]
fn two_groups_never_both_bootstrap_a_cluster() {
    let mut bootstrapped = 0;
    for named in 1_u32..1 << 5 {
        let named: Vec<u8> = (0..5).filter(|n| named >> n & 1 == 1).map(|n| n as u8 + 1).collect();
        for split in 0..3_u32.pow(5) {
            let side = |of: u32| -> Vec<u8> {
                let on = (0..5_u32).filter(|n| split / 3_u32.pow(*n) % 3 == of);
                on.map(|n| n as u8 + 1).collect()
            };
            let one = side(1);
            let other = side(2);
            bootstrapped += u32::from(may_bootstrap(&one, &named, 60));
            assert!(
                !(may_bootstrap(&one, &named, 60) && may_bootstrap(&other, &named, 60)),
                "{one:?} and {other:?}, seeds {named:?}"
            );
        }
    }
    assert!(bootstrapped > 1000, "{bootstrapped}");
}

/// The two members of the running cluster have not responded yet.
#[test]
fn nodes_that_outnumber_a_running_cluster_wait_for_it() {
    let all = [1, 2, 3, 4, 5];
    assert_eq!(
        [0, 9, 10].map(|secs| may_bootstrap(&[3, 4, 5], &all, secs)),
        [false, false, true]
    );
    assert!(may_bootstrap(&all, &all, 0));
    assert!(!may_bootstrap(&[4, 5], &all, 60));
}

#[test]
fn a_node_whose_seed_is_dead_is_never_coherent() {
    let mut net = Net::new();
    net.start(1, expecting(1));
    net.node_mut(1).gossip.set_seeds(seeds(&[2], &[]));
    net.secs(60);
    assert!(!net.coherent(1));
    assert!(!net.node(1).gossip.loaded());
}

#[test]
fn bootstrap_needs_most_seeds_and_all_names_resolved() {
    let mut net = Net::new();
    for number in [1, 2] {
        net.start(number, expecting(2));
        let unresolved = Seeds {
            resolved: false,
            ..seeds(&[1, 2, 3], &[1, 2])
        };
        net.node_mut(number).gossip.set_seeds(unresolved);
    }
    net.secs(5);
    assert!(!net.coherent(1), "the third seed may belong to a cluster");
    assert!(!net.coherent(2), "the third seed may belong to a cluster");
    for number in [1, 2] {
        net.node_mut(number).gossip.set_seeds(seeds(&[1, 2, 3], &[1, 2]));
    }
    net.secs(3);
    assert!(!net.coherent(1), "the third seed may answer");
    assert!(!net.coherent(2), "the third seed may answer");
    net.secs(4);
    assert!(net.coherent(1));
    assert!(net.coherent(2));
}

/// A member that has left the view does not count, even if it was the last to respond at its address.
#[test]
fn an_address_counts_only_while_its_node_is_in_the_view() {
    let mut view = View::new(&member_info(1), Moment::ORIGIN);
    view.seeds = Some(Seeds {
        resolved: true,
        addresses: std::vec![Some(Origin([1; 16])), Some(Origin([2; 16])), None],
    });
    assert!(!view.may_bootstrap(Moment::ORIGIN.plus(Duration::from_secs(60)), &GossipConfig::default()));
}
