//! A snapshot file yields the revocations of its valid parts. Damage never changes a revocation, and is reported.
//!
//! The first three bytes of the input describe the damage. Each record after them is a wire version and the plaintext
//! of a part, which this target encrypts.
#![cfg_attr(fuzzing, no_main)]

#[path = "../../../crates/authmesh-core/src/base"]
mod base {
    #[expect(dead_code)]
    pub(crate) mod atomic_file;
}
#[expect(dead_code)]
#[path = "../../../crates/authmesh-core/src/cluster/snapshot/file.rs"]
mod file;
#[expect(dead_code)]
#[path = "../../../crates/authmesh-proto/tests/golden/values.rs"]
mod values;

use std::io::Write as _;
use std::sync::LazyLock;

use authmesh_fuzz::{SEPARATOR, records};
use authmesh_proto::crypto::{Context, Kind, NONCE_BYTES, Sealer};
use authmesh_proto::snapshot::{self, Part, SnapshotId};
use authmesh_proto::statement::Revocation;

authmesh_fuzz::target!(check, seeds);

const ID: SnapshotId = [7; 16];
const NONCE: [u8; NONCE_BYTES] = [9; NONCE_BYTES];
static SEALER: LazyLock<Sealer> = LazyLock::new(|| Sealer::new(&values::ring(), values::CLUSTER));

/// Ascending bytes, which `values` imports.
fn seq<const N: usize>(first: u8) -> [u8; N] {
    std::array::from_fn(|index| first.wrapping_add(index as u8))
}

fn seeds() -> Vec<Vec<u8>> {
    let seed = |revocation: Revocation| {
        let part = |is_last: bool| [vec![revocation.version(), is_last.into(), 1], revocation.pack()].concat();
        [vec![0; 3], [part(false), part(true), part(true)].join(SEPARATOR)].concat()
    };
    vec![seed(values::revocation()), seed(values::extended_revocation())]
}

#[derive(Default)]
struct SnapshotFile {
    bytes: Vec<u8>,
    revocations: Vec<Revocation>,
    /// Where the first snapshot ends, if it is complete. Later ones are appended, and may be truncated.
    first_end: Option<usize>,
    has_invalid_part: bool,
}

fn build_file(input: &[u8]) -> SnapshotFile {
    let mut file = SnapshotFile::default();
    let mut number = 0;
    for (version, plaintext) in records(input).into_iter().filter_map(<[u8]>::split_first) {
        if number == 0 {
            file.bytes.extend(snapshot::header(&ID));
        }
        let context = Context::new().name(&ID).expires(number);
        let envelope = SEALER.seal_in(*version, Kind::Snapshot, &context, NONCE, plaintext);
        file.bytes.extend(u32::try_from(envelope.len()).unwrap().to_be_bytes());
        file.bytes.extend(&envelope);
        let Ok(part) = Part::open(&SEALER, &ID, number, &envelope) else {
            file.has_invalid_part = true;
            break;
        };
        let sealed = part.seal(&SEALER, &ID, number, NONCE);
        assert_eq!(Part::open(&SEALER, &ID, number, &sealed[4..]).as_ref(), Ok(&part));
        file.revocations.extend(part.revocations);
        number += 1;
        if part.last {
            file.first_end.get_or_insert(file.bytes.len());
            number = 0;
        }
    }
    file
}

/// Returns the revocations, and whether the file counts as intact.
fn read(bytes: &[u8]) -> (Vec<Revocation>, bool) {
    let mut temporary = tempfile::NamedTempFile::new().unwrap();
    temporary.write_all(bytes).unwrap();
    let mut revocations = Vec::new();
    let result = file::read(temporary.path(), &SEALER, |part| revocations.extend(part));
    (revocations, result.is_ok())
}

fn check(input: &[u8]) {
    let [high, low, new_byte, parts @ ..] = input else {
        return;
    };
    let file = build_file(parts);
    let (revocations, is_intact) = read(&file.bytes);
    assert_eq!(revocations, file.revocations);
    assert_eq!(is_intact, file.first_end.is_some() && !file.has_invalid_part);

    let Some(offset) = usize::from(u16::from_be_bytes([*high, *low])).checked_rem(file.bytes.len()) else {
        return;
    };
    let mut overwritten = file.bytes.clone();
    overwritten[offset] = *new_byte;
    for damaged in [&file.bytes[..offset], &overwritten] {
        let (revocations, is_intact) = read(damaged);
        assert!(file.revocations.starts_with(&revocations));
        let has_first_snapshot = file
            .first_end
            .is_some_and(|end| damaged.starts_with(&file.bytes[..end]));
        assert!(!is_intact || has_first_snapshot, "the damage is not reported");
    }
}
