//! The files that explain a run: the failed requests and listed problems of each phase, and the log of each process.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::path::PathBuf;
use std::time::Instant;

use authmesh_test_support::fleet::Fleet;
use authmesh_test_support::{now, tools};

use super::budgets::{Failure, HealthSample};

/// Failures are summarized together if their reasons agree in this many characters.
const REASON_PREFIX_CHARS: usize = 200;

#[derive(Debug)]
pub(super) struct Diagnostics {
    pub(super) folder: PathBuf,
    phase_count: usize,
    phase_folder: PathBuf,
    phase_began: Instant,
}

impl Diagnostics {
    pub(super) fn new() -> Self {
        let folder = tools::target_dir().join(format!("tmp/busy-{}", now()));
        Self {
            phase_folder: folder.clone(),
            folder,
            phase_count: 0,
            phase_began: Instant::now(),
        }
    }

    pub(super) fn begin_phase(&mut self, name: &str) {
        self.phase_folder = self.folder.join(format!("{}-{name}", self.phase_count));
        self.phase_count += 1;
        self.phase_began = Instant::now();
        std::fs::create_dir_all(&self.phase_folder).expect("a folder for the phase");
    }

    /// Seconds since the phase began. Negative for an earlier time, such as that of a write whose value is missing now.
    pub(super) fn seconds(&self, at: Instant) -> f64 {
        let before = self.phase_began.saturating_duration_since(at);
        at.saturating_duration_since(self.phase_began).as_secs_f64() - before.as_secs_f64()
    }

    pub(super) fn save(&self, file: &str, text: &str) {
        std::fs::write(self.phase_folder.join(file), text).expect("a file for diagnostics");
    }

    pub(super) fn save_log(&self, fleet: &mut Fleet, node: usize) {
        let process = fleet.node_mut(node).process();
        self.save(&format!("node-{node}-{}.log", process.id()), &process.log());
    }

    /// Writes the summary, and then each failure.
    pub(super) fn save_failures(&self, file: &str, failures: &[&Failure]) {
        let mut text = self.summarize(failures).join("\n") + "\n\n";
        for Failure {
            during,
            target,
            operation,
            reason,
        } in failures
        {
            let [from, to] = [during.start, during.end].map(|at| self.seconds(at));
            let _ = writeln!(
                text,
                "{from:.3} to {to:.3} s, target {target}, {}: {reason}",
                operation.name()
            );
        }
        self.save(file, &text);
    }

    /// Writes each change of a node's problems.
    pub(super) fn save_problems(&self, health: &[HealthSample]) {
        let mut text = String::new();
        let mut listed = BTreeMap::new();
        for HealthSample { at, target, problems } in health {
            if listed.insert(target, problems.as_slice()).unwrap_or_default() != problems {
                let _ = writeln!(text, "{:.0} s, node {target}: {problems:?}", self.seconds(*at));
            }
        }
        self.save("problems.txt", &text);
    }

    /// Returns one line for each operation and reason.
    pub(super) fn summarize(&self, failures: &[&Failure]) -> Vec<String> {
        let mut groups: BTreeMap<(String, String), Vec<Instant>> = BTreeMap::new();
        for failure in failures {
            let reason = failure.reason.chars().take(REASON_PREFIX_CHARS).collect();
            groups
                .entry((failure.operation.name(), reason))
                .or_default()
                .push(failure.during.end);
        }

        let lines = groups.into_iter().map(|((operation, reason), ends)| {
            let [from, to] = [ends[0], ends[ends.len() - 1]].map(|at| self.seconds(at));
            format!("{} × {operation} from {from:.1} to {to:.1} s: {reason}", ends.len())
        });
        lines.collect()
    }
}
