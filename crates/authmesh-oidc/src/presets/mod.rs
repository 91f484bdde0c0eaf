//! A *preset* holds the built-in settings for a common provider, so that you supply only your tenant and audience.
//!
//! Presets are data, so that people who know a provider can review them without knowing Rust.
//!
//! ```
//! use authmesh_oidc::{HttpClient, presets};
//!
//! # fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let http = HttpClient::new()?;
//! let provider = presets::auth0("acme.eu.auth0.com")?.audience("https://orders.example.com").build()?;
//! assert_eq!(provider.issuer, "https://acme.eu.auth0.com/");
//! let keys = provider.key_source(&http)?;
//! // AuthMesh::builder().issuer(provider.issuer, Arc::new(keys), provider.rules)
//! # Ok(())
//! # }
//! ```
//!
//! Each preset is a data file, based on the provider's documentation, to which it links. To select a preset by name, as
//! in a configuration file:
//!
//! ```
//! use authmesh_oidc::presets::Preset;
//!
//! # fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let preset = Preset::named("cognito")?;
//! for parameter in preset.parameters() {
//!     println!("{}: {} (such as {})", parameter.name, parameter.about, parameter.example);
//! }
//! let provider = preset
//!     .with("region", "eu-central-1")?
//!     .with("pool", "eu-central-1_AbCdEf123")?
//!     .audience("3n4b5urk1ft4fl3mg5e62d9ado")
//!     .build()?;
//! # Ok(())
//! # }
//! ```

mod data;
mod error;
mod parameter;
mod provider;
mod template;

use std::collections::BTreeMap;
use std::time::Duration;

use authmesh_core::Rules;
use authmesh_core::jose::AlgorithmSet;

pub use data::ProviderVerifier;
pub use error::PresetError;
pub use provider::{IssuerTemplate, Provider, SignOutPlan};

use data::{FILES, PresetFile};
use provider::KeyLocation;

/// The names of all presets.
#[must_use]
pub fn names() -> impl ExactSizeIterator<Item = &'static str> {
    FILES.iter().map(|(name, _)| *name)
}

/// A preset, and the values that were set so far.
#[derive(Debug, Clone)]
#[must_use = "a preset does nothing until it is built"]
pub struct Preset {
    name: &'static str,
    data: PresetFile,
    /// The values of the parameters, by name.
    values: BTreeMap<String, String>,
    audiences: Vec<String>,
    any_audience: bool,
}

/// A parameter of a preset.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct ParameterInfo<'a> {
    /// Its name, for [`Preset::with`].
    pub name: &'a str,
    /// Its description.
    pub about: &'a str,
    /// A valid value.
    pub example: &'a str,
    /// A pattern in RE2 syntax that all valid values match, for programs that check values before authmesh does.
    pub pattern: &'static str,
    /// The required prefix of its value. `{name}` stands for the value of another parameter.
    pub starts_with: Option<&'a str>,
    /// Its value if it is not set, which may contain `{name}` too. `None` if the parameter is required.
    pub default: Option<&'a str>,
}

impl Preset {
    /// Returns the preset with this name; see [`names`].
    ///
    /// # Errors
    /// [`PresetError::Unknown`].
    pub fn named(name: &str) -> Result<Self, PresetError> {
        let Some((name, file)) = FILES.iter().find(|(preset_name, _)| *preset_name == name) else {
            return Err(PresetError::Unknown { name: name.to_owned() });
        };
        let data: PresetFile = toml::from_str(file).map_err(|error| PresetError::Data {
            preset: name,
            what: error.to_string(),
        })?;
        Ok(Self {
            name,
            data,
            values: BTreeMap::new(),
            audiences: Vec::new(),
            any_audience: false,
        })
    }

    /// The name that [`Preset::named`] accepts.
    #[must_use]
    pub fn name(&self) -> &'static str {
        self.name
    }

    /// The provider's display name.
    #[must_use]
    pub fn title(&self) -> &str {
        &self.data.title
    }

    /// A description of the provider's tokens that the preset accepts.
    #[must_use]
    pub fn about(&self) -> &str {
        &self.data.about
    }

    /// The meaning of the audience at this provider.
    #[must_use]
    pub fn audience_description(&self) -> &str {
        &self.data.audience
    }

    /// An example of an audience.
    #[must_use]
    pub fn audience_example(&self) -> &str {
        self.data.audience_example.as_deref().unwrap_or("orders-api")
    }

    /// What users of this provider should know. Empty if there is nothing.
    #[must_use]
    pub fn note(&self) -> &str {
        &self.data.note
    }

    /// The credentials and permissions that authmesh needs to end users' sessions, if the preset supports sign-out.
    #[must_use]
    pub fn sign_out_requirements(&self) -> Option<&str> {
        self.data.sign_out.as_ref().map(|sign_out| &*sign_out.needs)
    }

    /// An explanation of why the preset validates tokens as it does.
    #[must_use]
    pub fn rationale(&self) -> &str {
        &self.data.tokens.why
    }

    /// The provider's own verifier, if it offers one.
    #[must_use]
    pub fn provider_verifier(&self) -> Option<&ProviderVerifier> {
        self.data.verifier.as_ref()
    }

    /// The issuer URL, in which `{name}` stands for the value of a parameter.
    #[must_use]
    pub fn issuer_template(&self) -> &str {
        &self.data.issuer
    }

    /// Whether one configuration can accept all tenants of the provider; see [`template`](Self::template).
    #[must_use]
    pub fn is_multi_tenant(&self) -> bool {
        self.data.multi_tenant
    }

    /// The pages of the provider's documentation on which the preset is based.
    pub fn docs(&self) -> impl ExactSizeIterator<Item = &str> {
        self.data.docs.iter().map(String::as_str)
    }

    /// The provider-independent claim names that the preset defines, such as `roles`, with their JSON pointers.
    pub fn claims(&self) -> impl ExactSizeIterator<Item = (&str, &str)> {
        self.data
            .tokens
            .claims
            .iter()
            .map(|(name, pointer)| (name.as_str(), pointer.as_str()))
    }

    /// The rules that [`Rules::danger_skip_claim_rule`] can remove.
    pub fn claim_rules(&self) -> impl Iterator<Item = String> {
        let tokens = &self.data.tokens;
        let required = tokens.required.iter().map(|name| format!("/{name}"));
        required.chain(tokens.rules.iter().cloned())
    }

    /// The parameters that [`Preset::with`] accepts.
    pub fn parameters(&self) -> impl ExactSizeIterator<Item = ParameterInfo<'_>> {
        self.data.parameters.iter().map(|(name, parameter)| ParameterInfo {
            name,
            about: &parameter.about,
            example: &parameter.example,
            pattern: parameter.kind.pattern(),
            starts_with: parameter.starts_with.as_deref(),
            default: parameter.default.as_deref(),
        })
    }

    /// Sets a parameter, and replaces an earlier value.
    ///
    /// # Errors
    /// [`PresetError::NoSuchParameter`], [`PresetError::Value`].
    pub fn with(mut self, parameter: &str, value: impl Into<String>) -> Result<Self, PresetError> {
        let Some(definition) = self.data.parameters.get(parameter) else {
            return Err(PresetError::NoSuchParameter {
                preset: self.name,
                parameter: parameter.to_owned(),
                known: match self.data.parameters.len() {
                    0 => "none".to_owned(),
                    _ => self.data.parameters.keys().cloned().collect::<Vec<_>>().join(", "),
                },
            });
        };
        let value = value.into();
        if !definition.kind.accepts(&value) {
            return Err(self.value_error(parameter, definition.kind.to_string(), &definition.example));
        }
        self.values
            .insert(parameter.to_owned(), definition.kind.normalize(&value));
        Ok(self)
    }

    /// Accepts tokens for this audience. May be called several times; a token needs one of them.
    /// [`audience_description`](Self::audience_description) says what to use.
    pub fn audience(mut self, audience: impl Into<String>) -> Self {
        self.audiences.push(audience.into());
        self
    }

    /// Accepts tokens for **any** service of the provider. Anyone with a token for another service can then use it
    /// here.
    pub fn danger_any_audience(mut self) -> Self {
        self.any_audience = true;
        self
    }

    /// Builds the provider's settings: its issuer URL, JWKS location and validation rules.
    ///
    /// # Errors
    /// [`PresetError`]: a parameter or the audience is missing, or a value lacks its required prefix.
    pub fn build(&self) -> Result<Provider, PresetError> {
        // Report missing required parameters first, because a default may refer to one.
        if let Some((name, parameter)) = self
            .unset_parameters()
            .find(|(_, parameter)| parameter.default.is_none())
        {
            return Err(PresetError::Missing {
                preset: self.name,
                parameter: name.clone(),
                about: parameter.about.clone(),
                example: parameter.example.clone(),
            });
        }

        let mut defaults = Vec::new();
        for (name, parameter) in self.unset_parameters() {
            let default = self.fill(parameter.default.as_deref().unwrap_or_default())?;
            defaults.push((name.clone(), parameter.kind.normalize(&default)));
        }
        if !defaults.is_empty() {
            let mut with_defaults = self.clone();
            with_defaults.values.extend(defaults);
            return with_defaults.build();
        }

        for (name, parameter) in &self.data.parameters {
            let Some(prefix) = &parameter.starts_with else {
                continue;
            };
            let prefix = self.fill(prefix)?;
            if !self.values[name].starts_with(&prefix) {
                return Err(self.value_error(name, format!("a string that begins with {prefix}"), &parameter.example));
            }
        }

        let keys = &self.data.keys;
        let introspection = &self.data.introspection;
        let key_location = match (&keys.url, &keys.metadata) {
            (Some(url), _) => KeyLocation::KeySet(self.fill(url)?),
            (None, Some(discovery_url)) => KeyLocation::Metadata(self.fill(discovery_url)?),
            (None, None) => KeyLocation::Discovery,
        };
        Ok(Provider {
            issuer: self.fill(&self.data.issuer)?,
            rules: self.rules()?,
            sign_out: self.sign_out_plan()?,
            key_location,
            from_template: false,
            logout: self.data.logout.clone(),
            introspection_url: self.fill_optional(introspection.url.as_deref())?,
            introspection_ignores_audience: introspection.ignores_audience,
        })
    }

    fn unset_parameters(&self) -> impl Iterator<Item = (&String, &data::Parameter)> {
        self.data
            .parameters
            .iter()
            .filter(|(name, _)| !self.values.contains_key(*name))
    }

    /// The requests that end a user's sessions at the provider, if the preset has any.
    fn sign_out_plan(&self) -> Result<Option<SignOutPlan>, PresetError> {
        let Some(data) = &self.data.sign_out else {
            return Ok(None);
        };

        let mut preset = self.clone();
        // These placeholders are filled in for each request, so `fill` must replace each with itself.
        for placeholder in ["subject", "session", "client"] {
            preset
                .values
                .entry(placeholder.into())
                .or_insert_with(|| format!("{{{placeholder}}}"));
        }

        let mut lists = data.lists.clone();
        for list in &mut lists {
            list.url = preset.fill(&list.url)?;
            list.consents_url = preset.fill_optional(list.consents_url.as_deref())?;
            list.user_url = preset.fill_optional(list.user_url.as_deref())?;
        }

        Ok(Some(SignOutPlan {
            subject: preset.fill_all(&data.subject)?,
            session: preset.fill_all(&data.session)?,
            token_url: preset.fill_optional(data.token_url.as_deref())?,
            scope: preset.fill_optional(data.scope.as_deref())?,
            audience: preset.fill_optional(data.audience.as_deref())?,
            // How long the provider may still issue tokens after a sign-out.
            settles: Duration::from_secs(data.settles_seconds),
            user: data.user.clone(),
            user_is_uuid: data.user_is_uuid,
            credentials_optional: data.credentials_optional,
            session_keeps_refresh_tokens: data.session_keeps_refresh_tokens,
            repeated_session: data.sessions_can_return.then_some(preset.fill_all(&data.session)?),
            session_body: data.session_body.clone(),
            lists,
        }))
    }

    fn fill_all(&self, templates: &[String]) -> Result<Vec<String>, PresetError> {
        templates.iter().map(|template| self.fill(template)).collect()
    }

    fn fill_optional(&self, template: Option<&str>) -> Result<Option<String>, PresetError> {
        template.map(|template| self.fill(template)).transpose()
    }

    /// A pattern that matches the issuer URLs of all tenants. Parameters that were already set stay fixed.
    ///
    /// # Errors
    /// [`PresetError::NotMultiTenant`], [`PresetError::NoAudience`].
    pub fn template(self) -> Result<IssuerTemplate, PresetError> {
        if !self.data.multi_tenant {
            return Err(PresetError::NotMultiTenant { preset: self.name });
        }
        self.check_audience()?;
        Ok(IssuerTemplate { preset: self })
    }

    /// The provider for an issuer that matches the URL pattern. Extracts the parameters, such as the tenant, from
    /// `issuer`, and validates them like configured ones.
    fn for_issuer(&self, issuer: &str) -> Option<Provider> {
        let mut preset = self.clone();
        for (name, value) in template::extract(&self.data.issuer, issuer)? {
            if self.values.get(&name).is_some_and(|fixed_value| *fixed_value != value) {
                return None;
            }
            preset = preset.with(&name, value).ok()?;
        }
        let provider = preset.build().ok()?;
        (provider.issuer == issuer).then_some(provider)
    }

    fn rules(&self) -> Result<Rules, PresetError> {
        self.check_audience()?;
        let tokens = &self.data.tokens;
        let mut rules = if self.any_audience {
            Rules::danger_any_audience()
        } else {
            Rules::for_audiences(self.audiences.iter())
        };

        if !tokens.algorithms.is_empty() {
            let algorithms: Result<Vec<_>, _> = tokens.algorithms.iter().map(|name| name.parse()).collect();
            rules.algorithms =
                AlgorithmSet::of(&algorithms.map_err(|_| self.data_error("an algorithm is not supported"))?);
        }
        rules.types.clone_from(&tokens.types);
        rules.required_claims.clone_from(&tokens.required);
        rules = tokens.rules.iter().fold(rules, Rules::claim_rule);

        if let Some(name) = &tokens.audience_claim {
            rules = rules.audience_claim(name);
        }
        if tokens.check_resource {
            rules = rules.check_resource();
        }
        for (name, pointer) in &tokens.claims {
            rules = rules.named_by_preset(name, pointer);
        }
        if let Some(pointer) = &tokens.also_subject {
            rules = rules.also_subject(pointer);
        }
        if tokens.audience_optional {
            rules = rules.danger_without_audience();
        }
        for (name, allowed_values) in &tokens.exact {
            let values: Result<Vec<_>, _> = allowed_values.iter().map(|value| self.fill(value)).collect();
            rules = rules.claim_one_of(name, values?);
        }

        if let Some(seconds) = tokens.leeway_seconds {
            rules.leeway = Duration::from_secs(seconds);
        }
        if let Some(seconds) = tokens.max_lifetime_seconds {
            rules.max_token_lifetime = Duration::from_secs(seconds);
        }
        Ok(rules)
    }

    fn check_audience(&self) -> Result<(), PresetError> {
        if self.any_audience || self.audiences.iter().any(|audience| !audience.is_empty()) {
            return Ok(());
        }
        Err(PresetError::NoAudience {
            preset: self.name,
            audience: self.data.audience.clone(),
        })
    }

    /// Replaces each `{parameter}` in `text` with its value.
    fn fill(&self, text: &str) -> Result<String, PresetError> {
        template::fill(text, &self.values).ok_or_else(|| self.data_error("a template uses an unknown parameter"))
    }

    fn value_error(&self, parameter: &str, requirement: String, example: &str) -> PresetError {
        PresetError::Value {
            preset: self.name,
            parameter: parameter.to_owned(),
            pattern: requirement,
            example: example.to_owned(),
        }
    }

    fn data_error(&self, problem: &str) -> PresetError {
        PresetError::Data {
            preset: self.name,
            what: problem.to_owned(),
        }
    }
}

/// Any provider with a discovery document. Takes the issuer.
///
/// # Errors
/// [`PresetError::Value`].
pub fn oidc(issuer: &str) -> Result<Preset, PresetError> {
    Preset::named("oidc")?.with("issuer", issuer)
}

/// An Auth0 tenant. Takes its domain, such as `acme.eu.auth0.com`, or a custom domain.
///
/// # Errors
/// [`PresetError::Value`].
pub fn auth0(tenant: &str) -> Result<Preset, PresetError> {
    Preset::named("auth0")?.with("tenant", tenant)
}

/// A custom authorization server of Okta. Takes the organisation's domain and the server's ID, such as `default`.
///
/// # Errors
/// [`PresetError::Value`].
pub fn okta(domain: &str, server: &str) -> Result<Preset, PresetError> {
    Preset::named("okta")?.with("domain", domain)?.with("server", server)
}

/// A Keycloak realm. Takes the server's URL, in which `https://` is optional, and the realm.
///
/// # Errors
/// [`PresetError::Value`].
pub fn keycloak(server: &str, realm: &str) -> Result<Preset, PresetError> {
    Preset::named("keycloak")?.with("server", server)?.with("realm", realm)
}

/// A tenant of Microsoft Entra ID, with tokens of version 2.0. Takes the tenant's ID. For all tenants, see
/// [`entra_any_tenant`].
///
/// # Errors
/// [`PresetError::Value`].
pub fn entra(tenant: &str) -> Result<Preset, PresetError> {
    Preset::named("entra")?.with("tenant", tenant)
}

/// All tenants of Microsoft Entra ID, with tokens of version 2.0. For [`Preset::template`].
///
/// If your app registration allows other tenants, anyone with a tenant can get tokens for your API, so check `tid`
/// yourself.
///
/// # Errors
/// None, unless the data file is invalid.
pub fn entra_any_tenant() -> Result<Preset, PresetError> {
    Preset::named("entra")
}

/// A tenant of Microsoft Entra ID, with tokens of version 1.0. Takes the tenant's ID.
///
/// # Errors
/// [`PresetError::Value`].
pub fn entra_v1(tenant: &str) -> Result<Preset, PresetError> {
    Preset::named("entra-v1")?.with("tenant", tenant)
}

/// Google ID tokens.
///
/// # Errors
/// None, unless the data file is invalid.
pub fn google() -> Result<Preset, PresetError> {
    Preset::named("google")
}

/// An Amazon Cognito user pool. Takes its region, and its ID, which begins with the region.
///
/// # Errors
/// [`PresetError::Value`].
pub fn cognito(region: &str, pool: &str) -> Result<Preset, PresetError> {
    Preset::named("cognito")?.with("region", region)?.with("pool", pool)
}

/// Clerk session tokens. Takes the host of the Frontend API URL.
///
/// # Errors
/// [`PresetError::Value`].
pub fn clerk(frontend_api: &str) -> Result<Preset, PresetError> {
    Preset::named("clerk")?.with("frontend_api", frontend_api)
}

/// A Frontegg environment. Takes its domain.
///
/// # Errors
/// [`PresetError::Value`].
pub fn frontegg(domain: &str) -> Result<Preset, PresetError> {
    Preset::named("frontegg")?.with("domain", domain)
}

/// Ory Hydra or the Ory Network. Takes the issuer. For introspection and sign-out at a self-hosted Hydra, also set the
/// parameter `admin`.
///
/// # Errors
/// [`PresetError::Value`].
pub fn hydra(issuer: &str) -> Result<Preset, PresetError> {
    Preset::named("hydra")?.with("issuer", issuer)
}

/// A Supabase project. Takes its domain, such as `abcdefghijklmnopqrst.supabase.co`, even if it has a custom domain.
/// For a local or self-hosted project, pass its URL.
///
/// # Errors
/// [`PresetError::Value`].
pub fn supabase(domain: &str) -> Result<Preset, PresetError> {
    Preset::named("supabase")?.with("domain", domain)
}

/// WorkOS AuthKit. Takes the client ID. Environments from before mid-2025 and custom domains also need `issuer`.
///
/// # Errors
/// [`PresetError::Value`].
pub fn workos(client: &str) -> Result<Preset, PresetError> {
    Preset::named("workos")?.with("client", client)
}

/// Workflows of GitHub Actions. Takes the owner of their repositories, because anyone on GitHub can get a token for
/// your audience.
///
/// # Errors
/// [`PresetError::Value`].
pub fn github_actions(owner: &str) -> Result<Preset, PresetError> {
    Preset::named("github-actions")?.with("owner", owner)
}

/// Service accounts of a Kubernetes cluster. Takes the cluster's issuer.
///
/// # Errors
/// [`PresetError::Value`].
pub fn kubernetes(issuer: &str) -> Result<Preset, PresetError> {
    Preset::named("kubernetes")?.with("issuer", issuer)
}

#[cfg(test)]
mod tests;
