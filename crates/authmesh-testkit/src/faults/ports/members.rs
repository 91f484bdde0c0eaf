//! Injects faults into the `Members` port, except into its calls for statistics.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use authmesh_core::ports::{BoxFuture, MemberEntry, Members, PortError, Registry};
use parking_lot::Mutex;

use crate::faults::{Call, Faulty};

#[deny(clippy::missing_trait_methods)]
impl<T: Members + ?Sized> Members for Faulty<T> {
    fn announce(&self, id: Vec<u8>, sealed: Vec<u8>) -> BoxFuture<'_, Result<Duration, PortError>> {
        let call = Call::Announce {
            id: id.clone(),
            sealed: sealed.clone(),
        };
        let forward = move || self.inner.announce(id.clone(), sealed.clone());
        Box::pin(self.faults.request(call, forward))
    }

    fn register(&self, id: Vec<u8>, sealed: Vec<u8>) -> BoxFuture<'_, Result<(Duration, bool), PortError>> {
        Box::pin(async move {
            let call = Call::Announce {
                id: id.clone(),
                sealed: sealed.clone(),
            };
            // Faults treat this call as `announce`, which returns only Redis's time, so the flag travels separately.
            let was_registered = AtomicBool::new(true);
            let forward = || -> BoxFuture<'_, Result<Duration, PortError>> {
                Box::pin(async {
                    let (time, existed) = self.inner.register(id.clone(), sealed.clone()).await?;
                    was_registered.store(existed, Ordering::Relaxed);
                    Ok(time)
                })
            };
            let time = self.faults.request(call, forward).await?;
            Ok((time, was_registered.load(Ordering::Relaxed)))
        })
    }

    fn is_registered(&self, id: Vec<u8>) -> BoxFuture<'_, Result<bool, PortError>> {
        let call = Call::IsRegistered { id: id.clone() };
        let forward = move || self.inner.is_registered(id.clone());
        Box::pin(self.faults.request(call, forward))
    }

    fn forget(&self, id: Vec<u8>) -> BoxFuture<'_, Result<(), PortError>> {
        let call = Call::Forget { id: id.clone() };
        let forward = move || self.inner.forget(id.clone());
        Box::pin(self.faults.request(call, forward))
    }

    fn publish_figures(&self, id: Vec<u8>, sealed: Vec<u8>) -> BoxFuture<'_, Result<(), PortError>> {
        self.inner.publish_figures(id, sealed)
    }

    fn figures(&self) -> BoxFuture<'_, Result<Vec<MemberEntry>, PortError>> {
        self.inner.figures()
    }

    fn list(&self) -> BoxFuture<'_, Result<Vec<MemberEntry>, PortError>> {
        Box::pin(self.faults.request(Call::List, || self.inner.list()))
    }

    fn list_current(&self) -> BoxFuture<'_, Result<Registry, PortError>> {
        Box::pin(async move {
            // Faults treat this call as `list`, whose result is only the records, so `server` is returned separately.
            // It identifies the Redis server that has the records.
            let server_slot = Mutex::new(Vec::new());
            let forward = || -> BoxFuture<'_, Result<Vec<MemberEntry>, PortError>> {
                Box::pin(async {
                    let Registry { members, server } = self.inner.list_current().await?;
                    *server_slot.lock() = server;
                    Ok(members)
                })
            };
            let members = self.faults.request(Call::List, forward).await?;
            let server = server_slot.into_inner();
            Ok(Registry { members, server })
        })
    }
}
