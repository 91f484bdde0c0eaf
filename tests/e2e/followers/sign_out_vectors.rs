//! The part of `clients/vectors.json` about sign-outs. The tests of each package read it.

use serde_json::{Value, json};

/// Only the node says whether a sign-out has succeeded, and whether it is retryable.
pub(super) fn all() -> Value {
    let cases = [
        ("committed", json!(true), false),
        ("committed", json!(false), true),
        ("committed", json!(false), false),
        ("committed", json!("false"), false),
        ("committed", Value::Null, false),
        ("unconfirmed", json!(false), true),
    ];
    let receipts = cases.map(|(state, succeeded, retryable)| {
        let receipt = json!({ "state": state, "effects": [], "succeeded": succeeded, "retryable": retryable });
        json!({ "receipt": receipt, "succeeded": succeeded == true, "retryable": retryable })
    });
    json!({ "receipts": receipts })
}
