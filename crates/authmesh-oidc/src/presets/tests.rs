use super::*;
use crate::client::HttpClient;

fn with_examples(name: &str) -> Preset {
    let preset = Preset::named(name).unwrap();
    let examples: Vec<_> = preset
        .parameters()
        .map(|parameter| (parameter.name.to_owned(), parameter.example.to_owned()))
        .collect();
    examples
        .into_iter()
        .fold(preset, |preset, (name, value)| preset.with(&name, value).unwrap())
}

#[test]
fn all_presets_are_complete_and_build_with_their_examples() {
    for name in names() {
        let preset = with_examples(name).audience("api");
        let provider = preset.build().unwrap();
        assert!(provider.issuer.starts_with("https://"), "{name}");
        assert!(provider.key_source(&HttpClient::new().unwrap()).is_ok(), "{name}");
        assert!(preset.docs().len() > 0, "{name}");
        assert!(preset.docs().all(|url| url.starts_with("https://")), "{name}");
        assert!(!preset.rationale().is_empty(), "{name}");
        assert!(!preset.audience_description().is_empty(), "{name}");
        assert_eq!(provider.rules.audiences(), Some(&["api".to_owned()][..]), "{name}");
        let keys = &preset.data.keys;
        assert!(keys.url.is_none() || keys.metadata.is_none(), "{name}");
    }
}

#[test]
fn presets_advise_valid_rules_for_what_they_let_through() {
    for (name, claim) in [
        ("google", "/hd="),
        ("google", "/email_verified="),
        ("supabase", "/aal="),
        ("supabase", "/is_anonymous="),
        ("github-actions", "/repository_owner_id="),
    ] {
        let preset = Preset::named(name).unwrap();
        let rule = preset.rationale().split('"').find(|text| text.starts_with(claim));
        authmesh_core::ClaimRule::parse(rule.expect(claim)).unwrap();
    }
    // Google's userinfo endpoint names no audience, so it cannot tell the tokens of other apps from ours.
    assert!(!google().unwrap().note().contains("userinfo"));
}

/// A link title for a URL: its last meaningful segment, as words.
fn page_name(url: &str) -> String {
    let parts = url.trim_end_matches('/').rsplit(['/', '#']);
    let part = parts
        .map(|part| part.trim_matches('_'))
        .filter(|part| !part.bytes().all(|byte| byte.is_ascii_digit()))
        .find(|part| !["main", "dotnet", "issues", "pull"].contains(part));
    part.unwrap_or(url).trim_end_matches(".html").replace(['-', '_'], " ")
}

fn describe(name: &str) -> String {
    let preset = Preset::named(name).unwrap();
    let list = |items: Vec<String>| items.join(", ");
    let mut section = format!(
        "\n## {}\n\n{}.\n\n",
        preset.title(),
        preset.about().trim_end_matches('.')
    );
    let audience = preset.audience_example();
    section.push_str(&format!(
        "```toml\n[[issuers]]\naudience = \"{audience}\"\n\n[issuers.preset]\n"
    ));
    section.push_str(&format!("name = \"{name}\"\n"));
    for parameter in preset.parameters().filter(|parameter| parameter.default.is_none()) {
        section.push_str(&format!("{} = \"{}\"\n", parameter.name, parameter.example));
    }
    section.push_str("```\n\n| | |\n| --- | --- |\n");
    let tokens = &preset.data.tokens;
    let exact = tokens.exact.iter().map(|(claim, values)| {
        let values: Vec<String> = values.iter().map(|value| format!("`{value}`")).collect();
        format!("`{claim}` is {}", values.join(" or "))
    });
    let rules = preset.claim_rules().map(|rule| format!("`{rule}`"));
    let optional = preset.parameters().filter_map(|parameter| {
        let default = parameter.default?;
        Some(format!("`{}` (default: `{default}`)", parameter.name))
    });
    let claims = preset.claims().map(|(name, place)| format!("`{name}={place}`"));
    let sources = preset.docs().map(|url| format!("[{}]({url})", page_name(url)));
    let (verifier, further_checks) = match preset.provider_verifier() {
        Some(verifier) => (
            format!("[{}]({})", verifier.name, verifier.url),
            verifier.further_checks.clone(),
        ),
        None => ("none".to_owned(), String::new()),
    };
    let rows = [
        ("issuer", format!("`{}`", preset.issuer_template())),
        ("`audience`", preset.audience_description().to_owned()),
        ("optional parameters", list(optional.collect())),
        ("tokens must have", list(exact.collect())),
        (
            "[claim rules](../providers/overview.md#claim-rules)",
            list(rules.collect()),
        ),
        ("named claims", list(claims.collect())),
        ("why these checks", preset.rationale().to_owned()),
        ("the provider's own verifier", verifier),
        ("its checks that authmesh does not make", further_checks),
        ("note", preset.note().to_owned()),
        (
            "[sessions](../sign-out/at-the-provider.md#sessions-at-the-provider)",
            preset.sign_out_requirements().map_or_else(String::new, |needs| {
                format!("To terminate sessions, authmesh needs {needs}")
            }),
        ),
        ("sources", list(sources.collect())),
    ];
    for (what, text) in rows.into_iter().filter(|(_, text)| !text.is_empty()) {
        section.push_str(&format!("| {what} | {} |\n", text.replace('|', "\\|")));
    }
    section
}

#[test]
fn reference_of_presets_is_up_to_date() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/reference/presets.md");
    let note = "<!-- The program writes this page: `AUTHMESH_BLESS=1 cargo test -p authmesh-oidc reference`. -->";
    let mut page = format!(
        "# Presets\n\n{note}\n\nCopy the example for [your provider](../providers/overview.md), and fill in your own \
         values. Any other setting of the issuer overrides the preset's default. To see these descriptions in a terminal, \
         run `authmesh presets`.\n\nEvery preset checks the signature, `iss`, `exp`, `iat` and the audience. You can use \
         the named claims of a preset in [headers and routes](../proxies/forward-auth.md#what-the-service-learns).\n"
    );
    for name in names() {
        page.push_str(&describe(name));
    }
    if std::env::var_os("AUTHMESH_BLESS").is_some() {
        std::fs::write(path, &page).unwrap();
        return;
    }
    assert!(
        std::fs::read_to_string(path).unwrap() == page,
        "docs/reference/presets.md is out of date: `AUTHMESH_BLESS=1 cargo test -p authmesh-oidc reference` updates it"
    );
}

#[test]
fn the_scheme_of_a_server_applies_to_all_its_urls() {
    for (server, url) in [
        ("a:8080", "https://a:8080"),
        ("https://a", "https://a"),
        ("http://a", "http://a"),
    ] {
        let provider = keycloak(server, "b").unwrap().audience("api").build().unwrap();
        assert_eq!(provider.issuer, format!("{url}/realms/b"));
        let logout = format!("POST {url}/admin/realms/b/users/{{subject}}/logout");
        assert_eq!(provider.sign_out.unwrap().subject, [logout]);
    }
}

#[test]
fn errors_name_the_parameter_and_an_example() {
    let acme = || auth0("acme.eu.auth0.com").unwrap();
    let error = Preset::named("azure").unwrap_err();
    assert!(error.to_string().contains("entra, "), "{error}");
    let error = auth0("https://acme.auth0.com/").unwrap_err();
    assert!(error.to_string().contains("such as acme.eu.auth0.com"), "{error}");
    let error = Preset::named("auth0").unwrap().with("domain", "x").unwrap_err();
    assert!(error.to_string().contains("It has: tenant"), "{error}");
    let error = Preset::named("auth0").unwrap().audience("api").build().unwrap_err();
    assert!(
        matches!(&error, PresetError::Missing { parameter, .. } if parameter == "tenant"),
        "{error}"
    );
    for none in [acme(), acme().audience("")] {
        let error = none.build().unwrap_err();
        assert!(error.to_string().contains("the identifier of your API"), "{error}");
    }
    let any = acme().danger_any_audience().build().unwrap();
    assert_eq!(any.rules.audiences(), None);
    let other_region = cognito("us-east-1", "eu-central-1_AbCdEf123").unwrap();
    let error = other_region.audience("app").build().unwrap_err();
    assert!(error.to_string().contains("begins with us-east-1_"), "{error}");
    for tenant in ["common", "organizations", "consumers", "contoso.onmicrosoft.com"] {
        entra(tenant).unwrap_err();
    }
}

#[test]
fn a_template_matches_only_the_issuers_of_tenants() {
    let template = entra_any_tenant().unwrap().audience("api").template().unwrap();
    let tenant = "8eaef023-2b34-4da1-9baa-8bc8c9d6a490";
    let provider = template
        .provider(&format!("https://login.microsoftonline.com/{tenant}/v2.0"))
        .unwrap();
    assert!(provider.is_from_template());
    assert_eq!(
        format!("{:?}", provider.rules),
        format!("{:?}", entra(tenant).unwrap().audience("api").build().unwrap().rules)
    );

    for other in [
        format!("https://login.microsoftonline.com/{tenant}/v2.0/"),
        format!("https://login.microsoftonline.com/{tenant}"),
        format!("http://login.microsoftonline.com/{tenant}/v2.0"),
        format!("https://login.microsoftonline.com.evil.example/{tenant}/v2.0"),
        format!("https://sts.windows.net/{tenant}/"),
        format!("https://login.microsoftonline.com/{}/v2.0", tenant.to_uppercase()),
        format!("https://login.microsoftonline.com/{tenant}/x/v2.0"),
        "https://login.microsoftonline.com/common/v2.0".to_owned(),
        "https://login.microsoftonline.com/{tenantid}/v2.0".to_owned(),
        "https://login.microsoftonline.com//v2.0".to_owned(),
        String::new(),
    ] {
        assert!(template.provider(&other).is_none(), "{other}");
    }

    let one = entra(tenant).unwrap().audience("api").template().unwrap();
    let other = "https://login.microsoftonline.com/00000000-0000-0000-0000-000000000000/v2.0";
    assert!(one.provider(other).is_none(), "a parameter that was set stays fixed");
    assert!(template.provider(other).is_some());

    let one_tenant = auth0("acme.eu.auth0.com").unwrap();
    let error = one_tenant.audience("api").template().unwrap_err();
    assert!(matches!(error, PresetError::NotMultiTenant { .. }));
    let error = entra_any_tenant().unwrap().template().unwrap_err();
    assert!(matches!(error, PresetError::NoAudience { .. }));
}

#[test]
fn an_issuer_from_a_template_must_have_a_public_address() {
    let http = HttpClient::builder().build().unwrap();
    let template = entra_any_tenant().unwrap().audience("api").template().unwrap();
    let issuer = "https://login.microsoftonline.com/8eaef023-2b34-4da1-9baa-8bc8c9d6a490/v2.0";
    let mut provider = template.provider(issuer).unwrap();
    // No preset has such an address. This tests the policy of the client.
    provider.key_location = KeyLocation::KeySet("https://10.0.0.1/jwks".to_owned());
    let error = provider.key_source(&http).unwrap_err();
    assert!(error.what.contains("private"), "{}", error.what);
    let auth = || crate::ClientAuth::client_secret_basic("orders", "hunter2").unwrap();
    provider.key_location = KeyLocation::Metadata("https://10.0.0.1/.well-known/openid-configuration".to_owned());
    provider.key_source(&http).unwrap_err();
    provider.introspection(auth(), &http).unwrap_err();
    provider.userinfo(&http).unwrap_err();
    provider.from_template = false;
    provider.key_source(&http).unwrap();
    provider.introspection(auth(), &http).unwrap();
    provider.userinfo(&http).unwrap();
}
