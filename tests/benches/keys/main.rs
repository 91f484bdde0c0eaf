//! Measures what key rotations, a slow identity provider and a flood of unknown keys cost 64 nodes, compared with other
//! crates.
//!
//! ```text
//! cargo bench -p authmesh-benches --bench keys -- [--json FILE] [--quick] [--part long]
//! ```
//!
//! Each crate runs 64 nodes in one process, each with its own verifier. A separate mock of an identity provider counts
//! the requests for key sets and discovery documents. All crates run at the same time, with the same load and their
//! default settings, unless the row says otherwise. The phases are:
//!
//! 1. Start: 64 concurrent callers at each node.
//! 2. Slow refresh: a call at each node every 100 ms, mostly with new tokens, while the provider takes 2 s to respond
//!    and limits the lifetime of key sets with `max-age=30`. After a sixth of the time, the provider adds a key, and
//!    each node receives a token that it signed. Calls with the old key that take at least 1 s count as waiting.
//! 3. Rotation with overlap: each node receives a token of the new key every 100 ms until it accepts one.
//! 4. Flood: 640 calls per second with unknown keys, and after 10 s a real rotation.
//!
//! Calls per hour are calculated from the refreshes per hour with the default lifetime, the measured calls per refresh,
//! and the measured calls of one rotation. `--part long` observes the rotation for 620 s, because one crate looks for
//! new keys only every 600 s.

#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

mod load;
mod own;
mod phases;
mod report;
mod rival;

use std::process::ExitCode;
use std::time::Duration;

use authmesh_test_support::bench::{self, Figure, Options};
use authmesh_test_support::redis_server::RedisServer;

use self::phases::{Candidate, Results};

/// Duration of the phases.
#[derive(Clone, Copy)]
struct RunSize {
    refresh: Duration,
    rotation: Duration,
    flood: Duration,
}

const FULL: RunSize = RunSize {
    refresh: Duration::from_secs(65),
    rotation: Duration::from_secs(65),
    flood: Duration::from_secs(30),
};
const QUICK: RunSize = RunSize {
    refresh: Duration::from_secs(32),
    rotation: Duration::from_secs(5),
    flood: Duration::from_secs(12),
};

fn main() -> ExitCode {
    bench::run("keys", measure)
}

fn measure(options: &Options) -> Vec<Figure> {
    let mut run_size = if options.quick { QUICK } else { FULL };
    if options.part.as_deref() == Some("long") {
        run_size.rotation = Duration::from_secs(620);
    }
    let rivals = rival::build();
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build();
    let results: Vec<Results> = runtime.expect("a runtime").block_on(async {
        let redis = RedisServer::start(&[]).await;
        let running: Vec<_> = Candidate::all(redis.url(), rivals.as_deref())
            .into_iter()
            .map(|candidate| tokio::spawn(phases::run(candidate, run_size)))
            .collect();
        let mut results = Vec::new();
        for one in running {
            results.push(one.await.expect("the phases finish"));
        }
        results
    });
    println!("{}", report::table(&results, run_size));
    report::figures(&results)
}
