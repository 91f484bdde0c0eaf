//! Checks the files that each new connection reads. Open connections would hide a fault until the next reconnection.

use std::path::Path;

use authmesh_core::setup::certificates::ClientCertificate;
use authmesh_core::setup::file::{check_certificate, check_password, check_private_key};
use authmesh_core::setup::reload::WatchedFiles;
use authmesh_core::setup::validity::read_chain;
use tokio_rustls::rustls::RootCertStore;

use crate::RedisConfig;

pub(crate) fn watch(config: &RedisConfig, files: &WatchedFiles) {
    if let Some(path) = &config.credentials.password_file {
        files.watch_for_errors("redis.password_file", path, "password", check_password);
    }
    if let Some(path) = &config.sentinel_credentials.password_file {
        files.watch_for_errors("redis.sentinel_password_file", path, "password", check_password);
    }
    if let Some(path) = &config.ca_file {
        files.watch_for_errors("redis.ca_file", path, "list of certificates", check_roots);
    }
    if let Some((certificate, key)) = &config.client_certificate {
        files.watch_for_errors("redis.client_cert_file", certificate, "certificate", check_certificate);
        files.watch_for_errors("redis.client_key_file", key, "private key", check_private_key);
        ClientCertificate::for_redis(certificate.clone()).watch(files);
    }
}

pub(crate) fn check_roots(path: &Path) -> Result<(), String> {
    match RootCertStore::empty().add_parsable_certificates(read_chain(path)?) {
        (_, 0) => Ok(()),
        _ => Err("names a file with an invalid certificate: export it again as PEM".to_owned()),
    }
}
