//! Injects delays, failures, losses, hangs and changed responses into a node's [ports](authmesh_core::ports): its calls
//! to Redis, gossip and identity providers.
//!
//! [`Faulty`] wraps an adapter and forwards all calls; [`Faults`] controls what happens to them. Several wrappers can
//! share one `Faults`, and a wrapper can wrap another one.
//!
//! ```
//! # use authmesh_core as authmesh;
//! use std::sync::Arc;
//! use std::time::Duration;
//! use authmesh::memory::FixedKeys;
//! use authmesh::ports::{KeyFetch, KeySource as _};
//! use authmesh_testkit::{Faulty, Op};
//!
//! # #[tokio::main(flavor = "current_thread")] async fn main() {
//! let source = Faulty::new(Arc::new(FixedKeys::new(r#"{"keys":[]}"#)));
//! let faults = source.faults();
//!
//! faults.on(Op::Fetch).delay(Duration::from_millis(1));
//! let broken = faults.on(Op::Fetch).times(2).fail();
//! assert!(source.fetch(KeyFetch::default()).await.is_err());
//! assert!(source.fetch(KeyFetch::default()).await.is_err());
//! assert!(source.fetch(KeyFetch::default()).await.is_ok());
//! assert_eq!((broken.hits(), faults.calls(Op::Fetch)), (2, 3));
//! # }
//! ```
//!
//! | action | effect on a call | effect on a message (notification, broadcast, gossip event) |
//! | --- | --- | --- |
//! | [`FaultBuilder::delay`] | forwarded later | arrives later; an incoming message also delays all later ones |
//! | [`FaultBuilder::fail`], [`FaultBuilder::fail_with`] | not forwarded, returns the error | a notification becomes [`BusEvent::Broken`]; others are lost |
//! | [`FaultBuilder::lose`] | not forwarded, returns an error with unknown outcome | is lost |
//! | [`FaultBuilder::lose_response`] | executed, returns an error with unknown outcome | is lost |
//! | [`FaultBuilder::hang`] | forwarded when the fault is lifted | arrives when the fault is lifted; an incoming message also blocks all later ones |
//! | [`FaultBuilder::hang_response`] | executed, returns when the fault is lifted | as `hang` |
//! | [`FaultBuilder::double`] | executed twice, returns the second response | arrives twice |
//! | [`FaultBuilder::swap`] | - | an incoming message arrives after the next one |
//! | [`FaultBuilder::alter`] | the response is changed | - |
//!
//! Faults apply in the order in which they were created, and all that match take effect: two delays add up. An error
//! ends the call, so later faults do not see it. Faults that are created while a call hangs apply to it as well.
//!
//! [`BusEvent::Broken`]: authmesh_core::ports::BusEvent::Broken

mod call;
mod injection;
mod ports;
mod reply;
mod stream;
mod when;

use authmesh_core::ports::BoxFuture;
use parking_lot::Mutex;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::sync::watch;

pub use call::{Call, IncomingEvent, Op, Port, TokenText};
pub use injection::{Action, CallSelector, Fault};
pub use reply::{Failure, Reply};
pub use when::FaultBuilder;

use injection::Injection;
use reply::Outcome;

// `with_deadline` awaits a future, and panics if it takes too long.
use crate::wait::with_deadline;

const MAX_RECORDED_CALLS: usize = 100_000;

/// Wraps an adapter and adds faults. Implements all ports of the adapter.
pub struct Faulty<T: ?Sized> {
    inner: Arc<T>,
    faults: Faults,
}

impl<T: ?Sized> Faulty<T> {
    /// Wraps `inner`, without faults.
    #[must_use]
    pub fn new(inner: Arc<T>) -> Arc<Self> {
        Self::with(inner, Faults::new())
    }

    /// Wraps `inner`, with shared faults.
    #[must_use]
    pub fn with(inner: Arc<T>, faults: Faults) -> Arc<Self> {
        Arc::new(Self { inner, faults })
    }

    /// Controls the faults.
    #[must_use]
    pub fn faults(&self) -> &Faults {
        &self.faults
    }

    /// The wrapped adapter.
    #[must_use]
    pub fn inner(&self) -> &Arc<T> {
        &self.inner
    }
}

impl<T: ?Sized + fmt::Debug> fmt::Debug for Faulty<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Faulty").field("inner", &&*self.inner).finish()
    }
}

/// The faults of a [`Faulty`]. Clones share them. A fault applies until it is [lifted](Fault::lift), or to a given
/// number of calls.
#[derive(Clone)]
pub struct Faults(Arc<FaultsInner>);

struct FaultsInner {
    /// One injection for each active fault, in the order in which they were created.
    injections: Mutex<Vec<Arc<Injection>>>,
    injections_created: AtomicU64,
    counts: watch::Sender<Counts>,
    /// `None` until [`Faults::record`] is called.
    recorded: Mutex<Option<Vec<Call>>>,
}

/// The number of calls, indexed by [`Op`].
#[derive(Clone, Copy)]
struct Counts {
    started: [u64; Op::ALL.len()],
    ended: [u64; Op::ALL.len()],
}

impl Default for Faults {
    fn default() -> Self {
        Self::new()
    }
}

impl fmt::Debug for Faults {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Faults")
            .field("injections", &self.0.injections.lock().len())
            .finish_non_exhaustive()
    }
}

impl Faults {
    /// No faults.
    #[must_use]
    pub fn new() -> Self {
        let zeros = [0; Op::ALL.len()];
        Self(Arc::new(FaultsInner {
            injections: Mutex::default(),
            injections_created: AtomicU64::new(0),
            counts: watch::Sender::new(Counts {
                started: zeros,
                ended: zeros,
            }),
            recorded: Mutex::new(None),
        }))
    }

    /// Creates a fault for an [`Op`] (a kind of call), for an array of them, or for a whole [`Port`].
    pub fn on(&self, selector: impl Into<CallSelector>) -> FaultBuilder<'_> {
        FaultBuilder::new(self, selector.into())
    }

    /// Creates a fault for all calls and messages.
    pub fn all(&self) -> FaultBuilder<'_> {
        self.when(|_| true)
    }

    /// Creates a fault for the calls and messages for which `predicate` returns true.
    pub fn when(&self, predicate: impl Fn(&Call) -> bool + Send + Sync + 'static) -> FaultBuilder<'_> {
        FaultBuilder::new(self, CallSelector::by(predicate))
    }

    /// Disconnects the node until the fault is lifted: all calls fail as unavailable, and no notifications or messages
    /// from members arrive. Membership events still do, because the adapter itself creates them.
    pub fn cut(&self) -> Fault {
        self.all().decide(|call| match call {
            Call::Hear(IncomingEvent::Item(_) | IncomingEvent::Asked { .. })
            | Call::Bell(_)
            | Call::Broadcast(_)
            | Call::Leave => Action::Lose,
            Call::Hear(_) | Call::Open => Action::Forward,
            _ => Action::Fail(Failure::unavailable()),
        })
    }

    /// Lifts all faults, and releases the calls that they block.
    pub fn clear(&self) {
        let injections = std::mem::take(&mut *self.0.injections.lock());
        for injection in injections {
            injection.lift();
        }
    }

    /// The number of calls of this kind so far, with or without faults.
    #[must_use]
    pub fn calls(&self, op: Op) -> u64 {
        self.0.counts.borrow().started[op as usize]
    }

    /// Waits until there were this many calls of this kind in total.
    ///
    /// # Panics
    /// After [`DEADLINE`](crate::DEADLINE).
    pub async fn wait_for_calls(&self, op: Op, times: u64) {
        let mut counts = self.0.counts.subscribe();
        let wait = counts.wait_for(|counts| counts.started[op as usize] >= times);
        // The sender lives as long as `self`.
        let _ = with_deadline("the expected number of calls", wait).await;
    }

    /// Waits until the next call of this kind ends, successfully or not.
    ///
    /// # Panics
    /// After [`DEADLINE`](crate::DEADLINE).
    pub async fn next_completion(&self, op: Op) {
        let mut counts = self.0.counts.subscribe();
        let count_before = counts.borrow().ended[op as usize];
        let wait = counts.wait_for(|counts| counts.ended[op as usize] > count_before);
        let _ = with_deadline("the end of a call", wait).await;
    }

    /// Starts to record calls, at most 100,000, for [`Faults::recorded`].
    pub fn record(&self) {
        self.0.recorded.lock().get_or_insert_default();
    }

    /// The calls since [`Faults::record`], including those with faults.
    #[must_use]
    pub fn recorded(&self) -> Vec<Call> {
        self.0.recorded.lock().clone().unwrap_or_default()
    }

    fn add(&self, mut injection: Injection) -> Fault {
        let mut injections = self.0.injections.lock();
        injections.retain(|injection| !injection.is_finished());
        injection.number = 1 + self.0.injections_created.fetch_add(1, Ordering::Relaxed);
        let injection = Arc::new(injection);
        injections.push(Arc::clone(&injection));
        Fault(injection)
    }

    /// Counts and records a call, and collects the actions of the injections that match it.
    fn plan(&self, call: Call) -> Plan {
        let op = call.op();
        self.0.counts.send_modify(|counts| counts.started[op as usize] += 1);
        if let Some(recorded) = &mut *self.0.recorded.lock()
            && recorded.len() < MAX_RECORDED_CALLS
        {
            recorded.push(call.clone());
        }
        let mut plan = Plan {
            call,
            actions: Vec::new(),
            last_injection: 0,
        };
        plan.add_new_injections(self);
        plan
    }

    fn count_end(&self, op: Op) {
        self.0.counts.send_modify(|counts| counts.ended[op as usize] += 1);
    }

    /// Handles a call that has a response. Each call of `forward` passes it to the wrapped adapter once.
    async fn request<'f, T, E>(
        &self,
        call: Call,
        forward: impl Fn() -> BoxFuture<'f, Result<T, E>> + Send + Sync,
    ) -> Result<T, E>
    where
        E: From<Failure> + Send,
        T: Send,
        Result<T, E>: Outcome,
    {
        let op = call.op();
        let result = self.execute(self.plan(call), forward).await;
        self.count_end(op);
        result
    }

    async fn execute<'f, T, E>(
        &self,
        mut plan: Plan,
        forward: impl Fn() -> BoxFuture<'f, Result<T, E>> + Send + Sync,
    ) -> Result<T, E>
    where
        E: From<Failure> + Send,
        T: Send,
        Result<T, E>: Outcome,
    {
        let mut index = 0;
        while let Some((injection, action)) = plan.actions.get(index).cloned() {
            index += 1;
            match action {
                Action::Delay(time) => tokio::time::sleep(time).await,
                Action::Hang => {
                    injection.wait_until_lifted().await;
                    plan.add_new_injections(self);
                }
                Action::Fail(failure) => return Err(failure.into()),
                Action::Lose => return Err(Failure::lost().into()),
                // The first of two executions. Its response is discarded, even if it is an error.
                Action::Double => drop(forward().await),
                Action::Forward | Action::HangAnswer | Action::LoseAnswer | Action::Swap | Action::Alter(_) => {}
            }
        }
        let mut result = forward().await;
        for (injection, action) in &plan.actions {
            match action {
                Action::HangAnswer => injection.wait_until_lifted().await,
                Action::LoseAnswer => return Err(Failure::lost().into()),
                Action::Alter(alteration) => alteration.apply(&plan.call, result.reply()),
                _ => {}
            }
        }
        result
    }

    /// Handles an outgoing message, which has no response. Each call of `send` sends it once.
    fn send_message(&self, call: Call, send: impl Fn() + Send + 'static) {
        let op = call.op();
        let actions = self.plan(call).actions;
        let faults = self.clone();
        let deliveries = delivery_count(&actions);
        let deliver = move || {
            for _ in 0..deliveries {
                send();
            }
            faults.count_end(op);
        };
        if actions.iter().all(|(_, action)| action.is_immediate()) {
            deliver();
            return;
        }
        tokio::spawn(async move {
            apply_delays(&actions).await;
            deliver();
        });
    }
}

/// The actions that the matching injections apply to one call.
struct Plan {
    call: Call,
    actions: Vec<(Arc<Injection>, Action)>,
    /// The `Injection::number` of the last injection that was checked.
    last_injection: u64,
}

impl Plan {
    /// Adds the actions of the injections that were created after `last_injection`.
    fn add_new_injections(&mut self, faults: &Faults) {
        // Clone the injections to release the lock, because an injection's closure may call methods of `Faults`.
        let injections = faults.0.injections.lock().clone();
        for injection in injections
            .iter()
            .filter(|injection| injection.number > self.last_injection)
        {
            let Some(action) = injection.match_call(&self.call) else {
                continue;
            };
            let ends_call = action.ends_call();
            self.actions.push((Arc::clone(injection), action));
            if ends_call {
                break;
            }
        }
        self.last_injection = injections.last().map_or(self.last_injection, |injection| {
            injection.number.max(self.last_injection)
        });
    }
}

/// How often a message with these actions arrives.
fn delivery_count(actions: &[(Arc<Injection>, Action)]) -> usize {
    let mut count = 1;
    for (_, action) in actions {
        match action {
            Action::Fail(_) | Action::Lose | Action::LoseAnswer => return 0,
            Action::Double => count += 1,
            _ => {}
        }
    }
    count
}

async fn apply_delays(actions: &[(Arc<Injection>, Action)]) {
    for (injection, action) in actions {
        match action {
            Action::Delay(time) => tokio::time::sleep(*time).await,
            Action::Hang | Action::HangAnswer => injection.wait_until_lifted().await,
            _ => {}
        }
    }
}
