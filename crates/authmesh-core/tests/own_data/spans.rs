//! Which spans a node creates, and in which span the application's closures run.

use std::collections::BTreeSet;
use std::fmt::Debug;

use authmesh_test_support::logs::subscribe;
use authmesh_testkit::Op;
use tracing::field::Field;
use tracing::span::{Attributes, Id, Record};
use tracing::subscriber::DefaultGuard;
use tracing::{Instrument as _, Level, Span, Subscriber};
use tracing_subscriber::filter::LevelFilter;
use tracing_subscriber::layer::{Context, Layer, SubscriberExt as _};
use tracing_subscriber::registry::LookupSpan;

use super::pair::{Transport, pair_of};
use super::*;

fn span_name() -> String {
    Span::current().metadata().map_or("none", |span| span.name()).to_owned()
}

#[tokio::test(start_paused = true)]
async fn loaders_and_writes_keep_the_span_of_their_caller() {
    let (_testbed, [peer, _]) = pair_of::<Option<String>>(Transport::Redis, |builder| builder).await;
    let cache = peer.cache;
    let subscriber = tracing_subscriber::fmt()
        .with_max_level(Level::INFO)
        .with_writer(std::io::sink);
    let _subscribed = subscribe(subscriber.finish());

    let request = async {
        let loaded = cache
            .get_or_load("one", || async { Ok::<_, ()>(Some(span_name())) })
            .await;
        assert_eq!(loaded.unwrap().as_deref(), Some("request"));

        let mut page = cache
            .get_or_load_many([KEY], |_| async { Ok::<_, ()>([(KEY, span_name())]) })
            .await;
        assert_eq!(page.remove(0).unwrap().as_deref(), Some("request"));

        let written = cache.write([KEY], || async { Ok::<_, ()>(span_name()) }).await;
        assert_eq!(written.unwrap().into_result().unwrap(), "request");
    };
    request.instrument(tracing::info_span!("request")).await;
}

/// Records each span as the names of its ancestors and its own, such as `request > authmesh.fill`.
#[derive(Clone, Default)]
struct Recorder {
    started: Arc<parking_lot::Mutex<Vec<String>>>,
    failed: Arc<parking_lot::Mutex<BTreeSet<String>>>,
}

impl Recorder {
    fn start(level: LevelFilter) -> (Self, DefaultGuard) {
        let recorder = Self::default();
        let subscriber = tracing_subscriber::registry().with(level).with(recorder.clone());
        (recorder, subscribe(subscriber))
    }

    fn take_started(&self) -> Vec<String> {
        std::mem::take(&mut self.started.lock())
    }
}

fn path_of<S: Subscriber + for<'a> LookupSpan<'a>>(id: &Id, context: &Context<'_, S>) -> String {
    let spans = context.span_scope(id).unwrap().from_root();
    spans.map(|span| span.name()).collect::<Vec<_>>().join(" > ")
}

impl<S: Subscriber + for<'a> LookupSpan<'a>> Layer<S> for Recorder {
    fn on_new_span(&self, _: &Attributes<'_>, id: &Id, context: Context<'_, S>) {
        self.started.lock().push(path_of(id, &context));
    }

    fn on_record(&self, id: &Id, values: &Record<'_>, context: Context<'_, S>) {
        values.record(&mut |field: &Field, value: &dyn Debug| {
            if field.name() == "otel.status_code" && format!("{value:?}") == "\"error\"" {
                self.failed.lock().insert(path_of(id, &context));
            }
        });
    }
}

async fn load_cold_page(cache: &Cache<Option<String>>) {
    let keys = (0..50).map(|id| id.to_string());
    let rows = |ids: Vec<String>| async { Ok::<_, ()>(ids.into_iter().map(|id| (id, "row".to_owned()))) };
    let page = cache.get_or_load_many(keys, rows).await;
    assert!(page.iter().all(Result::is_ok));
}

#[tokio::test(start_paused = true)]
async fn an_idle_node_creates_no_spans() {
    let (recorder, _subscribed) = Recorder::start(LevelFilter::DEBUG);
    let _nodes = pair_of::<String>(Transport::RedisAndGossip, |builder| builder).await;
    tokio::time::sleep(Duration::from_secs(20)).await;
    assert_ne!(recorder.take_started(), [""; 0], "the start has spans");

    tokio::time::sleep(Duration::from_secs(60)).await;
    assert_eq!(recorder.take_started(), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn a_batch_has_no_spans_for_single_keys_at_the_level_debug() {
    let (_testbed, [peer, _]) = pair_of(Transport::Redis, |builder| builder).await;
    let (recorder, _subscribed) = Recorder::start(LevelFilter::DEBUG);
    load_cold_page(&peer.cache).await;

    let mut spans = recorder.take_started();
    spans.retain(|path| !path.starts_with("authmesh.keys"));
    assert_eq!(spans, ["authmesh.batch", "authmesh.batch > authmesh.load"]);
}

#[tokio::test(start_paused = true)]
async fn a_batch_has_spans_for_single_keys_at_the_level_trace() {
    let (_testbed, [peer, _]) = pair_of(Transport::Redis, |builder| builder).await;
    let (recorder, _subscribed) = Recorder::start(LevelFilter::TRACE);
    load_cold_page(&peer.cache).await;

    let spans = recorder.take_started();
    let fills = spans.iter().filter(|path| *path == "authmesh.batch > authmesh.fill");
    assert_eq!(fills.count(), 50);
}

#[tokio::test(start_paused = true)]
async fn a_failed_call_to_redis_has_the_status_error() {
    let (_testbed, [peer, _]) = pair_of::<String>(Transport::Redis, |builder| builder).await;
    let (recorder, _subscribed) = Recorder::start(LevelFilter::DEBUG);
    peer.wire.faults().on(Op::ReadValue).once().fail();
    peer.wire.faults().on(Op::Commit).once().fail();

    let request = async {
        peer.cache.get(KEY).await;
        peer.cache.remove(KEY).await.unwrap();
    };
    request.instrument(tracing::info_span!("request")).await;
    let failed = recorder.failed.lock().clone();
    let expected = ["request > authmesh.commit > authmesh.log", "request > authmesh.l2"];
    assert_eq!(Vec::from_iter(failed), expected);
}
