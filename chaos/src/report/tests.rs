use super::*;
use crate::busy::{self, Counts, CpuUse, PhaseRow};
use crate::checker::Violation;
use crate::runner::{FaultEvidence, Measurement};

fn page_of(outcome: Outcome) -> String {
    markdown::page(&Report {
        rows: vec![Row::new(&busy::SCENARIO, 0, outcome)],
        ..Report::default()
    })
}

#[track_caller]
fn assert_has_line(page: &str, expected: &str) {
    assert!(page.lines().any(|line| line == expected), "no {expected:?} in:\n{page}");
}

#[test]
fn the_page_says_how_the_run_was_made() {
    let setup = Setup {
        commit: "abc".to_owned(),
        server_build: "release".to_owned(),
        suite_build: "debug".to_owned(),
        command: "cargo xtask chaos --all".to_owned(),
        ..Setup::default()
    };
    let page = markdown::page(&Report::new(7, setup));

    assert_has_line(&page, "| commit | abc |");
    assert_has_line(&page, "| seed | 7 |");
    assert_has_line(&page, "| build of the server | release |");
    assert_has_line(&page, "| build of the suite and its service | debug |");
    assert_has_line(&page, "cargo xtask chaos --all");
}

#[test]
fn a_skipped_scenario_fails_the_run() {
    let mut report = Report::default();
    report.add(Row::new(&busy::SCENARIO, 0, Outcome::default()));
    assert_eq!(report.exit_code(), 0);

    let skipped = Outcome {
        skipped: "only root can create network namespaces".to_owned(),
        ..Outcome::default()
    };
    report.add(Row::new(&busy::SCENARIO, 0, skipped));
    assert_eq!(report.exit_code(), 3);
}

#[test]
fn rows_are_in_the_order_of_their_numbers_whichever_ends_first() {
    let mut report = Report::default();
    for number in ["10", "7b", "8", "7"] {
        let scenario = Scenario {
            number,
            ..busy::SCENARIO
        };
        report.add(Row::new(&scenario, 0, Outcome::default()));
    }
    let numbers: Vec<&str> = report.rows.iter().map(|row| row.number.as_str()).collect();
    assert_eq!(numbers, ["7", "7b", "8", "10"]);
}

#[test]
fn each_measurement_has_a_row_that_tells_a_guarantee_from_a_goal() {
    let measurement = |name: &str, value, is_guaranteed| Measurement {
        name: name.to_owned(),
        value,
        unit: "ms".to_owned(),
        limit: Some(5.0),
        is_guaranteed,
    };
    let page = page_of(Outcome {
        measurements: vec![measurement("kept", 4.0, true), measurement("missed", 6.0, false)],
        ..Outcome::default()
    });

    assert_has_line(&page, "| 46 | kept | 4 ms | 5 ms |  |");
    assert_has_line(&page, "| 46 | missed | **6 ms** |  | 5 ms |");
}

#[test]
fn each_fault_and_each_violation_has_a_row() {
    let mut outcome = Outcome::default();
    outcome.faults.push(FaultEvidence {
        fault: "a cut".to_owned(),
        evidence: "3 packets were lost".to_owned(),
    });
    outcome.findings.violations.push(Violation {
        rule: "budget".to_owned(),
        what: "a|b\nc".to_owned(),
    });
    let page = page_of(outcome);

    assert_has_line(&page, "| 46 | a cut | 3 packets were lost |");
    assert_has_line(&page, "| 46 | budget | a\\|b c |");
}

#[test]
fn each_figure_of_a_phase_has_its_own_cell() {
    let calm = PhaseRow {
        name: "calm".to_owned(),
        rates_after: [2.0, 10.0, 4.0],
        cpu: vec![CpuUse {
            user: "Redis".to_owned(),
            percent: 12.3,
        }],
        ..PhaseRow::default()
    };
    let deploy = PhaseRow {
        name: "deploy".to_owned(),
        requests: Counts {
            sent: 90,
            failed: 8,
            over_budget: 7,
        },
        missing: 6,
        rates_during: Some([4.0, 30.0, 16.0]),
        rates_after: [2.0, 11.0, 2.0],
        time_to_ready: Some(Duration::from_secs(7)),
        ..PhaseRow::default()
    };
    let page = page_of(Outcome {
        phases: vec![calm, deploy],
        ..Outcome::default()
    });

    assert_has_line(&page, "## A busy site");
    assert_has_line(&page, "| deploy | 90 | 8 | **7** | 0 | 0 | 0 | 6 |");
    assert_has_line(&page, "| deploy | 2.0× | 1.0× | 3.0× | 1.1× | 4.0× | 0.5× |");
    assert_has_line(&page, "| deploy | 0 ms | **7.0 s** | 0 MiB |");
    assert_has_line(&page, "| Redis | 12 % |");
}
