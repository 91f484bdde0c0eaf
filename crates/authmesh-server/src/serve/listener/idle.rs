//! Idle timeouts of connections.
//!
//! Proxies keep connections alive for a minute, some for an hour. If the server closes a connection just as the proxy
//! sends a request, that request is lost. The server therefore waits longer than the proxies, unless the listener is at
//! its limit of connections.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Instant, sleep, sleep_until};

use super::slots::ConnectionPermits;
use super::transport::Transport;

/// For HTTP/1 connections. Longer than Envoy's idle timeout of one hour.
const IDLE_TIMEOUT: Duration = Duration::from_secs(3900);
/// The idle timeout while all permits are taken. Also the timeout for the headers of the first request.
const SHORT_IDLE_TIMEOUT: Duration = Duration::from_secs(10);
/// During shutdown, an HTTP/1 connection is closed only after it has been idle this long. A proxy may be sending the
/// next request on a busy connection, and that request would be lost.
const SHUTDOWN_IDLE_TIMEOUT: Duration = Duration::from_millis(500);
/// The first bytes from an HTTP/2 client. Such a client may connect before it has a request to send.
const HTTP2_PREFACE: &[u8] = b"PRI";

/// What has happened on one connection.
#[derive(Debug, Default)]
pub(crate) struct Activity {
    is_http1: AtomicBool,
    has_had_request: AtomicBool,
    in_flight: AtomicUsize,
    is_stopping: AtomicBool,
    was_asked_to_close: AtomicBool,
    last_response: Mutex<Option<Instant>>,
    /// Number of writes to the socket. Only the connection's own task updates it.
    write_count: AtomicUsize,
}

/// When to close a connection that has timed out.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CloseMode {
    /// The next request did not arrive in time.
    Now,
    /// Another client needs the permit, or the server is stopping. Requests in flight are still served.
    AfterRequests,
}

/// Counts a request as in flight until it is dropped.
pub(crate) struct RequestGuard(Arc<Activity>);

impl Activity {
    pub(crate) fn begin_request(self: &Arc<Self>) -> RequestGuard {
        self.has_had_request.store(true, Ordering::Relaxed);
        self.in_flight.fetch_add(1, Ordering::Relaxed);
        RequestGuard(Arc::clone(self))
    }

    fn is_idle(&self) -> bool {
        let last_response = *self.last_response.lock();
        self.in_flight.load(Ordering::Relaxed) == 0
            && last_response.is_some_and(|last_response| last_response.elapsed() >= SHORT_IDLE_TIMEOUT)
    }

    /// Waits until the connection can be shut down without losing a request.
    pub(super) async fn wait_for_shutdown(&self) {
        self.is_stopping.store(true, Ordering::Relaxed);
        let stop_time = Instant::now();
        // HTTP/2 need not wait, because GOAWAY tells the client which requests were accepted. Nor does HTTP/1 with a
        // request in flight, because its response says `Connection: close`.
        while !self.is_http2() && self.in_flight.load(Ordering::Relaxed) == 0 {
            let last_response = *self.last_response.lock();
            let deadline =
                last_response.map_or(stop_time, |last_response| last_response.max(stop_time)) + SHUTDOWN_IDLE_TIMEOUT;
            if deadline <= Instant::now() {
                return;
            }
            sleep_until(deadline).await;
        }
    }

    fn is_http2(&self) -> bool {
        self.has_had_request.load(Ordering::Relaxed) && !self.is_http1.load(Ordering::Relaxed)
    }

    /// Resolves when the connection times out. One timer per connection is cheaper than hyper's timer per request.
    pub(crate) async fn wait_for_close(&self, permits: &ConnectionPermits) -> CloseMode {
        let mut last_write_count = self.write_count.load(Ordering::Relaxed);
        let mut last_active = Instant::now();
        loop {
            sleep(SHORT_IDLE_TIMEOUT).await;
            let write_count = self.write_count.load(Ordering::Relaxed);
            let is_active = write_count != last_write_count || self.in_flight.load(Ordering::Relaxed) > 0;
            if is_active {
                (last_write_count, last_active) = (write_count, Instant::now());
            }
            let is_unused = !self.has_had_request.load(Ordering::Relaxed);
            if self.is_http1.load(Ordering::Relaxed) && (is_unused || last_active.elapsed() >= IDLE_TIMEOUT) {
                return CloseMode::Now;
            }
            if !permits.is_full() {
                continue;
            }
            // A graceful close needs the client's help, which a silent client does not give.
            if is_unused || (!is_active && self.was_asked_to_close.load(Ordering::Relaxed)) {
                return CloseMode::Now;
            }
            if self.is_idle() {
                self.was_asked_to_close.store(true, Ordering::Relaxed);
                return CloseMode::AfterRequests;
            }
        }
    }
}

impl RequestGuard {
    /// Whether the response needs `Connection: close`. HTTP/2 uses GOAWAY instead.
    pub(super) fn is_last_request(&self) -> bool {
        self.0.is_stopping.load(Ordering::Relaxed) && self.0.is_http1.load(Ordering::Relaxed)
    }
}

impl Drop for RequestGuard {
    fn drop(&mut self) {
        *self.0.last_response.lock() = Some(Instant::now());
        self.0.in_flight.fetch_sub(1, Ordering::Relaxed);
    }
}

/// Records in [`Activity`] when the first request begins and when the server writes.
pub(crate) struct TrackedStream {
    stream: Transport,
    activity: Arc<Activity>,
    awaits_first_bytes: bool,
}

impl TrackedStream {
    pub(crate) const fn new(stream: Transport, activity: Arc<Activity>) -> Self {
        Self {
            stream,
            activity,
            awaits_first_bytes: true,
        }
    }

    fn record_write(&self) {
        let write_count = &self.activity.write_count;
        write_count.store(write_count.load(Ordering::Relaxed).wrapping_add(1), Ordering::Relaxed);
    }
}

impl AsyncRead for TrackedStream {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let old_len = buffer.filled().len();
        let poll = Pin::new(&mut self.stream).poll_read(cx, buffer);
        if self.awaits_first_bytes && buffer.filled().len() > old_len {
            self.awaits_first_bytes = false;
            let is_http2 = buffer
                .filled()
                .get(old_len..)
                .is_some_and(|bytes| bytes.starts_with(HTTP2_PREFACE));
            self.activity.is_http1.store(!is_http2, Ordering::Relaxed);
        }
        poll
    }
}

impl AsyncWrite for TrackedStream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.record_write();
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
        self.record_write();
        Pin::new(&mut self.stream).poll_write_vectored(cx, parts)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }
}
