//! `authmesh observe`.

use serde_json::{Value, json};

use crate::cli::common::io::Exit;
use crate::cli::tests::stub::Stub;

const PATH: &str = "/v1/observations";

fn report(coherent: bool, found: Value) -> Value {
    let inconsistent: u64 = found
        .as_array()
        .unwrap()
        .iter()
        .map(|found| found["count"].as_u64().unwrap())
        .sum();
    json!({
        "node": "orders\u{7}5d", "at": 1, "took_ms": 5240, "settle_ms": 5000, "coherent": coherent,
        "checked": {"verdicts": 100, "entries": 1, "in_l2": 1, "channels": 8, "peers": 3, "at_peers": 2},
        "in_flight": 1, "could_not_ask": 0, "inconsistent": inconsistent, "oldest_seconds": null, "found": found,
    })
}

#[test]
fn consistent_nodes_give_exit_code_0() {
    let stub = Stub::start(&[(PATH, 200, report(true, json!([])).to_string())]);
    stub.run(&["observe"]).assert_output(
        Exit::Success,
        "\
orders?5d   consistent
  L1       100 cached tokens checked against revocations, 1 data entry checked (1 also in L2)
  redis    8 of 64 channels compared
  members  3 members and 2 values compared
  resolved 1 transient difference
  took     5.2 s
",
    );
    let seen = stub.only();
    assert_eq!((seen.method.as_str(), &seen.body), ("POST", &json!({})));
}

#[test]
fn inconsistencies_are_explained_and_give_exit_code_1() {
    let found = json!([{
        "kind": "peer_value", "count": 2, "oldest_seconds": 65,
        "first": {
            "what": "this node serves a value filled 70 s ago", "name": "ab".repeat(32), "channel": 7, "peer": "orders-9f",
            "age_seconds": 65,
        },
    }]);
    let body = report(true, found);
    let stub = Stub::start(&[(PATH, 200, body.to_string())]);
    let output = stub.run(&["observe", "--sample", "7", "--peers", "2", "--channels", "0"]);
    output.assert_exit(Exit::CheckFailed);
    for line in [
        "orders?5d   2 inconsistencies\n",
        "\npeer_value   2 occurrences, the oldest has lasted 1 min\n",
        "  first    this node serves a value filled 70 s ago\n",
        "  member   orders-9f\n",
    ] {
        output.assert_stdout_has(line);
    }
    output.assert_stdout_has(&"ab".repeat(32));
    assert_eq!(stub.only().body, json!({"sample": 7, "peers": 2, "channels": 0}));

    let output = stub.run(&["observe", "--json"]);
    output.assert_exit(Exit::CheckFailed);
    assert_eq!(output.json(), body);
}

#[test]
fn blind_nodes_give_exit_code_1() {
    let stub = Stub::start(&[(PATH, 200, report(false, json!([])).to_string())]);
    let output = stub.run(&["observe"]);
    output.assert_exit(Exit::CheckFailed);
    output.assert_stdout_has("blind: the node compared its L1 cache only with its own revocations");
}

#[test]
fn busy_nodes_and_wrong_options_give_exit_code_2() {
    let busy = json!({"title": "busy", "detail": "this node is looking already"}).to_string();
    let stub = Stub::start(&[(PATH, 503, busy)]);
    stub.run(&["observe"])
        .assert_exit(Exit::Error)
        .assert_stderr_has("looking already");
    for wrong in [
        ["--sample", "1001"],
        ["--peers", "17"],
        ["--channels", "65"],
        ["--sample", "-1"],
    ] {
        stub.run(&["observe", wrong[0], wrong[1]]).assert_exit(Exit::Error);
    }
}
