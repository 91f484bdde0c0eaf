//! The one rule for whether a sign-out has succeeded: it is committed, and every configured step has done its job.

use schemars::JsonSchema;
use serde::Serialize;

use super::result::{Effect, EffectStatus, SignOutResult};

#[derive(Debug, Clone, Default, Serialize, JsonSchema)]
pub(crate) struct Success {
    /// Whether the revocation is committed, and every configured step has succeeded. An issuer without a sign-out at
    /// the provider is no failure.
    succeeded: bool,
    /// Whether repeating the request can help. False if the sign-out has succeeded.
    retryable: bool,
    /// Why the sign-out has not succeeded.
    #[serde(skip_serializing_if = "Option::is_none")]
    failure: Option<String>,
}

impl SignOutResult {
    /// Sets the fields that derive from the others.
    pub(super) fn conclude(mut self) -> Self {
        self.effects = self.list_effects();
        let failures: Vec<&Effect> = self.effects.iter().filter(|effect| self.is_failure(effect)).collect();
        let reasons: Vec<String> = failures
            .iter()
            .map(|effect| format!("{}: {}", effect.name, effect.text))
            .collect();
        self.success = Success {
            succeeded: failures.is_empty(),
            retryable: failures.iter().any(|effect| self.is_temporary(effect)),
            failure: (!failures.is_empty()).then(|| reasons.join("; ")),
        };
        self
    }

    fn is_failure(&self, effect: &Effect) -> bool {
        effect.status == EffectStatus::Failed
            || match effect.name {
                Effect::PROVIDER => !matches!(self.provider_state(), Some("ended" | "not configured")),
                // Without a reason, the records are only pending because another node has the database.
                Effect::RECORDS => self.records.records_reason.is_some(),
                _ => false,
            }
    }

    fn is_temporary(&self, failure: &Effect) -> bool {
        match failure.name {
            Effect::PROVIDER => matches!(self.provider_state(), Some("failed" | "pending")),
            Effect::RECORDS => self.records.records.as_deref() == Some("pending"),
            _ => true,
        }
    }

    fn provider_state(&self) -> Option<&str> {
        self.provider.as_ref().map(|outcome| outcome.state.as_str())
    }
}
