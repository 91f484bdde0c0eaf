//! Reads the version, role, settings and clock of one Redis server, for `authmesh doctor`.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use redis::Value;

use super::{FailedServer, Server, SurveyClient, permissions};
use crate::keys::Keys;
use crate::link::log_space;
use crate::reply::time;
use crate::{check, connect};

/// Settings that affect safety and availability.
const SETTINGS: [&str; 7] = [
    "maxmemory-policy",
    "min-replicas-to-write",
    "min-replicas-max-lag",
    "cluster-node-timeout",
    "cluster-require-full-coverage",
    "appendonly",
    "save",
];
/// How many times to read the server's clock. The fastest reply is the most accurate.
const CLOCK_ROUNDS: usize = 3;

/// Fails if the server does not reply, or is a Sentinel.
pub(super) async fn read_info(client: &mut SurveyClient) -> Result<String, FailedServer> {
    let info: String = redis::cmd("INFO")
        .query_async(&mut client.connection)
        .await
        .map_err(|error| client.to_silent(&error))?;
    match check::sentinel_error(&client.peer(), &info) {
        Some(why) => Err(client.to_unusable(why)),
        None => Ok(info),
    }
}

/// `info` is the server's reply to `INFO`.
pub(super) async fn inspect(client: &mut SurveyClient, keys: &Keys, info: &str) -> Result<Server, FailedServer> {
    let info = Info(info);
    let mut settings = read_settings(client).await;
    if let Some(policy) = info.field("maxmemory_policy") {
        settings
            .entry("maxmemory-policy".into())
            .or_insert_with(|| policy.to_owned());
    }
    if let Some(is_enabled) = info.field("aof_enabled") {
        let value = if is_enabled == "1" { "yes" } else { "no" };
        settings.entry("appendonly".into()).or_insert_with(|| value.to_owned());
    }

    let clock = measure_clock(client).await;
    let cluster = check::is_cluster(info.0);
    let product = info.field("server_name").unwrap_or("redis");
    let version = info.field("valkey_version").or_else(|| info.field("redis_version"));
    let persistent = if info.field("aof_enabled") == Some("1") {
        Some(true)
    } else {
        settings.get("save").map(|save| !save.is_empty())
    };
    let primary = info.field("role") == Some("master");

    let log_space_warning = log_space::check(&client.config, &client.address, &mut client.connection, info.0).await;
    let permissions = permissions::inspect(client, keys, cluster).await?;
    let other_clusters = find_other_clusters(client, keys).await;
    Ok(Server {
        address: client.address.to_string(),
        product: product.to_owned(),
        version: version.unwrap_or_default().to_owned(),
        cluster,
        primary,
        reports_role: info.field("role").is_some(),
        loading: info.field("loading") == Some("1"),
        replicas: info.replicas(),
        persistent,
        maxmemory: info.number("maxmemory"),
        used_memory: info.number("used_memory"),
        log_space_warning,
        settings,
        clock_ahead_millis: clock.map(|(offset, _)| offset),
        clock_uncertainty: clock.map(|(_, uncertainty)| uncertainty).unwrap_or_default(),
        permissions,
        other_clusters,
        // Later steps of the survey fill in which calls the server rejects.
        refusal: None,
        limitations: Vec::new(),
    })
}

/// Lists the subscriptions of running nodes. Unlike `SCAN`, that is fast, and needs no further permission.
async fn find_other_clusters(client: &mut SurveyClient, keys: &Keys) -> Option<BTreeSet<String>> {
    let prefix = format!("{}:1:", client.config.prefix);
    let mut list = redis::cmd("PUBSUB");
    list.arg("SHARDCHANNELS").arg(format!("{prefix}*:bell"));
    let channels: Vec<String> = list.query_async(&mut client.connection).await.ok()?;
    let names = channels.iter().filter_map(|channel| {
        let (root, _) = channel.split_once(":{")?;
        let name = root.strip_prefix(prefix.as_str())?;
        // Only the scratch keys of a survey have a colon there.
        (root != keys.root() && !name.contains(':')).then(|| name.to_owned())
    });
    Some(names.collect())
}

/// The reply to `INFO`.
struct Info<'a>(&'a str);

impl<'a> Info<'a> {
    fn field(&self, name: &str) -> Option<&'a str> {
        check::field(self.0, name)
    }

    fn number(&self, name: &str) -> u64 {
        self.field(name).and_then(|number| number.parse().ok()).unwrap_or(0)
    }

    /// The number of online replicas.
    fn replicas(&self) -> u32 {
        let online = check::listed_replicas(self.0).filter(check::ListedReplica::is_online);
        u32::try_from(online.count()).unwrap_or(u32::MAX)
    }
}

/// Omits the settings that the Redis user is not allowed to read.
async fn read_settings(client: &mut SurveyClient) -> BTreeMap<String, String> {
    let mut settings = BTreeMap::new();
    for name in SETTINGS {
        match connect::read_setting(&mut client.connection, name).await {
            Ok(value) => settings.extend(value.map(|value| (name.to_owned(), value))),
            // The ACL probably forbids CONFIG GET, so the other settings would fail too.
            Err(_) => break,
        }
    }
    settings
}

/// How far the server's clock is ahead in milliseconds, and half of the fastest round-trip time.
async fn measure_clock(client: &mut SurveyClient) -> Option<(i64, Duration)> {
    let mut best: Option<(i64, Duration)> = None;
    for _ in 0..CLOCK_ROUNDS {
        let before = SystemTime::now();
        let started_at = Instant::now();
        let reply = redis::cmd("TIME").query_async::<Value>(&mut client.connection).await;
        let half_trip = started_at.elapsed() / 2;
        let server_millis = i64::try_from(time(reply.ok()?)?.as_millis()).ok()?;
        let local_millis = (before + half_trip).duration_since(UNIX_EPOCH).ok()?.as_millis();
        let offset = server_millis.checked_sub(i64::try_from(local_millis).ok()?)?;
        if best.is_none_or(|(_, uncertainty)| half_trip < uncertainty) {
            best = Some((offset, half_trip));
        }
    }
    best
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_online_replicas_count() {
        let info = Info(
            "role:master\r\nconnected_slaves:3\r\nslave0:ip=127.0.0.1,port=1,state=online,offset=1,lag=0\r\n\
             slave1:ip=127.0.0.1,port=2,state=wait_bgsave,offset=0,lag=0\r\nslave2:ip=a,port=3,state=online\r\n\
             slave_repl_offset:5\r\nmaxmemory:1024\r\nmaxmemory_human:1K\r\n",
        );
        assert_eq!(info.replicas(), 2);
        assert_eq!(info.field("role"), Some("master"));
        assert_eq!((info.number("maxmemory"), info.number("absent")), (1024, 0));
    }
}
