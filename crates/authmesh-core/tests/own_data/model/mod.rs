//! Random calls on two nodes give the same results as a plain map.

mod winners;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::LazyLock;

use authmesh_testkit::Op;
use proptest::prelude::*;

use super::pair::{Peer, Transport, channel_of, keys_in, pair_of};
use super::*;

const MAX_TAGS: usize = 16;
const MAX_BYTES: usize = 256 * 1024;
/// More than one round of turns covers.
const MANY_WRITE_KEYS: usize = 65;
const MAX_WRITE_TAGS: usize = 64;
const MAX_LOAD_KEYS: usize = 256;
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
    fn build<V: From<String>>(&self) -> CacheValue<V> {
        let id = self.id.to_string();
        let padding = " ".repeat(self.json_bytes - id.len() - "\"\"".len());
        let repeated_tags = self.tags.clone().chain(self.tags.clone()).map(|tag| tag.to_string());
        repeated_tags.fold(CacheValue::new((id + &padding).into()), CacheValue::tag)
    }
}

/// What the cache has for a key that a loader has omitted.
const OMITTED: Value = Value {
    id: 0,
    tags: 0..0,
    json_bytes: "null".len(),
};

fn id_of(text: Arc<Option<String>>) -> u32 {
    text.as_deref()
        .map_or(OMITTED.id, |text| text.split(' ').next().unwrap().parse().unwrap())
}

#[derive(Debug, Clone)]
enum Call {
    Get,
    Load(Value),
    /// Reads `other_keys` keys without rows, and then `keys`. `rows` has the source's value for each of [`KEYS`].
    LoadMany {
        other_keys: usize,
        keys: Vec<usize>,
        rows: [Option<Value>; 3],
    },
    Insert(Value),
    InsertIfAbsent(Value),
    Remove,
    Write {
        distinct_keys: usize,
        copies: usize,
    },
    WriteTagged {
        has_key: bool,
        tags: Range<usize>,
    },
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
    let distinct_keys = prop_oneof![2 => 0..3_usize, 1 => Just(MANY_WRITE_KEYS)];
    let other_keys = prop_oneof![20 => Just(0), 1 => MAX_LOAD_KEYS - 1..=MAX_LOAD_KEYS];
    let rows = prop::array::uniform3(prop::option::weighted(0.8, values()));
    let pages = (other_keys, prop::collection::vec(0..KEYS.len(), 0..6), rows);
    let tags = prop_oneof![
        6 => (0..4_usize, 0..2_usize).prop_map(|(first, count)| first..first + count),
        1 => Just(0..MAX_WRITE_TAGS + 1),
    ];
    prop_oneof![
        16 => Just(Call::Get),
        6 => values().prop_map(Call::Load),
        10 => values().prop_map(Call::Insert),
        10 => values().prop_map(Call::InsertIfAbsent),
        4 => Just(Call::Remove),
        4 => (distinct_keys, 1..3_usize).prop_map(|(distinct_keys, copies)| Call::Write { distinct_keys, copies }),
        8 => (0..4_usize).prop_map(Call::InvalidateTag),
        6 => pages.prop_map(|(other_keys, keys, rows)| Call::LoadMany { other_keys, keys, rows }),
        6 => (any::<bool>(), tags).prop_map(|(has_key, tags)| Call::WriteTagged { has_key, tags }),
        1 => Just(Call::Clear),
        1 => Just(Call::Expire),
    ]
}

#[derive(Debug, PartialEq, Eq)]
enum Outcome {
    Value(Option<u32>),
    Page(Vec<u32>),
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

    fn load(&mut self, node: usize, key: usize, value: &Value) -> u32 {
        self.get(node, key).unwrap_or_else(|| self.store(node, key, value))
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
            Call::Load(value) => return Outcome::Value(Some(self.load(node, key, value))),
            Call::LoadMany { keys, rows, .. } => {
                let ids = keys
                    .iter()
                    .map(|key| self.load(node, *key, rows[*key].as_ref().unwrap_or(&OMITTED)));
                return Outcome::Page(ids.collect());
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
            Call::Remove | Call::Write { distinct_keys: 1.., .. } => self.remove(key),
            Call::Write { .. } => return Outcome::Refused,
            Call::WriteTagged { has_key, tags } => {
                if tags.len() > MAX_WRITE_TAGS || (tags.is_empty() && !has_key) {
                    return Outcome::Refused;
                }
                for call in tags
                    .clone()
                    .map(Call::InvalidateTag)
                    .chain(has_key.then_some(Call::Remove))
                {
                    self.execute(node, key, &call);
                }
            }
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
async fn execute(Peer { cache, .. }: &Peer<Option<String>>, key: &str, call: &Call) -> Option<Outcome> {
    Some(match call {
        Call::Get => Outcome::Value(cache.get(key).await.map(id_of)),
        Call::Load(value) => {
            let value = value.build::<Option<String>>();
            let text = cache.get_or_load(key, || async { Ok::<_, ()>(value) }).await.ok()?;
            // A fill writes to L2 in the background.
            pass(MS).await;
            Outcome::Value(Some(id_of(text)))
        }
        Call::LoadMany { other_keys, keys, rows } => {
            let keys = (0..*other_keys)
                .map(|n| n.to_string())
                .chain(keys.iter().map(|key| KEYS[*key].clone()));
            // The loader also returns rows that were not requested.
            let rows = KEYS
                .iter()
                .zip(rows)
                .filter_map(|(key, row)| Some((key.clone(), row.as_ref()?.build::<String>())));
            let rows = Ok::<Vec<_>, ()>(rows.collect());
            let page = cache
                .get_or_load_many(keys, move |_| std::future::ready(rows.clone()))
                .await;
            pass(MS).await;
            Outcome::Page(
                page.into_iter()
                    .skip(*other_keys)
                    .map(|text| id_of(text.unwrap()))
                    .collect(),
            )
        }
        Call::Insert(value) => Outcome::Done(cache.insert(key, value.build::<Option<String>>()).await.is_ok()),
        Call::InsertIfAbsent(value) => Outcome::Done(
            cache
                .insert_if_absent(key, value.build::<Option<String>>())
                .await
                .ok()?,
        ),
        Call::Remove => Outcome::Done(cache.remove(key).await.ok()?.is_committed()),
        Call::Write { distinct_keys, copies } => {
            // The key that matters comes last.
            let keys = (1..=*distinct_keys).rev().flat_map(|n| vec![key.repeat(n); *copies]);
            Outcome::Done(cache.write(keys, no_change).await.ok()?.committed)
        }
        Call::WriteTagged { has_key, tags } => {
            let repeated_tags = tags.clone().chain(tags.clone()).map(|tag| tag.to_string());
            let written = cache.write_tagged(has_key.then(|| key.to_owned()), repeated_tags, no_change);
            Outcome::Done(written.await.ok()?.committed)
        }
        Call::InvalidateTag(tag) => Outcome::Done(cache.invalidate_tag(&tag.to_string()).await.ok()?.is_committed()),
        Call::Clear => Outcome::Done(cache.clear().await.ok()?.is_committed()),
        Call::Expire => {
            pass(LIFETIME).await;
            Outcome::Done(true)
        }
    })
}

async fn compare(transport: Transport, delays: [(Op, Duration); 2], steps: Vec<(usize, usize, Call)>) {
    let (_testbed, peers) = pair_of(transport, |builder| builder.max_revocations(MAX_INVALIDATED_TAGS)).await;
    for peer in &peers {
        for (op, delay) in delays {
            peer.wire.faults().on(op).delay(delay);
        }
        // If an audit reads a table while a tag's invalidation is being committed, the node commits that invalidation
        // again. The tag's values then miss once more, at a time that the model cannot predict.
        peer.wire.faults().on(Op::Load).fail();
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
        let must_wait = match &call {
            Call::Load(_) => lagging.contains(&(node, key)),
            Call::LoadMany { keys, .. } => keys.iter().any(|key| lagging.contains(&(node, *key))),
            _ => lagging.contains(&(node, key)) && !is_informed,
        };
        if must_wait {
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
            Call::InvalidateTag(_) | Call::Clear | Call::WriteTagged { .. } => 0..KEYS.len(),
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
