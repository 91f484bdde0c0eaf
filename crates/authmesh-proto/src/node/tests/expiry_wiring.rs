//! Every way into the table asks `expiry` first.

use alloc::vec;
use alloc::vec::Vec;

use super::fixtures::*;
use crate::ident::{Digest, StatementId};
use crate::node::purpose::{ReadPurpose, TableRead};
use crate::node::{Call, NodeConfig, NodeMachine, SharedState as _, Table};
use crate::revocations::element_digest;
use crate::statement::{Revocation, Statement, StatementBody};
use crate::time::{Now, Unix};

type Delivery<'a> = &'a dyn Fn(&mut NodeMachine, &TestState);

/// A node at noon by its own clock.
fn node(redis_clock: Unix) -> (NodeMachine, TestState) {
    let shared = TestState::new();
    shared.redis_clock.set(Some(redis_clock));
    let mut node = NodeMachine::new(NodeConfig::default(), ME, Rules, at(0).boot);
    node.update_expiry(at(0), &shared);
    (node, shared)
}

fn restatement(revocation: &Revocation) -> Statement {
    Statement {
        id: StatementId::restatement(OTHER, CHANNEL),
        body: StatementBody::Revocation(revocation.clone()),
    }
}

fn deliver_table(
    node: &mut NodeMachine,
    now: Now,
    purpose: ReadPurpose,
    revocations: Vec<(Revocation, Digest)>,
    shared: &TestState,
) {
    let read = TableRead {
        channel: CHANNEL,
        purpose,
        skips_buckets: false,
    };
    let table = Table {
        revocations,
        is_complete: true,
        proves: true,
        ..Table::default()
    };
    node.on_table(now, read, now.boot, Some(table), shared);
}

#[test]
fn a_revocation_expired_by_two_clocks_is_not_applied_from_any_source() {
    for (expires, redis_clock, applied) in [
        (NOON - 2 * HOUR, NOON, 0),
        (NOON - HOUR, NOON, 1),
        (NOON - 2 * HOUR, NOON - 9 * HOUR, 1),
    ] {
        let revocation = revocation(1, expires);
        let statement = restatement(&revocation);
        let ways: [(&str, Delivery<'_>); 3] = [
            ("the log", &|node, shared| {
                node.apply_from_log(at(0), &statement, true, (EPOCH, head(NOON).position), shared)
            }),
            ("gossip", &|node, shared| {
                node.apply_from_gossip(at(0), statement.clone(), shared)
            }),
            ("a table", &|node, shared| {
                let revocations = vec![(revocation.clone(), element_digest(shared.namer(), &revocation))];
                deliver_table(node, at(0), ReadPurpose::Load, revocations, shared);
            }),
        ];
        for (name, way) in ways {
            let (mut node, shared) = node(redis_clock);
            way(&mut node, &shared);
            assert_eq!(shared.len(), applied, "{name}, {expires}, {redis_clock}");
        }
    }
}

/// By its monotonic clock, a node that has loaded a revocation late considers it younger than it is.
#[test]
fn a_late_joiner_neither_restates_nor_keeps_what_has_expired() {
    let (mut node, shared) = node(NOON);
    shared.apply(at(0), revocation(1, NOON + 5 * HOUR), None);
    let pass = |node: &mut NodeMachine, hours: u64| {
        shared.redis_clock.set(Some(at(hours * HOUR).wall));
        node.update_expiry(at(hours * HOUR), &shared);
    };
    let restated = |node: &mut NodeMachine, hours| {
        pass(node, hours);
        deliver_table(node, at(hours * HOUR), ReadPurpose::Audit, Vec::new(), &shared);
        let calls = core::iter::from_fn(|| node.outbox.next_queued_call());
        calls.filter(|(call, _)| matches!(call, Call::Commit { .. })).count()
    };

    assert_eq!((restated(&mut node, 4), restated(&mut node, 5)), (1, 0));
    pass(&mut node, 6);
    assert_eq!(shared.len(), 1, "an hour for clocks that differ");
    pass(&mut node, 7);
    assert_eq!(shared.len(), 0);
}
