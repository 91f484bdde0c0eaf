//! Pairs of settings of which one must not exceed the other.
//!
//! Defaults adapt to what the user sets: raising `gossip.probe_period` also raises the default of `gossip.suspicion`.

use std::collections::BTreeMap;

use crate::config::engine::schema::numbered;
use crate::config::engine::value_map::ValueMap;
use crate::config::settings::catalog;

/// The lesser setting, the greater one, and whether they may be equal. The SDK and `checks` enforce the order.
pub(crate) const ORDER: &[(&str, &str, bool)] = &[
    ("issuers[].http.connect_timeout", "issuers[].http.total_timeout", true),
    ("issuers[].keys.lifetime_floor", "issuers[].keys.soft_lifetime", true),
    ("issuers[].keys.soft_lifetime", "issuers[].keys.lifetime_ceiling", true),
    ("issuers[].keys.lifetime_ceiling", "issuers[].keys.max_trust_age", false),
    ("issuers[].keys.confirm_within", "issuers[].keys.lifetime_ceiling", true),
    ("issuers[].keys.min_interval", "issuers[].keys.lifetime_floor", true),
    ("issuers[].keys.min_interval", "issuers[].keys.deadline", false),
    ("issuers[].keys.reserve", "issuers[].keys.unknown_kid_burst", false),
    (
        "issuers[].keys.absent_lifetime",
        "issuers[].keys.lifetime_ceiling",
        true,
    ),
    ("issuers[].keys.backoff_floor", "issuers[].keys.backoff_ceiling", true),
    (
        "issuers[].upstream.soft_timeout",
        "issuers[].upstream.hard_timeout",
        false,
    ),
    (
        "issuers[].upstream.backoff_floor",
        "issuers[].upstream.backoff_ceiling",
        true,
    ),
    ("gossip.probe_rtt", "gossip.probe_period", false),
    ("gossip.probe_period", "gossip.suspicion", true),
];

/// Caps an issuer's default `soft_timeout` at half of `server.request_timeout`. Otherwise a request would time out
/// before it is served stale.
pub(crate) fn cap_soft_timeout(settings: &mut ValueMap, issuer: usize) {
    let path = numbered("issuers[].upstream.soft_timeout", issuer);
    if let (Some(soft), Some(request)) = (settings.amount(&path), settings.amount("server.request_timeout"))
        && settings.is_default(&path)
    {
        settings.replace_defaults(&BTreeMap::from([(path, soft.min(request / 2))]));
    }
}

/// Adjusts defaults to keep [`ORDER`], in instance `index` of the section `repeated`. `None` selects the sections that
/// are not repeated. If no adjustment can keep the order, nothing changes, and the checks report the conflict.
pub(crate) fn adjust_defaults(settings: &mut ValueMap, repeated: Option<&str>, index: usize) {
    let pairs: Vec<_> = ORDER
        .iter()
        .filter(|(lesser, ..)| catalog::setting(lesser).is_some_and(|setting| setting.repeated_section() == repeated))
        .map(|(lesser, greater, may_be_equal)| (numbered(lesser, index), numbered(greater, index), *may_be_equal))
        .collect();

    let mut new_defaults = BTreeMap::new();
    // The loop ends, because each default changes at most once.
    loop {
        let previous_count = new_defaults.len();
        for (lesser, greater, may_be_equal) in &pairs {
            let amount = |path: &String| new_defaults.get(path).copied().or_else(|| settings.amount(path));
            let (Some(low), Some(high)) = (amount(lesser), amount(greater)) else {
                continue;
            };
            if low < high || (*may_be_equal && low == high) {
                continue;
            }

            let is_adjustable = |path: &String| settings.is_default(path) && !new_defaults.contains_key(path);
            // If the two must differ, the adjusted default becomes twice or half the other value.
            let (path, new_amount) = match (is_adjustable(greater), is_adjustable(lesser)) {
                (true, _) if *may_be_equal => (greater, low),
                (true, _) => (greater, low.saturating_mul(2)),
                (false, true) if *may_be_equal => (lesser, high),
                (false, true) => (lesser, high / 2),
                (false, false) => return,
            };
            new_defaults.insert(path.clone(), new_amount);
        }
        if new_defaults.len() == previous_count {
            break;
        }
    }

    settings.replace_defaults(&new_defaults);
}
