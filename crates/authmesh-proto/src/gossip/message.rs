//! The messages of gossip: requests, their responses, and broadcast items.
//!
//! A message's first byte is its wire version. That is 1, or 2 if the message has a revocation that version 1 cannot
//! express.
//!
//! All messages are encrypted, and sent between members that have proven that they have the key ring. Their sizes are
//! limited all the same, since a member may be broken.

use alloc::string::String;
use alloc::vec::Vec;

use bincode::{Decode, Encode};

use crate::ident::{ChannelId, Digest, Origin, StatementId};
use crate::revocations::BUCKETS;
use crate::statement::{Condition, Revocation, RevocationKey, Version2};
use crate::wire::{self, EXTENDED, VERSION, WireError};

/// Maximum number of statements in [`Poll::confirm`]. Each takes one bit of the response.
pub(super) const MAX_CONFIRM: usize = 64;
/// Maximum size of a [`Poll`] or an [`Item`].
pub(super) const MAX_DATAGRAM_BYTES: usize = 1200;
/// Maximum size of one page of a large response.
pub(super) const PAGE_BYTES: usize = 512 << 10;
/// Gossip messages have no type prefix after their wire version.
const NO_PREFIX: &[u8] = &[];

/// A member, as members refer to it.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
pub struct MemberInfo {
    /// The ID of the member's run.
    pub origin: Origin,
    /// The IP address and port for its datagrams and streams.
    pub address: String,
    /// Its configured name.
    pub name: String,
}

/// The ID of a statement on the wire.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode)]
pub struct WireStatementId {
    origin: Origin,
    channel: u8,
    counter: u64,
}

impl From<StatementId> for WireStatementId {
    fn from(id: StatementId) -> Self {
        Self {
            origin: id.origin,
            channel: id.channel.number(),
            counter: id.counter,
        }
    }
}

impl WireStatementId {
    /// Sorts before every other ID.
    pub(super) const FIRST: Self = Self {
        origin: Origin([0; 16]),
        channel: 0,
        counter: 0,
    };

    /// `None`: the channel does not exist.
    pub(super) fn parse(self) -> Option<StatementId> {
        Some(StatementId {
            origin: self.origin,
            channel: ChannelId::new(self.channel)?,
            counter: self.counter,
        })
    }
}

/// Identifies one invalidation of all cached entries of a channel: an ID from the channel's log, or a random number. A
/// second invalidation with the same ID has no effect.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode)]
pub struct InvalidationId(pub [u8; 16]);

/// Something that a node has applied.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Encode, Decode)]
pub enum Change {
    /// A statement.
    Statement(WireStatementId),
    /// Revocations were added to a bucket without their statements.
    Revocations {
        /// The channel.
        channel: u8,
        /// The bucket.
        bucket: u8,
    },
    /// All cached entries of a channel were invalidated.
    ChannelInvalidation {
        /// The channel.
        channel: u8,
        /// The ID of this invalidation.
        id: InvalidationId,
    },
}

/// A request for the changes after a version.
#[derive(Debug, Clone, PartialEq, Eq, Default, Encode, Decode)]
pub struct Poll {
    /// The requester has applied the responder's changes up to this version; 0: none.
    pub since: u64,
    /// Encoded statements of the requester, for the responder to apply.
    pub push: Vec<Vec<u8>>,
    /// Statements of the requester (channel, counter), which the responder should acknowledge if it has applied them.
    pub confirm: Vec<(u8, u64)>,
    /// Whether to include [`State::evidence`], which costs one byte per member. The requester needs it if it has no
    /// fresh Redis proof. This flag also makes the responder poll at its highest rate for the length of one lease, so
    /// the requester sets it as well if it has changes that the responder should fetch.
    pub evidence: bool,
}

/// The response to [`Poll`].
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct PollResponse {
    /// The responding member's state.
    pub state: State,
    /// The member's changes after [`Poll::since`]; `None`: they do not fit a datagram, or are no longer kept.
    pub changes: Option<Vec<Change>>,
    /// The statements of `changes` that fit.
    pub statements: Vec<Vec<u8>>,
    /// A bit mask, lowest bit first, of the statements in [`Poll::confirm`] that the member has applied.
    pub confirmed: u64,
}

/// What a member says about itself in each response.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct State {
    /// The run that responds. Another run may have taken over the polled address.
    pub origin: Origin,
    /// The version of its newest change.
    pub version: u64,
    /// How many statements the member itself has created.
    pub created: u64,
    /// How many of the requester's statements the member has applied.
    pub applied_of_requester: u64,
    /// Whether the requester is in its view.
    pub knows_you: bool,
    /// Whether it is coherent.
    pub coherent: bool,
    /// Whether it has joined the cluster, which means that every member of its view has known it.
    pub joined: bool,
    /// The digest of its view.
    pub view: u64,
    /// The age of its newest Redis proof, its own or a relayed one, in milliseconds.
    pub redis_age: Option<u32>,
    /// The ages of its evidence of each member, in the order of its view, in units of 20 ms, rounded up. 255: none, or
    /// too old. Its own age is 0. Empty if the requester did not want it.
    pub evidence: Vec<u8>,
    /// The wire versions and statement kinds that it knows.
    pub speaks: Speaks,
}

/// What a member understands.
#[derive(Debug, Clone, PartialEq, Eq, Default, Hash, Encode, Decode)]
pub struct Speaks {
    /// Wire versions.
    pub versions: Vec<u8>,
    /// Statement kinds. The list also has numbers that encode the member's settings, such as its revocation lifetime.
    pub kinds: Vec<u16>,
}

/// Which statements of one origin a node has applied.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Encode, Decode)]
pub struct AppliedCounters {
    /// The origin.
    pub origin: Origin,
    /// For each channel: its number, the counter up to which all statements are applied, and later applied counters.
    pub channels: Vec<(u8, u64, Vec<u64>)>,
}

/// A request.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum Request {
    /// A poll.
    Poll(Poll),
    /// All changes since a version, except statements that the requester already has. The response is paginated.
    Changes {
        /// The version.
        since: u64,
        /// The statements that the requester has applied, so that it does not get the same one from every member.
        counters: Vec<AppliedCounters>,
    },
    /// A full sync: everything that the requester lacks, for when the list of changes does not suffice.
    FullSync {
        /// The statements that the requester has applied.
        counters: Vec<AppliedCounters>,
        /// The digests of the requester's buckets, 32 for each of the 64 channels.
        digests: Vec<Digest>,
        /// The pagination cursor: send only statements after this one.
        after: Option<WireStatementId>,
    },
    /// The revocations of these buckets (channel, bucket, the requester's digest), where the digests differ.
    Buckets {
        /// The buckets.
        buckets: Vec<(u8, u8, Digest)>,
        /// The pagination cursor: of the first bucket, send only the revocations after this one.
        after: Option<RevocationKey>,
    },
    /// The view.
    View,
}

/// A member's response to a [`Request`].
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum Response {
    /// To [`Request::Poll`].
    Poll(PollResponse),
    /// To [`Request::Changes`].
    Changes {
        /// All changes up to this version are included.
        reached: u64,
        /// The changes; `None`: `since` is too long ago.
        changes: Option<Vec<Change>>,
        /// Their statements.
        statements: Vec<Vec<u8>>,
    },
    /// To [`Request::FullSync`].
    FullSync {
        /// The responding member's state.
        state: State,
        /// The statements that the member has applied.
        counters: Vec<AppliedCounters>,
        /// Statements that the requester lacks.
        statements: Vec<Vec<u8>>,
        /// Where the next page begins; `None`: there is none.
        next: Option<WireStatementId>,
        /// The buckets whose digests differ, as (channel, bucket).
        differing: Vec<(u8, u8)>,
        /// The member's [`UnloggedChannels`](super::UnloggedChannels).
        dirty: Vec<u8>,
    },
    /// To [`Request::Buckets`].
    Buckets {
        /// The revocations.
        revocations: Vec<Revocation>,
        /// Where the next page begins: the number of complete buckets, and the last revocation sent from the next
        /// bucket. `None`: this is the last page.
        next: Option<(u32, Option<RevocationKey>)>,
    },
    /// To [`Request::View`].
    View {
        /// The members.
        members: Vec<MemberInfo>,
        /// Members that have left, or that an operator removed.
        gone: Vec<Origin>,
    },
}

/// The variant index of [`Response::Buckets`] on the wire.
const BUCKETS_VARIANT_INDEX: u32 = 3;
type BucketsCursor = Option<(u32, Option<RevocationKey>)>;

/// The lowest wire version that can express a pagination cursor.
const fn cursor_version(after: Option<&RevocationKey>) -> u8 {
    match after {
        Some(RevocationKey {
            condition: Condition::Only(_),
            ..
        }) => EXTENDED,
        _ => VERSION,
    }
}

impl Request {
    /// The lowest wire version for this request: 2 only if the cursor, from the previous page, needs that version.
    fn version(&self) -> u8 {
        match self {
            Self::Buckets { after, .. } => cursor_version(after.as_ref()),
            _ => VERSION,
        }
    }

    /// The bytes to send.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        wire::frame_in(self.version(), NO_PREFIX, self)
    }

    /// Reads what [`Request::encode`] wrote.
    ///
    /// # Errors
    /// If the bytes are malformed or have another wire version.
    pub fn decode(bytes: &[u8]) -> Result<Self, WireError> {
        let request: Self = match bytes.split_first() {
            Some((&EXTENDED, rest)) => wire::decode(rest)?,
            _ => wire::unframe(NO_PREFIX, bytes)?,
        };
        if bytes.first() == Some(&request.version()) {
            Ok(request)
        } else {
            Err(WireError::Malformed)
        }
    }
}

impl Response {
    /// The lowest wire version that can express this response.
    fn version(&self) -> u8 {
        match self {
            Self::Buckets { revocations, next } => {
                let after = next.as_ref().and_then(|(_, after)| after.as_ref());
                revocations
                    .iter()
                    .map(Revocation::version)
                    .fold(cursor_version(after), u8::max)
            }
            _ => VERSION,
        }
    }

    /// The bytes to send.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        match self {
            Self::Buckets { revocations, next } if self.version() == EXTENDED => {
                let revocations: Vec<_> = revocations.iter().map(Version2).collect();
                wire::frame_in(EXTENDED, NO_PREFIX, &(BUCKETS_VARIANT_INDEX, revocations, next))
            }
            _ => wire::frame(NO_PREFIX, self),
        }
    }

    /// Reads what [`Response::encode`] wrote.
    ///
    /// # Errors
    /// If the bytes are malformed or have another wire version.
    pub fn decode(bytes: &[u8]) -> Result<Self, WireError> {
        let response = match bytes.split_first() {
            Some((&EXTENDED, rest)) => match wire::decode::<(u32, Vec<Version2<Revocation>>, BucketsCursor)>(rest)? {
                (BUCKETS_VARIANT_INDEX, revocations, next) => Self::Buckets {
                    revocations: revocations.into_iter().map(|Version2(revocation)| revocation).collect(),
                    next,
                },
                _ => return Err(WireError::Malformed),
            },
            _ => wire::unframe(NO_PREFIX, bytes)?,
        };
        if bytes.first() == Some(&response.version()) {
            Ok(response)
        } else {
            Err(WireError::Malformed)
        }
    }
}

/// A broadcast item: encoded statements.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Item {
    /// The statements.
    pub statements: Vec<Vec<u8>>,
}

impl Item {
    /// The bytes to send.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        wire::frame(NO_PREFIX, self)
    }

    /// Reads what [`Item::encode`] wrote.
    ///
    /// # Errors
    /// If the bytes are malformed or have another wire version.
    pub fn decode(bytes: &[u8]) -> Result<Self, WireError> {
        wire::unframe(NO_PREFIX, bytes)
    }
}

pub(super) fn parse_bucket(channel: u8, bucket: u8) -> Option<(ChannelId, usize)> {
    let bucket = usize::from(bucket);
    (bucket < BUCKETS).then_some((ChannelId::new(channel)?, bucket))
}
