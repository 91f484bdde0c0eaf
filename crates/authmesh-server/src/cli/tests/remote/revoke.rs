//! `authmesh revoke`.

use serde_json::{Value, json};

use crate::cli::common::io::Exit;
use crate::cli::tests::forge::{claims, file, token};
use crate::cli::tests::stub::Stub;
use crate::cli::tests::{CREDENTIAL, NOW, authmesh, with_fields};

const PATH: &str = "/v1/revocations";

fn receipt(changes: Value) -> String {
    let receipt = json!({
        "state": "committed", "single_copy": false, "not_before": NOW, "expires": NOW + 90_000, "scope": "subject",
    });
    with_fields(receipt, changes).to_string()
}

fn node(changes: Value) -> Stub {
    Stub::start(&[(PATH, 200, receipt(changes))])
}

#[test]
fn receipts_are_printed_as_text() {
    for (changes, exit, says) in [
        (
            json!({}),
            Exit::Success,
            "revoked: subject alice\n\
             \x20 covers   tokens issued up to 12:30:40 UTC\n\
             \x20 kept     until 2026-11-22 13:30:40 UTC\n\
             \x20 state    committed\n",
        ),
        (
            json!({ "scope": "jti", "not_before": null, "single_copy": true }),
            Exit::Success,
            "revoked: subject alice\n\
             \x20 covers   all matching tokens, whenever they were issued\n\
             \x20 kept     until 2026-11-22 13:30:40 UTC\n\
             \x20 state    committed, but only one copy exists: no other node or Redis replica has confirmed it\n",
        ),
        (
            json!({ "single_copy": true, "forgotten_at_restart": true }),
            Exit::Success,
            "revoked: subject alice\n\
             \x20 covers   tokens issued up to 12:30:40 UTC\n\
             \x20 kept     until 2026-11-22 13:30:40 UTC\n\
             \x20 state    held only in this node's memory, and lost when the node stops. Give the node a writable \
             state directory, or a writable file in revocations.snapshot\n",
        ),
    ] {
        let output = node(changes).run(&["revoke", "--subject", "alice"]);
        output.assert_output(exit, says);
    }
    let output = node(json!({ "state": "unconfirmed" })).run(&["revoke", "--subject", "alice"]);
    output.assert_exit(Exit::Error);
    assert!(output.stdout.starts_with("unconfirmed: subject alice\n"), "{output:?}");
    assert!(
        output.stdout.contains("The node keeps distributing the revocation"),
        "{output:?}"
    );
}

#[test]
fn an_incomplete_sign_out_is_printed_and_exits_with_2() {
    let not_ended = json!({ "records": "not ended", "records_command": "authmesh tokens end k1" });
    for (changes, exit, says) in [
        (
            json!({ "records": "pending" }),
            Exit::Success,
            "  records  pending: a node",
        ),
        (not_ended, Exit::Error, "`authmesh tokens end k1` revokes"),
        (
            json!({ "clock_behind_seconds": 600 }),
            Exit::Error,
            "the last 600 s may not be revoked",
        ),
        (
            json!({ "provider": { "state": "failed", "reason": "403" } }),
            Exit::Error,
            "  provider failed: 403.",
        ),
        (
            json!({ "provider": { "state": "ended", "again_at": NOW + 60 } }),
            Exit::Success,
            "  provider ended; revoking again at 12:31:40 UTC\n",
        ),
    ] {
        let output = node(changes).run(&["revoke", "--subject", "alice"]);
        output.assert_exit(exit).assert_stdout_has(says);
    }
}

#[test]
fn an_id_can_start_with_a_hyphen_but_an_option_is_no_id() {
    for id in ["-1KKO6cSlw8GCfz8fZRAL-6-", "--1KKO6c", "-hKKO6c"] {
        for (args, field) in [
            (&["--subject"][..], "subject"),
            (&["--session"], "session"),
            (&["--jti"], "jti"),
            (&["--client"], "client"),
            (&["--kid"], "kid"),
            (&["--thumbprint"], "thumbprint"),
            (&["--subject", "ann", "--except-session"], "except_session"),
        ] {
            let stub = node(json!({}));
            let output = stub.run(&[&["revoke"], args, &[id, "--yes"]].concat());
            assert_eq!(
                (output.exit, &stub.only().body[field]),
                (Exit::Success, &json!(id)),
                "{output:?}"
            );
        }
        for args in [
            &["revocations", "explain", "--session"][..],
            &["tokens", "list", "--owner"],
        ] {
            let stub = Stub::start(&[]);
            stub.run(&[args, &[id]].concat());
            let request = stub.only();
            assert!(
                request.body["session"] == id || request.target.replace("%2D", "-").contains(id),
                "{request:?}"
            );
        }
    }
    let stub = node(json!({}));
    for option in ["--yes", "--why=left"] {
        let output = stub.run(&["revoke", "--subject", option]);
        output.assert_error("a value is required for '--subject");
    }
    assert_eq!(stub.seen(), []);
}

#[test]
fn receipts_can_be_printed_as_json() {
    let output = node(json!({ "state": "unconfirmed" })).run(&["revoke", "--subject", "alice", "--json"]);
    let printed = output.json();
    assert_eq!(printed["receipts"][0]["state"], "unconfirmed");
    output.assert_exit(Exit::Error);

    let several = json!({ "receipts": [{ "state": "committed", "scope": "subject" }, { "state": "committed", "scope": "subject" }] });
    let stub = Stub::start(&[(PATH, 200, several.to_string())]);
    let output = stub.run(&["revoke", "--subject", "alice", "--subject", "bob", "--json"]);
    output.assert_output(Exit::Success, &format!("{several}\n"));
}

#[test]
fn options_for_a_file_are_rejected_without_one() {
    for option in [
        ["--as", "session"],
        ["--column", "id"],
        ["--rate", "5"],
        ["--progress", "p"],
    ] {
        let stub = node(json!({}));
        let output = stub.run(&[&["revoke", "--subject", "alice"], &option[..]].concat());
        output
            .assert_exit(Exit::Error)
            .assert_stderr_has(option[0])
            .assert_stderr_has("--from");
    }
}

#[test]
fn receipts_list_confirmed_and_missing_members() {
    let member = |node: &str| json!({ "node": node, "address": "127.0.0.1:7946", "incarnation": "a1" });
    let partly = json!({ "confirmed_by": [member("b"), member("c\u{1b}")], "missing": [member("d")] });
    for (args, exit) in [
        (&[][..], Exit::Success),
        (&["--confirm", "committed"], Exit::Success),
        // Committed, but one member has not confirmed.
        (&["--confirm", "all-live"], Exit::Error),
    ] {
        let output = node(partly.clone()).run(&[&["revoke", "--subject", "alice"], args].concat());
        output.assert_exit(exit);
        let end = "  state    committed\n  acked by b, c?\n  missing  d\n";
        assert!(output.stdout.ends_with(end), "{output:?}");
    }

    let unknown = node(json!({ "missing": [member("a")], "members_unknown": true }));
    let output = unknown.run(&["revoke", "--subject", "alice", "--confirm", "all-live"]);
    output
        .assert_exit(Exit::Error)
        .assert_stdout_has("  missing  unknown: this node cannot tell");

    let everywhere = node(json!({ "confirmed_by": [member("b")], "missing": [] }));
    let output = everywhere.run(&["revoke", "--subject", "alice", "--confirm", "all-live"]);
    output.assert_exit(Exit::Success);
    assert!(!output.stdout.contains("missing"), "{output:?}");
}

#[test]
fn confirm_and_deadline_are_sent_to_the_node() {
    for (args, more) in [
        (&["--confirm", "committed", "--deadline", "2s"][..], json!({})),
        (&["--confirm", "all-live"], json!({ "wait_for": "all_live" })),
        (&["--deadline", "1m"], json!({ "deadline_seconds": 60 })),
    ] {
        let stub = node(json!({}));
        let output = stub.run(&[&["revoke", "--subject", "alice"], args].concat());
        output.assert_exit(Exit::Success);
        assert_eq!(stub.only().body, with_fields(json!({ "subject": "alice" }), more));
    }
    for args in [["--deadline", "61s"], ["--deadline", "soon"], ["--confirm", "all"]] {
        let output = authmesh(&[&["revoke", "--subject", "alice"], &args[..]].concat()).run();
        output.assert_exit(Exit::Error);
    }
}

#[test]
fn options_become_fields_of_the_request() {
    for (args, body) in [
        (&["--subject", "alice"][..], json!({ "subject": "alice" })),
        (&["--session", "s1", "--yes"], json!({ "session": "s1" })),
        (&["--jti", "j1"], json!({ "jti": "j1" })),
        (&["--client", "c1", "--yes"], json!({ "client": "c1", "confirm": "c1" })),
        (&["--kid", "k1", "--yes"], json!({ "kid": "k1", "confirm": "k1" })),
        (
            &["--thumbprint", "t1", "--yes", "--issuer", "https://a"],
            json!({ "thumbprint": "t1", "issuer": "https://a", "confirm": "t1" }),
        ),
        (
            &["--whole-issuer", "--issuer", "https://a", "--why", "stolen", "--yes"],
            json!({ "whole_issuer": true, "issuer": "https://a", "why": "stolen", "confirm": "https://a" }),
        ),
        (
            &["--subject", "alice", "--except-session", "s1", "--why", "\"quoted\""],
            json!({ "subject": "alice", "except_session": "s1", "why": "\"quoted\"" }),
        ),
    ] {
        let stub = node(json!({}));
        stub.run(&[&["revoke"], args].concat()).assert_exit(Exit::Success);
        let seen = stub.only();
        assert_eq!(
            (seen.method.as_str(), seen.target.as_str(), seen.body),
            ("POST", "/v1/revocations?count=true", body)
        );
        assert_eq!(seen.bearer, format!("Bearer {CREDENTIAL}"));
    }
}

#[test]
fn token_is_read_from_standard_input() {
    let stub = node(json!({ "scope": "token" }));
    let token = token(&claims());
    let output = authmesh(&["revoke", "--token", "-"])
        .stdin(format!("{token}\n"))
        .at(&stub.url)
        .run();
    output.assert_exit(Exit::Success);
    assert_eq!(stub.only().body, json!({ "token": token }));

    for (stdin, says) in [("", "no token"), (" \n", "no token"), ("t\u{f6}ken", "U+00F6")] {
        let output = authmesh(&["revoke", "--token", "-"]).stdin(stdin).at(&stub.url).run();
        output.assert_error("standard input contains").assert_error(says);
    }
    assert_eq!(stub.seen().len(), 1);
}

/// A node that requires `name` as confirmation.
fn confirming_node(name: &str, changes: Value) -> Stub {
    let problem = json!({ "type": "x", "title": "Conflict", "detail": "confirm", "confirm": name, "verdicts": 1_204 });
    Stub::start(&[
        (PATH, 409, with_fields(problem, changes).to_string()),
        ("/v1/revocations+confirm", 200, receipt(json!({}))),
    ])
}

#[test]
fn broad_revocations_need_confirmation() {
    for (args, name) in [
        (&["--client", "c1"][..], "c1"),
        (&["--kid", "k1"], "k1"),
        (&["--thumbprint", "t1"], "t1"),
        (&["--whole-issuer"], "https://a"),
        (&["--whole-issuer", "--issuer", "https://a"], "https://a"),
    ] {
        let stub = confirming_node(name, json!({}));
        let revoke = || authmesh(&[&["revoke"], args].concat()).at(&stub.url);

        revoke().stdin("yes\n").run().assert_error("add --yes");
        assert_eq!(stub.seen(), [], "{args:?}: there was no terminal to ask at");
        for reply in ["", "\n", "y\n", "no\n", "yes please\n", "YES\n", &"yes".repeat(1_000)] {
            let output = revoke().terminal_input(reply).run();
            output.assert_output(Exit::CheckFailed, "");
            assert!(output.stderr.contains("nothing was revoked"), "{reply:?}: {output:?}");
        }
        assert!(
            stub.seen().iter().all(|seen| seen.body.get("confirm").is_none()),
            "{args:?}"
        );

        for reply in ["yes\n", "yes", "  yes \r\n"] {
            let output = revoke().terminal_input(reply).run();
            output.assert_exit(Exit::Success);
            for words in ["on every node", "1,204 matching tokens cached", "Type yes"] {
                output.assert_stderr_has(words);
            }
        }
        let confirmed: Vec<Value> = stub
            .seen()
            .into_iter()
            .filter_map(|seen| seen.body.get("confirm").cloned())
            .collect();
        assert_eq!(confirmed, vec![json!(name); 3]);

        // `--yes` confirms in advance, even if only the node knows the name.
        let output = stub.run(&[&["revoke", "--yes"], args].concat());
        assert_eq!((output.exit, output.stderr.as_str()), (Exit::Success, ""), "{output:?}");
    }
}

#[test]
fn repeated_requests_for_confirmation_are_rejections() {
    let problem = json!({ "type": "x", "title": "Conflict", "detail": "again", "confirm": "c1", "verdicts": 1 });
    let stub = Stub::start(&[(PATH, 409, problem.to_string())]);
    let output = authmesh(&["revoke", "--client", "c1"])
        .terminal_input("yes\nyes\nyes\nyes\nyes\n")
        .at(&stub.url)
        .run();
    output.assert_exit(Exit::CheckFailed);
    assert!(
        output.stdout.starts_with("rejected: nothing was revoked\n"),
        "{output:?}"
    );
    // The node may name an index that is not in the batch.
    let stub = confirming_node("c1", json!({ "at": 7 }));
    let output = authmesh(&["revoke", "--client", "c1"])
        .terminal_input("yes\n")
        .at(&stub.url)
        .run();
    output.assert_exit(Exit::CheckFailed);
}

#[test]
fn several_values_are_sent_as_one_batch() {
    let receipts = |second: &str| {
        format!(
            r#"{{"receipts":[{},{}]}}"#,
            receipt(json!({})),
            receipt(json!({ "state": second }))
        )
    };
    let args = [
        "revoke",
        "--subject",
        "alice",
        "--subject",
        "b\nob",
        "--exact",
        "--why",
        "left",
    ];
    let stub = Stub::start(&[(PATH, 200, receipts("committed"))]);
    let output = stub.run(&args);
    output
        .assert_exit(Exit::Success)
        .assert_stdout_has("revoked: subject alice\n");
    output.assert_stdout_has("revoked: subject b?ob\n");
    assert_eq!(
        stub.only().body,
        json!([{ "subject": "alice", "why": "left", "exact": true }, { "subject": "b\nob", "why": "left", "exact": true }])
    );

    let stub = Stub::start(&[(PATH, 200, receipts("unconfirmed"))]);
    let output = stub.run(&args);
    assert_eq!(output.exit, Exit::Error, "one is not confirmed: {output:?}");

    let stub = Stub::start(&[(
        PATH,
        200,
        format!(r#"{{"receipts":[{0},{0}]}}"#, receipt(json!({ "scope": "client" }))),
    )]);
    let output = stub.run(&["revoke", "--client", "a", "--client", "b", "--yes"]);
    output.assert_exit(Exit::Success);
    assert_eq!(
        stub.only().body,
        json!([{ "client": "a", "confirm": "a" }, { "client": "b", "confirm": "b" }])
    );
    let many: Vec<String> = (0..1001)
        .flat_map(|n| ["--subject".to_owned(), n.to_string()])
        .collect();
    let many: Vec<&str> = std::iter::once("revoke")
        .chain(many.iter().map(String::as_str))
        .collect();
    stub.run(&many).assert_error("more than 1000 values");
}

#[test]
fn excepted_token_comes_from_a_file_and_is_hidden() {
    let token = token(&claims());
    let (_folder, spared) = file("spared", format!("{token}\n"));
    let revoke = |url: &str, file: &str| {
        authmesh(&["revoke", "--subject", "alice", "--except-token-file", file])
            .at(url)
            .run()
    };
    let stub = node(json!({}));
    let output = revoke(&stub.url, &spared);
    output.assert_exit(Exit::Success);
    assert_eq!(stub.only().body, json!({ "subject": "alice", "except_token": token }));
    output.assert_hidden(&token);

    let problem = json!({ "type": "x", "title": "Refused", "detail": format!("{token} is expired") }).to_string();
    let stub = Stub::start(&[(PATH, 422, problem)]);
    revoke(&stub.url, &spared)
        .assert_exit(Exit::CheckFailed)
        .assert_hidden(&token);

    let stub = node(json!({}));
    for content in ["", " \n", "t\u{f6}ken"] {
        let (_folder, wrong) = file("wrong", content);
        revoke(&stub.url, &wrong).assert_error("must contain one token");
    }
    // A user may pass the token itself instead of a file.
    revoke(&stub.url, &token)
        .assert_error("cannot read the file")
        .assert_hidden(&token);
    stub.run(&[
        "revoke",
        "--subject",
        "a",
        "--except-token-file",
        "f",
        "--except-session",
        "s",
    ])
    .assert_error("cannot be used with");
    assert_eq!(stub.seen(), []);
}

#[test]
fn rejections_and_outages_have_different_exit_codes() {
    let token = token(&claims());
    let problem = |detail: &str| json!({ "type": "x", "title": "Refused", "detail": detail }).to_string();
    for (status, body, exit, says) in [
        (
            400,
            problem("the issuer is not configured here"),
            Exit::CheckFailed,
            "the issuer is not configured here",
        ),
        (
            422,
            problem(&format!("{token} does not verify")),
            Exit::CheckFailed,
            "(not shown) does not verify",
        ),
        (409, problem("full"), Exit::CheckFailed, "full"),
        (507, problem("too many marks"), Exit::CheckFailed, "too many marks"),
        (404, problem("unknown path"), Exit::Error, "Check that the URL"),
        (404, String::new(), Exit::Error, "HTTP status 404"),
        (401, problem("no"), Exit::Error, "Check the credential"),
        (429, problem("slower"), Exit::Error, "slower"),
        (503, problem("busy"), Exit::Error, "busy"),
        (200, "{}".to_owned(), Exit::Error, "unexpected response from"),
        (
            200,
            receipt(json!({ "state": "maybe" })),
            Exit::Error,
            "unexpected response from",
        ),
    ] {
        let stub = Stub::start(&[(PATH, status, body)]);
        let output = authmesh(&["revoke", "--token", "-"])
            .stdin(token.as_str())
            .at(&stub.url)
            .run();
        assert_eq!(output.exit, exit, "{status}: {output:?}");
        assert!(
            output.stdout.contains(says) || output.stderr.contains(says),
            "{status}: {output:?}"
        );
        output.assert_hidden(&token).assert_hidden(CREDENTIAL);
    }
}

#[test]
fn id_that_matches_no_token_causes_a_warning() {
    let doubt = "`sub` of this issuer is a UUID; you gave an e-mail address. Probably no token matches";
    let stub = node(json!({ "likely": false, "doubt": doubt, "verdicts": 0 }));
    let args = ["revoke", "--subject", "ann@example.com"];
    let output = stub.run(&args);
    output
        .assert_exit(Exit::Success)
        .assert_stdout_has(&format!("warning  {doubt}\n"));
    output.assert_stdout_has("evicted  0 cached tokens\n");
    stub.run(&[&args[..], &["--strict"]].concat())
        .assert_exit(Exit::Warning);
}

#[test]
fn the_prompt_says_that_api_keys_are_lost_with_their_issuer() {
    let issuer = "https://auth.example.com/api-keys";
    let stub = confirming_node(issuer, json!({}));
    for args in [&["--issuer", issuer][..], &[]] {
        let revoke = authmesh(&[&["revoke", "--whole-issuer"], args].concat());
        let output = revoke.at(&stub.url).terminal_input("no\n").run();
        output.assert_stderr_has("permanently revokes every API key");
    }
}

#[test]
fn an_id_is_sent_as_given_unless_it_is_a_token() {
    for id in ["HarveyJones", "nan", "123456789012345000", "zo%C3%AB", "'ann'"] {
        let stub = node(json!({ "warning": "look at the ID" }));
        let output = stub.run(&["revoke", "--subject", id]);
        assert_eq!(
            (output.exit, stub.only().body),
            (Exit::Success, json!({ "subject": id }))
        );
        output.assert_stdout_has("warning  look at the ID");
    }
    let token = token(&claims());
    let output = authmesh(&["revoke", "--subject", &token]).run();
    output.assert_error("--subject is a token").assert_hidden(&token);
}

#[test]
fn the_receipt_says_when_the_id_could_not_be_checked() {
    let stub = node(json!({ "likely": null, "doubt": "not known yet" }));
    let output = stub.run(&["revoke", "--subject", "ann", "--strict"]);
    output.assert_exit(Exit::Success);
    let warning = "  warning  ID not checked: no tokens seen yet\n";
    output.assert_stdout_has(warning);
}

#[test]
fn only_a_sign_out_that_has_succeeded_exits_with_0() {
    let provider = |state| json!({ "provider": { "state": state } });
    for (changes, exit) in [
        (provider("ended"), Exit::Success),
        (provider("not configured"), Exit::Success),
        (provider("not asked"), Exit::Error),
        (provider("not found"), Exit::Error),
        (provider("partly ended"), Exit::Error),
        (provider("pending"), Exit::Error),
        (provider("a state of a later release"), Exit::Error),
        (
            json!({ "records": "pending", "records_reason": "no route" }),
            Exit::Error,
        ),
    ] {
        node(changes).run(&["revoke", "--subject", "ann"]).assert_exit(exit);
    }
}
