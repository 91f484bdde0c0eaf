//! Commits per second of one node, compared with plain XADD, and in a burst.

use std::time::Instant;

use authmesh_core::AuthMesh;
use authmesh_test_support::bench::{Figure, median};

use crate::server::Server;
use crate::{node, revoke, run_concurrently};

const CONCURRENCY: usize = 64;
/// Less than may wait for their commit.
const BURST: usize = 4096;
const ROUNDS: usize = 20;
/// The approximate bytes of a log entry that revokes a subject, with author and reason.
const ENTRY_BYTES: usize = 360;
/// The cap of the logs.
const CAP: usize = 4096;

pub(crate) async fn measure(server: &Server, commits: usize) -> Vec<Figure> {
    let mesh = node(server).await;
    let connection = server.raw().await;
    let entry = vec![7_u8; ENTRY_BYTES];
    let each = commits / ROUNDS;
    let mut alone = Vec::new();
    let mut made = Vec::new();
    let mut in_burst = Vec::new();
    let mut added = Vec::new();
    for round in 0..ROUNDS {
        let first = 3 * round * each;
        for (part, at_once, rates) in [
            (0, 1, &mut alone),
            (1, CONCURRENCY, &mut made),
            (2, BURST, &mut in_burst),
        ] {
            let first = first + part * each;
            rates.push(rate(&mesh, first..first + each, at_once).await);
        }
        let begin = Instant::now();
        run_concurrently(0..each, CONCURRENCY, |n| {
            let mut connection = connection.clone();
            let entry = entry.clone();
            async move {
                let mut add = redis::cmd("XADD");
                // As many streams as there are channels.
                add.arg(format!("bench:{}", n % 64)).arg("MAXLEN").arg("=").arg(CAP);
                add.arg("*").arg("e").arg(entry);
                add.exec_async(&mut connection).await.expect("the entry is added");
            }
        })
        .await;
        added.push(each as f64 / begin.elapsed().as_secs_f64());
    }
    assert_eq!(mesh.stats().revocations(), 3 * each * ROUNDS);
    mesh.shutdown().await;
    vec![
        Figure::new("commits of one node, 64 at once", median(&made), "/s").beside("plain XADD", median(&added)),
        Figure::new("commits of one node in a storm", median(&in_burst), "/s").beside("one by one", median(&alone)),
    ]
}

/// Revocations per second.
async fn rate(mesh: &AuthMesh, numbers: std::ops::Range<usize>, at_once: usize) -> f64 {
    let count = numbers.len();
    let begin = Instant::now();
    run_concurrently(numbers, at_once, |n| {
        let mesh = mesh.clone();
        async move { revoke(&mesh, n).await }
    })
    .await;
    count as f64 / begin.elapsed().as_secs_f64()
}
