//! The progress file, which lets `authmesh revoke --from` resume after an interruption.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::fs::{self, File};
use std::io::{self, ErrorKind, Write as _};
use std::path::{Path, PathBuf};

use authmesh_core::internal::sign_out::{Effect, EffectStatus};
use authmesh_core::jose::json::deserialize;
use aws_lc_rs::digest::{Context, SHA256};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde::{Deserialize, Serialize};

use super::list::ListEntry;
use crate::cli::common::io::{Failure, read_up_to};
use crate::cli::common::text::{path_name, sanitize};

/// Size limit for reading the file, which contains only numbers, node names and the node's messages. The indexes of a
/// million entries for which the provider failed take 7 MB.
const MAX_BYTES: u64 = 16 << 20;

/// The progress and the totals of a list, across all runs of the command.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Journal {
    /// A hash of the list's IDs, their kind (such as `subject`) and the issuer. It detects a changed list.
    list: String,
    /// Index of the next entry to revoke.
    #[serde(rename = "finished")]
    pub(super) next_index: usize,
    /// Number of committed revocations.
    pub(super) committed: u64,
    /// Number of revocations that are known to be in effect on all nodes.
    pub(super) everywhere: u64,
    /// Members that did not confirm every revocation.
    pub(super) missing: BTreeSet<String>,
    /// The entries that the node has rejected.
    pub(super) failed: Vec<EntryProblem>,
    /// Number of revocations that probably match no token.
    #[serde(default, rename = "doubtful")]
    pub(super) id_warnings: u64,
    /// Whether the node can also terminate the users' sessions at the identity provider.
    #[serde(default, rename = "provider")]
    pub(super) has_provider: bool,
    /// Index of the next entry whose sessions to terminate at the provider.
    #[serde(default, rename = "ended")]
    pub(super) next_provider_index: usize,
    /// Number of entries that the provider did not find.
    #[serde(default, rename = "unknown")]
    pub(super) unknown_users: usize,
    /// The indexes of the entries for which the provider's last call failed, by reason.
    #[serde(default)]
    pub(super) provider_failures: BTreeMap<String, BTreeSet<usize>>,
    /// The entries of `provider_failures` before this index have had their second attempt.
    #[serde(default)]
    pub(super) next_retry_index: usize,
    #[serde(default, rename = "first_doubt")]
    pub(super) first_id_warning: Option<EntryProblem>,
    /// The warnings and failures in the receipts.
    #[serde(default)]
    pub(super) effects: Vec<EffectCount>,
    /// Whether any of `effects` has kept a sign-out from succeeding.
    #[serde(default)]
    pub(super) has_unsuccessful: bool,
    /// The issuer that the node reported. A resumed run needs it to check that the earlier revocations still exist.
    #[serde(default)]
    pub(super) issuer: Option<String>,
}

/// An entry that the node has rejected or warned about.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct EntryProblem {
    /// The entry's index, which does not change if a comment is added to the list. Absent in older progress files.
    #[serde(default)]
    pub(super) index: Option<usize>,
    #[serde(flatten)]
    pub(super) problem: LineProblem,
}

impl EntryProblem {
    pub(super) fn new(entries: &[ListEntry], index: usize, reason: String) -> Self {
        let line = entries[index].line;
        Self {
            index: Some(index),
            problem: LineProblem { line, reason },
        }
    }

    /// Updates the line number, which changes if comments are added to the list, and fills in a missing index.
    fn relocate(&mut self, entries: &[ListEntry]) {
        let line = self.problem.line;
        self.index = self
            .index
            .or_else(|| entries.iter().position(|entry| entry.line == line));
        if let Some(entry) = self.index.and_then(|index| entries.get(index)) {
            self.problem.line = entry.line;
        }
    }
}

/// The entries whose receipts have an effect with this name and status.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct EffectCount {
    pub(super) name: String,
    pub(super) status: EffectStatus,
    pub(super) count: usize,
    /// The first of the entries, with the text of its effect.
    pub(super) first: EntryProblem,
    /// The index of the last of the entries, so that an entry with several receipts (one per issuer) counts once.
    last_index: usize,
}

/// A line of the list that failed or caused a warning.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct LineProblem {
    pub(super) line: usize,
    pub(super) reason: String,
}

/// Returns `LIST.progress`, or `None` if the list is not a regular file.
pub(super) fn default_path(list: &Path) -> Option<PathBuf> {
    let is_regular = fs::metadata(list).is_ok_and(|file| file.is_file());
    let mut name = OsString::from(list);
    name.push(".progress");
    is_regular.then(|| name.into())
}

impl Journal {
    pub(super) fn new(id_kind: &str, issuer: Option<&str>, entries: &[ListEntry]) -> Self {
        let mut hash = Context::new(&SHA256);
        let values = entries.iter().map(|entry| entry.value.as_str());
        for text in [id_kind, issuer.unwrap_or_default()].into_iter().chain(values) {
            hash.update(&(text.len() as u64).to_be_bytes());
            hash.update(text.as_bytes());
        }
        Self {
            list: URL_SAFE_NO_PAD.encode(hash.finish()),
            ..Self::default()
        }
    }

    pub(super) fn is_rejected(&self, index: usize) -> bool {
        self.failed.iter().any(|rejection| rejection.index == Some(index))
    }

    pub(super) fn provider_failure_count(&self) -> usize {
        self.provider_failures.values().map(BTreeSet::len).sum()
    }

    /// The next entries that get a second attempt at the provider: at least `count` of them, if there are as many.
    pub(super) fn next_retries(&self, count: usize) -> BTreeSet<usize> {
        self.provider_failures
            .values()
            .flat_map(|indexes| indexes.range(self.next_retry_index..).take(count))
            .copied()
            .collect()
    }

    /// Replaces the result of an earlier attempt.
    pub(super) fn set_provider_failure(&mut self, index: usize, reason: Option<String>) {
        self.provider_failures.retain(|_, indexes| {
            indexes.remove(&index);
            !indexes.is_empty()
        });
        if let Some(reason) = reason {
            self.provider_failures.entry(reason).or_default().insert(index);
        }
    }

    pub(super) fn count_effect(&mut self, entries: &[ListEntry], index: usize, effect: Effect) {
        let known = self
            .effects
            .iter_mut()
            .find(|known| known.name == effect.name && known.status == effect.status);
        match known {
            // Both passes over the list can report the same failure.
            Some(known) if known.status == EffectStatus::Failed && index <= known.last_index => {}
            Some(known) => {
                known.count += usize::from(known.last_index != index);
                known.last_index = index;
            }
            None => self.effects.push(EffectCount {
                name: effect.name.to_owned(),
                status: effect.status,
                count: 1,
                first: EntryProblem::new(entries, index, effect.text),
                last_index: index,
            }),
        }
    }

    /// Returns the saved progress, or `self` if there is none.
    pub(super) fn resume(self, path: &Path, entries: &[ListEntry]) -> Result<Self, Failure> {
        let name = path_name(path);
        let bytes = match File::open(path).and_then(|file| read_up_to(file, MAX_BYTES)) {
            Ok(bytes) => bytes,
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(self),
            Err(error) => {
                let error = sanitize(&error.to_string());
                return Err(Failure::new(format!("cannot read the progress file {name}: {error}")));
            }
        };
        let mut saved_journal: Self = deserialize(&bytes).map_err(|_| {
            Failure::new(format!(
                "{name} is not a progress file. Choose another file with --progress"
            ))
        })?;

        if saved_journal.next_index == 0 {
            return Ok(self);
        }
        if saved_journal.list != self.list || saved_journal.next_index > entries.len() {
            return Err(Failure::new(format!(
                "the list has changed since {} of its values were revoked, or --as or the issuer is different. Rerun \
                 with the original list and options, or delete {name} to start from the beginning. Revoking a value \
                 twice is safe",
                saved_journal.next_index
            )));
        }

        for indexes in saved_journal.provider_failures.values_mut() {
            indexes.retain(|index| *index < entries.len());
        }
        let firsts = saved_journal.effects.iter_mut().map(|effect| &mut effect.first);
        let problems = saved_journal
            .failed
            .iter_mut()
            .chain(&mut saved_journal.first_id_warning);
        problems.chain(firsts).for_each(|problem| problem.relocate(entries));
        Ok(saved_journal)
    }

    /// Replaces the file atomically, so that it survives a power failure.
    pub(super) fn save(&self, path: &Path) -> Result<(), Failure> {
        self.write(path).map_err(|error| {
            Failure::new(format!(
                "cannot write the progress to {}: {}. Choose another file with --progress",
                path_name(path),
                sanitize(&error.to_string())
            ))
        })
    }

    fn write(&self, path: &Path) -> io::Result<()> {
        let json = serde_json::to_vec(self)?;
        authmesh_core::internal::replace_file(path, ".tmp", 0o600, |mut file| file.write_all(&json))
    }
}
