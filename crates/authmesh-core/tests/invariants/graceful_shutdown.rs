//! Shutdown commits every accepted statement and ends every task. Afterwards memory answers until the lease ends.

use std::time::Duration;

use authmesh_core::{CacheError, RevokeError, Subject, VerifyError};
use authmesh_testkit::Op;

use crate::support::{
    accepted_token, cache, held_load, is_revoked, manual_clock_node, node, node_with_faulty_wire, one_node, poll_once,
    until, with_deadline,
};

#[tokio::test]
async fn shutdown_commits_pending_statements_and_takes_no_more() {
    let (cluster, issuer, wire, a) = node_with_faulty_wire().await;
    let tasks = tokio::runtime::Handle::current().metrics().num_alive_tasks();
    let token = accepted_token(&a, &issuer).await;
    // A revocation that its caller does not wait for.
    let commits = wire.faults().on(Op::Commit).hang();
    let revoking = a.revoke(Subject::new(issuer.url(), "bob"));
    assert!(poll_once(revoking).await.is_none());
    commits.wait_for_held(1).await;

    let mut ending = std::pin::pin!(a.shutdown());
    assert_eq!(
        poll_once(ending.as_mut()).await,
        None,
        "the statement is not committed yet"
    );
    commits.lift();
    with_deadline("the shutdown", ending).await;
    let left = tokio::runtime::Handle::current().metrics().num_alive_tasks();
    assert!(tasks > 0, "the node had no tasks");
    assert_eq!(left, 0, "{left} tasks are left of {tasks}");

    let b = node("b", &cluster, &issuer).await;
    let bob = issuer.token("bob");
    assert!(is_revoked(&b, &bob).await, "it was committed");
    assert_eq!(b.members().await.unwrap().len(), 1, "a has removed its member record");

    let revocations = a.stats().revocations();
    let revoked = a.revoke(Subject::new(issuer.url(), "carol")).await;
    assert_eq!(revoked.unwrap_err(), RevokeError::ShutDown);
    assert_eq!(a.clear().await, Err(RevokeError::ShutDown));
    assert_eq!(a.verifier().invalidate(&token).await, Err(RevokeError::ShutDown));
    assert_eq!(cache(&a).remove("one").await, Err(CacheError::ShutDown));
    let inserted = cache(&a).insert("one", "1".to_owned()).await;
    assert_eq!(inserted.unwrap_err(), CacheError::ShutDown);
    assert_eq!(
        a.stats().revocations(),
        revocations,
        "a refused revocation does not apply"
    );
    a.verifier().verify(&token).await.unwrap();
    a.shutdown().await;
}

#[tokio::test]
async fn after_shutdown_l1_serves_until_the_lease_expires() {
    let (clock, _, issuer, a) = manual_clock_node().await;
    let token = accepted_token(&a, &issuer).await;
    with_deadline("the shutdown", a.shutdown()).await;
    clock.advance(Duration::from_millis(2999));
    assert_eq!(
        a.verifier()
            .sensitive()
            .verify_detailed(&token)
            .await
            .unwrap()
            .blind_for,
        None
    );
    clock.advance(Duration::from_millis(1));
    let blind = a.verifier().sensitive().verify(&token).await;
    assert!(matches!(blind, Err(VerifyError::Blind { .. })));
}

#[tokio::test(start_paused = true)]
async fn a_receipt_waits_only_for_a_stopped_node_that_keeps_its_lease() {
    let (cluster, issuer, old) = one_node().await;
    let token = accepted_token(&old, &issuer).await;
    let new = node("new", &cluster, &issuer).await;
    let missing = async |user| {
        let revocation = new.revoke(Subject::new(issuer.url(), user));
        let receipt = revocation.deadline(Duration::from_millis(100)).await.unwrap();
        receipt
            .missing
            .into_iter()
            .map(|member| member.node)
            .collect::<Vec<_>>()
    };
    old.leave().await;
    let blind = old.verifier().sensitive().verify(&token).await;
    assert!(matches!(blind, Err(VerifyError::Blind { .. })));
    assert!(missing("bob").await.is_empty());

    let other = node("other", &cluster, &issuer).await;
    assert!(missing("carol").await.is_empty());
    other.shutdown().await;
    assert_eq!(missing("dave").await, ["other"]);
}

/// Neither an unreachable Redis nor a loader that never ends can hold it up.
#[tokio::test]
async fn shutdown_does_not_wait_for_ever() {
    let (_, issuer, wire, a) = node_with_faulty_wire().await;
    let cache = cache(&a);
    let (load, mut held) = held_load("value".to_owned().into());
    let hanging = tokio::spawn(async move { cache.get_or_load("key", load).await });
    held.started().await;
    wire.faults().cut();
    let revoking = a.revoke(Subject::new(issuer.url(), "bob"));
    assert!(poll_once(revoking).await.is_none());

    with_deadline("the shutdown", a.shutdown()).await;
    let loaded = with_deadline("the caller of the loader", hanging).await.unwrap();
    assert_eq!(loaded.unwrap_err(), CacheError::NoAnswer);
    until("the tasks are gone", || {
        tokio::runtime::Handle::current().metrics().num_alive_tasks() == 0
    })
    .await;
}

/// A runtime that is ending drops a new task inside of `spawn`, and the task then cleans up after itself.
#[tokio::test]
async fn a_load_on_a_runtime_that_has_ended_does_not_hang() {
    let (_, _, mesh) = one_node().await;
    let cache = cache(&mesh);
    let (sender, polled) = std::sync::mpsc::channel();
    std::thread::spawn(move || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        let ended = runtime.unwrap().handle().clone();
        let loaded = ended.block_on(cache.get_or_load("key", || async { Ok::<_, ()>("value".to_owned()) }));
        sender.send(loaded).unwrap();
    });
    let loaded = polled.recv_timeout(Duration::from_secs(10)).unwrap();
    assert!(matches!(loaded, Err(CacheError::NoAnswer)), "{loaded:?}");
}
