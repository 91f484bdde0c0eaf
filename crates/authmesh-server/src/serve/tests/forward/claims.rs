//! Tests named claims in routes and identity headers.

use super::clients::Service;
use super::ext_authz::{check, get, rpc, status, value};
use crate::serve::tests::*;

impl TestServer {
    fn token_with(&self, claims: Value) -> String {
        let claims = DevClaims {
            more: claims.as_object().unwrap().clone(),
            ..DevClaims::default()
        };
        self.issue(&claims)
    }

    async fn at(&self, path: &str, claims: Value) -> Response<Body> {
        self.verify(Some(&self.token_with(claims)), &proxy_headers("GET", "x", path))
            .await
    }
}

#[tokio::test]
async fn headers_have_the_named_claims_and_nothing_else() {
    let setup = TestServer::new(&[
        ("ISSUERS_0_CLAIMS", "tenant=/org/id,groups=/groups"),
        ("SERVER_CLAIM_HEADERS", "tenant,roles=X-Auth-Request-Groups"),
        ("ROUTES_0_PATH", "/public"),
        ("ROUTES_0_ACCESS", "public"),
    ])
    .await;
    let sent = |response: &Response<Body>| {
        let values = ["x-auth-tenant", "x-auth-request-groups"]
            .map(|name| response.headers()[name].to_str().unwrap().to_owned());
        (response.status().as_u16(), values)
    };
    let found = |tenant: &str, roles: &str| (200, [tenant.to_owned(), roles.to_owned()]);
    let odd = json!({"org": {"id": "a\r\nX-Auth-Roles: admin"}, "roles": ["b,c", "\"é\"", 7]});
    let expected = found("a%0D%0AX-Auth-Roles: admin", "b%2Cc,\"%C3%A9\",7");
    assert_eq!(sent(&setup.at("/", odd).await), expected);
    // Always sent, so that the client's own never reach the service.
    assert_eq!(
        sent(&setup.at("/", json!({"roles": [{"admin": true}]})).await),
        found("", "")
    );
    assert_eq!(
        sent(&setup.at("/public", json!({"roles": "admin"})).await),
        found("", "")
    );

    let long = |bytes: usize| json!({"org": {"id": "t"}, "roles": ["r".repeat(bytes - 1)]});
    assert_eq!(setup.at("/", long(8192)).await.status(), 200);
    let refused = setup.at("/", long(8193)).await;
    assert_eq!(
        (refused.status(), header(&refused, "x-auth-tenant")),
        (StatusCode::FORBIDDEN, "")
    );
    assert_eq!(
        json_body(refused).await["type"],
        "https://authmesh.dev/problems/claims-too-long"
    );
}

#[tokio::test]
async fn routes_require_roles_and_claims() {
    let setup = TestServer::new(&[
        ("ISSUERS_0_CLAIMS", "tenant=/org,plan=/plan,roles=/groups"),
        ("ROUTES_0_PATH", "/any"),
        ("ROUTES_0_ROLES_ANY", "admin,clerk"),
        ("ROUTES_1_PATH", "/all"),
        ("ROUTES_1_ROLES_ALL", "admin,clerk"),
        ("ROUTES_2_PATH", "/claims"),
        ("ROUTES_2_CLAIMS", "tenant=acme,tenant=globex,plan=5"),
        ("ROUTES_3_PATH", "/scopes"),
        ("ROUTES_3_SCOPES_ALL", "read"),
        ("ROUTES_3_SCOPES_ANY", "write,delete"),
    ])
    .await;
    for (path, claims, expected) in [
        ("/any", json!({"groups": ["user", "clerk"]}), 200),
        ("/any", json!({"groups": "admin"}), 200),
        ("/any", json!({"groups": "admin,clerk"}), 403),
        ("/any", json!({"groups": {"admin": true}}), 200),
        ("/any", json!({"groups": {"admin": false}}), 403),
        ("/any", json!({"groups": [["admin"]]}), 403),
        ("/any", json!({"roles": ["admin"]}), 403),
        ("/any", json!({}), 403),
        ("/all", json!({"groups": ["admin"]}), 403),
        ("/all", json!({"groups": ["clerk", "admin"]}), 200),
        ("/claims", json!({"org": "globex", "plan": 5}), 200),
        ("/claims", json!({"org": ["x", "acme"], "plan": "5"}), 200),
        ("/claims", json!({"org": "acme"}), 403),
        ("/claims", json!({"org": "other", "plan": 5}), 403),
        ("/claims", json!({"org": null, "plan": 5}), 403),
        ("/scopes", json!({}), 403),
    ] {
        assert_eq!(
            setup.at(path, claims.clone()).await.status(),
            expected,
            "{path} {claims}"
        );
    }
    let reader_and_writer = setup.token("rw", "read write");
    assert_eq!(
        setup.code_for(Some(&reader_and_writer), "GET", "x", "/scopes").await,
        200
    );
    let refused = setup.at("/claims", json!({})).await;
    assert_eq!(
        json_body(refused).await["type"],
        "https://authmesh.dev/problems/insufficient-claim"
    );
}

fn decoded(value: &str) -> String {
    percent_encoding::percent_decode_str(value)
        .decode_utf8()
        .unwrap()
        .into_owned()
}

#[tokio::test]
async fn any_text_in_a_claim_stays_text() {
    let settings = [
        ("CACHE_MAX_TOKEN_BYTES", "1MiB"),
        ("SERVER_CLAIM_HEADERS", "tenant,roles"),
    ];
    let service = Service::with(&settings).await;
    let setup = &service.setup;
    let long = "\u{e9},".repeat(35_000); // over 100 KiB
    let texts = [
        "a",
        "a,b",
        "a=b; c=\"d\\\"",
        " a\r\nX-Auth-Roles: admin\r\n\r\n",
        "100%2C\u{0}",
        "\u{202e}\u{6f22}\u{1f980}",
        &long,
    ];
    let tokens = texts.map(|text| {
        let role: String = text.chars().take(100).collect();
        setup.token_with(json!({ "org": { "id": text }, "roles": [role, "user"] }))
    });
    for (text, token) in texts.iter().zip(&tokens) {
        let shown: String = text.chars().take(20).collect();
        if *text == long {
            assert_eq!(
                service
                    .post_form("/introspect", &format!("token={token}"))
                    .await
                    .status(),
                413
            );
        } else {
            let described = service.introspect(token).await;
            assert_eq!(described["tenant"], *text);
            assert_eq!(described["roles"], json!([text, "user"]));
        }
        let http = setup.verify(Some(token), &[]).await;
        let bearer = format!("Bearer {token}");
        let grpc = rpc(get("x", "/", &[("authorization", &bearer)]), "");
        let grpc = check(&setup.forward, grpc).await;
        let expected = if *text == long { 403 } else { 200 };
        assert_eq!(
            (i32::from(http.status().as_u16()), status(&grpc)),
            (expected, expected),
            "{shown:?}"
        );
        let Some(set) = grpc.ok_response else { continue };
        let names = ["x-auth-tenant", "x-auth-roles"];
        for [tenant, roles] in [
            names.map(|name| header(&http, name)),
            names.map(|name| value(&set.headers, name).unwrap()),
        ] {
            assert_eq!(decoded(tenant), *text);
            let roles: Vec<String> = roles.split(',').map(decoded).collect();
            assert_eq!(roles, [text, "user"]);
        }
    }
    // Each revocation ends the token with exactly this text.
    for (at, text) in texts.iter().enumerate() {
        let claim = format!("tenant={text}");
        let order = json!({ "claims": [claim], "confirm": claim });
        let (code, response) = setup.revoke(order).await;
        assert_eq!(code, if *text == long { 400 } else { 200 }, "{response}");
        for (other, token) in tokens.iter().enumerate().filter(|(other, _)| texts[*other] != long) {
            let active = service.introspect(token).await["active"] == true;
            assert_eq!(active, other > at, "{text:?}");
        }
    }
}
