//! Valid tokens of each provider, and tokens that must be refused.

use authmesh_oidc::presets::{self, Preset};
use serde_json::{Value, json};

use crate::fixture::NOW;
use crate::presets::{PresetNode, Token};

const TENANT: &str = "8eaef023-2b34-4da1-9baa-8bc8c9d6a490";
const OTHER_TENANT: &str = "72f988bf-86f1-41af-91ab-2d7cd011db47";

/// Checks that good tokens are accepted, and that the first one is refused after each mistake: an error code, with the
/// changed claims or the other type that cause it.
async fn check(recorded: &str, preset: Preset, requested_urls: &[impl AsRef<str>], good: &[Token], mistakes: Value) {
    let setup = PresetNode::of(recorded, preset.build().unwrap()).await;
    for token in good {
        assert_eq!(setup.verify(token).await, "accepted", "{}", token.claims);
    }
    let of_every_provider = json!([
        ["expired", {"exp": NOW - 600}],
        ["missing_claim", {"exp": null}],
        ["wrong_issuer", {"iss": "https://evil.example.com"}],
        ["wrong_type", "logout+jwt"],
        ["lifetime_too_long", {"exp": NOW + 40 * 86_400}],
    ]);
    let all = [mistakes, of_every_provider];
    for mistake in all.iter().flat_map(|list| list.as_array().unwrap()) {
        let token = match &mistake[1] {
            Value::String(typ) => good[0].of_type(typ),
            changes => good[0].but(changes.clone()),
        };
        assert_eq!(setup.verify(&token).await, mistake[0], "{mistake}");
    }
    let requested_urls: Vec<&str> = requested_urls.iter().map(AsRef::as_ref).collect();
    assert_eq!(setup.end().await, requested_urls, "each document is fetched once");
}

pub(crate) fn token(typ: &str, claims: Value) -> Token {
    let typ = Some(typ.to_owned());
    Token { typ, claims }
}

#[tokio::test]
async fn oidc() {
    let preset = presets::oidc("https://login.example.com").unwrap().audience("orders");
    let requested_urls = [
        "https://login.example.com/.well-known/openid-configuration",
        "https://login.example.com/keys",
    ];
    let claims = json!({"iss": "https://login.example.com", "sub": "alice", "aud": "orders", "client_id": "app",
        "jti": "1", "iat": NOW, "exp": NOW + 300});
    let good = token("at+jwt", claims);
    let mistakes = json!([
        ["wrong_audience", {"aud": "billing"}],
        ["missing_claim", {"aud": null}],
        ["wrong_issuer", {"iss": "https://login.example.com/"}],
    ]);
    check("oidc", preset, &requested_urls, &[good], mistakes).await;
}

#[tokio::test]
async fn auth0() {
    let api = "https://orders.example.com";
    let preset = presets::auth0("acme.eu.auth0.com").unwrap().audience(api);
    let requested_urls = [
        "https://acme.eu.auth0.com/.well-known/openid-configuration",
        "https://acme.eu.auth0.com/.well-known/jwks.json",
    ];
    let userinfo = "https://acme.eu.auth0.com/userinfo";
    let own = json!({"iss": "https://acme.eu.auth0.com/", "sub": "auth0|123456", "aud": [api, userinfo],
        "azp": "my_client_id", "iat": NOW, "exp": NOW + 86_400, "scope": "openid profile read:orders"});
    let good = token("JWT", own);
    let rfc9068 = json!({"azp": null, "client_id": "my_client_id", "jti": "73Wak"});
    let rfc9068 = good.of_type("at+jwt").but(rfc9068);
    let machine = good.but(json!({"sub": "my_client_id@clients", "aud": api, "gty": "client-credentials"}));
    let id = json!({"aud": "my_client_id", "azp": null, "nonce": "n", "email": "a@example.com", "sid": "s"});
    let mistakes = json!([
        ["wrong_audience", id],
        ["wrong_audience", {"aud": "https://billing.example.com"}],
        ["wrong_issuer", {"iss": "https://acme.eu.auth0.com"}],
        ["wrong_issuer", {"iss": "https://other.eu.auth0.com/"}],
    ]);
    check("auth0", preset, &requested_urls, &[good, rfc9068, machine], mistakes).await;
}

#[tokio::test]
async fn okta() {
    let preset = presets::okta("acme.okta.com", "default")
        .unwrap()
        .audience("api://default");
    let requested_urls = [
        "https://acme.okta.com/oauth2/default/.well-known/openid-configuration",
        "https://acme.okta.com/oauth2/default/v1/keys",
    ];
    let claims = json!({"ver": 1, "jti": "AT.0mP4JKAZX1iACIT4vbEDF7LpvDVjxypPMf0D7uX39RE",
        "iss": "https://acme.okta.com/oauth2/default", "aud": "api://default", "sub": "alice@example.com",
        "iat": NOW, "exp": NOW + 3_600, "cid": "0oabucvyc38HLL1ef0h7", "uid": "00uid4BxXw6I6TV4m0g3", "scp": ["openid"]});
    let good = Token { typ: None, claims };
    // The ID token of an app whose client ID is also the audience of the authorization server.
    let id = json!({"cid": null, "uid": null, "scp": null, "jti": "ID.1", "amr": ["pwd"], "idp": "00o1"});
    let org = json!({"iss": "https://acme.okta.com", "aud": "https://acme.okta.com"});
    let mistakes = json!([
        ["missing_claim", id],
        ["wrong_audience", {"aud": "0oabucvyc38HLL1ef0h7"}],
        ["wrong_issuer", org],
        ["wrong_type", "application/okta-internal-at+jwt"],
        ["wrong_issuer", {"iss": "https://acme.okta.com/oauth2/other"}],
    ]);
    check("okta", preset, &requested_urls, &[good], mistakes).await;
}

#[tokio::test]
async fn keycloak() {
    let preset = presets::keycloak("sso.example.com", "acme").unwrap().audience("orders");
    let requested_urls = [
        "https://sso.example.com/realms/acme/.well-known/openid-configuration",
        "https://sso.example.com/realms/acme/protocol/openid-connect/certs",
    ];
    let claims = json!({"exp": NOW + 300, "iat": NOW, "auth_time": NOW - 5, "jti": "onrtac:1", "iss": "https://sso.example.com/realms/acme",
        "aud": ["orders", "account"], "sub": "f2a7c1de-0000-4000-8000-000000000001", "typ": "Bearer", "azp": "shop", "sid": "s1", "acr": "1",
        "realm_access": {"roles": ["offline_access"]}, "scope": "openid email profile", "preferred_username": "alice"});
    let mut bound = claims.clone();
    bound["typ"] = json!("DPoP");
    let good = token("JWT", claims);
    let bound = token("JWT", bound);
    let mistakes = json!([
        ["wrong_claim", {"typ": "ID"}],
        ["wrong_claim", {"typ": "Refresh"}],
        ["wrong_claim", {"typ": "Offline"}],
        ["wrong_claim", {"typ": "Logout"}],
        ["wrong_claim", {"typ": "Serialized-ID"}],
        ["wrong_claim", {"typ": "bearer"}],
        // The ID token of an API that is itself a client.
        ["wrong_claim", {"typ": "ID", "aud": "orders", "azp": "orders"}],
        ["missing_claim", {"typ": null}],
        ["wrong_audience", {"aud": "account"}],
        ["wrong_issuer", {"iss": "https://sso.example.com/realms/other"}],
    ]);
    let rfc9068 = good.of_type("at+jwt");
    check("keycloak", preset, &requested_urls, &[good, rfc9068, bound], mistakes).await;
}

#[tokio::test]
async fn entra() {
    let preset = presets::entra(TENANT)
        .unwrap()
        .audience("6e74172b-be56-4843-9ff4-e66a39bb12e3");
    let requested_urls = [
        format!("https://login.microsoftonline.com/{TENANT}/v2.0/.well-known/openid-configuration"),
        format!("https://login.microsoftonline.com/{TENANT}/discovery/v2.0/keys"),
    ];
    let good = token("JWT", entra_v2());
    let mistakes = json!([
        // The ID token of an app that is its own API.
        ["missing_claim", {"azp": null, "azpacr": null, "scp": null, "nonce": "n"}],
        ["wrong_audience", {"aud": "00000003-0000-0000-c000-000000000000"}],
        ["wrong_claim", {"tid": OTHER_TENANT}],
        ["wrong_claim", {"ver": "1.0"}],
        ["missing_claim", {"scp": null}],
        ["wrong_issuer", {"iss": format!("https://login.microsoftonline.com/{OTHER_TENANT}/v2.0"), "tid": OTHER_TENANT}],
        ["wrong_issuer", {"iss": format!("https://sts.windows.net/{TENANT}/"), "ver": "1.0"}],
    ]);
    let long = good.but(json!({"exp": NOW + 28 * 3_600}));
    let application = good.but(json!({"scp": null, "roles": ["Orders.Read"]}));
    check("entra", preset, &requested_urls, &[good, long, application], mistakes).await;
}

#[tokio::test]
async fn a_key_of_entra_signs_only_for_its_tenant() {
    for (tenant, expected) in [
        (TENANT, "accepted"),
        ("{tenantid}", "accepted"),
        (OTHER_TENANT, "unknown_key"),
    ] {
        let provider = presets::entra(TENANT).unwrap().danger_any_audience().build().unwrap();
        let key_issuer = format!("https://login.microsoftonline.com/{tenant}/v2.0");
        let node = PresetNode::with_key_issuer(provider, Some(&key_issuer)).await;
        assert_eq!(node.verify(&token("JWT", entra_v2())).await, expected, "{tenant}");
    }
}

pub(crate) fn entra_v2() -> Value {
    json!({"aud": "6e74172b-be56-4843-9ff4-e66a39bb12e3", "iss": format!("https://login.microsoftonline.com/{TENANT}/v2.0"),
        "iat": NOW, "nbf": NOW, "exp": NOW + 4_500, "aio": "AXQAi/8IAAAA", "azp": "6e74172b-be56-4843-9ff4-e66a39bb12e3", "azpacr": "0",
        "name": "Abe Lincoln", "oid": "690222be-ff1a-4d56-abd1-7e4f7d38e474", "preferred_username": "abeli@example.com", "rh": "I",
        "scp": "access_as_user", "sub": "HKZpfaHyWadeOouYlitjrI-KffTm222X5rrV3xDqfKQ", "tid": TENANT, "uti": "fqiBqXLPj0eQa82S-IYFAA", "ver": "2.0"})
}

#[tokio::test]
async fn entra_v1() {
    let preset = presets::entra_v1(TENANT).unwrap().audience("api://orders");
    let requested_urls = [
        format!("https://login.microsoftonline.com/{TENANT}/.well-known/openid-configuration"),
        format!("https://login.microsoftonline.com/{TENANT}/discovery/keys"),
    ];
    let claims = json!({"aud": "api://orders", "iss": format!("https://sts.windows.net/{TENANT}/"), "iat": NOW, "nbf": NOW, "exp": NOW + 3_900,
        "acr": "1", "amr": ["wia"], "appid": "75dbe77f-10a3-4e59-85fd-8c127544f17c", "appidacr": "0", "name": "abeli",
        "oid": "02223b6b-aa1d-42d4-9ec0-1b2bb9194438", "scp": "user_impersonation", "sub": "l3_roISQU222bULS9yi2k0XpqpOiMz5H3ZACo1GeXA",
        "tid": TENANT, "uti": "FVsGxYXI30-TuikuuUoFAA", "ver": "1.0"});
    let good = token("JWT", claims);
    let mistakes = json!([
        ["missing_claim", {"appid": null}],
        ["wrong_audience", {"aud": "https://graph.microsoft.com"}],
        ["wrong_claim", {"tid": OTHER_TENANT}],
        ["wrong_claim", {"ver": "2.0"}],
        ["missing_claim", {"scp": null}],
        ["wrong_issuer", {"iss": format!("https://sts.windows.net/{TENANT}")}],
        ["wrong_issuer", {"iss": format!("https://sts.windows.net/{OTHER_TENANT}/")}],
    ]);
    check("entra-v1", preset, &requested_urls, &[good], mistakes).await;
}

#[tokio::test]
async fn google() {
    let app = "1008719970978-hb24n2dstb40o45d4feuo2ukqmcc6381.apps.googleusercontent.com";
    let preset = presets::google().unwrap().audience(app);
    let requested_urls = [
        "https://accounts.google.com/.well-known/openid-configuration",
        "https://www.googleapis.com/oauth2/v3/certs",
    ];
    let claims = json!({"iss": "https://accounts.google.com", "azp": app, "aud": app, "sub": "110169484474386276334",
        "email": "testuser@example.com", "email_verified": true, "iat": NOW, "exp": NOW + 3_600, "name": "Test User"});
    let good = token("JWT", claims);
    let mistakes = json!([
        ["wrong_audience", {"aud": "another-app.apps.googleusercontent.com"}],
        ["wrong_issuer", {"iss": "accounts.google.com"}],
        ["wrong_type", "at+jwt"],
    ]);
    check("google", preset, &requested_urls, &[good], mistakes).await;
}

#[tokio::test]
async fn cognito() {
    let pool = "eu-central-1_AbCdEf123";
    let issuer = format!("https://cognito-idp.eu-central-1.amazonaws.com/{pool}");
    let preset = presets::cognito("eu-central-1", pool)
        .unwrap()
        .audience("3n4b5urk1ft4fl3mg5e62d9ado")
        .audience("https://orders.example.com");
    let requested_urls = [
        format!("{issuer}/.well-known/openid-configuration"),
        format!("{issuer}/.well-known/jwks.json"),
    ];
    let claims = json!({"sub": "aaaaaaaa-bbbb-cccc-dddd-eeeeeeeeeeee", "cognito:groups": ["admin"], "iss": issuer, "version": 2,
        "client_id": "3n4b5urk1ft4fl3mg5e62d9ado", "origin_jti": "o1", "event_id": "e1", "token_use": "access",
        "scope": "aws.cognito.signin.user.admin phone openid", "auth_time": NOW, "exp": NOW + 3_600, "iat": NOW, "jti": "j1",
        "username": "my-test-user"});
    let good = Token { typ: None, claims };
    let id =
        json!({"token_use": "id", "aud": "3n4b5urk1ft4fl3mg5e62d9ado", "client_id": null, "email": "a@example.com"});
    let mistakes = json!([
        ["missing_claim", id],
        ["wrong_claim", {"token_use": "id"}],
        ["wrong_audience", {"client_id": "1example23456789"}],
        ["wrong_audience", {"aud": "https://partner.example.net"}],
        // aud would match, but client_id must match too.
        ["wrong_audience", {"client_id": "1example23456789", "aud": "3n4b5urk1ft4fl3mg5e62d9ado"}],
        ["wrong_issuer", {"iss": "https://cognito-idp.eu-central-1.amazonaws.com/eu-central-1_Other1234"}],
    ]);
    let bound = good.but(json!({"aud": "https://orders.example.com"}));
    check("cognito", preset, &requested_urls, &[good, bound], mistakes).await;
}

#[tokio::test]
async fn clerk() {
    let preset = presets::clerk("clerk.example.com")
        .unwrap()
        .audience("https://app.example.com");
    let claims = json!({"azp": "https://app.example.com", "exp": NOW + 60, "fva": [7, -1], "iat": NOW, "iss": "https://clerk.example.com",
        "jti": "1234567890", "nbf": NOW - 10, "sid": "sess_123", "sts": "active", "sub": "user_123", "v": 2});
    let good = token("JWT", claims);
    let mistakes = json!([
        ["wrong_audience", {"azp": "https://evil.example.com"}],
        ["missing_claim", {"azp": null}],
        ["wrong_audience", {"azp": "https://app.example.com/"}],
        ["wrong_claim", {"sts": "pending"}],
        // A token from a JWT template, for another service.
        ["missing_claim", {"sid": null, "aud": "hasura", "exp": NOW + 600}],
        ["wrong_issuer", {"iss": "https://other.clerk.accounts.dev"}],
    ]);
    let requested_urls = ["https://clerk.example.com/.well-known/jwks.json"];
    let without_status = good.but(json!({"sts": null}));
    check("clerk", preset, &requested_urls, &[good, without_status], mistakes).await;
}

#[tokio::test]
async fn frontegg() {
    let preset = presets::frontegg("acme.frontegg.com")
        .unwrap()
        .audience("b6adfe4c-d695-4c04-b95f-3ec9fd0c6cca");
    let claims = json!({"sub": "user-123-456", "name": "Alice", "email": "a@example.com", "email_verified": true, "type": "userToken",
        "tenantId": "tenant-1", "tenantIds": ["tenant-1"], "roles": ["Admin"], "permissions": ["fe.secure.read"], "metadata": {},
        "aud": "b6adfe4c-d695-4c04-b95f-3ec9fd0c6cca", "iss": "https://acme.frontegg.com", "iat": NOW, "exp": NOW + 3_600});
    let good = token("JWT", claims);
    let machine = good.but(json!({"type": "tenantApiToken", "createdByUserId": "u1", "email": null}));
    let mistakes = json!([
        ["wrong_claim", {"type": "userAccessToken"}],
        ["missing_claim", {"type": null}],
        ["missing_claim", {"tenantId": null}],
        ["wrong_audience", {"aud": "another-environment"}],
        ["wrong_issuer", {"iss": "https://other.frontegg.com"}],
    ]);
    let requested_urls = ["https://acme.frontegg.com/.well-known/jwks.json"];
    check("frontegg", preset, &requested_urls, &[good, machine], mistakes).await;
}

#[tokio::test]
async fn hydra() {
    let preset = presets::hydra("https://acme.projects.oryapis.com")
        .unwrap()
        .audience("https://orders.example.com");
    let requested_urls = [
        "https://acme.projects.oryapis.com/.well-known/openid-configuration",
        "https://acme.projects.oryapis.com/.well-known/jwks.json",
    ];
    let claims = json!({"aud": ["https://orders.example.com"], "client_id": "4d1f9c2e", "exp": NOW + 3_600, "ext": {}, "iat": NOW,
        "iss": "https://acme.projects.oryapis.com", "jti": "j1", "nbf": NOW, "scp": ["openid", "offline"], "sub": "alice"});
    let good = token("JWT", claims);
    let id = json!({"client_id": null, "ext": null, "scp": null, "at_hash": "h", "auth_time": 1, "sid": "s"});
    let mistakes = json!([
        ["missing_claim", id],
        ["wrong_audience", {"aud": []}],
        ["wrong_audience", {"aud": ["4d1f9c2e"]}],
        ["wrong_issuer", {"iss": "https://acme.projects.oryapis.com/"}],
    ]);
    check("hydra", preset, &requested_urls, &[good], mistakes).await;
}
