//! Runs test programs in parallel, and reports their progress and results.
//!
//! `cargo test` builds all test programs first, and then runs one at a time. Many of ours wait for servers and timers,
//! so running them concurrently, while the others still compile, uses the machine better.

use std::collections::BTreeMap;
use std::io::{self, IsTerminal as _};
use std::path::{Path, PathBuf};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::{Duration, Instant};

use clap::Args;
use parking_lot::Mutex;

use crate::artifacts::Program;
use crate::libtest::{Counts, OPTIONAL_INPUT_MARKER, Progress, TestProblem};
use crate::steps::format_duration;
use crate::tools::Tools;
use crate::watchdog;
use crate::{Error, Exit, Result};

/// Arguments that `test` and `integration` share.
#[derive(Debug, Args)]
pub(crate) struct TestSelection {
    /// Run only tests whose name contains EXPR.
    #[arg(long, value_name = "EXPR")]
    pub(crate) filter: Option<String>,
    /// Fail if a test lacks a program or a privilege, instead of skipping it.
    #[arg(long)]
    pub(crate) no_skip: bool,
    /// Compile with clippy. Without a filter, `test` then also builds all other targets, and fails on any warning.
    #[arg(long)]
    pub(crate) clippy: bool,
    /// Also append the time of compiling and of testing to this file.
    #[arg(long, value_name = "FILE")]
    pub(crate) times: Option<PathBuf>,
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct RunOptions<'a> {
    pub(crate) filter: Option<&'a str>,
    /// Whether to run the tests with `#[ignore]` instead of the others.
    pub(crate) ignored: bool,
    pub(crate) parallel_programs: usize,
    /// How many tests of one program run in parallel.
    pub(crate) threads: usize,
    /// Path of the `authmesh` binary, for tests that start it.
    pub(crate) server: Option<&'a Path>,
    /// For tests of upgrades.
    pub(crate) previous: Option<&'a Path>,
    /// A program is killed if none of its tests has finished for this long.
    pub(crate) hang_timeout: Duration,
    /// The seed of property tests. `None`: the fixed one of `.cargo/config.toml`.
    pub(crate) seed: Option<u64>,
}

/// The usual [`RunOptions::hang_timeout`]. It is long because some tests run the compiler.
pub(crate) const HANG_TIMEOUT: Duration = Duration::from_secs(10 * 60);

/// How long the output may be silent before the progress of the running programs is printed.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(10);

/// Runs test programs as `programs` yields them. Prints one line for each as it ends, and the failures at the end.
pub(crate) fn run(
    tools: &Tools,
    programs: impl Iterator<Item = Program> + Send,
    run_options: RunOptions<'_>,
) -> Result<Counts> {
    let programs = Mutex::new(programs);
    // The progress of each running program. The key is its path, because two test programs can have the same name.
    let running = Mutex::new(BTreeMap::new());
    let (sender, results) = mpsc::channel();
    let mut totals = Counts::default();
    let mut first_error = None;
    thread::scope(|scope| {
        for sender in std::iter::repeat_n(sender, run_options.parallel_programs) {
            let programs = &programs;
            let running = &running;
            let next_program = move || programs.lock().next();
            scope.spawn(move || {
                while let Some(program) = next_program() {
                    let started = Instant::now();
                    let counts = run_one(tools, &program, run_options, |Progress { finished, total }| {
                        let progress = format!("{} {finished}/{total}", program.name);
                        running.lock().insert(program.path.clone(), progress);
                    });
                    running.lock().remove(&program.path);
                    // The receiver lives until all senders are gone.
                    let _ = sender.send((program, counts, started.elapsed()));
                }
            });
        }
        loop {
            match results.recv_timeout(PROGRESS_INTERVAL) {
                Ok((program, Ok(counts), duration)) => {
                    if counts.passed > 0 || !counts.failed.is_empty() || !counts.skipped.is_empty() {
                        print_line(&summary_line(&program, &counts, &format_duration(duration)));
                    }
                    totals.add(counts);
                }
                Ok((program, Err(error), _)) => {
                    print_line(&format!("{}: {error}", program.name));
                    first_error.get_or_insert(error);
                }
                Err(RecvTimeoutError::Timeout) => {
                    let progress: Vec<String> = running.lock().values().cloned().collect();
                    if !progress.is_empty() {
                        print_line(&format!("running: {}", progress.join(", ")));
                    }
                }
                Err(RecvTimeoutError::Disconnected) => break,
            }
        }
    });
    for failure in &totals.failed {
        println!("\n---- {} ----\n{}", failure.test, failure.text);
    }
    first_error.map_or(Ok(totals), Err)
}

/// Prints a line while cargo may be running. On a terminal, it first erases cargo's progress bar.
pub(crate) fn print_line(line: &str) {
    let erase = if io::stdout().is_terminal() { "\r\x1b[K" } else { "" };
    println!("{erase}    {line}");
}

fn summary_line(program: &Program, counts: &Counts, duration: &str) -> String {
    let mut line = format!("{:<36} {:>4} passed", program.name, counts.passed);
    if !counts.failed.is_empty() {
        line.push_str(&format!(", {} FAILED", counts.failed.len()));
    }
    if !counts.skipped.is_empty() {
        line.push_str(&format!(", {} skipped", counts.skipped.len()));
    }
    format!("{line} in {duration}")
}

fn run_one(
    tools: &Tools,
    program: &Program,
    run_options: RunOptions<'_>,
    on_progress: impl Fn(Progress),
) -> Result<Counts> {
    let mut test = tools.program_in(&program.folder, &program.path);
    test.args(run_options.filter)
        .args(run_options.ignored.then_some("--ignored"))
        .arg(format!("--test-threads={}", run_options.threads));
    for (name, path) in [
        ("AUTHMESH_BIN", run_options.server),
        ("AUTHMESH_PREVIOUS_BIN", run_options.previous),
    ] {
        if let Some(path) = path {
            test.env(name, path);
        }
    }
    if let Some(seed) = run_options.seed {
        test.env("PROPTEST_RNG_SEED", seed.to_string());
        // A run with an explicit seed searches for new bugs, so it also uses more cases and larger inputs.
        test.env("PROPTEST_CASES", "2000").env("AUTHMESH_SIZE", "full");
    }
    let output = watchdog::capture(&mut test, run_options.hang_timeout, on_progress)?;
    Counts::parse(&output.stdout).ok_or_else(|| {
        Error(format!(
            "{} ended before all its tests had run:\n{}{}",
            program.name, output.stdout, output.stderr
        ))
    })
}

/// Prints the totals of a run, and returns its exit status. Unless `may_skip`, a test that lacks a tool fails the run.
pub(crate) fn conclude(command: &str, counts: &Counts, may_skip: bool) -> Exit {
    for skipped in &counts.skipped {
        println!("skipped {}: {}", skipped.test, skipped.text);
    }
    for failure in &counts.failed {
        println!("FAILED {}", failure.test);
    }
    // A test that lacks only an optional input may always be skipped.
    let lacks_program = |skipped: &TestProblem| !skipped.text.starts_with(OPTIONAL_INPUT_MARKER);
    let has_forbidden_skips = !may_skip && counts.skipped.iter().any(lacks_program);
    if has_forbidden_skips {
        println!("skipped tests are not allowed here: install the programs named above");
    }
    let mut line = format!("{command}: {} passed, {} failed", counts.passed, counts.failed.len());
    if !counts.skipped.is_empty() {
        line.push_str(&format!(", {} skipped", counts.skipped.len()));
    }
    println!("{line}");
    let has_tests = counts.passed > 0 || !counts.skipped.is_empty();
    if counts.failed.is_empty() && has_tests && !has_forbidden_skips {
        Exit::Passed
    } else {
        Exit::Failed
    }
}

pub(crate) fn cpu_count() -> usize {
    thread::available_parallelism().map_or(2, usize::from)
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn test_programs_get_a_seed_for_their_property_tests() {
        let seed = std::env::var("PROPTEST_RNG_SEED").unwrap();
        seed.parse::<u64>().unwrap();
    }

    #[test]
    fn skipped_tests_fail_only_if_not_allowed() {
        let unfinished = || TestProblem {
            test: "a".into(),
            text: "`nginx` is not installed".into(),
        };
        let skipped = Counts {
            passed: 1,
            skipped: vec![unfinished()],
            ..Counts::default()
        };
        assert_eq!(conclude("t", &skipped, true), Exit::Passed);
        assert_eq!(conclude("t", &skipped, false), Exit::Failed);
        let mut without_input = skipped;
        without_input.skipped[0].text = format!("{OPTIONAL_INPUT_MARKER}a variable is not set");
        assert_eq!(conclude("t", &without_input, false), Exit::Passed);
        let failed = Counts {
            passed: 1,
            failed: vec![unfinished()],
            ..Counts::default()
        };
        assert_eq!(conclude("t", &failed, true), Exit::Failed);
        assert_eq!(conclude("t", &Counts::default(), true), Exit::Failed, "no test ran");
    }
}
