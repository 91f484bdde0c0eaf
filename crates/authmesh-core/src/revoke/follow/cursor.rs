//! The cursor with which a follower resumes its revocation stream at any node.
//!
//! A cursor describes the content of the revocation table, not a position in one node's stream. It has a fingerprint of
//! each channel, and a node skips the channels for which it computes the same fingerprint. A position would not do:
//! behind a load balancer, the next connection usually reaches another node.

use std::cmp::Reverse;

use authmesh_proto::crypto::ScopeKind;
use authmesh_proto::ident::{CHANNELS, ChannelId, Digest};
use authmesh_proto::revocations::{RevocationTable, element_digest};
use authmesh_proto::statement::{Revocation, RevocationKey};

use crate::cluster::node::Node;
use crate::jose::base64url;

const FINGERPRINT_BYTES: usize = 8;
/// Change this if the stream starts to carry revocations that it used to omit, so that older cursors match nothing.
const FINGERPRINT_LABEL: &[u8] = b"follow cursor 1";
/// A follower that has missed more revocations of one channel gets the whole channel.
const MAX_MISSED: usize = 32;

type Fingerprint = [u8; FINGERPRINT_BYTES];

/// The state of the revocation table at one position of the feed.
#[derive(Debug)]
pub(super) struct Checkpoint {
    /// A follower that has read the feed up to this position has every revocation that `cursor` covers.
    pub(super) feed_end: u64,
    pub(super) cursor: String,
    revision: u64,
    /// The root digest of each channel, which summarizes all revocations in that channel.
    channels: Vec<(Digest, Fingerprint)>,
}

impl Checkpoint {
    /// Reuses the fingerprints of the channels that have not changed since `previous`.
    pub(super) fn take(node: &Node, previous: Option<&Self>) -> Self {
        // The node's state machine changes the table first and the feed second. Unless it is locked, a digest could
        // cover a revocation that is not in the feed yet, and a follower that resumes would never get that revocation.
        let machine = node.machine();
        let feed_end = node.feed.end();
        let table = node.revocations();
        let revision = table.revision();
        let roots: Vec<Digest> = ChannelId::all().map(|channel| table.root(channel)).collect();
        drop((table, machine));

        let channels: Vec<_> = roots
            .into_iter()
            .enumerate()
            .map(|(index, root)| match previous.map(|old| old.channels[index]) {
                Some(known) if known.0 == root => known,
                _ => (root, fingerprint(node, root)),
            })
            .collect();
        let bytes: Vec<u8> = channels.iter().flat_map(|(_, fingerprint)| *fingerprint).collect();
        Self {
            feed_end,
            cursor: base64url::encode(&bytes),
            revision,
            channels,
        }
    }

    pub(super) fn is_current(&self, node: &Node) -> bool {
        let revision = node.revocations().revision();
        self.revision == revision && self.feed_end == node.feed.end()
    }
}

/// The fingerprints of the channels that a follower has.
pub(super) struct Cursor(Vec<u8>);

impl Cursor {
    pub(super) fn parse(text: &str) -> Option<Self> {
        let bytes = base64url::decode(text.as_bytes())?;
        (bytes.len() == CHANNELS * FINGERPRINT_BYTES).then_some(Self(bytes))
    }

    /// The revocations of a channel that the follower needs, or `None` if it needs all. The newest ones are taken out
    /// of the channel's digest until the rest has the follower's fingerprint.
    pub(super) fn missed(&self, node: &Node, channel: ChannelId) -> Option<Vec<Revocation>> {
        let theirs = self.0.chunks(FINGERPRINT_BYTES).nth(channel.index())?;
        let table = node.revocations();
        let mut root = table.root(channel);
        let mut newest = std::iter::once_with(|| newest_keys(&table, channel)).flatten();
        let mut missed = Vec::new();
        while fingerprint(node, root) != theirs {
            let revocation = find(&table, newest.next()?)?;
            root = root.toggled(element_digest(&node.codec.namer, &revocation));
            missed.push(revocation);
        }
        // Revocations of signing keys are never skipped, because the stream has to compare them with the JWKS.
        let signing_keys = table
            .ages(channel)
            .filter(|(_, kind, _)| *kind == ScopeKind::SigningKey);
        missed.extend(signing_keys.filter_map(|(_, _, key)| find(&table, key)));
        Some(missed)
    }
}

fn newest_keys(table: &RevocationTable, channel: ChannelId) -> Vec<RevocationKey> {
    let mut by_age: Vec<_> = table.ages(channel).map(|(at, _, key)| (Reverse(at), key)).collect();
    if by_age.len() > MAX_MISSED {
        by_age.select_nth_unstable(MAX_MISSED);
        by_age.truncate(MAX_MISSED);
    }
    by_age.sort_unstable();
    by_age.into_iter().map(|(_, key)| key).collect()
}

pub(super) fn find(table: &RevocationTable, key: RevocationKey) -> Option<Revocation> {
    table.of_scope(key.scope).find(|revocation| revocation.key == key)
}

/// A root is the XOR of the digests of its revocations. Hashing it again keeps a follower from learning those digests,
/// from which it could construct a set of revocations that cancel out.
fn fingerprint(node: &Node, root: Digest) -> Fingerprint {
    let digest = node.codec.namer.digest(&[FINGERPRINT_LABEL, root.as_bytes()]);
    std::array::from_fn(|index| digest.0[index])
}
