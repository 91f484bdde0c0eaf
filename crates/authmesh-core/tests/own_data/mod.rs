//! The generic cache while its source or Redis is slow, fails or hangs, in virtual time.

mod batches;
mod calls;
mod claims;
mod counters;
mod deploys;
mod ergonomics;
mod failed_changes;
mod floods;
mod hanging_redis;
mod inserts;
mod loads;
mod model;
mod pace;
mod pair;
mod spans;
mod stale;
mod tag_limit;
mod tagged_writes;
mod workers;

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use authmesh_core::memory::Cluster;
use authmesh_core::{AuthMesh, Cache, CacheError, CacheRead, CacheValue, Namespace};
use authmesh_testkit::Faulty;
use tokio::time::Instant;

use crate::support::{SPACE, TestIssuer, builder_with, faulty_wire, no_change, pass, paused_cluster};

const KEY: &str = "alice";
const TAG: &str = "acme";
const MS: Duration = Duration::from_millis(1);
const SECOND: Duration = Duration::from_secs(1);
const LIFETIME: Duration = Duration::from_secs(20);
const STALE_FOR: Duration = Duration::from_secs(30);
const FOREVER: Duration = Duration::from_secs(100_000);

type Response = Result<CacheValue<String>, &'static str>;
type ReadResult = Result<CacheRead<String>, CacheError<&'static str>>;

const DOWN: &str = "down";

fn value(text: &str) -> CacheValue<String> {
    CacheValue::new(text.to_owned()).tag(TAG)
}

fn plain() -> Namespace {
    Namespace::new(SPACE).lifetime(LIFETIME)
}

fn with_stale() -> Namespace {
    plain().stale_for(STALE_FOR)
}

async fn timed<T>(call: impl IntoFuture<Output = T>) -> (T, Duration) {
    let began = Instant::now();
    (call.await, began.elapsed())
}

struct Source {
    response: Mutex<(Duration, Response)>,
    calls: AtomicU64,
}

/// A cluster whose source returns "old" at first.
struct Setup {
    cluster: Cluster,
    issuer: TestIssuer,
    source: Arc<Source>,
}

impl Setup {
    fn new() -> Self {
        let (cluster, issuer) = paused_cluster();
        let source = Arc::new(Source {
            response: Mutex::new((Duration::ZERO, Ok(value("old")))),
            calls: AtomicU64::new(0),
        });
        Self {
            cluster,
            issuer,
            source,
        }
    }

    async fn node(&self, namespace: Namespace) -> Reader {
        self.node_with(faulty_wire(&self.cluster), namespace).await
    }

    async fn node_with(&self, wire: Arc<Faulty<Cluster>>, namespace: Namespace) -> Reader {
        let builder = builder_with(&self.issuer, TestIssuer::eager_keys(), self.issuer.rules());
        let mesh = builder.join(Arc::clone(&wire)).start().await.unwrap();
        Reader {
            wire,
            cache: mesh.cache(namespace).unwrap(),
            mesh,
            source: Arc::clone(&self.source),
        }
    }

    /// A node with `stale_for` that has the value in L1.
    async fn warm_node(&self) -> Reader {
        let node = self.node(with_stale()).await;
        assert_eq!(node.text().await, "old");
        node
    }

    /// Applies to the calls that begin from now on, and resets their count.
    fn respond(&self, delay: Duration, response: Response) {
        *self.source.response.lock().unwrap() = (delay, response);
        self.source.calls.store(0, Ordering::Relaxed);
    }

    fn calls(&self) -> u64 {
        self.source.calls.load(Ordering::Relaxed)
    }
}

#[derive(Clone)]
struct Reader {
    mesh: AuthMesh,
    wire: Arc<Faulty<Cluster>>,
    cache: Cache<String>,
    source: Arc<Source>,
}

impl Reader {
    async fn read(&self) -> ReadResult {
        let source = Arc::clone(&self.source);
        let load = || async move {
            source.calls.fetch_add(1, Ordering::Relaxed);
            let (delay, response) = source.response.lock().unwrap().clone();
            pass(delay).await;
            response
        };
        self.cache.get_or_load_with_age(KEY, load).await
    }

    /// The result of a read in a word or two.
    async fn text(&self) -> String {
        match self.read().await {
            Ok(read) if read.is_stale => format!("stale {}", read.value),
            Ok(read) => read.value.to_string(),
            Err(CacheError::Load(error)) => error.to_string(),
            Err(error) => format!("{error:?}"),
        }
    }

    async fn expect(&self, text: &str, duration: Duration) {
        let began = Instant::now();
        assert_eq!((&*self.text().await, began.elapsed()), (text, duration));
    }

    fn spawn_read(&self) -> tokio::task::JoinHandle<String> {
        let reader = self.clone();
        tokio::spawn(async move { reader.text().await })
    }
}
