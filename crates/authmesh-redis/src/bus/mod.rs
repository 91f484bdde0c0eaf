//! The `Bus` port over Redis sharded pub/sub. A subscription receives the notifications of all 64 channels, on its own
//! connection to each primary.
//!
//! The pub/sub of client libraries can go silent after a server fault without reporting it. So each connection sends a
//! heartbeat, and is replaced when the reply is missing, when the server cancels a subscription, or when another server
//! takes over the slots. The heartbeat is a command with a key, which only the primary of a Redis Cluster answers:
//! replicas accept subscriptions too, but get no notifications for half a second after a change of roles.

mod connection;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use authmesh_core::ports::{BoxFuture, Bus, BusEvent, BusStream, Origin, PortError};
use authmesh_proto::ident::ChannelId;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio_stream::wrappers::ReceiverStream;

use crate::RedisAdapter;
use crate::address::Address;
use crate::error::CallError;
use crate::link::map::SlotMap;
use crate::link::{Link, SlotId};
use connection::{SubscribeOutcome, SubscribeRequest, SubscriberConnection, SubscriptionState};

/// How many notifications can wait for the node. After an overflow, the node gets `BusEvent::Broken`.
const QUEUE_CAPACITY: usize = 4096;
/// A new subscription may need several rounds to cover all channels, because cluster nodes may redirect it.
const MAX_INITIAL_ROUNDS: u32 = 3;
/// The delay after an attempt that missed some channels. It doubles up to [`MAX_BACKOFF`].
const INITIAL_BACKOFF: Duration = Duration::from_millis(50);
const MAX_BACKOFF: Duration = Duration::from_secs(1);
/// How often to check for changes in the cluster that no error revealed.
const MAP_REFRESH_INTERVAL: Duration = Duration::from_secs(60);
/// How often a message is published as a test, after one could not be published.
const PUBLISH_TEST_INTERVAL: Duration = Duration::from_secs(10);

/// The errors of the last attempts.
#[derive(Default)]
pub(crate) struct PubSubErrors {
    subscribe: Option<String>,
    pub(crate) publish: Option<String>,
}

impl Bus for RedisAdapter {
    fn subscribe(&self) -> BoxFuture<'_, Result<BusStream, PortError>> {
        Box::pin(self.listen(None))
    }

    fn subscribe_as(&self, member: Origin) -> BoxFuture<'_, Result<BusStream, PortError>> {
        Box::pin(self.listen(Some(member)))
    }

    fn current_error(&self) -> Option<String> {
        let errors = self.0.pubsub_errors.lock();
        errors.subscribe.as_ref().or(errors.publish.as_ref()).cloned()
    }

    fn tell(&self, member: Origin, message: Vec<u8>) -> BoxFuture<'_, Result<(), PortError>> {
        Box::pin(async move {
            let (id, name) = self.keys().notice_channel(&member);
            let mut publish = redis::cmd("SPUBLISH");
            publish.arg(name).arg(message);
            self.link().command(SlotId::for_channel(id), &publish).await.map(drop)
        })
    }
}

impl RedisAdapter {
    /// Clears the error of a publication without waiting for the next commit. No member has the ID that it sends to.
    async fn keep_testing_publication(&self) {
        loop {
            tokio::time::sleep(PUBLISH_TEST_INTERVAL).await;
            let has_failed = self.0.pubsub_errors.lock().publish.is_some();
            if has_failed && self.tell(Origin([0; 16]), Vec::new()).await.is_ok() {
                self.0.pubsub_errors.lock().publish = None;
            }
        }
    }

    /// Subscribes to every channel, and to the messages that other nodes send to the node `member`.
    async fn listen(&self, member: Option<Origin>) -> Result<BusStream, PortError> {
        let (notifications, stream) = mpsc::channel(QUEUE_CAPACITY);
        let mut subscription = Subscription {
            adapter: self.clone(),
            member,
            state: Arc::new(SubscriptionState::new(notifications)),
            connections: BTreeMap::new(),
            retired: Vec::new(),
        };
        let mut error = None;
        for _ in 0..MAX_INITIAL_ROUNDS {
            let map = self.link().map().await?;
            if subscription.is_complete(&map) {
                break;
            }
            (_, error) = subscription.subscribe_missing(&map).await;
        }
        if let Some(error) = error {
            return Err(error);
        }
        tokio::spawn(subscription.run());
        Ok(Box::pin(ReceiverStream::new(stream)))
    }
}

struct Subscription {
    adapter: RedisAdapter,
    /// The node whose direct messages are also received.
    member: Option<Origin>,
    /// What the connections share: the queue of notifications, and whether any were lost.
    state: Arc<SubscriptionState>,
    connections: BTreeMap<Address, SubscriberConnection>,
    /// Replaced connections. They keep delivering notifications until the new connections are subscribed.
    retired: Vec<SubscriberConnection>,
}

impl Subscription {
    async fn run(mut self) {
        let notifications = self.state.notifications.clone();
        let adapter = self.adapter.clone();
        tokio::select! {
            () = adapter.keep_testing_publication() => {}
            () = notifications.closed() => {}
            () = self.maintain() => {}
        }
    }

    /// Replaces connections that have failed or may lead to a former primary. Returns when the stream is dropped.
    async fn maintain(&mut self) {
        let link = self.adapter.link().clone();
        let state = Arc::clone(&self.state);
        let mut maps = link.watch_map();
        let mut reconnections = link.watch_reconnections();
        // Check once at the start: the command connection may have been replaced since this subscription was opened.
        reconnections.mark_changed();
        let mut refresh =
            tokio::time::interval_at(tokio::time::Instant::now() + MAP_REFRESH_INTERVAL, MAP_REFRESH_INTERVAL);

        loop {
            tokio::select! {
                () = state.wake.notified() => {}
                Ok(()) = maps.changed() => {}
                Ok(()) = reconnections.changed() => {}
                _ = refresh.tick() => link.spawn_slot_map_refresh(),
            }

            let is_renewal = self.retire_outdated(&link);
            // Clear the flag first: sending may block, and a loss in the meantime needs another report.
            if state.has_loss.swap(false, Ordering::AcqRel) && !self.report_loss().await {
                return;
            }

            let is_complete = link.known_map().is_some_and(|map| self.is_complete(&map));
            if is_complete {
                continue;
            }
            if !is_renewal {
                tracing::warn!(peer = link.peer(), "the pub/sub connection was lost; subscribing again");
                if !self.report_loss().await {
                    return;
                }
            }
            if !self.resubscribe().await {
                return;
            }
        }
    }

    /// Retires the connections that are older than the shared connection, since the address may now lead to another
    /// server. Returns `true` for a routine renewal: some were retired, and none had failed.
    fn retire_outdated(&mut self, link: &Link) -> bool {
        let connections = std::mem::take(&mut self.connections).into_iter();
        let (outdated, current): (Vec<_>, Vec<_>) =
            connections.partition(|(address, connection)| connection.is_outdated(&link.server(address)));
        self.connections = current.into_iter().collect();
        let is_renewal = !outdated.is_empty() && outdated.iter().all(|(_, connection)| !connection.has_ended());
        self.retired
            .extend(outdated.into_iter().map(|(_, connection)| connection));
        is_renewal
    }

    /// Call when every channel is subscribed. Closes the retired connections after they have delivered their pending
    /// notifications.
    fn on_complete(&mut self) {
        self.adapter.0.pubsub_errors.lock().subscribe = None;
        for connection in self.retired.drain(..).filter(|connection| !connection.has_ended()) {
            tokio::spawn(connection.close());
        }
    }

    /// Reports that notifications may be missing. Returns `false` if the stream was dropped.
    async fn report_loss(&self) -> bool {
        self.state.notifications.send(BusEvent::Broken).await.is_ok()
    }

    /// Whether every channel is subscribed at its primary.
    fn is_complete(&self, map: &SlotMap) -> bool {
        ChannelId::all().all(|channel| self.is_subscribed(map, channel))
    }

    fn is_subscribed(&self, map: &SlotMap, channel: ChannelId) -> bool {
        let connection = map
            .primary(SlotId::for_channel(channel))
            .and_then(|address| self.connections.get(address));
        connection.is_some_and(|connection| connection.listens_to(channel))
    }

    /// Retries until every channel is subscribed. Returns `false` if the stream was dropped.
    async fn resubscribe(&mut self) -> bool {
        let link = self.adapter.link().clone();
        let mut backoff = INITIAL_BACKOFF;
        loop {
            if let Ok(map) = link.map().await {
                if self.is_complete(&map) {
                    self.on_complete();
                    return true;
                }
                let (made_progress, error) = tokio::select! {
                    outcome = self.subscribe_missing(&map) => outcome,
                    // Stop waiting for an unresponsive server once another server has taken over its slots.
                    () = wait_for_new_map(&link, &map) => (true, None),
                };
                if let Some(error) = error {
                    tracing::debug!(%error, "cannot subscribe to every channel; retrying");
                }

                // Notifications were missed while the channels were not subscribed.
                if made_progress && !self.report_loss().await {
                    return false;
                }
                if self.is_complete(&map) {
                    continue;
                }

                if made_progress {
                    backoff = INITIAL_BACKOFF;
                }
                tokio::select! {
                    () = tokio::time::sleep(backoff) => {}
                    () = wait_for_new_map(&link, &map) => {}
                }
            } else {
                tokio::time::sleep(backoff).await;
            }
            backoff = (backoff * 2).min(MAX_BACKOFF);
        }
    }

    /// Makes one attempt to subscribe to the missing channels, at all primaries concurrently. Returns whether any
    /// channel is newly subscribed, and the error if channels are still missing.
    async fn subscribe_missing(&mut self, map: &SlotMap) -> (bool, Option<PortError>) {
        self.retire_unusable(map);
        let (missing, mut error) = self.missing_subscriptions(map);

        let mut tasks = JoinSet::new();
        for (address, requests) in missing {
            let server = self.adapter.link().server(&address);
            let existing_subscriber = self
                .connections
                .get(&address)
                .map(|connection| connection.subscriber(&server));
            let state = Arc::clone(&self.state);
            let is_cluster = !map.is_single;
            tasks.spawn(async move {
                let (connection, subscriber) = match existing_subscriber {
                    Some(subscriber) => (None, subscriber),
                    None => {
                        // The connection uses the key of one channel's log for its heartbeat.
                        let log = requests.first().map(|request| request.log.as_str()).unwrap_or_default();
                        let connection = SubscriberConnection::connect(&server, &state, log).await?;
                        let subscriber = connection.subscriber(&server);
                        (Some(connection), subscriber)
                    }
                };
                let replies = subscriber.subscribe(requests, is_cluster).await;
                Ok((address, SubscribeOutcome { connection, replies }))
            });
        }

        let mut made_progress = false;
        while let Some(result) = tasks.join_next().await {
            match result.unwrap_or_else(|_| Err(PortError::Unavailable("the process is shutting down".into()))) {
                Ok((address, SubscribeOutcome { connection, replies })) => {
                    made_progress |= replies.iter().any(|(_, result)| result.is_ok());
                    if let Some(connection) = connection {
                        self.connections.insert(address.clone(), connection);
                    }
                    for (channel, result) in replies {
                        if let Err(call_error) = result {
                            error = Some(self.handle_error(&address, channel, call_error));
                        }
                    }
                }
                Err(connect_error) => error = Some(connect_error),
            }
        }

        if let Some(error) = &error {
            self.adapter.0.pubsub_errors.lock().subscribe = Some(format!("cannot subscribe: {error}"));
        } else if self.is_complete(map) {
            self.on_complete();
        }
        (made_progress, error)
    }

    /// Retires the connections that have ended, or whose server no longer serves a channel.
    fn retire_unusable(&mut self, map: &SlotMap) {
        let dead_addresses: Vec<Address> = self
            .connections
            .iter()
            .filter(|(address, connection)| connection.has_ended() || !serves_any_channel(map, address))
            .map(|(address, _)| address.clone())
            .collect();
        for address in dead_addresses {
            self.retired.extend(self.connections.remove(&address));
        }
    }

    /// The subscriptions that each server lacks, and an error if a channel has no server.
    fn missing_subscriptions(&self, map: &SlotMap) -> (BTreeMap<Address, Vec<SubscribeRequest>>, Option<PortError>) {
        let mut missing: BTreeMap<Address, Vec<SubscribeRequest>> = BTreeMap::new();
        let mut error = None;
        for channel in ChannelId::all().filter(|channel| !self.is_subscribed(map, *channel)) {
            match map.primary(SlotId::for_channel(channel)) {
                Some(address) => {
                    let keys = self.adapter.keys();
                    // This node's direct messages use a pub/sub name in the hash slot of one of the 64 channels.
                    let direct = self
                        .member
                        .as_ref()
                        .map(|member| keys.notice_channel(member))
                        .filter(|(id, _)| *id == channel)
                        .map(|(_, name)| name);
                    missing.entry(address.clone()).or_default().push(SubscribeRequest {
                        channel,
                        names: [keys.notification(channel)].into_iter().chain(direct).collect(),
                        log: keys.log(channel),
                    });
                }
                None => error = Some(PortError::Unavailable(format!("no node serves channel {channel}"))),
            }
        }
        (missing, error)
    }

    /// Updates the slot map after a redirection. Returns the reason why the channel is not subscribed.
    fn handle_error(&self, from: &Address, channel: ChannelId, call_error: CallError) -> PortError {
        match call_error {
            CallError::Failed(failure) => failure.error,
            CallError::Moved(to) => {
                self.adapter
                    .link()
                    .handle_moved(SlotId::for_channel(channel), from, &to);
                PortError::Unavailable(format!("channel {channel} has moved to {to}"))
            }
            CallError::Ask(_) | CallError::TryAgain | CallError::NoScript => {
                PortError::Unavailable(format!("channel {channel} is moving to another server"))
            }
        }
    }
}

fn serves_any_channel(map: &SlotMap, address: &Address) -> bool {
    ChannelId::all().any(|channel| map.primary(SlotId::for_channel(channel)) == Some(address))
}

/// Waits until the slot map changes.
async fn wait_for_new_map(link: &Link, old_map: &Arc<SlotMap>) {
    let mut latest_map = Arc::clone(old_map);
    loop {
        match link.search(Some(&latest_map)).await {
            Ok(map) if *map != **old_map => return,
            Ok(map) => latest_map = map,
            Err(_) => tokio::time::sleep(INITIAL_BACKOFF).await,
        }
    }
}
