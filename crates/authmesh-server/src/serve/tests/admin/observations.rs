//! Tests consistency checks by the admin API.

use serde_json::json;

use crate::serve::tests::TestServer;

const PATH: &str = "/v1/observations";

#[tokio::test]
async fn observations_report_what_they_compared() {
    let setup = TestServer::new(&[]).await;
    let token = setup.token("alice", "read");
    assert_eq!(setup.code(Some(&token), &[]).await, 200);
    let (status, report) = setup.admin("POST", PATH, "").await;
    assert_eq!(status, 200, "{report}");
    assert_eq!(report["checked"]["verdicts"], 1, "{report}");
    assert_eq!(
        (&report["inconsistent"], &report["coherent"]),
        (&json!(0), &json!(true)),
        "{report}"
    );
    assert_eq!(report["found"], json!([]));

    let (status, report) = setup.post(PATH, json!({ "sample": 0, "channels": 64 })).await;
    assert_eq!((status, &report["checked"]["verdicts"]), (200, &json!(0)), "{report}");
    let (_, stats) = setup.get("/v1/stats").await;
    assert_eq!(stats["counts"]["observations"], 2);
}

#[tokio::test]
async fn invalid_observations_are_rejected() {
    let setup = TestServer::new(&[]).await;
    for body in [
        r#"{"sample": 1001}"#,
        r#"{"peers": 17}"#,
        r#"{"channels": 65}"#,
        r#"{"sample": -1}"#,
        r#"{"settle": 0}"#,
        "[]",
    ] {
        let (status, problem) = setup.admin("POST", PATH, body).await;
        assert_eq!(status, 400, "{body}: {problem}");
        assert_eq!(problem["type"], "https://authmesh.dev/problems/body", "{body}");
    }
}
