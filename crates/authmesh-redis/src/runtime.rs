//! Keeps the adapter's connections on one runtime.
//!
//! A connection's I/O runs on the runtime that opened it. Each actix worker has its own runtime, so a worker that
//! happened to renew a connection would stall the whole node whenever one of its handlers blocks.

use std::future::pending;

use authmesh_core::ports::{BoxFuture, PortError};
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::task::JoinHandle;

/// The runtime that first used the adapter, which is that of its node. If it shuts down, the next caller's replaces it.
#[derive(Debug, Default)]
pub(crate) struct HomeRuntime(Mutex<Option<Handle>>);

impl HomeRuntime {
    pub(crate) fn spawn<T: Send + 'static>(&self, task: impl Future<Output = T> + Send + 'static) -> JoinHandle<T> {
        self.handle().spawn(task)
    }

    /// Runs a future in its own task, so that a caller that gives up does not cancel it.
    pub(crate) fn run<T: Send + 'static>(
        &self,
        future: impl Future<Output = Result<T, PortError>> + Send + 'static,
    ) -> BoxFuture<'static, Result<T, PortError>> {
        let task = self.spawn(future);
        Box::pin(async move {
            let result = task.await;
            result.unwrap_or_else(|_| Err(PortError::Unavailable("the process is shutting down".into())))
        })
    }

    fn handle(&self) -> Handle {
        let mut home = self.0.lock();
        home.take_if(|runtime| has_shut_down(runtime));
        home.get_or_insert_with(Handle::current).clone()
    }
}

/// A clone starts empty, because it belongs to the settings of another adapter.
impl Clone for HomeRuntime {
    fn clone(&self) -> Self {
        Self::default()
    }
}

/// Such a runtime cancels each new task at once.
fn has_shut_down(runtime: &Handle) -> bool {
    let probe = runtime.spawn(pending::<()>());
    let is_cancelled = probe.is_finished();
    probe.abort();
    is_cancelled
}
