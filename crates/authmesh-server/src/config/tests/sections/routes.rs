//! Routes that contradict themselves or can never match.

use crate::config::tests::*;

/// A file with a route for `/`, and `more` from line 6.
fn route(more: &str) -> Setup {
    file(&format!("[[routes]]\npath = \"/\"\n{more}"))
}

#[test]
fn routes_are_checked() {
    file("[[routes]]\nhost = \"a\"").assert_rejected("4: routes[0].path is missing: set the prefix");
    file("[[routes]]\npath = \"admin\"").assert_rejected("5: routes[0].path does not begin with \"/\"");
    route("access = \"publik\"")
        .assert_rejected("6: routes[0].access is not one of authenticated, public. Did you mean \"public\"?");
    for setting in [
        "scopes = [\"a\"]",
        "roles_any = [\"a\"]",
        "claims = [\"roles=a\"]",
        "max_age = \"1s\"",
        "sensitive = true",
        "when_blind = \"deny\"",
    ] {
        let key = setting.split(' ').next().unwrap();
        route(&format!("access = \"public\"\n{setting}"))
            .assert_rejected(&format!("7: routes[0].{key} has no effect on a public route"));
    }
    route("sensitive = true\nwhen_blind = \"serve 1m\"")
        .assert_rejected("7: routes[0].when_blind contradicts sensitive = true");
    route("when_blind = \"serve 5\"")
        .assert_rejected("6: routes[0].when_blind has a duration after \"serve\" that has no unit");
    route("when_blind = \"serve 169h\"")
        .assert_rejected("6: routes[0].when_blind has a duration after \"serve\" that is more than the maximum, 168h");
    route("when_blind = \"allow\"").assert_rejected("6: routes[0].when_blind is neither");
    route("audience = [\"orders-api\", \"x\"]")
        .assert_rejected("6: routes[0].audience[1] is not in the audience of any issuer");
    let both = load("[[routes]]\npath = \"/\"\nsensitive = true\nwhen_blind = \"deny\"\naudience = \"orders-api\"\n");
    assert!(both.config.routes[0].sensitive);
}

#[test]
fn shares_are_numbers_with_or_without_quotes() {
    for (given, share) in [
        ("0.1", 0.1),
        ("1", 1.0),
        ("\"0.25\"", 0.25),
        ("\"1e-3\"", 0.001),
        ("-0.0", 0.0),
    ] {
        let loaded = load(&format!(
            "[[routes]]\npath = \"/\"\nshare = {given}\n[telemetry]\nsample = {given}\n"
        ));
        assert_eq!(loaded.config.routes[0].share, Some(share), "{given}");
        assert_eq!(loaded.config.telemetry.sample, Some(share), "{given}");
    }
    for given in ["1.1", "2", "-0.1", "nan", "inf", "\"10 %\"", "\"NaN\"", "\"\""] {
        route(&format!("share = {given}"))
            .assert_rejected("6: routes[0].share is not a number from 0 to 1: write it as in 0.1");
    }
    route("share = true").assert_rejected("6: routes[0].share is true or false: use a number");
}

#[test]
fn routes_that_can_never_match_are_rejected() {
    let second = |first: &str, later: &str| format!("[[routes]]\n{first}\n[[routes]]\n{later}\n");
    for (first, later) in [
        ("path = \"/\"", "path = \"/admin\""),
        ("path = \"/a\"", "path = \"/a\""),
        ("path = \"/\"", "path = \"/a\"\nhost = \"h\""),
        (
            "path = \"/\"\nmethods = [\"GET\", \"PUT\"]",
            "path = \"/a\"\nmethods = \"GET\"",
        ),
        ("path = \"/\"\nhost = \"h\"", "path = \"/a\"\nhost = \"h\""),
        ("path = \"/\"\nmethods = [\"*\"]", "path = \"/a\"\nmethods = [\"GET\"]"),
        ("path = \"/\"\nmethods = [\"GET\", \"any\"]", "path = \"/a\""),
    ] {
        let line = 6 + first.lines().count();
        let expected = format!("{line}: routes[1].path can never match, because routes[0] (line 5)");
        file(&second(first, later)).assert_rejected(&expected);
    }
    for (first, later) in [
        ("path = \"/admin\"", "path = \"/\""),
        ("path = \"/a\"", "path = \"/ab\""),
        ("path = \"/\"\nmethods = [\"GET\"]", "path = \"/a\""),
        (
            "path = \"/\"\nmethods = [\"GET\"]",
            "path = \"/a\"\nmethods = [\"GET\", \"PUT\"]",
        ),
        ("path = \"/\"\nmethods = [\"GET\"]", "path = \"/a\"\nmethods = \"*\""),
        ("path = \"/\"\nhost = \"h\"", "path = \"/a\""),
        ("path = \"/\"\nhost = \"h\"", "path = \"/a\"\nhost = \"g\""),
    ] {
        assert_eq!(load(&second(first, later)).config.routes.len(), 2, "{first} | {later}");
    }
}

#[test]
fn conditions_of_other_matchers_are_rejected() {
    for path in ["/users/:id", "/(a|b)"] {
        file(&format!("[[routes]]\npath = \"{path}\"")).assert_rejected("5: routes[0].path is a pattern");
    }
    route("host = \".example.com\"").assert_rejected("6: routes[0].host stands for several hosts");
    route("host = \"_\"").assert_rejected("6: routes[0].host is not a real host name");
    route("methods = \"GET|POST\"").assert_rejected("6: routes[0].methods[0] has several methods in one string");
    route("methods = [\"GETS\"]").assert_rejected("6: routes[0].methods[0] is not a known HTTP method");
}

#[test]
fn max_age_without_effect_gives_a_warning() {
    route("max_age = \"6m\"").assert_warning("6: routes[0].max_age has no effect");
}

#[test]
fn followers_need_an_audience_only_if_they_name_one_or_may_sign_out() {
    let server = |settings: &str| file(&format!("[server]\n{settings}"));
    server("followers = [\"reads-the-stream\"]")
        .assert_warning("5: server.followers[0] is not an audience in issuers[].audience");
    server("followers = [\"orders=unknown\"]")
        .assert_rejected("5: server.followers[0] has an audience that no issuer has");
    server("followers = [\"orders\"]\nfollowers_may_sign_out = [\"orders\"]")
        .assert_rejected("5: server.followers[0] has an audience that no issuer has");
    server("followers_may_sign_out = [\"orders\"]")
        .assert_rejected("5: server.followers_may_sign_out[0] is not a name in server.followers");
}
