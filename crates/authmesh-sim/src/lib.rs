//! A simulated cluster in virtual time.
//!
//! The simulation has up to 1,000 nodes that run the real state machines of [`authmesh_proto`], a model of Redis
//! Cluster and its network links, and clocks that drift, jump and stop. One event queue in virtual time replaces
//! threads, sleeps and the real clock. The same seed gives the same trace.
//!
//! - A *host* is a simulated machine, which runs one node at a time.
//! - A *defect* is a bug that is injected on purpose, to show that the checker notices it.
//! - An *excuse* is a documented limitation that explains a failed check, so that the simulation still passes.
//! - A *window* is a group of planned events in a 30-day simulation. The time between windows is skipped.
//!
//! | module | what it is |
//! | --- | --- |
//! | [`scenario`] | the cluster and the faults that a seed generates |
//! | [`world`] | the queue of events, network links, faults and client requests |
//! | [`node`] | a node: the state machines, and a thin event loop like the SDK's |
//! | [`redis`] | Redis Cluster: scripts, lagging replicas, old primaries after a failover, migrating slots |
//! | [`checker`] | the true history, and the invariants that are checked after each step |
//! | [`rules`] | safety rules that can be disabled, to show that the checker then finds a violation |
//! | [`issuers`] | a separate, smaller simulation: a month of JWKS refreshes |
//! | [`spread`] | gossip among up to 1,024 nodes: whether it works, and how much traffic it takes |
//! | [`trace`] | the events of a simulation, as a hash and as text |
#![forbid(unsafe_code)]

mod bearer;
pub mod checker;
pub mod clock;
pub mod issuers;
mod names;
pub mod node;
pub mod redis;
pub mod rng;
pub mod rules;
pub mod scenario;
pub mod spread;
pub mod trace;
pub mod world;

use rules::EnabledRules;
use scenario::Scenario;
use world::{Outcome, World};

/// Runs a seed. If an invariant is violated, runs it again to record the trace as text.
#[must_use]
pub fn simulate(scenario: &Scenario, rules: EnabledRules) -> Outcome {
    let run = |keep_text| World::new(scenario.clone(), rules, keep_text).run();
    let outcome = run(false);
    match outcome.violation {
        None => outcome,
        Some(_) => run(true),
    }
}
