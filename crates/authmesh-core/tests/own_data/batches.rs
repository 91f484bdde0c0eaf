//! Pages of keys that share the calls of one loader.

use std::collections::BTreeMap;
use std::ops::Range;

use authmesh_testkit::Op;
use proptest::prelude::*;
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::*;
use crate::support::{Testbed, Wire};

const QUERY_TIME: Duration = Duration::from_millis(20);
const TIMEOUT: Duration = Duration::from_secs(2);

type Page = Vec<Result<Option<u64>, CacheError<&'static str>>>;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Query {
    Succeeds,
    Fails,
    Panics,
    Hangs,
}

#[derive(Default)]
struct Database {
    /// A row that is not listed has version 0. `None`: the row was deleted.
    versions: Mutex<BTreeMap<String, Option<u64>>>,
    query_sizes: Mutex<Vec<usize>>,
    /// Each running query has a clone.
    connection: Arc<()>,
}

impl Database {
    fn version(&self, key: &str) -> Option<u64> {
        *self.versions.lock().unwrap().get(key).unwrap_or(&Some(0))
    }

    fn set(&self, key: &str, version: Option<u64>) {
        self.versions.lock().unwrap().insert(key.to_owned(), version);
    }

    fn take_query_sizes(&self) -> Vec<usize> {
        std::mem::take(&mut self.query_sizes.lock().unwrap())
    }

    /// Each row has its key as a tag.
    async fn select(
        self: Arc<Self>,
        keys: Vec<String>,
        query: Query,
    ) -> Result<Vec<(String, CacheValue<u64>)>, &'static str> {
        let _connection = Arc::clone(&self.connection);
        self.query_sizes.lock().unwrap().push(keys.len());
        let rows = keys
            .iter()
            .filter_map(|key| Some((key.clone(), CacheValue::new(self.version(key)?).tag(key))));
        let rows = rows.collect();

        pass(QUERY_TIME).await;
        match query {
            Query::Succeeds => Ok(rows),
            Query::Fails => Err(DOWN),
            Query::Panics => panic!("in the loader"),
            Query::Hangs => std::future::pending().await,
        }
    }
}

#[derive(Clone)]
struct Service {
    _mesh: AuthMesh,
    wire: Arc<Wire>,
    cache: Cache<Option<u64>>,
    database: Arc<Database>,
}

impl Service {
    async fn page(&self, ids: Range<usize>, query: Query) -> Page {
        let database = Arc::clone(&self.database);
        let load = move |keys| Arc::clone(&database).select(keys, query);
        let page = self.cache.get_or_load_many(ids.map(|id| id.to_string()), load).await;
        page.into_iter().map(|result| result.map(|row| *row)).collect()
    }

    /// Returns once the query runs, and drops its caller.
    async fn abandon_page(&self, ids: Range<usize>, query: Query) {
        timeout(MS, self.page(ids, query)).await.unwrap_err();
    }
}

async fn services(namespace: Namespace) -> (Arc<Database>, [Service; 3]) {
    let testbed = Testbed::new();
    let database = Arc::<Database>::default();
    let start = async |name| {
        let wire = faulty_wire(&testbed.cluster);
        let mesh = testbed.builder(name).join(Arc::clone(&wire)).start().await.unwrap();
        Service {
            cache: mesh.cache(namespace.clone()).unwrap(),
            _mesh: mesh,
            wire,
            database: Arc::clone(&database),
        }
    };
    let services = [start("a").await, start("b").await, start("c").await];
    (database, services)
}

fn unchanged(count: usize) -> Page {
    vec![Ok(Some(0)); count]
}

#[tokio::test(start_paused = true)]
async fn a_page_takes_one_query_and_then_one_round_trip() {
    let (database, [a, b, _]) = services(plain()).await;
    a.wire.faults().on(Op::ReadValue).every(3).delay(40 * MS);
    assert_eq!(a.page(0..50, Query::Succeeds).await, unchanged(50));
    assert_eq!(database.take_query_sizes(), [50]);
    pass(MS).await;

    b.wire.faults().on(Op::ReadValue).delay(5 * MS);
    let began = Instant::now();
    assert_eq!(b.page(0..50, Query::Fails).await, unchanged(50));
    assert_eq!(began.elapsed(), 5 * MS);
}

#[tokio::test(start_paused = true)]
async fn only_missing_keys_are_loaded_and_fill_the_chunks() {
    let (database, [a, ..]) = services(plain()).await;
    a.page(10..20, Query::Succeeds).await;
    assert_eq!(a.page(0..267, Query::Succeeds).await, unchanged(267));
    assert_eq!(database.take_query_sizes(), [10, 256, 1]);
}

#[tokio::test(start_paused = true)]
async fn overlapping_pages_load_each_key_once_and_concurrently() {
    let (database, [a, b, _]) = services(plain()).await;
    a.abandon_page(0..20, Query::Succeeds).await;
    b.abandon_page(10..30, Query::Succeeds).await;
    a.abandon_page(0..35, Query::Succeeds).await;
    assert_eq!(database.take_query_sizes(), [20, 10, 5]);

    assert_eq!(b.page(0..35, Query::Fails).await, unchanged(35));
}

#[tokio::test(start_paused = true)]
async fn keys_that_another_node_fails_to_load_share_a_further_query() {
    for failure in [Query::Fails, Query::Panics, Query::Hangs] {
        let (database, [a, b, _]) = services(plain().load_timeout(TIMEOUT)).await;
        a.abandon_page(0..20, failure).await;
        assert_eq!(b.page(10..40, Query::Succeeds).await, unchanged(30));
        assert_eq!(database.take_query_sizes(), [20, 20, 10], "{failure:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn each_key_gets_its_stale_value_or_the_error() {
    for (failure, error) in [
        (Query::Fails, CacheError::Load(DOWN.into())),
        (Query::Panics, CacheError::NoAnswer),
        (Query::Hangs, CacheError::Timeout(TIMEOUT)),
    ] {
        let (database, [a, b, _]) = services(with_stale().load_timeout(TIMEOUT)).await;
        a.page(0..2, Query::Succeeds).await;
        a.cache.remove("1").await.unwrap();
        pass(LIFETIME).await;

        for service in [a, b] {
            assert_eq!(service.page(0..2, failure).await, [Ok(Some(0)), Err(error.clone())]);
        }
        pass(2 * TIMEOUT).await;
        assert_eq!(Arc::strong_count(&database.connection), 1, "every query was dropped");
    }
}

#[tokio::test(start_paused = true)]
async fn a_deleted_row_is_cached_as_absent_instead_of_served_stale() {
    let (database, [a, b, _]) = services(with_stale()).await;
    a.page(0..2, Query::Succeeds).await;
    database.set("0", None);
    pass(LIFETIME).await;

    assert_eq!(a.page(0..2, Query::Succeeds).await, [Ok(None), Ok(Some(0))]);
    pass(MS).await;
    assert_eq!(b.page(0..2, Query::Fails).await, [Ok(None), Ok(Some(0))]);
    assert_eq!(database.take_query_sizes(), [2, 2]);
}

#[tokio::test(start_paused = true)]
async fn a_slow_l2_read_does_not_use_up_the_timeout_of_other_keys() {
    let (_, [a, ..]) = services(plain().load_timeout(2 * QUERY_TIME)).await;
    a.wire.faults().on(Op::ReadValue).once().delay(5 * QUERY_TIME);
    assert_eq!(a.page(0..5, Query::Succeeds).await, unchanged(5));
}

#[tokio::test(start_paused = true)]
async fn without_a_timeout_a_later_page_overtakes_a_hanging_one() {
    let (database, [a, ..]) = services(plain()).await;
    a.abandon_page(0..5, Query::Hangs).await;
    pass(10 * SECOND).await;

    assert_eq!(a.page(0..5, Query::Succeeds).await, unchanged(5));
    pass(MS).await;
    assert_eq!(Arc::strong_count(&database.connection), 1, "every query was dropped");
}

const ROWS: usize = 8;

#[derive(Debug, Clone)]
enum Step {
    Read(Range<usize>, Query),
    Abandon(Range<usize>, Query, Duration),
    WriteKey(usize),
    WriteTag(usize),
}

fn steps() -> impl Strategy<Value = Step> {
    let ids = (0..ROWS, 0..ROWS).prop_map(|(a, b)| a.min(b)..a.max(b) + 1);
    let failures = prop::sample::select(&[Query::Fails, Query::Panics, Query::Hangs][..]);
    let queries = prop_oneof![3 => Just(Query::Succeeds), 1 => failures];
    prop_oneof![
        4 => (ids.clone(), queries.clone()).prop_map(|(ids, query)| Step::Read(ids, query)),
        1 => (ids, queries, 0..30_u32).prop_map(|(ids, query, millis)| Step::Abandon(ids, query, millis * MS)),
        1 => (0..ROWS).prop_map(Step::WriteKey),
        1 => (0..ROWS).prop_map(Step::WriteTag),
    ]
}

/// Reads a page, in which no row may be older than it is now.
fn check_page(service: Service, ids: Range<usize>, query: Query) -> impl Future<Output = ()> {
    let oldest: Vec<_> = ids
        .clone()
        .map(|id| service.database.version(&id.to_string()))
        .collect();
    async move {
        let page = timeout(5 * TIMEOUT, service.page(ids, query)).await;
        for (result, oldest) in page.expect("no deadlock").into_iter().zip(oldest) {
            if let Ok(version) = result {
                assert!(version >= oldest, "{version:?} was replaced by {oldest:?}");
            }
        }
    }
}

async fn overlap(namespace: Namespace, steps: Vec<(usize, u32, Step)>) {
    let (database, services) = services(namespace.load_timeout(TIMEOUT)).await;
    // Uneven delays split the locks of a page among the nodes.
    for (service, nth) in services.iter().zip(2..) {
        service.wire.faults().on(Op::ReadValue).every(nth).delay(7 * MS);
    }

    let mut readers = JoinSet::new();
    for ((node, pause_ms, step), version) in steps.into_iter().zip(1..) {
        let service = services[node].clone();
        match step {
            Step::Read(ids, query) => drop(readers.spawn(check_page(service, ids, query))),
            Step::Abandon(ids, query, after) => drop(timeout(after, service.page(ids, query)).await),
            Step::WriteKey(id) | Step::WriteTag(id) => {
                let key = matches!(step, Step::WriteKey(_)).then(|| id.to_string());
                let tag = key.is_none().then(|| id.to_string());
                let update = move || async move {
                    service.database.set(&id.to_string(), Some(version));
                    no_change().await
                };
                assert!(service.cache.write_tagged(key, tag, update).await.unwrap().committed);
            }
        }
        pass(pause_ms * MS).await;
    }
    readers.join_all().await;

    pass(3 * TIMEOUT).await;
    let newest: Page = (0..ROWS).map(|id| Ok(database.version(&id.to_string()))).collect();
    for service in &services {
        assert_eq!(service.page(0..ROWS, Query::Succeeds).await, newest);
    }
}

proptest! {
    #![proptest_config(ProptestConfig { max_shrink_iters: 100, ..ProptestConfig::with_cases(24) })]

    #[test]
    fn overlapping_pages_end_and_keep_no_invalidated_value(
        namespace in prop_oneof![Just(plain()), Just(with_stale())],
        steps in prop::collection::vec((0..3_usize, 1..15_u32, steps()), 1..40),
    ) {
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        let runtime = runtime.enable_time().start_paused(true).build().unwrap();
        runtime.block_on(overlap(namespace, steps));
    }
}
