//! The number of tokens that a call has revoked, also if another node updated their rows first.

use authmesh_core::WholeIssuer;
use authmesh_tokens::NewToken;

use crate::faulty_store::FaultyStore;
use crate::setup::TokenCluster;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn revoked_token_is_counted_once_whichever_node_updates_its_row() {
    let setup = TokenCluster::on(1, FaultyStore::losing_races()).await;
    let tokens = &setup.tokens[0];
    let create = async || tokens.create(NewToken::api_key("alice")).await.unwrap().id;
    let one = create().await;
    let _other = create().await;
    let _third = create().await;
    assert_eq!(tokens.revoke(one).await.unwrap().rows, 1);
    assert_eq!(tokens.revoke(one).await.unwrap().rows, 0);
    assert_eq!(tokens.revoke_all("alice", "api-key").await.unwrap().rows, 2);
    assert_eq!(tokens.revoke_all("alice", "api-key").await.unwrap().rows, 0);
    setup.mesh.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn token_is_counted_although_a_revocation_covers_other_tokens() {
    let setup = TokenCluster::on(1, FaultyStore::losing_races()).await;
    let tokens = &setup.tokens[0];
    let session = tokens.create(NewToken::session("alice")).await.unwrap();
    let key = tokens.create(NewToken::api_key("alice")).await.unwrap();
    let node = setup.node(0);
    let all_sessions = || WholeIssuer::new(tokens.issuer());
    let earlier_sessions = node.revoke(all_sessions()).not_before(session.record.created_at - 60);
    earlier_sessions.await.unwrap();
    assert_eq!(tokens.revoke(session.id).await.unwrap().rows, 1);
    // As after restoring a backup.
    node.revoke(all_sessions()).await.unwrap();
    assert_eq!(tokens.revoke(key.id).await.unwrap().rows, 1);
    setup.mesh.shutdown().await;
}
