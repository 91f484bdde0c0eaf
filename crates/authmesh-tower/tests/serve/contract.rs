//! The contract of the layer with services and clients.

use std::convert::Infallible;
use std::future::{Ready, ready};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll};

use authmesh_core::AuthMesh;
use authmesh_core::clock::SystemClock;
use authmesh_core::ports::{Clock, Now};
use authmesh_testkit::{DEADLINE, TestIssuer, with_deadline};
use authmesh_tower::axum::Auth;
use authmesh_tower::{Protect as _, RequestScope, TokenSource};
use axum::Router;
use axum::extract::Request;
use axum::middleware::{Next, from_fn};
use axum::routing::get;
use http::Response;
use serde_json::json;
use tokio::sync::watch;
use tower::{Layer as _, Service, ServiceExt as _};

use crate::serve::setup::{Server, TestNode};

/// A service that panics if it is called without being ready, which `tower::Service` permits.
#[derive(Debug, Default)]
struct Strict {
    ready: bool,
}

impl Clone for Strict {
    fn clone(&self) -> Self {
        Self { ready: false }
    }
}

impl Service<http::Request<String>> for Strict {
    type Response = Response<String>;
    type Error = Infallible;
    type Future = Ready<Result<Self::Response, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        self.ready = true;
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<String>) -> Self::Future {
        assert!(std::mem::take(&mut self.ready), "called without being ready");
        assert!(request.extensions().get::<RequestScope>().is_some());
        ready(Ok(Response::new(request.into_body())))
    }
}

fn request(bearer: &str) -> http::Request<String> {
    let request = http::Request::builder().header("authorization", format!("Bearer {bearer}"));
    request.body("the body".into()).unwrap()
}

#[tokio::test]
async fn only_a_ready_service_is_called() {
    let setup = TestNode::new().await;
    let mut service = setup.mesh.layer().layer(Strict::default());
    let token = setup.token(json!({}));
    let forged = setup.forged();
    // The first token is verified, the others come from the cache. Refusals do not call the service.
    for _ in 0..3 {
        let response = service.ready().await.unwrap().call(request(&token)).await.unwrap();
        assert_eq!(response.status(), 200);
        let refused = service.ready().await.unwrap().call(request(&forged)).await.unwrap();
        assert_eq!(refused.status(), 401);
    }
    let counts = setup.mesh.stats().counts;
    assert_eq!((counts.verified, counts.hits), (1, 2));
}

#[tokio::test]
async fn cache_hit_completes_at_the_first_poll() {
    let setup = TestNode::new().await;
    let mut service = setup.mesh.layer().layer(Strict::default());
    let token = setup.token(json!({}));
    setup.mesh.verifier().verify(&token).await.unwrap();
    let mut context = Context::from_waker(std::task::Waker::noop());
    assert!(service.poll_ready(&mut context).is_ready());
    let future = std::pin::pin!(service.call(request(&token)));
    assert!(future.poll(&mut context).is_ready());
}

#[derive(Debug, Default)]
struct CountingClock(AtomicUsize);

impl Clock for CountingClock {
    fn now(&self) -> Now {
        self.0.fetch_add(1, Ordering::Relaxed);
        SystemClock.exactly()
    }
}

/// The runtime has one thread, so the node's own tasks cannot read the clock during the call.
#[tokio::test]
async fn a_cache_hit_reads_the_clock_once() {
    let issuer = TestIssuer::new();
    let clock = Arc::new(CountingClock::default());
    let builder = AuthMesh::builder().issuer(issuer.url(), issuer.source(), issuer.rules());
    let mesh = builder.clock(Arc::clone(&clock) as _).start().await.unwrap();
    let token = issuer.token("alice");
    mesh.verifier().verify(&token).await.unwrap();
    let mut service = mesh.layer().layer(Strict::default());
    service.ready().await.unwrap();
    clock.0.store(0, Ordering::Relaxed);
    let response = service.call(request(&token));
    assert_eq!(clock.0.load(Ordering::Relaxed), 1);
    assert_eq!(response.await.unwrap().status(), 200);
}

#[tokio::test]
async fn the_policy_of_a_single_layer_applies_to_cache_hits() {
    let setup = TestNode::new().await;
    let service = setup.requiring("orders:write").layer(Strict::default());
    for (scope, status) in [("orders:read", 403), ("orders:write", 200)] {
        let token = setup.token(json!({ "scope": scope }));
        for lookup in ["miss", "hit"] {
            let response = service.clone().oneshot(request(&token)).await.unwrap();
            assert_eq!(response.status(), status, "{scope}, {lookup}");
        }
    }
    assert_eq!(setup.mesh.stats().counts.hits, 2);
}

#[tokio::test]
async fn debug_output_behind_the_layer_hides_the_token() {
    let setup = TestNode::new().await;
    let token = setup.token(json!({}));
    let source = TokenSource::header().or_cookie("session").or_websocket();
    let show = async |request: Request| {
        let scope = request.extensions().get::<RequestScope>();
        format!("{:?} {scope:?}", request.headers())
    };
    let server = Server::behind(setup.mesh.layer().token_source(source), get(show)).await;
    for (name, value) in [
        ("authorization", format!("Bearer {token}")),
        ("cookie", format!("session={token}")),
        ("sec-websocket-protocol", format!("bearer, {token}")),
    ] {
        let reply = server.request("GET /", &[(name, &value)]).await;
        assert_eq!(reply.status, 200);
        let shown = reply.body;
        assert!(shown.contains("Sensitive"), "{shown}");
        assert!(!shown.contains(&token), "{shown}");
    }
}

/// Decrements the counter when dropped.
struct Open(Arc<watch::Sender<usize>>);

impl Drop for Open {
    fn drop(&mut self) {
        self.0.send_modify(|n| *n -= 1);
    }
}

#[tokio::test]
async fn a_disconnect_during_a_key_fetch_does_not_affect_others() {
    let issuer = TestIssuer::new();
    let held = issuer.hang();
    let setup = TestNode::of(issuer).await;
    let open = Arc::new(watch::Sender::new(0_usize));
    let counted = Arc::clone(&open);
    let handled = Arc::new(AtomicUsize::new(0));
    let count = from_fn(move |request: Request, next: Next| {
        counted.send_modify(|n| *n += 1);
        let open = Open(Arc::clone(&counted));
        async move {
            let _open = open;
            next.run(request).await
        }
    });
    let handler = {
        let handled = Arc::clone(&handled);
        async move |auth: Auth| {
            handled.fetch_add(1, Ordering::Relaxed);
            auth.subject().unwrap().to_owned()
        }
    };
    let app = Router::new()
        .route("/", get(handler))
        .layer(setup.mesh.layer())
        .layer(count);
    let server = Server::start(app).await;

    let gone = format!("Bearer {}", setup.token(json!({"sub": "gone"})));
    let stays = setup.token(json!({"sub": "stays"}));
    let gone = server.send("GET /", &[("authorization", &gone)]).await;
    let stays = async { server.get("/", &stays).await };
    let leave = async {
        let mut requests = open.subscribe();
        with_deadline("both requests have arrived", requests.wait_for(|n| *n == 2))
            .await
            .unwrap();
        held.wait_for_held(1).await;
        drop(gone);
        with_deadline("the end of the cancelled request", requests.wait_for(|n| *n == 1))
            .await
            .unwrap();
        held.lift();
    };
    let (reply, ()) = tokio::time::timeout(DEADLINE, async { tokio::join!(stays, leave) })
        .await
        .unwrap();
    assert_eq!((reply.status, &*reply.body), (200, "stays"));
    assert_eq!(setup.issuer.requests(), 1, "both waited for one fetch");
    assert_eq!(handled.load(Ordering::Relaxed), 1);
    with_deadline("the end of all requests", open.subscribe().wait_for(|n| *n == 0))
        .await
        .unwrap();
}
