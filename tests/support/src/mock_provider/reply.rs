//! What the mock sends. A test controls every byte and every pause.

use std::time::Duration;

use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};

use super::MockServer;

const FLOOD_LIMIT: usize = 64 * 1024 * 1024;

/// How the mock replies to a request.
#[derive(Debug)]
pub enum Reply {
    /// Sends this response. `{base}` becomes the mock's URL, and `{length}` the length of the body.
    Whole(String),
    /// Sends these bytes unchanged.
    Bytes(Vec<u8>),
    /// Like [`Whole`](Self::Whole), and then closes the connection.
    ThenClose(String),
    /// Sends the head of this response at once, and its body with this pause after each byte.
    Slow(String, Duration),
    /// Sends this head, then chunks of 16 KiB until the client closes the connection or 64 MiB are sent.
    ThenFlood(String),
    /// Never replies, but keeps the connection open.
    Silence,
}

/// How a flood ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Flood {
    /// The client closed the connection after this many bytes.
    Stopped(usize),
    /// The client read everything.
    Finished,
}

impl Reply {
    /// Sends this head, and then one space every 50 ms for longer than any test waits.
    pub fn dripping(head: &str) -> Self {
        Self::Slow(format!("{head}{}", " ".repeat(10_000)), Duration::from_millis(50))
    }

    /// The status code, if the reply has one.
    pub(super) fn status(&self) -> Option<u16> {
        let bytes = match self {
            Self::Whole(text) | Self::ThenClose(text) | Self::Slow(text, _) | Self::ThenFlood(text) => text.as_bytes(),
            Self::Bytes(bytes) => bytes,
            Self::Silence => return None,
        };
        str::from_utf8(bytes.split(|byte| *byte == b' ').nth(1)?)
            .ok()?
            .parse()
            .ok()
    }

    /// Returns `None` if the connection is to be closed.
    pub(super) async fn send(
        self,
        stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
        server: &MockServer,
    ) -> Option<()> {
        let fill = |text: &str| fill_placeholders(text, &server.base_url);
        match self {
            Self::Whole(text) => write(stream, fill(&text).as_bytes()).await,
            Self::Bytes(bytes) => write(stream, &bytes).await,
            Self::ThenClose(text) => write(stream, fill(&text).as_bytes()).await.and(None),
            Self::Slow(text, pause) => {
                let text = fill(&text);
                let (head, body) = text.as_bytes().split_at(text.find("\r\n\r\n")? + 4);
                write(stream, head).await?;
                for byte in body {
                    write(stream, &[*byte]).await?;
                    tokio::time::sleep(pause).await;
                }
                Some(())
            }
            Self::ThenFlood(head) => {
                server.flood.send_replace(Some(flood(stream, &head).await));
                None
            }
            // Waits until the client disconnects.
            Self::Silence => stream.read_u8().await.ok().and(None),
        }
    }
}

async fn write(stream: &mut (impl AsyncWrite + Unpin), bytes: &[u8]) -> Option<()> {
    stream.write_all(bytes).await.ok()?;
    stream.flush().await.ok()
}

async fn flood(stream: &mut (impl AsyncWrite + Unpin), head: &str) -> Flood {
    let chunk = [b"4000\r\n".as_slice(), &[b' '; 0x4000], b"\r\n"].concat();
    let mut sent = 0;
    if stream.write_all(head.as_bytes()).await.is_err() {
        return Flood::Stopped(sent);
    }
    while sent < FLOOD_LIMIT {
        if stream.write_all(&chunk).await.is_err() {
            return Flood::Stopped(sent);
        }
        sent += 0x4000;
    }
    Flood::Finished
}

/// Inserts the base URL, and then the length, which depends on it.
fn fill_placeholders(answer: &str, base: &str) -> String {
    let answer = answer.replace("{base}", base);
    let length = answer.split_once("\r\n\r\n").map_or(0, |(_, body)| body.len());
    answer.replace("{length}", &length.to_string())
}

/// A JSON response with status 200 and extra header lines, each ending in CRLF.
pub fn json_with(headers: &str, body: &str) -> Reply {
    answer("200 OK", "application/json", headers, body)
}

/// A JSON response with status 200.
pub fn json(body: &str) -> Reply {
    json_with("", body)
}

/// A response without a body. `line`: the status, such as `404 Not Found`. `headers`: lines, each ending in CRLF.
pub fn status(line: &str, headers: &str) -> Reply {
    Reply::Whole(format!("HTTP/1.1 {line}\r\n{headers}Content-Length: 0\r\n\r\n"))
}

/// A response with any status and content type.
pub fn answer(line: &str, content_type: &str, headers: &str, body: &str) -> Reply {
    Reply::Whole(format!(
        "HTTP/1.1 {line}\r\nContent-Type: {content_type}\r\n{headers}Content-Length: {{length}}\r\n\r\n{body}"
    ))
}
