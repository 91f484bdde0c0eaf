//! Stores a value only if its key has none.
//!
//! A read may treat a doubtful record as a miss. Replacing one here would give the key a second winner, so that needs a
//! proof that the record is gone.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use authmesh_proto::fill::STALE_TAG;
use authmesh_proto::ident::{ChannelId, EntryName, Epoch, Position, ScopeId};
use authmesh_proto::internal::is_provably_invalidated;
use authmesh_proto::record::{Content, Record, Stored};
use tokio::task::JoinSet;
use tracing::Instrument as _;

use super::l2::{L2Lookup, place_of_record};
use super::{CacheState, PreparedValue};
use crate::base::error::CacheError;
use crate::base::limits;
use crate::cluster::node::{CatchUp, any_name_in};
use crate::ports::{PortError, StoreRead};

/// What speaks against a record that this node cannot validate.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Evidence {
    /// It has expired, or is older than an invalidation that this node has read from the log.
    Gone,
    /// One of its tags was invalidated, perhaps before it was stored.
    Inconclusive,
    Absent,
}

impl CacheState {
    pub(super) async fn store_if_absent(
        &self,
        name: &EntryName,
        value: &PreparedValue,
    ) -> Result<bool, CacheError<()>> {
        let node = &self.node;
        let store = &node.ports.store;
        check_limits(value)?;

        // The late log entry would delete the value, and let a second caller succeed.
        if !CatchUp::begin(node).await_positions(name, &value.tags).await {
            let problem = "an invalidation of the key or of a tag has not reached the log yet";
            return Err(PortError::Unavailable(problem.into()).into());
        }

        let (read, positions) = tokio::join!(
            node.observe_l2(*name, store.read(*name)),
            self.newest_positions(&value.tags)
        );
        let StoreRead { head, value: stored } = read?;
        let (Some(head), Some(positions)) = (head, positions) else {
            return Err(PortError::Unavailable("the channel has no log yet".into()).into());
        };
        let outdated = match self.read_record(name).await {
            L2Lookup::Valid((_, lifespan), bytes) if lifespan.fresh_for.is_zero() => Some(bytes),
            L2Lookup::Valid(..) | L2Lookup::OnHold => return Ok(false),
            L2Lookup::Void(bytes) => Some(bytes),
            L2Lookup::Nothing => None,
            L2Lookup::Unproven(bytes) if self.judge(name, &bytes) == Evidence::Gone => Some(bytes),
            L2Lookup::Unproven(_) => return Err(CacheError::Undecided),
            L2Lookup::Unknown => {
                let record = stored.filter(|bytes| place_of_record(bytes) == Some(head.place()));
                match record.as_ref().map(|bytes| self.judge(name, bytes)) {
                    Some(Evidence::Gone) => record,
                    Some(Evidence::Inconclusive) => return Err(CacheError::Undecided),
                    Some(Evidence::Absent) | None => None,
                }
            }
        };

        let position_of = |tag: ScopeId| positions.get(&tag.slot().channel).copied();
        let sealed = self.seal(name, head.place(), position_of, value);
        let insert = store.insert_if_absent(*name, sealed, outdated, value.lifespan.usable_for);
        Ok(node.observe_l2(*name, insert).await?)
    }

    /// Reads the heads of the tags' logs. With the positions that this node has applied, an invalidation that it has
    /// not read yet would count as later than the value. `None`: a log does not exist.
    async fn newest_positions(&self, tags: &[ScopeId]) -> Option<BTreeMap<ChannelId, (Epoch, Position)>> {
        let stale_tag = self.namespace.serves_stale().then_some(&STALE_TAG);
        let channels: BTreeSet<ChannelId> = tags.iter().chain(stale_tag).map(|tag| tag.slot().channel).collect();
        let mut reads = JoinSet::new();
        for channel in channels {
            let node = Arc::clone(&self.node);
            let read = async move {
                let head = node.read_l2(any_name_in(channel)).await.and_then(|read| read.head);
                let position = head.map(|head| (head.epoch(), head.position));
                // A shard that is down must not fail the keys of the other shards.
                Some((channel, position.or_else(|| node.machine().applied(channel))?))
            };
            reads.spawn(read.in_current_span());
        }

        let mut positions = BTreeMap::new();
        while let Some(read) = reads.join_next().await {
            positions.extend([read.ok()??]);
        }
        Some(positions)
    }

    fn judge(&self, name: &EntryName, bytes: &[u8]) -> Evidence {
        let node = &self.node;
        let Ok(Stored {
            epoch,
            generation,
            content: Content::Record { expires, sealed },
        }) = Stored::decode(bytes)
        else {
            return Evidence::Absent;
        };
        let Ok(record) = Record::open(&node.codec.sealer(), name, (epoch, generation), expires, &sealed) else {
            return Evidence::Absent;
        };

        let has_expired = self.lifespan_of(&record, expires).fresh_for.is_zero();
        let table = node.revocations();
        if has_expired || record.tags.iter().any(|tag| is_provably_invalidated(&table, tag)) {
            Evidence::Gone
        } else if record.tags.iter().any(|tag| table.has_tag_invalidation(tag.tag)) {
            Evidence::Inconclusive
        } else {
            Evidence::Absent
        }
    }
}

fn check_limits(value: &PreparedValue) -> Result<(), PortError> {
    let problem = if value.encoded.len() > limits::ENTRY_VALUE {
        format!("a value may have at most {} bytes", limits::ENTRY_VALUE)
    } else if !value.is_cacheable() {
        format!("a value may have at most {} tags", limits::ENTRY_TAGS)
    } else {
        return Ok(());
    };
    Err(PortError::Refused(problem))
}
