//! Bearer credentials for the node's own listeners.

use std::path::PathBuf;
use std::sync::Arc;

use authmesh_core::internal::text;
use http::HeaderMap;
use http::header::AUTHORIZATION;
use parking_lot::RwLock;
use subtle::ConstantTimeEq as _;

use super::reload::{WatchedFile, WatchedFiles};
use crate::config::{Config, Secret, read_secret};

/// Returns the bearer credential, if the request has exactly one `Authorization` header. Ignores quotation marks, as
/// the node does when it reads the credential's file, so that clients can use the same file.
pub(crate) fn bearer(headers: &HeaderMap) -> Option<&str> {
    let mut values = headers.get_all(AUTHORIZATION).iter();
    let (Some(value), None) = (values.next(), values.next()) else {
        return None;
    };
    let (scheme, credential) = value.to_str().ok()?.split_once(' ')?;
    scheme.eq_ignore_ascii_case("bearer").then(|| text::unquote(credential))
}

/// A listener's credential, which can be replaced at runtime.
#[derive(Debug, Clone)]
pub(crate) struct Credential(Arc<RwLock<Secret>>);

impl Credential {
    pub(crate) fn new(secret: Secret) -> Self {
        Self(Arc::new(RwLock::new(secret)))
    }

    /// The cache API's credential. It is reloaded when its file changes.
    pub(crate) fn for_cache_api(config: &Config, token: &Secret, files: &WatchedFiles) -> Self {
        let credential = Self::new(token.clone());
        if let Some(path) = config.cache_api.token_file.clone() {
            let handle = credential.clone();
            let file = credential_file("cache_api.token_file", path, token.clone());
            files.watch(file, move |secret: &Secret| {
                *handle.0.write() = secret.clone();
                Ok(())
            });
        }
        credential
    }

    pub(crate) fn matches(&self, candidate: &str) -> bool {
        constant_time_eq(self.0.read().expose(), candidate)
    }
}

pub(crate) fn credential_file(setting: &str, path: PathBuf, content: Secret) -> WatchedFile<Secret> {
    WatchedFile::new(setting, path, "credential", content, |path| {
        read_secret(path, Secret::MIN_BYTES)
    })
}

/// Runs in constant time for a given length. The length is not secret.
pub(crate) fn constant_time_eq(left: &str, right: &str) -> bool {
    left.as_bytes().ct_eq(right.as_bytes()).into()
}
