//! Vectors of JWKS records, fetch records, and JWKS requests.

use authmesh_proto::clocks::IssuerOffset;
use authmesh_proto::ident::{Origin, ScopeId};
use authmesh_proto::keys::{FetchRecord, JwksRecord, JwksRequest, JwksResponse};
use authmesh_proto::statement::{KIND_KEY_SET, Revocation, Statement};
use authmesh_proto::wire::{self, WireError};

use super::reader::Reader;
use super::{assert_bytes, hex, seq, values};

const JWKS: &str = "
    fb2c01fc02f1536501fb5802010422763722707172737475767778797a7b7c7d7e7f0b7b226b657973223a5b5d7d
";

fn read_jwks(reader: &mut Reader<'_>) {
    assert_eq!(reader.varint(), 300, "generation");
    assert_eq!(reader.varint(), 1_700_000_002, "when the issuer was asked");
    assert_eq!(reader.option(Reader::varint), Some(600), "max-age, in seconds");
    let etag = reader.option(|reader| reader.text().to_owned());
    assert_eq!(etag.as_deref(), Some("\"v7\""), "entity tag");
    assert_eq!(reader.array(), seq::<16>(0x70), "the node that asked");
    assert_eq!(reader.counted(), br#"{"keys":[]}"#, "document");
}

#[test]
fn a_jwks() {
    assert_bytes(&wire::encode(&values::jwks_record()), JWKS);
    let bytes = hex(JWKS);
    assert_eq!(wire::decode::<JwksRecord>(&bytes), Ok(values::jwks_record()));
    let mut reader = Reader(&bytes);
    read_jwks(&mut reader);
    reader.end();
}

#[test]
fn fetch_records() {
    let failed = "202122232425262728292a2b2c2d2e2f 01 fbdc05";
    assert_bytes(&wire::encode(&values::fetch_record()), failed);
    let bytes = hex(failed);
    assert_eq!(wire::decode::<FetchRecord>(&bytes), Ok(values::fetch_record()));
    let mut reader = Reader(&bytes);
    assert_eq!(reader.array(), seq::<16>(0x20), "the lock of the fetch");
    assert_eq!(
        reader.option(Reader::varint),
        Some(1_500),
        "the fetch failed: how long not to ask again, in ms"
    );
    reader.end();

    let good = FetchRecord {
        failed: None,
        ..values::fetch_record()
    };
    assert_bytes(&wire::encode(&good), "202122232425262728292a2b2c2d2e2f 00");
}

#[test]
fn the_offset_of_an_issuers_clock() {
    for (ahead_secs, bytes) in [(0, "00"), (-1, "01"), (300, "fb5802")] {
        assert_bytes(&wire::encode(&IssuerOffset { ahead_secs }), bytes);
    }
}

const REQUEST: &str = "
    01ffff18191a1b1c1d1e1f2021222324252627fb2b01fc00f15365fb2c010107323032362d313101
";

#[test]
fn a_jwks_request() {
    let request = JwksRequest {
        issuer: ScopeId(seq(0x18)),
        have: (299, 1_700_000_000),
        generation: 300,
        kid: Some("2026-11".into()),
        afresh: true,
    };
    assert_bytes(&request.encode(), REQUEST);
    let bytes = hex(REQUEST);
    assert!(JwksRequest::matches(&bytes));
    assert_eq!(JwksRequest::decode(&bytes), Ok(request));

    let mut reader = Reader(&bytes);
    assert_eq!(
        reader.array(),
        [1, 0xff, 0xff],
        "version; two bytes that begin no other request"
    );
    assert_eq!(reader.array(), seq::<16>(0x18), "the scope of the issuer's key sets");
    assert_eq!(
        (reader.varint(), reader.varint()),
        (299, 1_700_000_000),
        "what the asker has"
    );
    assert_eq!(reader.varint(), 300, "the least generation");
    let kid = reader.option(|reader| reader.text().to_owned());
    assert_eq!(kid.as_deref(), Some("2026-11"));
    assert_eq!(reader.byte(), 1, "the issuer must be asked after the question");
    reader.end();
}

#[test]
fn other_requests_are_not_jwks_requests() {
    for request in [&[][..], &[1], &[1, 0xff], &[1, 0xff, 0], &[1, 0, 0xff]] {
        assert!(!JwksRequest::matches(request), "{request:?}");
        assert!(JwksRequest::decode(request).is_err(), "{request:?}");
    }
    assert_eq!(JwksRequest::decode(&[2, 0xff, 0xff]), Err(WireError::Version(2)));
    assert_eq!(JwksResponse::decode(&[2, 0xff, 0xff]), Err(WireError::Version(2)));
}

#[test]
fn jwks_responses() {
    let response = JwksResponse::Jwks {
        jwks: values::jwks_record(),
        proof: true,
    };
    let bytes = response.encode();
    assert_bytes(&bytes, &["01ffff 00", JWKS, "01"].concat());
    assert_eq!(JwksResponse::decode(&bytes), Ok(response));
    let mut reader = Reader(&bytes);
    assert_eq!(reader.array(), [1, 0xff, 0xff], "version; the prefix of the question");
    assert_eq!(reader.varint(), 0, "a set");
    read_jwks(&mut reader);
    assert_eq!(reader.byte(), 1, "the issuer was asked after the question came");
    reader.end();

    assert_bytes(&JwksResponse::RetryLater(1_500).encode(), "01ffff 01 fbdc05");
    assert_eq!(
        JwksResponse::decode(&hex("01ffff01fbdc05")),
        Ok(JwksResponse::RetryLater(1_500))
    );
    assert_bytes(&JwksResponse::Nothing.encode(), "01ffff 02");
    assert_eq!(JwksResponse::decode(&hex("01ffff02")), Ok(JwksResponse::Nothing));
}

const STATEMENT: &str = "
    707172737475767778797a7b7c7d7e7f0607032118191a1b1c1d1e1f20212223242526270008fb2c01fcf0fb5365fc01
    f153650000
";

#[test]
fn a_statement_of_a_generation() {
    assert_bytes(&values::jwks_statement().encode(), STATEMENT);
    let bytes = hex(STATEMENT);
    let statement = Statement::decode(&bytes).unwrap();
    assert_eq!(statement, values::jwks_statement());
    assert_eq!(statement.body.kind(), KIND_KEY_SET);

    let mut reader = Reader(&bytes);
    assert_eq!(Origin(reader.array()), Origin(seq(0x70)), "origin");
    assert_eq!(reader.byte(), 6, "channel");
    assert_eq!(reader.varint(), 7, "counter");
    assert_eq!(reader.varint(), 3, "kind: revocation of a key set");
    let body = reader.counted();
    reader.end();
    assert_eq!(wire::decode::<Revocation>(body), Ok(values::jwks_announcement()));

    let mut body = Reader(body);
    assert_eq!(body.array(), seq::<16>(0x18), "scope");
    assert_eq!(body.byte(), 0, "no exception");
    assert_eq!(body.varint(), 8, "kind of the scope: key set");
    assert_eq!(
        body.varint(),
        300,
        "the generation, where other revocations have a time"
    );
    assert_eq!(body.varint(), 1_700_002_800, "expires");
    assert_eq!(body.varint(), 1_700_000_001, "when");
    assert_eq!((body.text(), body.text()), ("", ""), "no author and no reason");
    body.end();
}

#[test]
fn a_generation_has_its_own_statement_kind() {
    // The kind is the byte after origin, channel and counter.
    for (golden, at) in [(values::jwks_statement(), 18), (values::revocation_statement(), 26)] {
        let mut bytes = golden.encode();
        assert!(matches!(bytes[at], 2 | 3), "{bytes:?}");
        bytes[at] ^= 1;
        assert!(Statement::decode(&bytes).is_err());
    }
}
