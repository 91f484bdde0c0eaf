//! The settings of a test service that embeds the SDK. It reads the configuration file that the chaos suite writes for
//! the authmesh server. Unknown settings are errors, so that this service cannot silently differ from the server.

use std::net::SocketAddr;
use std::path::PathBuf;

use serde::Deserialize;
use serde::de::IgnoredAny;

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Settings {
    pub(crate) server: Server,
    pub(crate) admin: Admin,
    pub(crate) issuers: Vec<Issuer>,
    #[serde(default)]
    pub(crate) routes: Vec<Route>,
    pub(crate) log: Log,
    pub(crate) danger: Danger,
    pub(crate) cluster: Cluster,
    pub(crate) redis: Option<Redis>,
    pub(crate) gossip: Option<Gossip>,
    pub(crate) tokens: Option<TokenRecords>,
    #[serde(default)]
    pub(crate) revocations: Revocations,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Server {
    pub(crate) listen: SocketAddr,
    /// Whether responses have headers that explain the decision.
    #[serde(default)]
    pub(crate) explain: bool,
    /// Accepted but ignored: only the server passes claims on in headers.
    #[serde(default, rename = "claim_headers")]
    pub(crate) _claim_headers: IgnoredAny,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Admin {
    pub(crate) listen: SocketAddr,
    pub(crate) token_file: PathBuf,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Issuer {
    pub(crate) url: String,
    pub(crate) audience: String,
    /// The tolerance for a token's `exp` and `nbf`, in whole seconds, such as `"30s"`.
    pub(crate) leeway: Option<String>,
    /// Custom claims, each as a name and a JSON pointer, such as `tenant=/org_id`.
    #[serde(default)]
    pub(crate) claims: Vec<String>,
    pub(crate) validate: Option<String>,
    pub(crate) upstream: Option<Upstream>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Upstream {
    pub(crate) client_id: String,
    pub(crate) client_secret_file: PathBuf,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct TokenRecords {
    pub(crate) database: String,
    pub(crate) key_ring_file: PathBuf,
    pub(crate) issuer: String,
    pub(crate) audience: Vec<String>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Route {
    pub(crate) path: String,
    /// An empty list matches all methods.
    #[serde(default)]
    pub(crate) methods: Vec<String>,
    #[serde(default)]
    pub(crate) scopes: Vec<String>,
    #[serde(default)]
    pub(crate) sensitive: bool,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Log {
    pub(crate) level: String,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Danger {
    pub(crate) allow_http: bool,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Cluster {
    pub(crate) node: String,
    pub(crate) existing: Option<bool>,
    pub(crate) key_ring_file: PathBuf,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Redis {
    pub(crate) url: Vec<String>,
    pub(crate) sentinel_primary: Option<String>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Gossip {
    pub(crate) bind: SocketAddr,
    pub(crate) advertise: SocketAddr,
    pub(crate) seeds: Vec<String>,
    /// The number of nodes that a cluster without Redis waits for when it starts.
    pub(crate) expect: Option<usize>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Revocations {
    /// The file in which the node saves its revocations.
    pub(crate) snapshot: Option<PathBuf>,
}
