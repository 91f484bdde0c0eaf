//! `cargo xtask`: the commands for contributors, which [`Command`] lists.
//!
//! | module | what it does |
//! | --- | --- |
//! | [`mod@test`], [`integration`] | run the quick tests; run the tests that need external programs such as nginx |
//! | [`clients`] | runs the tests of the packages for Python, Node.js and Go |
//! | [`instructions`] | counts the instructions of a cache hit |
//! | [`lint`] | checks that need no test run |
//! | [`mod@clippy`] | lints the Rust code and its documentation |
//! | [`deny`], [`rules`] | check the dependencies; check the repository's files |
//! | [`log_fields`] | checks that no log line has `Debug` output |
//! | [`probe`] | checks that `authmesh-proto` needs no std |
//! | [`features`] | checks that the tests reuse the build of `cargo run` |
//! | [`layers`] | checks that modules import only from lower layers |
//! | [`addresses`] | checks that no file has a URL, image or crate under our name that a stranger could own |
//! | [`release_check`] | what must pass before a release, besides CI |
//! | [`optimized`] | the optimized build that slow checks share |
//! | [`properties`] | finds the property tests |
//! | [`fuzz`] | runs each fuzz target for a short time |
//! | [`type_checks`] | checks the oldest Rust, other systems, fewer features and the packaged crates |
//! | [`previous`] | builds the server of the last release |
//! | [`mod@chaos`], [`mod@simulate`] | inject faults into real processes; simulate clusters in virtual time |
//! | [`providers`], [`python`] | scenarios with real identity providers; running and linting suites in Python |
//! | [`frameworks`] | runs the packages in Django, Flask, Channels, NestJS and MCP servers |
//! | [`dist`] | makes the packages of a release |
//! | [`kubernetes`] | installs, upgrades and rolls back the Helm chart on a real control plane |
//! | [`manual`], [`pages`] | build the manual as a site; check the links between pages |
//! | [`mod@bench`], [`report`], [`machine`] | run the benchmarks, merge, print and draw their figures |
//! | [`tools`] | finds and installs the programs that tests call |
//! | [`steps`], [`table`], [`shell`], [`workspace`] | shared helpers |
#![forbid(unsafe_code)]

mod addresses;
mod bench;
mod chaos;
mod clients;
mod clippy;
mod deny;
mod dist;
mod features;
mod frameworks;
mod fuzz;
mod instructions;
mod integration;
mod kubernetes;
mod layers;
mod lint;
mod log_fields;
mod machine;
mod manual;
mod optimized;
mod pages;
mod previous;
mod probe;
mod properties;
mod providers;
mod python;
mod release_check;
mod report;
mod rules;
mod shell;
mod simulate;
mod steps;
mod table;
mod test;
mod tools;
mod type_checks;
mod workspace;

use std::process::ExitCode;

use anyhow::Result;
use clap::{Args, Parser, Subcommand};

use crate::workspace::Workspace;

/// Commands for contributors to authmesh.
#[derive(Debug, Parser)]
#[command(name = "cargo xtask", bin_name = "cargo xtask", version)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Build and run the tests that need no external program except Redis, PostgreSQL and PgBouncer.
    ///
    /// Also runs the quick tests of the packages for Python, Node.js and Go, where their language is installed.
    ///
    /// Exit codes: 0 all passed, 1 a test failed.
    Test(test::TestOptions),
    /// Run the tests with nginx, Caddy, HAProxy, Envoy, Helm and an identity provider. Count the instructions of a
    /// cache hit.
    ///
    /// A test whose program is missing fails, and names that program.
    ///
    /// Exit codes: 0 all passed, 1 a test failed.
    Integration(integration::IntegrationOptions),
    /// Check formatting, lints, import rules, licences, documentation, and that authmesh-proto needs no std.
    ///
    /// Exit codes: 0 all passed, 1 a check failed.
    Lint(lint::LintOptions),
    /// Run what must pass before a release, besides .ci/run. It needs Linux, root and an idle machine.
    ///
    /// Exit codes: 0 all passed, 1 something failed, 2 a step is unknown or a program is missing.
    ReleaseCheck(release_check::ReleaseCheckOptions),
    /// Run the behavior tests of the packages in Django, Flask, Channels, NestJS and MCP servers.
    ///
    /// Exit codes: 0 all passed, 1 a test failed or a program is missing.
    Frameworks,
    /// Run scenarios with real Keycloak, Ory Hydra, Kubernetes, Spring Security and oauth2-proxy.
    ///
    /// The first run installs them into the user's cache directory, or into AUTHMESH_CACHE. If AUTHMESH_BIN is set,
    /// that binary is tested and nothing is compiled.
    ///
    /// Exit codes: 0 all passed, 1 a scenario failed, 2 a program is missing or the filter matches nothing.
    Providers(providers::ProvidersOptions),
    /// Build and run the benchmarks, and compare each figure with its goal.
    ///
    /// The merged figures are written to bench/report.json in the target directory.
    ///
    /// Exit codes: 0 all benchmarks ran (the table shows missed goals), 1 a benchmark failed to run, 2 the filter
    /// matches none or a program is missing.
    Bench(bench::BenchOptions),
    /// Simulate clusters in virtual time, with faults chosen by a seed, and check them against the true history.
    ///
    /// The same seed gives the same trace. A seed that violates an invariant prints its trace.
    ///
    /// Exit codes: 0 no violation, 1 an invariant was violated, 2 invalid arguments.
    Simulate(simulate::SimulateOptions),
    /// Inject faults into a cluster of real processes and check its history. `--list` names the scenarios, `--help` the
    /// options.
    ///
    /// Exit codes: 0 no violation, 1 an invariant was violated, 2 invalid arguments or a missing tool.
    Chaos(ProgramArguments),
    /// Install, upgrade and roll back the chart on a real Kubernetes control plane. `--list` names the scenarios,
    /// `--help` the options.
    ///
    /// Needs Linux and root. If AUTHMESH_BIN is set, that binary is tested and nothing is compiled.
    ///
    /// Exit codes: 0 all passed, 1 a scenario failed, 2 invalid arguments or a missing program.
    Kubernetes(ProgramArguments),
    /// Build the manual as a site with search: manual/site/index.html in the target directory.
    ///
    /// Exit codes: 0 built, 1 failed.
    Docs,
    /// Make the program, a Debian package, a container image, the Helm chart, an SBOM and checksums. `--help` lists the
    /// options.
    ///
    /// Exit codes: 0 made, 1 failed.
    Dist(ProgramArguments),
}

// The arguments of a command that only starts another program.
#[derive(Debug, Args)]
#[command(disable_help_flag = true)]
struct ProgramArguments {
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    arguments: Vec<String>,
}

/// How a command ended, for the exit code.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Exit {
    Passed = 0,
    Failed = 1,
    /// The caller must first install a tool or correct an argument.
    Unusable = 2,
}

fn main() -> ExitCode {
    let cli = Cli::parse();
    let result = Workspace::find().and_then(|workspace| match cli.command {
        Command::Test(options) => test::run(&workspace, &options),
        Command::Integration(options) => integration::run(&workspace, &options),
        Command::Providers(options) => providers::run(&workspace, &options),
        Command::Lint(options) => lint::run(&workspace, &options),
        Command::ReleaseCheck(options) => release_check::run(&workspace, &options),
        Command::Frameworks => frameworks::run(&workspace),
        Command::Bench(options) => bench::run(&workspace, &options),
        Command::Chaos(options) => chaos::run(&workspace, &options.arguments),
        Command::Kubernetes(options) => kubernetes::run(&workspace, &options.arguments),
        Command::Docs => manual::run(&workspace),
        Command::Dist(options) => dist::run(&workspace, &options.arguments),
        Command::Simulate(options) => simulate::run(&workspace, &options),
    });
    let exit = result.inspect_err(|error| eprintln!("cargo xtask: {error:#}"));
    ExitCode::from(exit.unwrap_or(Exit::Failed) as u8)
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    #[test]
    fn the_command_line_is_consistent() {
        super::Cli::command().debug_assert();
    }
}
