//! Merges and prints the figures of benchmarks.

use std::collections::BTreeSet;

use anyhow::{anyhow, ensure};
use serde::{Deserialize, Serialize};

use crate::machine::Machine;
use crate::{Result, table};

/// The most figures that one benchmark may report.
const MAX_FIGURES: usize = 1_000;

/// The file that one benchmark writes.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct BenchReport {
    figures: Vec<Figure>,
}

/// One measured value, optionally with a reference and a goal.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Figure {
    /// Unique in the whole report.
    name: String,
    /// In `unit`.
    value: f64,
    unit: String,
    /// The name of the baseline that the value is compared with.
    reference: Option<String>,
    /// In `unit`.
    reference_value: Option<f64>,
    /// `value` divided by `reference_value`, or the inverse if the benchmark reports a speed-up.
    ratio: Option<f64>,
    /// The goal as display text, such as `>= 80`.
    goal: Option<String>,
    /// Whether the goal is met. `None` without a goal, or if the run was too short to tell.
    met: Option<bool>,
    /// The chart and bar that show this figure, if any.
    plot: Option<serde_json::Value>,
}

/// The merged figures of all benchmarks.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Report {
    pub(crate) machine: Machine,
    /// Whether the run was short and the figures are rough.
    quick: bool,
    /// Benchmarks that failed, so some or all of their figures are missing.
    failed: Vec<String>,
    figures: Vec<Figure>,
}

impl Report {
    pub(crate) fn new(machine: Machine, quick: bool) -> Self {
        Self {
            machine,
            quick,
            failed: Vec::new(),
            figures: Vec::new(),
        }
    }

    /// Adds the report of a benchmark, all of it or nothing.
    pub(crate) fn add(&mut self, bench: &str, json: &str) -> Result<()> {
        let invalid = format!("invalid report of benchmark `{bench}`");
        let bench_report: BenchReport = serde_json::from_str(json).map_err(|e| anyhow!("{invalid}: {e}"))?;
        let count = bench_report.figures.len();
        ensure!(count > 0, "{invalid}: it has no figures");
        ensure!(
            count <= MAX_FIGURES,
            "{invalid}: it has {count} figures, the limit is {MAX_FIGURES}"
        );
        let mut names: BTreeSet<&str> = self.figures.iter().map(|figure| figure.name.as_str()).collect();
        for Figure { name, .. } in &bench_report.figures {
            ensure!(
                names.insert(name),
                "{invalid}: the figure `{name}` exists twice: rename one of them"
            );
        }
        self.figures.extend(bench_report.figures);
        Ok(())
    }

    pub(crate) fn add_failure(&mut self, bench: &str) {
        self.failed.push(bench.to_owned());
    }

    pub(crate) fn any_failed(&self) -> bool {
        !self.failed.is_empty()
    }

    pub(crate) fn from_json(json: &str) -> Result<Self> {
        serde_json::from_str(json).map_err(|e| anyhow!("not a report of `cargo xtask bench`: {e}"))
    }

    /// Merges a later report into this one. It replaces the machine's description, and figures with the same name.
    pub(crate) fn merge(&mut self, later: Self) {
        let is_replaced = |figure: &Figure| later.figures.iter().any(|other| other.name == figure.name);
        self.figures.retain(|figure| !is_replaced(figure));
        self.figures.extend(later.figures);
        self.failed.extend(later.failed);
        self.quick |= later.quick;
        self.machine = later.machine;
    }

    pub(crate) fn json(&self) -> Result<String> {
        Ok(serde_json::to_string_pretty(self)? + "\n")
    }

    /// The machine, a table of the figures, and how many goals were met.
    pub(crate) fn text(&self) -> String {
        let titles = ["figure", "value", "unit", "reference", "value", "ratio", "goal", "met"];
        let mut table = table::new(&titles, &[1, 4, 5]);
        for figure in &self.figures {
            let met = match figure.met {
                Some(true) => "yes",
                Some(false) => "NO",
                None => "",
            };
            table.add_row([
                figure.name.clone(),
                format_number(figure.value),
                figure.unit.clone(),
                figure.reference.clone().unwrap_or_default(),
                figure.reference_value.map(format_number).unwrap_or_default(),
                figure.ratio.map(format_number).unwrap_or_default(),
                figure.goal.clone().unwrap_or_default(),
                met.to_owned(),
            ]);
        }
        let mut text = format!("{}\n{}\n\n{}", self.machine, table.trim_fmt(), self.goals_summary());
        if self.quick {
            text.push_str("\nThis was a quick run: the figures are rough.");
        }
        if self.any_failed() {
            text.push_str(&format!("\nFailed to run: {}.", self.failed.join(", ")));
        }
        text
    }

    fn goals_summary(&self) -> String {
        let goal_count = self.figures.iter().filter(|figure| figure.met.is_some()).count();
        let missed = self.figures.iter().filter(|figure| figure.met == Some(false));
        let missed: Vec<&str> = missed.map(|figure| figure.name.as_str()).collect();
        match (goal_count, missed.len()) {
            (0, _) => "No goals were checked.".into(),
            (_, 0) => format!("All {goal_count} goals are met."),
            (_, n) => format!("{n} of {goal_count} goals are missed: {}.", missed.join(", ")),
        }
    }
}

/// Formats a number with four significant digits, thousands separators and no trailing zeros.
fn format_number(value: f64) -> String {
    let magnitude = value.abs();
    let decimals = match magnitude {
        _ if magnitude >= 999.5 => 0,
        _ if magnitude >= 99.95 => 1,
        _ if magnitude >= 9.995 => 2,
        _ if magnitude >= 0.1 => 3,
        _ => 6,
    };
    let text = format!("{value:.decimals$}");
    let (whole, fraction) = text.split_once('.').unwrap_or((&text, ""));
    let (sign, digits) = whole.strip_prefix('-').map_or(("", whole), |digits| ("-", digits));
    let mut grouped = String::new();
    for (i, digit) in digits.chars().enumerate() {
        if i > 0 && (digits.len() - i) % 3 == 0 {
            grouped.push(',');
        }
        grouped.push(digit);
    }
    let fraction = fraction.trim_end_matches('0');
    let point = if fraction.is_empty() { "" } else { "." };
    format!("{sign}{grouped}{point}{fraction}")
}

#[cfg(test)]
mod tests {

    use super::*;

    const HIT: &str = r#"{"figures":[
        {"name":"l1.hit.hot","value":231.4,"unit":"ns","reference":"jsonwebtoken RS256","reference_value":24950.0,
         "ratio":107.8,"goal":">= 80","met":true},
        {"name":"l1.hit.allocations","value":1,"unit":"","reference":null,"reference_value":null,"ratio":null,
         "goal":"= 0","met":false}]}"#;
    const DIGEST: &str = r#"{"figures":[{"name":"digest.870","value":150,"unit":"ns"}]}"#;

    fn report() -> Report {
        Report::new(Machine::example(), false)
    }

    #[test]
    fn figures_of_all_benchmarks_are_merged() {
        let mut report = report();
        report.add("hit", HIT).unwrap();
        report.add("digest", DIGEST).unwrap();
        let json: serde_json::Value = serde_json::from_str(&report.json().unwrap()).unwrap();
        let names: Vec<_> = json["figures"]
            .as_array()
            .unwrap()
            .iter()
            .map(|f| f["name"].as_str().unwrap())
            .collect();
        assert_eq!(names, ["l1.hit.hot", "l1.hit.allocations", "digest.870"]);
        assert_eq!(json["figures"][0]["ratio"], 107.8);
        assert_eq!(json["figures"][0]["met"], true);
        assert!(json["figures"][2]["met"].is_null());
        assert_eq!(json["machine"]["cores"], 2);
    }

    #[test]
    fn missed_goals_are_shown_in_and_below_the_table() {
        let mut report = report();
        report.add("hit", HIT).unwrap();
        let text = report.text();
        let row = |name: &str| {
            text.lines()
                .find(|line| line.trim_start().starts_with(name))
                .unwrap()
                .to_owned()
        };
        assert!(row("l1.hit.hot").ends_with(">= 80  yes"), "{text}");
        assert!(row("l1.hit.hot").contains("24,950"), "{text}");
        assert!(row("l1.hit.allocations").ends_with("NO"), "{text}");
        assert!(text.ends_with("1 of 2 goals are missed: l1.hit.allocations."), "{text}");
        assert!(!report.any_failed(), "a missed goal does not count as a failure to run");
    }

    #[test]
    fn benchmarks_that_failed_to_run_are_named() {
        let mut report = report();
        report.add("digest", DIGEST).unwrap();
        report.add_failure("hit");
        assert!(report.any_failed());
        assert!(
            report.text().ends_with("No goals were checked.\nFailed to run: hit."),
            "{}",
            report.text()
        );
        assert!(report.json().unwrap().contains("\"failed\": [\n    \"hit\"\n  ]"));
    }

    #[test]
    fn an_invalid_report_adds_no_figure() {
        let mut report = report();
        report.add("digest", DIGEST).unwrap();
        let many: Vec<String> = (0..=MAX_FIGURES)
            .map(|i| format!("{{\"name\":\"{i}\",\"value\":1,\"unit\":\"ns\"}}"))
            .collect();
        let cases = [
            ("", "EOF"),
            ("{}", "figures"),
            (r#"{"figures":[]}"#, "no figures"),
            (r#"{"figures":[{"name":"a","value":null,"unit":"ns"}]}"#, "null"),
            (r#"{"figures":[{"name":"a","value":1,"unit":"ns","rato":2}]}"#, "rato"),
            (
                r#"{"figures":[{"name":"a","value":1,"unit":""},{"name":"a","value":1,"unit":""}]}"#,
                "twice",
            ),
            (DIGEST, "`digest.870` exists twice"),
            (&format!("{{\"figures\":[{}]}}", many.join(",")), "limit"),
        ];
        for (json, why) in cases {
            let error = report.add("bad", json).unwrap_err().to_string();
            assert!(error.contains(why), "{error}");
            assert!(error.contains("`bad`"), "{error}");
        }
        assert_eq!(report.figures.len(), 1);
    }

    #[test]
    fn numbers_are_formatted_for_reading() {
        let cases = [
            (0.0, "0"),
            (0.000_52, "0.00052"),
            (0.55, "0.55"),
            (1.3, "1.3"),
            (9.9999, "10"),
            (21.637, "21.64"),
            (231.44, "231.4"),
            (999.7, "1,000"),
            (24_950.4, "24,950"),
            (-1_234_567.0, "-1,234,567"),
        ];
        for (value, text) in cases {
            assert_eq!(format_number(value), text);
        }
    }
}
