//! Checks whether a server has room for its logs. They are trimmed only by length, so they reach their full size.

use std::collections::HashMap;

use authmesh_proto::ident::ChannelId;
use redis::Value;

use super::server::exchange;
use crate::address::Address;
use crate::check::field;
use crate::config::RedisConfig;
use crate::connect::Connection;
use crate::error::CallError;
use crate::keys::Keys;

/// What the entry of an invalidation takes in Redis.
const ENTRY_BYTES: u64 = 280;
const MIB: u64 = 1 << 20;

/// Returns a warning if the logs cannot fit. `info` is the server's reply to `INFO`.
pub(crate) async fn check(
    config: &RedisConfig,
    address: &Address,
    connection: &mut Connection,
    info: &str,
) -> Option<String> {
    let number = |name| field(info, name)?.parse::<u64>().ok();
    let limit = number("maxmemory").filter(|limit| *limit > 0)?;
    let used = number("used_memory")?;
    let log_bytes = config.log_entries as u64 * ENTRY_BYTES;
    if ChannelId::all().count() as u64 * log_bytes <= limit.saturating_sub(used) {
        return None;
    }

    let lengths = read_lengths(config, address, connection).await?;
    let logs = lengths.len() as u64;
    let used_by_logs = lengths.into_iter().map(u64::from).sum::<u64>() * ENTRY_BYTES;
    let room = limit.saturating_sub(used.saturating_sub(used_by_logs));
    (logs * log_bytes > room).then(|| {
        format!(
            "the revocation logs can grow to {} MiB, but Redis has only {} MiB for them: {}",
            (logs * log_bytes).div_ceil(MIB),
            room / MIB,
            advice(room / logs / ENTRY_BYTES)
        )
    })
}

/// Leaves half of the room to revocations and L2, if the shortest logs allow that.
fn advice(fitting_entries: u64) -> String {
    let min = *RedisConfig::LOG_ENTRIES.start() as u64;
    if fitting_entries < min {
        return "raise maxmemory, because even the lowest redis.log_entries does not fit".to_owned();
    }
    let entries = min.max(1 << (fitting_entries / 2).ilog2());
    format!("set redis.log_entries = {entries} on every node, or raise maxmemory")
}

/// The length of each log that belongs on this server.
async fn read_lengths(config: &RedisConfig, address: &Address, connection: &mut Connection) -> Option<Vec<u32>> {
    let keys = Keys::new(&config.prefix, &config.cluster).ok()?;
    let mut pipeline = redis::pipe();
    for channel in ChannelId::all() {
        pipeline.cmd("XINFO").arg("STREAM").arg(keys.log(channel));
    }

    let replies = exchange(address, connection, &mut pipeline).await.ok()?;
    let local = replies
        .into_iter()
        .filter(|reply| !matches!(reply, Err(CallError::Moved(_))));
    // A log that does not exist yet gives an error.
    Some(
        local
            .map(|reply| reply.ok().and_then(parse_length).unwrap_or(0))
            .collect(),
    )
}

fn parse_length(stream: Value) -> Option<u32> {
    let mut fields: HashMap<String, Value> = redis::from_redis_value(stream).ok()?;
    redis::from_redis_value(fields.remove("length")?).ok()
}
