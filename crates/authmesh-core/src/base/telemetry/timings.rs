//! Times slow operations for OpenTelemetry histograms. Without an OpenTelemetry meter, no clock is read.

use std::borrow::Cow;
use std::fmt;
use std::time::{Duration, Instant};

/// An operation that is timed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Timing {
    Verify,
    L2,
    LogCall,
    KeyFetch,
    UpstreamCall,
    Commit,
    /// Until all nodes have acknowledged a revocation.
    Propagation,
    GossipExchange,
}

impl Timing {
    /// All operations with their histograms, in the order of the variants.
    pub(crate) const ALL: [(Self, &'static str); 8] = [
        (Self::Verify, "authmesh.verify.duration"),
        (Self::L2, "authmesh.l2.duration"),
        (Self::LogCall, "authmesh.log.duration"),
        (Self::KeyFetch, "authmesh.keys.fetch.duration"),
        (Self::UpstreamCall, "authmesh.upstream.duration"),
        (Self::Commit, "authmesh.commit.duration"),
        (Self::Propagation, "authmesh.propagation.duration"),
        (Self::GossipExchange, "authmesh.gossip.exchange.duration"),
    ];
}

/// An attribute of a timing. It is omitted if its value is `None`.
pub(crate) type Attribute = (&'static str, Option<Cow<'static, str>>);

type Recorder = dyn Fn(Timing, Duration, &[Attribute]) + Send + Sync;

/// Records durations in the meter's histograms.
pub(crate) struct Timings(Box<Recorder>);

impl Timings {
    pub(crate) fn new(recorder: impl Fn(Timing, Duration, &[Attribute]) + Send + Sync + 'static) -> Self {
        Self(Box::new(recorder))
    }
}

impl fmt::Debug for Timings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Timings(..)")
    }
}

/// Times an operation, if there is a meter.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Timer(Option<Instant>);

impl Timer {
    pub(crate) fn start(timings: Option<&Timings>) -> Self {
        Self(timings.map(|_| Instant::now()))
    }

    pub(crate) fn stop(self, timings: Option<&Timings>, timing: Timing, attributes: &[Attribute]) {
        if let (Some(began), Some(Timings(recorder))) = (self.0, timings) {
            recorder(timing, began.elapsed(), attributes);
        }
    }
}

pub(crate) fn attr_value(value: &'static str) -> Option<Cow<'static, str>> {
    Some(value.into())
}

#[cfg(test)]
mod tests {
    use super::super::{Metric, MetricKind, metrics};
    use super::*;

    #[test]
    fn the_histograms_and_the_table_match() {
        for (place, (timing, _)) in Timing::ALL.into_iter().enumerate() {
            assert_eq!(timing as usize, place);
        }
        // Token records have their own.
        let is_timed =
            |metric: &&Metric| metric.kind == MetricKind::Histogram && !metric.name.starts_with("authmesh.tokens.");
        let histograms = metrics().iter().filter(is_timed);
        let mut histograms: Vec<_> = histograms.map(|metric| metric.name).collect();
        let mut timed = Timing::ALL.map(|(_, name)| name);
        histograms.sort_unstable();
        timed.sort_unstable();
        assert_eq!(histograms, timed);
    }
}
