//! Creates the gossip adapter from the configuration.

use authmesh_gossip::{ConfigError, GossipConfig, SwimGossip};

use crate::config::Config;

/// Creates the adapter, which binds its port only when the node starts. `None` if gossip is disabled.
pub(crate) fn adapter(config: &Config) -> Result<Option<SwimGossip>, ConfigError> {
    settings(config).map(SwimGossip::new).transpose()
}

pub(crate) fn settings(config: &Config) -> Option<GossipConfig> {
    config.gossip.as_ref().map(|gossip| GossipConfig {
        bind: gossip.bind,
        advertise: gossip.advertise,
        seeds: gossip.seeds.clone(),
        probe_period: gossip.probe_period,
        probe_rtt: gossip.probe_rtt,
        suspicion: gossip.suspicion,
    })
}
