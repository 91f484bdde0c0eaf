//! What a worker reports about itself. `docs/design/protocol/followers.md` describes the fields.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

const MAX_ID_CHARS: usize = 64;

/// Unknown fields are ignored, so that newer packages can add some.
#[derive(Debug, Clone, Deserialize)]
pub(crate) struct Report {
    pub(super) process: String,
    pub(super) sequence: u64,
    pub(super) package: String,
    pub(super) version: String,
    pub(super) counts: Counts,
    /// The counts that some node has already added to its sums.
    pub(super) acknowledged: Counts,
    pub(super) cached: u64,
    pub(super) cache_bytes: Option<u64>,
    pub(super) revocation_bytes: Option<u64>,
    pub(super) coherent: bool,
    #[serde(default)]
    pub(super) closing: bool,
    ready: Option<bool>,
}

impl Report {
    /// The node stores these strings, and shows them to operators.
    pub(crate) fn validate(&self) -> Result<(), &'static str> {
        let are_ids_valid = [&self.process, &self.package, &self.version]
            .into_iter()
            .all(|text| (1..=MAX_ID_CHARS).contains(&text.len()) && text.bytes().all(|byte| byte.is_ascii_graphic()));
        if !are_ids_valid {
            return Err("`process`, `package` and `version` must each have 1 to 64 visible ASCII characters");
        }
        Ok(())
    }

    /// Whether the worker has the revocations, and still fails its readiness probe.
    pub(crate) fn has_setup_error(&self) -> bool {
        self.ready == Some(false) && self.coherent && !self.closing
    }
}

/// Counters of token checks in a service.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize, Serialize, JsonSchema)]
#[serde(default)]
#[schemars(inline)]
pub(crate) struct Counts {
    /// Checks that the package's cache answered.
    pub(crate) hits: u64,
    /// Checks that needed a call to a node.
    pub(crate) misses: u64,
    /// Hits and misses whose result was stale.
    pub(crate) stale: u64,
    /// Milliseconds spent on misses.
    pub(crate) miss_ms: u64,
    /// Milliseconds for which workers were blind.
    pub(crate) blind_ms: u64,
    /// Rejected tokens, by reason.
    pub(crate) rejections: BTreeMap<String, u64>,
}

impl Counts {
    /// Combines each counter with that of `other`.
    pub(super) fn combine(&mut self, other: &Self, operation: fn(u64, u64) -> u64) {
        self.hits = operation(self.hits, other.hits);
        self.misses = operation(self.misses, other.misses);
        self.stale = operation(self.stale, other.stale);
        self.miss_ms = operation(self.miss_ms, other.miss_ms);
        self.blind_ms = operation(self.blind_ms, other.blind_ms);
        for (reason, other_count) in &other.rejections {
            let count = self.rejections.entry(reason.clone()).or_default();
            *count = operation(*count, *other_count);
        }
    }
}
