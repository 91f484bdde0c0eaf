//! Single-flight on one node: callers that need a newer JWKS start or join a refresh, and wait for it.

use std::sync::Arc;
use std::time::Duration;

use authmesh_proto::internal::{Fetcher, KeyWait};
use authmesh_proto::keys::{CallerAction, KeyMachine};
use authmesh_proto::time::Moment;

use super::{CompletedRefresh, Issuer, Keys};
use crate::base::error::VerifyError;
use crate::cluster::node::Node;
use crate::jose::KeySet;

/// Callers wait this much longer than a refresh's deadline, because a node may have died holding the fetch lock.
const LOCK_GRACE: Duration = Duration::from_millis(1_500);
/// Enough for two fetches, and short enough that a forged sign-out holds no request for long.
const REPLACED_KEY_TIMEOUT: Duration = Duration::from_secs(2);

impl Issuer {
    /// Returns the trusted JWKS and records its use, which may start a refresh. Waits if there is no trusted JWKS.
    pub(crate) async fn use_keys(self: &Arc<Self>, node: &Arc<Node>) -> Result<Arc<Keys>, VerifyError> {
        let now = node.monotonic_now();
        let Some(keys) = self.trusted_keys(now) else {
            return self.await_keys(node).await;
        };
        if !self.has_source() {
            return Ok(keys);
        }
        let due_refresh = self.machine.lock().record_use(now);
        if let Some(refresh) = due_refresh {
            self.spawn_refresh(node, refresh, Fetcher::Owners);
        }
        Ok(keys)
    }

    pub(crate) async fn await_keys(self: &Arc<Self>, node: &Arc<Node>) -> Result<Arc<Keys>, VerifyError> {
        let completed = self
            .await_refresh(node, &mut KeyWait::default(), Fetcher::Owners, KeyMachine::want_jwks)
            .await;
        match self.trusted_keys(node.monotonic_now()) {
            Some(keys) => Ok(keys),
            None => Err(completed
                .err()
                .unwrap_or_else(|| self.unavailable_error(node, Duration::ZERO))),
        }
    }

    /// Waits for a trusted JWKS for which `has_key` is true, meaning that it contains the key `kid`.
    pub(crate) async fn await_key(
        self: &Arc<Self>,
        node: &Arc<Node>,
        kid: &str,
        fetcher: Fetcher,
        has_key: impl Fn(&KeySet) -> bool,
    ) -> Result<Arc<Keys>, VerifyError> {
        let matching_keys = || {
            self.trusted_keys(node.monotonic_now())
                .filter(|keys| has_key(&keys.jwks))
        };
        let mut wait = KeyWait::default();
        while !wait.is_exhausted() {
            if let Some(keys) = matching_keys() {
                return Ok(keys);
            }

            wait.count_attempt();
            let want = |machine: &mut KeyMachine, now| self.want_kid(machine, now, kid);
            let completed = self.await_refresh(node, &mut wait, fetcher, want).await;
            match (matching_keys(), completed) {
                (Some(keys), _) => return Ok(keys),
                (None, Err(error)) => return Err(error),
                (None, Ok(next)) if next.proves_absence => {
                    self.machine.lock().record_absent(node.monotonic_now(), kid);
                    return Err(VerifyError::UnknownKey);
                }
                (None, Ok(_)) => {}
            }
        }
        Err(self.unavailable_error(node, Duration::ZERO))
    }

    /// Refreshes the JWKS at an operator's request, without the backoff after failures.
    pub(crate) async fn refresh(self: &Arc<Self>, node: &Arc<Node>) -> Result<(), VerifyError> {
        self.await_new_refresh(node, Fetcher::Owners, KeyMachine::want_refresh_now)
            .await
            .map(drop)
    }

    /// Waits for a refresh that begins after this call.
    pub(super) async fn await_new_refresh(
        self: &Arc<Self>,
        node: &Arc<Node>,
        fetcher: Fetcher,
        want: fn(&mut KeyMachine, Moment) -> CallerAction,
    ) -> Result<CompletedRefresh, VerifyError> {
        let mut wait = KeyWait::default();
        let completed = self.await_refresh(node, &mut wait, fetcher, want).await?;
        if completed.proves_absence {
            return Ok(completed);
        }
        self.await_refresh(node, &mut wait, fetcher, want).await
    }

    /// Starts or joins a refresh, as `want` decides, and waits for it to complete.
    pub(super) async fn await_refresh(
        self: &Arc<Self>,
        node: &Arc<Node>,
        wait: &mut KeyWait,
        fetcher: Fetcher,
        want: impl FnOnce(&mut KeyMachine, Moment) -> CallerAction,
    ) -> Result<CompletedRefresh, VerifyError> {
        if !self.has_source() {
            return Ok(CompletedRefresh {
                proves_absence: true,
                ..CompletedRefresh::default()
            });
        }

        let mut completed = self.completed.subscribe();
        let (need, timeout) = {
            let mut machine = self.machine.lock();
            (
                want(&mut machine, node.monotonic_now()),
                machine.policy().deadline + LOCK_GRACE,
            )
        };

        match need {
            CallerAction::Absent => return Err(VerifyError::UnknownKey),
            CallerAction::RetryLater { retry_after } => return Err(self.unavailable_error(node, retry_after)),
            CallerAction::Fetch(refresh) => self.spawn_refresh(node, refresh, fetcher),
            // The machine may have rescheduled a planned refresh to an earlier time.
            CallerAction::Wait { .. } => self.schedule_changed.notify_one(),
        }
        wait.begin(need);

        let result = tokio::time::timeout(
            timeout,
            completed.wait_for(|completed| wait.is_ended_by(completed.number)),
        )
        .await;
        let Ok(Ok(completed)) = result.map(|completed| completed.map(|completed| *completed)) else {
            return Err(self.unavailable_error(node, Duration::ZERO));
        };
        if completed.is_rate_limited || self.last_error.lock().is_some() {
            return Err(self.unavailable_error(node, Duration::ZERO));
        }

        let began_after_arrival = wait.end(completed.number);
        Ok(CompletedRefresh {
            proves_absence: completed.proves_absence && began_after_arrival,
            ..completed
        })
    }

    /// Requests a JWKS with this `kid`. The fetches of an issuer on trial are charged to a separate budget, and
    /// refunded if no new fetch results.
    fn want_kid(&self, machine: &mut KeyMachine, now: Moment, kid: &str) -> CallerAction {
        let charge = match self.charge_trial_budget(now) {
            Ok(charge) => charge,
            Err(retry_after) => return CallerAction::RetryLater { retry_after },
        };
        let need = machine.want_kid(now, kid);
        if let Some(charge) = charge {
            charge.settle(match need {
                CallerAction::Fetch(refresh) => Some(refresh.number),
                CallerAction::Wait { refresh, proves: true } => Some(refresh),
                _ => None,
            });
        }
        need
    }

    /// Schedules a background refresh, because the issuer may have replaced a key and kept its `kid`. The caller does
    /// not wait for it: anyone can forge a signature.
    pub(crate) fn signature_failed(&self, now: Moment) {
        // One forged token for an invented issuer must not cost the template's budget two fetches.
        if !self.has_source() || self.on_trial() && self.machine.lock().is_recent(now) {
            return;
        }
        let Ok(charge) = self.charge_trial_budget(now) else {
            return;
        };
        let (refresh, is_due_earlier) = {
            let mut machine = self.machine.lock();
            let due = machine.poll_timeout();
            (machine.signature_failed(now), machine.poll_timeout() < due)
        };
        if let Some(charge) = charge {
            charge.settle(Some(refresh));
        }
        if is_due_earlier {
            self.schedule_changed.notify_one();
        }
    }

    /// Waits briefly for the refresh that a failed signature has just started, if any. Returns whether it has changed
    /// the keys. Only for sign-outs, which no one repeats after a rejection.
    pub(crate) async fn await_replaced_key(&self, now: Moment) -> bool {
        let jwks_version = self.jwks_version();
        let mut completed = self.refreshes();
        let is_refreshing = {
            let machine = self.machine.lock();
            machine.current_refresh().is_some() || machine.poll_timeout() <= now
        };
        if is_refreshing && self.has_source() {
            let _ = tokio::time::timeout(REPLACED_KEY_TIMEOUT, completed.changed()).await;
        }
        self.jwks_version() != jwks_version
    }

    /// The `kid` that triggered the last refresh. The refresh looks for this key in the JWKS of other nodes.
    pub(super) fn wanted_kid(&self) -> Option<Box<str>> {
        self.machine.lock().wanted_kid().map(Into::into)
    }

    /// Waits for a trusted JWKS, however many refreshes fail.
    pub(crate) async fn wait_until_trusted(&self, node: &Node) {
        let mut completed = self.completed.subscribe();
        while !self.is_trusted(node.monotonic_now()) {
            // The sender lives as long as `self`.
            let _ = completed.changed().await;
        }
    }

    fn unavailable_error(&self, node: &Node, retry_after: Duration) -> VerifyError {
        let what = self.last_error.lock().as_ref().map_or_else(
            || "the rate limit for JWKS fetches for unknown keys is reached".to_owned(),
            |error| error.what.clone(),
        );
        let backoff = self.machine.lock().retry_at().since(node.monotonic_now());
        VerifyError::CouldNotAsk {
            what,
            retry_after: retry_after.max(backoff).max(Duration::from_secs(1)),
        }
    }
}
