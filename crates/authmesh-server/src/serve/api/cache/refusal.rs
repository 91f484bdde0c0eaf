//! Refuses writes before the router while their queue is full, because refusals take their CPU time from the writes.

use std::sync::LazyLock;

use authmesh_core::internal::remote::count_refusal;
use axum::body::{Body, Bytes};
use axum::response::Response;
use http::{Extensions, Method, Request};

use super::{CacheApiState, JsonCache};
use crate::serve::api::rest::problem::{self, Problem};
use crate::serve::base::replies::no_store;
use crate::serve::listener::body::RequestBody;
use crate::serve::listener::service::FastPath;

static REFUSAL: LazyLock<http::Response<Bytes>> = LazyLock::new(|| too_many_writes().render());

pub(super) fn too_many_writes() -> Problem {
    Problem::new(
        problem::BUSY,
        "too many cache writes, and this one had no effect: try again",
    )
}

impl FastPath for CacheApiState {
    fn accepts(&self, request: &Request<RequestBody>) -> bool {
        matches!(*request.method(), Method::PUT | Method::DELETE)
            && self.write_limit.is_full()
            && self.is_authorized(request.headers())
            && self.existing_cache(request.uri().path()).is_some()
    }

    async fn call(&self, request: Request<RequestBody>, _: impl FnOnce(&mut Extensions) + Send) -> Response {
        if let Some(cache) = self.existing_cache(request.uri().path()) {
            count_refusal(&cache);
        }

        self.write_limit.pace_refusal().await;
        no_store(REFUSAL.clone().map(Body::from))
    }
}

impl CacheApiState {
    /// `None` for a namespace that has no kept handle or is percent-encoded, which the router handles.
    fn existing_cache(&self, path: &str) -> Option<JsonCache> {
        let name = path.strip_prefix("/v1/cache/")?.split('/').next()?;
        self.namespaces.lock().get(name).cloned()
    }
}
