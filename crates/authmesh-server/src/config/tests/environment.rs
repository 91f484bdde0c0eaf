//! Settings from the environment, and their precedence.

use super::super::{Source, WhenBlind};
use super::*;
use crate::config::base::units::{format_duration, format_size, parse_duration};
use crate::config::engine::kind::ValueKind;
use crate::config::engine::schema::{Fallback, Setting};
use crate::config::settings::catalog::SETTINGS;

/// A valid value that differs from the default, as a variable and as TOML.
fn non_default_value(setting: &Setting, file: &str) -> (String, String) {
    let quoted = |text: &str| (text.to_owned(), format!("\"{text}\""));
    let list = |text: &str| (text.to_owned(), format!("[\"{}\"]", text.replace(", ", "\", \"")));
    // Twice the default fits the other defaults.
    let default = match setting.fallback {
        Fallback::SdkDefault(default) => default(),
        _ => String::new(),
    };
    match setting.kind {
        ValueKind::Bool if default == "true" => ("false".into(), "false".into()),
        ValueKind::Count { .. } if !default.is_empty() => {
            let twice = (default.parse::<u64>().unwrap() * 2).to_string();
            (twice.clone(), twice)
        }
        ValueKind::Duration { .. } if !default.is_empty() => {
            quoted(&format_duration(parse_duration(&default).unwrap() * 2))
        }
        ValueKind::Bool if matches!(setting.fallback, Fallback::Fixed("true")) => ("false".into(), "false".into()),
        ValueKind::Bool => ("true".into(), "true".into()),
        ValueKind::Count { max, .. } => (max.to_string(), max.to_string()),
        ValueKind::Duration { max, .. } => quoted(&format_duration(max)),
        ValueKind::Size { max, .. } => quoted(&format_size(max)),
        ValueKind::Address { .. } => quoted("127.0.0.2:1"),
        ValueKind::File => quoted(file),
        ValueKind::OutputFile => quoted("/other"),
        ValueKind::OneOf(words) => quoted(words[words.len() - 1]),
        ValueKind::Fraction => ("0.5".into(), "0.5".into()),
        ValueKind::WhenBlind => quoted("serve 30m"),
        ValueKind::Secret { .. } if setting.path == "admin.operators" => {
            ("dash:read:a-long-admin-credential".into(), "\"(redacted)\"".into())
        }
        ValueKind::Secret { .. } => ("a-long-admin-credential".into(), "\"(redacted)\"".into()),
        ValueKind::Password => ("s3 crét".into(), "\"(redacted)\"".into()),
        ValueKind::Text { .. } => quoted(match setting.path {
            path if path.ends_with("url") || path.ends_with("endpoint") => "https://other.example.com",
            "routes[].resource" | "tokens.issuer" => "https://other.example.com",
            "issuers[].issued_at_claim" => "/nbf",
            "tokens.database" => "sqlite:///other.db",
            "issuers[].sign_out.body" => "{}",
            "routes[].path" => "/other",
            "cache.memory" => "96MiB",
            _ => "other",
        }),
        ValueKind::List { .. } if setting.path.starts_with("issuers[].sign_out.") => {
            ("[\"POST https://a\"]".into(), "[\"POST https://a\"]".into())
        }
        ValueKind::List { .. } => list(match setting.path {
            path if path.ends_with("algorithms") => "ES256",
            path if path.ends_with("methods") => "PUT, GET",
            "redis.url" => "rediss://b",
            "tls.listeners" => "admin, logout",
            "gossip.seeds" => "a:1, b:2",
            "possession.origins" => "https://a, https://b",
            "telemetry.attributes" => "a=1, b=2",
            "server.claim_headers" => "roles=A, roles=B",
            "issuers[].claims" => "a=/a, b=/b",
            "issuers[].claim_rules" => "/a or /b, /c!=d",
            "routes[].claims" => "roles=a, roles=b",
            _ => "one, two",
        }),
    }
}

#[test]
fn variables_of_all_settings_override_the_file() {
    // Presets and files with secrets have their own tests.
    let own = |path: &str| {
        path.starts_with("issuers[].preset.")
            || path.starts_with("issuers[].own.")
            || path == "issuers[].skip_preset_rules"
            || path == "issuers[].upstream.client_secret_file"
            || path == "issuers[].sign_out.private_key_file"
    };
    for setting in SETTINGS.iter().filter(|setting| !own(setting.path)) {
        // Settings of Redis, gossip, snapshots and token records are rejected unless these are enabled and have a key ring.
        let required = match setting.section() {
            "redis" => "[cluster]\nkey_ring_file = \"content\"\n[redis]\nurl = \"rediss://a\"\n",
            "gossip" => "[cluster]\nkey_ring_file = \"content\"\n[gossip]\nbind = \"127.0.0.1:1\"\nexpect = 2\n",
            "tls" => "[tls]\ncert_file = \"ring\"\nkey_file = \"ring\"\n",
            "revocations" => "[cluster]\nkey_ring_file = \"content\"\n",
            "tokens" => {
                "[tokens]\ndatabase = \"postgres://a/b\"\nkey_ring_file = \"ring\"\nissuer = \"https://a\"\naudience = [\"one\"]\n"
            }
            _ => "",
        };
        let setup = Setup::new(format!(
            "{MINIMAL}[[routes]]\npath = \"/\"\n[[issuers]]\nurl = \"https://two\"\naudience = [\"one\", \"two\"]\n\
             {required}"
        ))
        .with("ring", "keys")
        .with(
            "content",
            match setting.key() {
                "ca_file" | "client_cert_file" | "client_key_file" => PEM,
                "operators_file" => "dash:read:a-long-admin-credential",
                _ => "a-long-admin-credential",
            },
        );
        let file = setup.path("content");
        let (text, toml) = non_default_value(setting, &file);
        let name = setting.variable(0);
        // Settings of the upstream have an effect only if the issuer validates tokens.
        let base: &[(&str, &str)] = match (setting.section(), setting.key()) {
            ("issuers[].sign_out", "client_id") => &[
                ("AUTHMESH_ISSUERS_0_SIGN_OUT_SUBJECT", "[\"POST https://b\"]"),
                ("AUTHMESH_ISSUERS_0_SIGN_OUT_CLIENT_SECRET", "s3cr3t"),
            ],
            ("issuers[].sign_out", key) if key != "subject" => {
                &[("AUTHMESH_ISSUERS_0_SIGN_OUT_SUBJECT", "[\"POST https://b\"]")]
            }
            ("issuers[].upstream", "client_secret" | "client_secret_file" | "private_key_file" | "token_file") => {
                &[("AUTHMESH_ISSUERS_0_VALIDATE", "userinfo")]
            }
            ("issuers[].upstream", _) => &[
                ("AUTHMESH_ISSUERS_0_VALIDATE", "introspection"),
                ("AUTHMESH_ISSUERS_0_UPSTREAM_CLIENT_ID", "orders"),
                ("AUTHMESH_ISSUERS_0_UPSTREAM_CLIENT_SECRET", "s3cr3t"),
            ],
            _ => &[],
        };
        let mut env = base.to_vec();
        env.push((name.as_str(), text.as_str()));
        // Some settings are valid only together with others.
        match setting.path {
            "redis.client_cert_file" => env.push(("AUTHMESH_REDIS_CLIENT_KEY_FILE", &file)),
            "redis.client_key_file" => env.push(("AUTHMESH_REDIS_CLIENT_CERT_FILE", &file)),
            "redis.sentinel_username" | "redis.sentinel_password" | "redis.sentinel_password_file" => {
                env.push(("AUTHMESH_REDIS_SENTINEL_PRIMARY", "main"));
            }
            "gossip.probe_period" => env.push(("AUTHMESH_GOSSIP_SUSPICION", "1m")),
            "gossip.probe_rtt" => env.extend([
                ("AUTHMESH_GOSSIP_PROBE_PERIOD", "1m"),
                ("AUTHMESH_GOSSIP_SUSPICION", "1m"),
            ]),
            "server.followers_may_sign_out" => env.push(("AUTHMESH_SERVER_FOLLOWERS", &text)),
            "logout.listen" => env.push(("AUTHMESH_ISSUERS_0_LOGOUT_CLIENT_IDS", "web")),
            path if path.ends_with("http.connect_timeout") => env.push(("AUTHMESH_ISSUERS_0_HTTP_TOTAL_TIMEOUT", "1m")),
            _ => {}
        }
        let loaded = setup.load(&env).unwrap_or_else(|problems| panic!("{name}: {problems}"));
        let path = setting.numbered(0);
        let effective = loaded.effective.iter().find(|e| e.setting == path).unwrap();
        assert_eq!(effective.source, Source::Env(name.clone()), "{path}");
        assert_eq!(effective.value.as_deref(), Some(toml.as_str()), "{path}");
        let plain = setup.loaded(base);
        assert_ne!(
            format!("{:?}", loaded.config),
            format!("{:?}", plain.config),
            "{name} changes the typed configuration"
        );
    }
}

#[test]
fn variables_alone_are_enough() {
    let env = [
        ("AUTHMESH_ISSUERS_0_URL", "https://a"),
        ("AUTHMESH_ISSUERS_0_AUDIENCE", "x, y"),
        ("AUTHMESH_ISSUERS_1_URL", "https://b"),
        ("AUTHMESH_ISSUERS_1_AUDIENCE", "x"),
        ("AUTHMESH_ROUTES_0_PATH", "/"),
        ("AUTHMESH_ROUTES_0_WHEN_BLIND", "deny"),
    ];
    let config = Config::load(None, vars(&env)).unwrap().config;
    assert_eq!(config.issuers.len(), 2);
    assert_eq!(config.issuers[0].audience, ["x", "y"]);
    assert_eq!(config.routes[0].when_blind, WhenBlind::Deny);
}

#[test]
fn variable_can_name_the_file() {
    let setup = Setup::new(MINIMAL);
    let path = setup.file().display().to_string();
    let loaded = Config::load(None, vars(&[("AUTHMESH_CONFIG", &path)])).unwrap();
    assert_eq!(loaded.config.issuers[0].url, "https://login.example.com");
    // An argument takes precedence.
    let loaded = setup.loaded(&[("AUTHMESH_CONFIG", "does-not-exist.toml")]);
    assert_eq!(loaded.config.issuers.len(), 1);
}

#[test]
fn variables_can_extend_and_add_sections() {
    let setup = Setup::new(MINIMAL);
    let env = [
        ("AUTHMESH_ISSUERS_0_LEEWAY", "0s"),
        ("AUTHMESH_ISSUERS_1_URL", "https://b"),
        ("AUTHMESH_ISSUERS_1_AUDIENCE", "b"),
    ];
    let config = setup.loaded(&env).config;
    assert_eq!((config.issuers.len(), config.issuers[0].leeway.as_secs()), (2, 0));
    assert_eq!(config.issuers[0].audience, ["orders-api"]);
}

#[test]
fn overridden_values_are_not_checked() {
    let setup = Setup::new(format!("{MINIMAL}[server]\nlisten = 1\n"));
    assert!(setup.load(&[("AUTHMESH_SERVER_LISTEN", "127.0.0.1:1")]).is_ok());
    assert!(setup.load(&[]).is_err());
}

#[test]
fn other_variables_are_ignored() {
    let setup = Setup::new(MINIMAL);
    let env = [
        ("PATH", "/bin"),
        ("AUTHMESH", "x"),
        ("AUTHMESH_URL", "http://127.0.0.1:8400"),
        ("AUTHMESH_ADMIN_URL", "http://127.0.0.1:8500"),
        ("AUTHMESH_LOG", "debug"),
        ("AUTHMESH_SECRET", "the secret of a follower"),
        // Kubernetes sets these in every container of the namespace where a Service is named "authmesh".
        ("AUTHMESH_SERVICE_HOST", "10.0.0.1"),
        ("AUTHMESH_SERVICE_PORT_HTTP", "8400"),
        ("AUTHMESH_PORT", "tcp://10.0.0.1:8400"),
        ("AUTHMESH_PORT_8400_TCP_ADDR", "10.0.0.1"),
    ];
    assert!(setup.load(&env).is_ok());
}

#[test]
fn unknown_variables_are_errors_with_a_suggestion() {
    let setup = Setup::new(MINIMAL);
    let found = setup.problems(&[
        ("AUTHMESH_SERVER_LITSEN", "x"),
        ("AUTHMESH_ISSUERS_0_AUDIENC", "x"),
        ("AUTHMESH_WHATEVER_ELSE", "x"),
        ("AUTHMESH_REDIS_ULR", "x"),
        ("AUTHMESH_GOSSIP_BNID", "x"),
        ("AUTHMESH_ISSUERS_00_URL", "https://a"),
    ]);
    for part in [
        "AUTHMESH_SERVER_LITSEN: is not a variable of authmesh: did you mean AUTHMESH_SERVER_LISTEN?",
        "AUTHMESH_ISSUERS_0_AUDIENC: is not a variable of authmesh: did you mean AUTHMESH_ISSUERS_0_AUDIENCE?",
        "AUTHMESH_WHATEVER_ELSE: is not a variable of authmesh: remove it",
        "AUTHMESH_REDIS_ULR: is not a variable of authmesh: did you mean AUTHMESH_REDIS_URL?",
        "AUTHMESH_GOSSIP_BNID: is not a variable of authmesh: did you mean AUTHMESH_GOSSIP_BIND?",
        "AUTHMESH_ISSUERS_00_URL: is not a variable of authmesh: did you mean AUTHMESH_ISSUERS_0_URL?",
    ] {
        assert!(found.iter().any(|line| line.starts_with(part)), "{part}\n{found:#?}");
    }
    assert_eq!(found.len(), 6, "{found:#?}");
}

#[test]
fn section_numbers_have_no_gaps_and_a_limit() {
    let setup = Setup::new(MINIMAL);
    let found = setup.problems(&[("AUTHMESH_ISSUERS_2_URL", "https://a")]);
    assert_eq!(
        found,
        [
            "AUTHMESH_ISSUERS_2_URL: issuers[2] is set, but there is no issuers[1]: number the sections from 0 without \
          gaps."
        ]
    );
    for number in ["512", "99999999999999999999"] {
        let found = setup.problems(&[(&format!("AUTHMESH_ISSUERS_{number}_URL"), "https://a")]);
        assert!(found[0].contains("at most 512 sections are allowed"), "{found:?}");
    }
}

#[test]
fn missing_settings_name_the_variable_of_their_section() {
    let setup = Setup::new(MINIMAL);
    setup.assert_rejected_with(
        &[("AUTHMESH_ISSUERS_1_AUDIENCE", "b")],
        "AUTHMESH_ISSUERS_1_AUDIENCE: issuers[1].url is missing: ",
    );
}

#[test]
fn variables_are_checked_like_the_file() {
    let setup = Setup::new(MINIMAL);
    for (name, value, part) in [
        ("SERVER_EXPLAIN", "yes", "server.explain must be true or false"),
        (
            "SERVER_MAX_CONNECTIONS",
            "many",
            "server.max_connections is a string: use a whole number",
        ),
        ("SERVER_MAX_CONNECTIONS", "0", "server.max_connections is out of range"),
        ("SERVER_DRAIN", "5", "server.drain has no unit: use \"5s\""),
        ("ISSUERS_0_AUDIENCE", "a,,b", "issuers[0].audience[1] is empty"),
        ("ADMIN_TOKEN", "short", "admin.token is shorter than 16 bytes"),
        (
            "ADMIN_TOKEN",
            "has a space in its middle",
            "admin.token contains a space",
        ),
    ] {
        let name = format!("AUTHMESH_{name}");
        setup.assert_rejected_with(&[(&name, value)], &format!("{name}: {part}"));
    }
    let long = "x".repeat(65 * 1024);
    assert!(setup.problems(&[("AUTHMESH_CLUSTER_NAME", &long)])[0].contains("longer than 65536 bytes"));
}

#[test]
fn a_setting_in_lower_case_is_named() {
    for name in ["authmesh_cluster_when_blind", "Authmesh_Cluster_When_Blind"] {
        let warnings = file("").warnings(&[(name, "deny"), ("authmesh_home", "/opt")]);
        assert_one(&warnings, name);
        assert_one(&warnings, "write AUTHMESH_CLUSTER_WHEN_BLIND");
    }
}
