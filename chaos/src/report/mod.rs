//! Writes the results as `report.json` and `report.md`.

mod markdown;
mod phases;
mod setup;
mod table;
#[cfg(test)]
mod tests;

use std::fs;
use std::io;
use std::path::Path;
use std::time::Duration;

use serde::{Deserialize, Serialize};

pub use self::phases::phase_tables;
pub use self::setup::Setup;
use crate::runner::{Outcome, Scenario, Status};
use crate::scenarios::sort_key;

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Report {
    pub setup: Setup,
    pub seed: u64,
    /// Less than the sum of the rows, if scenarios ran side by side.
    pub duration: Duration,
    pub rows: Vec<Row>,
}

/// One scenario in the report.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Row {
    /// Its number in the documentation.
    pub number: String,
    pub name: String,
    /// A description of the fault that it injects.
    pub fault: String,
    #[serde(rename = "holds")]
    pub expected: String,
    #[serde(rename = "took")]
    pub duration_millis: u64,
    pub outcome: Outcome,
}

impl Row {
    pub fn new(scenario: &Scenario, duration_millis: u64, outcome: Outcome) -> Self {
        Self {
            number: scenario.number.to_owned(),
            name: scenario.name.to_owned(),
            fault: scenario.fault.to_owned(),
            expected: scenario.expected.to_owned(),
            duration_millis,
            outcome,
        }
    }
}

impl Report {
    pub fn new(seed: u64, setup: Setup) -> Self {
        Self {
            setup,
            seed,
            ..Self::default()
        }
    }

    /// Keeps the rows in the order of their numbers.
    pub fn add(&mut self, row: Row) {
        self.rows.push(row);
        self.rows.sort_by(|a, b| sort_key(&a.number).cmp(&sort_key(&b.number)));
    }

    fn count(&self, status: Status) -> usize {
        self.rows.iter().filter(|row| row.outcome.status() == status).count()
    }

    /// One line that counts the scenarios by their status.
    pub fn totals(&self) -> String {
        let mut line = format!("{} of {} held", self.count(Status::Passed), self.rows.len());
        for (status, label) in [
            (Status::Violated, "broke"),
            (Status::NotStaged, "not staged"),
            (Status::Skipped, "skipped"),
        ] {
            if self.count(status) > 0 {
                line += &format!(", {} {label}", self.count(status));
            }
        }
        line
    }

    /// 1 if a guarantee was violated, else 3 if a scenario was not staged or skipped, else 0.
    pub fn exit_code(&self) -> u8 {
        if self.count(Status::Violated) > 0 {
            1
        } else if self.count(Status::Passed) < self.rows.len() {
            3
        } else {
            0
        }
    }

    pub fn read(file: &Path) -> io::Result<Self> {
        Ok(serde_json::from_slice(&fs::read(file)?)?)
    }

    /// Writes `report.json` and `report.md`, and the recorded events of each failed scenario as `NAME.history.json`.
    pub fn write(&self, folder: &Path) -> io::Result<()> {
        fs::create_dir_all(folder)?;
        fs::write(folder.join("report.json"), serde_json::to_vec_pretty(self)?)?;
        fs::write(folder.join("report.md"), markdown::page(self))?;
        for row in self.rows.iter().filter(|row| !row.outcome.passed()) {
            let file = folder.join(format!("{}.history.json", row.name));
            fs::write(file, serde_json::to_vec(&row.outcome.history)?)?;
        }
        Ok(())
    }
}
