//! A client whose tokens are bound to its own key.

use authmesh_core::jose::Algorithm;
use authmesh_testkit::TestIssuer;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

/// Makes DPoP proofs (RFC 9449 section 4.2), valid and invalid ones, with the key of a test issuer that no node trusts.
pub(crate) struct Holder(TestIssuer);

impl Holder {
    pub(crate) fn new() -> Self {
        Self::of(Algorithm::ES256)
    }

    pub(crate) fn ed25519() -> Self {
        Self::of(Algorithm::EdDSA)
    }

    fn of(algorithm: Algorithm) -> Self {
        Self(TestIssuer::builder().algorithm(algorithm).build())
    }

    /// The public key as a JWK without `kid`, `alg` and `use`.
    pub(crate) fn jwk(&self) -> Value {
        let set: Value = serde_json::from_slice(&self.0.document()).unwrap();
        let mut jwk = set["keys"][0].clone();
        for name in ["kid", "alg", "use"] {
            jwk.as_object_mut().unwrap().remove(name);
        }
        jwk
    }

    /// The confirmation claim of a token that is bound to the key (RFC 9449 section 6.1).
    pub(crate) fn cnf(&self) -> Value {
        // RFC 7638 wants sorted members, and serde_json keeps them sorted.
        let jkt = URL_SAFE_NO_PAD.encode(Sha256::digest(self.jwk().to_string()));
        json!({ "jkt": jkt })
    }

    /// A proof for `request`, with `header` and `claims` merged into it; `null` removes a member.
    pub(crate) fn proof_with(&self, request: &Request<'_>, header: Value, claims: Value) -> String {
        let mut full = json!({"typ": "dpop+jwt", "kid": null, "jwk": self.jwk()});
        let mut payload = json!({
            "jti": request.jti,
            "htm": request.method,
            "htu": request.uri,
            "iat": request.at,
            "ath": URL_SAFE_NO_PAD.encode(Sha256::digest(request.token)),
        });
        for (onto, more) in [(&mut full, header), (&mut payload, claims)] {
            for (name, value) in more.as_object().unwrap() {
                onto[name] = value.clone();
            }
        }
        payload.as_object_mut().unwrap().retain(|_, value| !value.is_null());
        self.0.sign(full, payload)
    }

    /// A valid proof.
    pub(crate) fn proof(&self, request: &Request<'_>) -> String {
        self.proof_with(request, json!({}), json!({}))
    }
}

/// What a proof is for.
#[derive(Clone, Copy)]
pub(crate) struct Request<'a> {
    pub(crate) token: &'a str,
    pub(crate) method: &'a str,
    pub(crate) uri: &'a str,
    pub(crate) at: u64,
    pub(crate) jti: &'a str,
}
