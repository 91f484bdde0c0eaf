//! Rules for an issuer's logout tokens.

use std::time::Duration;

use crate::base::error::BuildError;
use crate::jose::{Algorithm, AlgorithmSet};

/// The lifetime of a logout token without `exp`: what Back-Channel Logout 1.0 (section 4) recommends as the maximum.
pub(super) const DEFAULT_LIFETIME: Duration = Duration::from_secs(120);
const MAX_CLIENTS: usize = 64;

/// Rules for the logout tokens of one issuer. The keys, leeway and longest lifetime are those of its access tokens
/// ([`Rules`](crate::Rules)).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogoutRules {
    pub(super) client_ids: Vec<String>,
    /// Whether `typ` must be `logout+jwt`. If not, `JWT` and a missing `typ` are accepted too: the specification only
    /// recommends the type, and Keycloak before 25 sends `JWT`. Default: `false`.
    pub require_type: bool,
    /// Whether there must be an `exp`. Drafts of the specification had none, and some issuers still do not send it. If
    /// this is `false`, such a token is valid for 2 min after its `iat`. Default: `true`.
    pub require_expiry: bool,
    /// Whether a token that names both a session and a subject revokes all tokens of the subject. Use it if access
    /// tokens do not name their session, as at Auth0: otherwise the logout would revoke nothing. Default: `false`.
    pub whole_subject: bool,
    /// The algorithms of logout tokens, which are those of ID tokens (Back-Channel Logout 1.0 section 2.6). Default:
    /// empty, which accepts RS256 (the default for ID tokens) and the algorithms of access tokens.
    pub algorithms: AlgorithmSet,
}

impl LogoutRules {
    /// Rules for logout tokens whose `aud` contains one of these 1 to 64 client IDs. Pass the `client_id` of the
    /// application that signs the users in, which may be this service itself.
    #[must_use]
    pub fn for_clients<S: Into<String>>(client_ids: impl IntoIterator<Item = S>) -> Self {
        Self {
            client_ids: client_ids.into_iter().map(Into::into).collect(),
            require_type: false,
            require_expiry: true,
            whole_subject: false,
            algorithms: AlgorithmSet::EMPTY,
        }
    }

    pub(super) fn accepted_algorithms(&self, for_access_tokens: AlgorithmSet) -> AlgorithmSet {
        if self.algorithms.is_empty() {
            for_access_tokens.iter().chain([Algorithm::RS256]).collect()
        } else {
            self.algorithms
        }
    }

    /// The accepted client IDs.
    #[must_use]
    pub fn client_ids(&self) -> &[String] {
        &self.client_ids
    }

    pub(crate) fn check(&self, issuer: &str) -> Result<(), BuildError> {
        if (1..=MAX_CLIENTS).contains(&self.client_ids.len()) && !self.client_ids.iter().any(String::is_empty) {
            return Ok(());
        }
        let problem =
            format!("{issuer}: list 1 to {MAX_CLIENTS} non-empty IDs of the clients whose logout tokens are accepted");
        Err(BuildError::new("logout", problem))
    }
}
