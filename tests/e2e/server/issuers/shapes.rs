//! Valid tokens and keys work in the shapes in which real providers and gateways send them.

use authmesh_core::jose::pair::KeyPair;
use authmesh_core::jose::{Algorithm, base64url};
use authmesh_test_support::client::{http, send};
use authmesh_test_support::cluster::{Cluster, NoRedis};
use authmesh_test_support::gateway::{Gateway, Kind};
use authmesh_test_support::ports::Port;
use authmesh_test_support::upstream::Upstream;
use authmesh_test_support::{forge, now, repository};
use serde_json::{Value, json};

use super::*;

/// `cnf` is that of Keycloak 26.7.3.
#[tokio::test(flavor = "multi_thread")]
async fn a_dpop_token_of_keycloak_needs_only_its_proof() {
    let idp = MockProvider::start().await;
    let key = KeyPair::generate(Algorithm::ES256).unwrap();
    let node = start(&idp, "", &keycloak(&idp)).await;
    let cnf = json!({ "jkt": base64url::encode(&key.thumbprint()), "kc-jkt-type": "DPoP" });
    let token = idp.token_with(json!({ "iss": KEYCLOAK, "typ": "DPoP", "azp": "web", "cnf": cnf }));
    let hash = aws_lc_rs::digest::digest(&aws_lc_rs::digest::SHA256, token.as_bytes());
    let claims = json!({
        "jti": "j1", "htm": "GET", "htu": "https://api.example.com/", "iat": now(), "ath": base64url::encode(hash.as_ref()),
    });
    let header = json!({ "alg": "ES256", "typ": "dpop+jwt", "jwk": key.jwk("holder") });
    let request = http()
        .get(format!("http://{}/verify", node.address()))
        .header("X-Forwarded-Method", "GET")
        .header("X-Original-URL", "https://api.example.com/")
        .header("Authorization", format!("DPoP {token}"))
        .header("DPoP", key.jws(&header, claims.to_string().as_bytes()).unwrap());
    send(request).await.expect(200, "with a proof");
    node.verify(&token).await.expect(401, "without a proof");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_encryption_key_of_keycloak_causes_no_warning() {
    let idp = MockProvider::start().await;
    let recorded = repository::read("crates/authmesh-oidc/tests/recorded/keycloak/jwks.json");
    let mut keys: Vec<Value> =
        serde_json::from_value(serde_json::from_str::<Value>(&recorded).unwrap()["keys"].take()).unwrap();
    assert!(keys.iter().any(|key| key["use"] == "enc"));
    keys.push(json!({ "kty": "LATTICE" }));
    idp.publish_also(&keys);
    let mut node = start(&idp, "", "").await;
    log_line(&mut node, "the issuer has a new JWKS").await;
    let log = node.process().log();
    let warnings: Vec<&str> = log.lines().filter(|line| line.contains("unusable key")).collect();
    assert!(
        matches!(warnings[..], [only] if only.contains("kty is not")),
        "{warnings:#?}"
    );
}

/// A node that receives logout tokens as Hydra 2.3.0 sends them: with `sid`, but without `sub` and `exp`.
struct Hydra {
    idp: MockProvider,
    key: KeyPair,
    logout: Port,
    node: Authmesh,
}

impl Hydra {
    async fn start(settings: &str) -> Self {
        let idp = MockProvider::start().await;
        let logout = Port::reserve();
        let key = KeyPair::generate(Algorithm::EdDSA).unwrap();
        idp.publish_also(&[key.jwk("logout")]);
        let settings = format!("{settings}logout.client_ids = \"web\"\nlogout.require_exp = false\n");
        let node = start(
            &idp,
            &settings,
            &format!("[logout]\nlisten = \"{}\"\n", logout.address()),
        )
        .await;
        Self { idp, key, logout, node }
    }

    async fn log_out(&self, key: &KeyPair, session: &str) -> u16 {
        let claims = json!({
            "iss": self.idp.issuer(), "aud": ["web"], "iat": now(), "jti": "j1", "sid": session,
            "events": { "http://schemas.openid.net/event/backchannel-logout": {} },
        });
        let header = json!({ "alg": "EdDSA", "kid": "logout", "typ": "JWT" });
        let token = key.jws(&header, claims.to_string().as_bytes()).unwrap();
        let request = http().post(self.logout.url("/backchannel-logout"));
        send(request.form(&[("logout_token", token)])).await.status
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn logout_tokens_revoke_opaque_tokens() {
    let hydra = Hydra::start(INTROSPECTION).await;
    for session in ["s1", "s2"] {
        let claims = forge::claims(&hydra.idp.token_with(json!({ "sid": session })));
        hydra.idp.activate(&format!("ory_at_{session}"), claims);
    }
    let stranger = KeyPair::generate(Algorithm::EdDSA).unwrap();
    assert_eq!(hydra.log_out(&stranger, "s1").await, 400);
    hydra.node.verify("ory_at_s1").await.expect(200, "before the logout");
    assert_eq!(hydra.log_out(&hydra.key, "s1").await, 200);
    hydra.node.verify("ory_at_s1").await.expect(401, "after the logout");
    hydra.node.verify("ory_at_s2").await.expect(200, "another session");
    assert_has(&run(&hydra.node, &["status"], "").1, &["issuers 1 of 1 ok"]);
    let signed = hydra.idp.token("bob");
    hydra
        .node
        .verify(&signed)
        .await
        .expect(401, "the JWKS does not replace introspection");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_logout_token_without_sub_is_named_as_the_cause() {
    for (claims, effect) in [
        (json!({}), "revoked nothing"),
        (json!({ "sid": "s1" }), "only the token's session"),
    ] {
        let mut hydra = Hydra::start("logout.covers = \"subject\"\n").await;
        hydra
            .node
            .verify(&hydra.idp.token_with(claims))
            .await
            .expect(200, "before the logout");
        assert_eq!(hydra.log_out(&hydra.key, "s1").await, 200);
        let line = log_line(&mut hydra.node, "covers = ").await;
        assert_has(&line, &["no subject (sub)", effect]);
        assert!(!line.contains("set issuers[].logout.covers"), "{line}");
    }
}

/// Starts a node with a key ring, and these further settings of the section `server`.
async fn start_with_ring(cluster: &Cluster<&MockProvider, NoRedis>, server: &str, more: &str) -> Authmesh {
    let node = cluster.node("a");
    node.server(server).sections(more).start().await
}

/// Hydra writes `scp` as a list, and zitadel/oidc cannot parse a list in `scope`.
#[tokio::test(flavor = "multi_thread")]
async fn the_scope_of_an_introspection_response_is_a_string_or_absent() {
    let idp = MockProvider::start().await;
    let cluster = Cluster::new(&idp, NoRedis);
    let node = start_with_ring(&cluster, "clients = \"billing=orders-api\"\n", "").await;
    let (_, secret, _) = node.command(&["client-secret", "billing"]);
    for (claims, expected) in [
        (json!({ "scope": [] }), None),
        (json!({ "scp": [] }), None),
        (json!({ "scope": ["a", "b"] }), Some(json!("a b"))),
    ] {
        let form = [("token", &*idp.token_with(claims))];
        let response = node
            .post_form("/introspect", ("billing", secret.trim()), &form)
            .await
            .json();
        assert_eq!(
            (&response["active"], response.get("scope")),
            (&json!(true), expected.as_ref())
        );
    }
}

/// The roles have Zitadel's shape, and the organizations that of Keycloak's mapper with `addOrganizationId`.
#[tokio::test(flavor = "multi_thread")]
async fn the_keys_of_an_object_count_in_routes_headers_and_revocations() {
    let idp = MockProvider::start().await;
    let cluster = Cluster::new(&idp, NoRedis);
    let route = "[[routes]]\npath = \"/reports\"\nroles_any = [\"admin\"]\n";
    let node = start_with_ring(&cluster, "", &(keycloak(&idp) + route)).await;
    let user = |role: &str, organization: &str| {
        idp.token_with(json!({
            "iss": KEYCLOAK, "typ": "Bearer", "azp": "web",
            "roles": { role: { "201926742074524083": "acme.example.com" } },
            "organization": { organization: { "id": "42c3e46f-2477-44d7-a85b-d3b43f6b31fa" } },
        }))
    };
    let admin = user("admin", "globex");
    let viewer = user("viewer", "acme");
    let answer = node.verify_path("/reports", &admin).await;
    let headers = ["x-auth-roles", "x-auth-tenant"].map(|name| answer.expect(200, "an admin").header(name));
    assert_eq!(headers, ["admin", "globex"]);
    node.verify_path("/reports", &viewer).await.expect(403, "a viewer");

    let revoke = [
        "revoke",
        "--issuer",
        KEYCLOAK,
        "--claim",
        "tenant=globex",
        "--why",
        "left",
        "--strict",
        "--yes",
    ];
    let (code, text) = run(&node, &revoke, "");
    assert_eq!(code, 0, "{text}");
    node.verify(&admin).await.expect(401, "of the revoked organization");
    node.verify(&viewer).await.expect(200, "of another organization");
}

/// Each proxy's snippet is changed as `docs/proxies/forward-auth.md` says.
#[tokio::test(flavor = "multi_thread")]
async fn every_proxy_can_pass_the_token_in_another_header() {
    let idp = MockProvider::start().await;
    let upstream = Upstream::start().await;
    let node = Authmesh::builder(&idp.issuer())
        .server("token_header = \"X-API-Key\"\n")
        .start()
        .await;
    let alice = idp.token("alice");
    let bob = idp.token("bob");
    let nginx = "proxy_set_header X-API-Key $http_x_api_key; proxy_set_header Authorization ";
    let envoy = format!("- exact: x-api-key\n{:26}- exact: cookie", "");
    for (kind, edit) in [
        (Kind::Nginx, Some(("proxy_set_header Authorization ", nginx))),
        (
            Kind::Haproxy,
            Some(("credentials = { ", "credentials = { \"x-api-key\", ")),
        ),
        (Kind::Caddy, None),
        (Kind::Envoy, Some(("- exact: cookie", envoy.as_str()))),
        (Kind::EnvoyGrpc, None),
    ] {
        let proxy = Gateway::start_edited(kind, node.address(), upstream.address(), edit).await;
        let request = || http().get(proxy.url("/orders"));
        for request in [request().header("X-API-Key", &alice), request().bearer_auth(&alice)] {
            let seen = send(request).await.seen_upstream();
            assert_eq!(seen.all("x-auth-subject"), ["alice"], "{kind:?}");
        }
        let both = request().header("X-API-Key", &alice).bearer_auth(&bob);
        send(both).await.expect(400, &format!("two users at {kind:?}"));
    }
}
