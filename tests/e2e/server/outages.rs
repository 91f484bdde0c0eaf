//! Tests outages, during which clients get 503 instead of a refusal of their token.

use std::time::{Duration, Instant};

use authmesh_test_support::client::Answer;
use authmesh_test_support::forge;
use authmesh_test_support::idp::{Failure, Order};
use authmesh_test_support::stack::Stack;

/// Time for authmesh to notice the recovery of the identity provider.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(30);

#[track_caller]
fn expect_unavailable(answer: &Answer, why: &str) {
    answer.expect(503, why);
    let wait = answer.header("retry-after");
    assert!(
        wait.parse::<u32>().is_ok_and(|seconds| (1..=120).contains(&seconds)),
        "{why}: Retry-After is {wait:?}"
    );
}

/// Waits until the token is accepted. Until then, all responses must be 503.
async fn expect_recovery(stack: &Stack, token: &str) {
    let started = Instant::now();
    loop {
        let answer = stack.get(token).await;
        if answer.status == 200 {
            return;
        }
        expect_unavailable(&answer, "until authmesh notices the recovery");
        assert!(
            started.elapsed() < RECOVERY_TIMEOUT,
            "no recovery within {} s",
            RECOVERY_TIMEOUT.as_secs()
        );
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn outage_of_the_identity_provider() {
    let mut stack = Stack::start().await;
    let cached = stack.idp.token(Order::default()).await;
    let unseen = stack.idp.token(Order::client("bob")).await;
    stack.get(&cached).await.expect(200, "before");
    let fetches = stack.idp.counters().await.jwks;

    stack.idp.rotate(true).await;
    let unknown = stack.idp.token(Order::default()).await;
    assert_eq!(
        stack.idp.counters().await.jwks,
        fetches,
        "authmesh must not know the new key yet"
    );
    stack.idp.stop();

    stack.get(&cached).await.expect(200, "a cached verdict");
    stack.get(&unseen).await.expect(200, "a new token with a known key");
    // Repeat this, because the missing key must not be cached.
    for _ in 0..3 {
        expect_unavailable(&stack.get(&unknown).await, "an unknown key during the outage");
    }
    let forged = forge::with_broken_signature(&cached);
    stack.get(&forged).await.expect(401, "a broken signature");

    stack.idp.restart().await;
    expect_recovery(&stack, &unknown).await;
    stack.get(&cached).await.expect(200, "after");
    assert!(
        stack.authmesh.process().is_alive(),
        "authmesh must recover without a restart"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn errors_of_the_identity_provider() {
    for failure in [Failure::Error, Failure::Reset, Failure::Hang] {
        let stack = Stack::start().await;
        let cached = stack.idp.token(Order::default()).await;
        stack.get(&cached).await.expect(200, "before");
        stack.idp.rotate(true).await;
        let unknown = stack.idp.token(Order::default()).await;

        stack.idp.fail(failure).await;
        expect_unavailable(&stack.get(&unknown).await, &format!("{failure:?}"));
        stack.get(&cached).await.expect(200, "a cached verdict");
        stack.idp.fail(Failure::None).await;
        expect_recovery(&stack, &unknown).await;
    }
}

/// The limit for fetches due to unknown keys must not allow attackers to delay a rotation.
#[tokio::test(flavor = "multi_thread")]
async fn floods_of_unknown_keys_do_not_delay_a_rotation() {
    let stack = Stack::start().await;
    let good = stack.idp.token(Order::default()).await;
    stack.get(&good).await.expect(200, "before");
    let before = stack.idp.counters().await.jwks;
    for number in 0..100 {
        let answer = stack.get(&forge::with_kid(&good, &format!("unknown-{number}"))).await;
        assert!([401, 503].contains(&answer.status), "an unknown key: {answer:?}");
    }
    let caused = stack.idp.counters().await.jwks - before;
    assert!(caused <= 20, "100 unknown keys caused {caused} fetches");
    stack.get(&good).await.expect(200, "a known key, during the flood");

    stack.idp.rotate(true).await;
    let fresh = stack.idp.token(Order::default()).await;
    expect_recovery(&stack, &fresh).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn nginx_returns_503_without_authmesh() {
    let mut stack = Stack::start().await;
    let token = stack.idp.token(Order::default()).await;
    stack.get(&token).await.expect(200, "before");
    stack.authmesh.process().kill();
    expect_unavailable(&stack.get(&token).await, "nginx without authmesh");
}
