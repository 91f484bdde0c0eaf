//! Keeps one promise for each channel: the log that this node follows has or replaces every invalidation that the node
//! counts as applied and does not commit itself. Where the node cannot show that, it flushes the channel.
//!
//! - An *anchor* is a member's watermark. A node that takes over the member's counters must find it in its own log.
//! - A *stamp* is a key beside each log. It names the last Redis server at which a running node has found its watermark.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::time::Duration;

use super::io::Call;
use super::outbox::Outbox;
use super::purpose::CallPurpose;
use crate::gossip::positions::{Anchor, Anchors, Logs};
use crate::ident::{CHANNELS, ChannelId, ServerId};
use crate::log_reader::{LogReader, Slice};
use crate::time::Moment;

/// A channel that would await more anchors is flushed instead.
const MAX_ANCHORS: usize = 8;
/// How long a starting node lets the running ones reconnect and stamp a log.
const STAMP_WAIT: Duration = Duration::from_secs(3);
const RETRY_PERIOD: Duration = Duration::from_millis(250);

#[derive(Debug, Clone)]
pub(super) struct LogContinuity {
    servers: Vec<Servers>,
    /// Each with the time of its next read, which is [`Moment::NEVER`] while one is in flight.
    awaited: BTreeMap<ChannelId, Vec<(Anchor, Moment)>>,
    has_unchecked_stamps: bool,
}

#[derive(Debug, Clone, Copy)]
struct Servers {
    /// The last one that had the watermark.
    followed: ServerId,
    /// The one of the last load.
    loaded: ServerId,
    stamp: Stamp,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stamp {
    /// A new node has no earlier watermark, and so cannot see for itself whether the log has lost writes.
    Unchecked {
        read_at: Moment,
        wrong_since: Option<Moment>,
    },
    /// What the stamp says, as far as this node knows.
    Checked(ServerId),
}

impl LogContinuity {
    pub(super) fn new(checks_stamps: bool) -> Self {
        let unchecked = Stamp::Unchecked {
            read_at: Moment::ORIGIN,
            wrong_since: None,
        };
        let servers = Servers {
            followed: ServerId::UNKNOWN,
            loaded: ServerId::UNKNOWN,
            stamp: if checks_stamps {
                unchecked
            } else {
                Stamp::Checked(ServerId::UNKNOWN)
            },
        };
        Self {
            servers: alloc::vec![servers; CHANNELS],
            awaited: BTreeMap::new(),
            has_unchecked_stamps: checks_stamps,
        }
    }

    /// Whether the channel's L2 must not be used yet.
    pub(super) fn is_checking(&self, channel: ChannelId) -> bool {
        self.awaited.contains_key(&channel) || matches!(self.servers[channel.index()].stamp, Stamp::Unchecked { .. })
    }

    /// Call this when the channel is flagged, because the flush replaces its checks.
    pub(super) fn on_flagged(&mut self, channel: ChannelId) {
        self.awaited.remove(&channel);
        self.servers[channel.index()].stamp = Stamp::Checked(ServerId::UNKNOWN);
    }

    pub(super) fn start_due(&mut self, now: Moment, log_reader: &LogReader, outbox: &mut Outbox) {
        self.seek_anchors(now, log_reader, outbox);
        if !core::mem::take(&mut self.has_unchecked_stamps) {
            return;
        }

        for (channel, servers) in log_reader.ids().zip(&mut self.servers) {
            let Stamp::Unchecked { read_at, .. } = &mut servers.stamp else {
                continue;
            };
            self.has_unchecked_stamps = true;
            if now >= *read_at && log_reader.watermark(channel).is_some() {
                *read_at = Moment::NEVER;
                outbox.queue_call(Call::ReadStamp(channel), CallPurpose::ReadStamp(channel));
            }
        }
    }
}

// Servers and stamps.
impl LogContinuity {
    pub(super) fn followed_server(&self, channel: ChannelId) -> ServerId {
        self.servers[channel.index()].followed
    }

    pub(super) fn on_load(&mut self, channel: ChannelId, server: ServerId, is_first: bool) {
        let servers = &mut self.servers[channel.index()];
        servers.loaded = server;
        if is_first {
            servers.followed = server;
        }
    }

    /// The node continues from its last load. Returns whether the server is still the same, and so has lost nothing.
    pub(super) fn follow_load(&mut self, channel: ChannelId) -> bool {
        let servers = &mut self.servers[channel.index()];
        core::mem::replace(&mut servers.followed, servers.loaded).is(servers.loaded)
    }

    /// `read` has the server that has responded, and its stamp. Returns `false` if the channel needs a flush.
    pub(super) fn on_stamp_read(
        &mut self,
        now: Moment,
        channel: ChannelId,
        read: Option<(ServerId, ServerId)>,
    ) -> bool {
        let servers = &mut self.servers[channel.index()];
        let Stamp::Unchecked { read_at, wrong_since } = &mut servers.stamp else {
            return true;
        };
        *read_at = now.plus(RETRY_PERIOD);

        match read.filter(|(server, _)| *server == servers.followed) {
            // A Redis that was last used before stamps existed has none, and an upgrade must keep its L2.
            Some((server, stamp)) if stamp == server || !stamp.is_known() || !server.is_known() => {
                servers.stamp = Stamp::Checked(stamp);
                true
            }
            Some(_) => now.since(*wrong_since.get_or_insert(now)) < STAMP_WAIT,
            None => true,
        }
    }

    /// A read of the heads has found the watermark at `server`. `is_trusted`: the node would use the channel's L2.
    pub(super) fn on_proof(&mut self, channel: ChannelId, server: ServerId, is_trusted: bool, outbox: &mut Outbox) {
        let servers = &mut self.servers[channel.index()];
        servers.followed = server;
        if is_trusted && server.is_known() && servers.stamp != Stamp::Checked(server) {
            servers.stamp = Stamp::Checked(server);
            outbox.queue_call(Call::WriteStamp(channel, server), CallPurpose::WriteStamp(channel));
        }
    }

    pub(super) fn on_stamp_failed(&mut self, channel: ChannelId) {
        self.servers[channel.index()].stamp = Stamp::Checked(ServerId::UNKNOWN);
    }
}

// Anchors.
impl LogContinuity {
    pub(super) fn awaits_any_anchor(&self) -> bool {
        !self.awaited.is_empty()
    }

    /// Returns `false` if the channel needs a flush instead.
    pub(super) fn require(&mut self, channel: ChannelId, anchor: Anchor) -> bool {
        let list = self.awaited.entry(channel).or_default();
        if list.iter().all(|(known, _)| known.position != anchor.position) {
            list.push((anchor, Moment::ORIGIN));
        }
        list.len() <= MAX_ANCHORS
    }

    /// Ends the waits for the anchors that the node has applied, and reads the log from the others.
    fn seek_anchors(&mut self, now: Moment, log_reader: &LogReader, outbox: &mut Outbox) {
        self.awaited.retain(|&channel, list| {
            list.retain(|(anchor, _)| !log_reader.knows(channel, &anchor.position));
            let is_due = |(_, due): &&mut (Anchor, Moment)| now >= *due && log_reader.settled(channel).is_some();
            for (anchor, due) in list.iter_mut().filter(is_due) {
                *due = Moment::NEVER;
                outbox.queue_call(
                    Call::Log(channel, anchor.position),
                    CallPurpose::Anchor(channel, *anchor),
                );
            }
            !list.is_empty()
        });
    }

    /// Handles a read from an anchor. Returns `false` if the log lacks the anchor.
    pub(super) fn on_anchor_read(
        &mut self,
        now: Moment,
        (channel, anchor): (ChannelId, Anchor),
        slice: Option<&Slice>,
        log_reader: &LogReader,
    ) -> bool {
        let mut list = self.awaited.get_mut(&channel).into_iter().flatten();
        let Some((awaited, due)) = list.find(|(awaited, _)| *awaited == anchor) else {
            return true;
        };
        *due = now.plus(RETRY_PERIOD);
        let Some(slice) = slice else { return true };

        let mut positions = slice.entries.iter().map(|entry| entry.head.position);
        let has_anchor = positions.clone().next() == Some(anchor.position);
        let is_trimmed = slice.first.is_some_and(|first| first.id > anchor.position.id);
        let Some(head) = slice
            .head
            .filter(|_| has_anchor || (is_trimmed && slice.server.is(anchor.server)))
        else {
            return false;
        };

        // The read may have gone to another primary. So the wait ends only at an entry that this node has applied.
        let applied = positions.find(|position| log_reader.knows(channel, position));
        *awaited = Anchor {
            position: applied.unwrap_or(head.position),
            server: slice.server,
        };
        true
    }
}

pub(super) struct FollowedLogs<'a> {
    pub(super) reader: &'a LogReader,
    pub(super) continuity: &'a LogContinuity,
}

impl Logs for FollowedLogs<'_> {
    fn anchors(&self) -> Anchors {
        let own = self.reader.ids().filter_map(|channel| {
            let position = self.reader.watermark(channel)?.position;
            let server = self.continuity.followed_server(channel);
            Some((channel, Anchor { position, server }))
        });
        let awaited = self.continuity.awaited.iter();
        own.chain(awaited.flat_map(|(channel, list)| list.iter().map(|(anchor, _)| (*channel, *anchor))))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::log::Head;
    use crate::log_reader::{OpenedEntry, OpenedPayload};
    use crate::node::tests::fixtures::*;

    const OLD: ServerId = ServerId(1);
    const NEW: ServerId = ServerId(2);

    fn starting_at(server: ServerId) -> LogContinuity {
        let mut continuity = LogContinuity::new(true);
        continuity.on_load(CHANNEL, server, true);
        continuity
    }

    fn stamps_after_proof(continuity: &mut LogContinuity, server: ServerId, is_trusted: bool) -> Vec<Call> {
        sent(|outbox| continuity.on_proof(CHANNEL, server, is_trusted, outbox)).calls
    }

    #[test]
    fn a_stamp_that_is_current_missing_or_not_comparable_ends_the_check() {
        for (server, stamp) in [(NEW, NEW), (NEW, ServerId::UNKNOWN), (ServerId::UNKNOWN, OLD)] {
            let mut continuity = starting_at(server);
            assert!(continuity.is_checking(CHANNEL));
            assert!(continuity.on_stamp_read(at(0).boot, CHANNEL, Some((server, stamp))));
            assert!(!continuity.is_checking(CHANNEL), "{server:?} {stamp:?}");
        }
    }

    #[test]
    fn a_stamp_of_another_server_needs_a_flush_after_three_seconds() {
        let mut continuity = starting_at(NEW);
        let results = [0, 2, 3].map(|secs| continuity.on_stamp_read(at(secs).boot, CHANNEL, Some((NEW, OLD))));
        assert_eq!(results, [true, true, false]);
        assert!(continuity.is_checking(CHANNEL));
    }

    #[test]
    fn a_failed_read_or_one_at_another_server_decides_nothing() {
        for read in [None, Some((OLD, OLD))] {
            let mut continuity = starting_at(NEW);
            assert!(continuity.on_stamp_read(at(0).boot, CHANNEL, read));
            assert!(continuity.on_stamp_read(at(9).boot, CHANNEL, read));
            assert!(continuity.is_checking(CHANNEL), "{read:?}");
        }
    }

    #[test]
    fn a_trusted_log_is_stamped_once_for_each_server() {
        let mut continuity = LogContinuity::new(false);
        assert_eq!(stamps_after_proof(&mut continuity, OLD, false), []);
        assert_eq!(stamps_after_proof(&mut continuity, ServerId::UNKNOWN, true), []);
        for server in [OLD, NEW] {
            let stamp = [Call::WriteStamp(CHANNEL, server)];
            assert_eq!(stamps_after_proof(&mut continuity, server, true), stamp);
            assert_eq!(stamps_after_proof(&mut continuity, server, true), []);
            continuity.on_stamp_failed(CHANNEL);
            assert_eq!(stamps_after_proof(&mut continuity, server, true), stamp);
        }
    }

    #[test]
    fn only_a_known_server_counts_as_the_same() {
        let unknown = ServerId::UNKNOWN;
        for (before, after, is_same) in [(OLD, OLD, true), (OLD, NEW, false), (unknown, unknown, false)] {
            let mut continuity = starting_at(before);
            continuity.on_load(CHANNEL, after, false);
            assert_eq!(continuity.follow_load(CHANNEL), is_same, "{before:?} {after:?}");
        }
    }

    fn anchor(written_at: u64) -> Anchor {
        Anchor {
            position: head(written_at).position,
            server: OLD,
        }
    }

    /// Reads a log with these entries from an anchor that is older than the node's watermark. Returns whether the
    /// channel is spared a flush, and whether its check then goes on.
    fn read_from_anchor(server: ServerId, first: u64, entries: &[u64]) -> (bool, bool) {
        let log_reader = loaded_logs(head(NOON), at(0));
        let entry = |head: Head| OpenedEntry {
            channel: CHANNEL,
            head,
            payload: OpenedPayload::Nothing,
        };
        let slice = Slice {
            head: entries.last().copied().map(head),
            first: Some(head(first).position),
            entries: entries.iter().copied().map(head).map(entry).collect(),
            server,
        };
        let mut continuity = LogContinuity::new(false);
        assert!(continuity.require(CHANNEL, anchor(NOON - 5)));
        let is_spared = continuity.on_anchor_read(at(0).boot, (CHANNEL, anchor(NOON - 5)), Some(&slice), &log_reader);
        sent(|outbox| continuity.start_due(at(0).boot, &log_reader, outbox));
        (is_spared, continuity.is_checking(CHANNEL))
    }

    #[test]
    fn an_anchor_counts_once_the_node_has_applied_an_entry_of_the_same_read() {
        assert_eq!(read_from_anchor(NEW, NOON - 9, &[NOON - 5, NOON]), (true, false));
        assert_eq!(read_from_anchor(NEW, NOON - 9, &[NOON - 5, NOON + 1]), (true, true));
    }

    #[test]
    fn a_missing_anchor_needs_a_flush_unless_its_own_server_has_trimmed_it() {
        assert!(!read_from_anchor(OLD, NOON - 9, &[NOON]).0);
        assert!(!read_from_anchor(NEW, NOON, &[NOON]).0);
        assert_eq!(read_from_anchor(OLD, NOON, &[NOON]), (true, false));
    }

    #[test]
    fn too_many_anchors_need_a_flush_which_ends_the_check() {
        let mut continuity = LogContinuity::new(false);
        let fits = (0..=MAX_ANCHORS as u64).map(|n| continuity.require(CHANNEL, anchor(NOON + n)));
        assert_eq!(fits.filter(|fits| *fits).count(), MAX_ANCHORS);
        continuity.on_flagged(CHANNEL);
        assert!(!continuity.is_checking(CHANNEL));
    }
}
