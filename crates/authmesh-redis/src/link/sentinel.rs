//! Finds the primary through Redis Sentinel.
//!
//! A Sentinel that was cut off still names the former primary. So the adapter waits for a majority of the Sentinels, and
//! believes the one with the highest configuration epoch, which rises with each failover. It also subscribes to
//! `+switch-master`, because a replaced primary can accept writes for about 10 s before Sentinel demotes it.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use authmesh_core::ports::PortError;
use parking_lot::Mutex;
use redis::{AsyncConnectionConfig, PushInfo, PushKind, Value};
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::identity::setup_error;
use super::map::SlotMap;
use super::query::{MapReport, QueryError};
use super::server::CommandConnection;
use crate::address::Address;
use crate::config::RedisConfig;
use crate::connect::{self, CertificateName};
use crate::error;
use crate::reply::{bytes, fields, pairs};

pub(crate) struct Sentinels {
    pub(crate) all: Vec<Arc<Sentinel>>,
    /// The configuration epoch of the primary in use.
    epoch: AtomicU64,
    /// Set by `+switch-master`, and cleared by the next query.
    has_announced_failover: Arc<AtomicBool>,
}

pub(crate) struct Sentinel {
    pub(crate) address: Address,
    primary_name: String,
    /// Has the Sentinels' credentials in place of those for Redis.
    config: Arc<RedisConfig>,
    certificate_name: CertificateName,
    /// The connection, and when it was opened.
    connection: Mutex<Option<(CommandConnection, Instant)>>,
    has_announced_failover: Arc<AtomicBool>,
}

/// The primary according to one Sentinel.
pub(crate) struct Primary {
    pub(crate) address: Address,
    pub(crate) epoch: u64,
    /// See [`MapReport::confirmed_at`].
    confirmed_at: Instant,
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
                connection: Mutex::default(),
                has_announced_failover: Arc::clone(&has_announced_failover),
            })
        });
        let all = all.collect();
        Some(Self {
            all,
            epoch: AtomicU64::new(0),
            has_announced_failover,
        })
    }

    pub(super) fn has_announced_failover(&self) -> bool {
        self.has_announced_failover.load(Ordering::Acquire)
    }

    /// Without a majority, this uses the Sentinels that have replied. Only a majority can lower the epoch, as
    /// after the Sentinels were set up anew.
    pub(super) async fn query(&self) -> Result<MapReport, QueryError> {
        self.has_announced_failover.store(false, Ordering::Release);
        let mut queries = JoinSet::new();
        for sentinel in &self.all {
            let sentinel = Arc::clone(sentinel);
            queries.spawn(async move { sentinel.query().await });
        }
        let mut replies: Vec<Primary> = Vec::new();
        let mut errors = Vec::new();
        while replies.len() <= self.all.len() / 2
            && let Some(Ok(result)) = queries.join_next().await
        {
            match result {
                Ok(primary) => replies.push(primary),
                Err(error) => errors.push(QueryError::from(error)),
            }
        }
        // The slower Sentinels still get their subscription.
        queries.detach_all();
        if replies.len() <= self.all.len() / 2 {
            replies.retain(|primary| primary.epoch >= self.epoch.load(Ordering::Relaxed));
        }
        let primary = replies.into_iter().max_by_key(|primary| primary.epoch);
        let primary = primary.ok_or_else(|| QueryError::merge(errors))?;
        self.epoch.store(primary.epoch, Ordering::Relaxed);
        Ok(MapReport {
            map: SlotMap::single(&primary.address),
            is_healthy: true,
            confirmed_at: primary.confirmed_at,
            is_uncertain_move: false,
        })
    }
}

impl Sentinel {
    pub(crate) async fn query(&self) -> Result<Primary, PortError> {
        // Errors are worded for Redis and its settings.
        let reword = |text: String| {
            text.replace("Redis at ", "Sentinel at ")
                .replace("redis.username", "redis.sentinel_username")
                .replace("redis.password", "redis.sentinel_password")
        };
        self.read_primary().await.map_err(|error| match error {
            PortError::Refused(text) => PortError::Refused(reword(text)),
            PortError::Unavailable(text) => PortError::Unavailable(reword(text)),
            other => other,
        })
    }

    fn peer(&self) -> String {
        format!("Sentinel at {}", self.address)
    }

    async fn read_primary(&self) -> Result<Primary, PortError> {
        let (mut connection, opened_at) = self.connection().await?;
        let name = &self.primary_name;
        let mut pipeline = redis::pipe();
        // During a failover, `MASTER` reports the new epoch with the old address. The second command has the new one.
        pipeline.cmd("SENTINEL").arg("MASTER").arg(name);
        pipeline.cmd("SENTINEL").arg("GET-MASTER-ADDR-BY-NAME").arg(name);
        let replies: Result<Vec<Value>, _> = pipeline.ignore_errors().query_async(&mut connection.redis).await;
        let replies = replies.map_err(|error| {
            connection.closed.store(true, Ordering::Release);
            setup_error(error::from_no_reply(&self.peer(), &error))
        })?;
        let problem = match &replies[..] {
            [_, Value::Nil] => format!(
                "monitors no primary named \"{name}\": set redis.sentinel_primary to a name from SENTINEL MASTERS"
            ),
            [Value::ServerError(error), _] | [_, Value::ServerError(error)] => {
                let details = error.details().unwrap_or_default();
                if !details.starts_with("unknown command") {
                    return Err(error::refusal(&self.peer(), error.code(), details));
                }
                "is an ordinary Redis: list the Sentinels in redis.url, or remove redis.sentinel_primary".to_owned()
            }
            _ => match parse_primary(replies, opened_at) {
                Some(primary) => return Ok(primary),
                None => "sent an unreadable reply: check that no proxy in between alters the traffic".to_owned(),
            },
        };
        Err(PortError::Refused(format!("{} {problem}", self.peer())))
    }

    /// Reuses a connection for half of the maximum age, so that each routine query opens new ones to all Sentinels.
    async fn connection(&self) -> Result<(CommandConnection, Instant), PortError> {
        let cached = self.connection.lock().clone();
        if let Some((connection, opened_at)) = cached
            && !connection.is_closed()
            && opened_at.elapsed() < self.config.reconnect_after / 2
        {
            return Ok((connection, opened_at));
        }
        let opened = (self.connect().await?, Instant::now());
        *self.connection.lock() = Some(opened.clone());
        Ok(opened)
    }

    async fn connect(&self) -> Result<CommandConnection, PortError> {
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
        let settings = AsyncConnectionConfig::new()
            .set_connection_timeout(Some(self.config.connect_timeout))
            .set_response_timeout(Some(self.config.response_timeout))
            .set_push_sender(on_push);
        let mut redis = connect::open(&self.config, &self.address, &self.certificate_name, &settings).await?;
        // If the user may not subscribe, the node learns of a failover when the former primary rejects a request.
        let mut subscribe = redis::pipe();
        subscribe.cmd("SUBSCRIBE").arg("+switch-master").ignore_errors();
        let reply: Result<Vec<Value>, _> = subscribe.query_async(&mut redis).await;
        reply.map_err(|error| setup_error(error::from_no_reply(&self.peer(), &error)))?;
        Ok(CommandConnection { redis, closed })
    }
}

fn parse_primary(replies: Vec<Value>, confirmed_at: Instant) -> Option<Primary> {
    let text = |value: Value| String::from_utf8(bytes(value)?).ok();
    let [state, address] = <[Value; 2]>::try_from(replies).ok()?;
    let state: Vec<Option<String>> = pairs(state)?.into_iter().map(text).collect();
    let epoch = state.chunks(2).find_map(|pair| match pair {
        [Some(field), Some(value)] if field == "config-epoch" => value.parse::<u64>().ok(),
        _ => None,
    })?;
    let [host, port] = fields(address)?;
    Some(Primary {
        address: Address::new(text(host)?, text(port)?.parse().ok()?),
        epoch,
        confirmed_at,
    })
}
