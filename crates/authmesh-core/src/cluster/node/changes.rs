//! Runs changes of several steps, such as sign-outs, to their end even if their callers give up. See
//! `docs/design/decisions/0132-a-change-runs-to-its-end.md`.

use tokio::runtime::Handle;
use tokio::task::JoinHandle;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tracing::Instrument as _;

use super::Node;
use crate::base::error::RevokeError;
use crate::base::limits::{CHANGES_DRAIN_TIMEOUT, MAX_RUNNING_CHANGES};
use crate::base::reports::ChangeReport;
use crate::base::reports::client_address::{current_client_address, with_client_address};
use crate::ports::BoxFuture;

#[derive(Debug)]
pub(super) struct Changes {
    running: TaskTracker,
    /// The runtime that started the node. A caller's runtime, such as an actix worker, may stop earlier.
    runtime: Option<Handle>,
    /// Cancelled when the node or its runtime has ended.
    has_ended: CancellationToken,
}

impl Changes {
    pub(super) fn new() -> Self {
        Self {
            running: TaskTracker::new(),
            runtime: Handle::try_current().ok(),
            has_ended: CancellationToken::new(),
        }
    }
}

impl Node {
    /// Runs `steps` as a task of this node. If the caller does not get their result, `report` records it, with the
    /// error that `error_at` finds for each target. Fails if the steps were interrupted.
    pub(crate) async fn run_to_end<T: Send + 'static>(
        &self,
        mut report: ChangeReport,
        steps: BoxFuture<'static, T>,
        error_at: fn(&T, usize) -> Option<String>,
    ) -> Result<T, RevokeError> {
        let change = async move {
            let result = steps.await;
            report.finish(|index| error_at(&result, index));
            (result, report)
        };

        let (result, report) = match self.runtime_for_change() {
            Some(runtime) => {
                let change = with_client_address(current_client_address(), change).in_current_span();
                let change = self.tasks.shutdown.clone().run_until_cancelled_owned(change);
                let task = self.changes.running.spawn_on(change, runtime);
                task.await.ok().flatten().ok_or(RevokeError::ShutDown)?
            }
            // The limit on tasks must not block a sign-out, so the caller takes the steps itself.
            None => change.await,
        };

        report.dismiss();
        Ok(result)
    }

    /// Runs a task that must outlast its caller's runtime.
    pub(crate) fn spawn_on_own_runtime<T: Send + 'static>(
        &self,
        task: impl Future<Output = T> + Send + 'static,
    ) -> JoinHandle<T> {
        let runtime = self.own_runtime().cloned().unwrap_or_else(Handle::current);
        self.tasks
            .tracker
            .spawn_on::<BoxFuture<'static, T>>(Box::pin(task), &runtime)
    }

    fn own_runtime(&self) -> Option<&Handle> {
        let Changes { runtime, has_ended, .. } = &self.changes;
        runtime.as_ref().filter(|_| !has_ended.is_cancelled())
    }

    /// A task for the node's runtime, which notices when that runtime ends.
    pub(crate) fn watch_runtime(&self) -> impl Future<Output = ()> + use<> {
        let guard = self.changes.has_ended.clone().drop_guard();
        let shutdown = self.tasks.shutdown.clone();
        async move {
            shutdown.cancelled().await;
            drop(guard);
        }
    }

    /// `None` if the node takes no further task.
    fn runtime_for_change(&self) -> Option<&Handle> {
        let running = &self.changes.running;
        self.own_runtime()
            .filter(|_| !running.is_closed() && running.len() < MAX_RUNNING_CHANGES)
    }

    /// Tells the node's tasks to end, as soon as the running changes no longer need them.
    pub(crate) fn shut_down_after_changes(&self) {
        let running = self.changes.running.clone();
        running.close();
        if running.is_empty() {
            self.tasks.shutdown.cancel();
            return;
        }

        let shutdown = self.tasks.shutdown.clone().drop_guard();
        self.tasks.spawn(async move {
            let _ = timeout(CHANGES_DRAIN_TIMEOUT, running.wait()).await;
            drop(shutdown);
            // The interrupted changes write their reports.
            running.wait().await;
        });
    }
}
