//! Clients, clocks and checks that the tests share.

use std::sync::Arc;

use authmesh_core::clock::ManualClock;
use authmesh_core::ports::{FetchedJwks, KeyFetch, KeySource as _, UpstreamError, UpstreamFault};
use authmesh_core::proto::time::{Moment, Now};
use authmesh_oidc::{ClientAuth, HttpClient, HttpClientBuilder, HttpKeySource};

/// The path of the discovery document.
pub(crate) const OPENID: &str = "/.well-known/openid-configuration";

/// A key set without keys.
pub(crate) const KEYS: &str = r#"{"keys":[]}"#;

/// The time of [`clock`], in seconds since the Unix epoch.
pub(crate) const NOW: u64 = 1_800_000_000;

pub(crate) fn clock() -> Arc<ManualClock> {
    clock_at(NOW)
}

/// A clock at a time in seconds since the Unix epoch.
pub(crate) fn clock_at(wall: u64) -> Arc<ManualClock> {
    Arc::new(ManualClock::new(Now {
        boot: Moment::from_nanos(1_000_000_000),
        wall,
    }))
}

/// A client for fake providers.
pub(crate) fn local() -> HttpClientBuilder {
    HttpClient::builder().danger_allow_http(true).environment_proxy(false)
}

/// The credentials of the service under test.
pub(crate) fn basic() -> ClientAuth {
    ClientAuth::client_secret_basic("orders", "hunter2").unwrap()
}

/// Fetches the keys of a source, without an entity tag.
pub(crate) async fn fetch_keys(source: &HttpKeySource) -> Result<FetchedJwks, UpstreamError> {
    source.fetch(KeyFetch::default()).await
}

/// Checks the fault of an error, and that its text contains all these words.
#[track_caller]
pub(crate) fn assert_error(error: &UpstreamError, fault: UpstreamFault, words: &[&str]) {
    assert_eq!(error.fault, fault, "{}", error.what);
    for word in words {
        assert!(error.what.contains(word), "{word}: {}", error.what);
    }
}
