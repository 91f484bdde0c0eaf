//! A token that is created, imported or signed passes verification. Any other is refused at once.

use authmesh_tokens::internal::Access;
use authmesh_tokens::{Claims, Error, ImportedKey, MemoryStore, NewToken, Table};
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

use crate::setup::{AUDIENCE, TokenCluster};

fn nested(depth: usize) -> Value {
    (0..depth).fold(json!(1), |child, _| json!({ "child": child }))
}

/// As many as a token may have, at their greatest length.
fn longest_scopes() -> impl Iterator<Item = String> {
    (0..64).map(|n| format!("{n:0128}"))
}

#[track_caller]
fn assert_invalid<T: std::fmt::Debug>(result: Result<T, Error>, part: &str) {
    assert!(
        matches!(&result, Err(Error::Invalid(why)) if why.contains(part)),
        "{part}: {result:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn the_data_of_a_key_is_at_most_as_deep_as_the_verifier_reads() {
    let setup = TokenCluster::on_table(1, Table::new(MemoryStore::default()).with_imported()).await;
    let tokens = &setup.tokens[0];
    let create = |depth| tokens.create(NewToken::api_key("alice").data(nested(depth)));
    let import = |value: &str, depth| {
        let key = json!({ "sha256": hex::encode(Sha256::digest(value)), "owner": "alice", "data": nested(depth) });
        tokens.import(ImportedKey::from_json(key).unwrap())
    };

    assert_invalid(create(32).await, "31 levels");
    assert_invalid(import("too-deep", 32).await, "31 levels");
    assert_eq!(tokens.list("alice").await.unwrap(), []);

    let key = create(31).await.unwrap();
    assert!(import("deepest", 31).await.unwrap());
    for value in [&*key.value, "deepest"] {
        setup.node(0).verifier().verify(value).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn claims_that_the_verifier_rejects_are_not_signed() {
    let setup = TokenCluster::in_memory(1).await;
    let tokens = &setup.tokens[0];
    let claims = || Claims::new("alice", AUDIENCE);
    for (claims, part) in [
        (claims().client("c".repeat(1025)), "1,024 bytes"),
        (claims().with("client_id", "c".repeat(1025)), "1,024 bytes"),
        (claims().with("client_id", 7), "client_id"),
        (claims().with("scp", 7), "scp"),
        (claims().with("events", json!({})), "would reject"),
        (claims().with("deep", nested(32)), "nested"),
        (claims().with("$serde_json::private::RawValue", "1"), "reserved"),
        (Claims::new("a".repeat(1025), AUDIENCE), "256 bytes"),
    ] {
        assert_invalid(claims.check(), part);
        assert_invalid(tokens.sign(claims), part);
    }
    let large = claims().scopes(longest_scopes());
    assert_invalid(tokens.sign(large.clone().with("a", "x".repeat(4000))), "at most 16384");

    for claims in [
        large,
        claims().client("c".repeat(1024)),
        claims().with("deep", nested(31)),
    ] {
        let token = tokens.sign(claims).unwrap();
        setup.node(0).verifier().verify(token).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn a_session_stores_no_settings_that_cannot_be_signed() {
    let setup = TokenCluster::in_memory(1).await;
    let tokens = &setup.tokens[0];
    let access = |bytes| Access {
        audience: Some(AUDIENCE.into()),
        claims: json!({ "a": "x".repeat(bytes) }).as_object().cloned(),
        ..Access::default()
    };
    let create = |bytes| {
        tokens.create(
            NewToken::session("alice")
                .scopes(longest_scopes())
                .access(access(bytes)),
        )
    };

    assert_invalid(create(4000).await, "at most 16384");
    assert_eq!(tokens.list("alice").await.unwrap(), []);

    let session = create(1).await.unwrap();
    assert_invalid(tokens.refresh_with(&session.value, access(4000)).await, "at most 16384");
    assert_eq!(tokens.refresh(&session.value).await.unwrap().access, Some(access(1)));
}
