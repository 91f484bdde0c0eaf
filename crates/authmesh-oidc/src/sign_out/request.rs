//! Templates for the requests that sign a user out at the provider, with a placeholder for the user or session ID.

use std::fmt;

use authmesh_core::ports::UpstreamError;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use reqwest::{Method, Url};
use serde_json::Value;

use crate::endpoint::{Endpoint, UrlPolicy};
use crate::failure::config_error;

const ALLOWED_METHODS: [Method; 4] = [Method::POST, Method::DELETE, Method::PUT, Method::PATCH];

/// A request such as `POST https://login.example.com/users/{subject}/logout`.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct Request {
    pub(super) method: Method,
    url: String,
}

impl Request {
    /// Parses a request. `placeholder` is the only name that the URL may contain in braces.
    pub(super) fn parse(text: &str, placeholder: &str, policy: UrlPolicy) -> Result<Self, String> {
        let prefix = || format!("{text:?} is not a request");
        let (method, url) = text.trim().split_once(' ').ok_or_else(|| {
            format!(
                "{}: write a method and a URL, as in \"POST https://login.example.com/x\"",
                prefix()
            )
        })?;
        let method = ALLOWED_METHODS
            .into_iter()
            .find(|allowed| allowed.as_str().eq_ignore_ascii_case(method))
            .ok_or_else(|| format!("{}: the method must be POST, DELETE, PUT or PATCH", prefix()))?;
        Self::new(method, url.trim(), &[placeholder], policy).map_err(|problem| format!("{}: {problem}", prefix()))
    }

    /// A GET request. `placeholders` are the names that the URL may contain in braces.
    pub(super) fn get(url: &str, placeholders: &[&str], policy: UrlPolicy) -> Result<Self, String> {
        Self::new(Method::GET, url, placeholders, policy).map_err(|problem| format!("a list of sessions: {problem}"))
    }

    fn new(method: Method, url: &str, placeholders: &[&str], policy: UrlPolicy) -> Result<Self, String> {
        let braced_names: Vec<String> = placeholders.iter().map(|name| format!("{{{name}}}")).collect();
        let allowed = braced_names.join(" or ");
        // The host must not depend on the ID.
        let after_scheme = url.split_once("://").map_or(url, |(_, rest)| rest);
        let host = after_scheme.split(['/', '?']).next().unwrap_or_default();
        if host.contains(['{', '}']) {
            return Err(format!("{allowed} is allowed only in the path and the query"));
        }
        let example = braced_names
            .iter()
            .fold(url.to_owned(), |url, name| url.replace(name, "x"));
        if example.contains(['{', '}']) {
            return Err(format!("it may contain {allowed} and no other placeholder"));
        }
        Endpoint::parse(&example, policy).map_err(|url_error| format!("its URL {url_error}"))?;
        Ok(Self {
            method,
            url: url.to_owned(),
        })
    }

    /// Builds the URL from pairs of placeholder and ID. Rejects IDs such as `..`, which would change the path.
    pub(super) fn url(&self, ids: &[(&str, &str)], policy: UrlPolicy) -> Result<Url, UpstreamError> {
        let invalid_id = || config_error("this ID cannot be used in a URL".to_owned());
        let mut url = self.url.clone();
        for (placeholder, id) in ids {
            if matches!(*id, "" | "." | "..") {
                return Err(invalid_id());
            }
            url = url.replace(&format!("{{{placeholder}}}"), &percent_encode(id));
        }
        let endpoint = Endpoint::parse(&url, policy).map_err(|_| invalid_id())?;
        Ok(endpoint.url)
    }
}

/// Shows the template without its query. The placeholder stays unfilled, so no user's ID is logged.
impl fmt::Display for Request {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let url = self.url.split('?').next().unwrap_or_default();
        write!(f, "{} {url}", self.method)
    }
}

impl fmt::Debug for Request {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self}")
    }
}

/// Encodes everything but the unreserved characters of RFC 3986 section 2.3.
fn percent_encode(text: &str) -> String {
    const BYTES_TO_ENCODE: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
    utf8_percent_encode(text, BYTES_TO_ENCODE).to_string()
}

/// Replaces the placeholder in all strings of a JSON body.
pub(super) fn fill_body(body: &Value, placeholder: &str, id: &str) -> Value {
    match body {
        Value::String(text) => text.replace(&format!("{{{placeholder}}}"), id).into(),
        Value::Array(list) => list.iter().map(|value| fill_body(value, placeholder, id)).collect(),
        Value::Object(members) => members
            .iter()
            .map(|(key, value)| (key.clone(), fill_body(value, placeholder, id)))
            .collect(),
        other => other.clone(),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const ANY: UrlPolicy = UrlPolicy {
        allow_http: false,
        public_only: false,
    };

    #[test]
    fn id_is_escaped_in_a_url() {
        let request = Request::parse("post https://a.example/users/{subject}/logout?all=true", "subject", ANY).unwrap();
        for (id, path) in [
            ("auth0|7", "/users/auth0%7C7/logout"),
            ("a/../b", "/users/a%2F..%2Fb/logout"),
            ("a?b#c&d=%2F", "/users/a%3Fb%23c%26d%3D%252F/logout"),
            ("Zoë \u{0}\"}", "/users/Zo%C3%AB%20%00%22%7D/logout"),
            ("...", "/users/.../logout"),
        ] {
            let url = request.url(&[("subject", id)], ANY).unwrap();
            assert_eq!((url.path(), url.query()), (path, Some("all=true")), "{id:?}");
        }
        for id in ["", ".", ".."] {
            request.url(&[("subject", id)], ANY).unwrap_err();
        }
        assert_eq!(request.to_string(), "POST https://a.example/users/{subject}/logout");
    }

    #[test]
    fn id_is_escaped_in_a_body() {
        let body = json!({"sub_id": {"format": "opaque", "id": "{subject}"}, "all": [true, "u:{subject}"]});
        assert_eq!(
            fill_body(&body, "subject", "\"}, {\"x\": 1"),
            json!({"sub_id": {"format": "opaque", "id": "\"}, {\"x\": 1"}, "all": [true, "u:\"}, {\"x\": 1"]})
        );
    }

    #[test]
    fn other_requests_are_refused() {
        for (text, why) in [
            ("https://a.example/x", "write a method and a URL"),
            ("GET https://a.example/x", "the method must be"),
            ("POST https://{subject}.example/x", "only in the path and the query"),
            ("POST https://a.example/{sub}", "no other placeholder"),
            ("POST https://a.example/{session}", "no other placeholder"),
            ("POST http://a.example/x", "uses http"),
            ("POST https://me:pw@a.example/x", "user name or a password"),
        ] {
            let found = Request::parse(text, "subject", ANY).unwrap_err();
            assert!(found.contains(why), "{text}: {found}");
        }
    }
}
