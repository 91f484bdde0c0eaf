//! authmesh for actix-web 4: a middleware that admits only requests with a valid token, and extractors.
//!
//! ```no_run
//! # use authmesh_core as authmesh;
//! use actix_web::{App, HttpServer, Responder, web};
//! use authmesh_actix::{Auth, Fresh, Protect as _};
//! use serde::Deserialize;
//!
//! #[derive(Deserialize)]
//! struct Claims {
//!     tenant: String,
//! }
//!
//! async fn list(auth: Auth<Claims>) -> impl Responder {
//!     format!("{} of {}", auth.subject().unwrap_or("unknown"), auth.claims().tenant)
//! }
//!
//! // Verifies the token again for this request, and rejects it if the node may be missing revocations.
//! async fn refund(_: Fresh) -> impl Responder {
//!     "refunded"
//! }
//!
//! # async fn doc(mesh: authmesh::AuthMesh) -> std::io::Result<()> {
//! HttpServer::new(move || {
//!     App::new()
//!         .wrap(mesh.protect())
//!         .route("/orders", web::get().to(list))
//!         .route("/orders/{id}/refund", web::post().to(refund))
//! })
//! .bind(("127.0.0.1", 8080))?
//! .run()
//! .await
//! # }
//! ```
//!
//! | type | purpose |
//! | --- | --- |
//! | [`Protection`] | the middleware, for an app, a scope or a resource; a request must meet the policies of all of them |
//! | [`Auth`], [`OptionalAuth`], [`Fresh`], [`FreshWithin`], [`RequireScope`] | extractors |
//! | [`Watch`] | an extractor that ends a stream or a socket when its token becomes invalid |
//! | [`AuthError`] | the rejection of an extractor |
//!
//! As for axum and tonic, [`authmesh_tower`] makes the decisions and builds the responses: [`Guard`], [`RoutePolicy`],
//! [`MapRejection`].
//!
//! # Routes without a middleware
//!
//! Without a [`Protection`], an extractor rejects every request with 500 (`not-protected`) and logs an error. In
//! actix-web, the middleware that is registered last runs first, but the order of several [`Protection`]s does not
//! matter.
#![forbid(unsafe_code)]
#![deny(missing_docs)]

mod extract;
mod head;
mod protection;
mod respond;

use authmesh_core::{AuthMesh, Verifier};
pub use authmesh_tower::watch::{StreamError, WatchedStream};
pub use authmesh_tower::{
    CertificateThumbprint, Guard, MapRejection, NoClaims, PolicyError, Rejection, RequestHead, RequestScope,
    RoutePolicy, TokenSource, scope,
};

pub use extract::{Auth, AuthError, Fresh, FreshWithin, OptionalAuth, RequireScope, Watch};
pub use protection::{Protection, ProtectionService};

/// Creates the middleware: `mesh.protect()`.
pub trait Protect {
    /// A guard, which decides about each request, for further configuration:
    /// `Protection::new(mesh.guard().policy(policy)?)`.
    fn guard(&self) -> Guard;

    /// A middleware that admits only requests with a valid token in the `Authorization` header.
    fn protect(&self) -> Protection {
        Protection::new(self.guard())
    }
}

impl Protect for AuthMesh {
    fn guard(&self) -> Guard {
        Guard::new(self.verifier())
    }
}

impl Protect for Verifier {
    fn guard(&self) -> Guard {
        Guard::new(self.clone())
    }
}
