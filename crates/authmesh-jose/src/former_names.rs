//! Methods under their former names, so that programs that use those names keep compiling.

use std::sync::Arc;

use crate::{KeySet, VerificationKey};

impl KeySet {
    /// The former name. Hidden, but stable.
    #[doc(hidden)]
    #[must_use]
    pub fn names(&self, kid: &str) -> bool {
        self.contains_kid(kid)
    }

    /// The former name. Hidden, but stable.
    #[doc(hidden)]
    #[must_use]
    pub fn named(&self, kid: &str) -> &[Arc<VerificationKey>] {
        self.by_kid(kid)
    }

    /// The former name. Hidden, but stable.
    #[doc(hidden)]
    pub fn added_to<'a>(&'a self, other: &'a Self) -> impl Iterator<Item = &'a Arc<VerificationKey>> {
        self.difference(other)
    }
}
