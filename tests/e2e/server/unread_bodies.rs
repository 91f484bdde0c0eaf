//! Tests requests whose body the node does not need, from clients that send all of it before they read.

use authmesh_test_support::authmesh::Authmesh;
use authmesh_test_support::mock_provider::MockProvider;
use authmesh_test_support::raw;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

/// Returns the status, and whether the response announces that the connection will be closed.
async fn post(client: &mut TcpStream, path: &str, token: &str, body_bytes: usize) -> (u16, bool) {
    let head = format!(
        "POST {path} HTTP/1.1\r\nHost: x\r\nX-Forwarded-Uri: /\r\nAuthorization: Bearer {token}\r\n\
         Content-Length: {body_bytes}\r\n\r\n"
    );
    client.write_all(head.as_bytes()).await.unwrap();
    client.write_all(&vec![b' '; body_bytes]).await.unwrap();

    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        head.push(client.read_u8().await.unwrap());
    }
    let response = raw::parse(&head);
    let mut body = vec![0; response.header("content-length").parse().unwrap()];
    client.read_exact(&mut body).await.unwrap();
    (response.status, response.has("connection"))
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unread_body_fails_neither_its_request_nor_the_next_one() {
    let idp = MockProvider::start().await;
    let node = Authmesh::builder(&idp.issuer()).start().await;
    let token = idp.token("alice");

    for (address, path, expected) in [
        (node.address(), "/verify", 200),
        (node.admin_address(), "/v1/revocations", 401),
    ] {
        let mut client = TcpStream::connect(address).await.unwrap();
        for body_bytes in [200_000, 10, 12_000_000, 10] {
            let (status, is_closing) = post(&mut client, path, &token, body_bytes).await;
            assert_eq!(status, expected, "{path} with {body_bytes} bytes");
            if is_closing {
                client = TcpStream::connect(address).await.unwrap();
            }
        }
    }
}
