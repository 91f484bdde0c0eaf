//! Finds empty environment variables that make a route less strict than its author intended.
//!
//! An empty variable counts as not set. `AUTHMESH_ROUTES_0_ROLES_ANY=${ROLE}` would require no role if `ROLE` is unset.

use crate::config::base::problem::Diagnostics;
use crate::config::engine::inputs::Inputs;
use crate::config::engine::value_map::ValueMap;

/// Settings of a route that decide which tokens it accepts.
const REQUIREMENTS: [&str; 8] = [
    "scopes",
    "any_scope",
    "scopes_all",
    "scopes_any",
    "roles_all",
    "roles_any",
    "claims",
    "audience",
];
/// Settings that make a route stricter without requiring anything of the token's claims.
const RESTRICTIONS: [&str; 3] = ["sensitive", "when_blind", "max_age"];
/// Settings that limit the requests to which a public route applies.
const CONDITIONS: [&str; 2] = ["host", "methods"];

pub(crate) fn check(inputs: &Inputs, settings: &ValueMap, problems: &mut Diagnostics, warnings: &mut Diagnostics) {
    for index in 0..settings.count("routes") {
        let path = |key: &str| format!("routes[{index}].{key}");
        let is_public = settings.text(&path("access")) == Some("public");
        let has_no_requirements = !REQUIREMENTS.iter().any(|key| settings.is_set(&path(key)));
        let keys = if is_public {
            CONDITIONS.to_vec()
        } else {
            [&REQUIREMENTS[..], &RESTRICTIONS].concat()
        };

        for key in keys {
            let setting = path(key);
            let Some(variable) = inputs
                .empty_variables
                .get(&setting)
                .filter(|_| !settings.is_set(&setting))
            else {
                continue;
            };

            if has_no_requirements && REQUIREMENTS.contains(&key) {
                let message =
                    "is empty, so this route would accept every valid token: give it a value, or `[]` if you want that";
                problems.push(variable.clone(), setting, message);
            } else {
                let message = "is empty and is ignored, so this route may be more open than you meant: give it a value, or remove it";
                warnings.push(variable.clone(), setting, message);
            }
        }
    }
}
