//! What the server adds to the SDK's reloading of files.

use std::path::Path;

use authmesh_core::internal::text;
pub(crate) use authmesh_core::setup::reload::{FileContent, FileStatus, ReadFn, WatchedFile, WatchedFiles};
use tokio::signal::unix::{SignalKind, signal};

use super::task;
use crate::config::{Config, Secret, file_content};

impl FileContent for Secret {}

pub(crate) fn reload_on_sighup(files: &WatchedFiles) {
    let Ok(mut hangups) = signal(SignalKind::hangup()) else {
        return;
    };
    let files = files.clone();
    task::spawn(async move {
        let stop = files.stop_token();
        while stop.run_until_cancelled(hangups.recv()).await.flatten().is_some() {
            files.on_sighup();
        }
    });
}

/// Reports an unusable file with a provider's bearer token before a call needs it.
pub(crate) fn watch_token_files(files: &WatchedFiles, config: &Config) {
    for (index, issuer) in config.issuers.iter().enumerate() {
        let sign_out = issuer
            .sign_out
            .as_ref()
            .and_then(|settings| settings.token_file.as_ref());
        for (section, path) in [("http", issuer.http.token_file.as_ref()), ("sign_out", sign_out)] {
            if let Some(path) = path {
                files.watch_for_errors(
                    &format!("issuers[{index}].{section}.token_file"),
                    path,
                    "token",
                    check_token,
                );
            }
        }
    }
}

fn check_token(path: &Path) -> Result<(), String> {
    let bytes = file_content(path).ok_or("points to a file that cannot be read")?;
    let text = text::decode(&bytes).map_err(|error| format!("points to a file that {error}"))?;
    text::line(&text)
        .map(|_| ())
        .ok_or_else(|| "must point to a file that contains only the token, on one line".to_owned())
}
