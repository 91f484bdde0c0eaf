//! Signs tokens for benchmarks, with the length of typical access tokens.

use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use authmesh_core::jose::Algorithm;
use authmesh_core::jose::pair::KeyPair;
use authmesh_core::memory::FixedKeys;
use authmesh_core::{AuthMesh, Builder, Policy, Rules};
use serde_json::{Value, json};

/// A key set without keys, for nodes that verify no tokens.
pub const NO_KEYS: &str = r#"{"keys":[]}"#;
/// The issuer of every token.
pub const ISSUER: &str = "https://login.example.com";
/// The audience of every token.
pub const AUDIENCE: &str = "orders-api";
/// Length of all tokens, plus or minus one, because base64url cannot produce every length.
pub const TOKEN_BYTES: usize = 870;

/// An issuer with a common RSA key, and an Ed25519 key for large numbers of tokens, because 200,000 RSA signatures take
/// minutes.
#[derive(Debug)]
pub struct Issuer {
    /// Absent in issuers that must start quickly.
    rsa: Option<SigningKey>,
    ed: SigningKey,
    now: u64,
}

#[derive(Debug)]
struct SigningKey {
    kid: &'static str,
    pair: KeyPair,
    /// The length of a token without its claims.
    overhead: usize,
}

impl SigningKey {
    fn new(kid: &'static str, algorithm: Algorithm) -> Self {
        let pair = KeyPair::generate(algorithm).expect("a key");
        let overhead = pair.access_token(kid, &[]).expect("a signature").len();
        Self { kid, pair, overhead }
    }
}

impl Issuer {
    /// Creates an issuer with new keys.
    #[allow(clippy::new_without_default)]
    pub fn new() -> Self {
        Self {
            rsa: Some(SigningKey::new("rsa", Algorithm::RS256)),
            ..Self::quick()
        }
    }

    /// Creates an issuer without an RSA key, whose creation is slow under tools that count instructions.
    pub fn quick() -> Self {
        let now = SystemTime::now().duration_since(UNIX_EPOCH);
        Self {
            rsa: None,
            ed: SigningKey::new("ed", Algorithm::EdDSA),
            now: now.expect("it is after 1970").as_secs(),
        }
    }

    /// The key set with both keys, the RSA key first.
    pub fn jwks(&self) -> Value {
        json!({"keys": [self.rsa_jwk(), self.ed.pair.jwk(self.ed.kid)]})
    }

    /// The key set without an RSA key.
    pub fn ed_jwks(&self) -> Value {
        json!({"keys": [self.ed.pair.jwk(self.ed.kid)]})
    }

    fn rsa(&self) -> &SigningKey {
        self.rsa.as_ref().expect("the issuer has an RSA key")
    }

    /// The RSA key.
    pub fn rsa_jwk(&self) -> Value {
        self.rsa().pair.jwk(self.rsa().kid)
    }

    /// Creates a token for a user with an RSA signature.
    pub fn rs256(&self, n: usize) -> String {
        self.token(self.rsa(), n)
    }

    /// Creates a token for a user with an Ed25519 signature and the same length.
    pub fn ed25519(&self, n: usize) -> String {
        self.token(&self.ed, n)
    }

    fn token(&self, key: &SigningKey, n: usize) -> String {
        let claims = |padding: usize| {
            json!({
                "iss": ISSUER, "aud": AUDIENCE, "sub": format!("user-{n:08}"), "client_id": "web-frontend",
                "jti": format!("3f2a6c1e-{n:012}"), "sid": format!("session-{n:08}"),
                "scope": "orders:read orders:write profile", "iat": self.now - 10, "exp": self.now + 7_200,
                "ctx": "x".repeat(padding),
            })
            .to_string()
        };
        let available = (TOKEN_BYTES - key.overhead) * 3 / 4;
        let claims = claims(available - claims(0).len());
        let token = key.pair.access_token(key.kid, claims.as_bytes()).expect("a signature");
        assert!(token.len().abs_diff(TOKEN_BYTES) <= 1, "{} bytes", token.len());
        token
    }
}

/// Returns the settings of a node that trusts these keys of [`ISSUER`].
pub fn builder(keys: &str) -> Builder {
    AuthMesh::builder().issuer(ISSUER, Arc::new(FixedKeys::new(keys)), Rules::for_audiences([AUDIENCE]))
}

/// Starts a node that trusts these keys. Its verdicts do not expire during a run.
pub async fn node(keys: &Value, verdict_bytes: u64) -> AuthMesh {
    let policy = Policy {
        max_verdict_age: Duration::from_secs(7_200),
        ..Policy::default()
    };
    let builder = builder(&keys.to_string()).policy(policy).verdict_bytes(verdict_bytes);
    builder.start().await.expect("the settings are valid")
}
