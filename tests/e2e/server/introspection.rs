//! Tests opaque tokens with introspection and limits for cached responses.

use std::time::{Duration, Instant};

use authmesh_test_support::authmesh::Authmesh;
use authmesh_test_support::client::Answer;
use authmesh_test_support::cluster::{Cluster, NoRedis};
use authmesh_test_support::idp::{Failure, Idp, Order};
use serde_json::json;

use super::steps::{assert_has, expect_exit, expect_outcome};

/// Lifetime of cached responses, and its extension while the provider is unavailable.
const LIFETIME: Duration = Duration::from_secs(3);
const STALE_FOR: Duration = Duration::from_secs(4);
/// Additional time for busy machines.
const SLACK: Duration = Duration::from_secs(10);

struct IntrospectingNode {
    cluster: Cluster<Idp, NoRedis>,
    node: Authmesh,
}

impl IntrospectingNode {
    async fn start() -> Self {
        Self::with_secret("carol-test-secret").await
    }

    /// Starts a node that uses the provider as the client carol with this secret.
    async fn with_secret(secret: &str) -> Self {
        let cluster = Cluster::new(Idp::start().await, NoRedis);
        let file = cluster.write("secret", &format!("{secret}\n"));
        let upstream = format!(
            "\n[issuers.upstream]\nclient_id = \"carol\"\nauth_method = \"client_secret_post\"\nclient_secret_file = {file:?}\n\
             lifetime = \"{}s\"\nstale_for = \"{}s\"\ninactive_lifetime = \"1s\"\nbackoff_ceiling = \"1s\"\n",
            LIFETIME.as_secs(),
            STALE_FOR.as_secs(),
        );
        let node = Authmesh::builder(&cluster.idp.issuer()).issuer("validate = \"introspection\"\n");
        let node = node.sections(&upstream).start().await;
        Self { cluster, node }
    }

    async fn token(&self) -> String {
        self.cluster.idp.opaque_token(Order::default()).await
    }

    /// Verifies the token until the status matches. Passes all other responses to `check`.
    async fn until(&self, status: u16, token: &str, at_most: Duration, mut check: impl FnMut(&Answer)) -> Answer {
        let began = Instant::now();
        loop {
            let answer = self.node.verify(token).await;
            if answer.status == status {
                return answer;
            }
            check(&answer);
            assert!(began.elapsed() < at_most, "no {status} within {at_most:?}: {answer:?}");
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn introspection_is_cached_for_its_lifetime() {
    let setup = IntrospectingNode::start().await;
    let node = &setup.node;
    let token = setup.token().await;
    let calls = async || setup.cluster.idp.counters().await.introspection;
    authmesh_test_support::eventually("the node has tested its credentials", async || calls().await == 1).await;
    let first = node.verify(&token).await;
    assert_eq!(
        first.expect(200, "an opaque token").header("x-authmesh-outcome"),
        "verified"
    );
    assert_eq!(first.header("x-auth-client"), "alice");
    assert_eq!(first.header("x-auth-issuer"), setup.cluster.idp.issuer());
    assert_eq!(first.header("x-auth-scopes"), "orders:read");
    expect_outcome(node, &token, "hit").await;
    assert_eq!(calls().await, 2);

    node.verify("unknown-token").await.expect(401, "garbage");
    let billing = setup.cluster.idp.opaque_token(Order::audience("billing-api")).await;
    node.verify(&billing).await.expect(401, "for another service");

    setup.cluster.idp.revoke("alice", &token).await;
    let check = |answer: &Answer| {
        answer.expect(200, "the response is valid for its lifetime");
    };
    setup.until(401, &token, LIFETIME + SLACK, check).await;
    node.verify(&token).await.expect(401, "the token remains invalid");
}

#[tokio::test(flavor = "multi_thread")]
async fn revocations_override_cached_introspection() {
    let setup = IntrospectingNode::start().await;
    let node = &setup.node;
    let token = setup.token().await;
    let other = setup.token().await;
    node.verify(&token).await.expect(200, "before");
    node.verify(&other).await.expect(200, "before");
    node.revoke(&json!({ "token": token, "why": "end-to-end test" })).await;
    node.verify(&token).await.expect(401, "revoked");
    node.verify(&other).await.expect(200, "another token");
    setup.cluster.idp.fail(Failure::Error).await;
    node.verify(&token).await.expect(401, "during an outage");
}

#[tokio::test(flavor = "multi_thread")]
async fn outages_extend_cached_introspection_to_a_limit() {
    let setup = IntrospectingNode::start().await;
    let node = &setup.node;
    let token = setup.token().await;
    let unseen = setup.token().await;
    // Measure from before the request, when the age of the response starts.
    let started = Instant::now();
    node.verify(&token).await.expect(200, "before");
    setup.cluster.idp.fail(Failure::Error).await;
    let mut stale = 0;
    let ended = setup
        .until(503, &token, LIFETIME + STALE_FOR + SLACK, |answer| {
            let outcome = answer
                .expect(200, "outages do not invalidate tokens")
                .header("x-authmesh-outcome");
            let age: u64 = answer.header("x-authmesh-age").parse().unwrap();
            match outcome {
                "stale" => {
                    stale += 1;
                    assert!(age >= LIFETIME.as_secs(), "stale after {age} s");
                    assert!(age <= (LIFETIME + STALE_FOR).as_secs(), "older than the limit: {age} s");
                }
                outcome => {
                    assert_eq!(outcome, "hit", "{outcome} after {age} s");
                    assert!(age <= LIFETIME.as_secs(), "{outcome} after {age} s");
                }
            }
        })
        .await;
    assert!(stale > 0, "there was no stale response");
    assert!(
        started.elapsed() >= LIFETIME + STALE_FOR,
        "stale responses ended before the limit: {:?}",
        started.elapsed()
    );
    assert!(ended.header("retry-after").parse::<u32>().is_ok(), "{ended:?}");
    node.verify(&unseen).await.expect(503, "not cached");

    setup.cluster.idp.fail(Failure::None).await;
    let later = |answer: &Answer| {
        answer.expect(503, "until authmesh notices the recovery");
    };
    setup.until(200, &token, SLACK + SLACK, later).await;
    setup.until(200, &unseen, SLACK, later).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn commands_support_introspection() {
    let setup = IntrospectingNode::start().await;
    let node = &setup.node;
    let token = setup.token().await;
    let ended = setup.token().await;
    setup.cluster.idp.revoke("alice", &ended).await;
    let file = setup.cluster.folder().join("tokens");
    std::fs::write(&file, format!("{token}\n\n{ended}\n")).unwrap();
    let (code, output, errors) = node.command(&["warm", "--tokens", file.to_str().unwrap()]);
    assert_eq!((code, errors.as_str()), (0, ""), "{output}");
    assert_has(&output, &["tokens   1 of 2 tokens accepted", "rejected 1 inactive"]);
    assert!(!output.contains(&token));
    expect_outcome(node, &token, "hit").await;

    // Tokens without a result are neither accepted nor refused.
    std::fs::write(&file, setup.token().await).unwrap();
    setup.cluster.idp.fail(Failure::Error).await;
    let output = expect_exit(node, 1, &["warm", "--no-keys", "--tokens", file.to_str().unwrap()]);
    assert_has(&output, &["tokens   0 of 1 token accepted", "failed   1 could_not_ask"]);
    assert!(!output.contains("rejected"), "{output}");
    setup.cluster.idp.fail(Failure::None).await;

    let output = expect_exit(node, 0, &["status"]);
    assert_has(&output, &["issuer (remote validation)", &setup.cluster.idp.issuer()]);
    let (_, output, _) = node.command(&["doctor"]);
    assert_has(&output, &["introspection works", "the node reports no problems"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn refused_client_credentials_are_reported() {
    let setup = IntrospectingNode::with_secret("not-the-secret").await;
    let node = &setup.node;
    let token = setup.token().await;
    node.verify(&token).await.expect(503, "a wrong secret");
    let output = expect_exit(node, 1, &["doctor"]);
    assert_has(&output, &["rejects the credentials of", "carol"]);
    assert!(!output.contains("not-the-secret"), "{output}");

    // The node reads the file again after a rotation.
    std::fs::write(setup.cluster.folder().join("secret"), "carol-test-secret").unwrap();
    let within = Duration::from_secs(60);
    setup
        .until(200, &token, within, |answer| assert_eq!(answer.status, 503))
        .await;
}
