//! Broadcasts items of at most `MAX_GOSSIP_ITEM_BYTES` bytes to the members. Each node forwards each new item, local or
//! received, in a few rounds, each to a few random members.
//!
//! The SWIM library foca has its own broadcast, but there adding an item takes time in proportion to the backlog, new
//! items displace older ones, and items near the packet limit are never sent. This module sends every item.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use authmesh_core::ports::MAX_GOSSIP_ITEM_BYTES;
use authmesh_proto::ident::Origin;
use authmesh_proto::time::Moment;
use rand::SeedableRng;
use rand::rngs::SmallRng;
use rand::seq::SliceRandom as _;
use sha2::{Digest as _, Sha256};

use crate::datagram::TARGET_BODY_BYTES;

/// How many members each round sends to.
pub(crate) const FANOUT: usize = 4;
/// How many rounds each item gets. The first round is immediate.
const ROUNDS: u8 = 4;
/// A short delay, to quickly reach the few members that the first rounds of all nodes missed.
const SECOND_ROUND_DELAY: Duration = Duration::from_millis(20);
/// The delay before each later round. It outlasts a brief network outage.
const LATER_ROUND_DELAY: Duration = Duration::from_millis(100);
/// The minimum time between two rounds that resend items, however many items wait. New items are sent at once.
const MIN_ROUND_GAP: Duration = Duration::from_millis(10);
/// Limit on items that wait for their next round. At the limit, the item that is due first is dropped.
const MAX_PENDING: usize = 4096;
/// How many items to remember, in order to ignore duplicates.
const MAX_SEEN: usize = 32_768;
/// Limit on datagrams to one member in one round.
const MAX_BODIES_PER_ROUND: usize = 8;

#[derive(Debug, Clone)]
struct PendingItem {
    item: Arc<[u8]>,
    rounds_left: u8,
}

#[derive(Debug)]
pub(crate) struct Broadcaster {
    rng: SmallRng,
    /// The digests of the items that were seen. `digest_order` has the same ones, oldest first.
    digests: BTreeSet<[u8; 16]>,
    digest_order: VecDeque<[u8; 16]>,
    unsent_items: Vec<Arc<[u8]>>,
    /// Items that wait for a later round, ordered by due time and then by arrival.
    pending: BTreeMap<(Moment, u64), PendingItem>,
    /// Makes the keys of `pending` unique.
    schedule_count: u64,
    last_round: Moment,
    /// Members in random order, shuffled again when `cursor` reaches the end or the members change. So the rounds of an
    /// item go to different members, and in a small cluster to all of them.
    member_order: Vec<Origin>,
    /// The index of the next target in `member_order`.
    cursor: usize,
}

impl Broadcaster {
    pub(crate) fn new(seed: [u8; 32]) -> Self {
        Self {
            rng: SmallRng::from_seed(seed),
            digests: BTreeSet::new(),
            digest_order: VecDeque::new(),
            unsent_items: Vec::new(),
            pending: BTreeMap::new(),
            schedule_count: 0,
            last_round: Moment::ORIGIN, // Time zero.
            member_order: Vec::new(),
            cursor: 0,
        }
    }

    /// Adds a local or received item. Returns `false` if the item is a duplicate, empty or too long.
    pub(crate) fn add(&mut self, item: &[u8]) -> bool {
        if item.is_empty() || item.len() > MAX_GOSSIP_ITEM_BYTES {
            return false;
        }
        let mut digest = [0; 16];
        digest.copy_from_slice(&Sha256::digest(item)[..16]);
        if !self.digests.insert(digest) {
            return false;
        }
        self.digest_order.push_back(digest);
        if self.digest_order.len() > MAX_SEEN
            && let Some(oldest) = self.digest_order.pop_front()
        {
            self.digests.remove(&oldest);
        }
        self.unsent_items.push(item.into());
        true
    }

    pub(crate) const fn has_unsent(&self) -> bool {
        !self.unsent_items.is_empty()
    }

    pub(crate) fn next_round(&self) -> Moment {
        self.pending.first_key_value().map_or(Moment::NEVER, |((due, _), _)| {
            (*due).max(self.last_round.plus(MIN_ROUND_GAP))
        })
    }

    pub(crate) fn members_changed(&mut self, members: impl Iterator<Item = Origin>) {
        self.member_order.clear();
        self.member_order.extend(members);
        self.member_order.shuffle(&mut self.rng);
        self.cursor = 0;
    }

    /// Returns the members to send to now, and the datagram bodies that each of them gets. `None`: nothing to send.
    pub(crate) fn start_round(&mut self, now: Moment) -> Option<(Vec<Origin>, Vec<Vec<u8>>)> {
        let mut bodies = Bodies::default();
        let is_due = self.next_round() <= now;
        for item in std::mem::take(&mut self.unsent_items) {
            if self.pending.len() >= MAX_PENDING {
                self.pending.pop_first();
            }
            // If the bodies are full, this round does not count for the item.
            let (rounds_left, due) = if bodies.try_push(&item) {
                (ROUNDS - 1, now.plus(SECOND_ROUND_DELAY))
            } else {
                (ROUNDS, now.plus(MIN_ROUND_GAP))
            };
            self.schedule(PendingItem { item, rounds_left }, due);
        }

        if is_due {
            self.last_round = now;
            while let Some(first) = self.pending.first_entry() {
                // An item that no longer fits stays due, and comes first next time.
                if first.key().0 > now || !bodies.try_push(&first.get().item) {
                    break;
                }
                let mut pending = first.remove();
                pending.rounds_left -= 1;
                if pending.rounds_left > 0 {
                    self.schedule(pending, now.plus(LATER_ROUND_DELAY));
                }
            }
        }

        let targets = self.choose_targets();
        (!targets.is_empty() && !bodies.0.is_empty()).then_some((targets, bodies.0))
    }

    fn schedule(&mut self, pending: PendingItem, due: Moment) {
        self.schedule_count += 1;
        self.pending.insert((due, self.schedule_count), pending);
    }

    fn choose_targets(&mut self) -> Vec<Origin> {
        let count = FANOUT.min(self.member_order.len());
        let mut targets = Vec::with_capacity(count);
        while targets.len() < count {
            if self.cursor >= self.member_order.len() {
                self.cursor = 0;
                self.member_order.shuffle(&mut self.rng);
            }
            let next = self.member_order[self.cursor];
            self.cursor += 1;
            if !targets.contains(&next) {
                targets.push(next);
            }
        }
        targets
    }
}

/// Bodies of datagrams, filled one after another. Each item is preceded by its length in 2 bytes.
#[derive(Debug, Default)]
struct Bodies(Vec<Vec<u8>>);

impl Bodies {
    /// Returns `false` if all bodies are full.
    fn try_push(&mut self, item: &[u8]) -> bool {
        // Cannot fail, because `Broadcaster::add` has limited the length.
        let Ok(length) = u16::try_from(item.len()) else {
            return true;
        };

        let fits_last_body = self
            .0
            .last()
            .is_some_and(|body| body.len() + 2 + item.len() <= TARGET_BODY_BYTES);
        if !fits_last_body {
            if self.0.len() >= MAX_BODIES_PER_ROUND {
                return false;
            }
            self.0.push(Vec::with_capacity(2 + item.len()));
        }

        if let Some(body) = self.0.last_mut() {
            body.extend_from_slice(&length.to_be_bytes());
            body.extend_from_slice(item);
        }
        true
    }
}

/// Splits the body of a datagram into items. Returns `None` if the body is malformed.
pub(crate) fn parse_items(mut body: &[u8]) -> Option<Vec<&[u8]>> {
    let mut items = Vec::new();
    while !body.is_empty() {
        let (length, rest) = body.split_first_chunk::<2>()?;
        let (item, rest) = rest.split_at_checked(usize::from(u16::from_be_bytes(*length)))?;
        (!item.is_empty() && item.len() <= MAX_GOSSIP_ITEM_BYTES).then_some(())?;
        items.push(item);
        body = rest;
    }
    Some(items)
}
