//! The trait through which a cache loads a missing value from its source.

use std::any::Any;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use authmesh_proto::fill::FillConfig;

use super::CacheValue;
use crate::base::error::CacheError;

/// Decides whether a value from L2, or from another caller's concurrent load, is acceptable.
pub(crate) type ValueFilter<V> = Arc<dyn Fn(&V) -> bool + Send + Sync>;

pub(super) fn passes_filter<V: 'static>(filter: Option<&ValueFilter<V>>, value: &(dyn Any + Send + Sync)) -> bool {
    filter.is_none_or(|filter| value.downcast_ref().is_some_and(|value| filter(value)))
}

/// Loads a value, decides which cached values are acceptable, and controls when the load may start. If the load fails,
/// all waiting callers get the error `E`.
pub(crate) trait Loader<V, E>: Send + 'static {
    /// A permit to load, which limits concurrent loads. Dropping it releases the permit.
    type Permit: Send;

    /// Whether [`Self::admit`] can wait or fail. Otherwise the lock is requested together with the read of L2.
    const LIMITS_LOADS: bool = false;

    /// The filter for cached values. A value that fails it is loaded again. `None` accepts all values.
    fn value_filter(&self) -> Option<ValueFilter<V>> {
        None
    }

    /// How long a token check waits for the load of another node before this loader runs too.
    fn wait_timeout(&self) -> Duration {
        FillConfig::DEFAULT.wait
    }

    /// Called if L2 has a record that this node could not read or validate. Other nodes may serve that record.
    fn on_record_in_l2(&self) {}

    /// Called before the key waits for another fill, on this node or on another.
    fn on_wait(&mut self) {}

    /// Whether the error is the source's own response, for which no stale value may stand in.
    fn is_rejection(_error: &E) -> bool {
        false
    }

    /// Waits for a permit. This runs before the node takes the single-flight lock, so a long wait blocks no other node.
    fn admit(&mut self) -> impl Future<Output = Result<Self::Permit, E>> + Send;

    /// Waits briefly until the load begins. The node may have the lock, but the load's timeout does not run yet.
    fn await_start(&mut self) -> impl Future<Output = ()> + Send {
        async {}
    }

    /// Returns the value, with its lifetime and tags.
    fn load(self, permit: Self::Permit) -> impl Future<Output = Result<CacheValue<V>, CacheError<E>>> + Send;
}

/// Wraps a closure as a loader that accepts every cached value and needs no permit.
pub(super) struct ClosureLoader<L>(pub(super) L);

impl<V, L, F, E, R> Loader<V, E> for ClosureLoader<L>
where
    L: FnOnce() -> F + Send + 'static,
    F: Future<Output = Result<R, E>> + Send,
    R: Into<CacheValue<V>> + Send,
{
    type Permit = ();

    async fn admit(&mut self) -> Result<(), E> {
        Ok(())
    }

    async fn load(self, (): ()) -> Result<CacheValue<V>, CacheError<E>> {
        let loaded = (self.0)().await;
        loaded
            .map(Into::into)
            .map_err(|error| CacheError::Load(Arc::new(error)))
    }
}
