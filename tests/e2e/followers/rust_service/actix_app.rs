//! The service in actix-web.

use actix_web::web::{Data, Json, Path, resource};
use actix_web::{App, HttpResponse, HttpServer};
use authmesh::AuthMesh;
use authmesh::actix::{Auth, OptionalAuth, Protection, Watch};
use authmesh::prelude::*;
use serde_json::{Value, json};

use crate::{Error, routes};

fn respond(reply: routes::Reply) -> HttpResponse {
    match reply {
        Ok(body) => HttpResponse::Ok().json(body),
        Err(body) => HttpResponse::BadGateway().json(body),
    }
}

async fn optional(auth: OptionalAuth) -> Json<Value> {
    Json(json!({ "sub": auth.as_ref().and_then(|auth| auth.subject()) }))
}

async fn stream(watch: Watch) -> HttpResponse {
    HttpResponse::Ok().streaming(routes::open_until(watch.ended()))
}

async fn events(watch: Watch) -> HttpResponse {
    let body = watch.stream(routes::events());
    HttpResponse::Ok().content_type("text/event-stream").streaming(body)
}

async fn revoke(mesh: Data<AuthMesh>, target: Json<Value>) -> HttpResponse {
    respond(routes::revoke(&mesh, &target).await)
}

async fn sign_out(mesh: Data<AuthMesh>, kind: Path<String>, auth: Auth) -> HttpResponse {
    respond(routes::sign_out(&mesh, &kind, &auth).await)
}

pub(crate) async fn serve(mesh: AuthMesh, address: &str) -> Result<(), Error> {
    let optional_token = Protection::new(mesh.guard().optional()?);
    let mut protections = Vec::new();
    for (path, policy) in routes::policies() {
        protections.push((path, Protection::new(mesh.guard().policy(policy)?)));
    }
    let server = HttpServer::new(move || {
        let mut app = App::new()
            .app_data(Data::new(mesh.clone()))
            .service(resource("/stream").wrap(mesh.protect()).get(stream))
            .service(resource("/events").wrap(mesh.protect()).get(events))
            .service(resource("/sign-out/{kind}").wrap(mesh.protect()).post(sign_out))
            .service(resource("/optional").wrap(optional_token.clone()).get(optional))
            .service(resource("/sign-out").post(revoke))
            .service(resource("/status").get(async |mesh: Data<AuthMesh>| Json(routes::status(&mesh))));
        for (path, protection) in protections.clone() {
            let claims = async |auth: Auth| Json(routes::claims(&auth));
            app = app.service(resource(path).wrap(protection).get(claims));
        }
        app
    });
    Ok(server.workers(1).bind(address)?.run().await?)
}
