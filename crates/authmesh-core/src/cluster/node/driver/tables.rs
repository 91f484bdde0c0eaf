//! Reads a channel's revocation table from Redis, and compares it with this node's revocations.

use std::collections::BTreeSet;

use authmesh_proto::crypto::{Kind, OpenError, SealKeyId, key_of};
use authmesh_proto::ident::{ChannelId, Digest};
use authmesh_proto::lifetimes;
use authmesh_proto::log_reader::{OpenedPayload, Refused};
use authmesh_proto::node::Table;
use authmesh_proto::revocations::Digests;
use authmesh_proto::statement::{Revocation, StatementBody};

use crate::base::reports::ChannelEvent;
use crate::cluster::node::Node;
use crate::cluster::node::codec::UnreadableRevocation;
use crate::cluster::node::redis_call::call_redis;
use crate::cluster::node::rotation::key_of_log_only;

const DECRYPT_BATCH_SIZE: usize = 256;

/// Reads and decrypts a table. `None`: it could not be read, or has revocations that only other nodes can decrypt.
pub(super) async fn load_table(node: &Node, channel: ChannelId, known_digests: Option<Digests>) -> Option<Table> {
    // Only a table from a writable primary is known to be current.
    let (table, proves) = call_redis(node, "load", node.ports.log.load_unproven(channel, known_digests)).await?;

    // The XOR of the digests of all revocations must match the root digest in the head. Redis omits a bucket if its
    // digest equals this node's.
    let mut root = Digest::EMPTY;
    for (bucket, digest) in known_digests.into_iter().flatten().enumerate() {
        if table.equal_buckets.contains(bucket) {
            root = root.toggled(digest);
        }
    }

    let mut revocations = Vec::with_capacity(table.marks.len());
    let mut forged = Vec::new();
    let expiry_cutoff = node.machine().expiry_cutoff(node.now());
    let current_key = node.codec.sealer().key_ids().next();
    let guarantee_scope = lifetimes::scope(&node.codec.namer);
    // The encryption keys that the table uses besides the current one. Such entries will be re-encrypted.
    let mut other_keys = BTreeSet::new();
    for (index, stored) in table.marks.into_iter().enumerate() {
        if index % DECRYPT_BATCH_SIZE == DECRYPT_BATCH_SIZE - 1 {
            tokio::task::yield_now().await;
        }
        match node.read_revocation(channel, &stored) {
            Ok(revocation) => {
                let key = key_of(Kind::Revocation, &stored.sealed).ok();
                other_keys.extend(key.filter(|key| Some(*key) != current_key));
                root = root.toggled(stored.digest);
                revocations.push((revocation, stored.digest));
            }
            // No node needs an expired revocation, whichever key or version wrote it.
            Err(UnreadableRevocation::Foreign(_)) if stored.hour.saturating_mul(3600) < expiry_cutoff => {
                root = root.toggled(stored.digest);
            }
            // A lifetime guarantee revokes no token, so the table is usable without it. It is re-encrypted once this
            // node has the key, or has made the same guarantee.
            Err(UnreadableRevocation::Foreign(Some(key))) if stored.field.starts_with(guarantee_scope.as_bytes()) => {
                root = root.toggled(stored.digest);
                other_keys.insert(key);
            }
            Err(UnreadableRevocation::Foreign(key)) => {
                report_foreign(node, channel, key);
                return None;
            }
            // A forged entry, which no node with the key ring has written.
            Err(UnreadableRevocation::Garbage) => forged.push(stored),
        }
    }
    if !forged.is_empty() {
        report_unreadable(node, channel, ChannelEvent::Garbage);
    }

    let mut is_complete = root == table.head.map_or(Digest::EMPTY, |head| head.root);
    let mut log_only = Vec::new();
    // `bare` holds the log-only entries.
    for entry in table.bare {
        other_keys.extend(key_of_log_only(&entry).filter(|key| Some(*key) != current_key));
        let epoch = entry.head.epoch();
        let position = entry.head.position;
        match node.codec.open_entry(entry).payload {
            OpenedPayload::LogOnly(statement) => {
                if let StatementBody::Revocation(revocation) = statement.body {
                    log_only.push((revocation, epoch, position));
                }
            }
            OpenedPayload::Refused(Refused::Sealed(OpenError::Truncated | OpenError::Kind(_) | OpenError::Forged)) => {
                node.counters.decryption_failures.add();
                // An entry of an earlier epoch does not matter: the current epoch has replaced it.
                is_complete &= table.head.is_none_or(|head| head.epoch() != epoch);
            }
            OpenedPayload::Refused(Refused::Sealed(OpenError::UnknownKey(key))) => {
                report_foreign(node, channel, Some(key));
                return None;
            }
            _ => {
                report_foreign(node, channel, None);
                return None;
            }
        }
    }

    node.on_table_read(channel, &other_keys);
    if !is_complete && known_digests.is_none() {
        node.reports
            .record_event(node.monotonic_now(), ChannelEvent::Incomplete, channel);
    }

    Some(Table {
        head: table.head,
        revocations,
        equal_buckets: table.equal_buckets,
        log_only,
        forged,
        is_complete,
        proves,
        server: table.server,
    })
}

/// Reports a table that needs a `key` that this node lacks. `None`: it needs a newer version.
fn report_foreign(node: &Node, channel: ChannelId, key: Option<SealKeyId>) {
    node.on_table_unreadable(channel, key);
    report_unreadable(node, channel, ChannelEvent::Foreign);
}

fn report_unreadable(node: &Node, channel: ChannelId, event: ChannelEvent) {
    node.counters.decryption_failures.add();
    node.reports.record_event(node.monotonic_now(), event, channel);
}

/// The differences between a channel's table and the revocations of this node.
pub(crate) struct Differences {
    /// Whether the table matches the digest in the head of its log.
    pub(crate) is_complete: bool,
    /// Revocations that this node has, but that are in neither the table nor the log.
    pub(crate) missing_in_redis: Vec<Revocation>,
    /// Revocations in the table that this node does not have.
    pub(crate) missing_locally: Vec<Revocation>,
}

/// Compares a channel's table with the revocations of this node: first the digests of its buckets, then the
/// content of those that differ. Changes nothing. `None`: the table could not be read.
pub(crate) async fn compare_table(node: &Node, channel: ChannelId) -> Option<Differences> {
    let known_digests = node.revocations().digests(channel);
    let mut table = load_table(node, channel, Some(known_digests)).await?;
    if !table.is_complete {
        table = load_table(node, channel, None).await?;
    }

    let now = node.now();
    let revocations = node.revocations();
    let table_revocations = || table.revocations.iter().map(|(revocation, _)| revocation);
    // A time that both this node's clock and that of Redis have reached.
    let expired_by = node
        .ports
        .clock
        .redis()
        .map_or(0, |redis| redis.earliest(now.boot).min(now.wall));
    let mut missing_in_redis =
        revocations.missing_from(channel, table_revocations(), table.equal_buckets, now, expired_by);
    missing_in_redis.retain(|revocation| !table.has_log_only(revocation));

    // Each node forgets expired revocations by its own clocks.
    let min_expiry = now.wall.saturating_add(node.max_skew.as_secs());
    let missing_locally =
        table_revocations().filter(|revocation| revocation.expires >= min_expiry && !revocations.covers(revocation));
    Some(Differences {
        is_complete: table.is_complete,
        missing_in_redis,
        missing_locally: missing_locally.cloned().collect(),
    })
}
