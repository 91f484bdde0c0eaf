//! Extractors for axum 0.8.
//!
//! ```no_run
//! # use authmesh_core as authmesh;
//! use authmesh_tower::Protect as _;
//! use authmesh_tower::axum::{Auth, Fresh, RequireScope};
//! use axum::Router;
//! use axum::routing::{get, post};
//! use serde::Deserialize;
//!
//! #[derive(Deserialize)]
//! struct Claims {
//!     tenant: String,
//! }
//!
//! authmesh_tower::scope!(struct Refund = "orders:refund");
//!
//! async fn list(auth: Auth<Claims>) -> String {
//!     format!("{} of {}", auth.subject().unwrap_or("unknown"), auth.claims().tenant)
//! }
//!
//! // Verifies the token again for this request, and rejects it if the node may be missing revocations.
//! async fn refund(_: RequireScope<Refund>, _: Fresh) -> &'static str {
//!     "refunded"
//! }
//!
//! # fn doc(mesh: authmesh::AuthMesh) {
//! let app: Router = Router::new()
//!     .route("/orders", get(list))
//!     .route("/orders/{id}/refund", post(refund))
//!     .layer(mesh.layer());
//! # let _ = app; }
//! ```
//!
//! | extractor | requires |
//! | --- | --- |
//! | [`Auth<C>`] | a valid token, with claims that can be read into `C` |
//! | [`OptionalAuth<C>`], `Option<Auth<C>>` | a valid token or none |
//! | [`RequireScope<S, C>`] | a valid token with the scopes of `S` |
//! | [`Fresh<C>`] | a token that was verified for this request, and a coherent node |
//! | [`FreshWithin<SECS, C>`] | a token that was verified at most `SECS` seconds ago, and a coherent node |
//! | [`Watch`] | a valid token, for as long as a stream or a socket is open |
//! | [`Guarded<E>`] | what `E` requires, behind the layer in the router's state |
//!
//! Without `C`, no claims are parsed. All extractors of a request share one verification, and parse the claims once per
//! type.
//!
//! # Routes without a layer
//!
//! Without a layer, an extractor rejects every request with 500 (`not-protected`) and logs an error. In axum, a layer
//! covers only the routes that were added before `.layer(..)`. To find unprotected routes at compile time, use
//! [`Guarded`]: it takes the layer from the router's state, and does not compile if the state has none.

mod auth;
mod guarded;
mod scopes;

use axum_core::body::Body;
use axum_core::response::{IntoResponse, Response};
use bytes::Bytes;
use http::request::Parts;

pub use self::auth::{Auth, Fresh, FreshWithin, OptionalAuth};
pub use self::guarded::{Guarded, GuardedRejection};
pub use self::scopes::RequireScope;
pub use crate::claims::NoClaims;
use crate::guard::Guard;
use crate::head::RequestHead;
use crate::rejection::Rejection;
use crate::respond::{self, Standard};
use crate::scope::RequestScope;
pub use crate::watch::Watch;

/// The rejection of an extractor. It includes the response, as built by the layer's
/// [`MapRejection`](crate::respond::MapRejection).
#[derive(Debug, thiserror::Error)]
#[error("{rejection}")]
pub struct AuthRejection {
    rejection: Box<Rejection>,
    response: Box<http::Response<Bytes>>,
}

impl AuthRejection {
    fn new(rejection: Rejection, parts: &Parts) -> Self {
        let head = RequestHead::from(parts);
        // The `RequestScope` lists the guards, one for each layer that has admitted the request. The innermost guard's
        // `MapRejection` builds the response.
        let response = match RequestScope::of(&head).and_then(RequestScope::innermost_guard) {
            Some(guard) => guard.respond(&rejection, &head),
            None => respond::respond(&Standard, &rejection, &head),
        };
        Self {
            rejection: Box::new(rejection),
            response: Box::new(response),
        }
    }

    fn with_guard(guard: &Guard, rejection: Rejection, parts: &Parts) -> Self {
        Self {
            response: Box::new(guard.respond(&rejection, &RequestHead::from(parts))),
            rejection: Box::new(rejection),
        }
    }

    /// The underlying rejection.
    #[must_use]
    pub fn rejection(&self) -> &Rejection {
        &self.rejection
    }
}

impl IntoResponse for AuthRejection {
    fn into_response(self) -> Response {
        (*self.response).map(Body::from)
    }
}
