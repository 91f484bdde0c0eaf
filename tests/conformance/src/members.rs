//! Tests the contract of [`Members`](authmesh_core::ports::Members), where each node keeps its registration and its
//! statistics.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use authmesh_core::ports::{MAX_STATS_BYTES, MemberEntry, PortError};

use super::{ClusterFactory, Peer, TestEnv, checks};

/// Runs all checks of the port.
pub async fn suite(factory: &dyn ClusterFactory) {
    checks!(
        TestEnv::new(factory).await,
        new_clusters_have_no_members,
        announcements_replace_the_registration,
        registrations_are_sorted_by_id,
        statistics_are_listed_with_their_members,
        forgotten_members_can_announce_themselves_again,
        concurrent_announcements_succeed,
        announcements_do_not_create_logs,
        announcements_return_the_time,
        long_ids_are_refused,
        full_clusters_only_refuse_new_members,
    );
}

async fn announce(peer: &Peer, id: &[u8], sealed: &[u8]) {
    let announced = peer.members.announce(id.to_vec(), sealed.to_vec()).await;
    announced.expect("could not write the registration");
}

async fn list(peer: &Peer) -> Vec<(Vec<u8>, Vec<u8>)> {
    let entries = peer.members.list().await.expect("could not read the registrations");
    entries
        .into_iter()
        .map(|MemberEntry { id, sealed }| (id, sealed))
        .collect()
}

/// In these tests, the cluster uses the clock of this machine.
async fn announcements_return_the_time(env: TestEnv) {
    let seconds = || {
        SystemTime::now()
            .duration_since(UNIX_EPOCH)
            .map(|since| since.as_secs())
    };
    for pause_ms in [0, 1100] {
        tokio::time::sleep(Duration::from_millis(pause_ms)).await;
        let before = seconds().expect("it is after 1970");
        let store_time = env.a.members.announce(b"one".to_vec(), b"1".to_vec()).await;
        let after = seconds().expect("it is after 1970");
        let store_time = store_time.expect("could not write the registration").as_secs();
        assert!(
            (before..=after).contains(&store_time),
            "{store_time} is not in {before}..={after}"
        );
    }
}

async fn long_ids_are_refused(env: TestEnv) {
    let announced = env.a.members.announce(vec![7; 33], b"record".to_vec()).await;
    assert!(matches!(announced, Err(PortError::Refused(_))), "{announced:?}");
    assert_eq!(list(&env.b).await, []);
}

async fn new_clusters_have_no_members(env: TestEnv) {
    assert_eq!(list(&env.a).await, []);
}

async fn announcements_replace_the_registration(env: TestEnv) {
    let every_byte: Vec<u8> = (0..=255).collect();
    let id = [0x00, 0xff, b'\r', b'\n', 0x80];
    announce(&env.a, &id, b"first").await;
    assert_eq!(list(&env.b).await, [(id.to_vec(), b"first".to_vec())]);
    announce(&env.b, &id, &every_byte).await;
    assert_eq!(
        list(&env.a).await,
        [(id.to_vec(), every_byte)],
        "the registration must be replaced"
    );
}

async fn statistics_are_listed_with_their_members(env: TestEnv) {
    let publish = async |peer: &Peer, id: &[u8], statistics: &[u8]| {
        peer.members.publish_figures(id.to_vec(), statistics.to_vec()).await
    };
    publish(&env.a, b"two", b"old").await.expect("could not publish");
    publish(&env.b, b"one", &[0, 0xff, b'\n'])
        .await
        .expect("could not publish");
    publish(&env.a, b"two", b"2").await.expect("could not publish");
    let listed = env.b.members.figures().await.expect("could not read the statistics");
    let listed: Vec<_> = listed.into_iter().map(|entry| (entry.id, entry.sealed)).collect();
    assert_eq!(
        listed,
        [
            (b"one".to_vec(), vec![0, 0xff, b'\n']),
            (b"two".to_vec(), b"2".to_vec())
        ]
    );
    let long = publish(&env.a, b"two", &[0; MAX_STATS_BYTES + 1]).await;
    assert!(matches!(long, Err(PortError::Refused(_))), "{long:?}");
    assert_eq!(list(&env.a).await, [], "statistics are no registration");
}

async fn registrations_are_sorted_by_id(env: TestEnv) {
    // IDs are compared as bytes, with prefixes first. This includes the longest ones.
    let mut ids: Vec<Vec<u8>> = vec![
        vec![0x80],
        vec![0x7f, 0xff],
        vec![0x7f],
        b"b".to_vec(),
        b"B".to_vec(),
        b"ab".to_vec(),
        b"a".to_vec(),
        vec![0xff; 32],
        vec![0x00; 32],
        vec![0xff; 31],
    ];
    for id in &ids {
        announce(&env.a, id, b"r").await;
    }
    ids.sort();
    let listed: Vec<Vec<u8>> = list(&env.b).await.into_iter().map(|(id, _)| id).collect();
    assert_eq!(listed, ids);
}

async fn forgotten_members_can_announce_themselves_again(env: TestEnv) {
    announce(&env.a, b"one", b"1").await;
    announce(&env.a, b"two", b"2").await;
    let forget = async |peer: &Peer, id: &[u8]| {
        peer.members
            .forget(id.to_vec())
            .await
            .expect("could not forget the member")
    };
    forget(&env.b, b"one").await;
    assert_eq!(list(&env.a).await, [(b"two".to_vec(), b"2".to_vec())]);
    forget(&env.b, b"one").await;
    forget(&env.b, b"never seen").await;
    assert_eq!(list(&env.a).await.len(), 1, "forgetting unknown members has no effect");
    announce(&env.a, b"one", b"3").await;
    assert_eq!(list(&env.b).await[0], (b"one".to_vec(), b"3".to_vec()));
}

async fn concurrent_announcements_succeed(env: TestEnv) {
    let mut tasks = tokio::task::JoinSet::new();
    for n in 0..64_u8 {
        let peer = if n % 2 == 0 { env.a.clone() } else { env.b.clone() };
        tasks.spawn(async move { announce(&peer, &[n], &[n, n]).await });
    }
    env.before_timeout("64 announcements", tasks.join_all()).await;
    let expected: Vec<_> = (0..64_u8).map(|n| (vec![n], vec![n, n])).collect();
    assert_eq!(list(&env.a).await, expected);
}

async fn announcements_do_not_create_logs(env: TestEnv) {
    announce(&env.a, b"one", b"1").await;
    assert!(
        env.b.heads().await.iter().all(Option::is_none),
        "announcements must not create log entries"
    );
}

async fn full_clusters_only_refuse_new_members(env: TestEnv) {
    let Some(cap) = env.abilities.member_cap else {
        return;
    };
    let id = |n: usize| (n as u64).to_be_bytes();
    for n in 0..cap {
        announce(&env.a, &id(n), b"r").await;
    }
    let one_more = env.a.members.announce(b"one more".to_vec(), b"r".to_vec()).await;
    assert!(matches!(one_more, Err(PortError::Full(_))), "{one_more:?}");
    assert_eq!(
        list(&env.b).await.len(),
        cap,
        "the refused announcement must have no effect"
    );
    announce(&env.b, &id(0), b"moved").await;
    assert_eq!(
        list(&env.a).await[0].1,
        b"moved",
        "existing members can still announce themselves"
    );
    env.a
        .members
        .forget(id(1).to_vec())
        .await
        .expect("could not forget the member");
    announce(&env.b, b"one more", b"r").await;
}
