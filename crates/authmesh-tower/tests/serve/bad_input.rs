//! Invalid requests, end to end: they are refused with a reason, and do not affect others.

use authmesh_testkit::with_deadline;
use authmesh_tower::axum::Auth;
use authmesh_tower::{Protect as _, RoutePolicy, TokenSource};
use axum::Router;
use axum::routing::{get, post};
use serde_json::json;
use tokio::io::AsyncReadExt as _;

use crate::serve::setup::{Server, TestNode};

#[tokio::test]
async fn ambiguous_credentials_are_refused_with_a_reason() {
    let setup = TestNode::new().await;
    let source = TokenSource::header()
        .or_cookie("session")
        .or_websocket()
        .danger_or_query("access_token");
    let server = Server::behind(setup.mesh.layer().token_source(source), get(async |_: Auth| "in")).await;
    authmesh_test_support::guesses::check(server.address, &setup.token(json!({}))).await;
}

#[tokio::test]
async fn a_panic_in_a_handler_does_not_affect_other_requests() {
    let setup = TestNode::new().await;
    let app = Router::new()
        .route(
            "/panic",
            get(async |auth: Auth| -> String { panic!("as {:?}", auth.subject()) }),
        )
        .route("/", get(async |_: Auth| "in"));
    let server = setup.serve(app).await;
    let token = setup.token(json!({}));
    let bearer = format!("Bearer {token}");
    for _ in 0..3 {
        let mut stream = server.send("GET /panic", &[("authorization", &bearer)]).await;
        let mut bytes = Vec::new();
        // The connection ends without a response.
        let _ = with_deadline("the connection ends", stream.read_to_end(&mut bytes)).await;
        assert!(bytes.is_empty());
        assert_eq!(server.get("/", &token).await.body, "in");
    }
}

#[tokio::test]
async fn a_missing_body_does_not_delay_the_response() {
    let setup = TestNode::new().await;
    let app = Router::new().route("/", post(async |_: Auth| "in"));
    let server = setup.serve(app).await;
    let good = format!("Bearer {}", setup.token(json!({})));
    let forged = format!("Bearer {}", setup.forged());
    let long = [("content-length", "1048576"), ("connection", "close")];
    for (authorization, status) in [(&good, "200"), (&forged, "401"), (&good, "200")] {
        // The request announces 1 MiB, but sends no body.
        let mut stream = server
            .send("POST /", &[&long[..], &[("authorization", authorization)]].concat())
            .await;
        let mut head = [0; 12];
        let read = stream.read_exact(&mut head);
        with_deadline("a response before the body", read).await.unwrap();
        assert_eq!(&head[9..], status.as_bytes());
    }
}

#[tokio::test]
async fn an_extractor_without_a_layer_refuses_everything() {
    let setup = TestNode::new().await;
    let app = Router::new()
        .route("/before", get(async |_: Auth| "in"))
        .layer(setup.mesh.layer())
        // Routes that are added after the layer are not behind it.
        .route("/after", get(async |_: Auth| "in"))
        .route("/option", get(async |_: Option<Auth>| "in"));
    let server = Server::start(app).await;
    let token = setup.token(json!({}));
    assert_eq!(server.get("/before", &token).await.body, "in");
    for path in ["/after", "/option"] {
        let reply = server.get(path, &token).await;
        assert_eq!((reply.status, &*reply.problem()), (500, "not-protected"), "{path}");
    }
}

#[tokio::test]
async fn the_order_of_nested_layers_does_not_matter() {
    let setup = TestNode::new().await;
    let plain = || setup.mesh.layer();
    let strict = || setup.requiring("orders:write");
    let open = || plain().policy(RoutePolicy::public()).unwrap();
    let lax = || plain().optional().unwrap();
    let handler = || get(async |_: Auth| "in");
    let app = Router::new()
        .route("/1", handler().layer((open(), plain(), strict())))
        .route("/2", handler().layer((lax(), strict(), plain())))
        .route("/3", handler().layer((strict(), lax(), open())))
        .route("/4", handler().layer((open(), strict(), lax())));
    let server = Server::start(app).await;
    let writer = setup.token(json!({"scope": "orders:write"}));
    let reader = setup.token(json!({}));
    for path in ["/1", "/2", "/3", "/4"] {
        assert_eq!(server.get(path, &writer).await.body, "in", "{path}");
        let unfit = server.get(path, &reader).await;
        assert_eq!(unfit.problem(), "insufficient-scope", "{path}");
        let none = server.request(&format!("GET {path}"), &[]).await;
        assert_eq!(none.problem(), "no-credential", "{path}");
    }
}
