//! Counters, timings and spans.
//!
//! Counters are plain atomics, which OpenTelemetry reads when it collects metrics. Slow operations also have timings
//! ([`timings`]) and spans ([`spans`]); cache hits do not. A span would double the time of a hit.

mod catalog;
mod latency;
mod namespaces;
mod refusals;
mod rollouts;
mod spans;
mod timings;

use std::sync::atomic::{AtomicU64, Ordering};

use crate::base::thread;

pub use catalog::{Metric, MetricAttribute, MetricKind, metrics};
pub(crate) use latency::Latencies;
pub use latency::{Latency, LatencyHistogram};
pub(crate) use namespaces::NamespaceCounters;
pub use namespaces::NamespaceStats;
pub use rollouts::{RolloutCounters, RolloutResult};
pub(crate) use spans::{
    BATCH_SPAN, Empty, SPAN_TARGET, has_parent_span, is_in_batch, key_span, record_failure, span, span_at,
};
pub(crate) use timings::{Attribute, Timer, Timing, Timings, attr_value};

#[derive(Debug, Default)]
pub(crate) struct Counter(AtomicU64);

impl Counter {
    pub(crate) fn add(&self) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }

    /// Adds a number from outside. The counter stops at a value that leaves room for sums with other counters.
    pub(crate) fn add_reported(&self, count: u64) {
        let _ = self.0.fetch_update(Ordering::Relaxed, Ordering::Relaxed, |sum: u64| {
            Some(sum.saturating_add(count).min(u64::MAX / 4))
        });
    }

    pub(crate) fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

/// A counter for cache hits. Each thread adds to its own shard, to avoid contention.
#[derive(Debug)]
pub(crate) struct HotCounter(Box<[CounterShard; 2 * SHARDS]>);

/// This many threads own a shard. All later threads share as many shards again.
const SHARDS: usize = 16;

/// Aligned to avoid false sharing.
#[derive(Debug, Default)]
#[repr(align(128))]
struct CounterShard(AtomicU64);

impl HotCounter {
    #[inline]
    pub(crate) fn add(&self) {
        let thread = thread::number();
        if thread < SHARDS {
            // No other thread writes this shard, so it needs no locked instruction.
            let count = &self.0[thread].0;
            count.store(count.load(Ordering::Relaxed) + 1, Ordering::Relaxed);
        } else {
            self.0[SHARDS + thread % SHARDS].0.fetch_add(1, Ordering::Relaxed);
        }
    }

    pub(crate) fn get(&self) -> u64 {
        let shards = self.0.iter().map(|shard| shard.0.load(Ordering::Relaxed));
        shards.fold(0, u64::wrapping_add)
    }
}

impl Default for HotCounter {
    fn default() -> Self {
        Self(Box::new(std::array::from_fn(|_| CounterShard::default())))
    }
}

macro_rules! counter {
    () => {
        Counter
    };
    (hot) => {
        HotCounter
    };
}

/// Declares the atomic `Counters` and their public copy `Counts`, from lines of the form
/// `pub field: "metric", "attribute" = "value";`. A field that is marked `(hot)` is a [`HotCounter`].
macro_rules! counters {
    ($($(#[$doc:meta])* $visibility:vis $field:ident $(($kind:tt))?: $metric:literal $(, $label:literal = $value:literal)* ;)*) => {
        #[derive(Debug, Default)]
        pub(crate) struct Counters {
            $(pub(crate) $field: counter!($($kind)?),)*
            pub(crate) follower_hits: Counter,
            /// Counts the hits, L2 reads and loads of the generic cache.
            pub(crate) namespaces: namespaces::Namespaces,
            pub(crate) rollouts: rollouts::Rollouts,
        }

        /// A node's counters since it started.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, Default, serde::Serialize)]
        #[non_exhaustive]
        #[cfg_attr(feature = "schemars", derive(schemars::JsonSchema), schemars(inline))]
        pub struct Counts {
            $($(#[$doc])* $visibility $field: u64,)*
            /// Token checks that followers answered from their own L1 caches, as they have reported to this node.
            pub follower_hits: u64,
        }

        impl Counters {
            pub(crate) fn read(&self) -> Counts {
                let counts = self.read_series();
                Counts { verified: counts.verified + counts.bypassed, ..counts }
            }

            /// The series of a metric must not overlap, so `verified` excludes `bypassed` here.
            pub(crate) fn read_series(&self) -> Counts {
                let counts = Counts { $($field: self.$field.get(),)* follower_hits: self.follower_hits.get() };
                self.namespaces.add_totals(counts)
            }
        }

        impl Counts {
            pub(crate) const fn l1_hits(&self) -> u64 {
                self.hits + self.blind_hits + self.follower_hits
            }

            pub(crate) const fn accepted(&self) -> u64 {
                self.l1_hits() + self.verified + self.blind_verified + self.l2 + self.stale
            }

            /// All verifications, including rejections and errors.
            pub(crate) const fn answers(&self) -> u64 {
                self.accepted() + self.refused + self.revoked + self.upstream_unavailable + self.blind_denied
            }

            /// The counters as (metric name, labels, count).
            pub(crate) fn rows(&self) -> Vec<(&'static str, &'static [(&'static str, &'static str)], u64)> {
                vec![$(($metric, &[$(($label, $value)),*] as &[_], self.$field),)*]
            }
        }
    };
}

counters! {
    /// Tokens accepted from L1 (the in-process cache).
    pub hits (hot): "authmesh.verify.answers", "outcome" = "hit", "level" = "l1";
    /// Tokens accepted after a signature check or a call to the provider.
    pub verified: "authmesh.verify.answers", "outcome" = "verified", "level" = "source";
    /// The part of `verified` that bypassed the cache, in a rollout or with a maximum age of zero.
    pub bypassed: "authmesh.verify.answers", "outcome" = "verified", "level" = "bypass";
    /// Tokens accepted from L1 while the node was blind, as `when_blind` allowed.
    pub blind_hits (hot): "authmesh.verify.answers", "outcome" = "blind", "level" = "l1";
    /// Tokens verified and accepted while the node was blind, as `when_blind` allowed.
    pub blind_verified: "authmesh.verify.answers", "outcome" = "blind", "level" = "source";
    /// Tokens accepted from a provider's response in L2 (the shared cache in Redis).
    pub l2: "authmesh.verify.answers", "outcome" = "l2", "level" = "l2";
    /// Tokens accepted from an expired verdict while the provider was slow or unavailable (stale-serve).
    pub stale: "authmesh.verify.answers", "outcome" = "stale", "level" = "l1";
    /// Tokens rejected as invalid.
    pub refused: "authmesh.verify.answers", "outcome" = "refused";
    /// Tokens rejected as revoked.
    pub revoked: "authmesh.verify.answers", "outcome" = "revoked";
    /// Tokens that could not be checked because an issuer or a provider was unavailable.
    #[serde(rename = "could_not_ask")]
    pub(crate) upstream_unavailable: "authmesh.verify.answers", "outcome" = "could_not_ask";
    /// Tokens that could not be checked because the node was blind and `when_blind` did not allow serving.
    pub blind_denied: "authmesh.verify.answers", "outcome" = "blind_denied";
    /// Bound tokens with a valid proof of possession.
    pub possession_proven: "authmesh.possession", "result" = "proven";
    /// Bound tokens without a valid proof, and unbound tokens where only bound tokens are accepted.
    pub possession_refused: "authmesh.possession", "result" = "refused";
    /// DPoP proofs rejected as replays.
    pub possession_replayed: "authmesh.possession", "result" = "replayed";
    /// DPoP proofs that lacked the required nonce. The node sent the client a nonce.
    pub possession_nonces: "authmesh.possession", "result" = "nonce_demanded";
    /// DPoP proofs rejected because the replay cache was full.
    pub possession_full: "authmesh.possession", "result" = "full";
    /// L1 entries that were evicted because they were no longer valid.
    #[serde(rename = "voided")]
    pub(crate) l1_invalidated: "authmesh.l1.voided";
    /// Successful JWKS fetches.
    pub key_fetches_ok: "authmesh.keys.fetches", "result" = "ok";
    /// Failed JWKS fetches.
    pub key_fetches_failed: "authmesh.keys.fetches", "result" = "failed";
    /// JWKS fetches that were avoided because another node supplied the JWKS.
    #[serde(rename = "key_sets_taken")]
    pub(crate) key_fetches_shared: "authmesh.keys.fetches", "result" = "shared";
    /// JWKS refreshes that were skipped because another node's fetch had just failed, or the budget was exhausted.
    #[serde(rename = "key_trips_refused")]
    pub(crate) key_fetches_skipped: "authmesh.keys.fetches", "result" = "refused";
    /// Signing keys that were added.
    pub keys_added: "authmesh.keys.changes", "change" = "added";
    /// Signing keys that were removed or replaced.
    pub keys_removed: "authmesh.keys.changes", "change" = "removed";
    /// Signing keys that were rejected because they reused the `kid` of another key.
    pub keys_refused: "authmesh.keys.changes", "change" = "refused";
    /// Signing keys that were skipped as unusable.
    pub keys_skipped: "authmesh.keys.skipped";
    /// Issuers learned from a template.
    pub issuers_learned: "authmesh.issuers", "event" = "learned";
    /// Issuers that were not learned because the budget was exhausted.
    pub issuers_refused: "authmesh.issuers", "event" = "refused";
    /// Learned issuers whose first JWKS fetch failed.
    pub issuers_failed: "authmesh.issuers", "event" = "failed";
    /// Learned issuers that were evicted to make room for other issuers.
    pub issuers_evicted: "authmesh.issuers", "event" = "evicted";
    /// Calls to a provider that reported the token as active.
    pub upstream_active: "authmesh.upstream.calls", "result" = "active";
    /// Calls to a provider that reported the token as inactive.
    pub upstream_inactive: "authmesh.upstream.calls", "result" = "inactive";
    /// Calls to a provider that failed.
    pub upstream_failed: "authmesh.upstream.calls", "result" = "failed";
    /// Calls to a provider that a limit or the circuit breaker prevented.
    #[serde(rename = "upstream_not_asked")]
    pub(crate) upstream_skipped: "authmesh.upstream.calls", "result" = "not_asked";
    /// Cached provider responses that were refreshed before they expired.
    pub upstream_refreshes: "authmesh.upstream.refreshes";
    /// Rechecks that confirmed a token, with a response from the provider or from a cache.
    pub rechecks_active: "authmesh.rechecks", "result" = "active";
    /// Rechecks that rejected a token, because the provider has reported it as inactive.
    pub rechecks_inactive: "authmesh.rechecks", "result" = "inactive";
    /// Rechecks of tokens that the provider cannot check. These tokens passed on their signature.
    pub rechecks_unsupported: "authmesh.rechecks", "result" = "unsupported";
    /// Rechecks that got no usable response.
    pub rechecks_failed: "authmesh.rechecks", "result" = "failed";
    /// Statements (revocations and cache invalidations) that this node created.
    pub statements_made: "authmesh.statements", "direction" = "made";
    /// Statements applied from the revocation log.
    pub statements_applied: "authmesh.statements", "direction" = "applied";
    /// Logout tokens whose revocation was committed.
    pub logouts: "authmesh.logouts", "outcome" = "committed";
    /// Logout tokens whose revocation was not committed in time.
    pub logouts_unconfirmed: "authmesh.logouts", "outcome" = "unconfirmed";
    /// Logout tokens that named a session although no accepted token of the issuer had a session ID.
    pub logouts_without_session: "authmesh.logouts_without_session";
    /// Logout tokens rejected as invalid.
    pub logouts_refused: "authmesh.logouts", "outcome" = "refused";
    /// Logout tokens that failed for other reasons.
    pub logouts_failed: "authmesh.logouts", "outcome" = "failed";
    /// Statements applied from gossip before they arrived through the revocation log.
    pub gossip_applied: "authmesh.statements", "direction" = "heard";
    /// Statements that were lost. The node invalidated their channels.
    pub gossip_lost: "authmesh.statements", "direction" = "lost";
    /// Malformed gossip messages from members.
    pub gossip_malformed: "authmesh.gossip.malformed";
    /// Values or statements that could not be decrypted.
    #[serde(rename = "unopened")]
    pub(crate) decryption_failures: "authmesh.unopened";
    /// Failed attempts to write the revocation snapshot.
    pub snapshot_failures: "authmesh.snapshot.failures";
    /// Pub/sub notifications that were not valid log entries of this protocol version.
    #[serde(rename = "malformed_bells")]
    pub(crate) malformed_notifications: "authmesh.bells.malformed";
    /// Times that the node read a channel's log because a pub/sub message was lost, or was over a second late.
    #[serde(rename = "suspects")]
    pub(crate) suspected_log_gaps: "authmesh.channel.events", "event" = "suspect";
    /// Times that the node adopted a new epoch of a channel's log.
    #[serde(rename = "adoptions")]
    pub(crate) epoch_changes: "authmesh.channel.events", "event" = "adopted";
    /// Times that a channel's log was found to have lost writes.
    pub lost_writes: "authmesh.channel.events", "event" = "lost_writes";
    /// Channels whose whole L2 had to be invalidated, because Redis may have lacked invalidations.
    #[serde(rename = "soiled")]
    pub(crate) commit_queue_overflows: "authmesh.channel.events", "event" = "soiled";
    /// Generic cache reads served from L1.
    pub cache_hits: "authmesh.cache.reads", "outcome" = "hit";
    /// Generic cache reads served from L2.
    pub cache_l2: "authmesh.cache.reads", "outcome" = "l2";
    /// Generic cache reads that ran their loader.
    pub cache_loads: "authmesh.cache.reads", "outcome" = "loaded";
    /// Loader calls that failed.
    pub cache_load_failures: "authmesh.cache.reads", "outcome" = "load_failed";
    /// Calls to L2 that failed.
    pub cache_l2_failures: "authmesh.cache.reads", "outcome" = "l2_failed";
    /// Rounds of consistency checks by the observer.
    pub observations: "authmesh.observer.rounds";
    /// Differences that the observer found and that disappeared within the time limit.
    pub observed_in_flight: "authmesh.observer.in_flight";
    /// Verdicts in L1 that would have been served although their token was revoked.
    #[serde(rename = "inconsistent_marks")]
    pub(crate) inconsistent_verdicts: "authmesh.inconsistencies", "kind" = "marks";
    /// Entries with different values in L1 and L2.
    pub inconsistent_level2: "authmesh.inconsistencies", "kind" = "level2";
    /// Revocations that this node or the table in Redis lacked.
    pub inconsistent_table: "authmesh.inconsistencies", "kind" = "table";
    /// Revocations that this node or a coherent member lacked.
    #[serde(rename = "inconsistent_peer_marks")]
    pub(crate) inconsistent_peer_revocations: "authmesh.inconsistencies", "kind" = "peer_marks";
    /// Entries with a different value on a coherent member.
    pub inconsistent_peer_values: "authmesh.inconsistencies", "kind" = "peer_value";
}

impl Counts {
    /// Tokens that could not be checked because an issuer or a provider was unavailable.
    #[must_use]
    pub const fn upstream_unavailable(&self) -> u64 {
        self.upstream_unavailable
    }

    /// L1 entries that were evicted because they were no longer valid.
    #[must_use]
    pub const fn l1_invalidated(&self) -> u64 {
        self.l1_invalidated
    }

    /// JWKS fetches that were avoided because another node supplied the JWKS.
    #[must_use]
    pub const fn key_fetches_shared(&self) -> u64 {
        self.key_fetches_shared
    }

    /// JWKS refreshes that were skipped because another node's fetch had just failed, or the budget was exhausted.
    #[must_use]
    pub const fn key_fetches_skipped(&self) -> u64 {
        self.key_fetches_skipped
    }

    /// Calls to a provider that a limit or the circuit breaker prevented.
    #[must_use]
    pub const fn upstream_skipped(&self) -> u64 {
        self.upstream_skipped
    }

    /// Values or statements that could not be decrypted.
    #[must_use]
    pub const fn decryption_failures(&self) -> u64 {
        self.decryption_failures
    }

    /// Pub/sub notifications that were not valid log entries of this protocol version.
    #[must_use]
    pub const fn malformed_notifications(&self) -> u64 {
        self.malformed_notifications
    }

    /// Times that the node read a channel's log because a pub/sub message was lost, or was over a second late.
    #[must_use]
    pub const fn suspected_log_gaps(&self) -> u64 {
        self.suspected_log_gaps
    }

    /// Times that the node adopted a new epoch of a channel's log.
    #[must_use]
    pub const fn epoch_changes(&self) -> u64 {
        self.epoch_changes
    }

    /// Channels whose whole L2 had to be invalidated, because Redis may have lacked invalidations.
    #[must_use]
    pub const fn commit_queue_overflows(&self) -> u64 {
        self.commit_queue_overflows
    }

    /// Verdicts in L1 that would have been served although their token was revoked.
    #[must_use]
    pub const fn inconsistent_verdicts(&self) -> u64 {
        self.inconsistent_verdicts
    }

    /// Revocations that this node or a coherent member lacked.
    #[must_use]
    pub const fn inconsistent_peer_revocations(&self) -> u64 {
        self.inconsistent_peer_revocations
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn the_counters_and_the_table_match() {
        let mut counted = BTreeSet::new();
        for (name, attributes, _) in Counts::default().rows() {
            let metric = Metric::named(name).unwrap_or_else(|| panic!("{name} is not in the table"));
            assert_eq!(metric.kind, MetricKind::Counter, "{name}");
            for (key, value) in attributes {
                let attribute = metric.attributes.iter().find(|attribute| attribute.name == *key);
                let attribute = attribute.unwrap_or_else(|| panic!("{name} has no {key}"));
                assert!(attribute.values.contains(value), "{name} has no {key} {value}");
                counted.insert((name, *key, *value));
            }
        }
        // Other modules, authmesh-tokens and the server count these.
        let elsewhere = |metric: &&Metric| {
            metric.name.starts_with("authmesh.gossip.") && metric.name != "authmesh.gossip.malformed"
                || metric.name.starts_with("authmesh.tokens.")
                || metric.name.starts_with("authmesh.follower.")
                || [
                    "authmesh.requests",
                    "authmesh.connections.refused",
                    "authmesh.lines.dropped",
                    "authmesh.cache.events",
                    "authmesh.rollout",
                    "authmesh.sign_outs",
                ]
                .contains(&metric.name)
        };
        let counters = metrics().iter().filter(|metric| metric.kind == MetricKind::Counter);
        for metric in counters.filter(|metric| !elsewhere(metric)) {
            for attribute in metric.attributes {
                for value in attribute.values {
                    let counter = (metric.name, attribute.name, *value);
                    assert!(counted.contains(&counter), "nothing counts {counter:?}");
                }
            }
        }
    }

    #[test]
    fn names_follow_the_conventions_of_opentelemetry() {
        for metric in metrics() {
            let name = metric.name;
            let has_unit = ["_total", "_seconds", "_bytes"].iter().any(|unit| name.ends_with(unit));
            let is_allowed = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || b"._".contains(&byte);
            assert!(!has_unit, "{name}");
            assert!(name.bytes().all(is_allowed), "{name}");
            let below = format!("{name}.");
            let namespace = metrics().iter().find(|other| other.name.starts_with(&below));
            assert_eq!(namespace, None, "{name} is a name and a namespace");
            assert!(!metric.meaning.ends_with('.'), "{name}");
            assert!(!metric.unit.is_empty(), "{name}");
        }
    }

    #[test]
    fn a_hot_counter_loses_nothing_with_more_threads_than_shards() {
        const THREADS: usize = 4 * SHARDS;
        let counter = HotCounter::default();
        std::thread::scope(|scope| {
            for _ in 0..THREADS {
                scope.spawn(|| (0..50_000).for_each(|_| counter.add()));
            }
        });
        assert_eq!(counter.get(), THREADS as u64 * 50_000);
    }
}
