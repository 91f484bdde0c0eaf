//! Configures nginx with the snippet of the documentation, for [`gateway`](crate::gateway).

use std::fs;
use std::net::SocketAddr;
use std::process::Command;

use tempfile::TempDir;

use crate::certificates::CertifiedKey;
use crate::ports::Port;
use crate::process::command;
use crate::repository;
use crate::tools;

const SNIPPET: &str = include_str!("../../../docs/snippets/nginx.conf");
const INCLUDES: [&str; 2] = ["authmesh-server.conf", "authmesh-location.conf"];
/// The commented-out line for a second node in the snippet.
const SECOND_NODE: &str = "# server 10.0.0.12:8400";

/// The rest of the configuration.
///
/// Uses a single process, because the workers of a killed master would survive. All paths are relative to the scratch
/// folder.
const BASE_CONFIG: &str = "\
daemon off;
master_process off;
pid nginx.pid;
error_log stderr notice;
events { worker_connections 1024; }
http {
    access_log off;
    # Benchmarks keep their connections.
    keepalive_requests 1000000;
    # Some services need such headers, and the snippet must still drop them.
    underscores_in_headers on;
    ignore_invalid_headers off;
    client_body_temp_path body;
    proxy_temp_path proxy;
    fastcgi_temp_path fastcgi;
    uwsgi_temp_path uwsgi;
    scgi_temp_path scgi;
    include snippet.conf;
}
";

/// Like the snippet, but without authmesh, to measure nginx alone.
const NO_AUTH: &str = "\
upstream service { server ${UPSTREAM}; keepalive 32; keepalive_timeout 1s; }
server {
    listen ${LISTEN};
    large_client_header_buffers 4 16k;
    location / {
        proxy_set_header Host            $host;
        proxy_set_header X-Forwarded-For $proxy_add_x_forwarded_for;
        proxy_http_version 1.1;
        proxy_set_header Connection      \"\";
        proxy_pass http://service;
    }
}
";

/// Returns 200 to every request, with keep-alive connections as in authmesh.
const ALWAYS_200: &str = "\
server {
    listen ${LISTEN};
    large_client_header_buffers 4 16k;
    location / { return 200; }
}
";

/// Configures nginx in front of `upstream`, checking every request with one or two nodes. Unless `servers` is empty, it
/// replaces the snippet's `server` block.
pub(crate) fn with_auth(
    scratch: &TempDir,
    port: &Port,
    nodes: &[SocketAddr],
    upstream: SocketAddr,
    servers: &str,
) -> Command {
    let mut snippet = SNIPPET.replace("server ${AUTHMESH}", &format!("server {}", nodes[0]));
    if let Some(second) = nodes.get(1) {
        assert_eq!(
            snippet.matches(SECOND_NODE).count(),
            2,
            "{SECOND_NODE} is missing in the snippet"
        );
        snippet = snippet.replace(SECOND_NODE, &format!("server {second}"));
    }
    if servers.is_empty() {
        // Also allow large uploads, as services with uploads do.
        snippet = snippet.replace("location / {", "location / {\n        client_max_body_size 8m;");
    } else {
        let before = snippet.find("\nserver {").expect("the snippet has a server");
        snippet.replace_range(before.., servers);
    }
    nginx_command(&snippet, scratch, port, upstream)
}

pub(crate) fn plain(scratch: &TempDir, port: &Port, upstream: SocketAddr) -> Command {
    nginx_command(NO_AUTH, scratch, port, upstream)
}

/// Configures nginx as a no-op auth server: the cheapest possible target of `auth_request`.
pub(crate) fn noop(scratch: &TempDir, port: &Port) -> Command {
    nginx_command(ALWAYS_200, scratch, port, port.address())
}

pub(crate) fn tls(scratch: &TempDir, port: &Port, signed: &CertifiedKey, upstream: SocketAddr) -> Command {
    let certificate = signed.certificate.display();
    let key = signed.key.display();
    let listen = format!("listen ${{LISTEN}} ssl;\n    ssl_certificate {certificate};\n    ssl_certificate_key {key};");
    nginx_command(&NO_AUTH.replace("listen ${LISTEN};", &listen), scratch, port, upstream)
}

fn nginx_command(snippet: &str, scratch: &TempDir, port: &Port, upstream: SocketAddr) -> Command {
    tools::require("nginx");
    let folder = scratch.path();
    let snippet = snippet
        .replace("listen ${LISTEN}", &format!("listen {}", port.address()))
        .replace("server ${UPSTREAM}", &format!("server {upstream}"));
    fs::write(folder.join("snippet.conf"), snippet).expect("snippet.conf");
    fs::write(folder.join("nginx.conf"), BASE_CONFIG).expect("nginx.conf");
    for name in INCLUDES {
        fs::write(folder.join(name), repository::read(&format!("docs/snippets/{name}"))).expect("a file to include");
    }
    let mut nginx = command("nginx");
    nginx.arg("-p").arg(folder).args(["-c", "nginx.conf", "-e", "stderr"]);
    nginx
}
