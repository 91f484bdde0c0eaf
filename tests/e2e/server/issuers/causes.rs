//! The log and `token explain` name the cause of a rejection.

use authmesh_test_support::client::REQUEST_TIMEOUT;
use authmesh_test_support::ports::Port;
use authmesh_test_support::{forge, raw};
use serde_json::{Value, json};

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn a_provider_that_calls_every_token_inactive_is_diagnosed_until_one_is_active() {
    const DIAGNOSIS: &str = "every token as inactive";
    let idp = MockProvider::start().await;
    let mut node = start(&idp, INTROSPECTION, "").await;
    for user in 0..10 {
        let expired = idp.token_with(json!({ "sub": format!("user-{user}"), "iat": 1, "exp": 2 }));
        node.verify(&expired)
            .await
            .expect(401, "expired tokens are no evidence");
    }
    let token = idp.token("alice");
    let (_, text) = explain(&node, &[], &token);
    assert_has(
        &text,
        &[
            "rejected: inactive",
            "last called",
            "has not expired",
            "client \"gateway\"",
        ],
    );
    assert!(!text.contains(DIAGNOSIS), "{text}");

    for user in 0..9 {
        node.verify(&idp.token(&format!("user-{user}")))
            .await
            .expect(401, "inactive");
    }
    assert_has(&explain(&node, &[], &token).1, &[DIAGNOSIS, "aud", "host name"]);
    assert_has(&run(&node, &["status"], "").1, &[DIAGNOSIS, "issuers 0 of 1 ok"]);
    assert_has(&log_line(&mut node, DIAGNOSIS).await, &["WARN", "gateway"]);
    let line = log_line(&mut node, "a request was rejected").await;
    assert_has(&line, &["issuer_known=true"]);

    let active = idp.token("bob");
    idp.activate(&active, forge::claims(&active));
    node.verify(&active).await.expect(200, "active");
    let (code, report) = run(&node, &["doctor"], "");
    assert_eq!(code, 0, "{report}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wrong_issuer_is_shown_beside_the_accepted_ones() {
    let idp = MockProvider::start().await;
    let node = start(&idp, "", "").await;
    let (_, text) = explain(
        &node,
        &[],
        &idp.token_with(json!({ "iss": "https://sts.windows.net/acme/" })),
    );
    let accepted = format!("accepts  {}\n", idp.issuer());
    assert_has(&text, &["issuer   https://sts.windows.net/acme/ (not", &accepted]);
    assert!(!text.contains("not in the current set"), "{text}");

    let node = start(&idp, INTROSPECTION, "").await;
    idp.activate("opaque", json!({ "iss": "https://internal.example.com" }));
    let (_, text) = explain(&node, &[], "opaque");
    assert_has(&text, &["wrong_issuer", "another issuer: https://internal.example.com"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_log_of_a_403_names_the_role_and_the_claim_that_was_read() {
    let idp = MockProvider::start().await;
    let route = "[[routes]]\npath = \"/reports\"\nroles_any = [\"auditor\", \"boss\"]\n";
    let mut node = start(&idp, "", &(keycloak(&idp) + route)).await;
    let token = idp.token_with(json!({
        "iss": KEYCLOAK, "typ": "Bearer", "azp": "web", "realm_access": { "roles": ["offline_access"] },
        "resource_access": { "orders-api": { "roles": ["auditor"] } },
    }));
    let answer = node.verify_path("/reports", &token).await;
    let response = format!("{:?}", answer.expect(403, "a client role"));
    assert!(!response.contains("auditor"), "{response}");
    assert!(!response.contains("realm_access"), "{response}");
    let line = log_line(&mut node, "a request was rejected").await;
    assert_has(&line, &["claim /realm_access/roles", r#"requires "auditor" or "boss""#]);
    assert!(!line.contains("offline_access"), "{line}");
}

#[tokio::test(flavor = "multi_thread")]
async fn explain_applies_the_routes_for_a_request() {
    let idp = MockProvider::start().await;
    let routes = "[[routes]]\npath = \"/reports\"\nroles_all = [\"auditor\", \"boss\"]\n\
                  [[routes]]\npath = \"/acme\"\nclaims = [\"tenant=acme\"]\n\
                  [[routes]]\npath = \"/open\"\naccess = \"public\"\n";
    let mut node = start(&idp, "", routes).await;
    let token = idp.token_with(json!({ "client_id": "globex" }));
    for (options, code, expected) in [
        ("--path /invoices", 0, "accepted"),
        ("--path /invoices --method delete", 1, "required scopes: admin"),
        (
            "--path /Reports.json",
            1,
            r#"no claim /roles, and the route requires "auditor" and "boss""#,
        ),
        (
            "--path /acme",
            1,
            r#"from the claim /client_id, and the route requires "acme""#,
        ),
        ("--path /acme", 1, "rejected: insufficient_claim"),
        ("--path reports", 2, "begin with a slash"),
        ("--method GET", 2, "--path"),
    ] {
        let (exit, text) = explain(&node, &options.split(' ').collect::<Vec<_>>(), &token);
        assert_eq!(exit, code, "{options}: exit {exit}\n{text}");
        assert!(text.contains(expected), "{options}: exit {exit}\n{text}");
    }
    let (exit, text) = explain(&node, &["--path", "/open"], "garbage");
    assert_eq!(exit, 0, "{text}");
    assert!(text.contains("the route is public"), "{text}");

    node.reconfigure("[[routes]]\npath = \"/\"\nhost = \"staff.example.com\"\nroles_any = [\"staff\"]\n")
        .await;
    let with_host = |host| explain(&node, &["--path", "/", "--host", host], &token).0;
    assert_eq!((with_host("staff.example.com"), with_host("www.example.com")), (1, 0));
    assert_has(&explain(&node, &["--path", "/"], &token).1, &["depend on the host"]);
}

/// The claims are those in okta/okta-jwt-verifier-python#51 and AzureAD/microsoft-identity-web#452.
#[tokio::test(flavor = "multi_thread")]
async fn tokens_for_the_api_of_their_provider_are_recognized() {
    const OKTA: &str = "https://acme.okta.com";
    let idp = MockProvider::start().await;
    let unpublished = MockProvider::start().await;
    let section = format!(
        "[[issuers]]\nurl = \"{OKTA}\"\naudience = \"{OKTA}\"\njwks_url = \"{}\"\n",
        idp.jwks_url()
    );
    let mut node = start(&idp, "", &section).await;
    let okta = unpublished.token_with(json!({ "iss": OKTA, "aud": OKTA, "cid": "0oa1" }));
    node.verify(&okta).await.expect(401, "an unpublished key");
    let line = log_line(&mut node, "a request was rejected").await;
    assert_has(&line, &["org authorization server"]);
    assert_has(&explain(&node, &[], &okta).1, &["custom authorization server"]);
    let (code, report) = run(&node, &["doctor"], "");
    assert_eq!(code, 1, "{report}");
    assert!(report.contains("custom authorization server"), "{report}");

    let forged = |audience: &str| unpublished.token_with(json!({ "iss": idp.issuer(), "aud": audience }));
    let graph = forged("00000003-0000-0000-c000-000000000000");
    assert_has(&explain(&node, &[], &graph).1, &["Microsoft Graph"]);
    let (_, text) = explain(&node, &[], &forged("orders-api"));
    assert!(!text.contains("hint"), "{text}");
}

#[tokio::test(flavor = "multi_thread")]
async fn deep_nesting_is_named() {
    let idp = MockProvider::start().await;
    let node = start(&idp, "", "").await;
    // The claims themselves are the first level.
    let nested = |depth: usize| idp.token_with(json!({ "x": (1..depth).fold(Value::Null, |inner, _| json!([inner])) }));
    node.verify(&nested(32)).await.expect(200, "at the limit");
    let answer = node.verify(&nested(33)).await;
    assert_has(&answer.expect(401, "too deep").body, &["deeper than 32 levels"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn oversized_headers_get_a_reason_and_a_log_line() {
    let idp = MockProvider::start().await;
    let cookie = format!("Cookie: a={}", "x".repeat(1 << 20));
    for (more, limit) in [
        ("", "65536 bytes"),
        ("[cache]\nmax_token_bytes = \"64KiB\"\n", "131072 bytes"),
    ] {
        let mut node = start(&idp, "", more).await;
        for lines in [&[cookie.as_bytes()][..], &[b"X-A: b".as_slice(); 129]] {
            let answer = raw::exchange(node.address(), &raw::get("/verify", lines), REQUEST_TIMEOUT).await;
            let problem = answer.unwrap().expect(431, "too large").json();
            assert_has(&problem.to_string(), &["headers-too-large", limit, "128 fields"]);
        }
        assert_has(&log_line(&mut node, "headers-too-large").await, &[limit]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wrong_audience_is_shown_with_the_accepted_ones() {
    let idp = MockProvider::start().await;
    let signed = idp.token_with(json!({ "sub": "alice", "aud": "account" }));
    idp.activate("opaque", forge::claims(&signed));
    for (issuer, token) in [("", signed.as_str()), (INTROSPECTION, "opaque")] {
        let (_, text) = explain(&start(&idp, issuer, "").await, &[], token);
        assert_has(&text, &["rejected: wrong_audience", "accepts  orders-api"]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failing_outbound_proxy_is_named_without_its_password() {
    let idp = MockProvider::start().await;
    let closed_port = Port::reserve();
    let proxy = closed_port.address();
    let node = Authmesh::builder(&idp.issuer())
        .shell(&format!("HTTP_PROXY=http://me:p@hunter2@{proxy} NO_PROXY= exec \"$@\""))
        .unready()
        .start()
        .await;
    let (_, text) = explain(&node, &[], &idp.token("alice"));
    assert_has(
        &text,
        &[&format!("through the proxy at {proxy}"), "HTTP_PROXY", "NO_PROXY"],
    );
    assert!(!text.contains("hunter2"), "{text}");
}
