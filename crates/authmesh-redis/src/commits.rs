//! Runs the scripts that commit a statement, and parses their replies.
//!
//! A full commit appends to the log of a channel, and also adds a revocation to the channel's table or deletes one
//! cached value. While Redis Cluster migrates the channel's hash slot, a script with several keys can fail, so the
//! commit falls back to a log-only entry.

use std::time::Duration;

use authmesh_core::ports::{Commit, CommitResponse, Effect, PortError, StoredRevocation};
use authmesh_proto::ident::{ChannelId, Nonce};
use authmesh_proto::log::LogEntry;
use redis::Value;
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::RedisAdapter;
use crate::address::Address;
use crate::error;
use crate::link::{Call, RouteError, RoutedReply, SlotId};
use crate::reply::{array, bytes, number, unreadable};

/// Retry limits for a full commit (log and table) while its slot migrates. After that, only the log is written.
const FULL_COMMIT_TRIES: u32 = 3;
const FULL_COMMIT_TIMEOUT: Duration = Duration::from_millis(100);
const FULL_COMMIT_PAUSE: Duration = Duration::from_millis(30);

pub(crate) type Outcome = Result<CommitResponse, PortError>;

enum Reply {
    Appended {
        entry: LogEntry,
        is_published: bool,
    },
    /// The log is missing, or is not in the expected epoch. Nothing was done.
    NoHead,
    /// The script did nothing, or stopped halfway.
    Failed(String),
}

/// The buckets of the revocation table whose Redis keys a script gets.
#[derive(Clone, Copy, PartialEq, Eq)]
enum BucketKeys {
    Changed,
    All,
}

impl RedisAdapter {
    /// Sends a script call for each channel's commits to `primary`, in one round trip. Returns the outcomes of each
    /// call, or `None` if it has done nothing, and needs [`Self::commit_batch`].
    pub(crate) async fn commit_in_pipeline(
        &self,
        primary: Option<&Address>,
        batches: &[&[Commit]],
    ) -> Vec<Option<Vec<Outcome>>> {
        let scripts: Option<Vec<_>> = batches
            .iter()
            .map(|commits| self.commit_script(commits, BucketKeys::Changed))
            .collect();
        let Some((primary, scripts)) = primary.zip(scripts) else {
            return vec![None; batches.len()];
        };

        let replies = self.link().commit_all(primary, &scripts).await;
        let mut results = Vec::with_capacity(batches.len());
        for (commits, reply) in batches.iter().zip(replies) {
            let outcomes = match reply {
                Ok(Some(routed)) => self.parse_commits(commits, routed).await,
                Ok(None) => Ok(None),
                Err(error) => Err(error),
            };
            results.push(outcomes.unwrap_or_else(|error| Some(vec![Err(error); commits.len()])));
        }
        results
    }

    /// Commits statements of one channel in order, in one script call. A failed statement does not affect the others.
    /// If Redis does not reply, the outcome of every statement is unknown.
    pub(crate) async fn commit_batch(&self, commits: Vec<Commit>) -> Vec<Outcome> {
        match self.commit_full(&commits).await {
            Ok(outcomes) => outcomes,
            Err(RouteError::Error(error)) => commits.iter().map(|_| Err(error.clone())).collect(),
            // The batch's keys are split between two servers, but those of a single commit may be on one.
            Err(RouteError::Migrating) => self.commit_each(commits).await,
        }
    }

    /// Commits each statement in its own call, concurrently.
    async fn commit_each(&self, commits: Vec<Commit>) -> Vec<Outcome> {
        let mut outcomes: Vec<Outcome> = commits
            .iter()
            .map(|_| Err(PortError::Unknown("the process is shutting down".into())))
            .collect();
        let mut tasks = JoinSet::new();
        for (index, commit) in commits.into_iter().enumerate() {
            let adapter = self.clone();
            tasks.spawn(async move { (index, adapter.commit_alone(&commit).await) });
        }

        while let Some(result) = tasks.join_next().await {
            if let Ok((index, outcome)) = result
                && let Some(target) = outcomes.get_mut(index)
            {
                *target = outcome;
            }
        }
        outcomes
    }

    /// Commits one statement. Falls back to a log-only entry while the slot migrates.
    async fn commit_alone(&self, commit: &Commit) -> Outcome {
        let start = Instant::now();
        for tries in 1.. {
            match self.commit_full(std::slice::from_ref(commit)).await {
                Ok(outcomes) => {
                    let outcome = outcomes.into_iter().next();
                    return outcome.unwrap_or_else(|| Err(unreadable(self.link().peer())));
                }
                Err(RouteError::Error(error)) => return Err(error),
                Err(RouteError::Migrating) if tries < FULL_COMMIT_TRIES && start.elapsed() < FULL_COMMIT_TIMEOUT => {
                    tokio::time::sleep(FULL_COMMIT_PAUSE).await;
                }
                Err(RouteError::Migrating) => break,
            }
        }
        self.commit_log_only(commit).await
    }

    async fn commit_full(&self, commits: &[Commit]) -> Result<Vec<Outcome>, RouteError> {
        if let Some(outcomes) = self.commit_once(commits, BucketKeys::Changed).await? {
            return Ok(outcomes);
        }
        // Each log entry carries a digest of the table, which is normally derived from that of the previous entry. The
        // log is empty, so the script has to compute the digest from the whole table.
        let outcomes = self.commit_once(commits, BucketKeys::All).await?;
        Ok(outcomes.ok_or_else(|| unreadable(self.link().peer()))?)
    }

    /// Calls the script once. If the log is empty, it needs all buckets. Without them it does nothing, and this
    /// returns `None`.
    async fn commit_once(&self, commits: &[Commit], buckets: BucketKeys) -> Result<Option<Vec<Outcome>>, RouteError> {
        let Some((slot, script)) = self.commit_script(commits, buckets) else {
            return Ok(Some(Vec::new()));
        };
        let routed = self.link().commit(slot, &script).await?;
        Ok(self.parse_commits(commits, routed).await?)
    }

    /// `None`: there are no commits.
    fn commit_script(&self, commits: &[Commit], buckets: BucketKeys) -> Option<(SlotId, Call<'_>)> {
        let &Commit {
            channel,
            birth: first_epoch,
            ..
        } = commits.first()?;

        let keys = self.keys();
        // `commit.lua` documents the order of the keys and arguments.
        let mut script = self.scripts().commit.call().key(keys.log(channel));
        script = script.keys(commits.iter().map(|commit| match &commit.effect {
            Effect::Drop(name) => keys.entry(name),
            Effect::Mark(revocation) => keys.bucket(channel, revocation.hour),
        }));
        if buckets == BucketKeys::All {
            script = script.keys(keys.buckets(channel));
        }
        let now = commits.iter().map(|commit| commit.now).min().unwrap_or_default();
        script = script
            .arg([channel.number()])
            .number(self.link().config().log_entries)
            .arg(first_epoch.as_bytes())
            .arg(keys.notification(channel))
            .number(now / 3600); // Revocations expire by the hour.
        for commit in commits {
            script = script.arg(commit.nonce.as_bytes()).arg(&commit.statement);
            script = match &commit.effect {
                Effect::Drop(_) => script.arg("").arg(""),
                Effect::Mark(revocation) => script.arg(bucket_field(revocation)).arg(bucket_value(revocation)),
            };
        }
        Some((SlotId::for_channel(channel), script))
    }

    /// `None`: the script has done nothing, because it needs all buckets.
    async fn parse_commits(&self, commits: &[Commit], routed: RoutedReply) -> Result<Option<Vec<Outcome>>, PortError> {
        let unreadable = || unreadable(self.link().peer());
        let channel = commits.first().ok_or_else(unreadable)?.channel;
        let replies = array(routed.value).ok_or_else(unreadable)?;
        if matches!(&replies[..], [Value::BulkString(no_head)] if no_head == b"N") {
            return Ok(None);
        }
        if replies.len() != commits.len() {
            return Err(unreadable());
        }
        let replies = replies
            .into_iter()
            .map(parse_reply)
            .collect::<Option<Vec<_>>>()
            .ok_or_else(unreadable)?;

        self.ensure_published(channel, &replies, routed.is_importing).await;
        let outcomes = replies.into_iter().map(|reply| match reply {
            Reply::Appended { entry, .. } => Ok(CommitResponse {
                entry,
                replicas: routed.replicas,
            }),
            Reply::Failed(text) => Err(error::from_commit_reply(self.link().peer(), &text)),
            Reply::NoHead => Err(unreadable()),
        });
        Ok(Some(outcomes.collect()))
    }

    /// Commits only to the log, by a script with one key, which Redis accepts while the slot is moving.
    async fn commit_log_only(&self, commit: &Commit) -> Outcome {
        let channel = commit.channel;
        let migrating = || PortError::Unavailable(open_slot_message(SlotId::for_channel(channel)));
        let is_revocation = matches!(commit.effect, Effect::Mark(_));
        // After a log-only entry, only a full commit can make progress.
        if is_revocation && commit.bare_done {
            return Err(migrating());
        }

        let committed = self
            .append_log_only(channel, commit.nonce, &commit.statement)
            .await?
            .ok_or_else(migrating)?;

        if is_revocation {
            return Err(PortError::Partly(open_slot_message(SlotId::for_channel(channel))));
        }
        // A key invalidation needs nothing more, because a log-only entry invalidates all of the channel's entries in
        // L2.
        Ok(committed)
    }

    /// `None`: the channel has no log.
    pub(crate) async fn append_log_only(
        &self,
        channel: ChannelId,
        nonce: Nonce,
        statement: &[u8],
    ) -> Result<Option<CommitResponse>, PortError> {
        let keys = self.keys();
        let script = self
            .scripts()
            .log_only
            .call()
            .key(keys.log(channel))
            .arg([channel.number()])
            .number(self.link().config().log_entries)
            .arg(nonce.as_bytes())
            .arg(keys.notification(channel))
            .arg(statement);
        let routed = self.link().commit(SlotId::for_channel(channel), &script).await?;
        self.parse_append(channel, routed).await
    }

    /// Parses the reply of a script that appends one entry. `None`: the script did nothing.
    pub(crate) async fn parse_append(
        &self,
        channel: ChannelId,
        routed: RoutedReply,
    ) -> Result<Option<CommitResponse>, PortError> {
        let reply = parse_reply(routed.value).ok_or_else(|| unreadable(self.link().peer()))?;
        self.ensure_published(channel, std::slice::from_ref(&reply), routed.is_importing)
            .await;
        match reply {
            Reply::Appended { entry, .. } => Ok(Some(CommitResponse {
                entry,
                replicas: routed.replicas,
            })),
            Reply::NoHead => Ok(None),
            Reply::Failed(text) => Err(error::from_commit_reply(self.link().peer(), &text)),
        }
    }

    /// Notes if the script could not publish its notifications. With `is_importing`, the script ran on a server that
    /// does not own the slot yet, so this publishes them again at the owner, which has the subscribers.
    async fn ensure_published(&self, channel: ChannelId, replies: &[Reply], is_importing: bool) {
        let entries = replies.iter().filter_map(|reply| match reply {
            Reply::Appended { entry, is_published } => Some((entry, *is_published)),
            Reply::NoHead | Reply::Failed(_) => None,
        });
        if is_importing {
            for (entry, _) in entries.clone() {
                let mut publish = redis::cmd("SPUBLISH");
                publish.arg(self.keys().notification(channel)).arg(entry.encode());
                if let Err(error) = self.link().command(SlotId::for_channel(channel), &publish).await {
                    tracing::debug!(%channel, %error, "the pub/sub message was not published; nodes will find the entry when they poll the log");
                }
            }
        }
        if entries.clone().any(|(_, is_published)| !is_published) {
            let error = format!("{} stored a commit, but rejected its SPUBLISH", self.link().peer());
            self.0.pubsub_errors.lock().publish = Some(error);
        }
    }
}

pub(crate) fn open_slot_message(slot: SlotId) -> String {
    format!(
        "hash slot {} of the Redis Cluster is open, because it is moving to another server. If no resharding is \
         running, close it with `redis-cli --cluster fix`",
        slot.number()
    )
}

/// The first element is the status: `N` for no head, `A` for appended, `E` for an error.
fn parse_reply(value: Value) -> Option<Reply> {
    let mut parts = array(value)?.into_iter();
    match &bytes(parts.next()?)?[..] {
        b"N" => Some(Reply::NoHead),
        b"A" => Some(Reply::Appended {
            entry: LogEntry::decode(&bytes(parts.next()?)?).ok()?,
            is_published: number(&parts.next()?)? == 1,
        }),
        b"E" => Some(Reply::Failed(
            String::from_utf8_lossy(&bytes(parts.next()?)?).into_owned(),
        )),
        _ => None,
    }
}

/// The hash field of a revocation. It starts with the hour of its expiry.
pub(crate) fn bucket_field(revocation: &StoredRevocation) -> Vec<u8> {
    [&revocation.hour.to_be_bytes()[..], &revocation.field].concat()
}

/// The value of that hash field. Of two revocations for one field, the later cutoff stays.
pub(crate) fn bucket_value(revocation: &StoredRevocation) -> Vec<u8> {
    [
        &revocation.not_before().to_be_bytes()[..],
        revocation.digest.as_bytes(),
        &revocation.sealed,
    ]
    .concat()
}
