//! Parses and formats durations and sizes. An error continues a sentence that begins with the name of the setting.
//!
//! The errors of `jiff` and `bytesize` repeat the input, which may be a misplaced secret, so they are replaced.

use std::time::Duration;

use jiff::SpanRelativeTo;
use jiff::fmt::friendly::SpanParser;

const NOT_A_DURATION: &str = "is not a duration such as \"30s\", \"1h30m\" or \"1.5h\" (units: ms, s, m, h, d)";
/// Each unit that is printed, with its length in milliseconds.
const DURATION_UNITS: [(&str, u64); 4] = [("h", 3_600_000), ("m", 60_000), ("s", 1_000), ("ms", 1)];
const SIZE_UNITS: [(&str, u64); 4] = [("GiB", 1 << 30), ("MiB", 1 << 20), ("KiB", 1 << 10), ("B", 1)];

/// Parses a whole number of milliseconds, such as `30s`, `1h30m`, `1.5h` or `7d`.
pub fn parse_duration(text: &str) -> Result<Duration, String> {
    let duration = parse_precise_duration(text)?;
    let is_whole = duration.subsec_nanos().is_multiple_of(1_000_000);
    is_whole
        .then_some(duration)
        .ok_or_else(|| "is too precise: use whole milliseconds".into())
}

/// Like [`parse_duration`], but also accepts what programs print, such as `59m59.999876543s`.
pub fn parse_precise_duration(text: &str) -> Result<Duration, String> {
    let span = SpanParser::new().parse_span(text.trim());
    match span.and_then(|span| span.to_duration(SpanRelativeTo::days_are_24_hours())) {
        _ if text.parse::<u64>().is_ok() => Err(missing_duration_unit(text)),
        _ if text.ends_with('M') => Err("has the unit M, which means months: use m for minutes".into()),
        // jiff would read `1,500s` as 1.5 s.
        Ok(_) if text.contains(',') => Err(NOT_A_DURATION.into()),
        Ok(duration) => duration.try_into().map_err(|_| NOT_A_DURATION.into()),
        Err(_) => Err(NOT_A_DURATION.into()),
    }
}

/// Parses a size, such as `64MiB`, `1.5GiB` or `500MB`. The result is in bytes.
pub fn parse_size(text: &str) -> Result<u64, String> {
    if text.parse::<u64>().is_ok() {
        return Err(missing_size_unit(text));
    }
    // `64M` means 64 MiB to Docker, and 64 MB to Kubernetes.
    let size = bytesize::ParseOptions::default().reject_short_units().parse(text);
    size.map(|size| size.as_u64())
        .map_err(|_| "is not a size such as \"64MiB\" or \"1.5GiB\" (units: B, KiB, MiB, GiB, kB, MB, GB)".into())
}

pub fn missing_duration_unit(number: &str) -> String {
    let number = short_number_or(number, "30");
    format!("has no unit: use \"{number}s\" for seconds (units: ms, s, m, h, d)")
}

pub fn missing_size_unit(number: &str) -> String {
    let number = short_number_or(number, "64");
    format!("has no unit: use \"{number}MiB\" for mebibytes (units: B, KiB, MiB, GiB, kB, MB, GB)")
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

/// Formats a size in the largest unit that gives a whole number. `bytesize` would round it.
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
    fn other_spellings_have_their_usual_meaning() {
        for (text, printed) in [
            ("1h0m0s", "1h"),
            ("1h30m", "90m"),
            ("1h 30m", "90m"),
            ("1.5h", "90m"),
            ("1.5s", "1500ms"),
            ("7d", "168h"),
        ] {
            assert_eq!(parse_duration(text).map(format_duration).as_deref(), Ok(printed));
        }
        assert_eq!(parse_size("1.5GiB"), Ok(1536 << 20));
        assert_eq!(parse_size("64MB"), Ok(64_000_000));
    }

    #[test]
    fn errors_name_the_cause() {
        for (text, part) in [
            ("", "is not a duration"),
            ("30", "has no unit: use \"30s\""),
            ("123456", "use \"30s\""),
            ("1h30", "is not a duration"),
            ("1,500s", "is not a duration"),
            ("-5s", "is not a duration"),
            ("5M", "means months"),
            ("500us", "too precise"),
            ("18446744073709551615s1000ms", "is not a duration"),
        ] {
            let error = parse_duration(text).unwrap_err();
            assert!(error.contains(part), "{text:?}: {error}");
        }
        for (text, part) in [("", "is not a size"), ("64", "use \"64MiB\""), ("64M", "is not a size")] {
            let error = parse_size(text).unwrap_err();
            assert!(error.contains(part), "{text:?}: {error}");
        }
    }
}
