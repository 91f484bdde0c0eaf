//! Clocks that are wrong together, and readings that are old.
//!
//! A node, its Redis and three issuers are placed on random machines, so some of them share a clock. The node's real
//! [`Clocks`] learns about the others only from readings, and is compared with what their clocks really show.

use std::time::Duration;

use authmesh_proto::clocks::{Clocks, REREAD_PERIOD, Reading};
use authmesh_proto::time::{Moment, Now, Unix};
use authmesh_sim::clock::START_TIME;
use authmesh_sim::rng::Rng;

const SEEDS: u64 = 100;
const FAULTS_PER_SEED: usize = 20;
const ISSUERS: [&str; 3] = ["a", "b", "c"];
const MACHINES: usize = 3;
const NODE: usize = 0;
const REGISTER_SECS: u64 = 10;
const REFRESH_SECS: u64 = 120;
const ERRORS: [i64; 8] = [0, 0, 0, -1800, 1800, -7200, 7200, 260_000];
/// No sum of errors and stops equals these two, so an old reading never looks right by chance.
const JUMP_SECS: u64 = 5100;
const CACHE_AGE_SECS: u64 = 3650;
const STOP_SECS: u64 = 20_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Defect {
    NoReread,
    /// All issuers' tokens are judged by the node's own time.
    OneTimeForAll,
}

#[derive(Debug, Clone, Copy)]
enum Fault {
    /// One machine's clock gets this error.
    Set(usize, i64),
    /// All clocks jump, which the node cannot tell from a pause after which its clock is set right.
    JumpTogether(i64),
    /// The node's machine is paused, and both its clocks miss that time.
    Stop,
}

struct World {
    clocks: Clocks,
    defect: Option<Defect>,
    uptime: u64,
    true_time: Unix,
    errors: [i64; MACHINES],
    redis: Option<usize>,
    issuers: [usize; ISSUERS.len()],
    are_issuers_down: bool,
    rng: Rng,
}

impl World {
    fn new(seed: u64, defect: Option<Defect>) -> Self {
        let mut rng = Rng::new(seed);
        let mut clocks = Clocks::default();
        for issuer in ISSUERS {
            clocks.trust_issuer(issuer);
        }
        Self {
            clocks,
            defect,
            uptime: 0,
            true_time: START_TIME,
            errors: [0; MACHINES],
            redis: rng.per_mille(750).then(|| rng.index(MACHINES)),
            issuers: ISSUERS.map(|_| rng.index(MACHINES)),
            are_issuers_down: false,
            rng,
        }
    }

    fn time(&self, machine: usize) -> Unix {
        self.true_time.saturating_add_signed(self.errors[machine])
    }

    fn now(&self) -> Now {
        Now {
            boot: Moment::ORIGIN.plus(Duration::from_secs(self.uptime)),
            wall: self.time(NODE),
        }
    }

    fn read(&self, machine: usize) -> Reading {
        Reading {
            time: Duration::from_secs(self.time(machine)),
            uncertainty: Duration::ZERO,
            at: self.now(),
        }
    }

    /// A response from an HTTP cache, which keeps the `Date` or writes its own.
    fn read_cached(&mut self, machine: usize) -> Reading {
        let mut reading = self.read(machine);
        reading.uncertainty = Duration::from_secs(CACHE_AGE_SECS);
        // A new `Date` with an `Age` does not reveal a fast clock.
        if self.time(NODE) > self.time(machine) || self.rng.per_mille(500) {
            reading.time -= reading.uncertainty;
        }
        reading
    }

    fn pass(&mut self, seconds: u64) {
        for _ in 0..seconds {
            self.uptime += 1;
            self.true_time += 1;
            let registers = self.uptime.is_multiple_of(REGISTER_SECS) || self.clocks.is_cluster_outdated(self.now());
            if let Some(redis) = self.redis.filter(|_| registers) {
                self.clocks.record_redis(self.read(redis));
            }
            let refreshes = self.uptime.is_multiple_of(REFRESH_SECS) && !self.are_issuers_down;
            for (issuer, machine) in ISSUERS.into_iter().zip(self.issuers).filter(|_| refreshes) {
                // A cached response reveals the time only if another clock has it too.
                let reading = match self.has_redis_time(machine) && self.rng.per_mille(300) {
                    true => self.read_cached(machine),
                    false => self.read(machine),
                };
                self.clocks.record_issuer(issuer, reading);
            }
            let limit = if self.defect == Some(Defect::NoReread) {
                0
            } else {
                ISSUERS.len()
            };
            for issuer in self.clocks.start_rereads(self.now(), limit) {
                let machine = self.issuers[ISSUERS.iter().position(|name| **name == *issuer).unwrap()];
                match self.are_issuers_down {
                    true => self.clocks.fail_reread(&issuer),
                    false => self.clocks.finish_reread(&issuer, Some(self.read(machine))),
                }
            }
        }
    }

    fn has_redis_time(&self, machine: usize) -> bool {
        self.redis.is_some_and(|redis| self.time(redis) == self.time(machine))
    }

    /// Returns the seconds within which the node must know the new times.
    fn inject(&mut self, fault: Fault) -> u64 {
        match fault {
            Fault::Set(machine, error) => {
                self.errors[machine] = error;
                REFRESH_SECS
            }
            Fault::JumpTogether(seconds) => {
                self.true_time = self.true_time.saturating_add_signed(seconds);
                1
            }
            Fault::Stop => {
                self.true_time += STOP_SECS;
                self.errors[NODE] -= STOP_SECS.cast_signed();
                let does_redis_show_it = self.redis.is_some() && !self.has_redis_time(NODE);
                if does_redis_show_it {
                    REGISTER_SECS
                } else {
                    REFRESH_SECS
                }
            }
        }
    }

    /// With only old readings, the node must still allow for the time that it shares with an issuer.
    fn check_undecided(&mut self) -> Result<(), String> {
        let now = self.now();
        for issuer in ISSUERS {
            let time = self.clocks.token_time(issuer, now);
            if time.now != now.wall && time.alternative != Some(now.wall..=now.wall) {
                return Err(format!("an old reading decides for {issuer}: {time:?} at {now:?}"));
            }
        }
        Ok(())
    }

    fn check(&mut self) -> Result<(), String> {
        let now = self.now();
        for (issuer, machine) in ISSUERS.into_iter().zip(self.issuers) {
            let real = self.time(machine);
            let mut time = self.clocks.token_time(issuer, now);
            if self.defect == Some(Defect::OneTimeForAll) {
                time.now = self.clocks.node_time(now);
            }
            let expected = if real == now.wall || self.has_redis_time(machine) {
                (real, None)
            } else {
                (now.wall, Some(real..=real))
            };
            let cutoff = self.clocks.known_times(issuer, now).cutoff();
            if (cutoff.missed_secs.is_none() && cutoff.time < real) || cutoff.time.abs_diff(expected.0) > 300 {
                return Err(format!("{issuer} has {real}, and is revoked by {cutoff:?} at {now:?}"));
            }
            if (time.now, time.alternative.clone()) != expected {
                return Err(format!("{issuer} has {real}, and is judged by {time:?} at {now:?}"));
            }
        }
        let is_redis_far_ahead = self.redis.is_some_and(|redis| self.time(redis) > now.wall + 300);
        let differs = is_redis_far_ahead || self.issuers.iter().any(|machine| self.time(*machine) != now.wall);
        match self.clocks.disagreement(now) {
            problem if problem.is_some() == differs => Ok(()),
            problem => Err(format!("the problem is {problem:?} with the errors {:?}", self.errors)),
        }
    }

    fn run(mut self) -> Result<(), String> {
        self.pass(REFRESH_SECS);
        for _ in 0..FAULTS_PER_SEED {
            let fault = match self.rng.below(6) {
                0 => Fault::JumpTogether(JUMP_SECS.cast_signed()),
                1 => Fault::JumpTogether(-JUMP_SECS.cast_signed()),
                2 => Fault::Stop,
                _ => Fault::Set(self.rng.index(MACHINES), ERRORS[self.rng.index(ERRORS.len())]),
            };
            let mut deadline = self.inject(fault);
            if matches!(fault, Fault::JumpTogether(_)) && self.rng.per_mille(500) {
                self.are_issuers_down = true;
                let outage = self.rng.below(100);
                self.pass(outage);
                self.check_undecided()?;
                self.are_issuers_down = false;
                deadline = REREAD_PERIOD.as_secs();
            }
            self.pass(deadline);
            self.check().map_err(|error| format!("after {fault:?}: {error}"))?;
        }
        Ok(())
    }
}

#[test]
fn tokens_are_judged_by_their_issuers_clock() {
    for seed in 0..SEEDS {
        assert_eq!(World::new(seed, None).run(), Ok(()), "seed {seed}");
    }
}

#[test]
fn a_missing_rule_is_noticed() {
    for defect in [Defect::NoReread, Defect::OneTimeForAll] {
        assert!(
            (0..SEEDS).any(|seed| World::new(seed, Some(defect)).run().is_err()),
            "{defect:?}"
        );
    }
}
