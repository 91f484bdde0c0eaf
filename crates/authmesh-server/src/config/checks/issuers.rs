//! Checks the settings of issuers. The SDK detects conflicts within the sections `keys` and `upstream`.
//!
//! The parameter `path` turns a key such as `url` into the path of that setting for one issuer: `issuers[3].url`.

use std::path::Path;

use authmesh_core::internal::text::{self, unquote};
use authmesh_core::jose::json::deserialize;
use authmesh_core::{KeyPolicy, UpstreamRules};
use authmesh_oidc::SigningKey;
use authmesh_oidc::presets::Provider;

use super::own_tokens;
use crate::config::base::problem::Diagnostics;
use crate::config::base::secret::Secret;
use crate::config::base::source;
use crate::config::engine::declare::FromSettings;
use crate::config::engine::schema::{self, Fallback};
use crate::config::engine::value_map::ValueMap;
use crate::config::settings::{catalog, preset};

/// An RSA key of 16,384 bits in PEM fits, with surrounding text.
const MAX_PRIVATE_KEY_BYTES: u64 = 64 << 10;

/// The provider chooses its credentials, so any length is accepted except zero.
pub(crate) const MIN_CREDENTIAL_BYTES: usize = 1;

/// Stands in for the issuer's name in the SDK's messages, so that it can be stripped from them.
const ISSUER_PLACEHOLDER: &str = "issuer";

pub(crate) fn check(index: usize, settings: &ValueMap, problems: &mut Diagnostics, warnings: &mut Diagnostics) {
    let path = |key: &str| format!("issuers[{index}].{key}");
    // `from_settings` fails if one of the values is invalid. Their combination then cannot be checked.
    if let Ok(policy) = KeyPolicy::from_settings(settings, index)
        && let Err(conflict) = policy.check()
    {
        report_conflict(settings, &path("keys"), conflict.setting, conflict.problem, problems);
    }
    if let Ok(rules) = UpstreamRules::from_settings(settings, index)
        && let Err(conflict) = rules.check(ISSUER_PLACEHOLDER)
    {
        // The path of the setting already identifies the issuer.
        let problem = conflict
            .problem
            .strip_prefix(ISSUER_PLACEHOLDER)
            .unwrap_or(&conflict.problem)
            .trim_start_matches(": ");
        report_conflict(settings, &path("upstream"), conflict.setting, problem, problems);
    }

    let is_introspected = settings.text(&path("validate")) == Some("introspection");
    let lifetime = path("max_token_lifetime");
    if is_introspected && settings.flag("danger.issued_at_from_exp") && !settings.is_set(&lifetime) {
        let message =
            "is missing: with danger.issued_at_from_exp, set it to the exact lifetime of the provider's tokens.";
        problems.push(settings.location(&path("validate")), lifetime, message);
    }

    check_sign_out(index, &path, settings, problems, warnings);
    let is_recheck_ignored = mode_path(&path, settings) == path("validate") && has_recheck(&path, settings);
    if is_recheck_ignored {
        let message = "requires validate = \"signature\": otherwise the provider already validates every token. Remove \
                       recheck or validate.";
        problems.report(settings, &path("recheck"), message);
    }

    match settings.text(&mode_path(&path, settings)) {
        Some("signature") => warn_unused_upstream(&path("upstream"), settings, warnings),
        Some("introspection") => check_credentials(index, &path, settings, problems, warnings),
        Some("userinfo") => check_userinfo(&path, settings, problems, warnings),
        _ => {}
    }
}

/// Requires HTTPS of the URLs that the node calls. The issuer's own URL is only a name, unless discovery needs it.
pub(crate) fn check_called_urls(
    index: usize,
    settings: &ValueMap,
    problems: &mut Diagnostics,
    warnings: &mut Diagnostics,
) {
    let path = |key: &str| format!("issuers[{index}].{key}");
    let discovered = discovered_settings(&path, settings).join(" and ");
    // The keys of an application's own tokens are never discovered.
    let is_discovered = !discovered.is_empty() && !own_tokens::is_enabled(settings, index);
    let is_called = is_discovered || settings.is_set(&path("preset.name"));
    let keys = ["jwks_url", "upstream.endpoint", "preset.admin"];

    // With a preset, the user has written the scheme in one of its parameters.
    let is_plain_http = |key: &str| settings.text(&path(key)).is_some_and(|url| url.starts_with("http://"));
    let url_key = ["preset.server", "preset.domain", "preset.issuer"]
        .into_iter()
        .find(|key| is_plain_http("url") && is_plain_http(key))
        .unwrap_or("url");

    for key in is_called.then_some(url_key).into_iter().chain(keys) {
        let setting = path(key);
        let Some(url) = settings.text(&setting).filter(|url| !url.starts_with("https://")) else {
            continue;
        };

        let alternative = if key == "url" && !settings.is_set(&path("preset.name")) {
            format!(" If \"iss\" of the tokens has exactly this value, set {discovered} instead.")
        } else {
            String::new()
        };
        if !url.starts_with("http://") {
            let message = format!("does not begin with \"https://\", which discovery requires.{alternative}");
            problems.report(settings, &setting, message);
        } else if settings.flag("danger.allow_http") {
            let message = "is plain HTTP, and danger.allow_http is on: attackers on the network can forge tokens.";
            warnings.report(settings, &setting, message);
        } else if !settings.is_invalid("danger.allow_http") {
            let message = format!(
                "is plain HTTP: attackers on the network could forge tokens. Use https, or for tests set \
                 danger.allow_http = true (AUTHMESH_DANGER_ALLOW_HTTP).{alternative}"
            );
            problems.report(settings, &setting, message);
        }
    }
}

/// The settings of the endpoints that the node needs and has to find by discovery, because they are not set.
fn discovered_settings(path: &impl Fn(&str) -> String, settings: &ValueMap) -> Vec<&'static str> {
    let is_set = |key: &str| settings.is_set(&path(key));
    let has_upstream = settings
        .text(&mode_path(path, settings))
        .is_some_and(|mode| mode != "signature");
    let needs_keys = settings.text(&path("validate")) == Some("signature")
        || settings.flag(&path("upstream.signed"))
        || !settings.list(&path("logout.client_ids")).is_empty();
    let needs_access_token = is_set("sign_out.client_id") && !is_set("sign_out.token_file");

    let endpoints = [
        ("jwks_url", needs_keys),
        ("upstream.endpoint", has_upstream),
        ("sign_out.token_url", needs_access_token),
    ];
    endpoints
        .into_iter()
        .filter(|(key, is_needed)| *is_needed && !is_set(key))
        .map(|(key, _)| key)
        .collect()
}

fn has_recheck(path: &impl Fn(&str) -> String, settings: &ValueMap) -> bool {
    settings.text(&path("recheck")).is_some_and(|mode| mode != "off")
}

/// The path of the setting that selects the provider's endpoint: `recheck` if it is in effect, or else `validate`.
fn mode_path(path: &impl Fn(&str) -> String, settings: &ValueMap) -> String {
    match settings.text(&path("validate")) {
        Some("signature") if has_recheck(path, settings) => path("recheck"),
        _ => path("validate"),
    }
}

/// Reports a conflict that the SDK found for `conflict_key`, at the location of a setting that the user has set.
/// Prefers `conflict_key` itself, then a setting that the message mentions.
fn report_conflict(settings: &ValueMap, section: &str, conflict_key: &str, problem: &str, problems: &mut Diagnostics) {
    let path = |key: &str| format!("{section}.{key}");
    let section_name = section.rsplit('.').next();
    let set_keys: Vec<&str> = catalog::settings_in(Some("issuers"))
        .filter(|setting| setting.section().rsplit('.').next() == section_name)
        .map(schema::Setting::key)
        .filter(|key| settings.is_set(&path(key)))
        .collect();

    let reported_key = set_keys
        .iter()
        .find(|key| **key == conflict_key)
        .or_else(|| set_keys.iter().find(|key| problem.contains(**key)))
        .or_else(|| set_keys.first())
        .map_or(conflict_key, |key| *key);
    problems.push(settings.location(&path(reported_key)), path(conflict_key), problem);
}

fn settings_without_default(section: &str) -> impl Iterator<Item = &'static schema::Setting> {
    catalog::settings_in(Some("issuers"))
        .filter(move |setting| setting.section() == section && matches!(setting.fallback, Fallback::Unset { .. }))
}

/// Warns about `upstream` settings without a default, which have no effect if tokens are verified by signature.
fn warn_unused_upstream(section: &str, settings: &ValueMap, warnings: &mut Diagnostics) {
    for setting in settings_without_default("issuers[].upstream") {
        let path = format!("{section}.{}", setting.key());
        if settings.is_set(&path) {
            let message = "has no effect, because this issuer's tokens are checked by their signature: remove it, or \
                           set validate or recheck to \"introspection\".";
            warnings.report(settings, &path, message);
        }
    }
}

/// Whether the section `sign_out` is enabled, so that revoking a user also terminates their sessions at the provider.
pub(crate) fn has_sign_out(settings: &ValueMap, index: usize) -> bool {
    let path = |key: &str| format!("issuers[{index}].sign_out.{key}");
    let has_credentials = ["client_id", "token_file"]
        .iter()
        .any(|key| settings.is_set(&path(key)));
    // These settings list the HTTP requests that terminate the sessions of a user, or a single session.
    let has_requests = ["subject", "session"]
        .iter()
        .any(|key| !settings.list(&path(key)).is_empty());

    has_credentials
        || has_requests
        || (settings.is_set(&format!("issuers[{index}].preset.admin"))
            && signs_out_without_credentials(index, settings))
}

fn signs_out_without_credentials(index: usize, settings: &ValueMap) -> bool {
    preset_provider(index, settings)
        .and_then(|provider| provider.sign_out)
        .is_some_and(|sign_out| sign_out.credentials_optional)
}

fn preset_provider(index: usize, settings: &ValueMap) -> Option<Provider> {
    let no_audiences = &[];
    preset::from_settings(index, settings)?.provider(no_audiences).ok()
}

fn check_sign_out(
    index: usize,
    path: &impl Fn(&str) -> String,
    settings: &ValueMap,
    problems: &mut Diagnostics,
    warnings: &mut Diagnostics,
) {
    let sign_out_path = |key: &str| path(&format!("sign_out.{key}"));
    let is_set = |key: &str| settings.is_set(&sign_out_path(key));

    if !has_sign_out(settings, index) {
        if let Some(first) = settings_without_default("issuers[].sign_out").find(|setting| is_set(setting.key())) {
            let message = "has no effect: set client_id, token_file or subject, too.";
            warnings.report(settings, &sign_out_path(first.key()), message);
        }
        let admin = path("preset.admin");
        if settings.is_set(&admin) {
            let message = "has no effect without credentials: set sign_out.client_id or sign_out.token_file, too.";
            warnings.report(settings, &admin, message);
        }
        return;
    }

    // A missing setting has no line of its own.
    let client_location = settings.location(&sign_out_path("client_id"));
    let has_secret = is_set("client_secret") || is_set("client_secret_file");
    let has_private_key = is_set("private_key_file");
    if is_set("client_id") && !has_secret && !has_private_key {
        let message = "is missing, and so is private_key_file: the client needs one of them to authenticate.";
        warnings.push(client_location.clone(), sign_out_path("client_secret_file"), message);
    }
    if has_secret && has_private_key {
        let message = "and a client secret are both set, and the client uses the key. Remove the other.";
        warnings.report(settings, &sign_out_path("private_key_file"), message);
    }
    if is_set("client_id") && !is_set("audience") && has_custom_auth0_domain(path, settings) {
        let message = "is missing: with a custom domain, the audience of Auth0's Management API keeps the tenant's \
                       original domain. Set it to \"https://TENANT.auth0.com/api/v2/\", or sign-outs will fail.";
        warnings.push(client_location.clone(), sign_out_path("audience"), message);
    }

    let has_no_requests = ["subject", "session"]
        .iter()
        .all(|key| settings.list(&sign_out_path(key)).is_empty());
    if has_no_requests && !settings.is_set(&path("preset.name")) {
        let message = "is missing: list the requests that terminate a user's sessions, as in \"POST \
                    https://login.example.com/users/{subject}/logout\", or use a preset that defines them.";
        warnings.push(client_location, sign_out_path("subject"), message);
    }
    if let Some(body) = settings.text(&sign_out_path("body"))
        && deserialize::<serde_json::Value>(body.as_bytes()).is_err()
    {
        problems.report(settings, &sign_out_path("body"), "is not JSON.");
    }

    if !is_set("client_secret")
        && let Some(name) = settings.file(&sign_out_path("client_secret_file"))
        && let Err(message) = read_secret(name, MIN_CREDENTIAL_BYTES)
    {
        problems.report(settings, &sign_out_path("client_secret_file"), message);
    }
    if let Some(name) = settings.file(&sign_out_path("private_key_file"))
        && let Err(message) = read_key(name)
    {
        problems.report(settings, &sign_out_path("private_key_file"), message);
    }
}

fn has_custom_auth0_domain(path: &impl Fn(&str) -> String, settings: &ValueMap) -> bool {
    // The second suffix is that of private cloud tenants.
    settings.text(&path("preset.name")) == Some("auth0")
        && !settings
            .text(&path("preset.tenant"))
            .is_some_and(|tenant| tenant.ends_with(".auth0.com") || tenant.ends_with(".auth0app.com"))
}

/// Checks the credentials for introspection: a client, a bearer token, or none.
fn check_credentials(
    index: usize,
    path: &impl Fn(&str) -> String,
    settings: &ValueMap,
    problems: &mut Diagnostics,
    warnings: &mut Diagnostics,
) {
    let client_keys = ["client_id", "client_secret", "client_secret_file", "private_key_file"];
    let has_client = client_keys
        .iter()
        .any(|key| settings.is_set(&path(&format!("upstream.{key}"))));
    let token = path("upstream.token_file");
    let endpoint = path("upstream.endpoint");
    if settings.is_set(&token) {
        if has_client {
            let message = "and a client are both set, but the node can use only one of them. Remove the other.";
            problems.report(settings, &token, message);
        } else if let Some(name) = settings.file(&token)
            && let Err(message) = read_secret(name, MIN_CREDENTIAL_BYTES)
        {
            problems.report(settings, &token, message);
        }
    } else if has_client {
        check_client(path, settings, problems, warnings);
    } else if preset_provider(index, settings).is_some_and(|provider| provider.hides_introspection()) {
        // The introspection endpoint is part of the provider's admin API, which needs no client credentials.
    } else if settings.is_set(&endpoint) {
        let message = "is called without credentials, which most providers reject. Set upstream.client_id or \
                       upstream.token_file, unless the endpoint needs none.";
        warnings.report(settings, &endpoint, message);
    } else {
        check_client(path, settings, problems, warnings); // Reports the missing client ID and secret.
    }
}

fn check_client(
    path: &impl Fn(&str) -> String,
    settings: &ValueMap,
    problems: &mut Diagnostics,
    warnings: &mut Diagnostics,
) {
    let client = path("upstream.client_id");
    let key_file = path("upstream.private_key_file");
    let secret = path("upstream.client_secret");
    let file = path("upstream.client_secret_file");

    if !settings.is_set(&client) {
        let message = "is missing: introspection endpoints require authentication. Set the client ID that you have \
                       registered there.";
        problems.push(settings.location(&mode_path(path, settings)), client, message);
    }

    let has_secret = settings.is_set(&secret);
    let has_file = settings.is_set(&file);
    let has_private_key = settings.is_set(&key_file);
    if has_secret && has_file {
        let message = "is ignored, because the variable with the secret takes precedence. Remove one of the two.";
        warnings.report(settings, &file, message);
    }
    if has_private_key && (has_secret || has_file) {
        let message = "and a client secret are both set, but the client can use only one of them. Remove the other.";
        problems.report(settings, &key_file, message);
    } else if !(has_private_key || has_secret || has_file) {
        let message = "is missing, and so is private_key_file: the client needs one of them to authenticate. Set one, \
                       or the variable with the secret itself.";
        problems.push(settings.location(&mode_path(path, settings)), file.as_str(), message);
    }

    if !has_secret
        && let Some(name) = settings.file(&file)
        && let Err(message) = read_secret(name, MIN_CREDENTIAL_BYTES)
    {
        problems.report(settings, &file, message);
    }
    if let Some(name) = settings.file(&key_file)
        && let Err(message) = read_key(name)
    {
        problems.report(settings, &key_file, message);
    }

    let endpoint = path("upstream.endpoint");
    let audience = path("upstream.assertion_audience");
    if has_private_key && settings.is_set(&endpoint) && !settings.is_set(&audience) {
        let message = "is missing: with upstream.endpoint, also set the audience of the client assertion, usually the \
                       issuer.";
        problems.push(settings.location(&key_file), audience, message);
    }
}

fn check_userinfo(
    path: &impl Fn(&str) -> String,
    settings: &ValueMap,
    problems: &mut Diagnostics,
    warnings: &mut Diagnostics,
) {
    let introspection_keys = [
        "client_id",
        "client_secret_file",
        "client_secret",
        "private_key_file",
        "token_file",
        "assertion_audience",
    ];
    for key in introspection_keys.map(|key| path(&format!("upstream.{key}"))) {
        if settings.is_set(&key) {
            let message = "has no effect, because userinfo requests use only the token: remove it, or set validate = \
                 \"introspection\".";
            warnings.report(settings, &key, message);
        }
    }
    if settings.flag(&path("upstream.signed")) {
        let signed = path("upstream.signed");
        let message = "is on, but responses of userinfo endpoints are not signed: turn it off.";
        problems.report(settings, &signed, message);
    }
    // Userinfo responses contain neither audience nor iat, and opaque tokens have no claims of their own.
    let is_opaque = settings.flag(&path("upstream.opaque")) && !has_recheck(path, settings);
    if is_opaque && !(settings.flag("danger.any_audience") && settings.flag("danger.without_issued_at")) {
        let message = "is \"userinfo\", which provides neither the audience nor the issue time of opaque tokens, so \
                       all of them are rejected. Use introspection, or set danger.any_audience and \
                       danger.without_issued_at and remove the audience.";
        warnings.report(settings, &path("validate"), message);
    }
}

/// Allows at most one issuer for opaque tokens, because they do not name their issuer.
pub(crate) fn check_opaque(settings: &ValueMap, problems: &mut Diagnostics) {
    let mut first_index = None;
    for index in 0..settings.count("issuers") {
        let path = |key: &str| format!("issuers[{index}].{key}");
        let uses_upstream = settings.text(&path("validate")).is_some_and(|mode| mode != "signature");
        if !uses_upstream || !settings.flag(&path("upstream.opaque")) {
            continue;
        }
        let Some(first_index) = first_index else {
            first_index = Some(index);
            continue;
        };
        let setting = if settings.is_set(&path("upstream.opaque")) {
            path("upstream.opaque")
        } else {
            path("validate")
        };
        let message = format!(
            "is also on for issuers[{first_index}], but opaque tokens do not name their issuer and are sent to only one. \
             Turn it off for all others."
        );
        problems.push(settings.location(&setting), path("upstream.opaque"), message);
    }
}

/// Reads a secret of at least `min_bytes` from its file.
pub(crate) fn read_secret(path: &Path, min_bytes: usize) -> Result<Secret, String> {
    // Allow for whitespace around a secret of the maximum length.
    let limit = Secret::MAX_BYTES as u64 + 64;
    Secret::with_min_length(unquote(&source::read_text(path, limit)?), min_bytes)
        .map_err(|error| format!("names a file whose content {error}"))
}

/// Reads a private key from its file, as PEM or JWK.
pub(crate) fn read_key(path: &Path) -> Result<SigningKey, String> {
    let bytes =
        source::read_regular(path, MAX_PRIVATE_KEY_BYTES).map_err(|error| format!("names a file that {error}"))?;
    let is_jwk = text::decode(&bytes).is_ok_and(|text| text.trim_start().starts_with('{'));
    let key = if is_jwk {
        SigningKey::from_jwk(&bytes)
    } else {
        SigningKey::from_pem(&bytes)
    };
    key.map_err(|error| format!("names a file that cannot be used: {error}"))
}

/// Rejects an issuer URL that contradicts the preset, and a missing introspection endpoint.
pub(crate) fn check_preset(index: usize, settings: &ValueMap, problems: &mut Diagnostics) {
    let path = |key: &str| format!("issuers[{index}].{key}");
    let (Some(url), Some(provider)) = (settings.text(&path("url")), preset_provider(index, settings)) else {
        return;
    };
    check_endpoint(index, &provider, settings, problems);
    if url != provider.issuer {
        let message = format!(
            "contradicts the preset, which uses \"{}\". Remove the setting or the preset",
            provider.issuer
        );
        problems.report(settings, &path("url"), message);
    }
}

/// Requires an address for introspection if the provider's discovery document does not list the endpoint.
fn check_endpoint(index: usize, provider: &Provider, settings: &ValueMap, problems: &mut Diagnostics) {
    let path = |key: &str| format!("issuers[{index}].{key}");
    let endpoint = path("upstream.endpoint");
    let uses_introspection = settings.text(&mode_path(&path, settings)) == Some("introspection");
    let has_address = settings.is_set(&endpoint) || settings.is_set(&path("preset.admin"));
    if uses_introspection && provider.hides_introspection() && !has_address {
        let message = "is missing: the provider's discovery document does not name it. Set the URL of its introspection \
                       endpoint, or set preset.admin to the URL of its admin API.";
        problems.push(settings.location(&mode_path(&path, settings)), endpoint, message);
    }
}
