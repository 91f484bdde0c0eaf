//! Cache warming: a new node requests the names of another node's most used entries, and loads their values from L2.
//! The names reveal nothing without the key ring.

use alloc::vec::Vec;

use bincode::{Decode, Encode};

use crate::ident::{EntryName, ScopeId};
use crate::wire::{self, WireError};

/// Maximum number of names in one response.
pub const MAX_HOT: usize = 1000;

/// Follows the version byte, and distinguishes these messages from other gossip requests. Their prefixes cannot collide
/// with it: a JWKS request has `[0xff, 0xff]`, and a request of the background consistency check has 0xff and then a
/// length, whose first byte is never 0xfe.
const PREFIX: [u8; 2] = [0xff, 0xfe];

/// A request for the names of a member's most used entries in one cache namespace.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub struct HotEntriesRequest {
    /// The namespace, given as the keyed hash of the cache tag that all its entries carry.
    pub namespace: ScopeId,
    /// The maximum number of names to return, at most [`MAX_HOT`].
    pub limit: u16,
}

/// The response to a [`HotEntriesRequest`]: entry names, the most used first.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub struct HotEntriesResponse {
    /// The names.
    pub names: Vec<EntryName>,
}

impl HotEntriesRequest {
    /// Whether `request` is a request for hot entries.
    #[must_use]
    pub fn matches(request: &[u8]) -> bool {
        matches!(request, [_, first, second, ..] if [*first, *second] == PREFIX)
    }

    /// The bytes to send.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        wire::frame(&PREFIX, self)
    }

    /// Reads what [`HotEntriesRequest::encode`] wrote.
    ///
    /// # Errors
    /// If the bytes are malformed, request more than [`MAX_HOT`] names, or have another wire version.
    pub fn decode(bytes: &[u8]) -> Result<Self, WireError> {
        let request: Self = wire::unframe(&PREFIX, bytes)?;
        if usize::from(request.limit) > MAX_HOT {
            return Err(WireError::Malformed);
        }
        Ok(request)
    }
}

impl HotEntriesResponse {
    /// The bytes to send.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        wire::frame(&PREFIX, self)
    }

    /// Reads what [`HotEntriesResponse::encode`] wrote, as the response to `request`.
    ///
    /// # Errors
    /// If the bytes are malformed, have more names than were requested, or have another wire version.
    pub fn decode(bytes: &[u8], request: &HotEntriesRequest) -> Result<Self, WireError> {
        let response: Self = wire::unframe(&PREFIX, bytes)?;
        if response.names.len() > usize::from(request.limit) {
            return Err(WireError::Malformed);
        }
        Ok(response)
    }
}

#[cfg(test)]
mod tests {

    use alloc::vec;

    use super::*;
    use crate::keys::JwksRequest;
    use crate::observe::CheckRequest;
    use crate::wire::VERSION;

    const REQUEST: HotEntriesRequest = HotEntriesRequest {
        namespace: ScopeId([7; 16]),
        limit: 2,
    };

    fn response(names: usize) -> HotEntriesResponse {
        HotEntriesResponse {
            names: vec![EntryName([9; 32]); names],
        }
    }

    /// Nodes of this version already send these bytes, so they must never change.
    #[test]
    fn the_encoding_never_changes() {
        let mut golden = vec![VERSION, 0xff, 0xfe];
        golden.extend([7; 16]);
        golden.push(2);
        assert_eq!(REQUEST.encode(), golden);
        assert_eq!(HotEntriesRequest::decode(&golden), Ok(REQUEST));
        let mut golden = vec![VERSION, 0xff, 0xfe, 1];
        golden.extend([9; 32]);
        assert_eq!(response(1).encode(), golden);
        assert_eq!(HotEntriesResponse::decode(&golden, &REQUEST), Ok(response(1)));
    }

    #[test]
    fn requests_of_different_kinds_are_told_apart() {
        let hot = REQUEST.encode();
        assert!(HotEntriesRequest::matches(&hot));
        assert!(!JwksRequest::matches(&hot));
        assert!(CheckRequest::decode(&hot).is_err());
        let keys = JwksRequest {
            issuer: ScopeId([1; 16]),
            have: (0, 0),
            generation: 0,
            kid: None,
            afresh: false,
        };
        assert!(!HotEntriesRequest::matches(&keys.encode()));
        assert!(!HotEntriesRequest::matches(&CheckRequest::default().encode()));
        let entries = vec![EntryName([0xfe; 32]); 1024];
        let request = CheckRequest {
            entries,
            ..CheckRequest::default()
        };
        assert!(!HotEntriesRequest::matches(&request.encode()));
    }

    #[test]
    fn requests_and_responses_beyond_the_limit_are_rejected() {
        let limit = u16::try_from(MAX_HOT).unwrap();
        let asking = |limit| HotEntriesRequest::decode(&HotEntriesRequest { limit, ..REQUEST }.encode());
        assert!(asking(limit).is_ok());
        assert_eq!(asking(limit + 1), Err(WireError::Malformed));
        assert_eq!(
            HotEntriesResponse::decode(&response(3).encode(), &REQUEST),
            Err(WireError::Malformed)
        );
        let bytes = response(2).encode();
        assert!(HotEntriesResponse::decode(&bytes, &REQUEST).is_ok());
        for cut in 0..bytes.len() {
            assert!(HotEntriesResponse::decode(&bytes[..cut], &REQUEST).is_err());
        }
        let mut other = REQUEST.encode();
        other[0] = VERSION + 1;
        assert_eq!(HotEntriesRequest::decode(&other), Err(WireError::Version(VERSION + 1)));
    }
}
