//! Generates the events of a simulated month. All times are in seconds.

use authmesh_sim::rng::Rng;

const MINUTE: u64 = 60;
const HOUR: u64 = 60 * MINUTE;
pub(super) const DAY: u64 = 24 * HOUR;
/// The number of days with events.
pub(super) const DAYS: u64 = 30;

/// User traffic, a fault or an operator's action.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Event {
    /// Users and services create, use and revoke tokens.
    Traffic,
    /// A node shuts down, or crashes.
    Stop { node: usize, is_graceful: bool },
    /// The node with this index starts with empty memory.
    Start(usize),
    /// A rolling restart, which may change the token prefix and the maximum lifetime.
    Deployment { changes_settings: bool },
    /// The shared cache loses everything.
    CacheLost,
    /// The clock of the node with this index is off by this many seconds.
    ClockSkew(usize, i64),
    /// The database's clock is off by this many seconds.
    DatabaseClockSkew(i64),
    /// The database goes down, or comes back.
    Database { is_up: bool },
    /// A node loses or regains its connection to the database.
    DatabaseLink { node: usize, is_up: bool },
    /// The database is backed up.
    Backup,
    /// The database is restored from the last backup, and an operator follows docs/token-records.md.
    Restored,
    /// An operator rotates the signing key.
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
    pub(super) fn generate(seed: u64) -> Self {
        let mut rng = Rng::new(seed ^ 0x70c3_9500);
        let mut month = Self {
            nodes: rng.between(2, 4) as usize,
            events: Vec::new(),
        };
        // Skews either node clocks or the database's: if two of the three clocks are wrong, the median is wrong too.
        let skews_database_clock = rng.per_mille(200);
        for day in 0..DAYS {
            month.add_day(day * DAY, skews_database_clock, &mut rng);
        }
        month.events.sort_by_key(|(at, _)| *at);
        month
    }

    fn add_day(&mut self, day: u64, skews_database_clock: bool, rng: &mut Rng) {
        self.add(day + 3 * HOUR, Event::Backup);
        for _ in 0..4 {
            self.add(day + rng.below(DAY), Event::Traffic);
        }
        if rng.per_mille(200) {
            let changes_settings = rng.per_mille(300);
            self.add(day + 11 * HOUR, Event::Deployment { changes_settings });
        }
        let at = day + rng.between(4 * HOUR, 20 * HOUR);
        let node = rng.index(self.nodes);
        let brief = rng.between(1, 20 * MINUTE);
        let long = rng.between(HOUR, 3 * DAY);
        match rng.below(16) {
            0 | 1 => self.add_fault(
                at,
                brief,
                Event::Stop {
                    node,
                    is_graceful: rng.per_mille(500),
                },
                Event::Start(node),
            ),
            2..=5 if !skews_database_clock => {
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
                let skew = Event::ClockSkew(node, skew[rng.index(skew.len())]);
                self.add_fault(at, [brief, long][rng.index(2)], skew, Event::ClockSkew(node, 0));
            }
            2..=5 => {
                let skew = [-3 * DAY as i64, -7200, -40, 40, 7200, 3 * DAY as i64];
                let skew = Event::DatabaseClockSkew(skew[rng.index(skew.len())]);
                self.add_fault(at, [brief, long][rng.index(2)], skew, Event::DatabaseClockSkew(0));
            }
            7 | 8 => {
                let duration = [brief, 5 * HOUR][rng.index(2)];
                self.add_fault(
                    at,
                    duration,
                    Event::Database { is_up: false },
                    Event::Database { is_up: true },
                );
            }
            9 => self.add_fault(
                at,
                brief,
                Event::DatabaseLink { node, is_up: false },
                Event::DatabaseLink { node, is_up: true },
            ),
            10 => self.add(at, Event::CacheLost),
            11 => self.add(at, Event::Rotation),
            12 => self.add(at, Event::StolenKey),
            13 if rng.per_mille(500) => self.add(at, Event::Restored),
            _ => {}
        }
    }

    /// Adds a temporary fault, with traffic during it and shortly after it.
    fn add_fault(&mut self, at: u64, duration: u64, begins: Event, ends: Event) {
        self.add(at, begins);
        self.add(at + 5, Event::Traffic);
        self.add(at + duration / 2, Event::Traffic);
        self.add(at + duration, ends);
        self.add(at + duration + 5, Event::Traffic);
    }

    fn add(&mut self, at: u64, event: Event) {
        self.events.push((at, event));
    }
}
