//! `authmesh keyring status` for the token database: counts the signing keys, sessions and one-time codes that depend
//! on each encryption key of the key ring. The first key of the ring is the one in use.

use std::path::Path;

use authmesh_core::KeyRing;
use authmesh_core::proto::crypto::SealKeyId;
use authmesh_tokens::KeyUse;

use super::status::{print_title, role, warn_if_readable_by_others};
use crate::cli::common::io::{Exit, Failure, Io, runtime};
use crate::cli::common::text::{TextTable, sanitize, thousands};
use crate::config;
use crate::serve::database;

pub(super) fn show(file: &Path, ring: &KeyRing, settings: &config::Tokens, io: &mut Io<'_>) -> Result<Exit, Failure> {
    let uses = runtime()?
        .block_on(async {
            let token_table = database::open(settings).await.map_err(|error| error.to_string())?;
            token_table.key_uses().await.map_err(|error| error.to_string())
        })
        .map_err(|error| Failure::new(sanitize(&error)))?;
    // These sessions do not record their key, so they may need any key.
    let sessions_with_unknown_key = uses.sessions_with_unknown_key();

    print_title(file, ring, io)?;
    let ring_keys: Vec<SealKeyId> = ring.key_ids().collect();
    let mut table = TextTable::new(["key", "use", "signing keys", "sessions", "codes", "removable"]);
    for (index, id) in ring_keys.iter().enumerate() {
        let usage = uses.keys.get(id).copied().unwrap_or_default();
        let removable = match index {
            0 => "no, in use",
            _ if usage.is_needed() || sessions_with_unknown_key > 0 => "not yet",
            _ => "yes",
        };
        table.row(table_row(*id, role(index), usage, removable));
    }
    let missing_keys: Vec<_> = uses.keys.iter().filter(|(id, _)| !ring_keys.contains(id)).collect();
    for &(id, usage) in &missing_keys {
        table.row(table_row(*id, "NOT IN FILE", *usage, ""));
    }
    table.print(io.stdout)?;

    if sessions_with_unknown_key > 0 {
        io.note(&format!(
            "{} sessions do not record which key they need. Keep all keys until these sessions are refreshed or \
             expire, which takes at most 30 days",
            thousands(sessions_with_unknown_key)
        ))?;
    }
    warn_if_readable_by_others(file, io)?;

    if missing_keys.is_empty() {
        return Ok(Exit::Success);
    }
    io.note(
        "a required key is missing from this file. Without that key, its sessions are terminated, and nodes that \
         start use a different signing key. Restore the missing key as the last key in the file, and keep it until \
         it is removable",
    )?;
    Ok(Exit::CheckFailed)
}

fn table_row(id: SealKeyId, role: &str, usage: KeyUse, removable: &str) -> [String; 6] {
    [
        id.to_string(),
        role.to_owned(),
        thousands(usage.signing_keys),
        thousands(usage.sessions),
        thousands(usage.codes),
        removable.to_owned(),
    ]
}
