//! A fault: which calls it applies to, how often, and what it does. [`Fault`] is the public handle of an [`Injection`].

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;

use super::call::{Call, Op, Port};
use super::reply::{Failure, Reply};
use crate::wait::with_deadline;

/// Chooses the action for a call that an injection applies to.
pub(super) type Decide = Box<dyn Fn(&Call) -> Action + Send + Sync>;

/// What happens to a call or message. The table in [`crate::faults`] has the details.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub enum Action {
    /// Forwards the call unchanged.
    Forward,
    /// Delays the call.
    Delay(Duration),
    /// Returns an error.
    Fail(Failure),
    /// Drops the call, and returns an error with an unknown outcome.
    Lose,
    /// Executes the call, but loses the response.
    LoseAnswer,
    /// Blocks the call until the fault is lifted.
    Hang,
    /// Executes the call, but holds the response until the fault is lifted.
    HangAnswer,
    /// Executes the call twice, or delivers the message twice.
    Double,
    /// Delivers the message after the next one.
    Swap,
    /// Changes the response.
    Alter(Alteration),
}

impl Action {
    /// Changes the response with a closure.
    pub fn alter(change: impl Fn(&Call, Reply<'_>) + Send + Sync + 'static) -> Self {
        Self::Alter(Alteration(Arc::new(change)))
    }

    /// Whether the call fails without being executed.
    pub(super) const fn ends_call(&self) -> bool {
        matches!(self, Self::Fail(_) | Self::Lose)
    }

    /// Whether a message with this action is delivered without a wait.
    pub(super) const fn is_immediate(&self) -> bool {
        !matches!(self, Self::Delay(_) | Self::Hang | Self::HangAnswer)
    }
}

type Change = dyn Fn(&Call, Reply<'_>) + Send + Sync;

/// A change of a response.
#[derive(Clone)]
pub struct Alteration(Arc<Change>);

impl Alteration {
    pub(super) fn apply(&self, call: &Call, reply: Reply<'_>) {
        (self.0)(call, reply);
    }
}

impl fmt::Debug for Alteration {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Alteration(..)")
    }
}

/// Selects the calls for a fault.
pub struct CallSelector(Box<dyn Fn(&Call) -> bool + Send + Sync>);

impl CallSelector {
    pub(super) fn by(predicate: impl Fn(&Call) -> bool + Send + Sync + 'static) -> Self {
        Self(Box::new(predicate))
    }
}

impl fmt::Debug for CallSelector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("CallSelector(..)")
    }
}

impl From<Op> for CallSelector {
    fn from(op: Op) -> Self {
        Self::by(move |call| call.op() == op)
    }
}

impl<const N: usize> From<[Op; N]> for CallSelector {
    fn from(ops: [Op; N]) -> Self {
        Self::by(move |call| ops.contains(&call.op()))
    }
}

impl From<Port> for CallSelector {
    fn from(port: Port) -> Self {
        Self::by(move |call| call.op().port() == port)
    }
}

impl<const N: usize> From<[Port; N]> for CallSelector {
    fn from(ports: [Port; N]) -> Self {
        Self::by(move |call| ports.contains(&call.op().port()))
    }
}

/// A handle to a fault. Dropping all handles does not end the fault: [`Fault::lift`] does.
#[derive(Debug, Clone)]
pub struct Fault(pub(super) Arc<Injection>);

impl Fault {
    /// Ends the fault, and releases the calls that it blocks.
    pub fn lift(&self) {
        self.0.lift();
    }

    /// How often the fault has taken effect.
    #[must_use]
    pub fn hits(&self) -> u64 {
        *self.0.hits.borrow()
    }

    /// Waits until the fault has taken effect this many times.
    ///
    /// # Panics
    /// After [`DEADLINE`](crate::DEADLINE).
    pub async fn wait_for_hits(&self, times: u64) {
        let mut hits = self.0.hits.subscribe();
        // The sender lives as long as `self`.
        let _ = with_deadline("the expected number of hits", hits.wait_for(|hits| *hits >= times)).await;
    }

    /// The number of calls that hang now.
    #[must_use]
    pub fn held(&self) -> usize {
        *self.0.hanging_calls.borrow()
    }

    /// Waits until this many calls hang.
    ///
    /// # Panics
    /// After [`DEADLINE`](crate::DEADLINE).
    pub async fn wait_for_held(&self, calls: usize) {
        let mut count = self.0.hanging_calls.subscribe();
        let _ = with_deadline(
            "the expected number of hanging calls",
            count.wait_for(|count| *count >= calls),
        )
        .await;
    }
}

pub(super) struct Injection {
    /// The injection's position in the order of creation, from 1. It is 0 until the injection is installed.
    pub(super) number: u64,
    select: CallSelector,
    /// The injection applies to every nth matching call.
    every: u64,
    decide: Decide,
    state: Mutex<InjectionCounters>,
    hits: watch::Sender<u64>,
    hanging_calls: watch::Sender<usize>,
    is_lifted: watch::Sender<bool>,
}

struct InjectionCounters {
    /// The number of matching calls, without the skipped ones.
    matches: u64,
    /// How many more matching calls pass before the injection begins to apply.
    to_skip: u64,
    /// How many more times the injection may take effect.
    remaining_hits: u64,
}

impl fmt::Debug for Injection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Injection")
            .field("hits", &*self.hits.borrow())
            .field("held", &*self.hanging_calls.borrow())
            .finish_non_exhaustive()
    }
}

impl Injection {
    pub(super) fn new(select: CallSelector, to_skip: u64, every: u64, times: u64, decide: Decide) -> Self {
        Self {
            number: 0,
            select,
            every,
            decide,
            state: Mutex::new(InjectionCounters {
                matches: 0,
                to_skip,
                remaining_hits: times,
            }),
            hits: watch::Sender::new(0),
            hanging_calls: watch::Sender::new(0),
            is_lifted: watch::Sender::new(false),
        }
    }

    /// The action for a call, if the injection applies. Counts the call.
    pub(super) fn match_call(&self, call: &Call) -> Option<Action> {
        if *self.is_lifted.borrow() || !(self.select.0)(call) {
            return None;
        }
        {
            let mut state = self.state.lock();
            if state.to_skip > 0 {
                state.to_skip -= 1;
                return None;
            }
            state.matches += 1;
            if !state.matches.is_multiple_of(self.every) || state.remaining_hits == 0 {
                return None;
            }
            state.remaining_hits -= 1;
        }
        // The lock is released first, because the closure may call methods of the fault.
        let action = (self.decide)(call);
        self.hits.send_modify(|hits| *hits += 1);
        Some(action)
    }

    pub(super) fn lift(&self) {
        self.is_lifted.send_replace(true);
    }

    pub(super) fn is_finished(&self) -> bool {
        *self.is_lifted.borrow() || self.state.lock().remaining_hits == 0
    }

    pub(super) async fn wait_until_lifted(&self) {
        self.hanging_calls.send_modify(|count| *count += 1);
        let _guard = HangGuard(self);
        let _ = self.is_lifted.subscribe().wait_for(|is_lifted| *is_lifted).await;
    }
}

/// Counts a hanging call until it continues or is cancelled.
struct HangGuard<'a>(&'a Injection);

impl Drop for HangGuard<'_> {
    fn drop(&mut self) {
        self.0.hanging_calls.send_modify(|count| *count -= 1);
    }
}
