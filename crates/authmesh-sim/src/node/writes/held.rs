//! Executes the actions of a [`HeldWrite`].

use std::time::Duration;

use authmesh_proto::ident::Nonce;
use authmesh_proto::time::{Moment, Now};
use authmesh_proto::write::Delivery;
use authmesh_proto::write::held::{Action, ChangeEnd, HeldWrite, HeldWriteConfig, Holds, Input};

use super::{Driver, WriteEvent, WriteInput, WriteIo};
use crate::clock::nanos;
use crate::node::{Job, L2_TIMEOUT, Node};
use crate::redis::{Answer, Op};
use crate::rules::Defect;

/// How long the source may need for a change.
pub const HOLD: Duration = Duration::from_millis(1500);
/// Shorter than the longest changes.
const MAX_HOLD: Duration = Duration::from_secs(2);

pub(super) struct HeldDriver {
    machine: HeldWrite,
    keys: Vec<usize>,
    has_started_change: bool,
}

impl HeldDriver {
    pub(super) fn new(node: &Node, keys: Vec<usize>, linger: Duration) -> Self {
        let machine = HeldWrite::new(HeldWriteConfig {
            keys: keys.len(),
            hold: HOLD,
            max_hold: MAX_HOLD,
            linger,
            start_by: Moment::NEVER,
            shares_l2: node.machine.config().shares_log,
        });
        Self {
            machine,
            keys,
            has_started_change: false,
        }
    }

    /// `None` releases the holds.
    fn hold_ops(&self, node: &Node, nonce: Nonce, ttl: Option<Duration>) -> Vec<Op> {
        let names = self.keys.iter().map(|key| node.keys[*key].name);
        let op = |name| {
            ttl.map_or(Op::Unhold { name, nonce }, |ttl| Op::Hold {
                name,
                nonce,
                ttl: nanos(ttl),
            })
        };
        names.map(op).collect()
    }

    fn end_holds(&self, node: &mut Node, nonce: Nonce, linger: Option<Duration>) {
        for op in self.hold_ops(node, nonce, linger) {
            node.start_call(Job::IgnoreResponse, op, L2_TIMEOUT);
        }
    }
}

impl Driver for HeldDriver {
    fn advance(&mut self, node: &mut Node, io: &mut WriteIo, now: Now, input: WriteInput) -> bool {
        match input {
            WriteInput::Tick => self.machine.tick(now.boot),
            WriteInput::Delivered(delivery) => self.machine.handle(now.boot, Input::Invalidated(delivery)),
            WriteInput::Answers(answers) => {
                let holds = answers.iter().map(|answer| match answer {
                    Some(Answer::Held(outcome)) => (*outcome).into(),
                    _ => Holds::Missing,
                });
                let holds = holds.max().unwrap_or(Holds::Missing);
                if holds == Holds::Missing && !self.has_started_change {
                    io.report(node, WriteEvent::HoldFailed);
                }
                self.machine.handle(now.boot, Input::Held(holds));
            }
            WriteInput::ChangeEnded(_) if node.rules.has_defect(Defect::UncertainEndTrusted) => {
                self.machine.handle(now.boot, Input::ChangeEnded(ChangeEnd::Definite));
            }
            WriteInput::ChangeEnded(end) => self.machine.handle(now.boot, Input::ChangeEnded(end)),
            WriteInput::Lagging(_) | WriteInput::Version(_) => {}
        }

        while let Some(action) = self.machine.poll() {
            match action {
                Action::Hold(ttl) => io.call(node, self.hold_ops(node, io.nonce, Some(ttl))),
                Action::InvalidateKeys if node.rules.has_defect(Defect::InvalidatedOnlyAfterChange) => {
                    self.machine.handle(now.boot, Input::Invalidated(Delivery::InLog));
                }
                Action::InvalidateKeys => io.invalidate(node, now, &self.keys, Delivery::Confirmed),
                Action::InvalidateKeysAndTags => io.invalidate(node, now, &self.keys, Delivery::InLog),
                Action::SubmitInvalidations => {
                    for key in &self.keys {
                        io.submit(node, now, *key);
                    }
                }
                Action::StartChange => {
                    self.has_started_change = true;
                    io.report(node, WriteEvent::StartChange);
                }
                Action::Release => self.end_holds(node, io.nonce, None),
                Action::Linger(linger) => self.end_holds(node, io.nonce, Some(linger)),
                Action::Respond { held, .. } => io.report(node, WriteEvent::Responded { held }),
            }
        }
        if self.machine.is_over() {
            io.report(node, WriteEvent::HeldWriteEnded);
        }
        !self.machine.is_over()
    }

    fn poll_timeout(&self) -> Moment {
        self.machine.poll_timeout()
    }
}
