//! Applies changes of the configuration file to a running node. Routes, clients and followers take effect. Any other
//! change is a problem until the node is restarted.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use authmesh_core::AuthMesh;

use crate::config::{Config, EffectiveSetting, LoadedConfig, Source, file_content};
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
        let read = move |path: &Path| {
            wait_until_unchanged(path)?;
            let loaded = Config::load(Some(path), env.iter().cloned());
            let loaded = loaded.map_err(|problems| problems.to_string().replace('\n', " "));
            loaded
                .map(ComparableConfig)
                .map_err(|problems| format!("is invalid: {}", problems.trim_end_matches('.')))
        };
        let content = ComparableConfig(self.started_with.clone());
        let file = WatchedFile::new("--config", path, "configuration", content, read);
        files.watch(file, move |ComparableConfig(loaded)| self.apply(loaded));
    }

    fn apply(&self, loaded: &LoadedConfig) -> Result<(), String> {
        let pending = settings_that_need_a_restart(&self.started_with.effective, &loaded.effective);
        let pending = pending.map(|settings| format!("a restart is needed for {settings}"));
        let config = self.with_reloadable_settings(loaded);
        let result = require_ring_for_secrets(&config).and_then(|()| self.forward.settings.reload(&config, &self.mesh));
        result.map_err(|error| match &pending {
            // A new route may depend on a new issuer.
            Some(pending) => format!("cannot be applied, because {pending}: {error}"),
            None => format!("cannot be applied: {error}"),
        })?;
        self.mesh.set_problem(RESTART_NEEDED, None, pending.as_deref());
        for warning in loaded.warnings.iter().filter(|warning| is_reloadable(&warning.setting)) {
            tracing::warn!(target: "authmesh::serve", "{warning}");
        }
        Ok(())
    }

    /// The configuration of the start, with the routes, clients and followers of `loaded`.
    fn with_reloadable_settings(&self, loaded: &LoadedConfig) -> Config {
        let (mut config, new) = (self.started_with.config.clone(), loaded.config.clone());
        config.server.clients = new.server.clients;
        config.server.followers = new.server.followers;
        config.server.followers_may_sign_out = new.server.followers_may_sign_out;
        config.routes = new.routes;
        // Routes inherit `cluster.when_blind`, whose new value is not in effect.
        let defaults = loaded.effective.iter().filter(|entry| entry.source == Source::Default);
        let defaults: BTreeSet<&str> = defaults.map(|entry| entry.setting.as_str()).collect();
        for (index, route) in config.routes.iter_mut().enumerate() {
            if !route.sensitive && defaults.contains(format!("routes[{index}].when_blind").as_str()) {
                route.when_blind = config.cluster.when_blind;
            }
        }
        config
    }
}

/// A configuration that is compared by its values, so that a new comment is not a change.
struct ComparableConfig(LoadedConfig);

impl PartialEq for ComparableConfig {
    fn eq(&self, other: &Self) -> bool {
        values(&self.0.effective) == values(&other.0.effective)
    }
}

impl FileContent for ComparableConfig {}

fn values(settings: &[EffectiveSetting]) -> BTreeMap<&str, &str> {
    let values = settings
        .iter()
        .filter_map(|entry| Some((&*entry.setting, entry.value.as_deref()?)));
    values.collect()
}

fn is_reloadable(setting: &str) -> bool {
    ["routes[", "server.clients", "server.followers"]
        .iter()
        .any(|prefix| setting.starts_with(prefix))
}

/// Lists the changed settings that are not reloadable. Omits defaults, which change only with a setting in the file.
fn settings_that_need_a_restart(old: &[EffectiveSetting], new: &[EffectiveSetting]) -> Option<String> {
    let (old_values, new_values) = (values(old), values(new));
    let in_file = new
        .iter()
        .chain(old)
        .filter(|entry| matches!(entry.source, Source::File { .. }));
    let changed: BTreeSet<&str> = in_file
        .map(|entry| entry.setting.as_str())
        .filter(|setting| !is_reloadable(setting) && old_values.get(setting) != new_values.get(setting))
        .collect();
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
