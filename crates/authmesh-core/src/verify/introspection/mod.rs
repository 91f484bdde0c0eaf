//! Token introspection: a provider validates the tokens, and its responses are cached. An *upstream* is such a
//! provider, together with its caches and limits.
//!
//! ```text
//! verifier -> verdict in L1 -> response in L1 -> L2 -> gate (limit, breaker) -> single-flight lock -> provider
//!             (per policy)     (per token, for all policies of all nodes)
//! ```
//!
//! Nodes share only responses about active tokens. Each node applies its own policy and revocations to them. Cache keys
//! are keyed hashes, and values are encrypted. Invalidating a token's entry also invalidates its verdicts.

mod breaker;
mod call;
mod catch_up;
mod diagnosis;
mod failing;
mod gate;
mod inactive;
mod monitor;
mod packed;
mod response;
mod rules;

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use authmesh_proto::ident::{EntryName, ScopeId};
use authmesh_proto::time::{Now, Unix};
use parking_lot::Mutex;
use serde::Serialize;

use crate::base::limits;
use crate::cluster::cache::{Cache, Caches, Namespace};
use crate::cluster::node::{Node, WhenBlind};
use crate::ports::TokenSource;
use crate::verify::issuer::SpellingCheck;
use crate::verify::policy::ClaimNames;

pub(crate) use call::{Freshness, ProviderError};
use diagnosis::InactiveStreak;
use gate::Gate;
pub(crate) use gate::LaneKind;
use inactive::InactiveTokens;
use monitor::Monitor;
pub(crate) use response::{ProviderResponse, ResponseTimes};
pub use rules::UpstreamRules;

/// The cache namespace of the provider's responses. Applications cannot declare a cache with this name.
const RESPONSE_NAMESPACE: &str = "authmesh/upstream";

/// An identity provider that the node calls about tokens, with the caches and limits for those calls.
#[derive(Debug)]
pub(crate) struct Upstream {
    pub(crate) provider: Arc<Provider>,
    pub(crate) rules: UpstreamRules,
    /// The client for the introspection or userinfo endpoint.
    source: Arc<dyn TokenSource>,
    /// The prefix of all cache keys, from [`TokenSource::identity`], so that different endpoints never share responses.
    prefix: Vec<u8>,
    /// The responses about active tokens, in L1 and L2.
    pub(crate) responses: Cache<ProviderResponse>,
    /// The negative cache: tokens that the provider has reported as inactive.
    pub(crate) inactive: InactiveTokens,
    /// Detects that the provider reports every token as inactive.
    streak: Mutex<InactiveStreak>,
    /// The concurrency limit and the circuit breaker.
    gate: Gate,
    monitor: Monitor,
    /// Whether the responses only confirm tokens that have a valid signature.
    is_for_rechecks: bool,
    /// Runs the background refreshes, since hits can occur outside the runtime.
    pub(crate) runtime: tokio::runtime::Handle,
}

/// The part of a provider that verdicts refer to.
#[derive(Debug)]
pub(crate) struct Provider {
    pub(crate) issuer: Arc<str>,
    /// The configured names of claims, such as `tenant`, and where each claim is in a token.
    pub(crate) claims: ClaimNames,
    /// Lets a verdict reach the node through its provider.
    node: Weak<Node>,
    highest_iat: AtomicU64,
    pub(crate) spelling: SpellingCheck,
}

/// The state of an identity provider that the node calls to validate tokens.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[non_exhaustive]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema), schemars(rename = "Upstream"))]
pub struct UpstreamStatus {
    /// The issuer whose tokens the provider validates.
    pub issuer: String,
    /// Number of failed calls since the last successful call.
    pub failures: u32,
    /// Whether the circuit breaker is open. While it is, the node sends the provider only one test call at a time.
    #[serde(rename = "open")]
    pub(crate) circuit_open: bool,
    /// The most recent error.
    #[serde(rename = "trouble")]
    pub(crate) last_error: Option<String>,
    /// Whether the provider reports every token as inactive, which suggests a wrong setup. The most recent error then
    /// says what to check.
    pub all_inactive: bool,
}

impl UpstreamStatus {
    /// Whether the circuit breaker is open. While it is, the node sends the provider only one test call at a time.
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

impl Upstream {
    /// The time by the provider's clock, if the client knows it.
    pub(crate) fn source_time(&self) -> Option<Unix> {
        self.source.time()
    }

    /// The responses get `namespace_tag`, the tag of all cached verdicts, so that one invalidation covers both.
    pub(crate) fn new(
        issuer: &str,
        source: Arc<dyn TokenSource>,
        rules: UpstreamRules,
        node: &Arc<Node>,
        caches: &Arc<Caches>,
        namespace_tag: ScopeId,
    ) -> Self {
        let mut namespace = Namespace::new(RESPONSE_NAMESPACE)
            .lifetime(rules.lifetime)
            .l2(rules.l2)
            // Whether a blind node may serve is decided by the verifier's `when_blind` rule, not by this cache.
            .when_blind(WhenBlind::default())
            // Responses are refreshed before they expire, so nodes may hold different valid ones. This tells the
            // consistency check not to compare them.
            .holds_provider_responses();
        if !rules.stale_for.is_zero() {
            // A stale record must not outlast the invalidation of its tag.
            let limit = limits::ENTRY_LIFETIME.saturating_sub(rules.lifetime);
            namespace = namespace.stale_for(rules.stale_for.min(limit));
        }

        let identity = source.identity();
        let mut prefix = (identity.len() as u64).to_be_bytes().to_vec();
        prefix.extend_from_slice(identity.as_bytes());
        Self {
            provider: Arc::new(Provider {
                issuer: issuer.into(),
                claims: rules.tokens.claims.clone(),
                node: Arc::downgrade(node),
                highest_iat: AtomicU64::new(0),
                spelling: SpellingCheck::default(),
            }),
            source,
            prefix,
            responses: Cache::internal(node, caches, namespace, namespace_tag),
            inactive: InactiveTokens::new(&rules),
            streak: Mutex::default(),
            gate: Gate::new(&rules),
            monitor: Monitor::default(),
            is_for_rechecks: false,
            runtime: tokio::runtime::Handle::current(),
            rules,
        }
    }

    /// Uses this provider only to confirm signed tokens. The `recheck` module then invalidates inactive tokens itself.
    pub(crate) const fn for_rechecks(mut self) -> Self {
        self.is_for_rechecks = true;
        self
    }

    pub(crate) fn issuer(&self) -> &str {
        &self.provider.issuer
    }

    /// The cluster-wide cache key of the response about a token.
    pub(crate) fn entry_name(&self, token: &[u8]) -> EntryName {
        self.responses.name(&[&*self.prefix, token].concat())
    }

    pub(crate) fn status(&self) -> UpstreamStatus {
        let (failures, open) = self.gate.breaker_state();
        let last_error = self.monitor.last_error();
        let diagnosis = self.diagnosis().filter(|_| last_error.is_none());
        UpstreamStatus {
            issuer: self.issuer().to_owned(),
            failures,
            circuit_open: open,
            all_inactive: diagnosis.is_some(),
            last_error: last_error.or(diagnosis),
        }
    }

    /// The response in L1 with its age, if it may be served stale.
    pub(crate) fn stale_response(
        &self,
        node: &Node,
        name: &EntryName,
        now: Now,
        max_age: Duration,
    ) -> Option<(Arc<ProviderResponse>, Duration)> {
        let response = self.responses.cached_or_stale(name)?;
        let age = response.stale_age(&self.rules, now, max_age)?;

        // A request can copy the record of an inactive token from L2 before `catch_up` has found it.
        let inactive_for = self.inactive.called_at(name).map(|at| now.boot.since(at));
        if inactive_for.is_some_and(|time| time.as_secs() <= age.as_secs()) {
            self.invalidate_everywhere(node, *name);
            return None;
        }
        Some((response, age))
    }

    /// Invalidates an inactive token on all nodes.
    pub(crate) fn invalidate_everywhere(&self, node: &Node, name: EntryName) {
        self.responses.forget(&name);
        if node.invalidate_token(name).is_err() {
            // The invalidation cannot be sent to the other nodes, but must take effect on this one.
            node.validity.invalidations.invalidate_entry(&name);
        }
    }
}

impl Provider {
    /// The node, unless it has been dropped.
    pub(crate) fn node(&self) -> Option<Arc<Node>> {
        self.node.upgrade()
    }

    pub(crate) fn record_issued_at(&self, iat: Unix) {
        self.highest_iat.fetch_max(iat, Ordering::AcqRel);
    }

    pub(crate) fn highest_iat(&self) -> Unix {
        self.highest_iat.load(Ordering::Acquire)
    }
}
