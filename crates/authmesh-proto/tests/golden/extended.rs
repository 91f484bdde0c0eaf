//! Vectors of version 2: revocations that version 1 cannot express.

use authmesh_proto::crypto::{Context, Kind, ScopeKind, Sealer, claim_value};
use authmesh_proto::gossip::message::{Request, Response};
use authmesh_proto::ident::ChannelId;
use authmesh_proto::revocations::element_digest;
use authmesh_proto::snapshot::Part;
use authmesh_proto::statement::{Revocation, Statement};

use super::reader::Reader;
use super::sealed::{field, keyed, name_key, namer, open_in};
use super::{assert_bytes, hex, seq, values};

const STATEMENT: &str = "
    707172737475767778797a7b7c7d7e7f0708045f1c1d1e1f202122232425262728292a2b02909192939495969798999a
    9b9c9d9e9f03fc00f15365fcf0fb5365fc01f15365026a6f0f6c6f73742070686f6e6520f09f93b1010901b0b1b2b3b4
    b5b6b7b8b9babbbcbdbebf072f6f72675f6964
";

/// Reads a revocation of version 2 behind the reader's position.
fn read_revocation(reader: &mut Reader<'_>) {
    assert_eq!(reader.array(), seq::<16>(0x1c), "scope");
    assert_eq!(
        (reader.byte(), reader.array()),
        (2, seq::<16>(0x90)),
        "only in this scope"
    );
    assert_eq!(reader.varint(), 3, "kind of the scope: subject");
    assert_eq!(reader.varint(), 1_700_000_000, "not_before");
    assert_eq!(reader.varint(), 1_700_002_800, "expires");
    assert_eq!(reader.varint(), 1_700_000_001, "when");
    assert_eq!(reader.text(), "jo", "who");
    assert_eq!(reader.text(), "lost phone \u{1f4f1}", "why");
    assert_eq!(reader.option(Reader::varint), Some(9), "kind of the condition: claim");
    let claims = reader.list(|reader| (reader.array(), reader.text().to_owned()));
    assert_eq!(claims, [(seq::<16>(0xb0), "/org_id".to_owned())], "issuer, pointer");
}

#[test]
fn a_statement_of_a_subject_within_a_tenant() {
    assert_bytes(&values::extended_statement().encode(), STATEMENT);
    let bytes = hex(STATEMENT);
    assert_eq!(Statement::decode(&bytes), Ok(values::extended_statement()));

    let mut reader = Reader(&bytes);
    assert_eq!(reader.array(), seq::<16>(0x70), "origin");
    assert_eq!((reader.byte(), reader.varint()), (7, 8), "channel, counter");
    assert_eq!(reader.varint(), 4, "kind");
    let body = reader.counted();
    reader.end();
    assert_eq!(Revocation::unpack(2, body), Ok(values::extended_revocation()));
    let mut body = Reader(body);
    read_revocation(&mut body);
    body.end();
}

#[test]
fn the_name_of_a_claim() {
    let value = claim_value("/org_id", "org_acme");
    let framed = [&[0; 7][..], &[7], b"/org_id", &[0; 7], &[8], b"org_acme"].concat();
    assert_eq!(value, framed, "each part after its length");
    let scope = namer().scope(ScopeKind::Claim, "https://login.example.com", &value).0;
    assert_bytes(&scope, "9e0c1d25f6d1ab9be4a94712fdb016c1");
    let full = keyed(&name_key("scope"), &[&[10], b"https://login.example.com", &framed]);
    assert_eq!(scope, full[..16]);
}

#[test]
fn the_digest_and_the_field_of_a_condition() {
    let revocation = values::extended_revocation();
    let field = [&seq::<16>(0x1c)[..], &[2], &seq::<16>(0x90)].concat();
    assert_eq!(revocation.key.field().as_slice(), field);
    let times = [1_700_000_000_u64.to_be_bytes(), 1_700_002_800_u64.to_be_bytes()];
    let parts: [&[u8]; 6] = [&seq::<16>(0x1c), &[2], &seq::<16>(0x90), &[4], &times[0], &times[1]];
    assert_eq!(
        element_digest(&namer(), &revocation).0,
        keyed(&name_key("digest"), &parts)[..16]
    );
}

const TABLE: &str = "
    02026e86312a504fc647c0c1c2c3c4c5c6c7c8c9cacbcccdcecfd0d1d2d3d4d5d6d71978142eab1a892e7db732153a9d
    b5fed3b0162ae2c7b74b95cb0b0575486346d61aa03098053969a52d90fac67f39b302806500ba2992255ec023d153c9
    fcbc47c02e9493851d878551569432fd5888427182e564ff40d80f33c503dc6d8ab901503f4ef405bece535e7b8e1b77
    47
";

#[test]
fn an_element_of_a_table() {
    let sealer = Sealer::new(&values::ring(), values::CLUSTER);
    let revocation = values::extended_revocation();
    let context = Context::new()
        .channel(ChannelId::new(7).unwrap())
        .name(&revocation.key.field())
        .expires(revocation.not_before);
    let sealed = sealer.seal_in(2, Kind::Revocation, &context, seq(0xc0), &revocation.pack());
    assert_bytes(&sealed, TABLE);
    let envelope = hex(TABLE);
    assert_eq!(
        sealer.open(Kind::Revocation, &context, &envelope).as_ref(),
        Ok(&revocation.pack())
    );
    let fields = [
        field(1, &[7]),
        field(7, &revocation.key.field()),
        field(5, &1_700_000_000_u64.to_be_bytes()),
    ];
    let plain = open_in(2, 2, &fields, &envelope);
    let mut reader = Reader(&plain);
    read_revocation(&mut reader);
    reader.end();
}

#[test]
fn a_response_and_a_snapshot_with_revocations_of_both_versions() {
    let revocations = vec![values::extended_revocation(), values::revocation()];
    // A revocation of version 1 has neither a kind of its condition nor claims.
    let plain = [authmesh_proto::wire::encode(&values::revocation()), vec![0, 0]].concat();
    let list = [&[2][..], &values::extended_revocation().pack(), &plain].concat();

    let response = Response::Buckets {
        revocations: revocations.clone(),
        next: None,
    };
    let bytes = [&[2, 3][..], &list, &[0]].concat();
    assert_eq!(
        response.encode(),
        bytes,
        "version; buckets; revocations; no further page"
    );
    assert_eq!(Response::decode(&bytes), Ok(response));
    let request = Request::Buckets {
        buckets: Vec::new(),
        after: Some(values::extended_revocation().key),
    };
    let key = [&[2, 3, 0, 1][..], &seq::<16>(0x1c), &[2], &seq::<16>(0x90)].concat();
    assert_eq!(request.encode(), key, "version; buckets; none; after this revocation");

    let sealer = Sealer::new(&values::ring(), values::CLUSTER);
    let part = Part {
        last: true,
        revocations,
    };
    let sealed = part.seal(&sealer, &seq(0x10), 3, seq(0xc0));
    let fields = [field(7, &seq::<16>(0x10)), field(5, &3_u64.to_be_bytes())];
    assert_eq!(open_in(2, 7, &fields, &sealed[4..]), [&[1][..], &list].concat());
}
