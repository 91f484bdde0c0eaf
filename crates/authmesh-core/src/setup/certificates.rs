//! Checks the certificates that the node presents to Redis and PostgreSQL. Open connections outlast a certificate, so
//! nothing else reveals its expiry before the next reconnection fails.

use std::path::PathBuf;
use std::time::Duration;

use percent_encoding::percent_decode_str;

use super::reload::{POLL_INTERVAL, WatchedFiles};
use super::validity::{Validity, read_chain};
use crate::base::problems::kinds::{CERTIFICATE_EXPIRING, CERTIFICATE_INVALID};

const MAX_EXPIRY_WARNING: Duration = Duration::from_secs(14 * 86_400);

/// A file that is read again for each connection.
#[derive(Debug, Clone)]
pub struct ClientCertificate {
    setting: &'static str,
    path: PathBuf,
}

/// At most one of the two is set.
#[derive(Debug)]
pub struct DateCheck {
    pub error: Option<String>,
    pub warning: Option<String>,
}

impl ClientCertificate {
    pub fn for_redis(path: PathBuf) -> Self {
        Self {
            setting: "redis.client_cert_file",
            path,
        }
    }

    /// Parses only the query, because a database URL with several hosts is not a valid URL.
    pub fn for_database(url: &str) -> Option<Self> {
        let (_, query) = url.split_once('?')?;
        let path = query.split('&').find_map(|pair| pair.strip_prefix("sslcert="))?;
        let path = PathBuf::from(&*percent_decode_str(path).decode_utf8_lossy());
        Some(Self {
            setting: "tokens.database",
            path,
        })
    }

    /// `None` if the file cannot be read, which is another problem.
    pub fn check(&self, now: u64) -> Option<DateCheck> {
        let validity = Validity::new(&read_chain(&self.path).ok()?).ok()?;
        // Tools such as cert-manager renew a certificate when a third of its lifetime is left.
        let margin = MAX_EXPIRY_WARNING.min(validity.lifetime() / 4);
        let describe = |text| format!("the client certificate in {} {text}", self.setting);
        Some(DateCheck {
            error: validity.error(now).map(describe),
            warning: validity.warning(now, margin).map(describe),
        })
    }

    /// Checks the dates for as long as `files` are watched. They must belong to a node.
    pub fn watch(self, files: &WatchedFiles) {
        let files = files.clone();
        let stop = files.stop_token();
        tokio::spawn(async move { stop.run_until_cancelled(self.keep_checking(&files)).await });
    }

    async fn keep_checking(self, files: &WatchedFiles) {
        while let Some(node) = files.node() {
            let this = self.clone();
            let now = node.now().wall;
            if let Ok(Some(check)) = tokio::task::spawn_blocking(move || this.check(now)).await {
                check.report(files, Some(self.setting));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

impl DateCheck {
    /// Raises or clears the problems of the node that `files` belong to.
    pub fn report(&self, files: &WatchedFiles, setting: Option<&str>) {
        let Some(node) = files.node() else { return };
        for (kind, cause) in [
            (CERTIFICATE_INVALID, &self.error),
            (CERTIFICATE_EXPIRING, &self.warning),
        ] {
            node.problems.set(node.now(), kind, setting, cause.as_deref());
        }
    }
}
