//! Extractors that take their layer from the router's state.

use axum_core::extract::{FromRef, FromRequestParts};
use axum_core::response::{IntoResponse, Response};
use http::request::Parts;

use super::AuthRejection;
use crate::head::RequestHead;
use crate::layer::AuthLayer;
use crate::scope::RequestScope;

/// Applies the layer in the router's state, then runs the extractor `E`, so that the handler cannot be unprotected.
///
/// The state must be an [`AuthLayer`], or provide one with `FromRef`. If another layer has already admitted the
/// request, the layer in the state is used only if its policy has requirements, such as a scope. That layer cannot
/// change the response, so [`explain`](AuthLayer::explain) adds no headers.
///
/// ```no_run
/// # use authmesh_core as authmesh;
/// use authmesh_tower::axum::{Auth, Guarded};
/// use authmesh_tower::{AuthLayer, Protect as _};
/// use axum::Router;
/// use axum::routing::get;
///
/// async fn list(Guarded(auth): Guarded<Auth>) -> String {
///     auth.subject().unwrap_or("unknown").to_owned()
/// }
///
/// # fn doc(mesh: authmesh::AuthMesh) {
/// let app: Router = Router::new().route("/orders", get(list)).with_state(mesh.layer());
/// # let _ = app; }
/// ```
///
/// ```compile_fail
/// # use authmesh_tower::axum::{Auth, Guarded};
/// # use axum::Router;
/// # use axum::routing::get;
/// # async fn list(Guarded(auth): Guarded<Auth>) -> String {
/// #     auth.subject().unwrap_or("unknown").to_owned()
/// # }
/// let app: Router = Router::new().route("/orders", get(list)).with_state(());
/// ```
#[derive(Debug)]
pub struct Guarded<E>(pub E);

/// The rejection of a [`Guarded`] extractor.
#[derive(Debug)]
pub enum GuardedRejection<R> {
    /// The layer in the state rejected the request.
    Layer(AuthRejection),
    /// The extractor rejected the request.
    Extractor(R),
}

impl<R: IntoResponse> IntoResponse for GuardedRejection<R> {
    fn into_response(self) -> Response {
        match self {
            Self::Layer(rejection) => rejection.into_response(),
            Self::Extractor(rejection) => rejection.into_response(),
        }
    }
}

impl<S, E> FromRequestParts<S> for Guarded<E>
where
    S: Send + Sync,
    E: FromRequestParts<S>,
    AuthLayer: FromRef<S>,
{
    type Rejection = GuardedRejection<E::Rejection>;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, Self::Rejection> {
        let head = RequestHead::from(&*parts);
        let layer = AuthLayer::from_ref(state);

        // A layer that has admitted the request has left a `RequestScope` in its extensions.
        if RequestScope::of(&head).is_none() || layer.guard().requirements().is_restrictive() {
            // The guard decides about requests. `try_admit` uses only the L1 cache, and `admit` handles a miss.
            let decision = match layer.guard().try_admit(&head) {
                Some(decision) => decision,
                None => layer.guard().admit(&head).await,
            };
            match decision {
                Ok(admission) => {
                    layer.guard().redact_tokens(&mut parts.headers); // Keeps tokens out of the headers' `Debug` output.
                    parts.extensions.insert(admission.scope);
                }
                Err(rejection) => {
                    let rejection = AuthRejection::with_guard(layer.guard(), rejection, parts);
                    return Err(GuardedRejection::Layer(rejection));
                }
            }
        }

        E::from_request_parts(parts, state)
            .await
            .map(Self)
            .map_err(GuardedRejection::Extractor)
    }
}
