//! `authmesh tokens import`: reads API keys as JSON, and sends them to a node in batches.

use std::fmt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use authmesh_core::internal::text;
use authmesh_core::jose::json::{DeserializeError, deserialize};
use clap::Args;
use clap::builder::{PathBufValueParser, TypedValueParser as _};
use serde::Deserialize;
use serde_json::Value;
use serde_json::value::RawValue;

use super::{HELP, parse_unless_rejected};
use crate::cli::common::bare_config::has_toml_extension;
use crate::cli::common::client::{AdminClient, ClientArgs};
use crate::cli::common::input_file::InputFile;
use crate::cli::common::io::{Exit, Failure, Io};
use crate::cli::common::text::{count, sanitize, thousands};

/// A batch stays well below the node's limit of 2 MiB for a request.
const MAX_BATCH_KEYS: usize = 500;
const MAX_BATCH_BYTES: usize = 1 << 20;
/// Added to the request timeout, because the node writes a batch in several steps.
const EXTRA_TIMEOUT: Duration = Duration::from_secs(60);

/// Import API keys from another system by their SHA-256 hashes
///
/// The input has one JSON object for each key, either one per line or in a JSON array. The fields `sha256` (64
/// hexadecimal digits) and `owner` are required. The fields `scopes`, `label`, `created_at`, `expires_at` and `data`
/// are optional. Times are Unix times in seconds, not milliseconds.
///
/// Nodes accept imported keys only if tokens.imported is true. Repeating an import is safe: it never changes a key, and
/// revoked keys stay revoked. The command reports each key that is invalid or differs from its record, and imports
/// the others.
#[derive(Args)]
#[command(after_help = HELP)]
pub(crate) struct ImportArgs {
    /// File with the keys [default: standard input]
    #[arg(value_name = "FILE", value_parser = PathBufValueParser::new().try_map(reject_config))]
    file: Option<PathBuf>,
    #[command(flatten)]
    client: ClientArgs,
}

/// Rejects a TOML file as the input. The CLI then assumes that the user has left out `--config` before it, and parses
/// the arguments again with that flag.
fn reject_config(path: PathBuf) -> Result<PathBuf, &'static str> {
    if has_toml_extension(&path) {
        Err("the keys must be JSON, and this is a configuration file")
    } else {
        Ok(path)
    }
}

/// One API key of the input, as unparsed JSON.
struct Entry<'a> {
    json: &'a str,
    /// The line on which the key starts.
    line: usize,
    /// The key's number in its array, from 1. A whole array may be on one line.
    element: Option<usize>,
}

impl fmt::Display for Entry<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.element {
            Some(element) => write!(f, "element {element} (line {})", self.line),
            None => write!(f, "line {}", self.line),
        }
    }
}

impl Entry<'_> {
    fn parse(&self) -> Result<Value, Failure> {
        deserialize(self.json.as_bytes()).map_err(|error| match error {
            DeserializeError::ReservedName => Failure::new(format!("{self}: {error}; nothing was imported")),
            DeserializeError::Invalid(_) => self.not_an_object(),
        })
    }

    fn not_an_object(&self) -> Failure {
        Failure::new(format!("{self} is not a JSON object; nothing was imported"))
    }
}

/// The response of `POST /v1/tokens/import`.
#[derive(Default, Deserialize)]
struct BatchOutcome {
    imported: u64,
    /// Number of imported keys that have already expired.
    #[serde(default)]
    expired: u64,
    #[serde(default)]
    conflicts: Vec<Conflict>,
    #[serde(default)]
    rejected: Vec<Rejection>,
}

#[derive(Deserialize)]
struct Rejection {
    /// Index of the key in the batch.
    at: usize,
    reason: String,
}

/// A key that differs in `fields` from the existing record `id`.
#[derive(Deserialize)]
struct Conflict {
    /// Index of the key in the batch.
    at: usize,
    id: String,
    fields: Vec<String>,
}

pub(super) fn run(args: &ImportArgs, io: &mut Io<'_>) -> Result<Exit, Failure> {
    let file = InputFile::read(args.file.as_deref().unwrap_or(Path::new("-")), io)?;
    let text = text::decode(&file.bytes).map_err(|error| {
        let line = error.line;
        Failure::new(format!(
            "line {line} {error}: save the file as UTF-8; nothing was imported"
        ))
    })?;
    let entries = split_entries(&text)?;

    let admin = AdminClient::new(&args.client, io)?;
    let mut imported = 0;
    let mut expired = 0;
    let mut conflicts = 0;
    let mut rejected = 0;
    let mut rest = entries.as_slice();
    while !rest.is_empty() {
        let batch;
        (batch, rest) = rest.split_at(batch_len(rest));
        let Some(response) = send(&admin, batch, io)? else {
            return Ok(Exit::CheckFailed);
        };
        imported += response.imported;
        expired += response.expired;
        conflicts += response.conflicts.len() as u64;
        rejected += response.rejected.len() as u64;
    }

    let present = (entries.len() as u64).saturating_sub(imported + rejected);
    let rejections = match rejected {
        0 => String::new(),
        _ => format!(", {} rejected", thousands(rejected)),
    };
    writeln!(
        io.stdout,
        "imported {}, {} already present{rejections}",
        count(imported, "key", "keys"),
        thousands(present)
    )?;

    if entries.is_empty() {
        io.note("warning: the input has no keys. Check that the export succeeded")?;
    }
    if expired > 0 {
        io.note(&format!(
            "warning: {} already expired, so nodes reject {}",
            count(expired, "imported key has", "imported keys have"),
            if expired == 1 { "it" } else { "them" }
        ))?;
    }
    if conflicts > 0 {
        io.note(&format!(
            "the old values of {} stay in effect, because an import never changes a key. If a record is wrong, revoke \
             it with `authmesh tokens end ID`, and give its owner a new key",
            count(conflicts, "key", "keys")
        ))?;
    }

    Ok(if conflicts + rejected > 0 {
        Exit::CheckFailed
    } else {
        Exit::Success
    })
}

/// Splits a sequence of JSON objects, and of arrays of them, into keys. The node checks each key.
fn split_entries(text: &str) -> Result<Vec<Entry<'_>>, Failure> {
    let mut line = 1;
    let mut counted_bytes = 0;
    // Returns the line on which `part` starts. Each `part` must be a slice of `text` that follows the previous one.
    let mut find_line = |part: &str| {
        let offset = part.as_ptr().addr() - text.as_ptr().addr();
        line += text[counted_bytes..offset].matches('\n').count();
        counted_bytes = offset;
        line
    };

    let mut entries = Vec::new();
    let mut rest = text.trim_start();
    while !rest.is_empty() {
        let first_line = find_line(rest);
        let parser = serde_json::Deserializer::from_str(rest);
        let is_array = rest.starts_with('[');
        let describe = |error: serde_json::Error| {
            let line = first_line + error.line().saturating_sub(1);
            // Any JSON is valid as a raw value, unless it has a reserved name.
            let cause = match (error.is_data(), is_array) {
                (true, _) => format!("line {line}: {}", DeserializeError::ReservedName),
                (false, true) => format!("the JSON array has a syntax error in line {line}"),
                (false, false) => format!("line {first_line} is not a JSON object"),
            };
            Failure::new(format!("{cause}; nothing was imported"))
        };
        let (values, length) = if is_array {
            let mut arrays = parser.into_iter::<Vec<&RawValue>>();
            let values = arrays.next().transpose().map_err(describe)?;
            let values = values.into_iter().flatten().zip((1..).map(Some));
            (values.collect(), arrays.byte_offset())
        } else {
            let mut objects = parser.into_iter::<&RawValue>();
            let value = objects.next().transpose().map_err(describe)?;
            (Vec::from_iter(value.map(|value| (value, None))), objects.byte_offset())
        };

        for (value, element) in values {
            let json = value.get();
            let line = find_line(value.get());
            let entry = Entry { json, line, element };
            // A file that does not begin with an object is in another format.
            if !entry.parse()?.is_object() && entries.is_empty() {
                return Err(entry.not_an_object());
            }
            entries.push(entry);
        }
        rest = rest[length..].trim_start();
    }
    Ok(entries)
}

/// How many of the first entries fit into one request. An oversized key is a batch of its own.
fn batch_len(entries: &[Entry<'_>]) -> usize {
    let mut bytes = 0;
    entries
        .iter()
        .take(MAX_BATCH_KEYS)
        .take_while(|entry| {
            bytes += entry.json.len();
            bytes <= MAX_BATCH_BYTES
        })
        .count()
        .max(1)
}

/// Sends a batch, and reports the keys that are invalid or differ from their records. `None` if the import cannot
/// continue.
fn send(admin: &AdminClient, batch: &[Entry<'_>], io: &mut Io<'_>) -> Result<Option<BatchOutcome>, Failure> {
    let Some(outcome) = post(admin, batch, io)? else {
        return Ok(None);
    };

    let name = |at: usize| batch.get(at).map_or_else(|| "a key".to_owned(), Entry::to_string);
    for Rejection { at, reason } in &outcome.rejected {
        io.note(&format!("{} was rejected: {}", name(*at), sanitize(reason)))?;
    }
    for Conflict { at, id, fields } in &outcome.conflicts {
        let id = sanitize(id);
        let fields = sanitize(&fields.join(", "));
        io.note(&format!("{} differs from the record {id} in {fields}", name(*at)))?;
    }
    Ok(Some(outcome))
}

fn post(admin: &AdminClient, batch: &[Entry<'_>], io: &mut Io<'_>) -> Result<Option<BatchOutcome>, Failure> {
    if batch.iter().any(|entry| entry.json.len() > MAX_BATCH_BYTES) {
        let reason = format!("the key is larger than {} MiB", MAX_BATCH_BYTES >> 20);
        return Ok(Some(BatchOutcome {
            rejected: vec![Rejection { at: 0, reason }],
            ..BatchOutcome::default()
        }));
    }
    let keys = batch.iter().map(Entry::parse).collect::<Result<Value, _>>()?;
    let response = admin.post_slow("v1/tokens/import", &keys, EXTRA_TIMEOUT)?;
    if response.is_rejection()
        && let Ok(outcome) = response.parse::<BatchOutcome>()
        && !outcome.rejected.is_empty()
    {
        return Ok(Some(outcome));
    }
    parse_unless_rejected(&response, io)
}
