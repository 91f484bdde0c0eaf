//! The part of `authmesh doctor` that shows the problems of the running node, if there is one.

use super::report::Findings;
use crate::cli::common::client::AdminClient;
use crate::cli::common::io::{Failure, Io};
use crate::cli::common::local_node::LocalNode;
use crate::cli::common::text::count;
use crate::cli::remote::status::Health;
use crate::config::{Config, LoadedConfig};

/// Queries the configured admin API. The node's results can differ from this command's, because the node has its own
/// environment and may still use an older version of a file.
pub(super) fn check(
    node: Option<&LocalNode>,
    loaded: &LoadedConfig,
    io: &mut Io<'_>,
    report: &mut Findings,
) -> Result<(), Failure> {
    report.topic = "node";
    let config = &loaded.config;
    let Some(admin) = AdminClient::for_node(node, loaded, io)? else {
        let reason = why_no_admin_api(node, config);
        report.info(format!(
            "no running node was checked, because {reason}. All checks ran from this machine"
        ));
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

    report_problems(&health, report);
    report_connections(config, &health, report);

    let node_urls: Vec<_> = health
        .issuers
        .iter()
        .map(|issuer| &issuer.issuer)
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

fn why_no_admin_api(node: Option<&LocalNode>, config: &Config) -> &'static str {
    let has_operators = config.admin.operators_file.is_some() || !config.operators.is_empty();
    match (node, config.admin.listen) {
        (Some(node), _) if node.file.admin_url.is_none() => "the node was started without its admin API",
        (None, None) => "admin.listen is \"off\"",
        (None, Some(address)) if address.ip().is_loopback() && !has_operators => {
            "there is no admin credential yet. A node generates one when it first starts with --state-dir. After that, \
             pass the same --state-dir to this command"
        }
        _ => "neither admin.token_file nor AUTHMESH_ADMIN_TOKEN has an admin credential",
    }
}

const OTHER_CONFIG_ADVICE: &str =
    "The node runs with a different configuration. Restart the node, or check that you passed the right file.";

fn report_problems(health: &Health, report: &mut Findings) {
    let problems = &health.problems;
    if problems.is_empty() {
        report.ok("the node reports no problems");
    }
    for problem in problems {
        let message = format!("the node reports: {}: {}", problem.title(), problem.cause);
        if problem.is_warning() {
            report.warn(message, &problem.remedy)
        } else {
            report.fail(message, &problem.remedy)
        }
    }
}

/// Reports what the node has observed to work.
fn report_connections(config: &Config, health: &Health, report: &mut Findings) {
    match health.redis.as_str() {
        "connected" if config.redis.is_some() => report.ok("the node is connected to Redis"),
        "not_used" if config.redis.is_some() => report.warn("the node does not use Redis", OTHER_CONFIG_ADVICE),
        _ => {}
    }
    if let Some(gossip) = health.gossip.as_ref().filter(|gossip| gossip.coherent_by_gossip) {
        let members = count(gossip.members, "other member", "other members");
        report.ok(format!("the node holds a lease through gossip, with {members}"));
    }
    let loaded_files = health.files.iter().filter(|file| file.last_error.is_none()).count();
    if loaded_files > 0 {
        let files = count(loaded_files as u64, "file", "files");
        report.ok(format!("the node has loaded the current version of {files}"));
    }
}
