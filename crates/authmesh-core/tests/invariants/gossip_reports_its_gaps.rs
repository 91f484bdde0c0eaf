//! A node lists a problem if gossip could not cover an outage of Redis, and only then.

use std::sync::Arc;
use std::time::Duration;

use authmesh_core::ports::PortError;
use authmesh_core::proto::log_reader::LogReaderConfig;
use authmesh_core::{AuthMesh, Problem};
use authmesh_testkit::{Faults, Faulty, Op};

use crate::support::{Site, Testbed, faulty_wire, pass};

const LONG_ENOUGH: Duration = Duration::from_secs(60);

/// A node with the default periods, so that it polls as slowly as in production.
async fn start(testbed: &Testbed, name: &str, gossip_faults: &Faults) -> Site {
    let wire = faulty_wire(&testbed.cluster);
    let gossip = Arc::new(testbed.hub.node());
    let builder = testbed.builder(name).log_reader(LogReaderConfig::default());
    let builder = builder.join(Arc::clone(&wire));
    let builder = builder.gossip(Faulty::with(Arc::clone(&gossip), gossip_faults.clone()));
    let mesh = builder.start().await.unwrap();
    Site { mesh, wire, gossip }
}

async fn start_all(testbed: &Testbed, count: usize, gossip_faults: &Faults) -> Vec<Site> {
    let mut sites = Vec::new();
    for number in 0..count {
        sites.push(start(testbed, &format!("n{number}"), gossip_faults).await);
    }
    sites
}

fn sync_problems(mesh: &AuthMesh) -> Vec<Problem> {
    let mut problems = mesh.health().problems;
    problems.retain(|problem| problem.kind == "gossip_sync_failing");
    problems
}

async fn assert_quiet_for(time: Duration, sites: &[Site]) {
    for _ in 0..time.as_secs() {
        pass(Duration::from_secs(1)).await;
        for site in sites {
            assert_eq!(sync_problems(&site.mesh), []);
        }
    }
}

/// Three nodes whose TCP requests have failed for a minute.
async fn without_tcp(error: PortError) -> (Testbed, Vec<Site>, Faults) {
    let (testbed, faults) = (Testbed::new(), Faults::new());
    faults.on(Op::Pull).fail_with(error);
    let sites = start_all(&testbed, 3, &faults).await;
    pass(LONG_ENOUGH).await;
    (testbed, sites, faults)
}

fn refused() -> PortError {
    PortError::Unavailable("connection refused".into())
}

#[tokio::test(start_paused = true)]
async fn the_problem_names_each_member_without_tcp() {
    let (_testbed, sites, _faults) = without_tcp(refused()).await;
    let problems = sync_problems(&sites[0].mesh);
    let mut subjects: Vec<_> = problems.iter().filter_map(|problem| problem.subject.clone()).collect();
    subjects.sort();
    assert_eq!(subjects, ["n1", "n2"]);
}

#[tokio::test(start_paused = true)]
async fn the_cause_tells_a_firewall_from_a_proxy() {
    for (error, expected) in [
        (
            refused(),
            "TCP connections to it fail (unavailable: connection refused)",
        ),
        (PortError::Unknown("timed out".into()), "as if a proxy held them up"),
    ] {
        let (_testbed, sites, _faults) = without_tcp(error).await;
        let cause = sync_problems(&sites[0].mesh).remove(0).cause;
        assert!(cause.contains(expected), "{cause}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_node_with_the_problem_stays_ready() {
    let (_testbed, sites, _faults) = without_tcp(refused()).await;
    assert_ne!(sync_problems(&sites[0].mesh), []);
    assert!(sites[0].mesh.health().ready);
}

#[tokio::test(start_paused = true)]
async fn the_problem_ends_when_tcp_works() {
    let (_testbed, sites, faults) = without_tcp(refused()).await;
    assert_ne!(sync_problems(&sites[0].mesh), []);

    faults.clear();
    pass(Duration::from_secs(5)).await;
    assert_quiet_for(LONG_ENOUGH, &sites).await;
}

#[tokio::test(start_paused = true)]
async fn lost_polls_raise_the_problem_too() {
    let (testbed, faults) = (Testbed::new(), Faults::new());
    let sites = start_all(&testbed, 2, &faults).await;
    Testbed::settled(&sites).await;

    faults.on(Op::Ask).fail();
    pass(LONG_ENOUGH).await;
    let cause = sync_problems(&sites[0].mesh).remove(0).cause;
    assert!(cause.ends_with("polls of it do not complete"), "{cause}");
}

#[tokio::test(start_paused = true)]
async fn a_lone_node_has_no_problem() {
    let testbed = Testbed::new();
    let sites = start_all(&testbed, 1, &Faults::new()).await;
    assert_quiet_for(LONG_ENOUGH, &sites).await;
}

#[tokio::test(start_paused = true)]
async fn slow_polling_is_no_problem() {
    let testbed = Testbed::new();
    let sites = start_all(&testbed, 24, &Faults::new()).await;
    assert_quiet_for(LONG_ENOUGH, &sites).await;

    let evidence_age = |site: &Site| site.mesh.health().gossip.unwrap().evidence_age_ms;
    let oldest = sites.iter().filter_map(evidence_age).max().unwrap();
    assert!(oldest > 10_000, "the nodes must poll slowly: {oldest} ms");
}

#[tokio::test(start_paused = true)]
async fn a_deploy_is_no_problem() {
    let (testbed, faults) = (Testbed::new(), Faults::new());
    let mut sites = start_all(&testbed, 3, &faults).await;
    for number in (0..3).cycle().take(9) {
        sites.remove(0).mesh.shutdown().await;
        sites.push(start(&testbed, &format!("n{number}"), &faults).await);
        assert_quiet_for(Duration::from_secs(4), &sites).await;
    }
    assert_quiet_for(LONG_ENOUGH, &sites).await;
}

#[tokio::test(start_paused = true)]
async fn a_crash_is_no_problem_of_this_kind() {
    let testbed = Testbed::new();
    let sites = start_all(&testbed, 3, &Faults::new()).await;
    Testbed::settled(&sites).await;

    testbed.isolate(&sites[2], &[&sites[0], &sites[1]]);
    assert_quiet_for(LONG_ENOUGH * 2, &sites[..2]).await;
}
