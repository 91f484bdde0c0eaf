//! Markers for tokens that the provider has reported as inactive. While the provider does not respond, a token with a
//! marker stays rejected. A marker ends when its token expires, or when the provider reports the token as active.
//!
//! A node keeps its markers in memory, and shares them as counters in Redis. An L2 cache entry would not do: it is
//! lost when the cache is cleared, the revocation log is reset, or the next recheck's single-flight lock replaces it.
//! A revocation would not do either. It cannot be undone, so a user who is enabled again would stay locked out.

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

/// Reserved: applications cannot declare this namespace.
const NAMESPACE: &str = "authmesh/inactive";
/// How often the node tries again to share the markers that Redis has not accepted.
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
pub(crate) struct InactiveMarkers {
    node: Arc<Node>,
    /// The cache of responses that a new marker invalidates. Weak, because the cache indirectly owns these markers.
    upstream: OnceLock<Weak<Upstream>>,
    /// For how long after `exp` some node may still accept a token.
    max_time_after_exp: Duration,
    local: Mutex<LocalMarkers>,
}

#[derive(Debug, Clone, Copy)]
struct Marker {
    /// The cache key of the provider's response about the token.
    response: EntryName,
    set_at: Moment,
    expires_at: Unix,
}

impl InactiveMarkers {
    pub(super) fn new(node: &Arc<Node>, rules: &UpstreamRules) -> Self {
        Self {
            node: Arc::clone(node),
            upstream: OnceLock::new(),
            max_time_after_exp: rules.tokens.leeway + node.max_skew,
            local: Mutex::new(LocalMarkers {
                capacity: usize::try_from(rules.inactive_cap).unwrap_or(usize::MAX).max(1),
                ..LocalMarkers::default()
            }),
        }
    }

    pub(super) fn attach(&self, upstream: &Arc<Upstream>) {
        // Called once, by the constructor of the rechecker.
        let _ = self.upstream.set(Arc::downgrade(upstream));
    }

    /// Whether this node has a marker for the token. Does not read Redis.
    pub(crate) fn contains_locally(&self, token: &SignedToken<'_>) -> bool {
        self.local.lock().by_token.contains_key(&token.digest)
    }

    /// Whether this node or Redis has a marker for the token. Copies it from Redis, in case Redis fails later.
    pub(crate) async fn contains(&self, token: &SignedToken<'_>) -> bool {
        if !self.contains_locally(token) && self.read_shared(token).await.is_some() {
            self.set_locally(token);
            return true;
        }
        self.contains_locally(token)
    }

    /// Sets the marker. The first node to do so invalidates the token's verdict on all nodes.
    pub(super) async fn set(&self, token: &SignedToken<'_>) {
        let Some((marker, is_new)) = self.set_locally(token) else {
            return;
        };
        self.local.lock().unshared.insert(token.digest);
        if !self.share(token.digest, marker).await && is_new {
            // Gossip may still reach the other nodes, which then call the provider themselves.
            self.invalidate_everywhere(marker);
        }
    }

    /// Removes this node's marker after a call at `called_at` found the token active. Keeps a marker set since then.
    pub(crate) fn clear_locally(&self, token: &SignedToken<'_>, called_at: Moment) {
        let mut local = self.local.lock();
        if local
            .by_token
            .get(&token.digest)
            .is_some_and(|marker| marker.set_at <= called_at)
        {
            local.remove(&token.digest);
        }
    }

    /// The marker's counter in Redis, which changes whenever a node sets the marker. `None`: no marker or no response.
    pub(super) async fn read_shared(&self, token: &SignedToken<'_>) -> Option<i64> {
        let (store, delete) = (&self.node.ports.store, false);
        let read = store.counter(self.counter_name(&token.digest), delete);
        self.node.call_l2("read", read).await?
    }

    /// Removes the marker from Redis. `expected` is its counter from before the call to the provider. If the counter
    /// has changed, a node has set the marker again meanwhile, so it is restored.
    pub(super) async fn clear_shared(&self, token: &SignedToken<'_>, expected: Option<i64>) {
        if expected.is_none() {
            return;
        }
        let (store, delete) = (&self.node.ports.store, true);
        let take = store.counter(self.counter_name(&token.digest), delete);
        let taken = self.node.call_l2("store", take).await.flatten();
        if taken.is_some() && taken != expected {
            self.set(token).await;
        }
    }

    /// Shares the markers that Redis has not accepted, until the node stops.
    pub(crate) async fn keep_sharing(self: Arc<Self>) {
        let retry = async {
            loop {
                tokio::time::sleep(SHARE_INTERVAL).await;
                while let Some((digest, marker)) = self.next_unshared()
                    && self.share(digest, marker).await
                {}
            }
        };
        self.node.tasks.shutdown.run_until_cancelled(retry).await;
    }

    fn next_unshared(&self) -> Option<([u8; 32], Marker)> {
        let mut local = self.local.lock();
        local.remove_expired(self.node.now().wall);
        let mut digests = local.unshared.iter();
        digests.find_map(|digest| Some((*digest, *local.by_token.get(digest)?)))
    }

    /// Returns the marker, and whether it is new on this node. `None` if the node is being dropped.
    fn set_locally(&self, token: &SignedToken<'_>) -> Option<(Marker, bool)> {
        let (upstream, now) = (self.upstream.get()?.upgrade()?, self.node.now());
        let marker = Marker {
            response: upstream.entry_name(token.text),
            set_at: now.boot,
            expires_at: claims::unverified_expiry(token.text)?.saturating_add(self.max_time_after_exp.as_secs()),
        };
        let is_new = self.local.lock().insert(token.digest, marker, now.wall);
        if is_new {
            // Increments the invalidation version of the provider's response. That invalidates the token's verdicts on
            // this node, under every policy.
            self.node.validity.versions.bump(marker.response.slot());
        }
        Some((marker, is_new))
    }

    /// Sets the marker in Redis. Returns `false` if Redis did not confirm that.
    async fn share(&self, digest: [u8; 32], marker: Marker) -> bool {
        let node = &self.node;
        // Random, so that a marker that is removed and set again has another value.
        let amount = 1 + i64::from(u32::from_ne_bytes(node.random()));
        let ttl = Duration::from_secs(marker.expires_at.saturating_sub(node.now().wall).max(1));
        let increment = node.ports.store.increment(self.counter_name(&digest), amount, ttl);
        let Some(value) = node.call_l2("store", increment).await else {
            return false;
        };
        self.local.lock().unshared.remove(&digest);
        // Only if this call created the counter: otherwise nodes would keep invalidating each other's responses.
        if value == amount {
            self.invalidate_everywhere(marker);
        }
        true
    }

    fn invalidate_everywhere(&self, marker: Marker) {
        if let Some(upstream) = self.upstream.get().and_then(Weak::upgrade) {
            upstream.invalidate_everywhere(&self.node, marker.response);
        }
    }

    fn counter_name(&self, digest: &[u8; 32]) -> EntryName {
        self.node.codec.namer.entry(NAMESPACE, digest)
    }
}

/// A node's own markers, by [`SignedToken::digest`]. At `capacity`, the marker that would expire first is evicted.
#[derive(Debug, Default)]
struct LocalMarkers {
    capacity: usize,
    by_token: HashMap<[u8; 32], Marker>,
    by_expiry: BTreeSet<(Unix, [u8; 32])>,
    /// The markers that Redis has not confirmed.
    unshared: BTreeSet<[u8; 32]>,
}

impl LocalMarkers {
    /// Returns whether the token had no marker.
    fn insert(&mut self, digest: [u8; 32], marker: Marker, now: Unix) -> bool {
        self.remove_expired(now);
        if !self.by_token.contains_key(&digest)
            && self.by_token.len() >= self.capacity
            && let Some((_, first)) = self.by_expiry.first().copied()
        {
            self.remove(&first);
        }
        self.by_expiry.insert((marker.expires_at, digest));
        self.by_token.insert(digest, marker).is_none()
    }

    fn remove(&mut self, digest: &[u8; 32]) {
        if let Some(marker) = self.by_token.remove(digest) {
            self.by_expiry.remove(&(marker.expires_at, *digest));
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
