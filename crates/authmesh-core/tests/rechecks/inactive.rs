//! A token that the provider has reported as inactive stays rejected, until the provider says otherwise.

use authmesh_core::ports::CounterAccess;
use std::time::Duration;

use authmesh_core::ports::Store as _;
use authmesh_core::proto::ident::EntryName;
use authmesh_core::{AuthMesh, ExplainedRecheck, Token};
use sha2::{Digest as _, Sha256};

use super::calls::explained;
use super::setup::{Condition, LIFETIME, RecheckSetup, SECOND, timed};
use crate::support::{join, namer, outcome, pass, rare_polling};

/// The namespaces of a token's counters in Redis.
const NAMESPACES: [&str; 2] = ["authmesh/inactive", "authmesh/reactivated"];

/// The name of a token's counter in Redis.
fn counter_name(namespace: &str, token: &str) -> EntryName {
    let (signed, _signature) = token.rsplit_once('.').unwrap();
    namer().entry(namespace, &Sha256::digest(signed))
}

/// A token that the node has found inactive.
async fn disabled_token(setup: &RecheckSetup, mesh: &AuthMesh, subject: &str) -> String {
    let token = setup.old_token(subject);
    setup.provider.disable(&token);
    assert_eq!(outcome(mesh, &token).await, "inactive");
    token
}

#[tokio::test(start_paused = true)]
async fn a_busy_token_is_rejected_on_all_nodes_within_the_lifetime() {
    let setup = RecheckSetup::new();
    let a = setup.node("a").await;
    let b = setup.node("b").await;
    let token = setup.old_token("alice");
    for mesh in [&a, &b] {
        assert_eq!(outcome(mesh, &token).await, "verified");
    }
    setup.provider.disable(&token);
    pass(LIFETIME - 2 * SECOND).await;
    assert_eq!(outcome(&a, &token).await, "hit");
    pass(SECOND / 2).await;
    for mesh in [&a, &b] {
        assert_eq!(outcome(mesh, &token).await, "inactive");
    }
    assert_eq!(explained(&b, &token).await, ExplainedRecheck::Inactive);
    assert_eq!(
        a.stats().revocations(),
        0,
        "no revocation, which the provider could not undo"
    );
}

#[tokio::test(start_paused = true)]
async fn an_outage_revives_an_inactive_token_on_no_node() {
    for condition in [Condition::Down, Condition::Hangs, Condition::Limits] {
        let setup = RecheckSetup::new();
        let node = |name| join(setup.builder(name).log_reader(rare_polling()), &setup.cluster);
        let a = node("a").await;
        let b = node("b").await;
        let token = disabled_token(&setup, &a, "alice").await;
        setup.provider.set(condition);
        b.clear().await.unwrap();
        pass(20 * LIFETIME).await;
        for mesh in [a, b, setup.node("started later").await] {
            assert_eq!(outcome(&mesh, &token).await, "inactive", "{condition:?}");
            assert_eq!(timed(&mesh.verifier().sensitive(), &token).await.0, "inactive");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_call_that_hangs_does_not_revive_a_young_token() {
    let setup = RecheckSetup::new();
    let a = setup.node("a").await;
    let b = setup.node("b").await;
    let token = setup.token("alice", LIFETIME - 2 * SECOND);
    setup.provider.disable(&token);
    assert_eq!(timed(&a.verifier().max_age(Duration::ZERO), &token).await.0, "inactive");
    setup.provider.set(Condition::Hangs);
    pass(SECOND).await;
    // Starts the recheck in the background.
    outcome(&b, &token).await;
    pass(2 * SECOND).await;
    assert_eq!(outcome(&b, &token).await, "inactive");
}

#[tokio::test(start_paused = true)]
async fn a_second_valid_signature_does_not_revive_an_inactive_token() {
    let setup = RecheckSetup::new();
    let mesh = setup.node("a").await;
    let twin = authmesh_testkit::forge::es256_twin(&disabled_token(&setup, &mesh, "alice").await);
    setup.provider.set(Condition::Down);
    assert_eq!(outcome(&mesh, &twin).await, "inactive");
}

#[tokio::test(start_paused = true)]
async fn a_node_keeps_an_inactive_record_without_redis_and_shares_it_later() {
    let setup = RecheckSetup::new();
    let (a, wire) = setup.node_with_faulty_wire("a").await;
    let b = setup.node("b").await;
    assert_eq!(outcome(&a, &setup.token("bob", SECOND)).await, "verified");
    let cut = wire.faults().cut();
    let token = disabled_token(&setup, &a, "alice").await;
    setup.provider.set(Condition::Down);
    pass(LIFETIME).await;
    assert_eq!(outcome(&a, &token).await, "inactive");
    assert_eq!(outcome(&b, &token).await, "stale");
    cut.lift();
    pass(10 * SECOND).await;
    assert_eq!(outcome(&b, &token).await, "inactive");
}

#[tokio::test(start_paused = true)]
async fn a_token_that_is_active_again_passes_also_in_a_later_outage() {
    let setup = RecheckSetup::new();
    let a = setup.node("a").await;
    let b = setup.node("b").await;
    let token = setup.old_token("alice");
    // The second round starts with the counters that the first one has left in Redis.
    for _ in 0..2 {
        setup.provider.set(Condition::UP);
        setup.provider.disable(&token);
        pass(2 * LIFETIME).await;
        for mesh in [&a, &b] {
            assert_eq!(outcome(mesh, &token).await, "inactive");
        }
        setup.provider.enable(&token);
        pass(setup.rules.inactive_lifetime).await;
        assert_eq!(outcome(&a, &token).await, "verified");
        setup.provider.set(Condition::Down);
        pass(2 * LIFETIME).await;
        for mesh in [&a, &b] {
            assert_eq!(outcome(mesh, &token).await, "stale");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn an_active_response_counts_even_if_no_request_waits_for_it() {
    let setup = RecheckSetup::new();
    let (mesh, wire) = setup.node_with_faulty_wire("a").await;
    let token = disabled_token(&setup, &mesh, "alice").await;
    setup.provider.enable(&token);
    setup.provider.set(Condition::Responds(SECOND * 3 / 2));
    pass(LIFETIME).await;
    assert_eq!(
        outcome(&mesh, &token).await,
        "inactive",
        "the response is not there yet"
    );
    pass(SECOND).await;
    setup.provider.set(Condition::Down);
    wire.faults().cut();
    pass(2 * LIFETIME).await;
    assert_eq!(outcome(&mesh, &token).await, "stale");
}

#[tokio::test(start_paused = true)]
async fn a_node_without_redis_removes_the_inactive_record_later_unless_it_was_set_again() {
    for (is_set_again, expected) in [(false, "stale"), (true, "inactive")] {
        let setup = RecheckSetup::new();
        let (a, wire) = setup.node_with_faulty_wire("a").await;
        let b = setup.node("b").await;
        let token = disabled_token(&setup, &a, "alice").await;
        let cut = wire.faults().cut();
        setup.provider.enable(&token);
        pass(LIFETIME).await;
        assert_eq!(outcome(&a, &token).await, "blind");
        if is_set_again {
            setup.provider.disable(&token);
            assert_eq!(outcome(&b, &token).await, "inactive");
        }
        setup.provider.set(Condition::Down);
        cut.lift();
        pass(2 * LIFETIME).await;
        for mesh in [&a, &b] {
            assert_eq!(outcome(mesh, &token).await, expected);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn an_inactive_record_that_redis_has_lost_is_no_reactivation() {
    let setup = RecheckSetup::new();
    let mesh = setup.node("a").await;
    let token = disabled_token(&setup, &mesh, "alice").await;
    let always = mesh.verifier().max_age(Duration::ZERO);
    setup.provider.enable(&token);
    assert_eq!(timed(&always, &token).await.0, "verified");
    setup.provider.disable(&token);
    assert_eq!(timed(&always, &token).await.0, "inactive");
    setup.provider.set(Condition::Down);
    for namespace in NAMESPACES {
        let deleted = setup
            .cluster
            .counter(counter_name(namespace, &token).into(), CounterAccess::Take)
            .await;
        assert!(deleted.unwrap().is_some());
        pass(LIFETIME).await;
        assert_eq!(outcome(&mesh, &token).await, "inactive", "without {namespace}");
    }
}

/// Stored data can have a record that consists of this one counter.
#[tokio::test(start_paused = true)]
async fn an_inactive_record_needs_no_second_counter() {
    let setup = RecheckSetup::new();
    let mesh = setup.node("a").await;
    let token = setup.old_token("alice");
    let name = counter_name(NAMESPACES[0], &token);
    let always = mesh.verifier().max_age(Duration::ZERO);
    for _ in 0..2 {
        setup.cluster.increment(name.into(), 7, 3600 * SECOND).await.unwrap();
        setup.provider.set(Condition::Down);
        assert_eq!(timed(&always, &token).await.0, "inactive");
        setup.provider.set(Condition::UP);
        assert_eq!(timed(&always, &token).await.0, "verified");
        assert_eq!(
            setup.cluster.counter(name.into(), CounterAccess::Read).await.unwrap(),
            None
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_slow_active_response_does_not_undo_a_later_inactive_one() {
    let setup = RecheckSetup::new();
    let a = setup.node("a").await;
    let b = setup.node("b").await;
    let token = disabled_token(&setup, &a, "alice").await;
    let [a_always, b_always] = [&a, &b].map(|mesh| mesh.verifier().max_age(Duration::ZERO).sensitive());
    setup.provider.enable(&token);
    setup.provider.set(Condition::Responds(2 * SECOND));
    let overtake = async {
        pass(SECOND).await;
        setup.provider.disable(&token);
        setup.provider.set(Condition::UP);
        timed(&b_always, &token).await.0
    };
    assert_eq!(tokio::join!(timed(&a_always, &token), overtake).1, "inactive");
    setup.provider.set(Condition::Down);
    assert_eq!(outcome(&setup.node("c").await, &token).await, "inactive");
}

#[tokio::test(start_paused = true)]
async fn requests_with_an_inactive_token_do_not_flood_the_provider_or_the_log() {
    let setup = RecheckSetup::new();
    let nodes = [setup.node("a").await, setup.node("b").await, setup.node("c").await];
    let token = disabled_token(&setup, &nodes[0], "alice").await;
    let statements = || {
        nodes
            .iter()
            .map(|mesh| mesh.stats().counts.statements_made)
            .sum::<u64>()
    };
    let before = statements();
    for _ in 0..60 {
        pass(SECOND).await;
        for mesh in &nodes {
            assert_eq!(outcome(mesh, &token).await, "inactive");
        }
    }
    assert!(setup.provider.calls() <= 3 * 7 + 1, "{}", setup.provider.calls());
    assert_eq!(statements(), before);
}

#[tokio::test(start_paused = true)]
async fn an_inactive_token_can_be_revoked() {
    let setup = RecheckSetup::new();
    let mesh = setup.node("a").await;
    let token = disabled_token(&setup, &mesh, "alice").await;
    mesh.revoke(Token::new(token.clone())).await.unwrap();
    setup.provider.enable(&token);
    pass(LIFETIME).await;
    assert_eq!(outcome(&mesh, &token).await, "revoked");
}

#[tokio::test(start_paused = true)]
async fn the_counters_in_redis_expire_after_the_token() {
    let setup = RecheckSetup::new();
    let mesh = setup.node("a").await;
    let disabled = disabled_token(&setup, &mesh, "alice").await;
    let enabled = disabled_token(&setup, &mesh, "bob").await;
    setup.provider.enable(&enabled);
    assert_eq!(
        timed(&mesh.verifier().max_age(Duration::ZERO), &enabled).await.0,
        "verified"
    );
    mesh.shutdown().await;
    let names = [
        counter_name(NAMESPACES[0], &disabled),
        counter_name(NAMESPACES[1], &enabled),
    ];
    for (time, exists) in [
        (3600 * SECOND + setup.issuer.rules().leeway, true),
        (60 * SECOND, false),
    ] {
        pass(time).await;
        for name in names {
            assert_eq!(
                setup
                    .cluster
                    .counter(name.into(), CounterAccess::Read)
                    .await
                    .unwrap()
                    .is_some(),
                exists
            );
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_full_node_evicts_the_inactive_record_that_expires_first() {
    let mut setup = RecheckSetup::new();
    setup.rules.inactive_cap = 2;
    let (mesh, wire) = setup.node_with_faulty_wire("a").await;
    let mut tokens = Vec::new();
    for subject in ["alice", "bob", "carol"] {
        tokens.push(disabled_token(&setup, &mesh, subject).await);
        pass(SECOND).await;
    }
    setup.provider.set(Condition::Down);
    let cut = wire.faults().cut();
    pass(LIFETIME).await;
    for (token, expected) in tokens.iter().zip(["stale", "inactive", "inactive"]) {
        assert_eq!(outcome(&mesh, token).await, expected);
    }
    cut.lift();
    pass(LIFETIME).await;
    assert_eq!(outcome(&mesh, &tokens[0]).await, "inactive", "Redis has all markers");
}
