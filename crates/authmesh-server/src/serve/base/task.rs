//! Spawns background tasks.

use authmesh_core::ports::BoxFuture;
use tokio::task::JoinHandle;

/// Like `tokio::spawn`, but boxes the task, because tokio's code for a task is compiled again for every type of future.
pub(crate) fn spawn<T: Send + 'static>(task: impl Future<Output = T> + Send + 'static) -> JoinHandle<T> {
    tokio::spawn::<BoxFuture<'static, T>>(Box::pin(task))
}
