//! Probes whether a server is a primary: checks that it would accept a write, before a node trusts a read from it.
//!
//! A demoted server keeps its clients and still serves reads, from stale data. So every read that proves that a node is
//! up to date follows a script that declares writes but makes none. Redis runs that script only if it would accept a
//! commit. The script must come first: otherwise a lagging replica could serve the read and be promoted before the
//! script runs.
//!
//! `ROLE` or `INFO` alone would not detect a primary that rejects writes, and a real write would be replicated.

use authmesh_core::ports::PortError;
use redis::{Cmd, Value};

use crate::address::Address;
use crate::check::{self, ReplicationId};
use crate::error::CallError;
use crate::reply::unreadable;

/// The shebang without `no-writes` declares that the script writes. It has `allow-oom` because commits have that flag.
const SCRIPT: &str = "#!lua flags=allow-oom\nreturn 1";

pub(super) const COMMAND_COUNT: usize = 2;

#[derive(Debug)]
pub(super) enum ProbeOutcome {
    /// The server is a primary that accepts commits.
    Passed {
        replicas: u32,
        has_live_replica: bool,
        replication_id: Option<ReplicationId>,
    },
    /// Another server serves the slot of the probe. That says nothing about the other slots.
    Moved(Address),
    /// The server does not accept commits.
    Refused {
        error: PortError,
        /// The server has become a replica, so its connections must be replaced.
        demoted: bool,
    },
}

/// `key` must be in a slot of the server.
pub(super) fn script(key: &str) -> Cmd {
    let mut script = redis::cmd("EVAL");
    script.arg(SCRIPT).arg(1).arg(key);
    script
}

/// The probe script by its hash, for a server that has cached it.
pub(super) fn by_hash(key: &str) -> Cmd {
    let mut script = redis::cmd("EVALSHA");
    script.arg(redis::Script::new(SCRIPT).get_hash()).arg(1).arg(key);
    script
}

/// The commands that precede a read. They include a role check, because a replica can be configured to accept writes.
pub(super) fn commands(key: &str) -> [Cmd; COMMAND_COUNT] {
    let mut role = redis::cmd("INFO");
    role.arg("replication");
    [script(key), role]
}

/// Interprets the replies to [`commands`]. `peer` names the server in error messages.
pub(super) fn evaluate(
    peer: &str,
    is_cluster: bool,
    script: Result<Value, CallError>,
    role: Result<Value, CallError>,
) -> ProbeOutcome {
    let reject = |error| ProbeOutcome::Refused { error, demoted: false };
    match script {
        Ok(Value::Int(1)) => {}
        // The slot is migrating away from this server, which only happens to a primary.
        Err(CallError::Ask(_)) if is_cluster => {}
        Err(CallError::Moved(to)) => return ProbeOutcome::Moved(to),
        Err(CallError::Failed(failure)) => {
            return ProbeOutcome::Refused {
                error: failure.error,
                // Among error replies, only `READONLY` sets this flag, and only a replica sends that.
                demoted: failure.is_connection_broken,
            };
        }
        Err(_) => {
            return reject(PortError::Unavailable(format!(
                "{peer}: the slot is moving to another node"
            )));
        }
        Ok(_) => return reject(unreadable(peer)),
    }

    match role.map(redis::from_redis_value::<String>) {
        Ok(Ok(info)) if check::is_primary(&info) => ProbeOutcome::Passed {
            replicas: check::replicas(&info),
            has_live_replica: check::listed_replicas(&info).any(|replica| replica.is_live()),
            replication_id: check::replication_id(&info),
        },
        Ok(Ok(_)) => ProbeOutcome::Refused {
            error: PortError::Unavailable(format!(
                "{peer} is a writable replica, whose data may be out of date: connect to the primary"
            )),
            demoted: true,
        },
        Err(CallError::Failed(failure)) => reject(failure.error),
        Ok(Err(_)) | Err(_) => reject(unreadable(peer)),
    }
}

#[cfg(test)]
mod tests {

    use redis::{ServerError, parse_redis_value};

    use super::*;
    use crate::error;

    fn parse_error(text: &str) -> CallError {
        let Ok(Value::ServerError(error)) = parse_redis_value(format!("-{text}\r\n").as_bytes()) else {
            panic!("{text}");
        };
        let error: ServerError = error;
        error::from_reply(&Address::new("r", 1), &error)
    }

    fn probe(cluster: bool, script: Result<Value, &str>, role: &str) -> ProbeOutcome {
        let info = Value::BulkString(format!("# Replication\r\nrole:{role}\r\nconnected_slaves:2\r\n").into());
        evaluate("r", cluster, script.map_err(parse_error), Ok(info))
    }

    #[test]
    fn probe_passes_only_on_a_writable_primary() {
        let one = || Ok(Value::Int(1));
        assert!(matches!(
            probe(false, one(), "master"),
            ProbeOutcome::Passed { replicas: 2, .. }
        ));
        assert!(matches!(
            probe(true, Err("ASK 115 b:2"), "master"),
            ProbeOutcome::Passed { .. }
        ));
        assert!(matches!(
            probe(true, Err("MOVED 115 b:2"), "master"),
            ProbeOutcome::Moved(_)
        ));
        for (cluster, script, role, demoted) in [
            (false, one(), "slave", true),
            (
                false,
                Err("READONLY You can't write against a read only replica."),
                "slave",
                true,
            ),
            (
                false,
                Err("NOREPLICAS Not enough good replicas to write."),
                "master",
                false,
            ),
            (false, Err("MISCONF Redis is configured to save"), "master", false),
            (true, Err("CLUSTERDOWN The cluster is down"), "master", false),
            (false, Err("ASK 115 b:2"), "master", false),
            (false, Ok(Value::Int(2)), "master", false),
            (false, Ok(Value::Nil), "master", false),
        ] {
            let what = format!("{script:?} {role}");
            match probe(cluster, script, role) {
                ProbeOutcome::Refused { demoted: found, .. } => assert_eq!(found, demoted, "{what}"),
                other => panic!("{what}: {other:?}"),
            }
        }
    }
}
