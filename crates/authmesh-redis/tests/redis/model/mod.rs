//! The simulator's model of Redis responds like the Lua scripts on a real Redis.
//!
//! Both get the same random commands. After each command, their responses and the heads of their logs must be equal.
//! The model gets the server's time as an input, because stream IDs contain it.
//!
//! Running the Lua scripts in the simulator would need an interpreter and a model of each Redis command. The model
//! covers only what the simulator sends. It has no holds and no counters, and it always loads a whole table.

mod commands;
mod replies;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use authmesh_core::ports::Store;
use authmesh_proto::log::Head;
use authmesh_redis::{RedisAdapter, RedisConfig};
use authmesh_sim::redis::{Op, ScriptContext, State};

use self::commands::{Commands, LOG_START, SHORT_TTL};
use self::replies::{Reply, model_reply, redis_reply};
use crate::cluster;
use crate::fixture::{SLOT, channel, entry};
use crate::server::{Server, new_cluster};

/// The smallest log that the adapter allows, so that it is trimmed soon.
const LOG_ENTRIES: usize = 128;
/// The kinds of responses that occur only while a slot migrates.
const MIGRATION_KINDS: [&str; 2] = ["log-only", "rejected"];
const MAX_EXTRA_THOUSANDS: usize = 3;

/// The real Redis and the model, which have received the same commands.
struct Comparison {
    adapter: Arc<RedisAdapter>,
    model: State,
    commands: Commands,
    seed: u64,
    /// The time by which the model's values expire, in nanoseconds.
    elapsed: u64,
    /// Whether the channel's slot is migrating.
    is_moving: bool,
    /// The kinds of responses so far.
    seen: BTreeSet<&'static str>,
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
            seen: BTreeSet::new(),
        }
    }

    async fn run(&mut self, count: usize) {
        for _ in 0..count {
            let op = self.commands.sample(&self.model, self.elapsed);
            self.compare(&op).await;
        }
        self.compare(&Op::Load(channel())).await;
        self.compare(&Op::Read(channel(), LOG_START)).await;
    }

    fn missing_kinds(&self) -> Vec<&'static str> {
        let kinds = Reply::KINDS.into_iter();
        kinds.filter(|kind| !self.seen.contains(kind)).collect()
    }

    async fn compare(&mut self, op: &Op) {
        let actual = redis_reply(&self.adapter, op).await;
        let head = Store::read(&*self.adapter, entry(0)).await.unwrap().head;
        let expected = self.run_in_model(op, head);
        let context = || format!("seed {}, moving: {}, {op:?}", self.seed, self.is_moving);
        assert_eq!(actual, expected, "{}", context());
        assert_eq!(head, self.model.head(), "{}", context());
        self.seen.insert(actual.kind());

        if let Op::Lock { ttl, .. } | Op::Renew { ttl, .. } | Op::Store { ttl, .. } | Op::Replace { ttl, .. } = op
            && *ttl == SHORT_TTL
        {
            // Redis expires keys by its own clock, to the millisecond. Waiting longer than this changes nothing.
            tokio::time::sleep(Duration::from_nanos(3 * SHORT_TTL)).await;
            self.elapsed += 3 * SHORT_TTL;
        }
    }

    fn run_in_model(&mut self, op: &Op, real_head_after_op: Option<Head>) -> Reply {
        let script = ScriptContext {
            replaces_absent_values: false,
            now: self.elapsed,
            elapsed: self.elapsed,
            millis: real_head_after_op.map_or(0, |head| head.position.id.millis),
            wall: UNIX_EPOCH.elapsed().unwrap().as_secs(),
            is_migrating: self.is_moving,
            appends_log_only: true,
            skips_lock_check: false,
        };
        let Ok((answer, effects)) = self.model.run(op, script) else {
            return Reply::Rejected;
        };
        for effect in &effects {
            self.model.apply(effect, LOG_ENTRIES);
        }
        model_reply(op, answer, !effects.is_empty())
    }
}

/// Runs at least 1,000 commands for each seed. Redis loses all its data once in between.
async fn compare_on_one_server(seeds: std::ops::Range<u64>) {
    let server = Server::start().await;
    for seed in seeds {
        let mut comparison = Comparison::new(server.config().cluster(new_cluster()), seed).await;
        comparison.run(200).await;
        server.cli(&["FLUSHALL"]);
        comparison.model = State::default();
        for op in comparison.commands.without_a_log() {
            comparison.compare(&op).await;
        }
        comparison.run(800).await;

        // Some seeds need more commands to draw a rare kind of response.
        for _ in 0..MAX_EXTRA_THOUSANDS {
            if comparison.missing_kinds() == MIGRATION_KINDS {
                break;
            }
            comparison.run(1000).await;
        }
        assert_eq!(comparison.missing_kinds(), MIGRATION_KINDS, "seed {seed}");
    }
}

/// Runs `count` commands while the log is on another server than the other keys, and some before and afterwards.
async fn compare_during_a_migration(seed: u64, count: usize) {
    let cluster = cluster::shared().await;
    let name = new_cluster();
    let mut comparison = Comparison::new(cluster::config(&cluster).cluster(name.clone()), seed).await;
    comparison.run(60).await;

    let from = cluster.primary_of(SLOT).await;
    let to = cluster.primaries().await.into_iter().find(|n| *n != from).unwrap();
    cluster.begin_move(SLOT, from, to).await;
    let log = format!("authmesh:1:{name}:{{14}}:log");
    cluster.move_keys(SLOT, from, to, Some(&log)).await;
    comparison.is_moving = true;
    comparison.run(count).await;
    // A short run may have drawn neither.
    for expected in [None, comparison.model.head().map(|head| head.epoch())] {
        let op = comparison.commands.start_epoch(expected);
        comparison.compare(&op).await;
    }
    comparison.compare(&Op::Load(channel())).await;

    cluster.end_move(SLOT, from, to).await;
    comparison.is_moving = false;
    comparison.run(60).await;
    assert!(comparison.seen.contains("log-only"));
    assert!(comparison.seen.contains("rejected"));
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn the_model_responds_like_redis() {
    compare_on_one_server(1..2).await;
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn the_model_responds_like_redis_while_a_slot_moves() {
    compare_during_a_migration(1, 30).await;
}

#[tokio::test]
#[ignore = "takes minutes; `cargo xtask soak` runs it"]
async fn soak_the_model_responds_like_redis_for_many_seeds() {
    compare_on_one_server(2..102).await;
    for seed in 2..7 {
        compare_during_a_migration(seed, 200).await;
    }
}
