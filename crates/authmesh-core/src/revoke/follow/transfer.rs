//! Sends the revocation table to followers, a few at a time, so that a fleet's start cannot make the node blind.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use authmesh_proto::ident::{ChannelId, Digest};
use authmesh_proto::statement::Revocation;
use parking_lot::Mutex;
use tokio::sync::{Semaphore, watch};

use super::batch::{Batch, MAX_ROWS};
use super::cursor::Cursor;
use crate::cluster::node::Node;

/// The limit applies to new and to resuming followers separately, so those that serve requests do not wait for the
/// others.
pub(super) const MAX_TRANSFERS: usize = 32;
/// A slower transfer continues, but no longer keeps other followers waiting.
pub(super) const MAX_TURN: Duration = Duration::from_secs(2);
/// After scanning this many entries of the table, a transfer lets other tasks run.
const MAX_SCANNED: usize = 16_384;

type Pages = VecDeque<Arc<Batch>>;

/// What the running and waiting transfers share.
#[derive(Debug)]
pub(super) struct Transfers {
    new: Semaphore,
    resuming: Semaphore,
    /// The encoded revocations of each channel, and the root digest that the channel had then.
    pages: Mutex<BTreeMap<ChannelId, (Digest, Pages)>>,
}

impl Default for Transfers {
    fn default() -> Self {
        Self {
            new: Semaphore::new(MAX_TRANSFERS),
            resuming: Semaphore::new(MAX_TRANSFERS),
            pages: Mutex::default(),
        }
    }
}

impl Transfers {
    fn pages_of(&self, node: &Node, channel: ChannelId) -> Pages {
        let mut by_channel = self.pages.lock();
        let table = node.revocations();
        let root = table.root(channel);
        if let Some((_, pages)) = by_channel.get(&channel).filter(|(known, _)| *known == root) {
            return pages.clone();
        }
        let revocations: Vec<Revocation> = table.of_channel(channel).collect();
        drop(table);
        let pages = encode_pages(&revocations);
        by_channel.insert(channel, (root, pages.clone()));
        pages
    }
}

fn encode_pages(revocations: &[Revocation]) -> Pages {
    revocations.chunks(MAX_ROWS).map(Batch::encode).map(Arc::new).collect()
}

/// The transfer to one follower. Dropping it ends its turn.
pub(super) struct Transfer {
    shared: Arc<Transfers>,
    /// Once it is the follower's turn, the feed position that the table had reached by then.
    turn: watch::Receiver<Option<u64>>,
    cursor: Option<Cursor>,
    unread_channels: Vec<ChannelId>,
    unsent_pages: Pages,
}

impl Transfer {
    pub(super) fn enqueue(node: &Arc<Node>, shared: Arc<Transfers>, cursor: Option<Cursor>) -> Self {
        let (sender, turn) = watch::channel(None);
        let is_resuming = cursor.is_some();
        let transfer = Self {
            shared: Arc::clone(&shared),
            turn,
            cursor,
            unread_channels: ChannelId::all().collect(),
            unsent_pages: Pages::new(),
        };
        let tasks = &node.tasks;
        let node = Arc::clone(node);
        // A task holds the permit, because the stream of a stalled follower is not polled.
        tasks.spawn(async move {
            let take_turn = async {
                let queue = if is_resuming { &shared.resuming } else { &shared.new };
                let _permit = queue.acquire().await;
                sender.send_replace(Some(node.feed.end()));
                tokio::time::sleep(MAX_TURN).await;
            };
            tokio::select! {
                () = take_turn => {}
                () = sender.closed() => {}
                () = node.tasks.stopping.cancelled() => {}
            }
        });
        transfer
    }

    /// Returns the position at which to read the feed after the transfer, or `None` if the node stops. Cancel safe.
    pub(super) async fn wait_for_turn(&mut self) -> Option<u64> {
        *self.turn.wait_for(Option::is_some).await.ok()?
    }

    /// The next revocations, which may be none. Returns `None` once the follower has the whole table.
    pub(super) fn next_batch(&mut self, node: &Node) -> Option<Batch> {
        if self.unsent_pages.is_empty() && self.unread_channels.is_empty() {
            return None;
        }
        let mut batch = Batch::default();
        let mut scanned = 0;
        while scanned < MAX_SCANNED {
            if let Some(page) = self.unsent_pages.front() {
                if !batch.try_append(page) {
                    break;
                }
                self.unsent_pages.pop_front();
                continue;
            }
            let Some(channel) = self.unread_channels.pop() else {
                break;
            };
            scanned += node.revocations().count_of(channel);
            self.unsent_pages = match self.cursor.as_ref().and_then(|cursor| cursor.missed(node, channel)) {
                Some(missed) => encode_pages(&missed),
                None => self.shared.pages_of(node, channel),
            };
        }
        Some(batch)
    }
}
