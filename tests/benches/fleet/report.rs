//! Turns the measurements of the fleets into figures with goals.

use authmesh_test_support::bench::Figure;

use crate::Setup;
use crate::redis::Topology;
use crate::run::Measurement;

const REFERENCE: &str = "reference server";
const CHART: &str = "Redis CPU of an idle fleet";
/// The size at which the goals for Redis CPU and for gossip apply. With fewer nodes, Redis's own timers use much of its
/// CPU time. With more, the nodes compete for the cores of one machine.
const GOAL_NODES: usize = 80;

/// The measurements of one fleet with the current server and the reference server.
pub(crate) struct Comparison {
    pub(crate) setup: Setup,
    /// `None` if the run failed.
    pub(crate) current: Option<Measurement>,
    /// `None` if the run failed or was skipped.
    pub(crate) reference: Option<Measurement>,
    pub(crate) failed_runs: usize,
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

impl Comparison {
    /// Whether all runs finished, and the current server kept its guarantees.
    pub(crate) fn has_passed(&self) -> bool {
        let keeps_guarantees = |current| CHECKS.iter().all(|(_, count, limit)| count(&current) <= *limit);
        self.failed_runs == 0 && self.current.is_some_and(keeps_guarantees)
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

    /// `reference` is the same value for the reference server, if that was measured.
    fn figure(&self, name: &str, unit: &'static str, value: f64, reference: Option<f64>) -> Figure {
        let figure = Figure::new(format!("fleet, {}: {name}", self.label()), value, unit);
        match reference {
            Some(reference) => figure.beside(REFERENCE, reference),
            None => figure,
        }
    }

    fn figures(&self) -> Vec<Figure> {
        let Some(current) = &self.current else {
            return Vec::new();
        };
        let setup = self.setup;
        let reference = self.reference.as_ref();
        let figure = |name, unit, metric: Metric| self.figure(name, unit, metric(current), reference.map(metric));

        let mut commands = figure("Redis commands per idle node", "commands/s", |m| {
            m.idle.commands_per_node
        });
        if setup.topology != Topology::Cluster {
            commands = commands.at_most(15.0);
        }
        let mut redis_cpu = figure("Redis CPU", "millicores", |m| m.idle.redis_millicores);
        if setup.nodes == GOAL_NODES && reference.is_some() {
            redis_cpu = redis_cpu.at_most_times(0.3);
        }
        let bar_label = format!("authmesh, {}", self.label());
        let mut figures = vec![
            commands,
            redis_cpu.drawn(CHART, &bar_label, "current"),
            figure("CPU of an idle node", "millicores", |m| m.idle.node_millicores),
            figure("memory of a node", "MiB", |m| m.idle.node_mib),
            figure("receipt", "ms", |m| m.receipt_ms),
        ];
        // A chart draws only the values of figures, not their references.
        figures.extend(reference.map(|reference| {
            let millicores = reference.idle.redis_millicores;
            let figure = self.figure("Redis CPU with the reference server", "millicores", millicores, None);
            figure.drawn(CHART, &bar_label, "reference")
        }));
        let round_trips = |m: &Measurement| Some(m.receipt_ms / m.round_trip_ms?);
        figures.extend(round_trips(current).map(|count| {
            let reference = reference.and_then(round_trips);
            self.figure("round trips of a receipt", "", count, reference)
                .at_most(2.5)
        }));
        // Without the reference, because the ratio of two zeros is not a number.
        figures.extend(CHECKS.map(|(name, count, limit)| self.figure(name, "", count(current), None).at_most(limit)));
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
            let ratio =
                |with: Option<Measurement>, without: Option<Measurement>| Some(metric(&with?) / metric(&without?));
            let current = ratio(self.current, without_gossip.current)?;
            let figure = self.figure(name, "times", current, ratio(self.reference, without_gossip.reference));
            Some(match self.setup.nodes {
                GOAL_NODES => figure.at_most(limit),
                _ => figure,
            })
        });
        figures.collect()
    }
}

pub(crate) fn figures(comparisons: &[Comparison]) -> Vec<Figure> {
    let mut figures = Vec::new();
    for comparison in comparisons {
        figures.extend(comparison.figures());
        let setup = comparison.setup;
        let is_twin_without_gossip = |other: &&Comparison| {
            (other.setup.nodes, other.setup.topology, other.setup.has_gossip) == (setup.nodes, setup.topology, false)
        };
        if setup.has_gossip
            && let Some(twin) = comparisons.iter().find(is_twin_without_gossip)
        {
            figures.extend(comparison.gossip_figures(twin));
        }
    }
    let failed_runs: usize = comparisons.iter().map(|comparison| comparison.failed_runs).sum();
    figures.push(Figure::new("fleet: runs that failed", failed_runs as f64, "").at_most(0.0));
    figures
}
