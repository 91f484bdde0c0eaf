//! Tests key rotations of the identity provider under load.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use authmesh_test_support::client::{http, try_send};
use authmesh_test_support::idp::Order;
use authmesh_test_support::stack::Stack;
use tokio::task::JoinSet;

/// Number of clients, which send one request at a time with pauses.
const CALLERS: usize = 8;
const PAUSE: Duration = Duration::from_millis(5);
/// Number of successful requests per phase.
const REQUESTS_PER_PHASE: u64 = 200;
/// Timeout of a phase.
const PHASE_TIMEOUT: Duration = Duration::from_secs(60);

/// A constant load with a token that the test can replace.
struct Load {
    shared: Arc<LoadState>,
    callers: JoinSet<()>,
}

struct LoadState {
    /// The current token, and the number of changes.
    token: Mutex<(String, u64)>,
    /// Whether the key of the current token is published.
    valid: AtomicBool,
    stop: AtomicBool,
    passed: AtomicU64,
    failures: Mutex<Vec<String>>,
}

impl Load {
    fn start(url: &str, token: String) -> Self {
        let shared = Arc::new(LoadState {
            token: Mutex::new((token, 0)),
            valid: AtomicBool::new(true),
            stop: AtomicBool::new(false),
            passed: AtomicU64::new(0),
            failures: Mutex::default(),
        });
        let mut callers = JoinSet::new();
        for _ in 0..CALLERS {
            callers.spawn(call(shared.clone(), url.to_owned()));
        }
        Self { shared, callers }
    }

    /// Ignores further responses for the current token, because its key is about to leave the key set.
    fn withdraw(&self) {
        let mut token = self.shared.token.lock().unwrap();
        token.1 += 1;
        self.shared.valid.store(false, Ordering::SeqCst);
    }

    /// Replaces the token. From now on, all responses must be 200.
    fn replace(&self, fresh: String) {
        let mut token = self.shared.token.lock().unwrap();
        *token = (fresh, token.1 + 1);
        self.shared.valid.store(true, Ordering::SeqCst);
    }

    /// Waits for [`REQUESTS_PER_PHASE`] further successful requests.
    async fn phase(&self) {
        let goal = self.shared.passed.load(Ordering::SeqCst) + REQUESTS_PER_PHASE;
        let reached = async {
            while self.shared.passed.load(Ordering::SeqCst) < goal && self.shared.failures.lock().unwrap().is_empty() {
                tokio::time::sleep(PAUSE).await;
            }
        };
        let in_time = tokio::time::timeout(PHASE_TIMEOUT, reached).await.is_ok();
        let failures = self.shared.failures.lock().unwrap();
        assert!(
            failures.is_empty(),
            "valid tokens were refused: {:#?}",
            &failures[..failures.len().min(5)]
        );
        assert!(
            in_time,
            "fewer than {REQUESTS_PER_PHASE} successful requests within {} s",
            PHASE_TIMEOUT.as_secs()
        );
    }

    async fn stop(self) {
        self.shared.stop.store(true, Ordering::SeqCst);
        self.callers.join_all().await;
        let failures = self.shared.failures.lock().unwrap();
        assert!(
            failures.is_empty(),
            "{} valid tokens were refused: {:#?}",
            failures.len(),
            failures.first()
        );
    }
}

async fn call(shared: Arc<LoadState>, url: String) {
    let client = http();
    while !shared.stop.load(Ordering::SeqCst) {
        let (token, number, counts) = {
            let token = shared.token.lock().unwrap();
            (token.0.clone(), token.1, shared.valid.load(Ordering::SeqCst))
        };
        let answer = try_send(client.get(&url).bearer_auth(token)).await;
        // Check this after the response, because the token may have changed during the request.
        let still_counts = counts && shared.token.lock().unwrap().1 == number;
        match answer {
            Ok(answer) if answer.status == 200 => {
                shared.passed.fetch_add(u64::from(still_counts), Ordering::SeqCst);
            }
            other if still_counts => shared.failures.lock().unwrap().push(format!("{other:?}")),
            _ => {}
        }
        tokio::time::sleep(PAUSE).await;
    }
}

async fn assert_few_fetches(stack: &Stack) {
    let fetches = stack.idp.counters().await.jwks;
    assert!(
        (2..=4).contains(&fetches),
        "expected one fetch at the start and one for the new key, but there were {fetches}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn rotations_with_overlap_cause_no_refusals() {
    let stack = Stack::start().await;
    let old = stack.idp.token(Order::default()).await;
    let load = Load::start(&stack.gateway.url("/orders"), old.clone());
    load.phase().await;

    stack.idp.rotate(true).await;
    // Both keys are published, so the old token remains valid.
    load.phase().await;
    let fresh = stack.idp.token(Order::default()).await;
    load.replace(fresh);
    load.phase().await;
    stack.get(&old).await.expect(200, "a published key");

    stack.idp.retire().await;
    load.phase().await;
    load.stop().await;
    assert_few_fetches(&stack).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn rotations_without_overlap_cause_no_refusals() {
    let stack = Stack::start().await;
    let old = stack.idp.token(Order::default()).await;
    let load = Load::start(&stack.gateway.url("/orders"), old.clone());
    load.phase().await;

    load.withdraw();
    stack.idp.rotate(false).await;
    let fresh = stack.idp.token(Order::default()).await;
    // All clients use the unknown key at the same time.
    load.replace(fresh);
    load.phase().await;
    stack.get(&old).await.expect(401, "a token of a removed key");

    load.phase().await;
    load.stop().await;
    assert_few_fetches(&stack).await;
}

/// Removing a key must also invalidate cached verdicts of tokens that it signed.
#[tokio::test(flavor = "multi_thread")]
async fn refreshes_invalidate_tokens_of_removed_keys() {
    let stack = Stack::start().await;
    let old = stack.idp.token(Order::default()).await;
    stack.get(&old).await.expect(200, "before");
    assert_eq!(stack.authmesh.verify(&old).await.header("x-authmesh-outcome"), "hit");
    stack.idp.rotate(false).await;
    stack.get(&old).await.expect(200, "not noticed yet");

    let refresh = stack
        .authmesh
        .admin(authmesh_test_support::client::Method::POST, "/v1/keys/refresh", None)
        .await;
    assert!((200..300).contains(&refresh.status), "{refresh:?}");
    stack.get(&old).await.expect(401, "a cached token of a removed key");
}
