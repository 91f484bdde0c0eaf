//! An actix-web service protected by authmesh: one middleware, and extractors that declare what each handler requires.
//!
//! `cargo run -p authmesh-examples --example actix`. The guide is `docs/rust/sdk.md`.

use std::time::Duration;

use actix_web::web::Bytes;
use actix_web::{App, HttpResponse, HttpServer, Responder, web};
use authmesh::AuthMesh;
use authmesh::actix::{Auth, Fresh, RequireScope, Watch};
use authmesh::prelude::*;
use authmesh_examples::{Error, Login, listen, stop, try_orders};
use tokio::net::TcpListener;
use tokio_stream::StreamExt as _;
use tokio_stream::wrappers::IntervalStream;

// Each scope is a type, so its name is spelled only once.
authmesh::actix::scope!(struct ReadOrders = "orders:read");
authmesh::actix::scope!(struct DeleteOrders = "orders:delete");

/// Accepts any valid token.
async fn hello(auth: Auth) -> impl Responder {
    format!("hello, {}", auth.subject().unwrap_or("anonymous"))
}

/// Requires a scope. Without it, the answer is 403 and names the missing scope.
async fn orders(_: RequireScope<ReadOrders>) -> impl Responder {
    "no orders"
}

/// For actions that cannot be undone. `Fresh` verifies the token again for this request, and refuses if the node may
/// have missed a revocation.
async fn delete_order(_: RequireScope<DeleteOrders>, _: Fresh) -> impl Responder {
    "deleted"
}

/// A stream that ends when its token does, or when the service stops.
async fn news(watch: Watch) -> impl Responder {
    let ticks = IntervalStream::new(tokio::time::interval(Duration::from_secs(1)));
    let events = ticks.map(|_| Ok::<_, actix_web::Error>(Bytes::from_static(b"data: news\n\n")));
    HttpResponse::Ok()
        .content_type("text/event-stream")
        .streaming(watch.stream(events))
}

/// Serves until `stop`.
pub async fn run(
    login: Login,
    listener: TcpListener,
    stop: impl Future<Output = ()> + Send + 'static,
) -> Result<(), Error> {
    // One per process, shared by all workers. To run several instances, add `.redis(..)` or `.swim(..)` and a key ring.
    let mesh = login.add_to(AuthMesh::builder()).start().await?;
    let protected = mesh.clone();
    let server = HttpServer::new(move || {
        App::new()
            // Public, because it comes before the scope.
            .route("/health", web::get().to(async || "ok"))
            .service(
                web::scope("")
                    .wrap(protected.protect())
                    .route("/", web::get().to(hello))
                    .route("/orders", web::get().to(orders))
                    .route("/orders/{id}", web::delete().to(delete_order))
                    .route("/news", web::get().to(news)),
            )
    });
    let stopping = mesh.clone();
    let stop = async move {
        stop.await;
        // Ends open streams. Otherwise actix-web waits for them until `shutdown_timeout`, 30 s by default.
        stopping.begin_shutdown();
    };
    let serving = server
        .workers(2)
        .shutdown_signal(stop)
        .listen(listener.into_std()?)?
        .run();
    serving.await?;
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
