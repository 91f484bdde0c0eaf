//! Makes a call with a client library. Each program in this folder reads a call as a line of JSON, and prints its time
//! in seconds.

use std::io::{BufRead as _, BufReader, Write as _};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use authmesh_test_support::packages::source;
use authmesh_test_support::process::{command, run};
use authmesh_test_support::repository::root;
use authmesh_test_support::tools;

use crate::deployment::{CACHE_TOKEN, Deployment};
use crate::features::Interface;
use crate::inputs::Call;

pub(crate) struct Clients([(Interface, Child); 3]);

impl Clients {
    pub(crate) fn start(deployment: &Deployment) -> Self {
        let folder = root().join("tests/benches/interfaces/clients");
        let go_program = deployment.cluster.folder().join("go-client");
        let mut build = tools::go();
        build.env_remove("GOFLAGS").args(["build", "-o"]).arg(&go_program);
        run(build.current_dir(folder.join("go")));

        let spawn = |program: &mut Command| {
            program.env("NODE", format!("http://{}", deployment.server.address()));
            program.env("SECRET", &deployment.follower_secret);
            program
                .env("CACHE_API", deployment.cache_api.url(""))
                .env("CACHE_TOKEN", CACHE_TOKEN);
            program
                .env("TOKEN_API", deployment.token_api.url(""))
                .env("SERVICE_KEY", &deployment.service_key);
            program
                .current_dir(&folder)
                .stdin(Stdio::piped())
                .stdout(Stdio::piped())
                .spawn()
                .unwrap()
        };
        Self([
            (
                Interface::Python,
                spawn(
                    command(tools::python())
                        .args(["-B", "client.py"])
                        .env("PYTHONPATH", source("python")),
                ),
            ),
            (Interface::Node, spawn(command("node").arg("client.mjs"))),
            (Interface::Go, spawn(&mut command(go_program))),
        ])
    }

    /// Waiting closes the input of a program, which ends it.
    pub(crate) fn stop(self) {
        for (_, mut child) in self.0 {
            child.wait().unwrap();
        }
    }

    pub(crate) fn execute(&mut self, language: Interface, call: &Call) -> Duration {
        let (_, child) = self.0.iter_mut().find(|(other, _)| *other == language).unwrap();
        writeln!(
            child.stdin.as_mut().unwrap(),
            "{}",
            serde_json::to_string(call).unwrap()
        )
        .unwrap();
        let mut line = String::new();
        BufReader::new(child.stdout.as_mut().unwrap())
            .read_line(&mut line)
            .unwrap();
        let seconds = line.trim().parse();
        Duration::from_secs_f64(seconds.unwrap_or_else(|_| panic!("{language:?} has failed at {:?}", call.action)))
    }
}
