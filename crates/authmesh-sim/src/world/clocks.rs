//! Wrong wall clocks, and which nodes they may mislead.

use authmesh_proto::time::{Now, Unix};

use super::World;
use crate::node::Node;

/// For how many seconds a wrong clock has effects after its correction. A node remembers two hours of clock readings.
/// This is longer, because the simulation can skip hours at once, and the node takes no new readings in skipped time.
const AFTEREFFECT_SECS: u64 = 6 * 3600;
/// Members announce their clocks rounded down to a minute.
const ANNOUNCED_CLOCK_LAG_SECS: u64 = 60;

/// The error of a host's wall clock.
#[derive(Debug, Default)]
pub(super) struct ClockError {
    /// By how many seconds the clock is ahead. Negative if it is behind.
    pub(super) ahead_secs: i64,
    /// The most seconds by which it has been behind.
    max_lag: u64,
    /// The true time of its last jump.
    jumped_at: Unix,
}

impl World {
    /// The time that a host's node acts on.
    pub(super) fn local_time(&self, node: usize) -> Now {
        let host = &self.hosts[node];
        let now = host.clock.at(self.now);
        let node = host.node.as_ref();
        node.map_or(now, |node| node.corrected_time(now, self.wall_time()))
    }

    pub(super) fn jump_clock(&mut self, node: usize, seconds: i64) {
        let wall = self.wall_time();
        self.hosts[node].clock.jump(seconds);
        let error = &mut self.hosts[node].clock_error;
        error.ahead_secs += seconds;
        error.max_lag = error.max_lag.max(error.ahead_secs.min(0).unsigned_abs());
        error.jumped_at = wall;
    }

    /// The errors of the clocks that a node relies on, if they are wrong or were corrected in the last hours. A node
    /// relies on its own clock, and on all members' clocks if it gossiped before it had read the clock of Redis.
    fn misleading_clocks(&self, node: usize) -> impl Iterator<Item = &ClockError> {
        let hosts = if self.has_used_members_clocks(node) {
            &self.hosts[..]
        } else {
            &self.hosts[node..=node]
        };
        let errors = hosts.iter().map(|host| &host.clock_error);
        errors.filter(|error| error.ahead_secs != 0 || self.wall_time() < error.jumped_at + AFTEREFFECT_SECS)
    }

    fn has_used_members_clocks(&self, node: usize) -> bool {
        let node = self.hosts[node].node.as_ref();
        node.is_some_and(Node::has_used_members_clocks)
    }

    /// By how many seconds a node's reading of its second clock may lag, even if that clock is right.
    pub(super) fn rounding_lag(&self, node: usize) -> u64 {
        if self.has_used_members_clocks(node) {
            ANNOUNCED_CLOCK_LAG_SECS
        } else {
            0
        }
    }

    pub(super) fn has_misleading_clock(&self, node: usize) -> bool {
        self.misleading_clocks(node).next().is_some()
    }

    /// By how many seconds slow clocks may delay the moment at which a node considers a revocation expired.
    pub(super) fn expiry_lag(&self, node: usize) -> u64 {
        self.misleading_clocks(node)
            .map(|error| error.max_lag)
            .max()
            .unwrap_or(0)
    }
}
