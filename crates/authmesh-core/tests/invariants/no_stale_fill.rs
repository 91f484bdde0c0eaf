//! Invariant 3: a fill that overlapped an invalidation of its key or tags enters neither L1 nor L2, and answers only
//! callers that came before the invalidation.

use std::future::Future as _;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll, Waker};

use authmesh_core::{AuthMesh, Cache, CacheValue, Namespace};
use authmesh_testkit::Op;

use crate::support::{
    HeldLoad, cache, eventually, held_load, node, node_with_faulty_wire, one_node, poll_once, two_nodes,
    until_applied_more, with_deadline,
};

const KEY: &str = "user:1";
const TAG: &str = "team:7";

#[derive(Debug, Clone, Copy, PartialEq)]
enum Statement {
    Remove,
    Tag,
    Clear,
}

impl Statement {
    const ALL: [Self; 3] = [Self::Remove, Self::Tag, Self::Clear];

    async fn make(self, cache: &Cache<String>) {
        let committed = match self {
            Self::Remove => cache.remove(KEY).await,
            Self::Tag => cache.invalidate_tag(TAG).await,
            Self::Clear => cache.clear().await,
        };
        assert!(committed.unwrap().is_committed());
    }
}

fn value(text: &str) -> CacheValue<String> {
    // Only the loader knows the tag.
    CacheValue::new(text.to_owned()).tag(TAG)
}

async fn read(cache: &Cache<String>) -> String {
    let loaded = cache.get_or_load(KEY, || async { Ok::<_, ()>(value("new")) }).await;
    loaded.unwrap().to_string()
}

/// Whether the cache has the old value.
async fn has_old(cache: &Cache<String>) -> bool {
    cache.get(KEY).await.is_some_and(|value| *value == "old")
}

type Reading = tokio::task::JoinHandle<String>;

async fn held_read(cache: &Cache<String>) -> (Reading, HeldLoad) {
    let (load, mut held) = held_load(value("old"));
    let cache = cache.clone();
    let reading = tokio::spawn(async move { cache.get_or_load(KEY, load).await.unwrap().to_string() });
    held.started().await;
    (reading, held)
}

/// `a` is still loading the old value when `a` itself or `b` invalidates it.
async fn overlapped(statement: Statement, elsewhere: bool) {
    let (cluster, issuer, a, b) = two_nodes().await;
    let on_a = cache(&a);
    let on_b = cache(&b);
    let (early, held) = held_read(&on_a).await;

    let applied = a.stats().counts.statements_applied;
    statement.make(if elsewhere { &on_b } else { &on_a }).await;
    until_applied_more(&a, applied).await;

    // This caller comes after the statement, while the earlier load is still running.
    let case = format!("{statement:?}, elsewhere: {elsewhere}");
    let mut late = std::pin::pin!(read(&on_a));
    assert_eq!(poll_once(late.as_mut()).await, None, "{case}: there is no value yet");
    held.release();
    // A caller from before the statement may get the old value.
    assert_eq!(with_deadline("the early caller", early).await.unwrap(), "old", "{case}");
    assert_eq!(with_deadline("the late caller", late).await, "new", "{case}");

    assert_eq!(with_deadline("the next caller", read(&on_a)).await, "new", "{case}");
    let c = node("c", &cluster, &issuer).await;
    for mesh in [&a, &b, &c] {
        assert!(!has_old(&cache(mesh)).await, "{case}");
        assert_eq!(with_deadline("every node", read(&cache(mesh))).await, "new", "{case}");
    }
}

/// The invalidation is made on the node that fills, or on another one.
#[tokio::test]
async fn a_fill_does_not_outlive_an_invalidation() {
    for statement in Statement::ALL {
        overlapped(statement, false).await;
        overlapped(statement, true).await;
    }
}

/// No other caller waits or reads meanwhile: what the fill left behind must not answer either.
#[tokio::test]
async fn a_fill_that_ends_late_leaves_nothing_behind() {
    for statement in Statement::ALL {
        let (cluster, issuer, a, b) = two_nodes().await;
        let (early, held) = held_read(&cache(&a)).await;
        statement.make(&cache(&b)).await;
        until_applied_more(&a, 0).await;
        held.release();
        assert_eq!(with_deadline("the early caller", early).await.unwrap(), "old");

        // Shutdown waits for the fill's background write to L2.
        a.shutdown().await;
        for mesh in [a, b, node("c", &cluster, &issuer).await] {
            assert_eq!(cache(&mesh).get(KEY).await, None, "{statement:?}");
        }
    }
}

/// Callers share a load only at equal invalidation versions. Here the early load still hangs when the late caller has
/// its answer.
#[tokio::test]
async fn a_caller_after_an_invalidation_does_not_join_an_earlier_load() {
    let (_, _, a) = one_node().await;
    let on_a = cache(&a);
    let (early, held) = held_read(&on_a).await;
    Statement::Remove.make(&on_a).await;
    assert_eq!(with_deadline("the late caller", read(&on_a)).await, "new");
    held.release();
    assert_eq!(with_deadline("the early caller", early).await.unwrap(), "old");
    // The early load ended last and replaced nothing.
    assert_eq!(read(&on_a).await, "new");
}

/// An invalidation applies here before the log has it. Until then L2 may still hold the old value, so it is not asked.
#[tokio::test]
async fn l2_is_a_miss_while_an_invalidation_is_not_committed() {
    let (cluster, issuer, wire, a) = node_with_faulty_wire().await;
    let b = node("b", &cluster, &issuer).await;
    for statement in Statement::ALL {
        fill_l2(&b).await;
        let commits = wire.faults().on(Op::Commit).hang();
        let cache_a = cache(&a);
        let invalidating = cache(&a);
        assert!(has_old(&cache_a).await, "L2 has it");
        let committed = tokio::spawn(async move { statement.make(&invalidating).await });
        commits.wait_for_held(1).await;
        if statement != Statement::Remove {
            // Meanwhile another node makes an older statement of the same kind, and L2 gets a value that is newer than
            // it.
            let applied = a.stats().counts.statements_applied;
            statement.make(&cache(&b)).await;
            until_applied_more(&a, applied).await;
            cache(&b).remove(KEY).await.unwrap();
            fill_l2(&b).await;
            until_applied_more(&a, applied + 1).await;
        }
        assert_eq!(cache_a.get(KEY).await, None, "the drop applies here at once");
        assert_eq!(read(&cache_a).await, "new");
        commits.lift();
        with_deadline("it is committed", committed).await.unwrap();
        assert!(!has_old(&cache_a).await);
        cache(&b).remove(KEY).await.unwrap();
    }
}

/// Puts the old value into L2.
async fn fill_l2(mesh: &AuthMesh) {
    let load = || async { Ok::<_, ()>(value("old")) };
    assert_eq!(*cache(mesh).get_or_load(KEY, load).await.unwrap(), "old");
    // This asks L2 alone.
    eventually("L2 has the value", || async {
        !cache(mesh).insert_if_absent(KEY, value("old")).await.unwrap()
    })
    .await;
}

/// Without its lock a fill cannot store its value late, even if another fill holds a new lock by then.
#[tokio::test]
async fn an_invalidation_deletes_the_lock_of_a_fill() {
    let (cluster, issuer, a, b) = two_nodes().await;
    let (early, first) = held_read(&cache(&a)).await;
    cache(&b).remove(KEY).await.unwrap();

    let (load, mut second) = held_load(value("newer"));
    let on_b = cache(&b);
    let late = tokio::spawn(async move { on_b.get_or_load(KEY, load).await.unwrap().to_string() });
    // It holds the lock now, so it did not wait for the first fill.
    second.started().await;
    first.release();
    assert_eq!(with_deadline("the early caller", early).await.unwrap(), "old");
    second.release();
    assert_eq!(with_deadline("the late caller", late).await.unwrap(), "newer");

    let c = node("c", &cluster, &issuer).await;
    eventually("the newer value is shared", || async {
        assert!(!has_old(&cache(&c)).await);
        cache(&c).get(KEY).await.is_some()
    })
    .await;
}

/// A read that is sent while the invalidation is not committed yet, and answered afterwards, returns the value and the
/// head from before the invalidation.
#[tokio::test]
async fn l2_read_is_a_miss_if_invalidated_during_the_read() {
    let (cluster, issuer, wire, a) = node_with_faulty_wire().await;
    let b = node("b", &cluster, &issuer).await;
    fill_l2(&b).await;
    let commits = wire.faults().on(Op::Commit).hang();
    let on_a = cache(&a);
    let removing = tokio::spawn({
        let on_a = on_a.clone();
        async move { on_a.remove(KEY).await }
    });
    with_deadline("the drop is being committed", commits.wait_for_held(1)).await;
    let answers = wire.faults().on(Op::ReadValue).hang_response();
    let reading = tokio::spawn(async move { on_a.get(KEY).await });
    let held = answers.wait_for_held(1);
    let asked = async {
        while !reading.is_finished() {
            tokio::task::yield_now().await;
        }
    };
    // The caller may also answer without asking L2.
    tokio::select! {
        () = held => {}
        () = with_deadline("the caller has its answer", asked) => {}
    }
    commits.lift();
    assert_eq!(
        with_deadline("the drop is committed", removing).await.unwrap(),
        Ok(authmesh_core::CommitState::Committed)
    );
    answers.lift();
    assert_eq!(with_deadline("the caller", reading).await.unwrap(), None);
}

/// Threads read one key from their thread caches while its value is invalidated, by key, tag or namespace, and loaded
/// again.
#[tokio::test(flavor = "multi_thread")]
async fn no_thread_cache_serves_an_invalidated_value() {
    const ROUNDS: usize = 60;
    let (_, _, mesh) = one_node().await;
    let cache: Cache<usize> = mesh.cache(Namespace::new("versions").l2(false)).unwrap();
    // No read may return a value below this one from now on.
    let least = AtomicUsize::new(0);
    let reads = AtomicUsize::new(0);
    let look = || {
        while least.load(Ordering::Acquire) < ROUNDS {
            let since = least.load(Ordering::Acquire);
            let get = std::pin::pin!(cache.get(KEY));
            if let Poll::Ready(Some(value)) = get.poll(&mut Context::from_waker(Waker::noop())) {
                assert!(*value >= since, "read {value}, but all below {since} are invalid");
                reads.fetch_add(1, Ordering::AcqRel);
            }
        }
    };
    let write = async {
        for version in 0..ROUNDS {
            let load = move || async move { Ok::<_, ()>(CacheValue::new(version).tag(TAG)) };
            // Until the thread caches have it. The log's copy of the last statement may invalidate it once more
            // meanwhile.
            let enough = reads.load(Ordering::Acquire) + 20;
            while reads.load(Ordering::Acquire) < enough {
                assert_eq!(*cache.get_or_load(KEY, load).await.unwrap(), version);
                tokio::task::yield_now().await;
            }
            let committed = match version % 3 {
                0 => cache.remove(KEY).await,
                1 => cache.invalidate_tag(TAG).await,
                _ => cache.clear().await,
            };
            assert!(committed.unwrap().is_committed());
            least.store(version + 1, Ordering::Release);
        }
    };
    std::thread::scope(|scope| {
        for _ in 0..3 {
            scope.spawn(look);
        }
        tokio::task::block_in_place(|| tokio::runtime::Handle::current().block_on(write));
    });
}
