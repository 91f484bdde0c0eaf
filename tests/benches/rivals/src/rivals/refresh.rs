//! Three nodes read one hot key from a slow source, with and without refreshing ahead.

use std::convert::Infallible;
use std::sync::Arc;
use std::task::{Context, Waker};
use std::time::{Duration, Instant};

use authmesh_core::{AuthMesh, Cache, Namespace};
use authmesh_test_support::bench::{Figure, runtime};
use authmesh_test_support::redis_server::RedisServer;
use tokio::task::JoinSet;

use crate::RunSize;
use crate::l2::start_node;

const LIFETIME: Duration = Duration::from_secs(5);
const LOAD_TIME: Duration = Duration::from_millis(200);
const READ_INTERVAL: Duration = Duration::from_millis(5);

pub(crate) fn measure(run_size: &RunSize) -> Vec<Figure> {
    const REFERENCE: &str = "without stale_for";
    let (ahead, plain) = runtime(0).block_on(async {
        let server = RedisServer::start(&[]).await;
        let nodes = [
            start_node(&server).await,
            start_node(&server).await,
            start_node(&server).await,
        ];
        let duration = LIFETIME * run_size.lifetimes + LIFETIME / 2;
        tokio::join!(
            read_for(duration, &nodes, Namespace::new("ahead").stale_for(LIFETIME)),
            read_for(duration, &nodes, Namespace::new("plain")),
        )
    });

    vec![
        Figure::new("Hot key: reads that wait", ahead.waits.into(), "reads")
            .beside(REFERENCE, plain.waits.into())
            .at_most(0.0),
        Figure::new("Hot key: loads for each refresh", ahead.loads_per_refresh, "loads")
            .beside(REFERENCE, plain.loads_per_refresh)
            .at_most(1.0),
    ]
}

struct Totals {
    waits: u32,
    loads_per_refresh: f64,
}

type LoadTimes = Arc<std::sync::Mutex<Vec<Instant>>>;

async fn read(cache: Cache<()>, loads: LoadTimes) {
    let load = || async move {
        loads.lock().unwrap().push(Instant::now());
        tokio::time::sleep(LOAD_TIME).await;
        Ok::<(), Infallible>(())
    };
    cache.get_or_load("hot", load).await.unwrap();
}

async fn read_for(duration: Duration, nodes: &[AuthMesh; 3], namespace: Namespace) -> Totals {
    let caches = nodes
        .each_ref()
        .map(|mesh| mesh.cache(namespace.clone().lifetime(LIFETIME)).unwrap());
    for cache in &caches {
        read(cache.clone(), LoadTimes::default()).await;
    }

    // A read waits unless it completes at its first poll, so the count does not depend on the machine's speed.
    let loads = LoadTimes::default();
    let mut waiting = JoinSet::new();
    let began = Instant::now();
    while began.elapsed() < duration {
        for cache in &caches {
            let mut reading = Box::pin(read(cache.clone(), Arc::clone(&loads)));
            if reading
                .as_mut()
                .poll(&mut Context::from_waker(Waker::noop()))
                .is_pending()
            {
                waiting.spawn(reading);
            }
        }
        tokio::time::sleep(READ_INTERVAL).await;
    }
    let waits = waiting.join_all().await.len() as u32;

    let loads = loads.lock().unwrap();
    let refreshes = loads
        .chunk_by(|earlier, later| *later - *earlier < LIFETIME / 2)
        .count();
    Totals {
        waits,
        loads_per_refresh: loads.len() as f64 / refreshes as f64,
    }
}
