//! The tags by which followers keep results, and what a resuming follower receives.

use std::sync::Arc;
use std::time::Duration;

use authmesh_core::internal::{Follower, FollowerCall, FollowerRules};
use authmesh_core::{AuthMesh, KeyPolicy, Subject};
use authmesh_testkit::{TestClock, TestIssuer};
use serde_json::{Value, json};

use crate::support::{
    builder, builder_with, join, manual_clock_cluster, manual_clock_node, node, pass, paused_cluster,
};

const MINUTE: Duration = Duration::from_secs(60);

pub(crate) async fn terms(rules: &FollowerRules, token: &str, max_age: Option<Duration>) -> Value {
    let call = FollowerCall::new(rules, token.as_bytes(), max_age, None);
    let answer = call.verifier().verify_detailed(token).await.unwrap();
    json!(call.cache_terms(&answer, &[]))
}

async fn read_to_lease(stream: &mut Follower) -> Vec<Value> {
    let mut messages: Vec<Value> = Vec::new();
    while messages.last().is_none_or(|last| last.get("until").is_none()) {
        messages.push(serde_json::from_str(&stream.next().await.unwrap()).unwrap());
    }
    messages
}

struct Service {
    rules: Arc<FollowerRules>,
    stream: Follower,
}

impl Service {
    fn at(mesh: &AuthMesh) -> Self {
        let rules = Arc::new(FollowerRules::new(mesh.verifier(), false));
        let mut stream = mesh.follow().unwrap();
        stream.set_rules(Some(Arc::clone(&rules)));
        Self { rules, stream }
    }

    async fn terms(&self, token: &str) -> Value {
        terms(&self.rules, token, None).await
    }

    /// The lists of tags that arrive within 2 s.
    async fn lists(&mut self) -> Vec<Vec<Value>> {
        let mut lists = Vec::new();
        for _ in 0..4 {
            let messages = read_to_lease(&mut self.stream).await;
            lists.extend(
                messages
                    .iter()
                    .filter_map(|message| message["tags"].as_array().cloned()),
            );
        }
        lists
    }

    async fn last_list(&mut self) -> Vec<Value> {
        self.lists().await.pop().expect("the tags have changed")
    }
}

#[tokio::test(start_paused = true)]
async fn a_tag_is_listed_by_every_node_until_its_key_leaves() {
    let (cluster, issuer) = paused_cluster();
    let first = node("a", &cluster, &issuer).await;
    let old_tag = Service::at(&first).terms(&issuer.token("ann")).await["tag"].take();
    let mut service = Service::at(&node("b", &cluster, &issuer).await);
    assert!(service.last_list().await.contains(&old_tag));
    assert!(service.lists().await.is_empty(), "only changes are sent");

    issuer.rotate();
    let new_tag = service.terms(&issuer.token("ann")).await["tag"].take();
    let list = service.last_list().await;
    assert!(list.contains(&old_tag));
    assert!(list.contains(&new_tag));
    issuer.retire_old_keys();
    first.refresh_keys(issuer.url()).await.unwrap().unwrap();
    let list = service.last_list().await;
    assert!(!list.contains(&old_tag));
    assert!(list.contains(&new_tag));
}

#[tokio::test(start_paused = true)]
async fn each_clear_replaces_all_tags_also_for_a_follower_that_was_away() {
    let (cluster, issuer) = paused_cluster();
    let first = node("a", &cluster, &issuer).await;
    let mut service = Service::at(&node("b", &cluster, &issuer).await);
    let token = issuer.token("ann");
    let mut earlier = service.last_list().await;
    // Both fall into one second.
    for _ in 0..2 {
        earlier.push(Service::at(&first).terms(&token).await["tag"].take());
        assert!(first.clear().await.unwrap());
    }
    let lists = service.lists().await;
    assert!(
        lists.contains(&Vec::new()),
        "this also covers a clear that is not announced"
    );
    let current = Service::at(&node("c", &cluster, &issuer).await).last_list().await;
    assert_eq!(lists.last(), Some(&current));
    assert!(current.iter().all(|tag| !earlier.contains(tag)));
}

#[tokio::test(start_paused = true)]
async fn a_limit_reaches_the_followers_of_another_node_and_expires() {
    let (cluster, issuer) = paused_cluster();
    let first = node("a", &cluster, &issuer).await;
    let mut service = Service::at(&node("b", &cluster, &issuer).await);
    let token = issuer.token("ann");
    let unlimited = service.last_list().await;
    let limit = async |max_age, duration| assert!(first.limit_follower_caches(max_age, duration).unwrap().await);

    limit(MINUTE / 2, MINUTE).await;
    assert!(service.last_list().await.iter().all(|tag| !unlimited.contains(tag)));
    assert_eq!(service.terms(&token).await["tag_ttl_ms"], 30_000);
    limit(Duration::ZERO, Duration::ZERO).await;
    assert_eq!(service.last_list().await, unlimited);

    limit(Duration::ZERO, MINUTE / 10).await;
    assert!(service.last_list().await.is_empty());
    assert_eq!(service.terms(&token).await["ttl_ms"], 0);
    pass(MINUTE / 10).await;
    assert_eq!(service.last_list().await, unlimited);
}

#[tokio::test(start_paused = true)]
async fn a_result_lasts_until_its_token_expires_unless_something_limits_it() {
    let (_, issuer) = paused_cluster();
    let token = issuer.token_with(json!({ "exp": issuer.now() + 10 * 3600 }));
    let usual = TestIssuer::eager_keys;
    let brief_trust = KeyPolicy {
        max_trust_age: 120 * MINUTE,
        ..usual()
    };
    let on_demand = KeyPolicy {
        refresh_ahead_percent: 0,
        ..usual()
    };
    for (keys, limits_age, max_age, minutes) in [
        (usual(), false, None, 600),
        (brief_trust, false, None, 120),
        (usual(), true, None, 5),
        (usual(), false, Some(60 * MINUTE), 1),
        (on_demand, false, None, 1),
    ] {
        let mesh = builder_with(&issuer, keys, issuer.rules()).start().await.unwrap();
        let terms = terms(&FollowerRules::new(mesh.verifier(), limits_age), &token, max_age).await;
        assert_eq!(terms["tag_ttl_ms"].as_u64().unwrap().div_ceil(60_000), minutes);
        assert_eq!(terms["ttl_ms"], 60_000);
    }
}

#[tokio::test(start_paused = true)]
async fn other_rules_have_other_tags() {
    let (_, issuer) = paused_cluster();
    let token = issuer.token("ann");
    let mut tags = Vec::new();
    for (rules, limits_age) in [
        (issuer.rules(), false),
        (issuer.rules(), true),
        (issuer.rules().claim_equals("sub", "ann"), false),
        (issuer.rules().claim_rule("/sub=ann"), false),
        (issuer.rules().claim_rule("/sub!=ben"), false),
        (issuer.rules().named_claim("roles", "/groups"), false),
    ] {
        let mesh = builder_with(&issuer, TestIssuer::eager_keys(), rules)
            .start()
            .await
            .unwrap();
        let tag = terms(&FollowerRules::new(mesh.verifier(), limits_age), &token, None).await["tag"].take();
        assert!(!tags.contains(&tag));
        tags.push(tag);
    }
}

#[tokio::test(start_paused = true)]
async fn a_new_node_waits_briefly_for_a_jwks_before_it_lists_tags() {
    let (cluster, issuer) = paused_cluster();
    issuer.fail();
    let mut service = Service::at(&node("a", &cluster, &issuer).await);
    assert!(service.lists().await.is_empty());
    pass(MINUTE / 6).await;
    assert_eq!(service.last_list().await.len(), 1);
}

#[tokio::test(start_paused = true)]
async fn the_list_of_tags_is_bounded() {
    let (cluster, issuer) = paused_cluster();
    (0..15).for_each(|_| issuer.rotate());
    let mut builder = builder("a", &issuer);
    for number in 0..70 {
        builder = builder.issuer(format!("https://{number}.test"), issuer.source(), issuer.rules());
    }
    let mesh = join(builder, &cluster).await;
    assert!(mesh.wait_for_keys(MINUTE).await);
    assert_eq!(Service::at(&mesh).last_list().await.len(), 1024);
}

#[tokio::test(start_paused = true)]
async fn a_jump_of_the_clock_withdraws_all_results() {
    let (clock, _cluster, _, mesh) = manual_clock_node().await;
    let mut service = Service::at(&mesh);
    let list = service.last_list().await;
    clock.jump_to(mesh.verifier().unix_time() + 1800);
    assert_eq!(service.lists().await, [Vec::new(), list]);
}

#[tokio::test]
async fn followers_keep_what_a_node_keeps_after_a_restart_with_a_fast_clock() {
    let (clock, _, issuer) = manual_clock_cluster();
    let folder = tempfile::tempdir().unwrap();
    let start = || builder("a", &issuer).snapshot(folder.path().join("marks")).start();
    let mesh = start().await.unwrap();
    let expires = mesh.revoke(Subject::new(issuer.url(), "ann")).await.unwrap().expires;
    mesh.shutdown().await;
    clock.jump_to(expires + 5 * 3600);
    let mesh = start().await.unwrap();
    assert_eq!(mesh.stats().revocations(), 1);
    let header = read_to_lease(&mut mesh.follow().unwrap()).await.remove(0);
    assert!(header["past"].as_u64().unwrap() < expires);
}

#[tokio::test(start_paused = true)]
async fn a_result_expires_by_the_clock_of_its_issuer() {
    let (cluster, issuer) = paused_cluster();
    let issuer_time = issuer.now();
    issuer.jwks_endpoint().date(Some(issuer_time));
    let slow_clock = Arc::new(TestClock::at(issuer_time - 1800));
    let mesh = join(builder("a", &issuer).clock(slow_clock), &cluster).await;
    assert!(mesh.wait_for_keys(MINUTE).await);
    let token = issuer.token_with(json!({ "iat": issuer_time, "exp": issuer_time + 600 }));
    let terms = Service::at(&mesh).terms(&token).await;
    assert!(terms["tag_ttl_ms"].as_u64().unwrap() < 660_000, "{terms}");
}

#[tokio::test(start_paused = true)]
async fn a_resuming_follower_gets_only_the_revocations_that_it_has_missed() {
    let (cluster, issuer) = paused_cluster();
    let mesh = node("a", &cluster, &issuer).await;
    let revoke = async |users: std::ops::Range<u32>| {
        pass(Duration::from_secs(1)).await;
        let subjects = users.map(|user| Subject::new(issuer.url(), user.to_string()));
        mesh.revoke_all(subjects).await.unwrap();
    };
    revoke(0..1000).await;
    let lease = read_to_lease(&mut mesh.follow().unwrap()).await.pop().unwrap();
    let resume = async || {
        let messages = read_to_lease(&mut mesh.follow().unwrap().resume(lease["cursor"].as_str().unwrap())).await;
        messages
            .iter()
            .filter_map(|message| message["marks"].as_array())
            .flatten()
            .count()
    };
    revoke(1000..1100).await;
    assert_eq!(resume().await, 100);
    revoke(0..1000).await;
    assert_eq!(resume().await, 1100, "a changed revocation brings its whole channel");
}
