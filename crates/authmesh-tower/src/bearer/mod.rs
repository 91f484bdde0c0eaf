//! Finds the token of a request (RFC 6750 section 2).
//!
//! A request may have only one valid token. If it had two, a proxy, a service and this crate could each pick another.
//! But an expired cookie beside a valid token is harmless: [`ConflictingTokens`] holds competing tokens, and picks the
//! valid one.
//!
//! | the request has | result |
//! | --- | --- |
//! | `Authorization: Bearer TOKEN`, any case of `Bearer`, one space or more | the token |
//! | `Authorization: DPoP TOKEN`, likewise | the token, which must be bound to the key of the request's proof ([`possession`](crate::possession)) |
//! | another header, if configured, with or without `Bearer` | the token |
//! | the same token in that header and in `Authorization` | the token, because gateways copy it |
//! | the cookie, if configured, with or without quotes | the token |
//! | `Sec-WebSocket-Protocol: bearer, TOKEN`, if configured | the token |
//! | the query parameter, if configured with [`TokenSource::danger_or_query`] | the token |
//! | the same token in the cookie and in another place, or twice in the cookie | the token, because browsers always send cookies |
//! | no token, another scheme, `Bearer` alone, an empty cookie or one that cannot be a token | `None`: 401 without an error |
//! | two `Authorization` headers, two different tokens | [`CredentialError`]: 400, unless [`ConflictingTokens`] finds the one that is valid; [`TokenSource::header_first`] ignores a different cookie |
//! | `Bearer` or `DPoP` with something that cannot be a token | [`CredentialError`]: 400 |
//!
//! If the `Authorization` header has another scheme, the token in the cookie is used.
//!
//! # WebSockets
//!
//! A browser cannot set `Authorization` for a WebSocket, but it can offer sub-protocols (RFC 6455 section 1.9). So a
//! client offers `bearer`, then the token, then its real protocols:
//!
//! ```js
//! new WebSocket("wss://api.example.com/feed", ["bearer", token, "feed.v1"])
//! ```
//!
//! The token must not contain `/` or `=`; a JWT has neither. The server must choose one of the real protocols, because
//! a browser closes the socket if it chooses none. If a handler chooses the token, the middleware removes
//! `Sec-WebSocket-Protocol` from the response.

use std::fmt;

use http::header::AUTHORIZATION;
use http::{HeaderMap, HeaderName};

mod places;
mod rivals;

pub use rivals::ConflictingTokens;

use crate::head::RequestHead;

/// Where to look for a token. The `Authorization` header is always checked.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct TokenSource {
    /// The name of the cookie.
    cookie: Option<String>,
    /// Whether to ignore the cookie if the request has a token anywhere else.
    header_first: bool,
    websocket: bool,
    /// The name of the query parameter.
    query: Option<String>,
    other_header: Option<HeaderName>,
    /// Whether `websocket`, `query` or `other_header` is set, so that most requests skip all three with one test.
    has_rare_places: bool,
}

impl TokenSource {
    /// Only the `Authorization` header.
    #[must_use]
    pub const fn header() -> Self {
        Self {
            cookie: None,
            header_first: false,
            websocket: false,
            query: None,
            other_header: None,
            has_rare_places: false,
        }
    }

    /// Also this header, such as `Cf-Access-Jwt-Assertion` or `X-API-Key`. Its value is the token, optionally after
    /// `Bearer`. A request with a different token in `Authorization` is rejected. Default: none.
    #[must_use]
    pub fn or_header(mut self, name: HeaderName) -> Self {
        self.other_header = Some(name).filter(|name| name != AUTHORIZATION);
        self.has_rare_places = true;
        self
    }

    /// Also the cookie with this name, which is case-sensitive (RFC 6265). Default: none.
    ///
    /// An invalid name (RFC 6265 section 4.1.1), such as an empty one, never matches.
    #[must_use]
    pub fn or_cookie(mut self, name: impl Into<String>) -> Self {
        self.cookie = Some(name.into());
        self
    }

    /// Ignores the cookie if there is a token elsewhere. Default: rejects a request with a different token in the
    /// cookie.
    ///
    /// For pages that send `Authorization` while the browser still adds the cookie of an older session.
    #[must_use]
    pub const fn header_first(mut self) -> Self {
        self.header_first = true;
        self
    }

    /// Also the WebSocket sub-protocol after `bearer`; see the [module](self). Default: no.
    #[must_use]
    pub const fn or_websocket(mut self) -> Self {
        self.websocket = true;
        self.has_rare_places = true;
        self
    }

    pub(crate) const fn has_cookie(&self) -> bool {
        self.cookie.is_some()
    }

    pub(crate) const fn other_header(&self) -> Option<&HeaderName> {
        self.other_header.as_ref()
    }

    pub(crate) const fn has_websocket(&self) -> bool {
        self.websocket
    }

    /// Also a query parameter, which RFC 6750 section 2.3 calls `access_token`. Default: none.
    ///
    /// The token then appears in the logs of every proxy, in the browser's history and in `Referer` headers, so RFC
    /// 9700 section 4.3.2 forbids it. The parameter's name is case-sensitive. A token that needs percent-encoding or
    /// contains `+` is rejected, because servers decode those differently. Responses to such requests have
    /// `Cache-Control: no-store`.
    #[must_use]
    pub fn danger_or_query(mut self, name: impl Into<String>) -> Self {
        self.query = Some(name.into());
        self.has_rare_places = true;
        self
    }
}

/// Where a token was found.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Place {
    /// In the `Authorization` header, with the scheme Bearer (RFC 6750 section 2.1).
    Header,
    /// In the `Authorization` header, with the scheme DPoP (RFC 9449 section 7.1).
    Dpop,
    /// In the cookie.
    Cookie,
    /// In `Sec-WebSocket-Protocol`.
    WebSocket,
    /// In the query.
    Query,
    /// In the header of [`TokenSource::or_header`].
    OtherHeader,
}

/// An unverified token from a request: a `b64token` (RFC 6750 section 2.1). `Debug` shows only its length.
///
/// The HTTP server's header limit and the verification policy's `max_token_bytes` bound its length.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Token<'a>(&'a [u8]);

impl<'a> Token<'a> {
    /// The token's bytes.
    #[must_use]
    pub const fn as_bytes(&self) -> &'a [u8] {
        self.0
    }

    /// The token.
    #[must_use]
    pub const fn as_str(&self) -> &'a str {
        // Cannot fail, because a token is ASCII.
        match str::from_utf8(self.0) {
            Ok(text) => text,
            Err(_) => "",
        }
    }
}

impl fmt::Debug for Token<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Token({} bytes)", self.0.len())
    }
}

/// The credentials of a request are ambiguous or malformed (`invalid_request`, RFC 6750 section 3.1).
///
/// The error does not contain them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum CredentialError {
    /// More than one `Authorization` header.
    #[error("the request has more than one Authorization header; send only one")]
    TwoHeaders,
    /// A token in the header and a different one in the cookie, or tokens in any other two places.
    #[error("the request has tokens in more than one place (header, cookie, WebSocket protocol, query); send only one")]
    TwoPlaces,
    /// Several cookies with different tokens.
    #[error("the request has several token cookies with different values; send only one")]
    TwoCookies,
    /// The `Authorization` header is not ASCII.
    #[error("the Authorization header contains characters that are not ASCII")]
    NotAscii,
    /// `Bearer` or `DPoP` without a valid token (`b64token`, RFC 6750 section 2.1).
    #[error("the Authorization header has no valid token after Bearer or DPoP; send the scheme, a space and the token")]
    NotAToken,
    /// The cookie's value is not a valid token. This error is never returned: such a cookie is assumed to belong to
    /// another application, and is ignored.
    #[error("the token cookie does not contain a valid token")]
    CookieNotAToken,
    /// `Sec-WebSocket-Protocol` contains `bearer` more than once.
    #[error("Sec-WebSocket-Protocol contains bearer more than once; send it once, then the token")]
    TwoProtocols,
    /// `bearer` in `Sec-WebSocket-Protocol` without a valid token after it.
    #[error("Sec-WebSocket-Protocol has no valid token after bearer; send bearer, a comma and the token")]
    ProtocolNotAToken,
    /// The query contains the parameter more than once.
    #[error("the query contains the token parameter more than once; send it once")]
    TwoParameters,
    /// The query parameter's value is not a valid token, or needs percent-encoding.
    #[error("the token parameter in the query is not a valid token, or needs encoding; send the token in a header")]
    ParameterNotAToken,
    /// The header of [`TokenSource::or_header`] occurs more than once.
    #[error("the request has the token header more than once; send it once")]
    TwoOtherHeaders,
    /// The additional token header (`or_header`) does not contain a valid token.
    #[error("the token header does not contain a valid token")]
    OtherHeaderNotAToken,
}

/// The bearer token of a request; `None` if it has none, or if the `Authorization` header has another scheme. Ignores
/// the query, unlike [`find_presented`].
///
/// # Errors
/// If the credentials are ambiguous or malformed.
pub fn find_token<'a>(headers: &'a HeaderMap, source: &TokenSource) -> Result<Option<Token<'a>>, CredentialError> {
    // A DPoP token counts as no token, because callers of this function would not check its proof.
    let credential = find(headers, None, source)?.filter(|(_, place)| *place != Place::Dpop);
    Ok(credential.map(|(token, _)| token))
}

/// As [`find_token`], but includes the query and DPoP tokens, and returns where the token was found.
///
/// # Errors
/// As [`find_token`].
pub fn find_presented<'a>(
    head: &RequestHead<'a>,
    source: &TokenSource,
) -> Result<Option<(Token<'a>, Place)>, CredentialError> {
    find(head.headers, head.uri.query(), source)
}

fn find<'a>(
    headers: &'a HeaderMap,
    query: Option<&'a str>,
    source: &TokenSource,
) -> Result<Option<(Token<'a>, Place)>, CredentialError> {
    let mut credential = find_outside_cookies(headers, query, source)?;
    // The cookie is checked last, because it may repeat a token from another place.
    if let Some(name) = source
        .cookie
        .as_ref()
        .filter(|_| credential.is_none() || !source.header_first)
        && let Some(cookie_token) = places::from_cookie(headers, name)?
    {
        match credential {
            None => credential = Some((cookie_token, Place::Cookie)),
            Some((token, _)) if token == cookie_token => {}
            Some(_) => return Err(CredentialError::TwoPlaces),
        }
    }
    Ok(credential)
}

fn find_outside_cookies<'a>(
    headers: &'a HeaderMap,
    query: Option<&'a str>,
    source: &TokenSource,
) -> Result<Option<(Token<'a>, Place)>, CredentialError> {
    let mut credential = from_header(headers)?;
    if !source.has_rare_places {
        return Ok(credential);
    }

    if let Some(name) = &source.other_header
        && let Some(other_token) = places::from_other_header(headers, name)?
    {
        match credential {
            None => credential = Some((other_token, Place::OtherHeader)),
            Some((token, _)) if token == other_token => {}
            Some(_) => return Err(CredentialError::TwoPlaces),
        }
    }

    if source.websocket {
        set_once(&mut credential, places::from_protocols(headers)?, Place::WebSocket)?;
    }
    if let Some(name) = &source.query {
        set_once(&mut credential, places::from_query(query, name)?, Place::Query)?;
    }
    Ok(credential)
}

/// Stores `token`, if there is one. Fails if another place has already supplied a token.
fn set_once<'a>(
    credential: &mut Option<(Token<'a>, Place)>,
    token: Option<Token<'a>>,
    place: Place,
) -> Result<(), CredentialError> {
    if let Some(token) = token {
        if credential.is_some() {
            return Err(CredentialError::TwoPlaces);
        }
        *credential = Some((token, place));
    }
    Ok(())
}

fn from_header(headers: &HeaderMap) -> Result<Option<(Token<'_>, Place)>, CredentialError> {
    let mut values = headers.get_all(AUTHORIZATION).iter();
    let Some(value) = values.next() else {
        return Ok(None);
    };
    if values.next().is_some() {
        return Err(CredentialError::TwoHeaders);
    }

    let result = parse_authorization(value.as_bytes());
    // A header with a valid token is known to be ASCII, so it is not scanned again.
    if matches!(result, Ok(Some(_))) || value.as_bytes().is_ascii() {
        result
    } else {
        Err(CredentialError::NotAscii)
    }
}

fn parse_authorization(value: &[u8]) -> Result<Option<(Token<'_>, Place)>, CredentialError> {
    // The scheme ends at the first character that it cannot contain, not at the first space: `Bearer<TAB>x` is a
    // malformed Bearer header, not an unknown scheme.
    let end = value.iter().position(|byte| !is_tchar(*byte));
    let (scheme, rest) = value.split_at(end.unwrap_or(value.len()));
    // The scheme's case does not matter (RFC 9110 section 11.1).
    let place = match scheme {
        _ if scheme.eq_ignore_ascii_case(b"bearer") => Place::Header,
        _ if scheme.eq_ignore_ascii_case(b"dpop") => Place::Dpop,
        _ => return Ok(None),
    };
    // Clients without a token may still send the scheme, followed by nothing or by their language's null value.
    let value = rest.trim_ascii();
    if matches!(value, b"" | b"null" | b"undefined" | b"None") {
        return Ok(None);
    }
    // One space or more (RFC 9110 section 11.4), and nothing after the token.
    let token_start = rest.iter().position(|byte| *byte != b' ').filter(|spaces| *spaces > 0);
    token_start
        .and_then(|token_start| parse_token(&rest[token_start..]))
        .ok_or(CredentialError::NotAToken)
        .map(|token| Some((token, place)))
}

/// `b64token = 1*( ALPHA / DIGIT / "-" / "." / "_" / "~" / "+" / "/" ) *"="`
fn parse_token(bytes: &[u8]) -> Option<Token<'_>> {
    let padding = bytes.iter().rev().take_while(|byte| **byte == b'=').count();
    let body = &bytes[..bytes.len() - padding];

    // Without an early exit, the compiler vectorizes the loop, which makes it ten times faster.
    if body.is_empty() || !body.iter().fold(true, |all, byte| all & is_token_byte(*byte)) {
        return None;
    }
    Some(Token(bytes))
}

#[inline]
fn is_token_byte(byte: u8) -> bool {
    // From `-` to `9` are `-`, `.`, `/` and the digits.
    byte.is_ascii_alphabetic()
        | (byte.wrapping_sub(b'-') <= b'9' - b'-')
        | (byte == b'_')
        | (byte == b'~')
        | (byte == b'+')
}

/// `tchar` of RFC 9110 section 5.6.2.
fn is_tchar(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || b"!#$%&'*+-.^_`|~".contains(&byte)
}

#[cfg(test)]
mod tests;
