//! The `Log` port. Each channel has a capped stream, and a revocation table in 32 Redis hashes. Log reads and commits
//! go through [`link`](crate::link), and the other commands through [`values`](crate::values).

use std::collections::BTreeMap;

use authmesh_core::ports::{
    BoxFuture, Commit, CommitResponse, Effect, Log, LogHeads, LogSlice, LogStamp, PortError, StoredRevocation,
    StoredTable,
};
use authmesh_proto::ident::{ChannelId, Digest, Epoch, Nonce, Position, ServerId};
use authmesh_proto::log::{LogEntry, MAX_PAYLOAD};
use authmesh_proto::revocations::{Buckets, Digests, bucket_of_hour};
use redis::{Cmd, Value};

use crate::RedisAdapter;
use crate::commits::{bucket_field, bucket_value};
use crate::link::{Call, RouteError, RoutedReply, SlotId, head_command};
use crate::reply::{array, bytes, fields, head, number, pairs, stream, unreadable};

/// The hash field that holds a bucket's digest (a 16-byte hash of its content) and earliest expiry hour (8 bytes).
const SUMMARY_FIELD: &[u8] = b"d";
/// The length of the cutoff and the digest before the encrypted revocation.
const VALUE_HEADER_BYTES: usize = 8 + 16;

impl Log for RedisAdapter {
    fn has_replied(&self) -> bool {
        self.link().has_replied()
    }

    fn renewal_warning(&self) -> Option<String> {
        self.link().renewal_warning()
    }

    fn address_warning(&self) -> Option<String> {
        self.link().address_warning()
    }

    fn isolation_warning(&self) -> Option<String> {
        self.link().isolation_warning()
    }

    fn replication_warning(&self) -> Option<String> {
        self.link().replication_warning()
    }

    fn commit(&self, commit: Commit) -> BoxFuture<'_, Result<CommitResponse, PortError>> {
        Box::pin(async move {
            check_commit(&commit)?;
            self.commit_in_batch(commit).await
        })
    }

    fn heads(&self) -> BoxFuture<'_, Result<LogHeads, PortError>> {
        Box::pin(async move {
            let timeout = self.link().config().response_timeout;
            let reading = self.link().read_heads(self.keys());
            tokio::time::timeout(timeout, reading).await.unwrap_or_else(|_| {
                Err(PortError::Unavailable(format!(
                    "{}: not every primary reported its latest log positions within {timeout:?}",
                    self.link().peer()
                )))
            })
        })
    }

    fn read(&self, channel: ChannelId, from: Position, limit: usize) -> BoxFuture<'_, Result<LogSlice, PortError>> {
        Box::pin(async move {
            let slice = self.scripts().slice.call().key(self.keys().log(channel));
            let from = format!("{}-{}", from.id.millis, from.id.sequence);
            let slice = slice.arg(from).number(limit);
            let (reply, server) = self.link().read(SlotId::for_channel(channel), &slice).await?.proven()?;
            parse_slice(channel, reply, server).ok_or_else(|| unreadable(self.link().peer()))
        })
    }

    fn read_until(
        &self,
        channel: ChannelId,
        until: Position,
        limit: usize,
    ) -> BoxFuture<'_, Result<Vec<LogEntry>, PortError>> {
        Box::pin(async move {
            let mut range = redis::cmd("XREVRANGE");
            let until = format!("{}-{}", until.id.millis, until.id.sequence);
            range
                .arg(self.keys().log(channel))
                .arg(until)
                .arg("-")
                .arg("COUNT")
                .arg(limit);
            let mut replies = self.values().commands(SlotId::for_channel(channel), &[range]).await?;

            let newest_first = replies.pop().and_then(|reply| stream(channel, reply));
            let newest_first = newest_first.ok_or_else(|| unreadable(self.link().peer()))?;
            Ok(newest_first.into_iter().rev().filter_map(|item| item.entry).collect())
        })
    }

    fn load(&self, channel: ChannelId, digests: Option<Digests>) -> BoxFuture<'_, Result<StoredTable, PortError>> {
        Box::pin(async move {
            let (table, probe_error) = self.load_table(channel, digests).await?;
            probe_error.map_or(Ok(table), Err)
        })
    }

    fn load_unproven(
        &self,
        channel: ChannelId,
        digests: Option<Digests>,
    ) -> BoxFuture<'_, Result<(StoredTable, bool), PortError>> {
        Box::pin(async move {
            let (table, probe_error) = self.load_table(channel, digests).await?;
            if let Some(why) = &probe_error {
                tracing::debug!(%channel, %why, "these revocations do not prove that the node is current");
            }
            Ok((table, probe_error.is_none()))
        })
    }

    fn mint(
        &self,
        channel: ChannelId,
        expected: Option<Epoch>,
        epoch: Epoch,
        nonce: Nonce,
    ) -> BoxFuture<'_, Result<bool, PortError>> {
        Box::pin(async move {
            let script = |with_buckets| self.start_epoch_call(channel, expected, epoch, nonce, with_buckets);

            let reply = match self.link().commit(SlotId::for_channel(channel), &script(true)).await {
                // During a slot migration, the script may use only the log's key, so it cannot recompute the table's
                // digest. If the old digest is wrong, another new epoch corrects it after the migration.
                Err(RouteError::Migrating) if expected.is_some() => {
                    self.link().commit(SlotId::for_channel(channel), &script(false)).await?
                }
                reply => reply?,
            };
            Ok(self.parse_append(channel, reply).await?.is_some())
        })
    }

    fn flush_l2(&self, channel: ChannelId, nonce: Nonce) -> BoxFuture<'_, Result<(), PortError>> {
        Box::pin(async move {
            match self.append_log_only(channel, nonce, &[]).await? {
                Some(_) => Ok(()),
                None => Err(PortError::Unavailable(format!("channel {channel} has no log"))),
            }
        })
    }

    fn read_stamp(&self, channel: ChannelId) -> BoxFuture<'_, Result<LogStamp, PortError>> {
        Box::pin(self.get_stamp(channel))
    }

    fn write_stamp(&self, channel: ChannelId, server: ServerId) -> BoxFuture<'_, Result<(), PortError>> {
        Box::pin(self.set_stamp(channel, server))
    }

    fn purge(&self, channel: ChannelId, elements: Vec<StoredRevocation>) -> BoxFuture<'_, Result<(), PortError>> {
        Box::pin(async move {
            for revocation in elements {
                let purge = self
                    .scripts()
                    .purge
                    .call()
                    .key(self.keys().bucket(channel, revocation.hour))
                    .arg(bucket_field(&revocation))
                    .arg(bucket_value(&revocation));
                self.values().invoke(SlotId::for_channel(channel), &purge).await?;
            }
            Ok(())
        })
    }

    fn reseal(
        &self,
        channel: ChannelId,
        elements: Vec<(StoredRevocation, Vec<u8>)>,
    ) -> BoxFuture<'_, Result<(), PortError>> {
        Box::pin(async move {
            let mut buckets: BTreeMap<usize, Vec<(StoredRevocation, Vec<u8>)>> = BTreeMap::new();
            for element in elements {
                buckets.entry(bucket_of_hour(element.0.hour)).or_default().push(element);
            }
            for elements in buckets.into_values() {
                let Some((first, _)) = elements.first() else { continue };
                let mut reseal = self
                    .scripts()
                    .reseal
                    .call()
                    .key(self.keys().bucket(channel, first.hour));
                for (revocation, sealed) in elements {
                    reseal = reseal.arg(bucket_field(&revocation)).arg(bucket_value(&revocation));
                    reseal = reseal.arg(bucket_value(&StoredRevocation { sealed, ..revocation }));
                }
                self.values().invoke(SlotId::for_channel(channel), &reseal).await?;
            }
            Ok(())
        })
    }
}

/// The revocations of a channel, and the error of the primary probe if it failed.
type TableRead = (StoredTable, Option<PortError>);

impl RedisAdapter {
    fn start_epoch_call(
        &self,
        channel: ChannelId,
        expected: Option<Epoch>,
        epoch: Epoch,
        nonce: Nonce,
        with_buckets: bool,
    ) -> Call<'_> {
        let keys = self.keys();
        let mut call = self.scripts().start_epoch.call().key(keys.log(channel));
        if with_buckets {
            call = call.keys(keys.buckets(channel));
        }

        call.arg([channel.number()])
            .number(self.link().config().log_entries)
            .arg(nonce.as_bytes())
            .arg(epoch.as_bytes())
            .arg(keys.notification(channel))
            .arg(expected.as_ref().map_or(&[][..], |expected| expected.as_bytes()))
    }

    /// `digests` describe the buckets that the node already has. The reply omits each bucket whose digest matches.
    async fn load_table(&self, channel: ChannelId, digests: Option<Digests>) -> Result<TableRead, PortError> {
        // A node without any revocations loads the whole table. Plain commands do that at a fifth of the cost of the
        // script, which converts every revocation to a Lua value and blocks the server meanwhile.
        let has_revocations = digests.is_some_and(|digests| digests.iter().any(|digest| *digest != Digest::EMPTY));
        if !has_revocations && let Ok(table) = self.load_by_key(channel, BucketReads::IfAnyExists).await {
            return Ok(table);
        }

        let keys = self.keys();
        let mut load = self
            .scripts()
            .load
            .call()
            .key(keys.log(channel))
            .keys(keys.buckets(channel))
            .arg([channel.number()]);
        for digest in digests.iter().flatten() {
            load = load.arg(digest.as_bytes());
        }

        match self.link().read(SlotId::for_channel(channel), &load).await {
            Ok(reply) => {
                let table =
                    parse_table(channel, reply.value, reply.server).ok_or_else(|| unreadable(self.link().peer()))?;
                Ok((table, reply.probe_error))
            }
            Err(RouteError::Migrating) => self.load_by_key(channel, BucketReads::Always).await,
            Err(RouteError::Error(error)) => Err(error),
        }
    }

    /// Loads the whole table with one command per key. Fails if the log has grown meanwhile, because every change of
    /// the table appends an entry.
    async fn load_by_key(&self, channel: ChannelId, reads: BucketReads) -> Result<TableRead, PortError> {
        let slot = SlotId::for_channel(channel);
        let keys = self.keys();
        let unreadable = || unreadable(self.link().peer());
        let mut script = self.scripts().head.call().key(keys.log(channel));
        if reads == BucketReads::IfAnyExists {
            script = script.keys(keys.buckets(channel));
        }

        // Only this read needs a probe: the second read of the head, below, shows that the table has not changed since.
        let RoutedReply {
            value,
            probe_error,
            server,
            ..
        } = self.link().read(slot, &script.arg([channel.number()])).await?;
        let [head_before, log_only, bucket_count] = fields(value).ok_or_else(unreadable)?;
        let mut parts = vec![head_before, log_only];
        if number(&bucket_count) == Some(0) {
            let table = parse_table(channel, Value::Array(parts), server).ok_or_else(unreadable)?;
            return Ok((table, probe_error));
        }

        let buckets: Vec<Cmd> = keys.buckets(channel).into_iter().map(hgetall).collect();
        parts.extend(self.values().commands(slot, &buckets).await?);
        let head_after = self.values().command(slot, &head_command(&keys.log(channel))).await?;
        let table = parse_table(channel, Value::Array(parts), server).ok_or_else(unreadable)?;
        if table.head != head(channel, head_after).ok_or_else(unreadable)? {
            return Err(PortError::Unavailable(format!(
                "the revocations of channel {channel} changed while they were read"
            )));
        }
        Ok((table, probe_error))
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum BucketReads {
    /// Counts the buckets first, which fails while the slot migrates.
    IfAnyExists,
    Always,
}

fn hgetall(key: String) -> Cmd {
    let mut command = redis::cmd("HGETALL");
    command.arg(key);
    command
}

fn check_commit(commit: &Commit) -> Result<(), PortError> {
    let length = commit.statement.len();
    if !(1..=MAX_PAYLOAD).contains(&length) {
        return Err(PortError::Refused(format!(
            "a statement must have 1 to {MAX_PAYLOAD} bytes, but this one has {length}"
        )));
    }
    match &commit.effect {
        Effect::Drop(name) if name.slot().channel != commit.channel => Err(PortError::Refused(format!(
            "an entry of channel {} cannot be invalidated in channel {}",
            name.slot().channel,
            commit.channel
        ))),
        Effect::Mark(revocation) if revocation.sealed.len() > MAX_PAYLOAD => Err(PortError::Refused(format!(
            "an encrypted revocation may have at most {MAX_PAYLOAD} bytes, but this one has {}",
            revocation.sealed.len()
        ))),
        Effect::Drop(_) | Effect::Mark(_) => Ok(()),
    }
}

fn parse_slice(channel: ChannelId, reply: Value, server: ServerId) -> Option<LogSlice> {
    let [newest, first, entries] = fields(reply)?;
    Some(LogSlice {
        head: head(channel, newest)?,
        first: stream(channel, first)?.first().map(|first| first.position()),
        // An invalid entry leaves a gap, which the node detects because each entry names its predecessor.
        entries: stream(channel, entries)?
            .into_iter()
            .filter_map(|item| item.entry)
            .collect(),
        server,
    })
}

fn parse_table(channel: ChannelId, reply: Value, server: ServerId) -> Option<StoredTable> {
    let mut parts = array(reply)?.into_iter();
    let head = head(channel, parts.next()?)?;
    // The script returns the newest first.
    let mut log_only: Vec<LogEntry> = stream(channel, parts.next()?)?
        .into_iter()
        .filter_map(|item| item.entry)
        .collect();
    log_only.reverse();

    let mut revocations = Vec::new();
    let mut unchanged_buckets = Buckets::NONE;
    for (bucket, content) in parts.enumerate() {
        // The script returns a string in place of a bucket whose digest the node already has.
        if let Value::BulkString(_) = content {
            unchanged_buckets.add(bucket);
            continue;
        }

        let mut flat = pairs(content)?.into_iter();
        while let Some(field) = flat.next() {
            let field = bytes(field)?;
            let value = bytes(flat.next()?)?;
            if field == SUMMARY_FIELD {
                continue;
            }
            match parse_revocation(&field, &value) {
                Some(revocation) => revocations.push(revocation),
                // An invalid entry is not part of any digest, here or in the scripts.
                None => tracing::warn!(
                    target: "authmesh::audit", %channel,
                    "ignored an invalid entry in the channel's revocation table"
                ),
            }
        }
    }

    Some(StoredTable {
        head,
        marks: revocations,
        equal_buckets: unchanged_buckets,
        bare: log_only,
        server,
    })
}

/// Sizes in bytes. `field`: expiry hour (8), revocation's key (33). `value`: cutoff (8), digest (16), ciphertext.
fn parse_revocation(field: &[u8], value: &[u8]) -> Option<StoredRevocation> {
    let (hour, field) = field.split_first_chunk()?;
    let (header, sealed) = value.split_first_chunk::<VALUE_HEADER_BYTES>()?;
    let (cutoff, digest) = header.split_first_chunk()?;
    Some(StoredRevocation {
        hour: u64::from_be_bytes(*hour),
        field: field.try_into().ok()?,
        rank: u64::from_be_bytes(*cutoff),
        digest: Digest(digest.try_into().ok()?),
        sealed: sealed.to_vec(),
    })
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn a_revocation_is_read_as_the_script_writes_it() {
        let field = [&7_u64.to_be_bytes()[..], &[3; 33]].concat();
        let value = [&9_u64.to_be_bytes()[..], &[4; 16], b"sealed"].concat();
        let read = parse_revocation(&field, &value).unwrap();
        assert_eq!((read.hour, read.field, read.rank), (7, [3; 33], 9));
        assert_eq!((read.digest, &read.sealed[..]), (Digest([4; 16]), &b"sealed"[..]));
        assert!(parse_revocation(&field[..40], &value).is_none());
        assert!(parse_revocation(&[&field[..], &[0]].concat(), &value).is_none());
        assert!(parse_revocation(&field, &value[..23]).is_none());
    }
}
