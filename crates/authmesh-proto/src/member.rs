//! What a member publishes about itself in Redis: its registration and its statistics.
//!
//! A *member* is a node as the other nodes see it. Its *registration* is the record that it keeps rewriting to show
//! that it is alive.

use alloc::string::String;
use alloc::vec::Vec;

use bincode::{Decode, Encode};

use crate::ident::Origin;
use crate::wire;

/// A member's registration. It is encrypted, and bound to the member's origin.
#[derive(Debug, Clone, PartialEq, Eq, Default, Encode, Decode)]
pub struct MemberRecord {
    /// The node's configured name.
    pub name: String,
    /// The address that it listens on; empty if it has none.
    pub address: String,
    /// The version of authmesh.
    pub version: String,
    /// The versions of the wire format that it supports.
    pub wire_versions: Vec<u8>,
    /// The kinds of [statements](crate::statement) that it can read; a new kind is sent only once all members can.
    /// Numbers that no kind uses encode [other values](crate::announced), such as its clock.
    pub statement_kinds: Vec<u16>,
    /// Grows each time the record is written. Readers measure the record's age from when they last saw it change.
    pub sequence: u64,
    /// The member's gossip address; empty without gossip.
    pub gossip: String,
    /// Its gossip membership list: the shortened origins ([`MemberRecord::short_id`]) of up to [`MAX_VIEW`] other
    /// members. Empty without gossip.
    pub view: Vec<[u8; 8]>,
}

/// Maximum number of members in [`MemberRecord::view`].
pub const MAX_VIEW: usize = 1024;

impl MemberRecord {
    /// The first eight bytes of an origin, as [`MemberRecord::view`] lists it.
    #[must_use]
    pub fn short_id(origin: &Origin) -> [u8; 8] {
        let mut short = [0; 8];
        short.copy_from_slice(&origin.as_bytes()[..8]);
        short
    }

    /// Whether this member knows the member `origin`, that is, whether [`MemberRecord::view`] lists it.
    #[must_use]
    pub fn knows_member(&self, origin: &Origin) -> bool {
        self.view.contains(&Self::short_id(origin))
    }
}

/// A member's statistics for operators. Encrypted like its registration, and renewed every 10 s.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct MemberStatistics {
    /// Token verifications in the last minute.
    pub answers_per_minute: u64,
    /// How many of these verifications accepted the token.
    pub accepted_per_minute: u64,
    /// How many of the accepted tokens were L1 hits.
    pub hits_per_minute: u64,
    /// Whether the member can prove that it has every revocation.
    pub coherent: bool,
    /// The time since the member last proved that, in milliseconds.
    pub proof_age_ms: u64,
    /// Whether the member has revocations that a table in Redis lacks, because Redis has lost data or a hash slot is
    /// open. A starting node does not trust the tables while any member has this marker.
    pub writes: bool,
}

/// Maximum number of values in encoded [`MemberStatistics`]. Later releases may append values.
const MAX_STATISTICS: usize = 64;

impl MemberStatistics {
    /// Encodes the statistics as a list of numbers.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        wire::encode(&alloc::vec![
            self.answers_per_minute,
            self.accepted_per_minute,
            self.hits_per_minute,
            u64::from(self.coherent),
            self.proof_age_ms,
            u64::from(self.writes),
        ])
    }

    /// Decodes the statistics of any release. `None`: the bytes are malformed.
    #[must_use]
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let values: Vec<u64> = wire::decode(bytes).ok()?;
        let [verified, accepted, hits, coherent, proof_age, ref extra_values @ ..] = *values else {
            return None;
        };
        (values.len() <= MAX_STATISTICS).then_some(Self {
            answers_per_minute: verified,
            accepted_per_minute: accepted,
            hits_per_minute: hits,
            coherent: coherent == 1,
            proof_age_ms: proof_age,
            writes: extra_values.first() == Some(&1),
        })
    }
}
