//! Checks the section `[redis]`.

use std::net::IpAddr;

use authmesh_core::internal::text::unquote;
use authmesh_core::setup::file::read_password;
use authmesh_redis::RedisConfig;

use super::common::reject_settings_of_disabled_section;
use crate::config::base::problem::Diagnostics;
use crate::config::engine::schema;
use crate::config::engine::value_map::ValueMap;

/// Settings that require TLS.
const TLS_FILES: [&str; 3] = ["redis.ca_file", "redis.client_cert_file", "redis.client_key_file"];

pub(crate) fn check(settings: &ValueMap, problems: &mut Diagnostics, warnings: &mut Diagnostics) {
    check_client_cert_pair(settings, problems);
    check_password(settings, "redis.password", problems, warnings);
    check_password(settings, "redis.sentinel_password", problems, warnings);

    if settings.is_invalid("redis.url") {
        return;
    }
    let urls = settings.list("redis.url");
    let Some(first) = urls.first() else {
        let message = "is set, but redis.url is not: set redis.url, or remove this setting.";
        reject_settings_of_disabled_section(settings, "redis.url", message, problems);
        if settings.flag("danger.any_eviction_policy") {
            let message = "has no effect without Redis: remove it.";
            warnings.report(settings, "danger.any_eviction_policy", message);
        }
        return;
    };

    check_sentinel(settings, problems);
    check_response_timeout(settings, problems);
    let uses_tls = is_tls(first);
    if urls.iter().any(|url| is_tls(url) != uses_tls) {
        let message = "mixes URLs with and without TLS: use rediss:// for all of them.";
        problems.report(settings, "redis.url", message);
    } else if !uses_tls {
        check_without_tls(settings, urls, problems, warnings);
    }

    if !settings.is_set("cluster.key_ring_file") {
        let message = "is missing: nodes that share a Redis need the same key ring. Create one with `authmesh keyring \
                       generate FILE`, copy it to every node, and set its path here.";
        problems.push(settings.location("redis.url"), "cluster.key_ring_file", message);
    }
    if settings.flag("danger.any_eviction_policy") {
        let message = "is on: Redis may evict revocations, and nodes that start later do not learn about them.";
        warnings.report(settings, "danger.any_eviction_policy", message);
    }
}

fn check_response_timeout(settings: &ValueMap, problems: &mut Diagnostics) {
    let setting = "redis.response_timeout";
    let min = RedisConfig::MIN_RESPONSE_TIMEOUT;
    if settings.duration(setting).is_some_and(|timeout| timeout < min) {
        let message = format!("must be at least {min:?}, because a write also waits for a replica.");
        problems.report(settings, setting, message);
    }
}

fn check_sentinel(settings: &ValueMap, problems: &mut Diagnostics) {
    if settings.is_set("redis.sentinel_primary") || settings.is_invalid("redis.sentinel_primary") {
        return;
    }
    for setting in [
        "redis.sentinel_username",
        "redis.sentinel_password",
        "redis.sentinel_password_file",
    ] {
        if settings.is_set(setting) {
            let message = "is set, but redis.sentinel_primary is not: set the primary's name, or remove this setting.";
            problems.report(settings, setting, message);
        }
    }
}

fn check_client_cert_pair(settings: &ValueMap, problems: &mut Diagnostics) {
    let cert = "redis.client_cert_file";
    let key = "redis.client_key_file";
    for (setting, counterpart) in [(cert, key), (key, cert)] {
        if settings.is_set(setting) && !settings.is_set(counterpart) {
            let message = format!("is set, but {counterpart} is not: mutual TLS needs both.");
            problems.report(settings, setting, message);
        }
    }
}

/// Checks the setting `{password}_file`. The setting `password` comes from a variable, and takes precedence.
pub(crate) fn check_password(
    settings: &ValueMap,
    password: &str,
    problems: &mut Diagnostics,
    warnings: &mut Diagnostics,
) {
    let setting = format!("{password}_file");
    let Some(path) = settings.file(&setting) else {
        return;
    };

    let location = settings.location(&setting);
    if settings.is_set(password) {
        let variable = schema::variable(password);
        let message = format!("is ignored, because {variable} takes precedence. Remove one of the two.");
        warnings.push(location, setting, message);
        return;
    }

    match read_password(path) {
        Err(message) => problems.push(location, setting, message),
        Ok(password) if unquote(&password) != password => warnings.push(
            location,
            setting,
            "names a file with spaces, quotation marks or invisible characters around the password, which count as \
             part of it. Remove them unless they belong to the password.",
        ),
        Ok(_) => {}
    }
}

fn check_without_tls(settings: &ValueMap, urls: &[String], problems: &mut Diagnostics, warnings: &mut Diagnostics) {
    for setting in TLS_FILES {
        if settings.is_set(setting) {
            let message = "is set, but redis.url does not use TLS: use rediss://.";
            problems.report(settings, setting, message);
        }
    }
    if urls.iter().any(|url| !is_loopback(url)) {
        let message = "connects to another machine without TLS: attackers on the network can read the password and \
                       withhold revocations. Use rediss://.";
        warnings.report(settings, "redis.url", message);
    }
}

fn is_tls(url: &str) -> bool {
    url.starts_with(RedisConfig::TLS_SCHEME)
}

/// Whether a URL points to this machine. The URL must not contain a user name.
fn is_loopback(url: &str) -> bool {
    let authority = url.split("//").nth(1).unwrap_or("").split('/').next().unwrap_or("");
    let host = match authority.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
        Some((v6, _)) => v6,
        None => authority.split(':').next().unwrap_or(""),
    };
    host == "localhost" || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
}
