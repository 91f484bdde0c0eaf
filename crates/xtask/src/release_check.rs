//! `cargo xtask release-check`: what must pass before a release, besides `.ci/run`. It needs an idle machine.
//!
//! Most steps use the [optimized build](optimized). The others compile with clippy, to reuse the build of `.ci/run`.

use std::hash::{BuildHasher as _, RandomState};
use std::path::PathBuf;
use std::process::Command;

use clap::Args;
use clap::builder::{PossibleValue, PossibleValuesParser};

use crate::machine::cpu_count;
use crate::steps::Steps;
use crate::test::LENGTHY_PREFIX;
use crate::tools::{Task, Tools};
use crate::workspace::Workspace;
use crate::{Exit, Result, chaos, clients, clippy, deny, fuzz, integration, optimized, previous, shell, type_checks};

/// Arguments of `cargo xtask release-check`.
#[derive(Debug, Args)]
pub(crate) struct ReleaseCheckOptions {
    /// Run only these steps, in the order of this list. Default: all.
    #[arg(value_name = "STEP", value_parser = step_names())]
    steps: Vec<String>,
}

impl ReleaseCheckOptions {
    fn selected(&self) -> impl Iterator<Item = &'static Step> {
        let is_selected = |step: &&Step| self.steps.is_empty() || self.steps.iter().any(|name| name == step.name);
        STEPS.iter().filter(is_selected)
    }
}

fn step_names() -> PossibleValuesParser {
    let values = STEPS
        .iter()
        .map(|step| PossibleValue::new(step.name).help(step.description));
    PossibleValuesParser::new(values)
}

struct Step {
    name: &'static str,
    description: &'static str,
    run: fn(&Context<'_>) -> Result<()>,
}

const fn step(name: &'static str, description: &'static str, run: fn(&Context<'_>) -> Result<()>) -> Step {
    Step { name, description, run }
}

const STEPS: &[Step] = &[
    step("advisories", "nothing vulnerable, unsound or abandoned", |c| {
        deny::check_advisories(c.workspace, &c.tools)
    }),
    step("build", "the optimized build and the last release", |c| c.build()),
    step("documentation", "the API documentation and its examples", |c| {
        let examples = ["test", "--doc", "--workspace", "--no-fail-fast"];
        clippy::build_docs(c.workspace, &c.tools).and(shell::run(c.tools.cargo(c.workspace).args(examples)))
    }),
    step("check", "the oldest Rust, fewer features, macOS and Windows", |c| {
        type_checks::check_selections(c.workspace, &c.tools)
    }),
    step("crates", "each published crate compiles from its package", |c| {
        type_checks::check_packages(c.workspace, &c.tools)
    }),
    step("properties", "the property tests, with fresh cases", |c| {
        shell::run(&mut c.xtask(&format!("test --clippy --no-skip --seed={}", fresh_seed())))
    }),
    step("fuzz", "each fuzz target in Rust and Go, briefly", |c| {
        fuzz::run_rust(c.workspace, &c.tools).and(fuzz::run_go(c.workspace, &c.tools))
    }),
    step("searches", "both model checkers", |c| {
        shell::run(c.test_optimized(&["searches"]).env("AUTHMESH_EXPLORE", "full"))
    }),
    step(
        "controls",
        "lengthy tests, such as that each missing rule is noticed",
        |c| c.run_lengthy_tests(),
    ),
    step("costs", "a long outage and a steady heap, in virtual time", |c| {
        shell::run(&mut c.test_optimized(&["long_outage", "steady_heap"]))
    }),
    step("simulation", "5,000 clusters in virtual time", |c| {
        c.simulate(5000, "--keep-going")
    }),
    step("partitions", "500 partitions", |c| c.simulate(500, "--partitions")),
    step("months", "20 months of a cluster", |c| c.simulate(20, "--month")),
    step("keys", "50 months of issuers' keys", |c| c.simulate(50, "--issuers")),
    step("records", "10 months of token records", |c| c.simulate(10, "--records")),
    step("rechecks", "200 runs with rechecks", |c| c.simulate(200, "--rechecks")),
    step(
        "packages",
        "the Debian package, the image, the chart and users' projects",
        |c| c.test_packages(),
    ),
    step("nodes", "several nodes under load, and the controls of chaos", |c| {
        c.test_nodes(&["--test=slow", "--test=suite"])
    }),
    step("compatibility", "client libraries and nodes of the last release", |c| {
        integration::build(c.workspace, &c.tools)?;
        let mut tests = integration::cargo_test(c.workspace, &c.tools, "integration", cpu_count());
        tests.env(previous::VARIABLE, c.previous_server()?);
        shell::run(tests.args(["--include-ignored", "previous_release"]))
    }),
    step("frameworks", "Django, Flask, Channels, NestJS and MCP servers", |c| {
        shell::run(&mut c.xtask("frameworks"))
    }),
    step("runtimes", "the oldest and the newest Python and Node.js", |c| {
        clients::test_runtimes(c.workspace, &c.tools, &c.server()?)
    }),
    step("providers", "real identity providers and clients", |c| {
        c.run_with_servers(c.xtask("providers"))
    }),
    step(
        "kubernetes",
        "the chart on a real control plane, with an upgrade",
        |c| c.run_with_servers(c.xtask("kubernetes")),
    ),
    step("chaos", "every scenario and a busy site, with a report", |c| {
        let mut chaos = c.xtask(&format!("chaos --all --jobs=3 --seed={} --report", fresh_seed()));
        shell::run(chaos.arg(c.workspace.target().join("chaos")))
    }),
];

/// Runs the selected steps. A failed step does not stop the others, and no step can be skipped.
pub(crate) fn run(workspace: &Workspace, options: &ReleaseCheckOptions) -> Result<Exit> {
    let mut tools = Tools::prepare(workspace, Task::Release)?;
    if tools.lacks(Task::Release) {
        return Ok(Exit::Unusable);
    }
    tools.compile_with_clippy(workspace)?;
    let context = Context { workspace, tools };
    let mut steps = Steps::default();
    for step in options.selected() {
        steps.run(step.name, step.description, || (step.run)(&context).into());
    }
    Ok(steps.conclude("release-check"))
}

/// 32 bits leave room to count upwards.
fn fresh_seed() -> u64 {
    RandomState::new().hash_one(()) >> 32
}

/// The test programs that are too slow without optimization.
const OPTIMIZED_TESTS: [&str; 6] = ["searches", "seeds", "sdk", "tokens", "long_outage", "steady_heap"];

/// Each method builds what it needs, so that each step can run alone.
struct Context<'a> {
    workspace: &'a Workspace,
    tools: Tools,
}

impl Context<'_> {
    fn build(&self) -> Result<()> {
        let mut cargo = optimized::cargo(self.workspace, &self.tools, "build");
        cargo.args(chaos::PROGRAMS.map(|name| format!("--bin={name}")));
        shell::run(cargo.args(OPTIMIZED_TESTS.map(|name| format!("--test={name}"))))?;
        self.previous_server().map(drop)
    }

    fn server(&self) -> Result<PathBuf> {
        optimized::build(self.workspace, &self.tools, ["authmesh"]).map(|[server]| server)
    }

    fn previous_server(&self) -> Result<PathBuf> {
        previous::build_last_release(self.workspace, &self.tools)
    }

    /// Another command of this program. The printed command line repeats the run, with its seed.
    fn xtask(&self, arguments: &str) -> Command {
        let mut xtask = self
            .tools
            .program(self.workspace, self.workspace.debug_program("xtask"));
        xtask.args(arguments.split_whitespace());
        xtask
    }

    fn run_with_servers(&self, mut command: Command) -> Result<()> {
        command.env("AUTHMESH_BIN", self.server()?);
        shell::run(command.env(previous::VARIABLE, self.previous_server()?))
    }

    fn simulate(&self, seeds: u64, scenario: &str) -> Result<()> {
        let arguments = format!("simulate --seeds={seeds} --from={} {scenario}", fresh_seed());
        shell::run(&mut self.xtask(&arguments))
    }

    fn test_optimized(&self, programs: &[&str]) -> Command {
        let mut cargo = optimized::cargo(self.workspace, &self.tools, "test");
        cargo.arg("--no-fail-fast");
        cargo.args(programs.iter().map(|name| format!("--test={name}")));
        cargo
    }

    /// Optimizing the other test programs would take longer than it saves.
    fn run_lengthy_tests(&self) -> Result<()> {
        let selection = ["--include-ignored", LENGTHY_PREFIX];
        let mut optimized = self.test_optimized(&["seeds", "sdk", "tokens"]);
        let others = ["--workspace", "--lib", "--test=redis"];
        let mut unoptimized = self.tools.cargo_test(self.workspace, &others, cpu_count());
        shell::run(optimized.arg("--").args(selection)).and(shell::run(unoptimized.args(selection)))
    }

    fn test_packages(&self) -> Result<()> {
        let [server, dist] = optimized::build(self.workspace, &self.tools, ["authmesh", "authmesh-dist"])?;
        shell::run(self.tools.program(self.workspace, dist).arg("--program").arg(server))?;
        self.test_nodes(&["--test=packages"])
    }

    fn test_nodes(&self, programs: &[&str]) -> Result<()> {
        integration::build(self.workspace, &self.tools)?;
        let targets = [&["--workspace"], programs].concat();
        self.run_with_servers(self.tools.cargo_test(self.workspace, &targets, cpu_count()))
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use super::STEPS;
    use crate::{Cli, Command};

    fn selected(names: &[&str]) -> Option<Vec<&'static str>> {
        match Cli::try_parse_from([&["xtask", "release-check"], names].concat())
            .ok()?
            .command
        {
            Command::ReleaseCheck(options) => Some(options.selected().map(|step| step.name).collect()),
            _ => None,
        }
    }

    #[test]
    fn named_steps_run_once_in_their_usual_order() {
        assert_eq!(selected(&["nodes", "build", "nodes"]).unwrap(), ["build", "nodes"]);
        assert_eq!(selected(&[]).unwrap().len(), STEPS.len());
        assert_eq!(selected(&["build", "unknown"]), None);
    }
}
