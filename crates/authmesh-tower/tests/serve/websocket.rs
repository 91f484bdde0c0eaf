//! WebSockets with the token in a sub-protocol.

use authmesh_testkit::with_deadline;
use authmesh_tower::axum::Auth;
use authmesh_tower::{Protect as _, TokenSource};
use axum::extract::ws::WebSocketUpgrade;
use axum::routing::{MethodRouter, any};
use serde_json::json;
use tokio::io::AsyncReadExt as _;
use tokio::net::TcpStream;

use crate::serve::setup::{Server, TestNode};

async fn serve(setup: &TestNode, handler: MethodRouter) -> Server {
    let source = TokenSource::header().or_websocket();
    Server::behind(setup.mesh.layer().token_source(source), handler).await
}

async fn open(server: &Server, protocols: &str) -> (String, TcpStream) {
    let headers = [
        ("connection", "upgrade"),
        ("upgrade", "websocket"),
        ("sec-websocket-version", "13"),
        ("sec-websocket-key", "dGhlIHNhbXBsZSBub25jZQ=="),
        ("sec-websocket-protocol", protocols),
    ];
    let mut stream = server.send("GET /", &headers).await;
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        head.push(
            with_deadline("the head of the response", stream.read_u8())
                .await
                .unwrap(),
        );
    }
    (String::from_utf8(head).unwrap().to_ascii_lowercase(), stream)
}

#[tokio::test]
async fn a_socket_closes_when_its_token_is_revoked() {
    let setup = TestNode::new().await;
    let feed = async |auth: Auth, upgrade: WebSocketUpgrade| {
        upgrade.protocols(["feed.v1"]).on_upgrade(async move |mut socket| {
            let hello = format!("hello {}", auth.subject().unwrap());
            socket.send(hello.into()).await.unwrap();
            let ended = auth.verification().revoked().await;
            socket.send(ended.code().into()).await.unwrap();
        })
    };
    let server = serve(&setup, any(feed)).await;
    let token = setup.token(json!({}));

    let (head, mut socket) = open(&server, &format!("bearer, {token}, feed.v1")).await;
    assert!(head.starts_with("http/1.1 101 "), "{head}");
    assert!(head.contains("sec-websocket-protocol: feed.v1\r\n"), "{head}");
    let mut frame = [0; 13];
    with_deadline("the first frame", socket.read_exact(&mut frame))
        .await
        .unwrap();
    assert_eq!(&frame[2..], b"hello alice");
    setup.revoke_alice().await;
    let mut rest = Vec::new();
    with_deadline("the socket closes", socket.read_to_end(&mut rest))
        .await
        .unwrap();
    assert!(rest.windows(7).any(|part| part == b"revoked"), "{rest:?}");

    let (head, _) = open(&server, &format!("bearer, {token}, feed.v1")).await;
    assert!(head.starts_with("http/1.1 401 "), "{head}");
    let (head, _) = open(&server, "feed.v1").await;
    assert!(head.starts_with("http/1.1 401 "), "{head}");
}

#[tokio::test]
async fn the_token_is_never_the_chosen_protocol() {
    let setup = TestNode::new().await;
    let careless = async |_: Auth, request: axum::extract::Request| {
        let offered = request.headers()["sec-websocket-protocol"].to_str().unwrap();
        let token = offered.split(", ").nth(1).unwrap().to_owned();
        (http::StatusCode::OK, [("sec-websocket-protocol", token)])
    };
    let server = serve(&setup, any(careless)).await;
    let protocols = format!("bearer, {}", setup.token(json!({})));
    for _ in 0..2 {
        let reply = server.request("GET /", &[("sec-websocket-protocol", &protocols)]).await;
        assert_eq!((reply.status, reply.header("sec-websocket-protocol")), (200, None));
    }
}
