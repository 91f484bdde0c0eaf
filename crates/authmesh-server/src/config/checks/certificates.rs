//! Checks files with certificates and keys at startup, because an invalid one would make every connection fail.

use std::path::Path;

use authmesh_core::setup::file::{check_certificate, check_private_key, read_certificate_chain, read_private_key};
use authmesh_oidc::HttpClient;
use authmesh_redis::check_client_certificate;

use crate::config::base::problem::Diagnostics;
use crate::config::engine::value_map::ValueMap;

/// Reads CA certificates from a file and returns only their PEM blocks. The error continues a sentence that begins with
/// the name of the setting, as do all errors in this file.
pub(crate) fn read_certificates(path: &Path) -> Result<String, String> {
    let pem = read_certificate_chain(path)?;
    // The certificates are valid if a client that trusts only them can be built.
    let client = HttpClient::builder()
        .system_roots(false)
        .extra_roots_pem(pem.as_bytes());
    match client.build() {
        Ok(_) => Ok(pem),
        Err(_) => Err("names a file with an invalid certificate: export it again as PEM".to_owned()),
    }
}

pub(crate) fn check(settings: &ValueMap, problems: &mut Diagnostics) {
    let issuer_settings = (0..settings.count("issuers")).map(|index| format!("issuers[{index}].http.ca_file"));
    let other_settings = ["redis.ca_file", "telemetry.ca_file"].map(str::to_owned);
    for setting in issuer_settings.chain(other_settings) {
        check_file(settings, &setting, |path| read_certificates(path).map(drop), problems);
    }
    check_file(settings, "redis.client_cert_file", check_certificate, problems);
    check_file(settings, "redis.client_key_file", check_private_key, problems);
    check_pair(settings, problems);
}

/// Checks that the client certificate and its key can be used together.
fn check_pair(settings: &ValueMap, problems: &mut Diagnostics) {
    let certificate = "redis.client_cert_file";
    let Some((cert, key)) = settings.file(certificate).zip(settings.file("redis.client_key_file")) else {
        return;
    };
    // `check_file` has already reported files that cannot be read.
    let (Ok(cert), Ok(key)) = (read_certificate_chain(cert), read_private_key(key)) else {
        return;
    };
    if let Err(reason) = check_client_certificate(&cert, &key) {
        problems.report(settings, certificate, format!("names a certificate that {reason}"));
    }
}

fn check_file(
    settings: &ValueMap,
    setting: &str,
    check: impl Fn(&Path) -> Result<(), String>,
    problems: &mut Diagnostics,
) {
    if let Some(path) = settings.file(setting)
        && let Err(message) = check(path)
    {
        problems.report(settings, setting, message);
    }
}
