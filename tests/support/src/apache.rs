//! Runs Apache with `mod_auth_openidc` and the snippet of the documentation.

use std::fs;
use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt as _;
use std::time::Duration;

use crate::certificates::Authority;
use crate::gateway::Gateway;
use crate::process::command;
use crate::{nginx, repository, tools};

const MODULES_DIR: &str = "/usr/lib/apache2/modules";
/// The dynamic linker expands `$LIB`.
const LIBFAKETIME: &str = "/usr/$LIB/faketime/libfaketimeMT.so.1";

/// The rest of the configuration. Apache's workers run as another user, who must be able to read the certificate.
const BASE_CONFIG: &str = "\
ServerRoot ${SCRATCH}
ServerName localhost
DefaultRuntimeDir ${SCRATCH}
PidFile apache.pid
ErrorLog /dev/stderr
User nobody
Group nogroup
Listen ${LISTEN}
OIDCCABundlePath ${SCRATCH}/authority.pem
<VirtualHost *>
    Include snippet.conf
</VirtualHost>
";

/// Apache, and the TLS proxy in front of authmesh that `mod_auth_openidc` requires.
#[derive(Debug)]
pub struct Apache {
    /// Apache itself.
    pub gateway: Gateway,
    _tls: Gateway,
    _authority: Authority,
}

impl Apache {
    /// How far Apache's clock is ahead, so that its cached responses expire sooner.
    pub const CLOCK_LEAD: Duration = Duration::from_secs(45);

    /// Starts Apache in front of `upstream`. Apache introspects tokens at `authmesh`, as the OAuth client `client`.
    pub async fn start(authmesh: SocketAddr, upstream: SocketAddr, client: &str, secret: &str) -> Self {
        Self::start_edited(authmesh, upstream, client, secret, &[]).await
    }

    /// Like [`start`](Self::start). Each edit is a string in Apache's configuration, and its replacement.
    pub async fn start_edited(
        authmesh: SocketAddr,
        upstream: SocketAddr,
        client: &str,
        secret: &str,
        edits: &[(&str, &str)],
    ) -> Self {
        let edited = |text: String| edits.iter().fold(text, |text, (old, new)| text.replace(old, new));
        tools::require("apache2");
        tools::require("faketime");
        if !fs::exists(format!("{MODULES_DIR}/mod_auth_openidc.so")).unwrap_or(false) {
            tools::missing("mod_auth_openidc is not installed (on Debian, `cargo xtask integration` installs it)");
        }
        let authority = Authority::new();
        let signed = authority.sign("authmesh");
        let tls = Gateway::run("TLS", |scratch, port| nginx::tls(scratch, port, &signed, authmesh)).await;
        let authmesh = format!("https://{}", tls.address());
        let gateway = Gateway::run("Apache", |scratch, port| {
            let folder = scratch.path();
            fs::set_permissions(folder, fs::Permissions::from_mode(0o755)).expect("permissions");
            fs::copy(authority.certificate(), folder.join("authority.pem")).expect("authority.pem");
            fs::write(
                folder.join("snippet.conf"),
                edited(repository::read("docs/snippets/apache.conf")),
            )
            .expect("snippet.conf");
            let modules = [
                "mpm_event",
                "authn_core",
                "authz_core",
                "authz_user",
                "proxy",
                "proxy_http",
                "auth_openidc",
            ];
            let load = modules.map(|name| format!("LoadModule {name}_module {MODULES_DIR}/mod_{name}.so\n"));
            fs::write(folder.join("apache.conf"), edited(load.concat() + BASE_CONFIG)).expect("apache.conf");
            let mut apache = command("apache2");
            apache
                .arg("-f")
                .arg(folder.join("apache.conf"))
                // One process: workers would outlive the test.
                .arg("-X")
                .env("LD_PRELOAD", LIBFAKETIME)
                .env("FAKETIME", format!("+{}", Self::CLOCK_LEAD.as_secs()))
                .env("FAKETIME_DONT_FAKE_MONOTONIC", "1")
                .env("SCRATCH", folder)
                .env("LISTEN", port.address().to_string())
                .env("AUTHMESH", &authmesh)
                .env("UPSTREAM", upstream.to_string())
                .env("CLIENT", client)
                .env("SECRET", secret);
            apache
        })
        .await;
        Self {
            gateway,
            _tls: tls,
            _authority: authority,
        }
    }
}
