//! Mocks an identity provider on loopback, which records all requests and can misbehave.
//!
//! [`Idp`](crate::idp::Idp) runs a real provider. This mock can behave in ways that a real one cannot, such as sending
//! one byte per second, always responding with "not modified", or using an outdated edge cache. It runs on a separate
//! thread, so that tests cannot slow it down.
//!
//! By default, the mock is a small OpenID provider. With a script, a test chooses every reply.

mod keys;
mod oidc;
mod reply;
mod request;
mod serve;

use std::collections::HashMap;
use std::fmt;
use std::net::SocketAddr;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::sync::watch;
use tokio_rustls::TlsAcceptor;

use self::keys::Keys;
pub use self::oidc::{Edge, MockBehavior};
pub use self::reply::{Flood, Reply, answer, json, json_with, status};
pub use self::request::{Endpoint, Request};
use crate::ports::Port;

/// The audience of all tokens, which matches the basic configuration of [`Authmesh`](crate::authmesh::Authmesh).
pub const AUDIENCE: &str = "orders-api";
/// Maximum number of recorded requests. Further ones are only counted.
const MAX_RECORDED_REQUESTS: usize = 200_000;
const LISTENER_TIMEOUT: Duration = Duration::from_secs(30);

/// A running mock, which stops when this value is dropped.
pub struct MockProvider {
    server: Arc<MockServer>,
    port: Port,
    thread: Option<std::thread::JoinHandle<()>>,
}

type Script = Box<dyn Fn(&Request) -> Reply + Send + Sync>;

struct MockServer {
    base_url: String,
    tls: Option<TlsAcceptor>,
    script: Option<Script>,
    state: Mutex<MockState>,
    /// The current behavior. Waiting requests react to changes.
    behavior: watch::Sender<MockBehavior>,
    /// Whether the mock should listen. `listening` reports whether it does.
    desired_state: watch::Sender<ListenerState>,
    listening: watch::Sender<bool>,
    /// Publishes [`MockState::jwks_requests`] to waiting tests.
    jwks_request_count: watch::Sender<u64>,
    /// How the last flood ended.
    flood: watch::Sender<Option<Flood>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ListenerState {
    On,
    Off,
    /// The mock has been dropped.
    Ended,
}

struct MockState {
    keys: Keys,
    edge: Edge,
    /// The JWKS in the edge cache.
    cached_jwks: String,
    /// A document that is published instead of the keys.
    jwks_override: Option<String>,
    /// Further header lines of the JWKS.
    jwks_headers: String,
    /// A wrong issuer for the discovery document, if any.
    issuer_override: Option<String>,
    /// The introspection responses about active tokens. All other tokens are inactive.
    active_tokens: HashMap<String, Value>,
    /// The subjects whose tokens are inactive.
    disabled_subjects: Vec<Value>,
    latency: Option<Range<Duration>>,
    requests: Vec<Request>,
    connections: usize,
    /// Number of requests for the JWKS.
    jwks_requests: u64,
    /// Number of requests for the discovery document.
    discoveries: u64,
}

impl MockProvider {
    /// Starts the mock with one key, normal behavior and no edge cache.
    pub async fn start() -> Self {
        Self::start_at(Port::reserve()).await
    }

    /// Like [`start`](Self::start), on a given port, for example one that is reachable from network namespaces.
    pub async fn start_at(port: Port) -> Self {
        Self::launch(port, None, None).await
    }

    /// Starts a mock that calls `script` for the reply to each request.
    pub async fn scripted(script: impl Fn(&Request) -> Reply + Send + Sync + 'static) -> Self {
        Self::launch(Port::reserve(), None, Some(Box::new(script))).await
    }

    /// Like [`scripted`](Self::scripted), over TLS with this certificate and key in PEM.
    pub async fn scripted_with_tls(
        certificate: &[u8],
        key: &[u8],
        script: impl Fn(&Request) -> Reply + Send + Sync + 'static,
    ) -> Self {
        let tls = serve::acceptor(certificate, key);
        Self::launch(Port::reserve(), Some(tls), Some(Box::new(script))).await
    }

    async fn launch(port: Port, tls: Option<TlsAcceptor>, script: Option<Script>) -> Self {
        let scheme = if tls.is_some() { "https" } else { "http" };
        let keys = Keys::new();
        let cached_jwks = keys.document();
        let server = Arc::new(MockServer {
            base_url: format!("{scheme}://{}", port.address()),
            tls,
            script,
            state: Mutex::new(MockState {
                keys,
                edge: Edge::None,
                cached_jwks,
                jwks_override: None,
                jwks_headers: String::new(),
                issuer_override: None,
                active_tokens: HashMap::new(),
                disabled_subjects: Vec::new(),
                latency: None,
                requests: Vec::new(),
                connections: 0,
                jwks_requests: 0,
                discoveries: 0,
            }),
            behavior: watch::Sender::new(MockBehavior::Normal),
            desired_state: watch::Sender::new(ListenerState::On),
            listening: watch::Sender::new(false),
            jwks_request_count: watch::Sender::new(0),
            flood: watch::Sender::new(None),
        });
        let thread = std::thread::Builder::new().name("mock-provider".into());
        let address = port.address();
        let for_thread = Arc::clone(&server);
        let thread = thread
            .spawn(move || serve::run(address, &for_thread))
            .expect("a thread");
        let provider = Self {
            server,
            port,
            thread: Some(thread),
        };
        provider.set_listener_state(ListenerState::On).await;
        provider
    }

    /// The mock's URL, which is also the value of `iss`.
    pub fn issuer(&self) -> String {
        self.server.base_url.clone()
    }

    /// Where the mock listens.
    pub fn address(&self) -> SocketAddr {
        self.port.address()
    }

    /// URL of the JWKS.
    pub fn jwks_url(&self) -> String {
        self.issuer() + "/jwks"
    }

    /// Refuses new connections and closes existing ones.
    pub async fn down(&self) {
        self.set_listener_state(ListenerState::Off).await;
    }

    /// Listens on the same port again.
    pub async fn up(&self) {
        self.set_listener_state(ListenerState::On).await;
    }

    async fn set_listener_state(&self, desired_state: ListenerState) {
        self.server.desired_state.send_replace(desired_state);
        let mut listening = self.server.listening.subscribe();
        let reached = listening.wait_for(|listening| *listening == (desired_state == ListenerState::On));
        let reached = tokio::time::timeout(LISTENER_TIMEOUT, reached).await;
        assert!(
            matches!(reached, Ok(Ok(_))),
            "could not turn the identity provider {desired_state:?}"
        );
    }

    /// Sets the behavior for requests for the JWKS and for introspection. Discovery always works.
    pub fn behave(&self, behavior: MockBehavior) {
        self.server.behavior.send_replace(behavior);
    }

    /// Delays each response by a random time in this range.
    pub fn set_latency(&self, latency: Range<Duration>) {
        self.server.state.lock().latency = Some(latency);
    }

    /// Adds an edge cache with the current JWKS, or removes it.
    pub fn edge(&self, edge: Edge) {
        let mut state = self.server.state.lock();
        state.cached_jwks = state.keys.document();
        state.edge = edge;
    }

    /// Sets a wrong issuer for the discovery document, or resets it.
    pub fn set_discovery_issuer(&self, name: Option<&str>) {
        self.server.state.lock().issuer_override = name.map(str::to_owned);
    }

    /// Sets further header lines for the JWKS, each ending in CRLF.
    pub fn headers(&self, lines: &str) {
        self.server.state.lock().jwks_headers = lines.to_owned();
    }

    /// Publishes this document instead of the keys, from now on.
    pub fn publish_instead(&self, document: &[u8]) {
        let document = String::from_utf8(document.to_vec()).expect("a document in UTF-8");
        self.server.state.lock().jwks_override = Some(document);
    }

    /// Creates and publishes a new signing key. With `keep_old`, the old keys stay in the JWKS.
    pub fn rotate(&self, keep_old: bool) {
        self.server.state.lock().keys.rotate(keep_old);
    }

    /// Removes the old keys from the JWKS.
    pub fn retire(&self) {
        self.server.state.lock().keys.retire();
    }

    /// Adds these JWKs, such as invalid ones, to the JWKS.
    pub fn publish_also(&self, more: &[Value]) {
        self.server.state.lock().keys.publish_also(more);
    }

    /// The current JWKS.
    pub fn document(&self) -> String {
        self.server.state.lock().keys.document()
    }

    /// The ID of the signing key.
    pub fn kid(&self) -> String {
        self.server.state.lock().keys.kid()
    }

    /// Creates a token for a subject, which is valid for ten minutes.
    pub fn token(&self, subject: &str) -> String {
        self.token_with(json!({ "sub": subject }))
    }

    /// Creates a token for `alice` with additional or different claims.
    pub fn token_with(&self, more: Value) -> String {
        self.server.state.lock().keys.token(&self.server.base_url, more)
    }

    /// Makes introspection report a token as active, with these claims.
    pub fn activate(&self, token: &str, mut claims: Value) {
        claims["active"] = true.into();
        self.server.state.lock().active_tokens.insert(token.to_owned(), claims);
    }

    /// Makes introspection and userinfo report the tokens of a subject as inactive.
    pub fn disable(&self, subject: &str) {
        self.server.state.lock().disabled_subjects.push(subject.into());
    }

    /// Number of recorded introspection and userinfo requests.
    pub fn token_checks(&self) -> usize {
        let is_check = |request: &&Request| matches!(request.endpoint(), Endpoint::Introspection | Endpoint::UserInfo);
        self.server.state.lock().requests.iter().filter(is_check).count()
    }

    /// Creates a token for a subject, signed by the key with this ID.
    pub fn token_of_kid(&self, subject: &str, kid: &str) -> String {
        let claims = json!({ "sub": subject });
        self.server
            .state
            .lock()
            .keys
            .token_of_kid(&self.server.base_url, kid, claims)
    }

    /// Creates a token with an unknown key ID, which makes nodes refresh the JWKS.
    pub fn token_of_unknown_kid(&self, kid: &str) -> String {
        self.server
            .state
            .lock()
            .keys
            .token_with_kid_header(&self.server.base_url, kid)
    }

    /// Number of requests for the JWKS.
    pub fn jwks_requests(&self) -> u64 {
        self.server.state.lock().jwks_requests
    }

    /// Number of requests for the discovery document.
    pub fn discoveries(&self) -> u64 {
        self.server.state.lock().discoveries
    }

    /// Returns all recorded requests in order.
    pub fn requests(&self) -> Vec<Request> {
        self.server.state.lock().requests.clone()
    }

    /// Returns the paths of all recorded requests in order.
    pub fn paths(&self) -> Vec<String> {
        self.requests().into_iter().map(|request| request.path).collect()
    }

    /// Number of accepted connections.
    pub fn connections(&self) -> usize {
        self.server.state.lock().connections
    }

    /// Waits until a [`Reply::ThenFlood`] has ended.
    pub async fn flood(&self) -> Flood {
        let mut ended = self.server.flood.subscribe();
        ended.wait_for(Option::is_some).await.unwrap().unwrap()
    }

    /// Waits until this number of requests for the JWKS has arrived.
    pub async fn wait_for_jwks_requests(&self, count: u64, deadline: Duration) {
        let mut seen = self.server.jwks_request_count.subscribe();
        let reached = tokio::time::timeout(deadline, seen.wait_for(|seen| *seen >= count)).await;
        assert!(
            matches!(reached, Ok(Ok(_))),
            "not within {} ms: {count} requests for the key set, only {}",
            deadline.as_millis(),
            self.jwks_requests()
        );
    }
}

impl Drop for MockProvider {
    fn drop(&mut self) {
        self.server.desired_state.send_replace(ListenerState::Ended);
        if let Some(thread) = self.thread.take() {
            // The thread has printed its own panic. A second panic here would hide the test's own.
            let _ = thread.join();
        }
    }
}

impl fmt::Debug for MockProvider {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "MockProvider({})", self.server.base_url)
    }
}

impl MockServer {
    /// Records a request and returns its number.
    fn record(&self, request: Request) -> usize {
        let mut state = self.state.lock();
        let endpoint = request.endpoint();
        let number = state.requests.len();
        if number < MAX_RECORDED_REQUESTS {
            state.requests.push(request);
        }
        match endpoint {
            Endpoint::Jwks => {
                state.jwks_requests += 1;
                self.jwks_request_count.send_replace(state.jwks_requests);
            }
            Endpoint::Discovery => state.discoveries += 1,
            Endpoint::Introspection | Endpoint::UserInfo | Endpoint::Other => {}
        }
        number
    }

    fn record_status(&self, number: usize, status: u16) {
        if let Some(request) = self.state.lock().requests.get_mut(number) {
            request.status = status;
        }
    }
}
