//! Injects faults into token introspection.

use std::sync::atomic::{AtomicBool, Ordering};

use authmesh_core::ports::{BoxFuture, TokenSource, TokenState, UpstreamError};
use authmesh_core::proto::time::Unix;

use crate::faults::{Call, Faulty, TokenText};

#[deny(clippy::missing_trait_methods)]
impl<T: TokenSource + ?Sized> TokenSource for Faulty<T> {
    fn ask<'a>(&'a self, token: &'a str) -> BoxFuture<'a, Result<TokenState, UpstreamError>> {
        let call = Call::AskToken(TokenText::new(token));
        Box::pin(self.faults.request(call, move || self.inner.ask(token)))
    }

    fn identity(&self) -> String {
        self.inner.identity()
    }

    fn time(&self) -> Option<Unix> {
        self.inner.time()
    }

    fn needs_credentials(&self) -> bool {
        self.inner.needs_credentials()
    }

    fn other_issuer_name(&self) -> Option<String> {
        self.inner.other_issuer_name()
    }

    fn inactive_advice(&self) -> Option<String> {
        self.inner.inactive_advice()
    }

    fn recheck<'a>(&'a self, token: &'a str) -> BoxFuture<'a, Result<Option<TokenState>, UpstreamError>> {
        Box::pin(async move {
            // A recheck returns `None` if the provider declines to check the token. Faults treat the call as `ask`
            // (introspection), which has no such result, so a flag records it.
            let is_declined = &AtomicBool::new(false);
            let recheck = move || -> BoxFuture<'_, _> {
                Box::pin(async move {
                    let state = self.inner.recheck(token).await?;
                    is_declined.store(state.is_none(), Ordering::Relaxed);
                    Ok::<_, UpstreamError>(state.unwrap_or(TokenState::Inactive))
                })
            };
            let state = self
                .faults
                .request(Call::AskToken(TokenText::new(token)), recheck)
                .await?;
            Ok(Some(state).filter(|_| !is_declined.load(Ordering::Relaxed)))
        })
    }

    fn accepts_bound_tokens(&self) -> bool {
        self.inner.accepts_bound_tokens()
    }
}
