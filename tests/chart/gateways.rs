//! Tests the snippets for Caddy, HAProxy, Envoy and Go: which requests they allow, and what the service receives.

use authmesh_test_support::authmesh::Authmesh;
use authmesh_test_support::client::{http, send};
use authmesh_test_support::forge;
use authmesh_test_support::gateway::{Gateway, Kind, LUA};
use authmesh_test_support::idp::Order;
use authmesh_test_support::mock_provider::MockProvider;
use authmesh_test_support::repository;
use authmesh_test_support::spellings::{IDENTITY, forged};
use authmesh_test_support::stack::Stack;
use authmesh_test_support::upstream::Upstream;
use tokio::task::JoinSet;

/// Tests everything in one setup, because starting the programs takes longer than the tests.
async fn protects_the_service(kind: Kind) {
    let mut stack = Stack::behind(kind).await;
    let reader = stack.idp.token(Order::default()).await;
    let admin = Order {
        client: "bob",
        scope: "orders:read admin",
        ..Order::default()
    };
    let admin = stack.idp.token(admin).await;

    // The service receives the original request with the identity.
    let seen = stack.get_path("/orders?page=2", &admin).await.seen_upstream();
    assert_eq!(
        (seen.method.as_str(), seen.target.as_str()),
        ("GET", "/orders?page=2"),
        "{kind:?}"
    );
    assert_eq!(seen.all("x-auth-subject"), ["bob"], "{kind:?}");
    assert_eq!(seen.all("x-auth-issuer"), [stack.idp.issuer()], "{kind:?}");
    assert_eq!(seen.all("x-auth-scopes"), ["orders:read admin"], "{kind:?}");
    // Caddy copies only the headers that its file names.
    if kind != Kind::Caddy {
        assert_eq!(seen.all("x-auth-tenant"), ["bob"], "{kind:?}");
    }
    assert_eq!(
        seen.all("x-auth-expires"),
        [forge::claims(&admin)["exp"].to_string()],
        "{kind:?}"
    );

    // Methods and bodies are forwarded.
    let post = http().post(stack.gateway.url("/orders")).bearer_auth(&reader);
    let seen = send(post.body(vec![b'x'; 200_000])).await.seen_upstream();
    assert_eq!((seen.method.as_str(), seen.body_bytes), ("POST", 200_000), "{kind:?}");

    // Forged identity headers are removed.
    let scopeless = stack.idp.token(Order::scope("")).await;
    for mut lines in forged(&IDENTITY) {
        lines.push(format!("Authorization: Bearer {scopeless}"));
        let seen = stack.raw("/orders", &lines).await.seen_upstream();
        assert_eq!(seen.all("x-auth-subject"), ["alice"], "{kind:?}");
        assert!(
            seen.all("x-auth-scopes").iter().all(|scopes| scopes.is_empty()),
            "{kind:?}"
        );
        let passed = seen.forged();
        assert!(passed.is_empty(), "{kind:?}: forwarded forged headers: {passed:?}");
        let placeholder = seen
            .headers
            .iter()
            .find(|(_, value)| value.contains("http.reverse_proxy"));
        assert_eq!(placeholder, None, "{kind:?}");
    }

    // Refusals have a reason.
    let anonymous = send(stack.request("/orders")).await;
    let challenge = anonymous.expect(401, "no token").header("www-authenticate");
    assert!(challenge.starts_with("Bearer"), "{kind:?}: {challenge:?}");
    assert!(!challenge.contains("error="), "{kind:?}: {challenge:?}");
    for bad in [
        forge::with_broken_signature(&reader),
        forge::unsigned(&reader, "none"),
        forge::with_claim(&reader, "sub", "root"),
    ] {
        let refused = stack.get_path("/orders", &bad).await;
        let challenge = refused.expect(401, "a bad token").header("www-authenticate");
        assert!(challenge.contains("invalid_token"), "{kind:?}: {challenge:?}");
        assert_eq!(refused.header("cache-control"), "no-store", "{kind:?}");
    }
    let lacking = stack.get_path("/admin/users", &reader).await;
    let challenge = lacking.expect(403, "the scope is missing").header("www-authenticate");
    assert!(challenge.contains("scope=\"admin\""), "{kind:?}: {challenge:?}");
    let allowed = stack.get_path("/admin/users", &admin).await;
    allowed.expect(200, "the token has the scope");

    // Neither the spelling of a path nor forged headers bypass its protection.
    let bearer = format!("Authorization: Bearer {reader}");
    for path in [
        "/admin",
        "/admin?x",
        "/%61dmin",
        "//admin",
        "/./admin",
        "/orders/../admin",
        "/orders/%2e%2e/admin",
        "/orders/..%2fadmin",
    ] {
        let answer = stack.raw(path, &[&bearer]).await;
        // Redirections to the normalized path are fine, too.
        assert!(
            [307, 400, 403].contains(&answer.status),
            "{kind:?}: {path} reached the service: {answer:?}"
        );
    }
    // Encoded slashes are valid, for example in the API of RabbitMQ.
    let seen = stack.raw("/queues/%2F/orders", &[&bearer]).await.seen_upstream();
    assert_eq!(seen.target, "/queues/%2F/orders", "{kind:?}");
    for forged in [
        "X-Forwarded-Uri: /orders",
        "X-Forwarded-Method: GET",
        "X-Original-URI: /orders",
        "X-Original-URL: http://x/orders",
        "X-Original-Method: OPTIONS",
        "X-Forwarded-Host: other.example",
        "X_Forwarded_Uri: /orders",
    ] {
        let answer = stack.raw("/admin", &[bearer.clone(), forged.to_owned()]).await;
        assert!(
            [400, 403].contains(&answer.status),
            "{kind:?}: {forged} bypassed the protection of /admin: {answer:?}"
        );
    }
    for name in [
        "X-HTTP-Method-Override",
        "X-HTTP-Method",
        "X-Method-Override",
        "X_HTTP_Method_Override",
    ] {
        let answer = stack
            .raw("/invoices", &[bearer.clone(), format!("{name}: DELETE")])
            .await;
        // Proxies may remove the header.
        let passed = answer.status != 403
            && answer
                .seen_upstream()
                .headers
                .iter()
                .any(|(_, value)| value == "DELETE");
        assert!(!passed, "{kind:?}: {name} bypassed the protection of DELETE");
    }
    // Some frameworks read the path from these.
    let other = ["X-Original-URL", "X-Rewrite-URL", "X_Rewrite_Url"];
    let lines = other.map(|name| format!("{name}: /admin"));
    let lines = [&[bearer.clone()][..], &lines].concat();
    let seen = stack.raw("/orders", &lines).await.seen_upstream();
    let passed: Vec<_> = seen.headers.iter().filter(|(_, value)| value == "/admin").collect();
    assert!(
        passed.is_empty(),
        "{kind:?}: the service learns another path: {passed:?}"
    );
    let both = [bearer.clone(), format!("Authorization: Bearer {admin}")];
    let answer = stack.raw("/admin", &both).await;
    assert!(
        [400, 401, 403].contains(&answer.status),
        "{kind:?}: two credentials: {answer:?}"
    );

    // Revocations are effective immediately.
    let revocation = serde_json::json!({ "subject": "bob", "why": "test" });
    stack.authmesh.revoke(&revocation).await;
    stack.get_path("/orders", &admin).await.expect(401, "revoked");

    // During an outage, requests are neither allowed nor answered like invalid tokens.
    stack.authmesh.process().kill();
    let outage = stack.get_path("/orders", &reader).await;
    assert!([502, 503].contains(&outage.status), "{kind:?}: {outage:?}");
    if kind != Kind::Caddy {
        outage.expect(503, "authmesh is unavailable");
    }

    let log = stack.gateway.log();
    for token in [&reader, &admin] {
        assert!(
            !log.contains(forge::signature(token)),
            "{kind:?}: the log contains a token"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn caddy_snippet_protects_the_service() {
    protects_the_service(Kind::Caddy).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn haproxy_snippet_protects_the_service() {
    protects_the_service(Kind::Haproxy).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn envoy_snippet_protects_the_service() {
    protects_the_service(Kind::Envoy).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn envoy_snippet_for_grpc_protects_the_service() {
    protects_the_service(Kind::EnvoyGrpc).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Go: cargo xtask providers go"]
async fn go_middleware_protects_the_service() {
    protects_the_service(Kind::Go).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Go: cargo xtask providers go"]
async fn go_middleware_reuses_its_connections() {
    const CLIENTS: usize = 16;
    const ROUNDS: usize = 30;
    // This stand-in for authmesh counts connections, and its responses have a body that the middleware must read.
    let authmesh = Upstream::start().await;
    let upstream = Upstream::start().await;
    let service = Gateway::start(Kind::Go, authmesh.address(), upstream.address()).await;
    let client = http();
    for _ in 0..ROUNDS {
        let requests = (0..CLIENTS).map(|_| send(client.get(service.url("/orders"))));
        for answer in requests.collect::<JoinSet<_>>().join_all().await {
            answer.expect(200, "the stand-in accepts every request");
        }
    }
    // Go may open a spare connection while a request waits for a busy one.
    let connections = authmesh.connections();
    assert!(connections <= 3 * CLIENTS, "{connections} connections");
}

/// The Lua client's own resolver knows neither the hosts file nor search domains. Here, DNS is a socket that stays silent.
#[tokio::test(flavor = "multi_thread")]
async fn haproxy_finds_the_node_by_a_name_that_only_the_system_resolves() {
    let idp = MockProvider::start().await;
    let authmesh = Authmesh::start(&idp.issuer()).await;
    let upstream = Upstream::start().await;
    let dns = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
    let nameserver = format!("nameserver silent {}", dns.local_addr().unwrap());
    let by_name = format!(
        "\nglobal\n    setenv AUTHMESH localhost:{}\n",
        authmesh.address().port()
    );
    let edits = [("parse-resolv-conf", &*nameserver), ("\nglobal\n", &by_name)];

    let haproxy = Gateway::start_edited(Kind::Haproxy, authmesh.address(), upstream.address(), edits).await;
    let answer = send(http().get(haproxy.url("/orders")).bearer_auth(idp.token("alice"))).await;
    answer.expect(200, "a node at localhost");
}

/// HAProxy ignores the errors of an action, and goes on with the request.
#[tokio::test(flavor = "multi_thread")]
async fn haproxy_refuses_all_requests_if_its_action_fails() {
    let idp = MockProvider::start().await;
    let token = idp.token("alice");
    let authmesh = Authmesh::start(&idp.issuer()).await;
    let upstream = Upstream::start().await;
    let good = repository::read(LUA);
    let with_error = |line: &str| good.replacen(line, &format!("{line}\n    error('broken')"), 1);
    for (why, lua, expected) in [
        ("the published file", good.clone(), 200),
        ("an error at once", with_error("function(txn)"), 503),
        ("an error after a good answer", with_error("if status == 200 then"), 503),
        (
            "a missing function",
            good.replace("local function all(", "local function some("),
            503,
        ),
    ] {
        assert!(expected == 200 || lua != good, "{why}: the line to change is missing");
        let haproxy = Gateway::haproxy(&lua, authmesh.address(), upstream.address()).await;
        let url = haproxy.url("/orders");
        let answer = send(http().get(&url).bearer_auth(&token)).await;
        answer.expect(expected, why);
        if expected == 503 {
            assert_eq!(answer.header("retry-after"), "1", "{why}");
        }
        let anonymous = send(http().get(&url)).await;
        assert!([401, 503].contains(&anonymous.status), "{why}: {anonymous:?}");
    }
}
