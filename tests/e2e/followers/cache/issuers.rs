//! `/verify` and the three packages give the same status for every kind of issuer.

use authmesh_test_support::fleet::Program;
use authmesh_test_support::mock_provider::{self, Endpoint, MockProvider, Reply, Request};
use authmesh_test_support::servers::{Language, Servers};
use authmesh_test_support::{forge, now};
use serde_json::json;

use super::deployment::{Deployment, OTHER_AUDIENCE};
use crate::followers::NAME;

/// The status at `/verify`, and that in the packages.
type Statuses = (u16, u16);
const VALID: Statuses = (200, 200);
const INVALID: Statuses = (401, 401);
/// The issuer accepts tokens for other services too. Only a package tells the node which service is calling.
const ELSEWHERE: Statuses = (200, 401);

const AUDIENCES: [Option<&str>; 3] = [Some(NAME), Some(OTHER_AUDIENCE), None];

/// How an issuer validates, whether it has an audience, its other setting, and the status for each of [`AUDIENCES`].
const ISSUERS: [(&str, bool, &str, [Statuses; 3]); 8] = [
    ("signature", true, "", [VALID, INVALID, INVALID]),
    ("signature", true, "audience_optional = true", [VALID, INVALID, VALID]),
    ("signature", false, "", [VALID, ELSEWHERE, VALID]),
    ("introspection", true, "", [VALID, INVALID, INVALID]),
    (
        "introspection",
        true,
        "upstream.require_audience = false",
        [VALID, INVALID, VALID],
    ),
    ("introspection", false, "", [VALID, ELSEWHERE, VALID]),
    ("userinfo", true, "", [VALID, INVALID, INVALID]),
    ("userinfo", false, "", [VALID, ELSEWHERE, VALID]),
];

/// A description, a token and its status.
type Case = (String, String, Statuses);

/// A provider whose userinfo response has all claims of the token, so that it can have an audience.
fn echo_claims(request: &Request) -> Reply {
    let url = format!("http://{}", request.header("host").unwrap());
    let body = match request.endpoint() {
        Endpoint::UserInfo => forge::claims(request.header("authorization").unwrap()),
        _ => {
            json!({ "issuer": url, "jwks_uri": format!("{url}/jwks"), "userinfo_endpoint": format!("{url}/userinfo") })
        }
    };
    mock_provider::json(&body.to_string())
}

/// The cases for the issuers that every deployment has: opaque tokens, and the token records.
async fn own_cases(deployment: &Deployment) -> Vec<Case> {
    let key = deployment.api_key("alice").await["value"].as_str().unwrap().to_owned();
    let [session, _] = deployment.session("alice").await;
    let mut cases = vec![("API key".into(), key, VALID), ("session".into(), session, VALID)];
    for (audience, status) in AUDIENCES.into_iter().zip([VALID, INVALID, INVALID]) {
        let token = format!("opaque-for-{}", audience.unwrap_or("anyone"));
        let claims = json!({ "sub": "alice", "aud": audience, "iat": now() });
        deployment.introspected.activate(&token, claims);
        cases.push((token.clone(), token, status));
    }
    // The records sign no token without an audience.
    for (audience, status) in [(NAME, VALID), (OTHER_AUDIENCE, ELSEWHERE)] {
        let request = json!({ "subject": "alice", "audience": audience });
        let signed = deployment.call_records("/v1/sign", &request).await;
        let token = signed.expect(200, audience).json()["access_token"]
            .as_str()
            .unwrap()
            .to_owned();
        cases.push((format!("signed for {audience}"), token, status));
    }
    cases
}

#[tokio::test(flavor = "multi_thread")]
async fn forward_auth_and_the_packages_agree_about_every_kind_of_issuer() {
    let servers = [Language::Python, Language::Node, Language::Go].map(Servers::install);
    let secret = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&secret, "a-secret-at-the-provider").unwrap();
    let mut providers = Vec::new();
    let mut sections = String::new();
    let mut cases = Vec::<Case>::new();
    for (validate, has_audience, setting, statuses) in ISSUERS {
        let provider = match validate {
            "userinfo" => MockProvider::scripted(echo_claims).await,
            _ => MockProvider::start().await,
        };
        sections += &format!(
            "[[issuers]]\nurl = {:?}\nvalidate = {validate:?}\n{setting}\n",
            provider.issuer()
        );
        if has_audience {
            sections += &format!("audience = {NAME:?}\n");
        }
        if validate != "signature" {
            sections += "upstream.opaque = false\n";
        }
        if validate == "introspection" {
            sections += &format!(
                "upstream.client_id = \"authmesh\"\nupstream.client_secret_file = {:?}\n",
                secret.path()
            );
        }
        for (audience, status) in AUDIENCES.into_iter().zip(statuses) {
            let token = provider.token_with(json!({ "aud": audience }));
            provider.activate(&token, forge::claims(&token));
            let name = format!("{validate} {setting}, issuer has an audience: {has_audience}, token for {audience:?}");
            cases.push((name, token, status));
        }
        providers.push(provider);
    }
    let deployment = Deployment::start_with(&Program::authmesh(), "5m", |node| {
        node.sections(&sections).danger("any_audience = true\n")
    })
    .await;
    cases.extend(own_cases(&deployment).await);
    let mut services = Vec::new();
    for language in &servers {
        services.extend(language.start_workers(1, &deployment.url(), &deployment.secret).await);
    }

    let mut mistakes = Vec::new();
    for (name, token, expected) in cases {
        let at_node = deployment.node().verify(&token).await.status;
        for service in &services {
            let actual = (at_node, service.get(Some(&token)).await.status);
            if actual != expected {
                mistakes.push(format!(
                    "{}: {name}: expected {expected:?}, got {actual:?}",
                    service.name
                ));
            }
        }
    }
    assert!(mistakes.is_empty(), "{}", mistakes.join("\n"));
}
