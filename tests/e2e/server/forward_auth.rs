//! Tests which requests pass nginx, and what the service receives.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use authmesh_test_support::client::{Answer, send};
use authmesh_test_support::forge;
use authmesh_test_support::idp::Order;
use authmesh_test_support::spellings::{IDENTITY, forged};
use authmesh_test_support::stack::Stack;
use serde_json::Value;

use super::steps::assert_has;

/// Expects the response for invalid tokens (RFC 6750 section 3).
#[track_caller]
fn expect_invalid_token(answer: &Answer, why: &str) {
    answer.expect(401, why);
    let challenge = answer.header("www-authenticate");
    assert!(challenge.starts_with("Bearer"), "{why}: the challenge is {challenge:?}");
    assert!(
        challenge.contains("error=\"invalid_token\""),
        "{why}: the challenge is {challenge:?}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn services_receive_the_identity() {
    let stack = Stack::start().await;
    for alg in ["RS256", "ES256", "EdDSA"] {
        let order = Order {
            alg,
            client: "bob",
            scope: "orders:read orders:write",
            ..Order::default()
        };
        let token = stack.idp.token(order).await;
        // The first request verifies the signature, and the second one is a cache hit. Both must have the same result.
        for _ in 0..2 {
            let seen = stack.get_path("/orders?page=2", &token).await.seen_upstream();
            assert_eq!(seen.target, "/orders?page=2");
            assert_eq!(seen.all("x-auth-subject"), ["bob"], "{alg}");
            assert_eq!(seen.all("x-auth-issuer"), [stack.idp.issuer()], "{alg}");
            assert_eq!(seen.all("x-auth-client"), ["bob"], "{alg}");
            assert_eq!(seen.all("x-auth-scopes"), ["orders:read orders:write"], "{alg}");
            assert_eq!(seen.all("x-auth-session"), ["session-of-bob"], "{alg}");
            assert_eq!(seen.all("x-auth-email"), ["bob@example.test"], "{alg}");
            assert_eq!(
                seen.all("x-auth-expires"),
                [forge::claims(&token)["exp"].to_string()],
                "{alg}"
            );
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn responses_have_explanations_and_are_not_cached() {
    let stack = Stack::start().await;
    let token = stack.idp.token(Order::default()).await;
    let first = stack.authmesh.verify(&token).await;
    let second = stack.authmesh.verify(&token).await;
    for (answer, outcome) in [(&first, "verified"), (&second, "hit")] {
        assert_eq!(answer.expect(200, "a good token").header("x-authmesh-outcome"), outcome);
        assert_eq!(answer.header("cache-control"), "no-store");
        for name in IDENTITY.map(str::to_ascii_lowercase) {
            assert!(
                answer.has(&name),
                "{name} must always exist, even if empty, because Caddy would otherwise forward a placeholder"
            );
        }
    }
    let refused = stack.authmesh.verify(&forge::with_broken_signature(&token)).await;
    assert_eq!(refused.status, 401);
    assert_eq!(refused.header("cache-control"), "no-store");
    assert_eq!(refused.header("content-type"), "application/problem+json");
    assert_eq!(refused.json()["status"], 401);
}

#[tokio::test(flavor = "multi_thread")]
async fn forged_identity_headers_are_removed() {
    let stack = Stack::start().await;
    let token = stack.idp.token(Order::scope("")).await;
    // The last one is of the user's own, and the file says that such names must be added.
    for mut lines in forged(&IDENTITY[..9]) {
        lines.push(format!("Authorization: Bearer {token}"));
        let seen = stack.raw("/orders", &lines).await.seen_upstream();
        assert_eq!(seen.all("x-auth-subject"), ["alice"]);
        assert_eq!(seen.all("x-auth-scopes"), [""; 0], "the token has no scopes");
        let passed = seen.forged();
        assert!(passed.is_empty(), "forwarded forged headers: {passed:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn missing_tokens_get_a_challenge_without_an_error() {
    let stack = Stack::start().await;
    let basic = stack
        .request("/orders")
        .header("authorization", "Basic YWxpY2U6c2VjcmV0");
    for request in [stack.request("/orders"), basic] {
        let answer = send(request).await;
        let challenge = answer.expect(401, "no bearer token").header("www-authenticate");
        assert!(challenge.starts_with("Bearer"), "the challenge is {challenge:?}");
        assert!(
            !challenge.contains("error="),
            "without a token, there must be no error code (RFC 6750 section 3.1): {challenge:?}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn modified_and_misused_tokens_are_refused() {
    let stack = Stack::start().await;
    let good = stack.idp.token(Order::default()).await;
    stack.get(&good).await.expect(200, "the original token");

    let elsewhere = stack.idp.token(Order::audience("billing-api")).await;
    let later = forge::claims(&good)["exp"].as_u64().unwrap() + 3_600;
    let modified = [
        ("another audience", elsewhere),
        ("another subject", forge::with_claim(&good, "sub", "root")),
        ("more scopes", forge::with_claim(&good, "scope", "admin")),
        ("a later expiry", forge::with_claim(&good, "exp", later)),
        ("no issuer", forge::with_claim(&good, "iss", Value::Null)),
        ("a broken signature", forge::with_broken_signature(&good)),
        ("a short signature", good[..good.len() - 4].to_owned()),
        ("no signature", good[..good.rfind('.').unwrap()].to_owned()),
        ("a second signature", format!("{good}.{}", forge::signature(&good))),
    ];
    for (why, token) in &modified {
        expect_invalid_token(&stack.get(token).await, why);
        // The result must not change when it is cached.
        expect_invalid_token(&stack.get(token).await, why);
    }
    stack.get(&good).await.expect(200, "the original token afterwards");
}

#[tokio::test(flavor = "multi_thread")]
async fn algorithm_confusion_is_refused() {
    let stack = Stack::start().await;
    let good = stack.idp.token(Order::default()).await;
    stack.get(&good).await.expect(200, "the original token");

    for alg in ["none", "None", "NONE", "nOnE", ""] {
        expect_invalid_token(&stack.get(&forge::unsigned(&good, alg)).await, &format!("alg {alg:?}"));
    }
    let kid = forge::header(&good)["kid"].clone();
    let set: Value = serde_json::from_str(&stack.idp.jwks().await).unwrap();
    let jwk = set["keys"]
        .as_array()
        .unwrap()
        .iter()
        .find(|key| key["kid"] == kid)
        .unwrap();
    let pem = stack.idp.first_rsa_pem();
    // All texts of the public key that a careless verifier might use as an HMAC secret.
    let secrets = [
        ("the PEM", pem.clone()),
        ("the PEM without its last line break", pem.trim_end().to_owned()),
        (
            "the body of the PEM",
            pem.lines().filter(|line| !line.starts_with('-')).collect(),
        ),
        ("the JWK", jwk.to_string()),
        ("the modulus", jwk["n"].as_str().unwrap().to_owned()),
        ("the complete key set", set.to_string()),
        ("an empty secret", String::new()),
    ];
    for (why, secret) in secrets {
        expect_invalid_token(
            &stack.get(&forge::hs256(&good, secret.as_bytes())).await,
            &format!("HS256 with {why}"),
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn cached_tokens_expire_at_exp() {
    let stack = Stack::start().await;
    let token = stack
        .idp
        .token(Order {
            ttl: 3,
            ..Order::default()
        })
        .await;
    stack.get(&token).await.expect(200, "a fresh token");
    assert_eq!(stack.authmesh.verify(&token).await.header("x-authmesh-outcome"), "hit");

    // This needs real time. The leeway is zero.
    let exp = Duration::from_secs(forge::claims(&token)["exp"].as_u64().unwrap());
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
    tokio::time::sleep(exp.saturating_sub(now) + Duration::from_millis(20)).await;
    expect_invalid_token(&stack.get(&token).await, "an expired token in the cache");
}

#[tokio::test(flavor = "multi_thread")]
async fn missing_scopes_get_403_with_the_scope() {
    let stack = Stack::start().await;
    let reader = stack.idp.token(Order::default()).await;
    let admin = stack.idp.token(Order::scope("orders:read admin")).await;

    let answer = stack.get_path("/admin/users", &reader).await;
    let challenge = answer
        .expect(403, "a route that requires a scope")
        .header("www-authenticate");
    assert_has(challenge, &["error=\"insufficient_scope\"", "scope=\"admin\""]);

    stack
        .get_path("/admin/users", &admin)
        .await
        .expect(200, "a token with the scope");
    stack.get(&reader).await.expect(200, "no required scope");
    let anonymous = send(stack.request("/admin/users")).await;
    anonymous.expect(401, "authentication comes before authorization");
}

/// Services may interpret all of these paths as `/admin`, so the rule must apply to them.
#[tokio::test(flavor = "multi_thread")]
async fn spelling_of_a_path_cannot_bypass_its_rule() {
    let stack = Stack::start().await;
    let reader = stack.idp.token(Order::default()).await;
    let authorization = format!("Authorization: Bearer {reader}");
    let targets = [
        "/admin",
        "/admin?x",
        "/%61dmin",
        "/%61%64min/",
        "//admin",
        "/./admin",
        "/orders/../admin",
        "/orders/%2e%2e/admin",
        "/orders/..;/admin",
        "/orders/..%2fadmin",
        "/admin;x=1",
    ];
    for target in targets {
        let answer = stack.raw(target, &[&authorization]).await;
        assert!(
            [400, 403].contains(&answer.status),
            "{target} reached the service without the scope: {answer:?}"
        );
    }
    // Forged headers must not change the original request either.
    for forged in [
        "X-Forwarded-Uri: /orders",
        "X-Original-URI: /orders",
        "X-Original-Url: /orders",
        "X-Rewrite-Url: /orders",
        "X-Forwarded-Method: OPTIONS",
        "X-Original-Method: OPTIONS",
        "X-Forwarded-Host: other.example",
    ] {
        let answer = stack.raw("/admin", &[&*authorization, forged]).await;
        assert_eq!(
            answer.status, 403,
            "{forged} bypassed the protection of /admin: {answer:?}"
        );
    }
    stack
        .get_path("/administration", &reader)
        .await
        .expect(200, "a path that only starts with the same letters");
}

#[tokio::test(flavor = "multi_thread")]
async fn methods_and_bodies_are_forwarded() {
    let stack = Stack::start().await;
    let token = stack.idp.token(Order::default()).await;
    let client = authmesh_test_support::client::http();
    for method in ["POST", "PUT", "PATCH", "DELETE"] {
        let request = client
            .request(method.parse().unwrap(), stack.gateway.url("/orders"))
            .bearer_auth(&token)
            .body(vec![b'x'; 2_000_000]);
        let seen = send(request).await.seen_upstream();
        assert_eq!((seen.method.as_str(), seen.body_bytes), (method, 2_000_000));
    }
}

/// Browsers send preflights without a token (CORS).
#[tokio::test(flavor = "multi_thread")]
async fn preflights_pass_on_a_public_route() {
    let mut stack = Stack::start().await;
    let preflight = || {
        let request =
            authmesh_test_support::client::http().request("OPTIONS".parse().unwrap(), stack.gateway.url("/orders"));
        let request = request.header("Origin", "https://shop.example");
        send(request.header("Access-Control-Request-Method", "PUT"))
    };
    preflight().await.expect(401, "no route for preflights");
    let route = "\n[[routes]]\npath = \"/\"\nmethods = [\"OPTIONS\"]\naccess = \"public\"\n";
    stack.authmesh.reconfigure(route).await;
    assert_eq!(preflight().await.seen_upstream().method, "OPTIONS");
    send(stack.request("/orders"))
        .await
        .expect(401, "other methods need a token");
}

#[tokio::test(flavor = "multi_thread")]
async fn logs_and_metrics_contain_no_tokens() {
    let mut stack = Stack::start().await;
    let good = stack.idp.token(Order::default()).await;
    let bad = forge::with_broken_signature(&good);
    for token in [&good, &good, &bad] {
        stack.get(token).await;
        stack.authmesh.verify(token).await;
    }
    let log = stack.authmesh.process().log();
    assert!(!log.is_empty(), "the log must not be empty at level trace");
    let metrics = stack.authmesh.get("/metrics").await.expect(200, "metrics").body.clone();
    assert!(
        metrics.contains("authmesh_"),
        "these are not the metrics of authmesh: {metrics}"
    );
    for (place, text) in [("log", log), ("metrics", metrics)] {
        for token in [&good, &bad] {
            let payload = token.split('.').nth(1).unwrap();
            assert!(!text.contains(payload), "the {place} contains the claims of a token");
            assert!(
                !text.contains(forge::signature(token)),
                "the {place} contains the signature of a token"
            );
        }
        let jti = forge::claims(&good)["jti"].as_str().unwrap().to_owned();
        assert!(!text.contains(&jti), "the {place} contains a claim of a token");
        assert!(
            !text.contains("alice@example.test"),
            "the {place} contains a claim of a token"
        );
    }
}
