//! The phases of the benchmark, which are the same for all crates.

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use authmesh_test_support::mock_provider::{Endpoint, MockBehavior, MockProvider, Request};
use serde_json::json;

use crate::RunSize;
use crate::load::{Outcome, Work, execute};
use crate::own::{self, AuthmeshNode};
use crate::rival::Rival;

/// Nodes per crate.
pub(crate) const NODES: usize = 64;
/// Concurrent callers per node at the start.
const CALLERS_PER_NODE: usize = 64;
/// Time between two calls at one node, in milliseconds.
const CALL_INTERVAL_MILLIS: u64 = 100;
/// Response time of the provider in the second phase. Calls that take half of it count as waiting.
const PROVIDER_DELAY: Duration = Duration::from_secs(2);
/// Enough tokens that a node rarely receives the same one twice.
const TOKENS: usize = 5_000;
/// Requests with shorter gaps belong to the same refresh, because all nodes start their timers at about the same time.
const REFRESH_GAP: Duration = Duration::from_secs(8);

/// A crate and its configuration.
#[derive(Clone, Debug)]
pub(crate) enum Candidate {
    /// authmesh, with the Redis at this URL or without a cluster.
    Authmesh { redis: Option<String> },
    Rival {
        program: std::path::PathBuf,
        crate_name: &'static str,
    },
}

impl Candidate {
    pub(crate) fn all(redis: String, rivals: Option<&Path>) -> Vec<Self> {
        let own = [Some(redis), None].map(|redis| Self::Authmesh { redis });
        let others = ["jwt-authorizer", "jwt-authorizer-1s", "tower-oauth2-resource-server"];
        let rival = |program: &Path, crate_name| Self::Rival {
            program: program.to_owned(),
            crate_name,
        };
        let others = rivals
            .into_iter()
            .flat_map(|program| others.map(|crate_name| rival(program, crate_name)));
        own.into_iter().chain(others).collect()
    }

    pub(crate) fn name(&self) -> &'static str {
        match self {
            Self::Authmesh { redis: Some(_) } => "authmesh with Redis",
            Self::Authmesh { redis: None } => "authmesh without a cluster",
            Self::Rival { crate_name, .. } => match *crate_name {
                "jwt-authorizer" => "jwt-authorizer 0.15",
                "jwt-authorizer-1s" => "jwt-authorizer 0.15, refresh_interval 1 s",
                _ => "tower-oauth2-resource-server 0.12",
            },
        }
    }

    /// Returns the number of key refreshes per hour with default settings.
    fn refreshes_per_hour(&self) -> f64 {
        match self {
            // `KeyPolicy::soft_lifetime`
            Self::Authmesh { .. } => 3600.0 / authmesh_core::KeyPolicy::default().soft_lifetime.as_secs_f64(),
            // `jwks_refresh_interval`: 60 s
            Self::Rival { crate_name, .. } if crate_name.starts_with("tower") => 60.0,
            // `RefreshStrategy::KeyNotFound`
            Self::Rival { .. } => 0.0,
        }
    }

    /// Whether unknown keys cause a fetch. Otherwise, nodes only learn about a rotation by the next refresh, without
    /// further calls.
    fn fetches_unknown_keys(&self) -> bool {
        !self.name().starts_with("tower")
    }
}

/// Numbers of requests to a provider.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Calls {
    pub(crate) jwks: u64,
    pub(crate) discoveries: u64,
}

impl Calls {
    fn so_far(idp: &MockProvider) -> Self {
        Self {
            jwks: idp.jwks_requests(),
            discoveries: idp.discoveries(),
        }
    }

    fn since(idp: &MockProvider, before: Self) -> Self {
        let now = Self::so_far(idp);
        Self {
            jwks: now.jwks - before.jwks,
            discoveries: now.discoveries - before.discoveries,
        }
    }

    pub(crate) fn all(self) -> u64 {
        self.jwks + self.discoveries
    }
}

/// The results of one crate.
#[derive(Clone, Debug)]
pub(crate) struct Results {
    pub(crate) candidate: Candidate,
    pub(crate) start: Outcome,
    pub(crate) start_calls: Calls,
    pub(crate) refresh: Outcome,
    /// Calls per refresh, if there was one.
    pub(crate) refresh_calls: Option<f64>,
    pub(crate) rotation: Outcome,
    /// Calls that the rotation caused in addition to refreshes.
    pub(crate) rotation_calls: Calls,
    pub(crate) flood: Outcome,
    pub(crate) flood_calls: Calls,
    pub(crate) flood_rotation: Outcome,
}

impl Results {
    /// Calculates the calls in an hour with one rotation.
    pub(crate) fn calls_per_hour(&self) -> f64 {
        self.candidate.refreshes_per_hour() * self.refresh_calls.unwrap_or(0.0) + self.rotation_calls.all() as f64
    }
}

enum Nodes {
    Authmesh(Vec<Arc<AuthmeshNode>>),
    Rival(Box<Rival>),
}

impl Nodes {
    async fn execute(&self, work: &Work) -> Outcome {
        match self {
            Self::Authmesh(nodes) => execute(nodes, work).await,
            Self::Rival(rival) => rival.execute(work).await,
        }
    }
}

/// Runs all phases.
pub(crate) async fn run(candidate: Candidate, run_size: RunSize) -> Results {
    let idp = MockProvider::start().await;
    idp.headers("Cache-Control: max-age=30\r\n");
    let nodes = match &candidate {
        Candidate::Authmesh { redis } => Nodes::Authmesh(own::start(NODES, &idp, redis.as_deref()).await),
        Candidate::Rival { program, crate_name } => {
            Nodes::Rival(Box::new(Rival::start(program, crate_name, NODES, &idp).await))
        }
    };

    let token = idp.token("start");
    let start = nodes
        .execute(&Work::Burst {
            callers: CALLERS_PER_NODE,
            token,
        })
        .await;
    let start_calls = Calls::so_far(&idp);

    idp.behave(MockBehavior::Delayed(PROVIDER_DELAY));
    let began = Instant::now();
    let known = load(tokens(&idp), run_size.refresh);
    // Some crates fetch keys when the lifetime ends, others when they receive an unknown key. Cause both.
    let (refresh, _) = tokio::join!(nodes.execute(&known), async {
        tokio::time::sleep(run_size.refresh / 6).await;
        idp.rotate(true);
        let new = until_accepted(idp.token("new"), PROVIDER_DELAY * 2);
        nodes.execute(&new).await
    });
    let refresh_calls = calls_per_refresh(&idp, began);
    idp.behave(MockBehavior::Normal);
    // Pending requests must not count towards the next phase.
    tokio::time::sleep(PROVIDER_DELAY).await;

    let before = Calls::so_far(&idp);
    idp.rotate(true);
    let work = until_accepted(idp.token("rotated"), run_size.rotation);
    let rotation = nodes.execute(&work).await;
    let fetches = candidate.fetches_unknown_keys();
    let rotation_calls = if fetches {
        Calls::since(&idp, before)
    } else {
        Calls::default()
    };

    let before = Calls::so_far(&idp);
    let garbage = (0..TOKENS)
        .map(|n| idp.token_of_unknown_kid(&format!("unknown-{n}")))
        .collect();
    let work = load(garbage, run_size.flood);
    let (flood, flood_rotation) = tokio::join!(nodes.execute(&work), async {
        tokio::time::sleep(run_size.flood / 3).await;
        idp.rotate(true);
        let work = until_accepted(idp.token("during the flood"), run_size.flood * 2 / 3);
        nodes.execute(&work).await
    });
    let flood_calls = Calls::since(&idp, before);
    Results {
        candidate,
        start,
        start_calls,
        refresh,
        refresh_calls,
        rotation,
        rotation_calls,
        flood,
        flood_calls,
        flood_rotation,
    }
}

fn load(tokens: Vec<String>, time: Duration) -> Work {
    Work::Load {
        tokens,
        millis: millis(time),
        interval_millis: CALL_INTERVAL_MILLIS,
        slow: millis(PROVIDER_DELAY) / 2,
    }
}

fn until_accepted(token: String, timeout: Duration) -> Work {
    Work::UntilAccepted {
        token,
        timeout_millis: millis(timeout),
        interval_millis: CALL_INTERVAL_MILLIS,
    }
}

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).expect("a short time")
}

fn tokens(idp: &MockProvider) -> Vec<String> {
    (0..TOKENS)
        .map(|n| idp.token_with(json!({"sub": format!("user-{n}"), "jti": n.to_string()})))
        .collect()
}

/// Returns the number of calls since `since`, divided by the number of refreshes.
fn calls_per_refresh(idp: &MockProvider, since: Instant) -> Option<f64> {
    let times: Vec<Instant> = idp
        .requests()
        .iter()
        .filter(|request: &&Request| request.endpoint() != Endpoint::Other && request.at >= since)
        .map(|request| request.at)
        .collect();
    let gaps = times.windows(2).filter(|pair| pair[1] - pair[0] > REFRESH_GAP).count();
    (!times.is_empty()).then(|| times.len() as f64 / (gaps + 1) as f64)
}
