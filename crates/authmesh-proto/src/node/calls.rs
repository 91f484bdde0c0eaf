//! Tracks the calls to Redis that are queued or in flight, and dispatches their results.

use alloc::collections::{BTreeMap, VecDeque};

use super::io::{Action, Call, CallId, CallResult, Heads};
use super::search::Window;
use super::shared::SharedState;
use super::tables::{ReadPurpose, Repair};
use super::{NodeMachine, SafetyRule, SafetyRules, Work};
use crate::commit::{self, Attempt};
use crate::gossip;
use crate::ident::{ChannelId, Epoch, Origin, Position, StatementId};
use crate::log_reader;
use crate::queue::take_first;
use crate::time::{Moment, Now};

/// Limits reads of tables and log searches. A joining node needs all channels, and if it requested all of them at once,
/// the last read would time out.
const MAX_CONCURRENT_READS: usize = 8;

/// Why a call was made, which decides what happens with its response.
#[derive(Debug, Clone, Hash)]
pub(super) enum CallPurpose {
    Heads,
    /// Read the log entries that the log reader has missed.
    ReadLog(ChannelId),
    Table {
        channel: ChannelId,
        read_purpose: ReadPurpose,
        /// Whether Redis omits the buckets whose digests equal this node's.
        skips_buckets: bool,
    },
    /// Search for statements that were logged before this node began to follow the log.
    Search(Window),
    /// Read the entries up to this head, with which the channel's table was loaded.
    History(ChannelId, (Epoch, Position)),
    Commit(StatementId),
    /// Write back what the channel's table in Redis lacks.
    Repair(ChannelId, Repair),
    StartEpoch(ChannelId),
    Flush(ChannelId),
    Register,
    Members,
    /// Remove the registration of a member that has stopped renewing it, or that was removed from the cluster.
    RemoveRegistration,
    /// Remove the registration that an earlier process with this node's name has left behind.
    RemoveOldRun(Origin),
    PublishFlag {
        is_set: bool,
    },
    Writers,
}

impl CallPurpose {
    const fn needs_read_slot(&self) -> bool {
        matches!(self, Self::Table { .. } | Self::Search(..) | Self::History(..))
    }
}

#[derive(Debug, Clone, Default)]
pub(super) struct Calls {
    pub(super) last_id: u64,
    /// Calls in flight, each with its send time.
    pub(super) pending: BTreeMap<CallId, (CallPurpose, Moment)>,
    /// Calls that are made once the current input has been handled.
    pub(super) queue: VecDeque<(Call, CallPurpose)>,
    /// Reads that wait until fewer than [`MAX_CONCURRENT_READS`] are in flight.
    pub(super) waiting_reads: VecDeque<(Call, CallPurpose)>,
    pub(super) reads_in_flight: usize,
}

impl<S: SafetyRules> NodeMachine<S> {
    pub(super) fn call(&mut self, now: Now, call: Call, purpose: CallPurpose) {
        self.calls.last_id += 1;
        self.calls.reads_in_flight += usize::from(purpose.needs_read_slot());
        let id = CallId(self.calls.last_id);
        self.calls.pending.insert(id, (purpose, now.boot));
        self.actions.push_back(Action::Call(id, call));
    }

    pub(super) fn queue_call(&mut self, call: Call, purpose: CallPurpose) {
        self.calls.queue.push_back((call, purpose));
    }

    pub(super) fn make_calls(&mut self, now: Now) {
        while let Some((call, purpose)) = take_first(&mut self.calls.queue) {
            if purpose.needs_read_slot() {
                self.calls.waiting_reads.push_back((call, purpose));
            } else {
                self.call_after_flag(now, call, purpose);
            }
        }
        // Reads wait until this node has tried to register, because only reads after its registration give it a lease.
        while self.calls.reads_in_flight < MAX_CONCURRENT_READS
            && self.registration.has_tried
            && let Some((call, purpose)) = take_first(&mut self.calls.waiting_reads)
        {
            self.call(now, call, purpose);
        }
    }

    pub(super) fn read_log(&mut self, channel: ChannelId, from: Position) {
        self.queue_call(Call::Log(channel, from), CallPurpose::ReadLog(channel));
    }

    /// `result` is `None` if the call failed.
    pub(super) fn on_call_ended(
        &mut self,
        now: Now,
        id: CallId,
        result: Option<CallResult>,
        shared: &impl SharedState,
    ) {
        let Some((purpose, sent_at)) = self.calls.pending.remove(&id) else {
            return;
        };
        self.calls.reads_in_flight -= usize::from(purpose.needs_read_slot());
        self.wait.has_redis_replied |= result.is_some();
        if matches!(result, Some(CallResult::LogOnly)) {
            self.raise_flag(now, SafetyRule::FlagOpenSlots);
        }
        if self.logs_loaded_at.is_none() && matches!(result, None | Some(CallResult::Heads(None))) {
            self.work.push_back(Work::Gossip(gossip::Input::LoadFailed));
        }

        match (purpose, result) {
            (CallPurpose::Heads, result) => self.on_heads_result(now, sent_at, result, shared),
            (CallPurpose::ReadLog(channel), result) => {
                let slice = match result {
                    Some(CallResult::Log(slice)) => Some(slice),
                    _ => None,
                };
                self.notify_log_reader(log_reader::Input::Slice(channel, sent_at, slice));
            }
            (
                CallPurpose::Table {
                    channel,
                    read_purpose,
                    skips_buckets,
                },
                result,
            ) => {
                let table = match result {
                    Some(CallResult::Table(table)) => Some(table),
                    _ => None,
                };
                self.on_table(now, sent_at, (channel, read_purpose, skips_buckets), table, shared);
            }
            (CallPurpose::Search(window), Some(CallResult::Log(slice))) => {
                self.on_searched(now, window, slice.entries, shared);
            }
            (CallPurpose::Search(window), _) => self.on_search_failed(window),
            (CallPurpose::History(channel, head), Some(CallResult::History(entries))) => {
                self.on_history(channel, head, &entries, shared);
            }
            (CallPurpose::History(channel, head), _) => self.on_history(channel, head, &[], shared),
            (CallPurpose::Commit(statement_id), result) => self.on_commit_ended(now, statement_id, result),
            (CallPurpose::Repair(channel, repair), result) => self.on_repaired(channel, repair, result.as_ref()),
            (CallPurpose::StartEpoch(channel), Some(CallResult::EpochStarted(false))) => {
                self.notify_log_reader(log_reader::Input::EpochRaceLost(channel));
            }
            (CallPurpose::StartEpoch(channel), result) => {
                let is_started = matches!(result, Some(CallResult::EpochStarted(true)));
                self.notify_log_reader(log_reader::Input::EpochStarted(channel, is_started));
            }
            (CallPurpose::Flush(channel), result) => self.on_flush_ended(now, channel, result.as_ref(), shared),
            (CallPurpose::Register, result) => {
                let existed = match result {
                    Some(CallResult::Registered(existed)) => Some(existed),
                    _ => None,
                };
                self.on_registered(now, shared.elapsed(now), sent_at, existed);
            }
            (CallPurpose::Members, result) => {
                let members = match result {
                    Some(CallResult::Members(members)) => Some(members),
                    _ => None,
                };
                let has_read = members.is_some();
                self.on_members(now, sent_at, members);
                if has_read {
                    self.start_epochs_for_older_members(now, shared);
                }
            }
            (CallPurpose::PublishFlag { is_set }, result) => {
                self.on_flag_published(shared.elapsed(now), is_set, result.is_some());
            }
            (CallPurpose::Writers, result) => {
                let flags = match result {
                    Some(CallResult::Writers(flags)) => Some(flags),
                    _ => None,
                };
                self.on_writers(now, shared.elapsed(now), sent_at, flags);
            }
            (CallPurpose::RemoveOldRun(origin), result) => self.on_run_removed(now, origin, result.is_some()),
            // Read the registrations again, so that gossip sees the removal and drops the member.
            (CallPurpose::RemoveRegistration, Some(_)) => self.request_members(None),
            (CallPurpose::RemoveRegistration, None) => {}
        }
    }

    fn on_heads_result(&mut self, now: Now, sent_at: Moment, result: Option<CallResult>, shared: &impl SharedState) {
        let is_rejected = matches!(result, Some(CallResult::Heads(None)));
        if is_rejected {
            // Redis returned an error, so it is up and may have revocations. The node must load them first.
            self.expect_revocations();
        }
        self.on_heads_call_ended(now, result.is_some(), shared);

        let heads = match result {
            Some(CallResult::Heads(Some(Heads { heads, registered }))) => {
                // The same call also reports whether this node's registration exists.
                self.on_registration_checked(now, sent_at, registered);
                self.resume_searches();
                Some(heads)
            }
            _ => None,
        };
        self.notify_log_reader(log_reader::Input::Heads(sent_at, heads));
        self.catch_up_after_writers(sent_at);
    }

    fn on_commit_ended(&mut self, now: Now, id: StatementId, result: Option<CallResult>) {
        let attempt = match result {
            Some(CallResult::Committed { entry, replicas }) => {
                self.notify_log_reader(log_reader::Input::Notification(entry));
                Attempt::Complete { replicas }
            }
            Some(CallResult::LogOnly) => {
                self.on_log_only(now, id);
                Attempt::LogOnly
            }
            // A deliberate bug for the simulator: treat the failed commit as successful and seen in the log.
            _ if !self.rules.on(SafetyRule::RetryCommits) => {
                self.work
                    .push_back(Work::Commit(commit::Input::SeenInLog { id, is_stored: true }));
                Attempt::Complete { replicas: 0 }
            }
            _ => Attempt::Failed,
        };
        self.work
            .push_back(Work::Commit(commit::Input::AttemptEnded(id, attempt)));
        if attempt == Attempt::Failed {
            self.drop_if_flagged(id);
        }
    }
}
