//! Checks the settings of the cache API, which needs an address and a credential.

use super::common::check_port;
use super::issuers;
use crate::config::base::problem::Diagnostics;
use crate::config::base::secret::Secret;
use crate::config::engine::value::Value;
use crate::config::engine::value_map::ValueMap;

const LISTEN: &str = "cache_api.listen";
const TOKEN: &str = "cache_api.token";
const TOKEN_FILE: &str = "cache_api.token_file";

/// Reads the credential from its variable or its file. The error does not repeat the credential.
pub(crate) fn read_credential(settings: &ValueMap) -> Result<Option<Secret>, String> {
    match (settings.value(TOKEN), settings.value(TOKEN_FILE)) {
        (Some(Value::Secret(secret)), _) => Ok(Some(secret.clone())),
        (_, Some(Value::File(path))) => issuers::read_secret(path, Secret::MIN_BYTES).map(Some),
        _ => Ok(None),
    }
}

pub(crate) fn check(settings: &ValueMap, problems: &mut Diagnostics, warnings: &mut Diagnostics) {
    let has_token = match read_credential(settings) {
        Ok(token) => token.is_some(),
        Err(message) => return problems.report(settings, TOKEN_FILE, message),
    };

    let address = settings.address(LISTEN);
    if address.is_some() && has_token {
        // The port must differ from those of the other listeners. The admin API listens only if it has a credential.
        let credentials = ["admin.token", "admin.token_file", "admin.operators_file"];
        let has_admin_api = credentials.iter().any(|path| settings.is_set(path));
        let mut other_listeners = vec!["server.listen"];
        other_listeners.extend(has_admin_api.then_some("admin.listen"));
        other_listeners.push("logout.listen");
        check_port(settings, LISTEN, &other_listeners, "the cache", problems);
    } else if (address.is_some() || has_token)
        // An invalid setting has its own error already.
        && ![LISTEN, TOKEN, TOKEN_FILE].iter().any(|path| settings.is_invalid(path))
    {
        let (setting, message) = if has_token {
            (
                if settings.is_set(TOKEN) { TOKEN } else { TOKEN_FILE },
                "is set, but the cache API is disabled because it has no address: set cache_api.listen.",
            )
        } else {
            (
                LISTEN,
                "is set, but the cache API is disabled because it has no credential: set cache_api.token_file or \
                 AUTHMESH_CACHE_API_TOKEN.",
            )
        };
        warnings.report(settings, setting, message);
    }
}
