//! The settings of the gossip adapter, and their validation.

use std::net::SocketAddr;
use std::ops::RangeInclusive;
use std::time::Duration;

use authmesh_core::BuildError;
use authmesh_core::setup::variables::Variables;

use crate::swim::Timings;

/// Gossip settings.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GossipConfig {
    /// Where this node listens, over UDP and TCP, and sends from. Port 0 picks a free port. Default: `0.0.0.0:7946`.
    pub bind: SocketAddr,
    /// The address at which other nodes reach this node. They must also see it as the source of this node's traffic.
    /// Port 0 means the port of `bind`. Default: `None`, the local address that the system uses to reach a seed.
    pub advertise: Option<SocketAddr>,
    /// Where to find other nodes, each `host:port`. A host name stands for all its addresses, and is looked up again at
    /// intervals, more often while there are few members. The list may include the node itself. Default: none.
    pub seeds: Vec<String>,
    /// How often to probe a member, 50 ms to 60 s. Default: 1 s.
    pub probe_period: Duration,
    /// Timeout for a direct probe, less than `probe_period`. In the rest of the period, other nodes probe on this
    /// node's behalf. Default: 300 ms.
    pub probe_rtt: Duration,
    /// How long a suspected member has to answer before it counts as down, from `probe_period` to 10 min. Default: 3 s.
    pub suspicion: Duration,
}

impl Default for GossipConfig {
    fn default() -> Self {
        Self {
            bind: SocketAddr::from(([0, 0, 0, 0], 7946)),
            advertise: None,
            seeds: Vec::new(),
            probe_period: Duration::from_secs(1),
            probe_rtt: Duration::from_millis(300),
            suspicion: Duration::from_secs(3),
        }
    }
}

/// An invalid setting. The message says how to fix it.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ConfigError {
    /// A seed is not `host:port`.
    #[error("gossip.seeds: {0:?} is not host:port, such as \"authmesh.prod.svc:7946\" or \"10.0.0.7:7946\"")]
    Seed(String),
    /// There are too many seeds.
    #[error("gossip.seeds: {0} are too many; list at most {MAX_SEEDS}, or one host name that resolves to all nodes")]
    TooManySeeds(usize),
    /// The advertised address is unspecified, such as `0.0.0.0`.
    #[error(
        "gossip.advertise: {0} is not an address that other nodes can reach; set a reachable address, or remove the setting"
    )]
    Advertise(SocketAddr),
    /// The addresses of `bind` and `advertise` belong to different families.
    #[error(
        "gossip.advertise: {advertise} cannot be reached by a socket that is bound to {bind}; use two IPv4 or two \
         IPv6 addresses"
    )]
    Families {
        /// The bound address.
        bind: SocketAddr,
        /// The advertised address.
        advertise: SocketAddr,
    },
    /// A duration is out of range.
    #[error("gossip.{setting}: {value:?} is out of range; {range}")]
    Time {
        /// The setting.
        setting: &'static str,
        /// Its value.
        value: Duration,
        /// The allowed range.
        range: &'static str,
    },
}

/// Why a seed is not `host:port`. The server has a message for each.
#[doc(hidden)]
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SeedError {
    UnspecifiedAddress,
    InvalidHost,
    MissingPort,
    InvalidPort,
}

const MAX_SEEDS: usize = 64;

// The rules that the server shares, so that it can report each violation with its line.
impl GossipConfig {
    #[doc(hidden)]
    pub const MAX_SEEDS: usize = MAX_SEEDS;
    #[doc(hidden)]
    pub const MAX_HOST_BYTES: usize = 253;
    #[doc(hidden)]
    pub const PROBE_PERIODS: RangeInclusive<Duration> = Duration::from_millis(50)..=Duration::from_secs(60);
    #[doc(hidden)]
    pub const MIN_PROBE_RTT: Duration = Duration::from_millis(5);
    #[doc(hidden)]
    pub const MAX_SUSPICION: Duration = Duration::from_secs(600);

    #[doc(hidden)]
    #[must_use]
    pub fn rtt_fits_period(probe_rtt: Duration, probe_period: Duration) -> bool {
        probe_rtt < probe_period
    }

    #[doc(hidden)]
    #[must_use]
    pub fn period_fits_suspicion(probe_period: Duration, suspicion: Duration) -> bool {
        probe_period <= suspicion
    }

    /// Checks everything about a seed except its length.
    #[doc(hidden)]
    pub fn check_seed_syntax(seed: &str) -> Result<(), SeedError> {
        let port = match seed.parse::<SocketAddr>() {
            Ok(address) if address.ip().is_unspecified() => return Err(SeedError::UnspecifiedAddress),
            Ok(address) => address.port(),
            Err(_) => {
                let (host, port) = seed.rsplit_once(':').ok_or(SeedError::MissingPort)?;
                if !is_host_name(host) {
                    return Err(SeedError::InvalidHost);
                }
                port.parse::<u16>().map_err(|_| SeedError::InvalidPort)?
            }
        };

        if port == 0 {
            return Err(SeedError::InvalidPort);
        }
        Ok(())
    }
}

impl GossipConfig {
    /// Checks every setting.
    ///
    /// # Errors
    /// The first invalid setting.
    pub fn check(&self) -> Result<(), ConfigError> {
        if self.seeds.len() > MAX_SEEDS {
            return Err(ConfigError::TooManySeeds(self.seeds.len()));
        }
        if let Some(seed) = self.seeds.iter().find(|seed| !is_host_and_port(seed)) {
            return Err(ConfigError::Seed(seed.clone()));
        }

        if let Some(advertise) = self.advertise {
            if advertise.ip().is_unspecified() {
                return Err(ConfigError::Advertise(advertise));
            }
            // On most systems a socket that is bound to all IPv6 addresses also handles IPv4.
            let is_dual_stack = self.bind.is_ipv6() && self.bind.ip().is_unspecified();
            if advertise.is_ipv4() != self.bind.is_ipv4() && !is_dual_stack {
                let bind = self.bind;
                return Err(ConfigError::Families { bind, advertise });
            }
        }

        self.check_timers()
    }

    fn check_timers(&self) -> Result<(), ConfigError> {
        if !Self::PROBE_PERIODS.contains(&self.probe_period) {
            return Err(ConfigError::Time {
                setting: "probe_period",
                value: self.probe_period,
                range: "from 50 ms to 60 s",
            });
        }
        if self.probe_rtt < Self::MIN_PROBE_RTT || !Self::rtt_fits_period(self.probe_rtt, self.probe_period) {
            return Err(ConfigError::Time {
                setting: "probe_rtt",
                value: self.probe_rtt,
                range: "at least 5 ms, and less than probe_period",
            });
        }
        if self.suspicion > Self::MAX_SUSPICION || !Self::period_fits_suspicion(self.probe_period, self.suspicion) {
            return Err(ConfigError::Time {
                setting: "suspicion",
                value: self.suspicion,
                range: "at least probe_period, at most 10 min",
            });
        }
        Ok(())
    }

    /// Reads the server's variables `AUTHMESH_GOSSIP_*`. `None` if gossip is disabled. For `join_from_env`.
    #[doc(hidden)]
    pub fn from_variables(env: &mut Variables) -> Result<Option<Self>, BuildError> {
        const BIND: &str = "AUTHMESH_GOSSIP_BIND";
        // As in the server, settings with a default are allowed while gossip is off.
        let probe_period = env.duration("AUTHMESH_GOSSIP_PROBE_PERIOD")?;
        let probe_rtt = env.duration("AUTHMESH_GOSSIP_PROBE_RTT")?;
        let suspicion = env.duration("AUTHMESH_GOSSIP_SUSPICION")?;
        let Some(bind) = env.address(BIND)? else {
            return env.reject_section("AUTHMESH_GOSSIP_", BIND).map(|()| None);
        };

        let default = Self::default();
        let config = Self {
            bind,
            advertise: env.address("AUTHMESH_GOSSIP_ADVERTISE")?,
            seeds: env.list("AUTHMESH_GOSSIP_SEEDS")?,
            probe_period: probe_period.unwrap_or(default.probe_period),
            probe_rtt: probe_rtt.unwrap_or(default.probe_rtt),
            suspicion: suspicion.unwrap_or(default.suspicion),
        };

        config.check().map_err(|error| {
            let message = error.to_string();
            let (setting, problem) = message.split_once(": ").unwrap_or(("", &message));
            env.error(setting, problem)
        })?;
        Ok(Some(config))
    }

    pub(crate) const fn timings(&self) -> Timings {
        Timings {
            probe_period: self.probe_period,
            probe_rtt: self.probe_rtt,
            suspicion: self.suspicion,
        }
    }
}

fn is_host_and_port(seed: &str) -> bool {
    let is_name_too_long = seed
        .rsplit_once(':')
        .is_some_and(|(host, _)| is_host_name(host) && host.len() > GossipConfig::MAX_HOST_BYTES);
    !is_name_too_long && GossipConfig::check_seed_syntax(seed).is_ok()
}

fn is_host_name(host: &str) -> bool {
    !host.is_empty()
        && host
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || b"-._".contains(&byte))
}
