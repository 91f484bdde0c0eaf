//! A token is judged by what is known of its own issuer's clock. A disagreement is read again, and is then a problem.

use std::sync::Arc;
use std::time::Duration;

use authmesh_core::EffectStatus::{Failed, Warning};
use authmesh_core::ports::{BoxFuture, FetchedJwks, KeyFetch, KeySource, UpstreamError};
use authmesh_core::{AuthMesh, EndReason, IssuerTemplate, RevocationRequest, Status, Subject, WhenBlind};
use authmesh_testkit::TestClock;
use serde_json::json;

use crate::support::{
    START, TestIssuer, Testbed, accepted, clock_effects, is_revoked, moderate_polling, outcome, pass, ring,
};

const SLOW: u64 = START - 1800;
const SECOND: Duration = Duration::from_secs(1);

/// A JWKS endpoint with a `Date` header, behind an HTTP cache if the age is not zero.
#[derive(Debug)]
struct DatedSource(TestIssuer, Duration);

impl KeySource for DatedSource {
    fn fetch(&self, request: KeyFetch) -> BoxFuture<'_, Result<FetchedJwks, UpstreamError>> {
        self.0.jwks_endpoint().date(Some(self.0.now() - self.1.as_secs()));
        Box::pin(async { self.0.source().fetch(request).await })
    }

    fn fetch_with_age(&self, request: KeyFetch) -> BoxFuture<'_, Result<(FetchedJwks, Duration), UpstreamError>> {
        Box::pin(async { Ok((self.fetch(request).await?, self.1)) })
    }
}

fn clock(wall: u64) -> Arc<TestClock> {
    Arc::new(TestClock::at(wall))
}

async fn node(machine: Arc<TestClock>, redis: Option<Arc<TestClock>>, issuers: &[&TestIssuer], age: u64) -> AuthMesh {
    let mut builder = AuthMesh::builder()
        .key_ring(ring())
        .clock(machine)
        .log_reader(moderate_polling());
    if let Some(clock) = redis {
        builder = builder.join(Arc::new(Testbed::at(clock).cluster));
    }
    for &issuer in issuers {
        let source = DatedSource(issuer.clone(), Duration::from_secs(age));
        builder = builder.issuer(issuer.url(), Arc::new(source), issuer.rules());
    }
    let mesh = builder.start().await.unwrap();
    pass(5 * SECOND).await;
    mesh
}

/// Checks a miss, a hit, a waiter and a sign-out.
async fn assert_follows(mesh: &AuthMesh, issuer: &TestIssuer) {
    let expired = issuer.token_with(json!({"iat": issuer.now() - 900, "exp": issuer.now() - 600}));
    assert_eq!(outcome(mesh, &expired).await, "expired");
    // The leeway ends in 3 s.
    let expiring = issuer.token_with(json!({"iat": issuer.now() - 60, "exp": issuer.now() - 27}));
    let verdict = accepted(mesh, &expiring).await;
    assert_eq!(outcome(mesh, &expiring).await, "hit");
    assert_eq!(verdict.end_reason(WhenBlind::default()), None);
    pass(5 * SECOND).await;
    assert_eq!(outcome(mesh, &expiring).await, "expired");
    assert_eq!(verdict.end_reason(WhenBlind::default()), Some(EndReason::Expired));

    let unseen = issuer.token("bob");
    pass(SECOND).await;
    mesh.revoke(Subject::new(issuer.url(), "bob")).await.unwrap();
    assert!(is_revoked(mesh, &unseen).await);
    pass(2 * SECOND).await;
    accepted(mesh, issuer.token("bob")).await;
}

#[track_caller]
fn assert_problem(mesh: &AuthMesh, part: &str) {
    let health = mesh.health();
    assert_eq!(health.status, Status::Degraded);
    assert!(health.current_error().unwrap().contains(part), "{health:?}");
}

#[tokio::test(start_paused = true)]
async fn a_node_and_its_redis_share_a_slow_clock() {
    let issuer = TestIssuer::at(clock(START));
    let machine = clock(SLOW);
    let mesh = node(machine.clone(), Some(machine.clone()), &[&issuer], 0).await;
    assert_problem(&mesh, "about 30 min behind the clock of https://issuer.test");
    assert_eq!(outcome(&mesh, &issuer.token("alice")).await, "clocks_disagree");
    assert_eq!(clock_effects(&mesh, &issuer).await, [Failed, Warning]);

    machine.jump_to(issuer.now());
    assert_eq!(mesh.health().status, Status::Ok);
}

#[tokio::test(start_paused = true)]
async fn a_follow_up_is_dated_by_its_issuers_clock() {
    let issuer = TestIssuer::at(clock(START));
    let slow_issuer = TestIssuer::named("https://a.test", clock(SLOW));
    let mesh = node(clock(SLOW), Some(clock(START)), &[&issuer, &slow_issuer], 0).await;
    let order = RevocationRequest::from(Subject::new(issuer.url(), "carol")).repeat_after(5 * SECOND);
    mesh.revoke_all([order]).await.unwrap();
    pass(3 * SECOND).await;
    let refreshed = issuer.token("carol");
    pass(4 * SECOND).await;
    assert!(is_revoked(&mesh, &refreshed).await, "the follow-up is not late");
}

#[tokio::test(start_paused = true)]
async fn a_cached_jwks_does_not_confirm_a_slow_clock() {
    let issuer = TestIssuer::at(clock(START));
    let mesh = node(clock(SLOW), Some(clock(START)), &[&issuer], 3600).await;
    assert_follows(&mesh, &issuer).await;
    assert_problem(&mesh, "behind");
}

#[tokio::test(start_paused = true)]
async fn a_cached_jwks_does_not_contradict_a_right_clock() {
    let issuer = TestIssuer::at(clock(START));
    let mesh = node(clock(START), None, &[&issuer], 3600).await;
    assert_follows(&mesh, &issuer).await;
    assert_eq!((mesh.health().status, issuer.requests()), (Status::Ok, 1));
}

#[tokio::test(start_paused = true)]
async fn two_realms_do_not_outvote_a_third_issuer() {
    let realms = ["https://a.test", "https://b.test"].map(|url| TestIssuer::named(url, clock(SLOW)));
    let third = TestIssuer::at(clock(START));
    let mesh = node(clock(START), Some(clock(SLOW)), &[&realms[0], &realms[1], &third], 0).await;
    assert_follows(&mesh, &third).await;
    assert_follows(&mesh, &realms[0]).await;
    assert_problem(&mesh, "ahead of the clock of https://a.test");
}

#[tokio::test(start_paused = true)]
async fn a_right_jump_is_read_again_and_is_no_problem() {
    for wall in [START + 7200, START - 7200] {
        let all = clock(START);
        let issuer = TestIssuer::at(all.clone());
        let mesh = node(all.clone(), None, &[&issuer], 0).await;
        all.jump_to(wall);
        assert_eq!(mesh.health().status, Status::Ok);
        let receipt = mesh.revoke(Subject::new(issuer.url(), "carol")).await.unwrap();
        assert_eq!(receipt.not_before, Some(wall));
        pass(2 * SECOND).await;
        assert_follows(&mesh, &issuer).await;
        assert_eq!((mesh.health().status, issuer.requests()), (Status::Ok, 2));
    }
}

#[tokio::test(start_paused = true)]
async fn an_old_reading_causes_no_401_while_the_issuer_is_down() {
    let all = clock(START);
    let issuer = TestIssuer::at(all.clone());
    let mesh = node(all.clone(), None, &[&issuer], 0).await;
    let from_before = issuer.token("carol");
    issuer.fail();
    all.jump_to(START - 7200);
    pass(2 * SECOND).await;
    accepted(&mesh, issuer.token("bob")).await;
    assert_eq!(outcome(&mesh, &from_before).await, "clocks_disagree");
    assert_problem(&mesh, "behind");
    issuer.recover();
    pass(31 * SECOND).await;
    accepted(&mesh, issuer.token("alice")).await;
    assert_eq!(mesh.health().status, Status::Ok);
}

#[tokio::test(start_paused = true)]
async fn an_issuer_alone_does_not_move_the_time() {
    for wall in [START - 7200, START + 7200] {
        let machine = clock(START);
        let issuer_clock = clock(wall);
        let issuer = TestIssuer::at(issuer_clock.clone());
        let mesh = node(machine.clone(), Some(machine.clone()), &[&issuer], 0).await;
        assert_eq!(outcome(&mesh, &issuer.token("alice")).await, "clocks_disagree");
        assert_problem(&mesh, "gives 503");
        let expected = if wall > START { Failed } else { Warning };
        assert_eq!(clock_effects(&mesh, &issuer).await[0], expected);

        issuer_clock.jump_to(machine.unix());
        pass(31 * SECOND).await;
        assert_eq!((mesh.health().status, issuer.requests()), (Status::Ok, 3));
    }
}

#[tokio::test(start_paused = true)]
async fn a_wrong_date_header_rejects_no_token_and_locks_no_one_out() {
    for date in [START + 7200, START - 7200] {
        let all = clock(START);
        let issuer = TestIssuer::at(all.clone());
        issuer.jwks_endpoint().date(Some(date));
        let builder = AuthMesh::builder().key_ring(ring()).clock(all);
        let mesh = builder
            .issuer(issuer.url(), issuer.source(), issuer.rules())
            .start()
            .await
            .unwrap();
        pass(5 * SECOND).await;
        assert_problem(&mesh, "by its own clock");

        let token = issuer.token("alice");
        let future = issuer.token_with(json!({"iat": date, "exp": date + 600}));
        let forged = [future.rsplit_once('.').unwrap().0, token.rsplit_once('.').unwrap().1].join(".");
        assert_ne!(outcome(&mesh, &forged).await, "verified");
        accepted(&mesh, token).await;
        let expired = issuer.token_with(json!({"iat": START - 900, "exp": START - 600}));
        assert_eq!(
            outcome(&mesh, &expired).await,
            if date > START { "expired" } else { "clocks_disagree" }
        );
        let receipt = mesh.revoke(Subject::new(issuer.url(), "bob")).await.unwrap();
        assert!(receipt.not_before.unwrap() <= issuer.now() + 300, "{receipt:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_fast_redis_alone_locks_no_one_out_but_fails_a_sign_out() {
    let issuer = TestIssuer::at(clock(START));
    let mesh = node(clock(START), Some(clock(START + 1800)), &[&issuer], 0).await;
    assert_follows(&mesh, &issuer).await;
    let requests = issuer.requests();
    assert_eq!(clock_effects(&mesh, &issuer).await, [Failed]);
    assert_eq!(issuer.requests(), requests, "a sign-out reads no clock again");
    assert_problem(&mesh, "30 min behind the clock of the cluster");
}

#[tokio::test(start_paused = true)]
async fn a_slow_node_notices_that_its_slow_issuer_was_corrected() {
    let issuer_clock = clock(SLOW);
    let issuer = TestIssuer::at(issuer_clock.clone());
    let mesh = node(clock(SLOW), Some(clock(START)), &[&issuer], 0).await;
    issuer_clock.jump_to(issuer.now() + 1800);
    pass(31 * SECOND).await;
    assert_follows(&mesh, &issuer).await;
    assert_eq!(clock_effects(&mesh, &issuer).await, []);
}

#[tokio::test(start_paused = true)]
async fn a_fast_replica_expires_no_token_and_leaves_no_trace_once_it_is_repaired() {
    let replica = clock(START + 7200);
    let issuer = TestIssuer::at(replica.clone());
    let machine = clock(START);
    let mesh = node(machine.clone(), Some(machine.clone()), &[&issuer], 0).await;
    assert_eq!(outcome(&mesh, &issuer.token("carol")).await, "clocks_disagree");
    accepted(&mesh, issuer.token_with(json!({"iat": START, "exp": START + 300}))).await;

    replica.jump_to(machine.unix());
    pass(31 * SECOND).await;
    assert_follows(&mesh, &issuer).await;
}

#[tokio::test(start_paused = true)]
async fn a_token_from_before_the_clocks_were_set_back_fails_sign_outs_until_its_time_is_near() {
    let all = clock(START + 7200);
    let issuer = TestIssuer::at(all.clone());
    let mesh = node(all.clone(), None, &[&issuer], 0).await;
    accepted(&mesh, issuer.token("carol")).await;
    all.jump_to(START);
    let receipt = mesh.revoke(Subject::new(issuer.url(), "alice")).await.unwrap();
    assert!(receipt.not_before.unwrap() <= issuer.now() + 300, "{receipt:?}");
    assert_eq!(clock_effects(&mesh, &issuer).await, [Failed, Warning]);
    assert_problem(&mesh, "set back");
    all.jump_to(START + 7000);
    assert_eq!(clock_effects(&mesh, &issuer).await, [Warning]);
    assert_eq!(mesh.health().status, Status::Ok);
}

#[tokio::test(start_paused = true)]
async fn a_later_issuer_moves_the_cutoff_with_a_warning_even_behind_a_cache() {
    for (lead, age) in [(10, 600), (120, 0)] {
        let issuer = TestIssuer::at(clock(START + lead));
        let mesh = node(clock(START), Some(clock(START)), &[&issuer], age).await;
        let receipt = mesh.revoke(Subject::new(issuer.url(), "alice")).await.unwrap();
        assert!(receipt.not_before.unwrap().abs_diff(issuer.now()) <= 1, "{lead}");
        assert_eq!(clock_effects(&mesh, &issuer).await, [Warning], "{lead}");
    }
}

#[tokio::test(start_paused = true)]
async fn redis_and_an_issuer_of_a_template_overrule_a_slow_clock() {
    let issuer = TestIssuer::named("https://login.test/acme", clock(START));
    let source: Arc<dyn KeySource> = Arc::new(DatedSource(issuer.clone(), Duration::ZERO));
    let mesh = AuthMesh::builder()
        .key_ring(ring())
        .clock(clock(SLOW))
        .join(Arc::new(Testbed::at(clock(START)).cluster))
        .issuer_template(
            IssuerTemplate::new("https://login.test/{tenant}"),
            move |_| Ok(Arc::clone(&source)),
            TestIssuer::eager_keys(),
            issuer.rules(),
        );
    accepted(&mesh.start().await.unwrap(), issuer.token("alice")).await;
}
