//! The key ring of the table is rotated while nodes run.

use std::time::Duration;

use authmesh_core::keyring::{Place, RingFile};
use authmesh_core::{AuthMesh, KeyRing};
use authmesh_test_support::eventually;
use authmesh_test_support::postgres::Postgres;
use authmesh_testkit::TestClock;
use authmesh_tokens::{Claims, Error, MemoryStore, NewToken, Refusal, SqlStore, Table, WithTokens as _};

use crate::setup::{AUDIENCE, ISSUER, TokenCluster};
use crate::signing::{kid, sign};

/// The ring of the table with these sealing keys. The first one is that of all tests.
fn ring(keys: &[u8]) -> KeyRing {
    KeyRing::new([1; 32], keys.iter().map(|key| [*key; 32])).unwrap()
}

fn id(key: u8) -> authmesh_core::proto::crypto::SealKeyId {
    ring(&[key]).key_ids().next().unwrap()
}

async fn sessions_and_signatures_survive(store: SqlStore) {
    store.migrate().await.unwrap();
    let table = Table::new(store.clone());
    let setup = TokenCluster::with(2, |_| Table::new(store.clone())).await;
    let tokens = &setup.tokens;
    let set = |node: usize, keys: &[u8]| tokens[node].set_key_ring(&ring(keys)).unwrap();
    let first = tokens[0].create(NewToken::session("alice")).await.unwrap();
    let idle = tokens[0].create(NewToken::session("bob")).await.unwrap();
    let code = tokens[0].create(NewToken::code("phone", "alice")).await.unwrap();
    let signed = sign(&tokens[0]);

    // First every node gets the new key, then one after the other uses it.
    for step in [&[2, 3][..], &[3, 2]] {
        for node in 0..2 {
            set(node, step);
            let made = tokens[node].create(NewToken::session("carol")).await.unwrap();
            tokens[1 - node].refresh(&made.value).await.unwrap();
            tokens[1 - node].refresh(&first.value).await.unwrap();
        }
    }
    let needs = async |key| {
        table
            .key_uses()
            .await
            .unwrap()
            .keys
            .get(&id(key))
            .copied()
            .unwrap_or_default()
    };
    let old = needs(2).await;
    assert_eq!((old.signing_keys, old.codes), (1, 1));
    assert!(old.sessions >= 2, "{old:?}");

    let second = tokens[1].refresh(&first.value).await.unwrap();
    let third = tokens[0].refresh(&second.value).await.unwrap();
    tokens[0].consume_code("phone", "alice", &code.value).await.unwrap();
    tokens[0].revoke_all("carol", "session").await.unwrap();
    tokens[0].rotate(Some(&kid(&signed))).await.unwrap();
    let old = needs(2).await;
    assert_eq!(
        (old.signing_keys, old.codes, old.sessions),
        (0, 0, 1),
        "only bob needs it"
    );
    tokens[0].revoke(idle.id).await.unwrap();
    assert!(!needs(2).await.is_needed());
    assert_eq!(table.key_uses().await.unwrap().sessions_with_unknown_key(), 0);

    for (node, tokens) in tokens.iter().enumerate() {
        set(node, &[3]);
        tokens.refresh(&third.value).await.unwrap();
        eventually("the node signs by the new key", async || {
            let token = tokens.sign(Claims::new("robot", AUDIENCE));
            token.is_ok_and(|token| kid(&token) != kid(&signed))
        })
        .await;
        setup.node(node).verifier().verify(&sign(tokens)).await.unwrap();
    }
    let unknown = tokens[0].refresh(&idle.value).await.unwrap_err();
    assert_eq!(unknown, Error::Refused(Refusal::Unknown));
    let other = KeyRing::new([9; 32], [[3; 32]]).unwrap();
    let refused = tokens[0].set_key_ring(&other).unwrap_err().to_string();
    assert!(refused.contains("naming key"), "{refused}");
    setup.mesh.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_ring_rotates_in_sqlite() {
    let folder = tempfile::tempdir().unwrap();
    let url = format!("sqlite://{}/t.db", folder.path().display());
    sessions_and_signatures_survive(SqlStore::new(&url).unwrap()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs PostgreSQL"]
async fn the_ring_rotates_in_postgresql() {
    let server = Postgres::start().await;
    let store = SqlStore::new(&server.url()).unwrap();
    sessions_and_signatures_survive(store.statement_timeout(Duration::from_secs(120))).await;
}

/// The key that sealed the present signing key was removed too early, and a node starts.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn users_sign_in_although_no_signing_key_can_be_decrypted() {
    let folder = tempfile::tempdir().unwrap();
    let url = format!("sqlite://{}/t.db", folder.path().display());
    let store = SqlStore::new(&url).unwrap();
    store.migrate().await.unwrap();
    let before = TokenCluster::on(1, store.clone()).await;
    let signed = sign(&before.tokens[0]);
    before.mesh.shutdown().await;

    let after = TokenCluster::built(TestClock::new(), &ring(&[3]), 1, |_| Table::new(store.clone())).await;
    let verifier = after.node(0).verifier();
    verifier.verify(&signed).await.unwrap();
    eventually("new tokens are accepted", async || {
        verifier.verify(&sign(&after.tokens[0])).await.is_ok()
    })
    .await;
    assert_ne!(kid(&sign(&after.tokens[0])), kid(&signed));
    after.mesh.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn the_file_of_the_ring_is_reloaded() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("ring");
    let mut file = RingFile::generate().unwrap();
    file.create(&path).unwrap();
    let table = Table::new(MemoryStore::default()).ring_file(&path).unwrap();
    let mesh = AuthMesh::builder()
        .tokens(&table, ISSUER, AUDIENCE)
        .start()
        .await
        .unwrap();
    let tokens = table.tokens(&mesh).await.unwrap();
    let session = tokens.create(NewToken::session("alice")).await.unwrap();

    let old_key = file.ring().unwrap().key_ids().next().unwrap().to_string();
    file.add(Place::First).unwrap();
    file.remove(&old_key).unwrap();
    file.replace(&path).unwrap();
    tokio::time::sleep(Duration::from_secs(6)).await;
    assert_eq!(
        tokens.refresh(&session.value).await.unwrap_err(),
        Error::Refused(Refusal::Unknown)
    );
}
