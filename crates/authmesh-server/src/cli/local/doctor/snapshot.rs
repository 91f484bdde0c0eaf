//! The `authmesh doctor` check of `revocations.snapshot`.

use std::fs::{self, File};

use authmesh_core::setup::file::folder_for_file;

use super::report::Findings;
use crate::cli::common::text::path_name;
use crate::config::Config;

pub(super) fn check(config: &Config, report: &mut Findings) {
    let Some(path) = &config.revocations.snapshot else {
        return;
    };
    report.topic = "snapshot";
    let name = path_name(path);
    let Some(folder) = folder_for_file(path) else {
        return report.fail(
            format!("snapshot {name}: not a file in an existing directory, so the node cannot start"),
            "Create the directory, or correct revocations.snapshot.",
        );
    };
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
