//! Logs problems and repairs of the revocation log in Redis. A restart of Redis affects all 64 channels within a
//! second, so their events are summarized in one line.

use std::collections::BTreeMap;
use std::time::Duration;

use authmesh_proto::ident::ChannelId;
use authmesh_proto::time::Moment;

/// A summary is logged after this long without a new event.
const QUIET_PERIOD: Duration = Duration::from_secs(1);
/// A summary is logged at most this long after its first event.
const MAX_DELAY: Duration = Duration::from_secs(5);
/// The shortest time between two summaries of the same [`SummaryKind::Other`].
const MIN_SUMMARY_INTERVAL: Duration = Duration::from_secs(60);

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum ChannelEvent {
    /// The node has switched to a new epoch, because the channel's log was replaced or lost writes.
    Adopted,
    /// The log has lost entries that this node had applied.
    LostWrites,
    /// The log was trimmed before this node had read it.
    Trimmed,
    /// The channel's revocation table in Redis contradicts its log.
    Damaged,
    /// A log entry could not be decrypted or parsed.
    Refused,
    /// Some of the channel's data has an encryption key or a format version that this node does not know.
    Foreign,
    /// The table has entries that were not written with the cluster's keys.
    Garbage,
    /// Revocations are missing from the table.
    Incomplete,
    /// The log may lack invalidations, so the node flushes the channel's L2.
    Flagged,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum SummaryKind {
    /// Redis restarted, failed over, or was emptied.
    Repair,
    /// Any other event. Each has a summary of its own.
    Other(ChannelEvent),
}

impl ChannelEvent {
    const fn kind(self) -> SummaryKind {
        match self {
            Self::Adopted | Self::LostWrites | Self::Trimmed => SummaryKind::Repair,
            other => SummaryKind::Other(other),
        }
    }

    /// The message of the event's audit line.
    const fn text(self) -> &'static str {
        match self {
            Self::Adopted => "channels switched to a new epoch of the revocation log",
            Self::LostWrites => "the revocation log lost writes that this node had applied",
            Self::Trimmed => "the revocation log was trimmed before this node had read it",
            Self::Damaged => {
                "the revocation table contradicts the revocation log; this node is restoring its revocations"
            }
            Self::Refused => {
                "revocation log entries were rejected; this node is blind until the log shows that no entry is missing"
            }
            Self::Foreign => {
                "ignoring revocations with an unknown key or an unsupported version: compare the key rings of all \
                 nodes"
            }
            Self::Garbage => {
                "ignoring entries of the revocation table that were not written with the cluster's key ring"
            }
            Self::Incomplete => "ignoring the revocation table because revocations are missing from it",
            Self::Flagged => {
                "Redis may lack cache invalidations; this node bypasses L2 in these channels until it has flushed them"
            }
        }
    }
}

/// For each event, a bitmap of the affected channels and the number of occurrences.
type EventCounts = BTreeMap<ChannelEvent, (u64, u64)>;

/// Events that wait for their summary.
#[derive(Debug, Default)]
pub(super) struct RepairSummaries(BTreeMap<SummaryKind, PendingSummary>);

#[derive(Debug, Default)]
struct PendingSummary {
    /// When the oldest event that is not logged yet happened. `None`: there is no such event.
    first_event_at: Option<Moment>,
    last_event_at: Moment,
    next_summary_at: Moment,
    counts: EventCounts,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Summary {
    kind: SummaryKind,
    counts: EventCounts,
}

impl RepairSummaries {
    pub(super) fn add(&mut self, now: Moment, event: ChannelEvent, channel: ChannelId) {
        let pending = self.0.entry(event.kind()).or_default();
        pending.first_event_at.get_or_insert(now);
        pending.last_event_at = now;
        let (channels, events) = pending.counts.entry(event).or_default();
        *channels |= 1 << channel.index();
        *events += 1;
    }

    pub(super) fn take_due(&mut self, now: Moment, is_shutdown: bool) -> Vec<Summary> {
        let mut due = Vec::new();
        for (kind, pending) in &mut self.0 {
            let Some(first) = pending.first_event_at else { continue };
            let is_complete = now.since(pending.last_event_at) >= QUIET_PERIOD || now.since(first) >= MAX_DELAY;
            if is_shutdown || (is_complete && now >= pending.next_summary_at) {
                pending.first_event_at = None;
                pending.next_summary_at = match kind {
                    // No minimum interval, so that each restart of Redis gets its own summary.
                    SummaryKind::Repair => now,
                    SummaryKind::Other(_) => now.plus(MIN_SUMMARY_INTERVAL),
                };
                due.push(Summary {
                    kind: *kind,
                    counts: std::mem::take(&mut pending.counts),
                });
            }
        }
        due
    }
}

impl Summary {
    fn channel_count(&self, event: ChannelEvent) -> u32 {
        let counts = self.counts.get(&event);
        counts.map_or(0, |(channels, _)| channels.count_ones())
    }

    pub(super) fn log(&self) {
        match self.kind {
            SummaryKind::Repair => {
                let [adopted, lost, trimmed] = [ChannelEvent::Adopted, ChannelEvent::LostWrites, ChannelEvent::Trimmed]
                    .map(|event| self.channel_count(event));
                if lost > 0 {
                    tracing::warn!(
                        target: "authmesh::reports::repairs",
                        channels_lost_writes = lost,
                        channels_anew = adopted,
                        channels_trimmed = trimmed,
                        "Redis lost data after a restart, a failover or an eviction; this node is restoring its revocations"
                    );
                } else {
                    tracing::info!(
                        target: "authmesh::reports::repairs",
                        channels_anew = adopted,
                        channels_trimmed = trimmed,
                        "the revocation log in Redis was replaced or trimmed; this node reloaded the revocations"
                    );
                }
            }
            SummaryKind::Other(event @ ChannelEvent::Flagged) => {
                let channels = self.channel_count(event);
                tracing::warn!(target: "authmesh::node::outbox", channels, "{}", event.text());
            }
            SummaryKind::Other(event) => {
                let (channels, events) = self.counts.get(&event).copied().unwrap_or_default();
                tracing::error!(
                    target: "authmesh::audit",
                    channels = channels.count_ones(), first_channel = channels.trailing_zeros(), events,
                    "{}", event.text()
                );
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(millis: u64) -> Moment {
        Moment::ORIGIN.plus(Duration::from_millis(millis))
    }

    #[test]
    fn a_restart_of_redis_is_one_summary() {
        let mut repairs = RepairSummaries::default();
        let mut summaries = Vec::new();
        for (n, channel) in (0..).zip(ChannelId::all()) {
            repairs.add(at(n * 20), ChannelEvent::LostWrites, channel);
            repairs.add(at(n * 20 + 10), ChannelEvent::Adopted, channel);
            summaries.extend(repairs.take_due(at(n * 20 + 15), false));
        }
        assert_eq!(summaries, [], "more may come");
        summaries.extend(repairs.take_due(at(3_000), false));
        assert_eq!(summaries.len(), 1, "{summaries:?}");
        let channels = [ChannelEvent::LostWrites, ChannelEvent::Adopted].map(|event| summaries[0].channel_count(event));
        assert_eq!(channels, [64, 64]);
        assert_eq!(repairs.take_due(at(60_000), true), [], "it is logged once");
    }

    #[test]
    fn frequent_events_are_summed_up_each_minute() {
        let mut repairs = RepairSummaries::default();
        let channel = ChannelId::all().next().unwrap();
        let mut lines = 0;
        let mut events = 0;
        let mut count = |summaries: Vec<Summary>| {
            for summary in summaries {
                lines += 1;
                events += summary.counts[&ChannelEvent::Foreign].1;
            }
        };
        for tenth in 0..6_000 {
            repairs.add(at(tenth * 100), ChannelEvent::Foreign, channel);
            count(repairs.take_due(at(tenth * 100), false));
        }
        count(repairs.take_due(at(600_000), true));
        assert_eq!((lines, events), (11, 6_000));
    }
}
