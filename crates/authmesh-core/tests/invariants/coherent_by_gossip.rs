//! Invariant 2 with gossip: which nodes may trust their memory without Redis.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use authmesh_core::ports::{Gossip as _, PortError};
use authmesh_core::proto::gossip::GossipConfig;
use authmesh_core::{CommitState, Status, Subject, VerifyError, WhenBlind};
use serde_json::json;
use tokio::time::Instant;

use crate::support::{Site, Testbed, accepted_token, builder, eventually, faulty_wire, is_revoked, pass, until};

const LEASE: Duration = Duration::from_secs(3);
/// The lease and some rounds of gossip.
const PAST_LEASE: Duration = Duration::from_millis(3500);

#[tokio::test(start_paused = true)]
async fn gossip_keeps_nodes_coherent_without_redis() {
    let testbed = Testbed::new();
    let sites: [Site; 3] = testbed.sites().await;
    let token = testbed.issuer.token_with(json!({}));
    for site in &sites {
        site.mesh.verifier().verify(&token).await.unwrap();
    }

    testbed.cluster.set_available(false);
    for _ in 0..40 {
        pass(LEASE / 4).await;
        for site in &sites {
            assert!(site.is_coherent(), "no node is blind at any time");
        }
    }
    for site in &sites {
        let gossip = site.mesh.health().gossip.unwrap();
        assert!(gossip.coherent_by_gossip);
        assert!(!gossip.coherent_by_redis);
        site.mesh.verifier().sensitive().verify(&token).await.unwrap();
    }

    let revocation = sites[0].mesh.revoke(Subject::new(testbed.issuer.url(), "alice"));
    let receipt = revocation.await.unwrap();
    assert_eq!(receipt.state, CommitState::Committed);
    for site in &sites {
        assert!(
            is_revoked(&site.mesh, &token).await,
            "a member that confirms has applied it"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_node_that_is_cut_off_is_blind_after_its_lease() {
    let (testbed, [a, b, c]) = Testbed::with_sites().await;
    let token = accepted_token(&c.mesh, &testbed.issuer).await;
    c.wire.faults().cut();
    testbed.split(&[&a, &b], &[&c]);

    pass(LEASE + Duration::from_millis(10)).await;
    let health = c.mesh.health();
    assert!(!health.coherent);
    assert_eq!(health.status, Status::Blind);
    let gossip = health.gossip.unwrap();
    assert!(!gossip.coherent_by_gossip);
    assert!(!gossip.coherent_by_redis);
    assert!(gossip.evidence_age_ms.unwrap() >= 3000);
    let deny = c.mesh.verifier().when_blind(WhenBlind::Deny);
    let blind = deny.verify(&token).await;
    assert!(matches!(blind, Err(VerifyError::Blind { blind_for: Some(_) })));

    a.mesh
        .revoke(Subject::new(testbed.issuer.url(), "alice"))
        .await
        .unwrap();
    for site in [&a, &b] {
        assert!(site.is_coherent(), "by Redis");
    }
    let seen = a.sees("c").await.unwrap();
    assert!(seen.in_view);
    assert_eq!(seen.reachable_by_gossip(), Some(false));
    assert!(seen.evidence_age_ms.unwrap() >= 3000);

    c.wire.faults().clear();
    testbed.heal(&[&a, &b], &[&c]);
    eventually("it is coherent again", || async {
        let revoked = is_revoked(&c.mesh, &token).await;
        assert!(revoked || !c.is_coherent(), "coherent again without the revocation");
        c.is_coherent()
    })
    .await;
}

/// Nodes that reach neither Redis nor a node that does would otherwise renew each other's leases for ever.
#[tokio::test(start_paused = true)]
async fn a_majority_gives_a_lease_only_with_proof_of_redis() {
    let (testbed, [r, a, b, c, d]) = Testbed::with_sites().await;
    for site in [&b, &c, &d] {
        site.wire.faults().cut();
    }
    // The control: a majority is enough while one of them has Redis.
    testbed.split(&[&r], &[&b, &c, &d]);
    pass(PAST_LEASE).await;
    for site in [&r, &a, &b, &c, &d] {
        assert!(site.is_coherent());
    }

    testbed.split(&[&a], &[&b, &c, &d]);
    pass(PAST_LEASE).await;
    // A majority, but none of them knows what Redis holds.
    for site in [&b, &c, &d] {
        assert!(!site.is_coherent());
    }
    for site in [&r, &a] {
        assert!(site.is_coherent(), "by Redis");
    }
}

/// A relayed proof of Redis brings everything that its sender had applied of the log when it was made.
#[tokio::test(start_paused = true)]
async fn a_relayed_proof_of_redis_brings_its_statements() {
    let (testbed, [r, a, c]) = Testbed::with_sites().await;
    let token = accepted_token(&c.mesh, &testbed.issuer).await;
    c.wire.faults().cut();
    testbed.split(&[&r], &[&a, &c]);
    pass(PAST_LEASE).await;
    assert!(c.is_coherent(), "a majority, with a proof of Redis through a");

    let receipt = r
        .mesh
        .revoke(Subject::new(testbed.issuer.url(), "alice"))
        .await
        .unwrap();
    assert_eq!(receipt.state, CommitState::Committed);
    pass(LEASE).await;
    // It must not be coherent a lease later without the revocation.
    assert!(c.is_coherent());
    assert!(is_revoked(&c.mesh, &token).await);
}

/// A member that does not know the joiner does not wait for it when it confirms a revocation.
#[tokio::test(start_paused = true)]
async fn a_joiner_holds_no_lease_while_it_awaits_a_member() {
    let (testbed, [a, b]) = Testbed::with_sites().await;
    b.wire.faults().cut();
    testbed.cut(&a, &b);
    // It reaches Redis and `a`, but `b` does not hear of it. The hub's next address will be the joiner's.
    let address = SocketAddr::from(([10, 0, 0, 3], 7946));
    testbed.hub.cut(address, b.gossip.address().unwrap(), true);
    let (wire, gossip) = (faulty_wire(&testbed.cluster), Arc::new(testbed.hub.node()));
    let builder = testbed
        .builder("j")
        .join(Arc::clone(&wire))
        .gossip(Arc::clone(&gossip) as _);
    let mesh = builder.start_without_waiting().await.unwrap();
    let joiner = Site { mesh, wire, gossip };
    assert_eq!(joiner.gossip.address(), Some(address));
    for _ in 0..2 {
        pass(Duration::from_secs(1)).await;
        let health = joiner.mesh.health();
        let gossip = health.gossip.unwrap();
        assert!(!health.coherent);
        assert!(!gossip.joined);
        assert!(!health.ready, "`a` can take the traffic");
        assert_eq!(gossip.waits_for, ["b"]);
    }
    assert!(joiner.sees("b").await.unwrap().waited_for);

    testbed.heal(&[&a, &joiner], &[&b]);
    until("b knows it", || joiner.is_coherent()).await;
    assert!(joiner.mesh.health().gossip.unwrap().joined);
}

/// An operator may forget a lost member. The others then confirm revocations without it, so it cannot simply come back.
#[tokio::test(start_paused = true)]
async fn a_forgotten_member_is_blind_until_it_restarts() {
    let (testbed, [a, b, c]) = Testbed::with_sites().await;
    testbed.cluster.set_available(false);
    testbed.split(&[&a, &b], &[&c]);
    pass(PAST_LEASE).await;
    // `c` may have revocations that they lack.
    assert!(!a.is_coherent());
    assert!(!b.is_coherent());

    let incarnation = a.sees("c").await.unwrap().incarnation;
    assert!(!a.mesh.forget_member("00112233445566778899aabbccddeeff").await.unwrap());
    assert!(!a.mesh.forget_member("c").await.unwrap());
    assert!(a.mesh.forget_member(&incarnation).await.unwrap());
    until("the remaining members are enough", || {
        a.is_coherent() && b.is_coherent()
    })
    .await;

    testbed.cluster.set_available(true);
    testbed.heal(&[&a, &b], &[&c]);
    until("c learns that it was forgotten", || {
        c.mesh.health().gossip.unwrap().forgotten
    })
    .await;
    for _ in 0..20 {
        pass(Duration::from_secs(1)).await;
        assert!(!c.is_coherent());
        assert!(a.is_coherent());
        assert!(b.is_coherent());
    }
    assert_eq!(c.mesh.health().status, Status::Blind);

    // The other nodes would ignore this removal.
    let removal = c.mesh.forget_member(&a.sees("b").await.unwrap().incarnation).await;
    assert!(matches!(removal, Err(PortError::Refused(_))), "{removal:?}");

    c.mesh.shutdown().await;
    let again = testbed.site("c").await;
    until("after a restart it is a member", || again.is_coherent()).await;
}

/// The former start lives on, cut off, so the others cannot tell whether it is dead. The new start has its name, and
/// can.
#[tokio::test(start_paused = true)]
async fn a_run_at_another_address_replaces_the_former_one() {
    for has_redis in [true, false] {
        let testbed = Testbed::new();
        let start = async |name: &str, former: Option<&Site>| {
            let gossip = Arc::new(testbed.hub.node());
            if let Some(former) = former {
                // The hub's next address.
                let address = SocketAddr::from(([10, 0, 0, 4], 7946));
                testbed.hub.cut(address, former.gossip.address().unwrap(), true);
            }
            let wire = faulty_wire(&testbed.cluster);
            let mut builder = builder(name, &testbed.issuer)
                .unique_names(true)
                .gossip(Arc::clone(&gossip) as _);
            builder = match has_redis {
                true => builder.join(Arc::clone(&wire)),
                false => builder.gossip_config(GossipConfig {
                    expect: 3,
                    ..GossipConfig::default()
                }),
            };
            let mesh = builder.start_without_waiting().await.unwrap();
            Site { mesh, wire, gossip }
        };
        let [a, b, former] = [start("a", None).await, start("b", None).await, start("c", None).await];
        Testbed::settled(&[&a, &b, &former]).await;
        accepted_token(&former.mesh, &testbed.issuer).await;

        former.wire.faults().cut();
        testbed.split(&[&a, &b], &[&former]);
        let c = start("c", Some(&former)).await;
        let began = Instant::now();
        Testbed::settled(&[&a, &b, &c]).await;
        // Without a unique name it takes 38 s with Redis, and an operator without.
        let most = if has_redis { 20 } else { 10 };
        assert!(began.elapsed() < Duration::from_secs(most), "{:?}", began.elapsed());

        let revocation = a.mesh.revoke(Subject::new(testbed.issuer.url(), "alice"));
        let receipt = revocation.deadline(Duration::from_secs(10)).await.unwrap();
        assert_eq!(receipt.state, CommitState::Committed);
        assert!(!former.is_coherent(), "it lacks the revocation");

        former.wire.faults().clear();
        testbed.heal(&[&a, &b, &c], &[&former]);
        eventually("the former start learns that it was replaced", || async {
            assert!(!former.is_coherent());
            former.mesh.health().gossip.unwrap().forgotten
        })
        .await;
        assert!(!former.mesh.is_ready());
        assert!(a.is_coherent());
        assert!(b.is_coherent());
        assert!(c.is_coherent());
    }
}

/// Nodes without a name are all called `node`.
#[tokio::test(start_paused = true)]
async fn the_default_name_is_not_unique() {
    let testbed = Testbed::new();
    let refused = builder("node", &testbed.issuer).unique_names(true).start().await;
    let error = refused.err().unwrap().to_string();
    assert!(error.contains("unique_names"), "{error}");
    assert!(error.contains("set `name`"), "{error}");
}

/// A node says goodbye when it shuts down. Only silence may hide a node that still serves.
#[tokio::test(start_paused = true)]
async fn no_node_waits_for_one_that_has_shut_down() {
    let (testbed, [a, b, c]) = Testbed::with_sites().await;
    testbed.cluster.set_available(false);
    pass(PAST_LEASE).await;
    c.mesh.shutdown().await;
    for _ in 0..20 {
        pass(LEASE / 4).await;
        assert!(a.is_coherent());
        assert!(b.is_coherent());
    }
    assert_eq!(a.mesh.health().gossip.unwrap().members, 1);
}

/// There is no Redis at all.
#[tokio::test(start_paused = true)]
async fn without_any_log_nodes_keep_each_other_coherent() {
    let testbed = Testbed::new();
    let a = testbed.without_redis("a", 2).await;
    // A log of its own proves nothing.
    assert!(!a.is_coherent());
    assert!(!a.mesh.is_ready());
    let b = testbed.without_redis("b", 2).await;
    Testbed::settled(&[&a, &b]).await;
    let token = testbed.issuer.token_with(json!({}));
    for site in [&a, &b] {
        site.mesh.verifier().verify(&token).await.unwrap();
    }

    let receipt = a
        .mesh
        .revoke(Subject::new(testbed.issuer.url(), "alice"))
        .await
        .unwrap();
    assert_eq!(receipt.state, CommitState::Committed);
    assert!(!receipt.single_copy);
    assert!(is_revoked(&b.mesh, &token).await);

    let c = testbed.without_redis("c", 2).await;
    eventually("the third node is a member", || async {
        let revoked = is_revoked(&c.mesh, &token).await;
        assert!(revoked || !c.is_coherent(), "coherent without the revocation");
        c.is_coherent()
    })
    .await;

    testbed.split(&[&a, &b], &[&c]);
    pass(PAST_LEASE).await;
    for site in [&a, &b, &c] {
        assert!(!site.is_coherent(), "no node can tell a cut link from a dead node");
    }
}
