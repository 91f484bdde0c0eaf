//! Encodes the messages of foca, the SWIM library: fixed layouts, big-endian numbers, sizes in bytes.
//!
//! ```text
//! identity  origin (16) | family (1): 4 or 6 | address (4 or 16) | port (2) | rank (8) | renewals (1)
//!           | length of the name (1) | name
//! header    identity of the sender | its incarnation (2) | identity of the receiver | message
//! message   kind (1) | kinds 0, 1: probe number (1) | kinds 2 to 5: identity, probe number (1)
//! member    identity | incarnation (2) | state (1): 0 alive, 1 suspect, 2 down
//! ```
//!
//! Of two identities at one address, the one with the higher `rank` wins, and `renewals` counts how often the node has
//! raised its rank. `incarnation` is SWIM's counter for refuting a suspicion. The `origin` in foca's `Message` is
//! unrelated to an identity's: it is the member that started a probe.

use std::net::{IpAddr, SocketAddr};

use authmesh_proto::ident::Origin;
use bytes::{Buf, BufMut};
use foca::{Header, Member, Message, State};

use super::identity::{Identity, MAX_NAME_BYTES};

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum CodecError {
    /// The bytes end early, or contain an invalid value.
    #[error("malformed")]
    Malformed,
    #[error("the buffer is full")]
    Full,
}

/// The codec for foca. A joining node knows only the address of a seed, so it writes a placeholder identity as the
/// receiver. The node that decodes such a message is the receiver.
#[derive(Debug, Clone)]
pub(crate) struct Codec {
    /// The address that this node advertises to other nodes.
    pub(crate) address: SocketAddr,
}

pub(crate) fn encode_identity(identity: &Identity, bytes: &mut Vec<u8>) {
    bytes.extend_from_slice(identity.origin.as_bytes());
    match identity.address.ip() {
        IpAddr::V4(ip) => {
            bytes.push(4);
            bytes.extend_from_slice(&ip.octets());
        }
        IpAddr::V6(ip) => {
            bytes.push(6);
            bytes.extend_from_slice(&ip.octets());
        }
    }
    bytes.extend_from_slice(&identity.address.port().to_be_bytes());
    bytes.extend_from_slice(&identity.rank.to_be_bytes());
    bytes.push(identity.renewals);
    // The length is checked at startup. Truncation would only affect how the name is displayed.
    let name = &identity.name.as_bytes()[..identity.name.len().min(MAX_NAME_BYTES)];
    bytes.push(u8::try_from(name.len()).unwrap_or(0));
    bytes.extend_from_slice(name);
}

fn read_array<const N: usize>(bytes: &mut impl Buf) -> Result<[u8; N], CodecError> {
    let mut array = [0; N];
    bytes.try_copy_to_slice(&mut array).map_err(|_| CodecError::Malformed)?;
    Ok(array)
}

fn read_byte(bytes: &mut impl Buf) -> Result<u8, CodecError> {
    bytes.try_get_u8().map_err(|_| CodecError::Malformed)
}

pub(crate) fn decode_identity(bytes: &mut impl Buf) -> Result<Identity, CodecError> {
    let origin = Origin(read_array(bytes)?);
    let ip = match read_byte(bytes)? {
        4 => IpAddr::from(read_array::<4>(bytes)?),
        6 => IpAddr::from(read_array::<16>(bytes)?),
        _ => return Err(CodecError::Malformed),
    };
    let port = u16::from_be_bytes(read_array(bytes)?);
    let rank = u64::from_be_bytes(read_array(bytes)?);
    let renewals = read_byte(bytes)?;
    let length = usize::from(read_byte(bytes)?);
    if length > MAX_NAME_BYTES || bytes.remaining() < length {
        return Err(CodecError::Malformed);
    }
    let mut name = vec![0; length];
    bytes.copy_to_slice(&mut name);
    Ok(Identity {
        origin,
        address: SocketAddr::new(ip, port),
        rank,
        renewals,
        name: String::from_utf8(name).map_err(|_| CodecError::Malformed)?,
    })
}

fn encode_message(message: &Message<Identity>, bytes: &mut Vec<u8>) {
    let (kind, member, number) = match message {
        Message::Ping(number) => (0, None, Some(*number)),
        Message::Ack(number) => (1, None, Some(*number)),
        Message::PingReq { target, probe_number } => (2, Some(target), Some(*probe_number)),
        Message::IndirectPing { origin, probe_number } => (3, Some(origin), Some(*probe_number)),
        Message::IndirectAck { target, probe_number } => (4, Some(target), Some(*probe_number)),
        Message::ForwardedAck { origin, probe_number } => (5, Some(origin), Some(*probe_number)),
        Message::Announce => (6, None, None),
        Message::Feed => (7, None, None),
        Message::Gossip => (8, None, None),
        Message::Broadcast => (9, None, None),
        Message::TurnUndead => (10, None, None),
    };
    bytes.push(kind);
    if let Some(member) = member {
        encode_identity(member, bytes);
    }
    bytes.extend(number);
}

fn decode_message(bytes: &mut impl Buf) -> Result<Message<Identity>, CodecError> {
    Ok(match read_byte(bytes)? {
        0 => Message::Ping(read_byte(bytes)?),
        1 => Message::Ack(read_byte(bytes)?),
        2 => Message::PingReq {
            target: decode_identity(bytes)?,
            probe_number: read_byte(bytes)?,
        },
        3 => Message::IndirectPing {
            origin: decode_identity(bytes)?,
            probe_number: read_byte(bytes)?,
        },
        4 => Message::IndirectAck {
            target: decode_identity(bytes)?,
            probe_number: read_byte(bytes)?,
        },
        5 => Message::ForwardedAck {
            origin: decode_identity(bytes)?,
            probe_number: read_byte(bytes)?,
        },
        6 => Message::Announce,
        7 => Message::Feed,
        8 => Message::Gossip,
        9 => Message::Broadcast,
        10 => Message::TurnUndead,
        _ => return Err(CodecError::Malformed),
    })
}

fn write_whole(bytes: &[u8], mut buf: impl BufMut) -> Result<(), CodecError> {
    // All or nothing, because foca would send a partly written value.
    if buf.remaining_mut() < bytes.len() {
        return Err(CodecError::Full);
    }
    buf.put_slice(bytes);
    Ok(())
}

impl Codec {
    /// Shortens a message to `limit` bytes by removing the last entries from its list of members. Returns the message
    /// and the removed members.
    pub(crate) fn shorten(
        &mut self,
        message: &[u8],
        limit: usize,
    ) -> Result<(Vec<u8>, Vec<Member<Identity>>), CodecError> {
        let mut rest = message;
        foca::Codec::decode_header(self, &mut rest)?;
        let count_offset = message.len() - rest.len();
        let count = u16::from_be_bytes(read_array(&mut rest)?);
        let mut kept_count = 0_u16;
        let mut end = count_offset + 2;
        let mut removed = Vec::new();
        for _ in 0..count {
            let member = foca::Codec::decode_member(self, &mut rest)?;
            let offset = message.len() - rest.len();
            if offset <= limit {
                kept_count += 1;
                end = offset;
            } else {
                removed.push(member);
            }
        }
        if !rest.is_empty() {
            return Err(CodecError::Malformed);
        }
        let mut shortened = message[..end].to_vec();
        shortened[count_offset..count_offset + 2].copy_from_slice(&kept_count.to_be_bytes());
        Ok((shortened, removed))
    }
}

impl foca::Codec<Identity> for Codec {
    type Error = CodecError;

    fn encode_header(&mut self, header: &Header<Identity>, buf: impl BufMut) -> Result<(), CodecError> {
        let mut bytes = Vec::with_capacity(192);
        encode_identity(&header.src, &mut bytes);
        bytes.extend_from_slice(&header.src_incarnation.to_be_bytes());
        encode_identity(&header.dst, &mut bytes);
        encode_message(&header.message, &mut bytes);
        write_whole(&bytes, buf)
    }

    fn decode_header(&mut self, mut buf: impl Buf) -> Result<Header<Identity>, CodecError> {
        let src = decode_identity(&mut buf)?;
        let src_incarnation = u16::from_be_bytes(read_array(&mut buf)?);
        let mut dst = decode_identity(&mut buf)?;
        if dst.is_unknown() {
            // The sender may use another address than this node advertises, such as that of a load balancer.
            dst.address = self.address;
        }
        let message = decode_message(&mut buf)?;
        Ok(Header {
            src,
            src_incarnation,
            dst,
            message,
        })
    }

    fn encode_member(&mut self, member: &Member<Identity>, buf: impl BufMut) -> Result<(), CodecError> {
        let mut bytes = Vec::with_capacity(96);
        encode_identity(member.id(), &mut bytes);
        bytes.extend_from_slice(&member.incarnation().to_be_bytes());
        bytes.push(match member.state() {
            State::Alive => 0,
            State::Suspect => 1,
            State::Down => 2,
        });
        write_whole(&bytes, buf)
    }

    fn decode_member(&mut self, mut buf: impl Buf) -> Result<Member<Identity>, CodecError> {
        let identity = decode_identity(&mut buf)?;
        let incarnation = u16::from_be_bytes(read_array(&mut buf)?);
        let state = match read_byte(&mut buf)? {
            0 => State::Alive,
            1 => State::Suspect,
            2 => State::Down,
            _ => return Err(CodecError::Malformed),
        };
        Ok(Member::new(identity, incarnation, state))
    }
}
