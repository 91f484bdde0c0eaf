//! Reads a JWK set from a file.

use std::fs::File;
use std::path::Path;

use authmesh_core::internal::text;
use authmesh_core::jose::{KeySet, KeySetLimits};

use crate::cli::common::io::{Failure, Io, read_up_to};
use crate::cli::common::text::{path_name, sanitize};

const MAX_LISTED_KEYS: usize = 8;

/// Reads a JWK set and lists ignored keys on standard error.
pub(super) fn load(path: &Path, io: &mut Io<'_>) -> Result<KeySet, Failure> {
    let limits = KeySetLimits::default();
    let limit = limits.max_document_bytes as u64;
    let name = path_name(path);

    let document = File::open(path)
        .and_then(|file| read_up_to(file, limit + 1))
        .map_err(|error| {
            Failure::new(format!(
                "{name}: cannot read the JWKS: {}. The file must contain the JSON document from the issuer's jwks_uri",
                sanitize(&error.to_string())
            ))
        })?;

    // The parser's message would suggest an option to raise the limit, which this command does not have.
    if document.len() as u64 > limit {
        return Err(Failure::new(format!(
            "{name}: the file has more than {limit} bytes. Check that it is a JWKS"
        )));
    }
    let text = text::decode(&document).map_err(|error| Failure::new(format!("{name}: the file {error}")))?;
    let keys = KeySet::parse(text.as_bytes(), &limits)
        .map_err(|error| Failure::new(format!("{name}: {}", sanitize(&error.to_string()))))?;

    for key in keys.skipped().iter().take(MAX_LISTED_KEYS) {
        io.note(&format!("{name}: {} (this key is ignored)", sanitize(&key.to_string())))?;
    }
    if let Some(unlisted_count @ 1..) = keys.skipped().len().checked_sub(MAX_LISTED_KEYS) {
        io.note(&format!("{name}: {unlisted_count} more keys are ignored"))?;
    }
    Ok(keys)
}
