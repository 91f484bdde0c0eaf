//! Settings for the snapshot that the server keeps although its operator has chosen no place for one.

use std::path::PathBuf;

use super::Builder;

/// Like [`Builder::snapshot`], but the file is no evidence that the node has all revocations: it may date from before
/// the node had Redis. It ends no wait, and the node still reads and writes its note about Redis.
pub fn with_implicit_snapshot(builder: Builder, path: PathBuf) -> Builder {
    Builder {
        is_snapshot_implicit: true,
        ..builder.snapshot(path)
    }
}

/// Keeps the node unready if this snapshot, which it wrote with another key ring, has revocations that are in effect.
pub fn with_former_snapshot(builder: Builder, path: PathBuf, ring_file: PathBuf) -> Builder {
    Builder {
        former_snapshot: Some(path),
        ..builder.former_key_ring_file(ring_file)
    }
}
