//! Sums up the reports of followers by their name. A *service* is a name in `server.followers`, and a *worker* is one
//! of its processes.
//!
//! Workers report to a node because workers that share a port cannot be scraped one by one. There is no label for a
//! process or a version, because a follower could then create any number of time series.

mod report;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::time::Duration;

use authmesh_core::proto::time::Unix;
use parking_lot::Mutex;
use schemars::JsonSchema;
use serde::Serialize;
use tokio::time::Instant;

use self::report::Counts;
pub(crate) use self::report::Report;

/// A worker counts as running for this long after a report. Workers report every 10 s.
const RUNNING_FOR: Duration = Duration::from_secs(30);
/// How long the node remembers a worker's counts, so that a repeated report adds nothing.
const REMEMBERED_FOR: Duration = Duration::from_secs(600);
/// These limits apply to each service. A node has no more streams than [`MAX_WORKERS`].
const MAX_WORKERS: usize = 4096;
const MAX_REASONS: usize = 48;
const MAX_REASON_CHARS: usize = 40;
const MAX_LISTED_PACKAGES: usize = 8;
const OTHER_REASON: &str = "other";

#[derive(Debug, Default)]
pub(crate) struct Services(Mutex<BTreeMap<String, Service>>);

#[derive(Debug)]
struct Service {
    totals: Counts,
    /// The rejections that this node has decided, and therefore also counts itself.
    rejected_by_node: BTreeMap<&'static str, u64>,
    workers: HashMap<String, Worker>,
    last_running_report: Option<Unix>,
    last_closing_report: Option<Unix>,
}

#[derive(Debug)]
struct Worker {
    sequence: u64,
    reported_at: Instant,
    /// The counts that are in the sums of this node or of another one.
    counted: Counts,
    package: String,
    cached: u64,
    cache_bytes: Option<u64>,
    revocation_bytes: Option<u64>,
    is_coherent: bool,
    has_closed: bool,
}

/// What the workers of a service have reported to this node.
#[derive(Debug, Serialize, JsonSchema)]
#[schemars(inline)]
pub(crate) struct ServiceSummary {
    /// The service's name in `server.followers`.
    pub(super) name: String,
    /// Number of processes that have reported in the last 30 s, and have not closed.
    pub(super) workers: u64,
    /// Number of those workers that are blind.
    pub(super) blind_workers: u64,
    /// Number of tokens in the caches of those workers.
    pub(super) cached: u64,
    /// Approximate memory of those caches, in bytes. `None` if no worker reports it.
    pub(super) cache_bytes: Option<u64>,
    /// The same for the revocations of those workers.
    pub(super) revocation_bytes: Option<u64>,
    /// The packages and versions of those workers, such as `python 0.1.0`. At most 8 are listed.
    packages: Vec<String>,
    /// Number of open streams.
    pub(super) streams: u64,
    /// The sums since the node started.
    pub(super) counts: Counts,
    /// When a running worker last reported, in seconds since the Unix epoch.
    pub(super) last_running_report: Option<Unix>,
    /// When a worker last reported that it was closing.
    pub(super) last_closing_report: Option<Unix>,
}

impl Services {
    /// Keeps exactly the services with these names, and forgets the workers that have long been silent.
    pub(crate) fn retain(&self, names: &BTreeSet<&str>, now: Instant) {
        let mut services = self.0.lock();
        services.retain(|name, _| names.contains(name.as_str()));
        for name in names {
            let workers = &mut services.entry((*name).to_owned()).or_default().workers;
            workers.retain(|_, worker| now - worker.reported_at < REMEMBERED_FOR);
        }
    }

    /// Adds what is new in a report of an authenticated follower. Returns that increase.
    pub(crate) fn record(&self, name: &str, report: Report, now: Instant, wall: Unix) -> Counts {
        self.0
            .lock()
            .entry(name.to_owned())
            .or_default()
            .record(report, now, wall)
    }

    pub(crate) fn count_rejection_by_node(&self, name: &str, reason: &'static str) {
        if let Some(service) = self.0.lock().get_mut(name) {
            *service.rejected_by_node.entry(reason).or_default() += 1;
        }
    }

    /// Adds the rejections that only the services know to those of the node.
    pub(crate) fn add_rejections(&self, by_reason: &mut BTreeMap<String, u64>) {
        for service in self.0.lock().values() {
            for (reason, reported) in &service.totals.rejections {
                let counted = service.rejected_by_node.get(reason.as_str()).copied().unwrap_or(0);
                let sum = by_reason.entry(reason.clone()).or_default();
                *sum = sum.saturating_add(reported.saturating_sub(counted));
            }
        }
    }

    /// Ordered by name. `streams` has the number of open streams for each name.
    pub(crate) fn summaries(&self, streams: &BTreeMap<String, u64>, now: Instant) -> Vec<ServiceSummary> {
        self.0
            .lock()
            .iter()
            .map(|(name, service)| service.summary(name, streams, now))
            .collect()
    }
}

impl Default for Service {
    fn default() -> Self {
        Self {
            totals: Counts {
                rejections: [(OTHER_REASON.to_owned(), 0)].into(),
                ..Counts::default()
            },
            rejected_by_node: BTreeMap::new(),
            workers: HashMap::new(),
            last_running_report: None,
            last_closing_report: None,
        }
    }
}

impl Service {
    fn summary(&self, name: &str, streams: &BTreeMap<String, u64>, now: Instant) -> ServiceSummary {
        let running: Vec<_> = self
            .workers
            .values()
            .filter(|worker| !worker.has_closed && now - worker.reported_at < RUNNING_FOR)
            .collect();
        let packages: BTreeSet<_> = running.iter().map(|worker| &worker.package).collect();

        ServiceSummary {
            name: name.to_owned(),
            workers: running.len() as u64,
            blind_workers: running.iter().filter(|worker| !worker.is_coherent).count() as u64,
            cached: running.iter().map(|worker| worker.cached).fold(0, u64::saturating_add),
            cache_bytes: running
                .iter()
                .filter_map(|worker| worker.cache_bytes)
                .reduce(u64::saturating_add),
            revocation_bytes: running
                .iter()
                .filter_map(|worker| worker.revocation_bytes)
                .reduce(u64::saturating_add),
            packages: packages.into_iter().take(MAX_LISTED_PACKAGES).cloned().collect(),
            streams: streams.get(name).copied().unwrap_or(0),
            counts: self.totals.clone(),
            last_running_report: self.last_running_report,
            last_closing_report: self.last_closing_report,
        }
    }

    fn record(&mut self, report: Report, now: Instant, wall: Unix) -> Counts {
        let known = self.workers.get(&report.process);
        if known.is_some_and(|worker| report.sequence <= worker.sequence) {
            return Counts::default();
        }

        let mut increase = self.with_bounded_reasons(report.counts);
        let mut counted = self.with_bounded_reasons(report.acknowledged);
        match self.workers.get(&report.process) {
            Some(worker) => counted.combine(&worker.counted, u64::max),
            None => self.make_room(),
        }
        increase.combine(&counted, u64::saturating_sub);
        counted.combine(&increase, u64::saturating_add);
        self.totals.combine(&increase, u64::saturating_add);

        if report.closing {
            self.last_closing_report = Some(wall);
        } else {
            self.last_running_report = Some(wall);
        }
        let worker = Worker {
            sequence: report.sequence,
            reported_at: now,
            counted,
            package: format!("{} {}", report.package, report.version),
            cached: report.cached,
            cache_bytes: report.cache_bytes,
            revocation_bytes: report.revocation_bytes,
            is_coherent: report.coherent,
            has_closed: report.closing,
        };
        self.workers.insert(report.process, worker);
        increase
    }

    /// Each reason becomes a time series. Malformed reasons and those beyond the limit count as [`OTHER_REASON`].
    fn with_bounded_reasons(&mut self, mut counts: Counts) -> Counts {
        let known = &mut self.totals.rejections;
        for (mut reason, count) in std::mem::take(&mut counts.rejections) {
            if known.len() < MAX_REASONS && is_reason(&reason) {
                known.entry(reason.clone()).or_default();
            } else if !known.contains_key(&reason) {
                reason = OTHER_REASON.to_owned();
            }
            let sum = counts.rejections.entry(reason).or_default();
            *sum = sum.saturating_add(count);
        }
        counts
    }

    /// A forgotten worker is still counted correctly, because its next report says what was acknowledged.
    fn make_room(&mut self) {
        if self.workers.len() >= MAX_WORKERS
            && let Some((process, _)) = self.workers.iter().min_by_key(|(_, worker)| worker.reported_at)
        {
            let process = process.clone();
            self.workers.remove(&process);
        }
    }
}

fn is_reason(text: &str) -> bool {
    (1..=MAX_REASON_CHARS).contains(&text.len())
        && text
            .bytes()
            .all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'_'))
}

#[cfg(test)]
mod tests;
