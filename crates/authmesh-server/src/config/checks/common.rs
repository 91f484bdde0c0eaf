//! Helpers for the checks of several sections.

use std::net::SocketAddr;

use crate::config::base::problem::Diagnostics;
use crate::config::engine::schema::Fallback;
use crate::config::engine::value_map::ValueMap;
use crate::config::settings::catalog;

/// Rejects the listen address in `setting` if one of the settings `others` has the same port. `purpose` says in the
/// message what the listener is for.
pub(crate) fn check_port(
    settings: &ValueMap,
    setting: &str,
    others: &[&str],
    purpose: &str,
    problems: &mut Diagnostics,
) {
    let Some(own) = settings.address(setting) else { return };
    for other in others {
        if settings.address(other).is_some_and(|other| is_same_port(own, other)) {
            let message = format!("is the same port as {other}: use a different port for {purpose}.");
            problems.report(settings, setting, message);
        }
    }
}

fn is_same_port(one: SocketAddr, other: SocketAddr) -> bool {
    let same_ip = one.ip() == other.ip() || one.ip().is_unspecified() || other.ip().is_unspecified();
    one.port() != 0 && one.port() == other.port() && same_ip
}

/// Reports each setting that has no effect because its section is disabled.
pub(crate) fn reject_settings_of_disabled_section(
    settings: &ValueMap,
    enabling_setting: &str,
    message: &str,
    problems: &mut Diagnostics,
) {
    let section = enabling_setting.split('.').next().unwrap_or_default();
    for setting in catalog::settings_in(None).filter(|setting| setting.section() == section) {
        // The output of `config print` sets every default and must pass this check. So only a setting without a
        // default (`Fallback::Unset`), or a non-empty list, counts as the user's choice.
        let is_custom = matches!(setting.fallback, Fallback::Unset { .. }) || !settings.list(setting.path).is_empty();
        if is_custom && setting.path != enabling_setting && settings.is_set(setting.path) {
            problems.report(settings, setting.path, message);
        }
    }
}
