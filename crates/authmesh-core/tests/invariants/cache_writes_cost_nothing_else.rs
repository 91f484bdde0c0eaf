//! However many cache invalidations Redis lacks, sign-outs work, other entries stay in L1, and no old value returns.

use std::sync::Arc;
use std::time::Duration;

use authmesh_core::proto::gossip::GossipConfig;
use authmesh_core::proto::ident::{CHANNELS, ChannelId};
use authmesh_core::{AuthMesh, Builder, CacheValue, CommitState, Subject, UpstreamRules};
use authmesh_testkit::{Call, Op};

use crate::support::{
    SPACE, Site, TestIssuer, Testbed, Wire, all_accepted, cache, entry, faulty_wire, is_revoked, join, load, pass,
    poll_once, until, until_cached, until_invalidated,
};

const QUEUE_LIMIT: usize = 8192;
const REMEMBERED_INVALIDATIONS: usize = 4096;
/// Covers gossip's trimming, and the wait before a node commits another node's statement.
const SETTLED_WITHIN: Duration = Duration::from_secs(10);

/// Opaque tokens of a second issuer.
struct Provider {
    issuer: TestIssuer,
    tokens: Vec<String>,
}

impl Provider {
    fn new(testbed: &Testbed) -> Self {
        let issuer = testbed.issuer.other();
        let tokens = (0..20).map(|_| issuer.mint().opaque()).collect();
        Self { issuer, tokens }
    }

    fn add_to(&self, builder: Builder) -> Builder {
        let rules = UpstreamRules::for_audiences([self.issuer.audience()]);
        builder.upstream(self.issuer.url(), self.issuer.introspection(), rules)
    }

    /// Uses every token at a node, and counts the calls that this causes.
    async fn calls_from(&self, mesh: &AuthMesh) -> u64 {
        let before = self.calls();
        all_accepted(mesh, &self.tokens).await;
        self.calls() - before
    }

    async fn is_called_by_sensitive_route(&self, mesh: &AuthMesh) -> bool {
        let before = self.calls();
        mesh.verifier().sensitive().verify(&self.tokens[0]).await.unwrap();
        self.calls() > before
    }

    fn calls(&self) -> u64 {
        self.issuer.introspection_faults().calls(Op::AskToken)
    }
}

fn with_buffer(ring_cap: usize) -> GossipConfig {
    GossipConfig {
        ring_cap,
        ..GossipConfig::default()
    }
}

async fn site_with_buffer(testbed: &Testbed, provider: &Provider, name: &str, ring_cap: usize) -> Site {
    let config = with_buffer(ring_cap);
    testbed
        .site_with(name, |builder, _| provider.add_to(builder).gossip_config(config))
        .await
}

/// Two nodes with gossip, which have the provider's responses in L1.
async fn warm_pair(ring_cap: usize) -> (Testbed, Provider, [Site; 2]) {
    let testbed = Testbed::new();
    let provider = Provider::new(&testbed);
    let a = site_with_buffer(&testbed, &provider, "a", ring_cap).await;
    let b = site_with_buffer(&testbed, &provider, "b", ring_cap).await;
    Testbed::settled(&[&a, &b]).await;
    pass(SETTLED_WITHIN).await;

    provider.calls_from(&a.mesh).await;
    provider.calls_from(&b.mesh).await;
    (testbed, provider, [a, b])
}

/// Invalidates keys that nothing reads, without waiting for their commits.
async fn remove_unused_keys(mesh: &AuthMesh, count: usize) {
    let cache = cache(mesh);
    for number in 0..count {
        poll_once(cache.remove(format!("unused-{number}"))).await;
    }
}

async fn invalidate_many_tags(mesh: &AuthMesh, prefix: &str) {
    for number in 0..CHANNELS {
        cache(mesh).invalidate_tag(&format!("{prefix}-{number}")).await.unwrap();
    }
}

async fn load_tagged(mesh: &AuthMesh, value: &str) -> String {
    let value = CacheValue::new(value.to_owned()).tag("tag");
    let loaded = cache(mesh).get_or_load("tagged", || async { Ok::<_, ()>(value) }).await;
    loaded.unwrap().to_string()
}

async fn until_drained(mesh: &AuthMesh) {
    until("Redis has everything", || mesh.stats().outbox == 0).await;
}

#[tokio::test(start_paused = true)]
async fn a_full_queue_of_invalidations_leaves_room_for_revocations() {
    let (testbed, [a, b]) = Testbed::with_sites().await;
    let token = testbed.issuer.token("alice");
    let _invalidations = a.wire.faults().when(is_key_invalidation).hang();
    remove_unused_keys(&a.mesh, QUEUE_LIMIT + 1).await;
    testbed.cut(&a, &b);

    let user = |name| Subject::new(testbed.issuer.url(), name);
    let receipt = a.mesh.revoke(user("alice")).await.unwrap();
    assert_eq!(receipt.state, CommitState::Committed);
    assert!(is_revoked(&b.mesh, &token).await);
    let bulk = a.mesh.revoke_bulk(["bob", "carol"].map(user)).await.unwrap();
    assert_eq!(bulk.committed, 2);
}

fn is_key_invalidation(call: &Call) -> bool {
    matches!(call, Call::Commit(commit) if matches!(commit.effect, authmesh_core::ports::Effect::Drop(_)))
}

#[tokio::test(start_paused = true)]
async fn with_gossip_an_overflow_evicts_only_what_was_invalidated() {
    let (testbed, provider, [a, b]) = warm_pair(64).await;
    for site in [&a, &b] {
        load(&site.mesh, "untouched", "old").await;
        load(&site.mesh, "changed", "old").await;
        load_tagged(&site.mesh, "old").await;
    }

    testbed.cluster.set_available(false);
    assert_eq!(cache(&a.mesh).remove("changed").await, Ok(CommitState::Committed));
    assert_eq!(cache(&a.mesh).invalidate_tag("tag").await, Ok(CommitState::Committed));
    for number in 0..200 {
        assert_eq!(
            cache(&a.mesh).remove(format!("unused-{number}")).await,
            Ok(CommitState::Committed)
        );
    }
    pass(SETTLED_WITHIN).await;
    assert_eq!(a.mesh.stats().outbox, CHANNELS, "only the flushes are left");
    testbed.cluster.set_available(true);
    pass(SETTLED_WITHIN).await;

    for site in [&a, &b] {
        assert_eq!(provider.calls_from(&site.mesh).await, 0);
        assert!(cache(&site.mesh).try_hit("untouched").is_some());
        assert_eq!(cache(&site.mesh).get("changed").await, None);
        assert_eq!(cache(&site.mesh).get("tagged").await, None);
    }
    load_tagged(&a.mesh, "new").await;
    until_cached(&b.mesh, "tagged").await;
}

#[tokio::test(start_paused = true)]
async fn an_overflow_late_in_an_outage_leaves_no_backlog() {
    let (testbed, _provider, [a, _b]) = warm_pair(64).await;
    testbed.cluster.set_available(false);
    for count in [60, 10] {
        for _ in 0..count {
            assert_eq!(cache(&a.mesh).remove("changed").await, Ok(CommitState::Committed));
        }
        pass(SETTLED_WITHIN).await;
    }
    assert_eq!(a.mesh.stats().outbox, 1, "only the flush is left");
}

#[tokio::test(start_paused = true)]
async fn without_gossip_a_flush_evicts_values_but_no_provider_responses() {
    let testbed = Testbed::new();
    let provider = Provider::new(&testbed);
    let wire = faulty_wire(&testbed.cluster);
    let a = testbed.builder("a").join(Arc::clone(&wire)).start().await.unwrap();
    let b = join(provider.add_to(testbed.builder("b")), &testbed.cluster).await;
    provider.calls_from(&b).await;
    load_tagged(&b, "old").await;

    let _commits = wire.faults().on(Op::Commit).hang();
    poll_once(cache(&a).invalidate_tag("tag")).await;
    remove_unused_keys(&a, QUEUE_LIMIT).await;

    until_invalidated(&b, "tagged").await;
    pass(Duration::from_secs(1)).await;
    assert_eq!(provider.calls_from(&b).await, 0);
}

/// The statements that the members have left all follow one gap, in one channel.
#[tokio::test(start_paused = true)]
async fn a_node_that_joins_after_an_overflow_reads_no_old_value() {
    let ring_cap = 1100;
    let (testbed, provider, [a, b]) = warm_pair(ring_cap).await;
    load(&a.mesh, "changed", "old").await;
    until_cached(&b.mesh, "changed").await;

    let _outages = [&a, &b].map(|site| site.wire.faults().cut());
    cache(&a.mesh).remove("changed").await.unwrap();
    for _ in 0..ring_cap + 10 {
        cache(&a.mesh).remove("busy").await.unwrap();
    }
    pass(SETTLED_WITHIN).await;

    let c = site_with_buffer(&testbed, &provider, "c", ring_cap).await;
    Testbed::settled(&[&a, &b, &c]).await;
    assert_eq!(cache(&c.mesh).get("changed").await, None);
}

/// The table does not show a second invalidation of a tag, so only the tag's log does.
#[tokio::test(start_paused = true)]
async fn a_node_that_has_missed_statements_reads_no_tagged_value_until_it_has_read_the_log() {
    let ring_cap = 2;
    let (testbed, _provider, [a, b]) = warm_pair(ring_cap).await;
    cache(&a.mesh).invalidate_tag("tag").await.unwrap();
    load_tagged(&a.mesh, "old").await;
    until_cached(&b.mesh, "tagged").await;

    // The value's shard works, and that of the tag does not.
    let faults = b.wire.faults();
    let _outage = [
        faults.on(Op::Bell).lose(),
        faults.on(Op::Heads).hang(),
        faults.on(Op::ReadLog).hang(),
    ];
    testbed.cut(&a, &b);
    cache(&a.mesh).invalidate_tag("tag").await.unwrap();
    for _ in 0..ring_cap {
        cache(&a.mesh).remove("busy").await.unwrap();
    }
    pass(SETTLED_WITHIN).await;
    testbed.reconnect(&a, &b);
    Testbed::settled(&[&a, &b]).await;

    assert_eq!(cache(&b.mesh).get("tagged").await, None);
}

#[tokio::test(start_paused = true)]
async fn an_emptied_redis_costs_a_busy_cluster_one_epoch_and_no_provider_response() {
    let (testbed, provider, [a, b]) = warm_pair(GossipConfig::default().ring_cap).await;
    remove_unused_keys(&a.mesh, REMEMBERED_INVALIDATIONS + 500).await;
    until_drained(&a.mesh).await;
    let adoptions_before = a.mesh.stats().counts.epoch_changes();

    // Gossip tells `b` of the loss before Redis does.
    let outage = b.wire.faults().cut();
    testbed.cluster.wipe();
    pass(SETTLED_WITHIN).await;
    outage.lift();
    pass(2 * SETTLED_WITHIN).await;

    assert_eq!(
        a.mesh.stats().counts.epoch_changes() - adoptions_before,
        CHANNELS as u64
    );
    assert_eq!(provider.calls_from(&a.mesh).await, 0);
    assert_eq!(provider.calls_from(&b.mesh).await, 0);
}

#[tokio::test(start_paused = true)]
async fn a_node_that_joins_a_busy_cluster_after_an_emptied_redis_flushes_nothing() {
    let ring_cap = 500;
    let (testbed, provider, [a, _b]) = warm_pair(ring_cap).await;
    remove_unused_keys(&a.mesh, ring_cap).await;
    testbed.cluster.wipe();
    pass(SETTLED_WITHIN).await;

    let c = testbed.site_with("c", |builder, wire| {
        wire.faults().on(Op::Load).fail();
        provider.add_to(builder).gossip_config(with_buffer(ring_cap))
    });
    let c = c.await;
    let unpositioned = || c.mesh.stats().gossip.unwrap().invalidations_ahead_of_log();
    until("c has synced", || c.is_coherent()).await;
    c.wire.faults().clear();
    remove_unused_keys(&a.mesh, ring_cap / 2).await;
    pass(SETTLED_WITHIN).await;

    assert_eq!(c.wire.faults().calls(Op::FlushL2), 0);
    assert_eq!(unpositioned(), 0);
}

/// Lets a node with a buffer of one statement drop an invalidation, and returns the invalidation's channel.
async fn drop_an_invalidation(site: &Site) -> ChannelId {
    let commits = site.wire.faults().on(Op::Commit).fail();
    for _ in 0..2 {
        cache(&site.mesh).remove("changed").await.unwrap();
    }
    until("the channel is flagged", || {
        site.mesh.stats().counts.commit_queue_overflows() > 0
    })
    .await;
    commits.lift();
    entry(SPACE, "changed").slot().channel
}

async fn lone_site() -> (Testbed, Site) {
    let testbed = Testbed::new();
    let site = site_with_buffer(&testbed, &Provider::new(&testbed), "a", 1).await;
    pass(SETTLED_WITHIN).await;
    site.wire.faults().record();
    (testbed, site)
}

#[tokio::test(start_paused = true)]
async fn a_shutdown_waits_for_the_flush() {
    let (_testbed, site) = lone_site().await;
    let flushes = site.wire.faults().on(Op::FlushL2).fail();
    drop_an_invalidation(&site).await;
    pass(SETTLED_WITHIN).await;
    flushes.lift();

    let failed_count = site.wire.faults().calls(Op::FlushL2);
    site.mesh.shutdown().await;
    assert_eq!(site.wire.faults().calls(Op::FlushL2), failed_count + 1);
}

/// The flush would delete the value, and a second caller could then win too.
#[tokio::test(start_paused = true)]
async fn nobody_wins_a_key_whose_channel_awaits_its_flush() {
    let (_testbed, site) = lone_site().await;
    let flushes = site.wire.faults().on(Op::FlushL2).fail();
    drop_an_invalidation(&site).await;
    pass(SETTLED_WITHIN).await;
    let cache = cache(&site.mesh);
    assert!(cache.insert_if_absent("changed", String::new()).await.is_err());

    flushes.lift();
    until_drained(&site.mesh).await;
    assert!(cache.insert_if_absent("changed", String::new()).await.unwrap());
}

/// A node that knows a tag from gossip, and then finds it in Redis, may have missed a newer invalidation of that tag.
#[tokio::test(start_paused = true)]
async fn a_data_tag_sends_no_sensitive_route_of_a_new_node_to_the_provider() {
    let (testbed, provider, [a, b]) = warm_pair(64).await;
    invalidate_many_tags(&a.mesh, "known").await;
    let without_redis = |builder, wire: &Arc<Wire>| {
        wire.faults().cut();
        provider.add_to(builder)
    };
    let c = testbed.site_with("c", without_redis).await;
    Testbed::settled(&[&a, &b, &c]).await;

    // The node reads only those parts of the table that differ from its own.
    testbed.split(&[&c], &[&a, &b]);
    invalidate_many_tags(&a.mesh, "unknown").await;
    c.wire.faults().clear();
    pass(SETTLED_WITHIN).await;

    assert_eq!(provider.calls_from(&c.mesh).await, 0);
    assert!(!provider.is_called_by_sensitive_route(&c.mesh).await);
}

#[tokio::test(start_paused = true)]
async fn lost_writes_send_a_sensitive_route_to_the_provider() {
    let (testbed, provider, [a, b]) = warm_pair(64).await;
    testbed.cut(&a, &b);
    testbed.cluster.wipe();
    pass(SETTLED_WITHIN).await;

    assert_eq!(provider.calls_from(&a.mesh).await, 0);
    assert!(provider.is_called_by_sensitive_route(&a.mesh).await);
}
