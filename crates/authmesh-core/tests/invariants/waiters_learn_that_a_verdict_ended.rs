//! Invariant 1 for what outlives a request, such as a stream: a task that waits for the end of a verdict is woken and
//! learns the reason.
//!
//! A waiter also checks the clocks every 30 s by itself. Paused time tells such a check from a wake: it jumps ahead
//! only when nothing else can happen, so a wake comes without a jump.

use std::future::{Future, IntoFuture as _};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Waker};
use std::time::Duration;

use authmesh_core::memory::Cluster;
use authmesh_core::proto::crypto::ScopeKind;
use authmesh_core::proto::keys::KeyPolicy;
use authmesh_core::{EndReason, SigningKey, Subject, Verification, WhenBlind};
use serde_json::json;
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::support::{
    HookedClock, TARGETS, TestIssuer, ToTarget, advance_until_coherent, answer, builder_with, manual_clock,
    manual_clock_node, node, one_node, poll_once, two_nodes, until, with_deadline,
};

/// Well below the 30 s after which a waiter checks by itself, and far above what a wake takes.
const WOKEN: Duration = Duration::from_secs(20);

type Ending = Pin<Box<dyn Future<Output = EndReason> + Send>>;

/// A waiter that has registered and is still waiting.
async fn waiting(answer: Verification) -> Ending {
    let mut ending: Ending = Box::pin(async move { answer.revoked().await });
    assert_eq!(poll_once(ending.as_mut()).await, None, "it has not ended");
    ending
}

/// Waits for the end, which must come without a jump of the clock.
async fn woken(ending: Ending) -> EndReason {
    let began = Instant::now();
    let ended = with_deadline("it ends", ending).await;
    let waited = began.elapsed();
    assert!(waited < WOKEN, "it was not woken: {ended} came after {waited:?}");
    ended
}

/// Revokes a scope and checks three waiters: one that waits already, one on another node, and one that comes late.
async fn ends(kind: ScopeKind, target: ToTarget) {
    let (_, issuer, a, b) = two_nodes().await;
    let token = issuer.token_with(json!({"jti": "j1", "sid": "s1", "client_id": "app"}));
    let here = waiting(answer(&a, &token).await).await;
    let there = waiting(answer(&b, &token).await).await;
    let late = answer(&a, &token).await;
    a.revoke(target(issuer.url(), &token)).await.unwrap();
    for ending in [here, there, Box::pin(async move { late.revoked().await })] {
        assert_eq!(woken(ending).await, EndReason::Revoked(kind));
    }
}

#[tokio::test(start_paused = true)]
async fn a_revocation_of_any_scope_wakes_waiters() {
    for (kind, target) in TARGETS {
        ends(kind, target).await;
    }
    ends(ScopeKind::SigningKey, |issuer, _| SigningKey::kid(issuer, "k1").into()).await;
}

/// A server waits for its open streams before it shuts the mesh down, so they have to end first.
#[tokio::test(start_paused = true)]
async fn begin_shutdown_wakes_waiters_and_requests_go_on() {
    let (_, issuer, mesh) = one_node().await;
    let token = issuer.token_with(json!({}));
    let bob = issuer.token("bob");
    let ending = waiting(answer(&mesh, &token).await).await;
    let mut overdue = std::pin::pin!(mesh.shutdown_overdue(Duration::from_secs(20)));
    assert_eq!(poll_once(overdue.as_mut()).await, None, "no shutdown has begun");

    mesh.begin_shutdown();
    assert_eq!(woken(ending).await, EndReason::ShutDown);
    // Late waiters learn it too.
    assert_eq!(answer(&mesh, &token).await.revoked().await, EndReason::ShutDown);
    mesh.verifier().verify(&bob).await.unwrap();
    mesh.revoke(Subject::new(issuer.url(), "bob")).await.unwrap();
    assert!(mesh.verifier().verify(&bob).await.is_err(), "revoking still works");
    let began = Instant::now();
    overdue.await;
    assert!(began.elapsed() <= Duration::from_secs(20));
    mesh.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn unrelated_changes_wake_no_waiter() {
    let (_, issuer, mesh) = one_node().await;
    let token = issuer.token_with(json!({"sid": "s1"}));
    let mut ending = waiting(answer(&mesh, &token).await).await;

    // Many, so that some of them fall into the waiter's shards.
    let others = (0..1000).map(|n| Subject::new(issuer.url(), format!("user-{n}")));
    mesh.revoke_all(others).await.unwrap();
    let alice = || mesh.revoke(Subject::new(issuer.url(), "alice"));
    alice().except_session("s1").await.unwrap();
    alice().not_before(issuer.now() - 3600).await.unwrap();
    mesh.clear().await.unwrap();
    mesh.verifier().invalidate(&token).await.unwrap();
    mesh.refresh_keys(issuer.url()).await.unwrap().unwrap();
    assert_eq!(poll_once(ending.as_mut()).await, None, "the token is valid");
    mesh.verifier().verify(&token).await.unwrap();

    alice().await.unwrap();
    assert_eq!(woken(ending).await, EndReason::Revoked(ScopeKind::Subject));
}

/// Waiters register, wake and leave while their subject is revoked on another thread.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn no_wake_is_lost_among_concurrent_waiters() {
    const WAITERS: usize = 400;
    const SUBJECTS: usize = 20;
    let (_, issuer, mesh) = one_node().await;
    let mut answers = Vec::new();
    for n in 0..WAITERS {
        let token = issuer.token_with(json!({"sub": format!("user-{}", n % SUBJECTS), "jti": n.to_string()}));
        answers.push(answer(&mesh, &token).await);
    }
    let began = Instant::now();
    let mut waiters = JoinSet::new();
    for (n, answer) in answers.into_iter().enumerate() {
        waiters.spawn(async move { answer.revoked().await });
        if n % SUBJECTS == SUBJECTS - 1 {
            // On another thread, while the newest waiters are being polled for the first time.
            let gone = Subject::new(issuer.url(), format!("user-{}", n / SUBJECTS));
            let mesh = mesh.clone();
            waiters.spawn(async move {
                mesh.revoke(gone).await.unwrap();
                EndReason::Revoked(ScopeKind::Subject)
            });
        }
    }
    let rest = (0..SUBJECTS).map(|n| Subject::new(issuer.url(), format!("user-{n}")));
    mesh.revoke_all(rest).await.unwrap();
    while let Some(ended) = with_deadline("every waiter ends", waiters.join_next()).await {
        assert_eq!(ended.unwrap(), EndReason::Revoked(ScopeKind::Subject));
    }
    assert!(began.elapsed() < WOKEN, "some were not woken: {:?}", began.elapsed());
}

/// The revocation comes after the waiter has looked for revocations and before it sleeps. So waiters register first and
/// look afterwards.
#[tokio::test(start_paused = true)]
async fn no_wake_is_lost_between_check_and_sleep() {
    let clock = HookedClock::new();
    let cluster = Cluster::new();
    let issuer = TestIssuer::at(Arc::clone(&clock) as _);
    let mesh = node("a", &cluster, &issuer).await;
    let answer = answer(&mesh, &issuer.token_with(json!({}))).await;
    let alice = Subject::new(issuer.url(), "alice");
    let revoking = mesh.clone();
    clock.arm(1, move || {
        let mut revoked = revoking.revoke(alice).into_future();
        // It applies from its first poll.
        let polled = revoked.as_mut().poll(&mut Context::from_waker(Waker::noop()));
        assert!(polled.is_pending());
    });
    let mut ending = Box::pin(answer.revoked());
    let at_once = poll_once(ending.as_mut()).await;
    assert!(!clock.is_armed(), "the waiter has read the clock");
    assert_eq!(at_once, Some(EndReason::Revoked(ScopeKind::Subject)));
}

#[tokio::test(start_paused = true)]
async fn expiry_wakes_waiters_also_after_a_clock_jump() {
    let (clock, _, issuer, mesh) = manual_clock_node().await;
    let mut ending = waiting(answer(&mesh, &issuer.token_with(json!({"exp": issuer.now() + 60}))).await).await;
    let mut longer = waiting(answer(&mesh, &issuer.token_with(json!({"exp": issuer.now() + 7200}))).await).await;
    clock.jump_to(issuer.now() + 89);
    let later = tokio::time::timeout(Duration::from_secs(60), longer.as_mut());
    assert!(later.await.is_err(), "the other token is still valid");
    // The token is within its leeway of 30 s.
    assert_eq!(poll_once(ending.as_mut()).await, None);
    clock.jump_to(issuer.now() + 1);
    assert_eq!(with_deadline("it expires", ending).await, EndReason::Expired);
    assert_eq!(poll_once(longer.as_mut()).await, None);
}

#[tokio::test(start_paused = true)]
async fn the_removal_of_its_key_wakes_a_waiter() {
    let (_, issuer, mesh) = one_node().await;
    let old = waiting(answer(&mesh, &issuer.token_with(json!({}))).await).await;
    issuer.rotate();
    let mut new = waiting(answer(&mesh, &issuer.token_with(json!({}))).await).await;
    issuer.retire_old_keys();
    mesh.refresh_keys(issuer.url()).await.unwrap().unwrap();
    assert_eq!(woken(old).await, EndReason::KeyGone);
    assert_eq!(poll_once(new.as_mut()).await, None, "the newer key is still in the set");
}

#[tokio::test(start_paused = true)]
async fn keys_past_their_trust_age_wake_waiters() {
    let clock = manual_clock();
    let issuer = TestIssuer::at(clock.clone());
    let policy = KeyPolicy {
        max_trust_age: Duration::from_secs(3600),
        lifetime_ceiling: Duration::from_secs(1800),
        ..TestIssuer::eager_keys()
    };
    let mesh = builder_with(&issuer, policy, issuer.rules()).start().await.unwrap();
    let ending = waiting(answer(&mesh, &issuer.token_with(json!({"exp": issuer.now() + 36_000}))).await).await;
    issuer.fail();
    clock.advance(Duration::from_secs(3601));
    assert_eq!(with_deadline("the trust ends", ending).await, EndReason::KeysUntrusted);
}

#[tokio::test(start_paused = true)]
async fn blindness_beyond_the_rule_wakes_waiters() {
    let (clock, cluster, issuer, mesh) = manual_clock_node().await;
    let token = issuer.token_with(json!({}));
    let by_rule = |rule| {
        let verifier = mesh.verifier().when_blind(rule);
        let token = token.clone();
        async move { verifier.verify_detailed(&token).await.unwrap() }
    };
    let deny = waiting(by_rule(WhenBlind::Deny).await).await;
    let at_most = Duration::from_secs(60);
    let mut minute = waiting(by_rule(WhenBlind::Serve { at_most }).await).await;
    let mut for_ever = waiting(by_rule(WhenBlind::Serve { at_most: Duration::MAX }).await).await;

    cluster.set_available(false);
    clock.advance(Duration::from_secs(4));
    assert!(matches!(woken(deny).await, EndReason::Blind { blind_for: Some(_) }));
    assert_eq!(poll_once(minute.as_mut()).await, None, "within the rule");

    // The node is coherent again, so waiters that blindness has not ended go on.
    cluster.set_available(true);
    advance_until_coherent(&mesh, &clock, Duration::from_millis(20)).await;
    assert_eq!(poll_once(minute.as_mut()).await, None, "coherent again");

    cluster.set_available(false);
    clock.advance(Duration::from_secs(3 + 61));
    let ended = with_deadline("the minute is over", minute).await;
    let over = matches!(ended, EndReason::Blind { blind_for: Some(since) } if since > at_most);
    assert!(over, "{ended:?}");
    assert_eq!(poll_once(for_ever.as_mut()).await, None);
    assert!(!ended.is_token_invalid());
    assert_eq!(ended.code(), "blind");
}

#[tokio::test(start_paused = true)]
async fn shutdown_wakes_waiters_and_does_not_wait_for_them() {
    let (_, issuer, mesh) = one_node().await;
    let last = answer(&mesh, &issuer.token_with(json!({}))).await;
    let ending = waiting(last.clone()).await;
    with_deadline("the shutdown", mesh.shutdown()).await;
    assert_eq!(woken(ending).await, EndReason::ShutDown);
    assert_eq!(last.revoked().await, EndReason::ShutDown, "late waiters too");
    // Without its node, nothing watches the verdict.
    drop(mesh);
    assert_eq!(last.verdict.revoked().await, EndReason::ShutDown);
}

/// A dropped future leaves nothing behind, and the next one sees what happened meanwhile.
#[tokio::test(start_paused = true)]
async fn a_cancelled_wait_can_be_repeated() {
    let (_, issuer, mesh) = one_node().await;
    let answer = answer(&mesh, &issuer.token_with(json!({}))).await;
    for _ in 0..100 {
        drop(waiting(answer.clone()).await);
    }
    mesh.revoke(Subject::new(issuer.url(), "alice")).await.unwrap();
    // Every call returns the reason.
    for _ in 0..2 {
        assert_eq!(answer.revoked().await, EndReason::Revoked(ScopeKind::Subject));
    }
}

/// The node learns this revocation from the log, and merges it into an older one.
#[tokio::test(start_paused = true)]
async fn an_extended_revocation_wakes_waiters() {
    let (_, issuer, a, b) = two_nodes().await;
    let alice = || Subject::new(issuer.url(), "alice");
    a.revoke(alice()).not_before(issuer.now() - 60).await.unwrap();
    until("b has the first revocation", || b.stats().revocations() == 1).await;
    let ending = waiting(answer(&b, &issuer.token_with(json!({}))).await).await;
    a.revoke(alice()).await.unwrap();
    assert_eq!(woken(ending).await, EndReason::Revoked(ScopeKind::Subject));
}
