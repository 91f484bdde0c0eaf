//! A smoke test for `authmesh doctor`: makes the same Redis calls as a node, on scratch keys in one channel per server.
//!
//! Permissions do not show whether a server runs the scripts: managed services forbid some commands only inside
//! scripts, and a primary may reject all writes. The scratch keys have fixed names, so that a test deletes what an
//! interrupted one has left. Only errors count, not results, so concurrent tests do not disturb each other.

use std::time::Duration;

use authmesh_core::ports::{Bus, BusEvent, Commit, Effect, Log, Members, PortError, Store, StoredRevocation};
use authmesh_proto::ident::{ChannelId, Digest, EntryName, Epoch, Nonce, Position, StreamId};
use tokio_stream::StreamExt as _;

use super::{Server, WITHOUT_L2, WITHOUT_PUB_SUB, script_commands};
use crate::RedisAdapter;
use crate::config::RedisConfig;
use crate::error::ConnectError;
use crate::keys::Keys;
use crate::link::SlotId;

const NONCE: Nonce = Nonce([1; 16]);
const EPOCH: Epoch = Epoch([1; 16]);
const PAYLOAD: &[u8] = b"trial";
const VALUE_TTL: Duration = Duration::from_secs(60);

/// Tries each ready primary that grants the essential permissions. Sets its `refusal` to the error that makes it
/// unusable, and its `limitations` to the optional features that fail.
pub(super) async fn run(config: &RedisConfig, keys: &Keys, servers: &mut [Server]) -> Result<(), ConnectError> {
    // The adapter normally rejects a Redis that may evict its keys. The survey reports that separately.
    let config = config.clone().danger_any_eviction_policy(true);
    let adapter = RedisAdapter::with_keys(&config, keys.for_smoke_test())?;
    for server in servers {
        let mut missing = server.permissions.missing.iter();
        if server.primary && !server.loading && missing.all(|missing| missing.limitation().is_some()) {
            server.refusal = try_server(&adapter, server).await.err().map(describe);
        }
    }
    Ok(())
}

fn describe(error: PortError) -> String {
    ConnectError::from(error).to_string()
}

async fn try_server(adapter: &RedisAdapter, server: &mut Server) -> Result<(), PortError> {
    let map = adapter.link().map().await?;
    let serves = |slot| {
        map.primary(slot)
            .is_some_and(|address| address.to_string() == server.address)
    };
    let channels: Vec<ChannelId> = ChannelId::all()
        .filter(|channel| serves(SlotId::for_channel(*channel)))
        .collect();
    let has_member_registry = serves(SlotId::MEMBERS);

    if let Some(channel) = channels.first() {
        let forbidden = script_commands::find_forbidden(adapter, *channel).await;
        server.permissions.missing.extend(forbidden);
    }

    let mut result = Ok(Vec::new());
    // No log can be created in a migrating slot, so a second channel gets a chance.
    for channel in channels.into_iter().take(2) {
        result = ChannelTest { adapter, channel }.run().await;
        if result.is_ok() {
            break;
        }
    }
    server.limitations = result?;
    if has_member_registry {
        let result = try_registry(adapter).await;
        result.and(adapter.forget(PAYLOAD.to_vec()).await)?;
    }
    Ok(())
}

/// Registers a scratch member, which the caller must delete.
async fn try_registry(adapter: &RedisAdapter) -> Result<(), PortError> {
    adapter.register(PAYLOAD.to_vec(), PAYLOAD.to_vec()).await?;
    adapter.is_registered(PAYLOAD.to_vec()).await?;
    adapter.list_current().await.map(drop)
}

struct ChannelTest<'a> {
    adapter: &'a RedisAdapter,
    channel: ChannelId,
}

impl ChannelTest<'_> {
    /// Fails if the revocation log does not work. Otherwise describes the optional features that fail.
    async fn run(&self) -> Result<Vec<String>, PortError> {
        let calls = async {
            self.try_log().await?;
            let results = [
                (WITHOUT_L2, self.try_l2().await),
                (WITHOUT_PUB_SUB, self.try_pub_sub().await),
            ];
            let limitations = results
                .into_iter()
                .filter_map(|(effect, result)| Some(format!("{effect}: {}", describe(result.err()?))));
            Ok::<Vec<String>, PortError>(limitations.collect())
        };
        let limitations = calls.await;
        let deletion = self.delete_keys().await;
        limitations.and_then(|limitations| deletion.map(|()| limitations))
    }

    /// The name of a cache entry in the channel. The first six bits of a name select its channel.
    fn entry(&self) -> EntryName {
        let mut name = [0; 32];
        name[0] = self.channel.number() << 2;
        EntryName(name)
    }

    async fn commit(&self, effect: Effect) -> Result<(), PortError> {
        let commit = Commit {
            channel: self.channel,
            nonce: NONCE,
            birth: EPOCH,
            // Redis uses the earlier of this time and its own clock to decide which revocations have expired.
            now: u64::MAX,
            effect,
            statement: PAYLOAD.to_vec(),
            bare_done: false,
        };
        match self.adapter.commit(commit).await {
            // The hash slot is migrating, and a node would complete the commit later.
            Ok(_) | Err(PortError::Partly(_)) => Ok(()),
            Err(error) => Err(error),
        }
    }

    async fn try_log(&self) -> Result<(), PortError> {
        let adapter = self.adapter;
        let channel = self.channel;
        // Creates the log.
        adapter.mint(channel, None, EPOCH, NONCE).await?;
        // This revocation expired long ago, so the script also runs the commands that remove expired revocations.
        // The other values are arbitrary.
        let revocation = StoredRevocation {
            hour: 0,
            field: [1; 33],
            rank: 1,
            digest: Digest([1; 16]),
            sealed: PAYLOAD.to_vec(),
        };
        self.commit(Effect::Mark(revocation)).await?;
        self.commit(Effect::Drop(self.entry())).await?;
        let start = Position {
            id: StreamId::default(),
            nonce: NONCE,
        };
        Log::read(adapter, channel, start, 1).await?;
        // Only with digests does `load` run its script.
        let digests = std::array::from_fn(|_| Digest([1; 16]));
        adapter.load(channel, Some(digests)).await.map(drop)
    }

    async fn try_l2(&self) -> Result<(), PortError> {
        let adapter = self.adapter;
        let entry = self.entry();
        adapter.lease(entry, NONCE, None, VALUE_TTL).await?;
        adapter.renew(entry, NONCE, VALUE_TTL).await?;
        adapter.store(entry, NONCE, PAYLOAD.to_vec(), VALUE_TTL).await?;
        Store::read(adapter, entry).await?;
        // Twice, because creating a counter and adding to an existing one use different commands.
        for _ in 0..2 {
            adapter.increment(entry.into(), 1, VALUE_TTL).await?;
        }
        Ok(())
    }

    async fn try_pub_sub(&self) -> Result<(), PortError> {
        let mut events = self.adapter.subscribe().await?;
        self.commit(Effect::Drop(self.entry())).await?;
        let link = self.adapter.link();
        // `Broken` only reports a reconnect, so wait for any other event.
        let message = async { while events.next().await.is_some_and(|event| event == BusEvent::Broken) {} };
        let arrival = tokio::time::timeout(link.config().response_timeout, message).await;
        arrival.map_err(|_| PortError::Unavailable(format!("{} did not deliver a test message in time", link.peer())))
    }

    /// Deletes each key with its own command, which also works while the hash slot migrates.
    async fn delete_keys(&self) -> Result<(), PortError> {
        let keys = self.adapter.keys();
        let channel = self.channel;
        let entry = self.entry();
        for key in [
            keys.log(channel),
            keys.bucket(channel, 0),
            keys.entry(&entry),
            keys.counter(&entry),
        ] {
            let mut delete = redis::cmd("DEL");
            delete.arg(key);
            let slot = SlotId::for_channel(channel);
            self.adapter.link().command(slot, &delete).await?;
        }
        Ok(())
    }
}
