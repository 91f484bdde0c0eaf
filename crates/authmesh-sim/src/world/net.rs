//! Calls to Redis primaries, their responses, and notifications.

use std::rc::Rc;

use authmesh_proto::ident::{ChannelId, EntryName, Origin};
use authmesh_proto::notice::Notice;

use super::{Event, Host, Waiter, World};
use crate::checker::RunId;
use crate::clock::{MS, Nanos, SECOND};
use crate::redis::{Answer, CallError, Entry, Op, Payload, Script};
use crate::rules::Control;
use crate::scenario::LinkFault;
use crate::trace::Topic;

impl World {
    fn latency(&mut self, node: usize, shard: usize) -> Nanos {
        let (low, high) = self.scenario.latency;
        let latency = self.rng.between(low, high);
        match self.hosts[node].links[shard].fault {
            Some(LinkFault::Slow) => latency + self.rng.below(2 * SECOND),
            _ => latency,
        }
    }

    fn calls_deposed(&mut self, node: usize, shard: usize) -> bool {
        let Some(deposed) = &self.shards[shard].deposed else {
            return false;
        };
        let is_gone = self.now >= deposed.answers_until;
        let link = &self.hosts[node].links[shard];
        if is_gone || self.now >= link.switch_at {
            return false;
        }
        !link.alternates || self.rng.per_mille(500)
    }

    pub(super) fn send(&mut self, run: RunId, job: u64, op: Op, timeout: Nanos) {
        if !self.has_log() {
            return self.run_on_local_log(run, job, &op);
        }
        self.after(timeout, Event::Answer(run, job, None));
        match op.channel() {
            Some(channel) => self.send_to(run, job, self.owner[channel.index()], op),
            None => {
                for shard in 0..self.shards.len() {
                    self.send_to(run, job, shard, op.clone());
                }
            }
        }
    }

    /// Without Redis each node has its own log.
    fn run_on_local_log(&mut self, run: RunId, job: u64, op: &Op) {
        let (civil, elapsed) = (self.local_time(run.0).wall, self.elapsed());
        let log = &mut self.hosts[run.0].local_log;
        let script = Script {
            now: self.now,
            elapsed,
            millis: log.millis(self.now, self.skipped.0),
            civil,
            moving: false,
            announces: true,
            skips_lease_check: false,
        };
        let channels: Vec<ChannelId> = ChannelId::all().collect();
        let (answer, entries) = match op.channel() {
            None => (log.heads(&channels, false, self.now).ok(), Vec::new()),
            Some(channel) => log
                .run(op, channel, false, script)
                .map_or((None, Vec::new()), |(answer, entries)| (Some(answer), entries)),
        };
        for entry in entries {
            let subscription = (0, self.hosts[run.0].links[0].subscription);
            self.after(MS / 10, Event::Notification(run, entry, subscription));
        }
        self.after(MS / 5, Event::Answer(run, job, answer));
    }

    fn send_to(&mut self, run: RunId, job: u64, shard: usize, op: Op) {
        let is_dropped = matches!(op, Op::Register(..)) && self.now < self.hosts[run.0].unregistered_until;
        if is_dropped
            || matches!(
                self.hosts[run.0].links[shard].fault,
                Some(LinkFault::Cut | LinkFault::Out)
            )
        {
            return;
        }
        let delay = self.latency(run.0, shard);
        let at_deposed = self.calls_deposed(run.0, shard);
        let swaps = self.shards[shard].swaps;
        self.after(
            delay,
            Event::CallArrives {
                from: run,
                job,
                shard,
                at_deposed,
                swaps,
                op,
            },
        );
    }

    /// Whether the two servers of a shard have the opposite roles from when its swap count was `swaps`.
    pub(super) fn roles_swapped(&self, shard: usize, swaps: u32) -> bool {
        (self.shards[shard].swaps - swaps) % 2 == 1
    }

    pub(super) fn arrive(&mut self, from: RunId, job: u64, shard: usize, at_deposed: bool, op: Op) {
        let is_demoted = at_deposed && self.shards[shard].deposed.as_ref().is_some_and(|server| server.demoted);
        let needs_probe = matches!(op, Op::Heads | Op::Read(..) | Op::Load(_) | Op::List | Op::IsListed(_));
        let only_reads = needs_probe || matches!(op, Op::Look(_));
        if is_demoted && (!only_reads || needs_probe && !self.has_defect(Control::Unprobed)) {
            if matches!(op, Op::Heads) && self.has_defect(Control::ProbeBehindHeads) {
                return self.read_before_probe(from, job, shard);
            }
            self.reconnect(from.0, shard);
            return self.send_back(from, job, shard, None);
        }
        let answer = match op.channel() {
            None => {
                let channels: Vec<ChannelId> = ChannelId::all()
                    .filter(|channel| self.owner[channel.index()] == shard)
                    .collect();
                self.shards[shard].heads(&channels, at_deposed, self.now)
            }
            Some(channel) => self.execute(from.0, channel, shard, at_deposed, &op),
        };
        self.send_back(from, job, shard, answer.ok());
    }

    /// For the control `ProbeBehindHeads`: a replica reads its heads first, and gets the primary probe later.
    fn read_before_probe(&mut self, from: RunId, job: u64, shard: usize) {
        let channels: Vec<ChannelId> = ChannelId::all()
            .filter(|channel| self.owner[channel.index()] == shard)
            .collect();
        let Ok(heads) = self.shards[shard].heads(&channels, true, self.now) else {
            return;
        };
        let swaps = self.shards[shard].swaps;
        let delay = self.rng.below(SECOND);
        self.after(
            delay,
            Event::Probe {
                from,
                job,
                shard,
                swaps,
                heads,
            },
        );
    }

    /// Sends a notice between two members through Redis.
    pub(super) fn notify_member(&mut self, from: usize, to: Origin, notice: Notice) {
        let shard = self.owner[0];
        let is_recipient = |host: &Host| host.node.as_ref().is_some_and(|node| node.machine.origin() == to);
        let (Some(sender), Some(node)) = (
            self.hosts[from].node.as_ref().map(|node| node.machine.origin()),
            self.hosts.iter().position(is_recipient),
        ) else {
            return;
        };
        let can_send = !matches!(
            self.hosts[from].links[shard].fault,
            Some(LinkFault::Cut | LinkFault::Out)
        );
        let link = &self.hosts[node].links[shard];
        let can_receive = link.subscribed
            && !link.misses_notifications
            && !matches!(link.fault, Some(LinkFault::Cut | LinkFault::In));
        if can_send && can_receive && self.now >= self.shards[shard].down_until {
            let delay = self.latency(from, shard) + self.latency(node, shard);
            let run = (node, self.hosts[node].run);
            self.after(delay, Event::Notice(run, sender, notice));
        }
    }

    pub(super) fn send_back(&mut self, from: RunId, job: u64, shard: usize, answer: Option<Answer>) {
        let link = &self.hosts[from.0].links[shard];
        let is_lost = self.now < self.scenario.faults_end && self.rng.per_mille(self.scenario.response_loss);
        if is_lost || matches!(link.fault, Some(LinkFault::Cut | LinkFault::In)) {
            return;
        }
        let delay = self.latency(from.0, shard);
        self.after(delay, Event::Answer(from, job, answer));
    }

    fn execute(
        &mut self,
        node: usize,
        channel: ChannelId,
        shard: usize,
        at_deposed: bool,
        op: &Op,
    ) -> Result<Answer, CallError> {
        // The wrong primary redirects the call.
        let shard = if at_deposed { shard } else { self.owner[channel.index()] };
        let script = Script {
            now: self.now,
            elapsed: self.elapsed(),
            millis: self.shards[shard].millis(self.now, self.skipped.0),
            civil: self.wall_time(),
            moving: self.moving[channel.index()],
            announces: self.scenario.announces,
            skips_lease_check: self.has_defect(Control::NoCompareAndSet),
        };
        let (answer, entries) = self.shards[shard].run(op, channel, at_deposed, script)?;
        for entry in entries {
            self.on_append(node, shard, at_deposed, &entry);
        }
        if let Some(name) = changed_entry(op) {
            self.wake_waiters(shard, &name);
        }
        Ok(answer)
    }

    fn on_append(&mut self, writer: usize, shard: usize, at_deposed: bool, entry: &Rc<Entry>) {
        let mut topics = vec![Topic::Channel(entry.channel), Topic::Node(writer)];
        match &entry.payload {
            Payload::NewEpoch => topics.push(Topic::Repair(entry.channel)),
            Payload::Statement { statement, .. } => {
                topics.extend(self.checker.invalidated_keys(&statement.name).map(Topic::Key))
            }
        }
        self.trace.record(self.now, &topics, 4, || {
            let content = match &entry.payload {
                Payload::NewEpoch => "a new epoch".to_owned(),
                Payload::Statement { statement, whole } => {
                    let suffix = if *whole { "" } else { ", only in the log" };
                    format!(
                        "{} of {:?}{suffix}: {:?}",
                        statement.name.counter, statement.name.origin, statement.body
                    )
                }
            };
            let location = if at_deposed { " at the deposed primary" } else { "" };
            let head = &entry.head;
            format!(
                "log {:?}{location} gets {:?} ({:?} generation {}) from node {writer}: {content}",
                entry.channel, head.position, head.incarnation, head.generation
            )
        });
        if !at_deposed {
            self.check_not_revived(writer, entry);
            self.check_idle_commit(writer, entry);
            let deposed = self.shards[shard].deposed.as_ref();
            let since = deposed.map_or(self.now, |deposed| deposed.until.max(self.now));
            self.checker.on_append(entry, self.now, since);
            if entry.payload == Payload::NewEpoch {
                self.checker
                    .on_new_epoch((writer, self.hosts[writer].run), entry, since);
                self.tally.epochs += 1;
                self.epoch_starts[entry.channel.index()].0 += 1;
            }
        }
        self.notify(shard, at_deposed, entry);
    }

    fn notify(&mut self, shard: usize, at_deposed: bool, entry: &Rc<Entry>) {
        for node in 0..self.hosts.len() {
            let host = &self.hosts[node];
            let link = &host.links[shard];
            let follows_deposed = self.shards[shard].deposed.is_some() && self.now < link.switch_at;
            if host.node.is_none()
                || !link.subscribed
                || link.misses_notifications
                || matches!(link.fault, Some(LinkFault::Cut | LinkFault::In))
                || follows_deposed != at_deposed
            {
                continue;
            }
            let run = (node, host.run);
            let at = (self.now + self.latency(node, shard)).max(self.hosts[node].links[shard].last_notified_at + 1);
            self.hosts[node].links[shard].last_notified_at = at;
            let subscription = (shard, self.hosts[node].links[shard].subscription);
            self.schedule(at, Event::Notification(run, Rc::clone(entry), subscription));
        }
    }

    fn wake_waiters(&mut self, shard: usize, name: &EntryName) {
        let channel = name.slot().channel;
        let state = self.shards[shard].state(channel);
        let now = self.elapsed();
        let (woken, remaining): (Vec<Waiter>, Vec<Waiter>) = std::mem::take(&mut self.waiters)
            .into_iter()
            .partition(|waiter| waiter.name == *name && !state.holds(name, waiter.nonce, now));
        self.waiters = remaining;
        for waiter in woken {
            let delay = self.latency(waiter.from.0, shard);
            self.after(delay + MS / 10, Event::LeaseGone(waiter.from, waiter.flight));
        }
    }
}

fn changed_entry(op: &Op) -> Option<EntryName> {
    match op {
        Op::Store { name, .. } | Op::Release { name, .. } => Some(*name),
        Op::Commit { statement, .. } => match &statement.body {
            authmesh_proto::statement::Body::Drop(name) => Some(*name),
            authmesh_proto::statement::Body::Mark(_) => None,
        },
        _ => None,
    }
}
