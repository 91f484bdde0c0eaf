//! Breadth-first search through every state of a world. It reports a shortest path to a violation.
#![expect(clippy::disallowed_types, reason = "millions of states are looked up, never listed")]

use std::collections::{HashMap, VecDeque};
use std::hash::Hasher;
use std::io::Write as _;
use std::rc::Rc;

/// One state of a model.
pub(crate) trait World: Clone {
    type Event: Copy;
    /// Everything that can happen now.
    fn events(&self, out: &mut Vec<Self::Event>);
    /// The state after an event.
    fn step(&self, event: Self::Event) -> Self;
    /// Describes the violated invariant, if any.
    fn violation(&self) -> Option<String>;
    /// Equal for worlds that behave alike.
    fn fingerprint(&self) -> u128;
    /// What is counted: a world is in a class if its bit is set.
    fn classes(&self) -> u8;
    /// Describes an event, given the state before it.
    fn describe_event(&self, event: Self::Event) -> String;
    /// Describes the state in one line.
    fn describe(&self) -> String;
    /// Whether time passes with it: what takes the least time comes first.
    fn takes_time(_event: Self::Event) -> bool {
        true
    }
    /// Whether nothing is left to do. From every state there must be a path to such a one by events that happen by
    /// themselves.
    fn is_at_rest(&self) -> bool {
        true
    }
    fn happens_by_itself(_event: Self::Event) -> bool {
        false
    }
}

/// What a search found.
#[derive(Debug, Default)]
pub(crate) struct Report {
    pub(crate) states: usize,
    pub(crate) steps: usize,
    /// How much time the longest of the shortest paths takes.
    pub(crate) depth: usize,
    /// How many states are in each class.
    pub(crate) classes: [usize; 8],
    pub(crate) violation: Option<Violation>,
    /// The search ended at its limit of states.
    pub(crate) hit_limit: bool,
}

#[derive(Debug)]
pub(crate) struct Violation {
    pub(crate) message: String,
    pub(crate) trace: Vec<String>,
}

/// Visits every state; at most `limit`.
pub(crate) fn explore<W: World>(first: &W, limit: usize) -> Report {
    let mut visited = HashMap::from([(first.fingerprint(), 0_u32)]);
    // From which state each was reached first, and how.
    let mut from: Vec<Option<(u32, W::Event)>> = vec![None];
    // Each as the world before it and the event that leads to it: many have the same one before them, and worlds are
    // large.
    let mut open = VecDeque::from([(Rc::new(first.clone()), None, 0_u32)]);
    let mut later = VecDeque::new();
    let mut resting = Vec::new();
    let mut edges = Vec::new();
    let mut report = Report::default();
    let mut events = Vec::new();
    'search: while let Some((before, event, at)) = open.pop_front() {
        let world = event.map_or(before.clone(), |event| Rc::new(before.step(event)));
        drop(before);
        let classes = world.classes();
        for (class, count) in report.classes.iter_mut().enumerate() {
            *count += usize::from(classes >> class & 1);
        }
        if world.is_at_rest() {
            resting.push(at);
        }
        world.events(&mut events);
        for event in &events {
            report.steps += 1;
            let next = world.step(*event);
            if let Some(message) = next.violation() {
                let trace = build_trace(first, &from, at, Some(*event));
                report.violation = Some(Violation { message, trace });
                break 'search;
            }
            let number = *visited.entry(next.fingerprint()).or_insert_with(|| {
                let number = from.len() as u32;
                from.push(Some((at, *event)));
                let place = (world.clone(), Some(*event), number);
                match W::takes_time(*event) {
                    true => later.push_back(place),
                    false => open.push_back(place),
                }
                number
            });
            if W::happens_by_itself(*event) && number != at {
                edges.push((number, at));
            }
        }
        if from.len() > limit {
            report.hit_limit = true;
            break;
        }
        if open.is_empty() {
            report.depth += usize::from(!later.is_empty());
            std::mem::swap(&mut open, &mut later);
        }
    }
    report.states = from.len();
    if report.violation.is_none()
        && !report.hit_limit
        && let Some(stuck) = first_stuck_state(resting, edges, from.len())
    {
        report.violation = Some(Violation {
            message: "from here the world never comes to rest".into(),
            trace: build_trace(first, &from, stuck, None),
        });
    }
    report
}

/// The first state from which no state at rest can be reached. Each edge is (to, from).
fn first_stuck_state(mut resting: Vec<u32>, mut edges: Vec<(u32, u32)>, states: usize) -> Option<u32> {
    edges.sort_unstable();
    let mut rests = vec![false; states];
    for state in &resting {
        rests[*state as usize] = true;
    }
    while let Some(state) = resting.pop() {
        let first = edges.partition_point(|(to, _)| *to < state);
        for (_, from) in edges[first..].iter().take_while(|(to, _)| *to == state) {
            if !std::mem::replace(&mut rests[*from as usize], true) {
                resting.push(*from);
            }
        }
    }
    rests.iter().position(|rests| !rests).map(|at| at as u32)
}

fn build_trace<W: World>(first: &W, from: &[Option<(u32, W::Event)>], at: u32, last: Option<W::Event>) -> Vec<String> {
    let back = std::iter::successors(from[at as usize], |(before, _)| from[*before as usize]);
    let mut path: Vec<W::Event> = last.into_iter().chain(back.map(|(_, event)| event)).collect();
    path.reverse();
    let mut world = first.clone();
    let lines = path.into_iter().map(|event| {
        let description = world.describe_event(event);
        world = world.step(event);
        format!("{description}\n        {}", world.describe())
    });
    lines.collect()
}

/// Whether worlds with one fingerprint lead to the same fingerprints, in every state that can be reached.
pub(crate) fn check_fingerprints<W: World>(first: &W) -> Result<(), String> {
    let successors = |world: &W| {
        let mut events = Vec::new();
        world.events(&mut events);
        let next: Vec<W> = events.iter().map(|event| world.step(*event)).collect();
        let mut prints: Vec<(u128, bool)> = next
            .iter()
            .map(|next| (next.fingerprint(), next.violation().is_some()))
            .collect();
        prints.sort_unstable();
        prints.dedup();
        (next, prints)
    };
    let mut visited = HashMap::new();
    let mut open = vec![first.clone()];
    while let Some(world) = open.pop() {
        let (next, prints) = successors(&world);
        match visited.get(&world.fingerprint()) {
            Some((other, known)) if *known != prints => {
                return Err(format!("{}\nis taken for\n{other}", world.describe()));
            }
            Some(_) => {}
            None => {
                visited.insert(world.fingerprint(), (world.describe(), prints));
                open.extend(next);
            }
        }
    }
    Ok(())
}

/// Two lanes of 64 bits: so many states as are visited here do not collide by chance.
pub(crate) struct FingerprintHasher(u64, u64, [u64; 2]);

impl Hasher for FingerprintHasher {
    fn write(&mut self, bytes: &[u8]) {
        let (words, rest) = bytes.as_chunks();
        for word in words {
            self.write_u64(u64::from_le_bytes(*word));
        }
        for byte in rest {
            self.write_u64(u64::from(*byte) | 1 << 56);
        }
    }

    fn write_u64(&mut self, word: u64) {
        let word = match self.2 {
            [one, other] if word == one => other,
            [one, other] if word == other => one,
            _ => word,
        };
        self.0 = (self.0.rotate_left(23) ^ word).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        self.1 = (self.1 ^ word).wrapping_mul(0xff51_afd7_ed55_8ccd).rotate_left(31);
    }

    fn write_u8(&mut self, byte: u8) {
        self.write_u64(byte.into());
    }

    fn write_u32(&mut self, word: u32) {
        self.write_u64(word.into());
    }

    fn write_usize(&mut self, word: usize) {
        self.write_u64(word as u64);
    }

    fn finish(&self) -> u64 {
        self.0
    }
}

impl FingerprintHasher {
    pub(crate) const NEW: Self = Self(1, 2, [0; 2]);

    /// A hasher that swaps two IDs, each of which consists of one repeated byte.
    pub(crate) fn swapping(names: [u8; 2]) -> Self {
        Self(1, 2, names.map(|name| u64::from_ne_bytes([name; 8])))
    }

    pub(crate) fn finish_u128(&self) -> u128 {
        let mix = |mut word: u64| {
            word ^= word >> 32;
            word = word.wrapping_mul(0xd6e8_feb8_6659_fd93);
            word ^ word >> 29
        };
        u128::from(mix(self.0)) << 64 | u128::from(mix(self.1))
    }
}

/// Whether the run is the longer one.
pub(crate) fn is_full() -> bool {
    match std::env::var("AUTHMESH_EXPLORE") {
        Ok(size) if size == "full" => true,
        Ok(size) => panic!("AUTHMESH_EXPLORE is \"{size}\"; it may be \"full\", or not set"),
        Err(_) => false,
    }
}

/// Writes directly to the terminal, so that the coverage is also visible if the test passes.
pub(crate) fn print_coverage(line: &str) {
    let _ = writeln!(std::io::stderr(), "{line}");
}
