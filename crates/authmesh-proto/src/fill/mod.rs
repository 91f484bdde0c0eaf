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
//!         -> (an aging record) take the refresh lock -> read L2 again -> load -> keep in L1, replace that very record
//! ```
//!
//! A *refresh* locks a sibling name, so the old record stays readable while the source hangs or the node crashes.
//!
//! Unless its callers have an old value to use, a fill waits for at most [`FillConfig::max_waits`] holders, for each
//! at most [`FillConfig::wait`]. It never fails because of L2: without L2 it loads the key itself.
//!
//! A writer puts a *hold* on a key while it changes the key's source, such as a database row. A fill then loads and
//! returns the value but does not cache it, because the loader may have read the source before or after the write.

use alloc::collections::VecDeque;
use alloc::vec::Vec;
use core::time::Duration;

use crate::ident::{EntryName, Epoch, Nonce};
use crate::time::Moment;

pub(crate) mod stale;
mod state_hash;
#[cfg(test)]
mod tests;

use stale::MAX_ERROR_DELAY;
pub use stale::{HedgeSchedule, Lifespan, RETRY_INTERVAL, RefreshSchedule, STALE_TAG, STALE_WAIT};

/// The name that a refresh of this entry locks. It is in the entry's channel. Part of the format of L2.
#[must_use]
pub const fn refresh_lock_name(mut name: EntryName) -> EntryName {
    name.0[31] ^= 0xff;
    name
}

/// The timeouts of a [`Fill`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FillConfig {
    /// How long a fill lock lasts. It is renewed three times in that time while the loader runs. Default: 1 s.
    pub lock_ttl: Duration,
    /// How long a fill without a `load_timeout` waits for one holder of the lock. Default: 2 s.
    pub wait: Duration,
    /// How many successive lock holders a fill waits for before it loads without a lock. Default: 3.
    pub max_waits: usize,
    /// The limit for the loader, and for all waits for locks together. Default: none.
    pub load_timeout: Option<Duration>,
    /// Whether the callers lack a stale value, and could use one from L2. Default: no.
    pub needs_fallback: bool,
}

impl FillConfig {
    /// The defaults.
    pub const DEFAULT: Self = Self {
        lock_ttl: Duration::from_secs(1),
        wait: Duration::from_secs(2),
        max_waits: 3,
        load_timeout: None,
        needs_fallback: false,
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
    NoLog,
    /// The key's source is being written, so no value may be kept.
    OnHold,
}

/// The result of a writer's attempt to put a key on hold in L2. A nonce identifies the writer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HoldOutcome {
    /// The key is on hold now. This writer had no hold on it before.
    Taken,
    /// This writer's hold had not expired, and is extended.
    Renewed,
    /// The channel has no log yet.
    NoLog,
    /// The maximum number of writers already have a hold on the key.
    TooManyWriters,
}

/// What an L2 read found.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum L2Lookup {
    /// A valid value: a cache hit. The fill ends.
    Hit,
    /// A record that other nodes may use. It is due for a refresh, too old for the caller, or fails on its tags.
    Aging {
        /// The record as it is stored.
        bytes: Vec<u8>,
        /// Whether the callers get this value while the refresh is slow or fails.
        is_served: bool,
    },
    /// The bytes of an outdated value. A fill may replace it, because every up-to-date node rejects it too.
    Outdated(Vec<u8>),
    /// No value that this node can use.
    Miss,
    /// Like a miss, but a later read may find a record. L2 has timed out, or a node that has just started has not yet
    /// read the record's log.
    Unknown,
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
    /// The response to [`Action::WaitForLock`] or [`Action::Pause`]: the lock may have ended.
    LockEnded,
    /// The loader has ended. `true`: it returned a value.
    Loaded(bool),
    /// The source has not responded, or may not be called now, so a stale value may stand in.
    SourceUnavailable,
    /// The response to [`Action::FindFallback`].
    FallbackRead {
        /// Whether the result is still [`L2Lookup::Unknown`].
        is_unknown: bool,
    },
}

/// Actions of a fill.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Action {
    /// Capture the epoch and the [invalidation version](crate::freshness). Then read L2, and respond with
    /// [`Input::L2Read`].
    ReadL2,
    /// Take the lock on [`Fill::lock_name`]; respond with [`Input::LockAttempted`].
    /// `Some`: the outdated value that the lock may overwrite.
    AcquireLock(Option<Vec<u8>>),
    /// Wait until this lock has ended; respond with [`Input::LockEnded`]. An [`Action::ReadL2`] cancels the wait.
    WaitForLock(Nonce),
    /// Wait until [`Fill::poll_timeout`], without watching the lock.
    Pause,
    /// Run the loader; respond with [`Input::Loaded`] or [`Input::SourceUnavailable`].
    Load,
    /// Drop the loader, which has exceeded this timeout; respond with [`Input::SourceUnavailable`].
    CancelLoad(Duration),
    /// Read L2, and offer a valid record to the callers; respond with [`Input::FallbackRead`].
    FindFallback,
    /// Renew the lock.
    RenewLock,
    /// Store the value in L1 with the invalidation version of the last [`Action::ReadL2`], and return it to the
    /// callers.
    StoreInL1,
    /// Return the value to the callers without caching it: the key is on hold.
    ReturnUncached,
    /// In L2, replace the lock with the value, bound to this epoch and L2 generation.
    StoreInL2(Place),
    /// In L2, replace exactly this record with the value. Then release the refresh lock.
    ReplaceInL2(Place, Vec<u8>),
    /// Release the lock on the entry's name.
    ReleaseLock,
    /// Release the lock on [`refresh_lock_name`].
    ReleaseRefreshLock,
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
    /// The aging record that the last read found, and whether the callers may use it.
    refreshed: Option<Vec<u8>>,
    has_fallback: bool,
    /// When to look for a fallback again. `None` if the fill knows what L2 has, or if its callers need none.
    search_at: Option<Moment>,
    first_wait_at: Option<Moment>,
    load_deadline: Moment,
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
    AwaitingFallback { until: Moment },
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
            refreshed: None,
            has_fallback: false,
            search_at: None,
            first_wait_at: None,
            load_deadline: Moment::NEVER,
            waited_for: Vec::new(),
            actions: VecDeque::from([Action::ReadL2]),
        }
    }

    /// The nonce of this fill's lock.
    #[must_use]
    pub const fn nonce(&self) -> Nonce {
        self.nonce
    }

    /// The name under which L2 has the lock that this fill takes, renews or waits for.
    #[must_use]
    pub const fn lock_name(&self, entry: EntryName) -> EntryName {
        if self.refreshed.is_some() {
            refresh_lock_name(entry)
        } else {
            entry
        }
    }

    /// Whether the key's source is being written, so that no stale value may be served.
    #[must_use]
    pub const fn is_on_hold(&self) -> bool {
        self.on_hold
    }

    /// Whether a miss in L2 leads to [`Action::AcquireLock`] on a coherent node. The caller may then send its request
    /// for the lock right behind the read.
    #[must_use]
    pub const fn locks_after_miss(&self) -> bool {
        !self.on_hold && self.lock_place.is_none() && self.waited_for.len() < self.config.max_waits
    }

    /// Whether the fill has ended and has no action left.
    #[must_use]
    pub fn is_over(&self) -> bool {
        self.state == FillState::Over && self.actions.is_empty()
    }

    /// When to call [`Fill::tick`] next.
    #[must_use]
    pub fn poll_timeout(&self) -> Moment {
        let search_at = self.search_at.unwrap_or(Moment::NEVER);
        match self.state {
            FillState::Waiting { until } => until,
            FillState::Loading { renew_at } if self.lock_place.is_some() => renew_at.min(self.load_deadline),
            FillState::Loading { .. } => search_at.min(self.load_deadline),
            FillState::AwaitingFallback { .. } => search_at,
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
            FillState::Loading { .. } if now >= self.load_deadline => {
                self.actions.extend(self.config.load_timeout.map(Action::CancelLoad));
            }
            FillState::Loading { renew_at } if self.lock_place.is_some() && now >= renew_at => {
                self.state = FillState::Loading {
                    renew_at: now.plus(self.config.lock_ttl / 3),
                };
                self.actions.push_back(Action::RenewLock);
            }
            FillState::Loading { .. } | FillState::AwaitingFallback { .. }
                if self.search_at.is_some_and(|at| now >= at) =>
            {
                // The response schedules the next read.
                self.search_at = Some(Moment::NEVER);
                self.actions.push_back(Action::FindFallback);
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
                self.on_read(now, lookup, coherent);
            }
            (FillState::Locking, Input::LockAttempted(outcome)) => self.on_lock(now, outcome),
            (FillState::Waiting { .. }, Input::LockEnded) => self.read_l2(),
            (FillState::Loading { .. }, Input::Loaded(has_value)) => self.on_loaded(has_value),
            (FillState::Locking | FillState::Loading { .. }, Input::SourceUnavailable) => {
                self.on_source_unavailable(now)
            }
            (FillState::AwaitingFallback { until }, Input::FallbackRead { is_unknown })
                if !is_unknown || now >= until =>
            {
                self.state = FillState::Over;
            }
            (_, Input::FallbackRead { is_unknown }) => self.schedule_search(now, is_unknown),
            _ => {}
        }
    }

    /// For a loader that begins later than its [`Action::Load`].
    pub fn restart_load_timeout(&mut self, now: Moment) {
        self.load_deadline = self
            .config
            .load_timeout
            .map_or(Moment::NEVER, |timeout| now.plus(timeout));
    }

    fn read_l2(&mut self) {
        self.state = FillState::ReadingL2;
        self.actions.push_back(Action::ReadL2);
    }

    fn load(&mut self, now: Moment) {
        self.state = FillState::Loading {
            renew_at: now.plus(self.config.lock_ttl / 3),
        };
        self.restart_load_timeout(now);
        self.actions.push_back(Action::Load);
    }

    fn schedule_search(&mut self, now: Moment, is_unknown: bool) {
        self.search_at = (is_unknown && self.config.needs_fallback).then(|| now.plus(STALE_WAIT));
    }

    fn on_read(&mut self, now: Moment, lookup: L2Lookup, is_coherent: bool) {
        // Only a refresh reads L2 while it has a lock.
        if !matches!(lookup, L2Lookup::Aging { .. }) && self.lock_place.take().is_some() {
            self.actions.push_back(Action::ReleaseRefreshLock);
        }

        self.schedule_search(now, lookup == L2Lookup::Unknown);
        self.refreshed = None;
        self.has_fallback = false;
        let mut outdated = None;
        match lookup {
            L2Lookup::Hit => {
                self.state = FillState::Over;
                return;
            }
            L2Lookup::Aging { bytes, is_served } => {
                self.refreshed = Some(bytes);
                self.has_fallback = is_served;
            }
            L2Lookup::Outdated(bytes) => outdated = Some(bytes),
            L2Lookup::Miss | L2Lookup::Unknown => {}
            L2Lookup::OnHold => self.on_hold = true,
        }

        if is_coherent && self.locks_after_miss() {
            self.state = FillState::Locking;
            self.actions.push_back(Action::AcquireLock(outdated));
        } else {
            self.load(now);
        }
    }

    fn wait(&mut self, now: Moment, duration: Duration, action: Action) {
        self.first_wait_at.get_or_insert(now);
        self.state = FillState::Waiting {
            until: now.plus(duration),
        };
        self.actions.push_back(action);
    }

    /// How long the fill may wait for one more holder of the lock.
    fn wait_limit(&self, now: Moment) -> Duration {
        let waited = now.since(self.first_wait_at.unwrap_or(now));
        self.config
            .load_timeout
            .map_or(self.config.wait, |timeout| timeout.saturating_sub(waited))
    }

    fn on_lock(&mut self, now: Moment, outcome: Option<LeaseOutcome>) {
        // Any other outcome shows that L2 has no record.
        if !matches!(outcome, None | Some(LeaseOutcome::Present)) {
            self.search_at = None;
        }

        match outcome {
            Some(LeaseOutcome::Taken(epoch, l2_generation)) => {
                self.lock_place = Some((epoch, l2_generation));
                if self.refreshed.is_some() {
                    // The last holder may have replaced the record since this fill read it.
                    self.read_l2();
                } else {
                    self.load(now);
                }
            }
            // The callers have a value, so the fill awaits its turn. It watches the lock only while they may wait.
            Some(LeaseOutcome::Held(holder)) if self.has_fallback => match self.first_wait_at {
                None => self.wait(now, STALE_WAIT, Action::WaitForLock(holder)),
                Some(_) => self.wait(now, RETRY_INTERVAL, Action::Pause),
            },
            // Waits only once per nonce, because a holder that still has the lock after a full wait may have died.
            Some(LeaseOutcome::Held(holder)) if !self.waited_for.contains(&holder) => {
                self.waited_for.push(holder);
                self.wait(now, self.wait_limit(now), Action::WaitForLock(holder));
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

    /// Delays the error briefly while L2 may have a stale record.
    fn on_source_unavailable(&mut self, now: Moment) {
        if self.search_at.is_some() {
            self.state = FillState::AwaitingFallback {
                until: now.plus(MAX_ERROR_DELAY),
            };
        } else {
            self.on_loaded(false);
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

        let Some(place) = self.lock_place else { return };
        // If the epoch has changed since the read, an invalidation may have been lost, so the value is not stored.
        let may_store = has_value && self.captured_epoch == Some(place.0);
        let action = match self.refreshed.take() {
            None if may_store => Action::StoreInL2(place),
            None => Action::ReleaseLock,
            Some(old_record) if may_store => Action::ReplaceInL2(place, old_record),
            // The lock is left to expire, so the cluster tries a failing source about once a second.
            Some(_) if self.has_fallback => return,
            Some(_) => Action::ReleaseRefreshLock,
        };
        self.actions.push_back(action);
    }
}
