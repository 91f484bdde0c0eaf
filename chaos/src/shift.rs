//! Shifts of a node's wall clock. Both the node and the scenario use them to compute what the clock shows.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

/// How far a node's wall clock can lag, because it reads a coarse clock that advances once per kernel tick. A token
/// that is younger than this can seem to come from the future.
pub const TICK: Duration = Duration::from_millis(20);

/// How a clock differs from the real time. As text: `+300`, `-300`, `~300`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shift {
    /// Constantly ahead by this many seconds, or behind if negative.
    Steady(i64),
    /// Alternates every second between being ahead and behind by this many seconds.
    Jumping(i64),
}

impl Shift {
    /// The shifted Unix time for the real Unix time `real`.
    pub fn apply(self, real: u64) -> u64 {
        match self {
            Self::Steady(seconds) => real.saturating_add_signed(seconds),
            Self::Jumping(seconds) if real.is_multiple_of(2) => real.saturating_add_signed(seconds),
            Self::Jumping(seconds) => real.saturating_add_signed(-seconds),
        }
    }
}

impl fmt::Display for Shift {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Steady(seconds) => write!(f, "{seconds:+}"),
            Self::Jumping(seconds) => write!(f, "~{seconds}"),
        }
    }
}

impl FromStr for Shift {
    type Err = std::num::ParseIntError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text.strip_prefix('~') {
            Some(seconds) => seconds.parse().map(Self::Jumping),
            None => text.parse().map(Self::Steady),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shifts_survive_formatting_and_parsing() {
        for (shift, text, shifted) in [
            (Shift::Steady(300), "+300", [1_300, 1_301]),
            (Shift::Steady(-300), "-300", [700, 701]),
            (Shift::Jumping(300), "~300", [1_300, 701]),
        ] {
            assert_eq!(shift.to_string(), text);
            assert_eq!(text.parse(), Ok(shift));
            assert_eq!([1_000, 1_001].map(|real| shift.apply(real)), shifted);
        }
    }
}
