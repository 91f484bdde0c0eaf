//! Checks that a full sync omits only what the logs of its requester have or replace.

use std::collections::{BTreeMap, BTreeSet};

use authmesh_proto::gossip::message::{AppliedCounters, Request, Response};
use authmesh_proto::ident::{ChannelId, Nonce, StatementId};
use authmesh_proto::statement::Statement;

use super::World;
use crate::checker::RunId;
use crate::clock::Nanos;
use crate::redis::{Entry, Payload};
use crate::trace::Topic;

#[derive(Debug)]
struct AppendedEntry {
    at: Nanos,
    previous: Option<Nonce>,
    statement: Option<StatementId>,
    /// Whether no earlier L2 value of the channel is valid after it.
    outdates_l2: bool,
}

/// The first request of a full sync, and the requester's watermarks at that time.
#[derive(Debug)]
struct SyncRequest {
    counters: Vec<AppliedCounters>,
    watermarks: BTreeMap<ChannelId, Nonce>,
}

impl SyncRequest {
    fn lists(&self, id: &StatementId) -> bool {
        let of_origin = self.counters.iter().filter(|counted| counted.origin == id.origin);
        of_origin
            .flat_map(|counted| &counted.channels)
            .filter(|(channel, ..)| *channel == id.channel.number())
            .any(|(_, upto, ahead)| id.counter <= *upto || ahead.contains(&id.counter))
    }
}

/// What a log has up to some entry.
#[derive(Debug, Default)]
struct LogPrefix {
    statements: BTreeSet<StatementId>,
    outdated_at: Option<Nanos>,
}

#[derive(Debug, Default)]
pub(super) struct Omissions {
    /// The entries of all servers, including those that were lost or trimmed.
    entries: BTreeMap<Nonce, AppendedEntry>,
    invalidated_at: BTreeMap<StatementId, Nanos>,
    /// By requester and exchange.
    requests: BTreeMap<(RunId, u64), SyncRequest>,
}

impl Omissions {
    pub(super) fn on_invalidate(&mut self, id: StatementId, now: Nanos) {
        self.invalidated_at.insert(id, now);
    }

    pub(super) fn on_append(&mut self, entry: &Entry, now: Nanos) {
        let (statement, is_whole) = match &entry.payload {
            Payload::Statement { statement, whole } => (Some(statement.id), *whole),
            Payload::NewEpoch | Payload::Flush => (None, false),
        };
        let appended = AppendedEntry {
            at: now,
            previous: entry.head.previous.map(|previous| previous.nonce),
            statement,
            outdates_l2: !is_whole || entry.head.previous.is_none(),
        };
        self.entries.insert(entry.head.position.nonce, appended);
    }

    fn prefix(&self, head: Option<Nonce>) -> LogPrefix {
        let mut prefix = LogPrefix::default();
        let mut next = head;
        while let Some(entry) = next.and_then(|nonce| self.entries.get(&nonce)) {
            prefix.statements.extend(entry.statement);
            if entry.outdates_l2 {
                prefix.outdated_at = Some(entry.at);
                break;
            }
            next = entry.previous;
        }
        prefix
    }

    /// The first of these statements that is no invalidation, or that the logs neither have nor replace.
    pub(super) fn find_uncovered(
        &self,
        watermarks: &BTreeMap<ChannelId, Nonce>,
        omitted: &[StatementId],
    ) -> Option<StatementId> {
        let mut prefixes = BTreeMap::new();
        omitted.iter().copied().find(|id| {
            let prefix = prefixes
                .entry(id.channel)
                .or_insert_with(|| self.prefix(watermarks.get(&id.channel).copied()));
            self.invalidated_at
                .get(id)
                .is_none_or(|at| !prefix.statements.contains(id) && prefix.outdated_at < Some(*at))
        })
    }
}

impl World {
    pub(super) fn track_sync_request(&mut self, run: RunId, exchange: u64, request: &[u8]) {
        let Ok(Request::FullSync {
            counters, after: None, ..
        }) = Request::decode(request)
        else {
            return;
        };
        let Some(node) = &self.hosts[run.0].node else { return };

        let watermarks = ChannelId::all()
            .filter_map(|channel| Some((channel, node.machine.applied(channel)?.1.nonce)))
            .collect();
        let request = SyncRequest { counters, watermarks };
        self.omissions.requests.insert((run, exchange), request);
    }

    pub(super) fn check_omissions(&mut self, responder: RunId, requester: RunId, exchange: u64, response: &[u8]) {
        let Some(request) = self.omissions.requests.remove(&(requester, exchange)) else {
            return;
        };
        let gossip = self.hosts[responder.0]
            .node
            .as_ref()
            .and_then(|node| node.machine.gossip());
        let (
            Some(gossip),
            Ok(Response::FullSync {
                statements,
                next: None,
                dirty,
                ..
            }),
        ) = (gossip, Response::decode(response))
        else {
            return;
        };

        let sent: BTreeSet<StatementId> = statements
            .iter()
            .filter_map(|bytes| Some(Statement::decode(bytes).ok()?.id))
            .collect();
        // The requester takes over the flags, and flushes those channels itself.
        let is_lacking =
            |id: &StatementId| !sent.contains(id) && !request.lists(id) && !dirty.contains(&id.channel.number());
        let omitted: Vec<StatementId> = gossip.recent_ids().filter(is_lacking).collect();
        self.tally.omitted += omitted.len() as u64;

        // An older release relies on a backfill, and only the scenarios of rollbacks have logs that are long enough.
        let is_protected = !self.hosts[requester.0].runs_older_version || self.scenario.rolled_back_at.is_some();
        // In a month, the members would have forgotten the statements anyway.
        if is_protected && !self.month.is_active {
            self.spared.on_omitted(requester, &omitted);
            self.spared.on_full_sync(responder, requester, is_lacking);
        }

        if let Some(id) = self.omissions.find_uncovered(&request.watermarks, &omitted) {
            let message = format!(
                "node {} omits {} of {:?}, which the log of node {} lacks",
                responder.0, id.counter, id.origin, requester.0
            );
            let topics = vec![Topic::Channel(id.channel)];
            self.fail("4: a full sync omits only what the logs cover", topics, message);
        }
    }
}
