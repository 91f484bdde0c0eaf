//! Examples for authors of followers in other languages: `clients/vectors.json`.

use std::fs::File;
use std::io::Write as _;

use authmesh_core::jose::base64url;
use authmesh_core::{KeyRing, claim_has};
use authmesh_proto::crypto::{Namer, ScopeKind, claim_value};
use authmesh_test_support::process::run;
use serde_json::{Value, json};

use super::{Packages, source};

const ISSUER: &str = "https://login.example.com";
const HOUR: u64 = 3600;
const NOW: u64 = 500_000 * HOUR;

/// Why a token with these claims is refused, if it is. Revocations are those of [`vectors`]. A `kid`
/// goes into the token's header.
fn cases() -> Vec<(Value, Option<&'static str>)> {
    let revoked = Some("revoked");
    let invalid = Some("invalid");
    vec![
        (json!({}), None),
        (json!({ "sub": "alice" }), revoked),
        (json!({ "sub": "alice", "iat": NOW + 1 }), None),
        (json!({ "sub": "alice", "iat": NOW as f64 + 0.9 }), revoked),
        (json!({ "sub": "J\u{f6}rg \u{1f600}" }), revoked),
        (json!({ "sub": 7 }), None),
        (json!({ "sub": 42 }), revoked),
        (json!({ "sub": 42.0 }), revoked),
        (json!({ "sub": null }), None),
        (json!({ "sub": 4.2 }), invalid),
        (json!({ "sub": true }), invalid),
        (json!({ "sub": ["alice"] }), invalid),
        (json!({ "sid": { "id": "s1" } }), invalid),
        (json!({ "cid": ["shop"] }), invalid),
        (json!({ "sub": "\u{e9}".repeat(512) }), None),
        (json!({ "sub": "\u{e9}".repeat(512) + "x" }), invalid),
        (json!({ "cid": "x".repeat(1025) }), invalid),
        (json!({ "jti": 7 }), revoked),
        (json!({ "jti": "7", "iat": NOW + 1 }), revoked),
        (json!({ "client_id": null, "azp": "shop" }), revoked),
        (json!({ "client_id": "web", "azp": "shop" }), None),
        (json!({ "client_id": "web", "cid": "shop" }), revoked),
        (json!({ "org": { "a/b": ["x", 7] } }), revoked),
        (json!({ "org": { "a/b": "7" } }), revoked),
        (json!({ "org": { "a/b": [[7]] } }), None),
        (json!({ "org": { "a/b": { "7": { "id": "42" } } } }), revoked),
        (json!({ "org": { "a/b": { "7": 0 } } }), revoked),
        (json!({ "org": { "a/b": { "7": false } } }), None),
        (json!({ "org": { "a/b": { "7": null } } }), None),
        (json!({ "org": { "a/b": { "id": "7" } } }), None),
        (json!({ "org": { "a/b": [{ "7": true }] } }), None),
        (json!({ "sub": "bob", "sid": "s1" }), None),
        (json!({ "sub": "bob", "sid": "s2" }), revoked),
        (json!({ "sub": "carol", "sid": "s1" }), revoked),
        (json!({ "sub": "carol" }), None),
        (json!({ "kid": "stolen", "iat": NOW + 1 }), revoked),
        (json!({ "exp": NOW + 25 * HOUR }), Some("lifetime")),
        (json!({ "iss": "https://login.example.com/" }), Some("issuer")),
        (json!({ "iss": "https://a.example.com/x", "sub": "alice" }), None),
        (json!({ "iss": "https://a.example.com/x", "sub": "dave" }), revoked),
        (json!({ "iss": "https://a.b.example.com/x" }), Some("issuer")),
    ]
}

/// Whether claims grant an OAuth scope: as a token's own payload, and in a node's response.
fn scope_vectors() -> Vec<Value> {
    let cases = [
        (json!({ "scope": "read refunds" }), true, true),
        (json!({ "scope": "read\trefunds refunds:read" }), false, false),
        (json!({ "scope": ["read", "refunds"] }), true, false),
        (json!({ "scope": "", "scp": ["refunds"] }), false, false),
        (json!({ "scope": [], "scp": ["refunds"] }), false, false),
        (json!({ "scope": null, "scp": ["refunds"] }), true, false),
        (json!({ "scp": "read refunds" }), true, false),
        (json!({ "scp": ["read refunds"] }), true, false),
        (json!({ "scp": ["read refunds", "write"] }), false, false),
        (json!({ "scp": ["refunds", 1] }), false, false),
        (json!({ "scp": { "refunds": true } }), false, false),
    ];
    let vectors = cases.map(|(claims, in_token, in_response): (Value, bool, bool)| {
        json!({ "claims": claims, "required": "refunds", "in_token": in_token, "in_response": in_response })
    });
    vectors.into()
}

/// Whether a claim has a required value, by the rule of the node's routes.
fn claim_vectors() -> Vec<Value> {
    let cases = [
        (json!("admin"), "admin"),
        (json!("Admin"), "admin"),
        (json!("admin user"), "admin"),
        (json!(7), "7"),
        (json!(7), "07"),
        (json!(true), "true"),
        (json!(false), "false"),
        (json!(null), "null"),
        (json!(["user", "admin"]), "admin"),
        (json!([7, true]), "7"),
        (json!([["admin"], { "admin": true }]), "admin"),
        (json!([{}, "admin"]), "admin"),
        (json!({ "admin": { "id": 1 } }), "admin"),
        (json!({ "admin": 0 }), "admin"),
        (json!({ "admin": false }), "admin"),
        (json!({ "admin": null }), "admin"),
        (json!({ "role": "admin" }), "admin"),
        (json!({}), "constructor"),
    ];
    let vector = |(claim, value)| json!({ "matches": claim_has(&claim, value), "claim": claim, "value": value });
    cases.map(vector).into()
}

/// The reason under which a route with both requirements counts a token in `rejections`.
fn rejection_vectors() -> Vec<Value> {
    let cases = [
        ("refunds", "support", None),
        ("read", "support", Some("insufficient_scope")),
        ("refunds", "clerk", Some("insufficient_claims")),
        ("read", "clerk", Some("insufficient_scope")),
    ];
    let vectors = cases.map(|(scope, role, counted_as)| {
        let claims = json!({ "scope": scope, "roles": [role] });
        json!({ "claims": claims, "scopes": ["refunds"], "roles_any": ["support"], "counted_as": counted_as })
    });
    vectors.into()
}

fn vectors() -> Value {
    let ring = KeyRing::new([0xa0; 32], [[0x0b; 32]]).unwrap();
    let namer = Namer::new(&ring, "orders");
    let name = |kind, issuer: &str, value: &[u8]| base64url::encode(namer.scope(kind, issuer, value).as_bytes());
    let subject = |name_of: &str| name(ScopeKind::Subject, ISSUER, name_of.as_bytes());
    let session = name(ScopeKind::Session, ISSUER, b"s1");
    let expires = NOW + 26 * HOUR;
    let revocations = json!([
        [subject("alice"), NOW, expires],
        [subject("42"), NOW, expires],
        [subject("J\u{f6}rg \u{1f600}"), NOW, expires],
        [name(ScopeKind::JwtId, ISSUER, b"7"), null, expires],
        [name(ScopeKind::Client, ISSUER, b"shop"), NOW, expires],
        [
            name(ScopeKind::Claim, ISSUER, &claim_value("/org/a~1b", "7")),
            NOW,
            expires
        ],
        [subject("bob"), NOW, expires, format!("-{session}")],
        [subject("carol"), NOW, expires, format!("+{session}")],
        [
            name(ScopeKind::Subject, "https://a.example.com/x", b"dave"),
            NOW,
            expires
        ],
    ]);
    let tokens = cases().into_iter().map(|(changes, reason)| {
        let mut claims = json!({ "iss": ISSUER, "iat": NOW - 60, "exp": NOW + HOUR });
        claims
            .as_object_mut()
            .unwrap()
            .extend(changes.as_object().unwrap().clone());
        let kid = claims.as_object_mut().unwrap().remove("kid").unwrap_or(json!("k1"));
        let part = |value: &Value| base64url::encode(value.to_string().as_bytes());
        let token = format!(
            "{}.{}.AAAA",
            part(&json!({ "alg": "ES256", "kid": kid })),
            part(&claims)
        );
        json!({ "token": token, "claims": claims, "reason": reason })
    });
    let issuers = json!([
        ["https\\:\\/\\/login\\.example\\.com", [[5, "/cid"]]],
        [
            "https\\:\\/\\/[a-z0-9](?:[a-z0-9-]{0,61}[a-z0-9])?\\.example\\.com\\/x",
            []
        ],
    ]);
    json!({
        "messages": [
            { "key": base64url::encode(namer.scope_key()), "issuers": issuers, "past": NOW - 2 * HOUR },
            { "marks": revocations, "claims": ["/org/a~1b"] },
            { "lifetimes": [[0, 24 * HOUR]] },
            { "withdrawn": [name(ScopeKind::SigningKey, ISSUER, b"stolen")] },
            { "until": 3000 },
        ],
        "tokens": tokens.collect::<Vec<_>>(),
        "scopes": scope_vectors(),
        "required_claims": claim_vectors(),
        "rejections": rejection_vectors(),
        "decisions": super::decision_vectors::all(),
        "sign_outs": super::sign_out_vectors::all(),
    })
}

#[test]
fn both_packages_agree_with_the_examples() {
    let path = source("vectors.json");
    let vectors = vectors();
    let text = serde_json::to_string_pretty(&vectors).unwrap() + "\n";
    if std::env::var_os("AUTHMESH_BLESS").is_some() {
        std::fs::write(&path, &text).unwrap();
    }
    let is_same = std::fs::read_to_string(&path).is_ok_and(|known| known == text);
    assert!(
        is_same,
        "{} is outdated: run this test with AUTHMESH_BLESS=1",
        path.display()
    );

    let packages = Packages::install();
    let lines = packages.app().join("vector-lines");
    let mut file = File::create(&lines).unwrap();
    let tokens = vectors["tokens"].as_array().unwrap();
    let pairs: Vec<Value> = tokens.iter().map(|one| json!([one["token"], one["claims"]])).collect();
    let answers: String = tokens
        .iter()
        .map(|one| if one["reason"].is_null() { '1' } else { '0' })
        .collect();
    writeln!(file, "{}", json!({ "tokens": pairs })).unwrap();
    for message in vectors["messages"].as_array().unwrap() {
        writeln!(file, "{}", json!({ "message": message })).unwrap();
    }
    writeln!(file, "{}", json!({ "answers": answers })).unwrap();
    for script in ["compare.mjs", "compare.py"] {
        run(packages.run(script).stdin(File::open(&lines).unwrap()));
    }
}
