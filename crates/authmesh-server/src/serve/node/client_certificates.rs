//! Checks the certificates that the node presents to Redis and PostgreSQL. Open connections outlast a certificate, so
//! nothing else reveals its expiry before the next reconnection fails.

use std::path::PathBuf;
use std::time::Duration;

use authmesh_core::AuthMesh;
use tokio_util::sync::CancellationToken;

use crate::config::Config;
use crate::serve::base::problems::{CERTIFICATE_EXPIRING, CERTIFICATE_INVALID};
use crate::serve::base::task;
use crate::serve::base::validity::{Validity, read_chain};

const CHECK_PERIOD: Duration = Duration::from_secs(5);
const MAX_EXPIRY_WARNING: Duration = Duration::from_secs(14 * 86_400);

/// A file that is read again for each connection.
#[derive(Debug, Clone)]
pub(crate) struct ClientCertificate {
    setting: &'static str,
    path: PathBuf,
}

/// At most one of the two is set.
pub(crate) struct DateCheck {
    pub(crate) error: Option<String>,
    pub(crate) warning: Option<String>,
}

impl ClientCertificate {
    pub(crate) fn all(config: &Config) -> impl Iterator<Item = Self> {
        let redis = config.redis.as_ref().and_then(|redis| redis.client_cert_file.clone());
        let database = config.tokens.as_ref().and_then(|tokens| sslcert(&tokens.database));
        let paths = [("redis.client_cert_file", redis), ("tokens.database", database)];
        paths
            .into_iter()
            .filter_map(|(setting, path)| Some(Self { setting, path: path? }))
    }

    /// `None` if the file cannot be read, which is another problem.
    pub(crate) fn check(&self, now: u64) -> Option<DateCheck> {
        let validity = Validity::new(&read_chain(&self.path).ok()?).ok()?;
        // Tools such as cert-manager renew a certificate when a third of its lifetime is left.
        let margin = MAX_EXPIRY_WARNING.min(validity.lifetime() / 4);
        let describe = |text| format!("the client certificate in {} {text}", self.setting);
        Some(DateCheck {
            error: validity.error(now).map(describe),
            warning: validity.warning(now, margin).map(describe),
        })
    }

    async fn keep_checking(self, mesh: AuthMesh) {
        loop {
            let this = self.clone();
            let now = mesh.verifier().unix_time();
            if let Ok(Some(check)) = tokio::task::spawn_blocking(move || this.check(now)).await {
                mesh.set_problem(CERTIFICATE_INVALID, Some(self.setting), check.error.as_deref());
                mesh.set_problem(CERTIFICATE_EXPIRING, Some(self.setting), check.warning.as_deref());
            }
            tokio::time::sleep(CHECK_PERIOD).await;
        }
    }
}

pub(crate) fn watch(config: &Config, mesh: &AuthMesh, stop: &CancellationToken) {
    for certificate in ClientCertificate::all(config) {
        let checks = certificate.keep_checking(mesh.clone());
        let stop = stop.clone();
        task::spawn(async move {
            stop.run_until_cancelled(checks).await;
        });
    }
}

/// Parses only the query, because a database URL with several hosts is not a valid URL.
fn sslcert(database_url: &str) -> Option<PathBuf> {
    let (_, query) = database_url.split_once('?')?;
    let url = reqwest::Url::parse(&format!("postgres:?{query}")).ok()?;
    let (_, path) = url.query_pairs().find(|(name, _)| name == "sslcert")?;
    Some(PathBuf::from(&*path))
}
