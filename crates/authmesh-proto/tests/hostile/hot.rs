//! Requests for hot entries, and their responses.

use authmesh_proto::hot::{HotEntriesRequest, HotEntriesResponse, MAX_HOT};
use authmesh_proto::ident::{EntryName, ScopeId};
use proptest::collection::vec;
use proptest::prelude::*;

use super::huge_list;

fn any_request() -> impl Strategy<Value = HotEntriesRequest> {
    (any::<[u8; 16]>(), 0..=1000_u16).prop_map(|(space, limit)| HotEntriesRequest {
        namespace: ScopeId(space),
        limit,
    })
}

fn all() -> HotEntriesRequest {
    HotEntriesRequest {
        namespace: ScopeId([0; 16]),
        limit: u16::try_from(MAX_HOT).unwrap(),
    }
}

proptest! {
    #[test]
    fn hot_entry_messages_round_trip(request in any_request(), names in vec(any::<[u8; 32]>(), 0..40)) {
        prop_assert_eq!(HotEntriesRequest::decode(&request.encode()), Ok(request));
        let response = HotEntriesResponse { names: names.into_iter().map(EntryName).collect() };
        prop_assert_eq!(HotEntriesResponse::decode(&response.encode(), &all()), Ok(response));
    }

    #[test]
    fn decoders_of_hot_entries_survive_any_bytes(bytes in vec(any::<u8>(), 0..300), revocation in any::<bool>()) {
        let bytes = if revocation { [&[1, 0xff, 0xfe], &*bytes].concat() } else { bytes };
        let _ = HotEntriesRequest::decode(&bytes);
        if let Ok(response) = HotEntriesResponse::decode(&bytes, &all()) {
            prop_assert!(response.names.len() <= MAX_HOT);
        }
    }
}

#[test]
fn a_claimed_number_of_names_takes_no_memory() {
    for items in [1, 1 << 20, (1 << 20) + 1, 1 << 40, u64::MAX] {
        let mut bytes = HotEntriesResponse::default().encode();
        bytes.truncate(bytes.len() - 1);
        bytes.append(&mut huge_list(items));
        assert!(HotEntriesResponse::decode(&bytes, &all()).is_err(), "{items} names");
    }
}
