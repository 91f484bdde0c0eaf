//! The service in axum.

use authmesh::AuthMesh;
use authmesh::axum::{Auth, OptionalAuth, Watch};
use authmesh::prelude::*;
use axum::body::Body;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::http::header::CONTENT_TYPE;
use axum::response::IntoResponse;
use axum::routing::{get, post};
use axum::{Json, Router};
use serde_json::{Value, json};
use tokio::net::TcpListener;

use crate::{Error, routes};

fn respond(reply: routes::Reply) -> impl IntoResponse {
    reply.map(Json).map_err(|error| (StatusCode::BAD_GATEWAY, Json(error)))
}

async fn optional(auth: OptionalAuth) -> Json<Value> {
    Json(json!({ "sub": auth.as_ref().and_then(|auth| auth.subject()) }))
}

async fn stream(watch: Watch) -> Body {
    Body::from_stream(routes::open_until(watch.ended()))
}

async fn events(watch: Watch) -> impl IntoResponse {
    let body = Body::from_stream(watch.stream(routes::events()));
    ([(CONTENT_TYPE, "text/event-stream")], body)
}

async fn revoke(mesh: State<AuthMesh>, target: Json<Value>) -> impl IntoResponse {
    respond(routes::revoke(&mesh, &target).await)
}

async fn sign_out(mesh: State<AuthMesh>, kind: Path<String>, auth: Auth) -> impl IntoResponse {
    respond(routes::sign_out(&mesh, &kind, &auth).await)
}

pub(crate) async fn serve(mesh: AuthMesh, address: &str) -> Result<(), Error> {
    let mut app = Router::new()
        .route("/stream", get(stream))
        .route("/events", get(events))
        .route("/sign-out/{kind}", post(sign_out))
        .layer(mesh.layer())
        .route("/optional", get(optional).layer(mesh.layer().optional()?))
        .route("/sign-out", post(revoke))
        .route(
            "/status",
            get(async |mesh: State<AuthMesh>| Json(routes::status(&mesh))),
        );
    for (path, policy) in routes::policies() {
        let claims = get(async |auth: Auth| Json(routes::claims(&auth)));
        app = app.route(path, claims.layer(mesh.layer().policy(policy)?));
    }
    Ok(axum::serve(TcpListener::bind(address).await?, app.with_state(mesh)).await?)
}
