//! Cleans up the IDs of users, sessions and clients that people paste, or copy from percent-encoded HTTP headers. This
//! module cannot tell which spelling of an ID the tokens use. Revoking an ID that no token has is harmless, so all
//! spellings are revoked.

use percent_encoding::percent_decode_str;

use super::{is_invisible, unquote};
use crate::base::limits;
use crate::jose::base64url;

const BULLETS: [char; 14] = ['-', '*', '+', '•', '‣', '◦', '▪', '·', '–', '—', '○', '●', '■', '►'];
/// The minimum length, after the prefix, of a token that authmesh issues itself, such as an API key.
const MIN_OWN_TOKEN_SUFFIX: usize = 55;

/// The distinct forms of an ID that can be revoked: as given, percent-decoded, cleaned, and both. The last one is most
/// likely what the caller meant. Omits forms that are empty, or longer than a revoked value may be.
#[must_use]
pub fn forms(input: &str) -> Vec<String> {
    let cleaned = cleaned(input);
    let mut forms: Vec<String> = Vec::new();
    for id in [input, &cleaned] {
        let decoded = percent_decode_str(id).decode_utf8().ok();
        for form in [id].into_iter().chain(decoded.as_deref()) {
            if (1..=limits::MAX_REVOKED_VALUE_BYTES).contains(&form.len())
                && !forms.iter().any(|existing| existing == form)
            {
                forms.push(form.to_owned());
            }
        }
    }
    forms
}

/// The ID without quotes, bullets, trailing comments or separators, spreadsheet escapes and invisible characters.
#[must_use]
pub fn cleaned(input: &str) -> String {
    let uncommented = [" # ", " // "].iter().fold(input, |id, comment| {
        id.split_once(comment).map_or(id, |(before, _)| before)
    });
    let mut id = unquote(unquote(uncommented).trim_end_matches([',', ';']));

    // Programs write `="0012"` or `'0012` so that spreadsheets keep the leading zeros.
    let formula = id.strip_prefix('=').map(str::trim);
    if let Some(text) = formula.filter(|text| text.len() > 2 && text.starts_with('"') && text.ends_with('"')) {
        id = unquote(text);
    }
    id = id.strip_prefix('\'').unwrap_or(id);

    let after_bullet = id.strip_prefix(BULLETS);
    let list_item = after_bullet.filter(|rest| rest.starts_with(char::is_whitespace));
    list_item.map_or(id, unquote).replace(is_invisible, "")
}

/// Whether the string is a whole JWT, or a token that authmesh issues itself, such as an API key.
#[must_use]
pub fn is_token(input: &str) -> bool {
    let cleaned = cleaned(input);
    let token = match cleaned.split_once(' ') {
        Some((scheme, token)) if scheme.eq_ignore_ascii_case("bearer") => token,
        _ => &cleaned,
    };
    is_jwt(token) || is_own_token(token)
}

/// A JWS has three parts and a JWE five, and the header of both has `alg` (RFC 7515 and RFC 7516, section 7.1).
fn is_jwt(token: &str) -> bool {
    let header = token
        .split_once('.')
        .and_then(|(header, _)| base64url::decode(header.as_bytes()));
    matches!(token.split('.').count(), 3 | 5)
        && header.is_some_and(|header| header.starts_with(b"{") && header.windows(5).any(|name| name == b"\"alg\""))
}

/// Whether `word` looks like a token that authmesh issues itself: an API key, a link token or a refresh token.
pub(crate) fn is_own_token(word: &str) -> bool {
    word.rsplit_once('_').is_some_and(|(prefix, suffix)| {
        let has_kind = ["_key", "_link", "_refresh"].iter().any(|kind| prefix.ends_with(kind));
        has_kind && suffix.len() >= MIN_OWN_TOKEN_SUFFIX && suffix.bytes().all(|byte| byte.is_ascii_alphanumeric())
    })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn text_around_an_id_is_removed() {
        let ann = [
            "ann\r",
            " ann\n",
            "\"ann\"",
            "'ann'",
            "\"ann\",",
            "- ann",
            "• ann",
            "* \"ann\"",
            "ann;",
            "`ann`",
            "“ann”",
            "an\u{200b}n",
            "ann # left in May",
            "ann // left",
        ];
        for given in ann {
            assert_eq!(forms(given), [given, "ann"]);
        }
        for given in ["=\"0012\"", "'0012"] {
            assert_eq!(forms(given), [given, "0012"]);
        }
        for id in [
            "CN=Ann Miller,OU=sales",
            "https://id.example.com/7",
            "-ann",
            "Store #12",
            "%FF",
            "5%",
        ] {
            assert_eq!(forms(id), [id]);
        }
    }

    #[test]
    fn spellings_above_the_size_limit_are_omitted() {
        assert_eq!(forms(&"%C3%AB".repeat(200)), ["ë".repeat(200)]);
        assert_eq!(forms(&"x".repeat(1025)), [""; 0]);
    }

    #[test]
    fn only_whole_tokens_are_tokens() {
        let key = format!("acme_key_{}", "7".repeat(MIN_OWN_TOKEN_SUFFIX));
        let jwt = "eyJhbGciOiJFUzI1NiJ9.e30.c2ln";
        for token in [jwt, &format!("\"Bearer {jwt}\""), &format!("{jwt}.a.b"), &key] {
            assert!(is_token(token), "{token}");
        }
        for id in ["HarveyJones", "eyJones.a.b", "eyJhbGciOiJFUzI1NiJ9", "acme_key_7"] {
            assert!(!is_token(id), "{id}");
        }
    }

    proptest! {
        #[test]
        fn every_id_is_among_its_own_spellings_and_those_of_its_encoding(id in "\\PC{1,40}") {
            prop_assert_eq!(&forms(&id)[0], &id);
            let encoded = percent_encoding::utf8_percent_encode(&id, percent_encoding::NON_ALPHANUMERIC);
            prop_assert!(forms(&encoded.to_string()).contains(&id));
        }
    }
}
