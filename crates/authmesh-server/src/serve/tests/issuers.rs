//! Tests how the configuration of issuers becomes clients and rules.

use std::path::Path;

use authmesh_core::Rules;
use authmesh_core::jose::AlgorithmSet;
use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::signature::Ed25519KeyPair;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use super::config;
use crate::serve::node::issuer::{IssuerClients, rules, upstream_rules};

const COGNITO: [(&str, &str); 4] = [
    ("ISSUERS_0_PRESET_NAME", "cognito"),
    ("ISSUERS_0_PRESET_REGION", "eu-central-1"),
    ("ISSUERS_0_PRESET_POOL", "eu-central-1_AbCdEf123"),
    ("ISSUERS_0_AUDIENCE", "app-one,app-two"),
];

#[test]
fn settings_keep_the_further_checks_of_presets() {
    let plain = &config(&COGNITO).issuers[0];
    let provider = plain.preset.as_ref().unwrap().provider(&plain.audience).unwrap();
    assert_eq!(rules(plain, &config(&COGNITO).danger).unwrap(), provider.rules);
    // The preset also checks token_use and client_id.
    assert_ne!(provider.rules.clone().audience_claim("aud"), provider.rules);

    let own = [("ISSUERS_0_LEEWAY", "3s"), ("ISSUERS_0_REQUIRED_CLAIMS", "tenant")];
    let own = &config(&[&COGNITO[..], &own].concat()).issuers[0];
    let mut expected = provider.rules.clone();
    expected.leeway = std::time::Duration::from_secs(3);
    expected.required_claims = vec!["sub".into(), "tenant".into()];
    assert_eq!(rules(own, &config(&COGNITO).danger).unwrap(), expected);
    assert_ne!(expected, Rules::for_audiences(["app-one", "app-two"]));
}

#[test]
fn only_the_named_rules_of_a_preset_are_skipped() {
    let config = config(&[
        ("ISSUERS_0_PRESET_NAME", "clerk"),
        ("ISSUERS_0_PRESET_FRONTEND_API", "clerk.example.com"),
        ("ISSUERS_0_AUDIENCE", "https://app.example.com"),
        ("ISSUERS_0_SKIP_PRESET_RULES", "/sts!=pending, /nbf"),
        ("ISSUERS_0_CLAIM_RULES", "/v=2 or /org_id"),
    ]);
    let issuer = &config.issuers[0];
    let preset = issuer.preset.as_ref().unwrap().provider(&issuer.audience).unwrap();
    let mut with_status_rule = preset.rules.claim_rule("/v=2 or /org_id");
    with_status_rule.required_claims = vec!["sid".into(), "sub".into()];
    let actual = rules(issuer, &config.danger).unwrap();
    assert_ne!(actual, with_status_rule);
    assert_eq!(actual.claim_rule("/sts!=pending"), with_status_rule);
}

#[test]
fn rules_without_a_preset_come_from_the_settings() {
    let issuer = &config(&[("ISSUERS_0_URL", "https://a"), ("ISSUERS_0_AUDIENCE", "x")]).issuers[0];
    let mut expected = Rules::for_audiences(["x"]);
    expected.algorithms = AlgorithmSet::ALL;
    assert_eq!(rules(issuer, &config(&COGNITO).danger).unwrap(), expected);
}

const INTROSPECTION: [(&str, &str); 4] = [
    ("ISSUERS_0_URL", "https://login.example.com"),
    ("ISSUERS_0_AUDIENCE", "orders-api"),
    ("ISSUERS_0_VALIDATE", "introspection"),
    ("ISSUERS_0_UPSTREAM_CLIENT_ID", "orders"),
];

/// Returns the description of the client for an issuer with these settings.
fn identity(more: &[(&str, &str)]) -> String {
    let config = config(&[&INTROSPECTION[..], more].concat());
    let issuer = &config.issuers[0];
    let clients = IssuerClients::new(issuer, false).unwrap();
    let source = clients.token_source(issuer.upstream.as_ref().unwrap()).unwrap();
    source.identity()
}

fn private_key(folder: &Path) -> String {
    let der = Ed25519KeyPair::generate_pkcs8(&SystemRandom::new()).unwrap();
    let pem = format!(
        "-----BEGIN PRIVATE KEY-----\n{}\n-----END PRIVATE KEY-----\n",
        STANDARD.encode(der.as_ref())
    );
    let path = folder.join("key.pem");
    std::fs::write(&path, pem).unwrap();
    path.display().to_string()
}

#[test]
fn settings_select_the_endpoint_and_the_credentials() {
    let secret = ("ISSUERS_0_UPSTREAM_CLIENT_SECRET", "s3cr3t");
    let by_discovery = identity(&[secret]);
    assert_eq!(
        by_discovery,
        "introspection of https://login.example.com as \"orders\" by client_secret_basic"
    );
    let post = [secret, ("ISSUERS_0_UPSTREAM_AUTH_METHOD", "client_secret_post")];
    assert!(identity(&post).ends_with("by client_secret_post"));
    let given = [
        secret,
        ("ISSUERS_0_UPSTREAM_ENDPOINT", "https://other.example.com/introspect"),
    ];
    assert!(identity(&given).starts_with("introspection at https://other.example.com/introspect as"));
    let signed = [secret, ("ISSUERS_0_UPSTREAM_SIGNED", "true")];
    assert!(identity(&signed).ends_with("signed by https://login.example.com for \"orders\""));

    let folder = tempfile::tempdir().unwrap();
    let key = private_key(folder.path());
    let key = ("ISSUERS_0_UPSTREAM_PRIVATE_KEY_FILE", key.as_str());
    assert!(identity(&[key]).ends_with("by private_key_jwt"));
    let audience = ("ISSUERS_0_UPSTREAM_ASSERTION_AUDIENCE", "https://login.example.com");
    assert!(identity(&[key, given[1], audience]).contains("at https://other.example.com/introspect"));

    let preset = [
        ("ISSUERS_0_URL", "https://acme.projects.oryapis.com"),
        ("ISSUERS_0_PRESET_NAME", "hydra"),
        ("ISSUERS_0_PRESET_ISSUER", "https://acme.projects.oryapis.com"),
        // Its discovery document names none.
        (
            "ISSUERS_0_UPSTREAM_ENDPOINT",
            "https://acme.projects.oryapis.com/admin/oauth2/introspect",
        ),
        secret,
    ];
    assert!(
        identity(&preset).starts_with("introspection at https://acme.projects.oryapis.com/admin/oauth2/introspect as")
    );

    let userinfo = [("ISSUERS_0_VALIDATE", "userinfo")];
    assert_eq!(identity(&userinfo), "userinfo of https://login.example.com");
}

#[test]
fn hydra_needs_no_client_but_an_audience() {
    let hydra = [
        ("ISSUERS_0_PRESET_NAME", "hydra"),
        ("ISSUERS_0_PRESET_ISSUER", "https://login.example.com"),
        ("ISSUERS_0_PRESET_ADMIN", "https://hydra.internal:4445"),
        ("ISSUERS_0_AUDIENCE", "orders-api"),
        ("ISSUERS_0_VALIDATE", "introspection"),
    ];
    let opt_out = [("ISSUERS_0_UPSTREAM_REQUIRE_AUDIENCE", "false")];
    for (more, accepts_without_audience) in [(&[][..], false), (&opt_out, true)] {
        let config = config(&[&hydra[..], more].concat());
        let issuer = &config.issuers[0];
        let upstream = issuer.upstream.as_ref().unwrap();
        let rules = upstream_rules(issuer, upstream, &config.danger).unwrap();
        assert_eq!(rules.tokens.accepts_without_audience(), accepts_without_audience);
        let source = IssuerClients::new(issuer, false).unwrap().token_source(upstream);
        assert_eq!(
            source.unwrap().identity(),
            "introspection at https://hydra.internal:4445/admin/oauth2/introspect as \"\" by none"
        );
    }
}

#[test]
fn a_preset_requires_the_audience_in_introspection_unless_its_tokens_have_none() {
    let oidc = [
        ("ISSUERS_0_PRESET_NAME", "oidc"),
        ("ISSUERS_0_PRESET_ISSUER", "https://login.example.com"),
    ];
    let workos = [
        ("ISSUERS_0_PRESET_NAME", "workos"),
        ("ISSUERS_0_PRESET_CLIENT", "client_123456789"),
    ];
    let introspection = [
        ("ISSUERS_0_AUDIENCE", "client_123456789"),
        ("ISSUERS_0_VALIDATE", "introspection"),
        ("ISSUERS_0_UPSTREAM_CLIENT_ID", "orders"),
        ("ISSUERS_0_UPSTREAM_CLIENT_SECRET", "s3cr3t"),
    ];
    for (preset, accepts_without_audience) in [(oidc, false), (workos, true)] {
        let config = config(&[&preset[..], &introspection].concat());
        let issuer = &config.issuers[0];
        let rules = upstream_rules(issuer, issuer.upstream.as_ref().unwrap(), &config.danger).unwrap();
        assert_eq!(rules.tokens.accepts_without_audience(), accepts_without_audience);
    }
}

#[test]
fn issued_at_from_exp_applies_the_lifetime_of_an_introspected_issuer() {
    let more = [
        ("ISSUERS_0_UPSTREAM_CLIENT_SECRET", "s3cr3t"),
        ("ISSUERS_0_MAX_TOKEN_LIFETIME", "1h"),
        ("DANGER_ISSUED_AT_FROM_EXP", "true"),
    ];
    let config = config(&[&INTROSPECTION[..], &more].concat());
    let issuer = &config.issuers[0];
    let made = upstream_rules(issuer, issuer.upstream.as_ref().unwrap(), &config.danger).unwrap();
    let expected = made
        .tokens
        .clone()
        .danger_issued_at_from_exp(std::time::Duration::from_secs(3600));
    assert_eq!(made.tokens, expected);
}

#[test]
fn introspection_applies_the_rules_of_signed_tokens() {
    let secret = ("ISSUERS_0_UPSTREAM_CLIENT_SECRET", "s3cr3t");
    for (more, opaque) in [
        (&[][..], true),
        (&[("ISSUERS_0_UPSTREAM_OPAQUE", "false")], false),
        (&[("DANGER_WITHOUT_ISSUED_AT", "true")], true),
    ] {
        let config = config(&[&INTROSPECTION[..], &[secret], more].concat());
        let issuer = &config.issuers[0];
        let made = upstream_rules(issuer, issuer.upstream.as_ref().unwrap(), &config.danger).unwrap();
        let signed = rules(issuer, &config.danger).unwrap();
        assert_eq!(made.tokens, signed.clone().opaque(opaque), "{more:?}");
        let without = signed == signed.clone().danger_without_issued_at();
        assert_eq!(without, config.danger.without_issued_at, "{more:?}");
        made.check(&issuer.url).unwrap();
    }
    // Userinfo endpoints accept tokens for any service, so the audience is required.
    let userinfo = [
        ("ISSUERS_0_VALIDATE", "userinfo"),
        ("ISSUERS_0_UPSTREAM_REQUIRE_AUDIENCE", "false"),
    ];
    let config = config(&[&INTROSPECTION[..], &userinfo].concat());
    let issuer = &config.issuers[0];
    let made = upstream_rules(issuer, issuer.upstream.as_ref().unwrap(), &config.danger).unwrap();
    assert_eq!(made.tokens, rules(issuer, &config.danger).unwrap().opaque(true));
}
