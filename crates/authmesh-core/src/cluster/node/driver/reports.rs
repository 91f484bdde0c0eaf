//! Turns the state machine's reports into log lines and counters.

use std::sync::Arc;
use std::time::Duration;

use authmesh_proto::gossip;
use authmesh_proto::ident::{ChannelId, StatementId};
use authmesh_proto::log_reader::{self, Refused};
use authmesh_proto::node::Report;

use super::{Driver, repair_span};
use crate::base::reports::ChannelEvent;
use crate::cluster::node::Node;
use crate::cluster::node::gossip::{TARGET, describe_silence};

const REPORT_PERIOD: Duration = Duration::from_millis(250);

impl Driver {
    pub(super) fn report(&mut self, report: Report) {
        match report {
            Report::Log(event) => self.report_log(event),
            Report::Gossip(event) => report_gossip(&self.node, &event),
            Report::Flagged(channel) => {
                self.node.counters.commit_queue_overflows.add();
                self.record_event(ChannelEvent::Flagged, channel);
            }
            // These cause flags, which are reported.
            Report::Dropped(_) | Report::Evicted(_) => {}
        }
    }

    fn report_log(&mut self, event: log_reader::Event) {
        let counters = &self.node.counters;
        match event {
            log_reader::Event::Suspect(channel) => {
                self.pubsub_gaps.record_suspicion(channel);
                tracing::debug!(target: "authmesh::node::driver", %channel, "channel may have missed entries; reading its log");
            }
            log_reader::Event::Adopted(channel) => {
                counters.epoch_changes.add();
                self.channels_with_lost_writes.remove(&channel);
                self.record_event(ChannelEvent::Adopted, channel);
                repair_span("adopt", channel).in_scope(
                    || tracing::debug!(target: "authmesh::node::driver", %channel, "channel switched to a new epoch"),
                );
            }
            log_reader::Event::Reloaded(channel) => self.record_event(ChannelEvent::Trimmed, channel),
            log_reader::Event::LostWrites(channel) => {
                counters.lost_writes.add();
                if self.channels_with_lost_writes.insert(channel) {
                    self.record_event(ChannelEvent::LostWrites, channel);
                }
            }
            log_reader::Event::Damaged(channel) => self.record_event(ChannelEvent::Damaged, channel),
            log_reader::Event::Refused(channel, why) => {
                counters.decryption_failures.add();
                self.record_event(ChannelEvent::Refused, channel);
                let why = match why {
                    Refused::Sealed(error) => error.as_str().to_owned(),
                    Refused::Statement(error) => error.to_string(),
                };
                tracing::debug!(target: "authmesh::node::driver", %channel, why, "a log entry was rejected");
            }
        }
    }

    pub(super) fn record_event(&self, event: ChannelEvent, channel: ChannelId) {
        self.node
            .reports
            .record_event(self.node.monotonic_now(), event, channel);
    }
}

/// Identifies a statement in log lines as `ORIGIN/CHANNEL/COUNTER`.
fn statement_label(name: &StatementId) -> String {
    format!("{}/{}/{}", hex::encode(name.origin.0), name.channel, name.counter)
}

fn report_gossip(node: &Node, event: &gossip::Event) {
    let counters = &node.counters;
    match event {
        gossip::Event::Joined(member) => {
            tracing::info!(target: TARGET, name = %member.name, address = %member.address, "a member was added to this node's member list");
        }
        gossip::Event::Left(origin) => {
            tracing::info!(target: TARGET, origin = hex::encode(origin.0), "a member was removed from this node's member list");
        }
        gossip::Event::Skipped(members) => {
            let names: Vec<&str> = members.iter().map(|member| member.name.as_str()).collect();
            tracing::warn!(
                target: TARGET,
                names = %names.join(", "),
                "stopped waiting for members that respond neither by gossip nor through Redis. They have crashed, or \
                 are blind"
            );
        }
        gossip::Event::Awaits(silent) => {
            tracing::warn!(target: TARGET, "this node stays blind: {}", describe_silence(silent))
        }
        gossip::Event::SelfJoined => {
            tracing::info!(target: TARGET, "every responding member has added this node to its member list; this node can now become coherent")
        }
        gossip::Event::Forgotten => tracing::error!(
            target: "authmesh::audit",
            "an operator removed this node from the cluster, or another instance with the same name replaced it. This \
             node stays blind: restart it"
        ),
        gossip::Event::Outdated(from) => tracing::error!(
            target: "authmesh::audit",
            from = hex::encode(from.0),
            "a member has revocations made by this node that this node lacks, so this node's machine was rolled back \
             or cloned while running. This node stays blind: restart it"
        ),
        gossip::Event::FullSyncCompleted(from) => {
            tracing::info!(target: TARGET, from = hex::encode(from.0), "completed a full sync with a member")
        }
        gossip::Event::LostStatement(name) => {
            counters.gossip_lost.add();
            tracing::error!(target: "authmesh::audit", name = statement_label(name), "a revocation or invalidation is lost because no member has it; invalidating its channel");
        }
        gossip::Event::Malformed(from) => {
            counters.gossip_malformed.add();
            tracing::warn!(target: "authmesh::audit", from = hex::encode(from.0), "a member sent an invalid message");
        }
        gossip::Event::UnknownKind(from, kind) => {
            counters.gossip_malformed.add();
            tracing::error!(
                target: "authmesh::audit", from = hex::encode(from.0), kind,
                "a member has applied a statement of a kind that this version does not support"
            );
        }
        gossip::Event::ImplausibleExpiry(name) => {
            counters.gossip_malformed.add();
            tracing::error!(target: "authmesh::audit", name = statement_label(name), "a statement was rejected because its timestamps are invalid");
        }
        gossip::Event::ClockAhead { origin, name, seconds } => tracing::warn!(
            target: "authmesh::audit", origin = hex::encode(origin.0), name, seconds,
            "a member made a revocation while its clock was ahead of this node's clock, so the user cannot sign in \
             again until that time. Synchronize the clocks"
        ),
        gossip::Event::PhantomStatements(from) => {
            counters.gossip_malformed.add();
            tracing::error!(target: "authmesh::audit", from = hex::encode(from.0), "members report statements that the originating node never made");
        }
    }
}

/// Logs the summaries of frequent events when they are due, until the node shuts down.
pub(crate) async fn keep_reporting(node: Arc<Node>) {
    loop {
        let pause = tokio::time::sleep(REPORT_PERIOD);
        let is_shutdown = node.tasks.shutdown.run_until_cancelled(pause).await.is_none();
        node.reports.write(node.monotonic_now(), is_shutdown);
        if is_shutdown {
            return;
        }
    }
}
