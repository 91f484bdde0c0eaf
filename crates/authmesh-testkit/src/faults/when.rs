//! The builder of a fault that a test injects into a node's calls to Redis, gossip or a provider.

use std::fmt;
use std::time::Duration;

use super::Faults;
use super::call::Call;
use super::injection::{Action, CallSelector, Fault, Injection};
use super::reply::{Failure, Reply};

/// Builds a fault: for which calls, and how often. Default: for all matching calls, until [`Fault::lift`].
#[must_use = "the fault is created by choosing an action"]
pub struct FaultBuilder<'a> {
    faults: &'a Faults,
    select: CallSelector,
    to_skip: u64,
    every: u64,
    times: u64,
}

impl fmt::Debug for FaultBuilder<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("FaultBuilder").finish_non_exhaustive()
    }
}

impl<'a> FaultBuilder<'a> {
    pub(super) fn new(faults: &'a Faults, select: CallSelector) -> Self {
        Self {
            faults,
            select,
            to_skip: 0,
            every: 1,
            times: u64::MAX,
        }
    }

    /// Applies only to the first matching call.
    pub fn once(self) -> Self {
        self.times(1)
    }

    /// Applies only to this many calls.
    pub fn times(mut self, times: u64) -> Self {
        self.times = times;
        self
    }

    /// Skips this many matching calls first.
    pub fn after(mut self, calls: u64) -> Self {
        self.to_skip = calls;
        self
    }

    /// Applies only to every `nth` matching call; 0 means 1.
    pub fn every(mut self, nth: u64) -> Self {
        self.every = nth.max(1);
        self
    }

    /// Changes nothing, but counts the matching calls in [`Fault::hits`].
    pub fn count(self) -> Fault {
        self.with_action(Action::Forward)
    }

    /// Delays the call.
    pub fn delay(self, time: Duration) -> Fault {
        self.with_action(Action::Delay(time))
    }

    /// Returns an error, as if the peer could not be reached.
    pub fn fail(self) -> Fault {
        self.fail_with(Failure::unavailable())
    }

    /// Returns this error.
    pub fn fail_with(self, error: impl Into<Failure>) -> Fault {
        self.with_action(Action::Fail(error.into()))
    }

    /// Drops the call, and returns an error with an unknown outcome.
    pub fn lose(self) -> Fault {
        self.with_action(Action::Lose)
    }

    /// Executes the call, but loses the response.
    pub fn lose_response(self) -> Fault {
        self.with_action(Action::LoseAnswer)
    }

    /// Holds the call until the fault is lifted.
    pub fn hang(self) -> Fault {
        self.with_action(Action::Hang)
    }

    /// Executes the call, but holds the response until the fault is lifted.
    pub fn hang_response(self) -> Fault {
        self.with_action(Action::HangAnswer)
    }

    /// Executes the call twice, or delivers the message twice.
    pub fn double(self) -> Fault {
        self.with_action(Action::Double)
    }

    /// Delivers the message after the next one.
    pub fn swap(self) -> Fault {
        self.with_action(Action::Swap)
    }

    /// Changes the response, as a malicious or faulty peer would.
    pub fn alter(self, change: impl Fn(&Call, Reply<'_>) + Send + Sync + 'static) -> Fault {
        self.with_action(Action::alter(change))
    }

    /// Lets a closure choose the action for each call.
    pub fn decide(self, decide: impl Fn(&Call) -> Action + Send + Sync + 'static) -> Fault {
        let injection = Injection::new(self.select, self.to_skip, self.every, self.times, Box::new(decide));
        self.faults.add(injection)
    }

    fn with_action(self, action: Action) -> Fault {
        self.decide(move |_| action.clone())
    }
}
