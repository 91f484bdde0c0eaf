//! Names, commits and values for the suites. All nonces and digests are unique.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use authmesh_core::ports::{Commit, CommitResponse, Effect, LeaseOutcome, StoredRevocation};
use authmesh_proto::ident::{ChannelId, Digest, EntryName, Epoch, Nonce};
use authmesh_proto::log::Head;
use authmesh_proto::record::{Content, Stored};

use super::Peer;

/// Does not expire during a check.
pub(super) const LONG_TTL: Duration = Duration::from_secs(600);
/// Short enough to wait for the expiry.
pub(super) const SHORT_TTL: Duration = Duration::from_millis(80);

pub(super) fn unique_bytes() -> [u8; 16] {
    static NEXT: AtomicU64 = AtomicU64::new(1);
    let n = NEXT.fetch_add(1, Ordering::Relaxed);
    // Consecutive numbers must not share a prefix.
    let mut bytes = [0; 16];
    bytes[..8].copy_from_slice(&n.wrapping_mul(0x9e37_79b9_7f4a_7c15).to_be_bytes());
    bytes[8..].copy_from_slice(&n.to_be_bytes());
    bytes
}

pub(super) fn nonce() -> Nonce {
    Nonce(unique_bytes())
}

pub(super) fn epoch() -> Epoch {
    Epoch(unique_bytes())
}

pub(super) fn channel(number: u8) -> ChannelId {
    ChannelId::new(number).expect("a channel is below 64")
}

/// Returns the name of the n-th L2 cache entry of a channel.
pub(super) fn entry_name(channel: ChannelId, n: u8) -> EntryName {
    let mut name = [n; 32];
    // The first six bits of a name are the channel.
    name[0] = channel.number() << 2;
    let name = EntryName(name);
    assert_eq!(name.slot().channel, channel);
    name
}

pub(super) fn commit(channel: ChannelId, effect: Effect, statement: impl Into<Vec<u8>>) -> Commit {
    Commit {
        channel,
        nonce: nonce(),
        birth: epoch(),
        now: 0,
        effect,
        statement: statement.into(),
        bare_done: false,
    }
}

pub(super) fn invalidation_commit(name: EntryName) -> Commit {
    commit(name.slot().channel, Effect::Drop(name), *b"an encrypted drop")
}

/// Creates a revocation with a unique digest. Of two with the same `hour` and `field`, the higher `rank` is kept.
pub(super) fn revocation(hour: u64, field: u8, rank: u64) -> StoredRevocation {
    StoredRevocation {
        hour,
        field: [field; 33],
        rank,
        digest: Digest(unique_bytes()),
        sealed: format!("mark {hour} {field} {rank}").into_bytes(),
    }
}

pub(super) fn revocation_commit(channel: ChannelId, revocation: &StoredRevocation) -> Commit {
    commit(channel, Effect::Mark(revocation.clone()), *b"an encrypted revocation")
}

/// The root digest of a table with these revocations.
pub(super) fn root<'a>(revocations: impl IntoIterator<Item = &'a StoredRevocation>) -> Digest {
    revocations
        .into_iter()
        .fold(Digest::EMPTY, |root, revocation| root.toggled(revocation.digest))
}

/// Encodes a cached value for a channel with this head. The store reads only its unencrypted part.
pub(super) fn record(head: &Head, content: impl Into<Vec<u8>>) -> Vec<u8> {
    let stored = Stored {
        epoch: head.epoch(),
        generation: head.generation,
        content: Content::Record {
            expires: 4_000_000_000,
            sealed: content.into(),
        },
    };
    stored.encode()
}

impl Peer {
    pub(super) async fn commit(&self, commit: Commit) -> CommitResponse {
        self.log.commit(commit).await.expect("the commit failed")
    }

    /// Creates the log of a channel, by invalidating a cache entry that no check uses.
    pub(super) async fn create_log(&self, channel: ChannelId) -> Head {
        self.commit(invalidation_commit(entry_name(channel, 0xff)))
            .await
            .entry
            .head
    }

    pub(super) async fn heads(&self) -> Vec<Option<Head>> {
        self.log.heads().await.expect("heads can be read").heads
    }

    /// Returns the head of a channel, which must have a log.
    pub(super) async fn head(&self, channel: ChannelId) -> Head {
        self.heads().await[channel.index()].expect("the channel has a log")
    }

    pub(super) async fn value(&self, name: EntryName) -> Option<Vec<u8>> {
        self.store.read(name).await.expect("could not read a value").value
    }

    pub(super) async fn request_lock(&self, name: EntryName, nonce: Nonce, ttl: Duration) -> LeaseOutcome {
        self.store
            .lease(name, nonce, None, ttl)
            .await
            .expect("could not request a lock")
    }

    /// Takes the single-flight lock of a cache entry, which must be free. Returns its nonce.
    pub(super) async fn take_lock(&self, name: EntryName) -> Nonce {
        let nonce = nonce();
        let outcome = self.request_lock(name, nonce, LONG_TTL).await;
        assert!(
            matches!(outcome, LeaseOutcome::Taken(..)),
            "the lock is not free: {outcome:?}"
        );
        nonce
    }

    /// Stores a value with the lock of this nonce. Returns whether it was stored.
    pub(super) async fn store_value(&self, name: EntryName, nonce: Nonce, value: Vec<u8>) -> bool {
        self.store
            .store(name, nonce, value, LONG_TTL)
            .await
            .expect("the store answers")
    }

    /// Takes a lock, and stores and returns a value.
    pub(super) async fn fill(&self, name: EntryName, content: &str) -> Vec<u8> {
        let nonce = self.take_lock(name).await;
        let value = record(&self.head(name.slot().channel).await, content);
        assert!(
            self.store_value(name, nonce, value.clone()).await,
            "could not store a value with a lock"
        );
        value
    }

    /// Starts a new epoch of an existing log, which invalidates the values of the channel.
    pub(super) async fn start_epoch(&self, channel: ChannelId) -> Head {
        let expected = self.head(channel).await.incarnation;
        let started = self.log.mint(channel, Some(expected), epoch(), nonce()).await;
        assert_eq!(started, Ok(true), "could not start an epoch after the current one");
        self.head(channel).await
    }
}

/// Calls `take_and_renew` with an entry and a short lifetime. Returns that entry once the short lifetime has passed.
pub(super) async fn outlast_first_ttl(
    channel: ChannelId,
    take_and_renew: impl AsyncFn(EntryName, Duration) -> bool,
) -> EntryName {
    let first_ttl = SHORT_TTL * 4;
    for n in 0..10 {
        let name = entry_name(channel, n);
        let since = Instant::now();
        let is_renewed = take_and_renew(name, first_ttl).await;
        // On a busy machine, the lifetime may end before the renewal.
        if !is_renewed && since.elapsed() >= first_ttl {
            continue;
        }
        assert!(is_renewed, "holders must be able to renew");

        tokio::time::sleep(first_ttl + SHORT_TTL).await;
        return name;
    }
    panic!("ten lifetimes ended before their renewal");
}
