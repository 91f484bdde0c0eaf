//! What operators see of an issuer.

use authmesh_proto::keys::Source;
use authmesh_proto::time::Moment;

use super::Issuer;

/// The state of an issuer and its signing keys (JWKS).
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize)]
#[non_exhaustive]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema), schemars(rename = "Issuer"))]
pub struct IssuerStatus {
    /// The issuer's `iss` value.
    pub issuer: String,
    /// Number of signing keys in the current JWKS.
    pub keys: usize,
    /// Keys in the JWKS that the node does not use, each with the reason.
    pub skipped: Vec<String>,
    /// The cluster-wide generation of the JWKS, which rises when its content changes. 0 if the node has no JWKS.
    pub generation: u64,
    /// Seconds since a node of the cluster fetched the JWKS from the issuer.
    pub age_seconds: Option<u64>,
    /// Where this node got the JWKS: `issuer`, `l2` or `member`. It is `local` for keys from the node's own
    /// configuration, which have no age and do not expire. `None` if the node has no JWKS.
    #[cfg_attr(feature = "schemars", schemars(extend("enum" = ["issuer", "l2", "member", "local", null])))]
    pub source: Option<&'static str>,
    /// Whether the node currently trusts the JWKS.
    pub trusted: bool,
    /// Seconds for which the node will keep trusting the JWKS if the issuer is unavailable.
    pub trusted_seconds: u64,
    /// Number of failed refreshes since the last successful refresh.
    pub failures: u32,
    /// Whether the circuit breaker is open. After repeated failures, the node sends the issuer only test calls.
    pub circuit_open: bool,
    /// The most recent error.
    #[serde(rename = "trouble")]
    pub(crate) last_error: Option<String>,
    /// The issuer template from which the node learned this issuer. `None` if the issuer is configured directly.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub template: Option<String>,
    /// Whether the issuer was learned from a template, and the node has not seen a valid token from it yet.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub on_trial: bool,
}

impl IssuerStatus {
    /// The most recent error.
    #[must_use]
    pub fn last_error(&self) -> Option<&str> {
        self.last_error.as_deref()
    }
}

impl Issuer {
    pub(crate) fn status(&self, now: Moment) -> IssuerStatus {
        let machine = self.machine.lock();
        let keys = self.current.load_full();
        IssuerStatus {
            issuer: self.url.to_string(),
            keys: keys.as_ref().map_or(0, |keys| keys.jwks.len()),
            skipped: keys.as_ref().map_or_else(Vec::new, |keys| {
                keys.jwks
                    .skipped()
                    .iter()
                    .map(|key| format!("key {}: {}", key.index, key.reason))
                    .collect()
            }),
            generation: keys.as_ref().map_or(0, |keys| keys.generation()),
            age_seconds: machine.fetched_at().map(|at| now.since(at).as_secs()),
            source: keys.as_ref().map(|keys| match keys.source {
                _ if !self.has_source() => "local",
                Source::Issuer => "issuer",
                Source::L2 => "l2",
                Source::Member => "member",
            }),
            trusted: self.is_trusted(now),
            trusted_seconds: self.trusted_until().since(now).as_secs(),
            failures: machine.failures(),
            circuit_open: machine.is_breaker_open(),
            last_error: self.last_error.lock().as_ref().map(|error| error.what.clone()),
            template: self.learned.as_ref().map(|learned| learned.template_name.to_string()),
            on_trial: self.on_trial(),
        }
    }
}
