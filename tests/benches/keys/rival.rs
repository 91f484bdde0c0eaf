//! Controls the program with the other crates, by JSON lines.

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use authmesh_benches as builds;
use authmesh_test_support::mock_provider::{AUDIENCE, MockProvider};
use authmesh_test_support::process::command;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::process::{Child, ChildStdin};
use tokio::sync::oneshot;

use crate::load::{Outcome, Work};

/// Builds the other crates. Returns `None` if that fails, for example without a network. Then the table omits their
/// rows.
pub(crate) fn build() -> Option<PathBuf> {
    let program = builds::build("authmesh-keys");
    if program.is_none() {
        eprintln!("keys: skipping the other crates, because they do not build (see above)");
    }
    program
}

/// A process with nodes of another crate, which ends when this value is dropped.
pub(crate) struct Rival {
    _child: Child,
    input: tokio::sync::Mutex<(u64, ChildStdin)>,
    waiting: Waiting,
}

type Waiting = Arc<Mutex<HashMap<u64, oneshot::Sender<Outcome>>>>;

impl Rival {
    pub(crate) async fn start(program: &Path, crate_name: &str, nodes: usize, idp: &MockProvider) -> Self {
        let mut run = command(program);
        run.args([crate_name, &nodes.to_string(), &idp.issuer(), AUDIENCE]);
        let mut run = tokio::process::Command::from(run);
        run.stdin(std::process::Stdio::piped())
            .stdout(std::process::Stdio::piped());
        let mut child = run
            .kill_on_drop(true)
            .spawn()
            .expect("could not start the program with the other crates");
        let output = child.stdout.take().expect("standard output is piped");
        let mut lines = BufReader::new(output).lines();
        assert_eq!(
            lines.next_line().await.unwrap().as_deref(),
            Some("ready"),
            "{crate_name}"
        );
        let waiting = Waiting::default();
        let responses = Arc::clone(&waiting);
        tokio::spawn(async move {
            while let Ok(Some(line)) = lines.next_line().await {
                let (number, outcome): (u64, Outcome) = serde_json::from_str(&line).expect("a number and an outcome");
                if let Some(waiter) = responses.lock().unwrap().remove(&number) {
                    // The receiver is gone at the end of the run.
                    let _ = waiter.send(outcome);
                }
            }
            // Dropping the senders ends all pending calls.
            responses.lock().unwrap().clear();
        });
        let input = child.stdin.take().expect("standard input is piped");
        Self {
            _child: child,
            input: tokio::sync::Mutex::new((0, input)),
            waiting,
        }
    }

    pub(crate) async fn execute(&self, work: &Work) -> Outcome {
        let (sender, outcome) = oneshot::channel();
        let mut input = self.input.lock().await;
        input.0 += 1;
        let number = input.0;
        self.waiting.lock().unwrap().insert(number, sender);
        let line = serde_json::to_string(&(number, work)).expect("JSON") + "\n";
        input
            .1
            .write_all(line.as_bytes())
            .await
            .expect("the program with the other crates does not read its input");
        drop(input);
        outcome
            .await
            .expect("the program with the other crates ended, see its error above")
    }
}
