//! Tokens that are issued right after a revocation of their user.

use std::sync::Arc;
use std::time::Duration;

use authmesh_core::{Builder, Subject};
use authmesh_testkit::{TestClock, TestMesh, key_ring};
use authmesh_tokens::{Claims, Error, MemoryStore, NewToken, Table, WithTokens as _};
use tokio::time::{Instant, sleep};

use crate::setup::{AUDIENCE, ISSUER, TokenCluster};

#[tokio::test(start_paused = true)]
async fn revoking_an_owner_does_not_wait() {
    let setup = TokenCluster::in_memory(1).await;
    let started_at = Instant::now();
    for owner in ["ann", "ben", "cem"] {
        setup.tokens[0].end_for_service(owner, Some("session")).await.unwrap();
        setup.tokens[0].delete_owner(owner).await.unwrap();
    }
    assert!(started_at.elapsed() < Duration::from_secs(1));
}

/// Two nodes with one table, whose clocks are behind that of Redis.
async fn behind_redis(seconds: u64) -> TokenCluster {
    let clock = Arc::new(TestClock::new());
    let redis_clock = Arc::new(TestClock::at(clock.unix() + seconds));
    let table = Table::new(MemoryStore::default());
    let table = table.ring(key_ring()).clock(clock.clone());
    let shared = table.clone();
    let build = move |_, builder: Builder| builder.clock(clock.clone()).tokens(&shared, ISSUER, AUDIENCE);
    let builder = TestMesh::builder().nodes(2).gossip(false).clock(redis_clock);
    let mesh = builder.customize(build).start().await;
    let tokens = vec![
        table.tokens(&mesh[0]).await.unwrap(),
        table.tokens(&mesh[1]).await.unwrap(),
    ];
    TokenCluster { mesh, tokens }
}

#[tokio::test(start_paused = true)]
async fn a_new_token_is_valid_until_the_next_reset_at_another_node() {
    for lag in [0, 15] {
        let setup = behind_redis(lag).await;
        let (tokens, other) = (&setup.tokens[0], &setup.tokens[1]);
        let verifier = setup.node(0).verifier();
        other.end_for_service("ann", Some("session")).await.unwrap();
        for has_session in [true, false] {
            let started_at = Instant::now();
            let mut claims = Claims::new("ann", AUDIENCE);
            if has_session {
                claims = tokens.create(NewToken::session("ann")).await.unwrap().claims(AUDIENCE);
            }
            let token = tokens.wait_and_sign(claims).await.unwrap();
            assert!(started_at.elapsed() < Duration::from_millis(2100));
            verifier.verify(&token).await.unwrap();
            other.end_for_service("ann", Some("session")).await.unwrap();
            assert_eq!(verifier.verify(&token).await.unwrap_err().code(), "revoked");
        }
        let session = tokens.create(NewToken::session("ann")).await.unwrap();
        let refreshed = other.refresh(&session.value).await.unwrap();
        verifier
            .verify(other.sign(refreshed.claims(AUDIENCE)).unwrap())
            .await
            .unwrap();
        setup.mesh.shutdown().await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_token_that_is_signed_without_waiting_escapes_no_revocation() {
    let setup = TokenCluster::in_memory(1).await;
    let mesh = setup.node(0);
    let sign = |owner: &str| setup.tokens[0].sign(Claims::new(owner, AUDIENCE));
    mesh.revoke(Subject::new(ISSUER, "ann")).await.unwrap();
    let signed = sign("ann").unwrap();
    mesh.revoke(Subject::new(ISSUER, "ann")).await.unwrap();
    assert_eq!(mesh.verifier().verify(signed).await.unwrap_err().code(), "revoked");
    sign("ann").expect_err("leads do not add up");
}

#[tokio::test(start_paused = true)]
async fn many_resets_move_no_token_ahead() {
    let setup = TokenCluster::in_memory(1).await;
    let tokens = &setup.tokens[0];
    for n in 0..30 {
        let owner = format!("user-{n}");
        if n % 2 == 0 {
            tokens.revoke_all(&owner, "session").await.unwrap();
        } else {
            let link = NewToken::link("reset", &owner).also_revokes("session");
            let link = tokens.create(link).await.unwrap();
            tokens.consume("reset", &link.value).await.unwrap();
        }
        let signed = tokens.sign(Claims::new(owner, AUDIENCE)).unwrap();
        let verdict = setup.node(0).verifier().verify(signed).await.unwrap();
        assert!(verdict.issued_at() <= Some(setup.mesh.clock().unix()));
    }
}

#[tokio::test(start_paused = true)]
async fn no_token_is_issued_before_a_cutoff_that_no_clock_has_reached() {
    let setup = TokenCluster::in_memory(1).await;
    let tokens = &setup.tokens[0];
    let earlier = tokens.create(NewToken::session("ann")).await.unwrap();
    for issuer in [ISSUER, tokens.issuer_of_api_keys()] {
        let revocation = setup.node(0).revoke(Subject::new(issuer, "ann"));
        revocation.not_before(setup.mesh.clock().unix() + 10).await.unwrap();
    }
    for error in [
        tokens.create(NewToken::session("ann")).await.unwrap_err(),
        tokens.create(NewToken::api_key("ann")).await.unwrap_err(),
        tokens.sign(Claims::new("ann", AUDIENCE)).unwrap_err(),
    ] {
        assert!(matches!(error, Error::Unavailable { .. }), "{error}");
    }
    assert_eq!(tokens.list("ann").await.unwrap().len(), 1);
    sleep(Duration::from_secs(7)).await;
    tokens.create(NewToken::session("ann")).await.unwrap();
    tokens.sign(earlier.claims(AUDIENCE)).unwrap_err();
}

#[tokio::test(start_paused = true)]
async fn no_token_is_dated_beyond_the_leeway() {
    let setup = behind_redis(40).await;
    setup.tokens[0].end_for_service("ann", Some("session")).await.unwrap();
    let error = setup.tokens[0].create(NewToken::session("ann")).await.unwrap_err();
    assert!(matches!(error, Error::Unavailable { .. }), "{error}");
}
