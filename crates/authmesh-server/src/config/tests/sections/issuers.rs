//! Presets, keys, and issuers that validate tokens themselves.

use std::collections::BTreeSet;
use std::time::Duration;

use authmesh_core::{KeyPolicy, Rules, UpstreamRules};
use authmesh_oidc::presets;

use crate::config::settings::catalog::settings_in;
use crate::config::settings::preset::parameters;
use crate::config::tests::*;
use crate::config::{AuthMethod, Source};

const INTROSPECTION: &str = "validate = \"introspection\"\n[issuers.upstream]\nclient_id = \"orders\"\n";
const SECRET: (&str, &str) = ("AUTHMESH_ISSUERS_0_UPSTREAM_CLIENT_SECRET", "s3cr3t");

/// A file with an issuer that has no URL of its own.
fn preset(text: &str) -> Setup {
    Setup::new(format!("[[issuers]]\naudience = \"orders-api\"\n{text}"))
}

#[test]
fn key_settings_match_the_sdk() {
    // The reverse, a setting without a field, would not compile.
    let fields = format!("{:?}", KeyPolicy::DEFAULT).matches(": ").count();
    let keys = settings_in(Some("issuers")).filter(|setting| setting.section() == "issuers[].keys");
    // `background` is not a field of the SDK.
    assert_eq!(keys.count(), fields + 1);
    assert_eq!(load("").config.issuers[0].keys.policy(), KeyPolicy::DEFAULT);
    let more =
        "[issuers.keys]\nsoft_lifetime = \"2m\"\nrefresh_ahead_percent = 20\nunknown_kid_burst = 5\nabsent_cap = 7\n";
    let keys = load(more).config.issuers[0].keys.policy();
    let expected = KeyPolicy {
        soft_lifetime: Duration::from_secs(120),
        refresh_ahead_percent: 20,
        unknown_kid_burst: 5,
        absent_cap: 7,
        ..KeyPolicy::DEFAULT
    };
    assert_eq!(keys, expected);
}

#[test]
fn contradicting_key_settings_are_rejected() {
    file("[issuers.keys]\nattempts = 2\nlifetime_ceiling = \"48h\"\nmax_trust_age = \"24h\"").assert_rejected(
        "7: issuers[0].keys.max_trust_age must be longer than lifetime_ceiling: a JWKS would stop being trusted",
    );
    file("[issuers.keys]\nattempts = 11")
        .assert_rejected("5: issuers[0].keys.attempts is out of range: use a whole number from 1 to 10");
    file("[issuers.keys]\nunknown_kid_burst = 2\nreserve = 2")
        .assert_rejected("6: issuers[0].keys.reserve must be less than unknown_kid_burst");
    file("[issuers.keys]\ndeadline = \"0s\"")
        .assert_rejected("5: issuers[0].keys.deadline is less than the minimum, 1ms");
    let env = [("AUTHMESH_ISSUERS_0_KEYS_MIN_INTERVAL", "1m")];
    file("").assert_rejected_with(
        &env,
        "AUTHMESH_ISSUERS_0_KEYS_MIN_INTERVAL: issuers[0].keys.min_interval is longer than",
    );
}

#[test]
fn preset_parameters_match_the_settings() {
    let mut known = BTreeSet::new();
    for name in presets::names() {
        let preset = presets::Preset::named(name).unwrap();
        let mut text = format!("[issuers.preset]\nname = \"{name}\"\n");
        for parameter in preset.parameters() {
            known.insert(parameter.name.to_owned());
            text.push_str(&format!("{} = \"{}\"\n", parameter.name, parameter.example));
        }
        let loaded = super::issuers::preset(&text).loaded(&[]);
        let issuer = &loaded.config.issuers[0];
        let provider = issuer.preset.as_ref().unwrap().provider(&issuer.audience).unwrap();
        assert_eq!(issuer.url, provider.issuer, "{name}");
        assert_eq!(issuer.typ, provider.rules.types, "{name}");
        assert_eq!(issuer.max_token_lifetime, provider.rules.max_token_lifetime, "{name}");
        assert_eq!(issuer.algorithms.len(), provider.rules.algorithms.len(), "{name}");
        assert_print_loads_the_same(&loaded);
    }
    let settings: BTreeSet<String> = parameters().map(str::to_owned).collect();
    assert_eq!(settings, known);
}

#[test]
fn explicit_settings_override_the_preset() {
    let setup = preset("leeway = \"5s\"\nalgorithms = \"RS256\"\n[issuers.preset]\nname = \"auth0\"\n");
    let loaded = setup.loaded(&[("AUTHMESH_ISSUERS_0_PRESET_TENANT", "acme.eu.auth0.com")]);
    let issuer = &loaded.config.issuers[0];
    assert_eq!(issuer.url, "https://acme.eu.auth0.com/");
    assert_eq!((issuer.leeway, issuer.algorithms.len()), (Duration::from_secs(5), 1));
    let of = |setting: &str| loaded.effective.iter().find(|e| e.setting == setting).unwrap();
    assert_eq!(of("issuers[0].url").source, Source::Preset("auth0".into()));
    assert!(matches!(of("issuers[0].leeway").source, Source::File { line: 3, .. }));
    assert!(loaded.print().contains("# preset auth0\n"), "{}", loaded.print());

    let env = [
        ("AUTHMESH_ISSUERS_0_PRESET_NAME", "google"),
        ("AUTHMESH_ISSUERS_0_AUDIENCE", "client"),
    ];
    let loaded = Setup::new("").loaded(&env);
    assert_eq!(loaded.config.issuers[0].url, "https://accounts.google.com");
}

#[test]
fn several_tenants_need_a_section_each() {
    let entra = |tenant: &str| format!("preset = {{ name = \"entra\", tenant = \"{tenant}\" }}\n");
    preset(&entra("organizations")).assert_rejected_with(&[], "add one [[issuers]] section for each");
    let [first, second] = [1, 2].map(|number| entra(&format!("8eaef023-2b34-4da1-9baa-8bc8c9d6a49{number}")));
    let both = preset(&format!("{first}[[issuers]]\naudience = \"orders-api\"\n{second}"));
    assert_eq!(both.loaded(&[]).config.issuers.len(), 2);
}

#[test]
fn preset_problems_are_reported_once() {
    preset("[issuers.preset]\nname = \"auth1\"")
        .assert_rejected("4: issuers[0].preset.name is not a preset. Available: oidc, auth0, ");
    preset("[issuers.preset]\nname = \"auth0\"\nrealm = \"x\"")
        .assert_rejected("5: issuers[0].preset.realm is not a parameter of the preset auth0. It has: tenant");
    preset("[issuers.preset]\nname = \"okta\"\ndomain = \"acme.okta.com\"")
        .assert_rejected("4: issuers[0].preset.server is missing: the preset okta needs it");
    preset("url = \"https://other.example.com\"\n[issuers.preset]\nname = \"google\"")
        .assert_rejected("3: issuers[0].url contradicts the preset, which uses \"https://accounts.google.com\"");
    let found = preset("[issuers.preset]\nname = \"auth0\"\ntenant = \"https://secret-place\"").problems(&[]);
    assert_one(&found, "authmesh.toml:5: issuers[0].preset.tenant must be a host name");
    assert!(!found[0].contains("secret-place"), "{found:?}");
    let found = preset("[issuers.preset]\nname = \"auth0\"\nteant = \"x\"\n").problems(&[]);
    let missing = "tenant is missing: the preset auth0 needs it";
    let unknown = "preset.teant is not a setting: did you mean \"tenant\"";
    assert!(found[0].contains(missing), "{found:#?}");
    assert!(found[1].contains(unknown), "{found:#?}");
    file("[issuers.preset]\ntenant = \"a.b\"")
        .assert_rejected("5: issuers[0].preset.tenant is a parameter of a preset, but there is no preset");
}

#[test]
fn upstream_defaults_match_the_sdk() {
    let loaded = file(INTROSPECTION).loaded(&[SECRET]);
    let upstream = loaded.config.issuers[0].upstream.as_ref().unwrap();
    assert!(!upstream.signed);
    assert!(upstream.opaque);
    assert!(upstream.endpoint.is_none());
    assert_eq!(upstream.client_id.as_deref(), Some("orders"));
    assert_eq!(upstream.auth_method, AuthMethod::Basic);
    assert_eq!(upstream.client_secret.as_ref().unwrap().expose(), SECRET.1);
    let mut sdk = UpstreamRules::new(Rules::danger_any_audience());
    // No token is accepted until the server sets the rules for tokens.
    sdk.tokens = Rules::for_audiences([""]);
    assert_eq!(upstream.rules, sdk);
    assert!(!format!("{loaded:?}").contains(SECRET.1));
    assert!(!loaded.print().contains(SECRET.1));
    assert!(loaded.print().contains("#client_secret = (redacted)"));

    let more =
        format!("{INTROSPECTION}lifetime = \"1m\"\nstale_for = \"0s\"\ncalls = 3\nclient_secret_file = \"secret\"\n");
    let setup = file(&more).with("secret", "short\n");
    let upstream = setup.loaded(&[]).config.issuers.remove(0).upstream.unwrap();
    assert_eq!(upstream.client_secret.unwrap().expose(), "short");
    assert_eq!(upstream.rules.lifetime, Duration::from_secs(60));
    assert_eq!(upstream.rules.calls, 3);
    assert_eq!(upstream.rules.stale_for, Duration::ZERO);
}

#[test]
fn introspection_requires_a_client_credential() {
    let with_introspection = |more: &str| file(&format!("{INTROSPECTION}{more}"));
    let includes = |found: &[String], part: &str| {
        assert!(found.iter().any(|line| line.contains(part)), "{found:?}");
    };
    with_introspection("").assert_rejected_with(
        &[],
        "issuers[0].upstream.client_secret_file is missing, and so is private_key_file",
    );
    let found = file("validate = \"introspection\"").problems(&[SECRET]);
    includes(&found, "issuers[0].upstream.client_id is missing");
    let found = with_introspection("client_secret = \"in-the-file\"").problems(&[]);
    includes(&found, "must not be in the configuration file");
    includes(&found, &format!("_file, or set {}.", SECRET.0));
    assert!(!found.iter().any(|line| line.contains("in-the-file")));
    let key = with_introspection("private_key_file = \"key\"").with("key", "hunter2");
    let found = key.problems(&[]);
    includes(&found, "private_key_file names a file that cannot be used");
    assert!(!found[0].contains("hunter2"));
    includes(&key.problems(&[SECRET]), "and a client secret are both set");
    let found = with_introspection("client_secret_file = \"s\"")
        .with("s", "a b\n")
        .problems(&[]);
    includes(&found, "client_secret_file names a file whose content contains a space");
}

#[test]
fn introspection_without_a_client_needs_a_token_or_a_known_endpoint() {
    let introspection = "validate = \"introspection\"\n";
    let token = "upstream.token_file = \"token\"\n";
    let with_token = |more: &str| file(&format!("{introspection}{token}{more}")).with("token", "t0ken");
    assert_eq!(with_token("").warnings(&[]), [""; 0]);
    with_token("upstream.client_id = \"orders\"")
        .assert_rejected("5: issuers[0].upstream.token_file and a client are both set");
    file(&format!("{introspection}upstream.endpoint = \"https://a/introspect\""))
        .assert_warning("5: issuers[0].upstream.endpoint is called without credentials");
    let hydra = |more: &str| {
        preset(&format!(
            "{introspection}preset = {{ name = \"hydra\", issuer = \"https://a\"{more} }}"
        ))
    };
    assert_eq!(hydra(", admin = \"https://b\"").warnings(&[]), [""; 0]);
    hydra("").assert_rejected_with(&[], "or set preset.admin");
    hydra(", admin = \"http://b\"").assert_rejected_with(&[], "preset.admin is plain HTTP");
    let warnings = hydra(", admin = \"http://b\"").warnings(&[("AUTHMESH_DANGER_ALLOW_HTTP", "true")]);
    assert_one(&warnings, "preset.admin is plain HTTP, and danger.allow_http is on");
}

#[test]
fn a_self_hosted_provider_may_use_plain_http_only_if_that_is_allowed() {
    for (name, parameter, more) in [
        ("keycloak", "server", ", realm = \"acme\""),
        ("supabase", "domain", ""),
        ("hydra", "issuer", ""),
        ("kubernetes", "issuer", ""),
        ("oidc", "issuer", ""),
    ] {
        let text = format!("preset = {{ name = \"{name}\", {parameter} = \"http://127.0.0.1:8080\"{more} }}");
        preset(&text).assert_rejected(&format!("3: issuers[0].preset.{parameter} is plain HTTP"));
        let warnings = preset(&text).warnings(&[("AUTHMESH_DANGER_ALLOW_HTTP", "true")]);
        assert_one(&warnings, "is plain HTTP, and danger.allow_http is on");
    }
}

#[test]
fn sign_out_settings_that_cannot_work_cause_a_warning() {
    let auth0 = |tenant: &str, more: &str| {
        let client = "sign_out.client_id = \"a\"\nsign_out.client_secret_file = \"secret\"";
        let text = format!("preset = {{ name = \"auth0\", tenant = \"{tenant}\" }}\n{client}\n{more}");
        preset(&text).with("secret", "s3cr3t").warnings(&[])
    };
    assert_one(&auth0("login.example.com", ""), "sign_out.audience is missing");
    assert_eq!(auth0("acme.eu.auth0.com", ""), [""; 0]);
    let audience = "sign_out.audience = \"https://acme.eu.auth0.com/api/v2/\"";
    assert_eq!(auth0("login.example.com", audience), [""; 0]);
    preset("preset = { name = \"keycloak\", server = \"a\", realm = \"b\", admin = \"https://c\" }")
        .assert_warning("3: issuers[0].preset.admin has no effect without credentials");
}

#[test]
fn the_default_soft_timeout_leaves_time_to_serve_a_stale_response() {
    for (request_timeout, upstream, expected_millis) in [
        ("500ms", "", 250),
        ("1s", "", 500),
        ("10s", "", 1000),
        ("500ms", "hard_timeout = \"200ms\"", 100),
        ("500ms", "soft_timeout = \"400ms\"", 400),
    ] {
        let env = [SECRET, ("AUTHMESH_SERVER_REQUEST_TIMEOUT", request_timeout)];
        let config = file(&format!("{INTROSPECTION}{upstream}")).loaded(&env).config;
        let soft_timeout = config.issuers[0].upstream.as_ref().unwrap().rules.soft_timeout;
        assert_eq!(
            soft_timeout.as_millis(),
            expected_millis,
            "{request_timeout} {upstream}"
        );
    }
}

const FROM_EXP: (&str, &str) = ("AUTHMESH_DANGER_ISSUED_AT_FROM_EXP", "true");

#[test]
fn issued_at_from_exp_needs_an_explicit_lifetime() {
    file(INTROSPECTION).assert_rejected_with(&[SECRET, FROM_EXP], "issuers[0].max_token_lifetime is missing");
}

#[test]
fn issued_at_from_exp_causes_a_warning() {
    let introspected = file(&format!("max_token_lifetime = \"24h\"\n{INTROSPECTION}"));
    assert_one(
        &introspected.warnings(&[SECRET, FROM_EXP]),
        "accepted again after a sign-out",
    );
    assert_one(&file("").warnings(&[FROM_EXP]), "has no effect");
}

#[test]
fn contradicting_upstream_settings_are_rejected() {
    for (more, expected) in [
        (
            "soft_timeout = \"20s\"\nhard_timeout = \"10s\"",
            "soft_timeout is not below hard_timeout",
        ),
        ("stale_for = \"2h\"", "stale_for is more than the maximum, 1h"),
        ("lifetime = \"0s\"", "lifetime is less than the minimum, 1ms"),
    ] {
        file(&format!("{INTROSPECTION}{more}"))
            .assert_rejected_with(&[SECRET], &format!("authmesh.toml:7: issuers[0].upstream.{expected}"));
    }
    let two = format!(
        "{INTROSPECTION}[[issuers]]\nurl = \"https://b\"\naudience = \"x\"\nvalidate = \"introspection\"\n[issuers.upstream]\nclient_id = \"b\"\n"
    );
    let env = [SECRET, ("AUTHMESH_ISSUERS_1_UPSTREAM_CLIENT_SECRET", "b")];
    file(&two).assert_rejected_with(&env, "issuers[1].upstream.opaque is also on for issuers[0]");
    file(&format!("{two}opaque = false\n")).loaded(&env);
}

#[test]
fn settings_without_effect_give_a_warning() {
    file("[issuers.upstream]\nclient_id = \"orders\"").assert_warning(
        "5: issuers[0].upstream.client_id has no effect, because this issuer's tokens are checked by their signature",
    );
    file("validate = \"userinfo\"").assert_warning(
        "4: issuers[0].validate is \"userinfo\", which provides neither the audience nor the issue time of opaque \
         tokens",
    );
    let text = "[[issuers]]\nurl = \"https://a\"\nvalidate = \"userinfo\"\n[danger]\nany_audience = true\nwithout_issued_at = true\n";
    let loaded = Setup::new(text).loaded(&[]);
    assert!(loaded.config.issuers[0].upstream.is_some());
    let mut warnings = loaded.warnings.iter();
    assert!(warnings.all(|warning| !warning.setting.ends_with("validate")));
}

#[test]
fn a_recheck_needs_signatures_and_the_credentials_of_its_endpoint() {
    let loaded = file("recheck = \"userinfo\"").loaded(&[]);
    assert!(loaded.config.issuers[0].upstream.is_some());
    let mut warnings = loaded.warnings.iter();
    assert!(warnings.all(|warning| !warning.setting.starts_with("issuers")));
    file("recheck = \"introspection\"").assert_rejected_with(&[SECRET], "4: issuers[0].upstream.client_id is missing");
    file("recheck = \"userinfo\"\nvalidate = \"userinfo\"")
        .assert_rejected_with(&[], "4: issuers[0].recheck requires validate = \"signature\"");
}

#[test]
fn issuer_secrets_are_not_read_from_the_file() {
    let secrets: Vec<_> = settings_in(Some("issuers"))
        .filter(|setting| setting.key().ends_with("secret"))
        .collect();
    assert!(!secrets.is_empty());
    assert!(secrets.iter().all(|setting| setting.kind.is_secret()));
}

#[test]
fn mistaken_claim_rules_are_rejected() {
    let google = |text: &str| preset(&format!("preset = {{ name = \"google\" }}\n{text}\n"));
    google("claim_rules = [\"/hd != a\"]").assert_rejected_with(&[], "has a space beside its operator");
    google("skip_preset_rules = [\"/hd\"]").assert_rejected_with(&[], "is not a rule of the issuer's preset");
    assert_print_loads_the_same(&google("skip_preset_rules = \"/sub\"\nclaim_rules = \"/a or /b=c,d\"").loaded(&[]));
}
