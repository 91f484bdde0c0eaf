//! Tests the reports of followers, and the problem of a follower without an audience.

use crate::config::Client;
use crate::serve::tests::*;

/// A configuration with these entries in `server.followers`.
pub(in crate::serve::tests) fn with_followers(followers: &[&str]) -> Config {
    let mut config = config(&[
        ("ISSUERS_0_URL", "https://issuer.test"),
        ("ISSUERS_0_AUDIENCE", "dev-api"),
    ]);
    config.server.followers = followers.iter().map(|entry| Client::parse(entry)).collect();
    config
}

async fn set_followers(setup: &TestServer, followers: &[&str]) {
    setup
        .forward_state
        .settings
        .reload(&with_followers(followers), &setup.mesh)
        .unwrap();
    // Time is paused, so this returns when all other tasks are idle.
    tokio::time::sleep(Duration::from_millis(1)).await;
}

async fn post(setup: &TestServer, path: &str, body: &Value) -> (u16, Value) {
    let basic = basic("orders", &setup.mesh.follower_secret("orders"));
    let response = call(
        &setup.forward,
        "POST",
        path,
        &[("Authorization", &basic)],
        &body.to_string(),
    )
    .await;
    (response.status().as_u16(), json_body(response).await)
}

async fn report(setup: &TestServer, changes: Value) -> (u16, Value) {
    let mut report = json!({
        "process": "a1", "sequence": 1, "package": "python", "version": "0.1.0", "cached": 12, "coherent": true,
        "counts": {
            "hits": 99, "misses": 1, "stale": 2, "miss_ms": 1500, "blind_ms": 250, "rejections": { "expired": 3 },
        },
        "acknowledged": {}, "of_a_later_version": 1,
    });
    report
        .as_object_mut()
        .unwrap()
        .extend(changes.as_object().unwrap().clone());
    post(setup, "/follow/report", &report).await
}

#[tokio::test(start_paused = true)]
async fn a_report_is_in_the_metrics_and_the_hit_rate() {
    let setup = TestServer::new(&[]).await;
    set_followers(&setup, &["orders=dev-api", "stock=dev-api"]).await;
    post(&setup, "/follow/verify", &json!({ "token": setup.token("alice", "") })).await;
    for _ in 0..2 {
        assert_eq!(report(&setup, json!({})).await, (200, json!({})));
    }
    let text = setup.metrics().await;
    for line in [
        r#"checks_total{follower="orders",node="n1",outcome="hit"} 99"#,
        r#"checks_total{follower="orders",node="n1",outcome="miss"} 1"#,
        r#"checks_total{follower="stock",node="n1",outcome="hit"} 0"#,
        r#"stale_total{follower="orders",node="n1"} 2"#,
        r#"rejections_total{follower="orders",node="n1",reason="expired"} 3"#,
        r#"miss_time_seconds_total{follower="orders",node="n1"} 1.5"#,
        r#"blind_time_seconds_total{follower="orders",node="n1"} 0.25"#,
        r#"workers{follower="orders",node="n1",state="coherent"} 1"#,
        r#"cached_tokens{follower="orders",node="n1"} 12"#,
        r#"last_report_seconds{follower="orders",kind="closing",node="n1"} 0"#,
    ] {
        assert!(
            text.contains(&format!("authmesh_follower_{line}\n")),
            "{line} is not in\n{text}"
        );
    }
    assert_eq!(setup.get("/v1/stats").await.1["hit_rate"], 0.99);
    assert_eq!(
        setup.get("/v1/followers").await.1["services"][0]["packages"],
        json!(["python 0.1.0"])
    );

    report(&setup, json!({ "process": "b2", "counts": { "hits": u64::MAX } })).await;
    assert_eq!(setup.get("/v1/stats").await.1["hit_rate"], 1.0, "no sum overflows");
    set_followers(&setup, &["stock=dev-api"]).await;
    assert!(
        !setup.metrics().await.contains("\"orders\""),
        "a removed service has no metrics"
    );
}

#[tokio::test(start_paused = true)]
async fn an_invalid_report_counts_nothing() {
    let setup = TestServer::new(&[]).await;
    set_followers(&setup, &["orders=dev-api"]).await;
    for change in [
        json!({ "process": "" }),
        json!({ "package": "x".repeat(65) }),
        json!({ "version": "1\n2" }),
        json!({ "acknowledged": null }),
        json!({ "counts": { "hits": -1 } }),
    ] {
        assert_eq!(report(&setup, change.clone()).await.0, 400, "{change}");
    }
    assert_eq!(setup.get("/v1/followers").await.1["services"][0]["workers"], 0);
}

#[tokio::test(start_paused = true)]
async fn a_missing_audience_is_a_problem_only_if_the_service_needs_it() {
    let setup = TestServer::new(&[]).await;
    let is_listed = || !causes(&setup.mesh, "follower_refused").is_empty();
    set_followers(&setup, &["orders"]).await;
    let stranger = basic("orders", "wrong");
    for path in ["/follow/verify", "/follow/report"] {
        let response = call(&setup.forward, "POST", path, &[("Authorization", &stranger)], "{}").await;
        assert_eq!(response.status(), 401);
    }
    let response = report(&setup, json!({ "ready": true })).await.1;
    assert!(response["problem"].as_str().unwrap().contains("orders=AUDIENCE"));
    report(&setup, json!({ "ready": false, "closing": true })).await;
    assert!(!is_listed());

    report(&setup, json!({ "ready": false })).await;
    assert!(is_listed());
    set_followers(&setup, &["orders=dev-api"]).await;
    assert_eq!(report(&setup, json!({ "ready": false })).await.1, json!({}));
    assert!(!is_listed());

    set_followers(&setup, &["orders"]).await;
    assert_eq!(post(&setup, "/follow/verify", &json!({ "token": "x" })).await.0, 403);
    assert!(is_listed());
    set_followers(&setup, &[]).await;
    assert!(!is_listed());
}

#[tokio::test(start_paused = true)]
async fn advice_counts_the_hits_in_services() {
    let setup = TestServer::new(&[]).await;
    set_followers(&setup, &["orders=dev-api"]).await;
    for call in 0..20 {
        let token = setup.token("alice", &format!("call-{call}"));
        post(&setup, "/follow/verify", &json!({ "token": token })).await;
    }
    let client = || setup.mesh.misses().clients.remove(0);
    assert_eq!(client().advice, None, "the hits are not known yet");
    report(&setup, json!({ "counts": { "misses": 20 } })).await;
    assert!(client().advice.unwrap().contains("a new token"));
    let counts = json!({ "misses": 20, "hits": 1980 });
    report(&setup, json!({ "sequence": 2, "counts": counts })).await;
    assert_eq!((client().advice, client().calls_per_miss), (None, Some(100.0)));
}

#[tokio::test(start_paused = true)]
async fn memory_is_summed_over_the_running_workers_that_report_it() {
    let setup = TestServer::new(&[]).await;
    set_followers(&setup, &["orders=dev-api"]).await;
    let cache_bytes = async || setup.get("/v1/followers").await.1["services"][0]["cache_bytes"].take();
    report(&setup, json!({})).await;
    assert_eq!(cache_bytes().await, Value::Null);
    for (process, closing) in [("b", false), ("c", false), ("d", true)] {
        let sizes = json!({ "process": process, "closing": closing, "cache_bytes": 300, "revocation_bytes": 20 });
        report(&setup, sizes).await;
    }
    assert_eq!(cache_bytes().await, 600);
    let line = r#"authmesh_follower_memory_bytes{follower="orders",kind="revocations",node="n1"} 40"#;
    assert!(setup.metrics().await.contains(line));
    report(&setup, json!({ "process": "e", "cache_bytes": u64::MAX })).await;
    assert_eq!(cache_bytes().await, u64::MAX);
}
