//! Discards the part of a request's body that its handler has not read.
//!
//! hyper would close an HTTP/1 connection without saying so, and the client's next request would fail. A client that is
//! still sending would not even get the response. With HTTP/2, the rest of the body would count as protocol errors.

use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use axum::body::Bytes;
use axum::response::Response;
use http::header::{CONNECTION, EXPECT};
use http::{HeaderValue, Request, Version};
use http_body_util::BodyExt as _;
use hyper::body::{Body, Frame, Incoming, SizeHint};
use tokio::sync::oneshot;
use tokio::time::timeout;

use crate::serve::base::task;

/// How long a response waits for the rest of the body, to keep the connection. It is short, because some gateways
/// forward their client's `Content-Length` without the body.
pub(crate) const MAX_RESPONSE_DELAY: Duration = Duration::from_millis(50);
/// How long the body is still discarded after the response.
pub(crate) const MAX_DISCARD_TIME: Duration = Duration::from_secs(10);
/// A longer pause in the body ends that early.
pub(crate) const MAX_PAUSE: Duration = Duration::from_secs(2);

/// A request's body, which goes back to its [`UnreadBody`] if it is dropped before its end.
pub(crate) struct RequestBody {
    /// `None` from the end of the body on.
    open: Option<(Incoming, oneshot::Sender<Incoming>)>,
}

/// Receives what a handler has left of a [`RequestBody`].
pub(super) struct UnreadBody {
    rest: oneshot::Receiver<Incoming>,
    is_http1: bool,
    /// With `Expect: 100-continue`, reading before the response would ask the client to send the body.
    awaits_continue: bool,
}

/// Returns no [`UnreadBody`] for a request without a body.
pub(super) fn track(request: Request<Incoming>) -> (Request<RequestBody>, Option<UnreadBody>) {
    if request.body().is_end_stream() {
        return (request.map(|_| RequestBody { open: None }), None);
    }

    let (sender, rest) = oneshot::channel();
    let is_http1 = request.version() < Version::HTTP_2;
    let unread = UnreadBody {
        rest,
        is_http1,
        awaits_continue: is_http1 && request.headers().contains_key(EXPECT),
    };
    let request = request.map(|body| RequestBody {
        open: Some((body, sender)),
    });
    (request, Some(unread))
}

impl UnreadBody {
    /// Call this when the handler has returned. If the connection cannot be used again, `response` will say so.
    pub(super) async fn discard(mut self, response: &mut Response) {
        let Ok(mut body) = self.rest.try_recv() else { return };

        if self.is_http1 {
            // The box keeps the timers out of the future of every request.
            if !self.awaits_continue && Box::pin(timeout(MAX_RESPONSE_DELAY, read_to_end(&mut body))).await == Ok(true)
            {
                return;
            }
            response
                .headers_mut()
                .insert(CONNECTION, HeaderValue::from_static("close"));
        }
        task::spawn(async move { timeout(MAX_DISCARD_TIME, read_to_end(&mut body)).await });
    }
}

/// Returns false after an error or a long pause.
async fn read_to_end(body: &mut Incoming) -> bool {
    loop {
        match timeout(MAX_PAUSE, body.frame()).await {
            Ok(Some(Ok(_))) => {}
            Ok(None) => return true,
            Ok(Some(Err(_))) | Err(_) => return false,
        }
    }
}

impl Body for RequestBody {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<hyper::Result<Frame<Bytes>>>> {
        let Some((body, _)) = &mut self.open else {
            return Poll::Ready(None);
        };
        let frame = ready!(Pin::new(body).poll_frame(cx));
        if frame.is_none() {
            self.open = None;
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.open.as_ref().is_none_or(|(body, _)| body.is_end_stream())
    }

    fn size_hint(&self) -> SizeHint {
        match &self.open {
            Some((body, _)) => body.size_hint(),
            None => SizeHint::with_exact(0),
        }
    }
}

impl Drop for RequestBody {
    fn drop(&mut self) {
        if let Some((body, sender)) = self.open.take().filter(|(body, _)| !body.is_end_stream()) {
            // The receiver is gone if the client has cancelled the request.
            let _ = sender.send(body);
        }
    }
}
