//! Runs the checks of all sections, and contains those that have no module of their own. A problem rejects the
//! configuration, and a warning does not.
//!
//! Do not copy a check of the libraries to here: `authmesh config check` runs those in a dry run of the start. To
//! report one with its line, call the library's predicate or limit, and add only the location and the wording.

use std::collections::BTreeMap;

use super::common::check_port;
use super::{cache_api, certificates, claims, clients, gossip, issuers, own_tokens, redis, routes, tls, tokens};
use crate::config::base::problem::Diagnostics;
use crate::config::base::rules::identity;
use crate::config::base::secret::Secret;
use crate::config::base::units::format_duration;
use crate::config::engine::value::Value;
use crate::config::engine::value_map::ValueMap;
use crate::config::settings::catalog;

/// Runs all checks, and returns the admin credential from its variable or its file. `has_operators` says whether any
/// named operators have credentials for the admin API.
pub(crate) fn run(
    settings: &ValueMap,
    has_operators: bool,
    problems: &mut Diagnostics,
    warnings: &mut Diagnostics,
) -> Option<Secret> {
    let token = read_admin_token(settings, problems, warnings);
    warn_if_guessable(settings, token.as_ref(), warnings);

    let file_setting = "admin.operators_file";
    // The file is reloaded, so an empty one may get operators later.
    let is_file_empty = !has_operators && settings.file(file_setting).is_some();
    if is_file_empty && token.is_none() {
        let message = "names a file without operators, so no one can use the admin API until it has one: write one per line, as \
                       NAME:ROLE:CREDENTIAL.";
        warnings.report(settings, file_setting, message);
    }

    let has_admin_api = token.is_some() || has_operators || is_file_empty;
    check_admin_listener(settings, has_admin_api, problems, warnings);
    check_logout(settings, has_admin_api, problems, warnings);
    check_headers(settings, problems);
    if settings.flag("server.header_first") && settings.text("server.cookie").is_none() {
        let message = "has no effect, because server.cookie is not set: set server.cookie, or remove this setting.";
        warnings.report(settings, "server.header_first", message);
    }

    clients::check(settings, problems, warnings);
    check_issuers(settings, problems, warnings);
    certificates::check(settings, problems);
    tls::check(settings, problems);
    redis::check(settings, problems, warnings);
    gossip::check(settings, problems, warnings);
    tokens::check(settings, problems, warnings);
    routes::check(settings, problems, warnings);
    cache_api::check(settings, problems, warnings);
    claims::check(settings, problems, warnings);
    warn_about_dangers(settings, warnings);
    token
}

fn read_admin_token(settings: &ValueMap, problems: &mut Diagnostics, warnings: &mut Diagnostics) -> Option<Secret> {
    let file = settings.file("admin.token_file");
    if let Some(Value::Secret(secret)) = settings.value("admin.token") {
        if file.is_some() {
            let message = "is ignored, because AUTHMESH_ADMIN_TOKEN takes precedence. Remove one of the two.";
            warnings.report(settings, "admin.token_file", message);
        }
        return Some(secret.clone());
    }
    match issuers::read_secret(file?, Secret::MIN_BYTES) {
        Ok(secret) => Some(secret),
        Err(message) => {
            problems.report(settings, "admin.token_file", message);
            None
        }
    }
}

fn warn_if_guessable(settings: &ValueMap, token: Option<&Secret>, warnings: &mut Diagnostics) {
    if token.is_some_and(Secret::is_guessable)
        && let Some(setting) = ["admin.token", "admin.token_file"]
            .into_iter()
            .find(|name| settings.value(name).is_some())
    {
        let message = "looks like a published example, and anyone who knows it can sign out every user: use the output \
                       of `openssl rand -hex 32`.";
        warnings.report(settings, setting, message);
    }
}

fn check_admin_listener(
    settings: &ValueMap,
    has_admin_api: bool,
    problems: &mut Diagnostics,
    warnings: &mut Diagnostics,
) {
    let Some(admin) = settings.address("admin.listen") else {
        return;
    };

    if !has_admin_api {
        if settings.is_set("admin.listen")
            && !settings.is_invalid("admin.token")
            && !settings.is_invalid("admin.token_file")
        {
            let message = if admin.ip().is_loopback() {
                "is set, but the admin API has no credential unless the node has a state directory: start it with \
                 --state-dir, or set admin.token_file or AUTHMESH_ADMIN_TOKEN."
            } else {
                "is set, but the admin API is disabled because it has no credential: set admin.token_file or \
                 AUTHMESH_ADMIN_TOKEN."
            };
            warnings.report(settings, "admin.listen", message);
        }
        return;
    }

    check_port(settings, "admin.listen", &["server.listen"], "the admin API", problems);
    if tls::is_exposed_without_tls(settings, "admin") {
        let message = "is reachable from other machines over plain HTTP: restrict access to operators, and set \
                       tls.cert_file or put a TLS proxy in front.";
        warnings.report(settings, "admin.listen", message);
    }
}

/// Checks the listener for OpenID Connect back-channel logout.
fn check_logout(settings: &ValueMap, has_admin_api: bool, problems: &mut Diagnostics, warnings: &mut Diagnostics) {
    let paths: Vec<String> = (0..settings.count("issuers"))
        .map(|index| format!("issuers[{index}].logout.client_ids"))
        .collect();
    let is_invalid = paths.iter().any(|path| settings.is_invalid(path));
    let first_with_clients = paths.iter().find(|path| !settings.list(path).is_empty());

    if settings.address("logout.listen").is_none() {
        if let Some(path) = first_with_clients.filter(|_| !settings.is_invalid("logout.listen")) {
            let message = "is set, but there is no listener for logout tokens: set logout.listen.";
            warnings.report(settings, path, message);
        }
        return;
    }

    if first_with_clients.is_none() && !is_invalid {
        let message = "is set, but no issuer has logout.client_ids: no logout token could be accepted. Set it in a \
                       section [issuers.logout].";
        problems.report(settings, "logout.listen", message);
    }

    let mut other_listeners = vec!["server.listen"];
    other_listeners.extend(has_admin_api.then_some("admin.listen"));
    check_port(settings, "logout.listen", &other_listeners, "logout tokens", problems);
}

/// Rejects two settings that name the same header for passing a claim to the protected service.
fn check_headers(settings: &ValueMap, problems: &mut Diagnostics) {
    // Many servers treat `_`, `-` and `.` in header names alike.
    let normalize = |name: &str| name.to_ascii_lowercase().replace(['_', '.'], "-");
    let mut header_owners: BTreeMap<String, &str> = BTreeMap::new();
    for setting in catalog::settings_in(None).filter(|setting| setting.section() == "server.headers") {
        let Some(name) = settings.text(setting.path).filter(|name| !name.is_empty()) else {
            continue;
        };
        if let Some(other) = header_owners.insert(normalize(name), setting.path) {
            // Report the setting that the user has set.
            let (culprit, other) = if settings.is_set(setting.path) {
                (setting.path, other)
            } else {
                (other, setting.path)
            };
            let message = format!(
                "is the same header as {other}: header names must differ in more than upper and lower case and `-`, \
                 `_`, `.`."
            );
            problems.report(settings, culprit, message);
        }
    }

    let path = "server.claim_headers";
    for (number, text) in settings.list(path).iter().enumerate() {
        let (_claim, header) = identity::parse_claim_header(text);
        if let Some(other) = header_owners.insert(normalize(&header), path) {
            let message = format!("uses the same header as {other}: name another one, as in \"roles=X-Auth-Groups\".");
            problems.report_item(settings, path, number, message);
        }
    }
}

fn check_issuers(settings: &ValueMap, problems: &mut Diagnostics, warnings: &mut Diagnostics) {
    let mut urls: BTreeMap<&str, usize> = BTreeMap::new();
    for index in 0..settings.count("issuers") {
        let path = |key: &str| format!("issuers[{index}].{key}");
        issuers::check_called_urls(index, settings, problems, warnings);
        if let Some(url) = settings.text(&path("url")) {
            if let Some(first_index) = urls.get(url) {
                let message = format!("is the same as issuers[{first_index}].url: merge the two sections.");
                problems.report(settings, &path("url"), message);
            } else {
                urls.insert(url, index);
            }
        }
        issuers::check_preset(index, settings, problems);
        issuers::check(index, settings, problems, warnings);
        let total = path("http.total_timeout");
        let connect = path("http.connect_timeout");
        check_at_least(settings, problems, &total, &connect);
    }
    issuers::check_opaque(settings, problems);
    own_tokens::check(settings, problems, warnings);
}

/// Requires the duration in the setting `greater` to be at least that in `lesser`.
fn check_at_least(settings: &ValueMap, problems: &mut Diagnostics, greater: &str, lesser: &str) {
    let (Some(greater_value), Some(lesser_value)) = (settings.duration(greater), settings.duration(lesser)) else {
        return;
    };
    if greater_value >= lesser_value {
        return;
    }

    // Report the setting that the user has set. If both are set, report the greater.
    let (culprit, relation, other, value) = if settings.is_set(greater) || !settings.is_set(lesser) {
        (greater, "at least", lesser, lesser_value)
    } else {
        (lesser, "at most", greater, greater_value)
    };
    let message = format!("must be {relation} {other}, which is {}.", format_duration(value));
    problems.report(settings, culprit, message);
}

fn warn_about_dangers(settings: &ValueMap, warnings: &mut Diagnostics) {
    if settings.flag("danger.without_issued_at") {
        let message = "is on: tokens without iat are accepted, and such a token can outlive its revocation. A sign-out \
                       also rejects its user's new tokens without iat. If another claim has the time of issue, set \
                       issued_at_claim instead.";
        warnings.report(settings, "danger.without_issued_at", message);
    }
    if settings.flag("danger.issued_at_from_exp") {
        let is_introspected = |index| settings.text(&format!("issuers[{index}].validate")) == Some("introspection");
        let message = if (0..settings.count("issuers")).any(is_introspected) {
            "is on: a token without iat that lives longer than max_token_lifetime can be accepted again after a sign-out. \
             If such tokens live shorter, a sign-out blocks sign-ins for the difference."
        } else {
            "has no effect, because no issuer has validate = \"introspection\": remove it."
        };
        warnings.report(settings, "danger.issued_at_from_exp", message);
    }
    for index in 0..settings.count("issuers") {
        let audience = format!("issuers[{index}].audience");
        if settings.flag("danger.any_audience") && settings.list(&audience).is_empty() {
            let message = "is empty, and danger.any_audience is on: tokens for any service are accepted.";
            warnings.report(settings, &audience, message);
        }
    }
}
