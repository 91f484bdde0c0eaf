use std::cell::RefCell;
use std::ops::Range;

use super::*;

/// The cause, the seconds, and the number of problems that were left out.
type Line = (Option<String>, Option<u64>, u64);

thread_local! {
    static LINES: RefCell<Vec<Line>> = const { RefCell::new(Vec::new()) };
}

const fn kind(name: &'static str, severity: Severity, delay_seconds: u64) -> ProblemKind {
    ProblemKind {
        name,
        severity,
        delay: Duration::from_secs(delay_seconds),
        expiry: None,
        summary: "",
        remedy: "",
        log: |line| {
            let line = (line.cause.map(str::to_owned), line.seconds, line.left_out.unwrap_or(0));
            LINES.with_borrow_mut(|lines| lines.push(line));
        },
    }
}

const OUTAGE: &ProblemKind = &kind("outage", Severity::Blind, 0);
const SLOW: &ProblemKind = &kind("slow", Severity::Warning, 5);

fn at(seconds: u64) -> Now {
    Now {
        boot: Moment::ORIGIN.plus(Duration::from_secs(seconds)),
        wall: 1000 + seconds,
    }
}

/// Reviews once a second, and returns the last list.
fn review(problems: &Problems, seconds: Range<u64>, find: impl Fn(&mut Review<'_>)) -> Vec<Problem> {
    let mut list = Vec::new();
    for second in seconds {
        list = problems.review(|| at(second), &find);
    }
    list
}

#[test]
fn a_problem_logs_its_start_lasting_causes_reminders_and_its_end() {
    let problems = Problems::default();
    for (seconds, cause) in [
        (0..15, "refused"),
        (15..16, "loading"),
        (16..20, "refused"),
        (20..100, "WRONGPASS"),
    ] {
        let list = review(&problems, seconds, |review| review.raise(OUTAGE, None, cause));
        assert_eq!((list[0].since, list[0].cause.as_str()), (1000, cause));
    }
    assert_eq!(review(&problems, 100..200, |_| {}), []);
    let line = |cause: Option<&str>, seconds| (cause.map(str::to_owned), seconds, 0);
    let expected = [
        line(Some("refused"), None),
        line(Some("WRONGPASS"), Some(22)),
        line(Some("WRONGPASS"), Some(82)),
        line(None, Some(100)),
    ];
    assert_eq!(LINES.take(), expected);
}

#[test]
fn brief_conditions_and_steps_of_the_startup_are_not_logged() {
    let problems = Problems::default();
    let find = |review: &mut Review<'_>| {
        review.raise(SLOW, None, "late");
        review.raise_at_startup(OUTAGE, None, "loading", true);
    };
    assert_eq!(review(&problems, 0..4, find).len(), 1);
    review(&problems, 4..5, |_| {});
    assert_eq!(LINES.take(), []);
    let list = review(&problems, 6..2000, find);
    assert_eq!([list[0].kind, list[1].kind], ["outage", "slow"]);
    assert_eq!(LINES.take(), [(Some("late".to_owned()), None, 0)]);
}

#[test]
fn a_problem_that_keeps_returning_is_logged_or_counted() {
    let problems = Problems::default();
    for second in 0..600 {
        problems.set(at(second), OUTAGE, None, (second % 2 == 0).then_some("refused"));
    }
    problems.set(at(600), OUTAGE, None, Some("refused"));
    assert_eq!(review(&problems, 600..640, |_| {}).len(), 1, "a review keeps it");
    let lines = LINES.take();
    let starts: Vec<_> = lines.iter().filter(|(cause, ..)| cause.is_some()).collect();
    assert!(starts.len() < 40, "{lines:?}");
    assert_eq!(lines.len(), 2 * starts.len() - 1, "{lines:?}");
    assert_eq!(starts.iter().map(|(.., left_out)| 1 + left_out).sum::<u64>(), 301);
}

#[test]
fn the_list_is_bounded_and_refills() {
    let problems = Problems::default();
    let cause = "é".repeat(5000);
    let raise = |review: &mut Review<'_>, issuers: Range<u32>| {
        issuers.for_each(|issuer| review.raise(OUTAGE, Some(&issuer.to_string()), &cause));
    };
    let list = review(&problems, 0..1, |review| raise(review, 0..1000));
    assert_eq!(list.len(), MAX_PER_KIND as usize);
    assert_eq!(list[0].cause.chars().count(), MAX_CAUSE_CHARS);
    let list = review(&problems, 1..3, |review| raise(review, 999..1000));
    assert_eq!((list.len(), list[0].subject.as_deref()), (1, Some("999")));
}
