//! Commits of one channel go to Redis in one call, and the calls of several channels in one pipeline.

use std::sync::Arc;

use authmesh_core::ports::{BusEvent, Commit, CommitResponse, Log, PortError};
use authmesh_redis::{RedisAdapter, Secret};
use tokio::task::JoinHandle;

use crate::fixture::{
    commit_ok, eventually, head, invalidation, invalidation_in, next, revocation, revocation_commit, soon, subscribe,
    table,
};
use crate::server::Server;
use crate::tracking::count_calls;

const BUCKET: &str = "authmesh:1:authmesh:{14}:marks:8";
/// The most statements in one call.
const MAX_BATCH: usize = 64;

pub(crate) type Outcome = Result<CommitResponse, PortError>;

/// Lets a commit pass through all of the adapter's tasks. Needs a runtime with one thread.
async fn run_ready_tasks() {
    for _ in 0..16 {
        tokio::task::yield_now().await;
    }
}

/// Begins commits in this order and at the same time. Returns when they are sent or queued.
pub(crate) async fn begin_all(adapter: &Arc<RedisAdapter>, commits: Vec<Commit>) -> Vec<JoinHandle<Outcome>> {
    let tasks = commits.into_iter().map(|commit| {
        let adapter = Arc::clone(adapter);
        tokio::spawn(async move { adapter.commit(commit).await })
    });
    let tasks = tasks.collect();
    run_ready_tasks().await;
    tasks
}

pub(crate) async fn outcomes_of(tasks: Vec<JoinHandle<Outcome>>) -> Vec<Outcome> {
    let mut outcomes = Vec::new();
    for task in tasks {
        outcomes.push(soon("an outcome", task).await.unwrap());
    }
    outcomes
}

/// Begins all commits before Redis replies to any.
pub(crate) async fn commit_batch(
    freeze: impl FnOnce(),
    thaw: impl FnOnce(),
    adapter: &Arc<RedisAdapter>,
    commits: Vec<Commit>,
) -> Vec<Outcome> {
    freeze();
    let tasks = begin_all(adapter, commits).await;
    thaw();
    outcomes_of(tasks).await
}

async fn commit_batch_on(server: &Server, adapter: &Arc<RedisAdapter>, commits: Vec<Commit>) -> Vec<Outcome> {
    commit_batch(|| server.freeze(), || server.thaw(), adapter, commits).await
}

/// How many scripts the server has run.
fn script_calls(server: &Server) -> usize {
    count_calls(&server.cli(&["INFO", "commandstats"]), "eval")
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn queued_commits_are_batched_in_order() {
    let (server, adapter) = Server::connected().await;
    let mut notifications = subscribe(&adapter).await;
    let first = commit_ok(&adapter, invalidation(1)).await;
    assert_eq!(next(&mut notifications).await, BusEvent::Bell(first.encode()));
    let revocations: Vec<_> = (0..MAX_BATCH).map(|n| revocation(u8::try_from(n).unwrap())).collect();
    let batch: Vec<Commit> = revocations
        .iter()
        .map(revocation_commit)
        .chain([invalidation(2), invalidation(3)])
        .collect();
    let before = script_calls(&server);
    let outcomes = commit_batch_on(&server, &adapter, batch.clone()).await;
    assert_eq!(script_calls(&server) - before, 2, "as many as fit, and the rest");

    let mut previous = first.head;
    for (commit, outcome) in batch.iter().zip(outcomes) {
        let entry = outcome.unwrap().entry;
        assert_eq!(
            entry.head.position.nonce, commit.nonce,
            "each caller has its own result"
        );
        assert_eq!(entry.head.previous, Some(previous.position), "in their order");
        assert_eq!(next(&mut notifications).await, BusEvent::Bell(entry.encode()));
        previous = entry.head;
    }
    assert_eq!(head(&adapter).await, Some(previous));
    assert_eq!(table(&adapter).await, revocations);
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn commits_that_wait_for_the_first_of_a_channel_share_its_epoch() {
    let (server, adapter) = Server::connected().await;
    // They go together, and find that the log is gone.
    let outcomes = commit_batch_on(
        &server,
        &adapter,
        vec![
            invalidation(1),
            revocation_commit(&revocation(1)),
            revocation_commit(&revocation(2)),
        ],
    )
    .await;
    let heads: Vec<_> = outcomes
        .into_iter()
        .map(|outcome| outcome.unwrap().entry.head)
        .collect();
    assert!(heads.iter().all(|head| head.epoch() == heads[0].incarnation));
    assert_eq!(table(&adapter).await.len(), 2);
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn rejected_statement_does_not_affect_its_batch() {
    let (server, adapter) = Server::connected().await;
    commit_ok(&adapter, invalidation(1)).await;
    server.cli(&["SET", BUCKET, "foreign"]);
    let in_bucket = |field, hour| {
        let mut revocation = revocation(field);
        revocation.hour = hour;
        revocation
    };
    let bad = in_bucket(1, 40);
    let good = [in_bucket(2, 41), in_bucket(3, 41)];
    let batch = vec![
        invalidation(1),
        revocation_commit(&good[0]),
        revocation_commit(&bad),
        revocation_commit(&good[1]),
        invalidation(2),
    ];
    let outcomes = commit_batch_on(&server, &adapter, batch).await;
    let refused: Vec<bool> = outcomes.iter().map(Result::is_err).collect();
    assert_eq!(refused, [false, false, true, false, false], "{outcomes:?}");
    assert!(matches!(&outcomes[2], Err(PortError::Refused(text)) if text.contains("delete the key")));
    server.cli(&["DEL", BUCKET]);
    assert_eq!(table(&adapter).await, good);
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn each_statement_that_stops_halfway_is_undone() {
    let (server, full) = Server::connected().await;
    let kept = revocation(1);
    let before = commit_ok(&full, revocation_commit(&kept)).await;
    let user = "ACL SETUSER no-append on >s3cret ~authmesh:* &authmesh:* +@all -xadd";
    assert_eq!(server.cli(&user.split(' ').collect::<Vec<_>>()), "OK");
    let config = server.config().username("no-append").password(Secret::new("s3cret"));
    let adapter = server.adapter(config).await;
    let mut higher = kept.clone();
    higher.rank = 7;
    let batch = [&revocation(2), &higher, &revocation(3), &revocation(3)]
        .map(revocation_commit)
        .to_vec();
    for outcome in commit_batch_on(&server, &adapter, batch).await {
        assert!(
            matches!(&outcome, Err(PortError::Unknown(text)) if text.contains("permission")),
            "{outcome:?}"
        );
    }
    assert_eq!(head(&full).await, Some(before.head));
    assert_eq!(table(&full).await, [kept]);
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn cancelled_commit_does_not_block_others() {
    let (server, adapter) = Server::connected().await;
    let first = commit_ok(&adapter, invalidation(1)).await;
    server.freeze();
    let begin = async |n| begin_all(&adapter, vec![invalidation(n)]).await.remove(0);
    let sent = begin(2).await;
    let waits = begin(3).await;
    let stays = begin(4).await;
    waits.abort();
    sent.abort();
    run_ready_tasks().await;
    server.thaw();
    let done = soon("an outcome", stays).await.unwrap().unwrap().entry;
    let between = done.head.previous.unwrap();
    assert_ne!(between, first.head.position, "what was sent is carried out");
    let entries = Log::read(&*adapter, crate::fixture::channel(), first.head.position, 10)
        .await
        .unwrap()
        .entries;
    assert_eq!(entries.len(), 3, "what was not sent is not");
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn a_commit_does_not_wait_for_the_reply_to_another_channel() {
    let (server, adapter) = Server::connected().await;
    for channel in [1, 2] {
        commit_ok(&adapter, invalidation_in(channel)).await;
    }
    let before = script_calls(&server);

    server.freeze();
    let first = begin_all(&adapter, vec![invalidation_in(1)]).await.remove(0);
    let second = begin_all(&adapter, vec![invalidation_in(2)]).await.remove(0);
    // A cancelled commit reaches Redis only if it was sent before.
    second.abort();
    run_ready_tasks().await;
    server.thaw();

    soon("an outcome", first).await.unwrap().unwrap();
    eventually("both scripts have run", async || script_calls(&server) == before + 2).await;
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn each_channel_of_a_pipeline_has_its_own_result() {
    let (server, adapter) = Server::connected().await;
    // Channel 0 has a foreign key in place of its log, and channel 2 has no log yet.
    server.cli(&["SET", crate::fixture::LOG, "foreign"]);
    for channel in [1, 3] {
        commit_ok(&adapter, invalidation_in(channel)).await;
    }

    let commits = [1, 0, 2, 3, 1].map(invalidation_in);
    let outcomes = commit_batch_on(&server, &adapter, commits.to_vec()).await;
    let nonces: Vec<_> = outcomes
        .into_iter()
        .map(|outcome| Some(outcome.ok()?.entry.head.position.nonce))
        .collect();
    let expected = commits.map(|commit| (commit.channel.number() != 0).then_some(commit.nonce));
    assert_eq!(nonces, expected);
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn a_pipeline_is_committed_once_after_redis_has_lost_its_scripts() {
    let (server, adapter) = Server::connected().await;
    let mut positions = Vec::new();
    for channel in 1..=3 {
        positions.push(Some(commit_ok(&adapter, invalidation_in(channel)).await.head.position));
    }
    server.cli(&["SCRIPT", "FLUSH"]);

    let outcomes = commit_batch_on(&server, &adapter, (1..=3).map(invalidation_in).collect()).await;
    let predecessors = outcomes.into_iter().map(|outcome| outcome.unwrap().entry.head.previous);
    assert_eq!(predecessors.collect::<Vec<_>>(), positions);
}
