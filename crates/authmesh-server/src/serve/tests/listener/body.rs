//! Tests connections on which a handler has not read the whole body, in virtual time.

use std::convert::Infallible;

use axum::routing::post;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream};
use tokio::time::{Instant, sleep};

use crate::serve::listener::body::{MAX_DISCARD_TIME, MAX_PAUSE, MAX_RESPONSE_DELAY};
use crate::serve::listener::service::ListenerService;
use crate::serve::tests::*;

const CLOSE: &str = "connection: close";

/// Connects to a service that reads nothing of a body at `/`, and only its beginning at `/part`.
fn connect() -> DuplexStream {
    let read_part = async |body: Body| drop(axum::body::to_bytes(body, 10).await);
    let router = Router::new()
        .route("/", post(async || ()))
        .route("/part", post(read_part));
    let service = Arc::new(<ListenerService>::new(router));
    let handler = service_fn(move |request| {
        let service = Arc::clone(&service);
        async move { Ok::<_, Infallible>(service.call(request, |_| ()).await) }
    });

    let (client, server) = tokio::io::duplex(1024);
    tokio::spawn(hyper::server::conn::http1::Builder::new().serve_connection(TokioIo::new(server), handler));
    client
}

async fn send_head(client: &mut DuplexStream, path: &str, headers: &str) {
    let head = format!("POST {path} HTTP/1.1\r\nHost: x\r\n{headers}\r\n\r\n");
    client.write_all(head.as_bytes()).await.unwrap();
}

async fn read_response(client: &mut DuplexStream) -> String {
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        head.push(client.read_u8().await.unwrap().into());
    }
    assert!(head.starts_with("HTTP/1.1 200 "), "{head}");
    head
}

async fn wait_for_close(client: &mut DuplexStream) {
    assert_eq!(client.read(&mut [0]).await.unwrap(), 0);
}

#[tokio::test(start_paused = true)]
async fn an_unread_body_leaves_its_connection_usable() {
    let bytes = "x".repeat(0x10000);
    let chunks = format!("10000\r\n{bytes}\r\n0\r\n\r\n");
    let mut client = connect();
    for path in ["/", "/part"] {
        for (header, body) in [
            ("Content-Length: 65536", &bytes),
            ("Transfer-Encoding: chunked", &chunks),
        ] {
            send_head(&mut client, path, header).await;
            client.write_all(body.as_bytes()).await.unwrap();
            assert!(!read_response(&mut client).await.contains(CLOSE), "{path} {header}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_body_that_never_comes_delays_the_response_only_briefly() {
    let mut client = connect();
    let began = Instant::now();
    send_head(&mut client, "/", "Content-Length: 10").await;
    assert!(read_response(&mut client).await.contains(CLOSE));
    assert_eq!(began.elapsed(), MAX_RESPONSE_DELAY);

    wait_for_close(&mut client).await;
    assert_eq!(began.elapsed(), MAX_RESPONSE_DELAY + MAX_PAUSE);
}

#[tokio::test(start_paused = true)]
async fn a_client_can_finish_a_slow_upload_before_it_reads() {
    let mut client = connect();
    send_head(&mut client, "/", "Content-Length: 50000").await;
    for _ in 0..5 {
        sleep(MAX_PAUSE / 2).await;
        client.write_all(&[0; 10_000]).await.unwrap();
    }
    assert!(read_response(&mut client).await.contains(CLOSE));
    wait_for_close(&mut client).await;
}

#[tokio::test(start_paused = true)]
async fn an_endless_body_is_cut_off() {
    let mut client = connect();
    let began = Instant::now();
    send_head(&mut client, "/", "Transfer-Encoding: chunked").await;
    while client.write_all(b"1\r\nx\r\n").await.is_ok() {
        assert!(began.elapsed() <= MAX_RESPONSE_DELAY + MAX_DISCARD_TIME);
        sleep(MAX_PAUSE / 2).await;
    }
    assert!(began.elapsed() >= MAX_DISCARD_TIME);
}

#[tokio::test(start_paused = true)]
async fn a_client_is_not_asked_for_a_body_that_nobody_reads() {
    let mut client = connect();
    send_head(&mut client, "/", "Content-Length: 10\r\nExpect: 100-continue").await;
    assert!(read_response(&mut client).await.contains(CLOSE));
    wait_for_close(&mut client).await;
}
