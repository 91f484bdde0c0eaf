//! Writes each event on one line. Text from outside, such as headers, can neither forge log lines nor control the
//! terminal.

use std::borrow::Cow;
use std::io::{self, Write};

use tracing::Metadata;
use tracing_subscriber::fmt::MakeWriter;

use crate::output::{self, LineKind};
use crate::serve::observe::trail::entry_kind;

#[derive(Debug, Clone, Copy)]
pub(super) struct MakeLineWriter {
    /// JSON escapes control characters itself.
    pub(super) is_json: bool,
    /// Whether the audit trail has no file or collector. Audit events then get priority in the log's queue.
    pub(super) is_only_trail_sink: bool,
}

#[derive(Debug)]
pub(super) struct LineWriter {
    kind: LineKind,
    is_json: bool,
}

impl<'a> MakeWriter<'a> for MakeLineWriter {
    type Writer = LineWriter;

    fn make_writer(&'a self) -> LineWriter {
        LineWriter {
            kind: LineKind::Log,
            is_json: self.is_json,
        }
    }

    fn make_writer_for(&'a self, metadata: &Metadata<'_>) -> LineWriter {
        let is_audit = self.is_only_trail_sink && entry_kind(metadata.target()).is_some();
        LineWriter {
            kind: if is_audit { LineKind::Audit } else { LineKind::Log },
            is_json: self.is_json,
        }
    }
}

impl Write for LineWriter {
    /// The formatter passes a complete event, including its line break.
    fn write(&mut self, event: &[u8]) -> io::Result<usize> {
        if self.is_json {
            output::write(self.kind, event);
        } else {
            let text = String::from_utf8_lossy(event);
            output::write(self.kind, one_line(&text).as_bytes());
        }
        Ok(event.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Escapes control characters, except for the final line break, and characters that change the text direction.
fn one_line(event: &str) -> Cow<'_, str> {
    let (text, end) = match event.strip_suffix('\n') {
        Some(text) => (text, "\n"),
        None => (event, ""),
    };
    if !text.chars().any(needs_escape) {
        return Cow::Borrowed(event);
    }
    let mut line = String::with_capacity(event.len() + 16);
    for c in text.chars() {
        if needs_escape(c) {
            line.extend(c.escape_default());
        } else {
            line.push(c);
        }
    }
    line.push_str(end);
    Cow::Owned(line)
}

fn needs_escape(c: char) -> bool {
    c.is_control() || matches!(c, '\u{2028}' | '\u{2029}' | '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_cannot_forge_lines() {
        let forged = "INFO a: by=x\n2026-01-01 INFO authmesh::audit: revoked\n";
        assert_eq!(
            one_line(forged),
            "INFO a: by=x\\n2026-01-01 INFO authmesh::audit: revoked\n"
        );
        assert_eq!(one_line("\u{1b}[2K\r\u{202e}é"), "\\u{1b}[2K\\r\\u{202e}é");
        assert!(matches!(one_line("an ordinary line: é\n"), Cow::Borrowed(_)));
    }
}
