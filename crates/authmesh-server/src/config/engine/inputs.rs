//! The unchecked values from the file and the environment.

use std::collections::{BTreeMap, BTreeSet};

use super::kind::InputValue;
use crate::config::base::problem::Location;

/// Unchecked values by setting path (`issuers[3].url`). They may contain secrets, so there is no `Debug`.
#[derive(Default)]
pub(crate) struct Inputs {
    pub(crate) values: BTreeMap<String, InputValue>,
    /// The settings whose environment variables are empty, and so count as not set.
    pub(crate) empty_variables: BTreeMap<String, Location>,
    /// For each repeated section, such as `issuers`, where each of its instances begins.
    pub(crate) instances: BTreeMap<&'static str, Vec<Location>>,
    /// Repeated sections that are not TOML arrays, such as `[issuers]`. They are not also reported as missing.
    pub(crate) malformed: BTreeSet<&'static str>,
}
