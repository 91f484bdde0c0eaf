//! Keeps keys out of all caches while their source, such as a database, changes.
//!
//! ```text
//! hold -> invalidate -> check the holds -> change, and renew -> invalidate -> release
//!                                          (uncertain end) -> invalidate -> renew for `hold` -> invalidate -> release
//! ```
//!
//! `docs/design/decisions/0010-a-write-holds-its-keys.md` explains this order. An old value can stay cached until it
//! expires only if the writer dies and one of the following also happens:
//!
//! - The change ran without a hold, because the writer could not reach Redis.
//! - The source executes the change only after the hold has expired.
//! - Redis lost the hold, and a node filled the key before the writer next renewed the hold.
//! - A node that filled the key during the change could not reach L2, and keeps the value in its L1.

use alloc::collections::VecDeque;
use core::time::Duration;

use super::Delivery;
use crate::fill::HoldOutcome;
use crate::time::Moment;

#[cfg(test)]
mod tests;

/// Attempts to hold and invalidate the keys. If Redis loses a hold each time, the change runs anyway.
const MAX_ATTEMPTS: usize = 2;
/// A hold is not renewed while the keys are invalidated, so it lasts a second longer for each such number of keys.
const KEYS_PER_EXTRA_SECOND: usize = 500;

/// The facts about a [`HeldWrite`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct HeldWriteConfig {
    /// The number of keys.
    pub keys: usize,
    /// How long the source may need for a change.
    pub hold: Duration,
    /// For how long after the start of the change the holds are renewed.
    pub max_hold: Duration,
    /// How long the keys stay on hold afterwards.
    pub linger: Duration,
    /// When the change starts at the latest.
    pub start_by: Moment,
    /// Whether other nodes use this node's L2. Otherwise it cannot lose a hold, and invalidations apply at once.
    pub shares_l2: bool,
}

/// The state of a write's holds. That of several keys is the greatest of their states.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Holds {
    /// Every key was already on hold for this write.
    Renewed,
    /// Every key is on hold now, but at least one hold is new: it is the first, or the previous one was lost.
    Taken,
    /// At least one key has no hold, or there are no keys.
    Missing,
}

impl From<HoldOutcome> for Holds {
    fn from(outcome: HoldOutcome) -> Self {
        match outcome {
            HoldOutcome::Renewed => Self::Renewed,
            HoldOutcome::Taken => Self::Taken,
            HoldOutcome::NoLog | HoldOutcome::TooManyWriters => Self::Missing,
        }
    }
}

/// How a change has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ChangeEnd {
    /// The source has executed it, or never will.
    Definite,
    /// It has failed, panicked or was dropped. The source may still execute it.
    Uncertain,
    /// It is still running, but the node shuts down.
    StillRunning,
}

/// Inputs of a held write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Input {
    /// The response to [`Action::Hold`].
    Held(Holds),
    /// The response to [`Action::InvalidateKeys`] or [`Action::InvalidateKeysAndTags`]: the least of all deliveries.
    Invalidated(Delivery),
    /// The response to [`Action::StartChange`]. Other actions and their responses may come before it.
    ChangeEnded(ChangeEnd),
}

/// Actions of a held write. Execute each only after the one before it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    /// Take or renew the holds for this long; respond with [`Input::Held`].
    Hold(Duration),
    /// Invalidate the keys, and wait for the commits; respond with [`Input::Invalidated`].
    InvalidateKeys,
    /// Invalidate the keys without waiting.
    SubmitInvalidations,
    /// Start the change; respond with [`Input::ChangeEnded`].
    StartChange,
    /// Invalidate the keys and the tags, and wait for their log entries; respond with [`Input::Invalidated`].
    InvalidateKeysAndTags,
    /// Release the holds.
    Release,
    /// Let the holds expire after this long.
    Linger(Duration),
    /// Tell the caller. The write may go on.
    Respond {
        /// Whether the keys were on hold throughout the change.
        held: bool,
        /// Whether the invalidations after the change are committed.
        committed: bool,
    },
}

/// One write to a cache's source.
#[derive(Debug, Clone)]
pub struct HeldWrite {
    config: HeldWriteConfig,
    step: Step,
    change: Change,
    attempts: usize,
    is_protected: bool,
    /// The holds are not renewed from then on.
    renew_until: Moment,
    actions: VecDeque<Action>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Step {
    Holding,
    InvalidatingKeys,
    Checking,
    Idle { renew_at: Moment },
    Renewing,
    InvalidatingAll,
    Over,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Change {
    NotStarted,
    Running,
    /// The caller has no response yet.
    Ended(ChangeEnd),
    /// The caller has its response, but the source may execute the change until then.
    Unsettled {
        until: Moment,
    },
}

impl HeldWrite {
    /// A new write.
    #[must_use]
    pub fn new(config: HeldWriteConfig) -> Self {
        let mut write = Self {
            config,
            step: Step::Holding,
            change: Change::NotStarted,
            attempts: 1,
            is_protected: true,
            renew_until: Moment::NEVER,
            actions: VecDeque::new(),
        };
        write.hold(Step::Holding);
        write
    }

    /// Whether the write has ended and has no action left.
    #[must_use]
    pub fn is_over(&self) -> bool {
        self.step == Step::Over && self.actions.is_empty()
    }

    /// When to call [`HeldWrite::tick`] next. Drop the response that is awaited then, except that of the change.
    #[must_use]
    pub fn poll_timeout(&self) -> Moment {
        match (self.step, self.change) {
            (_, Change::NotStarted) => self.config.start_by,
            (Step::Idle { renew_at }, Change::Unsettled { until }) => renew_at.min(until),
            (Step::Idle { renew_at }, _) => renew_at,
            _ => Moment::NEVER,
        }
    }

    /// The next action. Call it until it returns `None`.
    pub fn poll(&mut self) -> Option<Action> {
        self.actions.pop_front()
    }

    /// Starts all work that is due at `now`.
    pub fn tick(&mut self, now: Moment) {
        if now < self.poll_timeout() {
            return;
        }
        match self.change {
            Change::NotStarted => self.proceed_without_holds(now),
            Change::Unsettled { until } if now >= until => self.proceed(now),
            _ if now >= self.renew_until => self.proceed_unprotected(now),
            _ => self.hold(Step::Renewing),
        }
    }

    /// Handles an input. Late responses, which no longer fit the state, change nothing.
    pub fn handle(&mut self, now: Moment, input: Input) {
        match (self.step, input) {
            // An outage must not delay the change.
            (Step::Holding, Input::Held(Holds::Missing)) => self.proceed_without_holds(now),
            (Step::Holding, Input::Held(_)) if !self.config.shares_l2 => {
                self.actions.push_back(Action::SubmitInvalidations);
                self.proceed(now);
            }
            // A fill that has read L2 before the hold sees the invalidation, and a later fill caches nothing.
            (Step::Holding, Input::Held(_)) => self.enter(Step::InvalidatingKeys, Action::InvalidateKeys),
            (Step::InvalidatingKeys, Input::Invalidated(Delivery::Unconfirmed))
            | (Step::Renewing, Input::Held(Holds::Missing)) => self.proceed_unprotected(now),
            // A failover can lose holds, and during a slot migration an invalidation discards those of its channel.
            (Step::InvalidatingKeys, Input::Invalidated(_)) => self.hold(Step::Checking),
            (Step::Checking | Step::Renewing, Input::Held(Holds::Renewed)) => self.proceed(now),
            (Step::Checking, Input::Held(_)) if self.attempts == MAX_ATTEMPTS => self.proceed_unprotected(now),
            (Step::Checking, Input::Held(_)) => {
                self.attempts += 1;
                self.hold(Step::Holding);
            }
            // Nodes may have cached values since the hold was lost.
            (Step::Renewing, Input::Held(Holds::Taken)) => {
                self.attempts = 1;
                self.hold(Step::Holding);
            }
            (Step::InvalidatingAll, Input::Invalidated(delivery)) => self.on_invalidated_all(now, delivery),
            (step, Input::ChangeEnded(end)) if self.change == Change::Running => {
                self.change = Change::Ended(end);
                if matches!(step, Step::Idle { .. }) {
                    self.proceed(now);
                }
            }
            _ => {}
        }
    }

    fn enter(&mut self, step: Step, action: Action) {
        self.step = step;
        self.actions.push_back(action);
    }

    fn hold(&mut self, step: Step) {
        let extra = Duration::from_secs((self.config.keys / KEYS_PER_EXTRA_SECOND) as u64);
        self.enter(step, Action::Hold(self.config.hold.saturating_add(extra)));
    }

    fn proceed_without_holds(&mut self, now: Moment) {
        self.actions.push_back(Action::SubmitInvalidations);
        self.proceed_unprotected(now);
    }

    fn proceed_unprotected(&mut self, now: Moment) {
        self.is_protected = false;
        self.proceed(now);
    }

    /// Does what the state of the change calls for, now that the holds need nothing.
    fn proceed(&mut self, now: Moment) {
        let renew_at = now.plus(self.config.hold / 3);
        match self.change {
            Change::NotStarted => {
                self.change = Change::Running;
                self.renew_until = now.plus(self.config.max_hold);
                self.enter(Step::Idle { renew_at }, Action::StartChange);
            }
            Change::Running => self.step = Step::Idle { renew_at },
            Change::Unsettled { until } if now < until => self.step = Step::Idle { renew_at },
            Change::Ended(_) | Change::Unsettled { .. } => {
                self.enter(Step::InvalidatingAll, Action::InvalidateKeysAndTags);
            }
        }
    }

    fn on_invalidated_all(&mut self, now: Moment, delivery: Delivery) {
        let committed = delivery != Delivery::Unconfirmed;
        let respond = Action::Respond {
            held: self.is_protected,
            committed,
        };
        if self.change == Change::Ended(ChangeEnd::Uncertain) {
            let until = now.plus(self.config.hold);
            self.change = Change::Unsettled { until };
            self.actions.push_back(respond);
            return self.proceed(now);
        }

        // The holds are left to expire if the change may still take effect, or other nodes may lack the invalidations.
        if committed && self.change != Change::Ended(ChangeEnd::StillRunning) {
            self.actions.push_back(match self.config.linger {
                Duration::ZERO => Action::Release,
                linger => Action::Linger(linger),
            });
        }
        if matches!(self.change, Change::Ended(_)) {
            self.actions.push_back(respond);
        }
        self.step = Step::Over;
    }
}
