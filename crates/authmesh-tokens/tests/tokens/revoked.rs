//! Revoked tokens stay invalid after their revocation has expired.

use std::sync::Arc;
use std::time::Duration;

use authmesh_core::memory::FixedKeys;
use authmesh_core::ports::Clock as _;
use authmesh_core::{AuthMesh, JwtId, Rules, Session, Subject, Token, VerifyError};
use authmesh_test_support::eventually;
use authmesh_testkit::{TestClock, TestMesh, key_ring};
use authmesh_tokens::internal::Elsewhere;
use authmesh_tokens::{
    Claims, MemoryStore, NewToken, Refusal, RevocationTarget, Store, Table, TokenId, WithTokens as _,
};

use crate::links::refused;
use crate::setup::{AUDIENCE, ISSUER, TokenCluster};

const API_KEYS: &str = "https://auth.example.com/api-keys";

async fn wait_until_ended(setup: &TokenCluster, id: TokenId) {
    eventually("the record ends", async || {
        let record = setup.tokens[1].get(id).await.unwrap().unwrap();
        record.ended_at.is_some()
    })
    .await;
}

/// Revokes in every way, and forgets the revocations, as a cluster does after a day.
async fn assert_tokens_stay_revoked(store: impl Store + 'static) {
    let table = Table::new(store);
    let setup = TokenCluster::on_table(2, table.clone()).await;
    let tokens = &setup.tokens[0];
    let key = async |owner: &str| tokens.create(NewToken::api_key(owner)).await.unwrap();
    let session = async |owner: &str| tokens.create(NewToken::session(owner)).await.unwrap();
    let by_value = key("alice").await;
    let by_id = key("alice").await;
    let of_bob = [key("bob").await, key("bob").await];
    let by_sid = session("alice").await;
    let of_carol = [session("carol").await, session("carol").await];
    let other_key = key("alice").await;
    let other_session = session("alice").await;

    let mesh = setup.node(0);
    mesh.revoke(Token::new(by_value.value.as_bytes())).await.unwrap();
    mesh.revoke(JwtId::new(API_KEYS, by_id.id.to_string())).await.unwrap();
    mesh.revoke(Subject::new(API_KEYS, "bob")).await.unwrap();
    mesh.revoke(Session::new(ISSUER, by_sid.id.to_string())).await.unwrap();
    mesh.revoke(Subject::new(ISSUER, "carol")).await.unwrap();
    // No node has seen these before.
    for key in &of_bob {
        setup
            .until_refused(1, &key.value, "a key of a revoked user is refused")
            .await;
    }
    let keys = [&by_value, &by_id, &of_bob[0], &of_bob[1]];
    let sessions = [&by_sid, &of_carol[0], &of_carol[1]];
    for ended in keys.into_iter().chain(sessions) {
        wait_until_ended(&setup, ended.id).await;
    }
    setup.mesh.shutdown().await;

    let later = TokenCluster::on_table(1, table).await;
    let verifier = later.node(0).verifier();
    for key in keys {
        assert_eq!(verifier.verify(&key.value).await.unwrap_err(), VerifyError::Inactive);
    }
    for session in sessions {
        assert_eq!(refused(later.tokens[0].refresh(&session.value).await), Refusal::Ended);
    }
    verifier.verify(&other_key.value).await.unwrap();
    later.tokens[0].refresh(&other_session.value).await.unwrap();
    later.mesh.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tokens_stay_revoked_after_their_revocation_expires_in_memory() {
    assert_tokens_stay_revoked(MemoryStore::default()).await;
}

#[cfg(feature = "sql")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tokens_stay_revoked_after_their_revocation_expires_in_sqlite() {
    let folder = tempfile::tempdir().unwrap();
    let store = authmesh_tokens::SqlStore::new(&format!("sqlite://{}/t.db", folder.path().display())).unwrap();
    store.migrate().await.unwrap();
    assert_tokens_stay_revoked(store).await;
}

#[cfg(feature = "sql")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs PostgreSQL"]
async fn tokens_stay_revoked_after_their_revocation_expires_in_postgresql() {
    let server = authmesh_test_support::postgres::Postgres::start().await;
    let store = authmesh_tokens::SqlStore::new(&server.url()).unwrap();
    store.migrate().await.unwrap();
    assert_tokens_stay_revoked(store).await;
}

/// Such a node knows neither the table nor its key ring.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn revocation_by_a_node_without_the_table_updates_records() {
    let clock = Arc::new(TestClock::new());
    let table = Table::new(MemoryStore::default()).ring(key_ring()).clock(clock.clone());
    let own = table.clone();
    let mesh = TestMesh::builder()
        .nodes(2)
        .gossip(false)
        .clock(clock)
        .customize(move |node, builder| match node {
            0 => builder.tokens(&own, ISSUER, AUDIENCE),
            _ => {
                let keys = Arc::new(FixedKeys::new(r#"{"keys":[]}"#));
                builder.issuer(ISSUER, keys, Rules::for_audiences(&[AUDIENCE.to_owned()]))
            }
        })
        .start()
        .await;
    let tokens = table.tokens(&mesh[0]).await.unwrap();
    let session = tokens.create(NewToken::session("alice")).await.unwrap();
    let without: &AuthMesh = &mesh[1];
    eventually("the node knows who ends records", async || {
        let now = mesh.clock().now().wall;
        let found = Elsewhere::of(without, Some(ISSUER), RevocationTarget::Owner("alice"), now).await;
        found == Some(Elsewhere::Ends)
    })
    .await;
    without.revoke(Subject::new(ISSUER, "alice")).await.unwrap();
    eventually("the record ends", async || {
        tokens.get(session.id).await.unwrap().unwrap().ended_at.is_some()
    })
    .await;
    mesh.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn caller_can_wait_until_records_are_revoked() {
    let setup = TokenCluster::in_memory(1).await;
    let tokens = &setup.tokens[0];
    let key = tokens.create(NewToken::api_key("alice")).await.unwrap();
    let session = tokens.create(NewToken::session("alice")).await.unwrap();
    let is_live = async |id| tokens.get(id).await.unwrap().unwrap().ended_at.is_none();
    assert_eq!(
        tokens.apply_revocations(RevocationTarget::Value(&key.value)).await,
        Ok(0),
        "nothing is revoked"
    );
    setup.node(0).revoke(Token::new(key.value.as_bytes())).await.unwrap();
    tokens
        .apply_revocations(RevocationTarget::Value(&key.value))
        .await
        .unwrap();
    assert!(!is_live(key.id).await);
    assert!(is_live(session.id).await);
    setup.node(0).revoke(Subject::new(ISSUER, "alice")).await.unwrap();
    tokens
        .apply_revocations(RevocationTarget::Owner("alice"))
        .await
        .unwrap();
    assert!(!is_live(session.id).await);
    assert_eq!(tokens.session_of(&session.value), Some(session.id));
    assert_eq!(tokens.session_of(&key.value), None);
    setup.mesh.shutdown().await;
}

/// Without Redis only the form of its sessions tells an issuer with token records from others.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn standalone_node_detects_token_records_by_their_session_ids() {
    let setup = TokenCluster::in_memory(1).await;
    let tokens = &setup.tokens[0];
    let keys = Arc::new(FixedKeys::new(tokens.jwks().as_bytes()));
    let rules = Rules::for_audiences([AUDIENCE.to_owned()]);
    let alone = AuthMesh::builder().issuer(ISSUER, keys, rules).start().await.unwrap();
    let now = setup.mesh.clock().now().wall;
    let found = async || Elsewhere::of(&alone, Some(ISSUER), RevocationTarget::Owner("alice"), now).await;
    assert_eq!(found().await, None);
    let session = tokens.create(NewToken::session("alice")).await.unwrap();
    let token = tokens.sign(session.claims(AUDIENCE)).unwrap();
    alone.verifier().verify(&token).await.unwrap();
    let command = ["--owner", "alice", "--kind", "session"].map(str::to_owned);
    assert_eq!(found().await, Some(Elsewhere::Lacks(command.into())));
    alone.shutdown().await;
    setup.mesh.shutdown().await;
}

/// More revocations of one owner than a node makes before it revokes the subject instead.
const MANY: usize = 70;

/// 64 revocations fill a quarter of this node's table.
async fn node_with_a_small_table() -> (AuthMesh, authmesh_tokens::Tokens) {
    let table = Table::new(MemoryStore::default()).ring(key_ring());
    let builder = AuthMesh::builder().key_ring(key_ring()).max_revocations(256);
    let mesh = builder.tokens(&table, ISSUER, AUDIENCE).start().await.unwrap();
    let tokens = table.tokens(&mesh).await.unwrap();
    (mesh, tokens)
}

#[tokio::test]
async fn many_revoked_keys_leave_the_owners_other_keys_alone() {
    let (mesh, tokens) = &node_with_a_small_table().await;
    let production = tokens.create(NewToken::api_key("ci-bot")).await.unwrap();
    for _ in 0..MANY {
        let job = tokens.create(NewToken::api_key("ci-bot")).await.unwrap();
        mesh.revoke(Token::new(job.value.as_bytes())).await.unwrap();
        tokens
            .apply_revocations(RevocationTarget::Owner("ci-bot"))
            .await
            .unwrap();
        assert!(tokens.get(job.id).await.unwrap().unwrap().ended_at.is_some());
    }
    mesh.verifier().verify(&production.value).await.unwrap();
    assert_eq!(tokens.get(production.id).await.unwrap().unwrap().ended_at, None);
}

#[tokio::test]
async fn many_revoked_access_tokens_leave_the_owners_sessions_alone() {
    let (mesh, tokens) = &node_with_a_small_table().await;
    let session = tokens.create(NewToken::session("alice")).await.unwrap();
    let signed = [(); MANY].map(|()| tokens.sign(Claims::new("alice", AUDIENCE)).unwrap());
    for (n, token) in signed.into_iter().enumerate() {
        let receipt = mesh.revoke(Token::new(token.as_str())).await.unwrap();
        assert_eq!(receipt.collapsed, n >= 64);
        mesh.verifier().verify(&token).await.unwrap_err();
    }
    assert_eq!(
        tokens
            .apply_revocations(RevocationTarget::Owner("alice"))
            .await
            .unwrap(),
        0
    );
    tokens.refresh(&session.value).await.unwrap();
}

/// One more than a query returns.
const MORE_THAN_A_PAGE: usize = 1001;

#[tokio::test(start_paused = true)]
async fn records_beyond_the_first_page_are_revoked_when_the_call_returns() {
    for is_restored in [false, true] {
        let setup = TokenCluster::in_memory(1).await;
        let tokens = &setup.tokens[0];
        for _ in 0..MORE_THAN_A_PAGE {
            tokens.create(NewToken::session("alice")).await.unwrap();
        }
        setup.mesh.clock().skip(Duration::from_secs(1));
        let has_live_records = async || !tokens.unused(Duration::ZERO, None).await.unwrap().tokens.is_empty();
        assert!(has_live_records().await);
        if is_restored {
            let mut next = tokens.secure_after_restore(None).await.unwrap().next;
            while next.is_some() {
                next = tokens.secure_after_restore(next).await.unwrap().next;
            }
        } else {
            setup.node(0).revoke(Subject::new(ISSUER, "alice")).await.unwrap();
            tokens
                .apply_revocations(RevocationTarget::Owner("alice"))
                .await
                .unwrap();
        }
        assert!(!has_live_records().await, "restored: {is_restored}");
        setup.mesh.shutdown().await;
    }
}

#[tokio::test(start_paused = true)]
async fn tokens_that_are_created_right_after_a_sign_out_work() {
    let setup = TokenCluster::in_memory(1).await;
    let mesh = setup.node(0);
    let tokens = &setup.tokens[0];
    // The cutoff is ahead if the clock of the revoking node is.
    for lead in [0, 1] {
        let cutoff = || setup.mesh.clock().now().wall + lead;
        let old = tokens.create(NewToken::session("alice")).await.unwrap();
        mesh.revoke(Subject::new(ISSUER, "alice"))
            .not_before(cutoff())
            .await
            .unwrap();
        let new = tokens.create(NewToken::session("alice")).await.unwrap();
        mesh.verifier()
            .verify(tokens.sign(new.claims(AUDIENCE)).unwrap())
            .await
            .unwrap();
        tokens.refresh(&new.value).await.unwrap();
        assert_eq!(refused(tokens.peek_session(&old.value).await), Refusal::Ended);

        mesh.revoke(Subject::new(API_KEYS, "alice"))
            .not_before(cutoff())
            .await
            .unwrap();
        let key = tokens.create(NewToken::api_key("alice")).await.unwrap();
        mesh.verifier().verify(&key.value).await.unwrap();
    }
}
