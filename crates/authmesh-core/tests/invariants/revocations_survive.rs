//! Invariant 5: losing all of Redis loses no live revocation while one coherent node lives.

use std::collections::{BTreeMap, BTreeSet};

use authmesh_core::memory::Cluster;
use authmesh_core::ports::Log as _;
use authmesh_core::proto::crypto::{Context, Kind, Sealer};
use authmesh_core::proto::ident::{ChannelId, Nonce, Position, StatementId, StreamId};
use authmesh_core::proto::log::Payload;
use authmesh_core::proto::statement::Statement;
use authmesh_core::{AuthMesh, CommitState, JwtId, Session, Subject};
use authmesh_testkit::Op;
use serde_json::json;

use crate::support::{
    TestIssuer, accepted, eventually, is_revoked, node, node_with_faulty_wire, one_node, poll_once, ring, two_nodes,
    until,
};

const COUNT: usize = 40;

fn user(n: usize) -> String {
    format!("user-{n}")
}

async fn revoke_some(mesh: &AuthMesh, issuer: &TestIssuer) -> Vec<String> {
    let mut tokens = Vec::new();
    for n in 0..COUNT {
        tokens.push(issuer.token_with(json!({"sub": user(n), "sid": "s1"})));
        let receipt = mesh.revoke(Subject::new(issuer.url(), user(n))).await.unwrap();
        assert_eq!(receipt.state, CommitState::Committed);
    }
    tokens
}

/// A node that joins later knows every revocation, even after all earlier nodes are gone.
async fn all_are_back(survivor: AuthMesh, cluster: &Cluster, issuer: &TestIssuer, tokens: &[String]) {
    let joiner = node("joiner", cluster, issuer).await;
    for token in tokens {
        eventually("the joiner has the revocation", || is_revoked(&joiner, token)).await;
        assert!(is_revoked(&survivor, token).await);
    }
    survivor.shutdown().await;
    joiner.shutdown().await;
    let successor = node("heir", cluster, issuer).await;
    for token in tokens {
        assert!(
            is_revoked(&successor, token).await,
            "the table has the revocation again"
        );
    }
}

/// Every node holds every revocation, and commits those that the table lacks.
#[tokio::test]
async fn one_surviving_node_restores_every_revocation() {
    let (cluster, issuer, a, b) = two_nodes().await;
    let tokens = revoke_some(&a, &issuer).await;
    for token in &tokens {
        eventually("b has the revocation", || is_revoked(&b, token)).await;
    }
    // The node that revoked is gone. The one that only heard of it lives.
    a.shutdown().await;
    cluster.wipe();
    all_are_back(b, &cluster, &issuer, &tokens).await;
}

#[tokio::test]
async fn restored_revocations_keep_their_kind_and_exception() {
    let (cluster, issuer, a) = one_node().await;
    let covered = [
        json!({"sid": "s9"}),
        json!({"sub": "bob", "sid": "s2"}),
        json!({"sub": "bob", "jti": "j3"}),
    ];
    let covered = covered.map(|claims| issuer.token_with(claims));
    let kept = [json!({"sid": "s1"}), json!({"sub": "bob", "sid": "s1", "jti": "j1"})];
    let kept = kept.map(|claims| issuer.token_with(claims));
    let revocation = a.revoke(Subject::new(issuer.url(), "alice"));
    revocation.except_session("s1").await.unwrap();
    a.revoke(Session::new(issuer.url(), "s2")).await.unwrap();
    a.revoke(JwtId::new(issuer.url(), "j3")).await.unwrap();
    cluster.wipe();

    let b = node("b", &cluster, &issuer).await;
    for token in covered {
        eventually("the joiner has the revocation", || is_revoked(&b, &token)).await;
    }
    for token in kept {
        accepted(&b, token).await;
    }
}

#[tokio::test]
async fn revocations_among_lost_writes_are_restored() {
    let (cluster, issuer, a) = one_node().await;
    let tokens = revoke_some(&a, &issuer).await;
    for channel in ChannelId::all() {
        cluster.lose_newest(channel, 1);
    }
    all_are_back(a, &cluster, &issuer, &tokens).await;
}

/// The other node was faster. Its log counts now, and the survivor commits its revocations to that one.
#[tokio::test]
async fn revocations_are_restored_into_a_log_of_another_node() {
    let (cluster, issuer, wire, a) = node_with_faulty_wire().await;
    let tokens = revoke_some(&a, &issuer).await;
    let cut = wire.faults().cut();
    cluster.wipe();
    let early = node("early", &cluster, &issuer).await;
    early.verifier().verify(&tokens[0]).await.unwrap();
    // The commits that restore the revocations fail for a while, and are tried again.
    let refused = wire.faults().on(Op::Commit).fail();
    cut.lift();
    until("a follows the new log", || a.stats().counts.epoch_changes() >= 64).await;
    // No commit can have succeeded yet.
    assert!(!is_revoked(&early, &tokens[0]).await);
    refused.lift();
    for token in &tokens {
        eventually("the early node has the revocation", || is_revoked(&early, token)).await;
    }
    all_are_back(a, &cluster, &issuer, &tokens).await;
}

/// A gap in an origin's counters means a missed statement and nothing else, so restored statements are not counted.
#[tokio::test]
async fn restored_revocations_take_no_counter() {
    let (cluster, issuer, wire, a) = node_with_faulty_wire().await;
    revoke_some(&a, &issuer).await;
    let before = counters(&cluster).await;
    let cut = wire.faults().cut();
    cluster.wipe();
    // The log is another node's, so the first attempts fail and are repeated.
    let _early = node("early", &cluster, &issuer).await;
    let refused = wire.faults().on(Op::Commit).fail();
    cut.lift();
    until("a follows the new log", || a.stats().counts.epoch_changes() >= 64).await;
    refused.lift();
    eventually("every revocation is back", || async {
        let restated = counters(&cluster).await;
        restated.values().map(Vec::len).sum::<usize>() >= COUNT
    })
    .await;
    let restated = counters(&cluster).await;
    let mut counted = restated.values().flatten();
    assert!(counted.all(|counter| *counter == StatementId::RESTATED), "{restated:?}");

    revoke_some(&a, &issuer).await;
    for (channel, all) in counters(&cluster).await {
        let counted = all.into_iter().filter(|counter| *counter != StatementId::RESTATED);
        // As a set: a statement may be committed more than once.
        let counted: BTreeSet<u64> = counted.collect();
        let last = before.get(&channel).and_then(|counters| counters.iter().max());
        let next = (last.unwrap_or(&0) + 1..).take(counted.len());
        assert_eq!(counted, next.collect(), "{channel:?}: the counters have no gap");
    }
}

/// The counters of the statements in each log, in order.
async fn counters(cluster: &Cluster) -> BTreeMap<ChannelId, Vec<u64>> {
    let sealer = Sealer::new(&ring(), "authmesh");
    let start = Position {
        id: StreamId::default(),
        nonce: Nonce([0; 16]),
    };
    let mut counters = BTreeMap::<_, Vec<u64>>::new();
    for channel in ChannelId::all() {
        let slice = cluster.read(channel, start, 10_000).await.unwrap();
        for entry in slice.entries {
            if let Payload::Statement(sealed) = &entry.payload {
                let opened = sealer.open(Kind::Statement, &Context::new().channel(channel), sealed);
                let statement = Statement::decode(&opened.unwrap()).unwrap();
                counters.entry(channel).or_default().push(statement.id.counter);
            }
        }
    }
    counters
}

/// A revocation that could not be committed before Redis was emptied.
#[tokio::test]
async fn a_pending_revocation_survives_an_emptied_redis() {
    let (cluster, issuer, wire, a) = node_with_faulty_wire().await;
    let token = issuer.token_with(json!({}));
    let cut = wire.faults().cut();
    let revoking = a.revoke(Subject::new(issuer.url(), "alice"));
    assert!(poll_once(revoking).await.is_none());
    cluster.wipe();
    cut.lift();
    let b = node("b", &cluster, &issuer).await;
    eventually("it is committed, though no caller waits for it", || {
        is_revoked(&b, &token)
    })
    .await;
    until("the outbox is empty", || a.stats().outbox == 0).await;
    assert!(is_revoked(&a, &token).await);
    accepted(&b, issuer.token("bob")).await;
}
