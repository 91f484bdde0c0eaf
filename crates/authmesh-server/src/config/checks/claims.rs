//! Checks the settings that refer to a named claim or to a claim rule. `issuers[].claims` defines such names,
//! as in `tenant=/org_id`, and so do presets.

use std::collections::BTreeSet;

use authmesh_core::{ClaimNames, ClaimRule};
use authmesh_oidc::presets::Preset;

use crate::config::base::problem::Diagnostics;
use crate::config::engine::value_map::ValueMap;
use crate::config::settings::preset;

const CLAIM_HEADERS_SETTING: &str = "server.claim_headers";

/// Rejects claim names that no issuer defines: the header would always be empty, or the route would reject all tokens.
pub(crate) fn check(settings: &ValueMap, problems: &mut Diagnostics, warnings: &mut Diagnostics) {
    let mut claim_names = BTreeSet::from([ClaimNames::ROLES.to_owned()]);
    for index in 0..settings.count("issuers") {
        check_skipped_rules(index, settings, problems);
        warn_of_rules(index, settings, warnings);

        let path = format!("issuers[{index}].claims");
        // An invalid list is already reported. Without its names, correct uses of them would be reported too.
        if settings.is_invalid(&path) {
            return;
        }
        let mut issuer_names = BTreeSet::new();
        let names = settings.list(&path).iter().filter_map(|text| text.split_once('='));
        for (number, (name, pointer)) in names.enumerate() {
            // RFC 6901 allows the empty name between two slashes, but tokens have no such claims.
            if pointer.contains("//") {
                let message = "will match nothing, because each \"/\" begins a nested claim. Within the name of a claim, \
                               write \"~1\" for \"/\", as in \"roles=/https:~1~1example.com~1roles\".";
                warnings.report_item(settings, &path, number, message);
            }
            if !issuer_names.insert(name) {
                let message = "names a claim twice: use another name, or remove one.";
                problems.report_item(settings, &path, number, message);
            }
        }

        claim_names.extend(issuer_names.into_iter().map(str::to_owned));
        if let Some(Ok(provider)) = preset::from_settings(index, settings).map(|preset| preset.provider(&[])) {
            claim_names.extend(provider.rules.claim_names().iter().map(|(name, _)| name.to_owned()));
        }
    }

    let routes = (0..settings.count("routes")).map(|index| format!("routes[{index}].claims"));
    for path in routes.chain([CLAIM_HEADERS_SETTING.to_owned()]) {
        for (number, text) in settings.list(&path).iter().enumerate() {
            let name = text.split_once('=').map_or(text.as_str(), |(name, _)| name);
            if !claim_names.contains(name) {
                let message = "uses a name that no issuer has for a claim: add it to issuers[].claims, as in \
                               \"tenant=/org_id\".";
                problems.report_item(settings, &path, number, message);
            }
        }
    }
}

fn check_skipped_rules(index: usize, settings: &ValueMap, problems: &mut Diagnostics) {
    let path = format!("issuers[{index}].skip_preset_rules");
    for (number, skipped) in settings.list(&path).iter().enumerate() {
        let preset = preset::from_settings(index, settings).and_then(|preset| Preset::named(&preset.name).ok());
        if !preset.is_some_and(|preset| preset.claim_rules().any(|rule| rule == *skipped)) {
            let message = "is not a rule of the issuer's preset: copy it from `authmesh presets`.";
            problems.report_item(settings, &path, number, message);
        }
    }
}

fn warn_of_rules(index: usize, settings: &ValueMap, warnings: &mut Diagnostics) {
    for key in ["claim_rules", "own.refresh_rules"] {
        let path = format!("issuers[{index}].{key}");
        for (number, rule) in settings.list(&path).iter().enumerate() {
            if let Some(warning) = ClaimRule::parse(rule).ok().and_then(|rule| rule.warning()) {
                warnings.report_item(settings, &path, number, warning);
            }
        }
    }
}
