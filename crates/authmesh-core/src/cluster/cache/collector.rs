//! Gathers the keys of a batch that are ready to load, and calls the application's loader for them.
//!
//! The first call begins when each key is finished, ready, or waiting for another fill. No call waits for the third kind
//! or for another call, so overlapping batches cannot deadlock. A key joins only a call that has not begun, because an
//! earlier result may predate the key's invalidation.

use std::collections::HashMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{mpsc, oneshot};
use tracing::Instrument as _;

use super::{CacheValue, Loader};
use crate::base::error::CacheError;
use crate::base::telemetry::span;
use crate::cluster::node::Node;

/// Keys that have waited for the same batch of another caller become ready at about the same time.
const LATE_KEY_WINDOW: Duration = Duration::from_millis(10);

type KeyResult<T, E> = Result<CacheValue<Option<T>>, Arc<E>>;
/// The first call waits until every clone of this is dropped.
type Undecided = mpsc::Sender<Infallible>;

struct ReadyKey<K, T, E> {
    key: K,
    /// Receives the channel for the result when the call begins.
    start: oneshot::Sender<oneshot::Receiver<KeyResult<T, E>>>,
}

pub(super) struct Collector<K, T, E> {
    ready: mpsc::UnboundedSender<ReadyKey<K, T, E>>,
    undecided: Undecided,
}

impl<K: AsRef<[u8]> + Send + 'static, T: Send + 'static, E: Send + Sync + 'static> Collector<K, T, E> {
    /// Starts a task of the node, which ends with the last of its loaders.
    pub(super) fn start<L, F, I, R>(node: &Arc<Node>, load: Arc<L>) -> Self
    where
        L: Fn(Vec<K>) -> F + Send + Sync + 'static,
        F: Future<Output = Result<I, E>> + Send,
        I: IntoIterator<Item = (K, R)>,
        R: Into<CacheValue<T>>,
    {
        let (ready, mut ready_keys) = mpsc::unbounded_channel();
        let (undecided, mut all_decided) = mpsc::channel(1);
        let spawner = Arc::clone(node);
        let collect = async move {
            all_decided.recv().await;
            let mut keys = Vec::new();
            loop {
                keys.extend(std::iter::from_fn(|| ready_keys.try_recv().ok()));
                if !keys.is_empty() {
                    // In its own task, so that a panic or a hang fails no other call.
                    let load = Arc::clone(&load);
                    let span = span!("authmesh.load", authmesh.count = i64::try_from(keys.len()).ok());
                    let call = async move { call_loader(&*load, keys).await };
                    spawner.tasks.spawn(call.instrument(span.or_current()));
                }

                let Some(late_key) = ready_keys.recv().await else {
                    return;
                };
                keys = vec![late_key];
                tokio::time::sleep(LATE_KEY_WINDOW).await;
            }
        };
        node.tasks.spawn(collect.in_current_span());
        Self { ready, undecided }
    }

    pub(super) fn loader_for(&self, key: K) -> KeyLoader<K, T, E> {
        KeyLoader {
            key: Some(key),
            ready: self.ready.clone(),
            undecided: Some(self.undecided.clone()),
            result: None,
        }
    }
}

async fn call_loader<K, T, E, F, I, R>(load: impl Fn(Vec<K>) -> F, ready_keys: Vec<ReadyKey<K, T, E>>)
where
    K: AsRef<[u8]>,
    F: Future<Output = Result<I, E>>,
    I: IntoIterator<Item = (K, R)>,
    R: Into<CacheValue<T>>,
{
    let mut keys = Vec::new();
    let mut fills = HashMap::new();
    for ReadyKey { key, start } in ready_keys {
        let (fill, result) = oneshot::channel();
        // Here and below, a send fails if the fill has ended, for example at its timeout.
        let _ = start.send(result);
        fills.insert(key.as_ref().to_vec(), fill);
        keys.push(key);
    }

    let all_fills_ended = async {
        for fill in fills.values_mut() {
            fill.closed().await;
        }
    };
    let loaded = tokio::select! {
        loaded = load(keys) => loaded,
        () = all_fills_ended => return,
    };

    match loaded {
        Ok(rows) => {
            for (key, value) in rows {
                if let Some(fill) = fills.remove(key.as_ref()) {
                    let _ = fill.send(Ok(value.into().into_present()));
                }
            }
            // After an error instead, the node would serve a deleted row stale.
            for omitted in fills.into_values() {
                let _ = omitted.send(Ok(CacheValue::new(None)));
            }
        }
        Err(error) => {
            let error = Arc::new(error);
            for fill in fills.into_values() {
                let _ = fill.send(Err(Arc::clone(&error)));
            }
        }
    }
}

pub(super) struct KeyLoader<K, T, E> {
    key: Option<K>,
    ready: mpsc::UnboundedSender<ReadyKey<K, T, E>>,
    undecided: Option<Undecided>,
    result: Option<oneshot::Receiver<KeyResult<T, E>>>,
}

impl<K: Send + 'static, T: Send + 'static, E: Send + Sync + 'static> Loader<Option<T>, E> for KeyLoader<K, T, E> {
    type Permit = ();

    fn on_wait(&mut self) {
        self.undecided = None;
    }

    async fn admit(&mut self) -> Result<(), E> {
        Ok(())
    }

    async fn await_start(&mut self) {
        let Some(key) = self.key.take() else { return };
        let (start, started) = oneshot::channel();
        // This fails only while the runtime shuts down, and then the wait fails too.
        let _ = self.ready.send(ReadyKey { key, start });
        self.undecided = None;
        self.result = started.await.ok();
    }

    async fn load(self, (): ()) -> Result<CacheValue<Option<T>>, CacheError<E>> {
        let result = self.result.ok_or(CacheError::NoAnswer)?;
        result
            .await
            .map_err(|_| CacheError::NoAnswer)?
            .map_err(CacheError::Load)
    }
}
