//! The phases of the scenario `busy` as Markdown tables.

use std::time::Duration;

use super::table::{bold_if, format_duration, introduce, table};
use crate::busy::{Counts, PhaseRow, READY_GOAL, SIGN_OUT_GOAL, SOURCES};

/// The first phase is the calm one, whose rates the others are compared with. Empty without phases.
pub fn phase_tables(phases: &[PhaseRow]) -> String {
    let Some((calm, faults)) = phases.split_first() else {
        return String::new();
    };

    let failures = "Failures within the budget are those that the outage table allows. \
                    Missing values and locks count as failed requests too.";
    let rates = "The table shows the load on each source as a multiple of its load in the phase `calm`. \
                 \"During\" covers the fault and the next 30 s. \"After\" covers the 10 s after that.";
    let times = format!(
        "The goals are {} for the p99 of sign-outs, and {} until a new node is ready. Bold times miss them.",
        format_duration(SIGN_OUT_GOAL),
        format_duration(READY_GOAL)
    );
    let cpu = "The CPU time is a share of one core.";
    [
        introduce(failures, &failure_table(phases)),
        introduce(rates, &rate_table(calm, faults)),
        introduce(&times, &time_table(phases)),
        introduce(cpu, &cpu_table(phases)),
    ]
    .concat()
}

fn failure_table(phases: &[PhaseRow]) -> String {
    let header = [
        "phase",
        "valid requests",
        "failed requests",
        "requests over budget",
        "sign-outs",
        "failed sign-outs",
        "sign-outs over budget",
        "missing values and locks",
    ];
    let rows = phases.iter().map(|phase| {
        let mut cells = vec![phase.name.clone()];
        cells.extend([phase.requests, phase.sign_outs].into_iter().flat_map(count_cells));
        cells.push(phase.missing.to_string());
        cells
    });
    table(&header, rows)
}

fn count_cells(counts: Counts) -> [String; 3] {
    [
        counts.sent.to_string(),
        counts.failed.to_string(),
        bold_if(counts.over_budget > 0, counts.over_budget.to_string()),
    ]
}

fn rate_table(calm: &PhaseRow, faults: &[PhaseRow]) -> String {
    let mut header = vec!["phase".to_owned()];
    let mut calm_cells = vec![calm.name.clone()];
    for (source, rate) in SOURCES.into_iter().zip(calm.rates_after) {
        header.extend([format!("{source}, during"), format!("{source}, after")]);
        calm_cells.extend([format!("{rate:.1}/s"), String::new()]);
    }

    let rows = faults.iter().map(|phase| {
        let mut cells = vec![phase.name.clone()];
        for (source, calm_rate) in calm.rates_after.into_iter().enumerate() {
            let rates = [phase.rates_during.unwrap_or_default(), phase.rates_after];
            cells.extend(rates.map(|rates| format!("{:.1}×", rates[source] / calm_rate)));
        }
        cells
    });
    table(&header, [calm_cells].into_iter().chain(rows))
}

fn time_table(phases: &[PhaseRow]) -> String {
    let format_time = |time: Duration, goal: Duration| bold_if(time > goal, format_duration(time));
    let rows = phases.iter().map(|phase| {
        let time_to_ready = phase.time_to_ready.map(|time| format_time(time, READY_GOAL));
        vec![
            phase.name.clone(),
            format_time(phase.sign_out_p99, SIGN_OUT_GOAL),
            time_to_ready.unwrap_or_default(),
            format!("{} MiB", phase.resident_kib / 1_024),
        ]
    });
    table(
        &["phase", "sign-outs, p99", "time to ready", "memory of the largest node"],
        rows,
    )
}

fn cpu_table(phases: &[PhaseRow]) -> String {
    let measured: Vec<&PhaseRow> = phases.iter().filter(|phase| !phase.cpu.is_empty()).collect();
    let mut header = vec!["user of the CPU"];
    header.extend(measured.iter().map(|phase| phase.name.as_str()));

    let users = measured.first().into_iter().flat_map(|phase| &phase.cpu);
    let rows = users.map(|first| {
        let shares = measured.iter().map(|phase| {
            let cpu = phase.cpu.iter().find(|cpu| cpu.user == first.user);
            cpu.map(|cpu| format!("{:.0} %", cpu.percent)).unwrap_or_default()
        });
        [first.user.clone()].into_iter().chain(shares).collect()
    });
    table(&header, rows)
}
