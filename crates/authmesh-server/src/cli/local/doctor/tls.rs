//! The `authmesh doctor` check of the certificates that the node presents.

use authmesh_core::setup::certificates::ClientCertificate;

use super::report::Findings;
use crate::config::Config;
use crate::serve::ServerCertificate;

const ADVICE: &str = "Replace the files in tls.cert_file and tls.key_file.";
const CLIENT_ADVICE: &str = "Replace the certificate and its key.";

pub(super) fn check(config: &Config, now: u64, report: &mut Findings) {
    report.topic = "tls";
    let redis = config.redis.as_ref().and_then(|redis| redis.client_cert_file.clone());
    let database = config
        .tokens
        .as_ref()
        .and_then(|tokens| ClientCertificate::for_database(&tokens.database));
    let certificates = redis.map(ClientCertificate::for_redis).into_iter().chain(database);
    for check in certificates.filter_map(|certificate| certificate.check(now)) {
        if let Some(error) = check.error {
            report.fail(error, CLIENT_ADVICE);
        } else if let Some(warning) = check.warning {
            report.warn(warning, CLIENT_ADVICE);
        }
    }
    let Some(settings) = &config.tls else { return };
    match ServerCertificate::load(settings) {
        Err(error) => report.fail(error, ADVICE),
        Ok(certificate) => match (certificate.date_error(now), certificate.expiry_warning(now)) {
            (Some(error), _) => report.fail(error, ADVICE),
            (None, Some(warning)) => report.warn(warning, ADVICE),
            (None, None) => report.ok("the certificate matches its key, and does not expire soon"),
        },
    }
}
