//! What all requests share: the addresses, a load balancer, and the tally of the current phase.

use std::net::SocketAddr;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use authmesh_test_support::authmesh::ADMIN_TOKEN;
use authmesh_test_support::client::{Answer, Client, Method, RequestBuilder, http, try_send};
use authmesh_test_support::rng::Rng;
use parking_lot::Mutex;

use super::budgets::{Failure, HealthSample, Operation};
use crate::deployment::Deployment;
use crate::history::{EventKind, Recorder};

#[derive(Debug, Default)]
pub(super) struct Tally {
    /// Number of valid requests, without sign-outs.
    pub(super) requests: usize,
    pub(super) sign_out_times: Vec<Duration>,
    pub(super) failures: Vec<Failure>,
    pub(super) health: Vec<HealthSample>,
}

/// Nodes and workers have the same numbers as in the history.
#[derive(Debug)]
pub(super) struct Site {
    pub(super) servers: Range<usize>,
    /// The nodes that embed the SDK.
    pub(super) services: Range<usize>,
    pub(super) workers: Range<usize>,
    pub(super) recorder: Recorder,
    pub(super) http: Client,
    addresses: Vec<SocketAddr>,
    admin_addresses: Vec<SocketAddr>,
    gets_traffic: Vec<AtomicBool>,
    tally: Mutex<Tally>,
}

impl Site {
    pub(super) fn new(deployment: &Deployment, recorder: &Recorder) -> Self {
        let nodes = (0..deployment.spec.nodes).map(|node| deployment.fleet.node(node));
        let workers = deployment.workers.services.iter().map(|worker| worker.port.address());
        let addresses: Vec<SocketAddr> = nodes.clone().map(|node| node.address()).chain(workers).collect();
        Self {
            servers: deployment.spec.servers(),
            services: deployment.spec.embedded_nodes(),
            workers: deployment.spec.nodes..addresses.len(),
            recorder: recorder.clone(),
            http: http(),
            admin_addresses: nodes.map(|node| node.admin_address()).collect(),
            gets_traffic: addresses.iter().map(|_| AtomicBool::new(true)).collect(),
            addresses,
            tally: Mutex::default(),
        }
    }

    pub(super) fn nodes(&self) -> Range<usize> {
        0..self.workers.start
    }

    pub(super) fn targets(&self) -> Range<usize> {
        0..self.workers.end
    }

    pub(super) fn stop_traffic_to(&self, node: usize) {
        self.gets_traffic[node].store(false, Ordering::SeqCst);
    }

    pub(super) fn resume_traffic_to(&self, node: usize) {
        self.gets_traffic[node].store(true, Ordering::SeqCst);
    }

    pub(super) fn gets_traffic(&self, target: usize) -> bool {
        self.gets_traffic[target].load(Ordering::SeqCst)
    }

    /// Picks one of the targets that get traffic. Nothing is ever retried at another one.
    pub(super) fn pick(&self, targets: &Range<usize>, rng: &mut Rng) -> usize {
        let available = targets.clone().filter(|target| self.gets_traffic(*target));
        *rng.choose(&available.collect::<Vec<_>>())
    }

    pub(super) fn request(&self, target: usize, method: Method, path: &str) -> RequestBuilder {
        self.http
            .request(method, format!("http://{}{path}", self.addresses[target]))
    }

    pub(super) fn admin_request(&self, node: usize, method: Method, path: &str) -> RequestBuilder {
        let url = format!("http://{}{path}", self.admin_addresses[node]);
        self.http.request(method, url).bearer_auth(ADMIN_TOKEN)
    }

    /// Counts a valid request that has just ended, and the reason for its failure, if any.
    pub(super) fn count(&self, began: Instant, target: usize, operation: Operation, failure: Option<String>) {
        let mut tally = self.tally.lock();
        if operation.is_sign_out() {
            tally.sign_out_times.push(began.elapsed());
        } else {
            tally.requests += 1;
        }
        tally.failures.extend(failure.map(|reason| Failure {
            during: began..Instant::now(),
            target,
            operation,
            reason,
        }));
    }

    pub(super) fn take_tally(&self) -> Tally {
        std::mem::take(&mut self.tally.lock())
    }

    pub(super) async fn check_health(&self, target: usize) {
        let began = Instant::now();
        let request = if self.workers.contains(&target) {
            self.request(target, Method::GET, "/status")
        } else {
            self.admin_request(target, Method::GET, "/v1/health")
        };
        let Ok(response) = send(request).await.and_then(require_success) else {
            return;
        };

        let health = response.json();
        let coherent = health["coherent"].as_bool();
        self.recorder
            .record_since(began, Some(target), EventKind::HealthCheck { coherent });

        let problems = health["problems"].as_array().into_iter().flatten();
        self.tally.lock().health.push(HealthSample {
            at: began,
            target,
            problems: problems
                .filter_map(|problem| Some(problem["kind"].as_str()?.to_owned()))
                .collect(),
        });
    }
}

pub(super) async fn send(request: RequestBuilder) -> Result<Answer, String> {
    try_send(request)
        .await
        .map_err(|error| format!("{:?}", error.without_url()))
}

pub(super) fn require_success(response: Answer) -> Result<Answer, String> {
    match response.status {
        200..300 => Ok(response),
        status => Err(format!("{status} {}", response.body.trim())),
    }
}
