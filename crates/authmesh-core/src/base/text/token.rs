//! Finds tokens in pasted text: headers, JSON, wrapped lines, lists.

use authmesh_jose::json;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde_json::Value;

use super::{is_invisible, is_placeholder, unquote};

/// What programs print in place of a missing token.
const NULL_WORDS: [&str; 4] = ["null", "undefined", "None", "nil"];

const PLACEHOLDER_ERROR: &str = "contains a placeholder instead of a token: fill it in";

/// Names that can precede a token, followed by a colon or an equals sign.
const TOKEN_LABELS: [&str; 4] = ["authorization", "access_token", "id_token", "token"];

/// The schemes of an `Authorization` header with a token (RFC 6750, RFC 9449).
const SCHEMES: [&str; 2] = ["bearer", "dpop"];

/// Extracts the only token in a string, without quotes or line breaks.
///
/// A string without a token is returned unchanged, so that the verifier can explain what is wrong.
///
/// # Errors
/// Why the token is ambiguous or missing. The message continues a sentence that begins with the name of the input, as
/// in "FILE contains no token". It does not quote the input.
pub fn token(text: &str) -> Result<String, String> {
    if is_placeholder(unquote(text)) {
        return Err(PLACEHOLDER_ERROR.to_owned());
    }
    let mut candidates = find_candidates(text)?;
    if let Some(joined) = join_pieces(&mut candidates) {
        return Ok(joined);
    }

    match (candidates.len(), candidates.pop()) {
        (_, None) => Err("contains no token: it is empty. Check the variable or file that it came from".to_owned()),
        (1, Some(candidate)) => candidate.into_token(),
        (count, Some(last)) if last.line == 1 && last.jwt.is_none() => {
            // Several words on one line. If one of them begins like a JWT, the others cannot be part of that token.
            // Otherwise the string has no recognizable token.
            if candidates.iter().any(|other| other.jwt.is_some()) {
                Err(format!("contains {count} words: pass only the token"))
            } else {
                Ok(text.trim().to_owned())
            }
        }
        (count, _) => Err(format!(
            "contains {count} tokens, or one token split across lines: pass one token on one line"
        )),
    }
}

/// Joins all candidates if together they are one complete JWT. That happens if a line break falls where the signature
/// of a smaller RSA key would end, so that the first candidate looked complete.
fn join_pieces(candidates: &mut [Candidate]) -> Option<String> {
    let [first, rest @ ..] = candidates else { return None };
    let has_pieces = !rest.is_empty();
    let jwt = first.jwt.as_mut().filter(|jwt| jwt.dots.len() == 2 && has_pieces)?;
    let pieces = rest.iter().map(|piece| piece.text.as_str());
    let joined: String = std::iter::once(first.text.as_str()).chain(pieces).collect();
    let signature_length = joined.len() - jwt.dots.last()? - 1;
    let is_complete =
        rest.iter().all(|piece| piece.jwt.is_none()) && jwt.signature_lengths(&joined).contains(&signature_length);
    is_complete.then_some(joined)
}

/// All tokens of a list: one per line, which may be wrapped, or a JSON list.
///
/// # Errors
/// The number of the first invalid line, and why it is not a token. The message does not quote the line.
pub fn tokens(text: &str) -> Result<Vec<String>, (usize, String)> {
    let candidates = find_candidates(text).map_err(|error| (1, error))?;
    let mut previous_line = 0;
    let mut tokens = Vec::with_capacity(candidates.len());
    for candidate in candidates {
        let line = candidate.line;
        if line == previous_line && !candidate.is_from_json_list {
            return Err((line, "contains several words: write one token per line".to_owned()));
        }
        previous_line = line;
        tokens.push(candidate.into_token().map_err(|error| (line, error))?);
    }
    Ok(tokens)
}

/// A word that may be a token. A JWT that was wrapped is joined from several pieces.
struct Candidate {
    /// The line where the candidate begins, from 1.
    line: usize,
    /// Whether the candidate is from a JSON list, and therefore complete.
    is_from_json_list: bool,
    text: String,
    /// `Some` if the text begins like a JWT.
    jwt: Option<JwtShape>,
}

impl Candidate {
    fn new(line: usize, is_from_json_list: bool, text: &str) -> Self {
        let mut candidate = Self {
            line,
            is_from_json_list,
            text: String::new(),
            jwt: begins_as_jwt(text).then(JwtShape::default),
        };
        candidate.push(text);
        candidate
    }

    fn push(&mut self, text: &str) {
        if let Some(jwt) = &mut self.jwt {
            // Wrapped lines of quoted-printable mail end with an equals sign.
            self.text.truncate(self.text.trim_end_matches('=').len());
            jwt.piece_count += 1;
            jwt.last_piece_len = text.len();
            if jwt.piece_count == 1 {
                jwt.first_piece_len = text.len();
            }
            let offset = self.text.len();
            jwt.dots.extend(text.match_indices('.').map(|(at, _)| offset + at));
        }
        self.text.push_str(text);
    }

    /// Whether `next` is a further piece of this wrapped token.
    fn continues_with(&mut self, next: &str) -> bool {
        let text = &self.text;
        self.jwt.as_mut().is_some_and(|jwt| match &jwt.dots[..] {
            // The signature has not begun.
            [] | [_] => true,
            [.., last] if last + 1 == text.len() => !jwt.is_unsigned(text),
            [_, last] => {
                let length = text.len() - last - 1;
                !begins_as_jwt(next) && !jwt.has_complete_signature(text, length)
            }
            // More than two dots, as in an encrypted token (JWE), whose length is unknown.
            _ => !begins_as_jwt(next),
        })
    }

    fn into_token(self) -> Result<String, String> {
        let text = &*self.text;
        if NULL_WORDS.contains(&text) {
            return Err(format!(
                "contains the word \"{text}\", which programs print when a token is missing: check where it came from"
            ));
        }
        if is_placeholder(text) {
            return Err(PLACEHOLDER_ERROR.to_owned());
        }
        if text.ends_with("...") || text.ends_with('…') {
            return Err("contains a truncated token (\"...\"): copy the whole token".to_owned());
        }
        match text.chars().find(|c| !c.is_ascii_graphic()) {
            None => Ok(self.text),
            Some(character) => Err(format!(
                "contains a character that is not allowed in tokens (U+{:04X}): copy the token again",
                u32::from(character)
            )),
        }
    }
}

/// What is needed to tell whether a wrapped JWT is complete.
#[derive(Default)]
struct JwtShape {
    /// The byte offsets of the dots in the candidate's text.
    dots: Vec<usize>,
    piece_count: usize,
    first_piece_len: usize,
    last_piece_len: usize,
    cached_signature_lengths: Option<&'static [usize]>,
}

impl JwtShape {
    /// The possible lengths of the signature in base64url (RFC 7518 section 3.1, RFC 8037). Empty if unknown.
    fn signature_lengths(&mut self, text: &str) -> &'static [usize] {
        let header = self.dots.first().and_then(|dot| text.get(..*dot)).unwrap_or_default();
        self.cached_signature_lengths.get_or_insert_with(|| {
            let header = URL_SAFE_NO_PAD.decode(header).unwrap_or_default();
            let header = json::parse(&header).unwrap_or_default();
            match header["alg"].as_str().unwrap_or_default() {
                "none" => &[0],
                "HS256" => &[43],
                "HS384" => &[64],
                "HS512" | "ES256" | "EdDSA" | "Ed25519" => &[86],
                "ES384" => &[128],
                "ES512" => &[176],
                // Keys of 2,048, 3,072 and 4,096 bits.
                "RS256" | "RS384" | "RS512" | "PS256" | "PS384" | "PS512" => &[342, 512, 683],
                _ => &[],
            }
        })
    }

    /// Whether a signature of this length is complete. If a longer signature is possible, a wrapped token only counts
    /// as complete if its last line is shorter than its first.
    fn has_complete_signature(&mut self, text: &str, length: usize) -> bool {
        let lengths = self.signature_lengths(text);
        let may_be_longer = lengths.last().is_some_and(|longest| length < *longest);
        lengths.contains(&length)
            && (!may_be_longer || self.piece_count == 1 || self.last_piece_len < self.first_piece_len)
    }

    fn is_unsigned(&mut self, text: &str) -> bool {
        self.dots.len() == 2 && self.has_complete_signature(text, 0)
    }
}

/// Whether `text` begins with the base64url of `{"`, or of `{` and white space, as every JWT does.
fn begins_as_jwt(text: &str) -> bool {
    ["eyJ", "eyA", "ewo", "ew0"].iter().any(|begin| text.starts_with(begin))
}

/// All possible tokens in a text. Joins the pieces of wrapped ones.
fn find_candidates(text: &str) -> Result<Vec<Candidate>, String> {
    // A list of tokens can be long, so only text that looks like JSON is parsed.
    if text.trim_start().starts_with(['{', '[', '"'])
        && let Ok(json) = json::deserialize(text.as_bytes())
    {
        return read_json(json);
    }
    let mut candidates: Vec<Candidate> = Vec::new();
    let mut visible_line = String::new();
    for (at, line) in text.split('\n').enumerate() {
        visible_line.clear();
        visible_line.extend(line.chars().filter(|c| !is_invisible(*c)));
        for piece in strip_labels(&visible_line).split(char::is_whitespace).map(trim_word) {
            if piece.is_empty() {
                continue;
            }
            let last = candidates.last_mut();
            match last.and_then(|last| last.continues_with(piece).then_some(last)) {
                Some(last) => last.push(piece),
                None => candidates.push(Candidate::new(at + 1, false, piece)),
            }
        }
    }
    Ok(candidates)
}

fn read_json(json: Value) -> Result<Vec<Candidate>, String> {
    match json {
        // The string may also contain pasted text.
        Value::String(text) => find_candidates(&text),
        Value::Object(mut response) => match response.remove("access_token") {
            Some(Value::String(token)) => find_candidates(&token),
            _ => Err("is a JSON object without an access_token: pass only the token".to_owned()),
        },
        Value::Array(list) => {
            let mut candidates = Vec::with_capacity(list.len());
            for element in list {
                let Value::String(text) = element else {
                    return Err("is a JSON array, but not an array of tokens".to_owned());
                };
                let text = token(&text)?;
                candidates.push(Candidate::new(1, true, &text));
            }
            Ok(candidates)
        }
        _ => Err("is JSON without a token".to_owned()),
    }
}

/// A line without the text that can precede a token: `> ` in mail, `Authorization:`, `"access_token":`, `Bearer`.
fn strip_labels(line: &str) -> &str {
    let is_padding = |c: char| c.is_whitespace() || c.is_control() || "\"'`“”‘’".contains(c);
    let line = line.trim_start_matches(|c: char| c == '>' || is_padding(c));
    let mut rest = line.strip_prefix("-H ").unwrap_or(line).trim_matches(is_padding);
    loop {
        let word_end = rest.find(|c: char| !c.is_ascii_alphanumeric() && c != '_');
        let (word, after) = rest.split_at(word_end.unwrap_or(rest.len()));
        let matches_word = |label: &&str| word.eq_ignore_ascii_case(label);
        let value = after.trim_start_matches(is_padding);
        rest = match value.strip_prefix([':', '=']) {
            Some(value) if TOKEN_LABELS.iter().any(matches_word) => value.trim_start_matches(is_padding),
            _ if SCHEMES.iter().any(matches_word) && (after.is_empty() || value.len() < after.len()) => value,
            _ => return rest,
        };
    }
}

/// A word without the characters that cannot be at the ends of a token.
fn trim_word(piece: &str) -> &str {
    let piece = unquote(piece).trim_matches(|c: char| c.is_control() || "\"'`“”‘’,;%".contains(c));
    piece.strip_suffix("\\n").unwrap_or(piece).trim_end_matches('\\')
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A JWT with this algorithm and length of the signature.
    fn jwt(algorithm: &str, signature: usize) -> String {
        let header = URL_SAFE_NO_PAD.encode(format!("{{\"alg\":\"{algorithm}\"}}"));
        let claims = URL_SAFE_NO_PAD.encode(format!("{{\"iss\":\"{}\"}}", "x".repeat(200)));
        format!("{header}.{claims}.{}", "s".repeat(signature))
    }

    fn wrapped(text: &str, width: usize, between: &str) -> String {
        let lines = text.as_bytes().chunks(width).map(|line| str::from_utf8(line).unwrap());
        lines.collect::<Vec<_>>().join(between)
    }

    #[test]
    fn text_around_a_token_is_removed() {
        for good in [jwt("ES256", 86), "opaque-7f3a!AQ/+=".to_owned()] {
            for text in [
                good.clone(),
                format!("\u{feff}{good}\r\n"),
                format!("Bearer {good}"),
                format!("bearer\t{good}\n"),
                format!("DPoP {good}"),
                format!("Authorization: Bearer {good}\r\n"),
                format!("\"authorization\": \"Bearer {good}\","),
                format!("\"{good}\"\n"),
                format!("'{good}'"),
                format!("“{good}”"),
                format!("\"Bearer {good}\""),
                format!("\"access_token\": \"{good}\","),
                format!("access_token={good}"),
                format!("{{\"token_type\":\"Bearer\",\"access_token\":\"{good}\"}}"),
                format!("[\"{good}\"]"),
                format!("\u{200b}{}\u{200b}{}", &good[..5], &good[5..]),
                format!("{good}\\n"),
                format!("\n\n  {good}  \n"),
            ] {
                assert_eq!(token(&text).as_deref(), Ok(&*good), "{text:?}");
            }
        }
    }

    #[test]
    fn a_wrapped_jwt_is_joined_again() {
        for (algorithm, signature) in [("ES256", 86), ("RS256", 342), ("RS512", 683), ("none", 0), ("odd", 99)] {
            let good = jwt(algorithm, signature);
            let in_signature = [342, 512].map(|length| good.len() - signature + length);
            for width in (3..good.len()).step_by(7).chain(in_signature) {
                let joined = token(&wrapped(&good, width, "\n"));
                assert_eq!(joined.as_deref(), Ok(&*good), "{algorithm} {width}");
            }
            for between in ["\r\n", " ", "\n> ", "=\r\n", "\u{a0}", "\n    "] {
                let joined = token(&wrapped(&good, 76, between));
                assert_eq!(joined.as_deref(), Ok(&*good), "{between:?}");
            }
        }
    }

    #[test]
    fn text_without_a_single_token_is_explained() {
        let one = jwt("ES256", 86);
        let other = jwt("RS256", 342);
        for (text, part) in [
            ("", "is empty"),
            (" \n", "is empty"),
            ("\"\"", "is empty"),
            ("Bearer ", "is empty"),
            ("null\n", "\"null\""),
            ("undefined", "\"undefined\""),
            ("$TOKEN", "placeholder"),
            ("Bearer ${TOKEN}", "placeholder"),
            ("<token>", "placeholder"),
            (&format!("{one}\n{other}"), "2 tokens"),
            (&format!("{one} {other}"), "2 tokens"),
            ("secret-1\nsecret-2", "2 tokens"),
            ("eyJhbGciOi...", "truncated"),
            ("secret…", "truncated"),
            ("secrét", "U+00E9"),
            ("{\"error\":\"secret\"}", "without an access_token"),
        ] {
            let refused = token(text).expect_err(text);
            assert!(refused.contains(part), "{text:?}: {refused}");
            assert!(!refused.contains("secret"), "{refused}");
        }
        // Not a token, but no mistake in pasting either.
        assert_eq!(token("not a token\n").as_deref(), Ok("not a token"));
    }

    #[test]
    fn a_list_has_one_token_per_line() {
        let all = [
            jwt("ES256", 86),
            jwt("RS256", 342),
            "opaque-1".to_owned(),
            jwt("none", 0),
            jwt("EdDSA", 86),
        ];
        let plain = all.join("\n");
        let quoted: Vec<String> = all.iter().map(|token| format!("  \"Bearer {token}\",\r")).collect();
        let folded: Vec<String> = all.iter().map(|token| wrapped(token, 64, "\n")).collect();
        for text in [
            plain.clone(),
            format!("\u{feff}{plain}\n\n"),
            quoted.join("\n"),
            folded.join("\n"),
            serde_json::to_string(&all).unwrap(),
        ] {
            assert_eq!(tokens(&text).unwrap(), all, "{text}");
        }
        assert_eq!(tokens("\n"), Ok(Vec::new()));
        assert_eq!(tokens("good\nse cret\n").unwrap_err().0, 2);
        assert_eq!(tokens("good\n\nnull\n").unwrap_err().0, 3);
    }

    #[test]
    fn a_long_text_takes_linear_time() {
        // Quadratic work would take minutes.
        for piece in ["a\n", ".\n", ".a\n"] {
            let long = format!("eyJ{}a", piece.repeat(300_000));
            assert_eq!(token(&long).unwrap().len(), 4 + 300_000 * (piece.len() - 1));
        }
    }
}
