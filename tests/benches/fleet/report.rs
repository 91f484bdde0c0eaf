//! Turns the measurements of the fleets into figures with goals.

use authmesh_test_support::bench::Figure;

use crate::Setup;
use crate::redis::Topology;
use crate::run::Measurement;

const CHART: &str = "Redis CPU of an idle fleet";
/// The size at which the goals for gossip apply. With more nodes, they compete for the cores of one machine.
const GOAL_NODES: usize = 80;

/// The result of one setup.
pub(crate) struct Fleet {
    pub(crate) setup: Setup,
    /// `None` if the run failed.
    pub(crate) measurement: Option<Measurement>,
}

/// Selects one value of a measurement.
type Metric = fn(&Measurement) -> f64;

/// The guarantees that every fleet must keep: a name, the count, and its maximum.
const CHECKS: [(&str, Metric, f64); 4] = [
    ("incomplete receipts", |m| m.incomplete_receipts as f64, 0.0),
    ("late answers", |m| m.late_accepts as f64, 0.0),
    ("answers of blind nodes", |m| m.blind_responses as f64, 0.0),
    ("JWKS fetches", |m| m.jwks_fetches as f64, 1.0),
];

impl Fleet {
    /// Whether the run finished, and the server kept its guarantees.
    pub(crate) fn has_passed(&self) -> bool {
        let keeps_guarantees = |measurement| CHECKS.iter().all(|(_, count, limit)| count(&measurement) <= *limit);
        self.measurement.is_some_and(keeps_guarantees)
    }

    fn label(&self) -> String {
        let redis = match self.setup.topology {
            Topology::Single => "one Redis",
            Topology::Cluster => "Redis Cluster",
            Topology::Distant => "Redis 80 ms away",
        };
        let gossip = if self.setup.has_gossip { ", gossip" } else { "" };
        format!("{} nodes, {redis}{gossip}", self.setup.nodes)
    }

    fn figure(&self, name: &str, unit: &'static str, value: f64) -> Figure {
        Figure::new(format!("fleet, {}: {name}", self.label()), value, unit)
    }

    fn figures(&self) -> Vec<Figure> {
        let Some(measurement) = &self.measurement else {
            return Vec::new();
        };
        let setup = self.setup;
        let figure = |name, unit, metric: Metric| self.figure(name, unit, metric(measurement));

        let mut commands = figure("Redis commands per idle node", "commands/s", |m| {
            m.idle.commands_per_node
        });
        if setup.topology != Topology::Cluster {
            commands = commands.at_most(15.0);
        }
        let redis_cpu = figure("Redis CPU", "millicores", |m| m.idle.redis_millicores);
        let bar_label = format!("authmesh, {}", self.label());
        let mut figures = vec![
            commands,
            redis_cpu.drawn(CHART, &bar_label, "authmesh"),
            figure("CPU of an idle node", "millicores", |m| m.idle.node_millicores),
            figure("memory of a node", "MiB", |m| m.idle.node_mib),
            figure("receipt", "ms", |m| m.receipt_ms),
        ];
        let round_trips = measurement
            .round_trip_ms
            .map(|round_trip| measurement.receipt_ms / round_trip);
        figures.extend(round_trips.map(|count| self.figure("round trips of a receipt", "", count).at_most(2.5)));
        figures.extend(CHECKS.map(|(name, count, limit)| self.figure(name, "", count(measurement)).at_most(limit)));
        figures
    }

    /// Compares this fleet, which has gossip, with the same fleet without gossip.
    fn gossip_figures(&self, without_gossip: &Self) -> Vec<Figure> {
        let goals: [(&str, Metric, f64); 2] = [
            (
                "CPU of an idle node, against no gossip",
                |m| m.idle.node_millicores,
                1.5,
            ),
            ("receipt, against no gossip", |m| m.receipt_ms, 2.0),
        ];
        let figures = goals.into_iter().filter_map(|(name, metric, limit)| {
            let ratio = metric(&self.measurement?) / metric(&without_gossip.measurement?);
            let figure = self.figure(name, "times", ratio);
            Some(match self.setup.nodes {
                GOAL_NODES => figure.at_most(limit),
                _ => figure,
            })
        });
        figures.collect()
    }
}

pub(crate) fn figures(fleets: &[Fleet]) -> Vec<Figure> {
    let mut figures = Vec::new();
    for fleet in fleets {
        figures.extend(fleet.figures());
        let setup = fleet.setup;
        let is_twin_without_gossip = |other: &&Fleet| {
            (other.setup.nodes, other.setup.topology, other.setup.has_gossip) == (setup.nodes, setup.topology, false)
        };
        if setup.has_gossip
            && let Some(twin) = fleets.iter().find(is_twin_without_gossip)
        {
            figures.extend(fleet.gossip_figures(twin));
        }
    }
    let failed_runs = fleets.iter().filter(|fleet| fleet.measurement.is_none()).count();
    figures.push(Figure::new("fleet: runs that failed", failed_runs as f64, "").at_most(0.0));
    figures
}
