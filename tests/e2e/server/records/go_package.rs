//! Runs the tests of the Go package `records`, and of its example service, against two nodes.

use authmesh_test_support::client::Method;
use authmesh_test_support::cluster::Cluster;
use authmesh_test_support::manual::block;
use authmesh_test_support::ports::Port;
use authmesh_test_support::postgres::Postgres;
use authmesh_test_support::repository::{read, root};
use authmesh_test_support::{process, tools};
use serde_json::json;

use super::{authmesh, configure, text};

const FOLLOWERS: &str = "followers = [\"orders-api\"]\nfollowers_may_sign_out = [\"orders-api\"]\n";

async fn run_go_tests(database: &str) {
    let mut cluster = Cluster::start().await;
    let folder = tempfile::tempdir().unwrap();
    let (file, section) = configure(folder.path(), database);
    assert_eq!(authmesh(&["tokens", "migrate"], &file, "").await.0, 0);
    let apis = [Port::reserve(), Port::reserve()];
    let mut nodes = Vec::new();
    for (name, api) in ["a", "b"].into_iter().zip(&apis) {
        let tokens = format!("{section}listen = \"{}\"\n", api.address());
        let node = cluster.node(name).log_level("warn").server(FOLLOWERS);
        nodes.push(node.sections(&tokens).start().await);
    }
    let scopes = ["tokens:issue", "tokens:read", "tokens:end", "tokens:sign"];
    let request = json!({ "kind": "api-key", "owner": "accounts", "scopes": scopes });
    let key = nodes[0].admin(Method::POST, "/v1/tokens", Some(&request)).await;
    let key = key.expect(201, "the service's key").json();
    let (code, secret, errors) = nodes[0].command(&["client-secret", "orders-api", "--follower"]);
    assert_eq!(code, 0, "{errors}");

    let go_test = || {
        let mut go = tools::go();
        go.current_dir(root().join("clients/go/records"));
        // The tests mostly wait.
        go.args(["test", "-count=1", "-parallel=8", "-v"]);
        go.env("RECORDS_NODES", format!("{},{}", apis[0].url(""), apis[1].url("")));
        go.env("RECORDS_KEY", text(&key["value"]));
        // One node issues the tokens, and the other one verifies them.
        go.env("RECORDS_FOLLOW_NODE", format!("http://{}", nodes[1].address()));
        go.env("RECORDS_FOLLOW_SECRET", &secret);
        go
    };
    let output = process::run(go_test().arg("./..."));
    assert!(output.contains("using real nodes"), "{output}");

    cluster.redis.kill();
    let output = process::run(go_test().arg("-run=TestWithoutRedis").env("RECORDS_REDIS_IS_DOWN", "1"));
    assert!(output.contains("--- PASS: TestWithoutRedis"), "{output}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_go_package_passes_its_tests_on_sqlite() {
    let folder = tempfile::tempdir().unwrap();
    run_go_tests(&format!("sqlite://{}/tokens.db", folder.path().display())).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_go_package_passes_its_tests_on_postgresql() {
    let postgres = Postgres::start().await;
    run_go_tests(&postgres.url()).await;
}

/// The requests of `End`. A missing table fails at once, whereas a node waits for a stopped database.
#[tokio::test(flavor = "multi_thread")]
async fn only_its_owner_revokes_a_key_while_the_database_fails() {
    let (cluster, postgres) = (Cluster::start().await, Postgres::start().await);
    let folder = tempfile::tempdir().unwrap();
    let (file, section) = configure(folder.path(), &postgres.url());
    assert_eq!(authmesh(&["tokens", "migrate"], &file, "").await.0, 0);
    let node = cluster.node("a").sections(&section).start().await;
    let request = json!({ "kind": "api-key", "owner": "ann" });
    let key = node.admin(Method::POST, "/v1/tokens", Some(&request)).await.json();
    node.verify(text(&key["value"])).await.expect(200, "before");
    postgres.sql("postgres", "DROP TABLE authmesh_tokens");
    for (owner, is_owner, status) in [("ben", false, 200), ("ann", true, 401)] {
        let path = format!("/v1/tokens/{}?owner={owner}", text(&key["id"]));
        for (method, field) in [(Method::GET, "owner_matches"), (Method::DELETE, "refused_already")] {
            let problem = node.admin(method, &path, None).await.expect(503, owner).json();
            assert_eq!(problem[field] == true, is_owner, "{problem}");
        }
        node.verify(text(&key["value"])).await.expect(status, owner);
    }
}

/// `go test` runs the example.
#[test]
fn the_guide_shows_the_example_of_the_go_package() {
    let shown = block("docs/token-records.md", "records.New").text;
    let example = read("clients/go/records/example_test.go").replace("\n\t", "\n");
    assert!(example.contains(&shown), "{shown}");
}
