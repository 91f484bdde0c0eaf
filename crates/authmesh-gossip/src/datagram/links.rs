//! Sessions between nodes, which prove a sender's address and prevent replays.
//!
//! To send to a node, a sender needs a *session*, a random number that the receiver chose for it. The receiver ignores
//! the content of a datagram without a known session, and responds with a *challenge* that contains a session. The
//! first datagram in that session, from the same address and origin, makes the sender *proven*: it has the key ring,
//! receives what is sent to its address, and is alive now. So recorded datagrams are useless: at the same node because
//! of their sequence numbers, at other nodes and after a restart because sessions are random.
//!
//! A challenge repeats session and sequence number of the datagram that it answers. A node ignores challenges that do
//! not match what it sent.
//!
//! Sessions are assigned on demand, because a handshake before the first datagram would add a round trip to each join.

use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;
use std::time::Duration;

use authmesh_proto::ident::Origin;
use authmesh_proto::time::Moment;

use super::window::Window;
use super::{CHALLENGE_BODY_BYTES, Datagram, Kind, NO_SESSION, Random, Session};

const MAX_CHALLENGES: usize = 4096;
const CHALLENGE_LIFETIME: Duration = Duration::from_secs(5);
/// Limit on inbound links and, separately, on outbound links.
const MAX_PEERS: usize = 4096;
/// After this much silence a sender must answer a challenge again. Two members of a large cluster exchange datagrams
/// only every few minutes, and their session must still be valid when a revocation goes to all members at once.
const IDLE_TIMEOUT: Duration = Duration::from_secs(3600);
/// The timeout with more than half of `MAX_PEERS` links, so that former members leave room for new ones.
const CROWDED_IDLE_TIMEOUT: Duration = Duration::from_secs(60);
/// How many sent datagrams to keep per address, to resend them after a challenge.
const MAX_RESENT_DATAGRAMS: usize = 8;
/// How long to keep a sent datagram. This is longer than any round trip.
const RESEND_WINDOW: Duration = Duration::from_secs(1);

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Action {
    /// The datagram is new, and its sender is proven.
    Accept { origin: Origin, kind: Kind, body: Vec<u8> },
    /// The sender is not proven. Respond with this challenge.
    Challenge(Vec<u8>),
    /// The datagram was a challenge. Resend these datagrams in the new session.
    Resend(Vec<Vec<u8>>),
    /// Drop: a duplicate, or its sequence number is too old for the replay window.
    Replayed,
    /// Drop: the plaintext is not a valid datagram.
    Malformed,
    /// Drop: the table of challenges or of peers is full.
    Limited,
    /// Drop: this node sent the datagram itself.
    Own,
    /// Drop: a challenge that matches no sent datagram, or that was already answered.
    Stale,
}

/// The session in which a proven sender sends to this node.
#[derive(Debug)]
struct Inbound {
    origin: Origin,
    session: Session,
    /// The sequence numbers that were already accepted.
    window: Window,
    last_heard: Moment,
}

#[derive(Debug)]
struct SentDatagram {
    session: Session,
    sequence: u64,
    at: Moment,
    kind: Kind,
    body: Vec<u8>,
}

/// The session in which this node sends to an address. [`NO_SESSION`] until that address has sent a challenge.
#[derive(Debug, Default)]
struct Outbound {
    session: Session,
    sequence: u64,
    recent: VecDeque<SentDatagram>,
    last_sent: Moment,
}

/// The sessions that this node assigned to other nodes, and those that they assigned to this node.
#[derive(Debug)]
pub(crate) struct Links {
    origin: Origin,
    /// The sessions that were offered but not used yet, and when they were offered.
    challenges: BTreeMap<(SocketAddr, Origin), (Session, Moment)>,
    inbound: BTreeMap<SocketAddr, Inbound>,
    outbound: BTreeMap<SocketAddr, Outbound>,
}

impl Links {
    pub(crate) const fn new(origin: Origin) -> Self {
        Self {
            origin,
            challenges: BTreeMap::new(),
            inbound: BTreeMap::new(),
            outbound: BTreeMap::new(),
        }
    }

    pub(crate) fn is_proven(&self, address: &SocketAddr) -> bool {
        self.inbound.contains_key(address)
    }

    /// Builds the plaintext of a datagram. Returns `None` if the table of outbound links is full.
    pub(crate) fn outgoing(
        &mut self,
        to: SocketAddr,
        kind: Kind,
        body: &[u8],
        now: Moment,
        random: Random<'_>,
    ) -> Option<Vec<u8>> {
        if self.outbound.len() >= MAX_PEERS && !self.outbound.contains_key(&to) {
            self.sweep(now);
            if self.outbound.len() >= MAX_PEERS {
                return None;
            }
        }
        let origin = self.origin;
        let link = self.outbound.entry(to).or_default();
        link.recent.retain(|sent| now.since(sent.at) < RESEND_WINDOW);
        if link.recent.len() == MAX_RESENT_DATAGRAMS {
            link.recent.pop_front();
        }
        Some(link.encode_next(origin, kind, body.to_vec(), now, random))
    }

    /// Decides what to do with the decrypted datagram `plain`.
    pub(crate) fn incoming(&mut self, from: SocketAddr, plain: &[u8], now: Moment, random: Random<'_>) -> Action {
        let Some(datagram) = Datagram::decode(plain) else {
            return Action::Malformed;
        };
        if datagram.origin == self.origin {
            return Action::Own;
        }
        if datagram.kind == Kind::Challenge {
            return self.on_challenge(from, &datagram, now, random);
        }

        if let Some(link) = self.inbound.get_mut(&from)
            && link.origin == datagram.origin
            && link.session == datagram.session
        {
            if !link.window.accept(datagram.sequence) {
                return Action::Replayed;
            }
            link.last_heard = now;
        } else if self.responds_to_challenge(from, &datagram, now) {
            let link = Inbound {
                origin: datagram.origin,
                session: datagram.session,
                window: Window::starting_at(datagram.sequence),
                last_heard: now,
            };
            if self.inbound.len() >= MAX_PEERS && !self.inbound.contains_key(&from) {
                self.sweep(now);
                if self.inbound.len() >= MAX_PEERS {
                    return Action::Limited;
                }
            }
            self.challenges.remove(&(from, datagram.origin));
            self.inbound.insert(from, link);
        } else {
            return self.challenge(from, &datagram, now, random);
        }

        Action::Accept {
            origin: datagram.origin,
            kind: datagram.kind,
            body: datagram.body,
        }
    }

    fn responds_to_challenge(&self, from: SocketAddr, datagram: &Datagram, now: Moment) -> bool {
        self.challenges
            .get(&(from, datagram.origin))
            .is_some_and(|(session, since)| *session == datagram.session && now.since(*since) < CHALLENGE_LIFETIME)
    }

    fn challenge(&mut self, from: SocketAddr, datagram: &Datagram, now: Moment, random: Random<'_>) -> Action {
        let key = (from, datagram.origin);
        let session = match self.challenges.get(&key) {
            Some((session, since)) if now.since(*since) < CHALLENGE_LIFETIME => *session,
            _ => {
                if self.challenges.len() >= MAX_CHALLENGES {
                    self.challenges
                        .retain(|_, (_, since)| now.since(*since) < CHALLENGE_LIFETIME);
                }
                if self.challenges.len() >= MAX_CHALLENGES {
                    return Action::Limited;
                }
                let mut session = NO_SESSION;
                random(&mut session);
                self.challenges.insert(key, (session, now));
                session
            }
        };

        let mut body = Vec::with_capacity(CHALLENGE_BODY_BYTES);
        body.extend_from_slice(&session);
        body.extend_from_slice(&datagram.session);
        body.extend_from_slice(&datagram.sequence.to_be_bytes());
        // A challenge has no session. Its receiver recognizes it by the echoed session and sequence number.
        let challenge = Datagram {
            origin: self.origin,
            session: NO_SESSION,
            sequence: 0,
            kind: Kind::Challenge,
            body,
        };
        Action::Challenge(challenge.encode())
    }

    fn on_challenge(&mut self, from: SocketAddr, datagram: &Datagram, now: Moment, random: Random<'_>) -> Action {
        let Ok(body) = <[u8; CHALLENGE_BODY_BYTES]>::try_from(datagram.body.as_slice()) else {
            return Action::Malformed;
        };
        let session = &body[..16];
        let echoed_session = &body[16..32];
        let sequence = &body[32..];

        let origin = self.origin;
        let Some(link) = self.outbound.get_mut(&from) else {
            return Action::Stale;
        };
        link.recent.retain(|sent| now.since(sent.at) < RESEND_WINDOW);
        let is_echoed = link
            .recent
            .iter()
            .any(|sent| sent.session == echoed_session && sent.sequence.to_be_bytes() == sequence);
        if session == NO_SESSION || session == link.session || !is_echoed {
            return Action::Stale;
        }

        link.session.copy_from_slice(session);
        link.sequence = 0;
        // The receiver ignored these, so send them again in the new session.
        let ignored_datagrams: Vec<SentDatagram> = link.recent.drain(..).collect();
        let resent = ignored_datagrams
            .into_iter()
            .map(|sent| link.encode_next(origin, sent.kind, sent.body, now, &mut *random))
            .collect();
        Action::Resend(resent)
    }

    /// Forgets peers that have been silent for a long time.
    pub(crate) fn sweep(&mut self, now: Moment) {
        self.challenges
            .retain(|_, (_, since)| now.since(*since) < CHALLENGE_LIFETIME);

        let inbound_timeout = Self::idle_timeout(self.inbound.len());
        let outbound_timeout = Self::idle_timeout(self.outbound.len());
        self.inbound
            .retain(|_, link| now.since(link.last_heard) < inbound_timeout);
        self.outbound.retain(|_, link| {
            link.recent.retain(|sent| now.since(sent.at) < RESEND_WINDOW);
            now.since(link.last_sent) < outbound_timeout
        });
    }

    const fn idle_timeout(link_count: usize) -> Duration {
        if link_count > MAX_PEERS / 2 {
            CROWDED_IDLE_TIMEOUT
        } else {
            IDLE_TIMEOUT
        }
    }
}

impl Outbound {
    fn encode_next(&mut self, origin: Origin, kind: Kind, body: Vec<u8>, now: Moment, random: Random<'_>) -> Vec<u8> {
        if self.session == NO_SESSION {
            // Without a session the sequence number is random, so that a replayed challenge cannot match it.
            let mut bytes = [0; 8];
            random(&mut bytes);
            self.sequence = u64::from_be_bytes(bytes);
        } else {
            self.sequence += 1;
        }
        self.last_sent = now;
        let datagram = Datagram {
            origin,
            session: self.session,
            sequence: self.sequence,
            kind,
            body,
        };
        let encoded = datagram.encode();
        self.recent.push_back(SentDatagram {
            session: datagram.session,
            sequence: datagram.sequence,
            at: now,
            kind,
            body: datagram.body,
        });
        encoded
    }
}
