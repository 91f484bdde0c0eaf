//! Summarizes a cached value by its digest and load time. The observer compares these summaries to find nodes with
//! different values.

use std::sync::Arc;

use authmesh_proto::crypto::Namer;
use authmesh_proto::ident::{Digest, EntryName, ScopeId};
use authmesh_proto::observe::ValueSummary;
use highway::{HighwayHash as _, HighwayHasher, Key};

use super::entry::EntrySummary;
use super::records::L2Lookup;
use super::{CacheState, Caches, Namespace, PreparedValue};
use crate::base::limits;
use crate::cluster::node::Node;

impl CacheState {
    /// Summarizes a value for L1.
    pub(super) fn summarize(&self, name: &EntryName, prepared: &PreparedValue) -> EntrySummary {
        EntrySummary {
            digest: self.caches.values.digest(name, &prepared.encoded),
            filled_at: prepared.filled_at,
            namespace_tag: self.namespace_tag,
            holds_provider_responses: self.namespace.holds_provider_responses,
        }
    }
}

/// Summarizes an entry's value in L2, if a read would accept it. `namespace_tag` identifies the entry's namespace.
pub(crate) async fn summarize_l2(
    node: &Arc<Node>,
    caches: &Arc<Caches>,
    name: &EntryName,
    namespace_tag: ScopeId,
) -> Option<ValueSummary> {
    // A placeholder is enough, because `name` is a hash that includes the real namespace. With the longest allowed
    // lifetime, the read rejects no value as too old.
    let namespace = Namespace::new("authmesh/observer").lifetime(limits::ENTRY_LIFETIME);
    let reader = CacheState::new(node, caches, namespace, namespace_tag);
    match reader.read_record(name).await {
        L2Lookup::Valid((record, _), _) => Some(ValueSummary {
            digest: caches.values.digest(name, &record.value),
            filled_at: record.filled_at,
        }),
        _ => None,
    }
}

/// Keyed 128-bit HighwayHash. The nodes of the cluster share the key. A digest on the network reveals neither the value
/// nor whether two entries have the same value.
pub(crate) struct ValueDigester(HighwayHasher);

impl ValueDigester {
    /// Derives the 256-bit key from two 128-bit digests of `namer`, the keyed hash that is based on the key ring.
    pub(crate) fn new(namer: &Namer) -> Self {
        let mut words = [0; 4];
        for (pair, label) in words
            .chunks_exact_mut(2)
            .zip([b"observer/value/1", b"observer/value/2"])
        {
            let Digest(half) = namer.digest(&[label]);
            for (word, bytes) in pair.iter_mut().zip(half.chunks_exact(8)) {
                *word = bytes.iter().fold(0, |word, byte| word << 8 | u64::from(*byte));
            }
        }
        Self(HighwayHasher::new(Key(words)))
    }

    pub(crate) fn digest(&self, name: &EntryName, encoded: &[u8]) -> Digest {
        let mut hasher = self.0.clone();
        hasher.append(name.as_bytes());
        hasher.append(encoded);
        let [low, high] = hasher.finalize128();
        let mut digest = [0; 16];
        digest[..8].copy_from_slice(&low.to_le_bytes());
        digest[8..].copy_from_slice(&high.to_le_bytes());
        Digest(digest)
    }
}

impl std::fmt::Debug for ValueDigester {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("ValueDigester(..)")
    }
}

#[cfg(test)]
mod tests {
    use authmesh_proto::crypto::KeyRing;

    use super::*;

    #[test]
    fn equal_values_under_different_names_have_different_digests() {
        let namer = |seed| Namer::new(&KeyRing::new([seed; 32], [[2; 32]]).unwrap(), "authmesh");
        let digester = ValueDigester::new(&namer(1));
        let [a, b] = ["a", "b"].map(|key| namer(1).entry("users", key.as_bytes()));
        assert_eq!(digester.digest(&a, b"value"), digester.digest(&a, b"value"));
        assert_ne!(digester.digest(&a, b"value"), digester.digest(&b, b"value"));
        assert_ne!(digester.digest(&a, b"value"), digester.digest(&a, b"other"));
        let other = ValueDigester::new(&namer(9));
        assert_ne!(digester.digest(&a, b"value"), other.digest(&a, b"value"), "it is keyed");
    }
}
