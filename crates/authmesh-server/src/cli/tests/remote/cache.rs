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
