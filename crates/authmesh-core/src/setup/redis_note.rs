//! Detects that a node is starting without the revocations that it had in Redis.
//!
//! If Redis is empty or unreachable, a cluster that has moved or lost its data looks like a new cluster. While there
//! are revocations, a node therefore keeps a note on disk with some of them, and with the Redis servers that hold them.
//! A node whose operator has given it a snapshot needs no note, because the snapshot contains the revocations.

use std::ffi::OsString;
use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use authmesh_proto::crypto::KeyRing;
use authmesh_proto::node::RevocationSummary;
use authmesh_proto::revocations::Sample;
use authmesh_proto::statement::RevocationKey;
use authmesh_proto::time::Unix;
use serde::{Deserialize, Serialize};

use crate::base::atomic_file::replace_file;
use crate::cluster::node::Node;

/// Short, because a node may be replaced right after a revocation.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// For conditions that last as long as a Redis outage.
const OUTAGE_POLL_INTERVAL: Duration = Duration::from_secs(1);
const RETRY_DELAY: Duration = Duration::from_secs(60);
/// No revocation lives longer, so older notes are useless.
const MAX_NOTE_AGE: Duration = Duration::from_secs(9 * 24 * 3600);
/// Enough for the maximum number of servers that can be configured, and a sample of each channel.
const MAX_NOTE_BYTES: u64 = 64 * 1024;

#[derive(Debug, Clone)]
pub struct NoteSettings {
    /// From [`user_state_dir`].
    pub folder: PathBuf,
    /// Without credentials. Empty if the node has no Redis.
    pub urls: Vec<String>,
    pub prefix: String,
    /// `cluster.existing`.
    pub existing: Option<bool>,
}

/// The path of a cluster's note, and the content that this node would write.
#[derive(Debug, Clone)]
pub(crate) struct RedisNote {
    path: PathBuf,
    content: NoteContent,
    /// The operator has chosen to start without earlier revocations (`cluster.existing = false`).
    is_overruled: bool,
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
    /// Absent in the notes of older versions, which also ignore it.
    #[serde(default)]
    samples: Vec<StoredSample>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct StoredSample {
    /// The revocation's field in Redis, in hex. It is a keyed hash, and reveals no user's ID.
    key: String,
    expires: Unix,
}

impl StoredSample {
    fn new(sample: &Sample) -> Self {
        Self {
            key: hex::encode(sample.key.field()),
            expires: sample.expires,
        }
    }

    fn parse(&self) -> Option<Sample> {
        let mut field = [0; 33];
        hex::decode_to_slice(&self.key, &mut field).ok()?;
        Some(Sample {
            key: RevocationKey::from_field(&field)?,
            expires: self.expires,
        })
    }
}

impl RedisNote {
    pub(crate) fn new(settings: NoteSettings, cluster: &str, ring: &KeyRing) -> Self {
        Self {
            // The ring's naming key never rotates. Its ID identifies the cluster.
            path: settings.folder.join(format!("redis-{}.json", ring.naming_id())),
            content: NoteContent {
                cluster: cluster.to_owned(),
                prefix: settings.prefix,
                servers: settings.urls.iter().map(|url| host_and_port(url)).collect(),
                until: 0,
                samples: Vec::new(),
            },
            is_overruled: settings.existing == Some(false),
        }
    }

    /// The revocations that a starting node must wait for, and the message that explains the wait. The node decides
    /// whether they have expired, because it can compare its clock with that of Redis.
    pub(crate) fn awaited_revocations(&self, snapshot: Option<&Path>) -> Option<(RevocationSummary, String)> {
        let has_snapshot = snapshot.is_some_and(Path::exists);
        if has_snapshot || self.is_overruled {
            return None;
        }
        let note = self.read()?;
        let summary = RevocationSummary {
            until: note.until,
            samples: note.samples.iter().filter_map(StoredSample::parse).collect(),
        };
        let cause = format!(
            "{} records that this cluster has revocations in Redis at {}, so this node waits until it has loaded them \
             or they have expired: see \"Moving to another Redis\" in docs/run/procedures.md. To start without these \
             revocations, set cluster.existing = false",
            self.path.display(),
            note.servers.join(", ")
        );
        Some((summary, cause))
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

    /// Rewrites the note whenever the revocations change, until the node shuts down.
    pub(crate) async fn keep_updated(self, node: Arc<Node>) {
        let stop = &node.tasks.shutdown;
        let mut attempted_revision = None;
        let mut written_revision = None;
        let mut delay = POLL_INTERVAL;

        while stop.run_until_cancelled(tokio::time::sleep(delay)).await.is_some() {
            delay = POLL_INTERVAL;
            // A counter that rises whenever the revocation table changes.
            let revision = node.revocations().revision();
            if written_revision == Some(revision) {
                continue;
            }
            // A blind node does not know which revocations this Redis holds.
            if !node.coherence().is_coherent() {
                delay = OUTAGE_POLL_INTERVAL;
                continue;
            }

            let note = self.clone();
            let node = Arc::clone(&node);
            let write = move || {
                let (summary, is_final) = node.revocation_summary();
                note.write(&summary).map(|()| is_final)
            };
            let is_retry = attempted_revision.replace(revision) == Some(revision);
            match tokio::task::spawn_blocking(write).await {
                Ok(Ok(true)) => written_revision = Some(revision),
                Ok(Ok(false)) if is_retry => delay = OUTAGE_POLL_INTERVAL,
                Ok(Ok(false)) => {}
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

    fn write(&self, summary: &RevocationSummary) -> io::Result<()> {
        if summary.until == 0 {
            // Keep a note about other servers, which may still hold revocations, unless the operator has given those
            // up. The next start would wait for them again.
            return match self.read() {
                Some(note) if self.is_overruled || note.servers == self.content.servers => fs::remove_file(&self.path),
                _ => Ok(()),
            };
        }
        if let Some(folder) = self.path.parent() {
            let mut builder = fs::DirBuilder::new();
            #[cfg(unix)]
            std::os::unix::fs::DirBuilderExt::mode(&mut builder, 0o700);
            builder.recursive(true).create(folder)?;
            remove_old_notes(folder)?;
        }
        let note = NoteContent {
            until: summary.until,
            samples: summary.samples.iter().map(StoredSample::new).collect(),
            ..self.content.clone()
        };
        // Other nodes on this machine may write the same file.
        let json = serde_json::to_vec(&note)?;
        let suffix = format!(".{}.new", std::process::id());
        replace_file(&self.path, &suffix, 0o600, |mut file| file.write_all(&json))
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
pub fn user_state_dir(get_env: impl Fn(&str) -> Option<OsString>) -> Option<PathBuf> {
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
#[cfg(unix)]
mod tests {
    use std::time::SystemTime;

    use authmesh_proto::ident::{CHANNELS, ScopeId};
    use authmesh_proto::statement::Condition;

    use super::*;

    const UNTIL: Unix = 1_800_000_000;

    fn former(folder: &Path, ring: u8, more: &[(&str, &str)]) -> RedisNote {
        let ring = KeyRing::new([ring; 32], [[99; 32]]).unwrap();
        let get = |wanted: &str| more.iter().find(|(name, _)| *name == wanted).map(|(_, value)| *value);
        let settings = NoteSettings {
            folder: folder.to_owned(),
            urls: crate::base::text::list(get("REDIS_URL").unwrap()),
            prefix: get("REDIS_PREFIX").unwrap_or("authmesh").to_owned(),
            existing: get("CLUSTER_EXISTING").map(|value| value == "true"),
        };
        RedisNote::new(settings, get("CLUSTER_NAME").unwrap_or("authmesh"), &ring)
    }

    /// The note of a node with the first key ring and these Redis servers.
    fn note(folder: &Path, url: &str) -> RedisNote {
        former(folder, 1, &[("REDIS_URL", url)])
    }

    /// The largest summary: a sample of each channel.
    fn summary() -> RevocationSummary {
        let sample = |n: usize| Sample {
            key: RevocationKey {
                scope: ScopeId([n as u8; 16]),
                condition: Condition::Except(ScopeId([7; 16])),
            },
            expires: UNTIL,
        };
        RevocationSummary {
            until: UNTIL,
            samples: (0..CHANNELS).map(sample).collect(),
        }
    }

    fn awaited(note: &RedisNote) -> Option<RevocationSummary> {
        note.awaited_revocations(None).map(|(summary, _)| summary)
    }

    #[test]
    fn note_records_the_revocations_and_their_servers_for_the_next_start() {
        let folder = tempfile::tempdir().unwrap();
        let first = note(folder.path(), "redis://Old.example.com,redis://two.example.com:7000");
        assert_eq!(awaited(&first), None, "there is no note");
        first.write(&summary()).unwrap();

        for moved in [
            "redis://new.example.com",
            "redis://old.example.com:6380",
            "redis://[::1]",
            "rediss://old.example.com:6379/0",
            "",
        ] {
            let (read, cause) = note(folder.path(), moved).awaited_revocations(None).unwrap();
            assert_eq!(read, summary(), "{moved}");
            assert!(cause.contains("old.example.com:6379, two.example.com:7000"), "{cause}");
        }
        let url = ("REDIS_URL", "redis://new.example.com");
        for other in [("CLUSTER_NAME", "other"), ("REDIS_PREFIX", "other")] {
            let node = former(folder.path(), 1, &[url, other]);
            assert_eq!(awaited(&node), None, "{other:?} is another cluster");
        }
        let node = former(folder.path(), 2, &[url]);
        assert_eq!(awaited(&node), None, "another key ring is another cluster");
    }

    #[test]
    fn the_previous_version_and_this_one_read_each_others_notes() {
        #[derive(Serialize, Deserialize)]
        struct PreviousContent {
            cluster: String,
            prefix: String,
            servers: Vec<String>,
            until: Unix,
        }
        let folder = tempfile::tempdir().unwrap();
        let node = note(folder.path(), "redis://old.example.com");
        node.write(&summary()).unwrap();
        let previous: PreviousContent = serde_json::from_slice(&fs::read(&node.path).unwrap()).unwrap();
        fs::write(&node.path, serde_json::to_vec(&previous).unwrap()).unwrap();
        let read = awaited(&node).unwrap();
        assert_eq!((read.until, read.samples.len()), (UNTIL, 0));
    }

    #[test]
    fn note_expires_with_the_revocations_of_its_servers() {
        let folder = tempfile::tempdir().unwrap();
        let old = note(folder.path(), "redis://old.example.com");
        let new = note(folder.path(), "redis://new.example.com");
        let no_revocations = RevocationSummary::default();
        old.write(&summary()).unwrap();
        new.write(&no_revocations).unwrap();
        assert!(awaited(&new).is_some(), "the old server may still have them");
        old.write(&no_revocations).unwrap();
        assert_eq!(awaited(&new), None);
        old.write(&no_revocations).unwrap();
    }

    #[test]
    fn damaged_or_old_note_does_not_block_the_start() {
        let folder = tempfile::tempdir().unwrap();
        let node = note(folder.path(), "redis://new.example.com");
        fs::write(&node.path, "{\"cluster\":").unwrap();
        assert_eq!(awaited(&node), None);
        let forgotten = folder.path().join("redis-0123456789abcdef.json");
        fs::write(&forgotten, "{}").unwrap();
        let long_ago = SystemTime::now() - MAX_NOTE_AGE - Duration::from_secs(1);
        File::open(&forgotten).unwrap().set_modified(long_ago).unwrap();
        node.write(&summary()).unwrap();
        assert!(!forgotten.exists());
        assert!(node.path.exists());
    }

    #[test]
    fn a_snapshot_or_the_operator_overrules_a_note() {
        let folder = tempfile::tempdir().unwrap();
        let node = note(folder.path(), "redis://old.example.com");
        node.write(&summary()).unwrap();
        let revocations = folder.path().join("marks");
        let on_disk = Some(revocations.as_path());
        assert!(node.awaited_revocations(on_disk).is_some(), "the snapshot is new");
        fs::write(&revocations, "").unwrap();
        assert_eq!(node.awaited_revocations(on_disk), None);

        let moved = |existing| {
            let settings = [("REDIS_URL", "redis://new.example.com"), ("CLUSTER_EXISTING", existing)];
            former(folder.path(), 1, &settings)
        };
        assert_eq!(
            (awaited(&moved("true")), awaited(&moved("false"))),
            (Some(summary()), None)
        );
        moved("false").write(&RevocationSummary::default()).unwrap();
        assert_eq!(awaited(&moved("true")), None, "the revocations were given up");
    }

    #[test]
    fn notes_are_in_the_xdg_state_directory() {
        let at = |set: &[(&str, &str)]| {
            let found = user_state_dir(|name| {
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
