//! The list of a node's current problems. The node's status, the log lines about problems, the metric and every report
//! for operators come from this list.
//!
//! To add a kind of problem, add a row to [`kinds`]. If the condition can be read from the node's state, raise it in a
//! [`Problems::review`], which also clears it. Otherwise call [`Problems::set`] after each attempt that may fail,
//! and schedule the next attempt. If only traffic reveals the condition, give the kind an expiry instead.

pub(crate) mod kinds;

use std::collections::BTreeMap;
use std::time::Duration;

use authmesh_proto::time::{Moment, Now, Unix};
use authmesh_proto::token_bucket::TokenBucket;
use parking_lot::Mutex;
use serde::Serialize;

pub use kinds::{PROBLEM_KINDS, ProblemKind, ProblemLine};

/// Further problems of a kind are listed when earlier ones end. A node can have thousands of issuers.
const MAX_PER_KIND: u32 = 16;
const MAX_CAUSE_CHARS: usize = 1024;
/// After a burst of [`MAX_PER_KIND`] new problems of a kind, one is logged in this interval.
const NEW_PROBLEM_LOG_INTERVAL: Duration = Duration::from_secs(30);
/// A new cause is logged after it has lasted this long.
const MIN_CAUSE_AGE: Duration = Duration::from_secs(2);
/// The minimum time between two lines about one problem.
const MIN_LOG_INTERVAL: Duration = Duration::from_secs(10);

/// Something that a node knows to be wrong now. `docs/run/troubleshooting.md` lists the kinds.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[non_exhaustive]
#[cfg_attr(
    feature = "schemars",
    derive(schemars::JsonSchema),
    schemars(rename = "HealthProblem")
)]
pub struct Problem {
    /// The stable name of the kind of problem, such as `redis_unavailable`. Later versions may add kinds.
    pub kind: &'static str,
    /// What the problem concerns, such as an issuer or a file. `None` if it concerns the whole node.
    pub subject: Option<String>,
    /// The effect on the node's status.
    pub severity: Severity,
    /// When the problem started, in seconds since the Unix epoch.
    pub since: Unix,
    /// Seconds for which the problem has lasted.
    pub for_seconds: u64,
    /// What is wrong. The text is the same for all problems of a kind.
    pub summary: &'static str,
    /// What the node has observed, such as an error message.
    pub cause: String,
    /// What an operator should do.
    pub remedy: &'static str,
}

/// The effect of a problem on the node's status. The values are ordered from least to most severe.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema), schemars(inline))]
pub enum Severity {
    /// The status stays `ok`. A problem that anyone could cause with invalid tokens is never more than a warning.
    Warning,
    /// The status is `degraded`.
    Degraded,
    /// The status is `blind`.
    Blind,
}

impl Severity {
    /// After this time, a problem that has not changed is logged again.
    const fn reminder_interval(self) -> Duration {
        match self {
            Self::Warning => Duration::MAX,
            Self::Degraded => Duration::from_secs(600),
            Self::Blind => Duration::from_secs(60),
        }
    }
}

/// The current problems of a node, by the name of their kind.
#[derive(Debug, Default)]
pub(crate) struct Problems(Mutex<BTreeMap<&'static str, KindState>>);

#[derive(Debug)]
struct KindState {
    kind: &'static ProblemKind,
    entries: Vec<Entry>,
    /// Limits the lines about problems that keep coming and going.
    log_budget: TokenBucket,
    /// The number of problems that ended before the budget allowed a line.
    left_out: u64,
}

#[derive(Debug)]
struct Entry {
    subject: Option<String>,
    since: Now,
    cause: String,
    cause_since: Moment,
    last_raised: Moment,
    source: Source,
    /// Whether the problem is a normal step of the startup, and therefore is not logged.
    is_expected: bool,
    /// The time and the cause of the last line.
    logged: Option<(Moment, String)>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Source {
    /// The problem lasts until [`Problems::set`] clears it, or until it expires.
    Set,
    /// The problem lasts until a review does not raise it.
    Review,
    /// The running review has not raised the problem yet.
    EarlierReview,
}

/// Collects the problems that a [`Problems::review`] finds.
pub(crate) struct Review<'a> {
    kinds: &'a mut BTreeMap<&'static str, KindState>,
    pub(crate) now: Now,
}

impl Review<'_> {
    pub(crate) fn raise(&mut self, kind: &'static ProblemKind, subject: Option<&str>, cause: &str) {
        self.raise_at_startup(kind, subject, cause, false);
    }

    /// Keeps the problems of a kind that this review cannot judge.
    pub(crate) fn keep(&mut self, kind: &ProblemKind) {
        for entry in self
            .kinds
            .get_mut(kind.name)
            .into_iter()
            .flat_map(|state| &mut state.entries)
        {
            entry.source = Source::Review;
        }
    }

    /// If the problem `is_expected` at this point of the startup, it is listed but not logged.
    pub(crate) fn raise_at_startup(
        &mut self,
        kind: &'static ProblemKind,
        subject: Option<&str>,
        cause: &str,
        is_expected: bool,
    ) {
        let state = self.kinds.entry(kind.name).or_insert_with(|| KindState::new(kind));
        state.raise(self.now, subject, cause, Source::Review, is_expected);
    }
}

impl Problems {
    /// Raises a problem, or clears it if `cause` is `None`.
    pub(crate) fn set(&self, now: Now, kind: &'static ProblemKind, subject: Option<&str>, cause: Option<&str>) {
        let mut kinds = self.0.lock();
        let state = kinds.entry(kind.name).or_insert_with(|| KindState::new(kind));
        match cause {
            Some(cause) => state.raise(now, subject, cause, Source::Set, false),
            None => state.clear(now.boot, |entry| entry.subject.as_deref() == subject),
        }
        state.log_due(now.boot);
    }

    /// Replaces the problems of the last review with those that `find` raises. Returns the whole list, with the most
    /// severe problems first and then the oldest. `find` runs under the list's lock, so that a slow review cannot
    /// overwrite the result of a later one.
    pub(crate) fn review(&self, now: impl FnOnce() -> Now, find: impl FnOnce(&mut Review<'_>)) -> Vec<Problem> {
        let mut kinds = self.0.lock();
        let now = now();

        let entries = kinds.values_mut().flat_map(|state| &mut state.entries);
        for entry in entries.filter(|entry| entry.source == Source::Review) {
            entry.source = Source::EarlierReview;
        }
        find(&mut Review { kinds: &mut kinds, now });

        let mut problems = Vec::new();
        for state in kinds.values_mut() {
            let expiry = state.kind.expiry.unwrap_or(Duration::MAX);
            state.clear(now.boot, |entry| {
                entry.source == Source::EarlierReview || now.boot.since(entry.last_raised) >= expiry
            });
            state.log_due(now.boot);
            problems.extend(state.problems(now.boot));
        }

        problems.sort_by_key(|problem| (std::cmp::Reverse(problem.severity), problem.since));
        problems
    }

    /// The names of the SDK's kinds, and of the other kinds that were ever raised or cleared.
    pub(crate) fn kind_names(&self) -> Vec<&'static str> {
        let mut names: Vec<_> = self.0.lock().keys().copied().collect();
        names.extend(PROBLEM_KINDS.iter().map(|kind| kind.name));
        names.sort_unstable();
        names.dedup();
        names
    }
}

impl KindState {
    fn new(kind: &'static ProblemKind) -> Self {
        Self {
            kind,
            entries: Vec::new(),
            log_budget: TokenBucket::new(MAX_PER_KIND, NEW_PROBLEM_LOG_INTERVAL),
            left_out: 0,
        }
    }

    fn raise(&mut self, now: Now, subject: Option<&str>, cause: &str, source: Source, is_expected: bool) {
        let is_full = self.entries.len() >= MAX_PER_KIND as usize;
        let shortened = || cause.chars().take(MAX_CAUSE_CHARS).collect::<String>();
        match self
            .entries
            .iter_mut()
            .find(|entry| entry.subject.as_deref() == subject)
        {
            Some(entry) => {
                let cause = shortened();
                if entry.cause != cause {
                    entry.cause = cause;
                    entry.cause_since = now.boot;
                }
                entry.source = source;
                entry.is_expected = is_expected;
                entry.last_raised = now.boot;
            }
            None if is_full => {}
            None => self.entries.push(Entry {
                subject: subject.map(str::to_owned),
                since: now,
                cause: shortened(),
                cause_since: now.boot,
                last_raised: now.boot,
                source,
                is_expected,
                logged: None,
            }),
        }
    }

    /// Removes the entries that have ended, and logs the recovery of those that were logged.
    fn clear(&mut self, now: Moment, has_ended: impl Fn(&Entry) -> bool) {
        for entry in self.entries.extract_if(.., |entry| has_ended(entry)) {
            let age = now.since(entry.since.boot);
            if entry.logged.is_some() {
                (self.kind.log)(&ProblemLine {
                    subject: entry.subject.as_deref(),
                    cause: None,
                    seconds: Some(age.as_secs()),
                    left_out: None,
                });
            } else if !entry.is_expected && age >= self.kind.delay {
                self.left_out += 1;
            }
        }
    }

    /// Logs new problems, new causes and reminders.
    fn log_due(&mut self, now: Moment) {
        for entry in self.entries.iter_mut().filter(|entry| !entry.is_expected) {
            let age = now.since(entry.since.boot);
            let is_due = match &entry.logged {
                None => age >= self.kind.delay && self.log_budget.take(now).is_ok(),
                Some((logged_at, logged_cause)) => {
                    let has_new_cause = entry.cause != *logged_cause && now.since(entry.cause_since) >= MIN_CAUSE_AGE;
                    let interval = if has_new_cause {
                        MIN_LOG_INTERVAL
                    } else {
                        self.kind.severity.reminder_interval()
                    };
                    now.since(*logged_at) >= interval
                }
            };

            if is_due {
                let previous_line = entry.logged.replace((now, entry.cause.clone()));
                (self.kind.log)(&ProblemLine {
                    subject: entry.subject.as_deref(),
                    cause: Some(&entry.cause),
                    seconds: previous_line.map(|_| age.as_secs()),
                    left_out: Some(std::mem::take(&mut self.left_out)).filter(|count| *count > 0),
                });
            }
        }
    }

    fn problems(&self, now: Moment) -> impl Iterator<Item = Problem> {
        let kind = self.kind;
        self.entries.iter().filter_map(move |entry| {
            let age = now.since(entry.since.boot);
            (age >= kind.delay).then(|| Problem {
                kind: kind.name,
                subject: entry.subject.clone(),
                severity: kind.severity,
                since: entry.since.wall,
                for_seconds: age.as_secs(),
                summary: kind.summary,
                cause: entry.cause.clone(),
                remedy: kind.remedy,
            })
        })
    }
}

#[cfg(test)]
mod tests;
