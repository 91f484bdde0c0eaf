//! The part of `authmesh doctor` that reports what the running node, if any, sees of its issuers, Redis and files.
//! In the node's health response, `trouble` is an error message, and `open` means that a circuit breaker is open.
//! An *upstream* is a provider's introspection or userinfo endpoint.

use super::report::Findings;
use crate::cli::common::client::AdminClient;
use crate::cli::common::io::{Failure, Io};
use crate::cli::common::text::{count, format_duration};
use crate::cli::remote::status::{FileHealth, Health, IssuerHealth, RecheckHealth, UpstreamHealth};
use crate::config::{Config, Validate};

/// A node that is blind for less time may just be catching up. The Helm chart's alert has the same threshold.
const BLIND_FAILURE_SECONDS: u64 = 15;

/// Queries the configured admin API. The node's results can differ from this command's, because the node has its own
/// environment and may still use an older version of a file.
pub(super) fn check(config: &Config, io: &mut Io<'_>, report: &mut Findings) -> Result<(), Failure> {
    report.topic = "node";
    let Some(admin) = AdminClient::from_config(config, io)? else {
        report.info(
            "no running node was checked, because the admin API has no credential. All checks ran from this machine",
        );
        return Ok(());
    };
    let response = match admin.get("v1/health") {
        Ok(response) => response,
        Err(Failure::Message(_)) => {
            report.info("no node responds on the admin API. All checks ran from this machine");
            return Ok(());
        }
        Err(write_error) => return Err(write_error),
    };
    if !matches!(response.status, 200 | 503) {
        report.warn(response.problem(&[]), "Check that the node uses this configuration.");
        return Ok(());
    }
    let health: Health = match response.parse() {
        Ok(health) => health,
        Err(Failure::Message(message)) => {
            report.warn(message, "");
            return Ok(());
        }
        Err(write_error) => return Err(write_error),
    };
    check_redis(config, &health, report);
    check_coherence(&health, report);
    check_files(&health.files, report);
    super::database::check_node(&health, report);
    for issuer in &health.issuers {
        check_keys(config, issuer, report);
    }
    for upstream in &health.upstreams {
        check_upstream(upstream, report);
    }
    for recheck in &health.rechecks {
        check_rechecks(recheck, report);
    }
    let node_urls = health.issuers.iter().map(|issuer| &issuer.issuer);
    let node_urls: Vec<_> = node_urls
        .chain(health.upstreams.iter().map(|upstream| &upstream.issuer))
        .collect();
    for issuer in config.issuers.iter().filter(|issuer| !node_urls.contains(&&issuer.url)) {
        report.warn(
            format!("issuer {}: not configured on the running node", issuer.url),
            OTHER_CONFIG_ADVICE,
        );
    }
    Ok(())
}

const OTHER_CONFIG_ADVICE: &str =
    "The node runs with a different configuration. Restart the node, or check that you passed the right file.";

fn check_redis(config: &Config, health: &Health, report: &mut Findings) {
    match (health.redis.as_str(), &health.trouble) {
        ("unavailable", error) => report.fail(
            format!(
                "the node cannot reach Redis: {}",
                error.as_deref().unwrap_or("unknown reason")
            ),
            "If the Redis checks above passed, compare the node's network and environment with those of this shell.",
        ),
        (_, Some(error)) => report.fail(format!("the node reports: {error}"), ""),
        ("connected", _) if config.redis.is_some() => report.ok("the node is connected to Redis"),
        ("not_used", _) if config.redis.is_some() => report.warn("the node does not use Redis", OTHER_CONFIG_ADVICE),
        _ => {}
    }
}

fn check_coherence(health: &Health, report: &mut Findings) {
    let advice = "Sensitive routes return 503. `authmesh status` and the node's log name the cause.";
    match health.blind_for_seconds {
        // `check_redis` has already reported the error in `trouble`.
        _ if health.coherent || health.trouble.is_some() => {}
        Some(seconds) if seconds >= BLIND_FAILURE_SECONDS => {
            report.fail(
                format!("the node has been blind for {}", format_duration(seconds)),
                advice,
            );
        }
        _ => report.warn(
            "the node is blind: it cannot prove that it has every revocation",
            advice,
        ),
    }
}

fn check_files(files: &[FileHealth], report: &mut Findings) {
    let mut loaded_files = 0;
    for file in files {
        match file.problem() {
            Some(problem) => report.fail(problem, "Fix the file. The node reloads it within seconds."),
            None => loaded_files += 1,
        }
    }
    if loaded_files > 0 {
        report.ok(format!(
            "the node has loaded the current version of {}",
            count(loaded_files, "file", "files")
        ));
    }
}

fn check_keys(config: &Config, issuer: &IssuerHealth, report: &mut Findings) {
    let name = &issuer.issuer;
    let error = issuer
        .trouble
        .as_ref()
        .map_or_else(String::new, |error| format!(" ({error})"));
    let issuer_config = config.issuers.iter().find(|candidate| candidate.url == *name);
    if !issuer.trusted {
        // If the provider validates the access tokens, only back-channel logout tokens need the JWKS.
        let tokens = match issuer_config.map(|issuer| issuer.validate) {
            None | Some(Validate::Signature) => "tokens",
            Some(_) => "logout tokens",
        };
        report.fail(
            format!("issuer {name}: the node has no trusted keys{error}"),
            format!(
                "Requests with this issuer's {tokens} get 503 until the node can fetch the JWKS. Fix the connection \
                 to the issuer."
            ),
        );
        return;
    }
    // Warn in the last quarter of `keys.max_trust_age`, so that an operator can still react.
    let warning_threshold = issuer_config.map(|issuer| issuer.keys.policy.max_trust_age.as_secs() / 4);
    match (issuer.trusted_seconds, warning_threshold) {
        (Some(seconds_left), Some(warning_threshold)) if seconds_left < warning_threshold => report.warn(
            format!(
                "issuer {name}: the node stops trusting the cached JWKS in {}{error}",
                format_duration(seconds_left)
            ),
            "After that, requests with this issuer's tokens get 503. Fix the connection to the issuer, or raise \
             keys.max_trust_age.",
        ),
        _ if issuer.circuit_open => report.warn(
            format!(
                "issuer {name}: {} JWKS fetches in a row failed, so the node retries less often{error}",
                issuer.failures
            ),
            "The node keeps using the cached keys. Tokens signed with a new key get 503.",
        ),
        _ if issuer.trouble.is_some() => report.warn(
            format!("issuer {name}: the node's last JWKS fetch failed{error}"),
            "The node keeps using the cached keys. If the issuer check above passed, compare the node's network and \
             environment with those of this shell.",
        ),
        _ => report.ok(format!("issuer {name}: the node has trusted keys")),
    }
}

/// Reports whether rechecks work: the background calls in which the provider confirms tokens with a valid signature.
fn check_rechecks(recheck: &RecheckHealth, report: &mut Findings) {
    let (calls, name) = (&recheck.calls, &recheck.calls.issuer);
    if calls.all_inactive {
        // The provider reports every token as inactive, which points to a configuration error.
        check_upstream(calls, report);
    } else if calls.open || recheck.lag_seconds > recheck.lifetime_seconds {
        let error = calls.trouble.as_deref().unwrap_or("the provider is too slow");
        report.warn(
            format!("issuer {name}: rechecks are {} s behind: {error}", recheck.lag_seconds),
            "Meanwhile signatures decide, so disabled users keep access, and sensitive routes return 503.",
        );
    } else if recheck.unsupported > 0 {
        report.warn(
            format!("issuer {name}: some tokens pass without a recheck, because the provider cannot check them"),
            "Userinfo only accepts bearer tokens with the scope openid. Set recheck = \"introspection\".",
        );
    } else {
        report.ok(format!("issuer {name}: rechecks work"));
    }
}

/// Reports whether the node's calls to an introspection or userinfo endpoint work.
fn check_upstream(upstream: &UpstreamHealth, report: &mut Findings) {
    let name = &upstream.issuer;
    if upstream.open {
        let error = upstream.trouble.as_deref().unwrap_or("unknown reason");
        report.warn(
            format!(
                "issuer {name}: {} token checks in a row failed, so the circuit breaker is open: {error}",
                upstream.failures
            ),
            "Cached tokens are served stale for upstream.stale_for. All other tokens get 503.",
        );
    } else if let Some(diagnosis) = upstream.trouble.as_ref().filter(|_| upstream.all_inactive) {
        report.fail(
            format!("issuer {name}: {diagnosis}"),
            "These tokens get 401. The settings are upstream.client_id and upstream.endpoint.",
        );
    } else {
        report.ok(format!("issuer {name}: token checks work"));
    }
}
