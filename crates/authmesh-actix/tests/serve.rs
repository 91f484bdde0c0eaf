//! The middleware and the extractors in a real actix-web server on loopback.

#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

use std::net::SocketAddr;

use actix_web::dev::{ServerHandle, ServiceFactory, ServiceRequest, ServiceResponse};
use actix_web::{App, Error, FromRequest as _, HttpServer, web};
use authmesh_actix::{
    Auth, CertificateThumbprint, Fresh, Guard, NoClaims, OptionalAuth, Protect as _, Protection, Rejection,
    RequestHead, RequireScope, RoutePolicy, TokenSource,
};
use authmesh_core::{AuthMesh, Subject};
use authmesh_test_support::guesses::{self, Reply};
use authmesh_testkit::{TestIssuer, eventually, forge, with_deadline};
use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use serde_json::json;
use tokio::io::AsyncReadExt as _;

authmesh_actix::scope!(struct Write = "orders:write");

async fn node() -> (AuthMesh, TestIssuer) {
    let issuer = TestIssuer::new();
    let mesh = issuer.add_to(AuthMesh::builder()).start().await.unwrap();
    (mesh, issuer)
}

/// A server that stops when dropped.
struct Server(SocketAddr, ServerHandle);

impl Drop for Server {
    fn drop(&mut self) {
        // Does not wait for the end.
        let stopping = self.1.stop(false);
        tokio::spawn(stopping);
    }
}

impl Server {
    fn start<F, T, B>(app: F) -> Self
    where
        F: Fn() -> App<T> + Send + Clone + 'static,
        T: ServiceFactory<ServiceRequest, Config = (), Response = ServiceResponse<B>, Error = Error, InitError = ()>
            + 'static,
        B: actix_web::body::MessageBody + 'static,
    {
        let (sender, bound) = std::sync::mpsc::channel();
        std::thread::spawn(move || {
            actix_web::rt::System::new().block_on(async move {
                let server = HttpServer::new(app).workers(2).disable_signals();
                let server = server.bind(("127.0.0.1", 0)).unwrap();
                let address = server.addrs()[0];
                let running = server.run();
                sender.send((address, running.handle())).unwrap();
                running.await.unwrap();
            });
        });
        let (address, handle) = bound.recv().unwrap();
        Self(address, handle)
    }

    async fn request(&self, line: &str, headers: &[(&str, &str)]) -> Reply {
        guesses::ask(self.0, line, headers).await
    }

    async fn get(&self, path: &str, token: &str) -> Reply {
        let bearer = format!("Bearer {token}");
        self.request(&format!("GET {path}"), &[("authorization", &bearer)])
            .await
    }
}

/// A server with one route behind a guard.
fn guarded(guard: Guard) -> Server {
    Server::start(move || {
        App::new()
            .wrap(Protection::new(guard.clone()))
            .route("/", web::get().to(async |_: Auth| "in"))
    })
}

#[tokio::test]
async fn ambiguous_credentials_are_refused_with_a_reason() {
    let (mesh, issuer) = node().await;
    let source = TokenSource::header()
        .or_cookie("session")
        .or_websocket()
        .danger_or_query("access_token");
    let server = guarded(mesh.guard().token_source(source));
    guesses::check(server.0, &issuer.token("alice")).await;
}

#[tokio::test]
async fn another_header_can_carry_the_token() {
    let (mesh, issuer) = node().await;
    let source = TokenSource::header().or_header("x-api-key".parse().unwrap());
    let server = guarded(mesh.guard().token_source(source));
    let token = issuer.token("alice");
    assert_eq!(server.request("GET /", &[("x-api-key", &token)]).await.body, "in");
}

#[tokio::test]
async fn a_response_varies_by_the_cookie() {
    let (mesh, issuer) = node().await;
    let guard = mesh.guard().token_source(TokenSource::header().or_cookie("session"));
    let server = Server::start(move || {
        let page = async || actix_web::HttpResponse::Ok().insert_header(("vary", "Origin")).finish();
        App::new()
            .wrap(Protection::new(guard.clone()))
            .route("/", web::get().to(page))
    });
    let cookie = format!("session={}", issuer.token("alice"));
    for _miss_then_hit in 0..2 {
        let reply = server.request("GET /", &[("cookie", &cookie)]).await;
        assert_eq!(reply.header("vary"), Some("Origin, Authorization, Cookie"));
    }
}

#[tokio::test]
async fn extractors_and_middleware_share_one_verification() {
    #[derive(serde::Deserialize)]
    struct Claims {
        tenant: u32,
    }
    let (mesh, issuer) = node().await;
    let protected = mesh.clone();
    let server = Server::start(move || {
        App::new()
            .wrap(Protection::new(protected.guard().explain(true)))
            .route(
                "/claims",
                web::get().to(async |auth: Auth<Claims>, again: Auth, option: OptionalAuth| {
                    assert_eq!(option.as_ref().unwrap().subject(), again.subject());
                    format!("{} {}", auth.subject().unwrap(), auth.claims().tenant)
                }),
            )
            .route("/write", web::get().to(async |_: RequireScope<Write>| "in"))
            .route("/fresh", web::get().to(async |_: Fresh| "in"))
    });
    let token = issuer.token_with(json!({"sub": "alice", "tenant": 7}));
    let reply = server.get("/claims", &token).await;
    assert_eq!(
        (reply.body.as_str(), reply.header("x-authmesh-outcome")),
        ("alice 7", Some("verified"))
    );
    let counts = mesh.stats().counts;
    assert_eq!((counts.verified, counts.hits), (1, 0), "one request, one verification");
    let reply = server.get("/claims", &token).await;
    assert_eq!(reply.header("x-authmesh-outcome"), Some("hit"));
    assert_eq!(server.get("/fresh", &token).await.body, "in");
    let counts = mesh.stats().counts;
    // The middleware had a cache hit, and the extractor verified again.
    assert_eq!((counts.verified, counts.hits), (2, 2));

    let unfit = server.get("/claims", &issuer.token("bob")).await;
    assert_eq!(unfit.problem(), "unfit-claims");
    let refused = server.get("/write", &token).await;
    assert_eq!((refused.status, &*refused.problem()), (403, "insufficient-scope"));
    assert!(refused.header("www-authenticate").unwrap().contains("orders:write"));
    let writer = issuer.token_with(json!({"scope": "orders:write"}));
    assert_eq!(server.get("/write", &writer).await.body, "in");
    let forged = forge::with_broken_signature(&writer);
    assert_eq!(server.get("/write", &forged).await.status, 401);
}

#[tokio::test]
async fn a_revocation_during_a_request_takes_effect() {
    let (mesh, issuer) = node().await;
    let protected = mesh.clone();
    let url = issuer.url().to_owned();
    let server = Server::start(move || {
        let revoking = protected.clone();
        let url = url.clone();
        App::new().wrap(protected.protect()).route(
            "/",
            web::get().to(move |auth: Auth, request: actix_web::HttpRequest| {
                let mesh = revoking.clone();
                let url = url.clone();
                async move {
                    mesh.revoke(Subject::new(&url, auth.subject().unwrap())).await.unwrap();
                    let second = Auth::<NoClaims>::extract(&request).await;
                    second.map(|_| "in")
                }
            }),
        )
    });
    let reply = server.get("/", &issuer.token("alice")).await;
    assert_eq!((reply.status, &*reply.problem()), (401, "revoked"));
}

#[tokio::test]
async fn nested_middlewares_combine_their_policies_in_any_order() {
    let (mesh, issuer) = node().await;
    let server = Server::start(move || {
        let plain = || mesh.guard();
        let write = || RoutePolicy::authenticated().scopes_all(["orders:write"]);
        let strict = || Protection::new(plain().policy(write()).unwrap());
        let open = || Protection::new(plain().policy(RoutePolicy::public()).unwrap());
        let lax = || Protection::new(plain().optional().unwrap());
        let handler = || web::get().to(async |_: Auth| "in");
        App::new()
            .service(web::resource("/1").wrap(open()).wrap(strict()).route(handler()))
            .service(web::resource("/2").wrap(strict()).wrap(lax()).route(handler()))
            .service(
                web::scope("/3")
                    .wrap(strict())
                    .service(web::resource("").wrap(open()).route(handler())),
            )
            .service(
                web::resource("/open")
                    .wrap(open())
                    .route(web::get().to(async || "open")),
            )
            .service(
                web::resource("/lax")
                    .wrap(lax())
                    .route(web::get().to(async |auth: OptionalAuth| auth.as_ref().map_or("anonymous", |_| "known"))),
            )
    });
    let writer = issuer.token_with(json!({"scope": "orders:write"}));
    let reader = issuer.token("alice");
    for path in ["/1", "/2", "/3"] {
        assert_eq!(server.get(path, &writer).await.body, "in", "{path}");
        let unfit = server.get(path, &reader).await;
        assert_eq!(unfit.problem(), "insufficient-scope", "{path}");
        let none = server.request(&format!("GET {path}"), &[]).await;
        assert_eq!(none.problem(), "no-credential", "{path}");
    }
    assert_eq!(server.get("/open", "garbage").await.body, "open");
    assert_eq!(server.request("GET /lax", &[]).await.body, "anonymous");
    assert_eq!(server.get("/lax", &reader).await.body, "known");
    // An invalid token does not count as a missing one.
    assert_eq!(server.get("/lax", "garbage").await.status, 401);
}

#[tokio::test]
async fn an_extractor_without_a_middleware_refuses_everything() {
    let (_, issuer) = node().await;
    let server = Server::start(|| {
        App::new()
            .route("/", web::get().to(async |_: Auth| "in"))
            .route("/fresh", web::get().to(async |_: Fresh| "in"))
            .route("/optional", web::get().to(async |_: OptionalAuth| "in"))
    });
    for path in ["/", "/fresh", "/optional"] {
        let reply = server.get(path, &issuer.token("alice")).await;
        assert_eq!((reply.status, &*reply.problem()), (500, "not-protected"), "{path}");
    }
}

#[tokio::test]
async fn panics_and_missing_bodies_do_not_affect_other_requests() {
    let (mesh, issuer) = node().await;
    let server = Server::start(move || {
        App::new()
            .wrap(mesh.protect())
            .route(
                "/panic",
                web::get().to(async |auth: Auth| -> &'static str { panic!("as {:?}", auth.subject()) }),
            )
            .route("/", web::get().to(async |_: Auth| "in"))
            .route("/", web::post().to(async |_: Auth| "in"))
    });
    let token = issuer.token("alice");
    let bearer = format!("Bearer {token}");
    for _ in 0..3 {
        let mut stream = guesses::send(server.0, "GET /panic", &[("authorization", &bearer)]).await;
        let mut bytes = Vec::new();
        // The connection ends without a response.
        let _ = with_deadline("the connection ends", stream.read_to_end(&mut bytes)).await;
        assert!(bytes.is_empty());
        assert_eq!(server.get("/", &token).await.body, "in");
    }
    let forged = format!("Bearer {}", forge::with_broken_signature(&token));
    for (authorization, status) in [(&bearer, "200"), (&forged, "401"), (&bearer, "200")] {
        // The request announces 1 MiB, but sends no body.
        let headers = [("content-length", "1048576"), ("authorization", authorization)];
        let mut stream = guesses::send(server.0, "POST /", &headers).await;
        let mut head = [0; 12];
        let read = with_deadline("a response before the body", stream.read_exact(&mut head)).await;
        read.unwrap();
        assert_eq!(&head[9..], status.as_bytes());
    }
}

#[tokio::test]
async fn a_disconnect_during_a_key_fetch_does_not_affect_others() {
    let (mesh, issuer) = node().await;
    let server = guarded(mesh.guard());
    // The node does not know the new key yet, and the issuer does not answer.
    issuer.rotate();
    let hanging = issuer.hang();
    let token = issuer.token("alice");
    let bearer = format!("Bearer {token}");
    let before = issuer.requests();
    let stream = guesses::send(server.0, "GET /", &[("authorization", &bearer)]).await;
    eventually("the key fetch begins", || async { issuer.requests() > before }).await;
    drop(stream);
    hanging.lift();
    assert_eq!(server.get("/", &token).await.body, "in");
}

/// RFC 8705, with the certificate in a proxy's header (RFC 9440).
#[tokio::test]
async fn a_certificate_bound_token_always_needs_its_certificate() {
    let (mesh, issuer) = node().await;
    let header = http::HeaderName::from_static("client-cert");
    let server = guarded(mesh.guard().client_cert_header(header));
    // Placeholders for a certificate, and for two certificates in one value.
    let own = [0x30; 64];
    let other = [[0x30; 64], [0x31; 64]].concat();
    let thumbprint = URL_SAFE_NO_PAD.encode(CertificateThumbprint::from_der(&own).0);
    let token = issuer.token_with(json!({"cnf": {"x5t#S256": thumbprint}}));
    let bearer = format!("Bearer {token}");
    for _ in 0..2 {
        for (certificate, status) in [(Some(&own[..]), 200), (Some(&other[..]), 401), (None, 401)] {
            let certificate = certificate.map(|der| format!(":{}:", STANDARD.encode(der)));
            let mut headers = vec![("authorization", bearer.as_str())];
            headers.extend(certificate.as_deref().map(|value| ("client-cert", value)));
            let reply = server.request("GET /", &headers).await;
            assert_eq!(reply.status, status, "{headers:?} {reply:?}");
        }
    }
}

#[tokio::test]
async fn map_rejection_applies_to_middleware_and_extractors() {
    let (mesh, issuer) = node().await;
    let guard = mesh
        .guard()
        .map_rejection(|rejection: &Rejection, head: &RequestHead<'_>| {
            let accept = head.headers.get("accept").map_or("", |accept| accept.to_str().unwrap());
            let mut response = http::Response::new(format!("{} {accept}", rejection.problem()).into());
            *response.status_mut() = http::StatusCode::IM_A_TEAPOT;
            response
        });
    let server = Server::start(move || {
        App::new()
            .wrap(Protection::new(guard.clone()))
            .route("/", web::get().to(async |_: RequireScope<Write>| "in"))
    });
    let bearer = format!("Bearer {}", issuer.token("alice"));
    for (headers, body) in [
        (&[("accept", "tea")][..], "no-credential tea"),
        (
            &[("authorization", &*bearer), ("accept", "tea")],
            "insufficient-scope tea",
        ),
    ] {
        let reply = server.request("GET /", headers).await;
        assert_eq!((reply.status, reply.body.as_str()), (418, body));
        assert_eq!(reply.header("cache-control"), Some("no-store"));
    }
}
