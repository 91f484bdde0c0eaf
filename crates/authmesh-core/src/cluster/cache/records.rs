//! Validates and seals the records of a cache in L2.
//!
//! All L2 records of a channel are outdated when its place changes, because Redis lost writes or the whole channel was
//! invalidated.

use std::sync::Arc;
use std::time::Duration;

use authmesh_proto::crypto::OpenError;
use authmesh_proto::fill::{FillConfig, Lifespan, Place, STALE_TAG, refresh_lock_name};
use authmesh_proto::ident::{EntryName, Epoch, Nonce, Position, ScopeId};
use authmesh_proto::log::Head;
use authmesh_proto::node::{self, L2Read, L2Validity};
use authmesh_proto::record::{Content, Record, RecordError, Stored, TagPosition};
use authmesh_proto::time::Unix;
use authmesh_proto::write::insert_if_absent::EXPIRY_ROUNDING_SECS;
use futures_util::future::join;
use serde::de::DeserializeOwned;

use super::{CacheState, FillCapture, PreparedValue};
use crate::base::reports::label_for_record_error;
use crate::cluster::l2::{NewRecord, RedisState};
use crate::cluster::node::CatchUp;
use crate::jose::json;
use crate::ports::{LeaseOutcome, StoreRead};

pub(super) enum L2Lookup<T> {
    /// A value that is fresh or may be served stale, and its stored bytes.
    Valid(T, Vec<u8>),
    /// A value in the last moments of its lifetime, which its record rounds down and only L2 knows exactly. A reader
    /// may use it once, and a fill replaces it.
    Ending(T, Vec<u8>),
    /// The bytes of an invalid value, which a lock may replace.
    Void(Vec<u8>),
    /// The bytes of a record that fails on its tags. Other nodes may be able to use it.
    Unproven(Vec<u8>),
    /// There is no value.
    Nothing,
    /// L2 cannot be used now: the node is blind, Redis fails, or the key's invalidation has not reached the log.
    Unavailable,
    /// The read has failed although Redis is up, or this node cannot tell yet whether the record is valid.
    Unknown,
    /// The application is changing the data behind the key (`Cache::write`), so no value may be cached.
    OnHold,
}

impl L2Lookup<(Record, Lifespan)> {
    pub(super) fn has_fresh_record(&self) -> bool {
        match self {
            Self::Valid((_, lifespan), _) => !lifespan.fresh_for.is_zero(),
            lookup => matches!(lookup, Self::Ending(..)),
        }
    }
}

impl CacheState {
    fn may_read_l2(&self) -> bool {
        self.namespace.l2 && self.node.coherence().is_coherent()
    }

    /// Gets a fresh value from L2, and keeps it in L1. The error says why there is none.
    pub(super) async fn find_in_l2<V>(&self, name: &EntryName) -> Result<Arc<V>, L2Lookup<PreparedValue>>
    where
        V: DeserializeOwned + Send + Sync + 'static,
    {
        let version = self.history().version();
        let value = match self.read_l2::<V>(name).await {
            // An entry that was invalidated meanwhile is not cached, but this caller arrived earlier and may use it.
            L2Lookup::Valid(value, _) if value.is_fresh() => self.keep_in_l1(name, version, &value).value(),
            L2Lookup::Ending(value, _) => value.value.downcast().ok(),
            lookup => {
                self.counters.misses.add();
                return Err(lookup);
            }
        };
        self.counters.l2.add();
        value.ok_or(L2Lookup::Nothing)
    }

    pub(super) async fn read_l2<V>(&self, name: &EntryName) -> L2Lookup<PreparedValue>
    where
        V: DeserializeOwned + Send + Sync + 'static,
    {
        self.read_l2_by::<V>(name, self.node.l2.read(*name)).await
    }

    /// Like [`Self::read_l2`], with the caller's own request to L2. It is not sent if L2 cannot be used.
    pub(super) async fn read_l2_by<V>(
        &self,
        name: &EntryName,
        request: impl Future<Output = Option<StoreRead>>,
    ) -> L2Lookup<PreparedValue>
    where
        V: DeserializeOwned + Send + Sync + 'static,
    {
        if !self.may_read_l2() {
            return L2Lookup::Unavailable;
        }
        let (variant, (record, lifespan), bytes): (fn(_, _) -> _, _, _) = match self.read_record_by(name, request).await
        {
            L2Lookup::Valid(record, bytes) => (L2Lookup::Valid, record, bytes),
            L2Lookup::Ending(record, bytes) => (L2Lookup::Ending, record, bytes),
            L2Lookup::Void(bytes) => return L2Lookup::Void(bytes),
            L2Lookup::Unproven(bytes) => return L2Lookup::Unproven(bytes),
            L2Lookup::OnHold => return L2Lookup::OnHold,
            L2Lookup::Nothing => return L2Lookup::Nothing,
            L2Lookup::Unavailable => return L2Lookup::Unavailable,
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
        variant(prepared, bytes)
    }

    /// Reads a record. It is valid if the node has applied the whole revocation log, and the record has the log's
    /// current place, can be decrypted, is not too old, and has no invalidated tag.
    pub(super) async fn read_record(&self, name: &EntryName) -> L2Lookup<(Record, Lifespan)> {
        self.read_record_by(name, self.node.l2.read(*name)).await
    }

    async fn read_record_by(
        &self,
        name: &EntryName,
        request: impl Future<Output = Option<StoreRead>>,
    ) -> L2Lookup<(Record, Lifespan)> {
        let node = &*self.node;
        let mut catch_up = CatchUp::begin(node);
        catch_up.find_lagging_channel(name, &[]).await;
        let read = node.machine().begin_read(node.now(), *name);
        let Some(read) = read else { return L2Lookup::Unavailable };
        let (head, value) = match request.await {
            Some(StoreRead {
                head: Some(head),
                value: Some(value),
            }) => (head, value),
            Some(_) => return L2Lookup::Nothing,
            None if node.l2.state(name.slot().channel) < RedisState::Failing => return L2Lookup::Unknown,
            None => return L2Lookup::Unavailable,
        };

        match self.validate(&read, &head, &value, catch_up).await {
            L2Validity::Valid(record, expires) | L2Validity::Expired(record, expires) => {
                let lifespan = self.lifespan_of(&record, expires);
                if !lifespan.usable_for.is_zero() {
                    L2Lookup::Valid((record, lifespan), value)
                } else if !self.may_be_stale(&record) && node.now().wall.saturating_sub(expires) < EXPIRY_ROUNDING_SECS
                {
                    L2Lookup::Ending((record, lifespan), value)
                } else {
                    L2Lookup::Void(value)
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

    /// Judges a value that was read together with `head`. A node that is behind the log briefly waits to catch up.
    pub(super) async fn validate(
        &self,
        read: &L2Read,
        head: &Head,
        value: &[u8],
        mut catch_up: CatchUp<'_>,
    ) -> L2Validity {
        let node = &*self.node;
        let open = |place, expires, sealed: &[u8]| {
            Record::open(&node.codec.sealer(), &read.name, place, expires, sealed)
                .map_err(|error| self.on_undecryptable(&error))
        };
        let machine = || node.machine();
        loop {
            match node::validate_l2(machine, node.now(), read, (head, value), self.namespace_tag, open, node) {
                L2Validity::Behind(channel) | L2Validity::BehindWriter(channel) if catch_up.pause(channel).await => {}
                validity => return validity,
            }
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

        let read = node.l2.read(*name).await;
        read.and_then(|read| place_of_record(&read.value?)).is_some()
    }

    /// Whether L2 may keep the record beyond the lifetime of its value.
    fn may_be_stale(&self, record: &Record) -> bool {
        // A provider's response needs no tag, because its content says for how long it may be stale.
        self.namespace.holds_provider_responses || record.tags.iter().any(|tag| tag.tag == STALE_TAG)
    }

    fn lifespan_of(&self, record: &Record, expires: Unix) -> Lifespan {
        // In this order, a second that begins between the two readings can only shorten the lifespan.
        let fraction = self.node.ports.clock.system().wall_fraction();
        let now = Duration::from_secs(self.node.now().wall).saturating_add(fraction);

        let namespace = &self.namespace;
        let stale_for = namespace.stale_for.filter(|_| self.may_be_stale(record));
        let stale_for = stale_for.unwrap_or(Duration::ZERO);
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
            .l2
            .lock(*name, nonce, stale, FillConfig::DEFAULT.lock_ttl)
            .await
    }

    /// The record of a loaded value, or `None` if the value does not fit L2. `captured` is from before the load.
    pub(super) fn seal_loaded(
        &self,
        name: &EntryName,
        place: Place,
        captured: &FillCapture,
        value: &PreparedValue,
    ) -> Option<NewRecord> {
        value
            .fits_l2()
            .then(|| self.seal(name, place, |tag| captured.position_of(tag), value))
    }

    /// Ends a fill that has the lock, or a refresh of `old_record`. `record` is `None` if the value does not fit L2.
    pub(super) async fn store_loaded(
        &self,
        name: EntryName,
        nonce: Nonce,
        old_record: Option<Vec<u8>>,
        record: Option<NewRecord>,
    ) {
        let l2 = &self.node.l2;
        let end_refresh = || l2.release_lock(refresh_lock_name(name), nonce);
        match (old_record, record) {
            (None, Some(record)) => _ = l2.store(name, nonce, record).await,
            (None, None) => l2.release_lock(name, nonce).await,
            // One round trip. If the release overtakes the record, another node at worst loads the value again.
            (Some(old_record), Some(record)) => _ = join(l2.replace(name, old_record, record), end_refresh()).await,
            // Deletes the old record, which must not be served stale now that the source has a newer value.
            (Some(old_record), None) => {
                self.acquire_lock(&name, nonce, Some(old_record)).await;
                l2.release_lock(name, nonce).await;
                end_refresh().await;
            }
        }
    }

    /// Encrypts a value as a record. `applied` returns how far this node had applied the log of a tag's channel. The
    /// record keeps that position, so that readers can tell whether the tag was invalidated later.
    pub(super) fn seal(
        &self,
        name: &EntryName,
        place: Place,
        applied: impl Fn(ScopeId) -> Option<(Epoch, Position)>,
        prepared: &PreparedValue,
    ) -> NewRecord {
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
        let stored = record.seal(&self.node.codec.sealer(), name, place, expires, self.node.codec.nonce());
        NewRecord {
            bytes: stored.encode(),
            ttl: usable_for,
        }
    }
}

/// `None` if the bytes are a lock, a hold or malformed.
fn place_of_record(bytes: &[u8]) -> Option<Place> {
    let stored = Stored::decode(bytes).ok()?;
    matches!(stored.content, Content::Record { .. }).then_some((stored.epoch, stored.generation))
}
