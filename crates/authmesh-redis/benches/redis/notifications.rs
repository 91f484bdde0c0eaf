//! The time until the last of 16 nodes has applied a statement, compared with a pub/sub message to 16 subscribers.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::task::{Context, Poll};
use std::time::Instant;

use authmesh_core::ports::{BoxFuture, Bus, BusEvent, BusStream, Origin, PortError};
use authmesh_core::{AuthMesh, Namespace};
use authmesh_redis::RedisAdapter;
use authmesh_test_support::bench::{Figure, quantile};
use redis::aio::MultiplexedConnection;
use redis::{AsyncConnectionConfig, ProtocolVersion, PushKind};
use tokio::sync::{Notify, mpsc};
use tokio_stream::Stream;

use crate::server::Server;
use crate::{node_on, revoke};

const NODES: usize = 16;
const TOPIC: &str = "bench:{0}:notifications";

pub(crate) async fn measure(server: &Server, statements: usize) -> Vec<Figure> {
    let timer = Arc::new(DeliveryTimer::new());
    let mut nodes = Vec::new();
    for _ in 0..NODES {
        let adapter = server.adapter(server.config()).await;
        let bus = Arc::new(TimedBus {
            bus: Arc::clone(&adapter),
            timer: Arc::clone(&timer),
        });
        nodes.push(node_on(adapter, bus).await);
    }
    let plain = Arc::new(DeliveryTimer::new());
    for _ in 0..NODES {
        subscribe(server, Arc::clone(&plain)).await;
    }
    let publisher = server.raw().await;
    let before: Vec<u64> = nodes.iter().map(applied).collect();
    let turns = measure_interleaved(nodes[0].clone(), publisher, Arc::clone(&timer), plain, statements);
    let [revocations, invalidations, messages] = tokio::spawn(turns).await.unwrap();
    for (node, before) in nodes.iter().zip(before) {
        // Otherwise the benchmark timed something else.
        assert_eq!(
            applied(node) - before,
            2 * statements as u64 + 2,
            "every node applied everything"
        );
        node.shutdown().await;
    }
    let beside = |name: &str, share: f64, times: &[f64]| {
        Figure::new(name, quantile(times, share), "us").beside("SPUBLISH to 16 subscribers", quantile(&messages, share))
    };
    // In milliseconds, like the goal.
    let slowest = quantile(&revocations, 0.99) / 1e3;
    vec![
        beside("revocation to the last of 16 nodes, median", 0.5, &revocations).at_most_times(2.0),
        Figure::new("revocation to the last of 16 nodes, p99", slowest, "ms")
            .beside("SPUBLISH to 16 subscribers", quantile(&messages, 0.99) / 1e3)
            .at_most(50.0),
        beside("drop to the last of 16 nodes, median", 0.5, &invalidations).at_most_times(2.0),
        Figure::new(
            "bytes of the notification of a revocation",
            timer.bytes.load(Ordering::Relaxed) as f64,
            "bytes",
        ),
    ]
}

fn applied(node: &AuthMesh) -> u64 {
    node.stats().counts.statements_applied
}

async fn measure_interleaved(
    sender: AuthMesh,
    mut publisher: MultiplexedConnection,
    timer: Arc<DeliveryTimer>,
    plain: Arc<DeliveryTimer>,
    statements: usize,
) -> [Vec<f64>; 3] {
    let cache = sender.cache::<String>(Namespace::new("sessions")).unwrap();
    let mut times = [const { Vec::new() }; 3];
    // The first round is a warm-up, and shows how long a notification is.
    for n in 0..=statements {
        let revocation = timer.time(revoke(&sender, n)).await;
        // The notification of a revocation is the longest.
        let message = vec![7_u8; timer.bytes.load(Ordering::Relaxed)];
        let invalidation = timer
            .time(async {
                assert!(
                    cache
                        .remove(format!("session-{n:08}"))
                        .await
                        .expect("the drop is committed")
                        .is_committed()
                );
            })
            .await;
        let publish = plain.time(async {
            let mut publish = redis::cmd("SPUBLISH");
            publish.arg(TOPIC).arg(&message[..]);
            let receivers: usize = publish.query_async(&mut publisher).await.unwrap();
            assert_eq!(receivers, NODES);
        });
        let message = publish.await;
        if n > 0 {
            for (times, time) in times.iter_mut().zip([revocation, invalidation, message]) {
                times.push(time);
            }
        }
    }
    times
}

/// Counts the receivers, and records when the last one was done.
struct DeliveryTimer {
    began: Instant,
    missing: AtomicUsize,
    /// Nanoseconds since `began`.
    last: AtomicU64,
    all: Notify,
    bytes: AtomicUsize,
}

impl DeliveryTimer {
    fn new() -> Self {
        Self {
            began: Instant::now(),
            missing: AtomicUsize::new(0),
            last: AtomicU64::new(0),
            all: Notify::new(),
            bytes: AtomicUsize::new(0),
        }
    }

    /// Microseconds from the start of `send` until the last receiver is done. Waits for `send` too.
    async fn time(&self, send: impl Future<Output = ()>) -> f64 {
        self.missing.store(NODES, Ordering::Release);
        let begin = self.began.elapsed();
        tokio::join!(send, self.all.notified());
        (self.last.load(Ordering::Acquire) as f64 - begin.as_nanos() as f64) / 1e3
    }

    fn record_delivery(&self) {
        let now = self.began.elapsed().as_nanos() as u64;
        self.last.fetch_max(now, Ordering::AcqRel);
        let before = self
            .missing
            .fetch_update(Ordering::AcqRel, Ordering::Acquire, |n| n.checked_sub(1));
        if before == Ok(1) {
            self.all.notify_one();
        }
    }
}

/// A bus that records when a node has handled a notification, which is when the node asks for the next one.
struct TimedBus {
    bus: Arc<RedisAdapter>,
    timer: Arc<DeliveryTimer>,
}

impl std::fmt::Debug for TimedBus {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("TimedBus(..)")
    }
}

impl Bus for TimedBus {
    fn subscribe(&self) -> BoxFuture<'_, Result<BusStream, PortError>> {
        self.bus.subscribe()
    }

    fn tell(&self, member: Origin, message: Vec<u8>) -> BoxFuture<'_, Result<(), PortError>> {
        self.bus.tell(member, message)
    }

    fn subscribe_as(&self, me: Origin) -> BoxFuture<'_, Result<BusStream, PortError>> {
        Box::pin(async move {
            let notifications = TimedNotifications {
                notifications: self.bus.subscribe_as(me).await?,
                timer: Arc::clone(&self.timer),
                handed_out: false,
            };
            Ok(Box::pin(notifications) as BusStream)
        })
    }
}

struct TimedNotifications {
    notifications: BusStream,
    timer: Arc<DeliveryTimer>,
    handed_out: bool,
}

impl Stream for TimedNotifications {
    type Item = BusEvent;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<BusEvent>> {
        if std::mem::take(&mut self.handed_out) {
            self.timer.record_delivery();
        }
        let next = self.notifications.as_mut().poll_next(context);
        if let Poll::Ready(Some(BusEvent::Bell(notification))) = &next {
            self.timer.bytes.fetch_max(notification.len(), Ordering::Relaxed);
            self.handed_out = true;
        }
        next
    }
}

/// A plain subscriber of the client library: a connection, and a task that reads the messages.
async fn subscribe(server: &Server, timer: Arc<DeliveryTimer>) {
    let (messages, mut receiver) = mpsc::unbounded_channel();
    let info = redis::IntoConnectionInfo::into_connection_info(server.url()).unwrap();
    let settings = info.redis_settings().clone().set_protocol(ProtocolVersion::RESP3);
    let client = redis::Client::open(info.set_redis_settings(settings)).unwrap();
    let config = AsyncConnectionConfig::new().set_push_sender(messages);
    let connected = client.get_multiplexed_async_connection_with_config(&config).await;
    let mut connection = connected.expect("the server is up");
    let subscribed = redis::cmd("SSUBSCRIBE").arg(TOPIC).exec_async(&mut connection).await;
    subscribed.expect("the subscription is made");
    tokio::spawn(async move {
        // Dropping the connection would end the subscription.
        let _connection = connection;
        while let Some(message) = receiver.recv().await {
            if message.kind == PushKind::SMessage {
                timer.record_delivery();
            }
        }
    });
}
