//! Detects that a node is starting without the revocations that it had in Redis.
//!
//! If Redis is empty or unreachable, a cluster that has moved or lost its data looks like a new cluster. While there
//! are revocations, a node therefore keeps a note on disk that lists the Redis servers that hold them. A node with a
//! snapshot needs no note, because the snapshot contains the revocations. In names, *marks* are stored revocations.

use std::ffi::OsString;
use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use authmesh::proto::time::Unix;
use authmesh::{AuthMesh, KeyRing};
use serde::{Deserialize, Serialize};
use tokio_util::sync::CancellationToken;

use crate::config::Config;

/// Short, because a node may be replaced right after a revocation.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
const BLIND_POLL_INTERVAL: Duration = Duration::from_secs(1);
const RETRY_DELAY: Duration = Duration::from_secs(60);
/// No revocation lives longer, so older notes are useless.
const MAX_NOTE_AGE: Duration = Duration::from_secs(9 * 24 * 3600);
/// Enough for the maximum number of servers that can be configured.
const MAX_NOTE_BYTES: u64 = 64 * 1024;

/// If a note shows that the cluster has revocations, returns the message that explains why the node waits for them.
pub(super) fn wait_reason(config: &Config, note: &RedisNote) -> Option<String> {
    let has_snapshot = config.marks.snapshot.as_ref().is_some_and(|path| path.exists());
    // With `cluster.existing`, the operator has stated whether the cluster has revocations to wait for.
    if has_snapshot || config.cluster.existing.is_some() {
        return None;
    }
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let servers = note.servers_with_revocations(now.as_secs())?;
    Some(format!(
        "{} records that this cluster has revocations in Redis at {servers}, so this node waits until it has loaded \
         them: see \"Moving to another Redis\" in docs/run/procedures.md. To start without these revocations, \
         set cluster.existing = false",
        note.path.display()
    ))
}

/// The path of a cluster's note, and the content that this node would write.
#[derive(Debug, Clone)]
pub(crate) struct RedisNote {
    path: PathBuf,
    content: NoteContent,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct NoteContent {
    cluster: String,
    /// The prefix of the cluster's keys in Redis.
    prefix: String,
    /// Hosts with their ports.
    servers: Vec<String>,
    /// When the last revocation expires.
    until: Unix,
}

impl RedisNote {
    /// Returns `None` if the node has no key ring, or if there is no directory for the note.
    pub(crate) fn new(config: &Config, ring: Option<&KeyRing>) -> Option<Self> {
        Self::in_folder(config, ring, &state_dir(|name| std::env::var_os(name))?)
    }

    fn in_folder(config: &Config, ring: Option<&KeyRing>, folder: &Path) -> Option<Self> {
        let redis = config.redis.as_ref();
        // The ring's naming key, from which names in Redis are derived, never rotates. Its ID identifies the cluster.
        let path = folder.join(format!("redis-{}.json", ring?.naming_id()));
        let content = NoteContent {
            cluster: config.cluster.name.clone(),
            prefix: redis.map(|redis| redis.prefix.clone()).unwrap_or_default(),
            servers: redis
                .iter()
                .flat_map(|redis| &redis.url)
                .map(|url| host_and_port(url))
                .collect(),
            until: 0,
        };
        Some(Self { path, content })
    }

    /// Returns the servers in the note, unless all their revocations have expired.
    fn servers_with_revocations(&self, now: Unix) -> Option<String> {
        let note = self.read().filter(|note| note.until > now)?;
        Some(note.servers.join(", "))
    }

    /// Ignores a note that belongs to another cluster. A node without Redis has no prefix to compare.
    fn read(&self) -> Option<NoteContent> {
        let mut text = Vec::new();
        File::open(&self.path)
            .and_then(|file| file.take(MAX_NOTE_BYTES).read_to_end(&mut text))
            .ok()?;
        let note: NoteContent = serde_json::from_slice(&text).ok()?;
        let has_no_redis = self.content.servers.is_empty();
        (note.cluster == self.content.cluster && (has_no_redis || note.prefix == self.content.prefix)).then_some(note)
    }

    /// Rewrites the note whenever the revocations change, until `stop` is cancelled.
    pub(super) async fn keep_updated(self, mesh: AuthMesh, stop: CancellationToken) {
        let mut written_revision = None;
        let mut delay = POLL_INTERVAL;
        while stop.run_until_cancelled(tokio::time::sleep(delay)).await.is_some() {
            delay = POLL_INTERVAL;
            // A counter that rises whenever the revocation table changes.
            let revision = mesh.revocations_revision();
            if written_revision == Some(revision) {
                continue;
            }
            // A blind node does not know which revocations this Redis holds.
            if !mesh.health().coherent {
                delay = BLIND_POLL_INTERVAL;
                continue;
            }
            // All revocations of a cluster have the same lifetime, so the newest ones expire last.
            let last_expiry = mesh.newest_marks(100).iter().map(|mark| mark.expires).max();
            let note = self.clone();
            match tokio::task::spawn_blocking(move || note.write(last_expiry)).await {
                Ok(Ok(())) => written_revision = Some(revision),
                Ok(Err(error)) => {
                    tracing::debug!(
                        target: "authmesh::serve::former_redis",
                        path = %self.path.display(), %error,
                        "could not record which Redis holds this node's revocations"
                    );
                    delay = RETRY_DELAY;
                }
                Err(_) => return,
            }
        }
    }

    /// `last_expiry` is `None` if there are no revocations.
    fn write(&self, last_expiry: Option<Unix>) -> io::Result<()> {
        let Some(last_expiry) = last_expiry else {
            // Keep a note about other servers, which may still hold revocations.
            return match self.read() {
                Some(note) if note.servers == self.content.servers => fs::remove_file(&self.path),
                _ => Ok(()),
            };
        };
        if let Some(folder) = self.path.parent() {
            fs::DirBuilder::new().recursive(true).mode(0o700).create(folder)?;
            remove_old_notes(folder)?;
        }
        let note = NoteContent {
            until: last_expiry,
            ..self.content.clone()
        };
        // Other nodes on this machine may write the same file.
        let (json, suffix) = (serde_json::to_vec(&note)?, format!(".{}.new", std::process::id()));
        authmesh::replace_file(&self.path, &suffix, 0o600, |mut file| file.write_all(&json))
    }
}

fn remove_old_notes(folder: &Path) -> io::Result<()> {
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        let is_note = entry.file_name().to_string_lossy().starts_with("redis-");
        let age = entry
            .metadata()
            .and_then(|metadata| metadata.modified())
            .map(|at| at.elapsed().unwrap_or_default());
        if is_note && age.is_ok_and(|age| age > MAX_NOTE_AGE) {
            // Another node may have removed the file already.
            let _ = fs::remove_file(entry.path());
        }
    }
    Ok(())
}

/// The user's state directory, as defined by the XDG Base Directory Specification.
fn state_dir(get_env: impl Fn(&str) -> Option<OsString>) -> Option<PathBuf> {
    let absolute_path = |name| get_env(name).map(PathBuf::from).filter(|path| path.is_absolute());
    let state = absolute_path("XDG_STATE_HOME").or_else(|| absolute_path("HOME").map(|home| home.join(".local/state")));
    state.map(|state| state.join("authmesh"))
}

fn host_and_port(url: &str) -> String {
    let rest = url.split_once("://").map_or(url, |(_, rest)| rest);
    let server = rest.split('/').next().unwrap_or(rest).to_ascii_lowercase();
    let has_port = server.rsplit_once(':').is_some_and(|(_, port)| !port.contains(']'));
    if has_port { server } else { format!("{server}:6379") }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::tests::clustered_config_with as config;

    const NOW: Unix = 1_800_000_000;

    fn former(folder: &Path, ring: u8, more: &[(&str, &str)]) -> Option<RedisNote> {
        let ring = KeyRing::new([ring; 32], [[99; 32]]).unwrap();
        RedisNote::in_folder(&config(more), Some(&ring), folder)
    }

    /// The note of a node with the first key ring and these Redis servers.
    fn note(folder: &Path, url: &str) -> RedisNote {
        former(folder, 1, &[("REDIS_URL", url)]).unwrap()
    }

    #[test]
    fn the_next_node_is_told_where_the_revocations_are() {
        let folder = tempfile::tempdir().unwrap();
        let at = |url: &str, more: &[(&str, &str)]| {
            let url = [("REDIS_URL", url)];
            former(folder.path(), 1, &[&url, more].concat())
                .unwrap()
                .servers_with_revocations(NOW)
        };
        let first = note(folder.path(), "redis://Old.example.com,redis://two.example.com:7000");
        assert_eq!(at("redis://new.example.com", &[]), None, "there is no note");
        first.write(Some(NOW + 10)).unwrap();

        let former_servers = Some("old.example.com:6379, two.example.com:7000".to_owned());
        for moved in [
            "redis://new.example.com",
            "redis://old.example.com:6380",
            "redis://[::1]",
            "rediss://old.example.com:6379/0",
            "",
        ] {
            assert_eq!(at(moved, &[]), former_servers, "{moved}");
        }
        for other in [("CLUSTER_NAME", "other"), ("REDIS_PREFIX", "other")] {
            assert_eq!(
                at("redis://new.example.com", &[other]),
                None,
                "{other:?} is another cluster"
            );
        }
        assert_eq!(
            former(folder.path(), 2, &[("REDIS_URL", "redis://new.example.com")])
                .unwrap()
                .servers_with_revocations(NOW),
            None,
            "another key ring is another cluster"
        );
        let later = note(folder.path(), "redis://new.example.com");
        assert_eq!(
            later.servers_with_revocations(NOW + 10),
            None,
            "every revocation has ended"
        );
    }

    #[test]
    fn a_note_ends_with_the_revocations_of_its_servers() {
        let folder = tempfile::tempdir().unwrap();
        let old = note(folder.path(), "redis://old.example.com");
        let new = note(folder.path(), "redis://new.example.com");
        old.write(Some(NOW + 10)).unwrap();
        new.write(None).unwrap();
        assert!(
            new.servers_with_revocations(NOW).is_some(),
            "the new server has no revocations to speak of"
        );
        old.write(None).unwrap();
        assert_eq!(new.servers_with_revocations(NOW), None);
        old.write(None).unwrap();
    }

    #[test]
    fn a_damaged_or_forgotten_note_is_no_obstacle() {
        let folder = tempfile::tempdir().unwrap();
        let node = note(folder.path(), "redis://new.example.com");
        fs::write(&node.path, "{\"cluster\":").unwrap();
        assert_eq!(node.servers_with_revocations(NOW), None);
        let forgotten = folder.path().join("redis-0123456789abcdef.json");
        fs::write(&forgotten, "{}").unwrap();
        let long_ago = SystemTime::now() - MAX_NOTE_AGE - Duration::from_secs(1);
        File::open(&forgotten).unwrap().set_modified(long_ago).unwrap();
        node.write(Some(NOW + 10)).unwrap();
        assert!(!forgotten.exists() && node.path.exists());
    }

    #[test]
    fn a_snapshot_or_the_operator_overrules_a_note() {
        let folder = tempfile::tempdir().unwrap();
        let node = note(folder.path(), "redis://old.example.com");
        node.write(Some(Unix::MAX)).unwrap();
        let marks = folder.path().join("marks");
        let on_disk = [("MARKS_SNAPSHOT", marks.to_str().unwrap())];
        assert!(wait_reason(&config(&on_disk), &node).is_some(), "the snapshot is new");
        fs::write(&marks, "").unwrap();
        assert_eq!(wait_reason(&config(&on_disk), &node), None);
        assert_eq!(wait_reason(&config(&[("CLUSTER_EXISTING", "false")]), &node), None);
    }

    #[test]
    fn notes_are_where_programs_keep_their_state() {
        let at = |set: &[(&str, &str)]| {
            let found = state_dir(|name| {
                set.iter()
                    .find(|(known, _)| *known == name)
                    .map(|(_, value)| value.into())
            });
            found.map(|path| path.display().to_string())
        };
        assert_eq!(at(&[("HOME", "/srv/ann")]).unwrap(), "/srv/ann/.local/state/authmesh");
        assert_eq!(
            at(&[("HOME", "/srv/ann"), ("XDG_STATE_HOME", "/state")]).unwrap(),
            "/state/authmesh"
        );
        assert_eq!(at(&[("HOME", ""), ("XDG_STATE_HOME", "state")]), None);
    }
}
