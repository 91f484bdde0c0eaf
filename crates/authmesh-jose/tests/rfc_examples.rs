//! The examples of RFC 7520, RFC 8037 and RFC 7797, through the public API alone. They are not part of the project: the
//! test reads them from the folder in [`FOLDER_VARIABLE`].
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]
use std::path::{Path, PathBuf};

use authmesh_jose::{AlgorithmSet, CompactJws, JwsError, KeySet, KeySetError, KeySetLimits, SkipReason, verify_jws};
use serde_json::{Value, json};

/// Holds the absolute path of a folder with the JSON files of the JOSE cookbook, named like `jws_4_1.NAME.json`.
/// They come from `ietf-jose/cookbook`, and each name consists of the folder and the file name there.
const FOLDER_VARIABLE: &str = "JOSE_COOKBOOK_DIR";

/// Examples that are refused, and why. All others are accepted.
const REFUSED: [(&str, &str); 9] = [
    // ES512, which the crypto library lacks.
    ("jws_4_3", "unsupported, key UnsupportedCurve"),
    // HMAC: anyone who can check such a token can make one. The payload of 4.5 is also detached.
    ("jws_4_4", "unsupported, key SymmetricKey"),
    ("jws_4_5", "unsupported, key SymmetricKey"),
    ("jws_4_6", "unsupported, key SymmetricKey"),
    // No protected header, so nothing says what the signature means.
    ("jws_4_7", "malformed, key SymmetricKey"),
    ("jws_4_8#1", "malformed"),
    // HMAC beside a usable key, which is not tried.
    ("jws_4_8#2", "unsupported"),
    // `crit`, and `b64` that is `false`.
    ("rfc7797_hmac-sha2_b64_false", "unsupported, key SymmetricKey"),
    // The payload is not encoded and has a dot: there are four parts.
    ("rfc7797_4", "malformed, key SymmetricKey"),
];

fn read(path: &Path) -> Value {
    let bytes = std::fs::read(path).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
    serde_json::from_slice(&bytes).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

/// The public half of a JWK. The examples publish private keys beside their signatures.
fn public(jwk: &Value) -> Value {
    let mut jwk = jwk.clone();
    for name in ["d", "p", "q", "dp", "dq", "qi"] {
        jwk.as_object_mut().unwrap().remove(name);
    }
    jwk
}

/// "accepted", if the payload is right, or what is wrong with the token and with its only key.
fn outcome(token: &str, keys: &[Value], payload: &str) -> String {
    let refusal = |error: JwsError| match error {
        JwsError::Malformed(_) => "malformed".to_owned(),
        JwsError::Unsupported(_) => "unsupported".to_owned(),
        other => format!("{other:?}"),
    };
    match KeySet::parse(json!({ "keys": keys }).to_string().as_bytes(), &KeySetLimits::default()) {
        Ok(keys) => match verify_jws(token, &keys, AlgorithmSet::ALL) {
            Ok(verified) => {
                assert_eq!(verified.payload(), payload.as_bytes());
                "accepted".to_owned()
            }
            Err(error) => refusal(error),
        },
        Err(KeySetError::NoUsableKey { skipped }) => {
            let token = CompactJws::parse(token).map_or_else(refusal, |_| "good".to_owned());
            format!("{token}, key {:?}", skipped[0].reason)
        }
        Err(error) => panic!("{error}"),
    }
}

/// The signatures of an example as compact tokens: the JSON serializations sign the same bytes.
fn tokens(output: &Value) -> Vec<String> {
    let text = |object: &Value, name: &str| object[name].as_str().unwrap_or_default().to_owned();
    let signatures = output["json"]["signatures"].as_array().unwrap().iter();
    signatures
        .map(|signature| {
            let protected = text(signature, "protected");
            let signature = text(signature, "signature");
            format!("{protected}.{}.{signature}", text(&output["json"], "payload"))
        })
        .collect()
}

#[test]
#[ignore = "needs JOSE_COOKBOOK_DIR"]
fn rfc_examples_are_accepted_or_refused_for_a_reason() {
    let Some(folder) = std::env::var_os(FOLDER_VARIABLE).map(PathBuf::from) else {
        panic!("{FOLDER_VARIABLE} is not set");
    };
    let entries = std::fs::read_dir(&folder).unwrap_or_else(|error| panic!("{}: {error}", folder.display()));
    let mut paths: Vec<PathBuf> = entries.map(|entry| entry.unwrap().path()).collect();
    paths.sort();
    let mut refused = Vec::new();
    let mut accepted = 0;
    for path in paths {
        let file = read(&path);
        let stem = path.file_stem().unwrap().to_str().unwrap();
        let Some(input) = file.get("input") else { continue };
        let private = match &input["key"] {
            Value::Array(keys) => keys.clone(),
            key => vec![key.clone()],
        };
        let keys: Vec<Value> = private.iter().map(public).collect();
        let tokens = tokens(&file["output"]);
        for (at, token) in tokens.iter().enumerate() {
            let mut name = stem.split('.').next().unwrap().to_owned();
            if tokens.len() > 1 {
                name = format!("{name}#{at}");
            }
            match outcome(token, &keys, input["payload"].as_str().unwrap()).as_str() {
                "accepted" => accepted += 1,
                reason => refused.push((name, reason.to_owned())),
            }
            // A set that shows private keys is never used.
            assert!(!outcome(token, &private, "").contains("accepted"), "{stem}");
        }
    }
    refused.sort();
    let mut expected = REFUSED.map(|(name, reason)| (name.to_owned(), reason.to_owned()));
    expected.sort();
    assert_eq!((refused.as_slice(), accepted), (expected.as_slice(), 4));

    let key = |name: &str| read(&folder.join(name));
    for (name, reason) in [
        ("jwk_3_1.ec_public_key.json", Some(SkipReason::UnsupportedCurve)),
        ("jwk_3_2.ec_private_key.json", Some(SkipReason::PrivateKeyMaterial)),
        ("jwk_3_3.rsa_public_key.json", None),
        ("jwk_3_4.rsa_private_key.json", Some(SkipReason::PrivateKeyMaterial)),
    ] {
        match KeySet::parse(key(name).to_string().as_bytes(), &KeySetLimits::default()) {
            Ok(set) => assert_eq!((set.len(), reason), (1, None), "{name}"),
            Err(KeySetError::NoUsableKey { skipped }) => assert_eq!(Some(skipped[0].reason), reason, "{name}"),
            Err(error) => panic!("{name}: {error}"),
        }
    }
}
