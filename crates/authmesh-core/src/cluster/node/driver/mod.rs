//! The event loop between the node's state machine and the ports.
//!
//! Each call that the machine requests runs as a job, with a timeout. Data is encrypted on the way out and
//! decrypted on the way back. The machine's reports become log lines and counters.

mod calls;
mod jobs;
mod pubsub_gaps;
mod reports;
mod tables;

use std::collections::{BTreeMap, BTreeSet};
use std::future::{pending, poll_fn};
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::Poll;
use std::time::Duration;

use authmesh_proto::gossip::{self, MemberInfo};
use authmesh_proto::ident::{ChannelId, Origin};
use authmesh_proto::log::LogEntry;
use authmesh_proto::node::{Action, CALL_TIMEOUT, Call, CallId, Input, Message, SharedState as _};
use authmesh_proto::notice::{self, Notice};
use tokio::sync::oneshot;
use tokio::task::coop;
use tokio::time::Instant;
use tokio_stream::StreamExt as _;
use tracing::{Instrument as _, Span};

use super::Node;
use super::gossip::{RejectionLogger, TARGET, exchange, from_gossip, open, take_census};
use super::redis_call::call_redis;
use crate::base::reports::Topic;
use crate::base::telemetry::span;
use crate::ports::{BusEvent, BusStream, GossipEvent, GossipStream};

use calls::execute_call;
use jobs::Jobs;
pub(crate) use reports::keep_reporting;
pub(crate) use tables::compare_table;

/// The node's clock can differ from the runtime's, so it is read at least this often.
const MAX_SLEEP: Duration = Duration::from_millis(250);
/// Timers and actions wait for at most this many further events.
const MAX_EVENTS_PER_TURN: usize = 32;
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(2);
const RECONNECT_DELAY: Duration = Duration::from_millis(250);
const LEAVE_TIMEOUT: Duration = Duration::from_secs(6);
const LAST_LIST_TIMEOUT: Duration = Duration::from_millis(250);

/// The result of a background task of the driver. `None` means that the pub/sub or gossip stream could not be opened.
enum JobResult {
    Input(Box<Input>),
    Subscribed(Option<BusStream>),
    GossipOpened(Option<GossipStream>),
}

/// `None` means that a stream has ended.
enum Event {
    JobEnded(JobResult),
    Bus(Option<BusEvent>),
    Gossip(Option<GossipEvent>),
}

pub(crate) struct Driver {
    node: Arc<Node>,
    jobs: Jobs<JobResult>,
    notifications: Option<BusStream>,
    gossip: Option<GossipStream>,
    /// The response channels for pending requests from members.
    responders: BTreeMap<u64, oneshot::Sender<Vec<u8>>>,
    last_request_id: u64,
    rejection_logger: RejectionLogger,
    /// Channels whose lost writes were already reported. While Redis accepts no commits, they are detected repeatedly.
    channels_with_lost_writes: BTreeSet<ChannelId>,
    pubsub_gaps: pubsub_gaps::PubsubGaps,
}

impl Driver {
    pub(crate) fn new(node: Arc<Node>, gossip: Option<GossipStream>) -> Self {
        Self {
            node,
            jobs: Jobs::new(),
            notifications: None,
            gossip,
            responders: BTreeMap::new(),
            last_request_id: 0,
            rejection_logger: RejectionLogger::default(),
            channels_with_lost_writes: BTreeSet::new(),
            pubsub_gaps: pubsub_gaps::PubsubGaps::default(),
        }
    }

    /// Runs until the node shuts down. Then it waits up to two seconds for pending commits, and leaves the cluster.
    pub(crate) async fn run(mut self) {
        let node = Arc::clone(&self.node);
        self.subscribe(Duration::ZERO);
        self.tick();

        let mut shutdown_deadline: Option<Instant> = None;
        // No event postpones the timer, or else a busy node would never tick.
        let mut timer = pin!(tokio::time::sleep(MAX_SLEEP));
        while !shutdown_deadline.is_some_and(|deadline| node.statements.try_end(&node.machine(), deadline)) {
            let next_tick = Instant::now() + self.sleep_duration();
            if next_tick < timer.deadline() {
                timer.as_mut().reset(next_tick);
            }

            tokio::select! {
                () = node.tasks.shutdown.cancelled(), if shutdown_deadline.is_none() => shutdown_deadline = Some(Instant::now() + SHUTDOWN_TIMEOUT),
                () = node.statements.wake.notified() => {}
                event = self.next_event() => self.on_event(event),
                () = &mut timer => {
                    self.tick();
                    timer.as_mut().reset(Instant::now() + MAX_SLEEP);
                }
            }

            let is_idle = self.handle_ready_events().await;
            self.execute_actions();
            if is_idle {
                node.pace.record_idle_driver();
            }
        }

        self.leave().await;
        self.jobs.shutdown().await;
        // Wakes the callers that still wait for a statement.
        node.statements.release();
    }

    /// Cancel safe.
    async fn next_event(&mut self) -> Event {
        tokio::select! {
            result = self.jobs.next() => Event::JobEnded(result),
            event = next(&mut self.notifications) => Event::Bus(event),
            event = next(&mut self.gossip) => Event::Gossip(event),
        }
    }

    /// Returns whether no event is left.
    async fn handle_ready_events(&mut self) -> bool {
        for _ in 0..MAX_EVENTS_PER_TURN {
            match poll_fn(|context| Poll::Ready(pin!(self.next_event()).poll(context))).await {
                Poll::Ready(event) => self.on_event(event),
                // A task that has used up its budget finds every channel empty.
                Poll::Pending => return coop::has_budget_remaining(),
            }
        }
        false
    }

    fn on_event(&mut self, event: Event) {
        match event {
            Event::JobEnded(result) => self.on_finished(result),
            Event::Bus(event) => self.on_bus(event),
            Event::Gossip(event) => self.on_gossip(event),
        }
    }

    fn sleep_duration(&self) -> Duration {
        let node = &*self.node;
        let now = self.node.now();
        let machine = node.machine();
        // Commit retries and registrations use a second clock, which keeps running if a test stops the node's clock.
        let until_retry = machine.poll_elapsed().since(node.elapsed(now));
        machine.poll_timeout().since(now.boot).min(until_retry).min(MAX_SLEEP)
    }

    fn handle(&self, input: Input) {
        let node = &*self.node;
        node.machine().handle(node.now(), input, node);
    }

    fn tick(&mut self) {
        let node = Arc::clone(&self.node);
        node.counters
            .suspected_log_gaps
            .add_reported(self.pubsub_gaps.take_lost());
        // The statements whose callers have stopped waiting for them.
        let unawaited_statements = node.statements.take_unawaited();
        let mut machine = node.machine();
        if let Some(port) = node.gossip() {
            // Without Redis, the nodes that have reached most of their seeds bootstrap the cluster.
            let is_bootstrapping = !node.ports.has_log && !machine.gossip().is_some_and(gossip::Gossip::joined);
            if let Some(seeds) = port.seeds().filter(|_| is_bootstrapping) {
                machine.set_seeds(seeds);
            }
            self.rejection_logger.log_new(node.monotonic_now(), &port.counts());
        }
        for name in unawaited_statements {
            machine.handle(node.now(), Input::Unawaited(name), &*node);
        }
        node.watch_clocks(&mut machine);
        machine.tick(node.now(), &*node);
    }

    fn execute_actions(&mut self) {
        let actions: Vec<Action> = {
            let mut machine = self.node.machine();
            std::iter::from_fn(|| machine.poll()).collect()
        };
        for action in actions {
            match action {
                Action::Call(id, call) => self.call(id, call),
                Action::Send(message) => self.send(message),
                Action::Notify(member, notice) => self.notify(member, &notice),
                Action::Progress(name, progress) => self.node.on_progress(&name, progress),
                // The statement needs no more commits.
                Action::Ended(name) => {
                    self.node.statements.uncommitted.remove(&name);
                    self.node.reports.record_commit_success(name);
                }
                Action::Report(report) => self.report(report),
            }
        }
        // The machine responds to a request at once or never, so drop the rest. The requester treats them as lost.
        self.responders.clear();
    }

    fn call(&mut self, id: CallId, call: Call) {
        let node = Arc::clone(&self.node);
        let span = self.span_for(&call);
        let is_commit = matches!(call, Call::Commit { .. });
        let to_result = move |result| JobResult::Input(Box::new(Input::CallEnded(id, result)));
        let job = async move { to_result(execute_call(&node, call).await) };
        if is_commit {
            self.jobs.run_inline(to_result(None), job.instrument(span));
        } else {
            self.jobs.spawn(to_result(None), job.instrument(span));
        }
    }

    fn span_for(&self, call: &Call) -> Span {
        match call {
            // The span of the call that submitted the statement, if that was on this node.
            Call::Commit { statement, .. } => self.node.statements.span_for(&statement.id),
            Call::Log(channel, _) | Call::History(channel, _) => repair_span("read", *channel),
            // If the channel is settled, reading its table is a routine check, not a repair.
            Call::Table(channel, _) if self.node.machine().log_reader().settled(*channel).is_none() => {
                repair_span("load", *channel)
            }
            // `purge` removes forged table entries, and `mint` starts a new epoch.
            Call::Purge(channel, _) => repair_span("purge", *channel),
            Call::StartEpoch(channel, _) => repair_span("mint", *channel),
            Call::Flush(channel, _) => repair_span("flush", *channel),
            Call::Heads
            | Call::ReadStamp(_)
            | Call::WriteStamp(..)
            | Call::Table(..)
            | Call::Register { .. }
            | Call::Members
            | Call::Forget(_)
            | Call::PublishMarker
            | Call::Writers => Span::none(),
        }
    }

    fn send(&mut self, message: Message) {
        let Some(port) = self.node.gossip() else { return };
        match message {
            Message::Broadcast(item) => port.broadcast(item),
            Message::Response { request_id, response } => {
                if let Some(responder) = self.responders.remove(&request_id) {
                    // The member may have given up.
                    let _ = responder.send(response);
                }
            }
            Message::Request {
                exchange,
                to,
                request,
                by_stream,
            } => self.send_request(exchange, to, request, by_stream),
            Message::Census(members) => {
                let node = Arc::clone(&self.node);
                let to_result = |census| JobResult::Input(Box::new(Input::Gossip(gossip::Input::Census(census))));
                let job = async move { to_result(take_census(&node, &members).await) };
                self.jobs.spawn(to_result(None), job);
            }
        }
    }

    /// Sends a gossip request to a member: over TCP if `by_stream`, and otherwise as a datagram.
    fn send_request(&mut self, exchange_id: u64, to: MemberInfo, request: Vec<u8>, by_stream: bool) {
        let node = Arc::clone(&self.node);
        let to_result = move |response| {
            let exchange = exchange_id;
            JobResult::Input(Box::new(Input::Gossip(gossip::Input::Response { exchange, response })))
        };
        let job = async move { to_result(exchange(&node, &to, request, by_stream).await) };
        if by_stream {
            self.jobs.spawn(to_result(None), job);
        } else {
            self.jobs.run_inline(to_result(None), job);
        }
    }

    fn subscribe(&mut self, delay: Duration) {
        self.notifications = None;
        let node = Arc::clone(&self.node);
        self.jobs.spawn(JobResult::Subscribed(None), async move {
            tokio::time::sleep(delay).await;
            JobResult::Subscribed(call_redis(&node, "subscribe", node.ports.bus.subscribe_as(node.origin)).await)
        });
    }

    fn on_finished(&mut self, result: JobResult) {
        match result {
            JobResult::Input(input) => self.handle(*input),
            JobResult::Subscribed(None) => self.subscribe(RECONNECT_DELAY),
            JobResult::Subscribed(notifications) => {
                self.notifications = notifications;
                // Notifications from before this subscription may be missing, as after a disconnect.
                self.handle(Input::Disconnected);
            }
            JobResult::GossipOpened(None) => self.reopen_gossip(),
            JobResult::GossipOpened(stream) => self.gossip = stream,
        }
    }

    /// If an acknowledgement is lost, the revoking node waits for one lease instead, after which every coherent node
    /// has the revocation.
    fn notify(&self, member: Origin, notice: &Notice) {
        let node = Arc::clone(&self.node);
        let sealed = node.codec.seal_notice(node.origin, member, notice);
        self.node.tasks.spawn(async move {
            let send = node.ports.bus.tell(member, notice::frame(&sealed));
            if let Ok(Err(error)) = tokio::time::timeout(CALL_TIMEOUT, send).await {
                tracing::debug!(target: "authmesh::node::driver", %error, member = hex::encode(member.0), "a notice could not be sent to a member");
            }
        });
    }

    fn on_notice(&self, sealed: &[u8]) {
        match self.node.codec.open_notice(self.node.origin, sealed) {
            Ok((from, notice)) => self.handle(Input::Notice(from, notice)),
            Err(why) => {
                self.node.counters.decryption_failures.add();
                tracing::debug!(target: "authmesh::node::driver", why = why.as_str(), "a notice from a member could not be decrypted");
            }
        }
    }

    fn on_bus(&mut self, event: Option<BusEvent>) {
        if let Some(BusEvent::Bell(bytes)) = &event
            && let Some(sealed) = notice::unframe(bytes)
        {
            return self.on_notice(sealed);
        }
        let input = match event {
            Some(BusEvent::Bell(bytes)) => match LogEntry::decode(&bytes) {
                Ok(entry) => {
                    self.pubsub_gaps.record_message(entry.channel, &entry.head);
                    Input::Notification(self.node.codec.open_entry(entry))
                }
                Err(error) => {
                    let node = &self.node;
                    let topic = Topic::Notification;
                    node.counters.malformed_notifications.add();
                    if node.reports.admits(node.monotonic_now(), topic, "malformed", 1) {
                        tracing::warn!(target: "authmesh::node::driver", %error, "ignoring a pub/sub message that is not a log entry of this version");
                    }
                    Input::Disconnected
                }
            },
            Some(BusEvent::Broken) => Input::Disconnected,
            None => {
                self.subscribe(RECONNECT_DELAY);
                Input::Disconnected
            }
        };
        self.handle(input);
    }

    fn on_gossip(&mut self, event: Option<GossipEvent>) {
        let Some(event) = event else {
            tracing::warn!(target: TARGET, "gossip stopped; restarting it");
            return self.reopen_gossip();
        };
        self.last_request_id += 1;
        let (input, responder) = from_gossip(&self.node, event, self.last_request_id);
        self.responders
            .extend(responder.map(|responder| (self.last_request_id, responder)));
        if let Some(input) = input {
            self.handle(Input::Gossip(input));
        }
    }

    fn reopen_gossip(&mut self) {
        self.gossip = None;
        let node = Arc::clone(&self.node);
        self.jobs.spawn(JobResult::GossipOpened(None), async move {
            tokio::time::sleep(RECONNECT_DELAY).await;
            JobResult::GossipOpened(open(&node).await)
        });
    }

    /// Executes the remaining actions, then tells the other members that this node leaves.
    async fn leave(&mut self) {
        let node = Arc::clone(&self.node);
        // Leaving gossip ends the lease anyway.
        let ends_lease = node.ends_lease.load(Ordering::Acquire) && node.gossip().is_none();
        if ends_lease {
            // The node that replaces this one may have registered after the last read, and needs the notice too.
            let _ = tokio::time::timeout(LAST_LIST_TIMEOUT, node.list_members()).await;
        }
        node.machine().leave(node.now(), &*node);
        if ends_lease {
            node.machine().end_lease(node.now(), &*node);
        }
        self.execute_actions();
        let forget = tokio::time::timeout(
            Duration::from_secs(1),
            node.ports.members.forget(node.origin.0.to_vec()),
        );
        let leave_gossip = async {
            if let Some(port) = node.gossip()
                && tokio::time::timeout(LEAVE_TIMEOUT, port.leave()).await.is_err()
            {
                tracing::debug!(target: TARGET, "gossip did not stop in time");
            }
        };
        // The last pushes go before gossip stops.
        tokio::select! {
            biased;
            () = self.jobs.drive() => {}
            _ = async { tokio::join!(forget, leave_gossip) } => {}
        }
    }
}

async fn next<T>(stream: &mut Option<impl tokio_stream::Stream<Item = T> + Unpin>) -> Option<T> {
    match stream {
        Some(stream) => stream.next().await,
        None => pending().await,
    }
}

fn repair_span(step: &'static str, channel: ChannelId) -> Span {
    span!(
        "authmesh.repair",
        authmesh.step = step,
        authmesh.channel = i64::from(channel.number())
    )
}
