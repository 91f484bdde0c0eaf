//! `POST /follow/report`: receives the counters of a worker.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use authmesh_core::clock::SystemClock;
use authmesh_core::ports::Clock as _;
use axum::Json;
use axum::extract::{Request, State};
use axum::response::{IntoResponse as _, Response};
use serde_json::json;
use tokio::time::{Instant, timeout};

use super::{bad_request, unknown_audience};
use crate::serve::api::oauth::OAuthState;
use crate::serve::base::problems::FOLLOWER_REFUSED;
use crate::serve::base::task;
use crate::serve::observe::services::Report;

pub(crate) const PATH: &str = "/follow/report";
const SWEEP_PERIOD: Duration = Duration::from_secs(60);

pub(in crate::serve::api::oauth) async fn handle(State(app): State<Arc<OAuthState>>, request: Request) -> Response {
    let follower = app.clients.borrow().authenticate_follower(request.headers());
    let follower = match follower {
        Ok(follower) => follower,
        Err(error) => return error.to_response(&app.mesh, PATH, request.extensions().get()),
    };
    let report = match app.read_json::<Report>(request).await {
        Ok(report) => report,
        Err(response) => return response,
    };
    if let Err(description) = report.validate() {
        return bad_request(description);
    }
    let problem = follower.rules.is_none().then(|| unknown_audience(&follower.name));
    // An unready worker gets no requests, so it makes no calls that the node could refuse.
    if problem.is_some() && report.has_setup_error() {
        app.mesh
            .set_problem(FOLLOWER_REFUSED, Some(&follower.name), problem.as_deref());
    }
    let services = &app.endpoint_metrics.services;
    let increase = services.record(&follower.name, report, Instant::now(), SystemClock.exactly().wall);
    app.mesh.count_follower_checks(increase.hits, increase.misses);
    Json(problem.map_or_else(|| json!({}), |problem| json!({ "problem": problem }))).into_response()
}

/// Keeps the sums and the problems of services in line with `server.followers`, for as long as `app` exists.
pub(in crate::serve::api::oauth) fn track_configured_followers(app: &Arc<OAuthState>) {
    let mut without_audience = BTreeSet::<String>::new();
    let mut changes = app.clients.clone();
    sync_followers(app, &mut without_audience);

    let app = Arc::downgrade(app);
    task::spawn(async move {
        while !matches!(timeout(SWEEP_PERIOD, changes.changed()).await, Ok(Err(_))) {
            let Some(app) = app.upgrade() else { return };
            sync_followers(&app, &mut without_audience);
        }
    });
}

/// `without_audience` has the followers that had no known audience at the previous call.
fn sync_followers(app: &OAuthState, without_audience: &mut BTreeSet<String>) {
    let clients = Arc::clone(&app.clients.borrow());
    let names = clients.followers().map(|follower| follower.name.as_str()).collect();
    app.endpoint_metrics.services.retain(&names, Instant::now());

    let refused = clients
        .followers()
        .filter(|follower| follower.rules.is_none())
        .map(|follower| follower.name.clone())
        .collect();
    for name in without_audience.difference(&refused) {
        app.mesh.set_problem(FOLLOWER_REFUSED, Some(name), None);
    }
    *without_audience = refused;
}
