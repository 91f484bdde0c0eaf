//! Settings of the node itself: its identity, listeners, cluster and memory.
//!
//! The doc comments in `settings!` are shown to users. The module `declare` describes the syntax.

use std::net::SocketAddr;

use authmesh_gossip::GossipConfig;
use authmesh_redis::RedisConfig;

use super::*;
use crate::config::base::rules::{backends, identity};
use crate::config::engine::value::WhenBlind;
use crate::config::settings::fields::{CacheMemory, Client};

const NAME: ValueKind = text(
    "a name of 1 to 64 letters, digits, \".\", \"_\" and \"-\"",
    rules::node_name,
);
const HEADER: ValueKind = text("a header name, or \"\" to disable the header,", rules::header_name);

settings! {
    /// The identity of this node and of its cluster.
    pub struct Cluster in "cluster" {
        /// Name of the cluster. Nodes with the same cluster name and the same key ring form one cluster.
        pub name: String = Fixed("authmesh"),
            text("a name of 1 to 64 lower-case letters, digits and \"-\"", rules::cluster_name);
        /// Name of this node in logs, metrics and receipts.
        pub node: String = Computed {
            description: "the host name, or \"node\" if the host name is unknown",
            example: "node-1",
            value: |context| context.host_name.to_owned(),
        }, NAME;
        /// Whether every node in the cluster has a unique name, as the pods of a StatefulSet do. If true, a node that
        /// restarts at a new address replaces its previous instance, and the other nodes stop waiting for that
        /// instance.
        pub unique_names: bool = Fixed("false"), ValueKind::Bool;
        /// Whether this cluster is already in operation. If true, a starting node stays unready and returns 503 until
        /// Redis or another node supplies the revocations, even during an outage. However, a node with
        /// revocations in its snapshot on disk does not wait if Redis is empty or not configured. If not set, a node
        /// without a snapshot reads a file that earlier runs left in ~/.local/state/authmesh. The node waits if that
        /// file says that Redis had revocations. A snapshot in that directory ends neither wait.
        pub existing: Option<bool> = Unset { example: "true" }, ValueKind::Bool;
        /// File with the key ring, which encrypts all data that leaves the process. All nodes need the same key ring.
        /// Create it with `authmesh keyring generate`. The file is reloaded when it changes and on SIGHUP. If not set,
        /// the node generates its own keys, which is sufficient only for a standalone node.
        pub key_ring_file: Option<PathBuf> = Unset { example: "/run/secrets/authmesh-keyring" }, ValueKind::File;
        /// What a node does while it is blind, that is, while it cannot prove that it has every revocation (for
        /// example, when it is cut off from Redis and from the other nodes). "serve" keeps serving requests. "serve 5m"
        /// keeps serving for 5 minutes and then returns 503. "deny" returns 503 immediately. In every mode, the node
        /// rejects the tokens that it knows are revoked. Routes can override this setting.
        pub when_blind: WhenBlind = Fixed("serve"), ValueKind::WhenBlind;
    }
}

settings! {
    /// The listener for forward-auth requests from your proxies. It also serves health checks and metrics.
    pub struct Server in "server" {
        /// Address on which the node accepts requests from proxies. Do not expose it to end users.
        pub listen: SocketAddr = Fixed("127.0.0.1:8400"), ValueKind::Address { allow_off: false };
        /// Name of another header that may carry the token, such as Cf-Access-Jwt-Assertion or X-API-Key. The
        /// Authorization header is still read. Configure your proxy to send this header to authmesh.
        pub token_header: Option<String> = Unset { example: "X-Amzn-Oidc-Accesstoken" },
            text("a header name", rules::token_header);
        /// Name of a cookie that may carry the token instead of the Authorization header. If not set, cookies are
        /// ignored. A site that uses the cookie needs protection against cross-site request forgery (CSRF).
        pub cookie: Option<String> = Unset { example: "auth_token" }, text("a cookie name", rules::cookie_name);
        /// Whether a token in the Authorization header takes precedence over the cookie, which browsers send
        /// automatically. If false, a request that carries valid tokens of two different users is rejected.
        pub header_first: bool = Fixed("false"), ValueKind::Bool;
        /// Whether a WebSocket handshake may carry the token in Sec-WebSocket-Protocol, after the subprotocol "bearer".
        /// Browsers cannot set the Authorization header on a WebSocket.
        pub websocket_subprotocol: bool = Fixed("false"), ValueKind::Bool;
        /// Whether your services treat paths as case-insensitive, as Express, ASP.NET and IIS do. If true, /ADMIN
        /// matches the route for /admin. If false, paths match only in their exact case. If not set, the node
        /// looks up the route twice, with and without regard to case. If it finds two different routes, the token must
        /// satisfy both.
        pub ignore_path_case: Option<bool> = Unset { example: "true" }, ValueKind::Bool;
        /// Clients that may introspect tokens (POST /introspect, RFC 7662) and revoke them (POST /revoke, RFC 7009). An
        /// entry names a client and the audience of its tokens: "billing=https://app.example.com", or just "billing" if
        /// the audience equals the name. `authmesh client-secret billing` prints the client's secret. If the list is
        /// empty, both endpoints are disabled.
        pub clients: Vec<Client> = Fixed(""), list("clients", 0, 64, identity::client);
        /// Services that use the package for Python, Node.js or Go. They may receive the stream of revocations, and
        /// have the node verify tokens for their audience. Write an entry as in server.clients.
        /// `authmesh client-secret orders-api --follower` prints a follower's secret.
        pub followers: Vec<Client> = Fixed(""), list("services", 0, 64, identity::client);
        /// Names of followers that may sign users out: by token, session or subject, at the issuers that accept the
        /// follower's audience.
        pub followers_may_sign_out: Vec<String> = Fixed(""), list("names of services", 0, 64, identity::client_name);
        /// Whether responses include X-Authmesh-* headers with the outcome, the age of the verdict, the issuer and the
        /// key generation.
        pub explain: bool = Fixed("false"), ValueKind::Bool;
        /// Claims to pass to your service in headers. "roles" sends the claim in X-Auth-Roles, and
        /// "roles=X-Auth-Request-Groups" sends it in the named header. Define the claim names in issuers[].claims. The
        /// proxy must overwrite these headers, as it does the identity headers.
        pub claim_headers: Vec<String> = Fixed(""), list("names of claims", 0, 32, identity::claim_header);
        /// How long in-flight requests may take to finish during a shutdown.
        pub drain: Duration = Fixed("5s"), seconds(0, 600);
        /// Maximum number of connections. The process's limit on open files can lower it. On a connection above the
        /// limit, a request waits for up to 1 s and then gets 503. /livez, /readyz and /metrics still respond.
        pub max_connections: usize = Fixed("10000"), count(1, 1_000_000);
        /// Timeout for a request, from its first byte to the response.
        pub request_timeout: Duration = Fixed("10s"), millis(100, 300_000);
        /// Names of the identity headers.
        pub headers: Headers;
    }
}

settings! {
    /// Names of the identity headers in responses. The node always sends every header, so that a client cannot pass its
    /// own value through the proxy. A header is empty if the token lacks the claim. Set a name to "" to disable that
    /// header.
    pub struct Headers in "server.headers" {
        /// Header for the subject (sub).
        pub subject: Option<String> = Fixed("X-Auth-Subject"), HEADER;
        /// Header for the issuer (iss).
        pub issuer: Option<String> = Fixed("X-Auth-Issuer"), HEADER;
        /// Header for the client ID (client_id or azp).
        pub client: Option<String> = Fixed("X-Auth-Client"), HEADER;
        /// Header for the scopes, separated by spaces.
        pub scopes: Option<String> = Fixed("X-Auth-Scopes"), HEADER;
        /// Header for the session ID (sid).
        pub session: Option<String> = Fixed("X-Auth-Session"), HEADER;
        /// Header for the email address (email). The provider may not have verified the address. To reject such tokens,
        /// add "/email_verified=true" to the issuer's claim_rules.
        pub email: Option<String> = Fixed("X-Auth-Email"), HEADER;
        /// Header for the expiry time (exp).
        pub expires: Option<String> = Fixed("X-Auth-Expires"), HEADER;
    }
}

settings! {
    /// TLS for the listeners that serve HTTP and gRPC. They use plain HTTP unless cert_file is set. Gossip is always
    /// encrypted with the key ring.
    pub struct Tls in "tls" {
        /// PEM file with the node's certificate, followed by any intermediate certificates. The certificate and its key
        /// are reloaded when their files change, and on SIGHUP.
        pub cert_file: PathBuf = Unset { example: "/run/secrets/authmesh-tls/tls.crt" }, ValueKind::File;
        /// PEM file with the certificate's private key, which must not be encrypted.
        pub key_file: PathBuf = Unset { example: "/run/secrets/authmesh-tls/tls.key" }, ValueKind::File;
        /// The listeners that use TLS, by the names of their sections: server, admin, logout, cache_api and tokens.
        pub listeners: Vec<String> = Fixed("server,admin,logout,cache_api,tokens"),
            list("names of listeners", 1, 5, rules::listener);
        /// How long before the certificate expires the node reports a problem. Lower it for short-lived certificates.
        pub expiry_warning: Duration = Fixed("14d"), seconds(0, 365 * 24 * HOUR);
    }
}

settings! {
    /// Sender-constrained tokens, which are bound to the client's key (DPoP, RFC 9449) or certificate (mutual TLS, RFC
    /// 8705). These tokens are verified and cached like any other token, but every request also needs a proof of
    /// possession.
    pub struct Possession in "possession" {
        /// Whether key-bound tokens are accepted with a DPoP proof. They are never accepted as bearer tokens.
        pub dpop: bool = Fixed("true"), ValueKind::Bool;
        /// Maximum age of a DPoP proof. Each node accepts a proof only once.
        pub window: Duration = Fixed("60s"), seconds(1, 300);
        /// Whether DPoP proofs must contain a nonce issued by this cluster, which prevents creating proofs in advance.
        /// A client must then repeat its first request with the nonce.
        pub require_nonce: bool = Fixed("false"), ValueKind::Bool;
        /// How often the nonce changes. The previous nonce is accepted for one more period. Use the same value on all
        /// nodes.
        pub nonce_lifetime: Duration = Fixed("60s"), seconds(10, HOUR);
        /// Public origins of the services behind your proxies, such as "https://api.example.com". Proofs for any other
        /// origin are rejected, regardless of the scheme and port that the proxy reports. If the list is empty, the
        /// node uses the origin that the proxy reports, so the proxy must not forward a forged Host header.
        pub origins: Vec<String> = Fixed(""), list("URLs", 0, 16, rules::origin);
        /// Header in which the proxy sends the client certificate. The supported formats are RFC 9440, percent-encoded
        /// PEM (nginx's $ssl_client_escaped_cert) and Envoy's X-Forwarded-Client-Cert. The proxy must always overwrite
        /// this header. If not set, certificate-bound tokens are rejected.
        pub client_cert_header: Option<String> = Unset { example: "X-Client-Cert" },
            text("a header name", rules::certificate_header);
    }
}

settings! {
    /// The admin API, for revocations, statistics and health. The API is disabled unless it has a credential. Set the
    /// credential with token_file or AUTHMESH_ADMIN_TOKEN, never in the configuration file. If you set none and listen
    /// is a loopback address, a node that uses a state directory (such as /var/lib/authmesh) generates a credential
    /// there. The CLI on the same machine finds that credential automatically.
    pub struct Admin in "admin" {
        /// Address of the admin API. Keep it on loopback, or enable TLS with tls.cert_file.
        pub listen: Option<SocketAddr> = Fixed("127.0.0.1:8500"), ValueKind::Address { allow_off: true };
        /// File that contains only the admin credential: 16 to 4096 visible ASCII characters. Surrounding whitespace is
        /// ignored. The file is reloaded when it changes.
        pub token_file: Option<PathBuf> = Unset { example: "/run/secrets/authmesh-admin-token" }, ValueKind::File;
        /// The admin credential itself. It takes precedence over token_file.
        // `load::build` puts the content of token_file here.
        pub token: Option<Secret> = Unset { example: "" }, ValueKind::Secret { min_bytes: Secret::MIN_BYTES };
        /// File with additional credentials, one per line, in the form NAME:ROLE:CREDENTIAL. The roles are read
        /// (read-only), revoke (may also revoke tokens) and admin (full access). The name is recorded in revocations
        /// and in the audit trail. The file is reloaded when it changes, so a removed operator loses access within
        /// seconds.
        pub operators_file: Option<PathBuf> = Unset { example: "/run/secrets/authmesh-operators" }, ValueKind::File;
        /// The entries of operators_file, separated by commas. They take precedence over the file.
        pub operators: Option<Secret> = Unset { example: "" }, ValueKind::Secret { min_bytes: Secret::MIN_BYTES };
    }
}

settings! {
    /// The listener that receives logout tokens from providers at /backchannel-logout (OpenID Connect Back-Channel
    /// Logout 1.0). It is disabled unless listen is set. It accepts logout tokens only from issuers that have
    /// logout.client_ids. Allow only your providers to reach it.
    pub struct Logout in "logout" {
        /// Address on which the node receives logout tokens. Providers need HTTPS, so set tls.cert_file or put a
        /// TLS proxy in front of it.
        pub listen: Option<SocketAddr> = Fixed(""), ValueKind::Address { allow_off: true };
        /// Maximum number of connections. Additional connections wait to be accepted.
        pub max_connections: usize = Fixed("256"), count(1, 10_000);
        /// Maximum number of concurrent logout requests. Additional requests get 429.
        pub max_concurrent: usize = Fixed("64"), count(1, 10_000);
        /// Rate limit for logout requests, as an average per second. Requests above the limit get 429.
        pub per_second: u32 = Fixed("100"), count(1, 100_000);
        /// Maximum number of logout requests in a burst after an idle period.
        pub burst: u32 = Fixed("200"), count(1, 100_000);
    }
}

settings! {
    /// Redis joins nodes into a cluster. It holds the revocation log, so a revocation on one node applies on all nodes.
    /// It also holds the L2 cache, so one node calls the provider on behalf of all nodes (single-flight). Without url
    /// and without gossip, each node is standalone. `authmesh doctor` checks your Redis.
    pub struct Redis in "redis" {
        /// Address of Redis: redis://HOST:PORT, or rediss://HOST:PORT for TLS. For Redis Cluster, list several servers;
        /// the rest are discovered automatically. With sentinel_primary, list the Sentinels. Redis 7.0 or Valkey 7.2 is
        /// the minimum version.
        pub url: Vec<String> = Unset { example: "rediss://redis.example.com:6379" },
            list("URLs", 0, 16, backends::redis_url);
        /// Name of the ACL user. If not set, the node connects as the Redis user "default".
        pub username: Option<String> = Unset { example: "authmesh" }, text("a user name", backends::redis_username);
        /// File that contains only the password, at most 4,096 bytes. A trailing line break is ignored. The file is
        /// read for each new connection, so you can change the password without a restart.
        pub password_file: Option<PathBuf> = Unset { example: "/run/secrets/authmesh-redis-password" }, ValueKind::File;
        /// The password itself. It takes precedence over password_file. Surrounding quotation marks are removed, so use
        /// password_file if they are part of the password.
        pub password: Option<Secret> = Unset { example: "" }, ValueKind::Password;
        /// Name of the primary in Redis Sentinel, as in `sentinel monitor`. If it is set, url lists the Sentinels. The
        /// TLS settings apply to both the Sentinels and Redis.
        pub sentinel_primary: Option<String> = Unset { example: "mymaster" },
            text("the name of a primary", backends::sentinel_primary);
        /// Name of the ACL user at the Sentinels. If not set, the node connects as their user "default".
        pub sentinel_username: Option<String> = Unset { example: "authmesh" },
            text("a user name", backends::redis_username);
        /// Like password_file, for the Sentinels. They never get the password of Redis.
        pub sentinel_password_file: Option<PathBuf> = Unset { example: "/run/secrets/authmesh-sentinel-password" },
            ValueKind::File;
        /// The password of the Sentinels itself. It takes precedence over sentinel_password_file.
        pub sentinel_password: Option<Secret> = Unset { example: "" }, ValueKind::Password;
        /// PEM file with the root certificates for Redis. They replace the system's root certificates. The file is read
        /// for each new connection.
        pub ca_file: Option<PathBuf> = Unset { example: "/etc/ssl/redis-ca.pem" }, ValueKind::File;
        /// PEM file with the client certificate for Redis (mutual TLS). It requires client_key_file. Both files are
        /// read for each new connection.
        pub client_cert_file: Option<PathBuf> = Unset { example: "/run/secrets/authmesh-redis.crt" }, ValueKind::File;
        /// PEM file with the private key for client_cert_file.
        pub client_key_file: Option<PathBuf> = Unset { example: "/run/secrets/authmesh-redis.key" }, ValueKind::File;
        /// Prefix of all Redis keys. Use the same value on all nodes. Clusters with different names can share a prefix.
        pub prefix: String = Fixed("authmesh"), NAME;
        /// Timeout for connecting to Redis, including the TLS handshake and the initial check of the server.
        pub connect_timeout: Duration = Fixed("1s"),
            ValueKind::Duration { min: *RedisConfig::TIMEOUTS.start(), max: *RedisConfig::TIMEOUTS.end() };
        /// Timeout for a response from Redis. If `url` is set, it must be at least 200 ms.
        pub response_timeout: Duration = Fixed("1s"),
            ValueKind::Duration { min: *RedisConfig::TIMEOUTS.start(), max: *RedisConfig::TIMEOUTS.end() };
        /// Number of entries kept in the revocation log of each of the 64 channels. A node that falls further behind
        /// reloads the revocations from the revocation table. An entry takes about 280 bytes in Redis.
        pub log_entries: usize = Fixed("4096"),
            count(*RedisConfig::LOG_ENTRIES.start() as u64, *RedisConfig::LOG_ENTRIES.end() as u64);
    }
}

settings! {
    /// SWIM gossip connects the nodes directly. With gossip, the nodes remain one cluster during a Redis outage, and
    /// can form a cluster without Redis. Gossip is disabled unless bind is set. It uses one port, which must be open
    /// for both UDP and TCP between all nodes.
    pub struct Gossip in "gossip" {
        /// Address on which this node sends and receives gossip, over both UDP and TCP. If it is not set or is "",
        /// gossip is disabled.
        pub bind: SocketAddr = Unset { example: "0.0.0.0:7946" }, ValueKind::Address { allow_off: true };
        /// Address at which other nodes reach this node, if it differs from bind. Port 0 means the port of bind. If not
        /// set, the node advertises the local address that it would use to contact a seed.
        pub advertise: Option<SocketAddr> = Unset { example: "10.0.0.7:7946" }, ValueKind::Address { allow_off: true };
        /// Addresses of other nodes, each as HOST:PORT. The node uses every address that a host name resolves to, so
        /// you can list a headless Service. It repeats the DNS lookup while it has found only a few nodes. The list may
        /// include this node. With Redis, seeds are optional, because nodes discover each other through Redis.
        pub seeds: Vec<String> = Fixed(""),
            list("host names or addresses with a port", 0, GossipConfig::MAX_SEEDS, backends::gossip_seed);
        /// Number of nodes that form the initial cluster, including this node. It applies only without Redis. No node
        /// is coherent until this many nodes have found each other. More nodes can join later. Use the same value on
        /// all nodes.
        pub expect: Option<usize> = Unset { example: "3" }, count(1, 1024);
        /// How often this node probes another node. A shorter period detects failed nodes sooner but sends more
        /// packets.
        pub probe_period: Duration = Fixed("1s"),
            ValueKind::Duration { min: *GossipConfig::PROBE_PERIODS.start(), max: *GossipConfig::PROBE_PERIODS.end() };
        /// Timeout for a direct probe. After the timeout, other nodes probe the target indirectly for the rest of the
        /// period. It must be less than probe_period.
        pub probe_rtt: Duration = Fixed("300ms"),
            ValueKind::Duration {
                min: GossipConfig::MIN_PROBE_RTT,
                max: GossipConfig::PROBE_PERIODS.end().saturating_sub(Duration::from_millis(1)),
            };
        /// How long a suspected node has to respond before it is declared dead. It must be at least probe_period.
        pub suspicion: Duration = Fixed("3s"),
            ValueKind::Duration { min: *GossipConfig::PROBE_PERIODS.start(), max: GossipConfig::MAX_SUSPICION };
    }
}

settings! {
    /// Storage of revocations on disk.
    pub struct Revocations in "revocations" {
        /// File in which this node stores a snapshot of all revocations, encrypted with the key ring. The node restores
        /// the snapshot when it starts, so revocations survive even if Redis was emptied while no node was running.
        /// Every node needs its own file. The file is written 1 s after a change, or within 30 s if there are very many
        /// revocations. Without Redis, the node that receives a revocation request writes the file before it responds.
        /// If not set, the node uses its state directory, if it has one: `serve --state-dir`, systemd's
        /// STATE_DIRECTORY, or a volume mounted at /var/lib/authmesh. Otherwise, a node without Redis and gossip uses a
        /// folder in ~/.local/state/authmesh. Without cluster.key_ring_file, the node creates key-ring.toml beside the
        /// snapshot.
        pub snapshot: Option<PathBuf> = Unset { example: "/var/lib/authmesh/marks" }, ValueKind::OutputFile;
    }
}

settings! {
    /// Size and age limits for L1, the in-process cache. L1 holds verdicts (the cached results of verifying tokens) and
    /// entries of your own data.
    pub struct Cache in "cache" {
        /// One memory limit for verdicts and all other entries together. It replaces verdict_bytes and entry_bytes. The
        /// cache keeps the most frequently used entries of either kind. "auto" is a quarter of the container's memory.
        /// If the container's memory is nearly exhausted, the node empties the cache and halves its size.
        pub memory: Option<CacheMemory> = Unset { example: "auto" }, text("\"auto\" or a size", rules::cache_memory);
        /// Memory limit for verdicts, including their claims and overhead. docs/benchmarks.md has the size of a
        /// verdict.
        pub verdict_bytes: u64 = Fixed("64MiB"), size(MIB, 64 * GIB);
        /// Memory limit for all entries other than verdicts.
        pub entry_bytes: u64 = Fixed("64MiB"), size(MIB, 64 * GIB);
        /// Maximum length of a token. Longer tokens are rejected before any other check. Regardless of this setting, a
        /// JWT is limited to 256KiB, and /introspect and /revoke accept at most 64KiB.
        pub max_token_bytes: usize = Fixed("16KiB"), size(KIB, MIB);
        /// How long a verdict is used before the token's signature is verified again. Revocations, expiry (exp) and key
        /// changes always take effect immediately. If not set, nodes use 5m, and followers keep a signed token until
        /// it expires.
        pub max_verdict_age: Option<Duration> = Unset { example: "5m" }, seconds(1, 24 * HOUR);
    }
}

settings! {
    /// The cache API, which lets services in any language cache their own data over HTTP. It is disabled unless both
    /// listen and a credential are set. Set the credential with token_file or AUTHMESH_CACHE_API_TOKEN.
    pub struct CacheApi in "cache_api" {
        /// Address of the cache API. Keep it on your private network.
        pub listen: Option<SocketAddr> = Fixed(""), ValueKind::Address { allow_off: true };
        /// File that contains only the credential: 16 to 4096 visible ASCII characters. Surrounding whitespace is
        /// ignored. The file is reloaded when it changes.
        pub token_file: Option<PathBuf> = Unset { example: "/run/secrets/authmesh-cache-token" }, ValueKind::File;
        /// The credential itself. It takes precedence over token_file.
        // `load::build` puts the content of token_file here.
        pub token: Option<Secret> = Unset { example: "" }, ValueKind::Secret { min_bytes: Secret::MIN_BYTES };
    }
}
