//! Tests the cache over HTTP.

use super::*;
use crate::serve::api::cache;
use crate::serve::base::credential::Credential;

struct CacheApiClient(Router);

impl CacheApiClient {
    async fn send(&self, method: &str, path: &str, headers: &[(&str, &str)], body: &str) -> (u16, String) {
        let bearer = format!("Bearer {CREDENTIAL}");
        let headers = [&[("Authorization", bearer.as_str())], headers].concat();
        let response = call(&self.0, method, &format!("/v1/cache/{path}"), &headers, body).await;
        (response.status().as_u16(), text_body(response).await)
    }
}

async fn client() -> (TestServer, CacheApiClient) {
    let setup = TestServer::new(&[]).await;
    let credential = Credential::new(Secret::new(CREDENTIAL).unwrap());
    let router = cache::service(setup.mesh.clone(), credential, Limits::default()).router;
    (setup, CacheApiClient(router))
}

#[tokio::test]
async fn values_are_kept_as_they_were_sent() {
    let (setup, client) = client().await;
    let value = "{ \"b\": 1.0, \"a\": 12345678901234567890123, \"\u{fc}\": \"\\n\" }";
    assert_eq!(client.send("GET", "p/a%2Fb", &[], "").await.0, 404);
    assert_eq!(
        client.send("PUT", "p/a%2Fb?ttl=1m&tag=x&tag=y", &[], value).await.0,
        204
    );
    assert_eq!(client.send("GET", "p/a%2Fb", &[], "").await, (200, value.to_owned()));
    // Another service in Rust can read it.
    let same = setup.mesh.cache::<Box<serde_json::value::RawValue>>(
        authmesh_core::Namespace::new("p").lifetime(Duration::from_secs(86_400)),
    );
    assert_eq!(same.unwrap().get("a/b").await.unwrap().get(), value);

    let once = [("If-None-Match", "*")];
    assert_eq!(client.send("PUT", "p/a%2Fb", &once, "1").await.0, 412);
    assert_eq!(client.send("PUT", "p/new", &once, "1").await.0, 204);
    let committed = (200, "{\"state\":\"committed\"}".to_owned());
    assert_eq!(client.send("DELETE", "p?tag=y", &[], "").await, committed);
    assert_eq!(client.send("GET", "p/a%2Fb", &[], "").await.0, 404);
    assert_eq!(client.send("GET", "p/new", &[], "").await.0, 200);
    assert_eq!(client.send("DELETE", "p/new", &[], "").await, committed);
    assert_eq!(client.send("GET", "p/new", &[], "").await.0, 404);
    for expected in ["{\"value\":2}", "{\"value\":4}"] {
        let counted = client.send("POST", "p/n/increment?by=2&ttl=1m", &[], "").await;
        assert_eq!(counted, (200, expected.to_owned()));
    }
    assert_eq!(client.send("GET", "p/n", &[], "").await, (200, "4".to_owned()));
    assert_eq!(client.send("DELETE", "p/n", &[], "").await, committed);
    assert_eq!(client.send("GET", "p/n", &[], "").await.0, 404);
    let counted = client.send("POST", "p/n/increment?ttl=1m", &[], "").await;
    assert_eq!(
        counted,
        (200, "{\"value\":1}".to_owned()),
        "a deleted counter begins again"
    );
}

#[tokio::test]
async fn invalid_requests_change_nothing() {
    let (setup, client) = client().await;
    assert_eq!(client.send("PUT", "p/k", &[], "1").await.0, 204);
    let long = format!("\"{}\"", "x".repeat(256 << 10));
    for (method, path, body, expected) in [
        ("PUT", "p/k", "text", 400),
        ("PUT", "p/k", "1 2", 400),
        ("PUT", "p/k", "", 400),
        ("PUT", "p/k", r#"{"$serde_json::private::RawValue":"1"}"#, 400),
        ("PUT", "p/k", &long, 413),
        ("PUT", "p/k?ttl=5", "2", 400),
        ("PUT", "p/k?ttl=0s", "2", 400),
        ("PUT", "p/k?ttl=25h", "2", 400),
        ("PUT", "p/k?ttl=1m&ttl=2m", "2", 400),
        ("PUT", "p/k?tags=a", "2", 400),
        ("PUT", "p/%ff", "2", 400),
        ("PUT", "authmesh%2Fkeys/k", "2", 400),
        ("DELETE", "p?tag=", "", 400),
        ("DELETE", "p?Tag=a", "", 400),
        ("POST", "p/k/increment?by=x", "", 400),
        ("POST", "p/k", "", 405),
        ("GET", "p/k/x", "", 404),
    ] {
        let (status, text) = client.send(method, path, &[], body).await;
        assert_eq!(status, expected, "{method} {path}: {text}");
    }
    assert_eq!(call(&client.0, "GET", "/v1/cache/p/k", &[], "").await.status(), 401);
    assert_eq!(client.send("GET", "p/k", &[], "").await, (200, "1".to_owned()));

    setup.cluster.set_available(false);
    assert_eq!(client.send("POST", "p/n/increment", &[], "").await.0, 503);
    assert_eq!(client.send("PUT", "p/x", &[("If-None-Match", "*")], "1").await.0, 503);
}

#[tokio::test]
async fn reads_of_many_namespaces_block_no_other_namespace() {
    let (_setup, client) = client().await;
    for tenant in 0..1100 {
        let path = format!("tenant-{tenant}/settings");
        assert_eq!(client.send("GET", &path, &[], "").await.0, 404);
        // These requests use no socket and never wait, but the node needs this thread to renew its lease.
        tokio::task::yield_now().await;
    }
    for invalidation in ["profiles/alice", "profiles?tag=acme", "profiles"] {
        assert_eq!(client.send("PUT", "profiles/alice?tag=acme", &[], "1").await.0, 204);
        assert_eq!(client.send("GET", "profiles/alice", &[], "").await.0, 200);
        assert_eq!(client.send("DELETE", invalidation, &[], "").await.0, 200);
        assert_eq!(client.send("GET", "profiles/alice", &[], "").await.0, 404);
    }
}

#[tokio::test]
async fn control_characters_of_a_namespace_are_escaped_in_its_label() {
    let (setup, client) = client().await;
    assert_eq!(client.send("PUT", "%C3%BC%00%0A%1B/a", &[], "1").await.0, 204);
    let labels: Vec<_> = setup
        .mesh
        .stats()
        .namespaces
        .into_iter()
        .map(|stats| stats.name)
        .collect();
    assert_eq!(labels, ["\u{fc}\\u{0}\\n\\u{1b}"]);
}

#[tokio::test]
async fn a_parameter_that_does_not_apply_is_rejected() {
    let (_setup, client) = client().await;
    assert_eq!(client.send("PUT", "p/a", &[], "1").await.0, 204);
    for (method, path, body) in [
        ("GET", "p/a?tag=x", ""),
        ("DELETE", "p/a?tag=x", ""),
        ("DELETE", "p", r#"{"tag":"x"}"#),
        ("POST", "p/n/increment", r#"{"by":5}"#),
    ] {
        assert_eq!(client.send(method, path, &[], body).await.0, 400, "{method} {path}");
    }
    assert_eq!(client.send("GET", "p/a", &[], "").await.0, 200);
}

impl CacheApiClient {
    /// Returns the status, and the header `X-Authmesh-Stored`.
    async fn put(&self, path: &str) -> (u16, Option<String>) {
        let bearer = format!("Bearer {CREDENTIAL}");
        let headers = [("Authorization", bearer.as_str())];
        let response = call(&self.0, "PUT", &format!("/v1/cache/{path}"), &headers, "1").await;
        let stored = response.headers().get("X-Authmesh-Stored");
        (
            response.status().as_u16(),
            stored.map(|stored| stored.to_str().unwrap().to_owned()),
        )
    }
}

#[tokio::test(start_paused = true)]
async fn a_put_fails_until_redis_is_known_to_be_down_and_then_says_where_the_value_is() {
    let (setup, client) = client().await;
    assert_eq!(client.put("p/shared").await, (204, None));

    setup.cluster.set_available(false);
    assert_eq!(client.put("p/early").await, (503, None));

    tokio::time::sleep(Duration::from_secs(6)).await;
    assert_eq!(client.put("p/early").await, (204, Some("local".to_owned())));
}

#[tokio::test]
async fn a_value_that_is_too_short_lived_for_redis_is_no_failure() {
    let (_setup, client) = client().await;
    assert_eq!(client.put("p/k?ttl=500ms").await, (204, Some("local".to_owned())));
}
