//! Formats output for terminals: untrusted text, times, durations, rows and tables.

use std::io;
use std::path::Path;
use std::time::Duration;

use authmesh_core::proto::time::Unix;
use comfy_table::{Table, presets};
use indicatif::HumanCount;
use jiff::civil;

const MAX_SHOWN_CHARS: usize = 512;

// In seconds.
const MINUTE: u64 = 60;
const HOUR: u64 = 60 * MINUTE;
const DAY: u64 = 24 * HOUR;

/// Makes untrusted text safe for terminals and truncates it. Control characters could manipulate the terminal, and
/// direction marks could disguise a claim, so both become `?`.
pub(crate) fn sanitize(text: &str) -> String {
    sanitize_up_to(text, MAX_SHOWN_CHARS)
}

pub(crate) fn sanitize_up_to(text: &str, max_chars: usize) -> String {
    let mut out: String = text
        .chars()
        .take(max_chars)
        .map(|c| if c.is_control() || is_invisible(c) { '?' } else { c })
        .collect();
    if text.chars().nth(max_chars).is_some() {
        out.push_str("...");
    }
    out
}

/// The text that is printed in place of an argument that might be a secret.
pub(crate) const HIDDEN: &str = "(not shown)";

/// Whether to hide a string because it could contain a token: every JWT header begins with the base64url of `{"`.
pub(crate) fn looks_like_token(text: &str) -> bool {
    text.contains("eyJ")
}

/// The path of a file for messages. Hidden if it looks like a token that was passed by mistake.
pub(crate) fn path_name(path: &Path) -> String {
    let name = path.display().to_string();
    if looks_like_token(&name) {
        HIDDEN.to_owned()
    } else {
        sanitize(&name)
    }
}

/// Line and paragraph separators, zero-width characters, and the controls of the bidirectional algorithm.
fn is_invisible(c: char) -> bool {
    matches!(
        c,
        '\u{61c}' | '\u{200b}'..='\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2060}'..='\u{206f}' | '\u{feff}'
    )
}

/// A time in UTC, with the date unless it is the day of `now`: `12:01:40`, `2026-11-21 12:01:40`.
pub(crate) fn format_time(at: Unix, now: Unix) -> String {
    let Ok(utc) = civil::datetime(1970, 1, 1, 0, 0, 0, 0).checked_add(Duration::from_secs(at)) else {
        return "beyond the year 9999".to_owned();
    };
    utc.strftime(if at / DAY == now / DAY { "%T" } else { "%F %T" })
        .to_string()
}

/// A duration in its largest unit, rounded down: `11 s`, `31 min`, `5 h`, `3 days`.
pub(crate) fn format_duration(seconds: u64) -> String {
    match seconds {
        0..MINUTE => format!("{seconds} s"),
        MINUTE..HOUR => format!("{} min", seconds / MINUTE),
        // Use hours for up to two days, because "1 day" could mean almost two.
        HOUR..172_800 => format!("{} h", seconds / HOUR),
        _ => format!("{} days", thousands(seconds / DAY)),
    }
}

/// `in 31 min`, `4 min ago`, `now`.
pub(crate) fn format_relative(at: Unix, now: Unix) -> String {
    match at.abs_diff(now) {
        0 => "now".to_owned(),
        ahead if at > now => format!("in {}", format_duration(ahead)),
        behind => format!("{} ago", format_duration(behind)),
    }
}

/// The lifetime of a token: `issued 12:01:40, valid until 13:01:40 UTC (in 31 min)`.
pub(crate) fn format_validity(issued_at: Option<Unix>, expires_at: Option<Unix>, now: Unix) -> String {
    let issued = issued_at.map_or_else(
        || "issued at an unknown time".to_owned(),
        |at| format!("issued {}", format_time(at, now)),
    );
    match expires_at {
        Some(at) => {
            let valid = if at > now { "valid" } else { "was valid" };
            let time = format_time(at, now);
            let relative = format_relative(at, now);
            format!("{issued}, {valid} until {time} UTC ({relative})")
        }
        None => format!("{issued} UTC, no expiry"),
    }
}

/// Formats a number with thousands separators: `1,204`.
pub(crate) fn thousands(number: u64) -> String {
    HumanCount(number).to_string()
}

/// Formats a number with its noun: `4 keys`, `1 key`.
pub(crate) fn count(number: u64, singular: &str, plural: &str) -> String {
    format!("{} {}", thousands(number), if number == 1 { singular } else { plural })
}

/// `64 B`, `1.5 MiB`.
pub(crate) fn format_size(bytes: u64) -> String {
    bytesize::ByteSize(bytes).display().iec().to_string()
}

pub(crate) fn yes_or_no(value: bool) -> String {
    if value { "yes" } else { "no" }.to_owned()
}

pub(crate) fn or_dash(text: Option<&String>) -> String {
    text.filter(|text| !text.is_empty())
        .map_or_else(|| "-".to_owned(), Clone::clone)
}

/// Prints an indented line with a label and a text. Unlike [`TextTable`], it does not sanitize the text.
pub(crate) fn row(out: &mut dyn io::Write, label: &str, text: &str) -> io::Result<()> {
    writeln!(out, "  {label:<8} {text}")
}

/// A table whose columns fit their widest cell.
#[derive(Debug)]
pub(crate) struct TextTable<const N: usize>(Table);

impl<const N: usize> TextTable<N> {
    pub(crate) fn new(titles: [&str; N]) -> Self {
        let mut table = Table::new();
        table.load_style(presets::NOTHING).set_header(titles);
        for column in table.column_iter_mut() {
            column.set_padding((0, 3));
        }
        Self(table)
    }

    /// Adds a row and makes its cells safe for terminals.
    pub(crate) fn row(&mut self, cells: [String; N]) {
        self.0.add_row(cells.map(|cell| sanitize(&cell)));
    }

    pub(crate) fn print(&self, out: &mut dyn io::Write) -> io::Result<()> {
        writeln!(out, "{}", self.0.trim_fmt())
    }
}

pub(crate) fn format_percent(rate: Option<f64>) -> String {
    match rate {
        Some(rate) if (0.0..=1.0).contains(&rate) => format!("{:.1} %", rate * 100.0),
        _ => "-".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_from_outside_cannot_control_the_terminal() {
        assert_eq!(sanitize("a\x1b[31m\nb\u{9b}c\u{202e}d\u{200b}"), "a?[31m?b?c?d?");
        assert_eq!(sanitize("Jürgen 東"), "Jürgen 東");
        assert_eq!(sanitize(&"x".repeat(600)).len(), MAX_SHOWN_CHARS + 3);
    }

    #[test]
    fn times_of_other_days_include_the_date() {
        // 2026-11-21 12:01:40 UTC, according to `date -u -d @1795262500`.
        let noon = 1_795_262_500;
        assert_eq!(format_time(noon, noon + 60), "12:01:40");
        assert_eq!(format_time(noon, noon + DAY), "2026-11-21 12:01:40");
        for (at, shown) in [
            (0, "1970-01-01 00:00:00"),
            (951_782_400, "2000-02-29 00:00:00"),
            (1_709_251_199, "2024-02-29 23:59:59"),
            (1_709_251_200, "2024-03-01 00:00:00"),
            (1_735_689_599, "2024-12-31 23:59:59"),
            (4_107_542_400, "2100-03-01 00:00:00"),
            (253_402_300_799, "9999-12-31 23:59:59"),
            (253_402_300_800, "beyond the year 9999"),
            (u64::MAX, "beyond the year 9999"),
        ] {
            assert_eq!(format_time(at, noon), shown);
        }
    }

    #[test]
    fn durations_and_lifetimes_are_formatted() {
        for (seconds, words) in [
            (0, "0 s"),
            (59, "59 s"),
            (60, "1 min"),
            (3_599, "59 min"),
            (3_600, "1 h"),
            (172_799, "47 h"),
            (172_800, "2 days"),
            (u64::MAX, "213,503,982,334,601 days"),
        ] {
            assert_eq!(format_duration(seconds), words);
        }
        let now = 1_795_264_240;
        assert_eq!(
            format_validity(Some(now - 1_740), Some(now + 1_860), now),
            "issued 12:01:40, valid until 13:01:40 UTC (in 31 min)"
        );
        assert_eq!(
            format_validity(None, Some(now - 5), now),
            "issued at an unknown time, was valid until 12:30:35 UTC (5 s ago)"
        );
        assert_eq!(format_validity(Some(now), None, now), "issued 12:30:40 UTC, no expiry");
        assert_eq!(format_relative(now, now), "now");
    }

    #[test]
    fn numbers_have_thousands_separators() {
        for (number, words) in [(0, "0"), (999, "999"), (1_204, "1,204"), (1_000_000, "1,000,000")] {
            assert_eq!(thousands(number), words);
        }
        assert_eq!(
            (count(1, "key", "keys"), count(0, "key", "keys")),
            ("1 key".into(), "0 keys".into())
        );
    }

    #[test]
    fn columns_fit_their_widest_cell() {
        let mut table = TextTable::new(["node", "live"]);
        table.row(["a-long-name".into(), "yes".into()]);
        table.row(["b\n".into(), "no".into()]);
        table.row(["東京".into(), "no".into()]);
        let mut out = Vec::new();
        table.print(&mut out).unwrap();
        assert_eq!(
            String::from_utf8(out).unwrap(),
            "node          live\na-long-name   yes\nb?            no\n東京          no\n"
        );
    }
}
