//! Tests the queue with a reader that can stall.

use std::cell::Cell;
use std::sync::mpsc::{Receiver, Sender, channel};

use super::*;

/// Blocks each write until the test decides whether it succeeds or fails.
struct Gate {
    allowed: Receiver<bool>,
    written: Sender<String>,
    failed: Sender<(LineKind, String)>,
}

/// The test's side of the gate.
struct Reader {
    queue: LineQueue,
    allow: Sender<bool>,
    written: Receiver<String>,
    failed: Receiver<(LineKind, String)>,
}

impl Destination for Gate {
    fn write(&mut self, line: &[u8]) -> io::Result<()> {
        if !self.allowed.recv().unwrap_or(false) {
            return Err(io::ErrorKind::BrokenPipe.into());
        }
        self.written.send(String::from_utf8(line.to_vec()).unwrap()).unwrap();
        Ok(())
    }

    fn notice(&self, missing: DropCounts) -> String {
        format!("{missing:?}")
    }

    fn failed(&mut self, kind: LineKind, line: &[u8]) {
        let line = String::from_utf8(line.to_vec()).unwrap();
        self.failed.send((kind, line)).unwrap();
    }
}

impl Reader {
    fn new() -> Self {
        let (allow, allowed) = channel();
        let (written, lines) = channel();
        let (failed, failures) = channel();
        let gate = Gate {
            allowed,
            written,
            failed,
        };
        let queue = LineQueue::default();
        let own = queue.clone();
        thread::spawn(move || own.write_to(gate));
        Self {
            queue,
            allow,
            written: lines,
            failed: failures,
        }
    }

    fn next(&self) -> String {
        self.allow.send(true).unwrap();
        self.written.recv().unwrap()
    }
}

fn missing(log: u64, audit: u64) -> String {
    format!("{:?}", DropCounts { log, audit })
}

/// A line of 1 MiB.
fn long(first: char) -> String {
    format!("{first}{}", " ".repeat((1 << 20) - 200))
}

#[test]
fn dropped_lines_are_reported_at_the_gap() {
    let reader = Reader::new();
    let push = |kind, first| reader.queue.push(kind, long(first).as_bytes());
    for first in ['1', '2', '3', '4'] {
        assert!(push(LineKind::Log, first));
    }
    assert_eq!(reader.queue.check(), None);
    assert!(!push(LineKind::Log, '5'));
    assert!(!push(LineKind::Log, '6'));
    assert!(reader.queue.check().unwrap().contains("the queue is full"));
    assert!(push(LineKind::Audit, 'a'), "the trail has room of its own");
    assert!(!reader.queue.finish(Duration::from_millis(1)));

    for first in ['1', '2'] {
        assert_eq!(reader.next(), long(first));
    }
    assert!(!push(LineKind::Log, '7'), "half has to be written first");
    for first in ['3', '4'] {
        assert_eq!(reader.next(), long(first));
    }
    let mut lost = 3;
    // The thread may not have counted the last line as written yet.
    while !push(LineKind::Log, '8') {
        lost += 1;
    }
    assert_eq!(reader.next(), long('a'));
    assert_eq!(reader.next(), missing(lost, 0));
    assert_eq!(reader.next(), long('8'));
    assert!(reader.queue.finish(Duration::MAX));
}

#[test]
fn the_last_gap_is_reported_without_a_further_line() {
    let reader = Reader::new();
    let too_long = " ".repeat(17 << 20);
    assert!(!reader.queue.push(LineKind::Audit, too_long.as_bytes()));
    assert_eq!(reader.next(), missing(0, 1));
    assert!(reader.queue.finish(Duration::MAX));
}

#[test]
fn lines_that_cannot_be_written_are_handed_back() {
    let reader = Reader::new();
    for line in ["one", "two", "three"] {
        assert!(reader.queue.push(LineKind::Audit, line.as_bytes()));
    }
    for line in ["one", "two"] {
        reader.allow.send(false).unwrap();
        assert_eq!(reader.failed.recv().unwrap(), (LineKind::Audit, line.to_owned()));
    }
    assert_eq!(reader.next(), missing(0, 2));
    assert_eq!(reader.next(), "three");
}

/// Accepts a few bytes at a time, and then nothing.
struct Disk<'a>(Vec<u8>, &'a Cell<usize>);

impl io::Write for Disk<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let fits = bytes.len().min(self.1.get());
        if fits == 0 {
            return Err(io::ErrorKind::StorageFull.into());
        }
        self.0.extend_from_slice(&bytes[..fits]);
        self.1.set(self.1.get() - fits);
        Ok(fits)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[test]
fn line_after_a_partial_write_starts_on_a_new_line() {
    let free = Cell::new(6);
    let mut disk = Appender::new(Disk(Vec::new(), &free));
    disk.append(b"one\n").unwrap();
    disk.append(b"two\n").unwrap_err();
    disk.append(b"three\n").unwrap_err();
    free.set(100);
    disk.append(b"four\n").unwrap();
    assert_eq!(disk.get().0, b"one\ntw\nfour\n");
}

#[test]
fn notices_look_like_the_other_lines() {
    let stderr = StandardError(Appender::new(io::stderr()));
    let lost = DropCounts { log: 7, audit: 2 };
    use_json(true);
    let line: serde_json::Value = serde_json::from_str(&stderr.notice(lost)).unwrap();
    assert_eq!((&line["level"], &line["fields"]["log"]), (&json!("WARN"), &json!(7)));
    use_json(false);
    let line = stderr.notice(lost);
    assert!(line.contains("Z  WARN authmesh::log: lines are missing here"), "{line}");
    assert!(line.ends_with(" log=7 audit=2\n"), "{line}");
}
