//! The event loop between the node's state machine and the ports.
//!
//! Each call that the machine requests runs in its own task, with a timeout. Data is encrypted on the way out and
//! decrypted on the way back. The machine's reports become log lines and counters.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use authmesh_proto::announced::PACKED_RESPONSES;
use authmesh_proto::crypto::{Context, Kind, OpenError, SealKeyId, key_of};
use authmesh_proto::gossip::{self, MemberInfo};
use authmesh_proto::ident::{ChannelId, Digest, Epoch, Nonce, Origin, Position, StatementId};
use authmesh_proto::log::LogEntry;
use authmesh_proto::log_reader::{self, OpenedPayload, Refused, Slice};
use authmesh_proto::member::MemberRecord;
use authmesh_proto::node::{
    Action, CALL_TIMEOUT, Call, CallId, CallResult, HISTORY_ENTRIES, Heads, Input, Members, Message, Report,
    SharedState as _, Table,
};
use authmesh_proto::notice::{self, Notice};
use authmesh_proto::revocations::Digests;
use authmesh_proto::statement::{Revocation, Statement, StatementBody};
use authmesh_proto::{lifetimes, wire};
use tokio::sync::oneshot;
use tokio::task::{Id, JoinSet};
use tokio::time::Instant;
use tokio_stream::StreamExt as _;
use tracing::{Instrument as _, Span};

use super::Node;
use super::codec::UnreadableRevocation;
use super::gossip::{RejectionLogger, TARGET, exchange, from_gossip, open};
use super::ports::split_result;
use super::rotation::key_of_log_only;
use crate::base::reports::{ChannelEvent, Topic};
use crate::base::telemetry::{Empty, Timing, span};
use crate::ports::{self, BoxFuture, BusEvent, BusStream, Effect, GossipEvent, GossipStream, PortError};

/// The node's clock can differ from the runtime's, so it is read at least this often.
const MAX_SLEEP: Duration = Duration::from_millis(250);
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(2);
const RECONNECT_DELAY: Duration = Duration::from_millis(250);
const LEAVE_TIMEOUT: Duration = Duration::from_secs(6);
const LAST_LIST_TIMEOUT: Duration = Duration::from_millis(250);
/// The name of the call that reads the heads of the logs once a second.
const HEADS_CALL: &str = "heads";
const DECRYPT_BATCH_SIZE: usize = 256;
const MAX_ENTRIES_PER_READ: usize = 512;
const REPORT_PERIOD: Duration = Duration::from_millis(250);

/// The result of a background task of the driver. `None` means that the pub/sub or gossip stream could not be opened.
enum JobResult {
    Input(Box<Input>),
    Subscribed(Option<BusStream>),
    GossipOpened(Option<GossipStream>),
}

pub(crate) struct Driver {
    node: Arc<Node>,
    jobs: JoinSet<JobResult>,
    /// The result to use for each job if its adapter panics.
    on_panic: HashMap<Id, JobResult>,
    notifications: Option<BusStream>,
    gossip: Option<GossipStream>,
    /// The response channels for pending requests from members.
    responders: BTreeMap<u64, oneshot::Sender<Vec<u8>>>,
    last_request_id: u64,
    rejection_logger: RejectionLogger,
    /// Channels whose lost writes were already reported. While Redis accepts no commits, they are detected repeatedly.
    channels_with_lost_writes: BTreeSet<ChannelId>,
}

impl Driver {
    pub(crate) fn new(node: Arc<Node>, gossip: Option<GossipStream>) -> Self {
        Self {
            node,
            jobs: JoinSet::new(),
            on_panic: HashMap::new(),
            notifications: None,
            gossip,
            responders: BTreeMap::new(),
            last_request_id: 0,
            rejection_logger: RejectionLogger::default(),
            channels_with_lost_writes: BTreeSet::new(),
        }
    }

    /// Runs until the node shuts down. Then it waits up to two seconds for pending commits, and leaves the cluster.
    pub(crate) async fn run(mut self) {
        let node = Arc::clone(&self.node);
        self.subscribe(Duration::ZERO);
        self.tick();

        let mut shutdown_deadline: Option<Instant> = None;
        while !shutdown_deadline.is_some_and(|deadline| node.statements.try_end(&node.machine(), deadline)) {
            let sleep = self.sleep_duration();
            tokio::select! {
                () = node.tasks.shutdown.cancelled(), if shutdown_deadline.is_none() => shutdown_deadline = Some(Instant::now() + SHUTDOWN_TIMEOUT),
                () = node.statements.wake.notified() => {}
                Some(result) = self.jobs.join_next_with_id(), if !self.jobs.is_empty() => {
                    let result = match result {
                        Ok((id, result)) => {
                            self.on_panic.remove(&id);
                            Some(result)
                        }
                        Err(error) => self.on_panic.remove(&error.id()),
                    };
                    result.into_iter().for_each(|result| self.on_finished(result));
                }
                event = next(&mut self.notifications), if self.notifications.is_some() => self.on_bus(event),
                event = next(&mut self.gossip), if self.gossip.is_some() => self.on_gossip(event),
                () = tokio::time::sleep(sleep) => self.tick(),
            }
            self.execute_actions();
        }

        self.leave().await;
        self.jobs.shutdown().await;
        // Wakes the callers that still wait for a statement.
        node.statements.release();
    }

    fn sleep_duration(&self) -> Duration {
        let node = &*self.node;
        let now = self.node.now();
        let machine = node.machine();
        // Commit retries and registrations use a second clock, which keeps running if a test stops the node's clock.
        let until_retry = machine.poll_elapsed().since(node.elapsed(now));
        machine.poll_timeout().since(now.boot).min(until_retry).min(MAX_SLEEP)
    }

    fn spawn(&mut self, on_panic: JobResult, job: impl Future<Output = JobResult> + Send + 'static) {
        let handle = self.jobs.spawn::<BoxFuture<'static, _>>(Box::pin(job));
        self.on_panic.insert(handle.id(), on_panic);
    }

    fn handle(&self, input: Input) {
        let node = &*self.node;
        node.machine().handle(node.now(), input, node);
    }

    fn tick(&mut self) {
        let node = Arc::clone(&self.node);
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
        let to_result = move |result| JobResult::Input(Box::new(Input::CallEnded(id, result)));
        let job = async move { to_result(execute_call(&node, call).await) };
        self.spawn(to_result(None), job.instrument(span));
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
            | Call::Table(..)
            | Call::Register { .. }
            | Call::Members
            | Call::Forget(_)
            | Call::PublishFlag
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
        self.spawn(to_result(None), job);
    }

    fn subscribe(&mut self, delay: Duration) {
        self.notifications = None;
        let node = Arc::clone(&self.node);
        self.spawn(JobResult::Subscribed(None), async move {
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
                self.node.counters.unopened.add();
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
                Ok(entry) => Input::Notification(self.node.codec.open_entry(entry)),
                Err(error) => {
                    let node = &self.node;
                    let topic = Topic::Notification;
                    node.counters.malformed_bells.add();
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
        self.spawn(JobResult::GossipOpened(None), async move {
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
        let _ = tokio::join!(forget, leave_gossip);
    }
}

async fn next<T>(stream: &mut Option<impl tokio_stream::Stream<Item = T> + Unpin>) -> Option<T> {
    match stream {
        Some(stream) => stream.next().await,
        None => None,
    }
}

fn repair_span(step: &'static str, channel: ChannelId) -> Span {
    span!(
        "authmesh.repair",
        authmesh.step = step,
        authmesh.channel = channel.index()
    )
}

/// As [`try_call_redis`], for callers that do not need the error.
pub(super) async fn call_redis<T>(
    node: &Node,
    operation: &'static str,
    call: BoxFuture<'_, Result<T, PortError>>,
) -> Option<T> {
    try_call_redis(node, operation, call).await.ok()
}

/// Calls Redis with a timeout, and records it for logs, metrics and traces.
async fn try_call_redis<T>(
    node: &Node,
    operation: &'static str,
    call: BoxFuture<'_, Result<T, PortError>>,
) -> Result<T, String> {
    // Heads are read once a second, so their spans would hide all others.
    let span = if node.ports.has_log && operation != HEADS_CALL {
        span!("authmesh.log", otel.kind = "client", authmesh.operation = operation, error.type = Empty)
    } else {
        Span::none()
    };
    let timer = node.start_timer();
    let result = tokio::time::timeout(CALL_TIMEOUT, call).instrument(span.clone()).await;
    let error = match &result {
        Ok(Ok(_)) => None,
        Ok(Err(error)) => Some(error.to_string()),
        Err(_) => Some(format!("no response within {CALL_TIMEOUT:?}")),
    };
    if let Some(error) = &error {
        tracing::debug!(target: "authmesh::node::jobs", %error, what = operation, "a port call failed");
    }
    node.reports
        .record_call(node.monotonic_now(), operation, error.as_deref());
    let (value, error_code) = split_result(result);
    node.record_call_end(Timing::LogCall, operation, timer, error_code, &span);
    value.ok_or_else(|| error.unwrap_or_default())
}

async fn execute_call(node: &Node, call: Call) -> Option<CallResult> {
    match call {
        Call::Heads => read_heads(node).await,
        Call::Log(channel, from) => read_log(node, channel, from).await.map(CallResult::Log),
        Call::History(channel, until) => read_history(node, channel, until).await,
        Call::Table(channel, digests) => {
            let digests = digests.map(|digests| *digests);
            // Boxed, since only this arm is large and thousands of commits can run at once.
            Box::pin(load_table(node, channel, digests))
                .await
                .map(CallResult::Table)
        }
        Call::Commit {
            statement,
            has_log_only_entry: is_log_only,
        } => commit(node, &statement, is_log_only).await,
        Call::Purge(channel, elements) => {
            let purge = node.ports.log.purge(channel, elements);
            call_redis(node, "purge", purge).await.map(|()| CallResult::Done)
        }
        Call::StartEpoch(channel, expected) => start_epoch(node, channel, expected).await,
        Call::Flush(channel, nonce) => flush_l2(node, channel, nonce).await,
        Call::Register { sequence, view } => Box::pin(register(node, sequence, &view)).await,
        Call::Members => {
            let registry = call_redis(node, "list", node.ports.members.list_current()).await?;
            let members = node.open_members(&registry.members);
            let server = registry.server;
            Some(CallResult::Members(Members { server, ..members }))
        }
        Call::PublishFlag => node.publish_stats().await.then_some(CallResult::Done),
        Call::Writers => node.read_writers().await.map(CallResult::Writers),
        Call::Forget(member) => {
            let forget = node.ports.members.forget(member.0.to_vec());
            call_redis(node, "forget", forget).await.map(|()| CallResult::Done)
        }
    }
}

async fn start_epoch(node: &Node, channel: ChannelId, expected: Option<Epoch>) -> Option<CallResult> {
    let epoch = Epoch(node.random());
    let nonce = Nonce(node.random());
    let start = node.ports.log.mint(channel, expected, epoch, nonce);
    let started = call_redis(node, "mint", start).await?;

    // Warn once, not for each channel.
    if started && expected.is_none() && channel.index() == 0 {
        warn_of_new_cluster(node);
    }
    Some(CallResult::EpochStarted(started))
}

async fn flush_l2(node: &Node, channel: ChannelId, nonce: Nonce) -> Option<CallResult> {
    // Stands for the dropped statements, so that the node keeps reporting a Redis that rejects their commits.
    let id = StatementId::restatement(node.origin, channel);
    let sent_at = Instant::now();
    match try_call_redis(node, "commit", node.ports.log.flush_l2(channel, nonce)).await {
        Ok(true) => {
            node.commit_outages.end(channel);
            node.reports.record_commit_success(id);
            Some(CallResult::Done)
        }
        Ok(false) => Some(CallResult::Unsupported),
        Err(error) => {
            node.commit_outages.record_failure(channel, sent_at);
            record_commit_failure(node, id, error);
            None
        }
    }
}

fn record_commit_failure(node: &Node, id: StatementId, error: String) {
    // An outage of Redis has its own report.
    if node.log_error().is_none() {
        node.reports.record_commit_failure(node.monotonic_now(), id, error);
    }
}

/// If Redis is empty, a node cannot know whether the cluster is new or used another Redis until now.
fn warn_of_new_cluster(node: &Node) {
    let has_no_cluster_data = !node.was_coherent() && node.uses_redis() && node.revocations().is_empty();
    if has_no_cluster_data {
        tracing::warn!(
            target: "authmesh::node",
            "Redis has no data for this cluster, so this node starts a new cluster without revocations. If the \
             cluster was using a different Redis, change the address back before the last old node stops, and see \
             docs/run/procedures.md"
        );
    }
}

/// `None`: Redis did not respond. `Heads(None)`: it rejected the call.
async fn read_heads(node: &Node) -> Option<CallResult> {
    let mut has_response = false;
    let sent_at = node.monotonic_now();
    let call = async {
        let registered = node.ports.members.is_registered(node.origin.0.to_vec());
        let (heads, registered) = tokio::join!(node.ports.log.heads(), registered);
        has_response = !matches!(heads, Err(PortError::Unavailable(_) | PortError::Unknown(_)));
        Ok(Heads {
            heads: heads?,
            registered: registered?,
        })
    };
    let result = try_call_redis(node, HEADS_CALL, Box::pin(call)).await;
    let last_error = std::mem::replace(&mut *node.ports.log_error.lock(), result.as_ref().err().cloned());
    let heads = result.ok();
    if heads.is_some() {
        node.ports.record_log_response(sent_at);
        if last_error.is_some() {
            node.commit_outages.end_all();
        }
    }
    has_response.then_some(CallResult::Heads(heads))
}

async fn read_log(node: &Node, channel: ChannelId, from: Position) -> Option<Slice> {
    let slice = call_redis(node, "read", node.ports.log.read(channel, from, MAX_ENTRIES_PER_READ)).await?;
    let entries = slice.entries.into_iter().filter(|entry| entry.channel == channel);
    Some(Slice {
        head: slice.head,
        first: slice.first,
        entries: entries.map(|entry| node.codec.open_entry(entry)).collect(),
    })
}

async fn read_history(node: &Node, channel: ChannelId, until: Position) -> Option<CallResult> {
    let entries = call_redis(node, "read", node.ports.log.read_until(channel, until, HISTORY_ENTRIES)).await?;
    let entries = entries.into_iter().filter(|entry| entry.channel == channel);
    Some(CallResult::History(
        entries.map(|entry| node.codec.open_entry(entry)).collect(),
    ))
}

async fn commit(node: &Node, statement: &Statement, is_log_only: bool) -> Option<CallResult> {
    let effect = match &statement.body {
        StatementBody::KeyInvalidation(name) => Effect::Drop(*name),
        StatementBody::Revocation(revocation) => Effect::Mark(node.codec.seal_revocation(revocation)),
    };
    let call = node.ports.log.commit(ports::Commit {
        channel: statement.id.channel,
        nonce: Nonce(node.random()),
        // The epoch to start if the log does not exist yet.
        birth: Epoch(node.random()),
        now: node.now().wall,
        effect,
        statement: node.codec.seal_statement(statement),
        bare_done: is_log_only,
    });

    let mut is_in_log = false;
    let call = async {
        let result = call.await;
        is_in_log = matches!(result, Err(PortError::Partly(_)));
        result
    };
    let sent_at = Instant::now();
    let result = try_call_redis(node, "commit", Box::pin(call)).await;
    if result.is_ok() || is_in_log {
        node.commit_outages.end(statement.id.channel);
    } else {
        node.commit_outages.record_failure(statement.id.channel, sent_at);
    }

    match result {
        Ok(committed) => {
            node.reports.record_commit_success(statement.id);
            Some(CallResult::Committed {
                entry: node.codec.open_entry(committed.entry),
                replicas: committed.replicas,
            })
        }
        Err(error) => {
            record_commit_failure(node, statement.id, error);
            is_in_log.then_some(CallResult::LogOnly)
        }
    }
}

/// Writes this node's registration to Redis.
async fn register(node: &Node, sequence: u64, view: &[Origin]) -> Option<CallResult> {
    let gossip_address = node.gossip().and_then(|gossip| gossip.address());
    let kinds = node.announced_kinds().into_iter();
    let lifetime = node.machine().announced_lifetime();
    // `statement_kinds` lists the kinds of statements that this node supports. Two more values encode its maximum
    // token lifetime, and that it reads the packed format of introspection responses in L2.
    let record = MemberRecord {
        name: node.name.clone(),
        address: node.address.clone(),
        version: env!("CARGO_PKG_VERSION").into(),
        wire_versions: wire::VERSIONS.to_vec(),
        statement_kinds: kinds.chain(lifetime).chain([PACKED_RESPONSES]).collect(),
        sequence,
        gossip: gossip_address.map(|address| address.to_string()).unwrap_or_default(),
        view: view.iter().map(MemberRecord::short_id).collect(),
    };

    let context = Context::new().name(&node.origin.0);
    let sealed = node
        .codec
        .sealer()
        .seal(Kind::Member, &context, node.codec.nonce(), &wire::encode(&record));

    let sent_at = node.monotonic_now();
    let call = node.ports.members.register(node.origin.0.to_vec(), sealed);
    match tokio::time::timeout(CALL_TIMEOUT, call).await {
        Ok(Ok((time, was_registered))) => {
            node.reports.record_call(node.monotonic_now(), "register", None);
            node.compare_clocks(time, sent_at);
            Some(CallResult::Registered(was_registered))
        }
        Ok(Err(error)) => {
            tracing::debug!(target: "authmesh::node::members", %error, "this node could not register");
            node.reports
                .record_call(node.monotonic_now(), "register", Some(&error.to_string()));
            None
        }
        Err(_) => {
            let error = format!("no response within {CALL_TIMEOUT:?}");
            node.reports.record_call(node.monotonic_now(), "register", Some(&error));
            None
        }
    }
}

/// Reads and decrypts a table. `None`: it could not be read, or has revocations that only other nodes can decrypt.
async fn load_table(node: &Node, channel: ChannelId, known_digests: Option<Digests>) -> Option<Table> {
    // Only a table from a writable primary is known to be current.
    let (table, proves) = call_redis(node, "load", node.ports.log.load_unproven(channel, known_digests)).await?;

    // The XOR of the digests of all revocations must match the root digest in the head. Redis omits a bucket if its
    // digest equals this node's.
    let mut root = Digest::EMPTY;
    for (bucket, digest) in known_digests.into_iter().flatten().enumerate() {
        if table.same.contains(bucket) {
            root = root.toggled(digest);
        }
    }

    let mut revocations = Vec::with_capacity(table.marks.len());
    let mut forged = Vec::new();
    let expiry_cutoff = node.machine().expiry_cutoff(node.now());
    let current_key = node.codec.sealer().key_ids().next();
    let guarantee_scope = lifetimes::scope(&node.codec.namer);
    // The encryption keys that the table uses besides the current one. Such entries will be re-encrypted.
    let mut other_keys = BTreeSet::new();
    for (index, stored) in table.marks.into_iter().enumerate() {
        if index % DECRYPT_BATCH_SIZE == DECRYPT_BATCH_SIZE - 1 {
            tokio::task::yield_now().await;
        }
        match node.read_revocation(channel, &stored) {
            Ok(revocation) => {
                let key = key_of(Kind::Revocation, &stored.sealed).ok();
                other_keys.extend(key.filter(|key| Some(*key) != current_key));
                root = root.toggled(stored.digest);
                revocations.push((revocation, stored.digest));
            }
            // No node needs an expired revocation, whichever key or version wrote it.
            Err(UnreadableRevocation::Foreign(_)) if stored.hour.saturating_mul(3600) < expiry_cutoff => {
                root = root.toggled(stored.digest);
            }
            // A lifetime guarantee revokes no token, so the table is usable without it. It is re-encrypted once this
            // node has the key, or has made the same guarantee.
            Err(UnreadableRevocation::Foreign(Some(key))) if stored.field.starts_with(guarantee_scope.as_bytes()) => {
                root = root.toggled(stored.digest);
                other_keys.insert(key);
            }
            Err(UnreadableRevocation::Foreign(key)) => {
                report_foreign(node, channel, key);
                return None;
            }
            // A forged entry, which no node with the key ring has written.
            Err(UnreadableRevocation::Garbage) => forged.push(stored),
        }
    }
    if !forged.is_empty() {
        report_unreadable(node, channel, ChannelEvent::Garbage);
    }

    let mut is_complete = root == table.head.map_or(Digest::EMPTY, |head| head.root);
    let mut log_only = Vec::new();
    // `bare` holds the log-only entries.
    for entry in table.bare {
        other_keys.extend(key_of_log_only(&entry).filter(|key| Some(*key) != current_key));
        let epoch = entry.head.incarnation;
        let position = entry.head.position;
        match node.codec.open_entry(entry).payload {
            OpenedPayload::LogOnly(statement) => {
                if let StatementBody::Revocation(revocation) = statement.body {
                    log_only.push((revocation, epoch, position));
                }
            }
            OpenedPayload::Refused(Refused::Sealed(OpenError::Truncated | OpenError::Kind(_) | OpenError::Forged)) => {
                node.counters.unopened.add();
                // An entry of an earlier epoch does not matter: the current epoch has replaced it.
                is_complete &= table.head.is_none_or(|head| head.incarnation != epoch);
            }
            OpenedPayload::Refused(Refused::Sealed(OpenError::UnknownKey(key))) => {
                report_foreign(node, channel, Some(key));
                return None;
            }
            _ => {
                report_foreign(node, channel, None);
                return None;
            }
        }
    }

    node.on_table_read(channel, &other_keys);
    if !is_complete && known_digests.is_none() {
        node.reports
            .record_event(node.monotonic_now(), ChannelEvent::Incomplete, channel);
    }

    Some(Table {
        head: table.head,
        revocations,
        same: table.same,
        log_only,
        forged,
        is_complete,
        proves,
    })
}

/// Reports a table that needs a `key` that this node lacks. `None`: it needs a newer version.
fn report_foreign(node: &Node, channel: ChannelId, key: Option<SealKeyId>) {
    node.on_table_unreadable(channel, key);
    report_unreadable(node, channel, ChannelEvent::Foreign);
}

fn report_unreadable(node: &Node, channel: ChannelId, event: ChannelEvent) {
    node.counters.unopened.add();
    node.reports.record_event(node.monotonic_now(), event, channel);
}

/// The differences between a channel's table and the revocations of this node.
pub(crate) struct Differences {
    /// Whether the table matches the digest in the head of its log.
    pub(crate) is_complete: bool,
    /// Revocations that this node has, but that are in neither the table nor the log.
    pub(crate) missing_in_redis: Vec<Revocation>,
    /// Revocations in the table that this node does not have.
    pub(crate) missing_locally: Vec<Revocation>,
}

/// Compares a channel's table with the revocations of this node: first the digests of its buckets, then the
/// content of those that differ. Changes nothing. `None`: the table could not be read.
pub(crate) async fn compare_table(node: &Node, channel: ChannelId) -> Option<Differences> {
    let known_digests = node.revocations().digests(channel);
    let mut table = load_table(node, channel, Some(known_digests)).await?;
    if !table.is_complete {
        table = load_table(node, channel, None).await?;
    }

    let now = node.now();
    let revocations = node.revocations();
    let table_revocations = || table.revocations.iter().map(|(revocation, _)| revocation);
    // A time that both this node's clock and that of Redis have reached.
    let expired_by = node
        .ports
        .clock
        .redis()
        .map_or(0, |redis| redis.earliest(now.boot).min(now.wall));
    let mut missing_in_redis = revocations.missing_from(channel, table_revocations(), table.same, now, expired_by);
    missing_in_redis.retain(|revocation| !table.has_log_only(revocation));

    // Each node forgets expired revocations by its own clocks.
    let min_expiry = now.wall.saturating_add(node.max_skew.as_secs());
    let missing_locally =
        table_revocations().filter(|revocation| revocation.expires >= min_expiry && !revocations.covers(revocation));
    Some(Differences {
        is_complete: table.is_complete,
        missing_in_redis,
        missing_locally: missing_locally.cloned().collect(),
    })
}

impl Driver {
    fn report(&mut self, report: Report) {
        match report {
            Report::Log(event) => self.report_log(event),
            Report::Gossip(event) => report_gossip(&self.node, &event),
            Report::Flagged(channel) => {
                self.node.counters.soiled.add();
                self.record_event(ChannelEvent::Flagged, channel);
            }
            // These cause flags, which are reported.
            Report::Dropped(_) | Report::Evicted(_) | Report::Forgotten => {}
        }
    }

    fn report_log(&mut self, event: log_reader::Event) {
        let counters = &self.node.counters;
        match event {
            log_reader::Event::Suspect(channel) => {
                counters.suspects.add();
                tracing::debug!(target: "authmesh::node::driver", %channel, "channel may have missed entries; reading its log");
            }
            log_reader::Event::Adopted(channel) => {
                counters.adoptions.add();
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
                counters.unopened.add();
                self.record_event(ChannelEvent::Refused, channel);
                let why = match why {
                    Refused::Sealed(error) => error.as_str().to_owned(),
                    Refused::Statement(error) => error.to_string(),
                };
                tracing::debug!(target: "authmesh::node::driver", %channel, why, "a log entry was rejected");
            }
        }
    }

    fn record_event(&self, event: ChannelEvent, channel: ChannelId) {
        self.node
            .reports
            .record_event(self.node.monotonic_now(), event, channel);
    }
}

/// Identifies a statement in log lines as `ORIGIN/CHANNEL/COUNTER`.
fn statement_label(name: &StatementId) -> String {
    format!("{}/{}/{}", hex::encode(name.origin.0), name.channel, name.counter)
}

fn warn_of_dropped_unconfirmed(node: &Node, origin: &Origin) {
    let name = node
        .machine()
        .gossip()
        .and_then(|gossip| gossip.dropped_unconfirmed(origin).map(str::to_owned));
    if let Some(name) = name {
        tracing::warn!(
            target: TARGET,
            %name,
            "removed a member that has not confirmed this node and no longer registers in Redis. It has probably \
             crashed. If it still runs, stop it or restore its connections, because it may accept revoked tokens"
        );
    }
}

fn report_gossip(node: &Node, event: &gossip::Event) {
    let counters = &node.counters;
    match event {
        gossip::Event::Joined(member) => {
            tracing::info!(target: TARGET, name = %member.name, address = %member.address, "a member was added to this node's member list");
        }
        gossip::Event::Left(origin) => {
            tracing::info!(target: TARGET, origin = hex::encode(origin.0), "a member was removed from this node's member list");
            warn_of_dropped_unconfirmed(node, origin);
        }
        gossip::Event::Skipped(members) => {
            let names: Vec<&str> = members.iter().map(|member| member.name.as_str()).collect();
            tracing::warn!(
                target: TARGET,
                names = %names.join(", "),
                "stopped waiting for members that respond neither by gossip nor through Redis. They have probably \
                 crashed. If they still run, stop them or restore their connections, because they may accept revoked \
                 tokens"
            );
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
