//! Checks a [`history`](crate::history) against the guarantees of authmesh. All times are microseconds since the
//! scenario began.
//!
//! | rule | violated if |
//! | --- | --- |
//! | `revoked` | a coherent node accepts a token more than [`Bounds::max_staleness`] after a durable revocation |
//! | `revoked` | any node accepts a revoked token after the cluster has recovered |
//! | `origin` | the node to which a revocation was submitted accepts the token afterwards |
//! | `regression` | a node accepts a token that it has rejected as revoked |
//! | `never-issued` | a node accepts a token that was never validly issued |
//! | `wronged` | a node rejects a valid token that was not revoked |
//! | `blind-sensitive` | a blind node accepts a token on a sensitive route |
//! | `disagreement` | nodes disagree about a token after the cluster has recovered |
//! | `stale-record` | a node returns an old record more than [`Bounds::max_staleness`] after a committed change |
//! | `stale-record` | a node returns an old record after its own change, or after the cluster has recovered |
//!
//! The same rules apply to a worker that uses a package, with these differences:
//!
//! - Its responses do not show whether it is blind. So `revoked` applies to every response on a sensitive route, and to
//!   all responses after its status has said "coherent" later than the bound.
//! - It passes on the rejection of a node that is ahead of the others, and it outlives a node that loses an uncommitted
//!   revocation. So its rejections count neither for `regression` nor for `disagreement`.

mod records;
#[cfg(test)]
mod tests;
mod workers;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use self::workers::Workers;
pub use self::workers::failover_time;
use crate::history::{Decision, Event, EventKind, ReceiptState, Scope, TokenId, micros};

/// Violations listed per rule. The rest are only counted.
const MAX_LISTED: usize = 5;

/// A revocation's propagation time is measured only if every node was queried this soon after the revocation.
const MAX_FIRST_CHECK_MICROS: u64 = 250_000;

#[derive(Clone, Copy, Debug)]
pub struct Bounds {
    /// How long after a committed revocation a node may still accept the token without reporting that it is blind. The
    /// same bound applies to old versions of a record.
    pub max_staleness: Duration,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Violation {
    /// The rule, as in the table above.
    pub rule: String,
    /// A description for the report.
    pub what: String,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Findings {
    pub violations: Vec<Violation>,
    #[serde(rename = "questions")]
    pub verifications: usize,
    /// Requests to a running node that got 503 or no response. Counts valid tokens on routes that are not sensitive,
    /// and reads of cached database records.
    pub errors: usize,
    /// Tokens accepted by nodes that reported that they were blind.
    pub blind: usize,
    /// Requests with valid tokens on sensitive routes that got 503 or no response from a running node.
    pub withheld: usize,
    /// Like `errors`, at the workers.
    #[serde(default)]
    pub worker_errors: usize,
    /// When a worker gave a valid token no verdict on any route, or ran a sign-out that was not committed.
    #[serde(skip)]
    pub worker_failures: Vec<RangeInclusive<u64>>,
    /// Committed revocations that workers sent.
    #[serde(default)]
    pub worker_sign_outs: usize,
    /// Committed revocations.
    pub revocations: usize,
    /// Completed changes of database records that the nodes cache.
    #[serde(default)]
    pub changes: usize,
    /// For each measured revocation: (the time until the last node rejected the token, the start of the revocation's
    /// request). In microseconds, fastest first.
    pub propagation: Vec<(u64, u64)>,
    /// The longest time after a committed revocation at which a node still accepted the token, blind or not. In
    /// microseconds.
    pub oldest_stale: u64,
}

impl Findings {
    /// A quantile of the propagation times: 0.5 is the median. `None` if none was measured.
    pub fn propagation_at(&self, fraction: f64) -> Option<Duration> {
        quantile(&self.propagation, fraction).map(|(time, _)| Duration::from_micros(time))
    }
}

/// A quantile of values in ascending order.
pub fn quantile<T: Copy>(values: &[T], fraction: f64) -> Option<T> {
    #[allow(
        clippy::cast_precision_loss,
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss
    )]
    let rank = (values.len() as f64 * fraction).ceil() as usize;
    values.get(rank.max(1) - 1).copied()
}

#[derive(Clone, Copy)]
struct IssuedToken {
    subject: u32,
    session: u32,
    /// Whether the token was validly issued: not forged, expired or for another service.
    is_good: bool,
    issued_at: u64,
}

struct VerifyRequest {
    from: u64,
    to: u64,
    node: usize,
    sensitive: bool,
    decision: Decision,
}

#[derive(Clone, Copy)]
struct Revocation {
    from: u64,
    to: u64,
    node: usize,
    receipt: ReceiptState,
}

impl Revocation {
    fn is_committed(&self) -> bool {
        matches!(self.receipt, ReceiptState::Committed | ReceiptState::SingleCopy)
    }
}

pub fn check(history: &[Event], bounds: &Bounds) -> Findings {
    let mut findings = Findings::default();
    let mut violations = ViolationLog::default();
    let downtimes = Downtimes::from_history(history);
    let workers = Workers::from_history(history);
    let recovered_at = history
        .iter()
        .find(|event| event.what == EventKind::Recovered)
        .map(|event| event.from);
    let tokens = tokens(history);
    let mut requests_by_token: BTreeMap<TokenId, Vec<VerifyRequest>> = BTreeMap::new();
    for event in history {
        if let EventKind::Verify {
            token,
            sensitive,
            decision,
        } = event.what
            && let Some(node) = event.node
        {
            requests_by_token.entry(token).or_default().push(VerifyRequest {
                from: event.from,
                to: event.to,
                node,
                sensitive,
                decision,
            });
        }
    }
    let revocations = revocations(history, &tokens);
    let mut revocations_by_token: BTreeMap<TokenId, Vec<Revocation>> = BTreeMap::new();
    for (revocation, token_ids) in &revocations {
        findings.revocations += usize::from(revocation.is_committed());
        if workers.contains(revocation.node) {
            if revocation.is_committed() {
                findings.worker_sign_outs += 1;
            } else {
                findings.worker_failures.push(revocation.from..=revocation.to);
            }
        }
        for token in token_ids {
            revocations_by_token.entry(*token).or_default().push(*revocation);
        }
    }
    for (id, requests) in &mut requests_by_token {
        requests.sort_by_key(|request| request.from);
        findings.verifications += requests.len();
        let Some(token) = tokens.get(id) else { continue };
        let revocations = revocations_by_token.get(id).map(Vec::as_slice).unwrap_or_default();
        let mut checker = TokenChecker {
            id: *id,
            token,
            revocations,
            bounds,
            recovered_at,
            downtimes: &downtimes,
            workers: &workers,
            findings: &mut findings,
            violations: &mut violations,
        };
        requests.iter().for_each(|request| checker.check(request));
        checker.check_regressions(requests);
        checker.check_agreement(requests);
    }
    // The load polls only nodes, and only after a revocation at a node.
    for (revocation, token_ids) in revocations
        .iter()
        .filter(|(revocation, _)| !workers.contains(revocation.node))
    {
        let requests = token_ids.iter().filter_map(|token| requests_by_token.get(token));
        let requests = requests.flatten().filter(|request| !workers.contains(request.node));
        findings
            .propagation
            .extend(propagation_time(revocation, requests).map(|time| (time, revocation.from)));
    }
    let records = records::RecordChecker {
        bounds,
        recovered_at,
        downtimes: &downtimes,
    };
    records.check(history, &mut findings, &mut violations);
    findings.propagation.sort_unstable();
    findings.violations = violations.into_violations();
    findings
}

/// The time until the last node rejected a token covered by a revocation. `None` if some node got its first request too
/// late to tell.
fn propagation_time<'a>(revocation: &Revocation, requests: impl Iterator<Item = &'a VerifyRequest>) -> Option<u64> {
    // For each node: when its first request was sent, and when its first rejection arrived.
    let mut nodes: BTreeMap<usize, (u64, Option<u64>)> = BTreeMap::new();
    for request in requests.filter(|request| request.from >= revocation.from) {
        let (first_request, rejected_at) = nodes.entry(request.node).or_insert((u64::MAX, None));
        *first_request = request.from.min(*first_request);
        if request.decision == Decision::Revoked {
            *rejected_at = Some(rejected_at.map_or(request.to, |earlier| earlier.min(request.to)));
        }
    }
    let is_measurable = nodes
        .values()
        .all(|(first_request, _)| first_request - revocation.from < MAX_FIRST_CHECK_MICROS);
    let latest = nodes.into_values().filter_map(|(_, rejected_at)| rejected_at).max();
    latest.filter(|_| is_measurable).map(|latest| latest - revocation.from)
}

/// Checks all responses about one token.
struct TokenChecker<'a> {
    id: TokenId,
    token: &'a IssuedToken,
    revocations: &'a [Revocation],
    bounds: &'a Bounds,
    /// When the cluster was healthy again after the last fault; `None` if the history ends earlier.
    recovered_at: Option<u64>,
    downtimes: &'a Downtimes,
    workers: &'a Workers<'a>,
    findings: &'a mut Findings,
    violations: &'a mut ViolationLog,
}

impl TokenChecker<'_> {
    fn check(&mut self, request: &VerifyRequest) {
        let VerifyRequest {
            from,
            to,
            node,
            sensitive,
            decision,
        } = *request;
        let is_accepted = matches!(decision, Decision::Accepted | Decision::AcceptedBlind);
        self.findings.blind += usize::from(decision == Decision::AcceptedBlind);
        if is_accepted && !self.token.is_good {
            self.violations.add("never-issued", || {
                format!(
                    "{} accepted token {} at {}",
                    self.workers.describe(node),
                    self.id,
                    seconds(from)
                )
            });
        }
        if decision == Decision::AcceptedBlind && sensitive {
            self.violations.add("blind-sensitive", || {
                format!("node {node} accepted token {} at {}", self.id, seconds(from))
            });
        }
        if is_accepted {
            self.check_not_late(request);
        }
        // A revocation that was sent before the response arrived may have caused a rejection.
        let is_valid = self.token.is_good && self.revocations.iter().all(|revocation| revocation.from > to);
        if is_valid && matches!(decision, Decision::Refused | Decision::Revoked) {
            self.violations.add("wronged", || {
                format!(
                    "{} refused token {}, which was not revoked, at {}",
                    self.workers.describe(node),
                    self.id,
                    seconds(from)
                )
            });
        }
        let is_undecided =
            matches!(decision, Decision::Unavailable | Decision::Unknown) && !self.downtimes.overlaps(node, from, to);
        if is_valid && is_undecided && self.workers.contains(node) {
            self.findings.worker_errors += usize::from(!sensitive);
            self.findings.worker_failures.push(to..=to);
        } else if is_valid && is_undecided {
            let counter = if sensitive {
                &mut self.findings.withheld
            } else {
                &mut self.findings.errors
            };
            *counter += 1;
        }
    }

    /// Checks that a node did not accept the token too long after a revocation.
    fn check_not_late(&mut self, request: &VerifyRequest) {
        let VerifyRequest {
            from, node, decision, ..
        } = *request;
        let bound = micros(self.bounds.max_staleness);
        let coherent_at = if self.workers.contains(node) && !request.sensitive {
            self.workers.last_coherent(node, from)
        } else {
            (decision == Decision::Accepted).then_some(from)
        };
        for revocation in self.revocations {
            let delay = from.saturating_sub(revocation.to);
            let describe = || {
                let [acceptor, revoker] = [node, revocation.node].map(|number| self.workers.describe(number));
                format!(
                    "{acceptor} accepted token {} at {}, {} after {revoker} had committed its revocation ({decision:?})",
                    self.id,
                    seconds(from),
                    seconds(delay)
                )
            };
            if revocation.is_committed() && from > revocation.to {
                self.findings.oldest_stale = self.findings.oldest_stale.max(delay);
                // The bound does not apply to `SingleCopy`: only one server has the revocation, and it may be cut off.
                let is_late =
                    coherent_at > Some(revocation.to + bound) && revocation.receipt == ReceiptState::Committed;
                if is_late || self.recovered_at.is_some_and(|recovered_at| from > recovered_at) {
                    self.violations.add("revoked", describe);
                    continue;
                }
            }
            let is_at_revoking_node = revocation.node == node
                && from > revocation.to
                && !self.downtimes.was_killed(node, revocation.from, from);
            if is_at_revoking_node && !matches!(revocation.receipt, ReceiptState::Refused | ReceiptState::Unknown) {
                self.violations.add("origin", describe);
            }
        }
    }

    /// Finds nodes that forgot a revocation. A killed process may forget one that was never committed.
    fn check_regressions(&mut self, requests: &[VerifyRequest]) {
        let is_committed = self.revocations.iter().any(Revocation::is_committed);
        let mut rejected_since: BTreeMap<usize, u64> = BTreeMap::new();
        for request in requests {
            match request.decision {
                Decision::Revoked if !self.workers.contains(request.node) => {
                    rejected_since.entry(request.node).or_insert(request.to);
                }
                Decision::Accepted | Decision::AcceptedBlind => {
                    let Some(since) = rejected_since.get(&request.node).filter(|since| **since < request.from) else {
                        continue;
                    };
                    if is_committed || !self.downtimes.was_killed(request.node, *since, request.from) {
                        self.violations.add("regression", || {
                            let node = request.node;
                            let at = seconds(request.from);
                            format!(
                                "node {node} refused token {} at {} as revoked, and accepted it at {at}",
                                self.id,
                                seconds(*since)
                            )
                        });
                    }
                }
                _ => {}
            }
        }
    }

    /// Once the cluster has recovered, nodes must agree even about a revocation whose request got no response.
    fn check_agreement(&mut self, requests: &[VerifyRequest]) {
        let Some(recovered_at) = self.recovered_at else { return };
        let mut accepting = BTreeSet::new();
        let mut rejecting = BTreeSet::new();
        for request in requests.iter().filter(|request| request.from > recovered_at) {
            match request.decision {
                Decision::Accepted | Decision::AcceptedBlind => accepting.insert(request.node),
                Decision::Revoked if !self.workers.contains(request.node) => rejecting.insert(request.node),
                _ => continue,
            };
        }
        if !accepting.is_empty() && !rejecting.is_empty() {
            self.violations.add("disagreement", || {
                format!(
                    "nodes {accepting:?} accept token {}, but nodes {rejecting:?} refuse it as revoked",
                    self.id
                )
            });
        }
    }
}

/// The periods in which the suite had stopped or killed a node, as `(node, start, end, was_killed)`.
struct Downtimes(Vec<(usize, u64, u64, bool)>);

impl Downtimes {
    fn from_history(history: &[Event]) -> Self {
        let downtime = |event: &Event| match event.what {
            EventKind::Down { killed } => Some((event.node?, event.from, event.to, killed)),
            _ => None,
        };
        Self(history.iter().filter_map(downtime).collect())
    }

    fn overlaps(&self, node: usize, from: u64, to: u64) -> bool {
        self.0
            .iter()
            .any(|(down_node, start, end, _)| *down_node == node && *start <= to && from <= *end)
    }

    fn was_killed(&self, node: usize, from: u64, to: u64) -> bool {
        let is_kill_in_range = |(down_node, start, _, killed): &(usize, u64, u64, bool)| {
            *killed && *down_node == node && *start >= from && *start <= to
        };
        self.0.iter().any(is_kill_in_range)
    }
}

fn tokens(history: &[Event]) -> BTreeMap<TokenId, IssuedToken> {
    let issued = history.iter().filter_map(|event| match event.what {
        EventKind::Issued {
            token,
            subject,
            session,
            good,
        } => Some((
            token,
            IssuedToken {
                subject,
                session,
                is_good: good,
                issued_at: event.to,
            },
        )),
        _ => None,
    });
    issued.collect()
}

/// All revocations that may have taken effect, with the tokens that they cover.
fn revocations(history: &[Event], tokens: &BTreeMap<TokenId, IssuedToken>) -> Vec<(Revocation, Vec<TokenId>)> {
    let mut by_subject: BTreeMap<u32, Vec<TokenId>> = BTreeMap::new();
    for (id, token) in tokens {
        by_subject.entry(token.subject).or_default().push(*id);
    }
    let mut revocations = Vec::new();
    for event in history {
        let (EventKind::Revoke { scope, receipt }, Some(node)) = (&event.what, event.node) else {
            continue;
        };
        if matches!(receipt, ReceiptState::Refused | ReceiptState::Busy) {
            continue;
        }
        let (subject, session, token_id) = match *scope {
            Scope::Subject(subject) => (Some(subject), None, None),
            Scope::Session(subject, session) => (Some(subject), Some(session), None),
            Scope::Token(token_id) => (tokens.get(&token_id).map(|token| token.subject), None, Some(token_id)),
        };
        let covers = |id: &TokenId| {
            let token = &tokens[id];
            token.issued_at <= event.from
                && session.is_none_or(|session| token.session == session)
                && token_id.is_none_or(|token_id| *id == token_id)
        };
        let subject_tokens = subject.and_then(|subject| by_subject.get(&subject));
        let token_ids = subject_tokens.into_iter().flatten().copied().filter(covers).collect();
        let revocation = Revocation {
            from: event.from,
            to: event.to,
            node,
            receipt: *receipt,
        };
        revocations.push((revocation, token_ids));
    }
    revocations
}

/// For each rule: the first few messages, and the total number of violations.
#[derive(Default)]
struct ViolationLog(BTreeMap<&'static str, (Vec<String>, usize)>);

impl ViolationLog {
    fn add(&mut self, rule: &'static str, describe: impl FnOnce() -> String) {
        let (messages, count) = self.0.entry(rule).or_default();
        *count += 1;
        if messages.len() < MAX_LISTED {
            messages.push(describe());
        }
    }

    fn into_violations(self) -> Vec<Violation> {
        let mut violations = Vec::new();
        for (rule, (messages, count)) in self.0 {
            let omitted = count - messages.len();
            let summary = (omitted > 0).then(|| format!("and {omitted} more"));
            violations.extend(messages.into_iter().chain(summary).map(|what| Violation {
                rule: rule.to_owned(),
                what,
            }));
        }
        violations
    }
}

fn seconds(micros: u64) -> String {
    format!("{}.{:03} s", micros / 1_000_000, micros / 1_000 % 1_000)
}
