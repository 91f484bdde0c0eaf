//! Runs the steps of a command such as `lint`, prints and times each one, and summarizes them in a table.

use std::panic::resume_unwind;
use std::thread::ScopedJoinHandle;
use std::time::{Duration, Instant};

use anyhow::Error;

use crate::{Exit, table};

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Outcome {
    Passed,
    Failed(String),
    Skipped(String),
}

impl Outcome {
    pub(crate) fn label(&self) -> &'static str {
        match self {
            Self::Passed => "ok",
            Self::Failed(_) => "FAILED",
            Self::Skipped(_) => "skipped",
        }
    }

    fn note(&self) -> &str {
        match self {
            Self::Passed => "",
            Self::Failed(note) | Self::Skipped(note) => note,
        }
    }
}

impl From<Result<(), Error>> for Outcome {
    fn from(result: Result<(), Error>) -> Self {
        match result {
            Ok(()) => Self::Passed,
            Err(error) => error.into(),
        }
    }
}

impl From<Error> for Outcome {
    fn from(error: Error) -> Self {
        Self::Failed(format!("{error:#}"))
    }
}

#[derive(Debug)]
struct Step {
    name: &'static str,
    outcome: Outcome,
    started: Instant,
    time: Duration,
}

#[derive(Debug, Default)]
pub(crate) struct Steps(Vec<Step>);

impl Steps {
    pub(crate) fn run(&mut self, name: &'static str, description: &str, work: impl FnOnce() -> Outcome) {
        println!("\n==> {name}: {description}");
        let started = Instant::now();
        let outcome = work();
        let time = started.elapsed();
        println!("<== {name}: {} in {time:.1?}", outcome.label());
        if !outcome.note().is_empty() {
            println!("    {}", outcome.note());
        }
        self.0.push(Step {
            name,
            outcome,
            started,
            time,
        });
    }

    /// Waits for a thread, and adds the steps that it has run.
    pub(crate) fn join(&mut self, thread: ScopedJoinHandle<'_, Self>) {
        self.0
            .extend(thread.join().unwrap_or_else(|panic| resume_unwind(panic)).0);
    }

    pub(crate) fn fail_skipped(&mut self) {
        for step in &mut self.0 {
            if let Outcome::Skipped(reason) = &step.outcome {
                step.outcome = Outcome::Failed(format!("could not run: {reason}"));
            }
        }
    }

    pub(crate) fn any_failed(&self) -> bool {
        self.0.iter().any(|step| matches!(step.outcome, Outcome::Failed(_)))
    }

    /// Prints the summary, and returns how the command ends.
    pub(crate) fn conclude(&self, command: &str) -> Exit {
        println!("\n{}", self.summary(command));
        if self.any_failed() { Exit::Failed } else { Exit::Passed }
    }

    fn summary(&self, command: &str) -> String {
        let mut table = table::new(&["step", "result", "time", "note"], &[2]);
        for step in &self.0 {
            // A note may contain a program's output. The table shows only the first line.
            let note = step.outcome.note().lines().next().unwrap_or_default();
            table.add_row([
                step.name,
                step.outcome.label(),
                &format!("{:.1} s", step.time.as_secs_f64()),
                note,
            ]);
        }
        // Steps can overlap, so their times do not add up.
        let first_start = self.0.iter().map(|step| step.started).min();
        let total = first_start.map(|start| start.elapsed()).unwrap_or_default();
        let result = if self.any_failed() { "FAILED" } else { "passed" };
        format!("{}\n\n{command}: {result} in {total:.1?}", table.trim_fmt())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failed_step_fails_the_command_but_others_still_run() {
        let mut steps = Steps::default();
        steps.run("fmt", "check", || {
            Err(Error::msg("`cargo fmt` ended with 1\ndetails")).into()
        });
        steps.run("clippy", "lint", || Ok(()).into());
        steps.run("tests", "run", || Outcome::Skipped("the build failed".into()));
        assert!(steps.any_failed());
        let summary = steps.summary("cargo xtask test");
        assert!(summary.contains("fmt     FAILED"), "{summary}");
        assert!(summary.contains("clippy  ok"), "{summary}");
        assert!(summary.contains("tests   skipped"), "{summary}");
        assert!(summary.contains("the build failed"), "{summary}");
        assert!(!summary.contains("details"), "{summary}");
        assert!(
            summary
                .lines()
                .last()
                .is_some_and(|l| l.starts_with("cargo xtask test: FAILED in ")),
            "{summary}"
        );
    }

    #[test]
    fn a_skipped_step_can_fail_the_command() {
        let mut steps = Steps::default();
        steps.run("tests", "run", || Outcome::Skipped("they need Linux".into()));
        assert_eq!(steps.conclude("x"), Exit::Passed);
        steps.fail_skipped();
        assert_eq!(steps.conclude("x"), Exit::Failed);
        assert!(steps.summary("x").contains("could not run: they need Linux"));
    }
}
