//! Invariant 3 for services that change the source: after a write no cache holds the old value, wherever the writer
//! died, as long as the source is done before the writer's hold expires.

use std::future::pending;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use authmesh_core::clock::ManualClock;
use authmesh_core::memory::Cluster;
use authmesh_core::ports::Effect;
use authmesh_core::{AuthMesh, CacheError, WriteError, WriteOptions};
use authmesh_testkit::{Action, Call, Fault, Faults};
use tokio::sync::{Notify, oneshot};

use crate::support::{
    TestIssuer, Wire, cache, entry, eventually, faulty_wire, manual_clock_cluster, no_change, node, node_through,
    until, until_invalidated, with_deadline,
};

const KEY: &str = "user:1";

/// The database: what the key holds now.
#[derive(Clone)]
struct Source(Arc<Mutex<&'static str>>);

impl Source {
    fn new() -> Self {
        Self(Arc::new(Mutex::new("old")))
    }

    fn set(&self, value: &'static str) {
        *self.0.lock().unwrap() = value;
    }

    fn now(&self) -> &'static str {
        *self.0.lock().unwrap()
    }

    async fn read(&self, mesh: &AuthMesh) -> String {
        let source = self.clone();
        let load = move || async move { Ok::<_, ()>(source.now().to_owned()) };
        cache(mesh).get_or_load(KEY, load).await.unwrap().to_string()
    }
}

/// Where the writer dies.
#[derive(Debug, Clone, Copy, PartialEq)]
enum Dies {
    /// After so many calls: hold, drop, renewal of the hold, (the write), drop, release of the hold.
    AfterCalls(u64),
    /// In the write, before it asks the source.
    BeforeWriteStarts,
    /// After it has asked the source, which does the work when the writer is dead.
    BeforeWriteEnds,
    /// After the source has done the work.
    BeforeLastInvalidation,
}

/// The end of the writer's process as the cluster sees it: so many of its holds, drops and releases are carried out,
/// the answer to the last one is lost, and nothing after it is carried out.
struct Death {
    dead: Arc<AtomicBool>,
    last: OnceLock<Fault>,
}

impl Death {
    fn of(faults: &Faults) -> Arc<Self> {
        let dead = Arc::new(AtomicBool::new(false));
        let is_over = Arc::clone(&dead);
        let writes = |call: &Call| matches!(call, Call::Hold { .. } | Call::Unhold { .. } | Call::Commit(_));
        faults
            .when(move |call| writes(call) && is_over.load(Ordering::SeqCst))
            .hang();
        let last = OnceLock::new();
        Arc::new(Self { dead, last })
    }

    /// After so many calls from now.
    fn after(&self, faults: &Faults, calls: u64) {
        let dead = Arc::clone(&self.dead);
        let steps = faults.when(|call| match call {
            Call::Hold { .. } | Call::Unhold { .. } => true,
            Call::Commit(commit) => matches!(commit.effect, Effect::Drop(_)),
            _ => false,
        });
        let last = steps.after(calls - 1).once().decide(move |_| {
            dead.store(true, Ordering::SeqCst);
            Action::HangAnswer
        });
        assert!(self.last.set(last).is_ok(), "a writer dies once");
    }

    fn now(&self) {
        self.dead.store(true, Ordering::SeqCst);
    }

    fn has_come(&self) -> bool {
        match self.last.get() {
            // Only once the last call has been carried out.
            Some(last) => last.held() > 0,
            None => self.dead.load(Ordering::SeqCst),
        }
    }

    async fn comes(&self) {
        until("the writer dies", || self.has_come()).await;
    }
}

struct Scene {
    clock: Arc<ManualClock>,
    cluster: Cluster,
    issuer: TestIssuer,
    wire: Arc<Wire>,
    death: Arc<Death>,
    writer: AuthMesh,
    reader: AuthMesh,
    source: Source,
}

impl Scene {
    async fn new() -> Self {
        let (clock, cluster, _) = manual_clock_cluster();
        let issuer = TestIssuer::new();
        let wire = faulty_wire(&cluster);
        let writer = node_through("writer", &wire, &issuer).await;
        let reader = node("reader", &cluster, &issuer).await;
        let scene = Self {
            death: Death::of(wire.faults()),
            clock,
            cluster,
            issuer,
            wire,
            writer,
            reader,
            source: Source::new(),
        };
        assert_eq!(scene.source.read(&scene.reader).await, "old");
        scene
    }

    /// Every node reads what the source holds, including one that joins now.
    async fn nothing_old_is_left(&self, why: &str) {
        let now = self.source.now();
        eventually(&format!("{why}: the reader has it"), || async {
            self.source.read(&self.reader).await == now
        })
        .await;
        let late = node("late", &self.cluster, &self.issuer).await;
        assert_eq!(self.source.read(&late).await, now, "{why}: from L2");
    }
}

/// Time is paused, because the last call would otherwise time out before a slow machine has seen it hang.
#[tokio::test(start_paused = true)]
async fn a_writer_that_dies_anywhere_leaves_nothing_old() {
    let calls = (1..=5).map(Dies::AfterCalls);
    let inside = [
        Dies::BeforeWriteStarts,
        Dies::BeforeWriteEnds,
        Dies::BeforeLastInvalidation,
    ];
    for dies in calls.chain(inside) {
        let scene = Scene::new().await;
        if let Dies::AfterCalls(calls) = dies {
            scene.death.after(scene.wire.faults(), calls);
        }
        let death = Arc::clone(&scene.death);
        let source = scene.source.clone();
        let write = move || async move {
            // A dead process does nothing more, also after its last call has timed out.
            if death.dead.load(Ordering::SeqCst) {
                pending::<()>().await;
            }
            if matches!(dies, Dies::BeforeWriteStarts | Dies::BeforeWriteEnds) {
                death.now();
                pending::<()>().await;
            }
            source.set("new");
            if dies == Dies::BeforeLastInvalidation {
                death.now();
                pending::<()>().await;
            }
            no_change().await
        };
        let users = cache(&scene.writer);
        let writing = tokio::spawn(async move { users.write([KEY], write).await });
        scene.death.comes().await;

        // A reader may get either value now, but must not keep the old one.
        let read = scene.source.read(&scene.reader).await;
        assert!(read == "old" || read == "new");
        if dies == Dies::BeforeWriteEnds {
            assert_eq!(read, "old");
            scene.source.set("new");
        }
        scene.clock.advance(Duration::from_secs(11));
        scene.nothing_old_is_left(&format!("{dies:?}")).await;
        writing.abort();
    }
}

#[tokio::test]
async fn a_write_invalidates_its_keys_and_releases_them() {
    let scene = Scene::new().await;
    let users = cache(&scene.writer);
    let source = scene.source.clone();
    let reader = scene.reader.clone();
    let of_reader = source.clone();
    let write = move || async move {
        // Reads are answered during the write.
        assert_eq!(of_reader.read(&reader).await, "old");
        source.set("new");
        Ok::<_, ()>(7)
    };
    let written = users.write([KEY], write).await.unwrap();
    assert_eq!(
        (*written.result(), written.held, written.committed),
        (Ok(7), true, true)
    );
    scene.nothing_old_is_left("after the write").await;
    // The clock stands still, so the hold was released and has not expired. New values are cached again.
    scene.source.set("changed behind the cache");
    assert_eq!(scene.source.read(&scene.reader).await, "new", "it is kept in L1");
    let late = node("later", &scene.cluster, &scene.issuer).await;
    assert_eq!(scene.source.read(&late).await, "new", "it is kept in L2");
}

#[tokio::test]
async fn a_failed_or_abandoned_write_invalidates_its_keys() {
    let scene = Scene::new().await;
    let users = cache(&scene.writer);
    let source = scene.source.clone();
    let failing = users.write([KEY], || async move {
        source.set("first");
        Err::<(), _>("the connection broke")
    });
    assert!(failing.await.unwrap().result().is_err());
    scene.nothing_old_is_left("after an error").await;

    let source = scene.source.clone();
    let panicking = users.write([KEY], || async move {
        source.set("second");
        assert!(source.now().is_empty(), "this test needs a panic");
        no_change().await
    });
    assert_eq!(panicking.await.unwrap_err(), WriteError::NoAnswer);
    scene.nothing_old_is_left("after a panic").await;

    let started = oneshot::channel();
    let go = Arc::new(Notify::new());
    let source = scene.source.clone();
    let gone = Arc::clone(&go);
    let of_caller = users.clone();
    let caller = tokio::spawn(async move {
        let write = || async move {
            started.0.send(()).unwrap();
            gone.notified().await;
            source.set("third");
            no_change().await
        };
        of_caller.write([KEY], write).await
    });
    with_deadline("it writes", started.1).await.unwrap();
    caller.abort();
    assert!(caller.await.unwrap_err().is_cancelled());
    assert_eq!(scene.source.read(&scene.reader).await, "second");
    go.notify_one();
    until("the write went on", || scene.source.now() == "third").await;
    scene.nothing_old_is_left("after the caller left").await;
}

#[tokio::test]
async fn writes_work_in_an_outage_and_are_committed_later() {
    let scene = Scene::new().await;
    scene.wire.faults().cut();
    let source = scene.source.clone();
    let users = cache(&scene.writer);
    let written = users
        .write([KEY], || async move {
            source.set("new");
            no_change().await
        })
        .await
        .unwrap();
    assert!(!written.held);
    assert!(!written.committed);
    assert_eq!(scene.source.read(&scene.writer).await, "new", "the drop applies here");
    scene.wire.faults().clear();
    scene.nothing_old_is_left("after the outage").await;
}

/// The invalidation is repeated too, since an old value may have been cached in the gap.
#[tokio::test]
async fn a_hold_that_is_lost_during_a_write_is_taken_again() {
    let scene = Scene::new().await;
    let cluster = scene.cluster.clone();
    let death = Arc::clone(&scene.death);
    let source = scene.source.clone();
    let reader = scene.reader.clone();
    let rules = WriteOptions::default().hold(Duration::from_secs(1));
    let write = move || async move {
        // The hold goes as in an eviction, which no log reports. Then another node fills the key.
        eventually("the old value is cached in the gap", || async {
            cluster.tamper(entry("users", KEY), Vec::new());
            source.read(&reader).await;
            cache(&reader).get(KEY).await.is_some()
        })
        .await;
        // The next renewal notices.
        until_invalidated(&reader, KEY).await;
        death.now();
        source.set("new");
        pending::<Result<(), ()>>().await
    };
    let users = cache(&scene.writer);
    let writing = tokio::spawn(async move { users.write_with(rules, [KEY], write).await });
    scene.death.comes().await;
    scene.clock.advance(Duration::from_secs(2));
    scene.nothing_old_is_left("after the loss").await;
    writing.abort();
}

#[tokio::test]
async fn a_lingering_hold_keeps_out_values_of_a_lagging_replica() {
    let scene = Scene::new().await;
    let rules = WriteOptions::default().linger(Duration::from_secs(5));
    // The write is done, but the replica that loaders read does not have it yet.
    let users = cache(&scene.writer);
    let written = users.write_with(rules, [KEY], no_change).await.unwrap();
    assert!(written.held);
    assert!(written.committed);
    assert_eq!(scene.source.read(&scene.reader).await, "old");
    scene.source.set("new");
    // The old value was not cached.
    assert_eq!(scene.source.read(&scene.reader).await, "new");
    scene.clock.advance(Duration::from_secs(6));
    scene.nothing_old_is_left("after the lag").await;
}

#[tokio::test]
async fn a_write_takes_1_to_10_000_keys_and_none_after_shutdown() {
    let scene = Scene::new().await;
    let users = cache(&scene.writer);
    let keys = |count: usize| (0..count).map(|n| n.to_string());
    for count in [0, 10_001] {
        let refused = users.write(keys(count), no_change).await.unwrap_err();
        assert_eq!(refused, WriteError::Keys { most: 10_000 }, "{count}");
    }
    assert!(users.write(keys(64), no_change).await.unwrap().held);
    scene.writer.shutdown().await;
    let ran = Arc::new(Mutex::new(false));
    let runs = Arc::clone(&ran);
    let late = users.write([KEY], || async move {
        *runs.lock().unwrap() = true;
        no_change().await
    });
    assert_eq!(late.await.unwrap_err(), WriteError::ShutDown);
    assert!(!*ran.lock().unwrap());
}

#[tokio::test]
async fn shutdown_waits_for_the_last_invalidation_of_a_write() {
    let scene = Scene::new().await;
    let (started, begun) = oneshot::channel();
    let source = scene.source.clone();
    let users = cache(&scene.writer);
    let writer = scene.writer.clone();
    let write = move || async move {
        started.send(()).unwrap();
        // The shutdown begins before the source has changed.
        eventually("the shutdown has begun", || async {
            cache(&writer).remove("another").await == Err(CacheError::ShutDown)
        })
        .await;
        source.set("new");
        no_change().await
    };
    let writing = tokio::spawn(async move { users.write([KEY], write).await });
    with_deadline("it writes", begun).await.unwrap();
    scene.writer.shutdown().await;
    let written = writing.await.unwrap().unwrap();
    assert!(written.held);
    assert!(written.committed);
    scene.nothing_old_is_left("after the shutdown").await;
}
