//! Finds the clients, issuers and user agents that cause L1 misses, and gives advice.
//!
//! Memory is bounded, because [`TopKeys`] keeps only the most frequent names. Only valid tokens count, so that no one
//! can fill the tables with made-up names.

mod advice;
mod distinct;
mod heaviest;

use std::collections::BTreeMap;
use std::hash::{BuildHasher as _, RandomState};
use std::time::Duration;

use authmesh_proto::time::{Moment, Now, Unix};
use parking_lot::Mutex;
use serde::Serialize;

use self::advice::Advice;
use self::distinct::DistinctCounter;
use self::heaviest::TopKeys;
use crate::base::reports::without_tokens;
use crate::verify::verdict::Verdict;

/// Misses are counted in periods of this length. A report covers the current period and the previous one.
const PERIOD: Duration = Duration::from_secs(30 * 60);
const MAX_NAME_CHARS: usize = 160;
/// A token that is first used this soon after its `iat` was probably fetched for that call.
const JUST_ISSUED_SECONDS: Unix = 10;
/// Tokens with a shorter lifetime are rarely used twice.
const SHORT_LIFETIME_SECONDS: Unix = 60;

/// Statistics about the tokens of one client or issuer.
#[derive(Debug, Clone, Default)]
struct Tally {
    /// L1 hits, estimated from a sample.
    hits: u64,
    /// Number of misses that came from followers, whose hits the node does not see.
    follower_misses: u64,
    /// Number of tokens that were verified just after they were issued.
    just_issued: u64,
    /// Number of tokens with a lifetime below [`SHORT_LIFETIME_SECONDS`].
    short_lived: u64,
    /// The sum of the tokens' lifetimes, in seconds.
    lifetime_sum: u64,
    users: DistinctCounter,
}

impl Tally {
    fn add_token(&mut self, just_issued: bool, lifetime: Option<u64>, user_hash: Option<u64>) {
        self.just_issued += u64::from(just_issued);
        self.short_lived += u64::from(lifetime.is_some_and(|lifetime| lifetime < SHORT_LIFETIME_SECONDS));
        self.lifetime_sum += lifetime.unwrap_or_default();
        if let Some(user_hash) = user_hash {
            self.users.add(user_hash);
        }
    }

    fn merge(&mut self, other: &Self) {
        self.hits += other.hits;
        self.follower_misses += other.follower_misses;
        self.just_issued += other.just_issued;
        self.short_lived += other.short_lived;
        self.lifetime_sum += other.lifetime_sum;
        self.users.merge(&other.users);
    }
}

/// A client ID and its issuer.
type ClientKey = (Box<str>, Box<str>);

#[derive(Debug, Default)]
struct PeriodTables {
    misses: u64,
    /// The sums of the followers' reports, which name no client.
    reported_hits: u64,
    reported_misses: u64,
    /// The distinct tokens among the misses.
    tokens: DistinctCounter,
    clients: TopKeys<ClientKey, Tally>,
    issuers: TopKeys<Box<str>, Tally>,
    agents: TopKeys<Box<str>, ()>,
}

#[derive(Debug)]
struct Periods {
    started_at: Moment,
    current: PeriodTables,
    previous: PeriodTables,
}

/// The misses of a node in the last 30 to 60 minutes.
#[derive(Debug, Default)]
pub(crate) struct Misses {
    /// `None` before the first miss.
    periods: Mutex<Option<Periods>>,
    /// Hashes subjects, for counting the distinct users.
    user_hasher: RandomState,
}

/// The number of verdicts in L1, their size, and the limit for that size in bytes.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Usage {
    pub(crate) verdicts: u64,
    pub(crate) bytes: u64,
    pub(crate) limit: u64,
}

/// A report of the clients, issuers and user agents that cause cache misses.
///
/// See [`AuthMesh::misses`](crate::AuthMesh::misses).
#[derive(Debug, Clone, PartialEq, Serialize)]
#[non_exhaustive]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
pub struct MissReport {
    /// The period that the report covers, in seconds. At most one hour.
    pub covers_seconds: u64,
    /// Number of checks of valid tokens that missed L1 (the in-process cache).
    pub misses: u64,
    /// Approximate number of distinct tokens among those misses.
    pub tokens: u64,
    /// The cache size, in bytes, that would hold all of these tokens. Set only if the current limit is too small.
    pub suggested_verdict_bytes: Option<u64>,
    /// The clients (`client_id`, else `azp`) with the most misses, at most 20.
    pub clients: Vec<MissCause>,
    /// The issuers with the most misses, at most 20.
    pub issuers: Vec<MissCause>,
    /// The user agents with the most misses, at most 20.
    pub user_agents: Vec<MissCause>,
}

/// A client, an issuer or a user agent that causes cache misses.
#[derive(Debug, Clone, PartialEq, Default, Serialize)]
#[non_exhaustive]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
pub struct MissCause {
    /// The client ID, issuer or user agent. Empty for tokens that have no client ID.
    pub name: String,
    /// The client's issuer. Set only for clients.
    pub issuer: Option<String>,
    /// A lower bound on the number of misses.
    pub misses: u64,
    /// Approximate number of distinct users. For user agents, this field and all following fields are `None`.
    pub users: Option<u64>,
    /// Approximate number of token checks per miss. For tokens that a package caches, this assumes the average hit
    /// rate of the services that report to this node.
    pub calls_per_miss: Option<f64>,
    /// The average lifetime of the tokens, in seconds.
    pub lifetime_seconds: Option<u64>,
    /// A token lifetime, in seconds, that would make caching effective. Set only if the current lifetime is too short.
    pub suggested_lifetime_seconds: Option<u64>,
    /// A one-sentence recommendation. `None` if the misses are normal.
    pub advice: Option<String>,
}

const MAX_REPORT_ROWS: usize = 20;

impl Misses {
    /// Records a valid token that missed L1.
    pub(crate) fn record_miss(&self, now: Now, verdict: &Verdict, token_hash: u64) {
        let lifetime = verdict.issued_at().map(|iat| verdict.expires_at().saturating_sub(iat));
        let just_issued = verdict
            .issued_at()
            .is_some_and(|iat| now.wall <= iat.saturating_add(JUST_ISSUED_SECONDS));
        let user = verdict.subject().map(|subject| self.user_hasher.hash_one(subject));
        let issuer = verdict.issuer();
        let client = truncate_name(verdict.client().unwrap_or_default());

        let mut periods = self.periods.lock();
        let tables = Periods::current_tables(&mut periods, now.boot);
        tables.misses += 1;
        tables.tokens.add(token_hash);

        // `count` counts a miss for the key that matches, or for a new key, and returns the tally of that key.
        let client_tally = tables.clients.count(
            |key| *key.0 == *client && *key.1 == *issuer,
            || (client.into(), issuer.into()),
        );
        if let Some(tally) = client_tally {
            tally.add_token(just_issued, lifetime, user);
        }
        if let Some(tally) = tables.issuers.count(|key| **key == *issuer, || issuer.into()) {
            tally.add_token(just_issued, lifetime, user);
        }
    }

    pub(crate) fn record_user_agent(&self, now: Moment, agent: &str) {
        let agent = truncate_name(&without_tokens(agent)).to_owned();
        let mut periods = self.periods.lock();
        let agents = &mut Periods::current_tables(&mut periods, now).agents;
        agents.count(|key| **key == *agent, || agent.as_str().into());
    }

    /// Records a sampled hit that represents `count` hits.
    pub(crate) fn record_hits(&self, verdict: &Verdict, count: u64) {
        // A hit must never block. Skipping a sample only affects an estimate.
        let Some(mut periods) = self.periods.try_lock() else {
            return;
        };
        if let Some(periods) = &mut *periods {
            periods.current.update_tallies(verdict, |tally| tally.hits += count);
        }
    }

    /// Notes that a recorded miss came from a follower.
    pub(crate) fn record_follower_miss(&self, verdict: &Verdict) {
        if let Some(periods) = &mut *self.periods.lock() {
            periods
                .current
                .update_tallies(verdict, |tally| tally.follower_misses += 1);
        }
    }

    pub(crate) fn record_follower_report(&self, now: Moment, hits: u64, misses: u64) {
        let mut periods = self.periods.lock();
        let tables = Periods::current_tables(&mut periods, now);
        tables.reported_hits = tables.reported_hits.saturating_add(hits);
        tables.reported_misses = tables.reported_misses.saturating_add(misses);
    }

    pub(crate) fn report(&self, now: Moment, usage: Usage) -> MissReport {
        let mut periods = self.periods.lock();
        // Called only to start a new period if one is due.
        Periods::current_tables(&mut periods, now);
        let Periods {
            started_at,
            current,
            previous,
        } = periods.get_or_insert_with(|| Periods::new(now));

        let mut tokens = current.tokens.clone();
        tokens.merge(&previous.tokens);
        let tokens = tokens.estimate();
        let suggested_bytes = advice::suggest_l1_bytes(tokens, usage);

        let reported_hits = current.reported_hits.saturating_add(previous.reported_hits);
        let reported_misses = current.reported_misses.saturating_add(previous.reported_misses);
        let follower_reuse = (reported_misses > 0).then(|| reported_hits as f64 / reported_misses as f64);

        let clients = merge_periods(&current.clients, &previous.clients);
        let issuers = merge_periods(&current.issuers, &previous.issuers);
        let mut agents = BTreeMap::<&str, u64>::new();
        for (name, misses, ()) in current.agents.rows().chain(previous.agents.rows()) {
            *agents.entry(name).or_default() += misses;
        }
        let client_causes = clients
            .into_iter()
            .map(|((client, issuer), (misses, tally))| MissCause {
                issuer: Some(issuer.to_string()),
                ..describe_cause(client, misses, &tally, follower_reuse, suggested_bytes)
            });

        let previous_span = if previous.misses > 0 { PERIOD } else { Duration::ZERO };
        MissReport {
            covers_seconds: (now.since(*started_at) + previous_span).as_secs(),
            misses: current.misses + previous.misses,
            tokens,
            suggested_verdict_bytes: suggested_bytes,
            clients: top_causes(client_causes),
            issuers: top_causes(issuers.into_iter().map(|(issuer, (misses, tally))| MissCause {
                advice: None,
                ..describe_cause(issuer, misses, &tally, follower_reuse, suggested_bytes)
            })),
            user_agents: top_causes(agents.into_iter().map(|(name, misses)| MissCause {
                name: name.to_owned(),
                misses,
                ..MissCause::default()
            })),
        }
    }
}

impl PeriodTables {
    fn update_tallies(&mut self, verdict: &Verdict, update: impl FnMut(&mut Tally)) {
        let issuer = verdict.issuer();
        let client = truncate_name(verdict.client().unwrap_or_default());
        let client = self.clients.find(|key| *key.0 == *client && *key.1 == *issuer);
        let issuer = self.issuers.find(|key| **key == *issuer);
        client.into_iter().chain(issuer).for_each(update);
    }
}

impl Periods {
    fn new(now: Moment) -> Self {
        Self {
            started_at: now,
            current: PeriodTables::default(),
            previous: PeriodTables::default(),
        }
    }

    /// Starts a new period if one is due.
    fn current_tables(periods: &mut Option<Self>, now: Moment) -> &mut PeriodTables {
        let periods = periods.get_or_insert_with(|| Self::new(now));
        let age = now.since(periods.started_at);
        if age >= PERIOD {
            let finished = std::mem::take(&mut periods.current);
            (periods.started_at, periods.previous) = if age < 2 * PERIOD {
                (periods.started_at.plus(PERIOD), finished)
            } else {
                (now, PeriodTables::default())
            };
        }
        &mut periods.current
    }
}

/// The number of misses and the tally of each key, over both periods.
fn merge_periods<'a, K: Ord>(
    current: &'a TopKeys<K, Tally>,
    previous: &'a TopKeys<K, Tally>,
) -> BTreeMap<&'a K, (u64, Tally)> {
    let mut totals = BTreeMap::<&K, (u64, Tally)>::new();
    for (key, misses, tally) in current.rows().chain(previous.rows()) {
        let (sum, total) = totals.entry(key).or_default();
        *sum += misses;
        total.merge(tally);
    }
    totals
}

/// `follower_reuse` is the followers' hits per miss, if any has reported.
fn describe_cause(
    name: &str,
    misses: u64,
    tally: &Tally,
    follower_reuse: Option<f64>,
    suggested_bytes: Option<u64>,
) -> MissCause {
    let follower_hits = tally.follower_misses as f64 * follower_reuse.unwrap_or_default();
    let calls_per_miss = ((misses + tally.hits) as f64 + follower_hits) / misses.max(1) as f64;
    let are_hits_known = follower_reuse.is_some() || tally.follower_misses * 2 < misses;
    let advice = Advice::for_tally(misses, tally, are_hits_known.then_some(calls_per_miss), suggested_bytes);
    MissCause {
        name: name.to_owned(),
        issuer: None,
        misses,
        users: Some(tally.users.estimate()),
        calls_per_miss: Some(calls_per_miss),
        lifetime_seconds: Some(tally.lifetime_sum / misses.max(1)),
        suggested_lifetime_seconds: advice.as_ref().and_then(Advice::suggested_lifetime),
        advice: advice.map(|advice| advice.to_string()),
    }
}

fn top_causes(causes: impl Iterator<Item = MissCause>) -> Vec<MissCause> {
    let mut rows: Vec<_> = causes.collect();
    rows.sort_by(|a, b| b.misses.cmp(&a.misses).then_with(|| a.name.cmp(&b.name)));
    rows.truncate(MAX_REPORT_ROWS);
    rows
}

fn truncate_name(name: &str) -> &str {
    name.char_indices()
        .nth(MAX_NAME_CHARS)
        .and_then(|(end, _)| name.get(..end))
        .unwrap_or(name)
}
