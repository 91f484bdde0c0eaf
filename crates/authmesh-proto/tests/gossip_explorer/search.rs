//! The world of a scenario, as it is searched.

use crate::gossip_explorer::event::Event;
use crate::gossip_explorer::scenarios::Scenario;
use crate::gossip_explorer::world::{NODES, World};
use crate::search;

#[derive(Clone)]
pub(crate) struct SearchState<'a> {
    world: World,
    scenario: &'a Scenario,
}

impl<'a> SearchState<'a> {
    pub(crate) fn new(scenario: &'a Scenario) -> Self {
        let world = World::settled(scenario);
        Self { world, scenario }
    }
}

impl search::World for SearchState<'_> {
    type Event = Event;

    fn events(&self, out: &mut Vec<Event>) {
        self.world.events(self.scenario, out);
    }

    fn step(&self, event: Event) -> Self {
        let world = self.world.step(self.scenario, event);
        Self { world, ..*self }
    }

    fn violation(&self) -> Option<String> {
        self.world.violation()
    }

    fn fingerprint(&self) -> u128 {
        self.world.fingerprint()
    }

    /// Whether a node serves requests; whether a receipt was given; and whether a running node lacks such a statement.
    fn classes(&self) -> u8 {
        let world = &self.world;
        let mut nodes = (0..NODES).filter(|at| world.node(*at).is_some());
        let lacks = |number: usize| {
            nodes
                .clone()
                .any(|at| world.node(at).is_some_and(|node| node.applied[number].is_none()))
        };
        let receipts = world
            .statement_states
            .iter()
            .enumerate()
            .filter(|(_, state)| state.confirmed.is_some());
        let receipts: Vec<bool> = receipts.map(|(number, _)| lacks(number)).collect();
        let answers = nodes.any(|at| world.coherent(at));
        u8::from(answers) | u8::from(!receipts.is_empty()) << 1 | u8::from(receipts.contains(&true)) << 2
    }

    fn describe_event(&self, event: Event) -> String {
        event.describe_event(&self.world)
    }

    fn describe(&self) -> String {
        self.world.describe()
    }

    fn takes_time(event: Event) -> bool {
        event.takes_time()
    }
}
