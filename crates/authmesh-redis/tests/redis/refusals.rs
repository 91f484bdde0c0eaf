//! If a server refuses authmesh or cannot be used, the error says why, and what to change.

use std::net::SocketAddr;
use std::time::Duration;

use authmesh_core::ports::{Log, PortError};
use authmesh_redis::survey::{MissingPermission, survey};
use authmesh_redis::{ConnectError, RedisAdapter, RedisConfig};
use authmesh_test_support::certificates::Authority;
use authmesh_test_support::ports::Port;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpListener;

use crate::fixture::{commit_ok, eventually, invalidation, patient, subscribe, wait_until_notified};
use crate::server::Server;

/// Checks that connecting fails with these words, and not as in an outage, during which a new node would serve.
async fn assert_connect_fails(config: RedisConfig, words: &[&str]) {
    let error = RedisAdapter::connect(config).await.unwrap_err();
    let text = error.to_string();
    assert!(words.iter().all(|word| text.contains(word)), "{words:?}: {error:?}");
    assert!(matches!(error, ConnectError::Refused(_)), "{error:?}");
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn a_disabled_command_is_named() {
    for command in ["EVAL", "EVALSHA", "INFO"] {
        let server = Server::with(&["--rename-command", command, ""]).await;
        assert_connect_fails(server.config(), &[&format!("no command {command}"), "rename-command"]).await;
    }
    let server = Server::with(&["--rename-command", "EVAL", "", "--rename-command", "XADD", ""]).await;
    let found = survey(&server.config()).await.unwrap();
    let absent = ["xadd", "eval"].map(|command| MissingPermission::Absent(command.into()));
    assert_eq!(found.servers[0].permissions.missing, absent, "{found:?}");
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn a_server_with_too_many_clients_is_used_later() {
    let server = Server::start().await;
    let mut raw = server.raw().await;
    let mut set_max_clients = async |clients: &str| {
        let mut set = redis::cmd("CONFIG");
        set.arg(&["SET", "maxclients", clients])
            .exec_async(&mut raw)
            .await
            .unwrap();
    };
    set_max_clients("1").await;
    assert_connect_fails(server.config(), &["too many clients", "maxclients"]).await;
    let adapter = RedisAdapter::lazy(server.config()).unwrap();
    // `Refused`, not `Unavailable`: in an outage a new node would serve without the revocations.
    let refused = adapter.heads().await;
    assert!(matches!(refused, Err(PortError::Refused(_))), "{refused:?}");
    set_max_clients("100").await;
    eventually("the server accepts the client", async || adapter.heads().await.is_ok()).await;
}

/// A server that sends this text to every client, and closes the connection.
async fn banner_server(text: &'static str) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        while let Ok((mut client, _)) = listener.accept().await {
            let _ = client.write_all(text.as_bytes()).await;
        }
    });
    address
}

async fn banner_config(text: &'static str) -> RedisConfig {
    patient(RedisConfig::new(&format!("redis://{}", banner_server(text).await)).unwrap())
}

#[tokio::test]
async fn the_reason_for_a_closed_connection_is_reported() {
    let protected =
        "-DENIED Redis is running in protected mode because protected mode is enabled and no password is set.\r\n";
    assert_connect_fails(banner_config(protected).await, &["protected mode", "password"]).await;
    assert_connect_fails(banner_config("HTTP/1.1 400 Bad Request\r\n\r\n").await, &["not Redis"]).await;
}

/// A proxy that answers `PING`. To anything else it sends `reply`, and closes the connection.
async fn resp2_proxy(reply: &'static str) -> RedisConfig {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        while let Ok((mut client, _)) = listener.accept().await {
            tokio::spawn(async move {
                let mut request = [0; 4096];
                while let Ok(length) = client.read(&mut request).await
                    && request[..length].ends_with(b"PING\r\n")
                {
                    let _ = client.write_all(b"+PONG\r\n").await;
                }
                // The client sends its setup as a pipeline of up to three commands.
                let _ = client.write_all(reply.repeat(3).as_bytes()).await;
            });
        }
    });
    patient(RedisConfig::new(&format!("redis://{address}")).unwrap())
}

#[tokio::test]
async fn a_proxy_without_resp3_is_named() {
    for reply in [
        "",
        "-NOPROTO unsupported protocol version\r\n",
        "-ERR unknown command 'HELLO', with args beginning with: '3'\r\n",
    ] {
        assert_connect_fails(resp2_proxy(reply).await, &["does not support RESP3"]).await;
    }
}

/// A TCP proxy without a backend accepts connections, and closes them or says nothing.
#[tokio::test]
async fn a_proxy_without_redis_behind_it_is_an_outage() {
    let silent = TcpListener::bind("127.0.0.1:0").await.unwrap();
    for address in [banner_server("").await, silent.local_addr().unwrap()] {
        for scheme in ["redis", "rediss"] {
            let config = RedisConfig::new(&format!("{scheme}://{address}")).unwrap();
            let error = RedisAdapter::connect(config).await.unwrap_err();
            assert!(matches!(error, ConnectError::Unavailable(_)), "{scheme}: {error:?}");
        }
    }
}

/// A cluster of one server, which announces its IP address, but has a certificate for a name.
async fn cluster_with_named_certificate(authority: &Authority, folder: &std::path::Path) -> (Server, Port) {
    let signed = authority.sign_for("node", &["localhost"]);
    let tls = Port::reserve();
    let bus = Port::reserve();
    let tls_port = tls.number().to_string();
    let bus_port = bus.number().to_string();
    let path = |path: &std::path::Path| path.to_str().unwrap().to_owned();
    let certificate = path(&signed.certificate);
    let key = path(&signed.key);
    let ca = path(authority.certificate());
    let folder = path(folder);
    let arguments = [
        &[
            "--cluster-enabled",
            "yes",
            "--dir",
            &folder,
            "--cluster-port",
            &bus_port,
        ][..],
        &[
            "--tls-port",
            &tls_port,
            "--tls-cert-file",
            &certificate,
            "--tls-key-file",
            &key,
        ],
        &[
            "--tls-ca-cert-file",
            &ca,
            "--tls-auth-clients",
            "no",
            // Without it, Redis 7.0 announces the port without TLS to every client.
            "--tls-cluster",
            "yes",
            "--cluster-announce-ip",
            "127.0.0.1",
        ],
    ];
    let server = Server::with(&arguments.concat()).await;
    server.cli(&["CLUSTER", "ADDSLOTSRANGE", "0", "16383"]);
    eventually("the cluster is ready", async || {
        server.cli(&["CLUSTER", "INFO"]).contains("cluster_state:ok")
    })
    .await;
    (server, tls)
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn a_cluster_that_announces_ip_addresses_is_verified_by_name() {
    let authority = Authority::new();
    let folder = tempfile::TempDir::new().unwrap();
    let (server, tls) = cluster_with_named_certificate(&authority, folder.path()).await;
    let port = tls.number();
    // A handshake can take long on a busy machine.
    let long_timeout = |url: &str| RedisConfig::new(url).unwrap().connect_timeout(Duration::from_secs(20));
    let by_name = || long_timeout(&format!("rediss://localhost:{port}"));
    let adapter = server.adapter(by_name().ca_file(authority.certificate())).await;
    commit_ok(&adapter, invalidation(1)).await;
    wait_until_notified(&adapter, &mut subscribe(&adapter).await).await;
    let found = survey(&by_name().ca_file(authority.certificate())).await.unwrap();
    assert!(found.failed_servers().is_empty(), "{found:?}");
    assert_eq!(found.servers.len(), 1, "{found:?}");

    // Neither redis.url nor the cluster names the host of the certificate.
    let by_ip = || long_timeout(&format!("rediss://127.0.0.1:{port}"));
    assert_connect_fails(by_ip().ca_file(authority.certificate()), &["TLS failed", "redis.url"]).await;
    assert_connect_fails(by_name(), &["redis.ca_file"]).await;
    // A server without TLS replies to the handshake, or waits for the rest of it.
    let plain = server.url().replace("redis://", "rediss://");
    assert_connect_fails(long_timeout(&plain), &["write redis://"]).await;
    assert_connect_fails(long_timeout(&format!("redis://127.0.0.1:{port}")), &["rediss://"]).await;
}
