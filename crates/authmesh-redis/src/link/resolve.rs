//! Derives the slot map from the configured addresses, as a new node would, and repeats that at each renewal.
//!
//! The addresses can move to another Redis while the old one keeps working, and no reply reveals that. So a map is only
//! as recent as the connection on which it was read. A cheap *check* is enough to keep the known map. Any change needs
//! a [sample](poll::sample) of all servers, and a [winner](choice). Without one, the known map stays in use, because a
//! Redis Cluster or a primary can outlive the servers through which it was found.

use std::sync::atomic::Ordering;
use std::time::Duration;

use authmesh_core::ports::PortError;
use tokio::time::Instant;

use super::Link;
use super::choice::{self, Choice, CurrentRedis};
use super::map::SlotMap;
use super::poll::{self, Poll};
use super::probe::ProbeOutcome;
use super::query::MapReport;
use super::sentinel::Sentinels;
use crate::connect::Endpoint;
use crate::keys::Keys;

/// The delay after an inconclusive attempt. It doubles up to the renewal margin.
const INITIAL_BACKOFF: Duration = Duration::from_millis(250);

/// When to resolve the addresses again.
#[derive(Default)]
pub(super) struct Schedule {
    /// How often the addresses have led to a map.
    pub(super) resolutions: u64,
    /// `None` before the first attempt, and while an attempt runs in the background.
    due_at: Option<Instant>,
    /// Why the addresses have not confirmed the known map.
    pub(super) warning: Option<String>,
}

/// What each attempt leaves to the next.
#[derive(Default)]
pub(super) struct Attempts {
    count: usize,
    /// When the last attempt ended, and its result.
    last: Option<(Instant, Result<MapReport, PortError>)>,
    /// The highest epoch in which a Sentinel has named the known primary.
    epoch: u64,
    /// The last replies had no winner, or a loser with a higher epoch. A check reaches too few servers to end that.
    is_disputed: bool,
    backoff: Duration,
    retry_at: Option<Instant>,
    /// Failing requests cause several attempts a second. They share this sample until `retry_at`.
    sample: Option<Poll>,
}

impl Attempts {
    /// Returns when to try again. Attempts before that time do not postpone it.
    fn back_off(&mut self, max: Duration) -> Instant {
        *self.retry_at.get_or_insert_with(|| {
            self.backoff = (self.backoff * 2).max(INITIAL_BACKOFF).min(max);
            Instant::now() + self.backoff
        })
    }

    /// Drops the sample if a retry is due, or if `check` has a reply that the sample lacks.
    fn expire_sample(&mut self, check: &Poll) {
        self.retry_at.take_if(|retry_at| *retry_at <= Instant::now());
        self.sample.take_if(|sample| {
            let mut reports = check.reports.iter();
            self.retry_at.is_none() || !reports.all(|new| sample.reports.iter().any(|old| new.repeats(old)))
        });
    }
}

impl Link {
    /// Resolves the addresses if that is due. Waits for it only if the map is known to be outdated, or if the renewal
    /// could not start in time, as in a process that was suspended.
    pub(super) async fn follow_addresses(&self) {
        let now = Instant::now();
        let (is_due, is_late) = {
            let mut schedule = self.0.schedule.lock();
            let margin = self.config().renewal_margin();
            let is_late = schedule.due_at.is_some_and(|due_at| now >= due_at + margin);
            let is_due = schedule.due_at.take_if(|due_at| !is_late && now >= *due_at).is_some();
            (is_due, is_late)
        };
        if is_due {
            let link = self.clone();
            self.config().runtime.spawn(async move { link.resolve().await });
        }
        if is_late || self.0.sentinels.as_ref().is_some_and(Sentinels::has_announced_failover) {
            // The schedule records a failure.
            let _ = self.resolve().await;
        }
    }

    /// Queries the configured addresses, and adopts the winner's map. Concurrent calls share one attempt.
    pub(super) async fn resolve(&self) -> Result<MapReport, PortError> {
        let requested_at = Instant::now();
        let link = self.clone();
        self.config()
            .runtime
            .run(async move {
                let mut attempts = link.0.attempts.lock().await;
                if let Some((ended_at, result)) = &attempts.last
                    && *ended_at > requested_at
                {
                    return result.clone();
                }

                let (result, due_at) = link.attempt(&mut attempts).await;
                // Set before the schedule changes, so that a call that is due by the new schedule gets a new attempt.
                attempts.last = Some((Instant::now(), result.clone()));
                link.0.schedule.lock().due_at = Some(due_at);
                result
            })
            .await
    }

    /// Also returns when the next attempt is due.
    async fn attempt(&self, attempts: &mut Attempts) -> (Result<MapReport, PortError>, Instant) {
        let known_map = self.known_map();
        let known_map = known_map.as_deref();
        let check = match &self.0.sentinels {
            Some(sentinels) => sentinels.check(attempts.epoch).await,
            None => self.check_seeds(known_map, attempts.count).await,
        };
        attempts.count = attempts.count.wrapping_add(1);
        attempts.expire_sample(&check);
        self.0
            .has_replied
            .fetch_or(check.has_reached_a_server(), Ordering::AcqRel);

        let is_confirmed = !attempts.is_disputed && known_map.is_some_and(|map| self.confirms(&check, map));
        let is_sampled = known_map.is_none() && self.has_sampled_only_server(&check).await;
        let poll = if is_confirmed || is_sampled || check.reports.is_empty() {
            check.clone()
        } else {
            self.sample(&check, attempts).await
        };
        let choice = self.choose(&poll, known_map, attempts.epoch).await;
        let result = self.apply(choice, &poll, attempts);

        let has_left_stray = self.leave_strays(&check, &poll);
        let margin = self.config().renewal_margin();
        let due_at = match &result {
            Ok(report) if report.is_healthy && !has_left_stray => {
                attempts.backoff = Duration::ZERO;
                attempts.retry_at = None;
                // The report may come from an old connection that could not be replaced.
                (report.confirmed_at + self.config().reconnect_after - margin).max(Instant::now() + margin / 2)
            }
            _ => attempts.back_off(margin),
        };
        (result, due_at)
    }

    /// Whether all servers that have replied name the known Redis, or at least those at most addresses.
    fn confirms(&self, check: &Poll, known_map: &SlotMap) -> bool {
        match &choice::tally(&check.reports, Some(known_map))[..] {
            [] => false,
            [only] => only.is_current,
            [first, ..] => {
                first.is_current && 2 * first.votes.len() > self.config().seeds.len().max(check.reports.len())
            }
        }
    }

    /// Whether opening the shared connection for `check` has shown that there is no other server to ask.
    async fn has_sampled_only_server(&self, check: &Poll) -> bool {
        let (None, [seed], [report]) = (&self.0.sentinels, &self.config().seeds[..], &check.reports[..]) else {
            return false;
        };
        // Those connections may all have used the same DNS record.
        report.server_id.is_some_and(|id| self.server(seed).leads_only_to(id))
            && Endpoint::lookup(seed, self.config().connect_timeout).await.len() == 1
    }

    async fn sample(&self, check: &Poll, attempts: &mut Attempts) -> Poll {
        if let Some(sample) = &attempts.sample {
            return sample.clone();
        }
        let config = self
            .0
            .sentinels
            .as_ref()
            .map_or(&self.0.config, |sentinels| &sentinels.config);
        let mut sample = poll::sample(config, poll::SAMPLE_TIME).await;

        for seed in &config.seeds {
            if let Some(report) = sample.unanimous_report(seed)
                && report.map.all_primaries.contains(seed)
                && let Some(process) = report.server_id
            {
                self.server(seed).record_only_process(process);
            }
        }

        sample.fill_gaps(check);
        attempts.sample.insert(sample).clone()
    }

    async fn choose<'a>(&self, poll: &'a Poll, known_map: Option<&SlotMap>, epoch: u64) -> Choice<'a> {
        let [if_working, if_failed] = [true, false].map(|is_working| {
            let current = known_map.map(|map| CurrentRedis { map, epoch, is_working });
            choice::choose(&poll.reports, poll.silent(), current)
        });
        // Testing a dead server takes a timeout, which must not delay an ordinary failover.
        if if_working == if_failed || self.is_working().await {
            if_working
        } else {
            if_failed
        }
    }

    /// Whether the Sentinels' primary accepts writes, or the known Redis Cluster responds. A cluster counts even while
    /// it is down, because it may be in a failover. A single server is whatever its address leads to.
    async fn is_working(&self) -> bool {
        if self.0.sentinels.is_none() {
            return self.query_known_servers().await.is_some();
        }
        let primary = self.known_map().and_then(|map| map.servers.first().cloned());
        let (Some(primary), Ok(keys)) = (primary, Keys::new(&self.config().prefix, &self.config().cluster)) else {
            return false;
        };
        let is_importing_slot = false;
        let result = self
            .server(&primary)
            .probed_send(&keys.members(), &[], is_importing_slot)
            .await;
        matches!(result, Ok((ProbeOutcome::Passed { .. }, _)))
    }

    fn apply(&self, choice: Choice<'_>, poll: &Poll, attempts: &mut Attempts) -> Result<MapReport, PortError> {
        let mut schedule = self.0.schedule.lock();
        let known_map = self.known_map();
        schedule.warning = None;
        attempts.is_disputed = choice == Choice::Wait && !poll.reports.is_empty();

        let report = match choice {
            Choice::Stay(report) if !report.is_healthy => return Ok(report.clone()),
            Choice::Stay(report) => {
                attempts.epoch = attempts.epoch.max(report.epoch);
                report
            }
            Choice::Move(report) => {
                if let Some(from) = known_map {
                    tracing::warn!(%from, to = %report.map, "the servers at redis.url name another primary; following them");
                }
                attempts.epoch = report.epoch;
                report
            }
            Choice::Wait => {
                let error = poll.to_error();
                // The failed requests of a starting node report the error, and so does a single server's connection.
                if known_map.is_some_and(|map| attempts.is_disputed || !map.is_single || self.0.sentinels.is_some()) {
                    schedule.warning = Some(error.to_string());
                }
                return Err(error);
            }
        };

        // The majority may consist of strays, and only an operator can tell.
        let outvoted = poll.reports.iter().find(|other| other.epoch > report.epoch);
        attempts.is_disputed = outvoted.is_some();
        schedule.warning = outvoted.map(|other| {
            format!(
                "{other}, but most Sentinels name {} in epoch {}",
                report.map, report.epoch
            )
        });

        schedule.resolutions += 1;
        self.set_map(report.map.clone());
        Ok(report.clone())
    }

    /// Closes the connections of `check` that have led to another Redis than the chosen one. Returns whether there were
    /// any.
    fn leave_strays(&self, check: &Poll, sample: &Poll) -> bool {
        let Some(map) = self.known_map() else {
            return false;
        };
        if let Some(sentinels) = &self.0.sentinels {
            return sentinels.leave_strays(check, sample, &map);
        }

        let mut has_closed = false;
        for stray in check.reports.iter().filter(|report| !report.map.continues(&map)) {
            let server = self.0.servers.lock().get(&stray.source.address).cloned();
            if let Some(server) = server
                && let Some(shared) = server.current_connection()
            {
                server.discard(&shared);
                has_closed = true;
            }
        }
        has_closed
    }
}
