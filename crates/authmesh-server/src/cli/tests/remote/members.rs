//! `authmesh members`.

use serde_json::{Value, json};

use crate::cli::common::io::Exit;
use crate::cli::tests::stub::Stub;
use crate::cli::tests::{CREDENTIAL, Cmd, authmesh, with_fields};

const PATH: &str = "/v1/members";
const A: &str = "92b9f0c1fd054b10d259c6cecbabb12e";
const B: &str = "f8b1a71ce54f60d92dae5f502e32f82f";
const C: &str = "d8b14e77e4e861144ae8c0e0f2776d3a";

pub(super) fn member(node: &str, incarnation: &str, live: bool, changes: Value) -> Value {
    let member = json!({
        "node": node, "incarnation": incarnation, "address": "", "version": "0.4.1", "age_seconds": 12, "live": live, "this": false,
        "registered": true, "gossip": "10.0.0.7:7946", "found": live, "in_view": true, "evidence_age_ms": 120,
        "waited_for": false,
    });
    with_fields(member, changes)
}

/// a is the node itself, b is live, c is dead.
fn members() -> Value {
    json!({ "members": [
        member("a", A, true, json!({ "this": true, "address": "127.0.0.1:8400" })),
        member("b", B, true, json!({ "waited_for": true })),
        member("c\u{1b}", C, false, json!({ "registered": false, "version": "", "evidence_age_ms": null })),
    ] })
}

fn node(forget: (&str, u16, Value)) -> Stub {
    Stub::start(&[
        (PATH, 200, members().to_string()),
        (&format!("{PATH}/{}", forget.0), forget.1, forget.2.to_string()),
    ])
}

fn forgetting_node() -> Stub {
    node((C, 200, json!({ "forgotten": { "node": "c", "incarnation": C } })))
}

fn forget(args: &[&str]) -> Cmd {
    authmesh(&[&["members", "forget"], args].concat())
}

/// The requests that change something.
fn delete_requests(stub: &Stub) -> Vec<String> {
    let seen = stub.seen().into_iter();
    seen.filter(|seen| seen.method != "GET")
        .map(|seen| seen.target)
        .collect()
}

#[test]
fn members_are_listed_with_all_details() {
    let stub = forgetting_node();
    stub.run(&["members", "list"]).assert_output(
        Exit::Success,
        "node   incarnation    live   seen        reachable   in view   evidence       version   address          gossip\n\
         a      92b9f0c1fd05   yes    this node   yes         yes       -              0.4.1     127.0.0.1:8400   10.0.0.7:7946\n\
         b      f8b1a71ce54f   yes    12 s ago    yes         yes       awaiting ack   0.4.1     -                10.0.0.7:7946\n\
         c?     d8b14e77e4e8   no     -           no          yes       none           -         -                10.0.0.7:7946\n",
    );
    assert_eq!(stub.only().bearer, format!("Bearer {CREDENTIAL}"));
    let output = stub.run(&["members", "list", "--json"]);
    output.assert_exit(Exit::Success);
    assert_eq!(output.json(), members());
    let stub = Stub::start(&[(PATH, 503, json!({ "title": "store" }).to_string())]);
    stub.run(&["members", "list"]).assert_error("store");
}

#[test]
fn dead_members_are_forgotten_after_confirmation() {
    let says = format!("removed: c? ({C})\n");
    for (args, typed) in [
        (&["c\u{1b}"][..], "yes\n"),
        (&[C], "yes\n"),
        (&["c\u{1b}", "--yes"], ""),
    ] {
        let stub = forgetting_node();
        let output = forget(args).terminal_input(typed).at(&stub.url).run();
        output.assert_output(Exit::Success, &says);
        assert_eq!(
            output.stderr.contains("becomes blind and must be restarted"),
            !typed.is_empty()
        );
        assert_eq!(delete_requests(&stub), [format!("{PATH}/{C}")]);
    }
    let stub = forgetting_node();
    let output = forget(&[C]).terminal_input("no\n").at(&stub.url).run();
    output
        .assert_output(Exit::CheckFailed, "")
        .assert_stderr_has("no member was removed");
    forget(&[C]).at(&stub.url).run().assert_error("add --yes");
    assert!(delete_requests(&stub).is_empty());
}

#[test]
fn live_members_and_the_node_itself_are_kept() {
    let stub = node((B, 200, json!({})));
    for (name, why) in [
        ("b", "is live. Stop the node instead"),
        ("a", "is the node that this command is connected to"),
        ("d", "no member has this name"),
    ] {
        let output = forget(&[name, "--yes"]).at(&stub.url).run();
        output.assert_exit(Exit::CheckFailed);
        assert!(
            output.stdout.starts_with("rejected: no member was removed\n"),
            "{output:?}"
        );
        assert!(output.stdout.contains(why), "{output:?}");
    }
    assert!(delete_requests(&stub).is_empty());
    forget(&["a", "--yes", "--force"])
        .at(&stub.url)
        .run()
        .assert_exit(Exit::CheckFailed);
    forget(&["b", "--yes", "--force"])
        .at(&stub.url)
        .run()
        .assert_exit(Exit::Success);
    assert_eq!(delete_requests(&stub), [format!("{PATH}/{B}?force=true")]);
}

#[test]
fn ambiguous_names_require_an_incarnation() {
    let list = json!({ "members": [member("c", B, true, json!({})), member("c", C, false, json!({}))] });
    let stub = Stub::start(&[
        (PATH, 200, list.to_string()),
        (&format!("{PATH}/{C}"), 200, "{}".to_owned()),
    ]);
    let output = forget(&["c", "--yes"]).at(&stub.url).run();
    output.assert_exit(Exit::CheckFailed);
    let named = format!("{B} (live), {C} (not live)");
    output
        .assert_stdout_has("2 members have this name")
        .assert_stdout_has(&named);
    let output = forget(&[&C.to_uppercase(), "--yes"]).at(&stub.url).run();
    output.assert_exit(Exit::Success);
}

#[test]
fn rejections_of_the_node_are_shown() {
    // The member became live between the two requests.
    for status in [404, 409] {
        let problem = json!({ "title": "Conflict", "detail": "the member is live" });
        let stub = node((C, status, problem));
        let output = forget(&[C, "--yes"]).at(&stub.url).run();
        output
            .assert_exit(Exit::CheckFailed)
            .assert_stdout_has("the member is live");
    }
    let stub = node((C, 503, json!({ "title": "store" })));
    forget(&[C, "--yes"]).at(&stub.url).run().assert_error("store");
    // The incarnation becomes part of the path.
    let list = json!({ "members": [member("c", "../clear", false, json!({}))] });
    let stub = Stub::start(&[(PATH, 200, list.to_string())]);
    forget(&["c", "--yes"])
        .at(&stub.url)
        .run()
        .assert_error("invalid incarnation");
    assert!(delete_requests(&stub).is_empty());
}

/// Without Redis, a partitioned member looks like a crashed one.
#[test]
fn without_redis_a_second_prompt_names_the_risk() {
    let stub = |redis: &str| {
        let forgotten = json!({ "forgotten": { "node": "c", "incarnation": C } });
        Stub::start(&[
            (PATH, 200, members().to_string()),
            ("/v1/health", 200, json!({ "redis": redis }).to_string()),
            (&format!("{PATH}/{C}"), 200, forgotten.to_string()),
        ])
    };
    let risk = "each side accepts tokens that the other side has revoked";
    for (redis, typed, exit) in [
        ("unavailable", "yes\nyes\n", Exit::Success),
        ("unavailable", "yes\nno\n", Exit::CheckFailed),
        ("connected", "yes\n", Exit::Success),
        ("not_used", "yes\n", Exit::Success),
    ] {
        let stub = stub(redis);
        let output = forget(&[C]).terminal_input(typed).at(&stub.url).run();
        output.assert_exit(exit);
        assert_eq!(output.stderr.contains(risk), redis == "unavailable", "{output:?}");
        assert_eq!(delete_requests(&stub).len(), usize::from(exit == Exit::Success));
    }
    let stub = stub("unavailable");
    forget(&[C]).at(&stub.url).run().assert_error(risk);
    forget(&[C, "--yes"]).at(&stub.url).run().assert_exit(Exit::Success);
}

#[test]
fn the_warning_of_the_node_is_shown_without_a_prompt() {
    let stub = node((C, 200, json!({ "warning": "Redis is unreachable" })));
    let output = forget(&[C, "--yes"]).at(&stub.url).run();
    output
        .assert_exit(Exit::Success)
        .assert_stderr_has("warning: Redis is unreachable");
}
