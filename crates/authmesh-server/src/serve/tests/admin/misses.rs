//! Tests the cache miss report, and the latency and rejections in the history.

use crate::serve::tests::*;

#[tokio::test]
async fn a_client_that_fetches_a_token_for_every_call_gets_advice() {
    let setup = TestServer::new(&[]).await;
    let claims = |sub: String, client: &str| DevClaims {
        sub,
        client_id: client.to_owned(),
        ..DevClaims::default()
    };
    let agent = |name: &'static str| [("User-Agent", name)];
    for call in 0..60 {
        let scope = format!("call-{call}");
        let claims = DevClaims {
            scope,
            ..claims("batch".into(), "batch")
        };
        let token = setup.issue(&claims);
        assert_eq!(setup.code(Some(&token), &agent("python-requests/2")).await, 200);
    }
    for user in 0..30 {
        let token = setup.issue(&claims(format!("user-{user}"), "shop"));
        for _ in 0..3 {
            assert_eq!(setup.code(Some(&token), &agent("a browser")).await, 200);
        }
    }
    let (status, report) = setup.get("/v1/misses").await;
    assert_eq!(status, 200);
    assert_eq!(report["misses"], 90);
    let [batch, shop] = &report["clients"].as_array().unwrap()[..] else {
        panic!("{report}");
    };
    assert_eq!((&batch["name"], &batch["misses"]), (&json!("batch"), &json!(60)));
    assert!(
        batch["advice"]
            .as_str()
            .unwrap()
            .contains("a new token for almost every call"),
        "{batch}"
    );
    assert_eq!(
        (&shop["name"], &shop["advice"]),
        (&json!("shop"), &Value::Null),
        "its users sign in once each"
    );
    assert_eq!(report["user_agents"][0]["name"], "python-requests/2");

    let stats = setup.get("/v1/stats").await.1;
    let latency = &stats["latency"];
    assert_eq!(latency["misses"]["timed"], 90);
    assert!(
        latency["hits"]["timed"].as_u64().unwrap() >= 1,
        "the first hit of a thread is timed: {latency}"
    );
    let p99 = |kind: &str| latency[kind]["p99_microseconds"].as_f64().unwrap();
    assert!(p99("hits") > 0.0, "{latency}");
    assert!(p99("misses") > p99("hits"), "{latency}");
    let health = setup.get("/v1/health").await.1;
    assert_eq!(health["redis"], "not_used", "the cluster is in memory");
    assert_eq!(
        health["validations"],
        json!({ "total": 150, "successful": 150, "share": 1.0 })
    );

    // An operator who asks about a token is no client.
    let token = setup.issue(&claims("curious".into(), "shop"));
    let explained = setup.post("/v1/explain", json!({ "token": token })).await.1;
    assert_eq!(explained["decision"], "accepted");
    assert_eq!(setup.get("/v1/misses").await.1["misses"], 90);
}

/// A node with this setting on its only route, to which one client has sent one token 100 times.
async fn after_one_token(setting: (&str, &str)) -> TestServer {
    let setup = TestServer::new(&[("ROUTES_0_PATH", "/"), setting]).await;
    let token = setup.token("alice", "read");
    for _ in 0..100 {
        assert_eq!(setup.code(Some(&token), &[("X-Forwarded-Uri", "/")]).await, 200);
    }
    setup
}

const BYPASSES: [(&str, &str); 3] = [
    ("ROUTES_0_SHARE", "0.1"),
    ("ROUTES_0_SHADOW", "true"),
    ("ROUTES_0_MAX_AGE", "0s"),
];

#[tokio::test]
async fn requests_that_bypass_the_cache_are_not_in_the_report() {
    for setting in BYPASSES {
        let report = after_one_token(setting).await.mesh.misses();
        assert_eq!(report.misses, 0, "{setting:?}");
        assert_eq!(report.clients, [], "{setting:?}");
        assert_eq!(report.user_agents, [], "{setting:?}");
    }
}

/// The alerts about misses count the level `source`.
#[tokio::test]
async fn requests_that_bypass_the_cache_have_their_own_level_in_the_metrics() {
    for setting in BYPASSES {
        let setup = after_one_token(setting).await;
        let verified = setup.mesh.stats().counts.verified;
        assert!(verified >= 89, "{setting:?}: {verified}");

        let text = setup.metrics().await;
        for (level, count) in [("source", 0), ("bypass", verified)] {
            let labels = format!("level=\"{level}\",node=\"n1\",outcome=\"verified\"");
            let line = format!("authmesh_verify_answers_total{{{labels}}} {count}\n");
            assert!(text.contains(&line), "{setting:?}: {line} is not in\n{text}");
        }
    }
}
