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
    /// Play a month of token records: wrong clocks, a database that fails, and backups. A month takes seconds, on all
    /// processors.
    #[arg(long, conflicts_with = "arguments")]
    records: bool,
    /// Play rechecks of signed tokens: disabled users, provider outages, restarts, and nodes that lose Redis.
    #[arg(long, conflicts_with_all = ["arguments", "records"])]
    rechecks: bool,
    /// Passed on to authmesh-sim, such as `--month` or `--threads 4`. `cargo xtask simulate -- --help` lists them.
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    arguments: Vec<String>,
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
            command.args([format!("--seeds={}", options.seeds), format!("--from={}", options.from)]);
            command.args(&options.arguments);
        }
    }
    shell::run_suite(&mut command)
}

/// Starts at a random seed, so that each run tries new clusters. `scenario` is an option such as `--month`.
pub(crate) fn run_seeds(workspace: &Workspace, seeds: u64, scenario: Option<&str>) -> Result<Exit> {
    // 32 bits leave room to count upwards.
    let from = RandomState::new().hash_one(()) >> 32;
    println!("    to repeat it: --seeds {seeds} --from {from}");
    let threads = format!("--threads={}", machine::cpu_count());
    let arguments = ["--keep-going", &threads].into_iter().chain(scenario);
    let options = SimulateOptions {
        seeds,
        from,
        records: scenario == Some("--records"),
        rechecks: scenario == Some("--rechecks"),
        arguments: arguments.map(str::to_owned).collect(),
    };
    run(workspace, &options)
}
