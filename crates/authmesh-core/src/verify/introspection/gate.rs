//! Protects a provider with a concurrency limit, a bounded queue and a circuit breaker.
//!
//! There are two *lanes* ([`LaneKind`]), each with its own limit, queue and breaker. So a flood of invalid tokens, the
//! errors that it causes, or a backlog of rechecks do not block the requests in the reserved lane. Those requests can
//! also use the slots of the general lane.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use authmesh_proto::ident::EntryName;
use authmesh_proto::time::Moment;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::breaker::{Breaker, BreakerConfig, Failure};
use super::failing::{Backoff, FailingTokens};
use super::rules::UpstreamRules;
use crate::ports::{UpstreamError, UpstreamFault};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LaneKind {
    /// For tokens that this node has seen as active, and for the rechecks of sensitive routes.
    Reserved,
    /// For all other requests.
    General,
}

#[derive(Debug)]
pub(crate) struct Gate {
    reserved: Arc<Lane>,
    general: Arc<Lane>,
    failing_tokens: Arc<Mutex<FailingTokens>>,
}

#[derive(Debug)]
struct Lane {
    call_slots: Arc<Semaphore>,
    waiting: AtomicUsize,
    max_waiting: usize,
    breaker: Mutex<Breaker>,
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum GateError {
    /// Too many requests are running and waiting.
    Full,
    BreakerOpen {
        retry_after: Duration,
    },
    /// The calls about this token keep failing.
    TokenBacksOff(Backoff),
}

/// A permit to send one request. Dropping it without reporting a result means that no request was sent.
#[derive(Debug)]
pub(crate) struct CallPermit {
    lane: Arc<Lane>,
    other_lane: Arc<Lane>,
    lane_kind: LaneKind,
    token: EntryName,
    failing_tokens: Arc<Mutex<FailingTokens>>,
    /// Whether this is the one test request that an open breaker lets through, and its result is not reported yet.
    is_probe: bool,
    _permit: OwnedSemaphorePermit,
}

impl Gate {
    pub(crate) fn new(rules: &UpstreamRules) -> Self {
        let breaker = BreakerConfig {
            failures: rules.failures,
            floor: rules.backoff_floor,
            ceiling: rules.backoff_ceiling,
        };
        Self {
            reserved: Lane::new(rules.reserved_calls, rules.queue, breaker),
            general: Lane::new(rules.calls, rules.queue, breaker),
            failing_tokens: Arc::new(Mutex::new(FailingTokens::new(breaker))),
        }
    }

    /// Waits for a permit, if there is room in the queue. `now` is called again after the wait.
    ///
    /// Cancel safety: if the future is dropped, no permit is taken.
    pub(crate) async fn enter(
        &self,
        lane_kind: LaneKind,
        token: EntryName,
        now: impl Fn() -> Moment,
    ) -> Result<CallPermit, GateError> {
        let (lane, other_lane) = match lane_kind {
            LaneKind::Reserved => (&self.reserved, &self.general),
            LaneKind::General => (&self.general, &self.reserved),
        };

        let history = self.failing_tokens.lock().check(&token, now());
        let has_token_failed = history.map_err(GateError::TokenBacksOff)?;
        let breaker_open = |retry_after| GateError::BreakerOpen { retry_after };

        let permit = match self.try_take_slot(lane_kind) {
            Some(permit) => permit,
            None => {
                // If the breaker is open, there is no use in waiting.
                lane.breaker
                    .lock()
                    .check(now(), has_token_failed)
                    .map_err(breaker_open)?;
                let _waiting = lane.join_queue()?;
                self.take_slot(lane_kind).await?
            }
        };

        let admission = lane.breaker.lock().enter(now(), has_token_failed);
        let is_probe = admission.map_err(breaker_open)?;
        Ok(CallPermit {
            lane: Arc::clone(lane),
            other_lane: Arc::clone(other_lane),
            lane_kind,
            token,
            failing_tokens: Arc::clone(&self.failing_tokens),
            is_probe,
            _permit: permit,
        })
    }

    fn try_take_slot(&self, lane_kind: LaneKind) -> Option<OwnedSemaphorePermit> {
        let try_take = |lane: &Lane| Arc::clone(&lane.call_slots).try_acquire_owned().ok();
        match lane_kind {
            LaneKind::Reserved => try_take(&self.reserved).or_else(|| try_take(&self.general)),
            LaneKind::General => try_take(&self.general),
        }
    }

    async fn take_slot(&self, lane_kind: LaneKind) -> Result<OwnedSemaphorePermit, GateError> {
        let take = |lane: &Lane| Arc::clone(&lane.call_slots).acquire_owned();
        let slot = tokio::select! {
            biased;
            slot = take(&self.reserved), if lane_kind == LaneKind::Reserved => slot,
            slot = take(&self.general) => slot,
        };
        // The semaphores are never closed.
        slot.map_err(|_| GateError::Full)
    }

    /// The number of consecutive failures, and whether the breaker is open, in the general lane.
    pub(crate) fn breaker_state(&self) -> (u32, bool) {
        let breaker = self.general.breaker.lock();
        (breaker.failures(), breaker.is_open())
    }

    pub(crate) fn close_breakers(&self) {
        self.reserved.breaker.lock().succeeded();
        self.general.breaker.lock().succeeded();
        self.failing_tokens.lock().clear();
    }

    pub(crate) fn is_reserved_breaker_open(&self) -> bool {
        self.reserved.breaker.lock().is_open()
    }
}

impl Lane {
    fn new(calls: usize, max_waiting: usize, breaker: BreakerConfig) -> Arc<Self> {
        Arc::new(Self {
            call_slots: Arc::new(Semaphore::new(calls)),
            waiting: AtomicUsize::new(0),
            max_waiting,
            breaker: Mutex::new(Breaker::new(breaker)),
        })
    }

    fn join_queue(self: &Arc<Self>) -> Result<QueueSlot, GateError> {
        self.waiting
            .fetch_update(Ordering::AcqRel, Ordering::Acquire, |waiting| {
                (waiting < self.max_waiting).then_some(waiting + 1)
            })
            .map_err(|_| GateError::Full)?;
        Ok(QueueSlot(Arc::clone(self)))
    }
}

struct QueueSlot(Arc<Lane>);

impl Drop for QueueSlot {
    fn drop(&mut self) {
        self.0.waiting.fetch_sub(1, Ordering::AcqRel);
    }
}

impl CallPermit {
    /// Records that the provider responded, whether the token is active or not. Closes both breakers.
    pub(crate) fn succeeded(mut self) {
        self.is_probe = false;
        self.lane.breaker.lock().succeeded();
        self.other_lane.breaker.lock().succeeded();
        self.failing_tokens.lock().remove(&self.token);
    }

    /// Records a failed request.
    pub(crate) fn failed(mut self, error: &UpstreamError, now: Moment, jitter: u32) {
        let is_repeat = match error.fault {
            UpstreamFault::Unreachable | UpstreamFault::Timeout | UpstreamFault::Unavailable => false,
            _ if error.retry_after.is_some() => false,
            UpstreamFault::RepeatedDenial if !self.is_probe => return,
            UpstreamFault::TokenSpecific => {
                // If this was the probe, dropping the permit lets the next request be one.
                self.record_failing_token(error, now, jitter);
                return;
            }
            _ => self.record_failing_token(error, now, jitter),
        };

        let failure = Failure {
            is_repeat,
            retry_after: error.retry_after,
            jitter,
        };
        let is_probe = std::mem::take(&mut self.is_probe);
        self.lane.breaker.lock().failed(now, failure, is_probe);
        if self.lane_kind == LaneKind::Reserved {
            // A made-up token never gets into this lane, so it cannot be the cause. The failure counts for both lanes.
            let is_its_probe = false;
            self.other_lane.breaker.lock().failed(now, failure, is_its_probe);
        }
    }

    /// Returns whether the token has failed before.
    fn record_failing_token(&self, error: &UpstreamError, now: Moment, jitter: u32) -> bool {
        // A backoff that grew during an outage would hold the token back after the recovery.
        let is_outage = error.fault != UpstreamFault::TokenSpecific && self.lane.breaker.lock().is_open();
        let mut failing_tokens = self.failing_tokens.lock();
        let has_failed = failing_tokens.add(self.token, now, &error.what);
        if !is_outage {
            failing_tokens.back_off(&self.token, now, jitter);
        }
        has_failed
    }
}

impl Drop for CallPermit {
    fn drop(&mut self) {
        if self.is_probe {
            self.lane.breaker.lock().abandon_probe();
        }
    }
}
