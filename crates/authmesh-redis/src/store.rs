//! The L2 cache: one Redis key for each entry and each counter, in the hash slot of its channel's log. An entry
//! contains a value, a lock or a hold, and is valid only while its epoch and L2 generation match the log's head. A
//! request that may have been executed is never retried.

use std::time::Duration;

use authmesh_core::ports::{
    BoxFuture, CounterAccess, CounterKey, HoldOutcome, LeaseOutcome, PortError, Store, StoreRead,
};
use authmesh_proto::fill::Place;
use authmesh_proto::ident::{ChannelId, EntryName, Epoch, Nonce, Position, ScopeId};
use authmesh_proto::log::Head;
use authmesh_proto::record::{Content, Stored};
use redis::{Cmd, Value};

use crate::RedisAdapter;
use crate::link::{Call, Script, SlotId, head_command};
use crate::reply::{array, bytes, head, number, single_value, unreadable};

/// The encrypted values that nodes store are far shorter than this limit.
const MAX_VALUE_BYTES: usize = 1 << 20;
/// Longer TTLs are capped to this value. Nodes request at most a day.
const MAX_TTL: Duration = Duration::from_secs(366 * 24 * 3600);
const INITIAL_POLL_DELAY: Duration = Duration::from_millis(5);
const MAX_POLL_DELAY: Duration = Duration::from_millis(50);

impl Store for RedisAdapter {
    fn read(&self, name: EntryName) -> BoxFuture<'_, Result<StoreRead, PortError>> {
        Box::pin(async move {
            let replies = self
                .values()
                .commands(entry_slot(&name), &self.read_commands(&name))
                .await?;
            parse_read(name.slot().channel, replies).ok_or_else(|| unreadable(self.link().peer()))
        })
    }

    /// Needs no script, which would cost Redis ten times as much. If `place` is not the log's, the lock is outdated
    /// from the start, and any other lock replaces it.
    fn read_and_lease(
        &self,
        name: EntryName,
        place: Place,
        nonce: Nonce,
        ttl: Duration,
    ) -> BoxFuture<'_, Result<(StoreRead, bool), PortError>> {
        Box::pin(async move {
            let lock = Stored {
                epoch: place.0,
                generation: place.1,
                content: Content::Lock(nonce),
            };
            let mut set = redis::cmd("SET");
            set.arg(self.keys().entry(&name)).arg(lock.encode());
            set.arg("NX").arg("PX").arg(millis(ttl));

            let [mget, head] = self.read_commands(&name);
            let Ok(mut replies) = self.values().commands(entry_slot(&name), &[mget, head, set]).await else {
                // A Redis that rejects writes, as when it is full, still serves reads.
                return Ok((self.read(name).await?, false));
            };
            let is_set = replies.pop() == Some(Value::Okay);
            let read = parse_read(name.slot().channel, replies).ok_or_else(|| unreadable(self.link().peer()))?;
            let is_locked = is_set && read.head.is_some_and(|head| head.place() == place);
            Ok((read, is_locked))
        })
    }

    fn lease(
        &self,
        name: EntryName,
        nonce: Nonce,
        replaced_value: Option<Vec<u8>>,
        ttl: Duration,
    ) -> BoxFuture<'_, Result<LeaseOutcome, PortError>> {
        Box::pin(async move {
            let mut lock = self.entry_call(&self.scripts().lock, &name);
            lock = lock.arg(nonce.as_bytes()).number(millis(ttl));
            if let Some(replaced_value) = replaced_value {
                lock = lock.arg(replaced_value);
            }
            let reply = self.values().invoke(entry_slot(&name), &lock).await?;
            parse_lock(reply).ok_or_else(|| unreadable(self.link().peer()))
        })
    }

    fn store_or_lease(
        &self,
        name: EntryName,
        head: Head,
        value: Vec<u8>,
        ttl: Duration,
        nonce: Nonce,
        lock_ttl: Duration,
    ) -> BoxFuture<'_, Result<Option<LeaseOutcome>, PortError>> {
        Box::pin(async move {
            check_length(&value)?;
            let replaced_value = "";
            let lock = self.entry_call(&self.scripts().lock, &name);
            let lock = lock.arg(nonce.as_bytes()).number(millis(lock_ttl)).arg(replaced_value);
            let call = lock.arg(place_and_position(&head)).arg(value).number(millis(ttl));

            match self.values().invoke(entry_slot(&name), &call).await? {
                Value::Array(parts) if matches!(&parts[..], [Value::BulkString(status)] if status == b"S") => Ok(None),
                reply => parse_lock(reply)
                    .map(Some)
                    .ok_or_else(|| unreadable(self.link().peer())),
            }
        })
    }

    fn renew(&self, name: EntryName, nonce: Nonce, ttl: Duration) -> BoxFuture<'_, Result<bool, PortError>> {
        Box::pin(async move {
            let renew = self
                .entry_call(&self.scripts().renew, &name)
                .arg(nonce.as_bytes())
                .number(millis(ttl));
            self.invoke_bool(&name, &renew).await
        })
    }

    fn store(
        &self,
        name: EntryName,
        nonce: Nonce,
        value: Vec<u8>,
        ttl: Duration,
    ) -> BoxFuture<'_, Result<bool, PortError>> {
        Box::pin(async move {
            check_length(&value)?;
            let store = self
                .entry_call(&self.scripts().store, &name)
                .arg(nonce.as_bytes())
                .number(millis(ttl))
                .arg(value);
            self.invoke_bool(&name, &store).await
        })
    }

    fn release(&self, name: EntryName, nonce: Nonce) -> BoxFuture<'_, Result<(), PortError>> {
        Box::pin(async move {
            let release = self.entry_call(&self.scripts().release, &name);
            self.invoke_bool(&name, &release.arg(nonce.as_bytes())).await.map(drop)
        })
    }

    fn hold(&self, name: EntryName, nonce: Nonce, ttl: Duration) -> BoxFuture<'_, Result<HoldOutcome, PortError>> {
        Box::pin(async move {
            let hold = self
                .entry_call(&self.scripts().hold, &name)
                .arg(nonce.as_bytes())
                .number(millis(ttl));
            let reply = bytes(self.values().invoke(entry_slot(&name), &hold).await?);
            match reply.as_deref() {
                Some(b"T") => Ok(HoldOutcome::Taken),
                Some(b"R") => Ok(HoldOutcome::Renewed),
                Some(b"C") => Ok(HoldOutcome::TooManyWriters),
                Some(b"U") => Ok(HoldOutcome::NoLog),
                _ => Err(unreadable(self.link().peer())),
            }
        })
    }

    fn unhold(&self, name: EntryName, nonce: Nonce) -> BoxFuture<'_, Result<(), PortError>> {
        Box::pin(async move {
            let unhold = self.entry_call(&self.scripts().unhold, &name);
            self.invoke_bool(&name, &unhold.arg(nonce.as_bytes())).await.map(drop)
        })
    }

    /// Polls, with backoff, until the lock is gone. Each waiter costs the server about 20 reads a second.
    fn gone(&self, name: EntryName, nonce: Nonce) -> BoxFuture<'_, Result<(), PortError>> {
        Box::pin(async move {
            let mut pause = INITIAL_POLL_DELAY;
            while is_locked(&self.read(name).await?, nonce) {
                tokio::time::sleep(pause).await;
                pause = (pause * 2).min(MAX_POLL_DELAY);
            }
            Ok(())
        })
    }

    fn insert_if_absent(
        &self,
        name: EntryName,
        value: Vec<u8>,
        replaced_value: Option<Vec<u8>>,
        ttl: Duration,
    ) -> BoxFuture<'_, Result<bool, PortError>> {
        Box::pin(async move {
            check_length(&value)?;
            let mut insert = self.entry_call(&self.scripts().insert, &name);
            insert = insert.number(millis(ttl)).arg(value);
            if let Some(replaced_value) = replaced_value {
                insert = insert.arg(replaced_value);
            }
            match number(&self.values().invoke(entry_slot(&name), &insert).await?) {
                Some(1) => Ok(true),
                Some(0) => Ok(false),
                Some(-1) => Err(PortError::Refused("the channel has no log yet".into())),
                _ => Err(unreadable(self.link().peer())),
            }
        })
    }

    fn replace(
        &self,
        name: EntryName,
        old_record: Vec<u8>,
        value: Vec<u8>,
        ttl: Duration,
    ) -> BoxFuture<'_, Result<bool, PortError>> {
        Box::pin(async move {
            check_length(&value)?;
            let replace = self
                .entry_call(&self.scripts().replace, &name)
                .number(millis(ttl))
                .arg(old_record)
                .arg(value);
            self.invoke_bool(&name, &replace).await
        })
    }

    fn increment(&self, key: CounterKey, amount: i64, ttl: Duration) -> BoxFuture<'_, Result<i64, PortError>> {
        Box::pin(async move {
            let increment = self.counter_call(&self.scripts().increment, &key);
            let increment = increment.number(amount).number(millis(ttl));
            let sum = bytes(self.values().invoke(entry_slot(&key.name), &increment).await?);
            sum.and_then(|text| std::str::from_utf8(&text).ok()?.parse().ok())
                .ok_or_else(|| unreadable(self.link().peer()))
        })
    }

    fn counter(&self, key: CounterKey, access: CounterAccess) -> BoxFuture<'_, Result<Option<i64>, PortError>> {
        Box::pin(async move {
            let counter = self.counter_call(&self.scripts().counter, &key);
            let counter = counter.number(u8::from(access == CounterAccess::Take));
            let reply = self.values().invoke(entry_slot(&key.name), &counter).await?;
            if reply == Value::Nil {
                return Ok(None);
            }
            let value = bytes(reply).and_then(|text| std::str::from_utf8(&text).ok()?.parse().ok());
            value.map(Some).ok_or_else(|| unreadable(self.link().peer()))
        })
    }

    fn clear_counters(&self, channel: ChannelId, group: ScopeId, nonce: Nonce) -> BoxFuture<'_, Result<(), PortError>> {
        Box::pin(async move {
            let clear = self.scripts().clear_counters.call();
            let clear = clear.key(self.keys().last_clear(channel, &group)).arg(nonce.as_bytes());
            self.values()
                .invoke(SlotId::for_channel(channel), &clear)
                .await
                .map(drop)
        })
    }
}

impl RedisAdapter {
    /// Two commands with one key each, because Redis rejects a script with two keys while the slot migrates. The value
    /// is read first, so that the log's head (its last entry) is not older than the value.
    fn read_commands(&self, name: &EntryName) -> [Cmd; 2] {
        // Unlike GET, MGET returns no error for a key of another type.
        let mut mget = redis::cmd("MGET");
        mget.arg(self.keys().entry(name));
        [mget, head_command(&self.keys().log(name.slot().channel))]
    }

    /// Begins a script call with the keys that `counters.lua` describes.
    fn counter_call<'a>(&self, script: &'a Script, CounterKey { name, group }: &CounterKey) -> Call<'a> {
        let keys = self.keys();
        let call = script.call().key(keys.counter(name));
        match group {
            Some(group) => call
                .key(keys.followed_clear(name))
                .key(keys.last_clear(name.slot().channel, group)),
            None => call,
        }
    }

    /// Begins a script call with the keys of the log and the entry, and the number of their channel.
    fn entry_call<'a>(&self, script: &'a Script, name: &EntryName) -> Call<'a> {
        let channel = name.slot().channel;
        script
            .call()
            .key(self.keys().log(channel))
            .key(self.keys().entry(name))
            .arg([channel.number()])
    }

    async fn invoke_bool(&self, name: &EntryName, call: &Call<'_>) -> Result<bool, PortError> {
        match number(&self.values().invoke(entry_slot(name), call).await?) {
            Some(1) => Ok(true),
            Some(0) => Ok(false),
            _ => Err(unreadable(self.link().peer())),
        }
    }
}

fn entry_slot(name: &EntryName) -> SlotId {
    SlotId::for_channel(name.slot().channel)
}

/// Whole milliseconds, rounded up, and at least one, because Redis accepts no shorter time.
pub(crate) fn millis(ttl: Duration) -> u64 {
    let ttl = ttl.min(MAX_TTL);
    u64::try_from(ttl.as_nanos().div_ceil(1_000_000))
        .unwrap_or(u64::MAX)
        .max(1)
}

fn check_length(value: &[u8]) -> Result<(), PortError> {
    if value.len() <= MAX_VALUE_BYTES {
        return Ok(());
    }
    Err(PortError::Refused(format!(
        "a value may have at most {MAX_VALUE_BYTES} bytes, but this one has {}",
        value.len()
    )))
}

/// Whether the entry still contains the lock with this nonce. A lock is invalid once the log has another epoch, because
/// Redis lost writes, or another L2 generation, because the whole channel was invalidated.
fn is_locked(read: &StoreRead, nonce: Nonce) -> bool {
    let (Some(head), Some(value)) = (&read.head, &read.value) else {
        return false;
    };
    Stored::decode(value).is_ok_and(|stored| {
        (stored.epoch, stored.generation) == (head.epoch(), head.generation) && stored.content == Content::Lock(nonce)
    })
}

/// As in the header of a log entry.
fn place_and_position(head: &Head) -> Vec<u8> {
    let Position { id, nonce } = head.position;
    [
        &head.epoch().as_bytes()[..],
        &head.generation.to_be_bytes(),
        &id.millis.to_be_bytes(),
        &id.sequence.to_be_bytes(),
        nonce.as_bytes(),
    ]
    .concat()
}

fn parse_read(channel: ChannelId, replies: Vec<Value>) -> Option<StoreRead> {
    let [value, head_reply] = <[Value; 2]>::try_from(replies).ok()?;
    let value = single_value(value)?;
    let head = head(channel, head_reply)?;
    Some(StoreRead { head, value })
}

fn parse_lock(reply: Value) -> Option<LeaseOutcome> {
    let mut parts = array(reply)?.into_iter();
    match &bytes(parts.next()?)?[..] {
        b"U" => Some(LeaseOutcome::NoLog),
        b"P" => Some(LeaseOutcome::Present),
        b"B" => Some(LeaseOutcome::OnHold),
        b"H" => Some(LeaseOutcome::Held(Nonce(bytes(parts.next()?)?.try_into().ok()?))),
        b"T" => {
            let log_state = bytes(parts.next()?)?;
            let (epoch, l2_generation) = log_state.split_first_chunk()?;
            Some(LeaseOutcome::Taken(
                Epoch(*epoch),
                u64::from_be_bytes(l2_generation.try_into().ok()?),
            ))
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn times_stay_within_the_range_of_redis() {
        assert_eq!(millis(Duration::ZERO), 1);
        assert_eq!(millis(Duration::from_micros(1)), 1);
        assert_eq!(millis(Duration::from_micros(1001)), 2);
        assert_eq!(millis(Duration::from_secs(3)), 3000);
        assert_eq!(millis(Duration::MAX), 366 * 24 * 3_600_000);
    }
}
