//! Tests of `authmesh token explain` and of the client that other commands share.

use serde_json::{Value, json};

use crate::cli::common::io::Exit;
use crate::cli::tests::forge::{ISSUER, claims, claims_with, file, key_file, sign_bytes, tampered, token};
use crate::cli::tests::stub::Stub;
use crate::cli::tests::{CREDENTIAL, CommandOutput, NOW, authmesh};

const PATH: &str = "/v1/explain";

/// Asks the node at `url` to explain a token.
fn explain_at(url: &str, token: impl Into<Vec<u8>>) -> CommandOutput {
    authmesh(&["token", "explain"]).stdin(token).at(url).run()
}

fn revoked() -> Value {
    json!({
        "decision": "refused", "code": "revoked", "reason": "a subject mark voids the token", "outcome": null,
        "issuer": { "url": ISSUER, "known": true, "keys_age_seconds": 245, "generation": 17 },
        "key": { "kid": "2026-11-a", "alg": "RS256", "in_current_set": true },
        "time": { "issued_at": NOW - 1_740, "expires_at": NOW + 1_860, "now": NOW },
        "revoked": { "scope": "subject", "at": NOW - 517, "by": "admin/jo", "why": "password changed", "not_before": NOW - 517 },
    })
}

#[test]
fn explanations_are_printed_as_text() {
    let stub = Stub::start(&[(PATH, 200, revoked().to_string())]);
    let token = token(&claims());
    let output = explain_at(&stub.url, format!("{token}\n"));
    output.assert_output(
        Exit::CheckFailed,
        "rejected: revoked\n\x20 issuer   https://login.example.com (known, keys fetched 4 min ago, generation \
         17)\n\x20 subject  alice\n\x20 audience orders-api\n\x20 key      kid 2026-11-a RS256, in the current set of signing keys\n\x20 time     issued 12:01:40, valid until \
         13:01:40 UTC (in 31 min)\n\x20 revoked  subject at 12:22:03 UTC by admin/jo, why: \"password changed\", \
         covers tokens issued up to 12:22:03 UTC\n",
    );
    assert_eq!(output.stderr, "");
    let seen = stub.only();
    assert_eq!((seen.method.as_str(), seen.target.as_str()), ("POST", PATH));
    assert_eq!(seen.bearer, format!("Bearer {CREDENTIAL}"));
    assert_eq!(seen.body["token"], token);
}

#[test]
fn exit_code_follows_the_decision() {
    for (response, exit, head) in [
        (
            json!({ "decision": "accepted", "reason": "accepted", "outcome": "hit" }),
            Exit::Success,
            "accepted: hit\n",
        ),
        (json!({ "decision": "accepted" }), Exit::Success, "accepted\n"),
        (
            json!({ "decision": "accepted", "outcome": "hit", "binding": { "jkt": "0ZcO", "x5t#S256": "A4Dt" } }),
            Exit::Success,
            "accepted: hit\n\x20 bound    to key 0ZcO (every request needs a DPoP proof), and to client certificate A4Dt (mutual TLS)\n",
        ),
        (
            json!({ "decision": "accepted", "outcome": "blind", "level": "l1", "age_seconds": 12, "blind_for_seconds": 90 }),
            Exit::Success,
            "accepted: blind\n\x20 served   from l1, verified 12 s ago, while the node was blind for 1 min\n",
        ),
        (
            json!({ "decision": "accepted", "outcome": "verified", "level": "source\n", "age_seconds": 0, "blind_for_seconds": null }),
            Exit::Success,
            "accepted: verified\n\x20 served   from source?, verified 0 s ago\n",
        ),
        (
            json!({ "decision": "refused", "code": "expired" }),
            Exit::CheckFailed,
            "rejected: expired\n",
        ),
        (
            json!({ "decision": "could_not_tell", "code": "blind" }),
            Exit::Error,
            "could not decide: blind\n",
        ),
    ] {
        let stub = Stub::start(&[(PATH, 200, response.to_string())]);
        authmesh(&["token", "explain", "-"])
            .stdin("a.b.c")
            .at(&stub.url)
            .run()
            .assert_output(exit, head);
    }
}

#[test]
fn responses_may_lack_details() {
    let response = json!({
        "decision": "refused", "code": "wrong_issuer", "reason": "r",
        "issuer": { "url": "https://x\u{1b}[2J", "known": false, "keys_age_seconds": null, "generation": null },
        "key": { "kid": null, "alg": "ES256", "in_current_set": false },
        "time": { "issued_at": null, "expires_at": NOW - 5, "now": NOW },
    });
    let revocation = json!({ "scope": "jti", "at": null, "by": null, "why": null, "not_before": null });
    let revoked = json!({ "decision": "refused", "code": "revoked", "reason": "r", "revoked": revocation });
    let stub = Stub::start(&[(PATH, 200, revoked.to_string())]);
    explain_at(&stub.url, "a.b.c").assert_output(Exit::CheckFailed, "rejected: revoked\n  revoked  jti\n");

    let stub = Stub::start(&[(PATH, 200, response.to_string())]);
    explain_at(&stub.url, "a.b.c").assert_output(
        Exit::CheckFailed,
        "rejected: wrong_issuer\n\
         \x20 issuer   https://x?[2J (not an accepted issuer)\n\
         \x20 key      without kid, ES256\n\
         \x20 time     issued at an unknown time, was valid until 12:30:35 UTC (5 s ago)\n\
         \x20 reason   r\n",
    );
}

#[test]
fn a_long_list_of_accepted_issuers_is_shortened() {
    let issuers: Vec<String> = (0..12).map(|number| format!("https://{number}.example")).collect();
    let response = json!({ "decision": "refused", "code": "wrong_issuer", "accepted_issuers": issuers });
    let stub = Stub::start(&[(PATH, 200, response.to_string())]);
    let output = explain_at(&stub.url, "a.b.c");
    let end = "  accepts  https://9.example\n  accepts  and 2 more\n";
    assert!(output.stdout.ends_with(end), "{output:?}");
}

#[test]
fn audiences_of_the_token_are_shown() {
    for (aud, shown) in [
        (json!("account"), "account"),
        (json!(["billing-api", "account\u{1b}"]), "billing-api, account?"),
        (json!([]), "(none)"),
        (Value::Null, "(none)"),
    ] {
        let response = json!({ "decision": "refused", "code": "wrong_audience", "reason": "r" });
        let stub = Stub::start(&[(PATH, 200, response.to_string())]);
        explain_at(&stub.url, token(&claims_with(json!({ "aud": aud })))).assert_output(
            Exit::CheckFailed,
            &format!("rejected: wrong_audience\n  subject  alice\n  audience {shown}\n  reason   r\n"),
        );
    }
}

#[test]
fn stale_verdicts_show_the_state_of_the_provider() {
    let response = json!({
        "decision": "accepted", "code": null, "reason": "r", "outcome": "stale", "level": "l1", "age_seconds": 320,
        "issuer": { "url": "https://login.example.com", "known": true, "keys_age_seconds": null, "generation": null },
        "provider": { "asked_seconds_ago": 320, "failures": 7, "open": true, "trouble": "no answer within 10s" },
    });
    let stub = Stub::start(&[(PATH, 200, response.to_string())]);
    explain_at(&stub.url, "opaque").assert_output(
        Exit::Success,
        "accepted: stale\n\
             \x20 served   from l1, verified 5 min ago\n\
             \x20 issuer   https://login.example.com (known, the provider validates its tokens)\n\
             \x20 provider last called 5 min ago, 7 failed calls since the last successful one: no answer within 10s\n",
    );
}

#[test]
fn unexpected_responses_are_no_verdicts() {
    let token = token(&claims());
    let problem =
        json!({ "title": "Bad", "detail": format!("what is {token} with {CREDENTIAL}?"), "status": 400 }).to_string();
    for (status, body, says) in [
        (200, "hello".to_owned(), "unexpected response from"),
        (
            200,
            json!({ "decision": "perhaps" }).to_string(),
            "unexpected response from",
        ),
        (200, " ".repeat(4 * 1024 * 1024 + 1), "larger than 4194304 bytes"),
        (400, problem, "what is (not shown) with (not shown)?"),
        (
            401,
            json!({ "title": "Unauthorized" }).to_string(),
            "Unauthorized. Check the credential in AUTHMESH_ADMIN_TOKEN",
        ),
        (404, String::new(), "HTTP status 404. Check that the URL"),
        (
            503,
            json!({ "title": "Busy", "detail": "try again" }).to_string(),
            "try again",
        ),
    ] {
        let stub = Stub::start(&[(PATH, status, body)]);
        let output = explain_at(&stub.url, token.as_str());
        output
            .assert_error(says)
            .assert_hidden(&token)
            .assert_hidden(CREDENTIAL);
    }
}

#[test]
fn redirects_do_not_leak_the_credential() {
    let redirect_target = Stub::start(&[]);
    let stub = Stub::start(&[(PATH, 307, format!("{}{PATH}", redirect_target.url))]);
    explain_at(&stub.url, "a.b.c").assert_error("HTTP status 307");
    assert_eq!(redirect_target.seen(), []);
}

#[test]
fn unreachable_nodes_are_no_verdicts() {
    // Port 1 is reserved, so nothing listens there.
    explain_at("http://127.0.0.1:1", "a.b.c").assert_error("could not connect to http://127.0.0.1:1/");
}

#[test]
fn url_option_overrides_the_variable() {
    let stub = Stub::start(&[("/mesh/v1/explain", 200, json!({ "decision": "accepted" }).to_string())]);
    let url = format!("{}/mesh", stub.url);
    let output = authmesh(&["token", "explain", "--admin-url", &url])
        .stdin("a.b.c")
        .at("http://127.0.0.1:1")
        .run();
    output.assert_exit(Exit::Success);
}

#[test]
fn invalid_urls_are_rejected_without_repeating_them() {
    for url in [
        "127.0.0.1:8500",
        "ftp://127.0.0.1",
        "http://jo:secret@127.0.0.1:8500",
        "http://127.0.0.1/?secret",
        "http://127.0.0.1/#secret",
        "http://",
        "secret",
    ] {
        let output = authmesh(&["token", "explain", "--admin-url", url]).at("").run();
        output
            .assert_error("the URL of the node is invalid")
            .assert_hidden("secret");
    }
}

#[test]
fn credential_comes_from_a_file_or_a_variable() {
    let response = json!({ "decision": "accepted" }).to_string();
    let stub = Stub::start(&[(PATH, 200, response)]);
    let (_folder, path) = file("credential", "from-a-file-credential\r\n");
    let output = authmesh(&["token", "explain", "--token-file", &path])
        .stdin("a.b.c")
        .at(&stub.url)
        .run();
    output.assert_exit(Exit::Success);
    assert_eq!(stub.only().bearer, "Bearer from-a-file-credential");

    authmesh(&["token", "explain"])
        .env("AUTHMESH_ADMIN_URL", &stub.url)
        .run()
        .assert_error("set AUTHMESH_ADMIN_TOKEN or use --token-file");
    authmesh(&["token", "explain", "--token-file", "no-such-file"])
        .run()
        .assert_error("--token-file: cannot read the file");
    authmesh(&["token", "explain", "--token-file", CREDENTIAL])
        .run()
        .assert_error("--token-file")
        .assert_hidden(CREDENTIAL);
    for content in [String::new(), "\n".to_owned(), "x".repeat(4_097), "x".repeat(1 << 20)] {
        let (_folder, path) = file("credential", content);
        authmesh(&["token", "explain", "--token-file", &path])
            .run()
            .assert_error("nothing else, at most 4096 bytes");
    }
    for bad in ["two secret", "secret\nX-Other: secret", "s\u{e9}cret"] {
        let output = authmesh(&["token", "explain"]).env("AUTHMESH_ADMIN_TOKEN", bad).run();
        output
            .assert_error("cannot be sent in an HTTP header")
            .assert_hidden("secret")
            .assert_hidden("s\u{e9}cret");
    }
    assert_eq!(stub.seen().len(), 1);
}

#[test]
fn config_option_provides_url_and_credential() {
    let stub = Stub::start(&[(PATH, 200, json!({ "decision": "accepted" }).to_string())]);
    let listen = stub.url.strip_prefix("http://").unwrap();
    let everywhere = listen.replace("127.0.0.1", "0.0.0.0");
    for listen in [listen, &everywhere] {
        let config =
            format!("[admin]\nlisten = \"{listen}\"\n[[issuers]]\nurl = \"{ISSUER}\"\naudience = \"orders-api\"\n");
        let (_folder, path) = file("authmesh.toml", &config);
        let command = authmesh(&["token", "explain", "--config", &path]).stdin("a.b.c");
        command
            .env("AUTHMESH_ADMIN_TOKEN", CREDENTIAL)
            .run()
            .assert_exit(Exit::Success);
    }
    for seen in stub.seen() {
        assert_eq!(seen.bearer, format!("Bearer {CREDENTIAL}"));
    }
    let (_folder, path) = file(
        "authmesh.toml",
        format!("[[issuers]]\nurl = \"{ISSUER}\"\naudience = \"orders-api\"\n"),
    );
    authmesh(&["token", "explain", "--config", &path])
        .run()
        .assert_error("the admin API is disabled");
    authmesh(&["token", "explain", "--config", "no-such-file"])
        .run()
        .assert_error("no-such-file");
}

#[test]
fn offline_explanations_name_the_failed_check() {
    let (_folder, keys) = key_file();
    let explain = |token: &str, more: &[&str]| {
        authmesh(&[&["token", "explain", "--jwks", &keys, "--audience", "orders-api"], more].concat())
            .stdin(token)
            .run()
    };
    let good = token(&claims());
    explain(&good, &["--issuer", ISSUER]).assert_output(
        Exit::Success,
        "accepted\n\
         \x20 issuer   https://login.example.com (accepted)\n\
         \x20 key      kid k1 EdDSA, in the JWKS\n\
         \x20 time     issued 12:01:40, valid until 13:01:40 UTC (in 31 min)\n\
         \x20 revoked  not checked: revocations are not available offline\n",
    );
    explain(&tampered(&good), &["--issuer", "https://other.example"]).assert_output(
        Exit::CheckFailed,
        "rejected: wrong_issuer\n\
         \x20 reason   the token's issuer is not accepted here\n\
         \x20 issuer   https://login.example.com (not one of --issuer)\n\
         \x20 key      kid k1 EdDSA, in the JWKS\n\
         \x20 time     issued 12:01:40, valid until 13:01:40 UTC (in 31 min)\n\
         \x20 note     the signature is invalid, so these claims are unverified\n\
         \x20 revoked  not checked: revocations are not available offline\n",
    );
    let expired = token(&claims_with(json!({ "exp": NOW - 120 })));
    let output = explain(&expired, &[]);
    assert!(output.stdout.starts_with("rejected: expired\n"), "{output:?}");
    assert!(output.stdout.contains("12:28:40 UTC (2 min ago)"), "{output:?}");
    assert!(!output.stdout.contains("claims are unverified"), "{output:?}");

    let payload = claims().to_string();
    for (header, says) in [
        (json!({ "alg": "EdDSA", "kid": "k2" }), "kid k2 EdDSA, not in the JWKS"),
        (
            json!({ "alg": "RS256", "kid": "k1" }),
            "kid k1 RS256, in the JWKS, but not for this algorithm",
        ),
        (json!({ "alg": "RS256" }), "without kid, RS256, not in the JWKS"),
        (
            json!({ "alg": "EdDSA" }),
            "without kid, EdDSA, 1 key in the JWKS matches",
        ),
    ] {
        let output = explain(&sign_bytes(&header, payload.as_bytes()), &[]);
        output.assert_stdout_has(says);
    }
    let odd = token(&json!({ "iat": "x", "exp": 1e300 }));
    let output = explain(&odd, &[]);
    output
        .assert_stdout_has("rejected: invalid_claim")
        .assert_stdout_has("beyond the year 9999");
    explain("garbage", &[]).assert_output(
        Exit::CheckFailed,
        "rejected: malformed\n\
         \x20 reason   the token is malformed: it does not have three dot-separated parts\n\
         \x20 revoked  not checked: revocations are not available offline\n",
    );
}

#[test]
fn json_works_offline() {
    let (_folder, keys) = key_file();
    let valid = token(&claims());
    for (token, exit, decision) in [
        (tampered(&valid), Exit::CheckFailed, "refused"),
        (valid, Exit::Success, "accepted"),
    ] {
        let output = authmesh(&["token", "explain", "--json", "--jwks", &keys])
            .stdin(token)
            .run();
        assert_eq!(output.assert_exit(exit).json()["decision"], decision);
    }
}
