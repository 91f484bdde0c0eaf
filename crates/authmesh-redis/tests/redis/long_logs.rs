//! A load finds the log-only entries of a long log without reading all of it.

use std::time::{SystemTime, UNIX_EPOCH};

use authmesh_core::ports::Log;
use authmesh_proto::ident::{Digest, Epoch, Position, StreamId};
use authmesh_proto::log::{Head, LogEntry, Payload};

use crate::fixture::{LOG, channel, nonce, unique};
use crate::server::Server;
use crate::tracking::count_calls;

const LOG_ENTRIES: u64 = 4096;
/// The entries of a batch share a millisecond.
const BATCH_ENTRIES: u64 = 3;

/// Fills the log, and returns the log-only entries, which have the given indexes.
async fn fill_log(server: &Server, log_only_indexes: &[u64]) -> Vec<LogEntry> {
    let an_hour_ago = (SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs() - 3600) * 1000;
    let epoch = Epoch(unique());
    let mut log_only = Vec::new();
    let mut previous = None;
    let mut appends = redis::pipe();
    appends.del(LOG);

    for index in 0..LOG_ENTRIES {
        let id = StreamId {
            millis: an_hour_ago + index / BATCH_ENTRIES * 100,
            sequence: index % BATCH_ENTRIES,
        };
        let position = Position { id, nonce: nonce() };
        let is_log_only = log_only_indexes.contains(&index);
        let payload = if is_log_only { Payload::Bare } else { Payload::Statement };
        let entry = LogEntry {
            channel: channel(),
            head: Head {
                incarnation: epoch,
                generation: log_only.len() as u64 + u64::from(is_log_only),
                position,
                previous: previous.replace(position),
                root: Digest::EMPTY,
            },
            payload: payload(b"statement".to_vec()),
        };

        appends
            .cmd("XADD")
            .arg(LOG)
            .arg(format!("{}-{}", id.millis, id.sequence));
        appends.arg("e").arg(entry.encode());
        log_only.extend(is_log_only.then_some(entry));
    }

    appends.exec_async(&mut server.raw().await).await.unwrap();
    log_only
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn a_load_finds_each_log_only_entry_once() {
    let (server, adapter) = Server::connected().await;
    // The first page ends at entry 4064.
    for indexes in [&[0, 900, 1801, 2702, 2703, 4095][..], &[4063], &[4064]] {
        let expected = fill_log(&server, indexes).await;
        let mut found = adapter.load(channel(), None).await.unwrap().bare;
        found.sort_by_key(|entry| entry.head.position.id);
        assert_eq!(found, expected, "{indexes:?}");
    }
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn a_load_skips_the_ordinary_entries() {
    let (server, adapter) = Server::connected().await;
    fill_log(&server, &[2000]).await;
    server.cli(&["CONFIG", "RESETSTAT"]);

    adapter.load(channel(), None).await.unwrap();
    let pages = count_calls(&server.cli(&["INFO", "commandstats"]), "xrevrange");
    assert!(pages < 10, "{pages}");
}
