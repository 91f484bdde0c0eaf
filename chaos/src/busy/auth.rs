//! Sign-ins, requests with tokens, and sign-outs.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use authmesh_test_support::client::{Answer, Method};
use authmesh_test_support::mock_provider::{AUDIENCE, MockProvider};
use authmesh_test_support::now;
use authmesh_test_support::rng::Rng;
use parking_lot::Mutex;
use serde_json::json;

use super::budgets::Operation;
use super::site::{Site, require_success, send};
use super::users::{FIRST_ID, Token, TokenKind, Users};
use crate::deployment::Deployment;
use crate::history::{Decision, EventKind, ReceiptState, Scope, TokenId};
use crate::load::{SENSITIVE_SHARE, parse_decision, parse_receipt, parse_worker_decision};
use crate::token_database::ISSUER as RECORDS_ISSUER;

/// Longer than any run.
const LIFETIME_SECS: u64 = 3_600;
/// The share of the requests with tokens that go to workers.
const WORKER_SHARE: f64 = 0.15;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Route {
    Ordinary,
    Sensitive,
}

/// When a target last accepted a token.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Acceptances {
    pub(super) on_any_route: Option<Instant>,
    pub(super) on_sensitive_route: Option<Instant>,
    /// When the verdict behind the last acceptance was reached, at the earliest. Workers do not report it.
    pub(super) verified_at: Option<Instant>,
}

#[derive(Debug)]
pub(super) struct AuthClient {
    site: Arc<Site>,
    jwt_provider: Arc<MockProvider>,
    opaque_provider: Arc<MockProvider>,
    users: Mutex<Users>,
    next_token_id: AtomicU32,
    /// For each target and token.
    acceptances: Mutex<HashMap<(usize, TokenId), Acceptances>>,
}

impl AuthClient {
    pub(super) fn new(site: &Arc<Site>, deployment: &Deployment) -> Self {
        Self {
            site: Arc::clone(site),
            jwt_provider: Arc::clone(&deployment.idps[0]),
            opaque_provider: deployment.opaque_idp.clone().expect("the spec has opaque tokens"),
            users: Mutex::default(),
            next_token_id: AtomicU32::new(FIRST_ID),
            acceptances: Mutex::default(),
        }
    }

    pub(super) async fn add_user(self: Arc<Self>, user: u32, mut rng: Rng) {
        let token = self.issue(user, self.site.pick(&self.site.servers, &mut rng)).await;
        self.users.lock().add_new(token.expect("the first sign-in"));
    }

    pub(super) async fn sign_in(self: Arc<Self>, mut rng: Rng) {
        let old_token = self.users.lock().take_idle();
        let began = Instant::now();
        let server = self.site.pick(&self.site.servers, &mut rng);
        let result = self.issue(old_token.user, server).await;
        self.site.count(began, server, Operation::SignIn, result.clone().err());

        match result {
            Ok(token) => self.users.lock().add_active(token, &mut rng),
            Err(_) => self.users.lock().add_idle(old_token),
        }
    }

    /// Providers keep issuing tokens while the nodes cannot reach them.
    async fn issue(&self, user: u32, server: usize) -> Result<Token, String> {
        let id = self.next_token_id.fetch_add(1, Ordering::Relaxed);
        let owner = subject(user);
        let claims = json!({"sub": owner, "aud": AUDIENCE, "iat": now(), "exp": now() + LIFETIME_SECS});
        let encoded = match TokenKind::of_user(user) {
            TokenKind::Jwt => self.jwt_provider.token_with(claims),
            TokenKind::Opaque => {
                let token = format!("opaque-token-number-{id}");
                self.opaque_provider.activate(&token, claims);
                token
            }
            TokenKind::Session => {
                let access = json!({"audience": AUDIENCE, "lifetime_seconds": LIFETIME_SECS});
                let record = json!({"kind": "session", "owner": owner, "access": access});
                self.create_record(server, &record, "access_token").await?
            }
            TokenKind::ApiKey => {
                let record = json!({"kind": "api-key", "owner": owner});
                self.create_record(server, &record, "value").await?
            }
        };

        let event = EventKind::Issued {
            token: id,
            subject: user,
            session: id,
            good: true,
        };
        self.site.recorder.record_since(Instant::now(), None, event);
        Ok(Token {
            id,
            user,
            encoded: encoded.into(),
            issued_at: Instant::now(),
            is_revoked: false,
        })
    }

    async fn create_record(
        &self,
        server: usize,
        record: &serde_json::Value,
        token_field: &str,
    ) -> Result<String, String> {
        let request = self.site.admin_request(server, Method::POST, "/v1/tokens");
        let issued = send(request.json(record)).await.and_then(require_success)?.json();
        Ok(issued[token_field].as_str().expect("a token").to_owned())
    }

    pub(super) async fn verify_active(self: Arc<Self>, mut rng: Rng) {
        let token = self.users.lock().pick_active_or_revoked(&mut rng);
        self.verify_anywhere(&token, rng).await;
    }

    pub(super) async fn verify_idle(self: Arc<Self>, rng: Rng) {
        let token = self.users.lock().pick_idle();
        self.verify_anywhere(&token, rng).await;
    }

    async fn verify_anywhere(&self, token: &Token, mut rng: Rng) {
        let targets = if rng.sample() < WORKER_SHARE {
            &self.site.workers
        } else {
            &self.site.nodes()
        };
        let target = self.site.pick(targets, &mut rng);
        let route = if rng.sample() < SENSITIVE_SHARE {
            Route::Sensitive
        } else {
            Route::Ordinary
        };
        self.verify(target, token, route).await;
    }

    async fn verify(&self, target: usize, token: &Token, route: Route) {
        let is_worker = self.site.workers.contains(&target);
        let sensitive = route == Route::Sensitive;
        let request = if is_worker {
            self.site
                .request(target, Method::GET, if sensitive { "/deny" } else { "/orders" })
        } else {
            let request = self.site.request(target, Method::GET, "/verify");
            request.header("X-Forwarded-Uri", if sensitive { "/refund" } else { "/orders" })
        };
        let accepted = self.acceptances.lock().get(&(target, token.id)).copied();

        let began = Instant::now();
        let response = send(request.bearer_auth(&token.encoded)).await;
        let decision = match &response {
            Ok(response) if is_worker => parse_worker_decision(response),
            Ok(response) => parse_decision(response),
            Err(_) => Decision::Unknown,
        };
        let event = EventKind::Verify {
            token: token.id,
            sensitive,
            decision,
        };
        self.site.recorder.record_since(began, Some(target), event);

        // A sign-out may have overtaken the request. The checker knows whether a rejection is right.
        if token.is_revoked || matches!(decision, Decision::Revoked | Decision::Refused) {
            return;
        }
        let result = response.and_then(require_success);
        if let Ok(response) = &result {
            let mut acceptances = self.acceptances.lock();
            let accepted = acceptances.entry((target, token.id)).or_default();
            accepted.on_any_route = Some(began);
            accepted.verified_at = max_verdict_age(response).and_then(|age| began.checked_sub(age));
            if sensitive {
                accepted.on_sensitive_route = Some(began);
            }
        }
        let operation = Operation::Verify {
            kind: TokenKind::of_user(token.user),
            route,
            issued_at: token.issued_at,
            accepted: accepted.unwrap_or_default(),
        };
        self.site.count(began, target, operation, result.err());
    }

    pub(super) async fn sign_out(self: Arc<Self>, mut rng: Rng) {
        let token = self.users.lock().pick_for_sign_out(&mut rng);
        let kind = TokenKind::of_user(token.user);
        let target = self.site.pick(&self.site.targets(), &mut rng);
        let request = if self.site.servers.contains(&target) {
            self.site.admin_request(target, Method::POST, "/v1/revocations")
        } else {
            self.site.request(target, Method::POST, "/sign-out")
        };

        let mut user = json!({"issuer": self.issuer(kind), "subject": subject(token.user)});
        // The client libraries have no such option.
        if !self.site.workers.contains(&target) {
            user["wait_for_next_second"] = false.into();
        }
        let began = Instant::now();
        let response = send(request.json(&user)).await;
        let (receipt, failure) = match response.and_then(require_success).map(|response| response.json()) {
            Ok(body) => {
                let receipt = body.get("receipt").unwrap_or(&body);
                let failure = (receipt["succeeded"] != true).then(|| receipt["failure"].to_string());
                (parse_receipt(receipt), failure)
            }
            Err(reason) => (ReceiptState::Unknown, Some(reason)),
        };
        let scope = Scope::Subject(token.user);
        self.site
            .recorder
            .record_since(began, Some(target), EventKind::Revoke { scope, receipt });
        self.site.count(began, target, Operation::SignOut(kind), failure);

        self.verify(target, &token, Route::Ordinary).await;
    }

    fn issuer(&self, kind: TokenKind) -> String {
        match kind {
            TokenKind::Jwt => self.jwt_provider.issuer(),
            TokenKind::Opaque => self.opaque_provider.issuer(),
            TokenKind::Session => RECORDS_ISSUER.to_owned(),
            TokenKind::ApiKey => format!("{RECORDS_ISSUER}/api-keys"),
        }
    }

    pub(super) fn active_tokens(&self) -> Vec<Token> {
        self.users.lock().active.clone()
    }

    pub(super) fn revoked_tokens(&self) -> Vec<Token> {
        self.users.lock().revoked.clone()
    }

    /// Sends a token to each node, and to one worker.
    pub(super) async fn sweep(self: Arc<Self>, token: Token) {
        let worker = self.site.workers.start + token.id as usize % self.site.workers.len();
        for target in self.site.nodes().chain([worker]) {
            self.verify(target, &token, Route::Ordinary).await;
        }
    }
}

/// A node reports the age of its verdict in seconds, rounded down.
fn max_verdict_age(response: &Answer) -> Option<Duration> {
    let seconds: u64 = response.header("x-authmesh-age").parse().ok()?;
    Some(Duration::from_secs(seconds + 1))
}

fn subject(user: u32) -> String {
    format!("user-{user}")
}
