//! Rechecks: the node verifies a token's signature itself, and confirms with the provider that the token is still
//! active. This detects changes that cause no revocation, such as a disabled user.
//!
//! ```text
//! verdict -> schedule -> upstream cache (L1, L2, single flight, breaker) -> source -> provider
//!                              |                                              |
//!                              no response: is there a record? <--- inactive: set a record
//! ```
//!
//! | module | what it does |
//! | --- | --- |
//! | [`schedule`] | decides for one token whether to serve it, to call in the background, or to wait |
//! | [`source`] | calls the provider, and reduces its response to the token's state |
//! | [`inactive_records`] | remembers inactive tokens until they expire, so that an outage does not revive them |
//! | [`lag`] | measures how far behind the rechecks are |

mod inactive_records;
mod lag;
mod schedule;
mod source;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use authmesh_proto::ident::ScopeId;
use authmesh_proto::time::Moment;
use serde::Serialize;

use crate::base::problems::{Review, kinds};
use crate::cluster::cache::Caches;
use crate::cluster::node::Node;
use crate::ports::TokenSource;
use crate::verify::introspection::{Upstream, UpstreamRules};

pub(crate) use inactive_records::{InactiveRecords, SignedToken};
use lag::LagGauge;
pub(crate) use schedule::{Confirmation, Schedule};
use source::RecheckSource;
pub(crate) use source::is_unsupported;

const TARGET: &str = "authmesh::recheck";

/// Rechecks the tokens of one issuer.
#[derive(Debug)]
pub(crate) struct Rechecker {
    pub(crate) upstream: Arc<Upstream>,
    pub(crate) inactive_records: Arc<InactiveRecords>,
    pub(crate) lag: LagGauge,
    /// Whether the provider can be asked about a token that is bound to a key or a certificate.
    pub(crate) accepts_bound_tokens: bool,
    /// How often a token passed on its signature because the provider cannot check it.
    unsupported: AtomicU64,
    /// Whether a recheck on this node has found a token active or inactive.
    has_result: AtomicBool,
}

/// The state of an issuer's rechecks, which confirm signed tokens with the provider.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[non_exhaustive]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema), schemars(inline))]
pub struct RecheckStatus {
    /// The issuer whose tokens are rechecked.
    pub issuer: String,
    /// For how many seconds a response of the provider confirms a token.
    pub lifetime_seconds: u64,
    /// How far behind the rechecks are: the longest time, in seconds, by which the recheck of an accepted token was
    /// overdue. Covers the requests of about the last minute.
    pub lag_seconds: u64,
    /// How often a token passed on its signature alone, because the provider cannot check that token.
    pub unsupported: u64,
    /// Number of failed calls since the last successful call.
    pub failures: u32,
    /// Whether the circuit breaker is open. While it is, signatures decide, and sensitive routes return 503.
    #[serde(rename = "open")]
    pub(crate) circuit_open: bool,
    /// The most recent error.
    #[serde(rename = "trouble")]
    pub(crate) last_error: Option<String>,
    /// Whether the provider reports every token as inactive, which suggests a wrong setup. The most recent error then
    /// says what to check.
    pub all_inactive: bool,
}

impl RecheckStatus {
    /// Whether the circuit breaker is open. While it is, signatures decide, and sensitive routes return 503.
    #[must_use]
    pub const fn circuit_open(&self) -> bool {
        self.circuit_open
    }

    /// The most recent error.
    #[must_use]
    pub fn last_error(&self) -> Option<&str> {
        self.last_error.as_deref()
    }
}

impl Rechecker {
    /// `all_verdicts` is the cache tag that all verdicts have, so that one invalidation can clear them all.
    pub(crate) fn new(
        issuer: &str,
        provider: Arc<dyn TokenSource>,
        mut rules: UpstreamRules,
        node: &Arc<Node>,
        caches: &Arc<Caches>,
        all_verdicts: ScopeId,
    ) -> Self {
        // Cache "inactive" no longer than "active", so that a reactivation takes effect as fast as a deactivation.
        rules.inactive_lifetime = rules.inactive_lifetime.min(rules.lifetime);
        // While the provider fails, the signature decides, so no response is kept for stale-serve.
        rules.stale_for = Duration::ZERO;
        let accepts_bound_tokens = provider.accepts_bound_tokens();
        let inactive_records = Arc::new(InactiveRecords::new(node, issuer, &rules));
        let source = Arc::new(RecheckSource::new(provider, Arc::clone(&inactive_records)));
        let upstream = Arc::new(Upstream::new(issuer, source, rules, node, caches, all_verdicts).for_rechecks());
        inactive_records.attach(&upstream);
        Self {
            inactive_records,
            upstream,
            lag: LagGauge::default(),
            accepts_bound_tokens,
            unsupported: AtomicU64::new(0),
            has_result: AtomicBool::new(false),
        }
    }

    pub(crate) fn lifetime(&self) -> Duration {
        self.upstream.rules.lifetime
    }

    pub(crate) fn count_active(&self, node: &Node) {
        node.counters.rechecks_active.add();
        self.has_result.store(true, Ordering::Relaxed);
    }

    /// Counts an inactive token. Warns if no recheck had a result before, because the setup may then be wrong.
    pub(crate) fn count_inactive(&self, node: &Node, token: &[u8]) {
        node.counters.rechecks_inactive.add();
        if !self.has_result.swap(true, Ordering::Relaxed)
            && let Some(advice) = self
                .upstream
                .advise_on_inactive(token, node.issuer_now(self.upstream.issuer()).wall)
        {
            tracing::warn!(
                target: TARGET,
                issuer = self.upstream.issuer(),
                "the first recheck found an inactive token: {advice}"
            );
        }
    }

    /// Counts a token that the provider cannot check.
    pub(crate) fn count_unsupported(&self, node: &Node) {
        node.counters.rechecks_unsupported.add();
        self.unsupported.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn find_problems(&self, review: &mut Review<'_>) {
        let status = self.status(review.now.boot);
        let is_failing = self.upstream.find_problems(review);
        if !is_failing && status.lag_seconds > status.lifetime_seconds {
            let cause = format!(
                "a token was accepted {} s after its recheck was due",
                status.lag_seconds
            );
            review.raise(kinds::RECHECKS_BEHIND, Some(&status.issuer), &cause);
        }
        self.upstream.find_unsupported_tokens(review, status.unsupported);
    }

    pub(crate) fn status(&self, now: Moment) -> RecheckStatus {
        let upstream = self.upstream.status();
        RecheckStatus {
            issuer: upstream.issuer,
            lifetime_seconds: self.lifetime().as_secs(),
            lag_seconds: self.lag.seconds(now),
            unsupported: self.unsupported.load(Ordering::Relaxed),
            failures: upstream.failures,
            circuit_open: upstream.circuit_open,
            last_error: upstream.last_error,
            all_inactive: upstream.all_inactive,
        }
    }
}
