//! The clients of the OAuth endpoints, and their credentials (RFC 6749 section 2.3.1).

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use authmesh_core::internal::{FollowerRules, Topic};
use authmesh_core::{AuthMesh, Policy, Verifier};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::header::AUTHORIZATION;
use http::{HeaderMap, StatusCode};
use percent_encoding::percent_decode_str;
use subtle::ConstantTimeEq as _;

use super::follow;
use super::request::Form;
use crate::config;
use crate::serve::ServeError;
use crate::serve::base::peer::PeerAddr;
use crate::serve::base::replies::{oauth_error, with_challenge};
use crate::serve::routing::routes::policy_for_audiences;

/// How often rejected credentials are logged. Each reason for a rejection has its own limit.
const MAX_LOGS_PER_MINUTE: u32 = 10;

pub(crate) struct OAuthClient {
    pub(super) name: String,
    secret: String,
    /// Accepts only tokens for the client's audiences.
    pub(super) verifier: Verifier,
}

impl fmt::Debug for OAuthClient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Client")
            .field("name", &self.name)
            .finish_non_exhaustive()
    }
}

/// A service in `server.followers`.
pub(super) struct Follower {
    pub(super) name: String,
    secret: String,
    /// They accept only tokens for the follower's audiences. `None` if no issuer has one of them.
    pub(super) rules: Option<Arc<FollowerRules>>,
    pub(super) may_sign_out: bool,
}

/// By name, the clients of `/introspect` and `/revoke`, and the followers.
pub(crate) struct Clients {
    clients: BTreeMap<String, Arc<OAuthClient>>,
    followers: BTreeMap<String, Arc<Follower>>,
}

impl fmt::Debug for Clients {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let followers = self.followers.keys();
        f.debug_tuple("Clients").field(&self.clients).field(&followers).finish()
    }
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum ClientAuthError {
    /// Status 400: the credentials are ambiguous.
    Ambiguous(&'static str),
    /// Status 401.
    Unauthorized(&'static str),
}

impl Clients {
    /// Derives each client's secret from the key ring. Entries with one name are one client with several audiences.
    pub(crate) fn new(mesh: &AuthMesh, clients: &[config::Client]) -> Result<Self, ServeError> {
        let clients = audiences_by_name(clients).into_iter().map(|(name, audiences)| {
            let client = OAuthClient {
                name: name.to_owned(),
                secret: mesh.client_secret(name),
                verifier: mesh
                    .verifier_for(service_policy(mesh, &audiences))
                    .map_err(ServeError::new)?,
            };
            Ok((name.to_owned(), Arc::new(client)))
        });
        Ok(Self {
            clients: clients.collect::<Result<_, _>>()?,
            followers: BTreeMap::new(),
        })
    }

    pub(crate) fn with_followers(
        mut self,
        mesh: &AuthMesh,
        followers: &[config::Client],
        may_sign_out: &[String],
        limits_age: bool,
    ) -> Result<Self, ServeError> {
        for (name, audiences) in audiences_by_name(followers) {
            let policy = service_policy(mesh, &audiences);
            let verifier = (!policy.issuers.is_empty())
                .then(|| mesh.verifier_for(policy))
                .transpose()
                .map_err(ServeError::new)?;
            let follower = Follower {
                name: name.to_owned(),
                secret: mesh.follower_secret(name),
                rules: verifier.map(|verifier| Arc::new(FollowerRules::new(verifier, limits_age))),
                may_sign_out: may_sign_out.iter().any(|allowed| allowed == name),
            };
            self.followers.insert(name.to_owned(), Arc::new(follower));
        }
        Ok(self)
    }

    pub(super) fn has_clients(&self) -> bool {
        !self.clients.is_empty()
    }

    pub(super) fn has_followers(&self) -> bool {
        !self.followers.is_empty()
    }

    pub(super) fn followers(&self) -> impl Iterator<Item = &Arc<Follower>> {
        self.followers.values()
    }

    pub(super) fn follower(&self, name: &str) -> Option<Arc<Follower>> {
        self.followers.get(name).cloned()
    }

    pub(super) fn authenticate_follower(&self, headers: &HeaderMap) -> Result<Arc<Follower>, ClientAuthError> {
        let (name, secret) = parse_basic(headers)?.ok_or(ClientAuthError::Unauthorized("no client credentials"))?;
        let follower = self.followers.get(&name);
        let decoy = self.followers.values().next().map(|follower| &follower.secret);
        check_secret(follower.map(|follower| &follower.secret), decoy, &secret)?;
        follower.cloned().ok_or(ClientAuthError::Unauthorized("unknown client"))
    }

    /// Authenticates a client by the credentials in the `Authorization` header or in the form.
    pub(super) fn authenticate(&self, headers: &HeaderMap, form: &Form) -> Result<Arc<OAuthClient>, ClientAuthError> {
        let basic = parse_basic(headers)?;
        let (name, secret) = match (&basic, &form.client_id, &form.client_secret) {
            (Some(_), _, Some(_)) => {
                return Err(ClientAuthError::Ambiguous(
                    "send the client credentials either in the Authorization header or in the body, not in both",
                ));
            }
            (Some((name, _)), Some(form_name), None) if name != form_name => {
                return Err(ClientAuthError::Ambiguous(
                    "the Authorization header and the body contain different client IDs",
                ));
            }
            (Some((name, secret)), _, None) => (name, secret),
            (None, Some(name), Some(secret)) => (name, secret),
            (None, ..) => return Err(ClientAuthError::Unauthorized("no client credentials")),
        };
        let client = self.clients.get(name);
        let decoy = self.clients.values().next().map(|client| &client.secret);
        check_secret(client.map(|client| &client.secret), decoy, secret)?;
        client.cloned().ok_or(ClientAuthError::Unauthorized("unknown client"))
    }
}

/// A service accepts what `/verify` accepts, except tokens for other audiences. Unlike a route's `audience`, this keeps
/// each issuer's rule for tokens that have no audience.
fn service_policy(mesh: &AuthMesh, audiences: &[String]) -> Policy {
    let base_verifier = mesh.verifier();
    let mut policy = policy_for_audiences(&base_verifier, audiences);
    for (issuer, base_rules) in &base_verifier.policy().issuers {
        let is_optional = base_rules.accepts_without_audience() || base_rules.audiences().is_none();
        if let Some(rules) = policy.issuers.get_mut(issuer).filter(|_| is_optional) {
            *rules = rules.clone().danger_without_audience();
        }
    }
    policy
}

fn audiences_by_name(entries: &[config::Client]) -> BTreeMap<&str, Vec<String>> {
    let mut audiences: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for entry in entries {
        audiences.entry(&entry.name).or_default().push(entry.audience.clone());
    }
    audiences
}

/// For an unknown client, compares with `decoy`, so that the timing does not reveal which clients exist.
fn check_secret(expected: Option<&String>, decoy: Option<&String>, secret: &str) -> Result<(), ClientAuthError> {
    let is_match = expected
        .or(decoy)
        .is_some_and(|expected| bool::from(secret.as_bytes().ct_eq(expected.as_bytes())));
    match expected {
        Some(_) if is_match => Ok(()),
        Some(_) => Err(ClientAuthError::Unauthorized("wrong client secret")),
        None => Err(ClientAuthError::Unauthorized("unknown client")),
    }
}

/// Parses Basic credentials. Clients differ in which characters they percent-encode, and all forms are accepted.
fn parse_basic(headers: &HeaderMap) -> Result<Option<(String, String)>, ClientAuthError> {
    let mut values = headers.get_all(AUTHORIZATION).iter();
    let value = match (values.next(), values.next()) {
        (None, _) => return Ok(None),
        (Some(value), None) => value,
        (Some(_), Some(_)) => {
            return Err(ClientAuthError::Ambiguous(
                "the request has more than one Authorization header",
            ));
        }
    };
    let decode = |text: &str| percent_decode_str(text).decode_utf8_lossy().into_owned();
    let credentials = value.to_str().ok().and_then(|value| {
        let (scheme, encoded) = value.split_once(' ')?;
        let decoded = STANDARD.decode(encoded.trim()).ok()?;
        let (name, secret) = std::str::from_utf8(&decoded).ok()?.split_once(':')?;
        scheme
            .eq_ignore_ascii_case("basic")
            .then(|| (decode(name), decode(secret)))
    });
    credentials.map(Some).ok_or(ClientAuthError::Unauthorized(
        "the Authorization header has no Basic credentials",
    ))
}

impl ClientAuthError {
    /// Also logs wrong credentials, with a rate limit.
    pub(super) fn to_response(
        &self,
        mesh: &AuthMesh,
        endpoint: &'static str,
        peer: Option<&PeerAddr>,
    ) -> axum::response::Response {
        let reason = match *self {
            Self::Ambiguous(reason) => return oauth_error(StatusCode::BAD_REQUEST, "invalid_request", reason),
            Self::Unauthorized(reason) => reason,
        };
        if mesh.may_log(Topic::ClientCredential, reason, MAX_LOGS_PER_MINUTE) {
            let address = peer.map(|PeerAddr(address)| address.to_string());
            tracing::warn!(target: "authmesh::audit", reason, endpoint, from = address, "rejected a client");
        }
        // The message does not reveal whether the client exists.
        let option = if endpoint.starts_with(follow::PATH) {
            " --follower"
        } else {
            ""
        };
        let description = format!(
            "the client ID or secret is wrong or missing: `authmesh client-secret NAME{option}` prints the secret"
        );
        let response = oauth_error(StatusCode::UNAUTHORIZED, "invalid_client", &description);
        with_challenge(response, "Basic realm=\"authmesh\"")
    }
}
