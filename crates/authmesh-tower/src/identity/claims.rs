//! Forwards claims in headers.
//!
//! Strings are percent-encoded, including their commas, because commas separate the elements of a list. Numbers and
//! booleans are written as in JSON. An object becomes the list of its keys. The header is empty if the claim is absent,
//! or is a list that contains an object or a list.

use authmesh_core::Verdict;
use authmesh_core::internal::claim_text;
use authmesh_core::internal::text::claim_values;
use http::{HeaderMap, HeaderName, HeaderValue};
use serde_json::Value;

use super::strip;
use crate::rejection::Rejection;

/// Headers that forward named claims ([`Rules::named_claim`](authmesh_core::Rules::named_claim)), such as the caller's
/// roles.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ClaimHeaders(Vec<(String, HeaderName)>);

impl ClaimHeaders {
    /// The maximum total size of all encoded values, in bytes.
    pub const MAX_BYTES: usize = 8 * 1024;

    /// No headers.
    #[must_use]
    pub const fn new() -> Self {
        Self(Vec::new())
    }

    /// Adds a header for a named claim.
    #[must_use]
    pub fn claim(mut self, name: impl Into<String>, header: HeaderName) -> Self {
        self.0.push((name.into(), header));
        self
    }

    /// Writes all headers, empty if the token does not have the claim. Replaces existing ones.
    ///
    /// Does not remove look-alike headers: on a request, call [`ClaimHeaders::strip`] first.
    ///
    /// # Errors
    /// 403 `claims-too-long` if the values have more than [`ClaimHeaders::MAX_BYTES`]. Then all headers are empty.
    pub fn write(&self, verdict: &Verdict, headers: &mut HeaderMap) -> Result<(), Rejection> {
        let mut total_bytes = 0;
        for (name, header) in &self.0 {
            let text = verdict.named_claim(name).as_ref().and_then(encode).unwrap_or_default();
            total_bytes += text.len();
            if total_bytes > Self::MAX_BYTES {
                self.write_empty(headers);
                return Err(Rejection::claims_too_long());
            }
            let mut value = super::header_value(text);
            value.set_sensitive(true);
            headers.insert(header.clone(), value);
        }
        Ok(())
    }

    /// Sets all claim headers to empty values, so that a client cannot forge them on a public route.
    pub fn write_empty(&self, headers: &mut HeaderMap) {
        for (_, name) in &self.0 {
            headers.insert(name.clone(), HeaderValue::from_static(""));
        }
    }

    /// Removes these headers from a client's request, and look-alikes such as `x_roles` for `x-roles`.
    pub fn strip(&self, headers: &mut HeaderMap) {
        strip(headers, || self.0.iter().map(|(_, name)| name));
    }
}

/// Returns `None` if a header cannot represent the claim.
fn encode(claim: &Value) -> Option<String> {
    match claim {
        // A partial list would misrepresent the caller.
        Value::Array(list) if list.iter().any(|element| element.is_array() || element.is_object()) => None,
        Value::Array(_) | Value::Object(_) => {
            let values = claim_values(claim).filter(|text| !text.is_empty());
            Some(values.map(|text| encode_element(&text)).collect::<Vec<_>>().join(","))
        }
        single => claim_text(single).map(|text| encode_element(&text)),
    }
}

fn encode_element(text: &str) -> String {
    let text = super::encode(text);
    if text.contains(',') {
        text.replace(',', "%2C")
    } else {
        text
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn claims_are_encoded_safely() {
        for (claim, expected) in [
            (json!("acme"), Some("acme")),
            (json!("Acme, Inc."), Some("Acme%2C Inc.")),
            (json!(["a,b", "c"]), Some("a%2Cb,c")),
            (json!("a\r\nX-Auth-Roles: admin"), Some("a%0D%0AX-Auth-Roles: admin")),
            (json!([" é\" ", "100%"]), Some("%20%C3%A9\"%20,100%25")),
            (json!([1, true, -2.5, null, ""]), Some("1,true,-2.5")),
            (json!([]), Some("")),
            (json!({"a,b": {"id": 1}, "c": true, "d": false}), Some("a%2Cb,c")),
            (json!(["user", {"admin": false}]), None),
            (json!([["admin"]]), None),
        ] {
            assert_eq!(encode(&claim).as_deref(), expected, "{claim}");
        }
    }
}
