//! Tests the memory that a node needs to reject a list that fills a whole body.

use authmesh_test_support::authmesh::{ADMIN_TOKEN, Authmesh};
use authmesh_test_support::client::{http, send};
use authmesh_test_support::mock_provider::MockProvider;
use authmesh_test_support::process::memory_kib;

const BODY_BYTES: usize = 2_000_000;
/// The chart gives a node 512 MiB.
const MAX_GROWTH_KIB: u64 = 50 << 10;

#[tokio::test(flavor = "multi_thread")]
async fn a_long_list_is_rejected_with_little_memory() {
    let idp = MockProvider::start().await;
    let node = Authmesh::builder(&idp.issuer()).start().await;
    for (path, template, entry) in [
        ("/v1/revocations", "[LIST]", "{}"),
        ("/v1/revocations/bulk", "[LIST]", "{}"),
        ("/v1/revocations", r#"{"claims":[LIST]}"#, r#""""#),
        // This endpoint takes no body.
        ("/v1/clear", r#"{"list":[LIST]}"#, r#"{"":0}"#),
    ] {
        let list = vec![entry; BODY_BYTES / (entry.len() + 1)].join(",");
        let before = memory_kib(node.id(), "VmHWM");
        let request = http().post(format!("http://{}{path}", node.admin_address()));
        let response = send(request.bearer_auth(ADMIN_TOKEN).body(template.replace("LIST", &list))).await;

        response.expect(400, path);
        // The kernel updates its counters lazily, so the peak can seem to fall.
        let growth = memory_kib(node.id(), "VmHWM").saturating_sub(before);
        assert!(growth < MAX_GROWTH_KIB, "{path} {template}: {growth} KiB");
    }
}
