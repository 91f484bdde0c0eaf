//! Injects faults into JWKS fetches.

use authmesh_core::ports::{BoxFuture, Fetched, KeyFetch, KeySource, UpstreamError};

use crate::faults::{Call, Faulty};

#[deny(clippy::missing_trait_methods)]
impl<T: KeySource + ?Sized> KeySource for Faulty<T> {
    fn fetch(&self, request: KeyFetch) -> BoxFuture<'_, Result<Fetched, UpstreamError>> {
        let call = Call::Fetch(request.clone());
        let forward = move || self.inner.fetch(request.clone());
        Box::pin(self.faults.request(call, forward))
    }

    fn other_issuer_name(&self) -> Option<String> {
        self.inner.other_issuer_name()
    }
}
