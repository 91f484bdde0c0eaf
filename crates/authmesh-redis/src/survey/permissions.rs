//! Tests whether the Redis user has the permissions that the adapter needs.

use redis::{Cmd, RedisError, Value};

use super::{FailedServer, MissingPermission, Permissions, SurveyClient, TestMethod};
use crate::keys::Keys;
use crate::reply::bytes;

/// The time to live of the survey's keys if it cannot delete them.
const SCRATCH_TTL_SECONDS: usize = 60;
/// The keys that [`commands`] writes.
pub(super) const KEY_SUFFIXES: [&str; 3] = ["log", "hash", "value"];

/// Every command that the adapter and its scripts send, in a harmless form on the survey's own keys. This is the list
/// in the crate's documentation, without what the survey itself needs (`hello`, `info`) and what a node can do without
/// (`client|setinfo`). Each command comes with its name in an ACL.
pub(super) fn commands(key_prefix: &str, is_cluster: bool) -> Vec<(&'static str, Cmd)> {
    let key = |suffix: &str| format!("{key_prefix}{suffix}");
    let stream = key("log");
    let hash = key("hash");
    let value = key("value");
    let pubsub_channel = key("bell");

    let mut commands: Vec<(&'static str, Vec<&str>)> = vec![
        ("ping", vec!["PING"]),
        ("time", vec!["TIME"]),
        ("xadd", vec!["XADD", &stream, "MAXLEN", "=", "1", "*", "e", "x"]),
        ("xrange", vec!["XRANGE", &stream, "-", "+", "COUNT", "1"]),
        ("xrevrange", vec!["XREVRANGE", &stream, "+", "-", "COUNT", "1"]),
        ("xinfo|stream", vec!["XINFO", "STREAM", &stream]),
        ("exists", vec!["EXISTS", &stream]),
        ("type", vec!["TYPE", &stream]),
        ("hset", vec!["HSET", &hash, "f", "v"]),
        ("hget", vec!["HGET", &hash, "f"]),
        ("hgetall", vec!["HGETALL", &hash]),
        ("hkeys", vec!["HKEYS", &hash]),
        ("hexists", vec!["HEXISTS", &hash, "f"]),
        ("hlen", vec!["HLEN", &hash]),
        ("hdel", vec!["HDEL", &hash, "g"]),
        ("set", vec!["SET", &value, "1", "PX", "60000"]),
        ("get", vec!["GET", &value]),
        ("mget", vec!["MGET", &value]),
        ("incrby", vec!["INCRBY", &value, "1"]),
        ("pexpire", vec!["PEXPIRE", &value, "60000"]),
        ("eval", vec!["EVAL", "return 1", "1", &value]),
        ("evalsha", vec!["EVALSHA", "0", "1", &value]),
        ("del", vec!["DEL", &value]),
        ("spublish", vec!["SPUBLISH", &pubsub_channel, "x"]),
        // `WAIT` is needed once there are replicas, which may be added later.
        ("wait", vec!["WAIT", "0", "1"]),
        ("ssubscribe", vec!["SSUBSCRIBE", &pubsub_channel]),
    ];
    if is_cluster {
        commands.push(("cluster|slots", vec!["CLUSTER", "SLOTS"]));
        commands.push(("cluster|info", vec!["CLUSTER", "INFO"]));
        commands.push(("asking", vec!["ASKING"]));
    }

    commands
        .into_iter()
        .map(|(name, words)| {
            let mut command = Cmd::new();
            for word in words {
                command.arg(word);
            }
            (name, command)
        })
        .collect()
}

pub(super) async fn inspect(
    client: &mut SurveyClient,
    keys: &Keys,
    is_cluster: bool,
) -> Result<Permissions, FailedServer> {
    let key_prefix = keys.survey();
    let mut whoami = redis::cmd("ACL");
    let user = match whoami.arg("WHOAMI").query_async(&mut client.connection).await {
        Ok(user) => Some(user),
        Err(_) => client.config.credentials.username.clone(),
    };

    let commands = commands(&key_prefix, is_cluster);
    let (tested, refusals) = match &user {
        Some(user) => match test_by_dry_run(client, user, &commands).await {
            Some(refusals) => (TestMethod::DryRun, refusals),
            None => test_by_sending(client, &key_prefix, &commands).await?,
        },
        None => test_by_sending(client, &key_prefix, &commands).await?,
    };

    let mut missing: Vec<MissingPermission> = Vec::new();
    for (name, text) in refusals {
        let permission = match classify(&text) {
            Cause::Absent => MissingPermission::Absent(name.to_owned()),
            Cause::Command => MissingPermission::Command(name.to_owned()),
            Cause::Keys => MissingPermission::Keys(keys.root().to_owned()),
            Cause::Channels => MissingPermission::Channels(keys.root().to_owned()),
        };
        if !missing.contains(&permission) {
            missing.push(permission);
        }
    }
    Ok(Permissions { user, tested, missing })
}

/// The rejected commands, each with the server's message.
type Refusals = Vec<(&'static str, String)>;

/// Returns `None` if the user may not run `ACL DRYRUN`.
async fn test_by_dry_run(client: &mut SurveyClient, user: &str, commands: &[(&'static str, Cmd)]) -> Option<Refusals> {
    let mut refusals = Vec::new();
    for (name, command) in commands {
        let mut dry_run = redis::cmd("ACL");
        dry_run.arg("DRYRUN").arg(user);
        for arg in command.args_iter() {
            if let redis::Arg::Simple(arg) = arg {
                dry_run.arg(arg);
            }
        }
        match dry_run.query_async::<Value>(&mut client.connection).await {
            Ok(Value::Okay) => {}
            Ok(Value::VerbatimString { text, .. }) => refusals.push((*name, text)),
            Ok(reply) => {
                let text = bytes(reply).and_then(|text| String::from_utf8(text).ok())?;
                if text != "OK" {
                    refusals.push((*name, text));
                }
            }
            // "Command 'xadd' not found": it is disabled or renamed.
            Err(error) if error.detail().is_some_and(|text| text.starts_with("Command ")) => {
                refusals.push((*name, error.detail().unwrap_or_default().to_owned()));
            }
            Err(_) => return None,
        }
    }
    Some(refusals)
}

/// Queues the commands in a transaction, for which the server checks permissions, and discards it. If the user may not
/// run `MULTI`, runs the commands.
async fn test_by_sending(
    client: &mut SurveyClient,
    key_prefix: &str,
    commands: &[(&'static str, Cmd)],
) -> Result<(TestMethod, Refusals), FailedServer> {
    let is_queued = match redis::cmd("MULTI").exec_async(&mut client.connection).await {
        Ok(()) => true,
        Err(error) if is_refusal(&error) => false,
        Err(error) => return Err(client.to_silent(&error)),
    };

    let mut refusals = Vec::new();
    for (name, command) in commands {
        match command.query_async::<Value>(&mut client.connection).await {
            Ok(_) => {}
            Err(error) if is_refusal(&error) => {
                refusals.push((*name, error.detail().unwrap_or_default().to_owned()));
            }
            // Redis returns other errors, such as redirections, only after the permission check has passed.
            Err(error) if error.code().is_some() => {}
            Err(error) => return Err(client.to_silent(&error)),
        }
    }

    if is_queued {
        let _ = redis::cmd("DISCARD").exec_async(&mut client.connection).await;
        return Ok((TestMethod::Queued, refusals));
    }
    for suffix in KEY_SUFFIXES {
        let key = format!("{key_prefix}{suffix}");
        let result = redis::cmd("DEL").arg(&key).exec_async(&mut client.connection).await;
        if result.is_err() {
            let mut expire = redis::cmd("EXPIRE");
            expire.arg(&key).arg(SCRATCH_TTL_SECONDS);
            let _ = expire.exec_async(&mut client.connection).await;
        }
    }
    Ok((TestMethod::Executed, refusals))
}

fn is_refusal(error: &RedisError) -> bool {
    error.code() == Some("NOPERM") || error.detail().is_some_and(is_unknown_command)
}

fn is_unknown_command(text: &str) -> bool {
    let text = text.to_ascii_lowercase();
    text.starts_with("unknown command")
        || text.starts_with("unknown subcommand")
        || text.starts_with("command ") && text.ends_with("not found")
}

/// Why a command was rejected: the server lacks it, or the user may not use the command, its keys or its channels.
#[derive(Debug, PartialEq, Eq)]
enum Cause {
    Absent,
    Command,
    Keys,
    Channels,
}

/// Matches single words, because the messages differ between versions, and between NOPERM and `ACL DRYRUN`.
fn classify(text: &str) -> Cause {
    if is_unknown_command(text) {
        Cause::Absent
    } else if text.contains("channel") {
        Cause::Channels
    } else if text.contains(" key") {
        Cause::Keys
    } else {
        Cause::Command
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refusals_are_classified() {
        for (text, about) in [
            ("Command 'eval' not found", Cause::Absent),
            (
                "unknown command 'EVAL', with args beginning with: 'return 1' ",
                Cause::Absent,
            ),
            ("this user has no permissions to run the 'xadd' command", Cause::Command),
            (
                "User node has no permissions to run the 'hgetall' command",
                Cause::Command,
            ),
            (
                "this user has no permissions to access one of the keys used as arguments",
                Cause::Keys,
            ),
            ("User node has no permissions to access the 'a:1:c:b' key", Cause::Keys),
            (
                "this user has no permissions to access one of the channels used as arguments",
                Cause::Channels,
            ),
            (
                "User node has no permissions to access the 'a' channel",
                Cause::Channels,
            ),
        ] {
            assert_eq!(classify(text), about, "{text}");
        }
    }
}
