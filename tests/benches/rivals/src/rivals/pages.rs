//! Compares a page of 50 IDs with one key, from L1, from L2 and from the source.
//!
//! A relay delays the responses of Redis. A query of the source takes as long as that delay, for any number of keys.

use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use authmesh_core::{Cache, Namespace};
use authmesh_test_support::bench::{Figure, median, runtime};
use authmesh_test_support::redis_server::RedisServer;
use authmesh_test_support::relay::{Direction, Relay};

use crate::RunSize;
use crate::l2::start_node_with;
use crate::mixed::Profile;

const PAGE_SIZE: usize = 50;
/// Timers round up to the next millisecond, so a round trip takes about 5 ms.
const DELAY: Duration = Duration::from_millis(4);
const ONE_KEY: &str = "one key";

pub(crate) fn measure(run_size: &RunSize) -> Vec<Figure> {
    let runtime = runtime(2);
    let server = runtime.block_on(RedisServer::start(&[]));
    // In a task, like a service.
    runtime
        .block_on(runtime.spawn(measure_levels(server, run_size.reads / PAGE_SIZE)))
        .unwrap()
}

async fn measure_levels(server: RedisServer, pages: usize) -> Vec<Figure> {
    let relay = Relay::filtered(server.address(), |chunk| {
        if chunk.direction == Direction::Response {
            chunk.delay = DELAY;
        }
    })
    .await;
    let filler = start_node_with(&relay.url("redis"), |builder| builder).await;
    let reader = start_node_with(&relay.url("redis"), |builder| builder).await;

    let mut figures = Vec::new();
    for (level, mesh) in [("the source", &filler), ("L2", &reader), ("L1", &reader)] {
        let cache = mesh.cache(Namespace::new("profiles")).unwrap();
        let queries = Arc::new(AtomicUsize::new(0));
        let mut key_micros = Vec::new();
        let mut page_micros = Vec::new();
        for page in 0..pages {
            key_micros.push(time_key(&cache, page).await);
            page_micros.push(time_page(&cache, page, Arc::clone(&queries)).await);
            // A fill writes to L2 in the background, which would slow the next key.
            tokio::time::sleep(2 * DELAY).await;
        }

        let time = Figure::new(
            format!("Pages: {PAGE_SIZE} IDs from {level}, median"),
            median(&page_micros),
            "us",
        )
        .beside(ONE_KEY, median(&key_micros));
        figures.push(if level == "L2" { time.at_most_times(2.0) } else { time });
        let queries = queries.load(Ordering::Relaxed) as f64 / pages as f64;
        figures.push(Figure::new(format!("Pages: queries for a page from {level}"), queries, "").at_most(1.0));
    }
    figures
}

async fn time_key(cache: &Cache<Option<Profile>>, number: usize) -> f64 {
    let key = format!("single:{number}");
    let load = || async {
        tokio::time::sleep(DELAY).await;
        Ok::<_, Infallible>(Some(Profile::load(0, 200)))
    };

    let began = Instant::now();
    assert!(cache.get_or_load(key, load).await.unwrap().is_some());
    began.elapsed().as_secs_f64() * 1e6
}

async fn time_page(cache: &Cache<Option<Profile>>, number: usize, queries: Arc<AtomicUsize>) -> f64 {
    let keys: Vec<String> = (0..PAGE_SIZE).map(|row| format!("page:{number}:{row}")).collect();
    let load = move |keys: Vec<String>| {
        queries.fetch_add(1, Ordering::Relaxed);
        async {
            tokio::time::sleep(DELAY).await;
            Ok::<Vec<_>, Infallible>(keys.into_iter().map(|key| (key, Profile::load(0, 200))).collect())
        }
    };

    let began = Instant::now();
    for profile in cache.get_or_load_many(keys, load).await {
        assert!(profile.unwrap().is_some());
    }
    began.elapsed().as_secs_f64() * 1e6
}
