//! A scripted provider, and a clock that follows the runtime's.

use std::collections::HashMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use authmesh_core::memory::{Cluster, Limits};
use authmesh_core::ports::{ActiveToken, BoxFuture, TokenSource, TokenState, UpstreamError, UpstreamFault};
use authmesh_core::proto::log_reader::LogReaderConfig;
use authmesh_core::{AuthMesh, Builder, Rules, UpstreamRules};
use authmesh_testkit::{Faulty, Op, TestClock};
use serde_json::{Value, json};
use tokio::task::JoinHandle;

use crate::support::{START, outcome, rare_polling, ring};

pub(crate) const ISSUER: &str = "https://idp.test";
pub(crate) const SECOND: Duration = Duration::from_secs(1);
pub(crate) const LIFETIME: Duration = Duration::from_secs(300);

#[derive(Clone, Debug)]
pub(crate) enum Response {
    Active(Box<ActiveToken>),
    Inactive,
    Fails(UpstreamError),
}

impl Response {
    pub(crate) fn fails(fault: UpstreamFault) -> Self {
        Self::Fails(UpstreamError::new(fault, "it is down"))
    }
}

/// Responds for each token as the script says, with the faults of the test kit.
#[derive(Debug)]
pub(crate) struct Provider(Arc<Faulty<Script>>);

#[derive(Debug)]
struct Script {
    identity: String,
    /// The responses for some tokens, and the one for all others.
    responses: Mutex<(HashMap<String, Response>, Response)>,
}

impl TokenSource for Script {
    fn ask<'a>(&'a self, token: &'a str) -> BoxFuture<'a, Result<TokenState, UpstreamError>> {
        let responses = self.responses.lock().unwrap();
        let response = match responses.0.get(token).unwrap_or(&responses.1).clone() {
            Response::Active(active) => Ok(TokenState::Active(active)),
            Response::Inactive => Ok(TokenState::Inactive),
            Response::Fails(error) => Err(error),
        };
        Box::pin(std::future::ready(response))
    }

    fn identity(&self) -> String {
        self.identity.clone()
    }
}

impl TokenSource for Provider {
    fn ask<'a>(&'a self, token: &'a str) -> BoxFuture<'a, Result<TokenState, UpstreamError>> {
        self.0.ask(token)
    }

    fn identity(&self) -> String {
        self.0.identity()
    }
}

impl Provider {
    pub(crate) fn new() -> Arc<Self> {
        Self::named("introspection of idp.test as orders-api")
    }

    pub(crate) fn named(identity: &str) -> Arc<Self> {
        Arc::new(Self(Faulty::new(Arc::new(Script {
            identity: identity.to_owned(),
            responses: Mutex::new((HashMap::new(), Response::Inactive)),
        }))))
    }

    pub(crate) fn set_response(&self, token: &str, response: Response) {
        let mut responses = self.0.inner().responses.lock().unwrap();
        responses.0.insert(token.to_owned(), response);
    }

    /// Calls a token active. `more` has the members that differ from [`active`]; `null` removes one.
    pub(crate) fn set_active(&self, token: &str, more: Value) {
        self.set_response(token, Response::Active(active_with(more)));
    }

    /// Sets the response for every token, and forgets earlier ones.
    pub(crate) fn set_all_responses(&self, response: Response) {
        *self.0.inner().responses.lock().unwrap() = (HashMap::new(), response);
    }

    pub(crate) fn go_down(&self) {
        self.set_all_responses(Response::fails(UpstreamFault::Unreachable));
    }

    /// Sets how long later calls take.
    pub(crate) fn set_delay(&self, time: Duration) {
        self.unblock();
        if !time.is_zero() {
            self.0.faults().all().delay(time);
        }
    }

    /// Responds to nothing until [`Provider::unblock`].
    pub(crate) fn block(&self) {
        self.0.faults().all().hang();
    }

    pub(crate) fn unblock(&self) {
        self.0.faults().clear();
    }

    pub(crate) fn calls(&self) -> u64 {
        self.0.faults().calls(Op::AskToken)
    }

    /// Waits until it has been called so often.
    pub(crate) async fn until_called(&self, calls: u64) {
        self.0.faults().wait_for_calls(Op::AskToken, calls).await;
    }
}

/// An active token of alice that expires an hour after the start.
pub(crate) fn active() -> Box<ActiveToken> {
    active_with(json!({}))
}

/// The same with other members; `null` removes one.
pub(crate) fn active_with(more: Value) -> Box<ActiveToken> {
    let mut response = json!({"active": true, "aud": "api", "sub": "alice", "client_id": "app", "sid": "s1",
        "jti": "j1", "scope": "read write", "iat": START - 10, "exp": START + 3600});
    for (name, value) in more.as_object().unwrap() {
        if value.is_null() {
            response.as_object_mut().unwrap().remove(name);
        } else {
            response[name] = value.clone();
        }
    }
    let text = |name: &str| response[name].as_str().map(str::to_owned);
    let words = |name: &str| text(name).map(|text| text.split(' ').map(str::to_owned).collect::<Vec<_>>());
    Box::new(ActiveToken {
        issuer: text("iss"),
        subject: text("sub"),
        audiences: words("aud"),
        client: text("client_id"),
        session: text("sid"),
        jwt_id: text("jti"),
        scopes: words("scope").unwrap_or_default(),
        issued_at: response["iat"].as_u64(),
        not_before: response["nbf"].as_u64(),
        expires_at: response["exp"].as_u64(),
        max_age: None,
        claims: response.to_string().into_bytes(),
    })
}

/// A provider and a cluster with one clock.
pub(crate) struct UpstreamSetup {
    pub(crate) clock: Arc<TestClock>,
    pub(crate) cluster: Cluster,
    pub(crate) provider: Arc<Provider>,
    log_reader: LogReaderConfig,
}

impl UpstreamSetup {
    /// With a provider that calls `good` active.
    pub(crate) fn new() -> Self {
        let clock = Arc::new(TestClock::at(START));
        let provider = Provider::new();
        provider.set_active("good", json!({}));
        Self {
            cluster: Cluster::with(Limits::default(), Arc::clone(&clock) as _),
            clock,
            provider,
            log_reader: LogReaderConfig::default(),
        }
    }

    /// Like [`UpstreamSetup::new`], for tests in which minutes pass and Redis stays up.
    pub(crate) fn with_rare_polling() -> Self {
        Self {
            log_reader: rare_polling(),
            ..Self::new()
        }
    }

    /// Like [`UpstreamSetup::new`], with a node.
    pub(crate) async fn with_node() -> (Self, AuthMesh) {
        let setup = Self::new();
        let mesh = setup.node("a").await;
        (setup, mesh)
    }

    /// Like [`UpstreamSetup::new`], with two nodes.
    pub(crate) async fn with_two_nodes() -> (Self, AuthMesh, AuthMesh) {
        let (setup, a) = Self::with_node().await;
        let b = setup.node("b").await;
        (setup, a, b)
    }

    /// Like [`UpstreamSetup::new`], with a node that has the response for `good` in memory.
    pub(crate) async fn with_warm_node() -> (Self, AuthMesh) {
        let (setup, mesh) = Self::with_node().await;
        outcome(&mesh, "good").await;
        (setup, mesh)
    }

    pub(crate) fn builder(&self, name: &str) -> Builder {
        AuthMesh::builder()
            .name(name)
            .key_ring(ring())
            .log_reader(self.log_reader)
            .clock(Arc::clone(&self.clock) as _)
            .join(Arc::new(self.cluster.clone()))
    }

    pub(crate) async fn node(&self, name: &str) -> AuthMesh {
        self.node_with(name, rules()).await
    }

    pub(crate) async fn node_with(&self, name: &str, rules: UpstreamRules) -> AuthMesh {
        self.start(self.builder(name), rules).await
    }

    /// Adds the provider to a node, and starts it.
    pub(crate) async fn start(&self, builder: Builder, rules: UpstreamRules) -> AuthMesh {
        let builder = builder.upstream(ISSUER, Arc::clone(&self.provider) as _, rules);
        builder.start().await.unwrap()
    }
}

pub(crate) fn rules() -> UpstreamRules {
    UpstreamRules::for_audiences(["api"])
}

/// Rules for a provider that gets no opaque tokens.
pub(crate) fn jws_only_rules() -> UpstreamRules {
    UpstreamRules::new(Rules::for_audiences(["api"]))
}

pub(crate) fn rules_with(change: impl FnOnce(&mut UpstreamRules)) -> UpstreamRules {
    let mut rules = rules();
    change(&mut rules);
    rules
}

/// Gets the outcome in another task.
pub(crate) fn spawn_outcome(mesh: &AuthMesh, token: impl Into<String>) -> JoinHandle<&'static str> {
    let mesh = mesh.clone();
    let token = token.into();
    tokio::spawn(async move { outcome(&mesh, &token).await })
}
