//! Signal handling.
//!
//! In a container, this program is process 1, and Linux discards signals for which process 1 has no handler. Therefore
//! the handlers are installed before the command line is parsed.
//!
//! | signal | `serve` | other commands |
//! | --- | --- | --- |
//! | SIGTERM, SIGINT | stops gracefully, with exit code 0 | exit immediately |
//! | SIGHUP | immediately reloads the configuration, keys, credentials and certificates | continue |

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use tokio::runtime::Builder;
use tokio::signal::unix::{SignalKind, signal};
use tokio_util::sync::CancellationToken;

use crate::output;

#[derive(Debug, Clone)]
pub(crate) struct Signals {
    stop: CancellationToken,
    /// Whether the process can exit immediately, because it has nothing to clean up.
    can_exit_now: Arc<AtomicBool>,
}

impl Signals {
    /// Installs the handlers. Call this before anything else.
    pub(crate) fn install() -> io::Result<Self> {
        let signals = Self {
            stop: CancellationToken::new(),
            can_exit_now: Arc::new(AtomicBool::new(true)),
        };
        let is_serve = std::env::args_os().nth(1).is_some_and(|command| command == "serve");
        let runtime = Builder::new_current_thread().enable_io().build()?;
        let guard = runtime.enter();
        // Ignores SIGHUP: the handler stays installed after its stream is dropped.
        drop(signal(SignalKind::hangup())?);
        // Other commands keep the default action of SIGTERM and SIGINT, so their parent sees which signal killed them.
        if !is_serve && std::process::id() != 1 {
            return Ok(signals);
        }
        let mut terminate = signal(SignalKind::terminate())?;
        let mut interrupt = signal(SignalKind::interrupt())?;
        drop(guard);
        let handle = signals.clone();
        thread::Builder::new().name("signals".into()).spawn(move || {
            let kind = runtime.block_on(async {
                tokio::select! {
                    _ = terminate.recv() => SignalKind::terminate(),
                    _ = interrupt.recv() => SignalKind::interrupt(),
                }
            });
            if handle.can_exit_now.load(Ordering::SeqCst) {
                output::finish(output::FLUSH_TIMEOUT);
                // The exit code that shells report for a command that a signal ended.
                std::process::exit(if is_serve { 0 } else { 128 + kind.as_raw_value() });
            }
            handle.stop.cancel();
        })?;
        Ok(signals)
    }

    /// Makes signals cancel the returned token instead of terminating the process. The caller must then shut down.
    pub(crate) fn enable_graceful_stop(&self) -> CancellationToken {
        self.can_exit_now.store(false, Ordering::SeqCst);
        self.stop.clone()
    }

    /// Makes signals terminate the process again. Returns `false` if a signal has already arrived, because only the
    /// first signal is handled.
    pub(crate) fn disable_graceful_stop(&self) -> bool {
        self.can_exit_now.store(true, Ordering::SeqCst);
        !self.stop.is_cancelled()
    }
}
