//! Tests Envoy with the settings of Contour, Envoy Gateway and Istio, which come from the snippets.

use authmesh_test_support::authmesh::Authmesh;
use authmesh_test_support::certificates::Authority;
use authmesh_test_support::client::{REQUEST_TIMEOUT, http, send};
use authmesh_test_support::envoy::Setup;
use authmesh_test_support::gateway::Gateway;
use authmesh_test_support::idp::{Idp, Order};
use authmesh_test_support::mock_provider::MockProvider;
use authmesh_test_support::raw;
use authmesh_test_support::repository;
use authmesh_test_support::spellings::{IDENTITY, forged};
use authmesh_test_support::upstream::Upstream;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde_json::{Value, json};

use super::cases::rendered;

/// Returns the first object of this kind in a snippet.
pub(crate) fn snippet(file: &str, kind: &str) -> &'static Value {
    let found = rendered().manifests[file].iter().find(|object| object["kind"] == kind);
    found.unwrap_or_else(|| panic!("{file} has no {kind}"))
}

/// Returns the extension provider in the snippet's comment, which is a part of Istio's own configuration.
pub(crate) fn istio_provider() -> Value {
    let provider = json!({"timeout": "10s", "failOpen": false, "statusOnError": "503"});
    let text = repository::read("docs/snippets/istio.yaml");
    for (name, value) in provider.as_object().unwrap() {
        assert!(
            text.contains(&format!("#           {name}: {value}").replace("\"10s\"", "10s")),
            "{name}"
        );
    }
    provider
}

#[tokio::test(flavor = "multi_thread")]
async fn gateways_built_on_envoy_protect_the_service() {
    let mut over_http = snippet("envoy-gateway.yaml", "SecurityPolicy").clone();
    let names = ["subject", "issuer", "client", "scopes", "session", "email", "expires"];
    over_http["spec"]["extAuth"] = json!({
        "failOpen": false,
        "headersToExtAuth": ["cookie"],
        "http": {"path": "/verify", "headersToBackend": names.map(|name| format!("x-auth-{name}"))},
    });
    let setups = [
        ("Contour", Setup::contour(snippet("contour.yaml", "HTTPProxy")), 403),
        (
            "Envoy Gateway",
            Setup::envoy_gateway(snippet("envoy-gateway.yaml", "SecurityPolicy")),
            403,
        ),
        ("Envoy Gateway over HTTP", Setup::envoy_gateway(&over_http), 403),
        ("Istio", Setup::istio(&istio_provider()), 503),
    ];
    let idp = Idp::start().await;
    let mut authmesh = Authmesh::start(&idp.issuer()).await;
    let upstream = Upstream::start().await;
    let reader = idp.token(Order::default()).await;
    let mut gateways = Vec::new();
    for (name, setup, in_outage) in setups {
        let gateway = Gateway::envoy_with(&setup, authmesh.address(), upstream.address()).await;
        let post = http().post(gateway.url("/orders?page=2")).bearer_auth(&reader);
        let request = post.header("x-auth-email", "forged").body("an order");
        let seen = send(request).await.seen_upstream();
        assert_eq!(
            (&*seen.method, &*seen.target, seen.body_bytes),
            ("POST", "/orders?page=2", 8),
            "{name}"
        );
        assert_eq!(seen.all("x-auth-subject"), ["alice"], "{name}");
        assert_eq!(seen.all("x-auth-scopes"), ["orders:read"], "{name}");
        assert!(seen.forged().is_empty(), "{name}: {seen:?}");
        for mut lines in forged(&IDENTITY) {
            match name {
                "Envoy Gateway over HTTP" => break,
                // It refuses requests with other names.
                "Envoy Gateway" => lines.retain(|line| !line.contains('_')),
                _ => {}
            }
            lines.push(format!("Authorization: Bearer {reader}"));
            let lines: Vec<&[u8]> = lines.iter().map(String::as_bytes).collect();
            let answer = raw::exchange(gateway.address(), &raw::get("/orders", &lines), REQUEST_TIMEOUT).await;
            let seen = answer.unwrap().seen_upstream();
            assert!(seen.forged().is_empty(), "{name}: {:?}", seen.forged());
        }

        let anonymous = send(http().get(gateway.url("/orders"))).await;
        let challenge = anonymous.expect(401, name).header("www-authenticate");
        assert!(challenge.starts_with("Bearer"), "{name}: {challenge}");
        let lacking = send(http().get(gateway.url("/admin/users")).bearer_auth(&reader)).await;
        assert!(lacking.expect(403, name).body.contains("insufficient-scope"), "{name}");
        gateways.push((name, gateway, in_outage));
    }
    authmesh.process().kill();
    for (name, gateway, in_outage) in gateways {
        let outage = send(http().get(gateway.url("/orders")).bearer_auth(&reader)).await;
        outage.expect(in_outage, name);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn rejections_apply_although_envoy_fails_open() {
    let mut provider = istio_provider();
    provider["failOpen"] = json!(true);
    provider["includeRequestBodyInCheck"] = json!({"maxRequestBytes": 4 << 20, "allowPartialMessage": true});
    let idp = MockProvider::start().await;
    let token = idp.token("alice");
    idp.down().await;
    let authmesh = Authmesh::start(&idp.issuer()).await;
    let upstream = Upstream::start().await;
    let gateway = Gateway::envoy_with(&Setup::istio(&provider), authmesh.address(), upstream.address()).await;

    let post = |bytes| http().post(gateway.url("/orders")).body(vec![b'x'; bytes]);
    send(post(1_000)).await.expect(401, "no token");
    // Envoy itself accepts bodies of up to 1 MiB.
    send(post((1 << 20) - 100)).await.expect(400, "the message is too long");
    let outage = send(post(0).bearer_auth(&token)).await;
    let retry = outage.expect(503, "the issuer is unavailable").header("retry-after");
    assert!(retry.parse::<u32>().is_ok_and(|seconds| seconds > 0), "{retry}");
}

#[tokio::test(flavor = "multi_thread")]
async fn envoy_passes_verified_client_certificates() {
    let authority = Authority::new();
    let server = authority.sign("server");
    let own = authority.sign("own");
    let other = authority.sign("other");
    let setup = Setup::contour(snippet("contour.yaml", "HTTPProxy")).with_client_certificates(&authority, &server);
    let idp = MockProvider::start().await;
    let authmesh = Authmesh::start(&idp.issuer()).await;
    let upstream = Upstream::start().await;
    let gateway = Gateway::envoy_with(&setup, authmesh.address(), upstream.address()).await;

    let read = |path: &std::path::Path| std::fs::read(path).unwrap();
    let pem = String::from_utf8(read(&own.certificate)).unwrap();
    let base64: String = pem.lines().filter(|line| !line.starts_with('-')).collect();
    let der = base64::engine::general_purpose::STANDARD.decode(base64).unwrap();
    let thumbprint = URL_SAFE_NO_PAD.encode(authmesh_core::possession::certificate_sha256(&der));
    let token = idp.token_with(json!({"cnf": {"x5t#S256": thumbprint}}));
    for (signed, expected) in [(Some(&own), 200), (Some(&other), 401), (None, 401)] {
        let root = reqwest::Certificate::from_pem(&read(authority.certificate())).unwrap();
        let mut client = reqwest::Client::builder().no_proxy().tls_certs_only([root]);
        if let Some(signed) = signed {
            let identity = [read(&signed.certificate), read(&signed.key)].concat();
            client = client.identity(reqwest::Identity::from_pem(&identity).unwrap());
        }
        let url = format!("https://{}/orders", gateway.address());
        let answer = send(client.build().unwrap().get(url).bearer_auth(&token)).await;
        answer.expect(expected, "only the certificate of the token proves it");
    }
}
