//! `cargo xtask soak`: checks that take hours or need an idle machine.

use crate::artifacts::BuildArtifacts;
use crate::shell::run as run_command;
use crate::simulate::{self, Scenario};
use crate::steps::{Outcome, Steps};
use crate::suite::{self, RunOptions};
use crate::tools::{Task, Tools};
use crate::workspace::Workspace;
use crate::{Error, Exit, Result, api, bench, chaos, dist, integration, kubernetes, lint, previous, providers, test};

const ALL_TESTS: [&str; 2] = ["--", "--include-ignored"];
const NODE_TARGETS: [&str; 5] = ["--workspace", "--bin=authmesh", "--test=soak", "--test=suite", "--bins"];

/// Runs everything; a failed step does not stop the others.
pub(crate) fn run(workspace: &Workspace) -> Result<Exit> {
    let tools = Tools::prepare(workspace, Task::Soak)?;
    if tools.lacks(Task::Soak) {
        return Ok(Exit::Unusable);
    }
    let mut steps = Steps::default();
    let cargo = |arguments: &[&str]| Outcome::from(run_command(tools.cargo(workspace).args(arguments)));
    steps.run("lint", "all lints, including those of the documentation", || {
        to_outcome(lint::run(workspace, &lint::LintOptions::default()))
    });
    // In a build of the whole workspace, crates get features that only other members enable. An installed server is
    // built alone and lacks them.
    steps.run(
        "alone",
        "the server builds without features that only tests enable",
        || cargo(&["check", "--package", "authmesh-server"]),
    );
    steps.run("packages", "each published crate builds from its package", || {
        build_packages(workspace, &tools).into()
    });
    steps.run("api", "the public API has everything of the last release", || {
        to_outcome(api::run(workspace))
    });
    let sdk = ["--package=authmesh-core", "--lib", "--test=sdk"];
    steps.run("features", "the SDK works without OpenTelemetry", || {
        cargo(&[&["test", "--no-default-features"][..], &sdk].concat())
    });
    steps.run("databases", "the server builds without databases", || {
        cargo(&["check", "--package=authmesh-server", "--no-default-features"])
    });
    steps.run("examples", "examples in the API documentation", || {
        cargo(&["test", "--doc", "--workspace", "--no-fail-fast"])
    });
    steps.run(
        "properties",
        "the quick tests, with fresh cases for property tests",
        || to_outcome(test::run(workspace, &test::TestOptions::with_fresh_seed())),
    );
    steps.run("searches", "every interleaving of small clusters", || {
        let arguments = ["test", "--release", "--package", "authmesh-proto", "--test", "searches"];
        let mut model_checker = tools.cargo(workspace);
        run_command(model_checker.args(arguments).env("AUTHMESH_EXPLORE", "full")).into()
    });
    // The simulation's control tests inject defects on purpose, to show that its checks notice them.
    steps.run(
        "optimized",
        "tests that only optimized builds run, such as the simulation's controls",
        || {
            let sim = ["--package=authmesh-sim", "--package=authmesh-gossip", "--test=seeds"];
            cargo(&[&["test", "--release", "--no-fail-fast"][..], &sdk, &sim, &ALL_TESTS].concat())
        },
    );
    steps.run("cluster", "a Redis Cluster under load and faults, in real time", || {
        // One at a time, because they measure time.
        let harness = ["--", "--ignored", "--test-threads=1"];
        cargo(&[&["test", "--package=authmesh-redis", "--test=redis"][..], &harness].concat())
    });
    steps.run("simulation", "10,000 clusters in virtual time", || {
        to_outcome(simulate::run_seeds(workspace, 10_000, Scenario::Minute))
    });
    steps.run("days", "a cluster in virtual time for a whole day", || {
        to_outcome(simulate::run_seeds(workspace, 2, Scenario::Day))
    });
    steps.run("months", "1,000 clusters in virtual time for a month", || {
        to_outcome(simulate::run_seeds(workspace, 1000, Scenario::Month))
    });
    steps.run("keys", "issuers' keys in virtual time for a month, 1,000 times", || {
        to_outcome(simulate::run_seeds(workspace, 1000, Scenario::MonthOfKeys))
    });
    steps.run(
        "records",
        "token records in virtual time for a month, 1,000 times",
        || to_outcome(simulate::run_seeds(workspace, 1000, Scenario::MonthOfRecords)),
    );
    steps.run("rechecks", "rechecks in virtual time, 1,000 times", || {
        to_outcome(simulate::run_seeds(workspace, 1000, Scenario::Rechecks))
    });
    // The test turns off each safety rule of the token table in turn, and expects the checks to fail.
    steps.run("rules", "each missing rule about token records is noticed", || {
        let tokens = ["--package=authmesh-tokens", "--test=tokens"];
        cargo(&[&["test", "--release"][..], &tokens, &["missing_rule"], &ALL_TESTS].concat())
    });
    steps.run(
        "release",
        "packages, image and chart, twice with the same bytes",
        || dist::check_reproducible(workspace, &tools).into(),
    );
    steps.run(
        "nodes",
        "several nodes under load, and what the release installs",
        || run_node_tests(workspace, &tools, &NODE_TARGETS, None),
    );
    steps.run("compatibility", "the packages with a node of the last release", || {
        run_node_tests(workspace, &tools, &integration::TARGETS, Some("previous_release"))
    });
    steps.run("providers", "real identity providers and clients", || {
        to_outcome(providers::run(workspace, &providers::ProvidersOptions::default()))
    });
    steps.run("benchmarks", "each one runs, quickly", || {
        to_outcome(bench::run(workspace, &bench::BenchOptions::quick()))
    });
    steps.run("kubernetes", "the chart on a real control plane", || {
        to_outcome(kubernetes::run(workspace, &kubernetes::KubernetesOptions::default()))
    });
    steps.run("chaos", "every scenario", || to_outcome(chaos::run_all(workspace)));
    println!("\n{}", steps.summary("soak"));
    Ok(if steps.any_failed() { Exit::Failed } else { Exit::Passed })
}

/// Packages each published crate and builds it from that package, as a user outside the workspace would.
fn build_packages(workspace: &Workspace, tools: &Tools) -> Result<()> {
    // Cargo caches unpacked packages by version and source directory. Each run needs a new directory, or else it would
    // build the sources that an earlier run has cached.
    let target = workspace.target().join(format!("packages-{}", std::process::id()));
    let result = run_command(
        tools
            .cargo(workspace)
            .env("CARGO_PROFILE_DEV_DEBUG", "false")
            .args(["package", "--workspace", "--allow-dirty"])
            .args(workspace.unpublished_packages().map(|name| format!("--exclude={name}")))
            .arg("--target-dir")
            .arg(&target),
    );
    // This only saves space, so a failure is ignored.
    let _ = std::fs::remove_dir_all(target);
    result
}

fn to_outcome(result: Result<Exit>) -> Outcome {
    match result {
        Ok(Exit::Passed) => Outcome::Passed,
        Ok(_) => Outcome::Failed("see above".into()),
        Err(error) => Outcome::Failed(error.to_string()),
    }
}

/// Runs the tests with several nodes. Runs one test program at a time, because each starts many processes.
fn run_node_tests(workspace: &Workspace, tools: &Tools, targets: &[&str], filter: Option<&str>) -> Outcome {
    let result = BuildArtifacts::build(workspace, tools, targets, |_| {}).and_then(|artifacts| {
        let earlier_servers = previous::EarlierServers::build(workspace, tools)?;
        let run_options = RunOptions {
            filter,
            parallel_programs: 1,
            threads: suite::cpu_count(),
            server: Some(artifacts.program("authmesh")?),
            previous: Some(&earlier_servers),
            hang_timeout: 12 * suite::HANG_TIMEOUT,
            seed: None,
        };
        suite::run(tools, artifacts.tests(), run_options)
    });
    let counts = match result {
        Ok(counts) => counts,
        Err(error) => return Outcome::Failed(error.to_string()),
    };
    let may_skip = false;
    match suite::conclude("nodes", &counts, may_skip) {
        Exit::Passed => Outcome::Passed,
        _ => {
            let (failed, skipped) = (counts.failed.len(), counts.skipped.len());
            Error(format!("{failed} failed, {skipped} skipped")).into()
        }
    }
}
