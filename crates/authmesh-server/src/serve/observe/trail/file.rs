//! The append-only file of the audit trail. logrotate may move or truncate it.

use std::fs::{File, Metadata, OpenOptions};
use std::io;
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::mpsc;
use std::thread;
use std::time::Duration;

use serde_json::json;

use crate::output::{self, Appender, Destination, DropCounts, LineKind, LineQueue};

/// Opening a pipe without a reader, or a file on an unreachable network disk, blocks forever.
const OPEN_TIMEOUT: Duration = Duration::from_secs(3);

/// Appends lines in a separate thread. Lines that cannot be written go to standard error.
#[derive(Debug)]
pub(super) struct LogFile {
    pub(super) lines: LineQueue,
}

impl LogFile {
    /// `node` is the node's name, for notices about missing lines. `stderr_has_copy` says that the caller also writes
    /// every line to standard error, so lines that fail here need not be repeated there.
    pub(super) fn open(path: &Path, node: &str, stderr_has_copy: bool) -> io::Result<Self> {
        let lines = LineQueue::default();
        let mut writer = FileWriter {
            path: path.to_owned(),
            node: node.to_owned(),
            stderr_has_copy,
            file: None,
        };
        let (sender, receiver) = mpsc::channel();
        let queue = lines.clone();
        thread::Builder::new().name("audit".into()).spawn(move || {
            // After the timeout the receiver is gone, and the first write tries to open the file again.
            let _ = sender.send(writer.file().map(drop));
            queue.write_to(writer)
        })?;
        match receiver.recv_timeout(OPEN_TIMEOUT) {
            Ok(result) => result?,
            Err(_) => output::print_message(format_args!(
                "audit.file {} cannot be opened yet: it may be a pipe without a reader, or its disk may be \
                 unresponsive. Audit lines are queued in the meantime",
                path.display()
            )),
        }
        output::register_queue(lines.clone());
        Ok(Self { lines })
    }

    /// Queues a line, which must end with a line break. Returns `false` if the queue is full.
    pub(super) fn append(&self, line: &str) -> bool {
        self.lines.push(LineKind::Audit, line.as_bytes())
    }
}

/// Creates a new file if the current one was moved away.
#[derive(Debug)]
struct FileWriter {
    path: PathBuf,
    node: String,
    stderr_has_copy: bool,
    file: Option<Appender<File>>,
}

impl FileWriter {
    /// Returns the file that is currently at the path, and reopens it if necessary.
    fn file(&mut self) -> io::Result<&mut Appender<File>> {
        let is_current =
            |file: &Appender<File>| file.get().metadata().is_ok_and(|meta| is_same_file(&meta, &self.path));
        let file = match self.file.take().filter(is_current) {
            Some(file) => file,
            None => Appender::new(open(&self.path)?),
        };
        Ok(self.file.insert(file))
    }
}

impl Destination for FileWriter {
    fn write(&mut self, line: &[u8]) -> io::Result<()> {
        self.file()?.append(line)
    }

    /// The line that marks a gap in the file, where lines were dropped.
    fn notice(&self, drop_counts: DropCounts) -> String {
        let line = json!({
            "time": output::time(),
            "kind": "audit",
            "level": "WARN",
            "node": self.node,
            "what": "audit lines are missing here: look for them in standard error",
            "lines": drop_counts.audit,
        });
        format!("{line}\n")
    }

    fn failed(&mut self, kind: LineKind, line: &[u8]) {
        if !self.stderr_has_copy {
            output::write(kind, line);
        }
    }
}

fn open(path: &Path) -> io::Result<File> {
    OpenOptions::new().create(true).append(true).mode(0o640).open(path)
}

fn is_same_file(open_file: &Metadata, path: &Path) -> bool {
    std::fs::metadata(path).is_ok_and(|file| (open_file.dev(), open_file.ino()) == (file.dev(), file.ino()))
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn no_line_is_lost_when_logrotate_moves_or_truncates_the_file() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("audit.jsonl");
        let moved = folder.path().join("audit.jsonl.1");
        let file = LogFile::open(&path, "n1", true).unwrap();
        let append = |line| {
            assert!(file.append(line));
            assert!(file.lines.finish(Duration::MAX));
        };
        append("one\n");
        std::fs::rename(&path, &moved).unwrap();
        append("two\n");
        assert_eq!(std::fs::read_to_string(&moved).unwrap(), "one\n");
        assert_eq!(std::fs::read_to_string(&path).unwrap(), "two\n");
        // `copytruncate`.
        File::create(&path).unwrap();
        append("three\n");
        assert_eq!(std::fs::read_to_string(&path).unwrap(), "three\n");

        std::fs::remove_dir_all(folder.path()).unwrap();
        append("four\n");
        append("five\n");
        std::fs::create_dir(folder.path()).unwrap();
        append("six\n");
        let text = std::fs::read_to_string(&path).unwrap();
        let (notice, last) = text.split_once('\n').unwrap();
        assert_eq!(last, "six\n");
        let notice: serde_json::Value = serde_json::from_str(notice).unwrap();
        assert_eq!((&notice["node"], &notice["lines"]), (&json!("n1"), &json!(2)), "{text}");
    }
}
