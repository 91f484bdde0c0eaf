//! Parsers for options that several commands share.

use std::ffi::OsString;
use std::time::Duration;

use clap::Args;

use super::io::Failure;

/// The environment variable with the path of the configuration file. An argument overrides it.
pub(crate) const CONFIG_VARIABLE: &str = "AUTHMESH_CONFIG";
/// The environment variable with the default of `--state-dir`.
pub(crate) const STATE_DIR_VARIABLE: &str = "AUTHMESH_STATE_DIR";

const SECONDS_PER_UNIT: [(&str, u64); 3] = [("h", 3_600), ("m", 60), ("s", 1)];
const SECONDS_PER_DAY: u64 = 86_400;

const TOKEN_IN_ARGUMENT: &str = "the token is read from standard input, never from an argument: it would be visible in the process list. Pass \
     `-` and redirect a file, as in `... - < token.txt`";

/// The argument `-`. Accepts anything at first, because clap's errors would repeat a token given by mistake.
#[derive(Args)]
pub(crate) struct FromStdin {
    /// `-` reads the token from standard input
    #[arg(value_name = "-", num_args = 0..)]
    source: Vec<OsString>,
}

impl FromStdin {
    /// Rejects everything except `-`. If `is_optional`, the argument may be missing.
    pub(crate) fn check(&self, is_optional: bool) -> Result<(), Failure> {
        match self.source.as_slice() {
            [] if is_optional => Ok(()),
            [] => Err(Failure::new(
                "add `-` as the last argument to read the token from standard input, as in `... - < token.txt`",
            )),
            [argument] => require_stdin(argument),
            _ => Err(Failure::new(TOKEN_IN_ARGUMENT)),
        }
    }
}

/// Rejects everything except `-`. The error omits the value, which may be a token.
pub(crate) fn require_stdin(argument: &OsString) -> Result<(), Failure> {
    if argument == "-" {
        Ok(())
    } else {
        Err(Failure::new(TOKEN_IN_ARGUMENT))
    }
}

/// Parses the clock skew that is allowed for `iat` and `exp`. The setting `leeway` has the same limit.
pub(crate) fn leeway(text: &str) -> Result<Duration, String> {
    bounded_duration(text, Duration::ZERO, Duration::from_secs(300), "at most 5m")
}

/// Parses the longest time from `iat` to `exp`. The setting `max_token_lifetime` has the same limits.
pub(crate) fn token_lifetime(text: &str) -> Result<Duration, String> {
    let min = Duration::from_secs(60);
    let max = Duration::from_secs(7 * SECONDS_PER_DAY);
    bounded_duration(text, min, max, "1m to 168h")
}

/// Parses how long to wait for a revocation. The admin API has the same limit.
pub(crate) fn deadline(text: &str) -> Result<Duration, String> {
    bounded_duration(text, Duration::ZERO, Duration::from_secs(60), "at most 60s")
}

/// Parses a duration for `authmesh cache`. The admin API has the same limit.
pub(crate) fn cache_duration(text: &str) -> Result<Duration, String> {
    bounded_duration(text, Duration::from_secs(1), Duration::from_secs(86_400), "1s to 24h")
}

/// Parses a duration that may also be in days, such as `90d`.
pub(crate) fn long_duration(text: &str) -> Result<Duration, String> {
    let parsed = match text.strip_suffix('d') {
        Some(days) => seconds(days, SECONDS_PER_DAY),
        None => duration(text),
    };
    parsed.ok_or_else(|| "use a whole number with one of the units d, h, m, s, such as 90d".to_owned())
}

/// `limits` states `min` and `max` in words, for the error message.
fn bounded_duration(text: &str, min: Duration, max: Duration, limits: &str) -> Result<Duration, String> {
    match duration(text) {
        Some(duration) if (min..=max).contains(&duration) => Ok(duration),
        Some(_) => Err(format!("the duration must be {limits}")),
        None => Err(format!(
            "use a whole number with one of the units s, m, h, such as 30s (allowed: {limits})"
        )),
    }
}

/// Parses `30s`, `5m` or `2h`, as in the configuration but without fractions of a second.
fn duration(text: &str) -> Option<Duration> {
    let (unit, unit_seconds) = SECONDS_PER_UNIT.iter().find(|(unit, _)| text.ends_with(unit))?;
    seconds(text.strip_suffix(unit)?, *unit_seconds)
}

/// Parses a whole number of units, each of which lasts `unit_seconds`.
fn seconds(number: &str, unit_seconds: u64) -> Option<Duration> {
    // `parse` would accept a sign.
    if !number.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    let seconds = number.parse::<u64>().ok()?.checked_mul(unit_seconds)?;
    Some(Duration::from_secs(seconds))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_are_a_number_and_a_unit() {
        for (text, seconds) in [("0s", 0), ("30s", 30), ("5m", 300), ("2h", 7_200)] {
            assert_eq!(duration(text), Some(Duration::from_secs(seconds)), "{text}");
        }
        for text in [
            "",
            "s",
            "30",
            "+1s",
            "-1s",
            "1.5h",
            "1h30m",
            "5 s",
            "5S",
            "99999999999999999999s",
            "9999999999999999999h",
        ] {
            assert_eq!(duration(text), None, "{text:?}");
        }
    }

    #[test]
    fn limits_match_those_of_a_policy() {
        assert!(leeway("0s").is_ok());
        assert!(leeway("5m").is_ok());
        assert!(leeway("301s").unwrap_err().contains("5m"));
        assert!(token_lifetime("1m").is_ok());
        assert!(token_lifetime("168h").is_ok());
        assert!(token_lifetime("59s").is_err());
        assert!(token_lifetime("169h").unwrap_err().contains("168h"));
    }
}
