//! Reloads files when they change, so that keys, credentials, certificates and routes change without a restart.

use std::collections::BTreeMap;
use std::hash::{BuildHasher as _, RandomState};
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use authmesh_core::keyring::RingFile;
use authmesh_core::{AuthMesh, KeyRing, text};
use parking_lot::Mutex;
use serde::Serialize;
use tokio::signal::unix::{SignalKind, signal};
use tokio_util::sync::CancellationToken;

use super::problems::FILE_UNUSABLE;
use super::task;
use crate::config::{
    Config, Operator, Secret, check_certificate, check_private_key, file_content, read_certificates, read_password,
};

/// Interval between checks of a file. SIGHUP checks it immediately.
const POLL_INTERVAL: Duration = Duration::from_secs(5);

#[derive(Debug, Clone, Default)]
pub(crate) struct WatchedFiles {
    /// Keyed by setting name.
    statuses: Arc<Mutex<BTreeMap<String, FileStatus>>>,
    /// The node whose list of problems has the unusable files. Files are watched before the node exists.
    mesh: Arc<OnceLock<AuthMesh>>,
    stop: CancellationToken,
}

/// The status of a file that the node reloads when it changes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, schemars::JsonSchema)]
#[schemars(inline)]
pub(crate) struct FileStatus {
    /// The setting that contains the file's path.
    setting: String,
    file: String,
    /// Why the file's current content cannot be used. The node keeps using the previous content. `None` if the file has
    /// no problem.
    pub(crate) trouble: Option<String>,
}

/// Reads a file. An error is the end of a sentence that begins with the setting's name.
pub(crate) type ReadFn<T> = fn(&Path) -> Result<T, String>;
type BoxedReadFn<T> = Box<dyn Fn(&Path) -> Result<T, String> + Send>;
/// Its second argument says whether SIGHUP has caused the reload.
type OnChange<T> = Box<dyn Fn(&T, bool) -> Result<(), String> + Send>;

pub(crate) struct WatchedFile<T> {
    setting: String,
    path: PathBuf,
    /// Another file that `read` reads, such as the key of a certificate.
    companion: Option<PathBuf>,
    /// Names the content in log messages, such as "key ring".
    label: &'static str,
    read: BoxedReadFn<T>,
    /// The content that is in use.
    content: T,
}

impl<T> WatchedFile<T> {
    /// `read` is like a [`ReadFn`].
    pub(crate) fn new(
        setting: impl Into<String>,
        path: impl Into<PathBuf>,
        label: &'static str,
        content: T,
        read: impl Fn(&Path) -> Result<T, String> + Send + 'static,
    ) -> Self {
        Self {
            setting: setting.into(),
            path: path.into(),
            companion: None,
            label,
            read: Box::new(read),
            content,
        }
    }

    /// Also reloads the file when the file at `path` changes.
    pub(crate) fn with_companion(mut self, path: PathBuf) -> Self {
        self.companion = Some(path);
        self
    }
}

pub(crate) trait FileContent: PartialEq + Send + 'static {
    /// For a key ring, returns the ID of the key that encrypts (`seals` in the log) and the number of keys.
    fn key_summary(&self) -> Option<(String, usize)> {
        None
    }
}

impl FileContent for Secret {}
/// Certificates.
impl FileContent for String {}
impl FileContent for Vec<Operator> {}
/// For files that are only validated here.
impl FileContent for () {}

impl WatchedFiles {
    /// Watches a file until [`stop`](Self::stop), and calls `on_change` when its content changes. Unusable content is
    /// a problem of the node, and is ignored. Must be called within the runtime.
    pub(crate) fn watch<T: FileContent>(
        &self,
        file: WatchedFile<T>,
        on_change: impl Fn(&T) -> Result<(), String> + Send + 'static,
    ) {
        self.watch_with_cause(file, Box::new(move |content, _| on_change(content)));
    }

    pub(crate) fn watch_with_cause<T: FileContent>(&self, file: WatchedFile<T>, on_change: OnChange<T>) {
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
        let mut hangups = signal(SignalKind::hangup()).ok();
        task::spawn(async move {
            loop {
                let hangup = async {
                    match &mut hangups {
                        Some(hangups) => hangups.recv().await,
                        None => std::future::pending().await,
                    }
                };
                let is_sighup = tokio::select! {
                    () = files.stop.cancelled() => return,
                    _ = hangup => true,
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
        });
    }

    pub(crate) fn report_to(&self, mesh: &AuthMesh) {
        self.mesh.get_or_init(|| mesh.clone());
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
        if let Some(mesh) = self
            .mesh
            .get()
            .filter(|_| failing.is_none_or(|first| first.setting == file.setting))
        {
            mesh.set_problem(FILE_UNUSABLE, Some(&path), cause.as_deref());
        }
    }

    /// Watches the files that are read again for each use. They need no reload, so this only reports unusable content.
    pub(crate) fn watch_for_errors(&self, config: &Config) {
        let check = |setting: String, path: &Option<PathBuf>, label, read: ReadFn<()>| {
            if let Some(path) = path.clone() {
                self.watch(WatchedFile::new(setting, path, label, (), read), |()| Ok(()));
            }
        };
        let check_password: fn(&Path) -> _ = |path| read_password(path).map(drop);
        let check_token: fn(&Path) -> _ = |path| {
            let bytes = file_content(path).ok_or("points to a file that cannot be read")?;
            let text = text::decode(&bytes).map_err(|_| "points to a file that does not contain text")?;
            let line = text::line(&text).map(|_| ());
            line.ok_or_else(|| "must point to a file that contains only the token, on one line".to_owned())
        };
        if let Some(redis) = &config.redis {
            let setting = |name| format!("redis.{name}");
            let file = redis.password_file.clone().filter(|_| redis.password.is_none());
            check(setting("password_file"), &file, "password", check_password);
            check(setting("ca_file"), &redis.ca_file, "list of certificates", |path| {
                read_certificates(path).map(drop)
            });
            let cert_file = &redis.client_cert_file;
            let key_file = &redis.client_key_file;
            check(setting("client_cert_file"), cert_file, "certificate", check_certificate);
            check(setting("client_key_file"), key_file, "private key", check_private_key);
        }
        if let Some(tokens) = &config.tokens {
            let file = tokens.password_file.clone().filter(|_| tokens.password.is_none());
            check("tokens.password_file".to_owned(), &file, "password", check_password);
        }
        for (index, issuer) in config.issuers.iter().enumerate() {
            let setting = |name| format!("issuers[{index}].{name}");
            let token_file = &issuer.http.token_file;
            check(setting("http.token_file"), token_file, "token", check_token);
            let sign_out = issuer
                .sign_out
                .as_ref()
                .and_then(|settings| settings.token_file.clone());
            check(setting("sign_out.token_file"), &sign_out, "token", check_token);
        }
    }

    pub(crate) fn status(&self) -> Vec<FileStatus> {
        self.statuses.lock().values().cloned().collect()
    }

    pub(crate) fn stop(&self) {
        self.stop.cancel();
    }

    pub(crate) fn stop_token(&self) -> CancellationToken {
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
            companion,
            label,
            ..
        } = &self.file;
        let companion = companion.as_deref().map(file_content);
        let content_hash = file_content(path).map(|bytes| self.hasher.hash_one((bytes, companion)));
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
pub(crate) struct ComparableKeyRing(pub(crate) KeyRing);

impl ComparableKeyRing {
    pub(crate) fn file(setting: &str, path: &Path, ring: KeyRing) -> WatchedFile<Self> {
        WatchedFile::new(setting, path, "key ring", Self(ring), |path| {
            let ring = RingFile::read(path).map_err(|error| error.to_string());
            let ring = ring.and_then(|file| file.ring());
            ring.map(Self).map_err(|error| format!("cannot be used: {error}"))
        })
    }
}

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
