//! The configuration of `authmesh serve`, from a TOML file and the environment, with the source of every value.
//!
//! Everything derives from one table of settings (`table`): the typed configuration, the keys of the file, the
//! variables, and the output of `config print` and `config default`. `declare` has the macro that declares settings.
//!
//! `file` and `env` collect unchecked values. `resolve` selects one for each setting and validates it by its `kind`.
//! `checks` compares settings with each other, and `build` creates the typed [`Config`]. `draft` runs these steps.
//!
//! Rules for the whole module:
//! - All problems are reported at once, at most [`Problems::MAX`] of them.
//! - Environment variables override the file, and the file overrides defaults.
//! - Messages do not repeat values, which may be misplaced secrets. They name the location instead.

// The layers, from the top, each with its modules. A module imports only from those after it. `cargo xtask lint` reads this list.
//   output:   print, describe, shape
//   load:     draft, build, resolve, order, file, env
//   checks:   all, empty_vars, cache_api, certificates, claims, clients, routes, gossip, tokens, tls, redis, issuers, own_tokens, common
//   settings: typed, operators, preset, catalog, table, fields
//   engine:   declare, value_map, inputs, schema, kind, value
//   base:     secret, rules, source, problem, suggest

/// Prints the configuration and describes its settings.
mod output {
    pub(crate) mod describe;
    pub(crate) mod print;
    pub(crate) mod shape;
}

/// Reads the file and the environment, and builds the typed configuration.
mod load {
    pub(crate) mod build;
    pub(crate) mod draft;
    pub(crate) mod env;
    pub(crate) mod file;
    pub(crate) mod order;
    pub(crate) mod resolve;
}

/// Checks settings against each other, and the files that they name.
mod checks {
    pub(crate) mod all;
    pub(crate) mod cache_api;
    pub(crate) mod certificates;
    pub(crate) mod claims;
    pub(crate) mod clients;
    pub(crate) mod common;
    pub(crate) mod empty_vars;
    pub(crate) mod gossip;
    pub(crate) mod issuers;
    pub(crate) mod own_tokens;
    pub(crate) mod redis;
    pub(crate) mod routes;
    pub(crate) mod tls;
    pub(crate) mod tokens;
}

/// The table of settings and the typed configuration.
mod settings {
    pub(crate) mod catalog;
    pub(crate) mod fields;
    pub(crate) mod operators;
    pub(crate) mod preset;
    pub(crate) mod table;
    pub(crate) mod typed;
}

/// Declares, parses and stores settings, without depending on the table.
mod engine {
    pub(crate) mod declare;
    pub(crate) mod inputs;
    pub(crate) mod kind;
    pub(crate) mod schema;
    pub(crate) mod value;
    pub(crate) mod value_map;
}

/// Problems, secrets, rules for strings, and other utilities.
mod base {
    pub(crate) mod problem;
    pub(crate) mod rules;
    pub(crate) mod secret;
    pub(crate) mod source;
    pub(crate) mod suggest;
    pub(crate) use authmesh_core::setup::units;
}

#[cfg(test)]
pub(crate) mod tests;

pub(crate) use authmesh_core::setup::values::parse_address;
pub use authmesh_core::setup::variables::process_environment;
pub use base::problem::{ConfigProblem, Location, Problems};
pub(crate) use base::rules::backends::redis_url;
pub(crate) use base::rules::conditions::{METHODS, is_every_method, is_host_label};
pub(crate) use base::rules::identity::{client_name, parse_claim_header as claim_header};
pub use base::secret::Secret;
pub(crate) use base::source::file_content;
pub(crate) use base::units::parse_duration;
pub(crate) use checks::certificates::read_certificates;
pub(crate) use checks::issuers::{read_key, read_secret};
pub(crate) use checks::routes::covers;
pub use engine::value::WhenBlind;
pub use load::draft::LoadedConfig;
pub(crate) use load::draft::{DraftConfig, Reloadable};
pub use load::resolve::{EffectiveSetting, Source};
pub use output::describe::settings_as_json;
pub use output::print::default_file;
pub use settings::fields::{
    Access, AuthMethod, Client, IssuerPreset, Level, LogFormat, LogoutCovers, SigningAlgorithm, Validate,
};
pub(crate) use settings::operators::read_operators;
pub use settings::operators::{Operator, Role};
pub use settings::table::{
    Admin, Audit, Cache, CacheApi, Cluster, Danger, Gossip, Headers, Issuer, IssuerHttp, IssuerKeys, IssuerLogout,
    IssuerOwn, IssuerSignOut, IssuerUpstream, Log, Logout, Possession, Redis, Revocations, Route, Server, Telemetry,
    Tls, Tokens,
};
pub use settings::typed::Config;
pub(crate) use settings::typed::local_url;

use std::path::Path;

impl LoadedConfig {
    /// The effective configuration as TOML, with the source of each value in a comment.
    ///
    /// The text is a valid configuration with the same values, except that secrets are omitted.
    #[must_use]
    pub fn print(&self) -> String {
        output::print::effective(&self.effective)
    }

    /// Removes the warning that a generated admin credential has resolved, if there is one.
    pub(crate) fn remove_admin_credential_warning(&mut self) {
        // The only warning about a loopback address of the admin API is that it may have no credential.
        self.warnings.retain(|warning| warning.setting != "admin.listen");
    }
}

impl Config {
    /// Reads the configuration from `file` and from the variables in `env`.
    ///
    /// If `file` is `None`, the variable `AUTHMESH_CONFIG` may name the file. Without either, only variables count.
    /// Variables that do not begin with `AUTHMESH_` are ignored, except `HOSTNAME` (see `cluster.node`), and empty ones
    /// count as not set. Relative paths in the file are relative to its folder, those in variables to the working
    /// directory.
    ///
    /// # Errors
    /// [`Problems`] with all problems, in the order of the file. If the file cannot be read or is not TOML, only that
    /// is reported.
    pub fn load(file: Option<&Path>, env: impl Iterator<Item = (String, String)>) -> Result<LoadedConfig, Problems> {
        DraftConfig::read(file, env)?.into_complete()
    }
}
