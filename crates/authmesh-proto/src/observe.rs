//! The requests and responses with which the background consistency check compares this node with other members.
//!
//! Revocations are compared by digests: first the root digest of each channel, then the digests of its buckets, and
//! then those of single revocations. The messages are encrypted like gossip, and contain no cached values, only keyed
//! hashes. All sizes are limited, since a member may be faulty.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use bincode::{Decode, Encode};

use crate::ident::{CHANNELS, ChannelId, Digest, EntryName};
use crate::revocations::{BUCKETS, Digests};
use crate::time::Unix;
use crate::wire::{self, WireError};

/// Maximum number of cache entries in one request.
pub const MAX_ENTRIES: usize = 1024;
/// Maximum number of buckets of revocations in one request.
pub const MAX_BUCKETS: usize = 32;
/// Maximum number of revocations in one response.
pub const MAX_ELEMENTS: usize = 16_384;

/// The byte after the version byte in every observer message. A gossip request has its enum variant number there, and
/// bincode's encoding of that number never begins with 0xff.
const PREFIX: u8 = 0xff;

/// An observer's request.
#[derive(Debug, Clone, PartialEq, Eq, Default, Encode, Decode)]
pub struct CheckRequest {
    /// Root digests of the requester's revocations, one for each of the 64 channels. Empty if no digests are wanted.
    pub roots: Vec<Digest>,
    /// Buckets whose revocations are wanted (channel, bucket).
    pub buckets: Vec<(u8, u8)>,
    /// The cache entries for whose values the requester wants digests.
    pub entries: Vec<EntryName>,
}

/// The response.
#[derive(Debug, Clone, PartialEq, Eq, Default, Encode, Decode)]
pub struct CheckResponse {
    /// Whether the member is coherent. A blind member is expected to differ.
    pub coherent: bool,
    /// The digests of the buckets, for each channel whose root differs from the requester's.
    pub channels: Vec<(u8, Vec<Digest>)>,
    /// The revocations of each wanted bucket; `None`: too many for one response.
    pub buckets: Vec<Option<Vec<Element>>>,
    /// The digest of each requested entry; `None`: the entry is not in the member's L1.
    pub entries: Vec<Option<ValueSummary>>,
}

/// One revocation of a bucket.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
pub struct Element {
    /// The keyed digest of the revocation: of which tokens it covers, and of its expiry.
    pub digest: Digest,
    /// When the revocation expires.
    pub expires: Unix,
}

/// The digest and age of a value that a member holds in its L1.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub struct ValueSummary {
    /// The keyed digest of the value and of the entry's name.
    pub digest: Digest,
    /// When the value was read from its source, by the wall clock of the node that read it.
    pub filled_at: Unix,
}

impl CheckRequest {
    /// Whether `request` is an observer request rather than a gossip request.
    #[must_use]
    pub fn matches(request: &[u8]) -> bool {
        matches!(request, [_, PREFIX, ..])
    }

    /// The bytes to send.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        wire::frame(&[PREFIX], self)
    }

    /// Reads what [`CheckRequest::encode`] wrote.
    ///
    /// # Errors
    /// If the bytes are malformed, exceed a limit, or have another wire version.
    pub fn decode(bytes: &[u8]) -> Result<Self, WireError> {
        let request: Self = decode_prefixed(bytes)?;
        let roots = request.roots.len();
        let is_within_limits = (roots == 0 || roots == CHANNELS)
            && request.buckets.len() <= MAX_BUCKETS
            && request.entries.len() <= MAX_ENTRIES
            && request.asked_buckets().count() == request.buckets.len();
        is_within_limits.then_some(request).ok_or(WireError::Malformed)
    }

    /// The requested buckets. Skips numbers that are out of range.
    pub fn asked_buckets(&self) -> impl Iterator<Item = (ChannelId, usize)> + '_ {
        self.buckets.iter().copied().filter_map(parse_bucket)
    }
}

impl CheckResponse {
    /// The bytes to send.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        wire::frame(&[PREFIX], self)
    }

    /// Decodes the response to `request`.
    ///
    /// # Errors
    /// If the bytes are malformed, do not match the request, or have another wire version.
    pub fn decode(bytes: &[u8], request: &CheckRequest) -> Result<Self, WireError> {
        let response: Self = decode_prefixed(bytes)?;
        let has_valid_channels = response
            .channels
            .iter()
            .all(|(channel, digests)| ChannelId::new(*channel).is_some() && digests.len() == BUCKETS);
        let elements: usize = response.buckets.iter().flatten().map(Vec::len).sum();
        let is_valid = has_valid_channels
            && response.channels.len() <= request.roots.len()
            && response.buckets.len() == request.buckets.len()
            && elements <= MAX_ELEMENTS
            && response.entries.len() == request.entries.len();
        if is_valid {
            Ok(response)
        } else {
            Err(WireError::Malformed)
        }
    }

    /// The buckets, as (channel, bucket), whose digests differ from those that `own_digests` returns.
    #[must_use]
    pub fn differing(&self, own_digests: impl Fn(ChannelId) -> Digests) -> Vec<(u8, u8)> {
        let mut differing = Vec::new();
        for (number, theirs) in &self.channels {
            let Some(channel) = ChannelId::new(*number) else {
                continue;
            };
            let pairs = own_digests(channel).into_iter().zip(theirs).enumerate();
            let mismatches = pairs.filter(|(_, (ours, theirs))| ours != *theirs);
            differing.extend(mismatches.map(|(bucket, _)| (*number, bucket as u8)));
        }
        differing
    }
}

/// Which of two nodes lacks a revocation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum MissingAt {
    /// This node.
    ThisNode,
    /// The other node.
    OtherNode,
}

/// The revocations of a bucket that only one of two nodes has. Revocations that expire before `cutoff` are ignored,
/// because each node removes expired ones at its own time.
#[must_use]
pub fn missing_elements(own: &[Element], theirs: &[Element], cutoff: Unix) -> Vec<(Element, MissingAt)> {
    // Maps each revocation to the node that lacks it, or to `None` if both have it. If `theirs` lists a revocation
    // twice, the second copy must not count as a match, so `and_modify` clears only `OtherNode` and keeps `ThisNode`.
    let mut sides: BTreeMap<Element, Option<MissingAt>> = own
        .iter()
        .map(|element| (*element, Some(MissingAt::OtherNode)))
        .collect();
    for element in theirs {
        sides
            .entry(*element)
            .and_modify(|side| *side = side.filter(|side| *side == MissingAt::ThisNode))
            .or_insert(Some(MissingAt::ThisNode));
    }
    let unexpired = sides.into_iter().filter(|(element, _)| element.expires >= cutoff);
    unexpired.filter_map(|(element, side)| Some((element, side?))).collect()
}

fn parse_bucket((channel, number): (u8, u8)) -> Option<(ChannelId, usize)> {
    let number = usize::from(number);
    (number < BUCKETS).then_some((ChannelId::new(channel)?, number))
}

fn decode_prefixed<T: Decode<()>>(bytes: &[u8]) -> Result<T, WireError> {
    // Without the prefix it is not an observer's message, whatever its version.
    if !CheckRequest::matches(bytes) {
        return Err(WireError::Malformed);
    }
    wire::unframe(&[PREFIX], bytes)
}

#[cfg(test)]
mod tests {

    use alloc::vec;

    use super::*;
    use crate::gossip::message::{Poll, Request};
    use crate::wire::VERSION;

    fn element(digest: u8, expires: Unix) -> Element {
        Element {
            digest: Digest([digest; 16]),
            expires,
        }
    }

    fn request() -> CheckRequest {
        CheckRequest {
            roots: vec![Digest([7; 16]); CHANNELS],
            buckets: vec![(3, 31)],
            entries: vec![EntryName([9; 32])],
        }
    }

    fn response() -> CheckResponse {
        CheckResponse {
            coherent: true,
            channels: vec![(3, vec![Digest([1; 16]); BUCKETS])],
            buckets: vec![Some(vec![element(4, 3600)])],
            entries: vec![Some(ValueSummary {
                digest: Digest([5; 16]),
                filled_at: 1000,
            })],
        }
    }

    #[test]
    fn encoded_values_decode_to_themselves() {
        assert_eq!(CheckRequest::decode(&request().encode()), Ok(request()));
        assert_eq!(CheckResponse::decode(&response().encode(), &request()), Ok(response()));
        let empty = CheckRequest::default();
        assert_eq!(CheckRequest::decode(&empty.encode()), Ok(empty));
    }

    /// Nodes of this version already send these bytes, so they must never change.
    #[test]
    fn the_encoding_never_changes() {
        let request = CheckRequest {
            roots: Vec::new(),
            buckets: vec![(3, 31), (63, 0)],
            entries: vec![EntryName([9; 32])],
        };
        let mut golden = vec![VERSION, 0xff, 0, 2, 3, 31, 63, 0, 1];
        golden.extend([9; 32]);
        assert_eq!(request.encode(), golden);

        let response = CheckResponse {
            coherent: true,
            channels: Vec::new(),
            buckets: vec![None, Some(vec![element(4, 3600)])],
            entries: vec![Some(ValueSummary {
                digest: Digest([5; 16]),
                filled_at: 200,
            })],
        };
        let mut golden = vec![VERSION, 0xff, 1, 0, 2, 0, 1, 1];
        golden.extend([4; 16]);
        // 3,600 is encoded as the marker 251 and two bytes.
        golden.extend([251, 0x10, 0x0e]);
        golden.extend([1, 1]);
        golden.extend([5; 16]);
        golden.push(200);
        assert_eq!(response.encode(), golden);
        assert_eq!(CheckResponse::decode(&golden, &request), Ok(response));
    }

    #[test]
    fn requests_of_gossip_and_of_observers_are_told_apart() {
        let requests = [
            Request::Poll(Poll::default()),
            Request::Changes {
                since: u64::MAX,
                counters: Vec::new(),
            },
            Request::FullSync {
                counters: Vec::new(),
                digests: Vec::new(),
                after: None,
            },
            Request::Buckets {
                buckets: Vec::new(),
                after: None,
            },
            Request::View,
        ];
        for request in requests {
            assert!(!CheckRequest::matches(&request.encode()), "{request:?}");
        }
        assert!(CheckRequest::matches(&request().encode()));
        assert!(Request::decode(&request().encode()).is_err());
    }

    #[test]
    fn a_request_beyond_the_limits_is_rejected() {
        let decode_with = |change: fn(&mut CheckRequest)| {
            let mut request = request();
            change(&mut request);
            CheckRequest::decode(&request.encode())
        };
        assert_eq!(decode_with(|q| q.roots.truncate(63)), Err(WireError::Malformed));
        assert_eq!(
            decode_with(|q| q.buckets = vec![(0, 0); MAX_BUCKETS + 1]),
            Err(WireError::Malformed)
        );
        assert_eq!(decode_with(|q| q.buckets = vec![(64, 0)]), Err(WireError::Malformed));
        assert_eq!(decode_with(|q| q.buckets = vec![(0, 32)]), Err(WireError::Malformed));
        let decode_entries = |count: usize| {
            let request = CheckRequest {
                entries: vec![EntryName([0; 32]); count],
                ..CheckRequest::default()
            };
            CheckRequest::decode(&request.encode())
        };
        assert!(decode_entries(MAX_ENTRIES).is_ok());
        assert_eq!(decode_entries(MAX_ENTRIES + 1), Err(WireError::Malformed));
    }

    #[test]
    fn a_response_to_another_request_is_rejected() {
        let decode_with = |change: fn(&mut CheckResponse)| {
            let mut response = response();
            change(&mut response);
            CheckResponse::decode(&response.encode(), &request())
        };
        assert!(decode_with(|_| {}).is_ok());
        assert_eq!(decode_with(|r| r.entries.clear()), Err(WireError::Malformed));
        assert_eq!(decode_with(|r| r.buckets.push(None)), Err(WireError::Malformed));
        assert_eq!(decode_with(|r| r.channels[0].0 = 64), Err(WireError::Malformed));
        assert_eq!(decode_with(|r| r.channels[0].1.truncate(31)), Err(WireError::Malformed));
        assert_eq!(
            decode_with(|r| r.buckets = vec![Some(vec![element(0, 0); MAX_ELEMENTS + 1])]),
            Err(WireError::Malformed)
        );
        let mut bytes = response().encode();
        bytes[0] = 2;
        assert_eq!(CheckResponse::decode(&bytes, &request()), Err(WireError::Version(2)));
        for cut in 0..response().encode().len() {
            assert!(CheckResponse::decode(&response().encode()[..cut], &request()).is_err());
        }
    }

    #[test]
    fn revocations_that_one_side_lacks_count_until_they_expire() {
        let own = [element(1, 7200), element(2, 7200), element(3, 3600)];
        let theirs = [element(1, 7200), element(4, 7200), element(5, 3600)];
        assert_eq!(
            missing_elements(&own, &theirs, 3601),
            [
                (element(2, 7200), MissingAt::OtherNode),
                (element(4, 7200), MissingAt::ThisNode)
            ]
        );
        assert_eq!(missing_elements(&own, &own, 0), []);
        // A revocation that one side lists twice counts once.
        assert_eq!(
            missing_elements(&own[..1], &[element(1, 7200), element(1, 7200)], 0),
            []
        );
        assert_eq!(
            missing_elements(&[], &[element(1, 7200), element(1, 7200)], 0),
            [(element(1, 7200), MissingAt::ThisNode)]
        );
    }

    #[test]
    fn differing_buckets_are_listed() {
        let mut response = response();
        response.channels[0].1[5] = Digest([2; 16]);
        let differing = response.differing(|_| [Digest([1; 16]); BUCKETS]);
        assert_eq!(differing, [(3, 5)]);
    }
}
