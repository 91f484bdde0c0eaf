//! What the fuzz targets share. `CONTRIBUTING.md` says how to run them.

pub mod seeds;

/// Separates the records of an input. Unlike a length prefix, it survives a mutation that inserts or removes bytes.
pub const SEPARATOR: &[u8] = b"\n--\n";

/// Defines a target. `$check` panics if an input violates a property, and `$seeds` returns the first inputs.
///
/// Without `cfg(fuzzing)`, the compiler checks both functions but generates no code for them.
#[macro_export]
macro_rules! target {
    ($check:ident, $seeds:ident) => {
        #[cfg(fuzzing)]
        libfuzzer_sys::fuzz_target!(init: $crate::seeds::add_to_corpus($seeds), |input| $check(input));

        #[cfg(not(fuzzing))]
        fn main() -> Result<(), &'static str> {
            const _: fn(&[u8]) = $check;
            const _: fn() -> Vec<Vec<u8>> = $seeds;
            Err("run this program with cargo-fuzz: see CONTRIBUTING.md")
        }
    };
}

/// Splits an input at each [`SEPARATOR`].
pub fn records(mut input: &[u8]) -> Vec<&[u8]> {
    let mut records = Vec::new();
    while let Some(end) = input.windows(SEPARATOR.len()).position(|bytes| bytes == SEPARATOR) {
        records.push(&input[..end]);
        input = &input[end + SEPARATOR.len()..];
    }
    records.push(input);
    records
}

/// Encodes a text as PowerShell saves it.
pub fn to_utf16(text: &str) -> Vec<u8> {
    let units = "\u{feff}".encode_utf16().chain(text.encode_utf16());
    units.flat_map(u16::to_le_bytes).collect()
}
