//! Counts the instructions of `authmesh serve` for a hit, by callgrind, so that `cargo xtask integration` can limit
//! them.
//!
//! ```text
//! endpoint-probe [HITS]
//! ```
//!
//! Prints a line for each endpoint: its name and the instructions. `callgrind.ENDPOINT.out` in the current directory
//! says where they went. Requests are those of the published configurations, one after the other on one connection.

#![forbid(unsafe_code)]
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use authmesh_test_support::authmesh::Authmesh;
use authmesh_test_support::bench::runtime;
use authmesh_test_support::mock_provider::MockProvider;
use http::{Request, StatusCode, Version};
use http_body_util::{BodyExt as _, Full};
use hyper::body::{Bytes, Incoming};
use hyper::client::conn::{http1, http2};
use hyper_util::rt::{TokioExecutor, TokioIo};
use serde_json::json;
use tokio::net::TcpStream;

/// Hits per endpoint.
const DEFAULT_HITS: usize = 300;
/// The minimum of several rounds counts, because a node also has other work.
const ROUNDS: usize = 3;
/// Consecutive hits are for different tokens.
const TOKENS: usize = 16;
/// Callgrind writes a file at the beginning of this function, which only a request for an unknown path calls.
const CALLGRIND_COMMAND: &str = "exec valgrind --tool=callgrind --quiet --callgrind-out-file=callgrind.out \
                     --dump-before='*Rejection::not_found*' \"$@\"";
const GRPC_CHECK_PATH: &str = "/envoy.service.auth.v3.Authorization/Check";

const METHOD: &str = "GET";
const PATH: &str = "/orders/7?expand=items";
const HOST: &str = "shop.example.com";
const USER_AGENT: &str = "Mozilla/5.0 (X11; Linux x86_64; rv:140.0) Gecko/20100101 Firefox/140.0";

fn main() {
    let hits = std::env::args()
        .nth(1)
        .map_or(DEFAULT_HITS, |hits| hits.parse().expect("a number of hits"));
    runtime(1).block_on(async {
        let idp = MockProvider::start().await;
        let tokens: Vec<String> = (0..TOKENS).map(|n| token(&idp, n)).collect();
        let verify: Vec<_> = tokens.iter().map(|token| verify(token)).collect();
        let check: Vec<_> = tokens.iter().map(|token| check(token)).collect();
        let (mut plain, mut with_roles) = tokio::join!(CallgrindNode::start(&idp, ""), async {
            CallgrindNode::start(&idp, "claim_headers = [\"roles\"]").await
        });
        plain.count("verify", &verify, hits).await;
        with_roles.count("verify-roles", &verify, hits).await;
        plain.count("check", &check, hits).await;
    });
}

/// A token of 960 bytes.
fn token(idp: &MockProvider, n: usize) -> String {
    idp.token_with(json!({
        "sub": format!("user-{n:08}"), "client_id": "web-frontend", "sid": format!("session-{n:08}"),
        "jti": format!("3f2a6c1e-{n:012}"), "scope": "orders:read orders:write profile",
        "email": format!("user-{n:08}@example.com"), "roles": ["clerk", "manager"],
        "name": "x".repeat(170),
    }))
}

/// The request of nginx.
fn verify(token: &str) -> Request<Bytes> {
    Request::get("/verify")
        .header("Host", "authmesh")
        .header("X-Forwarded-Method", METHOD)
        .header("X-Forwarded-Uri", PATH)
        .header("X-Forwarded-Host", HOST)
        .header("X-Forwarded-Proto", "https")
        .header("X-Forwarded-For", "203.0.113.7")
        .header("User-Agent", USER_AGENT)
        .header("Authorization", format!("Bearer {token}"))
        .body(Bytes::new())
        .unwrap()
}

/// The request of Envoy, with the headers of a browser.
fn check(token: &str) -> Request<Bytes> {
    let header = |(name, value): (&str, &str)| {
        let pair = [field(1, name.as_bytes()), field(2, value.as_bytes())].concat();
        field(3, &pair)
    };
    let bearer = format!("Bearer {token}");
    let headers = [
        (":authority", HOST),
        (":method", METHOD),
        (":path", PATH),
        (":scheme", "https"),
        ("accept", "application/json"),
        ("accept-encoding", "gzip, deflate, br"),
        ("accept-language", "en-GB,en;q=0.5"),
        ("authorization", &bearer),
        ("referer", "https://shop.example.com/"),
        ("sec-fetch-mode", "cors"),
        ("user-agent", USER_AGENT),
        ("x-forwarded-for", "203.0.113.7"),
        ("x-forwarded-proto", "https"),
        ("x-request-id", "5d0b4d1c-8f4a-4a57-9d0c-1f1b3f6a2f10"),
    ];
    let mut http = headers.map(header).concat();
    for (number, value) in [(2, METHOD), (4, PATH), (5, HOST), (6, "https"), (10, "HTTP/2")] {
        http.extend(field(number, value.as_bytes()));
    }
    let message = field(1, &field(4, &field(2, &http)));
    let length = u32::try_from(message.len()).unwrap().to_be_bytes();
    Request::post(format!("http://authmesh{GRPC_CHECK_PATH}"))
        .version(Version::HTTP_2)
        .header("Content-Type", "application/grpc")
        .header("TE", "trailers")
        .body([&[0], &length[..], &message].concat().into())
        .unwrap()
}

/// A field of protocol buffers that has a length.
fn field(number: u8, content: &[u8]) -> Vec<u8> {
    let mut all = vec![number << 3 | 2];
    let mut length = content.len();
    while length > 0x7f {
        all.push(0x80 | (length & 0x7f) as u8);
        length >>= 7;
    }
    all.push(length as u8);
    all.extend(content);
    all
}

/// A node under callgrind.
struct CallgrindNode {
    node: Authmesh,
    /// How many files callgrind has written.
    files: usize,
}

impl CallgrindNode {
    async fn start(idp: &MockProvider, server: &str) -> Self {
        Self {
            node: Authmesh::start_measured(&idp.issuer(), server, CALLGRIND_COMMAND).await,
            files: 0,
        }
    }

    async fn count(&mut self, endpoint: &str, requests: &[Request<Bytes>], hits: usize) {
        let mut connection = Connection::open(&self.node, requests[0].version()).await;
        // The node may not have its issuer's keys yet.
        while connection.send(requests[0].clone()).await != StatusCode::OK {
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        // Twice, because the first request of each token is no hit.
        for request in [requests, requests].concat() {
            assert_eq!(connection.send(request).await, StatusCode::OK);
        }
        let mut minimum = usize::MAX;
        for _ in 0..ROUNDS {
            self.dump_counts().await;
            for request in requests.iter().cycle().take(hits / ROUNDS) {
                assert_eq!(connection.send(request.clone()).await, StatusCode::OK);
            }
            let file = self.dump_counts().await;
            let text = fs::read_to_string(&file).unwrap_or_else(|error| panic!("{}: {error}", file.display()));
            let total = text
                .lines()
                .find_map(|line| line.strip_prefix("totals: ")?.trim().parse().ok());
            let total: usize = total.expect("callgrind writes a total");
            if total < minimum {
                minimum = total;
                fs::copy(&file, format!("callgrind.{endpoint}.out")).expect("the current directory is writable");
            }
        }
        println!("{endpoint} {}", minimum / (hits / ROUNDS));
    }

    /// Has callgrind write what it has counted since the last time.
    async fn dump_counts(&mut self) -> PathBuf {
        assert_eq!(self.node.get("/unknown").await.status, 404);
        self.files += 1;
        self.node
            .config_file()
            .with_file_name(format!("callgrind.out.{}", self.files))
    }
}

/// A connection to the listener for proxies.
enum Connection {
    Http1(http1::SendRequest<Full<Bytes>>),
    Http2(http2::SendRequest<Full<Bytes>>),
}

impl Connection {
    async fn open(node: &Authmesh, version: Version) -> Self {
        let stream = TcpStream::connect(node.address()).await.expect("the node listens");
        stream.set_nodelay(true).expect("a TCP socket");
        let stream = TokioIo::new(stream);
        match version {
            Version::HTTP_2 => {
                let (sender, connection) = http2::handshake(TokioExecutor::new(), stream).await.unwrap();
                tokio::spawn(connection);
                Self::Http2(sender)
            }
            _ => {
                let (sender, connection) = http1::handshake(stream).await.unwrap();
                tokio::spawn(connection);
                Self::Http1(sender)
            }
        }
    }

    async fn send(&mut self, request: Request<Bytes>) -> StatusCode {
        let request = request.map(Full::new);
        let response: http::Response<Incoming> = match self {
            Self::Http1(sender) => {
                sender.ready().await.expect("the connection is kept");
                sender.send_request(request).await
            }
            Self::Http2(sender) => {
                sender.ready().await.expect("the connection is kept");
                sender.send_request(request).await
            }
        }
        .expect("a response");
        let status = response.status();
        let body = response
            .into_body()
            .collect()
            .await
            .expect("a whole response")
            .to_bytes();
        // An allowed call has a status without a code.
        match body.get(5..7) {
            Some(code) if code != [0x0a, 0] => StatusCode::FORBIDDEN,
            _ => status,
        }
    }
}
