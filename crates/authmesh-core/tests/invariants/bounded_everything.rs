//! Invariant 10: every queue, map and message has a limit, and whatever exceeds it gets an error.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use authmesh_core::memory::Cluster;
use authmesh_core::{Client, Level, Policy, RevokeError, SigningKey, Subject, Target, VerifyError, WholeIssuer};
use authmesh_testkit::{Op, with_deadline};
use serde_json::json;

use crate::support::{
    HookedClock, START, TestIssuer, accepted, accepted_token, builder, eventually, faulty_wire, join, load,
    manual_clock_cluster, manual_clock_node, node, node_through, node_with_faulty_wire, one_node, outcome,
    paused_cluster, poll_once, refused, until,
};

#[tokio::test]
async fn at_the_cap_revoking_fails_and_no_revocation_is_evicted() {
    const CAP: usize = 10;
    let cluster = Cluster::new();
    let issuer = TestIssuer::new();
    let mesh = join(builder("a", &issuer).max_revocations(CAP), &cluster).await;
    let user = |n: usize| Subject::new(issuer.url(), format!("user-{n}"));
    for n in 0..CAP {
        mesh.revoke(user(n)).await.unwrap();
    }
    for _ in 0..3 {
        let refused = mesh.revoke(user(CAP)).await.unwrap_err();
        assert_eq!(refused, RevokeError::Full { cap: CAP });
    }
    assert!(mesh.stats().outbox == 0, "a refused revocation is not in the outbox");
    // An existing revocation can still be extended.
    let later = issuer.now() + 20;
    let receipt = mesh.revoke(user(0)).not_before(later).await.unwrap();
    assert_eq!(receipt.not_before, Some(later));
    assert_eq!(mesh.stats().revocations(), CAP);
    for n in 0..=CAP {
        let token = issuer.token_with(json!({"sub": format!("user-{n}")}));
        assert_eq!(mesh.verifier().verify(&token).await.is_err(), n < CAP, "user-{n}");
    }
}

#[tokio::test]
async fn a_full_table_has_room_for_clients_keys_and_issuers() {
    let issuer = TestIssuer::new();
    let mesh = join(builder("a", &issuer).max_revocations(1), &Cluster::new()).await;
    mesh.revoke(Subject::new(issuer.url(), "ann")).await.unwrap();
    let targets: [Target; 3] = [
        Client::new(issuer.url(), "shop").into(),
        SigningKey::thumbprint(issuer.url(), "A".repeat(43)).into(),
        WholeIssuer::new(issuer.url()).into(),
    ];
    let token = issuer.token("ben");
    for target in targets {
        accepted(&mesh, &token).await;
        mesh.revoke(target.clone()).await.unwrap();
        let with_user = [target, Subject::new(issuer.url(), "ben").into()];
        assert_eq!(
            mesh.revoke_all(with_user).await.unwrap_err().error,
            RevokeError::Full { cap: 1 }
        );
    }
    assert_eq!(refused(&mesh, &token).await.code(), "revoked");
}

/// The second caller asks while the first one's revocation is still being applied.
#[tokio::test]
async fn concurrent_revocations_cannot_exceed_the_cap() {
    let clock = HookedClock::new();
    let cluster = Cluster::new();
    let issuer = TestIssuer::at(Arc::clone(&clock) as _);
    let mesh = join(builder("a", &issuer).max_revocations(1), &cluster).await;
    let (ended, second) = std::sync::mpsc::channel();
    let other = mesh.clone();
    let bob = Subject::new(issuer.url(), "bob");
    let runtime = tokio::runtime::Handle::current();
    // The node reads the clock twice to check it, twice to date the revocation, and then to apply it.
    clock.arm(5, move || {
        let (begun, begins) = std::sync::mpsc::channel();
        std::thread::spawn(move || {
            begun.send(()).unwrap();
            ended.send(runtime.block_on(async { other.revoke(bob).await })).unwrap();
        });
        begins.recv().unwrap();
        // Time for the other thread to take the place, which it must not get. It is blocked, so this always runs out.
        std::thread::sleep(Duration::from_millis(300));
    });
    let first = mesh.revoke(Subject::new(issuer.url(), "alice")).await;
    assert!(first.is_ok());
    assert!(!clock.is_armed());
    let second = tokio::task::spawn_blocking(move || second.recv()).await.unwrap();
    assert_eq!(second.unwrap().unwrap_err(), RevokeError::Full { cap: 1 });
    assert_eq!(mesh.stats().revocations(), 1);
}

#[tokio::test]
async fn tokens_above_their_size_limit_are_refused() {
    let cluster = Cluster::new();
    let issuer = TestIssuer::new();
    let policy = Policy {
        max_token_bytes: 1000,
        ..Policy::default()
    };
    let mesh = join(builder("a", &issuer).policy(policy), &cluster).await;
    let sized = |length: usize| issuer.token_with(json!({"pad": "x".repeat(length)}));
    let fitting = (1..1000).map(sized).take_while(|token| token.len() <= 1000);
    accepted(&mesh, fitting.last().unwrap()).await;
    let long = sized(2000);
    let too_large = VerifyError::TooLarge {
        bytes: long.len(),
        limit: 1000,
    };
    assert_eq!(refused(&mesh, &long).await, too_large);
    assert_eq!(mesh.verifier().try_hit(&long).unwrap().unwrap_err(), too_large);
}

#[tokio::test]
async fn names_and_notes_above_their_limits_are_refused() {
    let (_, issuer, mesh) = one_node().await;
    let subject = |length: usize| mesh.revoke(Subject::new(issuer.url(), "x".repeat(length)));
    for refused in [
        subject(0),
        subject(1025),
        subject(5).why("y".repeat(257)),
        subject(5).by("y".repeat(257)),
    ] {
        assert!(matches!(refused.await, Err(RevokeError::BadValue(_))));
    }
    let far = subject(1).not_before(issuer.now() + 3600);
    assert!(matches!(far.await, Err(RevokeError::AbsurdTime { .. })));
    let unknown = mesh.revoke(Subject::new("https://elsewhere.test", "x")).await;
    assert_eq!(unknown.unwrap_err(), RevokeError::UnknownIssuer);
    assert_eq!(mesh.stats().revocations(), 0);
    subject(1024).why("y".repeat(256)).by("z".repeat(256)).await.unwrap();
}

/// Reading the statistics takes each lock once, so it never waits for a writer that waits for it.
#[tokio::test(flavor = "multi_thread", worker_threads = 3)]
async fn statistics_do_not_block_revocations() {
    let (_, _, issuer, mesh) = manual_clock_node().await;
    let ended = Arc::new(AtomicBool::new(false));
    let readers = [(); 2].map(|()| {
        let mesh = mesh.clone();
        let ended = Arc::clone(&ended);
        std::thread::spawn(move || {
            while !ended.load(Ordering::Relaxed) {
                let _ = mesh.stats();
            }
        })
    });
    for list in 0..20 {
        let users = (0..500).map(|user| Subject::new(issuer.url(), format!("{list}-{user}")));
        with_deadline("a list", mesh.revoke_all(users).into_future())
            .await
            .unwrap();
    }
    ended.store(true, Ordering::Relaxed);
    readers.into_iter().for_each(|reader| reader.join().unwrap());
}

/// Without a request that needs their space, expired entries leave the memory within a minute.
#[tokio::test]
async fn expired_entries_leave_the_memory() {
    let (clock, _, issuer, mesh) = manual_clock_node().await;
    for user in 0..300 {
        let token = issuer.token_with(json!({"sub": format!("user-{user}"), "exp": START + 60 + user % 2 * 3600}));
        mesh.verifier().verify(&token).await.unwrap();
    }
    load(&mesh, "key", "value").await;
    assert_eq!(mesh.cleanup().await, Default::default());
    clock.advance(Duration::from_secs(600));
    let cleaned = mesh.cleanup().await;
    assert_eq!((cleaned.verdicts, cleaned.entries), (150, 1));
    assert_eq!((mesh.stats().verdicts, mesh.stats().entries), (150, 0));
}

/// An emergency can be one of memory.
#[tokio::test]
async fn clearing_frees_the_memory_of_all_nodes() {
    let (_, cluster, issuer) = manual_clock_cluster();
    let a = node("a", &cluster, &issuer).await;
    let b = node("b", &cluster, &issuer).await;
    for user in 0..300 {
        let token = issuer.token(&format!("user-{user}"));
        a.verifier().verify(&token).await.unwrap();
        b.verifier().verify(&token).await.unwrap();
    }
    load(&a, "key", "value").await;
    assert!(a.clear().await.unwrap());
    let stats = a.stats();
    assert_eq!((stats.verdicts, stats.verdict_bytes, stats.entries), (0, 0, 1));
    until("the other node frees it too", || b.stats().verdicts == 0).await;
}

/// The limit is for debugging, so it must end even if its author forgets it.
#[tokio::test(start_paused = true)]
async fn a_temporary_limit_for_the_age_of_verdicts_ends() {
    let (clock, _, issuer, mesh) = manual_clock_node().await;
    let token = issuer.token("alice");
    let level = async || mesh.verifier().verify_detailed(&token).await.unwrap().level;
    let wait = async |seconds| {
        clock.advance(Duration::from_secs(seconds));
        tokio::time::sleep(Duration::from_secs(seconds)).await;
    };
    mesh.limit_verdict_age(Duration::from_secs(10), Duration::from_secs(60));
    assert_eq!((level().await, level().await), (Level::Source, Level::L1));
    wait(11).await;
    assert_eq!((level().await, level().await), (Level::Source, Level::L1), "too old");
    wait(50).await;
    assert_eq!(mesh.stats().verdict_age_limit, None);
    level().await;
    wait(11).await;
    assert_eq!(level().await, Level::L1, "the limit has ended");
}

/// Repeats one statement, so that the outbox fills up before the table of revocations does. Lists leave half of it to
/// single revocations.
#[tokio::test]
async fn a_full_outbox_refuses_new_statements() {
    let (_, issuer, wire, mesh) = node_with_faulty_wire().await;
    let commits = wire.faults().on(Op::Commit).hang();
    let mut accepted = 0;
    let refused = loop {
        match poll_once(mesh.revoke(Subject::new(issuer.url(), "alice"))).await {
            None => accepted += 1,
            Some(result) => break result.unwrap_err(),
        }
        if accepted == 4095 || accepted == 4097 {
            let two = ["bob", "carol"].map(|user| Subject::new(issuer.url(), user));
            assert_eq!(mesh.revoke_all(two).await.unwrap_err().error, RevokeError::Busy);
        }
        assert!(accepted <= 8192, "the outbox has no limit");
    };
    assert_eq!((refused, accepted), (RevokeError::Busy, 8192));
    assert_eq!(mesh.stats().outbox, 8192);
    let unread = mesh.revoke(Subject::new("https://elsewhere.test", "x")).await;
    assert_eq!(unread.unwrap_err(), RevokeError::Busy, "refused before any work");

    commits.lift();
    until("all are committed", || mesh.stats().outbox == 0).await;
    mesh.revoke(Subject::new(issuer.url(), "alice")).await.unwrap();
}

/// Nothing can replace the invalidation of a verdict but a new epoch, which invalidates its channel on every node.
#[tokio::test(start_paused = true)]
async fn a_verdict_invalidation_beyond_its_limit_invalidates_its_channel() {
    let (cluster, issuer) = paused_cluster();
    let wire = faulty_wire(&cluster);
    let a = node_through("a", &wire, &issuer).await;
    let b = node("b", &cluster, &issuer).await;
    let token = accepted_token(&b, &issuer).await;

    let _commits = wire.faults().on(Op::Commit).hang();
    for _ in 0..8192 {
        assert_eq!(poll_once(a.verifier().invalidate("another token")).await, None);
    }
    // Accepted and applied here, but not confirmed.
    assert_eq!(a.verifier().invalidate(&token).await, Ok(false));
    assert_eq!(a.stats().counts.commit_queue_overflows(), 1);
    assert_eq!(a.stats().outbox, 8192);
    eventually("the verdict is evicted", || async {
        outcome(&b, &token).await != "hit"
    })
    .await;

    let revocation = poll_once(a.revoke(Subject::new(issuer.url(), "alice"))).await;
    assert!(revocation.is_none(), "it is accepted, and waits for its commit");
}
