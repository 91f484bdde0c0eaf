//! The names of Redis keys. The keys of a channel share a hash tag, and so a hash slot of a Redis Cluster.

use authmesh_proto::ident::{CHANNELS, ChannelId, EntryName, Origin, ScopeId};
use authmesh_proto::revocations::{BUCKETS, bucket_of_hour};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

use crate::error::ConnectError;

/// The bytes that are percent-encoded in a name: all but those of [`is_plain`].
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'.').remove(b'_').remove(b'-');

/// The hash tag of each channel. Channel `n` lies in the middle quarter of slots `256 n` to `256 n + 255`, so that any
/// even division of the slots divides the channels evenly. The tags are part of the wire format: never change them.
#[rustfmt::skip]
pub(crate) const TAGS: [&str; CHANNELS] = [
    "14", "6q", "6h", "9a", "29", "21", "5e", "5m", "0j", "0b", "76", "0s", "f", "n", "w", "43",
    "7f", "7n", "7w", "02", "4k", "4c", "6", "4r", "1u", "60", "1d", "1l", "2x", "2p", "2i", "2a",
    "7a", "7i", "7p", "05", "4l", "4d", "1", "9", "1r", "1z", "1c", "1k", "52", "2w", "2n", "2f",
    "13", "6v", "6o", "6g", "5s", "26", "5b", "5j", "0m", "0e", "71", "0t", "a", "i", "p", "x",
];

/// The hash tag of the keys that belong to no channel.
pub(crate) const MEMBERS_TAG: &str = "members";

#[derive(Clone)]
pub(crate) struct Keys {
    /// `prefix:1:cluster`, where 1 is the version of the key layout.
    root: String,
}

impl Keys {
    /// `prefix` has 1 to 64 letters, digits, `.`, `_` or `-`; `cluster` any 1 to 64 bytes.
    pub(crate) fn new(prefix: &str, cluster: &str) -> Result<Self, ConnectError> {
        if prefix.is_empty() || prefix.len() > 64 || !prefix.bytes().all(is_plain) {
            return Err(ConnectError::setting(
                "prefix",
                "must have 1 to 64 letters, digits, `.`, `_` or `-`: braces and colons have a special meaning in Redis keys",
            ));
        }
        if cluster.is_empty() || cluster.len() > 64 {
            return Err(ConnectError::setting("cluster", "its name must have 1 to 64 bytes"));
        }
        let mut root = format!("{prefix}:1:");
        // A brace would move the keys to another slot, and a colon could make two clusters share keys.
        root.extend(utf8_percent_encode(cluster, ESCAPED));
        Ok(Self { root })
    }

    pub(crate) fn log(&self, channel: ChannelId) -> String {
        self.key(channel, "log")
    }

    /// The hash that names the last server at which a running node has found the log complete.
    pub(crate) fn stamp(&self, channel: ChannelId) -> String {
        self.key(channel, "stamp")
    }

    /// The pub/sub channel that carries each new entry of the log.
    pub(crate) fn notification(&self, channel: ChannelId) -> String {
        self.key(channel, "bell")
    }

    /// The key that a node writes and deletes to test `CLIENT TRACKING`.
    pub(crate) fn tracking_test(&self, channel: ChannelId) -> String {
        self.key(channel, "tracking")
    }

    /// The key that a node writes on one connection and reads on another, to test that both lead to the same data.
    pub(crate) fn identity_test(&self, nonce: u64) -> String {
        format!("{}:{{{MEMBERS_TAG}}}:identity:{nonce:016x}", self.root)
    }

    /// The Redis hash with the revocations that expire in `hour`, counted from the Unix epoch.
    pub(crate) fn bucket(&self, channel: ChannelId, hour: u64) -> String {
        self.bucket_key(channel, bucket_of_hour(hour))
    }

    pub(crate) fn buckets(&self, channel: ChannelId) -> Vec<String> {
        (0..BUCKETS).map(|bucket| self.bucket_key(channel, bucket)).collect()
    }

    fn bucket_key(&self, channel: ChannelId, bucket: usize) -> String {
        self.key(channel, &format!("marks:{bucket}"))
    }

    /// The key of a value in the L2 cache.
    pub(crate) fn entry(&self, name: &EntryName) -> String {
        self.named_key("e:", name)
    }

    /// The key of a counter that the application increments through the cache API.
    pub(crate) fn counter(&self, name: &EntryName) -> String {
        self.named_key("c:", name)
    }

    /// The key that says which clear a counter follows.
    pub(crate) fn followed_clear(&self, name: &EntryName) -> String {
        self.named_key("c:follows:", name)
    }

    /// The key that identifies the last clear of a group of counters.
    pub(crate) fn last_clear(&self, channel: ChannelId, group: &ScopeId) -> String {
        self.key(channel, &format!("c:clear:{}", hex::encode(group.as_bytes())))
    }

    /// The hash in which the members register.
    pub(crate) fn members(&self) -> String {
        format!("{}:{{{MEMBERS_TAG}}}:m", self.root)
    }

    /// The two hashes with the members' statistics, for even and odd minutes.
    pub(crate) fn statistics(&self) -> [String; 2] {
        [0, 1].map(|minute| format!("{}:{{{MEMBERS_TAG}}}:f:{minute}", self.root))
    }

    /// The Redis key for one JWK of an issuer. Other programs read it, so issuer and `kid` are not hashed. The last
    /// colon separates them.
    pub(crate) fn signing_key(&self, issuer: &str, kid: &str) -> String {
        let kid = utf8_percent_encode(kid, ESCAPED);
        format!("{}:{{{MEMBERS_TAG}}}:key:{issuer}:{kid}", self.root)
    }

    /// The pub/sub channel for messages to one member, and the log channel whose slot it shares.
    pub(crate) fn notice_channel(&self, member: &Origin) -> (ChannelId, String) {
        // The member's ID selects a channel in the same way as the name of a cache entry does.
        let mut name = [0; 32];
        name[..16].copy_from_slice(member.as_bytes());
        let channel = EntryName(name).slot().channel;
        let suffix = format!("to:{}", hex::encode(member.as_bytes()));
        (channel, self.key(channel, &suffix))
    }

    /// The prefix of every key and every pub/sub channel.
    pub(crate) fn root(&self) -> &str {
        &self.root
    }

    /// The prefix of the scratch keys that [`survey`](crate::survey) writes. Nodes never use them.
    pub(crate) fn survey(&self) -> String {
        format!("{}:{{survey}}:", self.root)
    }

    /// The keys on which [`survey`](crate::survey) tries the scripts. They are in the same slots as the real keys and
    /// match the same ACL patterns, but nodes never use them.
    pub(crate) fn for_smoke_test(&self) -> Self {
        let root = format!("{}:trial", self.root);
        Self { root }
    }

    /// `kind`, followed by `name` in hexadecimal. Every L2 read calls this, so it avoids `format!` and `hex::encode`,
    /// which are slower.
    fn named_key(&self, kind: &str, name: &EntryName) -> String {
        let mut digits = [0; 64];
        // Cannot fail, because the buffer has two digits for each byte.
        let _ = hex::encode_to_slice(name.as_bytes(), &mut digits);
        let digits = str::from_utf8(&digits).unwrap_or_default();
        self.key(name.slot().channel, &[kind, digits].concat())
    }

    fn key(&self, channel: ChannelId, suffix: &str) -> String {
        let tag = TAGS.get(channel.index()).copied().unwrap_or_default();
        [self.root.as_str(), ":{", tag, "}:", suffix].concat()
    }
}

fn is_plain(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'_' | b'-')
}

#[cfg(test)]
mod tests {

    use std::collections::HashMap;
    use std::sync::LazyLock;

    use redis::cluster_routing::Slot;

    use super::*;

    fn slot(tag: &str) -> usize {
        static NUMBERS: LazyLock<HashMap<Slot, usize>> =
            LazyLock::new(|| (0..16_384).map(|n| (Slot::new(n).unwrap(), n.into())).collect());
        NUMBERS[&Slot::for_key(tag)]
    }

    #[test]
    fn each_channel_lies_in_the_middle_of_its_own_256_slots() {
        for (channel, tag) in TAGS.iter().enumerate() {
            let within = slot(tag).checked_sub(channel * 256).unwrap();
            assert!((96..160).contains(&within), "{tag} of channel {channel}");
        }
    }

    #[test]
    fn the_table_holds_the_shortest_tags_in_order() {
        let letters = || ('0'..='9').chain('a'..='z');
        let one = letters().map(String::from);
        let two = letters().flat_map(|a| letters().map(move |b| format!("{a}{b}")));
        let three = letters().flat_map(|a| letters().flat_map(move |b| letters().map(move |c| format!("{a}{b}{c}"))));
        let mut found: [Option<String>; CHANNELS] = [const { None }; CHANNELS];
        for tag in one.chain(two).chain(three) {
            let slot = slot(&tag);
            if (96..160).contains(&(slot % 256)) {
                found[slot / 256].get_or_insert(tag);
            }
        }
        assert_eq!(found.map(Option::unwrap), TAGS);
    }

    #[test]
    fn all_keys_of_a_channel_have_its_tag() {
        let keys = Keys::new("authmesh", "blue").unwrap();
        let name = EntryName([0xfc; 32]);
        let channel = name.slot().channel;
        assert_eq!(channel.index(), 63);
        let tag = format!("authmesh:1:blue:{{{}}}:", TAGS[63]);
        for key in [
            keys.log(channel),
            keys.stamp(channel),
            keys.notification(channel),
            keys.entry(&name),
            keys.counter(&name),
        ] {
            assert!(key.starts_with(&tag), "{key}");
        }
        assert_eq!(keys.entry(&name), format!("{tag}e:{}", "fc".repeat(32)));
        assert_eq!(keys.buckets(channel).len(), 32);
        assert_eq!(keys.bucket(channel, 33), format!("{tag}marks:1"));
    }

    #[test]
    fn two_clusters_never_share_a_key() {
        let root = |cluster: &str| Keys::new("p", cluster).unwrap().root;
        let names = ["a", "a:{0}", "a%3A", "a{b}", "ä", "a b", "A"];
        let mut roots: Vec<String> = names.iter().map(|name| root(name)).collect();
        assert!(roots.iter().all(|root| !root.contains(['{', '}'])), "{roots:?}");
        roots.sort();
        roots.dedup();
        assert_eq!(roots.len(), names.len());
    }

    #[test]
    fn a_prefix_that_would_change_the_slot_is_refused() {
        for prefix in ["", "a{b}", "a:b", "a b", &"x".repeat(65)] {
            assert!(Keys::new(prefix, "c").is_err(), "{prefix}");
        }
        assert!(Keys::new("p", "").is_err());
        assert!(Keys::new("p", &"x".repeat(65)).is_err());
    }
}
