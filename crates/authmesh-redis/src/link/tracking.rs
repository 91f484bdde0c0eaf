//! Caches the head of each channel's log, so that only changed heads are read.
//!
//! This is Redis's client-side caching (`CLIENT TRACKING`). When a key that a connection has read is modified, deleted,
//! flushed or migrated, Redis sends an invalidation on that connection, ahead of the reply to any later command. So
//! once a reply has arrived, a head that is still cached was current when Redis ran that command. A proxy can replace
//! its own connection to Redis unnoticed, which ends the tracking. So each read also confirms that Redis still tracks
//! the same client.
//!
//! The cache is only an optimization: if it does not return a head, the caller reads that head from Redis.
//! That happens in these cases, in which Redis may not have reported a change:
//!
//! - `CLIENT INFO` shows another client, or no tracking.
//! - `EXISTS` is redirected or fails: Redis sends no invalidation if it loses a slot but keeps its keys.
//! - `master_replid` is missing or has changed: a failover may have happened behind a proxy.
//! - `run_id` is missing, or differs from that of the shared connection.
//! - Another database has keys: Redis sends no invalidation for `SWAPDB`.
//! - A test write on a new connection causes no invalidation before the next reply: a proxy may drop or delay them.
//!
//! `XREAD` from the known heads would not show a log that was restored from a backup. L2 reads do not use this cache,
//! because they skip these checks.

use std::sync::Arc;

use authmesh_proto::ident::{CHANNELS, ChannelId};
use authmesh_proto::log::Head;
use parking_lot::Mutex;
use redis::{Pipeline, Value};
use tokio::time::Instant;

use super::heads::{ChannelHeads, head_command};
use super::probe::{self, ProbeOutcome};
use super::server::{CommandConnection, RedisServer, Replies, SharedConnection};
use crate::check::{self, ReplicationId, RunId};
use crate::error::Failure;
use crate::keys::Keys;
use crate::reply::{self, number};

const CLIENT_NAME: &str = "authmesh-heads";
/// Sets and deletes a key, to trigger an invalidation without storing anything.
const TOUCH_SCRIPT: &str = "#!lua flags=allow-oom\nredis.call('SET', KEYS[1], 1) return redis.call('DEL', KEYS[1])";

/// Whether the heads of one server are being tracked.
#[derive(Default)]
pub(super) struct TrackingState {
    tracker: Option<Arc<Tracker>>,
    /// When the last attempt to open a tracker began.
    last_attempt: Option<Instant>,
}

/// A connection on which Redis tracks the logs, and the heads that were read on it.
///
/// All other commands use the shared connection, which is replaced at intervals. This connection is not: Redis
/// remembers a closed connection until the tracked key changes, so replacements would use more and more of Redis's
/// memory while the logs are idle.
struct Tracker {
    connection: CommandConnection,
    /// Identifies the Redis process. The tracker is used only while the shared connection leads to the same one.
    run_id: RunId,
    replication_id: ReplicationId,
    /// The connection's ID in Redis, for which the logs are tracked. A Redis process never uses an ID twice.
    client_id: u64,
    cache: Arc<Mutex<HeadCache>>,
}

struct HeadCache {
    /// Indexed by channel.
    entries: [CacheEntry; CHANNELS],
    /// How many invalidations have arrived, for any key.
    invalidations: u64,
}

#[derive(Clone, Copy, Default)]
struct CacheEntry {
    head: Option<Head>,
    /// Counts the invalidations of this log. A read may fill `head` only if none arrived after the read was sent.
    version: u64,
}

impl HeadCache {
    /// `logs` has the key of each channel's log. `message` is a list of keys, or null after a flush.
    fn invalidate(&mut self, logs: &[String], message: &[Value]) {
        self.invalidations += 1;
        for (entry, log) in self.entries.iter_mut().zip(logs) {
            let is_other_key = |key: &Value| matches!(key, Value::BulkString(key) if key != log.as_bytes());
            let is_unaffected = matches!(message, [Value::Array(keys)] if keys.iter().all(is_other_key));
            if !is_unaffected {
                entry.head = None;
                entry.version += 1;
            }
        }
    }
}

impl Tracker {
    fn entry(&self, channel: ChannelId) -> CacheEntry {
        self.cache.lock().entries[channel.index()]
    }

    /// Parses the reply to a tracked read of a head, and caches the head. `version` is the entry's version from before
    /// the read. `None`: the reply is malformed. `Some(None)`: the log does not exist.
    ///
    /// A missing log is not cached: while its slot migrates, the log would be created on another server, and this
    /// server would send no invalidation.
    fn store(&self, channel: ChannelId, version: u64, reply: Value) -> Option<Option<Head>> {
        let head = reply::head(channel, reply)?;
        let mut cache = self.cache.lock();
        let entry = &mut cache.entries[channel.index()];
        if entry.version == version {
            entry.head = head;
        }
        Some(head)
    }
}

/// Makes Redis track the keys of the next command.
fn track_next(pipeline: &mut Pipeline) {
    pipeline.cmd("CLIENT").arg("CACHING").arg("YES");
}

fn next_value(replies: &mut <Replies as IntoIterator>::IntoIter) -> Option<Value> {
    replies.next()?.ok()
}

/// Parses the reply to `CLIENT INFO`. `None` if Redis has rejected the command, or does not track this client.
fn tracking_client_id(reply: Option<Value>) -> Option<u64> {
    check::tracking_client_id(&redis::from_redis_value::<String>(reply?).ok()?)
}

impl RedisServer {
    /// Starts to track the logs in the background, unless they are tracked or the last attempt was recent. `channel` is
    /// any channel of this server. `keys` builds the names of Redis keys.
    pub(super) fn start_tracking(&self, keys: &Keys, channel: ChannelId) {
        let mut state = self.tracking().lock();
        if state.tracker.is_some()
            || state
                .last_attempt
                .is_some_and(|at| at.elapsed() < self.config().reconnect_after)
        {
            return;
        }
        state.last_attempt = Some(Instant::now());
        drop(state);
        let server = self.clone();
        let keys = keys.clone();
        self.config().runtime.spawn(async move {
            match server.open_tracker(&keys, channel).await {
                Ok(tracker) => server.tracking().lock().tracker = Some(Arc::new(tracker)),
                Err(why) => tracing::debug!(server = server.peer(), why, "cannot track the logs; reading all heads"),
            }
        });
    }

    /// Opens a connection, and tests that invalidations arrive on it in order. The error says why tracking cannot work.
    async fn open_tracker(&self, keys: &Keys, channel: ChannelId) -> Result<Tracker, String> {
        let shared = self.shared_connection().await.map_err(|error| error.to_string())?;
        let run_id = shared.facts.run_id.ok_or("the server reports no run_id")?;
        let cache = Arc::new(Mutex::new(HeadCache {
            entries: [CacheEntry::default(); CHANNELS],
            invalidations: 0,
        }));
        let on_invalidation = {
            let cache = Arc::clone(&cache);
            let logs: Vec<String> = ChannelId::all().map(|channel| keys.log(channel)).collect();
            move |message: &[Value]| cache.lock().invalidate(&logs, message)
        };
        let mut connection = self
            .open_watching_connection(&shared, on_invalidation)
            .await
            .map_err(|error| error.to_string())?;

        let mut setup = redis::pipe();
        setup.cmd("CLIENT").arg("SETNAME").arg(CLIENT_NAME).ignore();
        setup.cmd("CLIENT").arg("TRACKING").arg("ON").arg("OPTIN");
        setup.cmd("CLIENT").arg("INFO");
        setup.cmd("INFO").arg("server").arg("replication").arg("keyspace");
        let mut replies = self
            .exchange(&mut connection.redis, &mut setup)
            .await
            .map_err(|failure| failure.error.to_string())?
            .into_iter();
        next_value(&mut replies).ok_or("the server rejects CLIENT TRACKING")?;
        let client_id =
            tracking_client_id(next_value(&mut replies)).ok_or("CLIENT INFO does not confirm the tracking")?;
        let info = next_value(&mut replies)
            .and_then(|info| redis::from_redis_value::<String>(info).ok())
            .filter(|info| check::run_id(info) == Some(run_id))
            .ok_or("the address leads to several processes")?;
        let replication_id = check::replication_id(&info).ok_or("the server reports no master_replid")?;
        if check::uses_other_database(&info, self.config().database) {
            return Err("another database has keys, and Redis reports no invalidations for SWAPDB".into());
        }

        let key = keys.tracking_test(channel);
        let mut test = redis::pipe();
        track_next(&mut test);
        test.cmd("EXISTS").arg(&key);
        test.cmd("EVAL").arg(TOUCH_SCRIPT).arg(1).arg(&key);
        test.cmd("EXISTS").arg(&key);
        let replies = self.exchange(&mut connection.redis, &mut test).await;
        if !replies.is_ok_and(|replies| replies.iter().all(Result::is_ok)) || cache.lock().invalidations == 0 {
            return Err("a test write caused no invalidation".into());
        }
        Ok(Tracker {
            connection,
            run_id,
            replication_id,
            client_id,
            cache,
        })
    }

    /// The tracker, if it is open and leads to the same Redis process as the shared connection.
    fn tracker(&self, shared: &SharedConnection) -> Option<Arc<Tracker>> {
        let mut state = self.tracking().lock();
        state
            .tracker
            .take_if(|tracker| tracker.connection.is_closed() || shared.facts.run_id != Some(tracker.run_id));
        state.tracker.clone()
    }

    fn stop_tracking(&self, tracker: &Arc<Tracker>) {
        let mut state = self.tracking().lock();
        state.tracker.take_if(|current| Arc::ptr_eq(current, tracker));
    }

    async fn send_tracked(
        &self,
        shared: &SharedConnection,
        tracker: &Arc<Tracker>,
        pipeline: &mut Pipeline,
    ) -> Result<Replies, Failure> {
        let replies = self.exchange(&mut tracker.connection.redis.clone(), pipeline).await;
        replies.inspect_err(|failure| {
            self.stop_tracking(tracker);
            // The shared connection has most likely failed too.
            self.on_failure(shared, failure);
        })
    }

    /// Returns the current heads of these channels, in one round trip that also checks that the server accepts writes.
    /// Omits each channel whose head may not be current. A head of `None` means that the log does not exist.
    pub(super) async fn read_tracked_heads(
        &self,
        keys: &Keys,
        channels: &[ChannelId],
    ) -> Result<ChannelHeads, Failure> {
        let shared = self.shared_connection().await?;
        let (Some(tracker), Some(first)) = (self.tracker(&shared), channels.first()) else {
            return Ok(Vec::new());
        };
        let entries: Vec<(ChannelId, CacheEntry)> = channels
            .iter()
            .map(|channel| (*channel, tracker.entry(*channel)))
            .collect();
        let is_uncached = |(_, entry): &&(ChannelId, CacheEntry)| entry.head.is_none();
        // In a Redis Cluster, a command cannot span slots.
        let groups = entries.chunks(if shared.facts.is_cluster { 1 } else { CHANNELS });

        let mut pipeline = redis::pipe();
        // Fails unless the server accepts writes.
        pipeline.add_command(probe::script(&keys.log(*first)));
        pipeline.cmd("INFO").arg("replication").arg("keyspace");
        for group in groups.clone() {
            if group.iter().any(|entry| is_uncached(&entry)) {
                track_next(&mut pipeline);
            }
            // `EXISTS` shows that the server still serves these slots. Redis sends no invalidation when that changes.
            let logs: Vec<String> = group.iter().map(|(channel, _)| keys.log(*channel)).collect();
            pipeline.cmd("EXISTS").arg(logs);
            for (channel, _) in group.iter().filter(is_uncached) {
                pipeline.add_command(head_command(&keys.log(*channel)));
            }
        }
        // This command comes last, so that it covers all replies before it.
        pipeline.cmd("CLIENT").arg("INFO");

        let mut replies = self.send_tracked(&shared, &tracker, &mut pipeline).await?.into_iter();
        if tracking_client_id(replies.next_back().and_then(Result::ok)) != Some(tracker.client_id) {
            tracing::debug!(
                server = self.peer(),
                "the logs are no longer tracked; reading all heads"
            );
            self.stop_tracking(&tracker);
            // The pub/sub subscriptions have most likely ended too. A renewal replaces them.
            if !shared.facts.is_cluster {
                self.renew_early(&shared);
            }
            return Ok(Vec::new());
        }

        let (Some(probe_reply), Some(info)) = (replies.next(), next_value(&mut replies)) else {
            return Ok(Vec::new());
        };
        let text = redis::from_redis_value::<String>(info.clone()).unwrap_or_default();
        if check::replication_id(&text) != Some(tracker.replication_id)
            || check::uses_other_database(&text, self.config().database)
        {
            self.stop_tracking(&tracker);
            return Ok(Vec::new());
        }

        let probe = probe::evaluate(self.peer(), shared.facts.is_cluster, probe_reply, Ok(info));
        if !matches!(probe, ProbeOutcome::Passed { .. }) {
            return Ok(Vec::new());
        }
        self.record_probe(&shared, &probe);

        let server = self.server_id(&probe);
        let mut heads = Vec::with_capacity(channels.len());
        for group in groups {
            let uncached = group.iter().filter(is_uncached).count();
            let is_tracked = uncached == 0 || next_value(&mut replies).is_some();
            let existing_logs = next_value(&mut replies).and_then(|count| usize::try_from(number(&count)?).ok());
            // Every log with a cached head must still exist on this server.
            let is_served = is_tracked && existing_logs >= Some(group.len() - uncached);
            for (channel, before) in group {
                let head = match before.head {
                    // Read the cache again, because an invalidation may have arrived ahead of the reply.
                    Some(_) => tracker.entry(*channel).head.map(Some),
                    None => next_value(&mut replies)
                        .filter(|_| is_served)
                        .and_then(|reply| tracker.store(*channel, before.version, reply)),
                };
                heads.extend(head.filter(|_| is_served).map(|head| (*channel, head, server)));
            }
        }
        Ok(heads)
    }
}
