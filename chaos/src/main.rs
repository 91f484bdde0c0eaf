//! The command line of `cargo xtask chaos`: runs the selected scenarios, prints their results and writes the report.

#![forbid(unsafe_code)]
#![allow(clippy::expect_used)]

use std::io::{IsTerminal as _, Write as _};
use std::num::NonZeroUsize;
use std::panic::AssertUnwindSafe;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use authmesh_chaos::checker::Violation;
use authmesh_chaos::history::Recorder;
use authmesh_chaos::report::{Report, Row, Setup, phase_tables};
use authmesh_chaos::runner::{Outcome, RunningScenario, Scenario, Status, panic_message, run_until_staged};
use authmesh_chaos::{busy, jobs, scenarios};
use authmesh_test_support::fleet::lock_test_cluster;
use authmesh_test_support::servers::Servers;
use clap::Parser;
use parking_lot::Mutex;
use tokio::runtime::Runtime;

/// Leaves more CPU time to the nodes than the system allocator.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const AFTER_HELP: &str = "\
Environment:
  AUTHMESH_PREVIOUS_BIN  Path of `authmesh` in the previous version. Scenario 29 starts with it, upgrades node by
                         node, and rolls all nodes back. Without it or `--all`, all nodes run the same version.
  AUTHMESH_BUSY_PHASES   The phases of the scenario `busy`, such as `deploy,no-redis=30`. A number is the length of an
                         outage or of `many-writes` in seconds. Default: all phases, in random order.
  AUTHMESH_BUSY_READS    Its cache reads per second. Default: 1000.
  AUTHMESH_BUSY_WRITES   Its cache writes per second. Default: 200.
  AUTHMESH_BUSY_TOKENS   Its requests with tokens per second. Default: 400.";

/// Inject faults into a cluster of real processes and check its history.
///
/// Exit codes: 0 no violation, 1 an invariant was violated, 2 invalid arguments, 3 no violation, but a scenario was
/// skipped or its fault could not be staged.
#[derive(Debug, Parser)]
#[command(name = "cargo xtask chaos", bin_name = "cargo xtask chaos", after_help = AFTER_HELP)]
struct Options {
    /// List the scenarios without running them.
    #[arg(long)]
    list: bool,
    /// Run only this scenario, by name or number. Can be repeated. Default: all but `busy`.
    #[arg(long, value_name = "NAME")]
    only: Vec<String>,
    /// Run all scenarios and `busy`, and upgrade from the last release in scenario 29.
    #[arg(long, conflicts_with_all = ["only", "from"])]
    all: bool,
    /// Run up to N scenarios side by side. Those that load the CPU or measure short times still run alone.
    #[arg(long, value_name = "N", default_value = "1")]
    jobs: NonZeroUsize,
    /// Seed for random choices: load, victims, order of random faults.
    #[arg(long, value_name = "N", default_value_t = 1)]
    seed: u64,
    /// Duration of the random scenario in minutes.
    #[arg(long, value_name = "M", default_value_t = 2.0)]
    minutes: f64,
    /// Write report.json and report.md to DIR.
    #[arg(long, value_name = "DIR")]
    report: Option<PathBuf>,
    /// Run nothing, but convert an existing report.json to the page in the folder of `--report`.
    #[arg(long, value_name = "FILE", requires = "report", conflicts_with = "only")]
    from: Option<PathBuf>,
}

fn main() -> ExitCode {
    let options = Options::parse();
    let all_scenarios = scenarios::all();
    if options.list {
        for scenario in &all_scenarios {
            println!(
                "{:>3}  {:<24} {:<52} {}",
                scenario.number, scenario.name, scenario.fault, scenario.expected
            );
        }
        return ExitCode::SUCCESS;
    }
    if let (Some(from), Some(folder)) = (&options.from, &options.report) {
        return match Report::read(from).and_then(|report| report.write(folder)) {
            Ok(()) => ExitCode::SUCCESS,
            Err(error) => {
                eprintln!(
                    "cargo xtask chaos: could not convert {} to {}: {error}",
                    from.display(),
                    folder.display()
                );
                ExitCode::from(2)
            }
        };
    }
    let is_known = |name: &String| all_scenarios.iter().any(|scenario| has_name(scenario, name));
    if let Some(unknown) = options.only.iter().find(|name| !is_known(name)) {
        eprintln!("cargo xtask chaos: unknown scenario {unknown:?}; `--list` shows all");
        return ExitCode::from(2);
    }
    if let Err(error) = busy::Plan::from_env() {
        eprintln!("cargo xtask chaos: {error}");
        return ExitCode::from(2);
    }
    let is_selected = |scenario: &&Scenario| match options.only.as_slice() {
        [] => options.all || scenario.name != busy::SCENARIO.name,
        names => names.iter().any(|name| has_name(scenario, name)),
    };
    let selected: Vec<&Scenario> = all_scenarios.iter().filter(is_selected).collect();
    let _lock = Runtime::new().expect("a runtime").block_on(lock_test_cluster());
    let report = Mutex::new(Report::new(options.seed, Setup::detect()));
    // All scenarios share this installation.
    let _packages = Servers::install_all();
    let (suite_began, started) = (Instant::now(), AtomicUsize::new(0));
    let result = jobs::run_all(&selected, options.jobs, |scenario| {
        let count = started.fetch_add(1, Ordering::Relaxed) + 1;
        let label = format!(
            "[{count:>2}/{}] {:>3} {}",
            selected.len(),
            scenario.number,
            scenario.name
        );
        let began = Instant::now();
        let outcome = run_until_staged(|| run(scenario, &options, &label));
        print!("{}", summary(&label, &outcome, began.elapsed()));
        let millis = u64::try_from(began.elapsed().as_millis()).unwrap_or(u64::MAX);

        let mut report = report.lock();
        report.add(Row::new(scenario, millis, outcome));
        report.duration = suite_began.elapsed();
        // Write it after each scenario, so that an interrupted run leaves a report.
        options.report.iter().try_for_each(|folder| {
            let written = report.write(folder);
            written.map_err(|error| format!("could not write the report to {}: {error}", folder.display()))
        })
    });
    if let Err(error) = result {
        eprintln!("cargo xtask chaos: {error}");
        return ExitCode::from(2);
    }
    let report = report.into_inner();
    if let Some(folder) = &options.report {
        println!("\nreport: {}", folder.join("report.md").display());
    }
    println!("\n{}", report.totals());
    ExitCode::from(report.exit_code())
}

fn has_name(scenario: &Scenario, name: &str) -> bool {
    scenario.name == name || scenario.number == name
}

/// Runs a scenario and shows its progress. A panic counts as a violation of the rule `ended`: every scenario must run
/// to its end.
fn run(scenario: &Scenario, options: &Options, label: &str) -> Outcome {
    let runtime = Runtime::new().expect("a runtime");
    let recorder = Recorder::default();
    let work = async {
        tokio::select! {
            outcome = RunningScenario::run(scenario, options.seed, options.minutes, recorder.clone()) => outcome,
            () = progress(label, &recorder) => unreachable!("the progress display never ends"),
        }
    };
    let result = std::panic::catch_unwind(AssertUnwindSafe(|| runtime.block_on(work)));
    result.unwrap_or_else(|panic| {
        let message = panic_message(&*panic);
        let mut outcome = Outcome {
            history: recorder.events(),
            ..Outcome::default()
        };
        outcome.findings.violations.push(Violation {
            rule: "ended".to_owned(),
            what: message,
        });
        outcome
    })
}

/// On a terminal, updates one line every second. Elsewhere, prints a line every 15 s.
async fn progress(label: &str, recorder: &Recorder) {
    let is_terminal = std::io::stdout().is_terminal();
    loop {
        let (requests, unanswered) = recorder.progress();
        let line = format!(
            "{label}  {} s, {requests} answers, {unanswered} without a verdict",
            recorder.elapsed().as_secs()
        );
        if is_terminal {
            print!("\r\x1b[2K{line}");
        } else {
            println!("{line}");
        }
        // Standard output may be closed. The report does not depend on it.
        let _ = std::io::stdout().flush();
        tokio::time::sleep(Duration::from_secs(if is_terminal { 1 } else { 15 })).await;
    }
}

fn summary(label: &str, outcome: &Outcome, duration: Duration) -> String {
    let clear_line = if std::io::stdout().is_terminal() {
        "\r\x1b[2K"
    } else {
        ""
    };
    let result = match outcome.status() {
        Status::Passed => "held",
        Status::Violated => "BROKE",
        Status::NotStaged => return format!("{clear_line}{label}  NOT STAGED: {}\n", outcome.not_staged),
        Status::Skipped => return format!("{clear_line}{label}  skipped: {}\n", outcome.skipped),
    };
    let findings = &outcome.findings;
    let mut text = format!(
        "{clear_line}{label}  {result} in {} s: {} answers, {} revocations ({} by workers), {} changed records, healthy again after {} ms\n",
        duration.as_secs(),
        findings.verifications,
        findings.revocations,
        findings.worker_sign_outs,
        findings.changes,
        outcome.healed_in,
    );
    for fault in &outcome.faults {
        text += &format!("      fault   {}: {}\n", fault.fault, fault.evidence);
    }
    for measurement in &outcome.measurements {
        let limit = measurement.limit.map(|limit| {
            format!(
                " (at most {limit}{})",
                if measurement.is_within_limit() { "" } else { ": missed" }
            )
        });
        text += &format!(
            "      figure  {}: {} {}{}\n",
            measurement.name,
            measurement.value,
            measurement.unit,
            limit.unwrap_or_default()
        );
    }
    for violation in &findings.violations {
        text += &format!("      BROKE   {}: {}\n", violation.rule, violation.what);
    }
    text + &phase_tables(&outcome.phases)
}
