//! Queries Redis Sentinels for the primary.
//!
//! The adapter keeps one connection to each configured address. It subscribes to `+switch-master` there, because a
//! replaced primary can accept writes for about 10 s before Sentinel demotes it.
//!
//! The Sentinel client of redis-rs does not fit, because its connections do not reload passwords or certificates.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use authmesh_core::ports::PortError;
use parking_lot::Mutex;
use redis::{PushInfo, PushKind, Value};
use tokio::time::Instant;

use super::identity::setup_error;
use super::map::SlotMap;
use super::poll::{OpenPoll, Poll};
use super::query::{self, MapReport, QueryError};
use super::server::CommandConnection;
use crate::address::Address;
use crate::config::RedisConfig;
use crate::connect::{self, CertificateName, Connection, Connector, Endpoint};
use crate::error;
use crate::reply::{bytes, fields, pairs};

pub(crate) struct Sentinels {
    /// Has the Sentinels' credentials in place of those for Redis.
    pub(crate) config: Arc<RedisConfig>,
    all: Vec<Arc<Sentinel>>,
    /// Set by `+switch-master`, and cleared by the next check.
    has_announced_failover: Arc<AtomicBool>,
}

/// One configured address, which may lead to several Sentinels.
struct Sentinel {
    address: Address,
    primary_name: String,
    config: Arc<RedisConfig>,
    certificate_name: CertificateName,
    subscription: Mutex<Option<Subscription>>,
    /// Counts the attempts to connect, so that the DNS records take turns.
    attempts: AtomicUsize,
    has_announced_failover: Arc<AtomicBool>,
}

#[derive(Clone)]
struct Subscription {
    connection: CommandConnection,
    endpoint: Endpoint,
    opened_at: Instant,
    /// Why the last attempt to replace the connection has failed.
    renewal_error: Option<PortError>,
}

impl Sentinels {
    /// `None` unless the configured addresses are Sentinels.
    pub(crate) fn new(config: &RedisConfig) -> Option<Self> {
        let primary_name = config.sentinel_primary.as_ref()?;
        let config = Arc::new(RedisConfig {
            credentials: config.sentinel_credentials.clone(),
            database: 0,
            ..config.clone()
        });
        let has_announced_failover = Arc::new(AtomicBool::new(false));
        let all = config.seeds.iter().map(|address| {
            Arc::new(Sentinel {
                address: address.clone(),
                primary_name: primary_name.clone(),
                config: Arc::clone(&config),
                certificate_name: CertificateName::default(),
                subscription: Mutex::default(),
                attempts: AtomicUsize::new(0),
                has_announced_failover: Arc::clone(&has_announced_failover),
            })
        });
        Some(Self {
            all: all.collect(),
            config,
            has_announced_failover,
        })
    }

    pub(super) fn has_announced_failover(&self) -> bool {
        self.has_announced_failover.load(Ordering::Acquire)
    }

    /// Why a Sentinel accepts no new connection, although the open one still works.
    pub(super) fn renewal_error(&self) -> Option<PortError> {
        self.all
            .iter()
            .find_map(|sentinel| sentinel.open_subscription()?.renewal_error)
    }

    /// The routine check, which queries one Sentinel at each address. `epoch` is that of the known primary.
    pub(super) async fn check(&self, epoch: u64) -> Poll {
        self.has_announced_failover.store(false, Ordering::Release);
        let poll = OpenPoll::default();
        for sentinel in &self.all {
            poll.spawn_query(&sentinel.address, Arc::clone(sentinel).query());
        }
        poll.close_at_failover(epoch).await
    }

    /// A Sentinel that names another primary than `map` would not announce its failover. This closes the connections to
    /// such Sentinels if `sample` has found a better one at their address. Returns whether it has closed any.
    pub(super) fn leave_strays(&self, check: &Poll, sample: &Poll, map: &SlotMap) -> bool {
        let mut has_closed = false;
        for sentinel in &self.all {
            if check.reports_from(&sentinel.address).any(|report| report.map != *map)
                && sample.reports_from(&sentinel.address).any(|report| report.map == *map)
            {
                *sentinel.subscription.lock() = None;
                has_closed = true;
            }
        }
        has_closed
    }
}

impl Sentinel {
    async fn query(self: Arc<Self>) -> Result<MapReport, QueryError> {
        let Subscription {
            mut connection,
            endpoint,
            opened_at,
            ..
        } = self.renewed_subscription().await?;
        let result = read_report(&mut connection.redis, &endpoint, &self.primary_name, opened_at).await;
        if result.is_err() {
            // The next connection may reach another Sentinel.
            *self.subscription.lock() = None;
        }
        result.map_err(|error| QueryError::after_handshake(endpoint, reword(error)))
    }

    fn open_subscription(&self) -> Option<Subscription> {
        self.subscription
            .lock()
            .clone()
            .filter(|open| !open.connection.is_closed())
    }

    /// Reuses a connection for half of the maximum age, so that each routine check opens a new one. If that fails, as
    /// at `maxclients`, the old one still reports failovers.
    async fn renewed_subscription(self: &Arc<Self>) -> Result<Subscription, QueryError> {
        if let Some(open) = self.open_subscription()
            && open.opened_at.elapsed() < self.config.reconnect_after / 2
        {
            return Ok(open);
        }

        let subscription = match (self.subscribe_at_any_record().await, self.open_subscription()) {
            (Ok(new), _) => new,
            (Err(failure), Some(old)) => Subscription {
                renewal_error: Some(failure.error),
                ..old
            },
            (Err(failure), None) => return Err(failure),
        };
        *self.subscription.lock() = Some(subscription.clone());
        Ok(subscription)
    }

    async fn subscribe_at_any_record(self: &Arc<Self>) -> Result<Subscription, QueryError> {
        let turn = self.attempts.fetch_add(1, Ordering::Relaxed);
        let mut attempts = Vec::new();
        for endpoint in Endpoint::lookup_in_turn(&self.address, self.config.connect_timeout, turn).await {
            let sentinel = Arc::clone(self);
            attempts.push(async move {
                let result = sentinel.subscribe(&endpoint).await;
                result.map_err(|error| QueryError::new(endpoint, reword(error)))
            });
        }

        let results = query::staggered(attempts, Result::is_ok).await;
        let best = results
            .into_iter()
            .min_by_key(|result| result.as_ref().err().map(|error| !error.is_refusal()));
        best.unwrap_or_else(|| {
            let error = PortError::Unavailable("the process is shutting down".into());
            Err(QueryError::new(Endpoint::direct(&self.address), error))
        })
    }

    async fn subscribe(&self, endpoint: &Endpoint) -> Result<Subscription, PortError> {
        let closed = Arc::new(AtomicBool::new(false));
        let on_push = {
            let closed = Arc::clone(&closed);
            let has_announced_failover = Arc::clone(&self.has_announced_failover);
            // The message is `NAME OLD_HOST OLD_PORT NEW_HOST NEW_PORT`.
            let prefix = format!("{} ", self.primary_name);
            move |push: PushInfo| {
                match (&push.kind, &push.data[..]) {
                    (PushKind::Disconnection, _) => closed.store(true, Ordering::Release),
                    (PushKind::Message, [_, Value::BulkString(message)]) if message.starts_with(prefix.as_bytes()) => {
                        has_announced_failover.store(true, Ordering::Release);
                    }
                    _ => {}
                }
                Ok::<(), ()>(())
            }
        };
        let settings = connect::timeouts(&self.config).set_push_sender(on_push);
        let mut redis = Connector::load(&self.config)?
            .open(&self.config, endpoint, &self.certificate_name, &settings)
            .await?;

        // If the user may not subscribe, the node learns of a failover when the former primary rejects a request.
        let mut subscribe = redis::pipe();
        subscribe.cmd("SUBSCRIBE").arg("+switch-master").ignore_errors();
        let reply: Result<Vec<Value>, _> = subscribe.query_async(&mut redis).await;
        reply.map_err(|error| setup_error(error::from_no_reply(&format!("Sentinel at {endpoint}"), &error)))?;
        Ok(Subscription {
            connection: CommandConnection { redis, closed },
            endpoint: endpoint.clone(),
            opened_at: Instant::now(),
            renewal_error: None,
        })
    }
}

/// Queries a Sentinel on a new connection, and closes that.
pub(super) async fn query_once(
    config: &RedisConfig,
    connector: &Connector,
    source: &Endpoint,
    primary_name: &str,
) -> Result<MapReport, QueryError> {
    let mut redis = connector
        .open(config, source, &CertificateName::default(), &connect::timeouts(config))
        .await
        .map_err(|error| QueryError::new(source.clone(), reword(error)))?;
    read_report(&mut redis, source, primary_name, Instant::now())
        .await
        .map_err(|error| QueryError::after_handshake(source.clone(), reword(error)))
}

/// Errors are worded for Redis and its settings.
fn reword(mut error: PortError) -> PortError {
    if let PortError::Refused(text) | PortError::Unavailable(text) = &mut error {
        *text = text
            .replace("Redis at ", "Sentinel at ")
            .replace("redis.username", "redis.sentinel_username")
            .replace("redis.password", "redis.sentinel_password");
    }
    error
}

async fn read_report(
    redis: &mut Connection,
    source: &Endpoint,
    name: &str,
    confirmed_at: Instant,
) -> Result<MapReport, PortError> {
    let peer = format!("Sentinel at {source}");
    let mut pipeline = redis::pipe();
    // During a failover, `MASTER` reports the new epoch with the old address. The second command has the new one.
    pipeline.cmd("SENTINEL").arg("MASTER").arg(name);
    pipeline.cmd("SENTINEL").arg("GET-MASTER-ADDR-BY-NAME").arg(name);
    pipeline.cmd("SENTINEL").arg("MYID");
    let replies: Vec<Value> = pipeline
        .ignore_errors()
        .query_async(redis)
        .await
        .map_err(|error| setup_error(error::from_no_reply(&peer, &error)))?;

    let problem = match &replies[..] {
        [_, Value::Nil, _] => {
            format!("monitors no primary named \"{name}\": set redis.sentinel_primary to a name from SENTINEL MASTERS")
        }
        [Value::ServerError(error), _, _] | [_, Value::ServerError(error), _] => {
            let details = error.details().unwrap_or_default();
            if !details.starts_with("unknown command") {
                return Err(error::refusal(&peer, error.code(), details));
            }
            "is an ordinary Redis: list the Sentinels in redis.url, or remove redis.sentinel_primary".to_owned()
        }
        _ => match parse_report(source, replies, confirmed_at) {
            Some(report) => return Ok(report),
            None => "sent an unreadable reply: check that no proxy in between alters the traffic".to_owned(),
        },
    };
    Err(PortError::Refused(format!("{peer} {problem}")))
}

fn parse_report(source: &Endpoint, replies: Vec<Value>, confirmed_at: Instant) -> Option<MapReport> {
    let [state, address, id] = <[Value; 3]>::try_from(replies).ok()?;
    let state: Vec<Option<String>> = pairs(state)?.into_iter().map(text).collect();
    let [host, port] = fields(address)?;
    let primary = Address::new(text(host)?, text(port)?.parse().ok()?);
    let other_sentinels = field(&state, "num-other-sentinels").and_then(|count| count.parse::<u16>().ok());

    Some(MapReport {
        // The user may lack the permission for `SENTINEL MYID`.
        server_id: bytes(id).and_then(|id| id.try_into().ok()),
        epoch: field(&state, "config-epoch")?.parse().ok()?,
        known_sentinels: usize::from(other_sentinels.unwrap_or(0)) + 1,
        ..MapReport::new(source.clone(), SlotMap::single(&primary), confirmed_at)
    })
}

fn text(value: Value) -> Option<String> {
    String::from_utf8(bytes(value)?).ok()
}

/// `state` has alternating names and values.
fn field<'a>(state: &'a [Option<String>], name: &str) -> Option<&'a str> {
    state.chunks(2).find_map(|pair| match pair {
        [Some(field), value] if field == name => value.as_deref(),
        _ => None,
    })
}
