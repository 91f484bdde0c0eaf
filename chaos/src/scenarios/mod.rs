//! All scenarios, in the order of their numbers.
//!
//! | module | faults |
//! | --- | --- |
//! | `redis` | Redis loses nodes, writes, or all data |
//! | `topology` | Redis is replaced, moved, resharded or failed over, without gossip |
//! | `notifications` | messages are lost, duplicated, too many, or too large |
//! | `outage` | Redis is unavailable for a long time |
//! | `gossip` | the network between the nodes loses packets or is partitioned |
//! | `issuer` | the identity provider fails or rotates its keys |
//! | `recheck` | a user is disabled at the provider |
//! | `stale` | a source of cached values fails during a rolling update |
//! | `hostile` | attacks |
//! | `clocks` | clocks show the wrong time |
//! | `nodes` | authmesh nodes are starved of CPU time, restarted, or replaced |
//! | `failover` | the servers that the workers follow fail in turn |
//! | `silence` | new nodes start while the earlier ones are silent |
//! | `random` | random combinations |

mod clocks;
mod failover;
mod gossip;
mod hostile;
mod issuer;
mod nodes;
mod notifications;
mod outage;
mod random;
mod recheck;
mod redis;
mod rollouts;
mod silence;
mod stale;
mod topology;

pub(crate) use self::redis::await_failover;
use crate::runner::Scenario;

/// Declares a scenario: its number in the report, its name, the fault, the expected behaviour, a function that returns
/// its [`ClusterSpec`](crate::deployment::ClusterSpec), and the function that runs it.
macro_rules! scenario {
    ($number:literal, $name:literal, $fault:literal, $expected:literal, $spec:expr, $run:path) => {
        $crate::runner::Scenario {
            number: $number,
            name: $name,
            fault: $fault,
            expected: $expected,
            spec: $spec,
            run: |scenario| Box::pin($run(scenario)),
        }
    };
}
pub(crate) use scenario;

/// Every scenario.
pub fn all() -> Vec<Scenario> {
    let mut all: Vec<Scenario> = [
        redis::scenarios(),
        topology::scenarios(),
        notifications::scenarios(),
        outage::scenarios(),
        gossip::scenarios(),
        issuer::scenarios(),
        recheck::scenarios(),
        stale::scenarios(),
        clocks::scenarios(),
        hostile::scenarios(),
        nodes::scenarios(),
        failover::scenarios(),
        silence::scenarios(),
        random::scenarios(),
        vec![crate::busy::SCENARIO],
    ]
    .into_iter()
    .flatten()
    .collect();
    all.sort_by_key(|scenario| sort_key(scenario.number));
    all
}

/// `7b` comes after `7` and before `8`.
pub(crate) fn sort_key(number: &str) -> (u32, &str) {
    let letters = number.trim_start_matches(|digit: char| digit.is_ascii_digit());
    let digits = &number[..number.len() - letters.len()];
    (digits.parse().unwrap_or(u32::MAX), letters)
}
