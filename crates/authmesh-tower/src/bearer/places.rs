//! Finds tokens outside the `Authorization` header.

use http::header::{COOKIE, SEC_WEBSOCKET_PROTOCOL};
use http::{HeaderMap, HeaderName};

use super::{CredentialError, Token, parse_token};

const BEARER_PROTOCOL: &str = "bearer";

/// The token in a header other than `Authorization`, with or without `Bearer`. An empty header counts as absent,
/// because some proxies always send the header.
pub(super) fn from_other_header<'a>(
    headers: &'a HeaderMap,
    name: &HeaderName,
) -> Result<Option<Token<'a>>, CredentialError> {
    let mut lines = headers.get_all(name).iter();
    let value = match (lines.next(), lines.next()) {
        (None, _) => return Ok(None),
        (Some(line), None) => line.as_bytes().trim_ascii(),
        (Some(_), Some(_)) => return Err(CredentialError::TwoOtherHeaders),
    };
    let token = match value.split_at_checked(b"bearer".len()) {
        Some((scheme, rest @ ([] | [b' ', ..]))) if scheme.eq_ignore_ascii_case(b"bearer") => rest.trim_ascii(),
        _ => value,
    };
    if token.is_empty() {
        return Ok(None);
    }
    parse_token(token)
        .ok_or(CredentialError::OtherHeaderNotAToken)
        .map(Some)
}

/// The token in the cookies of this name. A browser may send several (for host and domain); their tokens must match.
pub(super) fn from_cookie<'a>(headers: &'a HeaderMap, name: &str) -> Result<Option<Token<'a>>, CredentialError> {
    let mut cookie_token = None;
    for token in cookies(headers, name) {
        if cookie_token.is_some_and(|previous| previous != token) {
            return Err(CredentialError::TwoCookies);
        }
        cookie_token = Some(token);
    }
    Ok(cookie_token)
}

/// The tokens in the cookies of this name. Skips values that cannot be tokens: they belong to other applications, or
/// were emptied by a sign-out.
///
/// Splits bytes, because other cookies in the header may not be ASCII. No multi-byte UTF-8 character contains `;` or
/// `=`.
pub(super) fn cookies<'a>(headers: &'a HeaderMap, name: &str) -> impl Iterator<Item = Token<'a>> {
    // HTTP/2 may split the header into several (RFC 9113 section 8.2.3).
    let lines = headers.get_all(COOKIE).iter().filter(move |_| !name.is_empty());
    let pairs = lines.flat_map(|line| line.as_bytes().split(|byte| *byte == b';'));
    pairs.filter_map(move |pair| {
        // A value may contain `=`, a name may not.
        let mut halves = pair.splitn(2, |byte| *byte == b'=');
        let key = halves.next()?;
        let value = halves.next()?;
        (key.trim_ascii() == name.as_bytes()).then(|| parse_token(strip_quotes(value.trim_ascii())))?
    })
}

/// Removes surrounding quotes (RFC 6265 section 4.1.1). An unmatched quote stays, which makes the token invalid.
const fn strip_quotes(value: &[u8]) -> &[u8] {
    match value {
        [b'"', inner @ .., b'"'] => inner,
        value => value,
    }
}

/// The token after `bearer` in `Sec-WebSocket-Protocol`. Repeated headers form one list (RFC 9110 section 5.3).
pub(super) fn from_protocols(headers: &HeaderMap) -> Result<Option<Token<'_>>, CredentialError> {
    let mut elements = headers
        .get_all(SEC_WEBSOCKET_PROTOCOL)
        .iter()
        .flat_map(|line| line.as_bytes().split(|byte| *byte == b',').map(<[u8]>::trim_ascii));
    let is_marker = |element: &[u8]| element.eq_ignore_ascii_case(BEARER_PROTOCOL.as_bytes());
    if !elements.any(is_marker) {
        return Ok(None);
    }

    let value = elements.next().unwrap_or_default();
    if is_marker(value) || elements.any(is_marker) {
        return Err(CredentialError::TwoProtocols);
    }
    parse_token(value).ok_or(CredentialError::ProtocolNotAToken).map(Some)
}

/// The token in the query parameter `name`. It is not percent-decoded, because servers decode queries differently.
pub(super) fn from_query<'a>(query: Option<&'a str>, name: &str) -> Result<Option<Token<'a>>, CredentialError> {
    let mut parameter = None;
    for pair in query.unwrap_or_default().split('&') {
        let (key, value) = pair.split_once('=').unwrap_or((pair, ""));
        if !name.is_empty() && key == name && parameter.replace(value).is_some() {
            return Err(CredentialError::TwoParameters);
        }
    }
    match parameter {
        None => Ok(None),
        // `+` is ambiguous: form decoders read it as a space, and other decoders keep it.
        Some(value) if value.contains('+') => Err(CredentialError::ParameterNotAToken),
        Some(value) => parse_token(value.as_bytes())
            .ok_or(CredentialError::ParameterNotAToken)
            .map(Some),
    }
}
