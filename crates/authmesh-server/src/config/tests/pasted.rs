//! Empty variables and pasted text.

use super::*;
use crate::config::settings::catalog::SETTINGS;

/// Loads the minimal file with the audience from a variable.
fn audience(given: &str) -> Result<Vec<String>, String> {
    let setup = Setup::new("[[issuers]]\nurl = \"https://login.example.com\"\n");
    let loaded = setup.load(&[("AUTHMESH_ISSUERS_0_AUDIENCE", given)]);
    loaded
        .map(|loaded| loaded.config.issuers[0].audience.clone())
        .map_err(|problems| problems.to_string())
}

#[test]
fn empty_variables_count_as_not_set() {
    let setup = clustered("[redis]\nurl = \"redis://127.0.0.1\"");
    let plain = setup.loaded(&[]);
    let empties = ["", " ", "\"\"", "''\r", "\u{200b}"].into_iter().cycle();
    let settings = SETTINGS.iter().filter(|setting| !setting.is_off_when_empty());
    let all: Vec<(String, &str)> = (0..2)
        .flat_map(|index| settings.clone().map(move |setting| setting.variable(index)))
        .zip(empties)
        .collect();
    let all: Vec<(&str, &str)> = all.iter().map(|(name, empty)| (&**name, *empty)).collect();
    // One at a time, and all together as in an example file.
    for env in all.chunks(1).chain([&all[..]]) {
        let loaded = setup.load(env).unwrap_or_else(|problems| panic!("{env:?}: {problems}"));
        assert_eq!(format!("{loaded:?}"), format!("{plain:?}"), "{env:?}");
    }
}

#[test]
fn empty_variable_does_not_weaken_a_route() {
    let path = ("AUTHMESH_ROUTES_0_PATH", "/admin");
    for key in ["ROLES_ANY", "ROLES_ALL", "SCOPES", "SCOPES_ANY", "CLAIMS", "AUDIENCE"] {
        let name = format!("AUTHMESH_ROUTES_0_{key}");
        file("").assert_rejected_with(&[path, (&name, "")], &format!("{name}: "));
        assert_eq!(file("").warnings(&[path, (&name, "[]")]), [""; 0]);
    }
    let blank = ("AUTHMESH_ROUTES_0_ROLES_ANY", "");
    let route = |more: &str| file(&format!("[[routes]]\npath = \"/admin\"\n{more}"));
    route("").assert_rejected_with(&[blank], blank.0);
    assert_one(&route("scopes = [\"read\"]").warnings(&[blank]), blank.0);
    for unaffected in ["roles_any = [\"admin\"]", "access = \"public\""] {
        assert_eq!(route(unaffected).warnings(&[blank]), [""; 0]);
    }
    let sensitive = ("AUTHMESH_ROUTES_0_SENSITIVE", "");
    assert_one(&route("").warnings(&[sensitive]), sensitive.0);
}

#[test]
fn empty_variables_disable_admin_api_and_headers() {
    for empty in ["", " ", "\"\""] {
        let env = [
            ("AUTHMESH_ADMIN_LISTEN", empty),
            ("AUTHMESH_SERVER_HEADERS_EMAIL", empty),
        ];
        let config = file("").loaded(&env).config;
        assert_eq!(config.admin.listen, None, "{empty:?}");
        assert_eq!(config.server.headers.email, None, "{empty:?}");
        assert!(config.server.headers.subject.is_some());
    }
}

#[test]
fn variables_can_disable_features_of_the_file() {
    let setup = clustered(
        "[issuers.logout]\nclient_ids = [\"web\"]\n[redis]\nurl = \"redis://127.0.0.1\"\n[gossip]\nbind = \
         \"127.0.0.1:7946\"\n[logout]\nlisten = \"127.0.0.1:8700\"\n",
    );
    let env = [
        ("AUTHMESH_REDIS_URL", "[]"),
        ("AUTHMESH_GOSSIP_BIND", "off"),
        ("AUTHMESH_LOGOUT_LISTEN", "off"),
    ];
    let config = setup.loaded(&env).config;
    assert!(config.redis.is_none());
    assert!(config.gossip.is_none());
    assert!(config.logout.listen.is_none());
}

#[test]
fn unknown_empty_variables_give_a_warning() {
    let warnings = file("").warnings(&[("AUTHMESH_SERVER_LITSEN", "")]);
    assert_eq!(
        warnings,
        ["AUTHMESH_SERVER_LITSEN: is not a variable of authmesh: did you mean AUTHMESH_SERVER_LISTEN?"]
    );
}

#[test]
fn port_variables_suggest_the_listener() {
    let found = file("").problems(&[("AUTHMESH_SERVER_PORT", "9000"), ("AUTHMESH_PORT", "9000")]);
    assert_eq!(found.len(), 2, "{found:?}");
    for line in found {
        assert!(line.ends_with("did you mean AUTHMESH_SERVER_LISTEN?"), "{line}");
    }
}

#[test]
fn quotes_and_list_formats_are_accepted() {
    for given in [
        "orders-api",
        "\"orders-api\"",
        "'orders-api'\r",
        "[\"orders-api\"]",
        "\u{feff}orders-api\u{a0}",
    ] {
        assert_eq!(audience(given).unwrap(), ["orders-api"], "{given:?}");
    }
    for given in [
        "a, b",
        "\"a\",\"b\"",
        "[\"a\", \"b\"]",
        "['a', 'b']",
        "[a, b]",
        "\"a,b\"",
    ] {
        assert_eq!(audience(given).unwrap(), ["a", "b"], "{given:?}");
    }
    let setup = file("");
    let env = [
        ("AUTHMESH_SERVER_LISTEN", "\"127.0.0.1:1\""),
        ("AUTHMESH_SERVER_EXPLAIN", "\"true\""),
        ("AUTHMESH_SERVER_MAX_CONNECTIONS", "'7'"),
        ("AUTHMESH_SERVER_DRAIN", "7s\r"),
        ("AUTHMESH_ADMIN_TOKEN", "\"a-long-admin-credential\"\n"),
    ];
    let config = setup.loaded(&env).config;
    assert_eq!((config.server.listen.port(), config.server.explain), (1, true));
    assert_eq!((config.server.max_connections, config.server.drain.as_secs()), (7, 7));
    assert_eq!(config.admin.token.unwrap().expose(), "a-long-admin-credential");
}

#[test]
fn words_in_variables_may_be_in_upper_case() {
    for (name, values, setting, expected) in [
        ("SERVER_EXPLAIN", ["True", "TRUE", "true"], "server.explain", "true"),
        (
            "ISSUERS_0_KEYS_BACKGROUND",
            ["False", "FALSE", "\"False\""],
            "issuers[0].keys.background",
            "false",
        ),
        ("LOG_LEVEL", ["WARN", "Warn", "warn"], "log.level", "\"warn\""),
        (
            "CLUSTER_WHEN_BLIND",
            ["DENY", "Deny", "deny"],
            "cluster.when_blind",
            "\"deny\"",
        ),
        ("ADMIN_LISTEN", ["OFF", "Off", "off"], "admin.listen", "\"\""),
        ("SERVER_DRAIN", ["7S", "7s", "7000MS"], "server.drain", "\"7s\""),
    ] {
        for value in values {
            let loaded = file("").loaded(&[(&format!("AUTHMESH_{name}"), value)]);
            let found = loaded.effective.iter().find(|one| one.setting == setting).unwrap();
            assert_eq!(found.value.as_deref(), Some(expected), "{name}={value}");
        }
    }
}

/// `docker run --env-file` passes on everything after the equals sign.
#[test]
fn comments_in_variables_are_rejected() {
    for (name, value) in [
        ("AUTHMESH_ISSUERS_0_AUDIENCE", "a, b # ours"),
        ("AUTHMESH_ISSUERS_0_AUDIENCE", "\"a\" # ours"),
        ("AUTHMESH_SERVER_DRAIN", "5s # enough"),
        ("AUTHMESH_ADMIN_TOKEN", "a-long-admin-credential # jo's"),
        ("AUTHMESH_SERVER_COOKIE", " # none"),
    ] {
        let found = file("").problems(&[(name, value)]);
        assert_one(&found, "ends with a comment");
        assert!(found[0].starts_with(name), "{found:?}");
        assert!(!found[0].contains("ours"), "{found:?}");
    }
    assert_eq!(audience("[\"Orders # 1\"]").unwrap(), ["Orders # 1"]);
    let word = file("").warnings(&[("AUTHMESH_ISSUERS_0_AUDIENCE", "a, b #ours")]);
    assert_one(&word, "a word that begins with #");
    let redis = clustered("[redis]\nurl = \"redis://127.0.0.1\"\n");
    let password = redis.loaded(&[("AUTHMESH_REDIS_PASSWORD", "s3 # cret")]);
    assert_eq!(password.config.redis.unwrap().password.unwrap().expose(), "s3 # cret");
    assert!(password.warnings[0].to_string().contains("counts as part of the value"));
}

#[test]
fn a_file_without_operators_is_named() {
    for content in ["", "\n# nobody yet\n"] {
        let setup = file("[admin]\nlisten = \"127.0.0.1:8500\"\noperators_file = \"ops\"\n").with("ops", content);
        setup.assert_warning("6: admin.operators_file names a file without operators");
    }
}

#[test]
fn values_that_could_never_match_are_rejected() {
    for (given, part) in [
        (
            "orders-api billing-api",
            "contains several audiences in one string: use a list",
        ),
        ("orders-api;billing-api", "contains several audiences in one string"),
        ("${AUDIENCE}", "still has a placeholder (${...})"),
        ("{{ .Values.audience }}", "still has a placeholder ({{...}})"),
        ("<your-audience>", "still has a placeholder (<...>)"),
        ("orders\u{200b}-api", "has an invisible character (U+200B"),
        ("orders\u{2011}api", "has a dash that only looks like"),
        ("orders-api;", "was probably copied with it"),
    ] {
        let refused = audience(given).expect_err(given);
        assert!(refused.contains(part), "{given}: {refused}");
        let in_file = format!("[[issuers]]\nurl = \"https://a\"\naudience = \"{given}\"\n");
        let refused = Setup::new(in_file).problems(&[]);
        assert_one(&refused, part);
        assert_one(&refused, "authmesh.toml:3: issuers[0].audience");
    }
    // In a list, an audience may contain a space.
    assert_eq!(audience("[\"Orders API\"]").unwrap(), ["Orders API"]);
    let in_file = Setup::new("[[issuers]]\nurl = \"https://a\"\naudience = [\"Orders API\"]\n");
    assert_eq!(in_file.loaded(&[]).config.issuers[0].audience, ["Orders API"]);
    file("required_claims = \"sub email\"")
        .assert_rejected("4: issuers[0].required_claims contains several claim names in one string");
    file("jwks_url = \"https://a/.well-known/openid-configuration\"")
        .assert_rejected("4: issuers[0].jwks_url is the address of the discovery document");
    file("jwks_url = \"https://${TENANT}.example.com/keys\"")
        .assert_rejected("4: issuers[0].jwks_url still has a placeholder");
}

#[test]
fn placeholders_are_rejected_as_secrets() {
    for given in [
        "${AUTHMESH_ADMIN_TOKEN}",
        "{{ .Values.adminToken }}",
        "<your-admin-token-here>",
    ] {
        let variable = file("").problems(&[("AUTHMESH_ADMIN_TOKEN", given)]);
        let in_file = file("[admin]\ntoken_file = \"token\"")
            .with("token", given)
            .problems(&[]);
        for found in [variable, in_file] {
            assert_one(&found, "is a placeholder that was never filled in");
        }
    }
}

#[test]
fn files_may_have_any_common_encoding() {
    let credential = "a-long-admin-credential";
    let text = format!("{MINIMAL}[admin]\ntoken_file = \"token\"\n").replace('\n', "\r\n");
    let utf16 = |text: &str| -> Vec<u8> {
        format!("\u{feff}{text}")
            .encode_utf16()
            .flat_map(u16::to_le_bytes)
            .collect()
    };
    for (config, token) in [
        (
            format!("\u{feff}{text}").into_bytes(),
            format!("\u{feff}{credential}\r\n").into_bytes(),
        ),
        (utf16(&text), utf16(&format!("{credential}\r\n"))),
        (text.clone().into_bytes(), format!("\"{credential}\"").into_bytes()),
    ] {
        let config = Setup::new(config).with("token", token).loaded(&[]).config;
        assert_eq!(config.admin.token.unwrap().expose(), credential);
    }
}

#[test]
fn typographic_characters_are_explained() {
    for (line, part) in [
        ("drain = “5s”", "typographic quotation marks"),
        ("\u{a0}drain = \"5s\"", "an invisible character"),
    ] {
        let found = file(&format!("[server]\n{line}\n")).problems(&[]);
        for problem in found {
            assert!(problem.starts_with("authmesh.toml:5:"), "{problem}");
            assert!(problem.contains(part), "{problem}");
        }
    }
}

#[test]
fn invalid_certificate_files_are_rejected() {
    let key = PEM
        .split_once("-----BEGIN PRIVATE")
        .map(|(_, key)| format!("-----BEGIN PRIVATE{key}"))
        .unwrap();
    let broken = "-----BEGIN CERTIFICATE-----\nQUJD\n-----END CERTIFICATE-----\n".to_owned();
    for (content, part) in [
        (String::new(), "contains no certificate"),
        (key, "contains no certificate, but \"BEGIN PRIVATE KEY\""),
        (broken, "with an invalid certificate"),
    ] {
        let setup = file("http.ca_file = \"ca\"\n[telemetry]\nca_file = \"ca\"");
        let found = setup.with("ca", content).problems(&[]);
        assert_each(&found, &[part, part]);
        for (line, setting) in found.iter().zip(["4: issuers[0].http.ca_file", "6: telemetry.ca_file"]) {
            let start = format!("authmesh.toml:{setting} names a file ");
            assert!(line.starts_with(&start), "{line}");
        }
    }
    let one_line = PEM.replace('\n', "\\n");
    assert!(file("http.ca_file = \"ca\"").with("ca", one_line).load(&[]).is_ok());
}

#[test]
fn redis_password_comes_from_a_variable_or_a_file() {
    let setup = |more: &str, password: &[u8]| {
        clustered(&format!("[redis]\nurl = \"redis://127.0.0.1\"\n{more}")).with("password", password)
    };
    for given in ["s3 crét!", "\"s3 crét!\"", "s3 crét!\r\n"] {
        let loaded = setup("", b"").loaded(&[("AUTHMESH_REDIS_PASSWORD", given)]);
        assert!(!format!("{loaded:?}{}", loaded.print()).contains("s3 cr"));
        let password = loaded.config.redis.unwrap().password;
        assert_eq!(password.unwrap().expose(), "s3 crét!", "{given:?}");
    }
    let file = "password_file = \"password\"\n";
    assert_one(
        &setup(file, b"other").warnings(&[("AUTHMESH_REDIS_PASSWORD", "s3cret")]),
        "redis.password_file is ignored, because AUTHMESH_REDIS_PASSWORD takes precedence",
    );
    for (content, part) in [
        (&b"one\ntwo\n"[..], "has more than one line"),
        (b"\xef\xbb\xbf\r\n", "is empty"),
        (b"${REDIS_PASSWORD}", "is a placeholder"),
        (b"caf\xe9", "is not text"),
    ] {
        setup(file, content).assert_rejected_with(&[], part);
    }
    assert!(setup(file, b"\xef\xbb\xbfs3cret\r\n").warnings(&[]).is_empty());
    assert!(setup(file, b"\"s3cret\"\n").warnings(&[])[0].contains("count as part of it"));
}
