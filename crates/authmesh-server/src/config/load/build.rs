//! Builds the typed configuration from values that the module `checks` has validated. `checks` has also read the files
//! with secrets, so a failure to read one here is reported as a bug.

use std::path::PathBuf;

use crate::config::base::problem::ConfigProblem;
use crate::config::base::secret::Secret;
use crate::config::checks::{cache_api, issuers, own_tokens};
use crate::config::engine::declare::FromSettings;
use crate::config::engine::value::Value;
use crate::config::engine::value_map::ValueMap;
use crate::config::settings::fields::{IssuerPreset, Validate};
use crate::config::settings::operators::Operator;
use crate::config::settings::preset;
use crate::config::settings::table::{Admin, CacheApi, IssuerOwn, IssuerSignOut, IssuerUpstream};
use crate::config::settings::typed::Config;

pub(crate) fn config(
    settings: &ValueMap,
    admin_token: Option<Secret>,
    operators: Vec<Operator>,
) -> Result<Config, ConfigProblem> {
    Ok(Config {
        cluster: section(settings)?,
        server: section(settings)?,
        tls: section_if(settings, "tls.cert_file")?,
        possession: section(settings)?,
        admin: Admin {
            token: admin_token,
            token_file: file_unless_set(settings, "admin.token_file", "admin.token"),
            operators_file: file_unless_set(settings, "admin.operators_file", "admin.operators"),
            ..section(settings)?
        },
        operators,
        logout: section(settings)?,
        redis: section_if(settings, "redis.url")?,
        gossip: section_if(settings, "gossip.bind")?,
        revocations: section(settings)?, // The section `[revocations]`.
        cache: section(settings)?,
        cache_api: CacheApi {
            token: cache_api::read_credential(settings)
                .map_err(|_| ConfigProblem::internal_error("cache_api.token_file"))?,
            token_file: file_unless_set(settings, "cache_api.token_file", "cache_api.token"),
            ..section(settings)?
        },
        tokens: section_if(settings, "tokens.database")?,
        issuers: repeated(settings, "issuers")?,
        routes: repeated(settings, "routes")?,
        log: section(settings)?,
        audit: section(settings)?,
        telemetry: section(settings)?,
        danger: section(settings)?,
    })
}

/// The file that `file_setting` names, unless `overriding_setting` is set.
fn file_unless_set(settings: &ValueMap, file_setting: &str, overriding_setting: &str) -> Option<PathBuf> {
    let is_overridden = settings.value(overriding_setting).is_some();
    settings
        .file(file_setting)
        .filter(|_| !is_overridden)
        .map(PathBuf::from)
}

/// Builds a section that is not repeated, so its index is 0.
fn section<T: FromSettings>(settings: &ValueMap) -> Result<T, ConfigProblem> {
    T::from_settings(settings, 0)
}

/// Builds a section only if the setting `switch` enables it. Otherwise `checks` has ensured that the section's other
/// settings are unset.
fn section_if<T: FromSettings>(settings: &ValueMap, switch: &str) -> Result<Option<T>, ConfigProblem> {
    let is_enabled = match settings.value(switch) {
        // `Address(None)` is an address that is switched off.
        None | Some(Value::Address(None)) => false,
        Some(Value::List(items)) => !items.is_empty(),
        Some(_) => true,
    };
    is_enabled.then(|| section(settings)).transpose()
}

pub(super) fn repeated<T: FromSettings>(settings: &ValueMap, section: &str) -> Result<Vec<T>, ConfigProblem> {
    (0..settings.count(section))
        .map(|index| T::from_settings(settings, index))
        .collect()
}

impl FromSettings for Option<IssuerPreset> {
    fn from_settings(settings: &ValueMap, index: usize) -> Result<Self, ConfigProblem> {
        Ok(preset::from_settings(index, settings))
    }
}

impl FromSettings for Option<IssuerOwn> {
    fn from_settings(settings: &ValueMap, index: usize) -> Result<Self, ConfigProblem> {
        let is_enabled = own_tokens::is_enabled(settings, index);
        is_enabled
            .then(|| IssuerOwn::from_settings(settings, index))
            .transpose()
    }
}

impl FromSettings for Option<IssuerSignOut> {
    fn from_settings(settings: &ValueMap, index: usize) -> Result<Self, ConfigProblem> {
        if !issuers::has_sign_out(settings, index) {
            return Ok(None);
        }
        let mut sign_out = IssuerSignOut::from_settings(settings, index)?;
        load_client_secret(&mut sign_out.client_secret, &mut sign_out.client_secret_file)?;
        Ok(Some(sign_out))
    }
}

impl FromSettings for Option<IssuerUpstream> {
    fn from_settings(settings: &ValueMap, index: usize) -> Result<Self, ConfigProblem> {
        let validate: Validate = settings.typed("issuers[].validate", index)?;
        // `Signature` remains only if the node calls the provider neither to validate nor to recheck tokens.
        let validate = validate.or_recheck(settings.typed("issuers[].recheck", index)?);
        if validate == Validate::Signature {
            return Ok(None);
        }
        let mut upstream = IssuerUpstream::from_settings(settings, index)?;
        if validate == Validate::Introspection {
            load_client_secret(&mut upstream.client_secret, &mut upstream.client_secret_file)?;
        }
        Ok(Some(upstream))
    }
}

/// Reads the client secret from its file. If the secret is already set, it takes precedence and `file` is cleared.
fn load_client_secret(secret: &mut Option<Secret>, file: &mut Option<PathBuf>) -> Result<(), ConfigProblem> {
    match (&secret, &file) {
        (Some(_), _) => *file = None,
        (None, Some(path)) => {
            let content = issuers::read_secret(path, issuers::MIN_CREDENTIAL_BYTES);
            *secret = Some(content.map_err(|_| ConfigProblem::internal_error("client_secret_file"))?);
        }
        (None, None) => {}
    }
    Ok(())
}
