//! The section `[gossip]`.

use std::time::Duration;

use crate::config::tests::*;

/// A file with `gossip` from line 7.
fn setup(gossip: &str) -> Setup {
    clustered(&format!("[gossip]\n{gossip}"))
}

#[test]
fn gossip_settings_are_read() {
    let setup = setup(
        "bind = \"0.0.0.0:7946\"\nadvertise = \"10.0.0.7:0\"\nseeds = [\"authmesh.prod.svc:7946\", \"10.0.0.8:7946\"]\n\
         expect = 3\nprobe_period = \"2s\"\nprobe_rtt = \"500ms\"\nsuspicion = \"8s\"\n",
    );
    let loaded = setup.loaded(&[]);
    let gossip = loaded.config.gossip.as_ref().unwrap();
    assert_eq!(gossip.bind.to_string(), "0.0.0.0:7946");
    assert_eq!(gossip.advertise.unwrap().to_string(), "10.0.0.7:0");
    assert_eq!(gossip.seeds, ["authmesh.prod.svc:7946", "10.0.0.8:7946"]);
    assert_eq!(gossip.expect, Some(3));
    assert_eq!(gossip.probe_period, Duration::from_secs(2));
    assert_eq!(gossip.probe_rtt, Duration::from_millis(500));
    assert_eq!(gossip.suspicion, Duration::from_secs(8));
    assert!(loaded.warnings.is_empty(), "{:?}", loaded.warnings);
    assert_print_loads_the_same(&loaded);
}

#[test]
fn gossip_defaults_match_the_adapter() {
    let setup = clustered("[redis]\nurl = \"redis://127.0.0.1\"\n[gossip]\nbind = \"0.0.0.0:7946\"");
    let gossip = setup.loaded(&[]).config.gossip.unwrap();
    let adapter = authmesh_gossip::GossipConfig::default();
    assert_eq!(
        (gossip.probe_period, gossip.probe_rtt, gossip.suspicion),
        (adapter.probe_period, adapter.probe_rtt, adapter.suspicion)
    );
    assert_eq!((gossip.bind, gossip.advertise), (adapter.bind, adapter.advertise));
    assert!(gossip.seeds.is_empty());
    assert!(gossip.expect.is_none());
}

#[test]
fn gossip_can_be_configured_by_variables() {
    let setup = file("").with("ring", "");
    let ring = setup.path("ring");
    let loaded = setup.loaded(&[
        ("AUTHMESH_CLUSTER_KEY_RING_FILE", &ring),
        ("AUTHMESH_GOSSIP_BIND", "[::]:7946"),
        ("AUTHMESH_GOSSIP_ADVERTISE", "10.0.0.7:7946"),
        ("AUTHMESH_GOSSIP_SEEDS", "a:1, b:2"),
        ("AUTHMESH_GOSSIP_EXPECT", "5"),
        ("AUTHMESH_GOSSIP_PROBE_PERIOD", "100ms"),
        ("AUTHMESH_GOSSIP_PROBE_RTT", "50ms"),
        ("AUTHMESH_GOSSIP_SUSPICION", "100ms"),
    ]);
    let gossip = loaded.config.gossip.unwrap();
    assert_eq!(gossip.bind.to_string(), "[::]:7946");
    assert_eq!(gossip.expect, Some(5));
    assert_eq!(gossip.seeds, ["a:1", "b:2"]);
    assert_eq!(gossip.advertise.unwrap().to_string(), "10.0.0.7:7946");
    assert_eq!(gossip.probe_period, Duration::from_millis(100));
    assert_eq!(gossip.probe_rtt, Duration::from_millis(50));
    assert_eq!(gossip.suspicion, Duration::from_millis(100));
}

#[test]
fn gossip_without_redis_requires_expect() {
    setup("bind = \"127.0.0.1:7946\"\nseeds = \"a:1\"")
        .assert_rejected("7: gossip.expect is missing: without Redis, a node that finds no others");
    // With Redis, it has no effect.
    clustered("[redis]\nurl = \"redis://127.0.0.1\"\n[gossip]\nbind = \"127.0.0.1:7946\"\nexpect = 3")
        .assert_warning("10: gossip.expect has no effect");
}

#[test]
fn gossip_needs_a_shared_key_ring() {
    file("[gossip]\nbind = \"127.0.0.1:7946\"\nseeds = \"a:1\"\nexpect = 3").assert_rejected(
        "5: cluster.key_ring_file is missing: nodes that gossip need the same key ring. Create one with `authmesh \
         keyring generate FILE`",
    );
}

#[test]
fn gossip_settings_without_effect_are_rejected() {
    setup("expect = 3").assert_rejected("7: gossip.expect is set, but gossip is disabled");
    setup("seeds = \"a:1\"").assert_rejected("7: gossip.seeds is set, but gossip is disabled");
    setup("bind = \"\"\nadvertise = \"10.0.0.7:7946\"")
        .assert_rejected("8: gossip.advertise is set, but gossip is disabled");
    // Disabled gossip and explicit defaults are fine.
    assert!(setup("bind = \"\"\n").loaded(&[]).config.gossip.is_none());
    assert!(setup("seeds = []\nsuspicion = \"3s\"\n").load(&[]).is_ok());
}

#[test]
fn contradicting_gossip_settings_are_rejected() {
    let with = |more: &str| {
        setup(&format!(
            "bind = \"127.0.0.1:7946\"\nseeds = \"a:1\"\nexpect = 3\n{more}"
        ))
    };
    with("advertise = \"0.0.0.0:7946\"").assert_rejected("10: gossip.advertise is not a specific address");
    with("advertise = \"[::1]:7946\"")
        .assert_rejected("10: gossip.advertise and gossip.bind must both be IPv4 or both be IPv6 addresses");
    with("probe_rtt = \"1s\"\nprobe_period = \"1s\"").assert_rejected(
        "10: gossip.probe_rtt is invalid: gossip.probe_rtt, which is 1s, must be less than gossip.probe_period, which \
         is 1s",
    );
    with("probe_period = \"1s\"\nsuspicion = \"900ms\"").assert_rejected(
        "10: gossip.probe_period is invalid: gossip.probe_period, which is 1s, must be at most gossip.suspicion, which is \
         900ms",
    );
    with("[admin]\nlisten = \"127.0.0.1:7946\"").assert_rejected("7: gossip.bind is the same port as admin.listen");
    with("[server]\nlisten = \"0.0.0.0:7946\"").assert_rejected("7: gossip.bind is the same port as server.listen");
    assert!(with("").load(&[]).is_ok());
    let all = "bind = \"[::]:7946\"\nseeds = \"a:1\"\nexpect = 3\nadvertise = \"10.0.0.7:7946\"";
    assert!(setup(all).load(&[]).is_ok());
}

#[test]
fn invalid_seeds_are_named_by_their_index() {
    setup("bind = \"127.0.0.1:7946\"\nexpect = 3\nseeds = [\"a:1\", \"s3cret\"]")
        .assert_rejected("9: gossip.seeds[1] has no port: write it as in \"authmesh.prod.svc:7946\"");
}

#[test]
fn missing_seeds_give_a_warning() {
    let warnings = setup("bind = \"127.0.0.1:7946\"\nexpect = 3\n").warnings(&[]);
    assert_one(&warnings, "gossip.seeds is empty");
    let alone = setup("bind = \"127.0.0.1:7946\"\nexpect = 1\n").warnings(&[]);
    assert!(alone.is_empty(), "{alone:?}");
}
