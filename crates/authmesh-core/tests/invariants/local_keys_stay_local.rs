//! Local keys never leave their node, and shared keys never replace them.

use std::sync::Arc;
use std::time::Duration;

use authmesh_core::memory::FixedKeys;
use authmesh_core::ports::KeySource;
use authmesh_testkit::{TestClock, TestIssuer, TestMesh};

#[tokio::test(start_paused = true)]
async fn each_node_trusts_only_the_keys_of_its_own_source() {
    // Either node may be the first to have keys, and they meet in Redis or by gossip.
    for (local, has_redis) in [(0, true), (1, true), (0, false), (1, false)] {
        let remote = 1 - local;
        let clock = Arc::new(TestClock::new());
        let provider = TestIssuer::named("https://own.test", clock.clone());
        let removed_key = provider.token("alice");
        let stale = Arc::new(FixedKeys::new(provider.document()));
        provider.rotate();
        provider.retire_old_keys();
        let (issuer, keys) = (provider.clone(), Arc::clone(&stale));
        let builder = TestMesh::builder()
            .nodes(2)
            .redis(has_redis)
            .gossip(!has_redis)
            .clock(clock);
        let builder = builder.customize(move |node, builder| {
            let source: Arc<dyn KeySource> = if node == local { keys.clone() } else { issuer.source() };
            builder.issuer(issuer.url(), source, issuer.rules())
        });
        let mut mesh = builder.start().await;
        for restarted in [remote, local] {
            mesh.stop(restarted).await;
            mesh.restart(restarted).await;
            mesh.wait_until_coherent().await;
            let current_key = provider.token("alice");
            for (node, own, foreign) in [
                (remote, &current_key, &removed_key),
                (local, &removed_key, &current_key),
            ] {
                let case = format!("node {node}, local {local}, Redis {has_redis}");
                assert!(mesh.verify(node, foreign).await.is_err(), "{case}");
                assert!(mesh.verify(node, own).await.is_ok(), "{case}");
            }
        }

        let fetches = stale.fetches();
        provider.rotate();
        mesh[remote].refresh_keys(provider.url()).await.unwrap().unwrap();
        tokio::time::sleep(Duration::from_secs(2)).await;
        assert_eq!(stale.fetches(), fetches, "a new generation does not concern local keys");
        mesh.shutdown().await;
    }
}
