//! Executes the actions of the [`InsertIfAbsent`] state machine, which stores a value only if its key has none.

use std::collections::BTreeSet;

use authmesh_proto::fill::STALE_TAG;
use authmesh_proto::ident::{ChannelId, EntryName, ScopeId};
use authmesh_proto::log::Head;
use authmesh_proto::node::L2Read;
use authmesh_proto::record::{Content, Record, Stored};
use authmesh_proto::write::insert_if_absent::{Action, Evidence, Input, InsertIfAbsent, Occupant, Outcome};
use futures_util::future::try_join_all;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::{Cache, CacheState, CacheValue, PreparedValue};
use crate::base::error::CacheError;
use crate::base::limits;
use crate::cluster::l2::to_store_reply;
use crate::cluster::node::CatchUp;
use crate::ports::{PortError, StoreRead};

impl<V: Serialize + DeserializeOwned + Send + Sync + 'static> Cache<V> {
    /// Stores a value in Redis if there is none, and returns whether it was stored. If several nodes try at once, one
    /// succeeds; while the key's source is being written ([`Cache::write`]), none does.
    ///
    /// Like `SET NX`, this suits work that should not run twice, but may. The value is lost when Redis loses data, and
    /// when the nodes flush L2 after an outage. It goes to Redis even with [`Namespace::l2`](super::Namespace::l2) off,
    /// and reads then do not find it.
    ///
    /// If the value may be served stale, its key becomes free up to 2 s after its lifetime. The call fails while the
    /// node knows of an invalidation of the key that has not reached Redis. In a Redis Cluster, it also fails while the
    /// shard with the log of the namespace or of a tag is down. `Undecided` can occur for a day after such a tag or the
    /// namespace was invalidated, and lasts until the value expires or is invalidated again.
    ///
    /// # Errors
    /// When the value cannot be encoded, is too large or has too many tags, or when Redis is unavailable.
    /// [`CacheError::Undecided`] if the node cannot tell whether the key's value was invalidated.
    pub async fn insert_if_absent(
        &self,
        key: impl AsRef<[u8]>,
        value: impl Into<CacheValue<V>>,
    ) -> Result<bool, CacheError> {
        let value = self.shared.prepare(value.into()).map_err(CacheError::Encode)?;
        self.shared.count_write();
        check_limits(&value)?;
        self.shared.insert_if_absent(self.name(key.as_ref()), &value).await
    }
}

impl CacheState {
    async fn insert_if_absent(&self, name: EntryName, value: &PreparedValue) -> Result<bool, CacheError> {
        let node = &self.node;
        let unavailable = |problem: &str| Err(PortError::Unavailable(problem.into()).into());
        let mut machine = InsertIfAbsent::default();
        let mut failure = CacheError::NoAnswer;
        while let Some(action) = machine.poll() {
            match action {
                Action::AwaitPositions => {
                    let lagging = CatchUp::begin(node).find_lagging_channel(&name, &value.tags).await;
                    machine.handle(Input::PositionsAwaited(lagging));
                }
                Action::Read => {
                    machine.handle(self.read_key_and_tags(name, &value.tags).await.unwrap_or_else(|error| {
                        failure = error.into();
                        Input::ReadFailed
                    }))
                }
                Action::Insert {
                    place,
                    positions,
                    replaces,
                } => {
                    let record = self.seal(&name, place, |tag| positions.get(&tag.slot().channel).copied(), value);
                    let result = node.l2.claim(name, replaces, record).await;
                    machine.handle(Input::InsertReplied(to_store_reply(&result)));
                    failure = result.err().map_or(failure, CacheError::Store);
                }
                Action::ForgetInL1 => self.caches.entries.invalidate(&(&name).into()),
                Action::Finish(Outcome::Won) => return Ok(true),
                Action::Finish(Outcome::Lost) => return Ok(false),
                Action::Finish(Outcome::Undecided) => return Err(CacheError::Undecided),
                Action::Finish(Outcome::AwaitingLog) => {
                    return unavailable("an invalidation of the key or of a tag has not reached the log yet");
                }
                Action::Finish(Outcome::NoLog) => return unavailable("the channel has no log yet"),
                Action::Finish(Outcome::Failed) => break,
            }
        }
        Err(failure)
    }

    async fn read_key_and_tags(&self, name: EntryName, tags: &[ScopeId]) -> Result<Input, PortError> {
        let node = &self.node;
        let read_head = async |channel| {
            let head = node.l2.read_for_claim(EntryName::first_in(channel)).await?.head;
            Ok(head.map(|head| (channel, (head.epoch(), head.position))))
        };
        let stale_tag = self.namespace.serves_stale().then_some(&STALE_TAG);
        let channels: BTreeSet<ChannelId> = tags.iter().chain(stale_tag).map(|tag| tag.slot().channel).collect();

        let sent_at = node.now().boot;
        let tag_heads = try_join_all(channels.into_iter().map(read_head));
        let (StoreRead { head, value }, tag_heads) = tokio::try_join!(node.l2.read_for_claim(name), tag_heads)?;
        let occupant = match head.zip(value) {
            Some((head, bytes)) => Some(Occupant {
                validity: self
                    .validate(&L2Read { name, sent_at }, &head, &bytes, CatchUp::begin(node))
                    .await,
                evidence: self.evidence_against(&name, &head, &bytes).unwrap_or(Evidence::Absent),
                bytes,
            }),
            None => None,
        };
        Ok(Input::Read {
            place: head.map(|head| head.place()),
            occupant,
            tag_heads: tag_heads.into_iter().collect(),
        })
    }

    /// `None` unless the bytes are a record of the head's place that this node can decrypt.
    fn evidence_against(&self, name: &EntryName, head: &Head, bytes: &[u8]) -> Option<Evidence> {
        let node = &self.node;
        let Content::Record { expires, sealed } = Stored::decode(bytes).ok()?.content else {
            return None;
        };
        let record = Record::open(&node.codec.sealer(), name, head.place(), expires, &sealed).ok()?;
        Some(Evidence::against(
            &record,
            expires,
            node.now().wall,
            &node.revocations(),
        ))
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
