//! Runs the binary under test in development mode, with the commands that it prints for users.

use std::net::SocketAddr;
use std::time::Duration;

use tokio::process::Command;

use crate::client::Answer;
use crate::process::{Process, command, started};
use crate::tools;

const READY_TIMEOUT: Duration = Duration::from_secs(30);
const COMMANDS_TIMEOUT: Duration = Duration::from_secs(60);
/// Separates the responses in the output of the shell.
const SEPARATOR: &str = "==== next command ====";

/// A row of the printed table of nodes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeRow {
    /// Name of the node.
    pub name: String,
    /// Base URL of forward auth.
    pub forward_auth: String,
    /// Base URL of the admin API.
    pub admin: String,
}

/// The output of `authmesh serve --dev`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DevOutput {
    /// The table of nodes.
    pub nodes: Vec<NodeRow>,
    /// Base URL of the development issuer.
    pub issuer: String,
    /// The lines below `Try it`, without indentation: `T=$(curl ...)` and the like, and `curl` lines.
    pub commands: Vec<String>,
}

/// A printed command and its result.
#[derive(Clone, Debug)]
pub struct CommandResult {
    /// The printed line.
    pub command: String,
    /// The response.
    pub response: Answer,
}

/// Whether a command stores a token in a variable for later commands.
fn stores_token(line: &str) -> bool {
    ["T=$(", "K=$(", "R=$("].iter().any(|setup| line.starts_with(setup))
}

impl DevOutput {
    /// Parses the output. Returns `None` until it has a table with `nodes` rows, the issuer and all commands.
    pub fn parse(stdout: &str, nodes: usize) -> Option<Self> {
        let mut printed = Self {
            nodes: Vec::new(),
            issuer: String::new(),
            commands: Vec::new(),
        };
        let mut in_commands = false;
        for line in stdout.lines().map(str::trim) {
            let words: Vec<&str> = line.split_whitespace().collect();
            match words[..] {
                ["issuer", url, ..] if url.starts_with("http://") => printed.issuer = url.to_owned(),
                [name, forward_auth, admin] if forward_auth.starts_with("http://") && admin.starts_with("http://") => {
                    let [name, forward_auth, admin] = [name, forward_auth, admin].map(str::to_owned);
                    printed.nodes.push(NodeRow {
                        name,
                        forward_auth,
                        admin,
                    });
                }
                ["Try", "it", ..] => in_commands = true,
                [first, ..] if in_commands && (first == "curl" || stores_token(first)) => {
                    printed.commands.push(line.to_owned());
                }
                _ => {}
            }
        }
        let is_complete = printed.nodes.len() == nodes && !printed.issuer.is_empty() && printed.commands.len() >= 5;
        is_complete.then_some(printed)
    }

    /// The variables that the dev server prints for a service.
    fn service_variables(stdout: &str) -> Option<Vec<(String, String)>> {
        let (printed, _) = stdout.split_once("Ctrl-C stops")?;
        let exports = printed.lines().filter_map(|line| Some(line.split_once("export ")?.1));
        let pairs = exports
            .flat_map(str::split_whitespace)
            .filter_map(|pair| pair.split_once('='));
        Some(pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect())
    }

    /// Extracts the credential of the admin API from the printed revocation command.
    pub fn admin_credential(&self) -> &str {
        self.commands
            .iter()
            .filter(|line| line.contains("/v1/revocations"))
            .find_map(|line| line.split_once("Authorization: Bearer ")?.1.split(['"', '\'']).next())
            .unwrap_or_else(|| panic!("no printed command has a credential: {:#?}", self.commands))
    }

    /// Runs the unchanged commands in one shell, as if a user had pasted them.
    pub async fn run_commands(&self) -> Vec<CommandResult> {
        tools::require("curl");
        let (setup, requests): (Vec<_>, Vec<_>) = self.commands.iter().partition(|line| stores_token(line));
        let mut script = String::from("set -eu\n");
        for line in setup {
            script.push_str(&format!("{line}\n"));
        }
        for line in &requests {
            script.push_str(&format!("{line}\nprintf '\\n{SEPARATOR}\\n'\n"));
        }
        let shell = Command::from(command("bash"))
            .args(["-c", &script])
            .kill_on_drop(true)
            .output();
        let output = tokio::time::timeout(COMMANDS_TIMEOUT, shell)
            .await
            .unwrap_or_else(|_| panic!("the printed commands did not finish in time:\n{script}"))
            .expect("bash runs");
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert!(
            output.status.success(),
            "the printed commands failed ({}):\n{script}\n{stderr}",
            output.status
        );
        let stdout = String::from_utf8_lossy(&output.stdout);
        let responses = stdout.split(SEPARATOR).map(str::trim_start);
        requests
            .into_iter()
            .zip(responses)
            .map(|(command, response)| CommandResult {
                command: command.clone(),
                response: crate::raw::parse(response.as_bytes()),
            })
            .collect()
    }
}

impl CommandResult {
    /// Returns the comment after the command, which describes the expected result. Empty if there is none.
    pub fn expectation(&self) -> &str {
        self.command
            .rsplit_once(" # ")
            .map_or("", |(_, comment)| comment.trim())
    }
}

/// A running `authmesh serve --dev`.
#[derive(Debug)]
pub struct DevCluster {
    process: Process,
    printed: DevOutput,
}

impl DevCluster {
    /// Starts a process with `nodes` nodes on free ports, and parses its output.
    pub async fn start(nodes: usize) -> Self {
        Self::start_with(nodes, &[]).await
    }

    /// Like [`start`](Self::start), with further arguments such as `["--redis", URL]`.
    pub async fn start_with(nodes: usize, arguments: &[&str]) -> Self {
        Self::start_with_variables(nodes, arguments, &[]).await
    }

    /// Like [`start_with`](Self::start_with), with environment variables.
    pub async fn start_with_variables(nodes: usize, arguments: &[&str], variables: &[(&str, &str)]) -> Self {
        let binary = tools::authmesh_binary();
        started(async || {
            let mut authmesh = command(&binary);
            authmesh
                .args(["serve", "--dev", "--nodes", &nodes.to_string(), "--port-base", "0"])
                .args(arguments)
                .envs(variables.iter().copied())
                // Tests search the complete log for tokens.
                .env("AUTHMESH_LOG", "trace");
            let mut process = Process::spawn("authmesh --dev", authmesh);
            let printed = process
                .printed("its node table and the commands to try", READY_TIMEOUT, |log| {
                    DevOutput::parse(log, nodes)
                })
                .await?;
            Ok(Self { process, printed })
        })
        .await
    }

    /// Returns the variables that the dev server prints for a service.
    pub async fn service_variables(&mut self) -> Vec<(String, String)> {
        let variables = self
            .process()
            .printed("variables", COMMANDS_TIMEOUT, DevOutput::service_variables);
        variables.await.unwrap_or_else(|error| panic!("{error}"))
    }

    /// The parsed output.
    pub fn printed(&self) -> &DevOutput {
        &self.printed
    }

    /// Returns the address of a node's forward-auth listener. Nodes are numbered from 0.
    pub fn address(&self, node: usize) -> SocketAddr {
        let url = &self.printed.nodes[node].forward_auth;
        url.trim_start_matches("http://")
            .trim_end_matches('/')
            .parse()
            .unwrap_or_else(|error| panic!("{url} is not http://ADDRESS:PORT: {error}"))
    }

    /// Gets a token from the development issuer.
    pub async fn token(&self, form: &[(&str, &str)]) -> String {
        let request = crate::client::http()
            .post(format!("{}/token", self.printed.issuer))
            .form(form);
        crate::client::send(request)
            .await
            .expect(200, "a token of the development issuer")
            .body
            .trim()
            .to_owned()
    }

    /// Verifies a token at a node. Nodes are numbered from 0.
    pub async fn verify(&self, node: usize, token: &str) -> Answer {
        let url = format!("{}/verify", self.printed.nodes[node].forward_auth);
        crate::client::send(crate::client::http().get(url).bearer_auth(token)).await
    }

    /// The process, which provides the log and the memory usage.
    pub fn process(&mut self) -> &mut Process {
        &mut self.process
    }
}
