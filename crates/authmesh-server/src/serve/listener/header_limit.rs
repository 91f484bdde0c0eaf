//! Explains the rejection of an HTTP/1 request whose headers are too large.
//!
//! hyper rejects such a request before any service sees it, with an empty 431 that cannot be configured. An
//! [`ExplainingStream`] replaces that response when hyper writes it, so the headers need not be measured twice.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use authmesh_core::AuthMesh;
use authmesh_core::internal::Refusal;
use authmesh_tower::rejection::Rejection;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::serve::Limits;

/// Maximum number of header fields in an HTTP/1 request.
pub(super) const MAX_HEADERS: usize = 128;
/// No endpoint uses this status, so a response that begins like this is hyper's own.
const STATUS_LINE: &str = "HTTP/1.1 431 Request Header Fields Too Large\r\n";

/// A listener's prepared 431 response, which states the limits.
#[derive(Debug)]
pub(crate) struct HeaderLimit {
    mesh: AuthMesh,
    rejection: Rejection,
    /// The whole HTTP/1 response.
    response: String,
}

impl HeaderLimit {
    pub(super) fn new(mesh: AuthMesh, limits: &Limits) -> Self {
        let rejection = Rejection::headers_too_large(limits.max_header_bytes(), MAX_HEADERS);
        let body = rejection.body();
        let response = format!(
            "{STATUS_LINE}content-type: application/problem+json\r\ncache-control: no-store\r\nconnection: close\r\n\
             content-length: {}\r\n\r\n{body}",
            body.len()
        );
        Self {
            mesh,
            rejection,
            response,
        }
    }

    fn log(&self) {
        self.mesh.verifier().log_refusal(&Refusal {
            reason: self.rejection.problem(),
            what: self.rejection.detail(),
            token: None,
            method: None,
            host: None,
            path: None,
        });
    }
}

/// Writes the response of a [`HeaderLimit`] in place of hyper's empty 431.
pub(super) struct ExplainingStream<S> {
    stream: S,
    limit: Arc<HeaderLimit>,
    /// How many bytes of the response are written. `None` until it begins.
    written: Option<usize>,
}

impl<S: AsyncWrite + Unpin> ExplainingStream<S> {
    pub(super) const fn new(stream: S, limit: Arc<HeaderLimit>) -> Self {
        Self {
            stream,
            limit,
            written: None,
        }
    }

    #[cold]
    fn poll_explain(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let written = self.written.get_or_insert_with(|| {
            self.limit.log();
            0
        });
        while let Some(rest @ [_, ..]) = self.limit.response.as_bytes().get(*written..) {
            match ready!(Pin::new(&mut self.stream).poll_write(cx, rest))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                count => *written += count,
            }
        }
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for ExplainingStream<S> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(cx, buffer)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for ExplainingStream<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        if bytes.starts_with(STATUS_LINE.as_bytes()) && bytes.ends_with(b"\r\n\r\n") {
            return self.poll_explain(cx).map_ok(|()| bytes.len());
        }
        Pin::new(&mut self.stream).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(cx, parts)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }
}
