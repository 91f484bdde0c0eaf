//! The phases of the scenario `busy` as a Markdown table.

use super::format_duration;
use crate::busy::{Counts, PhaseRow, READY_GOAL, SIGN_OUT_GOAL};
use std::time::Duration;

const HEADER: &str = "
| phase | valid requests: failed; of these, over budget | sign-outs: failed; of these, over budget | sign-outs, p99 \
| provider calls: during; after | database loads: during; after | requests for token records: during; after \
| time to ready | memory of a node |
| --- | --- | --- | --- | --- | --- | --- | --- | --- |
";

/// The first phase is the calm one, whose rates the others are compared with. Empty without phases.
pub fn phase_table(phases: &[PhaseRow]) -> String {
    let Some(calm) = phases.first() else {
        return String::new();
    };

    let mut table = HEADER.to_owned();
    for phase in phases {
        let mut cells = vec![
            phase.name.clone(),
            format_counts(phase.requests),
            format_counts(phase.sign_outs),
            format_time(phase.sign_out_p99, SIGN_OUT_GOAL),
        ];
        for (source, calm_rate) in calm.rates_after.into_iter().enumerate() {
            cells.push(match phase.rates_during {
                Some(during) => format!(
                    "{:.1}×; {:.1}×",
                    during[source] / calm_rate,
                    phase.rates_after[source] / calm_rate
                ),
                None => format!("{calm_rate:.1}/s"),
            });
        }
        cells.push(
            phase
                .time_to_ready
                .map_or_else(String::new, |time| format_time(time, READY_GOAL)),
        );
        cells.push(format!("{} MiB", phase.resident_kib / 1_024));
        table += &format!("| {} |\n", cells.join(" | "));
    }
    table
}

fn format_counts(
    Counts {
        sent,
        failed,
        over_budget,
    }: Counts,
) -> String {
    format!("{failed} of {sent}; {over_budget}")
}

fn format_time(time: Duration, goal: Duration) -> String {
    let miss = if time > goal { " (**missed**)" } else { "" };
    format_duration(time.as_secs_f64()) + miss
}
