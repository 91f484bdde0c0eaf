//! Checks the section `[tls]`.
//!
//! The files are not parsed here. A running node survives a broken certificate file, so the commands that read its
//! configuration must survive it too.

use crate::config::base::problem::Diagnostics;
use crate::config::base::rules;
use crate::config::engine::value_map::ValueMap;

const CERT_FILE: &str = "tls.cert_file";
const KEY_FILE: &str = "tls.key_file";
const LISTENERS: &str = "tls.listeners";

pub(crate) fn check(settings: &ValueMap, problems: &mut Diagnostics) {
    if !settings.is_set(CERT_FILE) {
        let message = "is set, but tls.cert_file is not, so the listeners would use plain HTTP: set tls.cert_file.";
        if settings.is_set(KEY_FILE) {
            problems.report(settings, KEY_FILE, message);
        }
        // A printed configuration has the default, which names all listeners.
        if !settings.is_invalid(LISTENERS) && settings.list(LISTENERS).len() < rules::LISTENERS.len() {
            problems.report(settings, LISTENERS, message);
        }
    } else if !settings.is_set(KEY_FILE) {
        problems.report(settings, CERT_FILE, "is set without its private key: set tls.key_file.");
    }
}

/// Whether other machines can reach a listener over plain HTTP.
pub(super) fn is_exposed_without_tls(settings: &ValueMap, section: &str) -> bool {
    let uses_tls = settings.is_set(CERT_FILE) && settings.list(LISTENERS).iter().any(|name| name == section);
    let address = settings.address(&format!("{section}.listen"));
    address.is_some_and(|address| !address.ip().is_loopback()) && !uses_tls
}
