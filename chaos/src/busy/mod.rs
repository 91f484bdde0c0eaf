//! The scenario `busy`: all features at once under heavy traffic, judged by what each fault costs an operator.
//!
//! A calm phase comes first. Each further phase injects one fault, ends it, and waits for the site to recover.
//!
//! | module | contains |
//! | --- | --- |
//! | `plan`, `faults` | the phases |
//! | `traffic`, `schedule`, `site` | when requests start, and where they go |
//! | `auth`, `users`, `data`, `values` | the requests |
//! | `budgets` | what a fault may cost |
//! | `diagnostics`, `cpu` | the files that explain a run, and who uses the CPU |

mod auth;
mod budgets;
mod cpu;
mod data;
mod diagnostics;
mod faults;
mod plan;
mod schedule;
mod site;
mod traffic;
mod users;
mod values;

use std::collections::BTreeMap;
use std::ops::Range;
use std::panic::resume_unwind;
use std::sync::Arc;
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::{sleep, sleep_until};

use self::budgets::{Failure, MAX_RATE_FACTOR, MEASURING_TIME, PastFault, RECOVERY_TIME, find_silent_failing};
pub use self::budgets::{READY_GOAL, SIGN_OUT_GOAL};
use self::cpu::CpuReading;
pub use self::cpu::CpuUse;
use self::diagnostics::Diagnostics;
use self::faults::providers;
pub use self::plan::Plan;
pub(crate) use self::plan::VARIABLES;
use self::plan::{FaultKind, Phase};
use self::site::Site;
use self::traffic::Traffic;
use self::values::CHECK_AGES;
use crate::checker::quantile;
use crate::deployment::{ClusterSpec, Network, RedisAccess};
use crate::history::EventKind;
use crate::runner::{LEASE, RunningScenario, Scenario, catch_panic};
use crate::scenarios::scenario;
use crate::token_database::TokenDatabase;

pub const SCENARIO: Scenario = scenario!(
    "46",
    "busy",
    "eight faults in turn on a busy site",
    "only what the outage table names fails",
    spec,
    run
);

const PROVIDER_LATENCY: Range<Duration> = Duration::from_millis(100)..Duration::from_millis(500);
/// The traffic starts on full caches. After this time, its writes and sign-ins cause their steady rate of misses.
const SETTLING_TIME: Duration = Duration::from_secs(10);
const CALM_TIME: Duration = Duration::from_secs(20);
const MEMBER_REMOVAL_TIMEOUT: Duration = Duration::from_secs(60);
const REDIS_PINGS: usize = 101;

pub const SOURCES: [&str; 3] = ["provider calls", "database loads", "requests for token records"];

/// Provider calls, database loads and requests for token records, per second.
pub type Rates = [f64; SOURCES.len()];

/// One phase in the report.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct PhaseRow {
    pub name: String,
    pub requests: Counts,
    /// The stored values and locks that were missing. They count as failed requests too.
    #[serde(default)]
    pub missing: usize,
    pub sign_outs: Counts,
    pub sign_out_p99: Duration,
    /// During the fault and the recovery. `None` in the calm phase.
    pub rates_during: Option<Rates>,
    pub rates_after: Rates,
    pub time_to_ready: Option<Duration>,
    /// The memory of the largest node, at the end of the fault or of the phase.
    pub resident_kib: u64,
    /// Only for the calm phase and the flood of writes, in which all processes keep running.
    #[serde(default)]
    pub cpu: Vec<CpuUse>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Counts {
    pub sent: usize,
    pub failed: usize,
    /// The failures that the outage table does not allow.
    pub over_budget: usize,
}

fn spec() -> ClusterSpec {
    ClusterSpec {
        network: Network::Loopback,
        redis_access: RedisAccess::Distant,
        snapshot: true,
        issuers: 1,
        opaque_issuer: true,
        token_records: true,
        cache_api: true,
        ..ClusterSpec::default()
    }
}

async fn run(scenario: &mut RunningScenario) {
    // The traffic replaces the steady load, and the budgets replace the limit on its errors.
    scenario.load.stop().await;
    scenario.tolerate_errors();
    providers(&scenario.deployment).for_each(|provider| provider.set_latency(PROVIDER_LATENCY));

    let plan = Plan::from_env().expect("valid environment variables");
    let phases = plan.phases(&mut scenario.rng);
    let site = Arc::new(Site::new(&scenario.deployment, &scenario.recorder));
    let seed = scenario.rng.next_u64();
    let traffic = Traffic::start(&site, &scenario.deployment, &plan, seed).await;
    scenario.record_value("cache reads per second", plan.reads_per_second.into(), "", None);
    scenario.record_value("cache writes per second", plan.writes_per_second.into(), "", None);
    scenario.record_value(
        "requests with tokens per second",
        plan.verifications_per_second.into(),
        "",
        None,
    );

    let diagnostics = Diagnostics::new();
    eprintln!("failed requests and logs: {}", diagnostics.folder.display());
    let mut run = Run {
        scenario,
        site,
        traffic,
        diagnostics,
        faults: Vec::new(),
    };
    if let Err(message) = catch_panic(run.run_phases(phases)).await {
        // Without the pending sign-outs in the history, the checker would report the rejection of their tokens.
        run.traffic.stop().await;
        resume_unwind(Box::new(message));
    }
    run.finish().await;
}

struct Run<'a> {
    scenario: &'a mut RunningScenario,
    site: Arc<Site>,
    traffic: Traffic,
    diagnostics: Diagnostics,
    /// A value that one fault has lost may be read in the next phase.
    faults: Vec<PastFault>,
}

/// How many requests each source had received at one time.
struct Reading {
    at: Instant,
    counts: [u64; SOURCES.len()],
}

impl Run<'_> {
    async fn run_phases(&mut self, phases: Vec<Phase>) {
        let calm_rates = self.run_calm_phase().await;
        for phase in phases {
            self.run_phase(phase, calm_rates).await;
        }
    }

    async fn run_calm_phase(&mut self) -> Rates {
        self.diagnostics.begin_phase("calm");
        sleep(SETTLING_TIME).await;
        self.measure_redis_round_trip().await;
        let cpu_before = self.read_cpu();
        let rates_after = self.measure_rates(CALM_TIME).await;

        let row = PhaseRow {
            rates_after,
            resident_kib: self.resident_kib(),
            cpu: self.read_cpu().since(&cpu_before),
            ..self.judge_requests("calm")
        };
        self.record(row);
        rates_after
    }

    async fn run_phase(&mut self, phase: Phase, calm_rates: Rates) {
        let name = phase.fault.name();
        self.diagnostics.begin_phase(name);
        if phase.fault.starts_nodes() {
            let is_held = self.traffic.hold_busy_lock().await;
            self.scenario
                .check(is_held, "budget", || format!("{name}: nobody got the busy lock"));
        }

        let start = self.read_counters();
        let cpu_before = (phase.fault == FaultKind::ManyWrites).then(|| self.read_cpu());
        let fault = self.inject(phase).await;
        let cpu = cpu_before.map(|before| self.read_cpu().since(&before));
        let resident_kib = self.resident_kib();
        let ended_at = self.diagnostics.seconds(fault.during.end);
        self.diagnostics
            .save("fault.txt", &format!("the fault ended at {ended_at:.1} s\n"));
        let time_to_ready = fault.time_to_ready();
        self.faults.push(fault);

        sleep(RECOVERY_TIME).await;
        let rates_during = self.rates_since(&start);
        let rates_after = self.measure_rates(MEASURING_TIME).await;
        for ((source, rate), calm_rate) in SOURCES.into_iter().zip(rates_after).zip(calm_rates) {
            self.scenario.check(rate <= calm_rate * MAX_RATE_FACTOR, "budget", || {
                format!("{name}: {rate:.1} {source} per second afterwards, but {calm_rate:.1} in the calm phase")
            });
        }

        let row = PhaseRow {
            rates_during: Some(rates_during),
            rates_after,
            time_to_ready,
            resident_kib: resident_kib.max(self.resident_kib()),
            cpu: cpu.unwrap_or_default(),
            ..self.judge_requests(name)
        };
        self.record(row);
        self.await_removal_of_dead_members().await;
    }

    /// Waits for the checks of the values that the last fault may have lost, and gives the checker its last look at the
    /// tokens and records.
    async fn finish(&mut self) {
        self.diagnostics.begin_phase("end");
        if let Some((fault, age)) = self.faults.last().zip(CHECK_AGES.last()) {
            sleep_until((fault.during.end + *age).into()).await;
        }
        let lag = self.traffic.stop().await;
        self.scenario
            .record_duration("longest delay of the load generator", lag, None);

        sleep(LEASE).await;
        self.scenario
            .recorder
            .record_since(Instant::now(), None, EventKind::Recovered);
        self.traffic.sweep().await;
        self.judge_requests("end");
    }

    /// A crashed member would make the nodes blind in an outage of Redis, which is a double fault.
    async fn await_removal_of_dead_members(&self) {
        let nodes = self.site.nodes();
        for node in nodes.clone() {
            let goal = "the crashed members are removed";
            let is_removed = async || self.scenario.members(node).await.len() == nodes.len();
            self.scenario.until(goal, MEMBER_REMOVAL_TIMEOUT, is_removed).await;
        }
    }

    /// Applies the budgets to the requests since the last call. Returns a row with only their figures.
    fn judge_requests(&mut self, name: &str) -> PhaseRow {
        let mut tally = self.site.take_tally();
        let (allowed, over_budget): (Vec<&Failure>, Vec<&Failure>) = tally
            .failures
            .iter()
            .partition(|failure| self.faults.iter().any(|fault| fault.allows(failure)));
        self.diagnostics.save_failures("allowed.txt", &allowed);
        self.diagnostics.save_failures("over-budget.txt", &over_budget);
        self.diagnostics.save_problems(&tally.health);

        for line in self.diagnostics.summarize(&over_budget) {
            self.scenario.report_violation("budget", format!("{name}: {line}"));
        }
        for node in self.site.nodes() {
            self.diagnostics.save_log(&mut self.scenario.deployment.fleet, node);
            if let Some(at) = find_silent_failing(node, &tally.failures, &tally.health) {
                let at = self.diagnostics.seconds(at);
                let what = format!("{name}: node {node} kept failing requests, but listed no problem at {at:.0} s");
                self.scenario.report_violation("silent", what);
            }
        }

        let sign_outs = Counts {
            sent: tally.sign_out_times.len(),
            failed: count_sign_outs(&allowed) + count_sign_outs(&over_budget),
            over_budget: count_sign_outs(&over_budget),
        };
        tally.sign_out_times.sort_unstable();
        PhaseRow {
            name: name.to_owned(),
            requests: Counts {
                sent: tally.requests,
                failed: tally.failures.len() - sign_outs.failed,
                over_budget: over_budget.len() - sign_outs.over_budget,
            },
            missing: tally.failures.iter().filter(|failure| failure.is_missing()).count(),
            sign_outs,
            sign_out_p99: quantile(&tally.sign_out_times, 0.99).unwrap_or_default(),
            ..PhaseRow::default()
        }
    }

    fn record(&mut self, row: PhaseRow) {
        self.diagnostics.save("figures.txt", &format!("{row:.1?}\n"));
        self.scenario.record_phase(row);
    }

    fn read_counters(&self) -> Reading {
        let deployment = &self.scenario.deployment;
        let provider_calls = providers(deployment)
            .map(|provider| provider.token_checks() as u64 + provider.jwks_requests() + provider.discoveries());
        let token_requests = deployment.token_database.as_ref().map_or(0, TokenDatabase::requests);
        Reading {
            at: Instant::now(),
            counts: [provider_calls.sum(), deployment.database.batch_loads(), token_requests],
        }
    }

    fn rates_since(&self, start: &Reading) -> Rates {
        let end = self.read_counters();
        std::array::from_fn(|source| {
            (end.counts[source] - start.counts[source]) as f64 / (end.at - start.at).as_secs_f64()
        })
    }

    async fn measure_rates(&self, time: Duration) -> Rates {
        let start = self.read_counters();
        sleep(time).await;
        self.rates_since(&start)
    }

    fn read_cpu(&mut self) -> CpuReading {
        let deployment = &mut self.scenario.deployment;
        let mut groups = BTreeMap::new();
        for (nodes, group) in [
            (&self.site.servers, "nodes: servers"),
            (&self.site.services, "nodes: services with the SDK"),
        ] {
            for node in nodes.clone() {
                groups.insert(deployment.fleet.node_mut(node).process().id(), group);
            }
        }
        for worker in &deployment.workers.services {
            groups.insert(worker.process.id(), "workers");
        }
        CpuReading::take(&groups)
    }

    fn resident_kib(&mut self) -> u64 {
        let fleet = &mut self.scenario.deployment.fleet;
        let sizes = self
            .site
            .nodes()
            .map(|node| fleet.node_mut(node).process().resident_kib());
        sizes.max().unwrap_or_default()
    }

    async fn measure_redis_round_trip(&mut self) {
        let address = self.scenario.deployment.redis().relay(0).address();
        let mut redis = TcpStream::connect(address).await.expect("a connection to Redis");
        let mut times = Vec::new();
        for _ in 0..REDIS_PINGS {
            let began = Instant::now();
            redis.write_all(b"PING\r\n").await.expect("a request to Redis");
            redis
                .read_exact(&mut [0; b"+PONG\r\n".len()])
                .await
                .expect("a response from Redis");
            times.push(began.elapsed());
        }

        times.sort_unstable();
        self.scenario
            .record_duration("round trip to Redis, median", times[REDIS_PINGS / 2], None);
    }
}

fn count_sign_outs(failures: &[&Failure]) -> usize {
    failures
        .iter()
        .filter(|failure| failure.operation.is_sign_out())
        .count()
}
