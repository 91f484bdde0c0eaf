//! A configuration that has been read and checked, and may have problems. A node that starts needs all of it. A command
//! or a reload needs only a part, and must work although another part is broken.

use std::path::{Path, PathBuf};

use super::resolve::EffectiveSetting;
use super::{build, env, file, resolve};
use crate::config::base::problem::{ConfigProblem, Diagnostics, Location, Problems};
use crate::config::base::secret::Secret;
use crate::config::base::source::{self, ConfigFile};
use crate::config::base::suggest;
use crate::config::checks;
use crate::config::engine::inputs::Inputs;
use crate::config::engine::value::WhenBlind;
use crate::config::engine::value_map::ValueMap;
use crate::config::settings::fields::Client;
use crate::config::settings::operators::{self, Operator};
use crate::config::settings::table::Route;
use crate::config::settings::typed::{Config, local_url};

/// A valid configuration, with the source of every value.
#[derive(Debug, Clone)]
pub struct LoadedConfig {
    pub config: Config,
    /// The file that was read, if any.
    pub file: Option<PathBuf>,
    /// Warnings, such as enabled `danger` options. Log them at startup.
    pub warnings: Vec<ConfigProblem>,
    /// Every setting with its value and its source, in the order of the documentation. Secrets are redacted.
    pub effective: Vec<EffectiveSetting>,
}

/// The settings that a running node can apply.
pub(crate) struct Reloadable {
    pub(crate) routes: Vec<Route>,
    /// Whether the file has `routes = []`, which no truncated file with routes has.
    pub(crate) declares_no_routes: bool,
    /// The audiences of each issuer.
    pub(crate) audiences: Vec<Vec<String>>,
    pub(crate) when_blind: WhenBlind,
    pub(crate) clients: Vec<Client>,
    pub(crate) followers: Vec<Client>,
    pub(crate) followers_may_sign_out: Vec<String>,
    pub(crate) effective: Vec<EffectiveSetting>,
    pub(crate) warnings: Vec<ConfigProblem>,
    /// The problems of other settings.
    pub(crate) problems: Vec<ConfigProblem>,
    /// Whether all of those settings name files.
    pub(crate) has_only_file_problems: bool,
}

impl From<LoadedConfig> for Reloadable {
    fn from(loaded: LoadedConfig) -> Self {
        let config = loaded.config;
        Self {
            routes: config.routes,
            declares_no_routes: false,
            audiences: config.issuers.into_iter().map(|issuer| issuer.audience).collect(),
            when_blind: config.cluster.when_blind,
            clients: config.server.clients,
            followers: config.server.followers,
            followers_may_sign_out: config.server.followers_may_sign_out,
            effective: loaded.effective,
            warnings: loaded.warnings,
            problems: Vec::new(),
            has_only_file_problems: true,
        }
    }
}

/// It contains the text of the file, which may have misplaced secrets, so there is no `Debug`.
pub(crate) struct DraftConfig {
    path: Option<PathBuf>,
    file: Option<ConfigFile>,
    /// The lines of the file at which the value of a setting begins.
    lines_with_settings: Vec<u32>,
    declares_no_routes: bool,
    values: ValueMap,
    admin_token: Option<Secret>,
    operators: Vec<Operator>,
    /// Only the syntax errors, if there are any, because they cause other problems.
    problems: Option<Problems>,
    warnings: Vec<ConfigProblem>,
}

impl DraftConfig {
    /// Takes the arguments of [`Config::load`]. Fails only if the file cannot be read.
    pub(crate) fn read(path: Option<&Path>, env: impl Iterator<Item = (String, String)>) -> Result<Self, Problems> {
        let env = env::Environment::new(env);
        let mut syntax_errors = Diagnostics::default();
        let mut problems = Diagnostics::default();
        let mut warnings = Diagnostics::default();

        let path = path.or_else(|| env.file());
        let file = path.map(source::read).transpose().map_err(Problems::one)?;
        let mut inputs = match &file {
            Some(file) => file::collect(file, &mut syntax_errors, &mut problems),
            None => Inputs::default(),
        };
        let lines_with_settings = inputs
            .values
            .values()
            .filter_map(|input| match input.location {
                Location::File { line, .. } => line,
                _ => None,
            })
            .collect();
        let declares_no_routes = inputs.instances.get("routes").is_some_and(Vec::is_empty);
        env::collect(&env, &mut inputs, &mut problems, &mut warnings);

        let values = resolve::resolve(&inputs, &env, file.as_ref(), &mut problems);
        checks::empty_vars::check(&inputs, &values, &mut problems, &mut warnings);
        let operators = operators::read(&values, &mut problems);
        let admin_token = checks::all::run(&values, !operators.is_empty(), &mut problems, &mut warnings);
        Ok(Self {
            path: path.map(Path::to_owned),
            file,
            lines_with_settings,
            declares_no_routes,
            values,
            admin_token,
            operators,
            problems: syntax_errors.into_result().and(problems.into_result()).err(),
            warnings: warnings.into_list(),
        })
    }

    /// Fails with all problems, if there are any and they `matter`.
    fn fail_if(&self, matter: impl FnOnce(&Problems) -> bool) -> Result<(), Problems> {
        self.problems.clone().filter(matter).map_or(Ok(()), Err)
    }

    pub(crate) fn into_complete(self) -> Result<LoadedConfig, Problems> {
        self.fail_if(|_| true)?;
        Ok(LoadedConfig {
            config: build::config(&self.values, self.admin_token, self.operators).map_err(Problems::one)?,
            file: self.path,
            warnings: self.warnings,
            effective: self.values.effective(),
        })
    }

    /// Tolerates unusable files, and invalid values of settings that are `unrelated`. An unknown key is never
    /// tolerated, because it may be a restriction in the wrong section. Nor is a missing setting, because the file
    /// may be truncated.
    pub(crate) fn into_reloadable(self, unrelated: impl Fn(&str) -> bool) -> Result<Reloadable, Problems> {
        self.fail_if(|problems| {
            problems.iter().len() >= Problems::MAX
                || !problems.iter().all(|problem| self.is_tolerated(problem, &unrelated))
        })?;
        self.build_reloadable().map_err(Problems::one)
    }

    fn is_tolerated(&self, problem: &ConfigProblem, unrelated: impl Fn(&str) -> bool) -> bool {
        // The problem of a list's item ends with its index.
        let path = problem
            .setting
            .strip_suffix(']')
            .and_then(|path| path.rsplit_once('['))
            .map_or(&*problem.setting, |(path, _)| path);
        self.values.names_files(path) || (self.values.is_set(path) && unrelated(path) && path != "cluster.when_blind")
    }

    fn build_reloadable(self) -> Result<Reloadable, ConfigProblem> {
        let values = &self.values;
        Ok(Reloadable {
            routes: build::repeated(values, "routes")?,
            declares_no_routes: self.declares_no_routes,
            audiences: (0..values.count("issuers"))
                .map(|index| values.list(&format!("issuers[{index}].audience")).to_vec())
                .collect(),
            when_blind: values.typed("cluster.when_blind", 0)?,
            clients: values.typed("server.clients", 0)?,
            followers: values.typed("server.followers", 0)?,
            followers_may_sign_out: values.typed("server.followers_may_sign_out", 0)?,
            effective: values.effective(),
            warnings: self.warnings,
            problems: self.problems.iter().flatten().cloned().collect(),
            has_only_file_problems: self
                .problems
                .iter()
                .flatten()
                .all(|problem| values.names_files(&problem.setting)),
        })
    }

    /// The local URL of the listener in a section such as `admin`. `None` if the listener is off. Fails only if the
    /// problems leave the URL in doubt, because the default address may be another node's.
    pub(crate) fn listener_url(&self, section: &str) -> Result<Option<String>, Problems> {
        let values = &self.values;
        let listen = format!("{section}.listen");
        self.fail_if(|problems| !self.is_address_known(&listen, problems) || !self.is_scheme_known())?;

        let uses_tls = self.has_certificate() && values.list("tls.listeners").iter().any(|name| name == section);
        Ok(values.address(&listen).map(|address| local_url(address, uses_tls)))
    }

    fn is_address_known(&self, listen: &str, problems: &Problems) -> bool {
        let may_be_lost = self.is_empty()
            || self.may_be_truncated()
            || self.has_stray_key("listen")
            || problems.iter().any(|problem| problem.setting == listen);
        !self.values.is_invalid(listen) && (self.values.is_set(listen) || !may_be_lost)
    }

    fn is_scheme_known(&self) -> bool {
        if !self.has_certificate() {
            return !self.has_stray_key("cert_file");
        }
        !self.values.is_invalid("tls.listeners")
            && (self.values.is_set("tls.listeners") || !self.has_stray_key("listeners"))
    }

    fn has_certificate(&self) -> bool {
        self.values.is_set("tls.cert_file") || self.values.is_set("tls.key_file")
    }

    /// Fails if there is no credential, and the problems may be the reason.
    pub(crate) fn admin_token(&self) -> Result<Option<&Secret>, Problems> {
        let is_set = self.values.is_set("admin.token") || self.values.is_set("admin.token_file");
        self.fail_if(|_| self.admin_token.is_none() && (is_set || self.has_stray_key("token_file")))?;
        Ok(self.admin_token.as_ref())
    }

    /// Whether there is no file, and the variables do not describe a node either.
    pub(crate) fn is_absent(&self) -> bool {
        self.file.is_none() && !self.has_issuer()
    }

    fn has_issuer(&self) -> bool {
        self.values.count("issuers") > 0 || self.values.is_set("tokens.database")
    }

    fn may_be_truncated(&self) -> bool {
        !self.has_issuer() || self.file.as_ref().is_some_and(|file| !file.text.ends_with('\n'))
    }

    fn is_empty(&self) -> bool {
        self.is_absent() || (self.file.is_some() && self.lines_with_settings.is_empty())
    }

    /// Whether a line that yields no setting has this key or a similar one: it is misspelled, misplaced or not TOML.
    fn has_stray_key(&self, key: &str) -> bool {
        (1..)
            .zip(self.file.iter().flat_map(|file| file.text.lines()))
            .filter(|(number, _)| !self.lines_with_settings.contains(number))
            .filter_map(|(_, line)| line.split(['#', '"', '\'']).next())
            .flat_map(|line| line.split(|c: char| !c.is_ascii_alphanumeric() && !"_-".contains(c)))
            .any(|word| word.contains(key) || suggest::nearest(word, [key]).is_some())
    }
}
