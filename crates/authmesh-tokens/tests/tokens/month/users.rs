//! Executes the plan of a month, and tracks the expected state of every token.

use std::sync::atomic::Ordering;
use std::time::Duration;

use authmesh_core::VerifyError;
use authmesh_sim::rng::Rng;
use authmesh_tokens::{EarlierRevocation, Error, IssuedToken, Refusal, Tokens, Value};
use tokio::time::sleep;

use super::cluster::Cluster;
use super::plan::{DAY, DAYS, Event, Month};
use super::{Safeguard, Violation};

/// How late or early a record may expire: the tolerance for wrong clocks (`leeway`).
const TOLERANCE: u64 = 30;
/// How long a node may need until it is coherent, or uses a database that is back.
const RECOVERED_WITHIN: u64 = 10;
/// How long rows stay that have ended: "as long as the keys of the ring", and a day of sleep.
const ROW_RETENTION: u64 = 36 * DAY;

/// How often things happened. A month in which nothing happens proves nothing.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Counters {
    pub(super) accepted: u64,
    pub(super) refused: u64,
    pub(super) unavailable: u64,
    pub(super) refreshed: u64,
    pub(super) copied: u64,
    pub(super) links_used: u64,
    pub(super) signed: u64,
    pub(super) purged: u64,
}

impl Counters {
    pub(super) const fn add(&mut self, other: &Self) {
        self.accepted += other.accepted;
        self.refused += other.refused;
        self.unavailable += other.unavailable;
        self.refreshed += other.refreshed;
        self.copied += other.copied;
        self.links_used += other.links_used;
        self.signed += other.signed;
        self.purged += other.purged;
    }
}

/// What is true of an API key or a link, whatever any clock says.
#[derive(Debug)]
pub(super) struct ExpectedToken {
    pub(super) issued: IssuedToken,
    pub(super) created_at: u64,
    pub(super) expires_at: u64,
    pub(super) ended_at: Option<u64>,
    /// When each node began to accept it, if that still has the answer.
    pub(super) accepted_at: Vec<u64>,
}

/// A session as its user knows it.
#[derive(Debug)]
pub(super) struct Session {
    pub(super) issued: IssuedToken,
    /// The refresh tokens so far, each with the time at which it was first used. That of the last one is 0.
    pub(super) values: Vec<(Value, u64)>,
    /// When one was last used.
    pub(super) used_at: u64,
}

/// An access token.
#[derive(Debug)]
pub(super) struct Signed {
    pub(super) token: String,
    pub(super) kid: String,
    pub(super) at: u64,
}

/// What a node says.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Outcome {
    Accepted,
    Rejected,
    Unavailable,
}

impl<T> From<&Result<T, Error>> for Outcome {
    fn from(result: &Result<T, Error>) -> Self {
        match result {
            Ok(_) => Self::Accepted,
            Err(Error::Refused(_)) => Self::Rejected,
            Err(_) => Self::Unavailable,
        }
    }
}

impl<T> From<&Result<T, VerifyError>> for Outcome {
    fn from(result: &Result<T, VerifyError>) -> Self {
        match result {
            Ok(_) => Self::Accepted,
            Err(error) if error.fault() == authmesh_core::Fault::Service => Self::Unavailable,
            Err(_) => Self::Rejected,
        }
    }
}

pub(super) struct Users {
    pub(super) cluster: Cluster,
    pub(super) rng: Rng,
    pub(super) counters: Counters,
    pub(super) keys: Vec<ExpectedToken>,
    pub(super) links: Vec<ExpectedToken>,
    pub(super) sessions: Vec<Session>,
    pub(super) signed: Vec<Signed>,
    /// What another program has of the key set, and since when.
    pub(super) cached_jwks: (u64, String),
    /// When a user who asks for links again and again got one.
    pub(super) sent: Vec<u64>,
    /// Nodes that have not reached the database since they started.
    pub(super) is_new: Vec<bool>,
    /// How many owners there were.
    owners: u64,
    backup_at: u64,
    /// Until when nodes may be unable to answer, and when their clocks last changed.
    unavailable_until: Vec<u64>,
    pub(super) clock_changed: Vec<u64>,
    without: Option<Safeguard>,
    lines: Vec<String>,
}

impl Users {
    pub(super) async fn new(seed: u64, month: &Month, without: Option<Safeguard>) -> Self {
        Self {
            cluster: Cluster::new(month.nodes, without).await,
            rng: Rng::new(seed),
            counters: Counters::default(),
            keys: Vec::new(),
            links: Vec::new(),
            sessions: Vec::new(),
            signed: Vec::new(),
            cached_jwks: (0, String::new()),
            sent: Vec::new(),
            is_new: vec![false; month.nodes],
            owners: 0,
            backup_at: 0,
            unavailable_until: vec![0; month.nodes],
            clock_changed: vec![0; month.nodes],
            without,
            lines: Vec::new(),
        }
    }

    /// The last things that happened.
    pub(super) fn trace(&self) -> String {
        let printed = self.lines.len().saturating_sub(60);
        self.lines[printed..].join("\n")
    }

    pub(super) fn note(&mut self, what: impl FnOnce() -> String) {
        let at = self.cluster.age();
        let line = format!("  day {} {:>5}: {}", at / DAY, at % DAY, what());
        self.lines.push(line);
    }

    /// Plays the month, and then weeks without news.
    pub(super) async fn run(&mut self, month: &Month) -> Result<(), Violation> {
        self.cluster.database.back_up().await;
        for (at, event) in &month.events {
            self.cluster.sleep_until(*at).await;
            self.apply(*event).await?;
        }
        self.heal().await;
        self.check_cleanup().await
    }

    async fn heal(&mut self) {
        for node in 0..self.unavailable_until.len() {
            self.cluster.set_clock(node, 0);
            self.cluster.cut(node, false);
            self.cluster.start(node).await;
        }
        self.cluster.database.clock.jump_to(self.cluster.now());
        self.cluster.database.is_down.store(false, Ordering::SeqCst);
    }

    /// Nothing happens any more, so what is over is deleted in the end.
    async fn check_cleanup(&mut self) -> Result<(), Violation> {
        let before = self.cluster.database.rows().await.len();
        for day in 0..ROW_RETENTION / DAY + 2 {
            self.cluster.sleep_until((DAYS + 4 + day) * DAY).await;
        }
        let now = self.cluster.now();
        let rows = self.cluster.database.rows().await;
        self.counters.purged += (before - rows.len().min(before)) as u64;
        for row in &rows {
            let ended = row.ended_at.is_some_and(|at| at + ROW_RETENTION < now);
            let longest = if row.kind == "session" { 92 * DAY } else { 2 * DAY };
            let from = if row.kind == "session" {
                row.created_at
            } else {
                row.expires_at
            };
            if ended || from.saturating_add(longest) < now {
                return Err(Violation(format!("a {} of {} is never deleted", row.kind, row.owner)));
            }
        }
        let keys = rows
            .iter()
            .filter(|row| row.kind == "signing-key" && row.ended_at.is_none());
        match keys.count() {
            1 | 2 => Ok(()),
            other => Err(Violation(format!("{other} signing keys are published without need"))),
        }
    }

    async fn apply(&mut self, event: Event) -> Result<(), Violation> {
        if event != Event::Traffic {
            self.note(|| format!("== {event:?}"));
        }
        let soon = self.cluster.now() + RECOVERED_WITHIN;
        match event {
            Event::Traffic => return self.run_traffic().await,
            Event::Stop { node, is_graceful } => self.cluster.stop(node, is_graceful).await,
            Event::Start(node) => self.start(node).await,
            Event::Deployment { changes_settings } => {
                if changes_settings {
                    self.cluster.change_settings();
                }
                for node in self.cluster.up() {
                    self.cluster.stop(node, true).await;
                    self.start(node).await;
                    sleep(Duration::from_secs(5)).await;
                }
            }
            Event::CacheLost => {
                self.cluster.lose_cache();
                self.keys.iter_mut().for_each(|key| key.accepted_at.fill(0));
                self.unavailable_until.fill(soon);
            }
            Event::ClockSkew(node, skew) => {
                self.cluster.set_clock(node, skew);
                self.clock_changed[node] = self.cluster.now();
            }
            Event::DatabaseClockSkew(skew) => {
                let now = self.cluster.now().saturating_add_signed(skew);
                self.cluster.database.clock.jump_to(now);
            }
            Event::Database { is_up } => {
                self.cluster.database.is_down.store(!is_up, Ordering::SeqCst);
                self.unavailable_until.fill(soon);
            }
            Event::DatabaseLink { node, is_up } => {
                self.cluster.cut(node, !is_up);
                self.unavailable_until[node] = soon;
            }
            Event::Backup => {
                self.backup_at = self.cluster.now();
                self.cluster.database.back_up().await;
            }
            Event::Restored => self.restored().await?,
            Event::Rotation => self.rotate(false).await?,
            Event::StolenKey => self.rotate(true).await?,
        }
        Ok(())
    }

    async fn start(&mut self, node: usize) {
        self.cluster.start(node).await;
        self.unavailable_until[node] = self.cluster.now() + RECOVERED_WITHIN;
        self.is_new[node] = true;
        self.keys.iter_mut().for_each(|key| key.accepted_at[node] = 0);
    }

    /// The database returns with its last backup. One node that no user can reach makes it safe, then the others start.
    async fn restored(&mut self) -> Result<(), Violation> {
        if !self.cluster.links[0].is_up() {
            return Ok(());
        }
        let up = self.cluster.up();
        for node in &up {
            self.cluster.stop(*node, true).await;
        }
        self.cluster.database.restore().await;
        // A node refuses to make the table safe by a clock that is behind, and says so.
        if self.cluster.skew[0] < 0 {
            self.cluster.set_clock(0, 0);
        }
        self.start(0).await;
        let backup_at = self.backup_at;
        if self.without != Some(Safeguard::RestoredTable) {
            sleep(Duration::from_secs(5)).await;
            let tokens = self.cluster.node(0).1.clone();
            let mut next = None;
            loop {
                let done = tokens.secure_after_restore(next).await;
                next = done.map_err(|error| Violation(format!("restored: {error}")))?.next;
                if next.is_none() {
                    break;
                }
            }
            let since = self
                .keys
                .iter()
                .filter(|key| key.ended_at.is_some_and(|at| at >= backup_at));
            for key in since {
                let again = tokens.revoke_again(&EarlierRevocation::Key(key.issued.id)).await;
                again.map_err(|error| Violation(format!("revoke_again: {error}")))?;
            }
        }
        for node in up {
            self.start(node).await;
        }
        let now = self.cluster.now();
        for key in &mut self.keys {
            if key.created_at >= backup_at {
                key.ended_at.get_or_insert(now);
            }
        }
        for link in &mut self.links {
            link.ended_at.get_or_insert(now);
        }
        self.sessions.clear();
        self.signed.clear();
        self.cached_jwks.0 = 0;
        sleep(Duration::from_secs(5)).await;
        Ok(())
    }

    /// A user that no one has seen before.
    pub(super) fn owner(&mut self) -> String {
        self.owners += 1;
        format!("user-{}", self.owners)
    }

    /// Any node that runs.
    pub(super) fn some_node(&mut self) -> Option<usize> {
        let up = self.cluster.up();
        up.get(self.rng.index(up.len())).copied()
    }

    pub(super) fn tokens(&self, node: usize) -> Tokens {
        self.cluster.node(node).1.clone()
    }

    /// Whether a node may be unable to answer.
    pub(super) fn may_be_unavailable(&self, node: usize) -> bool {
        !self.cluster.links[node].is_up() || self.cluster.now() < self.unavailable_until[node]
    }

    /// Whether something that expires then counts now. `None`: it may.
    pub(super) fn expected_validity(&self, expires_at: u64, ended_at: Option<u64>) -> Option<bool> {
        let now = self.cluster.now();
        match ended_at {
            Some(_) => Some(false),
            None if now + TOLERANCE < expires_at => Some(true),
            None if expires_at.saturating_add(TOLERANCE) < now => Some(false),
            None => None,
        }
    }

    /// Compares an answer with what is true.
    pub(super) fn check_outcome(
        &mut self,
        node: usize,
        outcome: Outcome,
        expected_validity: Option<bool>,
        what: &str,
    ) -> Result<(), Violation> {
        match outcome {
            Outcome::Accepted => self.counters.accepted += 1,
            Outcome::Rejected => self.counters.refused += 1,
            Outcome::Unavailable => self.counters.unavailable += 1,
        }
        let problem = match (outcome, expected_validity) {
            (Outcome::Accepted, Some(false)) => "accepts",
            (Outcome::Rejected, Some(true)) => "refuses",
            (Outcome::Unavailable, _) if !self.may_be_unavailable(node) => "cannot judge",
            _ => return Ok(()),
        };
        let skew = self.cluster.skew[node];
        Err(Violation(format!(
            "node {node}, whose clock is wrong by {skew} s, {problem} {what}"
        )))
    }

    async fn run_traffic(&mut self) -> Result<(), Violation> {
        if self.cluster.up().is_empty() {
            return Ok(());
        }
        for node in self.cluster.up() {
            self.is_new[node] &= self.may_be_unavailable(node);
        }
        self.exercise_keys().await?;
        self.exercise_links().await?;
        self.exercise_limit().await?;
        self.exercise_codes().await?;
        self.exercise_sessions().await?;
        self.exercise_signatures().await
    }
}

/// Why a call was refused.
pub(super) fn refusal<T>(result: &Result<T, Error>) -> Option<Refusal> {
    match result {
        Err(Error::Refused(why)) => Some(*why),
        _ => None,
    }
}
