//! Child processes whose output is recorded, and which cannot outlive the test.

use std::collections::VecDeque;
use std::fmt;
use std::io::{BufRead, BufReader, Read, Write as _};
use std::net::SocketAddr;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Child, Command, ExitStatus, Output, Stdio};
use std::sync::mpsc::{Sender, SyncSender, channel, sync_channel};
use std::sync::{Arc, LazyLock};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, kill_process_group, waitid};
use tempfile::TempDir;
use tokio::net::TcpStream;

/// Maximum number of stored log lines per process. Older ones are deleted.
pub const LOG_LINES: usize = 2_000;
/// Maximum length of a log line in bytes. The rest becomes the next line.
pub const LOG_LINE_BYTES: u64 = 16 * 1024;
const LINES_PRINTED_ON_FAILURE: usize = 200;
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// Maximum number of attempts to start a program if another one uses the port.
const START_ATTEMPTS: usize = 3;
/// The variable that names the folder in which a node without a state directory keeps its files.
const STATE_HOME: &str = "XDG_STATE_HOME";
const NO_STATE_HOME: &str = "/dev/null";

/// A running program. It is killed when this value is dropped or the test process ends. Its own children, such as the
/// workers of a server, are in its process group and end with it.
pub struct Process {
    name: String,
    child: Child,
    exit_status: Option<ExitStatus>,
    log: Log,
    log_readers: Vec<JoinHandle<()>>,
    _state_home: TempDir,
}

/// Why a program did not become ready: it ended first, or the deadline passed.
#[derive(Debug)]
pub struct NotReady {
    text: String,
    port_conflict: bool,
}

impl NotReady {
    /// Whether another program used the port, so another attempt on a different port makes sense.
    pub fn is_port_conflict(&self) -> bool {
        self.port_conflict
    }
}

impl fmt::Display for NotReady {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

/// Creates a command whose process ends with the one that spawns it.
///
/// `setpriv` asks the kernel to kill the process when its parent ends. A shell then checks that the parent has not
/// ended already, and execs the program, which keeps the process ID. The environment variables of authmesh and of HTTP
/// proxies are removed, so that tests do not depend on the caller's settings.
pub fn command(program: impl AsRef<std::ffi::OsStr>) -> Command {
    crate::tools::require_linux("`setpriv`, which ends programs with their test");
    let mut command = Command::new("setpriv");
    command.args([
        "--pdeathsig",
        "KILL",
        "--",
        "sh",
        "-c",
        r#"[ "$PPID" = "$0" ] && exec "$@""#,
    ]);
    command.arg(std::process::id().to_string()).arg(program);
    for (variable, _) in std::env::vars_os() {
        let name = variable.to_string_lossy().to_ascii_uppercase();
        if name.starts_with("AUTHMESH_") || name.ends_with("_PROXY") {
            command.env_remove(&variable);
        }
    }
    // Node.js would parse these certificates at every start.
    command.env_remove("NODE_EXTRA_CA_CERTS");
    // Keep nodes from writing state files to the home directory of whoever runs the tests.
    command.env(STATE_HOME, NO_STATE_HOME);
    command
}

/// Runs a command to its end, asserts that it succeeded, and returns its standard output.
#[track_caller]
pub fn run(command: &mut Command) -> String {
    let output = command.output().unwrap_or_else(|error| panic!("{command:?}: {error}"));
    expect_success(command, &output)
}

/// Like [`run`], with this on the standard input.
#[track_caller]
pub fn run_with_input(command: &mut Command, input: impl AsRef<[u8]>) -> String {
    let output = output_with_input(command, input.as_ref());
    expect_success(command, &output)
}

/// Runs a command that may fail. Returns its exit code, and its standard output followed by its standard error.
#[track_caller]
pub fn try_run(command: &mut Command, input: &str) -> (i32, String) {
    let Output { status, stdout, stderr } = output_with_input(command, input.as_bytes());
    let text = String::from_utf8_lossy(&[stdout, stderr].concat()).into_owned();
    (status.code().expect("the command exits normally"), text)
}

#[track_caller]
fn output_with_input(command: &mut Command, input: &[u8]) -> Output {
    command.stdin(Stdio::piped()).stdout(Stdio::piped());
    let child = command.stderr(Stdio::piped()).spawn();
    let mut child = child.unwrap_or_else(|error| panic!("{command:?}: {error}"));
    // After a usage error, a command does not read its input.
    let _ = child.stdin.take().expect("stdin is piped").write_all(input);
    child.wait_with_output().expect("the command can be waited for")
}

#[track_caller]
fn expect_success(command: &Command, output: &Output) -> String {
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    assert!(
        output.status.success(),
        "{command:?}: {}\n{}{}",
        output.status,
        text(&output.stdout),
        text(&output.stderr)
    );
    text(&output.stdout)
}

impl Process {
    /// Starts a [`command`] and records its output. `name` labels it in logs and messages.
    ///
    /// Unless the test has set `XDG_STATE_HOME`, each process gets an empty folder, so that it inherits no revocations.
    pub fn spawn(name: &str, mut command: Command) -> Self {
        let state_home = TempDir::new().expect("a temporary folder");
        if command
            .get_envs()
            .any(|variable| variable == (STATE_HOME.as_ref(), Some(NO_STATE_HOME.as_ref())))
        {
            command.env(STATE_HOME, state_home.path());
        }
        command
            .process_group(0)
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        let mut child = spawn_from_permanent_thread(command).unwrap_or_else(|error| {
            panic!(
                "could not start {name}: {error}. This requires `setpriv` (util-linux), which \
                    `cargo xtask integration` installs."
            )
        });
        let log = Log::default();
        let log_readers = vec![
            log.record("out", child.stdout.take().expect("stdout is piped")),
            log.record("err", child.stderr.take().expect("stderr is piped")),
        ];
        Self {
            name: name.to_owned(),
            child,
            exit_status: None,
            log,
            log_readers,
            _state_home: state_home,
        }
    }

    /// The process ID.
    pub fn id(&self) -> u32 {
        self.child.id()
    }

    /// Returns at most the last [`LOG_LINES`] lines of output, each labelled `out` or `err`.
    pub fn log(&self) -> String {
        self.log.tail(LOG_LINES)
    }

    /// Whether the process is running.
    pub fn is_alive(&mut self) -> bool {
        self.status().is_none()
    }

    /// Returns the resident memory in KiB.
    pub fn resident_kib(&self) -> u64 {
        memory_kib(self.id(), "VmRSS")
    }

    /// Waits until the process accepts connections on `address`.
    pub async fn accepting(&mut self, address: SocketAddr, deadline: Duration) -> Result<(), NotReady> {
        self.wait_until(&format!("accept connections on {address}"), deadline, async |_| {
            TcpStream::connect(address).await.ok().map(drop)
        })
        .await
    }

    /// Waits until a GET of `url` returns a 2xx status.
    pub async fn answering(&mut self, url: &str, deadline: Duration) -> Result<(), NotReady> {
        self.answering_client(&crate::client::http(), url, deadline).await
    }

    pub(crate) async fn answering_client(
        &mut self,
        client: &reqwest::Client,
        url: &str,
        deadline: Duration,
    ) -> Result<(), NotReady> {
        self.wait_until(&format!("respond successfully to {url}"), deadline, async |_| {
            client
                .get(url)
                .send()
                .await
                .ok()
                .filter(|response| response.status().is_success())
                .map(drop)
        })
        .await
    }

    /// Waits until `parse` returns a result for the complete standard output so far.
    pub async fn printed<T>(
        &mut self,
        what: &str,
        deadline: Duration,
        parse: impl Fn(&str) -> Option<T>,
    ) -> Result<T, NotReady> {
        self.wait_until(&format!("print {what}"), deadline, async |log| parse(&log.stdout()))
            .await
    }

    async fn wait_until<T>(
        &mut self,
        what: &str,
        deadline: Duration,
        mut condition: impl AsyncFnMut(&Log) -> Option<T>,
    ) -> Result<T, NotReady> {
        let started = Instant::now();
        loop {
            // Check this before the condition, because another program could respond on the port of a process that has
            // ended.
            let ended = self.status();
            if ended.is_none()
                && let Ok(Some(found)) = tokio::time::timeout(deadline, condition(&self.log)).await
            {
                return Ok(found);
            }
            let problem = match ended {
                Some(status) => format!("{} ended ({status}) before it could {what}", self.name),
                None if started.elapsed() >= deadline => {
                    format!("{} did not {what} within {} ms", self.name, deadline.as_millis())
                }
                None => {
                    tokio::time::sleep(POLL_INTERVAL).await;
                    continue;
                }
            };
            let log = self.log.tail(LINES_PRINTED_ON_FAILURE);
            let port_conflict = ended.is_some()
                && ["EADDRINUSE", "ddress already in use"]
                    .iter()
                    .any(|message| log.contains(message));
            return Err(NotReady {
                text: format!("{problem}. Its log:\n{log}"),
                port_conflict,
            });
        }
    }

    /// Sends a signal by name, for example `INT`. After `STOP`, it waits until the process has stopped.
    pub fn signal(&self, name: &str) {
        let sent = Command::new("bash")
            .args(["-c", "kill -s \"$0\" \"$1\"", name, &self.id().to_string()])
            .status()
            .expect("could not run bash");
        assert!(
            sent.success(),
            "could not send SIG{name} to {}, which has ended",
            self.name
        );
        // One thread receives the signal and stops the others. They keep running until that thread is scheduled.
        while name == "STOP" && !self.has_stopped() {
            std::thread::sleep(POLL_INTERVAL);
        }
    }

    /// Whether each thread is stopped (`T`), or has ended (`Z`, `X`).
    fn has_stopped(&self) -> bool {
        let threads = std::fs::read_dir(format!("/proc/{}/task", self.id())).expect("the threads of a child process");
        // A thread without the file has ended.
        let has_stopped = |stat: String| stat.starts_with(['T', 'Z', 'X']);
        threads
            .flatten()
            .all(|thread| stat_fields(thread.path().join("stat")).is_none_or(has_stopped))
    }

    /// Waits for the end of the process and of its output.
    pub async fn ended(&mut self, deadline: Duration) -> ExitStatus {
        let started = Instant::now();
        loop {
            if let Some(status) = self.status() {
                return status;
            }
            assert!(
                started.elapsed() < deadline,
                "{} did not end within {} ms",
                self.name,
                deadline.as_millis()
            );
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Kills the process and its children (SIGKILL).
    pub fn kill(&mut self) {
        if self.exit_status.is_none() {
            // The ID cannot belong to another group, because the process has not been reaped yet.
            let _ = kill_process_group(Pid::from_child(&self.child), Signal::KILL);
            self.exit_status = self.child.wait().ok();
        }
        for reader in self.log_readers.drain(..) {
            let _ = reader.join();
        }
    }

    /// Once this has returned a status, the log is complete.
    fn status(&mut self) -> Option<ExitStatus> {
        let without_reaping = WaitIdOptions::EXITED | WaitIdOptions::NOHANG | WaitIdOptions::NOWAIT;
        if self.exit_status.is_none()
            && waitid(WaitId::Pid(Pid::from_child(&self.child)), without_reaping)
                .expect("could not read the state of a child process")
                .is_some()
        {
            self.kill();
        }
        self.exit_status
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let status = self.status();
        self.kill();
        if std::thread::panicking() {
            let state = status.map_or_else(|| "running".to_owned(), |status| status.to_string());
            eprintln!(
                "---- last lines of {} (ID {}, {state} when the test failed)\n{}----",
                self.name,
                self.id(),
                self.log.tail(LINES_PRINTED_ON_FAILURE)
            );
        }
    }
}

impl fmt::Debug for Process {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Process({}, ID {})", self.name, self.child.id())
    }
}

/// Calls `start` and returns its result. Retries after a port conflict, so `start` must reserve new ports each time.
pub async fn started<T>(start: impl AsyncFn() -> Result<T, NotReady>) -> T {
    for _ in 1..START_ATTEMPTS {
        match start().await {
            Err(problem) if problem.is_port_conflict() => {}
            other => return other.unwrap_or_else(|problem| panic!("{problem}")),
        }
    }
    start().await.unwrap_or_else(|problem| panic!("{problem}"))
}

/// Returns a size in `/proc/ID/status`, such as `VmRSS` for the resident memory, or `VmHWM` for its peak.
pub fn memory_kib(id: u32, field: &str) -> u64 {
    let path = format!("/proc/{id}/status");
    let status = std::fs::read_to_string(&path).unwrap_or_else(|error| panic!("{path}: {error}"));
    let mut words = status
        .split_whitespace()
        .skip_while(|word| *word != format!("{field}:"));
    let size = words.nth(1).and_then(|size| size.parse().ok());
    size.unwrap_or_else(|| panic!("the process has ended: {path} shows no {field}"))
}

/// Returns the fields of a `stat` file in `/proc`, starting with the state (proc(5)). Skips the program's name, which
/// can contain spaces and parentheses.
pub(crate) fn stat_fields(file: impl AsRef<Path>) -> Option<String> {
    let stat = std::fs::read_to_string(file).ok()?;
    stat.rsplit_once(") ").map(|(_, fields)| fields.to_owned())
}

struct SpawnRequest {
    command: Command,
    reply: SyncSender<std::io::Result<Child>>,
}

/// Spawns the process from a thread that exists as long as the test process. The kernel sends the parent-death signal
/// when the forking thread ends, not its process, and threads of the test runner may end earlier.
fn spawn_from_permanent_thread(command: Command) -> std::io::Result<Child> {
    static SPAWNER: LazyLock<Sender<SpawnRequest>> = LazyLock::new(|| {
        let (sender, requests) = channel::<SpawnRequest>();
        std::thread::Builder::new()
            .name("spawner".to_owned())
            .spawn(move || {
                for SpawnRequest { mut command, reply } in requests {
                    // This cannot fail, because the sender waits for the reply.
                    let _ = reply.send(command.spawn());
                }
            })
            .expect("a thread for child processes");
        sender
    });
    let (reply, child) = sync_channel(1);
    SPAWNER
        .send(SpawnRequest { command, reply })
        .expect("the spawner thread has ended");
    child.recv().expect("the spawner thread did not reply")
}

/// The latest lines of output, each with the label of its stream: `out` or `err`.
#[derive(Clone, Default)]
struct Log(Arc<Mutex<VecDeque<(&'static str, String)>>>);

impl Log {
    fn record(&self, label: &'static str, pipe: impl Read + Send + 'static) -> JoinHandle<()> {
        let log = self.clone();
        std::thread::spawn(move || {
            let mut pipe = BufReader::new(pipe);
            let mut line = Vec::new();
            while matches!(pipe.by_ref().take(LOG_LINE_BYTES).read_until(b'\n', &mut line), Ok(1..)) {
                let text = String::from_utf8_lossy(&line).trim_end_matches(['\n', '\r']).to_owned();
                let mut lines = log.0.lock();
                if lines.len() == LOG_LINES {
                    lines.pop_front();
                }
                lines.push_back((label, text));
                drop(lines);
                line.clear();
            }
        })
    }

    fn tail(&self, count: usize) -> String {
        let lines = self.0.lock();
        let skipped = lines.len().saturating_sub(count);
        lines
            .iter()
            .skip(skipped)
            .map(|(label, text)| format!("{label} | {text}\n"))
            .collect()
    }

    fn stdout(&self) -> String {
        self.0
            .lock()
            .iter()
            .filter(|(label, _)| *label == "out")
            .map(|(_, text)| format!("{text}\n"))
            .collect()
    }
}
