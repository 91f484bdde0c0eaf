//! Single-flight fills: one node of the cluster loads a key, and the others wait for the value.
//!
//! A *fill* loads one key after an L1 miss. The caller of this pure state machine reads L2, takes a short *lock* there
//! with a random nonce, runs the loader and stores the value. The machine decides each step.
//!
//! ```text
//! read L2 -> (L2 has a valid value) done
//!         -> (no value) take the lock -> (taken) load and renew -> keep in L1, store in L2 if the lock still holds
//!                                     -> (another node has it) wait for it, once per nonce -> read L2
//!                                     -> (not available) load -> keep in L1
//!                                     -> (the key is on hold) load -> return the value uncached
//!         -> (the key is on hold) load -> return the value uncached
//! ```
//!
//! Every wait is bounded: a fill waits for at most [`FillConfig::max_waits`] holders, for each at most
//! [`FillConfig::wait`]. It never fails because of L2: without L2 it loads the key itself.
//!
//! A writer puts a *hold* on a key while it changes the key's source, such as a database row. A fill then loads and
//! returns the value but does not cache it, because the loader may have read the source before or after the write.

use alloc::collections::VecDeque;
use alloc::vec::Vec;
use core::time::Duration;

use crate::ident::{Epoch, Nonce};
use crate::time::Moment;

mod state_hash;
#[cfg(test)]
mod tests;

/// The timeouts of a [`Fill`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FillConfig {
    /// How long a fill lock lasts. It is renewed three times in that time while the loader runs. Default: 1 s.
    pub lock_ttl: Duration,
    /// How long a fill waits for one holder of the lock. Default: 2 s.
    pub wait: Duration,
    /// How many successive lock holders a fill waits for before it loads without a lock. Default: 3.
    pub max_waits: usize,
}

impl FillConfig {
    /// The defaults.
    pub const DEFAULT: Self = Self {
        lock_ttl: Duration::from_secs(1),
        wait: Duration::from_secs(2),
        max_waits: 3,
    };
}

impl Default for FillConfig {
    fn default() -> Self {
        Self::DEFAULT
    }
}

/// The epoch and L2 generation of a channel's log. An L2 value is valid only while the log has the pair that it was
/// stored with.
pub type Place = (Epoch, u64);

/// The result of an attempt to take the lock in L2.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LeaseOutcome {
    /// This node has the lock. The value must be stored with this epoch and L2 generation (see [`Place`]).
    Taken(Epoch, u64),
    /// Another fill has the lock. The nonce identifies that fill.
    Held(Nonce),
    /// L2 has a current value: read again.
    Present,
    /// The channel has no log yet, and so no [`Place`] with which a value could be stored.
    Unborn,
    /// The key's source is being written, so no value may be kept.
    OnHold,
}

impl LeaseOutcome {
    /// Another name for [`Self::Unborn`].
    pub const NO_LOG: Self = Self::Unborn;
}

/// The result of a writer's attempt to put a key on hold in L2. A nonce identifies the writer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HoldOutcome {
    /// The key is on hold now. This writer had no hold on it before.
    Taken,
    /// This writer's hold had not expired, and is extended.
    Renewed,
    /// The channel has no log yet.
    Unborn,
    /// The maximum number of writers already have a hold on the key.
    Crowded,
}

impl HoldOutcome {
    /// Another name for [`Self::Unborn`].
    pub const NO_LOG: Self = Self::Unborn;

    /// Another name for [`Self::Crowded`].
    pub const TOO_MANY_WRITERS: Self = Self::Crowded;
}

/// What an L2 read found.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum L2Lookup {
    /// A valid value: a cache hit. The fill ends.
    Hit,
    /// The bytes of an outdated value. A fill may replace it, because every up-to-date node rejects it too.
    Outdated(Vec<u8>),
    /// No value, or a value whose validity this node cannot determine.
    Miss,
    /// The key is on hold: its source is being written.
    OnHold,
}

/// Inputs of a fill.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Input {
    /// The response to [`Action::ReadL2`].
    L2Read {
        /// What was found.
        lookup: L2Lookup,
        /// The epoch of the entry's channel, as this node knew it just before the read. `None`: the node knew no epoch.
        captured: Option<Epoch>,
        /// Whether the node is coherent. A blind node takes no lock, because it could not store a valid value.
        coherent: bool,
    },
    /// The response to [`Action::AcquireLock`]. `None`: L2 did not respond.
    LockAttempted(Option<LeaseOutcome>),
    /// The response to [`Action::WaitForLock`]: the lock has ended, or L2 did not respond.
    LockEnded,
    /// The loader has ended. `true`: it returned a value that may be cached.
    Loaded(bool),
}

/// Actions of a fill.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Action {
    /// Capture the epoch and the [invalidation version](crate::freshness). Then read L2, and respond with
    /// [`Input::L2Read`].
    ReadL2,
    /// Take the lock; respond with [`Input::LockAttempted`]. `Some`: the outdated value that the lock may overwrite.
    AcquireLock(Option<Vec<u8>>),
    /// Wait until this lock has ended; respond with [`Input::LockEnded`]. An [`Action::ReadL2`] cancels the wait.
    WaitForLock(Nonce),
    /// Run the loader; respond with [`Input::Loaded`].
    Load,
    /// Renew the lock.
    RenewLock,
    /// Store the value in L1 with the invalidation version of the last [`Action::ReadL2`], and return it to the
    /// callers.
    StoreInL1,
    /// Return the value to the callers without caching it: the key is on hold.
    ReturnUncached,
    /// In L2, replace the lock with the value, bound to this epoch and L2 generation.
    StoreInL2(Place),
    /// Release the lock.
    ReleaseLock,
}

/// One fill.
#[derive(Debug, Clone)]
pub struct Fill {
    config: FillConfig,
    nonce: Nonce,
    state: FillState,
    /// The `captured` field of the last [`Input::L2Read`].
    captured_epoch: Option<Epoch>,
    /// The epoch and L2 generation of the fill lock, if this node has taken one.
    lock_place: Option<Place>,
    on_hold: bool,
    /// The nonces of the locks that this fill has waited for. After [`LeaseOutcome::Present`], the fill adds its own
    /// nonce, so that the repeated read counts as a wait and happens only once.
    waited_for: Vec<Nonce>,
    actions: VecDeque<Action>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum FillState {
    ReadingL2,
    Locking,
    Waiting { until: Moment },
    Loading { renew_at: Moment },
    Over,
}

impl Fill {
    /// A new fill. `nonce` must be random, and identifies its lock.
    #[must_use]
    pub fn new(config: FillConfig, nonce: Nonce) -> Self {
        Self {
            config,
            nonce,
            state: FillState::ReadingL2,
            captured_epoch: None,
            lock_place: None,
            on_hold: false,
            waited_for: Vec::new(),
            actions: VecDeque::from([Action::ReadL2]),
        }
    }

    /// The nonce of this fill's lock.
    #[must_use]
    pub const fn nonce(&self) -> Nonce {
        self.nonce
    }

    /// Whether the fill has ended and has no action left.
    #[must_use]
    pub fn is_over(&self) -> bool {
        self.state == FillState::Over && self.actions.is_empty()
    }

    /// When to call [`Fill::tick`] next.
    #[must_use]
    pub const fn poll_timeout(&self) -> Moment {
        match self.state {
            FillState::Waiting { until } => until,
            FillState::Loading { renew_at } if self.lock_place.is_some() => renew_at,
            _ => Moment::NEVER,
        }
    }

    /// The next action. Call it until it returns `None`.
    pub fn poll(&mut self) -> Option<Action> {
        self.actions.pop_front()
    }

    /// Starts all work that is due at `now`.
    pub fn tick(&mut self, now: Moment) {
        match self.state {
            FillState::Waiting { until } if now >= until => self.read_l2(),
            FillState::Loading { renew_at } if self.lock_place.is_some() && now >= renew_at => {
                self.state = FillState::Loading {
                    renew_at: now.plus(self.config.lock_ttl / 3),
                };
                self.actions.push_back(Action::RenewLock);
            }
            _ => {}
        }
    }

    /// Handles an input. Late responses, which no longer fit the state, change nothing.
    pub fn handle(&mut self, now: Moment, input: Input) {
        match (self.state, input) {
            (
                FillState::ReadingL2,
                Input::L2Read {
                    lookup,
                    captured,
                    coherent,
                },
            ) => {
                self.captured_epoch = captured;
                let stale_bytes = match lookup {
                    L2Lookup::Hit => {
                        self.state = FillState::Over;
                        return;
                    }
                    L2Lookup::Outdated(bytes) => Some(bytes),
                    L2Lookup::Miss => None,
                    L2Lookup::OnHold => {
                        self.on_hold = true;
                        return self.load(now);
                    }
                };
                if coherent && self.waited_for.len() < self.config.max_waits {
                    self.state = FillState::Locking;
                    self.actions.push_back(Action::AcquireLock(stale_bytes));
                } else {
                    self.load(now);
                }
            }
            (FillState::Locking, Input::LockAttempted(outcome)) => self.on_lock(now, outcome),
            (FillState::Waiting { .. }, Input::LockEnded) => self.read_l2(),
            (FillState::Loading { .. }, Input::Loaded(has_value)) => self.on_loaded(has_value),
            _ => {}
        }
    }

    fn read_l2(&mut self) {
        self.state = FillState::ReadingL2;
        self.actions.push_back(Action::ReadL2);
    }

    fn load(&mut self, now: Moment) {
        self.state = FillState::Loading {
            renew_at: now.plus(self.config.lock_ttl / 3),
        };
        self.actions.push_back(Action::Load);
    }

    fn on_lock(&mut self, now: Moment, outcome: Option<LeaseOutcome>) {
        match outcome {
            Some(LeaseOutcome::Taken(epoch, l2_generation)) => {
                self.lock_place = Some((epoch, l2_generation));
                self.load(now);
            }
            // Waits only once per nonce, because a holder that still has the lock after a full wait may have died.
            Some(LeaseOutcome::Held(holder)) if !self.waited_for.contains(&holder) => {
                self.waited_for.push(holder);
                self.state = FillState::Waiting {
                    until: now.plus(self.config.wait),
                };
                self.actions.push_back(Action::WaitForLock(holder));
            }
            Some(LeaseOutcome::OnHold) => {
                self.on_hold = true;
                self.load(now);
            }
            // L2 has a value that the last read missed or could not validate. Read once more before loading.
            Some(LeaseOutcome::Present) if self.waited_for.is_empty() => {
                self.waited_for.push(self.nonce);
                self.read_l2();
            }
            _ => self.load(now),
        }
    }

    fn on_loaded(&mut self, has_value: bool) {
        self.state = FillState::Over;
        if has_value {
            let action = if self.on_hold {
                Action::ReturnUncached
            } else {
                Action::StoreInL1
            };
            self.actions.push_back(action);
        }
        if let Some(lock_place) = self.lock_place {
            // If the epoch has changed since the read, an invalidation may have been lost, so the value is not stored.
            let is_same_epoch = self.captured_epoch == Some(lock_place.0);
            self.actions.push_back(if has_value && is_same_epoch {
                Action::StoreInL2(lock_place)
            } else {
                Action::ReleaseLock
            });
        }
    }
}
