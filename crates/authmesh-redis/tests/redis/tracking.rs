//! Heads that Redis tracks: what an idle node costs, and that no change of a log goes unnoticed.

use std::sync::Arc;
use std::time::Duration;

use authmesh_core::ports::{Log, LogHeads, Members};
use authmesh_proto::ident::{CHANNELS, ChannelId, Digest, Epoch};
use authmesh_redis::{RedisAdapter, Secret};

use crate::fixture::{
    LOG, channel, commit_ok, eventually, head, invalidation, nonce, revocation, revocation_commit, subscribe, unique,
};
use crate::proxy::{Proxy, find};
use crate::server::{Server, listed_permissions};

pub(crate) async fn create_logs(adapter: &RedisAdapter) {
    for channel in ChannelId::all() {
        let started = adapter.mint(channel, None, Epoch(unique()), nonce()).await;
        assert_eq!(started, Ok(true));
    }
}

/// Sums the calls in the reply to `INFO commandstats`, of the commands whose name begins with `prefix`.
pub(crate) fn count_calls(stats: &str, prefix: &str) -> usize {
    let lines = stats.lines().filter_map(|line| line.strip_prefix("cmdstat_"));
    let lines = lines.filter(|line| line.starts_with(prefix) && !line.starts_with("config|resetstat"));
    let calls = lines.map(|line| line.split(['=', ',']).nth(1).unwrap().parse::<usize>().unwrap());
    calls.sum()
}

/// Counts the commands that `work` causes, including those of scripts.
async fn count_commands<T>(server: &Server, prefix: &str, work: impl Future<Output = T>) -> usize {
    server.cli(&["CONFIG", "RESETSTAT"]);
    work.await;
    count_calls(&server.cli(&["INFO", "commandstats"]), prefix)
}

async fn count_head_reads(server: &Server, adapter: &RedisAdapter) -> usize {
    count_commands(server, "xrevrange", async { adapter.heads().await.unwrap() }).await
}

pub(crate) async fn wait_until_cached(server: &Server, adapter: &RedisAdapter) {
    eventually("all heads are cached", async || {
        count_head_reads(server, adapter).await == 0
    })
    .await;
}

/// A server with all logs, an adapter that has cached their heads, and another one that writes.
async fn cached() -> (Server, Arc<RedisAdapter>, Arc<RedisAdapter>) {
    let (server, writer) = Server::connected().await;
    create_logs(&writer).await;
    let reader = server.adapter(server.config()).await;
    wait_until_cached(&server, &reader).await;
    (server, reader, writer)
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn the_periodic_calls_take_few_commands() {
    let (server, reader, writer) = cached().await;
    assert_eq!(count_commands(&server, "", reader.heads()).await, 4);
    assert_eq!(count_commands(&server, "", reader.is_registered(vec![1])).await, 3);

    let mut digests = std::array::from_fn(|_| Digest::EMPTY);
    reader.load(channel(), Some(digests)).await.unwrap();
    assert_eq!(
        count_commands(&server, "", reader.load(channel(), Some(digests))).await,
        6
    );
    let kept = revocation(1);
    commit_ok(&writer, revocation_commit(&kept)).await;
    let loaded = reader.load(channel(), Some(digests)).await.unwrap();
    assert_eq!(loaded.marks, std::slice::from_ref(&kept));
    digests[8] = kept.digest;
    assert_eq!(reader.load(channel(), Some(digests)).await.unwrap().marks, []);
    assert_eq!(
        count_commands(&server, "", reader.load(channel(), Some(digests))).await,
        7
    );

    // Only heartbeats check the server's role.
    assert!(count_commands(&server, "type", subscribe(&reader)).await < CHANNELS);
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn the_next_read_has_every_commit_and_reads_only_that_head() {
    let (server, reader, writer) = cached().await;
    for n in 0..100 {
        let newest = commit_ok(&writer, invalidation(n)).await;
        assert_eq!(head(&reader).await, Some(newest.head));
    }
    commit_ok(&writer, invalidation(1)).await;
    assert_eq!(count_head_reads(&server, &reader).await, 1);
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn the_next_read_shows_every_kind_of_lost_write() {
    let (server, reader, writer) = cached().await;
    let mut raw = server.raw().await;
    let old = commit_ok(&writer, invalidation(1)).await.head;
    let dump: Vec<u8> = redis::cmd("DUMP").arg(LOG).query_async(&mut raw).await.unwrap();
    server.cli(&["SAVE"]);

    for loss in ["restore", "delete the entry", "reload", "swap"] {
        if loss == "swap" {
            for key in server.cli(&["KEYS", "*:log"]).lines() {
                server.cli(&["COPY", key, key, "DB", "1"]);
            }
        }
        let id = commit_ok(&writer, invalidation(2)).await.head.position.id;
        match loss {
            // This read would cache the head, if the node ignored the other database.
            "swap" => assert_ne!(head(&reader).await, Some(old)),
            _ => wait_until_cached(&server, &reader).await,
        }
        match loss {
            "restore" => {
                let mut restore = redis::cmd("RESTORE");
                restore.arg(LOG).arg(0).arg(&dump).arg("REPLACE");
                restore.exec_async(&mut raw).await.unwrap();
            }
            "delete the entry" => drop(server.cli(&["XDEL", LOG, &format!("{}-{}", id.millis, id.sequence)])),
            "reload" => drop(server.cli(&["DEBUG", "RELOAD", "NOSAVE"])),
            _ => drop(server.cli(&["SWAPDB", "0", "1"])),
        }
        assert_eq!(head(&reader).await, Some(old), "{loss}");
    }
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn the_next_read_shows_a_flush() {
    let (server, reader, writer) = cached().await;
    server.cli(&["FLUSHALL"]);
    // As many logs exist as before.
    create_logs(&writer).await;
    assert_eq!(reader.heads().await.unwrap(), writer.heads().await.unwrap());
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn cached_heads_prove_nothing_at_a_server_that_rejects_commits() {
    let (server, reader, _) = cached().await;
    server.cli(&["CONFIG", "SET", "min-replicas-to-write", "1"]);
    assert!(reader.heads().await.is_err());
    server.cli(&["CONFIG", "SET", "min-replicas-to-write", "0"]);
    wait_until_cached(&server, &reader).await;

    // A writable replica that has not synchronized yet, and so has kept its data.
    let primary = Server::start().await;
    primary.freeze();
    server.cli(&["CONFIG", "SET", "replica-read-only", "no"]);
    server.follow(&primary);
    assert!(reader.heads().await.is_err());
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn a_commit_during_a_lost_connection_is_read() {
    let (server, writer) = Server::connected().await;
    create_logs(&writer).await;
    let config = server.config().reconnect_after(Duration::from_secs(1));
    let reader = server.adapter(config).await;
    wait_until_cached(&server, &reader).await;
    server.cli(&["CLIENT", "KILL", "ID", &tracking_client(&server).unwrap()]);
    let newest = commit_ok(&writer, invalidation(1)).await;
    eventually("the heads are read", async || {
        let heads = reader.heads().await;
        let check = |heads: &LogHeads| assert_eq!(heads.heads[channel().index()], Some(newest.head));
        heads.inspect(check).is_ok()
    })
    .await;
    wait_until_cached(&server, &reader).await;
}

fn tracking_client(server: &Server) -> Option<String> {
    let clients = server.cli(&["CLIENT", "LIST"]);
    let client = clients.lines().find(|line| line.contains(" name=authmesh-heads "))?;
    Some(client.split(['=', ' ']).nth(1)?.to_owned())
}

/// Redis would remember each replaced connection for as long as the logs are idle.
#[tokio::test]
#[ignore = "needs Redis"]
async fn tracking_outlives_renewals_until_the_address_leads_elsewhere() {
    let (old, writer) = Server::connected().await;
    let (new, new_writer) = Server::connected().await;
    create_logs(&writer).await;
    let proxy = Proxy::to(&old).await;
    let config = proxy.config().reconnect_after(Duration::from_secs(1));
    let reader = old.adapter(config).await;
    wait_until_cached(&old, &reader).await;
    let client = tracking_client(&old).unwrap();
    old.cli(&["CONFIG", "RESETSTAT"]);
    eventually("the shared connection was renewed twice", async || {
        reader.heads().await.unwrap();
        count_calls(&old.cli(&["INFO", "commandstats"]), "hello") >= 2
    })
    .await;
    // A renewal that reaches the same process opens one connection, and runs one `EVALSHA` on it.
    let stats = old.cli(&["INFO", "commandstats"]);
    let connections = count_calls(&stats, "hello");
    let renewals = count_calls(&stats, "evalsha");
    assert!(connections <= renewals + 1, "{stats}");
    assert_eq!(tracking_client(&old), Some(client));
    assert!(old.cli(&["INFO", "stats"]).contains("tracking_total_items:64\r"));

    let there = commit_ok(&new_writer, invalidation(1)).await;
    proxy.route_to(&new);
    eventually("the other server is read", async || {
        head(&reader).await == Some(there.head)
    })
    .await;
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn the_listed_permissions_suffice_and_without_them_all_heads_are_read() {
    let (server, writer) = Server::connected().await;
    create_logs(&writer).await;
    for denied in ["client|tracking", "client|caching", "client|info", "set", "keys"] {
        let rule = format!("-{denied}");
        let user = ["ACL", "SETUSER", denied, "on", ">s3cret"];
        server.cli(&[&user[..], &listed_permissions(), &[rule.as_str()]].concat());
        let config = server.config().username(denied).password(Secret::new("s3cret"));
        let reader = server.adapter(config).await;
        // The adapter does not need KEYS.
        if denied == "keys" {
            return wait_until_cached(&server, &reader).await;
        }
        eventually("the attempt to track has ended", async || {
            reader.heads().await.unwrap();
            server.cli(&["ACL", "LOG"]).contains(denied) && tracking_client(&server).is_none()
        })
        .await;
        let newest = commit_ok(&writer, invalidation(1)).await;
        assert_eq!(head(&reader).await, Some(newest.head), "{denied}");
        assert_eq!(count_head_reads(&server, &reader).await, CHANNELS, "{denied}");
    }
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn a_proxy_that_drops_invalidations_is_not_trusted() {
    let (server, writer) = Server::connected().await;
    create_logs(&writer).await;
    let proxy = Proxy::editing(&server, |_, replies| {
        // The client ignores a push message of an unknown kind.
        while let Some(at) = find(replies, "invalidate") {
            replies[at] = b'x';
        }
    })
    .await;
    let reader = server.adapter(proxy.config()).await;
    server.cli(&["CONFIG", "RESETSTAT"]);
    eventually("the attempt to track has ended", async || {
        reader.heads().await.unwrap();
        count_calls(&server.cli(&["INFO", "commandstats"]), "del") == 1 && tracking_client(&server).is_none()
    })
    .await;
    assert_eq!(count_head_reads(&server, &reader).await, CHANNELS);
}
