//! A pod has restarted as its own primary, so its Sentinel contradicts the others.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use authmesh_core::ports::Log;
use authmesh_proto::log::Head;
use authmesh_redis::survey::survey;
use authmesh_redis::{RedisAdapter, RedisConfig};
use authmesh_test_support::redis_server::{RedisServer, SENTINEL_PRIMARY};
use authmesh_test_support::relay::{Chunk, Relay};

use crate::fixture::{commit_ok, eventually, head, invalidation, patient, soon};
use crate::sentinel::{MAX_AGE, config};
use crate::server::Server;

struct Site {
    primary: Server,
    /// Only the real primary has a log.
    head: Option<Head>,
    sentinels: [RedisServer; 2],
    stray: RedisServer,
    _stray_primary: Server,
}

impl Site {
    async fn start(epoch: &str, stray_epoch: &str) -> Self {
        let (primary, stray_primary) = tokio::join!(Server::start(), Server::start());
        let entry = commit_ok(&*primary.adapter(primary.config()).await, invalidation(1)).await;
        Self {
            head: Some(entry.head),
            sentinels: [sentinel(&primary, epoch).await, sentinel(&primary, epoch).await],
            stray: sentinel(&stray_primary, stray_epoch).await,
            primary,
            _stray_primary: stray_primary,
        }
    }

    fn all(&self) -> [&RedisServer; 3] {
        [&self.stray, &self.sentinels[0], &self.sentinels[1]]
    }

    async fn adapter(&self, config: RedisConfig) -> Arc<RedisAdapter> {
        self.primary.adapter(patient(config).reconnect_after(MAX_AGE)).await
    }

    /// The first request after the maximum age waits for the Sentinels.
    async fn assert_stays(&self, adapter: &RedisAdapter) {
        tokio::time::sleep(MAX_AGE).await;
        assert_eq!(head(adapter).await, self.head);
    }
}

async fn sentinel(primary: &Server, epoch: &str) -> RedisServer {
    RedisServer::start_sentinel(
        primary.address(),
        2,
        &["--sentinel", "config-epoch", SENTINEL_PRIMARY, epoch],
    )
    .await
}

fn behind(service: &Relay) -> RedisConfig {
    RedisConfig::new(&service.url("redis"))
        .unwrap()
        .sentinel_primary(SENTINEL_PRIMARY)
}

/// A relay, and the number of its connections.
async fn counting_relay(sentinel: &RedisServer) -> (Relay, Arc<AtomicUsize>) {
    let connections = Arc::new(AtomicUsize::new(0));
    let count = Arc::clone(&connections);
    let filter = move |chunk: &mut Chunk| {
        count.fetch_max(chunk.connection + 1, Ordering::Relaxed);
    };
    (Relay::filtered(sentinel.address(), filter).await, connections)
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn two_sentinels_outvote_a_faster_one_with_a_higher_epoch() {
    let mut site = Site::start("0", "7").await;
    let distant = Relay::to(site.sentinels[1].address()).await;
    distant.delay_connections(Duration::from_millis(700));
    let config = config(&site.all()[..2]).seeds([distant.url("redis")]).unwrap();

    let adapter = site.adapter(config.clone()).await;
    assert_eq!(head(&adapter).await, site.head);
    site.assert_stays(&adapter).await;

    let warning = adapter.address_warning().unwrap();
    assert!(warning.contains("in epoch 7, but most Sentinels"), "{warning}");
    let report = survey(&patient(config)).await.unwrap();
    assert_eq!(report.servers[0].address, site.primary.address().to_string());
    assert_eq!(report.failed_servers()[0].address, site.stray.address().to_string());

    site.stray.kill();
    eventually("the warning has ended", async || {
        adapter.heads().await.is_ok() && adapter.address_warning().is_none()
    })
    .await;
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn the_sentinels_behind_one_address_are_counted() {
    // Without IDs, the epoch breaks the tie.
    for (epoch, rule) in [("0", "+sentinel|myid"), ("1", "-sentinel|myid")] {
        let site = Site::start(epoch, "0").await;
        for sentinel in site.all() {
            assert_eq!(sentinel.cli(&["ACL", "SETUSER", "default", rule]), "OK");
        }
        let service = Relay::to(site.sentinels[0].address()).await;
        let running = site.adapter(behind(&service)).await;

        let stray_first = site.all().map(RedisServer::address);
        service.route_to(&stray_first);
        site.assert_stays(&running).await;
        service.route_to(&stray_first);
        assert_eq!(head(&*site.adapter(behind(&service)).await).await, site.head);
    }
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn dead_sentinels_vote_for_the_primary_while_it_works() {
    let mut site = Site::start("0", "0").await;
    let adapter = site.adapter(config(&site.all())).await;

    site.sentinels.iter_mut().for_each(RedisServer::kill);
    site.assert_stays(&adapter).await;
    let warning = adapter.address_warning().unwrap();
    assert!(
        warning.contains(&format!("{} names", site.stray.address())),
        "{warning}"
    );

    site.primary.kill();
    eventually("the last Sentinel is enough", async || adapter.heads().await.is_ok()).await;
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn a_tie_keeps_a_new_node_waiting() {
    let mut site = Site::start("0", "0").await;
    let adapter = RedisAdapter::lazy(patient(config(&site.all()[..2]))).unwrap();
    let error = adapter.heads().await.unwrap_err().to_string();
    assert_eq!(error.matches("names the primary").count(), 2, "{error}");
    assert!(adapter.has_replied());

    site.stray.kill();
    eventually("the tie has ended", async || adapter.heads().await.is_ok()).await;
    assert_eq!(head(&adapter).await, site.head);
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn a_majority_does_not_wait_for_a_hung_sentinel() {
    let site = Site::start("0", "0").await;
    site.stray.freeze();
    let config = config(&site.all());
    let adapter = soon("the start", site.adapter(config)).await;
    assert_eq!(head(&adapter).await, site.head);
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn a_renewal_opens_one_connection_to_a_sentinel_despite_a_stray() {
    let site = Site::start("0", "0").await;
    let (relay, connections) = counting_relay(&site.sentinels[1]).await;
    let config = config(&site.all()[..2]).seeds([relay.url("redis")]).unwrap();
    let adapter = site.adapter(config).await;
    site.assert_stays(&adapter).await;

    let before = connections.load(Ordering::Relaxed);
    site.assert_stays(&adapter).await;
    // A slow connection causes a second one, which tests the scheme.
    let opened = connections.load(Ordering::Relaxed) - before;
    assert!((1..=2).contains(&opened), "{opened}");
}
