//! The fixed limits that users can run into. `docs/reference/limits.md` has a table of them, which a test
//! compares with these values.

use std::time::Duration;

/// The longest lifetime of a token that a policy can accept.
pub(crate) const TOKEN_LIFETIME: Duration = Duration::from_secs(7 * 86_400);
pub(crate) const DEFAULT_TOKEN_LIFETIME: Duration = Duration::from_secs(86_400);

/// The default limit on the active revocations of a cluster, and separately on its invalidated tags.
pub(crate) const REVOCATIONS: usize = 1_000_000;
/// The share of the revocation table that followers and OAuth clients can fill. The rest is left for operators.
pub(crate) const SERVICE_REVOCATIONS_PERCENT: usize = 95;
/// The share of the revocation table that one node can fill with tokens that their provider has not confirmed.
pub(crate) const UNVERIFIED_REVOCATIONS_PERCENT: usize = 1;
/// A node lists a problem if Redis lacks this many of its revocations.
pub(crate) const WAITING_REVOCATIONS_WARNING: usize = 1024;
/// The share of the revocation table that further revocations can fill, which nobody has asked for directly.
pub(crate) const FURTHER_REVOCATIONS_PERCENT: usize = 50;
/// A node makes no further revocation while Redis lacks this many of its revocations. That leaves room for the
/// largest batch.
pub(crate) const MAX_WAITING_FOR_FURTHER_REVOCATIONS: usize = 3072;
/// The maximum number of revocations in one batch.
pub(crate) const BATCH: usize = 1000;
/// The longest subject, session ID or other value that can be revoked, in bytes.
pub(crate) const MAX_REVOKED_VALUE_BYTES: usize = 1024;
/// How many tokens of one subject a node revokes singly. Beyond that, one revocation of the subject covers them all.
pub(crate) const MAX_REVOKED_TOKENS_PER_SUBJECT: usize = 64;
/// How many different claims the active revocations of one issuer may name. The limit exists because, after each
/// revocation, all these claims are read again from every token of the issuer.
pub(crate) const REVOKED_CLAIMS: usize = 32;
/// How many sign-outs and other changes a node runs as its own tasks. Further ones run in their callers' tasks.
pub(crate) const MAX_RUNNING_CHANGES: usize = 10_000;
/// How long a shutdown waits for those tasks. That covers two slow commits, a provider call and the token records.
pub(crate) const CHANGES_DRAIN_TIMEOUT: Duration = Duration::from_secs(15);

/// The longest introspection or userinfo response, in bytes.
pub(crate) const PROVIDER_RESPONSE: usize = 64 * 1024;
/// How many issuers a node learns for one template: `[default, maximum]`.
pub(crate) const LEARNED_ISSUERS: [usize; 2] = [256, 4096];
/// The longest DPoP proof, in bytes: twice the size of one with an RSA key of 8,192 bits.
pub(crate) const DPOP_PROOF: usize = 8 * 1024;

/// The longest lifetime of an entry of the generic cache, which holds the user's own data.
pub(crate) const ENTRY_LIFETIME: Duration = Duration::from_secs(86_400);
/// The longest value of an entry that goes to Redis, encoded, in bytes.
pub(crate) const ENTRY_VALUE: usize = 256 * 1024;
/// The maximum number of tags of an entry.
pub(crate) const ENTRY_TAGS: usize = 16;
/// The namespaces that have their own label in metrics.
pub(crate) const COUNTED_NAMESPACES: usize = 32;
/// The maximum number of different keys in one call of `Cache::write`.
pub(crate) const MAX_KEYS_PER_WRITE: usize = 10_000;
pub(crate) const MAX_TAGS_PER_WRITE: usize = 64;
/// Bounds the fills that one `Cache::get_or_load_many` runs at a time, and the size of its queries.
pub(crate) const MAX_KEYS_PER_LOAD: usize = 256;
/// How long `Cache::write` keeps its cache keys from being cached, by default. The first time applies if the writing
/// node dies, and the second if the write never ends.
pub(crate) const WRITE_TIMES: [Duration; 2] = [Duration::from_secs(10), Duration::from_secs(60)];

#[cfg(test)]
mod tests {
    use authmesh_proto::statement::MAX_NOTE_BYTES;

    use super::*;
    use crate::jose::{CompactJws, KeySetLimits, MAX_KID_BYTES, MAX_UNNAMED_CANDIDATES, json};

    fn thousands(number: usize) -> String {
        match number {
            0..1000 => number.to_string(),
            _ => format!("{},{:03}", thousands(number / 1000), number % 1000),
        }
    }

    #[test]
    fn the_manual_has_these_limits() {
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/reference/limits.md");
        let page = std::fs::read_to_string(path).unwrap();
        let kib = |bytes: usize| format!("{} KiB", bytes >> 10);
        let keys = KeySetLimits::default();
        let bytes = |number: usize| format!("{} bytes", thousands(number));
        let [learned, most_learned] = LEARNED_ISSUERS.map(thousands);
        let [held, longest] = WRITE_TIMES.map(|time| format!("{} s", time.as_secs()));
        let token_days = TOKEN_LIFETIME.as_secs() / 86_400;
        // Limits that are private to other crates are left out.
        let rows = [
            ("token lifetime, at the highest setting", format!("{token_days} days")),
            ("size of a JWT, at any setting", kib(CompactJws::MAX_BYTES)),
            ("depth of JSON nesting", thousands(json::MAX_DEPTH)),
            ("length of a `kid`", bytes(MAX_KID_BYTES)),
            ("signing keys tried for one token", thousands(MAX_UNNAMED_CANDIDATES)),
            ("size of a DPoP proof", kib(DPOP_PROOF)),
            ("revocations in effect in a cluster", thousands(REVOCATIONS)),
            (
                "length of a revoked value, such as a subject",
                bytes(MAX_REVOKED_VALUE_BYTES),
            ),
            ("length of a revocation's reason", bytes(MAX_NOTE_BYTES)),
            (
                "further revocations of clients, signing keys and issuers",
                thousands(authmesh_proto::revocations::RESERVE),
            ),
            (
                "share of the revocations that followers and OAuth clients can fill",
                format!("{SERVICE_REVOCATIONS_PERCENT} %"),
            ),
            (
                "share of the revocations that one node fills with unverified tokens",
                format!("{UNVERIFIED_REVOCATIONS_PERCENT} %"),
            ),
            (
                "sign-outs that one node continues without their callers",
                thousands(MAX_RUNNING_CHANGES),
            ),
            (
                "time that a stopping node waits for its sign-outs",
                format!("{} s", CHANGES_DRAIN_TIMEOUT.as_secs()),
            ),
            (
                "revocations of one node that wait for Redis",
                thousands(authmesh_proto::node::NodeConfig::default().outbox),
            ),
            (
                "waiting revocations from which a node lists a problem",
                thousands(WAITING_REVOCATIONS_WARNING),
            ),
            (
                "share of the revocations that can be filled for late tokens",
                format!("{FURTHER_REVOCATIONS_PERCENT} %"),
            ),
            (
                "waiting revocations from which a node makes none for late tokens",
                thousands(MAX_WAITING_FOR_FURTHER_REVOCATIONS),
            ),
            ("revocations in an atomic batch", thousands(BATCH)),
            (
                "single tokens of one subject that one node revokes",
                thousands(MAX_REVOKED_TOKENS_PER_SUBJECT),
            ),
            (
                "distinct claim names in the revocations of one issuer",
                thousands(REVOKED_CLAIMS),
            ),
            ("tenants learned from an issuer template, by default", learned),
            (
                "tenants learned from an issuer template, at the highest setting",
                most_learned,
            ),
            ("size of a JWKS", kib(keys.max_document_bytes)),
            ("keys in a JWKS", thousands(keys.max_keys)),
            ("size of an introspection or userinfo response", kib(PROVIDER_RESPONSE)),
            ("lifetime of an entry", format!("{} h", ENTRY_LIFETIME.as_secs() / 3600)),
            ("size of an entry", kib(ENTRY_VALUE)),
            ("namespaces with their own counters", thousands(COUNTED_NAMESPACES)),
            ("different tags invalidated within about a day", thousands(REVOCATIONS)),
            ("tags on an entry", thousands(ENTRY_TAGS)),
            ("different keys in one `write`", thousands(MAX_KEYS_PER_WRITE)),
            ("different tags in one `write_tagged`", thousands(MAX_TAGS_PER_WRITE)),
            ("keys in one call of a loader", thousands(MAX_KEYS_PER_LOAD)),
            ("time that a `write` blocks caching of its keys if its node dies", held),
            ("total time that a `write` blocks caching of its keys", longest),
        ];
        for (what, limit) in rows {
            let row = page.lines().find_map(|line| line.strip_prefix(&format!("| {what} | ")));
            let row = row.unwrap_or_else(|| panic!("docs/reference/limits.md has no row {what:?}"));
            let written = row.split(" |").next().unwrap_or_default();
            assert_eq!(written, limit, "docs/reference/limits.md, {what}");
        }
    }
}
