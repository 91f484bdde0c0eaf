//! Tests every preset with documents and tokens like those of its provider, through the SDK.
//!
//! A fake provider on loopback serves all of them: their names resolve to it, and its certificate covers them.

mod claims;
mod documents;
mod providers;
mod real;
mod replay;
mod template;

use std::sync::Arc;
use std::time::Duration;

use authmesh_core::memory::FixedKeys;
use authmesh_core::ports::KeySource;
use authmesh_core::{AuthMesh, KeyPolicy, Verdict, Verifier};
use authmesh_oidc::presets::Provider;
use serde_json::{Value, json};

use crate::fixture::clock;
use crate::signer;
use documents::RecordedDocuments;

/// A node, and the provider whose tokens it accepts.
pub(crate) struct PresetNode {
    mesh: AuthMesh,
    verifier: Verifier,
    documents: RecordedDocuments,
    kid: String,
}

impl PresetNode {
    /// With the key set at hand, for providers whose names the certificate of the stand-in does not cover.
    pub(crate) async fn with_keys(provider: Provider) -> Self {
        Self::with_key_issuer(provider, None).await
    }

    /// The JWK of the signing key has this member `issuer`.
    pub(crate) async fn with_key_issuer(provider: Provider, issuer: Option<&str>) -> Self {
        let mut own: Value = serde_json::from_str(signer::PUBLIC).unwrap();
        own["keys"][0]["issuer"] = issuer.into();
        let kid = own["keys"][0]["kid"].as_str().unwrap_or_default().to_owned();
        let keys = Arc::new(FixedKeys::new(own.to_string()));
        Self::new(provider, keys, RecordedDocuments::start("oidc").await, kid).await
    }

    async fn new(provider: Provider, keys: Arc<dyn KeySource>, documents: RecordedDocuments, kid: String) -> Self {
        // The clock stands still, so a minimum interval would never pass.
        let policy = KeyPolicy {
            min_interval: Duration::ZERO,
            ..KeyPolicy::default()
        };
        let mesh = AuthMesh::builder()
            .clock(clock())
            .issuer_with(provider.issuer, keys, policy, provider.rules)
            .start()
            .await
            .unwrap();
        Self {
            verifier: mesh.verifier().clone(),
            mesh,
            documents,
            kid,
        }
    }

    /// The verdict about a token that must be accepted.
    pub(crate) async fn verdict(&self, token: &Token) -> Arc<Verdict> {
        assert_eq!(self.verify(token).await, "accepted", "{}", token.claims);
        self.verifier.verify(self.signed(token)).await.unwrap()
    }

    fn signed(&self, token: &Token) -> String {
        let mut header = json!({"alg": "RS256", "kid": self.kid});
        if let Some(typ) = &token.typ {
            header["typ"] = typ.as_str().into();
        }
        signer::sign(&header, &token.claims)
    }

    /// `recorded`: the provider's folder.
    pub(crate) async fn of(recorded: &str, provider: Provider) -> Self {
        let documents = RecordedDocuments::start(recorded).await;
        let keys = Arc::new(provider.key_source(&documents.client(false)).unwrap());
        Self::new(provider, keys, documents, kid_of(recorded)).await
    }

    /// The result for a token: "accepted", or the error code.
    pub(crate) async fn verify(&self, token: &Token) -> &'static str {
        let jws = self.signed(token);
        match tokio::time::timeout(Duration::from_secs(20), self.verifier.verify(&jws))
            .await
            .unwrap()
        {
            Ok(_) => "accepted",
            Err(error) => {
                assert!(error.retry_after().is_none(), "{error}");
                error.code()
            }
        }
    }

    pub(crate) async fn end(self) -> Vec<String> {
        self.mesh.shutdown().await;
        self.documents.requests()
    }
}

/// The `kid` in the provider's key set of the key with which the tests sign.
fn kid_of(recorded: &str) -> String {
    let own: Value = serde_json::from_str(signer::PUBLIC).unwrap();
    let set: Value = serde_json::from_str(&documents::recorded(recorded, "jwks.json").unwrap()).unwrap();
    let keys = set["keys"].as_array().unwrap();
    let ours = keys.iter().find(|key| key["n"] == own["keys"][0]["n"]).unwrap();
    ours["kid"].as_str().unwrap().to_owned()
}

/// The `typ` header and the claims of a token.
pub(crate) struct Token {
    pub(crate) typ: Option<String>,
    pub(crate) claims: Value,
}

impl Token {
    /// The same token with changed claims. `null` removes one.
    pub(crate) fn but(&self, changes: Value) -> Self {
        Self {
            typ: self.typ.clone(),
            claims: signer::changed(self.claims.clone(), &changes),
        }
    }

    pub(crate) fn of_type(&self, typ: &str) -> Self {
        Self {
            typ: Some(typ.to_owned()),
            claims: self.claims.clone(),
        }
    }
}
