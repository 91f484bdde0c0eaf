//! A hit in L2 on one server and on a Redis Cluster, compared with a GET of the same bytes.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Instant;

use authmesh_core::{Cache, Namespace};
use authmesh_redis::{RedisAdapter, RedisConfig};
use authmesh_test_support::bench::{Figure, median, quantile};
use redis::AsyncTypedCommands as _;
use redis::aio::MultiplexedConnection;

use crate::{node_on, run_concurrently};

/// A typical user record: about 900 bytes of JSON.
type Value = BTreeMap<String, String>;

fn value(n: usize) -> Value {
    let fields = (0..12).map(|field| (format!("field-{field:02}"), format!("{n:032}{n:020}")));
    fields.collect()
}

fn key(n: usize) -> String {
    format!("session-{n:08}")
}

/// One node fills L2. Another reads every key once, so that none is in its memory. `primaries`: the URLs for plain
/// connections.
pub(crate) async fn measure(what: &str, config: RedisConfig, primaries: &[String], reads: usize) -> Vec<Figure> {
    let node = async || {
        let adapter = Arc::new(RedisAdapter::connect(config.clone()).await.expect("Redis is usable"));
        node_on(Arc::clone(&adapter), adapter).await
    };
    let filler = node().await;
    let reader = node().await;
    let [fill, read] = [&filler, &reader].map(|mesh| mesh.cache::<Value>(Namespace::new("sessions")).unwrap());
    run_concurrently(0..reads, 64, |n| {
        let fill = fill.clone();
        async move { fill.insert(key(n), value(n)).await.expect("the value is stored") }
    })
    .await;
    filler.shutdown().await;

    let value_bytes: usize = value(0).values().map(String::len).sum();
    let mut names = Vec::new();
    for url in primaries {
        let client = redis::Client::open(url.as_str()).unwrap();
        let mut connection = client.get_multiplexed_async_connection().await.unwrap();
        let keys = redis::cmd("KEYS").arg("*:e:*").query_async(&mut connection).await;
        let keys: Vec<String> = keys.unwrap();
        for name in keys {
            // L2 may also have the short record of a JWKS fetch.
            if connection.strlen(&name).await.unwrap() >= value_bytes {
                names.push((connection.clone(), name));
            }
        }
    }
    assert_eq!(names.len(), reads);
    // In a task, as in a service: a future under `block_on` is woken across threads.
    let (hits, gets) = tokio::spawn(measure_interleaved(read, names)).await.unwrap();
    let from_l2 = reader.stats().counts.cache_l2;
    assert_eq!(from_l2, reads as u64, "every read was a hit in L2");
    reader.shutdown().await;
    vec![
        Figure::new(format!("{what}, median"), median(&hits), "us")
            .beside("GET of the same bytes", median(&gets))
            .at_most_times(1.4),
        Figure::new(format!("{what}, p99"), quantile(&hits, 0.99), "us")
            .beside("GET of the same bytes", quantile(&gets, 0.99)),
    ]
}

async fn measure_interleaved(read: Cache<Value>, names: Vec<(MultiplexedConnection, String)>) -> (Vec<f64>, Vec<f64>) {
    let mut hits = Vec::new();
    let mut gets = Vec::new();
    for (n, (mut connection, name)) in names.into_iter().enumerate() {
        let begin = Instant::now();
        let got: Vec<u8> = redis::cmd("GET").arg(name).query_async(&mut connection).await.unwrap();
        gets.push(begin.elapsed().as_nanos() as f64 / 1e3);
        assert!(!got.is_empty());

        let begin = Instant::now();
        let hit = read.get(key(n)).await;
        hits.push(begin.elapsed().as_nanos() as f64 / 1e3);
        assert!(hit.is_some_and(|hit| *hit == value(n)));
    }
    (hits, gets)
}
