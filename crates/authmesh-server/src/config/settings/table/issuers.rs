//! Settings of issuers: their identity, requests to them, and their keys.
//!
//! The doc comments in `settings!` are shown to users. The module `declare` describes the syntax.

use authmesh_core::{KeyPolicy, Rules, UpstreamRules};

use super::*;
use crate::config::engine::value::ToVariable;
use crate::config::settings::fields::{AuthMethod, IssuerPreset, LogoutCovers, Recheck, SecretEncoding, Validate};

// `rules::audience` also checks client IDs and scopes, which have the same syntax.

/// Any `u32`. The SDK rejects values that contradict other settings.
const ANY_COUNT: ValueKind = count(0, u32::MAX as u64);
const ONE_OR_MORE: ValueKind = count(1, u32::MAX as u64);
/// A duration in the section `keys`. The limit is the longest time for which the SDK can trust a JWKS.
const KEY_DURATION: ValueKind = ValueKind::Duration {
    min: Duration::ZERO,
    max: KeyPolicy::MAX_TRUST_AGE,
};
const NONZERO_KEY_DURATION: ValueKind = ValueKind::Duration {
    min: Duration::from_millis(1),
    max: KeyPolicy::MAX_TRUST_AGE,
};
const CLAIM_RULES: ValueKind = ValueKind::List {
    description: "claim rules",
    min: 0,
    max: 64,
    rule: rules::claim_rule,
    allow_spaces: true,
};
/// The resolver recognizes a list of files by the ending `_files` of its setting.
const KEY_FILES: ValueKind = list("paths of files", 0, 4, rules::output_file);

settings! {
    /// The issuers whose tokens are accepted. Add one section per issuer. In environment variables, issuers are
    /// numbered from 0.
    pub struct Issuer in "issuers[]" {
        /// The issuer's URL, exactly as it appears in the "iss" claim of its tokens, including any trailing slash. If
        /// jwks_url and the other endpoints in use are set, the node never calls this URL. It may then be an http URL,
        /// or a name such as a URN. With the section own, it may be any string.
        pub url: String = Required {
            why: "set the issuer exactly as in \"iss\" of its tokens, such as \"https://login.example.com\", or a preset.",
            unless: None,
            example: "https://login.example.com",
        }, text("a URL", rules::issuer);
        /// How tokens are verified. "signature" verifies the token's signature on this node. "introspection" (RFC 7662)
        /// and "userinfo" call the provider for each new token and cache the response.
        pub validate: Validate = Fixed("signature"), ValueKind::OneOf(Validate::KEYWORDS);
        /// Whether the node also confirms signed tokens with the provider, in the background. A user who is disabled at
        /// the provider then loses access within upstream.lifetime. While the provider is unavailable, the signature
        /// decides. Requires validate = "signature".
        pub recheck: Recheck = Fixed("off"), ValueKind::OneOf(Recheck::KEYWORDS);
        /// The identifiers of your service at the provider. A token's "aud" claim must contain one of them.
        pub audience: Vec<String> = Required {
            why: "a token for any service would be accepted. Set your audience, or set danger.any_audience = true.",
            unless: Some("danger.any_audience"),
            example: "orders-api",
        }, list("audiences", 0, 64, rules::audience);
        /// Whether tokens without an audience are accepted. If a token has an audience, the audience must still match.
        /// Enable this for Clerk, which omits the audience if the token request had no Origin header.
        pub audience_optional: bool = Fixed("false"), ValueKind::Bool;
        /// URL of the JWKS (the issuer's signing keys). If not set, the URL comes from the discovery document
        /// (/.well-known/openid-configuration).
        pub jwks_url: Option<String> = Unset { example: "https://login.example.com/keys" },
            text("a URL", rules::jwks_url);
        /// Accepted signature algorithms. Unsigned (none) tokens are never accepted. HS256, HS384 and HS512 require a
        /// secret in the section own, and are then the default.
        pub algorithms: Vec<String> = Fixed("RS256,RS384,RS512,PS256,PS384,PS512,ES256,ES384,EdDSA"),
            list("algorithm names", 1, 10, rules::algorithm_or_hmac);
        /// Accepted values of the "typ" header. An empty list accepts "JWT", "at+jwt" and tokens without the header.
        /// List only "at+jwt" to accept access tokens (RFC 9068) and reject ID tokens.
        pub typ: Vec<String> = Fixed(""), list("media types", 0, 16, rules::typ);
        /// Allowed clock skew when checking exp, nbf and iat.
        pub leeway: Duration = Fixed("30s"), seconds(0, 300);
        /// Maximum lifetime of a token, from iat to exp. Tokens with a longer lifetime are rejected, because a
        /// revocation must outlive every token that it revokes.
        pub max_token_lifetime: Duration = Fixed("24h"), seconds(60, 168 * HOUR);
        /// JSON pointer to the claim that stands for "iat" in tokens without one. Its value must be the time of issue,
        /// in seconds since the Unix epoch. A later time would let a token escape a sign-out.
        pub issued_at_claim: Option<String> = Unset { example: "/nbf" }, text("a JSON pointer", rules::time_pointer);
        /// Claims that every token must have, in addition to those that authmesh and the preset require.
        pub required_claims: Vec<String> = Fixed(""), list("claim names", 0, 64, rules::claim_name);
        /// Rules that every token must meet, in addition to those of the preset. A rule is "/claim" (present),
        /// "!/claim" (absent), "/claim=value", "/claim!=value", or several of these joined by " or ".
        pub claim_rules: Vec<String> = Fixed(""), CLAIM_RULES;
        /// Claim rules of the preset that do not apply, spelled as `authmesh presets` lists them. Tokens then pass that
        /// the provider's own verifier may reject.
        pub skip_preset_rules: Vec<String> = Fixed(""), CLAIM_RULES;
        /// Named claims for use in routes and headers. An entry maps a name to a JSON pointer into the token, such as
        /// "tenant=/org_id". An entry replaces the preset's claim of the same name.
        pub claims: Vec<(String, String)> = Fixed(""),
            list("claims, each \"name=/pointer\",", 0, 32, rules::named_claim);
        /// Whether tokens must be bound to a key (DPoP) or to a client certificate (mutual TLS), which makes a stolen
        /// token useless. If false, unbound tokens are accepted as bearer tokens.
        pub require_bound: bool = Fixed("false"), ValueKind::Bool;
        /// The preset for the issuer's provider, if any.
        pub preset: Option<IssuerPreset>;
        /// `None` unless the application signs the tokens itself.
        pub own: Option<IssuerOwn>;
        /// HTTP client settings for requests to the provider.
        pub http: IssuerHttp;
        /// Rules for the issuer's logout tokens.
        pub logout: IssuerLogout;
        /// Requests that terminate sessions at the provider. `None` if they are not configured.
        pub sign_out: Option<IssuerSignOut>;
        /// When the JWKS is fetched, and how long it is trusted.
        pub keys: IssuerKeys;
        /// Introspection or userinfo calls. `None` if tokens are verified only by signature.
        pub upstream: Option<IssuerUpstream>;
    }
}

/// Declared without `settings!`, because [`IssuerPreset`] has no field per parameter.
pub(crate) const PRESET: Section = Section {
    path: "issuers[].preset",
    doc: "A preset configures the issuer for a known identity provider. `authmesh presets` lists the presets and \
          their parameters.",
    settings: &[
        Some(Setting {
            path: "issuers[].preset.name",
            kind: text("the name of a preset", rules::preset_value),
            fallback: Unset { example: "auth0" },
            doc: "Name of the preset. The preset supplies url and the defaults that suit the provider. Settings that \
                  you set on the issuer override those defaults, but required_claims and claim_rules add to the \
                  preset's rules.",
        }),
        parameter("issuers[].preset.issuer", "https://login.example.com"),
        parameter("issuers[].preset.tenant", "acme.eu.auth0.com"),
        parameter("issuers[].preset.domain", "acme.okta.com"),
        parameter("issuers[].preset.server", "default"),
        parameter("issuers[].preset.realm", "prod"),
        parameter("issuers[].preset.region", "eu-central-1"),
        parameter("issuers[].preset.pool", "eu-central-1_AbCdEf123"),
        parameter("issuers[].preset.frontend_api", "clerk.acme.com"),
        parameter("issuers[].preset.service", "issuer-cognito-idp"),
        parameter("issuers[].preset.client", "client_123456789"),
        parameter("issuers[].preset.owner", "octo-org"),
        parameter("issuers[].preset.admin", "https://keycloak.internal:8443"),
    ],
};

const fn parameter(path: &'static str, example: &'static str) -> Option<Setting> {
    Some(Setting {
        path,
        kind: text("a value of the preset", rules::preset_value),
        fallback: Unset { example },
        doc: "A parameter of the preset. Each preset accepts only its own parameters.",
    })
}

settings! {
    /// For tokens that your application signs itself. The key comes from secret_files, secret, public_key_files or the
    /// issuer's jwks_url. Every token needs a user ID and a time of issue, and IDs may be integers.
    pub struct IssuerOwn in "issuers[].own" {
        /// Files with the secrets for HS256, HS384 or HS512, one in each. One final line break is not part of a secret.
        /// The files are reloaded when they change. A missing or empty file has no secret.
        pub secret_files: Vec<String> = Fixed(""), KEY_FILES;
        /// The secret itself, without surrounding white space and quotation marks. It takes precedence over
        /// secret_files.
        pub secret: Option<Secret> = Unset { example: "" }, ValueKind::Password;
        /// With "text", the application signs with the secret as it is written. With "base64", it decodes the secret
        /// first.
        pub secret_encoding: SecretEncoding = Fixed("text"), ValueKind::OneOf(SecretEncoding::KEYWORDS);
        /// Files with up to four public keys in all, as PEM or JWKS. They are reloaded like secret_files.
        pub public_key_files: Vec<String> = Fixed(""), KEY_FILES;
        /// The claims that the tokens lack: "iss", "aud" or both. The node fills them in from url and audience, and
        /// rejects a token that has one. Only one issuer can omit "iss".
        pub omits: Vec<String> = Fixed(""), list("claim names", 0, 2, rules::omitted_claim);
        /// Whether the key signs no refresh, password reset or other tokens. Unless this is true, the issuer needs
        /// claim_rules that only access tokens meet. Set it to false if no other setting of this section applies.
        pub signs_only_access_tokens: Option<bool> = Unset { example: "true" }, ValueKind::Bool;
        /// Rules that every refresh token must meet. They replace claim_rules when a service verifies a refresh token.
        /// A token that meets them is never accepted as an access token.
        pub refresh_rules: Vec<String> = Fixed(""), CLAIM_RULES;
    }
}

impl IssuerOwn {
    /// Whether the keys are in the configuration, so that there is no JWKS to fetch.
    #[must_use]
    pub fn has_local_keys(&self) -> bool {
        self.secret.is_some() || !self.secret_files.is_empty() || !self.public_key_files.is_empty()
    }
}

settings! {
    /// HTTP client settings for requests to the provider.
    pub struct IssuerHttp in "issuers[].http" {
        /// Timeout for connecting to the provider, including the TLS handshake.
        pub connect_timeout: Duration = Fixed("2s"), millis(50, 60_000);
        /// Timeout for a whole request to the provider, including connecting and reading the response body.
        pub total_timeout: Duration = Fixed("5s"), millis(50, 60_000);
        /// PEM file with additional root certificates, for a provider that uses a private certificate authority. The
        /// file is reloaded when it changes.
        pub ca_file: Option<PathBuf> = Unset { example: "/etc/ssl/private-ca.pem" }, ValueKind::File;
        /// File with a bearer token to send when fetching signing keys. The Kubernetes API server requires such a
        /// token. The file is read for each request.
        pub token_file: Option<PathBuf> = Unset { example: "/var/run/secrets/kubernetes.io/serviceaccount/token" },
            ValueKind::File;
    }
}

settings! {
    /// Rules for the issuer's back-channel logout tokens. Logout tokens are accepted only if client_ids is set.
    pub struct IssuerLogout in "issuers[].logout" {
        /// Client IDs of your applications at the provider. A logout token's "aud" claim must contain one of them. If
        /// the list is empty, all logout tokens from this issuer are rejected.
        pub client_ids: Vec<String> = Fixed(""), list("client IDs", 0, 64, rules::audience);
        /// Whether logout tokens must have the "typ" header "logout+jwt". If false, "JWT" and a missing header are also
        /// accepted, because some providers send such tokens. Enable this if your provider sends "logout+jwt".
        pub require_typ: bool = Fixed("false"), ValueKind::Bool;
        /// Whether logout tokens must have an "exp" claim, as the specification requires. If false, a token without
        /// "exp" is valid for 2 minutes after its "iat". Disable this if your provider omits "exp".
        pub require_exp: bool = Fixed("true"), ValueKind::Bool;
        /// What to revoke when a logout token names both a session and a subject. "session" revokes that session.
        /// "subject" revokes all sessions of the subject. Use "subject" if your access tokens have no session ID (sid).
        pub covers: LogoutCovers = Fixed("session"), ValueKind::OneOf(LogoutCovers::KEYWORDS);
        /// Accepted signature algorithms for logout tokens. Providers sign logout tokens with the same algorithms as ID
        /// tokens. An empty list accepts RS256 and the algorithms in issuers[].algorithms.
        pub algorithms: Vec<String> = Fixed(""), list("algorithm names", 0, 10, rules::algorithm);
    }
}

settings! {
    /// Sign-out at the provider. When you revoke a user or a session through the admin API, the node also terminates
    /// the sessions and refresh tokens at the provider. This is enabled if client_id, token_file, subject or session
    /// is set, or preset.admin for Ory Hydra. Put secrets in separate files or in environment variables.
    pub struct IssuerSignOut in "issuers[].sign_out" {
        /// ID of a client that is allowed to terminate sessions. The node gets access tokens for this client with the
        /// client credentials grant.
        pub client_id: Option<String> = Unset { example: "authmesh-sign-out" }, text("a client ID", rules::audience);
        /// File that contains only the client secret. The file is reloaded when it changes.
        pub client_secret_file: Option<PathBuf> = Unset { example: "/run/secrets/sign-out" }, ValueKind::File;
        /// The client secret itself. It takes precedence over client_secret_file.
        pub client_secret: Option<Secret> = Unset { example: "" }, ValueKind::Secret { min_bytes: 1 };
        /// How the client secret is sent: in the Authorization header or in the request body.
        pub auth_method: AuthMethod = Fixed("client_secret_basic"), ValueKind::OneOf(AuthMethod::KEYWORDS);
        /// File with a private key to use instead of a client secret (private_key_jwt), as PEM or as a JWK with a kid.
        /// Okta requires a private key. The file is reloaded when it changes.
        pub private_key_file: Option<PathBuf> = Unset { example: "/run/secrets/sign-out-key.pem" }, ValueKind::File;
        /// Audience of the client assertion that is signed with private_key_file. Defaults to the token endpoint.
        pub assertion_audience: Option<String> = Unset { example: "https://login.example.com" },
            text("an audience", rules::audience);
        /// URL of the token endpoint. If not set, the URL comes from the preset or from the discovery document.
        pub token_url: Option<String> = Unset { example: "https://login.example.com/token" }, text("a URL", rules::url);
        /// Scope to request for the client's access tokens. Defaults to the preset's value.
        pub scope: Option<String> = Unset { example: "users.sign-out" }, text("a scope", rules::audience);
        /// Audience to request for the client's access tokens. Defaults to the preset's value.
        pub audience: Option<String> = Unset { example: "https://api.example.com" },
            text("an audience", rules::audience);
        /// File with a static token to use instead of a client. The file is read for each request.
        pub token_file: Option<PathBuf> = Unset { example: "/run/secrets/sign-out-token" }, ValueKind::File;
        /// Value of the Authorization header when token_file is set. {token} is replaced with the token.
        pub authorization: String = Fixed("Bearer {token}"), text("a header", rules::line);
        /// Requests that terminate all sessions of a user, in the order in which they are sent. An entry is an HTTP
        /// method and a URL, in which {subject} is replaced with the user's ID. Defaults to the preset's requests. If
        /// you set this, the node uses none of the preset's requests. To change only their address, set preset.admin.
        pub subject: Vec<String> = Fixed(""), list("requests, each \"METHOD URL\",", 0, 8, rules::request);
        /// Requests that terminate one session. {session} is replaced with the session ID.
        pub session: Vec<String> = Fixed(""), list("requests, each \"METHOD URL\",", 0, 8, rules::request);
        /// JSON body of the requests listed in subject. {subject} in a JSON string is replaced with the user's ID.
        pub body: Option<String> = Unset { example: "{\"sub\": \"{subject}\"}" }, text("JSON", rules::line);
        /// Maximum number of users to sign out per second.
        pub per_second: u32 = Fixed("5"), count(1, 1000);
        /// How long the provider may keep issuing tokens after it confirms a sign-out. After this time, the node
        /// repeats the revocation to cover those tokens. Defaults to the preset's value.
        pub settles: Option<Duration> = Unset { example: "5m" }, seconds(0, HOUR);
    }
}

settings! {
    /// When the issuer's JWKS (its signing keys) is fetched, and how long the keys are trusted.
    pub struct IssuerKeys in "issuers[].keys" {
        /// Whether the JWKS is refreshed in the background before soft_lifetime ends. If false, the first new token
        /// after soft_lifetime triggers the refresh but does not wait for it. An idle node then sends no requests to
        /// the provider.
        pub background: bool = Fixed("true"), ValueKind::Bool;
        /// The remaining settings of this section.
        pub policy: KeyPolicy;
    }
}

impl IssuerKeys {
    /// The settings for the SDK.
    #[must_use]
    pub fn policy(&self) -> KeyPolicy {
        let mut policy = self.policy;
        if !self.background {
            policy.refresh_ahead_percent = 0;
        }
        policy
    }
}

settings! {
    KeyPolicy in "issuers[].keys" {
        /// How long a JWKS is used before it is refreshed in the background. It applies if the provider sends no
        /// Cache-Control: max-age.
        soft_lifetime: KEY_DURATION;
        /// Lower bound for the max-age that the provider sends. no-cache and no-store count as a max-age of zero.
        lifetime_floor: NONZERO_KEY_DURATION;
        /// Upper bound for the max-age that the provider sends. It limits how long a key stays in use after the
        /// provider removes the key.
        lifetime_ceiling: KEY_DURATION;
        /// Size of the refresh window at the end of soft_lifetime, in percent. Each node starts its refresh at a random
        /// time in this window, so that nodes do not all refresh at once.
        refresh_ahead_percent: count(1, 50);
        /// How long keys are trusted after they were fetched. This limits stale-serve during a provider outage.
        /// Restarting a node does not reset the age.
        max_trust_age: KEY_DURATION;
        /// Applies when a node without trusted keys receives a JWKS from another node. If that JWKS is older than this,
        /// the cluster fetches it again. This duration is also the deadline for that fetch.
        confirm_within: NONZERO_KEY_DURATION;
        /// Minimum time between two JWKS fetches anywhere in the cluster, whatever triggers them.
        min_interval: KEY_DURATION;
        /// Maximum burst of JWKS fetches that tokens with an unknown key ID (kid) can trigger on one node.
        unknown_kid_burst: ONE_OR_MORE;
        /// How long it takes to regain one fetch of unknown_kid_burst.
        unknown_kid_period: NONZERO_KEY_DURATION;
        /// Number of fetches in unknown_kid_burst that are reserved for events that an attacker cannot trigger, such as
        /// another node announcing a newer JWKS.
        reserve: ANY_COUNT;
        /// How long the node remembers that a key ID was missing from a freshly fetched JWKS. During this time, that
        /// key ID triggers no further fetch.
        absent_lifetime: KEY_DURATION;
        /// Maximum number of missing key IDs that the node remembers.
        absent_cap: count(0, 1 << 20);
        /// Maximum number of attempts per JWKS fetch.
        attempts: count(1, 10);
        /// Timeout for all attempts of one fetch together. It also limits how long a request waits for keys.
        deadline: millis(1, 60_000);
        /// Average delay after the first failure. The delay doubles with each further failure, with full jitter.
        backoff_floor: NONZERO_KEY_DURATION;
        /// Maximum delay after failures. It also caps the provider's Retry-After.
        backoff_ceiling: KEY_DURATION;
        /// Number of consecutive failed fetches that open the circuit breaker. While the breaker is open, each fetch
        /// makes a single attempt.
        open_after: ONE_OR_MORE;
        /// Whether a new key is rejected if it reuses the key ID (kid) of a different key that the node remembers. If
        /// false, the new key replaces the old key.
        refuse_changed_keys: ValueKind::Bool;
        ..KeyPolicy::DEFAULT
    }
}

settings! {
    /// Introspection or userinfo calls to the provider. These settings apply if validate is not "signature", or
    /// recheck is set. Put secrets in separate files or in environment variables.
    pub struct IssuerUpstream in "issuers[].upstream" {
        /// URL of the introspection or userinfo endpoint. If not set, the URL comes from the preset or from the
        /// discovery document.
        pub endpoint: Option<String> = Unset { example: "https://login.example.com/introspect" },
            text("a URL", rules::url);
        /// Client ID with which the node authenticates to the introspection endpoint. The admin API of Ory Hydra needs
        /// none.
        pub client_id: Option<String> = Unset { example: "orders-api" }, text("a client ID", rules::audience);
        /// File that contains only the client secret, in visible ASCII characters. Surrounding whitespace is ignored.
        /// The file is reloaded when it changes.
        pub client_secret_file: Option<PathBuf> = Unset { example: "/run/secrets/authmesh-client-secret" },
            ValueKind::File;
        /// The client secret itself. It takes precedence over client_secret_file.
        // `load::build` puts the content of client_secret_file here.
        pub client_secret: Option<Secret> = Unset { example: "" }, ValueKind::Secret { min_bytes: 1 };
        /// How the client secret is sent: in the Authorization header, or in the request body for providers that
        /// require it there.
        pub auth_method: AuthMethod = Fixed("client_secret_basic"), ValueKind::OneOf(AuthMethod::KEYWORDS);
        /// File with a private key to use instead of a client secret (private_key_jwt), as PEM or as a JWK with a kid.
        /// The file is reloaded when it changes.
        pub private_key_file: Option<PathBuf> = Unset { example: "/run/secrets/authmesh-client-key.pem" },
            ValueKind::File;
        /// File with a bearer token to send to the introspection endpoint instead of a client's credentials. The file
        /// is reloaded when it changes.
        pub token_file: Option<PathBuf> = Unset { example: "/run/secrets/introspection-token" }, ValueKind::File;
        /// Audience of the client assertion that is signed with private_key_file. Defaults to the issuer's URL.
        pub assertion_audience: Option<String> = Unset { example: "https://login.example.com" },
            text("an audience", rules::audience);
        /// Whether introspection responses must be signed with a key from the issuer's JWKS (RFC 9701).
        pub signed: bool = Fixed("false"), ValueKind::Bool;
        /// Whether Cache-Control: no-store prevents caching of an introspection response. Many providers add this
        /// header to every response, intending it for HTTP caches. A max-age is always honoured.
        pub honour_no_store: bool = Fixed("false"), ValueKind::Bool;
        /// Whether introspection responses without an audience are rejected, unless audience_optional is set. If false,
        /// a token for another service passes wherever the provider reports it as active without an audience. A
        /// response that names only other audiences is always rejected. This setting does not apply to userinfo.
        pub require_audience: bool = Fixed("true"), ValueKind::Bool;
        /// Whether opaque tokens (tokens that are not JWTs) are sent to this issuer. An opaque token does not name its
        /// issuer, so only one issuer can have this enabled.
        pub opaque: bool = Fixed("true"), ValueKind::Bool;
        /// How the provider is called, and how its responses are cached.
        pub rules: UpstreamRules;
    }
}

settings! {
    UpstreamRules in "issuers[].upstream" {
        /// How long a response is cached, but never beyond the token's exp. A token that is revoked only at the
        /// provider may be accepted for this long. Revocations made through authmesh take effect immediately.
        lifetime: millis(1, 24 * HOUR * 1000);
        /// Whether responses are shared, encrypted, through the L2 cache in Redis. The whole cluster then calls the
        /// provider only once per token.
        l2: ValueKind::Bool;
        /// How long a node rejects an inactive token from memory (negative caching). With "0s", the node calls the
        /// provider every time.
        inactive_lifetime: seconds(0, 60);
        /// Maximum number of inactive tokens that the node remembers. The oldest one makes room for a new one.
        inactive_cap: ANY_COUNT;
        /// How long a response may still be used after its lifetime while the provider is slow or unavailable
        /// (stale-serve). Sensitive routes never use stale responses. "0s" disables stale-serve. Rechecks ignore this
        /// setting, because the signature decides instead.
        stale_for: seconds(0, HOUR);
        /// How long a request waits for a fresh response before it uses a stale response. The call to the provider
        /// continues in the background. Keep it above the provider's usual response time, and below
        /// server.request_timeout and your proxy's timeout. The default is at most half of server.request_timeout.
        soft_timeout: seconds(0, 60);
        /// How long a request waits for the provider if there is no stale response. It is also the timeout for the call
        /// itself.
        hard_timeout: millis(1, 60_000);
        /// Maximum number of concurrent calls for unknown tokens. This limits the effect of a flood of invalid tokens.
        calls: count(1, 4096);
        /// Maximum number of queued calls for unknown tokens. If the queue is full, requests get 503 immediately.
        queue: count(0, 65_536);
        /// Number of additional concurrent calls reserved for tokens that were active when this node last checked them.
        /// Such tokens can use `calls` too. Invalid tokens cannot use the reserved calls.
        reserved_calls: count(1, 4096);
        /// Number of consecutive failures that open the circuit breaker. While the breaker is open, the node sends only
        /// one probe call at a time.
        failures: ONE_OR_MORE;
        /// Minimum delay before a probe call while the circuit breaker is open.
        backoff_floor: millis(1, 600_000);
        /// Maximum delay before a probe call while the circuit breaker is open.
        backoff_ceiling: millis(1, 600_000);
        // The audience is a placeholder that accepts no token. The server replaces it with the issuer's rules.
        ..UpstreamRules::new(Rules::for_audiences([""]))
    }
}
