//! Executes the state machine's calls to Redis.

use authmesh_proto::crypto::{Context, Kind};
use authmesh_proto::ident::{ChannelId, Epoch, Nonce, Origin, Position, ServerId, StatementId};
use authmesh_proto::internal::HISTORY_ENTRIES;
use authmesh_proto::log::LogEntry;
use authmesh_proto::log_reader::{OpenedEntry, Slice};
use authmesh_proto::member::MemberRecord;
use authmesh_proto::node::{CALL_TIMEOUT, Call, CallResult, Heads, Members};
use authmesh_proto::statement::{Statement, StatementBody};
use authmesh_proto::wire;
use tokio::time::Instant;

use super::tables::load_table;
use crate::cluster::node::Node;
use crate::cluster::node::redis_call::{call_redis, try_call_redis};
use crate::ports::{self, Effect, LogHeads, LogStamp, PortError};

const MAX_ENTRIES_PER_READ: usize = 512;

pub(super) async fn execute_call(node: &Node, call: Call) -> Option<CallResult> {
    match call {
        Call::Heads => read_heads(node).await,
        Call::Log(channel, from) => node.read_log(channel, from).await.map(CallResult::Log),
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
        Call::ReadStamp(channel) => {
            let LogStamp { stamp, server } = call_redis(node, "read", node.ports.log.read_stamp(channel)).await?;
            Some(CallResult::Stamp { server, stamp })
        }
        Call::WriteStamp(channel, server) => write_stamp(node, channel, server).await,
        Call::Register { sequence, view } => Box::pin(register(node, sequence, &view)).await,
        Call::Members => {
            let registry = call_redis(node, "list", node.ports.members.list_current()).await?;
            let members = node.open_members(&registry.members);
            let server = registry.server;
            Some(CallResult::Members(Members { server, ..members }))
        }
        Call::PublishMarker => node.publish_stats().await.then_some(CallResult::Done),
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
        Ok(()) => {
            node.l2.health.record_commit(channel, sent_at);
            node.reports.record_commit_success(id);
            Some(CallResult::Done)
        }
        Err(error) => {
            node.l2.health.record_commit_failure(channel, sent_at);
            record_commit_failure(node, id, error);
            None
        }
    }
}

async fn write_stamp(node: &Node, channel: ChannelId, server: ServerId) -> Option<CallResult> {
    let write = async {
        match node.ports.log.write_stamp(channel, server).await {
            // The key is forbidden, and another try would fail too.
            Err(PortError::Refused(_)) => Ok(()),
            result => result,
        }
    };
    let result = call_redis(node, "stamp", Box::pin(write)).await;
    result.map(|()| CallResult::Done)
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
    let sent_at = Instant::now();
    let call = async {
        let registered = node.ports.members.is_registered(node.origin.0.to_vec());
        let (heads, registered) = tokio::join!(node.ports.log.heads(), registered);
        has_response = !matches!(heads, Err(PortError::Unavailable(_) | PortError::Unknown(_)));
        let LogHeads { heads, servers } = heads?;
        Ok(Heads {
            heads,
            servers,
            registered: registered?,
        })
    };
    let result = try_call_redis(node, "heads", Box::pin(call)).await;
    match &result {
        Ok(_) => node.l2.health.record_heads(sent_at),
        Err(error) => node.l2.health.record_heads_failure(error.clone()),
    }
    has_response.then_some(CallResult::Heads(result.ok()))
}

impl Node {
    /// Reads and decrypts a log's entries from a stream ID on, but only as many as one call returns.
    pub(crate) async fn read_log(&self, channel: ChannelId, from: Position) -> Option<Slice> {
        let slice = call_redis(self, "read", self.ports.log.read(channel, from, MAX_ENTRIES_PER_READ)).await?;
        Some(Slice {
            head: slice.head,
            first: slice.first,
            server: slice.server,
            entries: open_entries(self, channel, slice.entries),
        })
    }
}

async fn read_history(node: &Node, channel: ChannelId, until: Position) -> Option<CallResult> {
    let entries = call_redis(node, "read", node.ports.log.read_until(channel, until, HISTORY_ENTRIES)).await?;
    Some(CallResult::History(open_entries(node, channel, entries)))
}

fn open_entries(node: &Node, channel: ChannelId, entries: Vec<LogEntry>) -> Vec<OpenedEntry> {
    let in_channel = entries.into_iter().filter(|entry| entry.channel == channel);
    in_channel.map(|entry| node.codec.open_entry(entry)).collect()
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
        node.l2.health.record_commit(statement.id.channel, sent_at);
        node.pace.record_response(sent_at);
    } else {
        node.l2.health.record_commit_failure(statement.id.channel, sent_at);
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
    let record = MemberRecord {
        name: node.name.clone(),
        address: node.address.clone(),
        version: env!("CARGO_PKG_VERSION").into(),
        wire_versions: wire::VERSIONS.to_vec(),
        statement_kinds: kinds.chain(lifetime).collect(),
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
