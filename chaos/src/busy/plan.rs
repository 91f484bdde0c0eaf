//! The phases of a run, and the environment variables that shorten or lighten it.

use std::time::Duration;

use authmesh_test_support::rng::Rng;

pub(crate) const VARIABLES: [&str; 4] = [PHASES_VAR, READS_VAR, WRITES_VAR, VERIFICATIONS_VAR];
const PHASES_VAR: &str = "AUTHMESH_BUSY_PHASES";
const READS_VAR: &str = "AUTHMESH_BUSY_READS";
const WRITES_VAR: &str = "AUTHMESH_BUSY_WRITES";
const VERIFICATIONS_VAR: &str = "AUTHMESH_BUSY_TOKENS";
const DEFAULT_OUTAGE: Duration = Duration::from_secs(180);
const DEFAULT_MANY_WRITES_TIME: Duration = Duration::from_secs(30);
const DEFAULT_READS_PER_SECOND: u32 = 1_000;
const DEFAULT_WRITES_PER_SECOND: u32 = 200;
const DEFAULT_VERIFICATIONS_PER_SECOND: u32 = 400;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FaultKind {
    Deploy,
    CrashLoop,
    Failover,
    EmptiedRedis,
    NoRedis,
    NoProvider,
    NoDatabase,
    ManyWrites,
}

impl FaultKind {
    pub(super) const ALL: [Self; 8] = [
        Self::Deploy,
        Self::CrashLoop,
        Self::Failover,
        Self::EmptiedRedis,
        Self::NoRedis,
        Self::NoProvider,
        Self::NoDatabase,
        Self::ManyWrites,
    ];

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Deploy => "deploy",
            Self::CrashLoop => "crash-loop",
            Self::Failover => "failover",
            Self::EmptiedRedis => "emptied-redis",
            Self::NoRedis => "no-redis",
            Self::NoProvider => "no-provider",
            Self::NoDatabase => "no-database",
            Self::ManyWrites => "many-writes",
        }
    }

    pub(super) fn starts_nodes(self) -> bool {
        matches!(self, Self::Deploy | Self::CrashLoop)
    }

    fn default_length(self) -> Duration {
        match self {
            Self::ManyWrites => DEFAULT_MANY_WRITES_TIME,
            _ => DEFAULT_OUTAGE,
        }
    }
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Phase {
    pub(super) fault: FaultKind,
    /// How long the fault lasts, if it is an outage or a flood of writes.
    pub(super) length: Duration,
}

#[derive(Debug)]
pub struct Plan {
    chosen_phases: Option<Vec<Phase>>,
    pub(super) reads_per_second: u32,
    pub(super) writes_per_second: u32,
    pub(super) verifications_per_second: u32,
}

impl Plan {
    pub fn from_env() -> Result<Self, String> {
        let phases = std::env::var(PHASES_VAR).ok();
        Ok(Self {
            chosen_phases: phases
                .map(|list| list.split(',').map(parse_phase).collect())
                .transpose()?,
            reads_per_second: rate_from_env(READS_VAR, DEFAULT_READS_PER_SECOND)?,
            writes_per_second: rate_from_env(WRITES_VAR, DEFAULT_WRITES_PER_SECOND)?,
            verifications_per_second: rate_from_env(VERIFICATIONS_VAR, DEFAULT_VERIFICATIONS_PER_SECOND)?,
        })
    }

    /// The chosen phases, or else all in random order.
    pub(super) fn phases(&self, rng: &mut Rng) -> Vec<Phase> {
        self.chosen_phases.clone().unwrap_or_else(|| {
            let mut all = FaultKind::ALL.map(|fault| Phase {
                fault,
                length: fault.default_length(),
            });
            all.sort_by_cached_key(|_| rng.next_u64());
            all.into()
        })
    }
}

fn rate_from_env(variable: &str, default: u32) -> Result<u32, String> {
    let rate = std::env::var(variable).map_or(Ok(default), |rate| rate.parse());
    rate.map_err(|error| format!("{variable}: {error}"))
}

fn parse_phase(text: &str) -> Result<Phase, String> {
    let (name, seconds) = text
        .split_once('=')
        .map_or((text, None), |(name, seconds)| (name, Some(seconds)));
    let Some(fault) = FaultKind::ALL.into_iter().find(|fault| fault.name() == name) else {
        let names = FaultKind::ALL.map(FaultKind::name).join(", ");
        return Err(format!("{PHASES_VAR}: {name:?} is none of {names}"));
    };

    let length = seconds.map_or(Ok(fault.default_length()), |seconds| {
        seconds.parse().map(Duration::from_secs)
    });
    let length = length.map_err(|error| format!("{PHASES_VAR}: {text}: {error}"))?;
    Ok(Phase { fault, length })
}
