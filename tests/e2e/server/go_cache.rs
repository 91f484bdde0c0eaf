//! Runs the tests of the Go package `cache` against two nodes that share a Redis.

use authmesh_test_support::cluster::Cluster;
use authmesh_test_support::manual::block;
use authmesh_test_support::ports::Port;
use authmesh_test_support::repository::{read, root};
use authmesh_test_support::{eventually, process, tools};

const TOKEN: &str = "the-credential-of-the-cache-api";
const RACE_TEST: &str = "TestNoOldValueOutlivesItsInvalidation";

/// Runs the tests that match `pattern`, which must include the race. With gossip, it then runs the test without Redis.
async fn run_go_tests(has_gossip: bool, pattern: &str) {
    let mut cluster = Cluster::start().await;
    let token_file = cluster.write("cache-token", TOKEN);
    let apis = [Port::reserve(), Port::reserve()];
    let gossip_ports = [Port::reserve(), Port::reserve()];
    let mut nodes = Vec::new();
    for (index, name) in ["a", "b"].into_iter().enumerate() {
        let listen = apis[index].address();
        let api = format!("\n[cache_api]\nlisten = \"{listen}\"\ntoken_file = {token_file:?}\n");
        let mut node = cluster.node(name).log_level("warn").sections(&api);
        if has_gossip {
            node = node.sections(&format!("\n[gossip]\nbind = \"{}\"\n", gossip_ports[index].address()));
        }
        nodes.push(node.start().await);
    }
    if has_gossip {
        for node in &nodes {
            eventually("the nodes have accepted each other", async || {
                node.admin_json("/v1/health").await["gossip"]["members"] == 1
            })
            .await;
        }
    }

    let go_test = |pattern: &str| {
        let mut go = tools::go();
        go.current_dir(root().join("clients/go/cache"));
        go.args(["test", "-count=1", "-parallel=8", "-v", "-run", pattern]);
        go.env("CACHE_NODES", format!("{},{}", apis[0].url(""), apis[1].url("")));
        go.env("CACHE_TOKEN", TOKEN);
        // The race detector would otherwise wait for 1 s at the end of each run.
        go.env("GORACE", "atexit_sleep_ms=0");
        go
    };
    let output = process::run(&mut go_test(pattern));
    assert!(output.contains(&format!("--- PASS: {RACE_TEST}")), "{output}");

    if has_gossip {
        cluster.redis.kill();
        let output = process::run(go_test("TestWithoutRedis").env("CACHE_REDIS_IS_DOWN", "1"));
        assert!(output.contains("--- PASS: TestWithoutRedis"), "{output}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_go_cache_passes_its_tests_with_gossip() {
    run_go_tests(true, "Test").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_go_cache_keeps_no_old_value_without_gossip() {
    run_go_tests(false, RACE_TEST).await;
}

/// `go test` compiles the example.
#[test]
fn the_guide_shows_the_example_of_the_go_cache() {
    let shown = block("docs/services/go.md", "cache.New(").text;
    let example = read("clients/go/cache/example_test.go").replace("\n\t", "\n");
    assert!(example.contains(&shown), "{shown}");
}
