//! Finds the commands that a server forbids only inside scripts. The error of a script does not name the command, so
//! each command gets a script of its own.

use authmesh_core::ports::PortError;
use authmesh_proto::ident::ChannelId;
use redis::{Arg, Cmd};

use super::{MissingPermission, permissions};
use crate::RedisAdapter;
use crate::link::SlotId;

const CALLED_BY_SCRIPTS: &str = "DEL EXISTS GET HDEL HEXISTS HGET HGETALL HKEYS HLEN HSET INCRBY PEXPIRE SET SPUBLISH \
                                 TIME TYPE XADD XINFO XRANGE XREVRANGE";

/// Leaves all other errors to the smoke test.
pub(super) async fn find_forbidden(adapter: &RedisAdapter, channel: ChannelId) -> Vec<MissingPermission> {
    let link = adapter.link();
    let slot = SlotId::for_channel(channel);
    let key_prefix = format!("{}:", adapter.keys().log(channel));
    let is_cluster = false;

    let mut forbidden = Vec::new();
    for (name, command) in permissions::commands(&key_prefix, is_cluster) {
        let Some(script) = as_script(&command, &key_prefix) else {
            continue;
        };
        let is_forbidden = match link.command(slot, &script).await {
            // A concurrent survey may have deleted the key.
            Err(PortError::Refused(why)) => !why.contains("no such key") && link.command(slot, &command).await.is_ok(),
            Ok(_) | Err(PortError::Full(_)) => false,
            Err(_) => break,
        };
        if is_forbidden {
            forbidden.push(MissingPermission::InScripts(name.to_owned()));
        }
    }

    for suffix in permissions::KEY_SUFFIXES {
        let mut delete = redis::cmd("DEL");
        delete.arg(format!("{key_prefix}{suffix}"));
        // If this fails, the next survey deletes the key.
        let _ = link.command(slot, &delete).await;
    }
    forbidden
}

/// `None` if no script of the adapter calls the command.
fn as_script(command: &Cmd, key_prefix: &str) -> Option<Cmd> {
    let words = Vec::from_iter(command.args_iter().filter_map(|word| match word {
        Arg::Simple(word) => std::str::from_utf8(word).ok(),
        _ => None,
    }));
    let (name, arguments) = words.split_first()?;
    CALLED_BY_SCRIPTS.split(' ').find(|called| called == name)?;
    let key = arguments.iter().copied().find(|word| word.starts_with(key_prefix));

    // Without a shebang, a server that rejects writes treats the script as it treats the command.
    let mut script = redis::cmd("EVAL");
    script.arg(format!("redis.call('{name}', unpack(ARGV))"));
    script.arg(1).arg(key.unwrap_or(key_prefix)).arg(arguments);
    Some(script)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::CALLED_BY_SCRIPTS;

    #[test]
    fn the_list_has_the_commands_of_all_scripts() {
        let files = std::fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/src/scripts")).unwrap();
        let code = String::from_iter(files.map(|file| std::fs::read_to_string(file.unwrap().path()).unwrap()));
        let called = code.split("call('").skip(1).filter_map(|rest| rest.split('\'').next());
        assert_eq!(
            BTreeSet::from_iter(called),
            BTreeSet::from_iter(CALLED_BY_SCRIPTS.split(' '))
        );
    }
}
