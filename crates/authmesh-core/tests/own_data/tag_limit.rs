//! Invalidated tags have their own limit, and never take the room of revocations.

use authmesh_core::{CommitState, Subject};

use super::pair::{Transport, pair_with};
use super::*;

const LIMIT: usize = 10;

async fn invalidate_tags(cache: &Cache<String>, numbers: std::ops::Range<usize>) {
    for n in numbers {
        assert!(
            cache
                .invalidate_tag(&format!("order-{n}"))
                .await
                .unwrap()
                .is_committed()
        );
    }
}

fn lists_problem(mesh: &AuthMesh) -> bool {
    let problems = mesh.health().problems;
    problems.iter().any(|problem| problem.kind == "tags_at_limit")
}

#[tokio::test(start_paused = true)]
async fn beyond_the_limit_a_new_tag_clears_its_namespace() {
    let (_testbed, [a, b]) = pair_with(Transport::RedisAndGossip, |builder| builder.max_revocations(LIMIT)).await;
    let other = b.mesh.cache::<String>(Namespace::new("other")).unwrap();
    other.insert(KEY, value("old")).await.unwrap();
    b.cache.insert(KEY, value("old")).await.unwrap();

    invalidate_tags(&a.cache, 0..LIMIT - 1).await;
    assert!(!lists_problem(&a.mesh));
    invalidate_tags(&a.cache, 0..LIMIT).await;
    assert!(lists_problem(&a.mesh));
    invalidate_tags(&a.cache, 0..LIMIT).await;
    assert!(b.cache.exists(KEY).await, "known tags need no room");

    invalidate_tags(&a.cache, LIMIT..3 * LIMIT).await;
    assert!(!b.cache.exists(KEY).await);
    assert!(other.exists(KEY).await);
    assert_eq!(b.mesh.stats().invalidated_tags, LIMIT + 1);
}

#[tokio::test(start_paused = true)]
async fn tags_leave_all_the_room_to_sign_outs_and_a_clear_always_fits() {
    let (testbed, [a, _b]) = pair_with(Transport::Redis, |builder| builder.max_revocations(LIMIT)).await;
    invalidate_tags(&a.cache, 0..LIMIT).await;
    assert_eq!(a.mesh.stats().revocations(), 0);
    assert!(a.mesh.has_room_for_services());

    let sign_out = |n: usize| a.mesh.revoke(Subject::new(testbed.issuer.url(), format!("user-{n}")));
    for n in 0..LIMIT {
        assert_eq!(sign_out(n).await.unwrap().state, CommitState::Committed);
    }
    sign_out(LIMIT).await.unwrap_err();
    assert!(a.cache.clear().await.unwrap().is_committed());
    assert!(a.mesh.clear().await.unwrap());
}
