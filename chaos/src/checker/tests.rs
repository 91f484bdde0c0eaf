//! Histories that must pass, and histories that must not.

use super::*;

const BOUND: u64 = 7_000_000;

fn findings(history: &[Event]) -> Findings {
    let max_staleness = Duration::from_micros(BOUND);
    check(history, &Bounds { max_staleness })
}

fn broken_rules(history: &[Event]) -> Vec<String> {
    let violations = findings(history).violations.into_iter();
    violations.map(|violation| violation.rule).collect()
}

fn event(from: u64, to: u64, node: usize, what: EventKind) -> Event {
    Event {
        from,
        to,
        node: Some(node),
        what,
    }
}

fn issued(token: TokenId, subject: u32, session: u32, good: bool) -> Event {
    event(
        0,
        0,
        0,
        EventKind::Issued {
            token,
            subject,
            session,
            good,
        },
    )
}

fn verify(from: u64, node: usize, token: TokenId, decision: Decision) -> Event {
    event(
        from,
        from + 10,
        node,
        EventKind::Verify {
            token,
            sensitive: false,
            decision,
        },
    )
}

fn revoke(from: u64, node: usize, scope: Scope, receipt: ReceiptState) -> Event {
    event(from, from + 100, node, EventKind::Revoke { scope, receipt })
}

#[test]
fn timely_revocation_passes_and_is_measured() {
    let history = [
        issued(1, 1, 1, true),
        verify(10, 0, 1, Decision::Accepted),
        revoke(1_000, 0, Scope::Subject(1), ReceiptState::Committed),
        verify(1_050, 1, 1, Decision::Accepted),
        verify(1_200, 0, 1, Decision::Revoked),
        verify(2_000, 1, 1, Decision::Accepted),
        verify(5_000, 1, 1, Decision::Revoked),
    ];
    let findings = findings(&history);
    assert_eq!(findings.violations, []);
    assert_eq!((findings.revocations, findings.verifications), (1, 5));
    assert_eq!(findings.propagation, [(4_010, 1_000)]);
    assert_eq!(findings.oldest_stale, 900);
}

#[test]
fn unobserved_revocations_are_not_measured() {
    let late = [
        issued(1, 1, 1, true),
        revoke(1_000, 0, Scope::Subject(1), ReceiptState::Committed),
        verify(1_001 + MAX_FIRST_CHECK_MICROS, 1, 1, Decision::Revoked),
    ];
    assert_eq!(findings(&late).propagation, []);
}

#[test]
fn revoked_tokens_must_be_rejected_after_the_bound() {
    for (receipt, decision, rules) in [
        (ReceiptState::Committed, Decision::Accepted, &["revoked"][..]),
        // The only copy may be cut off.
        (ReceiptState::SingleCopy, Decision::Accepted, &[]),
        // The node reports that it is blind, and the route allows that.
        (ReceiptState::Committed, Decision::AcceptedBlind, &[]),
        // Nothing was promised.
        (ReceiptState::Unknown, Decision::Accepted, &[]),
        (ReceiptState::Refused, Decision::Accepted, &[]),
        (ReceiptState::Busy, Decision::Accepted, &[]),
    ] {
        let history = [
            issued(1, 1, 1, true),
            revoke(1_000, 0, Scope::Token(1), receipt),
            verify(1_101 + BOUND, 1, 1, decision),
        ];
        assert_eq!(broken_rules(&history), rules, "{receipt:?} {decision:?}");
    }
}

#[test]
fn blind_nodes_must_reject_revoked_tokens_after_the_recovery() {
    for receipt in [ReceiptState::Committed, ReceiptState::SingleCopy] {
        let history = [
            issued(1, 1, 1, true),
            revoke(1_000, 0, Scope::Session(1, 1), receipt),
            event(2_000, 2_000, 0, EventKind::Recovered),
            verify(2_001, 1, 1, Decision::AcceptedBlind),
        ];
        assert_eq!(broken_rules(&history), ["revoked"]);
    }
}

#[test]
fn revoking_node_keeps_a_revocation_unless_killed() {
    let unconfirmed = revoke(1_000, 0, Scope::Token(1), ReceiptState::Unconfirmed);
    let accepted = verify(9_000, 0, 1, Decision::Accepted);
    let down = |killed| event(2_000, 3_000, 0, EventKind::Down { killed });
    let issued = issued(1, 1, 1, true);
    assert_eq!(
        broken_rules(&[issued.clone(), unconfirmed.clone(), accepted.clone()]),
        ["origin"]
    );
    assert_eq!(
        broken_rules(&[issued.clone(), unconfirmed.clone(), down(false), accepted.clone()]),
        ["origin"]
    );
    assert_eq!(
        broken_rules(&[issued, unconfirmed, down(true), accepted]),
        [] as [&str; 0]
    );
}

#[test]
fn nodes_must_not_forget_a_revocation() {
    let history = |receipt| {
        [
            issued(1, 1, 1, true),
            revoke(1_000, 0, Scope::Token(1), receipt),
            verify(2_000, 1, 1, Decision::Revoked),
            event(2_100, 2_200, 1, EventKind::Down { killed: true }),
            verify(3_000, 1, 1, Decision::AcceptedBlind),
        ]
    };
    assert_eq!(broken_rules(&history(ReceiptState::Committed)), ["regression"]);
    assert_eq!(
        broken_rules(&history(ReceiptState::Unknown)),
        [] as [&str; 0],
        "it was killed, and nothing was promised"
    );
    let mut alive = history(ReceiptState::Unknown).to_vec();
    alive.remove(3);
    assert_eq!(broken_rules(&alive), ["regression"]);
}

#[test]
fn invalid_tokens_must_never_be_accepted() {
    let history = [
        issued(1, 1, 1, false),
        verify(10, 0, 1, Decision::Refused),
        verify(30, 0, 1, Decision::AcceptedBlind),
    ];
    assert_eq!(broken_rules(&history), ["never-issued"]);
}

#[test]
fn valid_tokens_are_rejected_only_if_revoked() {
    let refused = verify(10, 0, 1, Decision::Refused);
    assert_eq!(broken_rules(&[issued(1, 1, 1, true), refused.clone()]), ["wronged"]);
    let of_another = revoke(0, 0, Scope::Session(1, 2), ReceiptState::Committed);
    assert_eq!(
        broken_rules(&[issued(1, 1, 1, true), of_another, refused.clone()]),
        ["wronged"]
    );
    let in_flight = revoke(15, 0, Scope::Subject(1), ReceiptState::Unknown);
    assert_eq!(
        broken_rules(&[issued(1, 1, 1, true), in_flight, refused]),
        [] as [&str; 0]
    );
}

#[test]
fn blind_nodes_must_refuse_sensitive_routes() {
    let verified = EventKind::Verify {
        token: 1,
        sensitive: true,
        decision: Decision::AcceptedBlind,
    };
    assert_eq!(
        broken_rules(&[issued(1, 1, 1, true), event(5, 6, 0, verified)]),
        ["blind-sensitive"]
    );
}

#[test]
fn recovered_nodes_agree_about_unknown_outcomes() {
    let history = |decision| {
        [
            issued(1, 1, 1, true),
            revoke(1_000, 0, Scope::Token(1), ReceiptState::Unknown),
            event(9_000, 9_000, 0, EventKind::Recovered),
            verify(9_100, 0, 1, Decision::Revoked),
            verify(9_100, 1, 1, decision),
        ]
    };
    assert_eq!(broken_rules(&history(Decision::Accepted)), ["disagreement"]);
    assert_eq!(broken_rules(&history(Decision::Revoked)), [] as [&str; 0]);
    assert_eq!(broken_rules(&history(Decision::Unknown)), [] as [&str; 0]);
}

#[test]
fn missing_responses_count_only_while_a_node_runs() {
    let history = [
        issued(1, 1, 1, true),
        verify(10, 0, 1, Decision::Unavailable),
        event(100, 200, 0, EventKind::Down { killed: false }),
        verify(150, 0, 1, Decision::Unknown),
        verify(95, 0, 1, Decision::Unknown),
        verify(201, 0, 1, Decision::Unknown),
    ];
    let findings = findings(&history);
    assert_eq!((findings.errors, findings.violations.len()), (2, 0));
}

#[test]
fn long_lists_of_violations_are_shortened() {
    let mut history = vec![issued(1, 1, 1, false)];
    history.extend((0..100).map(|n| verify(n * 100, 0, 1, Decision::Accepted)));
    let findings = findings(&history);
    assert_eq!(findings.violations.len(), MAX_LISTED + 1);
    assert_eq!(findings.violations.last().unwrap().what, "and 95 more");
}

fn changed(from: u64, node: usize, version: Option<u64>, committed: bool) -> Event {
    let what = EventKind::Changed {
        record: 1,
        version,
        committed,
    };
    event(from, from + 100, node, what)
}

fn read(from: u64, node: usize, version: Option<u64>) -> Event {
    event(from, from + 10, node, EventKind::Read { record: 1, version })
}

#[test]
fn old_records_must_not_be_read_after_the_bound() {
    for (version, committed, late, rules) in [
        (Some(2), true, 1, &["stale-record"][..]),
        (Some(2), true, 0, &[]),
        // Nothing was promised.
        (Some(2), false, 1, &[]),
        (None, false, 1, &[]),
        // The node has this change or a later one.
        (Some(1), true, 1, &[]),
    ] {
        let history = [
            changed(1_000, 0, version, committed),
            read(1_100 + BOUND + late, 1, Some(1)),
        ];
        assert_eq!(broken_rules(&history), rules, "{version:?} {committed} {late}");
    }
}

#[test]
fn nodes_read_their_own_changes_unless_killed() {
    let history = |node, killed| {
        [
            changed(1_000, 0, Some(2), false),
            event(2_000, 3_000, 0, EventKind::Down { killed }),
            read(4_000, node, Some(1)),
        ]
    };
    assert_eq!(broken_rules(&history(0, false)), ["stale-record"]);
    assert_eq!(broken_rules(&history(0, true)), [] as [&str; 0]);
    assert_eq!(broken_rules(&history(1, false)), [] as [&str; 0]);
    let in_flight = [changed(1_000, 0, Some(2), true), read(1_050, 0, Some(1))];
    assert_eq!(broken_rules(&in_flight), [] as [&str; 0]);
}

#[test]
fn recovered_nodes_read_all_committed_changes() {
    let history = |committed, killed| {
        [
            changed(1_000, 0, Some(2), committed),
            event(2_000, 3_000, 0, EventKind::Down { killed }),
            event(4_000, 4_000, 0, EventKind::Recovered),
            read(4_001, 1, Some(1)),
        ]
    };
    assert_eq!(broken_rules(&history(true, true)), ["stale-record"]);
    assert_eq!(broken_rules(&history(false, false)), ["stale-record"]);
    assert_eq!(broken_rules(&history(false, true)), [] as [&str; 0]);
}

#[test]
fn failed_reads_count_only_while_a_node_runs() {
    let down = event(100, 200, 0, EventKind::Down { killed: false });
    let history = [read(10, 0, None), down, read(150, 0, None)];
    assert_eq!(findings(&history).errors, 1);
}

const WORKER: usize = 9;

/// A history with a worker and one valid token.
fn with_worker(events: &[Event]) -> Vec<Event> {
    let worker = event(0, 0, WORKER, EventKind::Worker { name: "Go".into() });
    [&[worker, issued(1, 1, 1, true)], events].concat()
}

#[test]
fn a_worker_must_reject_once_it_claims_to_be_coherent_after_the_bound() {
    let late = 1_101 + BOUND;
    for (checked_at, coherent, sensitive, rules) in [
        (late, true, false, &["revoked"][..]),
        (late - 1, true, false, &[]),
        (late + 1_000, true, false, &[]),
        (late, false, false, &[]),
        (late, false, true, &["revoked"]),
    ] {
        let coherent = Some(coherent);
        let accepted = EventKind::Verify {
            token: 1,
            sensitive,
            decision: Decision::Accepted,
        };
        let history = with_worker(&[
            revoke(1_000, 0, Scope::Token(1), ReceiptState::Committed),
            event(checked_at, checked_at + 10, WORKER, EventKind::HealthCheck { coherent }),
            event(late + 100, late + 110, WORKER, accepted),
        ]);
        assert_eq!(broken_rules(&history), rules, "{checked_at} {coherent:?} {sensitive}");
    }
}

#[test]
fn a_worker_is_bound_by_its_own_sign_out_but_not_by_a_rejection_that_it_passed_on() {
    for (revoker, rules) in [(WORKER, &["origin"][..]), (0, &[])] {
        let history = with_worker(&[
            revoke(1_000, revoker, Scope::Token(1), ReceiptState::Committed),
            verify(1_200, WORKER, 1, Decision::Revoked),
            verify(1_300, WORKER, 1, Decision::Accepted),
        ]);
        assert_eq!(broken_rules(&history), rules);
    }
}

#[test]
fn failures_of_a_worker_count_from_the_latest_fault() {
    let history = with_worker(&[
        event(
            1_000,
            9_000,
            0,
            EventKind::Fault {
                name: "restarts".into(),
            },
        ),
        verify(1_500, WORKER, 1, Decision::Unavailable),
        event(5_000, 6_000, 1, EventKind::Down { killed: true }),
        revoke(5_700, WORKER, Scope::Token(1), ReceiptState::Unknown),
    ]);
    let findings = findings(&history);
    assert_eq!((findings.errors, findings.worker_errors), (0, 1));
    assert_eq!(findings.worker_failures, [5_700..=5_800, 1_510..=1_510]);
    assert_eq!(failover_time(&history, &[900..=1_100, 4_900..=5_100]), 0);
    assert_eq!(failover_time(&history, &findings.worker_failures), 700);
}
