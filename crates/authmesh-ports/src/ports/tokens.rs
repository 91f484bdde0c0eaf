//! The token source: a provider that validates each token, as an alternative to checking signatures locally.

use std::fmt;
use std::time::Duration;

use authmesh_proto::time::Unix;

use super::{BoxFuture, UpstreamError};

/// Queries **one** provider about tokens: introspection (RFC 7662), a userinfo endpoint (OpenID Connect Core 1.0
/// section 5.3), or any provider call of your own.
///
/// A source only makes the call. The SDK handles caching, single-flight, sharing, stale-serve and revocation, by the
/// same rules as for other verdicts.
///
/// Cancel safety: dropping the future abandons the request and changes nothing.
pub trait TokenSource: fmt::Debug + Send + Sync {
    /// Queries the provider about one token, without retries.
    ///
    /// # Errors
    /// [`UpstreamError`] when no usable response arrived. An error is never treated as "inactive", because an outage
    /// says nothing about the token.
    fn ask<'a>(&'a self, token: &'a str) -> BoxFuture<'a, Result<TokenState, UpstreamError>>;

    /// Identifies everything besides the token that a response depends on: the endpoint and the client. Sources with
    /// the same identity share responses through L2. Must not contain secrets.
    fn identity(&self) -> String;

    /// The current time by the provider's clock, if the source knows it better than this node's clock does. Revocations
    /// are timestamped with it.
    fn time(&self) -> Option<Unix> {
        None
    }

    /// Whether the provider may reject this source's own credentials. The node then tests them by asking about a
    /// made-up token, when it starts and after calls have failed. Default: `false`.
    fn needs_credentials(&self) -> bool {
        false
    }

    /// The issuer's name in the provider's discovery document, if the source has read a name that differs from the
    /// configured one. The node reports that as a problem until it has accepted a token. Default: `None`.
    fn other_issuer_name(&self) -> Option<String> {
        None
    }

    /// What an operator should check if the provider reports valid tokens as inactive. Must not contain secrets.
    /// Default: `None`, which suits a source whose configuration cannot cause that problem.
    fn inactive_advice(&self) -> Option<String> {
        None
    }

    /// Like [`ask`](Self::ask), for a token whose signature is valid. Returns `None` if the provider works but declines
    /// to check this token, as a userinfo endpoint does for a token without the scope `openid`.
    ///
    /// # Errors
    /// As [`ask`](Self::ask).
    fn recheck<'a>(&'a self, token: &'a str) -> BoxFuture<'a, Result<Option<TokenState>, UpstreamError>> {
        Box::pin(async move { self.ask(token).await.map(Some) })
    }

    /// Whether the source can check a token that is bound to a key or a certificate. A source that sends the token as
    /// its own credential cannot, because it has no proof of possession. Rechecks skip such tokens.
    fn accepts_bound_tokens(&self) -> bool {
        true
    }
}

/// A provider's response about a token.
#[derive(Clone, PartialEq, Eq)]
pub enum TokenState {
    /// The token is valid now.
    Active(Box<ActiveToken>),
    /// The token is invalid or unknown; `"active": false` does not say which (RFC 7662 section 2.2).
    Inactive,
}

/// A provider's response about a valid token. The other fields are parsed from `claims`.
#[derive(Clone, PartialEq, Eq, Default)]
pub struct ActiveToken {
    /// `iss`, if the response has one.
    pub issuer: Option<String>,
    /// `sub`.
    pub subject: Option<String>,
    /// `aud`; a single string is a list of one. `None` if the response has none.
    pub audiences: Option<Vec<String>>,
    /// `client_id`, else `azp`.
    pub client: Option<String>,
    /// `sid`.
    pub session: Option<String>,
    /// `jti`.
    pub jwt_id: Option<String>,
    /// `scope` split at its spaces.
    pub scopes: Vec<String>,
    /// `iat`.
    pub issued_at: Option<Unix>,
    /// `nbf`.
    pub not_before: Option<Unix>,
    /// `exp`. With `None`, only the policy's lifetime bounds the token's use.
    pub expires_at: Option<Unix>,
    /// How long the provider allows the response to be cached (`Cache-Control: max-age`), if it says so.
    pub max_age: Option<Duration>,
    /// The whole response: a JSON object.
    pub claims: Vec<u8>,
}

impl fmt::Debug for TokenState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Active(_) => "Active(..)",
            Self::Inactive => "Inactive",
        })
    }
}

impl fmt::Debug for ActiveToken {
    /// Shows the issuer and the times, but no claims about the token's holder.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ActiveToken")
            .field("issuer", &self.issuer)
            .field("issued_at", &self.issued_at)
            .field("expires_at", &self.expires_at)
            .finish_non_exhaustive()
    }
}
