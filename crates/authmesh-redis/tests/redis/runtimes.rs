//! An adapter that several runtimes use, as the workers of actix-web do.

use std::task::Poll;

use authmesh_core::ports::Store as _;
use authmesh_redis::RedisAdapter;
use tokio::runtime::{Builder, Runtime};

use crate::fixture::{commit_ok, entry, eventually, invalidation, soon};
use crate::server::Server;

/// It runs its tasks only during `block_on`, and is blocked otherwise.
fn worker() -> Runtime {
    Builder::new_current_thread().enable_all().build().unwrap()
}

async fn wait_until_connected(adapter: &RedisAdapter) {
    eventually("the adapter connects", async || adapter.read(entry(1)).await.is_ok()).await;
}

#[test]
#[ignore = "needs Redis"]
fn a_blocked_worker_holds_up_no_other_runtime() {
    let node = Runtime::new().unwrap();
    let server = node.block_on(Server::start());
    let adapter = node.block_on(server.adapter(server.config()));

    let worker = worker();
    server.cli(&["CLIENT", "KILL", "TYPE", "normal"]);
    worker.block_on(wait_until_connected(&adapter));

    node.block_on(async {
        adapter.read(entry(1)).await.unwrap();
        commit_ok(&adapter, invalidation(1)).await;
    });
}

#[test]
#[ignore = "needs Redis"]
fn an_adapter_outlives_its_first_runtime() {
    let second = worker();
    let server = second.block_on(Server::start());
    let adapter = worker().block_on(server.adapter(server.config()));
    second.block_on(wait_until_connected(&adapter));
}

#[test]
#[ignore = "needs Redis"]
fn a_runtime_that_ends_with_a_queued_commit_does_not_block_its_channel() {
    let node = Runtime::new().unwrap();
    let server = node.block_on(Server::start());
    let adapter = node.block_on(server.adapter(server.config()));

    let mut commit = authmesh_core::ports::Log::commit(&*adapter, invalidation(1));
    let first_poll = std::future::poll_fn(|context| Poll::Ready(commit.as_mut().poll(context)));
    assert!(worker().block_on(first_poll).is_pending());

    node.block_on(soon("a commit", commit_ok(&adapter, invalidation(2))));
}
