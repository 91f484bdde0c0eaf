//! `authmesh cache`.

use serde_json::json;

use crate::cli::common::io::Exit;
use crate::cli::tests::stub::Stub;

#[test]
fn clear_reports_its_commit_state() {
    for (state, exit, says) in [
        ("committed", Exit::Success, "cleared the token cache on all nodes\n"),
        (
            "unconfirmed",
            Exit::Error,
            "cleared on this node only. The other nodes clear their caches when Redis or the network recovers\n",
        ),
    ] {
        let stub = Stub::start(&[("/v1/clear", 200, json!({ "state": state }).to_string())]);
        stub.run(&["cache", "clear"]).assert_output(exit, says);
        assert_eq!(stub.only().method, "POST");
    }
}

#[test]
fn on_says_whether_this_node_had_the_limit() {
    for (limit, says) in [
        (json!({ "max_age_seconds": 0 }), "works as configured again"),
        (json!(null), "this node had no limit"),
    ] {
        let stats = json!({ "verdict_age_limit": limit }).to_string();
        let stub = Stub::start(&[("/v1/stats", 200, stats), ("/v1/cache/limit", 204, String::new())]);
        stub.run(&["cache", "on"]).assert_stdout_has(says);
    }
}
