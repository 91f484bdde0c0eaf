//! `cargo xtask soak`: checks that take hours or need an idle machine.

use clap::Args;
use clap::builder::{PossibleValue, PossibleValuesParser};

use crate::machine::cpu_count;
use crate::previous::Profile;
use crate::shell::run as run_command;
use crate::steps::{Outcome, Steps};
use crate::tools::{Task, Tools};
use crate::workspace::Workspace;
use crate::{
    Exit, Result, bench, chaos, clients, containers, dist, frameworks, fuzz, integration, kubernetes, lint,
    oldest_rust, platforms, previous, providers, simulate, test,
};

const ALL_TESTS: [&str; 2] = ["--", "--include-ignored"];
const SDK: [&str; 3] = ["--package=authmesh-core", "--lib", "--test=sdk"];

/// Arguments of `cargo xtask soak`.
#[derive(Debug, Args)]
pub(crate) struct SoakOptions {
    /// Run only these steps, in the order of this list. Default: all.
    #[arg(value_name = "STEP", value_parser = step_names())]
    steps: Vec<String>,
    /// Run only this percentage of the seeds of each simulation, rounded up.
    #[arg(long, value_name = "PERCENT", default_value_t = 100, value_parser = clap::value_parser!(u64).range(1..=100))]
    seed_percent: u64,
}

impl SoakOptions {
    fn seeds(&self, full_count: u64) -> u64 {
        (full_count * self.seed_percent).div_ceil(100)
    }

    fn simulate(&self, workspace: &Workspace, full_count: u64, scenario: Option<&str>) -> Outcome {
        to_outcome(simulate::run_seeds(workspace, self.seeds(full_count), scenario))
    }

    fn selected(&self) -> impl Iterator<Item = &'static Step> {
        let is_selected = |step: &&Step| self.steps.is_empty() || self.steps.iter().any(|name| name == step.name);
        STEPS.iter().filter(is_selected)
    }
}

fn step_names() -> PossibleValuesParser {
    PossibleValuesParser::new(
        STEPS
            .iter()
            .map(|step| PossibleValue::new(step.name).help(step.description)),
    )
}

struct Step {
    name: &'static str,
    description: &'static str,
    run: fn(&Workspace, &Tools, &SoakOptions) -> Outcome,
}

const STEPS: &[Step] = &[
    Step {
        name: "lint",
        description: "all lints, including those of the documentation",
        run: |workspace, _, _| to_outcome(lint::run(workspace, &lint::LintOptions::default())),
    },
    // In a build of the whole workspace, crates get features that only other members enable. An installed server is
    // built alone and lacks them.
    Step {
        name: "alone",
        description: "the server builds without features that only tests enable",
        run: |workspace, tools, _| cargo(workspace, tools, &["check", "--package", "authmesh-server"]),
    },
    Step {
        name: "packages",
        description: "each published crate builds from its package",
        run: |workspace, tools, _| build_packages(workspace, tools).into(),
    },
    Step {
        name: "features",
        description: "the SDK works without OpenTelemetry",
        run: |workspace, tools, _| {
            cargo(
                workspace,
                tools,
                &[&["test", "--no-default-features"][..], &SDK].concat(),
            )
        },
    },
    Step {
        name: "databases",
        description: "the server builds without databases",
        run: |workspace, tools, _| {
            cargo(
                workspace,
                tools,
                &["check", "--package=authmesh-server", "--no-default-features"],
            )
        },
    },
    Step {
        name: "platforms",
        description: "the server and the SDK type-check for macOS, and the SDK for Windows",
        run: |workspace, tools, _| platforms::check(workspace, tools).into(),
    },
    Step {
        name: "oldest-rust",
        description: "the SDK and the server build with the oldest supported Rust",
        run: |workspace, tools, _| oldest_rust::build(workspace, tools).into(),
    },
    Step {
        name: "examples",
        description: "examples in the API documentation",
        run: |workspace, tools, _| cargo(workspace, tools, &["test", "--doc", "--workspace", "--no-fail-fast"]),
    },
    Step {
        name: "properties",
        description: "the quick tests, with fresh cases for property tests",
        run: |workspace, _, _| to_outcome(test::run(workspace, &test::TestOptions::with_fresh_seed())),
    },
    Step {
        name: "fuzz",
        description: "each fuzz target in Rust and Go, for a short time",
        run: |workspace, tools, _| {
            fuzz::run_rust(workspace, tools)
                .and(fuzz::run_go(workspace, tools))
                .into()
        },
    },
    Step {
        name: "searches",
        description: "every interleaving of small clusters",
        run: |workspace, tools, _| {
            let arguments = ["test", "--release", "--package", "authmesh-proto", "--test", "searches"];
            run_command(tools.cargo(workspace).args(arguments).env("AUTHMESH_EXPLORE", "full")).into()
        },
    },
    // The simulation's control tests inject defects on purpose, to show that its checks notice them.
    Step {
        name: "optimized",
        description: "tests that only optimized builds run, such as the simulation's controls",
        run: |workspace, tools, _| {
            let sim = ["--package=authmesh-sim", "--package=authmesh-gossip", "--test=seeds"];
            let arguments = [&["test", "--release", "--no-fail-fast"][..], &SDK, &sim, &ALL_TESTS];
            cargo(workspace, tools, &arguments.concat())
        },
    },
    Step {
        name: "outage",
        description: "a busy cluster without Redis for 55 minutes, in virtual time",
        run: |workspace, tools, _| {
            cargo(
                workspace,
                tools,
                &["test", "--release", "--package=authmesh-costs", "--test=long_outage"],
            )
        },
    },
    Step {
        name: "heap",
        description: "the heap levels off in three days of new tokens, keys and tags, in virtual time",
        run: |workspace, tools, _| {
            cargo(
                workspace,
                tools,
                &["test", "--release", "--package=authmesh-costs", "--test=steady_heap"],
            )
        },
    },
    Step {
        name: "cluster",
        description: "a Redis Cluster under load and faults, in real time",
        run: |workspace, tools, _| {
            let target = ["test", "--package=authmesh-redis", "--test=redis"];
            // One at a time, because they measure time.
            let harness = ["--", "--ignored", "--test-threads=1", test::SOAK_PREFIX];
            cargo(workspace, tools, &[&target[..], &harness].concat())
        },
    },
    Step {
        name: "simulation",
        description: "10,000 clusters in virtual time",
        run: |workspace, _, options| options.simulate(workspace, 10_000, None),
    },
    Step {
        name: "days",
        description: "a cluster in virtual time for a whole day",
        run: |workspace, _, options| options.simulate(workspace, 2, Some("--day")),
    },
    Step {
        name: "months",
        description: "1,000 clusters in virtual time for a month",
        run: |workspace, _, options| options.simulate(workspace, 1000, Some("--month")),
    },
    Step {
        name: "keys",
        description: "issuers' keys in virtual time for a month, 1,000 times",
        run: |workspace, _, options| options.simulate(workspace, 1000, Some("--issuers")),
    },
    Step {
        name: "records",
        description: "token records in virtual time for a month, 1,000 times",
        run: |workspace, _, options| options.simulate(workspace, 1000, Some("--records")),
    },
    Step {
        name: "rechecks",
        description: "rechecks in virtual time, 1,000 times",
        run: |workspace, _, options| options.simulate(workspace, 1000, Some("--rechecks")),
    },
    // The test turns off each safety rule of the token table in turn, and expects the checks to fail.
    Step {
        name: "rules",
        description: "each missing rule about token records is noticed",
        run: |workspace, tools, _| {
            let tokens = ["--package=authmesh-tokens", "--test=tokens"];
            let arguments = [&["test", "--release"][..], &tokens, &["missing_rule"], &ALL_TESTS];
            cargo(workspace, tools, &arguments.concat())
        },
    },
    Step {
        name: "containers",
        description: "the manual's container commands in Podman, with a debug build",
        run: |workspace, tools, _| containers::test(workspace, tools).into(),
    },
    Step {
        name: "release",
        description: "packages, image and chart, twice with the same bytes",
        run: |workspace, tools, _| dist::check_reproducible(workspace, tools).into(),
    },
    Step {
        name: "nodes",
        description: "several nodes under load, and what the step `release` has built",
        run: |workspace, tools, _| test_nodes(workspace, tools).into(),
    },
    Step {
        name: "compatibility",
        description: "the packages with a node of the last release",
        run: |workspace, tools, _| test_compatibility(workspace, tools).into(),
    },
    Step {
        name: "frameworks",
        description: "the packages in Django, Flask, Channels, NestJS and MCP servers",
        run: |workspace, _, _| to_outcome(frameworks::run(workspace)),
    },
    Step {
        name: "runtimes",
        description: "the packages with the oldest and the newest Python and Node.js",
        run: |workspace, tools, _| clients::test_runtimes(workspace, tools).into(),
    },
    Step {
        name: "providers",
        description: "real identity providers and clients",
        run: |workspace, _, _| to_outcome(providers::run(workspace, &providers::ProvidersOptions::default())),
    },
    Step {
        name: "benchmarks",
        description: "each one runs, quickly",
        run: |workspace, _, _| to_outcome(bench::run(workspace, &bench::BenchOptions::quick(workspace))),
    },
    Step {
        name: "kubernetes",
        description: "the chart on a real control plane",
        run: |workspace, _, _| to_outcome(kubernetes::run(workspace, &[])),
    },
    Step {
        name: "chaos",
        description: "every scenario with a light load",
        run: |workspace, _, _| to_outcome(chaos::run(workspace, &[])),
    },
    Step {
        name: "busy",
        description: "faults on a busy site, in a fresh random order",
        run: |workspace, _, _| to_outcome(chaos::run_busy(workspace)),
    },
];

/// Runs the selected steps; a failed step does not stop the others.
pub(crate) fn run(workspace: &Workspace, options: &SoakOptions) -> Result<Exit> {
    let tools = Tools::prepare(workspace, Task::Soak)?;
    if tools.lacks(Task::Soak) {
        return Ok(Exit::Unusable);
    }
    let mut steps = Steps::default();
    for step in options.selected() {
        steps.run(step.name, step.description, || (step.run)(workspace, &tools, options));
    }
    Ok(steps.conclude("soak"))
}

fn cargo(workspace: &Workspace, tools: &Tools, arguments: &[&str]) -> Outcome {
    run_command(tools.cargo(workspace).args(arguments)).into()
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
        Err(error) => error.into(),
    }
}

fn test_nodes(workspace: &Workspace, tools: &Tools) -> Result<()> {
    let targets = ["--workspace", "--test=soak", "--test=suite"];
    run_command(tools.cargo_build(workspace).args(targets).arg("--bins"))?;
    let previous = previous::build_last_release(workspace, tools, Profile::Debug)?;
    run_command(
        tools
            .cargo_test(workspace, &targets, cpu_count())
            .env("AUTHMESH_BIN", workspace.debug_program("authmesh"))
            .env("AUTHMESH_PREVIOUS_BIN", previous),
    )
}

fn test_compatibility(workspace: &Workspace, tools: &Tools) -> Result<()> {
    integration::build(workspace, tools)?;
    let previous = previous::build_last_release(workspace, tools, Profile::Debug)?;
    run_command(
        integration::cargo_test(workspace, tools, "integration*", cpu_count())
            .args(["--include-ignored", "previous_release"])
            .env("AUTHMESH_PREVIOUS_BIN", previous),
    )
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use super::{STEPS, SoakOptions};
    use crate::{Cli, Command};

    fn selected(names: &[&str]) -> Option<Vec<&'static str>> {
        match Cli::try_parse_from([&["xtask", "soak"], names].concat()).ok()?.command {
            Command::Soak(options) => Some(options.selected().map(|step| step.name).collect()),
            _ => None,
        }
    }

    #[test]
    fn a_percentage_leaves_each_simulation_at_least_one_seed() {
        let options = SoakOptions {
            steps: Vec::new(),
            seed_percent: 5,
        };
        assert_eq!([10_000, 2].map(|count| options.seeds(count)), [500, 1]);
    }

    #[test]
    fn named_steps_run_once_in_their_usual_order() {
        assert_eq!(selected(&["nodes", "release", "nodes"]).unwrap(), ["release", "nodes"]);
        assert_eq!(selected(&[]).unwrap().len(), STEPS.len());
        assert_eq!(selected(&["lint", "unknown"]), None);
    }
}
