//! Tests warm-up by the admin API.

use serde_json::json;

use crate::serve::tests::{ISSUER, TestServer};

#[tokio::test]
async fn warmed_tokens_are_cache_hits() {
    let setup = TestServer::new(&[]).await;
    let alice = setup.token("alice", "read");
    let bob = setup.token("bob", "read");
    setup
        .mesh
        .revoke(authmesh_core::Subject::new(ISSUER, "bob"))
        .await
        .unwrap();
    let order = json!({ "tokens": [alice, bob, "garbage", "more.garbage.x"] });
    let (status, results) = setup.post("/v1/warm", order).await;
    assert_eq!(status, 200, "{results}");
    assert_eq!(results["accepted"], 1);
    assert_eq!(results["refused"]["revoked"], 1, "{results}");
    let refused = results["refused"].as_object().unwrap().values();
    let refused: u64 = refused.map(|it| it.as_u64().unwrap()).sum();
    assert_eq!((refused, &results["unanswered"]), (3, &json!({})), "{results}");
    let response = setup.verify(Some(&alice), &[]).await;
    assert_eq!(response.headers()["x-authmesh-outcome"], "hit");
}

#[tokio::test]
async fn errors_about_long_lists_contain_no_tokens() {
    let setup = TestServer::new(&[]).await;
    let many: Vec<String> = (0..1001).map(|at| format!("s3cr3t{at}")).collect();
    for body in [
        json!({ "tokens": many }),
        json!({ "tokens": "s3cr3t" }),
        json!({ "tokens": [1, "s3cr3t"] }),
    ] {
        let (status, problem) = setup.post("/v1/warm", body).await;
        assert_eq!(status, 400, "{problem}");
        assert!(!problem.to_string().contains("s3cr3t"), "{problem}");
    }
    assert_eq!(setup.mesh.stats().counts.refused, 0, "nothing was verified");
}

#[tokio::test]
async fn keys_can_be_refreshed_for_one_or_all_issuers() {
    let setup = TestServer::new(&[]).await;
    let (status, all) = setup.admin("POST", "/v1/keys/refresh", "").await;
    assert_eq!((status, &all["issuers"][0]["issuer"]), (200, &json!(ISSUER)), "{all}");
    let other = json!({ "issuer": "https://other.example.com" });
    let (status, problem) = setup.post("/v1/keys/refresh", other).await;
    assert_eq!(status, 422, "{problem}");
}

#[tokio::test]
async fn pasted_tokens_are_cleaned_up() {
    let setup = TestServer::new(&[]).await;
    let alice = setup.token("alice", "read");
    let pasted = [
        format!("Bearer {alice}"),
        format!("\"{alice}\"\n"),
        format!("{}\r\n{}", &alice[..70], &alice[70..]),
    ];
    for token in &pasted {
        // PowerShell adds a byte-order mark.
        let body = format!("\u{feff}{}", json!({ "token": token }));
        let (status, explained) = setup.admin("POST", "/v1/explain", &body).await;
        assert_eq!(
            (status, &explained["decision"]),
            (200, &json!("accepted")),
            "{explained}"
        );
    }
    let (_, results) = setup.post("/v1/warm", json!({ "tokens": pasted })).await;
    assert_eq!(results["accepted"], 3, "{results}");
    for path in [
        "/v1/explain",
        "/v1/invalidations",
        "/v1/revocations",
        "/v1/marks/explain",
    ] {
        let two = json!({ "token": format!("{alice} {alice}") });
        let (status, problem) = setup.post(path, two).await;
        assert_eq!(status, 400, "{path}: {problem}");
        let detail = problem["detail"].as_str().unwrap();
        assert!(detail.starts_with("`token` contains 2 tokens"), "{problem}");
        assert!(!problem.to_string().contains(&alice), "{problem}");
    }
    let (status, receipt) = setup.revoke(json!({ "token": pasted[0] })).await;
    assert_eq!(status, 200, "{receipt}");
    assert_eq!(setup.code(Some(&alice), &[]).await, 401);
}

#[tokio::test]
async fn other_programs_read_signing_keys() {
    let setup = TestServer::new(&[]).await;
    let (status, all) = setup.get("/v1/keys").await;
    let keys = all["keys"].as_array().unwrap();
    assert_eq!(status, 200, "{all}");
    assert!(keys.len() > 1, "{all}");
    let kid = keys[0]["kid"].as_str().unwrap();
    let one = setup.get(&format!("/v1/keys?issuer={ISSUER}&kid={kid}")).await;
    assert_eq!(one, (200, json!({ "keys": [keys[0]] })));
    for (query, status, problem) in [
        ("kid=unknown", 422, "key-not-found"),
        ("issuer=https://other.example", 422, "unknown-issuer"),
        ("key=x", 400, "query"),
    ] {
        let refused = setup.get(&format!("/v1/keys?{query}")).await;
        let expected = format!("https://authmesh.dev/problems/{problem}");
        assert_eq!((refused.0, &refused.1["type"]), (status, &json!(expected)), "{query}");
    }
}
