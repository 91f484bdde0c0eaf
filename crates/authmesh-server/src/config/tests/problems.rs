//! All kinds of problems, with their lines.

use super::*;

#[test]
fn missing_audience_is_explained() {
    file("\n[[issuers]]\nurl = \"https://b\"\naudience = \"\"").assert_rejected_exactly(
        "7: issuers[1].audience is empty: a token for any service would be accepted. Set your \
          audience, or set danger.any_audience = true.",
    );
    // For a missing setting, the line is that of the section.
    file("\n[[issuers]]\nurl = \"https://b\"").assert_rejected("5: issuers[1].audience is missing: ");
}

#[test]
fn danger_option_allows_an_empty_audience() {
    let setup = Setup::new("[[issuers]]\nurl = \"https://a\"\n[danger]\nany_audience = true\n");
    assert!(setup.loaded(&[]).config.issuers[0].audience.is_empty());
    setup.assert_warning("1: issuers[0].audience is empty, and danger.any_audience is on");
}

#[test]
fn problems_are_reported_in_the_order_of_the_file() {
    let text = "[server]\nlisten = 1\ndrain = 5\nexplian = true\n[cache]\nverdict_bytes = \"1KiB\"\n[[issuers]]\nurl = \"ftp://a\"\n\
                [[routes]]\nmethods = [\"get\", 3]\n";
    let found = Setup::new(text).problems(&[("AUTHMESH_LOG_FORMAT", "xml")]);
    let lines: Vec<&str> = found.iter().map(|line| line.split(": ").next().unwrap()).collect();
    let mut expected = [2, 3, 4, 6, 7, 8, 9, 10, 10]
        .map(|line| format!("authmesh.toml:{line}"))
        .to_vec();
    expected.push("AUTHMESH_LOG_FORMAT".into());
    assert_eq!(lines, expected, "{found:#?}");
}

#[test]
fn unknown_keys_get_a_suggestion() {
    file("[server]\nlisen = 1").assert_rejected("5: server.lisen is not a setting: did you mean \"listen\"?");
    file("[sever]").assert_rejected("4: sever is not a setting: did you mean \"server\"?");
    file("[[isuers]]").assert_rejected("4: isuers is not a setting: did you mean \"issuers\"?");
    file("drain = \"5s\"").assert_rejected("4: issuers[0].drain is not a setting: did you mean server.drain?");
    file("[issuers.keys]\nmax_trust = 1").assert_rejected("5: issuers[0].keys.max_trust is not a setting");
    file("[log]\nxyz = 1").assert_rejected("5: log.xyz is not a setting. Valid in [log]: level, format, refusals.");
    file("[server]\n\"headers.subject\" = \"a\"").assert_rejected("5: server.headers.subject is not a setting");
    Setup::new(format!("zzz = 1\n{MINIMAL}"))
        .assert_rejected("1: zzz is not a setting. Valid at the top level: cluster, server, ");
}

#[test]
fn wrong_types_are_explained() {
    file("[server]\nlisten = 8400").assert_rejected("5: server.listen is a number: use an address with a port");
    file("[server]\nexplain = \"true\"")
        .assert_rejected("5: server.explain must be true or false (in the file without quotes)");
    file("[server]\nexplain = 1").assert_rejected("5: server.explain is a number: use true or false");
    file("[server]\ndrain = 1.5").assert_rejected("5: server.drain is a number with a fraction: use a duration");
    file("[server]\ndrain = 2020-01-01").assert_rejected("5: server.drain is a date or time");
    file("[server]\nmax_connections = \"5\"")
        .assert_rejected("5: server.max_connections is a string: use a whole number");
    file("[server]\nheaders = 1").assert_rejected("5: server.headers is a number, but [server.headers] is a section");
    file("[[server]]").assert_rejected("4: server is a list, but [server] is a section");
    file("[log]\nlevel = { a = 1 }").assert_rejected("5: log.level is a section: use one of error, warn");
    file("typ = true").assert_rejected("4: issuers[0].typ is true or false: use a list of media types");
    file("typ = [\"JWT\",\n[\"x\"]]").assert_rejected("5: issuers[0].typ[1] is not a string: use media types");
    Setup::new("[issuers]\nurl = \"https://a\"\n")
        .assert_rejected_exactly("1: issuers is a repeated section: use [[issuers]] with double brackets.");
    Setup::new("issuers = 3\n").assert_rejected_exactly("1: issuers is a number: use a section [[issuers]] for each.");
}

#[test]
fn durations_sizes_and_numbers_have_units_and_limits() {
    file("[server]\ndrain = 30").assert_rejected("5: server.drain has no unit: use \"30s\"");
    file("[server]\ndrain = \"11m\"").assert_rejected("5: server.drain is more than the maximum, 10m");
    file("leeway = \"301s\"").assert_rejected("4: issuers[0].leeway is more than the maximum, 5m");
    file("keys = { soft_lifetime = \"29s\", lifetime_floor = \"30s\" }")
        .assert_rejected("4: issuers[0].keys.soft_lifetime is shorter than lifetime_floor");
    file("max_token_lifetime = \"169h\"")
        .assert_rejected("4: issuers[0].max_token_lifetime is more than the maximum, 168h");
    file("[cache]\nverdict_bytes = 64").assert_rejected("5: cache.verdict_bytes has no unit: use \"64MiB\"");
    file("[cache]\nverdict_bytes = \"65GiB\"")
        .assert_rejected("5: cache.verdict_bytes is more than the maximum, 64GiB");
    file("[cache]\nmax_token_bytes = \"2MiB\"")
        .assert_rejected("5: cache.max_token_bytes is more than the maximum, 1MiB");
    for number in ["0", "1_000_001", "-1"] {
        file(&format!("[server]\nmax_connections = {number}"))
            .assert_rejected("5: server.max_connections is out of range: use a whole number from 1 to 1000000");
    }
    file("[server]\nmax_connections = 0xffff_ffff_ffff_ffff_ffff").assert_rejected("5:");
}

#[test]
fn addresses() {
    for (text, part) in [
        ("", "is empty"),
        ("example.com:8400", "is not an IP address with a port"),
        ("127.0.0.1", "has no port"),
        (":http", "is not an IP address with a port"),
        ("http://127.0.0.1:8400", "is a URL"),
        ("127.0.0.1:70000", "is not an IP address with a port"),
    ] {
        file(&format!("[server]\nlisten = \"{text}\"")).assert_rejected(&format!("5: server.listen {part}"));
    }
    for (text, address) in [
        (":8400", "0.0.0.0:8400"),
        ("localhost:8400", "127.0.0.1:8400"),
        ("[::]:1", "[::]:1"),
    ] {
        let listen = load(&format!("[server]\nlisten = \"{text}\"")).config.server.listen;
        assert_eq!(listen.to_string(), address);
    }
    assert_eq!(load("[admin]\nlisten = \"\"\n").config.admin.listen, None);
}

#[test]
fn issuers_are_checked() {
    Setup::new("").assert_rejected(" issuers is missing: ");
    let no_file = Config::load(None, vars(&[])).unwrap_err().to_string();
    assert!(no_file.starts_with("configuration: no file was read"), "{no_file}");

    file("[[issuers]]\nurl = \"https://login.example.com\"\naudience = \"x\"")
        .assert_rejected("5: issuers[1].url is the same as issuers[0].url");
    file("[[issuers]]\nurl = \"http://b\"\naudience = \"x\"").assert_rejected("5: issuers[1].url is plain HTTP");
    file("jwks_url = \"http://b\"").assert_rejected("4: issuers[0].jwks_url is plain HTTP");
    file("jwks_url = \"https://me:pw@b\"").assert_rejected("4: issuers[0].jwks_url has a user name or password");
    file("[[issuers]]\nurl = \"https://b?x=1\"\naudience = \"x\"").assert_rejected("5: issuers[1].url has a query");
    file("algorithms = []").assert_rejected("4: issuers[0].algorithms has 0 entries: 1 to 10 are allowed");
    file("algorithms = [\"RS256\",\n\"none\"]")
        .assert_rejected("5: issuers[0].algorithms[1] is \"none\": unsigned tokens");
    file("algorithms = \"HS256\"").assert_rejected("4: issuers[0].algorithms[0] is symmetric (HS*)");
    file("algorithms = [\"RS256\", \"RS256\"]").assert_rejected("4: issuers[0].algorithms[1] appears twice");
    file("keys = { soft_lifetime = \"1h\", max_trust_age = \"1h\" }")
        .assert_rejected("4: issuers[0].keys.max_trust_age must be longer than lifetime_ceiling");
    // Only the setting in the file is reported.
    file("keys.soft_lifetime = \"168h\"")
        .assert_rejected("4: issuers[0].keys.soft_lifetime is longer than lifetime_ceiling");
    file("http = { connect_timeout = \"6s\", total_timeout = \"5s\" }").assert_rejected(
        "4: issuers[0].http.total_timeout must be at least issuers[0].http.connect_timeout, which is 6s",
    );
    assert_eq!(load("http.connect_timeout = \"5s\"\n").config.issuers.len(), 1);
}

/// A user who sets one limit should not have to adjust the related ones.
#[test]
fn defaults_adjust_to_related_settings() {
    let seconds = |text: &str| -> Vec<u64> {
        let issuer = load(text).config.issuers.remove(0);
        let http = issuer.http;
        let keys = issuer.keys.policy;
        let all = [
            http.connect_timeout,
            http.total_timeout,
            keys.lifetime_floor,
            keys.soft_lifetime,
            keys.lifetime_ceiling,
            keys.max_trust_age,
        ];
        all.map(|time| time.as_secs()).to_vec()
    };
    for (text, expected) in [
        ("", [2, 5, 30, 600, 3_600, 86_400]),
        ("keys.soft_lifetime = \"2h\"\n", [2, 5, 30, 7_200, 7_200, 86_400]),
        ("keys.soft_lifetime = \"24h\"\n", [2, 5, 30, 86_400, 86_400, 172_800]),
        ("keys.soft_lifetime = \"20s\"\n", [2, 5, 20, 20, 3_600, 86_400]),
        ("keys.max_trust_age = \"10m\"\n", [2, 5, 30, 300, 300, 600]),
        ("http.total_timeout = \"1s\"\n", [1, 1, 30, 600, 3_600, 86_400]),
        ("http.connect_timeout = \"6s\"\n", [6, 6, 30, 600, 3_600, 86_400]),
    ] {
        assert_eq!(seconds(text), expected, "{text}");
    }
}

#[test]
fn issuers_and_routes_are_limited() {
    let issuers = |n: usize| -> String {
        (0..n)
            .map(|i| format!("[[issuers]]\nurl = \"https://i{i}\"\naudience = \"x\"\n"))
            .collect()
    };
    assert_eq!(Setup::new(issuers(512)).loaded(&[]).config.issuers.len(), 512);
    Setup::new(issuers(513)).assert_rejected_exactly("1: issuers has 513 entries: at most 512 are allowed.");
    // Sections beyond the limit are not checked.
    let found = Setup::new(format!("{}[[issuers]]\nurl = 1\n", issuers(512))).problems(&[]);
    assert_eq!(found.len(), 1, "{found:?}");
    let routes = |n: usize| -> String { (0..n).map(|i| format!("[[routes]]\npath = \"/r{i}\"\n")).collect() };
    assert_eq!(load(&routes(256)).config.routes.len(), 256);
    file(&routes(257)).assert_rejected("4: routes has 257 entries: at most 256 are allowed");
}

#[test]
fn danger_option_allows_plain_http() {
    Setup::new("[[issuers]]\nurl = \"http://127.0.0.1:1\"\naudience = \"x\"\n[danger]\nallow_http = true\n")
        .assert_warning("2: issuers[0].url is plain HTTP, and danger.allow_http is on");
}

#[test]
fn an_issuer_needs_https_only_for_discovery() {
    let keys = "jwks_url = \"https://a/keys\"\n";
    let sign_out = "sign_out = { client_id = \"c\", subject = [\"POST https://a/{subject}\"] }\n";
    let userinfo = "validate = \"userinfo\"\nupstream = { endpoint = \"https://a/me\", opaque = false }\n";
    for (name, problem) in [
        ("http://a/adfs/services/trust", "is plain HTTP"),
        ("urn:example:login", "does not begin with \"https://\""),
    ] {
        let issuer = |more: &str| Setup::new(format!("[[issuers]]\nurl = \"{name}\"\naudience = \"x\"\n{more}"));
        for more in [keys, userinfo] {
            assert_eq!(issuer(more).loaded(&[]).config.issuers[0].url, name);
            assert_eq!(
                issuer(more).warnings(&[("AUTHMESH_DANGER_ALLOW_HTTP", "true")]),
                [""; 0]
            );
        }
        for (more, missing) in [
            (String::new(), "jwks_url"),
            (format!("{userinfo}logout.client_ids = \"web\""), "jwks_url"),
            (format!("recheck = \"userinfo\"\n{keys}"), "upstream.endpoint"),
            ("recheck = \"userinfo\"".to_owned(), "jwks_url and upstream.endpoint"),
            (format!("{keys}{sign_out}"), "sign_out.token_url"),
        ] {
            let found = issuer(&more).problems(&[]);
            assert_one(&found, &format!("2: issuers[0].url {problem}"));
            assert_one(&found, &format!("set {missing} instead"));
        }
        issuer("jwks_url = \"http://a/keys\"").assert_rejected("4: issuers[0].jwks_url is plain HTTP");
    }
}

#[test]
fn identity_headers_are_checked() {
    file("[server.headers]\nsubject = \"Cookie\"")
        .assert_rejected("5: server.headers.subject is a header that HTTP or proxies use");
    file("[server.headers]\nsubject = \"a b\"").assert_rejected("5: server.headers.subject is not a header name");
    file("[server.headers]\nsubject = \"x-auth-email\"")
        .assert_rejected("5: server.headers.subject is the same header as server.headers.email");
    file("[server.headers]\nemail = \"X-A\"\nissuer = \"x-a\"")
        .assert_rejected("5: server.headers.email is the same header as server.headers.issuer");
    let config = load("[server.headers]\nsubject = \"\"\nemail = \"\"\n").config;
    let headers = config.server.headers;
    assert_eq!((headers.subject, headers.email), (None, None));
}

#[test]
fn listeners_are_checked() {
    let token = [("AUTHMESH_ADMIN_TOKEN", "a-long-admin-credential")];
    let same = file("[server]\nlisten = \"0.0.0.0:1\"\n[admin]\nlisten = \"127.0.0.1:1\"\n");
    let found = same.problems(&token);
    assert_eq!(
        found,
        ["authmesh.toml:7: admin.listen is the same port as server.listen: use a different port for the admin API."]
    );
    file("[server]\nlisten = \"127.0.0.1:1\"\n[admin]\nlisten = \"[::]:1\"\n")
        .assert_rejected_with(&token, "is the same port as server.listen");
    // Without a credential, there is no admin listener.
    assert_one(&same.warnings(&[]), "the admin API has no credential");
    let both_free = file("[server]\nlisten = \"127.0.0.1:0\"\n[admin]\nlisten = \"127.0.0.1:0\"\n");
    assert!(both_free.warnings(&token).is_empty());
    assert_one(
        &file("[admin]\nlisten = \"0.0.0.0:1\"\n").warnings(&token),
        "authmesh.toml:5: admin.listen is reachable",
    );
}

#[test]
fn credentials_are_rejected_in_the_file() {
    let found = file("[admin]\ntoken = \"hunter2hunter2hunter2\"").problems(&[]);
    assert_one(
        &found,
        "authmesh.toml:5: admin.token must not be in the configuration file",
    );
    assert_one(&found, "admin.token_file");
    assert_one(&found, "AUTHMESH_ADMIN_TOKEN");
    assert!(!found[0].contains("hunter2"));
}

/// With a credential from the manual, any reader could sign out every user.
#[test]
fn admin_credentials_from_examples_give_a_warning() {
    let warnings = |credential| file("").warnings(&[("AUTHMESH_ADMIN_TOKEN", credential)]);
    assert_one(&warnings("choose-a-long-secret"), "looks like a published example");
    assert_eq!(warnings("9f86d081884c7d659a2feaa0c55ad015"), [""; 0]);
}

#[test]
fn minimal_configuration_gives_no_warning() {
    assert!(load("").warnings.is_empty());
}

#[test]
fn one_mistake_causes_one_problem() {
    // Settings that depend on a rejected one are not checked.
    Setup::new("[[issuers]]\nurl = \"https://a\"\n[danger]\nany_audience = \"yes\"\n")
        .assert_rejected("4: danger.any_audience must be");
    let text = "[[issuers]]\nurl = \"http://a\"\naudience = \"x\"\n[danger]\nallow_http = \"yes\"\n";
    Setup::new(text).assert_rejected("5: danger.allow_http must be");
    file("[[routes]]\npath = \"/\"\nhost = \"a b\"\n[[routes]]\npath = \"/a\"")
        .assert_rejected("6: routes[0].host is not a host name");
    file("[admin]\nlisten = \"0.0.0.0:1\"\ntoken_file = \"absent\"")
        .assert_rejected("6: admin.token_file names a file that does not exist");
}
