//! Removes tokens from free text, such as "leaked: eyJ...", before it is logged.

use std::borrow::Cow;

use crate::base::text::id::is_own_token;

/// The shortest word after `Bearer` that could be a token.
const MIN_TOKEN_BYTES: usize = 12;

/// Replaces everything that looks like a token: JWTs, tokens that authmesh issues, and words after `Bearer` or `DPoP`.
#[must_use]
pub fn without_tokens(text: &str) -> Cow<'_, str> {
    let mut redacted = String::new();
    let mut copied_until = 0;
    let mut follows_auth_scheme = false;
    for (start, word) in words(text) {
        let token_offset = match word.find("eyJ") {
            Some(at) if word.get(at..).is_some_and(|rest| rest.contains('.')) => Some(at),
            _ if follows_auth_scheme && word.len() >= MIN_TOKEN_BYTES => Some(0),
            _ => word.split(['.', '=', '/']).any(is_own_token).then_some(0),
        };
        if let Some(at) = token_offset {
            redacted.push_str(text.get(copied_until..start + at).unwrap_or_default());
            redacted.push_str("(token)");
            copied_until = start + word.len();
        }
        follows_auth_scheme = word.eq_ignore_ascii_case("bearer") || word.eq_ignore_ascii_case("dpop");
    }
    if copied_until == 0 {
        return Cow::Borrowed(text);
    }
    redacted.push_str(text.get(copied_until..).unwrap_or_default());
    Cow::Owned(redacted)
}

/// The words of characters that tokens can have (`b64token`, RFC 6750 section 2.1), with their positions.
fn words(text: &str) -> impl Iterator<Item = (usize, &str)> {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || "-._~+/=".contains(c);
    let mut end = 0;
    std::iter::from_fn(move || {
        let from = end + text.get(end..)?.find(is_allowed)?;
        let length = text.get(from..)?.find(|c| !is_allowed(c)).unwrap_or(text.len() - from);
        end = from + length;
        Some((from, text.get(from..end)?))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_in_a_text_is_not_shown() {
        let jwt = "eyJhbGciOiJFUzI1NiJ9.eyJzdWIiOiJhbGljZSJ9.c2lnbmF0dXJl";
        for (text, shown) in [
            (jwt.to_owned(), "(token)"),
            (format!("leaked: {jwt}, in a chat"), "leaked: (token), in a chat"),
            (format!("access_token={jwt}&x=1"), "access_token=(token)&x=1"),
            (
                "Authorization: Bearer mF_9.B5f-4.1JqM!".into(),
                "Authorization: Bearer (token)!",
            ),
            (format!("{jwt} and {jwt}"), "(token) and (token)"),
        ] {
            assert_eq!(without_tokens(&text), shown);
        }
        for text in [
            "",
            "password changed",
            "bearer of bad news",
            "alice@example.com",
            "é\n\"eyJ\"",
        ] {
            assert_eq!(without_tokens(text), text);
        }
    }
}
