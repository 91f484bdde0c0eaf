//! Tokens that are rejected even with a valid signature. Each test shows that its rule is the only reason.

use proptest::prelude::*;
use serde_json::json;

use super::jwk::assert_skipped;
use super::keys::{ED, P256, P256_ORDER, P384, Pair, RSA, refusal, set, with_signature};
use crate::{Algorithm, AlgorithmSet, CompactJws, JwsError, SkipReason, base64url, verify_jws};

const CLAIMS: &[u8] = br#"{"sub":"alice"}"#;

/// A token with exactly this header text, and a good signature.
fn signed(pair: &Pair, algorithm: Algorithm, header: &str, payload: &str) -> String {
    let input = format!("{}.{payload}", base64url::encode(header.as_bytes()));
    format!("{input}.{}", base64url::encode(&pair.sign(algorithm, input.as_bytes())))
}

/// RFC 8725 section 3.1: the key's own `alg` decides. One RSA key can check six algorithms, so a token for PS384 under
/// a key for PS256 has a good signature, and is rejected.
#[test]
fn key_with_alg_rejects_other_algorithms() {
    let rsa = Algorithm::ALL.into_iter().filter(|alg| alg.signature_bytes().is_none());
    for algorithm in rsa.clone() {
        let with_kid = RSA.token(algorithm, json!({"kid": "a"}), CLAIMS);
        let without_kid = RSA.token(algorithm, json!({}), CLAIMS);
        for key_alg in rsa.clone() {
            let keys = set(&[RSA.jwk(json!({"kid": "a", "alg": key_alg}))]);
            let expected = |refusal| (key_alg == algorithm).then_some(algorithm).ok_or(refusal);
            let verified =
                |token: &str| verify_jws(token, &keys, AlgorithmSet::ALL).map(|jws| jws.header().algorithm());
            assert_eq!(verified(&with_kid), expected(JwsError::KeyMismatch));
            assert_eq!(verified(&without_kid), expected(JwsError::UnknownKey));
            // The key itself rejects too, however it was picked.
            let jws = CompactJws::parse(&without_kid).unwrap();
            let key = keys.iter().next().unwrap();
            assert_eq!(key.verify(&jws, AlgorithmSet::ALL), expected(JwsError::KeyMismatch));
        }
        assert!(verify_jws(&with_kid, &set(&[RSA.jwk(json!({"kid": "a"}))]), AlgorithmSet::ALL).is_ok());
    }
}

/// RFC 7517 sections 4.2 and 4.3: a key for encryption must not verify a signature, even a correct one.
#[test]
fn key_for_another_use_verifies_nothing() {
    for (pair, algorithm) in [(&RSA, Algorithm::PS256), (&P256, Algorithm::ES256)] {
        assert_skipped(pair, json!({"use": "enc"}), SkipReason::UseNotSig);
        let encrypts = json!({"key_ops": ["encrypt", "wrapKey"]});
        assert_skipped(pair, encrypts, SkipReason::KeyOpsWithoutVerify);
        let token = pair.token(algorithm, json!({}), CLAIMS);
        assert!(verify_jws(&token, &set(&[pair.jwk(json!({}))]), AlgorithmSet::ALL).is_ok());
    }
}

/// HMAC is rejected by the header alone: anyone who can check such a token can make one, and an attacker could use a
/// public key as the secret. The backend has no P-521 (ES512); ES521 does not exist.
#[test]
fn unsupported_algorithms_and_curves_are_rejected_in_tokens_and_keys() {
    let keys = set(&[RSA.jwk(json!({})), P256.jwk(json!({}))]);
    for alg in ["none", "HS256", "HS384", "HS512", "ES512", "ES521", "ES256K"] {
        let token = signed(&P256, Algorithm::ES256, &json!({"alg": alg}).to_string(), "e30");
        assert!(matches!(refusal(&token, &keys), JwsError::Unsupported(_)), "{alg}");
        assert_skipped(&P256, json!({"alg": alg}), SkipReason::UnsupportedAlgorithm);
    }
    for crv in ["P-521", "secp256k1"] {
        assert_skipped(&P256, json!({"crv": crv}), SkipReason::UnsupportedCurve);
    }
    // The key's curve is supported, but does not match the header's `alg`.
    let crossed = signed(&P384, Algorithm::ES384, r#"{"alg":"ES256","kid":"a"}"#, "e30");
    let keys = set(&[P384.jwk(json!({"kid": "a"}))]);
    assert_eq!(refusal(&crossed, &keys), JwsError::KeyMismatch);
}

/// Without a protected header nothing says what a signature means, and a detached payload (RFC 7515 appendix F) is not
/// there to be checked. A payload that is not encoded (RFC 7797) may have a dot, so that there are four parts.
#[test]
fn only_the_compact_form_with_its_payload_is_a_token() {
    let keys = set(&[ED.jwk(json!({}))]);
    let good = ED.token(Algorithm::EdDSA, json!({}), CLAIMS);
    let parts: Vec<&str> = good.split('.').collect();
    let [header, payload, signature] = parts[..] else {
        panic!("{good}")
    };
    assert!(verify_jws(&good, &keys, AlgorithmSet::ALL).is_ok());
    let detached = format!("{header}..{signature}");
    assert_eq!(refusal(&detached, &keys), JwsError::BadSignature);
    let json = json!({"protected": header, "payload": payload, "signature": signature}).to_string();
    for token in [
        String::new(),
        format!(".{payload}.{signature}"),
        format!("{payload}.{signature}"),
        format!("{header}.{payload}"),
        format!("{good}."),
        format!("{header}.$.02.{signature}"),
        json,
    ] {
        assert!(matches!(refusal(&token, &keys), JwsError::Malformed(_)), "{token}");
    }
    // White space inside of the header is part of what is signed.
    let spaced = signed(&ED, Algorithm::EdDSA, "{\r\n \"alg\" : \"EdDSA\"\t}", payload);
    assert!(verify_jws(&spaced, &keys, AlgorithmSet::ALL).is_ok());
}

/// RFC 8017 section 8 and FIPS 186-5 section 6.4.2: values that no signer produces. Some of them match any message if a
/// verifier omits the range check.
#[test]
fn out_of_range_signature_values_are_rejected() {
    let with_last_byte = |last: u8, bytes: &[u8]| [&bytes[..bytes.len() - 1], &[last]].concat();
    let keys = set(&[P256.jwk(json!({}))]);
    let token = P256.token(Algorithm::ES256, json!({}), CLAIMS);
    let edges = [
        vec![0; 32],
        with_last_byte(1, &[0; 32]),
        with_last_byte(0x50, &P256_ORDER),
        P256_ORDER.to_vec(),
        vec![0xff; 32],
    ];
    for (r, s) in edges.iter().flat_map(|r| edges.iter().map(move |s| (r, s))) {
        let forged = with_signature(&token, &[r.as_slice(), s].concat());
        assert_eq!(refusal(&forged, &keys), JwsError::BadSignature, "{r:x?} {s:x?}");
    }

    let jwk = RSA.jwk(json!({}));
    let n = base64url::decode(jwk["n"].as_str().unwrap().as_bytes()).unwrap();
    let keys = set(&[jwk]);
    let below = n[n.len() - 1] - 1;
    for algorithm in [Algorithm::RS256, Algorithm::PS256] {
        let token = RSA.token(algorithm, json!({}), CLAIMS);
        for forged in [
            vec![0; 256],
            with_last_byte(1, &[0; 256]),
            with_last_byte(below, &n),
            n.clone(),
            vec![0xff; 256],
        ] {
            assert_eq!(refusal(&with_signature(&token, &forged), &keys), JwsError::BadSignature);
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(200))]

    /// RFC 7515 section 4.1.11: `crit` says "reject it unless you understand this", and no extension is understood
    /// here, `b64` of RFC 7797 least of all: it changes what is signed.
    #[test]
    fn a_critical_extension_is_refused(names in prop::collection::vec("[a-z0-9]{0,6}|b64|exp|alg", 0..4), b64 in any::<Option<bool>>()) {
        let keys = set(&[ED.jwk(json!({}))]);
        let mut header = json!({"alg": "EdDSA", "crit": names});
        if let Some(b64) = b64 {
            header["b64"] = b64.into();
        }
        let token = signed(&ED, Algorithm::EdDSA, &header.to_string(), "e30");
        prop_assert!(matches!(refusal(&token, &keys), JwsError::Unsupported(_)));
        header.as_object_mut().unwrap().remove("crit");
        let token = signed(&ED, Algorithm::EdDSA, &header.to_string(), "e30");
        prop_assert_eq!(verify_jws(&token, &keys, AlgorithmSet::ALL).is_ok(), b64 != Some(false));
    }

    /// RFC 7515 section 2: no padding, no white space, no character that base64url lacks; in no part, even if it was
    /// signed so.
    #[test]
    fn non_base64url_character_is_rejected(
        part in 0..3_usize, at in any::<prop::sample::Index>(), c in "[^A-Za-z0-9_.-]"
    ) {
        let keys = set(&[ED.jwk(json!({}))]);
        let insert = |text: &str| {
            let at = at.index(text.len() + 1);
            format!("{}{c}{}", &text[..at], &text[at..])
        };
        let mut parts = [base64url::encode(br#"{"alg":"EdDSA"}"#), base64url::encode(CLAIMS), String::new()];
        if part < 2 {
            parts[part] = insert(&parts[part]);
        }
        let input = format!("{}.{}", parts[0], parts[1]);
        parts[2] = base64url::encode(&ED.sign(Algorithm::EdDSA, input.as_bytes()));
        if part == 2 {
            parts[2] = insert(&parts[2]);
        }
        prop_assert!(matches!(refusal(&parts.join("."), &keys), JwsError::Malformed(_)));
    }
}
