//! Tests what a web page at another origin needs from each proxy's snippet: CORS and WebSockets.

use authmesh_test_support::authmesh::Authmesh;
use authmesh_test_support::client::{Answer, Method, RequestBuilder, http, send};
use authmesh_test_support::gateway::{Gateway, Kind};
use authmesh_test_support::manual::block;
use authmesh_test_support::mock_provider::MockProvider;
use authmesh_test_support::ports::Port;
use authmesh_test_support::upstream::{OWN_CORS_PATH, Upstream};
use authmesh_test_support::{forge, repository, tools};
use serde_json::json;

use super::status_page::run_script;

const MANUAL: &str = "docs/proxies/forward-auth.md";
/// The origin in the snippets.
const PAGE: &str = "https://app.example.com";
const CORS_PREFIX: &str = "#cors ";
const ALLOW_ORIGIN: &str = "access-control-allow-origin";

/// A node that accepts tokens as subprotocols, and a service.
struct Backend {
    node: Authmesh,
    upstream: Upstream,
    valid: String,
    expired: String,
    /// From an issuer that is down, so it gets 503.
    unverifiable: String,
    _idp: MockProvider,
    _closed_port: Port,
}

impl Backend {
    async fn start() -> Self {
        let idp = MockProvider::start().await;
        let closed_port = Port::reserve();
        let second_issuer = format!(
            "[[issuers]]\nurl = {:?}\naudience = \"orders-api\"\nclaims = [\"tenant=/client_id\", \"username=/sub\"]\n",
            closed_port.url("")
        );
        let node = Authmesh::builder(&idp.issuer())
            .server("websocket_subprotocol = true\n")
            .issuer(&second_issuer)
            .start()
            .await;
        let valid = idp.token("alice");
        // Fetch the JWKS now, so that no proxy has to wait for it.
        node.verify(&valid).await.expect(200, "a valid token");
        let issued_at = forge::claims(&valid)["iat"].as_u64().unwrap();
        Self {
            node,
            upstream: Upstream::start().await,
            expired: idp.token_with(json!({ "iat": issued_at - 900, "exp": issued_at - 300 })),
            unverifiable: idp.token_with(json!({ "iss": closed_port.url("") })),
            valid,
            _idp: idp,
            _closed_port: closed_port,
        }
    }

    /// Starts a proxy with the edits that the manual describes.
    async fn proxy_with_cors(&self, kind: Kind, origin: &str) -> Gateway {
        let manual = repository::read(MANUAL);
        let edits = [(CORS_PREFIX, ""), (PAGE, origin)];
        for (old, _) in edits {
            assert!(manual.contains(&format!("`{old}`")), "{MANUAL} does not name {old}");
        }
        Gateway::start_edited(kind, self.node.address(), self.upstream.address(), edits).await
    }

    #[track_caller]
    fn assert_no_token_in(&self, log: &str) {
        for token in [&self.valid, &self.expired] {
            assert!(!log.contains(forge::signature(token)), "a token is logged: {log}");
        }
    }
}

/// The elements of a header that is a list, and may be repeated.
fn elements<'a>(answer: &'a Answer, name: &str) -> Vec<&'a str> {
    let lines = answer.headers.iter().filter(|(key, _)| key == name);
    lines.flat_map(|(_, line)| line.split(',').map(str::trim)).collect()
}

#[track_caller]
fn assert_lists(answer: &Answer, name: &str, expected: &[&str], why: &str) {
    let listed = elements(answer, name);
    for element in expected {
        assert!(listed.contains(element), "{why}: {name} lacks {element}: {answer:?}");
    }
}

/// `Answer::header` also fails if a header is doubled.
#[track_caller]
fn assert_allows_the_page(answer: &Answer, why: &str) {
    assert_eq!(answer.header(ALLOW_ORIGIN), PAGE, "{why}: {answer:?}");
    assert_eq!(answer.header("access-control-allow-credentials"), "true", "{why}");
}

/// Asserts that the page can read the response, and that no other origin can. Returns the page's response.
async fn send_from_each_origin(request: RequestBuilder, status: u16, why: &str) -> Answer {
    let copy = || request.try_clone().unwrap();
    for other in [copy(), copy().header("Origin", format!("{PAGE}.example.net"))] {
        let answer = send(other).await;
        assert!(!answer.expect(status, why).has(ALLOW_ORIGIN), "{why}: {answer:?}");
        assert_lists(&answer, "vary", &["Origin"], why);
    }
    let answer = send(copy().header("Origin", PAGE)).await;
    assert_allows_the_page(answer.expect(status, why), why);
    assert_lists(&answer, "vary", &["Origin"], why);
    let exposed = ["WWW-Authenticate", "Retry-After", "DPoP-Nonce"];
    assert_lists(&answer, "access-control-expose-headers", &exposed, why);
    answer
}

async fn check_preflights(proxy: &Gateway, why: &str) {
    let preflight = |origin: &str| {
        let request = http().request(Method::OPTIONS, proxy.url("/orders"));
        let request = request.header("Access-Control-Request-Method", "PUT");
        send(request.header("Origin", origin))
    };
    let allowed = preflight(PAGE).await;
    assert!([200, 204].contains(&allowed.status), "{why}: {allowed:?}");
    assert_allows_the_page(&allowed, why);
    assert_lists(&allowed, "access-control-allow-methods", &["PUT", "DELETE"], why);
    let headers = ["Authorization", "Content-Type", "DPoP"];
    assert_lists(&allowed, "access-control-allow-headers", &headers, why);
    assert_eq!(allowed.header("access-control-max-age"), "600", "{why}");
    let other = preflight("https://other.example.com").await;
    assert!(!other.has(ALLOW_ORIGIN), "{why}: {other:?}");
}

async fn check_responses(kind: Kind, proxy: &Gateway, backend: &Backend, why: &str) {
    let get = |path: &str, token: &str| http().get(proxy.url(path)).bearer_auth(token);
    send_from_each_origin(get("/orders", &backend.valid), 200, why).await;
    let own = send_from_each_origin(get(OWN_CORS_PATH, &backend.valid), 200, why).await;
    assert_lists(&own, "vary", &["Accept-Language"], why);

    // nginx would derive a content type from the extension.
    for (path, token, status, challenge) in [
        ("/orders.html", "not a token", 400, "invalid_request"),
        ("/orders.html", &backend.expired, 401, "invalid_token"),
        ("/admin/users.html", &backend.valid, 403, "insufficient_scope"),
        ("/orders.html", &backend.unverifiable, 503, ""),
    ] {
        let answer = send_from_each_origin(get(path, token), status, why).await;
        // Over HTTP, Envoy replaces a 503 with an empty one.
        if (kind, status) == (Kind::Envoy, 503) {
            continue;
        }
        let why = format!("{why}: {answer:?}");
        assert!(answer.header("www-authenticate").contains(challenge), "{why}");
        assert_eq!(answer.header("content-type"), "application/problem+json", "{why}");
        assert_eq!(answer.header("cache-control"), "no-store", "{why}");
        assert_eq!(answer.json()["status"], status, "{why}");
    }
}

async fn handshake(proxy: &Gateway, path: &str, protocols: &str) -> Answer {
    let request = http()
        .get(proxy.url(path))
        .header("Origin", PAGE)
        .header("Connection", "Upgrade")
        .header("Upgrade", "websocket")
        .header("Sec-WebSocket-Version", "13")
        .header("Sec-WebSocket-Key", "MDEyMzQ1Njc4OWFiY2RlZg==");
    send(request.header("Sec-WebSocket-Protocol", protocols)).await
}

async fn check_handshakes(proxy: &Gateway, backend: &Backend, why: &str) {
    for (path, token, status) in [
        ("/feed", &backend.valid, 101),
        ("/feed", &backend.expired, 401),
        ("/admin/feed", &backend.valid, 403),
    ] {
        let answer = handshake(proxy, path, &format!("bearer, {token}, feed.v1")).await;
        let selected = answer.expect(status, why).header("sec-websocket-protocol");
        assert_eq!(selected, if status == 101 { "feed.v1" } else { "" }, "{why}");
        assert!(!format!("{answer:?}").contains(token), "{why}: {answer:?}");
    }
    handshake(proxy, "/feed", "feed.v1").await.expect(401, why);
}

#[tokio::test(flavor = "multi_thread")]
async fn every_proxy_supports_cors_and_websockets() {
    let mut backend = Backend::start().await;
    let mut proxies = Vec::new();
    for (kind, status_without_node) in [
        (Kind::Nginx, 503),
        (Kind::Caddy, 502),
        (Kind::Haproxy, 503),
        (Kind::Envoy, 503),
        (Kind::EnvoyGrpc, 503),
        (Kind::Traefik, 500),
    ] {
        let why = format!("{kind:?} as published");
        let published = Gateway::start(kind, backend.node.address(), backend.upstream.address()).await;
        check_handshakes(&published, &backend, &why).await;
        let request = || http().get(published.url(OWN_CORS_PATH)).header("Origin", PAGE);
        assert!(!send(request()).await.expect(401, &why).has(ALLOW_ORIGIN), "{why}");
        let own = send(request().bearer_auth(&backend.valid)).await;
        assert_eq!(own.header(ALLOW_ORIGIN), "*", "{why}");

        let why = format!("{kind:?} with CORS");
        let proxy = backend.proxy_with_cors(kind, PAGE).await;
        check_handshakes(&proxy, &backend, &why).await;
        check_preflights(&proxy, &why).await;
        check_responses(kind, &proxy, &backend, &why).await;
        let options = http().request(Method::OPTIONS, proxy.url("/orders"));
        send_from_each_origin(options, 401, &format!("{why}: not a preflight")).await;
        let node_log = backend.node.process().log();
        backend.assert_no_token_in(&node_log);
        proxies.push((kind, proxy, status_without_node));
    }

    backend.node.process().kill();
    for (kind, proxy, status_without_node) in proxies {
        let why = format!("{kind:?} without a node");
        let offer = format!("bearer, {}", backend.valid);
        let request = http().get(proxy.url("/orders")).bearer_auth(&backend.valid);
        // Concurrently, because HAProxy retries for seconds.
        let (refused, readable, ()) = tokio::join!(
            handshake(&proxy, "/feed", &offer),
            send(request.header("Origin", PAGE)),
            check_preflights(&proxy, &why),
        );
        refused.expect(status_without_node, &why);
        assert_allows_the_page(readable.expect(status_without_node, &why), &why);
        backend.assert_no_token_in(&proxy.log());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_page_at_another_origin_reads_a_401_and_opens_a_websocket() {
    tools::require("chromium");
    let backend = Backend::start().await;
    // Any document gives a page its origin.
    let sites = [Upstream::start().await, Upstream::start().await];
    let [allowed, other] = sites.each_ref().map(|site| format!("http://{}", site.address()));
    let proxy = backend.proxy_with_cors(Kind::Nginx, &allowed).await;
    let code = block(MANUAL, "new WebSocket").text;
    let (before, after) = code.split_once("wss://api.example.com").unwrap();
    let setup = json!({
        "allowed": allowed,
        "other": other,
        "api": proxy.url("/orders"),
        "token": backend.valid,
        "expired": backend.expired,
        "code": format!("{before}ws://{}{after}", proxy.address()),
    });
    let result = run_script("cross-origin.mjs", &setup).await;
    result.unwrap_or_else(|error| panic!("{error}\n{}", proxy.log()));
}
