//! Executes the planned events of a 30-day simulation: deployments, crashes, outages and key rotations.

use std::collections::BTreeSet;

use authmesh_proto::gossip::Gossip;
use authmesh_proto::ident::Origin;
use authmesh_proto::time::Unix;

use super::super::{Delivery, Event, World};
use crate::checker::Excuse;
use crate::clock::{MS, Nanos, SECOND};
use crate::node::Node;
use crate::redis::{Element, SealingKey, State};
use crate::scenario::{ClusterEvent, Direction, Evidence, Fault, LinkFault, RedisRecovery, Rotation};
use crate::trace::Topic;

/// How often nodes check whether their key ring has changed.
const RING_RELOAD_PERIOD: Nanos = 5 * SECOND;
/// The longest time that a new node needs to re-encrypt the revocations that are under former ring keys.
const MAX_REENCRYPTION_TIME: Nanos = 12 * SECOND;
/// How long other nodes may enforce a revocation after its expiry, in seconds.
const EXPIRY_GRACE: Unix = 3600;
/// How often a node writes its snapshot, if its revocations have changed.
const SNAPSHOT_PERIOD: Nanos = SECOND;
/// How long nodes need to notice that Redis was emptied. They read its logs once per second.
const LOSS_NOTICED_WITHIN: Nanos = 2 * SECOND;
/// The longest time before operators forget members that do not return.
const MAX_OPERATOR_DELAY: Nanos = 10 * SECOND;

impl World {
    pub(super) fn play_event(&mut self, event: ClusterEvent, is_alone_in_window: bool) {
        match event {
            ClusterEvent::Deployment => self.deploy(),
            ClusterEvent::Scale(replicas) => self.scale(replicas),
            ClusterEvent::Crash(nodes) => {
                let victims = self.pick_victims(nodes);
                self.crash(victims);
            }
            ClusterEvent::FullRestart { is_quiet } => {
                self.crash(self.running());
                // `faults_end` pauses revocations, so that a joining node gets them only from snapshots.
                if is_quiet {
                    self.scenario.faults_end = self.now;
                }
            }
            ClusterEvent::Newcomer(evidence) => self.start_newcomer(evidence),
            ClusterEvent::MachineLost(nodes) => self.lose_machine(nodes),
            ClusterEvent::Outage(seconds, recovery) => {
                self.stop_redis(seconds * SECOND, recovery);
                if self.scenario.gossip.is_some() && is_alone_in_window {
                    self.stay_coherent((seconds - 1) * SECOND);
                }
            }
            ClusterEvent::Failover(lost_writes) => self.fail_over(lost_writes),
            ClusterEvent::Partition(seconds) => {
                // Bit `n` is the side of node `n`. No node reaches both sides.
                let sides = self.rng.next();
                let duration = seconds * SECOND;
                self.inject(Fault::Split {
                    sides,
                    direction: Direction::Both,
                    bridge: None,
                    duration,
                });
                self.extend_window(duration);
            }
            ClusterEvent::Ring(step) => self.rotate(step),
            ClusterEvent::Limit(service, max_token_hours) => self.month.limits[service] = max_token_hours,
            ClusterEvent::Clock(error_secs) => {
                let running = self.running();
                let node = running[self.rng.index(running.len())];
                self.inject(Fault::ClockJump(node, error_secs));
                // The node then submits a cache invalidation and a revocation.
                self.inject(Fault::Burst(node));
            }
            ClusterEvent::FixClocks => {
                for node in 0..self.hosts.len() {
                    let error_secs = self.hosts[node].clock_error.ahead_secs;
                    if error_secs != 0 {
                        self.inject(Fault::ClockJump(node, -error_secs));
                    }
                }
            }
            ClusterEvent::Backup => self.backup = self.shards.iter().map(|shard| shard.back_up()).collect(),
            ClusterEvent::Quiet => self.stay_idle(),
        }
    }

    fn extend_window(&mut self, time: Nanos) {
        self.month.window_end = self.month.window_end.max(self.now + time);
    }

    /// A rolling update: each new node must be ready before an old one leaves.
    fn deploy(&mut self) {
        for old_node in self.running() {
            if let Some(node) = self.add_node(self.hosts[old_node].service) {
                self.await_ready(node);
                self.remove_node(old_node);
            }
        }
    }

    fn scale(&mut self, replicas: usize) {
        let running = self.running();
        for old_node in running.iter().skip(replicas) {
            self.inject(Fault::Leave(*old_node));
        }
        for service in (running.len()..replicas).map(|number| number % 2) {
            self.add_node(service);
        }
        self.extend_window(3 * SECOND);
    }

    /// Picks up to `count` running nodes, but never all of them.
    fn pick_victims(&mut self, count: usize) -> Vec<usize> {
        let mut running = self.running();
        let count = count.min(running.len().saturating_sub(1));
        let mut victims = Vec::new();
        for _ in 0..count {
            victims.push(running.swap_remove(self.rng.index(running.len())));
        }
        victims
    }

    fn write_snapshot(&mut self, node: usize) {
        let host = &mut self.hosts[node];
        if let Some(snapshot) = host.node.as_ref().and_then(Node::snapshot) {
            host.snapshot = snapshot;
        }
    }

    /// An operator restarts a node, which keeps its address and its disk.
    pub(super) fn restart_in_place(&mut self, node: usize) {
        self.write_snapshot(node);
        self.stop_node(node);
        self.start_node(node);
    }

    /// Kills nodes at once, and restarts them one by one with their disks.
    fn crash(&mut self, victims: Vec<usize>) {
        // Only the last snapshot before a crash matters, so the earlier ones are not simulated.
        victims.iter().for_each(|node| self.write_snapshot(*node));
        let snapshot_age = self.rng.below(SNAPSHOT_PERIOD);
        self.run_for(snapshot_age);
        for node in victims {
            self.stop_node(node);
            self.hosts[node].will_restart = true;
            let downtime = self.rng.between(SECOND, 20 * SECOND);
            self.after(downtime, Event::StartNode(node));
            self.extend_window(downtime);
        }
    }

    fn start_newcomer(&mut self, evidence: Evidence) {
        let running = self.running();
        let Some((&waiter, others)) = running.split_first() else {
            return;
        };
        let state_file = self.hosts[waiter].node.as_ref().map(Node::state_file);
        for &node in &running {
            self.write_snapshot(node);
            self.stop_node(node);
            self.hosts[node].will_restart = true;
        }
        self.inject(Fault::RedisRestart { backup: false });

        let is_existing = std::mem::replace(&mut self.month.is_existing, evidence == Evidence::Existing);
        self.hosts[waiter].snapshot.clear();
        self.hosts[waiter].state_file = state_file.filter(|_| evidence == Evidence::StateFile);
        self.start_node(waiter);
        self.run_for(4 * SECOND);
        self.month.is_existing = false;
        let newcomer = self.add_node(self.hosts[waiter].service);
        self.month.is_existing = is_existing;
        let Some(newcomer) = newcomer else { return };
        // Nothing tells the newcomer that revocations exist, so it would accept revoked tokens.
        self.hosts[newcomer].takes_requests = false;
        self.run_for(10 * SECOND);

        for &node in others {
            self.start_node(node);
            // Prolongs the write-back.
            (0..self.shards.len())
                .for_each(|shard| self.inject(Fault::Link(node, shard, LinkFault::Slow, 10 * SECOND)));
        }
        self.run_for(10 * SECOND);
        // A write-back that has timed out is repeated 10 s later.
        self.extend_window(15 * SECOND);
        running.iter().for_each(|node| self.await_ready(*node));
        self.remove_node(newcomer);
        self.hosts.iter_mut().for_each(|host| host.takes_requests = true);
    }

    fn lose_machine(&mut self, nodes: usize) {
        let victims = self.pick_victims(nodes);
        for node in &victims {
            let origin = self.hosts[*node].last_origin;
            self.month.dead.extend(origin.map(|origin| (*node, origin)));
            self.stop_node(*node);
        }
        let delay = self.rng.between(SECOND, MAX_OPERATOR_DELAY);
        self.run_for(delay);
        // Without Redis only an operator knows that they will not return.
        if !self.has_redis() || self.rng.per_mille(300) {
            self.forget_dead();
        }
        self.month.dead.clear();
        for node in victims {
            self.add_node(self.hosts[node].service);
        }
    }

    pub(super) fn forget_dead(&mut self) {
        for (node, origin) in std::mem::take(&mut self.month.dead) {
            self.forget_run(node, origin);
        }
    }

    /// Handles a known limitation: without Redis, nodes wait for a member if no running node has learned that it
    /// stopped. Returns whether an operator has forgotten any.
    pub(super) fn forget_silent(&mut self) -> bool {
        let excuse_member = |origin: Origin| Some((origin, self.excuse_for_waiting(origin)?));
        let excused: Option<Vec<_>> = self.silent_members().into_iter().map(excuse_member).collect();
        let excused = excused.unwrap_or_default();
        for (origin, excuse) in &excused {
            self.excuse(*excuse);
            // The first argument excludes a node from receiving the operator's command. Here none is excluded.
            self.forget_run(usize::MAX, *origin);
        }
        !excused.is_empty()
    }

    fn silent_members(&self) -> BTreeSet<Origin> {
        let running = self.running();
        let nodes = || running.iter().filter_map(|node| self.hosts[*node].node.as_ref());
        let live_runs: Vec<Origin> = nodes().map(|node| node.machine.origin()).collect();
        let members = nodes()
            .filter_map(|node| node.machine.gossip())
            .flat_map(Gossip::members);
        let members = members.map(|(member, ..)| member.origin);
        members.filter(|origin| !live_runs.contains(origin)).collect()
    }

    /// Whether a backup has restored an unexpired revocation that is encrypted with a key that is not in the ring.
    pub(super) fn has_unknown_keys(&self) -> bool {
        self.has_unknown_keys_at(self.wall_time())
    }

    fn has_unknown_keys_at(&self, wall: Unix) -> bool {
        let mut keys = self.channel_states().flat_map(|state| state.keys(wall));
        keys.any(|key| self.is_removed_key_of_backup(key))
    }

    fn is_removed_key_of_backup(&self, key: SealingKey) -> bool {
        !self.ring.contains(&key) && self.month.restored_keys.contains(&key)
    }

    /// Handles a known limitation: a backup contains revocations that have expired, and whose key was removed. A node
    /// whose clock is behind considers them unexpired, and no node can re-encrypt them. Operators correct the clock and
    /// restart the node. Returns whether the node was affected.
    pub(super) fn fix_late_clock(&mut self, node: usize) -> bool {
        let wall = self.local_time(node).wall;
        let is_affected = wall < self.wall_time() && self.has_unknown_keys_at(wall - EXPIRY_GRACE);
        if is_affected {
            self.excuse(Excuse::KeyOfBackup);
            self.play_event(ClusterEvent::FixClocks, true);
            self.restart_in_place(node);
        }
        is_affected
    }

    /// Handles a known limitation: a backup has restored an unexpired entry under a removed key, and no running node
    /// has that entry, so none can re-encrypt it. Operators empty Redis. Returns whether that was needed.
    pub(super) fn discard_unreadable_backup(&mut self) -> bool {
        let nodes = || self.hosts.iter().filter_map(|host| host.node.as_ref());
        let is_unreadable = |element: &Element| {
            self.is_removed_key_of_backup(element.key)
                && element.revocation.expires + EXPIRY_GRACE >= self.wall_time()
                && !nodes().any(|node| node.revocations().covers(&element.revocation))
        };
        let is_needed = self.channel_states().flat_map(State::elements).any(is_unreadable);
        if is_needed {
            self.excuse(Excuse::UnreadableBackup);
            self.inject(Fault::FlushAll);
            self.run_for(LOSS_NOTICED_WITHIN);
        }
        is_needed
    }

    fn stop_redis(&mut self, time: Nanos, recovery: RedisRecovery) {
        self.inject(Fault::RedisDown(time));
        self.extend_window(time);
        if recovery == RedisRecovery::Backup {
            // The encryption keys of all revocations in the backup, expired or not.
            let keys = self.backup.iter().flatten().flat_map(|state| state.keys(0));
            let former_keys = keys.filter(|key| self.ring.first() != Some(key));
            self.month.restored_keys.extend(former_keys);
        }
        let fault = match recovery {
            RedisRecovery::Intact => None,
            RedisRecovery::Behind(lost_writes) => Some(Fault::LoseWrites(lost_writes)),
            RedisRecovery::Empty => Some(Fault::RedisRestart { backup: false }),
            RedisRecovery::Backup => Some(Fault::RedisRestart { backup: true }),
        };
        if let Some(fault) = fault {
            self.after(time - MS, Event::Fault(fault));
        }
    }

    fn fail_over(&mut self, lost_writes: usize) {
        for shard in 0..self.shards.len() {
            // How long the former primary keeps responding. It accepts no `writes`.
            let linger = self.rng.between(SECOND / 100, 2 * SECOND);
            self.inject(Fault::TakeOver {
                shard,
                lose: lost_writes,
                linger,
                writes: false,
            });
            self.extend_window(linger);
        }
    }

    fn rotate(&mut self, step: Rotation) {
        match step {
            Rotation::Add => {
                self.month.newest_key += 1;
                self.ring.push(self.month.newest_key);
            }
            Rotation::Promote => {
                let newest = self.month.newest_key;
                self.ring.sort_by_key(|key| *key != newest);
            }
            Rotation::Remove => {
                let was_restored = self.ring.iter().any(|key| self.month.restored_keys.contains(key));
                if was_restored && self.count_under_former_keys() > 0 {
                    // Redis was restored from a backup meanwhile. The manual tells operators to restart a node.
                    self.excuse(Excuse::KeyOfBackup);
                    if let Some(node) = self.add_node(0) {
                        self.await_ready(node);
                        self.run_for(MAX_REENCRYPTION_TIME);
                        self.remove_node(node);
                    }
                }
                self.check_removable();
                self.ring.truncate(1);
            }
            Rotation::Stolen => {
                for step in [Rotation::Add, Rotation::Promote] {
                    self.rotate(step);
                    self.run_for(RING_RELOAD_PERIOD + SECOND);
                }
                // Removes the old key at once: the running nodes have already decrypted the revocations that use it.
                self.ring.truncate(1);
            }
        }
        self.spread_ring();
    }

    /// How many revocations in Redis are not encrypted with the newest key.
    fn count_under_former_keys(&self) -> usize {
        let first_key = self.ring.first().copied();
        let wall = self.wall_time();
        self.channel_states()
            .map(|state| state.not_sealed_by(first_key, wall))
            .sum()
    }

    /// Checks that a key that was replaced a day ago is unused.
    fn check_removable(&mut self) {
        let count = self.count_under_former_keys();
        if count > 0 {
            let message = format!("a day after a key was replaced, it still seals {count} revocations in Redis");
            self.fail("liveness: replaced keys can be removed", vec![Topic::World], message);
        }
    }

    /// Lets each node reload the key ring after its own delay.
    fn spread_ring(&mut self) {
        for node in self.running() {
            let delay = self.rng.below(RING_RELOAD_PERIOD);
            let run = (node, self.hosts[node].run);
            self.after(delay, Event::Deliver(run, Delivery::KeyRing(self.ring.clone())));
        }
        self.extend_window(RING_RELOAD_PERIOD);
    }
}
