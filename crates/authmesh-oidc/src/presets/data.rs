//! The schema of the TOML files that define the presets. In their templates, a parameter such as `{tenant}` is replaced
//! with the value that the user has configured.

use std::collections::BTreeMap;

use serde::Deserialize;

use super::parameter::ParameterKind;
use crate::sign_out::ListSettings;

pub(super) const FILES: [(&str, &str); 15] = [
    ("oidc", include_str!("../../presets/oidc.toml")),
    ("auth0", include_str!("../../presets/auth0.toml")),
    ("okta", include_str!("../../presets/okta.toml")),
    ("keycloak", include_str!("../../presets/keycloak.toml")),
    ("entra", include_str!("../../presets/entra.toml")),
    ("entra-v1", include_str!("../../presets/entra-v1.toml")),
    ("google", include_str!("../../presets/google.toml")),
    ("cognito", include_str!("../../presets/cognito.toml")),
    ("clerk", include_str!("../../presets/clerk.toml")),
    ("frontegg", include_str!("../../presets/frontegg.toml")),
    ("hydra", include_str!("../../presets/hydra.toml")),
    ("supabase", include_str!("../../presets/supabase.toml")),
    ("workos", include_str!("../../presets/workos.toml")),
    ("github-actions", include_str!("../../presets/github-actions.toml")),
    ("kubernetes", include_str!("../../presets/kubernetes.toml")),
];

#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct PresetFile {
    pub(super) title: String,
    pub(super) about: String,
    /// The pages of the provider's documentation on which the preset is based.
    pub(super) docs: Vec<String>,
    /// `iss`, with parameters in braces.
    pub(super) issuer: String,
    /// Tells users which value to use as the audience at this provider.
    pub(super) audience: String,
    /// An example, if the provider's audiences have a special format.
    pub(super) audience_example: Option<String>,
    #[serde(default)]
    pub(super) note: String,
    /// Whether one configuration can cover all tenants.
    #[serde(default)]
    pub(super) multi_tenant: bool,
    #[serde(default)]
    pub(super) parameters: BTreeMap<String, Parameter>,
    #[serde(default)]
    pub(super) keys: KeyUrls,
    /// `None` if the provider offers no verifier.
    pub(super) verifier: Option<ProviderVerifier>,
    pub(super) tokens: TokenRules,
    #[serde(default)]
    pub(super) logout: LogoutSettings,
    pub(super) sign_out: Option<SignOutRequests>,
    #[serde(default)]
    pub(super) introspection: IntrospectionSettings,
}

/// The provider's own library or program for verifying its tokens.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct ProviderVerifier {
    /// Its name, and the version that the preset was compared with.
    pub name: String,
    /// Where to find it.
    pub url: String,
    /// The checks that it makes by default, and that the preset does not make.
    pub further_checks: String,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct IntrospectionSettings {
    /// The endpoint, if it belongs to the provider's admin API and the discovery document does not list it.
    pub(super) url: Option<String>,
    /// Whether the endpoint reports a token as active to every caller, whatever the token's audience.
    #[serde(default)]
    pub(super) ignores_audience: bool,
}

#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Parameter {
    pub(super) kind: ParameterKind,
    pub(super) about: String,
    pub(super) example: String,
    /// The required prefix of the value, with other parameters in braces.
    pub(super) starts_with: Option<String>,
    /// The value if it is not set, with other parameters in braces.
    pub(super) default: Option<String>,
}

/// Where to find the JWKS. If neither URL is set, discovery uses the standard URLs.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct KeyUrls {
    /// The URL of the JWKS.
    pub(super) url: Option<String>,
    /// The URL of the discovery document.
    pub(super) metadata: Option<String>,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct LogoutSettings {
    /// Whether access tokens lack a session ID, so that a logout must revoke the whole subject.
    #[serde(default)]
    pub(super) whole_subject: bool,
    /// Whether logout tokens lack `exp`.
    #[serde(default)]
    pub(super) without_expiry: bool,
}

/// The requests to the provider's API that terminate a user's sessions, with parameters in braces.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct SignOutRequests {
    /// The credentials and permissions that these requests need.
    pub(super) needs: String,
    /// Whether the API may be called without credentials.
    #[serde(default)]
    pub(super) credentials_optional: bool,
    /// The requests that end all sessions of a user.
    #[serde(default)]
    pub(super) subject: Vec<String>,
    /// The requests that end one session.
    #[serde(default)]
    pub(super) session: Vec<String>,
    /// The JSON body of the requests in `session`. It has no parameters.
    pub(super) session_body: Option<String>,
    /// Whether the refresh tokens of a session outlive the requests in `session`.
    #[serde(default)]
    pub(super) session_keeps_refresh_tokens: bool,
    /// Whether a refresh in flight can restore a terminated session. The requests in `session` must then fail with 404
    /// for a session that is gone, and the first of `lists` must have the sessions that `subject` terminates.
    #[serde(default)]
    pub(super) sessions_can_return: bool,
    /// The requests that list a user's sessions.
    #[serde(default)]
    pub(super) lists: Vec<ListSettings>,
    /// The token endpoint for these requests (client credentials grant). `scope` and `audience` are sent to it.
    pub(super) token_url: Option<String>,
    pub(super) scope: Option<String>,
    pub(super) audience: Option<String>,
    /// How long the provider may keep issuing tokens after a sign-out.
    #[serde(default)]
    pub(super) settles_seconds: u64,
    /// The claim with the user ID for these requests, if it is not `sub`.
    pub(super) user: Option<String>,
    /// Whether all user IDs of the API are UUIDs.
    #[serde(default)]
    pub(super) user_is_uuid: bool,
}

#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct TokenRules {
    /// The allowed signature algorithms. An empty list allows all.
    #[serde(default)]
    pub(super) algorithms: Vec<String>,
    /// The allowed `typ` headers. An empty list selects the default of [`Rules::types`](authmesh_core::Rules::types).
    #[serde(default)]
    pub(super) types: Vec<String>,
    /// The claims that every token must have.
    #[serde(default)]
    pub(super) required: Vec<String>,
    /// Further [claim rules](authmesh_core::Rules::claim_rule).
    #[serde(default)]
    pub(super) rules: Vec<String>,
    /// Claims and their allowed values, with parameters in braces.
    #[serde(default)]
    pub(super) exact: BTreeMap<String, Vec<String>>,
    /// The claim that holds the audience, if it is not `aud`.
    pub(super) audience_claim: Option<String>,
    /// See [`Rules::check_resource`](authmesh_core::Rules::check_resource).
    #[serde(default)]
    pub(super) check_resource: bool,
    /// Whether tokens without an audience are accepted.
    #[serde(default)]
    pub(super) audience_optional: bool,
    /// Provider-independent names for claims, such as `roles`, each with the JSON pointer to the claim.
    #[serde(default)]
    pub(super) claims: BTreeMap<String, String>,
    /// A second claim with the user's ID: see [`Rules::also_subject`](authmesh_core::Rules::also_subject).
    pub(super) also_subject: Option<String>,
    pub(super) leeway_seconds: Option<u64>,
    pub(super) max_lifetime_seconds: Option<u64>,
    /// Explains to users why the preset has these token requirements.
    pub(super) why: String,
}
