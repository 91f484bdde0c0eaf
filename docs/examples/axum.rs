//! An axum service protected by authmesh: one layer, and extractors that declare what each handler requires.
//!
//! `cargo run -p authmesh-examples --example axum`. The guide is `docs/rust/sdk.md`.

use std::time::Duration;

use authmesh::AuthMesh;
use authmesh::axum::{Auth, Fresh, RequireScope, Watch};
use authmesh::prelude::*;
use authmesh_examples::{Error, Login, listen, stop, try_orders};
use axum::Router;
use axum::response::IntoResponse;
use axum::response::sse::{Event, Sse};
use axum::routing::{delete, get};
use tokio::net::TcpListener;
use tokio_stream::StreamExt as _;
use tokio_stream::wrappers::IntervalStream;

// Each scope is a type, so its name is spelled only once.
authmesh::tower::scope!(struct ReadOrders = "orders:read");
authmesh::tower::scope!(struct DeleteOrders = "orders:delete");

/// Accepts any valid token.
async fn hello(auth: Auth) -> String {
    format!("hello, {}", auth.subject().unwrap_or("anonymous"))
}

/// Requires a scope. Without it, the answer is 403 and names the missing scope.
async fn orders(_: RequireScope<ReadOrders>) -> &'static str {
    "no orders"
}

/// For actions that cannot be undone. `Fresh` verifies the token again for this request, and refuses if the node may
/// have missed a revocation.
async fn delete_order(_: RequireScope<DeleteOrders>, _: Fresh) -> &'static str {
    "deleted"
}

/// A stream that ends when its token does, or when the service stops.
async fn news(watch: Watch) -> impl IntoResponse {
    let ticks = IntervalStream::new(tokio::time::interval(Duration::from_secs(1)));
    let events = ticks.map(|_| Event::default().json_data("news"));
    Sse::new(watch.stream(events))
}

/// Serves until `stop`.
pub async fn run(
    login: Login,
    listener: TcpListener,
    stop: impl Future<Output = ()> + Send + 'static,
) -> Result<(), Error> {
    // One per process. To run several instances, add `.redis(..)` or `.swim(..)` and a key ring.
    let mesh = login.add_to(AuthMesh::builder()).start().await?;
    let app = Router::new()
        .route("/", get(hello))
        .route("/orders", get(orders))
        .route("/orders/{id}", delete(delete_order))
        .route("/news", get(news))
        .layer(mesh.layer())
        // Routes added after the layer are public.
        .route("/health", get(async || "ok"));
    let stopping = mesh.clone();
    let stop = async move {
        stop.await;
        // Ends open streams. Otherwise axum waits for them forever.
        stopping.begin_shutdown();
    };
    tokio::select! {
        served = axum::serve(listener, app).with_graceful_shutdown(stop) => served?,
        // A client that does not read its response cannot delay the shutdown.
        () = mesh.shutdown_overdue(Duration::from_secs(20)) => {}
    }
    // Commits pending revocations and leaves the cluster.
    mesh.shutdown().await;
    Ok(())
}

#[tokio::main]
async fn main() -> Result<(), Error> {
    let login = Login::from_env();
    let listener = listen().await?;
    try_orders(&listener, &login);
    run(login, listener, stop()).await
}
