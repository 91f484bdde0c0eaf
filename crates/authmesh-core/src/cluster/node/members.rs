//! Lists and removes the members of the cluster, as Redis and gossip know them.

use std::collections::BTreeMap;
use std::time::Duration;

use authmesh_proto::crypto::{Context, Kind, OpenError};
use authmesh_proto::gossip::{self, MemberInfo};
use authmesh_proto::ident::Origin;
use authmesh_proto::member::{MemberRecord, MemberStatistics};
use authmesh_proto::node::{CALL_TIMEOUT, Input, Members, STALE_AFTER};
use authmesh_proto::time::Moment;
use authmesh_proto::wire;
use hex::FromHex as _;

use super::gossip::to_gossip_peer;
use super::{Node, statistics};
use crate::ports::{MemberEntry, PortError};

/// The name of members whose records this node cannot decrypt.
const UNREADABLE: &str = "(unreadable record)";

/// A member of the cluster, as this node sees it.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize)]
#[non_exhaustive]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
pub struct Member {
    /// The node's configured name.
    pub node: String,
    /// The ID of this run of the member, in hexadecimal. It changes at every restart.
    pub incarnation: String,
    /// The member's address. Empty if the member has no listener, or this node has never read its registration.
    pub address: String,
    /// The member's version of authmesh. Empty if this node has never read the member's registration.
    pub version: String,
    /// Seconds since the member's registration in Redis last changed, by this node's clock. Members renew their
    /// registration every 10 s. 0 if the member is known only through gossip.
    pub age_seconds: u64,
    /// Whether the member is live: its registration changed within the last 35 s, or SWIM can reach it.
    pub live: bool,
    /// Whether the member is the node that handled this request.
    #[serde(rename = "this")]
    pub(crate) is_this_node: bool,
    /// Whether the member is registered in Redis.
    pub registered: bool,
    /// The member's gossip address. Empty if the member does not use gossip.
    pub gossip: String,
    /// Whether SWIM can reach the member. `None` if this node does not use gossip.
    #[serde(rename = "found")]
    pub(crate) reachable_by_gossip: Option<bool>,
    /// Whether the member is in this node's view, the set of members on which its gossip lease depends.
    pub in_view: bool,
    /// Milliseconds since this node was last known to have caught up with the member. `None` if it has no such
    /// evidence.
    pub evidence_age_ms: Option<u64>,
    /// Whether this node is still waiting for the member to admit it to the member's view.
    pub waited_for: bool,
    /// The member's statistics. `None` if the member's version publishes none. Without Redis, only this node has
    /// statistics.
    #[serde(rename = "figures")]
    #[serde(serialize_with = "statistics::serialize")]
    #[cfg_attr(feature = "schemars", schemars(with = "Option<statistics::FiguresJson>"))]
    pub(crate) statistics: Option<MemberStatistics>,
}

impl Member {
    /// Whether the member is the node that handled this request.
    #[must_use]
    pub const fn is_this_node(&self) -> bool {
        self.is_this_node
    }

    /// Whether SWIM can reach the member. `None` if this node does not use gossip.
    #[must_use]
    pub const fn reachable_by_gossip(&self) -> Option<bool> {
        self.reachable_by_gossip
    }

    /// The member's statistics. `None` if the member's version publishes none. Without Redis, only this node has
    /// statistics.
    #[must_use]
    pub const fn statistics(&self) -> Option<&MemberStatistics> {
        self.statistics.as_ref()
    }
}

/// What a member's registration says about it, and gossip does not.
#[derive(Debug, Clone, Default)]
pub(super) struct MemberDetails {
    address: String,
    version: String,
}

pub(super) type DetailsByOrigin = BTreeMap<Origin, MemberDetails>;

impl Node {
    /// Records the time that Redis reported for a request sent at `sent_at`.
    pub(super) fn compare_clocks(&self, server_time: Duration, sent_at: Moment) {
        let round_trip = self.monotonic_now().since(sent_at);
        // Without Redis, both clocks are this host's. A response this late means the host was suspended.
        if !self.ports.has_log || round_trip > 2 * CALL_TIMEOUT {
            return;
        }
        let reading = self.ports.clock.new_reading(server_time, round_trip);
        self.ports.clock.update(|readings| readings.record_redis(reading));
    }

    /// How long the last renewal of this node's registration took.
    pub(crate) fn redis_round_trip(&self) -> Option<Duration> {
        self.ports.clock.redis().map(|reading| reading.uncertainty)
    }

    /// Decrypts the registrations of members, and gives their addresses to gossip. For one that cannot be decrypted,
    /// the result's `sealed` has only its last bytes.
    pub(super) fn open_members(&self, entries: &[MemberEntry]) -> Members {
        let mut members = Members::default();
        for entry in entries {
            let Ok(origin) = entry.id.as_slice().try_into().map(Origin) else {
                self.counters.decryption_failures.add();
                continue;
            };

            let context = Context::new().name(&entry.id);
            let opened = self.codec.sealer().open(Kind::Member, &context, &entry.sealed);
            match opened.map(|bytes| wire::decode::<MemberRecord>(&bytes)) {
                Ok(Ok(record)) => members.records.push((origin, record)),
                // A key rotation is in progress, and that node has not rewritten its record yet.
                Err(OpenError::UnknownKey(_)) => members.sealed.push((origin, envelope_tail(&entry.sealed))),
                _ => {
                    self.counters.decryption_failures.add();
                    members.sealed.push((origin, envelope_tail(&entry.sealed)));
                }
            }
        }

        if let Some(port) = self.gossip().filter(|_| self.ports.has_log) {
            let details = members.records.iter().map(|(origin, record)| {
                let address = record.address.clone();
                let version = record.version.clone();
                (*origin, MemberDetails { address, version })
            });
            *self.member_details.lock() = details.collect();

            let others = members.records.iter().filter(|(origin, _)| *origin != self.origin);
            let member_infos = others.map(|(origin, record)| MemberInfo {
                origin: *origin,
                address: record.gossip.clone(),
                name: record.name.clone(),
            });
            port.suggest(member_infos.filter_map(|member| to_gossip_peer(&member)).collect());
        }
        members
    }

    /// All members that Redis or gossip knows, ordered by name.
    pub(crate) async fn list_members(&self) -> Result<Vec<Member>, PortError> {
        let mut members: BTreeMap<Origin, Member> = BTreeMap::new();
        let sent_at = self.monotonic_now();
        match (self.ports.members.list().await, self.gossip()) {
            (Ok(entries), _) => self.add_registered(&mut members, &entries, sent_at),
            // Gossip alone can list the members.
            (Err(error), Some(_)) => {
                tracing::debug!(target: "authmesh::node::members", %error, "registrations could not be read")
            }
            (Err(error), None) => return Err(error),
        }

        if self.gossip().is_some() {
            self.add_view(&mut members);
        }
        let statistics = self.all_statistics().await;
        for (origin, member) in &mut members {
            member.statistics = statistics.get(origin).copied();
        }

        let mut members: Vec<Member> = members.into_values().collect();
        members.sort_by(|a, b| a.node.cmp(&b.node).then_with(|| a.incarnation.cmp(&b.incarnation)));
        Ok(members)
    }

    /// Adds the members that are registered in Redis. `sent_at` is when `entries` were requested.
    fn add_registered(&self, members: &mut BTreeMap<Origin, Member>, entries: &[MemberEntry], sent_at: Moment) {
        let registrations = self.open_members(entries);
        let mut machine = self.machine();
        // For each readable record, in order: how long it has been unchanged.
        let activity = machine.see_members(self.now(), sent_at, registrations.clone());
        let unreadable: Vec<(Origin, Duration)> = machine.sealed_members(self.now()).collect();
        drop(machine);

        for (origin, unchanged_for) in unreadable {
            let record = MemberRecord {
                name: UNREADABLE.to_owned(),
                ..MemberRecord::default()
            };
            members.insert(origin, self.registered_member(origin, record, unchanged_for));
        }
        for ((origin, record), activity) in registrations.records.into_iter().zip(activity) {
            members.insert(origin, self.registered_member(origin, record, activity.unchanged_for));
        }
    }

    fn registered_member(&self, origin: Origin, record: MemberRecord, unchanged_for: Duration) -> Member {
        Member {
            node: record.name,
            incarnation: hex::encode(origin.0),
            address: record.address,
            version: record.version,
            age_seconds: unchanged_for.as_secs(),
            live: unchanged_for < STALE_AFTER,
            is_this_node: origin == self.origin,
            registered: true,
            gossip: record.gossip,
            reachable_by_gossip: None,
            in_view: false,
            evidence_age_ms: None,
            waited_for: false,
            statistics: None,
        }
    }

    /// Adds what gossip knows about members, and the members that only gossip knows.
    fn add_view(&self, members: &mut BTreeMap<Origin, Member>) {
        let machine = self.machine();
        let (Some(port), Some(gossip)) = (self.gossip(), machine.gossip()) else {
            return;
        };

        let now = self.monotonic_now();
        let waited_for: Vec<Origin> = gossip.waits_for().map(|info| info.origin).collect();
        let silent = gossip.silent_addresses();
        let this_member = MemberInfo {
            origin: self.origin,
            address: port.address().map(|at| at.to_string()).unwrap_or_default(),
            name: self.name.clone(),
        };
        // This node is always caught up with itself, unless the cluster has forgotten it.
        let own_evidence = (!gossip.forgotten()).then_some(now);

        for (info, is_up, evidence) in gossip.members().chain([(this_member, true, own_evidence)]) {
            let is_self = info.origin == self.origin;
            let MemberDetails { address, version } = self.details_of(&info.origin);
            let member = members.entry(info.origin).or_insert_with(|| Member {
                node: info.name.clone(),
                incarnation: hex::encode(info.origin.0),
                address,
                version,
                age_seconds: 0,
                live: false,
                is_this_node: is_self,
                registered: false,
                gossip: String::new(),
                reachable_by_gossip: None,
                in_view: false,
                evidence_age_ms: None,
                waited_for: false,
                statistics: None,
            });

            // The age of a registration counts from this node's first read, so the roll call knows better.
            let is_silent = silent.iter().any(|silent| silent.members.contains(&info));
            member.live = (member.live && !is_silent) || is_up;
            member.gossip = info.address;
            member.reachable_by_gossip = Some(is_up);
            member.in_view = !is_self || own_evidence.is_some();
            member.evidence_age_ms = evidence.map(|at| u64::try_from(now.since(at).as_millis()).unwrap_or(u64::MAX));
            member.waited_for = waited_for.contains(&info.origin);
        }
    }

    fn details_of(&self, origin: &Origin) -> MemberDetails {
        if *origin == self.origin {
            return MemberDetails {
                address: self.address.clone(),
                version: env!("CARGO_PKG_VERSION").into(),
            };
        }
        self.member_details.lock().get(origin).cloned().unwrap_or_default()
    }

    /// Removes a member's registration, and tells the other nodes that it is permanently gone. Returns `false` if no
    /// member has this `incarnation` (its origin in hexadecimal).
    pub(crate) async fn forget_member(&self, incarnation: &str) -> Result<bool, PortError> {
        let Ok(id) = <[u8; 16]>::from_hex(incarnation) else {
            return Ok(false);
        };
        if id == self.origin.0 {
            return Err(PortError::Refused(
                "a node cannot forget itself: shut it down, or send the request to another node".into(),
            ));
        }

        let members = self.list_members().await?;
        if self.is_forgotten() {
            return Err(PortError::Refused(
                "this node is no longer a member of the cluster: send the request to another node".into(),
            ));
        }
        let Some(member) = members
            .iter()
            .find(|member| member.incarnation.eq_ignore_ascii_case(incarnation))
        else {
            return Ok(false);
        };

        tracing::warn!(target: "authmesh::audit", member = member.node, incarnation, "a member was forgotten: it is removed from the cluster");
        if self.gossip().is_none() {
            self.ports.members.forget(id.to_vec()).await?;
            return Ok(true);
        }

        // Remove the registration before telling the other nodes: while it exists, a running member stays coherent.
        if let Err(error) = self.ports.members.forget(id.to_vec()).await {
            tracing::warn!(
                target: "authmesh::node::members",
                %error,
                "the registration of the forgotten member could not be removed; it will be removed when Redis is available again"
            );
        }
        self.machine()
            .handle(self.now(), Input::Gossip(gossip::Input::Forget(Origin(id))), self);
        // Wakes the event loop, which sends the resulting messages.
        self.statements.wake.notify_one();
        Ok(true)
    }
}

/// The last bytes of an encrypted record. They change with every write, which shows that its writer is alive.
pub(super) fn envelope_tail(sealed: &[u8]) -> [u8; 8] {
    sealed.last_chunk().copied().unwrap_or_default()
}
