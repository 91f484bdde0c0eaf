//! Several nodes that share revocations and cached data through a Redis Cluster with TLS.
//!
//! ```sh
//! cargo run -p authmesh-examples --example redis_tls -- \
//!     --ca ca.pem --cert client.pem --key client.key --ring ring.toml rediss://10.0.0.1:6379 rediss://10.0.0.2:6379
//! ```
//!
//! Needs a Redis Cluster 7.0 or newer, and the same key ring on every node (`authmesh keyring generate`). Start it
//! twice with different values of `LISTEN`: what one node revokes, the other refuses. The guide is `docs/run/cluster.md`.

use std::path::PathBuf;

use authmesh::AuthMesh;
use authmesh::axum::Auth;
use authmesh::prelude::*;
use authmesh::redis::RedisConfig;
use authmesh_examples::{Error, Login, listen, stop, try_this};
use axum::Router;
use axum::extract::State;
use axum::http::StatusCode;
use axum::routing::{get, post};
use tokio::net::TcpListener;

/// Addresses and credentials for Redis.
#[derive(Debug, Clone, Default)]
pub struct Redis {
    /// Some nodes of the cluster, `rediss://host:port`. The others are discovered.
    pub urls: Vec<String>,
    /// The CA that signed Redis' certificates, if it is not a public one.
    pub ca: Option<PathBuf>,
    /// Our client certificate and its key, if Redis requires one.
    pub client: Option<(PathBuf, PathBuf)>,
    /// The key ring that all nodes share. Redis can neither read nor forge what they store there.
    pub ring: PathBuf,
}

impl Redis {
    /// Reads the arguments. Passwords belong in a file (`RedisConfig::password_file`), not in an argument.
    fn from_arguments(mut arguments: impl Iterator<Item = String>) -> Result<Self, Error> {
        let mut redis = Self::default();
        let mut certificate = None;
        let mut key = None;
        while let Some(argument) = arguments.next() {
            let mut value = || {
                arguments
                    .next()
                    .map(PathBuf::from)
                    .ok_or(format!("{argument} needs a file"))
            };
            match &*argument {
                "--ca" => redis.ca = Some(value()?),
                "--cert" => certificate = Some(value()?),
                "--key" => key = Some(value()?),
                "--ring" => redis.ring = value()?,
                _ => redis.urls.push(argument),
            }
        }
        redis.client = certificate.zip(key);
        Ok(redis)
    }

    fn config(&self) -> Result<RedisConfig, Error> {
        let (first, others) = self
            .urls
            .split_first()
            .ok_or("name a node of the Redis Cluster: rediss://host:port")?;
        let mut config = RedisConfig::new(first)?.seeds(others)?;
        if let Some(ca) = &self.ca {
            config = config.ca_file(ca);
        }
        // Files are read again for each connection: a renewed certificate needs no restart.
        if let Some((certificate, key)) = &self.client {
            config = config.client_certificate(certificate, key);
        }
        Ok(config)
    }
}

async fn hello(auth: Auth) -> String {
    format!("hello, {}", auth.subject().unwrap_or("anonymous"))
}

async fn sign_out(State(mesh): State<AuthMesh>, auth: Auth) -> StatusCode {
    match mesh.sign_out_user(&auth).why("signed out").await {
        Ok(_) => StatusCode::NO_CONTENT,
        Err(_) => StatusCode::SERVICE_UNAVAILABLE,
    }
}

/// Serves until the process receives a stop signal.
pub async fn run(redis: Redis, login: Login, listener: TcpListener) -> Result<(), Error> {
    let mesh = login
        .add_to(AuthMesh::builder())
        // All nodes that share data use the same cluster name.
        .cluster("example")
        .key_ring_file(&redis.ring)
        // The node starts even without Redis, and answers 503 until it has loaded all revocations.
        .redis_with(redis.config()?)
        .start()
        .await?;
    let app = Router::new()
        .route("/", get(hello))
        .route("/sign-out", post(sign_out))
        .layer(mesh.layer())
        .with_state(mesh.clone());
    axum::serve(listener, app).with_graceful_shutdown(stop()).await?;
    mesh.shutdown().await;
    Ok(())
}

#[tokio::main]
async fn main() -> Result<(), Error> {
    let redis = Redis::from_arguments(std::env::args().skip(1))?;
    let login = Login::from_env();
    let listener = listen().await?;
    let token = login.token("alice", "orders:read", "s1");
    try_this(&listener, "200", "", &token, "/");
    try_this(
        &listener,
        "204: signed out on every node",
        "-X POST",
        &token,
        "/sign-out",
    );
    try_this(&listener, "401", "", &token, "/");
    run(redis, login, listener).await
}
