use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, OnceLock, Weak};

use authmesh_proto::ident::EntryName;
use highway::{HighwayHash as _, HighwayHasher, Key};
use mini_moka::sync::Cache;
use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};

use super::store::ROW_OVERHEAD;
use super::*;

/// A row with a version.
struct Item {
    state: RowState,
    alias: OnceLock<RowKey>,
    bytes: usize,
    version: u32,
}

impl Row for Item {
    fn state(&self) -> &RowState {
        &self.state
    }

    fn bytes(&self) -> usize {
        self.bytes
    }

    fn alias(&self) -> Option<&RowKey> {
        self.alias.get()
    }

    fn set_alias(&self, alias: RowKey) -> bool {
        *self.alias.get_or_init(|| alias) == alias
    }
}

fn key(n: u64) -> RowKey {
    let mut hasher = HighwayHasher::new(Key([1, 2, 3, 4]));
    hasher.append(&n.to_le_bytes());
    RowKey::from(&EntryName(words(hasher.finalize256())))
}

fn words(words: [u64; 4]) -> [u8; 32] {
    let mut bytes = [0; 32];
    for (place, word) in bytes.chunks_exact_mut(8).zip(words) {
        place.copy_from_slice(&word.to_ne_bytes());
    }
    bytes
}

fn item(n: u64, version: u32) -> Arc<Item> {
    Arc::new(Item {
        state: RowState::new(key(n)),
        alias: OnceLock::new(),
        // 1,000 with the overhead.
        bytes: 1_000 - ROW_OVERHEAD,
        version,
    })
}

fn version(store: &Store<Item>, n: u64) -> Option<u32> {
    store.hit(&key(n), |item| Some(item.version))
}

/// Reads a row until the cache of this thread has it.
fn warm(store: &Store<Item>, n: u64) {
    for _ in 0..4 {
        assert!(version(store, n).is_some());
    }
}

#[test]
fn rows_that_mini_moka_evicts_or_refuses_leave_the_index() {
    let store = Store::new(&Pool::new(100_000));
    let rows: Vec<Weak<Item>> = (0..1_000)
        .map(|n| {
            let row = item(n, 0);
            store.insert(Arc::clone(&row));
            Arc::downgrade(&row)
        })
        .collect();
    store.sync();
    assert!(
        (50..=100).contains(&store.key_count()),
        "{} of 100 that fit",
        store.key_count()
    );
    assert_eq!(store.key_count() as u64, store.entry_count());
    let alive = rows.iter().filter(|row| row.strong_count() > 0).count();
    assert_eq!(alive, store.key_count(), "other rows are dropped");
    assert_eq!(store.rows().count(), store.key_count());
}

/// mini-moka 0.10.3 uses freed memory when a key comes again with another weight.
#[test]
fn mini_moka_never_sees_a_key_twice() {
    assert_ne!(
        item(1, 0).state.pool_key(),
        item(1, 0).state.pool_key(),
        "one name, two rows"
    );
    let store = Store::new(&Pool::new(3_000));
    let row = item(1, 0);
    store.insert(Arc::clone(&row));
    store.invalidate(&key(1));
    store.insert(row);
    assert_eq!(version(&store, 1), None, "a row is inserted once");
    // This sequence crashes a mini-moka with the names as keys.
    for n in [4, 7, 3, 4, 6, 4, 6, 1, 9].repeat(50) {
        let mut row = item(n, 0);
        Arc::get_mut(&mut row).unwrap().bytes += 1_000 * (n as usize % 2);
        store.insert(row);
        let _ = version(&store, n + 1);
    }
    store.sync();
    assert!(store.weighted_size() <= 3_000);
}

#[test]
fn rows_that_remain_survive_when_the_space_of_others_is_freed() {
    let store = Store::new(&Pool::new(100_000_000));
    (0..20_000).for_each(|n| store.insert(item(n, u32::from(n < 10))));
    assert_eq!(store.remove_if(|row| row.version == 0), 19_990);
    assert_eq!((store.key_count(), store.entry_count()), (10, 10));
    assert!((0..10).all(|n| version(&store, n) == Some(1)));
    store.insert(item(20_000, 2));
    assert_eq!(store.remove_if(|_| true), 11);
    store.sync();
    assert_eq!((store.key_count(), store.weighted_size()), (0, 0));
}

#[test]
fn a_full_store_keeps_its_newest_rows_and_then_those_that_are_read() {
    let store = Store::new(&Pool::new(1_000_000));
    (0..2_000).for_each(|n| store.insert(item(n, 0)));
    store.sync();
    let mut newest = 1_950..2_000;
    assert!(newest.all(|n| store.get(&key(n)).is_some()));

    (0..100).for_each(|_| assert!(version(&store, 1_999).is_some()));
    store.sync();
    (2_000..2_100).for_each(|n| store.insert(item(n, 0)));
    store.sync();
    assert_eq!(version(&store, 1_999), Some(0));
    assert!(store.weighted_size() <= 1_000_000);
}

#[test]
fn a_row_larger_than_the_store_is_not_kept() {
    let store = Store::new(&Pool::new(500));
    store.insert(item(1, 0));
    store.sync();
    assert_eq!((version(&store, 1), store.key_count()), (None, 0));
}

#[test]
fn a_new_row_replaces_the_one_with_its_key() {
    let store = Store::new(&Pool::new(100_000));
    store.insert(item(1, 1));
    warm(&store, 1);
    store.insert(item(1, 2));
    assert_eq!(version(&store, 1), Some(2), "not the one in the thread cache");
    // mini-moka releases the first row now, at the latest.
    store.sync();
    assert_eq!((version(&store, 1), store.key_count()), (Some(2), 1));
}

#[test]
fn thread_caches_do_not_serve_removed_rows() {
    let store = Store::new(&Pool::new(100_000));
    store.insert(item(1, 1));
    let told = AtomicBool::new(false);
    let ready = std::sync::Barrier::new(3);
    std::thread::scope(|scope| {
        let readers: Vec<_> = (0..2)
            .map(|_| {
                scope.spawn(|| {
                    warm(&store, 1);
                    ready.wait();
                    while !told.load(Ordering::Acquire) {
                        let _ = version(&store, 1);
                    }
                    version(&store, 1)
                })
            })
            .collect();
        ready.wait();
        store.invalidate(&key(1));
        told.store(true, Ordering::Release);
        for reader in readers {
            assert_eq!(reader.join().unwrap(), None);
        }
    });
    assert_eq!(store.key_count(), 0);
}

#[test]
fn thread_caches_drop_removed_rows_and_end_with_their_store() {
    let store = Store::new(&Pool::new(100_000));
    let one = item(1, 1);
    let two = item(2, 1);
    for row in [&one, &two] {
        store.insert(Arc::clone(row));
    }
    warm(&store, 1);
    warm(&store, 2);
    store.invalidate(&key(1));
    store.sync();
    assert_eq!(version(&store, 1), None);
    assert_eq!(Arc::strong_count(&one), 1);
    drop(store);
    assert_eq!(Arc::strong_count(&two), 1);
}

#[test]
fn an_alias_is_valid_as_long_as_its_key() {
    let store = Store::new(&Pool::new(100_000));
    let row = item(1, 1);
    store.insert(Arc::clone(&row));
    store.add_alias(&row, key(77));
    warm(&store, 77);
    assert_eq!(store.rows().count(), 1, "under two names");
    // The next one inherits the name.
    store.insert(item(1, 2));
    assert_eq!((version(&store, 77), store.key_count()), (Some(2), 2));
    // A removed row does not get it.
    store.invalidate(&key(1));
    store.add_alias(&row, key(77));
    assert_eq!([version(&store, 77), version(&store, 1)], [None; 2]);
    assert_eq!(store.key_count(), 0);
}

/// A value's `Drop` is the user's code, and may use the store.
#[test]
fn a_value_may_use_the_store_while_it_is_dropped() {
    struct ReentrantRow(RowState, Mutex<Option<Arc<Store<ReentrantRow>>>>);
    impl Row for ReentrantRow {
        fn state(&self) -> &RowState {
            &self.0
        }
        fn bytes(&self) -> usize {
            10
        }
    }
    impl Drop for ReentrantRow {
        fn drop(&mut self) {
            if let Some(store) = self.1.get_mut().unwrap().take() {
                let key = *self.0.key();
                assert!(store.hit(&key, |_| Some(())).is_none());
                store.insert(Arc::new(ReentrantRow(RowState::new(key), Mutex::new(None))));
            }
        }
    }
    let store = Arc::new(Store::new(&Pool::new(100_000)));
    store.insert(Arc::new(ReentrantRow(
        RowState::new(key(1)),
        Mutex::new(Some(Arc::clone(&store))),
    )));
    for _ in 0..4 {
        assert!(store.hit(&key(1), |_| Some(())).is_some());
    }
    store.invalidate(&key(1));
    store.sync();
    // The thread cache still had it. This read drops it, and finds the row that its `Drop` has inserted.
    assert!(store.hit(&key(1), |_| Some(())).is_some());
}

/// mini-moka may evict a value during a write. The value must be dropped afterwards, or its `Drop` could cause a
/// deadlock.
#[test]
fn a_value_may_use_the_store_while_it_is_evicted() {
    struct EvictedRow(RowState, Arc<Mutex<Weak<Store<EvictedRow>>>>);
    impl Row for EvictedRow {
        fn state(&self) -> &RowState {
            &self.0
        }
        fn bytes(&self) -> usize {
            840
        }
    }
    impl Drop for EvictedRow {
        fn drop(&mut self) {
            let store = self.1.lock().unwrap().upgrade();
            // Names in all shards.
            for n in 10_000..10_500 {
                store.iter().for_each(|store| {
                    store.insert(Arc::new(EvictedRow(RowState::new(key(n)), Arc::default())));
                    store.invalidate(&key(n));
                });
            }
        }
    }
    let (done, wait) = std::sync::mpsc::channel();
    std::thread::spawn(move || {
        let store = Arc::new(Store::new(&Pool::new(20_000)));
        let home = Arc::new(Mutex::new(Arc::downgrade(&store)));
        for n in 0..100 {
            store.insert(Arc::new(EvictedRow(RowState::new(key(n)), Arc::clone(&home))));
        }
        let _ = done.send(());
    });
    wait.recv_timeout(std::time::Duration::from_secs(60))
        .expect("there is no deadlock");
}

/// mini-moka queues writes and rejects by key. If two rows of one name had the same key, rejecting the first would lose
/// the second, and its weight would stay forever.
#[test]
fn rejecting_a_row_does_not_affect_the_next_with_its_key() {
    let store = Store::new(&Pool::new(100_000));
    // mini-moka counts one request for each.
    for version in 0..2 {
        (0..100).for_each(|n| store.insert(item(n, version)));
        store.sync();
    }
    // Half a second after its last work, mini-moka waits for 64 calls before the next.
    std::thread::sleep(std::time::Duration::from_millis(600));
    // It is too large for the window. Its popularity is lower than that of the six rows that it would replace, but higher than that of a single one.
    let large = Arc::into_inner(item(200, 0)).unwrap();
    store.insert(Arc::new(Item {
        bytes: 6_000 - ROW_OVERHEAD,
        ..large
    }));
    store.insert(item(200, 1));
    store.sync();
    assert_eq!((version(&store, 200), store.entry_count()), (Some(1), 100));
    for n in (0..100).chain([200]) {
        store.invalidate(&key(n));
    }
    store.sync();
    assert_eq!(
        (store.key_count(), store.entry_count(), store.weighted_size()),
        (0, 0, 0)
    );
}

#[test]
fn concurrent_reads_writes_and_removals_leave_no_rows() {
    const NAMES: u64 = 200;
    let store = Store::new(&Pool::new(100_000));
    std::thread::scope(|scope| {
        for thread in 0..4_u64 {
            let store = &store;
            scope.spawn(move || {
                let mut random = SmallRng::seed_from_u64(thread + 1);
                for round in 0..20_000_u32 {
                    let n = random.random_range(0..NAMES);
                    match random.random_range(0..8) {
                        0 => store.insert(item(n, round)),
                        1 => store.invalidate(&key(n)),
                        2 => {
                            if let Some(row) = store.get(&key(n)) {
                                store.add_alias(&row, key(n + NAMES));
                            }
                        }
                        3 => drop(version(store, n + NAMES)),
                        _ => drop(version(store, n)),
                    }
                }
            });
        }
    });
    for n in 0..NAMES {
        store.invalidate(&key(n));
    }
    store.sync();
    assert_eq!((store.key_count(), store.entry_count()), (0, 0));
}

/// A key of a plain mini-moka.
#[derive(PartialEq, Eq)]
struct PlainKey(u64);

impl std::hash::Hash for PlainKey {
    fn hash<H: Hasher>(&self, state: &mut H) {
        state.write_u64(key(self.0).word());
    }
}

/// Names by Zipf's law: the n-th is requested n^`skew` times less often than the first.
struct Zipf(Vec<f64>);

impl Zipf {
    fn new(names: u64, skew: f64) -> Self {
        let mut sum = 0.0;
        let sums = (1..=names).map(|n| {
            sum += (n as f64).powf(-skew);
            sum
        });
        Self(sums.collect())
    }

    fn sample(&self, random: &mut SmallRng) -> u64 {
        let all = self.0[self.0.len() - 1];
        let at = random.random_range(0.0..all);
        self.0.partition_point(|sum| *sum < at) as u64
    }
}

/// The share of hits, after a warm-up. `shift` changes the popular names halfway.
fn hit_rate(skew: f64, shift: u64, mut read: impl FnMut(u64) -> bool) -> f64 {
    const READS: u32 = 120_000;
    let zipf = Zipf::new(20_000, skew);
    let mut random = SmallRng::seed_from_u64(7);
    let mut hits = 0;
    for round in 0..2 * READS {
        let moved = if round < READS { 0 } else { shift };
        let hit = read(zipf.sample(&mut random) + moved);
        hits += u32::from(hit && round >= READS / 2);
    }
    f64::from(hits) / f64::from(2 * READS - READS / 2)
}

/// With room for one name in twenty.
#[test]
#[ignore = "needs an optimized build: cargo xtask release-check"]
fn lengthy_a_sample_of_the_hits_is_nearly_as_good_as_all() {
    const ROOM: u64 = 1_000;
    for (skew, shift) in [(0.8, 0), (1.0, 0), (1.2, 0), (1.0, 20_000)] {
        let every = Cache::builder()
            .max_capacity(ROOM * 1_000)
            .weigher(|_, ()| 1_000)
            .build_with_hasher(FirstWordHasher::default());
        let all = hit_rate(skew, shift, |n| {
            let hit = every.get(&PlainKey(n)).is_some();
            if !hit {
                every.insert(PlainKey(n), ());
            }
            hit
        });
        let store = Store::new(&Pool::new(ROOM * 1_000));
        let sampled = hit_rate(skew, shift, |n| {
            let hit = version(&store, n).is_some();
            if !hit {
                store.insert(item(n, 0));
            }
            hit
        });
        println!("skew {skew}, shift {shift}: {all:.3} with all hits, {sampled:.3} with a sample");
        assert!(sampled > all - 0.04);
    }
}

#[test]
fn a_pool_starts_again_with_a_smaller_limit_and_grows_with_its_rows() {
    let pool = Pool::new(100_000);
    let store = Store::new(&pool);
    (0..100).for_each(|n| store.insert(item(n, 0)));
    store.sync();
    let kept = Arc::downgrade(&store.get(&key(7)).unwrap());
    assert_eq!(store.entry_count(), 100);

    pool.resize(30_000);
    assert_eq!((store.key_count(), pool.bytes(), store.weighted_size()), (0, 0, 0));
    assert_eq!(kept.strong_count(), 0);
    (0..100).for_each(|n| store.insert(item(n, 0)));
    store.sync();
    let few = store.entry_count();
    assert!((15..=30).contains(&few), "{few} of 30");
    assert_eq!(store.key_count() as u64, few);

    pool.resize(100_000);
    assert_eq!(store.entry_count(), few);
    (100..170).for_each(|n| store.insert(item(n, 0)));
    store.sync();
    assert!(store.entry_count() > 80, "{} of 100", store.entry_count());
    (0..170).for_each(|n| store.invalidate(&key(n)));
    store.sync();
    assert_eq!((store.key_count(), store.weighted_size()), (0, 0));
}

/// Two stores, of which first one and then the other gets nine reads in ten.
fn shared_hits(first: &Store<Item>, second: &Store<Item>) -> u32 {
    const READS: u32 = 40_000;
    let zipf = Zipf::new(4_000, 0.9);
    let mut random = SmallRng::seed_from_u64(7);
    let mut hits = 0;
    for round in 0..2 * READS {
        let often = random.random_range(0..10) > 0;
        let store = if often == (round < READS) { first } else { second };
        let n = zipf.sample(&mut random);
        if version(store, n).is_some() {
            hits += 1;
        } else {
            store.insert(item(n, 0));
        }
    }
    for store in [first, second] {
        store.sync();
    }
    hits
}

#[test]
fn stores_that_share_a_pool_get_as_many_hits_as_with_the_best_split() {
    const ROOM: u64 = 500_000;
    let splits = [10, 30, 50, 70, 90].map(|percent| {
        let first = ROOM * percent / 100;
        let pools = [first, ROOM - first].map(Pool::new);
        shared_hits(&Store::new(&pools[0]), &Store::new(&pools[1]))
    });
    let pool = Pool::new(ROOM);
    let first = Store::new(&pool);
    let second = Store::new(&pool);
    let shared = shared_hits(&first, &second);
    let best = splits.into_iter().max().unwrap();
    assert!(shared * 100 >= best * 95, "{shared} hits, {splits:?} with fixed splits");
    assert!(first.weighted_size() + second.weighted_size() <= ROOM);
}
