//! A healthy mesh under load: no change that is on its way counts as an inconsistency.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use authmesh_core::{AuthMesh, CacheValue, ComparisonCounts, Subject};
use authmesh_test_support::rng::Rng;
use serde_json::json;

use super::{is_consistent, observe, put_back, stored};
use crate::support::{Site, Testbed, cache, entry, pass};

const KEYS: usize = 40;

/// The source of truth. A writer drops the key after each write.
#[derive(Clone, Default)]
struct Database(Arc<Mutex<BTreeMap<usize, u64>>>);

impl Database {
    fn write(&self, key: usize) {
        *self.0.lock().unwrap().entry(key).or_default() += 1;
    }

    fn read(&self, key: usize) -> String {
        let version = self.0.lock().unwrap().get(&key).copied().unwrap_or_default();
        format!("version {version} of {key}")
    }
}

async fn read(mesh: &AuthMesh, database: &Database, key: usize) -> String {
    let database = database.clone();
    let load = move || async move {
        let value = database.read(key);
        // A source takes its time, so statements arrive meanwhile.
        tokio::time::sleep(Duration::from_millis(2)).await;
        Ok::<_, ()>(CacheValue::new(value).tag(format!("t{}", key % 3)))
    };
    let loaded = cache(mesh).get_or_load(format!("k{key}"), load).await;
    loaded.unwrap().to_string()
}

/// Reads, writes, invalidates tags and revokes on one node until `stop` is set.
async fn work(
    mesh: AuthMesh,
    seed: u64,
    database: Database,
    tokens: Arc<Vec<String>>,
    issuer: String,
    stop: Arc<AtomicBool>,
) {
    let mut rng = Rng::new(seed, &[]);
    while !stop.load(Ordering::Relaxed) {
        let key = rng.below(KEYS);
        match rng.below(100) {
            0..4 => {
                database.write(key);
                cache(&mesh).remove(format!("k{key}")).await.unwrap();
            }
            4 => {
                cache(&mesh).invalidate_tag(&format!("t{}", key % 3)).await.unwrap();
            }
            5 => {
                let user = Subject::new(&*issuer, format!("user{}", rng.below(400)));
                mesh.revoke(user).await.unwrap();
            }
            6..50 => {
                let token = &tokens[rng.below(tokens.len())];
                // Some subjects are revoked by now.
                let _ = mesh.verifier().verify(token).await;
            }
            _ => {
                read(&mesh, &database, key).await;
            }
        }
        tokio::time::sleep(Duration::from_millis(1 + rng.below(4) as u64)).await;
    }
}

async fn is_quiet_under_load(testbed: &Testbed, sites: &[Site]) {
    let database = Database::default();
    let stop = Arc::new(AtomicBool::new(false));
    let token = |user: usize| {
        testbed
            .issuer
            .token_with(json!({"sub": format!("user{user}"), "exp": testbed.issuer.now() + 3000}))
    };
    let tokens = Arc::new((0..100).map(token).collect::<Vec<_>>());
    let mut workers = Vec::new();
    for (seed, site) in (1..).zip(sites) {
        for half in 0..2 {
            workers.push(tokio::spawn(work(
                site.mesh.clone(),
                seed * 2 + half,
                database.clone(),
                Arc::clone(&tokens),
                testbed.issuer.url().to_owned(),
                Arc::clone(&stop),
            )));
        }
    }
    pass(Duration::from_secs(2)).await;
    let mut checked = ComparisonCounts::default();
    for _ in 0..5 {
        for site in sites {
            let report = observe(&site.mesh).await;
            assert!(report.coherent, "{report:#?}");
            assert!(is_consistent(&report), "{report:#?}");
            checked.verdicts += report.checked.verdicts;
            checked.entries += report.checked.entries;
            checked.in_l2 += report.checked.in_l2;
            checked.channels += report.checked.channels;
            checked.peers += report.checked.peers;
            checked.at_peers += report.checked.at_peers;
        }
        pass(Duration::from_millis(700)).await;
    }
    let rounds = 5 * sites.len() as u64;
    for (found, least) in [
        (checked.verdicts, 3),
        (checked.entries, 5),
        (checked.in_l2, 2),
        (checked.channels, 30),
        (checked.peers, 1),
        (checked.at_peers, 2),
    ] {
        assert!(found >= least * rounds, "{checked:?}");
    }
    stop.store(true, Ordering::Relaxed);
    for worker in workers {
        worker.await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn a_healthy_mesh_under_load_has_no_inconsistency() {
    let testbed = Testbed::new();
    let sites: [Site; 3] = testbed.sites().await;
    is_quiet_under_load(&testbed, &sites).await;

    // The control: a single old value in the same mesh is found.
    let mesh = &sites[0].mesh;
    let name = entry("users", "k0");
    let database = Database::default();
    cache(mesh).remove("k0").await.unwrap();
    read(mesh, &database, 0).await;
    let old = stored(&testbed, name, None).await;
    database.write(0);
    cache(mesh).remove("k0").await.unwrap();
    read(mesh, &database, 0).await;
    let new = stored(&testbed, name, Some(&old)).await;
    put_back(&testbed, name, &old, &new).await;
    assert_eq!(observe(mesh).await.inconsistent, 1);
}
