//! The adapter behind real Sentinels.

use std::time::Duration;

use authmesh_core::ports::Log;
use authmesh_redis::survey::survey;
use authmesh_redis::{ConnectError, RedisAdapter, RedisConfig, Secret};
use authmesh_test_support::certificates::Authority;
use authmesh_test_support::ports::Port;
use authmesh_test_support::redis_server::{RedisServer, SENTINEL_PRIMARY};

use crate::demoted::pair;
use crate::fixture::{channel, commit_ok, eventually, head, invalidation, patient, subscribe, wait_until_notified};
use crate::server::Server;

pub(crate) const MAX_AGE: Duration = Duration::from_secs(1);

pub(crate) fn config(sentinels: &[&RedisServer]) -> RedisConfig {
    let config = RedisConfig::new(&sentinels[0].url()).unwrap();
    let config = config.seeds(sentinels.iter().map(|sentinel| sentinel.url())).unwrap();
    config.sentinel_primary(SENTINEL_PRIMARY)
}

async fn assert_refused(config: RedisConfig, advice: &str) {
    let error = RedisAdapter::connect(config).await.unwrap_err();
    assert!(
        matches!(&error, ConnectError::Refused(text) if text.contains(advice)),
        "{error}"
    );
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn a_failover_is_followed_while_the_old_primary_still_accepts_writes() {
    let (old, new) = pair().await;
    // Sentinel cannot demote the old primary.
    old.cli(&["ACL", "SETUSER", "default", "-slaveof", "-replicaof"]);
    let sentinel = RedisServer::start_sentinel(old.address(), 1, &[]).await;
    let adapter = old.adapter(config(&[&sentinel])).await;
    let mut notifications = subscribe(&adapter).await;
    eventually("the failover begins", async || {
        sentinel.cli(&["SENTINEL", "FAILOVER", SENTINEL_PRIMARY]) == "OK"
    })
    .await;
    eventually("the failover has ended", async || {
        sentinel
            .cli(&["INFO", "sentinel"])
            .contains(&format!("address={}", new.address()))
    })
    .await;
    let direct = new.adapter(new.config()).await;
    let there = commit_ok(&direct, invalidation(1)).await;
    // Counts attempts instead of time. They end long before the routine query after 25 s.
    let mut attempts = 0;
    while !adapter
        .heads()
        .await
        .is_ok_and(|heads| heads.heads[channel().index()] == Some(there.head))
    {
        attempts += 1;
        assert!(attempts < 100, "the adapter stays with the old primary");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    wait_until_notified(&direct, &mut notifications).await;
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn the_newest_epoch_wins_and_outlives_the_sentinels() {
    let old = Server::start().await;
    let new = Server::start().await;
    let there = commit_ok(&*new.adapter(new.config()).await, invalidation(1)).await;
    let mut dead = RedisServer::start(&[]).await;
    dead.kill();
    let mut outdated = RedisServer::start_sentinel(old.address(), 1, &[]).await;
    let epoch = ["--sentinel", "config-epoch", SENTINEL_PRIMARY, "1"];
    let mut current = RedisServer::start_sentinel(new.address(), 1, &epoch).await;
    let config = config(&[&dead, &outdated, &current]).reconnect_after(MAX_AGE);

    let report = survey(&config).await.unwrap();
    assert_eq!(report.sentinels, [current.address().to_string()]);
    assert_eq!(report.servers[0].address, new.address().to_string());
    assert_eq!(report.failed_servers().len(), 2, "{report:?}");

    let adapter = new.adapter(config).await;
    assert_eq!(head(&adapter).await, Some(there.head));
    for sentinel in [&mut current, &mut outdated] {
        sentinel.kill();
        tokio::time::sleep(MAX_AGE).await;
        assert_eq!(head(&adapter).await, Some(there.head));
    }
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn sentinels_have_their_own_password_and_share_the_tls_settings() {
    let authority = Authority::new();
    let signed = authority.sign("redis");
    let tls = [
        ["--tls-cert-file", signed.certificate.to_str().unwrap()],
        ["--tls-key-file", signed.key.to_str().unwrap()],
        ["--tls-ca-cert-file", authority.certificate().to_str().unwrap()],
        ["--tls-replication", "yes"],
    ]
    .concat();
    let ports = [Port::reserve(), Port::reserve()];
    let [redis_port, sentinel_port] = ports.each_ref().map(|port| port.number().to_string());
    let own = ["--tls-port", redis_port.as_str(), "--requirepass", "for-redis"];
    let primary = Server::with(&[&tls[..], &own[..]].concat()).await;
    let own = ["--tls-port", sentinel_port.as_str(), "--requirepass", "for-sentinel"];
    let _sentinel = RedisServer::start_sentinel(ports[0].address(), 1, &[&tls[..], &own[..]].concat()).await;
    // A Sentinel has no databases.
    let config = RedisConfig::new(&format!("rediss://:for-redis@{}/2", ports[1].address()))
        .unwrap()
        .sentinel_primary(SENTINEL_PRIMARY)
        .ca_file(authority.certificate())
        .client_certificate(&signed.certificate, &signed.key)
        .connect_timeout(Duration::from_secs(20));
    assert_refused(
        config.clone(),
        "(NOAUTH): set redis.sentinel_username and redis.sentinel_password",
    )
    .await;
    let adapter = primary
        .adapter(config.sentinel_password(Secret::new("for-sentinel")))
        .await;
    commit_ok(&adapter, invalidation(1)).await;
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn wrong_settings_are_named() {
    let primary = Server::start().await;
    let sentinel = RedisServer::start_sentinel(primary.address(), 1, &[]).await;
    assert_refused(RedisConfig::new(&sentinel.url()).unwrap(), "set redis.sentinel_primary").await;
    assert_refused(
        config(&[&sentinel]).sentinel_primary("other"),
        "no primary named \"other\"",
    )
    .await;
    assert_refused(config(&[&*primary]), "list the Sentinels in redis.url").await;
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn full_sentinels_still_lead_to_the_primary() {
    let (old, new) = tokio::join!(Server::start(), Server::start());
    let there = commit_ok(&*new.adapter(new.config()).await, invalidation(1)).await;
    let sentinel = RedisServer::start_sentinel(old.address(), 1, &["--maxclients", "20"]).await;
    let client = redis::Client::open(sentinel.url()).unwrap();
    let mut admin = client.get_multiplexed_async_connection().await.unwrap();
    let adapter = old
        .adapter(patient(config(&[&sentinel])).reconnect_after(MAX_AGE))
        .await;

    let mut leaked = Vec::new();
    eventually("the Sentinel is full", async || {
        while let Ok(connection) = client.get_multiplexed_async_connection().await {
            if redis::cmd("PING").exec_async(&mut connection.clone()).await.is_err() {
                break;
            }
            leaked.push(connection);
        }
        assert_eq!(head(&adapter).await, None);
        adapter
            .renewal_warning()
            .is_some_and(|text| text.contains("maxclients"))
    })
    .await;
    tokio::time::sleep(MAX_AGE).await;
    assert_eq!(head(&adapter).await, None);

    let mut switch = redis::pipe();
    let port = new.address().port().to_string();
    switch.cmd("SENTINEL").arg(&["REMOVE", SENTINEL_PRIMARY]);
    switch
        .cmd("SENTINEL")
        .arg(&["MONITOR", SENTINEL_PRIMARY, "127.0.0.1", &port, "1"]);
    switch.exec_async(&mut admin).await.unwrap();
    eventually("the adapter follows", async || head(&adapter).await == Some(there.head)).await;
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn dead_sentinels_are_reported_until_one_returns() {
    let primary = Server::start().await;
    let mut sentinel = RedisServer::start_sentinel(primary.address(), 1, &[]).await;
    let adapter = primary
        .adapter(patient(config(&[&sentinel])).reconnect_after(MAX_AGE))
        .await;

    sentinel.kill();
    eventually("the adapter warns", async || {
        adapter.heads().await.unwrap();
        adapter
            .address_warning()
            .is_some_and(|text| text.contains("Sentinel at"))
    })
    .await;

    sentinel.restart().await;
    eventually("the warning ends", async || {
        adapter.heads().await.unwrap();
        adapter.address_warning().is_none()
    })
    .await;
}
