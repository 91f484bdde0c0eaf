//! A service that embeds the SDK and takes part in the chaos suite.
//!
//! It is started like the server (`authmesh-embedded serve --config authmesh.toml`), reads the same file and gives the
//! same responses, so the suite treats both alike. Inside, it is an ordinary axum service with `authmesh-tower`'s
//! layer.
//!
//! | module | what it is |
//! | --- | --- |
//! | [`settings`] | the part of the configuration file that applies to the SDK |
//! | [`node`], [`clock`] | the node, and a clock that can be shifted |
//! | [`defences`], [`forgetful`] | deliberate bugs, to show that the suite detects a broken node |
//! | [`service`], [`admin`], [`records`], [`site`] | the HTTP routes |

#![forbid(unsafe_code)]

mod admin;
mod clock;
mod defences;
mod forgetful;
mod node;
mod records;
mod service;
mod settings;
mod site;

use std::error::Error;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use authmesh_core::AuthMesh;
use clap::Parser;
use tokio::net::TcpListener;
use tokio::signal::unix::{SignalKind, signal};
use tracing_subscriber::EnvFilter;

use crate::clock::ShiftedClock;
use crate::settings::Settings;

/// As in the server.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Runs a service with authmesh inside, for the chaos suite.
#[derive(Debug, Parser)]
#[command(name = "authmesh-embedded")]
enum Command {
    /// Serve until SIGTERM.
    Serve {
        /// Configuration file of the server.
        #[arg(long, value_name = "FILE")]
        config: PathBuf,
    },
}

#[tokio::main]
async fn main() -> ExitCode {
    let Command::Serve { config } = Command::parse();
    match serve(config).await {
        Ok(code) => code,
        Err(error) => {
            eprintln!("authmesh-embedded: {error}");
            ExitCode::from(2)
        }
    }
}

async fn serve(config: PathBuf) -> Result<ExitCode, Box<dyn Error>> {
    let settings: Settings = toml::from_str(&std::fs::read_to_string(config)?)?;
    tracing_subscriber::fmt()
        .with_env_filter(EnvFilter::new(&settings.log.level))
        .with_ansi(false)
        .init();
    let credential = std::fs::read_to_string(&settings.admin.token_file)?;
    let listener = TcpListener::bind(settings.server.listen).await?;
    let admin_listener = TcpListener::bind(settings.admin.listen).await?;
    let clock = Arc::new(ShiftedClock::default());
    let mesh = node::start(&settings, Arc::clone(&clock)).await?;
    let service = service::router(&mesh, &settings)?
        .merge(records::router(&mesh)?)
        .merge(site::router(&mesh)?);
    let admin_api = admin::router(mesh.clone(), clock, credential.trim());
    let mut sigterm = signal(SignalKind::terminate())?;
    let code = tokio::select! {
        result = async { axum::serve(listener, service).await } => { result?; ExitCode::SUCCESS }
        result = async { axum::serve(admin_listener, admin_api).await } => { result?; ExitCode::SUCCESS }
        _ = sigterm.recv() => ExitCode::SUCCESS,
        // Like the server, exit once the cluster has forgotten this node: it can never be coherent again.
        () = until_forgotten(&mesh) => ExitCode::from(3),
    };
    mesh.shutdown().await;
    Ok(code)
}

async fn until_forgotten(mesh: &AuthMesh) {
    let mut interval = tokio::time::interval(Duration::from_secs(1));
    while !mesh.health().gossip.is_some_and(|gossip| gossip.forgotten) {
        interval.tick().await;
    }
}
