//! A node's statistics and health. Some public names call a stored revocation a mark. An *extended* revocation matches
//! tokens by a claim, or by two values at once, such as a subject and a client. The *generic cache* holds the user's
//! own data.

use std::collections::BTreeMap;

use serde::Serialize;

use super::AuthMesh;
use crate::base::problems::{Problem, ProblemKind, Severity, kinds};
use crate::base::telemetry::{Counts, Latency, NamespaceStats};
use crate::cluster::cache::cluster_namespaces;
use crate::cluster::node::{Coherence, GossipHealth, GossipStats};
use crate::mesh::review::review_problems;
use crate::revoke::follow::ControlScopes;
use crate::verify::introspection::UpstreamStatus;
use crate::verify::issuer::IssuerStatus;
use crate::verify::misses::{MissReport, Usage};
use crate::verify::recheck::RecheckStatus;
use crate::verify::verifier::AgeLimit;

/// A node's statistics since it started.
#[derive(Debug, Clone, PartialEq, Serialize)]
#[non_exhaustive]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
pub struct Stats {
    /// The node's name.
    pub node: String,
    /// The node's version of authmesh.
    pub version: &'static str,
    /// Seconds since the node started.
    pub uptime_seconds: u64,
    /// The node's event counters.
    pub counts: Counts,
    /// Number of rejected requests, by reason.
    ///
    /// Counts only requests that an adapter rejected, such as the tower layer or the server.
    pub refusals: BTreeMap<&'static str, u64>,
    /// The share of accepted tokens that were served from L1 (the in-process cache), from 0 to 1. It includes the hits
    /// that followers have reported. `None` until a token has been accepted.
    pub hit_rate: Option<f64>,
    /// Approximate number of verdicts (cached results of token checks) in L1.
    pub verdicts: u64,
    /// Size of the verdicts in L1, in bytes, including overhead. Accurate to 5 %.
    pub verdict_bytes: u64,
    /// Approximate number of generic cache entries in L1.
    pub entries: u64,
    /// Approximate size of the generic cache entries in L1, in bytes. Each value counts with its size as JSON.
    pub entry_bytes: u64,
    /// The counters of the generic cache, by namespace.
    pub namespaces: Vec<NamespaceStats>,
    /// The current memory limit for verdicts, in bytes. If both caches share one limit, it also covers the generic
    /// cache.
    ///
    /// See [`CacheMemory`](crate::CacheMemory).
    pub verdict_bytes_limit: u64,
    /// The current memory limit for verdicts and the generic cache together, in bytes.
    pub memory_bytes_limit: u64,
    /// The temporary limit on the age of verdicts. `None` if no such limit is in effect.
    pub verdict_age_limit: Option<AgeLimit>,
    /// The temporary limit for the followers of all nodes. `None` if no such limit is in effect.
    pub follower_age_limit: Option<AgeLimit>,
    /// The latency of token checks.
    pub latency: Latency,
    /// The number of revocations in effect.
    #[serde(rename = "marks")]
    pub(crate) revocations: usize,
    /// The number of revocations at which the node stops creating new ones.
    #[serde(rename = "mark_cap")]
    pub(crate) max_revocations: usize,
    /// Number of cache tags and namespaces that were invalidated within about a day. They do not count as revocations.
    pub invalidated_tags: usize,
    /// Number of revocations and cache invalidations that are waiting to be committed.
    pub outbox: usize,
    /// Seconds by which the node's wall clock is ahead of Redis's clock, or negative if it is behind. Accurate to 1 s.
    /// `None` without Redis, and until the clocks have been compared.
    pub clock_ahead_seconds: Option<i64>,
    /// Duration of a call to Redis, in milliseconds. The node measures it every 10 s while Redis is available. `None`
    /// without Redis, and before the first measurement.
    pub redis_round_trip_ms: Option<u64>,
    /// Gossip statistics. `None` if the node does not use gossip.
    pub gossip: Option<GossipStats>,
}

impl Stats {
    /// The number of revocations in effect.
    #[must_use]
    pub const fn revocations(&self) -> usize {
        self.revocations
    }

    /// The limit that [`Builder::max_revocations`](crate::Builder::max_revocations) has set.
    #[must_use]
    pub const fn max_revocations(&self) -> usize {
        self.max_revocations
    }
}

/// The health of a node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[non_exhaustive]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
pub struct Health {
    /// The overall status, which follows from the most severe problem.
    pub status: Status,
    /// Everything that the node knows to be wrong now, with the most severe problems first. The list has at most 16
    /// problems of each kind.
    pub problems: Vec<Problem>,
    /// Whether the node is coherent: it can prove that it has every revocation.
    pub coherent: bool,
    /// Seconds for which the node has been blind (not coherent). `None` if the node is coherent, or has never been
    /// coherent.
    pub blind_for_seconds: Option<u64>,
    /// Seconds until the node becomes blind if Redis stays unavailable. `None` if Redis is available, or the node is
    /// already blind.
    pub blind_in_seconds: Option<u64>,
    /// Whether the node can take traffic: [`AuthMesh::is_ready`].
    pub ready: bool,
    /// The current error with Redis, with loading the revocations or with the clock. `None` if there is no such error.
    /// `problems` is more complete.
    #[serde(rename = "trouble")]
    pub(crate) current_error: Option<String>,
    /// Whether the node uses Redis and can reach it.
    pub redis: RedisHealth,
    /// Counts of the token checks since the node started.
    pub validations: Validations,
    /// The state of each issuer and its signing keys.
    pub issuers: Vec<IssuerStatus>,
    /// The state of each identity provider that the node calls to validate tokens.
    pub upstreams: Vec<UpstreamStatus>,
    /// The state of the rechecks, for each issuer that has them.
    pub rechecks: Vec<RecheckStatus>,
    /// The state of gossip. `None` if the node does not use gossip.
    pub gossip: Option<GossipHealth>,
}

impl Health {
    /// The current error with Redis, with loading the revocations or with the clock. `None` if there is no such error.
    /// `problems` is more complete.
    #[must_use]
    pub fn current_error(&self) -> Option<&str> {
        self.current_error.as_deref()
    }
}

/// Whether a node can reach Redis.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema), schemars(inline))]
pub enum RedisHealth {
    /// The node can reach Redis.
    Connected,
    /// The node cannot reach Redis. `trouble` gives the reason.
    Unavailable,
    /// The node does not use Redis.
    NotUsed,
}

/// The number of tokens that were checked and the number that were accepted. The JSON form adds their ratio as `share`,
/// which is `null` before the first check.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema), schemars(inline))]
#[serde(into = "ValidationsWithShare")]
#[non_exhaustive]
pub struct Validations {
    /// Number of token checks, including checks that could not be completed.
    pub total: u64,
    /// Number of checks that accepted the token.
    pub successful: u64,
}

impl Validations {
    /// The share of accepted tokens, from 0 to 1.
    #[must_use]
    pub fn success_rate(&self) -> Option<f64> {
        (self.total > 0).then(|| self.successful as f64 / self.total as f64)
    }
}

/// [`Validations`] as JSON.
#[derive(Serialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
struct ValidationsWithShare {
    /// Number of token checks since the node started.
    total: u64,
    /// Number of checks that accepted the token.
    successful: u64,
    /// The share of checks that accepted the token, from 0 to 1. `None` before the first check.
    share: Option<f64>,
}

impl From<Validations> for ValidationsWithShare {
    fn from(validations: Validations) -> Self {
        Self {
            total: validations.total,
            successful: validations.successful,
            share: validations.success_rate(),
        }
    }
}

/// A summary of a node's health.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema), schemars(inline))]
pub enum Status {
    /// The node has no problems, or only warnings.
    Ok,
    /// The node is coherent, but has a problem that is more than a warning.
    Degraded,
    /// The node is blind: it cannot prove that it has every revocation.
    Blind,
}

impl AuthMesh {
    /// The statistics of the node.
    #[must_use]
    pub fn stats(&self) -> Stats {
        let shared = &self.0.shared;
        let node = self.node();
        let counts = node.counters.read();
        let uncommitted = node.machine().unlogged();
        // Take the read lock only once: a second one could deadlock with a writer that waits for the first.
        let table = node.revocations();
        let revocations = table.revocation_count();
        let invalidated_tags = table.tag_count();
        let revocation_cap = table.cap();
        drop(table);
        let accepted = counts.accepted();
        Stats {
            node: node.name.clone(),
            version: env!("CARGO_PKG_VERSION"),
            uptime_seconds: shared.now().since(self.0.started).as_secs(),
            counts,
            refusals: node.reports.refused(),
            hit_rate: (accepted > 0).then(|| counts.l1_hits() as f64 / accepted as f64),
            verdicts: shared.verdicts.entry_count(),
            verdict_bytes: shared.verdicts.weighted_size(),
            entries: shared.caches.entries.entry_count(),
            entry_bytes: shared.caches.entries.weighted_size(),
            namespaces: node.counters.namespaces.stats(shared.now()),
            verdict_bytes_limit: shared.verdicts.limit(),
            memory_bytes_limit: shared.verdicts.limit_with(&shared.caches.entries),
            verdict_age_limit: self.verdict_age_limit(),
            follower_age_limit: ControlScopes::new(self.node()).age_limit(self.node()),
            latency: shared.latencies.read(),
            revocations,
            max_revocations: revocation_cap,
            invalidated_tags,
            outbox: uncommitted,
            clock_ahead_seconds: node.clock_ahead(),
            redis_round_trip_ms: node
                .redis_round_trip()
                .map(|time| u64::try_from(time.as_millis()).unwrap_or(u64::MAX)),
            gossip: node.gossip_stats(),
        }
    }

    /// The counters of the generic cache, summed over all members that share theirs. For authmesh's own crates.
    #[doc(hidden)]
    pub async fn cluster_namespaces(&self) -> Vec<NamespaceStats> {
        cluster_namespaces(self.node(), &self.0.shared.caches).await
    }

    /// The health of the node.
    #[must_use]
    pub fn health(&self) -> Health {
        let (problems, coherence) = review_problems(&self.0.shared);
        let now = self.0.shared.now();
        let issuers: Vec<_> = self.0.shared.all_issuers().map(|issuer| issuer.status(now)).collect();
        let upstreams: Vec<_> = self.0.shared.upstreams.values().map(|up| up.status()).collect();
        let rechecks: Vec<_> = self.0.shared.rechecks.values().map(|one| one.status(now)).collect();

        let find = |kind: &ProblemKind| problems.iter().find(|problem| problem.kind == kind.name);
        let redis_error = find(kinds::REDIS_UNAVAILABLE).map(|problem| problem.cause.clone());
        let error = self.node().loading_error(redis_error).or_else(|| {
            let problem = find(kinds::COMMITS_FAILING).or(find(kinds::CLOCK_WRONG))?;
            Some(format!("{}: {}", problem.summary, problem.cause))
        });

        // Only the node's own checks, because a follower's hit may be a token that it then rejects as revoked.
        let counts = Counts {
            follower_hits: 0,
            ..self.node().counters.read()
        };

        Health {
            status: match problems.iter().map(|problem| problem.severity).max() {
                None | Some(Severity::Warning) => Status::Ok,
                Some(Severity::Degraded) => Status::Degraded,
                Some(Severity::Blind) => Status::Blind,
            },
            problems,
            coherent: coherence.is_coherent(),
            blind_for_seconds: match coherence {
                Coherence::Blind(blind_for) => Some(blind_for.as_secs()),
                _ => None,
            },
            blind_in_seconds: self.node().time_until_blind().map(|time| time.as_secs()),
            ready: self.is_ready(),
            redis: match (self.node().log_error(), self.node().uses_redis()) {
                (_, false) => RedisHealth::NotUsed,
                (None, true) => RedisHealth::Connected,
                (Some(_), true) => RedisHealth::Unavailable,
            },
            current_error: error,
            validations: Validations {
                total: counts.answers(),
                successful: counts.accepted(),
            },
            issuers,
            upstreams,
            rechecks,
            gossip: self.node().gossip_health(),
        }
    }

    /// Raises a problem of a kind that another crate has declared, or clears it if `cause` is `None`. For authmesh's
    /// own crates.
    #[doc(hidden)]
    pub fn set_problem(&self, kind: &'static ProblemKind, subject: Option<&str>, cause: Option<&str>) {
        self.node().problems.set(self.node().now(), kind, subject, cause);
    }

    /// Raises the problem `database_failing`, or clears it if `error` is `None`. For authmesh's own crates.
    #[doc(hidden)]
    pub fn set_database_error(&self, error: Option<&str>) {
        self.set_problem(crate::base::problems::kinds::DATABASE_FAILING, None, error);
    }

    /// Adds a follower's report to the node's hit rate and miss report. For authmesh's own crates.
    #[doc(hidden)]
    pub fn count_follower_checks(&self, hits: u64, misses: u64) {
        self.node().counters.follower_hits.add_reported(hits);
        let shared = &self.0.shared;
        shared.misses.record_follower_report(shared.now(), hits, misses);
    }

    /// The clients, issuers and user agents that caused the most L1 misses in the last hour, with advice. The usual
    /// cause is a client that fetches a new token for every call.
    #[must_use]
    pub fn misses(&self) -> MissReport {
        let shared = &self.0.shared;
        let usage = Usage {
            verdicts: shared.verdicts.entry_count(),
            bytes: shared.verdicts.weighted_size(),
            limit: shared.verdicts.limit(),
        };
        shared.misses.report(shared.now(), usage)
    }
}
