//! Datagrams: layout, proof of the sender's address, and rate limits before decryption.
//!
//! ```text
//! tag (1) | origin (16) | session (16) | sequence (8) | kind (1) | length (2) | body | zeros
//! ```
//!
//! Sizes are in bytes, and all of it is encrypted. The zeros pad each datagram to the size of a challenge, so that a
//! forged source address cannot amplify traffic.

mod limits;
mod links;
mod window;

#[cfg(test)]
mod tests;

use authmesh_proto::crypto::ENVELOPE_OVERHEAD;
use authmesh_proto::ident::Origin;

pub(crate) use limits::RateLimiter;
pub(crate) use links::{Action, Links};

/// The largest accepted datagram, after encryption. Nodes of other releases may send datagrams of this size.
pub(crate) const MAX_DATAGRAM_BYTES: usize = 1400;

/// The size up to which this node fills a datagram, after encryption. With the IPv6 and UDP headers it fits an MTU of
/// 1,400, the default for pods under OVN-Kubernetes (1,500 minus 100 for the tunnel).
pub(crate) const TARGET_DATAGRAM_BYTES: usize = 1300;

/// The first plaintext byte of a datagram. TCP frames use a different tag, so neither can pass as the other.
const TAG: u8 = 1;

const HEADER_BYTES: usize = 1 + 16 + 16 + 8 + 1 + 2;

/// A challenge holds the new session, and echoes the session and sequence number of the datagram that it answers.
const CHALLENGE_BODY_BYTES: usize = 16 + 16 + 8;

/// The size of an encrypted challenge; `ENVELOPE_OVERHEAD` is what encryption adds. Shorter datagrams are padded to
/// this size.
pub(crate) const MIN_DATAGRAM_BYTES: usize = HEADER_BYTES + CHALLENGE_BODY_BYTES + ENVELOPE_OVERHEAD;

pub(crate) const MAX_BODY_BYTES: usize = MAX_DATAGRAM_BYTES - ENVELOPE_OVERHEAD - HEADER_BYTES;

pub(crate) const TARGET_BODY_BYTES: usize = TARGET_DATAGRAM_BYTES - ENVELOPE_OVERHEAD - HEADER_BYTES;

/// The body of a response begins with the 8-byte number of its request.
pub(crate) const TARGET_RESPONSE_BYTES: usize = TARGET_BODY_BYTES - 8;

const NO_SESSION: Session = [0; 16];

/// A random ID that a receiver assigns to a sender. Using it proves that the sender receives traffic at its address.
pub(crate) type Session = [u8; 16];

/// Fills a buffer with random bytes.
pub(crate) type Random<'a> = &'a mut dyn FnMut(&mut [u8]);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub(crate) enum Kind {
    /// The response to a datagram without a known session. It assigns a session.
    Challenge = 1,
    /// Only proves that the sender is alive.
    Hello = 2,
    /// A membership message in foca's format.
    Swim = 3,
    /// Broadcast messages, each with a 2-byte length prefix.
    Items = 4,
    /// A request: its number (8), then its bytes.
    Request = 5,
    /// A response: the request's number (8), then the bytes.
    Response = 6,
    /// The sender leaves the cluster.
    Leave = 7,
}

impl Kind {
    const fn from_byte(byte: u8) -> Option<Self> {
        Some(match byte {
            1 => Self::Challenge,
            2 => Self::Hello,
            3 => Self::Swim,
            4 => Self::Items,
            5 => Self::Request,
            6 => Self::Response,
            7 => Self::Leave,
            _ => return None,
        })
    }
}

/// The plaintext of a datagram.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Datagram {
    /// The ID of the sender's process, which is new after each restart.
    origin: Origin,
    session: Session,
    /// Counts the datagrams of a session, so that replays are detected.
    sequence: u64,
    kind: Kind,
    body: Vec<u8>,
}

impl Datagram {
    fn encode(&self) -> Vec<u8> {
        debug_assert!(self.body.len() <= MAX_BODY_BYTES);
        let length = u16::try_from(self.body.len()).unwrap_or(0);
        let mut bytes = Vec::with_capacity(HEADER_BYTES + self.body.len().max(CHALLENGE_BODY_BYTES));
        bytes.push(TAG);
        bytes.extend_from_slice(self.origin.as_bytes());
        bytes.extend_from_slice(&self.session);
        bytes.extend_from_slice(&self.sequence.to_be_bytes());
        bytes.push(self.kind as u8);
        bytes.extend_from_slice(&length.to_be_bytes());
        bytes.extend_from_slice(&self.body);
        bytes.resize(bytes.len().max(HEADER_BYTES + CHALLENGE_BODY_BYTES), 0);
        bytes
    }

    fn decode(bytes: &[u8]) -> Option<Self> {
        let (tag, rest) = bytes.split_first()?;
        let (origin, rest) = rest.split_first_chunk::<16>()?;
        let (session, rest) = rest.split_first_chunk::<16>()?;
        let (sequence, rest) = rest.split_first_chunk::<8>()?;
        let (kind, rest) = rest.split_first()?;
        let (length, rest) = rest.split_first_chunk::<2>()?;
        let body = rest.get(..usize::from(u16::from_be_bytes(*length)))?;
        (*tag == TAG).then_some(())?;
        Some(Self {
            origin: Origin(*origin),
            session: *session,
            sequence: u64::from_be_bytes(*sequence),
            kind: Kind::from_byte(*kind)?,
            body: body.to_vec(),
        })
    }
}
