//! Runs the commands of the manual as a reader would, on a simulated machine: Linux namespaces that `world.sh` sets up.

use std::os::unix::fs::{MetadataExt as _, symlink};
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use authmesh_test_support::certificates::Authority;
use authmesh_test_support::process::command;
use authmesh_test_support::{repository, tools};
use tokio::process::Command;

use crate::claims::inventory;

const TIMEOUT: Duration = Duration::from_secs(300);

/// Commands that keep running: a substring of the block's last line, a name for the server, and the last port it opens.
const SERVERS: [(&str, &str, u16); 7] = [
    ("localhost/authmesh", "authmesh", 8400),
    ("service.mjs", "service", 3000),
    ("uvicorn service", "service", 3000),
    ("redis-server ", "redis", 6390),
    ("serve --dev", "authmesh", 8502),
    ("authmesh serve", "authmesh", 8400),
    ("nginx -p", "nginx", 8080),
];

/// Host names in the manual that resolve to the reader's machine.
const HOSTS: [&str; 13] = [
    "login.example.com",
    "sso.example.com",
    "logout.example.com",
    "orders.example.com",
    "billing.example.com",
    "acme.eu.auth0.com",
    "redis.example.com",
    "db.example.com",
    "api.example.com",
    "registry.example.com",
    "authmesh.auth.svc",
    "authmesh.prod.svc",
    "authmesh-gossip.auth.svc",
];

/// A reader, who has a clone of the repository and a machine with the functions of `world.sh`.
#[derive(Debug)]
pub struct Reader {
    test: &'static str,
    script: String,
}

impl Reader {
    /// Prepares a reader for the commands that `claims.txt` lists for this test.
    pub fn new(test: &'static str) -> Self {
        Self {
            test,
            script: include_str!("../machine/world.sh").to_owned(),
        }
    }

    /// Adds commands that are not on a page to the script.
    #[must_use]
    pub fn run(mut self, commands: &str) -> Self {
        self.script.push_str(commands);
        self.script.push('\n');
        self
    }

    /// Installs a program of `tests/support/tools/conda.py` on the reader's machine.
    #[must_use]
    pub fn install(self, program: &str) -> Self {
        let path = tools::conda(program);
        self.run(&format!("ln -s '{}' \"$WORLD/bin/\"", path.display()))
    }

    /// Adds this test's code blocks of a page to the script, in their order.
    #[must_use]
    pub fn follow(self, page: &str) -> Self {
        self.follow_with(page, &[])
    }

    /// Like [`follow`](Self::follow). Each pair in `before` has a substring of a block, and setup commands to run
    /// before that block.
    #[must_use]
    pub fn follow_with(mut self, page: &str, before: &[(&str, &str)]) -> Self {
        let mut block_count = 0;
        for (claim, block) in inventory() {
            if block.page != page {
                continue;
            }
            let commands = block.text.trim_end();
            // Readers save each configuration, and use the last one.
            if block.language == "toml" && !commands.contains("authmesh = {") {
                self = self.run(&format!(
                    "cat > authmesh.toml <<'CONFIGURATION'\n{commands}\nCONFIGURATION"
                ));
            }
            if block.language != "sh" || claim.and_then(|claim| claim.test) != Some(self.test) {
                continue;
            }
            block_count += 1;
            for (_, setup) in before.iter().filter(|(substring, _)| commands.contains(substring)) {
                self = self.run(setup);
            }
            let last_line = commands.lines().last().unwrap_or_default();
            self = match SERVERS.iter().find(|(substring, ..)| last_line.contains(substring)) {
                Some((_, name, port)) => self.run(&format!("server {name} {port} <<'COMMANDS'\n{commands}\nCOMMANDS")),
                None => self.run(commands),
            };
        }
        assert!(block_count > 0, "{page}: no commands are listed for {}", self.test);
        self
    }

    /// Runs the script on a new machine, and returns its standard output.
    pub async fn printed(self) -> String {
        tools::require_linux("namespaces");
        for program in ["unshare", "ip", "nginx", "node", "redis-server", "redis-cli", "curl"] {
            tools::require(program);
        }
        let folder = tempfile::tempdir().unwrap();
        let authority = Authority::new();
        let path = folder.path();
        prepare(path, &authority);
        let search_path = format!("{}:{}", path.join("bin").display(), std::env::var("PATH").unwrap());
        let mut run = Command::from(command("unshare"));
        // Without root, keep the current user ID: as root, nginx switches to a user that a user namespace lacks.
        if std::fs::metadata("/proc/self").unwrap().uid() != 0 {
            run.args(["--map-current-user", "--keep-caps"]);
        }
        // The end of the first process in the namespace ends all others.
        run.args(["--net", "--mount", "--pid", "--fork", "--kill-child"])
            // The script stops servers with SIGINT, which the children of a background job would ignore.
            .args(["env", "--default-signal=INT", "bash", "-c"])
            .arg(self.script)
            .current_dir(path.join("clone"))
            .env("PATH", search_path)
            .env("HOME", path.join("home"))
            .env_remove("XDG_STATE_HOME")
            .env("WORLD", path)
            .env("REPOSITORY", repository::root())
            .env("HOSTS", HOSTS.join(" "))
            .env("PYTHON", tools::python())
            .stdin(Stdio::null())
            .kill_on_drop(true);
        let output = tokio::time::timeout(TIMEOUT, run.output()).await;
        let log = || std::fs::read_to_string(path.join("servers.log")).unwrap_or_default();
        let output = output
            .unwrap_or_else(|_| panic!("{} took too long:\n{}", self.test, log()))
            .unwrap();
        let printed = String::from_utf8_lossy(&output.stdout).into_owned();
        let errors = String::from_utf8_lossy(&output.stderr);
        assert!(
            output.status.success(),
            "{}: {}\n{printed}\n{errors}\n{}",
            self.test,
            output.status,
            log()
        );
        printed
    }
}

/// Creates the reader's clone, programs and certificates.
fn prepare(path: &Path, authority: &Authority) {
    let clone = path.join("clone");
    let bin = path.join("bin");
    for folder in [&clone, &bin] {
        std::fs::create_dir(folder).unwrap();
    }
    for folder in ["crates", "docs", "helm"] {
        symlink(repository::root().join(folder), clone.join(folder)).unwrap();
    }
    symlink(tools::authmesh_binary(), bin.join("authmesh")).unwrap();
    tools::node_project(path);
    for folder in ["tls", "proxy"] {
        std::fs::create_dir(path.join(folder)).unwrap();
        std::fs::write(
            path.join(folder).join("nginx.conf"),
            include_str!("../machine/nginx.conf"),
        )
        .unwrap();
    }
    let server = authority.sign_for("world", &HOSTS);
    let client = authority.sign("client");
    for (from, to) in [
        (authority.certificate(), "authority.pem"),
        (&server.certificate, "world.pem"),
        (&server.key, "world.key"),
        (&client.certificate, "client.pem"),
        (&client.key, "client.key"),
    ] {
        std::fs::copy(from, path.join(to)).unwrap();
    }
}
