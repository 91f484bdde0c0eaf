//! The configuration of a node.

use alloc::string::String;
use core::time::Duration;

use crate::commit::CommitConfig;
use crate::log_reader::LogReaderConfig;

/// Periods and limits of a node.
#[derive(Debug, Clone)]
pub struct NodeConfig {
    /// Whether the logs are in a Redis that other nodes use too. Otherwise they are in this node's memory, and prove
    /// nothing about other nodes.
    pub shares_log: bool,
    /// The log reader's periods.
    pub log_reader: LogReaderConfig,
    /// The waits and limits of commits.
    pub commit: CommitConfig,
    /// How many revocations may wait for their commit, and as many verdict invalidations. Default: 8,192.
    pub outbox: usize,
    /// How often the node writes its registration. Default: 10 s.
    pub register_period: Duration,
    /// The longest lifetime of tokens that the node accepts. `None`: it announces no limit to the members, and its
    /// revocations get the maximum lifetime.
    pub max_token_lifetime: Option<Duration>,
    /// The node's name, if no other node of the cluster has the same one. Default: none.
    pub unique_name: Option<String>,
}

impl Default for NodeConfig {
    fn default() -> Self {
        Self {
            shares_log: true,
            log_reader: LogReaderConfig::default(),
            commit: CommitConfig::default(),
            outbox: 8192,
            register_period: Duration::from_secs(10),
            max_token_lifetime: None,
            unique_name: None,
        }
    }
}
