//! Clocks that show the wrong time.
//!
//! Three nodes embed the SDK. The wall clock of one is 5 min ahead, that of another 5 min behind, and that of the third
//! jumps between both every second. Revocations are sent to all of them.
//!
//! The clocks of Redis and the issuer overrule the wrong ones. So every node accepts a token for its real lifetime, and
//! a revocation covers all earlier tokens. No node becomes blind, because leases are measured with the monotonic clock.

use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use serde_json::json;
use tokio::task::JoinSet;

use super::scenario;
use crate::deployment::ClusterSpec;
use crate::load::NodeClient;
use crate::runner::{RunningScenario, Scenario};
use crate::shift::Shift;

const SKEW_SECS: i64 = 300;
/// The tolerance for a token's `nbf` and `exp`.
const LEEWAY_SECS: u64 = 2;
/// How far a corrected clock can lag: by the time that the response with Redis's clock took.
const MAX_CLOCK_LAG: Duration = Duration::from_millis(500);
/// How long each round keeps verifying tokens. Their lifetimes begin or end within this time.
const WATCH_DURATION: Duration = Duration::from_secs(9);
/// More time than a revocation needs to reach the last node on a busy machine.
const PROPAGATION_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) fn scenarios() -> Vec<Scenario> {
    let spec = || ClusterSpec {
        embedded: 3,
        leeway: LEEWAY_SECS,
        ..ClusterSpec::default()
    };
    vec![scenario!(
        "28",
        "clocks",
        "clocks are 5 min ahead, 5 min behind, or jump",
        "the nodes use the time of Redis and the issuer",
        spec,
        clocks
    )]
}

async fn clocks(scenario: &mut RunningScenario) {
    let began = Instant::now();
    let mut counts = ResponseCounts::default();
    let shifts = [
        Shift::Steady(SKEW_SECS),
        Shift::Steady(-SKEW_SECS),
        Shift::Jumping(SKEW_SECS),
    ];
    for round in 0..shifts.len() {
        let fault = scenario.begin_fault("three clocks are wrong in different ways");
        let mut evidence = Vec::new();
        let mut watchers = JoinSet::new();
        // Node 0 keeps the correct time. The other nodes get each shift in turn.
        for (index, node) in (1..scenario.deployment.spec.nodes).enumerate() {
            let shift = shifts[(index + round) % shifts.len()];
            let node_time = scenario.load.client(node).set_clock(shift).await;
            evidence.extend(node_time.map(|_| format!("node {node}: {shift} s")));
            let tokens = timed_tokens(scenario);
            watchers.spawn(check_lifetimes(scenario.load.client(node).clone(), tokens));
        }
        counts = watchers.join_all().await.into_iter().fold(counts, ResponseCounts::add);
        let are_all_set = evidence.len() == shifts.len();
        scenario.end_fault(
            fault,
            if are_all_set {
                evidence.join("; ")
            } else {
                String::new()
            },
        );
    }
    // In the last round, node 2 is ahead, and nodes 1 and 3 are behind or jump.
    let name = "tokens still accepted after a revocation right after their issue";
    for (nodes, clock_kind) in [([0, 2], "are right or ahead"), ([1, 3], "are behind or jump")] {
        let accepted = revoke_fresh_tokens(scenario, &nodes).await;
        scenario.record_count(&format!("{name}, with clocks that {clock_kind}"), accepted.into(), 0);
    }
    // The clocks stay wrong until the end, and in the final check all nodes must still agree.
    let correct = counts.correct;
    scenario.record_count("tokens refused during their lifetime", counts.false_rejects, 0);
    scenario.record_count("tokens accepted outside their lifetime", counts.false_accepts, 0);
    scenario.check(correct > 1_000, "load", || {
        format!("only {correct} answers at the limits of a lifetime")
    });
    scenario.record_duration(
        "blind during the fault",
        scenario.blind_for(began),
        Some(Duration::ZERO),
    );
    let findings = scenario.findings_since(began);
    scenario.check(findings.revocations > 50, "load", || {
        format!("only {} revocations", findings.revocations)
    });
    let p99 = findings.propagation_at(0.99).unwrap_or_default();
    scenario.record_duration("from the request to the last node, p99", p99, None);
}

/// Issues 20 tokens and revokes them at once, through these nodes in turn. Returns how many of them the node with the
/// correct clock still accepts.
async fn revoke_fresh_tokens(scenario: &RunningScenario, nodes: &[usize]) -> u32 {
    let idp = &scenario.deployment.idps[0];
    let reference_node = scenario.load.client(0);
    let mut accepted_tokens = Vec::new();
    for number in 0..20 {
        let node = nodes[number % nodes.len()];
        let name = format!("fresh-{}-{number}", nodes[0]);
        let token = idp.token(&name);
        // Puts the token into the reference node's cache.
        reference_node.status(&token).await;
        let body = json!({"issuer": idp.issuer(), "subject": name});
        scenario.load.client(node).revoke(&body).await;
        accepted_tokens.push(token);
    }
    let revoked_at = Instant::now();
    while !accepted_tokens.is_empty() && revoked_at.elapsed() < PROPAGATION_TIMEOUT {
        for token in std::mem::take(&mut accepted_tokens) {
            if reference_node.status(&token).await != 401 {
                accepted_tokens.push(token);
            }
        }
        scenario.wait(Duration::from_millis(20)).await;
    }
    accepted_tokens.len().try_into().unwrap_or(u32::MAX)
}

#[derive(Clone, Debug)]
struct TimedToken {
    token: String,
    nbf: u64,
    exp: u64,
}

impl TimedToken {
    fn is_valid_at(&self, now: u64) -> bool {
        (self.nbf - LEEWAY_SECS..self.exp + LEEWAY_SECS).contains(&now)
    }
}

/// Tokens whose lifetime begins or ends during the test.
fn timed_tokens(scenario: &RunningScenario) -> Vec<TimedToken> {
    let now = real_time().as_secs();
    // `nbf` and `exp`, in seconds from now.
    let lifetimes = [(2, 5), (4, 7), (0, 3), (5, 600)];
    let tokens = lifetimes.map(|(from, to)| (now + from, now + to));
    let issue_token = |(nbf, exp)| {
        let claims = json!({"iat": now, "nbf": nbf, "exp": exp});
        let token = scenario.deployment.idps[0].token_with(claims);
        TimedToken { token, nbf, exp }
    };
    tokens.map(issue_token).into()
}

/// Counts responses near the start or end of a token's lifetime.
#[derive(Clone, Copy, Debug, Default)]
struct ResponseCounts {
    false_rejects: u64,
    false_accepts: u64,
    correct: u64,
}

impl ResponseCounts {
    fn add(self, other: Self) -> Self {
        Self {
            false_rejects: self.false_rejects + other.false_rejects,
            false_accepts: self.false_accepts + other.false_accepts,
            correct: self.correct + other.correct,
        }
    }
}

/// Verifies tokens at a node repeatedly, and checks each response against the real time.
async fn check_lifetimes(node: NodeClient, tokens: Vec<TimedToken>) -> ResponseCounts {
    let began = Instant::now();
    let mut counts = ResponseCounts::default();
    while began.elapsed() < WATCH_DURATION {
        for token in &tokens {
            let sent_at = real_time() - MAX_CLOCK_LAG;
            let status = node.status(&token.token).await;
            // The node may have decided at any second between request and response.
            let seconds = sent_at.as_secs()..=real_time().as_secs();
            let validity: Vec<bool> = seconds.map(|second| token.is_valid_at(second)).collect();
            match status {
                200 if !validity.contains(&true) => counts.false_accepts += 1,
                401 if !validity.contains(&false) => counts.false_rejects += 1,
                200 | 401 => counts.correct += 1,
                _ => {}
            }
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    counts
}

fn real_time() -> Duration {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default()
}
