//! Applies changes of the configuration file to a running node. Routes, audiences, clients and followers take effect.
//! Any other change is a problem until the node is restarted.
//!
//! A file may omit a route because its issuers are stricter, so its routes never apply beside another file's issuers.
//!
//! Other changes do not hold a reload back, or an unrelated edit would keep a new restriction from taking effect.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use authmesh_core::AuthMesh;
use parking_lot::Mutex;

use crate::config::{
    Client, Config, DraftConfig, EffectiveSetting, LoadedConfig, Reloadable, Route, Source, file_content,
};
use crate::serve::ServeError;
use crate::serve::api::forward::ForwardState;
use crate::serve::base::problems::RESTART_NEEDED;
use crate::serve::base::reload::{FileContent, WatchedFile, WatchedFiles};
use crate::serve::node::mesh::require_ring_for_secrets;

/// A program that writes the file in place may not have finished, and half a file can be a valid one with fewer routes.
/// So the file is read only after it has been unchanged for this long.
const QUIET_TIME: Duration = Duration::from_millis(200);
const MAX_QUIET_WAITS: u32 = 10;
const MAX_NAMED_SETTINGS: usize = 8;

pub(crate) struct ConfigReloader {
    /// The configuration with which the node was started, including the defaults from its state directory.
    pub(crate) started_with: LoadedConfig,
    pub(crate) forward: Arc<ForwardState>,
    pub(crate) mesh: AuthMesh,
}

impl ConfigReloader {
    /// `env` has the variables of the process, which override the file as they did at the start.
    pub(crate) fn watch(self, path: &Path, env: Vec<(String, String)>, files: &WatchedFiles) {
        let at_start = self.started_with.effective.clone();
        let content = Reloadable::from(self.started_with.clone());
        let file = WatchedFile::new("--config", path, "configuration", content, move |path: &Path| {
            read_reloadable(path, &env, &at_start)
        });

        let in_effect = Mutex::new(self.started_with.config.clone());
        files.watch_with_cause(
            file,
            Box::new(move |new: &Reloadable, is_sighup| self.apply(&mut in_effect.lock(), new, is_sighup)),
        );
    }

    fn apply(&self, in_effect: &mut Config, loaded: &Reloadable, is_sighup: bool) -> Result<(), String> {
        // A script that fails leaves an empty or truncated file, which may be valid.
        if !loaded.effective.iter().any(is_in_file) {
            return Err("names a file that has no settings".to_owned());
        }

        let pending = settings_that_need_a_restart(&self.started_with.effective, &loaded.effective);
        let has_same_access_rules = pending.iter().all(|setting| is_independent_of_routes(setting));
        let may_remove_last_route = is_sighup || loaded.declares_no_routes;
        let keeps_last_route = loaded.routes.is_empty() && !in_effect.routes.is_empty() && !may_remove_last_route;
        let config = if has_same_access_rules && !keeps_last_route {
            with_reloadable_settings(in_effect.clone(), loaded)
        } else {
            without_removed_services(in_effect.clone(), loaded)
        };

        self.switch(in_effect, &config)
            .map_err(|error| format!("cannot be applied: {error}"))?;
        log_removed_routes(&in_effect.routes, &config.routes);
        *in_effect = config;

        let problem = describe_pending(&pending).map(|settings| {
            if has_same_access_rules {
                format!("a restart is needed for {settings}")
            } else {
                format!(
                    "a restart is needed for {settings}. Until then, the node keeps its \
                     routes and audiences, and adds no client or follower"
                )
            }
        });
        self.mesh.set_problem(RESTART_NEEDED, None, problem.as_deref());
        if keeps_last_route && has_same_access_rules {
            return Err(
                "names a file without routes, so only its removals of clients and followers \
                 apply: to remove the last route, begin the file with `routes = []`, or send SIGHUP"
                    .to_owned(),
            );
        }

        for warning in loaded.warnings.iter().filter(|warning| is_reloadable(&warning.setting)) {
            tracing::warn!(target: "authmesh::serve", "{warning}");
        }
        match loaded.problems.first() {
            Some(problem) => Err(format!(
                "has a mistake that would stop a restart, but does not affect routes, clients and followers: {}",
                problem.to_string().trim_end_matches('.')
            )),
            None => Ok(()),
        }
    }

    /// Puts `new` into effect, or leaves `old` in effect.
    fn switch(&self, old: &Config, new: &Config) -> Result<(), ServeError> {
        let set_audiences = |config: &Config| {
            let audiences = config.issuers.iter().map(|issuer| (&*issuer.url, &*issuer.audience));
            self.mesh.set_audiences(audiences).map_err(ServeError::new)
        };
        require_ring_for_secrets(new)?;
        set_audiences(new)?;
        let result = self.forward.settings.reload(new, &self.mesh);
        if result.is_err() {
            set_audiences(old)?;
        }
        result
    }
}

/// `at_start` has the settings with which the node was started.
fn read_reloadable(path: &Path, env: &[(String, String)], at_start: &[EffectiveSetting]) -> Result<Reloadable, String> {
    wait_until_unchanged(path)?;
    let mut loaded = DraftConfig::read(Some(path), env.iter().cloned())
        .and_then(|draft| draft.into_reloadable(is_independent_of_routes))
        .map_err(|problems| problems.to_string().replace('\n', " "))
        .map_err(|problems| format!("is invalid: {}", problems.trim_end_matches('.')))?;

    // If no other setting was edited, a problem is with a file that the node uses, and its watcher reports it.
    if loaded.has_only_file_problems && settings_that_need_a_restart(at_start, &loaded.effective).is_empty() {
        loaded.problems.clear();
    }
    Ok(loaded)
}

fn with_reloadable_settings(mut config: Config, new: &Reloadable) -> Config {
    config.server.clients.clone_from(&new.clients);
    config.server.followers.clone_from(&new.followers);
    config
        .server
        .followers_may_sign_out
        .clone_from(&new.followers_may_sign_out);
    config.routes.clone_from(&new.routes);
    for (issuer, audiences) in config.issuers.iter_mut().zip(&new.audiences) {
        issuer.audience.clone_from(audiences);
    }
    // This is the default of the routes. Clients and followers get the new value only after a restart.
    config.cluster.when_blind = new.when_blind;
    config
}

/// Removing a service or its permission is safe under the rules of any file.
fn without_removed_services(mut config: Config, new: &Reloadable) -> Config {
    let server = &mut config.server;
    server.clients = remaining_entries(&server.clients, &new.clients);
    server.followers = remaining_entries(&server.followers, &new.followers);
    server
        .followers_may_sign_out
        .retain(|name| new.followers_may_sign_out.contains(name));
    config
}

/// A service whose audiences are all replaced keeps the old ones, because the new ones may need the new issuers.
fn remaining_entries(old: &[Client], new: &[Client]) -> Vec<Client> {
    old.iter()
        .filter(|entry| new.contains(entry) || are_all_entries_replaced(&entry.name, old, new))
        .cloned()
        .collect()
}

fn are_all_entries_replaced(name: &str, old: &[Client], new: &[Client]) -> bool {
    let mut entries = new.iter().filter(|entry| entry.name == name).peekable();
    entries.peek().is_some() && entries.all(|entry| !old.contains(entry))
}

fn log_removed_routes(old: &[Route], new: &[Route]) {
    for route in old {
        let still_exists = new
            .iter()
            .any(|other| (&other.host, &other.path, &other.methods) == (&route.host, &route.path, &route.methods));
        if !still_exists {
            let methods = Some(route.methods.join(",")).filter(|methods| !methods.is_empty());
            tracing::warn!(
                target: "authmesh::audit",
                host = route.host,
                path = route.path,
                methods,
                "a route was removed"
            );
        }
    }
}

/// Compares the values, so that a new comment is not a change.
impl PartialEq for Reloadable {
    fn eq(&self, other: &Self) -> bool {
        values(&self.effective) == values(&other.effective) && self.problems == other.problems
    }
}

impl FileContent for Reloadable {}

fn values(settings: &[EffectiveSetting]) -> BTreeMap<&str, &str> {
    settings
        .iter()
        .filter_map(|entry| Some((&*entry.setting, entry.value.as_deref()?)))
        .collect()
}

fn is_reloadable(setting: &str) -> bool {
    ["routes[", "server.clients", "server.followers"]
        .iter()
        .any(|prefix| setting.starts_with(prefix))
}

fn is_issuer_audience(setting: &str) -> bool {
    matches!(setting.split_once('.'), Some((section, "audience")) if section.starts_with("issuers["))
}

/// Whether a file's routes mean the same while a change of this setting is not in effect.
fn is_independent_of_routes(setting: &str) -> bool {
    let (section, name) = setting.split_once('.').unwrap_or_default();
    match section.split('[').next().unwrap_or_default() {
        "admin" | "audit" | "cache_api" | "cluster" | "gossip" | "log" | "logout" | "redis" | "revocations"
        | "telemetry" | "tls" => true,
        "cache" => ["memory", "verdict_bytes", "entry_bytes"].contains(&name),
        "server" if name.starts_with("headers.") => true,
        "server" => [
            "claim_headers",
            "listen",
            "explain",
            "drain",
            "max_connections",
            "request_timeout",
        ]
        .contains(&name),
        "issuers" => ["http.", "keys.", "logout.", "sign_out."]
            .iter()
            .any(|part| name.starts_with(part)),
        _ => false,
    }
}

const fn is_in_file(entry: &EffectiveSetting) -> bool {
    matches!(entry.source, Source::File { .. })
}

/// Lists the changed settings that are not reloadable. Omits defaults, which change only with a setting in the file.
fn settings_that_need_a_restart<'a>(old: &'a [EffectiveSetting], new: &'a [EffectiveSetting]) -> BTreeSet<&'a str> {
    let old_values = values(old);
    let new_values = values(new);
    // An issuer without audiences accepts any, and only a restart changes that.
    let has_items = |setting: &str| {
        [&old_values, &new_values]
            .iter()
            .all(|values| values.get(setting).is_some_and(|list| *list != "[]"))
    };
    new.iter()
        .chain(old)
        .filter(|entry| is_in_file(entry))
        .map(|entry| entry.setting.as_str())
        .filter(|setting| !is_reloadable(setting) && old_values.get(setting) != new_values.get(setting))
        .filter(|setting| !(is_issuer_audience(setting) && has_items(setting)))
        .collect()
}

fn describe_pending(changed: &BTreeSet<&str>) -> Option<String> {
    let named: Vec<&str> = changed.iter().copied().take(MAX_NAMED_SETTINGS).collect();
    match changed.len() - named.len() {
        _ if named.is_empty() => None,
        0 => Some(named.join(", ")),
        others => Some(format!("{} and {others} more", named.join(", "))),
    }
}

fn wait_until_unchanged(path: &Path) -> Result<(), String> {
    let mut content = file_content(path);
    for _ in 0..MAX_QUIET_WAITS {
        std::thread::sleep(QUIET_TIME);
        if std::mem::replace(&mut content, file_content(path)) == content {
            return Ok(());
        }
    }
    Err("names a file that is still being written".to_owned())
}
