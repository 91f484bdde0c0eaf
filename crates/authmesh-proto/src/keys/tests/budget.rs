use super::super::budget::{Budget, Spender};
use super::{at, secs};

fn bucket() -> Budget {
    Budget::new(10, 2, secs(10), at(0))
}

#[test]
fn requests_cannot_use_the_reserve_of_the_cluster() {
    let mut budget = bucket();
    for _ in 0..8 {
        assert_eq!(budget.take(at(0), Spender::Request), Ok(()));
    }
    assert_eq!(budget.take(at(0), Spender::Request), Err(secs(10)));
    assert_eq!(budget.take(at(0), Spender::Cluster), Ok(()));
    assert_eq!(budget.take(at(0), Spender::Cluster), Ok(()));
    assert_eq!(budget.take(at(0), Spender::Cluster), Err(secs(10)));
    assert_eq!(
        budget.take(at(0), Spender::Request),
        Err(secs(30)),
        "the reserve is filled first"
    );
}

#[test]
fn the_announced_wait_is_exact() {
    let mut budget = bucket();
    while budget.take(at(3), Spender::Request).is_ok() {}
    let wait = budget.take(at(5), Spender::Request).unwrap_err();
    let then = at(5).plus(wait);
    let before = crate::time::Moment::from_nanos(then.as_nanos() - 1);
    assert!(budget.take(before, Spender::Request).is_err());
    assert_eq!(budget.take(then, Spender::Request), Ok(()));
}

#[test]
fn no_interval_allows_more_than_the_burst_and_the_rate() {
    for begin in 0..40 {
        let mut budget = bucket();
        let drawn = (begin..begin + 100)
            .filter(|second| budget.take(at(*second), Spender::Cluster).is_ok())
            .count();
        assert!(drawn <= 10 + 9, "{drawn} from second {begin}");
    }
}

#[test]
fn returned_attempts_never_exceed_the_size() {
    let mut budget = bucket();
    budget.refund();
    budget.take(at(0), Spender::Cluster).unwrap();
    budget.refund();
    budget.refund();
    let drawn = (0..20).filter(|_| budget.take(at(0), Spender::Cluster).is_ok()).count();
    assert_eq!(drawn, 10);
}
