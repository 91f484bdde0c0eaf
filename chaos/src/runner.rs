//! Runs one scenario: starts its processes and load, injects faults, takes measurements, and checks the history.

use std::any::Any;
use std::future::{Future, poll_fn};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::{Pin, pin};
use std::task::Poll;
use std::time::{Duration, Instant};

use authmesh_test_support::repository;
use authmesh_test_support::rng::Rng;
use serde::{Deserialize, Serialize};

use crate::busy::PhaseRow;
use crate::checker::{self, Bounds, Findings};
use crate::deployment::{ClusterSpec, Deployment};
use crate::history::{Decision, Event, EventKind, Recorder};
use crate::load::Load;

/// The duration of a node's lease.
pub const LEASE: Duration = Duration::from_secs(3);
/// How long the load runs before the first fault, so that nodes fetch the JWKS and fill their caches.
const WARM_UP: Duration = Duration::from_secs(2);
/// How long a node may accept a revoked token without reporting that it is blind. The sum of the lease (3 s), the
/// longest Redis failover (2.6 s with a node timeout of 1 s), the interval at which nodes compare log positions (1 s),
/// and 0.5 s for the request itself on a busy machine.
pub const MAX_STALENESS: Duration = Duration::from_millis(7_100);

/// For how long after the failure of one node a worker may give no verdict, if another node is coherent.
pub const MAX_FAILOVER: Duration = Duration::from_secs(5);

/// How many times a scenario is tried while it is [`Status::NotStaged`].
pub const MAX_ATTEMPTS: usize = 3;

#[derive(Debug)]
pub struct Scenario {
    /// Its number in the documentation.
    pub number: &'static str,
    /// Its name on the command line.
    pub name: &'static str,
    /// A description of the fault.
    pub fault: &'static str,
    /// The expected behaviour.
    pub expected: &'static str,
    /// The processes and the network that it needs.
    pub spec: fn() -> ClusterSpec,
    /// Injects the faults.
    pub run: fn(&mut RunningScenario) -> ScenarioFuture<'_>,
}

pub type ScenarioFuture<'a> = Pin<Box<dyn Future<Output = ()> + 'a>>;

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Measurement {
    pub name: String,
    pub value: f64,
    pub unit: String,
    /// The largest value that meets the goal, if there is one.
    pub limit: Option<f64>,
    /// Whether the limit is guaranteed. Otherwise it is a performance goal, which a busy machine may miss.
    #[serde(rename = "promise")]
    pub is_guaranteed: bool,
}

// Names of the measurements that every scenario reports.
const UNANSWERED: &str = "requests on ordinary routes without a verdict";
const UNANSWERED_AT_WORKERS: &str = "requests on ordinary routes of workers without a verdict";
const MEMORY: &str = "memory growth of a node";
const FILES: &str = "additional open files of a node";

impl Measurement {
    /// Whether every scenario reports this measurement.
    pub fn is_common(&self) -> bool {
        [UNANSWERED, UNANSWERED_AT_WORKERS, MEMORY, FILES].contains(&self.name.as_str())
    }

    pub fn is_within_limit(&self) -> bool {
        self.limit.is_none_or(|limit| self.value <= limit)
    }
}

/// A member of the cluster, as reported by a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    pub origin: String,
    pub is_self: bool,
    pub is_alive_in_swim: bool,
    /// Whether Redis or SWIM show a sign of life. Remains true for about 35 s after the member dies.
    pub live: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FaultEvidence {
    pub fault: String,
    /// Empty if the fault did not happen.
    #[serde(rename = "proof")]
    pub evidence: String,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Outcome {
    /// Why it was skipped. Empty if it ran.
    pub skipped: String,
    /// Why the intended fault did not happen, so that the scenario proves nothing. Empty if it happened.
    #[serde(default)]
    pub not_staged: String,
    /// Violations that the checker or the scenario itself found, and statistics.
    pub findings: Findings,
    pub faults: Vec<FaultEvidence>,
    #[serde(rename = "figures")]
    pub measurements: Vec<Measurement>,
    /// Empty unless this is the scenario [`busy`](crate::busy).
    #[serde(default)]
    pub phases: Vec<PhaseRow>,
    /// JWKS and discovery requests that reached the identity providers.
    pub idp_calls: u64,
    /// Milliseconds from the end of the last fault until the cluster was healthy.
    pub healed_in: u64,
    #[serde(skip)]
    pub history: Vec<Event>,
}

impl Outcome {
    pub fn passed(&self) -> bool {
        self.findings.violations.is_empty()
    }

    /// What the outcome proves. A violation counts even if the intended fault did not happen.
    pub fn status(&self) -> Status {
        if !self.passed() {
            Status::Violated
        } else if !self.skipped.is_empty() {
            Status::Skipped
        } else if !self.not_staged.is_empty() {
            Status::NotStaged
        } else {
            Status::Passed
        }
    }
}

/// What the outcome of a scenario proves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Status {
    /// The fault happened, and no rule was violated.
    Passed,
    /// A rule was violated.
    Violated,
    /// No rule was violated, but the fault did not happen.
    NotStaged,
    /// The machine cannot run the scenario.
    Skipped,
}

/// Runs a scenario again while its fault could not be staged, up to [`MAX_ATTEMPTS`] times in all. Returns the last
/// outcome. An attempt with a violation is never repeated.
pub fn run_until_staged(mut attempt: impl FnMut() -> Outcome) -> Outcome {
    let mut outcome = attempt();
    for _ in 1..MAX_ATTEMPTS {
        if outcome.status() != Status::NotStaged {
            break;
        }
        eprintln!("not staged, trying again: {}", outcome.not_staged);
        outcome = attempt();
    }
    outcome
}

#[derive(Debug)]
pub struct RunningScenario {
    /// The processes and their network.
    pub deployment: Deployment,
    pub load: Load,
    pub rng: Rng,
    /// Records the history.
    pub recorder: Recorder,
    /// How long the scenario with random faults runs, in minutes. Other scenarios ignore it.
    pub minutes: f64,
    outcome: Outcome,
    /// The limits that the checker enforces.
    bounds: Bounds,
    /// Set by [`RunningScenario::tolerate_errors`].
    tolerates_errors: bool,
    /// Set by [`RunningScenario::expect_failover`].
    expects_failover: bool,
    /// Resources of each process before the first fault.
    initial_resources: Vec<Resources>,
}

#[derive(Clone, Copy, Debug)]
struct Resources {
    pid: u32,
    resident_kib: u64,
    files: u64,
}

/// Returns `evidence` if the fault happened, else an empty string.
pub fn evidence_if(happened: bool, evidence: String) -> String {
    if happened { evidence } else { String::new() }
}

/// A fault in progress.
#[must_use]
#[derive(Debug)]
pub struct Fault {
    name: String,
    began: Instant,
}

pub(crate) async fn catch_panic(work: impl Future<Output = ()>) -> Result<(), String> {
    let mut work = pin!(work);
    let guarded = poll_fn(|context| {
        let poll = catch_unwind(AssertUnwindSafe(|| work.as_mut().poll(context)));
        poll.map_or_else(|panic| Poll::Ready(Err(panic_message(&*panic))), |poll| poll.map(Ok))
    });
    guarded.await
}

/// The first line of a panic message. The rest is usually the log of a process, which has already been printed.
pub fn panic_message(panic: &(dyn Any + Send)) -> String {
    let message = panic.downcast_ref::<String>().map(String::as_str);
    let message = message.or_else(|| panic.downcast_ref::<&str>().copied());
    message
        .and_then(|message| message.lines().next())
        .unwrap_or("panicked without a message")
        .to_owned()
}

impl RunningScenario {
    /// Starts all processes, runs a scenario and checks its history, even if it panics (for example after a timeout).
    pub async fn run(definition: &Scenario, seed: u64, minutes: f64, recorder: Recorder) -> Outcome {
        let spec = (definition.spec)();
        let deployment = match Deployment::start(spec, &recorder, seed).await {
            Ok(deployment) => deployment,
            Err(reason) => {
                return Outcome {
                    skipped: reason,
                    ..Outcome::default()
                };
            }
        };
        let mut load = Load::new(&deployment, &recorder).await;
        load.start(seed);
        let mut scenario = Self {
            deployment,
            load,
            // The 3 is arbitrary. It makes this generator independent of others with the same seed.
            rng: Rng::new(seed, &[3]),
            recorder,
            minutes,
            outcome: Outcome::default(),
            bounds: Bounds {
                max_staleness: MAX_STALENESS,
            },
            tolerates_errors: false,
            expects_failover: false,
            initial_resources: Vec::new(),
        };
        scenario.wait(WARM_UP).await;
        scenario.initial_resources = scenario.resources();
        let run = async {
            (definition.run)(&mut scenario).await;
            scenario.settle().await;
        };
        let result = catch_panic(run).await;
        // Wait for pending responses, which belong to the history.
        scenario.load.stop().await;
        scenario.conclude(result)
    }

    /// Waits while the load continues.
    pub async fn wait(&self, time: Duration) {
        tokio::time::sleep(time).await;
    }

    pub fn begin_fault(&self, name: &str) -> Fault {
        Fault {
            name: name.to_owned(),
            began: Instant::now(),
        }
    }

    /// Records that a fault is over, with evidence that it happened. With empty evidence, the scenario is not staged:
    /// without a fault, it tests nothing.
    pub fn end_fault(&mut self, fault: Fault, evidence: impl Into<String>) {
        let name = fault.name;
        let evidence = evidence.into();
        if evidence.is_empty() {
            self.set_not_staged(format!("{name}: the fault did not happen"));
        }
        self.outcome.faults.push(FaultEvidence {
            fault: name.clone(),
            evidence,
        });
        self.recorder.record_since(fault.began, None, EventKind::Fault { name });
    }

    /// Records that the intended fault did not happen, for a reason outside of authmesh. Keeps the first reason.
    pub fn set_not_staged(&mut self, reason: String) {
        if self.outcome.not_staged.is_empty() {
            self.outcome.not_staged = reason;
        }
    }

    /// Reports a violation that the scenario itself found.
    pub fn report_violation(&mut self, rule: &str, what: String) {
        self.outcome.findings.violations.push(checker::Violation {
            rule: rule.to_owned(),
            what,
        });
    }

    pub fn check(&mut self, is_ok: bool, rule: &str, describe: impl FnOnce() -> String) {
        if !is_ok {
            self.report_violation(rule, describe());
        }
    }

    /// Adds a measurement with an optional performance goal. Missing it is reported but is no violation.
    pub fn record_value(&mut self, name: &str, value: f64, unit: &str, limit: Option<f64>) {
        self.add_measurement(name, value, unit, limit, false);
    }

    /// Adds a duration, rounded to 0.1 ms, with an optional performance goal.
    pub fn record_duration(&mut self, name: &str, value: Duration, limit: Option<Duration>) {
        let ms = |time: Duration| (time.as_secs_f64() * 10_000.0).round() / 10.0;
        self.add_measurement(name, ms(value), "ms", limit.map(ms), false);
    }

    /// Adds a count with a limit that is guaranteed, even on a busy machine.
    #[allow(clippy::cast_precision_loss)]
    pub fn record_count(&mut self, name: &str, value: u64, limit: u64) {
        self.add_measurement(name, value as f64, "", Some(limit as f64), true);
    }

    pub fn record_phase(&mut self, row: PhaseRow) {
        self.outcome.phases.push(row);
    }

    fn add_measurement(&mut self, name: &str, value: f64, unit: &str, limit: Option<f64>, is_guaranteed: bool) {
        let name = name.to_owned();
        let unit = unit.to_owned();
        let measurement = Measurement {
            name,
            value,
            unit,
            limit,
            is_guaranteed,
        };
        if is_guaranteed && !measurement.is_within_limit() {
            let name = &measurement.name;
            let limit = limit.unwrap_or_default();
            self.report_violation("figure", format!("{name}: {value}, but at most {limit} is promised"));
        }
        self.outcome.measurements.push(measurement);
    }

    /// Tolerates 503s and missing responses on non-sensitive routes, for faults that make verification impossible.
    pub fn tolerate_errors(&mut self) {
        self.tolerates_errors = true;
    }

    /// Replaces [`MAX_STALENESS`], for a fault that has another documented bound.
    pub fn set_max_staleness(&mut self, bound: Duration) {
        self.bounds.max_staleness = bound;
    }

    /// Declares that one server stays coherent. The workers' sensitive routes and sign-outs may then fail for
    /// [`MAX_FAILOVER`] after each fault begins, and at no other time.
    pub fn expect_failover(&mut self) {
        self.expects_failover = true;
    }

    /// Applies the rule of [`RunningScenario::expect_failover`] to the history so far.
    #[allow(clippy::cast_precision_loss)]
    pub fn check_failover(&mut self) {
        let micros = checker::failover_time(&self.recorder.events(), &self.findings().worker_failures);
        let name = "from a fault to the last failure at a worker";
        let limit = Some(MAX_FAILOVER.as_secs_f64() * 1e3);
        self.add_measurement(name, micros.div_ceil(1_000) as f64, "ms", limit, true);
    }

    /// The events of the nodes, without those of the workers.
    fn node_events(&self) -> Vec<Event> {
        let mut events = self.recorder.events();
        events.retain(|event| event.node.is_some_and(|node| node < self.deployment.spec.nodes));
        events
    }

    /// Waits for a condition and returns how long it took. After `deadline`, panics with the description `goal`.
    pub async fn until(&self, goal: &str, deadline: Duration, mut is_met: impl AsyncFnMut() -> bool) -> Duration {
        let began = Instant::now();
        while !is_met().await {
            assert!(
                began.elapsed() < deadline,
                "timed out after {} s: {goal}",
                deadline.as_secs()
            );
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        began.elapsed()
    }

    /// A number from `/v1/stats` of a node, selected by a JSON pointer. 0 if the node does not respond.
    pub async fn stat(&self, node: usize, pointer: &str) -> u64 {
        let stats = self.load.client(node).admin("/v1/stats").await;
        stats.and_then(|stats| stats.pointer(pointer)?.as_u64()).unwrap_or(0)
    }

    /// The sum of [`RunningScenario::stat`] over all running nodes.
    pub async fn stats(&self, pointer: &str) -> u64 {
        let mut sum = 0;
        for node in self.deployment.fleet.running() {
            sum += self.stat(node, pointer).await;
        }
        sum
    }

    /// The quantile `fraction` (0 to 1) of the response times since an instant. Event times are in microseconds.
    pub fn latency(&self, since: Instant, fraction: f64) -> Duration {
        let since = self.recorder.micros_at(since);
        let mut latencies: Vec<u64> = Vec::new();
        for event in self.node_events() {
            if event.from >= since && matches!(event.what, EventKind::Verify { .. }) {
                latencies.push(event.to - event.from);
            }
        }
        latencies.sort_unstable();
        Duration::from_micros(checker::quantile(&latencies, fraction).unwrap_or(0))
    }

    /// Time from `since` until the last 503 on a sensitive route, which shows a blind node. Zero if there was none.
    pub fn blind_for(&self, since: Instant) -> Duration {
        let since = self.recorder.micros_at(since);
        let failed_at = |event: &Event| match event.what {
            EventKind::Verify {
                sensitive: true,
                decision: Decision::Unavailable,
                ..
            } => Some(event.from.checked_sub(since)?),
            _ => None,
        };
        Duration::from_micros(self.node_events().iter().filter_map(failed_at).max().unwrap_or(0))
    }

    /// Time from `since` until the node last accepted a token on a sensitive route, which only a coherent node does.
    pub fn coherent_for(&self, node: usize, since: Instant) -> Duration {
        let since = self.recorder.micros_at(since);
        let accepted_at = |event: &Event| match event.what {
            EventKind::Verify {
                sensitive: true,
                decision: Decision::Accepted,
                ..
            } if event.node == Some(node) => event.to.checked_sub(since),
            _ => None,
        };
        Duration::from_micros(self.node_events().iter().filter_map(accepted_at).max().unwrap_or(0))
    }

    /// Number of accepted tokens since an instant, including those that a blind node accepted.
    pub fn accepted_since(&self, since: Instant) -> u64 {
        self.accepted_between(since, Instant::now())
    }

    /// Number of accepted tokens whose requests were sent between two instants, including those at blind nodes.
    pub fn accepted_between(&self, since: Instant, until: Instant) -> u64 {
        let period = self.recorder.micros_at(since)..=self.recorder.micros_at(until);
        let is_accepted = |event: &&Event| {
            period.contains(&event.from)
                && matches!(
                    event.what,
                    EventKind::Verify {
                        decision: Decision::Accepted | Decision::AcceptedBlind,
                        ..
                    }
                )
        };
        self.node_events().iter().filter(is_accepted).count() as u64
    }

    /// How often a text occurs in the logs of all nodes.
    pub fn count_in_logs(&mut self, text: &str) -> usize {
        let nodes = 0..self.deployment.fleet.count();
        nodes
            .map(|node| {
                self.deployment
                    .fleet
                    .node_mut(node)
                    .process()
                    .log()
                    .matches(text)
                    .count()
            })
            .sum()
    }

    /// The members that a node knows, including itself.
    pub async fn members(&self, node: usize) -> Vec<Member> {
        let response = self.load.client(node).admin("/v1/members").await.unwrap_or_default();
        let members = response["members"].as_array().into_iter().flatten();
        let parse_member = |member: &serde_json::Value| Member {
            origin: member["incarnation"].as_str().unwrap_or_default().to_owned(),
            is_self: member["this"] == true,
            is_alive_in_swim: member["found"] == true,
            live: member["live"] == true,
        };
        members.map(parse_member).collect()
    }

    /// Empty if the node does not respond.
    pub async fn origin(&self, node: usize) -> String {
        let members = self.members(node).await;
        let own = members.into_iter().find(|member| member.is_self);
        own.map_or_else(String::new, |member| member.origin)
    }

    /// How many members SWIM considers gone, summed over the views of all running nodes.
    pub async fn count_declared_dead(&self) -> u64 {
        let mut sum = 0;
        for node in self.deployment.fleet.running() {
            let members = self.members(node).await;
            // A node that does not respond has no view.
            if !members.is_empty() {
                let live_count = members
                    .iter()
                    .filter(|member| member.is_self || member.is_alive_in_swim)
                    .count();
                sum += self.deployment.fleet.count().saturating_sub(live_count) as u64;
            }
        }
        sum
    }

    pub fn findings(&self) -> Findings {
        checker::check(&self.recorder.events(), &self.bounds)
    }

    /// Checks only the events since an instant. Keeps the earlier events that declare tokens and workers.
    pub fn findings_since(&self, since: Instant) -> Findings {
        let since = self.recorder.micros_at(since);
        let mut events = self.recorder.events();
        events.retain(|event| {
            event.from >= since || matches!(event.what, EventKind::Issued { .. } | EventKind::Worker { .. })
        });
        checker::check(&events, &self.bounds)
    }

    /// Number of JWKS and discovery requests that reached the identity providers.
    pub fn idp_calls(&self) -> u64 {
        let providers = self.deployment.idps.iter();
        providers.map(|idp| idp.jwks_requests() + idp.discoveries()).sum()
    }

    fn resources(&mut self) -> Vec<Resources> {
        let mut resources = Vec::new();
        for node in 0..self.deployment.fleet.count() {
            let process = self.deployment.fleet.node_mut(node).process();
            let files = std::fs::read_dir(format!("/proc/{}/fd", process.id())).map_or(0, Iterator::count);
            resources.push(Resources {
                pid: process.id(),
                resident_kib: process.resident_kib(),
                files: files as u64,
            });
        }
        resources
    }

    /// Reports how much memory and files grew in processes that were never restarted.
    #[allow(clippy::cast_precision_loss)]
    fn report_growth(&mut self) {
        let before = std::mem::take(&mut self.initial_resources);
        let now = self.resources();
        let survivors: Vec<_> = before
            .iter()
            .zip(&now)
            .filter(|(before, now)| before.pid == now.pid)
            .collect();
        let memory = survivors
            .iter()
            .map(|(before, now)| now.resident_kib.saturating_sub(before.resident_kib) / 1_024)
            .max();
        let files = survivors
            .iter()
            .map(|(before, now)| now.files.saturating_sub(before.files))
            .max();
        if let (Some(memory), Some(files)) = (memory, files) {
            self.record_value(MEMORY, memory as f64, "MiB", Some(64.0));
            self.record_value(FILES, files as f64, "", Some(64.0));
        }
    }

    /// Ends all faults, waits until the cluster is healthy, and verifies every token at every node.
    async fn settle(&mut self) {
        let heal_start = Instant::now();
        self.deployment.heal().await;
        self.deployment.until_healthy().await;
        self.outcome.healed_in = u64::try_from(heal_start.elapsed().as_millis()).unwrap_or(u64::MAX);
        self.load.set_revocation_rate(0).set_change_rate(0);
        // A node may claim to be coherent until its lease ends, even if it has missed something. So wait that long.
        self.wait(LEASE + Duration::from_millis(500)).await;
        self.deployment.until_healthy().await;
        self.deployment.workers.until_coherent().await;
        self.load.stop().await;
        self.recorder.record_since(Instant::now(), None, EventKind::Recovered);
        self.load.sweep(&self.deployment.fleet.running()).await;
        for defect in self.deployment.workers.defects().await {
            self.report_violation("worker", defect);
        }
    }

    /// Checks the history. `Err` is the scenario's panic message, which is reported as a violation of rule "ended".
    fn conclude(mut self, result: Result<(), String>) -> Outcome {
        let is_complete = result.is_ok();
        if let Err(message) = result {
            self.report_violation("ended", message);
        }
        let history = self.recorder.events();
        let mut findings = checker::check(&history, &self.bounds);
        findings.violations.append(&mut self.outcome.findings.violations);
        self.outcome.findings = findings;
        // Requests that got 503 or no response.
        let errors = self.outcome.findings.errors as u64;
        if self.tolerates_errors || !is_complete {
            #[allow(clippy::cast_precision_loss)]
            self.record_value(UNANSWERED, errors as f64, "", None);
        } else {
            self.record_count(UNANSWERED, errors, 0);
        }
        if is_complete {
            if !self.tolerates_errors {
                self.record_count(UNANSWERED_AT_WORKERS, self.outcome.findings.worker_errors as u64, 0);
            }
            if self.expects_failover {
                self.check_failover();
            }
            self.report_growth();
        }
        self.outcome.idp_calls = self.idp_calls();
        self.outcome.history = history;
        if !self.outcome.passed() {
            let logs = self.deployment.fleet.write_logs();
            self.deployment.workers.write_logs(&logs);
            // The report is published, so it must not name the folder of the checkout.
            let logs = logs.strip_prefix(repository::root()).unwrap_or(&logs);
            self.report_violation("logs", format!("the logs are in {}", logs.display()));
        }
        self.outcome
    }
}
