//! Explains the rejection of an HTTP/1 request whose headers are too large.
//!
//! hyper rejects such a request before any service sees it, with an empty 431 that cannot be configured. The wrapper
//! around the TCP stream replaces that response when hyper writes it, so the headers need not be measured twice.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use authmesh_core::{AuthMesh, Refusal};
use authmesh_tower::rejection::Rejection;
use tokio::io::AsyncWrite;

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

    /// Whether `bytes` are hyper's empty 431.
    #[inline]
    pub(super) fn is_empty_response(bytes: &[u8]) -> bool {
        bytes.starts_with(STATUS_LINE.as_bytes()) && bytes.ends_with(b"\r\n\r\n")
    }

    /// Logs the rejection and writes its response. `written` is `None` before the first call for a connection, and then
    /// counts the bytes of the response that were written.
    #[cold]
    pub(super) fn poll_respond(
        &self,
        mut stream: Pin<&mut impl AsyncWrite>,
        cx: &mut Context<'_>,
        written: &mut Option<usize>,
    ) -> Poll<io::Result<()>> {
        let written = written.get_or_insert_with(|| {
            self.log();
            0
        });
        while let Some(rest @ [_, ..]) = self.response.as_bytes().get(*written..) {
            match ready!(stream.as_mut().poll_write(cx, rest))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                count => *written += count,
            }
        }
        Poll::Ready(Ok(()))
    }
}
