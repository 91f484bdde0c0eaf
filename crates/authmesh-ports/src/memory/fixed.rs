//! A key source with a fixed JWKS document.

use std::fmt;

use parking_lot::Mutex;

use crate::ports::{BoxFuture, FetchedBody, FetchedJwks, KeyFetch, KeySource, UpstreamError, UpstreamFault};

/// A [`KeySource`] with a JWKS that the program supplies, and can replace at any time. The node sees a new JWKS at
/// its next fetch. The keys are [local](KeySource::is_local), so replace them on every node.
pub struct FixedKeys(Mutex<FixedKeysState>);

// Users may pass the source to `catch_unwind`, and the mutex of `parking_lot` does not implement this trait.
impl std::panic::RefUnwindSafe for FixedKeys {}

struct FixedKeysState {
    /// `None` while the source is down.
    document: Option<Vec<u8>>,
    fetches: u64,
}

impl FixedKeys {
    /// A source of this JWK set document.
    #[must_use]
    pub fn new(document: impl Into<Vec<u8>>) -> Self {
        Self(Mutex::new(FixedKeysState {
            document: Some(document.into()),
            fetches: 0,
        }))
    }

    /// Replaces the document.
    pub fn set(&self, document: impl Into<Vec<u8>>) {
        self.0.lock().document = Some(document.into());
    }

    /// Makes all fetches fail until [`FixedKeys::set`] is called.
    pub fn take_down(&self) {
        self.0.lock().document = None;
    }

    /// The number of fetches.
    #[must_use]
    pub fn fetches(&self) -> u64 {
        self.0.lock().fetches
    }
}

impl fmt::Debug for FixedKeys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("FixedKeys(..)")
    }
}

impl KeySource for FixedKeys {
    fn fetch(&self, _request: KeyFetch) -> BoxFuture<'_, Result<FetchedJwks, UpstreamError>> {
        let mut state = self.0.lock();
        state.fetches += 1;
        let fetched = match &state.document {
            Some(document) => Ok(FetchedJwks {
                body: FetchedBody::Document(document.clone()),
                etag: None,
                max_age: None,
                date: None,
            }),
            None => Err(UpstreamError::new(UpstreamFault::Unreachable, "the key source is down")),
        };
        Box::pin(std::future::ready(fetched))
    }

    fn is_local(&self) -> bool {
        true
    }
}
