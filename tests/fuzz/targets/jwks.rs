//! A JWKS yields the public signing keys that it lists, whatever their order and the document's encoding.
#![cfg_attr(fuzzing, no_main)]

use authmesh_fuzz::to_utf16;
use authmesh_jose::{KeySet, KeySetLimits, base64url, json};
use jsonwebtoken::jwk::Jwk;
use serde_json::{Value, json};

authmesh_fuzz::target!(check, seeds);

fn seeds() -> Vec<Vec<u8>> {
    let mut seeds = vec![
        include_str!("../../../crates/authmesh-oidc/tests/recorded/google/jwks.json").to_owned(),
        include_str!("../../../crates/authmesh-oidc/tests/recorded/keycloak/jwks.json").to_owned(),
    ];
    for private_key in [
        include_str!("../../../crates/authmesh-oidc/tests/keys/ed25519.jwk.json"),
        include_str!("../../../crates/authmesh-oidc/tests/keys/p256.jwk.json"),
        include_str!("../../../crates/authmesh-oidc/tests/keys/p384.jwk.json"),
    ] {
        let mut key: Value = serde_json::from_str(private_key).unwrap();
        key["d"] = "".into();
        key["key_ops"] = json!(["verify"]);
        seeds.extend([
            private_key.to_owned(),
            json!([key]).to_string(),
            json!({"keys": [key, key]}).to_string(),
        ]);
    }
    seeds.into_iter().map(String::into_bytes).collect()
}

fn parse(document: impl AsRef<[u8]>) -> Option<KeySet> {
    KeySet::parse(document.as_ref(), &KeySetLimits::default()).ok()
}

fn check(input: &[u8]) {
    let Some(set) = parse(input) else { return };
    for key in set.iter() {
        let jwk = key.to_jwk();
        serde_json::from_str::<Jwk>(&jwk).expect("jsonwebtoken reads the key");
        assert_eq!(parse(&jwk).unwrap().iter().next().unwrap().to_jwk(), jwk);
        assert!(key.kid().is_none_or(|kid| set.by_kid(kid).contains(key)));
    }
    let document = json::to_utf8(input);
    assert_eq!(parse(to_utf16(str::from_utf8(&document).unwrap())).as_ref(), Some(&set));

    let document: Value = serde_json::from_slice(&document).unwrap();
    let entries = document.get("keys").unwrap_or(&document);
    let mut entries = entries.as_array().cloned().unwrap_or_else(|| vec![entries.clone()]);
    for skipped in set.skipped().iter().rev() {
        entries.remove(skipped.index);
    }
    entries.iter().for_each(|entry| check_usable_entry(entry, &set));
    entries.reverse();
    assert_eq!(
        parse(json!(entries).to_string()),
        Some(set),
        "the order or a skipped key matters"
    );
}

fn check_usable_entry(entry: &Value, set: &KeySet) {
    let member = |name: &str| entry[name].as_str().unwrap_or_default();
    assert_eq!(member("d").trim(), "", "a private key");
    assert!(matches!(&*member("use").to_lowercase(), "" | "sig"));
    let is_in_set = set.iter().any(|key| {
        let jwk: Value = serde_json::from_str(&key.to_jwk()).unwrap();
        let has_same_number = |name: &&str| match (number(&jwk[name]), number(&entry[name])) {
            (Some(parsed), Some(listed)) => parsed == listed,
            _ => true,
        };
        key.kid().map_or("", |kid| kid) == member("kid") && ["n", "e", "x", "y"].iter().all(has_same_number)
    });
    assert!(is_in_set, "a key is neither skipped nor in the set");
}

/// The bytes of a member without leading zeros, if it is canonical base64url.
fn number(member: &Value) -> Option<Vec<u8>> {
    let bytes = base64url::decode(member.as_str()?.as_bytes())?;
    Some(bytes.into_iter().skip_while(|byte| *byte == 0).collect())
}
