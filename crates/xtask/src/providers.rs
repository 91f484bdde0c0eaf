//! `cargo xtask providers`: runs the scenarios in `tests/providers`, and the tests of the Go middleware.

use clap::{Args, ValueEnum};

use crate::machine::cpu_count;
use crate::tools::{Task, Tools};
use crate::workspace::Workspace;
use crate::{Exit, Result, integration, python, shell};

/// Arguments of `cargo xtask providers`.
#[derive(Debug, Args)]
pub(crate) struct ProvidersOptions {
    /// Run only the scenarios of this provider or client.
    provider: Option<Provider>,
    /// Run only the scenarios whose name matches, such as "test_logout and 26.4.0".
    #[arg(long, value_name = "EXPRESSION")]
    filter: Option<String>,
    /// Instead of running the scenarios, rewrite the recordings that the quick tests replay.
    #[arg(long)]
    record: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Provider {
    Keycloak,
    Hydra,
    Kubernetes,
    Spring,
    Oauth2Proxy,
    Go,
}

impl Provider {
    /// The provider's folder in `tests/providers`. Go has none, because the Go middleware is tested from Rust.
    const fn folder(self) -> &'static str {
        match self {
            Self::Keycloak => "keycloak",
            Self::Hydra => "hydra",
            Self::Kubernetes => "kubernetes",
            Self::Spring => "spring",
            Self::Oauth2Proxy => "oauth2_proxy",
            Self::Go => "",
        }
    }
}

pub(crate) fn run(workspace: &Workspace, options: &ProvidersOptions) -> Result<Exit> {
    // A missing program is not an error here. The run fails later if a selected scenario needs that program.
    let tools = Tools::prepare(workspace, Task::Providers)?;
    let runs_everything = options.provider.is_none() && options.filter.is_none() && !options.record;
    if runs_everything || options.provider == Some(Provider::Go) {
        test_go_middleware(workspace, &tools)?;
        if !runs_everything {
            return Ok(Exit::Passed);
        }
    }
    let folder = format!("tests/providers/{}", options.provider.map_or("", Provider::folder));
    let mut arguments = vec!["-m".to_owned(), "pytest".to_owned(), folder];
    if let Some(filter) = &options.filter {
        arguments.extend(["-k".to_owned(), filter.clone()]);
    }
    if options.record {
        arguments.push("--record".to_owned());
    }
    python::run_suite(workspace, &tools, &[python::SERVER], &arguments)
}

/// Runs the Go middleware's tests. They are among the integration tests, marked `#[ignore]` because they need Go.
fn test_go_middleware(workspace: &Workspace, tools: &Tools) -> Result<()> {
    integration::build(workspace, tools)?;
    let mut cargo = integration::cargo_test(workspace, tools, "integration*", cpu_count());
    shell::run(cargo.args(["--ignored", "go_middleware"]))
}
