//! Tests nodes with few open files, whose clients keep their connections.

use std::net::SocketAddr;
use std::time::Duration;

use authmesh_test_support::authmesh::Authmesh;
use authmesh_test_support::client::Method;
use authmesh_test_support::mock_provider::MockProvider;
use authmesh_test_support::ports::Port;
use authmesh_test_support::raw;
use serde_json::json;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

const TIMEOUT: Duration = Duration::from_secs(20);

async fn node(idp: &MockProvider, shell: &str, server: &str) -> Authmesh {
    Authmesh::builder(&idp.issuer())
        .shell(shell)
        .server(server)
        .start()
        .await
}

/// Sends a request, and returns the status and the connection, which stays open if the node allows it.
async fn send_request(address: SocketAddr, token: &str) -> (u16, TcpStream) {
    let request =
        format!("GET /verify HTTP/1.1\r\nHost: x\r\nX-Forwarded-Uri: /\r\nAuthorization: Bearer {token}\r\n\r\n");
    let exchange = async {
        let mut connection = TcpStream::connect(address).await.unwrap();
        connection.write_all(request.as_bytes()).await.unwrap();
        let mut answer = [0; 12];
        connection.read_exact(&mut answer).await.unwrap();
        (String::from_utf8_lossy(&answer[9..]).parse().unwrap(), connection)
    };
    tokio::time::timeout(TIMEOUT, exchange).await.expect("an answer")
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_raise_their_open_file_limit() {
    let idp = MockProvider::start().await;
    let node = node(&idp, "ulimit -Sn 128 && exec \"$@\"", "").await;
    let limits = std::fs::read_to_string(format!("/proc/{}/limits", node.id())).unwrap();
    let files = limits.lines().find(|line| line.starts_with("Max open files")).unwrap();
    let values: Vec<&str> = files.split_whitespace().skip(3).take(2).collect();
    assert_eq!(values[0], values[1], "the soft limit and the hard one");
    let token = idp.token("alice");
    let mut kept = Vec::new();
    for number in 0..300 {
        let (status, connection) = send_request(node.address(), &token).await;
        assert_eq!(status, 200, "connection {number}");
        kept.push(connection);
    }
}

/// Kubernetes would restart a node that does not answer, which would lose its memory.
#[tokio::test(flavor = "multi_thread")]
async fn nodes_at_their_connection_limit_serve_health_checks_and_operators() {
    let idp = MockProvider::start().await;
    for (shell, server) in [
        ("ulimit -n 256 && exec \"$@\"", ""),
        ("exec \"$@\"", "max_connections = 20\n"),
    ] {
        let node = node(&idp, shell, server).await;
        let token = idp.token("alice");
        let mut kept = Vec::new();
        let mut refused = 0;
        while refused < 5 {
            let (status, connection) = send_request(node.address(), &token).await;
            match status {
                200 => kept.push(connection),
                503 => refused += 1,
                other => panic!("{other}"),
            }
            // Idle connections end, so a slow machine needs more.
            assert!(kept.len() < 5_000, "none was refused");
        }
        for path in ["/livez", "/readyz"] {
            node.get(path).await.expect(200, path);
        }
        let counted = node.get("/metrics").await;
        let counted = &counted.expect(200, "the metrics").body;
        assert!(
            counted.contains("authmesh_connections_refused_total{node="),
            "{counted}"
        );
        // Operators are answered, and the node can open connections itself.
        let refreshed = node.admin(Method::POST, "/v1/keys/refresh", Some(&json!({}))).await;
        let refreshed = refreshed.expect(200, "an operator").json();
        assert_eq!(refreshed["issuers"][0]["refreshed"], true, "{refreshed}");
        drop(kept);
        authmesh_test_support::eventually("there is room again", async || {
            send_request(node.address(), &token).await.0 == 200
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_cache_api_closes_further_connections() {
    let idp = MockProvider::start().await;
    let port = Port::reserve();
    let folder = tempfile::tempdir().unwrap();
    let token_file = folder.path().join("token");
    std::fs::write(&token_file, "the-credential-of-the-cache-api-in-this-test").unwrap();
    let section = format!(
        "[cache_api]\nlisten = \"{}\"\ntoken_file = {token_file:?}\n",
        port.address()
    );
    let node = Authmesh::builder(&idp.issuer()).server("max_connections = 2\n");
    let node = node.sections(&section).start().await;

    let mut kept = Vec::new();
    for _ in 0..2 {
        kept.push(send_request(port.address(), "none").await.1);
    }
    let request = b"GET / HTTP/1.0\r\n\r\n";
    // Idle connections give up their permits only after 10 s, and the request would then get a response.
    assert!(raw::exchange(port.address(), request, TIMEOUT).await.is_none());
    let status = node.admin_json("/v1/health").await.to_string();
    assert!(status.contains("the cache API is limited to 2 connections"), "{status}");

    drop(kept);
    let answer = raw::exchange(port.address(), request, TIMEOUT).await;
    assert_eq!(answer.unwrap().status, 401);
}
