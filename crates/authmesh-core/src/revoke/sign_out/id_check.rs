//! Checks whether a revoked ID is likely to match any token. Revoking a mistyped ID succeeds, but signs no one out.

use serde::{Deserialize, Serialize};

use super::SignOuts;
use crate::revoke::revoker::Target;
use crate::verify::claims::RevocationWarning;

/// Whether a revoked ID is likely to match any token.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
pub struct IdCheck {
    /// Whether the revoked ID resembles the IDs in the tokens that this node has accepted from the issuer. Null if the
    /// node has not accepted any yet, or if `all_issuers` is set and the ID fits another issuer.
    pub(super) likely: Option<bool>,
    /// Explains why the ID probably matches no token, or why the ID could not be checked.
    #[serde(rename = "doubt", skip_serializing_if = "Option::is_none")]
    pub(super) id_warning: Option<String>,
    /// A warning about a revocation that took effect, for example that its ID looks like a mistake.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) warning: Option<String>,
    /// Number of tokens that the revocation evicted from this node's L1 cache. Present only for a single revocation
    /// with `?count=true`.
    #[serde(rename = "verdicts", skip_serializing_if = "Option::is_none")]
    pub(super) evicted_count: Option<u64>,
}

impl IdCheck {
    /// Compares the target with the IDs that this node has seen in tokens. `mistake` is the caller's own reason why the
    /// ID is wrong, whatever the issuer. `warning` is only passed through. With `count_cached`, this also counts the
    /// matching tokens in L1 (`preview`), and ignores `mistake` if there are any.
    pub async fn run(
        sign_outs: &SignOuts,
        target: &Target,
        mistake: Option<String>,
        warning: Option<String>,
        count_cached: bool,
    ) -> Self {
        let evicted_count = if count_cached {
            sign_outs.revoker.preview(target.clone()).await.ok()
        } else {
            None
        };
        // `id_warning` returns `Unlike` if the ID resembles no known ID, and another `RevocationWarning`
        // if the node cannot tell.
        let (likely, id_warning) = match (
            target.id_warning(&sign_outs.revoker),
            mistake.filter(|_| evicted_count.unwrap_or(0) == 0),
        ) {
            (Some(RevocationWarning::Unlike(reason)), _) | (_, Some(reason)) => (Some(false), Some(reason)),
            (Some(id_warning), None) => (None, Some(id_warning.to_string())),
            (None, None) => (Some(true), None),
        };
        Self {
            likely,
            id_warning,
            warning,
            evicted_count,
        }
    }

    /// For the checks of one ID at several issuers. The ID is not expected to fit all of them, so one match is enough.
    pub fn accept_any_match(mut checks: Vec<&mut Self>) {
        if checks.iter().any(|check| check.likely == Some(true)) {
            for check in checks.iter_mut().filter(|check| check.likely != Some(true)) {
                check.likely = None;
                check.id_warning = None;
            }
        }
    }

    pub(super) fn warn_of_unconfirmed_token(&mut self) {
        let warning = "the issuer has not confirmed that this is an access token. If it is a refresh \
             token of the provider, it still works";
        self.warning = Some(warning.to_owned());
    }

    /// Returns the reason why the ID probably matches no token, if there is one.
    pub(super) fn mismatch(&self) -> Option<&str> {
        self.id_warning.as_deref().filter(|_| self.likely == Some(false))
    }
}
