//! Common parts of all benchmarks: their arguments and their figures.
//!
//! A benchmark is a `[[bench]]` target with `harness = false` whose `main` calls [`run`]. It alternates with its
//! reference, so that changes of the machine's speed affect both.
//!
//! `cargo xtask bench` passes `--json FILE` and optionally `--quick`, and merges the figures that [`run`] writes. The
//! name of a figure must be unique among all benchmarks, and all figures of one chart must have the same unit. If a
//! benchmark runs external programs, list them in `crates/xtask/src/bench.rs`.

pub mod cpu;
pub mod issuer;

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Instant;

use clap::Parser;
use rustix::process::{Resource, getrlimit, setrlimit};
use serde::Serialize;
use serde_json::json;
use tokio::runtime::{Builder, Runtime};

use crate::authmesh::Authmesh;

/// The most revocations that a node takes in one request.
const MAX_BATCH: usize = 1_000;

/// The arguments of a benchmark.
#[derive(Debug, Clone, Parser)]
pub struct Options {
    /// File for the figures, in addition to standard output.
    #[arg(long)]
    pub json: Option<PathBuf>,
    /// Whether the run is short, with rough figures and without goals.
    #[arg(long)]
    pub quick: bool,
    /// The only part to measure. Default: all.
    #[arg(long)]
    pub part: Option<String>,
    // cargo passes this to every benchmark.
    #[arg(long = "bench", hide = true)]
    _bench: bool,
}

impl Options {
    /// Whether to measure a part.
    pub fn wants(&self, part: &str) -> bool {
        self.part.as_deref().is_none_or(|wanted| wanted == part)
    }
}

/// A measured figure. `cargo xtask bench` reads the JSON.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct Figure {
    name: String,
    value: f64,
    unit: &'static str,
    reference: Option<&'static str>,
    reference_value: Option<f64>,
    ratio: Option<f64>,
    goal: Option<String>,
    met: Option<bool>,
    plot: Option<Plot>,
}

/// The place of a figure in a chart of `cargo xtask bench --plots DIR`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
struct Plot {
    chart: &'static str,
    label: String,
    series: &'static str,
}

impl Figure {
    /// Creates a figure. `name` must be unique in all benchmarks.
    pub fn new(name: impl Into<String>, value: f64, unit: &'static str) -> Self {
        Self {
            name: name.into(),
            value,
            unit,
            reference: None,
            reference_value: None,
            ratio: None,
            goal: None,
            met: None,
            plot: None,
        }
    }

    /// Adds the figure to a chart, as a bar with a label in a series. All figures of a chart must have the same unit.
    /// Labels that start with `authmesh` are highlighted.
    pub fn drawn(mut self, chart: &'static str, label: impl Into<String>, series: &'static str) -> Self {
        self.plot = Some(Plot {
            chart,
            label: label.into(),
            series,
        });
        self
    }

    /// Compares the figure with a reference in the same unit. The ratio is the figure divided by the reference.
    pub fn beside(mut self, reference: &'static str, value: f64) -> Self {
        self.reference = Some(reference);
        self.reference_value = Some(value);
        self.ratio = Some(self.value / value);
        self
    }

    /// Compares the figure with a reference in the same unit. The ratio is the reference divided by the figure, which
    /// is the speed-up if both are times.
    pub fn faster_than(self, reference: &'static str, value: f64) -> Self {
        let mut figure = self.beside(reference, value);
        figure.ratio = Some(value / figure.value);
        figure
    }

    /// Like [`Figure::beside`], but with a separately measured ratio, such as a median of ratios.
    pub fn share_of(self, reference: &'static str, value: f64, ratio: f64) -> Self {
        let mut figure = self.beside(reference, value);
        figure.ratio = Some(ratio);
        figure
    }

    /// Sets a minimum for the ratio as goal.
    pub fn at_least_times(self, times: f64) -> Self {
        let met = self.ratio.is_some_and(|ratio| ratio >= times);
        self.goal(format!(">= {times} times"), met)
    }

    /// Sets a maximum for the ratio as goal.
    pub fn at_most_times(self, times: f64) -> Self {
        let met = self.ratio.is_some_and(|ratio| ratio <= times);
        self.goal(format!("<= {times} times"), met)
    }

    /// Sets a maximum for the value as goal.
    pub fn at_most(self, most: f64) -> Self {
        let goal = format!("<= {most} {}", self.unit);
        let met = self.value <= most;
        self.goal(goal, met)
    }

    /// Sets a minimum for the value as goal.
    pub fn at_least(self, least: f64) -> Self {
        let goal = format!(">= {least} {}", self.unit);
        let met = self.value >= least;
        self.goal(goal, met)
    }

    fn goal(mut self, goal: String, met: bool) -> Self {
        self.goal = Some(goal);
        self.met = Some(met);
        self
    }

    fn line(&self) -> String {
        let mut line = format!("{:<64} {:>12.1} {:<9}", self.name, self.value, self.unit);
        if let (Some(reference), Some(value), Some(ratio)) = (self.reference, self.reference_value, self.ratio) {
            line += &format!(" {reference}: {value:.1}; ratio {ratio:.2}");
        }
        if let Some(goal) = &self.goal {
            let met = match self.met {
                Some(true) => ", met",
                Some(false) => ", MISSED",
                None => "",
            };
            line += &format!(" (goal {goal}{met})");
        }
        line
    }
}

#[derive(Serialize)]
struct Report {
    figures: Vec<Figure>,
}

/// Runs a benchmark: parses the arguments, measures, and prints the figures or writes them to a file.
pub fn run(name: &str, measure: impl FnOnce(&Options) -> Vec<Figure>) -> ExitCode {
    let options = Options::parse();
    let mut figures = measure(&options);
    for figure in &mut figures {
        if options.quick {
            // Short runs are too imprecise for goals.
            figure.met = None;
        }
        println!("{}", figure.line());
    }
    if let Some(path) = options.json {
        let text = serde_json::to_string_pretty(&Report { figures }).expect("figures are JSON");
        if let Err(error) = std::fs::write(&path, text + "\n") {
            eprintln!("{name}: could not write {}: {error}", path.display());
            return ExitCode::FAILURE;
        }
    }
    ExitCode::SUCCESS
}

/// Creates a runtime with this number of threads. With 0, tasks only run while `block_on` waits, so that they do not
/// disturb other measurements.
pub fn runtime(threads: usize) -> Runtime {
    let mut builder = match threads {
        0 => Builder::new_current_thread(),
        _ => Builder::new_multi_thread(),
    };
    let builder = builder.worker_threads(threads.max(1)).enable_all();
    builder.build().expect("a runtime")
}

/// Revokes `count` users who have no tokens, in one batch after the other.
pub async fn revoke_users(node: &Authmesh, count: usize) {
    for first in (0..count).step_by(MAX_BATCH) {
        let users = first..count.min(first + MAX_BATCH);
        let batch = users.map(|user| json!({ "subject": format!("leaver-{user}"), "why": "left" }));
        node.revoke(&batch.collect()).await;
    }
}

/// Allows this process and its later children as many open files as the system permits.
pub fn raise_open_file_limit() {
    let mut limit = getrlimit(Resource::Nofile);
    limit.current = limit.maximum;
    setrlimit(Resource::Nofile, limit).expect("a process may raise its soft limit");
}

/// Returns the quantile of the values for `share`, which is from 0 to 1.
pub fn quantile(values: &[f64], share: f64) -> f64 {
    let mut sorted = values.to_vec();
    sorted.sort_by(f64::total_cmp);
    let last = sorted.len().checked_sub(1).expect("there are values");
    sorted[((sorted.len() as f64 * share) as usize).min(last)]
}

/// Returns the median.
pub fn median(values: &[f64]) -> f64 {
    quantile(values, 0.5)
}

/// Measures the time per item in nanoseconds.
pub fn per_item<T>(items: &[T], mut work: impl FnMut(&T)) -> f64 {
    let begin = Instant::now();
    items.iter().for_each(&mut work);
    begin.elapsed().as_nanos() as f64 / items.len() as f64
}
