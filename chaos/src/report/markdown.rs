//! The report as a Markdown page. Each cell has one value.

use super::table::{bold_if, format_duration, introduce, table};
use super::{Report, Row, phase_tables};
use crate::runner::{Measurement, Status};

const TITLE: &str = "# Results of the chaos tests\n\n\
    The [chaos suite](README.md) generates this page from one run. Do not edit it.\n";
const BUSY: &str = "\n## A busy site\n\n\
    The [README](README.md#a-busy-site) describes the traffic, the phases and their budgets.\n";
const SCENARIOS: &str = "## Scenarios\n\n\
    \"Without a verdict\" counts the requests to ordinary routes whose valid token was neither accepted nor rejected. \
    Each time is measured from the request to revoke a token until the last node rejects that token.";
const VIOLATIONS: &str = "## Violations\n\nThe [README](README.md#what-is-checked) defines the rules.";
const MEASUREMENTS: &str = "## Measurements\n\n\
    Exceeding a guarantee is a violation, and missing a goal is not. Bold values exceed their limit.";
const EVIDENCE: &str = "## Evidence\n\nEach scenario shows that its faults have happened.";

pub(super) fn page(report: &Report) -> String {
    let mut page = format!("{TITLE}\n**{}.**\n\n{}", report.totals(), setup_table(report));
    page += &format!(
        "\nThis command repeats the run:\n\n```sh\n{}\n```\n",
        report.setup.command
    );

    let phases: String = report
        .rows
        .iter()
        .map(|row| phase_tables(&row.outcome.phases))
        .collect();
    if !phases.is_empty() {
        page += BUSY;
        page += &phases;
    }

    page += &introduce(SCENARIOS, &scenario_table(&report.rows));
    page += &introduce(VIOLATIONS, &violation_table(&report.rows));
    page += &introduce(MEASUREMENTS, &measurement_table(&report.rows));
    page + &introduce(EVIDENCE, &evidence_table(&report.rows))
}

fn setup_table(report: &Report) -> String {
    let setup = &report.setup;
    let facts = [
        ("CPU", setup.cpu.clone()),
        ("cores", setup.cores.to_string()),
        ("Linux", setup.kernel.clone()),
        ("load average at the start", setup.load.clone()),
        ("commit", setup.commit.clone()),
        ("server", setup.server.clone()),
        ("build of the server", setup.server_build.clone()),
        ("build of the suite and its service", setup.suite_build.clone()),
        (
            "previous server",
            setup.previous_server.as_deref().unwrap_or("none").to_owned(),
        ),
        ("seed", report.seed.to_string()),
        ("duration", format!("{} min", report.duration.as_secs().div_ceil(60))),
    ];

    let rows = facts.into_iter().map(|(name, value)| vec![name.to_owned(), value]);
    table(&["the run", "value"], rows)
}

fn scenario_table(rows: &[Row]) -> String {
    let header = [
        "scenario",
        "name",
        "fault",
        "result",
        "without a verdict at nodes",
        "without a verdict at workers",
        "revocations",
        "median time",
        "worst time",
    ];
    let rows = rows.iter().map(|row| {
        let findings = &row.outcome.findings;
        let time_at = |fraction| findings.propagation_at(fraction).map(format_duration);
        vec![
            row.number.clone(),
            format!("`{}`", row.name),
            row.fault.clone(),
            result(row),
            findings.errors.to_string(),
            findings.worker_errors.to_string(),
            findings.revocations.to_string(),
            time_at(0.5).unwrap_or_default(),
            time_at(1.0).unwrap_or_default(),
        ]
    });
    table(&header, rows)
}

fn result(row: &Row) -> String {
    let outcome = &row.outcome;
    match outcome.status() {
        Status::Passed => "held".to_owned(),
        Status::Skipped => format!("skipped: {}", outcome.skipped),
        Status::NotStaged => format!("**not staged**: {}", outcome.not_staged),
        Status::Violated => "**broke**".to_owned(),
    }
}

fn violation_table(rows: &[Row]) -> String {
    let rows = rows.iter().flat_map(|row| {
        let violations = row.outcome.findings.violations.iter();
        violations.map(|violation| vec![row.number.clone(), violation.rule.clone(), violation.what.clone()])
    });
    table(&["scenario", "rule", "violation"], rows)
}

/// The measurements that every scenario reports are listed only if they exceed their limit.
fn measurement_table(rows: &[Row]) -> String {
    let is_shown = |measurement: &&Measurement| !measurement.is_common() || !measurement.is_within_limit();
    let rows = rows.iter().flat_map(|row| {
        let measurements = row.outcome.measurements.iter().filter(is_shown);
        measurements.map(|measurement| measurement_cells(row, measurement))
    });
    table(&["scenario", "measurement", "value", "guarantee", "goal"], rows)
}

fn measurement_cells(row: &Row, measurement: &Measurement) -> Vec<String> {
    let with_unit = |value: f64| format!("{value} {}", measurement.unit).trim_end().to_owned();
    let limit_if = |is_shown: bool| measurement.limit.filter(|_| is_shown).map(with_unit);
    vec![
        row.number.clone(),
        measurement.name.clone(),
        bold_if(!measurement.is_within_limit(), with_unit(measurement.value)),
        limit_if(measurement.is_guaranteed).unwrap_or_default(),
        limit_if(!measurement.is_guaranteed).unwrap_or_default(),
    ]
}

fn evidence_table(rows: &[Row]) -> String {
    let rows = rows.iter().flat_map(|row| {
        let faults = row.outcome.faults.iter();
        faults.map(|fault| vec![row.number.clone(), fault.fault.clone(), fault.evidence.clone()])
    });
    table(&["scenario", "fault", "evidence"], rows)
}
