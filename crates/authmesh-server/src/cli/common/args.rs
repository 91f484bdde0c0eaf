//! Parsers for options that several commands share.

use std::ffi::OsString;
use std::time::Duration;

use clap::Args;

use super::io::Failure;
use crate::config::parse_duration;

/// The environment variable with the path of the configuration file. An argument overrides it.
pub(crate) const CONFIG_VARIABLE: &str = "AUTHMESH_CONFIG";
/// The environment variable with the default of `--state-dir`.
pub(crate) const STATE_DIR_VARIABLE: &str = "AUTHMESH_STATE_DIR";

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

/// Parses a duration as in the configuration, but only whole seconds, which the admin API takes.
pub(crate) fn duration(text: &str) -> Result<Duration, String> {
    match parse_duration(text) {
        Ok(duration) if duration.subsec_nanos() == 0 => Ok(duration),
        Ok(_) => Err("the duration must be a whole number of seconds".to_owned()),
        Err(reason) => Err(format!("the value {reason}")),
    }
}

/// `limits` states `min` and `max` in words, for the error message.
fn bounded_duration(text: &str, min: Duration, max: Duration, limits: &str) -> Result<Duration, String> {
    Some(duration(text)?)
        .filter(|duration| (min..=max).contains(duration))
        .ok_or_else(|| format!("the duration must be {limits}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_are_whole_seconds() {
        assert_eq!(duration("1.5m"), Ok(Duration::from_secs(90)));
        assert!(duration("1.5s").unwrap_err().contains("whole number of seconds"));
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
