//! Methods under their former names, so that programs that use those names keep compiling.

use std::time::Duration;

use authmesh_core::possession::Presentation;
use authmesh_core::{Verification, Verifier, VerifyError};
use http::{HeaderMap, HeaderName};
use serde::de::DeserializeOwned;

use crate::guard::ResponseChanges;
use crate::policy::RouteRequirements;
use crate::rollout::Rollout;
use crate::scopes::ScopeSet;
use crate::{Auth, CertificateThumbprint, Guard, PolicyError, Rejection, RequestHead, RequestScope};

impl Guard {
    /// The former name. Hidden, but stable.
    #[doc(hidden)]
    pub fn looks_at(&self) -> impl Iterator<Item = HeaderName> + '_ {
        self.headers_read()
    }

    /// The former name. Hidden, but stable.
    #[doc(hidden)]
    pub fn hide(&self, headers: &mut HeaderMap) {
        self.redact_tokens(headers)
    }

    /// The former name. Hidden, but stable.
    #[doc(hidden)]
    pub fn share(self, share: f64) -> Result<Self, PolicyError> {
        self.cache_fraction(share)
    }

    /// The former name. Hidden, but stable.
    #[doc(hidden)]
    #[must_use]
    pub fn with_demands(self, demands: RouteRequirements) -> Self {
        self.with_requirements(demands)
    }
}

#[cfg(feature = "layer")]
impl crate::AuthLayer {
    /// The former name. Hidden, but stable.
    #[doc(hidden)]
    pub fn share(self, share: f64) -> Result<Self, PolicyError> {
        self.cache_fraction(share)
    }
}

impl Rejection {
    /// The former name. Hidden, but stable.
    #[doc(hidden)]
    #[must_use]
    pub fn unfit_claims() -> Self {
        Self::invalid_claims()
    }
}

impl RequestScope {
    /// The former name. Hidden, but stable.
    #[doc(hidden)]
    pub fn demanded(head: &RequestHead<'_>) -> Result<Self, Rejection> {
        Self::require(head)
    }

    /// The former name. Hidden, but stable.
    #[doc(hidden)]
    pub fn answer(&self) -> Option<Result<Verification, Rejection>> {
        self.verification()
    }

    /// The former name. Hidden, but stable.
    #[doc(hidden)]
    #[must_use]
    pub fn innermost(&self) -> Option<Guard> {
        self.innermost_guard()
    }
}

impl<C> Auth<C> {
    /// The former name. Hidden, but stable.
    #[doc(hidden)]
    #[must_use]
    pub const fn answer(&self) -> &Verification {
        self.verification()
    }

    /// The former name. Hidden, but stable.
    #[doc(hidden)]
    pub fn demand_scopes<S: ScopeSet>(&self) -> Result<(), Rejection> {
        self.require_scopes::<S>()
    }
}

impl<C> Auth<C>
where
    C: DeserializeOwned + Send + Sync + 'static,
{
    /// The former name. Hidden, but stable.
    #[doc(hidden)]
    pub async fn demand(head: &RequestHead<'_>, max_age: Option<Duration>) -> Result<Self, Rejection> {
        Self::require(head, max_age).await
    }

    /// The former name. Hidden, but stable.
    #[doc(hidden)]
    pub fn known(scope: &RequestScope) -> Option<Result<Self, Rejection>> {
        Self::from_scope(scope)
    }
}

impl ResponseChanges {
    /// The former name. Hidden, but stable.
    #[doc(hidden)]
    #[must_use]
    pub const fn is_nothing(&self) -> bool {
        self.is_empty()
    }
}

impl RouteRequirements {
    /// The former name. Hidden, but stable.
    #[doc(hidden)]
    #[must_use]
    pub const fn of_the_token(&self) -> bool {
        self.is_restrictive()
    }
}

impl Rollout {
    /// The former name. Hidden, but stable.
    #[doc(hidden)]
    pub async fn answer(
        &self,
        verifier: &Verifier,
        presentation: &Presentation<'_>,
    ) -> Result<Verification, VerifyError> {
        self.verify(verifier, presentation).await
    }
}

impl CertificateThumbprint {
    /// The former name. Hidden, but stable.
    #[doc(hidden)]
    #[must_use]
    pub fn of_der(der: &[u8]) -> Self {
        Self::from_der(der)
    }
}
