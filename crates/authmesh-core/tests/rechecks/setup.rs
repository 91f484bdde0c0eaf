//! A provider that can disable tokens and records its calls, and a cluster that rechecks with it.

use std::collections::HashSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use authmesh_core::memory::Cluster;
use authmesh_core::ports::{BoxFuture, TokenSource, TokenState, UpstreamError, UpstreamFault};
use authmesh_core::{AuthMesh, Builder, UpstreamRules, Verifier};
use authmesh_testkit::TestIssuer;
use tokio::time::Instant;

use crate::support::{Wire, builder_with, faulty_wire, outcome_of, pass, paused_cluster};

pub(super) const SECOND: Duration = Duration::from_secs(1);
pub(super) const LIFETIME: Duration = Duration::from_secs(30);
pub(super) const SOFT_TIMEOUT: Duration = SECOND;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Condition {
    /// Responds after this time.
    Responds(Duration),
    Down,
    Hangs,
    /// Responds with 429 and `Retry-After`.
    Limits,
}

impl Condition {
    pub(super) const UP: Self = Self::Responds(Duration::from_millis(20));
}

/// A call that got a response.
#[derive(Debug, Clone)]
pub(super) struct Response {
    pub(super) token: String,
    pub(super) is_active: bool,
    pub(super) called_at: Instant,
    pub(super) responded_at: Instant,
}

#[derive(Debug)]
pub(super) struct ProviderState {
    pub(super) condition: Condition,
    pub(super) disabled: HashSet<String>,
    /// Tokens that the provider declines to check.
    pub(super) declined: HashSet<String>,
    pub(super) accepts_bound_tokens: bool,
    pub(super) calls: usize,
    pub(super) responses: Vec<Response>,
}

#[derive(Debug)]
pub(super) struct Provider(Mutex<ProviderState>);

impl Provider {
    pub(super) fn with<T>(&self, access: impl FnOnce(&mut ProviderState) -> T) -> T {
        access(&mut self.0.lock().unwrap())
    }

    pub(super) fn set(&self, condition: Condition) {
        self.with(|state| state.condition = condition);
    }

    pub(super) fn disable(&self, token: &str) {
        self.with(|state| state.disabled.insert(token.to_owned()));
    }

    pub(super) fn enable(&self, token: &str) {
        self.with(|state| state.disabled.remove(token));
    }

    pub(super) fn calls(&self) -> usize {
        self.with(|state| state.calls)
    }
}

impl TokenSource for Provider {
    fn ask<'a>(&'a self, token: &'a str) -> BoxFuture<'a, Result<TokenState, UpstreamError>> {
        Box::pin(async move {
            let called_at = Instant::now();
            let (condition, is_active) = self.with(|state| {
                state.calls += 1;
                (state.condition, !state.disabled.contains(token))
            });
            match condition {
                Condition::Responds(latency) => pass(latency).await,
                Condition::Hangs => std::future::pending().await,
                Condition::Down => return Err(UpstreamError::new(UpstreamFault::Unreachable, "it is down")),
                Condition::Limits => {
                    let mut error = UpstreamError::new(UpstreamFault::InvalidResponse, "429");
                    error.retry_after = Some(SECOND);
                    return Err(error);
                }
            }
            let response = Response {
                token: token.to_owned(),
                is_active,
                called_at,
                responded_at: Instant::now(),
            };
            self.with(|state| state.responses.push(response));
            // The response contradicts the token, so that a test notices if its claims are used.
            let active = authmesh_core::ports::ActiveToken {
                subject: Some("someone else".to_owned()),
                audiences: Some(vec!["another service".to_owned()]),
                max_age: Some(Duration::ZERO),
                claims: br#"{"sub": "someone else"}"#.to_vec(),
                ..Default::default()
            };
            Ok(match is_active {
                true => TokenState::Active(Box::new(active)),
                false => TokenState::Inactive,
            })
        })
    }

    fn recheck<'a>(&'a self, token: &'a str) -> BoxFuture<'a, Result<Option<TokenState>, UpstreamError>> {
        Box::pin(async move {
            let state = self.ask(token).await?;
            Ok(Some(state).filter(|_| !self.with(|state| state.declined.contains(token))))
        })
    }

    fn accepts_bound_tokens(&self) -> bool {
        self.with(|state| state.accepts_bound_tokens)
    }

    fn identity(&self) -> String {
        "the provider".to_owned()
    }
}

pub(super) struct RecheckSetup {
    pub(super) issuer: TestIssuer,
    pub(super) cluster: Cluster,
    pub(super) provider: Arc<Provider>,
    pub(super) rules: UpstreamRules,
}

impl RecheckSetup {
    pub(super) fn new() -> Self {
        let (cluster, issuer) = paused_cluster();
        Self {
            cluster,
            issuer,
            provider: Arc::new(Provider(Mutex::new(ProviderState {
                condition: Condition::UP,
                disabled: HashSet::new(),
                declined: HashSet::new(),
                accepts_bound_tokens: true,
                calls: 0,
                responses: Vec::new(),
            }))),
            rules: UpstreamRules::recheck_every(LIFETIME),
        }
    }

    /// A node that is not in the cluster yet.
    pub(super) fn builder(&self, name: &str) -> Builder {
        let builder = builder_with(&self.issuer, TestIssuer::eager_keys(), self.issuer.rules()).name(name);
        builder.recheck(self.issuer.url(), Arc::clone(&self.provider) as _, self.rules.clone())
    }

    pub(super) async fn node(&self, name: &str) -> AuthMesh {
        self.node_with_faulty_wire(name).await.0
    }

    /// A node, and its connection to the cluster.
    pub(super) async fn node_with_faulty_wire(&self, name: &str) -> (AuthMesh, Arc<Wire>) {
        let wire = faulty_wire(&self.cluster);
        (self.builder(name).join(Arc::clone(&wire)).start().await.unwrap(), wire)
    }

    /// A token that was issued `age` ago, and expires in an hour.
    pub(super) fn token(&self, subject: &str, age: Duration) -> String {
        let now = self.issuer.now();
        let claims = serde_json::json!({"sub": subject, "iat": now - age.as_secs(), "exp": now + 3600});
        self.issuer.token_with(claims)
    }

    /// A token that needs a recheck.
    pub(super) fn old_token(&self, subject: &str) -> String {
        self.token(subject, 2 * LIFETIME)
    }
}

/// The outcome or the error code, and how long the request took.
pub(super) async fn timed(verifier: &Verifier, token: &str) -> (&'static str, Duration) {
    let began = Instant::now();
    (outcome_of(verifier, token).await, began.elapsed())
}
