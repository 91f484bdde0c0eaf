//! Providers whose address moves to another server, while connections to the old one stay open and carry nothing.

use std::sync::Arc;
use std::time::Duration;

use authmesh_core::ports::UpstreamFault;
use authmesh_oidc::HttpKeySource;
use authmesh_test_support::mock_provider::{MockBehavior, MockProvider};
use authmesh_test_support::relay::Relay;
use tokio::task::JoinSet;

use crate::fixture::{fetch_keys, local};

/// So many requests are answered at once, so that the client has as many connections.
const CONNECTIONS: usize = 8;
const TIMEOUT: Duration = Duration::from_secs(5);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn after_one_silent_connection_no_old_one_is_used() {
    let provider = MockProvider::start().await;
    let relay = Relay::to(provider.address()).await;
    let http = local().request_timeout(TIMEOUT).build().unwrap();
    let source = Arc::new(HttpKeySource::jwks_url(&(relay.url("http") + "/jwks"), &http).unwrap());
    provider.behave(MockBehavior::Paused);
    let mut fetches = JoinSet::new();
    for _ in 0..CONNECTIONS {
        let source = Arc::clone(&source);
        fetches.spawn(async move { fetch_keys(&source).await.is_ok() });
    }
    provider.wait_for_jwks_requests(CONNECTIONS as u64, TIMEOUT).await;
    provider.behave(MockBehavior::Normal);
    assert_eq!(fetches.join_all().await, [true; CONNECTIONS]);

    relay.stall_connections();
    let lost = fetch_keys(&source).await.unwrap_err();
    assert_eq!(lost.fault, UpstreamFault::Timeout, "{}", lost.what);
    fetch_keys(&source).await.unwrap();
}
