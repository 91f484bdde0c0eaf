//! The background traffic of a scenario: verifications, revocations, changes of cached database records and health
//! checks. All of it is recorded in the history, which is later checked against the guarantees.

mod records;
mod storm;
mod workers;

use std::net::SocketAddr;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use authmesh_test_support::authmesh::ADMIN_TOKEN;
use authmesh_test_support::client::{Answer, Client, Method, REQUEST_TIMEOUT, RequestBuilder, http, try_send};
use authmesh_test_support::rng::Rng;
use serde_json::{Value, json};
use tokio::sync::{Semaphore, watch};
use tokio::task::JoinSet;

use crate::deployment::Deployment;
use crate::history::{Decision, EventKind, ReceiptState, Recorder, Scope, TokenId};
use crate::shift::Shift;
use crate::tokens::Tokens;

pub use self::storm::StormCounts;
use self::workers::WorkerClient;
pub(crate) use self::workers::parse_worker_decision;

/// After this timeout, the outcome of a request is unknown.
const VERIFY_TIMEOUT: Duration = Duration::from_secs(5);
const ADMIN_TIMEOUT: Duration = Duration::from_secs(1);
const HEALTH_CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// The limit on concurrent verifications at one node. Further ones are skipped.
const MAX_IN_FLIGHT: usize = 64;
/// The load creates new users whenever revocations leave fewer valid tokens than this.
const MIN_VALID_TOKENS: usize = 200;
/// How often a loop whose rate is 0 checks for a new rate.
const IDLE_PAUSE_MICROS: u64 = 100_000;
/// How long to poll a node until it rejects a revoked token.
const POLL_TIMEOUT: Duration = Duration::from_secs(20);
const FIRST_POLL_PAUSE: Duration = Duration::from_millis(2);
const MAX_POLL_PAUSE: Duration = Duration::from_millis(500);
/// The share of verifications that use a sensitive route.
pub(crate) const SENSITIVE_SHARE: f64 = 0.15;
/// The limit on revocations in one request.
const MAX_BATCH: usize = 1_000;
/// If the final check ([`Load::sweep`]) needs more requests than this, each token is verified at only one node.
const MAX_SWEEP_REQUESTS: usize = 8_000;
const SWEEP_CONCURRENCY: usize = 8;

#[derive(Clone, Debug)]
pub struct NodeClient {
    node: usize,
    http: Client,
    auth_address: SocketAddr,
    admin_address: SocketAddr,
    recorder: Recorder,
}

impl NodeClient {
    pub async fn verify(&self, token: TokenId, encoded: &str, sensitive: bool) -> Decision {
        // The nodes are configured with `/refund` as a sensitive route.
        let path = if sensitive { "/refund" } else { "/orders" };
        let began = Instant::now();
        let response = self.forward_auth(path, encoded).await;
        let decision = response.map_or(Decision::Unknown, |response| parse_decision(&response));
        let event = EventKind::Verify {
            token,
            sensitive,
            decision,
        };
        self.recorder.record_since(began, Some(self.node), event);
        decision
    }

    pub async fn revoke(&self, body: &Value) -> ReceiptState {
        self.revoke_all(REQUEST_TIMEOUT, &[body]).await[0]
    }

    /// Whether a revocation is committed, and its receipt lists no node as missing.
    pub async fn revokes_everywhere(&self, body: &Value) -> bool {
        let receipt = self.receipt_for(body).await;
        receipt.is_some_and(|receipt| receipt["state"] == "committed" && receipt["missing"] == json!([]))
    }

    /// Like [`Self::revokes_everywhere`], but crashed members may be missing from the receipt.
    pub async fn signs_out(&self, body: &Value) -> bool {
        let receipt = self.receipt_for(body).await;
        // The receipts of the services have no field `succeeded`.
        receipt.is_some_and(|receipt| receipt["state"] == "committed" && receipt["succeeded"] != false)
    }

    async fn receipt_for(&self, body: &Value) -> Option<Value> {
        let request = self.admin_request(Method::POST, "/v1/revocations");
        let response = try_send(request.timeout(REQUEST_TIMEOUT).json(body)).await.ok()?;
        (response.status == 200).then(|| response.json())
    }

    /// Sends several revocations in one request, which takes effect completely or not at all.
    async fn revoke_all(&self, timeout: Duration, bodies: &[&Value]) -> Vec<ReceiptState> {
        let request = self.admin_request(Method::POST, "/v1/revocations");
        match try_send(request.timeout(timeout).json(bodies)).await {
            Ok(response) if response.status == 200 => {
                // In a storm, parsing would block the runtime for so long that other requests time out.
                let parsed = tokio::task::spawn_blocking(move || {
                    let response = response.json();
                    let receipts = response["receipts"].as_array().into_iter().flatten();
                    receipts.map(parse_receipt).collect::<Vec<_>>()
                });
                parsed.await.expect("the receipts are JSON")
            }
            Ok(response) if response.status < 500 => vec![ReceiptState::Refused; bodies.len()],
            Ok(response) if is_busy(&response) => vec![ReceiptState::Busy; bodies.len()],
            // A node may return 503 after the revocation took effect.
            _ => vec![ReceiptState::Unknown; bodies.len()],
        }
    }

    /// Verifies a token without recording it in the history. Returns the HTTP status, or 0 without a response.
    pub async fn status(&self, token: &str) -> u16 {
        self.forward_auth("/", token)
            .await
            .map_or(0, |response| response.status)
    }

    /// Calls the forward-auth endpoint for a request to `path`. `None` without a response.
    async fn forward_auth(&self, path: &str, token: &str) -> Option<Answer> {
        let request = self.http.get(format!("http://{}/verify", self.auth_address));
        let request = request.header("X-Forwarded-Uri", path);
        try_send(request.bearer_auth(token).timeout(VERIFY_TIMEOUT)).await.ok()
    }

    /// Sends an empty POST to the admin API. Returns the status, or 0 without a response.
    pub async fn post(&self, path: &str) -> u16 {
        let response = try_send(self.admin_request(Method::POST, path)).await;
        response.map_or(0, |response| response.status)
    }

    /// Shifts the clock of a service that embeds the SDK. Returns its new Unix time, or `None` on failure.
    pub async fn set_clock(&self, shift: Shift) -> Option<u64> {
        let request = self.admin_request(Method::POST, &format!("/v1/clock/{shift}"));
        let response = try_send(request).await.ok()?;
        response.json()["shows"].as_u64()
    }

    /// Sends a GET to the admin API. `None` unless it succeeds.
    pub async fn admin(&self, path: &str) -> Option<Value> {
        let request = self.admin_request(Method::GET, path).timeout(ADMIN_TIMEOUT);
        let response = try_send(request).await.ok()?;
        (response.status == 200).then(|| response.json())
    }

    fn admin_request(&self, method: Method, path: &str) -> RequestBuilder {
        let url = format!("http://{}{path}", self.admin_address);
        self.http.request(method, url).bearer_auth(ADMIN_TOKEN)
    }
}

/// Whether a node rejected a request because too many revocations are pending. If so, the request had no effect.
fn is_busy(response: &Answer) -> bool {
    let problem: Value = serde_json::from_str(&response.body).unwrap_or_default();
    problem["type"].as_str().is_some_and(|kind| kind.ends_with("/busy"))
}

pub(crate) fn parse_receipt(receipt: &Value) -> ReceiptState {
    match (receipt["state"].as_str(), receipt["single_copy"].as_bool()) {
        // No Redis replica has confirmed the commit, so a failover may lose it.
        (Some("committed"), Some(true)) => ReceiptState::SingleCopy,
        (Some("committed"), _) => ReceiptState::Committed,
        _ => ReceiptState::Unconfirmed,
    }
}

pub(crate) fn parse_decision(response: &Answer) -> Decision {
    let is_revoked = |problem_type: &str| problem_type.ends_with("/revoked");
    match response.status {
        200 if response.has("x-authmesh-blind-for") => Decision::AcceptedBlind,
        200 => Decision::Accepted,
        401 if response.json()["type"].as_str().is_some_and(is_revoked) => Decision::Revoked,
        503 => Decision::Unavailable,
        _ => Decision::Refused,
    }
}

#[derive(Debug)]
struct LoadState {
    clients: Vec<NodeClient>,
    workers: Vec<WorkerClient>,
    tokens: Tokens,
    recorder: Recorder,
    /// The pause between verifications at one node.
    verify_pause_micros: AtomicU64,
    /// The pause between revocations. 0 stops them.
    revoke_pause_micros: AtomicU64,
    /// The pause between changes of database records. 0 stops them.
    change_pause_micros: AtomicU64,
    /// The nodes that cache records, which are those that embed the SDK.
    caching_nodes: Range<usize>,
    running: watch::Sender<bool>,
}

/// A steady load that runs until it is stopped.
#[derive(Debug)]
pub struct Load {
    shared: Arc<LoadState>,
    tasks: JoinSet<()>,
}

impl Load {
    /// Prepares clients and tokens, and fills the caches of the workers.
    pub async fn new(deployment: &Deployment, recorder: &Recorder) -> Self {
        let client = |node| NodeClient {
            node,
            http: http(),
            auth_address: deployment.fleet.node(node).address(),
            admin_address: deployment.fleet.node(node).admin_address(),
            recorder: recorder.clone(),
        };
        let tokens = Tokens::new(deployment, recorder);
        while tokens.valid_count() < MIN_VALID_TOKENS {
            tokens.add_user().await;
        }
        tokens.add_invalid_tokens();
        let services = (deployment.fleet.count()..).zip(&deployment.workers.services);
        let shared = Arc::new(LoadState {
            clients: (0..deployment.fleet.count()).map(client).collect(),
            workers: services
                .map(|(number, service)| WorkerClient::new(number, service, recorder))
                .collect(),
            tokens,
            recorder: recorder.clone(),
            verify_pause_micros: AtomicU64::new(25_000),
            revoke_pause_micros: AtomicU64::new(250_000),
            change_pause_micros: AtomicU64::new(500_000),
            caching_nodes: deployment.spec.embedded_nodes(),
            running: watch::Sender::new(true),
        });
        workers::sweep(&shared).await;
        Self {
            shared,
            tasks: JoinSet::new(),
        }
    }

    /// Sets the verifications per second at each node. Default: 40.
    pub fn set_verification_rate(&self, per_second: u64) -> &Self {
        let pause = 1_000_000 / per_second.max(1);
        self.shared.verify_pause_micros.store(pause, Ordering::Relaxed);
        self
    }

    /// Sets the revocations per second in the cluster. Default: 4. 0 stops them.
    pub fn set_revocation_rate(&self, per_second: u64) -> &Self {
        let pause = 1_000_000_u64.checked_div(per_second).unwrap_or(0);
        self.shared.revoke_pause_micros.store(pause, Ordering::Relaxed);
        self
    }

    /// Sets the changes of records per second in the cluster. Default: 2. 0 stops them.
    pub fn set_change_rate(&self, per_second: u64) -> &Self {
        let pause = 1_000_000_u64.checked_div(per_second).unwrap_or(0);
        self.shared.change_pause_micros.store(pause, Ordering::Relaxed);
        self
    }

    /// Starts all tasks. Each gets its own [`Rng`], derived from the seed and a task number.
    pub fn start(&mut self, seed: u64) {
        for node in 0..self.shared.clients.len() {
            let rng = Rng::new(seed, &[1, node as u64]);
            self.tasks.spawn(verify_loop(Arc::clone(&self.shared), node, rng));
            self.tasks.spawn(health_check_loop(Arc::clone(&self.shared), node));
        }
        self.tasks
            .spawn(revoke_loop(Arc::clone(&self.shared), Rng::new(seed, &[2])));
        workers::start(&self.shared, &mut self.tasks, seed);
        for node in self.shared.caching_nodes.clone() {
            let rng = Rng::new(seed, &[4, node as u64]);
            self.tasks
                .spawn(records::read_loop(Arc::clone(&self.shared), node, rng));
        }
        if !self.shared.caching_nodes.is_empty() {
            let rng = Rng::new(seed, &[5]);
            self.tasks.spawn(records::change_loop(Arc::clone(&self.shared), rng));
        }
    }

    /// Stops all tasks and waits for pending responses.
    pub async fn stop(&mut self) {
        self.shared.running.send_replace(false);
        while let Some(result) = self.tasks.join_next().await {
            result.unwrap_or_else(|error| std::panic::resume_unwind(error.into_panic()));
        }
    }

    /// Verifies every token at each of these nodes, or at one of them if there are very many tokens. Then reads every
    /// cached database record, and sends the tokens to the workers.
    pub async fn sweep(&self, nodes: &[usize]) {
        let tokens: Arc<[TokenId]> = self.shared.tokens.all().into();
        let uses_one_node = tokens.len() * nodes.len() > MAX_SWEEP_REQUESTS;
        let mut sweepers = JoinSet::new();
        for sweeper in 0..SWEEP_CONCURRENCY {
            let shared = Arc::clone(&self.shared);
            let tokens = Arc::clone(&tokens);
            let nodes = nodes.to_vec();
            sweepers.spawn(async move {
                for (number, token) in tokens.iter().enumerate().skip(sweeper).step_by(SWEEP_CONCURRENCY) {
                    let encoded = shared.tokens.encoded(*token);
                    let chosen = number / SWEEP_CONCURRENCY % nodes.len();
                    for node in if uses_one_node { &nodes[chosen..=chosen] } else { &nodes } {
                        shared.clients[*node].verify(*token, &encoded, false).await;
                    }
                }
            });
        }
        sweepers.join_all().await;
        records::sweep(&self.shared, nodes).await;
        workers::sweep(&self.shared).await;
    }

    /// Revokes a random user, session or token at a node. Returns one of the revoked tokens and the receipt. Background
    /// tasks poll all nodes until they reject that token.
    pub async fn revoke_at(&self, node: usize, rng: &mut Rng) -> (TokenId, ReceiptState) {
        revoke_one(&self.shared, node, rng).await
    }

    /// Sends a revocation that [`Tokens::user_to_revoke`] has prepared to a node, and records it in the history.
    pub async fn revoke(&self, node: usize, scope: Scope, body: &Value) -> ReceiptState {
        let began = Instant::now();
        let receipt = self.shared.clients[node].revoke(body).await;
        let event = EventKind::Revoke { scope, receipt };
        self.shared.recorder.record_since(began, Some(node), event);
        receipt
    }

    /// Revokes `count` new users in batches of up to 1,000, as fast as the node accepts them. The node waits up to
    /// `wait` for each batch to be confirmed. Returns how many were committed.
    pub async fn revoke_many(&self, node: usize, count: usize, wait: Duration) -> usize {
        let mut committed = 0;
        let mut remaining = count;
        while remaining > 0 {
            let size = remaining.min(MAX_BATCH);
            remaining -= size;
            let deadline = json!({"deadline_seconds": wait.as_secs()});
            let (receipts, _) = self.revoke_list(node, size, &deadline).await;
            committed += receipts
                .iter()
                .filter(|receipt| matches!(receipt, ReceiptState::Committed | ReceiptState::SingleCopy))
                .count();
        }
        committed
    }

    /// Revokes `size` new users in one request, with `extra_fields` in each revocation. Returns the receipts and a
    /// token of each user.
    pub async fn revoke_list(
        &self,
        node: usize,
        size: usize,
        extra_fields: &Value,
    ) -> (Vec<ReceiptState>, Vec<TokenId>) {
        let mut users: Vec<_> = (0..size).map(|_| self.shared.tokens.user_to_revoke()).collect();
        for (_, _, body) in &mut users {
            for (name, value) in extra_fields.as_object().into_iter().flatten() {
                body[name] = value.clone();
            }
        }
        let bodies: Vec<&Value> = users.iter().map(|(_, _, body)| body).collect();
        let began = Instant::now();
        let receipts = self.shared.clients[node].revoke_all(REQUEST_TIMEOUT, &bodies).await;
        let end = Instant::now();
        for ((_, scope, _), receipt) in users.iter().zip(&receipts) {
            let scope = *scope;
            let receipt = *receipt;
            let event = EventKind::Revoke { scope, receipt };
            self.shared.recorder.record_between(began, end, Some(node), event);
        }
        (receipts, users.iter().map(|(token, ..)| *token).collect())
    }

    /// Verifies a token at a node, on an ordinary route.
    pub async fn verify_at(&self, node: usize, token: TokenId) -> Decision {
        let encoded = self.shared.tokens.encoded(token);
        self.shared.clients[node].verify(token, &encoded, false).await
    }

    pub fn client(&self, node: usize) -> &NodeClient {
        &self.shared.clients[node]
    }

    pub fn tokens(&self) -> &Tokens {
        &self.shared.tokens
    }
}

async fn verify_loop(shared: Arc<LoadState>, node: usize, mut rng: Rng) {
    let mut running = shared.running.subscribe();
    let limit = Arc::new(Semaphore::new(MAX_IN_FLIGHT));
    let mut in_flight = JoinSet::new();
    while *running.borrow_and_update() {
        if let Ok(permit) = Arc::clone(&limit).try_acquire_owned() {
            let token = shared.tokens.pick_for_load(&mut rng);
            let sensitive = rng.sample() < SENSITIVE_SHARE;
            let encoded = shared.tokens.encoded(token);
            let client = shared.clients[node].clone();
            in_flight.spawn(async move {
                client.verify(token, &encoded, sensitive).await;
                drop(permit);
            });
        }
        while in_flight.try_join_next().is_some() {}
        let pause = shared.verify_pause_micros.load(Ordering::Relaxed);
        wait(&mut running, Duration::from_micros(pause)).await;
    }
    in_flight.join_all().await;
}

async fn health_check_loop(shared: Arc<LoadState>, node: usize) {
    let mut running = shared.running.subscribe();
    while *running.borrow_and_update() {
        let began = Instant::now();
        let health = shared.clients[node].admin("/v1/health").await;
        let coherent = health.and_then(|health| health["coherent"].as_bool());
        let event = EventKind::HealthCheck { coherent };
        shared.recorder.record_since(began, Some(node), event);
        wait(&mut running, HEALTH_CHECK_INTERVAL).await;
    }
}

/// Sends revocations at random nodes, without waiting for the previous ones.
async fn revoke_loop(shared: Arc<LoadState>, mut rng: Rng) {
    let mut running = shared.running.subscribe();
    let mut in_flight = JoinSet::new();
    while *running.borrow_and_update() {
        let pause = shared.revoke_pause_micros.load(Ordering::Relaxed);
        if pause > 0 {
            let shared = Arc::clone(&shared);
            let node = rng.below(shared.clients.len());
            let mut rng = Rng::new(rng.next_u64(), &[]);
            in_flight.spawn(async move {
                revoke_one(&shared, node, &mut rng).await;
            });
        }
        while in_flight.try_join_next().is_some() {}
        let pause = if pause > 0 { pause } else { IDLE_PAUSE_MICROS };
        wait(&mut running, Duration::from_micros(pause)).await;
    }
    in_flight.join_all().await;
}

async fn revoke_one(shared: &Arc<LoadState>, node: usize, rng: &mut Rng) -> (TokenId, ReceiptState) {
    let (scope, token, body) = shared.tokens.pick_victim(rng);
    while shared.tokens.valid_count() < MIN_VALID_TOKENS {
        shared.tokens.add_user().await;
    }
    let encoded = shared.tokens.encoded(token);
    let began = Instant::now();
    for node in 0..shared.clients.len() {
        // The task ends by itself, so nothing awaits it.
        tokio::spawn(poll_until_revoked(
            Arc::clone(shared),
            node,
            token,
            Arc::clone(&encoded),
        ));
    }
    let receipt = shared.clients[node].revoke(&body).await;
    let event = EventKind::Revoke { scope, receipt };
    shared.recorder.record_since(began, Some(node), event);
    (token, receipt)
}

/// Verifies a token at a node until it is rejected as revoked, with growing pauses.
async fn poll_until_revoked(shared: Arc<LoadState>, node: usize, token: TokenId, encoded: Arc<str>) {
    let mut running = shared.running.subscribe();
    let began = Instant::now();
    let mut pause = FIRST_POLL_PAUSE;
    while *running.borrow_and_update() && began.elapsed() < POLL_TIMEOUT {
        if shared.clients[node].verify(token, &encoded, false).await == Decision::Revoked {
            return;
        }
        wait(&mut running, pause).await;
        pause = pause.mul_f64(1.25).min(MAX_POLL_PAUSE);
    }
}

/// Sleeps for `pause`, or until the load is stopped.
async fn wait(running: &mut watch::Receiver<bool>, pause: Duration) {
    let _ = tokio::time::timeout(pause, running.changed()).await;
}
