//! The number of tokens that a call has revoked, also if another node updated their rows first.

use authmesh_core::ports::BoxFuture;
use authmesh_tokens::{MemoryStore, New, Row, Store, StoreError, Sweep, TokenId};

use crate::world::World;

/// A table to which another node always writes the same end a little earlier.
#[derive(Debug, Default)]
struct RacingStore(MemoryStore);

impl Store for RacingStore {
    fn insert<'a>(&'a self, row: &'a Row) -> BoxFuture<'a, Result<bool, StoreError>> {
        self.0.insert(row)
    }

    fn get(&self, id: TokenId) -> BoxFuture<'_, Result<Option<Row>, StoreError>> {
        self.0.get(id)
    }

    fn list<'a>(
        &'a self,
        owner: &'a str,
        kind: Option<&'a str>,
        limit: u32,
    ) -> BoxFuture<'a, Result<Vec<Row>, StoreError>> {
        self.0.list(owner, kind, limit)
    }

    fn page(&self, after: TokenId, limit: u32) -> BoxFuture<'_, Result<Vec<Row>, StoreError>> {
        self.0.page(after, limit)
    }

    fn swap<'a>(&'a self, row: &'a Row) -> BoxFuture<'a, Result<bool, StoreError>> {
        Box::pin(async move {
            self.0.swap(row).await?;
            self.0.swap(row).await
        })
    }

    fn end<'a>(
        &'a self,
        owner: &'a str,
        kinds: [&'a str; 2],
        now: u64,
    ) -> BoxFuture<'a, Result<Vec<TokenId>, StoreError>> {
        Box::pin(async move {
            self.0.end(owner, kinds, now).await?;
            self.0.end(owner, kinds, now).await
        })
    }

    fn touch(&self, id: TokenId, used_at: u64) -> BoxFuture<'_, Result<(), StoreError>> {
        self.0.touch(id, used_at)
    }

    fn sweep<'a>(&'a self, what: Sweep<'a>, limit: u32) -> BoxFuture<'a, Result<u64, StoreError>> {
        self.0.sweep(what, limit)
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn revoked_token_is_counted_once_whichever_node_updates_its_row() {
    let world = World::on(1, RacingStore::default()).await;
    let tokens = &world.tokens[0];
    let create = async || tokens.create(New::api_key("alice")).await.unwrap().id;
    let (one, _other, _third) = (create().await, create().await, create().await);
    assert_eq!(tokens.end(one).await.unwrap().rows, 1);
    assert_eq!(tokens.end(one).await.unwrap().rows, 0);
    assert_eq!(tokens.end_all("alice", "api-key").await.unwrap().rows, 2);
    assert_eq!(tokens.end_all("alice", "api-key").await.unwrap().rows, 0);
    world.mesh.shutdown().await;
}
