//! Measures through the published nginx, as operators do, how long a revoked token keeps working.

use authmesh_test_support::cluster::Cluster;
use authmesh_test_support::gateway::Gateway;
use authmesh_test_support::upstream::Upstream;

use super::steps::coherent;

/// What must be enough for a node that has not lost its connection to Redis, also on a busy machine.
const MAX_REVOCATION_DELAY: u64 = 3_000;

#[tokio::test(flavor = "multi_thread")]
async fn a_revoked_token_is_soon_rejected_behind_nginx() {
    let cluster = Cluster::with_real_provider().await;
    let a = cluster.node("a").start().await;
    let b = cluster.node("b").start().await;
    let carol = cluster.token("carol").await;
    coherent(&[&a, &b], &carol).await;
    let upstream = Upstream::start().await;
    let nginx = Gateway::nginx([a.address(), b.address()], upstream.address(), "").await;

    let folder = tempfile::tempdir().unwrap();
    for run in 1..=2 {
        std::fs::write(folder.path().join(format!("{run}.txt")), cluster.token("alice").await).unwrap();
    }
    let fresh = format!(
        "cd '{}' && for next in *.txt; do cat $next; rm $next; break; done",
        folder.path().display()
    );
    let address = nginx.url("/orders");
    let (code, output, errors) =
        tokio::task::block_in_place(|| a.command(&["measure", &address, "--runs", "2", "--token", &fresh]));
    assert_eq!(code, 0, "{output}{errors}");
    let result = output.lines().last().unwrap();
    let rest = result.strip_prefix("Revoked tokens worked for at most ").unwrap();
    let longest: u64 = rest.split(' ').next().unwrap().parse().unwrap();
    assert!(longest < MAX_REVOCATION_DELAY, "{output}");
    assert!(result.contains("in 2 runs"), "{output}");
}
