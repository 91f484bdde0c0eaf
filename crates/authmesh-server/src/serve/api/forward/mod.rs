//! Forward auth: tells a proxy whether a request is allowed, and who sent it. The same listener also serves health
//! checks, metrics and the OAuth endpoints.

mod decision;
mod explain;
pub(crate) mod ext_authz;
mod process_metrics;
mod settings;

use std::sync::Arc;

use authmesh_core::AuthMesh;
use authmesh_tower::head::RequestHead;
use authmesh_tower::rejection::Rejection;
use axum::Router;
use axum::body::Body;
use axum::extract::{Request, State};
use axum::response::{IntoResponse, Response};
use axum::routing::{any, get, post};
use http::header::{CONTENT_TYPE, HOST};
use http::{Method, StatusCode};

use super::{oauth, tokens};
use crate::serve::api::oauth::OAuthState;
use crate::serve::base::replies::{no_store, respond};
use crate::serve::listener::body::RequestBody;
use crate::serve::listener::service::{FastPath, ListenerService};
use crate::serve::node::sign_out::SignOutService;
use crate::serve::observe::telemetry::endpoints::{EndpointLabel, EndpointMetrics};
use crate::serve::observe::telemetry::{requests, service_metrics};
use crate::serve::routing::{original, resources};
use crate::serve::{Limits, Metrics};

pub(crate) use explain::RequestLine;
pub(crate) use settings::ForwardSettings;

/// Gateways either describe the request in headers, or append the client's path to this path.
const VERIFY_PATH: &str = "/verify";

#[derive(Debug)]
pub(crate) struct ForwardState {
    mesh: AuthMesh,
    pub(crate) settings: ForwardSettings,
    /// The headers that Envoy must remove from allowed requests, such as look-alikes of the headers that carry the
    /// caller's identity. Already encoded as protobuf.
    pub(crate) encoded_removals: Vec<u8>,
    oauth: Arc<OAuthState>,
    metrics: Metrics,
    pub(crate) endpoint_metrics: Arc<EndpointMetrics>,
    pub(crate) limits: Limits,
}

/// Builds the listener's service.
pub(crate) fn service(
    sign_out: SignOutService,
    settings: ForwardSettings,
    metrics: Metrics,
    limits: Limits,
) -> ListenerService<ForwardState> {
    let mesh = sign_out.mesh.clone();
    let tokens = sign_out.tokens.clone();
    let node_name = mesh.stats().node;
    let endpoint_metrics = EndpointMetrics::new(&metrics.meter(), &node_name);

    let clients = settings.clients.subscribe();
    let oauth = OAuthState::new(sign_out, clients, Arc::clone(&endpoint_metrics), limits);
    let jwks_router = tokens.map(tokens::public_router);
    let encoded_removals = ext_authz::encode_removals(&settings.empty_identity_headers());
    let app = Arc::new(ForwardState {
        mesh,
        settings,
        encoded_removals,
        oauth: Arc::clone(&oauth),
        metrics,
        endpoint_metrics,
        limits,
    });

    service_metrics::export(&app.endpoint_metrics, &app.metrics.meter());
    process_metrics::export(&node_name, &app.metrics.meter());

    let router = Router::new()
        .route(VERIFY_PATH, any(verify_routed))
        .route("/verify/", any(verify_routed))
        .route("/verify/{*path}", any(verify_routed))
        .route(ext_authz::PATH, post(ext_authz::check_routed))
        .route(resources::PATH, get(resource).options(preflight))
        .route(
            &format!("{}/{{*path}}", resources::PATH),
            get(resource).options(preflight),
        )
        .route("/livez", get(|| async { "ok\n" }))
        .route("/readyz", get(ready))
        .route("/metrics", get(metrics_text))
        .fallback(|| async { respond(Rejection::not_found().into_response()) })
        .with_state(Arc::clone(&app))
        .merge(oauth::router(oauth))
        .merge(jwks_router.unwrap_or_default());
    ListenerService::with_fast_path(router, app)
}

/// The endpoints that verify tokens (`ext_authz` is Envoy's, over gRPC) bypass the router, for speed.
impl FastPath for ForwardState {
    fn accepts(&self, request: &http::Request<RequestBody>) -> bool {
        let path = request.uri().path();
        path == VERIFY_PATH
            || (path == ext_authz::PATH || path == oauth::VERIFY_PATH) && request.method() == Method::POST
    }

    async fn call(
        &self,
        mut request: http::Request<RequestBody>,
        add_extensions: impl FnOnce(&mut http::Extensions) + Send,
    ) -> Response {
        match request.uri().path() {
            VERIFY_PATH => verify(self, request).await,
            oauth::VERIFY_PATH => {
                add_extensions(request.extensions_mut());
                // Boxed, so that the future stays small for the other endpoints.
                Box::pin(self.oauth.verify_for_follower(request.map(Body::new))).await
            }
            _ => ext_authz::check(self, request.map(Body::new)).await,
        }
    }

    fn reject(path: &str, rejection: Rejection) -> Response {
        match path {
            ext_authz::PATH => ext_authz::reject(rejection),
            _ => respond(rejection.into_response()),
        }
    }
}

/// Ready once the node can take traffic. Liveness does not depend on Redis or issuers.
async fn ready(State(app): State<Arc<ForwardState>>) -> (StatusCode, String) {
    if app.mesh.is_ready() {
        return (StatusCode::OK, "ready\n".to_owned());
    }
    let health = app.mesh.health();
    let missing_nodes = health.gossip.as_ref().map_or(&[][..], |gossip| &gossip.waits_for);
    let cause = match health.current_error() {
        Some(error) => format!(": {error}"),
        None if missing_nodes.is_empty() => String::new(),
        None => format!(
            ": this node is waiting for {}. Check /readyz on those nodes",
            missing_nodes.join(", ")
        ),
    };
    let text = format!("the node has not joined its cluster, or the revocations are not loaded yet{cause}\n");
    (StatusCode::SERVICE_UNAVAILABLE, text)
}

async fn metrics_text(State(app): State<Arc<ForwardState>>) -> Response {
    match app.metrics.text() {
        Ok(text) => ([(CONTENT_TYPE, "text/plain; version=0.0.4; charset=utf-8")], text).into_response(),
        Err(error) => {
            tracing::error!(target: "authmesh::serve::forward", %error, "could not collect the metrics");
            StatusCode::INTERNAL_SERVER_ERROR.into_response()
        }
    }
}

/// Serves protected resource metadata (RFC 9728). The proxy forwards these requests without authorizing them.
async fn resource(State(app): State<Arc<ForwardState>>, request: Request) -> Response {
    let headers = request.headers();
    let host = headers.get("x-forwarded-host").or_else(|| headers.get(HOST));
    let authority = request.uri().authority().map(|authority| authority.as_str());
    let host = host.and_then(|host| host.to_str().ok()).or(authority);
    let routes = app.settings.routes.load();
    let resources = &routes.resources;
    let path = request.uri().path();
    // Many proxies replace the client's host with the address of authmesh, so also look up the path alone.
    let metadata = resources.lookup(path, host).or_else(|| resources.lookup(path, None));
    respond(metadata.unwrap_or_else(|| Rejection::not_found().into_response()))
}

async fn preflight() -> Response {
    respond(resources::preflight())
}

/// [`verify`] as a handler of the router, for requests that do not take the fast path.
async fn verify_routed(State(app): State<Arc<ForwardState>>, request: Request) -> Response {
    verify(&app, request).await
}

/// Responds to a proxy. The body is never read.
pub(crate) async fn verify<B>(app: &ForwardState, request: http::Request<B>) -> Response {
    let (mut parts, _) = request.into_parts();
    let path_check = match parts.uri.path() {
        VERIFY_PATH => Ok(()),
        // The gateway has appended the client's path to `VERIFY_PATH`.
        _ => original::add_forwarded_headers(&mut parts, VERIFY_PATH).map_err(|error| Rejection::bad_request(error.0)),
    };
    let (decision, span) = app.authorize(path_check, &RequestHead::from(&parts), VERIFY_PATH).await;
    let response = no_store(match decision {
        Ok(headers) => headers.into_response(),
        Err(rejection) => respond(rejection.into_response()),
    });
    requests::record_status(&span, response.status());
    app.endpoint_metrics.count(EndpointLabel::Verify, response.status());
    response
}
