//! Explains an error reply from Redis, and says what to change. In the messages, "it" is Redis.

/// How much of a message from Redis is quoted.
const MAX_QUOTED_CHARS: usize = 160;

/// Returns the explanation and advice, and quotes Redis where that adds information.
pub(super) fn explain(code: &str, details: &str) -> String {
    let advice = match code {
        "NOAUTH" => return "it requires a login (NOAUTH): set redis.username and redis.password".into(),
        "WRONGPASS" => {
            return "it does not accept the user name or password: check redis.username and redis.password".into();
        }
        "NOPERM" => return explain_missing_permission(details),
        // NOPERM inside a script, as Redis 7.0 and as later versions word it. Neither text quotes a secret.
        "ERR" if details.starts_with("The user executing the script") => return explain_missing_permission(details),
        "ERR" if details.starts_with("ACL failure in script") => return explain_missing_permission(details),
        "ERR" if details.contains("command is not allowed from script") => {
            "it forbids a command that the scripts of authmesh call: use a service without this restriction"
        }
        "READONLY" => return "it is a replica and accepts no writes: connect to the primary (READONLY)".into(),
        "LOADING" => return "it is still loading its data: wait until it is done (LOADING)".into(),
        // The scripts of authmesh return this code, with their own advice.
        "BADKEY" => return sanitize(details),
        "BUSY" => "it is running a long script from another client: wait, or stop the script with SCRIPT KILL",
        "MISCONF" => "it accepts no writes because it cannot save to disk: check the free space and the Redis log",
        "NOREPLICAS" => "it accepts no writes because it has too few replicas (min-replicas-to-write): restore them",
        "OOM" => "it has reached maxmemory: raise the limit, or choose a volatile-* eviction policy",
        "CLUSTERDOWN" | "MASTERDOWN" => "it is cut off from its cluster, or no node serves the slot",
        "MOVED" | "ASK" | "TRYAGAIN" | "CROSSSLOT" => {
            "it redirected the request to another node of its cluster without giving an address: check cluster-announce-*"
        }
        "WRONGTYPE" => "an authmesh key has the wrong type, so another application writes to it: delete the key",
        "DENIED" => "it is in protected mode and rejects clients from other machines: set a password in Redis",
        "ERR" if are_too_many_clients(details) => {
            "it has too many clients: raise maxclients, or close some connections"
        }
        _ => match missing_command(details) {
            Some(command) => return explain_missing_command(&command, details),
            None => return format!("it replied \"{code} {}\"", redact(details)),
        },
    };

    match sanitize(details) {
        details if details.is_empty() => format!("{advice} ({code})"),
        details => format!("{advice}. It replied \"{code} {details}\""),
    }
}

fn are_too_many_clients(details: &str) -> bool {
    details.starts_with("max number of clients")
}

fn explain_missing_permission(details: &str) -> String {
    format!(
        "the Redis user lacks a permission ({}): grant it with ACL SETUSER, for the keys and the channels of authmesh",
        sanitize(details)
    )
}

fn explain_missing_command(command: &str, details: &str) -> String {
    format!(
        "it has no command {command}: the command is disabled or renamed (rename-command in \
         redis.conf), or this service does not offer it. It replied \"ERR {}\"",
        redact(details)
    )
}

/// The words that follow "it has no command": the command's name or, inside a script, where Redis does not report the
/// name, a description.
pub(super) fn missing_command(details: &str) -> Option<String> {
    let message = details.to_ascii_lowercase();
    // Redis writes "Unknown Redis command", and Valkey "Unknown command".
    if message.starts_with("unknown ") && message.contains(" command called from script") {
        return Some("that the scripts of authmesh call".into());
    }
    let rest = message
        .strip_prefix("unknown command ")
        .or_else(|| message.strip_prefix("unknown subcommand "))?;
    let name: String = rest
        .trim_start_matches(['\'', '`', '"'])
        .chars()
        .take_while(|c| c.is_ascii_alphanumeric() || matches!(c, '_' | '|' | '-' | '.'))
        .take(32)
        .collect();
    (!name.is_empty()).then(|| name.to_ascii_uppercase())
}

/// Truncates and sanitizes a message from Redis for a log line.
fn sanitize(details: &str) -> String {
    details
        .chars()
        .filter(|c| c.is_ascii_graphic() || *c == ' ')
        .take(MAX_QUOTED_CHARS)
        .collect::<String>()
        .trim_end()
        .to_owned()
}

/// Like [`sanitize`], for a message that may quote the request and thus a password. Redacts everything in quotes except
/// a command name.
fn redact(details: &str) -> String {
    let (details, _) = details.split_once("with args beginning with").unwrap_or((details, ""));
    // Inside quotation marks, `quote` has the opening character, and whether the quoted text may be shown.
    let mut text = String::new();
    let mut quote = None;
    let mut previous = ' ';
    for c in details.chars() {
        match quote {
            Some((delimiter, is_shown)) if c == delimiter => {
                text.push_str(if is_shown { "" } else { "..." });
                text.push(c);
                quote = None;
            }
            Some((_, false)) => {}
            // An apostrophe inside a word is not a quote.
            None if matches!(c, '\'' | '`' | '"') && !previous.is_alphanumeric() => {
                quote = Some((c, text.ends_with("command ")));
                text.push(c);
            }
            _ => text.push(c),
        }
        previous = c;
    }
    sanitize(text.trim_end_matches([' ', ',']))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_refusal_says_what_to_change() {
        for (code, details, says) in [
            (
                "ERR",
                "unknown command 'EVAL', with args beginning with: '#!lua' ",
                "no command EVAL",
            ),
            (
                "ERR",
                "unknown command `HELLO`, with args beginning with: `3`",
                "no command HELLO",
            ),
            (
                "ERR",
                "unknown subcommand 'SLOTS'. Try CLUSTER HELP.",
                "no command SLOTS",
            ),
            (
                "ERR",
                "Unknown Redis command called from script script: 1a",
                "rename-command",
            ),
            // The next three are recorded from Valkey 9.1.0.
            (
                "ERR",
                "Unknown command called from script script: on @user_script:1.",
                "no command that the scripts of authmesh call",
            ),
            (
                "ERR",
                "This Valkey command is not allowed from script script: on @user_script:1.",
                "use a service without this restriction",
            ),
            (
                "ERR",
                "ACL failure in script: User default has no permissions to run the 'time' command script: on @user_script:1.",
                "lacks a permission (ACL failure in script: User default has no permissions to run the 'time' command",
            ),
            ("ERR", "max number of clients reached", "maxclients"),
            ("DENIED", "Redis is running in protected mode because", "password"),
            ("MISCONF", "Redis is configured to save RDB snapshots, but", "disk"),
            (
                "NOREPLICAS",
                "Not enough good replicas to write.",
                "min-replicas-to-write",
            ),
            (
                "NOPERM",
                "No permissions to access a channel\r\n",
                "to access a channel)",
            ),
            (
                "ERR",
                "The user executing the script can't run this",
                "lacks a permission",
            ),
            ("ERR", "something new", "\"ERR something new\""),
        ] {
            let text = explain(code, details);
            assert!(text.contains(says), "{code} {details}: {text}");
        }
    }

    #[test]
    fn error_message_never_echoes_the_request() {
        for details in [
            "unknown command with args beginning with: 's3cret'",
            "unknown command 'HELLO', with args beginning with: '3' 'AUTH' 's3cret'",
            "wrong value 's3cret' given",
            "it isn't 's3cret",
        ] {
            assert!(!explain("ERR", details).contains("s3cret"), "{details}");
        }
    }
}
