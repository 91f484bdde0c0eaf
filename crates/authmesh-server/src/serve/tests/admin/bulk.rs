//! Tests revocations in bulk by the admin API.

use authmesh_core::Subject;
use axum::body::Body;
use http::Request;
use serde_json::{Value, json};
use tower::ServiceExt as _;

use crate::serve::tests::{CREDENTIAL, ISSUER, TestServer, header, now};

const BULK: &str = "/v1/revocations/bulk";

/// Time is virtual, because the node stops after a few seconds.
#[tokio::test(start_paused = true)]
async fn bulk_revocations_report_how_many_are_committed() {
    let setup = TestServer::new(&[]).await;
    let token = setup.token("user-299", "read");
    let list: Vec<Value> = (0..300)
        .map(|n| json!({ "subject": format!("user-{n}"), "why": "leak" }))
        .collect();
    let (status, mut done) = setup.post(BULK, json!(list)).await;
    let receipts = done.as_object_mut().unwrap().remove("receipts").unwrap();
    assert_eq!((&receipts[299]["at"], &receipts[300]), (&json!(299), &Value::Null));
    assert_eq!(
        (status, done.clone()),
        (
            200,
            json!({ "committed": 300, "pending": 0, "everywhere": 300, "missing": [], "doubtful": 0, "provider": false })
        )
    );
    assert_eq!(setup.code(Some(&token), &[]).await, 401);
    assert_eq!(setup.post(BULK, json!([])).await.1["committed"], 0);
}

#[tokio::test]
async fn a_bulk_request_has_the_same_receipts_as_a_batch() {
    let setup = TestServer::new(&[]).await;
    assert_eq!(setup.code(Some(&setup.token("alice", "read")), &[]).await, 200);
    // The ID of a session in the token records begins with its expiry.
    let expiry = (now() + 3600) * 1000;
    let cutoff = now() - 1;
    let record_id = format!("{:08x}-{:04x}-8000-8000-000000000000", expiry >> 16, expiry & 0xffff);
    let mut list = [
        json!({ "subject": "bob" }),
        json!({ "subject": "bob@example.com" }),
        json!({ "subject": "null" }),
        json!({ "session": record_id }),
        json!({ "jti": "j1" }),
    ];
    list.iter_mut().for_each(|entry| entry["not_before"] = cutoff.into());
    let batch = setup.revoke(json!(list)).await.1;
    let bulk = setup.post(BULK, json!(list)).await.1;
    // These fields depend on when the request is made.
    let comparable = |response: &Value| {
        let mut receipts = response["receipts"].as_array().unwrap().clone();
        for receipt in &mut receipts {
            (receipt["expires"], receipt["missing"]) = (Value::Null, Value::Null);
            receipt["members_unknown"] = Value::Null;
            let effects = receipt["effects"].as_array_mut().unwrap();
            effects.retain(|effect| effect["name"] != "kept" && effect["name"] != "missing");
        }
        receipts
    };
    assert_eq!(comparable(&bulk), comparable(&batch));
    let receipts = &bulk["receipts"];
    assert_eq!(receipts[0]["provider"]["state"], "not configured", "{bulk}");
    assert_eq!(
        (&receipts[1]["likely"], &bulk["first_doubt"]["at"]),
        (&json!(false), &json!(1))
    );
    assert_eq!(receipts[3]["records"], "not ended", "{bulk}");
}

#[tokio::test]
async fn invalid_bulk_requests_revoke_nothing() {
    let setup = TestServer::new(&[]).await;
    let alice = json!({ "subject": "alice" });
    for (path, body, problem) in [
        ("?rate=0", json!([alice]), "query"),
        ("?rate=x", json!([alice]), "query"),
        ("?speed=1", json!([alice]), "query"),
        ("", alice.clone(), "body"),
        ("", json!(vec![alice.clone(); 1001]), "revocation"),
        ("", json!([alice, {}]), "revocation"),
        (
            "",
            json!([alice, { "subject": "bob", "wait_for": "all_live" }]),
            "revocation",
        ),
        ("", json!([alice, { "client": "dev-client" }]), "confirmation"),
        ("", json!([alice, { "subject": "" }]), "bad-value"),
    ] {
        let (_, found) = setup.post(&format!("{BULK}{path}"), body).await;
        assert_eq!(
            found["type"],
            format!("https://authmesh.dev/problems/{problem}"),
            "{found}"
        );
    }
    assert_eq!(setup.get("/v1/stats").await.1["marks"], 0);
}

#[tokio::test]
async fn transient_problems_say_when_to_retry() {
    let setup = TestServer::new(&[]).await;
    setup.mesh.shutdown().await;
    let refused = setup.mesh.revoke(Subject::new(ISSUER, "alice")).await;
    assert!(refused.is_err());
    let request = Request::post(BULK).header("Authorization", format!("Bearer {CREDENTIAL}"));
    let request = request.body(Body::from(r#"[{"subject":"alice"}]"#)).unwrap();
    let response = setup.admin.clone().oneshot(request).await.unwrap();
    assert_eq!(
        (response.status().as_u16(), header(&response, "Retry-After")),
        (503, "1")
    );
}
