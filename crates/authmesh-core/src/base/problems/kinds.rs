//! The table of the kinds of problems. `docs/run/troubleshooting.md` lists its rows, and those of the server's table.

use std::time::Duration;

use super::Severity;

/// A row of a table of problems. For authmesh's own crates.
#[derive(Debug)]
pub struct ProblemKind {
    /// The stable name in JSON, logs and metrics.
    pub name: &'static str,
    /// The effect on the node's status.
    pub severity: Severity,
    /// How long the condition must last before it is a problem.
    pub delay: Duration,
    /// For a condition that only traffic reveals: the problem ends if it has not been raised again for this long.
    pub expiry: Option<Duration>,
    /// What is wrong, and its effect.
    pub summary: &'static str,
    /// What an operator should do.
    pub remedy: &'static str,
    /// Writes a line with the kind's log target.
    pub log: fn(&ProblemLine<'_>),
}

/// A log line about a problem.
#[derive(Debug)]
pub struct ProblemLine<'a> {
    /// What the problem concerns.
    pub subject: Option<&'a str>,
    /// `None`: the problem has ended.
    pub cause: Option<&'a str>,
    /// How long the problem has lasted. `None` in its first line.
    pub seconds: Option<u64>,
    /// The number of problems of this kind that ended without a line, because of the rate limit.
    pub left_out: Option<u64>,
}

/// Declares a constant for each kind of problem, and a list of them all. `log` has the level, the target, and the name
/// of the field for the subject. This is a macro, because `tracing` needs all three as constants.
#[doc(hidden)]
#[macro_export]
macro_rules! problem_kinds {
    (@expiry) => { None };
    (@expiry $seconds:literal) => { Some(::std::time::Duration::from_secs($seconds)) };
    ($(#[$attribute:meta])* $visibility:vis const $all:ident; $($constant:ident {
        name: $name:literal,
        severity: $severity:ident,
        $(delay_seconds: $delay:literal,)?
        $(expiry_seconds: $expiry:literal,)?
        log: ($level:ident, $target:literal $(, $field:ident)?),
        summary: $summary:literal,
        remedy: $remedy:literal,
        recovery: $recovery:literal,
    })*) => {
        $(#[$attribute])*
        $visibility const $all: &[&$crate::internal::ProblemKind] = &[$($constant),*];

        $(pub(crate) const $constant: &$crate::internal::ProblemKind = &$crate::internal::ProblemKind {
            name: $name,
            severity: $crate::Severity::$severity,
            delay: ::std::time::Duration::from_secs(0 $(+ $delay)?),
            expiry: $crate::problem_kinds!(@expiry $($expiry)?),
            summary: $summary,
            remedy: $remedy,
            log: |line| match line.cause {
                Some(cause) => ::tracing::event!(
                    target: $target, ::tracing::Level::$level,
                    problem = $name, $($field = line.subject,)? cause, seconds = line.seconds,
                    problems_left_out = line.left_out, remedy = $remedy, $summary
                ),
                None => ::tracing::info!(
                    target: $target, problem = $name, $($field = line.subject,)? seconds = line.seconds, $recovery
                ),
            },
        };)*
    };
}

problem_kinds! {
    /// Every kind of problem that the SDK raises. For authmesh's own crates.
    pub const PROBLEM_KINDS;

    BLIND {
        name: "blind",
        severity: Blind,
        log: (WARN, "authmesh::reports::coherence"),
        summary: "this node is blind: it cannot prove that it has every revocation",
        remedy: "Restore the node's connection to Redis or to the other nodes. Until then, sensitive routes return \
            503. If the node still waits for a member whose process has stopped for good, run `authmesh members forget \
            NAME`.",
        recovery: "this node is coherent again: it has every revocation",
    }
    REDIS_UNAVAILABLE {
        name: "redis_unavailable",
        severity: Degraded,
        log: (WARN, "authmesh::reports::redis"),
        summary: "this node cannot use Redis",
        remedy: "Check that Redis is running and writable, and that the node can reach it. Until then, do not restart \
            nodes.",
        recovery: "this node can use Redis again",
    }
    REDIS_SLOW {
        name: "redis_slow",
        severity: Warning,
        // A node measures every 10 s, and one slow call is no problem.
        delay_seconds: 15,
        log: (WARN, "authmesh::reports::redis"),
        summary: "Redis responds slowly, so sign-outs and cache writes take longer, and L2 lookups time out",
        remedy: "Check the load and the slow log of Redis, the network to it, and whether this node is starved of CPU.",
        recovery: "Redis no longer responds slowly",
    }
    COMMITS_FAILING {
        name: "commits_failing",
        severity: Degraded,
        log: (ERROR, "authmesh::reports::commits"),
        summary: "commits to Redis fail, so other nodes may accept tokens that were revoked on this node",
        remedy: "Check the memory of Redis, the permissions of its user, and whether a hash slot is open. Do not \
            restart the node, which retries the commits.",
        recovery: "commits to Redis no longer fail",
    }
    PUBSUB_FAILING {
        name: "pubsub_failing",
        severity: Warning,
        delay_seconds: 5,
        log: (WARN, "authmesh::reports::redis"),
        summary: "Redis pub/sub fails, so revocations can take up to a second longer to reach other nodes",
        remedy: "Allow the Redis user to run SSUBSCRIBE and SPUBLISH on the channels of authmesh. `authmesh doctor` \
            lists the missing permissions.",
        recovery: "Redis pub/sub no longer fails",
    }
    REDIS_CONNECTIONS_FAILING {
        name: "redis_connections_failing",
        severity: Warning,
        delay_seconds: 5,
        log: (WARN, "authmesh::reports::redis"),
        summary: "this node cannot open new connections to Redis, so it loses Redis when an open one ends",
        remedy: "Check the password, the DNS name and the limit `maxclients` of Redis. Until then, do not restart nodes.",
        recovery: "new connections to Redis no longer fail",
    }
    REDIS_UNCONFIRMED {
        name: "redis_unconfirmed",
        severity: Warning,
        delay_seconds: 5,
        log: (WARN, "authmesh::reports::redis"),
        summary: "the servers at `redis.url` do not confirm this node's Redis, so new nodes may use another or none",
        remedy: "Run `authmesh doctor`, and repair the servers or Sentinels that fail or disagree. If Redis has moved, \
            stop the old one. Until then, do not restart nodes.",
        recovery: "the servers at `redis.url` confirm this node's Redis again",
    }
    REDIS_PRIMARY_ISOLATED {
        name: "redis_primary_isolated",
        severity: Degraded,
        log: (WARN, "authmesh::reports::redis"),
        summary: "the Redis primary has lost all its replicas, so this node misses revocations if one has replaced it",
        remedy: "If a replica has taken over, stop the old primary. Otherwise, restore a replica. If you have removed \
            the replicas on purpose, the problem ends after an hour.",
        recovery: "the Redis primary no longer counts as isolated",
    }
    REPLICATION_UNSAFE {
        name: "replication_unsafe",
        severity: Warning,
        log: (WARN, "authmesh::reports::redis"),
        summary: "a failover of Redis can let revoked tokens pass for a time",
        remedy: "Allow the Redis user to run WAIT. With two or more replicas outside a Redis Cluster, set \
            `min-replicas-to-write 1` and `min-replicas-max-lag 10`. Redis then rejects writes while it has no replica.",
        recovery: "the replication of Redis is no longer known to be unsafe",
    }
    REDIS_FULL {
        name: "redis_full",
        severity: Warning,
        expiry_seconds: 240,
        log: (WARN, "authmesh::reports::redis"),
        summary: "Redis is full, so L2 stores nothing and counters fail, although revocations still work",
        remedy: "Raise `maxmemory`, or lower `redis.log_entries`. A `volatile-*` eviction policy also makes room, but \
            eviction resets counters and lets `insert_if_absent` succeed again.",
        recovery: "Redis has rejected no recent write for lack of memory",
    }
    REDIS_EVICTING {
        name: "redis_evicting",
        severity: Warning,
        expiry_seconds: 30,
        log: (WARN, "authmesh::reports::redis"),
        summary: "Redis evicts values soon after they are stored, so nodes load more often, and locks and counters can end early",
        remedy: "Raise `maxmemory`, lower `redis.log_entries`, or give authmesh a Redis of its own.",
        recovery: "Redis keeps values again",
    }
    GOSSIP_UNREACHABLE {
        name: "gossip_unreachable",
        severity: Warning,
        delay_seconds: 10,
        log: (WARN, "authmesh::node::gossip::road", member),
        summary: "gossip does not reach a member, so this node is blind whenever Redis is unavailable",
        remedy: "If the member is running, check its gossip settings, and allow both UDP and TCP between the nodes.",
        recovery: "gossip reaches the member again, or the member has left",
    }
    GOSSIP_SYNC_FAILING {
        name: "gossip_sync_failing",
        severity: Warning,
        delay_seconds: 5,
        log: (WARN, "authmesh::node::gossip::road", member),
        summary: "gossip cannot sync with a running member, so this node is blind whenever Redis is unavailable",
        remedy: "Allow TCP as well as UDP on the gossip port. In a service mesh, declare that port as plain TCP or \
            exclude it, because a sidecar that detects protocols blocks gossip. If TCP works, check whether a node is \
            overloaded.",
        recovery: "gossip syncs with the member again, or no longer reaches it",
    }
    MEMBER_OUTDATED {
        name: "member_outdated",
        severity: Degraded,
        log: (ERROR, "authmesh::node::members", member),
        summary: "a member is too old for this cluster, so it can miss revocations and serve invalidated values",
        remedy: "Upgrade the member, or stop it.",
        recovery: "the outdated member has left",
    }
    SNAPSHOT_FAILING {
        name: "snapshot_failing",
        severity: Degraded,
        log: (ERROR, "authmesh::snapshot", path),
        summary: "the revocation snapshot could not be written",
        remedy: "Check that the volume is writable and has free space. Until then, a restart loses the revocations \
            that only this node has.",
        recovery: "the revocation snapshot was written again",
    }
    SNAPSHOT_SHARED {
        name: "snapshot_shared",
        severity: Warning,
        log: (WARN, "authmesh::snapshot", path),
        summary: "another process is writing the revocation snapshot, so this node cannot store its revocations",
        remedy: "Give every node its own file. The node takes the file over when the other process exits.",
        recovery: "this node has taken over writing the revocation snapshot",
    }
    REVOCATIONS_NEAR_LIMIT {
        name: "revocations_near_limit",
        severity: Degraded,
        log: (WARN, "authmesh::revoke"),
        summary: "the number of revocations is near its limit, at which new revocations fail",
        remedy: "Find the client that makes them with `authmesh revocations list`. Revoke by subject or session \
            instead of token by token.",
        recovery: "the number of revocations is no longer near its limit",
    }
    REVOCATIONS_WAITING {
        name: "revocations_waiting",
        severity: Degraded,
        delay_seconds: 2,
        log: (WARN, "authmesh::revoke"),
        summary: "many revocations of this node are waiting for Redis, and new ones fail once its queue is full",
        remedy: "Restore Redis, or repair what makes its commits fail. Until then, do not restart the node.",
        recovery: "the queue of revocations that wait for Redis is short again",
    }
    TAGS_AT_LIMIT {
        name: "tags_at_limit",
        severity: Warning,
        log: (WARN, "authmesh::cache"),
        summary: "too many cache tags were invalidated within a day, so each new tag clears its whole namespace",
        remedy: "Invalidate single entries by key instead of by tag.",
        recovery: "new cache tags no longer clear their namespaces",
    }
    SIGN_OUTS_FAILING {
        name: "sign_outs_failing",
        severity: Degraded,
        log: (WARN, "authmesh::serve", issuer),
        summary: "sign-outs fail at the provider, so revoked users can get new tokens",
        remedy: "Check the provider, and the credentials and permissions in the issuer's `sign_out`. Then repeat the \
            sign-outs that the audit trail lists as failed.",
        recovery: "the provider accepts sign-outs again",
    }
    SIGN_OUT_DIFFERS {
        name: "sign_out_differs",
        severity: Warning,
        log: (WARN, "authmesh::revoke", issuer),
        summary: "other nodes sign users out at the provider, but sign-outs at this node leave refresh tokens working",
        remedy: "Give the issuer the same `sign_out` on every node that signs users out.",
        recovery: "the nodes no longer differ in whether they call the provider for a sign-out",
    }
    CLOCK_WRONG {
        name: "clock_wrong",
        severity: Degraded,
        log: (WARN, "authmesh::node::clock"),
        summary: "other clocks contradict this machine's clock",
        remedy: "Synchronize the clocks with NTP.",
        recovery: "this machine's clock is confirmed again",
    }
    CLOCK_SKEW {
        name: "clock_skew",
        severity: Warning,
        log: (WARN, "authmesh::node::members", issuer),
        summary: "the clocks of this node and of Redis or an application differ",
        remedy: "Synchronize both clocks with NTP.",
        recovery: "the clocks are no longer known to differ",
    }
    KEYS_MISSING {
        name: "keys_missing",
        severity: Degraded,
        log: (WARN, "authmesh::issuer", issuer),
        summary: "this node has no trusted keys of an issuer, so tokens that need them get 503",
        remedy: "Check the issuer's URL, and that the node can fetch the issuer's JWKS.",
        recovery: "this node has trusted keys of the issuer again",
    }
    KEYS_REFRESH_FAILING {
        name: "keys_refresh_failing",
        severity: Degraded,
        log: (WARN, "authmesh::issuer", issuer),
        summary: "JWKS refresh failed, so tokens that are signed with a new key get 503",
        remedy: "Restore the connection to the issuer while the cached keys are still trusted. To gain time, raise \
            `keys.max_trust_age`.",
        recovery: "this node no longer uses a JWKS that it could not refresh",
    }
    KEY_REFUSED {
        name: "key_refused",
        severity: Degraded,
        log: (WARN, "authmesh::issuer", issuer),
        summary: "this node refuses a key in an issuer's JWKS, so tokens that are signed with it get 401",
        remedy: "Make the issuer publish only public keys, and give each new key a new `kid`. If the issuer has \
            published a private key, replace that key.",
        recovery: "this node no longer refuses a key of the issuer",
    }
    KEY_STORE_FAILING {
        name: "key_store_failing",
        severity: Degraded,
        log: (WARN, "authmesh::issuer", issuer),
        summary: "the signing keys could not be copied into the key store, so its readers may have outdated keys",
        remedy: "Check the store that was passed to `Builder::publish_keys`. The node retries every 30 s.",
        recovery: "the signing keys were copied into the key store",
    }
    ISSUER_MISMATCH {
        name: "issuer_mismatch",
        severity: Degraded,
        log: (WARN, "authmesh::issuer", issuer),
        summary: "the provider spells its issuer differently, and no token of the configured issuer has been accepted",
        remedy: "Configure the issuer exactly as it appears in the `iss` claim of its tokens, with or without the \
            trailing slash. Tokens with the other spelling get 401.",
        recovery: "a token with the configured spelling of the issuer was accepted",
    }
    ISSUER_NAME_DIFFERS {
        name: "issuer_name_differs",
        severity: Warning,
        log: (WARN, "authmesh::issuer", issuer),
        summary: "nodes have different names for one application, so they miss each other's sign-outs",
        remedy: "Give the issuer its original `url` on every node, and repeat the sign-outs that were made under \
            another name. If these are two applications, give each its own key.",
        recovery: "no member has the issuer's keys under another name",
    }
    LOGOUTS_INEFFECTIVE {
        name: "logouts_ineffective",
        severity: Warning,
        expiry_seconds: 3600,
        log: (WARN, "authmesh::audit", issuer),
        summary: "back-channel logouts revoke less than expected",
        remedy: "Check `issuers[].logout.covers`, and that the access tokens have a session ID. Until then, revoke \
            users yourself where it matters.",
        recovery: "no recent logout has revoked less than expected",
    }
    CREDENTIALS_REJECTED {
        name: "credentials_rejected",
        severity: Degraded,
        log: (WARN, "authmesh::upstream::ask", issuer),
        summary: "this node has no credentials that the provider accepts, so it cannot introspect or recheck tokens",
        remedy: "Check `upstream.client_id` and its secret or key. Until then, uncached tokens that need introspection \
            get 503, and rechecks do not detect disabled users.",
        recovery: "the provider no longer rejects this node's credentials",
    }
    PROVIDER_FAILING {
        name: "provider_failing",
        severity: Degraded,
        log: (WARN, "authmesh::upstream::ask", issuer),
        summary: "calls to the provider fail, so uncached tokens get 503",
        remedy: "Check the provider, and the node's connection to it. Cached tokens are served stale for \
            `upstream.stale_for`.",
        recovery: "the provider is responding to token checks again",
    }
    PROVIDER_CALLS_DROPPED {
        name: "provider_calls_dropped",
        severity: Warning,
        delay_seconds: 15,
        expiry_seconds: 10,
        log: (WARN, "authmesh::upstream::ask", issuer),
        summary: "this node keeps dropping calls to the provider, so tokens are served stale or get 503",
        remedy: "Look for a flood of invalid tokens, or a slow provider. Otherwise, raise `upstream.calls` or \
            `upstream.lifetime`.",
        recovery: "this node no longer drops calls to the provider",
    }
    TOKEN_CHECKS_FAILING {
        name: "token_checks_failing",
        severity: Warning,
        delay_seconds: 2,
        log: (WARN, "authmesh::upstream::ask", issuer),
        summary: "the last call to the provider about a token failed",
        remedy: "Check the provider's log. Some providers respond to malformed tokens with an error, and anyone can \
            send such tokens.",
        recovery: "a call to the provider has succeeded, or a more severe problem replaces this one",
    }
    TOKENS_INACTIVE {
        name: "tokens_inactive",
        severity: Warning,
        log: (WARN, "authmesh::upstream::ask", issuer),
        summary: "the provider has confirmed none of the recent tokens",
        remedy: "If valid tokens get 401, check `upstream.client_id` and `upstream.endpoint`. Otherwise, someone is \
            sending made-up tokens to an idle node.",
        recovery: "the provider has confirmed a token",
    }
    TOKEN_LIFETIME_EXCEEDED {
        name: "token_lifetime_exceeded",
        severity: Warning,
        expiry_seconds: 3600,
        log: (WARN, "authmesh::upstream::ask", issuer),
        summary: "tokens live longer than `danger.issued_at_from_exp` assumes, so they get 401 at first, and can escape \
            a sign-out later",
        remedy: "Set `max_token_lifetime` to the lifetime of the provider's tokens, and give all its clients that \
            lifetime. The problem ends an hour after the last such rejection.",
        recovery: "no recent token was rejected for living longer than assumed",
    }
    RECHECKS_FAILING {
        name: "rechecks_failing",
        severity: Degraded,
        log: (WARN, "authmesh::upstream::ask", issuer),
        summary: "rechecks fail, so signatures decide and sensitive routes return 503",
        remedy: "Check the provider, and the node's connection to it. Until then, also revoke each user that you \
            disable at the provider.",
        recovery: "the provider is responding to rechecks again",
    }
    RECHECKS_REJECT_ALL {
        name: "rechecks_reject_all",
        severity: Degraded,
        log: (WARN, "authmesh::upstream::ask", issuer),
        summary: "rechecks reject every token, although the signatures are valid",
        remedy: "Check `upstream.client_id` and `upstream.endpoint`. Until then, these tokens get 401.",
        recovery: "a recheck has confirmed a token",
    }
    RECHECKS_BEHIND {
        name: "rechecks_behind",
        severity: Warning,
        log: (WARN, "authmesh::recheck", issuer),
        summary: "rechecks are overdue, so disabled users keep their access for longer",
        remedy: "If the provider cannot keep up, raise `upstream.lifetime`.",
        recovery: "rechecks are on time again",
    }
    RECHECKS_UNSUPPORTED {
        name: "rechecks_unsupported",
        severity: Warning,
        log: (WARN, "authmesh::recheck", issuer),
        summary: "the provider cannot recheck some tokens, so they pass without a recheck",
        remedy: "Use introspection to recheck all tokens.",
        recovery: "no recent token has passed without a recheck",
    }
    FILE_UNUSABLE {
        name: "file_unusable",
        severity: Degraded,
        log: (ERROR, "authmesh::audit", file),
        summary: "a configured file cannot be used",
        remedy: "Fix the file. The node reloads it within seconds.",
        recovery: "the file can be used again",
    }
    CERTIFICATE_EXPIRING {
        name: "certificate_expiring",
        severity: Warning,
        log: (WARN, "authmesh::serve::tls", setting),
        summary: "a TLS certificate of this node expires soon",
        remedy: "Replace the certificate and its key. If the certificate in `tls.cert_file` is short-lived and is \
            renewed automatically, lower `tls.expiry_warning`.",
        recovery: "the TLS certificate was renewed, or a more severe problem replaces this one",
    }
    CERTIFICATE_INVALID {
        name: "certificate_invalid",
        severity: Degraded,
        log: (ERROR, "authmesh::serve::tls", setting),
        summary: "a TLS certificate of this node is not valid now, so new connections fail",
        remedy: "Replace the certificate, its intermediate certificates and its key. The node needs no restart.",
        recovery: "this node has a valid TLS certificate again",
    }
    CACHE_SOURCE_FAILING {
        name: "cache_source_failing",
        severity: Warning,
        log: (WARN, "authmesh::cache", namespace),
        summary: "the loads of a cache namespace keep failing, so its reads get stale values or errors",
        remedy: "Check the source that the loader reads. Cached values are served for the namespace's `stale_for`.",
        recovery: "the loads of the cache namespace no longer fail",
    }
    CACHE_WRITES_REFUSED {
        name: "cache_writes_refused",
        severity: Warning,
        log: (WARN, "authmesh::cache", namespace),
        summary: "this node refuses cache writes, because it gets more than it can do",
        remedy: "Slow down the client that writes to this namespace, and repeat the refused writes. A refused \
            invalidation leaves the old value in the cache.",
        recovery: "the cache namespace no longer has the most refused writes, or no write was refused for a minute",
    }
    DATABASE_FAILING {
        name: "database_failing",
        severity: Degraded,
        log: (WARN, "authmesh::database"),
        summary: "this node cannot use the database of its token records",
        remedy: "Check the database, the node's connection to it, and the permissions of the node's user.",
        recovery: "this node can use the database of its token records again",
    }
}
