//! Reloads files when they change, so that keys, credentials, certificates and routes change without a restart.
//!
//! The crate that takes a file's path also watches the file, and the server adds only SIGHUP. If only the server ran
//! such a task, an embedded node would silently lose a guarantee.

use std::collections::BTreeMap;
use std::fmt;
use std::hash::{BuildHasher as _, RandomState};
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use authmesh_proto::crypto::KeyRing;
use parking_lot::Mutex;
use serde::Serialize;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::file::file_content;
use crate::base::keyring::RingFile;
use crate::base::problems::kinds::FILE_UNUSABLE;
use crate::cluster::node::Node;
use crate::ports::BoxFuture;

/// Interval between checks of a file.
pub(super) const POLL_INTERVAL: Duration = Duration::from_secs(5);

#[derive(Debug, Clone, Default)]
pub struct WatchedFiles {
    /// Keyed by setting name.
    statuses: Arc<Mutex<BTreeMap<String, FileStatus>>>,
    /// The node whose list of problems has the unusable files. Files are watched before the node exists.
    node: Arc<OnceLock<Weak<Node>>>,
    hangups: watch::Sender<()>,
    stop: CancellationToken,
}

/// The status of a file that the node reloads when it changes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema), schemars(inline))]
pub struct FileStatus {
    /// The setting that contains the file's path.
    setting: String,
    file: String,
    /// Why the file's current content cannot be used. The node keeps using the previous content. `None` if the file has
    /// no problem.
    pub trouble: Option<String>,
}

/// Reads a file. An error is the end of a sentence that begins with the setting's name.
pub type ReadFn<T> = fn(&Path) -> Result<T, String>;
type BoxedReadFn<T> = Box<dyn Fn(&Path) -> Result<T, String> + Send>;
/// Its second argument says whether SIGHUP has caused the reload.
type OnChange<T> = Box<dyn Fn(&T, bool) -> Result<(), String> + Send>;

pub struct WatchedFile<T> {
    setting: String,
    path: PathBuf,
    /// The other files that `read` reads, such as the key of a certificate.
    companions: Vec<PathBuf>,
    /// Names the content in log messages, such as "key ring".
    label: &'static str,
    read: BoxedReadFn<T>,
    /// The content that is in use.
    content: T,
}

/// Omits the content, which may be secret.
impl<T> fmt::Debug for WatchedFile<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("WatchedFile").field(&self.path).finish()
    }
}

impl<T> WatchedFile<T> {
    /// `read` is like a [`ReadFn`].
    pub fn new(
        setting: impl Into<String>,
        path: impl Into<PathBuf>,
        label: &'static str,
        content: T,
        read: impl Fn(&Path) -> Result<T, String> + Send + 'static,
    ) -> Self {
        Self {
            setting: setting.into(),
            path: path.into(),
            companions: Vec::new(),
            label,
            read: Box::new(read),
            content,
        }
    }

    /// Also reloads the file when the file at `path` changes.
    pub fn with_companion(mut self, path: PathBuf) -> Self {
        self.companions.push(path);
        self
    }
}

pub trait FileContent: PartialEq + Send + 'static {
    /// For a key ring, returns the ID of the key that encrypts (`seals` in the log) and the number of keys.
    fn key_summary(&self) -> Option<(String, usize)> {
        None
    }
}

impl FileContent for String {}
impl<T: PartialEq + Send + 'static> FileContent for Vec<T> {}
/// For files that are only validated here.
impl FileContent for () {}

impl WatchedFiles {
    /// Watches a file until [`stop`](Self::stop), and calls `on_change` when its content changes. Unusable content is
    /// a problem of the node, and is ignored. Must be called within the runtime.
    pub fn watch<T: FileContent>(
        &self,
        file: WatchedFile<T>,
        on_change: impl Fn(&T) -> Result<(), String> + Send + 'static,
    ) {
        self.watch_with_cause(file, Box::new(move |content, _| on_change(content)));
    }

    pub fn watch_with_cause<T: FileContent>(&self, file: WatchedFile<T>, on_change: OnChange<T>) {
        let status = FileStatus {
            setting: file.setting.clone(),
            file: file.path.display().to_string(),
            trouble: None,
        };
        self.statuses.lock().insert(file.setting.clone(), status);
        let files = self.clone();
        let mut watcher = Watcher {
            file,
            on_change,
            content_hash: None,
            hasher: RandomState::new(),
            last_error: None,
            is_partly_applied: false,
        };
        let mut hangups = self.hangups.subscribe();
        tokio::spawn::<BoxFuture<'static, ()>>(Box::pin(async move {
            loop {
                let is_sighup = tokio::select! {
                    () = files.stop.cancelled() => return,
                    _ = hangups.changed() => true,
                    () = tokio::time::sleep(POLL_INTERVAL) => false,
                };
                let check = tokio::task::spawn_blocking(move || {
                    watcher.check(is_sighup);
                    watcher
                });
                // The only error is that the runtime is shutting down.
                let Ok(returned_watcher) = check.await else { return };
                watcher = returned_watcher;
                files.record(&watcher.file, watcher.last_error.as_deref());
            }
        }));
    }

    pub(crate) fn attach(&self, node: &Arc<Node>) {
        self.node.get_or_init(|| Arc::downgrade(node));
    }

    pub(super) fn node(&self) -> Option<Arc<Node>> {
        self.node.get()?.upgrade()
    }

    fn record<T>(&self, file: &WatchedFile<T>, error: Option<&str>) {
        let mut statuses = self.statuses.lock();
        let Some(status) = statuses.get_mut(&file.setting) else {
            return;
        };
        status.trouble = error.map(str::to_owned);
        let path = status.file.clone();
        let cause = error.map(|error| format!("{error}. Keeping the current {}", file.label));
        // Several settings can name one file. The first that cannot use it speaks for all.
        let failing = statuses
            .values()
            .find(|other| other.file == path && other.trouble.is_some());
        if let Some(node) = self
            .node()
            .filter(|_| failing.is_none_or(|first| first.setting == file.setting))
        {
            node.problems
                .set(node.now(), FILE_UNUSABLE, Some(&path), cause.as_deref());
        }
    }

    /// Watches a file that is read again for each use. It needs no reload, so this only reports unusable content.
    pub fn watch_for_errors(&self, setting: &str, path: &Path, label: &'static str, check: ReadFn<()>) {
        self.watch(WatchedFile::new(setting, path, label, (), check), |()| Ok(()));
    }

    /// Calls `apply` with each new version of a key ring. `ring` is the version in use.
    pub fn watch_key_ring<E: fmt::Display>(
        &self,
        setting: &str,
        path: &Path,
        ring: KeyRing,
        apply: impl Fn(&KeyRing) -> Result<(), E> + Send + 'static,
    ) {
        let file = WatchedFile::new(setting, path, "key ring", ComparableKeyRing(ring), |path| {
            RingFile::read(path)
                .map_err(|error| error.to_string())
                .and_then(|file| file.ring())
                .map(ComparableKeyRing)
                .map_err(|error| format!("cannot be used: {error}"))
        });
        self.watch(file, move |ComparableKeyRing(ring)| {
            apply(ring).map_err(|error| format!("cannot be used: {error}"))
        });
    }

    /// Reloads all files immediately. Signals belong to the program, so only the server calls this.
    pub fn on_sighup(&self) {
        self.hangups.send_replace(());
    }

    pub fn status(&self) -> Vec<FileStatus> {
        self.statuses.lock().values().cloned().collect()
    }

    pub fn stop(&self) {
        self.stop.cancel();
    }

    pub fn stop_token(&self) -> CancellationToken {
        self.stop.clone()
    }
}

struct Watcher<T> {
    file: WatchedFile<T>,
    on_change: OnChange<T>,
    /// A hash of the last content, so that an unchanged file is not parsed again.
    content_hash: Option<u64>,
    hasher: RandomState,
    last_error: Option<String>,
    /// Whether `on_change` has failed, so that even the previous content has to be applied again.
    is_partly_applied: bool,
}

impl<T: FileContent> Watcher<T> {
    /// Compares the content instead of the modification time, which is unreliable for mounted secrets.
    fn check(&mut self, is_sighup: bool) {
        let WatchedFile {
            setting,
            path,
            companions,
            label,
            ..
        } = &self.file;
        let companions: Vec<_> = companions.iter().map(|path| file_content(path)).collect();
        let content_hash = file_content(path).map(|bytes| self.hasher.hash_one((bytes, companions)));
        if content_hash.is_some() && content_hash == self.content_hash && !is_sighup {
            return;
        }

        let file = path.display();
        let result = (self.file.read)(path).and_then(|new_content| {
            let has_changed = new_content != self.file.content;
            if has_changed || self.is_partly_applied {
                let result = (self.on_change)(&new_content, is_sighup);
                self.is_partly_applied = result.is_err();
                result?;
            }
            Ok((new_content, has_changed))
        });

        match result {
            Ok((new_content, true)) => {
                let (key_id, key_count) = new_content.key_summary().unzip();
                tracing::info!(target: "authmesh::audit", %file, setting, seals = key_id, keys = key_count, "the {label} was reloaded");
                self.file.content = new_content;
            }
            Ok((_, false)) if is_sighup => {
                tracing::info!(
                    target: "authmesh::serve::rotation",
                    %file, setting, "the {label} was reloaded and has not changed"
                );
            }
            Ok((_, false)) => {}
            Err(error) => {
                let error = format!("{setting} {error}");
                if is_sighup && self.last_error.is_some() {
                    tracing::warn!(target: "authmesh::audit", %file, error, "the {label} still cannot be reloaded");
                }
                // Forget the hash, so that the next check retries: the error may go away without a change to the file.
                self.content_hash = None;
                self.last_error = Some(error);
                return;
            }
        }

        self.content_hash = content_hash;
        self.last_error = None;
    }
}

/// A key ring that is compared by the IDs of its encryption keys and of its naming key.
struct ComparableKeyRing(KeyRing);

impl PartialEq for ComparableKeyRing {
    fn eq(&self, other: &Self) -> bool {
        self.0.naming_id() == other.0.naming_id() && self.0.key_ids().eq(other.0.key_ids())
    }
}

impl FileContent for ComparableKeyRing {
    fn key_summary(&self) -> Option<(String, usize)> {
        let key_id = self.0.key_ids().next()?;
        Some((key_id.to_string(), self.0.key_ids().count()))
    }
}
