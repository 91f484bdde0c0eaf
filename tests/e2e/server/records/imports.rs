//! `authmesh tokens import` reports every key that does not work as its file says.

use aws_lc_rs::digest::{SHA256, digest};
use serde_json::{Value, json};

use super::Records;

const IMPORT: &[&str] = &["tokens", "import"];

fn entry(key: &str, fields: &Value) -> Value {
    let mut entry = json!({ "sha256": hex::encode(digest(&SHA256, key.as_bytes())), "owner": "ann" });
    entry
        .as_object_mut()
        .unwrap()
        .extend(fields.as_object().unwrap().clone());
    entry
}

#[tokio::test(flavor = "multi_thread")]
async fn a_key_that_differs_from_its_record_is_reported() {
    let records = Records::start().await;
    let import = async |fields: Value, other_key: &str| {
        let lines = format!("\n{}\n{}\n", entry("old-key", &fields), entry(other_key, &json!({})));
        let result = records.command(IMPORT, &lines).await;
        records.node.verify(other_key).await.expect(200, "the key after it");
        result
    };
    for scopes in [["read", "admin"], ["admin", "read"]] {
        assert_eq!(import(json!({ "scopes": scopes }), "first-key").await.0, 0);
    }
    let corrected = json!({ "scopes": ["read"], "expires_at": 4_102_444_800_u64 });
    let (code, output) = import(corrected.clone(), "second-key").await;
    assert_eq!(code, 1, "{output}");
    assert!(output.contains("line 2 differs"), "{output}");
    assert!(output.contains("in scopes, expires_at"), "{output}");
    let id = output.split("the record ").nth(1).unwrap().split(' ').next().unwrap();
    assert_eq!(records.command(&["tokens", "end", id], "").await.0, 0);
    assert_eq!(import(corrected, "third-key").await.0, 0, "a revoked key has no rights");
    records.node.verify("old-key").await.expect(401, "the revoked key");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_key_that_would_not_work_is_reported() {
    let records = Records::start().await;
    for (name, at, code, message) in [
        ("expires_at", 0, 1, "never expires"),
        ("expires_at", 20_991_231, 1, "seconds since 1970"),
        ("created_at", 20_240_101, 1, "seconds since 1970"),
        ("expires_at", 1_500_000_000, 0, "1 imported key has already expired"),
        ("created_at", 0, 0, "imported 1 key"),
    ] {
        let line = entry(&format!("{name}-{at}"), &json!({ name: at })).to_string();
        let result = records.command(IMPORT, &line).await;
        assert_eq!(result.0, code, "{name} {at}: {result:?}");
        assert!(result.1.contains(message), "{name} {at}: {result:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn keys_may_be_in_a_json_array() {
    let records = Records::start().await;
    let [a, b, c] = ["key-a", "key-b", "key-c"].map(|key| entry(key, &json!({})));
    let wrong = entry("key-d", &json!({ "scopes": "read" }));
    for (input, code, message) in [
        (json!([a, b]).to_string(), 0, "imported 2 keys, 0 already present"),
        (format!("{:#}", json!([a, c])), 0, "imported 1 key, 1 already present"),
        (format!("{a:#}\n{b:#}\n"), 0, "imported 0 keys, 2 already present"),
        (format!("{:#}", json!([a, wrong])), 1, "element 2 (line 6) was rejected"),
        (String::new(), 0, "the input has no keys"),
        (
            json!({"$serde_json::private::RawValue": "{}"}).to_string(),
            2,
            "reserved",
        ),
        (json!([a, 7, b]).to_string(), 1, "2 already present, 1 rejected"),
        (json!([7, 8]).to_string(), 2, "element 1 (line 1) is not a JSON object"),
        (format!("\n[{a},\n{b}\n{c}]"), 2, "syntax error in line 4"),
        (format!("{a}\n{{\"owner\":\n{b}\n"), 2, "line 2 is not a JSON object"),
    ] {
        let result = records.command(IMPORT, &input).await;
        assert_eq!(result.0, code, "{input}: {result:?}");
        assert!(result.1.contains(message), "{input}: {result:?}");
    }
    records.node.verify("key-c").await.expect(200, "an imported key");
}
