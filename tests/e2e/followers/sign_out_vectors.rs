//! The part of `clients/vectors.json` about sign-outs. The tests of each package read it.

use serde_json::{Value, json};

const ISSUER: &str = "https://login.example.com";

pub(super) fn all() -> Value {
    let issuers = json!([
        [
            "https\\:\\/\\/login\\.example\\.com",
            [[4, "/oid"], [3, "/a~1b/0"], [5, "/cid"]]
        ],
        ["https\\:\\/\\/login\\.example\\.com\\/api\\-keys", [], true],
    ]);
    json!({ "receipts": receipts(), "issuers": issuers, "old_nodes": old_nodes() })
}

fn merge(mut base: Value, changes: &Value) -> Value {
    base.as_object_mut()
        .unwrap()
        .extend(changes.as_object().unwrap().clone());
    base
}

/// Whether a sign-out has succeeded, and is retryable. Old nodes do not say so.
fn receipts() -> Vec<Value> {
    let provider = |state: &str| json!({ "provider": { "state": state } });
    let effect = |status: &str| json!({ "effects": [{ "name": "step", "status": status, "text": "" }] });
    let cases = [
        (json!({ "succeeded": true, "retryable": false }), true, false),
        (json!({ "succeeded": false, "retryable": true }), false, true),
        (json!({ "succeeded": false, "retryable": false }), false, false),
        (json!({ "succeeded": "false" }), false, false),
        (json!({ "state": "unconfirmed" }), false, true),
        (effect("warning"), true, false),
        (effect("failed"), false, false),
        (provider("ended"), true, false),
        (provider("not configured"), true, false),
        (provider("partly ended"), false, false),
        (provider("failed"), false, true),
        (provider("pending"), false, true),
        (json!({ "records": "pending" }), true, false),
        (json!({ "records": "pending", "records_reason": "down" }), false, true),
    ];
    let vectors = cases.map(|(changes, succeeded, retryable)| {
        let receipt = merge(json!({ "state": "committed", "effects": [] }), &changes);
        json!({ "receipt": receipt, "succeeded": succeeded, "retryable": retryable })
    });
    vectors.into()
}

/// The request for a node that takes no claims, or `null` if none is equivalent.
fn old_nodes() -> Vec<Value> {
    let keys = format!("{ISSUER}/api-keys");
    let cases = [
        ("user", json!({ "sub": "auth0|1-a" }), Some("auth0|1-a")),
        ("user", json!({ "sub": "a+b@example.com" }), Some("a+b@example.com")),
        ("user", json!({ "sub": 42, "cid": "shop" }), Some("42")),
        ("user", json!({ "sub": "ann", "iss": keys }), Some("ann")),
        ("user", json!({ "sub": "ann", "oid": "ann" }), Some("ann")),
        ("user", json!({ "sub": "ann", "oid": "7" }), None),
        ("user", json!({ "sub": "ann", "iss": "https://example.com" }), None),
        ("user", json!({ "sub": "%61nn" }), None),
        ("user", json!({ "sub": "'ann" }), None),
        ("user", json!({ "sub": "ann\n" }), None),
        ("user", json!({ "sid": "s1" }), None),
        ("session", json!({ "sid": "s1", "oid": "7" }), Some("s1")),
        ("session", json!({ "sid": "s1", "a/b": ["s2"] }), None),
        ("session", json!({ "sid": "s1", "iss": keys }), None),
    ];
    let vectors = cases.map(|(kind, claims, id)| {
        let field = if kind == "user" { "subject" } else { "session" };
        let request = id.map(|id| json!({ field: id, "issuer": ISSUER }));
        json!({ "kind": kind, "claims": merge(json!({ "iss": ISSUER }), &claims), "request": request })
    });
    vectors.into()
}
