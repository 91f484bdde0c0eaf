//! An exhaustive search of the interleavings of two nodes, their callers and Redis.
//!
//! **Events.** Nodes create statements: invalidations of the key, of another key or of a tag, and revocations. The
//! statements are committed, arrive by gossip before the log has them, and are noticed late or not at all. Callers
//! miss, read L2, take a lock, read the source and store. Locks expire. One failover loses any number of the newest log
//! entries, and restores what they had deleted. A call happens at once, gets its result later, or is also executed
//! later.
//!
//! **Invariants**, in every state and in every response:
//!
//! 1. Neither L1 nor L2 returns anything older than what the node has applied.
//! 2. A caller gets nothing older than what was in force when the caller came.
//! 3. No epoch starts where nothing was lost. There are at most four new epochs, and no log grows without end.
//! 4. From every state the nodes come to rest by themselves. At rest, nothing outdated is left, every node and Redis
//!    have every revocation, and the key can be cached again.
//!
//! `scenarios.rs` lists the rules. Each is disabled in a scenario that passes with it, and the search must find a
//! violation. Some rules are kept although the search finds nothing without them:
//!
//! | rule | why it is kept |
//! | --- | --- |
//! | invalidate a channel **before** its table is loaded | invalid entries stop being served up to 2 s earlier |
//! | invalidate it again **after** the load | a load can skip an invalidation after a fill has read the old value. That takes more steps than a search visits, so a test of its own takes them |
//! | a fill stores only in the epoch that it captured | a second safeguard, for one comparison |
//! | commit missing revocations **before** a new epoch | the node that starts the epoch may die right after it |
//! | start an epoch only if the log's is still the expected one | otherwise a thousand nodes would start a thousand epochs |
//!
//! **Left out:** crashes, joins, logs that are trimmed or read in parts, entries that do not open, leases, more than
//! one failover. The simulator has these.

use crate::search::{Report, World as _, check_fingerprints, explore, is_full, print_coverage};
use event::Event;
use scenarios::{CONTROLS, Control, FULL, ORDINARY, OVERTAKEN, Scenario};
use world::World;

mod check;
mod event;
mod fill;
mod node;
mod redis;
mod scenarios;
mod world;

/// The most states of one search.
const LIMIT: usize = 1_500_000;

fn report(scenario: &Scenario) -> Report {
    let report = explore(&World::new(scenario), LIMIT);
    print_coverage(&format!(
        "explorer: {:>9} states, {:>9} steps, depth {:>2}, {:>6} at rest{}: {}{:?}",
        report.states,
        report.steps,
        report.depth,
        report.classes[0],
        if report.hit_limit { ", ended at its limit" } else { "" },
        scenario.name,
        scenario.without,
    ));
    report
}

#[test]
fn no_interleaving_serves_an_invalidated_value() {
    let more = if is_full() { FULL } else { &[] };
    for (number, scenario) in ORDINARY.iter().chain(more).enumerate() {
        let report = report(scenario);
        if let Some(violation) = report.violation {
            panic!(
                "{}: {}\n    {}",
                scenario.name,
                violation.message,
                violation.trace.join("\n    ")
            );
        }
        assert!(report.classes[0] > 0, "{}: nothing ever comes to rest", scenario.name);
        assert!(
            !report.hit_limit || number >= ORDINARY.len(),
            "{}: too many states",
            scenario.name
        );
    }
}

#[test]
fn each_disabled_rule_causes_a_violation() {
    let mut unnoticed = Vec::new();
    for (without, scenario, expected) in CONTROLS {
        let scenario = Scenario { without, ..*scenario };
        let violation = report(&scenario).violation;
        let (message, trace) =
            violation.map_or_else(Default::default, |violation| (violation.message, violation.trace));
        print_coverage(&format!("    {} steps: {message}", trace.len()));
        println!("    {}\n", trace.join("\n    "));
        if !message.contains(expected) {
            unnoticed.push((without, expected));
        }
    }
    assert!(unnoticed.is_empty(), "not found: {unnoticed:?}");
}

#[test]
fn states_with_equal_fingerprints_have_equal_successors() {
    let small = &ORDINARY[..5];
    for scenario in if is_full() { ORDINARY } else { small } {
        let alike = check_fingerprints(&World::new(scenario));
        assert_eq!(alike, Ok(()), "{}", scenario.name);
    }
}

/// A load skips an invalidation after a fill has read the old value. No search reaches this path within its limit.
#[test]
fn a_value_filled_during_a_load_is_invalidated_afterwards() {
    let call = |n| [Event::ExecuteCall { n, call: 0 }, Event::DeliverResult { n, call: 0 }];
    let path = [
        // Node 0 makes a statement, which is lost, and starts an epoch: it reads heads, log and table, and adopts its
        // epoch.
        vec![Event::CreateStatement { n: 0 }],
        call(0).to_vec(),
        vec![Event::FailOver { ends: [0, 0] }, Event::Compare { n: 0, c: 0 }],
        call(0).repeat(6),
        // Node 1 notices the epoch, and will load the table.
        vec![Event::Compare { n: 1, c: 0 }],
        call(1).repeat(2),
        vec![Event::BeginFill { n: 1 }, Event::CreateStatement { n: 0 }],
        call(0).to_vec(),
        vec![
            Event::ExecuteCall { n: 1, call: 0 },
            Event::FinishLoad { f: 0 },
            Event::DeliverResult { n: 1, call: 0 },
        ],
    ];
    let run = |without| {
        let scenario = Scenario { without, ..OVERTAKEN };
        let mut world = World::new(&scenario);
        let mut events = Vec::new();
        path.iter().flatten().find_map(|event| {
            world.events(&mut events);
            assert!(
                events.contains(event),
                "{event:?} cannot happen here: {}",
                world.describe()
            );
            world = world.step(*event);
            world.violation()
        })
    };
    assert_eq!(run(&[]), None);
    let violation = run(&[Control::InvalidateAfterLoad]);
    assert!(violation.is_some_and(|message| message.contains("from memory with version 0")));
}
