//! Runs the tests that are written in the languages of the packages, against `authmesh serve --dev`.

use std::process::Command;

use authmesh_tests::client::{http, send};
use authmesh_tests::dev::DevCluster;
use authmesh_tests::process::run;
use serde_json::{Value, json};

use super::Packages;

/// Starts two nodes with 2,000 revocations, and runs the commands at the same time.
async fn run_all(commands: Vec<Command>) {
    let mut cluster = DevCluster::start(2).await;
    let find_secret = |log: &str| Some(log.split_once("export AUTHMESH_SECRET=")?.1.get(..64)?.to_owned());
    let timeout = std::time::Duration::from_secs(30);
    let secret = cluster.process().printed("a secret", timeout, find_secret).await;
    let (secret, printed) = (secret.unwrap(), cluster.printed());
    let (admin, credential) = (&printed.nodes[0].admin, printed.admin_credential());
    for batch in 0..2 {
        let revocation = |number| json!({ "subject": format!("user-{batch}-{number}"), "provider": false });
        let body: Vec<Value> = (0..1000).map(revocation).collect();
        let request = http().post(format!("{admin}/v1/revocations")).bearer_auth(credential);
        send(request.json(&body)).await.expect(200, "a batch");
    }
    let nodes = format!("{},{}", printed.nodes[0].forward_auth, printed.nodes[1].forward_auth);
    std::thread::scope(|scope| {
        for mut command in commands {
            command.env("NODES", &nodes).env("ISSUER", &printed.issuer);
            command.env("ADMIN", admin).env("ADMIN_TOKEN", credential);
            command.env("AUTHMESH_SECRET", &secret);
            scope.spawn(move || run(&mut command));
        }
    });
}

#[tokio::test(flavor = "multi_thread")]
async fn the_package_for_node_passes_its_tests() {
    let packages = Packages::install();
    run_all(vec![packages.run("package.test.mjs")]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_package_for_python_passes_its_tests() {
    let packages = Packages::install();
    let tests = std::fs::read_to_string(packages.app().join("test_package.py")).unwrap();
    // The tests mostly wait, so each class gets its own process.
    let classes = tests
        .lines()
        .filter_map(|line| line.strip_prefix("class ")?.split('(').next());
    let run = |class: &str| packages.python(&["-m", "unittest", &format!("test_package.{class}")]);
    let commands: Vec<Command> = classes.map(run).collect();
    assert!(!commands.is_empty());
    run_all(commands).await;
}
