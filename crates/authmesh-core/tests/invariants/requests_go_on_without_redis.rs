//! Invariant 2 during an outage of Redis: ordinary routes go on, sensitive ones do not, and a Redis that refuses is no
//! outage.

use std::sync::Arc;
use std::time::Duration;

use authmesh_core::ports::PortError;
use authmesh_core::proto::log_reader::LogReaderConfig;
use authmesh_core::{AuthMesh, CommitState, Outcome, Policy, Subject, VerifyError, WhenBlind};
use serde_json::json;

use crate::support::{Testbed, Wire, builder, eventually, faulty_wire, is_revoked, pass, refused, until};

const HOUR: Duration = Duration::from_secs(3600);

async fn start(testbed: &Testbed, name: &str, wire: &Arc<Wire>, when_blind: WhenBlind) -> AuthMesh {
    let policy = Policy {
        when_blind,
        ..Policy::default()
    };
    let node = builder(name, &testbed.issuer).join(Arc::clone(wire)).policy(policy);
    // The default periods, since the outage lasts for hours.
    node.log_reader(LogReaderConfig::default()).start().await.unwrap()
}

/// Moves time ahead at once, then gives all tasks a little time to notice.
async fn later(time: Duration) {
    tokio::time::advance(time).await;
    pass(Duration::from_secs(5)).await;
}

async fn ready_after(mesh: &AuthMesh, most: u64) -> Option<u64> {
    for seconds in 0..most {
        if mesh.is_ready() {
            return Some(seconds);
        }
        pass(Duration::from_secs(1)).await;
    }
    None
}

/// This includes nodes that start during the outage. Afterwards every revocation that was made in it applies
/// everywhere.
#[tokio::test(start_paused = true)]
async fn hours_without_redis_stop_no_ordinary_request() {
    let testbed = Testbed::new();
    let wire = faulty_wire(&testbed.cluster);
    let a = start(&testbed, "a", &wire, WhenBlind::default()).await;
    let exp = testbed.issuer.now() + 12 * 3600;
    let tokens = ["alice", "bob", "carol"].map(|sub| testbed.issuer.token_with(json!({"sub": sub, "exp": exp})));
    let [alice, bob, carol] = &tokens;
    let revoke = |mesh: &AuthMesh, sub: &str| {
        let mesh = mesh.clone();
        let target = Subject::new(testbed.issuer.url(), sub);
        async move { mesh.revoke(target).await.unwrap().state }
    };
    assert_eq!(revoke(&a, "alice").await, CommitState::Committed);
    a.verifier().verify_detailed(bob).await.unwrap();

    testbed.cluster.set_available(false);
    let b = start(&testbed, "b", &wire, WhenBlind::default()).await;
    // It is no outage yet: Redis may answer in a moment.
    assert!(!b.is_ready());
    assert_eq!(refused(&b, bob).await, VerifyError::Blind { blind_for: None });
    let seconds = ready_after(&b, 60).await.expect("it is ready in an outage");
    assert!((6..=12).contains(&seconds), "{seconds}");

    assert_eq!(revoke(&a, "carol").await, CommitState::Unconfirmed);
    for _ in 0..6 {
        for mesh in [&a, &b] {
            let answer = mesh.verifier().verify_detailed(bob).await.unwrap();
            assert_eq!(answer.outcome, Outcome::Blind);
            assert!(mesh.is_ready());
            assert!(!mesh.health().coherent);
            let sensitive = mesh.verifier().sensitive().verify_detailed(bob).await;
            assert!(matches!(sensitive, Err(VerifyError::Blind { .. })));
        }
        assert!(is_revoked(&a, alice).await);
        assert!(is_revoked(&a, carol).await);
        later(HOUR / 2).await;
    }

    testbed.cluster.set_available(true);
    until("both are coherent", || a.health().coherent && b.health().coherent).await;
    eventually("what was revoked in the outage is known", || is_revoked(&b, carol)).await;
    for mesh in [&a, &b] {
        assert!(is_revoked(mesh, alice).await);
        assert!(mesh.verifier().sensitive().verify_detailed(bob).await.is_ok());
    }
}

/// A refusal, such as a wrong password, does not end by itself. As an outage it would let nodes serve for ever without
/// revocations.
#[tokio::test(start_paused = true)]
async fn a_redis_that_refuses_is_no_outage() {
    let testbed = Testbed::new();
    let wire = faulty_wire(&testbed.cluster);
    let refuses = || PortError::Refused("WRONGPASS".into());
    wire.faults().all().fail_with(refuses());
    let mesh = start(&testbed, "a", &wire, WhenBlind::default()).await;
    let token = testbed.issuer.token_with(json!({}));
    for _ in 0..30 {
        pass(Duration::from_secs(1)).await;
        assert!(!mesh.is_ready());
    }
    let blind = VerifyError::Blind { blind_for: None };
    assert_eq!(refused(&mesh, &token).await, blind);

    // Redis is down when a node starts, and comes back with another password: the node serves meanwhile, but not for
    // ever.
    wire.faults().clear();
    testbed.cluster.set_available(false);
    let mesh = start(&testbed, "b", &wire, WhenBlind::default()).await;
    assert!(ready_after(&mesh, 30).await.is_some());
    wire.faults().all().fail_with(refuses());
    pass(Duration::from_secs(90)).await;
    assert!(!mesh.is_ready());
    assert_eq!(refused(&mesh, &token).await, blind);
}

#[tokio::test(start_paused = true)]
async fn a_route_can_override_the_rule_for_blindness() {
    let testbed = Testbed::new();
    let wire = faulty_wire(&testbed.cluster);
    let token = testbed.issuer.token_with(json!({}));
    let at_most = Duration::from_secs(300);
    let known = start(&testbed, "a", &wire, WhenBlind::Deny).await;
    testbed.cluster.set_available(false);
    let denies = start(&testbed, "b", &wire, WhenBlind::Deny).await;
    let serves = start(&testbed, "c", &wire, WhenBlind::Serve { at_most }).await;
    pass(Duration::from_secs(30)).await;
    // `known` stays ready though it denies: with no node ready, a load balancer could serve no request at all.
    assert!(known.is_ready());
    assert!(!denies.is_ready());
    assert!(serves.is_ready());
    for mesh in [&known, &denies] {
        assert!(mesh.verifier().verify_detailed(&token).await.is_err());
        let route = mesh.verifier().when_blind(WhenBlind::default());
        assert_eq!(route.verify_detailed(&token).await.unwrap().outcome, Outcome::Blind);
    }
    assert!(serves.verifier().verify_detailed(&token).await.is_ok());
    // Counted from the start of the node, since it was never coherent.
    later(at_most).await;
    assert!(serves.verifier().verify_detailed(&token).await.is_err());
    assert!(!serves.is_ready());

    testbed.cluster.set_available(true);
    until("its first lease makes it ready", || denies.is_ready()).await;
    testbed.cluster.set_available(false);
    later(HOUR).await;
    assert!(denies.is_ready());
    assert!(denies.verifier().verify_detailed(&token).await.is_err());
}
