//! A month of token records in virtual time: real nodes in memory, and a database, each with a clock of its own.
//!
//! Everything sleeps most of the time, and wakes when something happens. `AUTHMESH_SEEDS=1000 AUTHMESH_FROM=0` chooses
//! the months. A seed decides what happens and when; IDs and secrets stay random.

pub(crate) mod cluster;
mod database;
mod plan;
mod records;
mod signatures;
mod users;

use std::fmt::Debug;

use plan::Month;
use users::{Counters, Users};

/// Within how many months a missing rule must be noticed.
const NOTICED_WITHIN: u64 = 30;

/// A rule that a run leaves out, to show that the checks notice.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Safeguard {
    /// Of several uses of a link, one ends it.
    OneWinner,
    /// What is over is deleted.
    Purge,
    /// The database tells its time.
    DatabaseClock,
    /// Operators treat a restored table as docs/token-records.md says.
    RestoredTable,
}

/// A broken promise.
#[derive(Debug)]
struct Violation(String);

/// Plays the month of a seed.
fn play(seed: u64, without: Option<Safeguard>) -> Result<Counters, Violation> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .start_paused(true)
        .build()
        .unwrap();
    runtime.block_on(async {
        let month = Month::generate(seed);
        let mut users = Users::new(seed, &month, without).await;
        let done = users.run(&month).await;
        match done {
            Ok(()) => Ok(users.counters),
            Err(Violation(what)) => Err(Violation(format!("seed {seed}: {what}\n{}", users.trace()))),
        }
    })
}

/// A number from the environment.
pub(crate) fn setting(name: &str, default: u64) -> u64 {
    std::env::var(name).map_or(default, |value| value.parse().unwrap())
}

#[test]
fn every_promise_about_records_holds_for_a_month() {
    let seeds = setting("AUTHMESH_SEEDS", 1);
    let from = setting("AUTHMESH_FROM", 0);
    let threads = std::thread::available_parallelism().map_or(1, usize::from) as u64;
    let played = std::thread::scope(|scope| {
        let threads = (0..threads).map(|thread| {
            scope.spawn(move || {
                let own = (from + thread..from + seeds).step_by(threads as usize);
                own.map(|seed| play(seed, None)).collect::<Vec<_>>()
            })
        });
        let threads: Vec<_> = threads.collect();
        threads
            .into_iter()
            .flat_map(|thread| thread.join().unwrap())
            .collect::<Vec<_>>()
    });
    let mut counters = Counters::default();
    let mut violations = Vec::new();
    for month in played {
        match month {
            Ok(month) => counters.add(&month),
            Err(Violation(what)) => violations.push(what),
        }
    }
    println!("{counters:?}");
    assert!(
        violations.is_empty(),
        "{} of {seeds} months: {}",
        violations.len(),
        violations.join("\n\n")
    );
}

#[test]
#[ignore = "needs an optimized build: cargo xtask release-check"]
fn lengthy_the_checks_notice_every_missing_rule_about_records() {
    for safeguard in [
        Safeguard::OneWinner,
        Safeguard::Purge,
        Safeguard::DatabaseClock,
        Safeguard::RestoredTable,
    ] {
        let noticed = (0..NOTICED_WITHIN).find_map(|seed| play(seed, Some(safeguard)).err());
        let what = noticed.as_ref().and_then(|Violation(what)| what.lines().next());
        println!("{safeguard:?}: {what:?}");
        assert!(
            noticed.is_some(),
            "no month within {NOTICED_WITHIN} shows that {safeguard:?} is missing"
        );
    }
}
