//! A clock that runs a hook when it is read, so that a test can act in the middle of a call that nothing else
//! interrupts.

use std::fmt;
use std::sync::{Arc, Mutex};

use authmesh_core::clock::SystemClock;
use authmesh_core::ports::Clock;
use authmesh_core::proto::time::Now;

type Hook = Box<dyn FnOnce() + Send>;

/// The system clock, with a hook in it.
#[derive(Default)]
pub(crate) struct HookedClock(Mutex<Option<(usize, Hook)>>);

impl HookedClock {
    pub(crate) fn new() -> Arc<Self> {
        Arc::default()
    }

    /// Runs `hook` once, when the clock is read for the `nth` time from now, counted from 1. Arm it right before the
    /// call that reads the clock, in a single-threaded test: the node's own tasks read the clock too.
    pub(crate) fn arm(&self, nth: usize, hook: impl FnOnce() + Send + 'static) {
        *self.0.lock().unwrap() = Some((nth, Box::new(hook)));
    }

    pub(crate) fn is_armed(&self) -> bool {
        self.0.lock().unwrap().is_some()
    }

    fn due(&self) -> Option<Hook> {
        let mut armed = self.0.lock().unwrap();
        let (lacking, _) = armed.as_mut()?;
        *lacking -= 1;
        if *lacking > 0 {
            return None;
        }
        armed.take().map(|(_, hook)| hook)
    }
}

impl fmt::Debug for HookedClock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("HookedClock")
    }
}

impl Clock for HookedClock {
    fn now(&self) -> Now {
        // Without the lock: the hook may read the clock.
        if let Some(hook) = self.due() {
            hook();
        }
        SystemClock.exactly()
    }
}
