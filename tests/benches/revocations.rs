//! Measures the cost of a million revocations: memory, checks, applying them, and joining a cluster that has them.
//!
//! ```text
//! cargo bench -p authmesh-benches --bench revocations -- [--json FILE] [--quick] [--part memory|table|join]
//! ```
//!
//! Memory is the growth of a separate process that only stores revocations, including the overhead of the allocator.
//! Scope IDs are random, because real ones are keyed hashes.

#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

use std::hint::black_box;
use std::process::{Command, ExitCode};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use authmesh_core::clock::SystemClock;
use authmesh_core::memory::Cluster;
use authmesh_core::ports::Clock as _;
use authmesh_core::{AuthMesh, KeyRing, Subject};
use authmesh_proto::crypto::{Namer, ScopeKind};
use authmesh_proto::freshness::RevocationCounter;
use authmesh_proto::ident::ScopeId;
use authmesh_proto::revocations::{RevocationTable, TokenScopes, element_digest};
use authmesh_proto::statement::{Note, Revocation, RevocationKey, to_full_hour};
use authmesh_proto::time::Now;
use authmesh_test_support::bench::issuer::{ISSUER, NO_KEYS, builder};
use authmesh_test_support::bench::{self, Figure, median, per_item, runtime};
use authmesh_test_support::process::{memory_kib, run};
use authmesh_test_support::rng::Rng;

/// Range of the expiry times: the default maximum lifetime of tokens.
const HOURS: u64 = 24;
/// Number of tokens in the small working set.
const HOT_TOKENS: usize = 1_000;
/// Tokens per timed batch of checks.
const BATCH_SIZE: usize = 64;
/// Repetitions per timed batch for checks that take only a nanosecond.
const PASSES: usize = 16;
/// Argument with which the benchmark starts itself to measure memory in a new process.
const MEASURE_MEMORY_FLAG: &str = "--resident";

/// The amount of work.
struct RunSize {
    revocations: usize,
    /// Number of tokens to check, each with seven scopes.
    tokens: usize,
    rounds: usize,
    joins: usize,
}

const FULL: RunSize = RunSize {
    revocations: 1_000_000,
    tokens: 200_000,
    rounds: 3_000,
    joins: 5,
};
const QUICK: RunSize = RunSize {
    revocations: 50_000,
    tokens: 10_000,
    rounds: 300,
    joins: 1,
};

fn main() -> ExitCode {
    let mut arguments = std::env::args().skip(1);
    if arguments.next().as_deref() == Some(MEASURE_MEMORY_FLAG) {
        let count = arguments.next().unwrap();
        let notes = arguments.next().unwrap();
        println!("{}", growth(count.parse().unwrap(), Notes::from_word(&notes)));
        return ExitCode::SUCCESS;
    }
    bench::run("revocations", |options| {
        let run_size = if options.quick { &QUICK } else { &FULL };
        let mut figures = Vec::new();
        for (name, part) in [
            ("memory", memory as fn(&RunSize) -> _),
            ("table", table),
            ("join", join),
        ] {
            if options.wants(name) {
                figures.extend(part(run_size));
            }
        }
        figures
    })
}

/// The notes of revocations, with their author and reason.
#[derive(Clone, Copy)]
enum Notes {
    /// All revocations have the same note.
    Shared,
    /// Each revocation has a different note.
    Distinct,
}

impl Notes {
    const fn word(self) -> &'static str {
        match self {
            Self::Shared => "shared",
            Self::Distinct => "own",
        }
    }

    fn from_word(word: &str) -> Self {
        match word {
            "own" => Self::Distinct,
            _ => Self::Shared,
        }
    }
}

fn namer() -> Namer {
    Namer::new(&ring(), "bench")
}

fn ring() -> KeyRing {
    KeyRing::new([1; 32], [[2; 32]]).unwrap()
}

fn random_revocation(rng: &mut Rng, n: usize, now: Now, notes: Notes) -> Revocation {
    let mut scope = [0; 16];
    scope[..8].copy_from_slice(&rng.next_u64().to_be_bytes());
    scope[8..].copy_from_slice(&rng.next_u64().to_be_bytes());
    Revocation {
        key: RevocationKey::from(ScopeId(scope)),
        kind: ScopeKind::Subject,
        not_before: now.wall,
        expires: to_full_hour(now.wall + (n as u64 % HOURS + 1) * 3600),
        note: Note {
            at: now.wall,
            by: "accounts-service".into(),
            why: match notes {
                Notes::Shared => "password changed".into(),
                Notes::Distinct => format!("ticket {n:010}"),
            },
        },
        extension: None,
    }
}

/// Creates a table of revocations. Also returns the time per revocation in nanoseconds, by batch.
fn fill_table(count: usize, notes: Notes, namer: &Namer) -> (RevocationTable, Vec<f64>) {
    let mut revocations = RevocationTable::new(count);
    let mut rng = Rng::new(1, &[]);
    let now = SystemClock.now();
    let mut times = Vec::with_capacity(count / BATCH_SIZE + 1);
    for first in (0..count).step_by(BATCH_SIZE) {
        let some = first..count.min(first + BATCH_SIZE);
        let batch: Vec<Revocation> = some.map(|n| random_revocation(&mut rng, n, now, notes)).collect();
        let size = batch.len() as f64;
        let begin = Instant::now();
        for revocation in batch {
            black_box(revocations.apply(now, revocation, None, namer));
        }
        times.push(begin.elapsed().as_nanos() as f64 / size);
    }
    assert_eq!(revocations.len(), count);
    (revocations, times)
}

/// Returns the resident memory of this process in bytes.
fn resident() -> u64 {
    memory_kib(std::process::id(), "VmRSS") * 1024
}

/// Returns how many bytes the process grows by when it stores revocations.
fn growth(count: usize, notes: Notes) -> u64 {
    // Allocate one-time costs before the measurement.
    let namer = namer();
    drop(fill_table(1, notes, &namer));
    let before = resident();
    let (revocations, times) = fill_table(count, notes, &namer);
    let after = resident();
    black_box(&revocations);
    let own = size_of_val(&times[..]) as u64;
    (after - before).saturating_sub(own)
}

fn memory(run_size: &RunSize) -> Vec<Figure> {
    let each = |notes: Notes| {
        let this = std::env::current_exe().expect("could not get the path of this program");
        let arguments = [MEASURE_MEMORY_FLAG, &run_size.revocations.to_string(), notes.word()];
        let bytes: f64 = run(Command::new(this).args(arguments)).trim().parse().unwrap();
        bytes / run_size.revocations as f64
    };
    let revocations = run_size.revocations;
    vec![
        Figure::new(
            format!("memory per revocation, {revocations} revocations, one note"),
            each(Notes::Shared),
            "bytes",
        )
        .at_most(64.0),
        Figure::new(
            format!("memory per revocation, {revocations} revocations with separate notes"),
            each(Notes::Distinct),
            "bytes",
        ),
    ]
}

/// The scopes of a verdict, and the revocation counter of their last check.
struct CheckedToken {
    scopes: TokenScopes,
    revocation_counter: AtomicU64,
}

fn table(run_size: &RunSize) -> Vec<Figure> {
    let namer = namer();
    let (revocations, applied) = fill_table(run_size.revocations, Notes::Shared, &namer);
    let revocation_counter = RevocationCounter::new();
    let token = |n: usize| {
        let value = |kind: &str| format!("{kind}-{n:08}");
        let values = [
            (ScopeKind::Token, value("input")),
            (ScopeKind::JwtId, value("jti")),
            (ScopeKind::Session, value("sid")),
            (ScopeKind::Subject, value("sub")),
            (ScopeKind::Client, value("client")),
            (ScopeKind::SigningKey, value("key")),
        ];
        let values = values.iter().map(|(kind, value)| (*kind, value.as_bytes()));
        CheckedToken {
            scopes: TokenScopes::new(&namer, ISSUER, Some(0), values),
            revocation_counter: AtomicU64::new(revocation_counter.load()),
        }
    };
    let tokens: Vec<CheckedToken> = (0..run_size.tokens).map(token).collect();
    let scopes = tokens[0].scopes.iter().len() as f64;
    let now = SystemClock.now();
    let mut rng = Rng::new(7, &[]);
    let digested: Vec<Revocation> = (0..BATCH_SIZE)
        .map(|n| random_revocation(&mut rng, n, now, Notes::Shared))
        .collect();

    let mut unchanged = Vec::new();
    let mut full = Vec::new();
    let mut hot = Vec::new();
    let mut digests = Vec::new();
    for _ in 0..run_size.rounds {
        let some: Vec<&CheckedToken> = (0..BATCH_SIZE).map(|_| &tokens[rng.below(tokens.len())]).collect();
        let check = |token: &&CheckedToken| {
            assert!(revocations.check(black_box(&token.scopes)).is_none());
        };
        full.push(per_item(&some, check) / scopes);
        let few: Vec<&CheckedToken> = (0..BATCH_SIZE).map(|_| &tokens[rng.below(HOT_TOKENS)]).collect();
        hot.push(per_item(&few, check) / scopes);
        // Repeat the checks, because reading the clock takes longer than a few of them.
        let again = [(); PASSES];
        unchanged.push(
            per_item(&again, |()| {
                for token in &some {
                    let same =
                        token.revocation_counter.load(Ordering::Acquire) == black_box(&revocation_counter).load();
                    assert!(black_box(same));
                }
            }) / BATCH_SIZE as f64,
        );
        digests.push(per_item(&digested, |revocation| {
            black_box(element_digest(&namer, black_box(revocation)));
        }));
    }
    let full = median(&full);
    let hot = median(&hot);
    let among = run_size.revocations;
    let all = run_size.tokens;
    vec![
        Figure::new("check without new revocations", median(&unchanged), "ns").at_most(5.0),
        Figure::new(
            format!("check of a scope against {among} revocations, random among {all} tokens"),
            full,
            "ns",
        )
        .at_most(60.0),
        Figure::new(
            format!("check of a scope against {among} revocations, {HOT_TOKENS} hot tokens"),
            hot,
            "ns",
        )
        .at_most(60.0),
        Figure::new("apply a revocation", median(&applied), "ns").beside("its digest, keyed SHA-256", median(&digests)),
    ]
}

async fn node(cluster: &Arc<Cluster>) -> AuthMesh {
    let builder = builder(NO_KEYS).key_ring(ring()).max_revocations(2 * FULL.revocations);
    let started = builder.join(Arc::clone(cluster)).start().await;
    started.expect("the settings are valid")
}

/// Measures the time from the start of a node until it has loaded all revocations of the cluster. The log is in the
/// same process, so this is only the work of the node itself.
fn join(run_size: &RunSize) -> Vec<Figure> {
    let runtime = runtime(2);
    let times: Vec<f64> = runtime.block_on(async {
        let cluster = Arc::new(Cluster::new());
        let first = node(&cluster).await;
        fill(&first, run_size.revocations).await;
        first.shutdown().await;
        let mut times = Vec::new();
        for _ in 0..run_size.joins {
            let begin = Instant::now();
            let joined = node(&cluster).await;
            while !joined.health().coherent {
                assert!(
                    begin.elapsed() < Duration::from_secs(60),
                    "the node did not join in time"
                );
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
            times.push(begin.elapsed().as_secs_f64());
            assert_eq!(joined.stats().revocations(), run_size.revocations);
            joined.shutdown().await;
        }
        times
    });
    vec![
        Figure::new(
            format!(
                "join with {} revocations, log in the same process",
                run_size.revocations
            ),
            median(&times),
            "s",
        )
        .at_most(2.0),
    ]
}

/// Revokes different subjects.
async fn fill(mesh: &AuthMesh, revocations: usize) {
    const CONCURRENT: usize = 256;
    let mut running = tokio::task::JoinSet::new();
    for n in 0..revocations {
        if running.len() == CONCURRENT {
            running.join_next().await.unwrap().unwrap();
        }
        let mesh = mesh.clone();
        running.spawn(async move {
            let subject = Subject::new(ISSUER, format!("user-{n:08}"));
            mesh.revoke(subject)
                .by("accounts-service")
                .why("password changed")
                .await
                .expect("the revocation succeeds");
        });
    }
    while let Some(done) = running.join_next().await {
        done.unwrap();
    }
}
