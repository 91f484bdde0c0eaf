//! CORS and a timeout outside of the layer, in one `ServiceBuilder`.

use std::time::Duration;

use authmesh::axum::Auth;
use authmesh::prelude::*;
use authmesh::testkit::TestMesh;
use axum::Router;
use axum::body::Body;
use axum::http::{Request, StatusCode};
use axum::routing::get;
use tower::{ServiceBuilder, ServiceExt as _};

async fn slow(_: Auth) {
    tokio::time::sleep(Duration::from_secs(60)).await;
}

macro_rules! answers_preflights {
    ($name:ident, $tower_http:ident) => {
        #[tokio::test(start_paused = true)]
        async fn $name() {
            let mesh = TestMesh::of(1).await;
            let layers = ServiceBuilder::new()
                .layer($tower_http::cors::CorsLayer::permissive())
                .layer($tower_http::timeout::TimeoutLayer::with_status_code(
                    StatusCode::GATEWAY_TIMEOUT,
                    Duration::from_secs(10),
                ))
                .layer(mesh[0].layer());
            let app = Router::new().route("/", get(slow)).layer(layers);
            let preflight = Request::options("/")
                .header("origin", "https://shop.example.com")
                .header("access-control-request-method", "GET")
                .header("access-control-request-headers", "authorization")
                .body(Body::empty());
            let answer = app.clone().oneshot(preflight.unwrap()).await.unwrap();
            assert_eq!(answer.status(), 200);
            assert_eq!(answer.headers()["access-control-allow-origin"], "*");

            let refused = crate::get(&app, "/", "").await;
            assert_eq!(refused.status(), 401);
            // Without it, the browser hides the status from the page.
            assert_eq!(refused.headers()["access-control-allow-origin"], "*");
            let late = crate::get(&app, "/", &mesh.issuer().token("alice")).await;
            assert_eq!(late.status(), 504);
        }
    };
}

answers_preflights!(with_tower_http_06, tower_http);
#[cfg(feature = "other-libraries")]
answers_preflights!(with_tower_http_07, tower_http_07);
