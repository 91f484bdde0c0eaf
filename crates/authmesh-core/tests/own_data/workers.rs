//! A caller's runtime can end before the node's, as that of an actix-web worker does.

use std::convert::Infallible;
use std::future::{pending, ready};
use std::pin::pin;

use tokio::sync::{Notify, oneshot};
use tokio::task::JoinHandle;

use super::pair::{Transport, pair_of};
use super::*;
use crate::support::poll_once;

/// The default of `WriteOptions::hold`.
const HOLD: Duration = Duration::from_secs(10);

/// A runtime on its own thread. Virtual time stands still while it exists.
struct Worker {
    stop: oneshot::Sender<()>,
    thread: JoinHandle<()>,
}

/// A call to the database that never returns.
#[derive(Clone)]
struct Query(Arc<Notify>);

impl Query {
    async fn run<T>(self) -> T {
        self.0.notify_one();
        pending().await
    }
}

impl Worker {
    /// Returns when the handler has begun its query.
    async fn run(handler: impl AsyncFnOnce(Query) + Send + 'static) -> Self {
        let started = Arc::new(Notify::new());
        let query = Query(Arc::clone(&started));
        let (stop, stopped) = oneshot::channel();
        let thread = tokio::task::spawn_blocking(move || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build();
            runtime.unwrap().block_on(async {
                tokio::select! {
                    () = handler(query) => panic!("the query has returned"),
                    _ = stopped => {}
                }
            });
        });
        started.notified().await;
        Self { stop, thread }
    }

    async fn end(self) {
        self.stop.send(()).unwrap();
        self.thread.await.unwrap();
    }
}

async fn abort_write(writer: &Reader, keys: &'static [&str], tags: &'static [&str]) {
    let cache = writer.cache.clone();
    let write = async move |query: Query| {
        let _ = cache.write_tagged(keys, tags, || query.run::<Result<(), ()>>()).await;
    };
    Worker::run(write).await.end().await;
}

/// The database commits just before the hold ends, and the reader reads all the time until then.
async fn read_through_commit(setup: &Setup, reader: &Reader) {
    for _ in 0..99 {
        assert_eq!(reader.text().await, "old");
        pass(HOLD / 100).await;
    }
    setup.respond(Duration::ZERO, Ok(value("new")));
}

async fn writer_and_reader() -> (Setup, Reader, Reader) {
    let setup = Setup::new();
    let namespace = plain().lifetime(10 * HOLD);
    let writer = setup.node(namespace.clone()).await;
    let reader = setup.node(namespace).await;
    (setup, writer, reader)
}

#[tokio::test(start_paused = true)]
async fn leave_waits_until_it_can_invalidate_the_tags_of_an_aborted_write() {
    let (setup, writer, reader) = writer_and_reader().await;
    abort_write(&writer, &[], &[TAG]).await;

    let ((_, took), ()) = tokio::join!(timed(writer.mesh.leave()), read_through_commit(&setup, &reader));
    assert_eq!(reader.text().await, "new");
    assert!(took < HOLD + SECOND, "{took:?}");
}

#[tokio::test(start_paused = true)]
async fn a_node_that_keeps_running_invalidates_the_tags_of_an_aborted_write() {
    let (setup, writer, reader) = writer_and_reader().await;
    abort_write(&writer, &[], &[TAG]).await;

    read_through_commit(&setup, &reader).await;
    pass(SECOND).await;
    assert_eq!(reader.text().await, "new");
}

#[tokio::test(start_paused = true)]
async fn the_keys_of_an_aborted_write_stay_on_hold_until_its_result_is_certain() {
    let (setup, writer, reader) = writer_and_reader().await;
    abort_write(&writer, &[KEY], &[]).await;

    read_through_commit(&setup, &reader).await;
    assert_eq!(reader.text().await, "new");
    pass(SECOND).await;
    reader.text().await;
    assert!(reader.cache.exists(KEY).await, "the hold has ended");
}

#[tokio::test(start_paused = true)]
async fn a_load_that_ends_with_its_worker_fails_no_other_caller() {
    let node = Setup::new().node(plain()).await;
    let cache = node.cache.clone();
    let worker = Worker::run(async move |query: Query| {
        let _ = cache.get_or_load(KEY, || query.run::<Response>()).await;
    })
    .await;
    let mut read = pin!(node.text());
    assert_eq!(poll_once(read.as_mut()).await, None);

    worker.end().await;
    assert_eq!(read.await, "old");
}

#[tokio::test(start_paused = true)]
async fn a_batch_that_ends_with_its_worker_fails_no_other_batch() {
    type Rows = Result<[(&'static str, u8); 2], Infallible>;

    let (_testbed, [node, _]) = pair_of::<Option<u8>>(Transport::Redis, |builder| builder).await;
    let cache = node.cache.clone();
    let worker = Worker::run(async move |query: Query| {
        let load = move |_| query.clone().run::<Rows>();
        let _ = cache.get_or_load_many(["shared"], load).await;
    })
    .await;
    let loaded = Arc::new(Notify::new());
    let loader = Arc::clone(&loaded);
    let load = move |_| {
        loader.notify_one();
        ready(Rows::Ok([("shared", 1), ("own", 2)]))
    };
    let read = tokio::spawn(async move { node.cache.get_or_load_many(["shared", "own"], load).await });
    // A batch loads its own keys once the others wait.
    loaded.notified().await;

    worker.end().await;
    assert_eq!(read.await.unwrap(), [1, 2].map(|row| Ok(Arc::new(Some(row)))));
}
