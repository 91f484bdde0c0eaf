//! The table of all metrics. In their names, a *mark* is a revocation, a *drop* the invalidation of a cache key, a
//! *statement* either of them, a *bell* a pub/sub message, and *unopened* means that decryption failed. An issuer is
//! *learned* if it was not configured, but matched the URL template of a multi-tenant provider. *Voided* means
//! invalidated, and `could_not_ask` that the provider was unavailable. An *epoch* is a stretch of a log without lost
//! writes, and the *head* of a log is its last entry.
//!
//! Names follow the conventions of OpenTelemetry: a name does not contain the unit, no name is a prefix of another, and
//! times are in seconds. Prometheus adds the unit and `_total`. `docs/reference/metrics.md` is made from this table,
//! and a test compares the table with what a running node exports.

/// A metric of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct Metric {
    /// The name in OpenTelemetry.
    pub name: &'static str,
    /// The kind of instrument.
    pub kind: MetricKind,
    /// The unit in UCUM notation: `s` for seconds, `By` for bytes, or the counted thing in braces.
    pub unit: &'static str,
    /// The attributes. Every metric also has `node`, the configured name of the node.
    pub attributes: &'static [MetricAttribute],
    /// Its description, as collectors show it.
    pub meaning: &'static str,
    /// When an operator should investigate. Empty if the metric needs no alert.
    pub alarm: &'static str,
}

/// The kind of an OpenTelemetry instrument.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MetricKind {
    /// A sum that only grows, since the start of the node.
    Counter,
    /// A sum that can shrink. The values of several nodes add up.
    UpDownCounter,
    /// A current value. The values of several nodes do not add up.
    Gauge,
    /// A distribution over buckets.
    Histogram,
}

impl MetricKind {
    /// The kind's name in the documentation.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Counter => "counter",
            Self::UpDownCounter => "up-down counter",
            Self::Gauge => "gauge",
            Self::Histogram => "histogram",
        }
    }
}

/// An attribute of a metric.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct MetricAttribute {
    /// The attribute's name.
    pub name: &'static str,
    /// All possible values. Empty if they are not a fixed set.
    pub values: &'static [&'static str],
    /// What the attribute means, or when it is absent.
    pub about: &'static str,
}

impl Metric {
    /// Its name in Prometheus' text format.
    #[must_use]
    pub fn prometheus_name(&self) -> String {
        let unit = match self.unit {
            "s" => "_seconds",
            "By" => "_bytes",
            _ => "",
        };
        let total = match self.kind {
            MetricKind::Counter => "_total",
            _ => "",
        };
        format!("{}{unit}{total}", self.name.replace('.', "_"))
    }

    pub(crate) fn named(name: &str) -> Option<&'static Self> {
        METRICS.iter().find(|metric| metric.name == name)
    }
}

/// Every metric of a node, in the order of the documentation.
#[must_use]
pub fn metrics() -> &'static [Metric] {
    METRICS
}

const fn enumerated(name: &'static str, values: &'static [&'static str]) -> MetricAttribute {
    described(name, values, "")
}

const fn described(name: &'static str, values: &'static [&'static str], about: &'static str) -> MetricAttribute {
    MetricAttribute { name, values, about }
}

const OUTCOMES: &[&str] = &[
    "hit",
    "verified",
    "l2",
    "stale",
    "blind",
    "refused",
    "revoked",
    "could_not_ask",
    "blind_denied",
];
const LEVEL: MetricAttribute = described("level", &["l1", "l2", "source"], "accepted tokens only");
const FOLLOWER: MetricAttribute = described("follower", &[], "a name in `server.followers`");
const ISSUER: MetricAttribute = described(
    "issuer",
    &[],
    "a configured issuer, or a learned issuer with at least one verified token",
);
const ISSUER_OR_PATTERN: MetricAttribute = described(
    "issuer",
    &[],
    "the configured issuer, or the template's pattern for a learned issuer",
);
const PROVIDER_ERROR_TYPE: MetricAttribute = described(
    "error.type",
    &["unreachable", "timeout", "answer", "configuration"],
    "failures only",
);
/// For calls to Redis and to other nodes. `unknown`: the call may have taken effect. `partly`: a commit reached the log
/// but not the table. `full`: the peer is out of space.
const CLUSTER_ERROR_TYPE: MetricAttribute = described(
    "error.type",
    &["unavailable", "unknown", "refused", "partly", "full", "timeout"],
    "failures only",
);

const fn metric(kind: MetricKind, name: &'static str, unit: &'static str) -> Metric {
    Metric {
        name,
        kind,
        unit,
        attributes: &[],
        meaning: "",
        alarm: "",
    }
}

impl Metric {
    const fn attributes(mut self, attributes: &'static [MetricAttribute]) -> Self {
        self.attributes = attributes;
        self
    }

    const fn meaning(mut self, meaning: &'static str) -> Self {
        self.meaning = meaning;
        self
    }

    const fn alarm(mut self, alarm: &'static str) -> Self {
        self.alarm = alarm;
        self
    }
}

use MetricKind::{Counter, Gauge, Histogram, UpDownCounter};

const METRICS: &[Metric] = &[
    metric(Counter, "authmesh.verify.answers", "{answer}")
        .attributes(&[
            enumerated("outcome", OUTCOMES),
            described("level", &["l1", "l2", "source", "bypass"], "accepted tokens only"),
        ])
        .meaning("Token verifications, by outcome. `source`: a cache miss. `bypass`: a rollout or a maximum age of zero \
             has ruled the cache out")
        .alarm("`could_not_ask` or `blind_denied` grows: users get 503. `refused` jumps: an audience or key is \
             misconfigured, or the service is under attack"),
    metric(Histogram, "authmesh.verify.duration", "s")
        .attributes(&[enumerated("outcome", OUTCOMES), LEVEL])
        .meaning("Duration of verifications that missed the L1 cache. Here, `hit` means that another policy had already \
             called the provider")
        .alarm("the 99th percentile exceeds what your callers accept"),
    metric(Counter, "authmesh.requests", "{request}")
        .attributes(&[
            described("endpoint", &["verify", "check", "introspect", "revoke", "follow", "follow_verify", "follow_sign_out", "follow_report"], "server only"),
            described("status", &[], "the HTTP status code"),
        ])
        .meaning("Requests from proxies and services")
        .alarm("`status` 503 grows: tokens could not be verified. `status` 401 grows for `introspect`, `revoke` or \
             `follow`: a client has the wrong secret"),
    metric(UpDownCounter, "authmesh.waiting", "{request}")
        .meaning("Introspection requests that are waiting for a token to become invalid, plus services that follow the revocations")
        .alarm("it approaches 4,096: further requests get 503"),
    metric(Counter, "authmesh.follower.checks", "{check}")
        .attributes(&[FOLLOWER, enumerated("outcome", &["hit", "miss"])])
        .meaning("Token checks in a service that uses a package. `hit`: the package's cache had the result")
        .alarm("the share of `miss` grows: the package's cache is too small, or clients do not reuse their tokens"),
    metric(Counter, "authmesh.follower.stale", "{check}")
        .attributes(&[FOLLOWER])
        .meaning("Hits and misses of a service whose result was stale")
        .alarm("it grows: the service or its node is blind, or a provider is unavailable"),
    metric(Counter, "authmesh.follower.rejections", "{token}")
        .attributes(&[FOLLOWER, described("reason", &[], "the `code` of the package's error, or `other`")])
        .meaning("Tokens that a service rejected, or could not verify")
        .alarm("`unavailable` or `blind` grows: users of the service get 503"),
    metric(Counter, "authmesh.follower.miss_time", "s")
        .attributes(&[FOLLOWER])
        .meaning("Time that a service spent on cache misses"),
    metric(Counter, "authmesh.follower.blind_time", "s")
        .attributes(&[FOLLOWER])
        .meaning("Time for which the workers of a service were blind, summed over the workers")
        .alarm("it grows while the nodes are coherent: a proxy or the network interrupts the streams"),
    metric(UpDownCounter, "authmesh.follower.workers", "{worker}")
        .attributes(&[FOLLOWER, enumerated("state", &["coherent", "blind"])])
        .meaning("Processes of a service that have reported to this node in the last 30 s, and have not closed")
        .alarm("`blind` is above 0 for minutes: the service may accept revoked tokens"),
    metric(UpDownCounter, "authmesh.follower.streams", "{stream}")
        .attributes(&[FOLLOWER])
        .meaning("Open revocation streams of a service, including those of packages that do not report"),
    metric(UpDownCounter, "authmesh.follower.cached_tokens", "{token}")
        .attributes(&[FOLLOWER])
        .meaning("Tokens in the caches of a service's workers"),
    metric(UpDownCounter, "authmesh.follower.memory", "By")
        .attributes(&[FOLLOWER, enumerated("kind", &["cache", "revocations"])])
        .meaning("Memory used by the cached tokens and the revocations of a service's workers (approximate)"),
    metric(Gauge, "authmesh.follower.last_report", "s")
        .attributes(&[FOLLOWER, enumerated("kind", &["running", "closing"])])
        .meaning("Unix time of the last report from a running or a closing worker of a service, or 0")
        .alarm("no node has workers of the service, and the last report was `running`: the service is cut off"),
    metric(Counter, "authmesh.connections.refused", "{connection}")
        .meaning("Connections that exceeded the limit, and got 503 or were closed (server only)")
        .alarm("it grows: raise `server.max_connections` or the limit of open files, or start more nodes"),
    metric(Counter, "authmesh.sign_outs", "{user}")
        .attributes(&[described("result", &["ended", "unknown", "failed"], "server only")])
        .meaning("Sign-outs of users and sessions at the provider after a revocation")
        .alarm("`failed` grows: these users can get new tokens"),
    metric(Counter, "authmesh.lines.dropped", "{line}")
        .attributes(&[described("kind", &["log", "audit", "collector"], "server only")])
        .meaning(
            "Log lines dropped because standard error was blocked. `audit`: audit lines that could not be written to \
             `audit.file` either. `collector`: audit lines that did not reach the `audit.otlp` collector",
        )
        .alarm("above 0: the log reader is too slow, its disk is full, or the collector was unavailable for a long time"),
    metric(Counter, "authmesh.rollout", "{answer}")
        .attributes(&[
            described("route", &[], "the `path` of the route; absent in the Rust SDK"),
            enumerated("result", &super::rollouts::RESULT_LABELS),
        ])
        .meaning("Verifications on routes with `share` or `shadow`, by how the result was obtained")
        .alarm(
            "`differed` grows: the cache and direct verification disagree. `would_have_passed` grows: the cache would \
             have accepted a token that direct verification rejected",
        ),
    metric(Counter, "authmesh.possession", "{proof}")
        .attributes(&[enumerated("result", &["proven", "refused", "replayed", "nonce_demanded", "full"])])
        .meaning("Proofs of possession for tokens that are bound to a key or certificate")
        .alarm("`replayed` grows: a client reuses proofs, or an attacker replays them. `full` grows: raise the memory limit for proofs"),
    metric(Counter, "authmesh.l1.voided", "{entry}").meaning("L1 cache entries that were found to be invalid on lookup"),
    metric(UpDownCounter, "authmesh.l1.verdicts", "{verdict}").meaning("Verdicts (cached verification results) in the L1 cache (approximate)"),
    metric(UpDownCounter, "authmesh.l1.size", "By")
        .meaning("Memory used by verdicts (approximate)")
        .alarm("it stays at `authmesh.l1.limit` while the hit rate falls: raise `cache.verdict_bytes`"),
    metric(UpDownCounter, "authmesh.l1.limit", "By")
        .meaning("Memory limit for verdicts. With `cache.memory`, the limit also covers your own cached data"),
    metric(Histogram, "authmesh.l2.duration", "s")
        .attributes(&[
            enumerated(
                "operation",
                &["read", "lease", "renew", "release", "store", "insert", "increment", "hold", "unhold"],
            ),
            CLUSTER_ERROR_TYPE,
        ])
        .meaning("Duration of Redis calls for the L2 cache")
        .alarm("the share of calls with `error.type` grows, or the 99th percentile approaches the timeout of 250 ms"),
    metric(Histogram, "authmesh.log.duration", "s")
        .attributes(&[
            enumerated(
                "operation",
                &["subscribe", "heads", "read", "load", "commit", "purge", "reseal", "mint", "stamp", "list", "forget"],
            ),
            CLUSTER_ERROR_TYPE,
        ])
        .meaning("Duration of Redis calls for the revocation log. `heads` runs once a second, so it shows the health of \
             Redis. `mint` starts a new epoch of a log")
        .alarm("the share of calls with `error.type` grows: the node becomes blind if the errors continue"),
    metric(Counter, "authmesh.cache.reads", "{read}")
        .attributes(&[enumerated("outcome", &["hit", "l2", "loaded", "load_failed", "l2_failed"])])
        .meaning("Cache reads of your own data. `l2_failed`: failed Redis calls")
        .alarm("`load_failed` or `l2_failed` grows"),
    metric(Counter, "authmesh.cache.events", "{event}")
        .attributes(&[
            described("cache", &[], "a namespace, or `(other)` beyond the limit"),
            enumerated("event", &["hit", "l2", "miss", "loaded", "load_failed", "timed_out", "stale", "uncacheable", "unshared", "write", "refused"]),
        ])
        .meaning("Reads, loads and writes of your own data, by namespace. `miss`: `get` or the cache API found no value. `uncacheable`: a value had too many tags, or was too large for L2. `unshared`: an inserted value may not have reached L2. `write`: a call stored or invalidated values, or tried to. `refused`: the cache API refused a write as `busy`")
        .alarm("`load_failed`, `timed_out`, `stale`, `uncacheable`, `unshared` or `refused` grows"),
    metric(Counter, "authmesh.keys.fetches", "{fetch}")
        .attributes(&[enumerated("result", &["ok", "failed", "shared", "refused"])])
        .meaning("JWKS fetches. `shared`: another node had already fetched the JWKS. `refused`: the cluster's rate limit \
             for fetches was reached")
        .alarm("`failed` grows while `ok` does not: see `authmesh.keys.trusted`"),
    metric(Histogram, "authmesh.keys.fetch.duration", "s")
        .attributes(&[ISSUER_OR_PATTERN, PROVIDER_ERROR_TYPE])
        .meaning("Duration of one attempt to fetch a JWKS"),
    metric(Counter, "authmesh.keys.changes", "{key}")
        .attributes(&[enumerated("change", &["added", "removed", "refused"])])
        .meaning("Signing keys that a new JWKS added or removed, or that reused a `kid`")
        .alarm("`refused` is above 0: an issuer has reused a `kid`"),
    metric(Counter, "authmesh.keys.skipped", "{key}").meaning("Unusable keys in fetched JWKS documents"),
    metric(Gauge, "authmesh.keys.generation", "{generation}")
        .attributes(&[ISSUER])
        .meaning("Cluster-wide generation number of the issuer's JWKS, or 0 if the node has no JWKS")
        .alarm("nodes differ for more than a minute"),
    metric(Gauge, "authmesh.keys.age", "s")
        .attributes(&[ISSUER])
        .meaning("Time since the issuer's JWKS was fetched"),
    metric(Gauge, "authmesh.keys.trusted", "s")
        .attributes(&[ISSUER])
        .meaning("Remaining time for which the issuer's signing keys are trusted if the issuer stays unavailable")
        .alarm("below an hour: at 0, the issuer's tokens get 503"),
    metric(Gauge, "authmesh.keys.circuit_open", "{issuer}")
        .attributes(&[ISSUER])
        .meaning("1 while the circuit breaker for an issuer's JWKS is open, so that only probe requests are sent")
        .alarm("1 for several minutes"),
    metric(Counter, "authmesh.issuers", "{issuer}")
        .attributes(&[enumerated("event", &["learned", "refused", "failed", "evicted"])])
        .meaning("Issuers learned from tokens, by event")
        .alarm("`refused` or `evicted` grows: someone sends tokens with made-up issuers, or a limit is too low"),
    metric(Counter, "authmesh.upstream.calls", "{call}")
        .attributes(&[enumerated("result", &["active", "inactive", "failed", "not_asked"])])
        .meaning("Introspection and userinfo requests to providers. `not_asked`: the request was not sent because of a limit")
        .alarm("`failed` or `not_asked` grows"),
    metric(Histogram, "authmesh.upstream.duration", "s")
        .attributes(&[
            described("issuer", &[], "the configured issuer"),
            enumerated("result", &["active", "inactive", "failed"]),
            PROVIDER_ERROR_TYPE,
        ])
        .meaning("Duration of introspection and userinfo requests")
        .alarm("the 99th percentile approaches the soft timeout, after which stale results are served"),
    metric(Counter, "authmesh.upstream.refreshes", "{refresh}")
        .meaning("Cached provider responses that were refreshed before they expired"),
    metric(Gauge, "authmesh.upstream.open", "{issuer}")
        .attributes(&[described("issuer", &[], "the configured issuer")])
        .meaning("1 while the circuit breaker for a provider is open, so that only probe requests are sent")
        .alarm("1 for several minutes"),
    metric(Counter, "authmesh.rechecks", "{recheck}")
        .attributes(&[enumerated("result", &["active", "inactive", "unsupported", "failed"])])
        .meaning("Rechecks of signed tokens, including those that a cached response answered. `unsupported`: the provider \
             cannot check the token. `failed`: no usable response arrived within `hard_timeout`")
        .alarm("most results are `failed` for ten minutes: disabled users keep their access"),
    metric(Gauge, "authmesh.recheck.lag", "s")
        .attributes(&[described("issuer", &[], "the configured issuer")])
        .meaning("How far behind the rechecks are: the longest time by which the recheck of a recently accepted token was overdue")
        .alarm("keeps growing: the provider is unavailable, or cannot keep up"),
    metric(Counter, "authmesh.statements", "{statement}")
        .attributes(&[enumerated("direction", &["made", "applied", "heard", "lost"])])
        .meaning("Revocations and cache invalidations. `made`: created on this node. `applied`: read from the revocation \
             log. `heard`: received by gossip first. `lost`: how often this node gave up on missing ones")
        .alarm("`lost` is above 0: a node crashed before other nodes received its last revocation or invalidation"),
    metric(Histogram, "authmesh.commit.duration", "s")
        .attributes(&[enumerated("kind", &["mark", "drop"])])
        .meaning("Time until a revocation or cache invalidation is committed")
        .alarm("the 99th percentile approaches 2 s, after which receipts report `unconfirmed`"),
    metric(Gauge, "authmesh.commit.failing", "s")
        .meaning("Time for which commits have been failing although Redis responds, or 0")
        .alarm("above 0: other nodes may accept tokens that were revoked on this node"),
    metric(Histogram, "authmesh.propagation.duration", "s")
        .attributes(&[enumerated("kind", &["mark", "drop"])])
        .meaning("Time until every other node has confirmed a revocation or cache invalidation. Measured only with gossip, \
             and only while a caller waits")
        .alarm("the 99th percentile exceeds your target"),
    metric(UpDownCounter, "authmesh.marks", "{mark}")
        .meaning("Active revocations")
        .alarm("it approaches the limit (1,000,000 by default), at which `revoke` fails"),
    metric(UpDownCounter, "authmesh.cache.invalidated_tags", "{tag}")
        .meaning("Cache tags and namespaces that were invalidated within about a day")
        .alarm("it approaches the limit (1,000,000 by default), at which a new tag clears its namespace"),
    metric(Counter, "authmesh.logouts", "{token}")
        .attributes(&[enumerated("outcome", &["committed", "unconfirmed", "refused", "failed"])])
        .meaning("Back-channel logout tokens received from issuers")
        .alarm("`failed` grows: sessions were not revoked"),
    metric(Counter, "authmesh.logouts_without_session", "{token}")
        .meaning("Back-channel logouts of a single session from issuers whose access tokens have no session ID")
        .alarm("it grows: these logouts revoke no token, and the log says what to change"),
    metric(Counter, "authmesh.tokens.calls", "{call}")
        .attributes(&[
            enumerated("operation", &["create", "consume", "refresh", "end", "sign"]),
            described(
                "kind",
                &["api-key", "session", "link", "code", "access-token", "one", "all"],
                "`one` and `all` apply to `end`",
            ),
            enumerated("result", &["ok", "refused", "too_many", "invalid", "unavailable"]),
        ])
        .meaning("Calls that change token records or sign tokens, by result. API key verifications are counted in \
             `authmesh.verify.answers`")
        .alarm("`unavailable` grows: the database or the cluster is unavailable"),
    metric(Histogram, "authmesh.tokens.database.duration", "s")
        .attributes(&[
            enumerated("operation", &["insert", "get", "list", "page", "swap", "end", "touch", "sweep", "now"]),
            described("error.type", &["unavailable", "refused", "table"], "failures only"),
        ])
        .meaning("Duration of SQL statements for token records, including the wait for a connection")
        .alarm("the 99th percentile exceeds what your callers accept, or the share of statements with `error.type` grows"),
    metric(Counter, "authmesh.tokens.copied", "{token}")
        .meaning("Refresh tokens that were reused too long after their exchange. Their sessions were revoked")
        .alarm("it grows: refresh tokens were stolen, or a client reuses old tokens"),
    metric(Gauge, "authmesh.tokens.signing_key.age", "s")
        .meaning("Time for which the current signing key has been in use. Absent until the keys are loaded")
        .alarm("above 2,764,800 (32 days): no node is rotating the key"),
    metric(Counter, "authmesh.tokens.swept", "{record}").meaning("Old token records that this node deleted"),
    metric(Gauge, "authmesh.problems", "{problem}")
        .attributes(&[described("kind", &[], "the kind of problem")])
        .meaning("Number of current problems of the node, up to 16 of each kind. `authmesh status` shows their causes")
        .alarm("above 0 for five minutes"),
    metric(Gauge, "authmesh.coherent", "{node}")
        .meaning("1 while the node is coherent, which means that it can prove that it has every revocation")
        .alarm("0 for more than a few seconds"),
    metric(Gauge, "authmesh.blind", "s")
        .meaning("Time for which the node has been blind (not coherent)")
        .alarm("above 15: on routes that allow it, the node may accept tokens that were revoked while it was blind"),
    metric(Gauge, "authmesh.revocations.loaded", "{node}")
        .meaning("1 once the node has loaded the cluster's revocations")
        .alarm("0 for longer than a normal startup: Redis is unavailable, or rejects the node"),
    metric(Gauge, "authmesh.clock.offset", "s")
        .meaning("Offset of the node's clock from the Redis clock. Positive if the node's clock is ahead")
        .alarm("5 or more in either direction: synchronize the clocks with NTP"),
    // `suspect`: a pub/sub message was lost or very late. `adopted`: it has switched to a new epoch of a log.
    metric(Counter, "authmesh.channel.events", "{event}")
        .attributes(&[enumerated("event", &["suspect", "adopted", "lost_writes", "soiled"])])
        .meaning("Repairs after lost pub/sub messages or lost writes. `soiled`: a log may have lacked \
             invalidations, so its channel's whole L2 was invalidated")
        .alarm("`lost_writes` grows: Redis has lost acknowledged writes"),
    metric(Counter, "authmesh.unopened", "{value}")
        .meaning("Values in Redis that could not be decrypted")
        .alarm("above 0: another application writes to these Redis keys, or the nodes have different key rings"),
    metric(Counter, "authmesh.bells.malformed", "{bell}")
        .meaning("Invalid pub/sub messages from Redis")
        .alarm("above 0 outside of a rolling upgrade"),
    metric(Counter, "authmesh.snapshot.failures", "{snapshot}")
        .meaning("Failed writes of the revocation snapshot")
        .alarm("above 0: the disk is full or read-only"),
    metric(Counter, "authmesh.observer.rounds", "{round}")
        .meaning("Rounds of the consistency check")
        .alarm("it stops growing although the check is enabled"),
    metric(Counter, "authmesh.observer.in_flight", "{difference}")
        .meaning("Temporary differences that disappeared within the time that an update may take to propagate"),
    metric(Counter, "authmesh.inconsistencies", "{difference}")
        .attributes(&[enumerated("kind", &["marks", "level2", "table", "peer_marks", "peer_value"])])
        .meaning("Persistent inconsistencies between the L1 cache, Redis and other nodes")
        .alarm("above 0"),
    metric(Gauge, "authmesh.inconsistency.age", "s")
        .meaning("Age of the oldest inconsistency that the last check found")
        .alarm("above 0"),
    metric(Counter, "authmesh.gossip.datagrams", "{datagram}")
        .attributes(&[enumerated(
            "result",
            &["sent", "taken", "unopened", "replayed", "limited", "malformed", "challenged", "dropped"],
        )])
        .meaning("Gossip datagrams")
        .alarm("`unopened`, `replayed` or `malformed` grows: another application sends to the gossip port, or the nodes \
             have different key rings"),
    metric(Counter, "authmesh.gossip.io", "By")
        .attributes(&[enumerated("direction", &["sent", "received"])])
        .meaning("Bytes sent and received by gossip"),
    metric(Counter, "authmesh.gossip.streams", "{stream}")
        .attributes(&[enumerated("direction", &["opened", "taken"])])
        .meaning("Gossip TCP connections. `opened`: outgoing. `taken`: incoming"),
    metric(Histogram, "authmesh.gossip.exchange.duration", "s")
        .attributes(&[enumerated("transport", &["datagram", "stream"]), CLUSTER_ERROR_TYPE])
        .meaning("Duration of requests to other nodes"),
    metric(Counter, "authmesh.gossip.malformed", "{message}")
        .meaning("Invalid gossip messages from other nodes")
        .alarm("above 0 outside of a rolling upgrade"),
    metric(Gauge, "authmesh.gossip.members", "{member}")
        .meaning("Other nodes in this node's member list")
        .alarm("nodes differ for more than a minute"),
    metric(Gauge, "authmesh.gossip.found", "{member}")
        .meaning("Other nodes that respond to gossip")
        .alarm("less than `authmesh.gossip.members`: a node is down or unreachable"),
    metric(Gauge, "authmesh.gossip.waits_for", "{member}")
        .meaning("Other nodes that have not yet added this node to their member list")
        .alarm("above 0 for a minute: this node is blind until those nodes add it, leave, or are forgotten"),
    metric(Gauge, "authmesh.gossip.evidence.age", "s")
        .meaning("Age of the oldest coherence proof from another node"),
    metric(Gauge, "authmesh.gossip.redis_proof.age", "s")
        .meaning("Age of the newest coherence proof that any node obtained from Redis")
        .alarm("it approaches an hour: gossip alone keeps a node coherent for at most that long"),
    metric(Gauge, "authmesh.gossip.ring", "{statement}").meaning("Recent revocations and cache invalidations kept to repair other nodes"),
    metric(Gauge, "authmesh.gossip.unpositioned", "{statement}")
        .meaning("Revocations and cache invalidations that are not yet in Redis")
        .alarm("it grows: Redis is not accepting writes"),
    metric(Gauge, "authmesh.gossip.lease_by_redis", "{node}").meaning("1 while Redis proves that the node has every revocation"),
    metric(Gauge, "authmesh.gossip.lease_by_gossip", "{node}").meaning("1 while gossip proves that the node has every revocation"),
];
