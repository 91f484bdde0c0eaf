//! Counts the values in Redis by the key that encrypted them, without decrypting them.
//!
//! Redis holds three kinds of encrypted values: revocations in the revocation table, statements in the log, and
//! registrations of members.

use std::collections::BTreeMap;

use authmesh_core::KeyRing;
use authmesh_core::ports::{Log, Members, PortError};
use authmesh_core::proto::crypto::{Kind, SealKeyId, key_of};
use authmesh_core::proto::ident::{ChannelId, Nonce, Position, StreamId};
use authmesh_core::proto::log::{LogEntry, Payload};
use authmesh_core::proto::time::Unix;

const PAGE_ENTRIES: usize = 512;
/// Page limit for one log. Nodes trim a log to `redis.log_entries`, which is at most 1,000,000. The factor 2 allows
/// for pages that overlap, and for entries that are added during the count.
const MAX_PAGES: usize = 2 * 1_000_000 / PAGE_ENTRIES;

/// Allowance for clock skew. Nodes ignore revocations that expired more than this long ago.
const EXPIRY_GRACE_SECONDS: Unix = 3600;
/// An older log entry does not need its key: nodes have already applied it, or will reload all revocations anyway.
const MAX_NEEDED_LOG_AGE_SECONDS: Unix = 3600;

/// How many values in Redis are encrypted with one key.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct KeyUsage {
    /// Unexpired revocations, including those that are only in the log so far. Every node reads them when it starts.
    pub(crate) revocations: u64,
    /// Expired revocations that Redis still has. A starting node whose clock is behind still needs them.
    pub(crate) expired: u64,
    /// Registrations of members.
    pub(crate) members: u64,
    /// Log entries that contain a statement.
    pub(crate) log_entries: u64,
    /// When the newest statement was committed, by the Redis clock.
    pub(crate) newest: Option<Unix>,
}

impl KeyUsage {
    /// Whether a node would miss data without the key.
    pub(crate) fn is_needed(&self, now: Unix) -> bool {
        let in_log = self
            .newest
            .is_some_and(|newest| newest.saturating_add(MAX_NEEDED_LOG_AGE_SECONDS) >= now);
        self.revocations > 0 || self.members > 0 || in_log
    }

    /// Whether no node needs the key, whatever its clock says.
    pub(crate) fn is_removable(&self, now: Unix) -> bool {
        self.expired == 0 && !self.is_needed(now)
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct KeyCounts {
    pub(crate) keys: BTreeMap<SealKeyId, KeyUsage>,
    /// Values that authmesh did not write.
    pub(crate) foreign_values: u64,
}

impl KeyCounts {
    fn add(&mut self, kind: Kind, sealed: &[u8], update: impl FnOnce(&mut KeyUsage)) {
        match key_of(kind, sealed) {
            Ok(id) => update(self.keys.entry(id).or_default()),
            Err(_) => self.foreign_values += 1,
        }
    }

    /// Returns the keys that are needed but are not in `ring`.
    pub(crate) fn missing_keys(&self, ring: &KeyRing, now: Unix) -> Vec<(SealKeyId, KeyUsage)> {
        let ring_keys: Vec<SealKeyId> = ring.key_ids().collect();
        self.keys
            .iter()
            .filter(|(id, usage)| !ring_keys.contains(id) && usage.is_needed(now))
            .map(|(id, usage)| (*id, *usage))
            .collect()
    }

    fn add_log_entry(&mut self, entry: &LogEntry) {
        let Some(sealed) = sealed_statement(entry) else { return };
        let commit_time = entry.head.position.id.millis / 1000;
        self.add(Kind::Statement, sealed, |usage| {
            usage.log_entries += 1;
            usage.newest = usage.newest.max(Some(commit_time));
        });
    }
}

/// Returns the encrypted statement of a log entry. Some entries have none, and must not count as `foreign_values`.
fn sealed_statement(entry: &LogEntry) -> Option<&[u8]> {
    match &entry.payload {
        Payload::Statement(sealed) | Payload::Bare(sealed) if !sealed.is_empty() => Some(sealed),
        _ => None,
    }
}

/// Reads the revocations, logs and registrations of all channels.
///
/// # Errors
/// If anything could not be read. An incomplete count could lead to removing a key too early.
pub(crate) async fn count_by_key(redis: &(impl Log + Members), now: Unix) -> Result<KeyCounts, PortError> {
    let mut count = KeyCounts::default();
    for channel in ChannelId::all() {
        let table = redis.load(channel, None).await?;
        for revocation in &table.marks {
            let expires_at = revocation.hour.saturating_mul(3600);
            count.add(Kind::Revocation, &revocation.sealed, |usage| {
                if expires_at.saturating_add(EXPIRY_GRACE_SECONDS) < now {
                    usage.expired += 1;
                } else {
                    usage.revocations += 1;
                }
            });
        }
        // Log-only entries were written during the migration of a hash slot, so their revocations may not be in the
        // table yet. This skips `KeyCounts::add`, because `count_log` reads the same entries and counts their foreign
        // values.
        for sealed in table.bare.iter().filter_map(sealed_statement) {
            if let Ok(id) = key_of(Kind::Statement, sealed) {
                count.keys.entry(id).or_default().revocations += 1;
            }
        }
        count_log(redis, channel, MAX_PAGES, &mut count).await?;
    }
    for member in Members::list(redis).await? {
        count.add(Kind::Member, &member.sealed, |usage| usage.members += 1);
    }
    Ok(count)
}

async fn count_log(
    redis: &impl Log,
    channel: ChannelId,
    max_pages: usize,
    count: &mut KeyCounts,
) -> Result<(), PortError> {
    let mut cursor = Position {
        id: StreamId { millis: 0, sequence: 0 },
        nonce: Nonce([0; 16]),
    };
    for _ in 0..max_pages {
        let page = redis.read(channel, cursor, PAGE_ENTRIES).await?;
        // Each page begins with the last entry of the previous one.
        let last_id = cursor.id;
        let mut new_entries = page
            .entries
            .iter()
            .filter(|entry| entry.head.position.id > last_id)
            .peekable();
        if new_entries.peek().is_none() {
            return Ok(());
        }
        for entry in new_entries {
            count.add_log_entry(entry);
            cursor = entry.head.position;
        }
    }

    Err(PortError::Unavailable(
        "a revocation log is too long to count: try again when fewer entries are being added".into(),
    ))
}

#[cfg(test)]
mod tests {
    use authmesh_core::memory::Cluster;
    use authmesh_core::ports::{Commit, Effect, StoredRevocation};
    use authmesh_core::proto::crypto::{Context, NONCE_BYTES, Sealer};
    use authmesh_core::proto::ident::{Digest, Epoch};

    use super::*;

    const HOUR: u64 = 500_000;

    fn sealed(key: u8, kind: Kind) -> Vec<u8> {
        let ring = KeyRing::new([1; 32], [[key; 32]]).unwrap();
        Sealer::new(&ring, "c").seal(kind, &Context::new(), [0; NONCE_BYTES], b"x")
    }

    fn id(key: u8) -> SealKeyId {
        KeyRing::new([1; 32], [[key; 32]]).unwrap().key_ids().next().unwrap()
    }

    async fn revocation(cluster: &Cluster, field: u8, hour: u64, key: u8, statement: Vec<u8>) {
        let commit = Commit {
            channel: ChannelId::new(5).unwrap(),
            nonce: Nonce([field; 16]),
            birth: Epoch([9; 16]),
            effect: Effect::Mark(StoredRevocation {
                hour,
                field: [field; 33],
                rank: 1,
                digest: Digest([field; 16]),
                sealed: sealed(key, Kind::Revocation),
            }),
            statement,
            now: 0,
            bare_done: false,
        };
        cluster.commit(commit).await.unwrap();
    }

    #[tokio::test]
    async fn live_values_are_counted_by_key() {
        let cluster = Cluster::new();
        for field in 0..3 {
            revocation(&cluster, field, HOUR + 1, 2, sealed(3, Kind::Statement)).await;
        }
        revocation(&cluster, 3, HOUR + 1, 3, sealed(3, Kind::Statement)).await;
        revocation(&cluster, 4, HOUR - 2, 4, b"garbage".to_vec()).await;
        cluster.announce(vec![1], sealed(2, Kind::Member)).await.unwrap();
        cluster.announce(vec![2], sealed(2, Kind::Revocation)).await.unwrap();

        let count = count_by_key(&cluster, HOUR * 3600).await.unwrap();
        let two = count.keys[&id(2)];
        assert_eq!(
            (two.revocations, two.members, two.log_entries, two.newest),
            (3, 1, 0, None)
        );
        let three = count.keys[&id(3)];
        assert_eq!((three.revocations, three.members, three.log_entries), (1, 0, 4));
        assert!(three.newest.is_some());
        let four = count.keys[&id(4)];
        assert_eq!((four.revocations, four.expired), (0, 1));
        assert_eq!(
            count.foreign_values, 2,
            "an invalid statement, and a revocation in place of a member"
        );
    }

    /// A missing key leaves a starting node blind.
    #[tokio::test]
    async fn a_key_is_removable_when_nothing_needs_it() {
        let cluster = Cluster::new();
        revocation(&cluster, 1, HOUR, 2, sealed(9, Kind::Statement)).await;
        revocation(&cluster, 2, HOUR + 1, 3, sealed(9, Kind::Statement)).await;
        cluster.forge_log_only(ChannelId::new(6).unwrap(), sealed(4, Kind::Statement));
        cluster.announce(vec![1], sealed(5, Kind::Member)).await.unwrap();
        let ring = KeyRing::new([1; 32], [[9; 32]]).unwrap();
        // Entries of this log have the times 1 ms, 2 ms, ...
        for (hour, missing, removable) in [
            (HOUR, &[2, 3, 4, 5][..], &[9][..]),
            (HOUR + 1, &[3, 4, 5], &[9]),
            (HOUR + 2, &[4, 5], &[9]),
        ] {
            let now = hour * 3600 + 1800;
            let count = count_by_key(&cluster, now).await.unwrap();
            let expected: Vec<SealKeyId> = missing.iter().map(|key| id(*key)).collect();
            let mut found: Vec<SealKeyId> = count.missing_keys(&ring, now).into_iter().map(|(id, _)| id).collect();
            found.sort_by_key(|id| expected.iter().position(|other| other == id));
            assert_eq!(found, expected, "{hour}");
            let all = count.keys.iter().filter(|(_, usage)| usage.is_removable(now));
            let expected: Vec<SealKeyId> = removable.iter().map(|key| id(*key)).collect();
            assert_eq!(all.map(|(id, _)| *id).collect::<Vec<_>>(), expected, "{hour}");
        }
    }

    #[tokio::test]
    async fn log_entries_are_counted_once_across_pages() {
        let cluster = Cluster::new();
        for _ in 0..(2 * PAGE_ENTRIES + 3) {
            revocation(&cluster, 0, HOUR + 1, 2, sealed(2, Kind::Statement)).await;
        }
        let count = count_by_key(&cluster, 0).await.unwrap();
        assert_eq!(count.keys[&id(2)].log_entries, (2 * PAGE_ENTRIES + 3) as u64);
        assert_eq!(count.keys[&id(2)].revocations, 1);

        let channel = ChannelId::new(5).unwrap();
        let incomplete = count_log(&cluster, channel, 2, &mut KeyCounts::default()).await;
        assert!(incomplete.unwrap_err().to_string().contains("too long"));
    }
}
