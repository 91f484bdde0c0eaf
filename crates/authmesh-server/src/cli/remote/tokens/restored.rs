//! `authmesh tokens restored`: revokes the tokens that restoring a database backup has made valid again.

use std::fs::File;
use std::io::{BufRead as _, BufReader, Read};
use std::path::{Path, PathBuf};
use std::time::Duration;

use authmesh_core::jose::json::deserialize;
use clap::Args;
use serde::Deserialize;
use serde_json::{Value, json};

use super::{HELP, parse_unless_rejected};
use crate::cli::common::client::{AdminClient, ClientArgs};
use crate::cli::common::io::{Exit, Failure, Io};
use crate::cli::common::text::{count, path_name};
use crate::serve::parse_revoked_keys;

/// Lines of the audit trail per request. The node revokes this many together, and may need seconds for that.
const MAX_BATCH_LINES: usize = 64;
const MAX_LINE_BYTES: u64 = 1 << 20;
const EXTRA_TIMEOUT: Duration = Duration::from_secs(10);

/// Secure the token records after restoring the database from a backup
///
/// Restoring a backup makes every token that was revoked after the backup valid again. This command replaces all
/// signing keys and revokes all sessions, links and codes, so users must sign in again. With --audit, it also revokes
/// the API keys that the audit trail lists as revoked. Repeating the command is safe.
#[derive(Args)]
#[command(after_help = HELP)]
pub(crate) struct RestoredArgs {
    /// Audit trail since the backup: an `audit.file` or a JSON log, or `-` for standard input. Repeat the option to
    /// pass the files of all nodes
    #[arg(long, value_name = "FILE")]
    audit: Vec<PathBuf>,
    #[command(flatten)]
    client: ClientArgs,
}

#[derive(Deserialize)]
struct RestoreProgress {
    /// Number of one-time links (such as password reset links) and one-time codes that this request revoked.
    links: u64,
    /// The cursor for the next request. `None` when all records are done.
    next: Option<String>,
}

#[derive(Deserialize)]
struct ReplayResponse {
    /// Number of API keys that this request revoked again.
    api_keys: u64,
}

pub(super) fn run(args: &RestoredArgs, io: &mut Io<'_>) -> Result<Exit, Failure> {
    // Read all files first, so that an unreadable file changes nothing.
    let mut lines = Vec::new();
    for file in &args.audit {
        lines.extend(read_key_revocations(file, io)?);
    }

    let admin = AdminClient::new(&args.client, io)?;
    let mut links = 0;
    let mut cursor = None::<String>;
    loop {
        let response = admin.post_slow("v1/tokens/restored", &json!({ "after": cursor }), EXTRA_TIMEOUT)?;
        let Some(progress) = parse_unless_rejected::<RestoreProgress>(&response, io)? else {
            return Ok(Exit::CheckFailed);
        };
        links += progress.links;
        if progress.next.is_none() {
            break;
        }
        // A node that repeats pages would keep this command running forever.
        if progress.next <= cursor {
            return Err(Failure::new(
                "the node makes no progress, so some sessions may still be valid. Run the command again",
            ));
        }
        cursor = progress.next;
    }
    writeln!(
        io.stdout,
        "replaced the signing keys, and revoked all sessions and {}",
        count(links, "link or code", "links and codes")
    )?;

    if args.audit.is_empty() {
        io.note(
            "API keys that were revoked after the backup are valid again. Pass the audit trail with --audit, or \
             revoke each key with `authmesh tokens end`",
        )?;
        return Ok(Exit::Success);
    }

    replay_revocations(&admin, &lines, io)
}

/// Revokes the API keys again that these `lines` of the audit trail have revoked.
fn replay_revocations(admin: &AdminClient, lines: &[Value], io: &mut Io<'_>) -> Result<Exit, Failure> {
    let mut api_keys = 0;
    for batch in lines.chunks(MAX_BATCH_LINES) {
        let response = admin.post_slow("v1/tokens/restored", &json!({ "trail": batch }), EXTRA_TIMEOUT)?;
        let Some(replay) = parse_unless_rejected::<ReplayResponse>(&response, io)? else {
            return Ok(Exit::CheckFailed);
        };
        api_keys += replay.api_keys;
    }

    writeln!(
        io.stdout,
        "revoked {} that the backup had made valid again",
        count(api_keys, "API key", "API keys")
    )?;
    Ok(Exit::Success)
}

/// Returns the events of an audit trail that revoked API keys.
fn read_key_revocations(path: &Path, io: &mut Io<'_>) -> Result<Vec<Value>, Failure> {
    let to_failure = |error: std::io::Error| Failure::new(format!("{}: cannot be read: {error}", path_name(path)));
    let source: Box<dyn Read + '_> = if path == Path::new("-") {
        Box::new(&mut *io.stdin)
    } else {
        Box::new(File::open(path).map_err(to_failure)?)
    };
    let mut source = BufReader::new(source);

    let mut events = Vec::new();
    let mut has_json_object = false;
    let mut line = Vec::new();
    loop {
        line.clear();
        let mut limited_source = source.by_ref().take(MAX_LINE_BYTES);
        if limited_source.read_until(b'\n', &mut line).map_err(to_failure)? == 0 {
            break;
        }
        let Ok(event) = deserialize::<Value>(&line) else {
            continue;
        };
        has_json_object |= event.is_object();
        if parse_revoked_keys(&event).is_some() {
            events.push(event);
        }
    }

    if !has_json_object {
        return Err(Failure::new(format!(
            "{}: not an audit trail, because no line is a JSON object. Nothing was changed",
            path_name(path)
        )));
    }
    Ok(events)
}
