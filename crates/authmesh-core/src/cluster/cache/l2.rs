//! Reads and writes cache entries in L2. Every failure counts as a miss.
//!
//! All L2 records of a channel are outdated when its place changes, because Redis lost writes or the whole channel was
//! invalidated.

use std::sync::Arc;
use std::time::Duration;

use authmesh_proto::crypto::OpenError;
use authmesh_proto::fill::{FillConfig, Lifespan, Place, STALE_TAG, refresh_lock_name};
use authmesh_proto::ident::{EntryName, Epoch, Nonce, ScopeId};
use authmesh_proto::node::{self, L2Validity};
use authmesh_proto::record::{Content, Record, RecordError, Stored, TagPosition};
use authmesh_proto::time::Unix;
use serde::de::DeserializeOwned;

use super::{CacheState, FillCapture, PreparedValue};
use crate::base::reports::label_for_record_error;
use crate::cluster::node::CatchUp;
use crate::jose::json;
use crate::ports::{LeaseOutcome, PortError, StoreRead};

pub(super) enum L2Lookup<T> {
    /// A value that is fresh or may be served stale, and its stored bytes.
    Valid(T, Vec<u8>),
    /// The bytes of an invalid value, which a lock may replace.
    Void(Vec<u8>),
    /// The bytes of a record that fails on its tags. Other nodes may be able to use it.
    Unproven(Vec<u8>),
    /// There is no value that this node can use, or Redis is down.
    Nothing,
    /// The read has failed although Redis is up, or this node cannot tell yet whether the record is valid.
    Unknown,
    /// The application is changing the data behind the key (`Cache::write`), so no value may be cached.
    OnHold,
}

impl CacheState {
    fn may_read_l2(&self) -> bool {
        self.namespace.l2 && self.node.coherence().is_coherent()
    }

    pub(super) async fn read_l2<V>(&self, name: &EntryName) -> L2Lookup<PreparedValue>
    where
        V: DeserializeOwned + Send + Sync + 'static,
    {
        if !self.may_read_l2() {
            return L2Lookup::Nothing;
        }
        let ((record, lifespan), bytes) = match self.read_record(name).await {
            L2Lookup::Valid(record, bytes) => (record, bytes),
            L2Lookup::Void(bytes) => return L2Lookup::Void(bytes),
            L2Lookup::Unproven(bytes) => return L2Lookup::Unproven(bytes),
            L2Lookup::OnHold => return L2Lookup::OnHold,
            L2Lookup::Nothing => return L2Lookup::Nothing,
            L2Lookup::Unknown => return L2Lookup::Unknown,
        };

        let Ok(value) = json::deserialize::<V>(&record.value) else {
            tracing::warn!(target: "authmesh::cache::l2", namespace = %self.namespace.name, "a value in L2 does not match its type; loading it again");
            return L2Lookup::Void(bytes);
        };
        let prepared = PreparedValue {
            value: Arc::new(value),
            encoded: record.value,
            tags: record
                .tags
                .iter()
                .map(|tag| tag.tag)
                .filter(|tag| *tag != STALE_TAG)
                .collect(),
            lifespan,
            filled_at: record.filled_at,
        };
        L2Lookup::Valid(prepared, bytes)
    }

    /// Reads a record. It is valid if the node has applied the whole revocation log, and the record has the log's
    /// current place, can be decrypted, is not too old, and has no invalidated tag. A node that is behind the log
    /// briefly waits to catch up.
    pub(super) async fn read_record(&self, name: &EntryName) -> L2Lookup<(Record, Lifespan)> {
        let node = &*self.node;
        let mut catch_up = CatchUp::begin(node);
        catch_up.await_positions(name, &[]).await;
        let read = node.machine().begin_read(node.now(), *name);
        let Some(read) = read else { return L2Lookup::Nothing };
        let (head, value) = match node.read_l2(*name).await {
            Some(StoreRead {
                head: Some(head),
                value: Some(value),
            }) => (head, value),
            None if node.log_error().is_none() => return L2Lookup::Unknown,
            _ => return L2Lookup::Nothing,
        };

        let open = |place, expires, sealed: &[u8]| {
            Record::open(&node.codec.sealer(), name, place, expires, sealed)
                .map_err(|error| self.on_undecryptable(&error))
        };
        let machine = || node.machine();
        // The node's state machine applies the rules above.
        let stored = (&head, &value[..]);
        let validity = loop {
            match node::validate_l2(machine, node.now(), &read, stored, self.namespace_tag, open, node) {
                L2Validity::Behind(channel) | L2Validity::BehindWriter(channel) if catch_up.pause(channel).await => {}
                validity => break validity,
            }
        };

        match validity {
            L2Validity::Valid(record, expires) | L2Validity::Expired(record, expires) => {
                let lifespan = self.lifespan_of(&record, expires);
                if lifespan.usable_for.is_zero() {
                    L2Lookup::Void(value)
                } else {
                    L2Lookup::Valid((record, lifespan), value)
                }
            }
            L2Validity::Outdated => L2Lookup::Void(value),
            L2Validity::Unproven | L2Validity::BehindWriter(_) => L2Lookup::Unproven(value),
            L2Validity::Behind(_) => L2Lookup::Unknown,
            L2Validity::OnHold => L2Lookup::OnHold,
            L2Validity::Malformed(error) => {
                node.counters.decryption_failures.add();
                tracing::warn!(target: "authmesh::audit", %error, "a value in L2 has an unknown format; treating it as a miss");
                L2Lookup::Nothing
            }
            L2Validity::Miss if place_of_record(&value) == Some(head.place()) => L2Lookup::Unknown,
            L2Validity::Miss => L2Lookup::Nothing,
        }
    }

    /// Decides whether a fill may replace a record that cannot be decrypted, and reports an unexpected one.
    fn on_undecryptable(&self, error: &RecordError) -> L2Validity {
        // The encryption key was removed from the key ring on purpose, so the value may be replaced.
        if let RecordError::Sealed(OpenError::UnknownKey(key)) = error
            && self.node.has_removed(*key)
        {
            return L2Validity::Outdated;
        }

        self.node.counters.decryption_failures.add();
        tracing::warn!(target: "authmesh::audit", error = label_for_record_error(error), "a value in L2 cannot be decrypted; treating it as a miss");
        match error {
            // This node may not have the key yet: other nodes can still read the value.
            RecordError::Sealed(OpenError::UnknownKey(_)) => L2Validity::Miss,
            _ => L2Validity::Outdated,
        }
    }

    /// A record does not count if its invalidation is already on the way to Redis.
    pub(super) async fn has_record(&self, name: &EntryName) -> bool {
        let node = &*self.node;
        if !self.may_read_l2() || node.machine().begin_read(node.now(), *name).is_none() {
            return false;
        }

        let read = node.read_l2(*name).await;
        read.and_then(|read| place_of_record(&read.value?)).is_some()
    }

    pub(super) fn lifespan_of(&self, record: &Record, expires: Unix) -> Lifespan {
        // In this order, a second that begins between the two readings can only shorten the lifespan.
        let fraction = self.node.ports.clock.system().wall_fraction();
        let now = Duration::from_secs(self.node.now().wall).saturating_add(fraction);

        let namespace = &self.namespace;
        // A provider's response needs no tag, because its content says for how long it may be stale.
        let may_be_stale = namespace.holds_provider_responses || record.tags.iter().any(|tag| tag.tag == STALE_TAG);
        let stale_for = namespace.stale_for.filter(|_| may_be_stale).unwrap_or(Duration::ZERO);
        Lifespan::of_record(record, expires, now, namespace.lifetime, stale_for)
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
        self.node
            .acquire_lock(*name, nonce, stale, FillConfig::DEFAULT.lock_ttl)
            .await
    }

    /// The record of a loaded value, or `None` if the value does not fit L2. `captured` is from before the load.
    pub(super) fn seal_loaded(
        &self,
        name: &EntryName,
        place: Place,
        captured: &FillCapture,
        value: &PreparedValue,
    ) -> Option<Vec<u8>> {
        value
            .fits_l2()
            .then(|| self.seal(name, place, |tag| captured.applied[tag.slot().channel.index()], value))
    }

    /// Replaces the lock with the record. Returns whether the lock was still ours, or `None` if there is no record or
    /// the call has failed.
    pub(super) async fn store(
        &self,
        name: EntryName,
        nonce: Nonce,
        record: Option<Vec<u8>>,
        ttl: Duration,
    ) -> Option<bool> {
        let node = &self.node;
        let Some(record) = record else {
            node.release_lock(name, nonce).await;
            return None;
        };
        node.call_l2("store", name, node.ports.store.store(name, nonce, record, ttl))
            .await
    }

    /// Stores a refreshed record, if L2 still has `old_record`, and releases the refresh lock.
    pub(super) async fn replace(
        &self,
        name: EntryName,
        nonce: Nonce,
        old_record: Vec<u8>,
        record: Option<Vec<u8>>,
        ttl: Duration,
    ) {
        let node = &self.node;
        if let Some(record) = record {
            node.call_l2("store", name, node.ports.store.replace(name, old_record, record, ttl))
                .await;
        } else {
            // Deletes the old record, which must not be served stale now that the source has a newer value.
            self.acquire_lock(&name, nonce, Some(old_record)).await;
            node.release_lock(name, nonce).await;
        }
        node.release_lock(refresh_lock_name(name), nonce).await;
    }

    /// Replaces a value without an invalidation. Only for a key that has one writer, and that no node keeps in L1.
    pub(super) async fn overwrite(&self, name: &EntryName, value: &PreparedValue) -> Result<bool, PortError> {
        let store = &self.node.ports.store;
        let old = store.read(*name).await?;
        let Some(head) = old.head else { return Ok(false) };
        let sealed = self.seal(
            name,
            head.place(),
            |tag| self.node.machine().applied(tag.slot().channel),
            value,
        );
        store
            .insert_if_absent(*name, sealed, old.value, value.lifespan.usable_for)
            .await
    }

    /// Encrypts a value as a record. `applied` returns how far this node had applied the log of a tag's channel. The
    /// record keeps that position, so that readers can tell whether the tag was invalidated later.
    pub(super) fn seal(
        &self,
        name: &EntryName,
        place: Place,
        applied: impl Fn(ScopeId) -> Option<(Epoch, authmesh_proto::ident::Position)>,
        prepared: &PreparedValue,
    ) -> Vec<u8> {
        let Lifespan {
            fresh_for, usable_for, ..
        } = prepared.lifespan;
        let stale_tag = (self.namespace.serves_stale() && usable_for > fresh_for).then_some(STALE_TAG);
        let tags = prepared.tags.iter().copied().chain(stale_tag).map(|tag| TagPosition {
            tag,
            applied: applied(tag),
        });
        let record = Record {
            filled_at: prepared.filled_at,
            tags: tags.collect(),
            value: prepared.encoded.clone(),
        };
        // Rounded down, so that it never lives too long.
        let expires = prepared.filled_at.saturating_add(fresh_for.as_secs());
        record
            .seal(&self.node.codec.sealer(), name, place, expires, self.node.codec.nonce())
            .encode()
    }
}

/// `None` if the bytes are a lock, a hold or malformed.
pub(super) fn place_of_record(bytes: &[u8]) -> Option<Place> {
    let stored = Stored::decode(bytes).ok()?;
    matches!(stored.content, Content::Record { .. }).then_some((stored.epoch, stored.generation))
}
