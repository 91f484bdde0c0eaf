//! Generates the plan of the JWKS simulation: 30 days of key rotations and faults.

use super::issuer::Behavior;
use crate::rng::Rng;

const MINUTE: u64 = 60;
const HOUR: u64 = 60 * MINUTE;
const DAY: u64 = 24 * HOUR;
pub(super) const DAYS: u64 = 30;

/// What an attacker's tokens have.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Forgery {
    /// A random key ID.
    KeyId,
    /// The ID of the issuer's signing key, and a wrong signature.
    Signature,
}

/// A planned event. Issuers and nodes are indexes, and durations are in seconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PlanEvent {
    /// An issuer publishes a new key.
    Publish(usize),
    /// An issuer starts to sign with its newest key.
    Sign(usize),
    /// An issuer withdraws all keys except its signing key.
    Withdraw(usize),
    /// An issuer replaces its signing key at once, and keeps the key ID.
    Replace(usize),
    /// An operator runs `authmesh warm` at some node, which fetches the JWKS at once.
    Warm(usize),
    /// An issuer fails in this way (`Behavior`) for this long.
    Fault(usize, Behavior, u64),
    /// An issuer serves a stale JWKS, without the newest key, this many times.
    Lag(usize, u32),
    /// From now on, an HTTP cache serves an issuer's current JWKS to all requests that do not bypass it.
    FreezeHttpCache(usize),
    /// An attacker sends forged tokens for half a minute.
    Flood(usize, Forgery),
    /// A node stops, and restarts after this long.
    Restart(usize, u64),
    /// All nodes restart, one after the other.
    Deployment,
    /// A node cannot reach any issuer for this long.
    CutOff(usize, u64),
    /// A node does nothing for this long, and then handles all that has arrived meanwhile.
    Stall(usize, u64),
    /// Redis is unavailable for this long.
    RedisDown(u64),
    /// Redis executes requests, but its replies are lost for this long.
    RepliesLost(u64),
    /// Redis has space for a lock but not for a JWKS, for this long.
    RedisFull(u64),
    RedisEmptied,
    /// A backup of Redis is taken.
    Backup,
    /// Redis is restored from the backup.
    Restored,
    /// The wall clock of a node jumps by this much.
    Clock(usize, i64),
    /// All wall clocks are corrected.
    FixClocks,
}

/// A cluster, its issuers, and what happens to them.
#[derive(Debug, Clone)]
pub struct KeyPlan {
    pub nodes: usize,
    /// The `max-age` of each issuer's JWKS in seconds, if it sends one.
    pub issuers: Vec<Option<u64>>,
    pub has_redis: bool,
    pub has_gossip: bool,
    /// The events, each with its time in seconds since the start.
    pub events: Vec<(u64, PlanEvent)>,
}

impl KeyPlan {
    #[must_use]
    pub fn from_seed(seed: u64) -> Self {
        let mut rng = Rng::new(seed ^ 0x0015_50e5);
        let (has_redis, has_gossip) = match rng.below(10) {
            0..=5 => (true, true),
            6..=7 => (true, false),
            _ => (false, true),
        };
        let max_ages = [None, None, Some(300), Some(3600), Some(DAY)];
        let mut plan = Self {
            nodes: rng.between(2, 6) as usize,
            issuers: (0..rng.between(1, 2))
                .map(|_| max_ages[rng.index(max_ages.len())])
                .collect(),
            has_redis,
            has_gossip,
            events: Vec::new(),
        };
        for day in 0..DAYS {
            plan.plan_day(day * DAY, &mut rng);
        }
        plan.events.sort_by_key(|(at, _)| *at);
        plan
    }

    fn plan_day(&mut self, day_start: u64, rng: &mut Rng) {
        for issuer in 0..self.issuers.len() {
            let at = day_start + rng.between(HOUR, 20 * HOUR);
            if rng.per_mille(200) {
                // The flood overlaps with the day's key change, if there is one.
                self.add(at - rng.below(25), PlanEvent::Flood(issuer, Forgery::Signature));
            }
            match rng.below(10) {
                0 | 1 => self.plan_rotation(at, issuer, rng),
                2 => self.plan_emergency_rotation(at, issuer, rng),
                3 => self.add(at, PlanEvent::Replace(issuer)),
                _ => {}
            }
            if rng.per_mille(400) {
                let behavior = Behavior::FAULTS[rng.index(Behavior::FAULTS.len())];
                let duration = match rng.below(10) {
                    0..=4 => rng.between(1, 90),
                    5..=8 => rng.between(10 * MINUTE, 8 * HOUR),
                    _ => rng.between(20 * HOUR, 60 * HOUR),
                };
                self.add(day_start + rng.below(DAY), PlanEvent::Fault(issuer, behavior, duration));
            }
            if rng.per_mille(200) {
                self.add(day_start + rng.below(DAY), PlanEvent::Lag(issuer, 1));
            }
            if rng.per_mille(100) {
                self.add(day_start + rng.below(DAY), PlanEvent::Flood(issuer, Forgery::KeyId));
            }
        }
        if rng.per_mille(500) {
            self.add(day_start + 11 * HOUR, PlanEvent::Deployment);
        }
        for _ in 0..rng.below(3) {
            let at = day_start + rng.below(DAY);
            let node_fault = self.random_node_fault(at, rng);
            self.add(at, node_fault);
        }
        if self.has_redis {
            self.add(day_start + 3 * HOUR, PlanEvent::Backup);
            let redis_fault = match rng.below(10) {
                0 => PlanEvent::RedisDown(rng.between(1, 40)),
                1 => PlanEvent::RepliesLost(rng.between(1, 40)),
                2 => PlanEvent::RedisDown(rng.between(MINUTE, 3 * HOUR)),
                3 | 4 => PlanEvent::RedisEmptied,
                5 => PlanEvent::Restored,
                _ => return,
            };
            self.add(day_start + rng.below(DAY), redis_fault);
        }
    }

    /// Picks a fault of one node at the time `at`. For a clock jump, it also plans the later correction.
    fn random_node_fault(&mut self, at: u64, rng: &mut Rng) -> PlanEvent {
        let node = rng.index(self.nodes);
        match rng.below(10) {
            0..=5 => PlanEvent::Restart(node, rng.between(1, 120)),
            6 | 7 => PlanEvent::CutOff(node, rng.between(5, 2 * HOUR)),
            _ => {
                let clock_error_secs = [-7200, -40, -20, 20, 40, 7200, 20 * HOUR.cast_signed()];
                self.add(at + rng.between(MINUTE, 30 * HOUR), PlanEvent::FixClocks);
                PlanEvent::Clock(node, clock_error_secs[rng.index(clock_error_secs.len())])
            }
        }
    }

    /// A planned rotation: the new key is published either at least an hour before it signs, or at the same time.
    fn plan_rotation(&mut self, at: u64, issuer: usize, rng: &mut Rng) {
        let has_overlap = rng.per_mille(600);
        let (sign_delay, withdraw_delay) = match has_overlap {
            true => (rng.between(HOUR, DAY), rng.between(HOUR, DAY)),
            false => (0, 0),
        };
        self.add(at, PlanEvent::Publish(issuer));
        self.add(at + sign_delay, PlanEvent::Sign(issuer));
        self.add(at + sign_delay + withdraw_delay, PlanEvent::Withdraw(issuer));
    }

    /// The signing key was stolen and is replaced at once, as docs/run/procedures.md says.
    fn plan_emergency_rotation(&mut self, at: u64, issuer: usize, rng: &mut Rng) {
        self.add(at, PlanEvent::Publish(issuer));
        self.add(at, PlanEvent::Sign(issuer));
        self.add(at, PlanEvent::Withdraw(issuer));
        self.add(at + rng.between(1, 5 * MINUTE), PlanEvent::Warm(issuer));
    }

    fn add(&mut self, at: u64, event: PlanEvent) {
        self.events.push((at, event));
    }
}
