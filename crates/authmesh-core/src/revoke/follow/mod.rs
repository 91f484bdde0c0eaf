//! The revocation stream for *followers*: services that check tokens in their own process. It carries revocations and
//! leases, in the messages of `docs/reference/stream.md`.
//!
//! The stream sends the whole table first, and then the *feed*, the node's list of newly applied revocations. A
//! *cursor* lets a follower resume later. It encodes the root digest of each channel at one moment.
//!
//! A follower's lease never outlasts the node's own, which is read before the revocations and sent after them. So a
//! follower with a lease rejects every token that this node rejects.

mod cursor;
mod keys;
mod replies;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use authmesh_proto::crypto::ScopeKind;
use authmesh_proto::ident::{ChannelId, Digest, ScopeId};
use authmesh_proto::statement::{Condition, Revocation, RevocationKey};
use authmesh_proto::time::{Moment, Unix};
use serde_json::{Value, json};
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

use self::cursor::Checkpoint;
use self::keys::KeyRevocations;
use crate::cluster::node::Node;
use crate::jose::base64url;
use crate::verify::issuer::escape_regex;
use crate::verify::policy::Rules;
use crate::verify::verifier::Verifier;

pub use self::replies::{CacheTerms, SignOutScopes};

const LEASE_INTERVAL: Duration = Duration::from_millis(500);
const MAX_LEASE: Duration = Duration::from_secs(3);
/// The maximum number of revocations in one message, and of table entries scanned for it under one lock.
const MAX_PER_MESSAGE: usize = 500;
const MAX_SCANNED: usize = 16_384;
/// A follower has to reconnect after this time, because leases count from its request, and the two clocks drift apart
/// from then on. The jitter keeps followers from reconnecting all at once.
const MIN_STREAM_LIFETIME: Duration = Duration::from_secs(240);
const STREAM_LIFETIME_JITTER: Duration = Duration::from_secs(120);
/// The stream ends after the node has been blind for this long, so that the follower can try another node.
const MAX_BLIND_TIME: Duration = Duration::from_secs(10);

/// Produces the messages for one follower.
pub struct Follower {
    verifier: Verifier,
    feed_changes: watch::Receiver<()>,
    /// When the follower's request was received.
    received_at: Moment,
    /// The stream ends with the first lease after this time, so that the follower has the newest cursor.
    ends_at: Instant,
    /// When to send the next lease.
    lease_due: Instant,
    /// The end of a lease that is not sent yet, and the checkpoint up to which revocations must be sent first.
    lease: Option<(Moment, Checkpoint)>,
    feed_position: u64,
    /// `Some(after)` while the table is being sent: the next page starts after that key, or at the start for `None`.
    pending_page: Option<Option<RevocationKey>>,
    /// The channels of the table that the follower already has.
    skipped_channels: Vec<ChannelId>,
    /// The digest of each channel of the table when the last cursor was sent.
    sent_digests: Vec<Digest>,
    /// The JSON pointers of revoked claims that the follower already knows.
    sent_claims: BTreeSet<String>,
    /// Revoked signing keys. The follower is told which of them have left the JWKS.
    key_revocations: KeyRevocations,
    /// The maximum token lifetimes that were sent last. Each has the first `iat` that it applies to, and its seconds.
    sent_lifetimes: Vec<(Unix, u64)>,
    blind_since: Option<Instant>,
    has_sent_header: bool,
    has_ended: bool,
}

impl std::fmt::Debug for Follower {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Follower").finish_non_exhaustive()
    }
}

impl Follower {
    pub(crate) fn new(verifier: &Verifier) -> Option<Self> {
        let node = &verifier.shared.node;
        if !node.has_revocations() || node.tasks.stopping.is_cancelled() {
            return None;
        }
        let received_at = node.monotonic_now();
        // Subscribe first, because the feed only keeps revocations while it has subscribers.
        let feed_changes = node.feed.subscribe();
        let random = f64::from(u16::from_be_bytes(node.random())) / f64::from(u16::MAX);
        let now = Instant::now();
        Some(Self {
            verifier: verifier.clone(),
            feed_changes,
            received_at,
            ends_at: now + MIN_STREAM_LIFETIME + STREAM_LIFETIME_JITTER.mul_f64(random),
            lease_due: now,
            lease: None,
            feed_position: node.feed.end(),
            pending_page: Some(None),
            skipped_channels: Vec::new(),
            sent_digests: Vec::new(),
            sent_claims: BTreeSet::new(),
            key_revocations: KeyRevocations::default(),
            sent_lifetimes: Vec::new(),
            blind_since: None,
            has_sent_header: false,
            has_ended: false,
        })
    }

    /// Omits revocations that the follower had when it received `cursor`, from any node. Call this before
    /// [`Follower::next`]. An invalid cursor omits nothing.
    #[must_use]
    pub fn resume(mut self, cursor: &str) -> Self {
        let node = &self.verifier.shared.node;
        self.skipped_channels = Checkpoint::take(node).unchanged_channels(node, cursor);
        self
    }

    /// Waits for the next message, a JSON object. `None`: the follower has to send its request again.
    ///
    /// Cancel safety: no message is lost.
    pub async fn next(&mut self) -> Option<String> {
        let stopping = self.verifier.shared.node.tasks.stopping.clone();
        while !stopping.is_cancelled() && !self.has_ended {
            if let Some(message) = self.poll_message() {
                return Some(message.to_string());
            }
            if self.pending_page.is_some() {
                // There was nothing to send. Scanning a large table must not block other tasks.
                tokio::task::yield_now().await;
                continue;
            }
            if self.blind_since.is_some_and(|since| since.elapsed() >= MAX_BLIND_TIME) {
                return None;
            }
            tokio::select! {
                _ = self.feed_changes.changed() => {}
                () = sleep_until(self.lease_due) => {}
                () = stopping.cancelled() => {}
            }
        }
        None
    }

    fn poll_message(&mut self) -> Option<Value> {
        let node = Arc::clone(&self.verifier.shared.node);
        if !std::mem::replace(&mut self.has_sent_header, true) {
            // The follower needs the key to compute scopes. It may delete revocations that expired before
            // `expiry_cutoff`.
            let (hash_key, expiry_cutoff) = (encode_key(&node), node.follower_expiry_cutoff());
            return Some(json!({ "key": hash_key, "issuers": self.issuers(), "past": expiry_cutoff }));
        }
        if self.pending_page.is_some() {
            return self.next_page();
        }
        if self.lease.is_none() && Instant::now() >= self.lease_due {
            let lease_end = node.validity.coherent_until();
            self.lease = Some((lease_end, Checkpoint::take(&node)));
        }
        let is_lease_next = matches!(&self.lease, Some((_, checkpoint)) if self.feed_position >= checkpoint.feed_end);
        if !is_lease_next {
            return self.next_from_feed();
        }
        // The feed reports neither changed lifetimes nor JWKS changes, so they are sent just before the lease.
        self.changed_lifetimes()
            .or_else(|| self.key_revocations.update(&self.verifier))
            .or_else(|| self.take_lease())
    }

    /// The message for the pending lease, with a cursor if the table has changed. `until` is the end of the lease, in
    /// milliseconds after `received_at`, or 0 if the node is blind.
    fn take_lease(&mut self) -> Option<Value> {
        let node = &self.verifier.shared.node;
        let (lease_end, checkpoint) = self.lease.take()?;
        self.lease_due = Instant::now() + LEASE_INTERVAL;
        self.has_ended = Instant::now() >= self.ends_at;
        let now = node.monotonic_now();
        let is_blind = lease_end <= now;
        self.blind_since = is_blind.then(|| self.blind_since.unwrap_or_else(Instant::now));
        let until = if is_blind {
            self.received_at
        } else {
            lease_end.min(now.plus(MAX_LEASE))
        };
        let until = u64::try_from(until.since(self.received_at).as_millis()).unwrap_or(0);
        if checkpoint.roots == self.sent_digests {
            return Some(json!({ "until": until }));
        }
        let cursor = checkpoint.to_cursor(node);
        self.sent_digests = checkpoint.roots;
        Some(json!({ "until": until, "cursor": cursor }))
    }

    /// The accepted issuers: a regex for `iss`, and the claims that hold revocable IDs. The first match applies.
    fn issuers(&self) -> Vec<Value> {
        let shared = &self.verifier.shared;
        let issuers = &self.verifier.policy().issuers;
        let issuer_row = |regex: String, rules: &Rules, ignores_trailing_slash: bool| {
            let claim_names = [
                (ScopeKind::Subject, "subject"),
                (ScopeKind::Client, "client"),
                (ScopeKind::Session, "session"),
            ];
            let pointers = claim_names
                .into_iter()
                .filter_map(|(kind, name)| Some((kind, rules.claims.pointer(name)?)));
            let second_user_id = rules.also_subject.as_deref().map(|path| (ScopeKind::Subject, path));
            let pointers: Vec<_> = pointers
                .chain(second_user_id)
                .map(|(kind, pointer)| json!([kind as u8, pointer]))
                .collect();
            match ignores_trailing_slash {
                false => json!([regex, pointers]),
                true => json!([regex, pointers, true]),
            }
        };
        let configured = issuers.iter().filter(|(issuer, _)| shared.is_configured(issuer));
        // The slash is ignored for `upstreams`, the issuers whose provider validates their tokens.
        let configured = configured
            .map(|(issuer, rules)| issuer_row(escape_regex(issuer), rules, shared.upstreams.contains_key(&**issuer)));
        let patterns = issuers
            .iter()
            .filter_map(|(name, rules)| Some(issuer_row(shared.template_named(name)?.to_regex(), rules, false)));
        configured.chain(patterns).collect()
    }

    fn changed_lifetimes(&mut self) -> Option<Value> {
        let limits = self.verifier.shared.node.lifetime_limits();
        if limits == self.sent_lifetimes {
            return None;
        }
        self.sent_lifetimes.clone_from(&limits);
        Some(json!({ "lifetimes": limits }))
    }

    /// A message with the next page of the table, unless the follower has all of that page.
    fn next_page(&mut self) -> Option<Value> {
        let (node, after) = (&self.verifier.shared.node, self.pending_page?);
        let mut page = node
            .revocations()
            .page(after, MAX_PER_MESSAGE, MAX_SCANNED, ScopeKind::is_about_tokens);
        self.pending_page = page.next.map(Some);
        // Revocations of signing keys are never skipped, because this stream has to compare them with the JWKS.
        page.revocations.retain(|revocation| {
            revocation.kind == ScopeKind::SigningKey
                || !self.skipped_channels.contains(&revocation.key.scope.slot().channel)
        });
        (!page.revocations.is_empty()).then(|| self.revocations_message(&page.revocations))
    }

    /// A message with the next revocations of the feed. Starts over with the table if the feed has dropped them.
    fn next_from_feed(&mut self) -> Option<Value> {
        let node = Arc::clone(&self.verifier.shared.node);
        loop {
            let Some(keys) = node.feed.read_from(self.feed_position, MAX_PER_MESSAGE) else {
                self.feed_position = node.feed.end();
                self.pending_page = Some(None);
                self.skipped_channels.clear();
                return None;
            };
            if keys.is_empty() {
                return None;
            }
            self.feed_position += keys.len() as u64;
            let table = node.revocations();
            let revocations = keys
                .iter()
                .filter_map(|key| table.of_scope(key.scope).find(|revocation| revocation.key == *key));
            let revocations: Vec<Revocation> = revocations
                .filter(|revocation| revocation.kind.is_about_tokens())
                .collect();
            drop(table);
            if !revocations.is_empty() {
                return Some(self.revocations_message(&revocations));
            }
        }
    }

    fn revocations_message(&mut self, revocations: &[Revocation]) -> Value {
        let claims = revocations
            .iter()
            .filter_map(|revocation| revocation.extension.as_ref());
        let claims = claims.flat_map(|extension| &extension.claims);
        let new_claims: BTreeSet<String> = claims
            .filter(|claim| !self.sent_claims.contains(&claim.pointer))
            .map(|claim| claim.pointer.clone())
            .collect();
        let rows: Vec<Value> = revocations
            .iter()
            .map(|revocation| row(revocation, revocation.key.scope))
            .collect();
        for revocation in revocations
            .iter()
            .filter(|revocation| revocation.kind == ScopeKind::SigningKey)
        {
            self.key_revocations.add(revocation);
        }
        if new_claims.is_empty() {
            return json!({ "marks": rows });
        }
        let message = json!({ "claims": new_claims, "marks": rows });
        self.sent_claims.extend(new_claims);
        message
    }
}

pub(crate) fn encode_key(node: &Node) -> String {
    base64url::encode(node.codec.namer.scope_key())
}

fn encode_scope(scope: ScopeId) -> String {
    base64url::encode(scope.as_bytes())
}

/// A revocation as the JSON array that followers get, under the keyed hash `scope`. A condition narrows it to the
/// tokens that are outside (`-`) or inside (`+`) a second scope.
fn row(revocation: &Revocation, scope: ScopeId) -> Value {
    // `None` if the revocation covers its tokens regardless of when they were issued.
    let issued_up_to = revocation.kind.compares_time().then_some(revocation.not_before);
    let condition = match revocation.key.condition {
        Condition::None => return json!([encode_scope(scope), issued_up_to, revocation.expires]),
        Condition::Except(other) => format!("-{}", encode_scope(other)),
        Condition::Only(other) => format!("+{}", encode_scope(other)),
    };
    json!([encode_scope(scope), issued_up_to, revocation.expires, condition])
}
