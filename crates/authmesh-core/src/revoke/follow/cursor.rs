//! The cursor with which a follower resumes its revocation stream at any node.
//!
//! A cursor describes the content of the revocation table, not a position in one node's stream. It has a fingerprint of
//! each channel, and a node skips the channels for which it computes the same fingerprint. A position would not do:
//! behind a load balancer, the next connection usually reaches another node.

use authmesh_proto::ident::{CHANNELS, ChannelId, Digest};

use crate::cluster::node::Node;
use crate::jose::base64url;

const FINGERPRINT_BYTES: usize = 8;
/// Change this if the stream starts to carry revocations that it used to omit, so that older cursors match nothing.
const FINGERPRINT_LABEL: &[u8] = b"follow cursor 1";

/// The state of the revocation table at one position of the feed.
pub(super) struct Checkpoint {
    /// A follower that has read the feed up to this position has every revocation that `roots` covers.
    pub(super) feed_end: u64,
    /// The root digest of each channel, which summarizes all revocations in that channel.
    pub(super) roots: Vec<Digest>,
}

impl Checkpoint {
    pub(super) fn take(node: &Node) -> Self {
        // The node's state machine changes the table first and the feed second. Unless it is locked, a digest could
        // cover a revocation that is not in the feed yet, and a follower that resumes would never get that revocation.
        let _machine_lock = node.machine();
        let feed_end = node.feed.end();
        let table = node.revocations();
        let roots = ChannelId::all().map(|channel| table.root(channel)).collect();
        Self { feed_end, roots }
    }

    pub(super) fn to_cursor(&self, node: &Node) -> String {
        base64url::encode(&self.fingerprints(node))
    }

    /// The channels that have not changed since `cursor`. An invalid cursor matches no channel.
    pub(super) fn unchanged_channels(&self, node: &Node, cursor: &str) -> Vec<ChannelId> {
        let theirs = base64url::decode(cursor.as_bytes()).filter(|bytes| bytes.len() == CHANNELS * FINGERPRINT_BYTES);
        let (theirs, ours) = (theirs.unwrap_or_default(), self.fingerprints(node));
        let pairs = ours.chunks(FINGERPRINT_BYTES).zip(theirs.chunks(FINGERPRINT_BYTES));
        ChannelId::all()
            .zip(pairs)
            .filter_map(|(channel, (ours, theirs))| (ours == theirs).then_some(channel))
            .collect()
    }

    /// A root is the XOR of the digests of its revocations. Hashing it again keeps a follower from learning those
    /// digests, from which it could construct a set of revocations that cancel out.
    fn fingerprints(&self, node: &Node) -> Vec<u8> {
        let hash = |root: &Digest| node.codec.namer.digest(&[FINGERPRINT_LABEL, root.as_bytes()]);
        let fingerprints = self.roots.iter().map(hash);
        fingerprints
            .flat_map(|digest| digest.0.into_iter().take(FINGERPRINT_BYTES))
            .collect()
    }
}
