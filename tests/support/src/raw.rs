//! Raw HTTP over a socket, for requests that HTTP libraries refuse to send.

use std::io::{Error, ErrorKind, Result};
use std::net::SocketAddr;
use std::time::Duration;

use tokio::io::{AsyncBufRead, AsyncBufReadExt, AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::client::{Answer, UpstreamRequest};

/// Maximum length of a response, which is enough for all errors of authmesh and nginx.
const MAX_RESPONSE_BYTES: u64 = 1024 * 1024;
/// Maximum length of a request head, which is enough for nginx.
const MAX_HEAD_BYTES: u64 = 256 * 1024;
const MAX_BODY_BYTES: usize = 16 * 1024 * 1024;

/// Creates a GET of `target` with these header lines, which have no line breaks. Adds `Connection: close`.
pub fn get(target: &str, headers: &[&[u8]]) -> Vec<u8> {
    let mut request = format!("GET {target} HTTP/1.1\r\nHost: 127.0.0.1\r\nConnection: close\r\n").into_bytes();
    for line in headers {
        request.extend_from_slice(line);
        request.extend_from_slice(b"\r\n");
    }
    request.extend_from_slice(b"\r\n");
    request
}

/// Reads the head of a message. Returns `None` if the peer disconnects before its end.
async fn read_head(stream: &mut (impl AsyncBufRead + Unpin)) -> Option<String> {
    let mut head = Vec::new();
    let mut limited = stream.take(MAX_HEAD_BYTES);
    while !head.ends_with(b"\r\n\r\n") {
        if limited.read_until(b'\n', &mut head).await.ok()? == 0 {
            return None;
        }
    }
    Some(String::from_utf8_lossy(&head).into_owned())
}

/// Reads a request and its body. Returns `None` if the client disconnects first.
pub(crate) async fn read_request(stream: &mut (impl AsyncBufRead + Unpin)) -> Option<(UpstreamRequest, Vec<u8>)> {
    let head = read_head(stream).await?;
    let mut words = head.split(' ').map(str::to_owned);
    let mut request = UpstreamRequest {
        method: words.next()?,
        target: words.next()?,
        headers: parse_headers(&head),
        body_bytes: 0,
    };
    let length = request.all("content-length").first().unwrap_or(&"0").parse().ok();
    request.body_bytes = length.filter(|length| *length <= MAX_BODY_BYTES)?;
    let mut body = vec![0; request.body_bytes];
    stream.read_exact(&mut body).await.ok()?;
    Some((request, body))
}

fn parse_headers(head: &str) -> Vec<(String, String)> {
    let fields = head.lines().skip(1).filter_map(|line| line.split_once(':'));
    fields
        .map(|(name, value)| (name.to_ascii_lowercase(), value.trim().to_owned()))
        .collect()
}

/// Sends `request` and reads until the server closes the connection. Returns `None` if there was no response.
pub async fn exchange(address: SocketAddr, request: &[u8], deadline: Duration) -> Option<Answer> {
    let response = tokio::time::timeout(deadline, send_and_read(address, request))
        .await
        .unwrap_or_else(|_| {
            panic!(
                "{address} neither responded nor closed the connection within {} ms",
                deadline.as_millis()
            )
        })
        .unwrap_or_else(|error| panic!("{address}: {error}"));
    if response.is_empty() {
        None
    } else {
        Some(parse(&response))
    }
}

async fn send_and_read(address: SocketAddr, request: &[u8]) -> Result<Vec<u8>> {
    let (reader, mut writer) = TcpStream::connect(address).await?.into_split();
    let mut reader = reader.take(MAX_RESPONSE_BYTES);
    let mut response = Vec::new();
    // Read and write concurrently, because servers may respond to an invalid request before they have read all of it.
    let (_, read) = tokio::join!(writer.write_all(request), reader.read_to_end(&mut response));
    match read {
        // Closing the connection early causes a reset. The data received before the reset is still valid.
        Err(error) if error.kind() != ErrorKind::ConnectionReset => Err(error),
        _ if response.len() as u64 == MAX_RESPONSE_BYTES => Err(Error::other("the response is longer than 1 MiB")),
        _ => Ok(response),
    }
}

/// Parses a complete response, which may also come from `curl -i`.
pub fn parse(response: &[u8]) -> Answer {
    let text = String::from_utf8_lossy(response);
    let (head, body) = text
        .split_once("\r\n\r\n")
        .unwrap_or_else(|| panic!("not a complete HTTP response: {text:?}"));
    let status = head
        .strip_prefix("HTTP/1.")
        .and_then(|line| line.split(' ').nth(1))
        .and_then(|status| status.parse().ok())
        .unwrap_or_else(|| panic!("not an HTTP response: {text:?}"));
    Answer {
        status,
        headers: parse_headers(head),
        body: body.to_owned(),
    }
}
