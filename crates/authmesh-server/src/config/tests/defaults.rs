//! The table, the default file and the printed configuration must be consistent.

use std::time::Duration;

use super::super::{Access, Level, LogFormat, Source, WhenBlind, default_file};
use super::*;
use crate::config::base::problem::{Diagnostics, Location};
use crate::config::engine::kind::ValueKind;
use crate::config::engine::schema::Fallback;
use crate::config::settings::catalog::{self, REPEATED_SECTIONS, SECTIONS, SETTINGS};

#[test]
fn defaults_and_examples_are_valid() {
    for setting in SETTINGS.iter() {
        let text = setting.fallback.example();
        if !setting.kind.is_secret() {
            let mut report = Diagnostics::default();
            let given = setting.kind.read(&text, Location::Missing);
            let value = setting.kind.check(setting.path, &given, &mut report);
            assert!(value.is_some(), "{}: {:?}", setting.path, report.into_list());
        }
    }
}

#[test]
fn table_matches_the_order_of_sections() {
    let mut seen = Vec::new();
    for setting in SETTINGS.iter() {
        let path = setting.path;
        let section = setting.section();
        assert!(SECTIONS.iter().any(|s| s.path == section), "{path} has no section");
        assert!(setting.doc.ends_with('.'), "{path}: the description must be a sentence");
        if seen.last() != Some(&section) {
            assert!(!seen.contains(&section), "{path} is apart from its section");
            seen.push(section);
        }
        if let Some(repeated) = setting.repeated_section() {
            assert!(REPEATED_SECTIONS.iter().any(|g| g.name == repeated), "{path}");
        }
        if let Fallback::Required {
            unless: Some(switch), ..
        } = &setting.fallback
        {
            let switch = catalog::setting(switch).unwrap();
            assert!(matches!(switch.kind, ValueKind::Bool), "{}", switch.path);
        }
    }
    let mut sections: Vec<&str> = SECTIONS.iter().map(|section| section.path).collect();
    sections.dedup();
    assert_eq!(seen, sections, "sections and settings are in the same order");
}

#[test]
fn paths_and_variables_are_unique() {
    let mut names: Vec<String> = SETTINGS.iter().map(|setting| setting.variable(0)).collect();
    let mut paths: Vec<&str> = SETTINGS.iter().map(|setting| setting.path).collect();
    names.sort();
    paths.sort_unstable();
    names.dedup();
    paths.dedup();
    assert_eq!((names.len(), paths.len()), (SETTINGS.len(), SETTINGS.len()));
}

#[test]
fn defaults_match_the_documentation() {
    let config = load("[[routes]]\npath = \"/\"\n").config;
    assert_eq!(config.cluster.name, "authmesh");
    assert!(!config.cluster.node.is_empty());
    assert_eq!(config.cluster.key_ring_file, None);
    assert_eq!(config.server.listen.to_string(), "127.0.0.1:8400");
    assert_eq!((config.server.cookie, config.server.explain), (None, false));
    assert_eq!(config.server.drain, Duration::from_secs(5));
    assert_eq!(config.server.max_connections, 10_000);
    assert_eq!(config.server.request_timeout, Duration::from_secs(10));
    let headers = config.server.headers;
    let headers = [
        headers.subject,
        headers.issuer,
        headers.client,
        headers.scopes,
        headers.session,
        headers.email,
        headers.expires,
    ];
    let names = ["Subject", "Issuer", "Client", "Scopes", "Session", "Email", "Expires"];
    assert_eq!(headers, names.map(|name| Some(format!("X-Auth-{name}"))));
    assert_eq!(
        config.possession.dpop_rules(),
        authmesh_core::possession::DpopRules::default()
    );
    assert!(config.possession.origins.is_empty());
    assert!(config.possession.client_cert_header.is_none());
    assert_eq!(config.admin.listen.unwrap().to_string(), "127.0.0.1:8500");
    assert_eq!(config.admin.token, None);
    assert_eq!(config.cache.verdict_bytes, 64 << 20);
    assert_eq!(config.cache.entry_bytes, 64 << 20);
    assert_eq!(config.cache.max_token_bytes, 16 << 10);
    assert_eq!(config.cache.max_verdict_age, None);
    let issuer = &config.issuers[0];
    assert_eq!(issuer.audience, ["orders-api"]);
    assert_eq!(issuer.algorithms.len(), 9);
    assert!(issuer.typ.is_empty());
    assert!(issuer.required_claims.is_empty());
    assert!(issuer.jwks_url.is_none());
    assert!(!issuer.require_bound);
    assert_eq!(issuer.leeway, Duration::from_secs(30));
    assert_eq!(issuer.max_token_lifetime, Duration::from_secs(24 * 3600));
    assert_eq!(issuer.keys.policy(), authmesh_core::KeyPolicy::DEFAULT);
    assert!(issuer.preset.is_none());
    assert!(issuer.upstream.is_none());
    assert_eq!(issuer.http.connect_timeout, Duration::from_secs(2));
    assert_eq!(issuer.http.total_timeout, Duration::from_secs(5));
    assert_eq!(issuer.http.ca_file, None);
    let route = &config.routes[0];
    assert_eq!((route.access, route.sensitive), (Access::Authenticated, false));
    assert_eq!(config.cluster.when_blind, WhenBlind::Serve(Duration::MAX));
    assert_eq!(route.when_blind, WhenBlind::Serve(Duration::MAX));
    assert!(route.methods.is_empty());
    assert!(route.scopes.is_empty());
    assert!(route.any_scope.is_empty());
    assert!(route.audience.is_empty());
    assert!(route.host.is_none());
    assert!(route.max_age.is_none());
    assert_eq!((config.log.level, config.log.format), (Level::Info, LogFormat::Text));
    assert_eq!(config.log.refusals, 1);
    assert!(!config.danger.any_audience);
    assert!(!config.danger.allow_http);
    assert!(!config.danger.any_eviction_policy);
    assert!(config.redis.is_none(), "a node runs alone by default");
    assert!(config.gossip.is_none(), "a node runs alone by default");
}

#[test]
fn sensitive_routes_deny_when_blind() {
    let config = load("[[routes]]\npath = \"/\"\nsensitive = true\n").config;
    assert_eq!(config.routes[0].when_blind, WhenBlind::Deny);
}

#[test]
fn routes_inherit_when_blind_from_the_cluster() {
    let of = |cluster: &str| {
        let routes = "[[routes]]\npath = \"/a\"\n[[routes]]\npath = \"/b\"\nwhen_blind = \"serve\"\n";
        let config = load(&format!("[cluster]\nwhen_blind = \"{cluster}\"\n{routes}")).config;
        [config.routes[0].when_blind, config.routes[1].when_blind]
    };
    let forever = WhenBlind::Serve(Duration::MAX);
    assert_eq!(of("deny"), [WhenBlind::Deny, forever]);
    assert_eq!(of("serve 5m"), [WhenBlind::Serve(Duration::from_secs(300)), forever]);
    assert_eq!(of("serve"), [forever, forever]);
}

/// The default file with its required settings filled in.
fn filled_default_file() -> String {
    default_file()
        .replacen("\nurl = \"\"\n", "\nurl = \"https://login.example.com\"\n", 1)
        .replacen("\naudience = \"\"\n", "\naudience = \"orders-api\"\n", 1)
}

#[test]
fn default_file_lacks_only_an_issuer() {
    let found = Setup::new(default_file()).problems(&[]);
    assert_each(&found, &["issuers[0].url is empty", "issuers[0].audience is empty"]);
}

#[test]
fn default_file_contains_the_defaults() {
    let loaded = Setup::new(filled_default_file()).loaded(&[]);
    assert_eq!(format!("{:?}", loaded.config), format!("{:?}", load("").config));
    assert!(loaded.warnings.is_empty(), "{:?}", loaded.warnings);
}

#[test]
fn all_lines_of_the_default_file_can_be_enabled() {
    // Leave out presets, which replace the URL and allow the parameters of only one provider. Also leave out the
    // section own, which contradicts a provider's settings.
    let filled = filled_default_file();
    let (head, rest) = filled.split_once("[issuers.preset]\n").unwrap();
    let (presets, rest) = rest
        .split_once("\n# HTTP client settings for requests to the provider.\n")
        .unwrap();
    assert!(presets.contains("\n#frontend_api = "), "{presets}");
    let text: String = format!("{head}\n{rest}")
        .lines()
        .map(|line| match line.strip_prefix('#') {
            Some(rest) if rest.starts_with(|c: char| c.is_ascii_lowercase() || c == '[') => format!("{rest}\n"),
            _ => format!("{line}\n"),
        })
        .collect();
    let shown = SETTINGS.iter().filter(|setting| !setting.kind.is_secret());
    for setting in shown.filter(|setting| !["issuers[].preset", "issuers[].own"].contains(&setting.section())) {
        let line = format!("\n{} = ", setting.key());
        assert!(text.contains(&line), "{} is missing", setting.path);
    }
    // Only the files named in the examples may be missing.
    let missing = Setup::new(&text).problems(&[]);
    let files = SETTINGS.iter().filter(|s| matches!(s.kind, ValueKind::File)).count();
    assert_each(&missing, &vec!["names a file that does not exist"; files]);

    let text: String = text
        .lines()
        .map(|line| match line.starts_with("key_ring_file = ") {
            true => "key_ring_file = \"ring\"",
            false => line,
        })
        .filter(|line| !line.contains("_file = \"/"))
        .map(|line| format!("{line}\n"))
        .collect();
    // Routes have their own audience list, which is empty by default.
    let loaded = Setup::new(text).with("ring", "").loaded(&[]);
    assert_eq!(loaded.config.routes[0].path, "/admin");
    assert_eq!(loaded.config.server.cookie.as_deref(), Some("auth_token"));
    assert!(loaded.config.redis.is_some());
}

#[test]
fn default_file_has_no_long_lines() {
    for line in default_file().lines() {
        assert!(line.chars().count() <= 102, "{line}");
        assert!(!line.ends_with(' '), "{line:?}");
    }
}

#[test]
fn printed_configuration_loads_to_the_same_values() {
    let setup = file(
        "required_claims = [\"a \\\"b\\\"\", \"c\\\\d\"]\nkeys.soft_lifetime = \"90s\"\n\
         [[issuers]]\nurl = \"https://b\"\naudience = [\"x\", \"y\"]\nhttp = { ca_file = \"ca.pem\" }\n\
         [[routes]]\npath = \"/admin\"\nsensitive = true\nmax_age = \"0s\"\n\
         [[routes]]\npath = \"/\"\naccess = \"public\"\n\
         [admin]\nlisten = \"\"\n[server]\nheaders.email = \"\"\n[log]\nformat = \"json\"\n",
    )
    .with("ca.pem", PEM);
    assert_print_loads_the_same(&setup.loaded(&[("AUTHMESH_CACHE_VERDICT_BYTES", "3MiB")]));
}

#[test]
fn printed_values_have_their_source() {
    let env = [
        ("AUTHMESH_SERVER_EXPLAIN", "false"),
        ("AUTHMESH_ADMIN_TOKEN", "a-long-admin-credential"),
    ];
    let loaded = file("[server]\ndrain = \"7s\"\nexplain = true").loaded(&env);
    let of = |setting: &str| loaded.effective.iter().find(|e| e.setting == setting).unwrap();
    assert!(matches!(of("issuers[0].url").source, Source::File { line: 2, .. }));
    assert!(matches!(of("server.drain").source, Source::File { line: 5, .. }));
    assert_eq!(
        of("server.explain").source,
        Source::Env("AUTHMESH_SERVER_EXPLAIN".into())
    );
    assert_eq!(of("server.explain").value.as_deref(), Some("false"));
    assert_eq!(of("server.listen").source, Source::Default);
    assert_eq!(of("server.cookie").value, None);
    assert_eq!(of("admin.token").value.as_deref(), Some("\"(redacted)\""));
    assert!(of("admin.token").secret);

    let text = loaded.print();
    assert!(text.contains("\ndrain = \"7s\""), "{text}");
    assert!(text.contains("authmesh.toml:5\n"), "{text}");
    assert!(text.contains("# from AUTHMESH_SERVER_EXPLAIN\n"), "{text}");
    assert!(text.contains("#token = (redacted)"), "{text}");
    assert!(!text.contains("a-long-admin"), "{text}");
    assert!(!format!("{loaded:?}").contains("a-long-admin"));
}

#[test]
fn settings_are_printed_once_per_section() {
    let loaded = load("[[issuers]]\nurl = \"https://b\"\naudience = \"x\"\n[[routes]]\npath = \"/\"\n");
    let expected: usize = SETTINGS
        .iter()
        .map(|s| if s.repeated_section() == Some("issuers") { 2 } else { 1 })
        .sum();
    assert_eq!(loaded.effective.len(), expected);
    assert_eq!(loaded.print().matches("\n[[issuers]]\n").count(), 2);
    assert_eq!(loaded.print().matches("\n[issuers.keys]\n").count(), 2);
}
