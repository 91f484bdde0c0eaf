//! The operations of the cache, on nodes that share an in-memory cluster. `tests/invariants` has its guarantees.

mod renewal;
mod times;

use std::collections::HashMap;
use std::future::ready;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use authmesh_proto::ident::{Epoch, Nonce};
use authmesh_testkit::{DEADLINE, eventually, with_deadline};
use tokio::sync::{Barrier, Notify};

use super::{Cache, CacheValue, Namespace};
use crate::base::error::CacheError;
use crate::clock::ManualClock;
use crate::memory::{Cluster, FixedKeys};
use crate::mesh::handle::AuthMesh;
use crate::ports::{BoxFuture, Log as _, Store};
use crate::verify::policy::Rules;
use crate::{KeyRing, WhenBlind};

/// The key of RFC 8037 appendix A. These tests sign nothing.
const KEYS: &str = r#"{"keys":[{"kty":"OKP","crv":"Ed25519","x":"11qYAYKxCrfVS_7TyWQHOg7hcvPapiMlrwIaaPcHURo"}]}"#;

async fn node_at(cluster: &Cluster, clock: Option<&Arc<ManualClock>>) -> AuthMesh {
    let mut builder = AuthMesh::builder()
        .key_ring(KeyRing::new([1; 32], [[2; 32]]).unwrap())
        .issuer(
            "https://issuer.test",
            Arc::new(FixedKeys::new(KEYS)),
            Rules::for_audiences(["api"]),
        )
        .join(Arc::new(cluster.clone()));
    if let Some(clock) = clock {
        builder = builder.clock(Arc::clone(clock) as _);
    }
    builder.start().await.unwrap()
}

async fn node(cluster: &Cluster) -> AuthMesh {
    node_at(cluster, None).await
}

async fn until_value(cache: &Cache<String>, key: &str, expected: &str) {
    let has_it = || async { cache.get(key).await.is_some_and(|value| *value == expected) };
    eventually(&format!("the value is {expected}"), has_it).await;
}

fn users(mesh: &AuthMesh) -> Cache<String> {
    mesh.cache(Namespace::new("users")).unwrap()
}

async fn load(cache: &Cache<String>, key: &str, value: &str) -> String {
    let value = value.to_owned();
    cache
        .get_or_load(key, move || ready(Ok::<_, ()>(value)))
        .await
        .unwrap()
        .to_string()
}

/// A loader that returns `result`. It signals the first `Notify` when it starts, and waits for the second.
fn gated<T: Send + 'static>(result: T) -> (Arc<Notify>, Arc<Notify>, impl FnOnce() -> BoxFuture<'static, T>) {
    let started = Arc::new(Notify::new());
    let release = Arc::new(Notify::new());
    let runs = Arc::clone(&started);
    let released = Arc::clone(&release);
    let load = move || -> BoxFuture<'static, T> {
        Box::pin(async move {
            runs.notify_one();
            released.notified().await;
            result
        })
    };
    (started, release, load)
}

fn loads(mesh: &AuthMesh) -> u64 {
    mesh.stats().counts.cache_loads
}

#[tokio::test]
async fn a_value_is_loaded_once_per_node() {
    let mesh = node(&Cluster::new()).await;
    let cache = users(&mesh);
    assert_eq!(cache.get("key").await, None);
    assert!(!cache.exists("key").await);
    assert_eq!(load(&cache, "key", "one").await, "one");
    assert_eq!(load(&cache, "key", "two").await, "one");
    assert_eq!(cache.get("key").await.as_deref().map(String::as_str), Some("one"));
    assert!(cache.exists("key").await);
    assert_eq!(load(&cache, "other", "two").await, "two");
    assert_eq!((loads(&mesh), mesh.stats().counts.cache_hits), (2, 3));
}

/// Joining nodes ask for the entries with the most hits.
#[tokio::test]
async fn few_hits_are_counted_and_many_are_estimated() {
    let mesh = node(&Cluster::new()).await;
    let cache = users(&mesh);
    for (key, hits, tolerance) in [("cold", 16, 0), ("warm", 500, 400), ("hot", 20_000, 16_000)] {
        load(&cache, key, "value").await;
        let entry = cache.shared.caches.entries.get(&(&cache.name(key.as_bytes())).into());
        let entry = entry.unwrap();
        let counter = &entry.hits;
        counter.store(0, Ordering::Relaxed);
        assert!((0..hits).all(|_| cache.try_hit(key).is_some()));
        let counted = counter.load(Ordering::Relaxed);
        assert!(counted.abs_diff(hits) <= tolerance, "{key}: {counted}");
    }
}

#[tokio::test]
async fn a_second_node_takes_the_value_from_l2() {
    let cluster = Cluster::new();
    let a = node(&cluster).await;
    let b = node(&cluster).await;
    load(&users(&a), "key", "one").await;
    eventually("it is shared", || async { users(&b).get("key").await.is_some() }).await;
    assert_eq!(load(&users(&b), "key", "two").await, "one");
    assert_eq!((loads(&b), b.stats().counts.cache_l2), (0, 1));
}

#[tokio::test]
async fn a_namespace_without_l2_stays_on_its_node() {
    let cluster = Cluster::new();
    let a = node(&cluster).await;
    let b = node(&cluster).await;
    let private = |mesh: &AuthMesh| mesh.cache::<String>(Namespace::new("private").l2(false)).unwrap();
    load(&private(&a), "key", "one").await;
    a.shutdown().await;
    assert_eq!(private(&b).get("key").await, None);
    assert_eq!(load(&private(&b), "key", "two").await, "two");
    // Drops still reach every node.
    assert!(private(&b).remove("key").await.unwrap().is_committed());
    assert_eq!(private(&b).get("key").await, None);
}

/// The second node waits for the lock of the first one, so its loader, which would return another value, does not run.
#[tokio::test]
async fn of_two_nodes_that_miss_at_once_one_loads() {
    let cluster = Cluster::new();
    let a = node(&cluster).await;
    let b = node(&cluster).await;
    let (started, release, loading) = gated(Ok::<_, ()>("one".to_owned()));
    let cache = users(&a);
    let first = tokio::spawn(async move { cache.get_or_load("key", loading).await.unwrap().to_string() });
    with_deadline("the first loader starts", started.notified()).await;
    let cache = users(&b);
    let second = tokio::spawn(async move { load(&cache, "key", "two").await });
    // On one thread, with ports that never wait, this is more than enough to get as far as possible.
    for _ in 0..1000 {
        tokio::task::yield_now().await;
    }
    assert!(!second.is_finished(), "it waits for the lock of the first");
    release.notify_one();
    assert_eq!(with_deadline("the first", first).await.unwrap(), "one");
    assert_eq!(with_deadline("the second", second).await.unwrap(), "one");
    assert_eq!((loads(&a), loads(&b)), (1, 0));
}

/// An error goes to all callers of the shared load, not only to the first one.
#[tokio::test]
async fn waiters_share_one_load_and_its_error() {
    const WAITERS: usize = 20;
    let mesh = node(&Cluster::new()).await;
    let runs = Arc::new(AtomicUsize::new(0));
    for fails in [true, false] {
        let all_there = Arc::new(Barrier::new(WAITERS + 1));
        let release = Arc::new(Notify::new());
        let mut waiting = Vec::new();
        for _ in 0..WAITERS {
            let cache = users(&mesh);
            let runs = Arc::clone(&runs);
            let all_there = Arc::clone(&all_there);
            let release = Arc::clone(&release);
            let load = move || async move {
                runs.fetch_add(1, Ordering::SeqCst);
                release.notified().await;
                if fails {
                    Err("no database")
                } else {
                    Ok("value".to_owned())
                }
            };
            waiting.push(tokio::spawn(async move {
                all_there.wait().await;
                cache.get_or_load("key", load).await
            }));
        }
        all_there.wait().await;
        eventually("the loader runs", || async { runs.load(Ordering::SeqCst) > 0 }).await;
        release.notify_one();
        for waiter in waiting {
            match with_deadline("a waiter", waiter).await.unwrap() {
                Ok(value) => {
                    assert!(!fails);
                    assert_eq!(*value, "value");
                }
                Err(error) => {
                    assert!(fails);
                    assert_eq!(error, CacheError::Load("no database".into()));
                }
            }
        }
        assert_eq!(runs.swap(0, Ordering::SeqCst), 1);
    }
    assert_eq!(mesh.stats().counts.cache_load_failures, 1);
}

#[tokio::test]
async fn a_loader_that_panics_affects_only_its_callers() {
    let mesh = node(&Cluster::new()).await;
    let cache = users(&mesh);
    async fn panics() -> Result<String, ()> {
        panic!("on purpose")
    }
    let answer = with_deadline("it ends", cache.get_or_load("key", panics)).await;
    assert_eq!(answer.unwrap_err(), CacheError::NoAnswer);
    assert_eq!(with_deadline("the next call", load(&cache, "key", "one")).await, "one");
}

/// Callers of one flight need not agree on the type of their errors.
#[tokio::test]
async fn a_load_error_of_another_type_becomes_no_answer() {
    let mesh = node(&Cluster::new()).await;
    let cache = users(&mesh);
    let (started, release, fails) = gated(Err::<String, _>(7_u32));
    let first = {
        let cache = cache.clone();
        tokio::spawn(async move { cache.get_or_load("key", fails).await })
    };
    with_deadline("it flies", started.notified()).await;
    let second = cache.get_or_load("key", || ready(Err::<String, &str>("not run")));
    let (second, ()) = tokio::join!(with_deadline("the second", second), async { release.notify_one() });
    let first = with_deadline("the first", first).await.unwrap();
    assert_eq!(first.unwrap_err(), CacheError::Load(Arc::new(7)));
    assert_eq!(second.unwrap_err(), CacheError::NoAnswer);
}

#[tokio::test]
async fn a_cancelled_caller_does_not_cancel_the_load() {
    let mesh = node(&Cluster::new()).await;
    let cache = users(&mesh);
    let (_, release, loading) = gated(Ok::<_, ()>("one".to_owned()));
    let gone = tokio::time::timeout(Duration::from_millis(50), cache.get_or_load("key", loading)).await;
    assert!(gone.is_err());
    release.notify_one();
    assert_eq!(
        with_deadline("the load goes on", load(&cache, "key", "two")).await,
        "one"
    );
}

/// An insert first invalidates what other nodes hold.
#[tokio::test]
async fn insert_replaces_a_value_on_every_node() {
    let cluster = Cluster::new();
    let a = node(&cluster).await;
    let b = node(&cluster).await;
    for mesh in [&a, &b] {
        load(&users(mesh), "key", "old").await;
    }
    users(&a).insert("key", "new".to_owned()).await.unwrap();
    assert_eq!(load(&users(&a), "key", "loaded").await, "new");
    until_value(&users(&b), "key", "new").await;
}

/// Other nodes would wait for the lock until it expires.
#[tokio::test(start_paused = true)]
async fn an_insert_that_cannot_use_l2_releases_its_lock() {
    let cluster = Cluster::new();
    let mesh = node(&cluster).await;
    let cache = users(&mesh);
    let name = cache.name(b"key");
    let epoch = Store::read(&cluster, name).await.unwrap().head.unwrap().incarnation;
    // The log starts a new epoch, which the node cannot load.
    let started = cluster.mint(name.slot().channel, Some(epoch), Epoch([9; 16]), Nonce([9; 16]));
    cluster.set_accepts_commits(false);
    assert!(started.await.unwrap());
    cache.insert("key", "one".to_owned()).await.unwrap();
    assert_eq!(Store::read(&cluster, name).await.unwrap().value, None);
}

/// Many callers try on two nodes. In each round one wins, and all see its value.
#[tokio::test]
async fn insert_if_absent_is_won_once() {
    let cluster = Cluster::new();
    let a = node(&cluster).await;
    let b = node(&cluster).await;
    for round in 0..20 {
        let key = format!("key-{round}");
        let mut tries = Vec::new();
        for n in 0..8 {
            let cache = users(if n % 2 == 0 { &a } else { &b });
            let key = key.clone();
            tries.push(tokio::spawn(async move {
                (n, cache.insert_if_absent(&key, format!("value-{n}")).await.unwrap())
            }));
        }
        let mut winners = Vec::new();
        for attempt in tries {
            let (n, won) = with_deadline("an attempt", attempt).await.unwrap();
            winners.extend(won.then_some(n));
        }
        let [winner] = winners[..] else {
            panic!("{winners:?} have won")
        };
        for mesh in [&a, &b] {
            assert_eq!(*users(mesh).get(&key).await.unwrap(), format!("value-{winner}"));
        }
    }
    assert!(users(&a).remove("key-0").await.unwrap().is_committed());
    eventually("it is gone", || async { !users(&b).exists("key-0").await }).await;
    assert!(users(&b).insert_if_absent("key-0", "again".to_owned()).await.unwrap());
}

#[tokio::test]
async fn without_l2_only_counters_and_insert_if_absent_fail() {
    let cluster = Cluster::new();
    let mesh = node(&cluster).await;
    cluster.set_available(false);
    let cache = users(&mesh);
    let incremented = cache.increment("n", 1, DEADLINE).await;
    let inserted = cache.insert_if_absent("key", "one".to_owned()).await;
    assert!(matches!(incremented, Err(CacheError::Store(_))));
    assert!(matches!(inserted, Err(CacheError::Store(_))));
    assert_eq!(with_deadline("a read", load(&cache, "key", "one")).await, "one");
    assert_eq!(load(&cache, "key", "two").await, "one");
}

/// The namespace itself is a tag too, which equals no tag of a user, not even the empty one.
#[tokio::test]
async fn clear_and_tags_invalidate_their_entries_in_one_statement() {
    let cluster = Cluster::new();
    let a = node(&cluster).await;
    let b = node(&cluster).await;
    let teams = a.cache::<String>(Namespace::new("teams")).unwrap();
    load(&teams, "key", "kept").await;
    let fill = async |tag: &'static str, key: String| {
        let load = move || ready(Ok::<_, ()>(CacheValue::new("old".to_owned()).tag(tag)));
        users(&a).get_or_load(key, load).await.unwrap();
    };
    for n in 0..200 {
        fill(if n % 2 == 0 { "even" } else { "odd" }, format!("key-{n}")).await;
    }
    let made = a.stats().counts.statements_made;
    assert!(users(&a).invalidate_tag("even").await.unwrap().is_committed());
    for n in 0..200 {
        assert_eq!(users(&a).exists(format!("key-{n}")).await, n % 2 == 1, "key-{n}");
    }
    assert!(users(&a).clear().await.unwrap().is_committed());
    assert_eq!(a.stats().counts.statements_made - made, 2);
    for mesh in [&a, &b] {
        eventually("it is applied", || async {
            mesh.stats().counts.statements_applied >= 2
        })
        .await;
        for n in 0..200 {
            assert!(!users(mesh).exists(format!("key-{n}")).await);
        }
    }
    assert_eq!(*teams.get("key").await.unwrap(), "kept");
    fill("", "key".into()).await;
    fill("other", "key-2".into()).await;
    assert!(users(&a).invalidate_tag("").await.unwrap().is_committed());
    assert!(!users(&a).exists("key").await);
    assert!(users(&a).exists("key-2").await);
}

/// A second declaration has to equal the first one.
#[tokio::test]
async fn a_namespace_is_declared_in_one_way() {
    let mesh = node(&Cluster::new()).await;
    let declared = Namespace::new("users").lifetime(Duration::from_secs(60));
    mesh.cache::<String>(declared.clone()).unwrap();
    mesh.cache::<String>(declared.clone()).unwrap();
    let refused = [
        mesh.cache::<u64>(declared.clone()).map(drop),
        mesh.cache::<String>(declared.clone().lifetime(Duration::from_secs(61)))
            .map(drop),
        mesh.cache::<String>(declared.clone().l2(false)).map(drop),
        mesh.cache::<String>(declared.when_blind(WhenBlind::Deny)).map(drop),
        mesh.cache::<String>(Namespace::new("")).map(drop),
    ];
    assert_eq!(refused.map(|refused| refused.unwrap_err().setting), ["namespace"; 5]);
    for lifetime in [Duration::ZERO, Duration::from_secs(86_401)] {
        let refused = mesh.cache::<String>(Namespace::new("other").lifetime(lifetime));
        assert_eq!(refused.unwrap_err().setting, "lifetime");
    }
    assert!(mesh.cache::<String>(Namespace::new("x".repeat(129))).is_err());
    mesh.cache::<String>(Namespace::new("x".repeat(128)).lifetime(Duration::from_secs(86_400)))
        .unwrap();
}

#[tokio::test]
async fn a_value_that_cannot_be_encoded_is_an_error() {
    let mesh = node(&Cluster::new()).await;
    let cache = mesh.cache::<HashMap<(u8, u8), u8>>(Namespace::new("maps")).unwrap();
    // JSON has no such keys.
    let map = HashMap::from([((1_u8, 2_u8), 3_u8)]);
    let loaded = Ok::<_, ()>(map.clone());
    let refused = cache.get_or_load("key", || ready(loaded)).await.unwrap_err();
    assert!(matches!(refused, CacheError::Encode(_)));
    assert!(matches!(cache.insert("key", map).await, Err(CacheError::Encode(_))));
    assert!(!cache.exists("key").await);
}

#[tokio::test]
async fn an_invalidated_value_in_l2_is_replaced() {
    let cluster = Cluster::new();
    let a = node(&cluster).await;
    let b = node(&cluster).await;
    load(&users(&a), "key", "old").await;
    eventually("the old one is shared", || async { users(&b).exists("key").await }).await;
    assert!(users(&a).clear().await.unwrap().is_committed());
    assert_eq!(load(&users(&a), "key", "new").await, "new");
    until_value(&users(&b), "key", "new").await;
    assert_eq!(loads(&b), 0);

    assert!(users(&b).clear().await.unwrap().is_committed());
    assert!(users(&b).insert_if_absent("key", "third".to_owned()).await.unwrap());
    assert!(!users(&b).insert_if_absent("key", "fourth".to_owned()).await.unwrap());
    until_value(&users(&a), "key", "third").await;
}
