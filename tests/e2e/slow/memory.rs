//! `cache.memory = "auto"` under the limit of a real control group.

use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use authmesh_test_support::authmesh::NodeSite;
use authmesh_test_support::client::http;
use authmesh_test_support::fleet::{Fleet, Program, lock_test_cluster};
use authmesh_test_support::mock_provider::MockProvider;
use authmesh_test_support::ports::Port;
use authmesh_test_support::process::command;
use authmesh_test_support::tools;
use reqwest::RequestBuilder;
use serde_json::json;
use tempfile::NamedTempFile;
use tokio::task::JoinSet;

use super::nodes::DEADLINE;

const MIB: u64 = 1 << 20;
const MEMORY_LIMIT: u64 = 128 * MIB;
const NAME_PREFIX: &str = "authmesh-test-";
const CREDENTIAL: &str = "end-to-end-cache-credential";
/// Clients at the same time.
const CLIENTS: u64 = 8;

/// A control group with limited memory inside of the group of this process, of either version. It is removed when this
/// is dropped.
struct ControlGroup {
    folder: PathBuf,
    is_version_1: bool,
}

impl ControlGroup {
    fn new(limit: u64) -> Self {
        let own = std::fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
        let root = Path::new("/sys/fs/cgroup");
        let parent = own.lines().find_map(|line| {
            let (controllers, path) = line.split_once(':')?.1.split_once(":/")?;
            match controllers {
                "memory" => Some((root.join("memory").join(path), true)),
                "" => {
                    let own = root.join(path);
                    // Groups that contain processes cannot limit those in them.
                    let limits = |folder: &&Path| {
                        std::fs::read_to_string(folder.join("cgroup.subtree_control"))
                            .is_ok_and(|controllers| controllers.split_whitespace().any(|name| name == "memory"))
                    };
                    Some((own.ancestors().find(limits)?.to_owned(), false))
                }
                _ => None,
            }
        });
        let refused = "it requires root, and control groups that can limit memory";
        let (parent, is_version_1) = parent.unwrap_or_else(|| tools::missing(refused));
        // A test that was killed leaves its group behind. Those that are in use remain.
        for entry in std::fs::read_dir(&parent).into_iter().flatten().flatten() {
            if entry.file_name().to_string_lossy().starts_with(NAME_PREFIX) {
                let _ = std::fs::remove_dir(entry.path());
            }
        }
        let folder = parent.join(format!("{NAME_PREFIX}{}", std::process::id()));
        if std::fs::create_dir(&folder).is_err() {
            tools::missing(refused);
        }
        let group = Self { folder, is_version_1 };
        let file = if is_version_1 {
            "memory.limit_in_bytes"
        } else {
            "memory.max"
        };
        std::fs::write(group.folder.join(file), limit.to_string()).unwrap();
        group
    }

    /// A script that runs a program in the group.
    fn script(&self, folder: &Path, program: &Path) -> PathBuf {
        let script = folder.join(program.file_name().unwrap());
        let procs = self.folder.join("cgroup.procs");
        let text = format!(
            "#!/bin/sh\necho $$ > '{}' && exec '{}' \"$@\"\n",
            procs.display(),
            program.display()
        );
        std::fs::write(&script, text).unwrap();
        std::fs::set_permissions(&script, std::fs::Permissions::from_mode(0o755)).unwrap();
        script
    }

    /// Fills memory of the group with a file of this size, until it is dropped.
    fn fill(&self, folder: &Path, bytes: u64) -> NamedTempFile {
        let file = NamedTempFile::new_in("/dev/shm").unwrap();
        let head = self.script(folder, Path::new("/usr/bin/head"));
        let mut head = command(head);
        let written = head
            .args(["-c", &bytes.to_string(), "/dev/zero"])
            .stdout(file.reopen().unwrap())
            .status();
        assert!(written.unwrap().success());
        file
    }

    fn number(&self, file: &str, name: &str) -> u64 {
        let text = std::fs::read_to_string(self.folder.join(file)).unwrap();
        let mut lines = text.lines().filter_map(|line| line.split_once(' '));
        lines.find(|(found, _)| *found == name).unwrap().1.parse().unwrap()
    }

    /// The memory that the kernel cannot take back.
    fn used(&self) -> u64 {
        self.number("memory.stat", if self.is_version_1 { "total_rss" } else { "anon" })
    }

    /// How many processes were killed for lack of memory.
    fn killed(&self) -> u64 {
        let file = if self.is_version_1 {
            "memory.oom_control"
        } else {
            "memory.events"
        };
        self.number(file, "oom_kill")
    }
}

impl Drop for ControlGroup {
    fn drop(&mut self) {
        // The kernel may need a moment after the last process has ended.
        for _ in 0..100 {
            if std::fs::remove_dir(&self.folder).is_ok() {
                return;
            }
            std::thread::sleep(Duration::from_millis(50));
        }
        eprintln!("could not remove {}", self.folder.display());
    }
}

/// Sends requests about many things: those about one thing one after the other. Each has to succeed.
async fn send(things: u64, requests: impl Fn(u64) -> Vec<RequestBuilder> + Send + Sync + 'static) {
    let next = Arc::new(AtomicU64::new(0));
    let requests = Arc::new(requests);
    let mut clients = JoinSet::new();
    for _ in 0..CLIENTS {
        let next = Arc::clone(&next);
        let requests = Arc::clone(&requests);
        clients.spawn(async move {
            loop {
                let thing = next.fetch_add(1, Ordering::Relaxed);
                if thing >= things {
                    return;
                }
                for request in requests(thing) {
                    let status = request.send().await.unwrap().status();
                    // A full cache may refuse an entry.
                    assert!(status.is_success() || status == 404, "{thing}: {status}");
                }
            }
        });
    }
    clients.join_all().await;
}

async fn stats(fleet: &Fleet, name: &str) -> u64 {
    let answer = fleet.node(0).try_admin("/v1/stats", DEADLINE).await.unwrap();
    answer.json()[name].as_u64().unwrap()
}

/// Checks that one kind uses most of the caches, and that little else uses memory.
async fn fills(fleet: &Fleet, group: &ControlGroup, kind: &str, size: u64) {
    let held = stats(fleet, kind).await;
    let used = group.used();
    println!(
        "{kind}: {} of {} MiB; the container uses {} MiB",
        held / MIB,
        size / MIB,
        used / MIB
    );
    assert!(held > size / 2, "{kind}: {held} of {size}");
    assert!(used < 2 * size, "{kind}: the container uses {used}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn automatic_memory_fits_into_its_container() {
    let group = ControlGroup::new(MEMORY_LIMIT);
    let _cluster_lock = lock_test_cluster().await;
    let idp = Arc::new(MockProvider::start().await);
    let scratch = tempfile::tempdir().unwrap();
    let program = Program {
        path: group.script(scratch.path(), &Program::authmesh().path),
        environment: Vec::new(),
    };
    let port = Port::reserve();
    let credential = scratch.path().join("credential");
    std::fs::write(&credential, CREDENTIAL).unwrap();
    let config = |node_site: &NodeSite| {
        let base_config = node_site.base_config(&idp.issuer(), "info");
        let listen = port.address();
        // Tokens are used at once, and clocks differ by a moment.
        let base_config = base_config.replace("leeway = \"0s\"\n", "");
        format!(
            "{base_config}\n[cache]\nmemory = \"auto\"\n\n[cache_api]\nlisten = \"{listen}\"\ntoken_file = {credential:?}\n"
        )
    };
    let mut fleet = Fleet::start_programs(1, |_| program.clone(), config).await;
    fleet.ready(DEADLINE).await;
    let size = stats(&fleet, "memory_bytes_limit").await;
    assert_eq!(size, MEMORY_LIMIT / 4);

    // More than fits, first of one kind, then of the other. What is used more replaces what is used less.
    let idp = Arc::clone(&idp);
    let client = http();
    let url = format!("http://{}/verify", fleet.node(0).address());
    let padding = "x".repeat(11 << 10);
    let tokens = move |user| {
        let token = idp.token_with(json!({ "sub": format!("user-{user}"), "padding": padding }));
        vec![client.get(&url).header("X-Forwarded-Uri", "/").bearer_auth(&token)]
    };
    send(size / (10 << 10), tokens).await;
    fills(&fleet, &group, "verdict_bytes", size).await;
    let client = http();
    let url = port.url("/v1/cache/orders");
    let value = json!("y".repeat(11 << 10));
    let entries = move |key| {
        let url = format!("{url}/{key}");
        let requests = [
            client.put(&url).json(&value),
            client.get(&url),
            client.get(&url),
            client.get(&url),
        ];
        requests.map(|request| request.bearer_auth(CREDENTIAL)).into()
    };
    send(size / (10 << 10), entries.clone()).await;
    fills(&fleet, &group, "entry_bytes", size).await;

    // Another program needs the memory: 92 % of it is in use. The caches of a busy node give theirs back.
    let before = group.used();
    let _file = group.fill(scratch.path(), MEMORY_LIMIT - before - 10 * MIB);
    let deadline = Instant::now() + DEADLINE;
    while group.used() > before / 2 {
        assert!(Instant::now() < deadline, "it still uses {} of {before}", group.used());
        send(100, entries.clone()).await;
    }
    println!("full container: it uses {} MiB", group.used() / MIB);

    assert!(fleet.node_mut(0).process().is_alive());
    assert_eq!(group.killed(), 0);
}
