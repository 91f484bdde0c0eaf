//! The settings of a part of the cache.

use std::time::Duration;

use authmesh_proto::fill::FillConfig;
use authmesh_proto::internal::FIRST_HEDGE_DELAY;

use crate::base::error::BuildError;
use crate::base::limits;
use crate::cluster::node::WhenBlind;

/// After the node has been blind for this long, L1 is bypassed and the loader runs.
const DEFAULT_MAX_BLIND_TIME: Duration = Duration::from_secs(300);
const DEFAULT_REFRESH_TIMEOUT: Duration = Duration::from_secs(10);
const MAX_NAME_BYTES: usize = 128;
/// The prefixes of authmesh's own namespaces. A caller who could declare them could read and replace provider responses
/// and token records.
const RESERVED_PREFIXES: [&str; 2] = ["authmesh/", "authmesh-tokens/"];

/// A part of the cache that can be cleared as a whole.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Namespace {
    pub(super) name: String,
    pub(super) lifetime: Duration,
    pub(super) stale_for: Option<Duration>,
    pub(super) l2: bool,
    pub(super) when_blind: WhenBlind,
    pub(super) holds_provider_responses: bool,
    load_timeout: Option<Duration>,
}

impl Namespace {
    /// A namespace with this name of 1 to 128 bytes.
    #[must_use]
    pub fn new(name: impl Into<String>) -> Self {
        Self {
            name: name.into(),
            lifetime: Duration::from_secs(300),
            stale_for: None,
            load_timeout: None,
            l2: true,
            when_blind: WhenBlind::Serve {
                at_most: DEFAULT_MAX_BLIND_TIME,
            },
            holds_provider_responses: false,
        }
    }

    /// The reserved prefix that the name starts with, if any.
    pub(crate) fn reserved(&self) -> Option<&'static str> {
        RESERVED_PREFIXES
            .into_iter()
            .find(|prefix| self.name.starts_with(prefix))
    }

    /// The name in metrics and statistics, with control characters escaped.
    pub(super) fn label(&self) -> String {
        let mut label = String::with_capacity(self.name.len());
        for character in self.name.chars() {
            if character.is_control() {
                label.extend(character.escape_default());
            } else {
                label.push(character);
            }
        }
        label
    }

    /// Declares that the values are provider responses, which are refreshed before they expire. Nodes may then hold
    /// different valid values, so the background check that compares the caches of nodes skips them. Unlike other
    /// values, they stay in L1 if Redis loses writes.
    pub(crate) fn holds_provider_responses(mut self) -> Self {
        self.holds_provider_responses = true;
        self
    }

    /// How long an entry lives. At most 24 h. Default: 5 min.
    #[must_use]
    pub fn lifetime(mut self, lifetime: Duration) -> Self {
        self.lifetime = lifetime;
        self
    }

    /// Serves an expired value for this much longer while its loader fails or takes over 250 ms. A read in the last tenth
    /// of the lifetime also refreshes the value in the background. Zero only refreshes. Default: off.
    ///
    /// An invalidated value is never served, and a blind node serves no stale values. Together with the lifetime, this
    /// is at most 24 h.
    ///
    /// Only `get_or_load` and its variants return stale values. After one reader has waited, later readers get the
    /// stale value at once, unless the key was idle for over 10 s. While loads fail, the cluster retries about once a
    /// second, or each node does if the value is not in L2. Failures never extend this time. A new node gets stale
    /// values from L2.
    ///
    /// **Every error of the loader means "unavailable".** Return a value, such as `Ok(None)`, for a deleted row.
    #[must_use]
    pub fn stale_for(mut self, stale_for: Duration) -> Self {
        self.stale_for = Some(stale_for);
        self
    }

    /// Drops a loader that takes longer, and returns [`CacheError::Timeout`](crate::CacheError::Timeout). Other nodes
    /// wait that long for the load before they start their own. Default: 10 s with [`Namespace::stale_for`], and
    /// otherwise none.
    ///
    /// Without a timeout, a new caller adds a load after 10 s, then after 20 s more, and so on. The first value serves
    /// all callers, and the other loaders are dropped. Other nodes start their own load after 10 s.
    ///
    /// A read that first waits for another node can take twice the timeout. If the loading node dies, the others take
    /// over within 1 s.
    #[must_use]
    pub fn load_timeout(mut self, timeout: Duration) -> Self {
        self.load_timeout = Some(timeout);
        self
    }

    /// Whether nodes share entries through Redis. Counters and
    /// [`Cache::insert_if_absent`](super::Cache::insert_if_absent) always use Redis. Default: yes.
    #[must_use]
    pub fn l2(mut self, l2: bool) -> Self {
        self.l2 = l2;
        self
    }

    /// Whether to serve from L1 while the node is blind. Otherwise the loader runs. Default: for at most 5 min.
    #[must_use]
    pub fn when_blind(mut self, rule: WhenBlind) -> Self {
        self.when_blind = rule;
        self
    }

    pub(super) fn check(&self) -> Result<(), BuildError> {
        if self.name.is_empty() || self.name.len() > MAX_NAME_BYTES {
            return Err(BuildError::new("namespace", "its name must have 1 to 128 bytes"));
        }
        if self.lifetime.is_zero() || self.lifetime > limits::ENTRY_LIFETIME {
            return Err(BuildError::new("lifetime", "must be more than zero and at most 24 h"));
        }
        if self.stale_for > Some(limits::ENTRY_LIFETIME - self.lifetime) {
            let problem =
                "must be at most 24 h together with the lifetime, because a tag's invalidation lasts that long";
            return Err(BuildError::new("stale_for", problem));
        }
        if self.load_timeout == Some(Duration::ZERO) {
            return Err(BuildError::new("load_timeout", "must be more than zero"));
        }
        Ok(())
    }

    /// Whether reads refresh ahead and get stale values. For provider responses, the verifier decides both.
    pub(super) const fn serves_stale(&self) -> bool {
        self.stale_for.is_some() && !self.holds_provider_responses
    }

    /// Whether a load can hang for good. Calls to a provider have their own timeout.
    pub(super) const fn has_unbounded_loads(&self) -> bool {
        self.load_timeout.is_none() && self.stale_for.is_none() && !self.holds_provider_responses
    }

    /// A token check waits `token_wait` for another node's load. Other reads wait as long as for a load on this node.
    pub(super) fn fill_config(&self, token_wait: Duration) -> FillConfig {
        let is_for_tokens = self.holds_provider_responses || self.reserved().is_some();
        FillConfig {
            wait: if is_for_tokens { token_wait } else { FIRST_HEDGE_DELAY },
            load_timeout: self
                .load_timeout
                .or(self.serves_stale().then_some(DEFAULT_REFRESH_TIMEOUT)),
            ..FillConfig::DEFAULT
        }
    }
}
