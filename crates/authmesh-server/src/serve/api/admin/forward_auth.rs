//! Read-only reports about the forward-auth listener: the routes that it has loaded, and the followers that it serves.

use std::sync::Arc;
use std::time::Duration;

use axum::{Extension, Json};
use schemars::JsonSchema;
use serde::Serialize;

use crate::config::{Access, Route, WhenBlind, is_every_method};
use crate::serve::api::forward::ForwardState;
use crate::serve::observe::followers::ConnectedFollower;
use crate::serve::observe::services::ServiceSummary;

/// The routes that this node applies.
#[derive(Serialize, JsonSchema)]
#[schemars(inline)]
pub(super) struct RoutesResponse {
    /// The configured routes. The first one that matches a request applies.
    routes: Vec<LoadedRoute>,
    /// The rule for requests that match no route.
    fallback: LoadedRoute,
}

/// A route. The fields have the meaning of the settings of `[[routes]]`.
#[derive(Serialize, JsonSchema)]
struct LoadedRoute {
    host: Option<String>,
    path: String,
    /// Empty if the route matches all methods.
    methods: Vec<String>,
    /// Whether the route accepts requests without a token.
    public: bool,
    /// Includes the setting `scopes`.
    scopes_all: Vec<String>,
    /// The token needs one scope of each list: those of the settings `any_scope` and `scopes_any`, if they are set.
    scopes_any: Vec<Vec<String>>,
    roles_all: Vec<String>,
    roles_any: Vec<String>,
    claims: Vec<String>,
    audience: Vec<String>,
    sensitive: bool,
    /// How long the route keeps serving while the node is blind. 0 for `deny`, and null if there is no limit.
    serves_blind_seconds: Option<u64>,
    max_age_seconds: Option<u64>,
    share: Option<f64>,
    shadow: bool,
    resource: Option<String>,
}

impl From<Route> for LoadedRoute {
    fn from(route: Route) -> Self {
        let alternatives = [route.any_scope, route.scopes_any];
        Self {
            host: route.host,
            path: route.path,
            methods: if is_every_method(&route.methods) {
                Vec::new()
            } else {
                route.methods
            },
            public: route.access == Access::Public,
            scopes_all: [route.scopes, route.scopes_all].concat(),
            scopes_any: alternatives.into_iter().filter(|scopes| !scopes.is_empty()).collect(),
            roles_all: route.roles_all,
            roles_any: route.roles_any,
            claims: route.claims,
            audience: route.audience,
            sensitive: route.sensitive,
            serves_blind_seconds: match route.when_blind {
                WhenBlind::Deny => Some(0),
                WhenBlind::Serve(Duration::MAX) => None,
                WhenBlind::Serve(limit) => Some(limit.as_secs()),
            },
            max_age_seconds: route.max_age.map(|age| age.as_secs()),
            share: route.share,
            shadow: route.shadow,
            resource: route.resource,
        }
    }
}

pub(super) async fn routes(Extension(forward): Extension<Arc<ForwardState>>) -> Json<RoutesResponse> {
    let loaded = forward.settings.routes.load();
    Json(RoutesResponse {
        routes: loaded.configured.iter().cloned().map(LoadedRoute::from).collect(),
        fallback: loaded.fallback.clone().into(),
    })
}

/// The followers that are connected to this node.
#[derive(Serialize, JsonSchema)]
#[schemars(inline)]
pub(super) struct FollowersResponse {
    /// One entry for each open stream, ordered by name.
    followers: Vec<ConnectedFollower>,
    /// One entry for each name in `server.followers`, ordered by name.
    services: Vec<ServiceSummary>,
}

pub(super) async fn followers(Extension(forward): Extension<Arc<ForwardState>>) -> Json<FollowersResponse> {
    let followers = forward.endpoint_metrics.followers.list();
    let services = forward.endpoint_metrics.service_summaries();
    Json(FollowersResponse { followers, services })
}
