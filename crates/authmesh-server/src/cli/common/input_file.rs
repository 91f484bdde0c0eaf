//! Reads a large input, such as a list of IDs or API keys, from a file or from standard input.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use super::io::{Failure, Io};
use super::text::{path_name, sanitize};

const MAX_BYTES: u64 = 256 << 20;

pub(crate) struct InputFile {
    /// The name for messages.
    pub(crate) name: String,
    pub(crate) bytes: Vec<u8>,
}

impl InputFile {
    /// The path `-` stands for standard input.
    pub(crate) fn read(path: &Path, io: &mut Io<'_>) -> Result<Self, Failure> {
        let (name, bytes) = if path == Path::new("-") {
            ("standard input".to_owned(), read_within_limit(&mut *io.stdin, None))
        } else {
            let bytes = File::open(path).and_then(|file| {
                let metadata = file.metadata()?;
                read_within_limit(file, metadata.is_file().then_some(metadata.len()))
            });
            (path_name(path), bytes)
        };
        let problem = match bytes {
            Ok(Some(bytes)) => return Ok(Self { name, bytes }),
            Ok(None) => format!(
                "{name} has more than {} MiB. Split it into several files",
                MAX_BYTES >> 20
            ),
            Err(error) => format!("cannot read {name}: {}", sanitize(&error.to_string())),
        };
        Err(Failure::new(problem))
    }
}

/// `None` if the input exceeds the limit. `size` is known for a file, which is then rejected without being read.
fn read_within_limit(input: impl Read, size: Option<u64>) -> io::Result<Option<Vec<u8>>> {
    if size.is_some_and(|size| size > MAX_BYTES) {
        return Ok(None);
    }
    // A growing buffer would need twice the memory, while reserved pages cost nothing until they are written. If the
    // reservation fails, the buffer grows after all.
    let mut bytes = Vec::new();
    let _ = bytes.try_reserve_exact(size.unwrap_or(MAX_BYTES) as usize + 1);
    input.take(MAX_BYTES + 1).read_to_end(&mut bytes)?;
    Ok((bytes.len() as u64 <= MAX_BYTES).then_some(bytes))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_above_the_limit_is_not_read() {
        let mut input = &b"ann\n"[..];
        assert_eq!(read_within_limit(&mut input, Some(MAX_BYTES + 1)).unwrap(), None);
        assert_eq!(read_within_limit(input, None).unwrap().unwrap(), b"ann\n");
    }
}
