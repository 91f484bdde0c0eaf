//! Tests the limit on the writes of the cache API, in virtual time.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::task::{Context, Waker};

use authmesh_core::internal::{MAX_TURNS, Turn};
use authmesh_core::ports::Effect;
use authmesh_core::{CommitState, NamespaceStats};
use authmesh_testkit::{Action, Call, Faulty, Op, TestClock, TestIssuer};
use hyper::client::conn::http1::SendRequest;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use tokio::task::{JoinSet, unconstrained};
use tokio::time::{Instant, sleep};

use super::*;
use crate::serve::api::cache::{self, CacheApiState};
use crate::serve::api::write_limit::{MAX_PROMPT_REFUSALS, MAX_WAIT, OVERLOAD_QUEUE_LENGTH, REFUSAL_DELAY, WriteLimit};
use crate::serve::base::credential::Credential;
use crate::serve::listener::service::ListenerService;

const MS: Duration = Duration::from_millis(1);
const SECOND: Duration = Duration::from_secs(1);
/// Half as many writes may wait.
const CONNECTIONS: usize = 3000;

/// A node with the cache API, and its connection to Redis.
#[derive(Clone)]
struct Writer {
    mesh: AuthMesh,
    wire: Arc<Faulty<Cluster>>,
    service: Arc<ListenerService<CacheApiState>>,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Outcome {
    Done,
    Busy,
    Failed,
}

impl Writer {
    async fn start() -> Self {
        let clock = Arc::new(TestClock::at(now()));
        let cluster = Cluster::with(authmesh_core::memory::Limits::default(), Arc::clone(&clock) as _);
        let wire = Faulty::new(Arc::new(cluster));
        let builder = AuthMesh::builder().key_ring(authmesh_testkit::key_ring());
        let builder = TestIssuer::at(clock.clone()).add_to(builder.clock(clock));
        let mesh = builder.join(Arc::clone(&wire)).start().await.unwrap();

        let credential = Credential::new(Secret::new(CREDENTIAL).unwrap());
        let limits = Limits::default().without_overflow(CONNECTIONS);
        let service = Arc::new(cache::service(mesh.clone(), credential, limits));
        Self { mesh, wire, service }
    }

    /// Opens a connection in memory. Only its requests can bypass the router.
    async fn connect(&self) -> SendRequest<Body> {
        let (client, server) = tokio::io::duplex(1024);
        let service = Arc::clone(&self.service);
        let handler = service_fn(move |request| {
            let service = Arc::clone(&service);
            async move { Ok::<_, Infallible>(service.call(request, |_| ()).await) }
        });
        tokio::spawn(hyper::server::conn::http1::Builder::new().serve_connection(TokioIo::new(server), handler));

        let (sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(client))
            .await
            .unwrap();
        tokio::spawn(connection);
        sender
    }

    async fn send(&self, method: &str, path: &str, headers: &[(&str, &str)]) -> Response<Body> {
        let bearer = format!("Bearer {CREDENTIAL}");
        let headers = [&[("Authorization", bearer.as_str())], headers].concat();
        let body = if method == "PUT" { "1" } else { "" };
        call(
            &self.service.router,
            method,
            &format!("/v1/cache/{path}"),
            &headers,
            body,
        )
        .await
    }

    async fn status(&self, method: &str, path: &str) -> u16 {
        self.send(method, path, &[]).await.status().as_u16()
    }

    async fn put(&self, key: usize) -> Outcome {
        let response = self.send("PUT", &format!("items/{key}"), &[]).await;
        if response.status() == 204 {
            Outcome::Done
        } else if is_busy(response).await {
            Outcome::Busy
        } else {
            Outcome::Failed
        }
    }

    /// Sends a `PUT` for each key, without waiting for earlier responses.
    async fn put_all(&self, keys: usize, keys_per_step: usize, step: Duration) -> BTreeMap<usize, Outcome> {
        let mut puts = JoinSet::new();
        for key in 0..keys {
            let writer = self.clone();
            puts.spawn(async move { (key, writer.put(key).await) });
            if (key + 1) % keys_per_step == 0 {
                sleep(step).await;
            }
        }
        puts.join_all().await.into_iter().collect()
    }

    /// 200 writes a second, for longer than a write can wait.
    async fn put_ordinary_traffic(&self) -> BTreeMap<usize, Outcome> {
        self.put_all(800, 1, 5 * MS).await
    }

    /// Redis does one call at a time. A `PUT` needs four.
    fn limit_redis(&self, time_per_call: Duration) {
        let free_at = Mutex::new(Instant::now());
        self.wire.faults().when(is_request).decide(move |_| {
            let mut free_at = free_at.lock();
            *free_at = Instant::now().max(*free_at) + time_per_call;
            Action::Delay(*free_at - Instant::now())
        });
    }

    /// Sends more writes than can start within [`MAX_WAIT`], and returns while they wait.
    async fn congest(&self) -> JoinSet<Outcome> {
        self.begin_slow_puts(1000).await
    }

    async fn fill_queue(&self) -> JoinSet<Outcome> {
        self.begin_slow_puts(CONNECTIONS).await
    }

    async fn begin_slow_puts(&self, keys: usize) -> JoinSet<Outcome> {
        // A delay that begins under load counts as a queue, and not as the distance of Redis.
        for _ in 0..200 {
            self.put(0).await;
        }
        self.wire.faults().when(is_request).delay(184 * MS);
        self.put(0).await;
        let mut puts = JoinSet::new();
        for key in 0..keys {
            let writer = self.clone();
            puts.spawn(async move { writer.put(key).await });
        }
        sleep(MS).await;
        puts
    }

    fn stats(&self, name: &str) -> NamespaceStats {
        let mut namespaces = self.mesh.stats().namespaces.into_iter();
        namespaces.find(|stats| stats.name == name).unwrap()
    }
}

fn is_request(call: &Call) -> bool {
    let is_reset = matches!(call, Call::Increment { by: 0, .. });
    is_reset || matches!(call.op(), Op::Commit | Op::Lease | Op::StoreValue | Op::Heads)
}

async fn is_busy(response: Response<Body>) -> bool {
    let problem = json_body(response).await;
    problem["type"].as_str().is_some_and(|name| name.ends_with("busy"))
}

async fn send_over(connection: &mut SendRequest<Body>, method: &str, path: &str, credential: &str) -> Response<Body> {
    // Larger than the connection's buffer.
    let body = if method == "PUT" {
        "1".repeat(100_000)
    } else {
        String::new()
    };
    let request = Request::builder()
        .method(method)
        .uri(format!("/v1/cache/{path}"))
        .header("Authorization", format!("Bearer {credential}"));

    connection.ready().await.unwrap();
    let response = connection.send_request(request.body(Body::from(body)).unwrap()).await;
    response.unwrap().map(Body::new)
}

async fn take_all_turns(limit: &WriteLimit) -> Vec<Turn> {
    let mut turns = Vec::new();
    for _ in 0..MAX_TURNS {
        turns.push(limit.admit().await.unwrap());
    }
    turns
}

/// Adds writes to the queue until one is refused at once. Returns those that wait.
fn queue_until_refused(limit: &WriteLimit) -> Vec<impl Future<Output = Option<Turn>>> {
    let mut context = Context::from_waker(Waker::noop());
    let writes = (0..10_000).map_while(|_| {
        let mut write = Box::pin(unconstrained(limit.admit()));
        write.as_mut().poll(&mut context).is_pending().then_some(write)
    });
    writes.collect()
}

fn count(outcomes: &BTreeMap<usize, Outcome>, wanted: &Outcome) -> usize {
    outcomes.values().filter(|outcome| *outcome == wanted).count()
}

#[tokio::test(start_paused = true)]
async fn too_many_writes_do_not_delay_a_sign_out() {
    let writer = Writer::start().await;
    writer.limit_redis(3 * MS / 8);
    let sign_out = async {
        sleep(SECOND).await;
        let began = Instant::now();
        let receipt = writer
            .mesh
            .revoke(Subject::new(authmesh_testkit::ISSUER, "alice"))
            .await;
        (receipt.unwrap().state, began.elapsed())
    };

    let (_, (state, duration)) = tokio::join!(writer.put_all(3000, 3, MS), sign_out);
    assert_eq!(state, CommitState::Committed);
    assert!(duration < 250 * MS, "{duration:?}");
}

#[tokio::test(start_paused = true)]
async fn under_overload_each_write_is_stored_or_has_no_effect() {
    let writer = Writer::start().await;
    // About 670 writes a second.
    writer.limit_redis(3 * MS / 8);
    let outcomes = writer.put_all(2000, 4, MS).await;
    assert_eq!(count(&outcomes, &Outcome::Failed), 0);
    assert!((700..1300).contains(&count(&outcomes, &Outcome::Done)), "{outcomes:?}");

    for (key, outcome) in outcomes {
        let expected = if outcome == Outcome::Done { 200 } else { 404 };
        assert_eq!(writer.status("GET", &format!("items/{key}")).await, expected);
    }
}

#[tokio::test(start_paused = true)]
async fn each_kind_of_write_is_refused_after_its_wait() {
    for (method, path, headers) in [
        ("PUT", "carts/alice", &[][..]),
        ("PUT", "carts/bob", &[("If-None-Match", "*")]),
        ("DELETE", "carts/alice", &[]),
        ("DELETE", "carts?tag=acme", &[]),
        ("DELETE", "carts", &[]),
    ] {
        let writer = Writer::start().await;
        assert_eq!(writer.status("PUT", "carts/alice?tag=acme").await, 204);
        let _puts = writer.congest().await;
        // The earlier writes leave the queue 1 ms before this one, and no round of 23 ms ends in between.
        let began = Instant::now();
        let response = writer.send(method, path, headers).await;

        assert_eq!(began.elapsed(), MAX_WAIT, "{method} {path}");
        assert_eq!(response.status(), 503);
        assert_eq!(header(&response, "Retry-After"), "1");
        assert!(is_busy(response).await);
        assert_eq!(writer.status("GET", "carts/alice").await, 200);
        let stats = writer.stats("carts");
        assert_eq!((stats.writes, stats.refusals), (1, 1));
    }
}

#[tokio::test(start_paused = true)]
async fn at_a_full_queue_each_kind_of_write_is_refused_at_once() {
    for (method, path) in [
        ("PUT", "carts/alice"),
        ("DELETE", "carts/alice"),
        ("DELETE", "carts?tag=acme"),
        ("DELETE", "carts"),
    ] {
        let writer = Writer::start().await;
        assert_eq!(writer.status("PUT", "carts/alice?tag=acme").await, 204);
        let _puts = writer.fill_queue().await;
        let began = Instant::now();
        let response = send_over(&mut writer.connect().await, method, path, CREDENTIAL).await;

        assert_eq!(began.elapsed(), Duration::ZERO, "{method} {path}");
        assert_eq!(response.status(), 503);
        assert_eq!(header(&response, "Retry-After"), "1");
        assert_eq!(header(&response, "Cache-Control"), "no-store");
        assert!(is_busy(response).await);
        assert_eq!(writer.status("GET", "carts/alice").await, 200);
        let stats = writer.stats("carts");
        assert_eq!((stats.writes, stats.refusals), (1, 1));
    }
}

#[tokio::test(start_paused = true)]
async fn a_client_that_retries_at_once_is_slowed_down() {
    let writer = Writer::start().await;
    let _puts = writer.fill_queue().await;
    let mut connection = writer.connect().await;
    let began = Instant::now();
    for _ in 0..=MAX_PROMPT_REFUSALS {
        assert!(is_busy(send_over(&mut connection, "DELETE", "items/0", CREDENTIAL).await).await);
    }
    assert!(began.elapsed() >= REFUSAL_DELAY);
}

#[tokio::test(start_paused = true)]
async fn a_calm_time_saves_up_only_some_prompt_refusals() {
    let limit = WriteLimit::new(Writer::start().await.mesh, CONNECTIONS);
    for _ in 0..10 * MAX_PROMPT_REFUSALS {
        drop(limit.admit().await.unwrap());
    }

    let began = Instant::now();
    for _ in 0..=MAX_PROMPT_REFUSALS {
        limit.pace_refusal().await;
    }
    assert_eq!(began.elapsed(), REFUSAL_DELAY);
}

#[tokio::test(start_paused = true)]
async fn a_refused_value_leaves_its_connection_usable() {
    let writer = Writer::start().await;
    let _puts = writer.fill_queue().await;
    let mut connection = writer.connect().await;
    assert!(is_busy(send_over(&mut connection, "PUT", "items/0", CREDENTIAL).await).await);

    let response = send_over(&mut connection, "POST", "items/logins/increment", CREDENTIAL).await;
    assert_eq!(response.status(), 200);
}

#[tokio::test(start_paused = true)]
async fn a_full_queue_changes_no_other_response() {
    for (method, path, credential, status) in [
        ("GET", "items/missing", CREDENTIAL, 404),
        ("POST", "items/logins/increment", CREDENTIAL, 200),
        ("DELETE", "items/0", "another-credential", 401),
    ] {
        let writer = Writer::start().await;
        let _puts = writer.fill_queue().await;
        let response = send_over(&mut writer.connect().await, method, path, credential).await;
        assert_eq!(response.status(), status, "{method} {path}");
    }
}

#[tokio::test(start_paused = true)]
async fn at_a_full_queue_a_write_to_a_new_namespace_is_refused_and_counted() {
    let writer = Writer::start().await;
    let _puts = writer.fill_queue().await;
    let response = send_over(&mut writer.connect().await, "DELETE", "carts/alice", CREDENTIAL).await;
    assert!(is_busy(response).await);
    assert_eq!(writer.stats("carts").refusals, 1);
}

#[tokio::test(start_paused = true)]
async fn reads_and_counters_do_not_wait_and_the_sdk_is_not_refused() {
    let writer = Writer::start().await;
    assert_eq!(writer.status("PUT", "carts/alice").await, 204);
    let _puts = writer.congest().await;

    let began = Instant::now();
    assert_eq!(writer.status("POST", "logins/alice/increment").await, 200);
    assert_eq!(writer.status("GET", "carts/alice").await, 200);
    assert_eq!(began.elapsed(), Duration::ZERO);

    let names = writer.mesh.cache::<u8>(authmesh_core::Namespace::new("names")).unwrap();
    assert!(names.remove("alice").await.unwrap().is_committed());
}

#[tokio::test(start_paused = true)]
async fn a_burst_at_an_idle_node_waits() {
    for distance in [MS, 50 * MS, 150 * MS] {
        let writer = Writer::start().await;
        writer.wire.faults().when(is_request).delay(distance);
        writer.put(0).await;
        let outcomes = writer.put_all(500, 500, Duration::ZERO).await;
        assert_eq!(count(&outcomes, &Outcome::Done), 500, "{distance:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_burst_passes_if_redis_is_slow_and_then_hangs() {
    let writer = Writer::start().await;
    let slowness = writer.wire.faults().when(is_request).delay(200 * MS);
    writer.put(0).await;
    slowness.lift();
    writer.wire.faults().when(is_request).hang();
    let outcomes = writer.put_all(500, 500, Duration::ZERO).await;
    assert_eq!(count(&outcomes, &Outcome::Busy), 0);
}

#[tokio::test(start_paused = true)]
async fn a_redis_that_moves_away_under_ordinary_traffic_takes_a_high_rate() {
    let writer = Writer::start().await;
    writer.put_all(50, 1, 6 * MS).await;
    writer.wire.faults().when(is_request).delay(150 * MS);
    let flood = async {
        sleep(SECOND / 2).await;
        writer.put_all(1500, 1, MS).await
    };
    let (_, outcomes) = tokio::join!(writer.put_all(100, 1, 6 * MS), flood);
    assert_eq!(count(&outcomes, &Outcome::Busy), 0);
}

#[tokio::test(start_paused = true)]
async fn a_distant_redis_is_no_overload() {
    for distance in [50 * MS, 240 * MS] {
        let writer = Writer::start().await;
        writer.wire.faults().when(is_request).delay(distance);
        let outcomes = writer.put_ordinary_traffic().await;
        assert_eq!(count(&outcomes, &Outcome::Done), outcomes.len(), "{distance:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_redis_that_hangs_or_is_down_is_no_overload() {
    for action in [Action::Hang, Action::Lose] {
        let writer = Writer::start().await;
        let fault = action.clone();
        writer.wire.faults().when(is_request).decide(move |_| fault.clone());
        let outcomes = writer.put_ordinary_traffic().await;
        assert_eq!(count(&outcomes, &Outcome::Busy), 0, "{action:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_hanging_shard_fails_no_write_to_the_others() {
    let writer = Writer::start().await;
    let hanging_keys = Arc::new(Mutex::new(BTreeSet::new()));
    let seen = Arc::clone(&hanging_keys);
    let needs_shard = move |call: &Call| {
        let name = match call {
            Call::Commit(commit) => match commit.effect {
                Effect::Drop(name) => name,
                Effect::Mark(_) => return false,
            },
            Call::ReadValue { name } | Call::Lease { name, .. } | Call::StoreValue { name, .. } => *name,
            _ => return call.op() == Op::Heads,
        };
        let is_on_shard = name.slot().channel.index() % 3 == 0;
        if is_on_shard && call.op() == Op::Commit {
            seen.lock().insert(name);
        }
        is_on_shard
    };
    writer.wire.faults().when(needs_shard).hang();

    let outcomes = writer.put_ordinary_traffic().await;
    assert_eq!(count(&outcomes, &Outcome::Busy), 0);
    let unshared = usize::try_from(writer.stats("items").unshared).unwrap();
    assert_eq!(unshared, hanging_keys.lock().len());
}

#[tokio::test(start_paused = true)]
async fn the_length_of_the_queue_follows_the_connections() {
    for (connections, queue_length) in [(1, 1), (64, 32), (256, 128), (1250, 625), (10_000, 4096)] {
        let limit = WriteLimit::new(Writer::start().await.mesh, connections);
        let _turns = take_all_turns(&limit).await;
        assert_eq!(queue_until_refused(&limit).len(), queue_length);
    }
}

#[tokio::test(start_paused = true)]
async fn a_queue_that_was_full_stays_short() {
    let limit = WriteLimit::new(Writer::start().await.mesh, CONNECTIONS);
    let _turns = take_all_turns(&limit).await;
    let mut waiting = queue_until_refused(&limit);

    waiting.truncate(1);
    assert_eq!(queue_until_refused(&limit).len(), OVERLOAD_QUEUE_LENGTH - 1);
}

#[tokio::test(start_paused = true)]
async fn a_queue_that_cancelled_writes_have_emptied_takes_a_burst_again() {
    let limit = WriteLimit::new(Writer::start().await.mesh, CONNECTIONS);
    let _turns = take_all_turns(&limit).await;
    drop(queue_until_refused(&limit));

    assert_eq!(queue_until_refused(&limit).len(), CONNECTIONS / 2);
}

#[tokio::test(start_paused = true)]
async fn a_node_that_lags_starts_fewer_writes_until_it_has_caught_up() {
    let limit = Arc::new(WriteLimit::new(Writer::start().await.mesh, CONNECTIONS));
    let started = Arc::new(Mutex::new(0));
    let mut writes = JoinSet::new();
    for _ in 0..100 {
        let (limit, started) = (Arc::clone(&limit), Arc::clone(&started));
        writes.spawn(async move {
            let _turn = limit.admit().await.unwrap();
            *started.lock() += 1;
            std::future::pending::<()>().await;
        });
    }

    // Each step is one round. A long one stands for a time in which the node got no CPU.
    let mut starts = Vec::new();
    for step in [0, 30, 30, 30, 30, 1, 1, 1] {
        tokio::time::advance(step * MS).await;
        for _ in 0..20 {
            tokio::task::yield_now().await;
        }
        starts.push(std::mem::take(&mut *started.lock()));
    }
    assert_eq!(starts, [8, 0, 0, 0, 0, 2, 3, 4]);
}

#[tokio::test(start_paused = true)]
async fn a_node_that_lags_runs_one_write_at_a_time() {
    let limit = WriteLimit::new(Writer::start().await.mesh, CONNECTIONS);
    let turns = take_all_turns(&limit).await;

    let lag = async {
        for _ in 0..4 {
            for _ in 0..20 {
                tokio::task::yield_now().await;
            }
            tokio::time::advance(30 * MS).await;
        }
        drop(turns);
    };
    let (turn, ()) = tokio::join!(limit.admit(), lag);
    assert!(turn.is_some());

    let began = Instant::now();
    assert!(limit.admit().await.is_some());
    assert_ne!(began.elapsed(), Duration::ZERO, "a second turn was free");
}
