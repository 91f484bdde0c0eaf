//! `authmesh keyring status`: lists the keys of a key ring, and counts the values in Redis that need each key.

use std::path::{Path, PathBuf};

use authmesh_core::KeyRing;
use authmesh_core::proto::crypto::SealKeyId;
use authmesh_core::proto::time::Unix;
use authmesh_redis::RedisAdapter;
use clap::Args;

use super::count::{KeyCounts, KeyUsage, count_by_key};
use super::table;
use crate::cli::common::args::CONFIG_VARIABLE;
use crate::cli::common::io::{Exit, Failure, Io, runtime};
use crate::cli::common::local_node::LocalNode;
use crate::cli::common::text::{TextTable, format_time, path_name, sanitize, thousands};
use crate::config::Config;
use crate::redis;
use authmesh_core::keyring::{self, RingFile};

const EXAMPLES: &str = "\
The command prints only key IDs and decrypts nothing. With a configuration, it also counts the values in
Redis that depend on each key. For the key ring of token records, it counts the records instead.

Exit codes:
  0  the file has every key that is needed
  1  a key is missing from the file
  2  the file, Redis or the database could not be read

Examples:
  authmesh keyring status /run/secrets/authmesh-keyring
  authmesh keyring status --config authmesh.toml
  authmesh keyring status tokens-ring.toml --config authmesh.toml";

#[derive(Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct KeyringStatusArgs {
    /// Key ring file [default: cluster.key_ring_file of the configuration, or the key ring of the node in
    /// AUTHMESH_STATE_DIR]
    #[arg(value_name = "FILE")]
    file: Option<PathBuf>,
    /// Configuration file with the Redis or database settings [env: AUTHMESH_CONFIG]
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
}

pub(super) fn run(args: &KeyringStatusArgs, io: &mut Io<'_>) -> Result<Exit, Failure> {
    let config_path = args
        .config
        .clone()
        .or_else(|| io.var(CONFIG_VARIABLE).map(PathBuf::from));
    let config = match (config_path.as_deref(), &args.file) {
        // A key ring file alone needs no configuration.
        (None, Some(_)) => None,
        (path, _) => Some(match LocalNode::find_if_started(path, io) {
            Some(node) => node.load_config(path, io)?.config,
            None => io.load_config(path)?.config,
        }),
    };

    let cluster_ring = config.as_ref().and_then(|config| config.cluster.key_ring_file.clone());
    let Some(file) = args.file.clone().or(cluster_ring) else {
        return Err(Failure::new(
            "no key ring file: pass one as an argument, or set cluster.key_ring_file in the configuration",
        ));
    };
    let ring = RingFile::read(&file)
        .map_err(|error| Failure::new(error.to_string()))?
        .ring()
        .map_err(Failure::new)?;

    let Some(config) = config else {
        return show(&file, &ring, None, io);
    };
    if let Some(settings) = &config.tokens
        && has_same_naming_key(&settings.key_ring_file, &ring)
    {
        // This is the key ring of token records, so count the rows of their database table instead.
        return table::show(&file, &ring, settings, io);
    }

    let counts = count_in_redis(&config, io.now)?;
    let cluster_file = config.cluster.key_ring_file.as_deref();
    if counts.is_some()
        && cluster_file.is_some_and(|path| path != file && path.exists() && !has_same_naming_key(path, &ring))
    {
        return Err(Failure::new(format!(
            "{}: this is not the key ring of the configured cluster, so the data in Redis cannot show which keys are \
             needed. For the key ring of token records, pass a configuration whose tokens.key_ring_file is this key \
             ring",
            path_name(&file)
        )));
    }
    show(&file, &ring, counts.as_ref(), io)
}

/// Whether `file` holds the same key ring as `ring`, possibly before or after a rotation. Only the encryption keys
/// rotate. The naming key never changes.
fn has_same_naming_key(file: &Path, ring: &KeyRing) -> bool {
    let file_ring = RingFile::read(file).ok().and_then(|file| file.ring().ok());
    file_ring.is_some_and(|file_ring| file_ring.naming_id() == ring.naming_id())
}

/// Returns `None` if no Redis is configured.
fn count_in_redis(config: &Config, now: Unix) -> Result<Option<KeyCounts>, Failure> {
    let failure = |error: &dyn std::fmt::Display| Failure::new(sanitize(&error.to_string()));
    let Some(settings) = redis::settings(config).map_err(|error| failure(&error))? else {
        return Ok(None);
    };
    runtime()?.block_on(async {
        let redis = RedisAdapter::connect(settings).await.map_err(|error| failure(&error))?;
        count_by_key(&redis, now)
            .await
            .map(Some)
            .map_err(|error| failure(&error))
    })
}

pub(super) fn print_title(file: &Path, ring: &KeyRing, io: &mut Io<'_>) -> Result<(), Failure> {
    let path = path_name(file);
    let naming_id = ring.naming_id();
    writeln!(io.stdout, "key ring {path}   naming key {naming_id}")?;
    Ok(())
}

fn show(file: &Path, ring: &KeyRing, counts: Option<&KeyCounts>, io: &mut Io<'_>) -> Result<Exit, Failure> {
    print_title(file, ring, io)?;

    let ring_keys: Vec<SealKeyId> = ring.key_ids().collect();
    let mut missing_keys = Vec::new();
    match counts {
        None => {
            let mut table = TextTable::new(["key", "use"]);
            for (index, id) in ring_keys.iter().enumerate() {
                table.row([id.to_string(), role(index).to_owned()]);
            }
            table.print(io.stdout)?;
        }
        Some(counts) => {
            missing_keys = counts.missing_keys(ring, io.now);
            print_usage(&ring_keys, &missing_keys, counts, io)?;
        }
    }

    warn_if_readable_by_others(file, io)?;
    if missing_keys.is_empty() {
        return Ok(Exit::Success);
    }
    io.note(
        "some values in Redis are encrypted with a key that is not in this file, so nodes that start with this file \
         cannot read them. Running nodes re-encrypt their revocations with the first key within a few minutes. If \
         any values remain after that, restore the missing key as the last key in the file, and keep it until it is \
         removable",
    )?;
    Ok(Exit::CheckFailed)
}

/// Prints how many values in Redis each key encrypts.
fn print_usage(
    ring_keys: &[SealKeyId],
    missing_keys: &[(SealKeyId, KeyUsage)],
    counts: &KeyCounts,
    io: &mut Io<'_>,
) -> Result<(), Failure> {
    let mut table = TextTable::new([
        "key",
        "use",
        "revocations",
        "members",
        "log",
        "newest in log",
        "removable",
    ]);
    for (index, id) in ring_keys.iter().enumerate() {
        let usage = counts.keys.get(id).copied().unwrap_or_default();
        let removable = match index {
            0 => "no, in use",
            _ if usage.is_removable(io.now) => "yes",
            _ => "not yet",
        };
        table.row(table_row(*id, role(index), &usage, removable, io.now));
    }
    for (id, usage) in missing_keys {
        table.row(table_row(*id, "NOT IN FILE", usage, "", io.now));
    }
    table.print(io.stdout)?;

    if counts.foreign_values > 0 {
        io.note(&format!(
            "{} values in Redis are not from authmesh: another application writes under the same prefix",
            thousands(counts.foreign_values)
        ))?;
    }
    Ok(())
}

pub(super) fn warn_if_readable_by_others(file: &Path, io: &mut Io<'_>) -> Result<(), Failure> {
    if keyring::is_open_to_others(file) {
        io.note(&format!(
            "{}: users other than its owner can read this file; run `chmod 600` on it",
            path_name(file)
        ))?;
    }
    Ok(())
}

/// What the key at this position of the key ring is used for.
pub(super) fn role(index: usize) -> &'static str {
    if index == 0 { "encrypts" } else { "decrypts" }
}

fn table_row(id: SealKeyId, role: &str, usage: &KeyUsage, removable: &str, now: Unix) -> [String; 7] {
    [
        id.to_string(),
        role.to_owned(),
        thousands(usage.revocations.saturating_add(usage.expired)),
        thousands(usage.members),
        thousands(usage.log_entries),
        usage
            .newest
            .map_or_else(|| "-".to_owned(), |newest| format_time(newest, now)),
        removable.to_owned(),
    ]
}
