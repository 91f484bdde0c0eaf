//! The part of `clients/vectors.json` about choosing a node. The tests of each package read it.

use serde_json::{Value, json};

/// The response, `earlier`, `has_next`, `expects_coherent`, the outcome and the action.
type Case = (
    &'static str,
    Option<&'static str>,
    bool,
    bool,
    &'static str,
    &'static str,
);

const VERIFY: &[Case] = &[
    ("valid", None, true, true, "answer", "use"),
    ("valid", Some("blind"), false, true, "answer", "use"),
    ("stale", None, true, true, "answer", "use"),
    ("rejected", None, true, true, "answer", "use"),
    ("rejected", Some("blind"), false, true, "answer", "use"),
    ("blind", None, true, true, "blind", "next"),
    ("blind", None, true, false, "blind", "use"),
    ("blind", Some("undecided"), false, true, "blind", "use"),
    ("pending", None, true, true, "pending", "wait"),
    ("pending", Some("blind"), false, true, "pending", "wait"),
    ("silence", None, true, false, "no_response", "next"),
    ("silence", None, false, true, "no_response", "cache"),
    ("silence", Some("no_response"), false, false, "no_response", "cache"),
    ("silence", Some("too_old"), false, true, "no_response", "fail"),
    ("silence", Some("refused"), false, true, "no_response", "fail"),
    ("silence", Some("undecided"), false, true, "no_response", "fail"),
    ("silence", Some("blind"), false, true, "no_response", "use_earlier"),
    ("error_page", None, false, true, "no_response", "cache"),
    ("starting", None, true, true, "no_response", "next"),
    ("malformed", None, true, true, "no_response", "next"),
    ("wrong_path", None, true, true, "too_old", "next"),
    ("wrong_path", Some("no_response"), false, true, "too_old", "fail"),
    ("no_followers", None, true, true, "refused", "next"),
    ("unlisted", None, true, true, "refused", "next"),
    ("unlisted", None, false, true, "refused", "fail"),
    ("forbidden", None, true, false, "refused", "next"),
    ("forbidden", Some("blind"), false, true, "refused", "use_earlier"),
    ("wants_https", None, true, true, "refused", "next"),
    ("undecided", None, true, false, "undecided", "next"),
    ("undecided", Some("no_response"), false, true, "undecided", "fail"),
    ("undecided", Some("blind"), false, true, "undecided", "use_earlier"),
    ("provider_failed", None, true, true, "provider_failed", "fail"),
    (
        "provider_failed",
        Some("blind"),
        true,
        true,
        "provider_failed",
        "use_earlier",
    ),
    ("invalid", Some("blind"), true, true, "invalid", "fail"),
];

const SIGN_OUT: &[Case] = &[
    ("committed", Some("blind"), true, true, "answer", "use"),
    ("unconfirmed", None, true, true, "blind", "next"),
    ("unconfirmed", None, true, false, "blind", "next"),
    ("unconfirmed", None, false, true, "blind", "use"),
    ("silence", None, true, true, "no_response", "next"),
    ("silence", None, false, true, "no_response", "fail"),
    ("silence", Some("blind"), false, true, "no_response", "use_earlier"),
    ("valid", None, true, true, "no_response", "next"),
    ("pending", None, true, true, "no_response", "next"),
    ("forbidden", None, true, true, "refused", "next"),
    ("wrong_path", None, false, true, "too_old", "fail"),
    ("invalid", None, true, true, "invalid", "fail"),
];

/// A body has only the fields that the decision needs. `null` stands for anything but a JSON object.
fn response(name: &str) -> Value {
    let (status, body) = match name {
        "silence" => return Value::Null,
        "error_page" => (502, Value::Null),
        "starting" => (503, json!({ "error_description": "starting" })),
        "malformed" => (200, json!({ "active": "true" })),
        "wrong_path" => (404, Value::Null),
        "no_followers" => (404, json!({ "error_description": "no followers" })),
        "unlisted" => (401, json!({ "error_description": "unknown name" })),
        "forbidden" => (403, json!({ "error_description": "no audience" })),
        "wants_https" => (400, Value::Null),
        "undecided" => (503, json!({ "reason": "blind" })),
        "provider_failed" => (503, json!({ "reason": "could_not_ask" })),
        "invalid" => (400, json!({ "error_description": "too large" })),
        "pending" => (202, json!({ "pending": true, "waits_for": "a" })),
        "valid" => (200, json!({ "active": true, "stale": false, "blind": false })),
        "stale" => (200, json!({ "active": true, "stale": true, "blind": false })),
        "blind" => (200, json!({ "active": true, "stale": true, "blind": true })),
        "rejected" => (200, json!({ "active": false, "reason": "expired" })),
        "committed" => (200, json!({ "receipt": { "state": "committed" } })),
        "unconfirmed" => (200, json!({ "receipt": { "state": "unconfirmed" } })),
        _ => panic!("unknown response: {name}"),
    };
    json!({ "status": status, "body": body })
}

pub(super) fn all() -> Vec<Value> {
    let mut vectors = Vec::new();
    for (call, cases) in [("verify", VERIFY), ("sign_out", SIGN_OUT)] {
        for (name, earlier, has_next, expects_coherent, outcome, action) in cases {
            vectors.push(json!({
                "call": call,
                "response": response(name),
                "earlier": earlier,
                "has_next": has_next,
                "expects_coherent": expects_coherent,
                "outcome": outcome,
                "action": action,
            }));
        }
    }
    vectors
}
