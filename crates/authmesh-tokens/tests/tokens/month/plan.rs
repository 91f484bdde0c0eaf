//! What happens in a month.

use authmesh_sim::rng::Rng;

const MINUTE: u64 = 60;
const HOUR: u64 = 60 * MINUTE;
pub(super) const DAY: u64 = 24 * HOUR;
/// How many days something happens. Afterwards there is no news.
pub(super) const DAYS: u64 = 30;

/// Something that happens. Nodes are numbers, times are seconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Event {
    /// Users and services come.
    Visit,
    /// A node stops, with or without notice to the others.
    Stop(usize, bool),
    /// It starts again, without what it had in its memory.
    Start(usize),
    /// All nodes start again, one after the other, perhaps with another prefix of tokens and another longest lifetime.
    Deployment(bool),
    /// The shared cache loses everything.
    CacheLost,
    /// The clock of a node is wrong by so much.
    Clock(usize, i64),
    /// So is that of the database.
    DatabaseClock(i64),
    /// The database is down, or up again.
    Database(bool),
    /// A node reaches the database no more, or again.
    Reachable(usize, bool),
    /// The database is backed up.
    Backup,
    /// It returns with the last backup, and an operator does what docs/token-records.md says.
    Restored,
    /// An operator has another key sign.
    Rotation,
    /// The signing key was stolen.
    StolenKey,
}

/// A cluster, and what happens to it.
#[derive(Debug)]
pub(super) struct Month {
    pub(super) nodes: usize,
    pub(super) events: Vec<(u64, Event)>,
}

impl Month {
    /// The month of a seed.
    pub(super) fn generate(seed: u64) -> Self {
        let mut rng = Rng::new(seed ^ 0x70c3_9500);
        let mut month = Self {
            nodes: rng.between(2, 4) as usize,
            events: Vec::new(),
        };
        // Of the clocks of a node, the database and Redis, one at a time is wrong: with two, no one can tell which.
        let has_wrong_database = rng.per_mille(200);
        for day in 0..DAYS {
            month.day(day * DAY, has_wrong_database, &mut rng);
        }
        month.events.sort_by_key(|(at, _)| *at);
        month
    }

    fn day(&mut self, day: u64, has_wrong_database: bool, rng: &mut Rng) {
        self.add(day + 3 * HOUR, Event::Backup);
        for _ in 0..4 {
            self.add(day + rng.below(DAY), Event::Visit);
        }
        if rng.per_mille(200) {
            self.add(day + 11 * HOUR, Event::Deployment(rng.per_mille(300)));
        }
        let at = day + rng.between(4 * HOUR, 20 * HOUR);
        let (node, brief) = (rng.index(self.nodes), rng.between(1, 20 * MINUTE));
        let long = rng.between(HOUR, 3 * DAY);
        match rng.below(16) {
            0 | 1 => self.add_fault(at, brief, Event::Stop(node, rng.per_mille(500)), Event::Start(node)),
            2..=5 if !has_wrong_database => {
                let skew = [
                    -3 * DAY as i64,
                    -7200,
                    -400,
                    -40,
                    40,
                    400,
                    7200,
                    3 * DAY as i64,
                    100 * DAY as i64,
                ];
                let skew = Event::Clock(node, skew[rng.index(skew.len())]);
                self.add_fault(at, [brief, long][rng.index(2)], skew, Event::Clock(node, 0));
            }
            2..=5 => {
                let skew = [-3 * DAY as i64, -7200, -40, 40, 7200, 3 * DAY as i64];
                let skew = Event::DatabaseClock(skew[rng.index(skew.len())]);
                self.add_fault(at, [brief, long][rng.index(2)], skew, Event::DatabaseClock(0));
            }
            7 | 8 => {
                let lasts = [brief, 5 * HOUR][rng.index(2)];
                self.add_fault(at, lasts, Event::Database(false), Event::Database(true));
            }
            9 => self.add_fault(at, brief, Event::Reachable(node, false), Event::Reachable(node, true)),
            10 => self.add(at, Event::CacheLost),
            11 => self.add(at, Event::Rotation),
            12 => self.add(at, Event::StolenKey),
            13 if rng.per_mille(500) => self.add(at, Event::Restored),
            _ => {}
        }
    }

    /// Something that ends. Users come shortly after both.
    fn add_fault(&mut self, at: u64, lasts: u64, begins: Event, ends: Event) {
        self.add(at, begins);
        self.add(at + 5, Event::Visit);
        self.add(at + lasts / 2, Event::Visit);
        self.add(at + lasts, ends);
        self.add(at + lasts + 5, Event::Visit);
    }

    fn add(&mut self, at: u64, event: Event) {
        self.events.push((at, event));
    }
}
