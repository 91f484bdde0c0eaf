//! The calls and events of each port that faults can affect.

use std::fmt;
use std::time::Duration;

use authmesh_core::ports::{BusEvent, Commit, Effect, GossipEvent, GossipPeer, KeyFetch, StoredRevocation};
use authmesh_core::proto::ident::{ChannelId, EntryName, Epoch, Nonce, Origin, Position, ServerId};
use authmesh_core::proto::revocations::Digests;

macro_rules! ops {
    ($($port:ident { $($(#[$doc:meta])* $op:ident),* $(,)? })*) => {
        /// The name of a [`Call`]: a method of a port, or a kind of event that it delivers.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
        #[non_exhaustive]
        pub enum Op {
            $($($(#[$doc])* $op,)*)*
        }

        impl Op {
            /// All operations.
            pub const ALL: &'static [Self] = &[$($(Self::$op,)*)*];

            /// The port that the operation belongs to.
            #[must_use]
            pub const fn port(self) -> Port {
                match self {
                    $($(Self::$op => Port::$port,)*)*
                }
            }
        }

        impl Call {
            /// The name of the call.
            #[must_use]
            pub const fn op(&self) -> Op {
                match self {
                    $($(Self::$op { .. } => Op::$op,)*)*
                }
            }
        }
    };
}

ops! {
    Log {
        /// Writes a revocation or an invalidation to Redis: [`Log::commit`](authmesh_core::ports::Log::commit).
        Commit,
        /// Reads the last entry of every log: [`Log::heads`](authmesh_core::ports::Log::heads).
        Heads,
        /// Reads entries of a log: [`Log::read`](authmesh_core::ports::Log::read).
        ReadLog,
        /// Reads a revocation table: [`Log::load`](authmesh_core::ports::Log::load).
        Load,
        /// Starts a new epoch of a log, after Redis has lost writes: [`Log::mint`](authmesh_core::ports::Log::mint).
        Mint,
        /// Removes invalid elements from a revocation table: [`Log::purge`](authmesh_core::ports::Log::purge).
        Purge,
        /// Re-encrypts elements of a revocation table: [`Log::reseal`](authmesh_core::ports::Log::reseal).
        Reseal,
    }
    Bus {
        /// Subscribes to pub/sub notifications: [`Bus::subscribe`](authmesh_core::ports::Bus::subscribe).
        Subscribe,
        /// An incoming pub/sub notification.
        Bell,
        /// Sends a message to a member through Redis: [`Bus::tell`](authmesh_core::ports::Bus::tell).
        Tell,
    }
    Store {
        /// Reads an L2 value: [`Store::read`](authmesh_core::ports::Store::read).
        ReadValue,
        /// Takes the single-flight lock in L2: [`Store::lease`](authmesh_core::ports::Store::lease).
        Lease,
        /// Extends a fill lock: [`Store::renew`](authmesh_core::ports::Store::renew).
        Renew,
        /// Writes an L2 value: [`Store::store`](authmesh_core::ports::Store::store).
        StoreValue,
        /// Keeps an entry uncached during a database write: [`Store::hold`](authmesh_core::ports::Store::hold).
        Hold,
        /// Makes such an entry cacheable again: [`Store::unhold`](authmesh_core::ports::Store::unhold).
        Unhold,
        /// Releases a fill lock without a value: [`Store::release`](authmesh_core::ports::Store::release).
        Release,
        /// Waits until a fill lock has ended: [`Store::gone`](authmesh_core::ports::Store::gone).
        Gone,
        /// Writes an L2 value unless one exists:
        /// [`Store::insert_if_absent`](authmesh_core::ports::Store::insert_if_absent).
        InsertIfAbsent,
        /// Increments a counter in L2: [`Store::increment`](authmesh_core::ports::Store::increment).
        Increment,
    }
    Members {
        /// Writes a member's registration: [`Members::announce`](authmesh_core::ports::Members::announce), or
        /// `register`.
        Announce,
        /// Checks whether a member is registered:
        /// [`Members::is_registered`](authmesh_core::ports::Members::is_registered).
        IsRegistered,
        /// Removes a member's registration: [`Members::forget`](authmesh_core::ports::Members::forget).
        Forget,
        /// Lists the registrations: [`Members::list`](authmesh_core::ports::Members::list), or `list_current`.
        List,
    }
    Gossip {
        /// Starts gossip: [`Gossip::open`](authmesh_core::ports::Gossip::open).
        Open,
        /// Broadcasts to all members: [`Gossip::broadcast`](authmesh_core::ports::Gossip::broadcast).
        Broadcast,
        /// Sends a request to a member in a datagram: [`Gossip::ask`](authmesh_core::ports::Gossip::ask).
        Ask,
        /// Sends a request to a member over a stream: [`Gossip::pull`](authmesh_core::ports::Gossip::pull).
        Pull,
        /// Suggests members to contact: [`Gossip::suggest`](authmesh_core::ports::Gossip::suggest).
        Suggest,
        /// Announces that this node is leaving: [`Gossip::leave`](authmesh_core::ports::Gossip::leave).
        Leave,
        /// An incoming gossip event.
        Hear,
    }
    Keys {
        /// Fetches a JWKS: [`KeySource::fetch`](authmesh_core::ports::KeySource::fetch).
        Fetch,
    }
    Tokens {
        /// Introspects a token: [`TokenSource::ask`](authmesh_core::ports::TokenSource::ask).
        AskToken,
    }
    // Last, so that the other operations keep their numbers.
    Log {
        /// Outdates the L2 values of a channel: [`Log::flush_l2`](authmesh_core::ports::Log::flush_l2).
        FlushL2,
        /// Reads the entries before a position: [`Log::read_until`](authmesh_core::ports::Log::read_until).
        ReadLogUntil,
        /// Reads the stamp of a log: [`Log::read_stamp`](authmesh_core::ports::Log::read_stamp).
        ReadStamp,
        /// Writes the stamp of a log: [`Log::write_stamp`](authmesh_core::ports::Log::write_stamp).
        WriteStamp,
    }
}

/// The ports that support faults.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum Port {
    /// The revocation logs and tables: [`Log`](authmesh_core::ports::Log).
    Log,
    /// Redis pub/sub: [`Bus`](authmesh_core::ports::Bus).
    Bus,
    /// The L2 cache: [`Store`](authmesh_core::ports::Store).
    Store,
    /// The members' registrations: [`Members`](authmesh_core::ports::Members).
    Members,
    /// SWIM gossip: [`Gossip`](authmesh_core::ports::Gossip).
    Gossip,
    /// JWKS fetches: [`KeySource`](authmesh_core::ports::KeySource).
    Keys,
    /// Token introspection: [`TokenSource`](authmesh_core::ports::TokenSource).
    Tokens,
}

/// A call of a port's method, or an event that the port delivers, with its data.
/// The [`Op`] of the same name describes it, and links to the method that describes the fields.
#[derive(Debug, Clone)]
#[non_exhaustive]
#[allow(
    missing_docs,
    reason = "`Op` documents the variants, and the methods of the ports document the fields"
)]
#[rustfmt::skip]
pub enum Call {
    Commit(Commit),
    Heads,
    ReadLog { channel: ChannelId, from: Position, limit: usize },
    /// `known` has the digests of the revocations that the caller already has.
    Load { channel: ChannelId, known: Option<Box<Digests>> },
    /// The log must still have the epoch `expected`, or not exist if that is `None`. `incarnation` is the new epoch.
    Mint { channel: ChannelId, expected: Option<Epoch>, incarnation: Epoch, nonce: Nonce },
    Purge { channel: ChannelId, elements: Vec<StoredRevocation> },
    /// Each element comes with its new ciphertext.
    Reseal { channel: ChannelId, elements: Vec<(StoredRevocation, Vec<u8>)> },
    Subscribe,
    /// An incoming pub/sub notification, or another event of the subscription.
    Bell(BusEvent),
    Tell { member: Origin, message: Vec<u8> },
    ReadValue { name: EntryName },
    /// `over` is an invalid value that may be overwritten.
    Lease { name: EntryName, nonce: Nonce, over: Option<Vec<u8>>, ttl: Duration },
    Renew { name: EntryName, nonce: Nonce, ttl: Duration },
    StoreValue { name: EntryName, nonce: Nonce, value: Vec<u8>, ttl: Duration },
    Hold { name: EntryName, nonce: Nonce, ttl: Duration },
    Unhold { name: EntryName, nonce: Nonce },
    Release { name: EntryName, nonce: Nonce },
    Gone { name: EntryName, nonce: Nonce },
    /// `over` is an invalid value that may be overwritten.
    InsertIfAbsent { name: EntryName, value: Vec<u8>, over: Option<Vec<u8>>, ttl: Duration },
    Increment { name: EntryName, by: i64, ttl: Duration },
    Announce { id: Vec<u8>, sealed: Vec<u8> },
    IsRegistered { id: Vec<u8> },
    Forget { id: Vec<u8> },
    List,
    Open,
    Broadcast(Vec<u8>),
    Ask { to: GossipPeer, request: Vec<u8> },
    Pull { to: GossipPeer, request: Vec<u8> },
    Suggest(Vec<GossipPeer>),
    Leave,
    Hear(IncomingEvent),
    Fetch(KeyFetch),
    AskToken(TokenText),
    FlushL2 { channel: ChannelId, nonce: Nonce },
    ReadLogUntil { channel: ChannelId, until: Position, limit: usize },
    ReadStamp { channel: ChannelId },
    WriteStamp { channel: ChannelId, server: ServerId },
}

impl Call {
    /// All byte strings that the call sends to Redis or to other members: entry names, encrypted values and statements.
    /// Excludes requests to identity providers.
    #[must_use]
    pub fn bytes(&self) -> Vec<&[u8]> {
        match self {
            Self::Commit(commit) => {
                let mut bytes = vec![&commit.statement[..]];
                // `Drop` invalidates an L2 entry. A revocation's `field` is its key in the table.
                match &commit.effect {
                    Effect::Drop(name) => bytes.push(name.as_bytes()),
                    Effect::Mark(revocation) => bytes.extend([&revocation.field[..], &revocation.sealed]),
                }
                bytes
            }
            Self::Purge { elements, .. } => elements
                .iter()
                .flat_map(|revocation| [&revocation.field[..], &revocation.sealed])
                .collect(),
            Self::Reseal { elements, .. } => elements
                .iter()
                .flat_map(|(revocation, sealed)| [&revocation.field[..], &revocation.sealed, sealed])
                .collect(),
            Self::ReadValue { name }
            | Self::Renew { name, .. }
            | Self::Hold { name, .. }
            | Self::Unhold { name, .. }
            | Self::Release { name, .. }
            | Self::Gone { name, .. }
            | Self::Increment { name, .. } => vec![name.as_bytes()],
            Self::StoreValue { name, value, .. } => vec![name.as_bytes(), value],
            Self::Lease { name, over, .. } => byte_strings(name, over, &[]),
            Self::InsertIfAbsent { name, value, over, .. } => byte_strings(name, over, value),
            Self::Announce { id, sealed } => vec![id, sealed],
            Self::Forget { id } | Self::IsRegistered { id } => vec![id],
            Self::Tell { member, message } => vec![member.as_bytes(), message],
            Self::Broadcast(item) => vec![item],
            Self::Ask { request, .. } | Self::Pull { request, .. } => vec![request],
            Self::Heads
            | Self::ReadLog { .. }
            | Self::ReadLogUntil { .. }
            | Self::Load { .. }
            | Self::Mint { .. }
            | Self::FlushL2 { .. }
            | Self::ReadStamp { .. }
            | Self::WriteStamp { .. }
            | Self::Subscribe
            | Self::Bell(_)
            | Self::List
            | Self::Open
            | Self::Suggest(_)
            | Self::Leave
            | Self::Hear(_)
            | Self::Fetch(_)
            | Self::AskToken(_) => Vec::new(),
        }
    }
}

fn byte_strings<'a>(name: &'a EntryName, over: &'a Option<Vec<u8>>, value: &'a [u8]) -> Vec<&'a [u8]> {
    let mut byte_strings = vec![&name.as_bytes()[..]];
    byte_strings.extend(over.as_deref());
    if !value.is_empty() {
        byte_strings.push(value);
    }
    byte_strings
}

/// An incoming gossip event: a [`GossipEvent`] without the channel for a response.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum IncomingEvent {
    /// A member is alive, or its address or name has changed.
    Up(GossipPeer),
    /// A member is considered dead.
    Down(Origin),
    /// A member has left.
    Left(Origin),
    /// The payload of a member's broadcast.
    Item(Vec<u8>),
    /// A member has sent a request.
    Asked {
        /// The member.
        from: GossipPeer,
        /// The request.
        request: Vec<u8>,
    },
    /// This node's gossip task was delayed by this much, so the node has extended its failure detection timeouts.
    Slow(Duration),
}

impl IncomingEvent {
    pub(crate) fn from_event(event: &GossipEvent) -> Self {
        match event {
            GossipEvent::Up(member) => Self::Up(member.clone()),
            GossipEvent::Down(origin) => Self::Down(*origin),
            GossipEvent::Left(origin) => Self::Left(*origin),
            GossipEvent::Item(item) => Self::Item(item.clone()),
            GossipEvent::Asked(asked) => Self::Asked {
                from: asked.from.clone(),
                request: asked.request.clone(),
            },
            GossipEvent::Slow(by) => Self::Slow(*by),
        }
    }

    /// A copy of the event; `None` for a request, which can be answered only once.
    pub(crate) fn copy(event: &GossipEvent) -> Option<GossipEvent> {
        Some(match event {
            GossipEvent::Up(member) => GossipEvent::Up(member.clone()),
            GossipEvent::Down(origin) => GossipEvent::Down(*origin),
            GossipEvent::Left(origin) => GossipEvent::Left(*origin),
            GossipEvent::Item(item) => GossipEvent::Item(item.clone()),
            GossipEvent::Slow(by) => GossipEvent::Slow(*by),
            GossipEvent::Asked(_) => return None,
        })
    }
}

/// A token that is sent to a provider. `Debug` hides it, because failing tests print recorded calls.
#[derive(Clone, PartialEq, Eq)]
pub struct TokenText(String);

impl TokenText {
    pub(crate) fn new(token: &str) -> Self {
        Self(token.to_owned())
    }

    /// The token.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Debug for TokenText {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("TokenText(..)")
    }
}
