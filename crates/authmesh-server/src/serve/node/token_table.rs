//! Opens the table of token records.

use authmesh_core::KeyRing;
use authmesh_tokens::{Signature, Table};

use super::database;
use crate::config::{self, SigningAlgorithm};
use crate::serve::ServeError;

pub(crate) async fn open(settings: &config::Tokens, ring: KeyRing) -> Result<Table, ServeError> {
    let signature = match settings.algorithm {
        SigningAlgorithm::Es256 => Signature::Es256,
        SigningAlgorithm::Rs256 => Signature::Rs256,
        SigningAlgorithm::EdDsa => Signature::EdDsa,
    };
    let table = database::open(settings).await?.ring(ring).signature(signature);
    // The brand is the prefix of every token that the table issues, such as `acme`.
    let table = table.brand(&settings.prefix).map_err(ServeError::new)?;
    // `imported`: whether API keys that were imported from another system are accepted.
    Ok(match settings.imported {
        true => table.with_imported(),
        false => table,
    })
}
