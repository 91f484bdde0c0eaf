//! Parses and checks an issuer's metadata: its discovery document.

use serde_json::{Map, Value};

use authmesh_core::jose::json;
use authmesh_core::ports::UpstreamError;

use crate::endpoint::{Endpoint, UrlPolicy};
use crate::failure::{quoted, quoted_url, response_error};

/// The endpoints of RFC 8414 section 2, and userinfo (OpenID Connect Discovery 1.0 section 3).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum EndpointKind {
    JwksUri,
    Introspection,
    UserInfo,
    Token,
}

impl EndpointKind {
    fn member_name(self) -> &'static str {
        match self {
            Self::JwksUri => "jwks_uri",
            Self::Introspection => "introspection_endpoint",
            Self::UserInfo => "userinfo_endpoint",
            Self::Token => "token_endpoint",
        }
    }

    /// The endpoint's name in error messages.
    pub(super) fn title(self) -> &'static str {
        match self {
            Self::JwksUri => "JWKS",
            Self::Introspection => "introspection endpoint",
            Self::UserInfo => "userinfo endpoint",
            Self::Token => "token endpoint",
        }
    }
}

/// The relevant members of a discovery document (OpenID Connect Discovery 1.0 or RFC 8414) whose issuer was checked.
#[derive(Debug, Clone)]
pub(crate) struct Metadata {
    document_url: Endpoint,
    policy: UrlPolicy,
    /// The document's issuer, if it differs from the configured one by a trailing slash.
    pub(super) other_issuer_name: Option<String>,
    /// Not validated here, so that an invalid member fails only the requests that need it.
    members: Map<String, Value>,
}

const RETAINED_MEMBERS: [&str; 6] = [
    "jwks_uri",
    "introspection_endpoint",
    "userinfo_endpoint",
    "token_endpoint",
    AUTH_METHODS,
    SIGNING_ALGORITHMS,
];

const AUTH_METHODS: &str = "introspection_endpoint_auth_methods_supported";
const SIGNING_ALGORITHMS: &str = "introspection_signing_alg_values_supported";

impl Metadata {
    /// Parses the document of `issuer`, which was found at `location`.
    pub(crate) fn parse(
        body: &[u8],
        issuer: &str,
        location: &Endpoint,
        policy: UrlPolicy,
    ) -> Result<Self, UpstreamError> {
        let rejection = |reason: &str| {
            response_error(format!(
                "the response from {location} is not a discovery document: {reason}. It must be a JSON object with the strings \
                 issuer and jwks_uri"
            ))
        };
        // The parser's errors quote nothing from the document, so they are safe to show.
        let mut members = json::parse_object(&json::to_utf8(body)).map_err(|error| rejection(&error.to_string()))?;
        // Some servers write `null` or an empty string for endpoints that they do not have.
        members.retain(|_, value| !value.is_null() && value.as_str() != Some(""));

        let document_issuer = match members.get("issuer") {
            Some(Value::String(document_issuer)) => document_issuer,
            Some(_) => return Err(rejection("issuer is not a string")),
            None => return Err(rejection("it has no issuer")),
        };
        if without_slash(document_issuer) != without_slash(issuer) {
            return Err(response_error(format!(
                "the discovery document at {location} belongs to the issuer {}, not to {}, so its keys must not be trusted. \
                 Configure the issuer exactly as it appears in its discovery document and its tokens",
                quoted_url(document_issuer),
                quoted(issuer)
            )));
        }
        let other_issuer_name = (document_issuer != issuer).then(|| document_issuer.clone());
        members.retain(|name, _| RETAINED_MEMBERS.contains(&name.as_str()));
        Ok(Self {
            document_url: location.clone(),
            policy,
            other_issuer_name,
            members,
        })
    }

    pub(crate) fn endpoint(&self, kind: EndpointKind) -> Result<Endpoint, UpstreamError> {
        let location = &self.document_url;
        let name = kind.member_name();
        let url = match self.members.get(name) {
            Some(Value::String(url)) => url,
            value => {
                let problem = match value {
                    Some(_) => format!("has a {name} that is not a string"),
                    None => format!("has no {name}"),
                };
                let is_required = kind == EndpointKind::JwksUri;
                let caveat = if is_required { "" } else { ", if there is one" };
                return Err(response_error(format!(
                    "the discovery document at {location} {problem}. Configure the address of the {} directly{caveat}",
                    kind.title()
                )));
            }
        };
        Endpoint::parse(url, self.policy)
            .map_err(|error| response_error(format!("the {name} in the discovery document at {location} {error}")))
    }

    /// The token endpoint, as the audience of client assertions.
    pub(crate) fn token_endpoint(&self) -> Option<&str> {
        self.members.get("token_endpoint")?.as_str()
    }

    /// Whether the introspection endpoint supports this authentication method. `true` if the document has no list.
    pub(crate) fn supports_auth_method(&self, method: &str) -> bool {
        match self.members.get(AUTH_METHODS) {
            Some(Value::Array(methods)) => methods.iter().any(|supported| supported == method),
            _ => true,
        }
    }

    /// Whether the introspection endpoint may sign its responses (RFC 9701 section 7). Only an empty list says that it
    /// does not.
    pub(crate) fn supports_signed_introspection(&self) -> bool {
        !matches!(self.members.get(SIGNING_ALGORITHMS), Some(Value::Array(algorithms)) if algorithms.is_empty())
    }
}

/// An issuer identifier without a trailing slash.
///
/// The standards require equal names, byte for byte (OpenID Connect Discovery 1.0 section 4.3, RFC 8414 section 3.3),
/// so that no issuer provides keys for another. A trailing slash is harmless: the standards remove it before they
/// append the well-known part, so both spellings lead to the same document. For tokens the exact name matters, because
/// revocations depend on it.
fn without_slash(issuer: &str) -> &str {
    issuer.strip_suffix('/').unwrap_or(issuer)
}

#[cfg(test)]
mod tests {
    use authmesh_core::ports::UpstreamFault;

    use super::*;

    fn metadata(body: &str) -> Result<Metadata, UpstreamError> {
        let location = Endpoint::parse(
            "https://a.example/.well-known/openid-configuration",
            UrlPolicy::default(),
        )
        .unwrap();
        Metadata::parse(body.as_bytes(), "https://a.example", &location, UrlPolicy::default())
    }

    fn read(body: &str) -> Result<Endpoint, UpstreamError> {
        metadata(body)?.endpoint(EndpointKind::JwksUri)
    }

    #[test]
    fn only_a_document_of_the_configured_issuer_is_accepted() {
        let of = |issuer: &str| {
            read(&format!(
                r#"{{"issuer":"{issuer}","jwks_uri":"https://a.example/jwks"}}"#
            ))
        };
        assert_eq!(of("https://a.example").unwrap().url.as_str(), "https://a.example/jwks");
        for other in ["https://b.example", "https://A.example", "https://a.example:443"] {
            let error = of(other).unwrap_err();
            assert_eq!(error.fault, UpstreamFault::InvalidResponse);
            assert!(error.what.contains("must not be trusted"), "{other}: {}", error.what);
        }
        assert!(of("").unwrap_err().what.contains("has no issuer"));
        // Both spellings have the same document.
        assert!(of("https://a.example/").is_ok());
        assert!(of("https://a.example//").is_err());
        let hidden = of("https://user:secret@b.example").unwrap_err();
        assert!(!hidden.what.contains("secret"), "{}", hidden.what);
    }

    #[test]
    fn invalid_document_is_rejected_and_not_echoed() {
        for (body, word) in [
            ("", "not a discovery document"),
            ("[]", "not a discovery document"),
            (
                r#"{"issuer":"https://a.example","issuer":"https://a.example"}"#,
                "not a discovery document",
            ),
            (r#"{"issuer":{"secret":1}}"#, "not a discovery document"),
            (r#"{"issuer":null}"#, "has no issuer"),
            (
                r#"{"issuer":"https://a.example","jwks_uri":{"secret":1}}"#,
                "jwks_uri that is not a string",
            ),
            (r#"{"issuer":"https://a.example"}"#, "has no jwks_uri"),
            (
                r#"{"issuer":"https://a.example","jwks_uri":"http://a.example/jwks"}"#,
                "uses http",
            ),
            (
                r#"{"issuer":"https://a.example","jwks_uri":"https://u:secret@a.example/"}"#,
                "password",
            ),
            (r#"{"issuer":"https://a.example","jwks_uri":"/jwks"}"#, "is not a URL"),
        ] {
            let error = read(body).unwrap_err();
            assert_eq!(error.fault, UpstreamFault::InvalidResponse);
            assert!(error.what.contains(word), "{body}: {}", error.what);
            assert!(!error.what.contains("secret"), "{}", error.what);
        }
    }

    #[test]
    fn a_forbidden_endpoint_does_not_affect_others() {
        let document = metadata(
            r#"{"issuer":"https://a.example","jwks_uri":"https://a.example/jwks",
                "introspection_endpoint":"http://a.example/introspect","token_endpoint":"https://a.example/token"}"#,
        )
        .unwrap();
        assert!(document.endpoint(EndpointKind::JwksUri).is_ok());
        assert_eq!(document.token_endpoint(), Some("https://a.example/token"));
        let rejection = document.endpoint(EndpointKind::Introspection).unwrap_err();
        assert!(rejection.what.contains("introspection_endpoint"), "{}", rejection.what);
        let absent = document.endpoint(EndpointKind::UserInfo).unwrap_err();
        assert!(absent.what.contains("has no userinfo_endpoint"), "{}", absent.what);
    }

    #[test]
    fn without_a_list_every_method_counts_as_supported() {
        let with = |more: &str| metadata(&format!(r#"{{"issuer":"https://a.example"{more}}}"#));
        let silent = with("").unwrap();
        assert!(silent.supports_auth_method("private_key_jwt"));
        assert!(silent.supports_signed_introspection());
        let explicit = with(
            r#","introspection_endpoint_auth_methods_supported":["client_secret_basic"],"introspection_signing_alg_values_supported":[]"#,
        )
        .unwrap();
        assert!(explicit.supports_auth_method("client_secret_basic"));
        assert!(!explicit.supports_auth_method("private_key_jwt"));
        assert!(!explicit.supports_signed_introspection());
        with(r#","other":{"twice":1,"twice":2}"#).unwrap_err();
    }

    #[test]
    fn an_invalid_member_counts_as_absent() {
        for odd in ["null", "\"\"", "7", "[]", "{}", "false", "[null]"] {
            for name in RETAINED_MEMBERS
                .iter()
                .skip(1)
                .chain(&["registration_endpoint", "scopes_supported"])
            {
                let body = format!(
                    "\u{feff}{{\"issuer\":\"https://a.example\",\"jwks_uri\":\"https://a.example/jwks\",\"{name}\":{odd}}}"
                );
                let document = metadata(&body).unwrap();
                assert!(document.endpoint(EndpointKind::JwksUri).is_ok(), "{body}");
                assert!(document.endpoint(EndpointKind::Introspection).is_err(), "{body}");
                assert_eq!(document.token_endpoint().filter(|url| !url.is_empty()), None, "{body}");
            }
        }
    }
}
