//! A namespace's counters, which only L2 has.

use std::time::Duration;

use authmesh_proto::ident::{EntryName, Nonce};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::{Cache, CacheState};
use crate::base::error::CacheError;
use crate::ports::CounterKey;

impl<V: Serialize + DeserializeOwned + Send + Sync + 'static> Cache<V> {
    /// Adds to a counter in Redis, and returns its new value. Counters have their own keys, apart from values.
    /// `lifetime` begins with the first increment. [`Cache::clear`] resets all counters of the namespace.
    ///
    /// # Errors
    /// When Redis is unavailable.
    pub async fn increment(&self, key: impl AsRef<[u8]>, by: i64, lifetime: Duration) -> Result<i64, CacheError> {
        let key = self.shared.counter_key(self.name(key.as_ref()));
        Ok(self.shared.node.l2.increment(key, by, lifetime).await?)
    }

    /// The value of a counter. `None`: there is none.
    ///
    /// # Errors
    /// When Redis is unavailable.
    pub async fn counter(&self, key: impl AsRef<[u8]>) -> Result<Option<i64>, CacheError> {
        let key = self.shared.counter_key(self.name(key.as_ref()));
        Ok(self.shared.node.l2.read_counter(key).await?)
    }

    /// Deletes a counter, and returns its last value. The next increment begins again.
    ///
    /// # Errors
    /// When Redis is unavailable.
    pub async fn reset(&self, key: impl AsRef<[u8]>) -> Result<Option<i64>, CacheError> {
        self.shared.reset_counter(self.name(key.as_ref())).await
    }
}

impl CacheState {
    pub(super) const fn counter_key(&self, name: EntryName) -> CounterKey {
        let group = Some(self.namespace_tag);
        CounterKey { name, group }
    }

    pub(super) async fn reset_counter(&self, name: EntryName) -> Result<Option<i64>, CacheError> {
        Ok(self.node.l2.reset_counter(self.counter_key(name)).await?)
    }

    /// Returns whether all counters are reset.
    pub(super) async fn clear_counters(&self) -> bool {
        let node = &self.node;
        node.l2.clear_counters(self.namespace_tag, Nonce(node.random())).await
    }
}
