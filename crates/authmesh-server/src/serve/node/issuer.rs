//! Creates the HTTP clients and the token rules of an issuer from its configuration.

use std::fmt::Display;
use std::path::Path;
use std::sync::Arc;

use authmesh_core::jose::{Algorithm, AlgorithmSet};
use authmesh_core::ports::TokenSource;
use authmesh_core::{OwnTokens, Rules, SignOutProvider, UpstreamRules};
use authmesh_oidc::presets::Provider;
use authmesh_oidc::{
    AssertionAudience, ClientAuth, CredentialError, HttpClient, HttpClientError, HttpKeySource, Introspection,
    PrivateKeyJwt, SignOut, SignedResponses, SigningKey, UserInfo,
};

use crate::config::{
    AuthMethod, Config, Danger, Issuer, IssuerOwn, IssuerSignOut, IssuerUpstream, Secret, Validate, read_certificates,
    read_key, read_secret,
};
use crate::serve::ServeError;
use crate::serve::base::reload::{FileContent, ReadFn, WatchedFile, WatchedFiles};

/// The provider chooses client secrets and bearer tokens, so any length is accepted.
const MIN_SECRET_BYTES: usize = 1;
const ROOTS_ADVICE: &str =
    "Install the system's root certificates (package ca-certificates), or set the issuer's http.ca_file";

/// Creates the clients for one issuer. They share a connection pool.
#[derive(Debug)]
pub(crate) struct IssuerClients {
    pub(crate) issuer: Issuer,
    pub(crate) http: HttpClient,
    /// The file watcher, and the prefix of the issuer's settings, such as `issuers[0]`. `None`: no file is watched.
    files: Option<(WatchedFiles, String)>,
}

/// How an OAuth client authenticates at the issuer.
#[derive(Debug, Clone)]
struct ClientSettings {
    /// `upstream` or `sign_out`, for messages.
    section: &'static str,
    id: String,
    method: AuthMethod,
    /// The audience of the `private_key_jwt` assertion.
    audience: Option<String>,
}

#[derive(Debug, Clone, PartialEq)]
enum ClientCredential {
    Secret(Secret),
    Key(SigningKey),
    BearerToken(Secret),
    None,
}

impl FileContent for ClientCredential {}

impl IssuerClients {
    /// For one-off commands. Files are read only once.
    pub(crate) fn new(issuer: &Issuer, allow_http: bool) -> Result<Self, ServeError> {
        Self::build(issuer, allow_http, None)
    }

    /// Creates the clients for all issuers of a node, and reloads their files when they change.
    pub(crate) fn for_node(config: &Config, files: &WatchedFiles) -> Result<Vec<Self>, ServeError> {
        config
            .issuers
            .iter()
            .enumerate()
            .map(|(index, issuer)| {
                let files = (files.clone(), format!("issuers[{index}]"));
                Self::build(issuer, config.danger.allow_http, Some(files))
            })
            .collect()
    }

    /// For clients that never send a request. Adds what this machine lacks to `missing`, and does without it, so that
    /// the issuer's other settings are still checked.
    pub(crate) fn for_dry_run(
        issuer: &Issuer,
        allow_http: bool,
        missing: &mut Vec<ServeError>,
    ) -> Result<Self, ServeError> {
        let mut clients = match Self::new(issuer, allow_http) {
            Err(error) if issuer.http.ca_file.is_none() && HttpClient::new().is_err() => {
                missing.push(error);
                // Only a client that allows plain HTTP may have no root certificates.
                let http = HttpClient::builder()
                    .system_roots(false)
                    .danger_allow_http(true)
                    .build();
                Self {
                    issuer: issuer.clone(),
                    http: http.map_err(ServeError::new)?,
                    files: None,
                }
            }
            clients => clients?,
        };

        if let Some(sign_out) = &mut clients.issuer.sign_out
            && sign_out.client_id.is_some()
            && let (None, None, None) = (
                &sign_out.client_secret,
                &sign_out.private_key_file,
                &sign_out.token_file,
            )
        {
            missing.push(issuer_error(issuer, &"sign_out has no client secret"));
            sign_out.client_secret = Some(Secret::password("never-sent").map_err(ServeError::new)?);
        }
        Ok(clients)
    }

    fn build(issuer: &Issuer, allow_http: bool, files: Option<(WatchedFiles, String)>) -> Result<Self, ServeError> {
        let mut http = HttpClient::builder()
            .connect_timeout(issuer.http.connect_timeout)
            .request_timeout(issuer.http.total_timeout)
            .danger_allow_http(allow_http);
        let mut ca_certificates = None;
        if let Some(path) = &issuer.http.ca_file {
            let pem =
                read_certificates(path).map_err(|error| issuer_error(issuer, &format!("http.ca_file {error}")))?;
            http = http.extra_roots_pem(pem.as_str());
            ca_certificates = Some((path, pem));
        }
        // A bearer token for discovery and JWKS requests.
        if let Some(path) = &issuer.http.token_file {
            http = http.key_token_file(path);
        }
        let http = http.build().map_err(|error| match error {
            // The library's advice names its own options.
            HttpClientError::Tls { reason } => {
                issuer_error(issuer, &format!("TLS could not be set up: {reason}. {ROOTS_ADVICE}"))
            }
            error => issuer_error(issuer, &error),
        })?;
        if let (Some((files, section)), Some((path, pem))) = (&files, ca_certificates) {
            let file = WatchedFile::new(
                format!("{section}.http.ca_file"),
                path,
                "list of certificates",
                pem,
                read_certificates,
            );
            let http = http.clone();
            files.watch(file, move |pem: &String| {
                http.set_extra_roots_pem(pem.as_str())
                    .map_err(|error| format!("cannot be used: {error}"))
            });
        }
        Ok(Self {
            issuer: issuer.clone(),
            http,
            files,
        })
    }

    pub(crate) fn key_source(&self) -> Result<HttpKeySource, ServeError> {
        let issuer = &self.issuer;
        let http = &self.http;
        match (&issuer.jwks_url, preset(issuer)?) {
            (Some(url), _) => HttpKeySource::jwks_url(url, http),
            (None, Some(preset)) => preset.key_source(http),
            (None, None) => HttpKeySource::discover(&issuer.url, http),
        }
        .map_err(|error| issuer_error(issuer, &error))
    }

    pub(crate) fn own_tokens(&self, own: &IssuerOwn) -> Result<OwnTokens, ServeError> {
        let mut tokens = match &own.secret {
            Some(secret) => OwnTokens::secret(secret.expose()),
            None if !own.secret_files.is_empty() => OwnTokens::secret_files(&own.secret_files),
            None if !own.public_key_files.is_empty() => OwnTokens::public_key_files(&own.public_key_files),
            None => OwnTokens::jwks(Arc::new(self.key_source()?), self.issuer.keys.policy()),
        };
        let omits = |claim: &str| own.omits.iter().any(|name| name == claim);
        if omits("iss") {
            tokens = tokens.omits_issuer();
        }
        if omits("aud") {
            tokens = tokens.omits_audience();
        }
        if own.signs_only_access_tokens == Some(true) {
            tokens = tokens.signs_only_access_tokens();
        }
        let tokens = tokens.secret_encoding(own.secret_encoding.into());
        Ok(own.refresh_rules.iter().fold(tokens, OwnTokens::refresh_rule))
    }

    /// Creates the introspection or userinfo client.
    pub(crate) fn token_source(&self, upstream: &IssuerUpstream) -> Result<Arc<dyn TokenSource>, ServeError> {
        let issuer = &self.issuer;
        let http = &self.http;
        if issuer.validate.or_recheck(issuer.recheck) == Validate::Userinfo {
            let source = match (&upstream.endpoint, preset(issuer)?) {
                (Some(url), _) => UserInfo::at(url, http),
                (None, Some(preset)) => preset.userinfo(http),
                (None, None) => UserInfo::discover(&issuer.url, http),
            };
            return Ok(Arc::new(source.map_err(|error| issuer_error(issuer, &error))?));
        }

        let client = ClientSettings {
            section: "upstream",
            id: upstream.client_id.clone().unwrap_or_default(),
            method: upstream.auth_method,
            audience: upstream.assertion_audience.clone(),
        };
        let key_file = upstream.private_key_file.as_deref();
        let credential = match (&upstream.token_file, &upstream.client_id) {
            (Some(path), _) => read_bearer_token(path)
                .map_err(|error| issuer_error(issuer, &format!("upstream.token_file {error}")))?,
            (None, Some(_)) => self.load_credential(&client, upstream.client_secret.as_ref(), key_file)?,
            (None, None) => ClientCredential::None,
        };
        let auth = client.auth(&credential).map_err(|error| issuer_error(issuer, &error))?;

        let source = match (&upstream.endpoint, preset(issuer)?) {
            (Some(url), _) => Introspection::at(url, auth, http),
            (None, Some(preset)) => preset.introspection(auth, http),
            (None, None) => Introspection::discover(&issuer.url, auth, http),
        };
        let mut source = source
            .map_err(|error| issuer_error(issuer, &error))?
            .honour_no_store(upstream.honour_no_store);
        if upstream.signed {
            let signing = SignedResponses::new(&issuer.url, Arc::new(self.key_source()?))
                .algorithms(algorithms(issuer, &issuer.algorithms)?);
            source = source.signed(signing).map_err(|error| issuer_error(issuer, &error))?;
        }

        let source = Arc::new(source);
        let source_handle = Arc::clone(&source);
        let secret_file = upstream
            .token_file
            .as_deref()
            .or(upstream.client_secret_file.as_deref());
        self.watch_credential(client, credential, secret_file, key_file, move |auth| {
            source_handle.set_client_auth(auth)
        });
        Ok(source)
    }

    /// Creates the client that terminates users' sessions at the issuer.
    pub(crate) fn sign_out(&self, settings: &IssuerSignOut) -> Result<Arc<dyn SignOutProvider>, ServeError> {
        let issuer = &self.issuer;
        let fail = |error: &dyn Display| issuer_error(issuer, &format!("sign_out: {error}"));

        let mut plan = preset(issuer)?.and_then(|preset| preset.sign_out).unwrap_or_default();
        if !settings.subject.is_empty() {
            plan.replace_subject(settings.subject.clone());
        }
        if !settings.session.is_empty() {
            plan.session.clone_from(&settings.session);
        }
        if plan.subject.is_empty() && plan.session.is_empty() {
            return Err(fail(
                &"no preset supplies a request that terminates a user's sessions at this provider: set \
                    sign_out.subject",
            ));
        }
        let or_preset = |setting: &Option<String>, preset: Option<String>| setting.clone().or(preset);
        plan.token_url = or_preset(&settings.token_url, plan.token_url);
        plan.settles = settings.settles.unwrap_or(plan.settles);

        let mut sign_out = SignOut::new(&self.http)
            .per_second(settings.per_second)
            .plan(&plan)
            .map_err(|error| fail(&error))?;
        if let Some(body) = &settings.body {
            sign_out = sign_out.body(body).map_err(|error| fail(&error))?;
        }

        if let Some(path) = &settings.token_file {
            return Ok(Arc::new(sign_out.token_file(path, &settings.authorization)));
        }
        let Some(id) = settings.client_id.clone() else {
            return Ok(Arc::new(sign_out));
        };

        let client = ClientSettings {
            section: "sign_out",
            id,
            method: settings.auth_method,
            audience: or_preset(&settings.assertion_audience, plan.token_url.clone()),
        };
        let key_file = settings.private_key_file.as_deref();
        let credential = self.load_credential(&client, settings.client_secret.as_ref(), key_file)?;
        let auth = client.auth(&credential).map_err(|error| issuer_error(issuer, &error))?;

        let with_client = match &plan.token_url {
            Some(url) => sign_out.client_credentials(url, auth),
            None => sign_out.discover_client_credentials(&issuer.url, auth),
        };
        let scope = or_preset(&settings.scope, plan.scope.clone());
        let audience = or_preset(&settings.audience, plan.audience.clone());
        let sign_out = Arc::new(
            with_client
                .map_err(|error| fail(&error))?
                .scope_and_audience(scope, audience),
        );

        let sign_out_handle = Arc::clone(&sign_out);
        let secret_file = settings.client_secret_file.as_deref();
        self.watch_credential(client, credential, secret_file, key_file, move |auth| {
            sign_out_handle.set_client_auth(auth)
        });
        Ok(sign_out)
    }

    /// Prefers the private key file to the secret.
    fn load_credential(
        &self,
        client: &ClientSettings,
        secret: Option<&Secret>,
        key_file: Option<&Path>,
    ) -> Result<ClientCredential, ServeError> {
        let section = client.section;
        match (key_file, secret) {
            (Some(path), _) => read_key(path)
                .map(ClientCredential::Key)
                .map_err(|error| issuer_error(&self.issuer, &format!("{section}.private_key_file {error}"))),
            (None, Some(secret)) => Ok(ClientCredential::Secret(secret.clone())),
            (None, None) => Err(issuer_error(&self.issuer, &format!("{section} has no client secret"))),
        }
    }

    /// Calls `set_auth` whenever the credential's file changes.
    fn watch_credential(
        &self,
        client: ClientSettings,
        credential: ClientCredential,
        secret_file: Option<&Path>,
        key_file: Option<&Path>,
        set_auth: impl Fn(ClientAuth) + Send + 'static,
    ) {
        let Some((files, section)) = &self.files else { return };
        let (path, name, label, read): (_, _, _, ReadFn<ClientCredential>) = match (key_file, secret_file) {
            (Some(path), _) => (path, "private_key_file", "private key", |path| {
                read_key(path).map(ClientCredential::Key)
            }),
            (None, Some(path)) if matches!(credential, ClientCredential::BearerToken(_)) => {
                (path, "token_file", "bearer token", read_bearer_token)
            }
            (None, Some(path)) => (path, "client_secret_file", "client secret", |path| {
                read_secret(path, MIN_SECRET_BYTES).map(ClientCredential::Secret)
            }),
            (None, None) => return,
        };
        let file = WatchedFile::new(
            format!("{section}.{}.{name}", client.section),
            path,
            label,
            credential,
            read,
        );
        files.watch(file, move |credential| {
            client
                .auth(credential)
                .map(&set_auth)
                .map_err(|error| format!("cannot be used: {error}"))
        });
    }
}

impl ClientSettings {
    fn auth(&self, credential: &ClientCredential) -> Result<ClientAuth, CredentialError> {
        match (credential, self.method) {
            (ClientCredential::None, _) => Ok(ClientAuth::none()),
            (ClientCredential::BearerToken(token), _) => ClientAuth::bearer("upstream.token_file", token.expose()),
            (ClientCredential::Key(key), _) => {
                let assertion = PrivateKeyJwt::new(&self.id, key.clone())?;
                Ok(ClientAuth::private_key_jwt(match &self.audience {
                    Some(audience) => assertion.audience(AssertionAudience::Exactly(audience.clone())),
                    None => assertion,
                }))
            }
            (ClientCredential::Secret(secret), AuthMethod::Basic) => {
                ClientAuth::client_secret_basic(&self.id, secret.expose())
            }
            (ClientCredential::Secret(secret), AuthMethod::Post) => {
                ClientAuth::client_secret_post(&self.id, secret.expose())
            }
        }
    }
}

fn read_bearer_token(path: &Path) -> Result<ClientCredential, String> {
    read_secret(path, MIN_SECRET_BYTES).map(ClientCredential::BearerToken)
}

pub(crate) fn upstream_rules(
    issuer: &Issuer,
    upstream: &IssuerUpstream,
    danger: &Danger,
) -> Result<UpstreamRules, ServeError> {
    let mut upstream_rules = upstream.rules.clone();
    upstream_rules.tokens = rules(issuer, danger)?.opaque(upstream.opaque);
    // A userinfo endpoint accepts tokens that are meant for any service, so with userinfo the audience stays required.
    if !upstream.require_audience && issuer.validate != Validate::Userinfo {
        upstream_rules.tokens = upstream_rules.tokens.danger_without_audience();
    }
    Ok(upstream_rules)
}

/// Returns the rules for an issuer's tokens. Settings override the preset's defaults, and add to its claim rules.
pub(crate) fn rules(issuer: &Issuer, danger: &Danger) -> Result<Rules, ServeError> {
    let mut rules = match preset(issuer)? {
        Some(preset) => preset.rules,
        None if issuer.audience.is_empty() => Rules::danger_any_audience(),
        None => Rules::for_audiences(&issuer.audience),
    };
    rules = match (issuer.audience_optional, rules.audiences().map(<[String]>::to_vec)) {
        (true, _) => rules.danger_without_audience(),
        // Setting the audiences again makes them required, even if the preset made them optional.
        (false, Some(audiences)) => rules.with_audiences(audiences),
        (false, None) => rules,
    };
    rules.algorithms = algorithms(issuer, &issuer.algorithms)?;
    rules.types.clone_from(&issuer.typ);
    rules.leeway = issuer.leeway;
    rules.max_token_lifetime = issuer.max_token_lifetime;
    for rule in &issuer.skip_preset_rules {
        rules = rules.danger_skip_claim_rule(rule);
    }
    rules.required_claims.extend_from_slice(&issuer.required_claims);
    rules = issuer.claim_rules.iter().fold(rules, Rules::claim_rule);
    for (name, location) in &issuer.claims {
        rules = rules.named_claim(name, location);
    }
    rules = issuer.issued_at_claim.iter().fold(rules, Rules::issued_at_claim);
    if issuer.require_bound {
        rules = rules.require_bound();
    }
    if danger.without_issued_at {
        rules = rules.danger_without_issued_at();
    }
    if danger.issued_at_from_exp && issuer.validate == Validate::Introspection {
        rules = rules.danger_issued_at_from_exp(issuer.max_token_lifetime);
    }
    Ok(rules)
}

fn preset(issuer: &Issuer) -> Result<Option<Provider>, ServeError> {
    issuer
        .preset
        .as_ref()
        .map(|preset| preset.provider(&issuer.audience))
        .transpose()
        .map_err(|error| issuer_error(issuer, &error))
}

pub(crate) fn algorithms(issuer: &Issuer, names: &[String]) -> Result<AlgorithmSet, ServeError> {
    let algorithms: Option<AlgorithmSet> = names
        .iter()
        .map(|name| name.parse().ok().or_else(|| Algorithm::hmac_named(name)))
        .collect();
    algorithms.ok_or_else(|| issuer_error(issuer, &"one of the configured algorithms is not supported"))
}

fn issuer_error(issuer: &Issuer, error: &dyn Display) -> ServeError {
    ServeError::new(format!("issuer {}: {error}", issuer.url))
}
