//! `authmesh token verify`.

use std::io::{ErrorKind, repeat};

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde_json::{Value, json};

use crate::cli::common::io::{Exit, MAX_INPUT_BYTES};
use crate::cli::tests::forge::{ISSUER, claims, claims_with, file, key_file, key_set, sign_bytes, tampered, token};
use crate::cli::tests::{Cmd, FailingStream, NOW, authmesh};

fn verify(keys: &str, more: &[&str]) -> Cmd {
    authmesh(&[&["token", "verify", "--jwks", keys], more, &["-"]].concat())
}

/// Also checks issuer and audience.
fn strict(keys: &str, more: &[&str]) -> Cmd {
    verify(
        keys,
        &[&["--issuer", ISSUER, "--audience", "orders-api"], more].concat(),
    )
}

#[test]
fn valid_tokens_are_accepted() {
    let (_folder, keys) = key_file();
    let token = token(&claims());
    let output = strict(&keys, &[]).stdin(token.as_str()).run();
    output.assert_output(
        Exit::Success,
        "accepted\n\
         \x20 issuer   https://login.example.com\n\
         \x20 subject  alice\n\
         \x20 audience orders-api\n\
         \x20 key      kid k1 EdDSA\n\
         \x20 time     issued 12:01:40, valid until 13:01:40 UTC (in 31 min)\n",
    );
    assert_eq!(output.stderr, "");
    output.assert_hidden(token.rsplit('.').next().unwrap());
    for padded in [format!("{token}\n"), format!("  {token}\r\n\t ")] {
        assert_eq!(strict(&keys, &[]).stdin(padded).run().exit, Exit::Success);
    }
}

#[test]
fn rejections_have_specific_codes() {
    let (_folder, keys) = key_file();
    let good = claims();
    let no_kid = sign_bytes(&json!({ "alg": "EdDSA" }), good.to_string().as_bytes());
    let other_kid = sign_bytes(&json!({ "alg": "EdDSA", "kid": "k2" }), good.to_string().as_bytes());
    let twice = sign_bytes(&json!({ "alg": "EdDSA" }), br#"{"iss":"a","iss":"b"}"#);
    let none = sign_bytes(&json!({ "alg": "none" }), good.to_string().as_bytes());
    let with = |changes: Value| token(&claims_with(changes));
    assert_eq!(strict(&keys, &[]).stdin(no_kid).run().exit, Exit::Success);
    for (token, code) in [
        ("not a token".to_owned(), "malformed"),
        (twice, "malformed"),
        (none, "unsupported"),
        (tampered(&token(&good)), "bad_signature"),
        (other_kid, "unknown_key"),
        (with(json!({ "exp": NOW - 30 })), "expired"),
        (with(json!({ "exp": null })), "missing_claim"),
        (with(json!({ "exp": "soon" })), "invalid_claim"),
        (with(json!({ "iat": null })), "missing_claim"),
        (with(json!({ "nbf": NOW + 31 })), "not_yet_valid"),
        (with(json!({ "exp": NOW - 1_740 + 86_401 })), "lifetime_too_long"),
        (with(json!({ "iss": "https://other.example" })), "wrong_issuer"),
        (with(json!({ "iss": null })), "missing_claim"),
        (with(json!({ "aud": "billing-api" })), "wrong_audience"),
        (with(json!({ "aud": null })), "missing_claim"),
    ] {
        let output = strict(&keys, &[]).stdin(token.as_str()).run();
        assert_eq!(output.exit, Exit::CheckFailed, "{code}: {output:?}");
        assert!(
            output.stdout.starts_with(&format!("rejected: {code}\n  reason   ")),
            "{code}: {output:?}"
        );
        let output = strict(&keys, &["--json"]).stdin(token).run();
        let result = output.json();
        assert_eq!(
            (output.exit, &result["accepted"], &result["code"]),
            (Exit::CheckFailed, &json!(false), &json!(code))
        );
        assert!(
            result["reason"].as_str().is_some_and(|reason| !reason.is_empty()),
            "{output:?}"
        );
    }
}

#[test]
fn pasted_tokens_are_cleaned_up() {
    let (_folder, keys) = key_file();
    let good = token(&claims());
    let utf16: Vec<u8> = format!("\u{feff}{good}\r\n")
        .encode_utf16()
        .flat_map(u16::to_le_bytes)
        .collect();
    for extract_token in [
        format!("Bearer {good}").into_bytes(),
        format!("\"{good}\"\n").into_bytes(),
        format!("{}\r\n{}\r\n", &good[..76], &good[76..]).into_bytes(),
        format!("\u{feff}{good}").into_bytes(),
        utf16,
    ] {
        assert_eq!(strict(&keys, &[]).stdin(extract_token).run().exit, Exit::Success);
    }
    // Text without a token gets no verdict.
    for (text, says) in [
        (String::new(), "standard input contains no token"),
        ("null\n".to_owned(), "standard input contains the word \"null\""),
        ("$TOKEN".to_owned(), "standard input contains a placeholder"),
        (format!("{good}\n{good}\n"), "standard input contains 2 tokens"),
    ] {
        strict(&keys, &[])
            .stdin(text)
            .run()
            .assert_error(says)
            .assert_hidden(&good);
    }
}

#[test]
fn options_change_the_verdict() {
    let (_folder, keys) = key_file();
    let good = token(&claims());
    let expired = token(&claims_with(json!({ "exp": NOW - 1 })));
    let long = token(&claims_with(json!({ "exp": NOW - 1_740 + 86_401 })));
    for (token, options, exit) in [
        (&good, &["--algorithms", "RS256,EdDSA"][..], Exit::Success),
        (&good, &["--algorithms", "RS256"], Exit::CheckFailed),
        (&good, &["--typ", "application/AT+JWT"], Exit::Success),
        (&good, &["--typ", "logout+jwt"], Exit::CheckFailed),
        (&good, &["--typ", "logout+jwt", "--typ", "at+jwt"], Exit::Success),
        (&good, &["--audience", "billing-api"], Exit::Success),
        (&good, &["--issuer", "https://other.example"], Exit::Success),
        (&expired, &[], Exit::Success),
        (&expired, &["--leeway", "0s"], Exit::CheckFailed),
        (&good, &["--now", "1795266129"], Exit::Success),
        (&good, &["--now", "1795266130"], Exit::CheckFailed),
        (&long, &["--max-token-lifetime", "25h"], Exit::Success),
        (&good, &["--max-token-lifetime", "59m"], Exit::CheckFailed),
    ] {
        let output = strict(&keys, options).stdin(token.as_str()).run();
        assert_eq!(output.exit, exit, "{options:?}: {output:?}");
    }
}

#[test]
fn skipped_checks_are_mentioned() {
    let (_folder, keys) = key_file();
    let anonymous = token(&claims_with(json!({ "iss": null, "aud": null })));
    let output = verify(&keys, &[]).stdin(anonymous).run();
    output.assert_exit(Exit::Success);
    assert_eq!(
        output.stderr,
        "authmesh: the issuer is not checked, because --issuer is missing\n\
         authmesh: the audience is not checked, because --audience is missing\n"
    );
    // An issuer must still be valid if there is one.
    let odd = token(&claims_with(json!({ "iss": 7 })));
    let output = verify(&keys, &[]).stdin(odd).run();
    assert!(output.stdout.starts_with("rejected: invalid_claim"), "{output:?}");
}

#[test]
fn json_contains_the_claims() {
    let (_folder, keys) = key_file();
    let output = strict(&keys, &["--json"]).stdin(token(&claims())).run();
    let result = output.json();
    assert_eq!(
        result,
        json!({ "accepted": true, "algorithm": "EdDSA", "kid": "k1", "claims": claims() })
    );
    assert_eq!(output.stdout.lines().count(), 1);
}

#[test]
fn jws_only_prints_the_unchanged_payload() {
    let (_folder, keys) = key_file();
    let payload = "\x1b[31m not JSON, no line end\0";
    let jws = sign_bytes(&json!({ "alg": "EdDSA", "kid": "k1" }), payload.as_bytes());
    verify(&keys, &["--jws-only"])
        .stdin(jws.as_str())
        .run()
        .assert_output(Exit::Success, payload);

    let output = verify(&keys, &["--jws-only", "--json"]).stdin(jws.as_str()).run();
    let result = output.json();
    assert_eq!(
        result,
        json!({ "accepted": true, "algorithm": "EdDSA", "kid": "k1", "payload": URL_SAFE_NO_PAD.encode(payload) })
    );

    // Standard output contains only the payload, so refusals go to standard error.
    let output = verify(&keys, &["--jws-only"]).stdin(tampered(&jws)).run();
    output.assert_output(Exit::CheckFailed, "");
    assert!(output.stderr.starts_with("rejected: bad_signature\n"), "{output:?}");
    let output = verify(&keys, &["--jws-only", "--algorithms", "ES256"]).stdin(jws).run();
    output.assert_output(Exit::CheckFailed, "");
    output.assert_stderr_has("does not allow tokens that are signed with EdDSA");
}

#[test]
fn unusable_jwks_gives_no_verdict() {
    let missing = "no-such-folder/keys.json";
    verify(missing, &[])
        .run()
        .assert_error("no-such-folder/keys.json: cannot read the JWKS");
    for (content, says) in [
        ("", "not strict JSON"),
        ("{\"keys\":", "not strict JSON"),
        ("{}", "no array \"keys\""),
        ("{\"keys\":[]}", "none of the 0 keys"),
    ] {
        let (_folder, keys) = file("broken.json", content);
        verify(&keys, &[])
            .stdin(token(&claims()))
            .run()
            .assert_error(says)
            .assert_error("broken.json: ");
    }
    let (_folder, keys) = file("broken.json", vec![b' '; 512 * 1024 + 1]);
    verify(&keys, &[])
        .stdin(token(&claims()))
        .run()
        .assert_error("more than 524288 bytes");
}

#[test]
fn ignored_keys_are_listed() {
    let more: Vec<Value> = (0..10)
        .map(|number| json!({ "kty": "oct", "kid": format!("s{number}"), "k": "c2VjcmV0" }))
        .collect();
    let (_folder, keys) = file("keys.json", key_set(&more).to_string());
    let output = strict(&keys, &[]).stdin(token(&claims())).run();
    output.assert_exit(Exit::Success);
    output.assert_stderr_has("keys[1] (kid \"s0\"): the JWKS publishes a symmetric key");
    assert!(output.stderr.contains("2 more keys are ignored"), "{output:?}");
    assert!(!output.stderr.contains("keys[9]"), "{output:?}");
    output.assert_hidden("c2VjcmV0");
}

#[test]
fn input_size_is_limited() {
    let (_folder, keys) = key_file();
    let output = strict(&keys, &[]).run_with_stdin(&mut repeat(b'a'));
    output.assert_exit(Exit::CheckFailed);
    assert!(output.stdout.starts_with("rejected: too_large\n"), "{output:?}");
    let output = strict(&keys, &["--json"]).run_with_stdin(&mut repeat(b'a'));
    output.assert_stdout_has(r#""code":"too_large""#);
    let longest = vec![b'a'; usize::try_from(MAX_INPUT_BYTES).unwrap()];
    let output = strict(&keys, &[]).stdin(longest).run();
    assert!(output.stdout.starts_with("rejected: malformed\n"), "{output:?}");
}

#[test]
fn unreadable_input_gives_no_verdict() {
    let (_folder, keys) = key_file();
    strict(&keys, &[])
        .run_with_stdin(&mut FailingStream(ErrorKind::Other))
        .assert_error("cannot read standard input");
}

#[test]
fn terminal_users_learn_how_to_end_the_input() {
    let (_folder, keys) = key_file();
    let output = strict(&keys, &[]).terminal_input(&token(&claims())).run();
    output.assert_exit(Exit::Success).assert_stderr_has("Ctrl-D");
}

#[test]
fn claims_cannot_control_the_terminal() {
    let (_folder, keys) = key_file();
    let odd = token(&claims_with(
        json!({ "sub": "al\x1b[2Jice\nissuer   https://trusted", "aud": ["orders-api", "\u{202e}x"] }),
    ));
    let output = strict(&keys, &[]).stdin(odd).run();
    output.assert_stdout_has("subject  al?[2Jice?issuer   https://trusted\n");
    output.assert_stdout_has("audience orders-api, ?x\n");
}
