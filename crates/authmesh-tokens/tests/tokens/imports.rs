//! API keys of other systems, whose import is repeated years later.

use std::ops::Range;
use std::sync::atomic::Ordering;
use std::time::Duration;

use authmesh_core::VerifyError;
use authmesh_test_support::eventually;
use authmesh_test_support::postgres::Postgres;
use authmesh_tokens::internal::{ImportOutcome, import_keys};
use authmesh_tokens::{
    EarlierRevocation, Error, ImportedKey, MemoryStore, NEVER, NewToken, Row, SqlStore, Store as _, Table, TokenId,
};
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

use crate::faulty_store::FaultyStore;
use crate::setup::TokenCluster;

const DAY: u64 = 86_400;

fn import_json(key: &str, owner: &str) -> Value {
    let digest = hex::encode(Sha256::digest(key));
    json!({ "sha256": digest, "owner": owner, "scopes": ["read"] })
}

const NEW: Result<ImportOutcome, Error> = Ok(ImportOutcome::New { is_expired: false });
const PRESENT: Result<ImportOutcome, Error> = Ok(ImportOutcome::Present);

/// Each key has another owner.
fn numbered_keys(numbers: Range<usize>) -> Vec<Result<ImportedKey, Error>> {
    let key = |n| ImportedKey::from_json(import_json(&format!("key-{n}"), &format!("user-{n}")));
    numbers.map(key).collect()
}

#[tokio::test(start_paused = true)]
async fn an_import_takes_one_round_trip_for_each_chunk_that_it_writes() {
    let store = FaultyStore::default();
    let setup = TokenCluster::on_table(1, Table::new(store.clone()).with_imported()).await;
    let tokens = &setup.tokens[0];
    assert_eq!(tokens.list("user-70").await.unwrap(), []);

    // The second import continues the first.
    for (present, new, writes) in [(0, 130, 3), (130, 62, 1), (192, 0, 0)] {
        store.calls.store(0, Ordering::SeqCst);
        let results = import_keys(tokens, numbered_keys(0..present + new)).await;
        assert_eq!(results, [vec![PRESENT; present], vec![NEW; new]].concat());
        assert_eq!(store.calls.load(Ordering::SeqCst), 1 + writes);
    }
    assert_eq!(tokens.list("user-70").await.unwrap().len(), 1, "the cached list is old");

    store.is_down.store(true, Ordering::SeqCst);
    let results = import_keys(tokens, numbered_keys(0..200)).await;
    assert!(matches!(results[..], [Err(Error::Unavailable { .. })]), "{results:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs PostgreSQL"]
async fn a_chunk_is_one_transaction_in_postgresql() {
    let server = Postgres::start().await;
    let setup = TokenCluster::on_postgres(1, &server).await;
    assert_eq!(
        import_keys(&setup.tokens[0], numbered_keys(0..130)).await,
        vec![NEW; 130]
    );

    let query = "SELECT count(DISTINCT xmin::text) FROM authmesh_tokens WHERE kind = 'api-key'";
    assert_eq!(server.sql("postgres", query), "3");
    setup.mesh.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn a_key_that_is_given_twice_is_imported_once() {
    let setup = TokenCluster::on(1, FaultyStore::with_latency(Duration::from_millis(10))).await;
    let tokens = &setup.tokens[0];
    // In one chunk, and in two.
    for (value, gap) in [("near", 0), ("far", 64)] {
        let key = |owner| ImportedKey::from_json(import_json(value, owner));
        let keys = [
            vec![key("alice")],
            numbered_keys(0..gap),
            vec![key("bob"), key("alice")],
        ]
        .concat();
        let results = import_keys(tokens, keys).await;
        assert_eq!([&results[0], &results[gap + 2]], [&NEW, &PRESENT]);
        assert!(matches!(&results[gap + 1], Ok(ImportOutcome::Conflict { fields, .. }) if *fields == ["owner"]));
    }

    // Both imports read the table before either writes.
    let import = || import_keys(tokens, numbered_keys(100..101));
    let (first, second) = tokio::join!(import(), import());
    let results = [first, second].concat();
    assert!(results.contains(&NEW) && results.contains(&PRESENT), "{results:?}");
}

/// Plays that a row was ended 36 days ago.
async fn backdate(store: &SqlStore, id: TokenId) {
    let row = store.get(id).await.unwrap().unwrap();
    let aged = Row {
        version: row.version + 1,
        ended_at: Some(row.ended_at.unwrap() - 36 * DAY),
        ..row
    };
    assert!(store.swap(&aged).await.unwrap());
}

async fn assert_keys_stay_revoked(store: SqlStore) {
    store.migrate().await.unwrap();
    let table = Table::new(store.clone()).with_imported();
    let setup = TokenCluster::on_table(1, table.clone()).await;
    let tokens = &setup.tokens[0];
    let import = async |tokens: &authmesh_tokens::Tokens, key: &str, owner: &str| {
        let key = ImportedKey::from_json(import_json(key, owner)).unwrap();
        tokens.import(key).await.unwrap()
    };
    for (key, owner) in [
        ("old-key-of-alice", "alice"),
        ("old-key-of-bob", "bob"),
        ("old-key-of-carol", "carol"),
    ] {
        assert!(import(tokens, key, owner).await);
    }
    let own = tokens.create(NewToken::api_key("alice")).await.unwrap();
    tokens.revoke_all("alice", "api-key").await.unwrap();
    tokens.delete_owner("bob").await.unwrap();
    let of_alice = tokens.list("alice").await.unwrap();
    setup.mesh.shutdown().await;
    for record in &of_alice {
        backdate(&store, record.id).await;
    }

    let setup = TokenCluster::on_table(1, table).await;
    let tokens = &setup.tokens[0];
    // A node waits before it deletes from a file, because its clock may be wrong at first.
    setup.mesh.clock().skip(Duration::from_secs(600));
    eventually("old rows are deleted", async || {
        store.get(own.id).await.unwrap().is_none()
    })
    .await;
    for (key, owner) in [("old-key-of-alice", "alice"), ("old-key-of-bob", "bob")] {
        assert!(!import(tokens, key, owner).await, "the key of {owner} comes back");
        let refused = setup.node(0).verifier().verify(key).await.unwrap_err();
        assert_eq!(refused, VerifyError::Inactive);
    }
    let of_alice = tokens.list("alice").await.unwrap();
    assert_eq!(of_alice.len(), 1);
    assert!(of_alice[0].ended_at.is_some(), "people see that it was ended");
    assert_eq!(tokens.list("bob").await.unwrap(), [], "nothing names a deleted user");
    setup.node(0).verifier().verify("old-key-of-carol").await.unwrap();
    setup.mesh.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn the_queries_of_deleting_an_owner_do_not_grow_with_the_imported_keys() {
    const KEYS: usize = 200;
    let store = FaultyStore::default();
    let setup = TokenCluster::on_table(1, Table::new(store.clone()).with_imported()).await;
    let tokens = &setup.tokens[0];
    let key = |n| ImportedKey::from_json(import_json(&format!("key-{n}"), "alice"));
    let import = async || import_keys(tokens, (0..KEYS).map(key).collect()).await;
    assert_eq!(import().await, vec![NEW; KEYS]);

    store.calls.store(0, Ordering::SeqCst);
    tokens.delete_owner("alice").await.unwrap();
    let queries = store.calls.load(Ordering::SeqCst);
    assert!(queries <= 10, "{queries}");
    assert_eq!(import().await, vec![PRESENT; KEYS]);
    setup.mesh.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn oldest_key_of_an_owner_with_more_than_a_page_stays_revoked() {
    let setup = TokenCluster::on_table(1, Table::new(MemoryStore::default()).with_imported()).await;
    let tokens = &setup.tokens[0];
    let import = async || {
        let key = ImportedKey::from_json(import_json("old-key-of-alice", "alice")).unwrap();
        tokens.import(key).await.unwrap()
    };
    assert!(import().await);
    let at = tokens.list("alice").await.unwrap()[0].created_at;
    setup.mesh.clock().skip(Duration::from_secs(5));
    for _ in 0..1000 {
        tokens.create(NewToken::api_key("alice")).await.unwrap();
    }
    let owner = "alice".to_owned();
    assert_eq!(
        tokens
            .revoke_again(&EarlierRevocation::Owner { owner, at })
            .await
            .unwrap(),
        1
    );
    tokens.delete_owner("alice").await.unwrap();
    assert!(!import().await, "the key comes back");
    setup.mesh.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn revoked_keys_are_not_imported_again_in_sqlite() {
    let folder = tempfile::tempdir().unwrap();
    assert_keys_stay_revoked(SqlStore::new(&format!("sqlite://{}/t.db", folder.path().display())).unwrap()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs PostgreSQL"]
async fn revoked_keys_are_not_imported_again_in_postgresql() {
    let server = Postgres::start().await;
    assert_keys_stay_revoked(SqlStore::new(&server.url()).unwrap()).await;
}

#[tokio::test]
async fn times_in_milliseconds_are_refused() {
    let setup = TokenCluster::on_table(1, Table::new(MemoryStore::default()).with_imported()).await;
    for (name, at, is_right) in [
        ("expires_at", 1_700_000_000_000_u64, false),
        ("created_at", 1_700_000_000_000, false),
        ("expires_at", 1_700_000_000_000_000, false),
        ("expires_at", 253_402_300_799, true),
        ("created_at", 1_700_000_000, true),
        ("expires_at", NEVER, true),
    ] {
        let mut key = import_json(&format!("{name} {at}"), "alice");
        key[name] = at.into();
        let result = setup.tokens[0].import(ImportedKey::from_json(key).unwrap()).await;
        match result {
            Ok(_) => assert!(is_right, "{name} {at}"),
            Err(Error::Invalid(why)) => {
                assert!(!is_right, "{why}");
                assert!(why.contains(name), "{why}");
                assert!(why.contains("milliseconds"), "{why}")
            }
            Err(error) => panic!("{error}"),
        }
    }
    setup.mesh.shutdown().await;
}

#[tokio::test]
async fn an_owner_that_a_revocation_would_miss_is_refused() {
    let setup = TokenCluster::on_table(1, Table::new(MemoryStore::default()).with_imported()).await;
    let import = async |owner| {
        let key = ImportedKey::from_json(import_json(owner, owner)).unwrap();
        setup.tokens[0].import(key).await
    };
    for owner in ["ben     ", "\tben", "ben\r", "ben\u{a0}", "b\u{200b}en", "\"ben\""] {
        let error = import(owner).await.unwrap_err().to_string();
        assert!(error.contains("`owner`"), "{error}");
        assert!(!error.contains("ben"), "{error}");
    }
    assert!(import("CN=Ben O'Neil,OU=sales").await.unwrap());
    setup.mesh.shutdown().await;
}

#[test]
fn import_error_names_the_field_but_not_its_value() {
    for (name, value) in [
        ("expires_at", json!("2027-01-01T00:00:00Z")),
        ("expires_at", json!(-1)),
        ("created_at", json!(1.5)),
        ("scopes", json!("s3cret read")),
        ("scopes", json!(["read", 7])),
        ("owner", json!(4711)),
        ("owner", json!(null)),
        ("sha256", json!(["s3cret"])),
        ("label", json!(7)),
        ("expiry", json!("s3cret")),
    ] {
        let mut key = import_json("a key", "alice");
        key[name] = value;
        let why = ImportedKey::from_json(key).unwrap_err().to_string();
        assert!(why.contains(&format!("`{name}`")), "{why}");
        assert!(!why.contains("s3cret"), "{why}");
    }
    let why = ImportedKey::from_json(json!({ "sha256": "00" }))
        .unwrap_err()
        .to_string();
    assert!(why.contains("`owner` is missing"), "{why}");
    ImportedKey::from_json(json!("s3cret")).unwrap_err();
}
