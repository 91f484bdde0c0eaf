//! Shows progress on standard error. A terminal gets one updating line. Other streams get a line every few seconds.

use std::io;
use std::time::Duration;

use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};

use crate::cli::common::io::Io;
use crate::cli::common::text::{format_duration, thousands};

const PRINT_INTERVAL: Duration = Duration::from_secs(5);

pub(super) struct ProgressMeter {
    bar: ProgressBar,
    /// Follows the numbers, as in `5 of 9 revoked`.
    label: String,
    /// Measured from the start of the command.
    last_printed: Duration,
}

impl ProgressMeter {
    pub(super) fn new(io: &mut Io<'_>, label: &str, done: usize, total: usize) -> Self {
        let target = match io.is_stderr_terminal {
            true => ProgressDrawTarget::stderr(),
            false => ProgressDrawTarget::hidden(),
        };
        let bar =
            ProgressBar::with_draw_target(Some(total as u64), target).with_style(ProgressStyle::default_spinner());
        // What an interrupted command has done does not count towards the rate.
        bar.set_position(done as u64);
        bar.reset_eta();
        Self {
            bar,
            label: format!("of {} {label}", thousands(total as u64)),
            last_printed: io.timer.elapsed(),
        }
    }

    pub(super) fn show(&mut self, io: &mut Io<'_>, done: u64) -> io::Result<()> {
        self.bar.set_position(done);
        let rate = thousands(self.bar.per_sec() as u64);
        let left = format_duration(self.bar.eta().as_secs());
        let line = format!("{} {}, {rate} per second, {left} left", thousands(done), self.label);
        let now = io.timer.elapsed();
        if self.bar.is_hidden() && now - self.last_printed >= PRINT_INTERVAL {
            self.last_printed = now;
            io.note(&line)?;
        }
        self.bar.set_message(line);
        Ok(())
    }

    /// Prints a message above the updating line.
    pub(super) fn note(&self, io: &mut Io<'_>, message: &str) -> io::Result<()> {
        self.bar.suspend(|| io.note(message))
    }
}
