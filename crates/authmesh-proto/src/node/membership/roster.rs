//! What the registrations in Redis say about the other members.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;
use alloc::vec::Vec;
use core::time::Duration;

use crate::gossip::{MemberInfo, Registered};
use crate::ident::Origin;
use crate::member::MemberRecord;
use crate::node::io::Members;
use crate::node::rules::{SafetyRule, SafetyRules};
use crate::time::{Moment, Now};

/// A member whose record has not changed for longer is considered gone until it changes again.
pub const STALE_AFTER: Duration = Duration::from_secs(35);

/// The last known state of a member's record. Its `sequence` grows with each write.
#[derive(Debug, Clone)]
struct RecordState {
    sequence: u64,
    changed_at: Moment,
    /// Whether this node has seen `sequence` change. Until then, `changed_at` is when it first read the record.
    has_changed: bool,
    /// The statement kinds that the member can read. Numbers that no kind uses carry other information, such as the
    /// member's clock and its maximum token lifetime.
    kinds: Vec<u16>,
    name: String,
    /// Whether the member has a gossip address. It may then hold a lease from gossip alone.
    has_gossip: bool,
}

/// The last known state of a record that this node cannot decrypt.
#[derive(Debug, Clone, Copy)]
struct UnreadableRecord {
    /// The last bytes of the ciphertext, which change with every write.
    last_bytes: [u8; 8],
    changed_at: Moment,
}

#[derive(Debug, Clone)]
pub(in crate::node) struct Roster {
    me: Origin,
    lease: Duration,
    states: BTreeMap<Origin, RecordState>,
    /// When the last read of all registrations was sent. `None`: no read yet, or it did not list this node.
    listed_at: Option<Moment>,
    /// Members whose records have disappeared: until when they may be coherent, and their names.
    departed: BTreeMap<Origin, (Moment, String)>,
    /// Members that have announced their shutdown but still have a record, and when their leases end.
    left: BTreeMap<Origin, Moment>,
    unreadable: BTreeMap<Origin, UnreadableRecord>,
    /// After a loss of registrations: until when nodes without a record may be coherent.
    unlisted_until: Moment,
    /// Identifies the Redis server since it last became a primary. A change means that records may have been lost.
    server_id: Vec<u8>,
}

// What the rest of the node asks.
impl Roster {
    pub(in crate::node) fn members(&self) -> impl Iterator<Item = Origin> + '_ {
        self.states.keys().chain(self.unreadable.keys()).copied()
    }

    /// Whether a member had a record at the last read, or had lost it less than a lease before.
    pub(in crate::node) fn may_be_coherent(&self, origin: &Origin) -> bool {
        self.states.contains_key(origin) || self.unreadable.contains_key(origin) || self.departed.contains_key(origin)
    }

    /// The name of each other live member, and the list of kinds that it announces.
    pub(in crate::node) fn announcements(&self, now: Now) -> impl Iterator<Item = (&str, &[u16])> {
        self.states
            .iter()
            .filter(|(origin, _)| **origin != self.me)
            .filter(move |(_, state)| now.boot.since(state.changed_at) < STALE_AFTER)
            .map(|(_, state)| (state.name.as_str(), state.kinds.as_slice()))
    }

    /// The members whose records this node cannot decrypt, and for how long each has not changed by `at`.
    pub(in crate::node) fn sealed(&self, at: Moment) -> impl Iterator<Item = (Origin, Duration)> + '_ {
        self.unreadable
            .iter()
            .map(move |(origin, state)| (*origin, at.since(state.changed_at)))
    }

    /// Whether a member has left, and its lease has ended.
    pub(in crate::node) fn has_left(&self, now: Now, origin: &Origin) -> bool {
        self.left.get(origin).is_some_and(|until| now.boot >= *until)
    }

    /// A member that is only known by its record, without an address.
    pub(in crate::node) fn member_info(&self, origin: Origin) -> MemberInfo {
        let name = self
            .states
            .get(&origin)
            .map(|state| state.name.clone())
            .or_else(|| self.departed.get(&origin).map(|(_, name)| name.clone()));
        MemberInfo {
            origin,
            address: String::new(),
            name: name.unwrap_or_default(),
        }
    }

    /// The members that must confirm a statement that was committed before these records were read: all others that may
    /// be coherent. `None`: some may be unknown.
    pub(in crate::node) fn required_confirmers(&self, now: Now) -> Option<Vec<Origin>> {
        // If other members use gossip, a node may hold a lease from gossip although its registration is no longer
        // listed.
        let has_gossip = self.states.iter().any(|(id, state)| *id != self.me && state.has_gossip);
        let are_all_listed = now.boot >= self.unlisted_until && !has_gossip;
        are_all_listed.then(|| {
            self.members()
                .chain(self.departed.keys().copied())
                .filter(|origin| *origin != self.me && !self.has_left(now, origin))
                .collect()
        })
    }
}

// What the node learns.
impl Roster {
    pub(super) const fn new(me: Origin, lease: Duration) -> Self {
        Self {
            me,
            lease,
            states: BTreeMap::new(),
            listed_at: None,
            departed: BTreeMap::new(),
            left: BTreeMap::new(),
            unreadable: BTreeMap::new(),
            unlisted_until: Moment::ORIGIN,
            server_id: Vec::new(),
        }
    }

    /// `sent_at` is the send time of the last read. `None`: Redis does not list this node, and so may lack others too.
    pub(super) const fn set_listed_at(&mut self, sent_at: Option<Moment>) {
        self.listed_at = sent_at;
    }

    /// Whether the last read showed that a member has no record, or has not written it for `limit`. `None`: `limit` has
    /// passed only since that read, so a new read must decide.
    pub(super) fn is_unchanged_for(&self, now: Now, origin: &Origin, limit: Duration) -> Option<bool> {
        let since = match (self.listed_at, self.states.get(origin)) {
            (None, _) => return Some(false),
            (Some(_), None) => return Some(true),
            (Some(_), Some(state)) => state.changed_at,
        };
        if self.listed_at >= Some(since.plus(limit)) {
            Some(true)
        } else {
            (now.boot < since.plus(limit)).then_some(false)
        }
    }

    pub(super) fn see_server(&mut self, now: Now, server_id: Vec<u8>, rules: &impl SafetyRules) {
        if server_id != self.server_id {
            self.server_id = server_id;
            self.suspect_lost_records(now, rules);
        }
    }

    /// Registrations may have been lost, so unlisted nodes may be coherent for one more lease.
    pub(super) fn suspect_lost_records(&mut self, now: Now, rules: &impl SafetyRules) {
        // An adapter that reports no server ID never loses registrations.
        if !self.server_id.is_empty() && rules.on(SafetyRule::DoubtLostRegistry) {
            self.unlisted_until = now.boot.plus(self.lease);
        }
    }

    /// Records registrations that were read after `sent_at`, and returns the readable ones.
    pub(super) fn see(
        &mut self,
        now: Now,
        sent_at: Moment,
        members: Members,
        rules: &impl SafetyRules,
    ) -> Vec<Registered> {
        self.keep_only(now, &members.origins().collect(), rules);

        let unreadable = members.sealed.into_iter().map(|(origin, last_bytes)| {
            let changed_at = match self.unreadable.get(&origin) {
                Some(old) if old.last_bytes == last_bytes => old.changed_at,
                _ => now.boot,
            };
            (origin, UnreadableRecord { last_bytes, changed_at })
        });
        self.unreadable = unreadable.collect();

        let records = members.records.into_iter();
        records
            .map(|(origin, record)| self.observe(now, sent_at, origin, record))
            .collect()
    }

    /// Notes the departure of the members that are not `listed`.
    fn keep_only(&mut self, now: Now, listed: &BTreeSet<Origin>, rules: &impl SafetyRules) {
        let unlisted: Vec<Origin> = self.members().filter(|origin| !listed.contains(origin)).collect();
        for origin in unlisted {
            let until = self.left.remove(&origin).unwrap_or(now.boot.plus(self.lease));
            if rules.on(SafetyRule::DoubtLostRegistry) {
                let name = self.member_info(origin).name;
                self.departed.insert(origin, (until, name));
            }
        }

        self.states.retain(|origin, _| listed.contains(origin));
        self.departed.retain(|_, (until, _)| *until > now.boot);
    }

    fn observe(&mut self, now: Now, sent_at: Moment, origin: Origin, record: MemberRecord) -> Registered {
        let state = self.states.entry(origin).or_insert_with(|| RecordState {
            sequence: record.sequence,
            changed_at: now.boot,
            has_changed: false,
            kinds: Vec::new(),
            name: record.name.clone(),
            has_gossip: !record.gossip.is_empty(),
        });
        state.kinds.clone_from(&record.statement_kinds);
        if state.sequence != record.sequence {
            state.sequence = record.sequence;
            state.changed_at = now.boot;
            state.has_changed = true;
        }

        Registered {
            unchanged_for: sent_at.since(state.changed_at),
            was_renewed: state.has_changed,
            knows_me: record.knows_member(&self.me),
            info: MemberInfo {
                origin,
                address: record.gossip,
                name: record.name,
            },
        }
    }

    pub(super) fn on_left(&mut self, origin: Origin, lease_end: Moment) {
        if let Some((until, _)) = self.departed.get_mut(&origin) {
            *until = lease_end.min(*until);
        }
        if self.members().any(|member| member == origin) {
            let until = self.left.entry(origin).or_insert(lease_end);
            *until = lease_end.min(*until);
        }
    }
}
