//! The phases of the benchmark, which are the same for all crates.

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use authmesh_tests::idp_double::{Endpoint, IdpDouble, MockBehavior, RecordedRequest};
use serde_json::json;

use crate::Effort;
use crate::load::{Outcome, Work, carry_out};
use crate::own::{self, Own};
use crate::rival::Rival;

/// Nodes per crate.
pub(crate) const NODES: usize = 64;
/// Concurrent callers per node at the start.
const CALLERS: usize = 64;
/// Time between two calls at one node, in milliseconds.
const EVERY: u64 = 100;
/// Response time of the provider in the second phase. Calls that take half of it count as waiting.
const SLOW: Duration = Duration::from_secs(2);
/// Enough tokens that a node rarely receives the same one twice.
const TOKENS: usize = 5_000;
/// Requests with shorter gaps belong to the same refresh, because all nodes start their timers at about the same time.
const REFRESH_GAP: Duration = Duration::from_secs(8);

/// A crate and its configuration.
#[derive(Clone, Debug)]
pub(crate) enum Subject {
    /// authmesh, with the Redis at this URL or without a cluster.
    Own { redis: Option<String> },
    Rival {
        program: std::path::PathBuf,
        which: &'static str,
    },
}

impl Subject {
    pub(crate) fn all(redis: String, rivals: Option<&Path>) -> Vec<Self> {
        let own = [Some(redis), None].map(|redis| Self::Own { redis });
        let others = ["jwt-authorizer", "jwt-authorizer-1s", "tower-oauth2-resource-server"];
        let rival = |program: &Path, which| Self::Rival {
            program: program.to_owned(),
            which,
        };
        let others = rivals
            .into_iter()
            .flat_map(|program| others.map(|which| rival(program, which)));
        own.into_iter().chain(others).collect()
    }

    pub(crate) fn name(&self) -> &'static str {
        match self {
            Self::Own { redis: Some(_) } => "authmesh with Redis",
            Self::Own { redis: None } => "authmesh without a cluster",
            Self::Rival { which, .. } => match *which {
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
            Self::Own { .. } => 3600.0 / authmesh_core::KeyPolicy::default().soft_lifetime.as_secs_f64(),
            // `jwks_refresh_interval`: 60 s
            Self::Rival { which, .. } if which.starts_with("tower") => 60.0,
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
    pub(crate) key_sets: u64,
    pub(crate) discoveries: u64,
}

impl Calls {
    fn so_far(idp: &IdpDouble) -> Self {
        Self {
            key_sets: idp.jwks_requests(),
            discoveries: idp.discoveries(),
        }
    }

    fn since(idp: &IdpDouble, before: Self) -> Self {
        let now = Self::so_far(idp);
        Self {
            key_sets: now.key_sets - before.key_sets,
            discoveries: now.discoveries - before.discoveries,
        }
    }

    pub(crate) fn all(self) -> u64 {
        self.key_sets + self.discoveries
    }
}

/// The results of one crate.
#[derive(Clone, Debug)]
pub(crate) struct Results {
    pub(crate) subject: Subject,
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
        self.subject.refreshes_per_hour() * self.refresh_calls.unwrap_or(0.0) + self.rotation_calls.all() as f64
    }
}

enum Nodes {
    Own(Vec<Arc<Own>>),
    Rival(Box<Rival>),
}

impl Nodes {
    async fn carry_out(&self, work: &Work) -> Outcome {
        match self {
            Self::Own(nodes) => carry_out(nodes, work).await,
            Self::Rival(rival) => rival.carry_out(work).await,
        }
    }
}

/// Runs all phases.
pub(crate) async fn run(subject: Subject, effort: Effort) -> Results {
    let idp = IdpDouble::start().await;
    idp.headers("Cache-Control: max-age=30\r\n");
    let nodes = match &subject {
        Subject::Own { redis } => Nodes::Own(own::start(NODES, &idp, redis.as_deref()).await),
        Subject::Rival { program, which } => Nodes::Rival(Box::new(Rival::start(program, which, NODES, &idp).await)),
    };

    let token = idp.token("start");
    let start = nodes
        .carry_out(&Work::Burst {
            callers: CALLERS,
            token,
        })
        .await;
    let start_calls = Calls::so_far(&idp);

    idp.behave(MockBehavior::Delayed(SLOW));
    let began = Instant::now();
    let known = load(tokens(&idp), effort.refresh);
    // Some crates fetch keys when the lifetime ends, others when they receive an unknown key. Cause both.
    let (refresh, _) = tokio::join!(nodes.carry_out(&known), async {
        tokio::time::sleep(effort.refresh / 6).await;
        idp.rotate(true);
        let new = first(idp.token("new"), SLOW * 2);
        nodes.carry_out(&new).await
    });
    let refresh_calls = calls_per_refresh(&idp, began);
    idp.behave(MockBehavior::Normal);
    // Pending requests must not count towards the next phase.
    tokio::time::sleep(SLOW).await;

    let before = Calls::so_far(&idp);
    idp.rotate(true);
    let work = first(idp.token("rotated"), effort.rotation);
    let rotation = nodes.carry_out(&work).await;
    let fetches = subject.fetches_unknown_keys();
    let rotation_calls = if fetches {
        Calls::since(&idp, before)
    } else {
        Calls::default()
    };

    let before = Calls::so_far(&idp);
    let garbage = (0..TOKENS)
        .map(|n| idp.token_of_unknown_kid(&format!("unknown-{n}")))
        .collect();
    let work = load(garbage, effort.flood);
    let (flood, flood_rotation) = tokio::join!(nodes.carry_out(&work), async {
        tokio::time::sleep(effort.flood / 3).await;
        idp.rotate(true);
        let work = first(idp.token("during the flood"), effort.flood * 2 / 3);
        nodes.carry_out(&work).await
    });
    let flood_calls = Calls::since(&idp, before);
    Results {
        subject,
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
        every: EVERY,
        slow: millis(SLOW) / 2,
    }
}

fn first(token: String, within: Duration) -> Work {
    Work::First {
        token,
        within: millis(within),
        every: EVERY,
    }
}

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).expect("a short time")
}

fn tokens(idp: &IdpDouble) -> Vec<String> {
    (0..TOKENS)
        .map(|n| idp.token_with(json!({"sub": format!("user-{n}"), "jti": n.to_string()})))
        .collect()
}

/// Returns the number of calls since `since`, divided by the number of refreshes.
fn calls_per_refresh(idp: &IdpDouble, since: Instant) -> Option<f64> {
    let times: Vec<Instant> = idp
        .requests()
        .iter()
        .filter(|request: &&RecordedRequest| request.endpoint != Endpoint::Other && request.at >= since)
        .map(|request| request.at)
        .collect();
    let gaps = times.windows(2).filter(|pair| pair[1] - pair[0] > REFRESH_GAP).count();
    (!times.is_empty()).then(|| times.len() as f64 / (gaps + 1) as f64)
}
