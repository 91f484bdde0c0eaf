//! The events of the simulation, and what happens when each is due.

use std::rc::Rc;

use authmesh_proto::ident::{ChannelId, Nonce, Origin};
use authmesh_proto::node::Input;
use authmesh_proto::notice::Notice;
use authmesh_proto::write::held::ChangeEnd;

use super::World;
use super::gossip::GossipStep;
use crate::checker::RunId;
use crate::clock::{MS, Nanos};
use crate::node::WriteInput;
use crate::redis::{Answer, Entry, Op, SealingKey};
use crate::scenario::{Fault, WriteLoad};

const RESUBSCRIBE_DELAY: Nanos = 250 * MS;

/// Something that happens at a point in virtual time. `node` and `shard` are indexes.
#[derive(Debug)]
pub(super) enum Event {
    /// A node's call reaches a Redis server.
    CallArrives(RedisCall, Op),
    /// For the injected defect `ProbeBehindHeads`: the check that a server is a primary arrives after the server has
    /// read the heads of its logs.
    ProbeArrives(RedisCall, Answer),
    /// Something reaches this run of a node, unless the run has ended. A suspended node gets it when it resumes.
    Deliver(RunId, Delivery),
    /// A pub/sub notification of a log entry arrives, unless its subscription has been replaced meanwhile.
    Notification {
        run: RunId,
        entry: Rc<Entry>,
        shard: usize,
        subscription: u32,
    },
    /// A node notices that it has lost its subscription to a shard.
    SubscriptionLost { run: RunId, shard: usize },
    /// A node tries to subscribe to a shard.
    Subscribe { run: RunId, shard: usize },
    /// A node's timer fires.
    Wake(RunId),
    /// A node invalidates a cache key whose value in the database was written shortly before.
    Invalidate { run: RunId, key: usize },
    /// A suspended node resumes, and gets requests before any other event.
    Resume(RunId),
    /// A planned fault begins.
    Fault(Fault),
    /// A new run starts on this host, unless a node is running there.
    StartNode(usize),
    /// A fault of the link between a node and a shard ends.
    LinkHealed { node: usize, shard: usize },
    /// A channel's slot has migrated to the shard with this index.
    MigrationDone(ChannelId, usize),
    /// The next user request arrives at a random node.
    Request,
    /// The next write arrives at a random node.
    Write(WriteLoad),
    /// The source executes the change of a held write, even if this run has ended.
    ChangeSource(RunId, Nonce),
    /// A gossip message or a result of SWIM reaches this run of a node.
    Gossip(RunId, GossipStep),
    /// All nodes probe each other.
    SwimRound,
    /// The controller of Deployments starts and stops pods.
    Reconcile,
    /// This run of a broken release crashes.
    Crash(RunId),
}

/// A call on its way to Redis.
#[derive(Debug, Clone, Copy)]
pub(super) struct RedisCall {
    pub(super) from: RunId,
    /// The number by which the node recognizes the response.
    pub(super) job: u64,
    pub(super) shard: usize,
    /// Whether the call was sent to the shard's former primary.
    pub(super) at_deposed: bool,
    /// How often the shard's two servers had swapped their roles when the call was sent.
    pub(super) swaps: u32,
}

/// An input for a node. A `flight` is the number of one of the node's single-flight fills.
#[derive(Debug)]
pub(super) enum Delivery {
    /// The response to a call to Redis. `None`: the call failed or timed out.
    Response { job: u64, response: Option<Answer> },
    /// A notice from the member with this origin.
    Notice(Origin, Notice),
    /// The node reloads its key ring, and finds these keys.
    KeyRing(Vec<SealingKey>),
    /// The source returns the version of a key. `None`: the source failed.
    Loaded { flight: u64, version: Option<u64> },
    /// Another node's single-flight lock, for which the flight waits, has ended.
    LockEnded { flight: u64 },
    /// The change of a held write has ended.
    ChangeEnded(Nonce, ChangeEnd),
    /// The node's subscription was lost or renewed, so it may have missed notifications.
    SubscriptionChanged,
}

impl World {
    pub(super) fn handle(&mut self, event: Event) {
        if let Event::Deliver(run, _) | Event::Notification { run, .. } | Event::Wake(run) | Event::Gossip(run, _) =
            event
            && self.hosts[run.0].suspended_until > self.now
        {
            return self.schedule(self.hosts[run.0].suspended_until, event);
        }
        match event {
            Event::CallArrives(call, op) => self.on_call(call, op),
            // The server was a replica when it read the heads. If it has become the primary since, the check passes,
            // and the node gets these possibly outdated heads.
            Event::ProbeArrives(call, heads) => self.send_back(call, self.roles_swapped(call).then_some(heads)),
            Event::Deliver(run, delivery) => self.deliver(run, delivery),
            Event::Notification {
                run,
                entry,
                shard,
                subscription,
            } => {
                if self.hosts[run.0].links[shard].subscription == subscription {
                    self.drive_node(run, |node, now| node.on_notification(now, &entry));
                }
            }
            Event::SubscriptionLost { run, shard } => {
                self.handle(Event::Deliver(run, Delivery::SubscriptionChanged));
                self.after(RESUBSCRIBE_DELAY, Event::Subscribe { run, shard });
            }
            Event::Subscribe { run, shard } => {
                let host = &mut self.hosts[run.0];
                if self.now < self.shards[shard].down_until || host.links[shard].fault.is_some() {
                    self.after(RESUBSCRIBE_DELAY, event);
                } else if host.run == run.1 {
                    host.links[shard].subscribed = true;
                    self.handle(Event::Deliver(run, Delivery::SubscriptionChanged));
                }
            }
            Event::Wake(run) => {
                let host = &mut self.hosts[run.0];
                // A later time means that the timer was rescheduled.
                if host.wake_at.is_none_or(|at| at <= self.now) {
                    host.wake_at = None;
                    self.drive_node(run, |node, now| node.tick(now));
                }
            }
            Event::Invalidate { run, key } => self.invalidate_key(run, key),
            Event::Resume(run) => self.call_after_suspend(run),
            Event::Fault(fault) => self.inject(fault),
            Event::StartNode(node) => self.start_node(node),
            Event::LinkHealed { node, shard } => self.heal_link(node, shard),
            Event::MigrationDone(channel, to) => self.finish_migration(channel, to),
            Event::Request => self.run_workload(),
            Event::Write(load) => self.run_writers(load),
            Event::ChangeSource(run, write) => self.change_source(run, write),
            Event::Gossip(run, step) => self.on_gossip_step(run, step),
            Event::SwimRound => self.run_swim_round(),
            Event::Reconcile => self.reconcile(),
            Event::Crash(run) => self.crash_pod(run),
        }
    }

    fn deliver(&mut self, run: RunId, delivery: Delivery) {
        if matches!(delivery, Delivery::Response { response: Some(_), .. })
            && self.has_redis()
            && self.hosts[run.0].run == run.1
        {
            self.hosts[run.0].reach.has_reply = true;
        }
        self.drive_node(run, |node, now| match delivery {
            Delivery::Response { job, response } => node.on_response(now, job, response),
            Delivery::Notice(from, notice) => node.handle(now, Input::Notice(from, notice)),
            Delivery::KeyRing(ring) => node.set_ring(now, &ring),
            Delivery::Loaded { flight, version } => node.on_loaded(now, flight, version),
            Delivery::LockEnded { flight } => node.on_lock_end(now, flight),
            Delivery::ChangeEnded(write, end) => node.advance_write(now, write, WriteInput::ChangeEnded(end)),
            Delivery::SubscriptionChanged => node.on_disconnect(now),
        });
    }
}
