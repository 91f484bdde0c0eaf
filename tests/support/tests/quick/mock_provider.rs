//! Tests the mock provider's faults. If one had no effect, the tests that inject it could still pass.

use std::time::{Duration, Instant};

use authmesh_test_support::client::{http, send, try_send};
use authmesh_test_support::mock_provider::{Edge, MockBehavior, MockProvider};
use serde_json::Value;

const TIMEOUT: Duration = Duration::from_secs(10);

async fn kids(idp: &MockProvider, no_cache: bool) -> Vec<String> {
    let mut request = http().get(idp.jwks_url());
    if no_cache {
        request = request.header("Cache-Control", "no-cache");
    }
    let set = send(request).await.expect(200, "the key set").json();
    let kid = |key: &Value| key["kid"].as_str().unwrap().to_owned();
    set["keys"].as_array().unwrap().iter().map(kid).collect()
}

#[tokio::test]
async fn no_cache_bypasses_a_stale_edge() {
    let idp = MockProvider::start().await;
    idp.edge(Edge::Stale);
    idp.rotate(false);
    assert_eq!(kids(&idp, false).await, ["key-1"]);
    assert_eq!(kids(&idp, true).await, ["key-2"]);
    assert_eq!(kids(&idp, false).await, ["key-1"]);
    idp.edge(Edge::None);
    idp.edge(Edge::Flapping);
    idp.rotate(false);
    let seen = [
        kids(&idp, false).await,
        kids(&idp, false).await,
        kids(&idp, true).await,
        kids(&idp, true).await,
    ];
    assert_ne!(seen[0], seen[1], "the responses alternate");
    assert_eq!(seen[2..], [["key-3"], ["key-3"]]);
}

#[tokio::test]
async fn faults_have_their_documented_effect() {
    let idp = MockProvider::start().await;
    let fetch = async || send(http().get(idp.jwks_url())).await;
    idp.behave(MockBehavior::Failing(500));
    fetch().await.expect(500, "a failure");
    idp.behave(MockBehavior::RateLimited { retry_after: 7 });
    assert_eq!(fetch().await.expect(429, "too many").header("retry-after"), "7");
    idp.behave(MockBehavior::NotModified);
    fetch().await.expect(304, "always 304");
    idp.headers("Cache-Control: max-age=40\r\n");
    idp.behave(MockBehavior::Delayed(Duration::from_millis(300)));
    let begin = Instant::now();
    assert_eq!(fetch().await.header("cache-control"), "max-age=40");
    assert!(begin.elapsed() >= Duration::from_millis(300));

    let with_timeout = async || try_send(http().get(idp.jwks_url()).timeout(Duration::from_millis(500))).await;
    for manner in [
        MockBehavior::Silent,
        MockBehavior::Dripping(Duration::from_millis(100)),
        MockBehavior::Paused,
    ] {
        idp.behave(manner);
        assert!(with_timeout().await.unwrap_err().is_timeout(), "{manner:?}");
    }
}

#[tokio::test]
async fn delayed_responses_contain_the_current_keys() {
    let idp = MockProvider::start().await;
    idp.behave(MockBehavior::Paused);
    let (seen, ()) = tokio::join!(kids(&idp, false), async {
        idp.wait_for_jwks_requests(1, TIMEOUT).await;
        idp.rotate(false);
        idp.behave(MockBehavior::Normal);
    });
    assert_eq!(seen, ["key-2"]);
}

#[tokio::test]
async fn outages_close_connections_and_keep_the_port() {
    let idp = MockProvider::start().await;
    // Use a new client each time, because one with open connections would first notice their end.
    let fetch = async || try_send(http().get(idp.jwks_url()).timeout(TIMEOUT)).await;
    assert_eq!(fetch().await.unwrap().status, 200);
    for _ in 0..3 {
        idp.down().await;
        assert!(fetch().await.unwrap_err().is_connect(), "refused");
        idp.up().await;
        assert_eq!(fetch().await.unwrap().status, 200);
    }
}
