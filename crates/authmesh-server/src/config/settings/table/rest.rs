//! Settings of routes, logging, the audit trail, telemetry and dangerous options.
//!
//! The doc comments in `settings!` are shown to users. The module `declare` describes the syntax. Roles use
//! `rules::audience`, because they have the same syntax.

use super::*;
use crate::config::base::rules::{conditions, identity, telemetry};
use crate::config::engine::value::WhenBlind;
use crate::config::settings::fields::{Access, Level, LogFormat};

const SCOPES: ValueKind = list("scopes", 0, 64, rules::scope);
const ROLES: ValueKind = list("roles", 0, 64, rules::audience);

settings! {
    /// Access rules by host, path and method. The first route that matches a request applies. If no route matches, any
    /// valid token is accepted.
    pub struct Route in "routes[]" {
        /// Exact host name, in lower case and without a port. If not set, the route applies to all hosts.
        pub host: Option<String> = Unset { example: "api.example.com" }, text("a host name", conditions::host);
        /// Path prefix, matched by whole segments: "/admin" matches /admin and /admin/users, but not /administrator.
        /// "/admin/" also matches /admin, unless another route has the path "/admin".
        pub path: String = Required {
            why: "set the prefix of the paths that this route covers, such as \"/admin\", or \"/\" for all.",
            unless: None,
            example: "/admin",
        }, text("a path", conditions::path);
        /// HTTP methods that this route matches. An empty list, "*" and "ANY" match all methods. GET includes HEAD,
        /// unless another route lists HEAD for the same path.
        pub methods: Vec<String> = Fixed(""), list("methods", 0, 32, conditions::method);
        /// "authenticated" requires a valid token. "public" accepts all requests and ignores tokens.
        pub access: Access = Fixed("authenticated"), ValueKind::OneOf(Access::KEYWORDS);
        /// The token must have all of these scopes.
        pub scopes: Vec<String> = Fixed(""), SCOPES;
        /// The token must have at least one of these scopes.
        pub any_scope: Vec<String> = Fixed(""), SCOPES;
        /// The token must have all of these scopes. It is the same as the setting `scopes`, under the Rust SDK's name.
        pub scopes_all: Vec<String> = Fixed(""), SCOPES;
        /// The token must have at least one of these scopes. This is the Rust SDK's name for any_scope.
        pub scopes_any: Vec<String> = Fixed(""), SCOPES;
        /// The token must have all of these roles. Roles are read from the claim that issuers[].claims or the preset
        /// defines as "roles". By default, that is the token's "roles" claim.
        pub roles_all: Vec<String> = Fixed(""), ROLES;
        /// The token must have at least one of these roles.
        pub roles_any: Vec<String> = Fixed(""), ROLES;
        /// Required values of claims that are defined in issuers[].claims, such as "tenant=acme". If you list several
        /// values for one claim, any of them matches. If you list several claims, all of them must match.
        pub claims: Vec<String> = Fixed(""), list("claims, each \"name=value\",", 0, 64, identity::required_claim);
        /// Whether this route returns 503 while the node is blind, like when_blind = "deny". A sensitive route also
        /// never uses stale responses from the provider.
        pub sensitive: bool = Fixed("false"), ValueKind::Bool;
        /// What a node does on this route while it is blind, that is, while it cannot prove that it has every
        /// revocation. It overrides cluster.when_blind and takes the same values.
        pub when_blind: WhenBlind = Computed {
            description: "the value of cluster.when_blind, or \"deny\" if sensitive = true",
            example: "serve 1m",
            value: |context| if context.sensitive { "deny" } else { context.when_blind }.to_owned(),
        }, ValueKind::WhenBlind;
        /// Maximum age of a verdict on this route. If the verdict is older, the token is verified again. "0s" verifies
        /// the token on every request.
        pub max_age: Option<Duration> = Unset { example: "30s" }, seconds(0, 24 * HOUR);
        /// The token must have one of these audiences, in addition to one of the issuer's audiences. An empty list adds
        /// no requirement.
        pub audience: Vec<String> = Fixed(""), list("audiences", 0, 64, rules::audience);
        /// Fraction of requests that use the cache, for a gradual rollout. The remaining requests verify the token
        /// directly. If not set, all requests use the cache.
        pub share: Option<f64> = Unset { example: "0.1" }, ValueKind::Fraction;
        /// Whether the route runs in shadow mode. In shadow mode, the node verifies each token directly, uses that
        /// result, and compares it with the cached result. Differences are logged and counted.
        pub shadow: bool = Fixed("false"), ValueKind::Bool;
        /// Public URL of the resource that this route protects, such as an MCP server. If set, rejections link to the
        /// protected resource metadata (RFC 9728), which lists the route's issuers and scopes.
        pub resource: Option<String> = Unset { example: "https://api.example.com/mcp" },
            text("a URL", rules::resource);
    }
}

settings! {
    /// The server's log.
    pub struct Log in "log" {
        /// Minimum level of the messages that are logged.
        pub level: Level = Fixed("info"), ValueKind::OneOf(Level::KEYWORDS);
        /// Format of log lines: human-readable text, or one JSON object per line.
        pub format: LogFormat = Fixed("text"), ValueKind::OneOf(LogFormat::KEYWORDS);
        /// Maximum number of rejected requests that are logged per minute for each reason. A log line has the details
        /// but never the token. Additional rejections are only counted. 0 disables these log lines.
        pub refusals: usize = Fixed("1"), count(0, 1_000);
    }
}

settings! {
    /// The audit trail records revocations (who, what, why and from where), key changes, wrong credentials, and
    /// rejected requests up to the limit of log.refusals. The trail always appears in the log and on the status page.
    /// These settings also write it as JSON Lines.
    pub struct Audit in "audit" {
        /// Whether the audit trail is written to standard error as JSON, instead of as ordinary log lines.
        pub stderr: bool = Fixed("false"), ValueKind::Bool;
        /// File to which the audit trail is appended. If logrotate moves the file, the next event creates a new file.
        pub file: Option<PathBuf> = Unset { example: "/var/log/authmesh/audit.jsonl" }, ValueKind::OutputFile;
        /// Whether the audit trail is sent as OTLP logs to the collector at telemetry.endpoint.
        pub otlp: bool = Fixed("false"), ValueKind::Bool;
    }
}

settings! {
    /// Export of traces and metrics to an OpenTelemetry collector, with OTLP over HTTP. The standard OTEL_ variables
    /// apply to any setting that is not set here. OTEL_SDK_DISABLED=true disables the export.
    pub struct Telemetry in "telemetry" {
        /// Base URL of a collector that accepts OTLP over HTTP (protobuf). Traces go to /v1/traces under this URL, and
        /// metrics go to /v1/metrics. If not set, OTEL_EXPORTER_OTLP_ENDPOINT and the related variables apply. If those
        /// are not set either, nothing is exported. Set credentials only in OTEL_EXPORTER_OTLP_HEADERS.
        pub endpoint: Option<String> = Unset { example: "http://otel-collector:4318" },
            text("a URL", telemetry::collector);
        /// Whether traces are exported. Cache misses and other slow paths are traced. Cache hits are never traced.
        pub traces: bool = Fixed("true"), ValueKind::Bool;
        /// Whether metrics are exported. Metrics are always available at /metrics.
        pub metrics: bool = Fixed("true"), ValueKind::Bool;
        /// Sampling ratio for traces that start on this node. A trace that starts elsewhere follows the caller's
        /// sampling decision. If not set, OTEL_TRACES_SAMPLER applies. If that is not set either, all traces are
        /// exported.
        pub sample: Option<f64> = Unset { example: "0.1" }, ValueKind::Fraction;
        /// Value of the attribute service.name. Defaults to OTEL_SERVICE_NAME, or to "authmesh" if that is not set.
        pub service_name: Option<String> = Unset { example: "orders-auth" }, text("a name", telemetry::label);
        /// Additional resource attributes, such as "deployment.environment.name=prod". The attributes in
        /// OTEL_RESOURCE_ATTRIBUTES are added to these.
        pub attributes: Vec<(String, String)> = Fixed(""), ValueKind::List {
            description: "attributes, each \"name=value\",",
            min: 0,
            max: 64,
            rule: telemetry::attribute,
            allow_spaces: true,
        };
        /// Whether requests to providers carry the trace context (traceparent and tracestate). Baggage is never
        /// propagated.
        pub propagate: bool = Fixed("true"), ValueKind::Bool;
        /// PEM file with additional root certificates for the collector. The file is reloaded when it changes. If not
        /// set, OTEL_EXPORTER_OTLP_CERTIFICATE applies.
        pub ca_file: Option<PathBuf> = Unset { example: "/etc/ssl/collector-ca.pem" }, ValueKind::File;
    }
}

settings! {
    /// Options that weaken security. Do not use them in production.
    pub struct Danger in "danger" {
        /// Allows issuers without an audience. The node then accepts tokens that were issued for any other service.
        pub any_audience: bool = Fixed("false"), ValueKind::Bool;
        /// Accepts tokens without iat. The age of such a token is unknown, so a token that lives longer than
        /// max_token_lifetime can outlive its revocation. A sign-out also covers new tokens without iat, so it locks
        /// their user out for at least max_token_lifetime.
        pub without_issued_at: bool = Fixed("false"), ValueKind::Bool;
        /// Counts a token as issued max_token_lifetime before its exp, if its introspection response has exp but no
        /// iat. Each issuer with validate = "introspection" must then set max_token_lifetime. A token that lives longer
        /// can be accepted again after a sign-out. If tokens live shorter, a sign-out blocks sign-ins for the
        /// difference.
        pub issued_at_from_exp: bool = Fixed("false"), ValueKind::Bool;
        /// Allows plain HTTP for requests to issuers. An attacker on the network can then forge tokens.
        pub allow_http: bool = Fixed("false"), ValueKind::Bool;
        /// Allows a Redis whose maxmemory-policy can evict any key. Redis may then lose revocations, and nodes that
        /// start later do not receive the lost revocations. A service that does not report its policy also needs this
        /// setting.
        pub any_eviction_policy: bool = Fixed("false"), ValueKind::Bool;
    }
}
