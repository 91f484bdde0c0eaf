//! Nodes that start while an issuer is down, and whose members have its keys.

use std::time::Duration;

use authmesh_core::AuthMesh;

use crate::support::{Site, Testbed, accepted, pass};

/// Waits until the node answers requests. Its first caller then gets an answer.
async fn serves_at_once(testbed: &Testbed, mesh: &AuthMesh) {
    while !mesh.health().coherent {
        pass(Duration::from_millis(20)).await;
    }
    accepted(mesh, testbed.issuer.token("alice")).await;
}

/// All nodes have the issuer's second JWKS, whose generation is announced.
async fn rotated(testbed: &Testbed, sites: &[Site]) {
    for site in sites {
        accepted(&site.mesh, testbed.issuer.token("alice")).await;
    }
    pass(Duration::from_secs(5)).await;
    testbed.issuer.rotate();
    for site in sites {
        accepted(&site.mesh, testbed.issuer.token("alice")).await;
    }
    pass(Duration::from_secs(5)).await;
}

/// New nodes come first in the order for the issuer in most runs: the order is random.
#[tokio::test(start_paused = true)]
async fn new_nodes_get_keys_from_members_without_redis() {
    for hangs in [false, true] {
        let testbed = Testbed::new();
        let mut sites: Vec<Site> = Vec::new();
        for name in ["a", "b"] {
            sites.push(testbed.without_redis(name, 2).await);
        }
        Testbed::settled(&sites).await;
        rotated(&testbed, &sites).await;
        match hangs {
            true => drop(testbed.issuer.hang()),
            false => testbed.issuer.fail(),
        }
        for name in ["c", "d", "e", "f", "g", "h"] {
            let new = testbed.without_redis(name, 2).await;
            serves_at_once(&testbed, &new.mesh).await;
            sites.push(new);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn new_nodes_get_keys_from_members_if_redis_was_emptied() {
    let testbed = Testbed::new();
    let sites: [Site; 2] = testbed.sites().await;
    rotated(&testbed, &sites).await;
    testbed.issuer.fail();
    testbed.cluster.wipe();
    pass(Duration::from_secs(30)).await;
    for name in ["c", "d"] {
        let new = testbed.site(name).await;
        serves_at_once(&testbed, &new.mesh).await;
    }
}
