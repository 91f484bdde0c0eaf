//! The shared L2 cache.

use std::fmt;
use std::time::Duration;

use authmesh_proto::fill::{HoldOutcome, LeaseOutcome, Place};
use authmesh_proto::ident::{ChannelId, EntryName, Nonce, ScopeId};
use authmesh_proto::log::Head;

use super::{BoxFuture, PortError};

/// Stores opaque values by [`EntryName`], which also selects the value's channel.
///
/// [`Store::lease`] takes the single-flight lock of a name: only its owner, identified by a random nonce, may store the
/// value. [`Store::hold`] keeps a name empty while a writer changes the value's source.
///
/// A value is an encoded [`Stored`](authmesh_proto::record::Stored). The store reads only its unencrypted part, the
/// epoch and the L2 generation. A value is outdated unless both equal those of its channel's log. Committing the
/// invalidation of a cache key deletes its value or lock without going through this trait, which makes a late
/// [`Store::store`] fail. Such a commit does not delete a hold.
///
/// Cancel safety: dropping a future leaves at most a lock, which expires.
pub trait Store: fmt::Debug + Send + Sync {
    /// The value under a name, and the head of its channel's log, read in one round trip from the primary.
    ///
    /// # Errors
    /// When the call failed.
    fn read(&self, name: EntryName) -> BoxFuture<'_, Result<StoreRead, PortError>>;

    /// Takes the fill lock of a name for `ttl`. Succeeds if the name has no value, an outdated value, a lock with the
    /// same nonce, or exactly `replaced_value`. That is a value that the caller has read and found invalid, because
    /// of a tag invalidation or because it failed to decrypt.
    ///
    /// # Errors
    /// When the call failed; the lock may have been taken.
    fn lease(
        &self,
        name: EntryName,
        nonce: Nonce,
        replaced_value: Option<Vec<u8>>,
        ttl: Duration,
    ) -> BoxFuture<'_, Result<LeaseOutcome, PortError>>;

    /// Saves the second round trip of [`Store::read`] and [`Store::lease`]. After the read, this may take the lock of a
    /// name that has no value, if the name's log has the epoch and L2 generation `place`. Also returns whether it has
    /// taken the lock, which the default never does.
    ///
    /// # Errors
    /// When the read failed; the lock may have been taken.
    fn read_and_lease(
        &self,
        name: EntryName,
        place: Place,
        nonce: Nonce,
        ttl: Duration,
    ) -> BoxFuture<'_, Result<(StoreRead, bool), PortError>> {
        let _ = (place, nonce, ttl);
        Box::pin(async move { Ok((self.read(name).await?, false)) })
    }

    /// Saves the second round trip of [`Store::lease`] and [`Store::store`]. If the lock is free, and `head` is still
    /// the head of the name's log, this may store the value for `ttl`, and then returns `None`. Otherwise it acts as
    /// [`Store::lease`], which the default always does.
    ///
    /// Every invalidation changes the head, so a late call cannot bring back a deleted value.
    ///
    /// # Errors
    /// When the call failed, or the store is full; the lock may have been taken, or the value stored.
    fn store_or_lease(
        &self,
        name: EntryName,
        head: Head,
        value: Vec<u8>,
        ttl: Duration,
        nonce: Nonce,
        lock_ttl: Duration,
    ) -> BoxFuture<'_, Result<Option<LeaseOutcome>, PortError>> {
        let _ = (head, value, ttl);
        Box::pin(async move { self.lease(name, nonce, None, lock_ttl).await.map(Some) })
    }

    /// Extends the caller's lock to `ttl` from now. Returns `false` if the lock was invalidated or has expired.
    ///
    /// # Errors
    /// When the call failed.
    fn renew(&self, name: EntryName, nonce: Nonce, ttl: Duration) -> BoxFuture<'_, Result<bool, PortError>>;

    /// Replaces the caller's lock with a value that lives for `ttl`, and wakes the waiters. Returns `false`, and
    /// stores nothing, if the lock is gone.
    ///
    /// # Errors
    /// When the call failed, or the store is full.
    fn store(
        &self,
        name: EntryName,
        nonce: Nonce,
        value: Vec<u8>,
        ttl: Duration,
    ) -> BoxFuture<'_, Result<bool, PortError>>;

    /// Puts a hold on a name for `ttl`. This deletes a value or lock, and keeps the holds of other writers. If `nonce`
    /// already holds the name, its hold now ends after `ttl`, even if that is sooner than before. While any hold
    /// exists, [`Store::lease`] returns [`LeaseOutcome::OnHold`], and nothing is stored or inserted.
    ///
    /// At most 16 writers hold a name at a time.
    ///
    /// # Errors
    /// When the call failed, or the store is full; the hold may have been taken.
    fn hold(&self, name: EntryName, nonce: Nonce, ttl: Duration) -> BoxFuture<'_, Result<HoldOutcome, PortError>>;

    /// Releases the caller's hold. Does nothing if the hold is already gone.
    ///
    /// # Errors
    /// When the call failed; the hold then expires.
    fn unhold(&self, name: EntryName, nonce: Nonce) -> BoxFuture<'_, Result<(), PortError>>;

    /// Releases the caller's lock without storing a value, and wakes the waiters.
    ///
    /// # Errors
    /// When the call failed; the lock then expires.
    fn release(&self, name: EntryName, nonce: Nonce) -> BoxFuture<'_, Result<(), PortError>>;

    /// Resolves when the lock `nonce` of a name is gone: replaced by a value, released, invalidated or expired.
    ///
    /// # Errors
    /// When the call failed.
    fn gone(&self, name: EntryName, nonce: Nonce) -> BoxFuture<'_, Result<(), PortError>>;

    /// Stores a value for `ttl` if the name has no value, an outdated value, only a lock, or exactly `replaced_value`
    /// (see [`Store::lease`]). Returns whether the value was stored, which it never is during a hold.
    ///
    /// # Errors
    /// [`PortError`], whose variant says whether the value may have been stored. [`PortError::Refused`] if the channel
    /// has no log yet, because the value could not be distinguished from an outdated one.
    fn insert_if_absent(
        &self,
        name: EntryName,
        value: Vec<u8>,
        replaced_value: Option<Vec<u8>>,
        ttl: Duration,
    ) -> BoxFuture<'_, Result<bool, PortError>>;

    /// Stores a value for `ttl` if the name has exactly `old_record`, and that record is not outdated. Returns whether
    /// the value was stored. An absent name must stay absent, because its key may have been invalidated.
    ///
    /// # Errors
    /// [`PortError`], whose variant says whether the value may have been stored.
    fn replace(
        &self,
        name: EntryName,
        old_record: Vec<u8>,
        value: Vec<u8>,
        ttl: Duration,
    ) -> BoxFuture<'_, Result<bool, PortError>>;

    /// Adds to an unencrypted counter, saturating on overflow, and returns the sum. `ttl` counts from the counter's
    /// first increment. Counters are stored apart from values: the same name may have both.
    ///
    /// # Errors
    /// [`PortError`], whose variant says whether the counter may have changed.
    fn increment(&self, key: CounterKey, amount: i64, ttl: Duration) -> BoxFuture<'_, Result<i64, PortError>>;

    /// The value of a counter, or `None` if there is none.
    ///
    /// # Errors
    /// As [`Store::increment`].
    fn counter(&self, key: CounterKey, access: CounterAccess) -> BoxFuture<'_, Result<Option<i64>, PortError>>;

    /// Deletes the counters of a group that are in this channel. `nonce` is random, for a store that cannot list its
    /// counters, and notes instead which clear each of them follows.
    ///
    /// # Errors
    /// [`PortError`], whose variant says whether the counters may be deleted.
    fn clear_counters(&self, channel: ChannelId, group: ScopeId, nonce: Nonce) -> BoxFuture<'_, Result<(), PortError>>;

    /// Called under memory pressure. A store in this process's memory evicts its values, but no locks, holds or
    /// counters.
    fn free_memory(&self) {}
}

/// What [`Store::read`] found.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoreRead {
    /// The state of the channel's log after its last entry; `None` if the channel has no log yet.
    pub head: Option<Head>,
    /// The raw bytes under the name, not validated; `None` on a miss.
    pub value: Option<Vec<u8>>,
}

/// Identifies a counter.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CounterKey {
    /// The counter's name, which also selects its channel.
    pub name: EntryName,
    /// The group for [`Store::clear_counters`]. A name always has the same one.
    pub group: Option<ScopeId>,
}

impl From<EntryName> for CounterKey {
    fn from(name: EntryName) -> Self {
        Self { name, group: None }
    }
}

/// What [`Store::counter`] does.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CounterAccess {
    /// It only reads the counter.
    Read,
    /// It also deletes the counter, which then starts anew.
    Take,
}
