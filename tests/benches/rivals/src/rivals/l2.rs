//! Compares hits in L2 with a plain GET of the same bytes and with the client-side cache of `redis`.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use authmesh_core::{AuthMesh, Builder, Cache, KeyRing, Namespace};
use authmesh_redis::{RedisAdapter, RedisConfig};
use authmesh_test_support::bench::issuer::{NO_KEYS, builder};
use authmesh_test_support::bench::{Figure, median, quantile, runtime};
use authmesh_test_support::redis_server::RedisServer;
use redis::aio::MultiplexedConnection;
use redis::caching::CacheConfig;

use crate::RunSize;

/// Typical data about a user, with about 900 bytes of JSON.
type Value = BTreeMap<String, String>;

fn value(n: usize) -> Value {
    (0..12)
        .map(|field| (format!("field-{field:02}"), format!("{n:032}{n:020}")))
        .collect()
}

fn key(n: usize) -> String {
    format!("session-{n:08}")
}

/// Starts a coherent node whose L1 has room for all keys of a run.
pub(crate) async fn start_node(server: &RedisServer) -> AuthMesh {
    start_node_with(&server.url(), |builder| builder).await
}

pub(crate) async fn start_node_with(redis_url: &str, change: impl FnOnce(Builder) -> Builder) -> AuthMesh {
    let adapter = RedisAdapter::connect(RedisConfig::new(redis_url).expect("a URL")).await;
    let builder = builder(NO_KEYS).key_ring(KeyRing::new([1; 32], [[2; 32]]).expect("a key ring"));
    let builder = builder.join(Arc::new(adapter.expect("the server is up")));
    let mesh = change(builder)
        .entry_bytes(1 << 30)
        .start()
        .await
        .expect("the settings are valid");
    let begin = Instant::now();
    while !mesh.health().coherent {
        assert!(
            begin.elapsed() < Duration::from_secs(60),
            "the node did not become coherent in time"
        );
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    mesh
}

/// Durations in microseconds, one per key.
#[derive(Default)]
struct Times {
    get: Vec<f64>,
    pair: Vec<f64>,
    l2: Vec<f64>,
    l1: Vec<f64>,
    tracked_miss: Vec<f64>,
    tracked_hit: Vec<f64>,
}

pub(crate) fn measure(run_size: &RunSize) -> Vec<Figure> {
    let runtime = runtime(2);
    let times = runtime.block_on(async {
        let server = RedisServer::start(&[]).await;
        let filler = start_node(&server).await;
        let reader = start_node(&server).await;
        let [fill, read] = [&filler, &reader].map(|mesh| mesh.cache::<Value>(Namespace::new("sessions")).unwrap());
        let mut plain = redis::Client::open(server.url())
            .unwrap()
            .get_multiplexed_async_connection()
            .await
            .unwrap();
        for n in 0..run_size.reads {
            assert!(fill.insert_if_absent(key(n), value(n)).await.unwrap());
        }
        let entries: Vec<String> = redis::cmd("KEYS").arg("*:e:*").query_async(&mut plain).await.unwrap();
        let mut names = Vec::new();
        for name in entries {
            // The nodes also store their statistics, which are shorter.
            let bytes: usize = redis::cmd("STRLEN").arg(&name).query_async(&mut plain).await.unwrap();
            names.extend((bytes > 800).then_some(name));
        }
        assert_eq!(names.len(), run_size.reads, "every value must be in Redis");
        filler.shutdown().await;
        let tracked = redis::Client::open(format!("{}?protocol=resp3", server.url())).unwrap();
        let cached = redis::AsyncConnectionConfig::new().set_cache_config(CacheConfig::new());
        let tracked = tracked
            .get_multiplexed_async_connection_with_config(&cached)
            .await
            .unwrap();
        // Run this in a task, like a service. `block_on` would need a wake-up across threads for each response.
        let times = tokio::spawn(take_turns(read, plain, tracked, names)).await.unwrap();
        assert_eq!(
            reader.stats().counts.cache_l2,
            run_size.reads as u64,
            "every first read must be a hit in L2"
        );
        reader.shutdown().await;
        times
    });
    let get = median(&times.get);
    let figure = |label: &'static str, values: &[f64]| {
        Figure::new(format!("Redis: {label}, median"), median(values), "us").drawn(
            "Shared level on one Redis",
            label,
            "median",
        )
    };
    const GET: &str = "a plain GET of the same bytes";
    vec![
        figure(GET, &times.get),
        figure("only the two commands of a hit in L2", &times.pair).beside(GET, get),
        figure("authmesh, hit in L2", &times.l2)
            .beside(GET, get)
            .at_most_times(1.4),
        Figure::new("Redis: authmesh, hit in L2, p99", quantile(&times.l2, 0.99), "us")
            .beside(GET, quantile(&times.get, 0.99)),
        figure("authmesh, the next read: L1", &times.l1),
        figure("redis with cache-aio, first read", &times.tracked_miss).beside(GET, get),
        figure("redis with cache-aio, the next read: its memory", &times.tracked_hit)
            .beside("authmesh, L1", median(&times.l1)),
    ]
}

async fn take_turns(
    read: Cache<Value>,
    mut plain: MultiplexedConnection,
    mut tracked: MultiplexedConnection,
    names: Vec<String>,
) -> Times {
    let mut times = Times::default();
    let since = |begin: Instant| begin.elapsed().as_nanos() as f64 / 1e3;
    for (n, name) in names.iter().enumerate() {
        // Recently used connections respond faster, so send a PING first on each.
        let _: String = redis::cmd("PING").query_async(&mut plain).await.unwrap();
        let begin = Instant::now();
        let got: Vec<u8> = redis::cmd("GET").arg(name).query_async(&mut plain).await.unwrap();
        times.get.push(since(begin));
        assert!(!got.is_empty());

        // The value and the last entry of its channel's log, which determines whether the value is valid.
        let (channel, _) = name.split_once(":e:").expect("the name of an entry");
        let mut pair = redis::pipe();
        pair.cmd("MGET").arg(name);
        pair.cmd("XREVRANGE").arg(format!("{channel}:log")).arg("+").arg("-");
        pair.arg("COUNT").arg(1);
        let begin = Instant::now();
        let got: Vec<redis::Value> = pair.query_async(&mut plain).await.unwrap();
        times.pair.push(since(begin));
        assert!(matches!(&got[1], redis::Value::Array(entries) if entries.len() == 1));

        assert!(read.get("unknown").await.is_none());
        for into in [&mut times.l2, &mut times.l1] {
            let begin = Instant::now();
            let hit = read.get(key(n)).await;
            into.push(since(begin));
            assert!(hit.is_some_and(|hit| *hit == value(n)));
        }
        let _: String = redis::cmd("PING").query_async(&mut tracked).await.unwrap();
        for into in [&mut times.tracked_miss, &mut times.tracked_hit] {
            let begin = Instant::now();
            let got: Vec<u8> = redis::cmd("GET").arg(name).query_async(&mut tracked).await.unwrap();
            into.push(since(begin));
            assert!(!got.is_empty());
        }
    }
    times
}
