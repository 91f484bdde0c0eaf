//! The key store: where other programs read the signing keys of issuers.

use std::fmt;
use std::time::Duration;

use super::{BoxFuture, PortError};

/// Holds the public signing keys of issuers for programs that verify tokens themselves.
///
/// Nodes never verify tokens with keys from the store, so changing the store cannot make a node accept a token.
/// Programs that read the store must trust everyone who can write to it.
///
/// Cancel safety: a dropped `put` or `remove` may have taken effect.
pub trait KeyStore: fmt::Debug + Send + Sync {
    /// An issuer's key with this `kid`, as a JWK (RFC 7517). `None` if there is none, or it has expired.
    ///
    /// # Errors
    /// When the store could not be read.
    fn get<'a>(&'a self, issuer: &'a str, kid: &'a str) -> BoxFuture<'a, Result<Option<String>, PortError>>;

    /// Stores a key for this lifetime, replacing the previous one.
    ///
    /// # Errors
    /// [`PortError`], whose variant says whether the key may have been stored.
    fn put<'a>(
        &'a self,
        issuer: &'a str,
        kid: &'a str,
        jwk: String,
        lifetime: Duration,
    ) -> BoxFuture<'a, Result<(), PortError>>;

    /// Removes a key, if it is there.
    ///
    /// # Errors
    /// As [`KeyStore::put`].
    fn remove<'a>(&'a self, issuer: &'a str, kid: &'a str) -> BoxFuture<'a, Result<(), PortError>>;
}
