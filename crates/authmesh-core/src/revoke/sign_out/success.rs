//! The one rule for whether a sign-out has succeeded: it is committed, and every configured step has done its job.
//!
//! The result is not a field of `Receipt`, because that struct is exhaustive and a new field would break its users.

use serde::Serialize;

use super::receipt::{Effect, EffectStatus, ProviderState, SignOutReceipt};
use super::records::RecordsState;

#[derive(Debug, Clone, Default, Serialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
pub(super) struct Success {
    /// Whether the revocation is committed, and every configured step has succeeded. An issuer without a sign-out at
    /// the provider is no failure.
    succeeded: bool,
    /// Whether repeating the request can help. False if the sign-out has succeeded.
    pub(super) retryable: bool,
    /// Why the sign-out has not succeeded.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) failure: Option<String>,
}

impl SignOutReceipt {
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

    /// Whether the revocation is committed, its cutoff is certain, and every configured step has done its job.
    #[must_use]
    pub fn succeeded(&self) -> bool {
        !self.list_effects().iter().any(|effect| self.is_failure(effect))
    }

    /// Whether this effect of the receipt keeps the sign-out from succeeding.
    #[must_use]
    pub fn is_failure(&self, effect: &Effect) -> bool {
        effect.status == EffectStatus::Failed
            || match effect.name {
                Effect::PROVIDER => !matches!(
                    self.provider_state(),
                    Some(ProviderState::Ended | ProviderState::NotConfigured)
                ),
                // Without a reason, the records are only pending because another node has the database.
                Effect::RECORDS => self.records.records_reason.is_some(),
                _ => false,
            }
    }

    fn is_temporary(&self, failure: &Effect) -> bool {
        match failure.name {
            Effect::PROVIDER => matches!(
                self.provider_state(),
                Some(ProviderState::Failed | ProviderState::Pending)
            ),
            Effect::RECORDS => self.records.records == Some(RecordsState::Pending),
            _ => true,
        }
    }

    fn provider_state(&self) -> Option<ProviderState> {
        self.provider.as_ref().map(|outcome| outcome.state)
    }
}
