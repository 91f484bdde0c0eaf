//! Signing keys for other programs.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use authmesh_core::memory::{FixedKeys, MemoryKeys};
use authmesh_core::ports::{BoxFuture, KeyStore, PortError};
use authmesh_core::{AuthMesh, KeyPolicy, Rules, VerifyError};

use serde_json::{Value, json};

use crate::support::{Testbed, eventually, pass, rare_polling, until};

const ISSUER: &str = "https://login.example.com";
/// The public keys of the first two examples of RFC 8032 section 7.1.
const KEYS: [&str; 2] = [
    "11qYAYKxCrfVS_7TyWQHOg7hcvPapiMlrwIaaPcHURo",
    "PUAXw-hDiVqStwqnTRt-vJyYLM8uxJaMwM1V8Sr0Zgw",
];

/// A store of a user, which is unavailable at first.
#[derive(Debug, Default)]
struct Own {
    keys: MemoryKeys,
    works: AtomicBool,
}

impl KeyStore for Own {
    fn get<'a>(&'a self, issuer: &'a str, kid: &'a str) -> BoxFuture<'a, Result<Option<String>, PortError>> {
        self.keys.get(issuer, kid)
    }

    fn put<'a>(
        &'a self,
        issuer: &'a str,
        kid: &'a str,
        jwk: String,
        lifetime: Duration,
    ) -> BoxFuture<'a, Result<(), PortError>> {
        if self.works.swap(true, Ordering::SeqCst) {
            return self.keys.put(issuer, kid, jwk, lifetime);
        }
        Box::pin(std::future::ready(Err(PortError::Unavailable("not yet".to_owned()))))
    }

    fn remove<'a>(&'a self, issuer: &'a str, kid: &'a str) -> BoxFuture<'a, Result<(), PortError>> {
        self.keys.remove(issuer, kid)
    }
}

fn jwks(kids: &[usize]) -> String {
    let keys = kids.iter().map(|n| {
        let x = KEYS[*n];
        format!(r#"{{"kty":"OKP","crv":"Ed25519","kid":"k{n}","x":"{x}","ext":true}}"#)
    });
    format!(r#"{{"keys":[{}]}}"#, keys.collect::<Vec<_>>().join(","))
}

async fn start(source: &Arc<FixedKeys>, policy: KeyPolicy, store: Arc<Own>) -> AuthMesh {
    AuthMesh::builder()
        .clock(Testbed::new().issuer.clock())
        .issuer_with(ISSUER, Arc::clone(source) as _, policy, Rules::for_audiences(["api"]))
        .log_reader(rare_polling())
        .publish_keys(store)
        .start()
        .await
        .unwrap()
}

#[tokio::test(start_paused = true)]
async fn other_programs_read_the_present_keys() {
    let source = Arc::new(FixedKeys::new(jwks(&[0])));
    let store = Arc::new(Own::default());
    let mesh = start(&source, KeyPolicy::default(), Arc::clone(&store)).await;
    let stored = async |kid: &str| store.get(ISSUER, kid).await.unwrap();
    // The store works from the second attempt on.
    pass(Duration::from_secs(31)).await;
    eventually("the key is there", || async { stored("k0").await.is_some() }).await;
    let parsed = |text: &str| serde_json::from_str::<Value>(text).unwrap();
    let key = json!({"crv": "Ed25519", "kid": "k0", "kty": "OKP", "use": "sig", "x": KEYS[0]});
    assert_eq!(parsed(&stored("k0").await.unwrap()), key);
    assert_eq!(
        parsed(&mesh.keys(ISSUER).await.unwrap().to_jwks()),
        json!({"keys": [key]})
    );
    let elsewhere = mesh.key("https://other", "k0").await;
    assert_eq!(elsewhere.unwrap_err(), VerifyError::WrongIssuer);

    source.set(jwks(&[1]));
    let new = mesh.key(ISSUER, "k1").await.unwrap();
    assert_eq!(new.kid().map(|kid| &**kid), Some("k1"));
    eventually("the store follows", || async {
        stored("k1").await.is_some() && stored("k0").await.is_none()
    })
    .await;
    assert_eq!(mesh.key(ISSUER, "k0").await.unwrap_err(), VerifyError::UnknownKey);
    mesh.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn without_refresh_ahead_an_idle_node_fetches_nothing() {
    let source = Arc::new(FixedKeys::new(jwks(&[0])));
    let policy = KeyPolicy {
        refresh_ahead_percent: 0,
        ..KeyPolicy::default()
    };
    let mesh = start(&source, policy, Arc::default()).await;
    assert!(mesh.wait_for_keys(Duration::from_secs(5)).await);
    pass(Duration::from_secs(3 * 3600)).await;
    assert_eq!(source.fetches(), 1);
    // The first use gets the keys at hand, and has them fetched.
    mesh.keys(ISSUER).await.unwrap();
    until("they are fetched", || source.fetches() == 2).await;
    mesh.keys(ISSUER).await.unwrap();
    pass(Duration::from_secs(60)).await;
    assert_eq!(source.fetches(), 2);
    mesh.shutdown().await;
}
