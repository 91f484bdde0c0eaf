//! A queue of lines for a writer thread, so that a stalled reader or disk does not block requests.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Condvar, Mutex};

const MAX_QUEUED_BYTES: usize = 16 << 20;
/// Log lines are dropped at this lower limit, so that a verbose log leaves room for the audit trail.
const MAX_QUEUED_BYTES_FOR_LOG: usize = 4 << 20;
const LINE_OVERHEAD_BYTES: usize = size_of::<QueuedLine>();

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LineKind {
    Log,
    Audit,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct DropCounts {
    pub(crate) log: u64,
    pub(crate) audit: u64,
}

impl DropCounts {
    fn counter(&mut self, kind: LineKind) -> &mut u64 {
        match kind {
            LineKind::Log => &mut self.log,
            LineKind::Audit => &mut self.audit,
        }
    }

    fn is_zero(&self) -> bool {
        *self == Self::default()
    }
}

/// Where a thread writes the lines.
pub(crate) trait Destination {
    /// Writes a newline-terminated line. May block indefinitely.
    fn write(&mut self, line: &[u8]) -> io::Result<()>;
    /// Returns the line that reports dropped lines.
    fn notice(&self, drops: DropCounts) -> String;
    /// Handles a line that could not be written.
    fn failed(&mut self, kind: LineKind, line: &[u8]);
}

/// A bounded queue. Its writer thread runs until the process exits.
#[derive(Debug, Clone, Default)]
pub(crate) struct LineQueue(Arc<QueueInner>);

#[derive(Debug, Default)]
struct QueueInner {
    state: Mutex<QueueState>,
    changed: Condvar,
}

#[derive(Debug, Default)]
struct QueueState {
    lines: VecDeque<QueuedLine>,
    /// Size of the queued lines, including the line that is being written.
    bytes: usize,
    is_writing: bool,
    /// Lines dropped since the last queued line of the same kind.
    drops: DropCounts,
    /// Why lines are lost. It is cleared when the notice about them has been written.
    failure: Option<String>,
    /// Makes the writer try that notice again, without waiting for the next line.
    is_retry_due: bool,
}

#[derive(Debug)]
struct QueuedLine {
    kind: LineKind,
    text: Box<[u8]>,
    /// Number of lines of this kind that were dropped directly before this line.
    drops: u64,
}

impl QueuedLine {
    fn bytes(&self) -> usize {
        self.text.len() + LINE_OVERHEAD_BYTES
    }
}

impl QueueState {
    fn has_work(&self) -> bool {
        !self.lines.is_empty() || !self.drops.is_zero() || self.is_retry_due
    }
}

impl LineQueue {
    /// Queues a newline-terminated line. If the queue is full, drops the line and returns `false`.
    pub(crate) fn push(&self, kind: LineKind, text: &[u8]) -> bool {
        let mut state = self.0.state.lock();
        let limit = match kind {
            LineKind::Log => MAX_QUEUED_BYTES_FOR_LOG,
            LineKind::Audit => MAX_QUEUED_BYTES,
        };
        let drops = *state.drops.counter(kind);
        // After a drop, wait until the queue is half empty. This yields a few long gaps, each with one notice.
        let limit = if drops == 0 { limit } else { limit / 2 };
        let fits = state.bytes + text.len() + LINE_OVERHEAD_BYTES <= limit;
        if fits {
            let line = QueuedLine {
                kind,
                text: text.into(),
                drops,
            };
            *state.drops.counter(kind) = 0;
            state.bytes += line.bytes();
            state.lines.push_back(line);
        } else {
            *state.drops.counter(kind) += 1;
            state
                .failure
                .get_or_insert_with(|| "writes are stalled, and the queue is full".to_owned());
        }
        drop(state);
        self.0.changed.notify_all();
        fits
    }

    /// Returns why lines are lost at the moment. If they are, the writer tests the destination again.
    pub(crate) fn check(&self) -> Option<String> {
        let mut state = self.0.state.lock();
        let failure = state.failure.clone()?;
        state.is_retry_due = true;
        self.0.changed.notify_all();
        Some(failure)
    }

    /// Runs the writer loop on the current thread.
    pub(crate) fn write_to(&self, mut destination: impl Destination) -> ! {
        let mut drops = DropCounts::default();
        loop {
            let line = self.next(&mut drops);
            let mut result = Ok(());
            let has_gap = !drops.is_zero();
            if has_gap {
                result = destination.write(destination.notice(drops).as_bytes());
                if result.is_ok() {
                    drops = DropCounts::default();
                }
            }
            if let Some(line) = &line {
                result = result.and_then(|()| destination.write(&line.text));
                if result.is_err() {
                    *drops.counter(line.kind) += 1;
                    destination.failed(line.kind, &line.text);
                }
            }
            let mut state = self.0.state.lock();
            if has_gap || result.is_err() {
                state.failure = result.err().map(|error| error.to_string());
            }
            state.bytes -= line.as_ref().map_or(0, QueuedLine::bytes);
            state.is_writing = false;
            drop(state);
            self.0.changed.notify_all();
        }
    }

    /// Waits for the next line, and adds the lines dropped before it to `drops`. `None` if only a notice is due.
    fn next(&self, drops: &mut DropCounts) -> Option<QueuedLine> {
        let mut state = self.0.state.lock();
        self.0.changed.wait_while(&mut state, |state| !state.has_work());
        (state.is_writing, state.is_retry_due) = (true, false);
        let line = state.lines.pop_front();
        match &line {
            Some(line) => *drops.counter(line.kind) += line.drops,
            None => {
                drops.log += std::mem::take(&mut state.drops.log);
                drops.audit += std::mem::take(&mut state.drops.audit);
            }
        }
        line
    }

    /// Waits until all lines are written or the timeout expires. Returns whether all were written.
    pub(crate) fn finish(&self, timeout: Duration) -> bool {
        let is_busy = |state: &mut QueueState| state.is_writing || state.has_work();
        let mut state = self.0.state.lock();
        self.0.changed.wait_while_for(&mut state, is_busy, timeout);
        !is_busy(&mut state)
    }
}
