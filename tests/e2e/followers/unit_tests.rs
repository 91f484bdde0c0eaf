//! Runs the tests that are written in the languages of the packages, against `authmesh serve --dev`.

use std::collections::BTreeMap;
use std::io::{BufRead as _, BufReader};
use std::process::{Command, Stdio};

use authmesh_test_support::process::run;
use authmesh_test_support::repository::root;
use authmesh_test_support::tools;

use super::{Packages, source};

/// Starts the nodes, and runs the commands at the same time.
fn run_all(commands: Vec<Command>) {
    // The script stops the nodes when its input is closed.
    let mut cluster = Command::new("python3")
        .arg(root().join("tests/support/tools/dev_cluster.py"))
        .env("AUTHMESH_BIN", tools::authmesh_binary())
        .env_remove("NODES")
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let line = BufReader::new(cluster.stdout.take().unwrap()).lines().next();
    let variables: BTreeMap<String, String> = serde_json::from_str(&line.expect("the nodes start").unwrap()).unwrap();
    std::thread::scope(|scope| {
        for mut command in commands {
            command.envs(&variables).env("MANUAL", root().join("docs"));
            scope.spawn(move || run(&mut command));
        }
    });
    cluster.wait().unwrap();
}

/// Runs a command in a package's folder, as a contributor does. It must start the nodes itself.
fn run_in_clone(package: &str, command: &mut Command) -> String {
    command.current_dir(source(package)).env_remove("NODES");
    run(command.env("AUTHMESH_BIN", tools::authmesh_binary()))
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

#[test]
fn the_package_for_node_passes_its_tests() {
    let packages = Packages::install();
    let files = test_files(&packages, "", ".test.mjs");
    run_all(files.iter().map(|file| packages.run(file)).collect());
}

#[test]
fn the_package_for_python_passes_its_tests() {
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
    run_all(commands);
}

#[test]
fn the_package_for_go_passes_its_tests_under_the_race_detector() {
    let go_test =
        |arguments: &[&str]| run_in_clone("go", tools::go().args(["test", "-race", "-count=1"]).args(arguments));
    // With `-v`, hundreds of passed tests would hide the message of a failed one.
    go_test(&["./..."]);

    // The tests that need nodes are skipped if they do not find the script that starts them.
    let output = go_test(&["-v", "-run=TestClusterRejectsAWrongSecret", "."]);
    assert!(output.contains("--- PASS: TestCluster"), "{output}");
}

#[test]
fn npm_runs_a_test_file_in_a_clone() {
    tools::require("npm");
    run_in_clone(
        "node",
        Command::new("npm").args(["test", "--", "test/cluster.test.mjs"]),
    );
}

#[test]
fn unittest_runs_a_test_in_a_clone() {
    tools::require("python3");
    let mut unittest = Command::new("python3");
    unittest.args(["-m", "unittest", "tests/test_adapters.py", "-k", "vectors"]);
    run_in_clone("python", &mut unittest);
}
