//! Background tasks: rotate signing keys on schedule, and delete old rows of the token table.

use std::time::Duration;

use authmesh_core::ports::BoxFuture;
use authmesh_core::ports::Clock as _;
use authmesh_proto::time::Moment;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep};

use super::{DELETE_BATCH_ROWS, Inner, Tokens};
use crate::error::Error;
use crate::new::DAY;
use crate::store::Sweep;

/// How often a node checks its in-memory state for changed signing keys and new revocations.
pub(super) const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How often a node rereads the signing keys from the database even without a change.
pub(super) const KEY_RELOAD_INTERVAL: Duration = Duration::from_secs(60);
/// How often old rows are deleted. Each time, only one node of the cluster does so.
const SWEEP_INTERVAL: Duration = Duration::from_secs(600);
/// How long the row of a revoked or consumed token is kept.
const REVOKED_ROW_RETENTION: Duration = Duration::from_secs(35 * 86_400);

impl Tokens {
    /// Reads the signing keys once, and spawns the background tasks, which run until the node shuts down. Boxed, so
    /// that the tasks are compiled only in this crate.
    pub(super) fn start_background_tasks(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            if let Err(error) = self.read_keys().await {
                tracing::warn!(target: "authmesh::tokens", %error, "the signing keys cannot be read; retrying in a second");
            }
            // `boot()` reads the monotonic clock.
            let tokens = self.clone();
            let node_started_at = self.0.table.clock.boot();
            tokio::spawn(async move {
                let mesh = tokens.0.mesh.clone();
                // `shutdown_overdue(Duration::ZERO)` resolves as soon as the node begins to shut down.
                let work = async { tokio::join!(tokens.run_maintenance(node_started_at), tokens.follow_revocations()) };
                tokio::select! {
                    _ = work => {}
                    () = tokens.keep_checking_database() => {}
                    () = mesh.shutdown_overdue(Duration::ZERO) => {}
                }
            });
        })
    }

    /// Keeps the node's list of problems up to date. Calls the database only after a call has failed.
    async fn keep_checking_database(&self) {
        loop {
            sleep(POLL_INTERVAL).await;
            self.database_error().await;
        }
    }

    async fn run_maintenance(&self, node_started_at: Moment) {
        let cache = &self.0.cache;
        let issuer = self.0.signing.issuer();
        let mut ticks = interval(POLL_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut next_read_at = Instant::now() + KEY_RELOAD_INTERVAL;
        let mut next_sweep_at = Instant::now();
        let mut next_announce_at = Instant::now();

        // A clock that is ahead would delete rows too early, and without a database clock nothing detects that. The
        // clock may be corrected soon after startup, so the first sweep is delayed.
        let clock = &self.0.table.clock;
        let has_only_local_clock = matches!(self.store().now().await, Ok(None));
        let mut tombstoned_at = None;

        loop {
            // A compromised signing key is "withdrawn": revoked on all nodes.
            let is_withdrawn = tokio::select! {
                _ = ticks.tick() => self.stop_signing_if_withdrawn(),
                () = self.0.signing_key_revoked.notified() => true,
            };
            let now = Instant::now();
            if is_withdrawn {
                next_read_at = now;
            }

            // A node that changes the keys invalidates the issuer's cache entry, to make the other nodes read them.
            if now >= next_read_at || !cache.is_cached(issuer) {
                match self.read_keys().await {
                    Ok(()) => next_read_at = now + KEY_RELOAD_INTERVAL,
                    Err(error) => {
                        tracing::debug!(target: "authmesh::tokens", %error, "the signing keys cannot be read")
                    }
                }
            }

            if now >= next_announce_at {
                // Tells nodes without database access that this issuer has a token table.
                cache.announce(issuer, self.now()).await;
                next_announce_at = now + KEY_RELOAD_INTERVAL;
            }

            if now < next_sweep_at || (has_only_local_clock && clock.boot().since(node_started_at) < SWEEP_INTERVAL) {
                continue;
            }
            // Each node tries more often than the interval, and the cluster-wide lock lets one of them sweep.
            next_sweep_at = now + SWEEP_INTERVAL / 10;
            if cache.claim_job("sweep", SWEEP_INTERVAL).await
                && let Err(error) = self.sweep(&mut tombstoned_at).await
            {
                tracing::debug!(target: "authmesh::tokens", %error, "could not delete old rows");
            }
        }
    }

    async fn read_keys(&self) -> Result<(), Error> {
        let cache = &self.0.cache;
        let signing = &self.0.signing;
        self.correct_clock_skew().await?;
        // The cache has one entry per owner of rows, and the issuer owns the signing keys. Fill its entry before
        // loading the keys: a later change then invalidates the entry, and `run_maintenance` notices that.
        cache.by_owner(signing.issuer()).await?;
        let (_, has_changed) = signing.load().await?;
        if has_changed {
            self.announce_key_change().await;
        }
        Ok(())
    }

    /// Makes all nodes reload the signing keys, both for signing and for verification.
    pub(super) async fn announce_key_change(&self) {
        let issuer = self.0.signing.issuer();
        self.0.cache.invalidate_owner(issuer).await;
        if let Some(Err(error)) = self.0.mesh.refresh_keys(issuer).await {
            tracing::warn!(target: "authmesh::tokens", %error, "this node could not load the new signing keys for verification yet");
        }
    }

    /// Corrects the table's clock to the median of three clocks: this node's, the database's and that of Redis.
    async fn correct_clock_skew(&self) -> Result<(), Error> {
        let Inner { table, mesh, .. } = &*self.0;
        if let (Some(database), Some(ahead_secs)) = (table.store.now().await?, mesh.stats().clock_ahead_seconds) {
            table.clock.compare(database, ahead_secs);
        }
        Ok(())
    }

    /// Deletes old rows. Once a day it first turns the rows of revoked imported API keys into permanent tombstones,
    /// so that a repeated import cannot revive the keys. `tombstoned_at` is when it last did so.
    async fn sweep(&self, tombstoned_at: &mut Option<Instant>) -> Result<(), Error> {
        if tombstoned_at.is_none_or(|at| at.elapsed() >= DAY) {
            self.tombstone_ended_imports().await?;
            *tombstoned_at = Some(Instant::now());
        }
        let clock = &self.0.table.clock;
        let now = clock.earlier_of_corrected_and_database(&**self.store()).await?;
        // Selects the rows whose lifetime is over, and those that were revoked or consumed long ago.
        let filter = Sweep::Old {
            life_before: now,
            ended_before: now.saturating_sub(REVOKED_ROW_RETENTION.as_secs()),
        };
        // Delete in batches. After each batch, leave the database idle for as long as the batch took.
        loop {
            let started_at = Instant::now();
            let rows = self.store().sweep(filter, DELETE_BATCH_ROWS).await?;
            self.0.table.metrics.record_sweep(rows);
            if rows < DELETE_BATCH_ROWS.into() {
                return Ok(());
            }
            sleep(started_at.elapsed()).await;
        }
    }
}
