//! Orders the messages of one follower's stream.

use std::sync::Arc;
use std::time::Duration;

use authmesh_proto::crypto::ScopeKind;
use authmesh_proto::time::{Moment, Unix};
use serde_json::{Value, json};
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until, timeout};

use super::batch::Batch;
use super::cursor::{Checkpoint, Cursor};
use super::fanout::{Fanout, FeedRead};
use super::keys::KeyRevocations;
use super::tags::{FollowerRules, TagUpdates};
use super::transfer::Transfer;
use super::{EVENT_END, EVENT_START, encode_event, encode_key};
use crate::cluster::node::Node;
use crate::verify::issuer::escape_regex;
use crate::verify::policy::Rules;
use crate::verify::verifier::Verifier;

const LEASE_INTERVAL: Duration = Duration::from_millis(500);
const MAX_LEASE: Duration = Duration::from_secs(3);
/// Keeps a follower from giving up while it waits for the table.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(1);
/// A follower has to reconnect after this time, because leases count from its request, and the two clocks drift apart
/// from then on. The jitter keeps followers from reconnecting all at once.
const MIN_STREAM_LIFETIME: Duration = Duration::from_secs(240);
const STREAM_LIFETIME_JITTER: Duration = Duration::from_secs(120);
/// The stream ends after the node has been blind for this long, so that the follower can try another node.
const MAX_BLIND_TIME: Duration = Duration::from_secs(10);

/// Produces the messages for one follower.
pub struct Follower {
    verifier: Verifier,
    fanout: Arc<Fanout>,
    feed_changes: watch::Receiver<()>,
    /// When the follower's request was received.
    received_at: Moment,
    /// The stream ends with the first lease after this time, so that the follower has the newest cursor.
    pub(super) ends_at: Instant,
    /// When to send the next lease.
    lease_due: Instant,
    /// The end of a lease that is not sent yet, and the checkpoint up to which revocations must be sent first.
    lease: Option<(Moment, Arc<Checkpoint>)>,
    feed_position: u64,
    /// Set while the follower waits for the table or receives it.
    transfer: Option<Transfer>,
    /// The last cursor that the follower has: from its request, or from this stream.
    cursor: String,
    has_sent_cursor: bool,
    tags: TagUpdates,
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
    pub(crate) fn new(verifier: &Verifier, fanout: Arc<Fanout>) -> Option<Self> {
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
            fanout,
            feed_changes,
            received_at,
            ends_at: now + MIN_STREAM_LIFETIME + STREAM_LIFETIME_JITTER.mul_f64(random),
            lease_due: now,
            lease: None,
            feed_position: node.feed.end(),
            transfer: None,
            cursor: String::new(),
            has_sent_cursor: false,
            tags: TagUpdates::new(node),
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
        cursor.clone_into(&mut self.cursor);
        self
    }

    /// Sets the rules whose tags the stream lists. `None`: the node verifies no tokens for this follower.
    pub fn set_rules(&mut self, rules: Option<Arc<FollowerRules>>) {
        self.tags.rules = rules;
    }

    /// Waits for the next message, a JSON object. `None`: the follower has to send its request again.
    ///
    /// Cancel safety: no message is lost.
    pub async fn next(&mut self) -> Option<String> {
        let event = self.next_event().await?;
        Some(event.strip_prefix(EVENT_START)?.strip_suffix(EVENT_END)?.to_owned())
    }

    /// Like [`Follower::next`], but returns a server-sent event, whose bytes the followers may share.
    pub async fn next_event(&mut self) -> Option<Arc<str>> {
        let node = Arc::clone(&self.verifier.shared.node);
        while !node.tasks.stopping.is_cancelled() && !self.has_ended {
            let event = if !std::mem::replace(&mut self.has_sent_header, true) {
                self.start_transfer(&node);
                Some(encode_event(&[&self.header(&node)]))
            } else if self.transfer.is_some() {
                self.next_from_table(&node).await
            } else if self.prepare_lease(&node) {
                // The feed reports none of these changes, so they are sent just before the lease.
                self.changed_lifetimes()
                    .or_else(|| self.key_revocations.update(&self.verifier))
                    .map(|message| message.to_string())
                    .or_else(|| self.tags.next(&node))
                    .or_else(|| self.take_lease(&node))
                    .map(|message| encode_event(&[&message]))
            } else {
                self.next_from_feed(&node).await
            };
            if event.is_some() {
                return event;
            }
        }
        None
    }

    fn header(&self, node: &Node) -> String {
        let past = node.follower_expiry_cutoff();
        json!({ "key": encode_key(node), "issuers": self.issuers(), "past": past, "timeouts": true }).to_string()
    }

    fn start_transfer(&mut self, node: &Arc<Node>) {
        let cursor = Cursor::parse(&self.cursor);
        self.transfer = Some(Transfer::enqueue(node, self.fanout.transfers.get(), cursor));
        self.lease = None;
    }

    async fn next_from_table(&mut self, node: &Node) -> Option<Arc<str>> {
        // Sending a large table must not block other tasks.
        tokio::task::yield_now().await;
        let transfer = self.transfer.as_mut()?;
        match timeout(HEARTBEAT_INTERVAL, transfer.wait_for_turn()).await {
            Ok(position) => self.feed_position = position?,
            Err(_) => return Some(encode_event(&["{}"])),
        }
        let Some(batch) = transfer.next_batch(node) else {
            self.transfer = None;
            return None;
        };
        self.revocations_event(&batch)
    }

    /// Returns the next revocations of the feed, or else waits until there may be something to send.
    async fn next_from_feed(&mut self, node: &Arc<Node>) -> Option<Arc<str>> {
        self.feed_changes.mark_unchanged();
        match self.fanout.read(node, self.feed_position) {
            FeedRead::Batch(batch, end) => {
                self.feed_position = end;
                return self.revocations_event(&batch);
            }
            FeedRead::Dropped => self.start_transfer(node),
            FeedRead::WaitUntil(due) => sleep_until(due).await,
            FeedRead::UpToDate => tokio::select! {
                _ = self.feed_changes.changed() => {}
                () = sleep_until(self.lease_due) => {}
                () = node.tasks.stopping.cancelled() => {}
            },
        }
        None
    }

    fn revocations_event(&mut self, batch: &Batch) -> Option<Arc<str>> {
        for revocation in &batch.signing_keys {
            self.key_revocations.add(revocation);
        }
        batch.event()
    }

    /// Reads the node's lease if it is due. Returns whether all revocations that it vouches for have been sent.
    fn prepare_lease(&mut self, node: &Node) -> bool {
        if self.lease.is_none() && Instant::now() >= self.lease_due {
            let lease_end = node.validity.coherent_until();
            self.lease = Some((lease_end, self.fanout.checkpoint(node)));
        }
        matches!(&self.lease, Some((_, checkpoint)) if self.feed_position >= checkpoint.feed_end)
    }

    /// The message for the pending lease, with a cursor if the table has changed. `until` is the end of the lease, in
    /// milliseconds after `received_at`, or 0 if the node is blind.
    fn take_lease(&mut self, node: &Node) -> Option<String> {
        let (lease_end, checkpoint) = self.lease.take()?;
        self.lease_due = Instant::now() + LEASE_INTERVAL;

        let now = node.monotonic_now();
        let is_blind = lease_end <= now;
        self.blind_since = is_blind.then(|| self.blind_since.unwrap_or_else(Instant::now));
        self.has_ended =
            Instant::now() >= self.ends_at || self.blind_since.is_some_and(|since| since.elapsed() >= MAX_BLIND_TIME);

        let until = if is_blind {
            0
        } else {
            lease_end.min(now.plus(MAX_LEASE)).since(self.received_at).as_millis()
        };
        if std::mem::replace(&mut self.has_sent_cursor, true) && checkpoint.cursor == self.cursor {
            return Some(format!(r#"{{"until":{until}}}"#));
        }
        self.cursor.clone_from(&checkpoint.cursor);
        Some(format!(r#"{{"cursor":"{}","until":{until}}}"#, self.cursor))
    }

    /// The accepted issuers: a regex for `iss`, and the claims that hold revocable IDs. The first match applies.
    fn issuers(&self) -> Vec<Value> {
        let shared = &self.verifier.shared;
        let issuers = &self.verifier.policy().issuers;

        // The slash is ignored for `upstreams`, the issuers whose provider validates their tokens.
        let configured = issuers
            .iter()
            .filter(|(issuer, _)| shared.is_configured(issuer))
            .map(|(issuer, rules)| issuer_row(&escape_regex(issuer), rules, shared.upstreams.contains_key(&**issuer)));
        let patterns = issuers
            .iter()
            .filter_map(|(name, rules)| Some(issuer_row(&shared.template_named(name)?.to_regex(), rules, false)));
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
}

fn issuer_row(regex: &str, rules: &Rules, ignores_trailing_slash: bool) -> Value {
    let claim_names = [
        (ScopeKind::Subject, "subject"),
        (ScopeKind::Client, "client"),
        (ScopeKind::Session, "session"),
    ];
    let named_ids = claim_names
        .into_iter()
        .filter_map(|(kind, name)| Some((kind, rules.claims.pointer(name)?)));
    let second_user_id = rules.also_subject.as_deref().map(|path| (ScopeKind::Subject, path));
    let pointers: Vec<_> = named_ids
        .chain(second_user_id)
        .map(|(kind, pointer)| json!([kind as u8, pointer]))
        .collect();

    match (ignores_trailing_slash, rules.own.is_some()) {
        (_, true) => json!([regex, pointers, false, true]),
        (true, false) => json!([regex, pointers, true]),
        (false, false) => json!([regex, pointers]),
    }
}
