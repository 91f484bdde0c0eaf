//! Reproducible archives, whose bytes depend only on their content and one timestamp.

use std::collections::BTreeMap;
use std::io::Write as _;

use flate2::{Compression, GzBuilder};
use tar::{Builder, EntryType, Header};

use crate::Result;

/// Files and folders by path, without a leading slash. Parent folders are added automatically.
#[derive(Debug, Default, Clone)]
pub(crate) struct Tree(BTreeMap<String, Entry>);

#[derive(Debug, Clone)]
struct Entry {
    /// `None` for a folder.
    content: Option<Vec<u8>>,
    mode: u32,
    /// The user ID, which is also the group ID.
    owner: u64,
}

impl Tree {
    pub(crate) fn add_file(&mut self, path: &str, content: &[u8]) {
        self.add(path, Some(content.to_owned()), 0o644, 0);
    }

    pub(crate) fn add_executable(&mut self, path: &str, content: &[u8]) {
        self.add(path, Some(content.to_owned()), 0o755, 0);
    }

    pub(crate) fn add_folder(&mut self, path: &str, mode: u32, owner: u64) {
        self.add(path, None, mode, owner);
    }

    fn add(&mut self, path: &str, content: Option<Vec<u8>>, mode: u32, owner: u64) {
        for (end, _) in path.match_indices('/') {
            self.0.entry(path[..end].to_owned()).or_insert(Entry {
                content: None,
                mode: 0o755,
                owner: 0,
            });
        }
        self.0.insert(path.to_owned(), Entry { content, mode, owner });
    }

    /// The archive, with `timestamp` (seconds since 1970) as the time of every entry.
    pub(crate) fn tar(&self, timestamp: u64) -> Result<Vec<u8>> {
        let mut archive = Builder::new(Vec::new());
        for (path, entry) in &self.0 {
            let mut header = Header::new_gnu();
            let (entry_type, path) = match entry.content {
                Some(_) => (EntryType::Regular, path.clone()),
                None => (EntryType::Directory, format!("{path}/")),
            };
            header.set_entry_type(entry_type);
            header.set_mode(entry.mode);
            header.set_uid(entry.owner);
            header.set_gid(entry.owner);
            header.set_mtime(timestamp);
            let content = entry.content.as_deref().unwrap_or_default();
            header.set_size(content.len() as u64);
            archive.append_data(&mut header, path, content)?;
        }
        Ok(archive.into_inner()?)
    }

    pub(crate) fn tar_gz(&self, timestamp: u64) -> Result<Vec<u8>> {
        gzip(&self.tar(timestamp)?)
    }
}

/// Compresses without a file name or timestamp in the header.
pub(crate) fn gzip(bytes: &[u8]) -> Result<Vec<u8>> {
    let mut writer = GzBuilder::new().mtime(0).write(Vec::new(), Compression::default());
    writer.write_all(bytes)?;
    Ok(writer.finish()?)
}
