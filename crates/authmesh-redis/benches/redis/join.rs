//! How long a node takes to join a cluster with many revocations.

use std::sync::Arc;
use std::time::Instant;

use authmesh_test_support::bench::{Figure, median};

use crate::server::Server;
use crate::{coherent, node, revoke, run_concurrently, start};

const CONCURRENCY: usize = 512;

pub(crate) async fn measure(server: &Server, revocations: usize, joins: usize) -> Vec<Figure> {
    let first = node(server).await;
    run_concurrently(0..revocations, CONCURRENCY, |n| {
        let mesh = first.clone();
        async move { revoke(&mesh, n).await }
    })
    .await;
    first.shutdown().await;
    let mut loaded = Vec::new();
    let mut proven = Vec::new();
    for _ in 0..joins {
        let adapter = server.adapter(server.config()).await;
        let begin = Instant::now();
        let joined = start(Arc::clone(&adapter), adapter).await;
        while !joined.is_ready() {
            assert!(
                begin.elapsed() < crate::STARTUP_TIMEOUT,
                "the node does not load the revocations"
            );
            tokio::time::sleep(std::time::Duration::from_millis(1)).await;
        }
        loaded.push(begin.elapsed().as_secs_f64());
        coherent(&joined).await;
        proven.push(begin.elapsed().as_secs_f64());
        assert_eq!(joined.stats().revocations(), revocations);
        joined.shutdown().await;
    }
    vec![
        Figure::new(
            format!("join with {revocations} revocations from Redis"),
            median(&loaded),
            "s",
        )
        .at_most(2.0),
        Figure::new(
            format!("join with {revocations} revocations from Redis, until coherent"),
            median(&proven),
            "s",
        ),
    ]
}
