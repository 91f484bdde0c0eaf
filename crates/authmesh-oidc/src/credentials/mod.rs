//! Client authentication: how this service authenticates to the provider.

mod assertion;
mod signing_key;

use std::fmt;
use std::path::Path;
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use parking_lot::Mutex;
use reqwest::RequestBuilder;
use reqwest::header::{AUTHORIZATION, CONTENT_TYPE, HeaderValue};
use zeroize::Zeroizing;

use authmesh_core::proto::time::Unix;

pub use assertion::{AssertionAudience, PrivateKeyJwt};
pub use signing_key::SigningKey;

use crate::client::ClientState;
use crate::discovery::Metadata;
use crate::endpoint::Endpoint;
use crate::form;

/// An invalid credential. The error contains no part of the credential.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct CredentialError(pub(crate) String);

/// How this service authenticates to an introspection endpoint. RFC 7662 section 2.1 requires authentication, so that
/// no one can probe for valid tokens.
///
/// If you keep secrets in files, remove the line break at the end. Secrets are overwritten in memory when the last copy
/// is dropped, except for copies that the HTTP client makes for a request. `Debug` shows only the method and the
/// client ID.
#[derive(Clone)]
pub struct ClientAuth(AuthMethod);

#[derive(Clone)]
enum AuthMethod {
    None,
    Basic { client_id: String, secret: Secret },
    Post { client_id: String, secret: Secret },
    PrivateKeyJwt(PrivateKeyJwt),
    Bearer { name: String, token: Secret },
}

#[derive(Clone)]
struct Secret(Arc<Zeroizing<String>>);

impl Secret {
    /// `label` names the secret in errors.
    fn new(label: &str, text: String) -> Result<Self, CredentialError> {
        // Wrap the secret before the check, so that an invalid secret is zeroized too.
        let text = Zeroizing::new(text);
        validate(label, &text)?;
        Ok(Self(Arc::new(text)))
    }
}

/// The parts of a request that authenticate the client.
pub(crate) struct Credentials {
    pub(crate) authorization: Option<HeaderValue>,
    pub(crate) form: Vec<(&'static str, Zeroizing<String>)>,
}

impl Credentials {
    /// Builds an authenticated POST request with `fields` as its form.
    pub(crate) fn post<'a>(
        &'a self,
        http: &ClientState,
        endpoint: &Endpoint,
        mut fields: Vec<(&'a str, &'a str)>,
    ) -> RequestBuilder {
        fields.extend(self.form.iter().map(|(name, value)| (*name, value.as_str())));
        let content_type = HeaderValue::from_static("application/x-www-form-urlencoded");
        let request = http
            .client()
            .post(endpoint.url.clone())
            .header(CONTENT_TYPE, content_type)
            .body(form::body(&fields).as_bytes().to_vec());
        match &self.authorization {
            Some(authorization) => request.header(AUTHORIZATION, authorization.clone()),
            None => request,
        }
    }
}

impl ClientAuth {
    /// No credentials, for an endpoint that only a private network can reach, such as the admin API of Ory Hydra.
    #[must_use]
    pub const fn none() -> Self {
        Self(AuthMethod::None)
    }

    pub(crate) const fn is_none(&self) -> bool {
        matches!(self.0, AuthMethod::None)
    }

    /// `client_secret_basic`: client ID and secret in the header `Authorization`, both form-urlencoded as RFC 6749
    /// section 2.3.1 requires.
    ///
    /// # Errors
    /// [`CredentialError`] when one is empty or contains a control character, such as the line break at the end of a
    /// file.
    pub fn client_secret_basic(
        client_id: impl Into<String>,
        secret: impl Into<String>,
    ) -> Result<Self, CredentialError> {
        let client_id = validated("the client id", client_id.into())?;
        let secret = Secret::new("the client secret", secret.into())?;
        Ok(Self(AuthMethod::Basic { client_id, secret }))
    }

    /// `client_secret_post`: client ID and secret in the body. RFC 6749 section 2.3.1 recommends `client_secret_basic`
    /// instead.
    ///
    /// # Errors
    /// As [`client_secret_basic`](Self::client_secret_basic).
    pub fn client_secret_post(
        client_id: impl Into<String>,
        secret: impl Into<String>,
    ) -> Result<Self, CredentialError> {
        let client_id = validated("the client id", client_id.into())?;
        let secret = Secret::new("the client secret", secret.into())?;
        Ok(Self(AuthMethod::Post { client_id, secret }))
    }

    /// `private_key_jwt`: a signed JWT for each request (RFC 7523 section 2.2). No secret leaves the process.
    #[must_use]
    pub fn private_key_jwt(assertion: PrivateKeyJwt) -> Self {
        Self(AuthMethod::PrivateKeyJwt(assertion))
    }

    /// A bearer token for this service (RFC 6750). `name` takes the place of a client ID in `Debug` and in the prefix
    /// of cache keys ([`TokenSource::identity`](authmesh_core::ports::TokenSource::identity)). It is not sent.
    ///
    /// # Errors
    /// As [`client_secret_basic`](Self::client_secret_basic).
    pub fn bearer(name: impl Into<String>, token: impl Into<String>) -> Result<Self, CredentialError> {
        let name = validated("the name of the bearer", name.into())?;
        let token = Secret::new("the bearer token", token.into())?;
        if !is_bearer_token(&token.0) {
            return Err(CredentialError(
                "the bearer token contains characters other than visible ASCII".to_owned(),
            ));
        }
        Ok(Self(AuthMethod::Bearer { name, token }))
    }

    pub(crate) fn client_id(&self) -> Option<&str> {
        match &self.0 {
            AuthMethod::Basic { client_id, .. } | AuthMethod::Post { client_id, .. } => Some(client_id),
            AuthMethod::PrivateKeyJwt(assertion) => Some(assertion.client_id()),
            AuthMethod::None | AuthMethod::Bearer { .. } => None,
        }
    }

    /// The name of this service: the client ID, or the name given to the bearer token.
    pub(crate) fn name(&self) -> &str {
        match &self.0 {
            AuthMethod::Bearer { name, .. } => name,
            _ => self.client_id().unwrap_or_default(),
        }
    }

    /// The name in the registry of token endpoint authentication methods (RFC 7591 section 4.2).
    pub(crate) fn method(&self) -> &'static str {
        match &self.0 {
            AuthMethod::None => "none",
            AuthMethod::Basic { .. } => "client_secret_basic",
            AuthMethod::Post { .. } => "client_secret_post",
            AuthMethod::PrivateKeyJwt(_) => "private_key_jwt",
            AuthMethod::Bearer { .. } => "bearer",
        }
    }

    /// A sentence to append to the advice about rejected credentials. Empty unless encoding changes them.
    pub(crate) fn encoding_advice(&self) -> &'static str {
        let is_changed = |text: &str| form::encode(text).as_str() != text;
        match &self.0 {
            AuthMethod::Basic { client_id, secret } if is_changed(client_id) || is_changed(&secret.0) => {
                ". If the credentials are correct, the provider may not decode their special characters, which \
                 client_secret_basic percent-encodes: set auth_method = \"client_secret_post\""
            }
            _ => "",
        }
    }

    pub(crate) fn needs_discovery(&self) -> bool {
        matches!(&self.0, AuthMethod::PrivateKeyJwt(assertion) if assertion.needs_discovery())
    }

    /// Builds the credentials for one request. `issuer` and its discovery `metadata` are `None` without discovery.
    pub(crate) fn credentials(
        &self,
        issuer: Option<&str>,
        metadata: Option<&Metadata>,
        now: Unix,
    ) -> Result<Credentials, CredentialError> {
        let (authorization, form) = match &self.0 {
            AuthMethod::None => (None, Vec::new()),
            AuthMethod::Basic { client_id, secret } => {
                let mut pair = form::encode(client_id);
                pair.push(':');
                pair.push_str(&form::encode(&secret.0));
                let encoded = Zeroizing::new(STANDARD.encode(pair.as_bytes()));
                (Some(authorization_header("Basic", &encoded)?), Vec::new())
            }
            AuthMethod::Post { client_id, secret } => {
                let client_id = Zeroizing::new(client_id.clone());
                let secret = (*secret.0).clone();
                (None, vec![("client_id", client_id), ("client_secret", secret)])
            }
            AuthMethod::PrivateKeyJwt(assertion) => (None, assertion.form_fields(issuer, metadata, now)?),
            AuthMethod::Bearer { token, .. } => (Some(authorization_header("Bearer", &token.0)?), Vec::new()),
        };
        Ok(Credentials { authorization, form })
    }
}

impl fmt::Debug for ClientAuth {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ClientAuth")
            .field("method", &self.method())
            .field("name", &self.name())
            .finish_non_exhaustive()
    }
}

/// The last valid token read from a file. It is used while the file is unreadable or invalid.
#[derive(Default)]
pub(crate) struct TokenFileCache(Mutex<Option<Zeroizing<String>>>);

impl TokenFileCache {
    /// Reads the token from the file, or falls back to the last valid token.
    pub(crate) fn read(
        &self,
        path: &Path,
        parse: impl FnOnce(&str) -> Result<String, String>,
    ) -> Result<Zeroizing<String>, String> {
        let text = std::fs::read_to_string(path).map(Zeroizing::new);
        let result = text.map_err(|error| error.to_string()).and_then(|text| parse(&text));
        let mut last_token = self.0.lock();
        match (result, &*last_token) {
            (Ok(token), _) => Ok(last_token.insert(Zeroizing::new(token)).clone()),
            (Err(why), Some(last_token)) => {
                tracing::warn!(file = %path.display(), why, "cannot read the token file; using the previous token");
                Ok(last_token.clone())
            }
            (Err(why), None) => Err(why),
        }
    }
}

/// Whether `text` could be a bearer token. Accepts all visible ASCII, which is more than RFC 6750 section 2.1 allows.
pub(crate) fn is_bearer_token(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_graphic())
}

/// Builds an `Authorization` value that `Debug` hides, and that HTTP/2 does not store in its header table.
pub(crate) fn authorization_header(scheme: &str, credential: &str) -> Result<HeaderValue, CredentialError> {
    let text = Zeroizing::new(format!("{scheme} {credential}"));
    let mut value = HeaderValue::from_bytes(text.as_bytes())
        .map_err(|_| CredentialError("the credential contains characters that are invalid in a header".to_owned()))?;
    value.set_sensitive(true);
    Ok(value)
}

fn validated(label: &str, text: String) -> Result<String, CredentialError> {
    validate(label, &text)?;
    Ok(text)
}

fn validate(label: &str, text: &str) -> Result<(), CredentialError> {
    if text.is_empty() {
        return Err(CredentialError(format!("{label} is empty")));
    }
    if text.chars().any(char::is_control) {
        return Err(CredentialError(format!(
            "{label} contains a control character. If it comes from a file, remove the line break at the end"
        )));
    }
    Ok(())
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn basic_encodes_client_id_and_secret() {
        // RFC 6749 section 2.3.1 and appendix B: a colon must not end the client ID, and %, + and non-ASCII must
        // survive.
        let auth = ClientAuth::client_secret_basic("a:b c", "p%+\u{fc}&=").unwrap();
        let credentials = auth.credentials(None, None, 0).unwrap();
        let value = credentials.authorization.unwrap();
        assert!(value.is_sensitive());
        let encoded = value.to_str().unwrap().strip_prefix("Basic ").unwrap();
        let pair = String::from_utf8(STANDARD.decode(encoded).unwrap()).unwrap();
        assert_eq!(pair, "a%3Ab+c:p%25%2B%C3%BC%26%3D");
        assert!(credentials.form.is_empty());
    }

    #[test]
    fn debug_output_hides_secrets() {
        for auth in [
            ClientAuth::client_secret_basic("app", "hunter2").unwrap(),
            ClientAuth::client_secret_post("app", "hunter2").unwrap(),
            ClientAuth::bearer("app", "hunter2").unwrap(),
        ] {
            let shown = format!("{auth:?} {:?}", auth.credentials(None, None, 0).unwrap().authorization);
            assert!(shown.contains("app"), "{shown}");
            assert!(!shown.contains("hunter2"), "{shown}");
            assert!(!shown.contains(&STANDARD.encode("app:hunter2")), "{shown}");
        }
    }

    #[test]
    fn an_unusable_new_token_leaves_the_former_in_use() {
        let folder = tempfile::tempdir().unwrap();
        let token = TokenFileCache::default();
        let path = folder.path().join("token");
        let read = || token.read(&path, authmesh_core::internal::text::token);
        read().unwrap_err();
        for (text, used) in [("one\n", "one"), ("", "one"), ("two", "two")] {
            std::fs::write(&path, text).unwrap();
            assert_eq!(read().unwrap().as_str(), used);
        }
    }

    #[test]
    fn a_line_break_at_the_end_is_refused() {
        for bad in ["", "secret\n", "se\u{0}cret"] {
            let error = ClientAuth::client_secret_basic("app", bad).unwrap_err();
            assert!(error.to_string().starts_with("the client secret"), "{error}");
            assert!(!error.to_string().contains("cret\n"));
            ClientAuth::client_secret_post(bad, "s").unwrap_err();
            ClientAuth::bearer("app", bad).unwrap_err();
        }
        ClientAuth::bearer("app", "t\u{fc}r").unwrap_err();
    }
}
