//! The types of single settings in the typed configuration.

use std::collections::BTreeMap;

use authmesh_oidc::presets::{self, PresetError, Provider};

use crate::config::base::rules;
use crate::config::engine::value::{FromValue, Value};

/// A client, and an audience whose tokens the client may introspect.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Client {
    /// The client ID.
    pub name: String,
    pub audience: String,
}

impl Client {
    /// Parses `NAME=AUDIENCE`, or `NAME` for a client whose audience has the same name.
    pub(crate) fn parse(text: &str) -> Self {
        let (name, audience) = text.split_once('=').unwrap_or((text, text));
        Self {
            name: name.to_owned(),
            audience: audience.to_owned(),
        }
    }
}

impl FromValue for Vec<Client> {
    fn from_value(value: Option<Value>) -> Option<Self> {
        match value? {
            Value::List(items) => Some(items.iter().map(|word| Client::parse(word)).collect()),
            _ => None,
        }
    }
}

/// The name and the parameters of a preset.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct IssuerPreset {
    /// The name, one of [`presets::names`].
    pub name: String,
    pub parameters: BTreeMap<String, String>,
}

impl IssuerPreset {
    /// Expands the preset into the provider's URLs and token rules. With empty `audiences`, any audience is accepted.
    ///
    /// # Errors
    /// If the name or a parameter is invalid, which cannot happen in a configuration that has loaded successfully.
    pub fn provider(&self, audiences: &[String]) -> Result<Provider, PresetError> {
        let mut preset = presets::Preset::named(&self.name)?;
        for (parameter, value) in &self.parameters {
            preset = preset.with(parameter, value)?;
        }
        if audiences.is_empty() {
            preset = preset.danger_any_audience();
        }
        audiences.iter().fold(preset, presets::Preset::audience).build()
    }
}

/// One memory limit for both cached tokens and the user's own cached data.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CacheMemory(pub authmesh_core::CacheMemory);

impl FromValue for CacheMemory {
    fn from_value(value: Option<Value>) -> Option<Self> {
        let Value::Text(text) = value? else { return None };
        rules::parse_cache_memory(&text).ok().map(Self)
    }
}

/// Declares an enum together with the keyword that selects each variant.
macro_rules! choice {
    ($(#[$meta:meta])* $name:ident { $($(#[$variant_meta:meta])* $variant:ident = $word:literal,)+ }) => {
        $(#[$meta])*
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub enum $name {
            $($(#[$variant_meta])* $variant,)+
        }

        impl $name {
            pub(crate) const KEYWORDS: &'static [&'static str] = &[$($word),+];
        }

        impl FromValue for $name {
            fn from_value(value: Option<Value>) -> Option<Self> {
                match value? {
                    Value::Text(word) => match word.as_str() {
                        $($word => Some(Self::$variant),)+
                        _ => None,
                    },
                    _ => None,
                }
            }
        }
    };
}

choice! {
    /// The algorithm of new signing keys.
    SigningAlgorithm {
        /// ECDSA with P-256.
        Es256 = "ES256",
        /// RSA with SHA-256.
        Rs256 = "RS256",
        /// Ed25519.
        EdDsa = "EdDSA",
    }
}

choice! {
    /// Whether a route requires a token.
    Access {
        Authenticated = "authenticated",
        /// All requests are allowed, and tokens are ignored.
        Public = "public",
    }
}

choice! {
    /// How an issuer's tokens are checked.
    Validate {
        /// The node checks their signature.
        Signature = "signature",
        /// The issuer validates them by introspection (RFC 7662).
        Introspection = "introspection",
        /// The userinfo endpoint of the issuer validates them.
        Userinfo = "userinfo",
    }
}

choice! {
    /// How the provider confirms that a token with a valid signature is still active.
    Recheck {
        Off = "off",
        Introspection = "introspection",
        Userinfo = "userinfo",
    }
}

impl Validate {
    /// Which endpoint of the provider the node calls: the one that validates tokens, or else the one of `recheck`.
    /// Returns `Signature` if the node calls none.
    pub(crate) const fn or_recheck(self, recheck: Recheck) -> Self {
        match (self, recheck) {
            (Self::Signature, Recheck::Introspection) => Self::Introspection,
            (Self::Signature, Recheck::Userinfo) => Self::Userinfo,
            _ => self,
        }
    }
}

choice! {
    /// What a logout token revokes if it contains both a session ID and a subject.
    LogoutCovers {
        Session = "session",
        /// All sessions of the subject.
        Subject = "subject",
    }
}

choice! {
    /// How the secret of an application's own tokens is written.
    SecretEncoding {
        Text = "text",
        Base64 = "base64",
    }
}

impl From<SecretEncoding> for authmesh_core::SecretEncoding {
    fn from(encoding: SecretEncoding) -> Self {
        match encoding {
            SecretEncoding::Text => Self::Text,
            SecretEncoding::Base64 => Self::Base64,
        }
    }
}

choice! {
    /// How a client secret is sent (RFC 6749 section 2.3.1).
    AuthMethod {
        /// In the `Authorization` header.
        Basic = "client_secret_basic",
        /// In the body.
        Post = "client_secret_post",
    }
}

choice! {
    /// Minimum level of log messages.
    Level {
        /// Failures that need attention.
        Error = "error",
        /// Situations that may lead to a failure.
        Warn = "warn",
        Info = "info",
        /// Details for developers.
        Debug = "debug",
        Trace = "trace",
    }
}

choice! {
    /// Format of log messages.
    LogFormat {
        Text = "text",
        /// One JSON object per line.
        Json = "json",
    }
}
