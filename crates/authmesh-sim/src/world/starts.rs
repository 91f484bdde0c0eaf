//! Checks that a node's first load includes the revocations that an open slot keeps out of the tables.

use authmesh_proto::statement::StatementBody;

use super::World;
use crate::checker::LEASE;
use crate::redis::{Entry, Payload};
use crate::trace::{Seconds, Topic};

impl World {
    pub(super) fn track_log_only(&mut self, entry: &Entry) {
        if let Payload::Statement {
            statement,
            whole: false,
        } = &entry.payload
            && let StatementBody::Revocation(revocation) = &statement.body
            && revocation.kind.is_about_tokens()
            && self.scenario.checks_log_only
        {
            self.log_only.push((self.now, revocation.clone()));
        }
    }

    pub(super) fn check_first_load(&mut self, node: usize) {
        let Some(instance) = &self.hosts[node].node else { return };
        let mut required = self.log_only.iter().filter(|(at, _)| at + LEASE <= self.now);
        if let Some((at, revocation)) = required.find(|(_, revocation)| !instance.revocations().covers(revocation)) {
            let scope = revocation.key.scope;
            let message = format!(
                "node {node} is ready without the revocation of {scope:?}, logged at {}",
                Seconds(*at)
            );
            let topics = vec![Topic::Channel(scope.slot().channel)];
            self.fail("10: ready means loaded", topics, message);
        }
    }
}
