//! The settings of the gossip adapter, and their validation.

use std::net::SocketAddr;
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

const MAX_SEEDS: usize = 64;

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
            if advertise.is_ipv4() != self.bind.is_ipv4() && !(self.bind.is_ipv6() && self.bind.ip().is_unspecified()) {
                let bind = self.bind;
                return Err(ConfigError::Families { bind, advertise });
            }
        }
        let check_range = |setting, value, in_range: bool, range| match in_range {
            true => Ok(()),
            false => Err(ConfigError::Time { setting, value, range }),
        };
        let period = self.probe_period;
        let rtt = self.probe_rtt;
        let in_range = (Duration::from_millis(50)..=Duration::from_secs(60)).contains(&period);
        check_range("probe_period", period, in_range, "from 50 ms to 60 s")?;
        let in_range = rtt >= Duration::from_millis(5) && rtt < period;
        check_range("probe_rtt", rtt, in_range, "at least 5 ms, and less than probe_period")?;
        let in_range = (period..=Duration::from_secs(600)).contains(&self.suspicion);
        check_range(
            "suspicion",
            self.suspicion,
            in_range,
            "at least probe_period, at most 10 min",
        )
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
    if let Ok(address) = seed.parse::<SocketAddr>() {
        return address.port() != 0 && !address.ip().is_unspecified();
    }
    seed.rsplit_once(':').is_some_and(|(host, port)| {
        let host_is_valid = (1..=253).contains(&host.len())
            && host
                .bytes()
                .all(|byte| byte.is_ascii_alphanumeric() || b"-._".contains(&byte));
        host_is_valid && port.parse::<u16>().is_ok_and(|port| port != 0)
    })
}
