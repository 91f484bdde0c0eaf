//! The load and the checker rely on equal responses from the server and from the service that embeds the SDK.

use authmesh_chaos::deployment::{ClusterSpec, Deployment};
use authmesh_chaos::history::Recorder;
use authmesh_test_support::client::{Answer, Method};
use authmesh_test_support::fleet::lock_test_cluster;
use serde_json::{Value, json};

/// The parts of a response that the suite evaluates.
fn relevant(response: &Answer) -> (u16, Value, bool) {
    let problem = if response.status == 200 {
        Value::Null
    } else {
        response.json()["type"].clone()
    };
    (response.status, problem, response.has("x-authmesh-blind-for"))
}

#[tokio::test(flavor = "multi_thread")]
async fn embedded_service_responds_like_the_server() {
    let spec = ClusterSpec {
        nodes: 2,
        embedded: 1,
        redis: false,
        ..ClusterSpec::default()
    };
    let _lock = lock_test_cluster().await;
    let deployment = Deployment::start(spec, &Recorder::default(), 1).await.unwrap();
    let idp = &deployment.idps[0];
    let server = deployment.fleet.node(0);
    let service = deployment.fleet.node(1);
    let revoked = idp.token("mallory");
    for (node, order) in [
        (service, json!([{"issuer": idp.issuer(), "subject": "mallory"}])),
        (
            server,
            json!({"issuer": idp.issuer(), "subject": "trudy", "why": "because"}),
        ),
        (service, json!({"issuer": idp.issuer(), "subject": "eve"})),
    ] {
        let receipt = node.revoke(&order).await;
        let receipt = receipt.pointer("/receipts/0").unwrap_or(&receipt);
        assert_eq!(receipt["state"], "committed", "{receipt}");
    }
    let too_long = json!({"issuer": idp.issuer(), "subject": "eve", "why": "n".repeat(300)});
    for node in [server, service] {
        let response = node.admin(Method::POST, "/v1/revocations", Some(&too_long)).await;
        assert_eq!(response.status, 400);
        assert_eq!(
            node.admin_as(Some("guessed"), Method::GET, "/v1/health", None)
                .await
                .status,
            401
        );
        assert_eq!(node.get("/livez").await.status, 200);
        assert_eq!(node.get("/readyz").await.status, 200);
    }
    let tokens = [
        (idp.token("alice"), 200),
        (revoked, 401),
        (idp.token("trudy"), 401),
        (idp.token("eve"), 401),
        (idp.token_with(json!({"exp": 1})), 401),
        (idp.token_with(json!({"aud": "another-api"})), 401),
        (idp.token_with(json!({"iss": "https://elsewhere.test"})), 401),
        ("nonsense".to_owned(), 401),
    ];
    for (token, status) in tokens {
        for path in ["/orders", "/refund"] {
            let responses = [
                server.verify_path(path, &token).await,
                service.verify_path(path, &token).await,
            ];
            let [from_server, from_service] = responses.each_ref().map(relevant);
            assert_eq!(from_server, from_service, "{path}: {responses:?}");
            assert_eq!(from_server.0, status, "{path}: {responses:?}");
        }
    }
    // The route requires a scope that the token lacks.
    assert_eq!(server.verify_path("/admin", &idp.token("alice")).await.status, 403);
    assert_eq!(service.verify_path("/admin", &idp.token("alice")).await.status, 403);
}
