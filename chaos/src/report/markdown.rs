//! The report as a Markdown table.

use std::fmt::Write as _;

use super::{Report, Row, format_duration, phase_table};
use crate::runner::{Measurement, Status};

pub(super) fn page(report: &Report) -> String {
    let phases: String = report.rows.iter().map(|row| phase_table(&row.outcome.phases)).collect();
    let mut page = format!(
        "{}; seed {}.\n{phases}\n| | fault | evidence | result | requests without a verdict: at nodes; at workers | revocations: number; median and worst time to the last node | figures |\n\
         | --- | --- | --- | --- | --- | --- | --- |\n",
        report.machine, report.seed
    );
    for row in &report.rows {
        let _ = writeln!(
            page,
            "| {} | {} | {} | {} | {}; {} | {} | {} |",
            row.number,
            escape_cell(&row.fault),
            evidence(row),
            result(row),
            row.outcome.findings.errors,
            row.outcome.findings.worker_errors,
            revocations(row),
            measurements(row)
        );
    }
    page
}

fn result(row: &Row) -> String {
    let outcome = &row.outcome;
    match outcome.status() {
        Status::Passed => "held".to_owned(),
        Status::Skipped => format!("skipped: {}", escape_cell(&outcome.skipped)),
        Status::NotStaged => format!("**not staged**: {}", escape_cell(&outcome.not_staged)),
        Status::Violated => {
            let violations = outcome.findings.violations.iter();
            let rules: Vec<&str> = violations.map(|violation| violation.rule.as_str()).collect();
            format!("**broke**: {}", rules.join(", "))
        }
    }
}

fn evidence(row: &Row) -> String {
    let faults = &row.outcome.faults;
    let mut evidence: Vec<String> = faults
        .iter()
        .take(4)
        .map(|fault| escape_cell(&fault.evidence))
        .collect();
    let omitted = faults.len() - evidence.len();
    if omitted > 0 {
        evidence.push(format!("and {omitted} more"));
    }
    evidence.join("; ")
}

fn revocations(row: &Row) -> String {
    let findings = &row.outcome.findings;
    let times = [0.5, 1.0].map(|fraction| findings.propagation_at(fraction).unwrap_or_default());
    let [median, worst] = times.map(|time| format_duration(time.as_secs_f64()));
    format!("{}; {median}, {worst}", findings.revocations)
}

/// Lists the scenario's measurements. Those that every scenario reports are listed only if they exceed their limit.
fn measurements(row: &Row) -> String {
    let is_shown = |measurement: &&Measurement| !measurement.is_common() || !measurement.is_within_limit();
    let all: Vec<String> = row
        .outcome
        .measurements
        .iter()
        .filter(is_shown)
        .map(format_measurement)
        .collect();
    all.join("<br>")
}

fn format_measurement(measurement: &Measurement) -> String {
    let limit = measurement.limit.map(|limit| {
        format!(
            " (at most {limit}{})",
            if measurement.is_within_limit() {
                ""
            } else {
                ": **missed**"
            }
        )
    });
    let value = format!("{} {}", measurement.value, measurement.unit);
    format!(
        "{}: {}{}",
        escape_cell(&measurement.name),
        value.trim_end(),
        limit.unwrap_or_default()
    )
}

fn escape_cell(text: &str) -> String {
    text.replace('|', "\\|").replace('\n', " ")
}
