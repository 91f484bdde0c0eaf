//! Tests the contract of [`KeyStore`].

use std::time::Duration;

use authmesh_core::ports::KeyStore;

const ISSUER: &str = "https://login.example.com:8443/a";
const DAY: Duration = Duration::from_secs(86_400);

/// Runs all checks of the port on an empty store.
pub async fn suite(store: &dyn KeyStore) {
    let get = async |issuer: &str, kid: &str| store.get(issuer, kid).await.unwrap();
    let put = async |kid: &str, jwk: &str, lifetime| store.put(ISSUER, kid, jwk.to_owned(), lifetime).await.unwrap();
    assert_eq!(get(ISSUER, "k1").await, None);
    store.remove(ISSUER, "k1").await.expect("nothing to remove");

    for kid in ["k1", "a:b", "{x} %3A é"] {
        put(kid, "{\"old\":1}", DAY).await;
        put(kid, "{\"new\":\"é\"}", DAY).await;
        assert_eq!(get(ISSUER, kid).await.as_deref(), Some("{\"new\":\"é\"}"), "{kid}");
    }
    // Different pairs of issuer and key ID must stay separate, even if joining them gives the same string.
    for (issuer, kid) in [("https://login.example.com", "k1"), (&*format!("{ISSUER}:a"), "b")] {
        assert_eq!(get(issuer, kid).await, None, "{issuer} {kid}");
    }
    store.remove(ISSUER, "k1").await.unwrap();
    assert_eq!(get(ISSUER, "k1").await, None);
    assert!(get(ISSUER, "a:b").await.is_some());

    put("short", "{}", Duration::from_millis(50)).await;
    authmesh_test_support::eventually("the lifetime ends", async || get(ISSUER, "short").await.is_none()).await;
    put("endless", "{}", Duration::MAX).await;
    assert!(get(ISSUER, "endless").await.is_some());
}
