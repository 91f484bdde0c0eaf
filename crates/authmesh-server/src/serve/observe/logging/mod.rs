//! Sets up the log on standard error, together with the export of traces and the audit trail.

mod lines;

use authmesh_core::internal::text::unquote;
use tracing_subscriber::filter::{EnvFilter, FilterExt as _, LevelFilter, filter_fn};
use tracing_subscriber::layer::{Filter, Layer, SubscriberExt as _};
use tracing_subscriber::util::SubscriberInitExt as _;
use tracing_subscriber::{Registry as Subscriber, registry};

use self::lines::MakeLineWriter;
use super::telemetry::Exporters;
use super::trail::{self, Sinks, entry_kind};
use crate::config::{Level, Log, LogFormat};
use crate::output;

/// Sends logs to standard error, and traces to the collector, if there is one. `AUTHMESH_LOG`, such as
/// `info,authmesh=debug`, overrides the configured level.
pub(crate) fn init(settings: &Log, exporters: &Exporters, sinks: Sinks) {
    let level = match settings.level {
        Level::Error => "error",
        Level::Warn => "warn",
        Level::Info => "info",
        Level::Debug => "debug",
        Level::Trace => "trace",
    };
    let filter = filter(level);
    let filter = without_trail(filter, sinks.writes_to_stderr());
    let is_json = settings.format == LogFormat::Json;
    output::use_json(is_json);
    let log_layer = tracing_subscriber::fmt::layer().with_writer(MakeLineWriter {
        is_json,
        is_only_trail_sink: !sinks.has_other_sink(),
    });
    let log_layer: Box<dyn Layer<Subscriber> + Send + Sync> = if is_json {
        log_layer.json().with_filter(filter).boxed()
    } else {
        log_layer.with_ansi(false).with_filter(filter).boxed()
    };
    // If the process already has a logger, that one remains.
    let _ = registry()
        .with(log_layer)
        .with(exporters.trace_layer())
        .with(trail::layer(sinks))
        .try_init();
}

/// Logs only warnings by default, because development mode prints its own output.
pub(crate) fn init_for_dev() {
    let writer = MakeLineWriter {
        is_json: false,
        is_only_trail_sink: true,
    };
    let log_layer = tracing_subscriber::fmt::layer().with_writer(writer).with_ansi(false);
    let _ = registry()
        .with(log_layer.with_filter(filter("warn")))
        .with(trail::layer(Sinks::default()))
        .try_init();
}

/// Filters out audit events if the trail already writes them to standard error.
fn without_trail<S: 'static>(filter: EnvFilter, trail_uses_stderr: bool) -> impl Filter<S> + Send + Sync + 'static
where
    EnvFilter: Filter<S>,
{
    let not_trail = filter_fn(move |metadata| !(trail_uses_stderr && entry_kind(metadata.target()).is_some()));
    // `and` takes the stricter level hint, but has none unless both filters have one. Without a hint, `tracing`
    // could not skip disabled levels early.
    filter.and(not_trail.with_max_level_hint(LevelFilter::TRACE))
}

fn filter(level: &str) -> EnvFilter {
    let directives = std::env::var("AUTHMESH_LOG").unwrap_or_default();
    match unquote(&directives) {
        "" => EnvFilter::new(level),
        directives => EnvFilter::try_new(directives).unwrap_or_else(|error| {
            output::print_message(format_args!(
                "ignoring AUTHMESH_LOG, which is invalid ({error}): use a value such as \"info,authmesh=debug\""
            ));
            EnvFilter::new(level)
        }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_below_the_level_cost_nothing() {
        for (directives, least) in [("info", LevelFilter::INFO), ("info,authmesh=debug", LevelFilter::DEBUG)] {
            let filter = without_trail::<Subscriber>(EnvFilter::new(directives), true);
            assert_eq!(filter.max_level_hint(), Some(least), "{directives}");
        }
    }
}
