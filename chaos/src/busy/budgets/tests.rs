use std::sync::LazyLock;

use super::FaultKind::{CrashLoop, EmptiedRedis, Failover, ManyWrites, NoDatabase, NoProvider, NoRedis};
use super::*;

const BUSY: &str = r#"503 {"status":503,"type":"https://authmesh.dev/problems/busy"}"#;
const STORE_FAILED: &str = r#"503 {"status":503,"type":"https://authmesh.dev/problems/store"}"#;
const REDIS_FAULTS: [FaultKind; 3] = [Failover, EmptiedRedis, NoRedis];
const API_WRITES: [Operation; 3] = [Operation::Store, Operation::Lock, Operation::Delete];
const CRASHED_NODE: usize = 1;

fn at(second: u64) -> Instant {
    static ORIGIN: LazyLock<Instant> = LazyLock::new(Instant::now);
    *ORIGIN + Duration::from_secs(second)
}

/// A failure at node 0.
fn failure(operation: Operation, second: u64) -> Failure {
    failure_with(operation, second, "")
}

fn failure_with(operation: Operation, second: u64, reason: &str) -> Failure {
    Failure {
        during: at(second)..at(second),
        target: 0,
        operation,
        reason: reason.to_owned(),
    }
}

fn missing(item: Item, stored_second: u64, age_in_seconds: u64) -> Failure {
    let age = Duration::from_secs(age_in_seconds);
    Failure {
        during: at(stored_second)..at(stored_second) + age,
        ..failure(Operation::Missing { item, age }, stored_second)
    }
}

/// A fault from second 1,000 to 1,100, in which node 0 starts.
fn fault(kind: FaultKind) -> PastFault {
    PastFault {
        kind,
        during: at(1_000)..at(1_100),
        crashed: vec![CRASHED_NODE],
        starts: vec![(0, at(1_049)..at(1_050))],
        last_loss_ended_at: None,
    }
}

fn faults_that_allow(failure: &Failure) -> Vec<FaultKind> {
    let kinds = FaultKind::ALL.into_iter();
    kinds.filter(|kind| fault(*kind).allows(failure)).collect()
}

/// A request on an ordinary route.
fn verify(kind: TokenKind, issued_second: u64, served_second: Option<u64>) -> Operation {
    Operation::Verify {
        kind,
        route: Route::Ordinary,
        issued_at: at(issued_second),
        accepted: Acceptances {
            on_any_route: served_second.map(at),
            ..Acceptances::default()
        },
    }
}

/// A request with an API key that its target has served just before the fault.
fn verify_cached_key(route: Route, issued_second: u64, sensitive_second: Option<u64>) -> Operation {
    Operation::Verify {
        kind: TokenKind::ApiKey,
        route,
        issued_at: at(issued_second),
        accepted: Acceptances {
            on_any_route: Some(at(999)),
            on_sensitive_route: sensitive_second.map(at),
            verified_at: None,
        },
    }
}

#[test]
fn no_fault_may_cost_a_signed_token_a_cached_value_or_a_sign_out_without_records() {
    for operation in [
        verify(TokenKind::Jwt, 900, None),
        verify(TokenKind::Session, 900, None),
        verify(TokenKind::Opaque, 900, Some(971)),
        verify(TokenKind::ApiKey, 900, Some(971)),
        Operation::Read {
            served_at: Some(at(971)),
        },
        Operation::Fetch,
        Operation::SignOut(TokenKind::Jwt),
        Operation::SignOut(TokenKind::Opaque),
    ] {
        let failure = failure_with(operation, 1_050, BUSY);
        assert_eq!(faults_that_allow(&failure), [], "{operation:?}");
    }
}

#[test]
fn a_miss_may_fail_only_while_its_source_is_unavailable() {
    for (operation, fault) in [
        (verify(TokenKind::Opaque, 900, None), NoProvider),
        (verify(TokenKind::ApiKey, 900, None), NoDatabase),
        (Operation::Read { served_at: None }, NoDatabase),
    ] {
        assert_eq!(faults_that_allow(&failure(operation, 999)), [], "{operation:?}");
        assert_eq!(faults_that_allow(&failure(operation, 1_050)), [fault], "{operation:?}");
        assert_eq!(faults_that_allow(&failure(operation, 1_131)), [], "{operation:?}");
    }
}

#[test]
fn only_a_fault_of_redis_may_lose_a_value_or_a_lock() {
    for item in [Item::Value, Item::Lock] {
        for (stored_second, age) in [(1_050, 0), (990, 60), (1_090, 60)] {
            let failure = missing(item, stored_second, age);
            assert_eq!(faults_that_allow(&failure), REDIS_FAULTS, "{failure:?}");
        }
    }
}

#[test]
fn a_read_may_get_503_store_only_where_its_value_may_be_missing() {
    for second in [999, 1_000, 1_104, 1_105, 1_109, 1_110] {
        let unknown = failure_with(Operation::Fetch, second, STORE_FAILED);
        let missing = missing(Item::Value, second, 0);
        assert_eq!(
            faults_that_allow(&unknown),
            faults_that_allow(&missing),
            "at {second} s"
        );
    }
}

#[test]
fn a_redis_that_keeps_its_data_may_not_lose_an_earlier_value() {
    assert_eq!(faults_that_allow(&missing(Item::Value, 990, 114)), REDIS_FAULTS);
    assert_eq!(
        faults_that_allow(&missing(Item::Value, 990, 115)),
        [Failover, EmptiedRedis]
    );
}

#[test]
fn a_value_may_be_missing_only_if_it_existed_before_redis_had_recovered() {
    for (stored_second, faults) in [
        (939, &[][..]),
        (1_104, &REDIS_FAULTS),
        (1_109, &[EmptiedRedis]),
        (1_110, &[]),
    ] {
        let failure = missing(Item::Value, stored_second, 60);
        assert_eq!(faults_that_allow(&failure), faults, "stored at {stored_second} s");
    }
}

#[test]
fn a_crashed_node_may_fail_a_request_but_its_successor_may_not_miss_a_value() {
    for (failure, is_allowed) in [
        (failure(Operation::Fetch, 1_000), true),
        (missing(Item::Value, 1_090, 60), false),
    ] {
        let failure = Failure {
            target: CRASHED_NODE,
            ..failure
        };
        assert_eq!(fault(CrashLoop).allows(&failure), is_allowed, "{failure:?}");
    }
}

#[test]
fn only_a_fault_of_redis_may_fail_a_write_to_the_cache_api() {
    for (operation, reason, faults) in [
        (Operation::Store, STORE_FAILED, &REDIS_FAULTS[..]),
        (Operation::Lock, STORE_FAILED, &REDIS_FAULTS),
        (Operation::Delete, UNCONFIRMED, &REDIS_FAULTS),
        (Operation::Lock, "412", &[]),
        (Operation::Store, "timed out", &[]),
    ] {
        let failure = failure_with(operation, 1_050, reason);
        assert_eq!(faults_that_allow(&failure), faults, "{failure:?}");
    }
}

#[test]
fn a_flood_may_cost_only_refused_writes_to_the_cache_api_and_only_while_it_lasts() {
    let flood = fault(ManyWrites);
    for operation in API_WRITES {
        assert!(flood.allows(&failure_with(operation, 1_100, BUSY)), "{operation:?}");
        assert!(!flood.allows(&failure_with(operation, 1_101, BUSY)), "{operation:?}");
    }
    for operation in [Operation::Write, Operation::SignIn] {
        assert!(!flood.allows(&failure_with(operation, 1_050, BUSY)), "{operation:?}");
    }
}

#[test]
fn a_cached_api_key_needs_the_database_only_on_a_sensitive_route_and_by_its_own_age() {
    for (route, issued_second, is_allowed) in [
        (Route::Sensitive, 751, true),
        (Route::Sensitive, 752, false),
        (Route::Ordinary, 0, false),
    ] {
        let failure = failure(verify_cached_key(route, issued_second, None), 1_050);
        assert_eq!(fault(NoDatabase).allows(&failure), is_allowed, "{failure:?}");
    }
}

#[test]
fn an_old_api_key_is_judged_by_the_verification_that_its_node_reported() {
    for (verified_second, is_allowed) in [(751, true), (752, false)] {
        let operation = Operation::Verify {
            kind: TokenKind::ApiKey,
            route: Route::Sensitive,
            issued_at: at(0),
            accepted: Acceptances {
                on_any_route: Some(at(999)),
                on_sensitive_route: None,
                verified_at: Some(at(verified_second)),
            },
        };
        let failure = failure(operation, 1_050);
        assert_eq!(fault(NoDatabase).allows(&failure), is_allowed, "{failure:?}");
    }
}

#[test]
fn a_loss_of_writes_excuses_only_the_api_keys_that_were_not_verified_since() {
    let outage = PastFault {
        last_loss_ended_at: Some(at(900)),
        ..fault(NoDatabase)
    };
    for (issued_second, sensitive_second, is_allowed) in [
        (890, None, true),
        (890, Some(909), true),
        (890, Some(910), false),
        (910, None, false),
    ] {
        let operation = verify_cached_key(Route::Sensitive, issued_second, sensitive_second);
        assert_eq!(outage.allows(&failure(operation, 1_050)), is_allowed, "{operation:?}");
    }
}

#[test]
fn a_served_opaque_token_may_fail_only_if_its_stale_response_can_have_expired() {
    for (issued_second, served_second, is_allowed) in [(400, 1_010, true), (460, 1_010, false), (400, 990, false)] {
        let operation = verify(TokenKind::Opaque, issued_second, Some(served_second));
        let failure = failure(operation, 1_050);
        assert_eq!(fault(NoProvider).allows(&failure), is_allowed, "{operation:?}");
    }
}

fn health_sample(second: u64, problem: Option<&str>) -> HealthSample {
    HealthSample {
        at: at(second),
        target: 0,
        problems: problem.into_iter().map(str::to_owned).collect(),
    }
}

#[test]
fn a_node_that_keeps_failing_must_list_a_problem() {
    for (seconds_between_failures, sampled_second, problem, expected) in [
        (1, 30, None, Some(at(30))),
        (1, 30, Some("database_failing"), None),
        (1, 10, None, None),
        (10, 30, None, None),
    ] {
        let seconds = (0..60).step_by(seconds_between_failures);
        let failures: Vec<Failure> = seconds.map(|second| failure(Operation::Write, second)).collect();
        let health = [health_sample(sampled_second, problem)];
        assert_eq!(find_silent_failing(0, &failures, &health), expected);
    }
}

#[test]
fn a_node_must_list_a_problem_for_missing_values_only_if_they_were_just_stored() {
    for (age, expected) in [(0, Some(at(40))), (10, None)] {
        let failures: Vec<Failure> = (0..60).map(|second| missing(Item::Value, second, age)).collect();
        let health = [health_sample(40, None)];
        assert_eq!(find_silent_failing(0, &failures, &health), expected, "after {age} s");
    }
}
