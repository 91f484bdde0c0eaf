//! Without Redis a cluster is bootstrapped once, by nodes that have met most of the seeds. A node that starts cut off
//! from the others serves nothing. With Redis, a node that knows that its cluster exists does not bootstrap another
//! one.

use std::sync::Arc;
use std::time::Duration;

use authmesh_core::memory::{Cluster, HubGossip};
use authmesh_core::ports::Gossip as _;
use authmesh_core::proto::log_reader::LogReaderConfig;
use authmesh_core::{Subject, VerifyError};

use crate::support::{Site, Testbed, builder, eventually, faulty_wire, is_revoked, pass, until};

/// A node with the default periods, since time passes in seconds here.
async fn start(testbed: &Testbed, name: &str, expect: usize, gossip: &Arc<HubGossip>) -> Site {
    let log_reader = LogReaderConfig::default();
    testbed
        .without_redis_at(name, expect, Arc::clone(gossip), log_reader)
        .await
}

/// A cluster of five without Redis, whose seeds name all of them.
async fn cluster(testbed: &Testbed, expect: usize) -> (Vec<Arc<HubGossip>>, Vec<Site>) {
    let gossips: Vec<_> = (0..5).map(|_| Arc::new(testbed.hub.node())).collect();
    testbed.hub.set_seeds(gossips.iter().map(|gossip| &**gossip));
    let mut sites = Vec::new();
    for (name, gossip) in ["a", "b", "c", "d", "e"].into_iter().zip(&gossips) {
        sites.push(start(testbed, name, expect, gossip).await);
    }
    Testbed::settled(&sites).await;
    (gossips, sites)
}

#[tokio::test(start_paused = true)]
async fn a_node_or_a_group_that_starts_cut_off_stays_unready() {
    start_cut_off(&["e"]).await;
    start_cut_off(&["d", "e"]).await;
}

async fn start_cut_off(group: &[&str]) {
    let testbed = Testbed::new();
    let (gossips, mut sites) = cluster(&testbed, group.len()).await;
    let token = testbed.issuer.token("alice");
    let revoked = sites[0].mesh.revoke(Subject::new(testbed.issuer.url(), "alice"));
    revoked.await.unwrap();

    let cut = sites.split_off(5 - group.len());
    testbed.split(&sites, &cut);
    for site in cut {
        site.mesh.shutdown().await;
    }
    let mut again = Vec::new();
    for (name, gossip) in group.iter().zip(&gossips[5 - group.len()..]) {
        again.push(start(&testbed, name, group.len(), gossip).await);
    }
    for _ in 0..20 {
        pass(Duration::from_secs(1)).await;
        for site in &again {
            assert!(!site.is_coherent(), "{group:?} founded a second cluster");
        }
    }
    for site in &again {
        let answer = site.mesh.verifier().verify_detailed(&token).await;
        assert!(matches!(answer, Err(VerifyError::Blind { .. })), "{answer:?}");
        let health = site.mesh.health();
        let silent_address = gossips[0].address().unwrap().to_string();
        assert!(
            !health.ready && health.current_error().unwrap().contains(&silent_address),
            "{health:?}"
        );
    }

    testbed.heal(&sites, &again);
    until("those that were cut off are members again", || {
        again.iter().all(Site::is_coherent)
    })
    .await;
    for site in &again {
        let answer = site.mesh.verifier().verify_detailed(&token).await;
        assert!(matches!(answer, Err(VerifyError::Revoked(_))), "{answer:?}");
    }
}

/// Members at the former Redis tell a new node what it may write into another one.
#[tokio::test(start_paused = true)]
async fn a_node_at_an_empty_redis_waits_for_a_member() {
    let (testbed, [a, b]) = Testbed::with_sites().await;
    let token = testbed.issuer.token("alice");
    let revoked = a.mesh.revoke(Subject::new(testbed.issuer.url(), "alice"));
    revoked.await.unwrap();

    let other = faulty_wire(&Cluster::new());
    let alone = builder("alone", &testbed.issuer).existing_cluster(true);
    let alone = alone.join(Arc::clone(&other)).start().await.unwrap();
    for _ in 0..20 {
        pass(Duration::from_secs(1)).await;
        let answer = alone.verifier().verify_detailed(&token).await;
        assert!(
            matches!(answer, Err(VerifyError::Blind { blind_for: None })),
            "{answer:?}"
        );
        let trouble = alone.health().current_error().unwrap().to_owned();
        assert!(!alone.is_ready(), "{trouble}");
        assert!(trouble.contains("no data for this cluster"), "{trouble}");
    }

    testbed.hub.set_seeds([&*a.gossip, &*b.gossip]);
    let told = testbed.site_with("told", |builder, _| {
        builder.existing_cluster(true).join(Arc::clone(&other))
    });
    let told = told.await;
    eventually("both know the revocation", || async {
        is_revoked(&told.mesh, &token).await && is_revoked(&alone, &token).await
    })
    .await;
}
