//! The issuer's clock. The node that fetches the JWKS reads it from the `Date` header, and shares it through L2.
//!
//! L2 holds the offset from the clock of Redis. A node writes or uses that offset only while its own clock confirms
//! Redis's. Otherwise a wrong Redis clock would count twice, and overrule the node's.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use authmesh_proto::clocks::{Clocks, IssuerOffset, TOLERANCE_SECS};
use authmesh_proto::ident::EntryName;
use authmesh_proto::record::{Content, Stored};
use authmesh_proto::time::{Now, Unix};
use authmesh_proto::write::StoreReply;
use serde_json::{Map, Value};

use super::Issuer;
use crate::base::problems::{Review, kinds};
use crate::cluster::l2::NewRecord;
use crate::cluster::node::Node;
use crate::ports::KeyFetch;
use crate::verify::claims;

const OFFSET_NAMESPACE: &str = "authmesh/keys/clock";
/// A token that is further in the future is no reason to fetch a new issuer's JWKS.
const MAX_ISSUER_LEAD_SECS: u64 = 24 * 3600;
const REREAD_TIMEOUT: Duration = Duration::from_secs(10);
/// Only a new token shows that a clock is ahead, so the problem must outlast the pauses between sign-ins.
const FAST_CLOCK_EXPIRY: Duration = Duration::from_secs(600);

/// The time by which to check a token before its issuer's clock has been read. That clock may be ahead.
pub(crate) fn time_for_new_issuer(node: &Node, payload: &Map<String, Value>) -> Unix {
    let now = node.now().wall;
    let issued_at = claims::time(payload, "iat").ok().flatten();
    issued_at
        .unwrap_or(now)
        .clamp(now, now.saturating_add(MAX_ISSUER_LEAD_SECS))
}

impl Issuer {
    /// The time by which to check a token whose signature is valid. The signature shows that an issuer on trial exists.
    pub(crate) fn time_for_signed(&self, node: &Node) -> Now {
        if self.on_trial() && !node.ports.clock.trusts(&self.url) {
            self.update_clock(node, |clocks| clocks.trust_issuer(&self.url));
        }
        node.issuer_now(&self.url)
    }

    pub(crate) fn record_issued_at(&self, iat: Unix) {
        self.highest_iat.fetch_max(iat, Ordering::AcqRel);
    }

    pub(crate) fn compare_issued_at(&self, iat: Unix, now: Now) {
        if iat.saturating_sub(now.wall) > TOLERANCE_SECS {
            *self.seen_ahead_at.lock() = Some(now.boot);
        }
    }

    pub(super) fn find_fast_clock(&self, review: &mut Review<'_>) {
        let seen_at = *self.seen_ahead_at.lock();
        if seen_at.is_some_and(|at| review.now.boot.since(at) < FAST_CLOCK_EXPIRY) {
            let cause = format!(
                "a recent token was dated over {TOLERANCE_SECS} s ahead of this node, so a sign-out can miss the \
                 application's newest tokens"
            );
            review.raise(kinds::CLOCK_SKEW, Some(&self.url), &cause);
        }
    }

    pub(crate) fn highest_iat(&self) -> Unix {
        self.highest_iat.load(Ordering::Acquire)
    }

    pub(super) fn record_date(&self, node: &Node, date: Unix, age: Duration) {
        let reading = node.ports.clock.new_reading(Duration::from_secs(date), age);
        self.update_clock(node, |clocks| clocks.record_issuer(&self.url, reading));
    }

    /// Tells the node's clock whether this issuer is on trial, trusted or removed.
    pub(crate) fn register_clock(&self, node: &Node) {
        self.update_clock(node, |_| {});
    }

    fn update_clock(&self, node: &Node, change: impl FnOnce(&mut Clocks)) {
        node.ports.clock.update(|clocks| {
            change(clocks);
            if self.is_retired.load(Ordering::SeqCst) {
                clocks.remove_issuer(&self.url);
            } else if !self.on_trial() {
                clocks.trust_issuer(&self.url);
            }
        });
    }

    /// Requests the JWKS only for its `Date` header. A refresh would not do, because L2 or another node may answer it.
    pub(crate) async fn reread_clock(self: Arc<Self>, node: Arc<Node>) {
        let request = KeyFetch {
            no_cache: true,
            etag: self.current_keys().and_then(|keys| keys.shared.etag.clone()),
        };
        let fetch = tokio::time::timeout(REREAD_TIMEOUT, self.call_source(request));
        match node.tasks.shutdown.run_until_cancelled(fetch).await {
            Some(Ok(Ok((response, age)))) => {
                let date = response.date.map(Duration::from_secs);
                let reading = date.map(|date| node.ports.clock.new_reading(date, age));
                self.update_clock(&node, |clocks| clocks.finish_reread(&self.url, reading));
            }
            _ => self.update_clock(&node, |clocks| clocks.fail_reread(&self.url)),
        }
    }

    /// Stores the offset of the issuer's clock in L2.
    pub(super) async fn share_clock(&self, node: &Node) -> Option<()> {
        let date = node.ports.clock.others(&self.url).issuer?;
        let redis_time = node.ports.clock.confirmed_redis_time()?;
        // Both times are rounded down, so their difference can be a second too large.
        let ahead_secs = date.wrapping_sub(redis_time + 1).cast_signed();
        let name = self.offset_name(node);
        let codec = &node.codec;
        let previous = node.l2.read(name).await?;
        let ttl = self.machine.lock().policy().max_trust_age;
        let place = previous.head?.place();
        let expires = redis_time.saturating_add(ttl.as_secs());
        let sealed = IssuerOffset { ahead_secs }.seal(&codec.sealer(), &name, place, expires, codec.nonce());
        let bytes = sealed.encode();
        let reply = node.l2.overwrite(name, previous.value, NewRecord { bytes, ttl }).await;
        (reply != StoreReply::Failed).then_some(())
    }

    /// Learns the issuer's clock from the offset that another node has stored.
    pub(super) async fn load_clock(&self, node: &Node) -> Option<()> {
        let name = self.offset_name(node);
        let read = node.l2.read(name).await?;
        let stored = Stored::decode(&read.value?).ok()?;
        let Content::Record { expires, sealed } = stored.content else {
            return None;
        };
        let place = (stored.epoch, stored.generation);
        let offset = IssuerOffset::open(&node.codec.sealer(), &name, place, expires, &sealed).ok()?;
        let redis_time = node.ports.clock.confirmed_redis_time().filter(|time| *time < expires)?;
        self.record_date(
            node,
            redis_time.saturating_add_signed(offset.ahead_secs),
            Duration::ZERO,
        );
        Some(())
    }

    fn offset_name(&self, node: &Node) -> EntryName {
        node.codec.namer.entry(OFFSET_NAMESPACE, self.url.as_bytes())
    }
}
