//! Tests of the section `[issuers.own]`.

use crate::config::tests::{MINIMAL, Setup, file};

const SECRET: &str = "0123456789abcdef0123456789abcdef";
const VARIABLE: &str = "AUTHMESH_ISSUERS_0_OWN_SECRET";
const KEY: &str = "secret_files = [\"key\"]\n";
const RULES: &str = "claim_rules = [\"/type=access\"]\n";

/// `issuer` begins in line 4, and `own` two lines after it.
fn setup(issuer: &str, own: &str) -> Setup {
    let text = format!("[[issuers]]\nurl = \"orders\"\naudience = \"orders-api\"\n{issuer}[issuers.own]\n{own}");
    Setup::new(text).with("key", format!("{SECRET}\n"))
}

#[test]
fn files_are_relative_to_the_configuration_and_may_be_missing() {
    let setup = setup(RULES, "secret_files = [\"key\", \"next\"]\n");
    setup.assert_warning("6: issuers[0].own.secret_files names a file (number 2 of 2) that does not exist");
    let own = setup.loaded(&[]).config.issuers.remove(0).own.unwrap();
    assert_eq!(own.secret_files, [setup.path("key"), setup.path("next")]);
}

#[test]
fn a_variable_replaces_the_file_and_is_never_printed() {
    let setup = setup(RULES, "");
    let loaded = setup.loaded(&[(VARIABLE, SECRET)]);
    assert!(loaded.warnings.is_empty());
    assert!(loaded.config.issuers[0].own.is_some());
    assert!(!format!("{}{:?}", loaded.print(), loaded.config).contains(SECRET));
    assert!(setup.warnings(&[(VARIABLE, &SECRET[..16])])[0].contains("under 32 bytes"));
    setup.assert_rejected_with(&[(VARIABLE, &SECRET[..15])], "under 16 bytes");
}

#[test]
fn a_printed_configuration_means_the_same() {
    for (setup, has_own) in [(setup(RULES, KEY), true), (file(""), false)] {
        let printed = Setup::new(setup.loaded(&[]).print());
        assert_eq!(printed.loaded(&[]).config.issuers[0].own.is_some(), has_own);
    }
}

#[test]
fn unsafe_combinations_are_rejected() {
    let rules_and = |line: &str| format!("{RULES}{line}\n");
    let key_and = |line: &str| format!("{KEY}{line}\n");
    for (issuer, own, problem) in [
        (String::new(), KEY.to_owned(), "claim_rules is missing: a refresh"),
        (
            String::new(),
            key_and("signs_only_access_tokens = false"),
            "claim_rules is missing",
        ),
        (
            String::new(),
            key_and("refresh_rules = [\"/a\"]"),
            "refresh_rules needs claim_rules",
        ),
        (
            RULES.to_owned(),
            "omits = [\"iss\"]\n".to_owned(),
            "the issuer has no key",
        ),
        (
            rules_and("claims = [\"subject=/sub/id\", \"tenant=/sub/org\"]"),
            KEY.to_owned(),
            "claims has \"tenant\" within sub",
        ),
        (RULES.to_owned(), key_and("omits = [\"iat\"]"), "set issued_at_claim"),
        (
            RULES.to_owned(),
            key_and("public_key_files = [\"key\"]"),
            "only kind of key",
        ),
        (
            RULES.to_owned(),
            "public_key_files = [\"key\"]\n".to_owned(),
            "contains no public key",
        ),
        (
            RULES.to_owned(),
            format!("secret_files = [\"{SECRET}\"]\n"),
            "do not exist",
        ),
        (
            rules_and("jwks_url = \"https://a.example/keys\""),
            KEY.to_owned(),
            "only kind of key",
        ),
        (
            rules_and("algorithms = [\"HS256\", \"RS256\"]"),
            KEY.to_owned(),
            "[1] needs a public key",
        ),
        (rules_and("issued_at_claim = \"/exp\""), KEY.to_owned(), "would revive"),
    ] {
        let setup = setup(&issuer, &own);
        setup.assert_rejected_with(&[], problem);
        assert!(!setup.problems(&[])[0].contains(SECRET));
    }
}

#[test]
fn only_an_application_may_have_any_name() {
    for name in ["service project", "https://vault.example.com|login"] {
        let issuer = format!("[[issuers]]\nurl = {name:?}\naudience = \"a\"\n{RULES}");
        Setup::new(&issuer).assert_rejected("2: issuers[0].url");
        Setup::new(&issuer).loaded(&[(VARIABLE, SECRET)]);
    }
}

#[test]
fn only_one_issuer_omits_iss() {
    let own = format!("{KEY}omits = [\"iss\"]\n");
    let setup = setup(RULES, &format!("{own}{MINIMAL}{RULES}[issuers.own]\n{own}"));
    setup.assert_rejected_with(&[], "issuers[1].own.omits has \"iss\", and so has issuers[0]");
}

#[test]
fn no_name_stands_for_a_claim_that_an_id_replaces() {
    let with = |claims: &[&str]| setup(&format!("claims = {claims:?}\n{RULES}"), KEY);
    with(&["subject=/uid", "login=/sub"]).assert_rejected("4: issuers[0].claims has \"login\" at sub");
    with(&["subject=/uid", "session=/sub"]).assert_rejected("4: issuers[0].claims has \"session\" at sub");
    with(&["session=/device", "shop=/sid"]).assert_rejected("4: issuers[0].claims has \"shop\" at sid");

    with(&["login=/sub"]).loaded(&[]);
    with(&["subject=/sub", "login=/sub"]).loaded(&[]);
    with(&["subject=/sub/id", "session=/sub/device"]).loaded(&[]);
}

#[test]
fn a_rule_that_excludes_nothing_causes_a_warning() {
    for rule in [
        "/use!=reset or /use!=mfa",
        "/use!=reset,mfa",
        "/use!=reset|mfa",
        "/use!=reset and mfa",
    ] {
        setup(&format!("claim_rules = [\"/a\", {rule:?}]\n"), KEY)
            .assert_warning("4: issuers[0].claim_rules[1] excludes none");
        setup(RULES, &format!("{KEY}refresh_rules = [{rule:?}]\n"))
            .assert_warning("7: issuers[0].own.refresh_rules[0] excludes none");
    }

    let sound = [
        "/use!=reset",
        "/use!=mfa",
        "/a=1 or /a=2",
        "/a!=1 or /b!=2",
        "/dn!=cn=a,dc=b",
        "/sub!=auth0|123",
    ];
    assert_eq!(setup(&format!("claim_rules = {sound:?}\n"), KEY).warnings(&[]), [""; 0]);
}

#[test]
fn a_second_line_in_a_file_causes_a_warning() {
    let base64 = format!("{KEY}secret_encoding = \"base64\"\n");
    for (own, content) in [
        (KEY, format!("{SECRET}\n{SECRET}\n")),
        (KEY, format!("# orders\r\n{SECRET}\r\n")),
        (&base64, format!("{SECRET}\n{SECRET}\n")),
    ] {
        setup(RULES, own)
            .with("key", content)
            .assert_warning("6: issuers[0].own.secret_files names a file that has several lines");
    }

    let wrapped = setup(RULES, &base64).with("key", format!("{SECRET}{SECRET}\n{SECRET}\n"));
    assert_eq!(wrapped.warnings(&[]), [""; 0]);
}

#[test]
fn a_secret_in_the_configuration_is_sent_to_a_setting_that_exists() {
    setup(RULES, &format!("{KEY}secret = {SECRET:?}\n")).assert_rejected_with(&[], "set issuers[0].own.secret_files,");
}
