//! Reads many keys with one call of a loader. Each key has an ordinary read, whose loader hands the key to a collector.

use std::collections::HashMap;
use std::sync::Arc;

use authmesh_proto::ident::EntryName;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::task::JoinSet;
use tracing::Instrument as _;

use super::collector::Collector;
use super::{Cache, CacheValue};
use crate::base::error::CacheError;
use crate::base::limits;
use crate::base::telemetry::{BATCH_SPAN, record_failure, span};

struct MissingKey<K> {
    key: K,
    name: EntryName,
    /// Where the key occurs among the caller's keys.
    indexes: Vec<usize>,
}

impl<T: Serialize + DeserializeOwned + Send + Sync + 'static> Cache<Option<T>> {
    /// Like [`Cache::get_or_load`] for each key, but loads the missing keys together. Returns one result for each key,
    /// in the order of `keys`.
    ///
    /// `load` gets up to 256 different keys, and returns pairs of a key and its value, such as a `HashMap`. A key that
    /// it omits or spells differently is cached as `None`, without tags. `load` runs again for further keys, and for
    /// keys that another caller has failed to load.
    ///
    /// Single-flight, `stale_for` and `load_timeout` apply to each key. The batch and each call of `load` get a span.
    /// The spans of single keys have the level `trace`.
    ///
    /// ```
    /// # use authmesh_core as authmesh;
    /// # async fn select(ids: Vec<&'static str>) -> std::io::Result<Vec<(&'static str, String)>> { Ok(Vec::new()) }
    /// # async fn doc(names: authmesh::Cache<Option<String>>) -> Result<(), Box<dyn std::error::Error>> {
    /// for name in names.get_or_load_many(["alice", "bob"], select).await {
    ///     println!("{:?}", name?);
    /// }
    /// # Ok(()) }
    /// ```
    ///
    /// Cancel safety: the loads that have begun continue for other callers.
    #[must_use = "each key may have failed"]
    pub async fn get_or_load_many<K, L, F, I, R, E>(
        &self,
        keys: impl IntoIterator<Item = K>,
        load: L,
    ) -> Vec<Result<Arc<Option<T>>, CacheError<E>>>
    where
        K: AsRef<[u8]> + Send + 'static,
        L: Fn(Vec<K>) -> F + Send + Sync + 'static,
        F: Future<Output = Result<I, E>> + Send,
        I: IntoIterator<Item = (K, R)>,
        R: Into<CacheValue<T>>,
        E: Send + Sync + 'static,
    {
        let mut results = Vec::new();
        let mut missing = Vec::new();
        let mut missing_by_name = HashMap::new();
        for (index, key) in keys.into_iter().enumerate() {
            let lookup = self.young_value(key.as_ref());
            if let Err(name) = lookup {
                let slot = *missing_by_name.entry(name).or_insert(missing.len());
                if slot == missing.len() {
                    missing.push(MissingKey {
                        key,
                        name,
                        indexes: Vec::new(),
                    });
                }
                missing[slot].indexes.push(index);
            }
            // The error stays only if the key's read is aborted.
            results.push(lookup.map_err(|_| CacheError::NoAnswer));
        }

        if missing.is_empty() {
            return results;
        }

        let span = span!(
            BATCH_SPAN,
            authmesh.namespace = %self.shared.namespace.name,
            authmesh.count = i64::try_from(missing.len()).ok()
        );
        // The loader's logs belong to the request, even if this span is disabled.
        let parent = span.clone().or_current();
        let load = Arc::new(load);
        let mut missing = missing.into_iter().peekable();
        while missing.peek().is_some() {
            let collector = parent.in_scope(|| Collector::start(&self.shared.node, Arc::clone(&load)));
            let mut reads = JoinSet::new();
            for MissingKey { key, name, indexes } in missing.by_ref().take(limits::MAX_KEYS_PER_LOAD) {
                let cache = self.clone();
                let loader = collector.loader_for(key);
                reads.spawn(async move { (indexes, cache.load_with(name, loader).await) }.instrument(parent.clone()));
            }
            // The collector waits for more keys while this handle exists.
            drop(collector);

            while let Some(read) = reads.join_next().await {
                let Ok((indexes, result)) = read else { continue };
                for index in indexes {
                    results[index] = result.clone();
                }
            }
        }

        if results.iter().any(Result::is_err) {
            record_failure(&span, "keys_failed");
        }
        results
    }
}
