//! Compares this node's revocations with the table in Redis, for the consistency check. A mismatch only counts once
//! [`confirm_mismatches`] finds it again, because an update may still be on its way.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use authmesh_proto::ident::ChannelId;
use authmesh_proto::observe::MissingAt;
use authmesh_proto::statement::{Revocation, RevocationKey};
use authmesh_proto::time::Unix;
use rand::seq::IteratorRandom as _;

use super::report::{ComparisonCounts, Inconsistency, InconsistencyDetail, LastingDifference, MAX_TRACKED};
use crate::cluster::node::{Node, compare_table};

/// A revocation that one side lacks. If its times change between two comparisons, it counts as a different one.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct MissingRevocation {
    /// Whether this node (`ThisNode`) or Redis (`OtherNode`) lacks the revocation.
    missing_at: MissingAt,
    /// What is revoked, as a keyed hash.
    key: RevocationKey,
    /// The revocation covers tokens that were issued up to this time.
    not_before: Unix,
    expires: Unix,
}

pub(super) struct TableMismatch {
    channel: ChannelId,
    /// The revocation and its creation time. `None` if the table in Redis contradicts its log.
    missing: Option<(MissingRevocation, Unix)>,
}

/// Compares up to `sample_size` random channels, and returns the mismatches. Counts the compared channels in `checked`.
pub(super) async fn compare(
    node: &Arc<Node>,
    sample_size: usize,
    checked: &mut ComparisonCounts,
    failure_count: &mut u64,
) -> Vec<TableMismatch> {
    // A cluster that uses only gossip has no table in Redis. A standalone node has one in memory.
    if node.gossip().is_some() && !node.ports.has_log {
        return Vec::new();
    }
    let mut mismatches = Vec::new();
    for channel in ChannelId::all().sample(&mut node.rng(), sample_size) {
        // Skip a channel that this node is resynchronizing, which reloads its table anyway.
        if node.machine().log_reader().settled(channel).is_none() {
            continue;
        }
        let Some(diffs) = compare_channel(node, channel).await else {
            // Redis is unavailable, also for the other channels.
            *failure_count += 1;
            break;
        };
        checked.channels += 1;
        mismatches.extend(diffs.into_iter().take(MAX_TRACKED - mismatches.len().min(MAX_TRACKED)));
    }
    mismatches
}

/// Returns `None` if the table cannot be read.
async fn compare_channel(node: &Node, channel: ChannelId) -> Option<Vec<TableMismatch>> {
    let differences = compare_table(node, channel).await?;
    let damaged = (!differences.is_complete).then_some(TableMismatch { channel, missing: None });

    let only_here = differences
        .missing_in_redis
        .into_iter()
        .map(|revocation| to_mismatch(channel, MissingAt::OtherNode, &revocation));
    let only_in_redis = differences
        .missing_locally
        .into_iter()
        .map(|revocation| to_mismatch(channel, MissingAt::ThisNode, &revocation));
    Some(damaged.into_iter().chain(only_here).chain(only_in_redis).collect())
}

fn to_mismatch(channel: ChannelId, missing_at: MissingAt, revocation: &Revocation) -> TableMismatch {
    let missing = MissingRevocation {
        missing_at,
        key: revocation.key,
        not_before: revocation.not_before,
        expires: revocation.expires,
    };
    TableMismatch {
        channel,
        missing: Some((missing, revocation.note.at)),
    }
}

/// Compares again, and keeps only the mismatches that still differ.
pub(super) async fn confirm_mismatches(node: &Arc<Node>, mismatches: &mut Vec<TableMismatch>) {
    let mut by_channel: BTreeMap<ChannelId, BTreeSet<Option<MissingRevocation>>> = BTreeMap::new();
    for mismatch in mismatches.drain(..) {
        let missing = mismatch.missing.map(|(missing, _)| missing);
        by_channel.entry(mismatch.channel).or_default().insert(missing);
    }
    for (channel, previous) in by_channel {
        // A difference that cannot be confirmed, because the table cannot be read, is dropped.
        let Some(differences) = compare_channel(node, channel).await else {
            continue;
        };
        mismatches.extend(differences.into_iter().filter(|mismatch| {
            let missing = mismatch.missing.as_ref().map(|(missing, _)| missing.clone());
            previous.contains(&missing)
        }));
    }
}

impl TableMismatch {
    /// Describes the mismatch for the report.
    pub(super) fn explain(self, node: &Node, seconds_tracked: u64) -> LastingDifference {
        let created_at = self.missing.as_ref().map(|(_, at)| *at);
        let age = created_at.map_or(0, |at| node.now().wall.saturating_sub(at));
        let (what, name) = match self.missing {
            None => (
                "the revocation table in Redis contradicts the revocation log",
                String::new(),
            ),
            Some((missing, _)) => (
                match missing.missing_at {
                    MissingAt::OtherNode => "the revocation table in Redis lacks a revocation that this node has",
                    MissingAt::ThisNode => "this node lacks a revocation that is in the revocation table in Redis",
                },
                hex::encode(missing.key.scope.as_bytes()),
            ),
        };
        LastingDifference {
            kind: Inconsistency::Table,
            explained: InconsistencyDetail {
                what: what.into(),
                name,
                channel: self.channel.number(),
                peer: None,
                age_seconds: seconds_tracked.max(age),
            },
        }
    }
}
