//! Checks the IDs of users, sessions and clients before they are revoked. A message is the end of a sentence that the
//! caller begins with the field's name, as in "`subject` is empty". It never contains the ID.
//!
//! A heuristic never blocks a sign-out. Only an empty or overlong ID or a whole token is rejected, and other mistakes
//! cause a warning.

use authmesh_core::internal::text::{id, is_placeholder, unquote};

/// Returns why the ID cannot be revoked.
pub(crate) fn find_error(raw_id: &str) -> Option<&'static str> {
    if unquote(raw_id).is_empty() {
        Some("is empty")
    } else if id::is_token(raw_id) {
        Some("is a token: revoke it with `--token -`")
    } else {
        // Only an overlong ID has no spellings.
        id::forms(raw_id).is_empty().then_some("is longer than 1,024 bytes")
    }
}

/// Returns how a spreadsheet has damaged the ID, if the damage is certain.
pub(crate) fn find_spreadsheet_damage(raw_id: &str) -> Option<&'static str> {
    let id = id::cleaned(raw_id);
    if is_error_code(&id) || id.starts_with('=') {
        Some("is an error code or a formula of a spreadsheet: export the values of the cells")
    } else if is_scientific_notation(&id) || is_formatted_number(&id) {
        Some("is a number that a spreadsheet has rounded or formatted: export the column as text")
    } else {
        None
    }
}

/// Returns why the ID probably matches no token.
pub(crate) fn find_mistake(raw_id: &str) -> Option<&'static str> {
    let id = id::cleaned(raw_id);
    let is_filler = is_null_value(&id) || is_placeholder(&id) || !id.contains(char::is_alphanumeric);
    let is_markup = ["# ", "//", "{\"", "[\""].iter().any(|start| id.starts_with(start));
    find_spreadsheet_damage(raw_id)
        .or(is_filler.then_some("looks like a placeholder for a missing value"))
        .or((is_markup || id.contains(char::is_control)).then_some("looks like a comment, JSON or several lines"))
}

/// Returns the warning for the receipt of an ID that is revoked anyway.
pub(crate) fn find_warning(raw_id: &str) -> Option<&'static str> {
    let is_rounded = rounded_digits(raw_id) > 0;
    find_mistake(raw_id)
        .or(is_rounded.then_some(ROUNDED_WARNING))
        .or_else(|| (id::forms(raw_id).len() > 1).then_some(OTHER_SPELLINGS_WARNING))
}

const OTHER_SPELLINGS_WARNING: &str =
    "contains percent-encoding or surrounding characters, so it was also revoked without them";
pub(crate) const ROUNDED_WARNING: &str =
    "may be a number that a spreadsheet has rounded: if so, export the column as text";

/// Whether the ID is a word that databases and programs write for a missing value.
fn is_null_value(id: &str) -> bool {
    const NULL_WORDS: [&str; 8] = ["null", "none", "nil", "nan", "n/a", "n.a.", "n.a", "undefined"];
    /// These words can be real IDs, so they count only in brackets.
    const IN_BRACKETS: [&str; 7] = ["blank", "empty", "missing", "not set", "no value", "unknown", "unset"];
    let unbracketed = id.trim_matches(['(', ')', '<', '>', '[', ']', '{', '}']).trim();
    let is_one_of = |words: &[&str]| words.iter().any(|word| word.eq_ignore_ascii_case(unbracketed));
    matches!(unbracketed, "\\N" | "NA" | "NaT")
        || is_one_of(&NULL_WORDS)
        || (unbracketed.len() < id.len() && is_one_of(&IN_BRACKETS))
}

/// Matches a spreadsheet's error codes, which depend on its language: `#N/A`, `#NV`, `#REF!`, `#DIV/0!`, `#ИМЯ?`.
fn is_error_code(id: &str) -> bool {
    id.strip_prefix('#')
        .filter(|code| code.chars().all(|c| c.is_uppercase() || "/!?_0".contains(c)))
        .is_some_and(|code| code == "NV" || code.contains(['/', '!', '?']))
}

fn is_digits(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit())
}

/// Matches `1.08E+20`. Requires a sign or a fraction, because `12e45` may be a hexadecimal ID.
fn is_scientific_notation(id: &str) -> bool {
    id.split_once(['E', 'e']).is_some_and(|(number, exponent)| {
        let (whole, fraction) = number.split_once(['.', ',']).unwrap_or((number, ""));
        let unsigned = exponent.strip_prefix('+').unwrap_or(exponent);
        let is_unambiguous = unsigned.len() < exponent.len() || !fraction.is_empty();
        is_unambiguous && is_digits(unsigned) && is_digits(whole) && (fraction.is_empty() || is_digits(fraction))
    })
}

/// Matches `1001.0` and `1,001`.
fn is_formatted_number(id: &str) -> bool {
    let separators = [',', ' ', '\'', '’', '\u{a0}', '\u{2009}', '\u{202f}'];
    has_zero_fraction(id)
        || separators
            .into_iter()
            .any(|separator| has_thousands_separator(id, separator))
}

fn has_zero_fraction(id: &str) -> bool {
    id.split_once(['.', ',']).is_some_and(|(whole, fraction)| {
        is_digits(whole) && is_digits(fraction) && fraction.bytes().all(|byte| byte == b'0')
    })
}

fn has_thousands_separator(id: &str, separator: char) -> bool {
    let mut groups = id.split(separator);
    groups.next().is_some_and(|first| is_digits(first) && first.len() <= 3)
        && id.contains(separator)
        && groups.all(|group| is_digits(group) && group.len() == 3)
}

/// How many digits a long number may have lost, or 0. Spreadsheets keep 15 digits, and floating point at most 17.
pub(crate) fn rounded_digits(raw_id: &str) -> usize {
    let id = id::cleaned(raw_id);
    if id.len() <= 17 || !is_digits(&id) {
        return 0;
    }
    let significant = id.trim_end_matches('0').len();
    let zeros = id.len() - significant;
    // Some programs print every digit of a float, so a rounded ID need not end in zeros. It is then exactly
    // representable as an `f64`. Too many real IDs with fewer than 20 digits pass that test by chance.
    if id.len() >= 20 && id.parse().is_ok_and(|number: f64| format!("{number:.0}") == id) {
        return zeros.max(id.len() - 16);
    }
    if significant <= 15 || (significant <= 17 && zeros >= 4) {
        zeros
    } else {
        0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ordinary_ids_cause_no_warning() {
        let ids =
            "auth0|5f7c8ec7 CN=Ann,OU=sales -ann nat unknown 12e45 10.0.0.1 #ABC 108312345678901234567 HarveyJones";
        for id in ids.split(' ') {
            assert_eq!((find_error(id), find_warning(id)), (None, None), "{id}");
        }
    }

    #[test]
    fn mistakes_cause_a_warning_and_only_some_are_provable() {
        for (ids, cause, is_damage) in [
            (
                "null;NULL;(null);<NA>;[NULL];(not set);NaT;n.a.;None;\\N;${USER};---",
                "placeholder",
                false,
            ),
            ("#N/A;#NV;#DIV/0!;#ИМЯ?;=A2", "error code or a formula", true),
            (
                "1.08E+20;1,08312E+20;1e+21;1.0831E20;1001.0;1,001;108 312 345",
                "or formatted",
                true,
            ),
            (
                "108312345678901000000;108312345678901231616;123456789012345000",
                "may be a number",
                false,
            ),
            (
                "# left;// ann;{\"sub\":\"ann\"};an\nn",
                "a comment, JSON or several lines",
                false,
            ),
            ("auth0%7C5f7c8ec7;\"ann\"", "also revoked", false),
        ] {
            for id in ids.split(';') {
                assert_eq!(
                    (find_error(id), find_spreadsheet_damage(id).is_some()),
                    (None, is_damage),
                    "{id}"
                );
                assert!(find_warning(id).is_some_and(|text| text.contains(cause)), "{id}");
            }
        }
    }
}
