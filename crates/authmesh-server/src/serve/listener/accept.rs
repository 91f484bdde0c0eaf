//! Accepts connections, with limits on their number, time and header size.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use authmesh_core::AuthMesh;
use axum::middleware;
use http::header::CONNECTION;
use http::{Extensions, HeaderValue};
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto::Builder;
use tokio::net::{TcpListener, TcpStream};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::backlog::{Arrival, Backlog};
use super::certificate::ServerCertificate;
use super::header_limit::{ExplainingStream, HeaderLimit, MAX_HEADERS};
use super::idle::{Activity, CloseMode, TrackedStream};
use super::service::{FastPath, ListenerService};
use super::slots::{self, ConnectionPermit, ConnectionPermits};
use super::startup::Startup;
use super::transport::Transport;
use super::wake::poll_on_wake;
use crate::serve::Limits;
use crate::serve::base::peer::{OverTls, PeerAddr};
use crate::serve::base::problems::CONNECTIONS_REFUSED;

/// Pause after a failed accept, which usually means that the process has no file descriptors left.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(50);

/// Accepts connections until `stop`, then waits up to the drain time for open requests. With a `certificate`, the
/// connections use TLS.
pub(crate) async fn serve<F: FastPath>(
    listener: TcpListener,
    certificate: Option<Arc<ServerCertificate>>,
    service: ListenerService<F>,
    mesh: AuthMesh,
    limits: Limits,
    startup: Startup,
    stop: CancellationToken,
) {
    let builder = Arc::new(http_builder(&limits));
    let header_limit = Arc::new(HeaderLimit::new(mesh.clone(), &limits));
    let permits = Arc::new(ConnectionPermits::new(&limits));
    let serve_overflow = middleware::from_fn_with_state(Arc::clone(&permits), slots::serve_overflow::<F>);
    let overflow_service = Arc::new(ListenerService::new(service.router.clone().layer(serve_overflow)));
    let service = Arc::new(service);

    let connections = TaskTracker::new();
    let mut backlog = Backlog::new(listener, limits.backlog_wait);
    while let Some(arrival) = stop.run_until_cancelled(backlog.next(&permits)).await {
        let (stream, peer, permit) = match arrival {
            Ok(Arrival::Admitted(stream, peer, permit)) => (stream, peer, permit),
            Ok(Arrival::Closed) => {
                slots::count_rejected_connection();
                let cause = format!("the cache API is limited to {} connections", limits.connections);
                mesh.set_problem(CONNECTIONS_REFUSED, None, Some(&cause));
                continue;
            }
            Err(error) => {
                mesh.set_problem(CONNECTIONS_REFUSED, None, Some(&error.to_string()));
                tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
                continue;
            }
        };

        let overflow = permit.overflow();
        if overflow.is_some() && limits.overflow_wait.is_zero() {
            let cause = format!("the limit of open files allows only {} connections", limits.connections);
            mesh.set_problem(CONNECTIONS_REFUSED, None, Some(&cause));
        }

        let service = match overflow {
            Some(_) => &overflow_service,
            None => &service,
        };
        // Only connections that are opened while the node is starting get the middleware that makes requests wait.
        let service = if startup.has_ended() {
            Arc::clone(service)
        } else {
            Arc::new(service.during_startup(startup.clone()))
        };

        let _ = stream.set_nodelay(true);
        let client = ClientConnection {
            stream,
            peer,
            permit,
            service,
            activity: Arc::default(),
            builder: Arc::clone(&builder),
            header_limit: Arc::clone(&header_limit),
            certificate: certificate.clone(),
            stop: stop.clone(),
            permits: Arc::clone(&permits),
        };
        connections.spawn(client.serve());
    }

    drop(backlog);
    connections.close();
    if tokio::time::timeout(limits.drain, connections.wait()).await.is_err() {
        tracing::warn!(
            target: "authmesh::serve::listener",
            "closed connections with requests that did not finish within server.drain"
        );
    }
}

fn http_builder(limits: &Limits) -> Builder<TokioExecutor> {
    let mut builder = Builder::new(TokioExecutor::new());
    builder
        .http1()
        // `Activity::wait_for_close` enforces the timeouts.
        .header_read_timeout(None)
        // Vectored writes do not pay off, because most responses have no body.
        .writev(false)
        .max_headers(MAX_HEADERS)
        .max_buf_size(limits.max_header_bytes());
    builder
        .http2()
        .timer(TokioTimer::new())
        .max_concurrent_streams(limits.streams)
        .max_pending_accept_reset_streams(limits.early_resets)
        .max_header_list_size(u32::try_from(limits.max_header_bytes()).unwrap_or(u32::MAX));
    builder
}

/// An accepted connection, with everything that its task needs.
struct ClientConnection<F> {
    stream: TcpStream,
    peer: SocketAddr,
    permit: ConnectionPermit,
    service: Arc<ListenerService<F>>,
    activity: Arc<Activity>,
    builder: Arc<Builder<TokioExecutor>>,
    header_limit: Arc<HeaderLimit>,
    certificate: Option<Arc<ServerCertificate>>,
    stop: CancellationToken,
    permits: Arc<ConnectionPermits>,
}

impl<F: FastPath> ClientConnection<F> {
    /// Serves requests until the client disconnects, a timeout expires, or the server stops.
    async fn serve(self) {
        let Self {
            stream,
            peer,
            permit,
            service,
            activity,
            builder,
            header_limit,
            certificate,
            stop,
            permits,
        } = self;

        let uses_tls = certificate.is_some();
        let overflow = permit.overflow().cloned();
        let handler_activity = Arc::clone(&activity);
        let handler = service_fn(move |request| {
            let service = Arc::clone(&service);
            let guard = handler_activity.begin_request();
            let overflow = overflow.clone();
            async move {
                let add_extensions = |extensions: &mut Extensions| {
                    extensions.insert(PeerAddr(peer));
                    if uses_tls {
                        extensions.insert(OverTls);
                    }
                    if let Some(permit) = overflow {
                        extensions.insert(permit);
                    }
                };

                let mut response = service.call(request, add_extensions).await;
                if guard.is_last_request() {
                    response
                        .headers_mut()
                        .insert(CONNECTION, HeaderValue::from_static("close"));
                }
                Ok::<_, Infallible>(response)
            }
        });

        // An overflow permit expires unless it becomes a regular one in time.
        let mut permit_expiry = pin!(permit.expired());
        let transport = match certificate {
            None => Transport::Plain(stream),
            // The box keeps the handshake's large state out of the tasks of plain connections.
            Some(certificate) => tokio::select! {
                () = permit_expiry.as_mut() => return,
                result = Box::pin(Transport::accept_tls(stream, &certificate)) => match result {
                    Ok(transport) => transport,
                    Err(error) => {
                        return tracing::debug!(target: "authmesh::serve::tls", %peer, %error, "a handshake failed");
                    }
                },
                () = async { stop.cancelled().await; activity.wait_for_shutdown().await } => return,
            },
        };

        let stream = ExplainingStream::new(TrackedStream::new(transport, Arc::clone(&activity)), header_limit);
        let mut connection = pin!(builder.serve_connection(TokioIo::new(stream), handler));
        let mut is_closing = false;
        loop {
            // Every request wakes this task. To save time, `poll_on_wake` polls the futures below only if one of
            // them caused the wake-up.
            let close = poll_on_wake(async {
                tokio::select! {
                    () = permit_expiry.as_mut() => CloseMode::Now,
                    () = async { stop.cancelled().await; activity.wait_for_shutdown().await }, if !is_closing => {
                        CloseMode::AfterRequests
                    }
                    close = activity.wait_for_close(&permits) => close,
                }
            });
            tokio::select! {
                biased;
                // The only errors here come from clients that disconnect or send invalid requests.
                _ = connection.as_mut() => return,
                close = close => if close == CloseMode::Now { return },
            }
            if !std::mem::replace(&mut is_closing, true) {
                connection.as_mut().graceful_shutdown();
            }
        }
    }
}
