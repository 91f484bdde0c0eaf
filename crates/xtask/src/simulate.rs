//! Runs simulated clusters in virtual time.

use std::hash::{BuildHasher as _, RandomState};

use clap::Args;

use crate::shell;
use crate::workspace::Workspace;
use crate::{Exit, Result, machine};

/// Arguments of `cargo xtask simulate`.
#[derive(Debug, Args)]
pub(crate) struct SimulateOptions {
    /// How many seeds to run.
    #[arg(long, value_name = "N", default_value_t = 200, value_parser = clap::value_parser!(u64).range(1..))]
    seeds: u64,
    /// The first seed.
    #[arg(long, value_name = "SEED", default_value_t = 0)]
    from: u64,
    /// Number of nodes in each cluster. Default: the seed decides.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..=1000))]
    nodes: Option<u64>,
    /// How many seeds to run in parallel.
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u64).range(1..=64))]
    threads: u64,
    /// Do not stop at the first violation.
    #[arg(long)]
    keep_going: bool,
    /// Let each cluster live for a month, most of which it sleeps.
    #[arg(long, conflicts_with = "nodes")]
    month: bool,
    /// Let each cluster live for a whole day.
    #[arg(long, conflicts_with_all = ["nodes", "month"])]
    day: bool,
    /// Play a month of issuers' keys: rotations, stolen keys, and outages.
    #[arg(long, conflicts_with_all = ["nodes", "month", "day"])]
    issuers: bool,
    /// Play a month of token records: wrong clocks, a database that fails, and backups. A month takes seconds, on all
    /// processors.
    #[arg(long, conflicts_with_all = ["nodes", "threads", "month", "day", "issuers"])]
    records: bool,
    /// Play rechecks of signed tokens: disabled users, provider outages, restarts, and nodes that lose Redis.
    #[arg(long, conflicts_with_all = ["nodes", "threads", "month", "day", "issuers", "records"])]
    rechecks: bool,
}

/// What is simulated. `Minute`, `Day` and `Month` simulate a cluster under faults for about that long in virtual time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Scenario {
    Minute,
    Day,
    Month,
    /// A simulated month of JWKS rotations and issuer outages.
    MonthOfKeys,
    /// A simulated month of API keys in a database.
    MonthOfRecords,
    /// Some minutes of rechecks while the provider fails.
    Rechecks,
}

/// Builds the simulation in release mode and runs it, passing its output through.
pub(crate) fn run(workspace: &Workspace, options: &SimulateOptions) -> Result<Exit> {
    let mut command = shell::cargo();
    command.current_dir(workspace.root());
    // These two scenarios need whole nodes, so they are tests in other crates instead of modes of `authmesh-sim`.
    let test = match options {
        SimulateOptions { records: true, .. } => Some(("authmesh-tokens", "tokens", "every_promise_about_records")),
        SimulateOptions { rechecks: true, .. } => Some(("authmesh-core", "sdk", "every_promise_about_rechecks")),
        _ => None,
    };
    match test {
        Some((package, program, name)) => {
            command.args(["test", "--release", "--package", package, "--test", program]);
            command.args(["--", "--nocapture", name]);
            command.env("AUTHMESH_SEEDS", options.seeds.to_string());
            command.env("AUTHMESH_FROM", options.from.to_string());
        }
        None => {
            command.args(["run", "--release", "--package", "authmesh-sim", "--"]);
            command.args(arguments(options));
        }
    }
    // The simulation itself prints which invariant was violated.
    match shell::run(&mut command) {
        Ok(()) => Ok(Exit::Passed),
        Err(error) => {
            eprintln!("cargo xtask simulate: {error}");
            Ok(Exit::Failed)
        }
    }
}

/// Starts at a random seed, so that each run tries new clusters.
pub(crate) fn run_seeds(workspace: &Workspace, seeds: u64, scenario: Scenario) -> Result<Exit> {
    // 32 bits leave room to count upwards.
    let from = RandomState::new().hash_one(()) >> 32;
    println!("    to repeat it: --seeds {seeds} --from {from}");
    let options = SimulateOptions {
        seeds,
        from,
        nodes: None,
        threads: machine::cpu_count() as u64,
        keep_going: true,
        month: scenario == Scenario::Month,
        day: scenario == Scenario::Day,
        issuers: scenario == Scenario::MonthOfKeys,
        records: scenario == Scenario::MonthOfRecords,
        rechecks: scenario == Scenario::Rechecks,
    };
    run(workspace, &options)
}

fn arguments(options: &SimulateOptions) -> Vec<String> {
    let mut arguments = Vec::new();
    let mut add = |name: &str, value: u64| arguments.extend([format!("--{name}"), value.to_string()]);
    add("seeds", options.seeds);
    add("from", options.from);
    add("threads", options.threads);
    if let Some(nodes) = options.nodes {
        add("nodes", nodes);
    }
    let flags = [
        (options.keep_going, "--keep-going"),
        (options.month, "--month"),
        (options.day, "--day"),
        (options.issuers, "--issuers"),
    ];
    arguments.extend(flags.iter().filter(|(on, _)| *on).map(|(_, flag)| (*flag).to_owned()));
    arguments
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_options_are_passed_on() {
        let options = SimulateOptions {
            seeds: 5,
            from: 7,
            nodes: Some(3),
            threads: 2,
            keep_going: true,
            month: true,
            day: false,
            issuers: true,
            records: false,
            rechecks: false,
        };
        let all = "--seeds 5 --from 7 --threads 2 --nodes 3 --keep-going --month --issuers";
        assert_eq!(arguments(&options).join(" "), all);
    }
}
