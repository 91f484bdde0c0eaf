//! Records the tokens that the provider has reported as inactive. While the provider does not respond, such a token
//! stays rejected. Its record is removed when the token expires, or when the provider reports the token as active.
//!
//! A node keeps its records in memory, and shares them as counters in Redis. An L2 cache entry would not do: it is
//! lost when the cache is cleared, the revocation log is reset, or the next recheck's single-flight lock replaces it.
//! A revocation would not do either. It cannot be undone, so a user who is enabled again would stay locked out.
//!
//! Redis orders the responses of different nodes, so no clocks are compared. If the order of two responses is unknown,
//! "inactive" wins.

use std::collections::{BTreeSet, HashMap};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use authmesh_proto::ident::EntryName;
use authmesh_proto::time::{Moment, Unix};
use parking_lot::Mutex;
use sha2::{Digest as _, Sha256};

use crate::cluster::node::Node;
use crate::verify::claims;
use crate::verify::introspection::{Upstream, UpstreamRules};

/// A token's counter in this namespace exists while the token is inactive, and changes with each such response.
/// Applications cannot declare the two namespaces.
const INACTIVE_NAMESPACE: &str = "authmesh/inactive";
/// A token's counter in this namespace changes when a node removes its record. This tells the other nodes that the
/// record was not lost, for example in a failover.
const REACTIVATION_NAMESPACE: &str = "authmesh/reactivated";
/// How often the node tries again to share the records that Redis has not accepted.
const SHARE_INTERVAL: Duration = Duration::from_secs(1);

/// A token whose signature and claims have been verified.
pub(crate) struct SignedToken<'a> {
    text: &'a [u8],
    /// SHA-256 of the header and the payload. The signature is left out, because anyone can derive a second valid
    /// ECDSA signature from the first.
    digest: [u8; 32],
}

impl<'a> SignedToken<'a> {
    pub(crate) fn new(text: &'a [u8]) -> Self {
        let signed_bytes = text.iter().rposition(|byte| *byte == b'.').unwrap_or(text.len());
        Self {
            text,
            digest: Sha256::digest(&text[..signed_bytes]).into(),
        }
    }
}

#[derive(Debug)]
pub(crate) struct InactiveRecords {
    node: Arc<Node>,
    /// The cache of responses that a new record invalidates. Weak, because the cache indirectly owns these records.
    upstream: OnceLock<Weak<Upstream>>,
    issuer: Box<str>,
    /// For how long after `exp` some node may still accept a token.
    max_time_after_exp: Duration,
    local: Mutex<LocalRecords>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct InactiveRecord {
    /// The cache key of the provider's response about the token.
    response: EntryName,
    set_at: Moment,
    expires_at: Unix,
    /// The last value of the record's counter in Redis that this node knows.
    version: Option<i64>,
    state: RecordState,
}

impl InactiveRecord {
    /// Whether the token was reported inactive after a call began, at `called_at` and with this `version` in Redis.
    fn is_newer_than(&self, called_at: Moment, version: Option<i64>) -> bool {
        // A copy from Redis can be younger than the call, and still stand for a response from before the call.
        self.set_at > called_at
            && match self.state {
                RecordState::Unshared => true,
                RecordState::Shared { .. } => self.version != version,
                RecordState::Cleared => false,
            }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum RecordState {
    /// The token is inactive, and Redis has not confirmed the record.
    Unshared,
    /// The token is inactive. Redis had the record while the token's counter in [`REACTIVATION_NAMESPACE`] had this
    /// value.
    Shared { reactivations: Option<i64> },
    /// The token is active again, and Redis has not confirmed the record's removal.
    Cleared,
}

/// What a node knew just before it called the provider.
#[derive(Debug, Clone, Copy)]
pub(super) struct CallStart {
    /// The value of the record's counter in Redis. `None`: no record or no response.
    version: Option<i64>,
    called_at: Moment,
}

impl InactiveRecords {
    pub(super) fn new(node: &Arc<Node>, issuer: &str, rules: &UpstreamRules) -> Self {
        Self {
            node: Arc::clone(node),
            upstream: OnceLock::new(),
            issuer: issuer.into(),
            max_time_after_exp: rules.tokens.leeway + node.max_skew,
            local: Mutex::new(LocalRecords {
                capacity: usize::try_from(rules.inactive_cap).unwrap_or(usize::MAX).max(1),
                ..LocalRecords::default()
            }),
        }
    }

    fn issuer_time(&self) -> Unix {
        self.node.issuer_now(&self.issuer).wall
    }

    pub(super) fn attach(&self, upstream: &Arc<Upstream>) {
        // Called once, by the constructor of the rechecker.
        let _ = self.upstream.set(Arc::downgrade(upstream));
    }

    /// Whether this node has a record for the token. Does not read Redis.
    pub(crate) fn contains_locally(&self, token: &SignedToken<'_>) -> bool {
        is_inactive(self.get(&token.digest))
    }

    /// Whether the token has a record. First updates this node's copy from Redis, in case Redis fails later.
    pub(crate) async fn contains(&self, token: &SignedToken<'_>) -> bool {
        let own = self.get(&token.digest);
        let own_state = own.map(|own| own.state);
        if own_state != Some(RecordState::Unshared)
            && let Some((reactivations, version)) = self.read_counters(&token.digest).await
        {
            let state = RecordState::Shared { reactivations };
            if version.is_some() {
                if version != own.and_then(|own| own.version)
                    && let Some(copy) = self.new_record(token, version, state)
                {
                    self.replace(token.digest, own, Some(copy));
                }
            } else if is_inactive(own) && reactivations.is_some() && own_state != Some(state) {
                self.replace(token.digest, own, None);
            }
        }
        self.contains_locally(token)
    }

    /// Sets the record. The first node to do so invalidates the token's verdict on all nodes.
    pub(super) async fn set(&self, token: &SignedToken<'_>) {
        let version = self.get(&token.digest).and_then(|own| own.version);
        let Some(record) = self.new_record(token, version, RecordState::Unshared) else {
            return;
        };
        let is_new = self.insert(&mut self.local.lock(), token.digest, record);
        if self.share_record(token.digest, record).await.is_none() && is_new {
            // Gossip may still reach the other nodes, which then call the provider themselves.
            self.invalidate_everywhere(record);
        }
    }

    /// Must be called before the provider is, because an "active" response may only remove an older record.
    pub(super) async fn start_call(&self, token: &SignedToken<'_>) -> CallStart {
        CallStart {
            version: self.read(INACTIVE_NAMESPACE, &token.digest).await.flatten(),
            called_at: self.node.monotonic_now(),
        }
    }

    /// Removes the record on all nodes after a call found the token active. Keeps a record set during the call.
    pub(super) async fn clear(&self, token: &SignedToken<'_>, CallStart { version, called_at }: CallStart) {
        let own = self.get(&token.digest);
        if own.map_or(version.is_none(), |own| own.is_newer_than(called_at, version)) {
            return;
        }

        let version = version.or(own.and_then(|own| own.version));
        if let Some(cleared) = self.new_record(token, version, RecordState::Cleared)
            && self.replace(token.digest, own, Some(cleared))
        {
            self.share_removal(token.digest, cleared).await;
        }
    }

    /// Removes this node's record after any node's call at `called_at` found the token active. Keeps a newer record.
    pub(crate) fn clear_locally(&self, token: &SignedToken<'_>, called_at: Moment) {
        let own = self.get(&token.digest);
        if is_inactive(own.filter(|own| own.set_at <= called_at)) {
            self.replace(token.digest, own, None);
        }
    }

    /// Shares the records and removals that Redis has not accepted, until the node stops.
    pub(crate) async fn keep_sharing(self: Arc<Self>) {
        let retry = async {
            loop {
                tokio::time::sleep(SHARE_INTERVAL).await;
                while let Some((digest, record)) = self.next_unshared() {
                    let result = match record.state {
                        RecordState::Cleared => self.share_removal(digest, record).await,
                        _ => self.share_record(digest, record).await,
                    };
                    if result.is_none() {
                        break;
                    }
                }
            }
        };
        self.node.tasks.shutdown.run_until_cancelled(retry).await;
    }

    fn next_unshared(&self) -> Option<([u8; 32], InactiveRecord)> {
        let mut local = self.local.lock();
        local.remove_expired(self.issuer_time());
        let mut digests = local.unshared.iter();
        digests.find_map(|digest| Some((*digest, *local.by_token.get(digest)?)))
    }

    /// Sets the record in Redis. Returns `None` if Redis did not confirm that.
    async fn share_record(&self, digest: [u8; 32], record: InactiveRecord) -> Option<()> {
        let reactivations = self.read(REACTIVATION_NAMESPACE, &digest).await?;
        let (version, is_created) = self.increment(INACTIVE_NAMESPACE, &digest, record.expires_at).await?;
        let shared = InactiveRecord {
            version: Some(version),
            state: RecordState::Shared { reactivations },
            ..record
        };
        self.replace(digest, Some(record), Some(shared));
        // Only if this call created the counter: otherwise nodes would keep invalidating each other's responses.
        if is_created {
            self.invalidate_everywhere(record);
        }
        Some(())
    }

    /// Removes the record from Redis, unless a node has set it again. Returns `None` if Redis did not respond.
    async fn share_removal(&self, digest: [u8; 32], cleared: InactiveRecord) -> Option<()> {
        let is_set_again = |version: Option<i64>| version.is_some() && version != cleared.version;
        let (reactivations, version) = self.read_counters(&digest).await?;
        if is_set_again(version) {
            let copy = InactiveRecord {
                set_at: self.node.monotonic_now(),
                version,
                state: RecordState::Shared { reactivations },
                ..cleared
            };
            self.replace(digest, Some(cleared), Some(copy));
            // The response that lost may already be in the caches.
            self.invalidate_everywhere(copy);
            return Some(());
        }
        let name = self.node.codec.namer.entry(INACTIVE_NAMESPACE, &digest);
        if is_set_again(self.node.l2.take_own_counter(name).await.ok()?) {
            let restored = InactiveRecord {
                set_at: self.node.monotonic_now(),
                state: RecordState::Unshared,
                ..cleared
            };
            self.insert(&mut self.local.lock(), digest, restored);
            return self.share_record(digest, restored).await;
        }
        self.increment(REACTIVATION_NAMESPACE, &digest, cleared.expires_at)
            .await?;
        self.replace(digest, Some(cleared), None);
        Some(())
    }

    /// A token's counters in [`REACTIVATION_NAMESPACE`] and in [`INACTIVE_NAMESPACE`]. They are read in this order, so
    /// that the removal of the record that was found changes the first counter after it was read.
    async fn read_counters(&self, digest: &[u8; 32]) -> Option<(Option<i64>, Option<i64>)> {
        Some((
            self.read(REACTIVATION_NAMESPACE, digest).await?,
            self.read(INACTIVE_NAMESPACE, digest).await?,
        ))
    }

    /// The outer `None` means that Redis did not respond.
    async fn read(&self, namespace: &str, digest: &[u8; 32]) -> Option<Option<i64>> {
        let name = self.node.codec.namer.entry(namespace, digest);
        self.node.l2.read_counter(name.into()).await.ok()
    }

    /// Returns the counter's new value, and whether this call created the counter.
    async fn increment(&self, namespace: &str, digest: &[u8; 32], expires_at: Unix) -> Option<(i64, bool)> {
        let node = &self.node;
        // Random, so that a counter that is removed and created again has another value.
        let amount = 1 + i64::from(u32::from_ne_bytes(node.random()));
        let ttl = Duration::from_secs(expires_at.saturating_sub(self.issuer_time()).max(1));
        let name = node.codec.namer.entry(namespace, digest);
        let value = node.l2.increment_own(name, amount, ttl).await?;
        Some((value, value == amount))
    }

    /// `None` if the node is being dropped.
    fn new_record(&self, token: &SignedToken<'_>, version: Option<i64>, state: RecordState) -> Option<InactiveRecord> {
        Some(InactiveRecord {
            response: self.upstream.get()?.upgrade()?.entry_name(token.text),
            set_at: self.node.monotonic_now(),
            expires_at: claims::unverified_expiry(token.text)?.saturating_add(self.max_time_after_exp.as_secs()),
            version,
            state,
        })
    }

    fn get(&self, digest: &[u8; 32]) -> Option<InactiveRecord> {
        self.local.lock().by_token.get(digest).copied()
    }

    /// Replaces this node's record if it still equals `expected`, and returns whether it did.
    fn replace(&self, digest: [u8; 32], expected: Option<InactiveRecord>, new: Option<InactiveRecord>) -> bool {
        let mut local = self.local.lock();
        if local.by_token.get(&digest) != expected.as_ref() {
            return false;
        }
        if let Some(record) = new {
            self.insert(&mut local, digest, record);
        } else {
            local.remove(&digest);
        }
        true
    }

    /// Returns whether the token has thereby become inactive on this node.
    fn insert(&self, local: &mut LocalRecords, digest: [u8; 32], record: InactiveRecord) -> bool {
        let previous = local.insert(digest, record, self.issuer_time());
        let is_new = is_inactive(Some(record)) && !is_inactive(previous);
        if is_new {
            self.node.validity.invalidations.invalidate_entry(&record.response);
        }
        is_new
    }

    fn invalidate_everywhere(&self, record: InactiveRecord) {
        if let Some(upstream) = self.upstream.get().and_then(Weak::upgrade) {
            upstream.invalidate_everywhere(&self.node, record.response);
        }
    }
}

fn is_inactive(record: Option<InactiveRecord>) -> bool {
    record.is_some_and(|record| record.state != RecordState::Cleared)
}

/// A node's own records, by [`SignedToken::digest`]. At `capacity`, the record that would expire first is evicted.
#[derive(Debug, Default)]
struct LocalRecords {
    capacity: usize,
    by_token: HashMap<[u8; 32], InactiveRecord>,
    by_expiry: BTreeSet<(Unix, [u8; 32])>,
    /// The records whose state Redis has not confirmed.
    unshared: BTreeSet<[u8; 32]>,
}

impl LocalRecords {
    /// Returns the token's previous record.
    fn insert(&mut self, digest: [u8; 32], record: InactiveRecord, now: Unix) -> Option<InactiveRecord> {
        self.remove_expired(now);
        if !self.by_token.contains_key(&digest)
            && self.by_token.len() >= self.capacity
            && let Some((_, first)) = self.by_expiry.first().copied()
        {
            self.remove(&first);
        }
        self.by_expiry.insert((record.expires_at, digest));
        match record.state {
            RecordState::Shared { .. } => self.unshared.remove(&digest),
            RecordState::Unshared | RecordState::Cleared => self.unshared.insert(digest),
        };
        self.by_token.insert(digest, record)
    }

    fn remove(&mut self, digest: &[u8; 32]) {
        if let Some(record) = self.by_token.remove(digest) {
            self.by_expiry.remove(&(record.expires_at, *digest));
            self.unshared.remove(digest);
        }
    }

    fn remove_expired(&mut self, now: Unix) {
        while let Some((expires_at, digest)) = self.by_expiry.first().copied()
            && expires_at <= now
        {
            self.remove(&digest);
        }
    }
}
