//! One node's gossip as a state machine: datagrams, timers and commands go in, datagrams and events come out.
//!
//! It has no sockets and no clock: time is an argument, and randomness comes from the [`DatagramSeal`].

mod join;

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use authmesh_core::ports::{DatagramSeal, GossipPeer, MAX_GOSSIP_ITEM_BYTES};
use authmesh_proto::ident::Origin;
use authmesh_proto::time::Moment;
use tokio::sync::oneshot;

use self::join::AddressBook;
use crate::broadcast::{Broadcaster, parse_items};
use crate::counters::Counters;
use crate::datagram::{Action, Kind, Links, MAX_DATAGRAM_BYTES, MIN_DATAGRAM_BYTES, RateLimiter};
use crate::swim::{Change, Identity, Swim, Timings};

pub(crate) const RESPONSE_TIMEOUT: Duration = Duration::from_secs(1);
const MAX_PENDING_REQUESTS: usize = 1024;
/// When this many events are queued, further items and requests are dropped.
const MAX_EVENTS: usize = 8192;
const SWEEP_INTERVAL: Duration = Duration::from_secs(10);
/// Timers may always run this late without the node counting as slow.
const USUAL_LAG: Duration = Duration::from_millis(200);

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Event {
    Up(GossipPeer),
    /// SWIM no longer reaches the member.
    Down(Origin),
    /// The member has left. It comes back only after a restart, with a new origin.
    Left(Origin),
    /// An item that this node has not seen before.
    Item(Vec<u8>),
    /// A member's request. The response goes to the member's address and repeats `number`.
    Request {
        from: GossipPeer,
        number: u64,
        request: Vec<u8>,
    },
    /// This node's timers ran late by this much.
    Slow(Duration),
}

#[derive(Debug)]
struct PendingRequest {
    deadline: Moment,
    responder: Origin,
    response_sender: oneshot::Sender<Vec<u8>>,
}

#[derive(Debug)]
pub(crate) struct Engine {
    seal: Arc<dyn DatagramSeal>,
    counters: Arc<Counters>,
    /// If timers run later than this, the node counts as slow.
    lag_threshold: Duration,
    links: Links,
    rate_limiter: RateLimiter,
    swim: Swim,
    broadcaster: Broadcaster,
    /// The addresses to which this node announces itself, in order to join.
    address_book: AddressBook,
    /// This node's requests that await a response, by number. A higher number has a later deadline.
    requests: BTreeMap<u64, PendingRequest>,
    last_request_number: u64,
    /// When to forget old sessions and former members next.
    sweep_at: Moment,
    has_left: bool,
    /// Encrypted datagrams to send.
    outbox: VecDeque<(SocketAddr, Vec<u8>)>,
    events: VecDeque<Event>,
}

impl Engine {
    pub(crate) fn new(
        me: Identity,
        timings: Timings,
        seal: Arc<dyn DatagramSeal>,
        counters: Arc<Counters>,
        now: Moment,
    ) -> Self {
        let rng_seed = || {
            let mut bytes = [0; 32];
            seal.random(&mut bytes);
            bytes
        };
        Self {
            lag_threshold: USUAL_LAG.max(timings.probe_rtt / 2),
            links: Links::new(me.origin),
            rate_limiter: RateLimiter::default(),
            address_book: AddressBook::new(me.address, now),
            swim: Swim::new(me, timings, rng_seed()),
            broadcaster: Broadcaster::new(rng_seed()),
            requests: BTreeMap::new(),
            last_request_number: 0,
            sweep_at: now.plus(SWEEP_INTERVAL),
            has_left: false,
            outbox: VecDeque::new(),
            events: VecDeque::new(),
            seal,
            counters,
        }
    }

    pub(crate) fn handle_datagram(&mut self, from: SocketAddr, sealed: &[u8], now: Moment) {
        self.counters.bytes_received.add(sealed.len());
        if !(MIN_DATAGRAM_BYTES..=MAX_DATAGRAM_BYTES).contains(&sealed.len())
            || !self.rate_limiter.admit(from, self.links.is_proven(&from), now)
        {
            return self.counters.limited.increment();
        }
        let Ok(plain) = self.seal.open(sealed) else {
            // The datagram could not be decrypted.
            return self.counters.undecryptable.increment();
        };

        let seal = Arc::clone(&self.seal);
        match self.links.incoming(from, &plain, now, &mut |bytes| seal.random(bytes)) {
            Action::Accept { origin, kind, body } => {
                self.counters.datagrams_accepted.increment();
                self.address_book.record_responder(from, origin);
                if !self.handle_body(from, origin, kind, &body, now) {
                    self.counters.malformed.increment();
                }
                self.flush(now);
            }
            Action::Challenge(challenge) => {
                self.counters.challenged.increment();
                self.transmit(from, &challenge);
            }
            // The datagram was a challenge, so its sender needs these datagrams again, in the new session.
            Action::Resend(datagrams) => datagrams.iter().for_each(|plain| self.transmit(from, plain)),
            Action::Replayed => self.counters.replayed.increment(),
            Action::Malformed => self.counters.malformed.increment(),
            Action::Limited => self.counters.limited.increment(),
            // This node sent the datagram itself, because one of the seeds is its own address.
            Action::Own => self.address_book.mark_own(from),
            // A challenge that matches no sent datagram.
            Action::Stale => {}
        }
    }

    /// Processes a datagram from a source that has answered a challenge. Returns `false` if the body is malformed.
    fn handle_body(&mut self, from: SocketAddr, origin: Origin, kind: Kind, body: &[u8], now: Moment) -> bool {
        match kind {
            // `Links` handles challenges, and a `Hello` only proves that its sender is alive.
            Kind::Challenge | Kind::Hello => true,
            // A node that has left ignores SWIM messages: they report it as down, which SWIM would refute by rejoining.
            Kind::Swim => self.has_left || self.swim.handle_message(origin, body, now),
            Kind::Items => {
                let Some(items) = parse_items(body) else { return false };
                for item in items {
                    if self.broadcaster.add(item) {
                        self.emit(Event::Item(item.to_vec()));
                    }
                }
                true
            }
            Kind::Request => {
                let Some((number, request)) = split_number(body) else {
                    return false;
                };

                let member = self.swim.members().get(&origin);
                let name = member.map_or_else(String::new, |member| member.name.clone());
                let from = GossipPeer {
                    origin,
                    address: from,
                    name,
                };
                let request = request.to_vec();
                self.emit(Event::Request { from, number, request });
                true
            }
            Kind::Response => {
                let Some((number, response)) = split_number(body) else {
                    return false;
                };
                if self.requests.get(&number).is_some_and(|call| call.responder == origin)
                    && let Some(call) = self.requests.remove(&number)
                {
                    // The caller may have given up.
                    let _ = call.response_sender.send(response.to_vec());
                }
                true
            }
            Kind::Leave => {
                self.swim.handle_leave(origin, now);
                // Members send this twice, in case one is lost, so the event may repeat.
                self.emit(Event::Left(origin));
                true
            }
        }
    }

    pub(crate) fn run_timers(&mut self, now: Moment) {
        if let Some(due) = self.swim.next_timer().filter(|due| *due <= now) {
            let lag = now.since(due);
            if lag > self.lag_threshold {
                // Postpones the timers, so that this node's own stall does not make healthy members look dead.
                self.swim.compensate_for_lag(lag, now);
                self.emit(Event::Slow(lag));
            } else {
                self.swim.run_timers(now);
            }
        }
        if !self.has_left && self.address_book.next_round() <= now {
            let members = self.swim.members().values().map(|member| member.address);
            for to in self.address_book.start_round(members, self.swim.former_members(), now) {
                self.swim.announce(to, now);
            }
        }
        while let Some(call) = self.requests.first_entry() {
            if call.get().deadline > now {
                break;
            }
            call.remove();
        }
        if self.sweep_at <= now {
            self.sweep_at = now.plus(SWEEP_INTERVAL);
            self.links.sweep(now);
            self.swim.sweep(now);
        }
        self.flush(now);
    }

    pub(crate) fn next_timer(&self) -> Moment {
        let announce = (!self.has_left).then(|| self.address_book.next_round());
        let timeout = self.requests.first_key_value().map(|(_, request)| request.deadline);
        let timers = [
            announce,
            timeout,
            self.swim.next_timer(),
            Some(self.broadcaster.next_round()),
        ];
        timers.into_iter().flatten().fold(self.sweep_at, Moment::min)
    }

    /// Sends an item to all members. Returns `false` if the item is a duplicate, empty or too long.
    pub(crate) fn broadcast(&mut self, item: &[u8], now: Moment) -> bool {
        let is_new = self.broadcaster.add(item);
        self.flush(now);
        is_new
    }

    /// Sends a request to a member. Drops the sender if the request cannot be sent or times out.
    pub(crate) fn request(
        &mut self,
        to: &GossipPeer,
        request: &[u8],
        response_sender: oneshot::Sender<Vec<u8>>,
        now: Moment,
    ) {
        if self.requests.len() >= MAX_PENDING_REQUESTS || request.len() > MAX_GOSSIP_ITEM_BYTES {
            return self.counters.dropped.increment();
        }
        self.last_request_number += 1;
        let pending = PendingRequest {
            deadline: now.plus(RESPONSE_TIMEOUT),
            responder: to.origin,
            response_sender,
        };
        self.requests.insert(self.last_request_number, pending);
        self.send_numbered(to.address, Kind::Request, self.last_request_number, request, now);
    }

    pub(crate) fn respond(&mut self, to: SocketAddr, number: u64, response: &[u8], now: Moment) {
        if response.len() > MAX_GOSSIP_ITEM_BYTES {
            return self.counters.dropped.increment();
        }
        self.send_numbered(to, Kind::Response, number, response, now);
    }

    /// Records the addresses to which the seed with this index has resolved.
    pub(crate) fn update_seed(&mut self, index: usize, addresses: impl IntoIterator<Item = SocketAddr>, now: Moment) {
        self.address_book.update_seed(index, addresses, now);
    }

    /// For each seed address, the node that responds there, if known. Returns `None` if nothing has changed since the
    /// last call.
    pub(crate) fn take_seed_origins(&mut self) -> Option<Vec<Option<Origin>>> {
        let me = self.swim.me().origin;
        self.address_book
            .take_changed()
            .then(|| self.address_book.seed_origins(me))
    }

    pub(crate) fn own_address(&self) -> SocketAddr {
        self.swim.me().address
    }

    /// Whether this node or a member that SWIM reaches responds at an address, whatever address it advertises.
    pub(crate) fn has_met(&self, address: SocketAddr) -> bool {
        let me = self.swim.me().origin;
        let responder = self.address_book.origin_at(address, me);
        responder.is_some_and(|origin| origin == me || self.swim.members().contains_key(&origin))
    }

    /// Adds addresses of possible members, such as those that are registered in Redis.
    pub(crate) fn suggest(&mut self, addresses: impl IntoIterator<Item = SocketAddr>, now: Moment) {
        self.address_book.suggest(addresses, now);
    }

    /// Leaves the cluster. A second call only repeats the message, in case members missed the first one.
    pub(crate) fn leave(&mut self, now: Moment) {
        let members: Vec<_> = self.swim.members().values().map(|member| member.address).collect();
        for address in members {
            self.send(address, Kind::Leave, &[], now);
        }
        if !self.has_left {
            self.has_left = true;
            self.swim.leave(now);
        }
        self.flush(now);
    }

    pub(crate) fn poll_transmit(&mut self) -> Option<(SocketAddr, Vec<u8>)> {
        self.outbox.pop_front()
    }

    pub(crate) fn poll_event(&mut self) -> Option<Event> {
        self.events.pop_front()
    }

    pub(crate) fn has_events(&self) -> bool {
        !self.events.is_empty()
    }

    /// Whether far too many events are queued, because the node does not read them.
    pub(crate) fn is_stuck(&self) -> bool {
        self.events.len() > 2 * MAX_EVENTS
    }

    pub(crate) fn member_count(&self) -> usize {
        self.swim.members().len()
    }

    fn emit(&mut self, event: Event) {
        let may_be_lost = matches!(event, Event::Item(_) | Event::Request { .. });
        if may_be_lost && self.events.len() >= MAX_EVENTS {
            return self.counters.dropped.increment();
        }
        self.events.push_back(event);
    }

    /// Collects the pending events and messages from SWIM and the broadcaster.
    fn flush(&mut self, now: Moment) {
        let mut has_changed = false;
        while let Some(change) = self.swim.poll_change() {
            has_changed = true;
            self.emit(match change {
                Change::Up(member) => Event::Up(member),
                Change::Down(origin) => Event::Down(origin),
            });
        }
        if has_changed {
            self.broadcaster.members_changed(self.swim.members().keys().copied());
            self.counters.members.set(self.member_count());
        }

        while let Some((to, message)) = self.swim.poll_send() {
            self.send(to, Kind::Swim, &message, now);
        }

        if (self.broadcaster.has_unsent() || self.broadcaster.next_round() <= now)
            && let Some((targets, bodies)) = self.broadcaster.start_round(now)
        {
            let members = self.swim.members();
            let addresses: Vec<_> = targets
                .iter()
                .filter_map(|origin| members.get(origin).map(|member| member.address))
                .collect();
            for to in addresses {
                for body in &bodies {
                    self.send(to, Kind::Items, body, now);
                }
            }
        }
    }

    fn send_numbered(&mut self, to: SocketAddr, kind: Kind, number: u64, bytes: &[u8], now: Moment) {
        let mut body = Vec::with_capacity(8 + bytes.len());
        body.extend_from_slice(&number.to_be_bytes());
        body.extend_from_slice(bytes);
        self.send(to, kind, &body, now);
    }

    fn send(&mut self, to: SocketAddr, kind: Kind, body: &[u8], now: Moment) {
        let seal = Arc::clone(&self.seal);
        match self
            .links
            .outgoing(to, kind, body, now, &mut |bytes| seal.random(bytes))
        {
            Some(plain) => self.transmit(to, &plain),
            None => self.counters.dropped.increment(),
        }
    }

    fn transmit(&mut self, to: SocketAddr, plain: &[u8]) {
        let sealed = self.seal.seal(plain);
        debug_assert!(
            (MIN_DATAGRAM_BYTES..=MAX_DATAGRAM_BYTES).contains(&sealed.len()),
            "{}",
            sealed.len()
        );
        self.counters.datagrams_sent.increment();
        self.counters.bytes_sent.add(sealed.len());
        self.outbox.push_back((to, sealed));
    }
}

/// Splits a request or response into its request number and its payload.
fn split_number(body: &[u8]) -> Option<(u64, &[u8])> {
    let (number, bytes) = body.split_first_chunk::<8>()?;
    (bytes.len() <= MAX_GOSSIP_ITEM_BYTES).then_some((u64::from_be_bytes(*number), bytes))
}
