//! Requests and sign-outs at the [workers](crate::workers).

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use authmesh_test_support::client::{Answer, Client, Method, RequestBuilder, http, try_send};
use authmesh_test_support::packages::Service;
use authmesh_test_support::rng::Rng;
use tokio::task::JoinSet;

use super::{HEALTH_CHECK_INTERVAL, LoadState, MAX_IN_FLIGHT, SENSITIVE_SHARE, VERIFY_TIMEOUT, parse_receipt, wait};
use crate::history::{Decision, EventKind, ReceiptState, Recorder, TokenId};

/// A worker gets one request for this many at a node.
const PAUSE_FACTOR: u64 = 2;
const SIGN_OUT_INTERVAL: Duration = Duration::from_secs(3);
/// A sweep sends each worker an even sample of about this many tokens.
const MAX_SWEEP_TOKENS: usize = 1_000;

#[derive(Clone, Debug)]
pub(super) struct WorkerClient {
    /// The worker's number in the history.
    number: usize,
    http: Client,
    address: SocketAddr,
}

impl WorkerClient {
    pub(super) fn new(number: usize, service: &Service, recorder: &Recorder) -> Self {
        let name = service.name.to_owned();
        recorder.record_since(Instant::now(), Some(number), EventKind::Worker { name });
        Self {
            number,
            http: http(),
            address: service.port.address(),
        }
    }

    /// Uses a new connection, because a busy machine can delay a request until the server closes an idle one.
    fn request(&self, method: Method, path: &str) -> RequestBuilder {
        let url = format!("http://{}{path}", self.address);
        self.http.request(method, url).header("connection", "close")
    }

    async fn verify(&self, shared: &LoadState, token: TokenId, sensitive: bool) {
        // `/deny` has `when_blind = "deny"`.
        let request = self.request(Method::GET, if sensitive { "/deny" } else { "/orders" });
        let began = Instant::now();
        let response = try_send(
            request
                .bearer_auth(shared.tokens.encoded(token))
                .timeout(VERIFY_TIMEOUT),
        )
        .await;
        let event = EventKind::Verify {
            token,
            sensitive,
            decision: response.as_ref().map_or(Decision::Unknown, parse_worker_decision),
        };
        shared.recorder.record_since(began, Some(self.number), event);
    }

    /// Caches a random token, signs it out, and sends it again at once.
    async fn sign_out(&self, shared: &LoadState, rng: &mut Rng) {
        let (scope, token, body) = shared.tokens.pick_victim(rng);
        self.verify(shared, token, false).await;
        let began = Instant::now();
        let receipt = match try_send(self.request(Method::POST, "/sign-out").json(&body)).await {
            Ok(response) if response.status == 200 => parse_receipt(&response.json()["receipt"]),
            _ => ReceiptState::Unknown,
        };
        shared
            .recorder
            .record_since(began, Some(self.number), EventKind::Revoke { scope, receipt });
        self.verify(shared, token, false).await;
    }
}

pub(crate) fn parse_worker_decision(response: &Answer) -> Decision {
    match response.status {
        200 => Decision::Accepted,
        401 if response.header("www-authenticate").contains("is revoked") => Decision::Revoked,
        503 => Decision::Unavailable,
        _ => Decision::Refused,
    }
}

pub(super) fn start(shared: &Arc<LoadState>, tasks: &mut JoinSet<()>, seed: u64) {
    for worker in &shared.workers {
        let rng = |task| Rng::new(seed, &[task, worker.number as u64]);
        tasks.spawn(verify_loop(Arc::clone(shared), worker.clone(), rng(6)));
        tasks.spawn(sign_out_loop(Arc::clone(shared), worker.clone(), rng(7)));
        tasks.spawn(health_check_loop(Arc::clone(shared), worker.clone()));
    }
}

async fn verify_loop(shared: Arc<LoadState>, worker: WorkerClient, mut rng: Rng) {
    let mut running = shared.running.subscribe();
    let mut in_flight = JoinSet::new();
    while *running.borrow_and_update() {
        if in_flight.len() < MAX_IN_FLIGHT {
            let token = shared.tokens.pick_for_load(&mut rng);
            let sensitive = rng.sample() < SENSITIVE_SHARE;
            let shared = Arc::clone(&shared);
            let worker = worker.clone();
            in_flight.spawn(async move { worker.verify(&shared, token, sensitive).await });
        }
        while in_flight.try_join_next().is_some() {}
        let pause = PAUSE_FACTOR * shared.verify_pause_micros.load(Ordering::Relaxed);
        wait(&mut running, Duration::from_micros(pause)).await;
    }
    in_flight.join_all().await;
}

async fn sign_out_loop(shared: Arc<LoadState>, worker: WorkerClient, mut rng: Rng) {
    let mut running = shared.running.subscribe();
    while *running.borrow_and_update() {
        if shared.revoke_pause_micros.load(Ordering::Relaxed) > 0 {
            worker.sign_out(&shared, &mut rng).await;
        }
        wait(&mut running, SIGN_OUT_INTERVAL.mul_f64(0.5 + rng.sample())).await;
    }
}

async fn health_check_loop(shared: Arc<LoadState>, worker: WorkerClient) {
    let mut running = shared.running.subscribe();
    while *running.borrow_and_update() {
        let began = Instant::now();
        let status = try_send(worker.request(Method::GET, "/status").timeout(VERIFY_TIMEOUT)).await;
        let coherent = status.ok().and_then(|status| status.json()["coherent"].as_bool());
        shared
            .recorder
            .record_since(began, Some(worker.number), EventKind::HealthCheck { coherent });
        wait(&mut running, HEALTH_CHECK_INTERVAL).await;
    }
}

/// Sends the tokens to each worker.
pub(super) async fn sweep(shared: &Arc<LoadState>) {
    let mut sweepers = JoinSet::new();
    for worker in &shared.workers {
        let shared = Arc::clone(shared);
        let worker = worker.clone();
        sweepers.spawn(async move {
            let tokens = shared.tokens.all();
            for token in tokens.iter().step_by(tokens.len().div_ceil(MAX_SWEEP_TOKENS)) {
                worker.verify(&shared, *token, false).await;
            }
        });
    }
    sweepers.join_all().await;
}
