//! Nodes with Redis and gossip in virtual time. Each has its own connection to the in-memory cluster and its own
//! address on the gossip hub.

use std::borrow::Borrow;
use std::sync::Arc;
use std::time::Duration;

use authmesh_core::memory::{Cluster, Hub, HubGossip, Limits};
use authmesh_core::ports::{Clock, Gossip as _, Members as _};
use authmesh_core::proto::crypto::{Context, Kind, NONCE_BYTES, Sealer};
use authmesh_core::proto::gossip::GossipConfig;
use authmesh_core::proto::log_reader::LogReaderConfig;
use authmesh_core::proto::member::MemberRecord;
use authmesh_core::proto::time::Now;
use authmesh_core::proto::wire;
use authmesh_core::{AuthMesh, Builder, Member};
use authmesh_testkit::TestClock;

use super::{START, TestIssuer, Wire, builder, eventually, faulty_wire, moderate_polling, ring};

/// A clock whose wall clock is so many seconds ahead.
#[derive(Debug)]
struct SkewedClock(Arc<dyn Clock>, u64);

impl Clock for SkewedClock {
    fn now(&self) -> Now {
        let now = self.0.exactly();
        Now {
            wall: now.wall + self.1,
            ..now
        }
    }
}

/// A cluster, a gossip hub and an issuer, all in virtual time.
pub(crate) struct Testbed {
    pub(crate) cluster: Cluster,
    pub(crate) hub: Hub,
    pub(crate) issuer: TestIssuer,
}

impl Testbed {
    /// Call it within a runtime whose time is paused.
    pub(crate) fn new() -> Self {
        Self::at(Arc::new(TestClock::at(START)))
    }

    /// The same with one clock for the cluster, the issuer and the nodes.
    pub(crate) fn at(clock: Arc<dyn Clock>) -> Self {
        Self {
            cluster: Cluster::with(Limits::default(), Arc::clone(&clock)),
            hub: Hub::new(),
            issuer: TestIssuer::at(clock),
        }
    }

    /// A new testbed with its [`Testbed::sites`].
    pub(crate) async fn with_sites<const N: usize>() -> (Self, [Site; N]) {
        let testbed = Self::new();
        let sites = testbed.sites().await;
        (testbed, sites)
    }

    /// A node that is not in the cluster yet.
    pub(crate) fn builder(&self, name: &str) -> Builder {
        builder(name, &self.issuer).log_reader(moderate_polling())
    }

    /// A node with Redis and gossip, which need not be coherent yet.
    pub(crate) async fn site(&self, name: &str) -> Site {
        self.site_with(name, |builder, _| builder).await
    }

    /// The same with other settings.
    pub(crate) async fn site_with(&self, name: &str, change: impl FnOnce(Builder, &Arc<Wire>) -> Builder) -> Site {
        let wire = faulty_wire(&self.cluster);
        let gossip = Arc::new(self.hub.node());
        let builder = self.builder(name).join(Arc::clone(&wire));
        let builder = change(builder, &wire).gossip(Arc::clone(&gossip) as _);
        let mesh = builder.start().await.unwrap();
        Site { mesh, wire, gossip }
    }

    /// A node without Redis; `expect` is [`GossipConfig::expect`].
    pub(crate) async fn without_redis(&self, name: &str, expect: usize) -> Site {
        self.without_redis_at(name, expect, Arc::new(self.hub.node()), moderate_polling())
            .await
    }

    /// The same with a wall clock that is so many seconds ahead.
    pub(crate) async fn without_redis_ahead(&self, name: &str, expect: usize, ahead: u64) -> Site {
        let clock = Arc::new(SkewedClock(self.issuer.clock(), ahead));
        let gossip = Arc::new(self.hub.node());
        self.gossiping(name, expect, gossip, |builder| builder.clock(clock))
            .await
    }

    /// The same with a given address on the hub, as after a restart.
    pub(crate) async fn without_redis_at(
        &self,
        name: &str,
        expect: usize,
        gossip: Arc<HubGossip>,
        log_reader: LogReaderConfig,
    ) -> Site {
        self.gossiping(name, expect, gossip, |builder| builder.log_reader(log_reader))
            .await
    }

    /// The same with other settings.
    pub(crate) async fn gossiping(
        &self,
        name: &str,
        expect: usize,
        gossip: Arc<HubGossip>,
        change: impl FnOnce(Builder) -> Builder,
    ) -> Site {
        let config = GossipConfig {
            expect,
            ..GossipConfig::default()
        };
        let builder = change(self.builder(name)).gossip_config(config);
        let mesh = builder.gossip(Arc::clone(&gossip) as _).start().await.unwrap();
        let wire = faulty_wire(&self.cluster);
        Site { mesh, wire, gossip }
    }

    /// `N` coherent nodes named `a`, `b`, ...
    pub(crate) async fn sites<const N: usize>(&self) -> [Site; N] {
        let mut sites = Vec::new();
        for name in ["a", "b", "c", "d", "e"].into_iter().take(N) {
            sites.push(self.site(name).await);
        }
        let sites: [Site; N] = sites.try_into().ok().unwrap();
        Self::settled(&sites).await;
        sites
    }

    /// Waits until all of them are coherent and see each other as members.
    pub(crate) async fn settled<S: Borrow<Site>>(sites: &[S]) {
        eventually("all nodes are coherent and see each other as members", || async {
            sites.iter().all(|site| {
                let health = site.borrow().mesh.health();
                let gossip = health.gossip.unwrap();
                health.coherent && gossip.members + 1 == sites.len() && gossip.coherent_by_gossip
            })
        })
        .await;
    }

    /// Registers a member `old` that announces no features, and waits until `seen_by` has read its record.
    pub(crate) async fn announce_outdated_member(&self, seen_by: &Site) {
        let id = [9; 16];
        let record = MemberRecord {
            name: "old".into(),
            address: String::new(),
            version: "0.0.9".into(),
            wire_versions: vec![1],
            statement_kinds: vec![1, 2, 3],
            sequence: 1,
            gossip: String::new(),
            view: Vec::new(),
        };
        let sealer = Sealer::new(&ring(), "authmesh");
        let context = Context::new().name(&id);
        let sealed = sealer.seal(Kind::Member, &context, [7; NONCE_BYTES], &wire::encode(&record));
        self.cluster.announce(id.to_vec(), sealed).await.unwrap();
        eventually("its record is read", || async { seen_by.sees("old").await.is_some() }).await;
    }

    /// Cuts the gossip link between two nodes.
    pub(crate) fn cut(&self, a: &Site, b: &Site) {
        let is_cut = true;
        self.hub
            .cut(a.gossip.address().unwrap(), b.gossip.address().unwrap(), is_cut);
    }

    /// Restores the gossip link between two nodes.
    pub(crate) fn reconnect(&self, a: &Site, b: &Site) {
        let is_cut = false;
        self.hub
            .cut(a.gossip.address().unwrap(), b.gossip.address().unwrap(), is_cut);
    }

    /// Cuts a node off from Redis and from these members, to whom it then looks crashed.
    pub(crate) fn isolate(&self, site: &Site, members: &[&Site]) {
        site.wire.faults().cut();
        self.split(&[site], members);
    }

    /// Cuts every gossip link between the two sides.
    pub(crate) fn split<A: Borrow<Site>, B: Borrow<Site>>(&self, one: &[A], other: &[B]) {
        for a in one {
            for b in other {
                self.cut(a.borrow(), b.borrow());
            }
        }
    }

    /// Restores every gossip link between the two sides.
    pub(crate) fn heal<A: Borrow<Site>, B: Borrow<Site>>(&self, one: &[A], other: &[B]) {
        for a in one {
            for b in other {
                self.reconnect(a.borrow(), b.borrow());
            }
        }
    }
}

/// A node with Redis and gossip.
pub(crate) struct Site {
    pub(crate) mesh: AuthMesh,
    pub(crate) wire: Arc<Wire>,
    pub(crate) gossip: Arc<HubGossip>,
}

impl Site {
    pub(crate) fn is_coherent(&self) -> bool {
        self.mesh.health().coherent
    }

    /// How this node sees a member.
    pub(crate) async fn sees(&self, name: &str) -> Option<Member> {
        let members = self.mesh.members().await.unwrap();
        members.into_iter().find(|member| member.node == name)
    }
}

/// Lets virtual time pass.
pub(crate) async fn pass(time: Duration) {
    tokio::time::sleep(time).await;
}
