//! Sends the model's commands to the adapter, and converts the responses of both to one type.

use std::rc::Rc;
use std::time::Duration;

use authmesh_core::ports::{
    Commit, Effect, LeaseOutcome, Log, LogSlice, MemberEntry, Members, PortError, ServerId, Store, StoreRead,
    StoredRevocation, StoredTable,
};
use authmesh_proto::internal::HISTORY_ENTRIES;
use authmesh_proto::log::{LogEntry, Payload};
use authmesh_proto::member::MemberRecord;
use authmesh_proto::revocations::Buckets;
use authmesh_proto::statement::StatementBody;
use authmesh_redis::RedisAdapter;
use authmesh_sim::redis::{self as model, Answer, Element, Op, READ_LIMIT};

/// A response in the types of the ports.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Reply {
    Committed(LogEntry),
    /// A revocation is in the log, but not in the table.
    LogOnly,
    Slice(LogSlice),
    Entries(Vec<LogEntry>),
    Table(StoredTable),
    Value(StoreRead),
    Lock(LeaseOutcome),
    /// Whether a lock was renewed, or replaced by a value.
    Written(bool),
    EpochStarted(bool),
    Members(Vec<MemberEntry>),
    /// Whether a member had a record.
    Listed(bool),
    Done,
    Rejected,
}

impl Reply {
    /// The results of [`Reply::kind`] that a run must see, lest it prove little.
    pub(super) const KINDS: [&str; 12] = [
        "log-only",
        "rejected",
        "committed",
        "no log",
        "lock taken",
        "lock held",
        "value present",
        "written",
        "not written",
        "epoch started",
        "epoch kept",
        "trimmed",
    ];

    pub(super) fn kind(&self) -> &'static str {
        match self {
            Self::LogOnly => "log-only",
            Self::Rejected => "rejected",
            Self::Committed(_) => "committed",
            Self::Lock(LeaseOutcome::NoLog) => "no log",
            Self::Lock(LeaseOutcome::Taken(..)) => "lock taken",
            Self::Lock(LeaseOutcome::Held(_)) => "lock held",
            Self::Lock(LeaseOutcome::Present) => "value present",
            Self::Written(true) => "written",
            Self::Written(false) => "not written",
            Self::EpochStarted(true) => "epoch started",
            Self::EpochStarted(false) => "epoch kept",
            Self::Slice(LogSlice { first, entries, .. })
                if entries
                    .first()
                    .is_some_and(|entry| Some(entry.head.position) == *first && entry.head.previous.is_some()) =>
            {
                "trimmed"
            }
            _ => "other",
        }
    }
}

pub(super) async fn redis_reply(adapter: &RedisAdapter, op: &Op) -> Reply {
    match send(adapter, op.clone()).await {
        Ok(reply) => reply,
        Err(PortError::Partly(_)) => Reply::LogOnly,
        Err(PortError::Unavailable(_)) => Reply::Rejected,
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
        Op::Flush(channel, nonce) => {
            adapter.flush_l2(channel, nonce).await?;
            Reply::Done
        }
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
        Op::Look(name) => Reply::Value(Store::read(adapter, name).await?),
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
        Op::Release { name, nonce } => {
            adapter.release(name, nonce).await?;
            Reply::Done
        }
        Op::Register(origin, record) => Reply::Listed(adapter.register(origin.0.into(), seal(&record)).await?.1),
        Op::List => Reply::Members(adapter.list_current().await?.members),
        Op::IsListed(origin) => Reply::Listed(adapter.is_registered(origin.0.into()).await?),
        Op::Forget(origin) => {
            adapter.forget(origin.0.into()).await?;
            Reply::Done
        }
        Op::StoreOrLock { .. } | Op::InsertIfAbsent { .. } | Op::Hold { .. } | Op::Unhold { .. } => {
            unreachable!("no inserts or holds are generated")
        }
        Op::Marker(..) | Op::Writers => unreachable!("no statistics are generated"),
        Op::ReadStamp(_) | Op::WriteStamp(..) => unreachable!("no stamps are generated"),
        Op::Heads => unreachable!("the head is compared after each command"),
    })
}

/// `has_effect` says whether the command changed the model's data.
pub(super) fn model_reply(op: &Op, answer: Answer, has_effect: bool) -> Reply {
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
        Answer::Looked(head, value) => Reply::Value(StoreRead { head, value }),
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
        Answer::Held(_) => unreachable!("no holds are generated"),
        Answer::Done if matches!(op, Op::Renew { .. } | Op::Replace { .. }) => Reply::Written(has_effect),
        Answer::Done => Reply::Done,
        Answer::Writers(_) => unreachable!("no statistics are generated"),
        Answer::Stamp(..) => unreachable!("no stamps are generated"),
        Answer::Heads(..) => unreachable!("the head is compared after each command"),
    }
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
