//! Takes the steps of a start that need no port, connection or new file. `authmesh config check` therefore finds what
//! the libraries reject, without a copy of their checks.
//!
//! A copy would drift, and then pass a file that cannot start. The server still has its own checks for common mistakes,
//! because the libraries stop at the first error, and know neither the line nor the name of the setting. What only this
//! machine may lack is a warning, because the node may run on another one.

use authmesh_core::keyring::RingFile;
use authmesh_core::setup::file::folder_for_file;

use crate::config::Config;
use crate::gossip;
use crate::serve::ServeError;
use crate::serve::api::forward::ForwardSettings;
use crate::serve::listener::certificate::ServerCertificate;
use crate::serve::node::{bootstrap, database};
use crate::serve::observe::telemetry::Exporters;

/// Returns warnings. A message about one setting begins with its name. Must be called outside of a runtime.
pub(crate) fn dry_run(config: &Config, env: impl Fn(&str) -> Option<String>) -> Result<Vec<String>, ServeError> {
    // Nothing drives this runtime, so the node's tasks never run.
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(ServeError::new)?;
    let _context = runtime.enter();

    if let Some(Err(error)) = config.cluster.key_ring_file.as_deref().map(RingFile::read) {
        return Err(ServeError::new(format!(
            "cluster.key_ring_file cannot be used: {error}"
        )));
    }
    if let Some(tls) = &config.tls {
        ServerCertificate::load(tls).map_err(ServeError::new)?;
    }
    gossip::adapter(config).map_err(ServeError::new)?;

    let mut warnings = check_output_files(config);
    // The node's machine may have the variables, secrets and certificates that this one lacks.
    let mut missing = Vec::new();
    match Exporters::new(config, env) {
        Ok(exporters) => warnings.extend_from_slice(exporters.warnings()),
        Err(error) => missing.push(error),
    }
    if let Some(tokens) = &config.tokens {
        warnings.extend(database::check_url(tokens)?);
    }

    let mut offline = config.clone();
    offline.gossip = None;
    offline.revocations.snapshot = None;
    let mesh = bootstrap::build_for_dry_run(&offline, &mut missing)?;
    ForwardSettings::from_config(config, &mesh)?;

    for error in missing {
        warnings.push(format!("{error}. The node cannot start on this machine"));
    }
    Ok(warnings)
}

/// These are only warnings, because the check may run on another machine than the node.
fn check_output_files(config: &Config) -> Vec<String> {
    [
        ("revocations.snapshot", &config.revocations.snapshot),
        ("audit.file", &config.audit.file),
    ]
    .into_iter()
    .filter(|(_, path)| path.as_deref().is_some_and(|path| folder_for_file(path).is_none()))
    .map(|(setting, _)| {
        format!("{setting} is not a file in an existing directory, so the node cannot start on this machine")
    })
    .collect()
}
