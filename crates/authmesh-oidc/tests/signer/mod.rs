//! Signs tokens and responses for fake providers, with the keys of `tests/keys`.

use authmesh_core::jose::Algorithm;
use authmesh_core::jose::pair::KeyPair;
use rustls_pki_types::PrivateKeyDer;
use rustls_pki_types::pem::PemObject;
use serde_json::Value;

/// The public keys.
pub(crate) const PUBLIC: &str = include_str!("../keys/public.json");

/// Signs `claims` as a compact JWS, with the header's `alg`.
pub(crate) fn sign(header: &Value, claims: &Value) -> String {
    let (algorithm, pem) = match header["alg"].as_str().unwrap() {
        "RS256" => (Algorithm::RS256, &include_bytes!("../keys/rsa.pem")[..]),
        "ES256" => (Algorithm::ES256, &include_bytes!("../keys/p256.pem")[..]),
        other => panic!("{other}"),
    };
    let der = PrivateKeyDer::from_pem_slice(pem).unwrap();
    let pair = KeyPair::from_pkcs8(algorithm, der.secret_der()).unwrap();
    pair.jws(header, claims.to_string().as_bytes()).unwrap()
}

/// `base` with changed members. `null` removes one.
pub(crate) fn changed(mut base: Value, changes: &Value) -> Value {
    for (name, value) in changes.as_object().unwrap() {
        match value {
            Value::Null => drop(base.as_object_mut().unwrap().remove(name)),
            value => base[name] = value.clone(),
        }
    }
    base
}
