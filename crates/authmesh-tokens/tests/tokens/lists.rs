//! Lists of an owner's records.

use std::time::Duration;

use authmesh_tokens::NewToken;

use crate::setup::TokenCluster;

#[tokio::test(start_paused = true)]
async fn many_expired_sessions_do_not_hide_an_older_api_key() {
    let setup = TokenCluster::in_memory(1).await;
    let tokens = &setup.tokens[0];
    let minute = Duration::from_secs(60);
    let keys = [tokens.create(NewToken::api_key("alice")).await.unwrap().record];
    setup.mesh.clock().skip(Duration::from_secs(1));
    for _ in 0..1000 {
        tokens
            .create(NewToken::session("alice").lifetime(minute))
            .await
            .unwrap();
    }
    assert_eq!(tokens.list_live("alice", None).await.unwrap().len(), 1000);
    assert_eq!(tokens.list_kind("alice", "api-key").await.unwrap(), keys);
    setup.mesh.clock().skip(minute);
    assert_eq!(tokens.list_live("alice", None).await.unwrap(), keys);
}

#[tokio::test(start_paused = true)]
async fn a_session_that_is_refreshed_at_the_last_moment_stays_listed() {
    let setup = TokenCluster::in_memory(1).await;
    let tokens = &setup.tokens[0];
    let clock = setup.mesh.clock();
    let session = tokens.create(NewToken::session("alice")).await.unwrap();
    clock.skip(Duration::from_secs(30 * 86_400 - 40));
    // The node caches again once it has renewed its lease.
    clock.advance(Duration::from_secs(30)).await;
    assert_eq!(tokens.list_live("alice", None).await.unwrap().len(), 1);
    tokens.refresh(&session.value).await.unwrap();
    clock.advance(Duration::from_secs(20)).await;
    assert_eq!(tokens.list_live("alice", None).await.unwrap().len(), 1);
}
