//! The mock provider's signing keys, and the tokens that they sign.

use authmesh_core::jose::Algorithm;
use authmesh_core::jose::pair::KeyPair;
use serde_json::{Value, json};

use super::AUDIENCE;

/// Uses Ed25519, because its keys are quick to create.
pub(super) struct Keys {
    /// The last key signs.
    pairs: Vec<MockKey>,
    /// Further keys in the JWKS, which sign nothing.
    extra_jwks: Vec<Value>,
}

struct MockKey {
    kid: String,
    pair: KeyPair,
    /// Whether the key is in the JWKS.
    published: bool,
}

impl Keys {
    pub(super) fn new() -> Self {
        let mut keys = Self {
            pairs: Vec::new(),
            extra_jwks: Vec::new(),
        };
        keys.rotate(true);
        keys
    }

    pub(super) fn rotate(&mut self, keep_old: bool) {
        if !keep_old {
            self.pairs.iter_mut().for_each(|key| key.published = false);
        }
        self.pairs.push(MockKey {
            kid: format!("key-{}", self.pairs.len() + 1),
            pair: KeyPair::generate(Algorithm::EdDSA).expect("a key"),
            published: true,
        });
    }

    /// Removes all keys except the newest from the JWKS.
    pub(super) fn retire(&mut self) {
        let old = self.pairs.len() - 1;
        self.pairs[..old].iter_mut().for_each(|key| key.published = false);
    }

    pub(super) fn publish_also(&mut self, jwks: &[Value]) {
        self.extra_jwks = jwks.to_vec();
    }

    /// The JWKS.
    pub(super) fn document(&self) -> String {
        let published = self.pairs.iter().filter(|key| key.published);
        let published = published.map(|key| key.pair.jwk(&key.kid));
        let keys: Vec<Value> = self.extra_jwks.iter().cloned().chain(published).collect();
        json!({ "keys": keys }).to_string()
    }

    pub(super) fn kid(&self) -> String {
        self.newest().kid.clone()
    }

    pub(super) fn token(&self, issuer: &str, extra_claims: Value) -> String {
        self.newest().sign(&self.newest().kid, issuer, extra_claims)
    }

    pub(super) fn token_of_kid(&self, issuer: &str, kid: &str, extra_claims: Value) -> String {
        let key = self
            .pairs
            .iter()
            .find(|key| key.kid == kid)
            .expect("there is a key with this ID");
        key.sign(kid, issuer, extra_claims)
    }

    /// Signs with the newest key, but names `kid` in the header.
    pub(super) fn token_with_kid_header(&self, issuer: &str, kid: &str) -> String {
        self.newest().sign(kid, issuer, json!({}))
    }

    fn newest(&self) -> &MockKey {
        self.pairs.last().expect("there is always a key")
    }
}

impl MockKey {
    fn sign(&self, kid: &str, issuer: &str, extra_claims: Value) -> String {
        let now = crate::now();
        let mut claims = json!({"iss": issuer, "aud": AUDIENCE, "sub": "alice", "iat": now, "exp": now + 600});
        for (name, value) in extra_claims.as_object().expect("claims are an object") {
            claims[name] = value.clone();
        }
        let token = self.pair.access_token(kid, claims.to_string().as_bytes());
        token.expect("a signature")
    }
}
