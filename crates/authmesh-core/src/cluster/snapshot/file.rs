//! Reads and writes the file with a node's revocations, in the format of [`authmesh_proto::snapshot`]. The file is
//! replaced atomically. Between replacements, new revocations are appended as further snapshots.
//!
//! A snapshot consists of a header and encrypted parts, each with up to [`MAX_PART_REVOCATIONS`] revocations. A part is
//! bound to its number and to the snapshot's random ID.

use std::fs::{self, File, OpenOptions};
use std::io::{self, BufRead, BufReader, BufWriter, ErrorKind, Read, Write};
use std::path::{Path, PathBuf};

use authmesh_proto::crypto::Sealer;
use authmesh_proto::snapshot::{self, HEADER, MAX_PART, MAX_PART_REVOCATIONS, Part, SnapshotError};
use authmesh_proto::statement::Revocation;
use authmesh_proto::wire::WireError;

use crate::base::atomic_file::{replace_file, with_suffix};

/// Limits the reading of a damaged file. A real snapshot has far fewer parts.
const MAX_PARTS: u64 = 65_536;

/// Replaces the file atomically, and returns the number of revocations. `random` fills a buffer with random bytes.
pub(super) fn write(
    path: &Path,
    sealer: &Sealer,
    random: impl FnMut(&mut [u8]),
    groups: impl Iterator<Item = Vec<Revocation>>,
) -> io::Result<usize> {
    replace_file(path, ".tmp", 0o600, |file| write_snapshot(file, sealer, random, groups))
}

/// Adds revocations to a complete file. After an error, the file has to be replaced before anything else is appended.
pub(super) fn append(
    path: &Path,
    sealer: &Sealer,
    random: impl FnMut(&mut [u8]),
    revocations: Vec<Revocation>,
) -> io::Result<()> {
    let file = OpenOptions::new().append(true).open(path)?;
    write_snapshot(&file, sealer, random, [revocations].into_iter())?;
    file.sync_all()
}

fn write_snapshot(
    file: &File,
    sealer: &Sealer,
    mut random: impl FnMut(&mut [u8]),
    groups: impl Iterator<Item = Vec<Revocation>>,
) -> io::Result<usize> {
    let mut out = BufWriter::new(file);
    let mut id = [0; 16];
    random(&mut id);
    out.write_all(&snapshot::header(&id))?;

    let mut part_number = 0;
    let mut write_part = |part: Part| {
        let mut nonce = [0; authmesh_proto::crypto::NONCE_BYTES];
        random(&mut nonce);
        out.write_all(&part.seal(sealer, &id, part_number, nonce))?;
        part_number += 1;
        io::Result::Ok(())
    };

    let mut count = 0;
    for mut revocations in groups {
        count += revocations.len();
        while !revocations.is_empty() {
            let rest = revocations.split_off(revocations.len().min(MAX_PART_REVOCATIONS));
            write_part(Part {
                last: false,
                revocations,
            })?;
            revocations = rest;
        }
    }

    // The last part lets a reader tell a complete file from a truncated one.
    write_part(Part {
        last: true,
        revocations: Vec::new(),
    })?;
    out.flush()?;
    Ok(count)
}

/// Why a file was not read to its end. The caller has already received the revocations before the error.
#[derive(Debug, thiserror::Error)]
pub(super) enum ReadError {
    #[error("{0}")]
    Format(#[from] SnapshotError),
    #[error("{0}")]
    Io(io::Error),
}

impl From<io::Error> for ReadError {
    fn from(error: io::Error) -> Self {
        match error.kind() {
            ErrorKind::UnexpectedEof => Self::Format(SnapshotError::Truncated),
            _ => Self::Io(error),
        }
    }
}

/// Passes the revocations to `on_revocations`, part by part. Returns `false` if there is no file.
pub(super) fn read(
    path: &Path,
    sealer: &Sealer,
    mut on_revocations: impl FnMut(Vec<Revocation>),
) -> Result<bool, ReadError> {
    let mut file = match File::open(path) {
        Ok(file) => BufReader::new(file),
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(false),
        Err(error) => return Err(error.into()),
    };
    read_snapshot(&mut file, sealer, &mut on_revocations)?;
    while !file.fill_buf()?.is_empty() {
        match read_snapshot(&mut file, sealer, &mut on_revocations) {
            // The writer crashed during an append, so no caller was told that these revocations were saved.
            Err(ReadError::Format(SnapshotError::Truncated)) => break,
            other => other?,
        }
    }
    Ok(true)
}

fn read_snapshot(
    file: &mut impl Read,
    sealer: &Sealer,
    on_revocations: &mut impl FnMut(Vec<Revocation>),
) -> Result<(), ReadError> {
    let mut header = [0; HEADER];
    file.read_exact(&mut header)?;
    let id = snapshot::read_header(&header)?;
    for number in 0..MAX_PARTS {
        let mut length = [0; 4];
        file.read_exact(&mut length)?;
        let length = u32::from_be_bytes(length) as usize;
        if length > MAX_PART {
            return Err(SnapshotError::Wire(WireError::Malformed).into());
        }
        let mut sealed_part = vec![0; length];
        file.read_exact(&mut sealed_part)?;
        let part = Part::open(sealer, &id, number, &sealed_part)?;
        on_revocations(part.revocations);
        if part.last {
            return Ok(());
        }
    }
    Err(SnapshotError::TrailingBytes.into())
}

/// Renames an unreadable file to a free name that includes `now` (Unix seconds), and returns its new path.
pub(super) fn set_aside(path: &Path, now: u64) -> io::Result<PathBuf> {
    for n in 0..1000 {
        let new_path = with_suffix(path, &format!(".refused-{now}-{n}"));
        if !new_path.try_exists()? {
            fs::rename(path, &new_path)?;
            return Ok(new_path);
        }
    }
    Err(io::Error::from(ErrorKind::AlreadyExists))
}
