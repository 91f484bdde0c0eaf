//! Derives the slot map from the configured addresses, as a new node would, and repeats that at each renewal.
//!
//! The addresses can move to another Redis while the old one keeps working, and no reply reveals that. So a map is only
//! as recent as the connection on which it was read. While no address responds, the known map stays in use, because a
//! Redis Cluster or a primary can outlive the servers through which it was found.

use authmesh_core::ports::PortError;
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::query::{self, MapReport, QueryError};
use super::sentinel::Sentinels;
use super::{Link, detached};

/// When to resolve the addresses again.
#[derive(Default)]
pub(super) struct Schedule {
    /// How often the addresses have led to a map.
    pub(super) resolutions: u64,
    /// `None` before the first attempt, and while an attempt runs in the background.
    due_at: Option<Instant>,
    /// When the last resolved map reaches the maximum age.
    expires_at: Option<Instant>,
    /// Set while every address rejects the node: from when requests fail, and why.
    rejection: Option<(Instant, PortError)>,
}

/// When the last attempt ended, and its result.
pub(super) type LastResolution = Option<(Instant, Result<MapReport, PortError>)>;

impl Link {
    /// Resolves the addresses if that is due. Waits for it only if the map is known to be outdated, or if the renewal
    /// could not start in time, as in a process that was suspended.
    pub(super) async fn follow_addresses(&self) -> Result<(), PortError> {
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
            tokio::spawn(async move { link.resolve().await });
        }
        if is_late || self.0.sentinels.as_ref().is_some_and(Sentinels::has_announced_failover) {
            // The schedule records a failure.
            let _ = self.resolve().await;
        }
        let rejection = self.0.schedule.lock().rejection.clone();
        match rejection {
            Some((fails_at, error)) if now >= fails_at && self.known_map().is_some() => {
                self.spawn_slot_map_refresh();
                Err(error)
            }
            _ => Ok(()),
        }
    }

    /// Queries the configured addresses, and adopts their map if it is healthy. Concurrent calls share one attempt.
    pub(super) async fn resolve(&self) -> Result<MapReport, PortError> {
        let requested_at = Instant::now();
        let link = self.clone();
        detached(async move {
            let mut last = link.0.last_resolution.lock().await;
            if let Some((ended_at, result)) = &*last
                && *ended_at > requested_at
            {
                return result.clone();
            }
            let result = link.query_addresses().await;
            // Read before the schedule changes, so that a call that is due by the new schedule gets a new attempt.
            let ended_at = Instant::now();
            link.record_resolution(&result);
            let result = result.map_err(|error| error.error);
            *last = Some((ended_at, result.clone()));
            result
        })
        .await
    }

    async fn query_addresses(&self) -> Result<MapReport, QueryError> {
        if let Some(sentinels) = &self.0.sentinels {
            return sentinels.query().await;
        }
        let seeds = &self.config().seeds;
        let queries: Vec<_> = seeds
            .iter()
            .map(|seed| query::configured_server(self.server(seed)))
            .collect();
        let report = match query::best_report(queries, self.known_map()).await {
            Ok(report) => report,
            Err(mut failure) => {
                failure.is_rejection = failure.is_rejection && !self.are_credentials_outdated().await;
                return Err(failure);
            }
        };
        if !report.is_uncertain_move {
            return Ok(report);
        }
        let queries: Vec<_> = self.candidates().into_iter().map(query::known_server).collect();
        let known = query::best_report(queries, self.known_map()).await;
        let confirmed_at = report.confirmed_at;
        Ok(known.map_or(report, |known| MapReport { confirmed_at, ..known }))
    }

    /// Whether the known Redis Cluster rejects new connections at its own addresses too. A rejection at the configured
    /// addresses is then no sign that they have moved.
    async fn are_credentials_outdated(&self) -> bool {
        let servers = self.candidates().into_iter();
        let attempts = JoinSet::from_iter(servers.map(|server| async move { server.open_unchecked().await.map(drop) }));
        let results = attempts.join_all().await;
        results
            .iter()
            .any(|result| matches!(result, Err(PortError::Refused(_))))
            && !results.contains(&Ok(()))
    }

    fn record_resolution(&self, result: &Result<MapReport, QueryError>) {
        let margin = self.config().renewal_margin();
        let retry_at = Instant::now() + margin / 2;
        let mut schedule = self.0.schedule.lock();
        schedule.due_at = Some(retry_at);
        let earlier_rejection = schedule.rejection.take();
        match result {
            Ok(report) if report.is_healthy => {
                let expires_at = report.confirmed_at + self.config().reconnect_after;
                schedule.resolutions += 1;
                schedule.due_at = Some(expires_at - margin);
                schedule.expires_at = Some(expires_at);
                self.set_map(report.map.clone());
            }
            // The addresses may lead to another Redis, which new nodes use with other credentials.
            Err(failure) if failure.is_rejection => {
                let deadline = schedule.expires_at.unwrap_or(retry_at).max(retry_at);
                let fails_at = earlier_rejection.map_or(deadline, |(fails_at, _)| fails_at);
                schedule.rejection = Some((fails_at, failure.error.clone()));
            }
            Ok(_) | Err(_) => {}
        }
    }
}
