//! The public routes: a service behind the SDK's layer, and forward auth for it.

use std::error::Error;

use authmesh_core::AuthMesh;
use authmesh_tower::{Protect as _, RoutePolicy};
use axum::Router;
use axum::extract::{Request, State};
use axum::http::{Method, StatusCode, Uri};
use axum::response::{IntoResponse as _, Response};
use axum::routing::{MethodFilter, any, get, on};
use tower::ServiceExt as _;

use crate::settings::Settings;

/// All routes on the forward-auth address.
pub(crate) fn router(mesh: &AuthMesh, settings: &Settings) -> Result<Router, Box<dyn Error>> {
    let probe_mesh = mesh.clone();
    Ok(Router::new()
        .route("/verify", any(verify))
        .route("/livez", get(|| async { "ok\n" }))
        .route("/readyz", get(|| async move { readiness(&probe_mesh) }))
        .with_state(protected_service(mesh, settings)?))
}

/// The routes of the configuration, behind the SDK's layer. Only the status of their empty responses matters.
fn protected_service(mesh: &AuthMesh, settings: &Settings) -> Result<Router, Box<dyn Error>> {
    let layer = mesh.layer().explain(settings.server.explain);
    let empty_handler = || any(|| async {});
    let mut service = Router::new().fallback_service(empty_handler().layer(layer.clone()));
    for route in &settings.routes {
        let mut policy = RoutePolicy::authenticated();
        if !route.scopes.is_empty() {
            policy = policy.scopes_all(&route.scopes);
        }
        if route.sensitive {
            policy = policy.sensitive();
        }
        let route_layer = layer.clone().policy(policy)?;
        let methods = route
            .methods
            .iter()
            .map(|method| Ok(Method::from_bytes(method.as_bytes())?.try_into()?));
        let methods: Vec<MethodFilter> = methods.collect::<Result<_, Box<dyn Error>>>()?;
        let handler = match methods.into_iter().reduce(MethodFilter::or) {
            Some(methods) => on(methods, || async {})
                .layer(route_layer)
                .fallback_service(empty_handler().layer(layer.clone())),
            None => empty_handler().layer(route_layer),
        };
        service = service.route(&route.path, handler);
    }
    Ok(service)
}

/// Passes the request that `X-Forwarded-Uri` names to the service.
async fn verify(State(service): State<Router>, mut request: Request) -> Response {
    let header = request.headers().get("x-forwarded-uri");
    let Some(uri) = header.and_then(|uri| Uri::try_from(uri.as_bytes()).ok()) else {
        return StatusCode::BAD_REQUEST.into_response();
    };
    *request.uri_mut() = uri;
    let Ok(response) = service.oneshot(request).await;
    response
}

fn readiness(mesh: &AuthMesh) -> StatusCode {
    if mesh.is_ready() {
        StatusCode::OK
    } else {
        StatusCode::SERVICE_UNAVAILABLE
    }
}
