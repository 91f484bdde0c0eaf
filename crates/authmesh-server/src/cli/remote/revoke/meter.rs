//! Shows progress on standard error. A terminal gets one updating line. Other streams get a line every few seconds.

use std::io;
use std::time::Duration;

use crate::cli::common::io::Io;
use crate::cli::common::text::{format_duration, thousands};

const PRINT_INTERVAL: Duration = Duration::from_secs(5);

pub(super) struct ProgressMeter {
    /// Follows the numbers, as in `5 of 9 revoked`.
    label: &'static str,
    total: u64,
    /// How many items an earlier, interrupted command has done. They do not count towards the rate.
    initial_count: u64,
    /// When this meter was created. Like `last_printed`, it is measured from the start of the command.
    start: Duration,
    last_printed: Duration,
    /// Whether the terminal's cursor is still on the progress line.
    needs_newline: bool,
}

impl ProgressMeter {
    pub(super) fn new(io: &mut Io<'_>, label: &'static str, done: usize, total: usize) -> Self {
        let start = io.timer.elapsed();
        Self {
            label,
            total: total as u64,
            initial_count: done as u64,
            start,
            last_printed: start,
            needs_newline: false,
        }
    }

    pub(super) fn show(&mut self, io: &mut Io<'_>, done: u64) -> io::Result<()> {
        let now = io.timer.elapsed();
        let total = thousands(self.total);
        let remaining = self.total.saturating_sub(done);
        let millis = u64::try_from((now - self.start).as_millis()).unwrap_or(u64::MAX).max(1);
        let rate = (done - self.initial_count).saturating_mul(1000) / millis;
        let estimate = match remaining.checked_div(rate) {
            Some(seconds) => format!("{} per second, {} left", thousands(rate), format_duration(seconds)),
            None => "less than 1 per second".to_owned(),
        };
        let line = format!("{} of {total} {}, {estimate}", thousands(done), self.label);
        if io.is_stderr_terminal {
            self.needs_newline = true;
            write!(io.stderr, "\r{line}\x1b[K")?;
            return io.stderr.flush();
        }
        if now - self.last_printed >= PRINT_INTERVAL {
            self.last_printed = now;
            io.note(&line)?;
        }
        Ok(())
    }

    /// Ends the line, so that another message can follow.
    pub(super) fn end(&mut self, io: &mut Io<'_>) -> io::Result<()> {
        if std::mem::take(&mut self.needs_newline) {
            writeln!(io.stderr)
        } else {
            Ok(())
        }
    }
}
