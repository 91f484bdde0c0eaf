//! The output of `authmesh serve`: the log, the audit trail and plain messages. Background threads write the lines,
//! so a slow reader never blocks a request.

mod appender;
mod queue;
#[cfg(test)]
mod tests;

use std::backtrace::{Backtrace, BacktraceStatus};
use std::fmt::Display;
use std::io::{self, Stderr, Write as _};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use serde_json::json;
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::time::{FormatTime as _, SystemTime};

pub(crate) use appender::Appender;
pub(crate) use queue::{Destination, DropCounts, LineKind, LineQueue};

/// How long the process waits at exit for queued lines to be written.
pub(crate) const FLUSH_TIMEOUT: Duration = Duration::from_secs(3);

static STDERR: OnceLock<LineQueue> = OnceLock::new();
/// The queues of log files. They are flushed before `STDERR`, because a line that cannot be written to its file goes to
/// standard error.
static OTHER_QUEUES: Mutex<Vec<LineQueue>> = Mutex::new(Vec::new());
static IS_JSON: AtomicBool = AtomicBool::new(false);
static DROPPED_LOG: AtomicU64 = AtomicU64::new(0);
static DROPPED_AUDIT: AtomicU64 = AtomicU64::new(0);

/// Starts the thread that writes to standard error, and routes panic messages through it.
pub(crate) fn start() -> io::Result<()> {
    let queue = LineQueue::default();
    let writer_queue = queue.clone();
    thread::Builder::new()
        .name("log".into())
        .spawn(move || writer_queue.write_to(StandardError(Appender::new(io::stderr()))))?;
    if STDERR.set(queue).is_ok() {
        std::panic::set_hook(Box::new(|panic| {
            let trace = Backtrace::capture();
            let trace = match trace.status() {
                BacktraceStatus::Captured => format!("\n{trace}"),
                _ => String::new(),
            };
            let thread = thread::current();
            let name = thread.name().unwrap_or("<unnamed>");
            write(LineKind::Log, format!("thread '{name}' {panic}{trace}\n").as_bytes());
            // Flush now, because some panics abort the process.
            finish(Duration::from_secs(1));
        }));
    }
    Ok(())
}

/// Sets whether notices about dropped lines are JSON, to match the log's format.
pub(crate) fn use_json(is_json: bool) {
    IS_JSON.store(is_json, Ordering::Relaxed);
}

/// Writes a newline-terminated line to standard error. After [`start`], the line is queued instead.
pub(crate) fn write(kind: LineKind, line: &[u8]) {
    match STDERR.get() {
        Some(queue) => {
            if !queue.push(kind, line) {
                count_dropped(kind);
            }
        }
        // Keep running if standard error is closed.
        None => drop(io::stderr().write_all(line)),
    }
}

/// Writes a message with the prefix `authmesh:`, regardless of the log's level and format.
pub(crate) fn print_message(message: impl Display) {
    write(LineKind::Log, format!("authmesh: {message}\n").as_bytes());
}

/// The queue of standard error, after [`start`].
pub(crate) fn stderr_queue() -> Option<LineQueue> {
    STDERR.get().cloned()
}

/// Makes [`finish`] also wait for this queue.
pub(crate) fn register_queue(queue: LineQueue) {
    let mut queues = OTHER_QUEUES.lock();
    queues.push(queue);
}

/// Waits until all queued lines are written or the timeout expires.
pub(crate) fn finish(timeout: Duration) {
    let started = Instant::now();
    let queues = OTHER_QUEUES.lock().clone();
    for queue in queues.iter().chain(STDERR.get()) {
        queue.finish(timeout.saturating_sub(started.elapsed()));
    }
}

/// How many lines have not reached standard error since the process started.
pub(crate) fn dropped() -> DropCounts {
    DropCounts {
        log: DROPPED_LOG.load(Ordering::Relaxed),
        audit: DROPPED_AUDIT.load(Ordering::Relaxed),
    }
}

fn count_dropped(kind: LineKind) {
    let dropped = match kind {
        LineKind::Log => &DROPPED_LOG,
        LineKind::Audit => &DROPPED_AUDIT,
    };
    dropped.fetch_add(1, Ordering::Relaxed);
}

/// The current time in the log's timestamp format.
pub(crate) fn time() -> String {
    let mut time = String::new();
    // Writing to a string cannot fail.
    let _ = SystemTime.format_time(&mut Writer::new(&mut time));
    time
}

struct StandardError(Appender<Stderr>);

impl Destination for StandardError {
    fn write(&mut self, line: &[u8]) -> io::Result<()> {
        self.0.append(line)
    }

    /// The line that reports how many lines were dropped at this point.
    fn notice(&self, DropCounts { log, audit }: DropCounts) -> String {
        const TARGET: &str = "authmesh::log";
        const MESSAGE: &str = "lines are missing here: standard error did not accept them in time";
        let time = time();
        if IS_JSON.load(Ordering::Relaxed) {
            let fields = json!({ "message": MESSAGE, "log": log, "audit": audit });
            let line = json!({ "timestamp": time, "level": "WARN", "fields": fields, "target": TARGET });
            format!("{line}\n")
        } else {
            format!("{time}  WARN {TARGET}: {MESSAGE} log={log} audit={audit}\n")
        }
    }

    fn failed(&mut self, kind: LineKind, _: &[u8]) {
        count_dropped(kind);
    }
}
