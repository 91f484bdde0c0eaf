//! Reads from the logs the invalidations that this node was spared at its start, so that gossip can supply them.
//!
//! Only a member of an older release needs them. It may follow another primary, and cannot check that.

use alloc::collections::BTreeSet;
use core::time::Duration;

use super::io::Call;
use super::outbox::Outbox;
use super::purpose::CallPurpose;
use crate::commit::InvalidationTarget;
use crate::gossip;
use crate::ident::{ChannelId, Position};
use crate::log_reader::{LogReader, OpenedEntry, OpenedPayload};
use crate::time::Unix;

/// A run needs at most one backfill.
#[derive(Debug, Clone)]
pub(super) struct Backfill {
    /// For how long a deposed primary may accept commits.
    takeover_time: Duration,
    /// The channels that are being read. `None`: no member has needed a backfill.
    reading: Option<BTreeSet<ChannelId>>,
}

impl Backfill {
    pub(super) const fn new(takeover_time: Duration) -> Self {
        Self {
            takeover_time,
            reading: None,
        }
    }

    pub(super) fn has_ended(&self) -> bool {
        self.reading.as_ref().is_some_and(BTreeSet::is_empty)
    }

    /// Reads one page of each log. Together, they have as many entries as gossip's buffer.
    pub(super) fn begin(&mut self, log_reader: &LogReader, outbox: &mut Outbox) {
        if self.reading.is_some() {
            return;
        }

        let reading = self.reading.insert(BTreeSet::new());
        for channel in log_reader.ids() {
            if let Some(head) = log_reader.loaded_head(channel) {
                reading.insert(channel);
                read_page(channel, head, outbox);
            }
        }
    }

    /// `page` ends at `until`, and is empty if the read has failed. A busy log is read back over the takeover time.
    pub(super) fn on_page(
        &mut self,
        channel: ChannelId,
        until: Position,
        page: &[OpenedEntry],
        redis_time: Unix,
        outbox: &mut Outbox,
    ) {
        let age = |position: Position| Duration::from_secs(redis_time.saturating_sub(position.id.millis / 1000));

        let invalidations = page.iter().filter_map(|entry| match &entry.payload {
            OpenedPayload::Statement(statement) | OpenedPayload::LogOnly(statement) => {
                InvalidationTarget::of(&statement.body).map(|_| (statement.clone(), age(entry.head.position)))
            }
            OpenedPayload::NewEpoch | OpenedPayload::Nothing | OpenedPayload::Refused(_) => None,
        });
        outbox.tell_gossip(gossip::Input::Backfilled(invalidations.collect()));

        let previous = page.first().and_then(|entry| entry.head.previous);
        let is_needed = |previous: &Position| previous.id < until.id && age(*previous) <= self.takeover_time;
        if let Some(previous) = previous.filter(is_needed) {
            read_page(channel, previous, outbox);
        } else if let Some(reading) = &mut self.reading {
            reading.remove(&channel);
        }
    }
}

fn read_page(channel: ChannelId, until: Position, outbox: &mut Outbox) {
    outbox.queue_call(Call::History(channel, until), CallPurpose::Backfill(channel, until));
}

#[cfg(test)]
mod tests {
    use alloc::vec::Vec;

    use super::*;
    use crate::ident::StatementId;
    use crate::log::Head;
    use crate::node::tests::fixtures::*;
    use crate::statement::{Statement, StatementBody};

    const INVALIDATION: StatementBody = StatementBody::KeyInvalidation(ENTRY);

    fn statement(body: StatementBody) -> Statement {
        let id = StatementId {
            origin: OTHER,
            channel: CHANNEL,
            counter: 1,
        };
        Statement { id, body }
    }

    /// An entry that follows its predecessor by a second.
    fn entry(written_at: Unix, body: StatementBody) -> OpenedEntry {
        OpenedEntry {
            channel: CHANNEL,
            head: Head {
                previous: Some(head(written_at - 1).position),
                ..head(written_at)
            },
            payload: OpenedPayload::Statement(statement(body)),
        }
    }

    fn begun() -> Backfill {
        let mut backfill = Backfill::new(Duration::from_secs(60));
        sent(|outbox| backfill.begin(&loaded_logs(head(NOON), at(0)), outbox));
        backfill
    }

    fn on_first_page(page: &[OpenedEntry]) -> Sent {
        sent(|outbox| begun().on_page(CHANNEL, head(NOON).position, page, NOON, outbox))
    }

    #[test]
    fn the_logs_are_read_only_once() {
        let again = sent(|outbox| begun().begin(&loaded_logs(head(NOON), at(0)), outbox));
        assert!(again.calls.is_empty());
    }

    #[test]
    fn gossip_gets_only_the_invalidations_with_their_ages() {
        let revocation = StatementBody::Revocation(revocation(1, NOON + HOUR));
        let sent = on_first_page(&[entry(NOON - 7, INVALIDATION), entry(NOON, revocation)]);
        let expected = Vec::from([(statement(INVALIDATION), Duration::from_secs(7))]);
        assert_eq!(sent.to_gossip, [gossip::Input::Backfilled(expected)]);
    }

    #[test]
    fn a_busy_log_is_read_back_over_the_takeover_time() {
        let sent = on_first_page(&[entry(NOON - 59, INVALIDATION)]);
        assert!(matches!(sent.calls[..], [Call::History(CHANNEL, until)] if until == head(NOON - 60).position));
        assert!(on_first_page(&[entry(NOON - 60, INVALIDATION)]).calls.is_empty());
    }

    #[test]
    fn a_page_that_does_not_go_back_ends_the_read() {
        assert!(on_first_page(&[entry(NOON + 1, INVALIDATION)]).calls.is_empty());
    }

    #[test]
    fn the_backfill_ends_with_the_last_read_even_if_all_fail() {
        let mut backfill = begun();
        for channel in ChannelId::all() {
            assert!(!backfill.has_ended());
            sent(|outbox| backfill.on_page(channel, head(NOON).position, &[], NOON, outbox));
        }
        assert!(backfill.has_ended());
    }
}
