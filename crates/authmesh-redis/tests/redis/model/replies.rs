//! Sends the model's commands to the adapter, and converts the responses of both to one type.

use std::rc::Rc;
use std::time::{Duration, UNIX_EPOCH};

use authmesh_core::ports::{
    Commit, Effect, HoldOutcome, LeaseOutcome, Log, LogSlice, MemberEntry, Members, PortError, ServerId, Store,
    StoredRevocation, StoredTable,
};
use authmesh_proto::internal::HISTORY_ENTRIES;
use authmesh_proto::log::{Head, LogEntry, Payload};
use authmesh_proto::member::MemberRecord;
use authmesh_proto::record::{Content, Stored};
use authmesh_proto::revocations::Buckets;
use authmesh_proto::statement::StatementBody;
use authmesh_redis::RedisAdapter;
use authmesh_sim::redis::{self as model, Answer, Element, Op, READ_LIMIT};

use crate::fixture::LONG_TTL;

/// A response in the types of the ports.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Reply {
    Committed(LogEntry),
    /// A revocation is in the log, but not in the table.
    LogOnly,
    Slice(LogSlice),
    Entries(Vec<LogEntry>),
    Table(StoredTable),
    Heads(Vec<Option<Head>>),
    Stamp(ServerId),
    Value(Option<Head>, Option<Vec<u8>>),
    Hold(HoldOutcome),
    Lock(LeaseOutcome),
    /// Whether a lock was renewed, or a value was stored.
    Written(bool),
    EpochStarted(bool),
    /// The members' records, or the writers' markers.
    Members(Vec<MemberEntry>),
    /// Whether a member had a record.
    Listed(bool),
    Done,
    Rejected,
}

pub(super) async fn redis_reply(adapter: &RedisAdapter, op: &Op) -> Reply {
    match send(adapter, op.clone()).await {
        Ok(reply) => reply,
        Err(PortError::Partly(_)) => Reply::LogOnly,
        Err(PortError::Unavailable(_)) => Reply::Rejected,
        Err(PortError::Refused(_)) if matches!(op, Op::InsertIfAbsent { .. }) => Reply::Rejected,
        Err(error) => panic!("{op:?}: {error}"),
    }
}

async fn send(adapter: &RedisAdapter, op: Op) -> Result<Reply, PortError> {
    let nanos = Duration::from_nanos;
    Ok(match op {
        Op::Commit {
            statement,
            nonce,
            first_epoch,
            announced,
            wall,
            key,
        } => {
            let commit = Commit {
                channel: statement.id.channel,
                nonce,
                birth: first_epoch,
                now: wall,
                effect: match &statement.body {
                    StatementBody::KeyInvalidation(name) => Effect::Drop(*name),
                    StatementBody::Revocation(revocation) => {
                        Effect::Mark(to_stored_revocation(&Element::new(revocation, key)))
                    }
                },
                statement: statement.encode(),
                bare_done: announced,
            };
            Reply::Committed(adapter.commit(commit).await?.entry)
        }
        Op::StartEpoch {
            channel,
            expected,
            epoch,
            nonce,
        } => Reply::EpochStarted(adapter.mint(channel, expected, epoch, nonce).await?),
        Op::Flush(channel, nonce) => adapter.flush_l2(channel, nonce).await.map(|()| Reply::Done)?,
        Op::History(channel, until) => Reply::Entries(adapter.read_until(channel, until, HISTORY_ENTRIES).await?),
        // The model's channel does not know its server.
        Op::Read(channel, from) => Reply::Slice(LogSlice {
            server: ServerId::UNKNOWN,
            ..Log::read(adapter, channel, from, READ_LIMIT).await?
        }),
        Op::Load(channel) => {
            let mut table = adapter.load(channel, None).await?;
            table
                .marks
                .sort_by_key(|revocation| (revocation.hour, revocation.field));
            table.server = ServerId::UNKNOWN;
            Reply::Table(table)
        }
        Op::Reseal { channel, elements, key } => {
            let replace = |old: Element| {
                (
                    to_stored_revocation(&old),
                    to_stored_revocation(&Element { key, ..old }).sealed,
                )
            };
            let elements = elements.into_iter().map(replace).collect();
            adapter.reseal(channel, elements).await?;
            Reply::Done
        }
        Op::Look(name) => {
            let read = Store::read(adapter, name).await?;
            to_value(read.head, read.value, UNIX_EPOCH.elapsed().unwrap())
        }
        Op::Lock {
            name,
            nonce,
            outdated,
            ttl,
        } => Reply::Lock(adapter.lease(name, nonce, outdated, nanos(ttl)).await?),
        Op::Renew { name, nonce, ttl } => Reply::Written(adapter.renew(name, nonce, nanos(ttl)).await?),
        Op::Store {
            name,
            nonce,
            value,
            ttl,
        } => Reply::Written(adapter.store(name, nonce, value, nanos(ttl)).await?),
        Op::Replace {
            name,
            old_record,
            value,
            ttl,
        } => Reply::Written(adapter.replace(name, old_record, value, nanos(ttl)).await?),
        Op::Release { name, nonce } => adapter.release(name, nonce).await.map(|()| Reply::Done)?,
        Op::Register(origin, record) => Reply::Listed(adapter.register(origin.0.into(), seal(&record)).await?.1),
        Op::List => Reply::Members(adapter.list_current().await?.members),
        Op::IsListed(origin) => Reply::Listed(adapter.is_registered(origin.0.into()).await?),
        Op::Forget(origin) => adapter.forget(origin.0.into()).await.map(|()| Reply::Done)?,
        Op::StoreOrLock {
            name,
            nonce,
            lock_ttl,
            head,
            value,
            ttl,
        } => {
            let store = adapter.store_or_lease(name, head, value, nanos(ttl), nonce, nanos(lock_ttl));
            store.await?.map_or(Reply::Written(true), Reply::Lock)
        }
        Op::InsertIfAbsent {
            name,
            replaces,
            value,
            ttl,
            ..
        } => Reply::Written(adapter.insert_if_absent(name, value, replaces, nanos(ttl)).await?),
        Op::Hold { name, nonce, ttl } => Reply::Hold(adapter.hold(name, nonce, nanos(ttl)).await?),
        Op::Unhold { name, nonce } => adapter.unhold(name, nonce).await.map(|()| Reply::Done)?,
        // A marker is a flag in a node's encrypted statistics. Empty statistics stand in for those without the flag.
        Op::Marker(origin, version) => {
            let statistics = version.map_or(Vec::new(), Vec::from);
            adapter.publish_figures(origin.0.into(), statistics).await?;
            Reply::Done
        }
        Op::Writers => {
            let statistics = adapter.figures().await?.into_iter();
            Reply::Members(statistics.filter(|entry| !entry.sealed.is_empty()).collect())
        }
        Op::ReadStamp(channel) => Reply::Stamp(adapter.read_stamp(channel).await?.stamp),
        Op::WriteStamp(channel, server) => adapter.write_stamp(channel, server).await.map(|()| Reply::Done)?,
        Op::Heads => Reply::Heads(adapter.heads().await?.heads),
    })
}

/// `has_effect` says whether the command changed the model's data. `now` is the model's clock.
pub(super) fn model_reply(op: &Op, answer: Answer, has_effect: bool, now: Duration) -> Reply {
    let to_log_entries = |entries: &[Rc<model::Entry>]| entries.iter().map(|entry| to_log_entry(entry)).collect();
    match answer {
        Answer::Committed(entry) => match &entry.payload {
            model::Payload::Statement {
                statement,
                whole: false,
            } if matches!(statement.body, StatementBody::Revocation(_)) => Reply::LogOnly,
            _ => Reply::Committed(to_log_entry(&entry)),
        },
        Answer::Slice(slice) => Reply::Slice(LogSlice {
            head: slice.head,
            first: slice.first,
            entries: to_log_entries(&slice.entries),
            server: slice.server,
        }),
        Answer::History(entries) => Reply::Entries(to_log_entries(&entries)),
        Answer::Table(table) => Reply::Table(StoredTable {
            head: table.head,
            marks: table.revocations.iter().map(to_stored_revocation).collect(),
            equal_buckets: Buckets::NONE,
            bare: to_log_entries(&table.log_only),
            server: table.server,
        }),
        Answer::Looked(head, value) => to_value(head, value, now),
        Answer::Locked(outcome) => Reply::Lock(outcome),
        Answer::Members(members, _) => {
            let entries = members.iter().map(|(origin, record)| MemberEntry {
                id: origin.0.into(),
                sealed: seal(record),
            });
            Reply::Members(entries.collect())
        }
        Answer::Listed(is_listed) | Answer::Registered(is_listed, _) => Reply::Listed(is_listed),
        Answer::EpochStarted(has_started) => Reply::EpochStarted(has_started),
        Answer::Written(is_written) => Reply::Written(is_written),
        Answer::Held(outcome) => Reply::Hold(outcome),
        Answer::Done if matches!(op, Op::Renew { .. } | Op::Replace { .. }) => Reply::Written(has_effect),
        Answer::Done => Reply::Done,
        Answer::Writers(writers) => {
            let entries = writers.iter().map(|writer| MemberEntry {
                id: writer.origin.0.into(),
                sealed: writer.version.into(),
            });
            Reply::Members(entries.collect())
        }
        Answer::Stamp(_, stamp) => Reply::Stamp(stamp),
        Answer::Heads(heads, _) => Reply::Heads(heads.into_iter().map(|(_, head)| head).collect()),
    }
}

/// Redis and the model have different clocks, so the end of each hold becomes the nearest number of `LONG_TTL`s left.
fn to_value(head: Option<Head>, mut value: Option<Vec<u8>>, now: Duration) -> Reply {
    if let Some(Ok(mut stored)) = value.as_deref().map(Stored::decode)
        && let Content::Hold(holders) = &mut stored.content
    {
        for holder in holders {
            let left = Duration::from_millis(holder.until).saturating_sub(now);
            holder.until = left.div_duration_f64(LONG_TTL).round() as u64;
        }
        value = Some(stored.encode());
    }
    Reply::Value(head, value)
}

fn to_log_entry(entry: &model::Entry) -> LogEntry {
    LogEntry {
        channel: entry.channel,
        head: entry.head,
        payload: match &entry.payload {
            model::Payload::Statement { statement, whole: true } => Payload::Statement(statement.encode()),
            model::Payload::Statement { statement, .. } => Payload::Bare(statement.encode()),
            model::Payload::NewEpoch => Payload::Mint,
            model::Payload::Flush => Payload::Bare(Vec::new()),
        },
    }
}

/// Redis never decrypts, so the key's number and the plain revocation stand in for the ciphertext.
fn to_stored_revocation(element: &Element) -> StoredRevocation {
    StoredRevocation {
        hour: element.revocation.expires / 3600,
        field: element.revocation.key.field(),
        rank: element.revocation.not_before,
        digest: element.digest,
        sealed: [vec![element.key], element.revocation.pack()].concat(),
    }
}

fn seal(record: &MemberRecord) -> Vec<u8> {
    record.sequence.to_be_bytes().into()
}
