//! `authmesh revocations`.

use serde_json::{Value, json};

use crate::cli::common::io::Exit;
use crate::cli::tests::forge::{claims, token};
use crate::cli::tests::stub::Stub;
use crate::cli::tests::{NOW, authmesh};

const LIST: &str = "/v1/marks";
const EXPLAIN: &str = "/v1/marks/explain";

fn revocation(n: u8) -> Value {
    let scope = format!("{n:02x}").repeat(16);
    json!({
        "id": scope, "kind": "subject", "scope": scope, "except": null, "not_before": NOW - 60,
        "expires": NOW + 90_000, "at": NOW - 60, "by": "jo", "why": "lost\nphone",
    })
}

fn page(revocations: &[Value], next: Option<u8>) -> String {
    json!({ "marks": revocations, "next": next.map(|n| format!("{n:02x}").repeat(16)) }).to_string()
}

#[test]
fn revocations_are_listed_in_a_table() {
    let mut spared = revocation(2);
    spared["except"] = "ab".repeat(16).into();
    spared["why"] = "".into();
    let mut jti = revocation(3);
    jti["kind"] = "jti".into();
    jti["not_before"] = Value::Null;
    let stub = Stub::start(&[(LIST, 200, page(&[revocation(1), spared, jti], None))]);
    let output = stub.run(&["revocations", "list"]);
    output.assert_output(
        Exit::Success,
        "\
kind      ID hash        except         issued up to   kept until            created    by   why
subject   010101010101   -              12:29:40       2026-11-22 13:30:40   12:29:40   jo   lost?phone
subject   020202020202   abababababab   12:29:40       2026-11-22 13:30:40   12:29:40   jo   -
jti       030303030303   -              any time       2026-11-22 13:30:40   12:29:40   jo   lost?phone
",
    );
    assert_eq!(stub.only().target, "/v1/marks?limit=100");
    let stub = Stub::start(&[(LIST, 200, page(&[], None))]);
    let output = stub.run(&["revocations", "list", "--kind", "issuer"]);
    output.assert_output(Exit::Success, "no revocations\n");
    assert_eq!(stub.only().target, "/v1/marks?limit=100&kind=issuer");
}

#[test]
fn pages_are_followed_but_never_in_a_loop() {
    let first = page(&[revocation(1), revocation(2)], Some(2));
    let stub = Stub::start(&[(LIST, 200, first.clone())]);
    let output = stub.run(&["revocations", "list", "--limit", "2"]);
    assert_eq!(
        (output.exit, output.stdout.lines().count()),
        (Exit::Success, 3),
        "{output:?}"
    );
    output.assert_stderr_has("more revocations exist");
    let output = stub.run(&["revocations", "list", "--limit", "2", "--json"]);
    let list = output.json();
    assert_eq!(
        (list["marks"].as_array().unwrap().len(), &list["more"]),
        (2, &json!(true))
    );
    assert_eq!(list["marks"][0]["scope"], "01".repeat(16));

    // The node repeats the same page.
    stub.run(&["revocations", "list"])
        .assert_error("returned inconsistent pages");
    // The cursor must not inject parameters into the request.
    let odd = json!({ "marks": [], "next": "x&kind=tag" }).to_string();
    let stub = Stub::start(&[(LIST, 200, odd)]);
    stub.run(&["revocations", "list"])
        .assert_error("returned inconsistent pages");
    let stub = Stub::start(&[(LIST, 200, first)]);
    stub.run(&["revocations", "list", "--limit", "1"])
        .assert_error("returned inconsistent pages");
}

#[test]
fn exit_code_tells_whether_a_revocation_applies() {
    for (args, body) in [
        (&["--subject", "alice"][..], json!({ "subject": "alice" })),
        (
            &["--kid", "k1", "--issuer", "https://a"],
            json!({ "kid": "k1", "issuer": "https://a" }),
        ),
        (&["--whole-issuer"], json!({ "whole_issuer": true })),
    ] {
        let stub = Stub::start(&[(EXPLAIN, 200, json!({ "marks": [revocation(1)] }).to_string())]);
        let output = stub.run(&[&["revocations", "explain"], args].concat());
        output.assert_exit(Exit::Success).assert_stdout_has("lost?phone");
        assert_eq!(stub.only().body, body);
        let stub = Stub::start(&[(EXPLAIN, 200, json!({ "marks": [] }).to_string())]);
        let output = stub.run(&[&["revocations", "explain"], args].concat());
        output.assert_output(Exit::CheckFailed, "no revocation applies\n");
        let output = stub.run(&[&["revocations", "explain", "--json"], args].concat());
        output.assert_output(Exit::CheckFailed, "{\"marks\":[]}\n");
    }
    let stub = Stub::start(&[]);
    stub.run(&["revocations", "explain", "--subject", "a", "--subject", "b"])
        .assert_error("accepts only one value");
}

#[test]
fn explained_tokens_are_not_repeated() {
    let token = token(&claims());
    let explain = |stub: &Stub, stdin: &str| {
        authmesh(&["revocations", "explain", "--token", "-"])
            .stdin(stdin)
            .at(&stub.url)
            .run()
    };
    let stub = Stub::start(&[(EXPLAIN, 200, json!({ "marks": [revocation(1)] }).to_string())]);
    assert_eq!(explain(&stub, &token).exit, Exit::Success);
    assert_eq!(stub.only().body, json!({ "token": token }));
    explain(&stub, " \n").assert_error("standard input contains no token");

    let problem = json!({ "type": "x", "title": "Refused", "detail": format!("{token} does not verify") }).to_string();
    for (status, exit) in [(422, Exit::CheckFailed), (503, Exit::Error)] {
        let stub = Stub::start(&[(EXPLAIN, status, problem.clone())]);
        explain(&stub, &token).assert_exit(exit).assert_hidden(&token);
    }
}

#[test]
fn failed_requests_give_exit_code_2() {
    for (status, body) in [
        (401, String::new()),
        (404, String::new()),
        (503, String::new()),
        (200, "{}".to_owned()),
    ] {
        let stub = Stub::start(&[(LIST, status, body.clone()), (EXPLAIN, status, body)]);
        for args in [
            &["revocations", "list"][..],
            &["revocations", "explain", "--subject", "a"],
        ] {
            let output = stub.run(args);
            assert_eq!(
                (output.exit, output.stdout.as_str()),
                (Exit::Error, ""),
                "{status}: {output:?}"
            );
        }
    }
}
