//! Hundreds of issuers side by side: one that hangs, fails or is slow costs the others nothing.

use std::time::Duration;

use authmesh_core::{AuthMesh, VerifyError};
use tokio::time::Instant;

use crate::issuers::provider::rules;
use crate::support::{TestIssuer, Testbed, accepted, join, pass, ring};

/// How a source behaves.
#[derive(Debug, Clone, Copy, PartialEq)]
enum Behaviour {
    Works,
    Hangs,
    Fails,
    /// Takes nearly as long as a fetch may.
    Slow,
}

const SLOW: Duration = Duration::from_secs(9);

/// A node with `count` issuers.
async fn many(
    testbed: &Testbed,
    count: usize,
    behaviour: impl Fn(usize) -> Behaviour,
) -> (AuthMesh, Vec<(TestIssuer, Behaviour)>) {
    let mut issuers = Vec::new();
    let mut builder = AuthMesh::builder().key_ring(ring()).clock(testbed.issuer.clock());
    for n in 0..count {
        let issuer = TestIssuer::named(&format!("https://i{n}.test"), testbed.issuer.clock());
        let behaviour = behaviour(n);
        match behaviour {
            Behaviour::Works => {}
            Behaviour::Hangs => drop(issuer.hang()),
            Behaviour::Fails => issuer.fail(),
            Behaviour::Slow => drop(issuer.faults().all().delay(SLOW)),
        }
        builder = builder.issuer(issuer.url(), issuer.source(), rules());
        issuers.push((issuer, behaviour));
    }
    (join(builder, &testbed.cluster).await, issuers)
}

/// The issuers that behave like this.
fn issuers_with(issuers: &[(TestIssuer, Behaviour)], wanted: Behaviour) -> impl Iterator<Item = &TestIssuer> {
    let matching = issuers.iter().filter(move |(_, behaviour)| *behaviour == wanted);
    matching.map(|(issuer, _)| issuer)
}

/// A third of the issuers is broken in one way or another.
fn behaviours(n: usize) -> Behaviour {
    match n % 9 {
        0 => Behaviour::Hangs,
        3 => Behaviour::Fails,
        6 => Behaviour::Slow,
        _ => Behaviour::Works,
    }
}

#[tokio::test(start_paused = true)]
async fn broken_issuers_delay_no_first_token_of_another() {
    let testbed = Testbed::new();
    let (mesh, issuers) = many(&testbed, 300, behaviours).await;
    // Callers of all broken issuers wait at the same time.
    let mut waiting = Vec::new();
    for (issuer, _) in issuers.iter().filter(|(_, behaviour)| *behaviour != Behaviour::Works) {
        for n in 0..10 {
            let verifier = mesh.verifier();
            let token = issuer.token(&format!("u{n}"));
            waiting.push(tokio::spawn(async move { verifier.verify(token).await.is_ok() }));
        }
    }
    tokio::task::yield_now().await;
    for issuer in issuers_with(&issuers, Behaviour::Works) {
        let before = Instant::now();
        accepted(&mesh, issuer.token("alice")).await;
        let waited = before.elapsed();
        assert!(waited <= Duration::from_millis(50), "{waited:?} for {}", issuer.url());
    }
    let mut verified = 0;
    for caller in waiting {
        verified += usize::from(caller.await.unwrap());
    }
    // Of the broken issuers only the slow ones delivered their keys.
    assert_eq!(verified, 10 * issuers_with(&issuers, Behaviour::Slow).count());
}

#[tokio::test(start_paused = true)]
#[ignore = "needs an optimized build: cargo xtask release-check"]
async fn lengthy_broken_issuers_delay_no_refresh_of_another() {
    let testbed = Testbed::new();
    let (mesh, issuers) = many(&testbed, 90, behaviours).await;
    assert!(!mesh.wait_for_keys(Duration::from_secs(60)).await, "some never come");
    let before: Vec<u64> = issuers_with(&issuers, Behaviour::Works)
        .map(TestIssuer::requests)
        .collect();
    for round in 0..12 {
        pass(Duration::from_secs(300)).await;
        for issuer in issuers_with(&issuers, Behaviour::Works) {
            let before = Instant::now();
            accepted(&mesh, issuer.token(&format!("u{round}"))).await;
            assert_eq!(before.elapsed(), Duration::ZERO);
        }
    }
    for (issuer, before) in issuers_with(&issuers, Behaviour::Works).zip(before) {
        let fetched = issuer.requests() - before;
        assert!((5..=8).contains(&fetched), "{fetched} in an hour of {}", issuer.url());
    }
    for issuer in issuers_with(&issuers, Behaviour::Fails) {
        assert!(issuer.requests() <= 3 * 3600 / 3, "it is left alone between attempts");
    }
    let hung = issuers_with(&issuers, Behaviour::Hangs).next().unwrap();
    let error = mesh.verifier().verify(hung.token("alice")).await.unwrap_err();
    assert!(matches!(error, VerifyError::CouldNotAsk { .. }));
}

#[tokio::test(start_paused = true)]
async fn the_first_fetches_of_many_issuers_are_spread_out() {
    let testbed = Testbed::new();
    let before = Instant::now();
    let (mesh, issuers) = many(&testbed, 300, |_| Behaviour::Works).await;
    // The number of fetches in each quarter of a second. There are thirty of ten fetches on average.
    let mut slices = Vec::new();
    let mut fetched = 0;
    while fetched < 300 {
        assert!(before.elapsed() <= Duration::from_secs(9), "{slices:?}");
        pass(Duration::from_millis(250)).await;
        let now = issuers.iter().map(|(issuer, _)| issuer.requests()).sum();
        slices.push(now - fetched);
        fetched = now;
    }
    assert!(slices.iter().all(|fetches| *fetches <= 30), "{slices:?}");
    assert!(mesh.wait_for_keys(Duration::from_secs(1)).await);
    assert!(issuers.iter().all(|(issuer, _)| issuer.requests() == 1));
    // The control: the keys of a few issuers are fetched at once.
    let testbed = Testbed::new();
    let before = Instant::now();
    let (mesh, _) = many(&testbed, 16, |_| Behaviour::Works).await;
    assert!(mesh.wait_for_keys(Duration::from_secs(30)).await);
    assert!(before.elapsed() <= Duration::from_millis(500), "{:?}", before.elapsed());
}

#[tokio::test(start_paused = true)]
async fn a_caller_does_not_wait_until_a_fetch_is_due() {
    let testbed = Testbed::new();
    let (mesh, issuers) = many(&testbed, 300, |_| Behaviour::Works).await;
    for (issuer, _) in &issuers {
        let before = Instant::now();
        accepted(&mesh, issuer.token("alice")).await;
        assert!(before.elapsed() <= Duration::from_millis(50));
    }
    // One fetch for each issuer.
    assert!(issuers.iter().all(|(issuer, _)| issuer.requests() == 1));
}
