//! Checks the section `[issuers.own]`, and reads the keys that it names.

use authmesh_core::jose::{Algorithm, AlgorithmSet};
use authmesh_core::setup::key_files::KeyFiles;
use authmesh_core::setup::secrets::{parse_secret, secret_warning};
use authmesh_core::{ClaimNames, Rules};

use crate::config::base::problem::Diagnostics;
use crate::config::engine::declare::FromSettings as _;
use crate::config::engine::value_map::ValueMap;
use crate::config::settings::fields::SecretEncoding;
use crate::config::settings::table::IssuerOwn;

const SECRET_KEYS: [&str; 2] = ["own.secret", "own.secret_files"];
/// Each of these enables the section, unless it is an empty list.
pub(crate) const ENABLING_KEYS: [&str; 6] = [
    "own.secret",
    "own.secret_files",
    "own.public_key_files",
    "own.omits",
    "own.signs_only_access_tokens",
    "own.refresh_rules",
];

/// The settings of one issuer.
#[derive(Clone, Copy)]
struct Issuer<'a> {
    settings: &'a ValueMap,
    index: usize,
}

impl Issuer<'_> {
    fn path(self, key: &str) -> String {
        format!("issuers[{}].{key}", self.index)
    }

    /// An empty list does not count, because `authmesh config print` writes those for every issuer.
    fn has(self, key: &str) -> bool {
        let path = self.path(key);
        let is_empty_list = self
            .settings
            .typed::<Vec<String>>(&path, 0)
            .is_ok_and(|list| list.is_empty());
        self.settings.is_set(&path) && !is_empty_list
    }

    fn first_of<'k>(self, keys: &[&'k str]) -> Option<&'k str> {
        keys.iter().copied().find(|key| self.has(key))
    }

    fn report(self, list: &mut Diagnostics, key: &str, message: impl Into<String>) {
        list.report(self.settings, &self.path(key), message);
    }
}

pub(crate) fn is_enabled(settings: &ValueMap, index: usize) -> bool {
    Issuer { settings, index }.first_of(&ENABLING_KEYS).is_some()
}

pub(crate) fn check(settings: &ValueMap, problems: &mut Diagnostics, warnings: &mut Diagnostics) {
    let mut first_without_iss = None;
    for index in 0..settings.count("issuers") {
        let issuer = Issuer { settings, index };
        check_algorithms(issuer, problems);
        let Some(own_key) = issuer.first_of(&ENABLING_KEYS) else {
            continue;
        };

        check_key_source(issuer, own_key, problems);
        check_provider_settings(issuer, problems);
        check_claim_rules(issuer, own_key, problems);
        check_named_claims(issuer, problems);
        if let Ok(own) = IssuerOwn::from_settings(settings, index) {
            check_keys(issuer, &own, problems, warnings);
        }

        let omits_iss = settings
            .list(&issuer.path("own.omits"))
            .iter()
            .any(|name| name == "iss");
        if omits_iss && let Some(first) = first_without_iss.replace(index) {
            let message = format!(
                "has \"iss\", and so has issuers[{first}]: a token without iss could belong to either. Let one of the \
                 applications add iss."
            );
            issuer.report(problems, "own.omits", message);
        }
    }
}

fn check_algorithms(issuer: Issuer<'_>, problems: &mut Diagnostics) {
    let path = issuer.path("algorithms");
    let names = issuer.settings.list(&path);
    let has_secret = issuer.first_of(&SECRET_KEYS).is_some();
    let is_default = names.iter().map(|name| name.parse().ok()).collect::<Option<_>>() == Some(AlgorithmSet::ALL);
    if is_default {
        return;
    }

    for (number, name) in names.iter().enumerate() {
        let algorithm = Algorithm::hmac_named(name).or_else(|| name.parse().ok());
        if algorithm.is_none_or(|algorithm| Rules::algorithms_fit_key(algorithm.into(), has_secret)) {
            continue;
        }

        let message = if has_secret {
            "needs a public key, but the issuer has a secret: use HS256, HS384 or HS512."
        } else {
            "is symmetric (HS*), and so needs the application's secret in own.secret_files. For a provider, use \
             RS256, ES256 or EdDSA."
        };
        problems.report_item(issuer.settings, &path, number, message);
    }
}

fn check_key_source(issuer: Issuer<'_>, own_key: &str, problems: &mut Diagnostics) {
    let has_secret = issuer.first_of(&SECRET_KEYS).is_some();
    let key_sources = [has_secret, issuer.has("own.public_key_files"), issuer.has("jwks_url")];
    let message = match key_sources.into_iter().filter(|is_set| *is_set).count() {
        0 => Some("is set, but the issuer has no key: set own.secret_files, own.public_key_files or jwks_url."),
        1 => None,
        _ => {
            Some("is not the issuer's only kind of key: keep only one of a secret, own.public_key_files and jwks_url.")
        }
    };
    if let Some(message) = message {
        issuer.report(problems, own_key, message);
    }
}

fn check_provider_settings(issuer: Issuer<'_>, problems: &mut Diagnostics) {
    let settings = issuer.settings;
    let has_secret = issuer.first_of(&SECRET_KEYS).is_some();
    let differs = |key: &str, default: &str| settings.text(&issuer.path(key)).is_some_and(|text| text != default);

    for (key, is_conflict) in [
        ("preset.name", issuer.has("preset.name")),
        ("validate", differs("validate", "signature")),
        ("recheck", differs("recheck", "off")),
        ("logout.client_ids", issuer.has("logout.client_ids") && has_secret),
    ] {
        if is_conflict {
            let message = "is for an identity provider, but the section own is for an application that signs its own \
                           tokens. Remove one of them.";
            issuer.report(problems, key, message);
        }
    }
}

fn check_claim_rules(issuer: Issuer<'_>, own_key: &str, problems: &mut Diagnostics) {
    let settings = issuer.settings;
    let signs_only_access_tokens = settings.flag(&issuer.path("own.signs_only_access_tokens"));
    if !issuer.has("claim_rules") && issuer.has("own.refresh_rules") {
        let message = "needs claim_rules that only access tokens meet, such as [\"/token_type=access\"].";
        issuer.report(problems, "own.refresh_rules", message);
    } else if !issuer.has("claim_rules") && !signs_only_access_tokens {
        let message = "is missing: a refresh or password reset token could pass as an access token. Add rules that only \
                       access tokens meet, such as [\"/token_type=access\"], or set own.signs_only_access_tokens = true.";
        problems.push(
            settings.location(&issuer.path(own_key)),
            issuer.path("claim_rules"),
            message,
        );
    }
}

fn check_named_claims(issuer: Issuer<'_>, problems: &mut Diagnostics) {
    let entries = issuer.settings.list(&issuer.path("claims"));
    let claims: Vec<_> = entries
        .iter()
        .filter_map(|entry| ClaimNames::parse(entry).ok())
        .collect();
    if let Err(message) = ClaimNames::check_for_own_tokens(&claims) {
        issuer.report(problems, "claims", message);
    }
}

fn check_keys(issuer: Issuer<'_>, own: &IssuerOwn, problems: &mut Diagnostics, warnings: &mut Diagnostics) {
    let (key, result) = if let Some(secret) = &own.secret {
        if !own.secret_files.is_empty() {
            let message = "is ignored, because the variable with the secret takes precedence. Remove one of the two.";
            issuer.report(warnings, "own.secret_files", message);
        }
        let result = parse_secret(secret.expose().as_bytes(), own.secret_encoding.into()).map(|secret| {
            secret_warning(&secret)
                .into_iter()
                .map(str::to_owned)
                .collect::<Vec<_>>()
        });
        ("own.secret", result)
    } else if !own.secret_files.is_empty() {
        (
            "own.secret_files",
            read_key_warnings(&own.secret_files, Some(own.secret_encoding)),
        )
    } else if !own.public_key_files.is_empty() {
        ("own.public_key_files", read_key_warnings(&own.public_key_files, None))
    } else {
        return;
    };

    match result {
        Ok(messages) => {
            for message in messages {
                issuer.report(warnings, key, message);
            }
        }
        Err(message) => issuer.report(problems, key, message),
    }
}

/// Reads key files as a starting node does, and returns only the warnings about them.
fn read_key_warnings(paths: &[String], encoding: Option<SecretEncoding>) -> Result<Vec<String>, String> {
    let files = KeyFiles {
        paths: paths.iter().map(Into::into).collect(),
        secret_encoding: encoding.map(Into::into),
    };
    Ok(files
        .read_at_start()?
        .into_iter()
        .filter_map(|file| file.warning)
        .collect())
}
