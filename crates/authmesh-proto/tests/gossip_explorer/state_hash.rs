//! One form for worlds that are alike: instants as ages, those that say nothing any more left out.

use std::hash::Hash as _;
use std::time::Duration;

use crate::gossip_explorer::world::{NODES, STATEMENTS, Tick, World, moment};
use crate::search::Lanes;

impl World {
    /// The fingerprint of this world.
    pub(crate) fn fingerprint(&self) -> u128 {
        let mut into = Lanes::NEW;
        let now = moment(self.tick);
        let age = |at: Option<Tick>, limit: Tick| at.map(|at| (self.tick - at).min(limit));
        let mut lease = 0;
        for at in 0..NODES {
            let Some(node) = self.node(at) else {
                (at, self.starts[at]).hash(&mut into);
                continue;
            };
            let config = node.machine.config();
            lease = config.lease.as_secs();
            node.machine.hash_state(now, &mut into);
            for said in 0..STATEMENTS {
                (age(node.applied[said], lease + 1), node.passed[said]).hash(&mut into);
            }
            age(node.proven, lease).hash(&mut into);
            node.until.since(now).hash(&mut into);
            (
                self.starts[at],
                node.announced_now,
                node.proven == Some(self.tick),
                node.forgotten,
            )
                .hash(&mut into);
            for (origin, seen) in &node.seen {
                let stands = self.records.get(origin).map(|record| record.written) == Some(seen.written);
                let long = config.gone_after.max(config.redis_limit).saturating_add(config.lease);
                let never = config.gone_after == Duration::MAX;
                let unchanged_for = age((!never).then_some(seen.since), long.as_secs().saturating_add(1));
                (origin, stands, unchanged_for, seen.was_renewed).hash(&mut into);
            }
        }
        for call in &self.calls {
            (call.from, call.to, call.large, self.tick - call.sent).hash(&mut into);
            (&call.request, &call.response).hash(&mut into);
        }
        for fate in &self.fates {
            (fate.id, fate.logged, age(fate.confirmed, lease)).hash(&mut into);
        }
        for (origin, record) in &self.records {
            (origin, &record.view).hash(&mut into);
        }
        (self.calls.len(), self.records.len(), self.budget).hash(&mut into);
        into.both()
    }
}
