//! The wall clocks of the members. Before a node treats a revocation as expired, it checks its own clock against that
//! of Redis or, if that is unknown, against the members' clocks. Each response carries its sender's clock among the
//! [announced values](crate::announced).

use alloc::vec::Vec;

use super::Gossip;
use super::message::Speaks;
use crate::announced;
use crate::time::{Moment, Unix};

impl Gossip {
    /// What this node announces in each response: the configured list, and its clock (`wall`).
    pub(super) fn announcement(&self, wall: Unix) -> Speaks {
        let mut speaks = self.config.speaks.clone();
        speaks.kinds.extend(announced::clock(wall));
        speaks
    }

    pub(crate) fn announce_application(&mut self, application: &announced::Application) {
        application.write(&mut self.config.speaks.kinds);
    }

    /// The name and the list of kinds of each member that has announced one.
    pub fn announcements(&self) -> impl Iterator<Item = (&str, &[u16])> {
        self.view
            .iter()
            .map(|(_, member)| (member.name.as_str(), member.speaks.kinds.as_slice()))
            .filter(|(_, kinds)| !kinds.is_empty())
    }

    /// The median of the members' wall clocks, so that one wrong clock cannot decide. The result is a lower bound,
    /// because announced times are rounded down. `None`: no member has announced its clock.
    #[must_use]
    pub fn members_clock(&self, now: Moment) -> Option<Unix> {
        let mut clocks: Vec<Unix> = self
            .view
            .iter()
            .filter_map(|(_, member)| {
                let clock = announced::clock_in(&member.speaks.kinds)?;
                Some(clock.saturating_add(now.since(member.announced_at).as_secs()))
            })
            .collect();
        clocks.sort_unstable();
        clocks.get(clocks.len() / 2).copied()
    }
}
