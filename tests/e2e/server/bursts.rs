//! Tests bursts of requests at a node that gets no CPU time for a moment, as when it has used up its quota.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use authmesh_test_support::authmesh::Authmesh;
use authmesh_test_support::bench::raise_open_file_limit;
use authmesh_test_support::gateway::{Gateway, Kind};
use authmesh_test_support::mock_provider::MockProvider;
use authmesh_test_support::ports::Port;
use authmesh_test_support::upstream::Upstream;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};

const BURST: usize = 900;
/// Together with the burst, these stay within Envoy's own limit of 1,024 requests.
const CANCELLED: usize = 100;
/// How long the node stays paused after each step.
const PAUSES: [Duration; 2] = [Duration::from_millis(200), Duration::from_millis(500)];
const TIMEOUT: Duration = Duration::from_secs(30);

async fn connect(address: SocketAddr, count: usize) -> Vec<TcpStream> {
    let mut clients = Vec::new();
    for number in 0..count {
        let client = timeout(TIMEOUT, TcpStream::connect(address)).await;
        clients.push(
            client
                .unwrap_or_else(|_| panic!("connection {number} to {address}"))
                .unwrap(),
        );
    }
    clients
}

async fn send(clients: &mut [TcpStream], token: &str) {
    let request = format!("GET /orders HTTP/1.1\r\nHost: api.example.com\r\nAuthorization: Bearer {token}\r\n\r\n");
    for client in clients {
        client.write_all(request.as_bytes()).await.unwrap();
    }
}

async fn count_statuses(clients: Vec<TcpStream>) -> BTreeMap<u16, usize> {
    let mut counts = BTreeMap::new();
    for mut client in clients {
        let mut start = [0; b"HTTP/1.1 200".len()];
        timeout(TIMEOUT, client.read_exact(&mut start)).await.unwrap().unwrap();
        let status = String::from_utf8_lossy(&start[9..]).parse().unwrap();
        *counts.entry(status).or_default() += 1;
    }
    counts
}

async fn bursts_pass(proxy: Kind) {
    raise_open_file_limit();
    let idp = MockProvider::start().await;
    // Tracing every frame of HTTP/2 would take half of Envoy's timeout on an idle machine.
    let mut node = Authmesh::builder(&idp.issuer()).log_level("info").start().await;
    let token = idp.token("alice");
    node.verify(&token).await.expect(200, "a valid token");
    let upstream = Upstream::start().await;
    let gateway = Gateway::start(proxy, node.address(), upstream.address()).await;

    for connections in ["new", "established"] {
        let mut impatient = connect(gateway.address(), CANCELLED).await;
        let mut patient = connect(gateway.address(), BURST).await;

        node.process().signal("STOP");
        send(&mut impatient, &token).await;
        sleep(PAUSES[0]).await;
        drop(impatient);
        send(&mut patient, &token).await;
        sleep(PAUSES[1]).await;
        node.process().signal("CONT");

        let statuses = count_statuses(patient).await;
        assert_eq!(
            statuses,
            [(200, BURST)].into(),
            "on {connections} connections to the node"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn bursts_pass_beside_cancelled_requests_behind_envoy_over_grpc() {
    bursts_pass(Kind::EnvoyGrpc).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn bursts_pass_beside_cancelled_requests_behind_envoy_over_http() {
    bursts_pass(Kind::Envoy).await;
}

/// The types of HTTP/2 frames (RFC 9113 section 6).
const HEADERS: u8 = 1;
const RST_STREAM: u8 = 3;
const SETTINGS: u8 = 4;
const GOAWAY: u8 = 7;

fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    let head = [0, 0, payload.len().try_into().unwrap(), kind, flags];
    [&head[..], &stream.to_be_bytes(), payload].concat()
}

/// Sends [`CANCELLED`] requests over HTTP/2 and cancels them, and then sends one more. Returns whether that one gets a
/// response.
async fn survives_cancelled_requests(node: &mut Authmesh, address: SocketAddr) -> bool {
    const END_STREAM_AND_HEADERS: u8 = 0x5;
    const CANCEL: u32 = 8;
    // `GET http://x/` in HPACK.
    let request = |stream| frame(HEADERS, END_STREAM_AND_HEADERS, stream, b"\x82\x86\x84\x01\x01x");

    let last_stream = u32::try_from(2 * CANCELLED + 1).unwrap();
    let mut bytes = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec();
    bytes.extend(frame(SETTINGS, 0, 0, &[]));
    for stream in (1..last_stream).step_by(2) {
        bytes.extend(request(stream));
        bytes.extend(frame(RST_STREAM, 0, stream, &CANCEL.to_be_bytes()));
    }
    bytes.extend(request(last_stream));

    node.process().signal("STOP");
    let mut client = TcpStream::connect(address).await.unwrap();
    client.write_all(&bytes).await.unwrap();
    node.process().signal("CONT");

    loop {
        let mut head = [0; 9];
        timeout(TIMEOUT, client.read_exact(&mut head)).await.unwrap().unwrap();
        let mut payload = vec![0; u16::from_be_bytes([head[1], head[2]]).into()];
        client.read_exact(&mut payload).await.unwrap();
        match head[3] {
            HEADERS if head[5..] == last_stream.to_be_bytes() => return true,
            GOAWAY => return false,
            _ => {}
        }
    }
}

async fn node_with_logout(idp: &MockProvider, logout: &Port) -> Authmesh {
    let sections = format!(
        "[issuers.logout]\nclient_ids = [\"shop\"]\n\n[logout]\nlisten = \"{}\"\n",
        logout.address()
    );
    Authmesh::builder(&idp.issuer()).sections(&sections).start().await
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_public_listener_closes_a_connection_for_its_cancelled_requests() {
    let (idp, logout) = (MockProvider::start().await, Port::reserve());
    let mut node = node_with_logout(&idp, &logout).await;
    for address in [node.address(), node.admin_address()] {
        assert!(survives_cancelled_requests(&mut node, address).await);
    }
    assert!(!survives_cancelled_requests(&mut node, logout.address()).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn listeners_queue_a_burst_of_connections() {
    raise_open_file_limit();
    let (idp, logout) = (MockProvider::start().await, Port::reserve());
    let mut node = node_with_logout(&idp, &logout).await;
    node.process().signal("STOP");
    for address in [node.address(), node.admin_address(), logout.address()] {
        connect(address, BURST).await;
    }
    node.process().signal("CONT");
}
