//! Negative controls of the JWKS simulation. Each one injects a defect, to show that the checker notices.

/// A defect that a simulation injects by disabling one rule.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum KeyControl {
    /// Nodes fetch a JWKS without the single-flight lock, so each one calls the issuer.
    EveryNodeFetches,
    /// A failed fetch is not recorded in Redis, so each node finds out by itself that the issuer is unavailable.
    FailuresUnshared,
    /// A JWKS from another node is treated as freshly fetched.
    AgesForgotten,
    /// A key is removed as soon as one response lacks it, without a second fetch to confirm that.
    OneAnswerRemoves,
    /// An empty JWKS is accepted.
    EmptySetsCount,
    /// A bad signature causes no refresh, so a key that was replaced under its key ID is found only on schedule.
    BadSignaturesIgnored,
    /// A bad signature causes a refresh that is exempt from the rate limit for unknown key IDs.
    BadSignaturesUnlimited,
    /// A node gives changed keys the JWKS generation of its old keys, so it announces nothing.
    NewKeysKeepGeneration,
    /// A node does not reuse the JWKS generation of a node whose clock differs, so the two keep announcing new ones.
    SkewedGenerationsIgnored,
    /// A JWKS from another node is used even if a newer JWKS generation is known.
    OldGenerationsAccepted,
    /// A fetch that began before a token arrived counts as a proof that the token's key does not exist.
    EarlierFetchesProve,
}

impl KeyControl {
    pub const ALL: [Self; 11] = [
        Self::EveryNodeFetches,
        Self::FailuresUnshared,
        Self::AgesForgotten,
        Self::OneAnswerRemoves,
        Self::EmptySetsCount,
        Self::BadSignaturesIgnored,
        Self::BadSignaturesUnlimited,
        Self::NewKeysKeepGeneration,
        Self::SkewedGenerationsIgnored,
        Self::OldGenerationsAccepted,
        Self::EarlierFetchesProve,
    ];

    #[must_use]
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|control| format!("{control:?}") == name)
    }
}

/// The protocol rules that nodes follow: all of them, except the one that `defect` disables.
#[derive(Debug, Clone, Copy, Default)]
pub struct KeyRules {
    pub defect: Option<KeyControl>,
}

impl KeyRules {
    pub(super) fn has_defect(self, control: KeyControl) -> bool {
        self.defect == Some(control)
    }
}
