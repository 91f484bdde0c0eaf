//! The phases of a run, and the environment variables that shorten it.

use std::time::Duration;

use authmesh_test_support::rng::Rng;

const PHASES_VAR: &str = "AUTHMESH_BUSY_PHASES";
const READS_VAR: &str = "AUTHMESH_BUSY_READS";
const DEFAULT_OUTAGE: Duration = Duration::from_secs(180);
const DEFAULT_READS_PER_SECOND: u32 = 1_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FaultKind {
    Deploy,
    CrashLoop,
    Failover,
    EmptiedRedis,
    NoRedis,
    NoProvider,
    NoDatabase,
}

impl FaultKind {
    pub(super) const ALL: [Self; 7] = [
        Self::Deploy,
        Self::CrashLoop,
        Self::Failover,
        Self::EmptiedRedis,
        Self::NoRedis,
        Self::NoProvider,
        Self::NoDatabase,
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
        }
    }
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Phase {
    pub(super) fault: FaultKind,
    /// How long the fault lasts, if it is an outage.
    pub(super) outage: Duration,
}

#[derive(Debug)]
pub struct Plan {
    chosen_phases: Option<Vec<Phase>>,
    pub(super) reads_per_second: u32,
}

impl Plan {
    pub fn from_env() -> Result<Self, String> {
        let phases = std::env::var(PHASES_VAR).ok();
        let reads = std::env::var(READS_VAR).map_or(Ok(DEFAULT_READS_PER_SECOND), |reads| reads.parse());
        Ok(Self {
            chosen_phases: phases
                .map(|list| list.split(',').map(parse_phase).collect())
                .transpose()?,
            reads_per_second: reads.map_err(|error| format!("{READS_VAR}: {error}"))?,
        })
    }

    /// The chosen phases, or else all in random order.
    pub(super) fn phases(&self, rng: &mut Rng) -> Vec<Phase> {
        self.chosen_phases.clone().unwrap_or_else(|| {
            let mut all = FaultKind::ALL.map(|fault| Phase {
                fault,
                outage: DEFAULT_OUTAGE,
            });
            all.sort_by_cached_key(|_| rng.next_u64());
            all.into()
        })
    }
}

fn parse_phase(text: &str) -> Result<Phase, String> {
    let (name, outage) = match text.split_once('=') {
        Some((name, seconds)) => (name, seconds.parse().map(Duration::from_secs)),
        None => (text, Ok(DEFAULT_OUTAGE)),
    };
    let Some(fault) = FaultKind::ALL.into_iter().find(|fault| fault.name() == name) else {
        let names = FaultKind::ALL.map(FaultKind::name).join(", ");
        return Err(format!("{PHASES_VAR}: {name:?} is none of {names}"));
    };

    let outage = outage.map_err(|error| format!("{PHASES_VAR}: {text}: {error}"))?;
    Ok(Phase { fault, outage })
}
