//! Matching of routes, and checks of their settings.

use std::collections::BTreeSet;

use crate::config::base::problem::{Diagnostics, Location};
use crate::config::base::rules::conditions::is_every_method;
use crate::config::engine::value::{Value, WhenBlind};
use crate::config::engine::value_map::ValueMap;

/// Prefixes match whole segments, as in a Kubernetes Ingress of type `Prefix`: `/admin` matches `/admin` and
/// `/admin/users`, but not `/administrator`. With a final slash, `/admin/` matches only paths below it.
pub(crate) fn covers(prefix: &str, path: &[u8], ignore_case: bool) -> bool {
    path.split_at_checked(prefix.len()).is_some_and(|(start, rest)| {
        let is_equal = start == prefix.as_bytes() || (ignore_case && start.eq_ignore_ascii_case(prefix.as_bytes()));
        is_equal && (rest.is_empty() || prefix.ends_with('/') || rest.starts_with(b"/"))
    })
}

/// Checks every route. `problems` make the configuration invalid, and `warnings` do not.
pub(crate) fn check(settings: &ValueMap, problems: &mut Diagnostics, warnings: &mut Diagnostics) {
    for index in 0..settings.count("routes") {
        check_public(settings, index, problems);
        check_when_blind(settings, index, problems);
        check_audience(settings, index, problems);
        check_reachable(settings, index, problems);
        check_max_age(settings, index, warnings);
    }
}

/// The full name of a route's setting, such as `routes[2].host`.
fn setting_name(index: usize, key: &str) -> String {
    format!("routes[{index}].{key}")
}

/// Public routes ignore tokens, so they cannot have requirements for them.
fn check_public(settings: &ValueMap, index: usize, problems: &mut Diagnostics) {
    if settings.text(&setting_name(index, "access")) != Some("public") {
        return;
    }
    for key in [
        "scopes",
        "any_scope",
        "scopes_all",
        "scopes_any",
        "roles_all",
        "roles_any",
        "claims",
        "sensitive",
        "when_blind",
        "max_age",
        "audience",
        "resource",
        "share",
        "shadow",
    ]
    .map(|key| setting_name(index, key))
    {
        let has_value = match settings.value(&key) {
            Some(Value::List(items)) => !items.is_empty(),
            Some(Value::Bool(is_on)) => *is_on,
            // A public route always serves, so only its own "deny" contradicts it, not one from `[cluster]`.
            Some(Value::WhenBlind(rule)) => *rule == WhenBlind::Deny && settings.is_set(&key),
            Some(_) => true,
            None => false,
        };
        if has_value {
            let message = "has no effect on a public route, which ignores tokens. Remove it, or set access = \
                           \"authenticated\".";
            problems.report(settings, &key, message);
        }
    }
}

/// Rejects a sensitive route that would keep serving while the node is blind.
fn check_when_blind(settings: &ValueMap, index: usize, problems: &mut Diagnostics) {
    let when_blind = setting_name(index, "when_blind");
    if settings.flag(&setting_name(index, "sensitive"))
        && matches!(settings.value(&when_blind), Some(Value::WhenBlind(WhenBlind::Serve(_))))
    {
        let message = "contradicts sensitive = true, which means \"deny\". Remove one of the two.";
        problems.report(settings, &when_blind, message);
    }
}

/// The audiences of all issuers. `None` if an issuer's list is empty (it accepts every audience) or invalid.
pub(crate) fn audiences(settings: &ValueMap) -> Option<BTreeSet<&String>> {
    let mut all_audiences = BTreeSet::new();
    for issuer in 0..settings.count("issuers") {
        let issuer_audiences = settings.list(&format!("issuers[{issuer}].audience"));
        if issuer_audiences.is_empty() {
            return None;
        }
        all_audiences.extend(issuer_audiences);
    }
    (!all_audiences.is_empty()).then_some(all_audiences)
}

/// Rejects an audience that no issuer accepts, because the route would reject every token.
fn check_audience(settings: &ValueMap, index: usize, problems: &mut Diagnostics) {
    let Some(all_audiences) = audiences(settings) else {
        return;
    };
    let key = setting_name(index, "audience");
    for (number, audience) in settings.list(&key).iter().enumerate() {
        if !all_audiences.contains(audience) {
            let message = "is not in the audience of any issuer, so this route would reject every token. Also add it \
                           to issuers[].audience.";
            problems.report_item(settings, &key, number, message);
        }
    }
}

/// Rejects routes that can never match, because their protection would silently be missing.
fn check_reachable(settings: &ValueMap, index: usize, problems: &mut Diagnostics) {
    let Some(route_path) = settings.text(&setting_name(index, "path")) else {
        return;
    };

    let covering_route = (0..index).find(|&earlier_index| covers_route(settings, earlier_index, index, route_path));
    if let Some(earlier_index) = covering_route {
        let setting = setting_name(index, "path");
        let line = match settings.location(&setting_name(earlier_index, "path")) {
            Location::File { line: Some(line), .. } => format!(" (line {line})"),
            _ => String::new(),
        };
        let message = format!(
            "can never match, because routes[{earlier_index}]{line} matches all of its requests first. Move this route \
             before it, or remove it."
        );
        problems.report(settings, &setting, message);
    }
}

/// Whether the earlier route matches every request of the route `index`, whose path is `route_path`.
fn covers_route(settings: &ValueMap, earlier_index: usize, index: usize, route_path: &str) -> bool {
    let Some(prefix) = settings.text(&setting_name(earlier_index, "path")) else {
        return false;
    };

    let ignore_case = settings.flag("server.ignore_path_case");
    let host = setting_name(earlier_index, "host");
    let methods = setting_name(earlier_index, "methods");
    let earlier_methods = settings.list(&methods);
    let own_methods = settings.list(&setting_name(index, "methods"));

    let covers_host = settings
        .text(&host)
        .is_none_or(|host| settings.text(&setting_name(index, "host")) == Some(host));
    let covers_methods = is_every_method(earlier_methods)
        || (!is_every_method(own_methods) && own_methods.iter().all(|method| earlier_methods.contains(method)));
    let are_valid = [
        &host,
        &methods,
        &setting_name(index, "methods"),
        &setting_name(index, "host"),
    ]
    .iter()
    .all(|key| !settings.is_invalid(key));
    are_valid && covers_host && covers_methods && covers(prefix, route_path.as_bytes(), ignore_case)
}

fn check_max_age(settings: &ValueMap, index: usize, warnings: &mut Diagnostics) {
    let key = setting_name(index, "max_age");
    let default_limit = authmesh_core::Policy::default().max_verdict_age;
    let limit = settings.duration("cache.max_verdict_age").unwrap_or(default_limit);
    if settings.duration(&key).is_some_and(|age| age > limit) {
        let message = "has no effect, because it is longer than cache.max_verdict_age, which applies to every route.";
        warnings.report(settings, &key, message);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prefixes_match_whole_segments() {
        for (prefix, path, expected) in [
            ("/", "/", true),
            ("/", "/x/y", true),
            ("/admin", "/admin", true),
            ("/admin", "/admin/", true),
            ("/admin", "/admin/users", true),
            ("/admin", "/administrator", false),
            ("/admin", "/adm", false),
            ("/admin/", "/admin", false),
            ("/admin/", "/admin/x", true),
        ] {
            assert_eq!(covers(prefix, path.as_bytes(), false), expected, "{prefix} {path}");
            let upper = path.to_ascii_uppercase();
            assert_eq!(covers(prefix, upper.as_bytes(), true), expected, "{prefix} {upper}");
        }
        assert!(!covers("/admin", b"/Admin", false));
    }
}
