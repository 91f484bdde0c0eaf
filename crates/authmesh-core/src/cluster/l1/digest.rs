//! Hashes tokens and the application's cache keys into fixed-size row keys. The hash functions are keyed with random
//! secrets.
//!
//! Without SHA instructions, SHA-256 or BLAKE3 alone would take longer than a whole hit. Nothing stored or sent depends
//! on these hashes, so they can be replaced.

use authmesh_proto::ident::EntryName;
use highway::{HighwayHash as _, HighwayHasher, Key};
use siphasher::sip128::SipHasher13;

use crate::ports::Entropy;

/// A hash of 256 bits, or of 128 bits followed by zeros.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct RowKey([u64; 4]);

impl RowKey {
    /// The first 64 bits, which hash tables use as the key's hash.
    pub(crate) const fn word(&self) -> u64 {
        self.0[0]
    }

    /// The next 64 bits, which select a shard of L1's index, or a set of the per-thread cache in front of it.
    pub(super) const fn second_word(&self) -> u64 {
        self.0[1]
    }
}

/// An entry name is already a keyed hash, so it needs no further hashing.
impl From<&EntryName> for RowKey {
    fn from(name: &EntryName) -> Self {
        let mut words = [0; 4];
        for (word, bytes) in words.iter_mut().zip(name.as_bytes().as_chunks::<8>().0) {
            *word = u64::from_ne_bytes(*bytes);
        }
        Self(words)
    }
}

impl std::fmt::Debug for RowKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("RowKey(..)")
    }
}

/// Separates the derived secrets of a verification policy and a cache namespace that have the same name.
#[derive(Debug, Clone, Copy)]
enum Domain {
    Tokens = 1,
    Cache = 2,
}

/// Makes 256-bit digests by HighwayHash, with a random secret for each process. Digests never leave the process, so no
/// one can find two tokens that collide.
pub(crate) struct Digester(HighwayHasher);

impl Digester {
    pub(crate) fn new(entropy: &dyn Entropy) -> Self {
        let mut words = [0u64; 4];
        for word in &mut words {
            let mut bytes = [0; 8];
            entropy.fill(&mut bytes);
            *word = u64::from_ne_bytes(bytes);
        }
        Self(HighwayHasher::new(Key(words)))
    }

    /// The digester of tokens under one policy. Its digests are independent of those under other policies.
    pub(crate) fn for_policy(&self, policy: &[u8]) -> Self {
        Self(HighwayHasher::new(Key(self.derive_secret(Domain::Tokens, policy))))
    }

    pub(crate) fn for_namespace(&self, namespace: &[u8]) -> KeyDigester {
        let [first, second, ..] = self.derive_secret(Domain::Cache, namespace);
        KeyDigester(SipHasher13::new_with_keys(first, second))
    }

    /// Derives a secret from a policy or namespace, so that the context need not be hashed for each digest.
    fn derive_secret(&self, domain: Domain, context: &[u8]) -> [u64; 4] {
        let mut hasher = self.0.clone();
        hasher.append(&[domain as u8]);
        hasher.append(context);
        hasher.finalize256()
    }

    #[inline]
    pub(crate) fn digest(&self, bytes: &[u8]) -> RowKey {
        let mut hasher = self.0.clone();
        hasher.append(bytes);
        RowKey(hasher.finalize256())
    }
}

impl std::fmt::Debug for Digester {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Digester(..)")
    }
}

/// Hashes the cache keys of a namespace to 128 bits with SipHash-1-3, which is faster than HighwayHash for short input.
/// Among 10 million cache keys, a collision has a probability of 2^-82.
pub(crate) struct KeyDigester(SipHasher13);

impl KeyDigester {
    #[inline]
    pub(crate) fn digest(&self, bytes: &[u8]) -> RowKey {
        let digest = self.0.hash(bytes);
        RowKey([digest.h1, digest.h2, 0, 0])
    }
}

impl std::fmt::Debug for KeyDigester {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("KeyDigester(..)")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::clock::SystemEntropy;

    #[test]
    fn digests_differ_by_context_and_process() {
        let one = Digester::new(&SystemEntropy);
        let other = Digester::new(&SystemEntropy);
        let key = b"session:42";
        let digests = [
            one.for_namespace(b"sessions").digest(key),
            one.for_namespace(b"profiles").digest(key),
            other.for_namespace(b"sessions").digest(key),
            one.for_policy(b"sessions").digest(key),
            one.for_policy(b"profiles").digest(key),
            other.for_policy(b"sessions").digest(key),
        ];
        for (at, digest) in digests.iter().enumerate() {
            assert!(!digests[at + 1..].contains(digest));
        }
        assert_eq!(digests[0], one.for_namespace(b"sessions").digest(key));
    }
}
