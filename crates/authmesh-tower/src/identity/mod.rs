//! Identity headers, which describe the caller to a service behind a proxy.
//!
//! # Encoding
//!
//! Values are encoded so that different ones never look the same, and none can start a new header line. Of the UTF-8
//! bytes,
//!
//! - visible ASCII (0x21 to 0x7E) except `%` is unchanged;
//! - a space is unchanged, except as the first or last byte, and except within a scope;
//! - all others are percent-encoded with upper-case digits (RFC 3986 section 2.1).
//!
//! Percent-decoding restores the value. The encoded value has at most three times the length, and the policy's
//! `max_token_bytes` bounds the original. Absent and empty claims are both written as an empty value.
//!
//! Values are marked as sensitive, so that `Debug` hides them and HTTP/2 compression does not index them (RFC 7541
//! section 7.1.3).

mod claims;

use authmesh_core::Verdict;
use http::{HeaderMap, HeaderName, HeaderValue};
use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};

pub use claims::ClaimHeaders;

const ENCODED: &AsciiSet = &CONTROLS.add(b'%');
const ENCODED_IN_SCOPE: &AsciiSet = &ENCODED.add(b' ');

/// The names of the identity headers; `None` turns one off. Use different names: if two are equal, the later field
/// wins.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct IdentityHeaders {
    /// `sub`. Default: `x-auth-subject`.
    pub subject: Option<HeaderName>,
    /// `iss`. Default: `x-auth-issuer`.
    pub issuer: Option<HeaderName>,
    /// `client_id`, else `azp`. Default: `x-auth-client`.
    pub client: Option<HeaderName>,
    /// The scopes, separated by single spaces; a space within a scope is percent-encoded. Default: `x-auth-scopes`.
    pub scopes: Option<HeaderName>,
    /// `sid`. Default: `x-auth-session`.
    pub session: Option<HeaderName>,
    /// `email`, if it is a string (OpenID Connect Core 1.0 section 5.1). Default: `x-auth-email`.
    ///
    /// Do not identify users by it, but by issuer and subject: `email_verified` is not checked, and issuers may
    /// reassign an address.
    pub email: Option<HeaderName>,
    /// `exp`, in seconds since the Unix epoch. Default: `x-auth-expires`.
    pub expires: Option<HeaderName>,
}

impl Default for IdentityHeaders {
    fn default() -> Self {
        let name = |name| Some(HeaderName::from_static(name));
        Self {
            subject: name("x-auth-subject"),
            issuer: name("x-auth-issuer"),
            client: name("x-auth-client"),
            scopes: name("x-auth-scopes"),
            session: name("x-auth-session"),
            email: name("x-auth-email"),
            expires: name("x-auth-expires"),
        }
    }
}

impl IdentityHeaders {
    const MAX_HEADERS: usize = 7;

    /// Writes all headers, empty if the token does not have the claim. Replaces existing ones.
    ///
    /// Does not remove look-alike headers: on a request, call [`IdentityHeaders::strip`] first.
    pub fn write(&self, verdict: &Verdict, headers: &mut HeaderMap) {
        headers.reserve(Self::MAX_HEADERS);
        set(headers, &self.subject, || encoded_header_value(verdict.subject()));
        set(headers, &self.issuer, || encoded_header_value(Some(verdict.issuer())));
        set(headers, &self.client, || encoded_header_value(verdict.client()));
        set(headers, &self.scopes, || header_value(encode_scopes(verdict.scopes())));
        set(headers, &self.session, || encoded_header_value(verdict.session()));
        set(headers, &self.email, || encoded_header_value(verdict.email()));
        set(headers, &self.expires, || HeaderValue::from(verdict.expires_at()));
    }

    /// Sets all identity headers to empty values, so that a client cannot forge them on a public route.
    pub fn write_empty(&self, headers: &mut HeaderMap) {
        for name in self.names() {
            headers.insert(name.clone(), HeaderValue::from_static(""));
        }
    }

    /// Removes these headers from a client's request, and look-alike headers that a server could confuse with them.
    ///
    /// CGI and its successors replace `-` with `_`, and some replace everything except letters and digits (RFC 3875
    /// section 4.1.18 allows it). So `x_auth_subject` and `x.auth.subject` are removed as well.
    pub fn strip(&self, headers: &mut HeaderMap) {
        strip(headers, || self.names());
    }

    fn names(&self) -> impl Iterator<Item = &HeaderName> {
        let names: [_; Self::MAX_HEADERS] = [
            &self.subject,
            &self.issuer,
            &self.client,
            &self.scopes,
            &self.session,
            &self.email,
            &self.expires,
        ];
        names.into_iter().flatten()
    }
}

/// Removes the headers that a server could confuse with one of `names`.
fn strip<'a, N: Iterator<Item = &'a HeaderName>>(headers: &mut HeaderMap, names: impl Fn() -> N) {
    let spoofed = headers
        .keys()
        .filter(|name| names().any(|own| is_confusable(own, name)));
    let spoofed: Vec<HeaderName> = spoofed.cloned().collect();
    for name in spoofed {
        headers.remove(name);
    }
}

/// The header names in `headers` that are equal to a name in `reserved`, or that a server could confuse with one.
pub fn look_alikes<'a>(headers: &'a HeaderMap, reserved: &'a HeaderMap) -> impl Iterator<Item = &'a HeaderName> {
    // Fast path: a bit mask of the lengths in `reserved` rules out most names.
    let length_bit = |name: &HeaderName| 1_u64 << name.as_str().len().min(63);
    let length_mask = reserved.keys().fold(0, |mask, name| mask | length_bit(name));
    headers.keys().filter(move |name| {
        length_mask & length_bit(name) != 0 && reserved.keys().any(|identity| is_confusable(identity, name))
    })
}

fn is_confusable(a: &HeaderName, b: &HeaderName) -> bool {
    a.as_str().len() == b.as_str().len() && normalized_bytes(a).eq(normalized_bytes(b))
}

/// Replaces all punctuation with `-`. A `HeaderName` is already in lower case.
fn normalized_bytes(name: &HeaderName) -> impl Iterator<Item = u8> {
    name.as_str()
        .bytes()
        .map(|byte| if byte.is_ascii_alphanumeric() { byte } else { b'-' })
}

fn set(headers: &mut HeaderMap, name: &Option<HeaderName>, value: impl FnOnce() -> HeaderValue) {
    if let Some(name) = name {
        let mut value = value();
        value.set_sensitive(true);
        headers.insert(name.clone(), value);
    }
}

/// Encodes a claim as a header value. Most claims need no encoding, and skip the intermediate string.
fn encoded_header_value(text: Option<&str>) -> HeaderValue {
    let text = text.unwrap_or_default();
    if is_plain(text) && !text.starts_with(' ') && !text.ends_with(' ') {
        HeaderValue::from_str(text).unwrap_or_else(|_| HeaderValue::from_static(""))
    } else {
        header_value(encode(text))
    }
}

/// The conversion cannot fail, because an encoded string is a valid header value.
fn header_value(encoded: String) -> HeaderValue {
    HeaderValue::try_from(encoded).unwrap_or_else(|_| HeaderValue::from_static(""))
}

/// Whether the text has only spaces and visible ASCII characters other than `%`.
fn is_plain(text: &str) -> bool {
    // Without an early exit, the compiler vectorizes the loop.
    text.bytes().fold(true, |all, byte| {
        all & ((byte == b' ') | (byte.is_ascii_graphic() & (byte != b'%')))
    })
}

fn encode(value: &str) -> String {
    let mut encoded = percent_encode(value);
    // Parsers remove spaces at both ends of a header value (RFC 9110 section 5.5).
    if encoded.starts_with(' ') {
        encoded.replace_range(..1, "%20");
    }
    if encoded.ends_with(' ') {
        encoded.replace_range(encoded.len() - 1.., "%20");
    }
    encoded
}

fn encode_scopes<'a>(scopes: impl Iterator<Item = &'a str>) -> String {
    // Enough for most scope lists.
    let mut list = String::with_capacity(64);
    for scope in scopes.filter(|scope| !scope.is_empty()) {
        if !list.is_empty() {
            list.push(' ');
        }
        // Spaces separate the scopes, so those within a scope are encoded: `scp` may be a list of any strings.
        if is_plain(scope) && !scope.contains(' ') {
            list.push_str(scope);
        } else {
            list.extend(utf8_percent_encode(scope, ENCODED_IN_SCOPE));
        }
    }
    list
}

/// Percent-encodes `%` and all bytes except spaces and visible ASCII.
pub(crate) fn percent_encode(value: &str) -> String {
    utf8_percent_encode(value, ENCODED).collect()
}

#[cfg(test)]
mod tests;
