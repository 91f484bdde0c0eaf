//! A token has only one spelling, jsonwebtoken reads the same header, and only the signed bytes verify. An HMAC
//! verifies only with a secret, and only where the parser was told to read it.
//!
//! The input is read as a token. Its records are also used as a header and a payload, which get a valid signature.
#![cfg_attr(fuzzing, no_main)]

use std::sync::LazyLock;

use authmesh_fuzz::records;
use authmesh_fuzz::seeds::literals;
use authmesh_jose::base64url::encode;
use authmesh_jose::pair::KeyPair;
use authmesh_jose::{
    Algorithm, AlgorithmSet, CompactJws, KeySet, KeySetLimits, VerificationKey, embedded_key, verify_jws,
};
use jsonwebtoken::EncodingKey;
use serde_json::{Value, json};

authmesh_fuzz::target!(check, seeds);

const KID: &str = "k";
const SECRET: &[u8] = b"0123456789abcdef0123456789abcdef";
static PAIR: LazyLock<KeyPair> = LazyLock::new(|| KeyPair::generate(Algorithm::EdDSA).unwrap());
static KEYS: LazyLock<KeySet> = LazyLock::new(|| parse_key(&PAIR.jwk(KID)));

fn parse_key(jwk: &Value) -> KeySet {
    KeySet::parse(json!([jwk]).to_string().as_bytes(), &KeySetLimits::default()).unwrap()
}

fn seeds() -> Vec<Vec<u8>> {
    let mut seeds = literals(include_str!("../../../crates/authmesh-jose/src/header.rs"));
    seeds.extend(literals(include_str!("../../../crates/authmesh-jose/src/jws.rs")));
    for header in [
        json!({"alg": "EdDSA", "kid": KID}),
        json!({"alg": "HS256", "kid": KID}),
        json!({"alg": "HS512"}),
        json!({"alg": "EdDSA", "jwk": PAIR.jwk(KID)}),
    ] {
        seeds.push(header.to_string().into());
        seeds.push(PAIR.jws(&header, b"{}").unwrap().into());
    }
    seeds
}

fn check(input: &[u8]) {
    parse(input);
    let records = records(input);
    let payload = records.get(1).copied().unwrap_or_default();
    let signing_input = format!("{}.{}", encode(records[0]), encode(payload));
    check_hmac(&signing_input);
    let Some(header) = parse(format!("{signing_input}.").as_bytes()) else {
        return;
    };
    let signature = encode(&PAIR.sign(signing_input.as_bytes()).unwrap());
    let verify = |signing_input: &str| verify_jws(&format!("{signing_input}.{signature}"), &KEYS, AlgorithmSet::ALL);
    let has_our_algorithm = matches!(header["alg"].as_str(), Some("EdDSA" | "Ed25519"));
    let has_our_kid = matches!(header["kid"].as_str(), None | Some("" | KID));
    let verified = verify(&signing_input).ok();
    assert_eq!(
        verified.as_ref().map(|jws| jws.payload()),
        (has_our_algorithm && has_our_kid).then_some(payload)
    );
    assert!(verify(&format!("{signing_input}AAAA")).is_err());

    // Mutations rarely leave base64url nearly intact, so put one stray byte at the end of each part.
    let stray_byte = input.iter().fold(0, |sum, byte| byte.wrapping_add(sum));
    let token = format!("{signing_input}.{signature}");
    for end in token.match_indices('.').map(|(at, _)| at).chain([token.len()]) {
        let (before, after) = token.as_bytes().split_at(end);
        parse(&[before, &[stray_byte], after].concat());
    }
}

fn check_hmac(signing_input: &str) {
    let unsigned = format!("{signing_input}.");
    let algorithm = CompactJws::parse_with_hmac(&unsigned).map(|jws| jws.header().algorithm());
    let is_hmac = algorithm.is_ok_and(|algorithm| AlgorithmSet::HMAC.contains(algorithm));
    assert_eq!(CompactJws::parse(&unsigned).is_ok(), algorithm.is_ok() && !is_hmac);
    let Ok(algorithm) = algorithm else { return };
    let any_algorithm = AlgorithmSet::ALL.iter().chain(Algorithm::HMAC).collect();
    let verifies = |key: &VerificationKey, secret: &[u8], hmac: Algorithm| {
        let secret = EncodingKey::from_secret(secret).unwrap();
        let signature = jsonwebtoken::crypto::sign(signing_input.as_bytes(), &secret, hmac.name().parse().unwrap());
        let token = format!("{unsigned}{}", signature.unwrap());
        key.verify(&CompactJws::parse_with_hmac(&token).unwrap(), any_algorithm)
            .is_ok()
    };
    let key = VerificationKey::from_secret(SECRET, [0; 32]).unwrap();
    let public_bytes = authmesh_jose::base64url::decode(PAIR.jwk(KID)["x"].as_str().unwrap().as_bytes()).unwrap();
    for hmac in Algorithm::HMAC {
        assert_eq!(verifies(&key, SECRET, hmac), hmac == algorithm);
        assert!(!verifies(&key, &SECRET[1..], hmac));
        assert!(!verifies(KEYS.iter().next().unwrap(), &public_bytes, hmac));
    }
}

/// Returns the header, if the token is well-formed.
fn parse(token: &[u8]) -> Option<Value> {
    let jws = CompactJws::parse(token).ok()?;
    let header_bytes = authmesh_jose::base64url::decode(token.split(|byte| *byte == b'.').next().unwrap()).unwrap();
    let parts = [&header_bytes, jws.payload(), jws.signature()].map(encode);
    assert_eq!(parts.join(".").as_bytes(), token, "a second spelling");
    assert_eq!(parts[..2].join(".").as_bytes(), jws.signing_input());

    // jsonwebtoken also checks the types of members that authmesh ignores, so it rejects more headers.
    if let Ok(expected) = jsonwebtoken::decode_header(token) {
        assert_eq!(json!(jws.header().algorithm()), json!(expected.alg));
        assert_eq!(
            jws.header().kid().map_or("", |kid| kid),
            expected.kid.unwrap_or_default()
        );
        assert_eq!(jws.header().typ(), expected.typ.as_deref());
        assert_eq!(jws.header().cty(), expected.cty.as_deref());
    }
    let header: Value = serde_json::from_slice(&header_bytes).unwrap();
    assert!(header.get("crit").is_none());
    assert_ne!(header["b64"], false);
    if let Ok(key) = embedded_key(token) {
        assert_eq!(
            key.thumbprint(),
            parse_key(&header["jwk"]).iter().next().unwrap().thumbprint()
        );
    }
    Some(header)
}
