//! The simulator's model of Redis responds like the Lua scripts on a real Redis.
//!
//! Both get the same random commands. Their responses must be equal, and after each command so must the heads of their
//! logs and the L2 entry. The model gets the server's time as an input, because stream IDs contain it.
//!
//! Running the Lua scripts in the simulator would need an interpreter and a model of each Redis command. The model
//! covers only what the simulator sends. It has no counters and no limit on members, and it always loads a whole table.

mod cases;
mod commands;
mod replies;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use authmesh_proto::ident::ChannelId;
use authmesh_redis::{RedisAdapter, RedisConfig};
use authmesh_sim::redis::{Effect, Op, ScriptContext, Shard, State};

use self::cases::{CASES, Case, Phase, classify};
use self::commands::{Commands, LOG_START, SHORT_TTL};
use self::replies::{Reply, model_reply, redis_reply};
use crate::cluster;
use crate::fixture::{SLOT, channel, entry};
use crate::server::{Server, new_cluster};

/// The smallest log that the adapter allows, so that it is trimmed soon.
const LOG_ENTRIES: usize = 128;
/// The slot of the members' records and statistics, from the tag `members`.
const MEMBERS_SLOT: u16 = 6465;
/// How many commands are drawn in one search for missing cases.
const MAX_DRAWS: usize = 3000;
/// How many times the state is changed for another search.
const MAX_ROUNDS: usize = 30;

/// The real Redis and the model, which have received the same commands.
struct Comparison {
    adapter: Arc<RedisAdapter>,
    model: State,
    commands: Commands,
    seed: u64,
    /// The time by which the model's values expire, in nanoseconds.
    elapsed: u64,
    /// Whether the slots are migrating.
    is_moving: bool,
    /// The cases that have not been compared yet.
    missing: BTreeSet<Case>,
}

impl Comparison {
    async fn new(config: RedisConfig, seed: u64) -> Self {
        // The model knows no timeouts.
        let config = config
            .log_entries(LOG_ENTRIES)
            .response_timeout(Duration::from_secs(30));
        Self {
            adapter: cluster::adapter(config).await,
            model: State::default(),
            commands: Commands::new(seed),
            seed,
            elapsed: 0,
            is_moving: false,
            missing: CASES.iter().copied().collect(),
        }
    }

    async fn run(&mut self, count: usize) {
        for _ in 0..count {
            let op = self.commands.sample(&self.model, self.elapsed);
            self.compare(&op).await;
        }
        self.read_state().await;
    }

    async fn read_state(&mut self) {
        for read in [
            Op::Load(channel()),
            Op::Read(channel(), LOG_START),
            Op::ReadStamp(channel()),
            Op::List,
            Op::Writers,
        ] {
            self.compare(&read).await;
        }
    }

    /// Draws commands until the phase ends, and runs those for which the model predicts a missing case.
    async fn run_missing_cases(&mut self) {
        let phase = self.phase();
        for _ in 0..MAX_DRAWS {
            if self.phase() != phase || self.missing_in(phase).is_empty() {
                break;
            }
            let op = self.commands.sample(&self.model, self.elapsed);
            if self.missing.contains(&classify(phase, &op, &self.predict(&op, 0).0)) {
                self.compare(&op).await;
            }
        }
    }

    fn missing_in(&self, phase: Phase) -> Vec<&Case> {
        self.missing.iter().filter(|case| case.0 == phase).collect()
    }

    fn assert_complete(&self, phase: Phase) {
        let missing = self.missing_in(phase);
        assert!(missing.is_empty(), "seed {} never compared {missing:?}", self.seed);
    }

    fn phase(&self) -> Phase {
        match self.model.head() {
            None => Phase::NoLog,
            Some(_) if self.is_moving => Phase::Migrating,
            Some(_) => Phase::Normal,
        }
    }

    async fn compare(&mut self, op: &Op) {
        let (name, ttl) = match *op {
            Op::StoreOrLock {
                name, lock_ttl, ttl, ..
            } => (name, Some(ttl.min(lock_ttl))),
            Op::Lock { name, ttl, .. }
            | Op::InsertIfAbsent { name, ttl, .. }
            | Op::Hold { name, ttl, .. }
            | Op::Renew { name, ttl, .. }
            | Op::Store { name, ttl, .. }
            | Op::Replace { name, ttl, .. } => (name, Some(ttl)),
            Op::Unhold { name, .. } | Op::Release { name, .. } => (name, None),
            _ => (entry(0), None),
        };
        let actual = redis_reply(&self.adapter, op).await;
        // Redis expires keys by its own clock, to the millisecond. Waiting longer than this changes nothing.
        let pause = if ttl == Some(SHORT_TTL) { 3 * SHORT_TTL } else { 0 };
        if pause > 0 {
            tokio::time::sleep(Duration::from_nanos(pause)).await;
        }
        let stored = redis_reply(&self.adapter, &Op::Look(name)).await;
        let millis = match stored {
            Reply::Value(Some(head), _) => head.position.id.millis,
            _ => 0,
        };

        let (seed, phase) = (self.seed, self.phase());
        let (expected, effects) = self.predict(op, millis);
        for effect in &effects {
            self.model.apply(effect, LOG_ENTRIES);
        }
        self.elapsed += pause;
        assert_eq!(actual, expected, "seed {seed}, {phase:?}, {op:?}");
        let (expected, _) = self.predict(&Op::Look(name), millis);
        assert_eq!(stored, expected, "seed {seed}, {phase:?}, after {op:?}");
        let case = classify(phase, op, &actual);
        self.missing.remove(&case);
        self.missing.remove(&(phase, case.1, "_"));
    }

    /// Runs a command in the model, and returns its effects without applying them. `millis` is the server's time.
    fn predict(&self, op: &Op, millis: u64) -> (Reply, Vec<Effect>) {
        let script = ScriptContext {
            replaces_absent_values: false,
            now: self.elapsed,
            elapsed: self.elapsed,
            millis,
            wall: UNIX_EPOCH.elapsed().unwrap().as_secs(),
            is_migrating: self.is_moving,
            appends_log_only: true,
            skips_lock_check: false,
        };
        let result = if op.channel().is_some() {
            self.model.run(op, script)
        } else {
            let mut shard = Shard::new(LOG_ENTRIES);
            shard.import_channel(channel(), self.model.clone());
            let heads = shard.heads(&Vec::from_iter(ChannelId::all()), false, script.now);
            heads.map(|answer| (answer, Vec::new()))
        };
        let Ok((answer, effects)) = result else {
            return (Reply::Rejected, Vec::new());
        };
        let now = Duration::from_nanos(self.elapsed);
        (model_reply(op, answer, !effects.is_empty(), now), effects)
    }
}

/// Runs about 1,000 commands for each seed. Redis loses all its data a few times in between.
async fn compare_on_one_server(seeds: std::ops::Range<u64>) {
    let server = Server::start().await;
    for seed in seeds {
        let mut comparison = Comparison::new(server.config().cluster(new_cluster()), seed).await;
        comparison.run(150).await;
        // Two cases create the log, and each ends the search.
        for _ in 0..3 {
            server.cli(&["FLUSHALL"]);
            comparison.model = State::default();
            comparison.read_state().await;
            comparison.run_missing_cases().await;
        }
        comparison.assert_complete(Phase::NoLog);

        comparison.run(20).await;
        comparison.run_missing_cases().await;
        comparison.run(700).await;
        for op in Commands::too_many_holds() {
            comparison.compare(&op).await;
        }
        for _ in 0..MAX_ROUNDS {
            comparison.run_missing_cases().await;
            if comparison.missing_in(Phase::Normal).is_empty() {
                break;
            }
            comparison.run(20).await;
        }
        comparison.assert_complete(Phase::Normal);
    }
}

/// Runs each case and `count` random commands while the keys of each slot are on two servers, and some commands before
/// and afterwards. The model stores the members with channel 0, so their slot migrates too.
async fn compare_during_a_migration(seed: u64, count: usize) {
    let cluster = cluster::shared().await;
    let name = new_cluster();
    let mut comparison = Comparison::new(cluster::config(&cluster).cluster(name.clone()), seed).await;
    comparison.run(60).await;

    let mut moves = Vec::new();
    for (slot, key) in [(SLOT, "{14}:log"), (MEMBERS_SLOT, "{members}:f:0")] {
        let from = cluster.primary_of(slot).await;
        let to = cluster.primaries().await.into_iter().find(|n| *n != from).unwrap();
        cluster.begin_move(slot, from, to).await;
        let key = format!("authmesh:1:{name}:{key}");
        cluster.move_keys(slot, from, to, Some(&key)).await;
        moves.push((slot, from, to));
    }
    comparison.is_moving = true;
    comparison.run_missing_cases().await;
    comparison.run(count).await;
    comparison.assert_complete(Phase::Migrating);

    for (slot, from, to) in moves {
        cluster.end_move(slot, from, to).await;
    }
    comparison.is_moving = false;
    comparison.run(60).await;
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn the_model_responds_like_redis() {
    compare_on_one_server(1..2).await;
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn the_model_responds_like_redis_while_a_slot_moves() {
    compare_during_a_migration(1, 0).await;
}

#[tokio::test]
#[ignore = "takes long: cargo xtask release-check"]
async fn lengthy_the_model_responds_like_redis_for_many_seeds() {
    compare_on_one_server(2..10).await;
    for seed in 2..4 {
        compare_during_a_migration(seed, 60).await;
    }
}
