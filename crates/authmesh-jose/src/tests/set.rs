//! JWKS parsing: limits, duplicate keys and `kid`s, key selection, and key identity.

use proptest::prelude::*;
use serde_json::{Value, json};

use super::keys::{ED, P256, P384, Pair, RSA, document, refusal, set};
use crate::json::JsonError;
use crate::{
    Algorithm, AlgorithmSet, CompactJws, JwsError, KeySet, KeySetError, KeySetLimits, MAX_UNNAMED_CANDIDATES,
    SkipReason, verify_jws,
};

fn parse(document: &[u8]) -> Result<KeySet, KeySetError> {
    KeySet::parse(document, &KeySetLimits::default())
}

fn reasons(set: &KeySet) -> Vec<(usize, SkipReason)> {
    set.skipped().iter().map(|key| (key.index, key.reason)).collect()
}

/// The kids of the candidates for a token with this header; "" for a key without one.
fn candidates(set: &KeySet, algorithm: Algorithm, kid: Option<&str>) -> Result<Vec<String>, JwsError> {
    let header = kid.map_or(json!({}), |kid| json!({"kid": kid}));
    let token = Pair::for_algorithm(algorithm).token(algorithm, header, b"{}");
    let jws = CompactJws::parse(&token).unwrap();
    let found = set.candidates(jws.header())?;
    Ok(found
        .map(|key| key.kid().map_or_else(String::new, |kid| kid.to_string()))
        .collect())
}

#[test]
fn document_that_is_not_a_jwks_is_rejected() {
    assert_eq!(parse(b"7"), Err(KeySetError::Json(JsonError::NotAnObject)));
    for text in ["", "<html>"] {
        let error = parse(text.as_bytes()).unwrap_err();
        assert!(matches!(error, KeySetError::Json(JsonError::Syntax { .. })), "{text}");
    }
    for text in [
        "{}",
        r#"{"keys":{}}"#,
        r#"{"keys":null}"#,
        r#"{"Keys":[]}"#,
        r#"{"k1":"-----BEGIN CERTIFICATE-----"}"#,
    ] {
        assert_eq!(parse(text.as_bytes()), Err(KeySetError::NoKeysArray), "{text}");
    }
    for empty in ["[]", r#"{"keys":[]}"#] {
        let nothing = KeySetError::NoUsableKey { skipped: Vec::new() };
        assert_eq!(parse(empty.as_bytes()), Err(nothing), "{empty}");
    }
    let repeated = KeySetError::Json(JsonError::RepeatedMember);
    assert_eq!(parse(br#"{"keys":[],"keys":[]}"#), Err(repeated));
}

#[test]
fn only_the_key_with_a_duplicate_member_is_skipped() {
    let twice = r#"{"kty":"EC","kty":"OKP","x":"]}\\\"{"}"#;
    let nested = r#"{"kty":"OKP","x5c":[{"a":1,"a":2}]}"#;
    let good = ED.jwk(json!({"kid": "a\"}", "other": [{}]}));
    for document in [
        format!(r#"{{"keys":[{twice},{good},{nested}],"n":[[1]]}}"#),
        format!("[{twice} , {good},{nested}]"),
    ] {
        let set = parse(document.as_bytes()).unwrap();
        let skipped = [(0, SkipReason::RepeatedMember), (2, SkipReason::RepeatedMember)];
        assert_eq!((set.len(), reasons(&set)), (1, skipped.to_vec()), "{document}");
    }
    // A duplicate member outside the entries of the `keys` array rejects the whole document.
    for document in [
        format!(r#"{{"keys":[{good}],"keys":[{twice}]}}"#),
        format!(r#"{{"keys":{twice}}}"#),
    ] {
        let repeated = KeySetError::Json(JsonError::RepeatedMember);
        assert_eq!(parse(document.as_bytes()), Err(repeated), "{document}");
    }
}

#[test]
fn jwks_may_be_a_single_key_or_a_plain_array() {
    let key = ED.jwk(json!({"kid": "a"}));
    let expected = set(std::slice::from_ref(&key));
    for document in [
        key.clone(),
        json!([key]),
        json!({"keys": key}),
        json!({"keys": [key, null]}),
    ] {
        assert_eq!(parse(document.to_string().as_bytes()).unwrap(), expected, "{document}");
        let with_bom = format!("\u{feff}{document}\r\n");
        assert_eq!(parse(with_bom.as_bytes()).unwrap(), expected, "{document}");
    }
}

#[test]
fn unknown_jwks_members_are_ignored() {
    let mut whole = json!({"keys": [ED.jwk(json!({}))]});
    whole["issuer"] = json!({"any": ["thing"]});
    assert_eq!(parse(whole.to_string().as_bytes()).unwrap().len(), 1);
}

#[test]
fn every_truncation_of_a_document_is_refused() {
    let whole = document(&[ED.jwk(json!({"kid": "a"})), P256.jwk(json!({"kid": "b"}))]);
    assert_eq!(parse(&whole).unwrap().len(), 2);
    for end in 0..whole.len() {
        assert!(matches!(parse(&whole[..end]), Err(KeySetError::Json(_))), "{end}");
    }
}

#[test]
fn a_document_over_the_limit_is_not_read() {
    // Neither is JSON, but the length is checked first.
    for byte in [b' ', 0xff] {
        let too_long = KeySetError::DocumentTooLong {
            bytes: 10 << 20,
            limit: 512 << 10,
        };
        assert_eq!(parse(&vec![byte; 10 << 20]), Err(too_long));
    }

    let whole = document(&[ED.jwk(json!({}))]);
    let limits = |max_document_bytes| KeySetLimits {
        max_document_bytes,
        ..KeySetLimits::default()
    };
    assert!(KeySet::parse(&whole, &limits(whole.len())).is_ok());
    let shorter = KeySet::parse(&whole, &limits(whole.len() - 1));
    assert!(matches!(shorter, Err(KeySetError::DocumentTooLong { .. })));
}

#[test]
fn more_entries_than_the_limit_are_refused_usable_or_not() {
    let too_many = |keys| Err(KeySetError::TooManyKeys { keys, limit: 128 });
    assert_eq!(parse(&document(&vec![json!({}); 10_000])), too_many(10_000));
    let mut keys = vec![json!({"kty": "oct"}); 127];
    keys.push(ED.jwk(json!({})));
    assert_eq!(set(&keys).skipped().len(), 127);
    keys.push(json!(null));
    assert_eq!(parse(&document(&keys)), too_many(129));
}

#[test]
fn invalid_keys_do_not_invalidate_the_jwks() {
    let set = set(&[
        json!(7),
        RSA.jwk(json!({"kid": "r"})),
        ED.jwk(json!({"kid": "short", "x": "AAAA"})),
        P256.jwk(json!({"kid": "enc", "use": "enc"})),
        P256.jwk(json!({"kid": "p"})),
        json!({"kty": "oct", "kid": 3, "k": "AA"}),
    ]);
    assert_eq!(
        reasons(&set),
        [
            (0, SkipReason::NotAnObject),
            (2, SkipReason::CoordinateLength("x")),
            (3, SkipReason::UseNotSig),
            (5, SkipReason::SymmetricKey),
        ]
    );
    assert_eq!(set.skipped()[1].kid.as_deref(), Some("short"));
    assert_eq!(set.skipped()[3].kid, None);
    assert_eq!(candidates(&set, Algorithm::RS256, Some("r")).unwrap(), ["r"]);
}

#[test]
fn identical_keys_are_merged() {
    let key = ED.jwk(json!({"kid": "a"}));
    let merged = set(&[key.clone(), key.clone(), key]);
    assert_eq!((merged.len(), merged.skipped().len()), (1, 0));
    // If a key is listed twice, the less restricted entry wins.
    let plain = RSA.jwk(json!({"kid": "a"}));
    let described = RSA.jwk(json!({"kid": "a", "alg": "RS256", "use": "sig", "key_ops": ["verify"]}));
    for both in [[plain.clone(), described.clone()], [described.clone(), plain.clone()]] {
        let merged = set(&both);
        assert_eq!(merged, set(std::slice::from_ref(&plain)));
        assert!(merged.skipped().is_empty());
    }
    let without_kid = set(&[ED.jwk(json!({})), ED.jwk(json!({"x5t": "other members do not matter"}))]);
    assert_eq!(without_kid.len(), 1);
    // Different keys without a kid do not conflict.
    let two = set(&[ED.jwk(json!({})), Pair::fresh().jwk(json!({}))]);
    assert_eq!((two.len(), two.skipped().len()), (2, 0));
}

#[test]
fn keys_of_one_kid_are_all_tried() {
    let others: Vec<Pair> = (0..MAX_UNNAMED_CANDIDATES).map(|_| Pair::fresh()).collect();
    let with_kid = |pair: &Pair| pair.jwk(json!({"kid": "a"}));
    let mut keys: Vec<Value> = others.iter().skip(1).map(with_kid).collect();
    keys.extend([with_kid(&ED), P256.jwk(json!({"kid": "b"}))]);
    let four = set(&keys);
    assert_eq!((four.len(), four.skipped().len()), (5, 0));
    for pair in others.iter().skip(1).chain([&*ED]) {
        let token = pair.token(Algorithm::EdDSA, json!({"kid": "a"}), b"{}");
        assert!(verify_jws(&token, &four, AlgorithmSet::ALL).is_ok());
    }
    let stranger = others[0].token(Algorithm::EdDSA, json!({"kid": "a"}), b"{}");
    assert_eq!(refusal(&stranger, &four), JwsError::BadSignature);

    keys.push(with_kid(&others[0]));
    let five = set(&keys);
    let ambiguous = candidates(&five, Algorithm::EdDSA, Some("a"));
    assert_eq!(ambiguous, Err(JwsError::AmbiguousKey));
    assert_eq!(candidates(&five, Algorithm::ES256, Some("b")).unwrap().len(), 1);
}

#[test]
fn key_with_several_kids_is_tried_once() {
    let names = |at: usize| json!({"kid": format!("k{at}")});
    let keys: Vec<Value> = (0..9).map(|at| ED.jwk(names(at))).collect();
    let set = set(&keys);
    assert_eq!(set.len(), 9);
    assert_eq!(candidates(&set, Algorithm::EdDSA, None).unwrap().len(), 1);
    assert_eq!(candidates(&set, Algorithm::EdDSA, Some("k8")).unwrap().len(), 1);
}

#[test]
fn one_kid_for_two_algorithms_is_unambiguous() {
    let set = set(&[
        RSA.jwk(json!({"kid": "a", "alg": "RS256"})),
        RSA.jwk(json!({"kid": "a", "alg": "PS256"})),
        P256.jwk(json!({"kid": "a"})),
        P384.jwk(json!({"kid": "a"})),
        ED.jwk(json!({"kid": "a"})),
    ]);
    assert_eq!((set.len(), set.skipped().len()), (5, 0));
    for algorithm in [
        Algorithm::RS256,
        Algorithm::PS256,
        Algorithm::ES256,
        Algorithm::ES384,
        Algorithm::EdDSA,
    ] {
        assert_eq!(candidates(&set, algorithm, Some("a")).unwrap().len(), 1, "{algorithm}");
        let token = Pair::for_algorithm(algorithm).token(algorithm, json!({"kid": "a"}), b"{}");
        assert!(verify_jws(&token, &set, AlgorithmSet::ALL).is_ok(), "{algorithm}");
    }
    let other = candidates(&set, Algorithm::RS512, Some("a"));
    assert_eq!(other, Err(JwsError::KeyMismatch));
}

#[test]
fn a_skipped_key_does_not_make_its_kid_ambiguous() {
    let set = set(&[
        ED.jwk(json!({"kid": "a"})),
        Pair::fresh().jwk(json!({"kid": "a", "use": "enc"})),
    ]);
    assert_eq!(reasons(&set), [(1, SkipReason::UseNotSig)]);
    assert_eq!(candidates(&set, Algorithm::EdDSA, Some("a")).unwrap().len(), 1);
}

#[test]
fn a_kid_selects_only_its_own_key() {
    let set = set(&[
        ED.jwk(json!({"kid": "a"})),
        Pair::fresh().jwk(json!({})),
        P256.jwk(json!({"kid": "b"})),
    ]);
    let of = |kid| candidates(&set, Algorithm::EdDSA, Some(kid));
    assert_eq!(of("a").unwrap(), ["a"]);
    for unknown in ["c", "A", "a "] {
        assert_eq!(of(unknown), Err(JwsError::UnknownKey), "{unknown:?}");
    }
    // The key is known, but it is for another algorithm, so newer keys would not help.
    assert_eq!(of("b"), Err(JwsError::KeyMismatch));
}

#[test]
fn without_a_kid_at_most_four_keys_are_tried() {
    let mut keys: Vec<Value> = (1..MAX_UNNAMED_CANDIDATES)
        .map(|at| Pair::fresh().jwk(json!({"kid": format!("k{at}")})))
        .collect();
    keys.push(ED.jwk(json!({"kid": "zz"})));
    keys.extend([RSA.jwk(json!({})), P256.jwk(json!({"kid": "p"}))]);
    let four = set(&keys);
    let tried = candidates(&four, Algorithm::EdDSA, None).unwrap();
    assert_eq!(tried.len(), MAX_UNNAMED_CANDIDATES);
    assert_eq!(candidates(&four, Algorithm::ES256, None).unwrap(), ["p"]);
    assert_eq!(candidates(&four, Algorithm::ES384, None), Err(JwsError::UnknownKey));
    let token = ED.token(Algorithm::EdDSA, json!({}), b"{}");
    let verified = verify_jws(&token, &four, AlgorithmSet::ALL).unwrap();
    assert_eq!(verified.key().kid().map(|kid| &**kid), Some("zz"));
    let stranger = Pair::fresh().token(Algorithm::EdDSA, json!({}), b"{}");
    assert_eq!(refusal(&stranger, &four), JwsError::BadSignature);

    keys.push(Pair::fresh().jwk(json!({})));
    let five = set(&keys);
    assert_eq!(candidates(&five, Algorithm::EdDSA, None), Err(JwsError::AmbiguousKey));
    assert_eq!(candidates(&five, Algorithm::EdDSA, Some("zz")).unwrap().len(), 1);
}

#[test]
fn a_key_that_changed_is_no_longer_contained() {
    let identity = |jwk: &Value| {
        let set = set(std::slice::from_ref(jwk));
        let identity = set.iter().next().unwrap().identity(Algorithm::PS256).unwrap();
        assert!(set.contains(&identity));
        identity
    };
    let plain = RSA.jwk(json!({"kid": "a"}));
    let signed_by = identity(&plain);
    let kept = [plain.clone(), RSA.jwk(json!({"kid": "a", "alg": "PS256"}))];
    let changed = [
        RSA.jwk(json!({"kid": "b"})),
        RSA.jwk(json!({})),
        RSA.jwk(json!({"kid": "a", "alg": "RS256"})),
        RSA.jwk(json!({"kid": "a", "use": "sig"})),
        RSA.jwk(json!({"kid": "a", "key_ops": ["verify"]})),
        RSA.jwk(json!({"kid": "a", "e": "Aw"})),
        ED.jwk(json!({"kid": "a"})),
    ];
    for jwk in kept {
        assert!(set(std::slice::from_ref(&jwk)).contains(&signed_by), "{jwk}");
    }
    for jwk in changed {
        assert!(!set(std::slice::from_ref(&jwk)).contains(&signed_by), "{jwk}");
    }
    let without_kid = identity(&RSA.jwk(json!({})));
    assert!(set(&[ED.jwk(json!({"kid": "x"})), RSA.jwk(json!({}))]).contains(&without_kid));
    assert!(!set(&[plain]).contains(&without_kid));
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    /// The order of the document decides nothing.
    #[test]
    fn sets_do_not_depend_on_order(order in Just((0..8_usize).collect::<Vec<_>>()).prop_shuffle()) {
        let keys = [
            RSA.jwk(json!({"kid": "a", "alg": "RS256"})), RSA.jwk(json!({"kid": "a"})), ED.jwk(json!({"kid": "a"})),
            P256.jwk(json!({})), P384.jwk(json!({"kid": "b", "use": "sig"})), P384.jwk(json!({"kid": "b"})),
            json!({"kty": "oct"}), P256.jwk(json!({})),
        ];
        let shuffled: Vec<Value> = order.iter().map(|at| keys[*at].clone()).collect();
        let straight = set(&keys);
        let shuffled = set(&shuffled);
        prop_assert_eq!(&straight, &shuffled);
        prop_assert!(straight.iter().eq(shuffled.iter()));
        prop_assert_eq!(straight.len(), 4);
        prop_assert_eq!(straight.skipped().len(), shuffled.skipped().len());
    }

    #[test]
    fn arbitrary_documents_never_panic(bytes in proptest::collection::vec(any::<u8>(), 0..300)) {
        prop_assert!(parse(&bytes).is_err());
    }

    /// A set that is damaged in one place is rejected, or read without the damaged key, or has another content. Reading
    /// it never panics, and never finds a key under a kid that the document does not have.
    #[test]
    fn damaged_documents_never_panic(at in any::<prop::sample::Index>(), byte in any::<u8>()) {
        let mut document = document(&[ED.jwk(json!({"kid": "a"})), RSA.jwk(json!({"kid": "b", "alg": "RS256"}))]);
        let at = at.index(document.len());
        document[at] = byte;
        if let Ok(set) = parse(&document) {
            let text = String::from_utf8(document).unwrap();
            for kid in set.iter().filter_map(|key| key.kid()) {
                prop_assert!(text.contains(&format!("{:?}", &**kid)) || text.contains('\\'), "{}", text);
            }
        }
    }
}
