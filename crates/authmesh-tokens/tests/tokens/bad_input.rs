//! Bad input is rejected with a clear error that reveals nothing to an attacker.

use std::time::Duration;

use authmesh_tokens::{Claims, Error, ImportedKey, MemoryStore, NewToken, Refusal, Table};
use serde_json::json;

use crate::setup::{AUDIENCE, TokenCluster};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn invalid_values_are_all_rejected_as_unknown() {
    let setup = TokenCluster::in_memory(1).await;
    let tokens = &setup.tokens[0];
    let link = tokens.create(NewToken::link("reset", "alice")).await.unwrap();
    let session = tokens.create(NewToken::session("alice")).await.unwrap();
    let long = "a".repeat(1 << 20);
    let cut = &link.value[..link.value.len() - 1];
    for value in [
        "",
        " ",
        "é\u{0}",
        cut,
        &long,
        &session.value,
        "ghp_16C7e42F292c6912E7710c838347Ae178B4a",
    ] {
        let unknown = Error::Refused(Refusal::Unknown);
        assert_eq!(tokens.peek("reset", value).await.unwrap_err(), unknown);
        assert_eq!(tokens.consume("reset", value).await.unwrap_err(), unknown);
        assert_eq!(tokens.consume_code("reset", "alice", value).await.unwrap_err(), unknown);
        if value != &*session.value {
            assert_eq!(tokens.refresh(value).await.unwrap_err(), unknown);
        }
        setup.node(0).verifier().verify(value).await.unwrap_err();
    }
    tokens
        .consume("reset", &format!(" {}\r\n", &*link.value))
        .await
        .expect("spaces around a pasted value do not matter");
    setup.mesh.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn new_tokens_have_limits() {
    let setup = TokenCluster::in_memory(1).await;
    let tokens = &setup.tokens[0];
    let day = Duration::from_secs(86_400);
    let long = "x".repeat(5000);
    for (new, part) in [
        (NewToken::api_key(""), "owner"),
        (NewToken::api_key("a\0b"), "owner"),
        (NewToken::api_key(&long), "owner"),
        (
            NewToken::api_key("a").data(serde_json::json!({"$serde_json::private::RawValue": "1"})),
            "reserved",
        ),
        (NewToken::link("Reset", "a"), "purpose"),
        (NewToken::link("session", "a"), "reserved"),
        (NewToken::link("reset", "a").also_revokes("api_key"), "reserved"),
        (NewToken::link("reset", "a").also_revokes("x y"), "purpose"),
        (NewToken::link("reset", "a").lifetime(31 * day), "lifetime"),
        (NewToken::code("phone", "a").lifetime(day), "lifetime"),
        (NewToken::api_key("a").lifetime(Duration::ZERO), "lifetime"),
        (NewToken::api_key("a").scopes(["a b"]), "scopes"),
        (NewToken::api_key("a").scopes((0..65).map(|n| n.to_string())), "scopes"),
        (NewToken::api_key("a").label(&long), "label"),
        (NewToken::api_key("a").data(long.as_str()), "data"),
    ] {
        let refused = tokens.create(new).await.unwrap_err();
        assert!(
            matches!(&refused, Error::Invalid(why) if why.contains(part)),
            "{refused}"
        );
    }
    let owner = "\u{1f9d1}\u{200d}\u{1f680} d'Arc\"; DROP TABLE authmesh_tokens; --";
    let key = tokens.create(NewToken::api_key(owner)).await.unwrap();
    assert_eq!(
        setup.node(0).verifier().verify(&key.value).await.unwrap().subject(),
        Some(owner)
    );
    let claims = Claims::new("a", AUDIENCE);
    for claims in [claims.clone().with("sub", "root"), claims.lifetime(2 * day)] {
        assert!(matches!(tokens.sign(claims), Err(Error::Invalid(_))));
    }
    let import = |sha256: &str| ImportedKey {
        sha256: sha256.into(),
        owner: "a".into(),
        scopes: Vec::new(),
        label: None,
        created_at: None,
        expires_at: None,
        data: json!(null),
    };
    for digest in ["", &"g".repeat(64), &"é".repeat(32), &"0".repeat(63)] {
        assert!(matches!(tokens.import(import(digest)).await, Err(Error::Invalid(_))));
    }
    setup.mesh.shutdown().await;
}

#[cfg(feature = "sql")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs PostgreSQL"]
async fn a_nul_is_invalid_input_and_no_failure_of_postgresql() {
    let server = authmesh_test_support::postgres::Postgres::start().await;
    let setup = TokenCluster::on_postgres(1, &server).await;
    let tokens = &setup.tokens[0];
    let owner = "a\0b";
    let earlier = authmesh_tokens::EarlierRevocation::Owner {
        owner: owner.into(),
        at: 1,
    };
    for error in [
        tokens.list(owner).await.unwrap_err(),
        tokens.list_kind(owner, "session").await.unwrap_err(),
        tokens.list_live(owner, None).await.unwrap_err(),
        tokens.revoke_all(owner, "session").await.unwrap_err(),
        tokens.delete_owner(owner).await.unwrap_err(),
        tokens.consume_code("reset", owner, "123456").await.unwrap_err(),
        tokens.consume_code("re\0set", "alice", "123456").await.unwrap_err(),
    ] {
        assert!(matches!(&error, Error::Invalid(why) if why.contains("NUL")), "{error}");
    }
    assert_eq!(tokens.revoke_again(&earlier).await, Ok(0));
    assert_eq!(tokens.api_keys(owner).await.unwrap(), []);
    setup.mesh.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn the_plural_of_a_kind_is_rejected() {
    let setup = TokenCluster::in_memory(1).await;
    let tokens = &setup.tokens[0];
    for (plural, kind) in [
        ("sessions", "`session`"),
        ("api-keys", "`api-key`"),
        ("api_keys", "`api-key`"),
        ("links", "`link`"),
        ("codes", "`code`"),
    ] {
        let link = NewToken::link("reset", "alice").also_revokes(plural);
        for error in [
            tokens.create(link).await.unwrap_err(),
            tokens.create(NewToken::code(plural, "alice")).await.unwrap_err(),
            tokens.revoke_all("alice", plural).await.unwrap_err(),
            tokens.list_kind("alice", plural).await.unwrap_err(),
            tokens.list_live("alice", Some(plural)).await.unwrap_err(),
        ] {
            assert!(matches!(&error, Error::Invalid(why) if why.contains(kind)), "{error}");
        }
    }
    tokens.create(NewToken::link("address", "alice")).await.unwrap();
}

#[tokio::test]
async fn missing_key_ring_is_reported() {
    use authmesh_tokens::WithTokens as _;
    let table = Table::new(MemoryStore::default());
    let mesh = authmesh_core::AuthMesh::builder()
        .tokens(&table, "https://a.example.com", AUDIENCE)
        .start()
        .await
        .unwrap();
    let tokens = table.tokens(&mesh).await.unwrap();
    let key = tokens
        .create(NewToken::api_key("alice"))
        .await
        .expect("API keys need no ring");
    mesh.verifier().verify(&key.value).await.unwrap();
    let session = tokens.create(NewToken::session("alice")).await.unwrap_err();
    let signed = tokens.sign(Claims::new("a", AUDIENCE)).unwrap_err();
    for refused in [session, signed, tokens.rotate(None).await.unwrap_err()] {
        assert!(
            matches!(&refused, Error::Invalid(why) if why.contains("key ring")),
            "{refused}"
        );
    }
    mesh.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_clock_that_jumps_signs_no_one_out() {
    let setup = TokenCluster::in_memory(2).await;
    let tokens = &setup.tokens[0];
    let clock = setup.mesh.clock();
    let key = tokens.create(NewToken::api_key("alice")).await.unwrap();
    let mut session = tokens.create(NewToken::session("alice")).await.unwrap();
    let now = clock.unix();
    // The other node finds an answer from the future in L2.
    for (wall, node) in [(now - 43_200, 0), (now + 3600, 0), (now + 3 * 86_400, 0), (now, 1)] {
        clock.jump_to(wall);
        session = tokens.refresh(&session.value).await.unwrap();
        let access = tokens.sign(session.claims(AUDIENCE)).unwrap();
        for token in [&*access, &*key.value] {
            let verified = setup.node(node).verifier().verify(token).await;
            verified.unwrap_or_else(|error| panic!("node {node} at {wall}, set from {now}: {error}"));
        }
    }
    setup.mesh.shutdown().await;
}
