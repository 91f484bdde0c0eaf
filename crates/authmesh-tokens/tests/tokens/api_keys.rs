//! API keys, as any other token.

use std::sync::atomic::Ordering;
use std::time::Duration;

use authmesh_core::{Subject, VerifyError};
use authmesh_testkit::TestClock;
use authmesh_tokens::{ImportedKey, MemoryStore, NEVER, NewToken, Refusal, Row, Store as _, Table, WithTokens as _};
use serde_json::json;
use sha2::{Digest as _, Sha256};

use crate::faulty_store::FaultyStore;
use crate::links::refused;
use crate::setup::{AUDIENCE, ISSUER, TokenCluster};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn revoked_key_is_rejected_by_every_node() {
    let setup = TokenCluster::in_memory(4).await;
    let new = NewToken::api_key("alice")
        .scopes(["read", "write"])
        .label("CI")
        .data(json!({"team": 7}));
    let key = setup.tokens[0].create(new).await.unwrap();
    for node in 0..4 {
        let verdict = setup.node(node).verifier().verify(&key.value).await.unwrap();
        assert_eq!(verdict.subject(), Some("alice"));
        assert!(verdict.scopes().any(|scope| scope == "write"));
    }
    let listed = setup.tokens[1].list("alice").await.unwrap();
    assert_eq!(
        (listed.len(), listed[0].id, listed[0].label.as_deref()),
        (1, key.id, Some("CI"))
    );
    // "Sign out everywhere" does not stop the user's programs.
    setup.node(0).revoke(Subject::new(ISSUER, "alice")).await.unwrap();
    setup.node(1).verifier().verify(&key.value).await.unwrap();

    let ended = setup.tokens[2].revoke(key.id).await.unwrap();
    assert_eq!(ended.rows, 1);
    for node in 0..4 {
        setup.until_refused(node, &key.value, "the key is refused").await;
        let record = setup.tokens[node].get(key.id).await.unwrap().unwrap();
        assert!(record.ended_at.is_some(), "node {node} has an old view");
    }
    assert_eq!(setup.tokens[3].revoke(key.id).await.unwrap().rows, 0);
    setup.mesh.shutdown().await;
}

/// The revocation of a key lives for a day, and its row says no for longer.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn table_alone_rejects_revoked_and_expired_keys() {
    let table = Table::new(MemoryStore::default());
    let setup = TokenCluster::on_table(1, table.clone()).await;
    let ended = setup.tokens[0].create(NewToken::api_key("alice")).await.unwrap();
    let short = NewToken::api_key("alice").lifetime(Duration::from_secs(1));
    let expired = setup.tokens[0].create(short).await.unwrap();
    setup.tokens[0].revoke_all("alice", "api-key").await.unwrap();
    setup.mesh.shutdown().await;
    // Another cluster has no revocations.
    let other = TokenCluster::on_table(1, table).await;
    for key in [ended, expired] {
        let refused = other.node(0).verifier().verify(&key.value).await.unwrap_err();
        assert_eq!(refused, VerifyError::Inactive);
    }
    other.mesh.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn imported_keys_keep_working() {
    let table = Table::new(MemoryStore::default()).with_imported();
    let setup = TokenCluster::on_table(2, table).await;
    let old = "old-system:7f3a-Zz";
    let imported = || ImportedKey {
        sha256: hex::encode_upper(Sha256::digest(old)),
        owner: "bob".into(),
        scopes: vec!["read".into()],
        label: None,
        created_at: Some(1_500_000_000),
        expires_at: None,
        data: json!(null),
    };
    setup.node(0).verifier().verify(old).await.unwrap_err();
    assert!(setup.tokens[0].import(imported()).await.unwrap());
    assert!(
        !setup.tokens[0].import(imported()).await.unwrap(),
        "a second run changes nothing"
    );
    let verdict = setup.node(1).verifier().verify(old).await.unwrap();
    assert_eq!(verdict.subject(), Some("bob"));
    let record = &setup.tokens[1].list("bob").await.unwrap()[0];
    setup.tokens[1].revoke(record.id).await.unwrap();
    setup.until_refused(0, old, "it is refused").await;
    setup.mesh.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_deleted_user_leaves_nothing() {
    let setup = TokenCluster::in_memory(2).await;
    let tokens = &setup.tokens[0];
    let key = tokens.create(NewToken::api_key("carol")).await.unwrap();
    let session = tokens.create(NewToken::session("carol")).await.unwrap();
    tokens.create(NewToken::link("reset", "carol")).await.unwrap();
    let other = tokens.create(NewToken::api_key("carola")).await.unwrap();
    setup.node(1).verifier().verify(&key.value).await.unwrap();
    assert_eq!(tokens.delete_owner("carol").await.unwrap().rows, 3);
    assert!(setup.tokens[1].list("carol").await.unwrap().is_empty());
    assert_eq!(refused(tokens.refresh(&session.value).await), Refusal::Unknown);
    setup.until_refused(1, &key.value, "the key is refused").await;
    setup.node(1).verifier().verify(&other.value).await.unwrap();
    setup.mesh.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unused_tokens_of_all_owners_are_found() {
    let store = MemoryStore::default();
    let last = 2500;
    for n in 0..=last {
        let row = Row {
            id: format!("ffffffff-ffff-8000-8000-{n:012x}").parse().unwrap(),
            owner: n.to_string(),
            kind: "api-key".into(),
            version: 1,
            created_at: 1_500_000_000,
            expires_at: NEVER,
            used_at: if [0, 1000, last].contains(&n) {
                1_600_000_000
            } else {
                4_000_000_000
            },
            ended_at: (n == 1000).then_some(1_700_000_000),
            secret: Vec::new(),
            data: "{}".into(),
        };
        store.insert(&row).await.unwrap();
    }
    let setup = TokenCluster::on(1, store).await;
    let mut found = Vec::new();
    let mut next = None;
    loop {
        let part = setup.tokens[0]
            .unused(Duration::from_secs(90 * 86_400), next)
            .await
            .unwrap();
        found.extend(part.tokens.into_iter().map(|record| record.owner));
        next = part.next;
        if next.is_none() {
            break;
        }
    }
    assert_eq!(found, ["0", "2500"], "one has ended, and a part of the table has none");
    setup.mesh.shutdown().await;
}

#[tokio::test]
async fn a_table_has_one_issuer() {
    let table = Table::new(MemoryStore::default());
    let mesh = authmesh_core::AuthMesh::builder()
        .tokens(&table, ISSUER, AUDIENCE)
        .start()
        .await
        .unwrap();
    let other = authmesh_core::AuthMesh::builder().tokens(&table, "https://other.example.com", AUDIENCE);
    assert!(other.start().await.unwrap_err().to_string().contains(ISSUER));
    mesh.shutdown().await;
}

/// People keep their keys and sessions when the product is renamed.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn values_with_a_former_prefix_keep_working() {
    let store = FaultyStore::default();
    let before = TokenCluster::on(1, store.clone()).await;
    let tokens = &before.tokens[0];
    let key = tokens.create(NewToken::api_key("alice")).await.unwrap();
    let session = tokens.create(NewToken::session("alice")).await.unwrap();
    let link = tokens.create(NewToken::link("reset", "alice")).await.unwrap();
    before.mesh.shutdown().await;

    for is_imported in [false, true] {
        let table = Table::new(store.clone()).prefix("acme").unwrap();
        let table = if is_imported { table.with_imported() } else { table };
        let after = TokenCluster::on_table(1, table).await;
        let tokens = &after.tokens[0];
        let verifier = after.node(0).verifier();
        verifier.verify(&key.value).await.unwrap();
        assert!(
            tokens
                .refresh(&session.value)
                .await
                .unwrap()
                .value
                .starts_with("acme_refresh_")
        );
        tokens.peek("reset", &link.value).await.unwrap();
        let new = tokens.create(NewToken::api_key("alice")).await.unwrap();
        assert!(new.value.starts_with("acme_key_"));
        verifier.verify(&new.value).await.unwrap();
        if is_imported {
            tokens.consume("reset", &link.value).await.unwrap();
            after
                .node(0)
                .revoke(authmesh_core::Token::new(&*key.value))
                .await
                .unwrap();
            assert_eq!(
                tokens
                    .apply_revocations(authmesh_tokens::RevocationTarget::Value(&key.value))
                    .await
                    .unwrap(),
                1
            );
            verifier.verify(&key.value).await.unwrap_err();
        }
        after.mesh.shutdown().await;
    }
}

#[tokio::test(start_paused = true)]
async fn an_unconfirmed_deletion_can_be_repeated_at_another_node() {
    let setup = TokenCluster::in_memory(2).await;
    let key = setup.tokens[0].create(NewToken::api_key("carol")).await.unwrap();
    setup.node(1).verifier().verify(&key.value).await.unwrap();
    setup.mesh.cut_from_redis(&[0]);
    assert!(!setup.tokens[0].delete_owner("carol").await.unwrap().confirmed);
    let ended = setup.tokens[1].delete_owner("carol").await.unwrap();
    assert_eq!((ended.confirmed, ended.rows), (true, 1));
    setup.node(1).verifier().verify(&key.value).await.unwrap_err();
}

#[tokio::test(start_paused = true)]
async fn every_node_knows_the_owner_of_a_key_for_as_long_as_it_may_be_cached() {
    let table = Table::new(MemoryStore::default());
    let setup = TokenCluster::at(TestClock::at(1_800_000_000), 2, |_| table.clone()).await;
    let key = setup.tokens[0].create(NewToken::api_key("ann")).await.unwrap();
    let owner = async || setup.tokens[1].cached_owner(key.id).await;
    setup.node(0).verifier().verify(&key.value).await.unwrap();
    for (hours, expected) in [(0, Some("ann")), (2, Some("ann")), (2, None)] {
        setup.mesh.clock().skip(Duration::from_secs(hours * 3595));
        setup.mesh.clock().advance(Duration::from_secs(10)).await;
        assert_eq!(owner().await.as_deref(), expected);
    }
}

#[tokio::test(start_paused = true)]
async fn without_the_database_a_cached_key_lasts_five_minutes_on_a_sensitive_route() {
    let store = FaultyStore::default();
    let setup = TokenCluster::on(1, store.clone()).await;
    let key = setup.tokens[0].create(NewToken::api_key("ann")).await.unwrap();
    let ordinary = setup.node(0).verifier();
    let sensitive = setup.node(0).verifier().sensitive();
    ordinary.verify(&key.value).await.unwrap();
    store.is_down.store(true, Ordering::SeqCst);

    setup.mesh.clock().advance(Duration::from_secs(295)).await;
    sensitive.verify(&key.value).await.unwrap();

    setup.mesh.clock().advance(Duration::from_secs(10)).await;
    let error = sensitive.verify(&key.value).await.unwrap_err();
    assert!(matches!(error, VerifyError::CouldNotAsk { .. }), "{error}");
    ordinary.verify(&key.value).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_short_request_timeout_leaves_time_for_a_stale_verdict() {
    const REQUEST_TIMEOUT: Duration = Duration::from_millis(500);
    let store = FaultyStore::default();
    let setup = TokenCluster::on_table(1, Table::new(store.clone()).request_timeout(REQUEST_TIMEOUT)).await;
    let key = setup.tokens[0].create(NewToken::api_key("alice")).await.unwrap();
    setup.mesh.verify(0, &key.value).await.unwrap();

    // The verdict expires, and the next query hangs.
    setup.mesh.clock().skip(Duration::from_secs(3601));
    setup.mesh.wait_until_coherent().await;
    store.crash_point.steps_left.store(1, Ordering::SeqCst);

    let verification = tokio::time::timeout(REQUEST_TIMEOUT, setup.mesh.verify(0, &key.value));
    verification.await.unwrap().unwrap();
    assert_eq!(store.crash_point.steps_left.load(Ordering::SeqCst), 0);
}
