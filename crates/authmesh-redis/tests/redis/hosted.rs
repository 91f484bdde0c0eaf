//! The restrictions of hosted services, and their small plans.

use authmesh_core::ports::{Log as _, Members as _};
use authmesh_redis::RedisConfig;
use authmesh_redis::survey::survey;
use authmesh_test_support::relay::{Chunk, Relay};

use crate::fixture::{commit_ok, eventually, invalidation, patient};
use crate::server::Server;

/// A real Redis with the restrictions of Redis Cloud: scripts cannot call `INFO`, `INFO` has other fields, and some
/// commands are missing. See <https://redis.io/docs/latest/operate/rs/references/compatibility/commands/server/>.
pub(crate) struct Cloud {
    pub(crate) server: Server,
    proxy: Relay,
}

impl Cloud {
    /// Only the proxy knows the server's name for `INFO`. It hides these fields of the reply.
    pub(crate) async fn without(fields: &'static [&'static str]) -> Self {
        let mut arguments = vec!["--rename-command", "INFO", "OFNI"];
        // Redis Cloud has `CONFIG` for only some settings, and `CLIENT TRACKING` only from version 7.4.
        for command in ["CONFIG", "CLIENT", "DEBUG", "ROLE", "REPLICAOF", "LASTSAVE"] {
            arguments.extend(["--rename-command", command, ""]);
        }
        let server = Server::with(&arguments).await;

        let mut partial_lines = [Vec::new(), Vec::new()];
        let rewrite = move |chunk: &mut Chunk| {
            let unsent = &mut partial_lines[chunk.direction as usize];
            unsent.append(&mut chunk.bytes);
            let end = unsent.iter().rposition(|byte| *byte == b'\n').map_or(0, |at| at + 1);
            chunk.bytes = unsent.drain(..end).collect();

            for line in chunk.bytes.split_mut(|byte| *byte == b'\n') {
                if line == b"INFO\r" {
                    line.copy_from_slice(b"OFNI\r");
                } else if fields.iter().any(|field| line.starts_with(field.as_bytes())) {
                    line[0] = b'#';
                }
            }
        };
        let proxy = Relay::filtered(server.address(), rewrite).await;
        Self { server, proxy }
    }

    pub(crate) fn config(&self) -> RedisConfig {
        patient(RedisConfig::new(&self.proxy.url("redis")).unwrap()).danger_any_eviction_policy(true)
    }
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn the_registry_changes_its_id_at_a_restart_if_redis_reports_one() {
    let cases: [(&[&str], bool); 3] = [
        (&["run_id"], true),
        (&["master_replid"], true),
        (&["master_replid", "run_id"], false),
    ];
    for (hidden, shows_restart) in cases {
        let mut cloud = Cloud::without(hidden).await;
        let adapter = cloud.server.adapter(cloud.config()).await;
        let read_id = async || adapter.list_current().await.map(|registry| registry.server);
        let id = read_id().await.unwrap();
        assert!(!id.is_empty(), "{hidden:?}");
        assert_eq!(read_id().await.unwrap(), id, "{hidden:?}");

        cloud.server.kill();
        cloud.server.restart().await;
        eventually("the adapter reconnects", async || read_id().await.is_ok()).await;
        assert_eq!(read_id().await.unwrap() != id, shows_restart, "{hidden:?}");
    }
}

fn info_number(server: &Server, field: &str) -> u64 {
    let info = server.cli(&["INFO"]);
    info.lines()
        .find_map(|line| line.strip_prefix(field))
        .unwrap()
        .trim()
        .parse()
        .unwrap()
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn a_start_takes_one_short_sample() {
    let server = Server::start().await;
    let count = || info_number(&server, "total_connections_received:");
    let before = count();
    server.adapter(server.config()).await.heads().await.unwrap();

    // Eight for the sample, two for the adapter, and one for counting.
    let connections = count() - before;
    assert!(connections <= 11, "{connections}");
}

async fn log_space_warning(server: &Server, log_entries: usize) -> Option<String> {
    let mut report = survey(&server.config().log_entries(log_entries)).await.unwrap();
    report.servers.remove(0).log_space_warning
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn the_advised_length_of_the_logs_fits_beside_other_data() {
    let server = Server::with(&["--maxmemory", "25mb"]).await;
    server.cli(&["SETRANGE", "application", "10000000", "x"]);

    let warning = log_space_warning(&server, 4096).await.unwrap();
    assert!(warning.contains("redis.log_entries = 256 "), "{warning}");
    assert_eq!(log_space_warning(&server, 256).await, None);
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn the_memory_that_the_logs_already_use_is_theirs() {
    let (server, adapter) = Server::connected().await;
    commit_ok(&adapter, invalidation(1)).await;
    let log = server.cli(&["KEYS", "*:log"]);
    let fill = "for _ = 1, 20000 do redis.call('XADD', KEYS[1], '*', 'e', string.rep('x', 250)) end";
    server.cli(&["EVAL", fill, "1", log.trim()]);

    // Logs of 512 entries need 9 MB.
    let limit = info_number(&server, "used_memory:") + 6_000_000;
    server.cli(&["CONFIG", "SET", "maxmemory", &limit.to_string()]);
    assert_eq!(log_space_warning(&server, 512).await, None);
}
