//! The report of one round of consistency checks. In its public names, *marks* are revocations, a *peer* is another
//! member, and *generic* entries are the application's own cached data.

use std::fmt;
use std::time::Duration;

use authmesh_proto::time::Unix;
use serde::Serialize;

/// How many differences each comparison tracks.
pub(super) const MAX_TRACKED: usize = 200;

/// A kind of inconsistency.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema), schemars(inline))]
pub enum Inconsistency {
    /// L1 would serve a verdict although this node has a revocation of the token. This must never happen.
    #[serde(rename = "marks")]
    RevokedVerdict,
    /// L1 and L2 have different valid values for the same key.
    Level2,
    /// Redis lacks a revocation that this node has, or has a revocation that this node lacks.
    Table,
    /// A coherent member lacks a revocation that this node has, or has a revocation that this node lacks.
    #[serde(rename = "peer_marks")]
    PeerRevocations,
    /// A coherent member's L1 has a different value for the same key.
    PeerValue,
}

impl Inconsistency {
    /// All kinds.
    pub const ALL: [Self; 5] = [
        Self::RevokedVerdict,
        Self::Level2,
        Self::Table,
        Self::PeerRevocations,
        Self::PeerValue,
    ];

    /// The label for reports, logs and metrics.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::RevokedVerdict => "marks",
            Self::Level2 => "level2",
            Self::Table => "table",
            Self::PeerRevocations => "peer_marks",
            Self::PeerValue => "peer_value",
        }
    }
}

impl fmt::Display for Inconsistency {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// The result of one round of consistency checks.
///
/// The result covers only the sampled entries, at the time of the round. If a source changes without an invalidation,
/// nodes that loaded it at different times appear inconsistent. Nodes that all loaded it before the change appear
/// consistent.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[non_exhaustive]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema), schemars(rename = "Report"))]
pub struct ConsistencyReport {
    /// The node that ran the round.
    pub node: String,
    /// When the round began, by the wall clock.
    pub at: Unix,
    /// Duration of the round, in milliseconds.
    pub took_ms: u64,
    /// How long a difference had to last to count as an inconsistency, in milliseconds. For revocations, this is always
    /// one second.
    pub settle_ms: u64,
    /// Whether the node was coherent. A blind node only compares its L1 with its own revocations.
    pub coherent: bool,
    /// The number of items that were compared.
    pub checked: ComparisonCounts,
    /// Number of differences that disappeared in time, because an invalidation or a value was still in transit.
    pub in_flight: u64,
    /// Number of comparisons that failed because Redis or a member was unavailable, or because the member was blind.
    #[serde(rename = "could_not_ask")]
    pub(crate) failed_comparisons: u64,
    /// Number of inconsistencies of all kinds. There may be more, because a round rechecks at most 1,000 differences.
    pub inconsistent: u64,
    /// Age of the oldest inconsistency, in seconds. `None` if there is no inconsistency.
    pub oldest_seconds: Option<u64>,
    /// The inconsistencies, grouped by kind. Kinds that did not occur are omitted.
    pub found: Vec<Findings>,
}

impl ConsistencyReport {
    /// Number of comparisons that failed because Redis or a member was unavailable, or because the member was blind.
    #[must_use]
    pub const fn failed_comparisons(&self) -> u64 {
        self.failed_comparisons
    }
}

/// The number of items that a round compared.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize)]
#[non_exhaustive]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema), schemars(inline))]
pub struct ComparisonCounts {
    /// Verdicts in L1 that were checked against the revocations.
    pub verdicts: u64,
    /// Valid generic cache entries that were sampled from L1.
    pub entries: u64,
    /// Sampled entries that also had a valid value in L2.
    pub in_l2: u64,
    /// Channels whose revocations were compared with Redis.
    pub channels: u64,
    /// Members whose revocations and values were compared.
    pub peers: u64,
    /// Sampled entries that other members also had in L1.
    pub at_peers: u64,
}

/// The inconsistencies of one kind.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[non_exhaustive]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema), schemars(inline))]
pub struct Findings {
    /// The kind of inconsistency.
    pub kind: Inconsistency,
    /// The number of inconsistencies.
    pub count: u64,
    /// Age of the oldest inconsistency, in seconds.
    pub oldest_seconds: u64,
    /// The first inconsistency of this kind.
    pub first: InconsistencyDetail,
}

/// A human-readable description of an inconsistency. It contains only keyed hashes, so it reveals no token, user or
/// cache key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[non_exhaustive]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema), schemars(inline))]
pub struct InconsistencyDetail {
    /// What is wrong.
    pub what: String,
    /// The keyed hash of the entry, scope or revocation, in hexadecimal.
    pub name: String,
    /// The channel (one of 64 shards of the key space) that contains the entry or revocation.
    pub channel: u8,
    /// The member that differs from this node, if the inconsistency involves one.
    pub peer: Option<String>,
    /// The inconsistency has lasted for at least this many seconds.
    pub age_seconds: u64,
}

/// Why there is no report.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ObserveError {
    /// Another round is running.
    #[error("a consistency check is already running on this node; try again in a few seconds")]
    Busy,
    /// The node is shutting down.
    #[error("the node is shutting down")]
    ShutDown,
}

/// A difference that has lasted long enough to count.
#[derive(Debug, Clone)]
pub(super) struct LastingDifference {
    pub(super) kind: Inconsistency,
    pub(super) explained: InconsistencyDetail,
}

pub(super) fn by_kind(findings: &[LastingDifference]) -> Vec<Findings> {
    Inconsistency::ALL
        .into_iter()
        .filter_map(|kind| {
            let matching: Vec<_> = findings.iter().filter(|finding| finding.kind == kind).collect();
            Some(Findings {
                kind,
                count: matching.len() as u64,
                oldest_seconds: matching.iter().map(|finding| finding.explained.age_seconds).max()?,
                first: matching.first()?.explained.clone(),
            })
        })
        .collect()
}

pub(super) fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}
