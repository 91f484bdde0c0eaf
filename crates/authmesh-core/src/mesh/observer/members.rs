//! Compares this node's revocations and a sample of its cached values with those of other members, by digests. A
//! mismatch may be a message in flight, so it only counts once [`confirm_mismatches`] finds it again.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use authmesh_proto::ident::{ChannelId, Digest, EntryName, ScopeId};
use authmesh_proto::lifetimes;
use authmesh_proto::observe::{
    CheckRequest, CheckResponse, Element, MAX_BUCKETS, MAX_ELEMENTS, MAX_ENTRIES, MissingAt, ValueSummary,
    missing_elements,
};
use authmesh_proto::time::Unix;
use rand::seq::IteratorRandom as _;

use super::l2::{is_served, is_still_served, seconds_different};
use super::report::{ComparisonCounts, Inconsistency, InconsistencyDetail, LastingDifference, MAX_TRACKED};
use super::responder::{BucketEntry, elements};
use crate::cluster::cache::Entry;
use crate::cluster::node::Node;
use crate::ports::GossipPeer;
use crate::verify::verifier::VerifierState;

const MEMBER_TIMEOUT: Duration = Duration::from_secs(2);

pub(super) struct MemberMismatch {
    member: GossipPeer,
    difference: Difference,
}

enum Difference {
    Revocation(MissingElement),
    /// A cache key, this node's entry, and the digest and fill time of the member's value.
    Value(EntryName, Arc<Entry>, ValueSummary),
}

struct MissingElement {
    channel: ChannelId,
    bucket: usize,
    element: Element,
    /// Whether this node or the member lacks the revocation.
    missing_at: MissingAt,
    /// The keyed hash of the revoked ID, and the revocation's creation time. `None` if this node does not have it.
    scope_and_time: Option<(ScopeId, Unix)>,
}

/// Compares this node with `member_count` random members. `failure_count` counts those that could not be compared.
pub(super) async fn compare(
    shared: &VerifierState,
    sample: &[(EntryName, Arc<Entry>)],
    member_count: usize,
    checked: &mut ComparisonCounts,
    failure_count: &mut u64,
) -> Vec<MemberMismatch> {
    let mut mismatches = Vec::new();
    for member in shared.node.random_members(member_count) {
        let Some(differences) = compare_member(shared, &member, sample, checked).await else {
            *failure_count += 1;
            continue;
        };
        checked.peers += 1;
        let free_capacity = MAX_TRACKED - mismatches.len().min(MAX_TRACKED);
        let differences = differences.into_iter().take(free_capacity);
        mismatches.extend(differences.map(|difference| MemberMismatch::new(&member, difference)));
    }
    mismatches
}

/// `None`: the member did not respond, or is blind.
async fn compare_member(
    shared: &VerifierState,
    member: &GossipPeer,
    sample: &[(EntryName, Arc<Entry>)],
    checked: &mut ComparisonCounts,
) -> Option<Vec<Difference>> {
    let node = &shared.node;
    // Only entries that this node would return to a caller.
    let served: Vec<_> = sample
        .iter()
        .filter(|(_, entry)| is_served(node, entry))
        .take(MAX_ENTRIES)
        .collect();
    let request = CheckRequest {
        roots: {
            let revocations = node.revocations();
            ChannelId::all().map(|channel| revocations.root(channel)).collect()
        },
        buckets: Vec::new(),
        entries: served.iter().map(|(name, _)| *name).collect(),
    };
    let reply = send_request(node, member, &request).await?;
    let mut diffs = Vec::new();
    for ((name, entry), member_value) in served.into_iter().zip(&reply.entries) {
        let Some(member_value) = member_value else { continue };
        // Counts the values that were compared with a member's.
        checked.at_peers += 1;
        if differs(shared, name, entry, member_value) {
            diffs.push(Difference::Value(*name, Arc::clone(entry), *member_value));
        }
    }
    let buckets = reply.differing(|channel| node.revocations().digests(channel));
    let buckets = buckets.into_iter().sample(&mut node.rng(), MAX_BUCKETS);
    if !buckets.is_empty() {
        let missing = find_missing(node, member, buckets).await?;
        diffs.extend(missing.into_iter().map(Difference::Revocation));
    }
    Some(diffs)
}

fn differs(shared: &VerifierState, name: &EntryName, entry: &Arc<Entry>, member_value: &ValueSummary) -> bool {
    member_value.digest != entry.summary.digest && is_still_served(shared, name, entry)
}

/// Finds the revocations that only one side has. `buckets` holds pairs of a channel number and a bucket number.
async fn find_missing(node: &Node, member: &GossipPeer, buckets: Vec<(u8, u8)>) -> Option<Vec<MissingElement>> {
    let request = CheckRequest {
        buckets,
        ..CheckRequest::default()
    };
    let reply = send_request(node, member, &request).await?;
    Some(diff_buckets(node, &request, &reply))
}

fn diff_buckets(node: &Node, request: &CheckRequest, reply: &CheckResponse) -> Vec<MissingElement> {
    // Ignore revocations that expire soon, because a node whose clock is ahead may already have removed them.
    let min_expiry = node.now().wall.saturating_add(node.max_skew.as_secs());
    let lifetime_limit_scope = lifetimes::scope(&node.codec.namer);
    let mut differences = Vec::new();
    for ((channel, bucket), member_elements) in request.asked_buckets().zip(&reply.buckets) {
        let entries = elements(node, channel, bucket, MAX_ELEMENTS);
        let (Some(entries), Some(member_elements)) = (entries, member_elements) else {
            continue;
        };
        let by_digest: BTreeMap<Digest, &BucketEntry> =
            entries.iter().map(|entry| (entry.element.digest, entry)).collect();
        let elements: Vec<Element> = entries.iter().map(|entry| entry.element).collect();
        for (element, missing_at) in missing_elements(&elements, member_elements, min_expiry) {
            let entry = by_digest.get(&element.digest);
            // Ignore the entries by which nodes announce their maximum token lifetime. They are stored as revocations,
            // but revoke nothing, and members renew them.
            if entry.is_some_and(|entry| entry.scope == lifetime_limit_scope) {
                continue;
            }
            differences.push(MissingElement {
                channel,
                bucket,
                element,
                missing_at,
                scope_and_time: entry.map(|entry| (entry.scope, entry.at)),
            });
        }
    }
    differences
}

async fn send_request(node: &Node, member: &GossipPeer, request: &CheckRequest) -> Option<CheckResponse> {
    let gossip = node.gossip()?;
    let call = tokio::time::timeout(MEMBER_TIMEOUT, gossip.pull(member, request.encode()));
    let response = call.await.ok()?.ok()?;
    match CheckResponse::decode(&response, request) {
        // A blind member may lack revocations.
        Ok(reply) => reply.coherent.then_some(reply),
        Err(error) => {
            tracing::debug!(target: "authmesh::observer::peers", %error, peer = %member.name, "a member sent an invalid response to the consistency check");
            None
        }
    }
}

pub(super) async fn confirm_mismatches(shared: &VerifierState, mismatches: &mut Vec<MemberMismatch>) {
    let mut by_member: BTreeMap<GossipPeer, Vec<Difference>> = BTreeMap::new();
    for MemberMismatch { member, difference } in mismatches.drain(..) {
        by_member.entry(member).or_default().push(difference);
    }
    for (member, differences) in by_member {
        let remaining = recheck_member(shared, &member, differences).await.into_iter();
        mismatches.extend(remaining.map(|difference| MemberMismatch::new(&member, difference)));
    }
}

/// Returns the differences that remain. The list is empty if the member does not respond.
async fn recheck_member(shared: &VerifierState, member: &GossipPeer, differences: Vec<Difference>) -> Vec<Difference> {
    let node = &shared.node;
    let mut buckets = BTreeSet::new();
    let mut previous = BTreeSet::new();
    let mut entries = Vec::new();
    for difference in differences {
        match difference {
            Difference::Revocation(missing) => {
                buckets.insert((missing.channel.number(), missing.bucket as u8));
                previous.insert((missing.element, missing.missing_at));
            }
            Difference::Value(name, entry, _) => entries.push((name, entry)),
        }
    }
    let request = CheckRequest {
        roots: Vec::new(),
        buckets: buckets.into_iter().collect(),
        entries: entries.iter().map(|(name, _)| *name).collect(),
    };
    let Some(reply) = send_request(node, member, &request).await else {
        return Vec::new();
    };
    let mut remaining: Vec<Difference> = diff_buckets(node, &request, &reply)
        .into_iter()
        .filter(|missing| previous.contains(&(missing.element, missing.missing_at)))
        .map(Difference::Revocation)
        .collect();
    for ((name, entry), member_value) in entries.into_iter().zip(&reply.entries) {
        if let Some(member_value) = member_value
            && differs(shared, &name, &entry, member_value)
        {
            remaining.push(Difference::Value(name, entry, *member_value));
        }
    }
    remaining
}

impl MemberMismatch {
    fn new(member: &GossipPeer, difference: Difference) -> Self {
        let member = member.clone();
        Self { member, difference }
    }

    /// Describes a mismatch that has lasted for `seconds_tracked`.
    pub(super) fn explain(self, node: &Node, seconds_tracked: u64) -> LastingDifference {
        let wall = node.now().wall;
        let (kind, what, name, channel, age) = match &self.difference {
            Difference::Revocation(missing) => (
                Inconsistency::PeerRevocations,
                match missing.missing_at {
                    MissingAt::OtherNode => "a member lacks a revocation that this node has, but claims to be coherent",
                    MissingAt::ThisNode => "this node lacks a revocation that a member has, but claims to be coherent",
                }
                .to_owned(),
                match missing.scope_and_time {
                    Some((scope, _)) => hex::encode(scope.as_bytes()),
                    None => hex::encode(missing.element.digest.as_bytes()),
                },
                missing.channel,
                missing.scope_and_time.map_or(0, |(_, at)| wall.saturating_sub(at)),
            ),
            Difference::Value(name, entry, member_value) => (
                Inconsistency::PeerValue,
                format!(
                    "this node serves a value loaded {} s ago, but the member serves a different value loaded {} s ago",
                    wall.saturating_sub(entry.summary.filled_at),
                    wall.saturating_sub(member_value.filled_at)
                ),
                hex::encode(name.as_bytes()),
                name.slot().channel,
                seconds_different(node, entry, member_value),
            ),
        };

        LastingDifference {
            kind,
            explained: InconsistencyDetail {
                what,
                name,
                channel: channel.number(),
                peer: Some(self.member.name),
                age_seconds: seconds_tracked.max(age),
            },
        }
    }
}
