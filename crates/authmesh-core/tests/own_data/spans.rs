//! The application's closures run in the span of their request, although they have their own tasks.

use tracing::{Instrument as _, Level, Span};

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
    let _subscribed = tracing::subscriber::set_default(subscriber.finish());

    let request = async {
        let loaded = cache
            .get_or_load("one", || async { Ok::<_, ()>(Some(span_name())) })
            .await;
        assert_eq!(loaded.unwrap().as_deref(), Some("request"));

        let mut page = cache
            .get_or_load_many([KEY], |_| async { Ok::<_, ()>([(KEY, span_name())]) })
            .await;
        assert_eq!(page.remove(0).unwrap().as_deref(), Some("request"));

        let written = cache.write([KEY], || async { span_name() }).await;
        assert_eq!(written.unwrap().into_result(), "request");
    };
    request.instrument(tracing::info_span!("request")).await;
}
