//! Runs simulated clusters in virtual time.

use clap::Args;

use crate::tools::Tools;
use crate::workspace::Workspace;
use crate::{Exit, Result, machine, optimized, shell};

/// The most that `authmesh-sim` accepts.
const MAX_THREADS: usize = 64;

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
    /// Passed on to authmesh-sim, such as `--month` or `--keep-going`. `cargo xtask simulate -- --help` lists them.
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    arguments: Vec<String>,
}

/// Builds the simulation with optimization and runs it, passing its output through.
pub(crate) fn run(workspace: &Workspace, options: &SimulateOptions) -> Result<Exit> {
    let tools = Tools::installed()?;
    // These two scenarios need whole nodes, so they are tests in other crates instead of modes of `authmesh-sim`.
    let (program, test) = match options {
        SimulateOptions { records: true, .. } => ("tokens", "every_promise_about_records"),
        SimulateOptions { rechecks: true, .. } => ("sdk", "every_promise_about_rechecks"),
        _ => {
            let [simulator] = optimized::build(workspace, &tools, ["authmesh-sim"])?;
            let mut command = tools.program(workspace, simulator);
            command.args([format!("--seeds={}", options.seeds), format!("--from={}", options.from)]);
            command.arg(format!("--threads={}", machine::cpu_count().min(MAX_THREADS)));
            return shell::run_suite(command.args(&options.arguments));
        }
    };
    let mut command = optimized::cargo(workspace, &tools, "test");
    command.args(["--test", program, "--", "--nocapture", test]);
    command.env("AUTHMESH_SEEDS", options.seeds.to_string());
    shell::run_suite(command.env("AUTHMESH_FROM", options.from.to_string()))
}
