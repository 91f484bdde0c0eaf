//! Runs the conformance suites with the adapters of this workspace.
#![forbid(unsafe_code)]
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

use std::sync::Arc;
use std::time::Duration;

use authmesh_conformance::{self as conformance, Abilities, ClusterFactory, Peer, gossip, key_source};
use authmesh_core::memory;
use authmesh_core::ports::{BoxFuture, Gossip, KeySource};
use authmesh_oidc::{HttpClient, HttpKeySource};
use authmesh_test_support::mock_provider::{Endpoint, MockBehavior, MockProvider};
use authmesh_testkit::{Faulty, Op, TestIssuer};

/// In-memory clusters, without and with inactive fault injection, which must not change anything.
struct Memory {
    faulty: bool,
}

const CLUSTERS: [Memory; 2] = [Memory { faulty: false }, Memory { faulty: true }];

impl ClusterFactory for Memory {
    fn cluster(&self) -> BoxFuture<'_, [Peer; 2]> {
        let cluster = Arc::new(memory::Cluster::new());
        let member_info = || match self.faulty {
            false => Peer::of(Arc::clone(&cluster)),
            true => Peer::of(Faulty::new(Faulty::new(Arc::clone(&cluster)))),
        };
        Box::pin(std::future::ready([member_info(), member_info()]))
    }

    fn abilities(&self) -> Abilities {
        let limits = memory::Limits::default();
        Abilities {
            log_cap: Some(limits.log_entries),
            member_cap: Some(limits.members),
            ..Abilities::default()
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn in_memory_log_conforms() {
    for clusters in &CLUSTERS {
        conformance::log::suite(clusters).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn in_memory_bus_conforms() {
    for clusters in &CLUSTERS {
        conformance::bus::suite(clusters).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn in_memory_store_conforms() {
    for clusters in &CLUSTERS {
        conformance::store::suite(clusters).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn in_memory_members_conform() {
    for clusters in &CLUSTERS {
        conformance::members::suite(clusters).await;
    }
}

#[tokio::test]
async fn in_memory_keys_conform() {
    conformance::key_store::suite(&memory::MemoryKeys::new()).await;
}

/// In-memory networks, without and with inactive fault injection.
struct Hubs {
    faulty: bool,
}

impl gossip::GossipFactory for Hubs {
    fn nodes(&self, nodes: usize) -> BoxFuture<'_, Vec<Arc<dyn Gossip>>> {
        let hub = memory::Hub::new();
        let node = |_| -> Arc<dyn Gossip> {
            match self.faulty {
                false => Arc::new(hub.node()),
                true => Faulty::new(Arc::new(hub.node())),
            }
        };
        Box::pin(std::future::ready((0..nodes).map(node).collect()))
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn in_memory_gossip_conforms() {
    for faulty in [false, true] {
        conformance::gossip::suite(&Hubs { faulty }).await;
    }
}

#[tokio::test]
async fn both_members_notice_a_partition_and_its_end() {
    let hub = memory::Hub::new();
    let mut members = Vec::new();
    for name in ["a", "b", "c"] {
        members.push(gossip::GossipMember::open(Arc::new(hub.node()), name, "cut").await);
    }
    for member_info in &mut members {
        member_info.company(2).await;
    }
    let [a, b] = [0, 1].map(|n: usize| members[n].gossip.address().unwrap());
    hub.cut(a, b, true);
    let there = [members[0].company(1).await, members[1].company(1).await];
    assert!(
        there.iter().flatten().all(|member_info| member_info.name == "c"),
        "{there:?}"
    );
    hub.cut(a, b, false);
    for member_info in &mut members {
        member_info.company(2).await;
    }
}

#[tokio::test]
async fn fixed_key_source_conforms() {
    conformance::key_source::suite(&Fixed).await;
}

#[tokio::test]
async fn http_key_source_conforms() {
    conformance::key_source::suite(&Http { discover: false }).await;
}

#[tokio::test]
async fn http_key_source_with_discovery_conforms() {
    conformance::key_source::suite(&Http { discover: true }).await;
}

/// A key set that the program provides.
struct Fixed;

impl key_source::KeyServerFactory for Fixed {
    fn upstream(&self, document: &[u8]) -> BoxFuture<'_, Box<dyn key_source::KeyServer>> {
        let keys = memory::FixedKeys::new(document);
        Box::pin(std::future::ready(Box::new(FixedUpstream(Arc::new(keys))) as _))
    }

    fn abilities(&self) -> key_source::SourceAbilities {
        key_source::SourceAbilities::default()
    }
}

struct FixedUpstream(Arc<memory::FixedKeys>);

impl key_source::KeyServer for FixedUpstream {
    fn source(&self) -> Arc<dyn KeySource> {
        Arc::clone(&self.0) as _
    }

    fn publish(&self, document: &[u8]) {
        self.0.set(document);
    }

    fn take_down(&self) {
        self.0.take_down();
    }

    fn requests(&self) -> u64 {
        self.0.fetches()
    }
}

/// A key set over HTTP, with a configured URL or discovery.
struct Http {
    discover: bool,
}

const MAX_AGE: Duration = Duration::from_secs(300);
const ALL: key_source::SourceAbilities = key_source::SourceAbilities {
    entity_tags: true,
    no_cache: true,
    max_age: Some(MAX_AGE),
    date: true,
};

impl key_source::KeyServerFactory for Http {
    fn upstream(&self, document: &[u8]) -> BoxFuture<'_, Box<dyn key_source::KeyServer>> {
        let document = document.to_vec();
        Box::pin(async move {
            let idp = MockProvider::start().await;
            idp.publish_instead(&document);
            idp.headers("Cache-Control: max-age=300\r\nDate: Fri, 07 Aug 2026 08:49:37 GMT\r\n");
            let http = HttpClient::builder().danger_allow_http(true).environment_proxy(false);
            let http = http.build().unwrap();
            let source = match self.discover {
                true => HttpKeySource::discover(&idp.issuer(), &http),
                false => HttpKeySource::jwks_url(&idp.jwks_url(), &http),
            };
            Box::new(HttpUpstream(idp, Arc::new(source.unwrap()))) as _
        })
    }

    fn abilities(&self) -> key_source::SourceAbilities {
        ALL
    }
}

struct HttpUpstream(MockProvider, Arc<HttpKeySource>);

impl key_source::KeyServer for HttpUpstream {
    fn source(&self) -> Arc<dyn KeySource> {
        Arc::clone(&self.1) as _
    }

    fn publish(&self, document: &[u8]) {
        self.0.publish_instead(document);
        self.0.behave(MockBehavior::Normal);
    }

    fn take_down(&self) {
        self.0.behave(MockBehavior::Failing(503));
    }

    fn requests(&self) -> u64 {
        self.0.jwks_requests()
    }

    fn bypassed_caches(&self) -> bool {
        let requests = self.0.requests();
        let last = requests.iter().rfind(|request| request.endpoint() == Endpoint::Jwks);
        last.is_some_and(|request| request.has_no_cache())
    }
}

/// The issuer of the test kit, whose source always has fault injection.
struct Issuer;

impl key_source::KeyServerFactory for Issuer {
    fn upstream(&self, document: &[u8]) -> BoxFuture<'_, Box<dyn key_source::KeyServer>> {
        let issuer = TestIssuer::new();
        issuer.jwks_endpoint().set(document);
        issuer.jwks_endpoint().etags(true);
        issuer.jwks_endpoint().max_age(Some(MAX_AGE));
        issuer.jwks_endpoint().date(Some(issuer.now()));
        Box::pin(std::future::ready(Box::new(IssuerUpstream(issuer)) as _))
    }

    fn abilities(&self) -> key_source::SourceAbilities {
        ALL
    }
}

struct IssuerUpstream(TestIssuer);

impl key_source::KeyServer for IssuerUpstream {
    fn source(&self) -> Arc<dyn KeySource> {
        self.0.source()
    }

    fn publish(&self, document: &[u8]) {
        self.0.jwks_endpoint().set(document);
        self.0.recover();
    }

    fn take_down(&self) {
        self.0.fail();
    }

    fn requests(&self) -> u64 {
        self.0.faults().calls(Op::Fetch)
    }

    fn bypassed_caches(&self) -> bool {
        self.0.jwks_endpoint().bypassed_caches()
    }
}

#[tokio::test]
async fn test_issuer_key_source_conforms() {
    conformance::key_source::suite(&Issuer).await;
}
