//! A service in production, as a member of a cluster. `docs/rust/production.md` explains it, and lists its variables.

use std::{env::var, io, net::TcpListener, sync::Arc, time::Duration};

use actix_web::{App, HttpResponse, HttpServer, Responder, error::ErrorServiceUnavailable, web};
use authmesh::actix::{Auth, Protection, RoutePolicy, Watch};
use authmesh::{AuthMesh, Rules, oidc, prelude::*};
use opentelemetry::metrics::MeterProvider as _;
use opentelemetry_sdk::metrics::SdkMeterProvider;
use prometheus::{TextEncoder, default_registry, gather};
use tokio::signal::unix::{SignalKind, signal};
use tokio_stream::{StreamExt as _, wrappers::IntervalStream};

#[derive(serde::Deserialize)]
struct Claims {
    email: String,
}

async fn logout(mesh: web::Data<AuthMesh>, auth: Auth) -> impl Responder {
    let response = mesh.sign_out_user(&auth).await.map(|_| HttpResponse::NoContent());
    response.map_err(|_| ErrorServiceUnavailable("try again"))
}

async fn events(watch: Watch) -> HttpResponse {
    let ticks = IntervalStream::new(tokio::time::interval(Duration::from_secs(1)));
    let news = watch.stream(ticks.map(|_| io::Result::Ok(web::Bytes::from("data: news\n\n"))));
    HttpResponse::Ok().content_type("text/event-stream").streaming(news)
}

async fn ready(mesh: web::Data<AuthMesh>) -> impl Responder {
    mesh.is_ready().then_some("ok").ok_or(ErrorServiceUnavailable(""))
}

#[tokio::main]
pub async fn main() -> Result<(), Box<dyn std::error::Error>> {
    tracing_subscriber::fmt().init();
    let required = |name| var(name).map_err(|_| format!("{name} is not set"));
    let exporter = opentelemetry_prometheus::exporter().with_registry(default_registry().clone());
    let meters = SdkMeterProvider::builder().with_reader(exporter.build()?).build();

    let allow_http = var("ALLOW_HTTP").is_ok_and(|value| value == "1");
    let http = oidc::HttpClient::builder().danger_allow_http(allow_http).build()?;
    let (issuer, rules) = (required("ISSUER")?, Rules::for_audiences([required("AUDIENCE")?]));
    let builder = AuthMesh::builder().join_from_env()?.meter(meters.meter("authmesh"));
    let mut builder = match var("PUBLIC_KEY_FILE") {
        Ok(path) => builder.public_key_file(&issuer, path, rules),
        Err(_) => builder.oidc_through(&http, &issuer, rules),
    };
    if let Ok(request) = var("SIGN_OUT_REQUEST") {
        let client = oidc::ClientAuth::client_secret_basic(&required("CLIENT_ID")?, &required("CLIENT_SECRET")?)?;
        let api = oidc::SignOut::new(&http).subject([request])?;
        builder = builder.sign_out(&issuer, Arc::new(api.discover_client_credentials(&issuer, client)?));
    }
    let listener = TcpListener::bind(var("LISTEN").unwrap_or("0.0.0.0:8080".into()))?;
    let mesh = web::Data::new(builder.start().await?);

    let roles = RoutePolicy::authenticated().roles_at_claim("/roles");
    let admins = Protection::new(mesh.guard().policy(roles.roles_any(["admin"]))?);
    let state = mesh.clone();
    let server = HttpServer::new(move || {
        let protected = web::scope("")
            .service(web::resource("/me").get(async |auth: Auth<Claims>| auth.claims().email.clone()))
            .service(web::resource("/logout").post(logout))
            .service(web::resource("/events").get(events))
            .service(web::resource("/admin").wrap(admins.clone()).get(async || "ok"));
        App::new()
            .app_data(state.clone())
            .service(web::resource("/ready").get(ready))
            .service(web::resource("/metrics").get(async || TextEncoder.encode_to_string(&gather()).ok()))
            .service(protected.wrap(state.protect()))
    });

    let (mut terminated, stopping) = (signal(SignalKind::terminate())?, mesh.clone());
    let server = server.shutdown_timeout(20).shutdown_signal(async move {
        tokio::select! { _ = terminated.recv() => {}, _ = tokio::signal::ctrl_c() => {}, () = stopping.removed() => {} }
        stopping.begin_shutdown();
    });
    server.listen(listener)?.run().await?;
    mesh.leave().await;
    Ok(())
}
