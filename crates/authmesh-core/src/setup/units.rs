//! Parses and formats durations and sizes, which are whole numbers with a unit.

use std::time::Duration;

/// Each unit with its length in milliseconds.
const DURATION_UNITS: [(&str, u64); 4] = [("h", 3_600_000), ("m", 60_000), ("s", 1_000), ("ms", 1)];
/// Days are parsed but never printed, so that earlier versions can read a printed configuration.
const DAY: (&str, u64) = ("d", 86_400_000);
const SIZE_UNITS: [(&str, u64); 4] = [("GiB", 1 << 30), ("MiB", 1 << 20), ("KiB", 1 << 10), ("B", 1)];

/// Parses `30s`, `5m`, `2h`, `7d`, `500ms`. The error continues a sentence that begins with the name of the setting.
pub fn parse_duration(text: &str) -> Result<Duration, String> {
    let (number, unit) = split_unit(text, "a duration such as \"30s\"")?;
    if unit.is_empty() {
        return Err(missing_duration_unit(number));
    }
    let millis = DURATION_UNITS
        .iter()
        .chain([&DAY])
        .find(|(name, _)| *name == unit)
        .map(|(_, millis)| *millis)
        .ok_or("is not a whole number with one of the units ms, s, m, h, d, such as \"30s\", \"90m\" or \"7d\"")?;
    multiply(number, millis).map(Duration::from_millis)
}

/// Parses `64MiB`, `16KiB`. The result is in bytes. The error continues a sentence that begins with the name of the
/// setting.
pub fn parse_size(text: &str) -> Result<u64, String> {
    let (number, unit) = split_unit(text, "a size such as \"64MiB\"")?;
    if unit.is_empty() {
        return Err(missing_size_unit(number));
    }
    let bytes = SIZE_UNITS
        .iter()
        .find(|(name, _)| *name == unit)
        .map(|(_, bytes)| *bytes)
        .ok_or_else(|| {
            "is not a whole number with one of the units B, KiB, MiB, GiB (1 KiB is 1,024 bytes), such as \
             \"16KiB\" or \"64MiB\""
                .to_owned()
        })?;
    multiply(number, bytes)
}

pub fn missing_duration_unit(number: &str) -> String {
    let number = short_number_or(number, "30");
    format!("has no unit: use \"{number}s\" for seconds (units: ms, s, m, h, d)")
}

pub fn missing_size_unit(number: &str) -> String {
    let number = short_number_or(number, "64");
    format!("has no unit: use \"{number}MiB\" for mebibytes (units: B, KiB, MiB, GiB)")
}

/// Repeats only short numbers in messages, because a long one may be a PIN or part of a key.
fn short_number_or<'a>(number: &'a str, fallback: &'a str) -> &'a str {
    if (1..=5).contains(&number.len()) {
        number
    } else {
        fallback
    }
}

/// Formats a duration in the largest unit that gives a whole number. Parsing it returns the same value in milliseconds.
pub fn format_duration(duration: Duration) -> String {
    let millis = duration.as_millis();
    if millis == 0 {
        return "0s".to_owned();
    }
    format_amount(millis, &DURATION_UNITS)
}

/// Formats a size in the largest unit that gives a whole number. Parsing it returns the same value.
pub fn format_size(bytes: u64) -> String {
    if bytes == 0 {
        return "0B".to_owned();
    }
    format_amount(u128::from(bytes), &SIZE_UNITS)
}

fn format_amount(amount: u128, units: &[(&str, u64)]) -> String {
    units
        .iter()
        .find(|(_, factor)| amount.is_multiple_of(u128::from(*factor)))
        .map_or_else(String::new, |(name, factor)| {
            format!("{}{name}", amount / u128::from(*factor))
        })
}

/// Splits `30s` into `30` and `s`. `expected` describes a valid value for the error message.
fn split_unit<'a>(text: &'a str, expected: &str) -> Result<(&'a str, &'a str), String> {
    if text.is_empty() {
        return Err(format!("is empty: use {expected}"));
    }
    let digits = text.len() - text.trim_start_matches(|c: char| c.is_ascii_digit()).len();
    if digits == 0 {
        return Err(format!("does not begin with a number: use {expected}"));
    }
    Ok(text.split_at(digits))
}

fn multiply(number: &str, factor: u64) -> Result<u64, String> {
    number
        .parse::<u64>()
        .ok()
        .and_then(|number| number.checked_mul(factor))
        .ok_or_else(|| "is too large".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_survive_parsing_and_formatting() {
        for (text, millis) in [
            ("500ms", 500),
            ("30s", 30_000),
            ("5m", 300_000),
            ("2h", 7_200_000),
            ("0s", 0),
        ] {
            let parsed = parse_duration(text).unwrap();
            assert_eq!(parsed, Duration::from_millis(millis), "{text}");
            assert_eq!(format_duration(parsed), text);
        }
        assert_eq!(format_duration(Duration::from_secs(90)), "90s");
        assert_eq!(format_duration(Duration::from_secs(3600)), "1h");
        assert_eq!(parse_duration("7d").map(format_duration).as_deref(), Ok("168h"));
    }

    #[test]
    fn sizes_survive_parsing_and_formatting() {
        for (text, bytes) in [
            ("1B", 1),
            ("16KiB", 16 << 10),
            ("64MiB", 64 << 20),
            ("3GiB", 3 << 30),
            ("0B", 0),
        ] {
            assert_eq!(parse_size(text), Ok(bytes), "{text}");
            assert_eq!(format_size(bytes), text);
        }
    }

    #[test]
    fn errors_show_a_correct_value() {
        for (text, part) in [
            ("", "is empty"),
            ("30", "has no unit: use \"30s\""),
            ("123456", "use \"30s\""),
            ("7days", "\"7d\""),
            ("1h30m", "a whole number"),
            ("1.5s", "a whole number"),
            ("-5s", "does not begin with a number"),
            ("5 s", "a whole number"),
            ("5S", "a whole number"),
            ("99999999999999999999s", "too large"),
            ("18446744073709551615h", "too large"),
        ] {
            let error = parse_duration(text).unwrap_err();
            assert!(error.contains(part), "{text:?}: {error}");
        }
        for (text, part) in [
            ("", "is empty"),
            ("64", "use \"64MiB\""),
            ("64MB", "1 KiB is 1,024 bytes"),
            ("64mib", "KiB"),
            ("18446744073709551615KiB", "too large"),
        ] {
            let error = parse_size(text).unwrap_err();
            assert!(error.contains(part), "{text:?}: {error}");
        }
    }
}
