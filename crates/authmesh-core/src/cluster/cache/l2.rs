//! Reads and writes cache entries in L2. Every failure counts as a miss.
//!
//! All L2 records of a channel are outdated when its place changes, because Redis lost writes or the whole channel was
//! invalidated.

use std::sync::Arc;
use std::time::Duration;

use authmesh_proto::crypto::OpenError;
use authmesh_proto::freshness::Version;
use authmesh_proto::ident::{EntryName, Epoch, Nonce, ScopeId};
use authmesh_proto::node::{self, L2Validity};
use authmesh_proto::record::{Record, RecordError, TagPosition};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::fill::FILL_CONFIG;
use super::{Cache, CacheState, Entry, FillCapture, PreparedValue};
use crate::base::limits;
use crate::base::reports::label_for_record_error;
use crate::jose::json;
use crate::ports::{LeaseOutcome, PortError, StoreRead};

impl<V: Serialize + DeserializeOwned + Send + Sync + 'static> Cache<V> {
    /// Returns the value in L2 if it is valid and `is_sufficient`, and also stores it in L1. `version` must be from
    /// before this call.
    pub(super) async fn read_l2(
        &self,
        name: &EntryName,
        version: Version,
        is_sufficient: impl Fn(&V) -> bool,
    ) -> L2Lookup<Arc<Entry>> {
        let shared = &self.shared;
        if !shared.namespace.l2 || !shared.node.coherence().is_coherent() {
            return L2Lookup::Nothing;
        }
        let (record, lifetime, stored_bytes) = match shared.read_record(name).await {
            L2Lookup::Valid(record) => record,
            L2Lookup::Void(bytes) => return L2Lookup::Void(bytes),
            L2Lookup::OnHold => return L2Lookup::OnHold,
            // `read_record` never returns `Insufficient`.
            L2Lookup::Nothing | L2Lookup::Insufficient(..) => return L2Lookup::Nothing,
        };
        let Ok(value) = json::deserialize::<V>(&record.value) else {
            tracing::warn!(target: "authmesh::cache::l2", namespace = %shared.namespace.name, "a value in L2 does not match its type; loading it again");
            return L2Lookup::Void(stored_bytes);
        };
        if !is_sufficient(&value) {
            return L2Lookup::Insufficient(stored_bytes, lifetime);
        }
        let prepared = PreparedValue {
            value: Arc::new(value),
            encoded: record.value,
            tags: record.tags.iter().map(|tag| tag.tag).collect(),
            lifetime,
            filled_at: record.filled_at,
        };
        shared.node.counters.cache_l2.add();
        L2Lookup::Valid(shared.keep_in_l1(name, version, &prepared))
    }
}

pub(super) enum L2Lookup<T> {
    Valid(T),
    /// The bytes of an invalid value, which a fill may replace.
    Void(Vec<u8>),
    /// The bytes and remaining lifetime of a valid value that the caller's `is_sufficient` rejects.
    Insufficient(Vec<u8>, Duration),
    /// There is no value, or this node cannot tell whether the value is valid.
    Nothing,
    /// The application is changing the data behind the key (`Cache::write`), so no value may be cached.
    OnHold,
}

impl CacheState {
    /// Reads a record, with its remaining lifetime and stored bytes. It is valid if the node has applied the whole
    /// revocation log, and the record has the log's current place, can be decrypted, has not expired, and has no
    /// invalidated tag.
    pub(super) async fn read_record(&self, name: &EntryName) -> L2Lookup<(Record, Duration, Vec<u8>)> {
        let node = &*self.node;
        let read = node.machine().begin_read(node.now(), *name);
        let Some(read) = read else { return L2Lookup::Nothing };
        let Some(StoreRead {
            head: Some(head),
            value: Some(value),
        }) = node.call_l2_if_responsive("read", node.ports.store.read(*name)).await
        else {
            return L2Lookup::Nothing;
        };
        let open = |place, expires, sealed: &[u8]| {
            Record::open(&node.codec.sealer(), name, place, expires, sealed).map_err(|error| {
                // The encryption key was removed from the key ring on purpose, so the value may be replaced.
                if let RecordError::Sealed(OpenError::UnknownKey(key)) = error
                    && node.has_removed(key)
                {
                    return L2Validity::Outdated;
                }
                node.counters.unopened.add();
                tracing::warn!(target: "authmesh::audit", error = label_for_record_error(&error), "a value in L2 cannot be decrypted; treating it as a miss");
                match error {
                    // This node may not have the key yet: other nodes can still read the value.
                    RecordError::Sealed(OpenError::UnknownKey(_)) => L2Validity::Miss,
                    _ => L2Validity::Outdated,
                }
            })
        };
        let now = node.now();
        let machine = || node.machine();
        // The node's state machine applies the rules above.
        match node::validate_l2(machine, now, &read, (&head, &value), self.namespace_tag, open, node) {
            L2Validity::Valid(record, expires) => {
                let ttl = Duration::from_secs(expires.saturating_sub(now.wall));
                L2Lookup::Valid((record, ttl.min(self.namespace.lifetime), value))
            }
            L2Validity::Outdated => L2Lookup::Void(value),
            L2Validity::OnHold => L2Lookup::OnHold,
            L2Validity::Malformed(error) => {
                node.counters.unopened.add();
                tracing::warn!(target: "authmesh::audit", %error, "a value in L2 has an unknown format; treating it as a miss");
                L2Lookup::Nothing
            }
            L2Validity::Miss => L2Lookup::Nothing,
        }
    }

    /// Tries to take the single-flight lock, which L2 stores in place of the value. `nonce` identifies its holder. The
    /// lock may overwrite a value that equals `stale`. Returns `None` if L2 is unavailable or disabled.
    pub(super) async fn acquire_lock(
        &self,
        name: &EntryName,
        nonce: Nonce,
        stale: Option<Vec<u8>>,
    ) -> Option<LeaseOutcome> {
        if !self.namespace.l2 {
            return None;
        }
        self.node.acquire_lock(*name, nonce, stale, FILL_CONFIG.lock_ttl).await
    }

    /// Stores a loaded value, if the lock is still ours. `captured` has the log positions from before the load.
    pub(super) async fn store(
        &self,
        name: &EntryName,
        nonce: Nonce,
        place: (Epoch, u64),
        captured: &FillCapture,
        value: &PreparedValue,
    ) {
        // Lifetimes of records are whole seconds.
        if value.encoded.len() <= limits::ENTRY_VALUE && value.lifetime >= Duration::from_secs(1) {
            let sealed = self.seal(name, place, |tag| captured.applied[tag.slot().channel.index()], value);
            self.replace_lock(name, nonce, sealed, value.lifetime).await;
        } else {
            self.node.release_lock(*name, nonce).await;
        }
    }

    /// Replaces our lock with these bytes, if it is still ours.
    pub(super) async fn replace_lock(&self, name: &EntryName, nonce: Nonce, bytes: Vec<u8>, ttl: Duration) {
        let call = self.node.ports.store.store(*name, nonce, bytes, ttl);
        self.node.call_l2("store", call).await;
    }

    pub(super) async fn store_if_absent(&self, name: &EntryName, value: &PreparedValue) -> Result<bool, PortError> {
        let store = &self.node.ports.store;
        if value.encoded.len() > limits::ENTRY_VALUE {
            return Err(PortError::Refused(format!(
                "a value may have at most {} bytes",
                limits::ENTRY_VALUE
            )));
        }
        if !value.is_cacheable() {
            return Err(PortError::Refused(format!(
                "a value may have at most {} tags",
                limits::ENTRY_TAGS
            )));
        }

        let applied = |tag: ScopeId| self.node.machine().applied(tag.slot().channel);
        let Some(head) = store.read(*name).await?.head else {
            return Err(PortError::Unavailable("the channel has no log yet".into()));
        };
        let stale = match self.read_record(name).await {
            L2Lookup::Valid(_) | L2Lookup::Insufficient(..) | L2Lookup::OnHold => return Ok(false),
            L2Lookup::Void(bytes) => Some(bytes),
            L2Lookup::Nothing => None,
        };
        let sealed = self.seal(name, head.place(), applied, value);
        store.insert_if_absent(*name, sealed, stale, value.lifetime).await
    }

    /// Encrypts a value as a record. `applied` returns how far this node had applied the log of a tag's channel. The
    /// record keeps that position, so that readers can tell whether the tag was invalidated later.
    fn seal(
        &self,
        name: &EntryName,
        place: (Epoch, u64),
        applied: impl Fn(ScopeId) -> Option<(Epoch, authmesh_proto::ident::Position)>,
        prepared: &PreparedValue,
    ) -> Vec<u8> {
        let now = self.node.now().wall;
        let tags = prepared.tags.iter().map(|tag| TagPosition {
            tag: *tag,
            applied: applied(*tag),
        });
        let record = Record {
            filled_at: now,
            tags: tags.collect(),
            value: prepared.encoded.clone(),
        };
        // Rounded down, so that it never lives too long.
        let expires = now.saturating_add(prepared.lifetime.as_secs());
        record
            .seal(&self.node.codec.sealer(), name, place, expires, self.node.codec.nonce())
            .encode()
    }
}
