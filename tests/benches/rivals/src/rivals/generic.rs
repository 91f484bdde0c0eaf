//! Compares hits in the generic cache, with 1,000 keys of 64 characters.

use std::hint::black_box;
use std::time::Duration;

use authmesh_core::Namespace;
use authmesh_test_support::bench::issuer::{NO_KEYS, builder};
use authmesh_test_support::bench::{Figure, runtime};

use crate::RunSize;
use crate::verifiers::ready;
use crate::workers::{BATCH, Batch, Candidate, Stopwatch, figures, take_turns};

const KEYS: usize = 1_000;
const LIFETIME: Duration = Duration::from_secs(3_600);

const HIT: &str = "authmesh, try_hit";
const OURS: &str = "authmesh, get().await";
const ASYNC: &str = "amalgam-cache, try_get().await";
const BLOCKING: &str = "amalgam-cache, blocking try_get";
const MOKA: &str = "moka, get";
const QUICK: &str = "quick_cache, get";

fn candidate<'a>(name: &'static str, keys: &'a [String], work: impl Fn(&str) -> u64 + Sync + 'a) -> Candidate<'a> {
    Candidate::new(name, move |rng| {
        let keys: Vec<(&str, u64)> = (0..BATCH)
            .map(|_| {
                let n = rng.below(keys.len());
                (keys[n].as_str(), n as u64)
            })
            .collect();
        let begin = Stopwatch::start();
        for (key, value) in keys {
            assert_eq!(work(black_box(key)), value);
        }
        Batch {
            operations: BATCH,
            spent: begin.elapsed(),
        }
    })
}

/// Values are numbers, which are cheap to clone for the other crates. Only amalgam-cache is comparable: moka and
/// quick_cache are local caches without tags and invalidations by other nodes.
pub(crate) fn measure(run_size: &RunSize) -> Vec<Figure> {
    let keys: Vec<String> = (0..KEYS).map(|n| format!("tenant-00000042:session:{n:040}")).collect();
    assert!(keys.iter().all(|key| key.len() == 64));
    let runtime = runtime(1);
    let options = || amalgam::EntryOptions::new(LIFETIME);
    let (mesh, ours, theirs) = runtime.block_on(async {
        let mesh = builder(NO_KEYS).start().await.expect("the settings are valid");
        let ours = mesh
            .cache::<u64>(Namespace::new("sessions").lifetime(LIFETIME))
            .expect("a namespace");
        let theirs = amalgam::Cache::<u64>::builder()
            .default_options(options())
            .try_build()
            .expect("a cache");
        for (n, key) in keys.iter().enumerate() {
            ours.insert(key, n as u64).await.expect("the value can be stored");
            theirs.set(key, n as u64).await.expect("the value can be stored");
        }
        // The node receives its own invalidations again, which remove entries. Read the keys until all are in memory.
        for key in keys.iter().cycle().take(3 * KEYS) {
            ours.get(key).await.expect("the value is in memory");
        }
        (mesh, ours, theirs)
    });
    let settings = amalgam::Cache::<u64>::builder().default_options(options());
    let blocking = amalgam::BlockingCache::from_builder(settings).expect("a cache");
    for (n, key) in keys.iter().enumerate() {
        blocking.set(key, n as u64).execute().expect("the value can be stored");
    }
    let moka = moka::sync::Cache::builder()
        .max_capacity(10_000)
        .time_to_live(LIFETIME)
        .build();
    let quick = quick_cache::sync::Cache::new(10_000);
    for (n, key) in keys.iter().enumerate() {
        moka.insert(key.clone(), n as u64);
        quick.insert(key.clone(), n as u64);
    }

    let candidates = [
        candidate(HIT, &keys, |key| *ours.try_hit(key).expect("the value is in memory")),
        candidate(OURS, &keys, |key| {
            *ready(ours.get(key)).expect("the value is in memory")
        }),
        candidate(ASYNC, &keys, |key| {
            ready(theirs.try_get(key).into_future())
                .expect("no error")
                .expect("the value is in memory")
        }),
        candidate(BLOCKING, &keys, |key| {
            blocking
                .try_get(key)
                .execute()
                .expect("no error")
                .expect("the value is in memory")
        }),
        candidate(QUICK, &keys, |key| quick.get(key).expect("the value is in memory")),
        candidate(MOKA, &keys, |key| moka.get(key).expect("the value is in memory")),
    ];
    let rates = take_turns(&candidates, run_size.cycles, run_size.slice, runtime.handle());
    drop(mesh);
    figures("Generic cache, 1,000 keys of 64 characters", &rates, &[ASYNC, BLOCKING])
}
