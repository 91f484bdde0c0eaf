//! Reads the authenticated caller from a request's extensions, for tonic and other frameworks without extractors.

use authmesh_core::Verification;
use http::{Extensions, Request};

use crate::rejection::Rejection;
use crate::scope::RequestScope;

/// Reads the layer's verification result. Also works with `tonic::Request::extensions`, which is an [`Extensions`].
pub trait AuthExt {
    /// The verification result that admitted the request, checked again now for expiry and revocation.
    ///
    /// # Errors
    /// If the token is no longer valid, if the request has none, or if the service has no layer
    /// ([`Rejection::not_protected`]).
    fn auth(&self) -> Result<Verification, Rejection>;
}

impl AuthExt for Extensions {
    fn auth(&self) -> Result<Verification, Rejection> {
        let Some(scope) = self.get::<RequestScope>() else {
            tracing::error!("a handler requested the caller, but the service has no authmesh layer. Add one");
            return Err(Rejection::not_protected());
        };
        scope.verification().unwrap_or_else(|| Err(Rejection::no_credential()))
    }
}

impl<B> AuthExt for Request<B> {
    fn auth(&self) -> Result<Verification, Rejection> {
        self.extensions().auth()
    }
}
