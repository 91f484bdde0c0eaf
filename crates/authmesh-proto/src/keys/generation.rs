//! Assigns a JWKS generation to the keys that a node has fetched.

/// The JWKS generations that a node knows when its fetch ends. `K` is a set of keys, and each pair holds a generation
/// and its keys.
#[derive(Debug)]
pub struct KnownGenerations<'a, K: ?Sized> {
    /// This node's current JWKS, trusted or not.
    pub own: Option<(u64, &'a K)>,
    /// The newest generation that the cluster has announced; 0: none.
    pub announced: u64,
    /// The generation of the JWKS that the refresh last read from L2, even if this node rejected it; 0: none.
    pub stored: u64,
    /// That JWKS, if this node may trust it.
    pub from_l2: Option<(u64, &'a K)>,
    /// The last JWKS of another node that this node has rejected for its fetch time, since its previous fetch.
    pub skewed: Option<(u64, &'a K)>,
}

/// The JWKS generation of fetched keys.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AssignedGeneration {
    /// The generation. It is never lower than the node's own or the announced one.
    pub generation: u64,
    /// Whether the generation is new to the cluster, and must be announced.
    pub is_new: bool,
}

impl<K: PartialEq + ?Sized> KnownGenerations<'_, K> {
    /// Chooses the generation of the `fetched` keys.
    #[must_use]
    pub fn assign(&self, fetched: &K) -> AssignedGeneration {
        let newest = self.own.map_or(0, |(generation, _)| generation).max(self.announced);
        let if_reusable = |jwks: Option<(u64, &K)>| {
            let (generation, keys) = jwks?;
            (generation >= newest && keys == fetched).then_some(generation)
        };

        // If two nodes whose clocks differ each gave the same keys a new generation, they would keep making each other
        // call the issuer.
        let shared = if_reusable(self.from_l2).max(if_reusable(self.skewed));
        let reused = shared.or_else(|| if_reusable(self.own).filter(|generation| *generation > 0));
        AssignedGeneration {
            generation: reused.unwrap_or_else(|| newest.max(self.stored) + 1),
            is_new: reused.is_none(),
        }
    }
}
