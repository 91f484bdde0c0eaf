//! Two nodes behind nginx with the published configuration.

use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use authmesh_test_support::client::{http, send, try_send};
use authmesh_test_support::eventually;
use authmesh_test_support::fleet::Fleet;
use authmesh_test_support::gateway::Gateway;
use authmesh_test_support::manual::block;
use authmesh_test_support::mock_provider::MockProvider;
use authmesh_test_support::raw::exchange;
use authmesh_test_support::upstream::Upstream;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

/// Time for a node to start or end on a busy machine.
const DEADLINE: Duration = Duration::from_secs(60);
/// Requests during each outage of a node.
const REQUESTS: usize = 12;

/// Two nodes, a service and nginx before it.
struct Pair {
    nginx: Gateway,
    nodes: Fleet,
    upstream: Upstream,
    /// A node that starts fetches the keys.
    _idp: MockProvider,
    token: String,
}

impl Pair {
    /// `servers` replaces the `server` of the published configuration, if it is not empty.
    async fn start(servers: &str) -> Self {
        let idp = MockProvider::start().await;
        let mut nodes = Fleet::start(2, |node_site| node_site.base_config(&idp.issuer(), "warn")).await;
        nodes.ready(DEADLINE).await;
        let token = idp.token("alice");
        for node in 0..2 {
            // From here on, they know the keys.
            nodes.node(node).verify(&token).await.expect(200, "a good token");
        }
        let upstream = Upstream::start().await;
        let addresses = [0, 1].map(|node| nodes.node(node).address());
        Self {
            nginx: Gateway::nginx(addresses, upstream.address(), servers).await,
            nodes,
            upstream,
            _idp: idp,
            token,
        }
    }

    /// Asks for another protocol on a new connection, and returns the connection with the head of the response.
    async fn upgraded(&self, protocol: &str) -> (TcpStream, String) {
        let mut stream = TcpStream::connect(self.nginx.address()).await.unwrap();
        let request = format!(
            "GET /socket HTTP/1.1\r\nHost: 127.0.0.1\r\nConnection: Upgrade\r\nUpgrade: {protocol}\r\nAuthorization: Bearer {}\r\n\r\n",
            self.token
        );
        stream.write_all(request.as_bytes()).await.unwrap();
        let mut head = Vec::new();
        while !head.ends_with(b"\r\n\r\n") {
            head.push(stream.read_u8().await.unwrap());
        }
        (stream, String::from_utf8(head).unwrap())
    }
}

async fn is_echoed(stream: &mut TcpStream) {
    stream.write_all(b"hello").await.unwrap();
    let mut answer = [0; 5];
    stream.read_exact(&mut answer).await.unwrap();
    assert_eq!(&answer, b"hello");
}

#[tokio::test(flavor = "multi_thread")]
async fn no_request_fails_while_nodes_behind_nginx_restart() {
    let mut pair = Pair::start("").await;
    let (mut socket, head) = pair.upgraded("websocket").await;
    assert!(head.starts_with("HTTP/1.1 101 "), "{head}");

    let url = pair.nginx.url("/orders");
    let token = pair.token.clone();
    let answered = AtomicUsize::new(0);
    let has_ended = AtomicBool::new(false);
    let failures = Mutex::new(Vec::new());
    let client = async |number: usize| {
        let http = http();
        while !has_ended.load(Ordering::Relaxed) {
            let request = match number % 2 {
                0 => http.get(&url),
                _ => http.post(&url).body(vec![b'x'; 100_000]),
            };
            let answer = try_send(request.bearer_auth(&token)).await;
            if !answer.as_ref().is_ok_and(|answer| answer.status == 200) {
                failures.lock().unwrap().push(format!("{answer:?}"));
            }
            answered.fetch_add(1, Ordering::Relaxed);
        }
    };
    let more = async || {
        let before = answered.load(Ordering::Relaxed);
        eventually("clients get answers", async || {
            answered.load(Ordering::Relaxed) >= before + REQUESTS
        })
        .await;
    };
    let restarts = async {
        more().await;
        for is_crash in [true, false] {
            for node in 0..2 {
                if is_crash {
                    pair.nodes.kill(node);
                } else {
                    pair.nodes.leave(node, DEADLINE).await;
                }
                more().await;
                pair.nodes.restart(node).await;
                is_echoed(&mut socket).await;
            }
        }
        has_ended.store(true, Ordering::Relaxed);
    };
    tokio::join!(client(0), client(1), client(2), client(3), restarts);
    let failures = failures.into_inner().unwrap();
    assert!(failures.is_empty(), "{} failed: {:?}", failures.len(), failures.first());
}

#[tokio::test(flavor = "multi_thread")]
async fn nginx_keeps_connections_and_passes_only_websockets() {
    let pair = Pair::start("").await;
    for _ in 0..20 {
        let request = http().get(pair.nginx.url("/orders")).bearer_auth(&pair.token);
        send(request).await.expect(200, "a good token");
    }
    let connections = pair.upstream.connections();
    assert!(
        connections < 20,
        "{connections} connections to the service for 20 requests"
    );

    for protocol in ["websocket", "WebSocket"] {
        let (mut socket, head) = pair.upgraded(protocol).await;
        assert!(head.starts_with("HTTP/1.1 101 "), "{head}");
        is_echoed(&mut socket).await;
    }
    // Requests inside of HTTP/2 would reach the service without a check by authmesh.
    for protocol in ["h2c", "websocket, h2c", "TLS/1.2"] {
        let (_, head) = pair.upgraded(protocol).await;
        assert!(head.starts_with("HTTP/1.1 200 "), "{protocol}: {head}");
    }
    let anonymous = b"GET /socket HTTP/1.1\r\nHost: a\r\nConnection: close, Upgrade\r\nUpgrade: websocket\r\n\r\n";
    let refused = exchange(pair.nginx.address(), anonymous, DEADLINE).await.unwrap();
    refused.expect(401, "a WebSocket without a token");
}

/// The manual shows two services that include the published files.
#[tokio::test(flavor = "multi_thread")]
async fn services_share_the_configuration_of_nginx() {
    let servers = block("docs/proxies/nginx.md", "include authmesh-server.conf").text;
    let shown = ["listen 443 ssl", "http://orders", "http://invoices"];
    let ours = ["listen ${LISTEN}", "http://service", "http://service"];
    let servers = shown.iter().zip(ours).fold(servers, |text, (shown, ours)| {
        assert!(text.contains(shown), "{shown} is missing in {text}");
        text.replace(shown, ours)
    });
    let pair = Pair::start(&servers).await;
    for path in ["/orders/7", "/invoices/7"] {
        let request = || http().get(pair.nginx.url(path));
        let seen = send(request().bearer_auth(&pair.token)).await.seen_upstream();
        assert_eq!(
            (seen.target.as_str(), seen.all("x-auth-subject")),
            (path, vec!["alice"])
        );
        send(request()).await.expect(401, "no token");
    }
}

/// Otherwise, services would have other rules than the one that is tested most.
#[test]
fn nginx_include_files_match_the_complete_snippet() {
    let directives = |name: &str| {
        let text = authmesh_test_support::repository::read(&format!("docs/snippets/{name}"));
        let text = text.replace("#cors ", "").replace("#tls ", "");
        let lines = text.lines().map(str::trim);
        let lines: Vec<&str> = lines
            .filter(|line| !line.is_empty() && !line.starts_with('#'))
            .collect();
        lines.join("\n")
    };
    let complete = directives("nginx.conf");
    for name in ["authmesh-server.conf", "authmesh-location.conf"] {
        assert!(complete.contains(&directives(name)), "{name} differs from nginx.conf");
    }
}
