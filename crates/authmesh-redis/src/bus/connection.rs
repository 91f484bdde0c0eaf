//! A pub/sub connection to one primary. It receives the notifications of that primary's channels, and checks itself
//! with heartbeats.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use authmesh_core::ports::{BusEvent, PortError};
use authmesh_proto::ident::{CHANNELS, ChannelId};
use parking_lot::Mutex;
use redis::{Cmd, PushInfo, PushKind, Value};
use tokio::sync::{Notify, mpsc};
use tokio::task::JoinHandle;
use tokio::time::Instant;

use crate::connect::Connection;
use crate::error::{self, CallError};
use crate::link::RedisServer;

/// Log entries are shorter than this. A longer message counts as lost, to bound memory.
const MAX_NOTIFICATION_BYTES: usize = 8192;
const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(250);
/// The interval after [`IDLE_AFTER`] without a message. Heartbeats would otherwise be most of an idle node's load on
/// Redis. A node still finds every lost notification when it polls the logs, once a second.
const IDLE_HEARTBEAT_INTERVAL: Duration = Duration::from_secs(1);
const IDLE_AFTER: Duration = Duration::from_secs(10);
/// The longest timeout of a heartbeat, and the timeout of other commands, such as `SSUBSCRIBE`.
const MAX_TIMEOUT: Duration = Duration::from_secs(1);
/// The shortest timeout of a heartbeat. A fast primary that freezes is detected within this time plus one interval.
const MIN_TIMEOUT: Duration = Duration::from_millis(300);

/// State that the node's pub/sub connections, one for each primary, share with the task that manages them.
pub(super) struct SubscriptionState {
    pub(super) notifications: mpsc::Sender<BusEvent>,
    /// Set when a notification is dropped, because the queue is full or the message is too long.
    pub(super) has_loss: AtomicBool,
    /// Wakes that task when a connection ends or a notification is lost.
    pub(super) wake: Notify,
    /// When the last message arrived, or this state was created.
    last_message_at: Mutex<Instant>,
}

impl SubscriptionState {
    pub(super) fn new(notifications: mpsc::Sender<BusEvent>) -> Self {
        Self {
            notifications,
            has_loss: AtomicBool::new(false),
            wake: Notify::new(),
            last_message_at: Mutex::new(Instant::now()),
        }
    }

    fn heartbeat_interval(&self) -> Duration {
        if self.last_message_at.lock().elapsed() < IDLE_AFTER {
            HEARTBEAT_INTERVAL
        } else {
            IDLE_HEARTBEAT_INTERVAL
        }
    }
}

/// A connection and its subscribed channels. It closes when this value is dropped.
pub(super) struct SubscriberConnection {
    /// The node also has a shared connection for commands to each server, and numbers it anew on each reconnect. This
    /// is the number that the shared connection had when this pub/sub connection was opened.
    shared_connection_number: u64,
    connection: Connection,
    has_ended: Arc<AtomicBool>,
    subscribed: Arc<Mutex<[bool; CHANNELS]>>,
    heartbeat: JoinHandle<()>,
}

pub(super) struct SubscribeRequest {
    pub(super) channel: ChannelId,
    /// The pub/sub names for `SSUBSCRIBE`: one for the log's entries, and one for direct messages to this node, if
    /// that name is in the same hash slot.
    pub(super) names: Vec<String>,
    /// The Redis key of the channel's log.
    pub(super) log: String,
}

/// Builds a command that fails unless the server is the primary of the log's slot, because replicas redirect commands
/// with a key. Replicas do accept subscriptions, but deliver notifications late or, after a role change, not at all.
fn primary_check(log: &str) -> Cmd {
    let mut check = redis::cmd("TYPE");
    check.arg(log);
    check
}

impl Drop for SubscriberConnection {
    fn drop(&mut self) {
        self.heartbeat.abort();
    }
}

pub(super) struct SubscribeOutcome {
    /// The connection, if a new one was opened.
    pub(super) connection: Option<SubscriberConnection>,
    pub(super) replies: Vec<(ChannelId, Result<(), CallError>)>,
}

impl SubscriberConnection {
    /// Heartbeats use `log_key`, which may belong to any of the channels.
    pub(super) async fn connect(
        server: &RedisServer,
        state: &Arc<SubscriptionState>,
        log_key: &str,
    ) -> Result<Self, PortError> {
        let has_ended = Arc::new(AtomicBool::new(false));
        let on_push = {
            let state = Arc::clone(state);
            let has_ended = Arc::clone(&has_ended);
            move |push| receive(push, &state, &has_ended)
        };
        let shared_connection_number = server.connection_number();
        let connection = server.open_subscriber_connection(MAX_TIMEOUT, on_push).await?;
        let heartbeat = Heartbeat {
            server: server.clone(),
            connection: connection.clone(),
            state: Arc::clone(state),
            has_ended: Arc::clone(&has_ended),
        };
        let heartbeat = tokio::spawn(heartbeat.run(primary_check(log_key)));
        Ok(Self {
            shared_connection_number,
            connection,
            has_ended,
            subscribed: Arc::new(Mutex::new([false; CHANNELS])),
            heartbeat,
        })
    }

    /// Whether the server's command connection has been replaced. The address may then lead to another server.
    pub(super) fn is_outdated(&self, server: &RedisServer) -> bool {
        self.shared_connection_number < server.connection_number()
    }

    /// Receives the pending messages, then closes the connection. Redis replies in order, so they precede the PONG.
    pub(super) async fn close(mut self) {
        let ping = redis::cmd("PING");
        // If the PING times out, no further messages are expected.
        let _ = tokio::time::timeout(MAX_TIMEOUT, ping.exec_async(&mut self.connection)).await;
    }

    /// Whether the connection has failed, or lost a subscription.
    pub(super) fn has_ended(&self) -> bool {
        self.has_ended.load(Ordering::Acquire)
    }

    pub(super) fn listens_to(&self, channel: ChannelId) -> bool {
        let subscribed = self.subscribed.lock();
        !self.has_ended() && subscribed.get(channel.index()).copied().unwrap_or(false)
    }

    /// Returns a handle that can subscribe from another task.
    pub(super) fn subscriber(&self, server: &RedisServer) -> Subscriber {
        Subscriber {
            server: server.clone(),
            connection: self.connection.clone(),
            subscribed: Arc::clone(&self.subscribed),
        }
    }
}

pub(super) struct Subscriber {
    server: RedisServer,
    connection: Connection,
    subscribed: Arc<Mutex<[bool; CHANNELS]>>,
}

impl Subscriber {
    /// Subscribes to each channel with its own command, because one command cannot span several slots. `Ok` means that
    /// the channel is subscribed at its primary. In a Redis Cluster, a check follows each channel to confirm that.
    pub(super) async fn subscribe(
        mut self,
        requests: Vec<SubscribeRequest>,
        is_cluster: bool,
    ) -> Vec<(ChannelId, Result<(), CallError>)> {
        let mut pipeline = redis::pipe();
        pipeline.ignore_errors();
        for SubscribeRequest { names, log, .. } in &requests {
            for name in names {
                let mut subscribe = redis::cmd("SSUBSCRIBE");
                subscribe.arg(name);
                pipeline.add_command(subscribe);
            }
            if is_cluster {
                pipeline.add_command(primary_check(log));
            }
        }

        let mut replies = pipeline
            .query_async::<Vec<Value>>(&mut self.connection)
            .await
            .map_err(|error| error::from_no_reply(self.server.peer(), &error))
            .map(Vec::into_iter);

        requests
            .into_iter()
            .map(|SubscribeRequest { channel, names, .. }| {
                let reply = match &mut replies {
                    Ok(replies) => {
                        let count = names.len() + usize::from(is_cluster);
                        let channel_replies: Vec<Value> = replies.by_ref().take(count).collect();
                        self.record_subscription(channel, &channel_replies)
                    }
                    Err(failure) => Err(CallError::Failed(failure.clone())),
                };
                (channel, reply)
            })
            .collect()
    }

    fn record_subscription(&self, channel: ChannelId, replies: &[Value]) -> Result<(), CallError> {
        for reply in replies {
            if let Value::ServerError(error) = reply {
                match error::from_reply(self.server.address(), error) {
                    // The slot is migrating, but this server serves it until the migration ends.
                    CallError::Ask(_) => {}
                    call_error => return Err(call_error),
                }
            }
        }
        let mut subscribed = self.subscribed.lock();
        if let Some(is_subscribed) = subscribed.get_mut(channel.index()) {
            *is_subscribed = true;
        }
        Ok(())
    }
}

/// Runs in the connection's task, so it must not block.
fn receive(push: PushInfo, state: &SubscriptionState, has_ended: &AtomicBool) {
    match push.kind {
        PushKind::SMessage => {
            let [_, Value::BulkString(notification)] = &push.data[..] else {
                return;
            };
            *state.last_message_at.lock() = Instant::now();
            if notification.len() <= MAX_NOTIFICATION_BYTES
                && state
                    .notifications
                    .try_send(BusEvent::Bell(notification.clone()))
                    .is_ok()
            {
                return;
            }
            state.has_loss.store(true, Ordering::Release);
        }
        // The server cancels a subscription when its slot moves away. The `redis` crate mistakes this message for the
        // reply to a request, so later replies on this connection cannot be trusted. Notifications still can.
        PushKind::Disconnection | PushKind::SUnsubscribe => has_ended.store(true, Ordering::Release),
        _ => return,
    }
    state.wake.notify_one();
}

/// The timeout of the next heartbeat: eight times the slowest recent reply, so that a busy machine does not count as
/// dead. The slowest time decays by a quarter with each reply.
#[derive(Debug)]
struct AdaptiveTimeout {
    slowest: Duration,
}

impl Default for AdaptiveTimeout {
    fn default() -> Self {
        Self { slowest: MAX_TIMEOUT }
    }
}

impl AdaptiveTimeout {
    fn limit(&self) -> Duration {
        (self.slowest * 8).clamp(MIN_TIMEOUT, MAX_TIMEOUT)
    }

    fn observe(&mut self, reply_time: Duration) {
        self.slowest = reply_time.max(self.slowest - self.slowest / 4);
    }
}

struct Heartbeat {
    server: RedisServer,
    connection: Connection,
    state: Arc<SubscriptionState>,
    has_ended: Arc<AtomicBool>,
}

impl Heartbeat {
    async fn run(mut self, command: Cmd) {
        let mut timeout = AdaptiveTimeout::default();
        while !self.has_ended.load(Ordering::Acquire) {
            let sent_at = Instant::now();
            let is_alive = tokio::time::timeout(timeout.limit(), self.is_alive(&command)).await;
            timeout.observe(sent_at.elapsed());
            if is_alive != Ok(true) {
                self.has_ended.store(true, Ordering::Release);
                self.state.wake.notify_one();
            }
            tokio::time::sleep_until(sent_at + self.state.heartbeat_interval()).await;
        }
    }

    /// Whether the server replies, and still serves the slot.
    async fn is_alive(&mut self, command: &Cmd) -> bool {
        let mut pipeline = redis::pipe();
        pipeline.add_command(command.clone()).ignore_errors();
        let replies: Result<Vec<Value>, _> = pipeline.query_async(&mut self.connection).await;
        match replies.as_deref() {
            Ok([Value::ServerError(error)]) => match error::from_reply(self.server.address(), error) {
                CallError::Moved(_) => false,
                CallError::Failed(failure) => !failure.suggests_failover,
                CallError::Ask(_) | CallError::TryAgain | CallError::NoScript => true,
            },
            Ok(_) => true,
            Err(_) => false,
        }
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    fn message(notification: Vec<u8>) -> PushInfo {
        PushInfo {
            kind: PushKind::SMessage,
            data: vec![Value::BulkString(b"bell".to_vec()), Value::BulkString(notification)],
        }
    }

    #[test]
    fn the_heartbeat_timeout_follows_the_slowest_reply() {
        let mut timeout = AdaptiveTimeout::default();
        assert_eq!(timeout.limit(), MAX_TIMEOUT);
        // Half a minute of prompt replies.
        (0..120).for_each(|_| timeout.observe(Duration::from_millis(2)));
        assert_eq!(timeout.limit(), MIN_TIMEOUT);
        timeout.observe(Duration::from_millis(100));
        assert_eq!(timeout.limit(), Duration::from_millis(800));
        timeout.observe(Duration::from_millis(250));
        assert_eq!(timeout.limit(), MAX_TIMEOUT);
    }

    #[tokio::test(start_paused = true)]
    async fn heartbeats_are_rare_only_while_no_messages_arrive() {
        let (notifications, _stream) = mpsc::channel(2);
        let state = SubscriptionState::new(notifications);
        let ended = AtomicBool::new(false);
        assert_eq!(state.heartbeat_interval(), HEARTBEAT_INTERVAL);
        tokio::time::advance(IDLE_AFTER).await;
        assert_eq!(state.heartbeat_interval(), IDLE_HEARTBEAT_INTERVAL);
        receive(message(vec![1]), &state, &ended);
        assert_eq!(state.heartbeat_interval(), HEARTBEAT_INTERVAL);
    }

    #[tokio::test]
    async fn notifications_beyond_the_capacity_are_reported_as_lost() {
        let (notifications, mut stream) = mpsc::channel(2);
        let state = SubscriptionState::new(notifications);
        let ended = AtomicBool::new(false);
        for n in 0..2 {
            receive(message(vec![n]), &state, &ended);
        }
        assert!(!state.has_loss.load(Ordering::Acquire));
        receive(message(vec![2]), &state, &ended);
        assert!(state.has_loss.load(Ordering::Acquire));
        for n in 0..2 {
            assert_eq!(stream.recv().await, Some(BusEvent::Bell(vec![n])));
        }
    }

    #[tokio::test]
    async fn a_notification_that_is_too_long_counts_as_lost() {
        let (notifications, mut stream) = mpsc::channel(2);
        let state = SubscriptionState::new(notifications);
        let ended = AtomicBool::new(false);
        receive(message(vec![0; MAX_NOTIFICATION_BYTES + 1]), &state, &ended);
        assert!(state.has_loss.load(Ordering::Acquire));
        assert!(stream.try_recv().is_err());
    }

    #[tokio::test]
    async fn a_cancelled_subscription_ends_the_connection() {
        let (notifications, _stream) = mpsc::channel(2);
        let state = SubscriptionState::new(notifications);
        let ended = AtomicBool::new(false);
        let data = vec![Value::BulkString(b"bell".to_vec()), Value::Int(63)];
        let kind = PushKind::SUnsubscribe;
        receive(PushInfo { kind, data }, &state, &ended);
        assert!(ended.load(Ordering::Acquire));
    }
}
