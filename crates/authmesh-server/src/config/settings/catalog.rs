//! The sections of the configuration file in order, and lookups of settings.

use std::sync::LazyLock;

use authmesh_core::{KeyPolicy, UpstreamRules};

use super::table::{
    Admin, Audit, Cache, CacheApi, Cluster, Danger, Gossip, Headers, Issuer, IssuerHttp, IssuerKeys, IssuerLogout,
    IssuerOwn, IssuerSignOut, IssuerUpstream, Log, Logout, PRESET, Possession, Redis, Revocations, Route, Server,
    Telemetry, Tls, Tokens,
};
use crate::config::engine::declare::HasSection;
use crate::config::engine::schema::{RepeatedSection, Section, Setting};

pub(crate) static REPEATED_SECTIONS: &[RepeatedSection] = &[
    RepeatedSection {
        name: "issuers",
        min: 1,
        max: 512,
        advice: "is missing: without an issuer, no token can be accepted. Add a section [[issuers]] with url and \
                 audience, or set AUTHMESH_ISSUERS_0_URL and AUTHMESH_ISSUERS_0_AUDIENCE.",
    },
    RepeatedSection {
        name: "routes",
        min: 0,
        max: 256,
        advice: "",
    },
];

/// All sections, in the order of the file. `KeyPolicy` and `UpstreamRules` add their settings to the previous section.
pub(crate) static SECTIONS: &[Section] = &[
    Cluster::SECTION,
    Server::SECTION,
    Headers::SECTION,
    Tls::SECTION,
    Possession::SECTION,
    Admin::SECTION,
    Logout::SECTION,
    Redis::SECTION,
    Gossip::SECTION,
    Revocations::SECTION,
    Cache::SECTION,
    CacheApi::SECTION,
    Tokens::SECTION,
    Issuer::SECTION,
    PRESET, // `[issuers.preset]`
    IssuerOwn::SECTION,
    IssuerHttp::SECTION,
    IssuerLogout::SECTION,
    IssuerSignOut::SECTION,
    IssuerKeys::SECTION,
    KeyPolicy::SECTION,
    IssuerUpstream::SECTION,
    UpstreamRules::SECTION,
    Route::SECTION,
    Log::SECTION,
    Audit::SECTION,
    Telemetry::SECTION,
    Danger::SECTION,
];

/// All settings, in the order of the file. The settings of a section are adjacent.
pub(crate) static SETTINGS: LazyLock<Vec<Setting>> = LazyLock::new(|| {
    SECTIONS
        .iter()
        .flat_map(|section| section.settings)
        .flatten()
        .copied()
        .collect()
});

/// The setting with this path, such as `redis.url` or `issuers[].url`.
pub(crate) fn setting(path: &str) -> Option<&'static Setting> {
    SETTINGS.iter().find(|setting| setting.path == path)
}

/// The settings of a repeated section or, with `None`, all settings outside of repeated sections.
pub(crate) fn settings_in(repeated: Option<&str>) -> impl Iterator<Item = &'static Setting> {
    SETTINGS
        .iter()
        .filter(move |setting| setting.repeated_section() == repeated)
}

pub(crate) fn repeated_section(name: &str) -> Option<&'static RepeatedSection> {
    REPEATED_SECTIONS.iter().find(|repeated| repeated.name == name)
}

/// Whether there are settings below this path.
pub(crate) fn is_section(path: &str) -> bool {
    SETTINGS
        .iter()
        .filter_map(|setting| setting.path.strip_prefix(path))
        .any(|rest| rest.starts_with('.'))
}

/// The names allowed directly in a section (`""` is the top level), in the order of the file.
pub(crate) fn names_in(section: &str) -> Vec<&'static str> {
    let mut names: Vec<&'static str> = Vec::new();
    for setting in SETTINGS.iter() {
        let path = setting.path;
        let rest = if section.is_empty() {
            Some(path)
        } else {
            path.strip_prefix(section).and_then(|rest| rest.strip_prefix('.'))
        };
        let name = rest
            .and_then(|rest| rest.split('.').next())
            .map(|name| name.trim_end_matches("[]"));
        // The settings of a section are adjacent, so only the last name can repeat.
        if let Some(name) = name
            && names.last() != Some(&name)
        {
            names.push(name);
        }
    }
    names
}
