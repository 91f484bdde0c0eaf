//! The typed configuration, which contains only checked values.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use authmesh_core::possession::DpopRules;

use super::fields::Access;
use super::operators::Operator;
use super::table::{
    Admin, Audit, Cache, CacheApi, Cluster, Danger, Gossip, Issuer, Log, Logout, Possession, Redis, Revocations, Route,
    Server, Telemetry, Tls, Tokens,
};
use crate::config::base::rules::identity::parse_claim_header;
use crate::config::engine::value::WhenBlind;

/// The configuration of `authmesh serve`.
#[derive(Debug, Clone)]
pub struct Config {
    pub cluster: Cluster,
    /// The forward-auth listener.
    pub server: Server,
    /// The certificate of the listeners. Default: none, so they use plain HTTP.
    pub tls: Option<Tls>,
    /// Tokens that are bound to a key or a client certificate.
    pub possession: Possession,
    pub admin: Admin,
    /// Named users of the admin API, each with a role and a credential.
    pub operators: Vec<Operator>,
    /// The listener for OpenID Connect back-channel logout.
    pub logout: Logout,
    /// The Redis that the nodes share. Default: none.
    pub redis: Option<Redis>,
    /// Direct communication between nodes. Default: none.
    pub gossip: Option<Gossip>,
    pub revocations: Revocations,
    /// Sizes and lifetimes of data in memory.
    pub cache: Cache,
    pub cache_api: CacheApi,
    /// Token records. Default: none.
    pub tokens: Option<Tokens>,
    /// The accepted issuers: 1 to 512 with different URLs, or none with token records or the cache API.
    pub issuers: Vec<Issuer>,
    /// Requirements by path: 0 to 256 routes, of which the first match applies. Without a match, any valid token is
    /// accepted.
    pub routes: Vec<Route>,
    pub log: Log,
    pub audit: Audit,
    /// Traces and metrics for a collector.
    pub telemetry: Telemetry,
    /// Options that weaken security.
    pub danger: Danger,
}

impl Config {
    pub(crate) fn uses_tls(&self, listener: &str) -> bool {
        self.tls.as_ref().is_some_and(|tls| tls.applies_to(listener))
    }
}

impl Tls {
    /// `listener` is the name of a listener's section, such as `admin`.
    pub(crate) fn applies_to(&self, listener: &str) -> bool {
        self.listeners.iter().any(|name| name == listener)
    }
}

/// The URL at which programs on the same machine reach a listener.
pub(crate) fn local_url(listen: SocketAddr, uses_tls: bool) -> String {
    let ip = match listen.ip() {
        IpAddr::V4(Ipv4Addr::UNSPECIFIED) => Ipv4Addr::LOCALHOST.into(),
        IpAddr::V6(Ipv6Addr::UNSPECIFIED) => Ipv6Addr::LOCALHOST.into(),
        ip => ip,
    };
    let scheme = if uses_tls { "https" } else { "http" };
    format!("{scheme}://{}", SocketAddr::new(ip, listen.port()))
}

impl Server {
    /// Whether any OAuth clients or followers are configured. Their secrets are derived from the key ring.
    pub(crate) const fn has_secrets(&self) -> bool {
        !self.clients.is_empty() || !self.followers.is_empty()
    }

    /// The names of all headers that pass the user's identity to a service. The proxy must overwrite them.
    #[must_use]
    pub fn identity_headers(&self) -> Vec<String> {
        let headers = &self.headers;
        let names = [
            &headers.subject,
            &headers.issuer,
            &headers.client,
            &headers.scopes,
            &headers.session,
            &headers.email,
            &headers.expires,
        ];
        // Each item pairs a claim with the name of its header.
        let claims = self.claim_headers.iter().map(|text| parse_claim_header(text).1);
        names.into_iter().flatten().cloned().chain(claims).collect()
    }
}

impl Possession {
    #[must_use]
    pub fn dpop_rules(&self) -> DpopRules {
        let mut rules = DpopRules::default();
        rules.accepted = self.dpop;
        rules.window = self.window;
        rules.require_nonce = self.require_nonce;
        rules.nonce_lifetime = self.nonce_lifetime;
        rules
    }
}

impl Route {
    /// The rule for requests without a matching route: a valid token is required, `cluster.when_blind` applies, and all
    /// other settings have their defaults.
    pub(crate) fn fallback(when_blind: WhenBlind) -> Self {
        Self {
            host: None,
            path: "/".to_owned(),
            methods: Vec::new(),
            access: Access::Authenticated,
            scopes: Vec::new(),
            any_scope: Vec::new(),
            scopes_all: Vec::new(),
            scopes_any: Vec::new(),
            roles_all: Vec::new(),
            roles_any: Vec::new(),
            claims: Vec::new(),
            sensitive: false,
            when_blind,
            max_age: None,
            audience: Vec::new(),
            resource: None,
            share: None,
            shadow: false,
        }
    }

    /// Whether two routes are equal except for host, path and methods.
    pub(crate) fn has_same_requirements(&self, other: &Self) -> bool {
        self.without_conditions() == other.without_conditions()
    }

    fn without_conditions(&self) -> Self {
        Self {
            host: None,
            path: String::new(),
            methods: Vec::new(),
            ..self.clone()
        }
    }
}
