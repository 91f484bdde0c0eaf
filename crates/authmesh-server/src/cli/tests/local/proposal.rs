//! Tests of the configuration that `authmesh token explain` proposes for an application's own token.

use serde_json::{Value, json};

use crate::cli::common::io::Exit;
use crate::cli::tests::forge::{claims, file, sign_bytes, token};
use crate::cli::tests::stub::Stub;
use crate::cli::tests::{CommandOutput, NOW, authmesh};
use crate::config::{Config, Problems};

fn hs256(claims: &Value) -> String {
    sign_bytes(&json!({"alg": "HS256", "typ": "JWT"}), claims.to_string().as_bytes())
}

fn explain(token: String, issuer: Value) -> CommandOutput {
    let response = json!({"decision": "refused", "code": "unsupported", "issuer": issuer});
    let stub = Stub::start(&[("/v1/explain", 200, response.to_string())]);
    authmesh(&["token", "explain"]).stdin(token).at(&stub.url).run()
}

fn load_proposal(output: &CommandOutput) -> Result<Config, Problems> {
    let start = output.stdout.find("[server]").unwrap();
    let end = output.stdout.rfind("\nThe application").unwrap();
    let (folder, path) = file("authmesh.toml", &output.stdout[start..end]);
    std::fs::write(folder.path().join("jwt-secret"), [b'x'; 32]).unwrap();
    Ok(Config::load(Some(path.as_ref()), std::iter::empty())?.config)
}

#[test]
fn the_proposal_loads_and_describes_the_token() {
    let claims = json!({"token_type": "access", "user_id": 41, "sessionId": 7, "aud": "a\"b", "iat": NOW,
        "exp": NOW + 30 * 86_400});
    let output = explain(hs256(&claims), Value::Null);
    output
        .assert_exit(Exit::CheckFailed)
        .assert_stdout_has("lower the lifetime");
    let issuer = load_proposal(&output).unwrap().issuers.remove(0);
    assert_eq!(
        json!(issuer.claims),
        json!([["subject", "/user_id"], ["session", "/sessionId"]])
    );
    assert_eq!(
        [issuer.claim_rules, issuer.audience, issuer.own.unwrap().omits],
        [["/token_type=access"], ["a\"b"], ["iss"]]
    );
    assert_eq!(issuer.max_token_lifetime.as_secs(), 7 * 86_400);
}

#[test]
fn the_proposal_lets_the_service_follow_and_sign_out() {
    for (audience, follower) in [
        (Value::Null, "orders-api"),
        (json!("https://shop.example"), "orders-api=https://shop.example"),
        (json!(["shop", "blog"]), "orders-api=shop"),
    ] {
        let output = explain(hs256(&json!({"type": "access", "aud": audience})), Value::Null);
        output.assert_stdout_has(&format!("followers = [\"{follower}\"]"));
        assert_eq!(
            load_proposal(&output).unwrap().server.followers_may_sign_out,
            ["orders-api"]
        );
    }
}

#[test]
fn the_proposal_asks_for_a_refresh_token_and_checks_its_lifetime() {
    let propose = |kind: &str, days: u64| {
        let claims = json!({"sub": "ann", "type": kind, "iat": NOW, "exp": NOW + days * 86_400});
        explain(hs256(&claims), Value::Null)
    };

    propose("access", 1).assert_stdout_has("run this command with one of them too");
    propose("refresh", 30).assert_stdout_has("lower the lifetime");
    propose("refresh_token", 3)
        .assert_stdout_has("\nmax_token_lifetime = \"72h\"")
        .assert_stdout_has("\nrefresh_rules = [\"/type=refresh_token\"]")
        .assert_stdout_has("can keep this token");
}

#[test]
fn the_proposal_needs_no_node_and_does_not_guess_what_else_the_key_signs() {
    for kind in [Value::Null, json!("reset")] {
        let token = hs256(&json!({"sub": "ann", "type": kind, "exp": NOW}));
        let output = authmesh(&["token", "explain"]).stdin(token).run();
        output.assert_exit(Exit::Error).assert_stdout_has("add `iat`");
        let problems = load_proposal(&output).unwrap_err().to_string();
        assert!(problems.contains("claim_rules is missing"), "{problems}");
    }
}

#[test]
fn the_proposal_notices_what_would_go_wrong() {
    for (claims, advice) in [
        (json!({"nameid": "7", "name": "Ann"}), "subject=/nameid"),
        (json!({"user": 7, "name": "Ann"}), "subject=/user"),
        (
            json!({"iat": NOW * 1000, "exp": NOW * 1000 + 900}),
            "not in milliseconds",
        ),
        (json!({"iat": NOW.to_string(), "nbf": NOW}), "write `iat` as a number"),
        (json!({"type": "refresh"}), "is a refresh token"),
    ] {
        explain(hs256(&claims), Value::Null).assert_stdout_has(advice);
    }
}

#[test]
fn tokens_of_providers_and_of_known_issuers_get_no_proposal() {
    for (token, is_known) in [(token(&claims()), false), (hs256(&claims()), true)] {
        let output = explain(token, json!({"url": "a", "known": is_known}));
        assert!(!output.stdout.contains("[[issuers]]"), "{}", output.stdout);
    }
}

#[test]
fn json_has_the_response_and_the_proposal() {
    let response = json!({"decision": "refused", "code": "unsupported"});
    let stub = Stub::start(&[("/v1/explain", 200, response.to_string())]);
    let command = authmesh(&["token", "explain", "--json"]).stdin(hs256(&claims()));

    let output = command.at(&stub.url).run().assert_exit(Exit::CheckFailed).json();
    assert_eq!(output["code"], "unsupported");
    assert!(output["proposal"].as_str().unwrap().contains("[issuers.own]"));
}
