//! Values that must never be shown.

use std::fmt;

use authmesh_core::internal::text::is_placeholder;
use authmesh_core::setup::values::{PLACEHOLDER_ERROR, parse_password};

use super::rules;

/// A secret from a file or the environment. Its `Debug` output is redacted, and it has no `Display`.
///
/// It has at most 4,096 bytes, and the admin credential has at least 16. Except for Redis and database passwords, it
/// contains only visible ASCII without spaces, as an `Authorization: Bearer` header requires (RFC 6750 section 2.1).
#[derive(Clone, PartialEq, Eq)]
pub struct Secret(String);

impl Secret {
    /// Minimum length of the credentials of authmesh's own APIs. Shorter ones can be guessed.
    pub const MIN_BYTES: usize = 16;
    pub const MAX_BYTES: usize = 4096;

    /// Checks an admin credential. The error does not repeat the credential.
    pub(crate) fn new(text: &str) -> Result<Self, String> {
        Self::with_min_length(text, Self::MIN_BYTES)
    }

    /// Checks a secret with its own minimum length. Secrets that an issuer assigns may be short.
    pub(crate) fn with_min_length(text: &str, min_bytes: usize) -> Result<Self, String> {
        if is_placeholder(text) {
            return Err(PLACEHOLDER_ERROR.into());
        }
        // The user cannot choose a secret that an issuer assigns, so it gets no advice on generating one.
        if text.is_empty() && min_bytes <= 1 {
            return Err("is empty".into());
        }
        if text.is_empty() {
            return Err("is empty: use a random credential, such as the output of `openssl rand -hex 32`".into());
        }
        if text.len() < min_bytes {
            return Err(format!(
                "is shorter than {min_bytes} bytes and could be guessed: use `openssl rand -hex 32`"
            ));
        }
        if text.len() > Self::MAX_BYTES {
            return Err(format!("is longer than {} bytes", Self::MAX_BYTES));
        }
        if !rules::is_visible_ascii(text) {
            return Err(
                "contains a space, a control character or a non-ASCII character, which Authorization headers do not \
                 allow: use letters and digits"
                    .into(),
            );
        }
        Ok(Self(text.to_owned()))
    }

    /// Checks a Redis or database password. Any single line is valid, because it is not sent in a header.
    pub(crate) fn password(text: &str) -> Result<Self, String> {
        parse_password(text).map(|password| Self(password.to_owned()))
    }

    /// Whether the credential contains a word that is typical of examples, and so is probably not random.
    pub(crate) fn is_guessable(&self) -> bool {
        let text = self.0.to_ascii_lowercase();
        ["secret", "password", "change", "choose", "example"]
            .iter()
            .any(|word| text.contains(word))
    }

    /// The plain text. Use it only for constant-time comparisons and to authenticate.
    #[must_use]
    pub fn expose(&self) -> &str {
        &self.0
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret(redacted)")
    }
}
