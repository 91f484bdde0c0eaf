//! A mesh, its issuer, and a client that sends requests unchanged.

use authmesh_core::{AuthMesh, Subject};
use authmesh_test_support::guesses;
pub(crate) use authmesh_test_support::guesses::Reply;
use authmesh_testkit::{ISSUER, TestIssuer, forge};
use authmesh_tower::{AuthLayer, Protect as _, RoutePolicy};
use axum::routing::MethodRouter;
use serde_json::Value;
use tokio::net::{TcpListener, TcpStream};

/// A node and the issuer whose tokens it accepts.
pub(crate) struct TestNode {
    pub(crate) mesh: AuthMesh,
    pub(crate) issuer: TestIssuer,
}

impl TestNode {
    pub(crate) async fn new() -> Self {
        Self::of(TestIssuer::new()).await
    }

    pub(crate) async fn of(issuer: TestIssuer) -> Self {
        let builder = AuthMesh::builder().issuer(issuer.url(), issuer.source(), issuer.rules());
        let mesh = builder.start().await.unwrap();
        Self { mesh, issuer }
    }

    /// Serves an app behind the node's layer.
    pub(crate) async fn serve(&self, app: axum::Router) -> Server {
        Server::start(app.layer(self.mesh.layer())).await
    }

    /// A layer that requires this scope.
    pub(crate) fn requiring(&self, scope: &'static str) -> AuthLayer {
        let policy = RoutePolicy::authenticated().scopes_all([scope]);
        self.mesh.layer().policy(policy).unwrap()
    }

    /// Revokes all tokens of alice.
    pub(crate) async fn revoke_alice(&self) {
        self.mesh.revoke(Subject::new(ISSUER, "alice")).await.unwrap();
    }

    /// A valid token for alice. `more` adds and replaces claims.
    pub(crate) fn token(&self, more: Value) -> String {
        self.issuer.token_with(more)
    }

    /// A token whose signature does not match.
    pub(crate) fn forged(&self) -> String {
        forge::with_broken_signature(&self.issuer.token("alice"))
    }
}

/// A server that stops when dropped.
pub(crate) struct Server {
    pub(crate) address: std::net::SocketAddr,
    task: tokio::task::JoinHandle<()>,
}

impl Drop for Server {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Server {
    /// Serves an app over loopback.
    pub(crate) async fn start(app: axum::Router) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let task = tokio::spawn(async move { axum::serve(listener, app).await.unwrap() });
        Self { address, task }
    }

    /// Serves one handler at `/`, behind a layer.
    pub(crate) async fn behind(layer: AuthLayer, handler: MethodRouter) -> Self {
        Self::start(axum::Router::new().route("/", handler).layer(layer)).await
    }

    /// Sends a request and returns the connection, without reading the response.
    pub(crate) async fn send(&self, line: &str, headers: &[(&str, &str)]) -> TcpStream {
        guesses::send(self.address, line, headers).await
    }

    /// Sends a request with unchanged `headers`, and reads the complete response.
    pub(crate) async fn request(&self, line: &str, headers: &[(&str, &str)]) -> Reply {
        guesses::ask(self.address, line, headers).await
    }

    /// Gets a path with a bearer token.
    pub(crate) async fn get(&self, path: &str, token: &str) -> Reply {
        let bearer = format!("Bearer {token}");
        self.request(&format!("GET {path}"), &[("authorization", &bearer)])
            .await
    }
}
