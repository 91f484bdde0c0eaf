//! Tests the temporary limit for the age of verdicts.

use serde_json::{Value, json};

use crate::serve::tests::TestServer;

const LIMIT: &str = "/v1/cache/limit";

#[tokio::test]
async fn the_cache_can_be_turned_off_for_some_time() {
    let setup = TestServer::new(&[]).await;
    let token = setup.token("alice", "read");
    let outcomes = async || {
        let mut outcomes = Vec::new();
        for _ in 0..3 {
            let response = setup.verify(Some(&token), &[]).await;
            outcomes.push(response.headers()["x-authmesh-outcome"].to_str().unwrap().to_owned());
        }
        outcomes
    };
    assert_eq!(outcomes().await, ["verified", "hit", "hit"]);

    let off = json!({ "max_age_seconds": 0, "for_seconds": 600 });
    assert_eq!(setup.post(LIMIT, off).await.0, 200);
    assert_eq!(outcomes().await, ["verified", "verified", "verified"]);
    let shown = &setup.get("/v1/stats").await.1["verdict_age_limit"];
    assert_eq!(shown["max_age_seconds"], 0, "{shown}");
    let shown = &setup.get("/v1/stats").await.1["follower_age_limit"];
    assert_eq!(shown["max_age_seconds"], 0, "{shown}");

    assert_eq!(setup.admin("DELETE", LIMIT, "").await.0, 204);
    assert_eq!(outcomes().await, ["verified", "hit", "hit"]);
    assert_eq!(setup.get("/v1/stats").await.1["verdict_age_limit"], Value::Null);
    assert_eq!(setup.get("/v1/stats").await.1["follower_age_limit"], Value::Null);
    for wrong in [json!({}), json!({ "max_age_seconds": 0, "for_seconds": 86_401 })] {
        assert_eq!(setup.post(LIMIT, wrong).await.0, 400);
    }
}
