//! Users of several issuers with their sessions and tokens, and invalid tokens.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Instant;

use authmesh_test_support::forge::with_broken_signature;
use authmesh_test_support::idp::{Idp, Order};
use authmesh_test_support::mock_provider::MockProvider;
use authmesh_test_support::rng::Rng;
use parking_lot::Mutex;
use serde_json::{Value, json};

use crate::deployment::Deployment;
use crate::history::{EventKind, Recorder, Scope, TokenId};

/// Each session has one token.
const SESSIONS_PER_USER: u32 = 2;
/// How many revoked tokens remain in the load. Older ones are verified again only at the end.
const MAX_REVOKED_IN_LOAD: usize = 100;
/// Longer than any run.
const LIFETIME_SECS: u64 = 6 * 3_600;

/// All tokens of one scenario.
#[derive(Debug)]
pub struct Tokens {
    idps: Vec<Arc<MockProvider>>,
    /// A real provider in addition to the mock ones. Its issuer index is `idps.len()`.
    real_idp: Option<Arc<Idp>>,
    recorder: Recorder,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    /// Indexed by [`TokenId`].
    all: Vec<Token>,
    subject_count: u32,
    /// Tokens that were not revoked.
    valid: Vec<TokenId>,
    revoked: VecDeque<TokenId>,
    invalid: Vec<TokenId>,
}

#[derive(Clone, Debug)]
struct Token {
    encoded: Arc<str>,
    /// The number of the user, from 1.
    subject: u32,
    /// The number of the user's session, from 1.
    session: u32,
    /// An index into `Tokens::idps`.
    issuer: usize,
}

/// How the load uses a token.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    /// The load verifies it and may revoke it.
    Valid,
    /// Only the scenario uses it.
    OutsideLoad,
    /// The load verifies it, and no node should accept it.
    Invalid,
}

impl Tokens {
    pub fn new(deployment: &Deployment, recorder: &Recorder) -> Self {
        Self {
            idps: deployment.idps.clone(),
            real_idp: deployment.real_idp.clone(),
            recorder: recorder.clone(),
            state: Mutex::default(),
        }
    }

    /// Creates a user, at each issuer in turn, with a token for each session.
    pub async fn add_user(&self) {
        let subject = self.next_subject();
        let issuers = self.idps.len() + usize::from(self.real_idp.is_some());
        let issuer = subject as usize % issuers;
        for session in 1..=SESSIONS_PER_USER {
            match &self.real_idp {
                Some(idp) if issuer == self.idps.len() => {
                    let encoded = real_token(idp, subject, session).await;
                    self.add(&encoded, issuer, subject, session, Kind::Valid);
                }
                _ => {
                    self.issue(issuer, subject, session, json!({}), Kind::Valid);
                }
            }
        }
    }

    /// Creates a token of a new user of the first issuer.
    pub fn issue_outside_load(&self) -> TokenId {
        let subject = self.next_subject();
        self.issue(0, subject, 1, json!({}), Kind::OutsideLoad)
    }

    /// Creates another token for the user of `token`, in a new session, as after a new login.
    pub fn log_in_again(&self, token: TokenId) -> TokenId {
        let old = self.state.lock().all[token as usize].clone();
        self.issue(old.issuer, old.subject, old.session + 1, json!({}), Kind::OutsideLoad)
    }

    fn next_subject(&self) -> u32 {
        let mut state = self.state.lock();
        state.subject_count += 1;
        state.subject_count
    }

    /// Creates invalid tokens: expired, for another service, from an unknown issuer, and with a wrong signature. They
    /// are recorded with subject 0 and session 0, which no user has.
    pub fn add_invalid_tokens(&self) {
        let now = authmesh_test_support::now();
        let expired = json!({"iat": now - 7_200, "exp": now - 3_600});
        for claims in [
            expired,
            json!({"aud": "another-api"}),
            json!({"iss": "https://elsewhere.test"}),
        ] {
            self.issue(0, 0, 0, claims, Kind::Invalid);
        }
        let forged = with_broken_signature(&self.idps[0].token("mallory"));
        self.add(&forged, 0, 0, 0, Kind::Invalid);
    }

    fn issue(&self, issuer: usize, subject: u32, session: u32, extra_claims: Value, kind: Kind) -> TokenId {
        let now = authmesh_test_support::now();
        let mut claims = json!({
            "sub": subject_name(subject),
            "sid": session_name(subject, session),
            "iat": now,
            "exp": now + LIFETIME_SECS,
        });
        for (name, value) in extra_claims.as_object().into_iter().flatten() {
            claims[name] = value.clone();
        }
        let encoded = self.idps[issuer].token_with(claims);
        self.add(&encoded, issuer, subject, session, kind)
    }

    fn add(&self, encoded: &str, issuer: usize, subject: u32, session: u32, kind: Kind) -> TokenId {
        let token = {
            let mut state = self.state.lock();
            let token = TokenId::try_from(state.all.len()).unwrap_or(TokenId::MAX);
            let encoded = encoded.into();
            state.all.push(Token {
                encoded,
                subject,
                session,
                issuer,
            });
            match kind {
                Kind::Valid => state.valid.push(token),
                Kind::OutsideLoad => {}
                Kind::Invalid => state.invalid.push(token),
            }
            token
        };
        let event = EventKind::Issued {
            token,
            subject,
            session,
            good: kind != Kind::Invalid,
        };
        self.recorder.record_since(Instant::now(), None, event);
        token
    }

    pub fn encoded(&self, token: TokenId) -> Arc<str> {
        Arc::clone(&self.state.lock().all[token as usize].encoded)
    }

    /// A random token for the load: mostly valid ones, some revoked ones, a few invalid ones.
    pub fn pick_for_load(&self, rng: &mut Rng) -> TokenId {
        let state = self.state.lock();
        let revoked: Vec<TokenId> = state.revoked.iter().copied().collect();
        match rng.sample() {
            chance if chance < 0.05 && !state.invalid.is_empty() => *rng.choose(&state.invalid),
            chance if chance < 0.25 && !revoked.is_empty() => *rng.choose(&revoked),
            _ => *rng.choose(&state.valid),
        }
    }

    /// Picks a subject, session or token to revoke, and removes its tokens from the valid ones. Returns what it picked,
    /// one of those tokens, and the body of the revocation request.
    pub fn pick_victim(&self, rng: &mut Rng) -> (Scope, TokenId, Value) {
        let mut state = self.state.lock();
        let token = *rng.choose(&state.valid);
        let Token {
            encoded,
            subject,
            session,
            issuer,
        } = state.all[token as usize].clone();
        let issuer = match (self.idps.get(issuer), &self.real_idp) {
            (None, Some(idp)) => idp.issuer(),
            _ => self.idps[issuer].issuer(),
        };
        let (scope, body) = match rng.below(3) {
            0 => (
                Scope::Subject(subject),
                json!({"issuer": issuer, "subject": subject_name(subject)}),
            ),
            1 => (
                Scope::Session(subject, session),
                json!({"issuer": issuer, "session": session_name(subject, session)}),
            ),
            _ => (Scope::Token(token), json!({"token": &*encoded})),
        };
        let candidates = std::mem::take(&mut state.valid);
        let is_covered = |id: &TokenId| {
            let token = &state.all[*id as usize];
            match scope {
                Scope::Subject(subject) => token.subject == subject,
                Scope::Session(subject, session) => token.subject == subject && token.session == session,
                Scope::Token(token_id) => *id == token_id,
            }
        };
        let (victims, valid): (Vec<TokenId>, Vec<TokenId>) = candidates.into_iter().partition(is_covered);
        state.valid = valid;
        state.revoked.extend(victims);
        while state.revoked.len() > MAX_REVOKED_IN_LOAD {
            state.revoked.pop_front();
        }
        (scope, token, body)
    }

    /// Creates a user that the load does not use, to be revoked next. Returns a token, the scope, and the request body.
    pub fn user_to_revoke(&self) -> (TokenId, Scope, Value) {
        let token = self.issue_outside_load();
        let subject = self.state.lock().all[token as usize].subject;
        let body = json!({"issuer": self.idps[0].issuer(), "subject": subject_name(subject)});
        (token, Scope::Subject(subject), body)
    }

    pub fn valid_count(&self) -> usize {
        self.state.lock().valid.len()
    }

    pub fn all(&self) -> Vec<TokenId> {
        (0..self.state.lock().all.len())
            .filter_map(|id| TokenId::try_from(id).ok())
            .collect()
    }
}

async fn real_token(idp: &Idp, subject: u32, session: u32) -> String {
    let session = session_name(subject, session);
    let subject = subject_name(subject);
    let order = Order {
        ttl: LIFETIME_SECS,
        user: Some((&subject, &session)),
        ..Order::default()
    };
    idp.token(order).await
}

fn subject_name(subject: u32) -> String {
    format!("user-{subject}")
}

fn session_name(subject: u32, session: u32) -> String {
    format!("session-{subject}-{session}")
}
