//! Runs the manual's settings for introspection, with the tokens that they must accept and reject.

use std::time::Duration;

use authmesh_test_support::authmesh::Authmesh;
use authmesh_test_support::client::{http, send};
use authmesh_test_support::manual::block;
use authmesh_test_support::mock_provider::MockProvider;
use authmesh_test_support::ports::Port;
use authmesh_test_support::process::{Process, command, started};
use authmesh_test_support::repository::root;
use authmesh_test_support::{now, tools};
use serde_json::json;

use super::super::steps::assert_has;

const OPAQUE_TOKENS: &str = "docs/providers/opaque-tokens.md";
const DJANGO_START_TIMEOUT: Duration = Duration::from_secs(90);
const SECRET: &str = "a-secret-at-the-provider";

/// A node with the settings of one code block.
struct RecipeNode {
    node: Authmesh,
    /// Every test node has a first issuer with fixed settings.
    _first_issuer: MockProvider,
    _secret: tempfile::NamedTempFile,
}

impl RecipeNode {
    async fn start(page: &str, substring: &str, url: &str) -> Self {
        let secret = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&secret, SECRET).unwrap();
        let recipe = block(page, substring)
            .text
            .replace("https://login.example.com", url)
            .replace("/run/secrets/orders-client-secret", secret.path().to_str().unwrap());
        let (issuer, danger) = recipe.split_once("[danger]\n").unwrap_or((&recipe, ""));

        let first_issuer = MockProvider::start().await;
        let node = Authmesh::builder(&first_issuer.issuer());
        Self {
            node: node.danger(danger).sections(issuer).start().await,
            _first_issuer: first_issuer,
            _secret: secret,
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn introspection_requires_the_audience_and_names_the_setting() {
    let idp = MockProvider::start().await;
    let recipe = RecipeNode::start(OPAQUE_TOKENS, "# the response's aud must contain it", &idp.issuer()).await;
    idp.activate("ours", json!({ "sub": "alice", "iat": now(), "aud": "orders-api" }));
    recipe.node.verify("ours").await.expect(200, "a token for this service");

    for (token, audience) in [("absent", json!(null)), ("empty", json!("")), ("list", json!([]))] {
        idp.activate(token, json!({ "sub": "alice", "iat": now(), "aud": audience }));
        let answer = recipe.node.verify(token).await;
        assert_has(&answer.expect(401, token).body, &["upstream.require_audience = false"]);
    }

    // A JWT supplies the audience that its response lacks.
    let jwt = idp.token("alice");
    let without_audience = idp.token_with(json!({ "aud": null }));
    for (token, status) in [(jwt, 200), (without_audience, 401)] {
        idp.activate(&token, json!({}));
        recipe.node.verify(&token).await.expect(status, "a JWT");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_recheck_needs_no_audience_in_the_response() {
    let idp = MockProvider::start().await;
    let recipe = RecipeNode::start("docs/sign-out/at-the-provider.md", "recheck = ", &idp.issuer()).await;
    let token = idp.token_with(json!({ "iat": now() - 60 }));
    idp.activate(&token, json!({}));

    recipe.node.verify(&token).await.expect(200, "a valid token");
    authmesh_test_support::eventually("the provider has confirmed the token", async || {
        let (_, explanation) = super::explain(&recipe.node, &[], &token);
        let recheck = explanation
            .lines()
            .find(|line| line.trim_start().starts_with("recheck"));
        recheck.is_some_and(|line| line.contains(" active"))
    })
    .await;
}

/// The responses have the members of `success_response` in Doorkeeper's `token_introspection.rb`, and the added `sub`.
#[tokio::test(flavor = "multi_thread")]
async fn the_settings_for_doorkeeper_accept_only_the_access_tokens_of_users() {
    let idp = MockProvider::start().await;
    let recipe = RecipeNode::start(OPAQUE_TOKENS, "/token_type", &idp.issuer()).await;
    for (token, subject, token_type, expiry, status) in [
        ("access", Some("7"), Some("Bearer"), Some(now() + 7200), 200),
        ("refresh", Some("7"), None, None, 401),
        ("without-user", None, Some("Bearer"), Some(now() + 7200), 401),
    ] {
        let response = json!({
            "scope": "read", "client_id": "shop", "iat": now(), "token_type": token_type, "exp": expiry, "sub": subject,
        });
        idp.activate(token, response);
        recipe.node.verify(token).await.expect(status, token);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_settings_for_django_oauth_toolkit_sign_a_user_out() {
    let (_django, port, _folder) = started(async || {
        let (port, folder) = (Port::reserve(), tempfile::tempdir().unwrap());
        let mut run = command(tools::python());
        run.arg(root().join("tests/e2e/fixtures/django/provider.py"));
        run.arg(port.number().to_string());
        run.arg(folder.path().join("database")).arg(SECRET);
        let mut django = Process::spawn("django", run);
        django.accepting(port.address(), DJANGO_START_TIMEOUT).await?;
        Ok((django, port, folder))
    })
    .await;
    let issue = async |client: &str, form: &[(&str, &str)]| {
        let request = http().post(port.url("/token/")).basic_auth(client, Some(SECRET));
        let response = send(request.form(form)).await.expect(200, client).json();
        response["access_token"].as_str().unwrap().to_owned()
    };
    let password = [("grant_type", "password"), ("username", "alice"), ("password", SECRET)];
    let of_alice = issue("shop", &password).await;
    let without_user = issue("orders-api", &[("grant_type", "client_credentials")]).await;

    let url = port.url("");
    let recipe = RecipeNode::start(OPAQUE_TOKENS, "issued_at_from_exp", &url).await;
    let node = &recipe.node;
    let answer = node.verify(&of_alice).await;
    assert_eq!(answer.expect(200, "before").header("x-auth-subject"), "alice");
    let answer = node.verify(&without_user).await;
    assert_has(&answer.expect(401, "no user").body, &["username is missing"]);

    let receipt = node.revoke(&json!({ "issuer": url, "subject": "alice" })).await;
    assert_eq!(receipt["succeeded"], true);
    assert_has(&node.verify(&of_alice).await.expect(401, "after").body, &["revoked"]);
}
