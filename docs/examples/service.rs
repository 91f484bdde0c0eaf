//! A service in production, as a member of a cluster. `docs/rust/production.md` explains it.
//!
//! Set the cluster's variables and those below. Then run `cargo run -p authmesh-examples --example service`.
//!
//! | variable | value |
//! | --- | --- |
//! | `ISSUER`, `AUDIENCE` | The `iss` and `aud` of the tokens. Required. |
//! | `PUBLIC_KEY_FILE` | A PEM file. Without it, the service finds the issuer's JWKS by discovery. |
//! | `SIGN_OUT_REQUEST`, `CLIENT_ID`, `CLIENT_SECRET` | The sign-out request to the provider, and its credentials. |
//! | `ALLOW_HTTP` | `1` allows a provider without TLS, for tests. |
//! | `LISTEN` | The default is `0.0.0.0:8080`. |

use std::net::TcpListener;
use std::sync::Arc;
use std::time::Duration;
use std::{env, io};

use actix_web::{App, HttpResponse, HttpServer, web};
use authmesh::actix::{Auth, Protection, RoutePolicy, Watch};
use authmesh::prelude::*;
use authmesh::{AuthMesh, Builder, Rules, SignOutError, oidc};
use opentelemetry::metrics::MeterProvider as _;
use opentelemetry_sdk::metrics::SdkMeterProvider;
use prometheus::{TextEncoder, default_registry, gather};
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio_stream::StreamExt as _;
use tokio_stream::wrappers::IntervalStream;

type Error = Box<dyn std::error::Error>;

/// How long open requests may take after a stop signal. Keep it below the grace period of Kubernetes or systemd.
const DRAIN_SECONDS: u64 = 20;

#[tokio::main]
pub async fn main() -> Result<(), Error> {
    tracing_subscriber::fmt().init();

    // Dropping `meters` stops the metrics, so it lives as long as the process.
    let exporter = opentelemetry_prometheus::exporter().with_registry(default_registry().clone());
    let meters = SdkMeterProvider::builder().with_reader(exporter.build()?).build();

    // Bind first, so that a busy port ends the process before it joins the cluster.
    let address = env::var("LISTEN").unwrap_or_else(|_| "0.0.0.0:8080".to_owned());
    let listener = TcpListener::bind(address)?;

    let builder = AuthMesh::builder().join_from_env()?.meter(meters.meter("authmesh"));
    let mesh = add_issuer(builder)?.start().await?;

    // Leave after an error too. Otherwise the other nodes treat this one as crashed, and sign-outs wait for it.
    let result = serve(&mesh, listener).await;
    mesh.leave().await;
    result
}

/// Tells the node whose tokens to accept, and how to sign users out at that provider.
fn add_issuer(builder: Builder) -> Result<Builder, Error> {
    let issuer = required_variable("ISSUER")?;
    let rules = Rules::for_audiences([required_variable("AUDIENCE")?]);

    let allow_http = env::var("ALLOW_HTTP").is_ok_and(|value| value == "1");
    let http = oidc::HttpClient::builder().danger_allow_http(allow_http).build()?;

    let mut builder = match env::var("PUBLIC_KEY_FILE") {
        Ok(path) => builder.public_key_file(&issuer, path, rules),
        Err(_) => builder.oidc_through(&http, &issuer, rules),
    };

    // Without this, a user who has signed out can still refresh their token at the provider.
    if let Ok(request) = env::var("SIGN_OUT_REQUEST") {
        let client_id = required_variable("CLIENT_ID")?;
        let client_secret = required_variable("CLIENT_SECRET")?;
        let credentials = oidc::ClientAuth::client_secret_basic(&client_id, &client_secret)?;

        let provider = oidc::SignOut::new(&http)
            .subject([request])?
            .discover_client_credentials(&issuer, credentials)?;
        builder = builder.sign_out(&issuer, Arc::new(provider));
    }

    Ok(builder)
}

fn required_variable(name: &str) -> Result<String, String> {
    env::var(name).map_err(|_| format!("{name} is not set"))
}

/// Serves requests until the process has to stop.
async fn serve(mesh: &AuthMesh, listener: TcpListener) -> Result<(), Error> {
    let admin_policy = RoutePolicy::authenticated()
        .roles_at_claim("/roles")
        .roles_any(["admin"]);
    let admins_only = Protection::new(mesh.guard().policy(admin_policy)?);
    let shared_mesh = web::Data::new(mesh.clone());

    // actix-web calls this closure once for each worker thread.
    let server = HttpServer::new(move || {
        let protected_routes = web::scope("")
            .wrap(shared_mesh.protect())
            .service(web::resource("/me").get(me))
            .service(web::resource("/logout").post(logout))
            .service(web::resource("/events").get(events))
            .service(web::resource("/admin").wrap(admins_only.clone()).get(admin));

        // The public routes come first, because the empty scope matches every path.
        App::new()
            .app_data(shared_mesh.clone())
            .service(web::resource("/ready").get(ready))
            .service(web::resource("/metrics").get(metrics))
            .service(protected_routes)
    });

    let sigterm = signal(SignalKind::terminate())?;
    server
        .shutdown_signal(wait_for_stop(mesh.clone(), sigterm))
        .shutdown_timeout(DRAIN_SECONDS)
        .listen(listener)?
        .run()
        .await?;
    Ok(())
}

async fn wait_for_stop(mesh: AuthMesh, mut sigterm: Signal) {
    tokio::select! {
        _ = sigterm.recv() => {}
        _ = tokio::signal::ctrl_c() => {}
        // A node that was removed from the cluster needs a restart.
        () = mesh.removed() => {}
    }

    // End the open streams, or the server would wait for them.
    mesh.begin_shutdown();
}

/// The claims that this service reads from a token.
#[derive(serde::Deserialize)]
struct Claims {
    email: String,
}

async fn me(auth: Auth<Claims>) -> String {
    auth.claims().email.clone()
}

async fn admin() -> &'static str {
    "ok"
}

/// Signs the caller out on all devices.
async fn logout(mesh: web::Data<AuthMesh>, auth: Auth) -> HttpResponse {
    let mut result = mesh.sign_out_user(&auth).await;

    // The first step has revoked the caller's token, so only this handler can retry. The client would get 401.
    if result.as_ref().is_err_and(SignOutError::is_retryable) {
        tokio::time::sleep(Duration::from_secs(1)).await;
        result = mesh.sign_out_user(&auth).await;
    }

    match result {
        Ok(_) => HttpResponse::NoContent().finish(),
        Err(error) => {
            tracing::error!(%error, "could not sign a user out");
            HttpResponse::ServiceUnavailable().body("Some devices may still have access. Sign in, and sign out again.")
        }
    }
}

/// Sends an event each second. The `watch` ends the stream when its token is revoked or expires.
async fn events(watch: Watch) -> HttpResponse {
    let ticks = IntervalStream::new(tokio::time::interval(Duration::from_secs(1)));
    let news = ticks.map(|_| io::Result::Ok(web::Bytes::from("data: news\n\n")));

    HttpResponse::Ok()
        .content_type("text/event-stream")
        .streaming(watch.stream(news))
}

/// The readiness probe. It fails until the node has loaded the revocations.
async fn ready(mesh: web::Data<AuthMesh>) -> HttpResponse {
    if mesh.is_ready() {
        HttpResponse::Ok().body("ok")
    } else {
        HttpResponse::ServiceUnavailable().finish()
    }
}

/// The metrics for Prometheus. Keep this route off the internet.
async fn metrics() -> HttpResponse {
    match TextEncoder.encode_to_string(&gather()) {
        Ok(text) => HttpResponse::Ok().content_type(prometheus::TEXT_FORMAT).body(text),
        Err(error) => HttpResponse::InternalServerError().body(error.to_string()),
    }
}
