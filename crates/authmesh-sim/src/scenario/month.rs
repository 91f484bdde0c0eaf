//! Plans a run of 30 simulated days (a "month"): what happens to the cluster on each day, and when.
//!
//! The protocol uses its default periods. Size limits are small, so that 30 days reach them. Each node belongs to one
//! of two services, which may accept different token lifetimes.

use std::time::Duration;

use super::gossip::GossipScenario;
use super::{Scenario, Transports, pick};
use crate::clock::MS;
use crate::node::Bounds;
use crate::rng::Rng;

const HOUR: u64 = 3600;
const DAY: u64 = 24 * HOUR;
const DAYS: u64 = 30;
const MAX_NODES: usize = 5;
/// More than `MAX_NODES`, because a deployment starts new nodes before it stops old ones.
const MACHINES: usize = 12;
/// How many departed nodes a node remembers. More than the number that depart between two backups of Redis.
const MAX_DEPARTED_NODES: usize = 50;
/// The capacity of a node's revocation table. More than the simulated users can fill.
const MAX_REVOCATIONS: usize = 600;

/// What Redis has when it returns from an outage.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RedisRecovery {
    /// Everything.
    Intact,
    /// Everything except this many of the newest writes on each Redis server.
    Behind(usize),
    /// Nothing: it was emptied, or an empty server has taken its place.
    Empty,
    /// Yesterday's backup.
    Backup,
}

/// A step of a rotation of the key ring, as the manual describes it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Rotation {
    /// A new key is added, which only decrypts.
    Add,
    /// The new key encrypts from now on.
    Promote,
    /// The former key is removed, if no stored data is still encrypted with it.
    Remove,
    /// The ring was stolen: all three steps at once.
    Stolen,
}

/// How a node without a snapshot knows that its cluster has revocations.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Evidence {
    StateFile,
    /// The setting `cluster.existing`.
    Existing,
}

/// Something that happens to a cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ClusterEvent {
    /// A rolling update to the current configuration.
    Deployment,
    /// The autoscaler adds or removes nodes to reach this number.
    Scale(usize),
    /// This many nodes crash at once, and restart at the same addresses.
    Crash(usize),
    /// All nodes crash at once, and restart at the same addresses with their snapshots.
    FullRestart {
        /// Whether revocations pause until a new node has joined, so that it can get them only from the snapshots.
        is_quiet: bool,
    },
    /// All nodes crash, and Redis is emptied. One node restarts without a snapshot, and then a new node starts without
    /// any evidence. The other nodes return later with their snapshots.
    Newcomer(Evidence),
    /// A machine with this many nodes dies, and replacements start elsewhere.
    MachineLost(usize),
    /// Redis is unavailable for this many seconds.
    Outage(u64, RedisRecovery),
    /// Redis replicas take over, and lack this many writes. The former primaries keep responding for a moment.
    Failover(usize),
    /// Gossip is partitioned into two random sides for this many seconds.
    Partition(u64),
    /// An operator changes the key ring.
    Ring(Rotation),
    /// Sets the maximum token lifetime of a service (0 or 1), in hours, from the next deployment on.
    Limit(usize, u16),
    /// The wall clock of a machine jumps by this many seconds, and its node then makes a revocation.
    Clock(i64),
    FixClocks,
    /// An operator backs up Redis.
    Backup,
    /// An idle period, in which each node compares its revocations with every table in Redis twice.
    Quiet,
}

/// A group of events within a few minutes.
#[derive(Debug, Clone)]
pub struct Window {
    /// When it begins, in seconds of the month.
    pub at: u64,
    pub events: Vec<ClusterEvent>,
}

#[derive(Debug, Clone)]
pub struct Month {
    /// How many nodes there are at first.
    pub replicas: usize,
    /// The maximum token lifetime of each of the two services, in hours.
    pub limits: [u16; 2],
    /// Whether all but the first nodes have the setting `cluster.existing`, and so never serve without the revocations.
    pub is_existing: bool,
    /// Whether the time between windows is fast-forwarded.
    pub fast_forwards: bool,
    pub windows: Vec<Window>,
}

impl Scenario {
    /// A month of a cluster. The seed chooses the transports.
    #[must_use]
    pub fn month(seed: u64) -> Self {
        let mut rng = Rng::new(seed ^ 0x30da15);
        let transports = match rng.below(10) {
            0..=5 => Transports::Both,
            6..=8 => Transports::Log,
            _ => Transports::Gossip,
        };
        let mut scenario = Self::month_cluster(seed, transports, &mut rng);
        let mut plan = MonthPlanner::new(transports, scenario.log_cap, &mut rng);
        (0..DAYS).for_each(|day| plan.plan_day(day, &mut rng));
        plan.plan_newcomer(&mut rng);
        scenario.month = Some(plan.month);
        scenario
    }

    /// One day of such a month, without fast-forwarding.
    #[must_use]
    pub fn whole_day(seed: u64) -> Self {
        let mut scenario = Self::month(seed);
        if let Some(month) = &mut scenario.month {
            let day_start = Rng::new(seed).below(DAYS) * DAY;
            month.fast_forwards = false;
            month
                .windows
                .retain(|window| (day_start..day_start + DAY).contains(&window.at));
            month.windows.iter_mut().for_each(|window| window.at -= day_start);
        }
        scenario
    }

    fn month_cluster(seed: u64, transports: Transports, rng: &mut Rng) -> Self {
        let mut scenario = Self::with_nodes(seed, MACHINES);
        scenario.clear_faults();
        scenario.call_interval = 50 * MS;
        scenario.write_rate = 200; // Per mille of the planned revocations and invalidations.
        scenario.subjects = 30;
        scenario.shards = rng.between(1, 2) as usize;
        scenario.lifetimes = vec![1, 24, 168]; // Of tokens, in hours.
        scenario.log_cap = *pick(rng, &[64, 4096]);
        scenario.bounds = Bounds {
            queues: None,
            value_ttl: Duration::from_secs(DAY),
            stale_for: Duration::ZERO,
            overflows_history: true,
            max_revocations: MAX_REVOCATIONS,
            max_gone_runs: Some(MAX_DEPARTED_NODES),
        };
        scenario.gossip = match transports {
            Transports::Log => None,
            _ => Some(GossipScenario {
                has_log: transports == Transports::Both,
                // Without Redis, nodes find each other through seeds, and `expect` of them bootstrap the cluster.
                seeds: transports == Transports::Gossip,
                expect: 2,
                register_period: Duration::from_secs(10),
                // How long a node's registration in Redis is valid, and when other nodes drop a node that stays silent.
                registration_life: (Duration::from_secs(30), Duration::from_secs(35)),
                // How long gossip alone keeps nodes coherent.
                redis_limit: Duration::from_secs(HOUR),
                ..GossipScenario::healthy(MACHINES, rng)
            }),
        };
        scenario
    }
}

struct MonthPlanner {
    month: Month,
    has_log: bool,
    has_gossip: bool,
    /// Whether logs are so short that they get trimmed. Nodes cannot detect lost writes in a trimmed log, which is a
    /// known limitation, so such a month has no partial loss of data.
    has_short_logs: bool,
    rotation_day: u64,
    /// The day on which the key ring is stolen.
    theft_day: u64,
    limit_change_day: u64,
    clock_fault_day: u64,
}

impl MonthPlanner {
    fn new(transports: Transports, log_cap: usize, rng: &mut Rng) -> Self {
        // Another number of draws would change the months that the tests have chosen by their seeds.
        let is_mixed = !rng.per_mille(300) && rng.per_mille(500);
        let limits = if is_mixed { [*pick(rng, &[1, 24]), 168] } else { [24; 2] };
        Self {
            month: Month {
                replicas: rng.between(2, 4) as usize,
                limits,
                is_existing: rng.per_mille(500),
                fast_forwards: true,
                windows: Vec::new(),
            },
            has_log: transports != Transports::Gossip,
            has_gossip: transports != Transports::Log,
            has_short_logs: log_cap < 4096,
            rotation_day: rng.between(3, 20),
            theft_day: rng.between(3, 28),
            limit_change_day: rng.between(4, 20),
            clock_fault_day: rng.between(2, 28),
        }
    }

    /// Plans the regular events of a day, and some random faults.
    fn plan_day(&mut self, day: u64, rng: &mut Rng) {
        self.add_window(day, 3, vec![ClusterEvent::Backup, ClusterEvent::Quiet], rng);
        let daytime_nodes = rng.between(3, MAX_NODES as u64) as usize;
        self.add_window(day, 7, vec![ClusterEvent::Scale(daytime_nodes)], rng);
        let mut deployment = vec![ClusterEvent::Deployment];
        if day == self.limit_change_day || day == self.limit_change_day + 5 {
            let service = rng.index(2);
            deployment.insert(0, ClusterEvent::Limit(service, *pick(rng, &[24, 168, 168])));
        }
        self.add_window(day, 11, deployment, rng);
        self.add_window(day, 20, vec![ClusterEvent::Scale(rng.between(2, 3) as usize)], rng);
        for (offset, step) in [(0, Rotation::Add), (1, Rotation::Promote), (2, Rotation::Remove)] {
            if day == self.rotation_day + offset {
                self.add_window(day, 13, vec![ClusterEvent::Ring(step)], rng);
            }
        }
        if day == self.theft_day && !(self.rotation_day..=self.rotation_day + 2).contains(&day) {
            self.add_window(day, 14, vec![ClusterEvent::Ring(Rotation::Stolen)], rng);
        }
        if day == self.clock_fault_day {
            let error_secs = *pick(rng, &[-DAY.cast_signed(), -7200, -40, 40, 7200, 1_000_000]);
            self.add_window(day, 5, vec![ClusterEvent::Clock(error_secs)], rng);
        }
        if day == self.clock_fault_day + 1 {
            self.add_window(day, 5, vec![ClusterEvent::FixClocks], rng);
        }
        for hour in [0, 8, 12, 16, 18, 22] {
            if rng.per_mille(800) {
                let fault = self.random_fault(rng);
                self.add_window(day, hour, fault, rng);
            }
        }
    }

    /// Avoids the days with a wrong clock, which can make a new cluster look older than the node that waits.
    fn plan_newcomer(&mut self, rng: &mut Rng) {
        let day = if self.clock_fault_day < 24 { 27 } else { 21 };
        let evidence = *pick(rng, &[Evidence::StateFile, Evidence::Existing]);
        if self.has_log {
            self.add_window(day, 15, vec![ClusterEvent::Newcomer(evidence)], rng);
        }
    }

    fn add_window(&mut self, day: u64, hour: u64, events: Vec<ClusterEvent>, rng: &mut Rng) {
        let at = day * DAY + hour * HOUR + rng.below(HOUR / 2);
        self.month.windows.push(Window { at, events });
        self.month.windows.sort_by_key(|window| window.at);
    }

    /// All nodes restart. Redis, if there is one, may fail with them.
    fn full_restart(&self, rng: &mut Rng) -> Vec<ClusterEvent> {
        let recovery = *pick(rng, &[None, Some(RedisRecovery::Intact), Some(RedisRecovery::Empty)]);
        let outage = recovery
            .filter(|_| self.has_log)
            .map(|recovery| ClusterEvent::Outage(rng.between(2, 40), recovery));
        let is_quiet = rng.per_mille(500);
        outage
            .into_iter()
            .chain([ClusterEvent::FullRestart { is_quiet }])
            .collect()
    }

    fn random_fault(&self, rng: &mut Rng) -> Vec<ClusterEvent> {
        if rng.per_mille(60) {
            return self.full_restart(rng);
        }
        let node_faults = [
            ClusterEvent::Crash(1),
            ClusterEvent::Crash(2),
            ClusterEvent::MachineLost(1),
            ClusterEvent::Partition(rng.between(5, 50)),
        ];
        if !self.has_log || rng.per_mille(300) {
            // A partition, the last of these faults, needs gossip.
            let fault = *pick(rng, &node_faults[..if self.has_gossip { 4 } else { 3 }]);
            return vec![fault];
        }
        let lost_writes = if self.has_short_logs { 0 } else { rng.below(20) as usize };
        let backup_if_detectable = if self.has_short_logs {
            RedisRecovery::Intact
        } else {
            RedisRecovery::Backup
        };
        match rng.below(9) {
            0 => vec![ClusterEvent::Outage(rng.between(2, 25), RedisRecovery::Intact)],
            1 => vec![ClusterEvent::Outage(
                rng.between(2, 25),
                RedisRecovery::Behind(lost_writes),
            )],
            2 => vec![ClusterEvent::Outage(rng.between(2, 25), RedisRecovery::Empty)],
            3 => vec![ClusterEvent::Outage(rng.between(2, 25), backup_if_detectable)],
            4 | 5 => vec![ClusterEvent::Failover(lost_writes)],
            // Redis fails together with nodes, because it ran on the machine that is lost.
            6 | 7 => vec![
                ClusterEvent::Outage(rng.between(35, 60), RedisRecovery::Intact),
                ClusterEvent::MachineLost(rng.between(1, 2) as usize),
            ],
            _ => vec![
                ClusterEvent::Outage(rng.between(35, 60), RedisRecovery::Empty),
                ClusterEvent::MachineLost(1),
            ],
        }
    }
}
