//! Inspects a Redis for an operator, before authmesh nodes use it. The result is plain data for the caller to judge.
//!
//! Unlike [`RedisAdapter::connect`](crate::RedisAdapter::connect), the survey also covers a Redis that nodes reject. It
//! runs the adapter's own scripts on scratch keys, which it then deletes. If there is no other way to test the Redis
//! user's permissions ([`TestMethod::Executed`]), the survey writes and deletes more keys.

mod permissions;
mod script_commands;
mod server;
mod smoke_test;
mod topology;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use authmesh_core::ports::{BoxFuture, PortError};

use crate::address::Address;
use crate::config::RedisConfig;
use crate::connect::{self, CertificateName};
use crate::error::{self, ConnectError};
use crate::keys::Keys;

/// The number of slots in a Redis Cluster.
pub const SLOTS: u32 = 16_384;
// What nodes lose if a part of Redis does not work.
const WITHOUT_PUB_SUB: &str = "pub/sub does not work, so revocations take up to a second longer to reach other nodes";
const WITHOUT_L2: &str = "the L2 cache does not work fully, so nodes may not share cached data, locks and counters";

/// The result of a survey.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Survey {
    /// The servers that answered: the single server, or the primaries of a Redis Cluster in the order of their slots.
    pub servers: Vec<Server>,
    pub(crate) failed_servers: Vec<FailedServer>,
    /// How many of the [`SLOTS`] have a primary, according to the configured address that reports the most. `None` for
    /// a single server, and if the cluster did not report its slots.
    pub slots: Option<u32>,
    pub(crate) topology_error: Option<String>,
    /// The addresses of the Sentinels that name the current primary. The others are among the failed servers.
    /// An address is listed once for each such Sentinel that it leads to.
    pub sentinels: Vec<String>,
    /// How many Sentinels monitor the primary, according to those that name it. 0 without Sentinel.
    pub known_sentinels: usize,
    /// The replicas that answered, and that Sentinel or the Redis Cluster can promote.
    pub replicas: Vec<Server>,
}

impl Survey {
    /// The configured addresses, primaries and replicas that did not respond or are unusable, with the reason.
    #[must_use]
    pub fn failed_servers(&self) -> &[FailedServer] {
        &self.failed_servers
    }

    /// The error, if the servers of the Redis Cluster could not be listed.
    #[must_use]
    pub fn topology_error(&self) -> Option<&str> {
        self.topology_error.as_deref()
    }
}

/// An address that could not be surveyed: its server did not respond, or responded but is unusable.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct FailedServer {
    /// Host and port.
    pub address: String,
    /// What happened, and what to do.
    pub why: String,
    /// Whether the cluster lists it as a primary. Its data is then unavailable.
    pub primary: bool,
    /// Whether a server responded but is unusable, for example because of a wrong password or a missing permission.
    pub refused: bool,
}

impl FailedServer {
    fn new(address: &Address, error: PortError) -> Self {
        Self {
            address: address.to_string(),
            refused: matches!(error, PortError::Refused(_)),
            why: ConnectError::from(error).to_string(),
            primary: false,
        }
    }
}

/// What one server reports about itself.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Server {
    /// Host and port.
    pub address: String,
    /// `redis`, `valkey`, or another name that it reports.
    pub product: String,
    /// Its version. Empty if it reports none.
    pub version: String,
    /// Whether it belongs to a Redis Cluster.
    pub cluster: bool,
    /// Whether it is a primary.
    pub primary: bool,
    /// Whether it reports its role. If not, it does not count as a primary.
    pub reports_role: bool,
    /// Whether it is still loading its data.
    pub loading: bool,
    /// The number of its replicas that are online.
    pub replicas: u32,
    /// Whether it persists its data, by AOF or RDB. `None` if the Redis user may not read the setting.
    pub persistent: Option<bool>,
    /// Memory limit in bytes; 0 means none.
    pub maxmemory: u64,
    /// Memory in use, in bytes.
    pub used_memory: u64,
    /// Set if the revocation logs can outgrow its memory. Says what to change.
    pub log_space_warning: Option<String>,
    /// Settings by name, without those that the user may not read or the server does not have.
    pub settings: BTreeMap<String, String>,
    /// How far its clock is ahead of this machine's, in milliseconds, plus or minus [`Server::clock_uncertainty`].
    pub clock_ahead_millis: Option<i64>,
    /// Half of the round-trip time.
    pub clock_uncertainty: Duration,
    /// What the Redis user may do.
    pub permissions: Permissions,
    /// The percent-encoded names of other authmesh clusters that have running nodes here, under the same prefix. `None`
    /// if the server rejects `PUBSUB SHARDCHANNELS`.
    pub other_clusters: Option<BTreeSet<String>>,
    /// Why the server rejects revocations or another essential call despite sufficient permissions, and what to change.
    pub refusal: Option<String>,
    /// The optional features that fail on the server, and why. Nodes can verify and revoke tokens without them.
    pub limitations: Vec<String>,
}

/// What the Redis user may do.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Permissions {
    /// The user's name, if known.
    pub user: Option<String>,
    /// How the permissions were tested.
    pub tested: TestMethod,
    /// The permissions that the adapter needs and the user lacks.
    pub missing: Vec<MissingPermission>,
}

/// How the survey tested the permissions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum TestMethod {
    /// By `ACL DRYRUN`.
    DryRun,
    /// By queueing the commands in a transaction and discarding it.
    Queued,
    /// By running the commands on keys of the survey's own, which it then deleted.
    Executed,
}

/// A missing permission.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum MissingPermission {
    /// A command, in lower case.
    Command(String),
    /// A command that the server does not have, in lower case: it is disabled or renamed, or the service does not offer
    /// it.
    Absent(String),
    /// The keys with this prefix.
    Keys(String),
    /// The pub/sub channels with this prefix.
    Channels(String),
    /// A command that works, except inside scripts. In lower case.
    InScripts(String),
}

impl MissingPermission {
    /// What nodes lose without this permission, as part of a sentence. `None` if they cannot work without it.
    #[must_use]
    pub fn limitation(&self) -> Option<&'static str> {
        match self {
            Self::Keys(_) => None,
            Self::Channels(_) => Some(WITHOUT_PUB_SUB),
            Self::Command(command) | Self::Absent(command) | Self::InScripts(command) => match command.as_str() {
                "wait" => Some("no replica confirms a revocation, so receipts report single_copy"),
                "spublish" | "ssubscribe" => Some(WITHOUT_PUB_SUB),
                "get" | "mget" | "set" | "pexpire" | "incrby" => Some(WITHOUT_L2),
                "ping" => Some("a node may close a pub/sub connection before it has read all messages"),
                "cluster|info" => Some("nodes cannot recognize a server that is cut off from its cluster"),
                _ => None,
            },
        }
    }
}

/// Connects to each configured address, and surveys the Redis that a starting node would choose. The
/// configured timeouts apply to each step.
///
/// Cancel safety: dropping the future may leave a few small scratch keys behind. The next survey deletes them.
///
/// # Errors
/// When a setting is invalid. A Redis that does not answer is a finding, not an error.
pub async fn survey(config: &RedisConfig) -> Result<Survey, ConnectError> {
    survey_boxed(config).await
}

/// The box compiles the Redis client only in this crate.
fn survey_boxed(config: &RedisConfig) -> BoxFuture<'_, Result<Survey, ConnectError>> {
    Box::pin(survey_all_seeds(config))
}

async fn survey_all_seeds(config: &RedisConfig) -> Result<Survey, ConnectError> {
    config.check()?;
    let keys = Keys::new(&config.prefix, &config.cluster)?;
    let mut report = Survey {
        servers: Vec::new(),
        failed_servers: Vec::new(),
        slots: None,
        topology_error: None,
        sentinels: Vec::new(),
        known_sentinels: 0,
        replicas: Vec::new(),
    };
    topology::inspect(config, &keys, &mut report).await;
    // Makes the same calls as a node, on scratch keys, and records the failures in each `Server`.
    smoke_test::run(config, &keys, &mut report.servers).await?;
    Ok(report)
}

struct SurveyClient {
    address: Address,
    config: RedisConfig,
    connection: connect::Connection,
}

impl SurveyClient {
    async fn connect(
        config: &RedisConfig,
        address: &Address,
        announced_host: Option<&str>,
    ) -> Result<Self, FailedServer> {
        let settings = connect::timeouts(config);
        let certificate_name = CertificateName::default();
        if let Some(announced_host) = announced_host {
            certificate_name.set_announced(announced_host);
        }
        let connection = connect::open(config, address, &certificate_name, &settings)
            .await
            .map_err(|error| FailedServer::new(address, error))?;
        Ok(Self {
            address: address.clone(),
            config: config.clone(),
            connection,
        })
    }

    fn peer(&self) -> String {
        format!("Redis at {}", self.address)
    }

    /// Describes a server that responds, but that nodes do not use.
    fn to_unusable(&self, why: String) -> FailedServer {
        FailedServer::new(&self.address, PortError::Refused(why))
    }

    /// Describes a server that did not reply to a request.
    fn to_silent(&self, error: &redis::RedisError) -> FailedServer {
        FailedServer::new(&self.address, error::from_no_reply(&self.peer(), error).error)
    }
}
