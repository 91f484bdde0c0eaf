//! Applies the settings to the table of token records.

use authmesh_tokens::{SigningAlgorithm, Table};

use crate::config;
use crate::serve::ServeError;

pub(crate) fn load_ring(table: Table, settings: &config::Tokens) -> Result<Table, ServeError> {
    table
        .ring_file(&settings.key_ring_file)
        .map_err(|error| ServeError::new(format!("tokens.key_ring_file cannot be used: {error}")))
}

pub(crate) fn configure(table: Table, settings: &config::Tokens) -> Result<Table, ServeError> {
    let signature = match settings.algorithm {
        config::SigningAlgorithm::Es256 => SigningAlgorithm::Es256,
        config::SigningAlgorithm::Rs256 => SigningAlgorithm::Rs256,
        config::SigningAlgorithm::EdDsa => SigningAlgorithm::EdDsa,
    };
    let table = table.signing_algorithm(signature);
    // The brand is the prefix of every token that the table issues, such as `acme`.
    let table = table.prefix(&settings.prefix).map_err(ServeError::new)?;
    // `imported`: whether API keys that were imported from another system are accepted.
    Ok(if settings.imported {
        table.with_imported()
    } else {
        table
    })
}
