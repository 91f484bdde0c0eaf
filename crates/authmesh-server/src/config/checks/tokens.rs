//! Checks the section `[tokens]`.

use authmesh_core::keyring;
use authmesh_tokens::internal::PostgresUrl;

use super::common::{check_port, reject_settings_of_disabled_section};
use super::redis::check_password;
use super::tls;
use crate::config::base::problem::{Diagnostics, printable_name};
use crate::config::base::source;
use crate::config::engine::value_map::ValueMap;

pub(crate) fn check(settings: &ValueMap, problems: &mut Diagnostics, warnings: &mut Diagnostics) {
    let database_setting = "tokens.database";
    check_password(settings, "tokens.password", problems, warnings);
    if settings.is_invalid(database_setting) {
        return;
    }
    let Some(database) = settings.text(database_setting) else {
        let message = "is set, but tokens.database is not: set tokens.database, or remove this setting.";
        reject_settings_of_disabled_section(settings, database_setting, message, problems);
        return;
    };

    for (setting, message) in [
        (
            "tokens.key_ring_file",
            "is missing: create a key ring for the table with `authmesh keyring generate FILE`, and set its path here.",
        ),
        (
            "tokens.issuer",
            "is missing: signed tokens need an issuer, which is the public URL of this service.",
        ),
        (
            "tokens.audience",
            "is missing: list the services for which signed tokens and API keys are meant.",
        ),
    ] {
        if !settings.is_set(setting) && !settings.is_invalid(setting) {
            problems.push(settings.location(database_setting), setting, message);
        }
    }

    if let Some(url) = PostgresUrl::parse(database) {
        check_postgres(settings, &url, warnings);
    }
    check_issuer(settings, problems);
    check_key_ring(settings, problems);
    check_listener(settings, problems, warnings);
}

fn check_postgres(settings: &ValueMap, url: &PostgresUrl, warnings: &mut Diagnostics) {
    let setting = "tokens.database";
    if !url.is_safe() {
        let message = "connects to another machine without verifying its host name: attackers on the network could \
                       impersonate the database. Add ?sslmode=verify-full.";
        warnings.report(settings, setting, message);
    }
    for parameter in url.ignored() {
        let message = match &**parameter {
            "target_session_attrs" => {
                "selects a standby, which can report revoked tokens as valid. The node uses the primary instead: \
                 write target_session_attrs=read-write."
                    .to_owned()
            }
            _ => format!(
                "has the parameter {}, which has no effect: remove it.",
                printable_name(parameter)
            ),
        };
        warnings.report(settings, setting, message);
    }
}

fn check_issuer(settings: &ValueMap, problems: &mut Diagnostics) {
    let setting = "tokens.issuer";
    let Some(issuer) = settings.text(setting) else { return };
    if issuer.starts_with("http://") && !settings.flag("danger.allow_http") {
        let message = "is plain HTTP: attackers on the network could forge tokens. Use https, or for tests set \
                       danger.allow_http = true.";
        problems.report(settings, setting, message);
    }
    for index in 0..settings.count("issuers") {
        if settings.text(&format!("issuers[{index}].url")) == Some(issuer) {
            let message = format!(
                "is also issuers[{index}].url: remove that section, because the node accepts its own tokens without it."
            );
            problems.report(settings, setting, message);
        }
    }
}

/// Rejects reuse of the cluster's key ring: every service in the cluster has those keys and could sign tokens.
fn check_key_ring(settings: &ValueMap, problems: &mut Diagnostics) {
    let setting = "tokens.key_ring_file";
    let read = |setting: &str| source::read_text(settings.file(setting)?, keyring::MAX_FILE_BYTES).ok();
    if let Some(ring) = read(setting)
        && let Some(cluster_ring) = read("cluster.key_ring_file")
        && !ring.trim().is_empty()
        && ring.trim() == cluster_ring.trim()
    {
        let message = "has the same keys as cluster.key_ring_file, so every service in the cluster could sign \
                       tokens: create a separate key ring.";
        problems.report(settings, setting, message);
    }
}

fn check_listener(settings: &ValueMap, problems: &mut Diagnostics, warnings: &mut Diagnostics) {
    let setting = "tokens.listen";
    let others = ["server.listen", "admin.listen", "logout.listen", "cache_api.listen"];
    check_port(settings, setting, &others, "the API of token records", problems);
    if tls::is_exposed_without_tls(settings, "tokens") {
        let message = "is reachable from other machines over plain HTTP: restrict access to your services, and set \
                       tls.cert_file or put a TLS proxy in front.";
        warnings.report(settings, setting, message);
    }
}
