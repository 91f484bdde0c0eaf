//! Recognizes a proxy that supports only RESP2, and closes the connection when it receives `HELLO`.

use tokio::io::{AsyncBufReadExt as _, AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, BufReader};

const MAX_REPLY_BYTES: u64 = 512;

/// Whether the server answers `PING`, and then closes the same connection on `HELLO 3`. A proxy whose Redis is down
/// answers neither. Sends no credentials. The caller sets a timeout.
pub(super) async fn is_rejected_by(server: impl AsyncRead + AsyncWrite + Unpin) -> bool {
    let mut server = BufReader::new(server);
    let reply = call(&mut server, b"*1\r\n$4\r\nPING\r\n").await;
    let is_working = reply.is_some_and(|reply| reply.starts_with(b"+PONG") || reply.starts_with(b"-NOAUTH"));
    is_working && call(&mut server, b"*2\r\n$5\r\nHELLO\r\n$1\r\n3\r\n").await.is_none()
}

/// Returns the first line of the reply, or `None` if the server closed the connection.
async fn call(server: &mut BufReader<impl AsyncRead + AsyncWrite + Unpin>, request: &[u8]) -> Option<Vec<u8>> {
    server.write_all(request).await.ok()?;
    server.flush().await.ok()?;
    let mut line = Vec::new();
    server.take(MAX_REPLY_BYTES).read_until(b'\n', &mut line).await.ok()?;
    (!line.is_empty()).then_some(line)
}
