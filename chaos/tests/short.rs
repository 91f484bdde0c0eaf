//! Short scenarios (about 20 s each) that run with the other tests. They ignore performance goals, because guarantees
//! must hold even on a busy machine.

use authmesh_chaos::history::Recorder;
use authmesh_chaos::runner::{RunningScenario, run_until_staged};
use authmesh_chaos::scenarios;
use tokio::runtime::Runtime;

const SEED: u64 = 1;

fn assert_passes(name: &str) {
    let all = scenarios::all();
    let scenario = all.iter().find(|scenario| scenario.name == name).unwrap();
    let outcome = run_until_staged(|| {
        let running = RunningScenario::run(scenario, SEED, 0.5, Recorder::default());
        Runtime::new().unwrap().block_on(running)
    });
    if !outcome.skipped.is_empty() {
        authmesh_test_support::tools::missing(&outcome.skipped);
    }
    assert!(outcome.passed(), "{:#?}", outcome.findings.violations);
    assert_eq!(outcome.not_staged, "");
}

macro_rules! scenarios {
    ($($test:ident: $name:literal,)*) => {
        $(
            #[test]
            fn $test() {
                assert_passes($name);
            }
        )*
    };
}

scenarios! {
    revocations_survive_a_killed_primary: "primary-killed",
    nodes_catch_up_after_lost_notifications: "bells-dropped",
    isolated_node_reports_that_it_is_blind: "one-node-cut",
    cluster_without_redis_continues_after_a_death: "redis-down-member-dead",
}
