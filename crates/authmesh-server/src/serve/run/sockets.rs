//! Binds the sockets of all listeners. This comes first, so that a node with a port conflict never joins the cluster.

use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::sync::Arc;

use tokio::net::{TcpListener, TcpSocket};

use crate::config::Config;
use crate::serve::ServeError;
use crate::serve::api::admin::auth::access::{AdminAccess, load_access};
use crate::serve::api::logout::Budget;
use crate::serve::base::credential::Credential;
use crate::serve::base::problems::{ADMIN_API_DISABLED, StartupProblems};
use crate::serve::base::reload::WatchedFiles;
use crate::serve::listener::certificate::ServerCertificate;

/// The kernel ignores the connections of a burst that exceed this queue, and their clients try again only after a
/// second. Linux caps the value at `net.core.somaxconn`.
const LISTEN_BACKLOG: u32 = 4096;

/// The bound sockets of a node, each with its listener's credential or rate limit ([`Budget`]).
#[derive(Debug)]
pub(crate) struct Sockets {
    /// The forward-auth endpoint. The others are the admin API, back-channel logout, the cache API and the token API.
    pub(super) forward: TcpListener,
    pub(super) admin: Option<(TcpListener, Arc<AdminAccess>)>,
    pub(super) logout: Option<(TcpListener, Budget)>,
    pub(super) cache: Option<(TcpListener, Credential)>,
    pub(super) tokens: Option<TcpListener>,
    pub(super) certificate: Option<Arc<ServerCertificate>>,
    pub(crate) problems: StartupProblems,
}

impl Sockets {
    pub(crate) fn new(forward: TcpListener, admin: Option<(TcpListener, Arc<AdminAccess>)>) -> Self {
        Self {
            forward,
            admin,
            logout: None,
            cache: None,
            tokens: None,
            certificate: None,
            problems: StartupProblems::default(),
        }
    }

    /// With `is_admin_optional` (no admin token was configured), the node starts even if the admin port is taken.
    pub(crate) async fn bind(
        config: &Config,
        is_admin_optional: bool,
        files: &WatchedFiles,
    ) -> Result<Self, ServeError> {
        let certificate = config
            .tls
            .as_ref()
            .map(ServerCertificate::load)
            .transpose()
            .map_err(ServeError::new)?;
        let forward = bind(config.server.listen).await?;
        let mut sockets = Self::new(forward, None);
        match bind_admin(config, files).await {
            Ok(admin) => sockets.admin = admin,
            Err(error) if is_admin_optional => sockets.problems.add(ADMIN_API_DISABLED, error.to_string()),
            Err(error) => return Err(error),
        }
        sockets.certificate = certificate.map(Arc::new);
        if let Some(address) = config.logout.listen {
            sockets.logout = Some((bind(address).await?, logout_budget(config)));
        }
        if let (Some(address), Some(token)) = (config.cache_api.listen, &config.cache_api.token) {
            sockets.cache = Some((bind(address).await?, Credential::for_cache_api(config, token, files)));
        }
        if let Some(address) = config.tokens.as_ref().and_then(|tokens| tokens.listen) {
            sockets.tokens = Some(bind(address).await?);
        }
        Ok(sockets)
    }

    pub(crate) fn forward_address(&self) -> Result<SocketAddr, ServeError> {
        self.forward.local_addr().map_err(ServeError::new)
    }

    pub(crate) fn admin_address(&self) -> Option<SocketAddr> {
        self.admin.as_ref()?.0.local_addr().ok()
    }

    pub(super) fn logout_address(&self) -> Option<SocketAddr> {
        self.logout.as_ref()?.0.local_addr().ok()
    }

    pub(super) fn optional_listener_count(&self) -> usize {
        let enabled = [
            self.admin.is_some(),
            self.logout.is_some(),
            self.cache.is_some(),
            self.tokens.is_some(),
        ];
        enabled.into_iter().map(usize::from).sum()
    }
}

async fn bind_admin(
    config: &Config,
    files: &WatchedFiles,
) -> Result<Option<(TcpListener, Arc<AdminAccess>)>, ServeError> {
    let access = load_access(config, files);
    let Some(address) = config.admin.listen else {
        return Ok(None);
    };
    let Some(access) = access else {
        tracing::warn!(
            target: "authmesh::serve",
            "the admin API is disabled because it has no credential: set admin.token_file or AUTHMESH_ADMIN_TOKEN"
        );
        return Ok(None);
    };
    Ok(Some((bind(address).await?, access)))
}

fn logout_budget(config: &Config) -> Budget {
    Budget {
        connections: config.logout.max_connections,
        concurrent: config.logout.max_concurrent,
        per_second: config.logout.per_second,
        burst: config.logout.burst,
    }
}

pub(crate) async fn bind(address: SocketAddr) -> Result<TcpListener, ServeError> {
    listen(address).map_err(|error| bind_error(address, &error))
}

fn listen(address: SocketAddr) -> io::Result<TcpListener> {
    let socket = match address {
        SocketAddr::V4(_) => TcpSocket::new_v4()?,
        SocketAddr::V6(_) => TcpSocket::new_v6()?,
    };
    socket.set_reuseaddr(true)?;
    socket.bind(address)?;
    socket.listen(LISTEN_BACKLOG)
}

fn bind_error(address: SocketAddr, error: &io::Error) -> ServeError {
    let advice = bind_advice(error.kind());
    ServeError::new(format!("cannot listen on {address}: {error}. {advice}"))
}

/// The advice does not end with a period, so that a caller can continue the sentence with the setting's name.
const fn bind_advice(error: ErrorKind) -> &'static str {
    match error {
        ErrorKind::AddrInUse => "Stop the process that uses this address, or choose another address",
        ErrorKind::AddrNotAvailable => "This machine does not have that IP address, so choose another address",
        ErrorKind::PermissionDenied => "Ports below 1024 need CAP_NET_BIND_SERVICE, so choose another address",
        _ => "Choose another address",
    }
}

#[cfg(test)]
mod tests {
    use rustix::io::Errno;

    use super::*;

    /// The errors are those of bind(2).
    #[test]
    fn the_advice_fits_the_error() {
        for (error, advice) in [
            (Errno::ADDRINUSE, "Stop the process"),
            (Errno::ADDRNOTAVAIL, "This machine does not have"),
            (Errno::ACCESS, "Ports below 1024"),
            (Errno::AFNOSUPPORT, "Choose another"),
        ] {
            assert!(bind_advice(error.kind()).starts_with(advice), "{error}");
        }
    }
}
