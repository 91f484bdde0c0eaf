//! An in-memory store of issuers' public signing keys, by issuer and `kid`.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::ports::{BoxFuture, KeyStore, PortError};

/// Generous: an issuer has only a few keys.
const MAX_KEYS: usize = 65_536;

/// A [`KeyStore`] for readers in the same process. It holds at most 65,536 keys.
#[derive(Default)]
pub struct MemoryKeys(Mutex<BTreeMap<(String, String), StoredKey>>);

// Users may pass it to `catch_unwind`, and `parking_lot` does not implement this marker.
impl std::panic::RefUnwindSafe for MemoryKeys {}

struct StoredKey {
    jwk: String,
    expires_at: Instant,
}

impl MemoryKeys {
    /// An empty store.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    fn store(&self, name: (String, String), jwk: String, lifetime: Duration) -> Result<(), PortError> {
        let now = Instant::now();
        let mut keys = self.0.lock();
        if keys.len() >= MAX_KEYS {
            keys.retain(|_, stored| now < stored.expires_at);
        }
        if keys.len() >= MAX_KEYS && !keys.contains_key(&name) {
            return Err(PortError::Full(format!("there are {MAX_KEYS} keys already")));
        }
        // If the lifetime overflows the clock, keep the key forever.
        let expires_at = now.checked_add(lifetime).unwrap_or(now + FOREVER);
        keys.insert(name, StoredKey { jwk, expires_at });
        Ok(())
    }
}

/// Longer than any node runs.
const FOREVER: Duration = Duration::from_secs(100 * 365 * 86_400);

impl fmt::Debug for MemoryKeys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "MemoryKeys({})", self.0.lock().len())
    }
}

fn map_key(issuer: &str, kid: &str) -> (String, String) {
    (issuer.to_owned(), kid.to_owned())
}

impl KeyStore for MemoryKeys {
    fn get<'a>(&'a self, issuer: &'a str, kid: &'a str) -> BoxFuture<'a, Result<Option<String>, PortError>> {
        let keys = self.0.lock();
        let key = keys
            .get(&map_key(issuer, kid))
            .filter(|stored| Instant::now() < stored.expires_at);
        Box::pin(std::future::ready(Ok(key.map(|stored| stored.jwk.clone()))))
    }

    fn put<'a>(
        &'a self,
        issuer: &'a str,
        kid: &'a str,
        jwk: String,
        lifetime: Duration,
    ) -> BoxFuture<'a, Result<(), PortError>> {
        Box::pin(std::future::ready(self.store(map_key(issuer, kid), jwk, lifetime)))
    }

    fn remove<'a>(&'a self, issuer: &'a str, kid: &'a str) -> BoxFuture<'a, Result<(), PortError>> {
        self.0.lock().remove(&map_key(issuer, kid));
        Box::pin(std::future::ready(Ok(())))
    }
}
