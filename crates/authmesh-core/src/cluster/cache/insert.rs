//! Executes the actions of the [`Insert`] state machine, which replaces a key's value on every node.

use authmesh_proto::commit::InvalidationTarget;
use authmesh_proto::ident::{EntryName, Nonce};
use authmesh_proto::time::Moment;
use authmesh_proto::write::insert::{Action, Input, Insert, InsertConfig, InsertOutcome, L2Use};
use authmesh_proto::write::{Delivery, LockReply};
use futures_util::future::{OptionFuture, join};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::time::Instant;

use super::invalidate::InvalidationResult;
use super::lock_guard::LockGuard;
use super::{Cache, CacheState, CacheValue, FillCapture, PreparedValue};
use crate::base::error::CacheError;
use crate::cluster::l2::RedisState;
use crate::cluster::node::{COMMIT_WAIT, CatchUp};
use crate::ports::BoxFuture;

impl<V: Serialize + DeserializeOwned + Send + Sync + 'static> Cache<V> {
    /// Replaces the value under a key on every node: invalidates the old one, then shares the new one. The new value is
    /// not kept while the key's source is being written ([`Cache::write`]), if another insert came first, or if it has
    /// [too many tags](CacheValue::tag).
    ///
    /// If Redis fails or is slow, the new value may be missing. Once Redis is known to be down, only this node has it.
    /// Neither is an error, and both count as [`unshared`](crate::NamespaceStats::unshared).
    ///
    /// A value from your own query can overwrite a newer change. Query inside [`Cache::get_or_load`] instead.
    ///
    /// Cancel safety: the old value is invalidated as by [`Cache::remove`], and the new one may not be kept.
    ///
    /// # Errors
    /// When the value cannot be encoded, or the node is shutting down. Nothing has changed then.
    pub async fn insert(&self, key: impl AsRef<[u8]>, value: impl Into<CacheValue<V>>) -> Result<(), CacheError> {
        insert(self, key.as_ref(), value.into(), OldCounter::Keep)
            .await
            .map(drop)
    }
}

/// What becomes of a counter with the key of the new value.
#[derive(Clone, Copy, PartialEq, Eq)]
enum OldCounter {
    Keep,
    Reset,
}

/// Like [`Cache::insert`], for the cache API. It says what became of the value, and also resets the key's counter,
/// which would return when the value expires.
///
/// # Errors
/// As [`Cache::insert`], or if the value was stored and the counter may still exist.
pub async fn insert_with_outcome<V: Serialize + Send + Sync + 'static>(
    cache: &Cache<V>,
    key: &[u8],
    value: CacheValue<V>,
) -> Result<InsertOutcome, CacheError> {
    insert(cache, key, value, OldCounter::Reset).await
}

async fn insert<V: Serialize + Send + Sync + 'static>(
    cache: &Cache<V>,
    key: &[u8],
    value: CacheValue<V>,
    counter: OldCounter,
) -> Result<InsertOutcome, CacheError> {
    let shared = &cache.shared;
    let value = shared.prepare(value).map_err(CacheError::Encode)?;
    let name = shared.name(key);
    let invalidation = cache.invalidate(vec![InvalidationTarget::Entry(name)])?;
    shared.insert(name, &value, invalidation, counter).await
}

impl CacheState {
    async fn insert(
        &self,
        name: EntryName,
        value: &PreparedValue,
        mut invalidation: BoxFuture<'static, InvalidationResult>,
        counter: OldCounter,
    ) -> Result<InsertOutcome, CacheError> {
        let node = &self.node;
        let mut machine = Insert::new(InsertConfig {
            channel: name.slot().channel,
            shares_l2: node.ports.has_log,
            l2: match (self.namespace.l2, value.fits_l2()) {
                (false, _) => L2Use::Off,
                (true, false) => L2Use::Unfit,
                (true, true) => L2Use::Storable,
            },
        });
        let began = Instant::now();
        let nonce = Nonce(node.random());
        let mut captured = FillCapture::default();
        let mut lock = None;
        let mut turn = None;
        let mut needs_reset = counter == OldCounter::Reset;

        let mut outcome = InsertOutcome::Failed;
        while let Some(action) = machine.poll() {
            let input = match action {
                Action::Invalidate => {
                    let invalidated = (&mut invalidation).await;
                    turn = invalidated.turn;
                    Input::Invalidated(invalidated.delivery)
                }
                Action::Capture => {
                    let mut catch_up = CatchUp::begin(node).with_search_deadline(began + COMMIT_WAIT);
                    let lagging = catch_up.find_lagging_channel(&name, &value.tags).await;
                    captured = self.capture();
                    let epoch = captured.epoch_of(&name);
                    Input::Captured { epoch, lagging }
                }
                Action::StoreOrLock(delivery) => {
                    lock = Some(LockGuard::new(node, name, nonce));
                    let request = self.store_or_lock(name, nonce, &captured, value, delivery);
                    // Most keys have no counter, and a read behind the value shows that in the same round trip. A reset
                    // there would also delete the counter if the value is refused.
                    let counter = needs_reset && delivery == Delivery::InLog;
                    let counter = counter.then(|| node.l2.read_counter(self.counter_key(name)));
                    let (reply, counter) = join(request, OptionFuture::from(counter)).await;
                    needs_reset &= !matches!((&reply, counter), (LockReply::Stored, Some(Ok(None))));
                    Input::LockReplied(reply)
                }
                Action::Store(place) => {
                    let record = self.seal(&name, place, |tag| captured.position_of(tag), value);
                    Input::StoreReplied(node.l2.store(name, nonce, record).await)
                }
                Action::ReleaseLock => {
                    node.l2.release_lock(name, nonce).await;
                    continue;
                }
                Action::CheckOutage(channel) => {
                    self.counters.unshared.add();
                    let is_outage = node.l2.state(channel) == RedisState::Down;
                    Input::OutageChecked { is_outage }
                }
                Action::ProbeLog(channel) => {
                    self.counters.unshared.add();
                    let is_outage = !node.l2.responds(channel).await;
                    Input::OutageChecked { is_outage }
                }
                Action::StoreInL1 => {
                    self.keep_in_l1(&name, captured.version, value);
                    continue;
                }
                Action::Finish(end) => {
                    outcome = end;
                    continue;
                }
            };
            machine.handle(Moment::ORIGIN.plus(began.elapsed()), input);
        }

        if let Some(lock) = lock {
            lock.dismiss();
        }
        drop(turn);

        match outcome {
            InsertOutcome::Stored | InsertOutcome::Superseded if needs_reset => _ = self.reset_counter(name).await?,
            // This outcome already says that Redis may have got nothing.
            InsertOutcome::Local if needs_reset => _ = self.reset_counter(name).await,
            _ => {}
        }
        Ok(outcome)
    }

    async fn store_or_lock(
        &self,
        name: EntryName,
        nonce: Nonce,
        captured: &FillCapture,
        value: &PreparedValue,
        delivery: Delivery,
    ) -> LockReply {
        let head = self.node.machine().log_reader().watermark(name.slot().channel);
        let head = head.filter(|head| captured.epoch_of(&name) == Some(head.epoch()));
        let record = head.and_then(|head| Some((head, self.seal_loaded(&name, head.place(), captured, value)?)));
        self.node.l2.store_or_lock(name, nonce, record, delivery).await
    }
}
