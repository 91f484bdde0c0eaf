use std::sync::Arc;
use std::time::Duration;

use authmesh_proto::ident::ScopeId;
use authmesh_proto::node::SharedState as _;
use authmesh_proto::statement::RevocationKey;
use serde_json::Value;
use tokio::time::Instant;

use super::Follower;
use super::transfer::{MAX_TRANSFERS, MAX_TURN};
use crate::memory::{Cluster, FixedKeys};
use crate::verify::policy::Rules;
use crate::{AuthMesh, KeyRing, Subject};

const ISSUER: &str = "https://issuer.test";

async fn start(cluster: &Arc<Cluster>, name: &str) -> AuthMesh {
    let keys = Arc::new(FixedKeys::new(r#"{"keys":[]}"#));
    let ring = KeyRing::new([1; 32], [[2; 32]]).unwrap();
    let builder = AuthMesh::builder().name(name).key_ring(ring).join(Arc::clone(cluster));
    let builder = builder.issuer(ISSUER, keys, Rules::for_audiences(["api"]));
    builder.start().await.unwrap()
}

/// The number of revocations before the next lease, and the cursor that comes with that lease.
async fn read_to_lease(follower: &mut Follower) -> (usize, Option<String>) {
    let mut count = 0;
    loop {
        let message: Value = serde_json::from_str(&follower.next().await.unwrap()).unwrap();
        count += message["marks"].as_array().map_or(0, Vec::len);
        if message.get("until").is_some() {
            return (count, message["cursor"].as_str().map(str::to_owned));
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_follower_that_falls_behind_gets_what_it_has_missed() {
    let mesh = start(&Arc::new(Cluster::new()), "a").await;
    mesh.revoke(Subject::new(ISSUER, "ann")).await.unwrap();
    let (_, cursor) = read_to_lease(&mut mesh.follow().unwrap()).await;
    let mut follower = mesh.follow().unwrap().resume(&cursor.unwrap());
    assert_eq!(read_to_lease(&mut follower).await.0, 0);
    mesh.revoke(Subject::new(ISSUER, "ben")).await.unwrap();
    assert_eq!(read_to_lease(&mut follower).await.0, 1);
    assert_eq!(read_to_lease(&mut follower).await, (0, None));
    mesh.revoke(Subject::new(ISSUER, "cy")).await.unwrap();
    // Revocations that are no longer in the table.
    mesh.node().extended(&[RevocationKey::from(ScopeId([0; 16])); 20_000]);
    assert_eq!(read_to_lease(&mut follower).await.0, 1);
    mesh.shutdown().await;
    assert_eq!(follower.next().await, None);
}

#[tokio::test(start_paused = true)]
async fn a_follower_resumes_at_another_node_and_gets_only_the_channels_that_changed() {
    let cluster = Arc::new(Cluster::new());
    let first = start(&cluster, "a").await;
    let subjects = (0..1000).map(|number| Subject::new(ISSUER, format!("user{number}")));
    first.revoke_all(subjects.collect::<Vec<_>>()).await.unwrap();
    let (count, cursor) = read_to_lease(&mut first.follow().unwrap()).await;
    assert_eq!(count, 1000);

    let second = start(&cluster, "b").await;
    let cursor = cursor.unwrap();
    let resume = async |cursor: &str| read_to_lease(&mut second.follow().unwrap().resume(cursor)).await.0;
    assert_eq!(resume(&cursor).await, 0);
    second.revoke(Subject::new(ISSUER, "late")).await.unwrap();
    let count = resume(&cursor).await;
    assert!((1..50).contains(&count), "{count}");
    for invalid in ["", "not base64url!", &cursor[..32], &"A".repeat(cursor.len())] {
        assert_eq!(resume(invalid).await, 1001, "{invalid}");
    }
}

#[tokio::test(start_paused = true)]
async fn an_old_stream_ends_with_a_lease() {
    let mesh = start(&Arc::new(Cluster::new()), "a").await;
    let mut follower = mesh.follow().unwrap();
    mesh.revoke(Subject::new(ISSUER, "ann")).await.unwrap();
    follower.ends_at = Instant::now();
    let (count, cursor) = read_to_lease(&mut follower).await;
    assert!(count >= 1);
    assert!(cursor.is_some());
    assert_eq!(follower.next().await, None);
}

#[tokio::test(start_paused = true)]
async fn new_followers_take_turns_and_a_resuming_one_does_not_wait_for_them() {
    let mesh = start(&Arc::new(Cluster::new()), "a").await;
    let (_, cursor) = read_to_lease(&mut mesh.follow().unwrap()).await;
    let mut stalled = Vec::new();
    for _ in 0..=MAX_TRANSFERS {
        let mut follower = mesh.follow().unwrap();
        follower.next().await.unwrap();
        tokio::task::yield_now().await;
        stalled.push(follower);
    }
    let mut last = stalled.pop().unwrap();
    let started_at = Instant::now();
    read_to_lease(&mut mesh.follow().unwrap().resume(&cursor.unwrap())).await;
    assert_eq!(started_at.elapsed(), Duration::ZERO);
    assert_eq!(last.next().await.unwrap(), "{}");
    mesh.revoke(Subject::new(ISSUER, "ann")).await.unwrap();
    assert_eq!(read_to_lease(&mut last).await.0, 1);
    assert_eq!(started_at.elapsed().as_secs(), MAX_TURN.as_secs());
    assert!(read_to_lease(&mut stalled[0]).await.0 >= 1, "its transfer continues");
}

#[tokio::test(start_paused = true)]
async fn a_burst_is_combined_and_a_single_revocation_is_not_delayed() {
    let mesh = start(&Arc::new(Cluster::new()), "a").await;
    let mut followers: Vec<Follower> = (0..1000).map(|_| mesh.follow().unwrap()).collect();
    for follower in &mut followers[..2] {
        read_to_lease(follower).await;
    }
    // Revokes users, and returns the sizes of the messages that the first follower gets at once.
    let mut revoke = async |users: std::ops::Range<u32>, pause: Duration| {
        let mut sizes = Vec::new();
        for user in users {
            tokio::time::sleep(pause).await;
            mesh.revoke(Subject::new(ISSUER, user.to_string())).await.unwrap();
            while let Ok(message) = tokio::time::timeout(Duration::ZERO, followers[0].next()).await {
                let message: Value = serde_json::from_str(&message.unwrap()).unwrap();
                sizes.extend(message["marks"].as_array().map(Vec::len));
            }
        }
        sizes
    };
    assert_eq!(revoke(0..150, Duration::from_millis(100)).await, [1; 150]);
    let mut sizes = revoke(150..349, Duration::from_millis(1)).await;
    sizes.extend(revoke(349..350, Duration::from_secs(1)).await);
    assert!(sizes.len() < 40, "{sizes:?}");
    assert_eq!(sizes.iter().sum::<usize>(), 200);
    assert_eq!(
        read_to_lease(&mut followers[1]).await.0,
        350,
        "also from batches that were dropped"
    );
}
