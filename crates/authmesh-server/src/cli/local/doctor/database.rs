//! The `authmesh doctor` checks for token records: their database and their own key ring.

use authmesh_core::keyring;

use super::report::Findings;
use crate::config::Config;
use crate::serve::database;

pub(super) async fn check(config: &Config, report: &mut Findings) {
    report.topic = "database";
    let Some(settings) = &config.tokens else { return };
    if let Err(error) = keyring::load(&settings.key_ring_file) {
        report.fail(
            format!("tokens.key_ring_file: {error}"),
            "Restore the file. For a new table, create it with `authmesh keyring generate`.",
        );
    }
    match database::diagnose(settings).await {
        Ok(warnings) => {
            report.ok("the database can create, read and revoke token records");
            for warning in warnings {
                report.warn(warning, "");
            }
        }
        Err(error) => report.fail(error.to_string(), "Token records do not work until you fix this."),
    }
}
