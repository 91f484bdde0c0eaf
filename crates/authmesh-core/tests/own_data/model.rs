//! Random calls on two nodes give the same results as a plain map.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::LazyLock;

use authmesh_testkit::Op;
use proptest::prelude::*;

use super::pair::{Peer, Transport, channel_of, keys_in, pair_with};
use super::*;

const MAX_TAGS: usize = 16;
const MAX_BYTES: usize = 256 * 1024;
const MAX_WRITE_KEYS: usize = 64;
const MAX_INVALIDATED_TAGS: usize = 2;
/// Longer than the period in which the nodes poll the logs.
const PROPAGATION: Duration = Duration::from_millis(300);

/// They share a log, so a node that lags for one key lags for all.
static KEYS: LazyLock<Vec<String>> = LazyLock::new(|| keys_in(channel_of(KEY)).take(3).collect());

#[derive(Debug, Clone)]
struct Value {
    id: u32,
    tags: Range<usize>,
    json_bytes: usize,
}

impl Value {
    fn build(&self) -> CacheValue<String> {
        let id = self.id.to_string();
        let padding = " ".repeat(self.json_bytes - id.len() - "\"\"".len());
        let repeated_tags = self.tags.clone().chain(self.tags.clone()).map(|tag| tag.to_string());
        repeated_tags.fold(CacheValue::new(id + &padding), CacheValue::tag)
    }
}

fn id_of(text: &str) -> u32 {
    text.split(' ').next().unwrap().parse().unwrap()
}

#[derive(Debug, Clone)]
enum Call {
    Get,
    Load(Value),
    Insert(Value),
    InsertIfAbsent(Value),
    Remove,
    Write { distinct_keys: usize, copies: usize },
    InvalidateTag(usize),
    Clear,
    Expire,
}

fn values() -> impl Strategy<Value = Value> {
    let tag_count = prop_oneof![4 => 0..3_usize, 1 => MAX_TAGS..=MAX_TAGS + 1];
    let json_bytes = prop_oneof![8 => Just(16), 1 => MAX_BYTES..=MAX_BYTES + 1];
    (any::<u32>().no_shrink(), 0..3_usize, tag_count, json_bytes).prop_map(|(id, first, count, json_bytes)| Value {
        id,
        tags: first..first + count,
        json_bytes,
    })
}

fn calls() -> impl Strategy<Value = Call> {
    let distinct_keys = prop_oneof![2 => 0..3_usize, 1 => MAX_WRITE_KEYS..=MAX_WRITE_KEYS + 1];
    prop_oneof![
        16 => Just(Call::Get),
        6 => values().prop_map(Call::Load),
        10 => values().prop_map(Call::Insert),
        10 => values().prop_map(Call::InsertIfAbsent),
        4 => Just(Call::Remove),
        4 => (distinct_keys, 1..3_usize).prop_map(|(distinct_keys, copies)| Call::Write { distinct_keys, copies }),
        8 => (0..4_usize).prop_map(Call::InvalidateTag),
        1 => Just(Call::Clear),
        1 => Just(Call::Expire),
    ]
}

#[derive(Debug, PartialEq, Eq)]
enum Outcome {
    Value(Option<u32>),
    Done(bool),
    Refused,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Holder {
    Cluster,
    /// The value is too large for L2.
    Node(usize),
}

#[derive(Default)]
struct Model {
    values: BTreeMap<(usize, Holder), Value>,
    /// `None` is the namespace's tag.
    invalidated_tags: BTreeSet<Option<usize>>,
}

impl Model {
    fn get(&self, node: usize, key: usize) -> Option<u32> {
        let find = |holder| self.values.get(&(key, holder));
        Some(find(Holder::Node(node)).or(find(Holder::Cluster))?.id)
    }

    fn store(&mut self, node: usize, key: usize, value: &Value) -> u32 {
        let holder = if value.json_bytes > MAX_BYTES {
            Holder::Node(node)
        } else {
            Holder::Cluster
        };
        if value.tags.len() <= MAX_TAGS {
            self.values.insert((key, holder), value.clone());
        }
        value.id
    }

    fn remove(&mut self, key: usize) {
        self.values.retain(|(other, _), _| *other != key);
    }

    fn has_room_for(&self, tag: usize) -> bool {
        self.invalidated_tags.len() < MAX_INVALIDATED_TAGS || self.invalidated_tags.contains(&Some(tag))
    }

    fn execute(&mut self, node: usize, key: usize, call: &Call) -> Outcome {
        match call {
            Call::Get => return Outcome::Value(self.get(node, key)),
            Call::Load(value) => {
                return Outcome::Value(self.get(node, key).or_else(|| Some(self.store(node, key, value))));
            }
            Call::Insert(value) => {
                self.remove(key);
                self.store(node, key, value);
            }
            Call::InsertIfAbsent(value) if value.tags.len() > MAX_TAGS || value.json_bytes > MAX_BYTES => {
                return Outcome::Refused;
            }
            Call::InsertIfAbsent(_) if self.values.contains_key(&(key, Holder::Cluster)) => {
                return Outcome::Done(false);
            }
            Call::InsertIfAbsent(value) => {
                self.values.remove(&(key, Holder::Node(node)));
                self.store(node, key, value);
            }
            Call::Remove
            | Call::Write {
                distinct_keys: 1..=MAX_WRITE_KEYS,
                ..
            } => self.remove(key),
            Call::Write { .. } => return Outcome::Refused,
            Call::InvalidateTag(tag) if self.has_room_for(*tag) => {
                self.invalidated_tags.insert(Some(*tag));
                self.values.retain(|_, value| !value.tags.contains(tag));
            }
            Call::InvalidateTag(_) | Call::Clear => {
                self.invalidated_tags.insert(None);
                self.values.clear();
            }
            Call::Expire => self.values.clear(),
        }
        Outcome::Done(true)
    }
}

/// `None`: the call has returned an error.
async fn execute(Peer { cache, .. }: &Peer, key: &str, call: &Call) -> Option<Outcome> {
    Some(match call {
        Call::Get => Outcome::Value(cache.get(key).await.map(|text| id_of(&text))),
        Call::Load(value) => {
            let value = value.build();
            let text = cache.get_or_load(key, || async { Ok::<_, ()>(value) }).await.ok()?;
            // A fill writes to L2 in the background.
            pass(MS).await;
            Outcome::Value(Some(id_of(&text)))
        }
        Call::Insert(value) => Outcome::Done(cache.insert(key, value.build()).await.is_ok()),
        Call::InsertIfAbsent(value) => Outcome::Done(cache.insert_if_absent(key, value.build()).await.ok()?),
        Call::Remove => Outcome::Done(cache.remove(key).await.ok()?),
        Call::Write { distinct_keys, copies } => {
            // The key that matters comes last.
            let keys = (1..=*distinct_keys).rev().flat_map(|n| vec![key.repeat(n); *copies]);
            Outcome::Done(cache.write(keys, || async {}).await.ok()?.committed)
        }
        Call::InvalidateTag(tag) => Outcome::Done(cache.invalidate_tag(&tag.to_string()).await.ok()?),
        Call::Clear => Outcome::Done(cache.clear().await.ok()?),
        Call::Expire => {
            pass(LIFETIME).await;
            Outcome::Done(true)
        }
    })
}

async fn compare(transport: Transport, delays: [(Op, Duration); 2], steps: Vec<(usize, usize, Call)>) {
    let (_testbed, peers) = pair_with(transport, |builder| builder.max_revocations(MAX_INVALIDATED_TAGS)).await;
    for peer in &peers {
        for (op, delay) in delays {
            peer.wire.faults().on(op).delay(delay);
        }
    }

    let mut model = Model::default();
    // The pairs of a node and a key whose newest invalidation the node may not have read from the log.
    let mut lagging = BTreeSet::new();
    let count_ungossiped = |node: usize| {
        let made = peers[1 - node].mesh.stats().counts.statements_made;
        made.wrapping_sub(peers[node].mesh.stats().counts.gossip_applied)
    };
    let mut ungossiped_before = [0, 1].map(count_ungossiped);

    let final_reads = (0..KEYS.len()).flat_map(|key| [(0, key, Call::Get), (1, key, Call::Get)]);
    for (step, (node, key, call)) in steps.into_iter().chain(final_reads).enumerate() {
        // Such a node may serve the old value. Once gossip has informed it, it may only fail to cache a load.
        let is_informed = count_ungossiped(node) == ungossiped_before[node];
        if lagging.contains(&(node, key)) && (!is_informed || matches!(call, Call::Load(_))) {
            pass(PROPAGATION).await;
            lagging.clear();
            ungossiped_before = [0, 1].map(count_ungossiped);
        }

        let outcome = execute(&peers[node], &KEYS[key], &call)
            .await
            .unwrap_or(Outcome::Refused);
        assert_eq!(outcome, model.execute(node, key, &call), "step {step}: {call:?}");

        let invalidated_keys = match call {
            Call::Insert(_) | Call::Remove | Call::Write { .. } => key..key + 1,
            Call::InvalidateTag(_) | Call::Clear => 0..KEYS.len(),
            _ => 0..0,
        };
        lagging.extend(invalidated_keys.map(|key| (1 - node, key)));
    }
}

fn delays(op: Op) -> impl Strategy<Value = (Op, Duration)> {
    prop_oneof![1 => Just(0), 3 => 1..100_u32].prop_map(move |millis| (op, millis * MS))
}

proptest! {
    #![proptest_config(ProptestConfig { max_shrink_iters: 200, ..ProptestConfig::with_cases(32) })]

    #[test]
    fn random_calls_agree_with_a_map(
        transport in prop_oneof![Just(Transport::Redis), Just(Transport::RedisAndGossip)],
        commits in delays(Op::Commit),
        notifications in delays(Op::Bell),
        // Few enough that no value expires on its own.
        steps in prop::collection::vec((0..2_usize, 0..KEYS.len(), calls()), 1..40),
    ) {
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        let runtime = runtime.enable_time().start_paused(true).build().unwrap();
        runtime.block_on(compare(transport, [commits, notifications], steps));
    }
}
