//! Invariant 4: a missed notification, a failover that lost acknowledged writes, a trimmed log and an emptied Redis are
//! all detected and repaired, for key invalidations as well as revocations.

use std::sync::Arc;
use std::time::Duration;

use authmesh_core::memory::Cluster;
use authmesh_core::proto::ident::ChannelId;
use authmesh_core::{AuthMesh, CommitState, Confirm, Subject};
use authmesh_testkit::{Faults, Op, fast_log_reader};
use serde_json::json;

use crate::support::{
    SPACE, TestIssuer, Testbed, accepted, accepted_token, cache, entry, eventually, faulty_wire, is_revoked, load,
    node, node_through, one_node, pass, paused_cluster, subject, two_nodes, until, until_cached, until_invalidated,
    with_deadline,
};

fn user(n: usize) -> String {
    format!("user-{n}")
}

/// What happens to log notifications.
#[derive(Debug, Clone, Copy)]
enum Notifications {
    /// All arrive, once, in order.
    All,
    /// None arrives.
    None,
    /// Every other one is lost.
    Half,
    /// Each arrives twice.
    Twice,
    /// Each pair arrives the wrong way round.
    Swapped,
}

impl Notifications {
    fn inject(self, faults: &Faults) {
        let notifications = faults.on(Op::Bell);
        match self {
            Self::All => notifications.count(),
            Self::None => notifications.lose(),
            Self::Half => notifications.every(2).lose(),
            Self::Twice => notifications.double(),
            Self::Swapped => notifications.swap(),
        };
    }
}

/// `a` revokes and drops; `b`, whose notifications are disturbed, still learns everything.
async fn repaired(notifications: Notifications) {
    const COUNT: usize = 30;
    let (cluster, issuer, a) = one_node().await;
    let wire = faulty_wire(&cluster);
    notifications.inject(wire.faults());
    let b = node_through("b", &wire, &issuer).await;
    let tokens: Vec<String> = (0..COUNT).map(|n| issuer.token_with(json!({"sub": user(n)}))).collect();
    for (n, token) in tokens.iter().enumerate() {
        b.verifier().verify(token).await.unwrap();
        assert_eq!(load(&b, &user(n), "old").await, "old");
    }

    for n in 0..COUNT {
        a.revoke(Subject::new(issuer.url(), user(n))).await.unwrap();
        // Three times, so that two neighbours in one channel change places.
        for _ in 0..3 {
            assert!(cache(&a).remove(user(n)).await.unwrap().is_committed());
        }
    }

    for (n, token) in tokens.iter().enumerate() {
        let what = format!("b knows it, with {notifications:?}");
        eventually(&what, || is_revoked(&b, token)).await;
        eventually(&what, || async { cache(&b).get(user(n)).await.is_none() }).await;
    }
    assert_eq!(b.stats().revocations(), a.stats().revocations(), "{notifications:?}");
    // The log lost nothing, and no node claims that it did.
    for mesh in [&a, &b] {
        assert_eq!(mesh.stats().counts.lost_writes, 0, "{notifications:?}");
    }
    if matches!(
        notifications,
        Notifications::None | Notifications::Half | Notifications::Swapped
    ) {
        let what = format!("{notifications:?} is counted");
        eventually(&what, || async { b.stats().counts.suspected_log_gaps() > 0 }).await;
    }
}

/// The next notification reveals a gap, since each names the entry before it. Nodes also compare the heads of the logs.
#[tokio::test]
async fn a_node_that_misses_notifications_learns_everything() {
    for notifications in [Notifications::None, Notifications::Half] {
        repaired(notifications).await;
    }
}

#[tokio::test]
async fn doubled_and_swapped_notifications_raise_no_alarm() {
    for notifications in [Notifications::All, Notifications::Twice, Notifications::Swapped] {
        repaired(notifications).await;
    }
}

/// Two nodes take turns at invalidating one key. Returns how many repairs the one with the fault counts.
async fn counted_repairs(inject: impl FnOnce(&Faults)) -> u64 {
    let testbed = Testbed::new();
    let wire = faulty_wire(&testbed.cluster);
    let a = node("a", &testbed.cluster, &testbed.issuer).await;
    let b = node_through("b", &wire, &testbed.issuer).await;
    pass(Duration::from_secs(2)).await;
    let before = b.stats().counts.suspected_log_gaps();

    inject(wire.faults());
    for _ in 0..10 {
        for mesh in [&a, &b] {
            assert!(cache(mesh).remove("key").await.unwrap().is_committed());
        }
        pass(Duration::from_secs(2)).await;
    }
    b.stats().counts.suspected_log_gaps() - before
}

/// The responses to commits and to reads of the heads overtake these notifications.
#[tokio::test(start_paused = true)]
async fn late_notifications_count_as_no_repair() {
    let repairs = counted_repairs(|faults| drop(faults.on(Op::Bell).delay(Duration::from_millis(100))));
    assert_eq!(repairs.await, 0);
}

#[tokio::test(start_paused = true)]
async fn each_lost_notification_counts_as_one_repair() {
    let repairs = counted_repairs(|faults| drop(faults.on(Op::Bell).lose()));
    assert_eq!(repairs.await, 10);
}

/// `a` loads a value and drops it. `b` sees both.
async fn share_and_invalidate(a: &AuthMesh, b: &AuthMesh) {
    load(a, "key", "old").await;
    until_cached(b, "key").await;
    assert!(cache(a).remove("key").await.unwrap().is_committed());
    until_invalidated(b, "key").await;
}

/// An invalidation is committed and applied, then a failover loses it, and L2 has the old value again.
#[tokio::test]
async fn a_failover_restores_no_invalidated_value() {
    let (cluster, issuer, a, b) = two_nodes().await;
    let name = entry(SPACE, "key");
    share_and_invalidate(&a, &b).await;

    cluster.lose_newest(name.slot().channel, 1);
    eventually("the loss is found and a new epoch adopted", || async {
        for mesh in [&a, &b] {
            assert_eq!(cache(mesh).get("key").await, None, "the dropped value is back");
        }
        let counts = [a.stats().counts, b.stats().counts];
        counts.iter().all(|counts| counts.epoch_changes() > 0) && counts.iter().any(|counts| counts.lost_writes > 0)
    })
    .await;

    // A node that joins later does not get the old value either, and the key can be filled again for all.
    let c = node("c", &cluster, &issuer).await;
    assert_eq!(cache(&c).get("key").await, None);
    assert_eq!(load(&c, "key", "new").await, "new");
    for mesh in [&a, &b] {
        eventually("L2 works again", || async {
            cache(mesh).get("key").await.is_some_and(|value| *value == "new")
        })
        .await;
    }
}

/// A deposed primary accepts `a`'s invalidation, and `b` stores the old value at the new primary. The read that finds this
/// value waits until `a` has adopted the new epoch, which makes `a` repeat the invalidation.
#[tokio::test(start_paused = true)]
async fn a_read_during_an_adoption_returns_no_value_that_its_node_invalidated() {
    let (cluster, issuer) = paused_cluster();
    let wire = faulty_wire(&cluster);
    let a = node_through("a", &wire, &issuer).await;
    let b = node("b", &cluster, &issuer).await;
    share_and_invalidate(&a, &b).await;

    let _behind = wire.faults().on([Op::Heads, Op::Bell]).hang();
    cluster.lose_newest(entry(SPACE, "key").slot().channel, 1);
    until("b adopts a new epoch", || b.stats().counts.epoch_changes() > 0).await;
    load(&b, "key", "old").await;
    until_cached(&node("c", &cluster, &issuer).await, "key").await;

    assert_eq!(cache(&a).get("key").await, None);
}

/// The newest entry does not show the loss: another node committed into the channel after the failover.
#[tokio::test]
async fn a_lost_invalidation_is_found_though_the_log_has_grown() {
    let (cluster, _, a, b) = two_nodes().await;
    let name = entry(SPACE, "key");
    let neighbour = (0..)
        .map(user)
        .find(|key| entry(SPACE, key).slot().channel == name.slot().channel)
        .unwrap();
    share_and_invalidate(&a, &b).await;

    cluster.lose_newest(name.slot().channel, 1);
    let removing = cache(&b);
    let removed = tokio::spawn(async move { removing.remove(neighbour).await.unwrap() });
    eventually("the loss is found and a new epoch adopted", || async {
        for mesh in [&a, &b] {
            assert_eq!(cache(mesh).get("key").await, None, "the dropped value is back");
        }
        a.stats().counts.epoch_changes() > 0 && b.stats().counts.epoch_changes() > 0
    })
    .await;
    let committed = with_deadline("the statement that was made meanwhile is committed", removed);
    committed.await.unwrap();
}

#[tokio::test]
async fn a_revocation_that_a_failover_lost_is_committed_again() {
    let (cluster, issuer, a, b) = two_nodes().await;
    let token = accepted_token(&b, &issuer).await;
    a.revoke(Subject::new(issuer.url(), "alice")).await.unwrap();
    eventually("b has the revocation", || is_revoked(&b, &token)).await;

    cluster.lose_newest(subject(&issuer, "alice").slot().channel, 1);
    let c = node("c", &cluster, &issuer).await;
    eventually("the revocation is committed again", || is_revoked(&c, &token)).await;
    for mesh in [&a, &b] {
        assert!(is_revoked(mesh, &token).await);
    }
}

/// Trims a channel's log to one entry. Two are added first, so that even the one after the missed entry is trimmed.
async fn trim(cluster: &Cluster, a: &AuthMesh, channel: ChannelId) {
    let near = (0..).map(user);
    for key in near.filter(|key| entry(SPACE, key).slot().channel == channel).take(2) {
        cache(a).remove(key).await.unwrap();
    }
    cluster.trim(channel, 1);
}

/// `b` misses an invalidation and a revocation. When it returns, the log was trimmed past them, or Redis was emptied.
#[tokio::test]
async fn a_node_recovers_from_a_trimmed_or_emptied_log() {
    for emptied in [false, true] {
        let (cluster, issuer, a) = one_node().await;
        let wire = faulty_wire(&cluster);
        let b = node_through("b", &wire, &issuer).await;
        let token = issuer.token("alice");
        accepted(&b, &token).await;
        load(&b, "key", "old").await;

        wire.faults().cut();
        a.revoke(Subject::new(issuer.url(), "alice")).await.unwrap();
        cache(&a).remove("key").await.unwrap();
        if emptied {
            cluster.wipe();
        } else {
            trim(&cluster, &a, entry(SPACE, "key").slot().channel).await;
            trim(&cluster, &a, subject(&issuer, "alice").slot().channel).await;
        }
        wire.faults().clear();

        let what = format!("b knows the revocation and the drop, emptied: {emptied}");
        eventually(&what, || is_revoked(&b, &token)).await;
        eventually(&what, || async { cache(&b).get("key").await.is_none() }).await;
        assert_eq!(load(&b, "key", "new").await, "new", "emptied: {emptied}");
        if emptied {
            // The invalidation is committed again, and may outdate a value that was loaded before.
            eventually("L2 works again", || async {
                load(&b, "key", "new").await;
                cache(&a).get("key").await.is_some_and(|value| *value == "new")
            })
            .await;
        } else {
            // A node that is only behind starts no epoch.
            assert_eq!(b.stats().counts.lost_writes, 0);
        }
    }
}

/// Without the list of members, a receipt waits for one lease. A failover in that time may have lost the commit.
#[tokio::test(start_paused = true)]
async fn time_alone_does_not_complete_a_receipt() {
    for loses_redis in [false, true] {
        let issuer = TestIssuer::new();
        let wire = faulty_wire(&Cluster::new());
        let a = node_through("a", &wire, &issuer).await;
        let _members = wire.faults().on(Op::List).hang();
        let revocation = a.revoke(Subject::new(issuer.url(), "alice")).confirm(Confirm::AllLive);
        let fault = async {
            tokio::time::sleep(Duration::from_millis(100)).await;
            if loses_redis {
                wire.faults().cut();
            }
        };
        let (receipt, ()) = tokio::join!(revocation.into_future(), fault);
        let receipt = receipt.unwrap();
        assert_eq!(receipt.state, CommitState::Committed);
        assert_eq!(receipt.missing.is_empty(), !loses_redis, "{receipt:?}");
    }
}

/// A statement is committed while its channel is being reloaded: the log reader continues after it and never reads it.
#[tokio::test(start_paused = true)]
async fn a_statement_skipped_by_a_reload_is_still_confirmed() {
    let cluster = Cluster::new();
    let issuer = TestIssuer::new();
    let wire = faulty_wire(&cluster);
    let a = Arc::new(node_through("a", &wire, &issuer).await);
    load(&a, "key", "old").await;
    // The node has started the first epochs, and may start no others before this.
    tokio::time::sleep(fast_log_reader().mint_period).await;
    let commits = wire.faults().on(Op::Commit).hang();
    let revoking = Arc::clone(&a);
    let removing = cache(&a);
    let url = issuer.url().to_owned();
    let revoked = tokio::spawn(async move { revoking.revoke(Subject::new(url, "alice")).await.unwrap().state });
    let removed = tokio::spawn(async move { removing.remove("key").await.unwrap() });
    commits.wait_for_held(2).await;
    let loads = wire.faults().on(Op::Load).hang();
    cluster.wipe();
    // Each channel has begun its reload, or waits for its turn.
    until("every channel is being reloaded", || a.stats().counts.lost_writes == 64).await;
    loads.wait_for_held(1).await;
    commits.lift();
    eventually("the log has both", || async {
        let heads = authmesh_core::ports::Log::heads(&cluster).await.unwrap().heads;
        heads.iter().flatten().count() == 2
    })
    .await;
    loads.lift();

    assert_eq!(
        with_deadline("the revocation", revoked).await.unwrap(),
        CommitState::Committed
    );
    assert!(with_deadline("the drop", removed).await.unwrap().is_committed());
    until("the flushes have ended", || a.stats().outbox == 0).await;
    // The key can be shared through L2 again.
    load(&a, "key", "new").await;
    let b = node("b", &cluster, &issuer).await;
    until_cached(&b, "key").await;
}
