//! Checks that all connections to an address lead to the same data.
//!
//! A load balancer can spread connections over unrelated primaries. Each of them passes the probe, but lacks the
//! revocations that were committed to the others. So a node opens several connections before it uses a Redis process
//! for the first time, and compares each later connection with the shared connection.
//!
//! Different values of `run_id` are only a hint, because the other process may be a replica, a node of the same Redis
//! Cluster, or another proxy of a managed service. A test write decides.

use std::hash::{BuildHasher as _, RandomState};

use authmesh_core::ports::PortError;
use authmesh_proto::ident::ServerId;
use redis::Value;
use tokio::task::JoinSet;

use super::poll::{CONCURRENT_CONNECTIONS, UNANIMOUS_CONNECTIONS};
use super::probe::{self, ProbeOutcome};
use super::server::{RedisServer, SharedConnection};
use crate::check::{self, ReplicationId, RunId};
use crate::connect::Connection;
use crate::error::Failure;
use crate::keys::Keys;

const SAMPLE_ROUNDS: usize = UNANIMOUS_CONNECTIONS / CONCURRENT_CONNECTIONS;
/// After a node has found several primaries, it samples every second. A short sample would soon pass by chance.
const SAMPLE_ROUNDS_AFTER_CONFLICT: usize = 8;
/// Uses `HSET` and tolerates a rejected `PEXPIRE`, because the Redis user may lack the permissions for L2.
const WRITE_SCRIPT: &str =
    "#!lua flags=allow-oom\nredis.call('HSET', KEYS[1], 1, 1) redis.pcall('PEXPIRE', KEYS[1], 60000) return 1";

/// What the last sample of connections to an address has found.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum AddressSample {
    #[default]
    Missing,
    OnePrimary {
        run_id: RunId,
        /// Other processes accept commits too, and have the same data.
        has_several_processes: bool,
        /// Every connection has reached this process.
        is_unanimous: bool,
    },
    SeveralPrimaries,
}

impl AddressSample {
    const fn unanimous(run_id: RunId) -> Self {
        Self::OnePrimary {
            run_id,
            has_several_processes: false,
            is_unanimous: true,
        }
    }
}

/// How the server of one connection relates to the server of another.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Relation {
    SameProcess,
    SameData,
    /// Both accept commits for the same key, and one does not see the writes of the other.
    Unrelated,
    /// One of them accepts no commits for the key, so no proof can rest on it.
    NotBothPrimaries,
}

/// The error for a request of the node's own. `Unknown` would mean that a caller's request may have run.
pub(super) fn setup_error(failure: Failure) -> PortError {
    match failure.error {
        PortError::Unknown(text) => PortError::Unavailable(text),
        error => error,
    }
}

impl RedisServer {
    pub(super) fn leads_to_several_primaries(&self) -> bool {
        *self.address_sample().lock() == AddressSample::SeveralPrimaries
    }

    pub(super) fn leads_only_to(&self, process: RunId) -> bool {
        *self.address_sample().lock() == AddressSample::unanimous(process)
    }

    fn has_several_processes(&self) -> bool {
        matches!(
            *self.address_sample().lock(),
            AddressSample::OnePrimary {
                has_several_processes: true,
                ..
            }
        )
    }

    /// The ID of the server that has passed a probe. It is unknown behind several proxies, which may each report their
    /// own. `run_id` cannot stand in for `master_replid`, because a hosted service may keep it in a failover.
    pub(super) fn server_id(&self, probe: &ProbeOutcome) -> ServerId {
        match probe {
            ProbeOutcome::Passed {
                replication_id: Some(id),
                ..
            } if !self.has_several_processes() => {
                let mut random_bits = [0; 8];
                hex::decode_to_slice(&id[..16], &mut random_bits)
                    .map_or(ServerId::UNKNOWN, |()| ServerId(u64::from_be_bytes(random_bits)))
            }
            _ => ServerId::UNKNOWN,
        }
    }

    /// Takes over the result of a poll, so that the first connection needs no sample of its own.
    pub(super) fn record_only_process(&self, process: RunId) {
        let mut sample = self.address_sample().lock();
        if *sample == AddressSample::Missing {
            *sample = AddressSample::unanimous(process);
        }
    }

    /// Fails if the address leads to several unrelated primaries. `connection` is about to become the shared
    /// connection, and leads to the process `run_id`.
    pub(super) async fn sample_address(&self, connection: &Connection, run_id: RunId) -> Result<(), PortError> {
        let last_sample = *self.address_sample().lock();
        let had_conflict = match last_sample {
            AddressSample::OnePrimary { run_id: known, .. } if known == run_id => return Ok(()),
            AddressSample::SeveralPrimaries => true,
            // A Redis Cluster announces one address for each process. Only a configured address can be ambiguous.
            _ if !self.config().seeds.contains(self.address()) => return Ok(()),
            _ => false,
        };

        let rounds = if had_conflict {
            SAMPLE_ROUNDS_AFTER_CONFLICT
        } else {
            SAMPLE_ROUNDS
        };
        let mut has_several_processes = false;
        let mut is_unanimous = true;
        for _ in 0..rounds {
            let mut comparisons = JoinSet::new();
            for _ in 0..CONCURRENT_CONNECTIONS {
                let server = self.clone();
                let connection = connection.clone();
                comparisons.spawn(async move {
                    let other = server.open_unchecked().await?;
                    server.compare(&connection, run_id, &other).await
                });
            }

            let relations = comparisons.join_all().await;
            if relations.contains(&Ok(Relation::Unrelated)) {
                *self.address_sample().lock() = AddressSample::SeveralPrimaries;
                return Err(PortError::Refused(check::several_primaries_error(self.peer())));
            }
            has_several_processes |= relations.contains(&Ok(Relation::SameData));
            is_unanimous &= relations.iter().all(|relation| *relation == Ok(Relation::SameProcess));
            // A failed connection, as near `maxclients`, neither shows a conflict nor ends one.
            if had_conflict && let Some(error) = relations.into_iter().find_map(Result::err) {
                return Err(error);
            }
        }

        *self.address_sample().lock() = AddressSample::OnePrimary {
            run_id,
            has_several_processes,
            is_unanimous,
        };
        Ok(())
    }

    /// Fails if a new connection leads to a primary that is unrelated to the server of the shared connection. The
    /// next sample then shows whether the address has moved, or leads to both.
    pub(super) async fn check_new_connection(
        &self,
        shared: &SharedConnection,
        connection: &Connection,
    ) -> Result<(), PortError> {
        let Some(run_id) = shared.facts.run_id else {
            return Ok(());
        };
        if self.compare(&shared.connection.redis, run_id, connection).await? != Relation::Unrelated {
            return Ok(());
        }
        let mut sample = self.address_sample().lock();
        if *sample != AddressSample::SeveralPrimaries {
            *sample = AddressSample::Missing;
        }
        drop(sample);
        Err(self.leave_server(shared))
    }

    /// Fails if a proxy has moved the shared connection to another process without closing it. `replication_id` is
    /// from the last reply on that connection. It also changes within a process, so a new one is only a hint.
    pub(super) async fn check_same_process(
        &self,
        shared: &SharedConnection,
        replication_id: Option<ReplicationId>,
    ) -> Result<(), PortError> {
        if self.has_several_processes() || replication_id == shared.facts.replication_id {
            return Ok(());
        }
        let info = self.read_info(&shared.connection.redis, "server").await?;
        if check::run_id(&info) != shared.facts.run_id {
            return Err(self.leave_server(shared));
        }
        self.update_shared(shared, |open| open.facts.replication_id = replication_id);
        Ok(())
    }

    /// Whether the server of `connection` is the one that rejects new connections to the address, as at `maxclients`.
    /// That shows that the address has not moved. The error of a rejected connection would not show who sent it.
    pub(super) async fn rejects_connections_to_address(&self, connection: &Connection) -> bool {
        let count_rejections = async || check::rejected_connections(&self.read_info(connection, "stats").await.ok()?);
        let Some(before) = count_rejections().await else {
            return false;
        };
        self.open_unchecked().await.is_err() && count_rejections().await > Some(before)
    }

    fn leave_server(&self, shared: &SharedConnection) -> PortError {
        self.discard(shared);
        PortError::Unavailable(format!("{} now leads to another server; reconnecting", self.peer()))
    }

    /// `run_id` is the process of `first`.
    async fn compare(&self, first: &Connection, run_id: RunId, second: &Connection) -> Result<Relation, PortError> {
        if check::run_id(&self.read_info(second, "server").await?) == Some(run_id) {
            return Ok(Relation::SameProcess);
        }
        let keys = Keys::new(&self.config().prefix, &self.config().cluster)
            .map_err(|error| PortError::Refused(error.to_string()))?;
        let key = keys.identity_test(RandomState::new().hash_one(run_id));
        let mut write = redis::pipe();
        let mut read = redis::pipe();
        let mut delete = redis::pipe();
        write.cmd("EVAL").arg(WRITE_SCRIPT).arg(1).arg(&key);
        for command in probe::commands(&key) {
            read.add_command(command);
        }
        read.cmd("EXISTS").arg(&key);
        delete.cmd("DEL").arg(&key);

        self.exchange(&mut first.clone(), &mut write)
            .await
            .map_err(setup_error)?;
        let read = self.exchange(&mut second.clone(), &mut read).await;
        let deletion = self
            .exchange(&mut first.clone(), &mut delete)
            .await
            .map_err(setup_error)?;

        // Only a key that is still there has existed during the read. The write may also have been rejected.
        let was_written = matches!(deletion[..], [Ok(Value::Int(1))]);
        let Ok([script, role, Ok(Value::Int(count))]) = <[_; 3]>::try_from(read.map_err(setup_error)?) else {
            return Ok(Relation::NotBothPrimaries);
        };
        let is_cluster = false;
        Ok(match probe::evaluate(self.peer(), is_cluster, script, role) {
            ProbeOutcome::Passed { .. } if count == 1 => Relation::SameData,
            ProbeOutcome::Passed { .. } if was_written => Relation::Unrelated,
            _ => Relation::NotBothPrimaries,
        })
    }

    /// One section of `INFO`. It is empty if the server replies with an error.
    async fn read_info(&self, connection: &Connection, section: &str) -> Result<String, PortError> {
        let mut pipeline = redis::pipe();
        pipeline.cmd("INFO").arg(section);
        let mut replies = self
            .exchange(&mut connection.clone(), &mut pipeline)
            .await
            .map_err(setup_error)?;
        let info = replies.pop().and_then(|info| redis::from_redis_value(info.ok()?).ok());
        Ok(info.unwrap_or_default())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_setup_never_says_that_the_callers_request_may_have_run() {
        let setup = |error| setup_error(Failure::from(error));
        let text = || "no reply".to_owned();
        assert_eq!(setup(PortError::Unknown(text())), PortError::Unavailable(text()));
        assert_eq!(setup(PortError::Refused(text())), PortError::Refused(text()));
    }
}
