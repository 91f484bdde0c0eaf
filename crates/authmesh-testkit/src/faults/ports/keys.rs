//! Injects faults into JWKS fetches.

use std::time::Duration;

use authmesh_core::ports::{BoxFuture, FetchedJwks, KeyFetch, KeySource, UpstreamError};
use parking_lot::Mutex;

use crate::faults::{Call, Faulty};

#[deny(clippy::missing_trait_methods)]
impl<T: KeySource + ?Sized> KeySource for Faulty<T> {
    fn fetch(&self, request: KeyFetch) -> BoxFuture<'_, Result<FetchedJwks, UpstreamError>> {
        let call = Call::Fetch(request.clone());
        let forward = move || self.inner.fetch(request.clone());
        Box::pin(self.faults.request(call, forward))
    }

    fn fetch_with_age(&self, request: KeyFetch) -> BoxFuture<'_, Result<(FetchedJwks, Duration), UpstreamError>> {
        Box::pin(async move {
            // Faults see the same reply as for `fetch`, so the age travels beside it.
            let last_age = Mutex::new(Duration::ZERO);
            let forward = || -> BoxFuture<'_, Result<FetchedJwks, UpstreamError>> {
                Box::pin(async {
                    let (fetched, age) = self.inner.fetch_with_age(request.clone()).await?;
                    *last_age.lock() = age;
                    Ok(fetched)
                })
            };
            let fetched = self.faults.request(Call::Fetch(request.clone()), forward).await?;
            Ok((fetched, last_age.into_inner()))
        })
    }

    fn other_issuer_name(&self) -> Option<String> {
        self.inner.other_issuer_name()
    }

    fn is_local(&self) -> bool {
        self.inner.is_local()
    }
}
