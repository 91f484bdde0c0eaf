//! The `authmesh doctor` check of `revocations.snapshot`.

use std::fs::{self, File};
use std::path::Path;

use super::report::Findings;
use crate::cli::common::text::path_name;
use crate::config::Config;

pub(super) fn check(config: &Config, report: &mut Findings) {
    let Some(path) = &config.revocations.snapshot else {
        return;
    };
    report.topic = "snapshot";
    let name = path_name(path);
    let folder = path.parent().filter(|folder| !folder.as_os_str().is_empty());
    let folder = folder.unwrap_or(Path::new("."));
    if path.file_name().is_none() || path.is_dir() || !folder.is_dir() {
        return report.fail(
            format!("snapshot {name}: not a file in an existing directory, so the node cannot start"),
            "Create the directory, or correct revocations.snapshot.",
        );
    }
    let scratch = folder.join(format!(".authmesh-doctor-{}", std::process::id()));
    match File::create_new(&scratch).and_then(|_| fs::remove_file(&scratch)) {
        Ok(()) => report.ok(format!("snapshot {name}: its directory is writable")),
        // The server may run as another user.
        Err(error) => report.warn(
            format!("snapshot {name}: this user cannot write to its directory: {error}"),
            "Check that the directory is writable for the user that runs the server.",
        ),
    }
}
