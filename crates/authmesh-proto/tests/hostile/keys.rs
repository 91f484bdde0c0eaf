//! JWKS records, fetch records, and JWKS requests.

use authmesh_proto::crypto::Kind;
use authmesh_proto::ident::{EntryName, Epoch, Nonce, Origin, ScopeId};
use authmesh_proto::keys::{FetchRecord, JwksRecord, JwksRequest, JwksResponse, MAX_DOCUMENT_BYTES, MAX_KID_BYTES};
use authmesh_proto::record::{Content, Record};
use authmesh_proto::wire::{self, WireError};
use proptest::collection::vec;
use proptest::option;
use proptest::prelude::*;

use super::{any_change, changed, huge_list, sealer};

const PLACE: (Epoch, u64) = (Epoch([3; 16]), 4);
const NAME: EntryName = EntryName([9; 32]);

fn any_jwks() -> impl Strategy<Value = JwksRecord> {
    (
        any::<(u64, u64, Option<u32>)>(),
        option::of("\\PC{0,60}"),
        any::<[u8; 16]>(),
        vec(any::<u8>(), 0..600),
    )
        .prop_map(|((generation, requested_at, max_age), etag, by, document)| JwksRecord {
            generation,
            requested_at,
            max_age,
            etag,
            by: Origin(by),
            document,
        })
}

fn any_fetch_record() -> impl Strategy<Value = FetchRecord> {
    any::<([u8; 16], Option<u32>)>().prop_map(|(lock, failed)| FetchRecord {
        lock: Nonce(lock),
        failed,
    })
}

fn any_request() -> impl Strategy<Value = JwksRequest> {
    let numbers = any::<([u8; 16], u64, u64, u64, bool)>();
    (numbers, option::of("\\PC{0,60}")).prop_map(|((issuer, have, asked, generation, afresh), kid)| JwksRequest {
        issuer: ScopeId(issuer),
        have: (have, asked),
        generation,
        kid,
        afresh,
    })
}

fn any_response() -> impl Strategy<Value = JwksResponse> {
    prop_oneof![
        (any_jwks(), any::<bool>()).prop_map(|(jwks, proof)| JwksResponse::Jwks { jwks, proof }),
        any::<u32>().prop_map(JwksResponse::RetryLater),
        Just(JwksResponse::Nothing),
    ]
}

fn sealed(stored: authmesh_proto::record::Stored) -> Vec<u8> {
    let Content::Record { sealed, .. } = stored.content else {
        panic!("a record was sealed")
    };
    sealed
}

/// Gives the same bytes to every decoder. If one accepts them, the value must encode and decode again without a change.
fn feed(bytes: &[u8]) -> Result<(), TestCaseError> {
    if let Ok(request) = JwksRequest::decode(bytes) {
        prop_assert_eq!(JwksRequest::decode(&request.encode()), Ok(request));
        prop_assert!(JwksRequest::matches(bytes));
    }
    if let Ok(response) = JwksResponse::decode(bytes) {
        prop_assert_eq!(JwksResponse::decode(&response.encode()), Ok(response));
    }
    if let Ok(jwks) = wire::decode::<JwksRecord>(bytes) {
        prop_assert_eq!(wire::decode(&wire::encode(&jwks)), Ok(jwks));
    }
    if let Ok(fetch_record) = wire::decode::<FetchRecord>(bytes) {
        prop_assert_eq!(wire::decode(&wire::encode(&fetch_record)), Ok(fetch_record));
    }
    prop_assert!(JwksRecord::open(&sealer(), &NAME, PLACE, 5, bytes).is_err());
    prop_assert!(FetchRecord::open(&sealer(), &NAME, PLACE, 5, bytes).is_err());
    Ok(())
}

proptest! {
    #[test]
    fn jwks_and_fetch_records_round_trip_sealed(
        jwks in any_jwks(),
        fetch_record in any_fetch_record(),
        nonce in any::<[u8; 24]>(),
    ) {
        let bytes = sealed(jwks.seal(&sealer(), &NAME, PLACE, 5, nonce));
        prop_assert_eq!(JwksRecord::open(&sealer(), &NAME, PLACE, 5, &bytes), Ok(jwks));
        let bytes = sealed(fetch_record.seal(&sealer(), &NAME, PLACE, 5, nonce));
        prop_assert_eq!(FetchRecord::open(&sealer(), &NAME, PLACE, 5, &bytes), Ok(fetch_record));
    }

    #[test]
    fn jwks_requests_and_responses_round_trip(request in any_request(), response in any_response()) {
        prop_assert_eq!(JwksRequest::decode(&request.encode()), Ok(request));
        prop_assert_eq!(JwksResponse::decode(&response.encode()), Ok(response));
    }

    #[test]
    fn decoders_of_keys_survive_any_bytes(bytes in vec(any::<u8>(), 0..1_500)) {
        feed(&bytes)?;
        // With the right version and prefix, which random bytes never have.
        feed(&[&[1, 0xff, 0xff][..], &bytes].concat())?;
    }

    #[test]
    fn decoders_of_keys_survive_changed_values(
        which in 0_usize..4,
        jwks in any_jwks(),
        fetch_record in any_fetch_record(),
        request in any_request(),
        response in any_response(),
        changes in vec(any_change(), 1..4),
    ) {
        let valid = match which {
            0 => wire::encode(&jwks),
            1 => wire::encode(&fetch_record),
            2 => request.encode(),
            _ => response.encode(),
        };
        feed(&changed(&valid, &changes))?;
    }

    #[test]
    fn a_changed_or_moved_jwks_never_opens(
        jwks in any_jwks(),
        changes in vec(any_change(), 1..4),
        (name, epoch, generation, expires) in any::<([u8; 32], [u8; 16], u64, u64)>(),
    ) {
        let bytes = sealed(jwks.seal(&sealer(), &NAME, PLACE, 5, [6; 24]));
        let open = |name, place, expires, bytes: &[u8]| JwksRecord::open(&sealer(), &name, place, expires, bytes);
        let altered = changed(&bytes, &changes);
        prop_assert!(altered == bytes || open(NAME, PLACE, 5, &altered).is_err());
        prop_assert!(open(EntryName(name), PLACE, 5, &bytes).is_err());
        prop_assert!(open(NAME, (Epoch(epoch), 4), 5, &bytes).is_err());
        prop_assert!(generation == 4 || open(NAME, (PLACE.0, generation), 5, &bytes).is_err());
        prop_assert!(expires == 5 || open(NAME, PLACE, expires, &bytes).is_err());
    }
}

fn jwks() -> JwksRecord {
    JwksRecord {
        generation: 1,
        requested_at: 2,
        max_age: None,
        etag: None,
        by: Origin([1; 16]),
        document: Vec::new(),
    }
}

fn response(jwks: JwksRecord) -> Vec<u8> {
    JwksResponse::Jwks { jwks, proof: false }.encode()
}

#[test]
fn a_jwks_has_limits_for_document_and_entity_tag() {
    let with = |document: usize, etag: usize| JwksRecord {
        document: vec![b' '; document],
        etag: Some("e".repeat(etag)),
        ..jwks()
    };
    assert!(JwksResponse::decode(&response(with(MAX_DOCUMENT_BYTES, 256))).is_ok());
    for long in [with(MAX_DOCUMENT_BYTES + 1, 1), with(1, 257)] {
        assert_eq!(JwksResponse::decode(&response(long.clone())), Err(WireError::Malformed));
        let bytes = sealed(long.seal(&sealer(), &NAME, PLACE, 5, [6; 24]));
        assert!(JwksRecord::open(&sealer(), &NAME, PLACE, 5, &bytes).is_err());
    }
}

#[test]
fn a_request_has_a_limit_for_its_kid() {
    let asking = |kid: usize| JwksRequest {
        issuer: ScopeId([0; 16]),
        have: (0, 0),
        generation: 0,
        kid: Some("k".repeat(kid)),
        afresh: false,
    };
    assert!(JwksRequest::decode(&asking(MAX_KID_BYTES).encode()).is_ok());
    let long = asking(MAX_KID_BYTES + 1).encode();
    assert_eq!(JwksRequest::decode(&long), Err(WireError::Malformed));
}

#[test]
fn a_claimed_document_length_takes_no_memory() {
    for items in [1, 1 << 20, (1 << 20) + 1, 1 << 40, u64::MAX] {
        let mut bytes = response(jwks());
        // Removes the length of the document and the flag after it.
        bytes.truncate(bytes.len() - 2);
        bytes.append(&mut huge_list(items));
        assert_eq!(JwksResponse::decode(&bytes), Err(WireError::Malformed), "{items} bytes");
    }
}

#[test]
fn records_and_jwks_do_not_open_as_each_other() {
    let record = Record {
        filled_at: 1,
        tags: Vec::new(),
        value: Vec::new(),
    };
    let bytes = sealed(record.seal(&sealer(), &NAME, PLACE, 5, [6; 24]));
    assert!(JwksRecord::open(&sealer(), &NAME, PLACE, 5, &bytes).is_err());
    let bytes = sealed(jwks().seal(&sealer(), &NAME, PLACE, 5, [6; 24]));
    assert!(Record::open(&sealer(), &NAME, PLACE, 5, &bytes).is_err());
    // A changed kind does not help either, since it is bound into the seal.
    let mut renamed = bytes.clone();
    renamed[1] = Kind::Record as u8;
    assert!(Record::open(&sealer(), &NAME, PLACE, 5, &renamed).is_err());
}
