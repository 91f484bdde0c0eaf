//! The responses of the cache API are true, also on two nodes and while Redis fails. In virtual time.

use authmesh_core::{Cache, Namespace, WriteOptions};
use authmesh_testkit::{Faulty, Op, TestClock};
use serde_json::value::RawValue;
use tokio::time::{Instant, sleep};

use super::*;
use crate::serve::api::cache;
use crate::serve::base::credential::Credential;

const FILL: &str = "X-Authmesh-Fill";
const IF_ABSENT: &[(&str, &str)] = &[("If-None-Match", "*")];
const MS: Duration = Duration::from_millis(1);
const SECOND: Duration = Duration::from_secs(1);

struct Node {
    mesh: AuthMesh,
    wire: Arc<Faulty<Cluster>>,
    router: Router,
}

impl Node {
    fn new(mesh: AuthMesh, wire: Arc<Faulty<Cluster>>) -> Self {
        let credential = Credential::new(Secret::new(CREDENTIAL).unwrap());
        let router = cache::service(mesh.clone(), credential, Limits::default()).router;
        Self { mesh, wire, router }
    }

    async fn send(&self, method: &str, path: &str, headers: &[(&str, &str)], body: &str) -> Response<Body> {
        let bearer = format!("Bearer {CREDENTIAL}");
        let headers = [&[("Authorization", bearer.as_str())], headers].concat();
        call(&self.router, method, &format!("/v1/cache/{path}"), &headers, body).await
    }

    async fn status(&self, method: &str, path: &str, headers: &[(&str, &str)]) -> u16 {
        let body = if method == "PUT" { "0" } else { "" };
        self.send(method, path, headers, body).await.status().as_u16()
    }

    async fn get(&self, path: &str) -> u16 {
        self.status("GET", path, &[]).await
    }

    async fn put(&self, path: &str) -> u16 {
        self.status("PUT", path, &[]).await
    }

    async fn delete(&self, path: &str) {
        let response = self.send("DELETE", path, &[], "").await;
        assert_eq!(json_body(response).await["state"], "committed");
    }

    async fn increment(&self) -> Value {
        json_body(self.send("POST", "p/k/increment", &[], "").await).await
    }

    /// Returns the ticket of a miss of `p/k`.
    async fn miss(&self) -> String {
        let response = self.send("GET", "p/k", &[], "").await;
        assert_eq!(response.status(), 404);
        response.headers()[FILL].to_str().unwrap().to_owned()
    }

    async fn fill(&self, ticket: &str) -> u16 {
        self.status("PUT", "p/k?fill=1&tag=t", &[(FILL, ticket)]).await
    }

    /// Holds `p/k` for a second, as a Rust service does.
    async fn hold(&self) {
        let namespace = Namespace::new("p").lifetime(Duration::from_secs(86_400));
        let cache: Cache<Box<RawValue>> = self.mesh.cache(namespace).unwrap();
        let write = cache.write_with(WriteOptions::default().linger(SECOND), ["k"], || async {
            Ok::<_, ()>(())
        });
        assert!(write.await.unwrap().held);
    }
}

async fn pair() -> (Arc<Cluster>, [Node; 2]) {
    let clock = Arc::new(TestClock::at(now()));
    let cluster = Arc::new(Cluster::with(
        authmesh_core::memory::Limits::default(),
        Arc::clone(&clock) as _,
    ));
    let start = async || {
        let wire = Faulty::new(Arc::clone(&cluster));
        let builder = AuthMesh::builder()
            .key_ring(authmesh_testkit::key_ring())
            .clock(clock.clone());
        Node::new(builder.join(Arc::clone(&wire)).start().await.unwrap(), wire)
    };
    let nodes = [start().await, start().await];
    (cluster, nodes)
}

#[tokio::test(start_paused = true)]
async fn any_node_takes_a_fill_unless_its_value_may_be_invalidated() {
    for (invalidation, expected) in [
        ("p/other", 204),
        ("p?tag=other", 204),
        ("other", 204),
        ("p/k", 412),
        ("p?tag=t", 412),
        ("p", 412),
    ] {
        let (_cluster, [a, b]) = pair().await;
        let ticket = a.miss().await;
        // The node that judges the ticket has not heard of the invalidation.
        let notifications = b.wire.faults().on(Op::Bell).hang();
        a.delete(invalidation).await;
        let statements = b.mesh.stats().counts.statements_made;
        assert_eq!(b.fill(&ticket).await, expected, "{invalidation}");
        assert_eq!(b.mesh.stats().counts.statements_made, statements);

        notifications.lift();
        sleep(MS).await;
        let read = if expected == 204 { 200 } else { 404 };
        assert_eq!([a.get("p/k").await, b.get("p/k").await], [read; 2], "{invalidation}");
    }
}

#[tokio::test(start_paused = true)]
async fn an_invalidation_between_the_calls_of_a_fill_wins() {
    for op in [Op::ReadLog, Op::Lease, Op::StoreValue] {
        let (_cluster, [a, b]) = pair().await;
        let ticket = a.miss().await;
        b.wire.faults().on(op).delay(100 * MS);
        let delete = async {
            sleep(50 * MS).await;
            a.delete("p/k").await;
        };
        assert_eq!(tokio::join!(b.fill(&ticket), delete).0, 412, "{op:?}");
        assert_eq!([a.get("p/k").await, b.get("p/k").await], [404; 2], "{op:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_fill_replaces_only_an_invalidated_value() {
    let (_cluster, [a, b]) = pair().await;
    let ticket = a.miss().await;
    assert_eq!(a.fill(&ticket).await, 204);
    assert_eq!(b.fill(&ticket).await, 412);

    a.delete("p?tag=t").await;
    assert_eq!(b.fill(&a.miss().await).await, 204);
    assert_eq!(a.get("p/k").await, 200);
}

#[tokio::test(start_paused = true)]
async fn a_ticket_ends_when_the_log_no_longer_reaches_back_to_it() {
    let (cluster, [a, b]) = pair().await;
    let ticket = a.miss().await;
    cluster.wipe();
    sleep(20 * SECOND).await;
    assert_eq!(b.fill(&ticket).await, 412);
    assert_eq!(b.fill(&a.miss().await).await, 204);
}

#[tokio::test(start_paused = true)]
async fn a_held_key_takes_no_value_and_its_miss_allows_no_later_fill() {
    let (_cluster, [a, b]) = pair().await;
    a.hold().await;
    let ticket = b.miss().await;
    assert_eq!(b.put("p/k").await, 503);

    a.hold().await;
    let last_ticket = b.miss().await;
    sleep(2 * SECOND).await;
    assert_eq!([b.fill(&ticket).await, b.fill(&last_ticket).await], [412; 2]);
}

#[tokio::test(start_paused = true)]
async fn without_a_working_redis_a_node_judges_only_its_own_tickets() {
    let (cluster, [a, b]) = pair().await;
    cluster.set_available(false);
    sleep(6 * SECOND).await;
    let builder = AuthMesh::builder().key_ring(authmesh_testkit::key_ring());
    let alone = Node::new(builder.start().await.unwrap(), Arc::clone(&b.wire));

    for node in [a, alone] {
        assert_eq!(node.fill(&b.miss().await).await, 412);
        let ticket = node.miss().await;
        assert_eq!(node.status("DELETE", "p?tag=t", &[]).await, 200);
        assert_eq!(node.fill(&ticket).await, 412);
        assert_eq!(node.fill(&node.miss().await).await, 204);
        assert_eq!(node.get("p/k").await, 200);
    }
}

#[tokio::test(start_paused = true)]
async fn a_condition_that_cannot_be_checked_is_rejected() {
    let (_cluster, [a, _b]) = pair().await;
    let ticket = a.miss().await;
    for (method, path, header) in [
        ("PUT", "p/k", ("If-Match", "*")),
        ("PUT", "p/k", ("If-Unmodified-Since", "Sat, 01 Jan 2000 00:00:00 GMT")),
        ("PUT", "p/k", ("If-None-Match", "\"a\"")),
        ("PUT", "p/k", (FILL, "garbage")),
        ("PUT", "p/other", (FILL, &ticket)),
        ("PUT", "p/k?fill=1", ("Accept", "*/*")),
        ("DELETE", "p/k", ("If-Match", "*")),
        ("DELETE", "p", IF_ABSENT[0]),
        ("POST", "p/k/increment", IF_ABSENT[0]),
    ] {
        assert_eq!(
            a.status(method, path, &[header]).await,
            400,
            "{method} {path} {header:?}"
        );
    }
    assert_eq!(a.fill(&ticket).await, 204);
}

#[tokio::test(start_paused = true)]
async fn a_key_has_a_value_or_a_counter_but_never_both() {
    let (_cluster, [a, b]) = pair().await;
    let ticket = a.miss().await;
    assert_eq!(a.increment().await["value"], 1);
    assert_eq!(
        [b.status("PUT", "p/k", IF_ABSENT).await, b.fill(&ticket).await],
        [412; 2]
    );

    assert_eq!(a.put("p/k?ttl=2s").await, 204);
    for node in [&a, &b] {
        assert_eq!(node.increment().await["status"], 409);
    }
    sleep(3 * SECOND).await;
    assert_eq!(b.get("p/k").await, 404);
    assert_eq!(b.increment().await["value"], 1);
}

#[tokio::test(start_paused = true)]
async fn an_invalidation_that_waits_for_its_commit_fails_no_increment() {
    let (_cluster, [a, _b]) = pair().await;
    a.wire.faults().on(Op::Commit).hang();
    assert_eq!(a.status("DELETE", "p/k", &[]).await, 200);
    assert_eq!(a.increment().await["value"], 1);
}

#[tokio::test(start_paused = true)]
async fn only_a_clear_of_their_namespace_resets_all_counters() {
    let (_cluster, [a, b]) = pair().await;
    for (invalidation, expected) in [("p?tag=t", 1), ("other", 2), ("p?tag=t", 3), ("p", 1)] {
        b.delete(invalidation).await;
        assert_eq!(a.increment().await["value"], expected, "{invalidation}");
    }

    b.wire.faults().on(Op::Increment).once().fail();
    let response = b.send("DELETE", "p", &[], "").await;
    assert_eq!(json_body(response).await["state"], "unconfirmed");
}

#[tokio::test(start_paused = true)]
async fn a_read_that_redis_fails_is_a_miss_only_once_redis_is_known_to_be_down() {
    for op in [Op::ReadValue, Op::Increment] {
        let (_cluster, [a, b]) = pair().await;
        let _ = if op == Op::ReadValue {
            a.put("p/k").await
        } else {
            a.status("POST", "p/k/increment", &[]).await
        };
        b.wire.faults().on(op).once().hang();
        assert_eq!(b.get("p/k").await, 503, "{op:?}");
        sleep(SECOND).await;
        assert_eq!(b.get("p/k").await, 200, "{op:?}");

        b.wire.faults().all().hang();
        sleep(10 * SECOND).await;
        let began = Instant::now();
        assert_eq!((b.get("p/other").await, began.elapsed()), (404, Duration::ZERO));
    }
}

#[tokio::test(start_paused = true)]
async fn no_node_serves_a_value_whose_put_has_stored_nothing() {
    let (_cluster, [a, b]) = pair().await;
    a.wire.faults().on(Op::Lease).once().fail();
    assert_eq!(a.put("p/k").await, 503);
    assert_eq!([a.get("p/k").await, b.get("p/k").await], [404; 2]);
}

#[tokio::test(start_paused = true)]
async fn a_lock_lasts_exactly_its_ttl() {
    for (ttl, start) in [(300, 0), (1000, 990), (1900, 900)] {
        let (_cluster, [a, b]) = pair().await;
        sleep(start * MS).await;
        let path = format!("p/k?ttl={ttl}ms");
        assert_eq!(a.status("PUT", &path, IF_ABSENT).await, 204);

        sleep((ttl - 10) * MS).await;
        assert_eq!(
            (b.get("p/k").await, b.status("PUT", &path, IF_ABSENT).await),
            (200, 412),
            "{ttl}"
        );
        sleep(20 * MS).await;
        assert_eq!(
            (b.get("p/k").await, b.status("PUT", &path, IF_ABSENT).await),
            (404, 204),
            "{ttl}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_delete_waits_for_all_its_tags_at_once() {
    let (_cluster, [a, _b]) = pair().await;
    a.wire.faults().on(Op::Commit).delay(300 * MS);
    let tags = Vec::from_iter((0..16).map(|tag| format!("tag={tag}")));
    let began = Instant::now();
    a.delete(&format!("p?{}", tags.join("&"))).await;
    assert!(began.elapsed() < SECOND);
}

#[tokio::test(start_paused = true)]
async fn a_ttl_may_be_written_as_go_prints_it() {
    let (_cluster, [a, _b]) = pair().await;
    for ttl in [
        "1h0m0s",
        "24h0m0s",
        "1m30.5s",
        "1.5s",
        "1.000000001s",
        "250ms",
        "500%C2%B5s",
    ] {
        assert_eq!(a.put(&format!("p/k?ttl={ttl}")).await, 204, "{ttl}");
    }
}
