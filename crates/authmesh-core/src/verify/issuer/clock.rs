//! The issuer's clock. The node that fetches the JWKS reads it from the `Date` header, and shares it through L2.
//!
//! L2 holds the offset from the clock of Redis. A node writes or uses that offset only while its own clock confirms
//! Redis's. Otherwise a wrong Redis clock would count twice, and overrule the node's.

use std::sync::atomic::Ordering;

use authmesh_proto::clocks::IssuerOffset;
use authmesh_proto::ident::EntryName;
use authmesh_proto::record::{Content, Stored};
use authmesh_proto::time::{Now, Unix};

use super::Issuer;
use crate::cluster::node::Node;

const OFFSET_NAMESPACE: &str = "authmesh/keys/clock";

impl Issuer {
    pub(crate) fn record_issued_at(&self, iat: Unix) {
        self.highest_iat.fetch_max(iat, Ordering::AcqRel);
    }

    /// An upper estimate of the issuer's time: the latest of the wall clock, the highest accepted `iat`, and the last
    /// `Date` header plus the time since. A revocation covers the tokens issued up to that time, so `Date` is capped
    /// at `max_time`: a wrong header must not revoke future tokens.
    pub(crate) fn time(&self, now: Now, max_time: Unix) -> Unix {
        let by_date = self.date(now).unwrap_or(0).min(max_time);
        now.wall.max(self.highest_iat.load(Ordering::Acquire)).max(by_date)
    }

    /// The issuer's time, estimated from its last `Date` header alone.
    pub(crate) fn date(&self, now: Now) -> Option<Unix> {
        let (date, received_at) = (*self.last_date.lock())?;
        Some(date.saturating_add(now.boot.since(received_at).as_secs()))
    }

    pub(super) fn record_date(&self, node: &Node, date: Unix) {
        *self.last_date.lock() = Some((date, node.monotonic_now()));
        // An issuer that has had no valid token may be an attacker's invention.
        if !self.on_trial() {
            node.ports.clock.record_issuer_time(self.label(), date);
        }
    }

    /// Stores the offset of the issuer's clock in L2.
    pub(super) async fn share_clock(&self, node: &Node) -> Option<()> {
        let (date, redis_time) = self.date(node.now()).zip(node.confirmed_redis_time())?;
        // Both times are rounded down, so their difference can be a second too large.
        let ahead_secs = date.wrapping_sub(redis_time + 1).cast_signed();
        let (name, store, codec) = (self.offset_name(node), &node.ports.store, &node.codec);
        let previous = node.call_l2("read", store.read(name)).await?;
        let ttl = self.machine.lock().policy().max_trust_age;
        let (place, expires) = (previous.head?.place(), redis_time.saturating_add(ttl.as_secs()));
        let sealed = IssuerOffset { ahead_secs }.seal(&codec.sealer(), &name, place, expires, codec.nonce());
        let call = store.insert_if_absent(name, sealed.encode(), previous.value, ttl);
        node.call_l2("insert", call).await.map(drop)
    }

    /// Learns the issuer's clock from the offset that another node has stored.
    pub(super) async fn load_clock(&self, node: &Node) -> Option<()> {
        let name = self.offset_name(node);
        let read = node.call_l2("read", node.ports.store.read(name)).await?;
        let stored = Stored::decode(&read.value?).ok()?;
        let Content::Record { expires, sealed } = stored.content else {
            return None;
        };
        let place = (stored.epoch, stored.generation);
        let offset = IssuerOffset::open(&node.codec.sealer(), &name, place, expires, &sealed).ok()?;
        let redis_time = node.confirmed_redis_time().filter(|time| *time < expires)?;
        self.record_date(node, redis_time.saturating_add_signed(offset.ahead_secs));
        Some(())
    }

    fn offset_name(&self, node: &Node) -> EntryName {
        node.codec.namer.entry(OFFSET_NAMESPACE, self.url.as_bytes())
    }
}
