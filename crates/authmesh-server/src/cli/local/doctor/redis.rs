//! The `authmesh doctor` checks of the version, settings, permissions and contents of Redis. The Redis adapter collects
//! the facts about each server in a [`Survey`], and this module turns them into findings.

use std::collections::BTreeMap;

use authmesh_core::KeyRing;
use authmesh_core::ports::PortError;
use authmesh_core::proto::time::Unix;
use authmesh_redis::RedisAdapter;
use authmesh_redis::survey::{MissingPermission, SLOTS, Server, Survey, TestMethod, survey};

use super::report::Findings;
use crate::cli::common::text::{count, format_duration};
use crate::cli::local::keyring::count::count_by_key;
use crate::config::Config;
use crate::redis;

const TOPIC: &str = "redis";
/// A longer `cluster-node-timeout` gets a warning, because nodes without gossip are blind during a Redis failover.
const SLOW_NODE_TIMEOUT_MILLIS: u64 = 5_000;
const MEMORY_WARNING_PERCENT: u64 = 90;
const UPGRADE_ADVICE: &str = "Upgrade: authmesh needs Redis 7.0, Valkey 7.2 or newer.";

pub(super) async fn check(config: &Config, ring: Option<&KeyRing>, now: Unix, report: &mut Findings) {
    report.topic = TOPIC;
    let settings = match redis::settings(config) {
        Ok(Some(settings)) => settings,
        Ok(None) => {
            if config.gossip.is_none() {
                report.info("no Redis and no gossip: this node does not share revocations with other nodes");
            }
            return;
        }
        Err(error) => {
            report.fail(error.to_string(), "");
            return;
        }
    };
    match survey(&settings).await {
        Ok(survey) => report_survey(&survey, config, report),
        Err(error) => {
            report.fail(error.to_string(), "");
            return;
        }
    }
    // If a check has failed, nodes would reject this Redis, so its contents do not matter.
    if let Some(ring) = ring.filter(|_| !report.has_failure_in_topic()) {
        match RedisAdapter::connect(settings).await {
            Ok(adapter) => check_key_ring(&adapter, ring, now, report).await,
            Err(error) => report.fail(error.to_string(), ""),
        }
    }
}

/// Checks that this node can decrypt what the other nodes have written to Redis.
async fn check_key_ring(adapter: &RedisAdapter, ring: &KeyRing, now: Unix, report: &mut Findings) {
    let counts = match count_by_key(adapter, now).await {
        Ok(counts) => counts,
        Err(PortError::Refused(reason)) => {
            report.fail(format!("cannot read the revocations: {reason}"), "");
            return;
        }
        Err(error) => {
            report.unknown(format!("could not read all data in Redis: {error}"), "Try again.");
            return;
        }
    };

    let mut revocations = 0;
    let mut other_values = 0;
    for (_, usage) in counts.missing_keys(ring, now) {
        revocations += usage.revocations;
        other_values += usage.members + usage.log_entries;
    }

    let advice = "Give this node the same key ring as the other nodes. If you removed the key, running nodes re-encrypt their \
         revocations within a few minutes. If any values remain after that, restore the key. `authmesh keyring \
         status` shows the counts for each key.";
    if revocations > 0 {
        report.fail(
            format!(
                "{} encrypted with a key that is not in the key ring",
                count(revocations, "revocation in Redis is", "revocations in Redis are")
            ),
            advice,
        );
    } else if other_values > 0 {
        report.warn(
            format!(
                "{} encrypted with a key that is not in the key ring",
                count(other_values, "value in Redis is", "values in Redis are")
            ),
            advice,
        );
    } else {
        report.ok("everything in Redis is encrypted with keys of the key ring");
    }

    if counts.foreign_values > 0 {
        report.warn(
            format!(
                "{} not from authmesh: another application writes under the same prefix",
                count(counts.foreign_values, "value in Redis is", "values in Redis are")
            ),
            "Give authmesh its own Redis user, prefix and password.",
        );
    }
}

fn report_survey(survey: &Survey, config: &Config, report: &mut Findings) {
    for failure in survey.failed_servers() {
        if survey.servers.is_empty() || failure.primary {
            report.fail(failure.why.clone(), "");
        } else {
            report.warn(failure.why.clone(), "");
        }
    }
    let Some(first) = survey.servers.first() else {
        return;
    };
    report_summary(survey, first, report);
    if !survey.sentinels.is_empty() {
        let sentinels = count(survey.sentinels.len() as u64, "Sentinel names", "Sentinels name");
        report.ok(format!("{sentinels} {} as the primary", first.address));
    }
    if survey.sentinels.len() < survey.known_sentinels {
        report.warn(
            format!(
                "redis.url leads to only {} of the primary's {} Sentinels, so a stray Sentinel is harder to outvote",
                survey.sentinels.len(),
                survey.known_sentinels
            ),
            "List every Sentinel in redis.url. If one address leads to several, grant their user +sentinel|myid. If \
             some are gone for good, run SENTINEL RESET on the others, one at a time.",
        );
    }
    if let Some(reason) = survey.topology_error() {
        report.fail(format!("cannot read the topology of the Redis Cluster: {reason}"), "");
    }
    if let Some(slots) = survey.slots.filter(|slots| *slots < SLOTS) {
        report.fail(
            format!("{} of the {SLOTS} slots have no primary", SLOTS - slots),
            "Restart the failed primaries. `redis-cli --cluster check` shows them.",
        );
    }
    let server_findings = survey.servers.iter().map(|server| {
        let mut findings = Findings::new(TOPIC);
        check_role(server, &mut findings);
        check_memory(server, config.danger.any_eviction_policy, &mut findings);
        if let Some(warning) = &server.log_space_warning {
            findings.warn(warning.clone(), "");
        }
        check_durability(server, config, &mut findings);
        check_permissions(server, &mut findings);
        check_cluster_name(server, &config.cluster.name, &mut findings);
        report_test_calls(server, &mut findings);
        if let Some(ahead) = server.clock_ahead_millis {
            let uncertainty = u64::try_from(server.clock_uncertainty.as_millis()).unwrap_or(u64::MAX);
            super::check_clock("Redis", ahead, uncertainty, &mut findings);
        }
        (server.address.clone(), findings)
    });
    report.append_servers(server_findings.collect());

    for replica in &survey.replicas {
        check_replica(replica, first.replicas, config, report);
    }
}

/// Redis replicates neither users nor settings. A fault is only a warning, because nodes work until the next failover.
fn check_replica(replica: &Server, replicas: u32, config: &Config, report: &mut Findings) {
    let mut findings = Findings::new(TOPIC);
    if !is_supported_version(replica) {
        findings.fail(
            format!("{} {} is too old", replica.product, replica.version),
            UPGRADE_ADVICE,
        );
    }
    check_memory(replica, config.danger.any_eviction_policy, &mut findings);
    check_permissions(replica, &mut findings);
    if !replica.cluster && replicas >= 2 {
        check_isolated_writes(replica, &mut findings);
    }
    report.append_as_warnings(&format!("replica {}", replica.address), findings);
}

fn report_summary(survey: &Survey, first: &Server, report: &mut Findings) {
    let replicas: u64 = survey.servers.iter().map(|server| u64::from(server.replicas)).sum();
    let replicas = count(replicas, "replica", "replicas");
    let kind = if first.cluster {
        format!(
            "cluster, {}",
            count(survey.servers.len() as u64, "primary", "primaries")
        )
    } else {
        "one server".to_owned()
    };
    let summary = format!("{} {}, {kind}, {replicas}", first.product, first.version);
    if survey.servers.iter().all(is_supported_version) {
        report.ok(summary);
    } else {
        report.fail(summary, UPGRADE_ADVICE);
    }
}

fn is_supported_version(server: &Server) -> bool {
    let mut parts = server.version.split('.').map(|part| part.parse::<u32>().unwrap_or(0));
    let version = (parts.next().unwrap_or(0), parts.next().unwrap_or(0));
    let minimum = if server.product == "valkey" { (7, 2) } else { (7, 0) };
    version >= minimum
}

fn check_role(server: &Server, report: &mut Findings) {
    if !server.reports_role {
        report.fail(
            "the server does not report its role in INFO, so nodes reject it",
            "Connect directly to the primary, or use another service.",
        );
    } else if !server.primary {
        report.fail(
            "the server is a replica and accepts no writes",
            "Use the primary in redis.url.",
        );
    }
    if server.loading {
        report.unknown("the server is still loading its data", "Try again later.");
    }
}

fn check_memory(server: &Server, allow_any_eviction: bool, report: &mut Findings) {
    let advice = "Set it to volatile-lru or noeviction.";
    match server.settings.get("maxmemory-policy") {
        Some(policy) if policy == "noeviction" || policy.starts_with("volatile-") => {
            report.ok(format!("maxmemory-policy {policy} never evicts revocations"));
        }
        Some(policy) if allow_any_eviction => report.warn(
            format!("maxmemory-policy {policy} may evict revocations, and danger.any_eviction_policy is on"),
            advice,
        ),
        Some(policy) => report.fail(format!("maxmemory-policy {policy} may evict revocations"), advice),
        None if allow_any_eviction => report.warn(
            "the server does not report its maxmemory-policy, and danger.any_eviction_policy is on",
            "Check in the service's console that the policy is noeviction or volatile-*.",
        ),
        None => report.fail(
            "the server does not report its maxmemory-policy, so nodes reject it",
            "Check in the service's console that the policy is noeviction or volatile-*, and then set \
             danger.any_eviction_policy = true.",
        ),
    }

    // `maxmemory` is 0 if there is no limit.
    let percent = server.used_memory.saturating_mul(100).checked_div(server.maxmemory);
    if let Some(percent) = percent.filter(|percent| *percent >= MEMORY_WARNING_PERCENT) {
        report.warn(
            format!(
                "{percent} % of maxmemory is used. When Redis is full, revocations still work, but nothing is cached \
                 in L2"
            ),
            "Raise maxmemory.",
        );
    }
}

fn check_durability(server: &Server, config: &Config, report: &mut Findings) {
    let setting = |name: &str| server.settings.get(name).map(String::as_str);
    if server.persistent == Some(false) {
        report.warn(
            "persistence is off: if Redis and all nodes restart together, revocations are lost unless a node has a \
             snapshot",
            "Set appendonly yes.",
        );
    } else if setting("appendonly") == Some("no") && config.revocations.snapshot.is_none() {
        report.warn(
            "appendonly no: if Redis and all nodes crash together, the revocations since the last save are lost unless \
             a node has a snapshot",
            "Set appendonly yes, or set revocations.snapshot.",
        );
    }

    if server.cluster {
        check_failover(server, report);
    } else if server.replicas == 0 {
        report.info(
            "no replica: receipts report single_copy, and nodes without gossip cannot share revocations while \
             Redis is down",
        );
    } else if server.replicas == 1 {
        check_only_replica(server, report);
    } else {
        check_isolated_writes(server, report);
    }

    if setting("maxmemory-policy").is_none() || setting("min-replicas-to-write").is_none() {
        report.info("the Redis user may not run CONFIG GET, so some settings were not checked");
    }
}

/// Checks how a Redis Cluster copes with the failure of this primary.
fn check_failover(server: &Server, report: &mut Findings) {
    if server.replicas == 0 {
        report.warn(
            "this primary has no replica: if it fails, its shard is unavailable",
            "Give every primary a replica.",
        );
    }

    let timeout: Option<u64> = server
        .settings
        .get("cluster-node-timeout")
        .and_then(|millis| millis.parse().ok());
    if let Some(millis) = timeout.filter(|millis| *millis > SLOW_NODE_TIMEOUT_MILLIS) {
        report.warn(
            format!(
                "cluster-node-timeout {millis}: a failover takes at least {}, and nodes without gossip are blind \
                 during that time",
                format_duration(millis / 1000)
            ),
            "Set it to a value between 1000 and 5000.",
        );
    }

    if server
        .settings
        .get("cluster-require-full-coverage")
        .is_some_and(|value| value == "yes")
    {
        report.warn(
            "cluster-require-full-coverage yes: if one shard fails, all other shards stop serving too",
            "Set it to no.",
        );
    }
}

fn check_only_replica(server: &Server, report: &mut Findings) {
    match server.settings.get("min-replicas-to-write").map(String::as_str) {
        None | Some("0") => report.info(
            "one replica: after a failover, the old primary may keep accepting writes. Preventing that safely needs a \
             second replica",
        ),
        Some(count) => report.warn(
            format!("min-replicas-to-write {count}: Redis rejects all writes while its only replica is down"),
            "Add a second replica. Or set it to 0, and accept that a replaced primary may keep accepting writes.",
        ),
    }
}

fn check_isolated_writes(server: &Server, report: &mut Findings) {
    if server
        .settings
        .get("min-replicas-to-write")
        .is_some_and(|count| count == "0")
    {
        report.warn(
            "min-replicas-to-write 0: after a failover, the old primary may keep accepting writes, and nodes \
             connected to it cannot detect the failover",
            "Set it to 1, with min-replicas-max-lag 10 or less. Redis then rejects all writes while it has no replica.",
        );
    }
}

fn check_cluster_name(server: &Server, own_name: &str, report: &mut Findings) {
    let Some(names) = &server.other_clusters else {
        return report.info("Redis rejects PUBSUB SHARDCHANNELS, so other cluster names were not checked");
    };
    if !names.is_empty() {
        let names: Vec<&str> = names.iter().map(String::as_str).collect();
        report.warn(
            format!(
                "nodes with another cluster name use this Redis, and share no revocations with \"{own_name}\": {}",
                names.join(", ")
            ),
            "If they should share revocations, give all nodes and embedded services the same cluster name.",
        );
    }
}

/// Reports a missing permission as a failure, or as a warning if it has a `limitation`: nodes then only lose a feature.
fn check_permissions(server: &Server, report: &mut Findings) {
    let permissions = &server.permissions;
    let user = permissions.user.as_deref().unwrap_or("default");
    if permissions.missing.is_empty() {
        let method = match permissions.tested {
            TestMethod::DryRun => "by ACL DRYRUN",
            TestMethod::Queued => "in a transaction that was discarded",
            _ => "with test keys",
        };
        report.ok(format!("user {user} has all required permissions (tested {method})"));
    }
    let mut by_limitation: BTreeMap<Option<&str>, Vec<&MissingPermission>> = BTreeMap::new();
    for missing in &permissions.missing {
        by_limitation.entry(missing.limitation()).or_default().push(missing);
    }
    for (limitation, missing) in by_limitation {
        for (problem, advice) in describe_missing(user, &missing) {
            match limitation {
                Some(limitation) => report.warn(format!("{problem}. Revocations work, but {limitation}"), advice),
                None => report.fail(problem, advice),
            }
        }
    }
}

/// Returns (problem, advice) pairs: for commands that the server lacks or forbids, and for the user's ACL rules.
fn describe_missing(user: &str, missing: &[&MissingPermission]) -> Vec<(String, String)> {
    let mut absent = Vec::new();
    let mut forbidden = Vec::new();
    let mut denied = Vec::new();
    let mut rules = Vec::new();
    for missing in missing {
        let (description, rule) = match missing {
            MissingPermission::Absent(command) => {
                absent.push(command.to_ascii_uppercase());
                continue;
            }
            MissingPermission::InScripts(command) => {
                forbidden.push(command.to_ascii_uppercase().replace('|', " "));
                continue;
            }
            MissingPermission::Command(command) => (command.clone(), format!("+{command}")),
            MissingPermission::Keys(prefix) => (format!("keys {prefix}:*"), format!("~{prefix}:*")),
            MissingPermission::Channels(prefix) => (format!("channels {prefix}:*"), format!("&{prefix}:*")),
            _ => ("another permission".to_owned(), String::new()),
        };
        denied.push(description);
        rules.push(rule);
    }

    let mut problems = Vec::new();
    if !absent.is_empty() {
        problems.push((
            format!("this Redis lacks the command {}", absent.join(", ")),
            "If redis.conf has a rename-command line for it, remove that line.".to_owned(),
        ));
    }
    if !forbidden.is_empty() {
        problems.push((
            format!("this Redis forbids scripts to call {}", forbidden.join(", ")),
            "Use a service or a version without this restriction.".to_owned(),
        ));
    }
    if !denied.is_empty() {
        problems.push((
            format!("user {user} lacks permissions: {}", denied.join(", ")),
            format!("Grant them: ACL SETUSER {user} {}", rules.join(" ")),
        ));
    }
    problems
}

/// Reports the failures from the survey's test run, which makes the same calls as a node on scratch keys. `refusal` is
/// the error of an essential call, and `limitations` are those of calls that a node can do without.
fn report_test_calls(server: &Server, report: &mut Findings) {
    if let Some(reason) = &server.refusal {
        report.fail(format!("a test revocation failed: {reason}"), "");
    }

    for limitation in &server.limitations {
        // If a missing permission is the cause, `check_permissions` has already warned with better advice.
        let is_reported = server
            .permissions
            .missing
            .iter()
            .filter_map(MissingPermission::limitation)
            .any(|reported| limitation.starts_with(reported));
        if !is_reported {
            report.warn(limitation.clone(), "");
        }
    }
}
