//! An exhaustive search through everything that two readers of one node's memory may do, step by step, while statements
//! are applied, rows are evicted or removed, and fills finish. Each reader has a thread cache, which may keep a row
//! that the store has dropped.
//!
//! The model may evict any row at any time, so it covers every choice that mini-moka can make. Each step is a single
//! read or write of shared memory, in an order that all threads see.
//!
//! This is a model of `l1/` and of the checks in `verify/` and `cache/` of `authmesh-core`, kept by hand. If you change
//! their order of steps, change it here too.

use std::collections::{BTreeMap, VecDeque};
use std::io::Write as _;

/// How many rows are created. Later fills respond, but keep nothing.
const ROWS: usize = 4;

/// The rules that a control may disable.
#[derive(Clone, Copy, PartialEq, Debug)]
enum Rule {
    /// A row from a thread cache is checked against the invalidation versions, like any other.
    CacheVersions,
    /// A row from a thread cache is checked against the revocations if the revocation counter has changed, like any
    /// other.
    CacheRevocations,
    /// A row that left the index is flagged, and thread caches check the flag.
    Gone,
    /// Code that applies a revocation changes the map first, then the counter.
    ChangeThenIncrement,
    /// Code that reads loads the counter first, then checks the map.
    LoadThenCheck,
    /// A fill captures its stamps first, then reads its source.
    CaptureThenRead,
}

/// What happens besides two readers, fills and evictions.
#[derive(Clone, Copy)]
struct Scenario {
    name: &'static str,
    /// How many statements invalidate the key, each after a write to the source.
    invalidations: u8,
    /// Whether the token is revoked.
    revocation: bool,
    /// Revocations of other tokens. They raise the counter, but do not concern this token.
    others: u8,
    /// Rows that are removed without a statement.
    removals: u8,
    /// How many reads each reader makes.
    reads: [u8; 2],
    disabled: Option<Rule>,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
struct Row {
    stamp: u8,
    version: u8,
    /// The revocation counter when the row was last checked.
    checked: u8,
    gone: bool,
    /// Whether mini-moka holds it.
    held: bool,
}

/// The next step of a reader.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum ReaderStep {
    Idle,
    /// Its thread cache has this row. It must check whether the row is gone.
    InThreadCache(u8),
    /// The row must be checked. `true`: it came from the thread cache.
    Found(u8, bool),
    Current(u8, bool),
    /// The revocations must be checked. The counter was loaded before.
    Check(u8, u8),
    /// Without [`Rule::LoadThenCheck`]: the revocations were checked, and the counter is loaded now.
    Load(u8),
    /// All checks passed.
    Good(u8),
    Missed,
    /// Stamp and revocation counter.
    Captured(u8, u8),
    /// Without [`Rule::CaptureThenRead`]: the version that was read.
    ReadFirst(u8),
    /// Stamp, revocation counter, version.
    SourceRead(u8, u8, u8),
    /// The row is in the index, in place of another one.
    Inserted(u8, Option<u8>),
    /// mini-moka does not hold the row yet.
    Unheld(u8),
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
struct Reader {
    left: u8,
    cached: Option<u8>,
    at: ReaderStep,
    /// What was in force when this read began: the oldest version that it may return, whether it may return any, and
    /// the rows, as bits, that it must not return.
    min_version: u8,
    is_invalid: bool,
    forbidden_rows: u8,
}

impl Reader {
    const fn idle(left: u8, cached: Option<u8>) -> Self {
        Self {
            left,
            cached,
            at: ReaderStep::Idle,
            min_version: 0,
            is_invalid: false,
            forbidden_rows: 0,
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
struct World {
    source: u8,
    versions: u8,
    in_map: bool,
    revocations: u8,
    rows: [Row; ROWS],
    made: u8,
    index: Option<u8>,
    /// The statements that are applied here invalidate all versions before this one.
    applied: u8,
    revoked: bool,
    /// Rows that were removed, as bits.
    removed: u8,
    /// Whether the source was written but the invalidation is not applied yet.
    writing: bool,
    invalidations: u8,
    /// How many steps of the revocation are done.
    revocation_steps: u8,
    others: u8,
    removals: u8,
    /// The rows that are leaving the index, by eviction and by removal.
    leaving: [Option<u8>; 2],
    readers: [Reader; 2],
}

/// The result of a search.
struct Report {
    states: usize,
    steps: usize,
    violation: Option<Vec<String>>,
}

impl World {
    fn first(scenario: &Scenario) -> Self {
        Self {
            source: 0,
            versions: 0,
            in_map: false,
            revocations: 1,
            rows: [Row::default(); ROWS],
            made: 0,
            index: None,
            applied: 0,
            revoked: false,
            removed: 0,
            writing: false,
            invalidations: scenario.invalidations,
            revocation_steps: 0,
            others: scenario.others,
            removals: scenario.removals,
            leaving: [None; 2],
            readers: scenario.reads.map(|left| Reader::idle(left, None)),
        }
    }

    /// All worlds that one step leads to, each with a description, and whether the step gave a wrong response.
    fn next(&self, scenario: &Scenario) -> Vec<(String, Self, bool)> {
        let mut next = Vec::new();
        self.statements(scenario, &mut next);
        self.others(&mut next);
        self.departures(&mut next);
        for reader in 0..2 {
            self.read(scenario, reader, &mut next);
        }
        next
    }

    fn step(&self, next: &mut Vec<(String, Self, bool)>, what: impl Into<String>, change: impl FnOnce(&mut Self)) {
        let mut world = *self;
        change(&mut world);
        next.push((what.into(), world, false));
    }

    fn statements(&self, scenario: &Scenario, next: &mut Vec<(String, Self, bool)>) {
        if self.invalidations > 0 && !self.writing {
            self.step(next, "the source is written", |world| {
                world.source += 1;
                world.writing = true;
            });
        }
        if self.writing {
            self.step(
                next,
                "the invalidation is applied: the invalidation version is raised",
                |world| {
                    world.versions += 1;
                    world.applied = world.source;
                    world.writing = false;
                    world.invalidations -= 1;
                },
            );
        }
        if scenario.revocation && self.revocation_steps < 2 {
            let change = (self.revocation_steps == 0) == (scenario.disabled != Some(Rule::ChangeThenIncrement));
            let what = if change {
                "the revocation is added to the map"
            } else {
                "the revocation counter is raised"
            };
            self.step(next, what, |world| {
                if change {
                    world.in_map = true;
                } else {
                    world.revocations += 1;
                }
                world.revocation_steps += 1;
                world.revoked = world.revocation_steps == 2;
            });
        }
    }

    fn others(&self, next: &mut Vec<(String, Self, bool)>) {
        if self.others > 0 {
            self.step(next, "another token's revocation raises the counter", |world| {
                world.revocations += 1;
                world.others -= 1;
            });
        }
    }

    /// Rows leave the index, by eviction (0) or removal (1). A row is first flagged as gone, and then leaves the index.
    fn departures(&self, next: &mut Vec<(String, Self, bool)>) {
        for row in 0..self.made {
            if self.rows[usize::from(row)].held && self.leaving[0].is_none() {
                self.step(next, format!("mini-moka evicts row {row}"), |world| {
                    let evicted = &mut world.rows[usize::from(row)];
                    (evicted.held, evicted.gone) = (false, true);
                    world.leaving[0] = Some(row);
                });
            }
        }
        if let (Some(row), None, true) = (self.index, self.leaving[1], self.removals > 0) {
            self.step(next, format!("row {row} is removed"), |world| {
                let held = &mut world.rows[usize::from(row)];
                (held.held, held.gone) = (false, true);
                world.leaving[1] = Some(row);
                world.removals -= 1;
            });
        }
        for (why, leaving) in self.leaving.into_iter().enumerate() {
            let Some(row) = leaving else { continue };
            self.step(next, format!("row {row} leaves the index"), |world| {
                if world.index == Some(row) {
                    world.index = None;
                }
                world.leaving[why] = None;
                if why == 1 {
                    world.removed |= 1 << row;
                }
            });
        }
    }

    fn read(&self, scenario: &Scenario, number: usize, next: &mut Vec<(String, Self, bool)>) {
        let reader = self.readers[number];
        let on = |rule| scenario.disabled != Some(rule);
        let mut go = |what: &str, at: ReaderStep| {
            self.step(next, format!("reader {number} {what}"), |world| {
                world.readers[number].at = at
            });
        };
        match reader.at {
            ReaderStep::Idle if reader.left == 0 => {}
            ReaderStep::Idle => self.step(next, format!("reader {number} begins"), |world| {
                let begun = &mut world.readers[number];
                begun.left -= 1;
                (begun.min_version, begun.is_invalid, begun.forbidden_rows) =
                    (self.applied, self.revoked, self.removed);
                begun.at = match (reader.cached, self.index) {
                    (Some(row), _) => ReaderStep::InThreadCache(row),
                    (None, Some(row)) => ReaderStep::Found(row, false),
                    (None, None) => ReaderStep::Missed,
                };
            }),
            ReaderStep::InThreadCache(row) => {
                if on(Rule::Gone) && self.rows[usize::from(row)].gone {
                    self.step(
                        next,
                        format!("reader {number} drops row {row} and reads the index"),
                        |world| {
                            let begun = &mut world.readers[number];
                            begun.cached = None;
                            begun.at = self
                                .index
                                .map_or(ReaderStep::Missed, |row| ReaderStep::Found(row, false));
                        },
                    );
                } else {
                    go("finds it in its thread cache", ReaderStep::Found(row, true));
                }
            }
            ReaderStep::Found(row, in_cache) => {
                let current = self.rows[usize::from(row)].stamp == self.versions;
                if current || (in_cache && !on(Rule::CacheVersions)) {
                    go(
                        "finds the invalidation version unchanged",
                        ReaderStep::Current(row, in_cache),
                    );
                } else {
                    self.step(next, format!("reader {number} finds row {row} void"), |world| {
                        world.rows[usize::from(row)].gone = true;
                        if world.index == Some(row) {
                            world.index = None;
                        }
                        world.readers[number].cached = None;
                        world.readers[number].at = ReaderStep::Missed;
                    });
                }
            }
            ReaderStep::Current(row, in_cache) => {
                if (in_cache && !on(Rule::CacheRevocations)) || self.rows[usize::from(row)].checked == self.revocations
                {
                    go("finds the revocation counter unchanged", ReaderStep::Good(row));
                } else if on(Rule::LoadThenCheck) {
                    go("loads the revocation counter", ReaderStep::Check(row, self.revocations));
                } else if self.in_map {
                    self.respond(next, number, "refuses: revoked", None);
                } else {
                    go("checks the revocations", ReaderStep::Load(row));
                }
            }
            ReaderStep::Check(row, revocations) => {
                if self.in_map {
                    self.respond(next, number, "refuses: revoked", None);
                } else {
                    self.stamped(next, number, row, revocations);
                }
            }
            ReaderStep::Load(row) => self.stamped(next, number, row, self.revocations),
            ReaderStep::Good(row) => self.serve(scenario, next, number, row),
            ReaderStep::Missed if on(Rule::CaptureThenRead) => go(
                "captures its stamps",
                ReaderStep::Captured(self.versions, self.revocations),
            ),
            ReaderStep::Missed => go("reads the source", ReaderStep::ReadFirst(self.source)),
            ReaderStep::ReadFirst(version) => go(
                "captures its stamps",
                ReaderStep::SourceRead(self.versions, self.revocations, version),
            ),
            ReaderStep::Captured(stamp, revocations) => go(
                "reads the source",
                ReaderStep::SourceRead(stamp, revocations, self.source),
            ),
            ReaderStep::SourceRead(stamp, revocations, version) => {
                if self.in_map {
                    self.respond(next, number, "refuses: revoked", None);
                } else if usize::from(self.made) == ROWS {
                    self.respond(next, number, "answers and keeps nothing", Some((version, None)));
                } else {
                    self.step(
                        next,
                        format!("reader {number} adds row {} to the index", self.made),
                        |world| {
                            world.rows[usize::from(self.made)] = Row {
                                stamp,
                                version,
                                checked: revocations,
                                ..Row::default()
                            };
                            world.readers[number].at = ReaderStep::Inserted(self.made, self.index);
                            world.index = Some(self.made);
                            world.made += 1;
                        },
                    );
                }
            }
            ReaderStep::Inserted(row, former) => {
                self.step(
                    next,
                    format!("reader {number} flags the replaced row as gone"),
                    |world| {
                        if let Some(former) = former {
                            world.rows[usize::from(former)].gone = true;
                            world.rows[usize::from(former)].held = false;
                        }
                        world.readers[number].at = ReaderStep::Unheld(row);
                    },
                );
            }
            ReaderStep::Unheld(row) => {
                let mut held = *self;
                held.rows[usize::from(row)].held = true;
                let version = self.rows[usize::from(row)].version;
                held.respond(
                    next,
                    number,
                    "gives the row to mini-moka and answers",
                    Some((version, None)),
                );
            }
        }
    }

    fn stamped(&self, next: &mut Vec<(String, Self, bool)>, number: usize, row: u8, revocations: u8) {
        self.step(
            next,
            format!("reader {number} stamps row {row} with counter {revocations}"),
            |world| {
                world.rows[usize::from(row)].checked = revocations;
                world.readers[number].at = ReaderStep::Good(row);
            },
        );
    }

    /// Responds with a row. The thread cache may keep the row unless it is flagged as gone.
    fn serve(&self, scenario: &Scenario, next: &mut Vec<(String, Self, bool)>, number: usize, row: u8) {
        let held = self.rows[usize::from(row)];
        self.respond(next, number, "answers", Some((held.version, Some(row))));
        let is_gone = held.gone && scenario.disabled != Some(Rule::Gone);
        if self.readers[number].cached != Some(row) && !is_gone {
            let mut kept = *self;
            kept.readers[number].cached = Some(row);
            kept.respond(
                next,
                number,
                "answers and keeps it in its thread cache",
                Some((held.version, Some(row))),
            );
        }
    }

    /// Ends a read. `given`: the version, and the row in memory that it came from.
    fn respond(
        &self,
        next: &mut Vec<(String, Self, bool)>,
        number: usize,
        what: &str,
        given: Option<(u8, Option<u8>)>,
    ) {
        let reader = self.readers[number];
        let violation = given.is_some_and(|(version, row)| {
            let removed = row.is_some_and(|row| reader.forbidden_rows & (1 << row) != 0);
            version < reader.min_version || reader.is_invalid || removed
        });
        let mut world = *self;
        world.readers[number] = Reader::idle(reader.left, reader.cached);
        next.push((format!("reader {number} {what}: {given:?}"), world, violation));
    }
}

/// Visits all worlds. Ends at the first wrong response, and returns a shortest path to it.
fn explore(scenario: &Scenario) -> Report {
    let first = World::first(scenario);
    let mut from: BTreeMap<World, Option<(World, String)>> = BTreeMap::from([(first, None)]);
    let mut open = VecDeque::from([first]);
    let mut steps = 0;
    while let Some(world) = open.pop_front() {
        for (what, next, violation) in world.next(scenario) {
            steps += 1;
            if violation {
                let mut path = vec![what];
                let mut at = world;
                while let Some(Some((before, what))) = from.get(&at) {
                    path.push(what.clone());
                    at = *before;
                }
                path.reverse();
                return Report {
                    states: from.len(),
                    steps,
                    violation: Some(path),
                };
            }
            if let std::collections::btree_map::Entry::Vacant(vacant) = from.entry(next) {
                vacant.insert(Some((world, what)));
                open.push_back(next);
            }
        }
    }
    Report {
        states: from.len(),
        steps,
        violation: None,
    }
}

fn report_coverage(scenario: &Scenario, report: &Report) {
    let found = report
        .violation
        .as_ref()
        .map_or("clean".to_owned(), |path| format!("wrong after {} steps", path.len()));
    let Report { states, steps, .. } = report;
    let disabled = scenario
        .disabled
        .map_or(String::new(), |rule| format!(", without {rule:?}"));
    // Written directly to the terminal, so that the coverage is also visible if the test passes.
    let _ = writeln!(
        std::io::stderr(),
        "thread cache explorer: {states:>8} states, {steps:>9} steps: {}{disabled}: {found}",
        scenario.name
    );
}

const ONE_INVALIDATION: Scenario = Scenario {
    name: "one invalidation",
    invalidations: 1,
    revocation: false,
    others: 0,
    removals: 0,
    reads: [3, 2],
    disabled: None,
};
const TWO_INVALIDATIONS: Scenario = Scenario {
    name: "two invalidations",
    invalidations: 2,
    reads: [3, 1],
    ..ONE_INVALIDATION
};
const ONE_REVOCATION: Scenario = Scenario {
    name: "one revocation",
    invalidations: 0,
    revocation: true,
    ..ONE_INVALIDATION
};
const TWO_REVOCATIONS: Scenario = Scenario {
    name: "one revocation, and one of another token",
    others: 1,
    reads: [3, 1],
    ..ONE_REVOCATION
};
const BOTH: Scenario = Scenario {
    name: "one revocation, one invalidation",
    revocation: true,
    reads: [3, 1],
    ..ONE_INVALIDATION
};
const REMOVED: Scenario = Scenario {
    name: "one row is removed",
    invalidations: 0,
    removals: 1,
    ..ONE_INVALIDATION
};

#[test]
fn no_thread_cache_serves_a_row_that_was_already_invalid() {
    for scenario in [
        ONE_INVALIDATION,
        TWO_INVALIDATIONS,
        ONE_REVOCATION,
        TWO_REVOCATIONS,
        BOTH,
        REMOVED,
    ] {
        let report = explore(&scenario);
        report_coverage(&scenario, &report);
        if let Some(path) = report.violation {
            panic!("{}:\n{}", scenario.name, path.join("\n"));
        }
    }
}

/// Thread caches need the flag only for rows that are removed without a statement.
#[test]
fn stamps_alone_enforce_statements_in_thread_caches() {
    for scenario in [
        ONE_INVALIDATION,
        TWO_INVALIDATIONS,
        ONE_REVOCATION,
        TWO_REVOCATIONS,
        BOTH,
    ] {
        let scenario = Scenario {
            disabled: Some(Rule::Gone),
            ..scenario
        };
        let report = explore(&scenario);
        report_coverage(&scenario, &report);
        assert_eq!(report.violation, None, "{}", scenario.name);
    }
}

#[test]
fn the_search_finds_a_fault_without_each_rule() {
    let controls = [
        (ONE_INVALIDATION, Rule::CacheVersions),
        (ONE_REVOCATION, Rule::CacheRevocations),
        (REMOVED, Rule::Gone),
        (ONE_REVOCATION, Rule::ChangeThenIncrement),
        (TWO_REVOCATIONS, Rule::LoadThenCheck),
        (ONE_INVALIDATION, Rule::CaptureThenRead),
    ];
    for (scenario, rule) in controls {
        let scenario = Scenario {
            disabled: Some(rule),
            ..scenario
        };
        let report = explore(&scenario);
        report_coverage(&scenario, &report);
        assert!(
            report.violation.is_some(),
            "{}: the search finds no fault without {rule:?}",
            scenario.name
        );
    }
}
