//! The confirmation claim of a token, `cnf` (RFC 7800).

use std::fmt;

use serde_json::{Map, Value};

use crate::base::error::VerifyError;
use crate::jose::base64url;

/// The key, the client certificate, or both, that a token is bound to. The sender must prove possession of each.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub struct Binding {
    jkt: Option<[u8; 32]>,
    x5t_s256: Option<[u8; 32]>,
}

impl Binding {
    /// The SHA-256 thumbprint of the key whose owner may use the token (`jkt`, RFC 9449 section 6.1).
    #[must_use]
    pub const fn jkt(&self) -> Option<&[u8; 32]> {
        self.jkt.as_ref()
    }

    /// SHA-256 of the client certificate (DER) whose owner may use the token (`x5t#S256`, RFC 8705 section 3.1).
    #[must_use]
    pub const fn x5t_s256(&self) -> Option<&[u8; 32]> {
        self.x5t_s256.as_ref()
    }

    /// Reads `cnf`. `None`: it is absent or `null`.
    ///
    /// Ignores unknown members beside a supported one (RFC 7800 section 3.1). Without a supported member, the token is
    /// bound in a way that this node cannot check, which is an error.
    pub(crate) fn from_claims(claims: &Map<String, Value>) -> Result<Option<Self>, VerifyError> {
        let members = match claims.get("cnf") {
            None | Some(Value::Null) => return Ok(None),
            Some(Value::Object(members)) => members,
            Some(_) => return Err(VerifyError::UnsupportedBinding("cnf is not an object")),
        };
        let mut binding = Self {
            jkt: None,
            x5t_s256: None,
        };
        for (name, value) in members {
            let field = match name.as_str() {
                "jkt" => &mut binding.jkt,
                "x5t#S256" => &mut binding.x5t_s256,
                _ => continue,
            };
            let thumbprint = value
                .as_str()
                .and_then(|text| base64url::decode(text.as_bytes()))
                .and_then(|bytes| <[u8; 32]>::try_from(bytes).ok());
            *field = Some(thumbprint.ok_or(VerifyError::UnsupportedBinding("cnf has an invalid thumbprint"))?);
        }
        if binding.jkt.is_none() && binding.x5t_s256.is_none() {
            return Err(VerifyError::UnsupportedBinding("cnf has neither jkt nor x5t#S256"));
        }
        Ok(Some(binding))
    }

    /// Merges a token's bindings from two trusted sources, which must not contradict each other.
    pub(crate) fn merge(first: Option<Self>, second: Option<Self>) -> Result<Option<Self>, VerifyError> {
        match (first, second) {
            (Some(first), Some(second)) if first != second => Err(VerifyError::UnsupportedBinding(
                "the provider's response and the token specify different keys",
            )),
            (first, second) => Ok(first.or(second)),
        }
    }
}

impl fmt::Debug for Binding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let encode = |thumbprint: &[u8; 32]| base64url::encode(thumbprint);
        f.debug_struct("Binding")
            .field("jkt", &self.jkt.as_ref().map(encode))
            .field("x5t_s256", &self.x5t_s256.as_ref().map(encode))
            .finish()
    }
}
