//! A node with the table tells the other nodes so through L2.

use std::sync::Arc;
use std::time::Duration;

use authmesh_core::memory::FixedKeys;
use authmesh_core::ports::Clock as _;
use authmesh_core::proto::crypto::{Namer, ScopeKind};
use authmesh_core::{Namespace, Rules};
use authmesh_testkit::{TestClock, TestMesh, key_ring};
use authmesh_tokens::internal::Elsewhere;
use authmesh_tokens::{MemoryStore, RevocationTarget, Table, WithTokens as _};

use crate::setup::{AUDIENCE, ISSUER, rarely_polling};

const NAMESPACE: &str = "authmesh-tokens/turns";
/// More log entries than a node remembers.
const LONG_HISTORY: usize = 1025;
const ANNOUNCE_INTERVAL: Duration = Duration::from_secs(61);

#[tokio::test(start_paused = true)]
async fn an_announcement_that_no_node_can_validate_is_replaced() {
    let clock = Arc::new(TestClock::new());
    let table = Table::new(MemoryStore::default()).ring(key_ring()).clock(clock.clone());
    let own = table.clone();
    let mesh = TestMesh::builder()
        .nodes(2)
        .gossip(false)
        .clock(clock)
        .customize(move |node, builder| {
            let builder = builder.log_reader(rarely_polling());
            let keys = Arc::new(FixedKeys::new(r#"{"keys":[]}"#));
            match node {
                0 => builder.tokens(&own, ISSUER, AUDIENCE),
                _ => builder.issuer(ISSUER, keys, Rules::for_audiences([AUDIENCE])),
            }
        });
    let mesh = mesh.start().await;
    let _tokens = table.tokens(&mesh[0]).await.unwrap();
    let namespace = Namespace::new(NAMESPACE).lifetime(Duration::from_secs(86_400));
    let locks = mesh[0].own_cache::<()>(namespace).unwrap();
    assert!(locks.clear().await.unwrap().is_committed());
    tokio::time::sleep(ANNOUNCE_INTERVAL).await;

    let namer = Namer::new(&key_ring(), "authmesh");
    let channel = namer.scope(ScopeKind::Tag, NAMESPACE, b"").slot().channel;
    let mut keys = (0..u32::MAX).map(u32::to_be_bytes);
    let neighbor = keys
        .find(|key| namer.entry(NAMESPACE, key).slot().channel == channel)
        .unwrap();
    for _ in 0..LONG_HISTORY {
        assert!(locks.remove(neighbor).await.unwrap().is_committed());
    }
    let find_table = || {
        Elsewhere::of(
            &mesh[1],
            Some(ISSUER),
            RevocationTarget::Owner("alice"),
            mesh.clock().now().wall,
        )
    };
    assert_eq!(find_table().await, None);

    tokio::time::sleep(ANNOUNCE_INTERVAL).await;
    assert_eq!(find_table().await, Some(Elsewhere::Ends));
}
