//! Vectors of gossip messages.

use authmesh_proto::gossip::message::{
    AppliedCounters, Change, InvalidationId, Item, MemberInfo, Poll, PollResponse, Request, Response, Speaks, State,
    WireStatementId,
};
use authmesh_proto::ident::{Digest, Origin, ScopeId};
use authmesh_proto::statement::RevocationKey;

use super::reader::Reader;
use super::{assert_bytes, hex, seq, values};

fn state() -> State {
    State {
        origin: Origin(seq(0x01)),
        version: 300,
        created: 7,
        applied_of_requester: 9,
        knows_you: true,
        coherent: false,
        joined: true,
        view: 1 << 40,
        redis_age: Some(1000),
        evidence: vec![0, 17, 255],
        speaks: Speaks {
            versions: vec![1],
            kinds: vec![1, 2],
        },
    }
}

fn read_state(reader: &mut Reader<'_>) {
    assert_eq!(reader.array(), seq::<16>(0x01), "origin");
    assert_eq!(reader.varint(), 300, "version of its changes");
    assert_eq!(reader.varint(), 7, "statements made");
    assert_eq!(reader.varint(), 9, "statements of the asker applied");
    assert_eq!(
        (reader.byte(), reader.byte(), reader.byte()),
        (1, 0, 1),
        "knows the asker, coherent, joined"
    );
    assert_eq!(reader.varint(), 1 << 40, "digest of its view");
    assert_eq!(
        reader.option(Reader::varint),
        Some(1000),
        "age of its proof by Redis, in ms"
    );
    assert_eq!(reader.counted(), [0, 17, 255], "ages of its evidence");
    assert_eq!(reader.counted(), [1], "wire versions");
    assert_eq!(reader.list(Reader::varint), [1, 2], "statement kinds");
}

const POLL: &str = "
    0100050134707172737475767778797a7b7c7d7e7f03fa01200e0f101112131415161718191a1b1c1d1e1f2021222324
    25262728292a2b2c2d0103fa01
";

#[test]
fn a_poll() {
    let poll = Request::Poll(Poll {
        since: 5,
        push: vec![values::key_invalidation_statement().encode()],
        confirm: vec![(3, 250)],
        evidence: true,
    });
    assert_bytes(&poll.encode(), POLL);
    let bytes = hex(POLL);
    assert_eq!(Request::decode(&bytes), Ok(poll));

    let mut reader = Reader(&bytes);
    assert_eq!((reader.byte(), reader.varint()), (1, 0), "version; ask");
    assert_eq!(reader.varint(), 5, "since");
    let pushed = reader.list(|reader| reader.counted().to_vec());
    assert_eq!(pushed, [values::key_invalidation_statement().encode()], "statements");
    assert_eq!(
        reader.list(|reader| (reader.byte(), reader.varint())),
        [(3, 250)],
        "to confirm"
    );
    assert_eq!(reader.byte(), 1, "the asker wants evidence of other members");
    reader.end();
}

const POLL_RESPONSE: &str = "
    01000102030405060708090a0b0c0d0e0f10fb2c010709010001fd000000000001000001fbe803030011ff010102010201
    0300707172737475767778797a7b7c7d7e7f03fa01051f023f505152535455565758595a5b5c5d5e5f0102090801
";

#[test]
fn the_response_to_a_poll() {
    let id: WireStatementId = values::key_invalidation_statement().id.into();
    let poll_response = Response::Poll(PollResponse {
        state: state(),
        changes: Some(vec![
            Change::Statement(id),
            Change::Revocations { channel: 5, bucket: 31 },
            Change::ChannelInvalidation {
                channel: 63,
                id: InvalidationId(seq(0x50)),
            },
        ]),
        statements: vec![vec![9, 8]],
        confirmed: 1,
    });
    assert_bytes(&poll_response.encode(), POLL_RESPONSE);
    let bytes = hex(POLL_RESPONSE);
    assert_eq!(Response::decode(&bytes), Ok(poll_response));

    let mut reader = Reader(&bytes);
    assert_eq!((reader.byte(), reader.varint()), (1, 0), "version; answer to ask");
    read_state(&mut reader);
    assert_eq!((reader.byte(), reader.varint()), (1, 3), "three changes");
    assert_eq!(reader.varint(), 0, "a statement");
    assert_eq!(
        (reader.array(), reader.byte(), reader.varint()),
        (seq::<16>(0x70), 3, 250),
        "its name"
    );
    assert_eq!(
        (reader.varint(), reader.byte(), reader.byte()),
        (1, 5, 31),
        "revocations: channel, bucket"
    );
    assert_eq!(
        (reader.varint(), reader.byte(), reader.array()),
        (2, 63, seq::<16>(0x50)),
        "an invalidated channel: channel, reason"
    );
    assert_eq!(reader.list(|reader| reader.counted().to_vec()), [[9, 8]], "statements");
    assert_eq!(reader.varint(), 1, "confirmed");
    reader.end();
}

const FULL_SYNC: &str = "
    010201202122232425262728292a2b2c2d2e2f010409020bfb2c0101606162636465666768696a6b6c6d6e6f01707172
    737475767778797a7b7c7d7e7f03fa
";

#[test]
fn a_full_sync() {
    let request = Request::FullSync {
        counters: vec![AppliedCounters {
            origin: Origin(seq(0x20)),
            channels: vec![(4, 9, vec![11, 300])],
        }],
        digests: vec![Digest(seq(0x60))],
        after: Some(values::key_invalidation_statement().id.into()),
    };
    assert_bytes(&request.encode(), FULL_SYNC);
    let bytes = hex(FULL_SYNC);
    assert_eq!(Request::decode(&bytes), Ok(request));

    let mut reader = Reader(&bytes);
    assert_eq!((reader.byte(), reader.varint()), (1, 2), "version; everything");
    assert_eq!(reader.varint(), 1, "one origin");
    assert_eq!(reader.array(), seq::<16>(0x20), "origin");
    let channels = reader.list(|reader| (reader.byte(), reader.varint(), reader.list(Reader::varint)));
    assert_eq!(
        channels,
        [(4, 9, vec![11, 300])],
        "channel, all counters up to, later ones"
    );
    assert_eq!(reader.list(Reader::array), [seq::<16>(0x60)], "digests");
    let after = reader.option(|reader| (reader.array(), reader.byte(), reader.varint()));
    assert_eq!(after, Some((seq::<16>(0x70), 3, 250)), "after this statement");
    reader.end();
}

const FULL_SYNC_RESPONSE: &str = "
    01020102030405060708090a0b0c0d0e0f10fb2c010709010001fd000000000001000001fbe803030011ff010102010200
    01010700010102013f
";

#[test]
fn the_response_to_a_full_sync() {
    let response = Response::FullSync {
        state: state(),
        counters: Vec::new(),
        statements: vec![vec![7]],
        next: None,
        differing: vec![(1, 2)],
        dirty: vec![63],
    };
    assert_bytes(&response.encode(), FULL_SYNC_RESPONSE);
    let bytes = hex(FULL_SYNC_RESPONSE);
    assert_eq!(Response::decode(&bytes), Ok(response));

    let mut reader = Reader(&bytes);
    assert_eq!((reader.byte(), reader.varint()), (1, 2), "version; everything");
    read_state(&mut reader);
    assert_eq!(reader.varint(), 0, "counters");
    assert_eq!(reader.list(|reader| reader.counted().to_vec()), [[7]], "statements");
    assert_eq!(reader.byte(), 0, "no further page");
    assert_eq!(
        reader.list(|reader| (reader.byte(), reader.byte())),
        [(1, 2)],
        "buckets that differ"
    );
    assert_eq!(reader.counted(), [63], "dirty channels");
    reader.end();
}

const BUCKETS: &str = "
    010301051f606162636465666768696a6b6c6d6e6f011415161718191a1b1c1d1e1f2021222300
";

#[test]
fn buckets_and_their_revocations() {
    let request = Request::Buckets {
        buckets: vec![(5, 31, Digest(seq(0x60)))],
        after: Some(RevocationKey::from(ScopeId(seq(0x14)))),
    };
    assert_bytes(&request.encode(), BUCKETS);
    let bytes = hex(BUCKETS);
    assert_eq!(Request::decode(&bytes), Ok(request));
    let mut reader = Reader(&bytes);
    assert_eq!((reader.byte(), reader.varint()), (1, 3), "version; buckets");
    let buckets = reader.list(|reader| (reader.byte(), reader.byte(), reader.array()));
    assert_eq!(buckets, [(5, 31, seq::<16>(0x60))], "channel, bucket, digest");
    assert_eq!(
        (reader.byte(), reader.array(), reader.byte()),
        (1, seq::<16>(0x14), 0),
        "after this revocation: scope, exception"
    );
    reader.end();

    let response = Response::Buckets {
        revocations: vec![values::revocation()],
        next: Some((1, None)),
    };
    let bytes = response.encode();
    assert_eq!(Response::decode(&bytes).as_ref(), Ok(&response));
    assert_eq!(
        bytes[..3],
        [1, 3, 1],
        "version; buckets; one revocation, encoded as in a table"
    );
    assert_eq!(
        bytes[bytes.len() - 3..],
        [1, 1, 0],
        "next page: one bucket is complete, no revocation after it"
    );
}

const VIEW: &str = "
    0104010102030405060708090a0b0c0d0e0f100d31302e302e302e313a37393436016101303132333435363738393a3b
    3c3d3e3f
";

#[test]
fn a_view() {
    assert_bytes(&Request::View.encode(), "0104");
    let changes = Request::Changes {
        since: 251,
        counters: Vec::new(),
    };
    assert_bytes(&changes.encode(), "0101fbfb0000");
    let response = Response::View {
        members: vec![MemberInfo {
            origin: Origin(seq(0x01)),
            address: "10.0.0.1:7946".into(),
            name: "a".into(),
        }],
        gone: vec![Origin(seq(0x30))],
    };
    assert_bytes(&response.encode(), VIEW);
    let bytes = hex(VIEW);
    assert_eq!(Response::decode(&bytes), Ok(response));

    let mut reader = Reader(&bytes);
    assert_eq!((reader.byte(), reader.varint()), (1, 4), "version; view");
    let members = reader.list(|reader| (reader.array(), reader.text().to_owned(), reader.text().to_owned()));
    assert_eq!(
        members,
        [(seq::<16>(0x01), "10.0.0.1:7946".to_owned(), "a".to_owned())],
        "origin, address, name"
    );
    assert_eq!(reader.list(Reader::array), [seq::<16>(0x30)], "gone");
    reader.end();
}

#[test]
fn a_broadcast_item() {
    let item = Item {
        statements: vec![vec![1, 2], vec![3]],
    };
    assert_bytes(&item.encode(), "0102020102 0103");
    assert_eq!(Item::decode(&hex("01020201020103")), Ok(item));
}
