//! Ends a stream or a socket when its token becomes invalid.
//!
//! The handler asks for a watch. If the middleware ended event streams, every request would have to keep its token and
//! inspect its response, and the type of the body would change.

use std::fmt;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use authmesh_core::EndReason;
use authmesh_core::internal::TokenWatch;
use futures_core::Stream;
use futures_core::future::BoxFuture;
use http::Method;

use crate::head::RequestHead;
use crate::rejection::Rejection;
use crate::scope::RequestScope;

const DEFAULT_GRACE: Duration = Duration::from_secs(5 * 60);

/// Watches the token of a request whose response is a stream or a socket.
///
/// As an extractor, it rejects with 401 if there is no valid token. It keeps the token in memory, to verify it again
/// whenever its cached result is due for a refresh.
#[derive(Debug, Clone)]
#[must_use = "call `stream` or `ended`"]
pub struct Watch {
    token: TokenWatch,
    /// `None` for GET and HEAD, which a client can safely repeat with a new token.
    grace: Option<Duration>,
}

impl Watch {
    /// Watches the token of a request that a guard has admitted.
    ///
    /// # Errors
    /// As [`Auth::require`](crate::Auth::require).
    pub async fn require(head: &RequestHead<'_>) -> Result<Self, Rejection> {
        let scope = RequestScope::require(head)?;
        scope.authenticate(head, None).await?;
        Ok(Self {
            token: scope.watch(head).ok_or_else(Rejection::no_credential)?,
            grace: (!matches!(*head.method, Method::GET | Method::HEAD)).then_some(DEFAULT_GRACE),
        })
    }

    /// Sets the grace period of [`Watch::stream`]. It has no effect on GET and HEAD. Default: 5 minutes.
    pub fn grace(mut self, period: Duration) -> Self {
        self.grace = self.grace.and(Some(period));
        self
    }

    /// Passes the items of a response on, and fails with [`StreamError::Ended`] when the token becomes invalid. The
    /// server then aborts the response, so that it does not look complete.
    ///
    /// | event | GET and HEAD | other methods |
    /// | --- | --- | --- |
    /// | The token is revoked, the provider rejects it, or its signing key is removed. | ends | ends |
    /// | The token expires, leeway included. | ends | gets a [grace period](Self::grace) |
    /// | [`begin_shutdown`](authmesh_core::AuthMesh::begin_shutdown) | ends | gets a grace period |
    /// | [`shutdown`](authmesh_core::AuthMesh::shutdown) | ends | ends |
    /// | Redis or the provider is unavailable. | continues | continues |
    pub fn stream<S, T, E>(self, items: S) -> WatchedStream<S>
    where
        S: Stream<Item = Result<T, E>>,
    {
        WatchedStream(Some(OpenStream {
            items: Box::pin(items),
            ended: Box::pin(self.token.ended(self.grace.unwrap_or_default())),
        }))
    }

    /// Resolves when [`Watch::stream`] would end the response to a GET. Use it to close a WebSocket.
    ///
    /// In a loop with `select!`, pin one future and reuse it. Each new future restarts the wait for the next recheck.
    pub async fn ended(self) -> EndReason {
        self.token.ended(Duration::ZERO).await
    }
}

/// The stream of [`Watch::stream`].
#[must_use = "a stream does nothing unless it is polled"]
pub struct WatchedStream<S>(Option<OpenStream<S>>);

struct OpenStream<S> {
    items: Pin<Box<S>>,
    ended: BoxFuture<'static, EndReason>,
}

impl<S, T, E> Stream for WatchedStream<S>
where
    S: Stream<Item = Result<T, E>>,
{
    type Item = Result<T, StreamError<E>>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let Some(open) = &mut self.0 else {
            return Poll::Ready(None);
        };
        // The token comes first, so that a stream whose items are always ready ends too.
        if let Poll::Ready(reason) = open.ended.as_mut().poll(context) {
            self.0 = None;
            return Poll::Ready(Some(Err(StreamError::Ended(reason))));
        }
        let item = ready!(open.items.as_mut().poll_next(context));
        if item.is_none() {
            self.0 = None;
        }
        Poll::Ready(item.map(|item| item.map_err(StreamError::Inner)))
    }
}

impl<S> fmt::Debug for WatchedStream<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("WatchedStream").finish_non_exhaustive()
    }
}

/// An error of a [`WatchedStream`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum StreamError<E> {
    /// The watch has ended the stream. This is its last item.
    #[error("authmesh has ended the stream: {0}")]
    Ended(EndReason),
    /// An error of your own stream.
    #[error("{0}")]
    Inner(E),
}
