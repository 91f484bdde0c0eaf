//! Appends lines to a stream or a file.

use std::borrow::Cow;
use std::io::{self, ErrorKind, Write};
use std::thread;
use std::time::Duration;

/// Delay before retrying a write to a full non-blocking stream.
const RETRY_DELAY: Duration = Duration::from_millis(10);

/// A line writer. After a partial write, the next line starts with a line break, so that the two lines do not merge.
#[derive(Debug)]
pub(crate) struct Appender<W> {
    writer: W,
    has_partial_line: bool,
}

impl<W: Write> Appender<W> {
    pub(crate) const fn new(writer: W) -> Self {
        Self {
            writer,
            has_partial_line: false,
        }
    }

    pub(crate) const fn get(&self) -> &W {
        &self.writer
    }

    /// Writes a line, which must already end with a line break.
    pub(crate) fn append(&mut self, line: &[u8]) -> io::Result<()> {
        let line = if self.has_partial_line {
            Cow::Owned([b"\n", line].concat())
        } else {
            Cow::Borrowed(line)
        };
        let mut rest = &*line;
        let result = self.write(&mut rest);
        self.has_partial_line = result.is_err() && (self.has_partial_line || rest.len() < line.len());
        result
    }

    /// Like `write_all`, but also waits if another process has made the stream non-blocking. Advances `rest`.
    fn write(&mut self, rest: &mut &[u8]) -> io::Result<()> {
        while !rest.is_empty() {
            match self.writer.write(rest) {
                Ok(0) => return Err(ErrorKind::WriteZero.into()),
                Ok(written) => *rest = rest.get(written..).unwrap_or_default(),
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) if error.kind() == ErrorKind::WouldBlock => thread::sleep(RETRY_DELAY),
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }
}
