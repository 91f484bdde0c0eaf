//! Adds settings to the basic configuration of a node, and starts it.

use std::path::{Path, PathBuf};
use std::process::Command;

use crate::authmesh::{Authmesh, NodeSite, READY_TIMEOUT};
use crate::process::{command, started};
use crate::tools;

/// A node that has not started yet. Each line of settings ends with a line break.
#[derive(Clone, Debug, Default)]
#[must_use]
pub struct NodeBuilder {
    issuer_url: String,
    log_level: &'static str,
    name: String,
    key_ring: Option<PathBuf>,
    redis_urls: Vec<String>,
    server_lines: String,
    issuer_lines: String,
    cluster_lines: String,
    danger_lines: String,
    sections: String,
    shell: String,
    may_stay_unready: bool,
}

impl NodeBuilder {
    pub(crate) fn new(issuer_url: &str) -> Self {
        Self {
            issuer_url: issuer_url.to_owned(),
            log_level: "trace",
            ..Self::default()
        }
    }

    /// Makes the node a member of the cluster that has this key ring file.
    pub fn member(mut self, name: &str, key_ring: &Path) -> Self {
        (self.name, self.key_ring) = (name.to_owned(), Some(key_ring.to_owned()));
        self
    }

    /// Sets the URLs of the shared Redis.
    pub fn redis(mut self, urls: &[String]) -> Self {
        self.redis_urls = urls.to_vec();
        self
    }

    /// Sets the log level. Default: `trace`.
    pub fn log_level(mut self, level: &'static str) -> Self {
        self.log_level = level;
        self
    }

    /// Adds lines to the section `server`.
    pub fn server(mut self, lines: &str) -> Self {
        self.server_lines += lines;
        self
    }

    /// Adds lines to the section of the issuer.
    pub fn issuer(mut self, lines: &str) -> Self {
        self.issuer_lines += lines;
        self
    }

    /// Adds lines to the section `cluster` of a [member](Self::member).
    pub fn cluster(mut self, lines: &str) -> Self {
        self.cluster_lines += lines;
        self
    }

    /// Adds lines to the section `danger`.
    pub fn danger(mut self, lines: &str) -> Self {
        self.danger_lines += lines;
        self
    }

    /// Adds text to the end of the configuration.
    pub fn sections(mut self, text: &str) -> Self {
        self.sections += text;
        self
    }

    /// Sets a line of Bash that prepares the process, in which `exec "$@"` runs the program.
    pub fn shell(mut self, line: &str) -> Self {
        line.clone_into(&mut self.shell);
        self
    }

    /// Makes [`start`](Self::start) wait only until the node listens, for a node that cannot become ready yet.
    pub fn unready(mut self) -> Self {
        self.may_stay_unready = true;
        self
    }

    /// Returns the configuration of this node at a site.
    pub fn config(&self, site: &NodeSite) -> String {
        let explain = "explain = true\n";
        let leeway = "leeway = \"0s\"\n";
        let mut text = site
            .base_config(&self.issuer_url, self.log_level)
            .replace(explain, &format!("{explain}{}", self.server_lines))
            .replace(leeway, &format!("{leeway}{}", self.issuer_lines));
        // The basic configuration ends in that section.
        text += &self.danger_lines;
        if let Some(ring) = &self.key_ring {
            let name = &self.name;
            let lines = &self.cluster_lines;
            text += &format!("\n[cluster]\nnode = {name:?}\nkey_ring_file = {ring:?}\n{lines}");
        }
        if !self.redis_urls.is_empty() {
            text += &format!("\n[redis]\nurl = {:?}\n", self.redis_urls);
        }
        text + &self.sections
    }

    /// Starts the node, and waits until it is ready.
    pub async fn start(self) -> Authmesh {
        started(async || {
            let site = NodeSite::on_loopback(0);
            let config = self.config(&site);
            let mut node = Authmesh::launch(site, "authmesh", &config, server_command(&self.shell));
            let path = if self.may_stay_unready { "/livez" } else { "/readyz" };
            node.answering(path, READY_TIMEOUT).await?;
            Ok(node)
        })
        .await
    }
}

/// Returns a command that runs the server, through this line of Bash unless it is empty.
pub(crate) fn server_command(shell: &str) -> Command {
    let binary = tools::authmesh_binary();
    if shell.is_empty() {
        return command(binary);
    }
    let mut run = command("bash");
    run.args(["-c", shell, "authmesh"]).arg(binary);
    run
}
