//! The service for load tests: an axum application with one of the middlewares, on a single thread.

use std::io::Write as _;
use std::sync::Arc;

use authmesh_test_support::bench::issuer::node;
use authmesh_test_support::bench::runtime;
use authmesh_tower::Protect as _;
use axum::Router;
use axum::extract::Request;
use axum::http::StatusCode;
use axum::http::header::AUTHORIZATION;
use axum::middleware::{Next, from_fn};
use axum::response::{IntoResponse as _, Response};
use axum::routing::get;
use serde_json::Value;

use crate::verifiers::{Checker, HandWrittenCache, Moka, QuickByToken, Store, resource_server};

pub(crate) const NONE: &str = "none";
pub(crate) const AUTHMESH: &str = "authmesh";
pub(crate) const MOKA: &str = "moka";
pub(crate) const BY_TOKEN: &str = "quick_cache";
pub(crate) const CHECK: &str = "jsonwebtoken";
pub(crate) const TOWER: &str = "tower-oauth2-resource-server";

const CACHE_SIZE: usize = 10_000;

/// Prints its address and serves until the process is killed.
pub(crate) fn serve(which: &str, keys: &str) {
    let keys: Value = serde_json::from_str(keys).expect("a key set");
    runtime(0).block_on(async {
        let hello = Router::new().route("/", get(async || "hello"));
        let app = match which {
            NONE => hello,
            AUTHMESH => {
                let mesh = node(&keys, 4 << 30).await;
                hello.layer(mesh.layer())
            }
            MOKA => with_cache(hello, Moka::new(CACHE_SIZE as u64), &keys),
            BY_TOKEN => with_cache(hello, QuickByToken::new(CACHE_SIZE), &keys),
            CHECK => {
                let checker = Checker::new(&keys);
                with_check(hello, move |token| checker.check(token))
            }
            TOWER => hello.layer(resource_server(&keys).await.into_layer()),
            other => panic!("unknown middleware {other}"),
        };
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a port");
        println!("{}", listener.local_addr().expect("an address"));
        std::io::stdout().flush().expect("could not print the address");
        axum::serve(listener, app).await.expect("the server failed");
    });
}

fn with_cache(app: Router, store: impl Store + 'static, keys: &Value) -> Router {
    let cache = HandWrittenCache::new(store, keys);
    with_check(app, move |token| cache.verify(token))
}

fn with_check<C>(app: Router, check: impl Fn(&[u8]) -> C + Send + Sync + 'static) -> Router
where
    C: Clone + Send + Sync + 'static,
{
    let check = Arc::new(check);
    app.layer(from_fn(move |mut request: Request, next: Next| {
        let check = Arc::clone(&check);
        async move {
            let Some(token) = bearer(&request) else {
                return unauthorized();
            };
            let claims = check(token.as_bytes());
            request.extensions_mut().insert(claims);
            next.run(request).await
        }
    }))
}

fn bearer(request: &Request) -> Option<&str> {
    request
        .headers()
        .get(AUTHORIZATION)?
        .to_str()
        .ok()?
        .strip_prefix("Bearer ")
}

fn unauthorized() -> Response {
    StatusCode::UNAUTHORIZED.into_response()
}
