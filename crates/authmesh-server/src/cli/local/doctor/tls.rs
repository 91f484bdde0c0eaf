//! The `authmesh doctor` check of the listeners' certificate.

use super::report::Findings;
use crate::config::Config;
use crate::serve::ServerCertificate;

const ADVICE: &str = "Replace the files in tls.cert_file and tls.key_file.";

pub(super) fn check(config: &Config, now: u64, report: &mut Findings) {
    let Some(settings) = &config.tls else { return };
    report.topic = "tls";
    match ServerCertificate::load(settings) {
        Err(error) => report.fail(error, ADVICE),
        Ok(certificate) => match (certificate.date_error(now), certificate.expiry_warning(now)) {
            (Some(error), _) => report.fail(error, ADVICE),
            (None, Some(warning)) => report.warn(warning, ADVICE),
            (None, None) => report.ok("the certificate matches its key, and does not expire soon"),
        },
    }
}
