//! A scenario whose fault did not happen is repeated, and counts neither as passed nor as a violation.

use authmesh_chaos::checker::Violation;
use authmesh_chaos::deployment::ClusterSpec;
use authmesh_chaos::history::Recorder;
use authmesh_chaos::report::{Report, Row};
use authmesh_chaos::runner::{MAX_ATTEMPTS, Outcome, RunningScenario, Scenario, Status, run_until_staged};
use authmesh_test_support::fleet::lock_test_cluster;

const WITHOUT_EVIDENCE: Scenario = Scenario {
    number: "0",
    name: "without-proof",
    fault: "",
    expected: "",
    spec: || ClusterSpec {
        nodes: 2,
        embedded: 1,
        ..ClusterSpec::default()
    },
    run: |scenario| {
        Box::pin(async move {
            let fault = scenario.begin_fault("packets vanish");
            scenario.end_fault(fault, "");
        })
    },
};

fn not_staged() -> Outcome {
    Outcome {
        not_staged: "no replica took over".to_owned(),
        ..Outcome::default()
    }
}

fn not_staged_with_violation() -> Outcome {
    let mut outcome = not_staged();
    outcome.findings.violations.push(Violation {
        rule: "revoked".to_owned(),
        what: "a revoked token was accepted".to_owned(),
    });
    outcome
}

#[tokio::test(flavor = "multi_thread")]
async fn a_fault_without_evidence_is_reported_as_not_staged() {
    let _lock = lock_test_cluster().await;
    let outcome = RunningScenario::run(&WITHOUT_EVIDENCE, 1, 0.0, Recorder::default()).await;
    assert_eq!(outcome.status(), Status::NotStaged, "{:?}", outcome.findings.violations);
    let mut report = Report::default();
    report.rows.push(Row::new(&WITHOUT_EVIDENCE, 0, outcome));
    assert_eq!(report.totals(), "0 of 1 held, 1 not staged");
    assert_eq!(report.exit_code(), 3);
    let folder = tempfile::tempdir().unwrap();
    report.write(folder.path()).unwrap();
    let page = std::fs::read_to_string(folder.path().join("report.md")).unwrap();
    assert!(page.contains("| **not staged**: packets vanish"), "{page}");

    report
        .rows
        .push(Row::new(&WITHOUT_EVIDENCE, 0, not_staged_with_violation()));
    assert_eq!(report.totals(), "0 of 2 held, 1 broke, 1 not staged");
    assert_eq!(report.exit_code(), 1);
}

#[test]
fn only_attempts_that_prove_nothing_are_repeated() {
    for (outcomes, attempts, status) in [
        (vec![Outcome::default(), not_staged()], 1, Status::Passed),
        (vec![not_staged(), Outcome::default(), not_staged()], 2, Status::Passed),
        (
            vec![not_staged_with_violation(), Outcome::default()],
            1,
            Status::Violated,
        ),
        (vec![not_staged(); MAX_ATTEMPTS + 1], MAX_ATTEMPTS, Status::NotStaged),
    ] {
        let mut made = 0;
        let last = run_until_staged(|| {
            made += 1;
            outcomes[made - 1].clone()
        });
        assert_eq!((made, last.status()), (attempts, status));
    }
}
