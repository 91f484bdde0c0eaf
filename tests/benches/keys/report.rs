//! Prints the results as a table and as figures with goals.

use authmesh_test_support::bench::{Figure, quantile};

use crate::RunSize;
use crate::load::Outcome;
use crate::phases::{Calls, NODES, Results};

/// Creates a Markdown table of all results.
pub(crate) fn table(results: &[Results], run_size: RunSize) -> String {
    let columns = [
        "crate",
        "calls at the start: key set + discovery",
        "refused at the start",
        "calls per refresh",
        "waiting calls during slow refreshes",
        "longest wait",
        "first success after the rotation: median; last node",
        "refused meanwhile",
        "calls for the rotation",
        "calls per hour",
        "calls during the flood",
        "rotation during the flood: last node",
    ];
    let mut text = format!("\n| {} |\n|{}\n", columns.join(" | "), " --- |".repeat(columns.len()));
    for result in results {
        let cells = [
            result.candidate.name().to_owned(),
            calls(result.start_calls),
            result.start.rejected.to_string(),
            result
                .refresh_calls
                .map_or("no refresh".into(), |calls| format!("{calls:.1}")),
            format!("{} of {}", result.refresh.slow, result.refresh.calls),
            time(result.refresh.max_millis),
            format!("{}; {}", time_at(&result.rotation, 0.5), time_at(&result.rotation, 1.0)),
            format!("{} of {}", result.rotation.rejected, result.rotation.calls),
            calls(result.rotation_calls),
            format!("{:.0}", result.calls_per_hour()),
            calls(result.flood_calls),
            time_at(&result.flood_rotation, 1.0),
        ];
        text += &format!("| {} |\n", cells.join(" | "));
    }
    let reasons: Vec<String> = results
        .iter()
        .flat_map(|result| phases(result).map(|phase| (result, phase)))
        .filter_map(|(result, (phase, outcome))| {
            let rejection_reason = outcome.rejection_reason.as_ref()?;
            Some(format!(
                "{}, {phase}: {} refused, for example: {rejection_reason}\n",
                result.candidate.name(),
                outcome.rejected
            ))
        })
        .collect();
    text + &format!(
        "\n{NODES} nodes per row. Slow refreshes lasted {} s, the rotation at most {} s, and the flood {} s.\n{}",
        run_size.refresh.as_secs(),
        run_size.rotation.as_secs(),
        run_size.flood.as_secs(),
        reasons.concat()
    )
}

/// Creates the figures for the report of all benchmarks.
pub(crate) fn figures(results: &[Results]) -> Vec<Figure> {
    let ours = &results[0];
    let mut figures = vec![
        Figure::new(
            "keys: calls to the IdP at the start of 64 nodes, including discovery",
            ours.start_calls.all() as f64,
            "calls",
        )
        .at_most(2.0),
        Figure::new(
            "keys: requests that wait during slow refreshes",
            ours.refresh.slow as f64,
            "requests",
        )
        .at_most(0.0),
        Figure::new(
            "keys: fetches of the key set for one rotation, 64 nodes",
            ours.rotation_calls.jwks as f64,
            "calls",
        )
        .at_most(1.0),
        Figure::new(
            "keys: calls to the IdP during the flood",
            ours.flood_calls.all() as f64,
            "calls",
        ),
    ];
    for result in results {
        let name = format!(
            "keys: time from the rotation to the last node's first success, {}",
            result.candidate.name()
        );
        // If a node never accepted the key, the real time is unknown, so there is no figure.
        if let Some(last) = times(&result.rotation).map(|times| quantile(&times, 1.0)) {
            figures.push(Figure::new(name, last, "ms"));
        }
    }
    for result in &results[1..] {
        let name = format!("keys: calls per hour, compared with {}", result.candidate.name());
        let reference: &'static str = result.candidate.name();
        if result.calls_per_hour() > 0.0 {
            figures
                .push(Figure::new(name, ours.calls_per_hour(), "calls/h").beside(reference, result.calls_per_hour()));
        }
    }
    figures
}

/// Prints the calls for key sets and for discovery.
fn calls(calls: Calls) -> String {
    format!("{} + {}", calls.jwks, calls.discoveries)
}

fn phases(result: &Results) -> [(&'static str, &Outcome); 4] {
    [
        ("start", &result.start),
        ("refresh", &result.refresh),
        ("rotation", &result.rotation),
        ("flood", &result.flood),
    ]
}

/// Returns the times of all nodes, or `None` if one never accepted the key.
fn times(outcome: &Outcome) -> Option<Vec<f64>> {
    outcome.first.iter().copied().collect()
}

fn time_at(outcome: &Outcome, share: f64) -> String {
    let never = f64::INFINITY;
    let all: Vec<f64> = outcome.first.iter().map(|first| first.unwrap_or(never)).collect();
    time(quantile(&all, share))
}

fn time(millis: f64) -> String {
    match millis {
        _ if millis.is_infinite() => "never".into(),
        _ if millis >= 9_950.0 => format!("{:.0} s", millis / 1e3),
        _ => format!("{millis:.0} ms"),
    }
}
