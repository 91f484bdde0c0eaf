//! Checks the section `[gossip]`.

use std::net::SocketAddr;
use std::time::Duration;

use authmesh_gossip::{ConfigError, GossipConfig};

use super::common::{check_port, reject_settings_of_disabled_section};
use crate::config::base::problem::Diagnostics;
use crate::config::base::units::format_duration;
use crate::config::engine::value::Value;
use crate::config::engine::value_map::ValueMap;

pub(crate) fn check(settings: &ValueMap, problems: &mut Diagnostics, warnings: &mut Diagnostics) {
    check_durations(settings, problems);
    if settings.is_invalid("gossip.bind") {
        return;
    }
    let Some(bind) = settings.address("gossip.bind") else {
        let message = "is set, but gossip is disabled because gossip.bind is not set: set gossip.bind, for example \
                       to \"0.0.0.0:7946\", or remove this setting.";
        reject_settings_of_disabled_section(settings, "gossip.bind", message, problems);
        return;
    };

    check_advertise(settings, bind, problems);
    check_listener(settings, problems);
    if !settings.is_set("cluster.key_ring_file") {
        let message = "is missing: nodes that gossip need the same key ring. Create one with `authmesh keyring \
                       generate FILE`, copy it to every node, and set its path here.";
        problems.push(settings.location("gossip.bind"), "cluster.key_ring_file", message);
    }

    if settings.is_invalid("redis.url") || settings.is_invalid("gossip.expect") {
        return;
    }
    let has_redis = !settings.list("redis.url").is_empty();
    match (has_redis, settings.is_set("gossip.expect")) {
        (false, false) => problems.push(
            settings.location("gossip.bind"),
            "gossip.expect",
            "is missing: without Redis, a node that finds no others cannot tell whether the cluster is new or \
             unreachable. Set the initial number of nodes, such as 3, to the same value on every node; or set \
             redis.url.",
        ),
        (true, true) => warnings.report(
            settings,
            "gossip.expect",
            "has no effect, because redis.url is set and members register there: remove it.",
        ),
        _ => {}
    }

    let is_alone = matches!(settings.value("gossip.expect"), Some(Value::Count(1)));
    if !has_redis && !is_alone && settings.list("gossip.seeds").is_empty() && !settings.is_invalid("gossip.seeds") {
        let message = "is empty, and there is no Redis: this node cannot find others, and waits until a node that has \
                       it as a seed contacts it.";
        warnings.report(settings, "gossip.seeds", message);
    }
}

fn check_advertise(settings: &ValueMap, bind: SocketAddr, problems: &mut Diagnostics) {
    let addresses = GossipConfig {
        bind,
        advertise: settings.address("gossip.advertise"),
        ..GossipConfig::default()
    };
    // The adapter's messages repeat the values.
    let message = match addresses.check() {
        Err(ConfigError::Advertise(_)) => {
            "is not a specific address: set the one at which other nodes reach this one, or remove it."
        }
        Err(ConfigError::Families { .. }) => "and gossip.bind must both be IPv4 or both be IPv6 addresses.",
        _ => return,
    };
    problems.report(settings, "gossip.advertise", message);
}

/// Checks the port against the other listeners, because gossip also uses TCP.
fn check_listener(settings: &ValueMap, problems: &mut Diagnostics) {
    let others = [
        "server.listen",
        "admin.listen",
        "logout.listen",
        "cache_api.listen",
        "tokens.listen",
    ];
    check_port(settings, "gossip.bind", &others, "gossip", problems);
}

/// Requires the SWIM timers to satisfy `probe_rtt` < `probe_period` <= `suspicion`. Reports the error for a setting
/// that the user has set, not for a default.
fn check_durations(settings: &ValueMap, problems: &mut Diagnostics) {
    type Fits = fn(Duration, Duration) -> bool;
    let rules: [(&str, &str, &str, Fits); 2] = [
        (
            "gossip.probe_rtt",
            "less than",
            "gossip.probe_period",
            GossipConfig::rtt_fits_period,
        ),
        (
            "gossip.probe_period",
            "at most",
            "gossip.suspicion",
            GossipConfig::period_fits_suspicion,
        ),
    ];

    for (lesser, relation, greater, fits) in rules {
        let (Some(lesser_value), Some(greater_value)) = (settings.duration(lesser), settings.duration(greater)) else {
            continue;
        };
        if fits(lesser_value, greater_value) {
            continue;
        }

        let culprit = if settings.is_set(lesser) { lesser } else { greater };
        let message = format!(
            "is invalid: {lesser}, which is {}, must be {relation} {greater}, which is {}.",
            format_duration(lesser_value),
            format_duration(greater_value)
        );
        problems.report(settings, culprit, message);
    }
}
