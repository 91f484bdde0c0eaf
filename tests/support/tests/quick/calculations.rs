//! Tests the parts of the harness that compute something: the figures of benchmarks, the output of `iptables`,
//! and the spellings of a header's name.

use std::net::Ipv4Addr;

use authmesh_test_support::bench::{Figure, median, quantile};
use authmesh_test_support::netns::{count_packets, owner_has_ended, process_start_time};
use authmesh_test_support::spellings::spellings;

#[test]
fn goals_are_minima_or_maxima() {
    let met = |figure: Figure| serde_json::json!(figure)["met"].as_bool().unwrap();
    let ten = || Figure::new("a", 10.0, "ns");
    assert!(met(ten().at_most(10.0)));
    assert!(!met(ten().at_most(9.9)));
    assert!(met(ten().at_least(10.0)));
    assert!(!met(ten().at_least(10.1)));
    assert!(met(ten().beside("b", 5.0).at_most_times(2.0)));
    assert!(!met(ten().beside("b", 4.9).at_most_times(2.0)));
    assert!(met(ten().faster_than("b", 20.0).at_least_times(2.0)));
    assert!(!met(ten().faster_than("b", 19.9).at_least_times(2.0)));
}

#[test]
fn quantiles_are_measured_values() {
    let values = [3.0, 1.0, 2.0];
    assert_eq!(median(&values), 2.0);
    assert_eq!(quantile(&values, 0.99), 3.0);
    assert_eq!(quantile(&values, 1.0), 3.0);
}

#[test]
fn only_packets_of_the_source_are_counted() {
    let listing = "\
Chain AMESH (1 references)
    pkts      bytes target     prot opt in     out     source               destination
       7      231 DROP       0    --  *      *       10.201.7.1           0.0.0.0/0            statistic mode random
      30      231 DROP       0    --  *      *       10.201.7.11          0.0.0.0/0
       2       80 REJECT     6    --  *      *       10.201.7.1           0.0.0.0/0            reject-with tcp-reset
";
    assert_eq!(count_packets(listing, Ipv4Addr::new(10, 201, 7, 1)), 9);
    assert_eq!(count_packets(listing, Ipv4Addr::new(10, 201, 7, 2)), 0);
}

#[test]
fn leftover_namespaces_belong_to_exited_processes() {
    let own = std::process::id();
    let start = process_start_time(own).unwrap();
    assert!(!owner_has_ended(&format!("amesh-{own}-{start}-201-7-0")));
    assert!(
        owner_has_ended(&format!("amesh-{own}-1{start}-201-7-0")),
        "the process ID has been reused"
    );
    assert!(!owner_has_ended("other-program"));
    assert!(!owner_has_ended("amesh"));
}

#[test]
fn each_hyphen_varies_independently() {
    let names = spellings("X-Auth-Roles");
    assert_eq!(names.len(), 9 * 3);
    for name in ["X-Auth_Roles", "x_auth-roles", "X.AUTH_ROLES", "x-auth-roles"] {
        assert!(names.iter().any(|own| own == name), "{name} is missing in {names:?}");
    }
}
