//! A compact text encoding for typical provider responses in Redis. It abbreviates what most responses have in common.
//!
//! | characters | stand for |
//! | --- | --- |
//! | the first five | `called_at`: when the provider was called |
//! | `~` and three others | a timestamp within 4 days of that time |
//! | one of [`ABBREVIATIONS`] | the string that it abbreviates |
//! | DEL and one other | the second character, literally |

use authmesh_proto::time::Unix;

/// One-character codes and their expansions. The codes are rare in responses, and need no escaping in JSON.
const ABBREVIATIONS: [(char, &str); 17] = [
    ('!', r#"{"active":true,""#),
    ('=', r#"{"active":true,"aud":""#),
    ('#', r#"","client_id":""#),
    ('$', r#"":""#),
    ('%', r#"",""#),
    ('&', r#"","exp":"#),
    ('\'', r#","iat":"#),
    ('(', r#","iss":"https://"#),
    (')', r#"","scope":""#),
    ('*', r#"","sub":""#),
    (';', r#"","token_type":"Bearer""#),
    ('<', r#"","username":""#),
    ('>', r#",""#),
    ('?', r#"":"#),
    ('^', r#"","jti":""#),
    ('`', r#""}"#),
    ('+', ".com"),
];
const TIME_MARKER: char = '~';
const ESCAPE: char = '\u{7f}';

/// The digits of base-92 numbers: visible ASCII that JSON does not escape. The least significant digit comes first.
const DIGITS: &[u8; 92] =
    br##"!#$%&'()*+,-./0123456789:;<=>?@ABCDEFGHIJKLMNOPQRSTUVWXYZ[]^_`abcdefghijklmnopqrstuvwxyz{|}~"##;
const BASE: u64 = DIGITS.len() as u64;
/// 4.5 days in seconds. A timestamp is stored as its distance from `called_at - TIME_OFFSET`, which is never negative.
const TIME_OFFSET: u64 = BASE.pow(3) / 2;

/// Encodes a response. Returns `None` if `called_at` does not fit into five base-92 digits.
pub(super) fn pack(called_at: Unix, claims: &str) -> Option<String> {
    let mut packed = String::new();
    push_number(&mut packed, called_at, 5)?;
    let mut rest = claims;
    while let Some(ch) = rest.chars().next() {
        let candidates = ABBREVIATIONS.iter().filter(|(_, word)| rest.starts_with(word));
        let time = parse_time(rest).and_then(|time| (time + TIME_OFFSET).checked_sub(called_at));
        rest = if let Some((code, word)) = candidates.max_by_key(|(_, word)| word.len()) {
            packed.push(*code);
            &rest[word.len()..]
        } else if let Some(distance) = time.filter(|distance| *distance < 2 * TIME_OFFSET) {
            packed.push(TIME_MARKER);
            push_number(&mut packed, distance, 3)?;
            &rest[10..]
        } else {
            if ch == TIME_MARKER || ch == ESCAPE || ABBREVIATIONS.iter().any(|(code, _)| *code == ch) {
                packed.push(ESCAPE);
            }
            packed.push(ch);
            &rest[ch.len_utf8()..]
        };
    }
    Some(packed)
}

/// Returns the time of the call and the claims, or `None` if the input is not a packed response.
pub(super) fn unpack(packed: &str) -> Option<(Unix, String)> {
    let (called_at, mut rest) = parse_number(packed, 5)?;
    let mut claims = String::new();
    while let Some(ch) = rest.chars().next() {
        rest = &rest[ch.len_utf8()..];
        if ch == TIME_MARKER {
            let (distance, remainder) = parse_number(rest, 3)?;
            claims.push_str(&(called_at + distance).checked_sub(TIME_OFFSET)?.to_string());
            rest = remainder;
        } else if ch == ESCAPE {
            let literal = rest.chars().next()?;
            claims.push(literal);
            rest = &rest[literal.len_utf8()..];
        } else {
            match ABBREVIATIONS.iter().find(|(code, _)| *code == ch) {
                Some((_, word)) => claims.push_str(word),
                None => claims.push(ch),
            }
        }
    }
    Some((called_at, claims))
}

/// Parses a leading ten-digit timestamp, if [`unpack`] would reproduce it exactly.
fn parse_time(text: &str) -> Option<Unix> {
    let digits = text.get(..10).filter(|digits| !digits.starts_with('0'))?;
    let is_number = digits.bytes().all(|byte| byte.is_ascii_digit());
    digits.parse().ok().filter(|_| is_number)
}

/// Appends `number` as `length` digits. Returns `None` if it does not fit.
fn push_number(text: &mut String, mut number: u64, length: u32) -> Option<()> {
    (number < BASE.pow(length)).then_some(())?;
    for _ in 0..length {
        text.push(char::from(DIGITS[(number % BASE) as usize]));
        number /= BASE;
    }
    Some(())
}

/// Parses a leading number of `length` digits, and returns it with the remaining input.
fn parse_number(text: &str, length: usize) -> Option<(u64, &str)> {
    let (digits, rest) = text.split_at_checked(length)?;
    let number = digits.bytes().rev().try_fold(0, |number, byte| {
        let digit = DIGITS.iter().position(|digit| *digit == byte)?;
        Some(number * BASE + digit as u64)
    })?;
    Some((number, rest))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// The first time that has more than five digits.
    const END: Unix = BASE.pow(5);

    proptest! {
        #[test]
        fn any_text_round_trips(
            called_at in 0..END,
            distance in 0..1_000_000_u64,
            parts in proptest::collection::vec(prop_oneof![
                any::<String>(),
                "[0-9]{8,12}",
                Just("TIME".to_owned()),
                "[!#-?^`~+\u{7f}\"]{0,4}",
                proptest::sample::select(ABBREVIATIONS.map(|(_, word)| word.to_owned()).to_vec()),
            ], 0..8),
        ) {
            let time = (called_at + distance).saturating_sub(500_000).to_string();
            let claims = parts.concat().replace("TIME", &time);
            let packed = pack(called_at, &claims).unwrap();
            prop_assert_eq!(unpack(&packed), Some((called_at, claims)));
        }

        #[test]
        fn whatever_is_read_can_be_packed_again(text in "[!#-Z]{5}[ -\u{7f}\u{e9}]{0,12}|.*") {
            if let Some((called_at, claims)) = unpack(&text) {
                let packed = pack(called_at, &claims).unwrap();
                prop_assert_eq!(unpack(&packed), Some((called_at, claims)));
            }
        }
    }

    #[test]
    fn later_times_are_refused() {
        assert_eq!((pack(END, "{}"), unpack("abc")), (None, None));
        assert_eq!(
            unpack(&pack(END - 1, "9999999999").unwrap()),
            Some((END - 1, "9999999999".to_owned()))
        );
    }
}
