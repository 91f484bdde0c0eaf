//! Runs the tests that are written in the languages of the packages, against `authmesh serve --dev`.

use std::process::Command;

use authmesh_test_support::client::{http, send};
use authmesh_test_support::dev::DevCluster;
use authmesh_test_support::process::run;
use authmesh_test_support::repository::root;
use authmesh_test_support::tools;
use serde_json::{Value, json};

use super::{Packages, source};

/// Starts two nodes with 2,000 revocations, and runs the commands at the same time.
async fn run_all(commands: Vec<Command>) {
    let mut cluster = DevCluster::start(2).await;
    let variables = cluster.service_variables().await;
    let printed = cluster.printed();
    let admin = &printed.nodes[0].admin;
    let credential = printed.admin_credential();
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
            command.envs(variables.clone()).env("MANUAL", root().join("docs"));
            scope.spawn(move || run(&mut command));
        }
    });
}

/// The names of the files in the installed project that start and end with these strings.
fn test_files(packages: &Packages, prefix: &str, suffix: &str) -> Vec<String> {
    let names = std::fs::read_dir(packages.app())
        .unwrap()
        .map(|file| file.unwrap().file_name().into_string().unwrap());
    let names: Vec<String> = names
        .filter(|name| name.starts_with(prefix) && name.ends_with(suffix))
        .collect();
    assert!(!names.is_empty());
    names
}

#[tokio::test(flavor = "multi_thread")]
async fn the_package_for_node_passes_its_tests() {
    let packages = Packages::install();
    let files = test_files(&packages, "", ".test.mjs");
    run_all(files.iter().map(|file| packages.run(file)).collect()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_package_for_python_passes_its_tests() {
    let packages = Packages::install();
    let unittest = |name: &str| packages.python(&["-m", "unittest", name]);
    let mut commands = Vec::new();
    for file in test_files(&packages, "test_", ".py") {
        if file != "test_package.py" {
            commands.push(unittest(&file));
            continue;
        }
        // These tests mostly wait, so each class gets its own process.
        let tests = std::fs::read_to_string(packages.app().join(file)).unwrap();
        let classes = tests
            .lines()
            .filter_map(|line| line.strip_prefix("class ")?.split('(').next());
        commands.extend(classes.map(|class| unittest(&format!("test_package.{class}"))));
    }
    run_all(commands).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_package_for_go_passes_its_tests_under_the_race_detector() {
    let mut go = tools::go();
    go.args(["test", "-race", "-count=1", "./..."]);
    go.current_dir(source("go"));
    run_all(vec![go]).await;
}
