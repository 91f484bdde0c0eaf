//! Generates what happens to two Deployments whose pods form one cluster: rolling updates, releases that crash,
//! rollbacks, and scaling. The nodes use the default periods, Redis keeps its data, and no operator helps.

use super::{Direction, Fault, GossipScenario, HEALED_WITHIN, SIGNED_OUT_WITHIN, Scenario, pick};
use crate::clock::{MS, Nanos, SECOND};
use crate::rng::Rng;

/// This long after the last fault, every node must have completed a sign-out.
const RECOVERED_WITHIN: Nanos = 60 * SECOND;
/// This long after Redis has lost writes, a full sync again omits the invalidations from before the loss.
const DOUBTED_WITHIN: Nanos = HEALED_WITHIN + 60 * SECOND;
/// The hosts for pods beyond the replicas.
const SPARE_HOSTS: usize = 4;

/// The desired state of a Deployment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Deployment {
    pub replicas: usize,
    /// Pods of another revision are replaced.
    pub revision: u64,
    /// For a broken release: the longest time for which a process runs.
    pub crashes_within: Option<Nanos>,
    /// How many pods an update may start beyond `replicas`.
    pub max_surge: usize,
    /// How many of the `replicas` an update may leave unready.
    pub max_unavailable: usize,
    /// The time from a crash to the next start.
    pub restart_delay: Nanos,
}

impl Scenario {
    #[must_use]
    pub fn deployments(seed: u64) -> Self {
        let mut rng = Rng::new(seed ^ 0xde_9107);
        let replicas = [rng.between(1, 3) as usize, rng.between(0, 2) as usize];
        let hosts = replicas.iter().sum::<usize>() + SPARE_HOSTS;

        let mut scenario = Self::with_nodes(seed, hosts);
        scenario.clear_faults();
        scenario.call_interval = 40 * MS;
        scenario.write_rate = *pick(&mut rng, &[100, 300]);
        scenario.faults_end = *pick(&mut rng, &[15, 30, 30, 90]) * SECOND;
        scenario.end = scenario.faults_end + RECOVERED_WITHIN - SIGNED_OUT_WITHIN;

        for (index, replicas) in replicas.into_iter().enumerate() {
            scenario.add_deployment(index, replicas, &mut rng);
        }
        let has_network_faults = rng.per_mille(300);
        for _ in 0..rng.below(4) {
            scenario.add_cluster_fault(has_network_faults, &mut rng);
        }
        scenario.faults.sort_by_key(|(at, _)| *at);

        let seeds = rng.per_mille(500);
        scenario.gossip = Some(GossipScenario {
            seeds,
            finds_unknown_nodes: seeds,
            checks_readiness: !has_network_faults,
            ..GossipScenario::healthy(hosts, &mut rng).with_default_periods()
        });
        scenario
    }

    /// Rolling updates of a busy cache. Its logs are short, or Redis was emptied earlier, or a deposed primary still
    /// responds.
    #[must_use]
    pub fn busy_rollouts(seed: u64) -> Self {
        let mut rng = Rng::new(seed ^ 0xb5_9107);
        let replicas = rng.between(2, 3) as usize;
        let hosts = replicas + 2;
        let mut scenario = Self::with_nodes(seed, hosts);
        scenario.clear_faults();
        scenario.call_interval = *pick(&mut rng, &[10 * MS, 40 * MS]);
        scenario.latency = *pick(&mut rng, &[(MS / 5, MS), (MS / 5, 5 * MS), (2 * MS, 40 * MS)]);

        let mut deployment = Deployment {
            replicas,
            revision: 0,
            crashes_within: None,
            max_surge: rng.between(1, 2) as usize,
            max_unavailable: rng.index(2),
            restart_delay: SECOND,
        };
        scenario.faults.push((0, Fault::Apply(0, deployment)));

        let mut at = 8 * SECOND;
        if rng.per_mille(300) {
            scenario.log_cap = 4096;
            scenario.call_interval = 40 * MS;
            scenario.faults.push((at, Fault::FlushAll));
            at += DOUBTED_WITHIN;
        } else if rng.per_mille(300) {
            scenario.log_cap = 4096;
            let take_over = Fault::TakeOver {
                shard: 0,
                lose: rng.index(3) * 4,
                linger: 20 * SECOND,
                writes: true,
            };
            scenario.faults.push((at - SECOND, take_over));
        } else {
            scenario.log_cap = rng.between(4, 24) as usize;
        }
        for revision in 1..=2 {
            deployment.revision = revision;
            scenario.faults.push((at, Fault::Apply(0, deployment)));
            at += rng.between(2 * SECOND, 10 * SECOND);
        }

        scenario.faults_end = at;
        scenario.end = at + RECOVERED_WITHIN - SIGNED_OUT_WITHIN;
        scenario.gossip = Some(GossipScenario::healthy(hosts, &mut rng).with_default_periods());
        scenario
    }

    /// Creates a Deployment, changes it a few times, and returns to its last working state when the faults end.
    fn add_deployment(&mut self, index: usize, replicas: usize, rng: &mut Rng) {
        let mut working = Deployment {
            replicas,
            revision: 0,
            crashes_within: None,
            max_surge: rng.between(1, 2) as usize,
            max_unavailable: rng.index(2),
            restart_delay: *pick(rng, &[SECOND / 2, 2 * SECOND, 10 * SECOND]),
        };
        self.faults.push((0, Fault::Apply(index, working)));

        let mut at = 4 * SECOND;
        for revision in 1..=rng.below(5) {
            at += rng.below((self.faults_end - at) / 2);
            let desired = match rng.below(8) {
                0..=2 => Deployment {
                    revision,
                    crashes_within: Some(*pick(rng, &[20 * MS, 300 * MS, 2 * SECOND, 12 * SECOND])),
                    ..working
                },
                3..=5 => {
                    working.revision = revision;
                    working
                }
                6 => Deployment { replicas: 0, ..working },
                // A rollback.
                _ => working,
            };
            self.faults.push((at, Fault::Apply(index, desired)));
        }
        self.faults.push((self.faults_end, Fault::Apply(index, working)));
    }

    fn add_cluster_fault(&mut self, has_network_faults: bool, rng: &mut Rng) {
        let at = rng.between(3 * SECOND, self.faults_end);
        let duration = rng.between(SECOND, 12 * SECOND);
        match rng.below(if has_network_faults { 8 } else { 4 }) {
            0 => self.faults.extend((0..self.nodes).map(|host| (at, Fault::Die(host)))),
            1..=3 => self.faults.push((at, Fault::Die(rng.index(self.nodes - SPARE_HOSTS)))),
            4 | 5 => self.faults.push((at, Fault::RedisDown(duration))),
            _ => {
                let split = Fault::Split {
                    sides: rng.next(),
                    direction: Direction::Both,
                    bridge: None,
                    duration,
                };
                self.faults.push((at, split));
            }
        }
    }
}
