//! Cache calls skip the channels in which Redis hangs, and no others.

use authmesh_core::proto::ident::ChannelId;
use authmesh_testkit::{Call, Fault, Op};

use super::pair::{Peer, Transport, channel_of, keys_in, pair, pair_with};
use super::*;
use crate::support::rare_polling;

const L2_TIMEOUT: Duration = Duration::from_millis(250);
/// A lease, and the time to notice the first failure.
pub(super) const LONG_OUTAGE: Duration = Duration::from_secs(6);

fn channel_of_call(call: &Call) -> Option<ChannelId> {
    match call {
        Call::Commit(commit) => Some(commit.channel),
        Call::ReadLog { channel, .. } | Call::Load { channel, .. } => Some(*channel),
        Call::ReadValue { name }
        | Call::Lease { name, .. }
        | Call::StoreValue { name, .. }
        | Call::InsertIfAbsent { name, .. }
        | Call::Hold { name, .. }
        | Call::Unhold { name, .. } => Some(name.slot().channel),
        _ => None,
    }
}

/// The shard has the channel of [`KEY`]. As in a Redis Cluster, the read of all heads hangs with it.
pub(super) fn hang_shard(peer: &Peer) -> Fault {
    let channel = channel_of(KEY);
    let needs_shard = move |call: &Call| call.op() == Op::Heads || channel_of_call(call) == Some(channel);
    peer.wire.faults().when(needs_shard).hang()
}

pub(super) fn key_on_healthy_shard() -> String {
    let channel = ChannelId::all().find(|channel| *channel != channel_of(KEY));
    keys_in(channel.unwrap()).next().unwrap()
}

/// How long a write waits before it changes the source, and whether it has held its key.
async fn write(peer: &Peer, key: &str) -> (Duration, bool) {
    let began = Instant::now();
    let written = peer
        .cache
        .write([key], move || async move { Ok::<_, ()>(began.elapsed()) })
        .await;
    let written = written.unwrap();
    (written.result().unwrap(), written.held)
}

#[tokio::test(start_paused = true)]
async fn no_write_waits_for_a_redis_that_has_hung_for_a_lease() {
    let (_testbed, [a, _b]) = pair(Transport::Redis).await;
    a.wire.faults().all().hang();
    pass(LONG_OUTAGE).await;

    for key in ["first", "second", "third"] {
        assert_eq!(write(&a, key).await, (Duration::ZERO, false));
    }
}

#[tokio::test(start_paused = true)]
async fn a_write_takes_its_hold_after_one_slow_call() {
    let (_testbed, [a, _b]) = pair_with(Transport::Redis, |builder| builder.log_reader(rare_polling())).await;
    a.wire.faults().on(Op::ReadValue).hang();
    assert_eq!(timed(a.get(KEY)).await, (None, L2_TIMEOUT));

    assert_eq!(write(&a, KEY).await, (Duration::ZERO, true));
}

#[tokio::test(start_paused = true)]
async fn writes_skip_a_hanging_shard_and_hold_their_keys_on_the_others() {
    let (_testbed, [a, _b]) = pair(Transport::RedisAndGossip).await;
    hang_shard(&a);
    pass(LONG_OUTAGE).await;

    assert_eq!(write(&a, KEY).await, (Duration::ZERO, false));
    assert!(write(&a, &key_on_healthy_shard()).await.1);
}

#[tokio::test(start_paused = true)]
async fn writes_hold_their_keys_again_when_redis_is_back() {
    let (_testbed, [a, _b]) = pair(Transport::Redis).await;
    let outage = a.wire.faults().all().hang();
    pass(LONG_OUTAGE).await;
    outage.lift();
    pass(3 * SECOND).await;

    assert!(write(&a, KEY).await.1);
}

#[tokio::test(start_paused = true)]
async fn reads_skip_a_hanging_shard_and_use_the_others() {
    let (_testbed, [a, b]) = pair(Transport::RedisAndGossip).await;
    let healthy_keys: Vec<String> = keys_in(channel_of(&key_on_healthy_shard())).take(2).collect();
    for key in &healthy_keys {
        b.cache.insert(key, value("shared")).await.unwrap();
    }
    hang_shard(&a);
    assert_eq!(timed(a.get(KEY)).await, (None, L2_TIMEOUT));

    for (key, pause) in healthy_keys.iter().zip([MS, LONG_OUTAGE]) {
        pass(pause).await;
        assert_eq!(timed(a.get(KEY)).await, (None, Duration::ZERO));
        assert_eq!(a.get(key).await.as_deref(), Some("shared"), "after {pause:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn reads_return_to_a_shard_while_another_one_still_hangs() {
    let (_testbed, [a, b]) = pair(Transport::RedisAndGossip).await;
    b.cache.insert(KEY, value("shared")).await.unwrap();
    a.wire.faults().on(Op::Heads).hang();
    let outage = hang_shard(&a);
    pass(LONG_OUTAGE).await;
    outage.lift();

    a.get(KEY).await;
    pass(SECOND).await;
    assert_eq!(a.get(KEY).await.as_deref(), Some("shared"));
}

#[tokio::test(start_paused = true)]
async fn a_commit_shows_that_redis_responds_again() {
    let (_testbed, [a, b]) = pair_with(Transport::Redis, |builder| builder.log_reader(rare_polling())).await;
    a.wire.faults().on(Op::ReadValue).hang();
    assert_eq!(timed(a.get(KEY)).await, (None, L2_TIMEOUT));

    a.cache.insert(KEY, value("new")).await.unwrap();
    assert_eq!(b.get(KEY).await.as_deref(), Some("new"));
}
