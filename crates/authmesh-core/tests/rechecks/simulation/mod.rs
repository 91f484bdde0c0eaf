//! Plays seeded histories on whole nodes in virtual time: users are disabled and enabled, the provider fails in several
//! ways, nodes restart or lose Redis, and caches are cleared. [`checks`] then compares every request with the truth.
//!
//! `cargo xtask simulate --rechecks` plays more seeds.

mod checks;

use std::sync::Arc;
use std::time::Duration;

use authmesh_core::{AuthMesh, UpstreamRules};
use authmesh_test_support::rng::Rng;
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::setup::{Condition, RecheckSetup, SECOND, timed};
use crate::support::{Wire, pass};
use checks::{Event, History, Request, Route, Tally};

const SEEDS: u64 = 2;
const LIFETIME: Duration = Duration::from_secs(10);
const ROUTE_MAX_AGE: Duration = Duration::from_secs(4);
const MAX_BACKOFF: Duration = Duration::from_secs(2);
/// Shorter than the maximum age of a verdict.
const DURATION: Duration = Duration::from_secs(240);
const STEP: Duration = Duration::from_millis(500);
const NODES: usize = 3;
const TOKENS: usize = 6;
/// This many of the tokens are used at every node in every step. The others are used now and then.
const BUSY_TOKENS: usize = 2;

#[test]
fn every_promise_about_rechecks_holds() {
    let setting = |name, default| std::env::var(name).map_or(default, |value| value.parse().unwrap());
    let from = setting("AUTHMESH_FROM", 0);
    let seeds = setting("AUTHMESH_SEEDS", SEEDS);
    let mut tally = Tally::default();
    for seed in from..from + seeds {
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        let history = runtime
            .enable_all()
            .start_paused(true)
            .build()
            .unwrap()
            .block_on(play(seed));
        if let Err(violation) = history.check(&mut tally) {
            panic!("seed {seed}: {violation}");
        }
    }
    println!("{tally:?}");
    // A history in which a rule never applies does not test it.
    assert!(
        seeds < SEEDS || tally.counts().iter().all(|count| *count > 10),
        "{tally:?}"
    );
}

struct Simulation {
    setup: RecheckSetup,
    rng: Rng,
    nodes: Vec<(AuthMesh, Arc<Wire>)>,
    history: History,
}

async fn play(seed: u64) -> History {
    let mut setup = RecheckSetup::new();
    setup.rules = UpstreamRules::recheck_every(LIFETIME);
    (setup.rules.backoff_ceiling, setup.rules.hard_timeout) = (MAX_BACKOFF, 3 * SECOND);
    let tokens = (0..TOKENS).map(|n| setup.token(&format!("user-{n}"), Duration::ZERO));
    let history = History::new(tokens.collect());
    let mut simulation = Simulation {
        setup,
        rng: Rng::new(seed, &[]),
        nodes: Vec::new(),
        history,
    };
    for node in 0..NODES {
        let node = simulation.start_node(node).await;
        simulation.nodes.push(node);
    }
    let began = Instant::now();
    let mut requests = JoinSet::new();
    while began.elapsed() < DURATION {
        if simulation.rng.below(12) == 0 {
            simulation.inject_event(seed % 2 == 1).await;
        }
        simulation.send_requests(&mut requests);
        pass(STEP).await;
    }
    let Simulation { setup, mut history, .. } = simulation;
    history.requests = requests.join_all().await;
    history.requests.sort_by_key(|request| request.began);
    history.responses = setup.provider.with(|state| state.responses.clone());
    history
}

impl Simulation {
    async fn start_node(&self, node: usize) -> (AuthMesh, Arc<Wire>) {
        let (mesh, wire) = self.setup.node_with_faulty_wire(&format!("node-{node}")).await;
        assert!(mesh.wait_for_keys(SECOND).await);
        (mesh, wire)
    }

    async fn inject_event(&mut self, may_cut_redis: bool) {
        let node = self.rng.below(NODES);
        let token = self.rng.below(TOKENS);
        let event = match self.rng.below(16) {
            0..=2 => Event::Disable(token),
            3..=5 => Event::Enable(token),
            6..=7 => {
                let faults = [
                    Condition::Down,
                    Condition::Hangs,
                    Condition::Limits,
                    Condition::Responds(2 * SECOND),
                ];
                Event::Provider(faults[self.rng.below(faults.len())])
            }
            8..=11 => Event::Provider(Condition::UP),
            12 => Event::Restart(node),
            13 => Event::Clear,
            14 if may_cut_redis => Event::CutRedis(node),
            _ => Event::HealRedis,
        };
        self.history.events.push((Instant::now(), event));
        let provider = &self.setup.provider;
        match event {
            Event::Disable(token) => provider.disable(&self.history.tokens[token]),
            Event::Enable(token) => provider.enable(&self.history.tokens[token]),
            Event::Provider(condition) => provider.set(condition),
            Event::Restart(node) => {
                let started = self.start_node(node).await;
                let (old, _) = std::mem::replace(&mut self.nodes[node], started);
                // Like a server, the old node first completes its requests.
                tokio::spawn(async move {
                    pass(4 * SECOND).await;
                    old.shutdown().await;
                });
            }
            Event::Clear => {
                let mesh = self.nodes[node].0.clone();
                tokio::spawn(async move { mesh.clear().await });
            }
            Event::CutRedis(node) => drop(self.nodes[node].1.faults().cut()),
            Event::HealRedis => self.nodes.iter().for_each(|(_, wire)| wire.faults().clear()),
        }
    }

    fn send_requests(&mut self, requests: &mut JoinSet<Request>) {
        let mut targets: Vec<_> = (0..NODES * BUSY_TOKENS)
            .map(|n| (n % NODES, n / NODES, Route::Ordinary))
            .collect();
        let node = self.rng.below(NODES);
        let token = self.rng.below(TOKENS);
        let route = [Route::Sensitive, Route::MaxAge, Route::Ordinary][self.rng.below(3)];
        targets.push((node, token, route));
        for (node, token, route) in targets {
            let verifier = self.nodes[node].0.verifier();
            let verifier = match route {
                Route::Ordinary => verifier,
                Route::Sensitive => verifier.sensitive(),
                Route::MaxAge => verifier.max_age(ROUTE_MAX_AGE),
            };
            let text = self.history.tokens[token].clone();
            requests.spawn(async move {
                let began = Instant::now();
                let (outcome, wait) = timed(&verifier, &text).await;
                Request {
                    node,
                    token,
                    route,
                    outcome,
                    began,
                    ended: began + wait,
                }
            });
        }
    }
}
